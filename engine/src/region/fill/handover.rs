//! How the legs of views pass a split, without sending a moved row again.
//!
//! The parent at S equals the parent at S + 1 together with the sibling at C. So a view that has the parent's changes up
//! to S has exactly those of both regions, and no position changes hands.
//!
//! 1. A leg that has begun *stops* at S: it ends no later window until its region's log says that all targets have S. A
//!    leg that has not begun at the seal starts afresh in both regions.
//! 2. A window that starts at S reads its changes from S + 1.
//! 3. The sibling's leg starts at C. It sends nothing until the parent's leg has logged S.
//! 4. Before the parent's leg passes S, it fences each target for the sibling. A target that knew only one source would
//!    take a passing error for a final one.
//!
//! The rules hold for each split in turn, so a slow fill may pass several.
//!
//! Not here: the leader's part in rules 1, 3 and 4 (`fill::split`).

use std::collections::BTreeMap;

use super::progress::LegState;
use crate::catalog::RegionDef;
use crate::protocol::split::InheritedLeg;
use crate::region::{Region, State};
use crate::storage::range::{RangeTombstones, Shed};
use crate::types::{LegId, RegionId, Sequence};

impl Shed {
    /// S: the last sequence with the sibling's rows.
    fn stop(&self) -> Sequence {
        Sequence(self.at.0 - 1)
    }

    fn sibling_of(&self, parent: RegionId) -> RegionId {
        RegionId::new(parent.table(), self.region + self.regions / 2)
    }
}

/// Rule 1: where a leg that has logged `done` must stop next.
pub(super) fn next_stop(ranges: &RangeTombstones, done: Sequence) -> Option<Sequence> {
    ranges.sheds.iter().map(Shed::stop).find(|stop| done < *stop)
}

/// Rule 2: the sequence after which a window that starts at `since` reads its changes.
pub(super) fn start_of_changes(ranges: &RangeTombstones, since: Sequence) -> Sequence {
    ranges.sheds.iter().find(|shed| shed.stop() == since).map_or(since, |shed| shed.at)
}

impl Region {
    /// See [`next_stop`].
    pub(crate) fn next_stop(&self, done: Sequence) -> Option<Sequence> {
        next_stop(&self.state.lock().side.ranges, done)
    }

    /// The sibling that has taken rows from this region right after `sequence`, if one has.
    pub(crate) fn sibling_after(&self, sequence: Sequence) -> Option<RegionId> {
        let state = self.state.lock();
        state.side.ranges.sheds.iter().find(|shed| shed.stop() == sequence).map(|shed| shed.sibling_of(self.id))
    }

    /// The region that this one was split from.
    pub(crate) fn parent(&self) -> Option<RegionDef> {
        self.state.lock().side.split.parent.clone()
    }

    /// Rule 3: whether the leg `id` of `sibling` may send.
    pub(crate) fn has_handed_over(&self, id: LegId, sibling: RegionId) -> bool {
        let state = self.state.lock();
        let shed = state.side.ranges.sheds.iter().find(|shed| shed.sibling_of(self.id) == sibling);
        let leg = state.side.legs.get(&id).filter(|leg| !leg.awaits_parent());
        shed.zip(leg).is_some_and(|(shed, leg)| leg.done >= Some(shed.stop()))
    }
}

impl LegState {
    pub(in crate::region) fn for_sibling(&self) -> InheritedLeg {
        let LegState { is_paused, rate_limit, told_by, at, .. } = *self;
        InheritedLeg { view: self.view.clone(), has_begun: self.pinned().is_some(), is_paused, rate_limit, told_by, at }
    }
}

impl State {
    /// Gives a sibling that opens its own leg for each one of its parent.
    pub(in crate::region) fn inherit_legs(&mut self, legs: BTreeMap<LegId, InheritedLeg>) {
        for (id, leg) in legs.into_iter().filter(|(id, _)| !self.side.ended.contains(&id.view)) {
            let InheritedLeg { view, has_begun, is_paused, rate_limit, told_by, at } = leg;
            let done = has_begun.then_some(self.side.sequence);
            self.side.legs.insert(id, LegState { done, is_paused, rate_limit, told_by, at, ..LegState::new(*view) });
        }
    }
}
