//! The k-way merge of memtables and SSTs, for reads, flushes and compactions.
//!
//! Inputs and output are sorted by key, then newest first. The merge holds one batch of each input and copies only the
//! rows that it returns. It reads an input only on reaching its least key, so a page over disjoint files reads few.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

use arrow::array::{Array, RecordBatch};
use arrow::buffer::BooleanBuffer;
use arrow::compute::interleave;
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use tokio::sync::watch;
use tokio::task::yield_now;

use super::memtable::{Memtable, MemtableScan};
use super::range::Hidden;
use super::rows::{Rows, batch, gather};
use super::rules::Rules;
use super::scan::{KeyRange, Plan, Retention, Scan, Versions};
use super::sst::{Sst, SstScan};
use crate::error::{Error, IoKind, Result};
use crate::types::{Key, Op, Position, Sequence};

/// Approximate limit of a batch's cells, in bytes.
pub(super) const BATCH_BYTES: usize = 32 << 20;

/// A merge of more files than this reads smaller batches from each.
const FILES: usize = 16;

/// A stream of merged rows, see [`Merge::next`].
pub struct Merge {
    plan: Arc<Plan>,
    batch_rows: usize,
    cursors: Vec<Cursor>,
    heads: BinaryHeap<Reverse<Head>>,
    current: Current,
    /// The position of the last resolved row. The next page resumes after it.
    reached: Option<Position>,
    /// Total versions in the inputs.
    most: u64,
    /// Versions examined, including those that the inputs filtered out.
    taken: usize,
    /// Versions that the inputs may have to examine before they reach the range.
    begins: usize,
    /// A page ends after examining this many versions, even if it is empty.
    most_taken: usize,
    /// See [`Merge::hand_back`].
    back: Option<Rows>,
    /// False while a batch is being built. After an error or a dropped future, further batches would lack rows.
    intact: bool,
    /// Once this is true, [`Merge::next`] fails with `Stopped`.
    stop: Option<watch::Receiver<bool>>,
}

/// The row whose versions are being merged, newest first.
#[derive(Default)]
struct Current {
    key: Option<Key>,
    /// The version that was taken last.
    sequence: Sequence,
    /// Whether older versions still count.
    is_open: bool,
    /// When versions are folded: the positions of the gathered columns that are still NULL.
    missing: Vec<usize>,
}

/// What the merge does with a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Taken {
    Skip,
    /// It starts an output row.
    Row,
    /// It fills the NULLs of the last output row.
    Fold,
}

/// Versions that an output is gathered from.
#[derive(Default)]
struct Picked {
    /// Pairs of batch and row number.
    versions: Vec<(usize, usize)>,
    /// Where in `versions` each row begins.
    rows: Vec<usize>,
    /// Size of their cells, estimated from the average row of each batch.
    bytes: usize,
}

/// An input's next version, or a lower bound of it.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Head {
    key: Key,
    sequence: Reverse<Sequence>,
    cursor: usize,
}

struct Cursor {
    source: Source,
    /// The current batch, if one is loaded.
    rows: Option<Arc<Rows>>,
    at: usize,
    /// The position of `rows` among the held batches, and its average row size.
    held: Option<(usize, usize)>,
}

enum Source {
    Memtable(MemtableScan),
    Sst(Box<SstScan>),
}

/// The limits of a page. The first row is returned even if it exceeds them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit {
    /// Maximum rows.
    pub rows: usize,
    /// Maximum memory of the cells. Leave a margin, because the encoded form is larger.
    pub bytes: usize,
    /// Maximum versions examined, checked after each batch. It bounds the latency of a very selective scan.
    pub taken: usize,
}

/// A page of merged rows.
#[derive(Debug)]
pub struct Page {
    /// The rows. A page can be empty although more follow.
    pub batches: Vec<Rows>,
    /// Total rows in `batches`.
    pub rows: usize,
    /// Versions examined.
    pub taken: usize,
    /// The next page starts after this position. `None` on the last page.
    pub next: Option<Position>,
}

