//! Reads the data file of a `load` step as rows of a table.
//!
//! 1. [`Format`] is taken from the step, the file's first bytes or its extension.
//! 2. A text file is decoded (`encoding`) and split into named cells (`delimited`, `json`).
//! 3. The file's columns are matched to the table's by name (`columns`).
//! 4. The cells of a column are converted to its type (`cells`, `number`, `time`).
//!
//! An ambiguous value such as `03/04/2024` or `1,234` is decided by the other values of its column. If they do not decide it, the
//! file is refused, and the message names the key of [`Dialect`] that does. No value is rounded or dropped without such a key.
//!
//! The limit on the decoded size counts only the loaded rows and columns, with the defaults of the columns that the
//! file lacks. Each element of a list counts 32 bytes more than its value.

mod cells;
mod columns;
mod delimited;
mod dialect;
pub(super) mod encoding;
mod json;
mod number;
mod parquet;
mod sheet;
#[cfg(test)]
mod tests;
mod time;

use std::fmt::Display;
use std::fs::File;
use std::io::{Read, Seek};
use std::path::Path;

use arrow::array::{ArrayRef, RecordBatch};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::SchemaRef;
use arrow::row::{RowConverter, SortField};
use engine::catalog::TableDef;
use engine::types::{ColumnType, MergeMode};

use super::Load;
use super::position::beside;
use crate::hash::Hash128;
use crate::outcome::effect::Effect;
use crate::text::counted;
pub(super) use cells::value_of;
pub(crate) use dialect::{Charset, DateFormat, DecimalMark, Delimiter, Dialect, Format};

/// The size of a CSV, TSV or JSON file at most.
pub(crate) const TEXT_BYTES_MAX: u64 = 64 << 20;
/// The values of a CSV, TSV or JSON file at most: rows times columns.
pub(crate) const TEXT_VALUES_MAX: usize = 5_000_000;
/// The size of a Parquet file at most.
pub(crate) const PARQUET_BYTES_MAX: u64 = 1 << 30;
/// The values that a step loads from a Parquet file at most.
pub(crate) const PARQUET_VALUES_MAX: u64 = 100_000_000;
/// The size of the decoded rows that a step loads at most. A small file can expand to any size.
const DECODED_BYTES_MAX: u64 = 1 << 30;

/// What is wrong with a data file. The caller adds the file's name.
#[derive(Debug)]
struct Mistake {
    line: Option<u32>,
    message: String,
}

impl Mistake {
    fn at(line: u32, message: impl Into<String>) -> Mistake {
        Mistake { line: Some(line), message: message.into() }
    }

    fn of_file(message: impl Display) -> Mistake {
        Mistake { line: None, message: message.to_string() }
    }

    fn in_file(self, file: &str) -> String {
        match self.line {
            Some(line) => format!("{file}:{line}: {}", self.message),
            None => format!("{file}: {}", self.message),
        }
    }
}

/// The rows that `load` inserts into `table`, in batches. `directory` is the scenario's.
///
/// # Errors
/// The message names the file and the cause, and the line and the column of a wrong value.
pub(crate) fn read(directory: &Path, load: &Load, table: &TableDef) -> Result<Vec<RecordBatch>, String> {
    self::load(directory, load, table).map(|(batches, _)| batches)
}

/// The batches of a load, and the number of columns that its file fills.
pub(crate) type Loaded = (Vec<RecordBatch>, Effect);

pub(crate) fn load(directory: &Path, load: &Load, table: &TableDef) -> Result<Loaded, String> {
    let mut batches = Vec::new();
    let filled = each_batch(directory, load, table, &mut |batch| batches.push(batch))?;
    Ok((batches, filled))
}

/// Fails as [`read`] does, and keeps no rows.
pub(super) fn check(directory: &Path, load: &Load, table: &TableDef) -> Result<(), String> {
    each_batch(directory, load, table, &mut drop).map(drop)
}

