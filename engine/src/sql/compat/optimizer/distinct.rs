//! DataFusion computes `count(DISTINCT a), sum(b)` by grouping by `a` first, and then sums the sums. A sum of floats is then
//! rounded twice, even where it must be exact. A partial sum of integers may overflow although the total fits. Here an
//! aggregate that has a SUM keeps its plan.

use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};

use super::Rule;
use crate::sql::compat::parts::has_part;

/// DataFusion's rule for one DISTINCT argument, except beside a SUM.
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
        let is_sum = |part: &Expr| matches!(part, Expr::AggregateFunction(call) if call.func.name() == "sum" && !call.params.distinct);
        if matches!(plan, LogicalPlan::Aggregate(_)) && has_part(&plan, &is_sum)? {
            return Ok(Transformed::no(plan));
        }
        self.0.rewrite(plan, config)
    }
}
