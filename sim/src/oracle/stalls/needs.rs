//! What each piece of work needs, and how long one of its steps may take. Pure.
//!
//! That time is the step's *allowance*, and only the time beyond it counts toward a stall. The allowance is the time of
//! 20 commits, and 2 s more under a rate limit. Each running node with a fault adds `rpc_timeout_ms` and `retry_max_ms`,
//! because a request may try that node first.
//!
//! With a small `fill_buffer_bytes` or `rpc_window`, unrelated work competes for memory or for a connection. A fault of
//! any region then excuses all work.

use std::collections::BTreeSet;
use std::time::Duration;

use engine::catalog::TableDef;
use engine::meta::split::Stage;
use engine::meta::view::{View, ViewState};
use engine::types::{LegId, NodeId, RegionId, ReplicaId, TableId};

use super::health::{Cause, Excuse, Health, Part, latest};
use super::statements::{Class, Statement};
use super::work::{Scene, Work};
use super::{SAMPLE_PERIOD, Stalls};
use crate::facts::rows::RegionModel;
use crate::oracle::fills::legs_of;

/// The commits that one step may wait for, with those of other work in its regions.
const COMMITS_OF_A_STEP: u32 = 20;

/// A page has at most a second of the rate limit, and a changed row may count as two.
const PAGE_AT_THE_LIMIT: Duration = Duration::from_secs(2);

/// Meta frees a name only when the lease of each node that has missed the news is over.
const LEASE: Duration = Duration::from_secs(10);

#[derive(Clone, Default)]
pub(super) struct Needs {
    /// Their leaders must also reach each other.
    pub regions: BTreeSet<RegionId>,
    pub parts: Vec<Part>,
    /// The hosts that send or receive its requests, apart from those leaders.
    pub senders: Vec<NodeId>,
    /// These replicas must run.
    pub replicas: Vec<ReplicaId>,
    /// A replica of this region must be able to win an election.
    pub electorate: Option<RegionId>,
    /// It needs every node, link and replica.
    has_all_machines: bool,
    /// Why the work must wait, although its parts may be well.
    waits: Option<Cause>,
    /// The time that a step may take.
    pub allowance: Duration,
    /// A step may also wait for a backoff that has doubled during a fault, up to this length.
    pub backoff_max: Duration,
}

impl Needs {
    /// The reason for a wait that ends last.
    pub(crate) fn excuse(&self, scene: Scene<'_>, health: &Health) -> Option<Excuse> {
        let now = scene.now;
        let mut excuses = vec![health.of_part(Part::Cluster, now)];
        excuses.extend(self.waits.map(|cause| Some(health.present(Part::Cluster, cause, now))));
        excuses.extend(self.parts.iter().map(|part| health.of_part(*part, now)));
        excuses.extend(self.replicas.iter().map(|replica| health.of_replica(*replica, now)));
        excuses.extend(self.electorate.map(|region| health.of_candidates(scene.model, region, now)));
        if self.has_all_machines {
            let is_member =
                |one: &Excuse| !matches!(one.part, Part::Node(node) if !health.machines.members.contains(&node));
            excuses.extend(health.of_machines(now).filter(is_member).map(Some));
            let replicas = scene.meta.regions().flat_map(|def| def.replicas.keys());
            let founders = scene.model.replicas.of_region(RegionId::META).into_iter().map(|(_, replica)| replica);
            excuses.extend(replicas.copied().chain(founders).map(|replica| health.of_replica(replica, now)));
        }
        if health.timers.is_cramped {
            excuses.extend(health.of_readers(now));
        }

        let mut hosts = BTreeSet::from_iter(self.senders.iter().copied());
        for region in &self.regions {
            let (leader, excuse) = health.of_region(scene.model, *region, now);
            hosts.extend(leader);
            excuses.push(excuse);
        }
        for (from, to) in hosts.iter().flat_map(|from| hosts.range(from..).map(move |to| (*from, *to))) {
            excuses.push(health.of_peer(from, to, now));
        }
        latest(excuses)
    }

    pub(super) fn add_table(&mut self, table: &TableDef) {
        self.regions.extend(table.regions.iter().map(|def| def.id));
    }

    pub(super) fn wait_if(&mut self, must_wait: bool, cause: Cause) {
        if must_wait {
            self.waits.get_or_insert(cause);
        }
    }
}

