//! The key order of a memtable's bulk writes.
//!
//! A bulk write keeps its keys, ops and sequences as columns. A *run* lists the places of rows in key order. Each write
//! starts as one run, and runs are merged only when a read meets too many. In a load or a fill, that read is often the
//! flush.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;

use super::Sequences;
use super::index::{Order, Slot, start_of};
use crate::types::{FlatKeys, Key, Op, Sequence};

/// A read meets at most this many runs.
const RUNS_MAX: usize = 4;

/// The sorted runs of all bulk writes.
#[derive(Debug, Default)]
pub(super) struct Runs {
    writes: Vec<Bulk>,
    /// None is empty.
    runs: Vec<Vec<Place>>,
}

/// The columns that a bulk write has besides its batch.
#[derive(Debug)]
pub(super) struct Bulk {
    /// The number of its batch in the memtable.
    pub batch: u32,
    pub keys: FlatKeys,
    pub ops: Vec<Op>,
    pub sequences: Sequences,
}

/// A row of a bulk write.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    write: u32,
    row: u32,
}

/// The unmerged rest of a run. The least one is at the top of a heap.
struct Head<'a> {
    /// Of the first place in `rest`.
    order: ([u64; 2], Order<'a>),
    rest: &'a [Place],
}

impl Bulk {
    /// The memory of the write without its batch. A merge of runs needs each place twice.
    pub fn bytes(&self) -> usize {
        let sequences = match &self.sequences {
            Sequences::From(_) => 0,
            Sequences::Each(each) => size_of_val(each.as_slice()),
        };
        self.keys.bytes() + sequences + self.ops.len() * (size_of::<Op>() + 2 * size_of::<Place>())
    }

    fn order(&self, row: u32) -> Order<'_> {
        (self.keys.get(row as usize), Reverse(self.sequences.of(row as usize)))
    }
}

impl Runs {
    /// Adds a write, which must have rows.
    pub fn add(&mut self, bulk: Bulk) {
        assert!(!bulk.ops.is_empty(), "a run is never empty");
        let write = u32::try_from(self.writes.len()).expect("a memtable is flushed long before 2^32 writes");
        let mut rows = Vec::from_iter((0..bulk.ops.len()).map(|row| (start_of(bulk.keys.get(row)), row as u32)));
        // The stable sort finds the parts that are in order, and only merges them.
        rows.sort_by(|a, b| a.0.cmp(&b.0).then_with(|| bulk.order(a.1).cmp(&bulk.order(b.1))));
        self.runs.push(rows.iter().map(|(_, row)| Place { write, row: *row }).collect());
        self.writes.push(bulk);
    }

    pub fn len(&self) -> usize {
        self.runs.iter().map(Vec::len).sum()
    }

    pub fn order(&self, place: Place) -> Order<'_> {
        self.writes[place.write as usize].order(place.row)
    }

    pub fn key(&self, place: Place) -> Key {
        self.writes[place.write as usize].keys.key(place.row as usize)
    }

    pub fn slot(&self, place: Place) -> Slot {
        let write = &self.writes[place.write as usize];
        Slot { op: write.ops[place.row as usize], batch: write.batch, row: place.row }
    }

    /// The first and the last key of each run.
    pub fn ends(&self) -> impl Iterator<Item = Key> {
        self.runs.iter().flat_map(|run| [run[0], run[run.len() - 1]]).map(|place| self.key(place))
    }

    /// The rest of each run from `first` on, unless it starts after the key `last`.
    pub fn within(&self, first: Order<'_>, last: Option<&Key>) -> impl Iterator<Item = &[Place]> {
        let rests = self.runs.iter().map(move |run| &run[run.partition_point(|place| self.order(*place) < first)..]);
        let is_within = move |next: &Place| last.is_none_or(|last| self.order(*next).0 <= &last.0[..]);
        rests.filter(move |rest| rest.first().is_some_and(is_within))
    }

    /// Whether a read from `first` to `last` should [merge](Runs::merge) the runs before.
    pub fn are_scattered(&self, first: Order<'_>, last: Option<&Key>) -> bool {
        self.runs.len() > RUNS_MAX && self.within(first, last).nth(RUNS_MAX).is_some()
    }

    /// Counts the places of `run` that precede `bound`, by exponential search.
    pub fn count_before(&self, run: &[Place], bound: Order<'_>) -> usize {
        let is_before = |place: &Place| self.order(*place) < bound;
        let mut end = 1;
        while run.get(end - 1).is_some_and(is_before) {
            end *= 2;
        }
        end / 2 + run[end / 2..run.len().min(end - 1)].partition_point(is_before)
    }

    /// Merges the smallest runs. A larger one joins them unless it outweighs them, so a place is seldom moved.
    pub fn merge(&mut self) {
        self.runs.sort_by_key(|run| Reverse(run.len()));
        let rows_from = |at: usize| self.runs.iter().skip(at).map(Vec::len).sum::<usize>();
        let stays = |at: &usize| self.runs.get(*at).is_some_and(|run| run.len() > 2 * rows_from(at + 1));
        let kept = (0..RUNS_MAX / 2).take_while(stays).count();
        if kept + 1 < self.runs.len() {
            let merged = self.merged(&self.runs[kept..]);
            self.runs.truncate(kept);
            self.runs.push(merged);
        }
    }

    /// Rows that were delivered in key order are copied a stretch at a time, without a comparison for each.
    fn merged(&self, runs: &[Vec<Place>]) -> Vec<Place> {
        let mut merged = Vec::with_capacity(runs.iter().map(Vec::len).sum());
        let mut heads: BinaryHeap<Head> = runs.iter().filter_map(|run| self.head(run)).collect();
        let Some(mut least) = heads.pop() else { return merged };
        while let Some(mut next) = heads.peek_mut() {
            let (stretch, rest) = least.rest.split_at(1 + self.count_before(&least.rest[1..], next.order.1));
            merged.extend_from_slice(stretch);
            least = match self.head(rest) {
                Some(head) => std::mem::replace(&mut *next, head),
                None => PeekMut::pop(next),
            };
        }
        merged.extend_from_slice(least.rest);
        merged
    }

    fn head<'a>(&'a self, rest: &'a [Place]) -> Option<Head<'a>> {
        let order = self.order(*rest.first()?);
        Some(Head { order: (start_of(order.0), order), rest })
    }
}

impl Sequences {
    pub(super) fn of(&self, row: usize) -> Sequence {
        match self {
            Sequences::From(first) => Sequence(first.0 + row as u64),
            Sequences::Each(each) => each[row],
        }
    }
}

impl Ord for Head<'_> {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        other.order.cmp(&self.order)
    }
}

impl PartialOrd for Head<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Head<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.order == other.order
    }
}

impl Eq for Head<'_> {}
