//! The rules that turn versions into visible rows.

use std::sync::Arc;

use super::range::RangeTombstones;
use crate::types::{IndexDef, Key, MergeMode, Position, Schema, Sequence};

/// The rules as of one log entry. They are a function of the log, and so equal on all replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rules {
    /// Columns, row key and options.
    pub schema: Arc<Schema>,
    /// Truncations and expiries.
    pub ranges: RangeTombstones,
    /// In append mode, each version after this sequence is a separate row. Earlier ones still replace each other.
    pub appends_after: Sequence,
}

impl Rules {
    /// The rules of a new table.
    pub fn of(schema: Arc<Schema>) -> Rules {
        Rules { schema, ranges: RangeTombstones::default(), appends_after: Sequence(0) }
    }

    /// The rules of one of the table's indexes.
    pub fn of_index(&self, index: &IndexDef) -> Rules {
        let schema = Arc::new(self.schema.of_index(index));
        Rules { schema, ranges: self.ranges.clone(), appends_after: Sequence(0) }
    }

    /// How the versions of one row combine.
    pub fn mode(&self) -> MergeMode {
        self.schema.options().merge_mode
    }

    /// Whether the version `sequence` is a row of its own.
    pub fn appends(&self, sequence: Sequence) -> bool {
        self.mode() == MergeMode::Append && sequence > self.appends_after
    }

    /// The position at which a reader resumes after the version `sequence` of `key`.
    pub(crate) fn position(&self, key: &Key, sequence: Sequence) -> Position {
        let sequence = if self.appends(sequence) { sequence } else { Sequence(0) };
        Position { key: key.clone(), sequence }
    }
}
