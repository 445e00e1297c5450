//! Chooses the order in which a view joins its tables.
//!
//! A plan cannot depend on the sizes of tables. So the written order stays, except that a table waits until an equality
//! links it to the tables before it.

use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::logical_expr::{BinaryExpr, Expr, Join, JoinType, LogicalPlan, Operator};

use super::{columns, filtered, joined, projected};
use crate::sql::view::condition::factors;

/// Swaps the sides of a right join, or orders the inner joins at the top of `plan`. The columns keep their order.
pub(super) fn joinable(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let other = match &plan {
        LogicalPlan::Join(join) if join.join_type == JoinType::Right => {
            Some(joined((*join.right).clone(), (*join.left).clone(), JoinType::Left, conditions_of(join))?)
        }
        LogicalPlan::Join(_) => reordered(&plan, Vec::new())?,
        LogicalPlan::Filter(filter) => reordered(&filter.input, vec![filter.predicate.clone()])?,
        _ => None,
    };
    match other {
        Some(other) => projected(other, columns(plan.schema())).map(Transformed::yes),
        None => Ok(Transformed::no(plan)),
    }
}

/// None: the joins can stay as they are, or no order helps.
fn reordered(plan: &LogicalPlan, mut conditions: Vec<Expr>) -> Result<Option<LogicalPlan>> {
    let mut waiting = tables(plan, &mut conditions);
    let links: Vec<Expr> = conditions.iter().cloned().flat_map(factors).collect();
    if has_keys(plan, &links) {
        return Ok(None);
    }

    let mut all = waiting.remove(0).clone();
    while !waiting.is_empty() {
        let Some(next) = waiting.iter().position(|table| are_linked(&all, table, &links)) else { return Ok(None) };
        all = joined(all, waiting.remove(next).clone(), JoinType::Inner, Vec::new())?;
    }
    filtered(all, conditions).map(Some)
}

/// The inputs of the inner joins at the top of `plan`. Their conditions are added to `conditions`.
fn tables<'a>(plan: &'a LogicalPlan, conditions: &mut Vec<Expr>) -> Vec<&'a LogicalPlan> {
    let LogicalPlan::Join(join @ Join { join_type: JoinType::Inner, .. }) = plan else { return vec![plan] };
    conditions.splice(..0, conditions_of(join));
    [tables(&join.left, conditions), tables(&join.right, conditions)].concat()
}

fn conditions_of(join: &Join) -> Vec<Expr> {
    join.on.iter().cloned().map(|(left, right)| left.eq(right)).chain(join.filter.clone()).collect()
}

/// Whether each inner join at the top of `plan` has an equality among `conditions`.
fn has_keys(plan: &LogicalPlan, conditions: &[Expr]) -> bool {
    let LogicalPlan::Join(Join { join_type: JoinType::Inner, left, right, .. }) = plan else { return true };
    are_linked(left, right, conditions) && has_keys(left, conditions) && has_keys(right, conditions)
}

fn are_linked(a: &LogicalPlan, b: &LogicalPlan, conditions: &[Expr]) -> bool {
    let is_over = |expr: &Expr, plan: &LogicalPlan| {
        expr.any_column_refs() && expr.column_refs().into_iter().all(|column| plan.schema().has_column(column))
    };
    conditions.iter().any(|condition| match condition {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) => {
            is_over(left, a) && is_over(right, b) || is_over(left, b) && is_over(right, a)
        }
        _ => false,
    })
}
