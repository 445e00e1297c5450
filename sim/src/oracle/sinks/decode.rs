//! Reads the JSON of a sink's message as a consumer would. It shares no code with the engine's encoder.

use std::collections::BTreeMap;

use arrow::array::StringArray;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use engine::types::{Column, ColumnType, Value};
use serde_json::value::RawValue;

/// None: `json` is no object with exactly these columns.
pub(super) fn cells<'a>(json: &[u8], columns: impl Iterator<Item = &'a Column>) -> Option<Vec<Value>> {
    let mut fields: BTreeMap<String, &RawValue> = serde_json::from_slice(json).ok()?;
    let cells: Option<_> = columns.map(|column| cell(fields.remove(&column.name)?.get(), column.column_type)).collect();
    cells.filter(|_| fields.is_empty())
}

/// JSON has one NaN.
pub(super) fn as_sent(cell: &Value) -> Value {
    match cell {
        Value::Float(number) if number.is_nan() => Value::Float(f64::NAN),
        other => other.clone(),
    }
}

fn cell(json: &str, column_type: ColumnType) -> Option<Value> {
    let string: Option<String> = serde_json::from_str(json).ok();
    match (column_type, string) {
        _ if json == "null" => Some(Value::Null),
        (ColumnType::String, string) => string.map(Value::String),
        (ColumnType::Binary, string) => STANDARD.decode(string?).ok().map(Value::Binary),
        (ColumnType::Date, None) => json.parse().ok().map(Value::Date),
        (ColumnType::Timestamp(_), None) => json.parse().ok().map(Value::Timestamp),
        (_, string) => {
            let text = StringArray::from(vec![string.as_deref().unwrap_or(json)]);
            let cell = Value::of_cell(&arrow::compute::cast(&text, &column_type.to_arrow()).ok()?, 0);
            (cell != Value::Null).then(|| as_sent(&cell))
        }
    }
}
