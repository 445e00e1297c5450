//! Runs a list of steps, the scenario's own or a [rule's](rules). Each waits for the one before, and its failure ends the
//! run.

mod rules;

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use engine::frontend::Output;
use engine::types::{NodeId, RegionId};
use engine::{Error, Result};
use madsim::task::JoinHandle;
use tokio::sync::{mpsc, watch};

use super::answers::{self, one_line};
use super::clients::Clients;
use super::hub::{Firing, Hub, It, State, now};
use super::inject::{Injector, Seek};
use super::probes;
use super::refusal::Before;
use super::simulate::Parts;
use super::skips::Skips;
use crate::outcome::Outcome;
use crate::outcome::account::{Demand, Skip};
pub(super) use crate::outcome::cause::Failed;
use crate::outcome::effect::{Effect, Unit};
use crate::outcome::line::Line;
use crate::plan::relax::{FRAGILE_STEP, drop_expected_rows};
use crate::run::cluster::Cluster;
use crate::scenario::answer::{Answer, DEADLINE, UNKNOWN_OUTCOME};
use crate::scenario::clients::{CHECK, STEPS, of_checks};
use crate::scenario::fault::Fault;
use crate::scenario::overlap::Operation;
use crate::scenario::period::Period;
use crate::scenario::steps::setup_len;
use crate::scenario::target::{Region, Regions, Target};
use crate::scenario::{Action, Load, Statement, Step, Unknown, Until, Wait, data};
use crate::statement::{Kind, kind};
use crate::text::counted;

/// The timeout of a statement that sets none.
const WITHIN: Duration = Duration::from_secs(60);
/// The same with `unknown = "retry"`.
pub(super) const PATIENCE: Duration = crate::plan::deadline::DEADLINE.duration();

/// The tasks that run beside the steps. The first one that fails ends the run.
#[derive(Clone)]
pub(crate) struct Beside {
    failures: mpsc::UnboundedSender<Failed>,
    /// True once the first steps have created and loaded the tables.
    is_set_up: watch::Sender<bool>,
    /// True once the steps have ended, and all workloads have used up their `ops`.
    is_over: Arc<AtomicBool>,
}

impl Beside {
    /// The receiver gets each task's failure.
    pub(crate) fn new() -> (Beside, mpsc::UnboundedReceiver<Failed>) {
        let (failures, failed) = mpsc::unbounded_channel();
        (Beside { failures, is_set_up: watch::Sender::new(false), is_over: Arc::default() }, failed)
    }

    pub(super) fn is_set_up(&self) -> bool {
        *self.is_set_up.borrow()
    }

    pub(super) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }

    /// Ends the readers that have gone on after their `ops`.
    pub(super) fn end(&self) {
        self.is_over.store(true, Ordering::Relaxed);
    }

    /// Waits for the [setup](setup_len) at the start of the scenario.
    pub(super) async fn until_set_up(&self) {
        let _ = self.is_set_up.subscribe().wait_for(|is_set_up| *is_set_up).await;
    }

    /// Starts `task`.
    pub(crate) fn spawn(
        &self,
        task: impl Future<Output = Result<(), Failed>> + Send + 'static,
    ) -> JoinHandle<Result<(), Failed>> {
        let failures = self.failures.clone();
        madsim::task::spawn(async move {
            let ended = task.await;
            if let Err(failed) = &ended {
                // The run may be over already.
                let _ = failures.send(failed.clone());
            }
            ended
        })
    }
}

/// Runs one list of steps.
pub(crate) struct Steps {
    cluster: Cluster,
    hub: Hub,
    clients: Clients,
    injector: Injector,
    beside: Beside,
    skips: Skips,
    started: BTreeMap<String, JoinHandle<Result<(), Failed>>>,
    /// How many events of each condition earlier waits have used up.
    waited: BTreeMap<usize, u64>,
    /// The client of the steps that name none, and that of the `check` steps.
    client: String,
    checker: String,
    /// The rule whose steps these are. None: they are the scenario's own.
    fired: Option<Arc<Firing>>,
    /// A fill waits for these steps. So they get no held time back, which would never end.
    holds_a_fill: bool,
    /// The rule's first step has found its victim dead, so the other steps do not run.
    is_taken_back: bool,
}

