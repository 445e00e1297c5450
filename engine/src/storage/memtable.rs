//! Unflushed rows: the batches as they were written, and an index of their versions in key order.
//!
//! A memtable has one writer and any number of readers. It only grows, and each write has higher sequences than the
//! last, so a read at a fixed sequence is stable. A *frozen* memtable takes no more writes.
//!
//! A bulk write enters the index only when a read meets its keys. In a load or a fill that read is often the flush, and
//! one sort then replaces a search for each row.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use arrow::array::{Array, RecordBatch};
use arrow::error::ArrowError;

use super::range::Hidden;
use super::rows::{Rows, cell_bytes, gather, timestamps};
use super::scan::Plan;
use super::shape::Shape;
use crate::types::{Key, Op, ROW_BYTES, Schema, Sequence, encode_keys};

/// Sorts versions by key, then newest first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct InternalKey {
    /// The key's first 16 bytes, padded with zeros. Most comparisons end here, without following a pointer.
    start: [u64; 2],
    key: Key,
    sequence: Reverse<Sequence>,
}

/// Versions of rows in memory.
#[derive(Debug)]
pub struct Memtable {
    schema: Arc<Schema>,
    content: RwLock<Content>,
}

#[derive(Debug, Default)]
struct Content {
    index: BTreeMap<InternalKey, Slot>,
    /// The versions of bulk writes that are not in `index` yet.
    pending: Vec<(InternalKey, Slot)>,
    /// The least and the greatest of those.
    pending_bounds: Option<(InternalKey, InternalKey)>,
    batches: Vec<Arc<RecordBatch>>,
    /// The sequence of each batch's first row.
    firsts: Vec<Sequence>,
    bytes: usize,
    /// Least and greatest.
    sequences: Option<(Sequence, Sequence)>,
    /// Earliest and latest, in the unit of the TIME INDEX.
    times: Option<(i64, i64)>,
}

/// The location of a version's row.
#[derive(Clone, Copy, Debug)]
struct Slot {
    op: Op,
    batch: u32,
    row: u32,
}

impl InternalKey {
    fn new(key: Key, sequence: Sequence) -> InternalKey {
        let mut start = [0; 16];
        let len = key.0.len().min(16);
        start[..len].copy_from_slice(&key.0[..len]);
        let (high, low) = start.split_at(8);
        let word = |bytes: &[u8]| u64::from_be_bytes(bytes.try_into().expect("half of them"));
        InternalKey { start: [word(high), word(low)], key, sequence: Reverse(sequence) }
    }

    /// The place before all versions of a key.
    fn newest(key: Key) -> InternalKey {
        InternalKey::new(key, Sequence(u64::MAX))
    }
}

impl Content {
    fn defer(&mut self, entries: impl Iterator<Item = (InternalKey, Slot)>) {
        let start = self.pending.len();
        self.pending.extend(entries);
        // The keys are still in the processor's cache. The final sort only merges these runs.
        let run = &mut self.pending[start..];
        run.sort_by(|(a, _), (b, _)| a.cmp(b));
        let (first, last) = (run[0].0.clone(), run[run.len() - 1].0.clone());
        self.pending_bounds = Some(match self.pending_bounds.take() {
            Some((least, greatest)) => (least.min(first), greatest.max(last)),
            None => (first, last),
        });
    }

    fn index_pending(&mut self) {
        self.pending_bounds = None;
        let pending = std::mem::take(&mut self.pending);
        if pending.len() >= self.index.len() / 2 {
            // Builds the tree again from two sorted sequences, without a search for each key.
            self.index.append(&mut pending.into_iter().collect());
        } else {
            self.index.extend(pending);
        }
    }
}

impl Memtable {
    /// An empty memtable for rows of `schema`.
    pub fn new(schema: Arc<Schema>) -> Memtable {
        Memtable { schema, content: RwLock::default() }
    }

    /// The schema of the rows in it.
    pub fn schema(&self) -> &Arc<Schema> {
        &self.schema
    }

    /// Adds one version for each row of `batch`. Row `i` has the key `keys[i]` and gets the sequence `first + i`. The
    /// batch has all columns of the table; a tombstone fills only the key columns.
    ///
    /// # Panics
    /// If `batch`, `keys` and `ops` differ in length, or `first` is not greater than every sequence in the memtable.
    pub fn write(&self, batch: RecordBatch, keys: Vec<Key>, ops: &[Op], first: Sequence) {
        let before = self.sequences();
        assert!(before.is_none_or(|(_, newest)| newest < first), "{first} is not newer than {before:?}");
        let sequences: Vec<Sequence> = (0..keys.len() as u64).map(|row| Sequence(first.0 + row)).collect();
        self.add(batch, keys, ops, &sequences);
    }

