//! Keeps old versions for the scans that may be running.

use std::collections::VecDeque;
use std::time::Duration;

use seedbed_io::runtime::Instant;

use crate::types::Sequence;

/// Tracks which sequence was the newest `keep` ago. All pages of a scan read at one sequence, which must stay readable
/// that long. Each replica uses its own clock, so a scan that moves to another may find itself too old and restart.
#[derive(Debug)]
pub(super) struct Horizon {
    keep: Duration,
    /// Ascending samples of the newest sequence, about a sixteenth of `keep` apart.
    marks: VecDeque<(Instant, Sequence)>,
    /// The latest observation.
    last: (Instant, Sequence),
}

impl Horizon {
    pub(crate) fn new(keep: Duration, sequence: Sequence) -> Horizon {
        Horizon { keep, marks: VecDeque::new(), last: (Instant::now(), sequence) }
    }

    /// Records the newest sequence. Versions between two samples are kept a little longer than needed.
    pub(crate) fn note(&mut self, sequence: Sequence) {
        let now = Instant::now();
        let apart = (self.keep / 16).max(Duration::from_millis(1));
        if self.marks.back().is_none_or(|(at, _)| now.duration_since(*at) >= apart) {
            self.marks.push_back(self.last);
        }
        self.last = (now, sequence);
    }

    /// The newest sequence that was recorded at least `keep` ago, if any.
    pub(crate) fn passed(&mut self) -> Option<Sequence> {
        let now = Instant::now();
        let passed = |(at, _): &(Instant, Sequence)| now.duration_since(*at) >= self.keep;
        if passed(&self.last) {
            self.marks.clear();
            return Some(self.last.1);
        }
        while self.marks.get(1).is_some_and(passed) {
            self.marks.pop_front();
        }
        self.marks.front().copied().filter(passed).map(|(_, sequence)| sequence)
    }
}
