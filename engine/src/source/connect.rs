//! The logical types of Kafka Connect and Debezium: dates, times and decimals. Pure.
//!
//! Each becomes plain text, which then converts like any other. The message's schema gives the unit or the scale. If
//! the message has no schema, the column does.
//!
//! An integer column gets the count of a date or a time. With a schema, a STRING column gets `infinity` or `-infinity`
//! for an infinite time. With `decimals = 'base64'` and no schema, an integer column reads a decimal with scale 0, and
//! a float column refuses it.

use std::rc::Rc;

use arrow::datatypes::i256;
use arrow::temporal_conversions::{
    date32_to_datetime, timestamp_ms_to_datetime, timestamp_ns_to_datetime, timestamp_us_to_datetime,
};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Deserializer};
use serde_json::Value as Json;

use super::cell;
use super::json::Document;
use crate::types::{Column, ColumnType, Decimals, PathStep, Value};

/// Debezium's placeholder for a large value that an UPDATE left unchanged. It has the type of its column.
const UNAVAILABLE: [&str; 8] = [
    r#""__debezium_unavailable_value""#,
    r#"["__debezium_unavailable_value"]"#,
    // Its bytes, in base64 and as integers.
    r#""X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==""#,
    r#"["X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ=="]"#,
    "[95,95,100,101,98,101,122,105,117,109,95,117,110,97,118,97,105,108,97,98,108,101,95,118,97,108,117,101]",
    // The UUID of version 3 that has it as its name.
    r#"["b68a35a7-17ad-35b3-af2a-ae46edb4545a"]"#,
    // An hstore, as a map and as a text.
    r#"{"__debezium_unavailable_value":"__debezium_unavailable_value"}"#,
    r#""{\"__debezium_unavailable_value\":\"__debezium_unavailable_value\"}""#,
];

/// The texts that stand for zero: of a decimal in base64, a JSON column, a UUID, and a time with a zone.
const ZERO_TEXTS: [&str; 7] =
    ["", "AA==", "{}", "00000000-0000-0000-0000-000000000000", "1970-01-01", "00:00:00", "1970-01-01T00:00:00"];

/// What Debezium sends for PostgreSQL's dates `-infinity` and `infinity`.
const INFINITE_DAYS: [i64; 2] = [-2_147_472_691, 2_146_033_979];

/// An infinite timestamp has at least this magnitude. The exact count depends on its sign and its unit.
const INFINITE_COUNT_MIN: u64 = 9_223_372_036_825_200_000;

/// A JSON value with its schema, if the message has one.
pub(super) struct Typed<'a> {
    pub document: Document<'a>,
    schema: Option<Shared>,
}

/// The parts of a Connect schema that decide what a value means.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Schema {
    /// The name of the field that has this schema.
    field: String,
    /// The logical type.
    name: Option<String>,
    parameters: Json,
    default: Json,
    fields: Vec<Shared>,
    items: Option<Shared>,
}

#[derive(Clone)]
struct Shared(Rc<Schema>);

impl<'a> Typed<'a> {
    pub(crate) fn plain(document: Document<'a>) -> Typed<'a> {
        Typed { document, schema: None }
    }

    /// Takes the payload out of `{"schema": .., "payload": ..}`. Any other document is its own payload.
    pub(crate) fn unwrap(document: Document<'a>) -> Result<Typed<'a>, String> {
        let wrapped = document.named("schema").zip(document.named("payload"));
        let Some((schema, payload)) = wrapped.filter(|_| document.field_count() == 2) else {
            return Ok(Typed::plain(document));
        };
        let schema = serde_json::from_str(schema).map_err(|err| format!("the message's schema is invalid: {err}"))?;
        Ok(Typed { document: Document::of_part(payload), schema })
    }

    pub(crate) fn json(&self) -> &'a str {
        self.document.text()
    }

    /// See [`Document::named`].
    pub(crate) fn named(&self, name: &str) -> Option<Typed<'a>> {
        let schema = self.schema.as_ref().and_then(|schema| schema.field(name)).cloned();
        Some(Typed { document: Document::of_part(self.document.named(name)?), schema })
    }

