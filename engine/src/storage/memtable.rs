//! Unflushed rows: the batches as they were written, and an index of their versions in key order.
//!
//! A memtable has one writer and any number of readers. It only grows, and each write has higher sequences than the
//! last, so a read at a fixed sequence is stable. A *frozen* memtable takes no more writes.

mod index;
mod runs;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{Array, RecordBatch};
use arrow::error::ArrowError;
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};

use self::index::{Cursor, ENTRY_BYTES, Entry, Index, InternalKey, Slot};
use self::runs::Bulk;
use super::range::Hidden;
use super::rows::{Rows, cell_bytes, gather, timestamps};
use super::scan::{KeyRange, Plan};
use super::shape::Shape;
use crate::options::BULK_ROWS;
use crate::types::{FlatKeys, Key, Op, ROW_BYTES, Schema, Sequence, encode_keys};

/// A scan steps over so many unwanted versions in a row, and then seeks.
const STEPS_MAX: usize = 8;

/// In a scan that folds a row's versions into one, a batch ends after this many older versions of one row. The merge
/// may then skip the others.
const FOLDED_MAX: usize = 256;

/// A lookup of fewer keys expects that many other lookups follow.
const FEW_KEYS: usize = 1_024;

/// The sequences of a write's rows.
#[derive(Debug)]
pub(crate) enum Sequences {
    /// They count up from this one, which is greater than every sequence in the memtable.
    From(Sequence),
    /// One for each row. An index entry has the sequence of its row, which may be old. A write and a backfill
    /// may both add an entry. Reads return one of the copies.
    Each(Vec<Sequence>),
}

impl Sequences {
    fn of(&self, row: usize) -> Sequence {
        match self {
            Sequences::From(first) => Sequence(first.0 + row as u64),
            Sequences::Each(each) => each[row],
        }
    }
}

/// Versions of rows in memory.
#[derive(Debug)]
pub struct Memtable {
    schema: Arc<Schema>,
    content: RwLock<Content>,
}