impl Merge {
    /// The rows of `memtables` and `ssts` that `scan` asks for, in batches of at most `batch_rows`.
    pub fn visible(
        rules: &Arc<Rules>,
        memtables: impl IntoIterator<Item = Arc<Memtable>>,
        ssts: impl IntoIterator<Item = Arc<Sst>>,
        scan: &Scan,
        batch_rows: usize,
    ) -> Result<Merge> {
        Ok(Merge::new(Plan::new(scan, rules, batch_rows)?, memtables, ssts))
    }

    /// The distinct keys that have a version in `(since, scan.upto]`.
    pub(super) fn written(
        rules: &Arc<Rules>,
        memtables: impl IntoIterator<Item = Arc<Memtable>>,
        ssts: impl IntoIterator<Item = Arc<Sst>>,
        scan: &Scan,
        since: Sequence,
        batch_rows: usize,
    ) -> Result<Merge> {
        let mut plan = Plan::new(scan, rules, batch_rows)?;
        plan.versions = Versions::Written { since };
        let is_newer = |newest: Option<Sequence>| newest.is_some_and(|newest| newest > since);
        let memtables = memtables.into_iter().filter(|one| is_newer(one.sequences().map(|(_, newest)| newest)));
        Ok(Merge::new(plan, memtables, ssts.into_iter().filter(|sst| is_newer(Some(sst.meta().last_sequence)))))
    }

    pub(super) fn returned_schema(&self) -> SchemaRef {
        self.plan.returned_schema()
    }

    /// Every version with all columns, so that a test can see what is stored.
    #[cfg(test)]
    pub(super) fn all_versions(
        rules: &Arc<Rules>,
        memtables: impl IntoIterator<Item = Arc<Memtable>>,
        ssts: impl IntoIterator<Item = Arc<Sst>>,
        batch_rows: usize,
    ) -> Merge {
        Merge::new(Plan::whole_rows(Versions::All, rules, None, batch_rows), memtables, ssts)
    }

    /// Every version of the keys in `range`, with all columns, for a flush.
    pub(crate) fn versions_within(
        rules: &Arc<Rules>,
        memtables: impl IntoIterator<Item = Arc<Memtable>>,
        range: KeyRange,
        batch_rows: usize,
    ) -> Merge {
        let mut plan = Plan::whole_rows(Versions::All, rules, None, batch_rows);
        plan.range = range;
        Merge::new(plan, memtables, [])
    }

    /// The times of all versions of all rows.
    pub(crate) fn times(rules: &Arc<Rules>, ssts: impl IntoIterator<Item = Arc<Sst>>, batch_rows: usize) -> Merge {
        let columns = rules.schema.time_index().map(|at| rules.schema.columns()[at].name.clone());
        Merge::of_columns(rules, ssts, columns.into_iter().collect(), batch_rows)
    }

    /// Every version without its cells, for [`Merge::walk`].
    pub(super) fn keys(rules: &Arc<Rules>, ssts: impl IntoIterator<Item = Arc<Sst>>, batch_rows: usize) -> Merge {
        let ssts = Vec::from_iter(ssts);
        let merge = Merge::of_columns(rules, ssts.iter().cloned(), Vec::new(), batch_rows);
        assert_eq!(merge.cursors.len(), ssts.len(), "a file was left out, so the positions have shifted");
        merge
    }

    fn of_columns(
        rules: &Arc<Rules>,
        ssts: impl IntoIterator<Item = Arc<Sst>>,
        columns: Vec<String>,
        batch_rows: usize,
    ) -> Merge {
        let scan = Scan { columns, upto: Sequence(u64::MAX), ..Scan::default() };
        let mut plan = Plan::new(&scan, rules, batch_rows).expect("a table has its own columns");
        (plan.versions, plan.hidden) = (Versions::All, Hidden::default());
        Merge::new(plan, [], ssts)
    }

