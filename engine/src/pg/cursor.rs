//! A result on its way to the client, one row at a time.

use arrow::array::RecordBatch;
use arrow::datatypes::{DataType, Schema};
use bytes::{BufMut, BytesMut};
use pgwire::messages::data::{DataRow, FieldDescription, RowDescription};

use super::cancel::{Cancel, cancelled};
use super::dialect::Names;
use super::failure::{Failure, Outcome, without_nul};
use super::types::{WireType, modifier};
use super::value::{Cells, cast};
use super::wire::Wire;
use crate::frontend::RowStream;

/// A column of a result, as the client is told.
#[derive(Clone, Debug)]
pub(super) struct Column {
    pub name: String,
    data_type: DataType,
    is_binary: bool,
}

impl Column {
    /// The columns of `schema`, in text format.
    pub(crate) fn all(schema: &Schema, names: &Names) -> Outcome<Vec<Column>> {
        if schema.fields().len() > i16::MAX as usize {
            return Err(Failure::limit(format!("a result has at most {} columns", i16::MAX)));
        }
        let fields =
            schema.fields().iter().map(|field| (without_nul(names.of(field.name())), field.data_type().clone()));
        Ok(fields.map(|(name, data_type)| Column { name, data_type, is_binary: false }).collect())
    }
}

/// Whether a client decodes both lists of columns in the same way.
pub(super) fn are_alike(one: &[Column], other: &[Column]) -> bool {
    let is_alike = |(one, other): (&Column, &Column)| {
        one.name == other.name && WireType::of(&one.data_type) == WireType::of(&other.data_type)
    };
    one.len() == other.len() && one.iter().zip(other).all(is_alike)
}

pub(super) fn row_description(columns: &[Column]) -> RowDescription {
    let field = |Column { name, data_type, is_binary }: &Column| {
        let wire = WireType::of(data_type);
        FieldDescription::new(name.clone(), 0, 0, wire.oid(), wire.size(), modifier(data_type), (*is_binary).into())
    };
    RowDescription::new(columns.iter().map(field).collect())
}

/// Whether each of `count` values is binary. A message has no format code, one for all values, or one for each.
pub(super) fn are_binary(codes: &[i16], count: usize) -> Outcome<Vec<bool>> {
    match codes {
        _ if codes.iter().any(|code| !matches!(code, 0 | 1)) => Err(Failure::protocol("a format code must be 0 or 1")),
        [] => Ok(vec![false; count]),
        [code] => Ok(vec![*code == 1; count]),
        _ if codes.len() == count => Ok(codes.iter().map(|code| *code == 1).collect()),
        _ => Err(Failure::protocol(format!("the message has {} format codes for {count} values", codes.len()))),
    }
}

/// The rows of a statement, and the position in them.
pub(super) struct Cursor {
    pub columns: Vec<Column>,
    /// The command tag, without a count.
    pub tag: &'static str,
    rows: RowStream,
    cells: Vec<Cells>,
    /// The number of rows in `cells`.
    length: usize,
    /// The row after the current one.
    next: usize,
    /// A buffer for the text of a cell.
    text: String,
}

impl Cursor {
    pub(crate) fn new(rows: RowStream, names: &Names, tag: &'static str) -> Outcome<Cursor> {
        let columns = Column::all(rows.schema(), names)?;
        Ok(Cursor { columns, tag, rows, cells: Vec::new(), length: 0, next: 0, text: String::new() })
    }

    /// Sends the rows in the formats of a Bind, and in the types that the client was told when it prepared the
    /// statement.
    pub(crate) fn conform(&mut self, described: Option<&[Column]>, formats: &[i16]) -> Outcome<()> {
        if let Some(described) = described {
            let fits =
                |(is, was): (&Column, &Column)| is.name == was.name && is_convertible(&is.data_type, &was.data_type);
            if described.len() != self.columns.len() || !self.columns.iter().zip(described).all(fits) {
                return Err(Failure::stale_statement());
            }
            // A type of the same wire type stays, so that the scale of a DECIMAL is that of its values.
            for (is, was) in self.columns.iter_mut().zip(described) {
                if WireType::of(&is.data_type) != WireType::of(&was.data_type) {
                    is.data_type = was.data_type.clone();
                }
            }
        }
        let are_binary = are_binary(formats, self.columns.len())?;
        self.columns.iter_mut().zip(are_binary).for_each(|(column, is_binary)| column.is_binary = is_binary);
        Ok(())
    }

    /// Moves to the next row. False: there is none.
    pub(crate) async fn advance(&mut self, cancel: &Cancel, wire: &mut Wire) -> Outcome<bool> {
        while self.next == self.length {
            self.rows.spend(wire.busy_time());
            let next = wire.watching(self.rows.next_batch());
            let Some(batch) = cancel.unless_requested(next).await.ok_or_else(cancelled)?? else {
                return Ok(false);
            };
            (self.cells, self.length, self.next) = (self.convert(&batch)?, batch.num_rows(), 0);
        }
        self.next += 1;
        Ok(true)
    }

    /// The text of the current row's cell in `column`; none for NULL.
    pub(crate) fn text(&mut self, column: usize, has_nanos: bool) -> Outcome<Option<&str>> {
        let (cells, row) = (&self.cells[column], self.next - 1);
        if cells.is_null(row) {
            return Ok(None);
        }
        self.text.clear();
        cells.text(row, has_nanos, &mut self.text)?;
        Ok(Some(&self.text))
    }

    /// The current row.
    pub(crate) fn data_row(&mut self, has_nanos: bool) -> Outcome<DataRow> {
        let (mut data, row) = (BytesMut::with_capacity(16 * self.columns.len()), self.next - 1);
        for column in 0..self.columns.len() {
            data.put_i32(-1);
            let start = data.len();
            if self.cells[column].is_null(row) {
                continue;
            } else if self.columns[column].is_binary {
                self.cells[column].binary(row, &mut data)?;
            } else {
                data.put_slice(self.text(column, has_nanos)?.unwrap_or_default().as_bytes());
            }
            let length = (data.len() - start) as i32;
            data[start - 4..start].copy_from_slice(&length.to_be_bytes());
        }
        Ok(DataRow::new(data, self.columns.len() as i16))
    }

    fn convert(&self, batch: &RecordBatch) -> Outcome<Vec<Cells>> {
        let arrays = batch.columns().iter().zip(&self.columns);
        arrays
            .map(|(array, column)| match WireType::of(array.data_type()) == WireType::of(&column.data_type) {
                true => Cells::new(array),
                false => Cells::new(&cast(array, &column.data_type)?),
            })
            .collect()
    }
}

/// Whether a column that was described as `was` can carry values of type `is`. They differ where a parameter became a
/// literal.
fn is_convertible(is: &DataType, was: &DataType) -> bool {
    WireType::of(is) == WireType::of(was)
        || matches!(is, DataType::Null | DataType::Utf8)
        || is.is_numeric() && was.is_numeric() && (is.is_integer() || !was.is_integer())
}
