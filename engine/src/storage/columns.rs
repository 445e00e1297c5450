//! Pages of columns: what a query gets, which needs neither the keys of the rows nor their versions.
//!
//! Where a file has a stretch of rows for itself, of which each comes out as it is, only the columns are decoded
//! ([`Stretch`]). What is between such stretches is [merged](Merge), or [replayed](replay) from an earlier merge.
//!
//! Files of different times mostly have keys of the same hosts, say, and so none would have a stretch for itself. A reader that
//! does not mind the [order](ReadOrder) gets the rows in slices of time, each of which has few files.

use std::sync::Arc;

use arrow::array::RecordBatch;

use super::memtable::Memtable;
use super::merge::{Limit, Merge, Page};
use super::rows::{Rows, cell_bytes};
use super::scan::{Plan, Scan};
use super::sst::{Block, Sst, Stretch, replay};
use super::version::Version;
use crate::error::Result;
use crate::types::{Condition, Key, Position, Predicate, ReadOrder, Sequence, Value};

/// Blocks that a stretch has at least, unless its file ends with it: to end one costs the other sources a new beginning.
const LEAST_BLOCKS: usize = 4;

/// Batches that overlapping files must fill, and a page must have room for, before the order of their merge is worth recording.
const REPLAY_BATCHES: usize = 4;

/// Some rows, and where to go on.
#[derive(Debug, Default)]
pub struct ColumnPage {
    /// The columns that were asked for; possibly no rows although more follow.
    pub batches: Vec<RecordBatch>,
    /// Rows in them.
    pub rows: usize,
    /// The next page is behind this; none: that was all.
    pub next: Option<Position>,
    /// The order to ask the next page in.
    pub order: ReadOrder,
}

/// How to go on.
enum Way {
    /// These rows come next, as they are. `is_enough` for a page.
    Stretch { stretch: Stretch, is_enough: bool },
    /// Sources are merged, up to a key or, without one, as far as the page goes.
    Merge(Option<Key>),
}

/// A page that is being made.
struct Paper {
    page: ColumnPage,
    /// What it still has room for.
    left: Limit,
}

impl Version {
    /// What `scan` asks for, up to `limit`, in batches of about `batch_rows`. There are no tombstones among the rows.
    pub async fn columns(&self, scan: &Scan, order: ReadOrder, batch_rows: usize, limit: Limit) -> Result<ColumnPage> {
        // Before the first key.
        let start = Position { key: Key::default(), sequence: Sequence(u64::MAX) };
        let slice_from = |first: i64| -> Result<(i64, i64)> {
            if self.schema().time_index().is_none() {
                return Ok((first, i64::MAX));
            }
            Ok(self.slice(first, &Plan::new(&Scan { after: None, ..scan.clone() }, &self.rules, batch_rows)?))
        };
        let mut slice = match order {
            ReadOrder::Keys => (i64::MIN, i64::MAX),
            ReadOrder::Slices => slice_from(i64::MIN)?,
            ReadOrder::Within(first, last) => (first, last),
        };
        let mut paper = Paper { page: ColumnPage::default(), left: limit };
        let mut after = scan.after.clone();
        loop {
            let mut predicates = scan.predicates.clone();
            predicates.extend(self.on_time(slice));
            let scan = Scan { predicates, after, include_deleted: false, ..scan.clone() };
            self.read_slice(&mut paper, scan, batch_rows, limit).await?;
            if paper.page.next.is_none() && slice.1 < i64::MAX {
                slice = slice_from(slice.1 + 1)?;
                paper.page.next = Some(start.clone());
                if paper.has_room(limit) {
                    after = Some(start.clone());
                    continue;
                }
            }
            if order != ReadOrder::Keys {
                paper.page.order = ReadOrder::Within(slice.0, slice.1);
            }
            return Ok(paper.page);
        }
    }

    /// The times from `first` to one that no source has rows on both sides of. There is a batch of rows for `plan` in it, or more, if
    /// there are so many: a slice has its price.
    fn slice(&self, first: i64, plan: &Plan) -> (i64, i64) {
        let ssts = self.ssts.values().filter(|sst| sst.is_wanted(plan));
        let in_files = ssts.map(|sst| (sst.meta().first_time, sst.meta().last_time, sst.rows_in(&plan.range)));
        let in_memory = self.memtables().filter_map(|memtable| {
            let (first, last) = memtable.times()?;
            Some((first, last, memtable.rows()))
        });
        let mut sources: Vec<_> = in_files.chain(in_memory).filter(|(_, last, _)| *last >= first).collect();
        sources.sort_unstable();
        let (mut end, mut rows) = (first, 0);
        for (from, to, more) in sources {
            if rows >= plan.batch_rows && from > end {
                return (first, from - 1);
            }
            (end, rows) = (end.max(to), rows + more);
        }
        (first, i64::MAX)
    }

