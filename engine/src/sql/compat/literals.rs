//! Keeps the digits that DataFusion drops while it reads the query of a view of the plan versions 4 to 13.
//!
//! * It reads every number with a point as a DOUBLE. Here a number with more digits than a DOUBLE keeps them as text,
//!   where it may meet a DECIMAL.
//! * It reads NUMERIC as DECIMAL(38, 10). Here a constant that does not fit that type gets its own scale.
//! * It reads FLOAT(53) as FLOAT. Here that is a DOUBLE, as in a column.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, CastKind, DataType, ExactNumberInfo, Expr, FunctionArg, FunctionArgExpr, FunctionArguments,
    UnaryOperator, Value, VisitMut,
};

use crate::catalog::PlanVersion;
use crate::sql::parameters::{CHOOSING, is_one_of};
use crate::sql::text::Number;
use crate::sql::visit::visit_expressions_mut;

/// Rewrites the numbers and casts in a query or an expression.
pub(in crate::sql) fn with_all_digits<T: VisitMut>(mut written: T, version: PlanVersion) -> T {
    if version.keeps_all_digits() && !version.has_postgres_values() {
        let _ = visit_expressions_mut(&mut written, |expr| {
            rewrite(expr);
            ControlFlow::<()>::Continue(())
        });
    }
    written
}

/// `CAST('text' AS data_type)`
fn cast_of_text(text: String, data_type: DataType) -> Expr {
    let expr = Box::new(Expr::value(Value::SingleQuotedString(text)));
    Expr::Cast { kind: CastKind::Cast, expr, data_type, format: None }
}

fn rewrite(expr: &mut Expr) {
    use BinaryOperator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
    match expr {
        Expr::BinaryOp { left, op: Eq | NotEq | Lt | LtEq | Gt | GtEq, right }
        | Expr::IsDistinctFrom(left, right)
        | Expr::IsNotDistinctFrom(left, right)
        | Expr::Between { low: left, high: right, .. } => {
            compared(left);
            compared(right);
        }
        Expr::Case { conditions, else_result, .. } => {
            let branches = conditions.iter_mut().flat_map(|when| [&mut when.condition, &mut when.result]);
            branches.chain(else_result.as_deref_mut()).for_each(compared);
        }
        Expr::Function(call) if is_one_of(call, &CHOOSING) => {
            let FunctionArguments::List(list) = &mut call.args else { return };
            for argument in &mut list.args {
                if let FunctionArg::Unnamed(FunctionArgExpr::Expr(argument)) = argument {
                    compared(argument);
                }
            }
        }
        Expr::InList { list, .. } => list.iter_mut().for_each(compared),
        Expr::Cast { expr, data_type: DataType::Decimal(size) | DataType::Numeric(size), .. } => {
            if let Some(number) = long_number(expr) {
                **expr = Expr::value(Value::SingleQuotedString(number));
            }
            if *size == ExactNumberInfo::None
                && let Some((precision, scale)) = decimal_size(expr)
                && (scale > 10 || precision - scale > 28)
            {
                *size = ExactNumberInfo::PrecisionAndScale(38, scale);
            }
        }
        Expr::Cast { data_type: to @ DataType::Float(ExactNumberInfo::Precision(25..=53)), .. } => {
            *to = DataType::DoublePrecision;
        }
        _ => {}
    }
}

/// The operand stays a DOUBLE. [`exact`](super::exact) takes its digits if the other operand is a DECIMAL.
fn compared(operand: &mut Expr) {
    if let Some(number) = long_number(operand) {
        *operand = cast_of_text(number, DataType::DoublePrecision);
    }
}

/// The text of a number that DataFusion would read with other digits.
fn long_number(expr: &Expr) -> Option<String> {
    let text = number(expr)?;
    let is_exact =
        text.parse::<i64>().is_ok() || text.parse::<u64>().is_ok() || Number::parse(&text)?.survives_double();
    (!is_exact).then_some(text)
}

fn number(expr: &Expr) -> Option<String> {
    match expr {
        Expr::Nested(inner) => number(inner),
        Expr::UnaryOp { op: UnaryOperator::Minus, expr } => number(expr).map(|digits| format!("-{digits}")),
        Expr::Value(value) if matches!(value.value, Value::Number(..)) => Some(value.to_string()),
        _ => None,
    }
}

/// The precision and scale that a constant is written with. A `numeric` parameter is a CAST of a literal.
fn decimal_size(expr: &Expr) -> Option<(i64, i64)> {
    let text = match expr {
        Expr::Nested(inner) | Expr::Cast { expr: inner, data_type: DataType::Decimal(_), .. } => {
            return decimal_size(inner);
        }
        Expr::Value(value) => number(expr).or_else(|| value.clone().into_string())?,
        _ => number(expr)?,
    };
    let (_, precision, scale) = Number::parse(&text)?.decimal()?;
    Some((precision.into(), scale.into()))
}
