//! Rewrites a view's query to what stages can do: inner and left joins on equalities, aggregates and top-Ns.
//!
//! DataFusion's own rewrites give semi, anti and mark joins, which no stage has. They also change between its releases,
//! and a stored view must get the same stages at each open. Any change here needs a new plan version.
//!
//! The rewrite of a top-N depends only on the plan below it. So the copies of a WITH query stay equal.

mod correlation;
mod order;
mod subquery;

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{Column, DFSchema, NullEquality};
use datafusion::error::{DataFusionError, Result};
use datafusion::execution::SessionState;
use datafusion::logical_expr::utils::conjunction;
use datafusion::logical_expr::{Expr, Filter, Join, JoinConstraint, JoinType, LogicalPlan, Projection};

use super::refuse::unsupported;

/// `plan` without subqueries and right joins, and with its tables in an order that can be joined. It must be analyzed.
pub(super) fn rewritten(plan: LogicalPlan, state: &SessionState) -> Result<LogicalPlan> {
    subquery::as_joins(plan, state)?.data.transform_down(order::joinable).data()
}

/// Removes each ORDER BY that has no LIMIT.
pub(super) fn without_idle_sorts(plan: LogicalPlan) -> Result<LogicalPlan> {
    let mut is_limited = false;
    plan.transform_down_with_subqueries(|mut node| {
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
