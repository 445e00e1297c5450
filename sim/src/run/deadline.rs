//! The deadline of a demand. Under `--allow slow`, [`bounds`](crate::oracle::bounds) extends one that is missed.

use std::time::Duration;

use super::hub::{Hub, now};
use crate::outcome::overrun::Overrun;

/// The least timeout of a request in overtime.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);

pub(super) struct Deadline<'a> {
    hub: &'a Hub,
    /// The name of the time that it bounds.
    what: &'a str,
    since: Duration,
    bound: Duration,
    is_missed: bool,
}

impl<'a> Deadline<'a> {
    /// A demand that must be met within `bound` from now.
    pub(crate) fn new(hub: &'a Hub, what: &'a str, bound: Duration) -> Deadline<'a> {
        Deadline { hub, what, since: now(), bound, is_missed: false }
    }

    /// Gives the demand more `time`, because an option puts its work off.
    pub(crate) fn postpone(&mut self, time: Duration) {
        self.since += time;
    }

    /// Call it while the demand is unmet. Returns whether the wait has failed.
    pub(crate) fn is_over(&mut self) -> bool {
        now() > self.since + self.bound && !self.extend()
    }

    /// Call it after a request whose timeout was the bound. Returns whether to send the request again.
    pub(crate) fn repeats(&mut self, has_timed_out: bool) -> bool {
        // A timeout may come a little early. An error long before it has missed no bound.
        if has_timed_out && now() >= self.since + self.bound / 2 {
            return self.extend();
        }
        self.met();
        false
    }

    /// Records the final figure of a demand that was met in overtime.
    pub(crate) fn met(&self) {
        if self.is_missed {
            self.hub.tolerates(self.overrun());
        }
    }

    pub(crate) fn is_missed(&self) -> bool {
        self.is_missed
    }

    /// The timeout of the next request: the `usual` one, or the rest of the overtime.
    pub(crate) fn timeout(&self, usual: Duration) -> Duration {
        if !self.is_missed {
            return usual;
        }
        let Overrun { figure, limit, .. } = self.overrun();
        Duration::from_millis(limit.saturating_sub(figure)).max(TIMEOUT_MIN)
    }

    fn extend(&mut self) -> bool {
        self.is_missed = true;
        self.hub.tolerates(self.overrun())
    }

    fn overrun(&self) -> Overrun {
        Overrun::of_time(self.what, now().saturating_sub(self.since).max(self.bound), self.bound)
    }
}
