//! Carries out a scenario's [ending](crate::scenario::ending).
//!
//! A wrong manifest or a stale copy does no harm until something reads it. Each step makes the engine use such state,
//! and the usual oracles check the result. The steps that keep a fault ask what each region is
//! [owed](crate::oracle::owed). The account of checks says which steps ran, and each region's excuse.

mod damage;
mod holdings;
mod judge;
mod lasting;
mod leftovers;
mod logs;
mod majority;
mod operator;
mod reuse;
mod sick;
mod space;
mod statements;
mod survey;
#[cfg(test)]
mod tests;
mod work;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::catalog::TableDef;
use engine::protocol::RegionRequest;
use engine::types::{LogId, NodeId, RegionId, ReplicaId, TableId};
use futures::future::try_join_all;

pub(super) use self::operator::Catalog;
use super::clients::{Clients, quoted};
use super::cluster::Cluster;
use super::deadline::{ATTEMPT, Deadline};
use super::hub::{Hub, now};
use super::inject::Injector;
use super::probes::{self, Versions};
use super::steps::Failed;
use super::{calm, script};
use crate::oracle::leaks::space::Bound;
use crate::oracle::{LIVENESS, PROGRESS, excuse};
use crate::outcome::Outcome;
use crate::outcome::account::Skip;
use crate::outcome::cause::Cause;
use crate::outcome::overrun::Overrun;
use crate::plan::Plan;
use crate::scenario::Step;
use crate::scenario::ending::{self, Ending};

/// The timeout of a request that needs no disk.
const ASK: Duration = Duration::from_secs(5);

/// The interval at which a step checks what it waits for.
const POLL: Duration = Duration::from_millis(25);

/// An ending may store a row this many times: in the log, an index, a view, a snapshot and a compaction's output.
const COPIES: u64 = 8;

/// A simulated disk is in the worker's memory, so an ending fills no more of it than this.
const DISK_BYTES_MAX: u64 = 512 << 20;

/// How a step ended. The inner error says why it was skipped.
type Ran = Result<Result<(), Skip>, Failed>;

/// The ending of one run.
pub(super) struct Finale {
    cluster: Cluster,
    clients: Clients,
    injector: Injector,
    hub: Hub,
    /// The running step and the number of its draws. They name the next draw, so no step changes those of another.
    turn: Cell<(Ending, u64)>,
    /// Replaces the usual time of an attempt while work is demanded beside faults.
    bound: Cell<Option<Duration>>,
    /// The tables that need a sick node for a majority, and the views that read them. No work is demanded of those.
    excused: RefCell<BTreeSet<TableId>>,
    /// The entry that each replica of a region must have, to count as healed.
    goals: RefCell<BTreeMap<RegionId, LogId>>,
    /// The replicas on sick disks whose last read has failed.
    unreadable: RefCell<BTreeSet<ReplicaId>>,
    /// What the reads of damaged replicas have shown, while regions must heal.
    readings: RefCell<damage::Readings>,
    /// The scenario expects no failure.
    is_to_pass: bool,
    /// The scenario has the ending `outlast`, which may cut its steps short.
    outlasts: bool,
    /// The running step has outlasted its bound beside an outage, and is in overtime.
    has_overdue_step: Cell<bool>,
    /// The best verdict on each region so far, by the part of the account that counts it.
    judged: RefCell<BTreeMap<&'static str, judge::Verdicts>>,
}

impl Finale {
    pub(super) fn new(cluster: Cluster, clients: Clients, injector: Injector, plan: &Plan) -> Finale {
        Finale {
            hub: clients.hub().clone(),
            cluster,
            clients,
            injector,
            turn: Cell::new((Ending::Idle, 0)),
            bound: Cell::new(None),
            excused: RefCell::default(),
            goals: RefCell::default(),
            unreadable: RefCell::default(),
            readings: RefCell::default(),
            is_to_pass: plan.expect.outcome == Outcome::Pass,
            outlasts: ending::of(&plan.steps).contains(&Ending::Outlast),
            has_overdue_step: Cell::new(false),
            judged: RefCell::default(),
        }
    }

    /// Runs the steps that keep the scenario's faults. The calm follows.
    pub(super) async fn before_calm(&self, plan: &Plan) -> Result<(), Failed> {
        // A row would change what the scenario's own queries return.
        let writes = plan.expect.result.is_empty() && plan.expect.holds.is_empty();
        for (step, part) in ending::steps(&plan.steps).into_iter().filter(|(_, part)| part.is_before_calm()) {
            self.begin(step, part);
            let ended = match self.why_nothing_is_owed() {
                Some(skip) => Ok(Err(skip)),
                None if part == Ending::Outlast => self.outlast_own_faults(plan, step, writes).await,
                None if part == Ending::LoseAnother => self.lose_another(writes).await,
                None => self.faults_stay(writes).await,
            };
            self.end(step, part, ended)?;
        }
        Ok(())
    }

