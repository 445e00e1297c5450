//! Checked arithmetic, and conditions that short-circuit.
//!
//! DataFusion's integer `+`, `-` and `*` wrap around. An UPDATE would store the wrong result, a DELETE would select
//! rows by it, and a view would keep it. Here overflow is an error in conditions, projections, group keys, the
//! arguments of aggregates, and everywhere in a view. Constants are checked during planning. In the same places `0.0 /
//! 0.0` is greater than all numbers, like a stored NaN, and a DECIMAL cannot exceed 38 digits. A NaN that an aggregate
//! returns is greatest too. [`sealed`](super::sealed) brings the same checks to sorts, joins and windows.
//!
//! DataFusion also usually evaluates both sides of `b <> 0 AND a / b > 1` for all rows, and rewrites a CASE to such an
//! AND. Here the right side is evaluated only for the rows that need it.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use arrow::array::{AsArray, BooleanArray};
use arrow::compute::{and_kleene, or_kleene};
use arrow::datatypes::{DECIMAL128_MAX_PRECISION, DataType, Decimal128Type, Schema as ArrowSchema};
use arrow::record_batch::RecordBatch;
use datafusion::common::cast::as_boolean_array;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::error::Result;
use datafusion::logical_expr::{ColumnarValue, Operator};
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use datafusion::physical_expr::expressions::{BinaryExpr, CastExpr, Column, Literal, NegativeExpr};
use datafusion::physical_expr::projection::ProjectionExpr;
use datafusion::physical_expr::utils::{conjunction, split_conjunction};
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode, PhysicalGroupBy};
use datafusion::physical_plan::filter::{FilterExec, FilterExecBuilder};
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::scalar::ScalarValue;

use super::earlier::operators::PREPARED;
use super::exact::refused;
use super::scalar::OR_NULL;
use crate::error::Invalid;
use crate::sql::scalar::{CAST, DIVIDE};
use crate::sql::tree::Tree;
use crate::types::with_one_nan;

/// Applies [`checked`] to what a plan computes.
#[derive(Debug)]
pub(in crate::sql) struct CheckedArithmetic;

impl PhysicalOptimizerRule for CheckedArithmetic {
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, _config: &ConfigOptions) -> Result<Arc<dyn ExecutionPlan>> {
        plan.transform_up(|plan| {
            let changed = if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
                self::projection(projection)?
            } else if let Some(filter) = plan.downcast_ref::<FilterExec>() {
                self::filter(filter)?
            } else if let Some(aggregate) = plan.downcast_ref::<AggregateExec>() {
                let checked = self::aggregate(aggregate)?;
                with_settled_results(aggregate, checked.as_ref().unwrap_or(&plan))?.or(checked)
            } else {
                None
            };
            Ok(changed.map_or_else(|| Transformed::no(plan), Transformed::yes))
        })
        .data()
    }

    fn name(&self) -> &str {
        "checked_arithmetic"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

fn projection(projection: &ProjectionExec) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let mut all = All::over(projection.input().schema());
    let expr = |of: &ProjectionExpr| Ok(ProjectionExpr { expr: all.checked(&of.expr)?, alias: of.alias.clone() });
    let exprs = projection.expr().iter().map(expr).collect::<Result<Vec<_>>>()?;
    if !all.changed {
        return Ok(None);
    }
    Ok(Some(Arc::new(ProjectionExec::try_new(exprs, projection.input().clone())?)))
}

fn filter(filter: &FilterExec) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let mut all = All::over(filter.input().schema());
    let ordered = ordered(filter.predicate(), &all.input)?;
    all.changed = ordered.is_some();
    let predicate = all.checked(ordered.as_ref().unwrap_or(filter.predicate()))?;
    if !all.changed {
        return Ok(None);
    }
    Ok(Some(Arc::new(FilterExecBuilder::from(filter).with_predicate(predicate).build()?)))
}

/// As [`checked`], for a condition. The parts that are most likely to fail are evaluated last, as in a query's
/// condition.
pub fn checked_condition(expr: Arc<dyn PhysicalExpr>, input: &ArrowSchema) -> Result<Arc<dyn PhysicalExpr>> {
    let ordered = ordered(&expr, input)?;
    Ok(checked(ordered.unwrap_or(expr), input)?.data)
}

