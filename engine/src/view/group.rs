//! What the aggregates of a group know, and what a delta adds to it.
//!
//! A [`Partial`] is a difference: it may be negative, and adding two of them is adding what they are of. A [`State`] is
//! what is there: its counts are not negative, and as nothing is rounded, it is the same whatever way it came about.
//! Both are stored and sent as postcard.

use std::collections::BTreeMap;

use arrow::datatypes::i256;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::ExactSum;
use super::packed::{Packed, Packer};
use super::rank::Chunks;
use crate::error::{Error, Invalid, Result};
use crate::sql::{AggregatePlan, Call, Function, LegPlan, Rounding, divided};
use crate::types::{ColumnType, Key, Value, decode_key};

/// What changes of a group's rows come to.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Partial {
    /// How many rows more.
    pub(super) rows: i64,
    /// One for each call.
    pub(super) calls: Vec<Change>,
}

/// What changes of a group's rows come to for one call.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Change {
    /// How many more, of COUNT.
    Count(i64),
    /// By how much the sum grows, and how many more are not NULL: of SUM and AVG. BOOL_AND and BOOL_OR count TRUE as 1.
    Sum(Total, i64),
    /// What earlier releases logged in place of [`Change::Packed`]. Decoding converts it.
    Values(BTreeMap<Vec<u8>, i64>),
    /// How many more there are of each value, of DISTINCT, MIN and MAX.
    Packed(Packed),
}

/// What is known of the rows of a group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct State {
    /// How many.
    pub(super) rows: i64,
    /// One for each call.
    pub(super) calls: Vec<Known>,
}

impl State {
    /// Of what can be long in it: the values that MIN and MAX choose.
    pub(super) fn bytes(&self) -> usize {
        let bytes = |known: &Known| match known {
            Known::Best(Some(best), _) | Known::Ranked(Some(best), ..) => best.len(),
            _ => 0,
        };
        self.calls.iter().map(bytes).sum()
    }
}

/// What one call knows of the rows of a group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Known {
    /// COUNT
    Count(i64),
    /// The sum, and how many are not NULL: of SUM and AVG.
    Sum(Total, i64),
    /// The value that MIN or MAX chooses, and how many are not NULL.
    Best(Option<Vec<u8>>, i64),
    /// The same in a view that stores chunks.
    Ranked(Option<Vec<u8>>, i64, Chunks),
}

/// A sum, exactly.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Total {
    /// Of integers, and of unscaled DECIMALs: 2^63 of the largest ones have room.
    Whole(#[serde(with = "whole")] i256),
    /// Of floats.
    Float(ExactSum),
}

/// The calls of a view.
#[derive(Debug)]
pub(super) struct Calls {
    calls: Vec<Call>,
    /// For messages.
    names: Vec<String>,
}

impl Calls {
    /// The aggregates of a plan. An error if one has types that it cannot have.
    pub(super) fn new(plan: &AggregatePlan, legs: &[LegPlan]) -> Result<Calls> {
        let named = |call: &Call| {
            let input = call.input.and_then(|at| legs.first()?.outputs.get(at)).map(ToString::to_string);
            format!("{}{})", call.function.opening().to_uppercase(), input.as_deref().unwrap_or("*"))
        };
        let names: Vec<String> = plan.calls.iter().map(named).collect();
        for (call, name) in plan.calls.iter().zip(&names) {
            if !is_sound(call) {
                let message = format!("{name} of {} cannot be {}", call.input_type, call.output_type);
                return Err(Error::invalid(Invalid::WrongType, message));
            }
        }
        let choosing = plan.calls.iter().filter(|call| call.keeps_values()).count();
        let most = usize::from(u8::MAX - FIRST_VALUES) + 1;
        if choosing > most {
            let message = format!(
                "a view can have at most {most} MIN, MAX and DISTINCT aggregates, not {choosing}; split it into two views"
            );
            return Err(Error::invalid(Invalid::Unsupported, message));
        }
        Ok(Calls { calls: plan.calls.clone(), names })
    }

    pub(super) fn get(&self, at: usize) -> &Call {
        &self.calls[at]
    }

