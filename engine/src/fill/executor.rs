//! The loop that a feeder's leader runs for one leg: resume, then do what [`plan`] says.
//!
//! Any error ends the attempt. The next attempt resumes in the same way as a new leader, so the loop keeps nothing in
//! memory that a new leader would need.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use parking_lot::Mutex;
use seedbed_io::runtime::{Instant, sleep};
use tokio::sync::watch;

use super::Context;
use super::leader::Leader;
use super::pace::Pace;
use super::plan::{self, Next, Target, Window};
use crate::catalog::TableDef;
use crate::error::{Error, Result};
use crate::protocol::region::Taken;
use crate::protocol::{RegionRequest, Request, Response};
use crate::raft::Group;
use crate::region::command::{Command, LegAnswer, decode_answer};
use crate::region::cut::hold::Hold;
use crate::region::fill::progress::{LegState, LegStep, next_epoch};
use crate::region::{Region, Slow};
use crate::task::join_all;
use crate::types::{FeederLeg, LegId, RegionId, Sequence};
use crate::view::Program;

/// Sends the changes of one feeder region to a view, for one leg and during one term of the region's leader.
///
/// * The stored offset is each target's [`FillPosition`](crate::types::FillPosition). [`resume`](Self::resume) reads
///   it, and [`Region::apply_absorb`] writes it.
/// * The switch to live rows is [`LegStep::Round`] with `goes_live`. [`finish_round`](Self::finish_round) logs it.
pub(super) struct FillExecutor<'a> {
    pub context: Context<'a>,
    pub group: &'a Group,
    pub region: &'a Region,
    pub id: LegId,
    term: u64,
    /// The epoch of the current attempt, see [`next_epoch`]. It is 0 before the first.
    pub epoch: u64,
    /// When the leg last made progress or was idle. Initially, when the leader started.
    active: Mutex<Instant>,
    /// Whether the view's disks were too full even for a batch that frees space. If so, batches are kept small until a
    /// window is complete.
    pub is_cramped: AtomicBool,
}

/// What one attempt keeps between its steps.
struct Attempt<'a> {
    program: Arc<Program>,
    /// The position of each region of the view.
    targets: BTreeMap<RegionId, Target>,
    visible: watch::Receiver<Sequence>,
    leg_changes: watch::Receiver<u64>,
    pace: Pace,
    slow: Slow<'a>,
    /// Whether the feeder is an earlier stage of the same view.
    reads_stage: bool,
    /// The leg's `done` and `upto` at the previous step.
    progress: (Option<Sequence>, Option<Sequence>),
}

/// The next step of an attempt, and the state from which it was planned.
struct Step {
    next: Next,
    leg: LegState,
    /// The region's newest sequence.
    last_visible: Sequence,
    /// The hold that keeps the leg from reaching that sequence, if any.
    hold: Option<Hold>,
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

impl<'a> FillExecutor<'a> {
    pub(super) fn new(leader: &Leader<'a>, id: LegId) -> FillExecutor<'a> {
        let Leader { context, group, region, term, started } = *leader;
        let (active, is_cramped) = (Mutex::new(started), AtomicBool::new(false));
        FillExecutor { context, group, region, id, term, epoch: 0, active, is_cramped }
    }

    /// Makes attempts until the leg is detached or a later leader takes it over.
    pub(super) async fn run(mut self) {
        let options = self.context.options;
        let mut backoff = options.pauses();
        loop {
            let last = self.region.leg(self.id).map(|leg| leg.epoch);
            let Some(epoch) = last.and_then(|last| next_epoch(last, self.term)) else { return };
            self.epoch = epoch;

            let begun = Instant::now();
            let Err(end) = self.attempt().await;
            match end {
                End::Over => return,
                End::Failed(message) => _ = self.log(LegStep::Fail { message }).await,
                End::Interrupted(err) => {
                    tracing::debug!(leg = %self.id, region = %self.region.region(), %err, "a fill was interrupted");
                    if self.region.leg(self.id).is_none() {
                        return;
                    }
                }
            }

            // Reset the backoff after an attempt that ran for a long time.
            if begun.elapsed() > Duration::from_millis(options.retry_max_ms) {
                backoff = options.pauses();
            }
            sleep(backoff.next_pause()).await;
        }
    }

    /// Resumes the leg, and takes steps until something ends the attempt.
    async fn attempt(&self) -> Result<Infallible, End> {
        let mut attempt = self.resume().await?;
        loop {
            let Step { next, leg, last_visible, hold } = self.next_step(&mut attempt)?;
            match next {
                Next::Send(window) => self.send_window(&mut attempt, &leg, window).await?,
                Next::Round { goes_live } => self.finish_round(&mut attempt, &leg, goes_live).await?,
                Next::Wait => self.wait(&mut attempt, &leg, last_visible, hold).await?,
                Next::Broken(message) => return Err(End::Failed(message)),
            }
        }
    }

    /// Takes the leg over from all earlier attempts, and learns where they stopped. A new leg starts in the same way.
    async fn resume(&self) -> Result<Attempt<'a>, End> {
        // Take the epoch. The answer has the leg's logged round.
        let mut leg = self.log(LegStep::TakeEpoch).await?;

        // Stop if the leg has failed or is stale, or if this release cannot run its plan.
        if let Some(reason) = &leg.failed {
            // Meta polls the copy of a split.
            if !leg.is_copy() {
                self.context.report_failure(&leg.view, reason).await?;
            }
            self.until_detached().await;
            return Err(End::Over);
        }
        self.refuse_if_stale(&leg)?;
        let program = match leg.is_copy() {
            true => Arc::new(Program::of_copy(&leg.view.schema)),
            false => Program::shared(&leg.view).map_err(|err| End::Failed(err.to_string()))?,
        };
        if let Some(reason) = program.outdated() {
            return Err(End::Failed(reason.to_string()));
        }

        if leg.awaits_parent() {
            leg = Box::pin(self.follow_parent()).await?;
        }

        // Fence earlier attempts. Each target answers with its stored `FillPosition`.
        let targets = self.fence(&leg).await?;

        Ok(Attempt {
            program,
            targets,
            visible: self.region.watch_visible(),
            leg_changes: self.region.watch_legs(),
            pace: Pace::default(),
            slow: self.region.slow_writes(self.id),
            reads_stage: self.region.applied_table().is_hidden(),
            progress: (leg.done, leg.upto),
        })
    }

