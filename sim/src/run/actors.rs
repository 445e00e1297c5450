//! The steps and the workloads of a run, which act side by side.

use std::pin::Pin;
use std::time::Duration;

use madsim::task::JoinHandle;
use tokio::sync::mpsc;

use super::calm::late;
use super::clients::Clients;
use super::hub::pending::Awaited;
use super::hub::{Hub, now};
use super::inject::Injector;
use super::simulate::Parts;
use super::skips::Skips;
use super::steps::{Beside, Failed, Steps};
use super::workload;
use crate::outcome::Outcome;
use crate::plan::Plan;
use crate::scenario::{Rule, implied};

/// Dropping them cancels the statement of the running step.
pub(super) struct Actors<'a> {
    /// Ready when all have ended, or a step has failed. Says whether all of them finished.
    pub ended: Pin<Box<dyn Future<Output = Result<bool, Failed>> + 'a>>,
    /// The failures of the workloads, and of the steps that run in the background.
    pub failures: mpsc::UnboundedReceiver<Failed>,
    pub beside: Beside,
}

impl<'a> Actors<'a> {
    /// Spawns the workloads. The steps run while `ended` is polled.
    pub(super) fn start(plan: &'a Plan, parts: &Parts, skips: &Skips, (beside, failures): Background) -> Actors<'a> {
        let Parts { clients, injector, .. } = parts;
        let (hub, injector) = (clients.hub().clone(), injector.clone());
        let workloads = spawn_workloads(plan, &hub, clients, &beside);
        let mut steps = Steps::new(parts, beside.clone(), skips.clone());
        let ended = Box::pin(async move { run_actors(plan, &hub, &injector, &mut steps, workloads).await });
        Actors { ended, failures, beside }
    }
}

/// The tasks beside the steps, and the receiver of their failures.
type Background = (Beside, mpsc::UnboundedReceiver<Failed>);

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

    // A workload whose rule has not fired by the end of all others never starts. A script may still start one.
    injector.until_scripts_end().await;
    while let Some(at) = workloads.iter().position(|(name, _)| !hub.holds_workload(name)) {
        let (_, task) = workloads.remove(at);
        let ended = task.await.map_err(|err| Failed::new(Outcome::Harness, err.to_string()))?;
        is_whole &= excuse_timeout(hub, ended)?;
    }

    until_removals_fire(plan, hub).await;
    injector.until_rules_had_their_turns().await;
    injector.until_scripts_end().await;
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
pub(super) fn excuse_timeout(hub: &Hub, ended: Result<(), Failed>) -> Result<bool, Failed> {
    match ended {
        Err(failed) if failed.outcome == Outcome::Liveness && hub.state().excuse(&late(&failed.what)) => Ok(false),
        ended => ended.map(|()| true),
    }
}
