//! The versions of a memtable in key order. Small writes go into a B-tree, and bulk writes stay in [`Runs`].

use std::cmp::Reverse;
use std::collections::{BTreeMap, btree_map};
use std::iter::Peekable;
use std::ops::Bound;

use super::runs::{Place, Runs};
use crate::types::{Key, Op, Sequence};

/// Average memory of an entry of the B-tree, whose nodes are between half full and full.
pub(super) const ENTRY_BYTES: usize = size_of::<(InternalKey, Slot)>() * 3 / 2;

/// Sorts versions by key, then newest first.
pub(super) type Order<'a> = (&'a [u8], Reverse<Sequence>);

/// An owned [`Order`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct InternalKey {
    /// See [`start_of`].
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

#[derive(Debug, Default)]
pub(super) struct Index {
    pub tree: BTreeMap<InternalKey, Slot>,
    pub runs: Runs,
}

/// Reads an index in order.
pub(super) struct Cursor<'a> {
    index: &'a Index,
    in_tree: Peekable<btree_map::Range<'a, InternalKey, Slot>>,
    /// The unread part of each run.
    in_runs: Vec<&'a [Place]>,
}

/// A version that a [`Cursor`] has reached.
#[derive(Clone, Copy)]
pub(super) struct Entry<'a> {
    pub key: &'a [u8],
    pub sequence: Sequence,
    home: Home<'a>,
}

#[derive(Clone, Copy)]
enum Home<'a> {
    Tree(&'a Key, &'a Slot),
    Run(&'a Runs, Place),
}

/// A key's first 16 bytes, padded with zeros. Most comparisons end there, without following a pointer.
pub(super) fn start_of(key: &[u8]) -> [u64; 2] {
    let start = key.first_chunk().copied().unwrap_or_else(|| {
        let mut padded = [0; 16];
        padded[..key.len()].copy_from_slice(key);
        padded
    });
    let start = u128::from_be_bytes(start);
    [(start >> 64) as u64, start as u64]
}

impl InternalKey {
    pub(crate) fn new(key: Key, sequence: Sequence) -> InternalKey {
        InternalKey { start: start_of(&key.0), key, sequence: Reverse(sequence) }
    }

    /// The place before all versions of a key.
    pub(crate) fn newest(key: Key) -> InternalKey {
        InternalKey::new(key, Sequence(u64::MAX))
    }

    pub(crate) fn order(&self) -> Order<'_> {
        (&self.key.0, self.sequence)
    }
}

impl Entry<'_> {
    /// It shares its bytes with the other keys of its write.
    pub(crate) fn owned_key(&self) -> Key {
        match self.home {
            Home::Tree(key, _) => key.clone(),
            Home::Run(runs, place) => runs.key(place),
        }
    }

    pub(crate) fn slot(&self) -> Slot {
        match self.home {
            Home::Tree(_, slot) => *slot,
            Home::Run(runs, place) => runs.slot(place),
        }
    }

    pub(crate) fn order(&self) -> Order<'_> {
        (self.key, Reverse(self.sequence))
    }
}

impl Index {
    pub(crate) fn len(&self) -> usize {
        self.tree.len() + self.runs.len()
    }

    /// The least and the greatest key.
    pub(crate) fn bounds(&self) -> Option<(Key, Key)> {
        let of_tree = self.tree.keys().next().into_iter().chain(self.tree.keys().next_back());
        let ends = || self.runs.ends().chain(of_tree.clone().map(|end| end.key.clone()));
        ends().min().zip(ends().max())
    }

    /// The nearest key that has `count` versions of the tree or of one run between it and `from`.
    pub(crate) fn after(&self, from: &Key, count: usize) -> Option<Key> {
        let first = InternalKey::newest(from.next());
        let in_tree = self.tree.range(&first..).nth(count).map(|(version, _)| version.key.clone());
        let in_runs = self.runs.within(first.order(), None).filter_map(|run| run.get(count));
        in_runs.map(|place| self.runs.key(*place)).chain(in_tree).min()
    }

    /// As [`Index::after`], backwards from `below` or from the end.
    pub(crate) fn before(&self, below: Option<&Key>, count: usize) -> Option<Key> {
        let end = below.map_or(Bound::Unbounded, |below| Bound::Excluded(InternalKey::newest(below.clone())));
        let in_tree = self.tree.range((Bound::Unbounded, end)).nth_back(count).map(|(version, _)| version.key.clone());
        let in_runs = self.runs.before(below).filter_map(|run| run.iter().nth_back(count));
        in_runs.map(|place| self.runs.key(*place)).chain(in_tree).max()
    }