    /// Judges the cluster after the calm, in a run whose steps were cut short.
    pub(super) async fn after_blocked_steps(&self) -> Result<(), Failed> {
        if self.why_nothing_is_owed().is_none() {
            let _ = self.judge(false, self.demand(work::Work::Read)).await?;
        }
        Ok(())
    }

    /// Runs all other steps. The cluster has converged and has passed the scenario's checks.
    pub(super) async fn after_checks(&self, plan: &Plan) -> Result<(), Failed> {
        let mut steps = ending::steps(&plan.steps);
        steps.retain(|(_, part)| !part.is_before_calm());

        if let Some(skip) = self.why_nothing_is_owed() {
            return steps.into_iter().try_for_each(|(step, part)| self.end(step, part, Ok(Err(skip))));
        }
        // The other steps are followed by a check of every replica, which such damage would fail.
        if let Some(skip) = self.injector.excuse_for_restart() {
            for (step, part) in steps {
                self.begin(step, part);
                let ran = if part == Ending::Settle { self.step(part).await } else { Ok(Err(skip)) };
                self.end(step, part, ran)?;
            }
            return Ok(());
        }
        if !self.fits_in_memory() {
            let adds_rows = |part| !matches!(part, Ending::Idle | Ending::Settle | Ending::Drop);
            for (step, part) in steps.extract_if(.., |(_, part)| adds_rows(*part)) {
                self.end(step, part, Ok(Err(Skip::NoRoom)))?;
            }
        }

        self.check_space(Bound::AtRest).await?;
        let mut is_checked = true;
        for (step, part) in steps {
            self.begin(step, part);
            // These steps destroy the evidence: wrong rows, or what a process has leaked.
            if !is_checked
                && matches!(
                    part,
                    Ending::LoseMajority | Ending::Rebuild | Ending::Reuse | Ending::Retract | Ending::Drop
                )
            {
                self.check_rows().await?;
            }
            if matches!(
                part,
                Ending::LoseMinority
                    | Ending::SickMinority
                    | Ending::LoseMajority
                    | Ending::Restart
                    | Ending::Rebuild
                    | Ending::Drop
            ) {
                self.check_leaks().await;
            }
            let ended = self.step(part).await;
            is_checked &= matches!(part, Ending::Idle | Ending::Settle);
            self.end(step, part, ended)?;
        }

        if !is_checked {
            self.check_rows().await?;
            self.check_space(Bound::AtRest).await?;
        }
        self.check_leaks().await;
        Ok(())
    }

    async fn check_rows(&self) -> Result<(), Failed> {
        calm::check_replicas(&self.cluster, &self.hub, Versions::One).await;
        self.resend("a read of all rows", async |_| self.clients.audit().await).await.map(drop)
    }

    async fn step(&self, part: Ending) -> Ran {
        if !matches!(part, Ending::Idle | Ending::Settle) {
            self.make_room();
        }
        let ran = match part {
            Ending::FaultsStay | Ending::Outlast | Ending::LoseAnother | Ending::Idle => return Ok(Ok(())),
            Ending::Settle => return self.judge(false, self.demand(work::Work::Read)).await,
            Ending::LoseMinority => self.lose_minority().await?,
            Ending::SickMinority => self.sick_minority().await?,
            Ending::LoseMajority => self.lose_majority().await?,
            Ending::Compact => {
                self.compact().await?;
                self.check_space(Bound::Compacted).await.map(Ok)?
            }
            Ending::Restart => {
                self.injector.restart_all(self.draw(3) > 0).await.then_some(()).ok_or(Skip::BeyondRepair)
            }
            Ending::Rebuild => self.rebuild().await?,
            Ending::Lead => self.lead().await.map(Ok)?,
            Ending::Reuse => self.reuse().await?,
            Ending::Retract => self.retract().await.map(Ok)?,
            Ending::Drop => self.drop_all().await.map(Ok)?,
        };
        self.converge().await.map(|()| ran)
    }

    /// A source, view or index that has not caught up, with the tables whose progress it needs.
    fn open_fill(&self) -> Option<(Vec<TableId>, String)> {
        let unready = |table: &TableDef| {
            let mut running = table.schema.indexes().iter().filter(|index| !index.is_paused);
            let index = running.find(|index| table.indexes.get(&index.id).is_some_and(|state| !state.is_ready))?;
            Some((vec![table.id], format!("index {} on {} is not ready", index.name, table.name)))
        };
        let mut state = self.hub.state();
        let excused = self.excused.borrow();
        let index = state.meta.tables().filter(|table| !excused.contains(&table.id)).find_map(unready);
        let is_running =
            |table: &&TableDef| state.meta.running_split(table.id).is_some_and(|(_, work)| !work.is_paused);
        let split = state.meta.tables().filter(|table| !excused.contains(&table.id)).find(is_running);
        let split = split.map(|table| (vec![table.id], format!("table {} is being split", table.name)));
        index.or(split).or_else(|| state.laggard(&excused))
    }

