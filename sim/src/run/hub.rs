//! The hub receives every event of a run. An event extends the fingerprint, updates the model, goes to the oracles,
//! counts for the rules and the claims, and adds to the story.
//!
//! All of that is synchronous. The hub never acts on the cluster: a rule that fires becomes a [`Firing`] for the
//! injector.

mod account;
mod connectors;
mod endings;
mod events;
mod explain;
mod history;
mod jobs;
mod ledger;
mod losses;
mod oracles;
mod places;
mod replies;
mod roles;
mod rules;
mod sinks;
mod sources;
mod stall;
mod statements;
mod truth;
mod verdict;
mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use engine::catalog::{RegionDef, TableDef};
use engine::meta::{Command, Entry, MetaState, Outcome};
use engine::protocol::full::LaterKind;
use engine::types::{LogId, NodeId, RegionId, ReplicaId, TableId};
use tokio::sync::{mpsc, watch};

pub(super) use self::endings::Ending;
use self::history::History;
use self::losses::Losses;
use self::oracles::Checkers;
use self::places::Places;
pub use self::rules::It;
use self::rules::Rules;
pub(crate) use self::rules::{Firing, FiringHandler};
use self::verdict::Verdict;
use super::curves::Curves;
use super::fills::Journal;
use super::handover::Heard;
use super::invariant::Invariants;
use super::logbook::Logbook;
use super::marks::Marks;
use super::states::States;
use super::story::Story;
#[allow(clippy::disallowed_types, reason = "a released path")]
pub use crate::compat::run::{Executor, Strike};
use crate::draw::Draws;
use crate::net::Frame;
use crate::oracle::checks::Checks;
use crate::oracle::model::Model;
use crate::oracle::owed::{World, owed};
use crate::oracle::{
    ClientOracle, DiskImageOracle, FillOracle, IndexOracle, Notice, ScanOracle, SourceOracle, ViewOracle, Violation,
    excuse, recovered_by,
};
use crate::outcome::account::{Account, Skip};
use crate::outcome::full::FailedCheck;
use crate::plan::model::Plan;
use crate::scenario::durable::Seen;
use crate::scenario::happened::{Role, Tally};
use crate::scenario::model::Step;
use crate::scenario::trigger::Trigger;
use crate::trace::Trace;

/// The receiver of a run's events. Clones share their state.
#[derive(Clone)]
pub struct Hub(Arc<Shared>);

struct Shared {
    trace: Trace,
    draws: Draws,
    state: Mutex<State>,
    queue: FiringHandler,
    /// The replicas that have swapped their version, and are to be scanned.
    swaps: mpsc::UnboundedSender<(NodeId, RegionId)>,
    /// Carries out strikes at the event itself.
    executor: Mutex<Option<FiringHandler>>,
    work: work::Work,
    /// Changes at each event, and wakes the tasks that wait for a state of the cluster.
    pulse: watch::Sender<u64>,
}

