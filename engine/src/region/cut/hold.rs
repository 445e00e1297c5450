//! A *hold* briefly stops a view's live legs at a sequence, so that a cut or `ADMIN CHECK` finds the view at rest. This
//! module does no I/O and reads no clock.
//!
//! A hold is a lease in the memory of a feeder's leader. It ends by itself, so a holder that dies leaves nothing
//! behind. It is independent of `PAUSE JOB`. No result depends on it, because the holder verifies that the view did not
//! move.

use std::collections::BTreeMap;

use seedbed_io::runtime::Instant;

use crate::protocol::cut::CutId;
use crate::types::{Sequence, TableId};

/// The legs start no window that ends after `upto`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Hold {
    pub upto: Sequence,
    pub until: Instant,
}

/// The holds of one region, by view.
#[derive(Debug, Default)]
pub(in crate::region) struct Holds {
    cuts: BTreeMap<(TableId, CutId), Hold>,
    /// Until when a check keeps the legs where they are.
    checks: BTreeMap<TableId, Instant>,
}

impl Holds {
    pub(crate) fn hold(&mut self, view: TableId, cut: CutId, hold: Hold) {
        self.cuts.insert((view, cut), hold);
    }

    /// Returns whether `cut` had a hold.
    pub(crate) fn release(&mut self, cut: CutId) -> bool {
        self.cuts.extract_if(.., |(_, holder), _| *holder == cut).count() > 0
    }

    pub(crate) fn freeze(&mut self, view: TableId, until: Instant) {
        let known = self.checks.entry(view).or_insert(until);
        *known = until.max(*known);
    }

    pub(crate) fn expire(&mut self, now: Instant) {
        self.cuts.retain(|_, hold| hold.until > now);
        self.checks.retain(|_, until| *until > now);
    }

    /// The strictest hold of the view.
    pub(crate) fn of(&self, view: TableId) -> Option<Hold> {
        let frozen = self.checks.get(&view).map(|until| Hold { upto: Sequence(0), until: *until });
        frozen.or_else(|| self.cuts.iter().filter(|((held, _), _)| *held == view).map(|(_, hold)| *hold).min())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn the_earliest_cut_holds_the_legs_first() {
        let (view, until) = (TableId(7), Instant::now() + Duration::from_secs(1));
        let [earlier, later] = [1, 2].map(|number| CutId { number, ..CutId::default() });
        let mut holds = Holds::default();
        holds.hold(view, earlier, Hold { upto: Sequence(3), until });
        holds.hold(view, later, Hold { upto: Sequence(5), until });
        assert_eq!(holds.of(view), Some(Hold { upto: Sequence(3), until }));

        assert!(holds.release(earlier) && !holds.release(earlier));
        assert_eq!(holds.of(view), Some(Hold { upto: Sequence(5), until }));

        holds.expire(until);
        assert_eq!(holds.of(view), None);
    }
}
