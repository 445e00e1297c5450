//! The sequences at which recent entries ended. A live window ends at one of them, so a view never shows part of a
//! write. Each of its regions shows a state that the feeder region once had.

use std::collections::VecDeque;

use crate::types::Sequence;

/// The ends of the last entries that wrote rows, in order.
#[derive(Debug)]
pub(in crate::region) struct Ends {
    ends: VecDeque<Sequence>,
    /// Ends are kept for this many of the newest sequences.
    rows: u64,
}

impl Ends {
    /// For a region whose newest row is `last`. No earlier end is known.
    pub(crate) fn new(last: Sequence, rows: u64) -> Ends {
        Ends { ends: VecDeque::from([last]), rows }
    }

    /// Records the end of an entry. An entry without rows has the same end as the previous one. While no view reads the
    /// region, only the last end is kept.
    pub(crate) fn note(&mut self, end: Sequence, is_read: bool) {
        if !is_read {
            self.ends.clear();
        }
        if self.ends.back().is_none_or(|last| *last < end) {
            self.ends.push_back(end);
        }
        // Drop old ends, but keep the newest one that is at least `rows` old. A window may start there.
        while self.ends.get(1).is_some_and(|second| second.0.saturating_add(self.rows) <= end.0) {
            self.ends.pop_front();
        }
    }

    /// The end of a window that starts at `since`: the last end within `rows` rows, but at least the next end. None:
    /// there is no later end, or `since` is older than all known ends.
    pub(crate) fn behind(&self, since: Sequence, rows: u64) -> Option<Sequence> {
        let known = self.ends.partition_point(|end| *end <= since);
        let near = self.ends.partition_point(|end| end.0 <= since.0.saturating_add(rows));
        if known == 0 { None } else { self.ends.get(near.max(known + 1) - 1).copied() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_behind_an_end_is_cut_between_entries() {
        let mut ends = Ends::new(Sequence(10), 100);
        [12, 12, 15, 40, 41].into_iter().for_each(|end| ends.note(Sequence(end), true));
        let behind = |since, rows| ends.behind(Sequence(since), rows).map(|end| end.0);
        assert_eq!(
            [0, 1, 2, 4, 5, 29, 30, 31, 99].map(|rows| behind(10, rows)),
            [Some(12), Some(12), Some(12), Some(12), Some(15), Some(15), Some(40), Some(41), Some(41)]
        );
        assert_eq!([15, 40, 41].map(|since| behind(since, 3)), [Some(40), Some(41), None]);
        assert_eq!(behind(9, 3), None, "entries may have ended between 9 and 10");
    }

    #[test]
    fn ends_are_known_as_far_back_as_they_are_asked_for() {
        let mut ends = Ends::new(Sequence(0), 10);
        (1..=50).for_each(|entry| ends.note(Sequence(entry * 3), true));
        assert_eq!(ends.ends, [138, 141, 144, 147, 150].map(Sequence));
        assert_eq!(ends.behind(Sequence(138), 6), Some(Sequence(144)));
        assert_eq!(ends.behind(Sequence(135), 6), None);
        ends.note(Sequence(151), false);
        assert_eq!(ends.ends, [Sequence(151)], "nobody asks");
    }
}
