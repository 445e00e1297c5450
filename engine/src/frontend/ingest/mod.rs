//! Ingests Parquet files of any size: in bounded memory, resumably, and once. A [`Loader`] runs in the client.
//!
//! 1. It matches the file's columns and its partition folders to the table (`columns`).
//! 2. It reads the whole file (`rows`), checks every value, computes the checksum and cuts the rows into pieces. A file
//!    with a bad value therefore writes nothing.
//! 3. It asks the regions what they have of the file, and chooses where to start (`resume`).
//! 4. It sends the file as one piece if the node can take that. Otherwise it reads the file again and sends one piece
//!    at a time (`serve`). Each region applies its rows of a piece atomically.
//!
//! The client keeps no state. Each region stores which pieces it has, in the same log entry as their rows.
//!
//! A file is one piece if it fits `rpc_frame_bytes`, its rows fit `query_memory_bytes`, and those of each region fit
//! half a frame. The pieces of a larger file have up to 4 MiB. `Session::ingest_parquet` takes only files of one piece.
//!
//! Not here: finding files in folders, naming them, and the progress bar. Those are in the program `seedbed`.

mod columns;
pub(super) mod file_checksum;
pub(super) mod keys;
mod pandas;
pub(super) mod parquet_file;
pub(super) mod parquet_size;
pub(super) mod parquet_values;
mod resume;
mod rows;
mod serve;

use std::collections::BTreeMap;
use std::ops::Range;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use async_trait::async_trait;
use futures::future::join;
use parquet::file::reader::ChunkReader;

use self::file_checksum::Checksum;
use self::rows::{Converted, Source};
use super::route::mismatch;
use super::write::insert::{check_file_name, format_1_checksum};
use crate::catalog::TableDef;
use crate::error::{Error, Invalid, Result};
pub use crate::protocol::load::Folder;
use crate::protocol::load::{FileProgress, LoadAnswer, LoadRequest, Piece, WholeFile};
use crate::sql::invalid;
use crate::types::{ColumnType, TableId, encode_batch};

/// The most rows of a piece.
const PIECE_ROWS: u64 = 65_536;

/// The most bytes of a file, and of its rows, that store format 1 took with its default options.
const FORMAT_1_BYTES: (u64, u64) = (64 << 20, 256 << 20);

/// Carries a [`Loader`]'s requests to [`Session::load`](super::Session::load) on any node.
#[async_trait]
pub trait Destination: Sync {
    /// Sends one request.
    async fn send(&self, request: LoadRequest) -> Result<LoadAnswer>;
}

/// A file to ingest.
#[derive(Clone, Debug)]
pub struct ParquetFile<R> {
    /// Identifies the file: rows that were ingested under this name are not written again.
    pub name: String,
    /// See [`Piece::alias`].
    pub alias: String,
    /// The partition folders in its path, the outermost first.
    pub folders: Vec<Folder>,
    /// Its bytes. They must not change during the ingest.
    pub content: R,
}

impl<R> ParquetFile<R> {
    /// A file that is in no partition folder.
    pub fn new(name: &str, content: R) -> ParquetFile<R> {
        ParquetFile { name: name.to_string(), alias: name.to_string(), folders: Vec::new(), content }
    }
}

#[cfg(test)]
impl ParquetFile<bytes::Bytes> {
    /// A file of `rows`, in row groups of `group_rows`.
    pub(crate) fn of_rows(name: &str, rows: &RecordBatch, group_rows: usize) -> ParquetFile<bytes::Bytes> {
        use parquet::arrow::ArrowWriter;
        use parquet::file::properties::WriterProperties;

        let properties = WriterProperties::builder().set_max_row_group_row_count(Some(group_rows)).build();
        let mut writer = ArrowWriter::try_new(Vec::new(), rows.schema(), Some(properties)).unwrap();
        writer.write(rows).unwrap();
        ParquetFile::new(name, writer.into_inner().unwrap().into())
    }

    /// A file of `rows` as pandas writes it, with `metadata` as its JSON.
    pub(crate) fn of_frame(name: &str, rows: &RecordBatch, metadata: String) -> ParquetFile<bytes::Bytes> {
        let mut writer = parquet::arrow::ArrowWriter::try_new(Vec::new(), rows.schema(), None).unwrap();
        writer.append_key_value_metadata(parquet::file::metadata::KeyValue::new("pandas".to_string(), metadata));
        writer.write(rows).unwrap();
        ParquetFile::new(name, writer.into_inner().unwrap().into())
    }
}

/// What a [`Loader`] reports about a file, in this order. Each pair is a number of rows, and that of all rows of the
/// file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step<'a> {
    /// The table lacks these columns, and they are skipped.
    Skipping(&'a [String]),
    /// So many rows were checked.
    Checked(u64, u64),
    /// So many rows were ingested before.
    Resumed(u64, u64),
    /// So many rows are durable.
    Written(u64, u64),
}

