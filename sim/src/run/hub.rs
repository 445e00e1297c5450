//! The hub receives every event of a run. An event extends the fingerprint, updates the model, goes to the oracles, counts for
//! the rules and the claims, and adds to the story.
//!
//! All of that is synchronous. The hub never acts on the cluster: a rule that fires becomes a [`Strike`] for the injector.

mod disks;
mod endings;
mod explain;
mod jobs;
mod oracles;
mod places;
mod replies;
mod roles;
mod rules;
mod sources;
mod stall;
mod statements;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use engine::event::{Event, Listen};
use engine::meta::catalog::TableDef;
use engine::meta::{Command, Entry, MetaState, Outcome, Step};
use engine::types::{LogId, NodeId, RegionId, ReplicaId, Sequence};
use tokio::sync::{mpsc, watch};

use self::disks::Disks;
pub(super) use self::endings::Ending;
use self::rules::Armed;
pub use self::rules::{Executor, It, Strike};
use super::curves::Curves;
use super::fills::Journal;
use super::logbook::Logbook;
use super::marks::{Marks, Scene};
use super::story::Story;
use crate::draw::Draws;
use crate::net::Frame;
use crate::oracle::model::Model;
use crate::oracle::statements::{Ddl, Statements};
use crate::oracle::{
    ClientOracle, DiskImageOracle, FillOracle, IndexOracle, LivenessOracle, RaftOracle, ReplicaOracle, ScanOracle,
    SourceOracle, ViewOracle, Violation, damage, meaning,
};
use crate::outcome::report::{Exempted, Failure};
use crate::plan::Plan;
use crate::scenario::Trigger;
use crate::scenario::condition::Condition;
use crate::scenario::durable::Seen;
use crate::scenario::fault::Profile;
use crate::scenario::happened::{Role, Tally};
use crate::trace::Trace;

/// See the module. Clones are the same hub.
#[derive(Clone)]
pub struct Hub(Arc<Shared>);

struct Shared {
    trace: Trace,
    draws: Draws,
    state: Mutex<State>,
    strikes: mpsc::UnboundedSender<Strike>,
    /// Versions that were exchanged: their content is to be compared with the model.
    swaps: mpsc::UnboundedSender<(NodeId, RegionId)>,
    /// Carries out strikes at the event itself.
    executor: Mutex<Option<Executor>>,
    /// Counts events: what waits for a state of the cluster looks again when it changes.
    pulse: watch::Sender<u64>,
}

/// What is known of the cluster from its events.
pub struct State {
    /// What every region must hold.
    pub model: Model,
    /// Judges what clients were told.
    pub clients: ClientOracle,
    /// Judges what disks hold.
    pub images: DiskImageOracle,
    /// Judges what replicas return.
    pub scans: ScanOracle,
    /// Judges how views are filled.
    pub fills: FillOracle,
    /// Holds the indexes of replicas against their rows.
    pub indexes: IndexOracle,
    /// Judges what stands in views.
    pub views: ViewOracle,
    /// Compares sources with their topics.
    pub sources: SourceOracle,
    /// What the claims of the scenario need.
    pub tally: Tally,
    /// What reviewers read.
    pub story: Story,
    /// How far each fill is, if the plan needs to know.
    pub(super) journal: Option<Journal>,
    statements: Statements,
    disks: Disks,
    /// A fault has been injected.
    has_faults: bool,
    raft: RaftOracle,
    states: ReplicaOracle,
    liveness: LivenessOracle,
    leaders: BTreeMap<RegionId, (u64, ReplicaId)>,
    replicas: BTreeMap<ReplicaId, (RegionId, NodeId)>,
    /// Where replicas were made, those too that are not in the catalog yet.
    places: BTreeMap<ReplicaId, NodeId>,
    tables: BTreeMap<u32, String>,
    /// The catalog, by the same entries as on the nodes: names and places are known when they are decided.
    meta: MetaState,
    meta_applied: Option<u64>,
    /// Rows proposed by the leader and not answered, by region.
    pending: BTreeMap<(RegionId, NodeId), u64>,
    rules: Vec<Armed>,
    waits: Vec<(Condition, u64)>,
    /// The events that a failure may show.
    pub(super) logbook: Logbook,
    /// The progress of fills. Only a recorded run follows it.
    curves: Option<Curves>,
    /// What the scenario does now: a run that does not end says what it waits for.
    pub under_way: BTreeSet<String>,
    failure: Option<(Failure, String)>,
    /// Oracles that do not count, with what they found.
    exempted: BTreeMap<String, Exempted>,
    /// Since when views have been asked to be up to their feeders, and to what is there then.
    due: Option<(Duration, BTreeMap<RegionId, Sequence>)>,
    rows: u64,
    applied: BTreeMap<RegionId, u64>,
    marks: Marks,
    /// Damage may be more than replicas can repair: it must be found, and nobody can do without what it hit.
    beyond_repair: bool,
    /// The run began with empty disks. Otherwise the model stays empty, and the oracles that need it hear nothing.
    knows_history: bool,
}

