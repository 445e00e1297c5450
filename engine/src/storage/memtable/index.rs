//! The versions of a memtable in key order.
//!
//! Small writes go into a B-tree. A bulk write stays a sorted run, and runs are merged only when a read meets too many.
//! In a load or a fill that read is often the flush, and one merge then replaces a search for each row.

use std::cmp::Reverse;
use std::collections::{BTreeMap, btree_map};
use std::iter::Peekable;

use crate::types::{Key, Op, Sequence};

/// A write of fewer rows is inserted key by key.
pub(super) const BULK_ROWS: usize = 1_024;
/// A read meets at most this many runs.
const RUNS_MAX: usize = 4;

/// Average memory of an entry. B-tree nodes are between half full and full, and a merge of runs needs a buffer.
pub(super) const ENTRY_BYTES: usize = size_of::<Entry>() * 3 / 2;

/// Sorts versions by key, then newest first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct InternalKey {
    /// The key's first 16 bytes, padded with zeros. Most comparisons end here, without following a pointer.
    start: [u64; 2],
    pub key: Key,
    pub sequence: Reverse<Sequence>,
}

/// The location of a version's row.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot {
    pub op: Op,
    pub batch: u32,
    pub row: u32,
}

type Entry = (InternalKey, Slot);

#[derive(Debug, Default)]
pub(super) struct Index {
    tree: BTreeMap<InternalKey, Slot>,
    runs: Vec<Vec<Entry>>,
}

/// Reads an index in order.
pub(super) struct Cursor<'a> {
    tree: &'a BTreeMap<InternalKey, Slot>,
    in_tree: Peekable<btree_map::Range<'a, InternalKey, Slot>>,
    /// The unread part of each run.
    runs: Vec<&'a [Entry]>,
}

impl InternalKey {
    pub fn new(key: Key, sequence: Sequence) -> InternalKey {
        let mut start = [0; 16];
        let len = key.0.len().min(16);
        start[..len].copy_from_slice(&key.0[..len]);
        let (high, low) = start.split_at(8);
        let word = |bytes: &[u8]| u64::from_be_bytes(bytes.try_into().expect("half of them"));
        InternalKey { start: [word(high), word(low)], key, sequence: Reverse(sequence) }
    }

    /// The place before all versions of a key.
    pub fn newest(key: Key) -> InternalKey {
        InternalKey::new(key, Sequence(u64::MAX))
    }
}

impl Index {
    pub fn add(&mut self, entries: impl ExactSizeIterator<Item = Entry>) {
        if entries.len() < BULK_ROWS {
            return self.tree.extend(entries);
        }
        self.add_run(entries.collect());
    }

    fn add_run(&mut self, mut run: Vec<Entry>) {
        // The stable sort finds the parts that are in order, and only merges them.
        run.sort_by(|(a, _), (b, _)| a.cmp(b));
        self.runs.push(run);
    }

    pub fn len(&self) -> usize {
        self.tree.len() + self.runs.iter().map(Vec::len).sum::<usize>()
    }

    /// The least and the greatest key.
    pub fn bounds(&self) -> Option<(&Key, &Key)> {
        let of_runs = self.runs.iter().flat_map(|run| [&run[0].0, &run[run.len() - 1].0]);
        let ends = of_runs.chain(self.tree.keys().next()).chain(self.tree.keys().next_back());
        Some((&ends.clone().min()?.key, &ends.max()?.key))
    }

    /// Whether a read from `first` to `last` should [merge](Index::merge) the runs before.
    pub fn is_scattered(&self, first: &InternalKey, last: Option<&Key>) -> bool {
        self.runs.len() > RUNS_MAX && self.runs_within(first, last).count() > RUNS_MAX
    }

