//! The phases of one run. [`Run::execute`] calls them in this order:
//!
//! 1. Start the cluster, its clients and the injector.
//! 2. Spawn the background tasks: rules, planned faults and probes.
//! 3. Run the steps and the workloads.
//! 4. Lift all faults, wait until the cluster converges, and run the final checks.
//! 5. Run the scenario's ending, if it has one.
//!
//! An oracle's finding, the budget or `--until` can end a run in any phase. [`verdict`] then decides the outcome.
//! The order in which tasks are spawned is part of the schedule: changing it changes every fingerprint.

mod verdict;

use std::path::Path;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use engine::event::Listen;
use engine::server::Stop;
use engine::types::{NodeId, RegionId};
use madsim::runtime::{Handle, Runtime};
use madsim::task::JoinHandle;
use tokio::sync::{mpsc, oneshot};

use super::branch::Branches;
use super::breakpoint::Armed;
use super::calm::{self, late};
use super::clients::{Clients, as_text, quoted};
use super::ending::{Catalog, Finale};
use super::hub::pending::Awaited;
use super::hub::{Firing, Hub, now};
use super::inject::{History, Injector, Listener};
use super::invariant::Seen;
use super::leeway::Leeway;
use super::live::Live;
use super::real::Real;
use super::refusal::Before;
use super::self_test::{Trial, misbehave};
use super::steps::{Beside, Failed, Steps, account_for, check, excuse_running_step};
use super::watch::{Recorder, Watcher};
use super::{Requests, Setup, escapes, handover, meter, probes, scans, work, workload};
use crate::draw::Draws;
use crate::oracle::leaks::space::Bound;
use crate::oracle::{LIVENESS, ViewOracle};
use crate::outcome::Outcome;
use crate::outcome::account::{Demand, Skip};
use crate::outcome::cause::{Cause, Part};
use crate::outcome::line::Line;
use crate::outcome::overrun::Overrun;
use crate::outcome::report::{Checkpoint, DRAWN, Failure, Report, ResultRows};
use crate::plan::Plan;
use crate::record::cells::quoted_rows;
use crate::record::marks::Mark;
use crate::run::cluster::Cluster;
use crate::scenario::ending::{self, Ending};
use crate::scenario::fault::Profile;
use crate::scenario::period::Period;
use crate::scenario::{Held, Rule, Scenario, implied};
use crate::trace::{self, Trace};

/// The interval at which a run checks the overtime of its budget.
const BUDGET_POLL: Duration = Duration::from_secs(1);

/// How often a run probes a drawn disk at a drawn moment.
const DISK_PROBES: u64 = 3;

