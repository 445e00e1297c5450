//! Aggregates of floats over a sliding frame, and sums of intervals.
//!
//! DataFusion subtracts a row that leaves the frame, which keeps its NaN, its infinity and its rounding error. Here the
//! frame is added up again, as in PostgreSQL. DataFusion's sum of intervals wraps around, and here it fails.

use std::collections::VecDeque;

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::datatypes::{ArrowPrimitiveType, DataType, Float64Type, IntervalMonthDayNano, IntervalMonthDayNanoType};
use datafusion::common::internal_err;
use datafusion::error::Result;
use datafusion::logical_expr::Accumulator;
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::scalar::ScalarValue;

use super::exact::refused;
use crate::error::Invalid;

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
        Ok(ScalarValue::Float64(match self.statistic {
            _ if self.values.is_empty() => None,
            Statistic::Sum => Some(sum),
            Statistic::Mean => Some(sum / count),
            Statistic::Variance { is_sample: true, .. } if self.values.len() == 1 => None,
            Statistic::Variance { is_sample, is_root } => {
                let squares: f64 = self.values.iter().map(|value| (value - sum / count).powi(2)).sum();
                let variance = squares / (count - f64::from(u8::from(is_sample)));
                Some(if is_root { variance.sqrt() } else { variance })
            }
        }))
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

/// A sum of intervals. Its partial result is that sum.
#[derive(Debug, Default)]
pub(super) struct Intervals {
    /// Months, days and nanoseconds.
    parts: [i128; 3],
    count: i128,
}

impl Intervals {
    pub(super) fn of(name: &str, args: &AccumulatorArgs) -> Option<Result<Box<dyn Accumulator>>> {
        (name == "sum" && matches!(args.return_type(), DataType::Interval(_))).then(|| match args.is_distinct {
            true => Err(super::exact::unsupported("sum(DISTINCT ..) of intervals", "add up a subquery with DISTINCT")),
            false => Ok(Box::new(Intervals::default()) as _),
        })
    }

    fn add(&mut self, spans: &ArrayRef, sign: i128) -> Result<()> {
        let spans = arrow::compute::cast(spans, &IntervalMonthDayNanoType::DATA_TYPE)?;
        for span in spans.as_primitive::<IntervalMonthDayNanoType>().iter().flatten() {
            let parts: [i128; 3] = [span.months.into(), span.days.into(), span.nanoseconds.into()];
            self.parts.iter_mut().zip(parts).for_each(|(sum, part)| *sum += sign * part);
            self.count += sign;
        }
        Ok(())
    }
}

impl Accumulator for Intervals {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.add(&values[0], 1)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.add(&values[0], -1)
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let [months, days, nanoseconds] = self.parts;
        let (Ok(months), Ok(days), Ok(nanoseconds)) = (months.try_into(), days.try_into(), nanoseconds.try_into())
        else {
            return Err(refused(Invalid::OutOfRange, "a sum is out of the range of INTERVAL".into()));
        };
        let sum = IntervalMonthDayNano::new(months, days, nanoseconds);
        Ok(ScalarValue::IntervalMonthDayNano((self.count > 0).then_some(sum)))
    }

    fn size(&self) -> usize {
        size_of_val(self)
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![self.evaluate()?])
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.add(&states[0], 1)
    }
}
