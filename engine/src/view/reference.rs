//! Exact SUM and AVG of floats for a query that a view is checked against.
//!
//! A view adds floats exactly and rounds once. DataFusion rounds after each addition, so its error has no bound
//! relative to the result: of 1e16, 1 and -1e16 it makes 0. No tolerance covers that, nor a HAVING that such a sum
//! decides.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray};
use arrow::datatypes::{DataType, Field, FieldRef, Float64Type};
use datafusion::error::{DataFusionError, Result};
use datafusion::execution::{FunctionRegistry, SessionState};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::{AggregateOrderSensitivity, format_state_name};
use datafusion::logical_expr::{Accumulator, AggregateUDF, AggregateUDFImpl, GroupsAccumulator, Signature};
use datafusion::scalar::ScalarValue;

use super::ExactSum;

/// Makes SUM and AVG of floats exact in the queries that are planned with `state`.
pub(crate) fn use_exact_sums(state: &mut SessionState) {
    for name in ["sum", "avg"] {
        let usual = state.udaf(name).expect("a planner has SUM and AVG");
        state.register_udaf(Arc::new(AggregateUDF::from(Exact { usual }))).expect("a state takes any function");
    }
}

/// SUM or AVG.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Exact {
    usual: Arc<AggregateUDF>,
}

fn is_exact(result: &Field) -> bool {
    *result.data_type() == DataType::Float64
}

impl AggregateUDFImpl for Exact {
    fn name(&self) -> &str {
        self.usual.name()
    }

    fn aliases(&self) -> &[String] {
        self.usual.aliases()
    }

    fn signature(&self) -> &Signature {
        self.usual.signature()
    }

    fn return_type(&self, arg_types: &[DataType]) -> Result<DataType> {
        self.usual.return_type(arg_types)
    }

    fn coerce_types(&self, arg_types: &[DataType]) -> Result<Vec<DataType>> {
        self.usual.coerce_types(arg_types)
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        self.usual.order_sensitivity()
    }

    fn accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        let total = Total { encoded: Total::encode(&ExactSum::default(), 0), is_mean: self.name() == "avg" };
        match is_exact(&args.return_field) {
            true if args.is_distinct => Ok(Box::new(Distinct { bits: BTreeSet::new(), is_mean: total.is_mean })),
            true => Ok(Box::new(total)),
            false => self.usual.accumulator(args),
        }
    }

    fn state_fields(&self, args: StateFieldsArgs) -> Result<Vec<FieldRef>> {
        match is_exact(&args.return_field) {
            true => Ok(vec![Arc::new(Field::new(format_state_name(args.name, "exact"), DataType::Binary, true))]),
            false => self.usual.state_fields(args),
        }
    }

    fn groups_accumulator_supported(&self, args: AccumulatorArgs) -> bool {
        !is_exact(&args.return_field) && self.usual.groups_accumulator_supported(args)
    }

    fn create_groups_accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn GroupsAccumulator>> {
        self.usual.create_groups_accumulator(args)
    }
}

/// The sum and the count of one group.
#[derive(Debug)]
struct Total {
    /// Encoded, a sum takes about a tenth of the memory.
    encoded: Vec<u8>,
    is_mean: bool,
}

impl Total {
    fn encode(sum: &ExactSum, count: u64) -> Vec<u8> {
        postcard::to_vec(&(sum, count)).expect("a sum has an encoding")
    }

    fn decode(encoded: &[u8]) -> Result<(ExactSum, u64)> {
        postcard::from_bytes(encoded).map_err(|err| DataFusionError::Internal(format!("the state of a sum: {err}")))
    }
}

impl Accumulator for Total {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        let (mut sum, mut count) = Total::decode(&self.encoded)?;
        for value in values[0].as_primitive::<Float64Type>().iter().flatten() {
            sum.add(value);
            count += 1;
        }
        self.encoded = Total::encode(&sum, count);
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        let (mut sum, mut count) = Total::decode(&self.encoded)?;
        for state in states[0].as_binary::<i32>().iter().flatten() {
            let (other, more) = Total::decode(state)?;
            sum.merge(&other);
            count += more;
        }
        self.encoded = Total::encode(&sum, count);
        Ok(())
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![ScalarValue::Binary(Some(self.encoded.clone()))])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let (sum, count) = Total::decode(&self.encoded)?;
        let divisor = if self.is_mean { count as f64 } else { 1.0 };
        Ok(ScalarValue::Float64((count > 0).then(|| sum.value() / divisor)))
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.encoded.capacity()
    }
}

/// The distinct values of one group. The planner has made all zeros one value, and all NaNs.
#[derive(Debug)]
struct Distinct {
    bits: BTreeSet<u64>,
    is_mean: bool,
}

impl Accumulator for Distinct {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.bits.extend(values[0].as_primitive::<Float64Type>().iter().flatten().map(f64::to_bits));
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        let values = states[0].as_binary::<i32>().iter().flatten().flat_map(|state| state.as_chunks().0);
        self.bits.extend(values.map(|bytes| u64::from_le_bytes(*bytes)));
        Ok(())
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![ScalarValue::Binary(Some(self.bits.iter().flat_map(|bits| bits.to_le_bytes()).collect()))])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let mut sum = ExactSum::default();
        self.bits.iter().for_each(|bits| sum.add(f64::from_bits(*bits)));
        let divisor = if self.is_mean { self.bits.len() as f64 } else { 1.0 };
        Ok(ScalarValue::Float64((!self.bits.is_empty()).then(|| sum.value() / divisor)))
    }

    fn size(&self) -> usize {
        size_of_val(self) + 2 * size_of::<u64>() * self.bits.len()
    }
}
