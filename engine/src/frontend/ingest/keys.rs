//! Refuses to round the row keys of a file. Two keys could become one, and the later row would replace the other.

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::compute::kernels::cmp::distinct;
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{DataType, Decimal256Type, TimeUnit, TimestampNanosecondType, i256};
use datafusion::common::float_semantics::normalize_floats;

use crate::catalog::TableDef;
use crate::error::{Error, Invalid, Result};
use crate::sql::to_column;
use crate::types::{Column, MergeMode};

/// Checks the cells that a file has `given` for `column`. `castable` has the same cells, ready for [`to_column`].
pub(in crate::frontend) fn check_key(
    given: &ArrayRef,
    castable: &ArrayRef,
    column: &Column,
    table: &TableDef,
) -> Result<()> {
    let is_key = table.schema.key().iter().any(|at| table.schema.columns()[*at].id == column.id);
    let merges = is_key && table.schema.options().merge_mode != MergeMode::Append;
    if !merges {
        return Ok(());
    }
    let converted = to_column(castable, column, &table.name)?;
    if has_changed(given, &converted) || has_more_decimals(given, converted.data_type()) {
        let message = format!(
            "key column {:?} of table {} is {}, which would round the file's value and could merge two rows; round the \
             values in the file, or create the column with more digits",
            column.name, table.name, column.column_type
        );
        return Err(Error::invalid(Invalid::OutOfRange, message));
    }
    Ok(())
}

/// Whether a text has more decimals than a time or a decimal of type `to` keeps.
fn has_more_decimals(values: &ArrayRef, to: &DataType) -> bool {
    let finest = |to: DataType| values.data_type().is_string().then(|| cast(values, &to)).flatten();
    match to {
        DataType::Timestamp(unit, _) => finest(DataType::Timestamp(TimeUnit::Nanosecond, None)).is_some_and(|times| {
            let step = match unit {
                TimeUnit::Second => 1_000_000_000,
                TimeUnit::Millisecond => 1_000_000,
                TimeUnit::Microsecond => 1_000,
                TimeUnit::Nanosecond => 1,
            };
            times.as_primitive::<TimestampNanosecondType>().iter().flatten().any(|time| time % step != 0)
        }),
        DataType::Decimal128(_, scale) => finest(DataType::Decimal256(76, 38)).is_some_and(|numbers| {
            let step = i256::from_i128(10_i128.pow(38 - *scale as u32));
            numbers.as_primitive::<Decimal256Type>().iter().flatten().any(|number| number % step != i256::ZERO)
        }),
        _ => false,
    }
}

/// A value that does not convert becomes NULL.
fn cast(values: &ArrayRef, to: &DataType) -> Option<ArrayRef> {
    cast_with_options(values, to, &CastOptions::default()).ok()
}

/// Whether a number or a time has changed in its conversion. A float column takes the nearest value, as it does from text.
pub fn has_lost_digits(values: &ArrayRef, converted: &ArrayRef) -> bool {
    !converted.data_type().is_floating() && has_changed(values, converted)
}

/// Whether a converted number or time does not convert back to its value.
fn has_changed(values: &ArrayRef, converted: &ArrayRef) -> bool {
    let (from, to) = (values.data_type(), converted.data_type());
    let is_widened = from.is_floating() && *to == DataType::Float64;
    let is_rounded = from.is_numeric() && (to.is_numeric() || *to == DataType::Boolean) && !is_widened;
    let is_cut = matches!(from, DataType::Timestamp(..)) && to.is_temporal();
    if from == to || !(is_rounded || is_cut) {
        return false;
    }

    let compared = match from {
        // A column has no zone, and holds the instant in UTC.
        DataType::Timestamp(unit, _) => {
            let plain = DataType::Timestamp(*unit, None);
            cast(values, &plain).zip(cast(converted, &plain))
        }
        // Text gives the float that is nearest to a decimal.
        _ if from.is_floating() && to.is_numeric() || from.is_decimal() && to.is_floating() => {
            Some(values.clone()).zip(cast(converted, &DataType::Utf8).and_then(|texts| cast(&texts, from)))
        }
        _ => Some(values.clone()).zip(cast(converted, from)),
    };
    // -0.0 is 0.
    compared.is_some_and(|(one, other)| {
        distinct(&normalize_floats(&one), &normalize_floats(&other)).is_ok_and(|rows| rows.true_count() > 0)
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use arrow::array::{Float64Array, Int64Array, RecordBatch, StringArray};

    use super::*;
    use crate::frontend::testing::Cluster;

    #[tokio::test]
    async fn no_key_of_a_file_is_rounded() {
        let text = |text: &str| Arc::new(StringArray::from(vec![text])) as ArrayRef;
        let cases: [(&str, ArrayRef, ArrayRef); 4] = [
            ("DOUBLE", Arc::new(Int64Array::from(vec![1 << 53])), Arc::new(Int64Array::from(vec![(1 << 53) + 1]))),
            ("REAL", Arc::new(Float64Array::from(vec![0.1])), Arc::new(Float64Array::from(vec![0.100_000_000_1]))),
            ("DECIMAL(5, 2)", text("1.250"), text("1.251")),
            ("TIMESTAMP(3)", text("2024-01-01 10:00:00.1230"), text("2024-01-01 10:00:00.1231")),
        ];
        for (key_type, exact, finer) in cases {
            let session = Cluster::new().session();
            session.execute(&format!("CREATE TABLE t (k {key_type} PRIMARY KEY)")).await.unwrap();
            let ingest = async |name: &str, cells: ArrayRef| {
                let rows = RecordBatch::try_from_iter([("k", cells)]).unwrap();
                session.ingest_within("t", name, rows, Duration::from_secs(5)).await.map_err(|err| err.code())
            };
            assert_eq!(ingest("exact", exact).await, Ok(1), "{key_type}");
            assert_eq!(ingest("finer", finer).await, Err("out_of_range"), "{key_type}");
        }
    }
}
