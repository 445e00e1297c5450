//! Cells in PostgreSQL's text and binary formats.

use std::fmt::Write;

use arrow::array::{Array, ArrayRef, AsArray, StringArray};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{
    DataType, Date32Type, Decimal128Type, Float32Type, Float64Type, Int64Type, IntervalMonthDayNanoType, IntervalUnit,
    TimeUnit,
};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use bytes::{BufMut, BytesMut};

use super::failure::{Failure, Outcome};
use super::types::WireType;
use crate::error::Invalid;
use crate::sql::text::{hex, print};
use crate::sql::{Excess, convert, invalid};

/// Days from 1970-01-01 to 2000-01-01, where the binary formats count from.
pub(super) const EPOCH_DAYS: i64 = 10_957;
const DAY_NANOS: i128 = 86_400_000_000_000;

/// A column of one batch, in the one Arrow type that its wire type is encoded from.
pub(super) struct Cells {
    wire: WireType,
    array: ArrayRef,
    /// The length of a timestamp's unit.
    unit_nanos: i128,
}

impl Cells {
    pub(crate) fn new(array: &ArrayRef) -> Outcome<Cells> {
        if let DataType::Dictionary(_, values) = array.data_type() {
            return Cells::new(&cast(array, values)?);
        }
        let (wire, source) = (WireType::of(array.data_type()), array.data_type());
        let unit_nanos = match source {
            DataType::Timestamp(TimeUnit::Second, _) => 1_000_000_000,
            DataType::Timestamp(TimeUnit::Millisecond, _) => 1_000_000,
            DataType::Timestamp(TimeUnit::Microsecond, _) => 1_000,
            _ => 1,
        };
        let array = match (wire, source) {
            (WireType::Bool | WireType::Float8, _) | (_, DataType::Utf8) => array.clone(),
            (WireType::Int2 | WireType::Int4 | WireType::Int8 | WireType::Timestamp | WireType::TimestampTz, _) => {
                cast(array, &DataType::Int64)?
            }
            (WireType::Float4, _) => cast(array, &DataType::Float32)?,
            (WireType::Bytea, _) => cast(array, &DataType::Binary)?,
            (WireType::Date, _) => cast(array, &DataType::Date32)?,
            (WireType::Time, _) => cast(&cast(array, &DataType::Time64(TimeUnit::Nanosecond))?, &DataType::Int64)?,
            (WireType::Interval, _) => {
                convert(array, &DataType::Interval(IntervalUnit::MonthDayNano), Excess::Rounded).map_err(invalid)?
            }
            // Arrow would drop the digits beyond the precision, which a computed value may have.
            (_, DataType::Decimal128(_, scale @ 0..)) => {
                let cells = array.as_primitive::<Decimal128Type>().iter();
                texts(cells.map(|cell| cell.map(|unscaled| decimal_text(unscaled, *scale as usize))))
            }
            _ => {
                let formatter = ArrayFormatter::try_new(array, &FormatOptions::default()).map_err(unsendable)?;
                let nulls = array.logical_nulls();
                let is_valid = |row| nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row));
                texts((0..array.len()).map(|row| is_valid(row).then(|| formatter.value(row).to_string())))
            }
        };
        Ok(Cells { wire, array, unit_nanos })
    }

    pub(crate) fn is_null(&self, row: usize) -> bool {
        self.array.is_null(row)
    }

    /// Appends the text form of a cell that is not NULL. Without `has_nanos` a timestamp is rounded down to
    /// microseconds.
    pub(crate) fn text(&self, row: usize, has_nanos: bool, out: &mut String) -> Outcome<()> {
        let array = &self.array;
        let nanos = || if has_nanos { self.nanos(row) } else { self.nanos(row).div_euclid(1_000) * 1_000 };
        let printed = match self.wire {
            WireType::Bool => out.write_char(if array.as_boolean().value(row) { 't' } else { 'f' }).ok(),
            WireType::Int2 | WireType::Int4 | WireType::Int8 => write!(out, "{}", self.integer(row)).ok(),
            WireType::Float4 => print::float(array.as_primitive::<Float32Type>().value(row), 6, out),
            WireType::Float8 => print::float(array.as_primitive::<Float64Type>().value(row), 15, out),
            WireType::Numeric | WireType::Text | WireType::Uuid => {
                out.write_str(array.as_string::<i32>().value(row)).ok()
            }
            WireType::Bytea => write!(out, "\\x{}", hex(array.as_binary::<i32>().value(row))).ok(),
            WireType::Date => print::date(array.as_primitive::<Date32Type>().value(row).into(), "", out),
            WireType::Time => out.write_str(&print::time(self.integer(row).unsigned_abs())).ok(),
            WireType::Timestamp => print::timestamp(nanos(), "", out),
            WireType::TimestampTz => print::timestamp(nanos(), "+00", out),
            WireType::Interval => print::interval(array.as_primitive::<IntervalMonthDayNanoType>().value(row), out),
        };
        printed.ok_or_else(beyond_calendar)
    }

    /// Appends the binary form of a cell that is not NULL. That form counts times in microseconds.
    pub(crate) fn binary(&self, row: usize, out: &mut BytesMut) -> Outcome<()> {
        let array = &self.array;
        match self.wire {
            WireType::Bool => out.put_u8(array.as_boolean().value(row).into()),
            WireType::Int2 | WireType::Int4 | WireType::Int8 => {
                out.put_int(self.integer(row), self.wire.size() as usize)
            }
            WireType::Float4 => out.put_f32(array.as_primitive::<Float32Type>().value(row)),
            WireType::Float8 => out.put_f64(array.as_primitive::<Float64Type>().value(row)),
            WireType::Numeric => numeric_binary(array.as_string::<i32>().value(row), out),
            WireType::Text | WireType::Uuid => out.put_slice(array.as_string::<i32>().value(row).as_bytes()),
            WireType::Bytea => out.put_slice(array.as_binary::<i32>().value(row)),
            WireType::Date => {
                let days = i64::from(array.as_primitive::<Date32Type>().value(row)) - EPOCH_DAYS;
                out.put_i32(days.try_into().map_err(|_| beyond_calendar())?);
            }
            WireType::Time => out.put_i64(self.integer(row) / 1_000),
            WireType::Timestamp | WireType::TimestampTz => {
                let micros = (self.nanos(row) - i128::from(EPOCH_DAYS) * DAY_NANOS).div_euclid(1_000);
                out.put_i64(micros.try_into().map_err(|_| beyond_calendar())?);
            }
            WireType::Interval => {
                let cell = array.as_primitive::<IntervalMonthDayNanoType>().value(row);
                out.put_i64(cell.nanoseconds / 1_000);
                out.put_i32(cell.days);
                out.put_i32(cell.months);
            }
        }
        Ok(())
    }

    fn integer(&self, row: usize) -> i64 {
        self.array.as_primitive::<Int64Type>().value(row)
    }

    fn nanos(&self, row: usize) -> i128 {
        i128::from(self.integer(row)) * self.unit_nanos
    }
}

