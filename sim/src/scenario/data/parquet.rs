//! Reads a Parquet file. Its values have types, so they are cast, not parsed.

use std::fs::File;

use arrow::array::{Array, ArrayRef, RecordBatch, new_null_array};
use arrow::datatypes::SchemaRef;
use bytes::Bytes;
use engine::catalog::TableDef;
use engine::frontend::{ParquetValues, decoded_bytes, has_lost_digits, parquet_reader};
use engine::sql::to_column;
use engine::types::{Column, ColumnType};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;

use super::columns::{Names, absent, absent_bytes};
use super::{DECODED_BYTES_MAX, Mistake, PARQUET_VALUES_MAX, cast, check_bytes, check_rows, shown};
use crate::outcome::effect::Effect;
use crate::scenario::Load;

fn unreadable(err: impl std::fmt::Display) -> Mistake {
    Mistake::of_file(format!("the file cannot be read as Parquet: {err}"))
}

/// The file's columns and its number of rows. Only its footer is read.
pub(super) fn describe(file: File) -> Result<(SchemaRef, u64), Mistake> {
    let reader = ParquetRecordBatchReaderBuilder::try_new(file).map_err(unreadable)?;
    Ok((reader.schema().clone(), reader.metadata().file_metadata().num_rows().unsigned_abs()))
}

/// Gives each batch to `each`, and returns the filled columns.
pub(super) fn read(
    content: Bytes,
    load: &Load,
    table: &TableDef,
    each: &mut dyn FnMut(RecordBatch),
) -> Result<Effect, Mistake> {
    let reader = parquet_reader(content.clone()).map_err(unreadable)?;
    let schema = reader.schema().clone();
    let meanings = ParquetValues::of(reader.metadata());
    let found = reader.metadata().file_metadata().num_rows().unsigned_abs();
    check_rows(load.rows, found).map_err(Mistake::of_file)?;
    let rows = load.rows.unwrap_or(found);
    if rows.saturating_mul(schema.fields().len().max(table.schema.columns().len()) as u64) > PARQUET_VALUES_MAX {
        let message =
            format!("the limit for a Parquet file is {PARQUET_VALUES_MAX} values; load fewer than {rows} `rows`");
        return Err(Mistake::of_file(message));
    }
    let file: Vec<&str> = schema.fields().iter().map(|field| field.name().as_str()).collect();
    let names = Names::new(table, &load.dialect)?;
    let filled = names.check(&file, &load.dialect).map_err(Mistake::of_file)?;
    let mut sources = Vec::new();
    for position in 0..table.schema.columns().len() {
        let alike: Vec<usize> = (0..file.len()).filter(|at| names.position(file[*at]) == Some(position)).collect();
        sources.push(match (alike.iter().find(|at| names.is_exact(file[**at])), alike.as_slice()) {
            (Some(exact), _) => Some(*exact),
            (None, [one, two, ..]) => {
                let (one, two) = (shown(file[*one]), shown(file[*two]));
                return Err(Mistake::of_file(format!(
                    "{one} and {two} name the same column; choose one with `columns`"
                )));
            }
            (None, _) => alike.first().copied(),
        });
    }

    // Only the columns that are loaded are decoded, in the file's order.
    let mut read = Vec::from_iter(sources.iter().flatten().copied());
    read.sort_unstable();
    let columns = ProjectionMask::roots(reader.parquet_schema(), read.iter().copied());
    let decoded = decoded_bytes(&content, reader.metadata(), &columns, rows, DECODED_BYTES_MAX).map_err(unreadable)?;
    let lacking = table.schema.columns().iter().zip(&sources).filter(|(column, at)| at.is_none() && !column.nullable);
    check_bytes(lacking.map(|(column, _)| absent_bytes(column, rows)).fold(decoded, u64::saturating_add), rows)?;

    let reader =
        reader.with_projection(columns).with_batch_size(usize::try_from(load.batch).unwrap_or(usize::MAX).max(1));
    let mut before = 0;
    for batch in reader.with_limit(usize::try_from(rows).unwrap_or(usize::MAX)).build().map_err(unreadable)? {
        let batch = batch.map_err(unreadable)?;
        let values = |(column, source): (&Column, &Option<usize>)| match *source {
            Some(at) => {
                let castable = |values: &ArrayRef, to| meanings.castable(at, values, to).map_err(message_of);
                converted(
                    batch.column(read.partition_point(|other| *other < at)),
                    &castable,
                    file[at],
                    column,
                    load,
                    before,
                )
            }
            None if column.nullable => Ok(new_null_array(&column.column_type.to_arrow(), batch.num_rows())),
            None => Ok(absent(column, batch.num_rows())),
        };
        let arrays = table.schema.columns().iter().zip(&sources).map(values).collect::<Result<Vec<_>, _>>()?;
        each(RecordBatch::try_new(table.schema.to_arrow(), arrays).map_err(Mistake::of_file)?);
        before += batch.num_rows();
    }
    Ok(filled)
}

/// The values of the file's column `name` as `column` holds them. `before` rows of the file precede them.
fn converted(
    values: &ArrayRef,
    castable: &dyn Fn(&ArrayRef, ColumnType) -> Result<ArrayRef, String>,
    name: &str,
    column: &Column,
    load: &Load,
    before: usize,
) -> Result<ArrayRef, Mistake> {
    let to = column.column_type;
    let convert = |values: &ArrayRef| {
        if let Some(through) = load.casts.get(name) {
            let values = cast(&castable(values, through.0)?, through.0);
            return values.and_then(|values| cast(&values, to)).map_err(|err| err.to_string());
        }
        let converted = to_column(&castable(values, to)?, column, &load.table).map_err(message_of)?;
        if has_lost_digits(values, &converted) {
            return Err(format!(
                "it is more precise; to drop the extra digits, set `casts = {{ {name:?} = \"{to}\" }}`"
            ));
        }
        Ok(converted)
    };
    let wrong = |row: usize, cause: String| {
        Mistake::of_file(format!("row {}, column {}: {cause}", before + row + 1, shown(name)))
    };
    let converted = convert(values).map_err(|err| {
        let row = (0..values.len()).find(|row| convert(&values.slice(*row, 1)).is_err());
        wrong(row.unwrap_or(0), format!("the value does not fit {}: {err}", column.column_type))
    })?;
    match (0..converted.len()).find(|row| !column.nullable && converted.is_null(*row)) {
        Some(row) => Err(wrong(row, format!("the value is NULL, but {} is NOT NULL", column.name))),
        None => Ok(converted),
    }
}

fn message_of(err: engine::Error) -> String {
    match err {
        engine::Error::Invalid { message, .. } => message,
        err => err.to_string(),
    }
}
