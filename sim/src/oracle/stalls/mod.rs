//! The check `liveness/stalls`: owed work must not stand still while no node, link or region that it needs has a fault.
//!
//! The bound is twice the sum of `rpc_timeout_ms` and `retry_max_ms`, by default 6 s. Short waits of the same work add
//! up. Each step of the work, such as a stored batch, counts as one check in the account.
//!
//! 1. [`work`] lists what is owed, from the rounds of a fill to the statements of clients. [`upkeep`] adds what the
//!    cluster owes itself: [`elections`], open and current replicas, repairs, moves and switches.
//! 2. [`needs`] names the regions, nodes and links of each, and the time that one step may take.
//! 3. [`health`] says until when a fault, an election or a hold of those parts excuses a wait.
//! 4. A [`clock`] counts the rest. A stall becomes a [`finding`] as soon as it exceeds the bound.
//!
//! # Invariants
//!
//! * The check draws nothing and starts no timer, so it changes no run. It takes its samples at events and frames.
//! * Time counts only while the model can show that the work could go on. A step beside an excuse counts as skipped.
//! * Only a fault excuses work without end. Any other excuse is itself owed work, or has a fixed length.
//!
//! # Does not check
//!
//! * A delay that meets no work, or that ends within the bound after the [backoff](health) that follows a fault.
//! * DDL while any node or link has a fault. After a fault, DDL other than `CREATE TABLE` gets 10 s more for a lease.
//! * `ADMIN` and `SHOW` statements, and a PostgreSQL client that is refused because others hold all `pg_connections`.
//! * The hand-over from a leader that is only slow.
//! * How long a node takes to notice erased files, and how long meta takes to learn of a lost replica.
//! * Runs from stored data, and runs on real processes.

mod clock;
mod elections;
mod finding;
mod health;
mod needs;
mod statements;
#[cfg(test)]
mod tests;
mod timers;
mod upkeep;
mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::event::Event;
use engine::options::Options;
use engine::types::{LegId, NodeId, RegionId, TableId};

use self::clock::Clock;
pub(crate) use self::finding::Finding;
use self::finding::{End, name_of};
pub(crate) use self::health::{Cause, Health, Machines, Part};
use self::statements::{Class, Statement, Statements};
pub(crate) use self::statements::{Sent, Waiting};
use self::upkeep::Steps;
pub(crate) use self::work::Scene;
use self::work::{Tracker, Work};
use super::STALLS;
use super::checks::Checks;
use crate::facts::Input;
use crate::facts::leaders::Election;
use crate::outcome::account::Skip;
use crate::outcome::overrun::Overrun;

/// The least time between two samples.
pub(crate) const SAMPLE_PERIOD: Duration = Duration::from_millis(250);

/// With slower commits, a request may time out although no part has a fault.
const PROMPT_COMMIT: Duration = Duration::from_millis(50);

/// See the module.
#[derive(Default)]
pub(crate) struct Stalls {
    /// Why this run has no such check.
    pub disabled: Option<Skip>,
    pub checks: Checks,
    /// The run goes on after a stall has exceeded its bound. The stall is then reported at its end, or when it is stuck.
    pub has_overtime: bool,
    pub health: Health,
    tracker: Tracker,
    upkeep: Steps,
    statements: Statements,
    /// The views, and the tables of the indexes and splits, that have had a rate limit.
    limited: BTreeSet<TableId>,
    /// The work of the last sample.
    owed: BTreeSet<Work>,
    watches: BTreeMap<Work, Watch>,
    /// The last statement of each class, if that has failed after a long wait. The next one continues its stall.
    failed: BTreeMap<Class, (Statement, Watch)>,
    findings: Vec<Finding>,
}

/// The state of one piece of work.
struct Watch {
    clock: Clock,
    /// Whether it has made a step since the last sample.
    has_stepped: bool,
    /// Why the last sample did not count.
    skip: Option<Skip>,
    /// The last election in its regions before the clock began to run.
    election: Option<(RegionId, Election)>,
}

impl Watch {
    fn new(now: Duration) -> Watch {
        Watch { clock: Clock::new(now), has_stepped: false, skip: None, election: None }
    }
}

impl Stalls {
    /// A node starts with these options.
    pub(crate) fn allow(&mut self, options: &Options) {
        self.health.timers.allow(options);
    }

    /// A fault affects `part` from `now` on, for the time `lasts`.
    pub(crate) fn touch(&mut self, part: Part, cause: Cause, now: Duration, lasts: Duration) {
        self.health.touch(part, cause, now, now + lasts);
    }

