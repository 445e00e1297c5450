//! The immutable set of memtables and SSTs that reads see.
//!
//! Each change builds a new [`Version`], which the region swaps in atomically. Readers keep the one that they began
//! with. The mutable memtable is shared and keeps growing, but a reader sees it only up to its own sequence.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::FileId;
use super::memtable::Memtable;
use super::merge::Merge;
use super::range::Hidden;
use super::rules::Rules;
use super::scan::{Plan, Scan};
use super::sst::Sst;
use crate::error::Result;
use crate::types::{IndexDef, IndexId, Key, LogId, Op, Schema, Sequence};

/// A replica's memtables and SSTs at one moment.
#[derive(Clone, Debug)]
pub struct Version {
    /// The rules for reads and new writes.
    pub rules: Arc<Rules>,
    /// Takes the writes.
    pub mutable: Arc<Memtable>,
    /// Memtables that await a flush or are being flushed, oldest first.
    pub frozen: Vec<Arc<Memtable>>,
    /// Files, see [`FileMeta::level`](super::sst::FileMeta::level).
    pub ssts: BTreeMap<FileId, Arc<Sst>>,
    /// The state that the manifest records.
    pub flushed: Flushed,
    /// The oldest sequence whose versions are all here.
    pub oldest: Sequence,
    /// Grows when all rows are replaced, as by a snapshot. Work that began in an earlier generation is discarded.
    pub generation: u64,
    /// One tree for each index. An entry has the sequence of its row, so range tombstones hide both together.
    pub indexes: BTreeMap<IndexId, Version>,
}

/// The state as of the last flushed log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Flushed {
    /// That entry; none before the first flush.
    pub log_id: Option<LogId>,
    /// Sequence of the newest row.
    pub sequence: Sequence,
    /// The rules as of that entry. Compaction uses them, so that no file reflects an unflushed change.
    pub rules: Arc<Rules>,
    /// The oldest sequence that is pinned as of that entry.
    pub pinned: Option<Sequence>,
}

impl Flushed {
    fn of(&self, index: &IndexDef) -> Flushed {
        self.with(self.rules.of_index(index))
    }

    fn with(&self, rules: Rules) -> Flushed {
        Flushed { rules: Arc::new(rules), ..self.clone() }
    }
}

impl Version {
    /// A version with the manifest's files and empty memtables.
    ///
    /// # Panics
    /// If a file belongs to an unknown index.
    pub fn new(flushed: Flushed, ssts: impl IntoIterator<Item = Sst>, oldest: Sequence, generation: u64) -> Version {
        let mut version = Version::empty(flushed, oldest, generation);
        let indexes = version.schema().indexes().to_vec();
        let tree = |index: &IndexDef| (index.id, Version::empty(version.flushed.of(index), oldest, generation));
        version.indexes = indexes.iter().map(tree).collect();
        version.add(ssts);
        version
    }

    fn empty(flushed: Flushed, oldest: Sequence, generation: u64) -> Version {
        Version {
            mutable: Arc::new(Memtable::new(flushed.rules.schema.clone())),
            rules: flushed.rules.clone(),
            frozen: Vec::new(),
            ssts: BTreeMap::new(),
            flushed,
            oldest,
            generation,
            indexes: BTreeMap::new(),
        }
    }

    fn add(&mut self, ssts: impl IntoIterator<Item = Sst>) {
        for sst in ssts {
            let tree = match sst.meta().index {
                None => &mut *self,
                Some(index) => self.indexes.get_mut(&index).expect("a file of an index that is there"),
            };
            tree.ssts.insert(sst.meta().id, Arc::new(sst));
        }
    }

    /// The tree of `index`, if it exists. `None` selects the table's rows.
    pub fn tree(&self, index: Option<IndexId>) -> Option<&Version> {
        match index {
            None => Some(self),
            Some(index) => self.indexes.get(&index),
        }
    }

    /// The rows, then the indexes.
    pub fn trees(&self) -> impl Iterator<Item = (Option<IndexId>, &Version)> {
        std::iter::once((None, self)).chain(self.indexes.iter().map(|(index, tree)| (Some(*index), tree)))
    }

    fn trees_mut(&mut self, mut change: impl FnMut(&mut Version)) {
        change(self);
        self.indexes.values_mut().for_each(change);
    }

    /// All files, including those of indexes.
    pub fn files(&self) -> impl Iterator<Item = &Arc<Sst>> {
        self.trees().flat_map(|(_, tree)| tree.ssts.values())
    }

