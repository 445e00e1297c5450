//! Reads a Parquet file as rows of a table, a few megabytes at a time.

use std::fmt::Display;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, UInt32Array};
use arrow::compute::{cast, take};
use arrow::datatypes::{DataType, Field, FieldRef, Schema as ArrowSchema};
use arrow::error::ArrowError;
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder,
};
use parquet::file::metadata::RowGroupMetaData;
use parquet::file::reader::ChunkReader;

use super::ParquetFile;
use super::columns::Mapping;
use super::keys::check_key;
use super::pandas::RangeIndex;
use crate::catalog::TableDef;
use crate::error::{Error, Invalid, Result};
use crate::frontend::ingest::parquet_file::footer;
use crate::frontend::ingest::parquet_size::expanding_row_bytes;
use crate::frontend::ingest::parquet_values::ParquetValues;
use crate::sql::to_column;
use crate::types::{ROW_BYTES, row_bytes};

/// About how many bytes are decoded at a time.
const BATCH_BYTES: usize = 4 << 20;

/// The most rows that are decoded at a time.
const BATCH_ROWS: usize = 8_192;

/// No row that fits [`ROW_BYTES`] takes this much while it is decoded.
const DECODED_ROW_BYTES: u64 = 64 * ROW_BYTES as u64;

/// An open file whose columns match a table.
pub(super) struct Source<'a, R> {
    file: &'a ParquetFile<R>,
    table: &'a TableDef,
    footer: ArrowReaderMetadata,
    values: ParquetValues,
    /// The columns that are read.
    columns: ProjectionMask,
    /// About the bytes of a decoded row, in the widest row group.
    width: u64,
    pub mapping: Mapping,
}

/// Consecutive rows of a file. They are valid rows of the table.
pub(super) struct Converted {
    /// The columns that are read, with the file's types.
    pub given: RecordBatch,
    /// The [columns](Mapping::columns) of the table.
    pub rows: RecordBatch,
    /// The bytes of each of these rows.
    pub sizes: Vec<usize>,
}

/// The rows of a file, in order.
pub(super) struct Batches<'a, R> {
    source: &'a Source<'a, R>,
    reader: ParquetRecordBatchReader,
    /// Rows that were decoded and not yet converted.
    rest: Option<RecordBatch>,
    /// The number of the next row, from 0.
    row: u64,
}

