//! Corrects the comparisons that have no operator: the keys of sorts, windows and USING.

use std::mem::take;

use arrow::datatypes::DataType;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, cast, lit};

use crate::sql::compat::parts::rewrite_parts;

/// `input` has the columns of the node's inputs.
pub(super) fn with_exact_keys(mut node: LogicalPlan, input: &DFSchema) -> Result<Transformed<LogicalPlan>> {
    let mut has_changed = false;
    match &mut node {
        LogicalPlan::Sort(sort) => has_changed = with_one_zero(sort.expr.iter_mut().map(|key| &mut key.expr), input)?,
        LogicalPlan::Join(join) => {
            for (left, right) in &mut join.on {
                // DataFusion would convert both to nanoseconds, whose range is too small.
                let (date, time) = match (left.get_type(join.left.schema())?, right.get_type(join.right.schema())?) {
                    (DataType::Date32, time @ DataType::Timestamp(..)) => (left, time),
                    (time @ DataType::Timestamp(..), DataType::Date32) => (right, time),
                    _ => continue,
                };
                *date = cast(take(date), time);
                has_changed = true;
            }
        }
        LogicalPlan::Window(_) | LogicalPlan::Aggregate(_) => return rewrite_parts(node, &|part| of_call(part, input)),
        _ => {}
    }
    Ok(Transformed::new_transformed(node, has_changed))
}

fn of_call(mut expr: Expr, input: &DFSchema) -> Result<Transformed<Expr>> {
    let has_changed = match &mut expr {
        Expr::WindowFunction(call) => {
            let sorted = call.params.order_by.iter_mut().map(|key| &mut key.expr);
            with_one_zero(sorted.chain(&mut call.params.partition_by), input)?
        }
        // A tie shows only with a second key. With DISTINCT, the keys must equal the arguments.
        Expr::AggregateFunction(call) if call.params.order_by.len() > 1 && !call.params.distinct => {
            with_one_zero(call.params.order_by.iter_mut().map(|key| &mut key.expr), input)?
        }
        _ => false,
    };
    Ok(Transformed::new_transformed(expr, has_changed))
}

/// Arrow sorts -0.0 before 0.0. Adding 0.0 makes them equal, and changes no other float. Returns whether a key is a float.
fn with_one_zero<'a>(keys: impl Iterator<Item = &'a mut Expr>, input: &DFSchema) -> Result<bool> {
    let mut has_float = false;
    for key in keys {
        if let Ok(of) = key.get_type(input)
            && of.is_floating()
        {
            *key = take(key).unalias() + lit(ScalarValue::new_zero(&of)?);
            has_float = true;
        }
    }
    Ok(has_float)
}