    /// Logs the epoch in every region of the view, which fences earlier attempts. Returns their positions.
    async fn fence(&self, leg: &LegState) -> Result<BTreeMap<RegionId, Target>, End> {
        let source = self.feeder_leg();
        let fence = |region: RegionId| async move {
            match self.ask(&leg.view, region, RegionRequest::Fence { source, epoch: self.epoch }.to(region)).await? {
                Taken::At(position, read) => Ok((region, Target { position, read, sent: None })),
                other => Err(self.refused(other)),
            }
        };
        let answers = join_all(leg.view.regions.iter().map(|region| fence(region.id))).await;
        answers.into_iter().collect()
    }

    /// Records the leg's progress, and plans its next step.
    fn next_step(&self, attempt: &mut Attempt<'_>) -> Result<Step, End> {
        let options = self.context.options;

        // Read the leg's state. Stop if it was detached or taken over.
        attempt.leg_changes.borrow_and_update();
        let last_visible = *attempt.visible.borrow_and_update();
        let Some(mut leg) = self.region.leg(self.id) else { return Err(End::Over) };
        if leg.epoch != self.epoch {
            return Err(End::Over);
        }

        // A pause does not stop a live leg that reads an earlier stage of its own view. The changes that the view has
        // already read thus reach its last stage, and the view equals its query at some sequences of its feeders.
        leg.is_paused &= !(leg.is_live && attempt.reads_stage);

        // Record its progress. For a live leg, also choose the end of the next window.
        if attempt.progress != (leg.done, leg.upto) {
            attempt.progress = (leg.done, leg.upto);
            self.record_progress();
        }
        self.refuse_if_stale(&leg)?;
        let mut newest = last_visible;
        if leg.is_live
            && let Some(done) = plan::reached(&leg, &attempt.targets)
        {
            self.reached(done, plan::positions_at(&leg, &attempt.targets, done));
            newest = self.end_before_split(&leg, done, self.region.next_end(done, options.fill_live_rows));
        }
        attempt.slow.wait(attempt.pace.delay(&leg));

        // If the feeder is a view that is still filling, its rows are intermediate results that would be retracted.
        // Wait for it. A sealed region starts no first round either.
        let is_early = leg.pinned().is_none() && (self.region.is_filling() || self.region.is_closed_for_split());

        // A paused live leg starts no window. Under a hold, which a cut or `ADMIN CHECK` sets, it starts none that ends
        // after the hold's sequence. In both cases it finishes an open window, so that all targets reach the same
        // sequence.
        let hold = self.region.hold_of(self.id.view).filter(|hold| leg.is_live && hold.upto < newest);
        let newest = if leg.is_paused { self.end_while_paused(&leg) } else { hold.map_or(newest, |hold| hold.upto) };

        let next = match is_early || (leg.is_paused && !leg.is_live) {
            true => Next::Wait,
            false => plan::next(&leg, &attempt.targets, newest, options.fill_live_rows),
        };
        Ok(Step { next, leg, last_visible, hold })
    }

