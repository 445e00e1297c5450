//! Searches and rewrites the expressions of one node of a logical plan.

use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::error::Result;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Expr, LogicalPlan};

use crate::sql::tree::{PlanTree, Tree};

/// Whether any part of the expressions of one node is wanted.
pub(super) fn has_part(plan: &LogicalPlan, is_wanted: &dyn Fn(&Expr) -> bool) -> Result<bool> {
    let search = |part: &Expr| Ok(if is_wanted(part) { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue });
    Ok(plan.each_expression(|expr| expr.apply(search))? == TreeNodeRecursion::Stop)
}

/// Whether any node of `plan` or of its subqueries is wanted.
pub(in crate::sql) fn has_node(plan: &LogicalPlan, is_wanted: &dyn Fn(&LogicalPlan) -> Result<bool>) -> Result<bool> {
    let search =
        |node: &LogicalPlan| Ok(if is_wanted(node)? { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue });
    Ok(plan.each_node(search)? == TreeNodeRecursion::Stop)
}

/// Rewrites each part of the expressions of one node. Its columns keep their names.
pub(super) fn rewrite_parts(
    plan: LogicalPlan,
    rewrite: &dyn Fn(Expr) -> Result<Transformed<Expr>>,
) -> Result<Transformed<LogicalPlan>> {
    let names = NamePreserver::new(&plan);
    let named = |expr: Expr| {
        let name = names.save(&expr);
        Ok(expr.transform_up(rewrite)?.update_data(|expr| name.restore(expr)))
    };
    plan.rewrite_expressions(|expr| match expr {
        Expr::GroupingSet(_) => expr.map_children(named),
        expr => named(expr),
    })
}