/// Ingests files into one table.
pub struct Loader<'a> {
    destination: &'a dyn Destination,
    table: TableDef,
    piece_bytes: u64,
    /// None: a file is one piece if the node can take that.
    piece_rows: Option<u64>,
    remembered_files: u64,
    skips_unknown_columns: bool,
}

/// What the first reading of a file found.
struct Checked {
    /// The checksum of its values, without its folders.
    values: u32,
    /// The row before which each piece ends.
    ends: Vec<u64>,
}

impl<'a> Loader<'a> {
    /// Looks up `table`. Without `skips_unknown_columns`, a file with a column that the table lacks is refused.
    pub async fn new(destination: &'a dyn Destination, table: &str, skips_unknown_columns: bool) -> Result<Loader<'a>> {
        match destination.send(LoadRequest::Describe { table: table.to_string() }).await? {
            LoadAnswer::Describe { table, piece_bytes, remembered_files } => Ok(Loader {
                destination,
                table: *table,
                piece_bytes,
                piece_rows: None,
                remembered_files,
                skips_unknown_columns,
            }),
            other => Err(mismatch(&other)),
        }
    }

    /// Ends each piece after at most `rows` rows.
    pub fn with_piece_rows(self, rows: u64) -> Loader<'a> {
        Loader { piece_rows: Some(rows.max(1)), ..self }
    }

    /// Refuses more files than the regions remember. A repeated ingest would write some of them again, and so bring
    /// deleted rows back.
    pub fn check_file_count(&self, files: usize) -> Result<()> {
        if files as u64 <= self.remembered_files {
            return Ok(());
        }
        let message = format!(
            "table {} remembers only {} files (ingested_files), so an ingest of {files} files could not be repeated \
             safely; ingest fewer files at a time, or raise the option",
            self.table.name, self.remembered_files
        );
        Err(Error::invalid(Invalid::OutOfRange, message))
    }

    /// The checksum of each file that the table remembers, by name.
    pub async fn known_files(&self) -> Result<BTreeMap<String, u32>> {
        let mut known = BTreeMap::new();
        for region in 0..self.table.regions.len() {
            match self.destination.send(LoadRequest::Files { table: self.id(), region }).await? {
                LoadAnswer::Files(files) => known.extend(files),
                other => return Err(mismatch(&other)),
            }
        }
        Ok(known)
    }

