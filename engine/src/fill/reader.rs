//! The loop that a feeder's leader runs for each leg: take the epoch, fence the view's regions, then do what [`plan`] says.
//!
//! Any error ends the attempt. The next attempt takes a new epoch and asks the view's regions for their positions again, so the loop
//! keeps nothing in memory that a new leader would need.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, sleep};

use super::Context;
use super::advance::Reached;
use super::pace::Pace;
use super::plan::{self, Destination, Next};
use crate::catalog::TableDef;
use crate::error::{Error, Result};
use crate::protocol::meta::MetaRequest;
use crate::protocol::region::Taken;
use crate::protocol::{Request, Response};
use crate::raft::Group;
use crate::region::Region;
use crate::region::command::{Command, LegAnswer, decode_answer};
use crate::region::fill::progress::{Leg, LegStep, next_epoch};
use crate::types::{LegId, RegionId, Sequence, Source};
use crate::view::Program;

/// Reads for all legs and indexes of a region, while its leader leads.
#[derive(Clone, Copy)]
pub(super) struct Reader<'a> {
    pub context: Context<'a>,
    pub group: &'a Group,
    pub region: &'a Region,
    pub term: u64,
    /// When it began to; of a leg, when that got on last, or had nothing to do.
    pub active: &'a Mutex<Instant>,
    /// How far the live ones are.
    pub reached: &'a Reached,
    /// Of the attempt at hand, see [`next_epoch`].
    pub epoch: u64,
}

/// Why a leg is not read any more, for now.
pub(super) enum End {
    /// Another one leads, or the leg is gone.
    Over,
    /// It cannot go on, ever.
    Failed(String),
    /// It may go better the next time.
    Interrupted(Error),
}

impl From<Error> for End {
    fn from(err: Error) -> End {
        End::Interrupted(err)
    }
}