    /// The conditions that the times from `first` to `last` meet.
    fn on_time(&self, (first, last): (i64, i64)) -> impl Iterator<Item = Predicate> {
        let schema = self.schema();
        let name = schema.time_index().map(|at| schema.columns()[at].name.clone());
        let from = (first > i64::MIN).then_some(Condition::GtEq(Value::Timestamp(first)));
        let to = (last < i64::MAX).then_some(Condition::LtEq(Value::Timestamp(last)));
        name.into_iter().flat_map(move |column| {
            let conditions = [from.clone(), to.clone()].into_iter().flatten();
            conditions.map(move |condition| Predicate { column: column.clone(), condition })
        })
    }

    /// Adds what `rest` asks for to a page, which may have rows already, up to its `next`.
    async fn read_slice(&self, paper: &mut Paper, mut rest: Scan, batch_rows: usize, limit: Limit) -> Result<()> {
        loop {
            let mut plan = Plan::new(&rest, &self.rules, batch_rows)?;
            let below = match self.way(&plan, limit)? {
                Way::Stretch { stretch, is_enough } => {
                    let scan = stretch.needed(&rest, &self.rules);
                    let is_through = paper.read(&stretch, &Plan::without_keys(&scan, &self.rules, batch_rows)?).await?;
                    match paper.page.next.clone() {
                        Some(next) if is_through => {
                            rest.after = Some(next);
                            if !is_enough && paper.has_room(limit) {
                                continue;
                            }
                            if self.is_over(&Plan::new(&rest, &self.rules, batch_rows)?) {
                                paper.page.next = None;
                            }
                            return Ok(());
                        }
                        Some(_) => return Ok(()),
                        // Not even the first rows fit: one by one some will.
                        None => None,
                    }
                }
                Way::Merge(below) => below,
            };
            below.iter().for_each(|key| plan.end_before(key));
            let memtables: Vec<_> = self.memtables().filter(|one| plan.can_be_in(one.times())).cloned().collect();
            if !self.replay_files(paper, &rest, &plan, &memtables).await? {
                let merge = Merge::new(plan, memtables, self.ssts.values().cloned());
                let merged = merge.rest_of_page(paper.left, paper.page.next.take()).await?;
                paper.add(merged);
            }
            let is_through = paper.page.next.is_none();
            let Some(key) = below.filter(|_| is_through) else { return Ok(()) };
            paper.page.next = Some(Position { key, sequence: Sequence(u64::MAX) });
            if !paper.has_room(limit) {
                return Ok(());
            }
            rest.after = paper.page.next.clone();
        }
    }

    /// Adds what the merge for `plan` would add to the page, without a merge. False: nothing was added, and the merge is needed.
    async fn replay_files(
        &self,
        paper: &mut Paper,
        scan: &Scan,
        plan: &Plan,
        memtables: &[Arc<Memtable>],
    ) -> Result<bool> {
        let (most, least) = (paper.left.rows.min(paper.left.taken), plan.batch_rows.saturating_mul(REPLAY_BATCHES));
        let ssts: Vec<&Arc<Sst>> = self.ssts.values().filter(|sst| sst.is_wanted(plan)).collect();
        let is_in_range =
            |memtable: &Arc<Memtable>| memtable.keys().is_some_and(|(first, last)| plan.range.meets(&first, &last));
        // Each file counts at least one block, however narrow the range is.
        let beyond_a_block = |sst: &&Arc<Sst>| sst.rows_in(&plan.range).saturating_sub(sst.block_rows());
        if ssts.len() < 2
            || most < least
            || ssts.iter().map(beyond_a_block).sum::<usize>() < least
            || memtables.iter().any(is_in_range)
        {
            return Ok(false);
        }
        let mut without_keys = Plan::without_keys(scan, &self.rules, plan.batch_rows)?;
        without_keys.range = plan.range.clone();
        let Some(replayed) = replay(&ssts, &without_keys, most, paper.left.bytes).await? else { return Ok(false) };
        let (rows, bytes) =
            (replayed.batches.iter().map(RecordBatch::num_rows).sum(), replayed.batches.iter().map(cell_bytes).sum());
        if bytes > paper.left.bytes {
            return Ok(false);
        }
        paper.take(rows, bytes, replayed.taken);
        paper.page.next = replayed.next.map(|key| Position { key, sequence: Sequence(u64::MAX) });
        paper.page.rows += rows;
        paper.page.batches.extend(replayed.batches);
        Ok(true)
    }

