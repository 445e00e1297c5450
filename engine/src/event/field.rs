//! The types that the fields of events have, and how each is written.

use std::fmt::Debug;

use bytes::Bytes;

use crate::types::{
    FeederLeg, FillPosition, Incarnation, IndexId, Key, LogId, NodeId, RegionId, ReplicaId, Sequence, Vote,
};

/// The value of a field of an event.
pub(super) trait Field: Debug {
    /// Its short form in a line of the log. None: it is a payload, which the log omits.
    fn word(&self) -> Option<String>;

    /// The result of [`Event::field`](super::Event::field).
    fn text(&self) -> String {
        format!("{self:?}")
    }

    fn region(&self) -> Option<RegionId> {
        None
    }

    fn replica(&self) -> Option<ReplicaId> {
        None
    }
}

/// Declares types whose word is their `Display`. The items in braces replace the trait's defaults.
macro_rules! displayed {
    ($($type:ty { $($items:item)* })*) => {$(
        impl Field for $type {
            fn word(&self) -> Option<String> {
                Some(self.to_string())
            }

            $($items)*
        }
    )*};
}

displayed! {
    bool {}
    u32 {}
    u64 {}
    FeederLeg {}
    FillPosition {}
    Incarnation {}
    IndexId {}
    NodeId {}
    Sequence {}
    String {
        fn text(&self) -> String {
            self.clone()
        }
    }
    LogId {
        fn text(&self) -> String {
            self.to_string()
        }
    }
    RegionId {
        fn text(&self) -> String {
            self.to_string()
        }

        fn region(&self) -> Option<RegionId> {
            Some(*self)
        }
    }
    ReplicaId {
        fn text(&self) -> String {
            self.to_string()
        }

        fn replica(&self) -> Option<ReplicaId> {
            Some(*self)
        }
    }
}

impl Field for Bytes {
    fn word(&self) -> Option<String> {
        None
    }
}

impl Field for Vote {
    fn word(&self) -> Option<String> {
        Some(format!("Vote{{term:{},voted_for:{}}}", self.term, self.voted_for))
    }
}

impl Field for Option<LogId> {
    fn word(&self) -> Option<String> {
        Some(self.map_or_else(|| "None".to_string(), |id| format!("Some({id})")))
    }
}

/// The log has only the number of appended entries.
impl Field for Vec<(LogId, u64)> {
    fn word(&self) -> Option<String> {
        Some(self.len().to_string())
    }
}

impl Field for Vec<Vec<ReplicaId>> {
    fn word(&self) -> Option<String> {
        let set = |voters: &Vec<ReplicaId>| format!("[{}]", joined(voters, ReplicaId::to_string));
        Some(format!("[{}]", joined(self, set)))
    }
}

impl Field for Vec<(Key, Sequence)> {
    fn word(&self) -> Option<String> {
        Some(format!("[{}]", joined(self, |(key, sequence)| format!("({key:?},{sequence})"))))
    }
}

impl Field for Vec<(RegionId, Sequence)> {
    fn word(&self) -> Option<String> {
        Some(self.text())
    }

    fn text(&self) -> String {
        joined(self, |(region, sequence)| format!("{region}@{sequence}"))
    }
}

fn joined<T>(items: &[T], word: impl Fn(&T) -> String) -> String {
    Vec::from_iter(items.iter().map(word)).join(",")
}
