//! The sorts whose ties leave the result of a query open.
//!
//! An inner LIMIT or OFFSET has one result unless it cuts between two rows with equal sort keys. A window function such
//! as `row_number` has one unless two rows of a partition have equal keys. That depends on the rows, so each such sort
//! becomes a query of its keys.

use std::sync::Arc;

use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::error::Result;
use datafusion::logical_expr::expr::WindowFunction;
use datafusion::logical_expr::{Expr, FetchType, Limit, LogicalPlan, Projection, SkipType, Sort, SortExpr};

use super::rows::{Cells, are_about};
use super::traits::counts_rows;

/// A sort on which the result depends.
pub(super) struct Order {
    /// Gives the sort keys, in their order.
    pub(super) keys: LogicalPlan,
    /// The positions of the rows that must differ from the row before them. None: all rows.
    cuts: Option<Vec<usize>>,
}

impl Order {
    /// All such sorts of `plan`, whose outermost LIMIT has been removed. None: one of its limits or windows has no order.
    pub(super) fn all_of(plan: &LogicalPlan) -> Option<Vec<Order>> {
        let mut orders = Vec::new();
        let visited = plan.apply_with_subqueries(|node| {
            match node {
                LogicalPlan::Limit(limit) => orders.push(Order::of_limit(limit)),
                LogicalPlan::Window(window) => {
                    for expr in &window.window_expr {
                        expr.apply(|part| {
                            if let Expr::WindowFunction(call) = part
                                && counts_rows(call)
                            {
                                orders.push(Order::of_window(call, &window.input));
                            }
                            Ok(TreeNodeRecursion::Continue)
                        })?;
                    }
                }
                _ => {}
            }
            Ok(TreeNodeRecursion::Continue)
        });
        visited.expect("no visit fails");
        orders.into_iter().collect()
    }

    fn of_limit(limit: &Limit) -> Option<Order> {
        let (Ok(SkipType::Literal(skip)), Ok(FetchType::Literal(fetch))) =
            (limit.get_skip_type(), limit.get_fetch_type())
        else {
            return None;
        };
        let mut input = limit.input.as_ref();
        while let LogicalPlan::Projection(projection) = input {
            input = &projection.input;
        }
        let LogicalPlan::Sort(sort) = input else { return None };

        let end = fetch.map(|fetch| skip.saturating_add(fetch));
        let cuts = [skip].into_iter().chain(end).collect();
        Some(Order { keys: sorted_keys(&sort.expr, &sort.input).ok()?, cuts: Some(cuts) })
    }

    fn of_window(call: &WindowFunction, input: &Arc<LogicalPlan>) -> Option<Order> {
        if call.params.order_by.is_empty() {
            return None;
        }
        let partition = call.params.partition_by.iter().map(|key| key.clone().sort(true, false));
        let keys: Vec<SortExpr> = partition.chain(call.params.order_by.iter().cloned()).collect();
        Some(Order { keys: sorted_keys(&keys, input).ok()?, cuts: None })
    }

    /// Whether `keys`, the rows of [`Order::keys`], leave the result open.
    pub(super) fn has_tie(&self, keys: &[Cells]) -> bool {
        let is_cut = |at: &usize| self.cuts.as_ref().is_none_or(|cuts| cuts.contains(at));
        (1..keys.len()).filter(is_cut).any(|at| are_about(&keys[at - 1], &keys[at]))
    }
}

fn sorted_keys(keys: &[SortExpr], input: &Arc<LogicalPlan>) -> Result<LogicalPlan> {
    let sorted = LogicalPlan::Sort(Sort { expr: keys.to_vec(), input: input.clone(), fetch: None });
    Projection::try_new(key_columns(keys).collect(), Arc::new(sorted)).map(LogicalPlan::Projection)
}

/// `keys` as columns of a result.
pub(super) fn key_columns(keys: &[SortExpr]) -> impl Iterator<Item = Expr> {
    keys.iter().enumerate().map(|(at, key)| key.expr.clone().unalias().alias(format!("__order_{at}")))
}
