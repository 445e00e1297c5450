//! A scalar subquery without a row is NULL.
//!
//! Such a subquery becomes the argument of a function that may be NULL, so that no COALESCE or IS NULL around it is removed.
//! The stages of stored views depend on that function.

use arrow::datatypes::DataType;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::logical_expr::{
    ColumnarValue, Expr, LogicalPlan, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};

use super::parts::{has_part, rewrite_parts};

/// The name of that function.
pub(in crate::sql) const OR_NULL: &str = "or_null";

/// Whether `plan` has exactly one row, whatever its tables hold.
pub(in crate::sql) fn is_total(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Aggregate(total) => total.group_expr.is_empty(),
        LogicalPlan::Projection(_) | LogicalPlan::SubqueryAlias(_) => is_total(plan.inputs()[0]),
        _ => false,
    }
}

/// Wraps each scalar subquery of one node that may have no row.
pub(super) fn with_nullable_subqueries(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let may_be_empty = |part: &Expr| matches!(part, Expr::ScalarSubquery(of) if !is_total(&of.subquery));
    if !has_part(&node, &may_be_empty)? {
        return Ok(Transformed::no(node));
    }
    let or_null = ScalarUDF::from(OrNull(Signature::any(1, Volatility::Immutable)));
    rewrite_parts(node, &|part| {
        Ok(if may_be_empty(&part) { Transformed::yes(or_null.call(vec![part])) } else { Transformed::no(part) })
    })
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct OrNull(Signature);

impl ScalarUDFImpl for OrNull {
    fn name(&self) -> &str {
        OR_NULL
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        Ok(types[0].clone())
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        Ok(args.args[0].clone())
    }
}
