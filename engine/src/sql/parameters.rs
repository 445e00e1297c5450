//! The types of the parameters `$1`, `$2`, .. of a prepared statement, as far as its text and its tables determine them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use arrow::datatypes::{DataType, Field, IntervalUnit, TimeUnit};
use datafusion::common::DFSchema;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::type_coercion::functions::fields_with_udf;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{BinaryExpr, Expr as Planned, ExprSchemable, LogicalPlan, Operator};
use datafusion::sql::sqlparser::ast::{
    self, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, LimitClause, TimezoneInfo, Value, Visit, Visitor,
};

use super::types::column_type;
use crate::sql::tree::{PlanTree, Tree};
use crate::sql::visit::{visit, visit_expressions};
use crate::types::ColumnType;

/// Functions whose arguments all have the type of their result.
pub(super) const CHOOSING: [&str; 6] = ["coalesce", "greatest", "ifnull", "least", "nullif", "nvl"];

/// The type of each parameter by its number. The first type that is noted for a parameter stays.
#[derive(Debug, Default)]
pub(crate) struct ParameterTypes {
    types: BTreeMap<usize, DataType>,
    /// The names of the parameters that are a result of a CASE.
    branches: BTreeSet<String>,
}

impl ParameterTypes {
    /// The type of `$number`, which may also be an interval, a time of day, or a timestamp with a zone.
    pub(crate) fn data_type(&self, number: usize) -> Option<&DataType> {
        self.types.get(&number)
    }

    /// Whether `$number` is a result of a CASE. That may be text beside results of another type.
    pub(crate) fn is_branch(&self, number: usize) -> bool {
        self.branches.contains(&format!("${number}"))
    }

    /// Notes the parameters in `part` that are cast or compared with the current time, or that are a LIMIT or an OFFSET.
    pub(crate) fn note_written(&mut self, part: &impl Visit) {
        let _ = visit(part, self);
    }

    /// Notes the parameters whose types follow from their neighbours, or from the function that takes them.
    pub(crate) fn note_planned(&mut self, plan: &LogicalPlan) {
        let _ = plan.each_node(|node| {
            let schema = merge_schema(&node.inputs());
            node.each_expression(|expr| {
                expr.apply(|part| {
                    self.note_part(part, &schema);
                    Ok(TreeNodeRecursion::Continue)
                })
            })
        });
    }

    /// Notes the type `of` for `expr` if it is a parameter, or for the parameters that it chooses among.
    pub(crate) fn note(&mut self, expr: &Expr, of: ColumnType) {
        match expr {
            Expr::Nested(inner) => self.note(inner, of),
            Expr::Case { conditions, else_result, .. } => {
                let results = conditions.iter().map(|when| &when.result).chain(else_result.as_deref());
                results.for_each(|result| self.note(result, of));
            }
            // `nullif($1, '')` compares a text, whatever becomes of its result.
            Expr::Function(call) if is_one_of(call, &CHOOSING) && !is_one_of(call, &["nullif"]) => {
                let FunctionArguments::List(list) = &call.args else { return };
                for argument in &list.args {
                    if let FunctionArg::Unnamed(FunctionArgExpr::Expr(argument)) = argument {
                        self.note(argument, of);
                    }
                }
            }
            _ => self.note_bare(expr, of.to_arrow()),
        }
    }

    /// As [`ParameterTypes::note`], also for the operands of arithmetic that computes a number of type `of`.
    pub(crate) fn note_operands(&mut self, expr: &Expr, of: ColumnType) {
        self.note(expr, of);
        if of.to_arrow().is_numeric() {
            let _ = visit_expressions(expr, |part| {
                if let Expr::BinaryOp { left, right, op } = part
                    && *op != ast::BinaryOperator::StringConcat
                {
                    self.note(left, of);
                    self.note(right, of);
                }
                ControlFlow::<()>::Continue(())
            });
        }
    }

    fn note_part(&mut self, part: &Planned, schema: &DFSchema) {
        match part {
            // DataFusion gives an operand the type of the other one.
            Planned::Placeholder(parameter) => {
                if let Some(field) = parameter.field.as_ref().filter(|field| !field.data_type().is_null()) {
                    self.note_name(&parameter.id, field.data_type().clone());
                }
            }
            Planned::BinaryExpr(BinaryExpr { left, op: Operator::StringConcat, right }) => {
                for (one, other) in [(left, right), (right, left)] {
                    if let Planned::Placeholder(parameter) = one.as_ref()
                        && other.get_type(schema).is_ok_and(|of| of.is_temporal())
                    {
                        self.note_name(&parameter.id, DataType::Utf8);
                    }
                }
            }
            Planned::BinaryExpr(BinaryExpr { left, op, right }) if op.negate().is_some() => {
                for (one, other) in [(left, right), (right, left)] {
                    if let (Planned::Placeholder(parameter), Planned::ScalarFunction(call)) = (&**one, &**other)
                        && call.name() == "date_trunc"
                        && call.args.iter().any(|time| time.get_type(schema).is_ok_and(|of| of == DataType::Date32))
                    {
                        self.note_name(&parameter.id, instant());
                    }
                }
            }
            Planned::Between(range) => self.note_alike(vec![&range.expr, &range.low, &range.high], schema),
            Planned::InList(list) => {
                self.note_alike(list.list.iter().chain([list.expr.as_ref()]).rev().collect(), schema)
            }
            Planned::Case(case) => {
                let (whens, thens): (Vec<_>, Vec<_>) =
                    case.when_then_expr.iter().map(|(when, then)| (&**when, &**then)).unzip();
                let condition = Planned::Literal(true.into(), None);
                self.note_alike(
                    [case.expr.as_deref().unwrap_or(&condition)].into_iter().chain(whens).collect(),
                    schema,
                );
                let results: Vec<&Planned> = thens.into_iter().chain(case.else_expr.as_deref()).collect();
                for result in &results {
                    if let Planned::Placeholder(parameter) = result {
                        self.branches.insert(parameter.id.clone());
                    }
                }
                self.note_alike(results, schema);
            }
            Planned::ScalarFunction(call) if CHOOSING.contains(&call.name()) => {
                self.note_alike(call.args.iter().collect(), schema)
            }
            Planned::ScalarFunction(call) => {
                for (at, argument) in call.args.iter().enumerate() {
                    if let Planned::Placeholder(parameter) = argument
                        && let Some(of) = argument_type(call, at, schema)
                    {
                        self.note_name(&parameter.id, of);
                    }
                }
            }
            _ => {}
        }
    }

