//! A pin keeps a sequence and all later ones readable, on every replica.
//!
//! It takes its sequence when its entry is applied, because the proposer cannot know what will be visible by then.
//! Compaction uses the pins as of the last flush. That is enough, since a later pin is newer than all flushed versions.

use bytes::Bytes;

use super::Region;
use super::command::encode_outcome;
use super::fill::progress::LegState;
use super::side::Pin;
use crate::protocol::region::{PinStatus, WriteAnswer};
use crate::types::{LegId, LogId, Sequence, Timestamp};

impl Region {
    /// The named pins, then those of legs.
    pub fn pins(&self) -> Vec<PinStatus> {
        let state = self.state.lock();
        let status = |name: String, sequence: Sequence, at| PinStatus {
            region: self.id,
            name,
            is_of_leg: false,
            sequence,
            newer: state.side.sequence.0 - sequence.0,
            bytes: state.version.bytes_since(sequence),
            at,
        };
        let named = state.side.pins.iter().map(|(name, pin)| status(name.clone(), pin.sequence, pin.at));
        let of_leg = |(id, leg): (&LegId, &LegState)| {
            let name = match leg.is_copy() {
                true => format!("split of {}", leg.view.name),
                false => format!("materialized view {} leg {}", leg.view.name, id.leg),
            };
            Some(PinStatus { is_of_leg: true, ..status(name, leg.pinned()?, leg.at) })
        };
        named.chain(state.side.legs.iter().filter_map(of_leg)).collect()
    }

    /// Estimates the bytes written after `sequence`.
    pub(crate) fn bytes_since(&self, sequence: Sequence) -> u64 {
        self.version().bytes_since(sequence)
    }

    /// Applies the entry `id`. The outcome has the sequence of the pin of that name.
    pub(super) fn apply_pin(&self, id: LogId, command: Bytes, name: String, at: Timestamp) -> Bytes {
        self.finish(id, command, |state| {
            let now = Pin { sequence: state.side.sequence, at };
            let sequence = state.side.pins.entry(name).or_insert(now).sequence;
            encode_outcome(&Ok(WriteAnswer { rows: 0, sequence }))
        })
    }

    /// Applies the entry `id`.
    pub(super) fn apply_unpin(&self, id: LogId, command: Bytes, name: &str) -> Bytes {
        self.finish(id, command, |state| {
            state.side.pins.remove(name);
            encode_outcome(&Ok(WriteAnswer { rows: 0, sequence: state.side.sequence }))
        })
    }
}
