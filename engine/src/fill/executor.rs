//! The loop that a feeder's leader runs for each leg: take the epoch, fence the view's regions, then do what [`plan`] says.
//!
//! Any error ends the attempt. The next attempt takes a new epoch and asks the view's regions for their positions again, so the loop
//! keeps nothing in memory that a new leader would need.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures::FutureExt as _;
use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use seedbed_io::runtime::{Instant, sleep};

use super::Context;
use super::pace::Pace;
use super::plan::{self, Next, Target};
use crate::catalog::TableDef;
use crate::error::{Error, Result};
use crate::protocol::meta::MetaRequest;
use crate::protocol::region::Taken;
use crate::protocol::{Request, Response};
use crate::raft::Group;
use crate::region::Region;
use crate::region::command::{Command, LegAnswer, decode_answer};
use crate::region::fill::progress::{LegState, LegStep, next_epoch};
use crate::task::join_all;
use crate::types::{FeederLeg, LegId, RegionId, Sequence};
use crate::view::Program;

/// Reads all legs and indexes of a region during one term of its leader.
#[derive(Clone, Copy)]
pub(super) struct FillExecutor<'a> {
    pub context: Context<'a>,
    pub group: &'a Group,
    pub region: &'a Region,
    pub term: u64,
    /// When the leg last made progress or was idle. Initially, when the leader started.
    pub active: &'a Mutex<Instant>,
    /// Whether the view's disks were too full even for a batch that frees space. If so, batches are kept small until a
    /// window is complete.
    pub is_cramped: &'a AtomicBool,
    /// The epoch of the current attempt, see [`next_epoch`].
    pub epoch: u64,
}

/// Why an attempt ended.
pub(super) enum End {
    /// Another replica leads, or the leg was detached.
    Over,
    /// The leg has failed permanently.
    Failed(String),
    /// Another attempt may succeed.
    Interrupted(Error),
}

impl From<Error> for End {
    fn from(err: Error) -> End {
        End::Interrupted(err)
    }
}

