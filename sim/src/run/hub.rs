//! The hub receives every input of a run. An input extends the fingerprint, updates the facts and the records, goes to
//! the oracles, and counts for the claims and the rules. `inputs` has that path.
//!
//! All of that is synchronous. The hub never acts on the cluster: a rule that fires becomes a [`Firing`] for the
//! injector.

mod account;
mod bounds;
mod catalog;
mod connectors;
mod endings;
mod history;
mod inputs;
mod jobs;
mod ledger;
mod losses;
mod oracles;
pub(in crate::run) mod pending;
mod places;
pub(in crate::run) mod progress;
mod readiness;
mod relations;
mod replies;
mod reports;
mod roles;
mod rules;
mod sinks;
mod sources;
pub(crate) mod stalls;
mod statements;
mod truth;
mod turns;
mod verdict;
mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use engine::meta::MetaState;
use engine::types::{LogId, NodeId, RegionId, ReplicaId, Sequence, TableId};
use tokio::sync::{mpsc, watch};

use self::history::History;
use self::losses::Losses;
use self::oracles::Oracles;
use self::rules::Rules;
pub(crate) use self::rules::{Firing, FiringHandler, It};
use self::verdict::Verdict;
use super::invariant::Invariants;
use crate::draw::Draws;
use crate::facts::{Input, Model};
use crate::net::Frame;
use crate::oracle::bounds::Bounds;
use crate::oracle::checks::Checks;
use crate::oracle::{Notice, Violation};
use crate::outcome::account::{Account, Skip};
use crate::outcome::report::FailedCheck;
use crate::plan::Plan;
use crate::record::failure::Impairments;
use crate::record::fills::{Journal, Misses};
use crate::record::history::Tape;
use crate::record::logbook::Logbook;
use crate::record::marks::Marks;
use crate::record::story::Story;
use crate::scenario::Step;
use crate::scenario::durable::Seen;
use crate::scenario::happened::Tally;
use crate::scenario::trigger::Trigger;
use crate::trace::Trace;

/// The receiver of a run's events. Clones share their state.
#[derive(Clone)]
pub(crate) struct Hub(Arc<Shared>);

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
pub(crate) struct State {
    /// What has happened, and what every region must hold.
    pub model: Model,
    /// What checks the run against the model.
    pub oracles: Oracles,
    /// The counts for the scenario's claims.
    pub tally: Tally,
    /// The milestones for the story snapshot.
    pub story: Story,
    /// What the rules have done in fills.
    pub(super) journal: Journal,
    pub(super) misses: Misses,
    /// The faults that no event shows, as the run has ended with them.
    pub(super) impairments: Impairments,
    /// The events that a failure may show.
    pub(super) logbook: Logbook,
    /// What the history of a failure needs. Only a recorded run has it.
    pub(super) tape: Option<Tape>,
    /// What the scenario is doing now. A run that does not end reports it.
    pub under_way: BTreeSet<String>,
    /// The budget has ended during a wait of the simulator. That wait gives up at its next probe.
    pub is_over_budget: bool,
    /// The scenario's own step that runs now.
    pub(super) step: Option<Step>,
    /// What has become of each demand so far.
    pub(super) account: Account,
    /// The checks of the probes, the endings and the hub itself.
    pub(super) checks: Checks,
    /// The bounds that the run itself has missed. The oracles of fills keep their own.
    pub(super) bounds: Bounds,
    /// The failed checks of the scenario's own statements, in order.
    pub(super) failed_checks: Vec<FailedCheck>,
    pub(super) invariants: Invariants,
    scenario: String,
    /// The checked statements, each with the number of its line.
    queries: Vec<(u32, String)>,
    /// The troubles of sources and sinks that a checked statement has shown.
    shown_troubles: BTreeSet<(TableId, Skip)>,
    /// The catalog, built from the same entries as on the nodes.
    pub(super) meta: MetaState,
    /// The machines that start outside the cluster.
    pub(super) spares: BTreeSet<NodeId>,
    /// Whether the run keeps its events, its curves and its chronicle.
    is_recorded: bool,
    pub(super) history: History,
    pub(super) losses: Losses,
    pub(super) record: truth::Record,
    /// A node's wall clock has differed from virtual time.
    pub(super) has_wrong_clock: bool,
    pub(super) rules: Rules,
    verdict: Verdict,
    pub(super) progress: Progress,
}

