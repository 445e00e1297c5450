//! Closes a region of a view to new reads, while a successor takes the view's place.
//!
//! A closed region still applies batches, and serves the later pages of scans that have begun.

use bytes::Bytes;

use super::Region;
use super::command::encode_outcome;
use crate::error::{Error, Result};
use crate::event::Event;
use crate::protocol::region::{Gate, WriteAnswer};
use crate::types::LogId;

impl Region {
    /// Applies `gate`, unless the region knows a later step.
    pub(super) fn apply_gate(&self, id: LogId, command: Bytes, mut gate: Gate) -> Bytes {
        let outcome = self.finish(id, command, |state| {
            if gate.step > state.side.gate.step {
                state.side.gate = gate;
            }
            gate = state.side.gate;
            encode_outcome(&Ok(WriteAnswer { rows: 0, sequence: state.side.sequence }))
        });
        self.engine.events.detail(|| Event::ViewGated { region: self.id, log_id: id, is_closed: gate.is_closed });
        outcome
    }

    /// Refuses a new read of a region that a switch or a split has closed. Call it after the read has chosen its sequence.
    ///
    /// After the error of a switch a frontend asks meta. It retries while the view exists, and then looks the name up again.
    pub(crate) fn check_open(&self) -> Result<()> {
        self.check_not_splitting()?;
        let is_closed = self.state.lock().side.gate.is_closed;
        if is_closed { Err(Error::RegionNotFound { region: self.id }) } else { Ok(()) }
    }
}