impl Hub {
    /// A hub for `plan`, the strikes of its rules, and the versions to compare.
    pub fn new(
        plan: &Plan,
        trace: Trace,
    ) -> (Hub, mpsc::UnboundedReceiver<Strike>, mpsc::UnboundedReceiver<(NodeId, RegionId)>) {
        let (strikes, struck) = mpsc::unbounded_channel();
        let (swaps, swapped) = mpsc::unbounded_channel();
        let may_fail = plan.expect.happened.iter().any(|claim| claim.is_about(&["ViewFailed", "LegFailed"]));
        let state = State {
            model: Model::default(),
            clients: ClientOracle::default(),
            images: DiskImageOracle::default(),
            scans: ScanOracle::default(),
            fills: FillOracle::new(plan.cluster.options.fill_window),
            indexes: IndexOracle::default(),
            views: ViewOracle::new(may_fail),
            sources: SourceOracle::new(plan.cluster.options.clone()),
            tally: Tally::new(&plan.expect.happened),
            story: Story::default(),
            journal: Journal::of(plan),
            statements: Statements::new(plan.workloads.iter().map(|workload| workload.name.clone()).collect()),
            disks: Disks::default(),
            has_faults: false,
            raft: RaftOracle::default(),
            states: ReplicaOracle::default(),
            liveness: LivenessOracle::default(),
            leaders: BTreeMap::new(),
            replicas: (1..=u64::from(plan.cluster.nodes))
                .map(|node| (ReplicaId(node), (RegionId::META, NodeId(node))))
                .collect(),
            places: BTreeMap::new(),
            tables: BTreeMap::new(),
            meta: MetaState::new(),
            meta_applied: None,
            pending: BTreeMap::new(),
            rules: plan.rules.iter().map(Armed::new).collect(),
            waits: plan.awaited().into_iter().map(|condition| (condition.clone(), 0)).collect(),
            logbook: Logbook::default(),
            curves: trace.is_heard().then(Curves::default),
            under_way: BTreeSet::new(),
            failure: None,
            exempted: plan
                .expect
                .exempt
                .iter()
                .map(|one| (one.oracle.clone(), Exempted { reason: one.reason.clone(), ..Exempted::default() }))
                .collect(),
            due: None,
            rows: 0,
            applied: BTreeMap::new(),
            marks: Marks::default(),
            beyond_repair: plan.profile == Profile::Unbounded,
            knows_history: plan.cluster.store.is_none(),
        };
        let pulse = watch::Sender::new(0);
        let draws = Draws::new(plan.seed);
        let shared =
            Shared { trace, draws, state: Mutex::new(state), strikes, swaps, executor: Mutex::default(), pulse };
        (Hub(Arc::new(shared)), struck, swapped)
    }

    /// What is known now.
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The fingerprint's trace.
    pub fn trace(&self) -> &Trace {
        &self.0.trace
    }

    /// Hears of every change.
    pub fn pulse(&self) -> watch::Receiver<u64> {
        self.0.pulse.subscribe()
    }

