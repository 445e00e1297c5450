//! The rows that go into the reference, and the comparison of those that come out.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions, new_null_array};
use arrow::datatypes::{Field, Schema as ArrowSchema, SchemaRef};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use engine::catalog::columns::is_hidden;
use engine::types::{Column, ColumnType, Schema, Value};

use crate::facts::rows::Row;
use crate::oracle::evidence::{Diff, Differing};
use crate::oracle::views::is_about;

/// A result with more rows is not compared.
pub(crate) const MOST: usize = 10_000;

/// The cells of a row.
pub(crate) type Cells = Vec<Value>;

/// The rows that the engine returned or wrote.
pub(crate) struct Found<'a> {
    /// The names of the columns.
    pub names: Vec<String>,
    /// The rows.
    pub rows: Vec<Cells>,
    /// They are in the order of the query.
    pub is_ordered: bool,
    /// Otherwise any rows of the result may be missing.
    pub is_complete: bool,
    /// Gives the reference's column at a position the type of the found one.
    pub convert: &'a dyn Fn(usize, &ArrayRef) -> Option<ArrayRef>,
}

/// The part of a plan's output that is the result of its query.
#[derive(Clone, Copy, Debug)]
pub(super) struct Window {
    /// The number of columns. Further ones are sort keys.
    pub(super) width: usize,
    pub(super) skip: usize,
    pub(super) fetch: Option<usize>,
}

/// The results that a query allows.
#[derive(Debug)]
pub(crate) struct Expected {
    /// The rows before LIMIT, in order. Those of one group have equal sort keys and may come in any order.
    groups: Vec<Vec<Cells>>,
    skip: usize,
    /// The number of rows after LIMIT.
    count: usize,
}

impl Expected {
    /// These rows in any order.
    pub(crate) fn unordered(rows: Vec<Cells>) -> Expected {
        Expected { count: rows.len(), groups: vec![rows], skip: 0 }
    }

    /// What `output` allows. If it `is_rounded`, rows whose float keys are nearly equal may come in any order.
    pub(super) fn new(output: &RecordBatch, window: Window, is_rounded: bool, found: &Found) -> Option<Expected> {
        let (columns, mut keys) = output.columns().split_at(window.width);
        if let Some(at) = keys.iter().position(|key| is_rounded && key.data_type().is_floating()) {
            keys = &keys[..=at];
        }
        let columns: Vec<ArrayRef> = match columns.len() == found.names.len() {
            true => columns.iter().enumerate().map(|(at, cells)| (found.convert)(at, cells)).collect::<Option<_>>()?,
            false => columns.to_vec(),
        };
        let rows = of(&columns, output.num_rows())?;
        let keys = of(keys, output.num_rows())?;
        let mut groups: Vec<Vec<Cells>> = Vec::new();
        for (at, row) in rows.into_iter().enumerate() {
            match groups.last_mut() {
                Some(group) if are_about(&keys[at - 1], &keys[at]) => group.push(row),
                _ => groups.push(vec![row]),
            }
        }
        let count = output.num_rows().saturating_sub(window.skip).min(window.fetch.unwrap_or(usize::MAX));
        Some(Expected { groups, skip: window.skip, count })
    }

    /// Whether `found` is one of the results.
    pub(crate) fn admits(&self, found: &Found) -> bool {
        if found.rows.len() > self.count || found.is_complete && found.rows.len() < self.count {
            return false;
        }
        if !found.is_ordered {
            return strangers(self.parts().flat_map(|(group, _)| group), &found.rows).0.is_empty();
        }
        let mut rest = &found.rows[..];
        self.parts().all(|(group, taken)| {
            let (rows, later) = rest.split_at(taken.min(rest.len()));
            rest = later;
            strangers(group, rows).0.is_empty()
        })
    }

    /// How `found` differs, as evidence.
    pub(crate) fn difference(&self, found: &Found) -> Vec<String> {
        let (unexpected, missing) = strangers(self.parts().flat_map(|(group, _)| group), &found.rows);
        if unexpected.is_empty() && found.rows.len() == self.count {
            return vec![
                "the rows are not in the order of ORDER BY, or are not the first ones in that order".to_string(),
            ];
        }
        let text = |row: &Cells| {
            let cell = |at: usize| row.get(at).map(Value::to_string).unwrap_or_default();
            (0..found.names.len()).map(cell).collect::<Vec<String>>()
        };
        let absent = (self.count + unexpected.len()).saturating_sub(found.rows.len());
        let missing = missing.into_iter().take(absent).map(|row| Differing::Missing(text(row)));
        let rows = missing.chain(unexpected.into_iter().map(|row| Differing::Unexpected(text(row)))).collect();
        let columns = found.names.clone();
        let key = (0..found.names.len().min(1)).collect();
        Diff { columns, key, expected: self.count, found: found.rows.len(), rows }.lines()
    }

