//! The feeder's side of a fill: the entries that change a [`LegState`], and the reads of its changes.
//!
//! A leg is replicated state, so the next leader continues where the previous one stopped (PranaDB issue 586). Its rows
//! are read in *rounds*. A round ends at the sequence that was newest when its entry was applied. The proposer cannot
//! choose that sequence, because it does not know what will be visible by then. The end of the previous round and all
//! later sequences stay readable on every replica until the round ends.
//!
//! After a small round the leg is *live*. The leader then sends new changes in windows that need no entry here, because
//! the targets' positions record each window's end. At intervals one entry records the progress of all live legs
//! and releases older versions.
//!
//! A leader takes a leg over by logging an epoch: its term and the number of its attempt. Entries with an earlier epoch
//! have no effect from then on. The same entries count takeovers and rows, so every replica reports the same
//! statistics.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use bytes::Bytes;

use super::handover;
use super::memory::FillBuffer;
use super::progress::{ATTEMPTS, LegState, LegStep};
use crate::catalog::{TableDef, columns};
use crate::error::Result;
use crate::event::Event;
use crate::protocol::region::{LegStatus, WriteAnswer};
use crate::region::command::{LegAnswer, encode_answer, encode_outcome};
use crate::region::cut::probe::Progress;
use crate::region::{Region, State};
use crate::storage::changes::ChangePage;
pub use crate::storage::merge::Limit;
use crate::storage::scan::Scan;
use crate::types::{LegId, LogId, MergeMode, Position, ProcedureId, Sequence, TableId, Timestamp};

/// A page of a leg's changes.
pub struct LegPage {
    /// The changes.
    pub changes: ChangePage,
    /// Whether the feeder is in append mode, where sequences distinguish rows with the same key.
    pub appends: bool,
}

impl Region {
    /// The legs, as of the last entry that was applied.
    pub fn legs(&self) -> Vec<(LegId, LegState)> {
        let state = self.state.lock();
        state.side.legs.iter().map(|(id, leg)| (*id, leg.clone())).collect()
    }

    /// One leg. None: the view does not read this region.
    pub fn leg(&self, id: LegId) -> Option<LegState> {
        self.state.lock().side.legs.get(&id).cloned()
    }

    /// The memory that the fills of this node share.
    pub(crate) fn fill_buffer(&self) -> &FillBuffer {
        &self.engine.buffer.fills
    }

    /// Whether any view reads this region.
    pub(crate) fn has_legs(&self) -> bool {
        !self.state.lock().side.legs.is_empty()
    }

    /// The part of `reached` that the log does not have yet: for each leg an epoch and a sequence, as in
    /// [`Command::Advance`](crate::region::command::Command::Advance).
    pub(crate) fn unlogged(&self, reached: &BTreeMap<LegId, Progress>) -> BTreeMap<LegId, (u64, Sequence)> {
        let state = self.state.lock();
        let is_new = |(id, Progress { epoch, done, .. }): &(&LegId, &Progress)| {
            let leg = state.side.legs.get(*id).filter(|leg| leg.epoch == *epoch && leg.is_live && leg.failed.is_none());
            leg.is_some_and(|leg| Some(*done) > leg.done)
        };
        reached.iter().filter(is_new).map(|(id, reached)| (*id, (reached.epoch, reached.done))).collect()
    }

    /// The end of a live leg's next window after `since`. The window has at most `rows` rows, but never splits a write.
    /// If the view is far behind ([`Options::fill_reach`](crate::options::Options::fill_reach)), it reaches to the
    /// newest sequence.
    pub(crate) fn next_end(&self, since: Sequence, rows: u64) -> Sequence {
        let state = self.state.lock();
        state.ends.behind(since, rows).unwrap_or(state.side.sequence)
    }

    /// Whether all legs of the view have caught up, see
    /// [`ReplicatedState::is_level`](crate::region::side::ReplicatedState::is_level).
    pub fn is_level(&self, view: TableId) -> bool {
        let state = self.state.lock();
        state.side.legs.iter().filter(|(id, _)| id.view == view).all(|(_, leg)| state.side.is_level(leg))
    }

