//! Rewrites a planned expression so that it has PostgreSQL's type and value, or refuses it.
//!
//! The rewrite goes from the leaves upwards, so each part sees the final types of its operands. It keeps DataFusion's
//! operation where that is right, because the optimizer and the regions' filters know only those. Elsewhere it calls a
//! [kernel](crate::sql::scalar).
//!
//! An *instant*, PostgreSQL's `timestamptz`, is a timestamp whose type has the zone UTC. An operation computes with its
//! time in UTC, and gives the zone to its result. A view stores an instant without the zone, and an operation that reads
//! such a column gives it the zone again.

mod functions;
mod intervals;
mod keys;
mod nodes;
mod operators;
mod origin;

use std::mem::take;
use std::sync::Arc;

use arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::DFSchema;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::error::Result;
use datafusion::functions::string::expr_fn::rtrim;
use datafusion::functions::unicode::expr_fn::left;
use datafusion::logical_expr::expr::{Cast, InSubquery, SetComparison, TryCast};
use datafusion::logical_expr::type_coercion::binary::type_union_coercion;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, WindowFunctionDefinition, lit};
use datafusion::optimizer::simplify_expressions::ExprSimplifier;
use datafusion::scalar::ScalarValue;

pub(in crate::sql) use self::functions::lenient;
use self::intervals::{are_intervals, length};
pub(in crate::sql) use self::nodes::{lowered_constant, lowered_node, unified_inputs};
pub(in crate::sql) use self::operators::LongProducts;
pub(in crate::sql) use self::origin::is_instant;
use super::casts::{LETTER, PLAIN};
use super::zone::is_utc;
use crate::catalog::PlanVersion;
use crate::sql::compat::exact::{constant, unsupported};
use crate::sql::scalar::Op;
use crate::sql::scalar::convert::{Excess, differs};
use crate::sql::scalar::decimal::{DIGITS, PLACES, Rounding, Size};
use crate::sql::scalar::interval::INTERVAL;
use crate::sql::scalar::time::{instant, nanoseconds};
use crate::sql::text::Number;
use crate::sql::tree::Tree;

/// The context of the expressions of one node.
struct Lowering<'a> {
    /// The columns of `inputs`.
    schema: &'a DFSchema,
    inputs: &'a [Arc<LogicalPlan>],
    simplifier: &'a ExprSimplifier,
    version: PlanVersion,
}

/// Why several values need one type.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Compared,
    /// One of them is the result.
    Chosen,
}