    /// Adds versions with explicit sequences. An index entry has the sequence of its row, which may be old. A key must
    /// not get the same sequence twice.
    ///
    /// # Panics
    /// If `batch`, `keys`, `ops` and `sequences` differ in length.
    pub fn add(&self, batch: RecordBatch, keys: Vec<Key>, ops: &[Op], sequences: &[Sequence]) {
        let rows = (batch.num_rows(), batch.num_rows(), batch.num_rows());
        assert_eq!(rows, (keys.len(), ops.len(), sequences.len()), "one key, one op and one sequence a row");
        let (Some(first), Some(last)) = (sequences.iter().min().copied(), sequences.iter().max().copied()) else {
            return;
        };

        let mut content = self.lock();
        content.sequences = Some(match content.sequences {
            Some((oldest, newest)) => (oldest.min(first), newest.max(last)),
            None => (first, last),
        });
        if let Some(at) = self.schema.time_index() {
            let times = timestamps(batch.column(at));
            let min = times.iter().copied().min().expect("there are rows");
            let max = times.iter().copied().max().expect("there are rows");
            content.times = Some(content.times.map_or((min, max), |(least, most)| (least.min(min), most.max(max))));
        }
        content.bytes += batch_bytes(&batch) + keys.iter().map(|key| key.0.len() + ENTRY_BYTES).sum::<usize>();
        let number = u32::try_from(content.batches.len()).expect("a memtable is flushed long before 2^32 writes");
        content.batches.push(Arc::new(batch));
        content.firsts.push(first);

        let count = keys.len();
        let entries = keys.into_iter().zip(ops).zip(sequences).zip(0..).map(|(((key, op), sequence), row)| {
            (InternalKey::new(key, *sequence), Slot { op: *op, batch: number, row })
        });
        if count < BULK_ROWS {
            content.index.extend(entries);
        } else {
            content.defer(entries);
        }
    }

    /// The newest version of `key` that is not newer than `upto`.
    pub fn newest(&self, key: &Key, upto: Sequence) -> Option<(Sequence, Op)> {
        let content = self.indexed(key, Some(key));
        let (found, slot) = content.index.range(InternalKey::new(key.clone(), upto)..).next()?;
        (found.key == *key).then_some((found.sequence.0, slot.op))
    }

    /// The keys of the versions in `(since, upto]`, in write order. Valid only for rows from [`Memtable::write`].
    pub fn written(&self, since: Sequence, upto: Sequence) -> Vec<Key> {
        let content = self.content();
        let from = content.firsts.partition_point(|first| *first <= since).saturating_sub(1);
        let to = content.firsts.partition_point(|first| *first <= upto);
        let mut keys = Vec::new();
        for at in from..to.max(from) {
            let (batch, first) = (&content.batches[at], content.firsts[at].0);
            let rows = batch.num_rows() as u64;
            let start = (since.0 + 1).saturating_sub(first).min(rows);
            let end = (upto.0 + 1 - first).min(rows).max(start);
            keys.extend(encode_keys(&batch.slice(start as usize, (end - start) as usize), &self.schema.key()));
        }
        keys
    }

    /// The number of versions.
    pub fn rows(&self) -> usize {
        let content = self.content();
        content.index.len() + content.pending.len()
    }

    /// Whether it has no versions.
    pub fn is_empty(&self) -> bool {
        self.rows() == 0
    }

    /// Memory of the cells, keys and index. It excludes the spare capacity of the batches' buffers.
    pub fn bytes(&self) -> usize {
        self.content().bytes
    }

    /// The oldest and the newest sequence in it.
    pub fn sequences(&self) -> Option<(Sequence, Sequence)> {
        self.content().sequences
    }

    /// The least and the greatest key in it.
    pub fn keys(&self) -> Option<(Key, Key)> {
        let content = self.indexed(&Key::default(), None);
        let (first, _) = content.index.first_key_value()?;
        let (last, _) = content.index.last_key_value()?;
        Some((first.key.clone(), last.key.clone()))
    }

    /// Whether it has a key from `first` to `last`, both included.
    pub fn has_any(&self, first: &Key, last: &Key) -> bool {
        let content = self.indexed(first, Some(last));
        let next = content.index.range(InternalKey::newest(first.clone())..).next();
        next.is_some_and(|(next, _)| next.key <= *last)
    }

    /// The earliest and the latest time in it, in the unit of the TIME INDEX; none without rows or TIME INDEX.
    pub fn times(&self) -> Option<(i64, i64)> {
        self.content().times
    }