    /// The versions that `retention` keeps, for a compaction. `within` limits the rows to an inclusive time range.
    pub(crate) fn retained(
        rules: &Arc<Rules>,
        ssts: impl IntoIterator<Item = Arc<Sst>>,
        retention: Retention,
        within: Option<(i64, i64)>,
        batch_rows: usize,
    ) -> Merge {
        Merge::new(Plan::whole_rows(Versions::Retained(retention), rules, within, batch_rows), [], ssts)
    }

    /// As [`Merge::retained`] for one file, of which only the versions at the set bits of `kept` are read.
    pub(crate) fn swept(
        rules: &Arc<Rules>,
        sst: Arc<Sst>,
        kept: BooleanBuffer,
        retention: Retention,
        batch_rows: usize,
    ) -> Merge {
        assert_eq!(kept.len() as u64, sst.meta().rows, "the marks are those of another file");
        let mut plan = Plan::whole_rows(Versions::Retained(retention), rules, None, batch_rows);
        plan.kept = Some(kept);
        Merge::new(plan, [], [sst])
    }

    pub(super) fn new(
        mut plan: Plan,
        memtables: impl IntoIterator<Item = Arc<Memtable>>,
        ssts: impl IntoIterator<Item = Arc<Sst>>,
    ) -> Merge {
        let ssts: Vec<Arc<Sst>> = ssts.into_iter().collect();
        // Every file may hold a batch in memory at the same time.
        let files = ssts.iter().filter(|sst| sst.is_wanted(&plan)).count();
        plan.source_rows = plan.batch_rows / (files / FILES).max(1);
        let plan = Arc::new(plan);

        let mut most = 0;
        let memtables = memtables.into_iter().inspect(|memtable| most += memtable.rows() as u64);
        let memtables: Vec<_> =
            memtables.map(|memtable| Source::Memtable(MemtableScan::new(memtable, plan.clone()))).collect();
        let ssts = ssts.into_iter().inspect(|sst| most += sst.meta().rows);
        let ssts = ssts.filter_map(|sst| SstScan::new(sst, plan.clone()));
        let sources = memtables.into_iter().chain(ssts.map(|scan| Source::Sst(Box::new(scan))));
        let cursors: Vec<_> = sources.map(|source| Cursor { source, rows: None, at: 0, held: None }).collect();

        let begins = cursors.iter().map(|cursor| 4 * cursor.source.at_once().max(plan.source_rows)).sum();
        let heads = cursors.iter().enumerate().map(|(at, cursor)| Reverse(cursor.head(at))).collect();
        let (current, reached) = (Current::default(), None);
        Merge {
            batch_rows: plan.batch_rows,
            plan,
            cursors,
            heads,
            current,
            reached,
            most,
            taken: 0,
            begins,
            most_taken: usize::MAX,
            back: None,
            intact: true,
            stop: None,
        }
    }

    /// Lets `stop` end the merge between two batches.
    pub(crate) fn until(self, stop: watch::Receiver<bool>) -> Merge {
        Merge { stop: Some(stop), ..self }
    }

    /// The next non-empty batch, or `None` at the end. After an error or a dropped future, every later call fails.
    pub async fn next(&mut self) -> Result<Option<Rows>> {
        if let Some(rows) = self.back.take() {
            return Ok(Some(rows));
        }
        while let Some(rows) = self.next_merged().await? {
            if self.stop.as_ref().is_some_and(|stop| *stop.borrow()) {
                return Err(Error::Stopped);
            }
            if !rows.is_empty() {
                return Ok(Some(rows));
            }
        }
        Ok(None)
    }

    /// Shows each version of [`Merge::keys`] to `see`, in order, with the position of its file.
    pub(super) async fn walk(mut self, see: &mut (dyn FnMut(usize, &Key, Sequence, Op) + Send)) -> Result<()> {
        while let Some(Reverse(head)) = self.heads.pop() {
            let cursor = &mut self.cursors[head.cursor];
            if let Some(rows) = &cursor.rows {
                see(head.cursor, &head.key, head.sequence.0, rows.ops[cursor.at]);
                cursor.at += 1;
            }
            if cursor.rows.as_ref().is_none_or(|rows| cursor.at == rows.len()) {
                let has_more = cursor.load(&mut self.taken).await?;
                // A row group has many batches, and decoding them waits for nothing.
                yield_now().await;
                if !has_more {
                    continue;
                }
            }
            self.heads.push(Reverse(self.cursors[head.cursor].head(head.cursor)));
        }
        Ok(())
    }

