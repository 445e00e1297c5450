//! What PostgreSQL's type of a value says, and Arrow's does not. It follows from the expressions that compute the value.
//!
//! A stored column has only its type, and a mark if it holds instants.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::datatypes::{DataType, Field};
use datafusion::common::DFSchema;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::datasource::source_as_provider;
use datafusion::functions_table::generate_series::GenerateSeriesTable;
use datafusion::logical_expr::utils::{grouping_set_to_exprlist, merge_schema};
use datafusion::logical_expr::{Distinct, Expr, ExprSchemable, LogicalPlan, Operator, TableScan};
use datafusion::scalar::ScalarValue;

use super::Lowering;
use crate::catalog::PlanVersion;
use crate::sql::compat::exact::NARROW_CAST;
use crate::sql::compat::scalar::OR_NULL;
use crate::sql::postgres::casts::WRITTEN;
use crate::sql::scalar::Op;
use crate::sql::scalar::convert::Excess;
use crate::sql::scalar::decimal::{PLACES, Size};
use crate::sql::tree::Tree;
use crate::types::{INSTANT, PLAIN_NUMERIC};

/// The functions whose result has the type of their arguments.
const KEEPING: [&str; 18] = [
    "abs",
    "coalesce",
    "first_value",
    "gcd",
    "greatest",
    "lag",
    "last_value",
    "lcm",
    "lead",
    "least",
    "max",
    "min",
    "nth_value",
    "ntile",
    "nullif",
    "nvl",
    "nvl2",
    OR_NULL,
];

/// One step in the computation of a value.
#[derive(Clone, Copy)]
enum Part<'a> {
    Computed(&'a Expr),
    Stored {
        is_instant: bool,
    },
    /// A column of `generate_series`.
    Series,
}

impl Part<'_> {
    fn stored(field: &Field) -> Self {
        Part::Stored { is_instant: field.metadata().contains_key(INSTANT) }
    }
}

/// Whether a part of some type has a property. None: it has that if one of its operands does.
type Test<'a> = &'a dyn Fn(Part, &DataType, &DFSchema) -> Option<bool>;

impl Lowering<'_> {
    /// Whether an integer is a `bigint` in PostgreSQL. A series has 64 bits here, and so had each constant.
    pub(super) fn is_bigint(&self, value: &Expr) -> bool {
        self.has(value, &|part, of, _| match part {
            _ if !matches!(of, DataType::Int64 | DataType::UInt64) => Some(false),
            Part::Series => Some(false),
            Part::Computed(Expr::Literal(ScalarValue::Int64(Some(number)), _)) => Some(i32::try_from(*number).is_err()),
            Part::Computed(Expr::Cast(cast)) => (cast.field.name() == WRITTEN).then_some(true),
            Part::Computed(expr) => name_of(expr).is_some_and(|name| !KEEPING.contains(&name)).then_some(true),
            Part::Stored { .. } => Some(true),
        })
    }

    /// Whether a DECIMAL may be rounded already, as a quotient is. More rounding beyond [`PLACES`] then loses nothing.
    pub(super) fn is_rounded(&self, value: &Expr) -> bool {
        let is_short = |of: &DataType| Size::of(of).is_none_or(|size| size.places < *PLACES.start());
        self.has(value, &|part, of, _| if is_short(of) { Some(false) } else { rounded(part, of) })
    }

    /// Whether an unsigned number is a rank or a count.
    pub(super) fn is_counted(&self, value: &Expr) -> bool {
        const COUNTING: [&str; 6] = ["approx_distinct", "dense_rank", "ntile", "rank", "regr_count", "row_number"];
        self.has(value, &|part, of, _| match part {
            Part::Computed(expr) if *of == DataType::UInt64 && !matches!(expr, Expr::Cast(_)) => {
                name_of(expr).is_some_and(|name| COUNTING.contains(&name)).then_some(true)
            }
            _ => Some(false),
        })
    }

    /// Whether a DOUBLE is a NUMERIC in PostgreSQL, as the root of a DECIMAL is.
    pub(super) fn stands_for_decimal(&self, value: &Expr) -> bool {
        self.has(value, &|part, of, schema| match part {
            Part::Computed(Expr::Cast(_)) | Part::Stored { .. } | Part::Series => Some(false),
            _ if *of != DataType::Float64 => Some(false),
            Part::Computed(Expr::AggregateFunction(call)) if is_spread(call.func.name()) => {
                Some(call.params.args.iter().all(|one| one.get_type(schema).is_ok_and(|of| !of.is_floating())))
            }
            Part::Computed(expr) => match Op::of(expr) {
                Some((Op::Math("exp" | "ln" | "log" | "log10" | "power" | "sqrt"), arguments)) => {
                    let has = |is: fn(&DataType) -> bool| {
                        arguments.iter().any(|one| one.get_type(schema).is_ok_and(|of| is(&of)))
                    };
                    (!has(DataType::is_floating)).then(|| has(DataType::is_decimal))
                }
                Some((Op::Math(_), _)) => Some(false),
                _ => None,
            },
        })
    }

    /// Whether PostgreSQL may show a DECIMAL with other decimals than those of its type.
    pub(super) fn has_open_scale(&self, value: &Expr) -> bool {
        let places = |expr: &Expr, schema: &DFSchema| Some(Size::of(&expr.get_type(schema).ok()?)?.places);
        self.has(value, &|part, of, schema| match part {
            Part::Stored { .. } if *of == PLAIN_NUMERIC.to_arrow() => Some(true),
            Part::Computed(whole @ Expr::Cast(cast)) if of.is_decimal() && cast.field.name() != WRITTEN => {
                (places(&cast.expr, schema) != places(whole, schema)).then_some(true)
            }
            Part::Computed(expr) => match Op::of(expr) {
                Some((Op::Convert(Excess::Refused), _)) => Some(true),
                Some((Op::Round(_), [_, decimals])) => Some(decimals.as_literal().is_none()),
                _ => rounded(part, of),
            },
            _ => rounded(part, of),
        })
    }

    /// Whether `value` is a view's instant, whose type has no zone.
    pub(super) fn is_stored_instant(&self, value: &Expr) -> bool {
        matches!(value, Expr::Column(_) | Expr::OuterReferenceColumn(..) | Expr::ScalarSubquery(_))
            && self.has(value, &stored_instant)
    }

    /// Searches the parts of `value`, also in the nodes below.
    fn has(&self, value: &Expr, test: Test) -> bool {
        let inputs = Vec::from_iter(self.inputs.iter().map(Arc::as_ref));
        let mut search = Search { test, version: self.version, columns: Vec::new() };
        search.expression(value, self.schema, &inputs) || search.finish()
    }
}

