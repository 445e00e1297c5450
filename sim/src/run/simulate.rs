//! One run of a plan: the cluster, its clients and its faults; then calm, convergence, and the verdict.

use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use engine::server::Stop;
use engine::types::{NodeId, RegionId};
use madsim::runtime::{Handle, Runtime};
use tokio::sync::{mpsc, oneshot};

use super::FullSetup;
use super::branch::Branches;
use super::breakpoint::Armed;
use super::calm::{self, late};
use super::cells::quoted_rows;
use super::clients::{Clients, as_text, quoted};
use super::ending::Finale;
use super::hub::{Hub, State, Strike, now};
use super::inject::{History, Injector, Listener, rule_label};
use super::live::Live;
use super::real::Real;
use super::refusal::Before;
use super::self_test::{Trial, misbehave};
use super::steps::{Beside, Failed, Steps, check};
use super::{escapes, fills, handover, meter, probes, scans, work, workload};
use crate::draw::Draws;
use crate::oracle::{LIVENESS, ViewOracle, images};
use crate::outcome::Outcome;
use crate::outcome::cause::{Cause, Part};
use crate::outcome::full::{FullReport, Observed};
use crate::outcome::report::{Checkpoint, Effect, Failure, ResultRows, SeedReport};
use crate::plan::Plan;
use crate::run::cluster::Cluster;
use crate::scenario::period::Period;
use crate::scenario::{Held, ending};
use crate::trace::{self, Trace};

/// Runs it, and in the middle of it the misbehaviour of a `trial`. The caller's thread must be fresh.
pub fn run(setup: FullSetup, live: &Arc<Live>, trial: Option<Trial>) -> FullReport {
    let FullSetup { base: setup, requests } = setup;
    let plan = &setup.plan;
    let (real, pace) = requests.servers.map(Real::start_pacing).unzip();
    // madsim asks the kernel for zero random bytes here.
    let runtime = escapes::allowed(|| Runtime::with_seed_and_config(plan.seed, madsim::Config::default()));
    let recorder = live.clone();
    let trace =
        Trace::heard_by(live.records().then(|| -> trace::Listener { Arc::new(move |seen| recorder.event(seen)) }));
    let breakpoint = Armed::new(requests.breakpoint, &trace);
    runtime.block_on(async {
        for _ in 0..plan.stir {
            let _: u64 = madsim::rand::random();
            tokio::task::yield_now().await;
        }
        let stopped = stopped_after(setup.until, breakpoint.last_event, &trace);
        let (hub, fired, swapped) = Hub::new(plan, trace);
        pace.map(madsim::task::spawn);
        if requests.handover {
            hub.keep_history();
        }
        let branches = Branches::new(plan, hub.draws(), hub.trace(), live.trunk());
        let history = History::default();
        let records = Records { hub: hub.clone(), branches, history, first_step: Arc::default() };
        let known = records.clone();
        live.on_panic(move || broken_off(&known));
        if let Some(trial) = trial {
            madsim::task::spawn(misbehave(trial, plan.seed, hub.clone()));
        }
        let verdict = Arc::new(OnceLock::new());
        let mut run = Run {
            hub: hub.clone(),
            records,
            breakpoint,
            parts: None,
            phases: requests.phases,
            real: real.clone(),
            verdict: verdict.clone(),
        };
        let ended = tokio::select! {
            biased;
            () = failed(&hub) => Ended::Found,
            Some(what) = async { real.as_ref()?.trouble().await } => Ended::Failed(Failed::new(Outcome::Harness, what)),
            until = stopped => Ended::Stopped(until),
            ended = run.all(plan, &setup.directory, fired, swapped) => match ended {
                Ok(is_whole) => Ended::Finished { is_whole },
                Err(failed) => Ended::Failed(failed),
            },
            () = out_of_budget(plan, &verdict) => {
                let waits = Vec::from_iter(hub.state().under_way.iter().cloned()).join(", ");
                let what = format!("the budget of {} of virtual time is used up: it waits for {waits}", plan.budget);
                let cause = Cause::Budget(plan.budget.to_string());
                Ended::Failed(Failed { outcome: Outcome::Liveness, cause, what })
            }
        };
        if let Some(real) = &real {
            real.kill_all();
        }
        // The run goes on for a moment after the trace has ended. What it finds then is not part of the prefix.
        let ended_ms = hub.state().failure().and_then(|(failure, _)| failure.at_ms).unwrap_or(now().as_millis() as u64);
        let ended = match (setup.until, ended) {
            (Some(until), _) if ended_ms > until.ms => Ended::Stopped(until),
            (_, ended) => ended,
        };
        let dumped = match (&setup.disks, &run.parts) {
            (Some(folder), Some(parts)) if requests.handover => handover::write(&parts.cluster, &hub, folder),
            (Some(folder), Some(parts)) => parts.cluster.dump_disks(folder),
            _ => Ok(()),
        };
        let mut report = run.report(plan, ended).await;
        if let Err(err) = dumped {
            report.base = report.base.turned(Outcome::Harness, "harness: the disks cannot be kept", err.to_string());
        }
        hub.state().explain(&mut report);
        report.observed.stall_ms = real.map(|real| real.stall_ms.load(Ordering::Relaxed));
        report
    })
}