/// Reorders a conjunction so that the parts most likely to fail come last. DataFusion moves cheap parts to the front,
/// even before their guards. None: the order is right already.
fn ordered(predicate: &Arc<dyn PhysicalExpr>, input: &ArrowSchema) -> Result<Option<Arc<dyn PhysicalExpr>>> {
    let parts = split_conjunction(predicate).into_iter();
    let mut parts = parts.map(|part| Ok((risk(part, input)?, part.clone()))).collect::<Result<Vec<(Risk, _)>>>()?;
    if parts.is_sorted_by_key(|(risk, _)| *risk) {
        return Ok(None);
    }
    parts.sort_by_key(|(risk, _)| *risk);
    Ok(Some(conjunction(parts.into_iter().map(|(_, part)| part))))
}

fn aggregate(aggregate: &AggregateExec) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    // The other modes only merge partial results.
    if !matches!(aggregate.mode(), AggregateMode::Partial | AggregateMode::Single | AggregateMode::SinglePartitioned) {
        return Ok(None);
    }
    let mut all = All::over(aggregate.input().schema());
    let by = aggregate.group_expr();
    let groups = by.expr().iter().map(|(expr, name)| Ok((all.checked(expr)?, name.clone()))).collect::<Result<_>>()?;
    let groups = PhysicalGroupBy::new(groups, by.null_expr().to_vec(), by.groups().to_vec(), by.has_grouping_set());
    let mut calls = Vec::with_capacity(aggregate.aggr_expr().len());
    for call in aggregate.aggr_expr() {
        let exprs = call.all_expressions();
        let args = exprs.args.iter().map(|expr| all.checked(expr)).collect::<Result<_>>()?;
        calls.push(call.with_new_expressions(args, exprs.order_by_exprs).map_or_else(|| call.clone(), Arc::new));
    }
    let filter = |filter: &Option<Arc<dyn PhysicalExpr>>| filter.as_ref().map(|expr| all.checked(expr)).transpose();
    let filters = aggregate.filter_expr().iter().map(filter).collect::<Result<_>>()?;
    if !all.changed {
        return Ok(None);
    }
    let (input, schema) = (aggregate.input().clone(), aggregate.input_schema());
    let checked = AggregateExec::try_new(*aggregate.mode(), groups, calls, filters, input, schema)?;
    Ok(Some(Arc::new(checked)))
}

/// Settles the floats that `aggregate` computes, above `plan`. The sum of both infinities is a NaN with a sign, which would be less
/// than all numbers. None: it has no such result.
fn with_settled_results(
    aggregate: &AggregateExec,
    plan: &Arc<dyn ExecutionPlan>,
) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    use AggregateMode::{Final, FinalPartitioned, Single, SinglePartitioned};
    let (schema, calls) = (plan.schema(), aggregate.aggr_expr());
    let computes = |call: &Arc<AggregateFunctionExpr>| {
        call.field().data_type().is_floating() && !matches!(call.fun().name(), "min" | "max")
    };
    if !matches!(aggregate.mode(), Final | FinalPartitioned | Single | SinglePartitioned) || !calls.iter().any(computes)
    {
        return Ok(None);
    }
    let keys = schema.fields().len() - calls.len();
    let exprs = schema.fields().iter().enumerate().map(|(at, field)| {
        let mut expr: Arc<dyn PhysicalExpr> = Arc::new(Column::new(field.name(), at));
        if at >= keys && computes(&calls[at - keys]) {
            expr = Arc::new(Settled { of: expr });
        }
        ProjectionExpr { expr, alias: field.name().clone() }
    });
    Ok(Some(Arc::new(ProjectionExec::try_new(exprs, plan.clone())?)))
}

/// Checks the expressions of one node of a plan.
struct All {
    input: Arc<ArrowSchema>,
    /// Whether any expression was changed.
    changed: bool,
}

impl All {
    fn over(input: Arc<ArrowSchema>) -> All {
        All { input, changed: false }
    }

    fn checked(&mut self, expr: &Arc<dyn PhysicalExpr>) -> Result<Arc<dyn PhysicalExpr>> {
        let checked = checked(expr.clone(), &self.input)?;
        self.changed |= checked.transformed;
        Ok(checked.data)
    }
}

