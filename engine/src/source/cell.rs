//! Converts one part of a message to a column's type. Text converts as a string does in an INSERT. A fraction is never
//! rounded to an integer.
//!
//! A number in a TIMESTAMP column loses its fraction. A JSON string in a BINARY column is base64, but a key or a header
//! gives its bytes unchanged.

use std::borrow::Cow;
use std::sync::Arc;

use arrow::array::{ArrayRef, Date32Array, Int64Array, StringArray, TimestampMillisecondArray};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_PAD_INDIFFERENT;

use crate::sql::text::Number;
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
        (Some(b'-' | b'0'..=b'9'), ColumnType::Binary) => None,
        (Some(b'-' | b'0'..=b'9'), ColumnType::Date) => of_days(json, column),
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
        // A number has the meaning that it has in an INSERT.
        Timestamp(_) => match Number::parse(text) {
            Some(count) => cast(Int64Array::from(vec![i64::try_from(count.truncated()?).ok()?]), column)?,
            None => cast(StringArray::from(vec![text]), column)?,
        },
        Boolean | Decimal { .. } | Binary | Date => cast(StringArray::from(vec![text]), column)?,
    };
    value.fits(column.column_type).then_some(value)
}

/// An integer, also one that is written like `12.0` or `1.2e3`.
fn whole(text: &str) -> Option<i128> {
    text.parse().ok().or_else(|| Number::parse(text)?.whole())
}

/// The DATE that is `json` days after 1970. It must be in the years 1 to 9999, which `20240131` is not.
fn of_days(json: &str, column: &Column) -> Option<Value> {
    let days = whole(json).filter(|days| (-719_162..=2_932_896).contains(days))?;
    cast(Date32Array::from(vec![days as i32]), column)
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{ColumnId, show_value};

    #[test]
    fn numbers_keep_their_digits_and_dates_their_day() {
        let decimal = ColumnType::Decimal { precision: 38, scale: 18 };
        let nanoseconds = ColumnType::Timestamp(TimeUnit::Nanosecond);
        for (column_type, json, expected) in [
            (decimal, "\"-1234567890123456789012345e-18\"", Some("-1234567.890123456789012345")),
            (decimal, "5e-19", Some("0.000000000000000001")),
            (decimal, "1e-400", Some("0.000000000000000000")),
            (decimal, "1e20", None),
            (ColumnType::Date, "\"2024-01-31T23:30:00-08:00\"", Some("'2024-01-31'")),
            (ColumnType::Date, "\"2024-01-31T25:00:00Z\"", None),
            (ColumnType::Date, "-1", Some("'1969-12-31'")),
            (ColumnType::Date, "1.5", None),
            (ColumnType::Date, "20240131", None),
            (nanoseconds, "1706702400123456789.5", Some("'2024-01-31T12:00:00.123456789'")),
        ] {
            let column = Column {
                id: ColumnId(1),
                name: "c".into(),
                column_type,
                nullable: true,
                default: None,
                is_plain: false,
            };
            let cell = of_json(json, &column).ok().map(|cell| show_value(&cell, column_type));
            assert_eq!(cell.as_deref(), expected, "{json}");
        }
    }
}