/// How far the run has come.
#[derive(Default)]
pub(super) struct Progress {
    /// When the last complete pass of each node's scrub began.
    pub scrubs: BTreeMap<NodeId, Duration>,
    /// What the ending did and skipped.
    pub ending_features: BTreeSet<String>,
    /// The time of the first check that views are up to date, and the sequences that their feeders had then.
    due: Option<(Duration, BTreeMap<RegionId, Sequence>)>,
    marks: Marks,
}

impl Hub {
    /// A hub for `plan`, with receivers of the fired rules and of the replicas to scan.
    pub(crate) fn of(
        plan: &Plan,
        trace: Trace,
    ) -> (Hub, mpsc::UnboundedReceiver<Firing>, mpsc::UnboundedReceiver<(NodeId, RegionId)>) {
        let (queue, fired) = mpsc::unbounded_channel();
        // The run may be over already.
        let queue: FiringHandler = Arc::new(move |firing| _ = queue.send(firing));
        let (swaps, swapped) = mpsc::unbounded_channel();
        let spares = plan.spares();
        let founders = (1..=u64::from(plan.cluster.nodes)).map(NodeId).filter(|node| !spares.contains(node));
        let mut model = Model::new(&plan.cluster.options, founders);
        model.lacks_history = plan.cluster.store.is_some();
        let mut state = State {
            model,
            oracles: Oracles::new(plan),
            tally: Tally::new(&plan.expect.happened),
            story: Story::of(plan.listed_steps().into_iter().map(Step::id)),
            journal: Journal::new(plan),
            misses: Misses::default(),
            impairments: Impairments::default(),
            logbook: Logbook::default(),
            tape: trace.is_heard().then(|| Tape::new(trace.clone())),
            under_way: BTreeSet::new(),
            is_over_budget: false,
            step: None,
            account: plan.demands(),
            checks: Checks::default(),
            bounds: Bounds::default(),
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
            rules: Rules::new(plan),
            verdict: Verdict::new(plan),
            progress: Progress::default(),
            spares,
            is_recorded: trace.is_heard(),
        };
        state.allow_slow(plan.allows_slow);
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
        (Hub(Arc::new(shared)), fired, swapped)
    }

    /// Locks the hub's state.
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The fingerprint's trace.
    pub(crate) fn trace(&self) -> &Trace {
        &self.0.trace
    }

    /// A receiver that wakes at every event.
    pub(crate) fn pulse(&self) -> watch::Receiver<u64> {
        self.0.pulse.subscribe()
    }

    /// Records an event of the harness, such as a fault or a client's answer.
    pub(crate) fn note(&self, kind: &'static str, text: &str) {
        self.note_as(kind, text, text);
    }

    /// As [`Hub::note`]. The fingerprint has the `recorded` text, and people read `text`.
    pub(crate) fn note_as(&self, kind: &'static str, recorded: &str, text: &str) {
        let at = now();
        self.0.trace.event(at, 0, kind, recorded.as_bytes(), format_args!("{text}"));
        if kind == "fault" {
            self.notify(Notice::Fault);
        }
        self.state().logbook.note(at, 0, kind, text);
        self.0.pulse.send_modify(|count| *count += 1);
    }

    /// The run's random draws and recorded decisions.
    pub(crate) fn draws(&self) -> &Draws {
        &self.0.draws
    }

    /// Records a decision that the plan could not make in advance.
    pub(crate) fn decide(&self, name: &str, value: &str) {
        self.0.draws.decide(name, value);
        self.note("decided", &format!("{name} = {value}"));
    }

    /// An oracle found something: the run has failed, unless the oracle is exempt. The first failure counts.
    pub(crate) fn fail(&self, violation: Violation) {
        self.state().fail(now(), violation);
        self.0.pulse.send_modify(|count| *count += 1);
    }

    /// Runs a check on the state, and reports its violation as [`Hub::fail`] does. Returns whether it passed.
    pub(crate) fn check(&self, check: impl FnOnce(&mut State) -> Result<(), Violation>) -> bool {
        let checked = check(&mut self.state());
        checked.map_err(|violation| self.fail(violation)).is_ok()
    }

