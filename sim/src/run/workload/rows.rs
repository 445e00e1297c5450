//! Rows that clients make up, and how a statement names them.

use arrow::array::RecordBatch;
use engine::catalog::TableDef;
use engine::types::{ColumnType, Key, Value, encode_key};

use crate::facts::rows::key_types;
use crate::run::clients::quoted;

/// The cells of a row in the order of the table.
pub(super) type Cells = Vec<Value>;

pub(super) fn batch_of(table: &TableDef, row: &Cells) -> RecordBatch {
    let schema = table.schema.to_arrow();
    let columns = row.iter().zip(table.schema.columns());
    let columns = columns.map(|(cell, column)| Value::to_array(std::slice::from_ref(cell), column.column_type));
    RecordBatch::try_new(schema, columns.collect()).expect("the cells are of their columns' types")
}

pub(super) fn key_values(table: &TableDef, row: &Cells) -> Vec<Value> {
    table.schema.key().iter().map(|at| row[*at].clone()).collect()
}

pub(super) fn key_of(table: &TableDef, row: &Cells) -> Key {
    encode_key(&key_values(table, row), &key_types(table))
}

/// `a = 1 AND b = 'x'` for the key columns.
pub(super) fn condition(table: &TableDef, key: &[Value]) -> String {
    let columns = table.schema.key().into_iter().map(|at| &table.schema.columns()[at]);
    let parts: Vec<String> = columns
        .zip(key)
        .map(|(column, value)| match (column.column_type, value) {
            (ColumnType::Timestamp(_), Value::Timestamp(count)) => {
                format!("{} = arrow_cast({count}, '{}')", quoted(&column.name), timestamp(column.column_type))
            }
            _ => format!("{} = {}", quoted(&column.name), literal(value)),
        })
        .collect();
    parts.join(" AND ")
}

fn timestamp(column_type: ColumnType) -> String {
    format!("{:?}", column_type.to_arrow())
}

pub(super) fn literal(value: &Value) -> String {
    match value {
        Value::Float(value) => format!("{value:?}"),
        Value::Date(days) => format!("arrow_cast(arrow_cast({days}, 'Int32'), 'Date32')"),
        other => other.to_string(),
    }
}

/// A key of the client's own. Every type of a key column has room for some thousand of them.
pub(super) fn key_cell(column_type: ColumnType, client: u64, unique: u64) -> Value {
    match column_type {
        ColumnType::String => Value::String(format!("w{client:02}-{unique:07}")),
        ColumnType::Binary => Value::Binary(unique.to_be_bytes().to_vec()),
        ColumnType::Int8 | ColumnType::Int16 => Value::Int((unique % 100) as i64),
        ColumnType::Int32 | ColumnType::Int64 => Value::Int(unique as i64),
        ColumnType::UInt8 | ColumnType::UInt16 => Value::UInt(unique % 100),
        ColumnType::UInt32 | ColumnType::UInt64 => Value::UInt(unique),
        ColumnType::Boolean => Value::Boolean(unique.is_multiple_of(2)),
        ColumnType::Float32 | ColumnType::Float64 => Value::Float(unique as f64),
        ColumnType::Decimal { .. } => Value::Decimal(i128::from(unique)),
        ColumnType::Date => Value::Date((unique % 100_000) as i32),
        // January 2013, in milliseconds where the unit is that.
        ColumnType::Timestamp(_) => Value::Timestamp(1_356_998_400_000 + unique as i64 * 1_000),
    }
}

pub(super) fn field_cell(column_type: ColumnType, number: u64) -> Value {
    match column_type {
        ColumnType::Boolean => Value::Boolean(number.is_multiple_of(2)),
        ColumnType::Int8 => Value::Int((number % 100) as i64),
        ColumnType::Int16 => Value::Int((number % 10_000) as i64),
        ColumnType::Int32 | ColumnType::Int64 => Value::Int(number as i64),
        ColumnType::UInt8 => Value::UInt(number % 100),
        ColumnType::UInt16 => Value::UInt(number % 10_000),
        ColumnType::UInt32 | ColumnType::UInt64 => Value::UInt(number),
        ColumnType::Float32 | ColumnType::Float64 => Value::Float(number as f64),
        ColumnType::Decimal { .. } => Value::Decimal(i128::from(number % 100)),
        ColumnType::String => Value::String(format!("v{number}")),
        ColumnType::Binary => Value::Binary(number.to_be_bytes().to_vec()),
        ColumnType::Date => Value::Date((number % 100_000) as i32),
        ColumnType::Timestamp(_) => Value::Timestamp(number as i64),
    }
}
