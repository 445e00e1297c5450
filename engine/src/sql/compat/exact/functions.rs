//! Functions that DataFusion computes differently from PostgreSQL, or rewrites wrongly during planning.

use arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::tree_node::Transformed;
use datafusion::error::{DataFusionError, Result};
use datafusion::functions::math::expr_fn::round;
use datafusion::logical_expr::expr::{AggregateFunction, Case, Cast, ScalarFunction};
use datafusion::logical_expr::type_coercion::binary::type_union_coercion;
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, Operator, lit};
use datafusion::scalar::ScalarValue;

use super::{Sides, are_apart, as_double, parsed, unseen, unsupported};
use crate::sql::postgres::functions::for_to_char;
use crate::sql::postgres::zone::UTC;

/// Aggregates of one argument that ignore NULL.
const IGNORE_NULL: [&str; 7] = ["avg", "bool_and", "bool_or", "count", "max", "min", "sum"];

impl Sides<'_> {
    /// Makes FILTER and DISTINCT mean the same in every plan, and so in a query and in a view.
    pub(super) fn aggregate(&self, mut call: AggregateFunction) -> Result<Transformed<Expr>> {
        let (params, mut is_other) = (&mut call.params, false);
        if let ([argument], true) = (&mut params.args[..], IGNORE_NULL.contains(&call.func.name())) {
            let of = self.type_of(argument);
            // DataFusion computes the argument also for the rows that the filter rejects, where it may fail.
            let is_computed = !matches!(argument, Expr::Column(_) | Expr::Literal(..));
            if let Some(filter) = params.filter.take_if(|_| is_computed) {
                let branch = (filter, Box::new(std::mem::take(argument)));
                (*argument, is_other) = (Expr::Case(Case::new(None, vec![branch], None)), true);
            }
            // Only some of its plans for DISTINCT treat -0.0 as 0.0. Adding zero makes it so.
            let counts_once = params.distinct && !matches!(call.func.name(), "min" | "max");
            if let Some(of) = of.filter(|of| counts_once && of.is_floating()) {
                (*argument, is_other) = (std::mem::take(argument) + lit(ScalarValue::new_zero(&of)?), true);
            }
        }
        Ok(Transformed::new_transformed(Expr::AggregateFunction(call), is_other))
    }

    fn adds_an_interval(&self, expr: &Expr) -> bool {
        let is_interval = |side: &Expr| matches!(self.type_of(side), Some(DataType::Interval(_)));
        matches!(expr, Expr::BinaryExpr(sum) if is_interval(&sum.left) || is_interval(&sum.right))
    }

    pub(super) fn function(&self, mut call: ScalarFunction) -> Result<Transformed<Expr>> {
        let of = |at: usize| call.args.get(at).and_then(|of| self.type_of(of));
        match (call.func.name(), of(0), of(1)) {
            // Rewrite it with `=`, which compares exactly.
            ("nullif", Some(of), Some(_)) if !call.args[0].is_volatile() => {
                let other = call.args.swap_remove(1);
                let value = call.args.swap_remove(0);
                let (left, right) = (Box::new(value.clone()), Box::new(other));
                let is_equal = self.binary(BinaryExpr { left, op: Operator::Eq, right })?.data;
                let when_then_expr = vec![(Box::new(is_equal), Box::new(lit(ScalarValue::try_new_null(&of)?)))];
                let else_expr = Some(Box::new(value));
                Ok(Transformed::yes(Expr::Case(Case { expr: None, when_then_expr, else_expr })))
            }
            ("coalesce" | "nvl" | "nvl2" | "greatest" | "least", ..) => {
                let is_other = self.make_alike(call.args.iter_mut().collect())?;
                Ok(Transformed::new_transformed(Expr::ScalarFunction(call), is_other))
            }
            // DataFusion rewrites a condition on the year to one on the time, whose bound may be outside the range of
            // nanoseconds.
            ("date_part", _, Some(DataType::Timestamp(TimeUnit::Nanosecond, None))) => {
                let part = Expr::ScalarFunction(call);
                let of = part.get_type(self.schema)?;
                Ok(Transformed::yes(unseen(part, of, true)))
            }
            ("date_part", _, Some(DataType::Duration(unit))) => span_part(call, unit),
            ("round", _, Some(digits)) if digits.is_integer() && self.version.rounds_to_one_type() => self.round(call),
            // In plan version 1, a sum of the result has the scale of the number, as if the digits were no constant.
            ("round", _, Some(DataType::Int64)) => {
                call.args[1] = Expr::Cast(Cast::new(Box::new(call.args[1].clone()), DataType::Int32));
                Ok(Transformed::yes(Expr::ScalarFunction(call)))
            }
            ("date_trunc" | "date_bin", ..) if self.version.buckets_all_times() => {
                let mut is_other = false;
                for argument in &mut call.args {
                    if let Some(time) = distant_time(argument) {
                        (*argument, is_other) = (time, true);
                    }
                }
                Ok(Transformed::new_transformed(Expr::ScalarFunction(call), is_other))
            }
            // PostgreSQL takes a DATE for an instant, and a DATE plus an interval for a TIMESTAMP.
            ("timezone", _, Some(DataType::Date32))
                if text(&call.args[0]).is_none_or(|zone| zone != UTC) && !self.adds_an_interval(&call.args[1]) =>
            {
                let day = call.args.swap_remove(1);
                call.args.push(call.func.call(vec![lit(UTC), day]));
                Ok(Transformed::yes(Expr::ScalarFunction(call)))
            }
            ("regexp_like", ..) => {
                let pattern = call.args.get(1).and_then(pattern);
                let is_other = pattern.is_some();
                pattern.into_iter().for_each(|pattern| call.args[1] = pattern);
                Ok(Transformed::new_transformed(Expr::ScalarFunction(call), is_other))
            }
            // DataFusion would return the pattern itself.
            ("to_char", ..) if call.args.get(1).and_then(text).is_some_and(|text| !text.contains('%')) => {
                let pattern = text(&call.args[1]).unwrap_or_default();
                Err(unsupported(&format!("to_char with the pattern '{pattern}'"), &for_to_char(pattern)))
            }
            // Each row would fail.
            (name @ ("to_date" | "to_timestamp"), ..)
                if self.version.refuses_postgres_patterns()
                    && matches!(&call.args[..], [_, pattern] if text(pattern).is_some_and(|text| !text.contains('%'))) =>
            {
                let pattern = text(&call.args[1]).unwrap_or_default();
                Err(unsupported(&format!("{name} with the pattern '{pattern}'"), &for_to_char(pattern)))
            }
            // DataFusion would round a time before 1970 up.
            (
                "to_timestamp_seconds" | "to_timestamp_millis" | "to_timestamp_micros",
                Some(DataType::Timestamp(..)),
                None,
            ) => {
                let to = Expr::ScalarFunction(call.clone()).get_type(self.schema)?;
                Ok(Transformed::yes(unseen(call.args.swap_remove(0), to, true)))
            }
            ("to_unixtime", Some(DataType::Timestamp(..)), None) => {
                let seconds = unseen(call.args.swap_remove(0), DataType::Timestamp(TimeUnit::Second, None), true);
                Ok(Transformed::yes(Expr::Cast(Cast::new(Box::new(seconds), DataType::Int64))))
            }
            // DataFusion's result for a DOUBLE is off by a few hundred nanoseconds.
            ("to_timestamp", Some(of), None) if of.is_floating() => {
                let seconds = as_double(call.args.swap_remove(0));
                let micros = Expr::Cast(Cast::new(Box::new(round(vec![seconds * lit(1e6)])), DataType::Int64));
                let to = DataType::Timestamp(TimeUnit::Microsecond, None);
                Ok(Transformed::yes(Expr::Cast(Cast::new(Box::new(micros), to))))
            }
            _ => Ok(Transformed::no(Expr::ScalarFunction(call))),
        }
    }

    /// `round(x, digits)` with a type that no later step changes.
    ///
    /// DataFusion gives a rounded DECIMAL the scale `digits` only while that is a literal. So constant digits become one.
    fn round(&self, mut call: ScalarFunction) -> Result<Transformed<Expr>> {
        if let Some(digits) = self.constant(&call.args[1]).and_then(|digits| digits.cast_to(&DataType::Int32).ok()) {
            call.args[1] = lit(digits);
        }
        let rounded = Expr::ScalarFunction(call);
        Ok(Transformed::yes(match self.type_of(&rounded) {
            // The CAST pins the type: digits that are a column of a subquery may still turn out to be a constant.
            Some(of @ DataType::Decimal128(..)) => Expr::Cast(Cast::new(Box::new(rounded), of)),
            _ => rounded,
        }))
    }

    /// Gives alternative values one type, if they include DECIMALs or types that [`are_apart`].
    pub(super) fn make_alike(&self, mut values: Vec<&mut Expr>) -> Result<bool> {
        let types = |values: &[&mut Expr]| {
            let types = values.iter().map(|value| value.get_type(self.schema)).collect::<Result<Vec<_>>>()?;
            Ok::<_, DataFusionError>(types.into_iter().filter(|of| *of != DataType::Null).collect::<Vec<_>>())
        };
        let are_numbers = |types: &[DataType]| types.iter().all(DataType::is_numeric);
        let any_apart = |types: &[DataType]| types.iter().any(|one| types.iter().any(|other| are_apart(one, other)));
        let before = types(&values)?;
        let decimal = before.iter().find(|of| matches!(of, DataType::Decimal128(..)));
        if !are_numbers(&before) || before.windows(2).all(|two| two[0] == two[1]) {
            return Ok(false);
        }
        if let Some(decimal) = decimal {
            for value in &mut values {
                if let Some(constant) = self.decimal_beside(decimal, value) {
                    **value = constant;
                }
            }
        } else if !any_apart(&before) {
            return Ok(false);
        }
        let types = types(&values)?;
        let common = match any_apart(&types) {
            true => Some(DataType::Float64),
            false => types.iter().skip(1).try_fold(types[0].clone(), |common, of| type_union_coercion(&common, of)),
        };
        let Some(common) = common else { return Ok(true) };
        for value in values {
            if value.get_type(self.schema)? != common {
                *value = Expr::Cast(Cast::new(Box::new(std::mem::take(value)), common.clone()));
            }
        }
        Ok(true)
    }
}

