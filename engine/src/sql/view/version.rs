//! The number for the meaning of a view's plan.
//!
//! A view is stored as text and planned again at each open, so a fix to the planner can change what a stored view computes. Its
//! definition therefore names the [`PlanVersion`] that it was created with, and the planner can still plan as each version did.
//!
//! A view of version 2 or later keeps the plan of its version until a REFILL. Version 1 computed wrong rows from ordinary
//! values, so such a view is planned under its own version and under version 3:
//!
//! - If both plans compute the same, the view runs the newer plan. Nothing that is stored changes.
//! - Otherwise the view is *outdated*. Its regions keep the old plan, because they replay their logs with it. They refuse reads,
//!   and the leaders of its feeders fail the view before they send it a row. REFILL then creates it with the current version.
//!
//! A fix that turns an error into a result needs a new version too: a view counts its failed rows, and retracts them as such.

use arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::DFSchema;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::{Expr, ExprSchemable};

use super::plan::plan_as;
use super::{Call, StagePlan, ViewPlan};
use crate::catalog::{PlanVersion, ViewDef};
use crate::error::{Error, Invalid, Result};
use crate::sql::tree::Tree;

/// Plans the stored `view`, and finds out whether it is outdated. The plan depends only on the definition.
///
/// The columns have DataFusion's names, without the table: `a` for `t.a`, and `avg(t.a)` for `AVG(a)`.
pub fn stage_plan(view: &ViewDef) -> Result<StagePlan> {
    let (version, current) = (view.version, PlanVersion::CURRENT);
    if version > current {
        let message = format!("the view has plan version {version}, this release knows {current}; run a newer release");
        return Err(Error::invalid(Invalid::Mismatch, message));
    }
    let stored = plan_as(view, version)?;
    if version.keeps_its_plan() {
        return Ok(stored);
    }
    Ok(match plan_as(view, PlanVersion::FIRST_REPLANNED) {
        Ok(now) if meaning(&now.plan) == meaning(&stored.plan) && !had_null_bins(&now.plan) => now,
        _ => {
            let outdated = format!(
                "it was filled with plan version {version}, and version 2 computes its query differently, so it \
                 needs a REFILL"
            );
            StagePlan { outdated: Some(outdated), ..stored }
        }
    })
}

/// All expressions of `plan`, each with the columns that it is over.
pub(super) fn expressions(plan: &ViewPlan) -> impl Iterator<Item = (&Expr, &DFSchema)> {
    let legs = plan.legs.iter().map(|leg| (&leg.filter, &leg.outputs, &leg.input));
    let fold = plan.aggregate.iter().map(|fold| (&fold.having, &fold.outputs, &fold.input));
    legs.chain(fold)
        .flat_map(|(condition, outputs, input)| condition.iter().chain(outputs).map(move |expr| (expr, &**input)))
}

/// What decides the rows of a view and their layout. Functions count by name; a cast to the same type does not count.
fn meaning(plan: &ViewPlan) -> impl PartialEq + use<> {
    let text = |(expr, input): (&Expr, &DFSchema)| {
        let bare = expr.clone().transform_up(|part| {
            Ok(match part {
                Expr::Cast(cast) if cast.expr.get_type(input)? == *cast.field.data_type() => {
                    Transformed::yes(*cast.expr)
                }
                part => Transformed::no(part),
            })
        });
        bare.map_or_else(|_| expr.to_string(), |bare| bare.data.to_string())
    };
    let call = |call: &Call| (call.function, call.input, call.input_type, call.output_type);
    let fold = plan.aggregate.as_ref().map(|fold| (fold.groups, Vec::from_iter(fold.calls.iter().map(call))));
    (plan.columns.clone(), fold, expressions(plan).map(text).collect::<Vec<_>>())
}

/// As [`meaning`], with the join or the top-N.
pub(super) fn meaning_of_stage(stage: &StagePlan) -> impl PartialEq + use<> {
    let keyed =
        stage.keyed.clone().map(|keyed| (keyed.operator, keyed.keys, keyed.result.filter, keyed.result.outputs));
    (meaning(&stage.plan), keyed)
}

/// Whether `plan` has a `date_bin` that version 1 computed as NULL for some times. It had a result for a TIMESTAMP(9) without
/// an origin.
fn had_null_bins(plan: &ViewPlan) -> bool {
    expressions(plan).any(|(expr, input)| {
        let is_affected = |part: &Expr| {
            Ok(match part {
                Expr::ScalarFunction(call) if call.name() == "date_bin" => match call.args[1].get_type(input)? {
                    DataType::Timestamp(unit, None) => unit != TimeUnit::Nanosecond || call.args.len() > 2,
                    _ => false,
                },
                _ => false,
            })
        };
        expr.exists(is_affected).unwrap_or(true)
    })
}