/// Arrow's cast. A cell that does not fit is an error.
pub(super) fn cast(array: &ArrayRef, to: &DataType) -> Outcome<ArrayRef> {
    cast_with_options(array, to, &CastOptions { safe: false, ..CastOptions::default() }).map_err(unsendable)
}

fn unsendable(err: arrow::error::ArrowError) -> Failure {
    Failure::invalid(Invalid::OutOfRange, format!("a value of the result does not fit its PostgreSQL type: {err}"))
}

fn beyond_calendar() -> Failure {
    Failure::new("22008", Invalid::OutOfRange, "a date or timestamp is beyond the range of the calendar")
}

fn texts(cells: impl Iterator<Item = Option<String>>) -> ArrayRef {
    std::sync::Arc::new(cells.collect::<StringArray>())
}

fn decimal_text(unscaled: i128, scale: usize) -> String {
    let digits = format!("{:0width$}", unscaled.unsigned_abs(), width = scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    format!("{}{whole}{}{fraction}", if unscaled < 0 { "-" } else { "" }, if scale > 0 { "." } else { "" })
}

/// The binary form of a decimal number: digits of base 10,000, the weight of the first, the sign and the scale.
fn numeric_binary(text: &str, out: &mut BytesMut) {
    let unsigned = text.trim_start_matches('-');
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let (before, after) = (whole.len().div_ceil(4), fraction.len().div_ceil(4));
    let padded = format!("{whole:0>0$}{fraction:0<1$}", 4 * before, 4 * after);
    let digit = |decimals: &[u8]| decimals.iter().fold(0, |sum, decimal| 10 * sum + i16::from(decimal & 0x0f));
    let digits: Vec<i16> = padded.as_bytes().chunks(4).map(digit).collect();
    let first = digits.iter().position(|digit| *digit != 0);
    let used = first.zip(digits.iter().rposition(|digit| *digit != 0)).map_or(&[][..], |(from, to)| &digits[from..=to]);
    out.put_i16(used.len() as i16);
    out.put_i16(first.map_or(0, |first| before as i16 - 1 - first as i16));
    out.put_u16(if text.starts_with('-') { 0x4000 } else { 0 });
    out.put_i16(fraction.len() as i16);
    used.iter().for_each(|digit| out.put_i16(*digit));
}
