//! Keeps the types of outer columns up to date while a plan is rewritten.
//!
//! DataFusion copies an outer column's type and nullability into the subquery when it reads the SQL.

use datafusion::common::DFSchemaRef;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, LogicalPlan};

use crate::sql::tree::{PlanTree, Tree};

type Rewritten = Result<Transformed<LogicalPlan>>;

/// Applies `rewrite` to the inputs of each node, then to its subqueries, and then to the node. `scopes` has the columns
/// of the queries around `plan`, the innermost last. `columns` gives those of one query.
pub(super) fn transform_in_scope(
    plan: LogicalPlan,
    scopes: &mut Vec<DFSchemaRef>,
    columns: fn(&LogicalPlan) -> DFSchemaRef,
    rewrite: &mut dyn FnMut(LogicalPlan) -> Rewritten,
) -> Rewritten {
    let depth = scopes.len();
    let is_lateral = match &plan {
        LogicalPlan::Join(join) => join.right.exists(|node| Ok(matches!(node, LogicalPlan::Subquery(_))))?,
        _ => false,
    };
    let below = plan.map_children(|input| {
        let input = transform_in_scope(input, scopes, columns, rewrite)?;
        if is_lateral {
            scopes.push(columns(&input.data));
        }
        Ok(input)
    })?;
    scopes.truncate(depth);

    below.transform_data(|node| {
        scopes.extend(node.inputs().into_iter().map(columns));
        let node = node.rewrite_subqueries(|subquery| transform_in_scope(subquery, scopes, columns, rewrite))?;
        scopes.truncate(depth);
        node.transform_data(|node| retyped(node, scopes))?.transform_data(rewrite)
    })
}

/// Gives the outer columns of one node the fields that they have in `scopes`.
fn retyped(mut node: LogicalPlan, scopes: &[DFSchemaRef]) -> Rewritten {
    if scopes.is_empty() {
        return Ok(Transformed::no(node));
    }
    if let LogicalPlan::Subquery(subquery) = &mut node {
        subquery.outer_ref_columns = subquery.subquery.all_out_ref_exprs();
    }
    let retype = |part: Expr| {
        let Expr::OuterReferenceColumn(was, column) = &part else { return Ok(Transformed::no(part)) };
        let mut fields = scopes.iter().rev().flat_map(|scope| scope.iter());
        Ok(match fields.find(|(table, field)| *table == column.relation.as_ref() && *field.name() == column.name) {
            Some((_, is)) if is != was => Transformed::yes(Expr::OuterReferenceColumn(is.clone(), column.clone())),
            _ => Transformed::no(part),
        })
    };
    node.rewrite_expressions(|expr| expr.transform_up(retype))
}
