//! The column types as SQL spells them.

use datafusion::sql::sqlparser::ast::{DataType, ExactNumberInfo, TimezoneInfo};

use crate::error::{Error, Invalid, Result};
use crate::types::{ColumnType, PLAIN_NUMERIC, TimeUnit};

/// Whether `data_type` is a TIMESTAMP or a NUMERIC without a precision; see [`Column::is_plain`](crate::types::Column).
pub(super) fn is_plain(data_type: &DataType) -> bool {
    use DataType::{Datetime, Dec, Decimal, Numeric, Timestamp};
    matches!(data_type, Timestamp(None, _) | Datetime(None))
        || matches!(data_type, Decimal(size) | Numeric(size) | Dec(size) if *size == ExactNumberInfo::None)
}

/// What a column declared as `data_type` holds. A length that nobody would enforce is refused.
pub(super) fn column_type(data_type: &DataType) -> Result<ColumnType> {
    Ok(match data_type {
        DataType::Boolean | DataType::Bool => ColumnType::Boolean,
        DataType::TinyInt(None) => ColumnType::Int8,
        DataType::SmallInt(None) | DataType::Int2(None) | DataType::Int16 => ColumnType::Int16,
        DataType::Int(None) | DataType::Integer(None) | DataType::Int4(None) | DataType::Int32 => ColumnType::Int32,
        DataType::BigInt(None) | DataType::Int8(None) | DataType::Int64 => ColumnType::Int64,
        DataType::TinyIntUnsigned(None) | DataType::UTinyInt | DataType::UInt8 => ColumnType::UInt8,
        DataType::SmallIntUnsigned(None) | DataType::Int2Unsigned(None) | DataType::USmallInt | DataType::UInt16 => {
            ColumnType::UInt16
        }
        DataType::IntUnsigned(None)
        | DataType::IntegerUnsigned(None)
        | DataType::Int4Unsigned(None)
        | DataType::UInt32 => ColumnType::UInt32,
        DataType::BigIntUnsigned(None) | DataType::Int8Unsigned(None) | DataType::UBigInt | DataType::UInt64 => {
            ColumnType::UInt64
        }
        DataType::Real | DataType::Float4 | DataType::Float32 => ColumnType::Float32,
        DataType::Float(ExactNumberInfo::None)
        | DataType::Double(ExactNumberInfo::None)
        | DataType::DoublePrecision
        | DataType::Float8
        | DataType::Float64 => ColumnType::Float64,
        // The precision counts bits. pandas creates FLOAT(53).
        DataType::Float(ExactNumberInfo::Precision(1..=24)) => ColumnType::Float32,
        DataType::Float(ExactNumberInfo::Precision(25..=53)) => ColumnType::Float64,
        DataType::Decimal(info) | DataType::Numeric(info) | DataType::Dec(info) => decimal(info)?,
        DataType::String(None)
        | DataType::Text
        | DataType::Varchar(None)
        | DataType::CharacterVarying(None)
        | DataType::CharVarying(None) => ColumnType::String,
        DataType::Binary(None)
        | DataType::Varbinary(None)
        | DataType::Blob(None)
        | DataType::Bytes(None)
        | DataType::Bytea => ColumnType::Binary,
        DataType::Date => ColumnType::Date,
        DataType::Timestamp(precision, TimezoneInfo::None | TimezoneInfo::WithoutTimeZone)
        | DataType::Datetime(precision) => ColumnType::Timestamp(match precision {
            Some(0) => TimeUnit::Second,
            Some(3) => TimeUnit::Millisecond,
            None | Some(6) => TimeUnit::Microsecond,
            Some(9) => TimeUnit::Nanosecond,
            Some(other) => {
                let message = format!("TIMESTAMP({other}): the precision is 0, 3, 6 or 9");
                return Err(Error::invalid(Invalid::OutOfRange, message));
            }
        }),
        DataType::Timestamp(..) => {
            let message = format!(
                "{data_type}: time zones are not stored; write TIMESTAMP(6) and insert UTC. Where a query has this column before AT TIME ZONE, put AT TIME ZONE 'UTC' between them"
            );
            return Err(Error::invalid(Invalid::Unsupported, message));
        }
        DataType::Varchar(Some(_))
        | DataType::CharacterVarying(Some(_))
        | DataType::CharVarying(Some(_))
        | DataType::Nvarchar(_)
        | DataType::String(Some(_))
        | DataType::Char(_)
        | DataType::Character(_) => {
            let message = format!("{data_type}: lengths are not enforced; write STRING");
            return Err(Error::invalid(Invalid::Unsupported, message));
        }
        DataType::Binary(Some(_)) | DataType::Varbinary(Some(_)) => {
            let message = format!("{data_type}: lengths are not enforced; write BINARY");
            return Err(Error::invalid(Invalid::Unsupported, message));
        }
        other => {
            let message = format!("type {other} is not supported; {}", replacement(other));
            return Err(Error::invalid(Invalid::Unsupported, message));
        }
    })
}

/// The edit for a type that no column can have.
fn replacement(data_type: &DataType) -> &'static str {
    let written = data_type.to_string().to_ascii_lowercase();
    let name = written.split(['(', '<', ' ']).next().unwrap_or_default();
    match name {
        _ if matches!(data_type, DataType::Array(_)) => {
            "write STRING; to query the elements, store each as a row of another table"
        }
        "smallserial" | "serial2" => "write SMALLINT, and give its value in each INSERT",
        "serial" | "serial4" => "write INT, and give its value in each INSERT",
        "bigserial" | "serial8" => "write BIGINT, and give its value in each INSERT",
        "json" | "jsonb" | "hstore" => "write STRING; to query a field, store it in a column of its own",
        "uuid" | "inet" | "cidr" | "macaddr" | "xml" | "tsvector" | "enum" | "bpchar" | "name" | "regclass" => {
            "write STRING"
        }
        "citext" => "write STRING, and compare it with lower(..)",
        "struct" | "row" | "map" => "write a column for each field",
        "interval" => "write BIGINT, and store seconds",
        "time" | "timetz" => "write STRING, or INT for the seconds since midnight",
        "timestamp_ltz" => "write TIMESTAMP(6) and insert UTC",
        "money" => "write DECIMAL(19, 2)",
        "oid" => "write BIGINT",
        "tinyint" | "smallint" | "int" | "integer" | "bigint" => "remove the width",
        _ => {
            "write STRING for an enum or for values that are only stored, and the base type for a domain; there are BOOLEAN, \
             TINYINT, SMALLINT, INT, BIGINT (and each UNSIGNED), REAL, DOUBLE, DECIMAL(p, s), STRING, BINARY, DATE, \
             TIMESTAMP(0 | 3 | 6 | 9)"
        }
    }
}

fn decimal(info: &ExactNumberInfo) -> Result<ColumnType> {
    let (precision, scale) = match *info {
        ExactNumberInfo::None => return Ok(PLAIN_NUMERIC),
        ExactNumberInfo::Precision(precision) => (precision, 0),
        ExactNumberInfo::PrecisionAndScale(precision, scale) => (precision, scale),
    };
    let wrong = |message: String| Err(Error::invalid(Invalid::OutOfRange, message));
    if !(1..=38).contains(&precision) {
        return wrong(format!("DECIMAL({precision}, {scale}): the precision is 1 to 38"));
    }
    if !(0..=precision as i64).contains(&scale) {
        return wrong(format!("DECIMAL({precision}, {scale}): the scale is 0 to {precision}"));
    }
    Ok(ColumnType::Decimal { precision: precision as u8, scale: scale as i8 })
}
