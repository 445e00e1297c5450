//! Fills a view with many groups by a merge sort.
//!
//! If each large batch were folded, it would read and write most of the view again. Instead its changes are stored in
//! sorted chunks, without lookups. A chunk is a row of part 2, keyed by its first group. At the end of the fill, each
//! `Settle` entry merges the first chunks. It folds the groups that no later chunk can have, and stores the rest again.
//!
//! A small batch is stored too where it meets the deferred groups. Otherwise it could retract a row that is not folded
//! yet.
//!
//! A view with MIN, MAX or DISTINCT cannot defer its batches.
//!
//! The merge writes each part of the view in key order, and a flush of such bulk writes gives each part its own file.
//! The files of successive flushes then do not overlap, so compaction rarely rewrites them.

use arrow::array::RecordBatch;
use bytes::Bytes;

use super::{Fold, SLICE_ENTRIES, Touched};
use crate::error::Result;
use crate::types::Key;
use crate::view::builder::Builder;
use crate::view::entry::{ENTRY_BYTES, Item, chunks, decode_chunk, encode_chunk, encoded};
use crate::view::group::Partial;
use crate::view::order::sorted;
use crate::view::{Broken, Effect, Ranges, Stop};

const CHUNKS: u8 = 2;
/// The most groups in a chunk. Each entry stores about half a chunk of each batch again.
const CHUNK_GROUPS: usize = 64;

impl Fold {
    /// Whether changes can be deferred. DISTINCT, MIN and MAX need part 2 for their values.
    pub(in crate::view) fn can_defer(&self) -> bool {
        self.lists.is_empty() && !self.is_global()
    }

    /// Applies a delta to a view that is being filled.
    pub(in crate::view) async fn defer(
        &self,
        delta: &RecordBatch,
        is_large: bool,
        stored: &dyn Ranges,
        effect: &mut Effect,
    ) -> Result<(), Stop> {
        let groups = self.layout.groups_of(delta);
        let items = self.layout.items(&groups, delta)?;
        let Some(((first, _), (last, _))) = items.first().zip(items.last()) else { return Ok(()) };
        let (from, to) = effect.backlog.groups.get_or_insert_with(|| (owned(first), owned(last)));
        if is_large {
            *from = owned(first).min(from.clone());
            *to = owned(last).max(to.clone());
        }

        let start = items.partition_point(|(group, _)| *group < &from.0[..]);
        let end = items.partition_point(|(group, _)| *group <= &to.0[..]);
        self.store(&items[start..end], effect)?;
        self.fold_items(&[&items[..start], &items[end..]].concat(), stored, effect).await
    }

    /// Merges the first chunks, which have about `limit` changes.
    pub(in crate::view) async fn settle(
        &self,
        limit: u64,
        stored: &dyn Ranges,
        effect: &mut Effect,
    ) -> Result<(), Stop> {
        let unreadable = || self.layout.unreadable(&Key::default());
        let (from, to) = effect.backlog.groups.take().ok_or_else(unreadable)?;
        let end = self.layout.ranges(&[&to.0], CHUNKS).remove(0).end;
        let mut scan = stored.scan(vec![self.layout.row_key(&from.0, CHUNKS, &[])..end.clone()], 256)?;

        // Take all chunks that start at `from`, so that each entry completes a group.
        let mut taken: Vec<(Vec<u8>, Vec<u8>)> = Vec::new();
        let (mut changes, mut bytes) = (0, 0);
        while let Some((id, chunk)) = scan.next_below(&end).await? {
            let (count, first): (u64, &[u8]) = postcard::from_bytes(chunk).map_err(|_| unreadable())?;
            if (changes >= limit || bytes >= ENTRY_BYTES) && first > &from.0[..] {
                effect.backlog.groups = Some((owned(first), to));
                break;
            }
            changes += count;
            bytes += chunk.len();
            taken.push((id.to_vec(), chunk.to_vec()));
        }

        let mut items = Vec::with_capacity(changes as usize);
        let mut firsts = Vec::new();
        let mut deleted = Builder::with_capacity(taken.len());
        for (row, (id, chunk)) in (0..).zip(&taken) {
            let chunk = decode_chunk(chunk).ok_or_else(unreadable)?;
            firsts.push(chunk[0].0);
            items.extend(chunk);
            deleted.set(row, CHUNKS, id, None);
        }
        effect.writes.push(deleted.finish(&self.shape, &self.layout.decode(firsts)?, &[]));
        effect.backlog.settled += taken.len() as u64;

        let items = sorted(&items);
        let is_complete =
            |(group, _): &Item| effect.backlog.groups.as_ref().is_none_or(|(next, _)| *group < &next.0[..]);
        let (complete, rest) = items.split_at(items.partition_point(is_complete));
        let rest = rest.chunk_by(|a, b| a.0 == b.0).map(|same| Ok((same[0].0, encoded(&self.sum(same)?))));
        let rest = rest.collect::<Result<Vec<_>>>()?;
        self.store(&rest.iter().map(|(group, change)| (*group, &change[..])).collect::<Vec<_>>(), effect)?;
        self.fold_items(complete, stored, effect).await
    }

    fn store(&self, items: &[Item<'_>], effect: &mut Effect) -> Result<()> {
        let mut firsts = Vec::new();
        let mut rows = Builder::with_capacity(items.len().div_ceil(CHUNK_GROUPS));
        for (row, chunk) in (0..).zip(chunks(items, CHUNK_GROUPS)) {
            firsts.push(chunk[0].0);
            rows.set(row, CHUNKS, &effect.backlog.add(), Some(&encode_chunk(chunk)));
        }
        effect.writes.push(rows.finish(&self.shape, &self.layout.decode(firsts)?, &[]));
        Ok(())
    }

    /// Folds sorted changes. All changes of a group are added first, because their order is lost.
    async fn fold_items(&self, items: &[Item<'_>], stored: &dyn Ranges, effect: &mut Effect) -> Result<(), Stop> {
        let by_group: Vec<&[Item]> = items.chunk_by(|a, b| a.0 == b.0).collect();
        for slice in by_group.chunks(SLICE_ENTRIES) {
            let keys: Vec<Key> = slice.iter().map(|same| owned(same[0].0)).collect();
            let cells = self.layout.decode(slice.iter().map(|same| same[0].0).collect())?;
            let mut touched = Vec::with_capacity(slice.len());
            for ((row, same), key) in (0..).zip(slice).zip(&keys) {
                touched.push(Touched { row, key, partial: self.sum(same)?, old: None, lists: Vec::new() });
            }
            self.apply_slice(&cells, touched, stored, Broken::Hidden, effect).await?;
        }
        Ok(())
    }

    fn sum(&self, same: &[Item<'_>]) -> Result<Partial> {
        let read = |(group, change): &Item| {
            self.calls.read_partial(change).ok_or_else(|| self.layout.unreadable(&owned(group)))
        };
        let mut sum = read(&same[0])?;
        for item in &same[1..] {
            sum.merge(&read(item)?);
        }
        Ok(sum)
    }
}

fn owned(group: &[u8]) -> Key {
    Key(Bytes::copy_from_slice(group))
}
