//! DataFusion computes `count(DISTINCT a), sum(b)` by grouping by `a` first, and then sums the sums. A sum of floats is then
//! rounded twice, even where it must be exact. Here an aggregate that has such a SUM keeps its plan.

use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};

use super::Rule;

/// DataFusion's rule for one DISTINCT argument, except beside a SUM that is not of integers.
#[derive(Debug)]
pub(super) struct SumOnce(pub(super) Rule);

impl OptimizerRule for SumOnce {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        if let LogicalPlan::Aggregate(aggregate) = &plan {
            let is_sum = |part: &Expr| {
                Ok(matches!(part, Expr::AggregateFunction(call) if call.func.name() == "sum" && !call.params.distinct))
            };
            for (call, field) in aggregate.aggr_expr.iter().rev().zip(aggregate.schema.fields().iter().rev()) {
                if !field.data_type().is_integer() && call.exists(is_sum)? {
                    return Ok(Transformed::no(plan));
                }
            }
        }
        self.0.rewrite(plan, config)
    }
}