    /// The earliest time of a version that is not hidden, if any. Valid only for rows from [`Memtable::write`].
    pub fn earliest(&self, hidden: &Hidden) -> Option<i64> {
        let (batches, firsts) = {
            let content = self.content();
            let ((earliest, _), (oldest, _)) = (content.times?, content.sequences?);
            if !hidden.hides(oldest, Some(earliest)) {
                return Some(earliest);
            }
            (content.batches.clone(), content.firsts.clone())
        };
        let at = self.schema.time_index()?;
        let versions = batches.iter().zip(firsts).flat_map(|(batch, first)| {
            timestamps(batch.column(at)).iter().zip(first.0..).map(|(time, sequence)| (*time, Sequence(sequence)))
        });
        versions.filter(|(time, sequence)| !hidden.hides(*sequence, Some(*time))).map(|(time, _)| time).min()
    }

    /// The content, with all earlier writes of the keys from `first` to `last` in its index.
    fn indexed(&self, first: &Key, last: Option<&Key>) -> RwLockReadGuard<'_, Content> {
        let content = self.content();
        let is_pending = content
            .pending_bounds
            .as_ref()
            .is_some_and(|(least, greatest)| *first <= greatest.key && last.is_none_or(|last| least.key <= *last));
        if !is_pending {
            return content;
        }
        drop(content);
        self.lock().index_pending();
        self.content()
    }

    // A panic while the lock is held leaves at worst a batch that no index entry names.
    fn content(&self) -> RwLockReadGuard<'_, Content> {
        self.content.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock(&self) -> RwLockWriteGuard<'_, Content> {
        self.content.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A write of fewer rows is always inserted key by key.
const BULK_ROWS: usize = 4_096;

/// Average memory of an index entry. B-tree nodes are between half full and full.
const ENTRY_BYTES: usize = (size_of::<InternalKey>() + size_of::<Slot>()) * 3 / 2;

fn batch_bytes(batch: &RecordBatch) -> usize {
    let structs = |column: &arrow::array::ArrayRef| column.get_array_memory_size() - column.get_buffer_memory_size();
    cell_bytes(batch) + size_of::<RecordBatch>() + batch.columns().iter().map(structs).sum::<usize>()
}

/// Reads a memtable in order, a batch at a time, without a lock in between.
#[derive(Debug)]
pub(crate) struct MemtableScan {
    memtable: Arc<Memtable>,
    plan: Arc<Plan>,
    shape: Shape,
    upto: Sequence,
    may_hide: bool,
    from: Bound<InternalKey>,
}

impl MemtableScan {
    pub(crate) fn new(memtable: Arc<Memtable>, plan: Arc<Plan>) -> MemtableScan {
        let (oldest, newest) = memtable.sequences().unwrap_or_default();
        let may_hide = plan.hidden.hides(oldest, memtable.times().map(|(earliest, _)| earliest));
        let from = match &plan.behind {
            // In append mode a key can have any number of rows, so seek to the exact version.
            Some(behind) if behind.key == plan.range.from => {
                Bound::Excluded(InternalKey::new(behind.key.clone(), behind.sequence))
            }
            _ => Bound::Included(InternalKey::newest(plan.range.from.clone())),
        };
        let shape = Shape::of(&memtable.schema, &plan.rules.schema, &plan);
        MemtableScan { upto: plan.upto.min(newest), memtable, plan, shape, may_hide, from }
    }

    /// A lower bound of the remaining keys.
    pub(crate) fn lower_bound(&self) -> Key {
        match &self.from {
            Bound::Included(from) | Bound::Excluded(from) => from.key.clone(),
            Bound::Unbounded => Key::default(),
        }
    }

    /// The next admitted versions, possibly none, and the number examined. `None` at the end.
    pub(crate) fn next(&mut self) -> Result<Option<(Rows, usize)>, ArrowError> {
        let Some(rows) = self.read()? else { return Ok(None) };
        let looked = rows.len();
        Ok(Some((self.plan.admitted(rows, self.may_hide)?, looked)))
    }

    fn read(&mut self) -> Result<Option<Rows>, ArrowError> {
        let found = match &self.plan.only {
            Some(only) => self.find(only),
            None => self.find_all(),
        };
        let (Some(key), Some(sequence)) = (found.keys.last(), found.sequences.last()) else { return Ok(None) };
        self.from = Bound::Excluded(InternalKey::new(key.clone(), *sequence));
        let Found { batches, picked, keys, sequences, ops, .. } = found;
        let batches: Vec<&RecordBatch> = batches.iter().map(Arc::as_ref).collect();
        let read = gather(&batches, &picked, &self.shape.read, &self.shape.read_schema)?;
        let batch = self.shape.make(read, &ops, &self.plan)?;
        Ok(Some(Rows { batch, keys, sequences, ops }))
    }