    /// Estimates the bytes written after `sequence`. A file or memtable that spans it counts in proportion.
    pub(crate) fn bytes_since(&self, sequence: Sequence) -> u64 {
        let part = |(first, last): (Sequence, Sequence), bytes: u64| {
            let before = first.0.saturating_sub(1);
            let newer = last.0.saturating_sub(sequence.0.max(before));
            let part = (u128::from(bytes) * u128::from(newer)).div_ceil(u128::from(last.0 - before).max(1));
            part as u64
        };
        let of_file = |sst: &Arc<Sst>| part((sst.meta().first_sequence, sst.meta().last_sequence), sst.meta().bytes);
        let of_memtable = |memtable: &Arc<Memtable>| Some(part(memtable.sequences()?, memtable.bytes() as u64));
        let in_memory = self.trees().flat_map(|(_, tree)| tree.memtables()).filter_map(of_memtable);
        self.files().map(of_file).chain(in_memory).sum()
    }

    /// The current schema.
    pub fn schema(&self) -> &Arc<Schema> {
        &self.rules.schema
    }

    /// The oldest sequence that can be read.
    pub fn readable(&self) -> Sequence {
        self.oldest.max(self.rules.ranges.oldest)
    }

    /// Freezes each mutable memtable that has rows, and starts a new one.
    pub(crate) fn with_frozen(&self) -> Version {
        let mut next = self.clone();
        next.trees_mut(Version::freeze);
        next
    }

    fn freeze(&mut self) {
        if !self.mutable.is_empty() {
            let empty = Arc::new(Memtable::new(self.schema().clone()));
            self.frozen.push(std::mem::replace(&mut self.mutable, empty));
        }
    }

    /// Switches to `rules`, without rewriting rows. A new index starts empty, and a dropped one loses its files.
    pub fn with_rules(&self, rules: Rules) -> Version {
        let mut next = self.clone();
        next.indexes.retain(|id, _| rules.schema.indexes().iter().any(|index| index.id == *id));
        for index in rules.schema.indexes() {
            let of_index = rules.of_index(index);
            let flushed = self.flushed.with(of_index.clone());
            let new = || Version::empty(flushed, self.oldest, self.generation);
            next.indexes.entry(index.id).or_insert_with(new).rules = Arc::new(of_index);
        }
        if rules.schema != self.rules.schema {
            next.freeze();
            next.mutable = Arc::new(Memtable::new(rules.schema.clone()));
        }
        next.rules = Arc::new(rules);
        next
    }

    /// Replaces the memtables `written` with the files `added`. Returns `None` if one of them is not frozen here: the
    /// flush is then stale and must not be published.
    pub(crate) fn with_flushed(
        &self,
        written: &[Arc<Memtable>],
        added: impl IntoIterator<Item = Sst>,
        flushed: Flushed,
    ) -> Option<Version> {
        let is_written = |memtable: &Arc<Memtable>| written.iter().any(|one| Arc::ptr_eq(one, memtable));
        let frozen = self.trees().flat_map(|(_, tree)| &tree.frozen);
        if frozen.filter(|memtable| is_written(memtable)).count() != written.len() {
            return None;
        }
        let mut next = self.clone();
        next.trees_mut(|tree| tree.frozen.retain(|memtable| !is_written(memtable)));
        next.add(added);
        // An index that was created after the flush began has no files yet.
        for index in flushed.rules.schema.indexes() {
            if let Some(tree) = next.indexes.get_mut(&index.id) {
                tree.flushed = flushed.of(index);
            }
        }
        next.flushed = flushed;
        Some(next)
    }

    /// Replaces `inputs` with `outputs`, which support reads from `oldest` on. Returns `None` if an input is missing:
    /// the compaction is then stale and must not be published.
    pub(crate) fn with_compacted(
        &self,
        inputs: &[FileId],
        outputs: impl IntoIterator<Item = Sst>,
        oldest: Sequence,
    ) -> Option<Version> {
        let mut next = self.clone();
        for input in inputs {
            let mut taken = None;
            next.trees_mut(|tree| taken = taken.take().or(tree.ssts.remove(input)));
            taken?;
        }
        next.add(outputs);
        next.trees_mut(|tree| tree.oldest = tree.oldest.max(oldest));
        Some(next)
    }

