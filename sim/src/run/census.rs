//! Counts the rows that each fill of a scenario begins with, for the [batch size](crate::scenario::batch_size).
//!
//! The census runs the statements and loads of the steps in the engine, until each fill that a `progress` rule watches has
//! begun. It has one seed, no faults, no workloads and no oracles. So all seeds of a scenario get the same counts.
//!
//! It runs on a thread of the caller's process. A statement that fails is passed over: the run itself reports that.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use engine::error::Invalid;
use engine::event::{Event, Listen};
use engine::frontend::Session;
use engine::meta::MetaState;
use engine::options::Options;
use engine::sql::{Statement, quote_name};
use engine::types::{FeederLeg, NodeId};
use madsim::runtime::Runtime;
use madsim::time::{sleep, timeout};

use super::cluster::Cluster;
use super::hub::progress::{Aim, have_all_begun};
use super::hub::{Hub, now};
use crate::facts::fills::{FillId, Subject};
use crate::facts::{Input, Model};
use crate::oracle::rows_routed_to;
use crate::plan::Plan;
use crate::scenario::batch_size::{SILENT_ROWS_MAX, Source, Watch, rows_before};
use crate::scenario::fault::Fault;
use crate::scenario::rule_steps::lone;
use crate::scenario::steps::{all_steps, retain_steps};
use crate::scenario::trigger::Trigger;
use crate::scenario::{self, Action, DrawnRule, Load, Rule, Scenario, Step, Until, data, rule_sql};
use crate::statement::{Kind, kind, kind_by_verb, parse_on_storage};
use crate::trace::Trace;

/// The planner recurses over a statement, and the engine's limit on its depth assumes this much stack.
const STACK_BYTES: usize = 32 << 20;
/// The real time after which the engine is taken to hang. A run has the same default.
const WALL: Duration = Duration::from_secs(300);
const POLL: Duration = Duration::from_millis(2);
/// A fill that has not begun never will, once no other fill has run for this long.
const QUIET: Duration = Duration::from_secs(1);

/// Counts the cells of one scenario. Many cells differ only in their faults, so the results are kept.
#[derive(Default)]
pub(crate) struct Census(Vec<(Plan, Option<Vec<Source>>)>);

/// Follows the rows and the catalog.
struct Counter {
    known: Mutex<(Model, MetaState)>,
    aim: Aim,
    plan: Plan,
    directory: PathBuf,
}

/// Runs the steps.
struct Client<'a> {
    counter: &'a Counter,
    cluster: Cluster,
    session: Session,
    /// The writes that a step has started. They count from their `join` on, or from a long wait.
    started: Vec<(&'a str, &'a Action)>,
    /// The rules whose statements are not sent yet.
    unsent: Vec<&'a Rule>,
}

impl Census {
    /// The sources of the fills that the rules of `cell` watch. None: the engine has panicked, or hangs.
    pub(crate) fn of(&mut self, cell: &Scenario) -> Option<Vec<Source>> {
        let plan = plan_of(cell);
        if let Some((_, sources)) = self.0.iter().find(|(counted, _)| *counted == plan) {
            return sources.clone();
        }

        let (sender, counted) = channel();
        let (setup, directory) = (plan.clone(), cell.directory.clone());
        let thread = std::thread::Builder::new().name("census".to_string()).stack_size(STACK_BYTES);
        let _ = thread.spawn(move || {
            let runtime = Runtime::with_seed_and_config(setup.seed, madsim::Config::default());
            let _ = sender.send(runtime.block_on(count(setup, &directory)));
        });
        let sources = counted.recv_timeout(WALL).ok().flatten();
        self.0.push((plan, sources.clone()));
        sources
    }
}