/// Runs the setup's plan. A `trial` makes the run misbehave on purpose. The caller's thread must be fresh.
pub(crate) fn run(setup: Setup, requests: Requests, live: &Arc<Live>, trial: Option<Trial>) -> Report {
    let plan = &setup.plan;
    let (real, pace) = requests.servers.map(Real::start_pacing).unzip();
    // madsim asks the kernel for zero random bytes here.
    let runtime = escapes::allowed(|| Runtime::with_seed_and_config(plan.seed, madsim::Config::default()));
    let recorder = live.clone();
    let trace =
        Trace::heard_by(live.records().then(|| -> trace::Listener { Arc::new(move |seen| recorder.event(seen)) }));
    let breakpoint = Armed::new(requests.breakpoint, &trace);
    let watcher = requests.watch.map(Watcher::start);

    runtime.block_on(async {
        stir_schedule(plan).await;

        // Set up the hub and the records, which outlive a panic.
        let stopped = stopped_after(setup.until, breakpoint.last_event, &trace);
        let (hub, fired, swapped) = Hub::of(plan, trace);
for (name, value) in plan.drawn_values() {
hub.draws().decide(format_args!("{DRAWN}{name}"), value);
}
        if let Some(pace) = pace {
            madsim::task::spawn(pace);
        }
        hub.state().invariants = live.take_invariants();
        if requests.handover {
            hub.keep_history();
        }
        let branches = Branches::new(plan, hub.draws(), hub.trace(), live.trunk());
        let history = History::default();
        let records = Records { hub: hub.clone(), branches, history, first_step: Arc::default() };
        let known = records.clone();
        live.on_panic(move || report_of_panic(&known));
        let watched = hub.clone();
        live.read_overruns_with(move || watched.state().overruns());
        if let Some(trial) = trial {
            madsim::task::spawn(misbehave(trial, plan.seed, hub.clone()));
        }

        // Run until the plan is complete, or until something ends it early.
        let verdict = Arc::new(OnceLock::new());
        let branches = records.branches.clone();
        let is_judging = Arc::new(AtomicBool::new(ending::of(&plan.steps).contains(&Ending::Outlast)));
        let (over_budget, is_over_budget) = oneshot::channel();
        let mut run = Run {
            hub: hub.clone(),
            records,
            breakpoint,
            watcher,
leeway: Leeway::new(plan, &hub),
            parts: None,
            is_measured: requests.measures,
            real: real.clone(),
            verdict: verdict.clone(),
            idle_oracles: OnceLock::new(),
            is_judging: is_judging.clone(),
        };
        let ended = tokio::select! {
            biased;
            () = first_finding(&hub) => Ended::Found,
            Some(what) = async { real.as_ref()?.trouble().await } => Ended::Failed(Failed::new(Outcome::Harness, what)),
            until = stopped => Ended::Stopped(until),
            ended = run.execute(plan, &setup.directory, fired, swapped, is_over_budget) => match ended {
                Ok(is_whole) => Ended::Finished { is_whole },
                Err(failed) => Ended::Failed(failed),
            },
            () = out_of_budget(plan, &hub, &verdict, (&branches, &is_judging), over_budget) => Ended::Failed(budget_failure(plan, &hub)),
        };
        if let Some(real) = &real {
            real.kill_all();
        }

        // The invariants see the end of each run that may still pass.
        let is_late = matches!(ended, Ended::Failed(Failed { outcome: Outcome::Liveness, .. }));
        if matches!(ended, Ended::Finished { .. }) || (is_late && hub.state().is_exempt(LIVENESS)) {
            hub.check_invariants(Seen::End);
        }

        let open_stall = match ended {
            Ended::Stopped(_) => Vec::new(),
            Ended::Finished { .. } => hub.close_stalls(false),
            Ended::Failed(_) if is_late => {
                hub.blame_open_stall();
                Vec::new()
            }
            Ended::Found | Ended::Failed(_) => hub.close_stalls(true),
        };

        // The run continues for a moment after `until`. A finding in that moment does not count.
        let ended_ms = hub.state().failure().and_then(|(failure, _)| failure.at_ms).unwrap_or(now().as_millis() as u64);
        let ended = match (setup.until, ended) {
            (Some(until), _) if ended_ms > until.ms => Ended::Stopped(until),
            (_, ended) => ended,
        };

        // Save the disks on request, and build the report.
        let dumped = match (&setup.disks, &run.parts) {
            (Some(folder), Some(parts)) if requests.handover => handover::write(&parts.cluster, &hub, folder),
            (Some(folder), Some(parts)) => parts.cluster.dump_disks(folder),
            _ => Ok(()),
        };
        let mut report = run.report(plan, ended).await;
        if let Err(err) = dumped {
            report = report.turned(Outcome::Harness, "harness: the disks cannot be kept", err.to_string());
        }
        let impairments = run.parts.as_ref().map(|parts| parts.injector.impairments());
        hub.state().impairments = impairments.unwrap_or_default();
        if let Some(failure) = report.failure.as_mut().filter(|failure| failure.stall.is_none()) {
            failure.evidence.extend(open_stall);
        }
        hub.state().explain(&mut report);
        hub.state().report_overruns(&mut report);
        report.stall_ms = real.map(|real| real.stall_ms.load(Ordering::Relaxed));
        report
    })
}

/// How a run ended.
enum Ended {
    /// All final checks ran.
    Finished {
        /// False if a step or a workload timed out, and the scenario exempts `liveness`.
        is_whole: bool,
    },
    /// An oracle found a violation. The hub has the details.
    Found,
    /// The run reached the moment that the user named.
    Stopped(Period),
    /// An expectation of the scenario failed, or a wait timed out.
    Failed(Failed),
}

/// Selects another task schedule for the same plan, by consuming random numbers.
async fn stir_schedule(plan: &Plan) {
    for _ in 0..plan.stir {
        let _: u64 = madsim::rand::random();
        tokio::task::yield_now().await;
    }
}