#[derive(Debug, Default)]
struct Content {
    index: Index,
    batches: Vec<Arc<RecordBatch>>,
    /// The sequence of each batch's first row.
    firsts: Vec<Sequence>,
    bytes: usize,
    /// Least and greatest.
    sequences: Option<(Sequence, Sequence)>,
    /// Earliest and latest, in the unit of the TIME INDEX.
    times: Option<(i64, i64)>,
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
        self.insert_keyed(batch, FlatKeys::from(&keys[..]), ops, Sequences::From(first), BULK_ROWS);
    }

    /// Adds versions with explicit sequences. An index entry has the sequence of its row, which may be old. If a key
    /// gets the same sequence twice, reads return one of the copies.
    ///
    /// # Panics
    /// If `batch`, `keys`, `ops` and `sequences` differ in length.
    pub fn add(&self, batch: RecordBatch, keys: Vec<Key>, ops: &[Op], sequences: &[Sequence]) {
        self.insert_keyed(batch, FlatKeys::from(&keys[..]), ops, Sequences::Each(sequences.to_vec()), BULK_ROWS);
    }

    /// Adds one version for each row of `batch`. With at least `bulk_rows` rows it is a *bulk write*, which stays in
    /// columns.
    pub(crate) fn insert(&self, batch: RecordBatch, ops: &[Op], sequences: Sequences, bulk_rows: u64) {
        let keys = FlatKeys::of(&batch, &self.schema.key());
        self.insert_keyed(batch, keys, ops, sequences, bulk_rows);
    }

    fn insert_keyed(&self, batch: RecordBatch, keys: FlatKeys, ops: &[Op], sequences: Sequences, bulk_rows: u64) {
        let rows = batch.num_rows();
        assert_eq!((rows, rows), (keys.len(), ops.len()), "one key and one op a row");
        let ends = match &sequences {
            Sequences::From(first) => {
                let before = self.sequences();
                assert!(before.is_none_or(|(_, newest)| newest < *first), "{first} is not newer than {before:?}");
                rows.checked_sub(1).map(|last| (*first, sequences.of(last)))
            }
            Sequences::Each(each) => {
                assert_eq!(rows, each.len(), "one sequence a row");
                each.iter().copied().min().zip(each.iter().copied().max())
            }
        };
        let Some((first, last)) = ends else { return };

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
        content.bytes += batch_bytes(&batch);
        let number = u32::try_from(content.batches.len()).expect("a memtable is flushed long before 2^32 writes");
        content.batches.push(Arc::new(batch));
        content.firsts.push(first);

        if rows as u64 >= bulk_rows {
            let bytes = content.index.runs.add(Bulk::new(number, keys, ops, sequences));
            content.bytes += bytes;
            return;
        }
        for (row, op) in ops.iter().enumerate() {
            let (key, slot) = (keys.key(row), Slot { op: *op, batch: number, row: row as u32 });
            content.bytes += key.0.len() + ENTRY_BYTES;
            content.index.tree.insert(InternalKey::new(key, sequences.of(row)), slot);
        }
    }

    /// Whether it has a [bulk write](Memtable::insert).
    pub(crate) fn has_bulk(&self) -> bool {
        self.content().index.runs.len() > 0
    }

    /// For each of the ascending, distinct `keys`, its newest version that is not newer than `upto`.
    pub fn newest(&self, keys: &[Key], upto: Sequence) -> Vec<Option<(Sequence, Op)>> {
        let Some(first) = keys.first() else { return Vec::new() };
        let first = InternalKey::new(first.clone(), upto);
        let content = if keys.len() < FEW_KEYS { self.for_lookups() } else { self.for_range(&first, keys.last()) };
        let mut versions = content.index.read(&first, keys.last());
        let newest = |key: &Key| {
            versions.seek(&InternalKey::new(key.clone(), upto));
            versions.next_if(|found| found.key == key.0).map(|found| (found.sequence, found.slot().op))
        };
        keys.iter().map(newest).collect()
    }

    /// A key within `range` that has about `rows` versions between it and the range's start, or its end if
    /// `is_descending`. None: the range has fewer.
    pub(crate) fn boundary(&self, range: &KeyRange, rows: usize, is_descending: bool) -> Option<Key> {
        let content = self.for_range(&InternalKey::newest(range.from.clone()), range.below.as_ref());
        let key = match is_descending {
            true => content.index.before(range.below.as_ref(), rows),
            false => content.index.after(&range.from, rows),
        };
        key.filter(|key| range.meets(key, key))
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
        self.content().index.len()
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
        self.content().index.bounds()
    }

    /// Whether it has a key from `first` to `last`, both included.
    pub fn has_any(&self, first: &Key, last: &Key) -> bool {
        let content = self.content();
        let mut versions = content.index.read(&InternalKey::newest(first.clone()), Some(last));
        versions.next_if(|next| next.key <= &last.0[..]).is_some()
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

    /// The content, ready for a read from `first` to `last`.
    fn for_range(&self, first: &InternalKey, last: Option<&Key>) -> RwLockReadGuard<'_, Content> {
        let content = self.content();
        if !content.index.runs.are_scattered(first.order(), last) {
            return content;
        }
        drop(content);
        self.lock().index.runs.merge();
        self.content()
    }

    /// A lookup searches every run, and most often many follow.
    fn for_lookups(&self) -> RwLockReadGuard<'_, Content> {
        self.for_range(&InternalKey::newest(Key::default()), None)
    }

    // A panic while the lock is held leaves at worst a batch that no index entry names.
    fn content(&self) -> RwLockReadGuard<'_, Content> {
        self.content.read()
    }

    fn lock(&self) -> RwLockWriteGuard<'_, Content> {
        self.content.write()
    }
}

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
    from: InternalKey,
    /// Whether the version at `from` was read already.
    is_behind: bool,
}

impl MemtableScan {
    pub(crate) fn new(memtable: Arc<Memtable>, plan: Arc<Plan>) -> MemtableScan {
        let (oldest, newest) = memtable.sequences().unwrap_or_default();
        let may_hide = plan.hidden.may_hide_from(oldest, memtable.times().map(|(earliest, _)| earliest));
        // In append mode a key can have any number of rows, so seek to the exact version.
        let behind = plan.behind.as_ref().filter(|behind| behind.key == plan.range.from).map(|behind| behind.sequence);
        let from = InternalKey::new(plan.range.from.clone(), behind.unwrap_or(Sequence(u64::MAX)));
        let shape = Shape::of(&memtable.schema, &plan.rules.schema, &plan);
        MemtableScan { upto: plan.upto.min(newest), memtable, plan, shape, may_hide, from, is_behind: behind.is_some() }
    }

    /// A lower bound of the remaining keys.
    pub(crate) fn lower_bound(&self) -> Key {
        self.from.key.clone()
    }

