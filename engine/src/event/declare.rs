//! The macro that turns the one list of events into their type and their schema.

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

            /// The field called `name`, if this kind has one.
            #[inline]
            pub(super) fn value(&self, name: &str) -> Option<&dyn Field> {
                match self {
                    $(Event::$name { $($field),* } => match name {
                        $(stringify!($field) => Some($field),)*
                        _ => None,
                    })*
                }
            }

            /// Each field with its name, in order.
            pub(super) fn values(&self) -> Vec<(&'static str, &dyn Field)> {
                match self {
                    $(Event::$name { $($field),* } => vec![$((stringify!($field), $field)),*],)*
                }
            }
        }
    };
}

pub(super) use events;
