//! The oracle's own exact SUM and AVG of floats, and AVG of 64-bit integers.
//!
//! A view adds floats exactly and rounds once. DataFusion rounds after each addition, so it is no reference where terms
//! cancel. The engine adds into a wide fixed-point number. This file keeps a list of partial sums instead, so the two
//! share no mistake.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray};
use arrow::datatypes::{DataType, Float64Type, Int64Type, UInt64Type};
use datafusion::common::exec_err;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::error::Result;
use datafusion::logical_expr::function::AccumulatorFactoryFunction;
use datafusion::logical_expr::{Accumulator, Expr, ExprSchemable, LogicalPlan, Volatility, create_udaf};
use datafusion::scalar::ScalarValue;

/// `plan` with each SUM and AVG of floats computed exactly. If it `is_checked`, a sum of finite terms must be finite.
pub(in crate::oracle) fn with_exact_sums(plan: LogicalPlan, is_checked: bool) -> Result<LogicalPlan> {
    let rewritten = plan.transform_up_with_subqueries(|node| {
        let LogicalPlan::Aggregate(aggregate) = &node else { return Ok(Transformed::no(node)) };
        let input = aggregate.input.schema().clone();
        node.map_expressions(|expr| {
            expr.transform_up(|part| match part {
                Expr::AggregateFunction(mut call) if matches!(call.func.name(), "sum" | "avg") => {
                    let name = call.func.name().to_string();
                    let argument = &call.params.args[0];
                    let is_mean = name == "avg";
                    let is_distinct = call.params.distinct;
                    // The analyzer may still give a CASE another type.
                    let is_typed = !argument.exists(|part| Ok(matches!(part, Expr::Case(_))))?;
                    let (term, parts) = match argument.get_type(&*input)? {
                        of if of.is_floating() => (DataType::Float64, 1),
                        // A query converts the integers before it compares them.
                        of if of.is_integer() && is_mean && is_distinct => (DataType::Float64, 1),
                        of @ (DataType::Int64 | DataType::UInt64) if is_mean && is_typed => (of, 2),
                        _ => return Ok(Transformed::no(Expr::AggregateFunction(call))),
                    };
                    let terms: AccumulatorFactoryFunction = Arc::new(move |_| {
                        Ok(Box::new(Terms { values: Vec::new(), parts, is_mean, is_distinct, is_checked }))
                    });
                    let float = Arc::new(DataType::Float64);
                    let state = Arc::new(vec![DataType::Binary]);
                    call.func = Arc::new(create_udaf(&name, vec![term], float, Volatility::Immutable, terms, state));
                    Ok(Transformed::yes(Expr::AggregateFunction(call)))
                }
                part => Ok(Transformed::no(part)),
            })
        })
    });
    Ok(rewritten?.data)
}

/// All terms of one group.
#[derive(Debug)]
struct Terms {
    values: Vec<f64>,
    /// The number of values that one term is split into. A 64-bit integer needs two.
    parts: usize,
    is_mean: bool,
    is_distinct: bool,
    is_checked: bool,
}

impl Accumulator for Terms {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        let halves = |number: i128| [(number >> 32 << 32) as f64, (number & 0xffff_ffff) as f64];
        let terms = &values[0];
        match terms.data_type() {
            DataType::Int64 => {
                self.values.extend(terms.as_primitive::<Int64Type>().iter().flatten().map(i128::from).flat_map(halves));
            }
            DataType::UInt64 => {
                self.values
                    .extend(terms.as_primitive::<UInt64Type>().iter().flatten().map(i128::from).flat_map(halves));
            }
            _ => self.values.extend(terms.as_primitive::<Float64Type>().iter().flatten()),
        }
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        let terms = states[0].as_binary::<i32>().iter().flatten().flat_map(|state| state.as_chunks().0);
        self.values.extend(terms.map(|bytes| f64::from_le_bytes(*bytes)));
        Ok(())
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![ScalarValue::Binary(Some(self.values.iter().flat_map(|value| value.to_le_bytes()).collect()))])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        if self.is_distinct {
            self.values.iter_mut().filter(|value| value.is_nan()).for_each(|value| *value = f64::NAN);
            self.values.sort_by(f64::total_cmp);
            self.values.dedup_by(|a, b| a == b || a.is_nan() && b.is_nan());
        }
        let divisor = if self.is_mean { (self.values.len() / self.parts) as f64 } else { 1.0 };
        let sum = exact_sum(&self.values);
        if self.is_checked && sum.is_infinite() && self.values.iter().all(|value| value.is_finite()) {
            return exec_err!("a sum of DOUBLEs overflows");
        }
        Ok(ScalarValue::Float64((!self.values.is_empty()).then_some(sum / divisor)))
    }

    fn size(&self) -> usize {
        size_of_val(self) + size_of_val(&self.values[..])
    }
}