impl Steps {
    /// A runner before its first step.
    pub(super) fn new(Parts { cluster, clients, injector, .. }: &Parts, beside: Beside, skips: Skips) -> Steps {
        Steps {
            cluster: cluster.clone(),
            hub: clients.hub().clone(),
            clients: clients.clone(),
            injector: injector.clone(),
            beside,
            skips,
            started: BTreeMap::new(),
            waited: BTreeMap::new(),
            client: STEPS.to_string(),
            checker: CHECK.to_string(),
            fired: None,
            holds_a_fill: false,
            is_taken_back: false,
        }
    }

    /// Runs the steps, then waits for the background steps that no step has joined.
    pub(crate) async fn run(&mut self, steps: &[Step]) -> Result<(), Failed> {
        self.checker = of_checks(steps).to_string();
        let (setup, rest) = steps.split_at(setup_len(steps));
        let set_up = self.in_order(setup).await;
        self.beside.is_set_up.send_replace(true);
        set_up?;
        self.in_order(rest).await?;

        for (name, started) in std::mem::take(&mut self.started) {
            let what = format!("the statement that was started as {name:?}");
            self.hub.state().under_way.insert(what.clone());
            self.join(&name, started).await?;
            self.hub.state().under_way.remove(&what);
        }
        Ok(())
    }

    async fn in_order(&mut self, steps: &[Step]) -> Result<(), Failed> {
        for step in steps {
            self.step(step).await?;
        }
        Ok(())
    }

    async fn step(&mut self, step: &Step) -> Result<(), Failed> {
        if matches!(step.action, Action::Ending(_)) {
            return Ok(());
        }
        // A lone fault has no line, so reports name only its rule.
        if self.fired.as_ref().is_some_and(|fired| !fired.is_script()) {
            return self.act_on(step).await;
        }

        let what = format!("the step of {}", step.line);
        self.hub.state().under_way.insert(what.clone());
        self.set_running(Some(step));
        super::script::begun(step.id());
        self.act_on(step).await?;
        if waits_for_fills(step) {
            let State { misses, model, .. } = &mut *self.hub.state();
            misses.note_wait(model);
        }
        self.hub.state().under_way.remove(&what);
        self.set_running(None);
        super::script::done(step.id());
        self.hub.record_progress();
        self.hub.note("step", &format!("step of {} done", step.line));
        Ok(())
    }

    fn set_running(&self, step: Option<&Step>) {
        if self.fired.is_none() {
            self.hub.state().step = step.cloned();
        }
    }

    async fn act_on(&mut self, step: &Step) -> Result<(), Failed> {
        let at_line = |failed: Failed| failed.at_line(&step.line);
        // The injector counts a fault, because only it knows whether the fault hits.
        let operation = Operation::of_step(&step.action);
        if let Some(operation) = operation {
            self.injector.intruded(self.injector.open_rows(), operation.name());
        }
        match &step.action {
            Action::Sql(statement) => self.sql(step, statement, operation).await?,
            Action::Load(load) => self.load(step, load, operation).await?,
            Action::Produce(produce) => {
                self.injector.operated(operation, now());
                let produced = self.clients.kafka().and_then(|kafka| kafka.produce(produce));
                produced.map_err(|what| at_line(Failed::new(Outcome::Harness, what)))?;
                let told =
                    format!("produce to {}: {}", produce.topic, counted(produce.messages.len() as u64, "message"));
                self.hub.state().story.step(step.id(), told);
            }
            Action::Join(name) => {
                let Some(started) = self.started.remove(name) else {
                    return Err(at_line(wrong(format!("no statement was started as {name:?}"))));
                };
                self.join(name, started).await?;
            }
            Action::Wait(wait) => {
                let waited = self.wait_beside_holds(wait).await.map_err(at_line);
                self.skips.pass_over(Some(step), waited)?;
            }
            Action::Check(sql) => {
                let checked = check_as(&self.clients, &self.checker, sql).await.map_err(at_line);
                account_for(&self.hub, step.demand(), sql, checked.map(Ok))?;
            }
            Action::Measure(name) => {
                self.hub.meter().into_iter().for_each(|meter| meter.begin_phase(name, &self.cluster));
                // Reviewed cost snapshots include this pause.
                self.hub.sleep(Duration::from_millis(1)).await;
            }
            Action::Sleep(period) => self.hub.sleep(period.duration()).await,
            Action::Ending(_) => {}
            Action::Repeat { times, steps } => {
                for _ in 0..*times {
                    for step in steps {
                        Box::pin(self.step(step)).await?;
                    }
                }
            }
            Action::Fault(fault) => self.inject(step, fault).await,
        }
        Ok(())
    }