fn each_batch(
    directory: &Path,
    load: &Load,
    table: &TableDef,
    each: &mut dyn FnMut(RecordBatch),
) -> Result<Effect, String> {
    let in_file = |message: &dyn Display| format!("{}: {message}", load.file);
    let (format, content) = match &load.dialect.content {
        Some(text) => {
            let format = Format::of(Path::new(&load.file), text.as_bytes(), load.dialect.format);
            (format.map_err(|message| in_file(&message))?, text.as_bytes().to_vec())
        }
        None => {
            let (format, file) = open(directory, &load.file, load.dialect.format)?;
            (format, content(file).map_err(|err| in_file(&format!("the file cannot be read: {err}")))?)
        }
    };
    let table = &without_row_id(table);
    let filled = match format {
        Format::Parquet => parquet::read(content.into(), load, table, each),
        text => read_text(text, &content, load, table, each),
    };
    filled.map_err(|mistake| mistake.in_file(&load.file))
}

/// A hash of each row's key, in order. Empty if a repeated key loses no row, or is how a topic changes one.
pub(crate) fn keys(table: &TableDef, batches: &[RecordBatch]) -> Vec<u128> {
    let schema = &table.schema;
    if schema.options().merge_mode != MergeMode::LastRow || schema.row_id().is_some() || schema.source().is_some() {
        return Vec::new();
    }

    let of_batch = |batch: &RecordBatch| -> Option<Vec<u128>> {
        let column = |at: usize| batch.column_by_name(&schema.columns()[at].name).cloned();
        let columns: Vec<ArrayRef> = schema.key().into_iter().map(column).collect::<Option<_>>()?;
        let fields = columns.iter().map(|column| SortField::new(column.data_type().clone())).collect();
        let rows = RowConverter::new(fields).ok()?.convert_columns(&columns).ok()?;
        Some(rows.iter().map(|row| Hash128::of(row.as_ref())).collect())
    };
    batches.iter().map(of_batch).collect::<Option<Vec<_>>>().unwrap_or_default().concat()
}

/// How many of the `keys` equal an earlier one.
pub(crate) fn repeats(mut keys: Vec<u128>) -> u64 {
    keys.sort_unstable();
    keys.windows(2).filter(|two| two[0] == two[1]).count() as u64
}

/// `table` with only the columns that a file can give. Its key means nothing.
fn without_row_id(table: &TableDef) -> TableDef {
    let columns: Vec<_> = table.schema.visible_columns().cloned().collect();
    match (table.schema.row_id(), columns.first().map(|column| column.name.clone())) {
        (Some(_), Some(first)) => {
            TableDef { schema: engine::types::Schema::of_view(columns, &[first]), ..table.clone() }
        }
        _ => table.clone(),
    }
}

/// Checks what can be checked without the table. Returns the columns and the row count of a Parquet file.
pub(super) fn inspect(
    directory: &Path,
    file: &str,
    format: Option<Format>,
) -> Result<Option<(SchemaRef, u64)>, String> {
    match open(directory, file, format)? {
        (Format::Parquet, opened) => parquet::describe(opened).map(Some).map_err(|mistake| mistake.in_file(file)),
        _ => Ok(None),
    }
}

/// An estimate of the rows that a load writes. A text file is taken to have a header, and a row on each line.
pub(super) fn rows(directory: &Path, load: &Load) -> Option<u64> {
    let lines = |content: &[u8]| {
        let lines = content.split(|byte| b"\r\n".contains(byte));
        // A line end of UTF-16 has a zero byte in its middle.
        (lines.filter(|line| line.iter().any(|byte| *byte != 0)).count() as u64).saturating_sub(1)
    };
    let all = match &load.dialect.content {
        Some(text) => lines(text.as_bytes()),
        None => {
            let (format, file) = open(directory, &load.file, load.dialect.format).ok()?;
            if format == Format::Parquet { parquet::describe(file).ok()?.1 } else { lines(&content(file).ok()?) }
        }
    };
    Some(load.rows.unwrap_or(all))
}