impl<'a, R: ChunkReader + Clone + 'static> Source<'a, R> {
    /// Reads the footer.
    pub(crate) fn open(file: &'a ParquetFile<R>, table: &'a TableDef, skips_unknown: bool) -> Result<Source<'a, R>> {
        let footer = with_views(guarded(&file.name, || footer(&file.content))?);
        let names: Vec<&str> = footer.schema().fields().iter().map(|field| field.name().as_str()).collect();
        let range = RangeIndex::of(footer.metadata().file_metadata());
        let mapping = Mapping::new(&names, &file.folders, range, table, skips_unknown).map_err(|err| match err {
            Error::Invalid { code, message, .. } => Error::invalid(code, format!("file {:?}: {message}", file.name)),
            err => err,
        })?;
        let values = ParquetValues::of(footer.metadata());
        let columns = ProjectionMask::roots(footer.parquet_schema(), mapping.read.iter().map(|(at, _)| *at));
        let width = row_width(file, &footer, &columns)?;
        let source = Source { file, table, footer, values, columns, width, mapping };
        // Each file of a partitioned data frame has the range of the whole frame.
        if let Some((_, range)) = &source.mapping.counted
            && range.rows() != source.rows()
        {
            let message = format!(
                "file {:?} lacks the values of its pandas index {:?}: it has {} rows of a range of {}; write it again with \
                 to_parquet(index=True)",
                file.name,
                range.name,
                source.rows(),
                range.rows()
            );
            return Err(Error::invalid(Invalid::Mismatch, message));
        }
        Ok(source)
    }

    /// The file's names of the columns that are read.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.mapping.read.iter().map(|(at, _)| self.footer.schema().field(*at).name().as_str())
    }

    /// The number of rows, according to the footer.
    pub(crate) fn rows(&self) -> u64 {
        self.footer.metadata().row_groups().iter().map(rows_of).fold(0, u64::saturating_add)
    }

    /// The rows from number `first` on.
    pub(crate) fn read(&self, first: u64) -> Result<Batches<'_, R>> {
        let groups = self.footer.metadata().row_groups();
        let (mut group, mut offset) = (0, first);
        while groups.get(group).is_some_and(|group| rows_of(group) <= offset) {
            (group, offset) = (group + 1, offset - rows_of(&groups[group]));
        }
        let mut builder =
            ParquetRecordBatchReaderBuilder::new_with_metadata(self.file.content.clone(), self.footer.clone())
                .with_projection(self.columns.clone())
                .with_row_groups((group..groups.len()).collect())
                .with_batch_size((BATCH_BYTES / self.width.max(1) as usize).clamp(1, BATCH_ROWS));
        if offset > 0 {
            builder = builder.with_offset(offset as usize);
        }
        Ok(Batches { source: self, reader: guarded(&self.file.name, || builder.build())?, rest: None, row: first })
    }

    /// The error for a file that is damaged or is no Parquet file.
    pub(crate) fn unreadable(&self, cause: &dyn Display) -> Error {
        unreadable(&self.file.name, cause)
    }

    /// Converts decoded rows. The first has the number `first`.
    fn convert(&self, decoded: &RecordBatch, first: u64) -> Result<Converted> {
        let (count, broken) = (decoded.num_rows(), |err: ArrowError| self.unreadable(&err));
        let given: Vec<ArrayRef> = decoded.columns().iter().map(plain).collect::<Result<_, _>>().map_err(broken)?;
        let mut columns = Vec::new();
        for (cells, (at, column)) in given.iter().zip(&self.mapping.read) {
            let cast = |cells: &ArrayRef| {
                let castable = self.values.castable(*at, cells, column.column_type)?;
                check_key(cells, &castable, column, self.table)?;
                to_column(&castable, column, &self.table.name)
            };
            columns.push(self.cast(cells, first, &cast)?);
        }
        for (_, cell) in &self.mapping.constant {
            columns.push(take(cell, &UInt32Array::from(vec![0; count]), None).map_err(broken)?);
        }
        if let Some((column, range)) = &self.mapping.counted {
            columns.push(
                self.cast(&range.cells(first, count), first, &|cells| to_column(cells, column, &self.table.name))?,
            );
        }
        for (cells, column) in columns.iter().zip(self.mapping.columns()) {
            if !column.nullable && cells.null_count() > 0 {
                let row = (0..count).find(|row| cells.is_null(*row)).unwrap_or(0);
                let what = format!("NULL in column {:?} of table {}, which is NOT NULL", column.name, self.table.name);
                return Err(self.in_row(first + row as u64, Invalid::NotNull, &what));
            }
        }
        let rows = batch(self.mapping.columns().map(|column| column.name.as_str()), columns).map_err(broken)?;
        let sizes = row_bytes(&rows);
        if let Some(row) = sizes.iter().position(|bytes| bytes + self.mapping.added_bytes > ROW_BYTES) {
            let what =
                format!("the row has {} bytes, and the limit is {ROW_BYTES}", sizes[row] + self.mapping.added_bytes);
            return Err(self.in_row(first + row as u64, Invalid::OutOfRange, &what));
        }
        Ok(Converted { given: batch(self.names(), given).map_err(broken)?, rows, sizes })
    }

    /// The result of `cast` for `cells`, of which the first is of the row `first`. An error names the first refused
    /// row.
    fn cast(&self, cells: &ArrayRef, first: u64, cast: &dyn Fn(&ArrayRef) -> Result<ArrayRef>) -> Result<ArrayRef> {
        let refusal = |row: usize| match cast(&cells.slice(row, 1)) {
            Err(Error::Invalid { code, message, .. }) => Some(self.in_row(first + row as u64, code, &message)),
            _ => None,
        };
        cast(cells).map_err(|err| (0..cells.len()).find_map(refusal).unwrap_or(err))
    }

    fn in_row(&self, row: u64, code: Invalid, what: &str) -> Error {
        Error::invalid(code, format!("file {:?}, row {}: {what}", self.file.name, row + 1))
    }
}

impl<R: ChunkReader + Clone + 'static> Iterator for Batches<'_, R> {
    type Item = Result<Converted>;

    fn next(&mut self) -> Option<Result<Converted>> {
        let decoded = match self.rest.take() {
            Some(rest) => rest,
            None => match guarded(&self.source.file.name, || self.reader.next().transpose()) {
                Ok(decoded) => decoded?,
                Err(err) => return Some(Err(err)),
            },
        };
        let (count, first) = (fitting(&decoded), self.row);
        self.rest = (count < decoded.num_rows()).then(|| decoded.slice(count, decoded.num_rows() - count));
        self.row += count as u64;
        Some(self.source.convert(&decoded.slice(0, count), first))
    }
}