    /// Whether [`Merge::next`] surely has no more rows.
    pub(crate) fn is_over(&self) -> bool {
        self.back.is_none() && self.heads.is_empty()
    }

    /// Puts back the unused end of a batch, which [`Merge::next`] then returns again.
    pub(super) fn hand_back(&mut self, rows: Rows) {
        self.back = Some(rows).filter(|rows| !rows.is_empty());
    }

    pub(super) fn most(&self) -> u64 {
        self.most
    }

    /// Versions examined so far.
    pub fn taken(&self) -> usize {
        self.taken
    }

    /// Rows up to `limit`.
    pub async fn page(self, limit: Limit) -> Result<Page> {
        self.rest_of_page(limit, None).await
    }

    /// Continues a page that already has rows up to `begun`. Such a page may have room for no more.
    pub(super) async fn rest_of_page(mut self, limit: Limit, begun: Option<Position>) -> Result<Page> {
        let mut page = Page { batches: Vec::new(), rows: 0, taken: 0, next: None };
        let mut bytes = 0;
        // A page must get past the inputs' seeks, or paging would make no progress.
        self.most_taken = limit.taken.max(self.begins);
        loop {
            self.batch_rows = self.plan.batch_rows.min(limit.rows.max(1) - page.rows);
            let rows = self.next_merged().await?;
            page.taken = self.taken;
            let Some(rows) = rows else { return Ok(page) };

            let room = limit.bytes.saturating_sub(bytes);
            let is_first = page.rows == 0 && begun.is_none();
            let fitting = fitting(&rows, room).max(usize::from(is_first));
            if fitting < rows.len() {
                // The next page rereads the rows that do not fit.
                page.rows += fitting;
                page.batches.extend((fitting > 0).then(|| rows.slice(0, fitting)));
                let last = page.batches.last().and_then(|rows: &Rows| rows.keys.last().zip(rows.sequences.last()));
                page.next = last.map(|(key, sequence)| self.plan.rules.position(key, *sequence)).or(begun);
                return Ok(page);
            }

            bytes += rows.bytes();
            page.rows += rows.len();
            page.batches.extend((!rows.is_empty()).then_some(rows));
            if self.heads.is_empty() {
                return Ok(page);
            }
            if page.rows >= limit.rows || self.taken >= limit.taken {
                page.next = self.next_position();
                return Ok(page);
            }
        }
    }

    /// Where the next page resumes: after the last resolved row, or else before the least remaining key.
    fn next_position(&self) -> Option<Position> {
        let least = |Reverse(least): &Reverse<Head>| Position { key: least.key.clone(), sequence: Sequence(u64::MAX) };
        self.reached.clone().or_else(|| self.heads.peek().map(least))
    }

    /// Whether an empty page ends before `head`: it has examined enough versions, and has made progress.
    fn is_in_vain(&self, picked: &Picked, head: &Head) -> bool {
        picked.rows.is_empty() && self.taken >= self.most_taken && head.key > self.plan.range.from
    }

    /// The next merged and filtered batch, which may be empty. `None` at the end.
    async fn next_merged(&mut self) -> Result<Option<Rows>> {
        if !self.intact {
            let message = "a scan that failed was continued".to_string();
            return Err(Error::Io { kind: IoKind::Other, message });
        }
        self.intact = false;
        let rows = self.merge().await?;
        self.intact = true;
        Ok(rows)
    }