    async fn compact(&self) -> Result<(), Failed> {
        let is_strict = self.draw(4) == 0;
        let replicas = self.nodes().into_iter().flat_map(|node| self.replicas_on(node));
        let compacted = replicas.map(|(node, region, replica)| async move {
            let compact = (region != RegionId::META).then_some(RegionRequest::Compact { is_strict }.to(region));
            for request in std::iter::once(RegionRequest::Flush.to(region)).chain(compact) {
                let what = format!("{} of {region} on {node}", request.name());
                let send = async |within| match self.exists(replica) {
                    true => self.cluster.call(node, request.clone(), within).await.map(drop),
                    false => Ok(()),
                };
                let _ = self.resend(&what, send).await?;
            }
            Ok::<(), Failed>(())
        });
        try_join_all(compacted).await.map(drop)
    }

    /// Gives a node an empty disk. If the cluster cannot do without that node, moves its replicas to others.
    async fn rebuild(&self) -> Ran {
        let nodes = self.nodes();
        let Some(&node) = nodes.get(self.draw(nodes.len())) else { return Ok(Err(Skip::NoSpareNode)) };
        let others = nodes.iter().copied().filter(|other| *other != node).collect();
        let is_spare = self.survey().regions.values().all(|group| group.has_majority_in(&others));
        if is_spare && self.injector.replace_disk(node).await {
            return Ok(Ok(()));
        }
        let mut has_moved = false;
        for (_, region, _) in self.replicas_on(node) {
            let taken = self.hub.state().replicas_of(region);
            let free = nodes.iter().find(|free| taken.iter().all(|(place, _)| place != *free));
            let table = self.hub.state().meta.table_by_id(region.table()).map(|table| quoted(&table.name));
            if let (Some(free), Some(table)) = (free, table) {
                let place = format!("REGION {} FROM NODE {} TO NODE {}", region.number(), node.0, free.0);
                has_moved |= self.execute(&format!("ADMIN MOVE REPLICA OF TABLE {table} {place}")).await?;
            }
        }
        Ok(if has_moved { Ok(()) } else { Err(Skip::NoSpareNode) })
    }

    async fn lead(&self) -> Result<(), Failed> {
        for node in self.nodes() {
            try_join_all(self.replicas_on(node).into_iter().map(|replica| self.elect(replica))).await?;
            self.write().await?;
            self.hub.state().forget_goals();
            self.until(&|| self.hub.state().behind()).await?;
        }
        Ok(())
    }

    /// Asks the leaders of the region to hand over, until the replica has led.
    async fn elect(&self, (node, region, replica): (NodeId, RegionId, ReplicaId)) -> Result<(), Failed> {
        let deadline = Deadline::start(&self.hub);
        let mut again = now();
        loop {
            let leader = self.hub.state().leader(region);
            if leader == Some(node) || !self.exists(replica) {
                return Ok(());
            }
            if self.gives_up(&deadline) {
                return Err(late(format!("replica {replica} of {region} on {node} does not become the leader")));
            }
            if let Some(leader) = leader.filter(|_| now() >= again)
                && probes::apart(&self.cluster, &self.hub, &[region]).await.is_none()
                && self.cluster.call(leader, RegionRequest::Transfer { to: replica }.to(region), ASK).await.is_ok()
            {
                again = now() + Duration::from_millis(self.cluster.options().election_max_ms);
            }
            deadline.pause(POLL).await;
        }
    }

    async fn converge(&self) -> Result<(), Failed> {
        self.hub.state().forget_goals();
        calm::converge(&self.cluster, &self.hub).await
    }

    /// Waits until `open` names nothing.
    async fn until(&self, open: &dyn Fn() -> Option<String>) -> Result<(), Failed> {
        let deadline = Deadline::start(&self.hub);
        while let Some(why) = open() {
            if self.gives_up(&deadline) {
                return Err(late(why));
            }
            deadline.pause(POLL).await;
        }
        Ok(())
    }

    fn begin(&self, step: &Step, part: Ending) {
        script::begun(step.id());
        self.turn.set((part, 0));
        self.hub.note("step", &format!("the ending {part} of {} begins", step.line));
        // Other rows may make a group overflow or divide by zero, and an outage may make a view lag.
        if matches!(
            part,
            Ending::FaultsStay
                | Ending::Outlast
                | Ending::LoseAnother
                | Ending::LoseMinority
                | Ending::SickMinority
                | Ending::LoseMajority
                | Ending::Lead
                | Ending::Reuse
                | Ending::Retract
        ) {
            self.hub.state().oracles.views.allow_failures();
        }
    }

