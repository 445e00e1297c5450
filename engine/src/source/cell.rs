//! Converts one part of a message to a column's type. Text converts as a string does in an INSERT. A fraction is never rounded to
//! an integer.

use std::borrow::Cow;
use std::sync::Arc;

use arrow::array::{ArrayRef, Float64Array, Int64Array, StringArray, TimestampMillisecondArray};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_PAD_INDIFFERENT;

use crate::sql::to_column;
use crate::types::{Column, ColumnType, TimeUnit, Value};

/// An error shows this many characters of a value.
const SHOWN: usize = 60;

/// The cell for the text of a JSON value.
pub(super) fn of_json(json: &str, column: &Column) -> Result<Value, String> {
    let converted = match (json.as_bytes().first(), column.column_type) {
        (Some(b'n'), _) => Some(Value::Null),
        (Some(b'"'), ColumnType::Binary) => {
            let bytes = unquoted(json).and_then(|text| STANDARD_PAD_INDIFFERENT.decode(&*text).ok());
            return bytes.map(Value::Binary).ok_or_else(|| format!("{}, as base64", unfit(json, column)));
        }
        (Some(b'"'), _) => unquoted(json).and_then(|text| of_text(&text, column)),
        (_, ColumnType::String) => Some(Value::String(json.to_string())),
        (Some(b't' | b'f'), ColumnType::Boolean) => Some(Value::Boolean(json == "true")),
        (Some(b'-' | b'0'..=b'9'), ColumnType::Binary | ColumnType::Date) => None,
        (Some(b'-' | b'0'..=b'9'), _) => of_text(json, column),
        _ => None,
    };
    converted.ok_or_else(|| unfit(json, column))
}

/// The cell for a key or a header.
pub(super) fn of_bytes(bytes: &[u8], column: &Column) -> Result<Value, String> {
    if column.column_type == ColumnType::Binary {
        return Ok(Value::Binary(bytes.to_vec()));
    }
    let converted = str::from_utf8(bytes).ok().and_then(|text| of_text(text, column));
    converted.ok_or_else(|| unfit(&format!("\"{}\"", bytes[..bytes.len().min(SHOWN + 1)].escape_ascii()), column))
}

/// The cell for a message's timestamp.
pub(super) fn of_timestamp(ms: i64, column: &Column) -> Result<Value, String> {
    let converted = match column.column_type {
        ColumnType::Timestamp(TimeUnit::Millisecond) => cast(Int64Array::from(vec![ms]), column),
        _ => cast(TimestampMillisecondArray::from(vec![ms]), column),
    };
    converted.ok_or_else(|| unfit(&format!("the timestamp {ms}"), column))
}

fn of_text(text: &str, column: &Column) -> Option<Value> {
    use ColumnType::*;
    let value = match column.column_type {
        String => Value::String(text.to_string()),
        Int8 | Int16 | Int32 | Int64 => Value::Int(whole(text)?.try_into().ok()?),
        UInt8 | UInt16 | UInt32 | UInt64 => Value::UInt(whole(text)?.try_into().ok()?),
        Float32 => Value::Float(float(text, text.parse::<f32>().ok()?.into())?),
        Float64 => Value::Float(float(text, text.parse().ok()?)?),
        // A number counts the column's unit, as in an INSERT.
        Timestamp(_) => match whole(text) {
            Some(count) => cast(Int64Array::from(vec![i64::try_from(count).ok()?]), column)?,
            None => cast(StringArray::from(vec![text]), column)?,
        },
        Decimal { .. } if text.contains(['e', 'E']) => cast(StringArray::from(vec![text]), column)
            .or_else(|| cast(Float64Array::from(vec![text.parse::<f64>().ok()?]), column))?,
        Boolean | Decimal { .. } | Binary | Date => cast(StringArray::from(vec![text]), column)?,
    };
    value.fits(column.column_type).then_some(value)
}

/// An integer, also one that is written like `12.0` or `1.2e3`.
fn whole(text: &str) -> Option<i128> {
    if let Ok(number) = text.parse() {
        return Some(number);
    }
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (integer, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let fraction = fraction.trim_end_matches('0');
    let digits: i128 = format!("{integer}{fraction}").parse().ok()?;
    let shift = exponent.parse::<i32>().ok()?.checked_sub(i32::try_from(fraction.len()).ok()?)?;
    let power = 10_i128.checked_pow(shift.unsigned_abs())?;
    if shift >= 0 { digits.checked_mul(power) } else { (digits % power == 0).then_some(digits / power) }
}

/// `number` with one zero and one NaN, as in every table. None: the digits in `text` overflowed.
fn float(text: &str, number: f64) -> Option<f64> {
    match number {
        _ if number.is_nan() => Some(f64::NAN),
        _ if number.is_infinite() && text.contains(|c: char| c.is_ascii_digit()) => None,
        _ => Some(number + 0.0),
    }
}

fn cast(cell: impl arrow::array::Array + 'static, column: &Column) -> Option<Value> {
    let cell: ArrayRef = Arc::new(cell);
    to_column(&cell, column, "").ok().map(|cell| Value::of_cell(&cell, 0))
}

fn unquoted(json: &str) -> Option<Cow<'_, str>> {
    match json.contains('\\') {
        true => serde_json::from_str::<String>(json).ok().map(Cow::Owned),
        false => json.get(1..json.len() - 1).map(Cow::Borrowed),
    }
}

fn unfit(value: &str, column: &Column) -> String {
    let end = value.char_indices().nth(SHOWN).map_or(value.len(), |(end, _)| end);
    let more = if end < value.len() { " .." } else { "" };
    format!("{}{more} does not fit column {:?}, which is {}", &value[..end], column.name, column.column_type)
}
