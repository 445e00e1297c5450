//! The course of one fill from one source region: its rounds, and the batches that were durably stored.
//!
//! The rows of all rounds, one after another, form a stream. A position is the number of rows of that stream before it.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::types::{FillPosition, Key, NodeId, Position, RegionId, Sequence};

use crate::facts::rows::is_before;

/// The rounds and the stored batches of one fill from one source region.
#[derive(Debug, Default)]
pub(crate) struct Course {
    /// The regions that store its batches. For an index that is the source region itself.
    pub destinations: Vec<RegionId>,
    pub rounds: Vec<Round>,
    /// When each round ended, as the source's log has it.
    pub ends: Vec<Duration>,
    /// The last round has ended.
    pub is_live: bool,
    /// The attempt that reads the source now.
    pub attempt: Attempt,
    /// In the order in which they became durable.
    pub batches: Vec<Batch>,
    /// If the run lacks the cluster's earlier history, the model cannot compute positions. This then has the batches,
    /// with the engine's own row counts as their ends. No check reads them.
    pub counted: Vec<Batch>,
    /// For an index: each recovery of its region that lost stored batches.
    pub setbacks: Vec<Setback>,
}

/// The rows that one round must send, by the model.
#[derive(Debug)]
pub(crate) struct Round {
    pub begun: Duration,
    /// The sequence that it reads at.
    pub upto: Sequence,
    /// In the order of sending.
    pub rows: Vec<(Key, Sequence)>,
}

/// One leader's attempt to fill.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Attempt {
    /// Grows with each attempt.
    pub epoch: u64,
    pub node: Option<NodeId>,
}

/// A batch that a destination stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Batch {
    pub destination: RegionId,
    pub attempt: Attempt,
    pub from: u64,
    pub to: u64,
    /// The virtual time at which it was stored.
    pub time: Duration,
    /// The index of its entry in the destination's log.
    pub entry: u64,
    /// It only moves the position: none of its rows is for this destination.
    pub is_empty: bool,
}

/// Stored batches that a recovery has lost.
#[derive(Debug)]
pub(crate) struct Setback {
    pub at: Duration,
    /// The stored position after the loss.
    pub to: u64,
    pub lost: Vec<Batch>,
}

/// The first batches after an interruption.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sequel {
    pub attempt: Attempt,
    /// The position at which the fill went on.
    pub at: u64,
    /// Whether each destination went on from the position that it had stored.
    pub is_seamless: bool,
}

impl Course {
    /// The rows of all rounds so far.
    pub(crate) fn len(&self) -> u64 {
        self.start_of(self.rounds.len())
    }

    /// The number of rounds that have ended.
    pub(crate) fn ended(&self) -> u64 {
        self.ends.len() as u64
    }

    /// The position at which the round of this index begins.
    pub(crate) fn start_of(&self, round: usize) -> u64 {
        self.rounds.iter().take(round).map(|round| round.rows.len() as u64).sum()
    }

    /// The end of the round that has the row after `position`. None: no round has it.
    pub(crate) fn end_of_round_after(&self, position: u64) -> Option<u64> {
        (1..=self.rounds.len()).map(|round| self.start_of(round)).find(|end| *end > position)
    }

    /// Converts the engine's position to a position in the stream. Any position after the last round maps to the
    /// stream's end.
    pub(crate) fn position(&self, position: &FillPosition) -> u64 {
        let Some(upto) = position.upto() else { return 0 };
        let Some(round) = self.rounds.iter().rposition(|round| round.upto == upto) else { return self.len() };
        match &position.within {
            Some((_, place)) => self.start_of(round) + self.rounds[round].rows_until(place),
            None => self.start_of(round + 1),
        }
    }

