//! The phases of one run, one function each. [`Run::execute`] calls them in order.
//!
//! The order in which tasks are spawned is part of the schedule: changing it changes every fingerprint.

use std::future::poll_fn;
use std::path::Path;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use engine::event::Listen;
use engine::types::{NodeId, RegionId};
use madsim::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

use super::actors::{Actors, excuse_timeout};
use super::budget::{budget_failure, within_budget};
use super::clients::Clients;
use super::cluster::Cluster;
use super::ending::{Catalog, Finale};
use super::hub::{Firing, Hub, now};
use super::inject::{Injector, Listener};
use super::simulate::{Ended, Parts, Run};
use super::steps::{Beside, Failed, Steps};
use super::watch::Recorder;
use super::{calm, checks, meter, probes, scans, scrub, work};
use crate::draw::Draws;
use crate::oracle::LIVENESS;
use crate::oracle::leaks::space::Bound;
use crate::outcome::Outcome;
use crate::outcome::account::Skip;
use crate::plan::Plan;
use crate::scenario::ending::{self, Ending};
use crate::scenario::fault::Profile;

/// How often a run probes a drawn disk at a drawn moment.
const DISK_PROBES: u64 = 3;

/// How the steps and the workloads have ended.
struct Acted {
    /// Whether all of them finished.
    ended: Result<bool, Failed>,
    /// The running step has outlasted its bound beside an outage.
    is_stuck: bool,
}

impl Run {
    /// Runs all phases. Returns whether every step and workload finished.
    pub(super) async fn execute(
        &mut self,
        plan: &Plan,
        directory: &Path,
        fired: mpsc::UnboundedReceiver<Firing>,
        swapped: mpsc::UnboundedReceiver<(NodeId, RegionId)>,
        is_over_budget: oneshot::Receiver<()>,
    ) -> Result<bool, Failed> {
        self.start(plan, directory).await?;
        let (beside, failures) = Beside::new();
        self.spawn_background(plan, &beside, fired, swapped);
        let Parts { cluster, clients, injector, .. } = self.parts();
        let finale = Finale::new(cluster.clone(), clients.clone(), injector.clone(), plan);
        let (hub, injector) = (self.hub.clone(), injector.clone());

        let mut actors = Actors::start(plan, self.parts(), &self.skips, (beside, failures));
        let acted = self.act_under_faults(plan, &finale, &mut actors, is_over_budget).await;
        let is_whole = self.check_beside_lasting_faults(plan, &finale, acted).await?;

        // The calm has a work budget too.
        let catalog = tokio::select! {
            biased;
            checked = self.calm_and_check(plan, &finale, is_whole) => checked,
            failed = work::until_used_up(plan, &hub, &injector) => Err(failed),
        };
        if within_budget(plan, &hub, catalog)? == Catalog::Lost {
            return Ok(false);
        }

        self.run_ending(plan, &finale, is_whole).await?;
        Ok(is_whole)
    }

    /// Starts the nodes, and attaches the clients and the injector to them.
    async fn start(&mut self, plan: &Plan, directory: &Path) -> Result<(), Failed> {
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
        self.parts = Some(Parts { cluster, clients, injector, result: Vec::new() });
        Ok(())
    }