/// How a run came to its end.
enum Ended {
    /// What was to be judged at the end was judged.
    Finished {
        /// Not if a step or a client did not come to its end, and is excused.
        is_whole: bool,
    },
    /// An oracle found something; the hub knows what.
    Found,
    /// At the virtual time that the user named.
    Stopped(Period),
    /// Something was not as the scenario says, or did not end.
    Failed(Failed),
}

/// Ready when the budget is used up, unless the ending has begun. Its steps have their own timeouts.
async fn out_of_budget(plan: &Plan, verdict: &OnceLock<FullReport>) {
    sleep_in_a_task(plan.budget.duration()).await;
    if verdict.get().is_some() {
        std::future::pending::<()>().await;
    }
}

/// Sleeps in a task of its own: each event wakes the caller, and madsim keeps a timer for each poll of a `Sleep`.
async fn sleep_in_a_task(time: Duration) {
    drop(madsim::task::spawn(madsim::time::sleep(time)).await);
}

/// Ends the trace after the millisecond `until`, or after the event `last`. The future is ready at the next event, and never
/// without either.
fn stopped_after(until: Option<Period>, last: Option<u64>, trace: &Trace) -> impl Future<Output = Period> + use<> {
    let (stop, stopped) = oneshot::channel();
    if let Some(until) = until {
        trace.end_at(until.duration() + Duration::from_millis(1), move || _ = stop.send(until));
    } else if let Some(last) = last {
        let ending = trace.clone();
        trace.after_event(last, move || {
            let until = Period::ms(ending.last().as_millis() as u64);
            ending.end_at(Duration::ZERO, move || _ = stop.send(until));
        });
    }
    async move {
        match stopped.await {
            Ok(until) => until,
            Err(_) => std::future::pending().await,
        }
    }
}

