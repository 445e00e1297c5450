//! Aggregates of floats over a sliding frame.
//!
//! DataFusion subtracts a row that leaves the frame, which keeps its NaN, its infinity and its rounding error. Here the
//! frame is added up again, as in PostgreSQL.

use std::collections::VecDeque;

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::datatypes::{DataType, Float64Type};
use datafusion::common::internal_err;
use datafusion::error::Result;
use datafusion::logical_expr::Accumulator;
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::scalar::ScalarValue;

use super::overflow::overflow;

/// The values of a sliding frame, without its NULLs.
#[derive(Debug)]
pub(super) struct Frame {
    statistic: Statistic,
    values: VecDeque<f64>,
    /// None: a row has left since it was computed.
    sum: Option<f64>,
}

#[derive(Clone, Copy, Debug)]
enum Statistic {
    Sum,
    Mean,
    Variance { is_sample: bool, is_root: bool },
}

impl Frame {
    /// None: DataFusion's accumulator for the aggregate `name` is right.
    pub(super) fn of(name: &str, args: &AccumulatorArgs) -> Option<Box<dyn Accumulator>> {
        let statistic = match name {
            _ if args.is_distinct || *args.expr_fields.first()?.data_type() != DataType::Float64 => return None,
            "sum" => Statistic::Sum,
            "avg" => Statistic::Mean,
            "var" | "var_pop" | "stddev" | "stddev_pop" => {
                Statistic::Variance { is_sample: !name.ends_with("_pop"), is_root: name.starts_with("stddev") }
            }
            _ => return None,
        };
        Some(Box::new(Frame { statistic, values: VecDeque::new(), sum: Some(0.0) }))
    }
}

impl Accumulator for Frame {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        for value in values[0].as_primitive::<Float64Type>().iter().flatten() {
            self.values.push_back(value);
            self.sum = self.sum.map(|sum| sum + value);
        }
        Ok(())
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.values.drain(..(values[0].len() - values[0].null_count()).min(self.values.len()));
        self.sum = None;
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let sum = *self.sum.get_or_insert_with(|| self.values.iter().sum());
        let count = self.values.len() as f64;
        let result = match self.statistic {
            _ if self.values.is_empty() => None,
            Statistic::Sum => Some(sum),
            Statistic::Mean => Some(sum / count),
            Statistic::Variance { is_sample: true, .. } if self.values.len() == 1 => None,
            Statistic::Variance { is_sample, is_root } => {
                let squares: f64 = self.values.iter().map(|value| (value - sum / count).powi(2)).sum();
                let variance = squares / (count - f64::from(u8::from(is_sample)));
                Some(if is_root { variance.sqrt() } else { variance })
            }
        };
        if result.is_some_and(|result| !result.is_finite()) && self.values.iter().all(|value| value.is_finite()) {
            return Err(overflow());
        }
        Ok(ScalarValue::Float64(result))
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.values.capacity() * size_of::<f64>()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        internal_err!("a frame has no partial result")
    }

    fn merge_batch(&mut self, _: &[ArrayRef]) -> Result<()> {
        internal_err!("a frame has no partial result")
    }
}