    /// A connection of `link` returns neither answers nor an error from `now` on, for the time `lasts`. The fault ends
    /// earlier if Raft must have given the connection up by the end of the usual backoff.
    pub(crate) fn silence(&mut self, link: Part, now: Duration, lasts: Duration) {
        let timers = &self.health.timers;
        let lasts = lasts.min(timers.silence.saturating_sub(timers.retry));
        self.touch(link, Cause::Network, now, lasts);
    }

    /// Lets the time since the last sample count for all work that is owed.
    pub(crate) fn sample(&mut self, scene: Scene<'_>, machines: Machines) {
        let now = scene.now;
        self.health.record_survey(now, machines);
        if self.is_off(scene).is_some() {
            return;
        }
        let statements = self.statements.awaited_since(now.saturating_sub(SAMPLE_PERIOD)).map(Work::Statement);
        self.owed = self.owed_beside_statements(scene).chain(statements).collect();

        // Work that is no longer owed is done, unless it has made no step. It may then be owed again, with its stall.
        for work in Vec::from_iter(self.watches.keys().copied().filter(|work| !self.owed.contains(work))) {
            self.end_if_overdue(scene, work, End::Resumed(None));
            match self.watches.get_mut(&work) {
                Some(watch) if !watch.has_stepped && !watch.clock.stalled().is_zero() => {
                    watch.clock.run(now, now, Duration::ZERO)
                }
                _ => _ = self.watches.remove(&work),
            }
        }
        for work in self.owed.clone() {
            self.run_clock(scene, work);
            if !self.has_overtime || self.is_stuck(work) {
                self.end_if_overdue(scene, work, End::Open);
            }
        }
    }

    /// Whether something may have interrupted the reader of a leg, or of a region's indexes, at the time `since` or later.
    pub(crate) fn may_interrupt(
        &self,
        scene: Scene<'_>,
        leg: Option<LegId>,
        region: RegionId,
        since: Duration,
    ) -> bool {
        let needs = self.needs(scene, leg.map_or(Work::Indexes(region), |leg| Work::Round(leg, region)));
        let (timers, is_slow) = (&self.health.timers, self.health.machines.commit > PROMPT_COMMIT);
        let has_fault = self.health.of_machines(scene.now).any(|fault| fault.end >= since);
        let has_excuse = needs.excuse(scene, &self.health).is_some_and(|excuse| excuse.until >= since);
        has_fault || has_excuse || is_slow || timers.is_cramped || timers.has_small_buffers
    }

    /// Follows an input that the scene has received.
    pub(crate) fn follow(&mut self, scene: Scene<'_>, input: Input<'_>) {
        let now = scene.now;
        if let Input::Event(node, event) = input {
            self.health.follow(scene.model, now, node, event);
            self.follow_contention(scene, event);
            for work in self.upkeep.follow(scene, &self.health, node, event).into_iter().map(Work::Upkeep) {
                if self.watches.contains_key(&work) {
                    self.count_step(scene, work);
                    self.step(scene, work);
                }
            }
            if scene.model.log.new_entry(event).is_some_and(|entry| entry.region == RegionId::META) {
                self.follow_limits(scene);
            } else if let Event::ProcedureStep { .. } = event {
                self.step_definitions(scene);
            } else if let Event::RegionRecovered { .. } = event {
                self.health.touch(Part::Cluster, Cause::Members, now, now);
            } else if let Event::ReplicaLost { .. } = event {
                // Its node no longer owes its opening or its repair.
                let skip = self.is_off(scene).unwrap_or(Skip::Unavailable);
                self.checks.excused(STALLS, skip);
            }
        }
        for work in self.tracker.follow(scene, input) {
            self.count_step(scene, work);
            self.step(scene, work);

            // A batch may wait for the backlog of its view. With little memory, it may wait for any other batch.
            let is_cramped = self.health.timers.is_cramped && work.destination().is_some();
            let has_waited = |other: &Work| match (work, other.destination()) {
                (Work::Backlog(region), Some(view)) => view == region.table(),
                (Work::Indexes(_), Some(_)) => self.health.timers.is_cramped,
                // A wait for a sink also lasts while an audit corrects keys, which have no marks.
                (Work::Sink(sink), _) => {
                    let awaited = self.statement_of(*other).and_then(Statement::awaited_sink);
                    awaited.is_some() && awaited == scene.model.name(sink.0)
                }
                _ => is_cramped && (other.destination().is_some() || matches!(other, Work::Indexes(_))),
            };
            for other in Vec::from_iter(self.owed.iter().copied().filter(has_waited)) {
                self.step(scene, other);
            }
        }
    }

