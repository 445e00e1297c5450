//! Finds values in a JSON document without building its tree. A number keeps its digits until its column's type is
//! known.

use std::borrow::Cow;
use std::fmt;

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use crate::types::PathStep;

/// A valid JSON document.
pub(super) struct Document<'a> {
    text: &'a str,
    /// None: it is not an object.
    fields: Option<Fields<'a>>,
}

/// The fields of an object, in order.
struct Fields<'a>(Vec<(Name<'a>, &'a RawValue)>);

/// Borrows a name that has no escapes.
#[derive(Deserialize)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'a> Document<'a> {
    /// Validates `bytes`. The error completes a sentence that starts with "the value" or "the key".
    pub(crate) fn parse(bytes: &'a [u8]) -> Result<Document<'a>, String> {
        // The serializers of a schema registry start with a zero byte and the id of a schema.
        if bytes.first() == Some(&0) {
            return Err("is not JSON: it starts with a zero byte, like the formats of a schema registry".to_string());
        }
        let text = str::from_utf8(bytes).map_err(|err| format!("is not UTF-8: {err}"))?;
        let text = text.strip_prefix('\u{feff}').unwrap_or(text).trim_ascii();
        let fields = match text.starts_with('{') {
            true => serde_json::from_str(text).map(Some),
            false => serde_json::from_str::<&RawValue>(text).map(|_| None),
        };
        Ok(Document { text, fields: fields.map_err(|err| format!("is not JSON: {err}"))? })
    }

    /// A value that was found in a valid document.
    pub(crate) fn of_part(text: &'a str) -> Document<'a> {
        Document { text, fields: text.starts_with('{').then(|| serde_json::from_str(text).ok()).flatten() }
    }

    pub(crate) fn text(&self) -> &'a str {
        self.text
    }

    pub(crate) fn field_count(&self) -> usize {
        self.fields.as_ref().map_or(0, |fields| fields.0.len())
    }

    /// The text of each field's value.
    pub(crate) fn values(&self) -> impl Iterator<Item = &'a str> {
        self.fields.iter().flat_map(|fields| &fields.0).map(|&(_, value)| value.get())
    }

    /// An error if no document of this kind has a value at `path`. It completes a sentence as that of `parse` does.
    pub(crate) fn check_root(&self, path: &[PathStep]) -> Result<(), &'static str> {
        match path.first() {
            Some(PathStep::Field(_)) if !self.is_object() => Err("is not a JSON object"),
            Some(PathStep::Index(_)) if !self.text.starts_with('[') => Err("is not a JSON array"),
            _ => Ok(()),
        }
    }

    pub(crate) fn is_object(&self) -> bool {
        self.fields.is_some()
    }

    /// The text of the field `name`, or else of one whose name differs only in ASCII case.
    pub(crate) fn named(&self, name: &str) -> Option<&'a str> {
        let fields = self.fields.as_ref()?;
        fields.find(|found| found == name).or_else(|| fields.find(|found| found.eq_ignore_ascii_case(name)))
    }

    /// The text of the value at `path`. None: there is no such value.
    pub(crate) fn at(&self, path: &[PathStep]) -> Option<&'a str> {
        let (start, rest) = match path {
            [PathStep::Field(name), rest @ ..] => (self.fields.as_ref()?.find(|found| found == name)?, rest),
            _ => (self.text, path),
        };
        rest.iter().try_fold(start, |text, step| match step {
            PathStep::Field(name) => serde_json::from_str::<Fields>(text).ok()?.find(|found| found == name),
            PathStep::Index(index) => {
                let elements: Vec<&'a RawValue> = serde_json::from_str(text).ok()?;
                elements.get(*index as usize).copied().map(RawValue::get)
            }
        })
    }
}

impl<'a> Fields<'a> {
    /// Of a field that occurs twice, the last one counts.
    fn find(&self, is_wanted: impl Fn(&str) -> bool) -> Option<&'a str> {
        self.0.iter().rfind(|(name, _)| is_wanted(&name.0)).map(|&(_, value)| value.get())
    }
}

impl<'de> Deserialize<'de> for Fields<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Fields<'de>, D::Error> {
        struct Object;
        impl<'de> Visitor<'de> for Object {
            type Value = Fields<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Fields<'de>, A::Error> {
                let mut fields = Vec::with_capacity(16);
                while let Some(field) = map.next_entry()? {
                    fields.push(field);
                }
                Ok(Fields(fields))
            }
        }
        deserializer.deserialize_map(Object)
    }
}