    /// Something of the harness's own happened: a fault, a client's answer.
    pub fn note(&self, kind: &'static str, text: &str) {
        let at = now();
        self.0.trace.event(at, 0, kind, text.as_bytes(), format_args!("{text}"));
        let mut state = self.state();
        state.has_faults |= kind == "fault";
        state.logbook.note(at, 0, kind, text);
        drop(state);
        self.0.pulse.send_modify(|count| *count += 1);
    }

    /// The draws of the run; what it decided is put down there.
    pub fn draws(&self) -> &Draws {
        &self.0.draws
    }

    /// Something that only the run could decide.
    pub fn decide(&self, name: &str, value: &str) {
        self.0.draws.decide(name, value);
        self.note("decided", &format!("{name} = {value}"));
    }

    /// A table exists (again): its regions and replicas are known from now on.
    pub fn learn(&self, table: &TableDef) {
        self.state().learn(table);
    }

    /// The run starts from stores whose catalog, as of the entry `last`, is `meta`.
    pub fn start_from(&self, last: LogId, meta: MetaState) {
        let mut state = self.state();
        let made = meta.procedures().filter_map(|procedure| procedure.subject.table());
        let tables: Vec<TableDef> = meta.tables().chain(made).cloned().collect();
        (state.meta, state.meta_applied) = (meta, Some(last.index));
        tables.iter().for_each(|table| state.learn(table));
        state.moved();
    }

    /// An oracle found something: the run has failed, unless the oracle is exempt. The first failure counts.
    pub fn fail(&self, violation: Violation) {
        let at = now();
        self.state().fail(at, violation);
        self.0.pulse.send_modify(|count| *count += 1);
    }

    /// Whether a rule waits for a durable step: else nobody needs to tell of them.
    pub fn waits_for_durable_steps(&self) -> bool {
        self.state().rules.iter().any(|armed| matches!(armed.rule.on, Trigger::Durable(_)))
    }

    /// A durable step on the disk of `node`: what the rules want done that waited for it. Whoever calls sees to it, for a
    /// node that is to die at a step must not go on.
    pub fn durable(&self, node: NodeId, seen: &Seen) -> Vec<Strike> {
        self.state().step(node, seen)
    }

    /// Whether a rule waits for a sending.
    pub fn waits_for_sendings(&self) -> bool {
        self.state().rules.iter().any(|armed| matches!(armed.rule.on, Trigger::Sending(_)))
    }

    /// As [`Hub::durable`], for a frame that a node is about to send, or has sent.
    pub fn sending(&self, frame: &Frame) -> Vec<Strike> {
        self.state().sending(frame)
    }

    /// Has rules that strike at once be carried out by `executor`.
    pub fn strike_at_once_by(&self, executor: Option<Executor>) {
        *self.0.executor.lock().unwrap_or_else(PoisonError::into_inner) = executor;
    }

    /// Has `strike` carried out beside what happens now.
    pub fn carry_out(&self, strike: Strike) {
        // The run may be over already.
        let _ = self.0.strikes.send(strike);
    }

    /// All that was on the disk of a node is gone.
    pub fn wiped(&self, node: NodeId) {
        self.state().images.on_wipe(node);
    }

    /// The files or the log of one replica are gone.
    pub fn replica_wiped(&self, node: NodeId, replica: ReplicaId) {
        let mut state = self.state();
        state.images.release(node, replica);
        state.raft.release(node, replica);
    }

    /// A fault has cut the entries after `last` off the replica's log.
    pub fn log_end_lost(&self, node: NodeId, replica: ReplicaId, last: engine::types::LogId) {
        let mut state = self.state();
        state.images.on_event(node, &Event::Truncated { replica, last: Some(last) });
        state.raft.log_end_lost(node, replica, last);
    }