impl Stalls {
    pub(super) fn needs(&self, scene: Scene<'_>, work: Work) -> Needs {
        let timers = &self.health.timers;
        let step = COMMITS_OF_A_STEP * self.health.machines.commit;
        let mut needs = Needs { allowance: step, ..Needs::default() };
        let table = |id: TableId| scene.meta.table_by_id(id).or(scene.model.table(id));
        match work {
            Work::Upkeep(upkeep) => self.add_upkeep(scene, upkeep, &mut needs),
            Work::Backlog(region) => _ = needs.regions.insert(region),
            Work::Round(leg, feeder) | Work::Follow(leg, feeder) => self.add_leg(scene, work, leg, feeder, &mut needs),
            Work::Indexes(region) => {
                needs.regions.insert(region);
                needs.parts.extend([Part::Reader(region.table(), region), Part::Writes(region.table())]);
                let schema = scene.model.region(region).and_then(|rows| Some((rows, rows.newest()?)));
                if let Some((rows, schema)) = schema {
                    let mut open = schema.indexes().iter().filter(|index| !rows.has_ended_fill(index.id)).peekable();
                    needs.wait_if(open.peek().is_some() && open.all(|index| index.is_paused), Cause::Pause);
                }
                needs.allowance += self.page_time(region.table());
            }
            Work::Ready(id, index) => {
                needs.regions.insert(RegionId::META);
                needs.wait_if(is_changing(scene, id), Cause::OtherWork);
                if let Some(table) = table(id) {
                    needs.add_table(table);
                    if index.is_none() {
                        needs.wait_if(scene.views.is_in_error(table), Cause::OtherWork);
                        self.add_inputs(scene, table, &mut needs);
                    }
                }
                // Meta polls the regions, and tries one replica after another.
                needs.allowance += timers.retry;
            }
            Work::Split(id) => {
                // It creates replicas, and a lasting fault of their nodes ends it.
                needs.has_all_machines = true;
                needs.regions.insert(RegionId::META);
                needs.parts.push(Part::Writes(id));
                table(id).into_iter().for_each(|table| needs.add_table(table));
                self.add_siblings(scene, id, &mut needs);
                let is_pinned = |region: &RegionId| scene.model.region(*region).is_some_and(RegionModel::has_named_pin);
                needs.wait_if(needs.regions.iter().any(is_pinned), Cause::Hold);
                needs.allowance += step * needs.regions.len() as u32 + timers.retry + self.page_time(id);
            }
            Work::Source(id, _) => {
                // Its leader asks meta for the other regions.
                needs.regions.insert(RegionId::META);
                needs.parts.extend([Part::Brokers, Part::Writes(id)]);
                needs.wait_if(is_changing(scene, id), Cause::OtherWork);
                table(id).into_iter().for_each(|table| needs.add_table(table));
                needs.allowance += timers.poll + timers.slowdown;
            }
            Work::Sink(id) => {
                needs.parts.push(Part::Brokers);
                needs.wait_if(scene.views.is_outdated(id), Cause::OtherWork);
                self.add_tables(scene, Vec::from_iter(table(id)), &mut needs);
                needs.allowance += step + timers.sink_interval;
            }
            Work::Statement(number) => {
                if let Some(statement) = self.statements.get(number) {
                    self.add_statement(scene, statement, &mut needs);
                }
            }
        }

        if !work.is_of_a_fill() {
            // Such work comes and goes, so a sample may count a moment in which none was owed.
            needs.allowance += SAMPLE_PERIOD;
        }
        if timers.is_cramped && needs.regions.is_empty() {
            // Its requests may wait for a slot until those of a sick region time out.
            needs.allowance += 2 * timers.retry;
        } else if timers.is_cramped {
            needs.regions.extend(scene.meta.regions().map(|def| def.id));
        }
        if !needs.regions.is_disjoint(&self.health.moved) {
            needs.regions.insert(RegionId::META);
        }
        needs.allowance += self.detours(scene.now) * timers.retry;
        needs
    }

    fn add_leg(&self, scene: Scene<'_>, work: Work, leg: LegId, feeder: RegionId, needs: &mut Needs) {
        needs.regions.insert(feeder);
        needs.parts.extend([Part::Reader(leg.view, feeder), Part::Writes(leg.view)]);
        scene.model.table(leg.view).into_iter().for_each(|view| needs.add_table(view));
        needs.wait_if(view_of(scene, leg.view).is_some_and(|view| view.is_paused), Cause::Pause);
        if leg.view == feeder.table() {
            self.add_siblings(scene, leg.view, needs);
        }
        // A leg starts no round during a seal, and an inherited one asks its parent.
        needs.wait_if(is_sealed(scene, feeder.table()), Cause::OtherWork);
        needs
            .regions
            .extend(scene.model.birth(feeder).filter(|_| matches!(work, Work::Round(..))).map(|birth| birth.parent));
        needs.wait_if(is_changing(scene, leg.view) || self.tracker.failed.contains(&feeder.table()), Cause::OtherWork);
        if matches!(work, Work::Round(..)) {
            needs.allowance += self.page_time(leg.view);
            return;
        }

        // A cut or a check stops the leg at a sequence.
        let timers = &self.health.timers;
        let done = scene.fills.done(leg, feeder);
        let mut holds = self.tracker.holds.get(&feeder).into_iter().flatten();
        let is_held = holds.any(|(upto, at)| done >= Some(*upto) && scene.now < *at + timers.statement);
        needs.wait_if(is_held || self.statements.may_freeze_views(scene.now, timers.statement), Cause::Hold);
        needs.allowance += timers.advance;
    }

