//! The changes between two sequences: the old and the new state of each changed row, in key order.
//!
//! Changes are the difference of two ordinary reads, so they respect tombstones, truncations, expiries and the merge
//! mode. Only the keys that were written or that expired in between are read, unless the table was truncated.
//!
//! To follow the order of the log, ask for short windows ([`Region::next_end`](crate::region::Region::next_end)).

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::array::{ArrayRef, Int8Array, RecordBatch};
use arrow::compute::concat_batches;
use arrow::datatypes::{DataType, Field, Schema as ArrowSchema};

use super::merge::{Limit, Merge, uncomputable};
use super::range::Truncated;
use super::rows::{Rows, batch, gather};
use super::scan::{Plan, Scan};
use super::version::Version;
use crate::error::{Error, Result};
use crate::types::{Condition, Key, Position, Predicate, ReadOrder, Sequence, Value, row_bytes};

/// Name of the column that marks a row as an old state (-1) or a new state (1).
pub const SIGN_COLUMN: &str = "__sign";

/// Up to this many versions are sorted, instead of walking all keys of the memtables.
const FEW_VERSIONS: u64 = 1 << 15;

/// A page of changes.
#[derive(Debug)]
pub struct ChangePage {
    /// The scan's columns, then [`SIGN_COLUMN`]. Rows are in key order, with an old state before its new state.
    pub batch: RecordBatch,
    /// The key of each row. [`Version::came`] leaves it empty.
    pub keys: Vec<Key>,
    /// The sequence of each row. [`Version::came`] leaves it empty.
    pub sequences: Vec<Sequence>,
    /// The next page starts after this position. `None` on the last page.
    pub next: Option<Position>,
}

impl Version {
    /// The difference between `scan` at `since` and at its `upto`. Both sequences must be readable. Without `since`,
    /// all rows are new. A page may exceed `limit` to keep a row's old and new state together.
    pub async fn changes(
        &self,
        since: Option<Sequence>,
        scan: &Scan,
        limit: Limit,
        batch_rows: usize,
    ) -> Result<ChangePage> {
        let Some(since) = since else { return self.all(scan, limit, batch_rows).await };
        let mut rest = scan.after.clone();
        let mut page = Gathered::default();
        let ranges = &self.rules.ranges;
        let empty = || self.scan(&Scan { only: Some(Arc::new([])), ..scan.clone() }, batch_rows);
        if since >= scan.upto {
            return page.finish(None, empty);
        }

        loop {
            let scan = Scan { after: rest.clone(), ..scan.clone() };
            let most = limit.rows.max(1);
            let expired = ranges.upto(scan.upto).expired_since(&ranges.upto(since));
            let is_unexpired = matches!(expired, Ok(None));
            let written = match expired {
                Ok(None) => Some(self.written(since, &scan, most).await?),
                Ok(Some(before)) => {
                    let written = self.written(since, &scan, most).await?;
                    let expired = self.expired(since, before, &scan, most, written.next.as_ref()).await?;
                    Some(written.and(expired))
                }
                // A truncation may have changed any key.
                Err(Truncated) => None,
            };
            let keys = written.as_ref().map(|written| written.keys.clone());
            if keys.as_ref().is_some_and(|keys| keys.is_empty()) {
                rest = None;
                break;
            }

            // An append changes no earlier row, so the old state need not be read.
            let is_appended = is_unexpired && self.rules.appends(Sequence(since.0 + 1));
            let read = |upto, since| {
                let scan = Scan { upto, only: keys.clone(), include_deleted: false, ..scan.clone() };
                let mut plan = Plan::new(&scan, &self.rules, batch_rows)?;
                plan.since = since;
                Ok::<_, Error>(Merge::new(plan, self.memtables().cloned(), self.ssts.values().cloned()))
            };
            let (was, is) = match is_appended {
                true => (empty()?, read(scan.upto, since)?),
                false => (read(since, Sequence(0))?, read(scan.upto, Sequence(0))?),
            };
            let (was, is) = (Stream::of(was), Stream::of(is));
            let ended = page.take(was, is, limit, |key, sequence| self.rules.position(key, sequence)).await?;
            rest = ended.or_else(|| written.and_then(|written| written.next));
            if rest.is_none() || page.is_over(limit) {
                break;
            }
        }

        page.finish(rest, empty)
    }

