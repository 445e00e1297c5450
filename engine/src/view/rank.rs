//! MIN and MAX: keeps all values of a group, so that the next one is known when the best one is retracted.
//!
//! A value is encoded so that the best one is the least. How often it occurs is the sum of two kinds of rows:
//!
//! * A *count row* has one value. Changing it needs a lookup.
//! * A *chunk* has up to [`CHUNK_VALUES`] sorted values of one delta. Writing it needs no lookup, so a fill writes only
//!   chunks. Chunks are ordered by their first values, and their ranges overlap.
//!
//! A retraction always changes a count row, which is negative while its value is still in a chunk. Chunks are
//! *unpacked* into count rows, least first, and each only once:
//!
//! * when the best value is retracted, until no chunk starts below the next one;
//! * [`UNPACKED_PER_RETRACTION`] values for each retraction. Chunks therefore run out before the group does, and no
//!   delta has to clean up after an unbounded number of earlier ones.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Groups;
use super::layout::Layout;
use super::packed::{Packed, Summary};
use crate::error::Result;
use crate::types::Key;

// These constants decide which rows a log entry writes, so they are part of the stored format.
const CHUNK_VALUES: usize = 128;
/// A chunk also ends at this size.
const CHUNK_BYTES: usize = 2_048;
/// Longer values get count rows.
const CHUNKED_VALUE_BYTES: usize = 256;
/// A ready view writes a chunk only for at least this many values.
const LIVE_CHUNK_VALUES: usize = 8;
const UNPACKED_PER_RETRACTION: u64 = 2;
/// The first byte of a chunk's VALUE. Encoded values start with a greater byte. The chunk's first value and its number
/// follow.
const CHUNK: u8 = 0;

/// Maximum number of count rows that are read at once.
const PAGE_ROWS: usize = 1_000;
/// Maximum number of chunks that are read at once.
const PAGE_CHUNKS: u64 = 16;

/// What the state of a group records about the chunks of one call.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Chunks {
    /// Number of chunks that exist.
    stored: u64,
    /// Number of chunks ever written. It makes their keys unique.
    made: u64,
    /// Number of values that retractions have paid for, and that are not unpacked yet.
    due: u64,
    /// Sum of the negative count rows, as a positive number.
    owed: i64,
    /// The VALUE of every chunk is greater. A scan starts here, after the tombstones of unpacked chunks.
    behind: Vec<u8>,
}

/// The rows of one part of a group that a delta changes.
#[derive(Debug, Default)]
pub(super) struct Counts {
    /// The count rows, with their counts before and after the delta.
    pub(super) values: BTreeMap<Vec<u8>, (i64, i64)>,
    /// The chunks in key order, each with its VALUE and its content. None: it is deleted.
    pub(super) chunks: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

/// The stored values of one call in one group.
pub(super) struct Ranking<'a> {
    pub(super) groups: &'a dyn Groups,
    pub(super) layout: &'a Layout,
    pub(super) group: &'a Key,
    pub(super) part: u8,
}

/// Whether a delta's values are written as chunks.
pub(super) fn is_chunked(values: Summary, is_filling: bool) -> bool {
    let least = if is_filling { 1 } else { LIVE_CHUNK_VALUES };
    values.values >= least && values.retracted == 0 && values.longest <= CHUNKED_VALUE_BYTES
}

impl Chunks {
    /// Adds `values` as chunks, and updates `best`.
    pub(super) fn add(&mut self, values: &Packed, best: &mut Option<Vec<u8>>, counts: &mut Counts) {
        for (first, chunk) in values.pieces(CHUNK_VALUES, CHUNK_BYTES) {
            let key = [&[CHUNK], first, &self.made.to_be_bytes()].concat();
            if key <= self.behind {
                self.behind = key[..=first.len()].to_vec();
            }
            lower(best, Some(first));
            counts.chunks.push((key, Some(chunk.to_vec())));
            self.made += 1;
            self.stored += 1;
        }
    }

    /// Whether there is no chunk and no negative count row.
    pub(super) fn is_empty(&self) -> bool {
        self.stored == 0 && self.owed == 0
    }

    /// Whether a value was retracted that the group does not have. That shows only when no chunk is left.
    pub(super) fn is_overdrawn(&self) -> bool {
        self.stored == 0 && self.owed != 0
    }
}

impl Counts {
    /// The least of these values whose count row stays positive.
    fn least(&self) -> Option<&[u8]> {
        self.values.iter().find(|(_, (_, after))| *after > 0).map(|(value, _)| &value[..])
    }

    /// Whether the value is among these, and its count row does not stay positive.
    fn is_gone(&self, value: &[u8]) -> bool {
        self.values.get(value).is_some_and(|(_, after)| *after <= 0)
    }
}