/// `TIMESTAMP '..'` in microseconds, if it is outside the range of nanoseconds.
fn distant_time(expr: &Expr) -> Option<Expr> {
    let Expr::Cast(Cast { expr, field }) = expr else { return None };
    if *field.data_type() != DataType::Timestamp(TimeUnit::Nanosecond, None) {
        return None;
    }
    let nanoseconds = parsed(text(expr)?).filter(|time| i64::try_from(*time).is_err())?;
    Some(lit(ScalarValue::TimestampMicrosecond(Some(nanoseconds.div_euclid(1_000).try_into().ok()?), None)))
}

/// Extracts a field from a difference of two times that is counted in `unit`.
fn span_part(mut call: ScalarFunction, unit: TimeUnit) -> Result<Transformed<Expr>> {
    let part = call.args.first().and_then(text).map(str::to_lowercase);
    match part.as_deref() {
        Some("epoch") => {
            let a_second = match unit {
                TimeUnit::Second => 1.0,
                TimeUnit::Millisecond => 1e3,
                TimeUnit::Microsecond => 1e6,
                TimeUnit::Nanosecond => 1e9,
            };
            let count = Expr::Cast(Cast::new(Box::new(call.args.swap_remove(1)), DataType::Int64));
            Ok(Transformed::yes(as_double(count) / lit(a_second)))
        }
        Some("day") => Ok(Transformed::no(Expr::ScalarFunction(call))),
        _ => Err(unsupported(
            "extract from a difference of timestamps, except for epoch and day,",
            "compute it from extract(epoch FROM ..), which is in seconds",
        )),
    }
}

fn text(expr: &Expr) -> Option<&str> {
    match expr {
        Expr::Literal(value, _) => value.try_as_str()?,
        _ => None,
    }
}

/// An equivalent regular expression that DataFusion does not rewrite. None: `expr` is safe as it is.
///
/// DataFusion rewrites `.*` to IS NOT NULL, which is false instead of unknown for NULL. It rewrites a pattern with `\`
/// to a LIKE that treats it as an escape. It rewrites `^(a|b)$` to a list, see [`listed_again`].
pub(super) fn pattern(expr: &Expr) -> Option<Expr> {
    let Expr::Literal(value, _) = expr else { return None };
    match value.try_as_str()?? {
        ".*" => Some(lit("")),
        text if text.contains(['\\', '(']) => Some(lit(format!("{text}()"))),
        _ => None,
    }
}