    /// See [`Document::at`]. A path into a field that is unavailable gives the placeholder.
    pub(crate) fn at(&self, path: &[PathStep]) -> Option<Typed<'a>> {
        if path.len() > 1
            && let Some(field) = self.at(&path[..1]).filter(Typed::is_unavailable)
        {
            return Some(field);
        }
        let schema = self.schema.as_ref().and_then(|root| {
            path.iter().try_fold(root, |schema, step| match step {
                PathStep::Field(name) => schema.field(name),
                PathStep::Index(_) => schema.0.items.as_ref(),
            })
        });
        Some(Typed { document: Document::of_part(self.document.at(path)?), schema: schema.cloned() })
    }

    pub(crate) fn is_unavailable(&self) -> bool {
        let json = self.json();
        let is_text = json.starts_with('"') && !json.starts_with("\"{");
        let compact = || json.bytes().filter(|byte| is_text || !byte.is_ascii_whitespace());
        json.len() >= UNAVAILABLE[0].len() && UNAVAILABLE.iter().any(|form| compact().eq(form.bytes()))
    }

    /// Whether Debezium may have made this value up for a column that the database did not log: null, zero or the
    /// default.
    pub(crate) fn may_be_filler(&self) -> bool {
        serde_json::from_str(self.json())
            .is_ok_and(|value| is_zero(&value) || self.schema.as_ref().is_some_and(|schema| schema.0.default == value))
    }

    /// The names of the fields that its schema declares.
    pub(crate) fn declared(&self) -> impl Iterator<Item = &str> {
        self.schema.iter().flat_map(|schema| &schema.0.fields).map(|one| one.0.field.as_str())
    }

    /// The cell of `column`, if the value has a logical type. None: it is plain JSON.
    pub(crate) fn logical_cell(&self, column: &Column, decimals: Option<Decimals>) -> Result<Option<Value>, String> {
        let name = self.schema.as_ref().and_then(|schema| schema.0.name.as_deref()).unwrap_or_default();
        let kind = ["org.apache.kafka.connect.data.", "io.debezium.time.", "io.debezium.data."]
            .iter()
            .find_map(|package| name.strip_prefix(package));
        let json = self.json();
        let is_number_column = column.column_type.to_arrow().is_numeric();

        let text = match (kind, column.column_type) {
            (_, ColumnType::Binary) => return Ok(None),
            _ if self.document.is_object() && (is_number_column || kind == Some("VariableScaleDecimal")) => {
                let parts = self.document.named("value").zip(self.document.named("scale"));
                parts.and_then(|(value, scale)| decimal(value, scale.parse().ok()?))
            }
            (Some("Decimal"), _) if json.starts_with('"') => self.scale().and_then(|scale| decimal(json, scale)),
            (None, ColumnType::Decimal { scale, .. }) if self.schema.is_none() && json.starts_with('"') => {
                let decoded = decimal(json, scale.into());
                match decimals {
                    Some(Decimals::String) => return Ok(None),
                    None if decoded.is_none() => return Ok(None),
                    None if json.trim_matches('"').parse::<f64>().is_ok() => {
                        let name = &column.name;
                        return Err(format!(
                            "{json} in column {name:?} can be base64 or digits; set decimals = 'base64' or 'string'"
                        ));
                    }
                    None | Some(Decimals::Base64) => decoded,
                }
            }
            (None, of) if is_number_column && self.schema.is_none() && decimals == Some(Decimals::Base64) => {
                match decimal(json, 0) {
                    Some(whole) if of.to_arrow().is_integer() => Some(whole),
                    Some(_) if json != "\"Infinity\"" => {
                        return Err(format!(
                            "{json:.60} is base64 of an unknown scale; make column {:?} a DECIMAL",
                            column.name
                        ));
                    }
                    _ => return Ok(None),
                }
            }
            (Some(kind), _) if !is_number_column => match json.parse().ok().and_then(|count| temporal(kind, count)) {
                Some(text) => text,
                None => return Ok(None),
            },
            _ => return Ok(None),
        };
        let invalid = || format!("{json:.60} in column {:?} is not a valid {}", column.name, kind.unwrap_or("Decimal"));
        cell::of_bytes(text.ok_or_else(invalid)?.as_bytes(), column).map(Some)
    }

    fn scale(&self) -> Option<i16> {
        self.schema.as_ref()?.0.parameters.get("scale")?.to_string().trim_matches('"').parse().ok()
    }
}