    async fn merge(&mut self) -> Result<Option<Rows>> {
        let mut held: Vec<Arc<Rows>> = Vec::new();
        let mut picked = Picked::default();
        for cursor in &mut self.cursors {
            cursor.held = None;
        }
        while let Some(Reverse(mut head)) = self.heads.pop() {
            if self.is_full(&picked, &head) || self.is_in_vain(&picked, &head) {
                self.heads.push(Reverse(head));
                break;
            }
            if picked.versions.is_empty()
                && let Some(rows) = self.whole(&head)
            {
                let cursor = &mut self.cursors[head.cursor];
                if cursor.load(&mut self.taken).await? {
                    self.heads.push(Reverse(cursor.head(head.cursor)));
                }
                return self.pass(rows).map(Some).map_err(uncomputable);
            }

            // Stay with this input while it has the least row.
            loop {
                let cursor = &mut self.cursors[head.cursor];
                if let Some(rows) = &cursor.rows {
                    self.taken += 1;
                    let taken = take(&self.plan, &mut self.current, &mut self.reached, &head, rows.ops[cursor.at]);
                    if taken != Taken::Skip {
                        let (place, width) = *cursor.held.get_or_insert_with(|| {
                            held.push(rows.clone());
                            (held.len() - 1, rows.bytes() / rows.len())
                        });
                        picked.bytes += width;
                        if taken == Taken::Row {
                            picked.rows.push(picked.versions.len());
                        }
                        picked.versions.push((place, cursor.at));
                        if self.current.is_open {
                            self.current.fill(taken, &rows.batch, cursor.at, &self.plan.gathered);
                        }
                    }
                    cursor.at += 1;
                }
                let is_over = cursor.rows.as_ref().is_none_or(|rows| cursor.at == rows.len());
                if is_over && self.plan.folds() && self.current.has_closed(&head.key) {
                    cursor.source.skip(&head.key);
                }
                if is_over && !cursor.load(&mut self.taken).await? {
                    break;
                }
                head = cursor.head(head.cursor);
                let is_over = self.is_full(&picked, &head) || self.is_in_vain(&picked, &head);
                if is_over || self.heads.peek().is_some_and(|Reverse(least)| *least < head) {
                    self.heads.push(Reverse(head));
                    break;
                }
            }
        }

        if picked.rows.is_empty() {
            let none = || Rows {
                batch: RecordBatch::new_empty(self.returned_schema()),
                keys: Vec::new(),
                sequences: Vec::new(),
                ops: Vec::new(),
            };
            return Ok((!self.heads.is_empty()).then(none));
        }
        self.output(&held, &picked).map(Some).map_err(uncomputable)
    }

    /// Takes the whole batch at `head` if it needs no merge: no other input overlaps it, and all its versions pass.
    /// This is the usual case in a compacted table.
    fn whole(&mut self, head: &Head) -> Option<Arc<Rows>> {
        let cursor = &self.cursors[head.cursor];
        let rows = cursor.rows.as_ref().filter(|rows| cursor.at == 0 && rows.len() <= self.batch_rows)?;
        let (last, sequence) = (rows.keys.last()?, *rows.sequences.last()?);
        let is_alone = self.heads.peek().is_none_or(|Reverse(next)| next.key > *last);
        if !is_alone || self.current.key.as_ref() == rows.keys.first() || !self.plan.passes(rows) {
            return None;
        }
        self.taken += rows.len();
        self.reached = Some(self.plan.rules.position(last, sequence));
        // An appended row hides no older version.
        let key = (!self.plan.rules.appends(sequence)).then(|| last.clone());
        self.current = Current { key, sequence, ..Current::default() };
        self.cursors[head.cursor].rows.take()
    }

    fn pass(&self, rows: Arc<Rows>) -> Result<Rows, ArrowError> {
        let mut rows = Arc::unwrap_or_clone(rows);
        let gathered = self.plan.gathered.iter().map(|at| rows.batch.column(*at).clone()).collect();
        rows.batch = batch(self.plan.gathered_schema.clone(), gathered, rows.len())?;
        self.returned(rows)
    }

