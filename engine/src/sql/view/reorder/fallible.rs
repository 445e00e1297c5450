//! Tells which expressions can move to rows that the written query does not evaluate them on.

use arrow::datatypes::DataType;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, Operator};

use crate::sql::compat::exact::NARROW_CAST;
use crate::sql::scalar::CAST;
use crate::sql::tree::Tree;
use crate::sql::view::condition::{always_fits, is_safe};

/// Functions that have a result for all arguments.
const TOTAL: [&str; 8] = ["coalesce", "nullif", "lower", "upper", "btrim", "ltrim", "rtrim", "character_length"];

/// False only if `expr` has a result for every row of `input`.
pub(super) fn can_fail(expr: &Expr, input: &DFSchema, has_int_constants: bool) -> bool {
    expr.exists(|part| Ok(!is_safe(part, input) && !is_total(part, input, has_int_constants))).unwrap_or(true)
}

/// The operations beyond [`is_safe`] that cannot fail. Older plan versions depend on that list.
fn is_total(expr: &Expr, input: &DFSchema, has_int_constants: bool) -> bool {
    let type_of = |expr: &Expr| expr.get_type(input).unwrap_or(DataType::Null);
    let fits_int = |operand: &Expr| match operand {
        Expr::Literal(ScalarValue::Int64(Some(value)), _) => i32::try_from(*value).is_ok(),
        Expr::Cast(cast) => always_fits(&type_of(&cast.expr), &DataType::Int32),
        _ => false,
    };
    match expr {
        Expr::IsTrue(_) | Expr::IsNotTrue(_) | Expr::IsFalse(_) | Expr::IsNotFalse(_) | Expr::Case(_) => true,
        Expr::Cast(cast) => type_of(&cast.expr).is_numeric() && type_of(expr) == DataType::Float64,
        Expr::ScalarFunction(call) if call.name() == NARROW_CAST => {
            call.args.iter().all(|operand| type_of(operand) == type_of(expr))
        }
        Expr::ScalarFunction(call) if call.name() == CAST => match (type_of(&call.args[0]), type_of(expr)) {
            (DataType::Timestamp(from, _), DataType::Timestamp(to, _)) => from == to,
            (from, to) => from.is_numeric() && to == DataType::Float64,
        },
        Expr::ScalarFunction(call) => TOTAL.contains(&call.name()),
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => match op {
            Operator::IsDistinctFrom | Operator::IsNotDistinctFrom => true,
            Operator::Plus | Operator::Minus | Operator::Multiply => {
                type_of(expr) == DataType::Int64 && fits_int(left) && fits_int(right)
            }
            Operator::Divide | Operator::Modulo => match **right {
                Expr::Literal(ScalarValue::Int64(Some(1..)), _) => true,
                Expr::Literal(ScalarValue::Int32(Some(1..)), _) => has_int_constants,
                _ => false,
            },
            _ => false,
        },
        _ => false,
    }
}