    async fn inject(&mut self, step: &Step, fault: &Fault) {
        let told = match &self.fired {
            None => Some(self.injector.inject_step(step.id(), fault).await),
            Some(fired) => self.injector.inject_fired(fired, step, fault).await,
        };
        match told {
            None => self.is_taken_back = true,
            Some(told) if self.fired.as_ref().is_none_or(|fired| fired.is_script()) => self.note_fault(step, told),
            Some(_) => {}
        }
    }

    fn note_fault(&self, step: &Step, told: String) {
        // The verdict takes this back if the fault has no effect by the end.
        step.demand().iter().for_each(|demand| self.hub.account(demand, Ok(())));
        self.hub.state().story.step(step.id(), told);
    }

    async fn join(&mut self, name: &str, started: JoinHandle<Result<(), Failed>>) -> Result<(), Failed> {
        started.await.map_err(|err| wrong(format!("{name}: {err}")))?
    }

    async fn sql(&mut self, step: &Step, statement: &Statement, operation: Option<Operation>) -> Result<(), Failed> {
        let (clients, hub) = (self.clients.clone(), self.hub.clone());
        let node = statement.node.as_ref().and_then(|target| self.nodes("sql", target, Seek::Running).first().copied());
        if statement.node.is_some() && node.is_none() {
            let failed = wrong("`node` matches no node at this time".to_string()).at_line(&step.line);
            return self.skips.pass_over(Some(step), Err(failed));
        }
        let (line, mut demand, holds_a_fill) = (step.line.clone(), step.demand(), self.holds_a_fill);
        let mut sent = Statement { within: statement.within.map(|within| self.time_of(within)), ..statement.clone() };
        sent.client.get_or_insert_with(|| self.client.clone());
        if !self.skips.compares_rows() {
            drop_expected_rows(&mut sent);
            let is_dropped = !sent.answers().iter().any(Answer::is_expectation);
            demand.take_if(|_| is_dropped).iter().for_each(|demand| self.hub.account(demand, Err(Skip::Varied)));
        }
        let task = async move {
            let checked = run_statement(clients, hub.clone(), &line, &sent, node, holds_a_fill).await;
            account_for(&hub, demand, &sent.sql, checked.map_err(|failed| failed.at_line(&line)))
        };
        self.run_or_start(step, statement.start.as_ref(), operation, task).await
    }

    async fn load(&mut self, step: &Step, load: &Load, operation: Option<Operation>) -> Result<(), Failed> {
        let client = load.client.clone().or_else(|| Some(self.client.clone()));
        let task = run_load(self.clients.clone(), self.hub.clone(), step.line.clone(), Load { client, ..load.clone() });
        let line = step.line.clone();
        let task = async move { task.await.map_err(|failed| failed.at_line(&line)) };
        self.run_or_start(step, load.start.as_ref(), operation, task).await
    }

    /// Runs `task`, or starts it in the background under the name `start`.
    async fn run_or_start(
        &mut self,
        step: &Step,
        start: Option<&String>,
        operation: Option<Operation>,
        task: impl Future<Output = Result<(), Failed>> + Send + 'static,
    ) -> Result<(), Failed> {
        let (injector, since) = (self.injector.clone(), now());
        let (skips, step) = (self.skips.clone(), step.clone());
        let task = async move {
            let ended = task.await;
            injector.operated(operation, since);
            skips.pass_over(Some(&step), ended)
        };
        let Some(name) = start else { return task.await };

        self.started.insert(name.clone(), self.beside.spawn(task));
        Ok(())
    }

    /// The nodes that `target` means now. `old leader` is the last leader that a fault has hit, in whatever state.
    fn nodes(&self, name: &str, target: &Target, seek: Seek) -> Vec<NodeId> {
        let own_faults = self.fired.as_ref().map_or("step", |fired| fired.rule.as_str());
        let (name, seek) = if *target == Target::OldLeader { (own_faults, Seek::Any) } else { (name, seek) };
        self.injector.seeking(seek).nodes(name, target, self.it())
    }

    fn it(&self) -> It {
        self.fired.as_ref().map_or_else(It::default, |fired| fired.it)
    }

