//! The work budget: a run may have only so many events without progress.
//!
//! Such a run would reach a timeout of virtual time too, but may need hours of real time for that. Events are the same
//! in every replay, so this failure replays and shrinks.
//!
//! The run fails with `liveness` after 100,000 such events for each ten minutes of its `budget`, or after 300,000 if
//! nobody wrote that. Progress is a finished step,
//! a stored batch, a compaction, or a replica that opens or installs a snapshot. An answer to a client is progress
//! too, unless the running step waits for the cluster. Each answer then allows 200 more events.
//!
//! Heartbeats do not count, nor do the events during a `sleep` or an ending. While a node or a link is down, each replica
//! gets an allowance for its retries. An exemption of `liveness` turns the budget off.

use engine::event::Event;
use tokio::sync::oneshot;

use super::hub::{Hub, now};
use super::inject::Injector;
use super::steps::Failed;
use crate::oracle::LIVENESS;
use crate::outcome::Outcome;
use crate::outcome::cause::Cause;
use crate::outcome::overrun::Overrun;
use crate::plan::Plan;
use crate::scenario::{Action, Scenario, Step, Until};
use crate::statement::kind;

/// The limit for a scenario with the default `budget`. It grows with that.
const EVENTS_MAX: u64 = 100_000;
/// A run whose budget nobody wrote gets this many times that limit.
const FLAT_PERIODS: u64 = 3;
/// Progress is checked after this many events.
const STRETCH: u64 = 20_000;
/// A heartbeat and its answer are each sent and delivered.
const EVENTS_OF_A_BEAT: u64 = 4;

/// The events that a client's read or write may cause while the run waits for something else.
const EVENTS_OF_AN_ANSWER: u64 = 200;
/// The events that a replica may cause each time that it tries a node that is away.
const EVENTS_OF_A_RETRY: u64 = 20;

/// Whether the event shows progress. A finished step does too.
pub(super) fn is_progress(event: &Event) -> bool {
    matches!(
        event,
        Event::BatchAcknowledged { .. }
            | Event::ViewWritten { .. }
            | Event::IndexBackfilled { .. }
            | Event::UniqueChecked { .. }
            | Event::CompactionFinished { .. }
            | Event::SnapshotInstalled { .. }
            | Event::ReplicaOpened { .. }
    )
}

/// Whether the event answers a read or a write. That is progress only while the run waits for clients.
pub(super) fn is_of_a_client(event: &Event) -> bool {
    matches!(event, Event::WriteAnswered { .. } | Event::PageRead { .. })
}

/// Whether the run waits for a state of the cluster, which the answers to other clients do not bring closer.
fn waits_for_the_cluster(step: &Step) -> bool {
    match &step.action {
        Action::Sql(one) => kind(&one.sql).is_some_and(|kind| kind.is_wait() || kind.is_definition()),
        Action::Wait(wait) => matches!(wait.until, Until::Ready(_) | Until::Leader(_)),
        _ => false,
    }
}

/// Returns when the budget is used up. Heartbeats, other clients and retries during an outage get an allowance. The time
/// of a sleep does not count.
pub(super) async fn until_used_up(plan: &Plan, hub: &Hub, injector: &Injector) -> Failed {
    let periods = if plan.has_flat_budget { FLAT_PERIODS } else { plan.budget.ms.div_ceil(Scenario::USUAL_BUDGET.ms) };
    let limit = EVENTS_MAX * periods.max(1);
    let nodes = u64::from(plan.cluster.nodes);
    let mut wasted = 0;
    let has_overtime = plan.has_flat_budget;
    let overrun = |wasted| Overrun::of_work("the number of events without progress", wasted, limit, 1);
    while wasted < limit || has_overtime && hub.tolerates(overrun(wasted)) {
        let (progress, answers, since) = (hub.progress(), hub.answers(), now());
        let (wake, woken) = oneshot::channel();
        hub.trace().after_event(hub.trace().events() + STRETCH, move || _ = wake.send(()));
        if woken.await.is_err() || hub.state().is_exempt(LIVENESS) {
            std::future::pending::<()>().await;
        }

        let answers = hub.answers() - answers;
        let waits_for_clients = !hub.state().step.as_ref().is_some_and(waits_for_the_cluster);
        if hub.progress() != progress || since < hub.end_of_sleep() || answers > 0 && waits_for_clients {
            wasted = 0;
            continue;
        }

        let options = &plan.cluster.options;
        let elapsed_ms = (now() - since).as_millis() as u64;
        let beats = elapsed_ms / options.heartbeat_ms * nodes * (nodes - 1);
        let mut allowed = beats * EVENTS_OF_A_BEAT + answers * EVENTS_OF_AN_ANSWER;
        if injector.has_outage() {
            let retries = elapsed_ms / options.heartbeat_ms.min(options.retry_max_ms).max(1);
            allowed += retries * hub.state().standing().len() as u64 * nodes * EVENTS_OF_A_RETRY;
        }
        wasted += STRETCH.saturating_sub(allowed);
    }

    let claim = "the run works without progress";
    let waits = Vec::from_iter(hub.state().under_way.iter().cloned()).join(", ");
    let what =
        format!("{claim}: {limit} events have passed, and it waits for {waits}. A larger `budget` raises this limit");
    Failed { outcome: Outcome::Liveness, cause: Cause::Other(claim.to_string()), what }
}
