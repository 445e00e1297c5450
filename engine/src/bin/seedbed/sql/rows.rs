//! The rows of an answer, and their cells as text.

use arrow::array::{Array, RecordBatch};
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use arrow::ipc::reader::StreamReader;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use engine::error::{Error, Invalid, Result};

pub struct Rows {
    pub schema: SchemaRef,
    pub batches: Vec<RecordBatch>,
}

impl Rows {
    /// Reads an Arrow IPC stream.
    pub fn decode(bytes: &[u8]) -> Result<Rows> {
        let reader = StreamReader::try_new(bytes, None).map_err(unprintable)?;
        let schema = reader.schema();
        Ok(Rows { schema, batches: reader.collect::<Result<_, _>>().map_err(unprintable)? })
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.schema.fields().iter().map(|field| field.name().as_str())
    }
}

/// The rows of `batch`. A cell is none for NULL.
pub fn cells(batch: &RecordBatch) -> Result<Vec<Vec<Option<String>>>> {
    let mut rows = vec![Vec::new(); batch.num_rows()];
    let options = FormatOptions::default().with_null("NULL");
    for column in batch.columns() {
        let formatter = ArrayFormatter::try_new(column.as_ref(), &options).map_err(unprintable)?;
        let nulls = column.logical_nulls();
        for (at, row) in rows.iter_mut().enumerate() {
            let has_value = nulls.as_ref().is_none_or(|nulls| nulls.is_valid(at));
            row.push(has_value.then(|| formatter.value(at).try_to_string()).transpose().map_err(unprintable)?);
        }
    }
    Ok(rows)
}

pub fn unprintable(err: ArrowError) -> Error {
    Error::invalid(Invalid::Evaluation, format!("cannot print the result: {err}"))
}
