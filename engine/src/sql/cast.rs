//! Values of queries and literals as those of a column: [casts](super::scalar::convert), with errors that name the column and the row.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::compute::{CastOptions, can_cast_types, cast_with_options};
use arrow::datatypes::{DataType, Decimal128Type, Int64Type, TimeUnit};
use arrow::temporal_conversions::timestamp_s_to_datetime;
use datafusion::error::DataFusionError;
use datafusion::scalar::ScalarValue;

use super::scalar::convert::{Excess, convert, differs};
use super::scalar::decimal::PLACES;
use crate::error::{Error, Invalid, Reason, Result};
use crate::types::{Column, ColumnType, PLAIN_NUMERIC, Value, show};

/// The cells of `array` as `column` of `table` stores them. NULLs stay NULL, whether the column allows them or not.
pub fn to_column(array: &ArrayRef, column: &Column, table: &str) -> Result<ArrayRef> {
    let target = column.column_type.to_arrow();
    let source = array.data_type();
    // What is computed of a DECIMAL may have more digits than its type says.
    if *source == target && !matches!(target, DataType::Decimal128(..)) {
        return Ok(array.clone());
    }
    let is_text = |data_type: &DataType| {
        use DataType::*;
        matches!(data_type, Utf8 | LargeUtf8 | Utf8View | Binary | LargeBinary | BinaryView | Null)
    };
    // Arrow would store the bytes that a number has in memory.
    let as_bytes = column.column_type == ColumnType::Binary && !is_text(source);
    // `2013-01-31` without quotes is 1981.
    let as_days = column.column_type == ColumnType::Date && source.is_numeric();
    if as_bytes || as_days || !can_cast_types(source, &target) && !differs(source, &target) {
        let message = format!("column {:?} of table {table} is {}, not {source}", column.name, column.column_type);
        return Err(Error::invalid(Invalid::WrongType, message));
    }
    cast(array, column).map_err(|_| refusal(array, column, table))
}

/// As [`to_column`], for the results of a query. It refuses the text of a DECIMAL whose decimals may differ from PostgreSQL's.
pub(crate) fn result_to_column(array: &ArrayRef, column: &Column, table: &str) -> Result<ArrayRef> {
    let of = array.data_type();
    let is_rounded = matches!(*of, DataType::Decimal128(_, places) if i32::from(places) >= *PLACES.start());
    if column.column_type == ColumnType::String && (is_rounded || *of == PLAIN_NUMERIC.to_arrow()) {
        let message = format!(
            "text from a quotient or a plain NUMERIC is not supported, as for column {:?} of table {table}; CAST it to DECIMAL(p, s) first",
            column.name
        );
        return Err(Error::invalid(Invalid::Unsupported, message));
    }
    to_column(array, column, table)
}

/// The constant `scalar` as a cell of `column_type`; none if it is of another type, which only a cast could change.
pub fn to_value(scalar: &ScalarValue, column_type: ColumnType) -> Option<Value> {
    let array = scalar.to_array().ok()?;
    if let DataType::Timestamp(_, Some(_)) = array.data_type() {
        return None;
    }
    (ColumnType::from_arrow(array.data_type()) == Some(column_type)).then(|| Value::of_cell(&array, 0))
}

/// `value` as DataFusion's constant of `column_type`.
pub(crate) fn to_scalar(value: &Value, column_type: ColumnType) -> ScalarValue {
    let array = Value::to_array(std::slice::from_ref(value), column_type);
    ScalarValue::try_from_array(&array, 0).expect("every column type is one of DataFusion's")
}

fn cast(array: &ArrayRef, column: &Column) -> Result<ArrayRef, DataFusionError> {
    let target = column.column_type.to_arrow();
    let too_large = || DataFusionError::Execution(String::new());
    if let (true, &DataType::Timestamp(unit, _)) = (array.data_type().is_numeric(), &target) {
        let unit = if column.is_plain { TimeUnit::Millisecond } else { unit };
        let options = CastOptions { safe: false, ..CastOptions::default() };
        let counts = cast_with_options(array, &DataType::Int64, &options)?;
        // A count that no calendar has is mostly in another unit.
        let a_second = (nanoseconds(TimeUnit::Second) / nanoseconds(unit)) as i64;
        if !counts
            .as_primitive::<Int64Type>()
            .iter()
            .flatten()
            .all(|count| timestamp_s_to_datetime(count / a_second).is_some())
        {
            return Err(too_large());
        }
        return convert(
            &cast_with_options(&counts, &DataType::Timestamp(unit, None), &options)?,
            &target,
            Excess::Rounded,
        );
    }

    let cells = convert(array, &target, if column.is_plain { Excess::Refused } else { Excess::Rounded })?;
    match target {
        DataType::Decimal128(digits, _)
            if cells.as_primitive::<Decimal128Type>().validate_decimal_precision(digits).is_err() =>
        {
            Err(too_large())
        }
        _ => Ok(cells),
    }
}