/// What is known of the cluster from its events.
pub struct State {
    /// What every region must hold.
    pub model: Model,
    /// Checks what clients were told.
    pub clients: ClientOracle,
    /// Checks what disks hold.
    pub images: DiskImageOracle,
    /// Checks what replicas return.
    pub scans: ScanOracle,
    /// Checks how views are filled.
    pub fills: FillOracle,
    /// Compares indexes with their rows.
    pub indexes: IndexOracle,
    /// Compares views with their queries.
    pub views: ViewOracle,
    /// Compares sources with their topics.
    pub sources: SourceOracle,
    /// The counts for the scenario's claims.
    pub tally: Tally,
    /// The milestones for the story snapshot.
    pub story: Story,
    /// How far each fill is, if the plan needs to know.
    pub(super) journal: Option<Journal>,
    /// The events that a failure may show.
    pub(super) logbook: Logbook,
    /// What the scenario is doing now. A run that does not end reports it.
    pub under_way: BTreeSet<String>,
    /// The step that runs now.
    pub(super) step: Option<Step>,
    /// What has become of each demand so far.
    pub(super) account: Account,
    /// The checks of the probes, the endings and the hub itself.
    pub(super) checks: Checks,
    /// The failed checks of the scenario's own statements, in order.
    pub(super) failed_checks: Vec<FailedCheck>,
    pub(super) invariants: Invariants,
    scenario: String,
    /// The checked statements, each with the number of its line.
    queries: Vec<(u32, String)>,
    /// The troubles of sources and sinks that a checked statement has shown.
    shown_troubles: BTreeSet<(TableId, Skip)>,
    /// The catalog, built from the same entries as on the nodes.
    meta: MetaState,
    /// The run began with empty disks, or was given their history. Otherwise the model stays empty, and the oracles
    /// that need it are left out.
    knows_history: bool,
    history: History,
    losses: Losses,
    record: truth::Record,
    /// A node's wall clock has differed from virtual time.
    pub(super) has_wrong_clock: bool,
    checkers: Checkers,
    places: Places,
    rules: Rules,
    verdict: Verdict,
    progress: Progress,
}

/// How far the run has come.
#[derive(Default)]
struct Progress {
    /// The last entry of each region that any replica has applied.
    applied: BTreeMap<RegionId, u64>,
    rows: u64,
    /// When the last complete pass of each node's scrub began.
    scrubs: BTreeMap<NodeId, Duration>,
    marks: Marks,
    states: States,
    /// The progress of fills. Only a recorded run follows it.
    curves: Option<Curves>,
}

impl Hub {
    /// A hub for `plan`, with receivers of the fired rules and of the replicas to scan.
    pub(crate) fn of(
        plan: &Plan,
        trace: Trace,
    ) -> (Hub, mpsc::UnboundedReceiver<Firing>, mpsc::UnboundedReceiver<(NodeId, RegionId)>) {
        let (queue, fired) = mpsc::unbounded_channel();
        // The run may be over already.
        let (hub, swapped) = Hub::with_queue(plan, trace, Arc::new(move |firing| _ = queue.send(firing)));
        (hub, fired, swapped)
    }