    /// Converts a position in the stream to the engine's position.
    pub(crate) fn place(&self, position: u64) -> FillPosition {
        let Some((round, row, _)) = position.checked_sub(1).and_then(|before| self.row_after(before)) else {
            return FillPosition::default();
        };
        let Round { upto, rows, .. } = &self.rounds[round - 1];
        if row == rows.len() as u64 {
            return FillPosition::at(*upto);
        }
        let (key, sequence) = rows[row as usize - 1].clone();
        let done = self.rounds[..round - 1].last().map(|earlier| earlier.upto);
        FillPosition { done, within: Some((*upto, Position { key, sequence })) }
    }

    /// The round, counted from 1, and the row within it, counted from 1, that follow `position`; and that row's key.
    pub(crate) fn row_after(&self, position: u64) -> Option<(usize, u64, &Key)> {
        let round = (0..self.rounds.len()).find(|round| position < self.start_of(round + 1))?;
        let row = position - self.start_of(round);
        Some((round + 1, row + 1, &self.rounds[round].rows[row as usize].0))
    }

    /// The position at which the fill reached `wanted` rows of `round`. None: some destination may still lack its share
    /// of those rows.
    ///
    /// The position is the end of the first batch that reaches that row, whichever destination stores its share first.
    /// A destination without such a batch and with none `in_flight` is not waited for, because it had no share of the
    /// rows.
    pub(crate) fn reached(&self, round: u64, wanted: u64, in_flight: impl Fn(RegionId) -> bool) -> Option<u64> {
        let rows = self.rows_of(round).filter(|rows| *rows > 0 && wanted <= *rows)?;
        let start = self.start_of(round as usize - 1);
        if wanted == 0 {
            return Some(start);
        }
        let mut crossed: BTreeMap<RegionId, u64> = BTreeMap::new();
        let mut has_crossed_now = false;
        for batch in self.batches.iter().filter(|batch| batch.to >= start + wanted) {
            crossed.entry(batch.destination).or_insert(batch.to);
            // Only a batch of the current attempt shows that nothing more is due. An earlier attempt may have ended
            // before the other destinations stored their shares.
            has_crossed_now |= batch.attempt == self.attempt;
        }
        let is_settled = |region: &RegionId| crossed.contains_key(region) || !in_flight(*region);
        let have_all_crossed = crossed.len() == self.destinations.len();
        let is_stored =
            self.ended() >= round || have_all_crossed || (has_crossed_now && self.destinations.iter().all(is_settled));
        is_stored.then(|| crossed.into_values().fold(start + rows, u64::min))
    }

    /// The position that every destination has stored.
    pub(crate) fn stored(&self) -> u64 {
        let last = |region: &RegionId| self.batches.iter().rfind(|batch| batch.destination == *region);
        self.destinations.iter().map(|region| last(region).map_or(0, |batch| batch.to)).min().unwrap_or(0)
    }

    /// The rows of a round, counted from 1. None: it has not begun.
    pub(crate) fn rows_of(&self, round: u64) -> Option<u64> {
        Some(self.rounds.get(usize::try_from(round).ok()?.checked_sub(1)?)?.rows.len() as u64)
    }

    /// How the fill went on after an interruption at `position`, among the batches from the index `first` on.
    /// None if no rows were left to send.
    pub(crate) fn sequel(&self, position: u64, first: usize) -> Option<Sequel> {
        let (before, after) = self.batches.split_at(first);
        let stored = |region: RegionId| {
            before.iter().filter(|batch| batch.destination == region).map(|batch| batch.to).max().unwrap_or(0)
        };
        let with_rows = || after.iter().filter(|batch| batch.from < batch.to);
        let attempt = with_rows().next()?.attempt;
        let firsts = self.destinations.iter().filter_map(|id| with_rows().find(|batch| batch.destination == *id));
        let astray = firsts.filter(|batch| batch.from != stored(batch.destination)).map(|batch| batch.from).min();
        let all_have = self.destinations.iter().map(|region| stored(*region)).min().unwrap_or(0);
        Some(Sequel { attempt, at: astray.unwrap_or(all_have.max(position)), is_seamless: astray.is_none() })
    }

