//! Sums that do not wrap around.
//!
//! DataFusion adds integers and decimals in the type of the result, without a check. Here its accumulators
//! work in a DECIMAL that 2^63 rows cannot overflow, and only the result must fit. So the order of the rows does not
//! decide whether a sum fails.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, BooleanArray};
use arrow::compute::{CastOptions, cast, cast_with_options, filter};
use arrow::datatypes::{DataType, Decimal128Type, Decimal256Type, Field, FieldRef, Int64Type, UInt64Type, i256};
use datafusion::error::Result;
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::{Accumulator, AggregateUDF, EmitTo, GroupsAccumulator};
use datafusion::scalar::ScalarValue;

use super::exact::refused;
use crate::error::Invalid;
use crate::types::ColumnType;

/// The types of one call of an aggregate that could wrap.
#[derive(Debug)]
pub(super) struct Widening {
    /// The argument and the result of DataFusion's accumulator.
    wide: [FieldRef; 1],
    wide_result: FieldRef,
    result: DataType,
}

impl Widening {
    /// None: `function` cannot wrap when it computes `result`.
    pub(crate) fn of(function: &AggregateUDF, result: &Field) -> Option<Widening> {
        let wide = match (function.name(), result.data_type()) {
            ("sum", DataType::Int64 | DataType::UInt64) => DataType::Decimal128(38, 0),
            // A result with fewer digits has ten more than its argument.
            ("sum", DataType::Decimal128(38, scale)) => DataType::Decimal256(76, *scale),
            _ => return None,
        };
        Some(Widening::new(wide.clone(), wide, result))
    }

    /// An average of DECIMALs of the scale `from`, rounded to the scale `to`. DataFusion cuts it off one digit later.
    pub(crate) fn of_average(from: i8, to: i8, result: &Field) -> Widening {
        Widening::new(DataType::Decimal256(76, from), DataType::Decimal256(76, to + 1), result)
    }

    fn new(wide: DataType, wide_result: DataType, result: &Field) -> Widening {
        let field = |of: DataType| Arc::new(result.clone().with_data_type(of));
        Widening { wide: [field(wide)], wide_result: field(wide_result), result: result.data_type().clone() }
    }

    pub(crate) fn state_fields(self, function: &AggregateUDF, args: StateFieldsArgs) -> Result<Vec<FieldRef>> {
        function.state_fields(StateFieldsArgs {
            input_fields: &self.wide,
            return_field: self.wide_result.clone(),
            ..args
        })
    }

    pub(crate) fn accumulator(self, function: &AggregateUDF, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        Ok(Box::new(Sum { inner: function.accumulator(self.args(args))?, types: self, copies: None }))
    }

    pub(crate) fn sliding(self, function: &AggregateUDF, mut args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        // DataFusion has DISTINCT over a sliding frame only for a BIGINT.
        let copies = (args.is_distinct && self.result == DataType::Int64).then(BTreeMap::new);
        args.is_distinct &= copies.is_none();
        Ok(Box::new(Sum { inner: function.create_sliding_accumulator(self.args(args))?, types: self, copies }))
    }

    pub(crate) fn groups(self, function: &AggregateUDF, args: AccumulatorArgs) -> Result<Box<dyn GroupsAccumulator>> {
        Ok(Box::new(Sums { inner: function.create_groups_accumulator(self.args(args))?, types: self }))
    }

    fn args<'a>(&'a self, args: AccumulatorArgs<'a>) -> AccumulatorArgs<'a> {
        AccumulatorArgs { return_field: self.wide_result.clone(), expr_fields: &self.wide, ..args }
    }

    fn widen(&self, values: &ArrayRef) -> Result<[ArrayRef; 1]> {
        let wide = self.wide[0].data_type().clone();
        let integers = match values.data_type() {
            DataType::Decimal128(..) => {
                let decimals = values.as_primitive::<Decimal128Type>().unary::<_, Decimal256Type>(i256::from_i128);
                return Ok([Arc::new(decimals.with_data_type(wide))]);
            }
            DataType::UInt64 => values.as_primitive::<UInt64Type>().unary::<_, Decimal128Type>(i128::from),
            _ => cast(values, &DataType::Int64)?.as_primitive::<Int64Type>().unary(i128::from),
        };
        Ok([Arc::new(integers.with_data_type(wide))])
    }

    fn narrow(&self, sums: &ArrayRef) -> Result<ArrayRef> {
        let strict = CastOptions { safe: false, ..CastOptions::default() };
        cast_with_options(sums, &self.result, &strict).map_err(|_| {
            let name = ColumnType::from_arrow(&self.result).map_or(self.result.to_string(), |of| of.to_string());
            let advice = if self.result.is_integer() { "; CAST its argument to DECIMAL(38, 0)" } else { "" };
            refused(Invalid::OutOfRange, format!("a sum is out of the range of {name}{advice}"))
        })
    }
}

/// The accumulator of one group or frame.
#[derive(Debug)]
struct Sum {
    inner: Box<dyn Accumulator>,
    types: Widening,
    /// For DISTINCT over a sliding frame: how often the frame has each value.
    copies: Option<BTreeMap<i64, i64>>,
}

impl Sum {
    /// The values that change the sum when they enter the frame (`change` is 1) or leave it (-1).
    fn counted(&mut self, values: &ArrayRef, change: i64) -> Result<[ArrayRef; 1]> {
        let Some(copies) = &mut self.copies else { return self.types.widen(values) };
        let mut is_only_copy = |value: i64| {
            let before = copies.remove(&value).unwrap_or(0);
            let after = before + change;
            if after != 0 {
                copies.insert(value, after);
            }
            before == 0 || after == 0
        };
        let counts = values.as_primitive::<Int64Type>().iter().map(|value| value.map(&mut is_only_copy));
        self.types.widen(&filter(values, &counts.collect())?)
    }
}

impl Accumulator for Sum {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        let values = self.counted(&values[0], 1)?;
        self.inner.update_batch(&values)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        let values = self.counted(&values[0], -1)?;
        self.inner.retract_batch(&values)
    }

    fn supports_retract_batch(&self) -> bool {
        self.inner.supports_retract_batch()
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let sum = self.inner.evaluate()?;
        // A window evaluates once for each row, so the usual case builds no array.
        if let (ScalarValue::Decimal128(Some(sum), ..), DataType::Int64) = (&sum, &self.types.result)
            && let Ok(sum) = i64::try_from(*sum)
        {
            return Ok(sum.into());
        }
        ScalarValue::try_from_array(&self.types.narrow(&sum.to_array()?)?, 0)
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        self.inner.state()
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.inner.merge_batch(states)
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.inner.size() + self.copies.as_ref().map_or(0, BTreeMap::len) * size_of::<[i64; 4]>()
    }
}

/// The accumulator of all groups.
struct Sums {
    inner: Box<dyn GroupsAccumulator>,
    types: Widening,
}

impl GroupsAccumulator for Sums {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        count: usize,
    ) -> Result<()> {
        self.inner.update_batch(&self.types.widen(&values[0])?, groups, filter, count)
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        self.types.narrow(&self.inner.evaluate(emit_to)?)
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        self.inner.state(emit_to)
    }

    fn merge_batch(&mut self, states: &[ArrayRef], groups: &[usize], count: usize) -> Result<()> {
        self.inner.merge_batch(states, groups, count)
    }

    fn convert_to_state(&self, values: &[ArrayRef], filter: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        self.inner.convert_to_state(&self.types.widen(&values[0])?, filter)
    }

    fn size(&self) -> usize {
        self.inner.size()
    }
}
