//! The rewrite of a finished physical plan that shortens its scans.
//!
//! DataFusion's own pushdowns do not get there. Its filter passes no order on, and its dynamic filters find columns by
//! name, which mixes up the sides of a self-join. The rewrite changes no claim about order, so nothing is planned
//! again.

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::error::Result;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::sorts::sort::SortExec;

use super::{join, order};
use crate::options::Options;
use crate::sql::tree::Tree;

pub(super) type Plan = Arc<dyn ExecutionPlan>;

/// Gives the scans of `plan` the orders and join keys of the operators above them. `plan` may have checkpoints.
pub(in crate::frontend) fn with_short_scans(plan: Plan, options: &Options) -> Result<Plan> {
    plan.transform_up(|operator| {
        let changed = if let Some(sort) = operator.downcast_ref::<SortExec>() {
            order::first_rows(&operator, sort)?
        } else if let Some(aggregate) = operator.downcast_ref::<AggregateExec>() {
            order::extremes(&operator, aggregate)?
        } else {
            join::small_side_first(&operator, options)?
        };
        Ok(changed.map_or_else(|| Transformed::no(operator), Transformed::yes))
    })
    .data()
}

/// The input of an operator that passes on, changes or drops each row by itself. None for any other operator.
pub(super) fn row_by_row(plan: &Plan) -> Option<&Plan> {
    let passes_all = matches!(plan.name(), "Checkpoint" | "BarrierExec" | "CooperativeExec");
    let is_row_by_row = passes_all || plan.is::<FilterExec>() || plan.is::<ProjectionExec>();
    if is_row_by_row && plan.fetch().is_none() { plan.children().pop() } else { None }
}

/// The input column of a [`row_by_row`] operator that its column `at` comes from. `column_of` finds it in an
/// expression.
pub(super) fn input_column(
    plan: &Plan,
    at: usize,
    column_of: impl FnOnce(&Arc<dyn PhysicalExpr>) -> Option<usize>,
) -> Option<usize> {
    if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        return column_of(&projection.expr()[at].expr);
    }
    let kept = plan.downcast_ref::<FilterExec>().and_then(|filter| filter.projection().as_ref());
    Some(kept.map_or(at, |kept| kept[at]))
}

/// The position of the column, if `expr` is one.
pub(super) fn plain_column(expr: &Arc<dyn PhysicalExpr>) -> Option<usize> {
    expr.downcast_ref::<Column>().map(Column::index)
}
