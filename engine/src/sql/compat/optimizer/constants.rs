//! Arithmetic on constants does not wrap around. DataFusion's rule `simplify_expressions` would fold it unchecked.

use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::logical_expr::LogicalPlan;
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};

use super::Rule;
use crate::sql::compat::parts::{has_part, rewrite_parts};
use crate::sql::compat::sealed::{is_constant_arithmetic, seal_constant};

#[derive(Debug)]
pub(super) struct CheckConstants(pub(super) Rule);

impl OptimizerRule for CheckConstants {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, mut plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        if has_part(&plan, &is_constant_arithmetic)? {
            plan = rewrite_parts(plan, &seal_constant)?.data;
        }
        self.0.rewrite(plan, config)
    }
}
