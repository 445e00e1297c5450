//! The simulator's own waits. Each has the one flat [deadline](crate::plan::deadline).

use std::time::Duration;

use super::hub::{Hub, now};
use crate::oracle::LIVENESS;
use crate::plan::deadline::DEADLINE;

/// The time of a first attempt, and of a wait that cannot fail the run.
pub(super) const ATTEMPT: Duration = Duration::from_secs(180);

/// The time that an idle cluster gets to release what it holds, beyond the engine's own leases and timers.
pub(super) const RELEASE: Duration = Duration::from_secs(360);

/// The longest pause between two probes.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// A wait that has begun. It also ends with the run's budget, so that its own failure is reported.
pub(super) struct Deadline {
    hub: Hub,
    since: Duration,
    limit: Duration,
}

impl Deadline {
    pub(super) fn start(hub: &Hub) -> Deadline {
        let state = hub.state();
        let can_fail = !state.is_exempt(LIVENESS) && !state.is_beyond_repair();
        Deadline { hub: hub.clone(), since: now(), limit: if can_fail { DEADLINE.duration() } else { ATTEMPT } }
    }

    /// Gives the wait more `time`, because an option puts its work off.
    pub(super) fn postpone(&mut self, time: Duration) {
        self.limit += time;
    }

    pub(super) fn waited(&self) -> Duration {
        now() - self.since
    }

    pub(super) fn is_over(&self) -> bool {
        self.waited() > self.limit || self.hub.state().is_over_budget
    }

    /// The timeout of the next attempt: the `first` one, and then twice the last one. A request may restart when it is resent.
    pub(super) fn attempt(&self, first: Duration) -> Duration {
        first.max(self.waited().min(self.limit.saturating_sub(self.waited())))
    }

    /// Sleeps before the next probe. A long wait backs off.
    pub(super) async fn pause(&self, least: Duration) {
        let backoff = self.waited().saturating_sub(ATTEMPT) / 10;
        madsim::time::sleep(least.max(backoff.min(PAUSE_MAX))).await;
    }
}
