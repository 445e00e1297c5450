//! Ends a run that has used up its `budget` of virtual time.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::oneshot;

use super::branch::Branches;
use super::hub::Hub;
use crate::outcome::Outcome;
use crate::outcome::cause::{Cause, Failed};
use crate::outcome::report::Report;
use crate::plan::Plan;
use crate::plan::deadline::DEADLINE;
use crate::scenario::Scenario;
use crate::scenario::fault::Profile;

/// The failure of a run that used up its virtual time. It names the work in flight.
pub(super) fn budget_failure(plan: &Plan, hub: &Hub) -> Failed {
    let waits = Vec::from_iter(hub.state().under_way.iter().cloned()).join(", ");
    let what = format!("the budget of {} of virtual time is used up: it waits for {waits}", plan.budget);
    Failed { outcome: Outcome::Liveness, cause: Cause::Budget(plan.budget.to_string()), what }
}

/// Fails a run whose budget has ended during the checks. A wait that has given up for that reason keeps its own failure.
pub(super) fn within_budget<T>(plan: &Plan, hub: &Hub, checked: Result<T, Failed>) -> Result<T, Failed> {
    if !hub.state().is_over_budget {
        return checked;
    }
    let used_up = budget_failure(plan, hub);
    Err(match checked {
        Ok(_) => used_up,
        Err(failed) => Failed { what: format!("{}\n{}", failed.what, used_up.what), ..failed },
    })
}

/// Ready when the budget is used up, unless the ending has begun. Its steps have their own timeouts.
///
/// Beside a lasting fault or under the profile `unbounded`, `steps` ends the steps instead, so that the run checks what is left.
pub(super) async fn out_of_budget(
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
    if verdict.get().is_some() {
        std::future::pending::<()>().await;
    }

    // A wait of the simulator knows better what is missing. Its attempt in flight gets the time to end.
    if hub.state().is_calm() || is_judging.load(Ordering::Relaxed) {
        hub.state().is_over_budget = true;
        sleep_in_a_task(DEADLINE.duration() / 2).await;
    }
}

/// Sleeps in a task of its own: each event wakes the caller, and madsim keeps a timer for each poll of a `Sleep`.
pub(super) async fn sleep_in_a_task(time: Duration) {
    drop(madsim::task::spawn(madsim::time::sleep(time)).await);
}