/// About the bytes of a decoded row, in the widest row group. Fails if even one such row should not be decoded.
fn row_width<R: ChunkReader + Clone + 'static>(
    file: &ParquetFile<R>,
    footer: &ArrowReaderMetadata,
    columns: &ProjectionMask,
) -> Result<u64> {
    let footer = footer.metadata();
    let expanded = guarded(&file.name, || expanding_row_bytes(&file.content, footer, columns, DECODED_ROW_BYTES))?;
    if expanded > DECODED_ROW_BYTES {
        let message =
            format!("file {:?} has a row of over {DECODED_ROW_BYTES} bytes, and the limit is {ROW_BYTES}", file.name);
        return Err(Error::invalid(Invalid::OutOfRange, message));
    }
    let stored = footer.row_groups().iter().map(|group| group.total_byte_size() / group.num_rows().max(1));
    Ok(stored.filter_map(|bytes| u64::try_from(bytes).ok()).fold(expanded, u64::max))
}

fn rows_of(group: &RowGroupMetaData) -> u64 {
    u64::try_from(group.num_rows()).unwrap_or(0)
}

pub(super) fn unreadable(name: &str, cause: &dyn Display) -> Error {
    Error::invalid(Invalid::Evaluation, format!("file {name:?} is not a readable Parquet file: {cause}"))
}

/// Calls the `parquet` crate, which panics on some damaged files.
fn guarded<T, E: Display>(name: &str, read: impl FnOnce() -> Result<T, E>) -> Result<T> {
    match catch_unwind(AssertUnwindSafe(read)) {
        Ok(read) => read.map_err(|err| unreadable(name, &err)),
        Err(_) => Err(unreadable(name, &"its content is inconsistent")),
    }
}

/// `footer` with strings and binaries as views. A view does not copy a long value of a dictionary for each row that has
/// it.
fn with_views(footer: ArrowReaderMetadata) -> ArrowReaderMetadata {
    let viewed = |field: &FieldRef| {
        let values =
            if let DataType::Dictionary(_, values) = field.data_type() { values.as_ref() } else { field.data_type() };
        match values {
            DataType::Utf8 | DataType::LargeUtf8 => field.as_ref().clone().with_data_type(DataType::Utf8View),
            DataType::Binary | DataType::LargeBinary => field.as_ref().clone().with_data_type(DataType::BinaryView),
            _ => field.as_ref().clone(),
        }
    };
    let schema = ArrowSchema::new(footer.schema().fields().iter().map(viewed).collect::<Vec<Field>>());
    let options = ArrowReaderOptions::new().with_schema(Arc::new(schema));
    ArrowReaderMetadata::try_new(footer.metadata().clone(), options).unwrap_or(footer)
}

/// How many of the first rows of `batch` have at most [`BATCH_BYTES`] of strings and binaries. At least one, if it has
/// any.
fn fitting(batch: &RecordBatch) -> usize {
    let views = |cells: &ArrayRef| {
        let strings = cells.as_string_view_opt().map(|cells| cells.views().clone());
        strings.or_else(|| cells.as_binary_view_opt().map(|cells| cells.views().clone()))
    };
    let views: Vec<_> = batch.columns().iter().filter_map(views).collect();
    let mut bytes = 0;
    let too_many = (0..batch.num_rows()).find(|row| {
        // The low 32 bits of a view are its length.
        bytes += views.iter().map(|views| views[*row] as u32 as usize).sum::<usize>();
        bytes > BATCH_BYTES
    });
    too_many.map_or(batch.num_rows(), |row| row.max(1))
}

/// `cells` without views and dictionaries.
fn plain(cells: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    match cells.data_type() {
        DataType::Utf8View => cast(cells, &DataType::Utf8),
        DataType::BinaryView => cast(cells, &DataType::Binary),
        DataType::Dictionary(_, values) => cast(cells, values),
        _ => Ok(cells.clone()),
    }
}

fn batch<'a>(names: impl Iterator<Item = &'a str>, columns: Vec<ArrayRef>) -> Result<RecordBatch, ArrowError> {
    RecordBatch::try_from_iter_with_nullable(names.zip(columns).map(|(name, cells)| (name, cells, true)))
}
