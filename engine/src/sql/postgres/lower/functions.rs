//! The scalar functions and the aggregates.

use std::mem::take;
use std::sync::Arc;

use arrow::datatypes::{DataType, FieldRef, TimeUnit};
use datafusion::error::Result;
use datafusion::functions::core::coalesce;
use datafusion::functions::datetime::date_part;
use datafusion::functions::unicode::expr_fn::left;
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{
    ColumnarValue, Expr, Operator, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility, lit, when,
};

use super::{Lowering, Purpose, common, text};
use crate::sql::compat::exact::unsupported;
use crate::sql::scalar::Op;
use crate::sql::scalar::convert::Excess;
use crate::sql::scalar::decimal::{DIGITS, PLACES, Rounding, Size};
use crate::sql::scalar::float::FUNCTIONS;
use crate::sql::scalar::interval::INTERVAL;
use crate::sql::scalar::time::{Field, instant};
use crate::sql::tree::Tree;

const MICROSECONDS: DataType = DataType::Timestamp(TimeUnit::Microsecond, None);

/// The fields that DataFusion computes as PostgreSQL does, for a date or a time.
const CALENDAR: [&str; 11] =
    ["year", "isoyear", "quarter", "month", "week", "day", "dow", "doy", "hour", "minute", "nanosecond"];