    pub(crate) fn with_queue(
        plan: &Plan,
        trace: Trace,
        queue: FiringHandler,
    ) -> (Hub, mpsc::UnboundedReceiver<(NodeId, RegionId)>) {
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
            sources: SourceOracle::new(plan.cluster.options.base.clone()),
            tally: Tally::new(&plan.expect.happened),
            story: Story::default(),
            journal: Some(Journal::new(plan)),
            logbook: Logbook::default(),
            under_way: BTreeSet::new(),
            step: None,
            account: plan.demands(),
            checks: Checks::default(),
            failed_checks: Vec::new(),
            invariants: Invariants::default(),
            scenario: plan.scenario.clone(),
            queries: plan.queries(),
            shown_troubles: BTreeSet::new(),
            meta: MetaState::new(),
            history: History::default(),
            losses: Losses::default(),
            record: truth::Record::default(),
            has_wrong_clock: false,
            checkers: Checkers::new(plan),
            places: Places::new(plan),
            rules: Rules::new(plan),
            verdict: Verdict::new(plan),
            progress: Progress { curves: trace.is_heard().then(Curves::default), ..Progress::default() },
            knows_history: plan.cluster.store.is_none(),
        };
        let pulse = watch::Sender::new(0);
        let draws = Draws::new(plan.seed);
        let shared = Shared {
            trace,
            draws,
            state: Mutex::new(state),
            queue,
            swaps,
            executor: Mutex::default(),
            work: Default::default(),
            pulse,
        };
        (Hub(Arc::new(shared)), swapped)
    }

    /// Locks the hub's state.
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The fingerprint's trace.
    pub fn trace(&self) -> &Trace {
        &self.0.trace
    }

    /// A receiver that wakes at every event.
    pub fn pulse(&self) -> watch::Receiver<u64> {
        self.0.pulse.subscribe()
    }

    /// Records an event of the harness, such as a fault or a client's answer.
    pub fn note(&self, kind: &'static str, text: &str) {
        let at = now();
        self.0.trace.event(at, 0, kind, text.as_bytes(), format_args!("{text}"));
        if kind == "fault" {
            self.notify(Notice::Fault);
        }
        self.state().logbook.note(at, 0, kind, text);
        self.0.pulse.send_modify(|count| *count += 1);
    }

    /// The run's random draws and recorded decisions.
    pub fn draws(&self) -> &Draws {
        &self.0.draws
    }

    /// Records a decision that the plan could not make in advance.
    pub fn decide(&self, name: &str, value: &str) {
        self.0.draws.decide(name, value);
        self.note("decided", &format!("{name} = {value}"));
    }

    /// Registers a table with its regions and replicas.
    pub fn learn(&self, table: &TableDef) {
        self.state().history.record(|| Heard::Learned { table: table.id.0 });
        self.state().learn(table);
    }

    /// The run starts from stores whose catalog, as of the entry `last`, is `meta`.
    pub fn start_from(&self, last: LogId, meta: MetaState) {
        let mut state = self.state();
        let made = meta.procedures().filter_map(|procedure| procedure.subject.table());
        let tables: Vec<TableDef> = meta.tables().chain(made).cloned().collect();
        state.meta = meta;
        state.progress.applied.insert(RegionId::META, last.index);
        tables.iter().for_each(|table| state.learn(table));
        state.moved();
    }

    /// An oracle found something: the run has failed, unless the oracle is exempt. The first failure counts.
    pub fn fail(&self, violation: Violation) {
        self.state().fail(now(), violation);
        self.0.pulse.send_modify(|count| *count += 1);
    }

    /// Runs a check on the state, and reports its violation as [`Hub::fail`] does. Returns whether it passed.
    pub(crate) fn check(&self, check: impl FnOnce(&mut State) -> Result<(), Violation>) -> bool {
        let checked = check(&mut self.state());
        checked.map_err(|violation| self.fail(violation)).is_ok()
    }

    fn notify(&self, notice: Notice<'_>) {
        self.state().record_fault(notice);
        let violations = self.state().check_notice(now(), notice);
        violations.into_iter().for_each(|violation| self.fail(violation));
    }

    /// Whether a rule waits for a durable step. Otherwise disks need not report them.
    pub fn waits_for_durable_steps(&self) -> bool {
        self.state().rules.armed.iter().any(|armed| matches!(armed.rule.on, Trigger::Durable(_)))
    }

    /// Returns the rules that a durable step on `node` fires. The caller injects them before the node continues.
    pub(crate) fn fired_by_step(&self, node: NodeId, seen: &Seen) -> Vec<Firing> {
        self.state().step(node, seen)
    }

    /// Whether a rule waits for a sending.
    pub fn waits_for_sendings(&self) -> bool {
        self.state().rules.armed.iter().any(|armed| matches!(armed.rule.on, Trigger::Sending(_)))
    }

    /// As [`Hub::fired_by_step`], for a frame that a node is about to send, or has sent.
    pub(crate) fn fired_by_frame(&self, frame: &Frame, later: Option<LaterKind>) -> Vec<Firing> {
        self.state().sending(frame, later)
    }

    /// Sets the executor of the rules that must act within their event.
    pub(crate) fn set_executor(&self, executor: Option<FiringHandler>) {
        *self.0.executor.lock().unwrap_or_else(PoisonError::into_inner) = executor;
    }

    /// Queues `strike` for the injector's task.
    pub(crate) fn enqueue(&self, strike: Firing) {
        (self.0.queue)(strike);
    }

    /// An ending starts to judge this `world`.
    pub(super) fn note_demands(&self, world: &World) {
        self.state().progress.states.on_demands(world, &owed(world));
    }

    /// The states that events have met, as features for the corpus.
    pub(super) fn state_features(&self) -> Vec<String> {
        self.state().progress.states.features().collect()
    }

    /// Records that a node's disk was wiped.
    pub fn wiped(&self, node: NodeId) {
        self.notify(Notice::DiskWiped(node));
    }

    /// The files or the log of one replica are gone.
    pub fn replica_wiped(&self, node: NodeId, replica: ReplicaId) {
        self.notify(Notice::ReplicaWiped(node, replica));
    }

    /// A fault has cut the entries after `last` off the replica's log.
    pub fn log_end_lost(&self, node: NodeId, replica: ReplicaId, last: LogId) {
        self.notify(Notice::LogEndLost(node, replica, last));
    }

    /// Records a crash of `node`, or with `power` a power loss.
    pub fn lost(&self, node: NodeId, power: bool) {
        self.notify(Notice::Fault);
        let mut state = self.state();
        state.history.record(|| Heard::Killed { node, power });
        let tables = state.places.tables.clone();
        let table = |id: u32| tables.get(&id).cloned();
        let led: Vec<RegionId> = state.led_by(node);
        let regions: BTreeSet<RegionId> = state.places.pending.keys().map(|(region, _)| *region).collect();
        let pending: Vec<(RegionId, u64)> =
            regions.into_iter().map(|region| (region, state.unanswered(region))).collect();
        let orphaned = pending.iter().filter(|(region, rows)| *rows > 0 && led.contains(region));
        let orphaned: Vec<RegionId> = orphaned.map(|(region, _)| *region).collect();
        state.progress.states.on_death(node);
        state.progress.marks.lost(node, power, &orphaned);
        for (region, rows) in pending {
            let follows = state.places.replicas.values().any(|place| *place == (region, node));
            if led.contains(&region) {
                state.tally.lost(Role::Leader, &region.to_string(), rows, &table);
            } else if follows {
                state.tally.lost(Role::Follower, &region.to_string(), rows, &table);
            }
        }
        state.places.pending.retain(|(_, at), _| *at != node);
        state.logbook.lost(now(), node, power);
        state.tell_crash(node, power);
        state.journal.iter_mut().for_each(|journal| journal.crashed(node));
        drop(state);
        self.0.pulse.send_modify(|count| *count += 1);
    }
}

