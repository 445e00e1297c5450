//! The macro that turns the one list of events into their types and their schema.

use crate::types::{LogId, RegionId, ReplicaId, Sequence};

/// An [`Event`](super::Event) or a [`LaterEvent`](super::LaterEvent), for code that treats all events alike.
pub trait AnyEvent {
    /// The kind, as in [`SCHEMA`](super::SCHEMA).
    fn name(&self) -> &'static str;

    /// The value of the field called `name`, as text; none if this kind has no such field.
    fn field(&self, name: &str) -> Option<String>;

    /// The region that the event is about, if any.
    fn region(&self) -> Option<RegionId>;
}

macro_rules! events {
    (
        $($(#[$doc:meta])* $name:ident { $($(#[$field_doc:meta])* $field:ident: $type:ty),* $(,)? })*
        ; #[non_exhaustive]
        $($(#[$later_doc:meta])* $later:ident { $($(#[$key_doc:meta])* $key:ident: $key_type:ty),* $(,)? })*
    ) => {
        /// One state transition of a node.
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        pub enum Event {
            $($(#[$doc])* $name { $($(#[$field_doc])* $field: $type),* },)*
        }

        /// An event that was added after [`Event`] was frozen. It reaches [`Listen::on_later_event`] and the log.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[non_exhaustive]
        pub enum LaterEvent {
            $($(#[$later_doc])* #[non_exhaustive] $later { $($(#[$key_doc])* $key: $key_type),* },)*
        }

        /// Every kind of event with its fields and their types. The rules and claims of a scenario can name each.
        pub const SCHEMA: &[(&str, &[(&str, &str)])] = &[
            $((stringify!($name), &[$((stringify!($field), stringify!($type))),*]),)*
            $((stringify!($later), &[$((stringify!($key), stringify!($key_type))),*]),)*
        ];

        impl Event {
            /// The part of [`SCHEMA`] that describes this type.
            pub const SCHEMA: &'static [(&'static str, &'static [(&'static str, &'static str)])] =
                SCHEMA.split_at([$(stringify!($name)),*].len()).0;
        }

        described!(Event: $($name { $($field)* })*);
        described!(LaterEvent: $($later { $($key)* })*);
    };
}

macro_rules! described {
    ($event:ident: $($name:ident { $($field:ident)* })*) => {
        impl $event {
            /// The kind, as in [`SCHEMA`].
            pub fn name(&self) -> &'static str {
                match self {
                    $($event::$name { .. } => stringify!($name)),*
                }
            }

            /// The value of the field called `name`, as text; none if this kind has no such field.
            pub fn field(&self, name: &str) -> Option<String> {
                match self {
                    $($event::$name { $($field),* } => {
                        $(if name == stringify!($field) {
                            return Some(shown(&format!("{:?}", $field), $field));
                        })*
                        None
                    })*
                }
            }
        }

        impl AnyEvent for $event {
            fn name(&self) -> &'static str {
                self.name()
            }

            fn field(&self, name: &str) -> Option<String> {
                self.field(name)
            }

            fn region(&self) -> Option<RegionId> {
                self.region()
            }
        }
    };
}

pub(super) use {described, events};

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