/// Refuses a step that asks for more rows than the file has.
pub(super) fn check_rows(wanted: Option<u64>, found: u64) -> Result<(), String> {
    match wanted {
        Some(wanted) if wanted > found => {
            Err(format!("`rows` is {wanted}, but the file has {}", counted(found, "row")))
        }
        _ => Ok(()),
    }
}

/// Refuses `rows` rows that take this many bytes.
fn check_bytes(bytes: u64, rows: u64) -> Result<(), Mistake> {
    if bytes <= DECODED_BYTES_MAX {
        return Ok(());
    }
    Err(Mistake::of_file(format!(
        "the decoded rows take more than {} MiB, which is the limit for a load; load fewer than {rows} `rows`, or fewer columns",
        DECODED_BYTES_MAX >> 20
    )))
}

/// Opens a file that is within the limits, and finds its format.
fn open(directory: &Path, file: &str, format: Option<Format>) -> Result<(Format, File), String> {
    let path = super::folders::data_file(directory, file);
    let unreadable = |err: std::io::Error| match err.kind() {
        std::io::ErrorKind::NotFound => format!("there is no file {}{}", path.display(), beside(&path)),
        _ => format!("{} cannot be read: {err}", path.display()),
    };
    let metadata = std::fs::metadata(&path).map_err(unreadable)?;
    if !metadata.is_file() {
        return Err(format!("{} is not a regular file", path.display()));
    }
    let mut opened = File::open(&path).map_err(unreadable)?;
    let mut start = Vec::new();
    opened.by_ref().take(64).read_to_end(&mut start).map_err(unreadable)?;
    let format = Format::of(&path, &start, format).map_err(|message| format!("{file}: {message}"))?;
    let limit = if format == Format::Parquet { PARQUET_BYTES_MAX } else { TEXT_BYTES_MAX };
    if metadata.len() > limit {
        let (size, limit) = (metadata.len(), limit >> 20);
        return Err(format!("{file}: the file has {size} bytes; the limit for the format {format} is {limit} MiB"));
    }
    opened.rewind().map_err(unreadable)?;
    Ok((format, opened))
}

/// The file may have grown since it was opened.
fn content(file: File) -> std::io::Result<Vec<u8>> {
    let mut content = Vec::new();
    file.take(PARQUET_BYTES_MAX).read_to_end(&mut content)?;
    Ok(content)
}

fn read_text(
    format: Format,
    content: &[u8],
    load: &Load,
    table: &TableDef,
    each: &mut dyn FnMut(RecordBatch),
) -> Result<Effect, Mistake> {
    let text = encoding::decode(content, load.dialect.encoding).map_err(|wrong| {
        let message = format!(
            "{}; save the file as UTF-8, or set `encoding`, like \"windows-1252\" or \"utf-16le\"",
            wrong.cause
        );
        Mistake::at(wrong.line(), message)
    })?;
    let sheet = match format {
        Format::Jsonl => json::split(&text),
        _ => delimited::split(&text, format, load, table)?,
    };
    let (rows, filled) = sheet.into_rows(load, table)?;
    let batch = usize::try_from(load.batch).unwrap_or(usize::MAX).max(1);
    for start in (0..rows.num_rows()).step_by(batch) {
        each(rows.slice(start, batch.min(rows.num_rows() - start)));
    }
    Ok(filled)
}

/// A value that the type cannot hold is an error, not a NULL.
fn cast(values: &ArrayRef, to: ColumnType) -> Result<ArrayRef, arrow::error::ArrowError> {
    cast_with_options(values, &to.to_arrow(), &CastOptions { safe: false, ..CastOptions::default() })
}

/// A user's text in a message: quoted, with control characters escaped, and shortened.
fn shown(text: &str) -> String {
    match text.char_indices().nth(60) {
        Some((end, _)) => format!("{:?}..", &text[..end]),
        None => format!("{text:?}"),
    }
}
