//! Casts and operators whose values have changed since Arrow 59.
//!
//! | operation | in the plan versions | keeps |
//! |---|---|---|
//! | a text as a time or a DECIMAL | up to 15 | It fails for [some forms](super::texts). |
//! | a DECIMAL as a float | up to 13 | It is rounded after each step. |
//! | AT TIME ZONE | up to 11 | It is a cast, which fails for a local time that the zone skips or repeats. |
//! | a quotient of DECIMALs | up to 7 | It fails if the scaled dividend has more than 128 bits. |

use std::mem::take;
use std::sync::Arc;

use arrow::array::timezone::Tz;
use arrow::array::{ArrayRef, AsArray, Int64Array, StringArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Decimal128Type, Field, FieldRef, Float64Type, TimeUnit};
use arrow::error::ArrowError;
use chrono::DateTime;
use datafusion::common::DFSchema;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::logical_expr::expr::{Cast, TryCast};
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    BinaryExpr, ColumnarValue, Expr, ExprSchemable, LogicalPlan, Operator, ReturnFieldArgs, ScalarFunctionArgs,
    ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};
use datafusion::scalar::ScalarValue;

use super::texts::{has_signed_year, is_ambiguous, was_unreadable};
use crate::catalog::PlanVersion;
use crate::sql::compat::buckets::counts;
use crate::sql::compat::parts::rewrite_parts;
use crate::sql::scalar::Op;
use crate::sql::scalar::time::nanoseconds;

/// The name of the function that prepares an operand. It fails only where its operation may.
pub(in crate::sql) const PREPARED: &str = "prepared";

/// Gives the outermost operation of `expr` the values of `version`. Its types must be coerced.
///
/// The order of a view's joins depends on which expressions can fail. So this comes last, just before the simplifier.
pub(super) fn as_earlier(expr: Expr, schema: &DFSchema, version: PlanVersion) -> Transformed<Expr> {
    match expr {
        _ if let Some(step) = reading(&expr, schema) => with_checked_text(expr, step),
        Expr::Cast(_) | Expr::TryCast(_) if !version.has_postgres_values() => with_stepwise_float(expr, schema),
        Expr::BinaryExpr(_) if !version.widens_quotients() => with_narrow_quotient(expr, schema),
        _ => Transformed::no(expr),
    }
}

/// The check of the text that `expr` reads as a time or a DECIMAL. None: it reads no text, or has its check.
fn reading(expr: &Expr, schema: &DFSchema) -> Option<Step> {
    let (text, step) = match (expr, Op::of(expr)) {
        (Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field }), _) => {
            (expr.as_ref(), Step::Text(field.data_type().clone()))
        }
        (_, Some((Op::Convert(_) | Op::ConvertOrNull, [text]))) => {
            matches!(expr.get_type(schema), Ok(DataType::Timestamp(..))).then_some((text, Step::Year))?
        }
        (Expr::ScalarFunction(call), _) => match (call.name(), &call.args[..]) {
            ("to_date", [text]) => (text, Step::Text(DataType::Date32)),
            (name, [text]) if name == "to_unixtime" || name.starts_with("to_timestamp") => {
                (text, Step::Text(DataType::Timestamp(TimeUnit::Nanosecond, None)))
            }
            _ => return None,
        },
        _ => return None,
    };
    let is_parsed = !matches!(&step, Step::Text(to) if !to.is_temporal() && !to.is_decimal());
    let is_text = text.get_type(schema).is_ok_and(|of| of == DataType::Utf8);
    (is_parsed && is_text && text.any_column_refs() && !is_prepared(text)).then_some(step)
}

fn with_checked_text(mut expr: Expr, step: Step) -> Transformed<Expr> {
    let text = match &mut expr {
        Expr::Cast(Cast { expr, .. }) | Expr::TryCast(TryCast { expr, .. }) => expr.as_mut(),
        Expr::ScalarFunction(call) => &mut call.args[0],
        _ => unreachable!("only these read a text"),
    };
    *text = step.call(vec![take(text)]);
    Transformed::yes(expr)
}

fn is_prepared(operand: &Expr) -> bool {
    matches!(operand, Expr::ScalarFunction(call) if call.name() == PREPARED)
}

/// [`as_earlier`] for the query that checks a view of that version.
#[derive(Debug)]
pub(in crate::sql) struct EarlierOperators(pub PlanVersion);

impl OptimizerRule for EarlierOperators {
    fn name(&self) -> &str {
        "earlier_operators"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::BottomUp)
    }

    fn rewrite(&self, node: LogicalPlan, _: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        let schema = merge_schema(&node.inputs());
        rewrite_parts(node, &|part| Ok(as_earlier(part, &schema, self.0)))
    }
}

fn with_stepwise_float(mut expr: Expr, schema: &DFSchema) -> Transformed<Expr> {
    if let Expr::Cast(Cast { expr: operand, field }) | Expr::TryCast(TryCast { expr: operand, field }) = &mut expr
        && field.data_type().is_floating()
        && let Ok(DataType::Decimal128(..)) = operand.get_type(schema)
    {
        **operand = Step::Double.call(vec![take(operand)]);
        return Transformed::yes(expr);
    }
    Transformed::no(expr)
}

