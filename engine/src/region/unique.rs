//! Unique indexes: the refusal of writes that would make a duplicate.
//!
//! A *value* is the indexed columns of an entry, and so the start of its key. One with a NULL equals no other.
//!
//! # Invariants
//!
//! * From the ALTER that adds the index, a write is refused if it gives a row a *new* value that another row's entry
//!   has after the whole write. So one write may swap two values, and a row may always keep its value.
//! * During the backfill, some rows have no entry yet. A write may take their values, and chunks are not checked.
//! * After the last chunk, no new duplicate can arise. The [`check`] then finds each one that lasts.
//! * Each decision depends only on the log, so all replicas agree.

mod check;

use std::ops::Range;

use arrow::array::{Array, RecordBatch};
use arrow::buffer::NullBuffer;

pub(super) use self::check::Check;
pub use self::check::{CheckStep, Finding};
use super::Region;
use super::index::Entries;
use crate::error::{Error, Invalid, Result};
use crate::storage::merge::Merge;
use crate::storage::scan::Scan;
use crate::storage::version::Version;
use crate::types::{FlatKeys, IndexDef, IndexId, Key, Op, Schema, Sequence, decode_key, show_value};

/// An error shows this many characters of a value. A region stores the errors that it has returned.
const SHOWN_CHARS: usize = 200;

/// A lookup stops at its first other entry, so it reads few at a time.
const LOOKUP_ROWS: usize = 256;

/// What a whole write does to one entry.
struct Touched<'a> {
    key: &'a Key,
    /// The start of `key`.
    value: &'a [u8],
    /// Whether the row had this value before the write, and whether it has it afterwards.
    had: bool,
    has: bool,
}

impl Region {
    /// The first unique index that a write with these `entries` would break, and the write's error.
    pub(super) async fn duplicate_in(&self, entries: &[Entries]) -> Result<Option<(IndexId, Error)>> {
        let version = self.version();
        for index in version.schema().indexes().iter().filter(|index| index.is_unique) {
            let touched = touched(index, entries);
            if let Some(value) = least_duplicate(&version.indexes[&index.id], &touched).await? {
                let value = value_text(version.schema(), index, value);
                let message = format!("unique index {} refuses a second row with {value}", index.name);
                return Ok(Some((index.id, Error::invalid(Invalid::UniqueViolation, message))));
            }
        }
        Ok(None)
    }
}

/// The entries of `index` that a write touches, each once and in key order. Those with a NULL are left out.
fn touched<'a>(index: &IndexDef, entries: &'a [Entries]) -> Vec<Touched<'a>> {
    let mut all = Vec::new();
    for part in entries.iter().filter(|part| part.index == index.id) {
        let values = Values::of(&part.batch, index);
        for (at, key) in part.keys.iter().enumerate() {
            let Some(value) = values.get(at) else { continue };
            let has = part.ops[at] == Op::Put;
            all.push(Touched { key, value: &key.0[..value.len()], had: !has || part.are_kept[at], has });
        }
    }

    // A write may name a row several times. The sort keeps the order of its changes.
    all.sort_by_key(|entry| entry.key);
    all.dedup_by(|later, earlier| {
        let is_same = later.key == earlier.key;
        if is_same {
            earlier.has = later.has;
        }
        is_same
    });
    all
}

/// The least value that the write gives to a row, and that another entry of `tree` has afterwards.
async fn least_duplicate<'a>(tree: &Version, touched: &[Touched<'a>]) -> Result<Option<&'a [u8]>> {
    // Find the new values, up to the first one that the write itself repeats.
    let (mut new, mut repeated) = (Vec::new(), None);
    for same in touched.chunk_by(|a, b| a.value == b.value) {
        if same.iter().any(|entry| entry.has && !entry.had) {
            if same.iter().filter(|entry| entry.has).count() > 1 {
                repeated = Some(same[0].value);
                break;
            }
            new.push(same[0].value);
        }
    }
    if new.is_empty() {
        return Ok(repeated);
    }

    // A stored entry that the write does not touch stays.
    let mut stored = entries_with(tree, &new)?;
    while let Some(rows) = stored.next().await? {
        let stays = |key: &&Key| touched.binary_search_by_key(key, |entry| entry.key).is_err();
        if let Some(key) = rows.keys.iter().find(stays) {
            return Ok(Some(new[new.partition_point(|value| **value <= key.0[..]) - 1]));
        }
    }
    Ok(repeated)
}

/// The keys of the newest entries that have one of these ascending `values`.
fn entries_with(tree: &Version, values: &[&[u8]]) -> Result<Merge> {
    let ranges: Vec<Range<Key>> = values.iter().map(|value| Key(value.to_vec().into())..end_of(value)).collect();
    tree.scan_ranges(&Scan { upto: Sequence(u64::MAX), ..Scan::default() }, ranges, LOOKUP_ROWS)
}

/// A key after all entries with this value, and before those of any later one. The first byte of a cell is 0 or 1.
fn end_of(value: &[u8]) -> Key {
    Key([value, &[u8::MAX]].concat().into())
}

/// The encoded values of a batch of entries.
struct Values {
    keys: FlatKeys,
    nulls: Option<NullBuffer>,
}

impl Values {
    /// `entries` begins with the columns of `index`.
    fn of(entries: &RecordBatch, index: &IndexDef) -> Values {
        let columns = &entries.columns()[..index.columns.len()];
        let nulls = columns.iter().fold(None, |nulls, column| NullBuffer::union(nulls.as_ref(), column.nulls()));
        Values { keys: FlatKeys::of_columns(columns.iter(), entries.num_rows()), nulls }
    }

    /// None: it has a NULL.
    fn get(&self, entry: usize) -> Option<&[u8]> {
        self.nulls.as_ref().is_none_or(|nulls| nulls.is_valid(entry)).then(|| self.keys.get(entry))
    }
}

/// `(city, zip) = ('Oslo', 150)`
fn value_text(schema: &Schema, index: &IndexDef, value: &[u8]) -> String {
    let (names, types): (Vec<&str>, Vec<_>) =
        schema.indexed_columns(index).map(|column| (column.name.as_str(), column.column_type)).unzip();
    let cells = decode_key(&Key(value.to_vec().into()), &types).expect("a value has the columns of its index");
    let mut text = Vec::from_iter(cells.iter().zip(types).map(|(cell, of)| show_value(cell, of))).join(", ");
    if let Some((end, _)) = text.char_indices().nth(SHOWN_CHARS) {
        text.replace_range(end.., " ..");
    }
    format!("({}) = ({text})", names.join(", "))
}
