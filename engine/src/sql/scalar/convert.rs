//! Casts as PostgreSQL does them. The table has those that differ from Arrow's.
//!
//! | from | to | rule |
//! |---|---|---|
//! | DECIMAL, float | integer | It is rounded. A half of a DECIMAL goes away from zero, and that of a float to the even number. |
//! | DECIMAL | float | The nearest float |
//! | float | DECIMAL | A DOUBLE has 15 significant digits, and a REAL has 6. |
//! | number, text | float | An overflow is an error. |
//! | text, TIMESTAMP | TIMESTAMP | It is rounded. An instant is its time in UTC. |
//! | text | INTERVAL | It may end with `hh:mm:ss`, and a bare number counts seconds. |
//! | difference of times | INTERVAL | Each 24 hours are a day. |
//! | any | text | [PostgreSQL's form](crate::sql::text::print) |

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, IntervalMonthDayNanoArray, StringArray, new_null_array};
use arrow::compute::{CastOptions, cast_with_options, concat};
use arrow::datatypes::{
    DataType, Decimal128Type, Float32Type, Float64Type, IntervalMonthDayNano, IntervalMonthDayNanoType, IntervalUnit,
};
use datafusion::error::Result;

use super::decimal::{self, Rounding, Size};
use super::{float, out_of_range, time};
use crate::error::Invalid;
use crate::sql::compat::buckets::{DAY, counts};
use crate::sql::compat::exact::refused;
use crate::sql::text::{Number, castable, hex, interval_with_units, print};

/// What becomes of a number with more decimals than the DECIMAL that it is converted to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Excess {
    Rounded,
    /// The type is a plain NUMERIC, whose user has given up no digit.
    Refused,
}

/// Whether [`convert`] differs from Arrow's cast.
pub(in crate::sql) fn differs(from: &DataType, to: &DataType) -> bool {
    use DataType::*;
    match (from, to) {
        (Null, _) => false,
        _ if from == to => false,
        (Dictionary(_, values), _) => differs(values, to),
        (Decimal128(_, places), _) if to.is_integer() => *places > 0,
        (Decimal128(..) | Float64 | Utf8 | LargeUtf8 | Utf8View, Float32 | Float64) => true,
        (Float32 | Float64, Decimal128(..)) | (Utf8 | LargeUtf8 | Utf8View | Duration(_), Interval(_)) => true,
        (Float32 | Float64, _) if to.is_integer() => true,
        (Utf8 | LargeUtf8 | Utf8View | Timestamp(..), Timestamp(..)) => true,
        (_, Timestamp(_, Some(_))) | (Timestamp(_, Some(_)), _) => true,
        (_, Utf8) => from.is_floating() || from.is_temporal() || *from == Binary,
        _ => false,
    }
}

/// Fails if a cell does not fit.
pub(crate) fn convert(array: &ArrayRef, to: &DataType, excess: Excess) -> Result<ArrayRef> {
    use DataType::*;
    let from = array.data_type();
    match (from, to) {
        (Dictionary(_, values), _) => convert(&strictly(array, values)?, to, excess),
        (LargeUtf8 | Utf8View, _) => convert(&strictly(array, &Utf8)?, to, excess),
        (Float32 | Float64, Decimal128(..)) => convert(&significant_digits(array)?, to, excess),
        (_, Decimal128(_, places)) if excess == Excess::Refused => {
            refuse_more_places(array, *places)?;
            convert(array, to, Excess::Rounded)
        }
        _ if !differs(from, to) => strictly(&castable(array, to, true)?, to),

        (Utf8, Timestamp(..)) => time::of_texts(array.as_string(), to),
        (Timestamp(..), Timestamp(..)) => time::in_unit(array, to),
        (_, Timestamp(unit, Some(_))) => time::in_unit(&strictly(array, &Timestamp(*unit, None))?, to),
        (_, Utf8) => printed(array),
        (Timestamp(unit, _), _) => strictly(&time::in_unit(array, &Timestamp(*unit, None))?, to),
        (Duration(_), _) => strictly(&justified(array)?, to),
        (Utf8, Interval(_)) => {
            let texts = array.as_string::<i32>().iter().map(|text| text.map(interval_with_units));
            strictly(&(Arc::new(texts.collect::<StringArray>()) as ArrayRef), to)
        }

        (Decimal128(_, places), Float64) => {
            let places = *places;
            Ok(Arc::new(
                array.as_primitive::<Decimal128Type>().unary::<_, Float64Type>(|digits| nearest(digits, places)),
            ))
        }
        (Decimal128(..), Float32) => convert(&strictly(array, &Utf8)?, to, excess),
        (_, Float32 | Float64) => finite(array, to),
        (Decimal128(..), _) => strictly(&decimal::round(array, None, Rounding::Nearest, &Decimal128(38, 0))?, to),
        _ => strictly(&float::round(array, None, Rounding::Nearest)?, to),
    }
}

/// As [`convert`], with NULL for a cell that does not fit.
pub(super) fn convert_or_null(array: &ArrayRef, to: &DataType) -> Result<ArrayRef> {
    match convert(array, to, Excess::Rounded) {
        Err(_) if array.len() > 1 => {
            let half = array.len() / 2;
            let (first, second) = (array.slice(0, half), array.slice(half, array.len() - half));
            Ok(concat(&[&convert_or_null(&first, to)?, &convert_or_null(&second, to)?])?)
        }
        converted => Ok(converted.unwrap_or_else(|_| new_null_array(to, array.len()))),
    }
}