/// Whether the column `at` of a lowered plan is an instant, with its zone or as a view stores it.
pub(in crate::sql) fn is_instant(plan: &LogicalPlan, at: usize) -> bool {
    match plan.schema().field(at).data_type() {
        DataType::Timestamp(_, None) => {
            Search { test: &stored_instant, version: PlanVersion::CURRENT, columns: vec![(plan, at)] }.finish()
        }
        of => matches!(of, DataType::Timestamp(..)),
    }
}

fn stored_instant(part: Part, of: &DataType, _: &DFSchema) -> Option<bool> {
    use Expr::{AggregateFunction, Alias, Column, OuterReferenceColumn, ScalarSubquery};
    match part {
        _ if !matches!(of, DataType::Timestamp(_, None)) => Some(false),
        Part::Stored { is_instant } => Some(is_instant),
        Part::Computed(Alias(_) | Column(_) | OuterReferenceColumn(..) | ScalarSubquery(_)) => None,
        Part::Computed(AggregateFunction(call)) if matches!(call.func.name(), "max" | "min") => None,
        _ => Some(false),
    }
}

fn rounded(part: Part, of: &DataType) -> Option<bool> {
    let &DataType::Decimal128(_, places) = of else { return Some(false) };
    let is_long = i32::from(places) >= *PLACES.start();
    let Part::Computed(expr) = part else { return Some(is_long) };
    match (expr, Op::of(expr), name_of(expr)) {
        (Expr::Cast(cast), ..) if cast.field.name() == WRITTEN => Some(false),
        (_, Some((Op::Arithmetic(Operator::Divide), _)), _) | (_, _, Some("avg")) => Some(true),
        (_, Some((Op::Convert(Excess::Refused), _)), _) => Some(is_long),
        (_, Some((Op::Round(_) | Op::Convert(_), _)), _) | (_, _, Some(NARROW_CAST)) => Some(false),
        _ => None,
    }
}

fn is_spread(aggregate: &str) -> bool {
    matches!(aggregate, "stddev" | "stddev_pop" | "var" | "var_pop")
}

fn name_of(expr: &Expr) -> Option<&str> {
    match expr {
        Expr::ScalarFunction(call) => Some(call.name()),
        Expr::AggregateFunction(call) => Some(call.func.name()),
        Expr::WindowFunction(call) => Some(call.fun.name()),
        _ => None,
    }
}

struct Search<'a> {
    test: Test<'a>,
    version: PlanVersion,
    /// The columns that are still to be searched, by their node and position.
    columns: Vec<(&'a LogicalPlan, usize)>,
}

