//! Answers the probes of a cut.
//!
//! The region pauses (`pause`), stops its legs at a sequence (`hold`), waits until they have reached it, and reports
//! its state. Nothing here is logged.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::MutexGuard;
use seedbed_io::runtime::{Instant, timeout};
use tokio::sync::watch;

use super::hold::{Hold, Holds};
use crate::error::Result;
use crate::event::Event;
use crate::protocol::cut::{CutId, Goal, LegProgress, Probe, Probed, RegionState};
use crate::region::Region;
use crate::types::{FillPosition, LegId, RegionId, Sequence, TableId};

/// The progress of each live leg that this replica reads.
pub(crate) type Reached = watch::Sender<BTreeMap<LegId, Progress>>;

/// How far an attempt has come. It is ahead of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Progress {
    pub epoch: u64,
    /// All targets have the changes up to this sequence.
    pub done: Sequence,
    /// The positions of those that have no later change.
    pub positions: BTreeMap<RegionId, FillPosition>,
}

impl Region {
    /// Answers within about `within`. For any goal but a pause, it reads the state in its first poll.
    pub(crate) async fn probe(&self, probe: &Probe, within: Duration) -> Result<Probed> {
        self.check_ready()?;
        if let Goal::Pause { cut, lease } = probe.goal {
            self.pauses.begin(cut, lease.min(Duration::from_millis(self.engine.options.rpc_timeout_ms))).await;
        }
        self.check_not_splitting()?;
        let state = self.begin_probe(probe);

        if let Some(upto) = probe.goal.upto(&state).filter(|_| !probe.readers.is_empty())
            && timeout(within, self.drain(&probe.readers, upto)).await.unwrap_or(false)
        {
            self.emit_cut_step("drain");
        }
        Ok(Probed { state, legs: self.leg_progress(&probe.readers) })
    }

    /// Ends the holds of `cut`.
    pub(crate) fn release(&self, cut: CutId) {
        if self.holds().release(cut) {
            self.legs.send_modify(|changes| *changes += 1);
            self.emit_cut_step("release");
        }
    }

    /// Keeps the view's live legs where they are for at least `lease`, and has their progress logged at once.
    pub(crate) fn freeze_legs(&self, view: TableId, lease: Duration) {
        self.set_awaited(self.visible());
        self.holds().freeze(view, Instant::now() + lease);
    }

    /// The current hold on the view's legs. A leg's reader must call this after it has chosen the end of its window, or
    /// it could miss a hold that starts in between.
    pub(crate) fn hold_of(&self, view: TableId) -> Option<Hold> {
        self.holds().of(view)
    }

    /// The progress of the live legs, which is ahead of the log.
    pub(crate) fn reached(&self) -> &Reached {
        &self.reached
    }

    /// Reads the state, and starts the holds that `probe` asks for.
    fn begin_probe(&self, probe: &Probe) -> RegionState {
        // Read the sequence and set the hold under one lock. A leg's reader then either sees the hold, or has already
        // chosen a window that ends at or before that sequence.
        let mut holds = self.holds();
        let state = self.cut_state();
        if let (Goal::Hold { cut, lease, .. }, Some(upto)) = (probe.goal, probe.goal.upto(&state)) {
            let lease = lease.min(Duration::from_millis(self.engine.options.statement_timeout_ms));
            let hold = Hold { upto, until: Instant::now() + lease };
            probe.readers.iter().for_each(|view| holds.hold(*view, cut, hold));
        }
        drop(holds);

        match probe.goal {
            Goal::Pause { .. } => self.emit_cut_step("pause"),
            Goal::Hold { cut, .. } => {
                self.pauses.end(cut);
                if !probe.readers.is_empty() {
                    self.emit_cut_step("hold");
                }
            }
            Goal::Look | Goal::Glance | Goal::Newest if !state.sources.is_empty() => self.emit_cut_step("verify"),
            Goal::Look | Goal::Glance | Goal::Newest | Goal::Reach(_) => {}
        }
        state
    }

    /// Waits until the legs of `readers` have reached `upto`. Returns false if one has stopped before that.
    async fn drain(&self, readers: &BTreeSet<TableId>, upto: Sequence) -> bool {
        let (mut changes, mut reached) = (self.watch_legs(), self.reached.subscribe());
        loop {
            let mut behind = self.leg_progress(readers);
            behind.retain(|_, leg| leg.done < Some(upto));
            if behind.is_empty() || behind.values().any(|leg| leg.is_paused || leg.failed.is_some()) {
                return behind.is_empty();
            }
            // The region owns both senders.
            tokio::select! {
                biased;
                _ = reached.changed() => {}
                _ = changes.changed() => {}
            }
        }
    }

    fn leg_progress(&self, readers: &BTreeSet<TableId>) -> BTreeMap<LegId, LegProgress> {
        let is_asked = |(id, _): &(&LegId, &Progress)| readers.contains(&id.view);
        let mut reached =
            BTreeMap::from_iter(self.reached.borrow().iter().filter(is_asked).map(|(id, one)| (*id, one.clone())));
        let state = self.state.lock();
        let mut legs = BTreeMap::new();
        for (id, leg) in state.side.legs.iter().filter(|(id, _)| readers.contains(&id.view)) {
            // A new attempt starts from the log, and may send again what the last one had reached.
            let progress = reached.remove(id).filter(|progress| progress.epoch == leg.epoch);
            // A pause does not stop a leg that reads an earlier stage of its own view.
            let is_paused = leg.is_paused && (progress.is_some() || leg.awaits_parent()) && !state.table.is_hidden();
            let (done, positions) = progress.map(|one| (Some(one.done), one.positions)).unwrap_or_default();
            legs.insert(*id, LegProgress { epoch: leg.epoch, done, positions, is_paused, failed: leg.failed.clone() });
        }
        legs
    }

    fn cut_state(&self) -> RegionState {
        let state = self.state.lock();
        let sources = state.side.filled.iter().flat_map(|filled| &filled.sources);
        RegionState {
            term: state.side.applied.map_or(0, |applied| applied.term),
            sequence: state.side.sequence,
            sources: sources.map(|(source, absorbed)| (*source, (absorbed.epoch, absorbed.position.clone()))).collect(),
            has_backlog: state.side.chunks() > 0,
            is_closed: state.side.gate.is_closed,
            error: state.refusal_at(state.side.sequence),
            split_regions: state.table.schema.split_regions(),
        }
    }

    /// The holds whose leases have not ended.
    fn holds(&self) -> MutexGuard<'_, Holds> {
        let mut holds = self.holds.lock();
        holds.expire(Instant::now());
        holds
    }

    fn emit_cut_step(&self, step: &str) {
        self.engine.events.detail(|| Event::CutStep { region: self.id, step: step.to_string() });
    }
}
