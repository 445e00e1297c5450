//! Fails an aggregate of floats that is not finite although all its inputs are. DataFusion returns the infinity.

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray};
use arrow::datatypes::{DataType, Float64Type};
use datafusion::error::{DataFusionError, Result};
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::{Accumulator, EmitTo, GroupsAccumulator};
use datafusion::scalar::ScalarValue;

use super::exact::refused;
use crate::error::Invalid;

/// Whether the aggregate `name` adds up floats.
pub(super) fn can_overflow(name: &str, args: &AccumulatorArgs) -> bool {
    matches!(name, "avg" | "stddev" | "stddev_pop" | "sum" | "var" | "var_pop")
        && args.expr_fields.first().is_some_and(|field| *field.data_type() == DataType::Float64)
}

pub(super) fn overflow() -> DataFusionError {
    refused(Invalid::OutOfRange, "a sum is out of the range of DOUBLE".into())
}

/// One of DataFusion's accumulators, whose results and partial results are checked.
#[derive(Debug)]
pub(super) struct Finite<A> {
    inner: A,
    /// For each group: whether one of its inputs was infinite or NaN.
    has_infinite_input: Vec<bool>,
}

impl<A> Finite<A> {
    pub(super) fn new(inner: A) -> Finite<A> {
        Finite { inner, has_infinite_input: Vec::new() }
    }

    /// `group_of` gives the group of each row that counts.
    fn note(&mut self, inputs: &[ArrayRef], groups: usize, group_of: &dyn Fn(usize) -> Option<usize>) {
        self.has_infinite_input.resize(groups, false);
        for group in inputs.iter().flat_map(infinite_rows).filter_map(group_of) {
            self.has_infinite_input[group] = true;
        }
    }
}

/// The rows that have an infinity or a NaN. The partial result of DISTINCT is a list.
fn infinite_rows(cells: &ArrayRef) -> Vec<usize> {
    let rows = (0..cells.len()).filter(|row| cells.is_valid(*row));
    if let Some(lists) = cells.as_list_opt::<i32>() {
        return rows.filter(|row| !infinite_rows(&lists.value(*row)).is_empty()).collect();
    }
    match cells.as_primitive_opt::<Float64Type>() {
        Some(floats) if !floats.values().iter().fold(true, |all, float| all & float.is_finite()) => {
            rows.filter(|row| !floats.value(*row).is_finite()).collect()
        }
        _ => Vec::new(),
    }
}

/// `results` have a row for each group.
fn check(results: &[ArrayRef], has_infinite_input: &[bool]) -> Result<()> {
    let mut infinite = results.iter().flat_map(infinite_rows);
    if infinite.all(|group| has_infinite_input[group]) { Ok(()) } else { Err(overflow()) }
}

impl Finite<Box<dyn Accumulator>> {
    fn checked(&self, result: ScalarValue) -> Result<ScalarValue> {
        match result {
            ScalarValue::Float64(Some(float)) if !float.is_finite() && self.has_infinite_input != [true] => {
                Err(overflow())
            }
            result => Ok(result),
        }
    }
}

impl Accumulator for Finite<Box<dyn Accumulator>> {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.note(values, 1, &|_| Some(0));
        self.inner.update_batch(values)
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.note(states, 1, &|_| Some(0));
        self.inner.merge_batch(states)
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let result = self.inner.evaluate()?;
        self.checked(result)
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        self.inner.state()?.into_iter().map(|part| self.checked(part)).collect()
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.inner.size()
    }
}

impl GroupsAccumulator for Finite<Box<dyn GroupsAccumulator>> {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        count: usize,
    ) -> Result<()> {
        let counts = |row: usize| filter.is_none_or(|filter| filter.is_valid(row) && filter.value(row));
        self.note(values, count, &|row| counts(row).then(|| groups[row]));
        self.inner.update_batch(values, groups, filter, count)
    }

    fn merge_batch(&mut self, states: &[ArrayRef], groups: &[usize], count: usize) -> Result<()> {
        self.note(states, count, &|row| Some(groups[row]));
        self.inner.merge_batch(states, groups, count)
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        let results = self.inner.evaluate(emit_to)?;
        check(std::slice::from_ref(&results), &emit_to.take_needed(&mut self.has_infinite_input))?;
        Ok(results)
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        let states = self.inner.state(emit_to)?;
        check(&states, &emit_to.take_needed(&mut self.has_infinite_input))?;
        Ok(states)
    }

    fn convert_to_state(&self, values: &[ArrayRef], filter: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        self.inner.convert_to_state(values, filter)
    }

    fn size(&self) -> usize {
        self.inner.size() + self.has_infinite_input.capacity()
    }
}
