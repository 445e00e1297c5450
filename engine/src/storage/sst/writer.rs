//! Writes sorted rows to one file. The bytes leave memory a row group at a time.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BinaryArray, RecordBatch};
use arrow::buffer::Buffer;
use arrow::datatypes::{Schema as ArrowSchema, SchemaRef};
use bytes::Bytes;
use parquet::arrow::ArrowWriter;
use parquet::basic::{Compression, Encoding, ZstdLevel};
use parquet::errors::ParquetError;
use parquet::file::metadata::KeyValue;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::schema::types::ColumnPath;
use tokio::task::yield_now;

use super::{
    FORMAT, FileMeta, Group, INDEX_KEY, Index, SECTOR_BYTES, SECTORS_KEY, fixed_row_bytes, folder, path, unwritable,
};
use crate::disk::{Disk, File, Open, remove_if_there};
use crate::error::{Error, Result};
use crate::options::{Options, Scale};
use crate::storage::FileId;
use crate::storage::merge::Merge;
use crate::storage::rows::{OP_COLUMN, Rows, SEQUENCE_COLUMN, op_field, sequence_field, timestamps};
use crate::types::{Key, MergeMode, Op, Schema, Sequence};

/// A fast level, because writers may be waiting for the flush.
const ZSTD_LEVEL: i32 = 1;

/// Maximum rows of a block, the unit of decoding. The index has the first key of each block.
const BLOCK_ROWS: usize = 2_048;

/// A block of very many columns has fewer rows, so that it takes about this much memory when it is decoded.
const BLOCK_FIXED_BYTES: usize = 8 << 20;

/// A file with more columns uses Snappy. With zstd, each column of each reader and writer has a context of its own.
const ZSTD_COLUMNS_MAX: usize = 256;

/// A block ends, with its row group, at this many bytes in BINARY columns. A view merges a few of its chunks at a time,
/// and would otherwise decode megabytes of each file for them.
const BLOCK_BINARY_BYTES: u64 = 512 << 10;

/// With long keys, such a block ends only at the size of this many keys. The index has two keys of each row group, so
/// it would otherwise be as large as the rows.
const BLOCK_KEYS: u64 = 8;

/// Approximate size limit of a row group. A scan fetches whole column chunks.
const GROUP_BYTES: u64 = 8 << 20;

/// After a batch of so many rows the writer lets other tasks run.
const BUSY_ROWS: u64 = 4_096;

/// A column whose dictionary outgrows this continues without one.
const DICTIONARY_BYTES: usize = 64 << 10;

/// Files with fewer rows are not compressed, because setting up zstd for each column would dominate their cost.
const LEAST_COMPRESSED: u64 = 1_000;

/// Durably writes the SST `id`, or returns `None` if there are no rows. The file ends between two keys at about `limit`
/// bytes, and the rest stays in `rows`. An error or a dropped future may leave an orphan, so never reuse the id.
pub async fn write(
    disk: &dyn Disk,
    dir: &str,
    id: FileId,
    schema: &Schema,
    options: &Options,
    limit: u64,
    rows: &mut Merge,
) -> Result<Option<FileMeta>> {
    let Some(first) = rows.next().await? else { return Ok(None) };
    let path = path(dir, id);
    let file =
        disk.open(&path, Open::Create).await.map_err(|err| Error::io(&err, format_args!("create SST {path}")))?;
    let encoder = Encoder::new(schema, options, rows.most(), &first).map_err(|err| unwritable(&path, err));
    let written = match encoder {
        Ok(encoder) => write_rows(&*file, &path, id, encoder, limit, first, rows).await,
        Err(err) => Err(err),
    };
    drop(file);

    let synced = match written {
        Ok(meta) => match disk.sync_dir(&folder(dir)).await {
            Ok(()) => Ok(meta),
            Err(err) => Err(Error::io(&err, format_args!("sync folder of SST {path}"))),
        },
        Err(err) => Err(err),
    };
    if synced.is_err() {
        // If this fails too, the next open removes the orphan.
        let _ = remove_if_there(disk, &path).await;
    }
    synced.map(Some)
}