    /// Whether the batch ends before `head`. It does not end among versions that are folded into its last row.
    fn is_full(&self, picked: &Picked, head: &Head) -> bool {
        (picked.rows.len() >= self.batch_rows || picked.bytes >= BATCH_BYTES)
            && !(self.current.is_open && self.current.key.as_ref().is_some_and(|key| head.key <= *key))
    }

    fn output(&self, held: &[Arc<Rows>], picked: &Picked) -> Result<Rows, ArrowError> {
        let plan = &*self.plan;
        let batches: Vec<&RecordBatch> = held.iter().map(|rows| &rows.batch).collect();
        let gathered = match picked.rows.len() == picked.versions.len() {
            true => gather(&batches, &picked.versions, &plan.gathered, &plan.gathered_schema)?,
            false => fold(&batches, picked, &plan.gathered, &plan.gathered_schema)?,
        };
        let newest = || picked.rows.iter().map(|at| picked.versions[*at]);
        let rows = Rows {
            batch: gathered,
            keys: newest().map(|(from, row)| held[from].keys[row].clone()).collect(),
            sequences: newest().map(|(from, row)| held[from].sequences[row]).collect(),
            ops: newest().map(|(from, row)| held[from].ops[row]).collect(),
        };
        self.returned(rows)
    }

    /// Applies the conditions on fields and the final projection to merged rows.
    fn returned(&self, rows: Rows) -> Result<Rows, ArrowError> {
        let plan = &*self.plan;
        let mut rows = match plan.field_mask(&rows.batch, &rows.ops)? {
            Some(mask) => rows.filter(&mask)?,
            None => rows,
        };
        let returned = plan.returned.iter().map(|at| rows.batch.column(*at).clone()).collect();
        rows.batch = batch(self.returned_schema(), returned, rows.len())?;
        Ok(rows)
    }
}

impl Current {
    /// Whether the older versions of `key` no longer count.
    fn has_closed(&self, key: &Key) -> bool {
        !self.is_open && self.key.as_ref() == Some(key)
    }

    /// Notes the NULL columns that a version fills. Once all are filled, older versions are skipped.
    fn fill(&mut self, taken: Taken, batch: &RecordBatch, row: usize, gathered: &[usize]) {
        if taken == Taken::Row {
            self.missing = (0..gathered.len()).collect();
        }
        self.missing.retain(|at| batch.column(gathered[*at]).is_null(row));
        self.is_open = !self.missing.is_empty();
    }
}

impl Cursor {
    /// The next version, or a lower bound of it if no batch is loaded.
    fn head(&self, cursor: usize) -> Head {
        match &self.rows {
            Some(rows) => Head { key: rows.keys[self.at].clone(), sequence: Reverse(rows.sequences[self.at]), cursor },
            None => Head { key: self.source.lower_bound(), sequence: Reverse(Sequence(u64::MAX)), cursor },
        }
    }

    /// Loads the next batch, and returns false at the end. Versions that were filtered out are added to `taken`. If all
    /// were, `rows` stays `None`.
    async fn load(&mut self, taken: &mut usize) -> Result<bool> {
        (self.at, self.held, self.rows) = (0, None, None);
        let Some((rows, looked)) = self.source.next().await? else { return Ok(false) };
        *taken += looked - rows.len();
        self.rows = (!rows.is_empty()).then(|| Arc::new(rows));
        Ok(true)
    }
}

impl Source {
    /// Versions that the input decodes at once.
    fn at_once(&self) -> usize {
        match self {
            Source::Memtable(_) => 1,
            Source::Sst(scan) => scan.block_rows(),
        }
    }

    /// Tells the input that the remaining versions of `key` are not needed.
    fn skip(&mut self, key: &Key) {
        if let Source::Memtable(scan) = self {
            scan.skip(key);
        }
    }

    fn lower_bound(&self) -> Key {
        match self {
            Source::Memtable(scan) => scan.lower_bound(),
            Source::Sst(scan) => scan.lower_bound(),
        }
    }

