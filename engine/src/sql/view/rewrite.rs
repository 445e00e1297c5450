//! Rewrites a view's query to what stages can do: inner and left joins on equalities, aggregates and top-Ns.
//!
//! DataFusion's own rewrites give semi, anti and mark joins, which no stage has. They also change between its releases,
//! and a stored view must get the same stages at each open. Any change here needs a new plan version.
//!
//! The rewrite of a top-N depends only on the plan below it. So the copies of a WITH query stay equal.
//!
//! A query uses the rewrite of subqueries too, where DataFusion has none.

mod correlation;
mod order;
mod subquery;
mod unique;

use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{Column, DFSchema, NullEquality};
use datafusion::error::{DataFusionError, Result};
use datafusion::execution::SessionState;
use datafusion::logical_expr::utils::conjunction;
use datafusion::logical_expr::{Expr, Filter, Join, JoinConstraint, JoinType, LogicalPlan, Projection};

pub(super) use self::unique::Keys;
pub(crate) use self::unique::row_key;
use super::refuse::unsupported;
use crate::catalog::PlanVersion;
use crate::sql::tree::{PlanTree, Tree};

/// What the rewrite of subqueries depends on.
#[derive(Clone, Copy)]
struct Rewrite<'a> {
    state: &'a SessionState,
    keys: &'a Keys,
    /// A view must prove that a scalar subquery has at most one row. A query checks that when it runs.
    is_view: bool,
}

/// `plan` without subqueries and right joins, and with its tables in an order that can be joined. It must be analyzed.
pub(super) fn rewritten(
    plan: LogicalPlan,
    state: &SessionState,
    keys: &Keys,
    version: PlanVersion,
) -> Result<LogicalPlan> {
    if !version.has_subqueries() {
        return Ok(plan);
    }
    let is_single = |plan: &LogicalPlan| version.joins_single_rows() && keys.is_single(plan);
    let joined = subquery::as_joins(plan, Rewrite { state, keys, is_view: true })?.data;
    joined.transform_down(|node| order::joinable(node, &is_single)).data()
}

/// The query `plan` with joins in place of its subqueries. Scalar ones without outer columns stay.
pub(in crate::sql) fn with_joins(plan: LogicalPlan, state: &SessionState) -> Result<LogicalPlan> {
    subquery::as_joins(analyzed(plan, state)?, Rewrite { state, keys: &Keys::default(), is_view: false }).data()
}

/// Coerces the types of `plan`. It omits the analyzer's check, which refuses the subqueries that DataFusion cannot rewrite.
pub(super) fn analyzed(plan: LogicalPlan, state: &SessionState) -> Result<LogicalPlan> {
    state.analyzer().rules.iter().try_fold(plan, |plan, rule| rule.analyze(plan, state.config_options()))
}

/// Removes each ORDER BY that has no LIMIT.
pub(super) fn without_idle_sorts(plan: LogicalPlan) -> Result<LogicalPlan> {
    let mut is_limited = false;
    plan.rewrite_nodes_down(|mut node| {
        // A sort by a subquery stays, and is refused. The view would not know the tables that it names.
        while let LogicalPlan::Sort(sort) = &node
            && !is_limited
            && !sort.expr.iter().any(|key| subquery::has_subquery(&key.expr))
        {
            node = LogicalPlan::clone(&sort.input);
        }

        // Only a projection that removes sort keys can be between a LIMIT and its sort.
        if !matches!(node, LogicalPlan::Projection(_)) {
            is_limited = matches!(node, LogicalPlan::Limit(_));
        }
        Ok(Transformed::yes(node))
    })
    .data()
}

fn refusal(construct: impl std::fmt::Display, instead: &str) -> DataFusionError {
    DataFusionError::External(Box::new(unsupported(construct, instead)))
}

fn columns(schema: &DFSchema) -> Vec<Expr> {
    schema.iter().map(Column::from).map(Expr::Column).collect()
}

fn projected(plan: LogicalPlan, outputs: Vec<Expr>) -> Result<LogicalPlan> {
    Projection::try_new(outputs, plan.into()).map(LogicalPlan::Projection)
}

fn filtered(plan: LogicalPlan, conditions: Vec<Expr>) -> Result<LogicalPlan> {
    match conjunction(conditions) {
        Some(all) => Filter::try_new(all, plan.into()).map(LogicalPlan::Filter),
        None => Ok(plan),
    }
}

fn joined(left: LogicalPlan, right: LogicalPlan, kind: JoinType, on: Vec<Expr>) -> Result<LogicalPlan> {
    let nulls = NullEquality::NullEqualsNothing;
    Join::try_new(left.into(), right.into(), Vec::new(), conjunction(on), kind, JoinConstraint::On, nulls, false)
        .map(LogicalPlan::Join)
}