    /// Gives the parameters among `values` the type of the first value that has one.
    fn note_alike(&mut self, values: Vec<&Planned>, schema: &DFSchema) {
        let Some(of) = values.iter().filter_map(|value| value.get_type(schema).ok()).find(|of| !of.is_null()) else {
            return;
        };
        for value in values {
            if let Planned::Placeholder(parameter) = value {
                self.note_name(&parameter.id, of.clone());
            }
        }
    }

    fn note_bare(&mut self, expr: &Expr, of: DataType) {
        match expr {
            Expr::Nested(inner) => self.note_bare(inner, of),
            Expr::Value(ast::ValueWithSpan { value: Value::Placeholder(name), .. }) => self.note_name(name, of),
            _ => {}
        }
    }

    fn note_name(&mut self, name: &str, of: DataType) {
        if let Some(number) = name.strip_prefix('$').and_then(|number| number.parse().ok()) {
            self.types.entry(number).or_insert(of);
        }
    }
}

impl Visitor for ParameterTypes {
    type Break = ();

    fn pre_visit_query(&mut self, query: &ast::Query) -> ControlFlow<()> {
        if let Some(LimitClause::LimitOffset { limit, offset, .. }) = &query.limit_clause {
            let counts = limit.iter().chain(offset.iter().map(|offset| &offset.value));
            counts.for_each(|count| self.note(count, ColumnType::Int64));
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        use ast::BinaryOperator::{Eq, Gt, GtEq, Lt, LtEq, Minus, NotEq};
        match expr {
            Expr::Cast { expr, data_type, .. } => self.note_bare(expr, cast_type(data_type)),
            Expr::BinaryOp { left, op: Eq | NotEq | Lt | LtEq | Gt | GtEq | Minus, right } => {
                for (one, other) in [(left, right), (right, left)] {
                    if is_instant(other) {
                        self.note_bare(one, instant());
                    }
                }
            }
            Expr::UnaryOp { op: ast::UnaryOperator::Not, expr } => self.note_bare(expr, DataType::Boolean),
            Expr::Between { expr, low, high, .. } if is_instant(expr) => {
                self.note_bare(low, instant());
                self.note_bare(high, instant());
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }
}

/// The type that `call` converts its argument `at` to. None: it takes text, or the other arguments are wrong.
fn argument_type(call: &ScalarFunction, at: usize, schema: &DFSchema) -> Option<DataType> {
    if call.name() == "timezone" && at == 1 {
        return Some(instant());
    }
    let field = |of: DataType| Arc::new(Field::new("", of, true));
    let mut fields =
        call.args.iter().map(|argument| argument.get_type(schema).ok().map(field)).collect::<Option<Vec<_>>>()?;
    let accepted = [DataType::Utf8, DataType::Float64, DataType::Int64].into_iter().find_map(|given| {
        fields[at] = field(given);
        Some(fields_with_udf(&fields, call.func.as_ref()).ok()?.get(at)?.data_type().clone())
    });
    accepted.filter(|of| of.is_numeric() || of.is_temporal())
}

fn cast_type(data_type: &ast::DataType) -> DataType {
    match data_type {
        ast::DataType::Interval { .. } => DataType::Interval(IntervalUnit::MonthDayNano),
        ast::DataType::Time(..) => DataType::Time64(TimeUnit::Nanosecond),
        ast::DataType::Timestamp(_, TimezoneInfo::Tz | TimezoneInfo::WithTimeZone) => instant(),
        other => column_type(other).map_or(DataType::Utf8, |of| of.to_arrow()),
    }
}

/// PostgreSQL's `timestamptz`. The offset of such a parameter counts.
fn instant() -> DataType {
    DataType::Timestamp(TimeUnit::Microsecond, Some("+00:00".into()))
}

/// Whether `expr` is spelled as a `timestamptz`. A parameter gets its type before the plan has those of instants.
pub(super) fn is_instant(expr: &Expr) -> bool {
    match expr {
        Expr::Nested(inner) => is_instant(inner),
        Expr::BinaryOp { left, right, .. } => matches!(**right, Expr::Interval(_)) && is_instant(left),
        Expr::Cast { data_type, .. } => cast_type(data_type) == instant(),
        Expr::TypedString(typed) => cast_type(&typed.data_type) == instant(),
        Expr::Function(call) => is_one_of(call, &["current_timestamp", "now", "to_timestamp"]),
        _ => false,
    }
}

pub(super) fn is_one_of(call: &ast::Function, names: &[&str]) -> bool {
    names.contains(&call.name.to_string().to_ascii_lowercase().as_str())
}