    /// The calls with their names.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Call, &str)> {
        self.calls.iter().zip(self.names.iter().map(String::as_str))
    }

    /// The part of a group that has the values of each call which keeps them; none for the others.
    pub(super) fn parts(&self) -> Vec<Option<u8>> {
        let mut parts = FIRST_VALUES..=u8::MAX;
        let part = |call: &Call| if call.keeps_values() { parts.next() } else { None };
        self.calls.iter().map(part).collect()
    }

    /// The state of no rows. `has_chunks`: MIN and MAX may store chunks.
    pub(super) fn nothing(&self, has_chunks: bool) -> State {
        let known = |call: &Call| match call.function.without_distinct() {
            Function::Count => Known::Count(0),
            Function::Min | Function::Max if has_chunks => Known::Ranked(None, 0, Chunks::default()),
            Function::Min | Function::Max => Known::Best(None, 0),
            Function::Sum | Function::Avg | Function::BoolAnd | Function::BoolOr => {
                Known::Sum(Total::zero(call.input_type), 0)
            }
            Function::CountDistinct | Function::SumDistinct | Function::AvgDistinct => {
                unreachable!("DISTINCT was removed")
            }
        };
        State { rows: 0, calls: self.calls.iter().map(known).collect() }
    }

    /// What a [`Partial`] was stored as; none if it is none of these calls.
    pub(super) fn read_partial(&self, bytes: &[u8]) -> Option<Partial> {
        let mut partial: Partial = crate::format::decode(bytes, "a change of a group").ok()?;
        for change in &mut partial.calls {
            if let Change::Values(values) = change {
                let mut packer = Packer::default();
                values.iter().for_each(|(value, count)| packer.push(value, *count));
                *change = Change::Packed(packer.finish());
            }
        }
        let fits = |call: &Call, change: &Change| match change {
            Change::Count(_) => call.function == Function::Count,
            Change::Sum(total, _) => call.sums() && !call.keeps_values() && total.is_of(call.input_type),
            Change::Values(_) | Change::Packed(_) => call.keeps_values(),
        };
        let fit = self.calls.len() == partial.calls.len()
            && self.calls.iter().zip(&partial.calls).all(|(call, change)| fits(call, change));
        fit.then_some(partial)
    }

    /// What a [`State`] was stored as; none if it is none of these calls.
    pub(super) fn read_state(&self, bytes: &[u8]) -> Option<State> {
        let state: State = crate::format::decode(bytes, "the state of a group").ok()?;
        let fits = |call: &Call, known: &Known| match known {
            Known::Count(_) => call.function.without_distinct() == Function::Count,
            Known::Sum(total, _) => call.sums() && total.is_of(call.input_type),
            Known::Best(..) | Known::Ranked(..) => call.chooses(),
        };
        let fit = self.calls.len() == state.calls.len()
            && self.calls.iter().zip(&state.calls).all(|(call, known)| fits(call, known));
        fit.then_some(state)
    }
}

/// The first part of a group that has values to choose from, see [`columns`](crate::catalog::columns).
const FIRST_VALUES: u8 = 2;

impl Call {
    fn sums(&self) -> bool {
        !self.chooses() && self.function.without_distinct() != Function::Count
    }

    pub(super) fn chooses(&self) -> bool {
        matches!(self.function, Function::Min | Function::Max)
    }

    /// Whether the view stores each value of its input.
    pub(super) fn keeps_values(&self) -> bool {
        self.chooses() || self.function.is_distinct()
    }
}

impl Partial {
    /// Adds another change of the same calls. They are all counts and sums.
    pub(super) fn merge(&mut self, other: &Partial) {
        self.rows += other.rows;
        for pair in self.calls.iter_mut().zip(&other.calls) {
            match pair {
                (Change::Count(count), Change::Count(more)) => *count += more,
                (Change::Sum(total, count), Change::Sum(by, more)) => {
                    total.merge(by);
                    *count += more;
                }
                other => panic!("these changes cannot be deferred: {other:?}"),
            }
        }
    }

    /// Whether nothing changes by it.
    pub(super) fn is_zero(&self) -> bool {
        let is_zero = |change: &Change| match change {
            Change::Count(count) => *count == 0,
            Change::Sum(total, count) => *count == 0 && total.is_zero(),
            Change::Values(values) => values.is_empty(),
            Change::Packed(values) => values.0.is_empty(),
        };
        self.rows == 0 && self.calls.iter().all(is_zero)
    }
}

impl Known {
    /// What the call says of this, or why it cannot.
    pub(super) fn result(&self, call: &Call) -> Result<Value, String> {
        match self {
            Known::Count(count) => Ok(Value::Int(*count)),
            Known::Sum(_, 0) => Ok(Value::Null),
            Known::Sum(total, count) => match call.function.without_distinct() {
                Function::Avg => average(total, *count, call),
                Function::BoolAnd => Ok(Value::Boolean(*total == Total::Whole(i256::from(*count)))),
                Function::BoolOr => Ok(Value::Boolean(!total.is_zero())),
                Function::Sum => sum(total, call),
                Function::Count
                | Function::Min
                | Function::Max
                | Function::CountDistinct
                | Function::SumDistinct
                | Function::AvgDistinct => Err("the stored state is of another aggregate".to_string()),
            },
            Known::Best(best, _) | Known::Ranked(best, ..) => {
                best.as_ref().map_or(Ok(Value::Null), |best| value(best, call))
            }
        }
    }

