//! Reads a Parquet file. Its values have types, so they are cast, not parsed.

use arrow::array::{Array, ArrayRef, RecordBatch, new_null_array};
use arrow::datatypes::SchemaRef;
use engine::catalog::TableDef;
use engine::frontend::parquet_reader;
use engine::types::Column;

use super::columns::{Names, absent};
use super::{Loaded, Mistake, PARQUET_VALUES_MAX, cast, check_rows, shown};
use crate::scenario::Load;

fn unreadable(err: impl std::fmt::Display) -> Mistake {
    Mistake::of_file(format!("the file cannot be read as Parquet: {err}"))
}

/// The file's columns and its number of rows.
pub(super) fn describe(content: Vec<u8>) -> Result<(SchemaRef, u64), Mistake> {
    let reader = parquet_reader(content.into()).map_err(unreadable)?;
    Ok((reader.schema().clone(), reader.metadata().file_metadata().num_rows().unsigned_abs()))
}

pub(super) fn read(content: Vec<u8>, load: &Load, table: &TableDef) -> Result<Loaded, Mistake> {
    let reader = parquet_reader(content.into()).map_err(unreadable)?;
    let schema = reader.schema().clone();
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
    let reader = reader.with_batch_size(usize::try_from(load.batch).unwrap_or(usize::MAX).max(1));
    let mut batches = Vec::new();
    let mut before = 0;
    for batch in reader.with_limit(usize::try_from(rows).unwrap_or(usize::MAX)).build().map_err(unreadable)? {
        let batch = batch.map_err(unreadable)?;
        let values = |(column, source): (&Column, &Option<usize>)| match *source {
            Some(at) => converted(batch.column(at), file[at], column, load, before),
            None if column.nullable => Ok(new_null_array(&column.column_type.to_arrow(), batch.num_rows())),
            None => Ok(absent(column, batch.num_rows())),
        };
        let arrays = table.schema.columns().iter().zip(&sources).map(values).collect::<Result<Vec<_>, _>>()?;
        batches.push(RecordBatch::try_new(table.schema.to_arrow(), arrays).map_err(Mistake::of_file)?);
        before += batch.num_rows();
    }
    Ok((batches, filled))
}

/// The values of the file's column `name` as `column` holds them. `before` rows of the file precede them.
fn converted(values: &ArrayRef, name: &str, column: &Column, load: &Load, before: usize) -> Result<ArrayRef, Mistake> {
    let convert = |values: &ArrayRef| match load.casts.get(name) {
        Some(through) => cast(&cast(values, through.0)?, column.column_type),
        None => cast(values, column.column_type),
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
