//! Pages in ascending or descending key order, for a reader that stops early.
//!
//! The merge only runs forward. So the keys are read in *windows*, from one end of the range. A window has few blocks
//! of each file, which lets it use the cache. A descending page reverses each window. The windows double until the page
//! is full.

use std::collections::VecDeque;

use super::merge::{Limit, Merge, Page, fitting, uncomputable};
use super::rows::{Rows, gather};
use super::scan::{Plan, Scan};
use super::version::Version;
use crate::error::Result;
use crate::types::{Key, MergeMode, Op, Position, Sequence, encode_keys};

/// The rows of a window that are nearest to the reader's end.
struct Window {
    /// Nearest first. The rows of each batch ascend.
    batches: VecDeque<Rows>,
    /// False if it has further rows, for which the page has no room.
    is_complete: bool,
    /// Versions examined.
    taken: usize,
}

impl Version {
    /// One page of `scan`. If `is_descending`, it has the rows *before* `scan.after`, the last one first.
    pub async fn ordered(&self, scan: &Scan, is_descending: bool, batch_rows: usize, limit: Limit) -> Result<Page> {
        let mut page = Page { batches: Vec::new(), rows: 0, taken: 0, next: scan.after.clone() };
        let mut room = limit;
        let mut window_rows = limit.rows.max(1);
        loop {
            let (plan, boundary) =
                self.next_window(scan, page.next.as_ref(), is_descending, window_rows, batch_rows)?;
            let merge = Merge::new(plan, self.memtables().cloned(), self.ssts.values().cloned());
            let window = match is_descending {
                true => Window::last(merge, page.next.as_ref(), room).await?,
                false => Window::first(merge, room).await?,
            };
            page.taken += window.taken;

            let mut is_complete = window.is_complete;
            for rows in window.batches {
                let count = rows.len();
                let rows = nearest(&rows, is_descending, room, page.rows == 0)?;
                let added = rows.len();
                (room.rows, room.bytes) = (room.rows.saturating_sub(added), room.bytes.saturating_sub(rows.bytes()));
                page.rows += added;
                page.batches.extend((added > 0).then_some(rows));
                if added < count {
                    is_complete = false;
                    break;
                }
            }
            if !is_complete {
                let last = page.batches.last().expect("the first row always fits");
                page.next = Some(self.past(&last.keys[last.len() - 1], last.sequences[last.len() - 1], is_descending));
                return Ok(page);
            }

            page.next = boundary.map(|key| Position { key, sequence: Sequence(u64::MAX) });
            if page.next.is_none() || room.rows == 0 || page.taken >= limit.taken {
                return Ok(page);
            }
            window_rows = window_rows.saturating_mul(2).min(limit.taken.max(1));
        }
    }

    /// The rows of `scan` for a page of index `entries`, in their order. The entries' columns are the row key. If the
    /// rows exceed `bytes`, the page ends at an earlier entry.
    pub async fn rows_of_entries(
        &self,
        entries: Page,
        mut scan: Scan,
        is_descending: bool,
        batch_rows: usize,
        bytes: usize,
    ) -> Result<Page> {
        let columns: Vec<usize> = (0..self.schema().key().len()).collect();
        let mut keys: Vec<Key> = entries.batches.iter().flat_map(|rows| encode_keys(&rows.batch, &columns)).collect();
        let mut next = entries.next;
        let found = loop {
            let mut only = keys.clone();
            only.sort_unstable();
            scan.only = Some(only.into());
            let found =
                self.scan(&scan, batch_rows)?.page(Limit { rows: usize::MAX, bytes, taken: usize::MAX }).await?;
            if found.next.is_none() {
                break found;
            }

            assert!(keys.len() > 1, "the first row always fits");
            keys.truncate(found.rows.clamp(1, keys.len() / 2));
            let last = entries.batches.iter().flat_map(|rows| &rows.keys).nth(keys.len() - 1);
            let sequence = if is_descending { Sequence(u64::MAX) } else { Sequence(0) };
            next = last.map(|key| Position { key: key.clone(), sequence });
        };

        // The scan's conditions may have rejected some of the keys.
        let place = |key: &Key| {
            let batch = found.batches.partition_point(|rows| rows.keys.last() < Some(key));
            Some((batch, found.batches.get(batch)?.keys.binary_search(key).ok()?))
        };
        let places: Vec<(usize, usize)> = keys.iter().filter_map(place).collect();
        let mut page = Page { batches: Vec::new(), rows: places.len(), taken: entries.taken + found.taken, next };
        if let Some(first) = found.batches.first() {
            let batches = Vec::from_iter(found.batches.iter().map(|rows| &rows.batch));
            let all: Vec<usize> = (0..first.batch.num_columns()).collect();
            page.batches.push(Rows {
                batch: gather(&batches, &places, &all, &first.batch.schema()).map_err(uncomputable)?,
                keys: places.iter().map(|(batch, row)| found.batches[*batch].keys[*row].clone()).collect(),
                sequences: places.iter().map(|(batch, row)| found.batches[*batch].sequences[*row]).collect(),
                ops: vec![Op::Put; places.len()],
            });
        }
        Ok(page)
    }