    /// Leaves out the unread versions of `key`, if the scan has stopped at that key.
    pub(crate) fn skip(&mut self, key: &Key) {
        if self.from.key == *key {
            (self.from.sequence, self.is_behind) = (Reverse(Sequence(0)), true);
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
        (self.from, self.is_behind) = (InternalKey::new(key.clone(), *sequence), true);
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

    /// The versions that are not read yet.
    fn unread<'a>(&self, content: &'a Content) -> Cursor<'a> {
        let mut versions = content.index.read(&self.from, self.plan.range.below.as_ref());
        while versions.next_if(|version| self.is_behind && version.order() == self.from.order()).is_some() {}
        versions
    }

    /// The next versions in the key range.
    fn find_all(&self) -> Found {
        let batch_rows = self.batch_rows();
        let content = self.memtable.for_range(&self.from, self.plan.range.below.as_ref());
        let mut found = Found::default();
        let before = self.taken();
        let mut ranges = self.plan.ranges_from(&self.from.key).unwrap_or_default();
        let mut versions = self.unread(&content);
        let (mut passed, mut folded) = (0, 0);
        let (wants_newest, folds) = (self.plan.wants_newest(), self.plan.folds());
        while found.keys.len() < batch_rows
            && folded < FOLDED_MAX
            && let Some(version) = versions.next_if(|version| !self.is_behind_all(version.key))
        {
            ranges = &ranges[ranges.iter().take_while(|range| &range.end.0[..] <= version.key).count()..];
            if let Some(next) = ranges.first().filter(|next| version.key < &next.start.0[..]) {
                versions.seek(&InternalKey::newest(next.start.clone()));
                continue;
            }

            let is_same_row =
                (wants_newest || folds) && found.keys.last().or(before).is_some_and(|last| last.0 == version.key);
            let is_too_old = (is_same_row && wants_newest) || version.sequence <= self.plan.since;
            if !is_too_old && version.sequence <= self.upto {
                found.take(&content, self.upto, &version);
                (passed, folded) = (0, if is_same_row && folds { folded + 1 } else { 0 });
                continue;
            }

            // A hot row has any number of unwanted versions.
            passed += 1;
            if passed % STEPS_MAX == 0 {
                versions.seek(&InternalKey::new(version.owned_key(), if is_too_old { Sequence(0) } else { self.upto }));
            }
        }
        found
    }

    /// The key of the last version read.
    fn taken(&self) -> Option<&Key> {
        self.is_behind.then_some(&self.from.key)
    }

    /// The next versions of the keys in `only`, with one lookup for each key.
    fn find(&self, only: &[Key]) -> Found {
        let batch_rows = self.batch_rows();
        let content = match only.len() < FEW_KEYS {
            true => self.memtable.for_lookups(),
            false => self.memtable.for_range(&self.from, self.plan.range.below.as_ref()),
        };
        let mut found = Found::default();
        let mut versions = self.unread(&content);
        let most = if self.plan.wants_newest() { 1 } else { usize::MAX };
        for key in &only[only.partition_point(|one| *one < self.from.key)..] {
            // A batch ends only between keys.
            if found.keys.len() >= batch_rows || self.is_behind_all(&key.0) {
                break;
            }
            if most == 1 && self.taken() == Some(key) {
                continue;
            }
            versions.seek(&InternalKey::new(key.clone(), self.upto));
            let is_wanted = |version: &Entry| version.key == key.0 && version.sequence > self.plan.since;
            let wanted = std::iter::from_fn(|| versions.next_if(is_wanted));
            wanted.take(most).for_each(|version| found.take(&content, self.upto, &version));
        }
        found
    }

    fn is_behind_all(&self, key: &[u8]) -> bool {
        self.plan.range.below.as_ref().is_some_and(|below| key >= &below.0[..])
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
    /// The entry of `places` for the last version.
    last_place: Option<(u32, usize)>,
}

impl Found {
    /// Takes a version, unless it is newer than `upto` or a [copy](Sequences::Each) of the last one.
    fn take(&mut self, content: &Content, upto: Sequence, version: &Entry) {
        let is_copy = self.sequences.last() == Some(&version.sequence)
            && self.keys.last().is_some_and(|last| last.0 == version.key);
        if version.sequence > upto || is_copy {
            return;
        }
        let (slot, batches) = (version.slot(), &mut self.batches);
        let place = match self.last_place {
            Some((batch, place)) if batch == slot.batch => place,
            _ => *self.places.entry(slot.batch).or_insert_with(|| {
                batches.push(content.batches[slot.batch as usize].clone());
                batches.len() - 1
            }),
        };
        self.last_place = Some((slot.batch, place));
        self.picked.push((place, slot.row as usize));
        self.keys.push(version.owned_key());
        self.sequences.push(version.sequence);
        self.ops.push(slot.op);
    }
}
