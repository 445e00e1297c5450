//! Turns a scanned batch into rows.
//!
//! Nearly every scanned row is one that the model has. Such a row is compared with the columns in place and then shared,
//! so nothing is allocated for it, and later comparisons only look at its address.

use std::collections::btree_map::Range;

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, StringArray};
use arrow::buffer::NullBuffer;
use arrow::datatypes::{DataType, Float64Type, Int32Type, Int64Type};
use engine::types::{ColumnId, Key, Schema, Value, encode_keys};

use super::{Cells, RegionModel, Row, Versions, row_at};

/// A scanned row is compared with this many of its key's newest versions. If none matches, it is built from the batch.
const VERSIONS_TRIED: usize = 2;

/// The rows of `batch` with their keys. The result is equal with and without `model`.
pub(crate) fn scanned_rows(model: Option<&RegionModel>, schema: &Schema, batch: &RecordBatch) -> Vec<(Key, Row)> {
    let columns = schema.columns().iter().zip(batch.columns());
    let mut columns: Vec<Column> = columns.map(|(column, array)| Column::new(column.id, array)).collect();
    columns.sort_by_key(|column| column.id);

    let mut following: Range<Key, Versions> = Range::default();
    let mut known = |key: &Key, number: usize| {
        let versions = match following.next() {
            Some((next, versions)) if next == key => versions,
            _ => {
                following = model?.versions.range::<Key, _>(key..);
                following.next()?.1
            }
        };
        let latest = versions.values().rev().take(VERSIONS_TRIED);
        latest.flatten().find(|row| has_row(&columns, number, row)).cloned()
    };

    let keyed = |(number, key): (usize, Key)| {
        let row = known(&key, number).unwrap_or_else(|| row_at(schema, batch, number));
        (key, row)
    };
    encode_keys(batch, &schema.key()).into_iter().enumerate().map(keyed).collect()
}

fn has_row(columns: &[Column], number: usize, Cells(cells): &Cells) -> bool {
    columns.len() == cells.len()
        && columns.iter().zip(cells).all(|(column, (id, cell))| column.id == *id && column.has(number, cell))
}

struct Column<'a> {
    id: ColumnId,
    nulls: Option<&'a NullBuffer>,
    values: Values<'a>,
}

/// The common types are downcast once.
enum Values<'a> {
    Int32(&'a [i32]),
    Int64(&'a [i64]),
    Float64(&'a [f64]),
    Text(&'a StringArray),
    Other(&'a ArrayRef),
}

impl<'a> Column<'a> {
    fn new(id: ColumnId, array: &'a ArrayRef) -> Column<'a> {
        let values = match array.data_type() {
            DataType::Int32 => Values::Int32(array.as_primitive::<Int32Type>().values()),
            DataType::Int64 => Values::Int64(array.as_primitive::<Int64Type>().values()),
            DataType::Float64 => Values::Float64(array.as_primitive::<Float64Type>().values()),
            DataType::Utf8 => Values::Text(array.as_string()),
            _ => Values::Other(array),
        };
        Column { id, nulls: array.nulls(), values }
    }

    fn has(&self, row: usize, cell: &Value) -> bool {
        if self.nulls.is_some_and(|nulls| nulls.is_null(row)) {
            return cell.is_null();
        }
        match (&self.values, cell) {
            (Values::Int32(values), Value::Int(cell)) => i64::from(values[row]) == *cell,
            (Values::Int64(values), Value::Int(cell)) => values[row] == *cell,
            (Values::Float64(values), Value::Float(cell)) => values[row].to_bits() == cell.to_bits(),
            (Values::Text(values), Value::String(cell)) => values.value(row) == cell,
            (Values::Other(array), _) => Value::of_cell(array, row) == *cell,
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use engine::types::ColumnType;

    use super::*;

    #[test]
    fn a_column_has_only_its_own_cells() {
        let text = |text: &str| Value::String(text.to_string());
        let cases = [
            (ColumnType::Int32, [Value::Null, Value::Int(0), Value::Int(1)]),
            (ColumnType::Int64, [Value::Null, Value::Int(0), Value::Int(1 << 32)]),
            (ColumnType::Float64, [Value::Float(f64::NAN), Value::Float(0.0), Value::Float(-0.0)]),
            (ColumnType::String, [Value::Null, text(""), text("0")]),
            (ColumnType::Date, [Value::Null, Value::Date(0), Value::Date(1)]),
        ];
        for (column_type, cells) in &cases {
            let array = Value::to_array(cells, *column_type);
            let column = Column::new(ColumnId(1), &array);
            for (row, own) in cells.iter().enumerate() {
                for cell in cases.iter().flat_map(|(_, cells)| cells) {
                    assert_eq!(column.has(row, cell), cell == own, "{cell} at the place of {own}");
                }
            }
        }
    }
}