    /// After a step was passed over, a later one may never end. It then gets the short time of such a step.
    fn time_of(&self, within: Period) -> Period {
        if within.duration() == PATIENCE && self.skips.has_any() { FRAGILE_STEP } else { within }
    }

    /// The step gets back the time that a breakpoint has taken, and that of a rule which it waits for.
    async fn wait_beside_holds(&mut self, wait: &Wait) -> Result<(), Failed> {
        let wait = &Wait { within: self.time_of(wait.within), ..wait.clone() };
        let mut within = wait.within.duration();
        loop {
            let held = self.hub.held_time();
            let waited = self.wait(wait, within).await;
            let has_fired = matches!(&wait.until, Until::Fired(rule) if self.hub.state().struck(rule) > 0);
            if waited.is_ok() || self.holds_a_fill || self.hub.held_time() == held && !has_fired {
                return waited;
            }
            within = (self.hub.held_time() - held).max(RETURNED_MIN);
        }
    }

    async fn wait(&mut self, wait: &Wait, within: Duration) -> Result<(), Failed> {
        let mut nodes = Vec::new();
        let counter = match &wait.until {
            Until::Event(condition) => Some(self.hub.state().count(condition)),
            _ => None,
        };
        let used = counter.map_or(0, |counter| *self.waited.entry(counter).or_default());
        let deadline = now() + within;
        let mut last = String::new();
        while now() < deadline {
            if let (true, Until::Up(target) | Until::Down(target)) = (nodes.is_empty(), &wait.until) {
                // The target is resolved only once.
                nodes = self.nodes("wait", target, Seek::Down);
            }
            let probe = self.holds(&wait.until, &nodes, counter, used);
            let probed = match (madsim::time::timeout(deadline - now(), probe).await, &wait.until) {
                (Ok(probed), _) => probed,
                // The probe may be waiting for a dead node, so meta's log decides.
                (Err(_), Until::Ready(name)) => {
                    let unready = self.hub.state().unready(name);
                    match unready {
                        Some(why) => Err(why),
                        None => self.holds(&wait.until, &nodes, counter, used).await,
                    }
                }
                (Err(_), _) if last.is_empty() => Err("a node does not answer".to_string()),
                (Err(_), _) => break,
            };
            match probed {
                Ok(()) => {
                    if let Some(counter) = counter {
                        self.waited.insert(counter, self.hub.state().counted(counter));
                    }
                    return Ok(());
                }
                Err(why) => last = why,
            }
            let mut pulse = self.hub.pulse();
            let _ =
                madsim::time::timeout(deadline.saturating_sub(now()).min(Duration::from_millis(200)), pulse.changed())
                    .await;
        }
        Err(Failed::new(Outcome::Liveness, format!("the wait timed out after {}: {last}", wait.within)))
    }

    /// Probes the condition, and returns why it does not hold. Earlier waits have `used` some events of `counter`.
    async fn holds(&self, until: &Until, nodes: &[NodeId], counter: Option<usize>, used: u64) -> Result<(), String> {
        match until {
            Until::Ready(name) => {
                self.clients.learn().await.map_err(|err| err.to_string())?;
                self.hub.state().unready(name).map_or(Ok(()), Err)
            }
            Until::Leader(regions) => {
                let regions = self.regions(regions);
                if regions.is_empty() {
                    return Err("there is no such region".into());
                }
                for region in regions {
                    let leader = self.hub.state().leader(region);
                    let Some(leader) = leader.filter(|leader| self.cluster.is_up(*leader)) else {
                        return Err(format!("{region} has no leader"));
                    };
                    match probes::status(&self.cluster, leader, region).await {
                        Some(status) if status.is_leader => {}
                        _ => return Err(format!("{leader} does not lead {region}")),
                    }
                }
                Ok(())
            }
            Until::Converged(regions) => {
                let regions = self.regions(regions);
                if regions.is_empty() {
                    return Err("there is no such region".into());
                }
                match probes::apart(&self.cluster, &self.hub, &regions).await {
                    None => Ok(()),
                    Some(why) => Err(why),
                }
            }
            Until::Up(target) | Until::Down(target) => {
                let is_up = matches!(until, Until::Up(_));
                let fits =
                    |node: &NodeId| self.cluster.is_up(*node) == is_up || !is_up && self.injector.has_spared(*node);
                let is_so = !nodes.is_empty() && nodes.iter().all(fits);
                let why = match (nodes.is_empty(), is_up) {
                    (true, _) => "no node at this time",
                    (false, true) => "down",
                    (false, false) => "up",
                };
                is_so.then_some(()).ok_or_else(|| format!("{target} is {why}"))
            }
            Until::Event(condition) => {
                let seen = counter.map_or(0, |counter| self.hub.state().counted(counter));
                (seen > used).then_some(()).ok_or_else(|| format!("no {condition}"))
            }
            Until::Fired(rule) => {
                self.injector.settle_rules();
                let state = self.hub.state();
                let lack = if state.struck(rule) > 0 { "taken effect" } else { "fired" };
                state.rules.has_taken_effect(rule).then_some(()).ok_or_else(|| format!("rule {rule} has not {lack}"))
            }
        }
    }