impl FillExecutor<'_> {
    /// Reads every leg until the replica no longer leads.
    pub(super) async fn read_all(&self) {
        let mut changes = self.region.watch_legs();
        let mut reading = FuturesUnordered::new();
        let mut known = BTreeSet::new();
        loop {
            let legs: Vec<LegId> = self.region.legs().into_iter().map(|(leg, _)| leg).collect();
            for leg in legs {
                if known.insert(leg) {
                    reading.push(
                        async move {
                            self.read(leg).await;
                            leg
                        }
                        .boxed(),
                    );
                }
            }
            tokio::select! {
                biased;
                Some(leg) = reading.next() => {
                    known.remove(&leg);
                    self.region.reached().send_if_modified(|reached| reached.remove(&leg).is_some());
                    // If the leg still exists, a later leader has taken it over.
                    if self.region.leg(leg).is_some() {
                        return;
                    }
                }
                changed = changes.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
            }
        }
    }

    /// Makes attempts until the leg is detached or a later leader takes it over.
    async fn read(&self, leg: LegId) {
        let mut backoff = self.context.options.pauses();
        let (active, is_cramped) = (Mutex::new(self.active()), AtomicBool::new(false));
        loop {
            let last = self.region.leg(leg).map(|leg| leg.epoch);
            let Some(epoch) = last.and_then(|last| next_epoch(last, self.term)) else { return };
            let (executor, begun) =
                (FillExecutor { epoch, active: &active, is_cramped: &is_cramped, ..*self }, Instant::now());
            let reason = match executor.attempt(leg).await {
                End::Over => return,
                End::Interrupted(err) => {
                    tracing::debug!(%leg, region = %self.region.region(), %err, "a fill was interrupted");
                    None
                }
                End::Failed(reason) => Some(reason),
            };
            if let Some(reason) = reason {
                let _ = executor.log(leg, LegStep::Fail { message: reason }).await;
            } else if self.region.leg(leg).is_none() {
                return;
            }
            // Reset the backoff after an attempt that ran for a long time.
            if begun.elapsed() > Duration::from_millis(self.context.options.retry_max_ms) {
                backoff = self.context.options.pauses();
            }
            sleep(backoff.next_pause()).await;
        }
    }

    /// One attempt: takes the epoch, fences the targets, and sends windows until something ends it.
    async fn attempt(&self, id: LegId) -> End {
        match self.try_attempt(id).await {
            Ok(never) => match never {},
            Err(end) => end,
        }
    }

    async fn try_attempt(&self, id: LegId) -> Result<std::convert::Infallible, End> {
        let options = self.context.options;

        // Take the epoch.
        let first = self.log(id, LegStep::TakeEpoch).await?;

        // Stop if the leg is stale or has failed, or if this release cannot run its plan.
        if first.failed.is_none() {
            self.refuse_if_stale(&first)?;
        }
        if let Some(reason) = &first.failed {
            self.report(&first.view, reason).await?;
            return self.until_gone(id).await;
        }
        let program = Program::shared(&first.view).map_err(|err| End::Failed(err.to_string()))?;
        if let Some(reason) = program.outdated() {
            return Err(End::Failed(reason.to_string()));
        }

        // Fence earlier attempts, and learn the position of each target.
        let mut targets = self.fence(id, &first).await?;

        let mut visible = self.region.watch_visible();
        let mut changes = self.region.watch_legs();
        let mut pace = Pace::default();
        let slow = self.region.slow_writes(id);
        let (least, most) = (options.fill_slow_min_ms, options.fill_slow_max_ms);
        let (least, most) = (Duration::from_millis(least), Duration::from_millis(most));
        let stale_after = Duration::from_millis(options.fill_stale_ms);
        let reads_stage = self.region.applied_table().is_hidden();
        let mut at = (first.done, first.upto);
        loop {
            // Read the leg's state. Stop if it was detached or taken over.
            changes.borrow_and_update();
            let last_visible = *visible.borrow_and_update();
            let mut newest = last_visible;
            let Some(mut leg) = self.region.leg(id) else { return Err(End::Over) };
            // A pause does not stop a live leg that reads an earlier stage of its own view. The changes that the view
            // has already read thus reach its last stage, and the view equals its query at some sequences of its
            // feeders.
            leg.is_paused &= !(leg.is_live && reads_stage);
            if leg.epoch != self.epoch {
                return Err(End::Over);
            }

            // Record its progress. For a live leg, also choose the end of the next window.
            if at != (leg.done, leg.upto) {
                at = (leg.done, leg.upto);
                self.record_progress();
            }
            self.refuse_if_stale(&leg)?;
            if let Some(done) = plan::reached(&leg, &targets).filter(|_| leg.is_live) {
                self.reached(id, done, plan::positions_at(&leg, &targets, done));
                newest = self.region.next_end(done, options.fill_live_rows);
            }
            slow.wait(pace.delay(&leg));

            // If the feeder is a view that is still filling, its rows are intermediate results that would be retracted.
            // Wait for it.
            let is_early = leg.round == 0 && self.region.is_filling();

            // A paused live leg starts no window. Under a hold, which a cut or `ADMIN CHECK` sets, it starts none that
            // ends after the hold's sequence. In both cases it finishes an open window, so that all targets reach
            // the same sequence.
            let hold = self.region.hold_of(id.view).filter(|hold| leg.is_live && hold.upto < newest);
            let held = hold.map(|hold| hold.until.saturating_duration_since(Instant::now()));
            let newest = if leg.is_paused { Sequence(0) } else { hold.map_or(newest, |hold| hold.upto) };

            // Plan the next step, and carry it out.
            let next = match is_early || (leg.is_paused && !leg.is_live) {
                true => Next::Wait,
                false => plan::next(&leg, &targets, newest, options.fill_live_rows),
            };
            match next {
                Next::Broken(message) => return Err(End::Failed(message)),
                Next::Round { goes_live } => {
                    let at = self.context.clock.now();
                    let rows = plan::rows(&leg, &targets);
                    let now = self.log(id, LegStep::Round { done: leg.round, goes_live, rows, at }).await?;
                    if let Some(upto) = now.upto.filter(|_| now.rate_limit.is_none()) {
                        pace.round(now.done, upto, least, most);
                    }
                    if now.is_live {
                        pace = Pace::default();
                    }
                }
                Next::Send(window) => {
                    if leg.is_live {
                        pace.window(window.since, window.upto, options.fill_reach(), least, most);
                        slow.wait(pace.delay(&leg));
                    }
                    self.send(id, &leg, &program, window, &mut targets).await?;
                }
                Next::Wait => {
                    // Changes pile up during a hold, so the next window is long. The fill is not slow, so do not delay
                    // writes.
                    if hold.is_some() {
                        pace = Pace::default();
                        slow.wait(Duration::ZERO);
                    }

                    // A waiting leg ages only while it is paused and retains versions. So the age does not count from
                    // the last write to an idle table, which may be weeks old.
                    let is_aging = leg.is_paused && leg.pinned().is_some_and(|pinned| pinned < last_visible);
                    let has_limit = options.fill_stale_ms > 0;
                    let stale_in = if is_aging && has_limit { self.until_stale(&leg) } else { Some(stale_after) };
                    tokio::select! {
                        biased;
                        // A paused leg may come to retain too many bytes, or its first ones after the time limit.
                        changed = visible.changed(), if !is_aging || options.fill_stale_bytes > 0 || stale_in.is_none() => {
                            if changed.is_err() {
                                return Err(End::Over);
                            }
                        }
                        _ = changes.changed() => {}
                        () = sleep(held.unwrap_or_default()), if held.is_some() => {}
                        // The retained versions may have become too old.
                        () = sleep(stale_in.unwrap_or(stale_after)), if has_limit => {}
                    }
                    if !is_aging {
                        self.record_progress();
                    }
                }
            }
        }
    }

    fn active(&self) -> Instant {
        *self.active.lock()
    }

    /// Restarts the `fill_stale_ms` timer.
    pub(super) fn record_progress(&self) {
        *self.active.lock() = Instant::now();
    }

    /// The time until an aging leg passes `fill_stale_ms`. None: it has, and is stale as soon as it retains a version.
    fn until_stale(&self, leg: &LegState) -> Option<Duration> {
        let limit_ms = self.context.options.fill_stale_ms;
        let age_ms = plan::age_ms(leg, self.active().elapsed(), self.context.clock.now());
        // A wall clock that stands still must not make the leg poll.
        let left_ms =
            limit_ms.checked_sub(age_ms)?.saturating_add(1).max(self.context.options.retry_max_ms.min(limit_ms));
        Some(Duration::from_millis(left_ms))
    }

    /// Fails a leg that retains too much, because its view is paused or the view's regions cannot be written.
    fn refuse_if_stale(&self, leg: &LegState) -> Result<(), End> {
        let (options, now) = (self.context.options, self.context.clock.now());
        let kept = leg.pinned().map_or(0, |pinned| self.region.bytes_since(pinned));
        let limits = (options.fill_stale_bytes, options.fill_stale_ms);
        match plan::stale(leg, kept, self.active().elapsed(), now, limits) {
            Some(what) => Err(End::Failed(format!("stale: region {} {what}", self.region.region()))),
            None => Ok(()),
        }
    }

    /// Logs the epoch in every region of the view, which fences earlier attempts. Returns their positions.
    async fn fence(&self, id: LegId, leg: &LegState) -> Result<BTreeMap<RegionId, Target>, End> {
        let source = FeederLeg { leg: id.leg, feeder: self.region.region() };
        let fence = |region: RegionId| async move {
            match self.ask(&leg.view, region, Request::Fence { region, source, epoch: self.epoch }).await? {
                Taken::At(position, read) => Ok((region, Target { position, read, sent: None })),
                other => Err(self.refused(other)),
            }
        };
        let answers = join_all(leg.view.regions.iter().map(|region| fence(region.id))).await;
        answers.into_iter().collect()
    }

    /// Sends a request to the leader of a region of the view.
    pub(super) async fn ask(&self, view: &TableDef, region: RegionId, request: Request) -> Result<Taken> {
        let def = view.regions.iter().find(|def| def.id == region).ok_or(Error::RegionNotFound { region })?;
        let within = Duration::from_millis(self.context.options.statement_timeout_ms);
        let name = request.name();
        match self.context.frontend.ask_leader(def, &request, within).await? {
            Response::Taken(taken) => Ok(taken),
            _ => Err(Error::Unknown { message: format!("unexpected answer to {name} from region {region}") }),
        }
    }

    pub(super) fn refused(&self, taken: Taken) -> End {
        let interrupted = |what: String| End::Interrupted(Error::Busy { what });
        match taken {
            Taken::Failed { message } => End::Failed(message),
            Taken::Deposed { epoch } if epoch > self.epoch => End::Over,
            Taken::Deposed { epoch } => interrupted(format!("a region of the view is still in epoch {epoch}")),
            Taken::At(position, _) => interrupted(format!("a region of the view is at {position}")),
            Taken::Gone => interrupted("a region of the view expects no batches from this feeder".to_string()),
        }
    }

    /// Logs a step of the leg in the feeder region. Returns the leg's new state.
    async fn log(&self, leg: LegId, step: LegStep) -> Result<LegState, End> {
        let command = Command::Leg { leg, epoch: self.epoch, step };
        match decode_answer(&self.group.propose(command.encode()).await?)? {
            LegAnswer::Leg(leg) => Ok(*leg),
            LegAnswer::Deposed { .. } | LegAnswer::Gone => Err(End::Over),
        }
    }

    /// Reports to meta that the view has failed.
    pub(super) async fn report(&self, view: &TableDef, reason: &str) -> Result<()> {
        let request = MetaRequest::FailView { view: view.id, reason: reason.to_string() };
        let within = Duration::from_millis(self.context.options.statement_timeout_ms);
        self.context.frontend.ask_meta(request, within).await.map(drop)
    }

    /// Waits until the leg is detached.
    async fn until_gone(&self, id: LegId) -> Result<std::convert::Infallible, End> {
        let mut changes = self.region.watch_legs();
        while self.region.leg(id).is_some() {
            if changes.changed().await.is_err() {
                break;
            }
        }
        Err(End::Over)
    }
}