    fn add_siblings(&self, scene: Scene<'_>, table: TableId, needs: &mut Needs) {
        let Some((_, work)) = scene.meta.running_split(table) else { return };
        needs.regions.extend(work.siblings.iter().map(|def| def.id));
        needs.wait_if(work.is_paused, Cause::Pause);
    }

    fn add_statement(&self, scene: Scene<'_>, statement: &Statement, needs: &mut Needs) {
        let timers = &self.health.timers;
        needs.senders.extend(statement.gateway.or(Some(statement.host)));
        needs.wait_if(statement.crowded_out.is_some_and(|at| scene.now < at + timers.retry), Cause::OtherWork);
        if let Some(gateway) = statement.gateway {
            // Nothing sends the statement again if its own connection is dead. A restarted node resets the connection.
            let crash = self.health.of_part(Part::Node(gateway), scene.now);
            needs.wait_if(crash.is_some_and(|fault| fault.until >= statement.sent), Cause::Network);
            let cut =
                [Part::link(statement.host, gateway), Part::Cluster].map(|part| self.health.of_part(part, scene.now));
            let answered = self.statements.last_answered(statement.host, gateway);
            needs.wait_if(latest(cut).is_some_and(|fault| fault.until >= answered), Cause::Network);
        }

        let named = |names: &[String]| Vec::from_iter(names.iter().filter_map(|name| scene.meta.table(name)));
        let tables = match statement.class() {
            Class::Rows { tables, .. } => named(tables),
            Class::Wait { .. } | Class::Catalog | Class::Definition { .. } | Class::Unbounded => {
                scene.meta.tables().collect()
            }
        };
        let regions = tables.iter().flat_map(|table| &table.regions);
        let rows: u64 = regions.map(|def| scene.fills.sequence(def.id).0).sum();
        let pieces = |size: Option<u64>| u32::try_from(1 + rows / size.unwrap_or(1).max(1)).unwrap_or(u32::MAX);
        match statement.class() {
            Class::Rows { tables: names, is_write } => {
                // A table that is being created or dropped is not in the catalog.
                needs.wait_if(tables.len() < names.len(), Cause::OtherWork);
                needs.allowance += (4 * self.health.machines.commit).saturating_mul(pieces(timers.page_rows));
                if *is_write {
                    needs.parts.extend(tables.iter().map(|table| Part::Writes(table.id)));
                    needs.allowance +=
                        (4 * self.health.machines.commit + timers.slowdown).saturating_mul(pieces(timers.write_rows));
                }
                self.add_tables(scene, tables, needs);
            }
            Class::Wait { needs_topics } => {
                if *needs_topics {
                    // After a loss at a broker, or with hidden rows, such a wait may rightly never end.
                    needs.wait_if(self.health.of_part(Part::Brokers, scene.now).is_some(), Cause::Broker);
                    needs.wait_if(scene.sinks.may_hide_rows(), Cause::OtherWork);
                    needs.wait_if(!tables.iter().all(|table| is_level_with_its_topic(scene, table)), Cause::OtherWork);
                    needs.allowance += timers.poll + timers.sink_interval;
                }
                let has_open_index = |table: &&TableDef| table.indexes.values().any(|index| !index.is_ready);
                needs.wait_if(tables.iter().any(has_open_index), Cause::OtherWork);
                needs.wait_if(scene.meta.siblings().next().is_some(), Cause::OtherWork);
                // WAIT FOR also waits for the switch to a successor, which has its own clock.
                needs.wait_if(tables.iter().any(|table| scene.meta.successor(table.id).is_some()), Cause::OtherWork);
                self.add_tables(scene, tables, needs);
            }
            Class::Catalog => {
                needs.has_all_machines = true;
                needs.regions.insert(RegionId::META);
            }
            Class::Definition { is_new_table } => {
                // An ALTER asks the brokers of the table's sinks.
                needs.parts.push(Part::Brokers);
                needs.has_all_machines = true;
                needs.regions.extend(scene.meta.regions().map(|def| def.id).chain([RegionId::META]));
                let mut open = scene.meta.procedures();
                let is_queued = open.any(|one| one.state.moves().is_some() || statement.earlier.contains(&one.id));
                needs.wait_if(is_queued, Cause::OtherWork);
                let made = scene.meta.procedures().filter_map(|procedure| procedure.subject.table());
                needs.allowance *= 1 + made.map(|table| table.regions.len() as u32).sum::<u32>();
                if !is_new_table
                    && self.health.of_machines(scene.now).any(|fault| fault.until + LEASE >= statement.sent)
                {
                    needs.allowance += LEASE;
                }
            }
            Class::Unbounded => needs.waits = Some(Cause::OtherWork),
        }
    }

