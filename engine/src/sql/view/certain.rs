//! Refuses a view whose constants make an expression fail for every row.

use std::sync::Arc;

use arrow::array::{RecordBatch, RecordBatchOptions, new_null_array};
use arrow::datatypes::{DataType, Field, Schema};
use datafusion::common::DFSchema;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::error::Result;
use datafusion::logical_expr::execution_props::ExecutionProps;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, Operator, ident};
use datafusion::physical_expr::create_physical_expr;
use datafusion::scalar::ScalarValue;

use super::StagePlan;
use super::version::expressions;
use crate::error::Error;
use crate::sql::compat::checked::checked;
use crate::sql::error::invalid;
use crate::sql::scalar::Op;
use crate::sql::tree::Tree;

pub(super) fn refuse_certain_failures(stage: &StagePlan) -> Result<(), Error> {
    let keyed = stage.keyed.iter().map(|keyed| &keyed.result);
    let of_keyed = keyed.flat_map(|leg| leg.filter.iter().chain(&leg.outputs).map(|expr| (expr, &*leg.input)));
    for (expr, input) in expressions(&stage.plan).chain(of_keyed) {
        let tried = expr.apply(|part| match part {
            // A row may take another branch.
            Expr::Case(_) => Ok(TreeNodeRecursion::Jump),
            Expr::ScalarFunction(_) | Expr::BinaryExpr(_) | Expr::Cast(_) | Expr::Like(_) => {
                try_constants(part, input).map(|()| TreeNodeRecursion::Continue)
            }
            _ => Ok(TreeNodeRecursion::Continue),
        });
        tried.map_err(|err| match invalid(err) {
            Error::Invalid { code, message, .. } => {
                Error::invalid(code, format!("each row of the view would fail: {message}"))
            }
            err => err,
        })?;
    }
    Ok(())
}

/// Computes the outermost operation of `expr`, with a harmless value for each operand that reads the row.
fn try_constants(expr: &Expr, input: &DFSchema) -> Result<()> {
    let is_division = |op: Operator| matches!(op, Operator::Divide | Operator::Modulo);
    let has_constant_divisor = match (expr, Op::of(expr)) {
        (Expr::BinaryExpr(BinaryExpr { op, right, .. }), _) => is_division(*op) && !right.any_column_refs(),
        (_, Some((Op::Arithmetic(op), [_, right]))) => is_division(op) && !right.any_column_refs(),
        _ => false,
    };
    let (mut fields, mut cells) = (Vec::new(), Vec::new());
    let tried = expr.clone().map_children(|operand| {
        if !operand.any_column_refs() {
            return Ok(Transformed::no(operand));
        }
        // NULL divided by zero is NULL, and NULL matches no pattern.
        let (name, of) = (format!("c{}", fields.len()), operand.get_type(input)?);
        let is_matched = of == DataType::Utf8 && matches!(expr, Expr::BinaryExpr(_) | Expr::Like(_));
        cells.push(match has_constant_divisor || is_matched {
            true => ScalarValue::new_default(&of)?.to_array()?,
            false => new_null_array(&of, 1),
        });
        fields.push(Field::new(&name, of, true));
        Ok(Transformed::yes(ident(name)))
    })?;

    let schema = Arc::new(Schema::new(fields));
    let columns = DFSchema::try_from(schema.clone())?;
    let planned =
        create_physical_expr(&tried.data, &columns, &ExecutionProps::new(), &PhysicalPlanningContext::default())?;
    let row =
        RecordBatch::try_new_with_options(schema.clone(), cells, &RecordBatchOptions::new().with_row_count(Some(1)))?;
    checked(planned, &schema)?.data.evaluate(&row).map(drop)
}
