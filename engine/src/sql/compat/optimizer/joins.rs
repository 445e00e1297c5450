//! The optimizer must keep whether a key of an inner join matches NULL with NULL.
//!
//! DataFusion's rule `extract_equijoin_predicate` adds an `=` to keys that stand for `IS NOT DISTINCT FROM`.

use datafusion::common::NullEquality;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::logical_expr::utils::conjunction;
use datafusion::logical_expr::{JoinType, LogicalPlan, Operator, binary_expr};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};

use super::Rule;

/// DataFusion's rule `extract_equijoin_predicate`, which recomputes the keys of an inner join that matches NULLs.
#[derive(Debug)]
pub(super) struct KeepNullsApart(pub(super) Rule);

impl OptimizerRule for KeepNullsApart {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        match plan {
            LogicalPlan::Join(mut join)
                if join.join_type == JoinType::Inner && join.null_equality == NullEquality::NullEqualsNull =>
            {
                let keys = join.on.drain(..).map(|(left, right)| binary_expr(left, Operator::IsNotDistinctFrom, right));
                join.filter = conjunction(keys.chain(join.filter.take()));
                join.null_equality = NullEquality::NullEqualsNothing;
                Ok(Transformed::yes(self.0.rewrite(LogicalPlan::Join(join), config)?.data))
            }
            plan => self.0.rewrite(plan, config),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use datafusion::logical_expr::{Join, LogicalPlanBuilder, col, lit};
    use datafusion::optimizer::OptimizerContext;
    use datafusion::optimizer::extract_equijoin_predicate::ExtractEquijoinPredicate;

    use super::*;

    #[test]
    fn datafusion_still_lets_an_equality_match_nulls() {
        let rows = |name: &str| LogicalPlanBuilder::values(vec![vec![lit(1), lit(2)]]).unwrap().alias(name).unwrap();
        let product = rows("a").cross_join(rows("b").build().unwrap()).unwrap().build().unwrap();
        let LogicalPlan::Join(join) = product else { panic!("{product}") };
        let plan = LogicalPlan::Join(Join {
            on: vec![(col("a.column1"), col("b.column1"))],
            filter: Some(col("a.column2").eq(col("b.column2"))),
            null_equality: NullEquality::NullEqualsNull,
            ..join
        });

        let has_two_keys = |rule: &dyn OptimizerRule| {
            let rewritten = rule.rewrite(plan.clone(), &OptimizerContext::new()).unwrap().data;
            matches!(rewritten, LogicalPlan::Join(join) if join.on.len() == 2)
        };
        assert!(has_two_keys(&ExtractEquijoinPredicate::new()), "DataFusion keeps them apart now: remove this module");
        assert!(!has_two_keys(&KeepNullsApart(Arc::new(ExtractEquijoinPredicate::new()))));
    }
}
