//! Paged reads for queries, which need neither row keys nor sequences.
//!
//! Where the rows of one file need no merge, only the selected columns are decoded ([`Stretch`]). The rows between such
//! stretches are [merged](Merge), or [replayed](replay) from an earlier merge.
//!
//! Files of different times usually overlap in their keys, which would leave no stretches. So a reader that accepts any
//! [order](ReadOrder) gets the rows in *slices* of time, each of which has few files.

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

/// Minimum blocks of a stretch, except at the end of a file. After each stretch the other inputs must seek again.
const LEAST_BLOCKS: usize = 4;

/// A merge order is recorded only if the files fill this many batches and the page has room for them.
const REPLAY_BATCHES: usize = 4;

/// A page of rows, without keys.
#[derive(Debug, Default)]
pub struct ColumnPage {
    /// The selected columns. A page can be empty although more follow.
    pub batches: Vec<RecordBatch>,
    /// Total rows in `batches`.
    pub rows: usize,
    /// The next page starts after this position. `None` on the last page.
    pub next: Option<Position>,
    /// The order to request the next page with.
    pub order: ReadOrder,
}

/// How to read the next rows.
enum Way {
    /// Read them without a merge. `is_enough` means that they fill a page.
    Stretch { stretch: Stretch, is_enough: bool },
    /// Merge the inputs up to this key, or else until the page is full.
    Merge(Option<Key>),
}

/// A page under construction.
struct Paper {
    page: ColumnPage,
    /// The remaining room.
    left: Limit,
}

impl Version {
    /// Reads one page of `scan`, in batches of about `batch_rows`. It never returns tombstones.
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
            ReadOrder::Ascending | ReadOrder::Descending => unreachable!("`Version::ordered` reads such a page"),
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

    /// The time slice that starts at `first`. No input spans its end. Each slice has a fixed cost, so it grows until it
    /// holds a batch of rows.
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

    /// The predicates that select a time slice.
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

    /// Adds the rows of `rest` to the page while they fit, and sets the page's `next`.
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
                        // Not even the first batch fits. A merge can add single rows.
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

    /// Adds rows in a recorded merge order. Returns false, and adds nothing, if they need a real merge.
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
            || plan.is_lookup()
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

    /// Whether `plan` has no rows left. This saves the reader a request for an empty page.
    fn is_over(&self, plan: &Plan) -> bool {
        let is_behind = |memtable: &Arc<Memtable>| memtable.keys().is_none_or(|(_, last)| last < plan.range.from);
        !self.ssts.values().any(|sst| sst.is_wanted(plan)) && self.memtables().all(is_behind)
    }

    /// Chooses how to read the first rows of `plan`.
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

        // In the file with the next block, find consecutive blocks that no other input overlaps.
        let memtables: Vec<_> = self.memtables().filter(|memtable| plan.can_be_in(memtable.times())).collect();
        let is_alone = |block: &Block| {
            !memtables.iter().any(|memtable| memtable.has_any(block.first, block.last))
                && !ssts.iter().any(|other| !Arc::ptr_eq(other, sst) && other.may_have(block.first, block.last))
        };
        let mut stretch = Stretch::new(sst.clone());
        let (mut begin, mut is_enough, mut passed) = (None, false, 0);
        for block in sst.blocks(from)? {
            // A row group that is split between two pages is fetched twice.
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
        // Other blocks, the rest of a block, or rows in memory may precede the stretch. Those are merged first.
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
    /// Adds the rows of `stretch`, and returns whether all fit. The page's `next` moves only past added rows.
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

    /// Whether over half of `limit` is left. With less, the next block might be decoded and then not fit.
    fn has_room(&self, limit: Limit) -> bool {
        let Limit { rows, bytes, taken } = self.left;
        rows > limit.rows / 2 && bytes > limit.bytes / 2 && taken > limit.taken / 2
    }

    fn take(&mut self, rows: usize, bytes: usize, taken: usize) {
        let Limit { rows: a, bytes: b, taken: c } = &mut self.left;
        (*a, *b, *c) = (a.saturating_sub(rows), b.saturating_sub(bytes), c.saturating_sub(taken));
    }
}