    /// The existing regions that `names` means.
    fn regions(&self, names: &Regions) -> Vec<RegionId> {
        match names {
            Regions::One(Region::It) => Vec::from_iter(self.it().region),
            _ => self.hub.state().regions(names),
        }
    }
}

/// The time for a step: its own, else its client's, else what `unknown` needs.
fn deadline_of(clients: &Clients, client: &str, within: Option<Period>, unknown: Unknown) -> Duration {
    let usual = if unknown == Unknown::Retry { PATIENCE } else { WITHIN };
    within.map(Period::duration).or_else(|| clients.deadline(client)).unwrap_or(usual)
}

/// A wait that is repeated after a hold gets at least this time, so that its request can arrive.
const RETURNED_MIN: Duration = Duration::from_secs(1);

/// Whether the step returns only when a fill has ended.
fn waits_for_fills(step: &Step) -> bool {
    match &step.action {
        Action::Sql(statement) => statement.start.is_none() && must_see_fills_end(statement),
        Action::Wait(wait) => matches!(wait.until, Until::Ready(_)),
        _ => false,
    }
}

/// Whether the statement waits for a fill, and fails at its timeout.
fn must_see_fills_end(statement: &Statement) -> bool {
    let may_time_out = statement.unknown == Unknown::Ignore || statement.accepts(&[DEADLINE, UNKNOWN_OUTCOME]);
    !may_time_out && kind(&statement.sql).is_some_and(Kind::waits_for_fills)
}

/// Whether the statement, or a part of it, got no answer in time.
pub(super) fn has_timed_out(err: &Error) -> bool {
    match err {
        Error::Partial { cause, .. } => has_timed_out(cause),
        _ => matches!(err, Error::Unknown { .. } | Error::Deadline { .. }),
    }
}

/// Whether a disk has failed the statement, or a part of it.
fn is_disk_error(err: &Error) -> bool {
    match err {
        Error::Partial { cause, .. } => is_disk_error(cause),
        _ => matches!(err, Error::Io { .. } | Error::Damaged { .. }),
    }
}

/// Reports what became of the check of a statement. A timeout has compared nothing.
pub(super) fn account_for(
    hub: &Hub,
    demand: Option<Demand>,
    sql: &str,
    checked: Result<Result<(), Skip>, Failed>,
) -> Result<(), Failed> {
    if let Some(demand) = demand {
        match &checked {
            Ok(checked) => hub.account(&demand, *checked),
            Err(failed) if failed.outcome == Outcome::Liveness => hub.account(&demand, Err(Skip::NoAnswer)),
            Err(_) => hub.conclude(&demand, false),
        }
    }
    checked.map(drop).map_err(|failed| hub.blame(failed, sql))
}

