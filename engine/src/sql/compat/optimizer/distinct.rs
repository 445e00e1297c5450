//! DataFusion computes `count(DISTINCT a), sum(b)` by grouping by `a` first, and then sums the sums. A sum of floats is then
//! rounded twice, even where it must be exact. A partial sum of integers may overflow although the total fits. Here an
//! aggregate that has a SUM keeps its plan. So does one whose DISTINCT values must be
//! [sorted](crate::sql::compat::distinct).

use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};

use super::Rule;
use crate::sql::compat::distinct::shows_order;
use crate::sql::compat::parts::has_part;

/// DataFusion's rule for one DISTINCT argument, except beside a SUM or where the order of the values shows.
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
        let LogicalPlan::Aggregate(aggregate) = &plan else { return self.0.rewrite(plan, config) };
        let has_call = |is_wanted: &dyn Fn(&str, bool, &Expr) -> bool| {
            has_part(&plan, &|part| match part {
                Expr::AggregateFunction(call) => is_wanted(call.func.name(), call.params.distinct, part),
                _ => false,
            })
        };
        let has_sum = has_call(&|name, is_distinct, _| name == "sum" && !is_distinct)?;
        let is_sorted = has_call(&|name, is_distinct, call| {
            is_distinct && call.get_type(aggregate.input.schema()).is_ok_and(|result| shows_order(name, &result))
        })?;

        // DataFusion computes these aggregates with DISTINCT only through this rule.
        let needs_rule = has_call(&|name, _, _| name.starts_with("stddev") || name.starts_with("approx_"))?;
        if has_sum || is_sorted && !needs_rule {
            return Ok(Transformed::no(plan));
        }
        self.0.rewrite(plan, config)
    }
}