fn with_narrow_quotient(mut expr: Expr, schema: &DFSchema) -> Transformed<Expr> {
    let places = |number: &Expr| match number.get_type(schema) {
        Ok(DataType::Decimal128(_, places)) => Some(i32::from(places)),
        _ => None,
    };
    if matches!(&expr, Expr::BinaryExpr(of) if of.op == Operator::Divide)
        && let Some(of_result) = places(&expr)
        && let Expr::BinaryExpr(BinaryExpr { left, right, .. }) = &mut expr
        && !is_prepared(left)
        && let Some((of_left, of_right)) = places(left).zip(places(right))
        && let Ok(shift) = u32::try_from(of_result - of_left + of_right)
    {
        **left = Step::Dividend { shift }.call(vec![take(left), right.as_ref().clone()]);
        return Transformed::yes(expr);
    }
    Transformed::no(expr)
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Step {
    /// Spoils each text that [`was_unreadable`] as this type.
    Text(DataType),
    /// Spoils each text that [`has_signed_year`]. The other forms of times were read by our own code.
    Year,
    /// Turns a DECIMAL into a DOUBLE.
    Double,
    /// Refuses a DECIMAL that does not fit with `shift` more digits, unless the second operand, its divisor, is NULL.
    Dividend { shift: u32 },
}

impl Step {
    fn call(self, operands: Vec<Expr>) -> Expr {
        ScalarUDF::from(Prepared { step: self, signature: Signature::variadic_any(Volatility::Immutable) })
            .call(operands)
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Prepared {
    step: Step,
    signature: Signature,
}

impl ScalarUDFImpl for Prepared {
    fn name(&self) -> &str {
        PREPARED
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        Ok(if self.step == Step::Double { DataType::Float64 } else { types[0].clone() })
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let operand = &args.arg_fields[0];
        let returns = self.return_type(std::slice::from_ref(operand.data_type()))?;
        Ok(Arc::new(Field::new(PREPARED, returns, operand.is_nullable())))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let operand = args.args[0].to_array(args.number_rows)?;
        Ok(ColumnarValue::Array(match &self.step {
            Step::Text(to) => spoiled(&operand, &|text| was_unreadable(text, to)),
            Step::Year => spoiled(&operand, &has_signed_year),
            Step::Double => {
                let numbers = operand.as_primitive::<Decimal128Type>();
                let one = 10_f64.powi(numbers.scale().into());
                Arc::new(numbers.unary::<_, Float64Type>(|digits| digits as f64 / one))
            }
            Step::Dividend { shift } => {
                let fits = |digits: i128| 10_i128.checked_pow(*shift).and_then(|one| digits.checked_mul(one)).is_some();
                let divisors = args.args[1].to_array(args.number_rows)?;
                let mut dividends = operand.as_primitive::<Decimal128Type>().iter().enumerate();
                if !dividends.all(|(row, digits)| divisors.is_null(row) || digits.is_none_or(fits)) {
                    return Err(ArrowError::ArithmeticOverflow("a dividend has too many digits".into()).into());
                }
                operand
            }
        }))
    }
}

/// Puts each of `texts` that `is_refused` into parentheses, so that no parser reads it.
fn spoiled(texts: &ArrayRef, is_refused: &dyn Fn(&str) -> bool) -> ArrayRef {
    let spoil = |text: &str| if is_refused(text) { format!("({text})") } else { text.to_string() };
    Arc::new(StringArray::from_iter(texts.as_string::<i32>().iter().map(|text| text.map(spoil))))
}

/// Plans AT TIME ZONE as a cast. From plan version 12 on, it is [respelled](crate::sql::postgres::spelling) before.
#[derive(Debug)]
pub(in crate::sql) struct ZoneAsCast;

impl ExprPlanner for ZoneAsCast {
    fn plan_at_time_zone(&self, mut args: Vec<Expr>) -> Result<PlannerResult<Vec<Expr>>> {
        let [Expr::Literal(zone, _), time] = &mut args[..] else { return Ok(PlannerResult::Original(args)) };
        let to = DataType::Timestamp(TimeUnit::Nanosecond, zone.try_as_str().flatten().map(Arc::from));
        Ok(PlannerResult::Planned(Expr::Cast(Cast::new(Box::new(take(time)), to))))
    }
}

/// Fails if `times` are local ones, and the zone of `to` skips or repeats one of them.
pub(in crate::sql) fn refuse_ambiguous(times: &ColumnarValue, to: &DataType) -> Result<()> {
    let (from @ DataType::Timestamp(_, None), DataType::Timestamp(_, Some(zone))) = (times.data_type(), to) else {
        return Ok(());
    };
    let zone: Tz = zone.parse()?;
    let per_second = (1_000_000_000 / nanoseconds(&from)) as i64;
    let is_invalid = |time: i64| {
        let local = DateTime::from_timestamp(time.div_euclid(per_second), 0);
        local.is_some_and(|local| is_ambiguous(&local.naive_utc(), &zone))
    };
    if counts(&times.to_array(1)?)?.iter().flatten().any(is_invalid) {
        return Err(ArrowError::CastError("the time zone skips or repeats a local time".into()).into());
    }
    Ok(())
}

/// Rounds each time to a multiple of `unit`. `round` gets the time and the length of `unit`, both in the time's own unit.
/// Any other value is unchanged.
pub(in crate::sql) fn in_whole(
    unit: TimeUnit,
    times: &ColumnarValue,
    round: fn(i64, i64) -> i64,
) -> Result<ColumnarValue> {
    let of = times.data_type();
    let length = (nanoseconds(&DataType::Timestamp(unit, None)) / nanoseconds(&of)) as i64;
    if !matches!(of, DataType::Timestamp(..)) || length <= 1 {
        return Ok(times.clone());
    }
    let rounded: Int64Array = counts(&times.to_array(1)?)?.unary(|time| round(time, length));
    let rounded: ArrayRef = cast(&rounded, &of)?;
    Ok(match times {
        ColumnarValue::Array(_) => ColumnarValue::Array(rounded),
        ColumnarValue::Scalar(_) => ScalarValue::try_from_array(&rounded, 0)?.into(),
    })
}

pub(in crate::sql) fn toward_1970(time: i64, length: i64) -> i64 {
    time - time % length
}