impl Lowering<'_> {
    fn lowered(&self, expr: Expr) -> Result<Expr> {
        expr.transform_up(|part| self.part(part)).data()
    }

    /// The operands of `part` must be lowered already.
    fn part(&self, mut part: Expr) -> Result<Transformed<Expr>> {
        if self.version.keeps_instants() && depends_on_zones(&part) {
            let zoned = |operand: Expr| match self.is_stored_instant(&operand) {
                true => Ok(Transformed::yes(self.with_zone(operand))),
                false => Ok(Transformed::no(operand)),
            };
            part = part.map_children(zoned)?.data;
        }
        Ok(Transformed::yes(self.lower(&mut part)?.unwrap_or(part)))
    }

    /// Changes the operands of `expr`, or returns what replaces it.
    fn lower(&self, expr: &mut Expr) -> Result<Option<Expr>> {
        match expr {
            Expr::BinaryExpr(binary) => return self.operator(binary),
            Expr::ScalarFunction(call) => return self.function(call),
            // A space at the end of a CHAR does not count.
            Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field }) if field.name() == LETTER => {
                return Ok(Some(rtrim(vec![left(self.text(take(expr))?, lit(1_i64))])));
            }
            Expr::Cast(cast) => return self.cast(cast),
            Expr::TryCast(TryCast { expr, field }) if differs(&self.type_of(expr), field.data_type()) => {
                return Ok(Some(Op::ConvertOrNull.call(field.data_type().clone(), vec![take(expr)])));
            }
            Expr::Negative(value) => self.narrow(vec![value]),
            Expr::AggregateFunction(call) => {
                self.aggregate(call.func.name(), &mut call.params.args)?;
                self.aggregate_of_intervals(call)?;
            }
            Expr::WindowFunction(call) => {
                if let WindowFunctionDefinition::AggregateUDF(function) = &call.fun {
                    // PostgreSQL has no DISTINCT here, and DataFusion has it only for integers.
                    if !call.params.distinct {
                        self.aggregate(function.name(), &mut call.params.args)?;
                    }
                } else if let [value, _, default] = &mut call.params.args[..] {
                    self.unify(vec![value, default], Purpose::Chosen);
                }
                self.window_of_intervals(call)?;
            }
            Expr::InSubquery(InSubquery { expr, .. }) | Expr::SetComparison(SetComparison { expr, .. }) => {
                self.refuse_intervals([expr.as_ref()], "IN, ANY or ALL")?;
            }
            Expr::Between(range) => {
                self.unify(vec![&mut range.expr, &mut range.low, &mut range.high], Purpose::Compared);
            }
            Expr::InList(of) => {
                // PostgreSQL gives a list the type of a REAL, but not a single value.
                let is_real = of.list.len() > 1 && self.type_of(&of.expr) == DataType::Float32;
                let purpose = if is_real { Purpose::Chosen } else { Purpose::Compared };
                self.unify([of.expr.as_mut()].into_iter().chain(&mut of.list).collect(), purpose);
            }
            Expr::Case(case) => {
                let pairs = case.when_then_expr.iter_mut().map(|(when, then)| (when.as_mut(), then.as_mut()));
                let (mut whens, mut thens): (Vec<_>, Vec<_>) = pairs.unzip();
                if let Some(operand) = &mut case.expr {
                    whens.push(operand);
                    self.unify(whens, Purpose::Compared);
                }
                thens.extend(case.else_expr.as_deref_mut());
                self.unify(thens, Purpose::Chosen);
            }
            _ => {}
        }
        Ok(None)
    }

    fn cast(&self, Cast { expr, field }: &mut Cast) -> Result<Option<Expr>> {
        let (from, to) = (self.type_of(expr), field.data_type());
        Ok(Some(match to {
            DataType::Decimal256(..) => return Err(unsupported("a DECIMAL of more than 38 digits", "CAST to DOUBLE")),
            _ if matches!(&from, DataType::Timestamp(_, Some(zone)) if !is_utc(zone)) => return Ok(None),
            DataType::Decimal128(..) if field.name() == PLAIN => self.numeric(take(expr), to),
            // PostgreSQL has no such cast. Here it counts the nanoseconds of DataFusion's `now()`.
            DataType::Int64 if is_now(expr) => {
                self.convert(expr, &instant(TimeUnit::Nanosecond));
                self.converted(take(expr), to)
            }
            DataType::Utf8 if from.is_numeric() => self.text(take(expr))?,
            _ if to.is_integer() && from.is_floating() && self.stands_for_decimal(expr) => {
                self.converted(Op::Round(Rounding::Nearest).call(from, vec![take(expr), lit(0_i64)]), to)
            }
            // DataFusion reads a number as seconds.
            DataType::Timestamp(..) if field.name() == PLAIN && from.is_numeric() => {
                self.converted(Op::FromEpoch.call(instant(TimeUnit::Microsecond), vec![take(expr)]), to)
            }
            _ if differs(&from, to) => self.converted(take(expr), to),
            _ => return Ok(None),
        }))
    }

    /// A CAST to a plain NUMERIC, whose type is `plain`. It drops no digit.
    fn numeric(&self, value: Expr, plain: &DataType) -> Expr {
        let from = self.type_of(&value);
        if let Some(size) = self.size(&value) {
            return self.converted(value, &size.data_type());
        }
        if let Some(number) = text(&value).and_then(decimal) {
            return number;
        }
        let of_float = Size { whole: DIGITS, places: *PLACES.start() }.data_type();
        Op::Convert(Excess::Refused).call(if from.is_floating() { of_float } else { plain.clone() }, vec![value])
    }

    /// `value` as text.
    fn text(&self, value: Expr) -> Result<Expr> {
        let of = self.type_of(&value);
        if of.is_decimal() && self.has_open_scale(&value) || of.is_floating() && self.stands_for_decimal(&value) {
            let instead =
                "PostgreSQL gives each such value its own number of decimals, so CAST it to DECIMAL(p, s) first";
            return Err(unsupported(
                "text from a quotient, a root, a plain NUMERIC or DECIMALs of several scales",
                instead,
            ));
        }
        Ok(self.converted(value, &DataType::Utf8))
    }

    /// `value` in the type `to`. A constant is converted at once, so that the later steps of planning see it.
    fn converted(&self, value: Expr, to: &DataType) -> Expr {
        let from = self.type_of(&value);
        if from == *to {
            return value;
        }
        if !differs(&from, to) {
            return Expr::Cast(Cast::new(Box::new(value), to.clone()));
        }
        converted_literal(&value, to).unwrap_or_else(|| Op::Convert(Excess::Rounded).call(to.clone(), vec![value]))
    }

    fn convert(&self, value: &mut Expr, to: &DataType) {
        *value = self.converted(take(value), to);
    }

    /// Turns an instant into its time in UTC. Returns whether `value` was one.
    fn drop_zone(&self, value: &mut Expr) -> bool {
        match self.type_of(value) {
            DataType::Timestamp(unit, Some(zone)) if is_utc(&zone) => {
                let local = DataType::Timestamp(unit, None);
                match Op::of(value) {
                    Some((Op::Convert(_), [time])) if self.type_of(time) == local => *value = time.clone(),
                    _ => self.convert(value, &local),
                }
            }
            _ => return false,
        }
        true
    }

    /// Turns a time in UTC into an instant. Any other value stays as it is.
    fn with_zone(&self, value: Expr) -> Expr {
        match self.type_of(&value) {
            DataType::Timestamp(unit, None) => self.converted(value, &instant(unit)),
            _ => value,
        }
    }

    /// Gives `values` the type that PostgreSQL gives them. Comparisons are finished by [`exact`](crate::sql::compat::exact).
    fn unify(&self, mut values: Vec<&mut Expr>, purpose: Purpose) {
        if purpose == Purpose::Compared {
            values.iter_mut().for_each(|value| _ = self.drop_zone(value));
        } else {
            values.iter_mut().for_each(|value| self.make_signed(value));
            self.narrow(values.iter_mut().map(|value| &mut **value).collect());
        }

        // A string constant has the type of the others.
        let typed = values.iter().filter(|value| text(value).is_none()).map(|value| self.type_of(value));
        if let Some(of) = common(typed.collect()).filter(|of| of.is_numeric() || of.is_temporal()) {
            let of = match of {
                DataType::Timestamp(TimeUnit::Second | TimeUnit::Millisecond, zone) => {
                    DataType::Timestamp(TimeUnit::Microsecond, zone)
                }
                DataType::Duration(_) => INTERVAL,
                of => of,
            };
            for value in &mut values {
                let read = |text: &str| if of.is_decimal() { decimal(text) } else { converted_literal(value, &of) };
                if let Some(read) = text(value).and_then(read) {
                    **value = read;
                }
            }
        }

        let types = Vec::from_iter(values.iter().map(|value| self.type_of(value)));
        if self.version.measures_intervals() && are_intervals(&types) {
            return values.into_iter().for_each(|value| match purpose {
                Purpose::Compared => *value = length(take(value)),
                Purpose::Chosen => self.convert(value, &INTERVAL),
            });
        }
        let has = |is: fn(&DataType) -> bool| types.iter().any(is);
        let to = match purpose {
            Purpose::Compared if has(DataType::is_floating) => Some(DataType::Float64),
            Purpose::Compared => None,
            Purpose::Chosen if has(DataType::is_decimal) && !has(DataType::is_floating) => {
                let sizes = values.iter().map(|value| self.size(value)).collect::<Option<Vec<_>>>();
                let wider = |a: Size, b: Size| Size { whole: a.whole.max(b.whole), places: a.places.max(b.places) };
                let is_rounded = || values.iter().any(|value| self.is_rounded(value));
                let size = sizes.and_then(|sizes| sizes.into_iter().reduce(wider));
                size.map(|size| if !size.fits() && is_rounded() { size.rounded() } else { size }.data_type())
            }
            Purpose::Chosen => common(types.clone()),
        };
        let Some(to) = to else { return };
        for (value, of) in values.into_iter().zip(&types) {
            if of.is_decimal() || purpose == Purpose::Chosen && !of.is_null() {
                self.convert(value, &to);
            }
        }
    }

    /// Makes the integer constants among `values` INTs, unless another value is wider. DataFusion reads them as BIGINTs.
    fn narrow(&self, values: Vec<&mut Expr>) {
        let as_int = |value: &Expr| match value {
            Expr::Literal(ScalarValue::Int64(Some(number)), _) => i32::try_from(*number).ok(),
            _ => None,
        };
        let is_narrow = |value: &Expr| {
            use DataType::{Int8, Int16, Int32, Null, UInt8, UInt16};
            as_int(value).is_some()
                || text(value).is_some()
                || matches!(self.type_of(value), Int8 | Int16 | Int32 | UInt8 | UInt16 | Null)
        };
        let has_constant = values.iter().any(|value| as_int(value).is_some());
        if self.version.has_int_constants() && has_constant && values.iter().all(|value| is_narrow(value)) {
            for value in values {
                *value = as_int(value).map_or_else(|| take(value), lit);
            }
        }
    }

    /// The digits of an exact number. An integer constant has only its own.
    fn size(&self, value: &Expr) -> Option<Size> {
        match value {
            Expr::Literal(ScalarValue::Int64(Some(number)), _) => {
                Some(Size { whole: number.unsigned_abs().checked_ilog10().map_or(1, |log| log as i32 + 1), places: 0 })
            }
            _ => Size::of(&self.type_of(value)),
        }
    }

    /// The value of `expr`, if it is a whole constant.
    fn integer(&self, expr: &Expr) -> Option<i64> {
        let value = constant(expr, self.simplifier).filter(|value| value.data_type().is_integer())?;
        value.cast_to(&DataType::Int64).ok()?.try_into().ok()
    }

    /// An expression without a type is left to DataFusion, which refuses it.
    fn type_of(&self, expr: &Expr) -> DataType {
        expr.get_type(self.schema).unwrap_or(DataType::Null)
    }
}