    fn end(&self, step: &Step, part: Ending, ended: Ran) -> Result<(), Failed> {
        let demand = step.demand().expect("an ending is a demand");
        let ran = ended.inspect_err(|_| self.hub.conclude(&demand, false)).map_err(|failed| match failed.cause {
            Cause::Oracle(..) => failed,
            _ => Failed::new(failed.outcome, format!("the ending {part} does not finish: {}", failed.what)),
        })?;
        self.hub.account(&demand, ran);
        let has_run = matches!(ran, Ok(()) | Err(Skip::NoLastingFault));
        self.note(&if has_run { part.to_string() } else { format!("{part} skipped") });
        script::done(step.id());
        Ok(())
    }

    /// Reports one statement or one kind of work of a step.
    fn account(&self, checked: Result<(), Skip>) {
        self.hub.state().checks.count(PROGRESS, checked, 1);
    }

    /// The reasons that cover every region.
    fn why_nothing_is_owed(&self) -> Option<Skip> {
        let state = self.hub.state();
        excuse::progress(&state.truth().disks()).or(state.is_exempt(LIVENESS).then_some(Skip::BeyondRepair))
    }

    fn note(&self, feature: &str) {
        self.hub.note("step", &format!("ending: {feature}"));
        self.hub.state().progress.ending_features.insert(format!("ending:{feature}"));
    }

    /// A number below `count`, or 0.
    fn draw(&self, count: usize) -> usize {
        let (part, number) = self.turn.get();
        self.turn.set((part, number + 1));
        self.hub.draws().range(format_args!("ending/{part}/{number}"), 0..count.max(1) as u64) as usize
    }

    /// Whether the worker can hold several more copies of what the disks have.
    fn fits_in_memory(&self) -> bool {
        self.nodes().into_iter().all(|node| COPIES * self.cluster.disk(node).used() <= DISK_BYTES_MAX)
    }

    /// Enlarges each disk that cannot take those copies, as an operator would.
    fn make_room(&self) {
        for node in self.nodes() {
            let disk = self.cluster.disk(node);
            let wanted = wanted_room(disk.used());
            if disk.free_bytes() < wanted {
                disk.crowd(0, wanted);
                self.hub.note("step", &format!("the disk of {node} is enlarged"));
            }
        }
    }

    /// The time of one attempt.
    fn timeout(&self) -> Duration {
        self.bound.get().unwrap_or(ATTEMPT)
    }

    /// Whether a wait ends unmet.
    ///
    /// Demanded work has a bound besides the deadline. The check of stalls excuses what a fault touches, so it cannot
    /// tell that a well majority waits for a sick node.
    fn gives_up(&self, deadline: &Deadline) -> bool {
        deadline.is_over() || self.bound.get().is_some() && self.misses_its_bound(deadline.waited())
    }

    /// Whether demanded work that has `waited` so long gets no more time. Overtime is only for work that is still owed.
    fn misses_its_bound(&self, waited: Duration) -> bool {
        waited >= self.timeout() && (!self.hub.tolerates(self.overrun(waited)) || self.has_lost_its_premise())
    }

    fn overrun(&self, waited: Duration) -> Overrun {
        Overrun::of_time("the time of a step of demanded work", waited, self.timeout())
    }

    /// The timeout of the next request. That of demanded work ends with its overtime.
    fn attempt(&self, deadline: &Deadline) -> Duration {
        let usual = deadline.attempt(self.timeout());
        let Overrun { figure, limit, .. } = self.overrun(deadline.waited());
        let rest = Duration::from_millis(limit.saturating_sub(figure)).max(ASK);
        if self.bound.get().is_some() { usual.min(rest) } else { usual }
    }

    /// The nodes that have a disk.
    fn nodes(&self) -> Vec<NodeId> {
        self.cluster.members().into_iter().filter(|node| !self.cluster.is_wiped(*node)).collect()
    }

    fn replicas_on(&self, node: NodeId) -> Vec<(NodeId, RegionId, ReplicaId)> {
        let state = self.hub.state();
        let mut here = Vec::new();
        for region in state.meta.regions() {
            let replicas = region.replicas.iter().filter(|(_, place)| **place == node);
            here.extend(replicas.map(|(replica, _)| (node, region.id, *replica)));
        }
        here
    }

    /// Meta may replace a replica at any time.
    fn exists(&self, replica: ReplicaId) -> bool {
        self.hub.state().region_of(replica).is_some()
    }
}

/// The free bytes with which a disk surely takes the copies of its `used` bytes.
fn wanted_room(used: u64) -> u64 {
    COPIES * used + (16 << 20)
}

fn late(what: String) -> Failed {
    Failed::new(Outcome::Liveness, what)
}