/// The failure of a run that used up its virtual time. It names the work in flight.
fn budget_failure(plan: &Plan, hub: &Hub) -> Failed {
    let waits = Vec::from_iter(hub.state().under_way.iter().cloned()).join(", ");
    let what = format!("the budget of {} of virtual time is used up: it waits for {waits}", plan.budget);
    Failed { outcome: Outcome::Liveness, cause: Cause::Budget(plan.budget.to_string()), what }
}

/// Ready when the budget is used up, unless the ending has begun. Its steps have their own timeouts.
///
/// Beside a lasting fault or under the profile `unbounded`, `steps` ends the steps instead, so that the run checks what is left.
async fn out_of_budget(
    plan: &Plan,
    hub: &Hub,
    verdict: &OnceLock<Report>,
    (branches, is_judging): (&Branches, &AtomicBool),
    steps: oneshot::Sender<()>,
) {
    // The run gets back the time that breakpoints have taken.
    let (mut left, mut returned) = (plan.budget.duration(), Duration::ZERO);
    loop {
        sleep_in_a_task(left).await;
        left = hub.delayed_time() - returned;
        returned += left;
        if left.is_zero() {
            break;
        }
    }
    if plan.profile == Profile::Unbounded || branches.has_lasting_fault() || is_judging.load(Ordering::Relaxed) {
        let _ = steps.send(());
        sleep_in_a_task(2 * plan.budget.duration().max(Scenario::USUAL_BUDGET.duration())).await;
    }
    while let Some(postponed) = hub.take_postponed() {
        sleep_in_a_task(postponed).await;
    }
    let bound = now();
    while verdict.get().is_none() {
        if !has_slack(plan) || !hub.tolerates(Overrun::of_time("the time of the run", now(), bound)) {
            return;
        }
        sleep_in_a_task(BUDGET_POLL).await;
    }
    std::future::pending::<()>().await;
}