/// The type of a result that is one of values of these `types`.
fn common(mut types: Vec<DataType>) -> Option<DataType> {
    types.retain(|of| !of.is_null());
    if types.iter().all(DataType::is_numeric) {
        let widest = [DataType::Float64, DataType::Float32].into_iter().find(|float| types.contains(float));
        if widest.is_some() {
            return widest;
        }
    }
    if types.iter().all(|of| matches!(of, DataType::Timestamp(..) | DataType::Date32)) {
        let is_instant = types.iter().any(|of| matches!(of, DataType::Timestamp(_, Some(_))));
        return types.into_iter().min_by_key(nanoseconds).map(|finest| match finest {
            DataType::Timestamp(unit, None) if is_instant => instant(unit),
            finest => finest,
        });
    }
    types.iter().skip(1).try_fold(types.first()?.clone(), |common, of| type_union_coercion(&common, of))
}

/// Whether the result of `expr` depends on which of its operands are instants. The least or greatest of a stored instant
/// stays a stored one, so that a scan can find it.
fn depends_on_zones(expr: &Expr) -> bool {
    match expr {
        Expr::AggregateFunction(call) => !matches!(call.func.name(), "count" | "max" | "min"),
        Expr::BinaryExpr(_) | Expr::Case(_) | Expr::Cast(_) | Expr::TryCast(_) => true,
        Expr::ScalarFunction(_) | Expr::WindowFunction(_) => true,
        _ => false,
    }
}

fn is_now(lowered: &Expr) -> bool {
    matches!(Op::of(lowered), Some((Op::Convert(_), [Expr::ScalarFunction(call)])) if call.name() == "now")
}

/// None: `value` is no literal, or it does not fit.
fn converted_literal(value: &Expr, to: &DataType) -> Option<Expr> {
    let converted = Op::Convert(Excess::Rounded).evaluate(&[value.as_literal()?.to_array().ok()?], to).ok()?;
    ScalarValue::try_from_array(&converted, 0).ok().map(lit)
}

/// The DECIMAL with the digits of `text`.
fn decimal(text: &str) -> Option<Expr> {
    Number::parse(text)?.scalar().map(lit)
}

fn text(expr: &Expr) -> Option<&str> {
    expr.as_literal()?.try_as_str()?
}
