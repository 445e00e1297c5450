//! SSTs: immutable, sorted Parquet files that any Parquet reader can open.
//!
//! The columns are the table's, then `__sequence` (UINT64) and `__op` (UINT8). Rows are sorted by key, then newest
//! first. The footer holds an [`Index`] with the schema, the first key of each block, sequences and checksums.
//!
//! Every byte is verified before use. The manifest has the footer's checksum, and the footer has that of each column
//! chunk. If a row group has several blocks, it also has Parquet's offset index and a checksum of each *sector* of 4
//! KiB, so that one block can be read alone. (The Parquet library writes no page checksums.) A mismatch is
//! [`Error::Damaged`].
//!
//! A file contains neither its id nor its replica's, so a raft snapshot can send it unchanged.

mod blocks;
mod cache;
mod fetch;
mod overlap;
mod pages;
mod reader;
mod stretch;
mod weigh;
mod writer;

pub use cache::BlockCache;
pub(crate) use overlap::replay;
pub use reader::{Sst, verify};
pub(crate) use reader::{SstScan, verify_at};
pub(crate) use stretch::{Block, Stretch};
pub use writer::write;

use std::collections::BTreeSet;

use parquet::errors::ParquetError;
use serde::{Deserialize, Serialize};

use super::{FileId, damaged};
use crate::error::{Error, IoKind};
use crate::types::{Column, IndexId, Key, Schema, Sequence};

/// The manifest's record of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileMeta {
    /// Its name within the replica.
    pub id: FileId,
    /// The index whose entries it holds. `None` for the table's rows.
    pub index: Option<IndexId>,
    /// The least row key in it.
    pub first_key: Key,
    /// The greatest row key in it.
    pub last_key: Key,
    /// The earliest time in it, in the unit of the TIME INDEX; `i64::MIN` without a TIME INDEX (one window holds all).
    pub first_time: i64,
    /// The latest time in it; `i64::MAX` without a TIME INDEX.
    pub last_time: i64,
    /// The oldest version in it.
    pub first_sequence: Sequence,
    /// The newest version in it.
    pub last_sequence: Sequence,
    /// The number of versions.
    pub rows: u64,
    /// The number of tombstones, and of versions that a newer one in this file replaces.
    pub dead: u64,
    /// Its length.
    pub bytes: u64,
    /// 0 for the output of a flush, and higher for that of a compaction.
    pub level: u8,
    /// CRC-32 of all its bytes.
    pub checksum: u32,
    /// The version of the schema that it was written with. If it may have rows that a split has moved, this is the last
    /// version before that split.
    pub schema_version: u64,
    /// Length of the file's footer (Parquet's offset index and metadata, its length, magic).
    pub footer_bytes: u32,
    /// CRC-32 of the footer.
    pub footer_checksum: u32,
}

impl FileMeta {
    /// The earliest and the latest time in it; none: the table has no TIME INDEX.
    pub fn times(&self) -> Option<(i64, i64)> {
        let times = (self.first_time, self.last_time);
        (times != (i64::MIN, i64::MAX)).then_some(times)
    }
}

/// The key of [`Index`] in the metadata of the file; the value is its postcard form in hexadecimal digits.
pub(crate) const INDEX_KEY: &str = "seedbed.index";

/// The key of the CRC-32 of each sector before the footer: little-endian, in hexadecimal digits.
const SECTORS_KEY: &str = "seedbed.sectors";

const SECTOR_BYTES: u64 = 4 << 10;

/// The version of the layout that is written, and the only one that is read.
const FORMAT: u16 = 4;

/// The engine's own metadata in the footer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Index {
    format: u16,
    schema: Schema,
    /// Rows of a block; the last one of a row group may be shorter.
    block_rows: u32,
    groups: Vec<Group>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Group {
    /// The first key of every block.
    blocks: Vec<Key>,
    /// Ascending: the blocks with a tombstone, or with a row that has another version in the file.
    mixed: Vec<u32>,
    last_key: Key,
    first_sequence: Sequence,
    last_sequence: Sequence,
    rows: u32,
    /// CRC-32 of each column chunk.
    checksums: Vec<u32>,
}

/// The rows that a flush or a compaction handles at a time, if each takes `row_bytes` in memory. They take about 1 MiB,
/// but fewer than 256 rows would be slow.
pub(crate) fn rows_at_a_time(row_bytes: usize) -> usize {
    ((1 << 20) / row_bytes.max(1)).max(256)
}

/// The least memory of a decoded row. A NULL takes it too, although it takes almost no space in a file.
fn fixed_row_bytes(schema: &Schema) -> usize {
    let width = |column: &Column| column.column_type.to_arrow().primitive_width().unwrap_or(size_of::<i32>());
    schema.columns().iter().map(width).sum::<usize>().max(1)
}

/// The folder of a replica's SSTs.
pub fn folder(dir: &str) -> String {
    format!("{dir}/sst")
}

/// The path of the SST `id` of the replica in `dir`.
pub fn path(dir: &str, id: FileId) -> String {
    format!("{dir}/sst/{}", name(id))
}

fn name(id: FileId) -> String {
    format!("{:010}.parquet", id.0)
}

/// Parses the name of an SST.
fn id_of(name: &str) -> Option<FileId> {
    let id = FileId(name.strip_suffix(".parquet")?.parse().ok()?);
    (self::name(id) == name).then_some(id)
}

/// The SSTs among `names` that are neither referenced nor being written. Foreign files are ignored.
pub fn orphans(names: &[String], referenced: &BTreeSet<FileId>, writing: &BTreeSet<FileId>) -> Vec<String> {
    let orphan = |name: &&String| id_of(name).is_some_and(|id| !referenced.contains(&id) && !writing.contains(&id));
    names.iter().filter(orphan).cloned().collect()
}

/// The error for bytes that passed their checksum but cannot be decoded.
fn unreadable(path: &str, err: impl Into<ParquetError>) -> Error {
    damaged(path, err.into())
}

/// The error for rows that cannot be encoded, as when an offset overflows. The disk is not at fault.
fn unwritable(path: &str, err: impl Into<ParquetError>) -> Error {
    Error::Io { kind: IoKind::Other, message: format!("encode {path}: {}", err.into()) }
}

#[cfg(test)]
mod tests;