/// The inner error says why no answer was compared.
async fn run_statement(
    clients: Clients,
    hub: Hub,
    line: &Line,
    statement: &Statement,
    node: Option<NodeId>,
    holds_a_fill: bool,
) -> Result<Result<(), Skip>, Failed> {
    let client = statement.client.as_deref().unwrap_or(STEPS);
    let within = deadline_of(&clients, client, statement.within, statement.unknown);
    let deadline = now() + within;
    let named = &statement.sql;
    let mut statement = Statement { sql: hub.with_job_id(named, within).await, ..statement.clone() };
    let mut within = deadline.saturating_sub(now());
    let before = Before::now(&clients);
    let truncated = hub.state().relations().rows_to_truncate(&statement.sql);
    let answer = loop {
        let (sql, timeout, held) = (&statement.sql, within, hub.held_time());
        let answer = match node {
            _ if clients.uses_postgres(client) => clients.execute_by_postgres(client, node, sql, timeout).await,
            None => clients.execute(client, sql, timeout).await,
            Some(node) => clients.execute_at(client, node, sql, timeout).await,
        };
        if let Some(later) = hub.with_later_job_id(named, sql, answer.as_ref().err()) {
            statement.sql = later;
            continue;
        }

        // If the statement timed out while a breakpoint held a fill, repeat it for as long as that hold lasted.
        let is_late = answer.as_ref().is_err_and(has_timed_out);
        if holds_a_fill || !(is_late && hub.held_time() > held && must_see_fills_end(&statement)) {
            break answer;
        }
        within = (hub.held_time() - held).max(RETURNED_MIN);
    };
    let told = match answer.as_ref().map(answers::count) {
        Ok(rows) => format!("{}: {}", head(&statement.sql), rows.map_or("done".into(), |rows| counted(rows, "row"))),
        Err(err) => format!("{}: {}", head(&statement.sql), err.code()),
    };
    hub.note("answer", &told);
    let accepted = statement.answers();
    let mismatches: Option<Vec<String>> =
        accepted.iter().map(|one| answers::mismatch(one, &statement.sql, &answer)).collect();
    if mismatches.is_none() && accepted.iter().any(Answer::is_expectation) {
        hub.note_expected(&statement.sql, answer.as_ref());
    }

    // A story must not depend on the schedule, and the schedule may choose among several answers.
    let is_one_of = accepted.len() > 1 && mismatches.is_none();
    let told =
        if is_one_of { format!("{}: one of {} accepted answers", head(&statement.sql), accepted.len()) } else { told };
    hub.state().story.step(line.number(), told);
    if clients.written_scenario().is_some() && accepted.iter().all(|one| one.rows.is_none()) {
        let demand = || Demand::write(&statement.sql, line);
        match answer.as_ref().map(|output| answers::changed(output, truncated)) {
            Ok(Some(rows)) => hub.state().account.item(demand()).count_write(rows),
            Err(err) if has_timed_out(err) && kind(&statement.sql).is_some_and(Kind::is_write) => {
                hub.state().account.item(demand()).skip(Skip::NoAnswer, 1);
            }
            _ => {}
        }
    }
    let is_ignored = statement.unknown == Unknown::Ignore && accepted.iter().any(|one| one.error.is_none());
    let describe = |mismatches: Vec<String>| match mismatches.as_slice() {
        [only] => only.clone(),
        all => {
            let each = (1..).zip(all).map(|(number, mismatch)| format!("\nanswer {number}: {mismatch}"));
            format!("the answer is none of the {} that the step accepts{}", all.len(), each.collect::<String>())
        }
    };
    match (answer, mismatches) {
        (Ok(_), None) => {}
        (Err(_), None) => return Ok(Ok(())),
        (Err(err), _) if is_ignored && has_timed_out(&err) => return Ok(Err(Skip::NoAnswer)),
        // After a disk error, the statement may or may not be applied.
        (Err(Error::Io { .. }), _) if is_ignored && !hub.state().is_calm() => return Ok(Err(Skip::Refused)),
        // The client resends after a read error, so its time has run out.
        (Err(Error::Damaged { .. }), _) if is_ignored && clients.disks_refuse_to_read() => {
            return Ok(Err(Skip::NoAnswer));
        }
        (Ok(_), Some(mismatches)) => return Err(wrong(describe(mismatches))),
        (Err(err), Some(mismatches)) => {
            return Err(before.failure(&clients, &statement.sql, &err, describe(mismatches)));
        }
    }
    if kind(&statement.sql).is_some_and(|kind| kind.is_definition() || kind == Kind::Refill) {
        clients.learn().await.map_err(|err| failed(&err, format!("after the statement: {err}")))?;
    }
    Ok(Ok(()))
}

