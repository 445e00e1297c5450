//! Compares times of different units without rounding errors.

use arrow::array::timezone::Tz;
use arrow::compute::kernels::cast_utils::string_to_datetime;
use arrow::datatypes::{DataType, TimeUnit};
use datafusion::logical_expr::expr::Cast;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator, lit};
use datafusion::scalar::ScalarValue;

use super::unequal;

pub(super) fn is_span(of: &DataType) -> bool {
    matches!(of, DataType::Duration(_) | DataType::Interval(_))
}

/// Converts an INTERVAL to a duration if it is compared with a difference of times. Months cannot be converted, because
/// they have no fixed length.
pub(super) fn span_beside(of: &DataType, expr: Expr) -> Expr {
    let (DataType::Duration(unit), Expr::Literal(ScalarValue::IntervalMonthDayNano(Some(span)), _)) = (of, &expr)
    else {
        return expr;
    };
    let nanoseconds = i128::from(span.days) * 86_400_000_000_000 + i128::from(span.nanoseconds);
    let in_unit = |unit: i128| i64::try_from(nanoseconds / unit).ok().filter(|_| nanoseconds % unit == 0);
    let value = match unit {
        _ if span.months != 0 => None,
        TimeUnit::Second => in_unit(1_000_000_000).map(|count| ScalarValue::DurationSecond(Some(count))),
        TimeUnit::Millisecond => in_unit(1_000_000).map(|count| ScalarValue::DurationMillisecond(Some(count))),
        TimeUnit::Microsecond => in_unit(1_000).map(|count| ScalarValue::DurationMicrosecond(Some(count))),
        TimeUnit::Nanosecond => in_unit(1).map(|count| ScalarValue::DurationNanosecond(Some(count))),
    };
    value.map_or(expr, lit)
}

/// Casts a time to a finer unit if the INTERVAL that is added to it needs one. None: its unit is fine enough.
pub(super) fn finer(of: &DataType, time: &Expr, interval: &ScalarValue) -> Option<Expr> {
    let ScalarValue::IntervalMonthDayNano(Some(span)) = interval else { return None };
    let own = unit(of)?;
    let units = [TimeUnit::Second, TimeUnit::Millisecond, TimeUnit::Microsecond, TimeUnit::Nanosecond];
    let is_enough = |to: &DataType| unit(to).is_some_and(|unit| i128::from(span.nanoseconds) % unit == 0);
    if i128::from(span.nanoseconds) % own == 0 {
        return None;
    }
    let to = units.map(|unit| DataType::Timestamp(unit, None)).into_iter().find(is_enough)?;
    Some(Expr::Cast(Cast::new(Box::new(time.clone()), to)))
}

/// A point in time, rounded down to some unit.
#[derive(Clone, Copy)]
pub(super) struct Time {
    pub(super) floor: i64,
    /// Whether the rounding was exact.
    pub(super) is_whole: bool,
}

/// The nanoseconds in one unit of a time type. None for other types.
pub(in crate::sql) fn unit(of: &DataType) -> Option<i128> {
    match of {
        DataType::Date32 => Some(86_400_000_000_000),
        DataType::Timestamp(TimeUnit::Second, None) => Some(1_000_000_000),
        DataType::Timestamp(TimeUnit::Millisecond, None) => Some(1_000_000),
        DataType::Timestamp(TimeUnit::Microsecond, None) => Some(1_000),
        DataType::Timestamp(TimeUnit::Nanosecond, None) => Some(1),
        _ => None,
    }
}

pub(super) fn in_unit(of: &DataType, count: i64) -> ScalarValue {
    match of {
        DataType::Date32 => ScalarValue::Date32(Some(count.clamp(i32::MIN.into(), i32::MAX.into()) as i32)),
        DataType::Timestamp(TimeUnit::Second, _) => ScalarValue::TimestampSecond(Some(count), None),
        DataType::Timestamp(TimeUnit::Millisecond, _) => ScalarValue::TimestampMillisecond(Some(count), None),
        DataType::Timestamp(TimeUnit::Microsecond, _) => ScalarValue::TimestampMicrosecond(Some(count), None),
        _ => ScalarValue::TimestampNanosecond(Some(count), None),
    }
}

/// Parses a string to nanoseconds since 1970, as a cast does.
pub(super) fn parsed(text: &str) -> Option<i128> {
    let zone: Tz = "+00:00".parse().ok()?;
    let time = string_to_datetime(&zone, text).ok()?;
    Some(i128::from(time.timestamp()) * 1_000_000_000 + i128::from(time.timestamp_subsec_nanos()))
}

/// `expr op time`, where `expr` can only have whole units.
pub(super) fn compared(expr: Expr, of: &DataType, op: Operator, Time { floor, is_whole }: Time) -> Expr {
    let op = match (op, is_whole) {
        (Operator::Lt, false) => Operator::LtEq,
        (Operator::GtEq, false) => Operator::Gt,
        (Operator::Eq, false) => return unequal(expr, false),
        (Operator::NotEq, false) => return unequal(expr, true),
        (Operator::IsDistinctFrom, false) => return lit(true),
        (Operator::IsNotDistinctFrom, false) => return lit(false),
        (op, _) => op,
    };
    let right = Box::new(lit(in_unit(of, floor)));
    Expr::BinaryExpr(BinaryExpr { left: Box::new(expr), op, right })
}