    /// A node lost its processes, and with `power` what its disk had not synced.
    pub fn lost(&self, node: NodeId, power: bool) {
        let mut state = self.state();
        let tables = state.tables.clone();
        let table = |id: u32| tables.get(&id).cloned();
        let led: Vec<RegionId> = state.led_by(node);
        let regions: BTreeSet<RegionId> = state.pending.keys().map(|(region, _)| *region).collect();
        let pending: Vec<(RegionId, u64)> =
            regions.into_iter().map(|region| (region, state.unanswered(region))).collect();
        let orphaned = pending.iter().filter(|(region, rows)| *rows > 0 && led.contains(region));
        let orphaned: Vec<RegionId> = orphaned.map(|(region, _)| *region).collect();
        state.marks.lost(node, power, &orphaned);
        for (region, rows) in pending {
            let follows = state.replicas.values().any(|place| *place == (region, node));
            if led.contains(&region) {
                state.tally.lost(Role::Leader, &region.to_string(), rows, &table);
            } else if follows {
                state.tally.lost(Role::Follower, &region.to_string(), rows, &table);
            }
        }
        state.pending.retain(|(_, at), _| *at != node);
        state.logbook.lost(now(), node, power);
        state.has_faults = true;
        state.tell_crash(node, power);
        state.journal.iter_mut().for_each(|journal| journal.crashed(node));
        drop(state);
        self.0.pulse.send_modify(|count| *count += 1);
    }
}

impl Listen for Hub {
    fn on_event(&self, node: NodeId, event: &Event) {
        let at = now();
        let payload = postcard::to_allocvec(event).expect("every event has an encoding");
        let text = self.state().recorded_text(event);
        self.0.trace.event(at, node.0, event.name(), &payload, format_args!("{text}"));
        let strikes = self.state().hear(at, node, event);
        for strike in strikes {
            let executor = self.0.executor.lock().unwrap_or_else(PoisonError::into_inner).clone();
            match executor.filter(|_| strike.at_once) {
                Some(executor) => executor(strike),
                None => self.carry_out(strike),
            }
        }
        if let Event::VersionSwapped { region, .. } = event {
            let _ = self.0.swaps.send((node, *region));
        }
        self.0.pulse.send_modify(|count| *count += 1);
    }
}

impl State {
    fn hear(&mut self, at: Duration, node: NodeId, event: &Event) -> Vec<Strike> {
        let waits = |region: RegionId| self.unanswered(region) > 0;
        let region = event.region();
        let scene = Scene {
            unanswered: region.is_some_and(waits),
            procedure: self.meta.procedures().next().is_some(),
            is_read: region.is_some_and(|region| self.fills.is_read(region)),
            is_filled: region.is_some_and(|region| self.fills.is_filled(region)),
        };
        self.marks.hear(node, event, scene);
        match event {
            Event::BecameLeader { region, replica, term } => {
                let newest = self.leaders.entry(*region).or_default();
                *newest = (*term, *replica).max(*newest);
            }
            Event::ReplicaCreated { replica, .. } => drop(self.places.insert(*replica, node)),
            Event::ReplicaDropping { replica, .. } if self.is_lost(node, *replica) => self.raft.release(node, *replica),
            Event::WriteProposed { region, rows, .. } => *self.pending.entry((*region, node)).or_default() += rows,
            Event::WriteAnswered { region, rows, .. } => {
                let pending = self.pending.entry((*region, node)).or_default();
                *pending = pending.saturating_sub(*rows);
            }
            Event::Applied { region, log_id, sequence, .. } if *region != RegionId::META && self.knows_history => {
                let before = self.model.region(*region).map_or(0, |model| model.sequence().0);
                if self.applied.get(region).is_none_or(|last| *last < log_id.index) {
                    self.applied.insert(*region, log_id.index);
                    self.rows += sequence.0.saturating_sub(before);
                }
            }
            _ => {}
        }
        self.follow_meta(at, event);
        if self.knows_history {
            self.model.on_event(event);
        }
        self.keep(at, node, event);
        self.check_event(at, node, event);
        let tables = std::mem::take(&mut self.tables);
        let table = |id: u32| tables.get(&id).cloned();
        self.tally.event(node, event, &table);
        self.story.hear(node, event, &table);
        for (condition, count) in &mut self.waits {
            *count += u64::from(condition.matches(node, event, &table, None));
        }
        let mut strikes: Vec<Strike> =
            self.rules.iter_mut().filter_map(|armed| armed.hear(node, event, &table)).collect();
        strikes.extend(self.follow_fills(node, event, &table));
        self.tables = tables;
        for strike in &mut strikes {
            strike.seen = self.hit(strike.it);
        }
        strikes
    }

