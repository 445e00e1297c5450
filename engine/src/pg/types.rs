//! The PostgreSQL types that the port speaks, and which of them stands for each of the engine's types.

use arrow::datatypes::{DataType, TimeUnit};

/// A type on the wire. The discriminant is its OID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WireType {
    Bool = 16,
    Bytea = 17,
    Int8 = 20,
    Int2 = 21,
    Int4 = 23,
    Text = 25,
    Float4 = 700,
    Float8 = 701,
    Date = 1082,
    Time = 1083,
    Timestamp = 1114,
    TimestampTz = 1184,
    Interval = 1186,
    Numeric = 1700,
    Uuid = 2950,
}

impl WireType {
    /// The narrowest type that holds every value of `data_type`. Text, if there is none.
    pub(crate) fn of(data_type: &DataType) -> WireType {
        use DataType::*;
        match data_type {
            Boolean => WireType::Bool,
            Int8 | Int16 | UInt8 => WireType::Int2,
            Int32 | UInt16 => WireType::Int4,
            Int64 | UInt32 => WireType::Int8,
            UInt64 | Decimal32(..) | Decimal64(..) | Decimal128(..) | Decimal256(..) => WireType::Numeric,
            Float16 | Float32 => WireType::Float4,
            Float64 => WireType::Float8,
            Binary | LargeBinary | BinaryView | FixedSizeBinary(_) => WireType::Bytea,
            Date32 | Date64 => WireType::Date,
            Time32(_) | Time64(_) => WireType::Time,
            Timestamp(_, None) => WireType::Timestamp,
            Timestamp(_, Some(_)) => WireType::TimestampTz,
            Interval(_) | Duration(_) => WireType::Interval,
            Dictionary(_, values) => WireType::of(values),
            _ => WireType::Text,
        }
    }

    /// The type that a client means by `oid`.
    pub(crate) fn from_oid(oid: u32) -> Option<WireType> {
        use WireType::*;
        // name, json, bpchar and varchar
        const TEXTS: [u32; 4] = [19, 114, 1042, 1043];
        let all = [
            Bool,
            Bytea,
            Int8,
            Int2,
            Int4,
            Text,
            Float4,
            Float8,
            Date,
            Time,
            Timestamp,
            TimestampTz,
            Interval,
            Numeric,
            Uuid,
        ];
        all.into_iter().find(|known| known.oid() == oid).or(TEXTS.contains(&oid).then_some(Text))
    }

    pub(crate) fn oid(self) -> u32 {
        self as u32
    }

    /// The length of the binary form; -1 if it varies.
    pub(crate) fn size(self) -> i16 {
        use WireType::*;
        match self {
            Bool => 1,
            Int2 => 2,
            Int4 | Float4 | Date => 4,
            Int8 | Float8 | Time | Timestamp | TimestampTz => 8,
            Interval | Uuid => 16,
            Bytea | Text | Numeric => -1,
        }
    }

    /// The type in a CAST of the engine.
    pub(crate) fn sql(self) -> &'static str {
        use WireType::*;
        match self {
            Bool => "BOOLEAN",
            Bytea => "BYTEA",
            Int2 => "SMALLINT",
            Int4 => "INT",
            Int8 => "BIGINT",
            Text | Uuid => "TEXT",
            Float4 => "REAL",
            Float8 => "DOUBLE",
            Date => "DATE",
            Time => "TIME",
            Timestamp => "TIMESTAMP(6)",
            TimestampTz => "TIMESTAMPTZ(6)",
            Interval => "INTERVAL",
            Numeric => "DECIMAL(38, 10)",
        }
    }
}

/// PostgreSQL's type modifier of a column of `data_type`; -1 if it has none.
pub(super) fn modifier(data_type: &DataType) -> i32 {
    let numeric = |precision: u8, scale: i8| (i32::from(precision) << 16 | i32::from(scale)) + 4;
    match data_type {
        DataType::Decimal128(precision, scale @ 0..) => numeric(*precision, *scale),
        DataType::UInt64 => numeric(20, 0),
        DataType::Timestamp(TimeUnit::Second, _) => 0,
        DataType::Timestamp(TimeUnit::Millisecond, _) => 3,
        DataType::Timestamp(TimeUnit::Microsecond, _) => 6,
        _ => -1,
    }
}
