//! Cells as SQL writes them, for messages and definitions.

use arrow::array::{Array, ArrayRef};
use arrow::datatypes::DataType;
use arrow::util::display::{ArrayFormatter, FormatOptions};

use super::{ColumnType, Value};

/// A cell as SQL writes it.
pub(crate) fn show(array: &ArrayRef, row: usize) -> String {
    let options = FormatOptions::default().with_null("NULL");
    let text = match ArrayFormatter::try_new(array.as_ref(), &options) {
        Ok(formatter) => formatter.value(row).to_string(),
        Err(_) => return format!("a {}", array.data_type()),
    };
    let quoted = match array.data_type() {
        DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View => !array.is_null(row),
        other => other.is_temporal() && !array.is_null(row),
    };
    match array.data_type() {
        DataType::Binary if !array.is_null(row) => format!("x'{text}'"),
        _ if quoted => format!("'{}'", text.replace('\'', "''")),
        _ => text,
    }
}

/// `value` as SQL writes it in a column of `column_type`.
pub(crate) fn show_value(value: &Value, column_type: ColumnType) -> String {
    show(&Value::to_array(std::slice::from_ref(value), column_type), 0)
}
