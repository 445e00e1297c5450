//! The definition of a source: a table whose rows come from a Kafka topic.
//!
//! The definition is part of the table's [`Schema`](super::Schema). So a log entry changes it at the same point on all
//! replicas, and a region refuses the rows that were decoded under an earlier definition.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::column::{Column, ColumnId};

/// Which topic feeds a table, and how a message becomes a row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceDef {
    /// The name of a broker in the nodes' configuration.
    pub broker: String,
    /// The topic.
    pub topic: String,
    /// Where reading begins.
    pub start: StartAt,
    /// What happens to a message that cannot be decoded.
    pub on_error: OnError,
    /// Where the columns come from. A column without an entry comes from the field of its own name.
    pub selectors: BTreeMap<ColumnId, Selector>,
    /// Whether reading is paused.
    pub is_paused: bool,
    /// The number of RESUME statements so far. An error stops the source until this number changes.
    pub resumes: u64,
}

/// The settings of a source that were added after format 3.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Reading {
    /// What the value of a message is.
    pub format: Format,
    /// None: a string that can be read both ways is an error.
    pub decimals: Option<Decimals>,
    /// The number of `ALTER SOURCE .. SET (start = ..)` statements so far. Each lets every partition pass one gap.
    pub restarts: u64,
}

/// What the value of a message is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Format {
    /// A row in JSON.
    #[default]
    Json,
    /// A change event of Debezium in JSON.
    Debezium,
}

/// What a string for a DECIMAL column holds, in a change event without a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Decimals {
    /// The bytes of the unscaled value.
    Base64,
    /// Digits.
    String,
}

/// The first offset that a source reads in the partitions that exist when it starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum StartAt {
    /// The oldest message that the broker has.
    #[default]
    Earliest,
    /// The next message that is produced.
    Latest,
}

/// What a source does with a message that cannot be decoded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum OnError {
    /// It stops before the message.
    #[default]
    Stop,
    /// It counts the message and continues.
    Skip,
}

/// A user's command to a source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SourceControl {
    /// `PAUSE SOURCE`
    Pause,
    /// `RESUME SOURCE`. It also restarts a source that an error has stopped.
    Resume,
    /// `ALTER SOURCE .. SET (on_error = ..)`
    OnError(OnError),
    /// `ALTER SOURCE .. SET (start = 'earliest')`: continue at the earliest message that was not read.
    Restart,
    /// `ALTER SOURCE .. SET (decimals = ..)`
    Decimals(Decimals),
}

/// The part of a message that a column comes from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Selector {
    /// The value's field of this name. If there is none, a field whose name differs only in ASCII case.
    Named(String),
    /// A path in the value.
    Value(JsonPath),
    /// The bytes of the key.
    Key,
    /// A path in the key, which is JSON.
    KeyField(JsonPath),
    /// The bytes of the last header of this name.
    Header(String),
    /// The message's timestamp.
    Timestamp,
    /// The number of the message's partition.
    Partition,
    /// The message's offset.
    Offset,
}

/// A path into a JSON document, like `$.legs[0].dest`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JsonPath(pub Vec<PathStep>);

/// One step of a [`JsonPath`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PathStep {
    /// A field of an object.
    Field(String),
    /// An element of an array, counted from 0.
    Index(u32),
}

impl SourceDef {
    /// Where `column` comes from.
    pub fn selector(&self, column: &Column) -> Selector {
        self.selectors.get(&column.id).cloned().unwrap_or_else(|| Selector::Named(column.name.clone()))
    }
}

impl Format {
    /// An error unless the option `decimals` applies to this format.
    pub(crate) fn check_decimals(self) -> Result<(), &'static str> {
        if self == Format::Debezium { Ok(()) } else { Err("source option decimals needs format = 'debezium'") }
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Format::Json { "json" } else { "debezium" })
    }
}

impl fmt::Display for Decimals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Decimals::Base64 { "base64" } else { "string" })
    }
}

impl fmt::Display for StartAt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == StartAt::Earliest { "earliest" } else { "latest" })
    }
}