/// The parts of a scenario that decide its rows, on the smallest cluster that can hold its tables.
fn plan_of(cell: &Scenario) -> Plan {
    let is_counted = |step: &Step| match &step.action {
        Action::Sql(statement) => statement.error.is_none() && decides_rows(&statement.sql),
        Action::Wait(wait) => matches!(wait.until, Until::Ready(_)),
        Action::Load(_) | Action::Produce(_) | Action::Join(_) | Action::Sleep(_) | Action::Repeat { .. } => true,
        Action::Fault(fault) => matches!(fault, Fault::Sql(_)),
        _ => false,
    };
    let mut steps = cell.steps.clone();
    retain_steps(&mut steps, &is_counted);

    // The rules keep their indexes. A `heal` stands for any fault.
    let without_fault = |DrawnRule { rule, nth_most }: &DrawnRule| {
        let mut steps = rule.steps.clone();
        retain_steps(&mut steps, &|step| is_counted(step) && !matches!(step.action, Action::Sleep(_)));
        if steps.is_empty() {
            steps = lone(Fault::Heal);
        }
        DrawnRule { rule: Rule { steps, at_once: false, after: None, ..rule.clone() }, nth_most: *nth_most }
    };
    let rules = cell.rules.iter().map(without_fault).collect();

    let nodes = all_steps(&steps).into_iter().filter_map(replicas_of).fold(1, u32::max).min(cell.cluster.nodes);
    let blank = Scenario::blank(nodes);
    let mut options = cell.cluster.options.clone();
    // Flushes would only cost time.
    options.memtable_rows = Options::default().memtable_rows;
    options.log_segment_bytes = Options::default().log_segment_bytes;
    let cluster = scenario::Cluster { options, kafka: cell.cluster.kafka.clone(), ..blank.cluster.clone() };
    Plan::resolve(&Scenario { budget: cell.budget, cluster, steps, rules, ..blank }, 1)
}

fn decides_rows(sql: &str) -> bool {
    use Kind::*;
    kind(sql).is_some_and(|kind| match kind {
        SetReplicas | SetRateLimit | User => false,
        Truncate | Refill | Setting | WaitForFill | WaitForSource | Flush => true,
        _ => kind.is_write() || kind.is_definition(),
    })
}

/// The number of replicas that the step asks for.
fn replicas_of(step: &Step) -> Option<u32> {
    let Action::Sql(statement) = &step.action else { return None };
    let options = match parse_on_storage(Some(&statement.sql).filter(|sql| kind_by_verb(sql).is_none())?)? {
        Statement::CreateTable(table) => table.options,
        Statement::CreateView(view) | Statement::ReplaceView(view) => view.options,
        _ => return None,
    };
    options.iter().find(|(name, _)| name == "replicas")?.1.parse().ok()
}

async fn count(plan: Plan, directory: &Path) -> Option<Vec<Source>> {
    let founders = (1..=u64::from(plan.cluster.nodes)).map(NodeId);
    let known = Mutex::new((Model::new(&plan.cluster.options, founders), MetaState::new()));
    let counter = Arc::new(Counter { known, aim: Aim::new(&plan), plan, directory: directory.to_path_buf() });

    // The machines need a hub. It hears no event, and its verdict is not read.
    let plan = &counter.plan;
    let (hub, ..) = Hub::of(plan, Trace::new());
    let started = Cluster::start(counter.clone(), None, directory, &plan.cluster, hub.draws(), hub.trace(), &hub);
    let cluster = started.await.ok()?;
    cluster.bootstrap().await.ok()?;

    let unsent = Vec::from_iter(counter.rules().map(|(_, rule)| rule).filter(|rule| rule.is_a_client()));
    let session = cluster.clients().session();
    let client = Client { counter: &counter, cluster, session, started: Vec::new(), unsent };
    let _ = timeout(plan.budget.duration(), client.run()).await;
    Some(counter.sources())
}

impl<'a> Client<'a> {
    async fn run(mut self) {
        for step in &self.counter.plan.steps {
            self.step(&step.action).await;
        }

        let mut last_busy = now();
        while !self.is_done() && now() < last_busy + QUIET {
            sleep(POLL).await;
            self.send_rules().await;
            if self.counter.known().0.fills.iter().any(|(_, fill)| !fill.course.is_live) {
                last_busy = now();
            }
        }
    }

    /// A later round has the rows that the statements of rules change.
    fn is_done(&self) -> bool {
        let is_later =
            |(_, rule): (usize, &Rule)| matches!(&rule.on, Trigger::Fill(at) if at.progress.round() > Some(1));
        self.counter.rules().all(|(_, rule)| self.counter.has_begun(rule))
            && (self.unsent.is_empty() || !self.counter.rules().any(is_later))
    }