impl Ranking<'_> {
    /// Updates `best` and `chunks` for the count rows that a delta changes. `left` is the number of values afterwards.
    /// Adds the rows that unpacking changes to `counts`.
    pub(super) async fn update(
        &self,
        best: &mut Option<Vec<u8>>,
        left: i64,
        chunks: &mut Chunks,
        counts: &mut Counts,
    ) -> Result<()> {
        if chunks.stored > 0 {
            let retracted = counts.values.values().filter(|(before, after)| after < before).count();
            chunks.due += UNPACKED_PER_RETRACTION * retracted as u64;
        }
        if left <= 0 {
            self.unpack(chunks, counts, |_, _, _| true).await?;
        } else if chunks.due >= CHUNK_VALUES as u64 {
            self.unpack(chunks, counts, |chunks, _, _| chunks.due > 0).await?;
        }
        // No stored value is less than the previous best.
        if let Some(gone) = best.take_if(|best| counts.is_gone(best))
            && left != 0
            && counts.least().is_none_or(|least| *least > *gone)
        {
            *best = self.next_row(gone, counts).await?;
            let starts_below = |_: &Chunks, counts: &Counts, first: &[u8]| {
                best.as_deref().into_iter().chain(counts.least()).all(|known| first < known)
            };
            self.unpack(chunks, counts, starts_below).await?;
        }
        lower(best, counts.least());
        chunks.owed += counts.values.values().map(|(before, after)| before.min(&0) - after.min(&0)).sum::<i64>();
        Ok(())
    }

    /// The least stored value above `behind` whose count row stays positive. None also if `counts` has a lesser one.
    async fn next_row(&self, mut behind: Vec<u8>, counts: &Counts) -> Result<Option<Vec<u8>>> {
        let cells = self.layout.cells(self.group);
        let going = counts.values.values().filter(|(before, after)| *before > 0 && *after <= 0).count();
        let mut most = (going + 1).min(PAGE_ROWS);
        loop {
            let page = self.groups.values(&cells, self.part, Some(&behind), most).await?;
            let is_last = page.len() < most;
            for (value, count) in page {
                if self.layout.count(self.group, Some(&count))? > 0 && !counts.is_gone(&value) {
                    return Ok(Some(value));
                }
                behind = value;
            }
            if is_last || counts.least().is_some_and(|least| *least <= *behind) {
                return Ok(None);
            }
            most = (most * 4).min(PAGE_ROWS);
        }
    }

    /// Unpacks the least chunk for as long as `goes_on` holds of its first value.
    async fn unpack(
        &self,
        chunks: &mut Chunks,
        counts: &mut Counts,
        goes_on: impl Fn(&Chunks, &Counts, &[u8]) -> bool,
    ) -> Result<()> {
        let unreadable = || self.layout.unreadable(self.group);
        while chunks.stored > 0 {
            let (cells, most) = (self.layout.cells(self.group), chunks.stored.min(PAGE_CHUNKS) as usize);
            let page = self.groups.values(&cells, self.part, Some(&chunks.behind), most).await?;
            if page.len() < most || page.iter().any(|(key, _)| key.first() != Some(&CHUNK)) {
                return Err(unreadable());
            }
            for (key, chunk) in page {
                let chunk = Packed(chunk.into());
                let (first, _) = chunk.iter().next().ok_or_else(unreadable)?;
                if !goes_on(chunks, counts, first) {
                    return Ok(());
                }
                let values = chunk.summary().ok_or_else(unreadable)?.values;
                self.add(&chunk, counts).await?;
                chunks.stored -= 1;
                chunks.due = if chunks.stored == 0 { 0 } else { chunks.due.saturating_sub(values as u64) };
                chunks.behind.clone_from(&key);
                counts.chunks.push((key, None));
            }
        }
        Ok(())
    }

    /// Adds the values of a chunk to their count rows.
    async fn add(&self, chunk: &Packed, counts: &mut Counts) -> Result<()> {
        let unread: Vec<&[u8]> =
            chunk.iter().map(|(value, _)| value).filter(|value| !counts.values.contains_key(*value)).collect();
        let keys = self.layout.row_keys(unread.iter().map(|value| (&self.group.0[..], self.part, *value)));
        let stored = if keys.is_empty() { Vec::new() } else { self.groups.states(&keys).await? };
        for ((value, key), stored) in unread.into_iter().zip(&keys).zip(stored) {
            let count = self.layout.count(key, stored.as_deref())?;
            counts.values.insert(value.to_vec(), (count, count));
        }
        for (value, more) in chunk.iter() {
            counts.values.get_mut(value).expect("all values of the chunk were read").1 += more;
        }
        Ok(())
    }
}

/// Makes `best` the lesser of itself and `other`.
fn lower(best: &mut Option<Vec<u8>>, other: Option<&[u8]>) {
    if let Some(other) = other.filter(|other| best.as_deref().is_none_or(|best| *other < best)) {
        *best = Some(other.to_vec());
    }
}
