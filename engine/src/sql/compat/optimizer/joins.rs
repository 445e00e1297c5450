//! Reordering inner joins must keep each of their keys.
//!
//! DataFusion 55 (`eliminate_cross_join`) drops a key that does not compare the two sides of a new join. One side of a
//! key may have been simplified to a constant, or may name two tables that the new order separates.

use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};

use super::Rule;
use crate::sql::tree::PlanTree;

/// DataFusion's rule `eliminate_cross_join`, whose result is discarded if it lacks a key.
#[derive(Debug)]
pub(super) struct KeepJoinKeys(pub(super) Rule);

impl OptimizerRule for KeepJoinKeys {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        let before = keys_of(&plan)?;
        if before.is_empty() {
            return self.0.rewrite(plan, config);
        }
        let rewritten = self.0.rewrite(plan.clone(), config)?;
        let mut after = keys_of(&rewritten.data)?;
        let mut take = |(left, right): &(Expr, Expr)| {
            let at = after.iter().position(|(a, b)| (a, b) == (left, right) || (b, a) == (left, right));
            at.map(|at| after.swap_remove(at)).is_some()
        };
        Ok(if before.iter().all(&mut take) { rewritten } else { Transformed::no(plan) })
    }
}

/// The keys of all joins, also of those in subqueries.
fn keys_of(plan: &LogicalPlan) -> Result<Vec<(Expr, Expr)>> {
    let mut keys = Vec::new();
    plan.each_node(|node| {
        if let LogicalPlan::Join(join) = node {
            keys.extend(join.on.iter().cloned());
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(keys)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use datafusion::logical_expr::{LogicalPlanBuilder, col, lit};
    use datafusion::optimizer::OptimizerContext;
    use datafusion::optimizer::eliminate_cross_join::EliminateCrossJoin;

    use super::*;

    #[test]
    fn datafusion_still_drops_a_key_with_a_constant_side() {
        let keys_left = |rule: &dyn OptimizerRule| {
            let rows = |name: &str| LogicalPlanBuilder::values(vec![vec![lit(1)]]).unwrap().alias(name).unwrap();
            let product = rows("a").cross_join(rows("b").build().unwrap()).unwrap().build().unwrap();
            let LogicalPlan::Join(mut join) = product else { panic!("{product}") };
            join.on.push((lit(9), col("b.column1")));
            keys_of(&rule.rewrite(LogicalPlan::Join(join), &OptimizerContext::new()).unwrap().data).unwrap().len()
        };
        assert_eq!(keys_left(&EliminateCrossJoin::new()), 0, "DataFusion keeps the key now: remove this module");
        assert_eq!(keys_left(&KeepJoinKeys(Arc::new(EliminateCrossJoin::new()))), 1);
    }
}
