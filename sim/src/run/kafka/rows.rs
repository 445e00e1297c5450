//! The message that a producer sends for a row of a source: each cell goes where its column's selector looks for it.

use arrow::util::display::array_value_to_string;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use engine::types::{ColumnType, Decimals, Format, Op, PathStep, Schema, Selector, SourceDef, Value};
use serde_json::{Value as Json, json};

use crate::scenario::kafka::Message;

/// The message that puts or deletes the row with these cells. Key columns that come from the value are in the key too.
pub(super) fn message(schema: &Schema, source: &SourceDef, op: Op, cells: &[Value]) -> Message {
    let reading = schema.source_reading();
    let is_change = reading.format == Format::Debezium;
    let mut message = Message::default();
    let (mut key, mut value) = (Json::Null, Json::Object(Default::default()));
    for (at, (column, cell)) in schema.columns().iter().zip(cells).enumerate() {
        let json = json(cell, column.column_type);
        let text = || match (cell, &json) {
            (Value::Null, _) => None,
            (Value::Binary(bytes), _) => Some(String::from_utf8_lossy(bytes).into_owned()),
            (_, Json::String(text)) => Some(text.clone()),
            (_, other) => Some(other.to_string()),
        };
        let json = match (cell, column.column_type) {
            (Value::Decimal(unscaled), ColumnType::Decimal { scale, .. })
                if is_change && reading.decimals != Some(Decimals::String) =>
            {
                json!({ "scale": scale, "value": STANDARD.encode(unscaled.to_be_bytes()) })
            }
            _ => json.clone(),
        };
        let mut in_value = |path: &[PathStep]| {
            let path = path.strip_prefix(&[PathStep::Field("after".into())]).filter(|_| is_change).unwrap_or(path);
            put(&mut value, path, json.clone());
            if schema.is_key(at) {
                put(&mut key, path, json.clone());
            }
        };
        match source.selector(column) {
            Selector::Named(name) => in_value(&[PathStep::Field(name)]),
            Selector::Value(path) => in_value(&path.0),
            Selector::KeyField(path) => put(&mut key, &path.0, json.clone()),
            Selector::Key => message.key = text(),
            Selector::Header(name) => message.headers.extend(text().map(|text| (name, text))),
            Selector::Timestamp => message.timestamp = Some(milliseconds(cell, column.column_type).unwrap_or(-1)),
            Selector::Partition | Selector::Offset => {}
        }
    }
    message.key = message.key.or_else(|| (!key.is_null()).then(|| key.to_string()));
    message.value = match op {
        Op::Put if is_change => Some(json!({ "op": "u", "before": null, "after": value }).to_string()),
        Op::Delete if is_change => Some(json!({ "op": "d", "before": value, "after": null }).to_string()),
        Op::Put => Some(value.to_string()),
        Op::Delete => None,
    };
    message
}

fn json(cell: &Value, column_type: ColumnType) -> Json {
    match cell {
        Value::Null => Json::Null,
        Value::Boolean(value) => (*value).into(),
        Value::Int(number) | Value::Timestamp(number) => (*number).into(),
        Value::UInt(number) => (*number).into(),
        Value::Float(number) if number.is_finite() => (*number).into(),
        Value::String(text) => text.as_str().into(),
        Value::Binary(bytes) => STANDARD.encode(bytes).into(),
        Value::Float(_) | Value::Decimal(_) | Value::Date(_) => {
            let array = Value::to_array(std::slice::from_ref(cell), column_type);
            array_value_to_string(&array, 0).unwrap_or_default().into()
        }
    }
}

fn milliseconds(cell: &Value, column_type: ColumnType) -> Option<i64> {
    match (cell, column_type) {
        (Value::Timestamp(count), ColumnType::Timestamp(unit)) => {
            i64::try_from(i128::from(*count) * 1_000 / i128::from(unit.per_second())).ok()
        }
        (Value::Date(days), _) => Some(i64::from(*days) * 86_400_000),
        (Value::Int(ms), _) => Some(*ms),
        _ => None,
    }
}

/// Sets the value at `path`, and creates the objects and arrays on the way.
fn put(document: &mut Json, path: &[PathStep], value: Json) {
    match (path.split_first(), document) {
        (None, document) => *document = value,
        (Some((PathStep::Field(name), rest)), Json::Object(fields)) => {
            put(fields.entry(name.clone()).or_insert(Json::Null), rest, value);
        }
        (Some((PathStep::Index(index), rest)), Json::Array(elements)) => {
            elements.resize(elements.len().max(*index as usize + 1), Json::Null);
            put(&mut elements[*index as usize], rest, value);
        }
        (Some((step, _)), document) => {
            let is_field = matches!(step, PathStep::Field(_));
            *document = if is_field { Json::Object(Default::default()) } else { Json::Array(Vec::new()) };
            put(document, path, value);
        }
    }
}