    fn learn(&mut self, table: &TableDef) {
        // An answer may have been on its way for long. What meta applies is heard at once.
        let known = self.meta.tables().find(|known| known.id == table.id).cloned();
        let table = known.as_ref().unwrap_or(table);
        self.tables.insert(table.id.0, table.name.clone());
        for region in &table.regions {
            self.replicas.extend(region.replicas.iter().map(|(replica, node)| (*replica, (region.id, *node))));
        }
        self.model.learn(table);
    }

    /// Follows the catalog: each of its entries counts once, whoever applies it first.
    fn follow_meta(&mut self, at: Duration, event: &Event) {
        let Event::Applied { region: RegionId::META, log_id, command, .. } = event else { return };
        if self.meta_applied.is_some_and(|applied| applied >= log_id.index) {
            return;
        }
        self.meta_applied = Some(log_id.index);
        let Ok(entry) = Entry::decode(command) else { return };
        let ddl = Ddl::of(&entry.command);
        let replaced = if let Command::StartRepair { from, .. } = entry.command { Some(from) } else { None };
        let outcome = self.meta.apply_entry(entry);
        if self.knows_history {
            if let Err(violation) = self.statements.on_meta(at, &self.meta, ddl, &outcome) {
                self.fail(at, violation);
            }
            if let Some(from) = replaced.filter(|_| !self.has_faults && !self.disks.have_failed()) {
                self.fail(at, damage::rebuilt_without_fault(from));
            }
        }
        if let Outcome::Advanced { reached } = outcome
            && reached.iter().any(|reached| reached.step == Step::Leaving)
        {
            self.moved();
        }
        // Of a table that was dropped, or never made, nothing is left to look at once its procedure is over.
        let is_there = |region: &RegionId| {
            let id = region.table();
            let made = self.meta.procedures().any(|procedure| procedure.subject.id() == id);
            *region == RegionId::META || made || self.meta.tables().any(|table| table.id == id)
        };
        self.replicas.retain(|_, (region, _)| is_there(region));
        self.raft.stand(self.meta.tables().map(|table| table.id).collect());
        let tables: Vec<TableDef> =
            self.meta.procedures().filter_map(|procedure| procedure.subject.table().cloned()).collect();
        for table in tables {
            if !self.tables.contains_key(&table.id.0) {
                self.learn(&table);
            }
        }
    }

    /// A replica has taken the place of another one.
    fn moved(&mut self) {
        for def in self.meta.regions() {
            self.replicas.retain(|_, (region, _)| *region != def.id);
            self.replicas.extend(def.replicas.iter().map(|(replica, node)| (*replica, (def.id, *node))));
        }
    }

    fn fail(&mut self, at: Duration, violation: Violation) {
        if self.excuse(&violation) || self.failure.is_some() {
            return;
        }
        let Violation { oracle, signature, evidence } = violation;
        let failure = Failure {
            oracle: oracle.to_string(),
            what: meaning(&signature).to_string(),
            at_ms: Some(at.as_millis() as u64),
            evidence,
            ..Failure::default()
        };
        self.logbook.close();
        self.failure = Some((failure, format!("{oracle}: {signature}")));
    }

    /// Takes the finding of an oracle that is exempt; false if it is not.
    pub fn excuse(&mut self, violation: &Violation) -> bool {
        let Some(exempted) = self.exempted.get_mut(violation.oracle) else { return false };
        exempted.findings += 1;
        if exempted.first.is_empty() {
            exempted.first.push(violation.signature.clone());
            exempted.first.extend(violation.evidence.iter().cloned());
        }
        true
    }