    /// Writes the rows of `file` that the table lacks. Returns the number of rows in the file. After an error, call it
    /// again to resume.
    pub async fn load<R: ChunkReader + Clone + 'static>(
        &self,
        file: &ParquetFile<R>,
        report: &mut (dyn FnMut(Step) + Send),
    ) -> Result<u64> {
        self.load_as(file, &mut |_| Ok(None), report).await
    }

    /// As [`Loader::load`]. `rename` gets the file's checksum before anything is written, and may give it another name.
    pub async fn load_as<R: ChunkReader + Clone + 'static>(
        &self,
        file: &ParquetFile<R>,
        rename: &mut (dyn FnMut(u32) -> Result<Option<String>> + Send),
        report: &mut (dyn FnMut(Step) + Send),
    ) -> Result<u64> {
        check_file_name(&file.name)?;
        check_file_name(&file.alias)?;
        let source = Source::open(file, &self.table, self.skips_unknown_columns)?;
        if !source.mapping.skipped.is_empty() {
            report(Step::Skipping(&source.mapping.skipped));
        }
        let Checked { values, ends } = self.check(&source, report)?;
        let total = ends.last().copied().unwrap_or(0);
        let own = source.mapping.whole_checksum(values);
        let renamed = rename(own)?.map(|name| ParquetFile { alias: name.clone(), name, ..file.clone() });
        let file = renamed.as_ref().unwrap_or(file);
        let (name, alias) = (file.name.clone(), file.alias.clone());
        let regions = match self.destination.send(LoadRequest::Progress { table: self.id(), name, alias }).await? {
            LoadAnswer::Progress(regions) => regions,
            other => return Err(mismatch(&other)),
        };
        let checksum = known_checksum(file, own, values, &regions)?;
        let pieces = resume::pieces(&regions, &ends);
        let first = pieces.first().map_or(total, |rows| rows.start);
        if first > 0 {
            report(Step::Resumed(first, total));
        }

        let piece = |rows| Piece { name: file.name.clone(), alias: file.alias.clone(), checksum, rows, total };
        let is_in_pieces = self.piece_rows.is_some() || regions.iter().flatten().any(|known| known.pieces.is_some());
        if pieces.len() > 1 && !is_in_pieces && self.write_whole(file, piece(0..total)).await? {
            report(Step::Written(total, total));
            return Ok(total);
        }

        let (mut batches, mut rest) = (source.read(first)?, None);
        let mut request = |rows: &Range<u64>| -> Result<LoadRequest> {
            let batch = next_rows(&file.name, &mut batches, &mut rest, rows.end - rows.start)?;
            let piece = piece(rows.clone());
            let columns: Vec<(String, ColumnType)> =
                source.mapping.columns().map(|column| (column.name.clone(), column.column_type)).collect();
            Ok(LoadRequest::Write { table: self.id(), piece, columns, rows: encode_batch(&batch) })
        };
        let mut next = pieces.first().map(&mut request).transpose()?;
        for (at, rows) in pieces.iter().enumerate() {
            let sending = self.destination.send(next.take().expect("each piece was read before its turn"));
            // The next piece is read while this one is written.
            let (written, read) = join(sending, async { pieces.get(at + 1).map(&mut request).transpose() }).await;
            written?;
            report(Step::Written(rows.end, total));
            next = read?;
        }
        Ok(total)
    }

    /// Writes `file` at once in each region. False: it is too large for that, and nothing was written.
    async fn write_whole<R: ChunkReader>(&self, file: &ParquetFile<R>, piece: Piece) -> Result<bool> {
        match self.destination.send(LoadRequest::FileLimit).await? {
            LoadAnswer::FileLimit(limit) if file.content.len() > limit => return Ok(false),
            LoadAnswer::FileLimit(_) => {}
            other => return Err(mismatch(&other)),
        }

        let content = file.content.get_bytes(0, file.content.len() as usize);
        let whole = WholeFile {
            table: self.id(),
            piece,
            folders: file.folders.clone(),
            skips_unknown_columns: self.skips_unknown_columns,
            content: content.map_err(|err| rows::unreadable(&file.name, &err))?,
        };
        match self.destination.send(LoadRequest::WriteFile(whole)).await {
            // `Request`: the message is larger than a frame.
            Err(Error::Invalid { code: Invalid::OutOfRange | Invalid::Request, .. }) => Ok(false),
            written => written.map(|_| true),
        }
    }

    /// Reads all rows once.
    fn check<R: ChunkReader + Clone + 'static>(
        &self,
        source: &Source<R>,
        report: &mut (dyn FnMut(Step) + Send),
    ) -> Result<Checked> {
        let mut checksum = Checksum::of_columns(source.names());
        let (mut ends, mut start, mut row, mut bytes) = (Vec::new(), 0, 0, 0);
        for batch in source.read(0)? {
            let Converted { given, sizes, .. } = batch?;
            checksum.add(&given).map_err(|err| source.unreadable(&err))?;
            for size in sizes {
                let size = (size + source.mapping.added_bytes) as u64;
                if row > start
                    && (bytes + size > self.piece_bytes || row - start >= self.piece_rows.unwrap_or(PIECE_ROWS))
                {
                    ends.push(row);
                    (start, bytes) = (row, 0);
                }
                (row, bytes) = (row + 1, bytes + size);
            }
            report(Step::Checked(row, source.rows().max(row)));
        }
        if row != source.rows() {
            return Err(source.unreadable(&format_args!("it has {row} rows, and its footer says {}", source.rows())));
        }
        ends.extend((row > start).then_some(row));
        Ok(Checked { values: checksum.finish(), ends })
    }

    fn id(&self) -> (String, TableId) {
        (self.table.name.clone(), self.table.id)
    }
}

/// The checksum under which the regions know the file: `own`, or one of a release that took only whole files and no
/// folders.
fn known_checksum<R: ChunkReader>(
    file: &ParquetFile<R>,
    own: u32,
    values: u32,
    regions: &[Option<FileProgress>],
) -> Result<u32> {
    let Some(known) = regions.iter().flatten().find(|known| known.checksum != own) else { return Ok(own) };
    let in_format_1 = || {
        let bytes = Some(file.content.len()).filter(|bytes| *bytes <= FORMAT_1_BYTES.0)?;
        format_1_checksum(&file.name, file.content.get_bytes(0, bytes as usize).ok()?, FORMAT_1_BYTES.1)
    };
    let is_shared = regions.iter().flatten().all(|other| other.checksum == known.checksum);
    if is_shared && (known.checksum == values || Some(known.checksum) == in_format_1()) {
        return Ok(known.checksum);
    }
    let message = format!("file {:?} was ingested with other rows: give this one another name", file.name);
    Err(Error::invalid(Invalid::DuplicateFile, message))
}

/// The next `count` rows of the file `name`: those of `rest`, then those of `batches`. What is left of the last batch
/// stays in `rest`.
fn next_rows(
    name: &str,
    batches: &mut impl Iterator<Item = Result<Converted>>,
    rest: &mut Option<RecordBatch>,
    count: u64,
) -> Result<RecordBatch> {
    let (mut parts, mut missing) = (Vec::new(), count as usize);
    while missing > 0 {
        let changed = || Error::invalid(Invalid::Evaluation, format!("file {name:?} changed during its ingest"));
        let batch = match rest.take() {
            Some(batch) => batch,
            None => batches.next().ok_or_else(changed)??.rows,
        };
        let taken = missing.min(batch.num_rows());
        *rest = (taken < batch.num_rows()).then(|| batch.slice(taken, batch.num_rows() - taken));
        parts.push(batch.slice(0, taken));
        missing -= taken;
    }
    concat_batches(parts[0].schema_ref(), &parts).map_err(|err| invalid(err.into()))
}