impl<'a> Search<'a> {
    /// Searches the columns that are left, each once.
    fn finish(mut self) -> bool {
        let mut seen = BTreeSet::new();
        while let Some((plan, at)) = self.columns.pop() {
            if seen.insert((std::ptr::from_ref(plan), at)) && self.column(plan, at) {
                return true;
            }
        }
        false
    }

    fn expression(&mut self, expr: &'a Expr, schema: &DFSchema, inputs: &[&'a LogicalPlan]) -> bool {
        let of = expr.get_type(schema).unwrap_or(DataType::Null);
        if let Some(answer) = (self.test)(Part::Computed(expr), &of, schema) {
            return answer;
        }
        let mut operands = Vec::new();
        match expr {
            Expr::Column(column) => {
                let found =
                    inputs.iter().find_map(|input| Some((*input, input.schema().maybe_index_of_column(column)?)));
                self.columns.extend(found);
            }
            Expr::OuterReferenceColumn(field, _) => return (self.test)(Part::stored(field), &of, schema) == Some(true),
            Expr::ScalarSubquery(subquery) => self.columns.push((&subquery.subquery, 0)),
            // The keys of a call do not decide its type.
            Expr::AggregateFunction(call) => operands.extend(&call.params.args),
            Expr::WindowFunction(call) => operands.extend(call.params.args.first()),
            Expr::Case(case) => {
                operands
                    .extend(case.when_then_expr.iter().map(|(_, then)| then).chain(&case.else_expr).map(Box::as_ref));
            }
            _ => {
                let _ = expr.apply_children(|operand| {
                    operands.push(operand);
                    Ok(TreeNodeRecursion::Continue)
                });
            }
        }
        operands.into_iter().any(|operand| self.expression(operand, schema, inputs))
    }

    fn is_series(&self, scan: &TableScan) -> bool {
        match self.version.tells_tables_from_series() {
            true => source_as_provider(&scan.source).is_ok_and(|table| table.is::<GenerateSeriesTable>()),
            false => scan.table_name.table().ends_with("()"),
        }
    }

    fn column(&mut self, plan: &'a LogicalPlan, at: usize) -> bool {
        use LogicalPlan::*;
        let inputs = plan.inputs();
        let first = inputs.first().map_or(0, |input| input.schema().fields().len());
        let from_end = plan.schema().fields().len() - at;
        let (mut computed, mut stored): (Vec<&Expr>, _) = (Vec::new(), None);
        match plan {
            Projection(projection) => computed.push(&projection.expr[at]),
            Values(values) => computed.extend(values.values.iter().map(|row| &row[at])),
            Aggregate(of) if from_end <= of.aggr_expr.len() => {
                computed.push(&of.aggr_expr[of.aggr_expr.len() - from_end])
            }
            Aggregate(of) => {
                computed.extend(grouping_set_to_exprlist(&of.group_expr).unwrap_or_default().get(at).copied())
            }
            Window(window) if at >= first => computed.push(&window.window_expr[at - first]),
            Join(join) if at >= first => self.columns.push((&join.right, at - first)),
            Distinct(self::Distinct::On(on)) => computed.push(&on.select_expr[at]),
            Union(_) => self.columns.extend(inputs.iter().map(|input| (*input, at))),
            TableScan(scan) if self.is_series(scan) => stored = Some(Part::Series),
            Unnest(_) => stored = Some(Part::stored(plan.schema().field(at))),
            _ if at < first => self.columns.push((inputs[0], at)),
            _ => stored = Some(Part::stored(plan.schema().field(at))),
        }
        if let Some(part) = stored {
            return (self.test)(part, plan.schema().field(at).data_type(), plan.schema()) == Some(true);
        }
        if computed.is_empty() {
            return false;
        }
        let schema = merge_schema(&inputs);
        computed.into_iter().any(|expr| self.expression(expr, &schema, &inputs))
    }
}

/// The inputs of a node that has expressions.
pub(super) fn inputs_of(plan: &LogicalPlan) -> Vec<Arc<LogicalPlan>> {
    match plan {
        LogicalPlan::Projection(node) => vec![node.input.clone()],
        LogicalPlan::Filter(node) => vec![node.input.clone()],
        LogicalPlan::Aggregate(node) => vec![node.input.clone()],
        LogicalPlan::Window(node) => vec![node.input.clone()],
        LogicalPlan::Sort(node) => vec![node.input.clone()],
        LogicalPlan::Distinct(Distinct::On(node)) => vec![node.input.clone()],
        LogicalPlan::Join(node) => vec![node.left.clone(), node.right.clone()],
        _ => Vec::new(),
    }
}
