//! Aggregates over a window that ask the meter for each row.
//!
//! DataFusion computes all rows of a partition in one step. Over a growing frame, the time of `median` and the memory
//! of `string_agg` are quadratic.

use std::sync::Arc;

use arrow::array::ArrayRef;
use arrow::datatypes::{DataType, FieldRef};
use datafusion::error::Result;
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::{Accumulator, AggregateUDF, AggregateUDFImpl, ReversedUDAF, SetMonotonicity, Signature};
use datafusion::scalar::ScalarValue;

use super::Meter;
use super::size::scalar_bytes;

pub(super) fn metered(aggregate: Arc<AggregateUDF>) -> Arc<AggregateUDF> {
    Arc::new(Metered(aggregate).into())
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Metered(Arc<AggregateUDF>);

impl AggregateUDFImpl for Metered {
    fn accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        self.0.accumulator(args).map(Frame::around)
    }

    fn create_sliding_accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        self.0.create_sliding_accumulator(args).map(Frame::around)
    }

    fn reverse_expr(&self) -> ReversedUDAF {
        match self.0.reverse_udf() {
            ReversedUDAF::Reversed(reversed) => ReversedUDAF::Reversed(metered(reversed)),
            other => other,
        }
    }

    fn name(&self) -> &str {
        self.0.name()
    }

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn coerce_types(&self, given: &[DataType]) -> Result<Vec<DataType>> {
        self.0.coerce_types(given)
    }

    fn return_type(&self, args: &[DataType]) -> Result<DataType> {
        self.0.return_type(args)
    }

    fn return_field(&self, args: &[FieldRef]) -> Result<FieldRef> {
        self.0.return_field(args)
    }

    fn default_value(&self, of: &DataType) -> Result<ScalarValue> {
        self.0.default_value(of)
    }

    fn set_monotonicity(&self, of: &DataType) -> SetMonotonicity {
        self.0.inner().set_monotonicity(of)
    }
}

/// The aggregate of the rows in a frame.
#[derive(Debug)]
struct Frame {
    inner: Box<dyn Accumulator>,
    meter: Arc<Meter>,
    /// Rows added since the last result. If the frame is the whole partition, one result is copied to all of them.
    added: usize,
}

impl Frame {
    fn around(inner: Box<dyn Accumulator>) -> Box<dyn Accumulator> {
        match Meter::current() {
            Some(meter) => Box::new(Frame { inner, meter, added: 0 }),
            None => inner,
        }
    }
}

impl Accumulator for Frame {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.added += values.first().map_or(0, |cells| cells.len());
        self.inner.update_batch(values)
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        self.meter.check()?;
        let value = self.inner.evaluate()?;
        let bytes = scalar_bytes(&value) * std::mem::take(&mut self.added).max(1);
        if bytes > 0 {
            self.meter.scalars.try_grow(bytes)?;
        }
        Ok(value)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.inner.retract_batch(values)
    }

    fn supports_retract_batch(&self) -> bool {
        self.inner.supports_retract_batch()
    }

    fn size(&self) -> usize {
        self.inner.size()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        self.inner.state()
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.inner.merge_batch(states)
    }
}
