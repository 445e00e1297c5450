//! Rows of the PostgreSQL protocol as Arrow arrays, so that the oracles can compare them with the query's meaning.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions};
use arrow::datatypes::{Field, Schema};
use bytes::{Buf, Bytes};
use chrono::{NaiveDate, NaiveDateTime};
use engine::error::Invalid;
use engine::frontend::Output;
use engine::types::{ColumnType, TimeUnit, Value};
use engine::{Error, Result};

/// Days from 1970 to 2000, where the binary formats count from.
const EPOCH_DAYS: i32 = 10_957;

/// The rows of a result so far.
pub(super) struct Rows {
    columns: Vec<Column>,
    count: usize,
}

struct Column {
    name: String,
    /// None: the engine's tables have no such type, and the cells stay text.
    of: Option<ColumnType>,
    is_binary: bool,
    cells: Vec<Option<Bytes>>,
}

impl Rows {
    /// From the body of a RowDescription.
    pub(super) fn described(mut body: Bytes) -> Rows {
        let mut columns = Vec::new();
        for _ in 0..body.get_i16() {
            let name = body.split_to(body.iter().position(|byte| *byte == 0).expect("a name ends with NUL"));
            // The NUL, the table and the column's number.
            body.advance(7);
            let (oid, _size, modifier, _format) = (body.get_u32(), body.get_i16(), body.get_i32(), body.get_i16());
            let name = String::from_utf8_lossy(&name).into_owned();
            columns.push(Column { name, of: column_type(oid, modifier), is_binary: false, cells: Vec::new() });
        }
        Rows { columns, count: 0 }
    }

    /// Chooses the binary format for each column that loses nothing by it. Returns the format codes.
    pub(super) fn choose_binary(&mut self) -> Vec<i16> {
        for column in &mut self.columns {
            column.is_binary = column.of.is_some_and(|of| of != ColumnType::Timestamp(TimeUnit::Nanosecond));
        }
        self.columns.iter().map(|column| column.is_binary.into()).collect()
    }

    /// Adds the body of a DataRow.
    pub(super) fn push(&mut self, mut body: Bytes) {
        assert_eq!(body.get_i16() as usize, self.columns.len(), "a row has the columns of its description");
        for column in &mut self.columns {
            column.cells.push(usize::try_from(body.get_i32()).ok().map(|length| body.split_to(length)));
        }
        self.count += 1;
    }

    pub(super) fn finish(self) -> Result<Output> {
        let arrays = self.columns.iter().map(Column::array).collect::<Result<Vec<ArrayRef>>>()?;
        let field = |(column, array): (&Column, &ArrayRef)| Field::new(&column.name, array.data_type().clone(), true);
        let schema = Arc::new(Schema::new(self.columns.iter().zip(&arrays).map(field).collect::<Vec<_>>()));
        let options = RecordBatchOptions::new().with_row_count(Some(self.count));
        let batch = RecordBatch::try_new_with_options(schema.clone(), arrays, &options).expect("the schema is theirs");
        Ok(Output::Rows { schema, batches: vec![batch] })
    }
}

impl Column {
    fn array(&self) -> Result<ArrayRef> {
        let of = self.of.unwrap_or(ColumnType::String);
        let value = |cell: &Option<Bytes>| {
            let Some(bytes) = cell else { return Ok(Value::Null) };
            let value = if self.is_binary {
                binary(of, bytes)
            } else {
                str::from_utf8(bytes).ok().and_then(|cell| text(of, cell))
            };
            let message = || format!("the PostgreSQL port sent {bytes:?} in column {}, which is {of}", self.name);
            value.filter(|value| value.fits(of)).ok_or_else(|| Error::invalid(Invalid::Mismatch, message()))
        };
        Ok(Value::to_array(&self.cells.iter().map(value).collect::<Result<Vec<_>>>()?, of))
    }
}

fn column_type(oid: u32, modifier: i32) -> Option<ColumnType> {
    Some(match (oid, modifier) {
        (16, _) => ColumnType::Boolean,
        (17, _) => ColumnType::Binary,
        (20, _) => ColumnType::Int64,
        (21, _) => ColumnType::Int16,
        (23, _) => ColumnType::Int32,
        (25, _) => ColumnType::String,
        (700, _) => ColumnType::Float32,
        (701, _) => ColumnType::Float64,
        (1082, _) => ColumnType::Date,
        (1114 | 1184, 0) => ColumnType::Timestamp(TimeUnit::Second),
        (1114 | 1184, 3) => ColumnType::Timestamp(TimeUnit::Millisecond),
        (1114 | 1184, 6) => ColumnType::Timestamp(TimeUnit::Microsecond),
        (1114 | 1184, _) => ColumnType::Timestamp(TimeUnit::Nanosecond),
        (1700, 4..) => ColumnType::Decimal { precision: ((modifier - 4) >> 16) as u8, scale: (modifier - 4) as i8 },
        _ => return None,
    })
}

