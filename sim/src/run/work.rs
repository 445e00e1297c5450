//! The work budget: a run may have only so many events without progress.
//!
//! Such a run would reach a timeout of virtual time too, but may need hours of real time for that. Events are the same
//! in every replay, so this failure replays and shrinks.

use engine::event::Event;
use tokio::sync::oneshot;

use super::hub::{Hub, now};
use super::inject::Injector;
use super::steps::Failed;
use crate::oracle::LIVENESS;
use crate::outcome::Outcome;
use crate::outcome::cause::Cause;
use crate::plan::Plan;
use crate::scenario::Scenario;

/// The limit for a scenario with the default `budget`. It grows with that.
const EVENTS_MAX: u64 = 100_000;
/// Progress is checked after this many events.
const STRETCH: u64 = 20_000;
/// A heartbeat and its answer are each sent and delivered.
const EVENTS_OF_A_BEAT: u64 = 4;

/// Whether the event shows progress. A finished step or statement does too.
pub(super) fn is_progress(event: &Event) -> bool {
    matches!(
        event,
        Event::BatchAcknowledged { .. }
            | Event::ViewWritten { .. }
            | Event::IndexBackfilled { .. }
            | Event::WriteAnswered { .. }
            | Event::PageRead { .. }
            | Event::CompactionFinished { .. }
            | Event::SnapshotInstalled { .. }
            | Event::ReplicaOpened { .. }
    )
}

/// Returns when the budget is used up. Heartbeats do not count, nor does the time of a sleep or of an outage.
pub(super) async fn until_used_up(plan: &Plan, hub: &Hub, injector: &Injector) -> Failed {
    let limit = EVENTS_MAX * plan.budget.ms.div_ceil(Scenario::USUAL_BUDGET.ms).max(1);
    let nodes = u64::from(plan.cluster.nodes);
    let mut wasted = 0;
    while wasted < limit {
        let (progress, since) = (hub.progress(), now());
        let (wake, woken) = oneshot::channel();
        hub.trace().after_event(hub.trace().events() + STRETCH, move || _ = wake.send(()));
        if woken.await.is_err() || hub.state().is_exempt(LIVENESS) {
            std::future::pending::<()>().await;
        }

        let beats = (now() - since).as_millis() as u64 / plan.cluster.options.heartbeat_ms * nodes * (nodes - 1);
        let is_excused = hub.progress() != progress || since < hub.end_of_sleep() || injector.has_outage();
        wasted = if is_excused { 0 } else { wasted + STRETCH.saturating_sub(beats * EVENTS_OF_A_BEAT) };
    }

    let claim = "the run works without progress";
    let waits = Vec::from_iter(hub.state().under_way.iter().cloned()).join(", ");
    let what =
        format!("{claim}: {limit} events have passed, and it waits for {waits}. A larger `budget` raises this limit");
    Failed { outcome: Outcome::Liveness, cause: Cause::Other(claim.to_string()), what }
}
