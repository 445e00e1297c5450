//! Which columns the key of a change event holds, for each converter of Kafka Connect. Pure.

use super::connect::Typed;
use super::debezium;
use super::json::Document;
use crate::types::{PathStep, Selector};

/// The key of a message.
pub(super) enum Key<'a> {
    /// The upstream table has no key, or a transformation has removed it.
    Null,
    /// A JSON object, without its wrapper.
    Object(Typed<'a>),
    /// The names and values of a text like `Struct{a=1,b=x}`, which the string converter writes.
    Struct(Vec<(&'a str, &'a str)>),
    /// One value without a name and without quotes, or bytes in an unknown format.
    Unnamed(&'a [u8]),
}

impl<'a> Key<'a> {
    pub(crate) fn parse(bytes: Option<&'a [u8]>) -> Key<'a> {
        let Some(bytes) = bytes else { return Key::Null };
        match Document::parse(bytes).and_then(Typed::unwrap) {
            Ok(key) if key.document.is_object() => Key::Object(key),
            Ok(key) if key.json() == "null" => Key::Null,
            Ok(key) => Key::Unnamed(key.json().trim_matches('"').as_bytes()),
            Err(_) => struct_fields(bytes).map_or(Key::Unnamed(bytes), Key::Struct),
        }
    }

    /// The text of the field that corresponds to `selector` in the message's value.
    pub(crate) fn field(&self, selector: &Selector) -> Option<&'a str> {
        match self {
            Key::Object(key) => field_of_key(key, selector).map(|found| found.json()),
            Key::Struct(fields) => {
                let name = column_name(selector)?;
                fields.iter().find(|(found, _)| found.eq_ignore_ascii_case(name)).map(|(_, value)| *value)
            }
            Key::Null | Key::Unnamed(_) => None,
        }
    }

    /// Whether the whole key is this value.
    pub(crate) fn is(&self, json: &str) -> bool {
        matches!(self, Key::Unnamed(bytes) if *bytes == json.trim_matches('"').as_bytes())
    }

    /// Whether it is known which fields of `row` the key holds.
    pub(crate) fn is_located_in(&self, row: &Typed) -> bool {
        matches!(self, Key::Object(_) | Key::Struct(_)) || row.document.values().any(|json| self.is(json))
    }
}

/// The field of a JSON key that corresponds to `selector` in the message's value.
pub(super) fn field_of_key<'a>(key: &Typed<'a>, selector: &Selector) -> Option<Typed<'a>> {
    match selector {
        Selector::Named(name) => key.named(name),
        Selector::Value(path) => key.at(&path.0).or_else(|| key.at(debezium::in_row(&path.0)?)),
        _ => None,
    }
}

/// The converter escapes nothing, so a value with a comma gives an additional field.
fn struct_fields(bytes: &[u8]) -> Option<Vec<(&str, &str)>> {
    let fields = str::from_utf8(bytes).ok()?.strip_prefix("Struct{")?.strip_suffix('}')?;
    Some(fields.split(',').map(|field| field.split_once('=').unwrap_or(("", field))).collect())
}

/// The upstream column, if `selector` names a whole one.
fn column_name(selector: &Selector) -> Option<&str> {
    match selector {
        Selector::Named(name) => Some(name),
        Selector::Value(path) => match debezium::in_row(&path.0).unwrap_or(&path.0) {
            [PathStep::Field(name)] => Some(name),
            _ => None,
        },
        _ => None,
    }
}
