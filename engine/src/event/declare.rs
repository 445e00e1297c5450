//! The macro that turns the one list of events into their type and their schema.

use crate::types::{LogId, RegionId, ReplicaId, Sequence};

macro_rules! events {
    ($($(#[$doc:meta])* $name:ident { $($(#[$field_doc:meta])* $field:ident: $type:ty),* $(,)? })*) => {
        /// One state transition of a node.
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        #[non_exhaustive]
        pub enum Event {
            $($(#[$doc])* $name { $($(#[$field_doc])* $field: $type),* },)*
        }

        /// Every kind of event with its fields and their types. The rules and claims of a scenario can name each.
        pub const SCHEMA: &[(&str, &[(&str, &str)])] = &[
            $((stringify!($name), &[$((stringify!($field), stringify!($type))),*]),)*
        ];

        impl Event {
            /// The kind, as in [`SCHEMA`].
            pub fn name(&self) -> &'static str {
                match self {
                    $(Event::$name { .. } => stringify!($name)),*
                }
            }

            /// The value of its field `replica`, if this kind has one.
            pub fn replica(&self) -> Option<ReplicaId> {
                match self {
                    $(Event::$name { $($field),* } => {
                        $(if stringify!($field) == "replica" {
                            return ($field as &dyn std::any::Any).downcast_ref().copied();
                        })*
                        None
                    })*
                }
            }

            /// The value of the field called `name`, as text; none if this kind has no such field.
            pub fn field(&self, name: &str) -> Option<String> {
                match self {
                    $(Event::$name { $($field),* } => {
                        $(if name == stringify!($field) {
                            return Some(shown(&format!("{:?}", $field), $field));
                        })*
                        None
                    })*
                }
            }
        }
    };
}

pub(super) use events;

/// Formats ids with `Display`, and everything else with `Debug`.
pub(super) fn shown(debug: &str, field: &dyn std::any::Any) -> String {
    if let Some(id) = field.downcast_ref::<RegionId>() {
        return id.to_string();
    }
    if let Some(id) = field.downcast_ref::<ReplicaId>() {
        return id.to_string();
    }
    if let Some(id) = field.downcast_ref::<LogId>() {
        return id.to_string();
    }
    if let Some(text) = field.downcast_ref::<String>() {
        return text.clone();
    }
    if let Some(sequences) = field.downcast_ref::<Vec<(RegionId, Sequence)>>() {
        return Vec::from_iter(sequences.iter().map(|(region, sequence)| format!("{region}@{sequence}"))).join(",");
    }
    debug.to_string()
}
