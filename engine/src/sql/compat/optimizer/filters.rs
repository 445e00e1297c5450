//! Moving a filter down must not change its rows.
//!
//! DataFusion's rule `push_down_filter` moves each conjunct that names no column. But an aggregate without GROUP BY returns a
//! row even if it reads none. `HAVING count(*) NOT IN (1, NULL)` has such a conjunct once it is simplified, and then returns
//! the aggregates of no rows. The same holds for the empty set of a ROLLUP.

use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};

use super::Rule;

/// That rule, which pushes no filter below an aggregate that returns a row for an empty input.
#[derive(Debug)]
pub(super) struct KeepFilters(pub(super) Rule);

impl OptimizerRule for KeepFilters {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        match &plan {
            LogicalPlan::Filter(filter) if is_total(&filter.input) => Ok(Transformed::no(plan)),
            _ => self.0.rewrite(plan, config),
        }
    }
}

/// Whether `plan` is such an aggregate. The rule merges the filters above it in the same step.
fn is_total(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Filter(filter) => is_total(&filter.input),
        LogicalPlan::Aggregate(aggregate) => matches!(aggregate.group_expr[..], [] | [Expr::GroupingSet(_)]),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use datafusion::functions_aggregate::expr_fn::max;
    use datafusion::logical_expr::{LogicalPlanBuilder, col, lit};
    use datafusion::optimizer::OptimizerContext;
    use datafusion::optimizer::push_down_filter::PushDownFilter;

    use super::*;

    #[test]
    fn datafusion_still_moves_a_constant_filter_below_a_total() {
        let stays = |rule: &dyn OptimizerRule| {
            let rows = LogicalPlanBuilder::values(vec![vec![lit(10)]]).unwrap();
            let total = rows.aggregate(Vec::<Expr>::new(), [max(col("column1"))]).unwrap();
            let plan = total.filter(lit(false)).unwrap().build().unwrap();
            matches!(rule.rewrite(plan, &OptimizerContext::new()).unwrap().data, LogicalPlan::Filter(_))
        };
        assert!(!stays(&PushDownFilter::new()), "DataFusion keeps the filter now: remove this module");
        assert!(stays(&KeepFilters(Arc::new(PushDownFilter::new()))));
    }
}