async fn write_rows(
    file: &dyn File,
    path: &str,
    id: FileId,
    mut encoder: Encoder,
    limit: u64,
    first: Rows,
    rows: &mut Merge,
) -> Result<FileMeta> {
    let mut offset = 0;
    let mut next = Some(first);
    while let Some(mut now) = next.take() {
        let mut is_last = false;
        // Only a finished row group has an exact size. Files that ended too early would be compacted forever.
        let is_full = encoder.written < limit && encoder.bytes() >= limit;
        if is_full || encoder.writer.in_progress_size() as u64 >= encoder.scale.bytes(GROUP_BYTES) {
            let piece = encoder.end_group().map_err(|err| unwritable(path, err))?;
            offset = append(file, path, offset, piece).await?;
        }
        if let Some(last) = &encoder.last_key
            && encoder.written >= limit
        {
            // A file does not end among the versions of a row.
            let same_row = now.keys.partition_point(|key| key <= last);
            is_last = same_row < now.len();
            if is_last {
                rows.hand_back(now.slice(same_row, now.len() - same_row));
                now = now.slice(0, same_row);
            }
        }

        for piece in encoder.push(&now).map_err(|err| unwritable(path, err))? {
            offset = append(file, path, offset, piece).await?;
        }
        // Encoding a row group takes tens of milliseconds, during which the thread's other tasks would wait.
        if now.len() as u64 >= encoder.scale.rows(BUSY_ROWS) {
            yield_now().await;
        }
        if !is_last {
            next = rows.next().await?;
        }
    }

    let (pieces, meta) = encoder.finish(id).map_err(|err| unwritable(path, err))?;
    for piece in pieces {
        offset = append(file, path, offset, piece).await?;
    }
    file.sync().await.map_err(|err| Error::io(&err, format_args!("sync SST {path}")))?;
    assert_eq!(offset, meta.bytes);
    Ok(meta)
}

async fn append(file: &dyn File, path: &str, offset: u64, piece: Bytes) -> Result<u64> {
    let len = piece.len() as u64;
    file.write_at(offset, piece).await.map_err(|err| Error::io(&err, format_args!("write SST {path}")))?;
    Ok(offset + len)
}

/// Encodes rows into pieces of a file, without I/O.
struct Encoder {
    writer: ArrowWriter<Vec<u8>>,
    group_rows: usize,
    scale: Scale,
    time_index: Option<usize>,
    /// The bytes in the BINARY columns of the current block.
    binary_bytes: usize,
    index: Index,
    group: Option<Group>,
    /// Bytes handed out.
    written: u64,
    checksum: crc32fast::Hasher,
    /// The checksum of each sector so far. None: a row group is one block.
    sectors: Option<Vec<u32>>,
    times: Option<(i64, i64)>,
    last_key: Option<Key>,
    dead: u64,
}

impl Encoder {
    /// An encoder for at most `most` rows, which begin with `first`.
    fn new(schema: &Schema, options: &Options, most: u64, first: &Rows) -> Result<Encoder, ParquetError> {
        let clamp = |rows: u64| usize::try_from(rows).unwrap_or(usize::MAX).clamp(1, u32::MAX as usize);
        let group_rows = clamp(options.sst_row_group_rows);
        let block_rows = clamp(options.scan_batch_rows).min(group_rows).min(BLOCK_ROWS);
        let block_rows = block_rows.min((BLOCK_FIXED_BYTES / fixed_row_bytes(schema)).max(1));
        let texts = first.batch.columns().iter().filter_map(|cells| cells.as_string_opt::<i32>());
        let text_bytes: usize =
            texts.map(|texts| (texts.value_offsets()[texts.len()] - texts.value_offsets()[0]) as usize).sum();
        let block_rows = block_rows.min(super::rows_at_a_time(text_bytes / first.len().max(1)));
        let compression = match most {
            ..LEAST_COMPRESSED => Compression::UNCOMPRESSED,
            _ if schema.columns().len() > ZSTD_COLUMNS_MAX => Compression::SNAPPY,
            _ => Compression::ZSTD(ZstdLevel::try_new(ZSTD_LEVEL)?),
        };
        let has_sectors = most.min(group_rows as u64) > block_rows as u64;
        let versions = [ColumnPath::from(SEQUENCE_COLUMN), ColumnPath::from(OP_COLUMN)];
        let mut properties = WriterProperties::builder()
            .set_compression(compression)
            .set_max_row_group_row_count(None)
            // Align pages with blocks, so that a block can be decoded alone.
            .set_data_page_row_count_limit(block_rows)
            .set_write_batch_size(block_rows)
            // Reading one row decodes the whole dictionary, so keep it small.
            .set_dictionary_page_size_limit(DICTIONARY_BYTES)
            .set_statistics_enabled(EnabledStatistics::Chunk)
            .set_offset_index_disabled(!has_sectors);
        for column in versions {
            properties = properties.set_column_dictionary_enabled(column.clone(), false);
            if column.string().as_str() == SEQUENCE_COLUMN {
                properties = properties.set_column_encoding(column, Encoding::DELTA_BINARY_PACKED);
            }
        }

        Ok(Encoder {
            writer: ArrowWriter::try_new(Vec::new(), file_schema(schema), Some(properties.build()))?,
            group_rows,
            scale: options.scale(),
            time_index: schema.time_index(),
            binary_bytes: 0,
            index: Index { format: FORMAT, schema: schema.clone(), block_rows: block_rows as u32, groups: Vec::new() },
            group: None,
            written: 0,
            checksum: crc32fast::Hasher::new(),
            sectors: has_sectors.then(Vec::new),
            times: None,
            last_key: None,
            dead: 0,
        })
    }