    /// Updates a DISTINCT call for a value that appears in the group or disappears from it. None: the bytes are not a
    /// value of the call.
    pub(super) fn count_distinct(&mut self, call: &Call, encoded: &[u8], appears: bool) -> Option<()> {
        let sign = if appears { 1 } else { -1 };
        match self {
            Known::Count(count) => *count += sign,
            Known::Sum(total, count) => {
                let whole = |number: i128| Total::Whole(i256::from_i128(number * i128::from(sign)));
                match (value(encoded, call).ok()?, total) {
                    (Value::Float(number), Total::Float(total)) if appears => total.add(number),
                    (Value::Float(number), Total::Float(total)) => total.subtract(number),
                    (Value::Int(number), total) => total.merge(&whole(number.into())),
                    (Value::UInt(number), total) => total.merge(&whole(number.into())),
                    (Value::Decimal(number), total) => total.merge(&whole(number)),
                    _ => return None,
                }
                *count += sign;
            }
            Known::Best(..) | Known::Ranked(..) => return None,
        }
        Some(())
    }

    /// Whether there is nothing.
    pub(super) fn is_nothing(&self) -> bool {
        match self {
            Known::Count(count) => *count == 0,
            Known::Sum(total, count) => *count == 0 && total.is_zero(),
            Known::Best(best, count) => *count == 0 && best.is_none(),
            Known::Ranked(best, count, chunks) => *count == 0 && best.is_none() && chunks.is_empty(),
        }
    }
}

impl Total {
    fn zero(column_type: ColumnType) -> Total {
        match column_type {
            ColumnType::Float32 | ColumnType::Float64 => Total::Float(ExactSum::default()),
            _ => Total::Whole(i256::ZERO),
        }
    }

    fn is_of(&self, column_type: ColumnType) -> bool {
        let is_float = matches!(column_type, ColumnType::Float32 | ColumnType::Float64);
        matches!(self, Total::Float(_)) == is_float
    }

    /// Adds `other`, which is of the same type.
    pub(super) fn merge(&mut self, other: &Total) {
        match (self, other) {
            (Total::Whole(total), Total::Whole(other)) => {
                *total = total.checked_add(*other).expect("2^63 of the largest numbers have room");
            }
            (Total::Float(total), Total::Float(other)) => total.merge(other),
            (total, other) => panic!("a sum of two types: {total:?} and {other:?}"),
        }
    }

    fn is_zero(&self) -> bool {
        match self {
            Total::Whole(total) => *total == i256::ZERO,
            Total::Float(total) => total.is_zero(),
        }
    }

    /// Whether more was taken away than was there, as far as that can be seen.
    pub(super) fn is_negative(&self) -> bool {
        match self {
            Total::Whole(_) => false,
            Total::Float(total) => total.is_negative(),
        }
    }
}

/// Whether the call has types that it can have.
fn is_sound(call: &Call) -> bool {
    use ColumnType::*;
    if call.input.is_none() {
        return call.function == Function::Count && call.output_type == Int64;
    }
    let is_integer = |of: ColumnType| matches!(of, Int8 | Int16 | Int32 | Int64 | UInt8 | UInt16 | UInt32 | UInt64);
    match (call.function.without_distinct(), call.input_type, call.output_type) {
        (Function::Count, _, output) => output == Int64,
        (Function::Min | Function::Max, input, output) => input == output,
        (Function::Sum, Decimal { scale: from, .. }, Decimal { scale: to, .. }) => from == to,
        (Function::Avg, Decimal { scale: from, .. }, Decimal { scale: to, .. }) => from <= to,
        (Function::Sum | Function::Avg, Float32 | Float64, Float64) => true,
        (Function::Sum, input, output) => is_integer(input) && is_integer(output),
        (Function::Avg, input, output) => is_integer(input) && output == Float64,
        (Function::BoolAnd | Function::BoolOr, input, output) => input == Boolean && output == Boolean,
        (Function::CountDistinct | Function::SumDistinct | Function::AvgDistinct, ..) => {
            unreachable!("DISTINCT was removed")
        }
    }
}

/// Decodes a value of a call. MAX stores the bytes inverted.
fn value(bytes: &[u8], call: &Call) -> Result<Value, String> {
    let bytes: Vec<u8> = match call.function {
        Function::Max => bytes.iter().map(|byte| !byte).collect(),
        _ => bytes.to_vec(),
    };
    let mut values = decode_key(&Key(bytes.into()), &[call.input_type]).map_err(|err| err.to_string())?;
    Ok(values.remove(0))
}

