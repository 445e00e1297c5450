//! The simulator's own waits. Each has the one flat [deadline](crate::plan::deadline).

use std::time::Duration;

use super::hub::{Hub, now};
use crate::oracle::LIVENESS;
use crate::plan::deadline::DEADLINE;

/// The time of one attempt, and of a wait that cannot fail the run. Nothing is owed within it.
pub(super) const ATTEMPT: Duration = Duration::from_secs(120);

/// A wait that has begun.
pub(super) struct Deadline {
    since: Duration,
    limit: Duration,
}

impl Deadline {
    pub(super) fn start(hub: &Hub) -> Deadline {
        let state = hub.state();
        let can_fail = !state.is_exempt(LIVENESS) && !state.is_beyond_repair();
        Deadline { since: now(), limit: if can_fail { DEADLINE.duration() } else { ATTEMPT } }
    }

    /// Gives the wait more `time`, because an option puts its work off.
    pub(super) fn postpone(&mut self, time: Duration) {
        self.limit += time;
    }

    pub(super) fn waited(&self) -> Duration {
        now() - self.since
    }

    pub(super) fn is_over(&self) -> bool {
        self.waited() > self.limit
    }

    /// Sleeps before the next probe. A long wait backs off.
    pub(super) async fn pause(&self, least: Duration) {
        madsim::time::sleep(least.max(self.waited().saturating_sub(ATTEMPT) / 10)).await;
    }
}