    /// What went wrong, and its signature.
    pub fn failure(&self) -> Option<&(Failure, String)> {
        self.failure.as_ref()
    }

    /// Situations that were reached.
    pub fn marks(&self) -> BTreeMap<String, u64> {
        self.marks.counts().into_iter().chain(self.statements.counts()).collect()
    }

    /// Whether the run began with empty disks, so that the model has every row.
    pub fn knows_history(&self) -> bool {
        self.knows_history
    }

    /// Rows committed.
    pub fn rows(&self) -> u64 {
        self.rows
    }
}

/// Virtual time since the run began.
pub fn now() -> Duration {
    madsim::time::TimeHandle::try_current().map_or(Duration::ZERO, |time| time.elapsed())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::{LIVENESS, NAMES};
    use crate::scenario::parse;

    fn plan(expect: &str) -> Plan {
        let text = format!("# Goal.\ntitle = \"x\"\n[expect]\nholds = [\"SELECT 1\"]\n{expect}\n");
        let scenario = parse(&text, "x.toml", "x", std::path::Path::new(".")).unwrap_or_else(|err| panic!("{err}"));
        Plan::resolve(&scenario, 1)
    }

    fn hub(expect: &str) -> Hub {
        Hub::new(&plan(expect), Trace::new()).0
    }

    fn found(oracle: &'static str) -> Violation {
        Violation { oracle, signature: "it is wrong".into(), evidence: vec!["here".into()] }
    }

    #[test]
    fn every_oracle_that_has_a_name_is_counted_and_no_other() {
        let counted: Vec<String> = hub("").state().evaluations().into_keys().collect();
        assert_eq!(counted, NAMES);
    }

    #[test]
    fn an_oracle_that_was_due_and_judged_nothing_is_named() {
        let one = hub("exempt = [{ oracle = \"raft\", reason = \"on purpose\" }]");
        let idle = || one.state().idle_oracles(false);
        let where_there_is_one = [FillOracle::NAME, IndexOracle::NAME, ViewOracle::NAME];
        let always = |oracle: &&str| !where_there_is_one.contains(oracle) && !["raft", "sources"].contains(oracle);
        assert_eq!(idle(), NAMES.iter().copied().filter(always).collect::<Vec<_>>());
        one.state().asks_for_convergence();
        assert!(!idle().contains(&LIVENESS.to_string()));
        // A view and an index.
        let region = RegionId::new(engine::types::TableId(1), 0);
        one.on_event(
            NodeId(1),
            &Event::Applied {
                region,
                replica: ReplicaId(4),
                incarnation: engine::types::Incarnation(1),
                log_id: engine::types::LogId { term: 1, index: 1 },
                command: engine::region::request::ViewChange::Begin.by(engine::types::ProcedureId(1)).encode(),
                outcome: Default::default(),
                sequence: Sequence(0),
                digest: 0,
            },
        );
        one.state().indexes.note_complete();
        assert!(where_there_is_one.iter().all(|oracle| idle().contains(&oracle.to_string())), "{:?}", idle());
        // The index is gone: no table has one.
        assert!(!one.state().idle_oracles(true).contains(&IndexOracle::NAME.to_string()));
    }

    #[test]
    fn an_exemption_excuses_the_findings_of_its_oracle_and_of_no_other() {
        let hub = hub("exempt = [{ oracle = \"raft\", reason = \"on purpose\" }]");
        hub.fail(found("raft"));
        hub.fail(found("raft"));
        assert_eq!(hub.state().failure(), None);
        let exempted = hub.state().exempted();
        assert_eq!(exempted.keys().collect::<Vec<_>>(), ["raft"]);
        let raft = &exempted["raft"];
        assert_eq!((raft.findings, raft.idle, raft.was_needed()), (2, true, true));
        assert_eq!((raft.reason.as_str(), raft.first.join(": ").as_str()), ("on purpose", "it is wrong: here"));
        hub.fail(found("clients"));
        assert_eq!(hub.state().failure().map(|(_, signature)| signature.clone()), Some("clients: it is wrong".into()));
    }
}