    /// The groups that the result has rows of, with the number of those rows.
    fn parts(&self) -> impl Iterator<Item = (&Vec<Cells>, usize)> {
        let mut end = 0;
        self.groups.iter().filter_map(move |group| {
            let start = end;
            end += group.len();
            let taken = end.min(self.skip + self.count).saturating_sub(start.max(self.skip));
            (taken > 0).then_some((group, taken))
        })
    }
}

/// Pairs each of `rows` with one of `pool`. Returns the rows without a partner, and what is left of the pool.
fn strangers<'a>(pool: impl IntoIterator<Item = &'a Cells>, rows: &'a [Cells]) -> (Vec<&'a Cells>, Vec<&'a Cells>) {
    let mut pool: Vec<&Cells> = pool.into_iter().collect();
    pool.sort_unstable();
    let mut rest: Vec<&Cells> = rows.iter().collect();
    rest.retain(|row| pool.binary_search(row).map(|at| pool.remove(at)).is_err());
    rest.sort_unstable();
    let has_float = |row: &Cells| row.iter().any(|cell| matches!(cell, Value::Float(_)));
    rest.retain(|row| {
        let partner = has_float(row).then(|| pool.iter().position(|other| are_about(row, other))).flatten();
        partner.map(|at| pool.remove(at)).is_none()
    });
    (rest, pool)
}

pub(super) fn are_about(one: &Cells, other: &Cells) -> bool {
    one.len() == other.len() && one.iter().zip(other).all(|(one, other)| is_about(one, other))
}

/// The `count` rows of `columns`. A cell of a type that no table stores becomes its text.
pub(crate) fn of(columns: &[ArrayRef], count: usize) -> Option<Vec<Cells>> {
    let mut rows = vec![Cells::new(); count];
    let options = FormatOptions::default().with_null("NULL");
    for column in columns {
        let is_stored = ColumnType::from_arrow(column.data_type()).is_some();
        let texts = if is_stored { None } else { Some(ArrayFormatter::try_new(column.as_ref(), &options).ok()?) };
        for (at, row) in rows.iter_mut().enumerate() {
            row.push(match &texts {
                None => normalized(Value::of_cell(column, at)),
                Some(texts) => Value::String(texts.value(at).try_to_string().ok()?),
            });
        }
    }
    Some(rows)
}

/// The cell of `row` in `column`, as it is compared.
pub(crate) fn cell(row: &Row, column: &Column) -> Value {
    row.get(&column.id).cloned().map_or(Value::Null, normalized)
}

/// `value` with one zero and one NaN.
pub(crate) fn normalized(value: Value) -> Value {
    match value {
        Value::Float(number) if number.is_nan() => Value::Float(f64::NAN),
        // The pattern also matches -0.0.
        Value::Float(0.0) => Value::Float(0.0),
        value => value,
    }
}

/// The columns of a table that a query sees. All are nullable, so that no plan relies on NOT NULL.
pub(crate) fn shown(schema: &Schema) -> SchemaRef {
    let field = |column: &Column| schema.marked(Field::new(&column.name, column.column_type.to_arrow(), true));
    Arc::new(ArrowSchema::new(shown_columns(schema).map(field).collect::<Vec<_>>()))
}

/// `rows` of a table as a query sees them. Unused columns are NULL.
pub(crate) fn batch(schema: &Schema, is_used: impl Fn(&Column) -> bool, rows: &[Row]) -> RecordBatch {
    let used = shown_columns(schema).filter(|column| is_used(column));
    let mut used: Vec<_> = used.map(|column| (column.id, Vec::with_capacity(rows.len()))).collect();
    // Row by row: each row is an allocation of its own, and a pass for each column misses the cache each time.
    for row in rows {
        for (column, cells) in &mut used {
            cells.push(row.get(column).unwrap_or(&Value::Null));
        }
    }
    let array = |column: &Column| match used.iter().find(|(id, _)| *id == column.id) {
        Some((_, cells)) => Value::array_of(cells.iter().copied(), column.column_type),
        // It may be gone, or be of another type.
        None => new_null_array(&column.column_type.to_arrow(), rows.len()),
    };
    let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
    RecordBatch::try_new_with_options(shown(schema), shown_columns(schema).map(array).collect(), &options)
        .expect("cells of its columns")
}

/// The columns that SELECT shows.
pub(crate) fn shown_columns(schema: &Schema) -> impl Iterator<Item = &Column> {
    schema.columns().iter().filter(|column| !is_hidden(&column.name))
}