    /// The plan for the window beyond `position` that has about `rows` rows of its densest input. Also returns the key
    /// at which it meets the next window, unless it is the last.
    fn next_window(
        &self,
        scan: &Scan,
        position: Option<&Position>,
        is_descending: bool,
        rows: usize,
        batch_rows: usize,
    ) -> Result<(Plan, Option<Key>)> {
        let after = if is_descending { None } else { position.cloned() };
        let mut plan = Plan::new(&Scan { after, include_deleted: false, ..scan.clone() }, &self.rules, batch_rows)?;
        match position {
            Some(Position { key, sequence: Sequence(u64::MAX) }) if is_descending => plan.end_before(key),
            Some(Position { key, .. }) if is_descending => plan.end_before(&key.next()),
            _ => {}
        }

        let in_memory = self.memtables().filter_map(|memtable| memtable.boundary(&plan.range, rows, is_descending));
        let mut boundaries: Vec<Key> = in_memory.collect();
        for sst in self.ssts.values().filter(|sst| sst.is_wanted(&plan)) {
            boundaries.extend(sst.boundary(&plan.range, rows, is_descending)?);
        }
        let boundary = if is_descending { boundaries.into_iter().max() } else { boundaries.into_iter().min() };
        match &boundary {
            Some(key) if is_descending => plan.range.from = key.clone(),
            Some(key) => plan.end_before(key),
            None => {}
        }
        Ok((plan, boundary))
    }

    /// The position at which a reader resumes after this row.
    fn past(&self, key: &Key, sequence: Sequence, is_descending: bool) -> Position {
        match (is_descending, self.rules.mode()) {
            (false, _) => self.rules.position(key, sequence),
            (true, MergeMode::Append) => Position { key: key.clone(), sequence },
            (true, _) => Position { key: key.clone(), sequence: Sequence(u64::MAX) },
        }
    }
}

impl Window {
    /// Enough of the first rows of `merge` to fill `room`.
    async fn first(mut merge: Merge, room: Limit) -> Result<Window> {
        let mut batches = VecDeque::new();
        let (mut count, mut bytes) = (0, 0);
        while count <= room.rows
            && bytes <= room.bytes
            && let Some(rows) = merge.next().await?
        {
            (count, bytes) = (count + rows.len(), bytes + rows.bytes());
            batches.push_back(rows);
        }
        Ok(Window { batches, is_complete: merge.is_over(), taken: merge.taken() })
    }

    /// Enough of the last rows of `merge` before `position` to fill `room`.
    async fn last(mut merge: Merge, position: Option<&Position>, room: Limit) -> Result<Window> {
        let mut batches: VecDeque<Rows> = VecDeque::new();
        let (mut count, mut bytes, mut is_complete) = (0, 0, true);
        while let Some(mut rows) = merge.next().await? {
            // In append mode, an earlier page may have ended among the rows of one key.
            if let Some(position) = position.filter(|position| rows.keys.last() == Some(&position.key)) {
                let is_before =
                    |row: &usize| rows.keys[*row] < position.key || rows.sequences[*row] > position.sequence;
                rows = rows.slice(0, (0..rows.len()).take_while(is_before).count());
            }
            if rows.is_empty() {
                continue;
            }
            (count, bytes) = (count + rows.len(), bytes + rows.bytes());
            batches.push_front(rows);

            while let Some(farthest) = batches.back()
                && (count - farthest.len() > room.rows || bytes - farthest.bytes() > room.bytes)
            {
                (count, bytes, is_complete) = (count - farthest.len(), bytes - farthest.bytes(), false);
                batches.pop_back();
            }
        }
        Ok(Window { batches, is_complete, taken: merge.taken() })
    }
}

/// As many of the first or the last `rows` as fit in `room`, in the reader's order. A page's first row always fits.
fn nearest(rows: &Rows, is_descending: bool, room: Limit, is_first: bool) -> Result<Rows> {
    let least = usize::from(is_first);
    let count = rows.len().min(room.rows.max(least));
    let rows = match is_descending {
        true => rows.picked(&Vec::from_iter((0..rows.len()).rev().take(count))).map_err(uncomputable)?,
        false => rows.slice(0, count),
    };
    Ok(rows.slice(0, fitting(&rows, room.bytes).max(least)))
}