impl Lowering<'_> {
    pub(super) fn function(&self, call: &mut ScalarFunction) -> Result<Option<Expr>> {
        let ScalarFunction { func, args } = call;
        let types = Vec::from_iter(args.iter().map(|argument| self.type_of(argument)));
        let an_instant = instant(TimeUnit::Microsecond);
        let has_pattern = args.get(1).is_some_and(|pattern| text(pattern).is_none_or(|text| text.contains('%')));
        match (func.name(), &types[..]) {
            ("coalesce", _) => {
                self.unify(args.iter_mut().collect(), Purpose::Chosen);
                return Ok(Some(coalesce().call(take(args))));
            }
            (name @ ("greatest" | "least" | "nvl"), _) => {
                self.unify(args.iter_mut().collect(), Purpose::Chosen);
                if name != "nvl" && self.version.measures_intervals() && self.type_of(&args[0]) == INTERVAL {
                    return Ok(Some(Op::Extreme { is_longest: name == "greatest" }.call(INTERVAL, take(args))));
                }
            }
            (name @ ("abs" | "gcd" | "lcm"), _) if types.iter().all(DataType::is_integer) => {
                self.narrow(args.iter_mut().collect());
                let is_narrow = |argument| matches!(self.type_of(argument), DataType::Int16 | DataType::Int32);
                if name != "abs" && self.version.has_int_constants() && args.iter().all(is_narrow) {
                    return Ok(Some(self.converted(func.call(take(args)), &DataType::Int32)));
                }
            }
            ("nullif", [first, second]) if first.is_numeric() => {
                self.narrow(args.iter_mut().collect());
                let is_promoted = first.is_integer() && second.is_decimal() || *second == DataType::Float64;
                self.unify(args.iter_mut().collect(), if is_promoted { Purpose::Chosen } else { Purpose::Compared });
            }
            ("nullif", [DataType::Date32 | DataType::Timestamp(_, None), _]) => _ = self.drop_zone(&mut args[1]),
            // The call comes from `LongProducts`.
            ("multiply", [_, _]) => {
                let (mut left, mut right) = (take(&mut args[0]), take(&mut args[1]));
                if let Some(rounded) = self.of_numbers(&mut left, Operator::Multiply, &mut right) {
                    return Ok(Some(rounded));
                }
                if self.size(&left).zip(self.size(&right)).is_some_and(|(a, b)| a.places + b.places > DIGITS) {
                    return Err(unsupported(
                        "a product of more than 38 decimals",
                        "round a factor, or CAST it to DOUBLE",
                    ));
                }
                return Ok(Some(left * right));
            }
            // DataFusion panics for a negative length that is no constant.
            ("lpad" | "rpad", [_, length, ..]) if length.is_signed_integer() && args[1].as_literal().is_none() => {
                let length = self.converted(take(&mut args[1]), &DataType::Int64);
                args[1] = when(length.clone().lt(lit(0_i64)), lit(0_i64)).otherwise(length)?;
            }

            ("round", _) => return Ok(self.round(args, Rounding::Nearest)),
            ("trunc", _) => return Ok(self.round(args, Rounding::ToZero)),
            ("floor", _) => return Ok(self.round(args, Rounding::Down)),
            ("ceil", _) => return Ok(self.round(args, Rounding::Up)),
            ("power", [DataType::Decimal128(..), _]) if self.is_short_power(args) => {
                let factors = self.integer(&args[1]).unwrap_or(1) as usize;
                let product = (1..factors).fold(args[0].clone(), |product, _| product * args[0].clone());
                // PostgreSQL's power has more decimals than the product. The cast shows that its scale is open.
                let size = self.size(&product).map(|size| Size { places: size.places + 1, ..size });
                return Ok(size.map(|size| self.converted(product, &size.data_type())));
            }
            ("to_hex", [of]) if of.is_signed_integer() && !self.is_bigint(&args[0]) => {
                args[0] = self.converted(take(&mut args[0]), &DataType::Int64) & lit(i64::from(u32::MAX));
            }
            ("concat" | "concat_ws", _) => {
                for (argument, of) in args.iter_mut().zip(&types) {
                    let text = self.text(take(argument))?;
                    *argument = if *of == DataType::Boolean { left(text, lit(1_i64)) } else { text };
                }
            }

            ("date_part", [_, time]) => return self.extract(args, time).map(Some),
            ("now", []) => return Ok(Some(self.converted(func.call(Vec::new()), &an_instant))),
            ("to_timestamp", [of]) if of.is_numeric() => return Ok(Some(Op::FromEpoch.call(an_instant, take(args)))),
            ("to_timestamp", [_]) => return Ok(Some(self.converted(take(&mut args[0]), &an_instant))),
            ("to_timestamp", [_, _]) if has_pattern => return Ok(Some(Op::ParseTime.call(an_instant, take(args)))),
            ("to_timestamp", [_, _, _, ..]) => return Ok(Some(self.converted(func.call(take(args)), &an_instant))),
            ("to_date", [_, _]) if has_pattern => return Ok(Some(Op::ParseTime.call(DataType::Date32, take(args)))),
            // PostgreSQL takes a DATE and a string for an instant.
            ("timezone", [zone, time]) => {
                if !zone.is_string() && !zone.is_null() {
                    return Err(unsupported("a zone that is no string", "write a name like 'Europe/Berlin'"));
                }
                self.refuse_two_zones(&args[1])?;
                let unit = if let DataType::Timestamp(TimeUnit::Nanosecond, _) = time {
                    TimeUnit::Nanosecond
                } else {
                    TimeUnit::Microsecond
                };
                self.convert(&mut args[1], &DataType::Timestamp(unit, None));
                let is_local = matches!(time, DataType::Timestamp(_, None));
                let to = if is_local { instant(unit) } else { DataType::Timestamp(unit, None) };
                return Ok(Some(Op::Zone.call(to, take(args))));
            }
            (name @ ("date_trunc" | "date_bin" | "time_bucket"), [_, time, ..]) => {
                let has_date_origin = name == "date_bin" && types.get(2) == Some(&DataType::Date32);
                let has_zone = types.get(2).is_some_and(DataType::is_string);
                let is_zoned = name == "time_bucket" && has_zone && self.version.buckets_dates_as_instants();
                let mut is_instant = (name == "date_trunc" || has_date_origin || is_zoned) && *time == DataType::Date32;
                if is_instant {
                    self.convert(&mut args[1], &MICROSECONDS);
                }
                args.iter_mut().for_each(|argument| is_instant |= self.drop_zone(argument));
                if name == "time_bucket" {
                    self.make_integer(&mut args[1]);
                }
                let start = func.call(take(args));
                return Ok(Some(if is_instant { self.with_zone(start) } else { start }));
            }

            (name, _) => {
                if let Some((name, ..)) =
                    FUNCTIONS.iter().find(|(known, count, _)| *known == name && *count == types.len())
                {
                    return Ok(Some(Op::Math(name).call(DataType::Float64, take(args))));
                }
                if types.iter().any(DataType::is_decimal) && self.type_of(&func.call(args.clone())).is_null() {
                    args.iter_mut().for_each(|argument| self.make_integer(argument));
                }
            }
        }
        Ok(None)
    }

    /// Refuses `(column AT TIME ZONE 'UTC') AT TIME ZONE ..` for a view's instant. That form converts a TIMESTAMP in UTC,
    /// which such a column was in earlier releases. For an instant it converts the wrong way.
    fn refuse_two_zones(&self, time: &Expr) -> Result<()> {
        if let Some((Op::Zone, [zone, inner])) = Op::of(time)
            && self.version.keeps_instants()
            && text(zone).is_some_and(|zone| zone.eq_ignore_ascii_case("UTC"))
            && matches!(self.type_of(time), DataType::Timestamp(_, None))
            && inner.exists(|part| Ok(self.is_stored_instant(part)))?
        {
            let what = "AT TIME ZONE after AT TIME ZONE 'UTC' of a view's timestamptz";
            return Err(unsupported(what, "the column is an instant already, so leave out AT TIME ZONE 'UTC'"));
        }
        Ok(())
    }

    /// A sum of BIGINTs is a DECIMAL, and so is an average of any integers.
    pub(super) fn aggregate(&self, name: &str, arguments: &mut [Expr]) -> Result<()> {
        let [argument] = arguments else { return Ok(()) };
        self.make_signed(argument);
        if matches!(name, "max" | "min") {
            self.narrow(vec![&mut *argument]);
        }
        let of = self.type_of(argument);
        let Some(size) = Size::of(&of).filter(|_| !of.is_null()) else { return Ok(()) };
        let size = match name {
            "sum" if of.is_integer() && self.is_bigint(argument) => size,
            "sum" if of.is_decimal() && self.is_rounded(argument) => {
                Size { places: Size { whole: size.whole + 10, ..size }.rounded().places, ..size }
            }
            "avg" if of.is_integer() => size,
            // The mean of two values has one more decimal.
            "median" if of.is_decimal() => Size { places: size.places + 1, ..size },
            _ => return Ok(()),
        };
        self.convert(argument, &size.data_type());
        Ok(())
    }

    /// PostgreSQL has these functions for DOUBLE and NUMERIC. With a count of decimals, it has them only for NUMERIC.
    fn round(&self, args: &mut Vec<Expr>, how: Rounding) -> Option<Expr> {
        let of = self.type_of(args.first()?);
        let exact = Size::of(&of).filter(|_| of.is_decimal() || args.len() > 1);
        let Some(size) = exact else {
            // With a count of decimals, a half goes away from zero.
            if args.len() == 1 && self.stands_for_decimal(&args[0]) {
                args.push(lit(0_i64));
            }
            return Some(Op::Round(how).call(DataType::Float64, take(args)));
        };

        let places = match args.get_mut(1) {
            None => 0,
            Some(places) => match self.integer(places) {
                Some(count) => {
                    *places = lit(count);
                    count.clamp(0, DIGITS.into()) as i32
                }
                None => size.places,
            },
        };
        // `round(x::NUMERIC, 2)` gives up the digits that a plain NUMERIC cannot hold.
        if let Some((Op::Convert(Excess::Refused), operand)) = Op::of(&args[0]).filter(|_| places < size.places) {
            args[0] = Op::Convert(Excess::Rounded).call(of, operand.to_vec());
        }
        Some(Op::Round(how).call(Size { whole: size.whole + 1, places }.data_type(), take(args)))
    }

    /// Whether the power of a DECIMAL is a product that keeps all its digits.
    fn is_short_power(&self, args: &[Expr]) -> bool {
        let (Some(base), Some(exponent @ 1..=16)) = (self.size(&args[0]), self.integer(&args[1])) else { return false };
        let size = Size { whole: base.whole * exponent as i32, places: base.places * exponent as i32 };
        // Only a simple base is repeated, so that nested powers do not multiply the size of the plan.
        let is_simple = matches!(&args[0], Expr::Column(_) | Expr::Literal(..));
        is_simple && size.whole + size.places < DIGITS && size.places + 1 < *PLACES.start()
    }

    /// `extract(field FROM time)`, which is a NUMERIC. [`spelling`](crate::sql::postgres::spelling) casts `date_part` to DOUBLE.
    fn extract(&self, args: &mut [Expr], of: &DataType) -> Result<Expr> {
        let written = text(&args[0]).unwrap_or_default().trim_matches(['\'', '"']).to_lowercase();
        let name = written.strip_suffix('s').unwrap_or(&written);
        let mut time = take(&mut args[1]);
        self.drop_zone(&mut time);
        if !of.is_temporal() {
            self.convert(&mut time, &MICROSECONDS);
        }

        let is_span = matches!(of, DataType::Interval(_) | DataType::Duration(_));
        let field = match name {
            "epoch" => Field::Epoch,
            "second" => Field::Second,
            "millisecond" => Field::Millisecond,
            "microsecond" => Field::Microsecond,
            "isodow" if !is_span => Field::IsoDow,
            _ if !is_span && CALENDAR.contains(&name) => {
                let whole = Size { whole: 10, places: 0 }.data_type();
                return Ok(self.converted(date_part().call(vec![lit(name), time]), &whole));
            }
            "minute" => Field::Minute,
            "hour" => Field::Hour,
            "day" => Field::Day,
            "month" => Field::Month,
            "year" => Field::Year,
            _ => {
                let instead = "compute it from a constant field like year, month, day or epoch";
                return Err(unsupported(&format!("extract of the field '{written}'"), instead));
            }
        };
        Ok(Op::Field(field).call(field.size(of).data_type(), vec![time]))
    }
}

/// Replaces DataFusion's `coalesce`, which refuses a string constant beside a time before that can be converted.
pub(in crate::sql) fn lenient(function: Arc<ScalarUDF>) -> Arc<ScalarUDF> {
    match function.name() {
        "coalesce" => Arc::new(Coalesce(Signature::variadic_any(Volatility::Immutable)).into()),
        _ => function,
    }
}

/// It is only planned. [`Lowering`] replaces it.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Coalesce(Signature);

impl ScalarUDFImpl for Coalesce {
    fn name(&self) -> &str {
        "coalesce"
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        let typed = common(types.iter().filter(|of| !of.is_string()).cloned().collect());
        Ok(typed.or_else(|| common(types.to_vec())).unwrap_or(DataType::Null))
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let types = Vec::from_iter(args.arg_fields.iter().map(|field| field.data_type().clone()));
        let is_nullable = args.arg_fields.iter().all(|field| field.is_nullable());
        Ok(Arc::new(arrow::datatypes::Field::new(self.name(), self.return_type(&types)?, is_nullable)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        coalesce().invoke_with_args(args)
    }
}
