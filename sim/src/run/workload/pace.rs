//! Load as a share of what the cluster can take.
//!
//! Computation takes no virtual time, so only disks and links limit a rate. The first quarter of the operations runs at
//! full speed, and measures the *plateau*. The others are due at a fixed share of that rate.
//! After a fault, the clients run at full speed until they have caught up.

use std::time::Duration;

/// When the operations of all clients of one workload begin.
#[derive(Debug)]
pub(super) struct Pace {
    /// The wanted share of the plateau.
    percent: u64,
    /// The number of operations that measure the plateau.
    measured: u64,
    /// The first operation of each client follows no answer.
    clients: u64,
    begun: u64,
    /// When the measuring began, and how long it took.
    since: Duration,
    took: Duration,
}

impl Pace {
    pub(crate) fn new(percent: u64, clients: u64, ops: u64) -> Pace {
        Pace { percent, measured: (ops / 4).max(1), clients, begun: 0, since: Duration::ZERO, took: Duration::ZERO }
    }

    /// When the next operation of a client that is ready `now` is due.
    pub(crate) fn next(&mut self, now: Duration) -> Duration {
        self.begun += 1;
        let answered = self.begun.saturating_sub(self.clients);
        if answered == 0 {
            self.since = now;
        }
        if answered <= self.measured {
            self.took = now - self.since;
            return now;
        }
        let paced = (answered - self.measured) as f64 / self.measured as f64;
        self.since + self.took.mul_f64(1.0 + paced * 100.0 / self.percent as f64)
    }

    /// Operations a second, if the last turn has ended the measuring.
    pub(crate) fn plateau(&self) -> Option<f64> {
        (self.begun == self.clients + self.measured).then(|| self.measured as f64 / self.took.as_secs_f64())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_are_due_at_their_share_of_the_rate_that_was_measured() {
        let mut pace = Pace::new(25, 2, 16);
        let mut next = |now: u64| (pace.next(Duration::from_secs(now)).as_secs(), pace.plateau());
        // Two clients begin; an answer comes every other second.
        assert_eq!([10, 10, 12, 14, 16].map(&mut next), [10, 10, 12, 14, 16].map(|now| (now, None)));
        assert_eq!(next(18), (18, Some(0.5)));
        // A late client does not shift the schedule.
        assert_eq!([20, 22, 90, 91].map(&mut next), [26, 34, 42, 50].map(|due| (due, None)));
    }
}