/// Rewrites `expr`, over the columns of `input`, so that overflow is an error. An operand of AND or OR that may fail is
/// evaluated only where the other operand does not decide the result.
pub fn checked(expr: Arc<dyn PhysicalExpr>, input: &ArrowSchema) -> Result<Transformed<Arc<dyn PhysicalExpr>>> {
    expr.transform_up(|expr| {
        if let Some(negative) = expr.downcast_ref::<NegativeExpr>() {
            let data_type = negative.arg().data_type(input)?;
            if data_type.is_floating() {
                return Ok(Transformed::yes(Arc::new(Settled { of: expr }) as _));
            }
            if !data_type.is_signed_integer() {
                return Ok(Transformed::no(expr));
            }
            // Negating the minimum integer overflows.
            let zero = Arc::new(Literal::new(ScalarValue::new_zero(&data_type)?));
            let from_zero = BinaryExpr::new(zero, Operator::Minus, negative.arg().clone());
            return Ok(Transformed::yes(Arc::new(from_zero.with_fail_on_overflow(true)) as _));
        }
        if let Some(literal) = expr.downcast_ref::<Literal>() {
            let value = match literal.value() {
                ScalarValue::Float64(Some(value)) if value.is_nan() => ScalarValue::from(f64::NAN),
                ScalarValue::Float32(Some(value)) if value.is_nan() => ScalarValue::from(f32::NAN),
                _ => return Ok(Transformed::no(expr)),
            };
            return Ok(Transformed::yes(Arc::new(Literal::new(value)) as _));
        }
        if let Some(call) = expr.downcast_ref::<ScalarFunctionExpr>() {
            return Ok(match call.return_type().is_floating() {
                true => Transformed::yes(Arc::new(Settled { of: expr }) as _),
                false => Transformed::no(expr),
            });
        }
        let Some(binary) = expr.downcast_ref::<BinaryExpr>() else {
            return Ok(Transformed::no(expr));
        };
        let is_open =
            |of: DataType| of.is_floating() || matches!(of, DataType::Decimal128(DECIMAL128_MAX_PRECISION, _));
        match binary.op() {
            op if op.is_numerical_operators() && is_open(binary.data_type(input)?) => {
                Ok(Transformed::yes(Arc::new(Settled { of: expr }) as _))
            }
            Operator::Plus | Operator::Minus | Operator::Multiply => {
                Ok(Transformed::yes(Arc::new(binary.clone().with_fail_on_overflow(true)) as _))
            }
            op @ (Operator::And | Operator::Or) if may_fail(binary.right(), input)? => {
                let (left, right) = (binary.left().clone(), binary.right().clone());
                Ok(Transformed::yes(Arc::new(Guarded { left, op: *op, right }) as _))
            }
            _ => Ok(Transformed::no(expr)),
        }
    })
}

/// Functions that have a value for all arguments.
const TOTAL: [&str; 16] = [
    "||",
    "btrim",
    "character_length",
    "coalesce",
    "contains",
    "ends_with",
    "isnan",
    "lower",
    "ltrim",
    "octet_length",
    "regexp_like",
    "rtrim",
    "spread",
    "starts_with",
    "strpos",
    "upper",
];

/// How likely an expression is to fail.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Risk {
    None,
    /// A function that is undefined for some arguments, or a result that may overflow.
    Some,
    /// A string that may not be a number, or a possible division by zero.
    High,
}

/// Whether `expr` fails for some values.
fn may_fail(expr: &Arc<dyn PhysicalExpr>, input: &ArrowSchema) -> Result<bool> {
    Ok(risk(expr, input)? > Risk::None)
}

fn risk(expr: &Arc<dyn PhysicalExpr>, input: &ArrowSchema) -> Result<Risk> {
    let mut most = Risk::None;
    expr.apply(|expr| {
        let risk = if let Some(cast) = expr.downcast_ref::<CastExpr>() {
            if is_wider(cast.cast_type(), &cast.expr.data_type(input)?) { Risk::None } else { Risk::High }
        } else if let Some(binary) = expr.downcast_ref::<BinaryExpr>() {
            match binary.op() {
                Operator::Divide | Operator::Modulo if is_divisor(binary.right()) => Risk::None,
                Operator::Divide | Operator::Modulo => Risk::High,
                op if op.is_numerical_operators() => Risk::Some,
                _ => Risk::None,
            }
        } else if let Some(call) = expr.downcast_ref::<ScalarFunctionExpr>() {
            match (call.name(), call.args()) {
                (DIVIDE, [_, divisor]) if !is_divisor(divisor) => Risk::High,
                (CAST, [operand]) if operand.data_type(input)?.is_string() => Risk::High,
                (name, _) if name == OR_NULL || name == PREPARED || TOTAL.contains(&name) => Risk::None,
                _ => Risk::Some,
            }
        } else {
            Risk::None
        };
        most = most.max(risk);
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(most)
}

/// Whether dividing by `expr` never fails. Dividing the minimum integer by -1 overflows.
fn is_divisor(expr: &Arc<dyn PhysicalExpr>) -> bool {
    let Some(literal) = expr.downcast_ref::<Literal>() else { return false };
    let value = literal.value().cast_to(&DataType::Float64);
    matches!(value, Ok(ScalarValue::Float64(Some(value))) if value != 0.0 && value != -1.0)
}

/// Whether `to` can hold every number of the type `from`.
fn is_wider(to: &DataType, from: &DataType) -> bool {
    to.is_floating() && from.is_numeric()
        || to.is_signed_integer() && from.is_signed_integer() && to.primitive_width() >= from.primitive_width()
}

/// Makes a result storable: NaN gets its canonical value (see [`with_one_nan`]), and a DECIMAL must fit its precision.
#[derive(Debug, Eq)]
struct Settled {
    of: Arc<dyn PhysicalExpr>,
}

impl PartialEq for Settled {
    fn eq(&self, other: &Settled) -> bool {
        self.of.eq(&other.of)
    }
}

impl Hash for Settled {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.of.hash(state);
    }
}

impl fmt::Display for Settled {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        self.of.fmt(f)
    }
}

