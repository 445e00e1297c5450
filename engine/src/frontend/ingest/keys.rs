//! Refuses to round the row keys of a file. Two keys could become one, and the later row would replace the other.

use arrow::array::{Array, ArrayRef};
use arrow::compute::kernels::cmp::distinct;
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::DataType;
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
    if merges && has_lost_digits(given, &to_column(castable, column, &table.name)?) {
        let message = format!(
            "key column {:?} of table {} is {}, which would round the file's value and could merge two rows; round the \
             values in the file, or create the column with more digits",
            column.name, table.name, column.column_type
        );
        return Err(Error::invalid(Invalid::OutOfRange, message));
    }
    Ok(())
}

/// Whether a number or a time has changed in its conversion. A float column takes the nearest value, as it does from text.
pub fn has_lost_digits(values: &ArrayRef, converted: &ArrayRef) -> bool {
    let (from, to) = (values.data_type(), converted.data_type());
    let is_rounded = from.is_numeric() && (to.is_numeric() || *to == DataType::Boolean) && !to.is_floating();
    let is_cut = matches!(from, DataType::Timestamp(..)) && to.is_temporal();
    if from == to || !(is_rounded || is_cut) {
        return false;
    }

    let cast = |values: &ArrayRef, to: &DataType| cast_with_options(values, to, &CastOptions::default()).ok();
    let compared = match from {
        // A column has no zone, and holds the instant in UTC.
        DataType::Timestamp(unit, _) => {
            let plain = DataType::Timestamp(*unit, None);
            cast(values, &plain).zip(cast(converted, &plain))
        }
        // Text gives the float that is nearest to a decimal.
        _ if from.is_floating() && to.is_numeric() => {
            Some(values.clone()).zip(cast(converted, &DataType::Utf8).and_then(|texts| cast(&texts, from)))
        }
        _ => Some(values.clone()).zip(cast(converted, from)),
    };
    // -0.0 is 0.
    compared.is_some_and(|(one, other)| {
        distinct(&normalize_floats(&one), &normalize_floats(&other)).is_ok_and(|rows| rows.true_count() > 0)
    })
}
