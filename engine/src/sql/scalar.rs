//! Computes PostgreSQL's values where Arrow or DataFusion would compute others. Pure.
//!
//! | module | job |
//! |---|---|
//! | `convert` | casts, for queries and for writes |
//! | `decimal` | quotients and rounding of DECIMALs, and the types of their results |
//! | `float` | arithmetic and functions that fail where the result is not finite |
//! | `interval` | lengths and quotients of intervals |
//! | `time` | fields of times, and times from text or seconds |
//!
//! A plan calls them through one function, [`Kernel`]. [`lower`](super::postgres::lower) puts those calls into the plan.
//! A change of a result here needs a new [`PlanVersion`](crate::catalog::PlanVersion).

pub(super) mod convert;
pub(super) mod decimal;
pub(super) mod float;
pub(super) mod interval;
pub(super) mod time;

use std::mem::take;
use std::sync::Arc;

use arrow::array::ArrayRef;
use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::tree_node::Transformed;
use datafusion::error::{DataFusionError, Result};
use datafusion::functions::math;
use datafusion::logical_expr::{
    ColumnarValue, Expr, Operator, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility, binary_expr, cast,
};
use datafusion::scalar::ScalarValue;

use self::convert::{Excess, convert, convert_or_null};
use self::decimal::Rounding;
use super::compat::exact::refused;
use super::tree::Tree;
use crate::error::Invalid;

/// The name of a division.
pub(super) const DIVIDE: &str = "divide";

/// The name of a conversion.
pub(super) const CAST: &str = "cast";

/// What a [`Kernel`] computes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Op {
    Convert(Excess),
    ConvertOrNull,
    /// Of two floats, or of two exact numbers with a rounded result.
    Arithmetic(Operator),
    /// Of a number, and perhaps a count of decimals.
    Round(Rounding),
    /// One of [`float::FUNCTIONS`].
    Math(&'static str),
    Field(time::Field),
    FromEpoch,
    /// Of a text and a pattern of `strftime`.
    ParseTime,
    /// Of a zone and a time. It gives an instant for a local time, and the reverse.
    Zone,
    /// The text whose UTF-8 bytes are given.
    Decode,
    /// Of an interval or a difference of times.
    Length,
    /// `greatest` or `least` of intervals.
    Extreme {
        is_longest: bool,
    },
}

/// A call of an [`Op`] with a fixed result type. It converts its arguments itself, so no later rewrite changes its meaning.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Kernel {
    pub op: Op,
    returns: DataType,
    signature: Signature,
}

impl Op {
    pub(super) fn call(self, returns: DataType, arguments: Vec<Expr>) -> Expr {
        self.function(returns).call(arguments)
    }

    pub(super) fn function(self, returns: DataType) -> ScalarUDF {
        ScalarUDF::from(Kernel { op: self, returns, signature: Signature::variadic_any(Volatility::Immutable) })
    }

    /// The operation and the arguments of `expr`, if it calls a kernel.
    pub(super) fn of(expr: &Expr) -> Option<(Op, &[Expr])> {
        let Expr::ScalarFunction(call) = expr else { return None };
        Some((call.func.inner().downcast_ref::<Kernel>()?.op, &call.args))
    }

    pub(super) fn evaluate(self, arguments: &[ArrayRef], returns: &DataType) -> Result<ArrayRef> {
        match (self, arguments) {
            (Op::Convert(excess), [values]) => convert(values, returns, excess),
            (Op::ConvertOrNull, [values]) => convert_or_null(values, returns),
            (Op::Arithmetic(op), [left, right]) if returns.is_floating() => float::arithmetic(left, op, right, returns),
            (Op::Arithmetic(op), [left, right]) => decimal::arithmetic(left, op, right, returns),
            (Op::Round(how), [values, places @ ..]) if returns.is_floating() => {
                float::round(values, places.first(), how)
            }
            (Op::Round(how), [values, places @ ..]) => decimal::round(values, places.first(), how, returns),
            (Op::Math(name), [_] | [_, _]) => float::function(name, arguments),
            (Op::Field(field), [times]) => time::field(times, field, returns),
            (Op::FromEpoch, [seconds]) => time::from_epoch(seconds),
            (Op::ParseTime, [texts, patterns]) => {
                convert(&time::parse(texts, patterns, returns)?, returns, Excess::Rounded)
            }
            (Op::Zone, [zones, times]) => time::at_zone(zones, times, returns),
            (Op::Decode, [bytes, encodings]) => convert::decode(bytes, encodings),
            (Op::Length, [spans]) => interval::lengths(spans),
            (Op::Extreme { is_longest }, spans) => interval::extremes(spans, is_longest),
            _ => {
                Err(refused(Invalid::WrongType, format!("{} does not take {} arguments", self.name(), arguments.len())))
            }
        }
    }