    /// The estimated size of the file so far.
    fn bytes(&self) -> u64 {
        self.written + self.writer.in_progress_size() as u64
    }

    /// Adds rows, and returns the row groups that they complete.
    fn push(&mut self, rows: &Rows) -> Result<Vec<Bytes>, ParquetError> {
        let mut pieces = Vec::new();
        if let Some(at) = self.time_index {
            for time in timestamps(rows.batch.column(at)) {
                self.times = Some(self.times.map_or((*time, *time), |(min, max)| (min.min(*time), max.max(*time))));
            }
        }
        let batch = with_mapped_cells(&rows.with_version_columns(true, true))?;
        let mut from = 0;
        while from < rows.len() {
            let before = self.group.as_ref().map_or(0, |group| group.rows as usize);
            let len = (self.group_rows - before).min(rows.len() - from);
            let heavy = self.until_heavy_block(rows, from..from + len, before);
            let len = heavy.unwrap_or(len);
            self.writer.write(&batch.slice(from, len))?;
            self.note(rows, from..from + len);
            from += len;
            if before + len == self.group_rows || heavy.is_some() {
                pieces.push(self.end_group()?);
            }
        }
        self.last_key = rows.keys.last().cloned().or(self.last_key.take());
        Ok(pieces)
    }

    /// After how many of the rows `at` a block reaches [`BLOCK_BINARY_BYTES`]. The row group has `before` rows.
    fn until_heavy_block(&mut self, rows: &Rows, at: Range<usize>, before: usize) -> Option<usize> {
        let columns = Vec::from_iter(rows.batch.columns().iter().filter_map(|column| column.as_binary_opt::<i32>()));
        if columns.is_empty() {
            return None;
        }
        let block_rows = self.index.block_rows as usize;
        let places = (0..block_rows).cycle().skip(before % block_rows);
        let last = at.zip(places).position(|(row, place)| {
            let bytes: usize = columns.iter().map(|column| column.value(row).len()).sum();
            self.binary_bytes = bytes + if place == 0 { 0 } else { self.binary_bytes };
            let limit = BLOCK_BINARY_BYTES.max(BLOCK_KEYS * rows.keys[row].0.len() as u64);
            self.binary_bytes as u64 >= self.scale.bytes(limit)
        });
        last.map(|last| last + 1)
    }

    /// Returns the rest of the file and its metadata. Panics if there were no rows.
    fn finish(mut self, id: FileId) -> Result<(Vec<Bytes>, FileMeta), ParquetError> {
        let mut pieces = Vec::new();
        if self.group.is_some() {
            pieces.push(self.end_group()?);
        }
        let index = postcard::to_vec(&self.index).map_err(|err| ParquetError::External(Box::new(err)))?;
        self.writer.append_key_value_metadata(KeyValue::new(INDEX_KEY.to_string(), Some(to_hex(&index))));
        if let Some(sectors) = self.sectors.take() {
            let bytes: Vec<u8> = sectors.into_iter().flat_map(u32::to_le_bytes).collect();
            self.writer.append_key_value_metadata(KeyValue::new(SECTORS_KEY.to_string(), Some(to_hex(&bytes))));
        }
        self.writer.finish()?;
        let footer = self.take()?;

        let groups = &self.index.groups;
        let (first, last) = (groups.first().expect("there are rows"), groups.last().expect("there are rows"));
        let (first_time, last_time) = self.times.unwrap_or((i64::MIN, i64::MAX));
        let meta = FileMeta {
            id,
            index: None,
            first_key: first.blocks.first().expect("a group has rows").clone(),
            last_key: last.last_key.clone(),
            first_time,
            last_time,
            first_sequence: groups.iter().map(|group| group.first_sequence).min().expect("there are rows"),
            last_sequence: groups.iter().map(|group| group.last_sequence).max().expect("there are rows"),
            rows: groups.iter().map(|group| u64::from(group.rows)).sum(),
            dead: self.dead,
            bytes: self.written,
            level: 0,
            checksum: self.checksum.finalize(),
            schema_version: self.index.schema.version,
            footer_bytes: u32::try_from(footer.len()).map_err(|err| ParquetError::External(Box::new(err)))?,
            footer_checksum: crc32fast::hash(&footer),
        };
        pieces.push(footer);
        Ok((pieces, meta))
    }