    /// The rows of `scan` that were last written after `since`, which need not be readable. Older tombstones cost
    /// nothing.
    pub(crate) fn scan_since(&self, since: Sequence, scan: &Scan, batch_rows: usize) -> Result<Merge> {
        let is_in_memory = self.ssts.values().all(|sst| sst.meta().last_sequence <= since);
        let is_short = is_in_memory && since < scan.upto && scan.upto.0 - since.0 <= FEW_VERSIONS;
        let only = is_short.then(|| self.written_in_memory(since, scan, usize::MAX).keys);
        let mut plan = Plan::new(&Scan { only, ..scan.clone() }, &self.rules, batch_rows)?;
        plan.since = since;
        Ok(Merge::new(plan, self.memtables().cloned(), self.ssts.values().cloned()))
    }

    /// Every row, as an insertion.
    async fn all(&self, scan: &Scan, limit: Limit, batch_rows: usize) -> Result<ChangePage> {
        let merge = self.scan(&Scan { include_deleted: false, ..scan.clone() }, batch_rows)?;
        let schema = merge.returned_schema();
        let page = merge.page(limit).await?;
        let rows = concat_batches(&schema, page.batches.iter().map(|rows| &rows.batch)).map_err(uncomputable)?;
        let (mut keys, mut sequences) = (Vec::with_capacity(page.rows), Vec::with_capacity(page.rows));
        for rows in page.batches {
            keys.extend(rows.keys);
            sequences.extend(rows.sequences);
        }
        Ok(ChangePage { batch: signed(&rows, vec![1; page.rows])?, keys, sequences, next: page.next })
    }

    /// Every row as an insertion, without keys and sequences. This is much faster than [`Version::changes`].
    pub async fn came(&self, scan: &Scan, limit: Limit, batch_rows: usize) -> Result<ChangePage> {
        let page = self.columns(scan, ReadOrder::Keys, batch_rows, limit).await?;
        let schema = Plan::without_keys(scan, &self.rules, batch_rows)?.returned_schema();
        let rows = concat_batches(&schema, &page.batches).map_err(uncomputable)?;
        let batch = signed(&rows, vec![1; page.rows])?;
        Ok(ChangePage { batch, keys: Vec::new(), sequences: Vec::new(), next: page.next })
    }

    /// The next `most` keys of the scan that have a version in `(since, scan.upto]`.
    async fn written(&self, since: Sequence, scan: &Scan, most: usize) -> Result<Written> {
        // Sequences are dense, so a short window has few versions. Find them without walking all keys.
        let is_short = scan.upto.0 - since.0 <= (most as u64).saturating_mul(4);
        if is_short && self.ssts.values().all(|sst| sst.meta().last_sequence <= since) {
            return Ok(self.written_in_memory(since, scan, most));
        }
        let scan = Scan { columns: Vec::new(), predicates: key_conditions(self, scan), ..scan.clone() };
        let memtables = self.memtables().cloned();
        let mut merge = Merge::written(&self.rules, memtables, self.ssts.values().cloned(), &scan, since, most)?;
        let Some(rows) = merge.next().await? else { return Ok(Written { keys: Arc::new([]), next: None }) };
        let next = rows.keys.last().map(|key| Position { key: key.clone(), sequence: Sequence(0) });
        Ok(Written { keys: rows.keys.into(), next })
    }