    pub(super) fn notify(&self, notice: Notice<'_>) {
        self.receive(Input::Notice(notice));
    }

    /// Whether a rule waits for a durable step. Otherwise disks need not report them.
    pub(crate) fn waits_for_durable_steps(&self) -> bool {
        self.state().rules.armed.iter().any(|armed| matches!(armed.rule.on, Trigger::Durable(_)))
    }

    /// Returns the rules that a durable step on `node` fires. The caller injects them before the node continues.
    pub(crate) fn fired_by_step(&self, node: NodeId, seen: &Seen) -> Vec<Firing> {
        let State { rules, model, .. } = &mut *self.state();
        rules.step(model, node, seen)
    }

    /// Whether a rule waits for a sending.
    pub(crate) fn waits_for_sendings(&self) -> bool {
        self.state().rules.armed.iter().any(|armed| matches!(armed.rule.on, Trigger::Sending(_)))
    }

    /// As [`Hub::fired_by_step`], for a frame that a node is about to send, or has sent.
    pub(crate) fn fired_by_frame(&self, frame: &Frame) -> Vec<Firing> {
        let State { rules, model, .. } = &mut *self.state();
        rules.sending(model, frame)
    }

    /// Sets the executor of the rules that must act within their event.
    pub(crate) fn set_executor(&self, executor: Option<FiringHandler>) {
        *self.0.executor.lock().unwrap_or_else(PoisonError::into_inner) = executor;
    }

    /// Queues `strike` for the injector's task.
    pub(crate) fn enqueue(&self, strike: Firing) {
        (self.0.queue)(strike);
    }

    /// Records that a node's disk was wiped.
    pub(crate) fn wiped(&self, node: NodeId) {
        self.notify(Notice::DiskWiped(node));
    }

    /// The files or the log of one replica are gone.
    pub(crate) fn replica_wiped(&self, node: NodeId, replica: ReplicaId) {
        self.notify(Notice::ReplicaWiped(node, replica));
    }

    /// A fault has cut the entries after `last` off the replica's log.
    pub(crate) fn log_end_lost(&self, node: NodeId, replica: ReplicaId, last: LogId) {
        self.notify(Notice::LogEndLost(node, replica, last));
    }

    /// Records a crash of `node`, or with `power` a power loss.
    pub(crate) fn lost(&self, node: NodeId, power: bool) {
        self.notify(Notice::Fault);
        self.receive(Input::Crash { node, power });
    }
}

impl State {
    /// Situations that were reached.
    pub(crate) fn marks(&self) -> BTreeMap<String, u64> {
        self.progress.marks.counts().into_iter().chain(self.oracles.statements.counts()).collect()
    }

    /// Whether the run began with empty disks, so that the model has every row.
    pub(crate) fn knows_history(&self) -> bool {
        !self.model.lacks_history
    }

    /// Rows committed.
    pub(crate) fn rows(&self) -> u64 {
        self.model.committed_rows()
    }
}

/// Virtual time since the run began.
pub(crate) fn now() -> Duration {
    madsim::time::TimeHandle::try_current().map_or(Duration::ZERO, |time| time.elapsed())
}

#[cfg(test)]
mod tests {
    use engine::event::Listen;

    use super::*;
    use crate::facts::testing::{BY, PLACE, applied, done};
    use crate::oracle::{FillOracle, IndexOracle, LIVENESS, NAMES, ViewOracle};

    fn plan(expect: &str) -> Plan {
        let text = format!("# Goal.\ntitle = \"x\"\n[expect]\nholds = [\"SELECT 1\"]\n{expect}\n");
        let scenario = crate::scenario::Scenario::parse(&text, "x.toml", "x", std::path::Path::new("."))
            .unwrap_or_else(|err| panic!("{err}"));
        Plan::resolve(&scenario, 1)
    }

    pub(super) fn hub(expect: &str) -> Hub {
        Hub::of(&plan(expect), Trace::new()).0
    }

    fn found(oracle: &'static str) -> Violation {
        Violation { oracle, signature: "it is wrong".into(), evidence: vec!["here".into()], item: None }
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
        one.state().oracles.indexes.note_complete();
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
        assert_eq!(
            hub.state().failure().map(|(_, cause)| cause.signature(crate::outcome::Outcome::Safety, "")),
            Some("clients: it is wrong".into())
        );
    }
}
