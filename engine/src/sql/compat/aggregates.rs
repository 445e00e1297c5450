//! Makes aggregates behave as in PostgreSQL.
//!
//! * DataFusion's grouped `corr` uses sums of squares, which lose all precision for large values. Here each group uses
//!   the ungrouped algorithm, which is based on deviations from the mean.
//! * DataFusion's `percentile_cont` keeps six digits of the position between two values. Here it keeps all.
//! * DataFusion's grouped MIN and MAX of a FLOAT or DOUBLE treat NaN as neither less nor greater, and start from the
//!   smallest finite number. So `max` of 5, NaN and 1 is 1. Here each group uses the ungrouped algorithm, in which NaN
//!   is the greatest number.
//! * DataFusion assumes that the result of `max(x) OVER (ORDER BY k)` and similar calls is sorted, and omits a sort by
//!   it. That is wrong with leading NULLs, and when rows leave the frame. Here no order is declared.
//! * DataFusion's sums wrap around, or become [infinite](super::overflow). Here they [fail](super::sums).
//! * DataFusion's DISTINCT aggregates follow the order of a hash map. Here their values are [sorted](super::distinct).

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field, FieldRef, Float64Type, Schema};
use datafusion::error::Result;
use datafusion::execution::SessionStateDefaults;
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::AggregateOrderSensitivity;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, ColumnarValue, GroupsAccumulator, ReversedUDAF, Signature,
    StatisticsArgs,
};
use datafusion::scalar::ScalarValue;

use super::distinct::ascending;
use super::frames::Frame;
use super::overflow::{Finite, can_overflow};
use super::sums::Widening;
use crate::catalog::PlanVersion;
use crate::sql::scalar::decimal::Size;

/// All aggregates that a query may use.
pub(in crate::sql) fn aggregate_functions(version: PlanVersion) -> Vec<Arc<AggregateUDF>> {
    SessionStateDefaults::default_aggregate_functions().into_iter().map(|of| corrected(of, version)).collect()
}

fn corrected(of: Arc<AggregateUDF>, version: PlanVersion) -> Arc<AggregateUDF> {
    match of.name() {
        "array_agg" | "avg" | "corr" | "count" | "max" | "min" | "percentile_cont" | "stddev" | "stddev_pop"
        | "string_agg" | "sum" | "var" | "var_pop" => Arc::new(AggregateUDF::from(Corrected { of, version })),
        _ => of,
    }
}

/// One of DataFusion's aggregates, with the corrections above.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Corrected {
    of: Arc<AggregateUDF>,
    version: PlanVersion,
}

impl Corrected {
    /// Whether it is an average that rounds DECIMALs as a quotient does. DataFusion cuts them off after four more decimals.
    fn rounds(&self) -> bool {
        self.version.has_postgres_values() && self.name() == "avg"
    }

    fn must_be_finite(&self, args: &AccumulatorArgs) -> bool {
        self.version.checks_float_sums() && can_overflow(self.name(), args)
    }

    fn widening(&self, arguments: &[FieldRef], result: &Field) -> Option<Widening> {
        match (arguments.first().map(|argument| argument.data_type()), result.data_type()) {
            (Some(DataType::Decimal128(_, from)), DataType::Decimal128(_, to)) if self.rounds() => {
                Some(Widening::of_average(*from, *to, result))
            }
            _ => Widening::of(&self.of, result),
        }
    }
}

impl AggregateUDFImpl for Corrected {
    fn name(&self) -> &str {
        self.of.name()
    }

    fn aliases(&self) -> &[String] {
        self.of.aliases()
    }

    fn signature(&self) -> &Signature {
        self.of.signature()
    }

    fn return_type(&self, arg_types: &[DataType]) -> Result<DataType> {
        match arg_types {
            [of @ DataType::Decimal128(..)] if self.rounds() => {
                Ok(Size::of(of).expect("it is a DECIMAL").averaged().data_type())
            }
            // DataFusion's own type would have more than 38 digits.
            [DataType::Decimal128(digits, places)] if self.name() == "avg" => {
                Ok(DataType::Decimal128((digits + 4).min(38), (places + 4).min(38)))
            }
            _ => self.of.return_type(arg_types),
        }
    }

    fn return_field(&self, arguments: &[FieldRef]) -> Result<FieldRef> {
        let types = Vec::from_iter(arguments.iter().map(|argument| argument.data_type().clone()));
        let field = self.of.return_field(arguments)?;
        Ok(Arc::new(Field::clone(&field).with_data_type(self.return_type(&types)?)))
    }

    fn coerce_types(&self, arg_types: &[DataType]) -> Result<Vec<DataType>> {
        self.of.coerce_types(arg_types)
    }