    /// Spawns the tasks that fire rules, inject the planned faults, and probe or measure the nodes.
    fn spawn_background(
        &self,
        plan: &Plan,
        beside: &Beside,
        fired: mpsc::UnboundedReceiver<Firing>,
        swapped: mpsc::UnboundedReceiver<(NodeId, RegionId)>,
    ) {
        let (hub, Parts { cluster, injector, .. }) = (&self.hub, self.parts());
        madsim::task::spawn(free_finished_tasks());
        madsim::task::spawn(Steps::new(self.parts(), beside.clone(), self.skips.clone()).serve_rules(fired));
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

    /// Runs the steps and the workloads beside the plan's faults, until all finish, one fails, or an outage blocks them.
    async fn act_under_faults(
        &self,
        plan: &Plan,
        finale: &Finale,
        actors: &mut Actors<'_>,
        mut is_over_budget: oneshot::Receiver<()>,
    ) -> Acted {
        let (hub, Parts { cluster, injector, .. }) = (&self.hub, self.parts());
        let mut out_of_work = pin!(work::until_used_up(plan, hub, injector));
        let mut blocked = pin!(finale.until_blocked(plan));
        let mut unowed = pin!(async {
            // Each event polls this, and a branch is taken at an event or just before one.
            let branches = &self.records.branches;
            poll_fn(|_| if branches.has_lasting_fault() { Poll::Ready(()) } else { Poll::Pending }).await;
            finale.until_step_is_not_owed(plan).await
        });
        let outlasts = outlasts(plan);
        let (mut is_stuck, mut are_rules_whole) = (false, true);
        let ended = loop {
            // The failure of a rule changes the hub's pulse, which polls this. It comes first, because steps rely on rules.
            let rule_failure = poll_fn(|_| hub.state().rules.take_failure().map_or(Poll::Pending, Poll::Ready));
            tokio::select! {
                biased;
                failed = rule_failure => match excuse_timeout(hub, self.skips.pass_over(None, Err(failed))) {
                    Ok(is_whole) => are_rules_whole &= is_whole,
                    Err(failed) => break Err(failed),
                },
                ended = &mut actors.ended => break ended.map(|is_whole| is_whole && are_rules_whole),
                failed = &mut out_of_work => break Err(failed),
                _ = &mut is_over_budget => {
                    let failed = budget_failure(plan, hub);
                    break if plan.profile == Profile::Unbounded { excuse_timeout(hub, Err(failed)) } else { Err(failed) };
                }
                failed = &mut unowed, if !outlasts => break Err(failed),
                is_late = &mut blocked, if outlasts => {
                    is_stuck = is_late;
                    break Ok(false);
                }
                Some(failed) = actors.failures.recv() => if let Err(failed) = excuse_timeout(hub, Err(failed)) {
                    break Err(failed);
                },
            }
        };

        actors.beside.end();
        hub.abandon_statements();
        if let Some(meter) = hub.meter() {
            meter.end_phase(cluster);
        }
        Acted { ended, is_stuck }
    }

    /// Runs the checks that need the faults still in effect. Returns whether every step and workload finished.
    async fn check_beside_lasting_faults(
        &mut self,
        plan: &Plan,
        finale: &Finale,
        acted: Acted,
    ) -> Result<bool, Failed> {
        let Acted { ended, mut is_stuck } = acted;
        let outlasts = outlasts(plan);
        let is_late = ended.as_ref().is_err_and(|failed| failed.outcome == Outcome::Liveness);
        is_stuck |= is_late && finale.has_overdue_step();
        if !outlasts && self.records.branches.has_lasting_fault() && (is_late || ended.is_ok()) {
            finale.beside_added_fault().await?;
            is_stuck = is_late;
        }
        if is_stuck && !self.hub.state().is_exempt(LIVENESS) {
            finale.check_late_step(plan).await?;
        }

        let is_whole = match ended {
            Err(_) if is_late && outlasts && finale.has_outage() => false,
            // An added statement may explain why a step fails. It explains nothing that the calm finds.
            Err(failed) if self.records.branches.has_sent_statement() && failed.cause.line().is_some() => {
                if self.calm_and_check(plan, finale, false).await? == Catalog::Kept {
                    finale.after_blocked_steps().await?;
                }
                return Err(failed);
            }
            ended => ended? && !self.skips.has_any(),
        };

        let endings = ending::of(&plan.steps);
        if is_whole && !endings.is_empty() || outlasts {
            self.is_judging.store(endings.iter().any(|part| part.is_before_calm()), Ordering::Relaxed);
            finale.before_calm(plan).await?;
        }
        Ok(is_whole)
    }

    async fn calm_and_check(&mut self, plan: &Plan, finale: &Finale, is_whole: bool) -> Result<Catalog, Failed> {
        self.lift_faults().await?;
        let is_whole = is_whole && !self.skips.has_any();
        if finale.apply_remedies(&self.is_judging).await? == Catalog::Lost {
            return Ok(Catalog::Lost);
        }
        let catalog = self.converge().await?;
        self.check(plan, catalog, is_whole).await?;
        Ok(Catalog::Kept)
    }

    /// Begins the calm, and waits for the steps and the statements that rules have begun.
    async fn lift_faults(&self) -> Result<(), Failed> {
        let injector = &self.parts().injector;
        self.hub.note("calm", "all faults are lifted");
        self.hub.state().under_way.insert("the checks after the faults".to_string());
        injector.calm();
        injector.until_scripts_end().await;
        let answered = injector.answered().await;
        let of_rule = self.hub.state().rules.take_failure();
        self.skips.pass_over(None, of_rule.map_or(answered, Err))
    }

    /// Waits until the cluster converges. The inner error says that the catalog cannot be read.
    async fn converge(&self) -> Result<Result<(), Failed>, Failed> {
        let Parts { cluster, clients, .. } = self.parts();
        let catalog = self.defer_if_unbounded(calm::read_catalog(clients).await)?;
        calm::converge(cluster, &self.hub).await?;
        Ok(catalog)
    }

    /// Runs the final checks. `holds` and `result` run only if every step and workload finished.
    async fn check(&mut self, plan: &Plan, catalog: Result<(), Failed>, is_whole: bool) -> Result<(), Failed> {
        let Parts { cluster, clients, .. } = self.parts();
        let (cluster, clients) = (cluster.clone(), clients.clone());
        checks::nodes(&cluster, &self.hub)?;
        scrub::check(&cluster, &self.hub).await;
        let tables = self.defer_if_unbounded(checks::rows(plan, &cluster, &clients).await)?;

        if is_whole {
            checks::holds(&clients, &plan.expect.holds).await?;
        }
        catalog.and(tables)?;
        if is_whole && let Some(parts) = &mut self.parts {
            checks::read_result(plan, &clients, &mut parts.result).await?;
        }
        checks::queries(plan, &cluster, &clients).await
    }

    /// Runs the steps of the ending that follow the checks, and waits until space and logs are released.
    async fn run_ending(&self, plan: &Plan, finale: &Finale, is_whole: bool) -> Result<(), Failed> {
        let has_ending = is_whole && !ending::of(&plan.steps).is_empty();
        let awaits_space = !has_ending && is_whole && finale.may_hold_too_much().await;
        let awaits_logs = has_ending || (is_whole && finale.may_keep_a_long_log());
        if !awaits_space && !awaits_logs {
            return if outlasts(plan) { finale.after_blocked_steps().await } else { Ok(()) };
        }

        // Record the verdict first, so that the ending or the wait for space changes no claim and no snapshot.
        let verdict = self.report(plan, Ended::Finished { is_whole }).await;
        if !matches!(self.verdict.get_or_init(|| verdict).outcome, Outcome::Pass | Outcome::Vacuous) {
            return Ok(());
        }
        if has_ending {
            finale.after_checks(plan).await?;
        } else if awaits_space {
            finale.check_space(Bound::AtRest).await?;
        }
        if awaits_logs {
            finale.check_logs().await;
        }
        Ok(())
    }

    /// Under the profile `unbounded`, the other checks go on beside a catalog or a table that is lost.
    fn defer_if_unbounded(&self, read: Result<(), Failed>) -> Result<Result<(), Failed>, Failed> {
        match read {
            Err(failed) if !self.hub.state().is_beyond_repair() => Err(failed),
            read => Ok(read),
        }
    }

    fn parts(&self) -> &Parts {
        self.parts.as_ref().expect("the cluster has started")
    }
}

/// Whether the scenario has the ending `outlast`, so that an outage may cut its steps short.
fn outlasts(plan: &Plan) -> bool {
    ending::of(&plan.steps).contains(&Ending::Outlast)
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