impl State {
    fn learn(&mut self, table: &TableDef) {
        // The catalog is newer than a delayed answer.
        let known = self.meta.tables().find(|known| known.id == table.id).cloned();
        let table = known.as_ref().unwrap_or(table);
        self.places.tables.insert(table.id.0, table.name.clone());
        for region in &table.regions {
            self.places.replicas.extend(region.replicas.iter().map(|(replica, node)| (*replica, (region.id, *node))));
        }
        self.model.learn(table);
    }

    /// Applies a new entry of meta to the catalog.
    fn follow_meta(&mut self, at: Duration, entry: &[u8]) {
        let Ok(entry) = Entry::decode(entry) else { return };
        let command = entry.command.clone();
        let outcome = self.meta.apply_entry(entry);
        let recovered =
            if let Command::ChangeCluster { change, .. } = &command { recovered_by(change) } else { Vec::new() };
        // The oracles are fields too, so the catalog leaves the state while they read it.
        let meta = std::mem::take(&mut self.meta);
        // A region without any surviving replica has reported nothing, and gets a new one.
        let is_new = |def: &&RegionDef| def.replicas.keys().all(|replica| self.node_of(*replica).is_none());
        let replaced =
            Vec::from_iter(meta.regions().filter(|def| !recovered.is_empty() && is_new(def)).map(|def| def.id));
        recovered.iter().chain(&replaced).for_each(|region| self.views.forget_gate(*region));
        let mut violations = self.check_notice(at, Notice::MetaApplied(&command, &outcome, &meta));
        recovered.iter().chain(&replaced).for_each(|region| self.views.note_recovery(region.table()));
        if recovered.contains(&RegionId::META) {
            self.losses.is_reconciling = false;
        }
        if self.knows_history {
            violations.extend(self.views.check_causes(&meta).err());
        }
        self.meta = meta;
        self.record_catalog(&command, &outcome);
        // The survivor's last entries were written for regions that have gone on since.
        for violation in violations {
            if !self.checks.excuses(violation.oracle, excuse::rewound_catalog(self.losses.is_reconciling)) {
                self.fail(at, violation);
            }
        }

        let has_moved = matches!(&outcome, Outcome::Advanced { reached } if reached.iter().any(|one| one.step == engine::meta::Step::Leaving));
        if has_moved || !recovered.is_empty() {
            self.moved();
        }
        // Forget the replicas of a dropped or aborted table once its procedure has ended.
        let is_there = |region: &RegionId| {
            let id = region.table();
            let made = self.meta.procedures().any(|procedure| procedure.subject.id() == id);
            *region == RegionId::META || made || self.meta.tables().any(|table| table.id == id)
        };
        self.places.replicas.retain(|_, (region, _)| is_there(region));
        let tables: Vec<TableDef> =
            self.meta.procedures().filter_map(|procedure| procedure.subject.table().cloned()).collect();
        for table in tables {
            if !self.places.tables.contains_key(&table.id.0) {
                self.learn(&table);
            }
        }
    }

