//! What one raft entry of a view reads and changes.

use std::ops::Range;

use arrow::array::BinaryArray;
use futures::TryStreamExt;
use futures::stream::BoxStream;
use serde::{Deserialize, Serialize};

use super::keyed::{Resume, Unpaired};
use super::{Errors, Failure, Groups, Writes};
use crate::error::{Error, Result};
use crate::types::Key;

/// An entry takes no further work once it has handled this many bytes.
pub(super) const ENTRY_BYTES: usize = 32 << 20;
/// A chunk of a backlog takes no further change at this size.
const CHUNK_BYTES: usize = 256 << 10;

/// What a batch carries beside its rows, from plan version 5 on. It follows the batch's operations, unless it is the
/// default.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Notes {
    /// The change of the leg's bad rows. A bad row may have no partition key, so each region of the view gets this.
    pub errors: Errors,
    /// Why the feeder, a view, lacks rows at the batch's position.
    pub feeder_error: Option<String>,
    /// The most pairs that the entry of a join changes.
    pub limit: u64,
    /// Whether the groups, or the rows of a join, are stored without lookups, and merged at the end of the fill.
    pub is_large: bool,
}

/// The work that entries have stored as hidden rows, in *chunks*. `Settle` entries do it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Backlog {
    /// The number of chunks that were ever stored. It is the id of the next one.
    pub stored: u64,
    /// The number of those that are done. A join does them in order.
    pub settled: u64,
    /// In a join: the progress within the oldest chunk.
    pub(super) resume: Resume,
    /// In an aggregate: all deferred changes are of groups from the first to the second, inclusive.
    pub(super) groups: Option<(Key, Key)>,
}

/// The result of an entry.
#[derive(Debug, Default)]
pub(crate) struct Effect {
    pub writes: Vec<Writes>,
    /// The change of the region's errors.
    pub errors: Errors,
    /// The whole backlog after the entry.
    pub backlog: Backlog,
    pub unpaired: Unpaired,
    /// In a sink: the number of keys that had no mark before.
    pub marked: u64,
    /// In a sink: the change of the number of rows that lose to another row of their key.
    pub duplicates: i64,
}

/// Why an entry has no effect.
#[derive(Debug)]
pub(crate) enum Stop {
    /// This replica cannot read its rows, or the entry.
    Unreadable(Error),
    /// The view fails, on every replica.
    Failed(Failure),
}

/// The stored rows of a view, also by ranges of row keys.
pub(crate) trait Ranges: Groups {
    /// Reads `ranges`, which ascend and are disjoint, in pages of at most `page_rows`.
    fn scan(&self, ranges: Vec<Range<Key>>, page_rows: usize) -> Result<Scanned>;
}

/// Hidden rows in key order.
pub(crate) struct Page {
    pub keys: Vec<Key>,
    /// The last column of the row key.
    pub ids: BinaryArray,
    pub states: BinaryArray,
}

/// Reads pages row by row.
pub(crate) struct Scanned {
    pages: BoxStream<'static, Result<Page>>,
    page: Option<Page>,
    next: usize,
}

impl Notes {
    pub(crate) fn encode(&self) -> Vec<u8> {
        if *self == Notes::default() { Vec::new() } else { encoded(self) }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Notes> {
        if bytes.is_empty() { Ok(Notes::default()) } else { crate::format::decode(bytes, "the notes of a batch") }
    }
}

impl Backlog {
    /// The number of chunks that are left.
    pub(crate) fn chunks(&self) -> u64 {
        self.stored - self.settled
    }

    /// Takes the id for a new chunk.
    pub(super) fn add(&mut self) -> [u8; 8] {
        self.stored += 1;
        (self.stored - 1).to_be_bytes()
    }
}

impl From<Error> for Stop {
    fn from(err: Error) -> Stop {
        Stop::Unreadable(err)
    }
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Stop {
        Stop::Failed(failure)
    }
}

impl Scanned {
    /// `pages` is fused, and has no empty page.
    pub(crate) fn new(pages: BoxStream<'static, Result<Page>>) -> Scanned {
        Scanned { pages, page: None, next: 0 }
    }

    /// Takes the id and the state of the next row, if its key is less than `end`.
    pub(super) async fn next_below(&mut self, end: &Key) -> Result<Option<(&[u8], &[u8])>> {
        if self.page.as_ref().is_none_or(|page| self.next == page.keys.len()) {
            self.page = self.pages.try_next().await?;
            self.next = 0;
        }
        let row = self.next;
        let Some(page) = self.page.as_ref().filter(|page| page.keys[row] < *end) else { return Ok(None) };
        self.next += 1;
        Ok(Some((page.ids.value(row), page.states.value(row))))
    }
}

pub(super) fn encoded(what: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(what).expect("plain data has bytes")
}

/// Appends `bytes` as postcard encodes a slice. Serde would write them one by one.
pub(super) fn put_slice(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(postcard::to_slice(&bytes.len(), &mut [0; 10]).expect("a varint has ten bytes"));
    out.extend_from_slice(bytes);
}

/// An item of a delta or a chunk: an encoded group, and its encoded change.
pub(super) type Item<'a> = (&'a [u8], &'a [u8]);

pub(super) fn encode_chunk(items: &[Item<'_>]) -> Vec<u8> {
    let mut chunk = encoded(&items.len());
    for (group, change) in items {
        put_slice(&mut chunk, group);
        put_slice(&mut chunk, change);
    }
    chunk
}

pub(super) fn decode_chunk(chunk: &[u8]) -> Option<Vec<Item<'_>>> {
    postcard::from_bytes(chunk).ok().filter(|items: &Vec<Item>| !items.is_empty())
}

/// Cuts `items` into chunks of at most `most` items and about [`CHUNK_BYTES`].
pub(super) fn chunks<'a, 'b>(mut items: &'a [Item<'b>], most: usize) -> impl Iterator<Item = &'a [Item<'b>]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fits = |(group, change): &&Item| {
            let before = bytes;
            bytes += group.len() + change.len();
            before < CHUNK_BYTES
        };
        let count = items.iter().take(most).take_while(fits).count();
        items.split_off(..count).filter(|chunk| !chunk.is_empty())
    })
}