/// The sum, rounded once. Infinities and NaN add as usual.
fn exact_sum(values: &[f64]) -> f64 {
    if values.iter().any(|value| !value.is_finite()) {
        return values.iter().filter(|value| !value.is_finite()).sum();
    }
    // A term against the sign of the running sum cannot overflow it. So it overflows only if the result does.
    let (mut negative, mut positive): (Vec<f64>, Vec<f64>) = values.iter().partition(|value| **value < 0.0);
    // Nonzero, ascending in magnitude, without overlapping bits; together they are the running sum.
    let mut partials: Vec<f64> = Vec::new();
    loop {
        let is_negative = partials.last().is_some_and(|largest| *largest < 0.0);
        let (against, along) =
            if is_negative { (&mut positive, &mut negative) } else { (&mut negative, &mut positive) };
        let Some(term) = against.pop().or_else(|| along.pop()) else { return rounded(&partials) };
        let largest = add_term(&mut partials, term);
        if largest.is_infinite() {
            return largest;
        }
    }
}

/// Adds `carry` to the partial sums. Returns the largest one. They are void unless that is finite.
pub(super) fn add_term(partials: &mut Vec<f64>, mut carry: f64) -> f64 {
    for partial in &mut *partials {
        (carry, *partial) = sum_and_error(carry, *partial);
    }
    partials.push(carry);
    partials.retain(|partial| *partial != 0.0);
    carry
}

/// The float nearest to the sum of `partials`.
pub(super) fn rounded(partials: &[f64]) -> f64 {
    let mut total = 0.0;
    for (at, partial) in partials.iter().enumerate().rev() {
        let error;
        (total, error) = sum_and_error(total, *partial);
        if error != 0.0 {
            // An error of exactly half a unit was a tie, which a smaller partial on its side breaks.
            let is_tie = (total + 2.0 * error) - total == 2.0 * error;
            let is_beyond = at > 0 && (partials[at - 1] < 0.0) == (error < 0.0);
            return if is_tie && is_beyond { total + 2.0 * error } else { total };
        }
    }
    total
}

/// `a + b` as it is rounded, and what the rounding lost.
fn sum_and_error(a: f64, b: f64) -> (f64, f64) {
    let (large, small) = if a.abs() < b.abs() { (b, a) } else { (a, b) };
    let sum = large + small;
    (sum, small - (sum - large))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sum_is_rounded_once() {
        let half = f64::EPSILON / 2.0;
        for (values, sum) in [
            (&[1e16, 1.0, -1e16][..], 1.0),
            (&[0.1; 10], 1.0),
            (&[1.0, half], 1.0),
            (&[1.0, half, 1e-300], 1.0 + f64::EPSILON),
            (&[f64::MAX, f64::MAX, -f64::MAX], f64::MAX),
            (&[f64::MAX, f64::MAX], f64::INFINITY),
            (&[1.0, f64::NEG_INFINITY], f64::NEG_INFINITY),
            (&[5e-324, -5e-324], 0.0),
        ] {
            assert_eq!(exact_sum(values), sum, "{values:?}");
        }
        assert!(exact_sum(&[f64::INFINITY, f64::NEG_INFINITY]).is_nan());
    }
}