    async fn next(&mut self) -> Result<Option<(Rows, usize)>> {
        match self {
            Source::Memtable(scan) => scan.next().map_err(uncomputable),
            Source::Sst(scan) => scan.next().await,
        }
    }
}

/// Decides what to do with the least version, `head`.
fn take(plan: &Plan, current: &mut Current, reached: &mut Option<Position>, head: &Head, op: Op) -> Taken {
    let (Head { key, sequence: Reverse(sequence), .. }, versions) = (head, &plan.versions);
    let upto = match versions {
        Versions::All => return Taken::Row,
        Versions::Retained(retention) if *sequence > retention.horizon => return Taken::Row,
        Versions::Retained(retention) => retention.horizon,
        Versions::Written { since } if sequence <= since => return Taken::Skip,
        Versions::Visible { .. } | Versions::Written { .. } => plan.upto,
    };
    if *sequence > upto {
        return Taken::Skip;
    }
    let is_written = matches!(versions, Versions::Written { .. });
    if plan.rules.appends(*sequence) && !is_written {
        *reached = Some(plan.rules.position(key, *sequence));
        return Taken::Row;
    }

    let is_first = current.key.as_ref() != Some(key);
    if !is_first && !current.is_open {
        return Taken::Skip;
    }
    if is_first {
        current.key = Some(key.clone());
        *reached = Some(plan.rules.position(key, *sequence));
    }
    let newer = std::mem::replace(&mut current.sequence, *sequence);
    current.is_open = op == Op::Put && plan.folds();

    let is_row = match (op, versions) {
        (Op::Put, _) | (_, Versions::Written { .. }) if is_first => true,
        (Op::Put, Versions::Retained(retention)) => retention.has_between(key, *sequence, newer),
        (Op::Put, _) => false,
        (Op::Delete, Versions::Retained(retention)) => retention.has_older(key, *sequence),
        (Op::Delete, Versions::Visible { include_deleted }) => *include_deleted && is_first,
        (Op::Delete, Versions::All | Versions::Written { .. }) => true,
    };
    match (is_row, op) {
        (true, _) => Taken::Row,
        (false, Op::Put) => Taken::Fold,
        (false, Op::Delete) => Taken::Skip,
    }
}

/// Builds each row from the newest non-NULL value of each column.
fn fold(
    batches: &[&RecordBatch],
    picked: &Picked,
    columns: &[usize],
    schema: &SchemaRef,
) -> Result<RecordBatch, ArrowError> {
    let ends = picked.rows.iter().skip(1).copied().chain([picked.versions.len()]);
    let rows: Vec<&[(usize, usize)]> =
        picked.rows.iter().zip(ends).map(|(start, end)| &picked.versions[*start..end]).collect();
    let folded = columns.iter().map(|at| {
        let has_value = |version: &&(usize, usize)| !batches[version.0].column(*at).is_null(version.1);
        let newest = |versions: &&[(usize, usize)]| *versions.iter().find(has_value).unwrap_or(&versions[0]);
        let picked: Vec<(usize, usize)> = rows.iter().map(newest).collect();
        let arrays: Vec<&dyn Array> = batches.iter().map(|batch| batch.column(*at).as_ref()).collect();
        interleave(&arrays, &picked)
    });
    batch(schema.clone(), folded.collect::<Result<_, _>>()?, rows.len())
}

/// The number of leading rows that fit in `room` bytes.
pub(super) fn fitting(rows: &Rows, room: usize) -> usize {
    if rows.bytes() <= room {
        return rows.len();
    }
    // Binary search: `least` rows fit, and `most` do not.
    let (mut least, mut most) = (0, rows.len());
    while most - least > 1 {
        let middle = (least + most) / 2;
        match super::rows::cell_bytes(&rows.batch.slice(0, middle)) <= room {
            true => least = middle,
            false => most = middle,
        }
    }
    least
}

/// The error for a batch that Arrow cannot build, such as one with over 2 GiB of strings.
pub(crate) fn uncomputable(err: ArrowError) -> Error {
    Error::Io { kind: IoKind::Other, message: format!("merge rows: {err}") }
}
