//! Constructors for the rows that declare keys. Each takes the key's name and its help.

use std::str::FromStr;

use serde_json::{Value as Json, json};
use toml::Value;

use super::period::Period;
use super::position::Source;
use super::raw::{Key, Node, Parser, Shape};
use super::target::{Regions, Target};

type Name = &'static str;

/// The limit of most counts. A larger one is a mistake.
pub(super) const MANY: i64 = 1_000_000;
/// The regular expression of a duration.
pub(super) const TIME: &str = r"( *[0-9]+(\.[0-9]+)? *(ms|s|min|m|h|d|w))+ *";

pub(super) fn key(name: Name, shape: Shape, mut schema: Json, help: &str) -> Key {
    if !help.is_empty() {
        schema["description"] = help.into();
    }
    Key { name, shape, schema, default: None, missing: None, modifiers: &[], check: |_, _| () }
}

/// The [`Parser`] of a type.
pub(super) fn is<T: FromStr<Err = String>>(text: &str) -> Result<(), String> {
    text.parse::<T>().map(drop)
}

pub(super) fn text(name: Name, help: &str) -> Key {
    parsed(name, |_| Ok(()), help)
}

pub(super) fn parsed(name: Name, parse: Parser, help: &str) -> Key {
    key(name, Shape::Text(parse), json!({ "type": "string" }), help)
}

pub(super) fn word(name: Name, parse: Parser, words: &[&str], help: &str) -> Key {
    key(name, Shape::Text(parse), json!({ "enum": words }), help)
}

pub(super) fn time(name: Name, help: &str) -> Key {
    key(name, Shape::Text(is::<Period>), json!({ "$ref": "#/$defs/time" }), help)
}

pub(super) fn target(name: Name, help: &str) -> Key {
    key(name, Shape::Target(is::<Target>), json!({ "$ref": "#/$defs/target" }), help)
}

pub(super) fn regions(name: Name, help: &str) -> Key {
    key(name, Shape::Regions(is::<Regions>), json!({ "$ref": "#/$defs/regions" }), help)
}

pub(super) fn count(name: Name, least: i64, most: i64, help: &str) -> Key {
    key(name, Shape::Number(least, most), json!({ "type": "integer", "minimum": least }), help)
}

pub(super) fn percent(name: Name, most: i64, help: &str) -> Key {
    count(name, 1, most, help).with("maximum", most)
}

pub(super) fn flag(name: Name, help: &str) -> Key {
    key(name, Shape::Flag, json!({ "type": "boolean" }), help)
}

pub(super) fn any(name: Name, schema: Json, help: &str) -> Key {
    key(name, Shape::Any, schema, help)
}

pub(super) fn list(name: Name, help: &str, item: Key) -> Key {
    let schema = json!({ "type": "array", "items": item.schema });
    key(name, Shape::List(Box::new(item)), schema, help)
}

pub(super) fn texts(name: Name, help: &str) -> Key {
    let schema = json!({ "type": ["string", "array"], "items": { "type": "string" } });
    key(name, Shape::OneOrMore(Box::new(text("", ""))), schema, help)
}

/// A table with keys of the user's choice.
pub(super) fn map(name: Name, help: &str, value: Key) -> Key {
    let schema = json!({ "type": "object", "additionalProperties": value.schema });
    key(name, Shape::Table(Vec::new(), Some(Box::new(value))), schema, help)
}

pub(super) fn table(name: Name, help: &str, keys: Vec<Key>) -> Key {
    let properties: Json = keys.iter().map(|key| (key.name, key.schema.clone())).collect();
    let schema = json!({ "type": "object", "additionalProperties": false, "properties": properties });
    key(name, Shape::Table(keys, None), schema, help)
}

impl Key {
    /// Sets the default, and states it in the help.
    pub(super) fn or(self, default: impl Into<Value> + std::fmt::Display) -> Key {
        self.also(&format!("Default: {default}.")).implied(default)
    }

    /// Sets the default, and leaves the help alone.
    pub(super) fn implied(self, default: impl Into<Value>) -> Key {
        Key { default: Some(default.into()), ..self }
    }

    /// Requires the key, and says so in the help. The error without the key has the `hint`, unless that is empty.
    pub(super) fn required(self, hint: &str) -> Key {
        let message = format!("expected `{}`: {hint}", self.name).trim_end_matches(": ").to_string();
        Key { missing: Some(message), ..self.marked_required() }
    }

    /// Only says in the help that the key is required. The second pass must check that.
    pub(super) fn marked_required(self) -> Key {
        self.also("Required.")
    }

    pub(super) fn beside(self, modifiers: &'static [Name]) -> Key {
        Key { modifiers, ..self }
    }

    pub(super) fn checked(self, check: fn(&Node, &mut Source)) -> Key {
        Key { check, ..self }
    }

    /// Makes it a table that also takes undeclared keys. The second pass checks those.
    pub(super) fn open(self) -> Key {
        let keys = if let Shape::Table(keys, _) = self.shape { keys } else { Vec::new() };
        Key { shape: Shape::Table(keys, Some(Box::new(any("", json!({}), "")))), ..self }
    }

    /// Appends a sentence to the help.
    pub(super) fn also(self, sentence: &str) -> Key {
        let help = format!("{} {sentence}", self.schema["description"].as_str().unwrap_or_default());
        self.with("description", help)
    }

    /// Adds a keyword to the JSON schema.
    pub(super) fn with(mut self, keyword: &str, value: impl Into<Json>) -> Key {
        self.schema[keyword] = value.into();
        self
    }
}