    /// Versions to read at once. An index's memtable can exceed the 2 GiB that an Arrow array holds.
    fn batch_rows(&self) -> usize {
        let array = i32::MAX as usize;
        if self.memtable.bytes() > array { self.plan.batch_rows.min(array / ROW_BYTES) } else { self.plan.batch_rows }
    }

    /// The next versions in the key range.
    fn find_all(&self) -> Found {
        let batch_rows = self.batch_rows();
        let content = self.memtable.indexed(&self.plan.range.from, self.plan.range.below.as_ref());
        let mut found = Found::default();
        let before = self.taken();
        let mut ranges = self.plan.ranges_from(&self.lower_bound()).unwrap_or_default();
        let mut versions = content.index.range((self.from.clone(), Bound::Unbounded));
        while let Some((version, slot)) = versions.next() {
            if found.keys.len() == batch_rows || self.is_behind_all(&version.key) {
                break;
            }
            ranges = &ranges[ranges.iter().take_while(|range| range.end <= version.key).count()..];
            if let Some(next) = ranges.first().filter(|next| version.key < next.start) {
                versions = content.index.range(InternalKey::newest(next.start.clone())..);
                continue;
            }
            let is_older = self.plan.wants_newest() && found.keys.last().or(before) == Some(&version.key);
            if !is_older && version.sequence.0 > self.plan.since {
                found.take(&content, self.upto, version, slot);
            }
        }
        found
    }

    /// The key of the last version read.
    fn taken(&self) -> Option<&Key> {
        match &self.from {
            Bound::Excluded(from) => Some(&from.key),
            Bound::Included(_) | Bound::Unbounded => None,
        }
    }

    /// The next versions of the keys in `only`, with one lookup for each key.
    fn find(&self, only: &[Key]) -> Found {
        let batch_rows = self.batch_rows();
        let content = self.memtable.indexed(&self.plan.range.from, self.plan.range.below.as_ref());
        let mut found = Found::default();
        let (from, is_behind) = match &self.from {
            Bound::Included(from) => (only.partition_point(|one| *one < from.key), false),
            Bound::Excluded(from) => (only.partition_point(|one| *one < from.key), true),
            Bound::Unbounded => (0, false),
        };

        for (at, key) in only[from..].iter().enumerate() {
            // A batch ends only between keys.
            if found.keys.len() >= batch_rows || self.is_behind_all(key) {
                break;
            }
            let most = if self.plan.wants_newest() { 1 } else { usize::MAX };
            let start = match &self.from {
                Bound::Excluded(behind) if is_behind && at == 0 && behind.key == *key => {
                    if most == 1 {
                        continue;
                    }
                    Bound::Excluded(behind.clone())
                }
                _ => Bound::Included(InternalKey::new(key.clone(), self.upto)),
            };
            let is_wanted = |version: &InternalKey| version.key == *key && version.sequence.0 > self.plan.since;
            let versions = content.index.range((start, Bound::Unbounded)).take_while(|(version, _)| is_wanted(version));
            versions.take(most).for_each(|(version, slot)| found.take(&content, self.upto, version, slot));
        }
        found
    }

    fn is_behind_all(&self, key: &Key) -> bool {
        self.plan.range.below.as_ref().is_some_and(|below| key >= below)
    }
}

#[derive(Default)]
struct Found {
    keys: Vec<Key>,
    sequences: Vec<Sequence>,
    ops: Vec<Op>,
    /// For each version: its batch in `batches`, and its row there.
    picked: Vec<(usize, usize)>,
    batches: Vec<Arc<RecordBatch>>,
    /// Maps the memtable's batch numbers to positions in `batches`.
    places: BTreeMap<u32, usize>,
}

impl Found {
    /// Takes a version, unless it is newer than `upto`.
    fn take(&mut self, content: &Content, upto: Sequence, version: &InternalKey, slot: &Slot) {
        let (key, Reverse(sequence)) = (&version.key, &version.sequence);
        if *sequence > upto {
            return;
        }
        let batches = &mut self.batches;
        let place = *self.places.entry(slot.batch).or_insert_with(|| {
            batches.push(content.batches[slot.batch as usize].clone());
            batches.len() - 1
        });
        self.picked.push((place, slot.row as usize));
        self.keys.push(key.clone());
        self.sequences.push(*sequence);
        self.ops.push(slot.op);
    }
}