    /// Whether no source has anything for `plan`, so that nobody needs to ask for an empty page.
    fn is_over(&self, plan: &Plan) -> bool {
        let is_behind = |memtable: &Arc<Memtable>| memtable.keys().is_none_or(|(_, last)| last < plan.range.from);
        !self.ssts.values().any(|sst| sst.is_wanted(plan)) && self.memtables().all(is_behind)
    }

    /// How to read what `plan` asks for from its beginning on, if a page has `limit`.
    fn way(&self, plan: &Plan, limit: Limit) -> Result<Way> {
        let from = &plan.range.from;
        let ssts: Vec<&Arc<Sst>> = self.ssts.values().filter(|sst| sst.is_wanted(plan)).collect();
        let mut next: Option<(&Arc<Sst>, Block)> = None;
        for sst in &ssts {
            let Some(block) = sst.blocks(from)?.next() else { continue };
            if next.as_ref().is_none_or(|(_, least)| block.first < least.first) {
                next = Some((sst, block));
            }
        }
        let Some((sst, first)) = next.filter(|(_, first)| first.rows <= limit.rows) else {
            return Ok(Way::Merge(None));
        };
        let memtables: Vec<_> = self.memtables().filter(|memtable| plan.can_be_in(memtable.times())).collect();
        let is_alone = |block: &Block| {
            !memtables.iter().any(|memtable| memtable.has_any(block.first, block.last))
                && !ssts.iter().any(|other| !Arc::ptr_eq(other, sst) && other.may_have(block.first, block.last))
        };
        let mut stretch = Stretch::new(sst.clone());
        let (mut begin, mut is_enough, mut passed) = (None, false, 0);
        for block in sst.blocks(from)? {
            // A row group that is read in two pages is begun twice.
            let rows = if block.starts_group() { block.group_rows } else { block.rows };
            is_enough = stretch.rows > 0 && stretch.rows + rows > limit.taken;
            if is_enough {
                break;
            }
            if sst.is_plain(&block, plan) && is_alone(&block) {
                begin.get_or_insert(block.first);
                stretch.push(&block, plan)?;
                continue;
            }
            if stretch.blocks >= LEAST_BLOCKS {
                break;
            }
            (begin, stretch, passed) = (None, Stretch::new(sst.clone()), passed + block.rows);
            if passed >= limit.taken || !plan.range.meets(block.first, block.last) {
                break;
            }
        }
        let Some(begin) = begin else { return Ok(Way::Merge(None)) };
        // Before it there may be other blocks, the end of one, or rows in memory.
        let is_next = *begin == *from
            || *begin == *first.first
                && !ssts.iter().any(|sst| sst.meta().first_key < *from)
                && !memtables.iter().any(|memtable| memtable.has_any(from, begin));
        Ok(match is_next {
            true => Way::Stretch { stretch, is_enough },
            false => Way::Merge(Some(begin.clone())),
        })
    }
}

impl Paper {
    /// Takes the rows of `stretch`; false: not all of them fit. Without a position behind it, it has none of them.
    async fn read(&mut self, stretch: &Stretch, plan: &Plan) -> Result<bool> {
        let mut pieces = stretch.read(plan)?;
        while let Some(piece) = pieces.next().await? {
            let (rows, bytes) = (piece.batch.num_rows(), cell_bytes(&piece.batch));
            if rows > self.left.rows || bytes > self.left.bytes {
                return Ok(false);
            }
            self.page.next = Some(piece.next);
            self.page.rows += rows;
            self.page.batches.extend((rows > 0).then_some(piece.batch));
            self.take(rows, bytes, piece.taken);
        }
        self.page.next = Some(stretch.end()?);
        Ok(true)
    }

    fn add(&mut self, merged: Page) {
        self.take(merged.rows, merged.batches.iter().map(Rows::bytes).sum(), merged.taken);
        self.page.next = merged.next;
        self.page.rows += merged.rows;
        self.page.batches.extend(merged.batches.into_iter().map(|rows| rows.batch));
    }

    /// Whether less than half of `limit` is used up: a block that does not fit any more is read in vain.
    fn has_room(&self, limit: Limit) -> bool {
        let Limit { rows, bytes, taken } = self.left;
        rows > limit.rows / 2 && bytes > limit.bytes / 2 && taken > limit.taken / 2
    }

    fn take(&mut self, rows: usize, bytes: usize, taken: usize) {
        let Limit { rows: a, bytes: b, taken: c } = &mut self.left;
        (*a, *b, *c) = (a.saturating_sub(rows), b.saturating_sub(bytes), c.saturating_sub(taken));
    }
}