    /// The progress of each leg.
    pub(crate) fn leg_status(&self) -> Vec<LegStatus> {
        let state = self.state.lock();
        let rows =
            state.version.ssts.values().map(|sst| sst.meta().rows).sum::<u64>() + state.version.memtable_rows() as u64;
        let status = |(id, leg): (&LegId, &LegState)| LegStatus {
            leg: *id,
            feeder: self.id,
            epoch: leg.epoch,
            takeovers: leg.takeovers,
            retries: leg.retries,
            round: leg.round,
            read: leg.rows,
            done: leg.done,
            upto: leg.upto,
            is_live: leg.is_live,
            is_level: state.side.is_level(leg),
            is_paused: leg.is_paused,
            rate_limit: leg.rate_limit,
            failed: leg.failed.clone(),
            sequence: state.side.sequence,
            rows,
            at: leg.at,
        };
        state.side.legs.iter().map(status).collect()
    }

    /// Reads a page of the changes from `since` to `upto`, in key order after `after`, up to about `limit`. Without
    /// `since` it reads all rows. `with_keys` adds keys and sequences; reading all rows is much faster without them.
    pub(crate) async fn leg_page(
        &self,
        columns: Vec<String>,
        since: Option<Sequence>,
        upto: Sequence,
        after: Option<Position>,
        limit: Limit,
        with_keys: bool,
    ) -> Result<LegPage> {
        let version = self.version();
        let schema = version.schema();
        // If the feeder is a view with aggregates, read only the rows that SELECT shows.
        let predicates = Vec::from_iter(columns::shown(schema));
        let scan = Scan { columns, predicates, upto, after, ..Scan::default() };
        let appends = version.rules.mode() == MergeMode::Append;
        // Rows that are read beyond the limit are read again for the next page. They are at most one batch.
        let batch_rows = limit.rows.min(usize::try_from(self.engine.options.scan_batch_rows).unwrap_or(usize::MAX));
        let changes = match since.map(|since| handover::start_of_changes(&version.rules.ranges, since)) {
            None if !with_keys => version.came(&scan, limit, batch_rows).await,
            since => version.changes(since, &scan, limit, batch_rows).await,
        };
        let changes = changes.map_err(|err| self.noticed(err))?;
        Ok(LegPage { changes, appends })
    }

    /// Applies `Attach`: creates a leg for each scan of the view, unless the view was attached before.
    pub(in crate::region) fn apply_attach(&self, id: LogId, command: Bytes, legs: Vec<u32>, view: &TableDef) -> Bytes {
        let outcome = self.finish(id, command, |state| {
            if !state.side.ended.contains(&view.id) {
                for leg in legs {
                    state.side.legs.entry(LegId { view: view.id, leg }).or_insert_with(|| LegState::new(view.clone()));
                }
            }
            encode_outcome(&Ok(WriteAnswer { rows: 0, sequence: state.side.sequence }))
        });
        self.legs_changed();
        outcome
    }

    /// Applies `Detach`: removes the view's legs permanently.
    pub(in crate::region) fn apply_detach(&self, id: LogId, command: Bytes, view: TableId) -> Bytes {
        let outcome = self.finish(id, command, |state| {
            state.side.ended.insert(view);
            state.side.legs.retain(|leg, _| leg.view != view);
            encode_outcome(&Ok(WriteAnswer { rows: 0, sequence: state.side.sequence }))
        });
        self.legs_changed();
        outcome
    }

    /// Applies `Control`: pauses or resumes the view's legs, and sets their rate limit.
    pub(in crate::region) fn apply_control(
        &self,
        id: LogId,
        command: Bytes,
        by: ProcedureId,
        view: TableId,
        (is_paused, rate_limit): (bool, Option<u64>),
    ) -> Bytes {
        let outcome = self.finish(id, command, |state| {
            let of_view = |(id, leg): &(&LegId, &mut LegState)| id.view == view && leg.told_by <= by;
            for (_, leg) in state.side.legs.iter_mut().filter(of_view) {
                (leg.is_paused, leg.rate_limit, leg.told_by) = (is_paused, rate_limit, by);
            }
            encode_outcome(&Ok(WriteAnswer { rows: 0, sequence: state.side.sequence }))
        });
        self.legs_changed();
        outcome
    }

