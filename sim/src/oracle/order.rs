//! The part of the oracle `fills` that checks the order in which a view's leader logs batches.
//!
//! A batch that overtakes its predecessor is replicated, synced, refused and sent again. The rows stay right, so no
//! other check sees that cost.
//!
//! Does not check: a run after its first fault or lack of memory, and a region after a change of its leader. Batches
//! are then lost, and those behind them are refused.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::event::Event;
use engine::protocol::region::Taken;
use engine::region::command::{Command, decode_answer};
use engine::types::{LogId, NodeId, RegionId};

use super::fills::NAME;
use super::{Notice, Oracle, Violation, fail};

/// The most batches that one region may log out of order.
const OVERTAKING_MAX: u64 = 8;

#[derive(Default)]
pub(crate) struct Order {
    is_disturbed: bool,
    regions: BTreeMap<RegionId, Logged>,
}

struct Logged {
    /// The last entry with a batch, in the term of the first one.
    last: LogId,
    overtaking: u64,
}

impl Oracle for Order {
    fn name(&self) -> &'static str {
        NAME
    }

    fn on_notice(&mut self, _: Duration, notice: Notice<'_>) -> Result<(), Violation> {
        self.is_disturbed |= matches!(notice, Notice::Fault);
        Ok(())
    }

    fn on_event(&mut self, _: Duration, _: NodeId, event: &Event) -> Result<(), Violation> {
        self.is_disturbed |= matches!(event, Event::WriteRejected { .. } | Event::WriteStalled { .. });
        let Event::Applied { region, log_id, command, outcome, .. } = event else { return Ok(()) };
        let is_new = |logged: &Logged| logged.last < *log_id && logged.last.term == log_id.term;
        if self.is_disturbed || *region == RegionId::META || !self.regions.get(region).is_none_or(is_new) {
            return Ok(());
        }
        let Ok(Command::Absorb(batch)) = Command::decode(command) else { return Ok(()) };

        // `FillOracle` has checked that the answer is the region's position.
        let logged = self.regions.entry(*region).or_insert(Logged { last: *log_id, overtaking: 0 });
        logged.last = *log_id;
        logged.overtaking +=
            u64::from(matches!(decode_answer(outcome), Ok(Taken::At(position, _)) if position < batch.from));
        if logged.overtaking <= OVERTAKING_MAX {
            return Ok(());
        }
        let evidence = format!("region {region} has logged {} batches before their predecessors", logged.overtaking);
        fail(NAME, "batches are logged out of order without a fault", [evidence])
    }
}