    /// The client on `host` sends a statement, to the node `gateway` or through its own frontend.
    pub(crate) fn begin_statement(
        &mut self,
        scene: Scene<'_>,
        client: &str,
        what: Sent,
        (host, gateway): (NodeId, Option<NodeId>),
    ) -> Waiting {
        let mut statement = Statement::new(client, what, scene.now, host, gateway);
        statement.earlier = scene.meta.procedures().map(|procedure| procedure.id).collect();
        let mut watch = Watch::new(scene.now);
        if !self.failed.is_empty()
            && let Some((_, earlier)) = self.failed.get(statement.class())
        {
            watch.clock.inherit(&earlier.clock);
            watch.election = earlier.election;
        }
        let waiting = self.statements.begin(statement);
        self.watches.insert(Work::Statement(waiting.number()), watch);
        waiting
    }

    /// A port has refused the client of the statement, and other clients may hold all its connections.
    pub(crate) fn crowd_out(&mut self, waiting: &Waiting, now: Duration) {
        self.statements.crowd_out(waiting.number(), now);
    }

    pub(crate) fn end_statement(&mut self, scene: Scene<'_>, waiting: Waiting, has_succeeded: bool) {
        let work = Work::Statement(waiting.number());
        self.count_step(scene, work);
        self.end_if_overdue(scene, work, if has_succeeded { End::Resumed(None) } else { End::Refusal });
        let Some(statement) = self.statements.end(waiting.number(), scene.now, has_succeeded) else { return };

        // A client with a short timeout meets one stall in many statements. Beside a fault, each needs the time for a retry.
        let is_calm = || self.health.of_machines(scene.now).all(|fault| fault.end < statement.sent);
        let has_waited_in_vain =
            !has_succeeded && (scene.now - statement.sent >= self.health.timers.retry || is_calm());
        match self.watches.remove(&work).filter(|watch| !watch.clock.stalled().is_zero()) {
            Some(watch) if has_waited_in_vain => _ = self.failed.insert(statement.class().clone(), (statement, watch)),
            _ if !has_succeeded => {}
            _ => self.failed.retain(|class, (failed, _)| class != statement.class() || !statement.repeats(failed)),
        }
    }

    /// The run stops to poll its steps, so their statements can get no answer.
    pub(crate) fn abandon_statements(&mut self, scene: Scene<'_>) {
        for number in Vec::from_iter(self.statements.awaited_since(Duration::MAX)) {
            self.end_if_overdue(scene, Work::Statement(number), End::Open);
            self.statements.end(number, scene.now, false);
            self.watches.remove(&Work::Statement(number));
        }
    }

    /// The run ends, and so does each stall.
    pub(crate) fn close(&mut self, scene: Scene<'_>) {
        let owed = BTreeSet::from_iter(self.owed_beside_statements(scene));
        for work in Vec::from_iter(self.watches.keys().copied()) {
            let is_owed = owed.contains(&work) || matches!(work, Work::Statement(_));
            self.end_if_overdue(scene, work, if is_owed { End::Open } else { End::Resumed(None) });
        }
    }

    /// The stalls that were found since the last call.
    pub(crate) fn take_findings(&mut self) -> Vec<Finding> {
        std::mem::take(&mut self.findings)
    }

    fn is_off(&self, scene: Scene<'_>) -> Option<Skip> {
        self.disabled.or(scene.model.lacks_history.then_some(Skip::NoHistory))
    }

    fn owed_beside_statements(&self, scene: Scene<'_>) -> impl Iterator<Item = Work> + use<> {
        upkeep::owed(scene, &self.health).into_iter().map(Work::Upkeep).chain(self.tracker.owed(scene))
    }

    fn is_stuck(&self, work: Work) -> bool {
        let (stalled, bound) = (self.watches[&work].clock.stalled(), self.health.timers.bound());
        stalled > bound && Overrun::of_time("", stalled, bound).is_stuck()
    }

