//! The answers that a step accepts, and how written rows are compared with those of a query.
//!
//! A written value is read as the type of its column, so `2`, `2.0` and `"2.00"` are the same DECIMAL. Both sides are then printed in
//! one spelling, which is compared and shown.

use arrow::array::{Array, RecordBatch};
use arrow::datatypes::{DataType, Schema};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use datafusion::sql::sqlparser::ast::{Expr, OrderByKind, Query, SelectItem, SetExpr};
use engine::types::{ColumnType, Value};
use serde::{Deserialize, Serialize};
use similar::TextDiff;

use super::data::value_of;
use crate::text::counted;

/// The significant digits of a DOUBLE that are compared. The order of a sum changes the last ones.
const DOUBLE_DIGITS: usize = 12;
/// The lines of a difference that are shown.
const SHOWN_LINES: usize = 40;

/// The error code of a statement that ran out of time.
pub(crate) const DEADLINE: &str = "deadline";
/// The error code of a write that may have been applied.
pub(crate) const UNKNOWN_OUTCOME: &str = "unknown_outcome";
/// The error code of a write that only some regions have applied.
pub(crate) const PARTIAL: &str = "partial";

/// Rows as a scenario writes them.
pub(crate) type Rows = Vec<Vec<Literal>>;

/// One written value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Literal {
    /// Any value but NULL, as text.
    Text(String),
    /// `{}`, because TOML has no null.
    Null {},
}

/// One answer that a step accepts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Answer {
    /// The statement succeeds, with any rows.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ok: bool,
    /// It fails with this code.
    pub error: Option<String>,
    /// It affects or returns this many rows.
    pub rows: Option<u64>,
    /// It returns these rows.
    pub returns: Option<Rows>,
}

impl Answer {
    /// Whether it demands more than success.
    pub(crate) fn is_expectation(&self) -> bool {
        self.error.is_some() || self.rows.is_some() || self.returns.is_some()
    }
}

/// Refuses rows that a query with these columns can never return.
pub(super) fn check_types(expected: &Rows, schema: &Schema) -> Result<(), String> {
    for (number, row) in (1..).zip(expected) {
        if row.len() != schema.fields().len() {
            let (values, columns) =
                (counted(row.len() as u64, "value"), counted(schema.fields().len() as u64, "column"));
            return Err(format!("row {number} of `returns` has {values}, but the query returns {columns}"));
        }
        for (literal, field) in row.iter().zip(schema.fields()) {
            if let (None, Literal::Text(text)) = (written(literal, field.data_type()), literal) {
                let to = ColumnType::from_arrow(field.data_type()).map(|to| to.to_string()).unwrap_or_default();
                return Err(format!(
                    "row {number} of `returns` has {text:?}, but the column {:?} is {to}",
                    field.name()
                ));
            }
        }
    }
    Ok(())
}

/// How the rows that `sql` returned differ from the expected ones, as a diff. Their order counts as far as ORDER BY fixes it.
pub(crate) fn difference(expected: &Rows, sql: &str, schema: &Schema, batches: &[RecordBatch]) -> Option<String> {
    let of_row = |row: &Vec<Literal>| -> Vec<String> {
        let of_value = |(at, literal): (usize, &Literal)| {
            let typed = schema.fields().get(at).and_then(|field| written(literal, field.data_type()));
            typed.or_else(|| written(literal, &DataType::Utf8)).unwrap_or_default()
        };
        row.iter().enumerate().map(of_value).collect()
    };
    let mut expected: Vec<Vec<String>> = expected.iter().map(of_row).collect();
    let of_batch = |batch: &RecordBatch| -> Vec<Vec<String>> {
        (0..batch.num_rows())
            .map(|row| batch.columns().iter().map(|column| printed(column.as_ref(), row)).collect())
            .collect()
    };
    let mut found: Vec<Vec<String>> = batches.iter().flat_map(of_batch).collect();
    let keys = sort_columns(sql, schema).unwrap_or_else(|| (0..schema.fields().len()).collect());
    for rows in [&mut expected, &mut found] {
        rows.chunk_by_mut(|a, b| keys.iter().all(|key| a.get(*key) == b.get(*key))).for_each(<[_]>::sort);
    }
    if expected == found {
        return None;
    }
    let text = |rows: &[Vec<String>]| rows.iter().map(|row| format!("[{}]\n", row.join(", "))).collect::<String>();
    let (expected, found) = (text(&expected), text(&found));
    let diff = TextDiff::from_lines(&expected, &found);
    let mut lines = Vec::new();
    for group in diff.grouped_ops(2) {
        lines.extend((!lines.is_empty()).then(|| "  ..".to_string()));
        let changes = group.iter().flat_map(|op| diff.iter_changes(op));
        lines.extend(changes.map(|change| format!("{} {}", change.tag(), change.value().trim_end())));
    }
    if lines.len() > SHOWN_LINES {
        let more = lines.split_off(SHOWN_LINES).len();
        lines.push(format!("  and {} more", counted(more as u64, "line")));
    }
    Some(lines.join("\n"))
}