    /// The rows that `scan` asks for, in batches of at most `batch_rows`.
    pub fn scan(&self, scan: &Scan, batch_rows: usize) -> Result<Merge> {
        let memtables = self.memtables().cloned();
        Merge::visible(&self.rules, memtables, self.ssts.values().cloned(), scan, batch_rows)
    }

    /// As [`Version::scan`], for a bulk lookup that would only push other blocks out of the cache.
    pub(crate) fn scan_uncached(&self, scan: &Scan, batch_rows: usize) -> Result<Merge> {
        let mut plan = Plan::new(scan, &self.rules, batch_rows)?;
        plan.is_cached = false;
        Ok(Merge::new(plan, self.memtables().cloned(), self.ssts.values().cloned()))
    }

    /// As [`Version::scan`], for the rows in `ranges`, which ascend and are disjoint.
    pub(crate) fn scan_ranges(&self, scan: &Scan, ranges: Vec<Range<Key>>, batch_rows: usize) -> Result<Merge> {
        let mut plan = Plan::new(scan, &self.rules, batch_rows)?;
        plan.restrict_to(ranges);
        Ok(Merge::new(plan, self.memtables().cloned(), self.ssts.values().cloned()))
    }

    /// The newest version or tombstone of each key at `upto`, unless it is hidden. `keys` may be in any order.
    pub async fn newest(&self, keys: &[Key], upto: Sequence) -> Result<Vec<Option<(Sequence, Op)>>> {
        let mut sorted = keys.to_vec();
        sorted.sort_unstable();
        sorted.dedup();
        let mut found = vec![None; sorted.len()];
        for memtable in self.memtables() {
            for (known, version) in found.iter_mut().zip(memtable.newest(&sorted, upto)) {
                *known = version.max(*known);
            }
        }

        for sst in self.ssts.values() {
            let meta = sst.meta();
            // Files of different times overlap in their key ranges, so compare the time too.
            let is_of_then = |time: i64| meta.first_time <= time && time <= meta.last_time;
            let is_open = |at: &usize| {
                self.time_of(&sorted[*at]).is_none_or(is_of_then)
                    && found[*at].is_none_or(|(sequence, _)| sequence < meta.last_sequence)
            };
            let first = sorted.partition_point(|key| *key < meta.first_key);
            let end = sorted.partition_point(|key| *key <= meta.last_key);
            let open: Vec<usize> = (first..end).filter(is_open).collect();
            if open.is_empty() {
                continue;
            }
            let wanted: Vec<Key> = open.iter().map(|at| sorted[*at].clone()).collect();
            for (at, version) in open.into_iter().zip(sst.newest(&wanted, upto).await?) {
                found[at] = found[at].max(version);
            }
        }

        let hidden = self.rules.ranges.upto(upto);
        let moved = hidden.moved(self.schema());
        let is_hidden = |key: &Key, sequence| {
            hidden != Hidden::default() && hidden.hides(sequence, self.time_of(key))
                || moved.as_ref().is_some_and(|moved| moved.has(key, sequence))
        };
        let newest = |(at, key): (usize, &Key)| {
            // The keys of a large write usually ascend already.
            let at = if sorted.get(at) == Some(key) { at } else { sorted.partition_point(|other| other < key) };
            found[at].filter(|(sequence, _)| !is_hidden(key, *sequence))
        };
        Ok(keys.iter().enumerate().map(newest).collect())
    }

    /// The time in a row key, in the unit of the TIME INDEX.
    fn time_of(&self, key: &Key) -> Option<i64> {
        self.schema().time_index().and_then(|_| key.time())
    }

    /// Versions in memory.
    pub fn memtable_rows(&self) -> usize {
        self.memtables().map(|memtable| memtable.rows()).sum()
    }

    /// Memory of the memtables, including those of indexes.
    pub fn memtable_bytes(&self) -> usize {
        self.trees().flat_map(|(_, tree)| tree.memtables()).map(|memtable| memtable.bytes()).sum()
    }

    /// Memory of the mutable memtables, including those of indexes.
    pub(crate) fn mutable_bytes(&self) -> usize {
        self.trees().map(|(_, tree)| tree.mutable.bytes()).sum()
    }

    /// Size of the files, including those of indexes.
    pub fn sst_bytes(&self) -> u64 {
        self.files().map(|sst| sst.meta().bytes).sum()
    }

    /// All memtables, the newest first.
    pub fn memtables(&self) -> impl Iterator<Item = &Arc<Memtable>> {
        std::iter::once(&self.mutable).chain(self.frozen.iter().rev())
    }
}