    fn run_clock(&mut self, scene: Scene<'_>, work: Work) {
        let needs = self.needs(scene, work);
        let excuse = needs.excuse(scene, &self.health);
        let watch = self.watches.entry(work).or_insert_with(|| Watch::new(scene.now));
        let before = watch.clock.stalled();
        let fault = excuse.filter(|excuse| excuse.cause.stretches_timeouts());
        let backoff = fault.map_or(Duration::ZERO, |fault| fault.until.saturating_sub(watch.clock.since));
        let allowance = needs.allowance + backoff.min(needs.backoff_max);
        if matches!(work, Work::Upkeep(_)) && fault.is_some_and(|fault| fault.until >= scene.now) {
            // A fault that hits only an attempt starts another backoff each time.
            watch.clock.interrupt();
        }
        watch.clock.run(scene.now, excuse.map_or(Duration::ZERO, |excuse| excuse.end), allowance);
        if let Some(excuse) = excuse {
            // After a leader change the work no longer needs the sick part, but a request to it may be in flight.
            watch.clock.hold(excuse.end.min(excuse.until + self.health.timers.retry));
        }
        watch.has_stepped = false;
        watch.skip = excuse.filter(|excuse| excuse.until >= scene.now).map(|excuse| excuse.cause.skip());
        if before.is_zero() {
            let elections = needs.regions.iter().filter_map(|id| Some((*id, scene.model.leaders.of(*id)?.election)));
            watch.election = elections.max_by_key(|(_, election)| election.at).or(watch.election);
        }
    }

    /// Counts a step as checked if a stall would now be noticed.
    fn count_step(&mut self, scene: Scene<'_>, work: Work) {
        let skip = self.is_off(scene).or_else(|| {
            // A whole fill may pass between two samples.
            if !work.is_of_a_fill() {
                return self.watches.get(&work).and_then(|watch| watch.skip);
            }
            let excuse = self.needs(scene, work).excuse(scene, &self.health);
            excuse.filter(|excuse| excuse.until >= scene.now).map(|excuse| excuse.cause.skip())
        });
        self.checks.count(STALLS, skip.map_or(Ok(()), Err), 1);
    }

    fn step(&mut self, scene: Scene<'_>, work: Work) {
        self.end_if_overdue(scene, work, End::Resumed(None));
        let watch = self.watches.entry(work).or_insert_with(|| Watch::new(scene.now));
        watch.clock.step(scene.now);
        watch.has_stepped = true;
    }

    fn statement_of(&self, work: Work) -> Option<&Statement> {
        if let Work::Statement(number) = work { self.statements.get(number) } else { None }
    }

    /// Reports the stall of `work` and forgets it, if it has exceeded the bound.
    fn end_if_overdue(&mut self, scene: Scene<'_>, work: Work, mut end: End) {
        let bound = self.health.timers.bound();
        let is_overdue = self.watches.get(&work).is_some_and(|watch| watch.clock.stalled() > bound);
        if !is_overdue || self.is_off(scene).is_some() {
            return;
        }
        if let End::Resumed(cause) = &mut end {
            *cause = self.needs(scene, work).excuse(scene, &self.health).filter(|excuse| excuse.end >= scene.now);
        }
        let Watch { clock, election, .. } = self.watches.remove(&work).expect("it is overdue");
        let statement = self.statement_of(work);
        let name = name_of(scene, work, statement);
        let (since, has_crept, until, stalled) = (clock.since, clock.has_crept, scene.now, clock.stalled());
        self.findings.push(Finding { work, name, since, until, has_crept, stalled, bound, election, end });
    }

    /// Writes may wait for each other, and with small buffers for a flush.
    fn follow_contention(&mut self, scene: Scene<'_>, event: &Event) {
        let region = match *event {
            Event::WriteConflict { region, .. } | Event::RowsLocked { region, .. } => region,
            Event::WriteStalled { region, .. }
            | Event::WriteResumed { region, .. }
            | Event::WriteRejected { region, .. }
                if self.health.timers.has_small_buffers =>
            {
                region
            }
            _ => return,
        };
        self.health.touch(Part::Writes(region.table()), Cause::Contention, scene.now, scene.now);
    }

    /// A step of any procedure is a step of each statement that waits for one.
    fn step_definitions(&mut self, scene: Scene<'_>) {
        let is_definition = |work: &Work| {
            let Work::Statement(number) = work else { return false };
            self.statements.get(*number).is_some_and(|one| matches!(one.class(), Class::Definition { .. }))
        };
        for work in Vec::from_iter(self.owed.iter().copied().filter(is_definition)) {
            self.step(scene, work);
        }
    }

    /// A new entry of meta may set a rate limit.
    fn follow_limits(&mut self, scene: Scene<'_>) {
        let views = scene.meta.views().filter(|(_, view)| view.rate_limit.is_some()).map(|(table, _)| table);
        let tables =
            scene.meta.tables().filter(|table| table.schema.indexes().iter().any(|one| one.rate_limit.is_some()));
        self.limited.extend(views.chain(tables).map(|table| table.id));
        self.limited.extend(scene.meta.splits().iter().filter(|(_, job)| job.rate_limit.is_some()).map(|(id, _)| *id));
    }
}