async fn run_load(clients: Clients, hub: Hub, line: Line, load: Load) -> Result<(), Failed> {
    let Some(table) = clients.table(&load.table) else {
        return Err(wrong(format!("there is no table {}", load.table)));
    };
    // Data that does not fit the table is the scenario's mistake.
    let unfit = |what: String| Failed::new(Outcome::Harness, what);
    let (mut batches, columns) = clients.rows(&table, &load).map_err(unfit)?;
    super::script::loaded(line.number(), &batches);
    let mut keys = if clients.written_scenario().is_some() { data::keys(&table, &batches) } else { Vec::new() };
    let client = load.client.as_deref().unwrap_or(STEPS);
    let deadline = now() + deadline_of(&clients, client, load.within, load.unknown);
    let mut rows = 0;
    if let Some(name) = load.ingest.as_deref().filter(|_| load.pieces) {
        let within = deadline.saturating_sub(now());
        let ingested = clients.ingest_in_pieces(client, (&table, name), &batches, load.batch, within).await;
        rows = ingested.map_err(|err| failed(&err, format!("load of {}: {err}", load.table)))?;
        batches.clear();
    }
    for (number, batch) in batches.into_iter().enumerate() {
        if table.schema.source().is_some() {
            clients.kafka().map_err(unfit)?.produce_batch(&table, &batch).await.map_err(unfit)?;
            rows += batch.num_rows() as u64;
            continue;
        }
        let file = load.ingest.as_ref().map(|name| format!("{name}/{number}"));
        rows += match clients.insert(client, &table, batch, file.as_deref(), deadline.saturating_sub(now())).await {
            Ok(rows) => rows,
            Err(err) if load.unknown == Unknown::Ignore && (has_timed_out(&err) || is_disk_error(&err)) => break,
            Err(err) => return Err(failed(&err, format!("load of {}: {err}", load.table))),
        };
    }
    let told = format!("load of {}: {rows} rows", load.table);
    hub.note("answer", &told);

    // A load that gave up has written its first rows.
    keys.truncate(usize::try_from(rows).unwrap_or(usize::MAX));
    let replaced = data::repeats(keys);
    let mut state = hub.state();
    state.story.step(line.number(), told);
    let entry = state.account.item(Demand::write(&format!("load of {}", load.table), &line));
    entry.count(Effect::new(Unit::Rows, rows - replaced));
    entry.effects.add(columns);
    if replaced > 0 {
        let remedy = "add the column that tells them apart to the PRIMARY KEY, or remove them from the file";
        entry.effects.add(Effect::new(Unit::Keys, rows - replaced).of(rows).or_else(remedy));
    }
    Ok(())
}

/// A query that must return nothing.
pub(crate) async fn check(clients: &Clients, sql: &str) -> Result<(), Failed> {
    check_as(clients, CHECK, sql).await
}

async fn check_as(clients: &Clients, client: &str, sql: &str) -> Result<(), Failed> {
    let before = Before::now(clients);
    let answer = match client == STEPS && clients.uses_postgres(client) {
        true => clients.execute_by_postgres(client, None, sql, WITHIN).await,
        false => clients.query(client, sql).await,
    };
    match answer {
        Ok(ref output @ Output::Rows { ref batches, .. }) => {
            let count: usize = batches.iter().map(|batch| batch.num_rows()).sum();
            if count == 0 {
                clients.hub().note_expected(sql, Ok(output));
                return Ok(());
            }
            let rows = answers::first_rows(batches);
            let count = counted(count as u64, "row");
            Err(wrong(format!("a query that must return no row returns {count}\n{}\n{rows}", one_line(sql))))
        }
        Ok(_) => Err(wrong(format!("{sql}: the statement is not a query"))),
        Err(err) => Err(before.failure(clients, sql, &err, format!("{sql}: {err}"))),
    }
}

/// The first words of a statement, for the story.
fn head(sql: &str) -> String {
    let words: Vec<&str> = sql.split_whitespace().take(3).collect();
    words.join(" ")
}

fn wrong(what: String) -> Failed {
    Failed::new(Outcome::Safety, what)
}

/// A timeout or a damaged file fails with `liveness`. Any other error fails with `safety`.
pub(super) fn failed(err: &Error, what: String) -> Failed {
    let refused = matches!(err, Error::Deadline { .. } | Error::Partial { .. } | Error::Damaged { .. });
    let late = err.is_retryable() || refused;
    let what = match err {
        Error::Invalid { .. } => {
            format!("{what}\nThe engine refuses the statement as invalid. If it is valid, this is a bug in the engine.")
        }
        _ => what,
    };
    Failed::new(if late { Outcome::Liveness } else { Outcome::Safety }, what)
}
