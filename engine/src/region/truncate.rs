//! Applies a truncation. It takes a sequence of its own, and later reads see only later writes.
//!
//! With a pin, the old rows stay behind a [range tombstone](RangeTombstones) until compaction can drop them. Without
//! one, the version starts empty in a new generation, and reads at earlier sequences are refused.
//!
//! The manifest still describes an earlier entry, so it keeps the old files until the next flush. After a crash before
//! that flush, replay truncates again.

use std::sync::Arc;

use bytes::Bytes;

use super::command::encode_outcome;
use super::intake::History;
use super::sessions::Ingested;
use super::{Region, State};
use crate::event::Event;
use crate::protocol::region::WriteAnswer;
#[cfg(doc)]
use crate::storage::range::RangeTombstones;
use crate::storage::version::Version;
use crate::types::{LogId, ProcedureId, Sequence};

impl Region {
    pub(super) fn apply_truncate(&self, id: LogId, command: Bytes, by: ProcedureId) -> Bytes {
        let mut is_done = false;
        let outcome = self.finish(id, command, |state| {
            is_done = state.truncate(by);
            encode_outcome(&Ok(WriteAnswer { rows: 0, sequence: state.side.sequence }))
        });
        if is_done {
            let (region, replica) = (self.id, self.spec.replica);
            self.engine.events.emit(|| Event::VersionSwapped { region, replica, why: "truncate".into() });
            // Flush now, to free the files and the log.
            self.full.notify_one();
        }
        outcome
    }
}

impl State {
    /// Returns false, and does nothing, if this procedure or a later one was already applied.
    fn truncate(&mut self, by: ProcedureId) -> bool {
        if self.side.procedure >= Some(by) {
            return false;
        }
        self.side.procedure = Some(by);
        let sequence = Sequence(self.side.sequence.0 + 1);
        self.side.sequence = sequence;
        // The same files may be ingested again.
        self.side.ingested = Ingested::default();
        self.history = History::since(sequence);
        let pinned = self.side.pinned();
        self.side.ranges.truncate(sequence, pinned);
        let old = self.version.clone();
        let rules = self.side.rules(old.schema());
        self.version = Arc::new(match pinned {
            Some(_) => old.with_rules(rules),
            None => {
                self.truncated.extend(old.files().cloned());
                Version::new(old.flushed.clone(), [], sequence, old.generation + 1).with_rules(rules)
            }
        });
        true
    }
}
