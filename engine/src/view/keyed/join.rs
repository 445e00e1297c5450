//! Applies the changes of one side of a join.
//!
//! | Part | Id | State |
//! |---|---|---|
//! | 0 | the left id, then the right id unless the row is padded | |
//! | 1 | | in a left join, the number of right rows |
//! | 2, 3 | the id of a left row, or of a right row | its cells |
//! | 4 | the number of a chunk; the group is NULL | the chunk's changes |
//! | 5, 6 | the number of an [unpaired](super::unpaired) chunk | the chunk's changes |
//!
//! A batch is cut into chunks. Its entry works on them until it has changed its limit of pairs, and stores the rest as
//! the backlog. Chunks are done strictly in order, and each comes from one side. So the other side does not change
//! while a chunk is in progress. Without chunks, part 0 is the join of all absorbed rows.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::change::Change;
use super::{Keyed, Output, PAGE_ROWS};
use crate::error::Result;
use crate::types::Key;
use crate::view::entry::{ENTRY_BYTES, Item, chunks, decode_chunk, encode_chunk, encoded};
use crate::view::{Effect, Ranges, Stop};

const COUNT: u8 = 1;
const LEFT: u8 = 2;
const RIGHT: u8 = 3;
const BACKLOG: u8 = 4;

/// The next pair of a chunk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::view) struct Resume {
    /// The number of join keys that are done.
    keys: usize,
    /// The id of the row on the other side.
    other: Vec<u8>,
    /// The number of the key's changes that have been paired with that row.
    changes: usize,
}

pub(in crate::view) struct Join<'a> {
    pub(super) keyed: &'a Keyed,
    pub(super) left_legs: usize,
    /// In a left join, the right cells of a row without a match.
    pub(super) padding: Option<Vec<u8>>,
}

/// The state of one entry.
struct Entry<'a> {
    stored: &'a dyn Ranges,
    pairs_left: u64,
    bytes: usize,
    /// The numbers of right rows by join key, with the changes of this entry.
    counts: BTreeMap<&'a [u8], i64>,
}