    /// The next `most` keys of the scan, up to `end`, that were visible at `since` and have a time below `before`.
    async fn expired(
        &self,
        since: Sequence,
        before: i64,
        scan: &Scan,
        most: usize,
        end: Option<&Position>,
    ) -> Result<Written> {
        let schema = self.schema();
        let time = schema.time_index().map(|at| &schema.columns()[at].name);
        let is_earlier =
            time.map(|time| Predicate { column: time.clone(), condition: Condition::Lt(Value::Timestamp(before)) });
        let predicates = key_conditions(self, scan).into_iter().chain(is_earlier).collect();
        let scan = Scan { columns: Vec::new(), predicates, upto: since, include_deleted: false, ..scan.clone() };
        let mut plan = Plan::new(&scan, &self.rules, most)?;
        if let Some(end) = end {
            // Appending a zero byte gives the next possible key.
            plan.end_before(&Key([&end.key.0[..], &[0]].concat().into()));
        }
        let merge = Merge::new(plan, self.memtables().cloned(), self.ssts.values().cloned());
        let page = merge.page(Limit { rows: most, bytes: usize::MAX, taken: usize::MAX }).await?;
        let mut keys: Vec<Key> = page.batches.into_iter().flat_map(|rows| rows.keys).collect();
        keys.dedup();
        let last = keys.last().filter(|_| page.next.is_some());
        let next = last.map(|key| Position { key: key.clone(), sequence: Sequence(0) });
        Ok(Written { keys: keys.into(), next })
    }

    fn written_in_memory(&self, since: Sequence, scan: &Scan, most: usize) -> Written {
        let mut keys: Vec<Key> = self.memtables().flat_map(|memtable| memtable.written(since, scan.upto)).collect();
        let is_ahead = |key: &Key| match &scan.after {
            Some(after) => *key > after.key || (*key == after.key && after.sequence > Sequence(0)),
            None => true,
        };
        keys.retain(is_ahead);
        keys.sort_unstable();
        keys.dedup();
        let is_all = keys.len() <= most;
        keys.truncate(most);
        let last = keys.last().filter(|_| !is_all);
        let next = last.map(|key| Position { key: key.clone(), sequence: Sequence(0) });
        Written { keys: keys.into(), next }
    }
}

struct Written {
    keys: Arc<[Key]>,
    next: Option<Position>,
}

impl Written {
    /// The union of both key sets, cut where the first of them is incomplete.
    fn and(self, other: Written) -> Written {
        let next = [self.next, other.next].into_iter().flatten().min_by(|a, b| a.key.cmp(&b.key));
        let is_known = |key: &&Key| next.as_ref().is_none_or(|next| **key <= next.key);
        let keys: BTreeSet<Key> = self.keys.iter().chain(other.keys.iter()).filter(is_known).cloned().collect();
        Written { keys: keys.into_iter().collect(), next }
    }
}

/// The scan's conditions on key columns. A condition on a field would miss the rows that stop satisfying it.
fn key_conditions(version: &Version, scan: &Scan) -> Vec<Predicate> {
    let schema = version.schema();
    let on_key = |name: &str| schema.column(name).is_some_and(|(at, _)| schema.is_key(at));
    scan.predicates.iter().filter(|predicate| on_key(&predicate.column)).cloned().collect()
}

/// One of the two reads.
struct Stream {
    merge: Merge,
    rows: Option<Arc<Rows>>,
    at: usize,
    has_ended: bool,
}

impl Stream {
    fn of(merge: Merge) -> Stream {
        Stream { merge, rows: None, at: 0, has_ended: false }
    }

    /// Whether the next row needs a new batch.
    fn is_behind(&self) -> bool {
        !self.has_ended && self.rows.as_ref().is_none_or(|rows| self.at == rows.len())
    }

    /// The current batch and row number. `None` at the end.
    async fn row(&mut self) -> Result<Option<(Arc<Rows>, usize)>> {
        if self.is_behind() {
            self.rows = self.merge.next().await?.map(Arc::new);
            (self.at, self.has_ended) = (0, self.rows.is_none());
        }
        Ok(self.rows.clone().map(|rows| (rows, self.at)))
    }
}

/// A [`ChangePage`] under construction.
#[derive(Default)]
struct Gathered {
    /// The input batches, with the size of each row in bytes.
    held: Vec<(Arc<Rows>, Vec<usize>)>,
    picked: Vec<(usize, usize)>,
    signs: Vec<i8>,
    keys: Vec<Key>,
    sequences: Vec<Sequence>,
    bytes: usize,
    /// Versions examined for this page.
    taken: usize,
}

impl Gathered {
    fn is_over(&self, limit: Limit) -> bool {
        self.is_full(limit) || self.taken >= limit.taken
    }