    async fn step(&mut self, action: &'a Action) {
        let start = match action {
            Action::Sql(statement) if kind(&statement.sql).is_some_and(Kind::is_write) => statement.start.as_deref(),
            Action::Load(load) => load.start.as_deref(),
            _ => None,
        };
        match (action, start) {
            _ if self.is_done() => {}
            (_, Some(name)) => self.started.push((name, action)),
            (Action::Join(name), _) => {
                for (_, action) in Vec::from_iter(self.started.extract_if(.., |(started, _)| started == name)) {
                    self.act(action).await;
                }
            }
            (Action::Repeat { times, steps }, _) => {
                for step in (0..*times).flat_map(|_| steps) {
                    Box::pin(self.step(&step.action)).await;
                }
            }
            _ => {
                if matches!(action, Action::Sleep(time) if time.duration() >= QUIET)
                    || matches!(action, Action::Wait(_))
                {
                    for (_, started) in std::mem::take(&mut self.started) {
                        self.act(started).await;
                    }
                }
                self.act(action).await
            }
        }
        self.send_rules().await;
    }

    async fn act(&self, action: &Action) {
        match action {
            // A started wait may need a later step.
            Action::Sql(statement) if statement.start.is_some() && kind(&statement.sql).is_some_and(Kind::is_wait) => {}
            Action::Sql(statement) => self.send(&statement.sql).await,
            Action::Fault(Fault::Sql(sql)) => {
                for sql in rule_sql::statements(sql).iter().filter(|sql| decides_rows(sql)) {
                    self.send(sql).await;
                }
            }
            Action::Load(load) => _ = self.load(load).await,
            Action::Produce(produce) => _ = self.cluster.kafka().map(|kafka| kafka.produce(produce)),
            Action::Sleep(time) => sleep(time.duration()).await,
            Action::Wait(wait) => {
                if let Until::Ready(name) = &wait.until {
                    self.send(&format!("WAIT FOR MATERIALIZED VIEW {} TIMEOUT '{}'", quote_name(name), wait.within))
                        .await;
                }
            }
            _ => {}
        }
    }

    /// Sends the statements of the rules whose fills have begun.
    async fn send_rules(&mut self) {
        while let Some(at) = self.unsent.iter().position(|rule| self.counter.has_begun(rule))
            && !self.is_done()
        {
            for step in all_steps(&self.unsent.remove(at).steps) {
                self.act(&step.action).await;
            }
        }
    }

    /// The run may wait for a view in a step that the census leaves out.
    async fn send(&self, sql: &str) {
        let within = self.counter.plan.budget.duration();
        while self
            .session
            .execute_within(sql, within)
            .await
            .is_err_and(|err| err.code() == Invalid::ViewNotReady.code())
        {
            sleep(QUIET).await;
        }
    }

    async fn load(&self, load: &Load) -> Option<()> {
        let table = self.counter.known().1.table(&load.table)?.clone();
        for batch in data::read(&self.counter.directory, load, &table).ok()? {
            if table.schema.source().is_some() {
                self.cluster.kafka()?.produce_batch(&table, &batch).await.ok()?;
            } else {
                self.session.insert_within(&table.name, batch, self.counter.plan.budget.duration()).await.ok()?;
            }
        }
        Some(())
    }
}

impl Listen for Counter {
    fn on_event(&self, node: NodeId, event: &Event) {
        let (model, meta) = &mut *self.known();
        model.receive(now(), Input::Event(node, event));

        let Some(entry) = model.log.new_entry(event).and_then(|entry| entry.of_meta()).cloned() else { return };
        meta.apply_entry(entry);
        for table in meta.procedures().filter_map(|procedure| procedure.subject.table()) {
            if model.table(table.id).is_none() {
                model.learn(table);
            }
        }
    }
}

impl Counter {
    fn known(&self) -> MutexGuard<'_, (Model, MetaState)> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The `progress` rules, with their indexes.
    fn rules(&self) -> impl Iterator<Item = (usize, &Rule)> {
        self.plan.rules.iter().enumerate().filter(|(_, rule)| matches!(rule.on, Trigger::Fill(_)))
    }