    /// Applies `Advance`: records the progress of live legs. It skips a leg whose epoch has changed, and returns the
    /// others.
    pub(in crate::region) fn apply_advance(
        &self,
        id: LogId,
        command: Bytes,
        legs: BTreeMap<LegId, (u64, Sequence)>,
        at: Timestamp,
    ) -> Bytes {
        let outcome = self.finish(id, command, |state| {
            let mut advanced = BTreeMap::new();
            for (id, (epoch, done)) in legs {
                let leg = state.side.legs.get_mut(&id).filter(|leg| leg.epoch == epoch && leg.is_live);
                if let Some(leg) = leg.filter(|leg| Some(done) >= leg.done) {
                    (leg.done, leg.at) = (Some(done), at);
                    advanced.insert(id, done);
                }
            }
            encode_answer(&advanced)
        });
        self.legs_changed();
        outcome
    }

    /// Applies a [`LegStep`].
    pub(in crate::region) fn apply_leg(
        &self,
        id: LogId,
        command: Bytes,
        leg: LegId,
        epoch: u64,
        step: LegStep,
    ) -> Bytes {
        let mut before = None;
        let mut answer = LegAnswer::Gone;
        let outcome = self.finish(id, command, |state| {
            before = state.side.legs.get(&leg).cloned();
            answer = state.step(leg, epoch, step);
            encode_answer(&answer)
        });
        if let (Some(before), LegAnswer::Leg(now)) = (before, answer) {
            self.emit_step(leg, &before, &now);
        }
        self.legs_changed();
        outcome
    }

    fn emit_step(&self, leg: LegId, before: &LegState, now: &LegState) {
        let (region, replica, events) = (self.id, self.spec.replica, &self.engine.events);
        let view = now.view.name.clone();
        if now.epoch != before.epoch && before.round > 0 {
            let (round, is_live) = (now.round, now.is_live);
            events.emit(|| Event::FillResumed { region, replica, view, leg: leg.leg, round, is_live });
        } else if now.is_live != before.is_live {
            events.emit(|| Event::LegLive { region, replica, view, leg: leg.leg, rounds: before.round });
        } else if now.round != before.round {
            let (round, upto) = (now.round, now.upto.unwrap_or_default());
            events.emit(|| Event::RoundStarted { region, replica, view, leg: leg.leg, round, upto });
        } else if now.failed.is_some() && before.failed.is_none() {
            let reason = now.failed.clone().unwrap_or_default();
            events.emit(|| Event::LegFailed { region, replica, view, leg: leg.leg, reason });
        }
    }

    /// Wakes the readers of this region's legs and indexes.
    pub(in crate::region) fn legs_changed(&self) {
        self.legs.send_modify(|changes| *changes += 1);
        self.engine.fills.notify_one();
    }
}

impl State {
    fn step(&mut self, id: LegId, epoch: u64, step: LegStep) -> LegAnswer {
        let (newest, is_sealed) = (self.side.sequence, self.side.split.is_closed());
        let Some(leg) = self.side.legs.get_mut(&id) else { return LegAnswer::Gone };
        if epoch < leg.epoch || (epoch > leg.epoch && step != LegStep::TakeEpoch) {
            return LegAnswer::Deposed { epoch: leg.epoch };
        }

        match step {
            LegStep::TakeEpoch => {
                match (leg.epoch, (epoch >> ATTEMPTS).cmp(&(leg.epoch >> ATTEMPTS))) {
                    // The first attempt is neither a retry nor a takeover.
                    (0, _) => {}
                    (last, Ordering::Equal) => leg.retries += u64::from(epoch > last),
                    _ => leg.takeovers += 1,
                }
                leg.epoch = epoch;
            }
            // The sibling starts its own fill of such a leg.
            LegStep::Round { .. } if is_sealed && leg.pinned().is_none() => {}
            LegStep::Round { done, goes_live, rows, at }
                if done == leg.round && !leg.is_live && leg.failed.is_none() =>
            {
                leg.done = leg.upto.or(leg.done);
                leg.rows += rows;
                leg.is_live = goes_live && leg.done.is_some();
                let stop = leg.done.and_then(|done| handover::next_stop(&self.side.ranges, done));
                leg.upto = (!leg.is_live).then_some(stop.unwrap_or(newest));
                leg.round += u64::from(!leg.is_live);
                leg.at = at;
            }
            LegStep::Fail { message } if leg.failed.is_none() => leg.failed = Some(message),
            // The step is late or a duplicate.
            LegStep::Round { .. } | LegStep::Fail { .. } => {}
        }
        LegAnswer::Leg(Box::new(leg.clone()))
    }
}