fn sum(total: &Total, call: &Call) -> Result<Value, String> {
    let output_type = call.output_type;
    let total = match total {
        Total::Whole(total) => *total,
        Total::Float(total) => return float_sum(total, call).map(Value::Float),
    };
    let value = match output_type {
        ColumnType::Decimal { precision, .. } => decimal(total, precision),
        ColumnType::UInt8 | ColumnType::UInt16 | ColumnType::UInt32 | ColumnType::UInt64 => {
            total.to_i128().and_then(|total| u64::try_from(total).ok()).map(Value::UInt)
        }
        _ => total.to_i128().and_then(|total| i64::try_from(total).ok()).map(Value::Int),
    };
    value.filter(|value| value.fits(output_type)).ok_or_else(|| format!("{total} is out of range for {output_type}"))
}

fn float_sum(total: &ExactSum, call: &Call) -> Result<f64, String> {
    let sum = total.value();
    if sum.is_infinite() && !total.has_infinity() && call.version.checks_float_sums() {
        return Err("a sum is out of the range of DOUBLE".to_string());
    }
    Ok(sum)
}

/// The average of DECIMALs has the scale of its type. Any other is computed as a DOUBLE.
fn average(total: &Total, count: i64, call: &Call) -> Result<Value, String> {
    let total = match (total, call.input_type, call.output_type) {
        (Total::Float(total), ..) => return Ok(Value::Float(float_sum(total, call)? / count as f64)),
        (Total::Whole(total), ColumnType::Decimal { scale: from, .. }, ColumnType::Decimal { precision, scale }) => {
            let digits = i256::from(10i64).checked_pow((scale - from) as u32);
            let total = digits.and_then(|digits| total.checked_mul(digits));
            let how = if call.version.has_postgres_values() { Rounding::Nearest } else { Rounding::ToZero };
            let average = total.and_then(|total| divided(total, i256::from(count), how));
            let average = average.and_then(|average| decimal(i256::from_i128(average), precision));
            return average.ok_or_else(|| format!("an average is out of range for {}", call.output_type));
        }
        (Total::Whole(total), ..) => total,
    };
    // 2^63 integers of 64 bits have room.
    let total = total.to_i128().ok_or_else(|| format!("a sum of {total} is none of integers"))?;
    Ok(Value::Float(total as f64 / count as f64))
}

/// `unscaled` as a DECIMAL, if it fits.
fn decimal(unscaled: i256, precision: u8) -> Option<Value> {
    let end = 10i128.checked_pow(precision.into())?;
    let unscaled = unscaled.to_i128()?;
    (-end < unscaled && unscaled < end).then_some(Value::Decimal(unscaled))
}

/// An i256 as two numbers that are small if it is near zero.
mod whole {
    use super::*;

    pub(super) fn serialize<S: Serializer>(number: &i256, serializer: S) -> Result<S::Ok, S::Error> {
        // Zigzag: the sign is the lowest bit.
        let (low, high) = ((*number << 1u8) ^ (*number >> 255u8)).to_parts();
        (low, high as u128).serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i256, D::Error> {
        let (low, high) = <(u128, u128)>::deserialize(deserializer)?;
        let half = i256::from_parts(low >> 1 | high << 127, (high >> 1) as i128);
        Ok(if low & 1 == 1 { !half } else { half })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_small_sum_is_small() {
        for number in [0i64, -1, 1, 63, -64] {
            let total = Total::Whole(i256::from(number));
            assert_eq!(postcard::to_vec(&total).unwrap().len(), 3);
        }
    }

    proptest! {
        #[test]
        fn sums_come_back(low in any::<u128>(), high in any::<i128>(), small in any::<i64>()) {
            for number in [i256::from_parts(low, high), i256::from(small), i256::MIN, i256::MAX] {
                let total = Total::Whole(number);
                let bytes = postcard::to_vec(&total).unwrap();
                prop_assert_eq!(postcard::from_bytes::<Total>(&bytes).unwrap(), total);
            }
        }
    }

    #[test]
    fn golden_bytes() {
        let list = crate::view::tests::packed(&[(b"a", 1), (b"bc", -64)]);
        let chunk = crate::view::entry::encode_chunk(&[(b"a", b"bc"), (b"d", b"")]);
        let types = crate::format::golden::Golden::default().of::<Partial>().of::<State>().of::<crate::view::Notes>();
        types.bytes("Packed", &list.0).bytes("chunk", &chunk).check("view");
    }
}