    fn accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        if let Some(widening) = self.widening(args.expr_fields, &args.return_field) {
            return widening.accumulator(&self.of, args);
        }
        let of = ascending(&self.of, &args)?.map_or_else(|| self.of.accumulator(args.clone()), Ok)?;
        if self.must_be_finite(&args) {
            return Ok(Box::new(Finite::new(of)));
        }
        if self.name() != "percentile_cont" {
            return Ok(of);
        }
        let ColumnarValue::Scalar(place) =
            args.exprs[1].evaluate(&RecordBatch::new_empty(Arc::new(Schema::empty())))?
        else {
            return Ok(of);
        };
        let ScalarValue::Float64(Some(place)) = place.cast_to(&DataType::Float64)? else { return Ok(of) };
        let is_descending = args.order_bys.first().is_some_and(|by| by.options.descending);
        let place = if is_descending { 1.0 - place } else { place };
        Ok(Box::new(Percentile { of, place, is_distinct: args.is_distinct }))
    }

    fn state_fields(&self, args: StateFieldsArgs) -> Result<Vec<FieldRef>> {
        if let Some(widening) = self.widening(args.input_fields, &args.return_field) {
            return widening.state_fields(&self.of, args);
        }
        self.of.state_fields(args)
    }

    fn groups_accumulator_supported(&self, args: AccumulatorArgs) -> bool {
        let is_alone = match self.name() {
            "corr" | "percentile_cont" => true,
            "max" | "min" => args.return_field.data_type().is_floating(),
            _ => false,
        };
        !is_alone && self.of.groups_accumulator_supported(args)
    }

    fn create_groups_accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn GroupsAccumulator>> {
        if let Some(widening) = self.widening(args.expr_fields, &args.return_field) {
            return widening.groups(&self.of, args);
        }
        let must_be_finite = self.must_be_finite(&args);
        let of = self.of.create_groups_accumulator(args)?;
        Ok(if must_be_finite { Box::new(Finite::new(of)) } else { of })
    }

    fn create_sliding_accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        if let Some(widening) = self.widening(args.expr_fields, &args.return_field) {
            return widening.sliding(&self.of, args);
        }
        if let Some(frame) = Frame::of(self.name(), &args) {
            return Ok(frame);
        }
        match self.name() {
            "array_agg" | "percentile_cont" => self.accumulator(args),
            _ => self.of.create_sliding_accumulator(args),
        }
    }

    fn supports_within_group_clause(&self) -> bool {
        self.of.supports_within_group_clause()
    }

    fn supports_null_handling_clause(&self) -> bool {
        self.of.supports_null_handling_clause()
    }

    fn with_beneficial_ordering(self: Arc<Self>, is_ordered: bool) -> Result<Option<Arc<dyn AggregateUDFImpl>>> {
        let of = AggregateUDF::clone(&self.of).with_beneficial_ordering(is_ordered)?;
        Ok(of.map(|of| Arc::new(Corrected { of: Arc::new(of), version: self.version }) as _))
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        self.of.order_sensitivity()
    }

    fn reverse_expr(&self) -> ReversedUDAF {
        match self.of.reverse_udf() {
            ReversedUDAF::Reversed(reversed) => ReversedUDAF::Reversed(corrected(reversed, self.version)),
            other => other,
        }
    }

    fn is_descending(&self) -> Option<bool> {
        self.of.is_descending()
    }

    fn value_from_stats(&self, args: &StatisticsArgs) -> Option<ScalarValue> {
        self.of.value_from_stats(args)
    }

    fn default_value(&self, data_type: &DataType) -> Result<ScalarValue> {
        self.of.default_value(data_type)
    }
}

/// Collects values with DataFusion's accumulator, and computes the result itself.
#[derive(Debug)]
struct Percentile {
    of: Box<dyn Accumulator>,
    /// From 0, the least value, to 1, the greatest.
    place: f64,
    is_distinct: bool,
}

impl Accumulator for Percentile {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.of.update_batch(values)
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let state = self.state()?[0].to_array()?;
        // Reading the state removed the values from the accumulator, unless it is DISTINCT.
        if !self.is_distinct {
            self.merge_batch(std::slice::from_ref(&state))?;
        }
        let values = state.as_list::<i32>().value(0);
        let of = values.data_type().clone();
        let mut values = cast(&values, &DataType::Float64)?.as_primitive::<Float64Type>().values().to_vec();
        values.sort_unstable_by(f64::total_cmp);
        let Some(last) = values.len().checked_sub(1) else { return ScalarValue::try_new_null(&of) };
        let place = self.place * last as f64;
        let (low, high) = (values[place.floor() as usize], values[place.ceil() as usize]);
        let value = if low == high { low } else { low + (high - low) * place.fract() };
        ScalarValue::from(value).cast_to(&of)
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.of.size()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        self.of.state()
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.of.merge_batch(states)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.of.retract_batch(values)
    }

    fn supports_retract_batch(&self) -> bool {
        self.of.supports_retract_batch()
    }
}