/// The result's columns that ORDER BY sorts by; none if it sorts by something that the result does not show.
pub(crate) fn sort_columns(sql: &str, schema: &Schema) -> Option<Vec<usize>> {
    let Ok(engine::sql::Statement::Query(query)) = engine::sql::parse(sql) else { return Some(Vec::new()) };
    let mut query: &Query = &query;
    while let (None, SetExpr::Query(inner)) = (&query.order_by, query.body.as_ref()) {
        query = inner;
    }
    let Some(order) = &query.order_by else { return Some(Vec::new()) };
    let OrderByKind::Expressions(keys) = &order.kind else { return None };
    let selected = match query.body.as_ref() {
        SetExpr::Select(select) if select.projection.len() == schema.fields().len() => select.projection.as_slice(),
        _ => &[],
    };
    let position = |key: &Expr| {
        let by_name = match key {
            Expr::Identifier(name) if name.quote_style.is_some() => schema.index_of(&name.value).ok(),
            Expr::Identifier(name) => schema.index_of(&name.value.to_lowercase()).ok(),
            _ => key.to_string().parse::<usize>().ok().and_then(|number| number.checked_sub(1)),
        };
        let is_key = |item: &SelectItem| matches!(item, SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } if expr == key);
        by_name.or_else(|| selected.iter().position(is_key))
    };
    keys.iter().map(|key| position(&key.expr)).collect()
}

/// A written value in the spelling of [`printed`]; none if a column of the type cannot hold it.
fn written(literal: &Literal, data_type: &DataType) -> Option<String> {
    let Literal::Text(text) = literal else { return Some(NULL.to_string()) };
    match compared_as(data_type) {
        Some(ColumnType::String) => Some(format!("{text:?}")),
        to if to != Some(ColumnType::Binary) && text.eq_ignore_ascii_case("null") => Some(NULL.to_string()),
        // A query may compute a DECIMAL that no column can have, and more digits than its type says.
        Some(ColumnType::Decimal { scale, .. }) => {
            let to = ColumnType::Decimal { precision: 38, scale };
            Some(printed(&Value::to_array(&[value_of(text, to)?], to), 0))
        }
        Some(to) => Some(printed(&Value::to_array(&[value_of(text, to)?], to), 0)),
        None => Some(format!("{text:?}")),
    }
}

/// A DECIMAL with the scale of a quotient or an average is rounded, so it is compared as a DOUBLE is.
fn compared_as(of: &DataType) -> Option<ColumnType> {
    if matches!(of, DataType::Decimal128(_, 19..=24)) { Some(ColumnType::Float64) } else { ColumnType::from_arrow(of) }
}

const NULL: &str = "{}";