    fn is_full(&self, limit: Limit) -> bool {
        !self.picked.is_empty() && (self.picked.len() >= limit.rows || self.bytes >= limit.bytes)
    }

    /// Adds the differences of two reads. Returns the position to resume at if the page fills up first.
    async fn take(
        &mut self,
        mut was: Stream,
        mut is: Stream,
        limit: Limit,
        position: impl Fn(&Key, Sequence) -> Position,
    ) -> Result<Option<Position>> {
        let mut last: Option<Position> = None;
        let before = self.taken;
        loop {
            // Stop only at the end of a batch, or the next page would read the batch again.
            if self.taken >= limit.taken && last.is_some() && (was.is_behind() || is.is_behind()) {
                return Ok(last);
            }

            let (old, new) = (was.row().await?, is.row().await?);
            self.taken = before + was.merge.taken() + is.merge.taken();
            let place = |row: &(Arc<Rows>, usize)| (row.0.keys[row.1].clone(), row.0.sequences[row.1]);
            let order = match (old.as_ref().map(place), new.as_ref().map(place)) {
                (None, None) => return Ok(None),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some((a, old)), Some((b, new))) => {
                    let (a, b) = (position(&a, old), position(&b, new));
                    // The versions of a key are sorted newest first.
                    a.key.cmp(&b.key).then(b.sequence.cmp(&a.sequence))
                }
            };

            let least = if order == Ordering::Greater { new.as_ref() } else { old.as_ref() };
            let (key, sequence) = least.map(place).expect("one of them has a row");
            let here = position(&key, sequence);
            if self.is_full(limit) && last.as_ref().is_some_and(|last| *last != here) {
                return Ok(last);
            }

            // A version that both reads see is no change.
            let is_same = order == Ordering::Equal && old.as_ref().map(place) == new.as_ref().map(place);
            if order != Ordering::Greater {
                was.at += 1;
                if let Some((rows, at)) = old.filter(|_| !is_same) {
                    self.push(&rows, at, -1);
                }
            }
            if order != Ordering::Less {
                is.at += 1;
                if let Some((rows, at)) = new.filter(|_| !is_same) {
                    self.push(&rows, at, 1);
                }
            }
            last = Some(here);
        }
    }

    fn push(&mut self, rows: &Arc<Rows>, at: usize, sign: i8) {
        let held = self.held.iter().rposition(|(held, _)| Arc::ptr_eq(held, rows)).unwrap_or_else(|| {
            self.held.push((rows.clone(), row_bytes(&rows.batch)));
            self.held.len() - 1
        });
        self.bytes += self.held[held].1[at];
        self.picked.push((held, at));
        self.signs.push(sign);
        self.keys.push(rows.keys[at].clone());
        self.sequences.push(rows.sequences[at]);
    }

    /// `empty` supplies the schema if the page has no rows.
    fn finish(self, next: Option<Position>, empty: impl FnOnce() -> Result<Merge>) -> Result<ChangePage> {
        let schema = match self.held.first() {
            Some((rows, _)) => rows.batch.schema(),
            None => empty()?.returned_schema(),
        };
        let columns: Vec<usize> = (0..schema.fields().len()).collect();
        let batches: Vec<&RecordBatch> = self.held.iter().map(|(rows, _)| &rows.batch).collect();
        let rows = match batches.is_empty() {
            true => RecordBatch::new_empty(schema),
            false => gather(&batches, &self.picked, &columns, &schema).map_err(uncomputable)?,
        };
        Ok(ChangePage { batch: signed(&rows, self.signs)?, keys: self.keys, sequences: self.sequences, next })
    }
}

fn signed(rows: &RecordBatch, signs: Vec<i8>) -> Result<RecordBatch> {
    let sign = Arc::new(Field::new(SIGN_COLUMN, DataType::Int8, false));
    let fields: Vec<_> = rows.schema().fields().iter().cloned().chain([sign]).collect();
    let cells = rows.columns().iter().cloned().chain([Arc::new(Int8Array::from(signs)) as ArrayRef]).collect();
    batch(Arc::new(ArrowSchema::new(fields)), cells, rows.num_rows()).map_err(uncomputable)
}
