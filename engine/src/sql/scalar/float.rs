//! Arithmetic and functions of floats. Each fails if finite arguments give a result that is not finite.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, Float64Array};
use arrow::compute::{binary, try_binary};
use arrow::datatypes::{DataType, Float64Type};
use arrow::error::ArrowError;
use datafusion::error::Result;
use datafusion::logical_expr::Operator;

use super::convert::{Excess, convert};
use super::decimal::{Rounding, counts};

type Function = fn(f64, f64) -> f64;

/// Each function with its number of arguments. A function of one argument ignores the second.
pub(in crate::sql) const FUNCTIONS: [(&str, usize, Function); 25] = [
    ("acos", 1, |x, _| x.acos()),
    ("acosh", 1, |x, _| x.acosh()),
    ("asin", 1, |x, _| x.asin()),
    ("asinh", 1, |x, _| x.asinh()),
    ("atan", 1, |x, _| x.atan()),
    ("atan2", 2, f64::atan2),
    ("atanh", 1, |x, _| x.atanh()),
    ("cbrt", 1, |x, _| x.cbrt()),
    ("cos", 1, |x, _| x.cos()),
    ("cosh", 1, |x, _| x.cosh()),
    ("cot", 1, |x, _| 1.0 / x.tan()),
    ("degrees", 1, |x, _| x / 1.0_f64.to_radians()),
    ("exp", 1, |x, _| x.exp()),
    ("ln", 1, |x, _| x.ln()),
    ("log", 1, |x, _| x.log10()),
    ("log", 2, logarithm),
    ("log10", 1, |x, _| x.log10()),
    ("log2", 1, |x, _| x.log2()),
    ("power", 2, f64::powf),
    ("radians", 1, |x, _| x.to_radians()),
    ("sin", 1, |x, _| x.sin()),
    ("sinh", 1, |x, _| x.sinh()),
    ("sqrt", 1, |x, _| x.sqrt()),
    ("tan", 1, |x, _| x.tan()),
    ("tanh", 1, |x, _| x.tanh()),
];

/// The logarithm of a whole power of `base` is whole.
fn logarithm(base: f64, x: f64) -> f64 {
    let near = if base > 0.0 { x.ln() / base.ln() } else { f64::NAN };
    if base.powf(near.round()) == x && near.is_finite() { near.round() } else { near }
}

pub(super) fn function(name: &str, arguments: &[ArrayRef]) -> Result<ArrayRef> {
    let found = FUNCTIONS.iter().find(|(known, count, _)| *known == name && *count == arguments.len());
    let (_, _, function) = found.expect("a plan calls only these functions");
    let (first, last) = (doubles(&arguments[0])?, doubles(&arguments[arguments.len() - 1])?);
    let results = checked(&first, &last, function, |a, b| {
        let shown = if arguments.len() == 1 { format!("{a:?}") } else { format!("{a:?}, {b:?}") };
        ArrowError::ArithmeticOverflow(format!("{name}({shown}) has no finite value"))
    });
    Ok(Arc::new(results?))
}

/// A REAL is computed as a DOUBLE and then rounded, which gives the same result.
pub(super) fn arithmetic(left: &ArrayRef, op: Operator, right: &ArrayRef, to: &DataType) -> Result<ArrayRef> {
    let (left, right) = (doubles(left)?, doubles(right)?);
    let failure = |a: f64, b: f64| match b {
        0.0 => ArrowError::DivideByZero,
        _ => ArrowError::ArithmeticOverflow(format!("{a:?} {op} {b:?} is out of the range of DOUBLE")),
    };
    let results = match op {
        Operator::Plus => checked(&left, &right, |a, b| a + b, failure),
        Operator::Minus => checked(&left, &right, |a, b| a - b, failure),
        Operator::Multiply => checked(&left, &right, |a, b| a * b, failure),
        Operator::Divide => checked(&left, &right, |a, b| a / b, failure),
        _ => checked(&left, &right, |a, b| a % b, failure),
    };
    convert(&(Arc::new(results?) as ArrayRef), to, Excess::Rounded)
}

/// Without `places`, a half goes to the even number. With them, the number is rounded as the DECIMAL of its 15 digits.
pub(super) fn round(values: &ArrayRef, places: Option<&ArrayRef>, how: Rounding) -> Result<ArrayRef> {
    let whole = |value: f64| match how {
        Rounding::Nearest if places.is_none() => value.round_ties_even(),
        Rounding::Nearest => value.round(),
        Rounding::ToZero => value.trunc(),
        Rounding::Down => value.floor(),
        Rounding::Up => value.ceil(),
    };
    let values = doubles(values)?;
    if places.is_none() {
        return Ok(Arc::new(values.unary::<_, Float64Type>(whole)));
    }
    let rounded = |value: f64, places: i64| {
        let factor = 10_f64.powi(places.unsigned_abs().min(308) as i32);
        let scaled = if places < 0 { value / factor } else { value * factor };
        if !scaled.is_finite() || scaled.abs() >= 1e15 {
            return value;
        }
        // 1.005 * 100 is 100.49999999999999.
        let half = (2.0 * scaled).round() / 2.0;
        let kept = whole(if (scaled - half).abs() <= half.abs() * 2.0 * f64::EPSILON { half } else { scaled });
        if places < 0 { kept * factor } else { kept / factor }
    };
    Ok(Arc::new(binary::<_, _, _, Float64Type>(&values, &counts(places, values.len())?, rounded)?))
}

fn checked(
    left: &Float64Array,
    right: &Float64Array,
    function: impl Fn(f64, f64) -> f64,
    failure: impl Fn(f64, f64) -> ArrowError,
) -> Result<Float64Array, ArrowError> {
    let results: Float64Array = binary(left, right, &function)?;
    if results.values().iter().fold(true, |all, result| all & result.is_finite()) {
        return Ok(results);
    }
    try_binary(left, right, |a, b| match function(a, b) {
        result if !result.is_finite() && a.is_finite() && b.is_finite() => Err(failure(a, b)),
        result => Ok(result),
    })
}

pub(super) fn doubles(numbers: &ArrayRef) -> Result<Float64Array> {
    Ok(convert(numbers, &DataType::Float64, Excess::Rounded)?.as_primitive::<Float64Type>().clone())
}
