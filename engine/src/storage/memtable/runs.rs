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
use crate::types::{FlatKeys, Key, Op};

/// A read meets at most this many runs.
const RUNS_MAX: usize = 4;

/// A write is *scattered* if its rows in key order form stretches of fewer than this many, on average.
const STRETCH_ROWS: usize = 8;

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
    batch: u32,
    keys: FlatKeys,
    ops: Vec<Op>,
    sequences: Sequences,
    /// The row of the batch at each position of these columns. None: they have the batch's order.
    rows: Option<Vec<u32>>,
}

/// A position in the columns of a bulk write.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    write: u32,
    at: u32,
}

/// The unmerged rest of a run. The least one is at the top of a heap.
struct Head<'a> {
    /// Of the first place in `rest`.
    order: ([u64; 2], Order<'a>),
    rest: &'a [Place],
}

impl Bulk {
    pub(crate) fn new(batch: u32, keys: FlatKeys, ops: &[Op], sequences: Sequences) -> Bulk {
        assert!(!ops.is_empty(), "a run is never empty");
        Bulk { batch, keys, ops: ops.to_vec(), sequences, rows: None }
    }

    /// The memory of the write without its batch. A merge of runs needs each place twice.
    fn bytes(&self) -> usize {
        let sequences = match &self.sequences {
            Sequences::From(_) => 0,
            Sequences::Each(each) => size_of_val(each.as_slice()),
        };
        let rows = self.rows.as_deref().map_or(0, size_of_val);
        self.keys.bytes() + sequences + rows + self.ops.len() * (size_of::<Op>() + 2 * size_of::<Place>())
    }

    fn order(&self, at: u32) -> Order<'_> {
        (self.keys.get(at as usize), Reverse(self.sequences.of(at as usize)))
    }

    /// The positions in key order.
    fn sorted(&self) -> Vec<u32> {
        let mut all = Vec::from_iter((0..self.ops.len()).map(|at| (start_of(self.keys.get(at)), at as u32)));
        // The stable sort finds the parts that are in order, and only merges them.
        all.sort_by(|a, b| a.0.cmp(&b.0).then_with(|| self.order(a.1).cmp(&self.order(b.1))));
        all.iter().map(|(_, at)| *at).collect()
    }

    /// Copies the columns into the order of `rows`.
    fn reordered(&self, rows: Vec<u32>) -> Bulk {
        let each = || rows.iter().map(|row| *row as usize);
        Bulk {
            batch: self.batch,
            keys: FlatKeys::copy_of(each().map(|row| self.keys.get(row))),
            ops: each().map(|row| self.ops[row]).collect(),
            sequences: Sequences::Each(each().map(|row| self.sequences.of(row)).collect()),
            rows: Some(rows),
        }
    }
}

impl Runs {
    /// Adds a write, and returns its memory without its batch.
    pub(crate) fn add(&mut self, mut bulk: Bulk) -> usize {
        let mut order = bulk.sorted();
        // A merge of scattered writes would miss the processor's cache at each key.
        if order.windows(2).filter(|pair| pair[1] != pair[0] + 1).count() * STRETCH_ROWS > order.len() {
            let positions = (0..order.len() as u32).collect();
            bulk = bulk.reordered(std::mem::replace(&mut order, positions));
        }
        let write = u32::try_from(self.writes.len()).expect("a memtable is flushed long before 2^32 writes");
        self.runs.push(order.into_iter().map(|at| Place { write, at }).collect());
        let bytes = bulk.bytes();
        self.writes.push(bulk);
        bytes
    }

    pub(crate) fn len(&self) -> usize {
        self.runs.iter().map(Vec::len).sum()
    }

    pub(crate) fn order(&self, place: Place) -> Order<'_> {
        self.writes[place.write as usize].order(place.at)
    }

    pub(crate) fn key(&self, place: Place) -> Key {
        self.writes[place.write as usize].keys.key(place.at as usize)
    }

    pub(crate) fn slot(&self, place: Place) -> Slot {
        let write = &self.writes[place.write as usize];
        let row = write.rows.as_ref().map_or(place.at, |rows| rows[place.at as usize]);
        Slot { op: write.ops[place.at as usize], batch: write.batch, row }
    }

    /// The first and the last key of each run.
    pub(crate) fn ends(&self) -> impl Iterator<Item = Key> {
        self.runs.iter().flat_map(|run| [run[0], run[run.len() - 1]]).map(|place| self.key(place))
    }

    /// The rest of each run from `first` on, unless it starts after the key `last`.
    pub(crate) fn within(&self, first: Order<'_>, last: Option<&Key>) -> impl Iterator<Item = &[Place]> {
        let rests = self.runs.iter().map(move |run| &run[run.partition_point(|place| self.order(*place) < first)..]);
        let is_within = move |next: &Place| last.is_none_or(|last| self.order(*next).0 <= &last.0[..]);
        rests.filter(move |rest| rest.first().is_some_and(is_within))
    }

    /// The part of each run that precedes the key `below`.
    pub(crate) fn before(&self, below: Option<&Key>) -> impl Iterator<Item = &[Place]> {
        let is_before = move |place: &Place| below.is_none_or(|below| self.order(*place).0 < &below.0[..]);
        self.runs.iter().map(move |run| &run[..run.partition_point(is_before)])
    }

    /// Whether a read from `first` to `last` should [merge](Runs::merge) the runs before.
    pub(crate) fn are_scattered(&self, first: Order<'_>, last: Option<&Key>) -> bool {
        self.runs.len() > RUNS_MAX && self.within(first, last).nth(RUNS_MAX).is_some()
    }

    /// Counts the places of `run` that precede `bound`, by exponential search.
    pub(crate) fn count_before(&self, run: &[Place], bound: Order<'_>) -> usize {
        let is_before = |place: &Place| self.order(*place) < bound;
        let mut end = 1;
        while run.get(end - 1).is_some_and(is_before) {
            end *= 2;
        }
        end / 2 + run[end / 2..run.len().min(end - 1)].partition_point(is_before)
    }

    /// Merges the smallest runs. A larger one joins them unless it outweighs them, so a place is seldom moved.
    pub(crate) fn merge(&mut self) {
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