/// `convert_from(bytes, 'UTF8')`
pub(super) fn decode(bytes: &ArrayRef, encodings: &ArrayRef) -> Result<ArrayRef> {
    let is_utf8 = |name: Option<&str>| name.is_some_and(|name| name.replace('-', "").eq_ignore_ascii_case("utf8"));
    if !bytes.data_type().is_binary() || !strictly(encodings, &DataType::Utf8)?.as_string::<i32>().iter().all(is_utf8) {
        return Err(refused(Invalid::Unsupported, "convert_from takes a BINARY value and 'UTF8'".into()));
    }
    strictly(bytes, &DataType::Utf8)
}

/// Arrow's cast. A cell that does not fit is an error.
pub(super) fn strictly(array: &ArrayRef, to: &DataType) -> Result<ArrayRef> {
    Ok(cast_with_options(array, to, &CastOptions { safe: false, ..CastOptions::default() })?)
}

fn nearest(digits: i128, places: i8) -> f64 {
    // Both operands are exact, so the quotient is rounded once.
    if digits.unsigned_abs() < 1 << f64::MANTISSA_DIGITS && (0..=22).contains(&places) {
        return digits as i64 as f64 / 10_f64.powi(places.into());
    }
    format!("{digits}e{}", -i32::from(places)).parse().expect("it is a number")
}

/// Arrow turns a number that is too large for a float into an infinity.
fn finite(array: &ArrayRef, to: &DataType) -> Result<ArrayRef> {
    let floats = strictly(array, to)?;
    let was_finite = |row: usize| match array.as_string_opt::<i32>() {
        Some(texts) => texts.value(row).contains(|letter: char| letter.is_ascii_digit()),
        None => array.as_primitive::<Float64Type>().value(row).is_finite(),
    };
    let doubles = float::doubles(&floats)?;
    match doubles.iter().enumerate().any(|(row, value)| value.is_some_and(f64::is_infinite) && was_finite(row)) {
        true => Err(out_of_range("a number is out of the range of its floating-point type")),
        false => Ok(floats),
    }
}

fn significant_digits(floats: &ArrayRef) -> Result<ArrayRef> {
    let decimals = if *floats.data_type() == DataType::Float32 { f32::DIGITS } else { f64::DIGITS } as usize - 1;
    let doubles = float::doubles(floats)?;
    Ok(Arc::new(doubles.iter().map(|value| Some(format!("{:.decimals$e}", value?))).collect::<StringArray>()))
}

fn refuse_more_places(numbers: &ArrayRef, places: i8) -> Result<()> {
    if Size::of(numbers.data_type()).is_some_and(|size| size.places <= places.into()) {
        return Ok(());
    }
    let texts = strictly(numbers, &DataType::Utf8)?;
    let mut numbers = texts.as_string::<i32>().iter().flatten().filter_map(Number::parse);
    match numbers.find(|number| number.places() > places.into()) {
        None => Ok(()),
        Some(number) => Err(out_of_range(format!(
            "{:.60} has more than the {places} decimals of a plain NUMERIC; round it, or write DECIMAL(p, s)",
            number.plain(number.places().min(50)).unwrap_or_else(|| number.to_string())
        ))),
    }
}

fn justified(spans: &ArrayRef) -> Result<ArrayRef> {
    let unit = time::nanoseconds(spans.data_type());
    let interval = |count: i64| {
        let span = i128::from(count) * unit;
        let days = i32::try_from(span / DAY).map_err(|_| out_of_range("a difference of times is too large"))?;
        Ok::<_, datafusion::error::DataFusionError>(IntervalMonthDayNano::new(0, days, (span % DAY) as i64))
    };
    let intervals: IntervalMonthDayNanoArray = counts(spans)?.try_unary(interval)?;
    Ok(Arc::new(intervals))
}

fn printed(array: &ArrayRef) -> Result<ArrayRef> {
    let each = |print: &dyn Fn(usize, &mut String) -> Option<()>| {
        let cell = |row: usize| {
            let mut text = String::new();
            let printed = array.is_valid(row).then(|| print(row, &mut text).map(|()| text));
            printed.map(|text| text.ok_or_else(|| out_of_range("a time is beyond the calendar"))).transpose()
        };
        Ok(Arc::new((0..array.len()).map(cell).collect::<Result<StringArray>>()?) as ArrayRef)
    };
    let of = array.data_type();
    match of {
        DataType::Float32 => each(&|row, out| print::float(array.as_primitive::<Float32Type>().value(row), 6, out)),
        DataType::Float64 => each(&|row, out| print::float(array.as_primitive::<Float64Type>().value(row), 15, out)),
        DataType::Binary => each(&|row, out| {
            *out = format!("\\x{}", hex(array.as_binary::<i32>().value(row)));
            Some(())
        }),
        DataType::Duration(_) => printed(&justified(array)?),
        DataType::Interval(IntervalUnit::MonthDayNano) => {
            each(&|row, out| print::interval(array.as_primitive::<IntervalMonthDayNanoType>().value(row), out))
        }
        DataType::Date32 | DataType::Timestamp(..) | DataType::Time64(_) => {
            let (counts, unit) = (counts(array)?, time::nanoseconds(of));
            each(&|row, out| match (of, i128::from(counts.value(row)) * unit) {
                (DataType::Timestamp(_, zone), at) => {
                    print::timestamp(at, if zone.is_some() { "+00" } else { "" }, out)
                }
                (DataType::Date32, _) => print::date(counts.value(row), "", out),
                (_, at) => {
                    *out = print::time(at.try_into().ok()?);
                    Some(())
                }
            })
        }
        _ => strictly(array, &DataType::Utf8),
    }
}
