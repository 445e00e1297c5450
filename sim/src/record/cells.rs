//! The cells of a result snapshot. Different values of a column have different texts.

use std::cmp::Ordering;

use arrow::array::{Array, RecordBatch, make_comparator};
use arrow::compute::{SortOptions, concat};
use arrow::datatypes::Schema;
use arrow::error::ArrowError;
use arrow::util::display::{ArrayFormatter, FormatOptions};

use crate::scenario::answer::sort_columns;

const NULL: &str = "NULL";

/// The rows of `query` as text, in its order. Rows that ORDER BY leaves tied are sorted by value.
pub(crate) fn quoted_rows(
    query: &str,
    schema: &Schema,
    batches: &[RecordBatch],
) -> Result<Vec<Vec<String>>, ArrowError> {
    let mut texts = Vec::new();
    let mut comparators = Vec::new();
    for at in 0..batches.first().map_or(0, RecordBatch::num_columns) {
        let parts: Vec<&dyn Array> = batches.iter().map(|batch| batch.column(at).as_ref()).collect();
        let column = concat(&parts)?;
        texts.push(cells(&column)?);
        comparators.extend(make_comparator(&column, &column, SortOptions::default().nulls_last()).ok());
    }
    let count = batches.iter().map(RecordBatch::num_rows).sum();
    let rows: Vec<Vec<String>> = (0..count).map(|row| texts.iter().map(|cells| cells[row].clone()).collect()).collect();

    // Ties can be found only if the result shows the sort keys.
    let Some(keys) = sort_columns(query, schema) else { return Ok(rows) };
    let is_tie = |a: &usize, b: &usize| keys.iter().all(|key| rows[*a].get(*key) == rows[*b].get(*key));

    // The text decides for a type that has no order.
    let by_value = |a: &usize, b: &usize| {
        let order = comparators.iter().fold(Ordering::Equal, |order, compare| order.then_with(|| compare(*a, *b)));
        order.then_with(|| rows[*a].cmp(&rows[*b]))
    };
    let mut order: Vec<usize> = (0..count).collect();
    order.chunk_by_mut(is_tie).for_each(|ties| ties.sort_by(by_value));
    Ok(order.into_iter().map(|row| rows[row].clone()).collect())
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