    /// A replica has taken the place of another one.
    fn moved(&mut self) {
        for def in self.meta.regions() {
            self.places.replicas.retain(|_, (region, _)| *region != def.id);
            self.places.replicas.extend(def.replicas.iter().map(|(replica, node)| (*replica, (def.id, *node))));
        }
    }

    /// Situations that were reached.
    pub fn marks(&self) -> BTreeMap<String, u64> {
        self.progress.marks.counts().into_iter().chain(self.checkers.statements.counts()).collect()
    }

    /// Whether the run began with empty disks, so that the model has every row.
    pub fn knows_history(&self) -> bool {
        self.knows_history
    }

    pub(in crate::run) fn last_scrub(&self, node: NodeId) -> Option<Duration> {
        self.progress.scrubs.get(&node).copied()
    }

    /// The index of the last entry that any replica of the region has applied.
    pub(in crate::run) fn last_applied(&self, region: RegionId) -> u64 {
        self.progress.applied.get(&region).copied().unwrap_or(0)
    }

    /// Rows committed.
    pub fn rows(&self) -> u64 {
        self.progress.rows
    }
}

/// Virtual time since the run began.
pub fn now() -> Duration {
    madsim::time::TimeHandle::try_current().map_or(Duration::ZERO, |time| time.elapsed())
}

#[cfg(test)]
mod tests {
    use engine::event::Listen;

    use super::*;
    use crate::oracle::testing::{BY, PLACE, applied, done};
    use crate::oracle::{LIVENESS, NAMES};

    fn plan(expect: &str) -> Plan {
        let text = format!("# Goal.\ntitle = \"x\"\n[expect]\nholds = [\"SELECT 1\"]\n{expect}\n");
        let scenario = crate::scenario::model::Scenario::parse(&text, "x.toml", "x", std::path::Path::new("."))
            .unwrap_or_else(|err| panic!("{err}"));
        Plan::resolve(&scenario, 1)
    }

    pub(super) fn hub(expect: &str) -> Hub {
        Hub::of(&plan(expect), Trace::new()).0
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
        let always = |oracle: &&str| {
            !where_there_is_one.contains(oracle)
                && !["availability", "leaks", "ledger", "raft", "sinks", "sources"].contains(oracle)
        };
        assert_eq!(idle(), NAMES.iter().copied().filter(always).collect::<Vec<_>>());
        one.state().asks_for_convergence();
        assert!(!idle().contains(&LIVENESS.to_string()));
        // A view and an index.
        let begin = engine::protocol::region::ViewChange::Begin.by(BY);
        one.on_event(NodeId(1), &applied(PLACE, LogId { term: 1, index: 1 }, &begin, done(), 0));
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
