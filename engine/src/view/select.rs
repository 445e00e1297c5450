//! A filter and a list of expressions, over the rows of a feeder or over the results of a join or top-N.

use std::collections::BTreeSet;

use arrow::array::{ArrayRef, RecordBatch, UInt32Array};
use arrow::datatypes::{FieldRef, Metadata};
use datafusion::common::DFSchema;

use super::expression::{Expression, pick};
use super::{Errors, Failure};
use crate::error::Result;
use crate::sql::{LegPlan, invalid};
use crate::types::show;

/// The most characters of a cell in a message. Messages are stored.
const CELL_CHARS: usize = 100;

#[derive(Debug)]
pub(super) struct Select {
    /// The columns of its input that it uses. Its rows must have exactly these.
    pub columns: Vec<String>,
    filter: Option<Expression>,
    pub outputs: Vec<Expression>,
}

/// The rows that pass the filter.
pub(super) struct Passed {
    /// Their positions.
    pub rows: Vec<u32>,
    pub signs: Vec<i8>,
    pub outputs: Vec<ArrayRef>,
}

impl Select {
    /// Passes all rows, and computes nothing.
    pub(super) fn of_columns(columns: Vec<String>) -> Select {
        Select { columns, filter: None, outputs: Vec::new() }
    }

    pub(super) fn new(plan: &LegPlan) -> Result<Select> {
        let used = plan.filter.iter().chain(&plan.outputs).flat_map(|expr| expr.column_refs());
        let used: BTreeSet<&str> = used.map(|column| column.name()).collect();
        let fields: Vec<_> =
            plan.input.fields().iter().filter(|field| used.contains(field.name().as_str())).cloned().collect();
        let columns = fields.iter().map(|field| field.name().clone()).collect();

        let input = DFSchema::from_unqualified_fields(fields.into(), Metadata::default()).map_err(invalid)?;
        let filter = plan.filter.as_ref().map(|filter| Expression::condition(filter, &input)).transpose()?;
        let outputs = plan.outputs.iter().map(|output| Expression::new(output, &input)).collect::<Result<_>>()?;
        Ok(Select { columns, filter, outputs })
    }

    /// With `errors`, a row that cannot be computed is left out, and counted there by its sign.
    pub(super) fn run(&self, rows: &RecordBatch, signs: &[i8], errors: Option<&mut Errors>) -> Result<Passed, Failure> {
        assert_eq!(signs.len(), rows.num_rows(), "one sign for each row");
        assert!(signs.iter().all(|sign| matches!(sign, -1 | 1)), "a sign is neither -1 nor 1");
        let errors = match (self.evaluate(rows, signs), errors) {
            (Err(_), Some(errors)) => errors,
            (result, _) => return result,
        };

        let mut sound = Vec::new();
        for (row, sign) in signs.iter().enumerate() {
            match self.evaluate(&rows.slice(row, 1), &[*sign]) {
                Ok(passed) => sound.extend(passed.rows.first().map(|_| row as u32)),
                Err(failure) => errors.count(failure, *sign),
            }
        }
        self.project(rows, signs, sound)
    }

    fn evaluate(&self, rows: &RecordBatch, signs: &[i8]) -> Result<Passed, Failure> {
        let passed = match &self.filter {
            Some(filter) => filter.holds(rows, &|row| named(rows, row))?,
            None => (0..signs.len() as u32).collect(),
        };
        self.project(rows, signs, passed)
    }

    fn project(&self, rows: &RecordBatch, signs: &[i8], passed: Vec<u32>) -> Result<Passed, Failure> {
        let (rows, signs) = if passed.len() == signs.len() {
            (rows.clone(), signs.to_vec())
        } else {
            (pick(rows, &UInt32Array::from(passed.clone())), passed.iter().map(|row| signs[*row as usize]).collect())
        };
        let output = |output: &Expression| output.column(&rows, &|row| named(&rows, row));
        let outputs = self.outputs.iter().map(output).collect::<Result<_, _>>()?;
        Ok(Passed { rows: passed, signs, outputs })
    }
}

/// Names a row by all cells that the query reads. Those need not include its key.
fn named(rows: &RecordBatch, row: usize) -> String {
    let schema = rows.schema();
    let cell = |(field, column): (&FieldRef, &ArrayRef)| {
        format!("{} = {}", field.name(), shortened(show(column, row), CELL_CHARS))
    };
    let cells: Vec<String> = schema.fields().iter().zip(rows.columns()).map(cell).collect();
    if cells.is_empty() { "any row".to_string() } else { format!("the row with {}", cells.join(", ")) }
}

pub(super) fn shortened(mut text: String, chars: usize) -> String {
    if let Some((end, _)) = text.char_indices().nth(chars) {
        text.replace_range(end.., "..");
    }
    text
}
