//! Finds an order in which a view can join its tables. [`reorder`](crate::sql::view::reorder) may later find a cheaper one.
//!
//! The written order stays, except that a table waits until an equality links it to the tables before it. If no order
//! has enough equalities, a side with at most one row needs none.

use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::logical_expr::{BinaryExpr, Expr, Join, JoinType, LogicalPlan, Operator};

use super::{columns, filtered, joined, projected};
use crate::sql::view::condition::factors;

/// Whether two plans can be the sides of a join.
type CanJoin<'a> = &'a dyn Fn(&LogicalPlan, &LogicalPlan) -> bool;

/// Swaps the sides of a right join, or orders the inner joins at the top of `plan`. The columns keep their order.
pub(super) fn joinable(
    plan: LogicalPlan,
    is_single: &dyn Fn(&LogicalPlan) -> bool,
) -> Result<Transformed<LogicalPlan>> {
    let other = match &plan {
        LogicalPlan::Join(join) if join.join_type == JoinType::Right => {
            Some(joined((*join.right).clone(), (*join.left).clone(), JoinType::Left, conditions_of(join))?)
        }
        LogicalPlan::Join(_) => reordered(&plan, Vec::new(), is_single)?,
        LogicalPlan::Filter(filter) => reordered(&filter.input, vec![filter.predicate.clone()], is_single)?,
        _ => None,
    };
    match other {
        Some(other) => projected(other, columns(plan.schema())).map(Transformed::yes),
        None => Ok(Transformed::no(plan)),
    }
}

/// None: the joins can stay as they are, or no order helps.
fn reordered(
    plan: &LogicalPlan,
    mut conditions: Vec<Expr>,
    is_single: &dyn Fn(&LogicalPlan) -> bool,
) -> Result<Option<LogicalPlan>> {
    let tables = tables(plan, &mut conditions);
    let links: Vec<Expr> = conditions.iter().cloned().flat_map(factors).collect();
    let by_key: CanJoin = &|a, b| are_linked(a, b, &links);
    let by_key_or_row: CanJoin = &|a, b| by_key(a, b) || is_single(b) || is_single(a);
    for can_join in [by_key, by_key_or_row] {
        if is_in_order(plan, can_join) {
            break;
        }
        if let Some(all) = in_order(tables.clone(), can_join)? {
            return filtered(all, conditions).map(Some);
        }
    }
    Ok(None)
}

fn in_order(mut waiting: Vec<&LogicalPlan>, can_join: CanJoin) -> Result<Option<LogicalPlan>> {
    let mut all = waiting.remove(0).clone();
    while !waiting.is_empty() {
        let Some(next) = waiting.iter().position(|table| can_join(&all, table)) else { return Ok(None) };
        all = joined(all, waiting.remove(next).clone(), JoinType::Inner, Vec::new())?;
    }
    Ok(Some(all))
}

/// The inputs of the inner joins at the top of `plan`. Their conditions are added to `conditions`.
pub(super) fn tables<'a>(plan: &'a LogicalPlan, conditions: &mut Vec<Expr>) -> Vec<&'a LogicalPlan> {
    let LogicalPlan::Join(join @ Join { join_type: JoinType::Inner, .. }) = plan else { return vec![plan] };
    conditions.splice(..0, conditions_of(join));
    [tables(&join.left, conditions), tables(&join.right, conditions)].concat()
}

pub(super) fn conditions_of(join: &Join) -> Vec<Expr> {
    join.on.iter().cloned().map(|(left, right)| left.eq(right)).chain(join.filter.clone()).collect()
}

/// Whether each inner join at the top of `plan` can stay.
fn is_in_order(plan: &LogicalPlan, can_join: CanJoin) -> bool {
    let LogicalPlan::Join(Join { join_type: JoinType::Inner, left, right, .. }) = plan else { return true };
    can_join(left, right) && is_in_order(left, can_join) && is_in_order(right, can_join)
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