async fn failed(hub: &Hub) {
    let mut pulse = hub.pulse();
    while hub.state().failure().is_none() {
        if pulse.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// The parts of a run that its report is made from, also after a panic.
#[derive(Clone)]
struct Records {
    hub: Hub,
    branches: Branches,
    history: History,
    first_step: Arc<OnceLock<Duration>>,
}

struct Run {
    hub: Hub,
    records: Records,
    breakpoint: Armed,
    parts: Option<Parts>,
    /// The steps that start a measured phase.
    phases: Vec<(usize, String)>,
    real: Option<Arc<Real>>,
    /// The report as of the start of the ending. Claims and snapshots do not count what an ending does.
    verdict: Arc<OnceLock<FullReport>>,
}

struct Parts {
    cluster: Cluster,
    clients: Clients,
    injector: Injector,
    /// The rows of each `result` query: plain, and as its snapshot quotes them.
    result: Vec<(ResultRows, ResultRows)>,
}

impl Run {
    async fn all(
        &mut self,
        plan: &Plan,
        directory: &std::path::Path,
        fired: mpsc::UnboundedReceiver<Strike>,
        swapped: mpsc::UnboundedReceiver<(NodeId, RegionId)>,
    ) -> Result<bool, Failed> {
        let hub = self.hub.clone();
        let draws = hub.draws().clone();
        let trace = hub.trace().clone();
        let broken = |err: engine::Error| Failed::new(Outcome::Harness, format!("the cluster does not start: {err}"));
        let start = "the cluster's start".to_string();
        hub.state().under_way.insert(start.clone());
        let listener = Arc::new(Listener::new(hub.clone(), self.records.history.clone()));
        let cluster = Cluster::start_heard_by(
            listener.clone(),
            self.real.clone(),
            directory,
            &plan.cluster,
            &draws,
            &trace,
            &hub,
        );
        let cluster = cluster.await.map_err(broken)?;
        self.breakpoint.watch(&cluster);
        // Nodes that start from stores run only after the rules are armed, so a rule can meet their upgrade.
        if plan.cluster.store.is_none() {
            cluster.bootstrap().await.map_err(broken)?;
        }
        hub.state().under_way.remove(&start);
        let clients = Clients::new(cluster.clone(), hub.clone(), directory.to_path_buf(), plan);
        let injector = Injector::new(cluster.clone(), clients.clone(), &listener, self.records.branches.clone());
        plan.expect.image_percent.into_iter().for_each(|percent| injector.sample_disks(percent));
        self.records.first_step.get_or_init(now);
        self.parts = Some(Parts {
            cluster: cluster.clone(),
            clients: clients.clone(),
            injector: injector.clone(),
            result: Vec::new(),
        });

        madsim::task::spawn(sweep());
        madsim::task::spawn(injector.clone().serve_rules(fired));
        // The oracles read through the nodes' disks and caches, which would count as costs.
        let is_measured = !self.phases.is_empty();
        if is_measured {
            hub.measure_with(meter::Meter::new(&self.phases, &cluster));
            for node in cluster.ids() {
                madsim::task::spawn(meter::watch_memory(cluster.clone(), hub.clone(), node));
            }
        } else {
            madsim::task::spawn(scans::after_swaps(cluster.clone(), hub.clone(), swapped, plan.expect.scan_percent));
        }
        for fault in plan.faults.clone() {
            madsim::task::spawn(injector.clone().inject_planned(fault));
        }
        for moment in 0..if is_measured { 0 } else { 3 } {
            madsim::task::spawn(look(cluster.clone(), hub.clone(), draws.clone(), moment));
        }

        let (beside, mut failures) = Beside::new();
        let (mut working, mut before) = (Vec::new(), 0);
        for planned in plan.workloads.clone() {
            let (clients, hub, clients_beside, first) = (clients.clone(), hub.clone(), beside.clone(), before);
            before += planned.clients.len() as u64;
            let name = planned.name.clone();
            let task = beside.spawn(async move {
                hub.until_workload_starts(&planned.name).await;
                let name = format!("the workload {}", planned.name);
                hub.state().under_way.insert(name.clone());
                let ended = workload::run(clients, planned, first, &clients_beside).await;
                hub.state().under_way.remove(&name);
                ended
            });
            working.push((name, task));
        }
        let mut steps = Steps::new(cluster.clone(), hub.clone(), clients.clone(), injector.clone(), beside);
        // Whether it came to its end. What is excused is no reason not to go on: others may find worse.
        let excused = |ended: Result<(), Failed>| match ended {
            Err(failed) if failed.outcome == Outcome::Liveness && hub.state().excuse(&late(&failed.what)) => Ok(false),
            ended => ended.map(|()| true),
        };
        let to_the_end = async {
            let mut is_whole = excused(steps.run(&plan.steps).await)?;
            // A workload whose rule has not fired by the end of all others never starts.
            while let Some(at) = working.iter().position(|(name, _)| !hub.holds_workload(name)) {
                let (_, task) = working.remove(at);
                let ended = task.await.map_err(|err| Failed::new(Outcome::Harness, err.to_string()))?;
                is_whole &= excused(ended)?;
            }
            Ok::<bool, Failed>(is_whole)
        };
        let mut to_the_end = pin!(to_the_end);
        let mut out_of_work = pin!(work::until_used_up(plan, &hub, &injector));
        let ended = loop {
            tokio::select! {
                biased;
                ended = &mut to_the_end => break ended,
                failed = &mut out_of_work => break Err(failed),
                Some(failed) = failures.recv() => if let Err(failed) = excused(Err(failed)) {
                    break Err(failed);
                },
            }
        };
        if let Some(meter) = hub.meter() {
            meter.end_phase(&cluster);
        }
        let finale = Finale::new(cluster.clone(), clients.clone(), injector.clone());
        finale.beside_lasting_fault(plan).await?;
        let is_whole = ended?;

        let has_ending = is_whole && !ending::of(&plan.steps).is_empty();
        if has_ending {
            finale.before_calm(plan).await?;
        }
        tokio::select! {
            biased;
            closed = self.close(plan, is_whole) => closed?,
            failed = work::until_used_up(plan, &hub, &injector) => return Err(failed),
        }
        if has_ending {
            let verdict = self.report(plan, Ended::Finished { is_whole }).await;
            if matches!(self.verdict.get_or_init(|| verdict).outcome, Outcome::Pass | Outcome::Vacuous) {
                finale.after_checks(plan).await?;
            }
        }
        Ok(is_whole)
    }

    /// After the storm: everything is lifted, the replicas come together, and what is there is judged. What the scenario asks for at the
    /// end is there only if all was done.
    async fn close(&mut self, plan: &Plan, is_whole: bool) -> Result<(), Failed> {
        let Some(Parts { cluster, clients, injector, result }) = &mut self.parts else { return Ok(()) };
        self.hub.note("calm", "all faults are lifted");
        self.hub.state().under_way.insert("the checks after the faults".to_string());
        injector.calm();
        injector.answered().await?;
        let stuck = |part, what| Failed { outcome: Outcome::Liveness, cause: Cause::Convergence(part), what };
        let unread = |part, name, err| stuck(part, format!("{name} cannot be read after the faults are over: {err}"));
        clients.learn().await.map_err(|err| unread(Part::Catalog, "the catalog", err))?;
        calm::converge(cluster, &self.hub).await?;
        // Whose store is damaged is right to stop.
        let beyond_repair = self.hub.state().is_beyond_repair();
        let may_stop = |stop: &Stop| beyond_repair && matches!(stop.0, engine::Error::Damaged { .. });
        if let Some((node, stop)) = cluster.stopped().iter().find(|(_, stop)| !may_stop(stop)) {
            return Err(Failed::new(Outcome::Safety, format!("{node} stopped by itself: {stop}")));
        }
        let judged = self.hub.state().images.judge_given_up(|node| injector.has_damaged(node));
        clients.fail_on(judged);
        self.hub.state().tally.set_probing(true);
        calm::check_replicas(cluster, &self.hub, probes::Versions::within(plan.expect.scan_percent)).await;
        clients.compare_all().await.map_err(|err| unread(Part::Tables, "the tables", err))?;
        self.hub.state().tally.set_probing(false);
        for Held { line, sql } in plan.expect.holds.iter().filter(|_| is_whole) {
            check(clients, sql).await.map_err(|failed| failed.at_line(*line))?;
        }
        for query in plan.expect.result.iter().filter(|_| is_whole) {
            result.push(rows_of(clients, query).await?);
        }
        self.hub.state().tally.set_probing(true);
        if self.hub.state().is_taken_over() {
            return handover::check_fills(cluster, clients).await;
        }
        // What the engine says of its own views must agree with the oracle: of one that the seed draws.
        let views = self.hub.state().ready_views();
        let is_exempt = self.hub.state().is_exempt(ViewOracle::NAME);
        if let Some(name) = Draws::new(plan.seed).pick("checked view", &views).filter(|_| !is_exempt) {
            check(clients, &format!("ADMIN CHECK MATERIALIZED VIEW {}", quoted(name))).await?;
        }
        Ok(())
    }

    async fn report(&self, plan: &Plan, ended: Ended) -> FullReport {
        let mut report = SeedReport::new(Outcome::Pass);
        let mut quoted_result: Vec<ResultRows> = Vec::new();
        if let Some(parts) = &self.parts {
            report.ops = parts.clients.answered();
            report.history = parts.clients.history();
            report.effects =
                parts.injector.effects().iter().map(|(effect, did)| (effect.name().to_string(), *did)).collect();
            (report.result, quoted_result) = parts.result.iter().cloned().unzip();
        }
        if let Ended::Stopped(until) = ended {
            let mut report = SeedReport { stopped: true, virtual_ms: until.ms, ..summary(&self.records, report) };
            report.faults.retain(|fault| fault.at_us / 1_000 <= until.ms);
            return report.into();
        }
        let refused = {
            let state = &mut *self.hub.state();
            state.clients.judge_refused(&state.model)
        };
        if let Err(violation) = refused {
            self.hub.fail(violation);
        }
        let is_whole = matches!(ended, Ended::Finished { is_whole: true }) && self.verdict.get().is_none();
        if let Ended::Failed(Failed { outcome: Outcome::Liveness, what, .. }) = &ended {
            self.hub.state().excuse(&late(what));
        }
        let mut report = summary(&self.records, report);
        let fills = fills::snapshot(&mut self.hub.state(), plan, &report.faults, is_whole);
        report.fills = fills.lines;
        let observed = match self.verdict.get() {
            Some(verdict) => verdict.observed.clone(),
            None => Observed {
                resumes: fills.resumes,
                skipped_scans: Some(self.hub.skipped_scans()).filter(|count| *count > 0),
                phases: self.hub.meter().map(meter::Meter::phases).unwrap_or_default(),
                earlier_fills: Some(fills.earlier).filter(|earlier| *earlier != report.fills),
                misapplied_rows: Some(fills.misapplied_rows).filter(|rows| *rows > 0),
                former_fills: Some(fills.former).filter(|former| *former != report.fills),
                quoted_result: Some(quoted_result).filter(|quoted| *quoted != report.result),
                ..Observed::default()
            },
        };
        FullReport { base: self.decide(plan, report, ended, is_whole, fills.too_late), observed }
    }

    /// Gives the report its outcome. `too_late` names the rules that fired after their fill had ended.
    fn decide(
        &self,
        plan: &Plan,
        mut report: SeedReport,
        ended: Ended,
        is_whole: bool,
        too_late: Vec<String>,
    ) -> SeedReport {
        let state = self.hub.state();
        if let Some((failure, signature)) = state.failure() {
            report.outcome = Outcome::Safety;
            report.signature = signature.clone();
            report.failure = Some(failure.clone());
            return report;
        }
        match ended {
            Ended::Failed(Failed { outcome, cause, what })
                if outcome != Outcome::Liveness || !report.exempted.contains_key(LIVENESS) =>
            {
                let at_ms = Some(report.virtual_ms);
                let oracle = match &cause {
                    Cause::Oracle(name, _) => name,
                    _ if outcome == Outcome::Liveness => LIVENESS,
                    _ => "",
                };
                report.failure = Some(Failure { oracle: oracle.to_string(), what, at_ms, ..Failure::default() });
                report.outcome = outcome;
                report.signature = cause.signature(outcome, &plan.scenario);
                return report;
            }
            Ended::Finished { .. } | Ended::Found | Ended::Stopped(_) | Ended::Failed(_) => {}
        }
        if let Some(verdict) = self.verdict.get() {
            let SeedReport { outcome, signature, failure, story, fills, .. } = verdict.base.clone();
            return SeedReport { outcome, signature, failure, story, fills, ..report };
        }
        // What is refused, missing or late is what unbounded damage does; what is wrong an oracle has found.
        if state.is_beyond_repair() {
            return report;
        }
        let exceeded =
            self.parts.as_ref().map(|parts| state.tally.exceeded(&parts.injector.effects())).unwrap_or_default();
        if !exceeded.is_empty() {
            return report.turned(
                Outcome::Safety,
                format!("safety: `happened` of {}", plan.scenario),
                exceeded.join("\n"),
            );
        }
        let mut vacuous = self.idle(plan, &state);
        vacuous.extend(too_late.into_iter().filter(|_| !plan.expect.may_idle));
        vacuous.extend(self.records.branches.unreached(report.events));
        let reads = !plan.expect.result.is_empty() || !plan.expect.holds.is_empty();
        if reads && !is_whole {
            vacuous
                .push("`result` and `holds` were not checked, because a step or workload did not finish".to_string());
        }
        if !vacuous.is_empty() {
            let what = vacuous.join("; ");
            return report.turned(Outcome::Vacuous, format!("vacuous: {}", plan.scenario), what);
        }
        report
    }

    /// What should have happened and did not; what should have met or judged something and did not.
    fn idle(&self, plan: &Plan, state: &State) -> Vec<String> {
        let regions_of = |table: &str| {
            let of_table = state.model.tables().filter(|known| known.name == table).last();
            of_table.map_or(1, |table| table.regions.len() as u32)
        };
        let injector = self.parts.as_ref().map(|parts| &parts.injector);
        let unproved = self.parts.iter().flat_map(|parts| {
            // A refusal proves that a disk was full. An upper bound counts only failed disk operations.
            let mut effects = parts.injector.effects();
            *effects.entry(Effect::DiskFull).or_default() += parts.clients.refused_as_full();
            state.tally.unproved(&regions_of, &effects)
        });
        let oracles = state.idle_oracles(plan.expect.may_idle).into_iter();
        let oracles = oracles.filter(|oracle| self.real.is_none() || oracle != images::NAME);
        let oracles = oracles.map(|oracle| format!("the oracle {oracle} checked nothing"));
        if plan.expect.may_idle {
            return unproved.chain(oracles).collect();
        }
        let met = plan.rules.iter().filter(|rule| state.struck(&rule.name) > 0);
        let met: Vec<String> = met.map(|rule| rule_label(&rule.name)).collect();
        let faults = injector.map(|injector| injector.idle(&plan.faults, &met)).into_iter().flatten();
        state.idle_rules().into_iter().chain(unproved).chain(faults).chain(oracles).collect()
    }
}

/// What is known of a run that does not come to its end, as seen from outside of it.
fn broken_off(records: &Records) -> SeedReport {
    let hub = &records.hub;
    let mut report = summary(records, SeedReport::new(Outcome::Panic));
    // There is no virtual time outside.
    let at_ms = hub.trace().last().as_millis() as u64;
    report.virtual_ms = at_ms;
    report.failure = Some(Failure { at_ms: Some(at_ms), ..Failure::default() });
    hub.state().explain(&mut report);
    report
}

fn summary(records: &Records, mut report: SeedReport) -> SeedReport {
    let Records { hub, branches, history, first_step } = records;
    report.faults = history.faults();
    report.features = history.features();
    report.features.extend(hub.state().ending_features().iter().cloned());
    report.first_step_us = first_step.get().map_or(0, |at| at.as_micros() as u64);
    report.points = branches.points();
    let trace = hub.trace();
    let state = hub.state();
    report.fingerprint = trace.fingerprint().to_string();
    report.events = trace.events();
    let checkpoint = |point: trace::Checkpoint| Checkpoint {
        events: point.events,
        virtual_ms: point.at.as_millis() as u64,
        hash: point.state.to_string(),
    };
    report.checkpoints = trace.checkpoints().into_iter().map(checkpoint).collect();
    report.virtual_ms = now().as_millis() as u64;
    report.rows = state.rows();
    report.oracles = state.evaluations();
    report.exempted = state.exempted();
    report.marks = state.marks();
    report.curves = state.curves();
    report.story = state.story.lines();
    report.decisions = hub.draws().decisions();
    report.tables = state.table_names().clone();
    report
}

/// madsim remembers every task until somebody asks how many there are.
async fn sweep() {
    loop {
        madsim::time::sleep(Duration::from_secs(5)).await;
        let _ = Handle::current().metrics().num_tasks();
    }
}

/// Looks at a drawn disk at a drawn moment.
async fn look(cluster: Cluster, hub: Hub, draws: Draws, moment: u64) {
    let at = draws.range(format!("look/{moment}/at"), 200..20_000);
    madsim::time::sleep(Duration::from_millis(at)).await;
    if let Some(node) = draws.pick(format!("look/{moment}/node"), &cluster.ids()) {
        probes::look_at_disk(&cluster, &hub, *node).await;
    }
}

async fn rows_of(clients: &Clients, query: &str) -> Result<(ResultRows, ResultRows), Failed> {
    let wrong = |what: String| Failed::new(Outcome::Safety, format!("{query}: {what}"));
    let before = Before::now(clients);
    let output = clients.execute("result", query, Duration::from_secs(60)).await;
    let output = output.map_err(|err| before.failure(clients, query, &err, format!("{query}: {err}")))?;
    let engine::frontend::Output::Rows { schema, batches } = output else { return Err(wrong("is no query".into())) };
    let columns = schema.fields().iter().map(|field| field.name().clone()).collect();
    let rows = as_text(&batches).map_err(|err| wrong(err.to_string()))?;
    let plain = ResultRows { query: query.to_string(), columns, rows };
    let rows = quoted_rows(&batches).map_err(|err| wrong(err.to_string()))?;
    Ok((plain.clone(), ResultRows { rows, ..plain }))
}