    /// Sends a window. If the windows of a live leg keep growing, it first delays the feeder's writes.
    async fn send_window(&self, attempt: &mut Attempt<'_>, leg: &LegState, window: Window) -> Result<(), End> {
        if leg.is_live {
            let (least, most) = self.write_delays();
            attempt.pace.window(window.since, window.upto, self.context.options.fill_reach(), least, most);
            attempt.slow.wait(attempt.pace.delay(leg));
        }
        self.announce_sibling(leg, &window).await?;
        self.send(leg, &attempt.program, window, &mut attempt.targets).await
    }

    /// Logs that all targets have the round. The next round starts, or with `goes_live` the leg switches to live rows.
    async fn finish_round(&self, attempt: &mut Attempt<'_>, leg: &LegState, goes_live: bool) -> Result<(), End> {
        let at = self.context.clock.now();
        let rows = plan::rows(leg, &attempt.targets);
        let now = self.log(LegStep::Round { done: leg.round, goes_live, rows, at }).await?;

        // Delay the feeder's writes if the rounds do not shrink.
        if now.rate_limit.is_none()
            && let Some(upto) = now.upto
        {
            let (least, most) = self.write_delays();
            attempt.pace.round(now.done, upto, least, most);
        }
        if now.is_live {
            attempt.pace = Pace::default();
        }
        Ok(())
    }

    /// Waits until rows are written, the leg changes, the hold ends, or the leg may have become stale.
    async fn wait(
        &self,
        attempt: &mut Attempt<'_>,
        leg: &LegState,
        last_visible: Sequence,
        hold: Option<Hold>,
    ) -> Result<(), End> {
        let options = self.context.options;

        // Changes pile up during a hold, so the next window is long. The fill is not slow, so do not delay writes.
        let held = hold.map(|hold| hold.until.saturating_duration_since(Instant::now()));
        if hold.is_some() {
            attempt.pace = Pace::default();
            attempt.slow.wait(Duration::ZERO);
        }

        // A waiting leg ages only while it is paused and retains versions. So the age does not count from the last
        // write to an idle table, which may be weeks old.
        let is_aging = leg.is_paused && leg.pinned().is_some_and(|pinned| pinned < last_visible);
        let has_limit = options.fill_stale_ms > 0;
        let stale_after = Duration::from_millis(options.fill_stale_ms);
        let stale_in = if is_aging && has_limit { self.until_stale(leg) } else { Some(stale_after) };

        // A paused leg may come to retain too many bytes, or its first ones after the time limit.
        let watches_writes = !is_aging || options.fill_stale_bytes > 0 || stale_in.is_none();
        tokio::select! {
            biased;
            changed = attempt.visible.changed(), if watches_writes => changed.map_err(|_| End::Over)?,
            _ = attempt.leg_changes.changed() => {}
            () = sleep(held.unwrap_or_default()), if held.is_some() => {}
            // The retained versions may have become too old.
            () = sleep(stale_in.unwrap_or(stale_after)), if has_limit => {}
        }
        if !is_aging {
            self.record_progress();
        }
        Ok(())
    }

    /// The name under which the targets store this leg's position.
    pub(super) fn feeder_leg(&self) -> FeederLeg {
        FeederLeg { leg: self.id.leg, feeder: self.region.region() }
    }

    /// The least and the greatest delay of the feeder's writes.
    fn write_delays(&self) -> (Duration, Duration) {
        let options = self.context.options;
        (Duration::from_millis(options.fill_slow_min_ms), Duration::from_millis(options.fill_slow_max_ms))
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
    pub(super) fn refuse_if_stale(&self, leg: &LegState) -> Result<(), End> {
        let (options, now) = (self.context.options, self.context.clock.now());
        let kept = leg.pinned().map_or(0, |pinned| self.region.bytes_since(pinned));
        let limits = (options.fill_stale_bytes, options.fill_stale_ms);
        match plan::stale(leg, kept, self.active().elapsed(), now, limits) {
            Some(what) => Err(End::Failed(format!("stale: region {} {what}", self.region.region()))),
            None => Ok(()),
        }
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
    pub(super) async fn log(&self, step: LegStep) -> Result<LegState, End> {
        let command = Command::Leg { leg: self.id, epoch: self.epoch, step };
        match decode_answer(&self.group.propose(command.encode()).await?)? {
            LegAnswer::Leg(leg) => Ok(*leg),
            LegAnswer::Deposed { .. } | LegAnswer::Gone => Err(End::Over),
        }
    }

    pub(super) async fn until_detached(&self) {
        let mut changes = self.region.watch_legs();
        while self.region.leg(self.id).is_some() && changes.changed().await.is_ok() {}
    }
}
