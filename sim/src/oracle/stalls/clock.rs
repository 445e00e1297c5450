//! The time for which one piece of work has stood still although everything that it needs was well. Pure.
//!
//! # Invariants
//!
//! * An excuse stops the clock, and never takes time back.
//! * A step takes back only the time that a step may take. So many short waits add up to a stall.
//! * A fault that interrupts an attempt takes back as much as a step does, however long it lasts.

use std::time::Duration;

#[derive(Clone, Debug)]
pub(super) struct Clock {
    /// The last step that left no stall, or the moment at which the work was first seen.
    pub since: Duration,
    /// Whether the work has made steps since then.
    pub has_crept: bool,
    /// The time that has counted and that no step has taken back.
    idle: Duration,
    /// No time before this moment counts any more. It is in the future during a backoff.
    counted_until: Duration,
    /// The longest time that the next step was allowed to take.
    allowance: Duration,
    /// Whether any time has counted since the last step or interruption.
    has_run: bool,
}

impl Clock {
    pub(crate) fn new(now: Duration) -> Clock {
        let (idle, allowance) = (Duration::ZERO, Duration::ZERO);
        Clock { since: now, has_crept: false, idle, counted_until: now, allowance, has_run: false }
    }

    /// Counts the time up to `now`, except that before `excused_until`.
    pub(crate) fn run(&mut self, now: Duration, excused_until: Duration, allowance: Duration) {
        let counted = now.saturating_sub(self.counted_until.max(excused_until));
        self.idle += counted;
        self.has_run |= !counted.is_zero();
        self.allowance = self.allowance.max(allowance);
        self.hold(now);
    }

    /// No time before `until` will count, even if its excuse is gone by then.
    pub(crate) fn hold(&mut self, until: Duration) {
        self.counted_until = self.counted_until.max(until);
    }

    /// A fault is in effect, so the work may have to begin its step again. The new attempt gets a new allowance.
    pub(crate) fn interrupt(&mut self) {
        if self.has_run {
            self.renew();
        }
    }

    pub(crate) fn step(&mut self, now: Duration) {
        self.renew();
        self.has_crept = !self.idle.is_zero();
        if !self.has_crept {
            self.since = now;
        }
        self.hold(now);
    }

    /// The time that neither an excuse nor the work itself explains.
    pub(crate) fn stalled(&self) -> Duration {
        self.idle.saturating_sub(self.allowance)
    }

    /// Takes over the stall of an earlier attempt at the same work.
    pub(crate) fn inherit(&mut self, earlier: &Clock) {
        (self.since, self.idle) = (earlier.since, earlier.stalled());
    }

    /// Takes back the time that the last attempt was allowed to take.
    fn renew(&mut self) {
        self.idle = self.stalled();
        self.allowance = Duration::ZERO;
        self.has_run = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The stalled seconds at the time `end`. A step may take one second. Each excuse is known from its first second on.
    fn stalled(steps: &[u64], excuses: &[(u64, u64)], end: u64) -> u64 {
        let time = Duration::from_secs;
        let mut clock = Clock::new(time(0));
        for now in 1..=end {
            let known = excuses.iter().filter(|(begins, _)| *begins < now);
            clock.run(time(now), time(known.map(|(_, ends)| *ends).max().unwrap_or(0)), time(1));
            if steps.contains(&now) {
                clock.step(time(now));
            }
        }
        clock.stalled().as_secs()
    }

    #[test]
    fn short_waits_add_up() {
        assert_eq!(stalled(&[1, 2, 3], &[], 3), 0);
        assert_eq!(stalled(&[3, 6, 9], &[], 9), 6);
    }

    #[test]
    fn an_excuse_stops_the_clock_and_keeps_the_time_before_it() {
        assert_eq!(stalled(&[], &[], 21), 20);
        assert_eq!(stalled(&[], &[(0, 21)], 21), 0);
        assert_eq!(stalled(&[], &[(16, 30)], 21), 15);
        assert_eq!(stalled(&[], &[(5, 10), (15, 18)], 21), 12);
    }
}