    /// Merges the smallest runs. A larger one joins them unless it outweighs them, so an entry is seldom moved.
    pub fn merge(&mut self) {
        self.runs.sort_by_key(|run| Reverse(run.len()));
        let rows_from = |at: usize| self.runs.iter().skip(at).map(Vec::len).sum::<usize>();
        let stays = |at: &usize| self.runs.get(*at).is_some_and(|run| run.len() > 2 * rows_from(at + 1));
        let kept = (0..RUNS_MAX / 2).take_while(stays).count();
        if kept + 1 < self.runs.len() {
            let mut merged = Vec::with_capacity(rows_from(kept));
            self.runs.drain(kept..).for_each(|run| merged.extend(run));
            self.add_run(merged);
        }
    }

    /// The versions from `first` on. Those after the key `last` are incomplete.
    pub fn read(&self, first: &InternalKey, last: Option<&Key>) -> Cursor<'_> {
        let runs = self.runs_within(first, last).collect();
        Cursor { tree: &self.tree, in_tree: self.tree.range(first..).peekable(), runs }
    }

    fn runs_within<'a>(&'a self, first: &InternalKey, last: Option<&Key>) -> impl Iterator<Item = &'a [Entry]> {
        let rests = self.runs.iter().map(move |run| &run[run.partition_point(|(version, _)| version < first)..]);
        rests.filter(move |rest| rest.first().is_some_and(|(next, _)| last.is_none_or(|last| next.key <= *last)))
    }
}

impl<'a> Cursor<'a> {
    /// Skips the versions before `to`.
    pub fn seek(&mut self, to: &InternalKey) {
        if self.in_tree.peek().is_some_and(|(next, _)| *next < to) {
            self.in_tree = self.tree.range(to..).peekable();
        }
        for run in &mut self.runs {
            let is_before = |(version, _): &Entry| version < to;
            let mut end = 1;
            while run.get(end - 1).is_some_and(is_before) {
                end *= 2;
            }
            *run = &run[end / 2 + run[end / 2..run.len().min(end - 1)].partition_point(is_before)..];
        }
    }

    /// Takes the next version, if it `is_wanted`.
    pub fn next_if(&mut self, is_wanted: impl FnOnce(&InternalKey) -> bool) -> Option<(&'a InternalKey, &'a Slot)> {
        let run = self.runs.iter_mut().filter(|run| !run.is_empty()).min_by(|a, b| a[0].0.cmp(&b[0].0));
        match run.filter(|run| self.in_tree.peek().is_none_or(|(next, _)| run[0].0 < **next)) {
            Some(run) => is_wanted(&run[0].0).then(|| run.split_off_first())?.map(|(version, slot)| (version, slot)),
            None => self.in_tree.next_if(|(version, _)| is_wanted(version)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_and_the_tree_read_as_one_sorted_list() {
        let version = |n: u64| InternalKey::new(Key((n * 7_919 % 9_001).to_be_bytes().to_vec().into()), Sequence(n));
        let (mut index, mut all) = (Index::default(), Vec::new());
        for (write, rows) in [40_000, 7, 4_096, 4_500, 90, 4_096, 5_000, 4_096].into_iter().enumerate() {
            let versions = Vec::from_iter((0..rows).map(|row| version((all.len() + row) as u64)));
            index.add(versions.iter().map(|one| (one.clone(), Slot { op: Op::Put, batch: 0, row: 0 })));
            all.extend(versions);
            all.sort();
            assert_eq!(index.is_scattered(&all[0], None), write == 6);
            if write == 6 {
                index.merge();
            }

            assert_eq!((index.len(), index.bounds()), (all.len(), Some((&all[0].key, &all[all.len() - 1].key))));
            let mut cursor = index.read(&all[3], None);
            for some in all[3..].chunks(101) {
                cursor.seek(&some[0]);
                assert!(cursor.next_if(|_| false).is_none());
                some.iter().take(20).for_each(|wanted| assert_eq!(cursor.next_if(|_| true).unwrap().0, wanted));
            }
        }
    }
}
