//! Reads the cells of a message that need no conversion, without the engine's decoder. Pure.

use engine::kafka::Message;
use engine::source::Decoded;
use engine::types::{ColumnType, Format, Op, PathStep, Schema, Selector, Value};
use serde_json::Value as Json;

/// Sets each cell of a written `row` for which the message has a null, or a value of the column's own type.
pub(super) fn overwrite(row: &mut Decoded, schema: &Schema, partition: u32, offset: u64, message: &Message) {
    let Some(source) = schema.source().filter(|_| row.op == Op::Put) else { return };
    if schema.source_reading().format != Format::Json {
        return;
    }
    let parse = |bytes: Option<&[u8]>| serde_json::from_slice::<Json>(bytes?).ok();
    let (key, value) = (parse(message.key.as_deref()), parse(message.value.as_deref()));
    let (partition, offset) = (Json::from(partition), Json::from(offset));

    for (cell, column) in row.cells.iter_mut().zip(schema.columns()) {
        let found = match source.selector(column) {
            Selector::Named(name) => value.as_ref().and_then(|value| value.get(name)),
            Selector::Value(path) => follow(value.as_ref(), &path.0),
            Selector::KeyField(path) => follow(key.as_ref(), &path.0),
            Selector::Partition => Some(&partition),
            Selector::Offset => Some(&offset),
            Selector::Key | Selector::Header(_) | Selector::Timestamp => None,
        };
        if let Some(plain) = found.and_then(|json| cell_of(json, column.column_type)) {
            *cell = plain;
        }
    }
}

fn follow<'a>(document: Option<&'a Json>, path: &[PathStep]) -> Option<&'a Json> {
    path.iter().try_fold(document?, |json, step| match step {
        PathStep::Field(name) => json.get(name),
        PathStep::Index(at) => json.get(*at as usize),
    })
}

fn cell_of(json: &Json, column_type: ColumnType) -> Option<Value> {
    match (json, column_type) {
        (Json::Null, _) => Some(Value::Null),
        (Json::Bool(flag), ColumnType::Boolean) => Some(Value::Boolean(*flag)),
        (Json::String(text), ColumnType::String) => Some(Value::String(text.clone())),
        _ if column_type.to_arrow().is_signed_integer() => json.as_i64().map(Value::Int),
        _ if column_type.to_arrow().is_unsigned_integer() => json.as_u64().map(Value::UInt),
        _ => None,
    }
}
