//! The envelope of a Debezium change event, as Kafka Connect's JSON converter writes it. Pure.
//!
//! | Message | Effect |
//! |---|---|
//! | `op` is `c`, `r` or `u` | Writes the row. If `before` has another key, that row is deleted. |
//! | `op` is `d` | Deletes the row. Its key comes from `before`, or else from the message's key. |
//! | `op` is `t` | An error. |
//! | A null value | Deletes the row if the message's key names one. |
//! | A row without an envelope | Writes the row, or deletes it if `__deleted` is true. |
//!
//! A key like `Struct{id=1}` can name integers, and strings without a comma.

use super::connect::Typed;
use super::json::Document;
use super::key::Key;
use crate::types::{PathStep, Selector};

/// The fields of the envelope. A path that starts with another name is a path in the row.
const ENVELOPE: [&str; 8] = ["before", "after", "op", "source", "transaction", "ts_ms", "ts_us", "ts_ns"];

/// One change of a row.
pub(super) struct Change<'a> {
    pub is_delete: bool,
    pub is_update: bool,
    pub is_insert: bool,
    /// None: the connector has unwrapped the event, so the value is just the row.
    envelope: Option<Typed<'a>>,
    before: Option<Typed<'a>>,
    after: Option<Typed<'a>>,
}

/// The state of a row on one side of a change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Image {
    Before,
    After,
}

impl<'a> Change<'a> {
    /// Reads a message's value. None: it is null.
    pub(crate) fn parse(value: Document<'a>) -> Result<Option<Change<'a>>, String> {
        let value = Typed::unwrap(value)?;
        if value.json() == "null" {
            return Ok(None);
        }
        if !value.document.is_object() {
            return Err("the value is not a JSON object".to_string());
        }

        let text = |name| value.document.named(name).map(|json| json.trim_matches('"'));
        let has_images = text("before").or(text("after")).is_some();
        let has_source = text("source").is_some_and(|json| json.starts_with('{'));
        let Some(op) = text("op").filter(|_| has_images || has_source) else {
            let is_delete = text("__deleted") == Some("true") || text("__op") == Some("d");
            let is_update = text("__op") == Some("u");
            let is_insert = text("__op") == Some("c");
            let (before, after) = if is_delete { (Some(value), None) } else { (None, Some(value)) };
            return Ok(Some(Change { is_delete, is_update, is_insert, envelope: None, before, after }));
        };

        let image = |name| value.named(name).filter(|row| row.document.is_object());
        let before = image("before");
        let after = image("after");
        match op {
            "c" | "r" | "u" if after.is_none() => Err("the change event has no object in \"after\"".to_string()),
            "c" | "r" | "u" | "d" => Ok(Some(Change {
                is_delete: op == "d",
                is_update: op == "u",
                is_insert: op == "c",
                envelope: Some(value),
                before,
                after,
            })),
            "t" => Err("the upstream table was truncated; TRUNCATE the source and skip this message".to_string()),
            _ => Err(format!("the change event has the operation \"{op:.20}\"; expected c, r, u or d")),
        }
    }

    /// Whether `before` certainly has all old values. By default PostgreSQL logs only those of the message's `key`.
    pub(crate) fn is_before_whole(&self, key: &Key) -> bool {
        let Some(before) = &self.before else { return false };
        let connector = self.envelope.as_ref().and_then(|envelope| envelope.named("source")?.named("connector"));
        // Only a schema tells a value from a default.
        let is_logged = |name: &str| {
            let is_in_key = |value: &Typed| key.field(&Selector::Named(name.into())).is_some() || key.is(value.json());
            before.named(name).is_some_and(|value| !value.may_be_filler() && !is_in_key(&value))
        };
        connector.is_some_and(|name| name.json() != "\"postgresql\"")
            || key.is_located_in(before) && before.declared().any(is_logged)
    }

    /// The new row, or else the old one.
    pub(crate) fn row(&self) -> Option<&Typed<'a>> {
        self.after.as_ref().or(self.before.as_ref())
    }

    /// As [`Change::find`]. The old row supplies a value that is unavailable, if it has one.
    pub(crate) fn available(&self, image: Image, selector: &Selector) -> Option<Typed<'a>> {
        let found = self.find(image, selector)?;
        if !found.is_unavailable() {
            return Some(found);
        }
        self.find(Image::Before, selector).filter(|old| old.json() != "null").or(Some(found))
    }

    /// The value that `selector` names. A selector of the new row reads `image`.
    pub(crate) fn find(&self, image: Image, selector: &Selector) -> Option<Typed<'a>> {
        let row = if image == Image::Before { &self.before } else { &self.after };
        match (selector, &self.envelope) {
            (Selector::Named(name), _) => row.as_ref()?.named(name),
            (Selector::Value(path), Some(envelope)) => match without_payload(&path.0) {
                [PathStep::Field(first), rest @ ..] if first == "after" => row.as_ref()?.at(rest),
                path if path.first().is_none_or(is_of_envelope) => envelope.at(path),
                path => row.as_ref()?.at(path),
            },
            (Selector::Value(path), None) => row.as_ref()?.at(&path.0),
            _ => None,
        }
    }
}

/// The path in the row, if `path` leads into the new row of an envelope. A message's key has the field there.
pub(super) fn in_row(path: &[PathStep]) -> Option<&[PathStep]> {
    match without_payload(path) {
        [PathStep::Field(first), rest @ ..] if first == "after" => Some(rest),
        _ => None,
    }
}

/// A path may name the converter's wrapper, which is already removed.
fn without_payload(path: &[PathStep]) -> &[PathStep] {
    match path {
        [PathStep::Field(first), second, ..] if first == "payload" && is_of_envelope(second) => &path[1..],
        _ => path,
    }
}

fn is_of_envelope(step: &PathStep) -> bool {
    matches!(step, PathStep::Field(name) if ENVELOPE.contains(&name.as_str()))
}
