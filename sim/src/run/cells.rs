//! The cells of a result snapshot. Different values of a column have different texts.

use arrow::array::{Array, RecordBatch};
use arrow::error::ArrowError;
use arrow::util::display::{ArrayFormatter, FormatOptions};

const NULL: &str = "NULL";

/// The rows as text, sorted.
pub(super) fn quoted_rows(batches: &[RecordBatch]) -> Result<Vec<Vec<String>>, ArrowError> {
    let mut rows: Vec<Vec<String>> = Vec::new();
    for batch in batches {
        let columns = batch.columns().iter().map(|column| cells(column.as_ref())).collect::<Result<Vec<_>, _>>()?;
        rows.extend((0..batch.num_rows()).map(|row| columns.iter().map(|cells| cells[row].clone()).collect()));
    }
    rows.sort();
    Ok(rows)
}

fn cells(column: &dyn Array) -> Result<Vec<String>, ArrowError> {
    let options = FormatOptions::default().with_null(NULL).with_quoted_strings(column.data_type().is_nested());
    let formatter = ArrayFormatter::try_new(column, &options)?;
    let nulls = column.logical_nulls();
    let cell = |row| match nulls.as_ref().is_some_and(|nulls| nulls.is_null(row)) {
        true => NULL.to_string(),
        false => quoted(formatter.value(row).to_string()),
    };
    Ok((0..column.len()).map(cell).collect())
}

/// Quotes a text that could be read as NULL, as padding, as two cells or as a quoted text, or that hides a character.
fn quoted(text: String) -> String {
    let escaped = text.escape_debug().to_string();
    let signs = text.matches(['\'', '"', '\\']).count();
    let hides_a_character = escaped.len() > text.len() + signs;
    // An empty text has an empty word too.
    let has_odd_spaces = text.split(' ').any(str::is_empty);
    if hides_a_character || has_odd_spaces || text == NULL || text.starts_with('\'') {
        format!("'{escaped}'")
    } else {
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_text_that_could_be_mistaken_is_quoted() {
        for plain in ["Old Town", "Südpark", "o'hare", "C:\\new", "東京", "-1.5"] {
            assert_eq!(quoted(plain.to_string()), plain);
        }
        let odd = ["NULL", "", " a", "a  b", "a\n", "\u{a0}", "a\u{200b}", "'NULL'"];
        let shown = ["'NULL'", "''", "' a'", "'a  b'", r"'a\n'", r"'\u{a0}'", r"'a\u{200b}'", r"'\'NULL\''"];
        assert_eq!(odd.map(|text| quoted(text.to_string())), shown);
    }
}
