//! The sizes of values, and the size that a function's result can reach.

use arrow::array::{Array, AsArray, Int64Array};
use arrow::compute::kernels::length::length;
use arrow::compute::{cast, sum};
use arrow::datatypes::DataType;
use datafusion::error::Result;
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs};
use datafusion::scalar::ScalarValue;

/// The memory of the cells. The buffers can be larger, because slices share them.
pub(crate) fn array_bytes(cells: &dyn Array) -> usize {
    match cells.as_string_view_opt() {
        Some(texts) => texts.views().inner().len() + texts.total_buffer_bytes_used(),
        None => cells.to_data().get_slice_memory_size().unwrap_or_else(|_| cells.get_array_memory_size()),
    }
}

/// The memory of a text, a list or another value of variable size. It is 0 for a number.
pub(super) fn scalar_bytes(value: &ScalarValue) -> usize {
    value.size() - size_of::<ScalarValue>()
}

/// The memory of `value` as a column of `rows` rows.
pub(super) fn value_bytes(value: &ColumnarValue, rows: usize) -> usize {
    match value {
        ColumnarValue::Array(cells) => array_bytes(cells),
        ColumnarValue::Scalar(value) => scalar_bytes(value).saturating_mul(rows),
    }
}

/// The rows that a call computes. A function of constants is computed once.
pub(super) fn rows_of(call: &ScalarFunctionArgs) -> usize {
    if call.args.iter().all(|arg| matches!(arg, ColumnarValue::Scalar(_))) { 1 } else { call.number_rows }
}

/// The cost of one row, from the sizes of its arguments. The size of a text is its length, and of an integer its value.
pub(super) type Formula = fn(&[f64]) -> f64;

/// Bounds the result of a function that can return many times the bytes of its arguments.
pub(super) fn growth(function: &str) -> Option<Formula> {
    Some(match function {
        "repeat" => |sizes| sizes[0] * sizes[1],
        // A character of the fill has up to four bytes.
        "lpad" | "rpad" => |sizes| sizes[0] + sizes[1] * sizes.get(2).map_or(1.0, |fill| fill.clamp(1.0, 4.0)),
        "replace" => |sizes| sizes[0] + (sizes[0] + 1.0) / sizes[1].max(1.0) * sizes[2],
        "regexp_replace" => |sizes| sizes[0] + (sizes[0] + 1.0) * sizes[2],
        "concat_ws" => |sizes| sizes.iter().skip(1).map(|part| sizes[0] + part).sum(),
        "translate" => |sizes| sizes[0] * sizes[2].clamp(1.0, 4.0),
        "encode" => |sizes| 2.0 * sizes[0],
        // `%+` stands for a whole timestamp.
        "to_char" => |sizes| 18.0 * sizes[1],
        _ => return None,
    })
}

/// Sums `formula` over the rows of `call`. Floats cannot overflow, and the final conversion saturates.
pub(super) fn total(formula: Formula, call: &ScalarFunctionArgs) -> Result<usize> {
    let mut rows = rows_of(call);
    let mut columns = call.args.iter().map(sizes).collect::<Result<Vec<_>>>()?;

    // Usually only the first argument varies. Each formula is linear in it, so one average row stands for all.
    let mut weight = 1.0;
    if rows > 1 && columns[0].len() == rows && columns[1..].iter().all(|column| column.len() == 1) {
        let average = sum(&columns[0]).unwrap_or(0).unsigned_abs().div_ceil(rows as u64);
        columns[0] = vec![average as i64].into();
        weight = rows as f64;
        rows = 1;
    }

    let mut sizes = vec![0.0; columns.len()];
    let mut total = 0.0;
    for row in 0..rows {
        for (size, column) in sizes.iter_mut().zip(&columns) {
            let row = if column.len() == 1 { 0 } else { row };
            *size = if column.is_null(row) { 0.0 } else { column.value(row).max(0) as f64 };
        }
        total += weight * formula(&sizes);
    }
    Ok(total as usize)
}

/// The size of `arg` in each row, or one size for all rows.
fn sizes(arg: &ColumnarValue) -> Result<Int64Array> {
    if let ColumnarValue::Scalar(value) = arg
        && let Some(Some(text)) = value.try_as_str()
    {
        return Ok(vec![text.len() as i64].into());
    }
    let cells = arg.to_array(1)?;
    let sizes = if cells.data_type().is_integer() { Ok(cells) } else { length(&cells) };
    // A time or a NULL has no length.
    let Ok(sizes) = sizes else { return Ok(vec![0].into()) };
    Ok(cast(&sizes, &DataType::Int64)?.as_primitive().clone())
}
