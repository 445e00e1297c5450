//! The key and the value of a sink's message: JSON objects that a source reads back unchanged. Pure.
//!
//! The bytes of a key decide its partition, and compaction compares them. So they are a stored format, and never
//! change.
//!
//! A DECIMAL is a string, because many readers round a number to a double. The special floats are `"NaN"`, `"Infinity"`
//! and `"-Infinity"`. A time outside the years 0 to 9999 is the count of its type's unit since 1970, which a source
//! refuses.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use chrono::{DateTime, Datelike, NaiveDate};

use crate::kafka::Outgoing;
use crate::types::{Column, ColumnType, Schema, SinkDef, TimeUnit, Value};

/// The years that are written as text. A time outside them is a count of its unit since 1970.
const YEARS: std::ops::RangeInclusive<i32> = 0..=9999;

/// Each field's name as JSON, and its type.
type Fields = Vec<(String, ColumnType)>;

pub(super) struct Encoder {
    key: Fields,
    value: Fields,
}

impl Encoder {
    pub(crate) fn new(schema: &Schema, sink: &SinkDef) -> Encoder {
        let field = |column: &Column| (quoted(&column.name), column.column_type);
        let key = sink.key.iter().filter_map(|name| schema.column(name)).map(|(_, column)| field(column));
        Encoder { key: key.collect(), value: schema.visible_columns().map(field).collect() }
    }

    /// Whether `key` begins as each key of the sink does, whatever the types of its columns.
    pub(crate) fn may_have_written(&self, key: &[u8]) -> bool {
        let start = self.key.first().map_or("}", |(name, _)| name);
        key.strip_prefix(b"{").is_some_and(|fields| fields.starts_with(start.as_bytes()))
    }

    pub(crate) fn message(&self, key: &[Value], row: Option<&[Value]>) -> Outgoing {
        Outgoing { key: object(&self.key, key), value: row.map(|row| object(&self.value, row)) }
    }
}

fn object(fields: &Fields, cells: &[Value]) -> Bytes {
    assert_eq!(fields.len(), cells.len(), "a cell for each field");
    let mut json = String::from("{");
    for (at, ((name, column_type), cell)) in fields.iter().zip(cells).enumerate() {
        json.extend([if at == 0 { "" } else { "," }, name, ":", &text(cell, *column_type)]);
    }
    json.push('}');
    json.into()
}

fn text(cell: &Value, column_type: ColumnType) -> String {
    match (cell, column_type) {
        (Value::Null, _) => "null".into(),
        (Value::String(text), _) => quoted(text),
        (Value::Binary(bytes), _) => quoted(&STANDARD.encode(bytes)),
        (Value::Float(number), _) if number.is_nan() => quoted("NaN"),
        (Value::Float(number), _) if number.is_infinite() => {
            quoted(if *number > 0.0 { "Infinity" } else { "-Infinity" })
        }
        (Value::Float(number), ColumnType::Float32) => format!("{:?}", *number as f32),
        // A string, because many readers round a number to a double.
        (Value::Decimal(unscaled), ColumnType::Decimal { scale, .. }) => quoted(&decimal(*unscaled, scale)),
        (Value::Date(days), _) => date(*days).unwrap_or_else(|| days.to_string()),
        (Value::Timestamp(count), ColumnType::Timestamp(unit)) => {
            timestamp(*count, unit).unwrap_or_else(|| count.to_string())
        }
        _ => cell.to_string(),
    }
}

fn quoted(text: &str) -> String {
    serde_json::to_string(text).expect("a string has JSON")
}

fn decimal(unscaled: i128, scale: i8) -> String {
    let scale = usize::from(scale.unsigned_abs());
    let digits = format!("{:01$}", unscaled.unsigned_abs(), scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    [if unscaled < 0 { "-" } else { "" }, whole, if scale > 0 { "." } else { "" }, fraction].concat()
}

fn date(days: i32) -> Option<String> {
    NaiveDate::from_epoch_days(days).filter(|date| YEARS.contains(&date.year())).map(|date| format!("\"{date}\""))
}

fn timestamp(count: i64, unit: TimeUnit) -> Option<String> {
    let per_second = unit.per_second();
    let time = DateTime::from_timestamp(count.div_euclid(per_second), 0).filter(|time| YEARS.contains(&time.year()))?;
    let fraction = match per_second.ilog10() as usize {
        0 => String::new(),
        places => format!(".{:0places$}", count.rem_euclid(per_second)),
    };
    Some(format!("\"{}T{}{fraction}Z\"", time.date_naive(), time.time()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        use ColumnType::*;
        for (cell, column_type, json) in [
            (Value::Null, Int8, "null"),
            (Value::Boolean(true), Boolean, "true"),
            (Value::Int(i64::MIN), Int64, "-9223372036854775808"),
            (Value::UInt(u64::MAX), UInt64, "18446744073709551615"),
            (Value::Float(0.1_f32.into()), Float32, "0.1"),
            (Value::Float(1e300), Float64, "1e300"),
            (Value::Float(2.0), Float64, "2.0"),
            (Value::Float(f64::NEG_INFINITY), Float64, r#""-Infinity""#),
            (Value::Decimal(-5), Decimal { precision: 9, scale: 2 }, r#""-0.05""#),
            (Value::Decimal(120), Decimal { precision: 9, scale: 0 }, r#""120""#),
            (Value::String("é\"\n\0".into()), String, r#""é\"\n\u0000""#),
            (Value::Binary(vec![255]), Binary, r#""/w==""#),
            (Value::Date(-1), Date, r#""1969-12-31""#),
            (Value::Date(i32::MAX), Date, "2147483647"),
            (Value::Timestamp(-1), Timestamp(TimeUnit::Millisecond), r#""1969-12-31T23:59:59.999Z""#),
            (Value::Timestamp(60), Timestamp(TimeUnit::Second), r#""1970-01-01T00:01:00Z""#),
        ] {
            let fields = vec![(quoted("a"), column_type), (quoted("b"), Int8)];
            assert_eq!(object(&fields, &[cell, Value::Int(1)]), format!(r#"{{"a":{json},"b":1}}"#));
        }
    }
}
