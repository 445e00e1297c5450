//! Runs one plan in a simulated world, until its [phases](super::phases) are over or something ends it early.
//!
//! An oracle's finding, the budget or `--until` can end a run in any phase. [`verdict`] then decides the outcome.

mod verdict;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use madsim::runtime::Runtime;
use tokio::sync::oneshot;

use super::branch::Branches;
use super::breakpoint::Armed;
use super::budget::{budget_failure, out_of_budget};
use super::calm::late;
use super::clients::Clients;
use super::hub::{Hub, now};
use super::inject::{History, Injector};
use super::invariant::Seen;
use super::live::Live;
use super::real::Real;
use super::self_test::{Trial, misbehave};
use super::skips::Skips;
use super::steps::Failed;
use super::watch::Watcher;
use super::{Requests, Setup, escapes, handover, meter};
use crate::oracle::LIVENESS;
use crate::outcome::Outcome;
use crate::outcome::account::Skip;
use crate::outcome::report::{Checkpoint, DRAWN, Failure, Report, ResultRows};
use crate::plan::Plan;
use crate::record::marks::Mark;
use crate::run::cluster::Cluster;
use crate::scenario::ending::{self, Ending};
use crate::scenario::period::Period;
use crate::trace::{self, Trace};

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
            skips: Skips::new(plan, &hub),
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
            () = out_of_budget(plan, &hub, &verdict, (&branches, &is_judging), over_budget) => {
                Ended::Failed(budget_failure(plan, &hub))
            }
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
pub(super) enum Ended {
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
pub(super) struct Records {
    pub hub: Hub,
    pub branches: Branches,
    pub history: History,
    pub first_step: Arc<OnceLock<Duration>>,
}

pub(super) struct Run {
    pub hub: Hub,
    pub records: Records,
    pub breakpoint: Armed,
    /// The cluster takes it when it starts.
    pub watcher: Option<Watcher>,
    pub skips: Skips,
    pub parts: Option<Parts>,
    pub is_measured: bool,
    pub real: Option<Arc<Real>>,
    /// The report as of the start of the ending. Claims and snapshots do not count what an ending does.
    pub verdict: Arc<OnceLock<Report>>,
    /// The oracles that had checked nothing by then.
    pub idle_oracles: OnceLock<Vec<String>>,
    /// An ending keeps faults before the calm, or the calm needs a remedy. Both take time beyond the budget.
    pub is_judging: Arc<AtomicBool>,
}

/// The parts of a run that exist once the cluster has started.
pub(super) struct Parts {
    pub cluster: Cluster,
    pub clients: Clients,
    pub injector: Injector,
    /// The rows of each `result` query: plain, and as its snapshot quotes them.
    pub result: Vec<(ResultRows, ResultRows)>,
}

impl Run {
    /// The report of the run so far.
    pub(super) async fn report(&self, plan: &Plan, ended: Ended) -> Report {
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
                phases: verdict.phases,
                misapplied_rows: verdict.misapplied_rows,
                quoted_result: verdict.quoted_result,
                ..report
            },
            None => Report {
                resumes: fills.resumes,
                phases: self.hub.meter().map(meter::Meter::phases).unwrap_or_default(),
                misapplied_rows: Some(fills.misapplied_rows).filter(|rows| *rows > 0),
                quoted_result: Some(quoted_result).filter(|quoted| *quoted != report.result),
                ..report
            },
        };
        self.decide(plan, report, ended, fills.too_late)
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
