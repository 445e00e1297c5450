//! Fills a large join by a merge sort.
//!
//! If a side is not read in the order of the join key, each of its batches looks up rows all over the other side. The
//! fill then takes quadratic time. Instead such batches are stored in sorted chunks, without lookups. A chunk is a
//! hidden row, keyed by its first join key and its number. At the end of the fill, each `Settle` entry merges the first
//! chunks of one side. It joins the changes that precede all other chunks, and stores the rest again.
//!
//! The changes of a key keep their order, because the rest of a chunk keeps the chunk's number. Once a side has chunks,
//! all its later changes are stored too, unless the merge has passed their key.

use serde::{Deserialize, Serialize};

use super::join::Join;
use super::{Output, PAGE_ROWS};
use crate::types::Key;
use crate::view::entry::{ENTRY_BYTES, Item, chunks, decode_chunk, encode_chunk};
use crate::view::order::sorted;
use crate::view::{Backlog, Effect, Notes, Ranges, Stop};

/// The parts of the right and the left side's chunks. The right side is merged first, so that few left rows are padded
/// in vain.
const PARTS: [u8; 2] = [5, 6];
/// The most changes in a chunk. Each entry stores about half a chunk of each batch again.
const CHUNK_CHANGES: usize = 128;

/// The chunks of a join that wait for the end of its fill.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Unpaired {
    /// The number of chunks that batches have stored. It is the number of the next one.
    pub stored: u64,
    /// The number of those that are left.
    pub chunks: u64,
    /// For each of [`PARTS`]: the number of changes that its side got during the fill.
    changes: [u64; 2],
    /// For each of [`PARTS`] that has chunks: no chunk precedes this place.
    from: [Option<Place>; 2],
    /// The merge has left pairs in the backlog's chunks below this number.
    backlog_end: u64,
}

/// The first join key of a chunk, and its number. The default precedes all chunks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Place {
    key: Vec<u8>,
    number: Vec<u8>,
}

impl Unpaired {
    /// Whether the pairs of some stored change are not written yet.
    pub(crate) fn is_open(&self, backlog: &Backlog) -> bool {
        self.chunks > 0 || backlog.settled < self.backlog_end
    }
}

impl Join<'_> {
    /// Joins the changes of a batch of the fill, or stores them for the merge.
    pub(super) async fn absorb(
        &self,
        items: &[Item<'_>],
        notes: &Notes,
        stored: &dyn Ranges,
        effect: &mut Effect,
    ) -> Result<(), Stop> {
        let Some(first) = items.first() else { return Ok(()) };
        let side = usize::from(self.is_left(first)?);
        effect.unpaired.changes[side] += items.len() as u64;
        let from = &mut effect.unpaired.from[side];
        // Lookups in a small side cost less than the chunks.
        if notes.is_large && effect.unpaired.changes[1 - side] > notes.limit {
            *from = Some(Place::default());
        }
        let is_passed = |(key, _): &Item| from.as_ref().is_none_or(|from| *key < &from.key[..]);
        let (now, later) = items.split_at(items.partition_point(is_passed));

        if !later.is_empty() {
            let mut output = Output::new(self.keyed, Vec::new());
            for chunk in chunks(later, CHUNK_CHANGES) {
                let number = effect.unpaired.stored.to_be_bytes();
                output.set(chunk[0].0, PARTS[side], &number, Some(&encode_chunk(chunk)));
                effect.unpaired.stored += 1;
                effect.unpaired.chunks += 1;
            }
            output.finish(effect)?;
        }
        self.apply(now, notes.limit, stored, effect).await
    }

    /// Merges the first chunks of one side. It changes at most `limit` pairs, and adds the rest to the backlog.
    pub(in crate::view) async fn merge(
        &self,
        limit: u64,
        stored: &dyn Ranges,
        effect: &mut Effect,
    ) -> Result<(), Stop> {
        let unreadable = || self.keyed.layout.unreadable(&Key::default());
        let side = usize::from(effect.unpaired.from[0].is_none());
        let from = effect.unpaired.from[side].take().ok_or_else(unreadable)?;
        let (mut taken, next) = self.first_chunks(PARTS[side], &from, limit.div_ceil(2), stored).await?;
        taken.sort_unstable();

        let mut items = Vec::new();
        let mut output = Output::new(self.keyed, Vec::new());
        for (number, chunk) in &taken {
            let chunk = decode_chunk(chunk).ok_or_else(unreadable)?;
            let is_due =
                |(key, _): &Item| next.as_ref().is_none_or(|next| (*key, number) < (&next.key[..], &next.number));
            let (due, rest) = chunk.split_at(chunk.partition_point(is_due));
            items.extend_from_slice(due);
            output.set(chunk[0].0, PARTS[side], number, None);
            match rest.first() {
                Some((key, _)) => output.set(key, PARTS[side], number, Some(&encode_chunk(rest))),
                None => effect.unpaired.chunks -= 1,
            }
        }
        output.finish(effect)?;
        effect.unpaired.from[side] = next;

        self.apply(&sorted(&items), limit, stored, effect).await?;
        effect.unpaired.backlog_end = effect.backlog.stored;
        Ok(())
    }

    /// The numbers and the bytes of the chunks with about the first `most` changes, and the place of the next chunk.
    async fn first_chunks(
        &self,
        part: u8,
        from: &Place,
        most: u64,
        stored: &dyn Ranges,
    ) -> Result<(Vec<(Vec<u8>, Vec<u8>)>, Option<Place>), Stop> {
        let layout = &self.keyed.layout;
        let mut range = layout.ranges(&[&[]], part).remove(0);
        if *from != Place::default() {
            range.start = layout.row_key(&from.key, part, &from.number);
        }
        let mut scan = stored.scan(vec![range.clone()], PAGE_ROWS / 8)?;
        let (mut taken, mut changes, mut bytes) = (Vec::new(), 0, 0);
        while let Some((number, chunk)) = scan.next_below(&range.end).await? {
            let (count, key): (u64, &[u8]) =
                postcard::from_bytes(chunk).map_err(|_| layout.unreadable(&range.start))?;
            if changes >= most.max(1) || bytes >= ENTRY_BYTES / 2 {
                return Ok((taken, Some(Place { key: key.to_vec(), number: number.to_vec() })));
            }
            changes += count;
            bytes += chunk.len();
            taken.push((number.to_vec(), chunk.to_vec()));
        }
        Ok((taken, None))
    }
}
