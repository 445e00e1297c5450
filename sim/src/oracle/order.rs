//! The part of the oracle `fills` that checks the order in which a view's leader logs batches.
//!
//! A batch that overtakes its predecessor is replicated, synced, refused and sent again. The rows stay right, so no
//! other check sees that cost.
//!
//! Does not check: a run after its first fault or lack of memory, and a region after a change of its leader. Batches
//! are then lost, and those behind them are refused.

use std::collections::BTreeMap;

use engine::event::Event;
use engine::meta::MetaState;
use engine::protocol::region::Taken;
use engine::types::RegionId;

use super::bounds::Bounds;
use super::checks::Checks;
use super::fills::NAME;
use super::{Context, Notice, ORDER, Oracle, Violation, fail};
use crate::facts::Model;
use crate::outcome::account::Skip;
use crate::outcome::overrun::Overrun;

/// The most batches that one region may log out of order.
const OVERTAKING_MAX: u64 = 8;

#[derive(Default)]
pub(crate) struct Order {
    is_disturbed: bool,
    regions: BTreeMap<RegionId, Logged>,
    pub bounds: Bounds,
    pub checks: Checks,
}

struct Logged {
    /// The term of its first batch.
    term: u64,
    overtaking: u64,
}

impl Oracle for Order {
    fn name(&self) -> &'static str {
        NAME
    }

    fn on_notice(&mut self, _: &Context<'_>, notice: Notice<'_>) -> Result<(), Violation> {
        self.is_disturbed |= matches!(notice, Notice::Fault);
        if let Notice::Reborn(region) = notice {
            self.regions.remove(&region);
        }
        Ok(())
    }

    fn on_event(&mut self, context: &Context<'_>, event: &Event) -> Result<(), Violation> {
        self.is_disturbed |= matches!(event, Event::WriteRejected { .. } | Event::WriteStalled { .. });
        let Some(entry) = context.model.log.new_entry(event) else { return Ok(()) };
        let Some((batch, answer)) = entry.batch() else { return Ok(()) };
        let region = entry.region;
        let logged = self.regions.entry(region).or_insert(Logged { term: entry.id.term, overtaking: 0 });
        if self.is_disturbed || logged.term != entry.id.term {
            self.checks.excused(ORDER, Skip::OtherFaults);
            return Ok(());
        }

        // `FillOracle` has checked that the answer is the region's position.
        logged.overtaking += u64::from(matches!(answer, Taken::At(position, _) if position < batch.from));
        if logged.overtaking <= OVERTAKING_MAX {
            self.checks.held(ORDER);
            return Ok(());
        }
        let what = "the number of batches that a region logs out of order";
        if self.bounds.tolerate(Overrun::of_work(what, logged.overtaking, OVERTAKING_MAX, 1)) {
            self.checks.excused(ORDER, Skip::Slow);
            return Ok(());
        }
        let evidence = format!("region {region} has logged {} batches before their predecessors", logged.overtaking);
        self.checks.report(ORDER, fail(NAME, "batches are logged out of order without a fault", [evidence]))
    }

    fn checks(&self, _: &MetaState, _: &Model) -> Checks {
        self.checks.clone()
    }
}
