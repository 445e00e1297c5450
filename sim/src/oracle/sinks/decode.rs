//! Reads the JSON of a sink's message as a consumer would. It shares no code with the engine's encoder.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use arrow::array::StringArray;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use engine::types::{Column, ColumnType, Value};
use serde_json::value::RawValue;

/// The days of the years 0 to 9999, counted from 1970.
const DAYS: RangeInclusive<i64> = -719_528..=2_932_896;

/// None: `json` is no object with exactly these columns.
pub(super) fn cells<'a>(json: &[u8], columns: impl Iterator<Item = &'a Column>) -> Option<Vec<Value>> {
    let mut fields: BTreeMap<String, &RawValue> = serde_json::from_slice(json).ok()?;
    let cells: Option<_> = columns.map(|column| cell(fields.remove(&column.name)?.get(), column.column_type)).collect();
    cells.filter(|_| fields.is_empty())
}

/// The key that a reader with these columns takes `json` for. It converts `1`, `1.0` and `"1"` alike.
pub(super) fn as_read<'a>(json: &[u8], columns: impl Iterator<Item = &'a Column>) -> Option<Vec<Value>> {
    let fields: BTreeMap<String, &RawValue> = serde_json::from_slice(json).ok()?;
    let read = |column: &Column| {
        let json = fields.get(&column.name)?.get();
        cell(json, column.column_type).or_else(|| {
            let text = json.trim_matches('"');
            cast(text, column.column_type)
                .or_else(|| cast(text.trim_end_matches('0').strip_suffix('.')?, column.column_type))
        })
    };
    columns.map(read).collect()
}

/// JSON has one NaN.
pub(super) fn as_sent(cell: &Value) -> Value {
    match cell {
        Value::Float(number) if number.is_nan() => Value::Float(f64::NAN),
        other => other.clone(),
    }
}

/// Arrow's parser accepts more forms than the manual promises. `string` is None for a number or a boolean.
fn has_documented_form(string: Option<&str>, column_type: ColumnType) -> bool {
    let Some(text) = string else { return !matches!(column_type, ColumnType::Decimal { .. }) };
    let places = text.trim_end_matches('Z').split_once('.').map(|(_, fraction)| fraction.len() as u32);
    match column_type {
        ColumnType::Date => true,
        ColumnType::Timestamp(unit) => {
            text.ends_with('Z') && places == Some(unit.per_second().ilog10()).filter(|places| *places > 0)
        }
        ColumnType::Decimal { scale, .. } => {
            let has_whole_part = text.trim_start_matches('-').starts_with(|first: char| first.is_ascii_digit());
            has_whole_part && places == u32::try_from(scale).ok().filter(|places| *places > 0)
        }
        _ => ["NaN", "Infinity", "-Infinity"].contains(&text),
    }
}

fn cell(json: &str, column_type: ColumnType) -> Option<Value> {
    let string: Option<String> = serde_json::from_str(json).ok();
    match (column_type, string) {
        _ if json == "null" => Some(Value::Null),
        (ColumnType::String, string) => string.map(Value::String),
        (ColumnType::Binary, string) => STANDARD.decode(string?).ok().map(Value::Binary),
        // Only a time without a text is a count.
        (ColumnType::Date, None) => json.parse().ok().filter(|days| !DAYS.contains(&i64::from(*days))).map(Value::Date),
        (ColumnType::Timestamp(unit), None) => {
            let has_no_text = |count: &i64| !DAYS.contains(&count.div_euclid(86_400 * unit.per_second()));
            json.parse().ok().filter(has_no_text).map(Value::Timestamp)
        }
        (_, string) if !has_documented_form(string.as_deref(), column_type) => None,
        (_, string) => cast(string.as_deref().unwrap_or(json), column_type),
    }
}

fn cast(text: &str, column_type: ColumnType) -> Option<Value> {
    let cell = Value::of_cell(&arrow::compute::cast(&StringArray::from(vec![text]), &column_type.to_arrow()).ok()?, 0);
    (cell != Value::Null).then(|| as_sent(&cell))
}
