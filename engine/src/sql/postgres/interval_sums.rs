//! `sum` and `avg` of intervals. Months, days and the time add up apart, so three shifts of ten hours are 30 hours.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray};
use arrow::datatypes::{DataType, Field, FieldRef, Int64Type, IntervalMonthDayNanoType};
use datafusion::error::Result;
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::{Accumulator, AggregateUDF, AggregateUDFImpl, Signature, Volatility};
use datafusion::scalar::ScalarValue;

use crate::sql::scalar::interval::{INTERVAL, Parts};

/// Their sum, or their mean.
pub(super) fn total_of_intervals(is_mean: bool) -> Arc<AggregateUDF> {
    Arc::new(Function { is_mean, signature: Signature::exact(vec![INTERVAL], Volatility::Immutable) }.into())
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Function {
    is_mean: bool,
    signature: Signature,
}

impl AggregateUDFImpl for Function {
    fn name(&self) -> &str {
        if self.is_mean { "avg" } else { "sum" }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(INTERVAL)
    }

    fn state_fields(&self, args: StateFieldsArgs) -> Result<Vec<FieldRef>> {
        let field = |part: &str, of| Arc::new(Field::new(format!("{}[{part}]", args.name), of, true));
        Ok(vec![field("sum", INTERVAL), field("count", DataType::Int64)])
    }

    fn accumulator(&self, _: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        Ok(Box::new(Total { is_mean: self.is_mean, sum: Parts::default(), count: 0 }))
    }
}

#[derive(Debug)]
struct Total {
    is_mean: bool,
    sum: Parts,
    count: i64,
}

impl Total {
    /// Returns the number of `spans` that are not NULL.
    fn add(&mut self, spans: &ArrayRef, sign: i128) -> i64 {
        let spans = spans.as_primitive::<IntervalMonthDayNanoType>();
        spans.iter().flatten().for_each(|span| self.sum.add(span, sign));
        spans.iter().flatten().count() as i64
    }
}

impl Accumulator for Total {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.count += self.add(&values[0], 1);
        Ok(())
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.count -= self.add(&values[0], -1);
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.add(&states[0], 1);
        self.count += states[1].as_primitive::<Int64Type>().iter().flatten().sum::<i64>();
        Ok(())
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let result = match self.count {
            0 => None,
            count if self.is_mean => Some(self.sum.divided(count.into()).interval()?),
            _ => Some(self.sum.interval()?),
        };
        Ok(ScalarValue::IntervalMonthDayNano(result))
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![ScalarValue::IntervalMonthDayNano(Some(self.sum.interval()?)), self.count.into()])
    }

    fn size(&self) -> usize {
        size_of_val(self)
    }
}