    /// The fills in which the rule will fire. It passes over a later fill of the same name.
    fn watched(&self, model: &Model, rule: &Rule) -> Vec<FillId> {
        let mut ids = model.fills.ids();
        ids.retain(|id| self.aim.watches(model, *id, rule));
        let first = ids.first().map(|id| model.fills.get(*id).object);
        ids.retain(|id| Some(model.fills.get(*id).object) == first);
        ids
    }

    /// Whether all sources of the rule's view or index have begun their first round.
    fn has_begun(&self, rule: &Rule) -> bool {
        let model = &self.known().0;
        let watched = self.watched(model, rule);
        let has_round = |id: &FillId| !model.fills.get(*id).course.rounds.is_empty();
        watched.first().is_some_and(|id| have_all_begun(model, *id)) && watched.iter().all(has_round)
    }

    fn sources(&self) -> Vec<Source> {
        let model = &self.known().0;
        let watchers = Vec::from_iter(self.rules().map(|(index, rule)| (index, rule, self.watched(model, rule))));
        let watched = watchers.iter().flat_map(|(.., ids)| ids);
        let objects = BTreeSet::from_iter(watched.map(|id| model.fills.get(*id).object));

        let mut sources = Vec::new();
        for (id, fill) in model.fills.iter().filter(|(_, fill)| objects.contains(&fill.object)) {
            let Some(round) = fill.course.rounds.first() else { continue };
            let rows = round.rows.len() as u64;
            let written = model.region(id.source).map(|region| region.written(round.upto, region.sequence()));
            let view = if let Subject::View(leg) = id.subject { model.table(leg.view) } else { None };
            let has_own_size = view.and_then(|view| view.view.as_ref()?.chunk_rows).is_some();

            let watch = |(rule, Rule { on, .. }): (usize, &Rule)| {
                let Trigger::Fill(place) = on else { return None };
                let before = rows_before(place.progress, rows).filter(|_| place.progress.round() == Some(1));
                Some(Watch { rule, silent: before.map_or(0..0, |before| silent_rows(model, id, before)) })
            };
            let own = watchers.iter().filter(|(.., ids)| ids.contains(&id));
            sources.push(Source {
                fill: fill.name.clone(),
                region: model.region_name(id.source).unwrap_or_default(),
                rows,
                changed_rows: BTreeSet::from_iter(written.into_iter().flatten()).len() as u64,
                batch_rows_max: (!has_own_size).then_some(fill.batch_rows),
                watches: own.filter_map(|(index, rule, _)| watch((*index, rule))).collect(),
            });
        }
        sources
    }
}

/// The positions around row number `row` of the first round whose rows the view's query drops. Empty if it keeps that row.
fn silent_rows(model: &Model, id: FillId, row: u64) -> Range<u64> {
    let course = &model.fills.get(id).course;
    let (Subject::View(leg), Some(round)) = (id.subject, course.rounds.first()) else { return 0..0 };
    let view = model.table(leg.view).filter(|table| table.view.is_some());
    let (Some(view), all) = (view, round.rows.len() as u64) else { return 0..0 };
    let is_silent = |range: Range<u64>| {
        let (source, rows) =
            (FeederLeg { leg: leg.leg, feeder: id.source }, &round.rows[range.start as usize..range.end as usize]);
        course.destinations.iter().all(|region| rows_routed_to(model, view, *region, source, round.upto, rows) == 0)
    };
    if !(1..=all).contains(&row) || !is_silent(row - 1..row) {
        return 0..0;
    }

    let before = longest(row, |rows| is_silent(row - rows..row));
    let after = longest((all - row).min(SILENT_ROWS_MAX), |rows| is_silent(row..row + rows));
    row - before..row + after
}

/// The greatest length up to `most` for which `holds` is true. It is true for all shorter ones.
fn longest(most: u64, holds: impl Fn(u64) -> bool) -> u64 {
    let (mut good, mut bad) = (0, most + 1);
    while good + 1 < bad {
        // Short lengths come first, because they are common and cheap.
        let length = (2 * good + 1).min(good.midpoint(bad));
        if holds(length) { good = length } else { bad = length }
    }
    good
}