fn nanoseconds(unit: TimeUnit) -> i128 {
    match unit {
        TimeUnit::Second => 1_000_000_000,
        TimeUnit::Millisecond => 1_000_000,
        TimeUnit::Microsecond => 1_000,
        TimeUnit::Nanosecond => 1,
    }
}

/// Which cell does not fit, and why.
fn refusal(array: &ArrayRef, column: &Column, table: &str) -> Error {
    let target = column.column_type.to_arrow();
    let row = (0..array.len()).find(|row| cast(&array.slice(*row, 1), column).is_err()).unwrap_or(0);
    let cell = show(array, row);
    let of = format!("column {:?} of table {table}", column.name);
    if target.is_decimal() && cast(&array.slice(row, 1), &Column { is_plain: false, ..column.clone() }).is_ok() {
        let message = format!(
            "{cell} has more than the 10 decimals of {of}, a plain NUMERIC; round it, or declare DECIMAL(p, s)"
        );
        return Error::invalid(Invalid::OutOfRange, message).in_row(row, array.len());
    }
    let numeric = |data_type: &DataType| data_type.is_numeric();
    let fits_kind = match array.data_type() {
        DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View => {
            let text = cell.trim_matches('\'');
            numeric(&target) && text.trim().parse::<f64>().is_ok()
        }
        source => (numeric(source) || source.is_temporal()) && (numeric(&target) || target.is_temporal()),
    };
    if fits_kind {
        let range = range(column.column_type);
        let message = format!("{cell} is out of the range of {of}, {range}");
        return Error::invalid(Invalid::OutOfRange, message).in_row(row, array.len());
    }
    let message = format!("{cell} is not a valid {}, the type of {of}", column.column_type);
    Error::invalid(Invalid::WrongType, message).with_reason(Reason::InvalidValue).in_row(row, array.len())
}

fn range(column_type: ColumnType) -> String {
    let between = |min: String, max: String| format!("{column_type}: {min} to {max}");
    match column_type {
        ColumnType::Int8 => between(i8::MIN.to_string(), i8::MAX.to_string()),
        ColumnType::Int16 => between(i16::MIN.to_string(), i16::MAX.to_string()),
        ColumnType::Int32 => between(i32::MIN.to_string(), i32::MAX.to_string()),
        ColumnType::Int64 => between(i64::MIN.to_string(), i64::MAX.to_string()),
        ColumnType::UInt8 => between("0".into(), u8::MAX.to_string()),
        ColumnType::UInt16 => between("0".into(), u16::MAX.to_string()),
        ColumnType::UInt32 => between("0".into(), u32::MAX.to_string()),
        ColumnType::UInt64 => between("0".into(), u64::MAX.to_string()),
        ColumnType::Decimal { precision, scale } => {
            format!("{column_type}: {} digits before the point", i16::from(precision) - i16::from(scale))
        }
        other => other.to_string(),
    }
}

/// A column of `rows` times `scalar`.
pub(super) fn repeat(scalar: &ScalarValue, rows: usize) -> ArrayRef {
    match scalar.to_array_of_size(rows) {
        Ok(array) => array,
        // Only nested types fail, and no column has one.
        Err(_) => Arc::new(arrow::array::NullArray::new(rows)),
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{Float64Array, Int64Array, StringArray};

    use super::*;
    use crate::types::ColumnId;

    fn column(column_type: ColumnType) -> Column {
        Column { id: ColumnId(1), name: "c".into(), column_type, nullable: true, default: None, is_plain: false }
    }

    fn refused(array: ArrayRef, column_type: ColumnType) -> String {
        to_column(&array, &column(column_type), "t").unwrap_err().to_string()
    }

    #[test]
    fn a_cell_that_does_not_fit_is_named() {
        let numbers: ArrayRef = Arc::new(Int64Array::from(vec![Some(1), None, Some(300)]));
        assert_eq!(
            refused(numbers.clone(), ColumnType::Int8),
            "[out_of_range] row 3: 300 is out of the range of column \"c\" of table t, TINYINT: -128 to 127"
        );
        let fits = to_column(&numbers, &column(ColumnType::Int16), "t").unwrap();
        assert_eq!((fits.data_type(), fits.null_count()), (&DataType::Int16, 1));
        let texts: ArrayRef = Arc::new(StringArray::from(vec!["12", "x"]));
        assert_eq!(
            refused(texts.clone(), ColumnType::Int32),
            "[wrong_type] row 2: 'x' is not a valid INT, the type of column \"c\" of table t"
        );
        assert!(refused(texts.slice(1, 1), ColumnType::Date).starts_with("[wrong_type] 'x' is not a valid DATE"));
        let texts: ArrayRef = Arc::new(StringArray::from(vec!["3000000000"]));
        assert!(refused(texts, ColumnType::Int32).starts_with("[out_of_range] '3000000000'"));
        let large: ArrayRef = Arc::new(Float64Array::from(vec![1e300]));
        assert!(refused(large.clone(), ColumnType::Float32).starts_with("[out_of_range] 1e300"));
        assert!(refused(large, ColumnType::Decimal { precision: 5, scale: 2 }).ends_with("3 digits before the point"));
    }
}