impl fmt::Display for OnError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == OnError::Stop { "stop" } else { "skip" })
    }
}

impl fmt::Display for Selector {
    /// As SQL writes it after FROM.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let quoted = |text: &dyn fmt::Display| format!("'{}'", text.to_string().replace('\'', "''"));
        match self {
            Selector::Named(name) => write!(f, "FIELD {}", quoted(name)),
            Selector::Value(path) => f.write_str(&quoted(path)),
            Selector::Key => f.write_str("KEY"),
            Selector::KeyField(path) => write!(f, "KEY {}", quoted(path)),
            Selector::Header(name) => write!(f, "HEADER {}", quoted(name)),
            Selector::Timestamp => f.write_str("TIMESTAMP"),
            Selector::Partition => f.write_str("PARTITION"),
            Selector::Offset => f.write_str("OFFSET"),
        }
    }
}

impl FromStr for JsonPath {
    type Err = String;

    /// Reads `$.a.b[0]["c d"]`. The leading `$.` is optional.
    fn from_str(text: &str) -> Result<JsonPath, String> {
        let dotted = format!(".{text}");
        let mut rest = match text.strip_prefix('$') {
            Some(rest) if rest.is_empty() || rest.starts_with(['.', '[']) => rest,
            _ if text.starts_with('[') => text,
            _ => &dotted,
        };
        let mut steps = Vec::new();
        while !rest.is_empty() {
            let (step, after) = first_step(rest).ok_or_else(|| {
                format!("{text:?} is not a JSON path; write steps like $.name, $[\"other name\"] and $.list[0]")
            })?;
            steps.push(step);
            rest = after;
        }
        Ok(JsonPath(steps))
    }
}

/// The step at the start of `text`, and the text after it.
fn first_step(text: &str) -> Option<(PathStep, &str)> {
    if let Some(rest) = text.strip_prefix('.') {
        let (name, rest) = rest.split_at(rest.find(['.', '[']).unwrap_or(rest.len()));
        let is_name = !name.is_empty() && name != "*" && !name.contains([']', '"']);
        return is_name.then(|| (PathStep::Field(name.to_string()), rest));
    }
    let inner = text.strip_prefix('[')?;
    if inner.starts_with('"') {
        let mut names = serde_json::Deserializer::from_str(inner).into_iter::<String>();
        let name = names.next()?.ok()?;
        return Some((PathStep::Field(name), inner[names.byte_offset()..].strip_prefix(']')?));
    }
    if let Some(quoted) = inner.strip_prefix('\'') {
        return quoted.split_once("']").map(|(name, rest)| (PathStep::Field(name.to_string()), rest));
    }
    let (index, rest) = inner.split_once(']')?;
    Some((PathStep::Index(index.parse().ok()?), rest))
}

impl fmt::Display for JsonPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("$")?;
        self.0.iter().try_for_each(|step| match step {
            PathStep::Field(name) if !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || c == '_') => {
                write!(f, ".{name}")
            }
            PathStep::Field(name) => write!(f, "[{}]", serde_json::Value::from(name.as_str())),
            PathStep::Index(index) => write!(f, "[{index}]"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_read_in_each_spelling_and_printed_in_one() {
        for (text, shown) in [
            ("$", "$"),
            ("a.b", "$.a.b"),
            ("$ref", "$[\"$ref\"]"),
            ("[0].dep-time", "$[0][\"dep-time\"]"),
            ("$['a.b'][\"c\\\"]\"][12]", "$[\"a.b\"][\"c\\\"]\"][12]"),
        ] {
            let path: JsonPath = text.parse().unwrap();
            assert_eq!(path.to_string(), shown);
            assert_eq!(shown.parse(), Ok(path));
        }
        for text in ["", "$.", "$..a", "$.*", "$[*]", "$[-1]", "$[\"a\"", "$[0]a"] {
            assert!(text.parse::<JsonPath>().is_err(), "{text}");
        }
    }
}