/// Whether the budget gets overtime.
fn has_slack(plan: &Plan) -> bool {
    plan.slack.as_ref().is_some_and(|slack| slack.budget)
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

/// Waits until an oracle reports a violation.
async fn first_finding(hub: &Hub) {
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
    /// The cluster takes it when it starts.
    watcher: Option<Watcher>,
    leeway: Leeway,
    parts: Option<Parts>,
    is_measured: bool,
    real: Option<Arc<Real>>,
    /// The report as of the start of the ending. Claims and snapshots do not count what an ending does.
    verdict: Arc<OnceLock<Report>>,
    /// The oracles that had checked nothing by then.
    idle_oracles: OnceLock<Vec<String>>,
    /// An ending keeps faults before the calm, or the calm needs a remedy. Both take time beyond the budget.
    is_judging: Arc<AtomicBool>,
}

/// The parts of a run that exist once the cluster has started.
struct Parts {
    cluster: Cluster,
    clients: Clients,
    injector: Injector,
    /// The rows of each `result` query: plain, and as its snapshot quotes them.
    result: Vec<(ResultRows, ResultRows)>,
}

impl Run {
    /// Runs all phases. Returns whether every step and workload finished.
    async fn execute(
        &mut self,
        plan: &Plan,
        directory: &Path,
        fired: mpsc::UnboundedReceiver<Firing>,
        swapped: mpsc::UnboundedReceiver<(NodeId, RegionId)>,
        mut is_over_budget: oneshot::Receiver<()>,
    ) -> Result<bool, Failed> {
        let hub = self.hub.clone();
        let (cluster, clients, injector) = self.start_cluster(plan, directory).await?;
        self.spawn_background(plan, &cluster, &injector, fired, swapped);

        // Run the steps and the workloads, until all finish or one fails.
        let (beside, mut failures) = Beside::new();
        let workloads = spawn_workloads(plan, &hub, &clients, &beside);
        let mut steps = Steps::new(
            cluster.clone(),
            hub.clone(),
            clients.clone(),
            injector.clone(),
            beside.clone(),
            self.leeway.clone(),
            plan.slack.clone().unwrap_or_default(),
        );
        let mut actors = pin!(run_actors(plan, &hub, &injector, &mut steps, workloads));
        let mut out_of_work = pin!(work::until_used_up(plan, &hub, &injector));
        let finale = Finale::new(cluster.clone(), clients.clone(), injector.clone(), plan);
        let endings = ending::of(&plan.steps);
        let outlasts = endings.contains(&Ending::Outlast);
        let mut blocked = pin!(finale.until_blocked(plan));
        let (mut is_stuck, mut is_in_overtime) = (false, false);
        let ended = loop {
            tokio::select! {
                biased;
                ended = &mut actors => break ended,
                failed = &mut out_of_work => break Err(failed),
                _ = &mut is_over_budget, if !is_in_overtime => {
                    if plan.profile == Profile::Unbounded {
                        break excuse_timeout(&hub, Err(budget_failure(plan, &hub)));
                    }
                    // Beside an outage the steps may never end, and the run checks the cluster instead.
                    let has_outage = || finale.has_outage() || self.records.branches.has_lasting_fault();
                    let may_end = || finale.has_overdue_step() || !has_outage();
                    let overrun = Overrun::of_time("the time of the steps", now(), plan.budget.duration());
                    is_in_overtime = has_slack(plan) && may_end() && hub.tolerates(overrun);
                    if !is_in_overtime {
                        break Err(budget_failure(plan, &hub));
                    }
                }
                is_late = &mut blocked, if outlasts => {
                    is_stuck = is_late;
                    break Ok(false);
                }
                Some(failed) = failures.recv() => if let Err(failed) = excuse_timeout(&hub, Err(failed)) {
                    break Err(failed);
                },
            }
        };
        beside.end();
        hub.abandon_statements();
        if let Some(meter) = hub.meter() {
            meter.end_phase(&cluster);
        }

        // Run the checks that need the faults still in effect.
        let is_late = ended.as_ref().is_err_and(|failed| failed.outcome == Outcome::Liveness);
        is_stuck |= is_late && finale.has_overdue_step();
        if !outlasts && self.records.branches.has_lasting_fault() && (is_late || ended.is_ok()) {
            finale.beside_added_fault().await?;
            is_stuck = is_late;
        }
        if is_stuck && !hub.state().is_exempt(LIVENESS) {
            finale.check_late_step(plan).await?;
        }
        let is_whole = match ended {
            Err(_) if is_late && outlasts && finale.has_outage() => false,
            // An added statement may explain why a step fails. It explains nothing that the calm finds.
            Err(failed) if self.records.branches.has_sent_statement() && failed.cause.line().is_some() => {
                if self.calm_and_check(plan, &finale, false).await? == Catalog::Kept {
                    finale.after_blocked_steps().await?;
                }
                return Err(failed);
            }
            ended => ended? && !self.leeway.is_used(),
        };
        excuse_running_step(&hub);
        let has_ending = is_whole && !endings.is_empty();
        if has_ending || outlasts {
            self.is_judging.store(endings.iter().any(|part| part.is_before_calm()), Ordering::Relaxed);
            finale.before_calm(plan).await?;
        }

        // The calm has a work budget too.
        let catalog = tokio::select! {
            biased;
            checked = self.calm_and_check(plan, &finale, is_whole) => checked?,
            failed = work::until_used_up(plan, &hub, &injector) => return Err(failed),
        };
        if catalog == Catalog::Lost {
            return Ok(false);
        }

        // Record the verdict first, so that the ending or the wait for space changes no claim and no snapshot.
        let awaits_space = !has_ending && is_whole && finale.may_hold_too_much().await;
        let awaits_logs = has_ending || (is_whole && finale.may_keep_a_long_log());
        if awaits_space || awaits_logs {
            let verdict = self.report(plan, Ended::Finished { is_whole }).await;
            if matches!(self.verdict.get_or_init(|| verdict).outcome, Outcome::Pass | Outcome::Vacuous) {
                if has_ending {
                    finale.after_checks(plan).await?;
                } else if awaits_space {
                    finale.check_space(Bound::AtRest).await?;
                }
                if awaits_logs {
                    finale.check_logs().await;
                }
            }
        } else if outlasts {
            finale.after_blocked_steps().await?;
        }
        Ok(is_whole)
    }

    /// Starts the nodes, and attaches the clients and the injector to them.
    async fn start_cluster(&mut self, plan: &Plan, directory: &Path) -> Result<(Cluster, Clients, Injector), Failed> {
        let hub = &self.hub;
        let broken = |err: engine::Error| Failed::new(Outcome::Harness, format!("the cluster does not start: {err}"));
        let start = "the cluster's start".to_string();
        hub.state().under_way.insert(start.clone());

        let listener = Arc::new(Listener::new(hub.clone(), self.records.history.clone()));
        let real = self.real.clone();
        hub.state().has_wrong_clock = real.is_some();
        hub.state().oracles.stalls.disabled = real.is_some().then_some(Skip::OtherMode);
        let recorder = hub.trace().is_heard().then(|| {
            let (listener, watcher) = (listener.clone(), self.watcher.take());
            Arc::new(Recorder { listener, hub: hub.clone(), watcher, cluster: OnceLock::new() })
        });
        let heard_by: Arc<dyn Listen> = match &recorder {
            Some(recorder) => recorder.clone(),
            None => listener.clone(),
        };
        let cluster = Cluster::start(heard_by, real, directory, &plan.cluster, hub.draws(), hub.trace(), hub);
        let cluster = cluster.await.map_err(broken)?;
        self.breakpoint.watch(&cluster);
        if let Some(recorder) = recorder {
            recorder.cluster.get_or_init(|| cluster.clone());
        }

        // Nodes that start from stores run only after the rules are armed, so a rule can meet their upgrade.
        if plan.cluster.store.is_none() {
            cluster.bootstrap().await.map_err(broken)?;
        }
        hub.state().under_way.remove(&start);

        if plan.cluster.environment.loss_percent.is_some() {
            hub.note("fault", "the links between the sites lose packets");
        }
        let clients = Clients::new(cluster.clone(), hub.clone(), directory.to_path_buf(), plan);
        let injector = Injector::new(cluster.clone(), clients.clone(), &listener, self.records.branches.clone());
        if let Some(percent) = plan.expect.image_percent {
            injector.sample_disks(percent);
        }

        // Keep the parts for the report, which a failed run needs too.
        self.records.first_step.get_or_init(now);
        self.parts = Some(Parts {
            cluster: cluster.clone(),
            clients: clients.clone(),
            injector: injector.clone(),
            result: Vec::new(),
        });
        Ok((cluster, clients, injector))
    }

    /// Spawns the tasks that fire rules, inject the planned faults, and probe or measure the nodes.
    fn spawn_background(
        &self,
        plan: &Plan,
        cluster: &Cluster,
        injector: &Injector,
        fired: mpsc::UnboundedReceiver<Firing>,
        swapped: mpsc::UnboundedReceiver<(NodeId, RegionId)>,
    ) {
        let hub = &self.hub;
        madsim::task::spawn(free_finished_tasks());
        madsim::task::spawn(injector.clone().serve_rules(fired));
        if !plan.cluster.first_leaders.is_empty() {
            madsim::task::spawn(super::first_leaders::serve(cluster.clone(), hub.clone()));
        }

        // A measured run has no probes. They read through the nodes' disks and caches, which would count as costs.
        if self.is_measured {
            hub.measure_with(meter::Meter::new(cluster));
            for node in cluster.ids() {
                madsim::task::spawn(meter::watch_memory(cluster.clone(), hub.clone(), node));
            }
        } else {
            madsim::task::spawn(scans::after_swaps(cluster.clone(), hub.clone(), swapped, plan.expect.scan_percent));
        }

        injector.schedule_storms(&plan.faults);
        if !self.is_measured {
            for moment in 0..DISK_PROBES {
                madsim::task::spawn(probe_disk(cluster.clone(), hub.clone(), hub.draws().clone(), moment));
            }
        }
    }

    /// Lifts all faults and runs the final checks. `holds` and `result` run only if every step and workload finished.
    async fn calm_and_check(&mut self, plan: &Plan, finale: &Finale, is_whole: bool) -> Result<Catalog, Failed> {
        let Some(Parts { cluster, clients, injector, result }) = &mut self.parts else { return Ok(Catalog::Kept) };
        self.hub.note("calm", "all faults are lifted");
        self.hub.state().under_way.insert("the checks after the faults".to_string());
        injector.calm();
        self.leeway.excuse_rules(injector.answered().await)?;
        let is_whole = is_whole && !self.leeway.is_used();
        if finale.apply_remedies(&self.is_judging).await? == Catalog::Lost {
            return Ok(Catalog::Lost);
        }

        // Wait until the cluster converges.
        let stuck = |part, what| Failed { outcome: Outcome::Liveness, cause: Cause::Convergence(part), what };
        let unread = |part, name, err| stuck(part, format!("{name} cannot be read after the faults are over: {err}"));
        // Under the profile `unbounded`, the other checks go on beside a catalog or a table that is lost.
        let is_unbounded = self.hub.state().is_beyond_repair();
        let unless_unbounded = |read: Result<(), Failed>| match read {
            Err(failed) if !is_unbounded => Err(failed),
            read => Ok(read),
        };
        let reopened_by = now() + calm::repair_backoff(cluster);
        let catalog = loop {
            let is_last = now() >= reopened_by;
            match clients.learn().await {
                Err(_) if !is_last => madsim::time::sleep(Duration::from_secs(1)).await,
                read => break unless_unbounded(read.map_err(|err| unread(Part::Catalog, "the catalog", err)))?,
            }
        };
        calm::converge(cluster, &self.hub).await?;

        // Only damage excuses a node that stopped, or that gave up its data.
        let may_stop = |node, stop: &Stop| {
            matches!(stop.0, engine::Error::Damaged { .. }) && self.hub.excuses_damage(LIVENESS, node)
        };
        if let Some((node, stop)) = cluster.stopped().iter().find(|(node, stop)| !may_stop(*node, stop)) {
            return Err(Failed::new(Outcome::Safety, format!("{node} stopped by itself: {stop}")));
        }
        self.hub.check(|state| state.oracles.images.judge_given_up(|node| state.truth().disk(node).was_damaged));

        super::scrub::check(cluster, &self.hub).await;

        // An ALTER may have ended only at the calm.
        let tables = Vec::from_iter(self.hub.state().meta.tables().cloned());
        tables.iter().for_each(|table| self.hub.learn(table));

        // Compare every replica and table with the model.
        self.hub.state().tally.set_probing(true);
        calm::check_replicas(cluster, &self.hub, probes::Versions::within(plan.expect.scan_percent)).await;
        let tables =
            unless_unbounded(clients.compare_all().await.map_err(|err| unread(Part::Tables, "the tables", err)))?;
        self.hub.state().tally.set_probing(false);

        // Check the scenario's own expectations.
        if is_whole {
            check_holds(clients, &plan.expect.holds).await?;
        }
        catalog.and(tables)?;
        if is_whole {
            for query in &plan.expect.result {
                let read = rows_of(clients, query).await.map(|rows| result.push(rows));
                let worth = self.hub.worth_of_query(query);
                account_for(&self.hub, Some(Demand::result(query)), query, read.map(|()| worth))?;
            }
        }

        // The query of a `check` must return no row at any time, so also at the end.
        self.hub.state().tally.set_probing(true);
        for planned in plan.workloads.iter().filter(|planned| !self.hub.holds_workload(&planned.name)) {
            workload::ask_again(clients, planned).await?;
        }

        // The engine's ADMIN CHECK must agree with the oracles: for all fills after an upgrade, else for one drawn view.
        if self.hub.state().history.is_taken_over {
            return handover::check_fills(cluster, clients).await.map(|()| Catalog::Kept);
        }
        let views = self.hub.state().ready_views();
        let is_exempt = self.hub.state().is_exempt(ViewOracle::NAME);
        if !is_exempt && let Some(name) = Draws::new(plan.seed).pick("checked view", &views) {
            check(clients, &format!("ADMIN CHECK MATERIALIZED VIEW {}", quoted(name))).await?;
        }
        Ok(Catalog::Kept)
    }

    /// The report of the run so far.
    async fn report(&self, plan: &Plan, ended: Ended) -> Report {
        let mut report = Report::new(Outcome::Pass);
        self.records.history.word(plan);
        let mut quoted_result: Vec<ResultRows> = Vec::new();
        if let Some(parts) = &self.parts {
            parts.injector.count_pairs();
            report.ops = parts.clients.answered();
            report.history = parts.clients.history();
            report.effects =
                parts.injector.effects().iter().map(|(effect, did)| (effect.name().to_string(), *did)).collect();
            (report.result, quoted_result) = parts.result.iter().cloned().unzip();
        }

        // A stopped run is only a prefix, and gets no verdict.
        if let Ended::Stopped(until) = ended {
            let mut report = Report { stopped: true, virtual_ms: until.ms, ..summary(&self.records, report) };
            report.faults.retain(|fault| fault.at_us / 1_000 <= until.ms);
            let mut checks = self.hub.state().full_account(&[]);
            checks.close(Skip::Stopped);
            let chronicle = self.hub.state().chronicle();
            let resumes = self.hub.state().close_fills(plan, &report.faults, false).resumes;
            return Report { checks, chronicle, resumes, ..report };
        }

        // Record the last findings.
        let is_whole = matches!(ended, Ended::Finished { is_whole: true }) && self.verdict.get().is_none();
        if let Ended::Failed(Failed { outcome: Outcome::Liveness, what, .. }) = &ended {
            self.hub.state().excuse(&late(what));
        }

        // Add the data for the snapshots.
        let mut report = summary(&self.records, report);
        let fills = self.hub.state().close_fills(plan, &report.faults, is_whole);
        // The curves mark the resumes that the report lists. An ending adds none.
        let judged = self.verdict.get().map_or(Duration::MAX, |verdict| Duration::from_millis(verdict.virtual_ms + 1));
        report.curves = self.hub.state().curves_until(judged);
        report.fills = fills.lines;
        for (mark, name) in Mark::ALL {
            *report.marks.entry((*name).to_string()).or_default() +=
                fills.marks.iter().filter(|one| *one == mark).count() as u64;
        }
        report.chronicle = self.hub.state().chronicle();
        report.receipt = self.hub.state().receipt();
        let report = match self.verdict.get().cloned() {
            // An ending changes nothing that the run had observed before it.
            Some(verdict) => Report {
                statement: verdict.statement,
                further: verdict.further,
                resumes: verdict.resumes,
                proposals: verdict.proposals,
                phases: verdict.phases,
                misapplied_rows: verdict.misapplied_rows,
                quoted_result: verdict.quoted_result,
                ..report
            },
            None => Report {
                resumes: fills.resumes,
                proposals: self.records.branches.proposals(),
                phases: self.hub.meter().map(meter::Meter::phases).unwrap_or_default(),
                misapplied_rows: Some(fills.misapplied_rows).filter(|rows| *rows > 0),
                quoted_result: Some(quoted_result).filter(|quoted| *quoted != report.result),
                ..report
            },
        };
        self.decide(plan, report, ended, fills.too_late)
    }
}

/// A workload's name and task.
type Workload = (String, JoinHandle<Result<(), Failed>>);

/// Spawns a task for each workload. One that a rule starts waits for that rule.
fn spawn_workloads(plan: &Plan, hub: &Hub, clients: &Clients, beside: &Beside) -> Vec<Workload> {
    let mut workloads = Vec::new();
    let mut next_client = 0;
    for planned in plan.workloads.clone() {
        // Clients are numbered across all workloads.
        let first_client = next_client;
        next_client += planned.clients.len() as u64;

        let name = planned.name.clone();
        let clients = clients.clone();
        let hub = hub.clone();
        let clients_beside = beside.clone();
        let task = beside.spawn(async move {
            hub.until_workload_starts(&planned.name).await;
            let name = format!("the workload {}", planned.name);
            hub.state().under_way.insert(name.clone());
            let awaited = Awaited::Write(planned.name.clone());
            let ended = workload::run(clients, planned, first_client, &clients_beside).await;
            hub.state().under_way.remove(&name);
            hub.state().rules.pending.fulfil_all(&awaited);
            ended
        });
        workloads.push((name, task));
    }
    workloads
}

/// Runs the steps, then waits for the workloads. Returns whether all of them finished.
async fn run_actors(
    plan: &Plan,
    hub: &Hub,
    injector: &Injector,
    steps: &mut Steps,
    mut workloads: Vec<Workload>,
) -> Result<bool, Failed> {
    let mut is_whole = excuse_timeout(hub, steps.run(&plan.steps).await)?;

    // A workload whose rule has not fired by the end of all others never starts.
    while let Some(at) = workloads.iter().position(|(name, _)| !hub.holds_workload(name)) {
        let (_, task) = workloads.remove(at);
        let ended = task.await.map_err(|err| Failed::new(Outcome::Harness, err.to_string()))?;
        is_whole &= excuse_timeout(hub, ended)?;
    }

    until_removals_fire(plan, hub).await;
    injector.until_rules_had_their_turns().await;
    if plan.wait_for_faults {
        injector.until_faults_end().await;
    }
    Ok(is_whole)
}

/// No step can wait for a fill that one of its own rules removes. So the run waits for that rule while fills go on, for
/// at most half of its budget.
async fn until_removals_fire(plan: &Plan, hub: &Hub) {
    if plan.expect.may_idle {
        return;
    }
    let is_pending = |rule: &Rule| {
        let state = hub.state();
        state.struck(&rule.name) == 0 && state.has_open_fill() && now() < plan.budget.duration() / 2
    };
    for rule in plan.rules.iter().filter(|rule| implied::removes_a_fill(rule)) {
        while is_pending(rule) {
            madsim::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

/// Turns a timeout into `Ok(false)` if the scenario exempts `liveness`. The run continues, since other oracles still apply.
fn excuse_timeout(hub: &Hub, ended: Result<(), Failed>) -> Result<bool, Failed> {
    match ended {
        Err(failed) if failed.outcome == Outcome::Liveness && hub.state().excuse(&late(&failed.what)) => Ok(false),
        ended => ended.map(|()| true),
    }
}

/// The partial report of a run that panicked. It is built outside the runtime.
fn report_of_panic(records: &Records) -> Report {
    let hub = &records.hub;
    let mut report = summary(records, Report::new(Outcome::Panic));
    // The virtual clock is gone, so use the time of the last event.
    let at_ms = hub.trace().last().as_millis() as u64;
    report.virtual_ms = at_ms;
    report.failure = Some(Failure { at_ms: Some(at_ms), ..Failure::default() });
    hub.state().explain(&mut report);
    report
}

/// Adds the fields that every report has, whatever its outcome.
fn summary(records: &Records, mut report: Report) -> Report {
    let Records { hub, branches, history, first_step } = records;
    report.faults = history.faults();
    report.wording = history.wording();
    report.features = history.features();
    report.features.extend(hub.state_features());
    report.features.extend(hub.state().progress.ending_features.iter().cloned());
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

/// madsim frees its finished tasks only when it counts them.
async fn free_finished_tasks() {
    loop {
        madsim::time::sleep(Duration::from_secs(5)).await;
        let _ = Handle::current().metrics().num_tasks();
    }
}

/// Probes a drawn disk at a drawn moment.
async fn probe_disk(cluster: Cluster, hub: Hub, draws: Draws, moment: u64) {
    let at = draws.range(format!("look/{moment}/at"), 200..20_000);
    madsim::time::sleep(Duration::from_millis(at)).await;
    if let Some(node) = draws.pick(format!("look/{moment}/node"), &cluster.ids()) {
        probes::look_at_disk(&cluster, &hub, *node).await;
    }
}

/// Runs every query, so that one failure hides no other.
async fn check_holds(clients: &Clients, holds: &[Held]) -> Result<(), Failed> {
    let mut failures = Vec::new();
    for held in holds {
        let checked = check(clients, &held.sql).await.map_err(|failed| failed.at_line(&Line::Own(held.line)));
        let worth = clients.hub().worth_of_query(&held.sql);
        failures.extend(account_for(clients.hub(), Some(held.demand()), &held.sql, checked.map(|()| worth)).err());
        let may_go_on = |failed: &Failed| {
            failed.outcome == Outcome::Safety
                || failed.outcome == Outcome::Liveness && clients.hub().state().is_beyond_repair()
        };
        if !failures.last().is_none_or(may_go_on) {
            break;
        }
    }
    // A timeout may be waived, so it must not stand for another failure.
    failures.sort_by_key(|failed| failed.outcome == Outcome::Liveness);
    let joined = |first: Failed, next: Failed| Failed { what: format!("{}\n{}", first.what, next.what), ..first };
    failures.into_iter().reduce(joined).map_or(Ok(()), Err)
}

async fn rows_of(clients: &Clients, query: &str) -> Result<(ResultRows, ResultRows), Failed> {
    let wrong = |what: String| Failed::new(Outcome::Safety, format!("{query}: {what}"));
    let before = Before::now(clients);
    let output = clients.query("result", query).await;
    let output = output.map_err(|err| before.failure(clients, query, &err, format!("{query}: {err}")))?;
    clients.hub().note_expected(query, Ok(&output));
    let engine::frontend::Output::Rows { schema, batches } = output else { return Err(wrong("is not a query".into())) };
    let columns = schema.fields().iter().map(|field| field.name().clone()).collect();
    let rows = as_text(&batches).map_err(|err| wrong(err.to_string()))?;
    let plain = ResultRows { query: query.to_string(), columns, rows };
    let rows = quoted_rows(query, &schema, &batches).map_err(|err| wrong(err.to_string()))?;
    Ok((plain.clone(), ResultRows { rows, ..plain }))
}