    /// Records the rows in the range `at` in the index.
    fn note(&mut self, rows: &Rows, at: Range<usize>) {
        let group = self.group.get_or_insert_with(|| Group {
            blocks: Vec::new(),
            mixed: Vec::new(),
            last_key: Key::default(),
            first_sequence: Sequence(u64::MAX),
            last_sequence: Sequence(0),
            rows: 0,
            checksums: Vec::new(),
        });

        // In append mode no version replaces another.
        let is_replaced = self.index.schema.options().merge_mode != MergeMode::Append;
        let mut before = if at.start == 0 { self.last_key.as_ref() } else { Some(&rows.keys[at.start - 1]) };
        for row in at {
            let (key, sequence) = (&rows.keys[row], rows.sequences[row]);
            let has_another = before == Some(key);
            if group.rows.is_multiple_of(self.index.block_rows) {
                if has_another {
                    // The block before has the other version.
                    let with = if group.blocks.is_empty() { self.index.groups.last_mut() } else { Some(&mut *group) };
                    with.expect("a row stands before").mix();
                }
                group.blocks.push(key.detached());
            }
            if has_another || rows.ops[row] != Op::Put {
                self.dead += u64::from(is_replaced);
                group.mix();
            }
            group.rows += 1;
            group.first_sequence = group.first_sequence.min(sequence);
            group.last_sequence = group.last_sequence.max(sequence);
            before = Some(key);
        }
        group.last_key = before.map(Key::detached).unwrap_or_default();
    }

    fn end_group(&mut self) -> Result<Bytes, ParquetError> {
        let start = self.written;
        self.writer.flush()?;
        let piece = self.take()?;
        let mut group = self.group.take().expect("a group is ended after rows");
        let flushed = self.writer.flushed_row_groups().last().expect("a group was flushed");
        for column in flushed.columns() {
            let (at, len) = column.byte_range();
            let at = (at - start) as usize;
            group.checksums.push(crc32fast::hash(&piece[at..at + len as usize]));
        }
        self.index.groups.push(group);
        Ok(piece)
    }

    /// The bytes that the writer made since the last call.
    fn take(&mut self) -> Result<Bytes, ParquetError> {
        self.writer.sync()?;
        let bytes = std::mem::take(self.writer.inner_mut());
        self.checksum.update(&bytes);
        if let Some(sectors) = &mut self.sectors {
            extend_sectors(sectors, self.written, &bytes);
        }
        self.written += bytes.len() as u64;
        Ok(bytes.into())
    }
}

impl Group {
    /// Marks the last block as mixed.
    fn mix(&mut self) {
        let last = self.blocks.len() as u32 - 1;
        if self.mixed.last() != Some(&last) {
            self.mixed.push(last);
        }
    }
}

/// Gives a buffer to each BINARY column whose cells are all empty, as they are in the results of an aggregate.
///
/// Parquet compares each cell with the least and the greatest one. An empty buffer has an address that is not mapped,
/// and `memcmp` with AVX-512 takes over 100 ns there, even for no bytes.
fn with_mapped_cells(batch: &RecordBatch) -> Result<RecordBatch, ParquetError> {
    let mapped = |column: &ArrayRef| -> ArrayRef {
        let Some(cells) = column.as_binary_opt::<i32>().filter(|cells| cells.values().is_empty()) else {
            return column.clone();
        };
        Arc::new(BinaryArray::new(cells.offsets().clone(), Buffer::from_vec(vec![0_u8]), cells.nulls().cloned()))
    };
    Ok(RecordBatch::try_new(batch.schema(), batch.columns().iter().map(mapped).collect())?)
}

/// Adds `bytes`, which start at `offset` of the file, to the checksums of its sectors.
fn extend_sectors(sectors: &mut Vec<u32>, offset: u64, bytes: &[u8]) {
    let room = (offset.next_multiple_of(SECTOR_BYTES) - offset) as usize;
    let (of_last, rest) = bytes.split_at(room.min(bytes.len()));
    if let Some(last) = sectors.last_mut() {
        let mut hasher = crc32fast::Hasher::new_with_initial(*last);
        hasher.update(of_last);
        *last = hasher.finalize();
    }
    sectors.extend(rest.chunks(SECTOR_BYTES as usize).map(crc32fast::hash));
}

fn file_schema(schema: &Schema) -> SchemaRef {
    let mut fields = schema.to_arrow().fields().to_vec();
    fields.extend([Arc::new(sequence_field()), Arc::new(op_field())]);
    Arc::new(ArrowSchema::new(fields))
}

fn to_hex(bytes: &[u8]) -> String {
    let digit = |half: u8| char::from(b"0123456789abcdef"[usize::from(half)]);
    bytes.iter().flat_map(|byte| [digit(byte >> 4), digit(byte & 15)]).collect()
}
