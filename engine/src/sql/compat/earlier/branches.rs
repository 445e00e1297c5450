//! In the subqueries of plan version 7, an outer column that is a UNION or a CASE has the type of its first branch.

use arrow::datatypes::DataType;
use datafusion::common::DFSchemaRef;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, Projection};

use crate::sql::compat::parts::rewrite_parts;
use crate::sql::tree::PlanTree;

/// The columns that `plan` would have if each UNION and CASE had only its first branch.
pub(in crate::sql) fn by_first_branch(plan: &LogicalPlan) -> DFSchemaRef {
    let pruned = plan.clone().rewrite_nodes_up(|node| first_branches(node)?.recompute_schema().map(Transformed::yes));
    pruned.map_or_else(|_| plan.schema().clone(), |pruned| pruned.data.schema().clone())
}

fn first_branches(node: LogicalPlan) -> Result<LogicalPlan> {
    if let LogicalPlan::Union(union) = &node {
        let columns = union.inputs[0].schema().columns().into_iter().zip(union.schema.columns());
        let renamed = columns.map(|(is, due)| Expr::Column(is).alias_qualified(due.relation, due.name));
        return Projection::try_new(renamed.collect(), union.inputs[0].clone()).map(LogicalPlan::Projection);
    }

    let schema = merge_schema(&node.inputs());
    let first = |part: Expr| {
        let Expr::Case(case) = &part else { return Ok(Transformed::no(part)) };
        let mut results = case.when_then_expr.iter().map(|(_, then)| then.as_ref());
        let typed = results.find(|then| then.get_type(&schema).is_ok_and(|of| of != DataType::Null)).cloned();
        Ok(typed.map_or(Transformed::no(part), Transformed::yes))
    };
    Ok(rewrite_parts(node, &first)?.data)
}