impl Reader<'_> {
    /// Until another one leads.
    pub(super) async fn read_all(&self) {
        let mut changes = self.region.watch_legs();
        let mut reading = FuturesUnordered::new();
        let mut known = BTreeSet::new();
        loop {
            let legs: Vec<LegId> = self.region.legs().into_iter().map(|(leg, _)| leg).collect();
            for leg in legs {
                if known.insert(leg) {
                    reading.push(async move {
                        self.read(leg).await;
                        leg
                    });
                }
            }
            tokio::select! {
                biased;
                Some(leg) = reading.next() => {
                    known.remove(&leg);
                    self.reached.send_if_modified(|reached| reached.remove(&leg).is_some());
                    // Whoever reads it now leads, or did.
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

    /// Until the leg is gone, or another one leads.
    async fn read(&self, leg: LegId) {
        let mut pauses = self.context.options.pauses();
        let active = Mutex::new(self.active());
        loop {
            let last = self.region.leg(leg).map(|leg| leg.epoch);
            let Some(epoch) = last.and_then(|last| next_epoch(last, self.term)) else { return };
            let (reader, begun) = (Reader { epoch, active: &active, ..*self }, Instant::now());
            let reason = match reader.reign(leg).await {
                End::Over => return,
                End::Interrupted(err) => {
                    tracing::debug!(%leg, region = %self.region.region(), %err, "a fill was interrupted");
                    None
                }
                End::Failed(reason) => Some(reason),
            };
            if let Some(reason) = reason {
                let _ = reader.log(leg, LegStep::Fail { message: reason }).await;
            } else if self.region.leg(leg).is_none() {
                return;
            }
            // What went well for long is tried again soon.
            if begun.elapsed() > Duration::from_millis(self.context.options.retry_max_ms) {
                pauses = self.context.options.pauses();
            }
            sleep(pauses.next_pause()).await;
        }
    }

    /// The life of a leg under one leader.
    async fn reign(&self, id: LegId) -> End {
        match self.try_reign(id).await {
            Ok(never) => match never {},
            Err(end) => end,
        }
    }

    async fn try_reign(&self, id: LegId) -> Result<std::convert::Infallible, End> {
        let options = self.context.options;
        let first = self.log(id, LegStep::Reign).await?;
        if first.failed.is_none() {
            self.refuse_if_stale(&first)?;
        }
        if let Some(reason) = &first.failed {
            self.report(&first.view, reason).await?;
            return self.until_gone(id).await;
        }
        let program = Program::compile(&first.view).map_err(|err| End::Failed(err.to_string()))?;
        if let Some(reason) = program.outdated() {
            return Err(End::Failed(reason.to_string()));
        }
        let mut destinations = self.greet(id, &first).await?;
        let mut visible = self.region.watch_visible();
        let mut changes = self.region.watch_legs();
        let mut pace = Pace::default();
        let slow = self.region.slow_writes(id);
        let (least, most) = (options.fill_slow_min_ms, options.fill_slow_max_ms);
        let (least, most) = (Duration::from_millis(least), Duration::from_millis(most));
        let mut at = (first.done, first.upto);
        loop {
            changes.borrow_and_update();
            let mut newest = *visible.borrow_and_update();
            let Some(leg) = self.region.leg(id) else { return Err(End::Over) };
            if leg.epoch != self.epoch {
                return Err(End::Over);
            }
            if at != (leg.done, leg.upto) {
                at = (leg.done, leg.upto);
                self.gets_on();
            }
            self.refuse_if_stale(&leg)?;
            if let Some(done) = plan::reached(&leg, &destinations).filter(|_| leg.is_live) {
                self.reached(id, done);
                newest = self.region.next_end(done, options.fill_live_rows);
            }
            slow.wait(pace.delay(&leg));
            // What a view passes through while it is filled is nothing that a query over its table gives, and would be taken back.
            let is_early = leg.round == 0 && self.region.is_filling();
            // In a live one that is paused no window begins; one that was begun is finished, so that all its regions have the same.
            let newest = if leg.is_paused { Sequence(0) } else { newest };
            let next = match is_early || (leg.is_paused && !leg.is_live) {
                true => Next::Wait,
                false => plan::next(&leg, &destinations, newest, options.fill_live_rows),
            };
            match next {
                Next::Broken(message) => return Err(End::Failed(message)),
                Next::Round { goes_live } => {
                    let at = self.context.clock.now();
                    let rows = plan::rows(&leg, &destinations);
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
                    self.send(id, &leg, &program, window, &mut destinations).await?;
                }
                Next::Wait => {
                    tokio::select! {
                        biased;
                        // Of one that is paused too much may be kept.
                        changed = visible.changed(), if !leg.is_paused || options.fill_stale_bytes > 0 => {
                            if changed.is_err() {
                                return Err(End::Over);
                            }
                        }
                        _ = changes.changed() => {}
                        // What is kept for it may have become too much.
                        () = sleep(Duration::from_millis(options.fill_stale_ms)), if options.fill_stale_ms > 0 => {}
                    }
                    if !leg.is_paused {
                        self.gets_on();
                    }
                }
            }
        }
    }

    fn active(&self) -> Instant {
        *self.active.lock().expect("no panic holds the lock")
    }

    /// The leg has no reason to be given up, however long its round is.
    pub(super) fn gets_on(&self) {
        *self.active.lock().expect("no panic holds the lock") = Instant::now();
    }

    /// A view that is paused, or whose regions cannot be written, is given up in the end.
    fn refuse_if_stale(&self, leg: &Leg) -> Result<(), End> {
        let (options, now) = (self.context.options, self.context.clock.now());
        let kept = leg.pinned().map_or(0, |pinned| self.region.bytes_since(pinned));
        let limits = (options.fill_stale_bytes, options.fill_stale_ms);
        match plan::stale(leg, kept, self.active().elapsed(), now, limits) {
            Some(what) => Err(End::Failed(format!("stale: region {} {what}", self.region.region()))),
            None => Ok(()),
        }
    }

    /// Says hello to all regions of the view.
    async fn greet(&self, id: LegId, leg: &Leg) -> Result<BTreeMap<RegionId, Destination>, End> {
        let source = Source { leg: id.leg, feeder: self.region.region() };
        let hello = |region: RegionId| async move {
            match self.ask(&leg.view, region, Request::Greet { region, source, epoch: self.epoch }).await? {
                Taken::At(position, read) => Ok((region, Destination { position, read, sent: None })),
                other => Err(self.refused(other)),
            }
        };
        let answers = join_all(leg.view.regions.iter().map(|region| hello(region.id))).await;
        answers.into_iter().collect()
    }

    /// Asks the leader of a region of the view.
    pub(super) async fn ask(&self, view: &TableDef, region: RegionId, request: Request) -> Result<Taken> {
        let def = view.regions.iter().find(|def| def.id == region).ok_or(Error::RegionNotFound { region })?;
        let within = Duration::from_millis(self.context.options.statement_timeout_ms);
        match self.context.frontend.ask_leader(def, &request, within).await? {
            Response::Taken(taken) => Ok(taken),
            other => Err(Error::Unknown { message: format!("{other:?} is no answer to {}", request.kind().name()) }),
        }
    }

    pub(super) fn refused(&self, taken: Taken) -> End {
        match taken {
            Taken::Failed { message } => End::Failed(message),
            Taken::Deposed { epoch } if epoch > self.epoch => End::Over,
            other => End::Interrupted(Error::Busy { what: format!("a batch was answered {other:?}") }),
        }
    }

    /// Logs what becomes of the leg.
    async fn log(&self, leg: LegId, step: LegStep) -> Result<Leg, End> {
        let command = Command::Leg { leg, epoch: self.epoch, step };
        match decode_answer(&self.group.propose(command.encode()).await?)? {
            LegAnswer::Leg(leg) => Ok(*leg),
            LegAnswer::Deposed { .. } | LegAnswer::Gone => Err(End::Over),
        }
    }

    /// Tells meta that the view has failed.
    async fn report(&self, view: &TableDef, reason: &str) -> Result<()> {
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