    /// The work reads these tables through the catalog. It may need a cut of the views among them.
    fn add_tables(&self, scene: Scene<'_>, tables: Vec<&TableDef>, needs: &mut Needs) {
        needs.regions.insert(RegionId::META);
        for table in &tables {
            self.add_serving(scene, table, needs);
            self.add_inputs(scene, table, needs);
        }
        if tables.iter().any(|table| table.view.is_some()) {
            needs.allowance += self.health.timers.usual_lag();
        }
    }

    /// The work waits until `top` has caught up with all that it reads.
    pub(super) fn add_inputs(&self, scene: Scene<'_>, top: &TableDef, needs: &mut Needs) {
        for table in scene.model.with_feeders(vec![top]) {
            if table.id != top.id {
                self.add_serving(scene, table, needs);
            }
            needs.wait_if(view_of(scene, table.id).is_some_and(|view| view.is_paused), Cause::Pause);
            let lags = legs_of(scene.model, table).into_iter().any(|(leg, feeder)| self.lags(scene, leg, feeder));
            needs.wait_if(lags, Cause::OtherWork);
        }
    }

    fn add_serving(&self, scene: Scene<'_>, table: &TableDef, needs: &mut Needs) {
        needs.add_table(table);
        needs.wait_if(is_changing(scene, table.id), Cause::OtherWork);
        if table.view.is_some() {
            let is_ready = view_of(scene, table.id).is_some_and(|view| view.state == ViewState::Ready);
            let is_broken = self.tracker.failed.contains(&table.id) || scene.model.is_doomed(table.id);
            let has_backlog = table.regions.iter().any(|def| self.owed.contains(&Work::Backlog(def.id)));
            let is_closed = scene.meta.may_be_closed(table.id) || scene.views.is_in_error(table);
            needs.wait_if(!is_ready || is_broken || has_backlog || is_closed, Cause::OtherWork);
        }
    }

    /// Whether a live leg lacks a write that is older than the usual lag. That leg has its own clock.
    fn lags(&self, scene: Scene<'_>, leg: LegId, feeder: RegionId) -> bool {
        let Some(done) = scene.fills.done(leg, feeder) else { return false };
        let lacking = scene.model.log.entries(feeder).rev().take_while(|entry| entry.sequence > done);
        lacking.into_iter().any(|entry| entry.at + self.health.timers.usual_lag() < scene.now)
    }

    /// The wait of a rate limit. A reader finishes its wait under a limit that has been lifted since.
    fn page_time(&self, table: TableId) -> Duration {
        if self.limited.contains(&table) { PAGE_AT_THE_LIMIT } else { Duration::ZERO }
    }

    /// The requests that may time out at a sick node or link before they find the leader. A dead node is soon avoided.
    fn detours(&self, now: Duration) -> u32 {
        let faults =
            Vec::from_iter(self.health.of_machines(now).filter(|one| one.end > now && one.cause != Cause::Down));
        let nodes = faults.iter().filter(|fault| matches!(fault.part, Part::Node(_))).count();
        nodes as u32 + u32::from(faults.len() > nodes) + u32::from(self.health.machines.is_lossy)
    }
}

pub(super) fn view_of(scene: Scene<'_>, id: TableId) -> Option<&View> {
    scene.meta.views().find(|(table, _)| table.id == id).map(|(_, view)| view)
}

/// False for a source or a sink that has work to do, or that does not run.
fn is_level_with_its_topic(scene: Scene<'_>, table: &TableDef) -> bool {
    let is_read = table.schema.source().is_none() || scene.sources.has_read_its_topic(table);
    let is_written = table.schema.sink().is_none() || scene.sinks.keys_to_send(table.id) == Some(0);
    is_read && is_written
}

/// Whether a procedure alters, controls or drops the table. It may need nodes that the work itself does not need.
fn is_changing(scene: Scene<'_>, table: TableId) -> bool {
    let mut own = scene.meta.procedures().filter(|one| one.subject.id() == table && one.state.moves().is_none());
    own.any(|one| !["fill_view", "create_index", "split_table"].contains(&one.kind())) || is_sealed(scene, table)
}

/// Whether a split may have closed a region of the table. A seal that has timed out ends in the step of the settings.
fn is_sealed(scene: Scene<'_>, table: TableId) -> bool {
    let mut own = scene.meta.procedures().filter(|one| one.subject.id() == table);
    scene.meta.splits().get(&table).is_some_and(|job| {
        own.any(|one| match one.state.split() {
            Some(work) => work.stage == Stage::Sealing || work.stage == Stage::Attaching && work.timeouts > 0,
            None => one.id == job.id,
        })
    })
}