    fn name(self) -> &'static str {
        match self {
            Op::Convert(_) => CAST,
            Op::ConvertOrNull => "try_cast",
            Op::Arithmetic(Operator::Plus) => "add",
            Op::Arithmetic(Operator::Minus) => "subtract",
            Op::Arithmetic(Operator::Multiply) => "multiply",
            Op::Arithmetic(Operator::Divide) => DIVIDE,
            Op::Arithmetic(_) => "remainder",
            Op::Round(Rounding::Nearest) => "rounded",
            Op::Round(Rounding::ToZero) => "truncated",
            Op::Round(Rounding::Down) => "rounded_down",
            Op::Round(Rounding::Up) => "rounded_up",
            Op::Math(name) => name,
            Op::Field(_) => "extract",
            Op::FromEpoch => "from_epoch",
            Op::ParseTime => "parse_time",
            Op::Zone => "at_time_zone",
            Op::Decode => "convert_from",
            Op::Length => "interval_length",
            Op::Extreme { is_longest: true } => "longest",
            Op::Extreme { is_longest: false } => "shortest",
        }
    }
}

impl ScalarUDFImpl for Kernel {
    fn name(&self) -> &str {
        self.op.name()
    }

    /// DataFusion finds equal parts of a plan by their names, so a name has all that decides the result.
    fn schema_name(&self, arguments: &[Expr]) -> Result<String> {
        let arguments = Vec::from_iter(arguments.iter().map(|argument| argument.schema_name().to_string()));
        Ok(match self.op {
            Op::Decode => format!("{}({})", self.name(), arguments.join(",")),
            op => format!("{op:?}({} AS {})", arguments.join(","), self.returns),
        })
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(self.returns.clone())
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let is_nullable = self.op == Op::ConvertOrNull || args.arg_fields.iter().any(|field| field.is_nullable());
        Ok(Arc::new(Field::new(self.name(), self.returns.clone(), is_nullable)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let is_constant = args.args.iter().all(|argument| matches!(argument, ColumnarValue::Scalar(_)));
        let values = self.op.evaluate(&ColumnarValue::values_to_arrays(&args.args)?, &self.returns)?;
        Ok(match is_constant {
            true => ColumnarValue::Scalar(ScalarValue::try_from_array(&values, 0)?),
            false => ColumnarValue::Array(values),
        })
    }
}

/// `expr` with the operators and functions that its kernels stand for. It is for messages, and has other values.
pub(crate) fn as_written(expr: &Expr) -> Expr {
    let written = expr.clone().transform_up(|part| {
        let (Some((op, arguments)), Expr::ScalarFunction(call)) = (Op::of(&part), &part) else {
            return Ok(Transformed::no(part));
        };
        Ok(Transformed::yes(match (op, arguments.to_vec().as_mut_slice()) {
            (Op::Arithmetic(op), [left, right]) => binary_expr(take(left), op, take(right)),
            (Op::Convert(_), [value]) => cast(take(value), call.func.return_type(&[])?),
            (Op::Round(Rounding::Nearest), _) => math::round().call(arguments.to_vec()),
            (Op::Round(Rounding::ToZero), _) => math::trunc().call(arguments.to_vec()),
            (Op::Round(Rounding::Down), _) => math::floor().call(arguments.to_vec()),
            (Op::Round(Rounding::Up), _) => math::ceil().call(arguments.to_vec()),
            _ => part.clone(),
        }))
    });
    written.map_or_else(|_| expr.clone(), |written| written.data)
}

fn out_of_range(message: impl Into<String>) -> DataFusionError {
    refused(Invalid::OutOfRange, message.into())
}