fn text(of: ColumnType, text: &str) -> Option<Value> {
    Some(match of {
        ColumnType::Boolean => Value::Boolean(["f", "t"].iter().position(|word| *word == text)? == 1),
        ColumnType::Float32 => Value::Float(text.parse::<f32>().ok()?.into()),
        ColumnType::Float64 => Value::Float(text.parse().ok()?),
        // The text has as many decimals as the type.
        ColumnType::Decimal { .. } => Value::Decimal(text.replace('.', "").parse().ok()?),
        ColumnType::String => Value::String(text.to_string()),
        ColumnType::Binary => {
            let byte = |pair: &[u8]| u8::from_str_radix(str::from_utf8(pair).ok()?, 16).ok();
            Value::Binary(text.strip_prefix("\\x")?.as_bytes().chunks(2).map(byte).collect::<Option<_>>()?)
        }
        ColumnType::Date => {
            Value::Date(NaiveDate::parse_from_str(&signed_year(text)?, "%Y-%m-%d").ok()?.to_epoch_days())
        }
        ColumnType::Timestamp(unit) => {
            let time = signed_year(text)?;
            let time =
                NaiveDateTime::parse_from_str(time.trim_end_matches("+00"), "%Y-%m-%d %H:%M:%S%.f").ok()?.and_utc();
            timestamp(i128::from(time.timestamp()) * 1_000_000_000 + i128::from(time.timestamp_subsec_nanos()), unit)?
        }
        _ => Value::Int(text.parse().ok()?),
    })
}

/// `0001-01-01 BC` as `+0000-01-01`.
fn signed_year(text: &str) -> Option<String> {
    let (year, rest) = text.split_once('-')?;
    let year: i32 = year.parse().ok()?;
    Some(match rest.strip_suffix(" BC") {
        Some(rest) => format!("{:+05}-{rest}", 1 - year),
        None => format!("{year:+05}-{rest}"),
    })
}

fn binary(of: ColumnType, mut bytes: &[u8]) -> Option<Value> {
    let value = match of {
        ColumnType::String => return String::from_utf8(bytes.to_vec()).ok().map(Value::String),
        ColumnType::Binary => return Some(Value::Binary(bytes.to_vec())),
        ColumnType::Boolean => Value::Boolean(bytes.try_get_u8().ok()? == 1),
        ColumnType::Int16 => Value::Int(bytes.try_get_i16().ok()?.into()),
        ColumnType::Int32 => Value::Int(bytes.try_get_i32().ok()?.into()),
        ColumnType::Float32 => Value::Float(bytes.try_get_f32().ok()?.into()),
        ColumnType::Float64 => Value::Float(bytes.try_get_f64().ok()?),
        ColumnType::Date => Value::Date(bytes.try_get_i32().ok()? + EPOCH_DAYS),
        ColumnType::Timestamp(unit) => {
            timestamp((i128::from(bytes.try_get_i64().ok()?) + i128::from(EPOCH_DAYS) * 86_400_000_000) * 1_000, unit)?
        }
        ColumnType::Decimal { scale, .. } => {
            let mut word = || bytes.try_get_i16().ok().map(i32::from);
            let (count, weight, sign, _scale) = (word()?, word()?, word()?, word()?);
            let mut unscaled = 0;
            for at in 0..count {
                let (digit, power) = (i128::from(word()?), 4 * (weight - at) + i32::from(scale));
                let ten = 10_i128.checked_pow(power.unsigned_abs())?;
                unscaled += if power < 0 { digit / ten } else { digit * ten };
            }
            Value::Decimal(if sign == 0 { unscaled } else { -unscaled })
        }
        _ => Value::Int(bytes.try_get_i64().ok()?),
    };
    bytes.is_empty().then_some(value)
}

fn timestamp(nanos: i128, unit: TimeUnit) -> Option<Value> {
    let length = 1_000_000_000 / i128::from(unit.per_second());
    (nanos % length == 0).then_some(Value::Timestamp((nanos / length).try_into().ok()?))
}