    /// The versions from `first` on. Those after the key `last` are incomplete.
    pub(crate) fn read(&self, first: &InternalKey, last: Option<&Key>) -> Cursor<'_> {
        let in_runs = self.runs.within(first.order(), last).collect();
        Cursor { index: self, in_tree: self.tree.range(first..).peekable(), in_runs }
    }
}

impl<'a> Cursor<'a> {
    /// Skips the versions before `to`.
    pub(crate) fn seek(&mut self, to: &InternalKey) {
        if self.in_tree.peek().is_some_and(|(next, _)| *next < to) {
            self.in_tree = self.index.tree.range(to..).peekable();
        }
        for run in &mut self.in_runs {
            *run = &run[self.index.runs.count_before(run, to.order())..];
        }
    }

    /// Takes the next version, if it `is_wanted`.
    pub(crate) fn next_if(&mut self, is_wanted: impl FnOnce(&Entry<'a>) -> bool) -> Option<Entry<'a>> {
        let runs = &self.index.runs;
        let of_tree = |&(version, slot): &(&'a InternalKey, &'a Slot)| Entry {
            key: &version.key.0,
            sequence: version.sequence.0,
            home: Home::Tree(&version.key, slot),
        };
        let (mut least, mut its_run) = (self.in_tree.peek().map(of_tree), None);
        for run in &mut self.in_runs {
            let Some(&place) = run.first() else { continue };
            let order @ (key, Reverse(sequence)) = runs.order(place);
            if least.as_ref().is_none_or(|least| order < least.order()) {
                (least, its_run) = (Some(Entry { key, sequence, home: Home::Run(runs, place) }), Some(run));
            }
        }

        let next = least.filter(is_wanted)?;
        match its_run {
            Some(run) => *run = &run[1..],
            None => _ = self.in_tree.next(),
        }
        Some(next)
    }
}

#[cfg(test)]
mod tests {
    use super::super::Sequences;
    use super::super::runs::Bulk;
    use super::*;
    use crate::types::FlatKeys;

    #[test]
    fn runs_and_the_tree_read_as_one_sorted_list() {
        // Scattered keys, and two ascending parts. The long ones differ only after their first 16 bytes.
        let orders: [fn(u64) -> u64; 2] = [|n| n * 7_919 % 9_001, |n| ((n / 300 % 2) << 32) + n];
        for (order, padding) in orders.into_iter().flat_map(|order| [(order, 0), (order, 20)]) {
            let key = |n: u64| Key([&vec![7; padding][..], &order(n).to_be_bytes()].concat().into());
            let (mut index, mut all) = (Index::default(), Vec::new());
            for (batch, rows) in (0..).zip([10_000, 7, 1_024, 1_100, 90, 1_024, 1_200, 1_024]) {
                let first = all.len() as u64;
                let keys = Vec::from_iter((first..first + rows).map(key));
                let versions = keys.iter().zip(first..).map(|(key, n)| InternalKey::new(key.clone(), Sequence(n)));
                all.extend(versions.clone().zip((0..).map(|row| (batch, row))));
                all.sort();
                if rows < 1_024 {
                    index.tree.extend(versions.zip((0..).map(|row| Slot { op: Op::Put, batch, row })));
                } else {
                    let (ops, sequences) = (vec![Op::Put; keys.len()], Sequences::From(Sequence(first)));
                    index.runs.add(Bulk::new(batch, FlatKeys::from(&keys[..]), &ops, sequences));
                }
                assert_eq!(index.runs.are_scattered(all[0].0.order(), None), batch == 6);
                if batch == 6 {
                    index.runs.merge();
                }

                let bounds = (all[0].0.key.clone(), all[all.len() - 1].0.key.clone());
                assert_eq!((index.len(), index.bounds()), (all.len(), Some(bounds)));
                let mut cursor = index.read(&all[3].0, None);
                for some in all[3..].chunks(101) {
                    cursor.seek(&some[0].0);
                    assert!(cursor.next_if(|_| false).is_none());
                    for wanted in some.iter().take(60) {
                        let found = cursor.next_if(|_| true).unwrap();
                        let Slot { batch, row, .. } = found.slot();
                        assert_eq!((InternalKey::new(found.owned_key(), found.sequence), (batch, row)), *wanted);
                    }
                }
            }
        }
    }
}