impl Join<'_> {
    pub(super) async fn apply(
        &self,
        items: &[Item<'_>],
        limit: u64,
        stored: &dyn Ranges,
        effect: &mut Effect,
    ) -> Result<(), Stop> {
        let mut entry = Entry::new(stored, limit);
        for chunk in chunks(items, usize::MAX) {
            if effect.backlog.chunks() == 0 && self.work(chunk, &mut entry, effect).await? {
                continue;
            }
            self.set_chunk(effect.backlog.add(), Some(&encode_chunk(chunk)), effect)?;
        }
        Ok(())
    }

    /// Works on the oldest chunk of the backlog.
    pub(in crate::view) async fn settle(
        &self,
        limit: u64,
        stored: &dyn Ranges,
        effect: &mut Effect,
    ) -> Result<(), Stop> {
        let layout = &self.keyed.layout;
        let id = effect.backlog.settled.to_be_bytes();
        let key = layout.row_key(&self.null_group(), BACKLOG, &id);
        let chunk = stored.states(std::slice::from_ref(&key)).await?.pop().flatten();
        let items = chunk.as_deref().and_then(decode_chunk).ok_or_else(|| layout.unreadable(&key))?;
        if self.work(&items, &mut Entry::new(stored, limit), effect).await? {
            effect.backlog.settled += 1;
            self.set_chunk(id, None, effect)?;
        }
        Ok(())
    }

    pub(super) fn is_left(&self, item: &Item<'_>) -> Result<bool> {
        Ok(usize::from(Change::decode(item, &self.keyed.layout)?.id[0]) < self.left_legs)
    }

    fn null_group(&self) -> Vec<u8> {
        vec![0; self.keyed.layout.types.len()]
    }

    fn set_chunk(&self, id: [u8; 8], chunk: Option<&[u8]>, effect: &mut Effect) -> Result<(), Stop> {
        let group = self.null_group();
        let mut output = Output::new(self.keyed, vec![&group]);
        output.rows.set(0, BACKLOG, &id, chunk);
        output.finish(effect)
    }

    /// Continues a chunk where the backlog says. Returns whether the chunk is done.
    async fn work<'a>(&self, chunk: &[Item<'a>], entry: &mut Entry<'a>, effect: &mut Effect) -> Result<bool, Stop> {
        let layout = &self.keyed.layout;
        let mut from = std::mem::take(&mut effect.backlog.resume);
        let is_left = self.is_left(&chunk[0])?;
        let (own_part, other_part) = if is_left { (LEFT, RIGHT) } else { (RIGHT, LEFT) };
        let by_key: Vec<&[Item]> = chunk.chunk_by(|a, b| a.0 == b.0).skip(from.keys).collect();
        let keys: Vec<&[u8]> = by_key.iter().map(|items| items[0].0).collect();

        // One scan finds the other side's rows for all keys.
        let mut ranges: Vec<Range<Key>> = layout.ranges(&keys, other_part);
        let first = ranges.first_mut().ok_or_else(|| layout.unreadable(&Key::default()))?;
        first.start = layout.row_key(keys[0], other_part, &from.other);
        let mut others = entry.stored.scan(ranges.clone(), PAGE_ROWS)?;
        if self.padding.is_some() && !is_left {
            self.read_counts(&keys, entry).await?;
        }

        let mut output = Output::new(self.keyed, keys);
        let mut changes = Vec::new();
        for ((group, items), range) in (0..).zip(by_key).zip(&ranges) {
            let key = items[0].0;
            changes.clear();
            for item in items {
                changes.push(Change::decode(item, layout)?);
            }
            let count = entry.counts.get(key).map(|was| (*was, was + changes.iter().map(Change::rows).sum::<i64>()));
            changes.extend(count.and_then(|(was, is)| self.change_of_padding(was, is)));

            let mut has_match = false;
            while let Some(other) = others.next_below(&range.end).await? {
                has_match = true;
                for (done, change) in changes.iter().enumerate().skip(std::mem::take(&mut from.changes)) {
                    if !entry.take_pair(key, change, other) {
                        effect.backlog.resume =
                            Resume { keys: from.keys + group as usize, other: other.0.to_vec(), changes: done };
                        return output.finish(effect).map(|()| false);
                    }
                    pair(&mut output, group, change, other, is_left);
                }
            }

            // The key's own rows are written last, so an entry that resumes it reads the same count.
            for change in &changes[..items.len()] {
                if let Some(padding) = self.padding.as_deref().filter(|_| is_left && !has_match) {
                    pair(&mut output, group, change, (&[], padding), true);
                }
                output.rows.set(group, own_part, change.id, change.is);
            }
            if let Some((_, count)) = count.filter(|(was, is)| was != is) {
                if count < 0 {
                    return Err(layout.overdrawn(key).into());
                }
                output.rows.set(group, COUNT, &[], (count > 0).then(|| encoded(&count)).as_deref());
                entry.counts.insert(key, count);
            }
        }
        output.finish(effect).map(|()| true)
    }

    async fn read_counts<'a>(&self, keys: &[&'a [u8]], entry: &mut Entry<'a>) -> Result<()> {
        let layout = &self.keyed.layout;
        let rows = layout.row_keys(keys.iter().map(|key| (*key, COUNT, &[][..])));
        let counts = entry.stored.states(&rows).await?;
        for ((key, row), count) in keys.iter().zip(&rows).zip(counts) {
            entry.counts.entry(key).or_insert(layout.count(row, count.as_deref())?);
        }
        Ok(())
    }

    /// The padding acts as a right row without an id, which exists while the key has no other right row.
    fn change_of_padding(&self, was: i64, is: i64) -> Option<Change<'_>> {
        let [was, is] = [was, is].map(|count| self.padding.as_deref().filter(|_| count == 0));
        (was != is).then_some(Change { id: &[], was, is })
    }
}

impl<'a> Entry<'a> {
    fn new(stored: &'a dyn Ranges, limit: u64) -> Entry<'a> {
        Entry { stored, pairs_left: limit.max(1), bytes: 0, counts: BTreeMap::new() }
    }

    /// Whether the entry has room for one more pair.
    fn take_pair(&mut self, key: &[u8], change: &Change<'_>, (id, cells): (&[u8], &[u8])) -> bool {
        if self.pairs_left == 0 || self.bytes >= ENTRY_BYTES {
            return false;
        }
        let versions: usize = [change.was, change.is].iter().flatten().map(|own| own.len() + cells.len()).sum();
        self.bytes += key.len() + change.id.len() + id.len() + versions;
        self.pairs_left -= 1;
        true
    }
}

/// Changes the pair of a changed row and a row of the other side.
fn pair<'a>(
    output: &mut Output<'_>,
    group: u32,
    change: &Change<'a>,
    (id, cells): (&'a [u8], &'a [u8]),
    is_left: bool,
) {
    let ordered = |own: &'a [u8], other: &'a [u8]| if is_left { [own, other] } else { [other, own] };
    let [was, is] = [change.was, change.is].map(|own| own.map(|own| ordered(own, cells)));
    output.change(group, ordered(change.id, id), was, is);
}