    /// Rows that a destination skipped, and rows that it stored twice: the most of any destination.
    pub(crate) fn skipped_and_repeated(&self) -> (u64, u64) {
        let mut of_destination: BTreeMap<RegionId, (u64, u64, u64)> = BTreeMap::new();
        for batch in &self.batches {
            let (stored, skipped, repeated) = of_destination.entry(batch.destination).or_default();
            *skipped += batch.from.saturating_sub(*stored);
            *repeated += batch.to.min(*stored).saturating_sub(batch.from);
            *stored = batch.to.max(*stored);
        }
        of_destination.into_values().fold((0, 0), |most, (_, skipped, twice)| (most.0.max(skipped), most.1.max(twice)))
    }
}

impl Round {
    /// Number of the round's rows at or before `place`, in the order of sending.
    pub(crate) fn rows_until(&self, place: &Position) -> u64 {
        self.rows.partition_point(|(key, sequence)| is_before(key, *sequence, place)) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: RegionId = RegionId(1);
    const B: RegionId = RegionId(2);

    /// One round of 100 rows; each batch is (destination, epoch, from, to).
    fn course(batches: &[(RegionId, u64, u64, u64)]) -> Course {
        let rows = (0..100u8).map(|row| (Key(vec![row].into()), Sequence(1))).collect();
        let batch = |&(destination, epoch, from, to)| Batch {
            destination,
            attempt: Attempt { epoch, node: None },
            from,
            to,
            time: Duration::ZERO,
            entry: 0,
            is_empty: false,
        };
        let batches: Vec<Batch> = batches.iter().map(batch).collect();
        let attempt = batches.last().map(|batch| batch.attempt).unwrap_or_default();
        let rounds = vec![Round { begun: Duration::ZERO, upto: Sequence(100), rows }];
        Course { destinations: vec![A, B], rounds, attempt, batches, ..Course::default() }
    }

    #[test]
    fn progress_is_reached_at_one_position_whichever_destination_is_faster() {
        // B has no share of the batch that ends at 64, and stores the next one before A stores that.
        let b_is_ahead = [(A, 1, 0, 48), (B, 1, 0, 48), (B, 1, 48, 80)];
        assert_eq!(course(&b_is_ahead).reached(1, 50, |region| region == A), None);
        assert_eq!(course(&[&b_is_ahead[..], &[(A, 1, 48, 64)]].concat()).reached(1, 50, |_| false), Some(64));
        assert_eq!(course(&[(A, 1, 0, 48), (B, 1, 0, 48), (A, 1, 48, 64)]).reached(1, 50, |_| false), Some(64));
    }

    #[test]
    fn a_batch_of_an_earlier_attempt_does_not_show_that_the_others_are_stored() {
        assert_eq!(course(&[(B, 1, 0, 80), (A, 2, 0, 48)]).reached(1, 50, |_| false), None);
    }

    #[test]
    fn a_round_that_sent_nothing_reaches_every_progress_at_its_end() {
        let ended = Course { ends: vec![Duration::ZERO], ..course(&[]) };
        assert_eq!(ended.reached(1, 50, |_| false), Some(100));
        assert_eq!(ended.reached(1, 101, |_| false), None);
        assert_eq!(ended.reached(2, 0, |_| false), None);
    }

    #[test]
    fn a_resume_is_compared_with_what_each_destination_had_stored() {
        let went_on = |from| {
            let course = course(&[(A, 1, 0, 64), (B, 1, 0, 48), (A, 2, from, 100), (B, 2, 48, 100)]);
            let resume = course.sequel(64, 2).unwrap();
            (resume.at, resume.is_seamless, course.skipped_and_repeated())
        };
        assert_eq!(went_on(64), (64, true, (0, 0)));
        assert_eq!(went_on(0), (0, false, (0, 64)));
        assert_eq!(went_on(80), (80, false, (16, 0)));
    }

    #[test]
    fn a_fill_with_no_rows_left_is_not_resumed() {
        assert_eq!(course(&[(A, 1, 0, 100), (A, 2, 100, 100)]).sequel(100, 1), None);
    }
}