impl Shared {
    fn field(&self, name: &str) -> Option<&Shared> {
        let fields = || self.0.fields.iter().rev();
        let exact = fields().find(|one| one.0.field == name);
        exact.or_else(|| fields().find(|one| one.0.field.eq_ignore_ascii_case(name)))
    }
}

impl<'de> Deserialize<'de> for Shared {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Shared, D::Error> {
        Schema::deserialize(deserializer).map(|schema| Shared(Rc::new(schema)))
    }
}

fn is_zero(value: &Json) -> bool {
    match value {
        Json::Null => true,
        Json::Bool(value) => !value,
        Json::Number(number) => number.as_f64() == Some(0.0),
        Json::String(text) => {
            let (whole, fraction) = text.split_once(['.', 'Z']).unwrap_or((text, ""));
            (whole == "0" || ZERO_TEXTS.contains(&whole)) && fraction.trim_matches(['0', 'Z']).is_empty()
        }
        Json::Array(items) => items.is_empty(),
        // The bytes of a geometry are never all zero.
        Json::Object(fields) => fields.iter().all(|(name, value)| name == "wkb" || is_zero(value)),
    }
}

/// The digits of a decimal. `json` is a string with the base64 of its unscaled value, in big-endian two's complement.
fn decimal(json: &str, scale: i16) -> Option<String> {
    let bytes = STANDARD.decode(serde_json::from_str::<String>(json).ok()?).ok()?;
    let is_negative = *bytes.first()? >= 0x80;
    let mut wide = [if is_negative { 0xff } else { 0 }; 32];
    wide[32_usize.checked_sub(bytes.len())?..].copy_from_slice(&bytes);

    let sign = if is_negative { "-" } else { "" };
    let digits = i256::from_be_bytes(wide).checked_abs()?.to_string();
    let places = usize::from(scale.unsigned_abs());
    if scale <= 0 {
        return Some(format!("{sign}{digits}{}", "0".repeat(places)));
    }
    let padded = format!("{digits:0>width$}", width = places + 1);
    let (whole, fraction) = padded.split_at(padded.len() - places);
    Some(format!("{sign}{whole}.{fraction}"))
}

/// The text of a date or a time. None: `kind` is no such type. `Some(None)`: the count is out of range.
fn temporal(kind: &str, count: i64) -> Option<Option<String>> {
    let infinity = || Some(if count < 0 { "-infinity" } else { "infinity" }.to_string());
    Some(match kind {
        "Date" if INFINITE_DAYS.contains(&count) => infinity(),
        "Timestamp" | "MicroTimestamp" if count.unsigned_abs() >= INFINITE_COUNT_MIN => infinity(),
        "Date" => i32::try_from(count).ok().and_then(date32_to_datetime).map(|time| time.date().to_string()),
        "Timestamp" => timestamp_ms_to_datetime(count).map(|time| time.to_string()),
        "MicroTimestamp" => timestamp_us_to_datetime(count).map(|time| time.to_string()),
        "NanoTimestamp" => timestamp_ns_to_datetime(count).map(|time| time.to_string()),
        "Time" => Some(time_of_day(count, 3)),
        "MicroTime" => Some(time_of_day(count, 6)),
        "NanoTime" => Some(time_of_day(count, 9)),
        _ => return None,
    })
}

/// MySQL's TIME can be negative, or longer than a day.
fn time_of_day(count: i64, places: usize) -> String {
    let sign = if count < 0 { "-" } else { "" };
    let per_second = 10_u64.pow(places as u32);
    let seconds = count.unsigned_abs() / per_second;
    let fraction = format!(".{:0places$}", count.unsigned_abs() % per_second);
    let fraction = fraction.trim_end_matches(['0', '.']);
    format!("{sign}{:02}:{:02}:{:02}{fraction}", seconds / 3_600, seconds / 60 % 60, seconds % 60)
}
