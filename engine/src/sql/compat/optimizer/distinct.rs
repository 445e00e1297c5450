//! DataFusion computes `count(DISTINCT a), sum(b)` by grouping by `a` first, and then sums the sums. A sum of floats is then
//! rounded twice, even where it must be exact. A partial sum of integers may overflow although the total fits. Here an
//! aggregate that has a SUM keeps its plan. So does one with `array_agg`, whose values would no longer be
//! [sorted](crate::sql::compat::distinct).

use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};

use super::Rule;
use crate::sql::compat::parts::has_part;

/// DataFusion's rule for one DISTINCT argument, except beside a SUM or `array_agg`.
#[derive(Debug)]
pub(super) struct KeepDistinct(pub(super) Rule);

impl OptimizerRule for KeepDistinct {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        let keeps_plan = |part: &Expr| {
            let Expr::AggregateFunction(call) = part else { return false };
            matches!((call.func.name(), call.params.distinct), ("sum", false) | ("array_agg", true))
        };
        if matches!(plan, LogicalPlan::Aggregate(_)) && has_part(&plan, &keeps_plan)? {
            return Ok(Transformed::no(plan));
        }
        self.0.rewrite(plan, config)
    }
}