/// A value as `returns` would write it.
fn printed(values: &dyn Array, row: usize) -> String {
    if values.data_type().is_null() || values.is_null(row) {
        return NULL.to_string();
    }
    let formatted =
        ArrayFormatter::try_new(values, &FormatOptions::default()).and_then(|all| all.value(row).try_to_string());
    let text = formatted.unwrap_or_else(|err| err.to_string());
    match compared_as(values.data_type()) {
        Some(to @ (ColumnType::Float32 | ColumnType::Float64)) => {
            let decimals = if to == ColumnType::Float32 { 5 } else { DOUBLE_DIGITS - 1 };
            let rounded = text.parse::<f64>().and_then(|number| format!("{number:.decimals$e}").parse::<f64>());
            // Adding zero turns -0.0 into 0.0.
            rounded.map_or(text, |number| format!("{:?}", number + 0.0).to_lowercase())
        }
        Some(ColumnType::Binary) => format!("\"0x{text}\""),
        Some(ColumnType::Timestamp(_)) => text.trim_end_matches('Z').to_string(),
        Some(ColumnType::String) | None => format!("{text:?}"),
        Some(_) => text,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, Int64Array, StringArray};
    use engine::types::TimeUnit;

    use super::*;

    fn rows(rows: &[&[&str]]) -> Rows {
        let literal = |text: &&str| if *text == "{}" { Literal::Null {} } else { Literal::Text(text.to_string()) };
        rows.iter().map(|row| row.iter().map(literal).collect()).collect()
    }

    fn countries(expected: &[&[&str]], order: &str) -> Option<String> {
        let country: ArrayRef = Arc::new(StringArray::from(vec![Some("SE"), None, Some("DE")]));
        let orders: ArrayRef = Arc::new(Int64Array::from(vec![1, 1, 2]));
        let batch = RecordBatch::try_from_iter([("country", country), ("n", orders)]).unwrap();
        let sql = format!("SELECT country, count(*) AS n FROM t GROUP BY country {order}");
        difference(&rows(expected), &sql, &batch.schema(), std::slice::from_ref(&batch))
    }

    #[test]
    fn order_counts_as_far_as_order_by_fixes_it() {
        let reversed: &[&[&str]] = &[&["DE", "2"], &["{}", "1"], &["SE", "1"]];
        let ties_swapped: &[&[&str]] = &[&["{}", "1"], &["SE", "1"], &["DE", "2"]];
        assert_eq!(countries(reversed, ""), None);
        for order in ["ORDER BY n", "ORDER BY 2", "ORDER BY count(*)"] {
            assert!(countries(reversed, order).is_some(), "{order}");
            assert_eq!(countries(ties_swapped, order), None, "{order}");
        }
        assert!(countries(ties_swapped, "ORDER BY max(id)").is_some());
    }

    #[test]
    fn a_mismatch_is_a_diff_and_null_is_not_a_text() {
        let diff = countries(&[&["DE", "2"], &["SE", "1"], &["NULL", "1"]], "").unwrap();
        assert_eq!(diff, "  [\"DE\", 2]\n- [\"NULL\", 1]\n  [\"SE\", 1]\n+ [{}, 1]");
        assert!(countries(&[&["DE", "2"], &["DE", "2"], &["SE", "1"], &["{}", "1"]], "").is_some());
    }

    #[test]
    fn every_type_can_be_written() {
        for (to, value, right, wrong) in [
            (ColumnType::Boolean, Value::Boolean(true), "true", "false"),
            (ColumnType::UInt64, Value::UInt(u64::MAX), "18446744073709551615", "18446744073709551614"),
            (ColumnType::Float64, Value::Float(0.1 + 0.2), "0.3", "0.3000001"),
            (ColumnType::Float64, Value::Float(f64::NAN), "nan", "inf"),
            (ColumnType::Float32, Value::Float(f64::from(0.1f32)), "0.1", "0.11"),
            (ColumnType::Decimal { precision: 10, scale: 2 }, Value::Decimal(150), "1.5", "1.501"),
            (ColumnType::Binary, Value::Binary(vec![0, 255]), "0x00FF", "00ff"),
            (ColumnType::Date, Value::Date(1), "1970-01-02", "1970-01-01"),
            (
                ColumnType::Timestamp(TimeUnit::Millisecond),
                Value::Timestamp(1_500),
                "1970-01-01 00:00:01.5",
                "1970-01-01",
            ),
            (ColumnType::Int32, Value::Null, "NULL", "0"),
        ] {
            let batch = RecordBatch::try_from_iter([("x", Value::to_array(&[value], to))]).unwrap();
            let differs =
                |text| difference(&rows(&[&[text]]), "SELECT x FROM t", &batch.schema(), std::slice::from_ref(&batch));
            assert_eq!(differs(right), None, "{to}");
            assert!(differs(wrong).is_some(), "{to}");
        }
    }
}