impl PhysicalExpr for Settled {
    fn data_type(&self, input: &ArrowSchema) -> Result<DataType> {
        self.of.data_type(input)
    }

    fn nullable(&self, input: &ArrowSchema) -> Result<bool> {
        self.of.nullable(input)
    }

    fn evaluate(&self, batch: &RecordBatch) -> Result<ColumnarValue> {
        let value = self.of.evaluate(batch)?.into_array(batch.num_rows())?;
        if let DataType::Decimal128(digits, _) = value.data_type()
            && value.as_primitive::<Decimal128Type>().validate_decimal_precision(*digits).is_err()
        {
            return Err(refused(
                Invalid::OutOfRange,
                format!("a result has more than the {digits} digits of a DECIMAL"),
            ));
        }
        Ok(ColumnarValue::Array(with_one_nan(&value)))
    }

    fn children(&self) -> Vec<&Arc<dyn PhysicalExpr>> {
        vec![&self.of]
    }

    fn with_new_children(self: Arc<Self>, children: Vec<Arc<dyn PhysicalExpr>>) -> Result<Arc<dyn PhysicalExpr>> {
        Ok(Arc::new(Settled { of: children[0].clone() }))
    }

    fn fmt_sql(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.of.fmt_sql(f)
    }
}

/// `left AND right` or `left OR right`, with `right` computed only for rows that `left` does not decide.
#[derive(Debug, Eq)]
struct Guarded {
    left: Arc<dyn PhysicalExpr>,
    op: Operator,
    right: Arc<dyn PhysicalExpr>,
}

impl PartialEq for Guarded {
    fn eq(&self, other: &Guarded) -> bool {
        self.op == other.op && self.left.eq(&other.left) && self.right.eq(&other.right)
    }
}

impl Hash for Guarded {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.op.hash(state);
        self.left.hash(state);
        self.right.hash(state);
    }
}

impl fmt::Display for Guarded {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        let side = |side: &Arc<dyn PhysicalExpr>| match side.downcast_ref::<BinaryExpr>() {
            Some(binary) if *binary.op() == Operator::Or => format!("({side})"),
            _ => side.to_string(),
        };
        match self.op {
            Operator::And => write!(f, "{} AND {}", side(&self.left), side(&self.right)),
            _ => write!(f, "({} {} {})", self.left, self.op, self.right),
        }
    }
}

impl PhysicalExpr for Guarded {
    fn data_type(&self, _input: &ArrowSchema) -> Result<DataType> {
        Ok(DataType::Boolean)
    }

    fn nullable(&self, input: &ArrowSchema) -> Result<bool> {
        Ok(self.left.nullable(input)? || self.right.nullable(input)?)
    }

    fn evaluate(&self, batch: &RecordBatch) -> Result<ColumnarValue> {
        let rows = batch.num_rows();
        let left = self.left.evaluate(batch)?.into_array(rows)?;
        let left = as_boolean_array(&left)?;
        let decides = Some(self.op == Operator::Or);
        let open: BooleanArray = left.iter().map(|cell| Some(cell != decides)).collect();
        // The result is NULL for the rows that were skipped, where it has no effect.
        let right = self.right.evaluate_selection(batch, &open)?.into_array(rows)?;
        let right = as_boolean_array(&right)?;
        let both = if self.op == Operator::And { and_kleene(left, right)? } else { or_kleene(left, right)? };
        Ok(ColumnarValue::Array(Arc::new(both)))
    }

    fn children(&self) -> Vec<&Arc<dyn PhysicalExpr>> {
        vec![&self.left, &self.right]
    }

    fn with_new_children(self: Arc<Self>, children: Vec<Arc<dyn PhysicalExpr>>) -> Result<Arc<dyn PhysicalExpr>> {
        Ok(Arc::new(Guarded { left: children[0].clone(), op: self.op, right: children[1].clone() }))
    }

    fn fmt_sql(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
