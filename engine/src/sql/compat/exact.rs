//! Compares numbers and times exactly as they are written.
//!
//! DataFusion first coerces both sides of an operator to one type, which can change the comparison:
//!
//! * `99999.99` is a DOUBLE, and gets other digits as a DECIMAL.
//! * A time is truncated to the unit of the column that it is compared with.
//! * A CAST is removed even if its type cannot hold every input.
//!
//! So this pass runs before DataFusion's and gives each constant the type of its column. It refuses what DataFusion
//! cannot answer correctly.

mod casts;
mod functions;
mod keys;
mod ranges;
mod scopes;
mod times;

use std::sync::Arc;

use arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, ExprSchema};
use datafusion::error::{DataFusionError, Result};
use datafusion::logical_expr::expr::{Between, Case, Cast, InList, TryCast};
use datafusion::logical_expr::expr_rewriter::{NamePreserver, coerce_plan_expr_for_schema};
use datafusion::logical_expr::simplify::SimplifyContext;
use datafusion::logical_expr::type_coercion::binary::BinaryTypeCoercer;
use datafusion::logical_expr::type_coercion::other::get_coerce_type_for_case_expression;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    BinaryExpr, Expr, ExprSchemable, Join, LogicalPlan, LogicalPlanBuilder, Operator, Subquery, Union, lit,
};
use datafusion::optimizer::analyzer::type_coercion::coerce_union_schema;
use datafusion::optimizer::simplify_expressions::ExprSimplifier;
use datafusion::scalar::ScalarValue;

pub(in crate::sql) use self::casts::NARROW_CAST;
use self::casts::{localized, narrowed, unseen};
use self::functions::pattern;
pub(in crate::sql) use self::times::unit;
use self::times::{Time, compared, finer, in_unit, is_span, parsed, span_beside};
use super::conversions::converted;
use super::earlier::branches::by_first_branch;
use super::scalar::with_nullable_subqueries;
use super::subquery::{refuse_condition, refuse_correlated, refuse_lateral, renamed, with_unknown_in};
use super::totals::{exists_by_total, has_harmless_totals, with_join_keys};
use crate::catalog::PlanVersion;
use crate::error::{Error, Invalid};
use crate::sql::budget::Budget;
use crate::sql::postgres::lower::{lowered_constant, lowered_node, unified_inputs};
use crate::sql::text::Number;
use crate::sql::tree::{PlanTree, Tree};
use crate::types::{ColumnType, widens};

/// Rewrites `plan` so that constants have the types of the columns that they are compared with. An expression of the
/// current time is a constant if `context` has that time.
pub(in crate::sql) fn exact(
    plan: LogicalPlan,
    context: SimplifyContext,
    version: PlanVersion,
    budget: &Budget,
) -> Result<LogicalPlan> {
    let simplifier = ExprSimplifier::new(context);
    let has_totals = has_harmless_totals(&plan, &simplifier)?;

    // Whether the types of columns may have changed so far.
    let mut is_other = false;
    let mut rewrite = |mut plan: LogicalPlan| {
        budget.check_time()?;
        if version.has_nullable_subqueries() {
            let nullable = with_nullable_subqueries(plan)?;
            is_other |= nullable.transformed;
            plan = nullable.data;
        }
        let plan = match plan {
            LogicalPlan::Union(mut union) => {
                is_other = true;
                if version.has_postgres_values() {
                    union.inputs = unified_inputs(union.inputs, &simplifier, version)?;
                }
                of_one_type(union)?
            }
            plan @ (LogicalPlan::Join(_) | LogicalPlan::Unnest(_)) if has_key(&plan) => {
                is_other = true;
                let inputs = plan.inputs().into_iter().cloned().map(without_key).collect::<Result<_>>()?;
                plan.with_new_exprs(plan.expressions(), inputs)?
            }
            // DataFusion may have no type for an expression until it is lowered.
            plan if is_other && !(version.has_postgres_values() && computes(&plan)) => plan.recompute_schema()?,
            plan => plan,
        };
        let plan = if version.has_postgres_values() {
            let is_outdated = is_other && computes(&plan);
            let lowered = lowered_node(plan, &simplifier, version, budget)?;
            is_other |= lowered.transformed;
            if is_outdated && !lowered.transformed { lowered.data.recompute_schema()? } else { lowered.data }
        } else {
            plan
        };
        let schema = merge_schema(&plan.inputs());
        match &plan {
            LogicalPlan::Filter(filter) => refuse_condition(filter)?,
            LogicalPlan::Subquery(lateral) => refuse_lateral(lateral)?,
            LogicalPlan::Join(join) => refuse_keys(join)?,
            _ => {}
        }
        let names = NamePreserver::new(&plan);
        let written = |expr: Expr| {
            let name = names.save(&expr);
            let listed = if version.keeps_lists() { Vec::new() } else { listed_again(&expr)? };
            let of = Sides { schema: &schema, simplifier: &simplifier, listed, version };
            let written = expr.transform_up(|expr| budget.check_time().and_then(|()| of.written(expr)))?;
            Ok(written.update_data(|expr| name.restore(expr)))
        };
        let is_filter = matches!(plan, LogicalPlan::Filter(_));
        let mut written = plan.rewrite_expressions(|expr| match expr {
            // A grouping set has no name, but its members do.
            Expr::GroupingSet(_) => expr.map_children(written),
            expr if is_filter => with_unknown_in(expr, &schema)?.transform_data(written),
            expr => written(expr),
        })?;
        if version.has_exact_keys() {
            written = written.transform_data(|node| keys::with_exact_keys(node, &schema))?;
        }
        is_other |= written.transformed && version.unifies_branches();
        if written.transformed { written.map_data(LogicalPlan::recompute_schema) } else { Ok(written) }
    };
    if version.unifies_branches() {
        let plan = scopes::transform_in_scope(plan, &mut Vec::new(), |plan| plan.schema().clone(), &mut rewrite)?.data;
        return if has_totals { with_join_keys(plan) } else { Ok(plan) };
    }
    let mut keep = |node| Ok(Transformed::no(node));
    let plan = scopes::transform_in_scope(plan, &mut Vec::new(), by_first_branch, &mut keep)?.data;
    plan.rewrite_nodes_up(rewrite).data()
}

fn computes(plan: &LogicalPlan) -> bool {
    use LogicalPlan::{Aggregate, Filter, Projection, Window};
    matches!(plan, Aggregate(_) | Filter(_) | Projection(_) | Window(_))
}

/// Whether an input has a unique key, for example from GROUP BY. DataFusion wrongly treats that as a key of the output
/// too.
fn has_key(plan: &LogicalPlan) -> bool {
    plan.inputs().iter().any(|input| !input.schema().functional_dependencies().is_empty())
}

/// The same rows without a known key.
fn without_key(input: LogicalPlan) -> Result<LogicalPlan> {
    // DataFusion recognizes LATERAL by these two nodes.
    let is_lateral = match &input {
        LogicalPlan::SubqueryAlias(of) => matches!(of.input.as_ref(), LogicalPlan::Subquery(_)),
        input => matches!(input, LogicalPlan::Subquery(_)),
    };
    let schema = input.schema().clone();
    let keys: Vec<usize> =
        schema.functional_dependencies().iter().flat_map(|of| of.source_indices.iter().copied()).collect();
    if keys.is_empty() || is_lateral {
        return Ok(input);
    }
    let columns = schema.iter().enumerate().map(|(at, (table, field))| {
        let column = Expr::Column(Column::new(table.cloned(), field.name()));
        match keys.contains(&at) {
            true => unseen(column, field.data_type().clone(), true).alias_qualified(table.cloned(), field.name()),
            false => column,
        }
    });
    LogicalPlanBuilder::from(input).project(columns)?.build()
}

/// Gives the inputs of a UNION their common types. Until its type coercion, DataFusion assumes the types of the first
/// input.
fn of_one_type(union: Union) -> Result<LogicalPlan> {
    let coerced = coerce_union_schema(&union.inputs)?;
    let types = |at: usize| union.inputs.iter().map(move |input| input.schema().field(at).data_type());
    let fields = coerced.iter().enumerate().map(|(at, (name, field))| {
        let is_apart = types(at).any(|one| types(at).any(|other| are_apart(one, other)));
        let field =
            if is_apart { Arc::new(field.as_ref().clone().with_data_type(DataType::Float64)) } else { field.clone() };
        (name.cloned(), field)
    });
    let schema = Arc::new(DFSchema::new_with_metadata(fields.collect(), coerced.metadata().clone())?);
    let is_done = |input: &LogicalPlan| {
        input.schema().fields().iter().zip(schema.fields()).all(|(is, due)| is.data_type() == due.data_type())
    };
    let coerced = |input: Arc<LogicalPlan>| match is_done(&input) {
        true => Ok(input),
        false => {
            coerce_plan_expr_for_schema(Arc::unwrap_or_clone(input), &schema).and_then(with_all_casts).map(Arc::new)
        }
    };
    let inputs = union.inputs.into_iter().map(coerced).collect::<Result<_>>()?;
    Ok(LogicalPlan::Union(Union { inputs, schema }))
}

/// Applies [`narrowed`] to the casts of `plan`.
pub(in crate::sql) fn with_all_casts(plan: LogicalPlan) -> Result<LogicalPlan> {
    let (schema, names) = (merge_schema(&plan.inputs()), NamePreserver::new(&plan));
    plan.rewrite_expressions(|expr| {
        let name = names.save(&expr);
        let narrowed = expr.transform_up(|expr| Ok(narrowed(expr, &schema)))?;
        Ok(narrowed.update_data(|expr| name.restore(expr)))
    })
    .data()
}

/// The expressions that `expr` tests against more than one list. DataFusion merges such lists, and loses the unknown
/// result for NULL. Only views up to plan version 9 need this. Later versions stop the simplifier from merging them.
fn listed_again(expr: &Expr) -> Result<Vec<Expr>> {
    let (mut listed, mut again) = (Vec::new(), Vec::new());
    lists(expr, &mut |of| if listed.contains(of) { &mut again } else { &mut listed }.push(of.clone()))?;
    Ok(again)
}

/// Calls `each` with the tested expression of every list in `expr`: `a IN (1, 2)`, or `a = 1 OR a = 2`, which
/// DataFusion turns into a list.
fn lists(expr: &Expr, each: &mut dyn FnMut(&Expr)) -> Result<()> {
    expr.apply(|expr| match expr {
        Expr::InList(InList { expr, .. }) => {
            each(expr);
            Ok(TreeNodeRecursion::Continue)
        }
        Expr::BinaryExpr(BinaryExpr { op: Operator::Or, .. }) => {
            let (mut cases, mut compared) = (Vec::new(), Vec::new());
            split(expr, true, &mut cases);
            for (case, _) in cases {
                match case {
                    Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) => {
                        compared
                            .extend([left.as_ref(), right].into_iter().filter(|side| matches!(side, Expr::Column(_))));
                    }
                    case => lists(case, each)?,
                }
            }
            let is_second = |at: usize| compared[..at].iter().filter(|of| **of == compared[at]).count() == 1;
            (0..compared.len()).filter(|at| is_second(*at)).for_each(|at| each(compared[at]));
            Ok(TreeNodeRecursion::Jump)
        }
        _ => Ok(TreeNodeRecursion::Continue),
    })
    .map(drop)
}

/// Folds the parts of the constant `expr` that DataFusion would compute wrongly.
pub(in crate::sql) fn folded(expr: Expr, simplifier: &ExprSimplifier) -> Result<Expr> {
    let schema = DFSchema::empty();
    let of = Sides { schema: &schema, simplifier, listed: Vec::new(), version: PlanVersion::CURRENT };
    lowered_constant(expr, simplifier)?
        .transform_up(|expr| match expr {
            Expr::BinaryExpr(binary) => of.computed(binary),
            Expr::ScalarFunction(call) => of.function(call),
            expr => Ok(converted(expr, &schema)),
        })
        .data()
}

/// Splits a conjunction into its conditions, each with whether it is negated.
pub(super) fn split<'a>(expr: &'a Expr, is_negated: bool, all: &mut Vec<(&'a Expr, bool)>) {
    match expr {
        Expr::Not(inner) => split(inner, !is_negated, all),
        Expr::BinaryExpr(BinaryExpr { left, op, right })
            if *op == if is_negated { Operator::Or } else { Operator::And } =>
        {
            split(left, is_negated, all);
            split(right, is_negated, all);
        }
        expr => all.push((expr, is_negated)),
    }
}

/// The context for finding the types and constant values of operands.
struct Sides<'a> {
    schema: &'a dyn ExprSchema,
    simplifier: &'a ExprSimplifier,
    /// See [`listed_again`].
    listed: Vec<Expr>,
    version: PlanVersion,
}

impl Sides<'_> {
    fn written(&self, expr: Expr) -> Result<Transformed<Expr>> {
        if let Some(decided) = exists_by_total(&expr) {
            return Ok(Transformed::yes(decided));
        }
        refuse_correlated(&expr)?;
        match expr {
            Expr::BinaryExpr(binary) => {
                let is_listed = |side: &&Expr| binary.op == Operator::Eq && self.listed.contains(side);
                let listed = [binary.left.as_ref(), &binary.right].into_iter().find(is_listed).map(unless_null);
                let written = self.binary(binary)?;
                Ok(listed.into_iter().fold(written, |written, listed| Transformed::yes(written.data.and(listed))))
            }
            // The order of a stored view's joins depends on this form.
            Expr::Negative(of) if of.get_type(self.schema).is_ok_and(|of| of.is_signed_integer()) => {
                let zero = Box::new(lit(ScalarValue::new_zero(&of.get_type(self.schema)?)?));
                let opposite = self.computed(BinaryExpr { left: zero, op: Operator::Minus, right: of })?;
                Ok(Transformed::yes(opposite.data))
            }
            Expr::WindowFunction(call) => ranges::with_exact_offsets(call, self.schema),
            Expr::SetComparison(mut comparison) => {
                self.compare_doubles(&mut comparison.expr, &mut comparison.subquery)?;
                comparison.subquery.subquery = Arc::new(renamed(&comparison)?);
                Ok(Transformed::yes(Expr::SetComparison(comparison)))
            }
            Expr::InSubquery(mut of) => {
                let is_other = self.compare_doubles(&mut of.expr, &mut of.subquery)?;
                Ok(Transformed::new_transformed(Expr::InSubquery(of), is_other))
            }
            Expr::Case(case) => self.case(case),
            Expr::ScalarFunction(call) => self.function(call),
            Expr::AggregateFunction(call) => self.aggregate(call),
            // Protect every cast, because a comparison may reach it through a column alias.
            Expr::Cast(_) | Expr::TryCast(_) if self.version.casts_like_insert() => {
                let cast = if self.version.converts_time_zones() {
                    localized(expr, self.schema)
                } else {
                    Transformed::no(expr)
                };
                cast.transform_data(|cast| Ok(converted(cast, self.schema)))?
                    .transform_data(|cast| Ok(narrowed(cast, self.schema)))
            }
            Expr::Cast(_) | Expr::TryCast(_) => Ok(narrowed(expr, self.schema)),
            Expr::Between(Between { expr, negated, low, high })
                if self.type_of(&expr).is_some_and(|of| is_span(&of))
                    || self.is_mixed(&expr, &low)
                    || self.is_mixed(&expr, &high) =>
            {
                refuse_chance(&expr)?;
                let least = BinaryExpr { left: expr.clone(), op: Operator::GtEq, right: low };
                let most = BinaryExpr { left: expr, op: Operator::LtEq, right: high };
                let both = self.binary(least)?.data.and(self.binary(most)?.data);
                Ok(Transformed::yes(if negated { Expr::Not(Box::new(both)) } else { both }))
            }
            Expr::Between(Between { expr, negated, low, high }) => {
                let Some(of) = self.type_of(&expr) else {
                    return Ok(Transformed::no(Expr::Between(Between { expr, negated, low, high })));
                };
                self.refuse_day_numbers(&of, [low.as_ref(), high.as_ref()])?;
                // Round the lower bound up and the upper bound down to the column's unit.
                let low = self.beside(&of, *low, |Time { floor, is_whole }| floor.saturating_add(i64::from(!is_whole)));
                let high = self.beside(&of, *high, |time| time.floor);
                let (low, high) = (Box::new(low), Box::new(high));
                Ok(Transformed::yes(Expr::Between(Between { expr, negated, low, high })))
            }
            Expr::InList(InList { expr, list, negated }) if list.iter().any(|one| self.stands_alone(one, &expr)) => {
                refuse_chance(&expr)?;
                // DataFusion would replace two such lists with their intersection.
                let (rows, constants): (Vec<Expr>, Vec<Expr>) =
                    list.into_iter().partition(|one| self.stands_alone(one, &expr));
                let same = |right: Expr| {
                    let (left, right) = (expr.clone(), Box::new(right));
                    Ok(self.binary(BinaryExpr { left, op: Operator::Eq, right })?.data)
                };
                let mut found = rows.into_iter().map(same).collect::<Result<Vec<_>>>()?;
                if !constants.is_empty() {
                    found.push(self.written(Expr::InList(InList { expr, list: constants, negated: false }))?.data);
                }
                // Build a balanced tree. One as deep as the list is long would overflow the stack.
                while found.len() > 1 {
                    let pair = |pair: &[Expr]| pair.iter().cloned().reduce(Expr::or).expect("no chunk is empty");
                    found = found.chunks(2).map(pair).collect();
                }
                let found = found.pop().expect("something stands alone");
                Ok(Transformed::yes(if negated { Expr::Not(Box::new(found)) } else { found }))
            }
            Expr::InList(InList { expr, list, negated }) => {
                let Some(of) = self.type_of(&expr) else {
                    return Ok(Transformed::no(Expr::InList(InList { expr, list, negated })));
                };
                self.refuse_day_numbers(&of, &list)?;
                // A time between two steps of the column's unit matches no row.
                let is_none =
                    |one: &Expr| unit(&of).is_some() && self.time(&of, one).is_some_and(|time| !time.is_whole);
                let list: Vec<Expr> = list.into_iter().filter(|one| !is_none(one)).collect();
                if list.is_empty() {
                    return Ok(Transformed::yes(unequal(*expr, negated)));
                }
                let (unknown, list): (Vec<Expr>, Vec<Expr>) =
                    list.into_iter().partition(|one| matches!(one, Expr::Literal(value, _) if value.is_null()));
                let list: Vec<Expr> = list.into_iter().map(|one| self.beside(&of, one, |time| time.floor)).collect();
                let null = || lit(ScalarValue::Boolean(None));
                let is_there = self.listed.contains(&expr).then(|| unless_null(&expr));
                let mut found = match list.is_empty() {
                    true => null(),
                    false => Expr::InList(InList { expr, list: self.with_both_zeros(list, &of), negated }),
                };
                if !unknown.is_empty() {
                    found = if negated { found.and(null()) } else { found.or(null()) };
                }
                Ok(Transformed::yes(is_there.into_iter().fold(found, Expr::and)))
            }
            expr => Ok(Transformed::no(expr)),
        }
    }

    fn binary(&self, BinaryExpr { left, op, right }: BinaryExpr) -> Result<Transformed<Expr>> {
        let same = |left, op, right| Ok(Transformed::no(Expr::BinaryExpr(BinaryExpr { left, op, right })));
        if matches!(op, Operator::Plus | Operator::Minus | Operator::Multiply) {
            return self.computed(BinaryExpr { left, op, right });
        }
        if let (Expr::Literal(value, _), Expr::Literal(..)) = (left.as_ref(), right.as_ref())
            && !is_span(&value.data_type())
        {
            return same(left, op, right);
        }
        use Operator::{
            Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, NotEq, RegexIMatch, RegexMatch, RegexNotIMatch,
            RegexNotMatch,
        };
        if matches!(op, RegexMatch | RegexIMatch | RegexNotMatch | RegexNotIMatch)
            && let Some(pattern) = pattern(&right)
        {
            return Ok(Transformed::yes(Expr::BinaryExpr(BinaryExpr { left, op, right: Box::new(pattern) })));
        }
        // DataFusion simplifies `d % 1` to a 0 of the wrong type.
        if let (Operator::Modulo, Some(of @ DataType::Decimal128(..))) = (op, self.type_of(&left)) {
            let left = Box::new(unseen(*left, of, true));
            return Ok(Transformed::yes(Expr::BinaryExpr(BinaryExpr { left, op, right })));
        }
        let is_distinct = matches!(op, IsDistinctFrom | IsNotDistinctFrom);
        let Some(swapped) = op.swap().filter(|_| is_distinct || matches!(op, Eq | NotEq | Lt | LtEq | Gt | GtEq))
        else {
            return same(left, op, right);
        };
        let (Some(of_left), Some(of_right)) = (self.type_of(&left), self.type_of(&right)) else {
            return same(left, op, right);
        };
        refuse_day_number(&of_left, &of_right)?;
        if is_span(&of_left) || is_span(&of_right) {
            let folded = |side: Expr, of: &DataType| match of {
                DataType::Interval(_) => self.constant(&side).map_or(side, lit),
                _ => side,
            };
            let left = span_beside(&of_right, folded(*left, &of_left));
            let right = span_beside(&of_left, folded(*right, &of_right));
            if [&left, &right]
                .into_iter()
                .any(|side| self.type_of(side).is_none_or(|of| !matches!(of, DataType::Duration(_))))
            {
                let instead = "compare timestamps: at < now() - INTERVAL '30 days'; a difference of timestamps can be compared only with days or smaller units";
                return Err(unsupported("this comparison with an INTERVAL", instead));
            }
            return Ok(Transformed::yes(Expr::BinaryExpr(BinaryExpr {
                left: Box::new(left),
                op,
                right: Box::new(right),
            })));
        }
        if op == IsNotDistinctFrom && [&left, &right].iter().all(|side| reads_rows(side) && !side.is_volatile()) {
            // As a join condition it would make the other conditions match NULLs too. Two comparisons that are never
            // NULL avoid that.
            let is_null = |side: &Expr| Box::new(side.clone().is_null());
            let are_alike = Expr::BinaryExpr(BinaryExpr { left: is_null(&left), op: Eq, right: is_null(&right) });
            let filled = |side: Box<Expr>, of: &DataType| -> Result<Box<Expr>> {
                let when_then_expr = vec![(is_null(&side), Box::new(lit(ScalarValue::new_default(of)?)))];
                Ok(Box::new(Expr::Case(Case { expr: None, when_then_expr, else_expr: Some(side) })))
            };
            let (left, right) = (filled(left, &of_left)?, filled(right, &of_right)?);
            let are_equal = self.binary(BinaryExpr { left, op: Eq, right })?.data;
            return Ok(Transformed::yes(are_alike.and(are_equal)));
        }
        // DataFusion groups the rows of a subquery by the column, and not by the result of its CAST.
        let is_correlated = op == Eq && (left.contains_outer() || right.contains_outer());
        let (left, right) = match is_correlated {
            true => (Box::new(self.whole_cast(*left)), Box::new(self.whole_cast(*right))),
            false => (left, right),
        };
        if self.is_mixed(&left, &right) {
            let (left, right) = (Box::new(as_double(*left)), Box::new(as_double(*right)));
            return Ok(Transformed::yes(Expr::BinaryExpr(BinaryExpr { left, op, right })));
        }
        if let Some(right) = self.decimal_beside(&of_left, &right) {
            return Ok(Transformed::yes(Expr::BinaryExpr(BinaryExpr { left, op, right: Box::new(right) })));
        }
        if let Some(left) = self.decimal_beside(&of_right, &left) {
            return Ok(Transformed::yes(Expr::BinaryExpr(BinaryExpr { left: Box::new(left), op, right })));
        }
        if let Some(time) = self.time(&of_left, &right) {
            return Ok(Transformed::yes(compared(*left, &of_left, op, time)));
        }
        if let Some(time) = self.time(&of_right, &left) {
            return Ok(Transformed::yes(compared(*right, &of_right, swapped, time)));
        }
        // DataFusion would convert both to nanoseconds, whose range is too small.
        let as_time = |side: Box<Expr>, of: &DataType, other: &DataType| match (of, other) {
            (DataType::Date32, DataType::Timestamp(..)) => Box::new(Expr::Cast(Cast::new(side, other.clone()))),
            _ => side,
        };
        let is_mixed = (of_left == DataType::Date32) != (of_right == DataType::Date32);
        let (left, right) = (as_time(left, &of_left, &of_right), as_time(right, &of_right, &of_left));
        Ok(Transformed::new_transformed(Expr::BinaryExpr(BinaryExpr { left, op, right }), is_mixed || is_correlated))
    }

    fn refuse_day_numbers<'a>(&self, of: &DataType, others: impl IntoIterator<Item = &'a Expr>) -> Result<()> {
        others.into_iter().filter_map(|other| self.type_of(other)).try_for_each(|other| refuse_day_number(of, &other))
    }

    /// A sum, a difference or a product.
    fn computed(&self, BinaryExpr { left, op, right }: BinaryExpr) -> Result<Transformed<Expr>> {
        let is_sum = matches!(op, Operator::Plus | Operator::Minus);
        if !is_sum && op != Operator::Multiply {
            return Ok(Transformed::no(Expr::BinaryExpr(BinaryExpr { left, op, right })));
        }
        let (a, b) = (self.constant(&left), self.constant(&right));
        if let (Some(a), Some(b)) = (&a, &b)
            && let Some(value) = whole(a, op, b)?
        {
            return Ok(Transformed::yes(lit(value)));
        }
        let exact = match (b, self.type_of(&left)) {
            (Some(interval), Some(of)) if is_sum => finer(&of, &left, &interval),
            _ => None,
        };
        let is_finer = exact.is_some();
        let left = exact.map_or(left, Box::new);
        Ok(Transformed::new_transformed(Expr::BinaryExpr(BinaryExpr { left, op, right }), is_finer))
    }

    /// Hides `expr` from DataFusion's optimizer if it is a CAST that maps several values to one.
    fn whole_cast(&self, expr: Expr) -> Expr {
        let (of, to, may_fail) = match &expr {
            Expr::Cast(Cast { expr, field }) => (expr, field.data_type(), true),
            Expr::TryCast(TryCast { expr, field }) => (expr, field.data_type(), false),
            _ => return expr,
        };
        let types =
            of.get_type(self.schema).ok().and_then(|of| ColumnType::from_arrow(&of).zip(ColumnType::from_arrow(to)));
        match types.is_some_and(|(of, to)| widens(of, to)) || !reads_rows(of) {
            true => expr,
            false => unseen(of.as_ref().clone(), to.clone(), may_fail),
        }
    }

    fn constant(&self, expr: &Expr) -> Option<ScalarValue> {
        constant(expr, self.simplifier)
    }

    /// Whether the two must be compared as DOUBLEs, see [`are_apart`]. That is unnecessary for a constant that fits the
    /// other side's type.
    fn is_mixed(&self, left: &Expr, right: &Expr) -> bool {
        let (Some(of_left), Some(of_right)) = (self.type_of(left), self.type_of(right)) else { return false };
        let (float, other, of_other) =
            if of_left.is_floating() { (left, right, of_right.clone()) } else { (right, left, of_left.clone()) };
        let is_constant_fine = || match of_other {
            DataType::Decimal128(..) => !reads_rows(float),
            _ => is_whole_float(other),
        };
        are_apart(&of_left, &of_right) && !is_constant_fine()
    }

    /// Whether the list item `one` needs its own comparison with `of`.
    fn stands_alone(&self, one: &Expr, of: &Expr) -> bool {
        reads_rows(one) || self.is_mixed(of, one)
    }

    /// Casts both sides to DOUBLE if they must be compared that way.
    fn compare_doubles(&self, expr: &mut Box<Expr>, rows: &mut Subquery) -> Result<bool> {
        let (Some(own), Some(column)) = (self.type_of(expr), rows.subquery.schema().columns().into_iter().next())
        else {
            return Ok(false);
        };
        if !are_apart(&own, rows.subquery.schema().field(0).data_type()) {
            return Ok(false);
        }
        **expr = as_double(std::mem::take(expr.as_mut()));
        let name = column.name.clone();
        let plan = LogicalPlanBuilder::from(rows.subquery.clone());
        *rows = rows.with_plan(Arc::new(plan.project([as_double(Expr::Column(column)).alias(name)])?.build()?));
        Ok(true)
    }

    /// Treats `CASE a WHEN b` as the comparison `a = b`, and gives the branches one type.
    fn case(&self, Case { expr, mut when_then_expr, mut else_expr }: Case) -> Result<Transformed<Expr>> {
        let has_else = else_expr.is_some();
        let values = when_then_expr.iter_mut().map(|(_, then)| then.as_mut()).chain(else_expr.as_deref_mut());
        let mut values: Vec<&mut Expr> = values.collect();
        let mut is_other = self.make_alike(values.iter_mut().map(|value| &mut **value).collect())?;
        if self.version.unifies_branches() {
            is_other |= self.coerce_branches(values, has_else)?;
        }
        let is_compared = |of: &Expr| {
            let is_odd =
                |of: DataType| unit(&of).is_some() || of.is_floating() || matches!(of, DataType::Decimal128(..));
            self.type_of(of).is_some_and(is_odd) && !of.is_volatile()
        };
        let Some(of) = expr.as_ref().filter(|of| is_compared(of)) else {
            return Ok(Transformed::new_transformed(Expr::Case(Case { expr, when_then_expr, else_expr }), is_other));
        };
        for (when, _) in &mut when_then_expr {
            let (left, right) = (of.clone(), Box::new(std::mem::take(when.as_mut())));
            **when = self.binary(BinaryExpr { left, op: Operator::Eq, right })?.data;
        }
        Ok(Transformed::yes(Expr::Case(Case { expr: None, when_then_expr, else_expr })))
    }

    /// Adds the casts that type coercion would. Until then, DataFusion gives a CASE the type of its first branch.
    fn coerce_branches(&self, branches: Vec<&mut Expr>, has_else: bool) -> Result<bool> {
        let types = branches.iter().map(|branch| branch.get_type(self.schema)).collect::<Result<Vec<_>>>()?;
        let (thens, otherwise) = types.split_at(types.len() - usize::from(has_else));
        let Some(common) = get_coerce_type_for_case_expression(thens, otherwise.first()) else { return Ok(false) };
        let mut is_other = false;
        for (branch, of) in branches.into_iter().zip(types) {
            if of != common && of != DataType::Null {
                *branch = Expr::Cast(Cast::new(Box::new(std::mem::take(branch)), common.clone()));
                is_other = true;
            }
        }
        Ok(is_other)
    }

    /// None: DataFusion's type coercion may still change the type.
    fn type_of(&self, expr: &Expr) -> Option<DataType> {
        let branches = |case: &Case| {
            let thens = case.when_then_expr.iter().map(|(_, then)| then);
            let types = thens.chain(&case.else_expr).map(|branch| branch.get_type(self.schema).ok());
            types.filter(|of| *of != Some(DataType::Null)).collect::<Vec<_>>()
        };
        let is_open = |expr: &Expr| match expr {
            Expr::Case(case) => branches(case).windows(2).any(|two| two[0] != two[1]),
            _ => false,
        };
        if expr.exists(|expr| Ok(is_open(expr))).unwrap_or(true) {
            return None;
        }
        expr.get_type(self.schema).ok()
    }

    /// Adds both 0.0 and -0.0 to a list that has either, because DataFusion's IN distinguishes them.
    fn with_both_zeros(&self, mut list: Vec<Expr>, of: &DataType) -> Vec<Expr> {
        let zeros = match of {
            DataType::Float64 => [lit(0.0_f64), lit(-0.0_f64)],
            DataType::Float32 => [lit(0.0_f32), lit(-0.0_f32)],
            _ => return list,
        };
        let known = list.iter().filter(|one| self.version.has_postgres_values() || one.as_literal().is_some());
        let mut numbers = known.filter_map(|one| self.constant(one)?.cast_to(&DataType::Float64).ok());
        if numbers.any(|number| matches!(number, ScalarValue::Float64(Some(number)) if number == 0.0)) {
            list.extend(zeros);
        }
        list
    }

    /// Converts a constant to the type `of`. Returns any other expression unchanged.
    fn beside(&self, of: &DataType, expr: Expr, place: impl Fn(Time) -> i64) -> Expr {
        match (self.decimal_beside(of, &expr), self.time(of, &expr)) {
            (Some(decimal), _) => decimal,
            (None, Some(time)) => lit(in_unit(of, place(time))),
            (None, None) => expr,
        }
    }

    /// Converts a DOUBLE or string literal that is compared with a DECIMAL to a DECIMAL with the written digits.
    fn decimal_beside(&self, of: &DataType, expr: &Expr) -> Option<Expr> {
        let number = match expr {
            _ if !matches!(of, DataType::Decimal128(..)) => None,
            // The shortest digits that identify the DOUBLE.
            Expr::Literal(ScalarValue::Float64(Some(value)), _) => Number::parse(&value.to_string()),
            Expr::Literal(ScalarValue::Utf8(Some(text)), _) => Number::parse(text),
            // A literal with more digits than a DOUBLE, see `literals`.
            Expr::Cast(cast) if *cast.field.data_type() == DataType::Float64 && self.version.keeps_all_digits() => {
                Number::parse(cast.expr.as_literal()?.try_as_str()??)
            }
            _ => None,
        };
        number?.scalar().map(lit)
    }

    /// The constant time `expr`, in the unit of `of`. None if `expr` is not constant or `of` is not a time type.
    fn time(&self, of: &DataType, expr: &Expr) -> Option<Time> {
        let unit = unit(of)?;
        let text = |expr: &Expr| match expr {
            Expr::Literal(ScalarValue::Utf8(Some(text)), _) => Some(text.clone()),
            _ => None,
        };
        let nanoseconds = match expr {
            // `TIMESTAMP '..'`. It may be outside the range of nanoseconds.
            Expr::Cast(Cast { expr, field })
                if *field.data_type() == DataType::Timestamp(TimeUnit::Nanosecond, None) =>
            {
                text(expr).and_then(|text| parsed(&text))
            }
            // A string that is compared with a DATE is a date.
            expr if *of != DataType::Date32 => text(expr).and_then(|text| parsed(&text)),
            _ => None,
        };
        let nanoseconds = nanoseconds.or_else(|| self.moment(expr))?;
        let floor = nanoseconds.div_euclid(unit);
        Some(match i64::try_from(floor) {
            Ok(floor) => Time { floor, is_whole: nanoseconds.rem_euclid(unit) == 0 },
            // The time is before or after every time of the column.
            Err(_) => Time { floor: if floor < 0 { i64::MIN } else { i64::MAX }, is_whole: false },
        })
    }

    /// The nanoseconds since 1970 of a DATE, of `now()`, or of a constant expression over them.
    fn moment(&self, expr: &Expr) -> Option<i128> {
        let is_time = |of: &DataType| match of {
            DataType::Date32 => true,
            DataType::Timestamp(_, zone) => zone.as_deref().is_none_or(|zone| ["+00:00", "UTC", "Z"].contains(&zone)),
            _ => false,
        };
        self.type_of(expr).filter(is_time)?;
        let (count, unit) = match &self.constant(expr)? {
            ScalarValue::Date32(Some(days)) => (i64::from(*days), 86_400_000_000_000),
            ScalarValue::TimestampSecond(Some(count), _) => (*count, 1_000_000_000),
            ScalarValue::TimestampMillisecond(Some(count), _) => (*count, 1_000_000),
            ScalarValue::TimestampMicrosecond(Some(count), _) => (*count, 1_000),
            ScalarValue::TimestampNanosecond(Some(count), _) => (*count, 1),
            _ => return None,
        };
        Some(i128::from(count) * unit)
    }
}

/// The value of `expr`, if it is a constant.
pub(in crate::sql) fn constant(expr: &Expr, simplifier: &ExprSimplifier) -> Option<ScalarValue> {
    if let Expr::Literal(value, _) = expr {
        return Some(value.clone());
    }
    if reads_rows(expr) || expr.is_volatile() {
        return None;
    }
    let schema = Arc::new(DFSchema::empty());
    let folded = simplifier.coerce(expr.clone(), &schema).and_then(|expr| simplifier.simplify(expr));
    match folded {
        Ok(Expr::Literal(value, _)) => Some(value),
        _ => None,
    }
}

/// Whether DataFusion's common type for the two loses values. It coerces DOUBLE and DECIMAL to DECIMAL, and an integer
/// and REAL to REAL.
fn are_apart(one: &DataType, other: &DataType) -> bool {
    use DataType::{Decimal128, Float32, Int32, Int64, UInt32, UInt64};
    let apart = |one: &DataType, other: &DataType| match one {
        Decimal128(..) => other.is_floating(),
        one => matches!(one, Int32 | Int64 | UInt32 | UInt64) && *other == Float32,
    };
    apart(one, other) || apart(other, one)
}

/// Whether `expr` is an integer that a REAL represents exactly.
fn is_whole_float(expr: &Expr) -> bool {
    let Expr::Literal(value, _) = expr else { return false };
    let again = value.cast_to(&DataType::Float32).and_then(|float| float.cast_to(&value.data_type()));
    again.is_ok_and(|again| again == *value)
}

fn as_double(expr: Expr) -> Expr {
    Expr::Cast(Cast::new(Box::new(expr), DataType::Float64))
}

/// The columns of USING, EXCEPT and INTERSECT are compared without an operator.
fn refuse_keys(join: &Join) -> Result<()> {
    let type_of = |expr: &Expr, input: &LogicalPlan| expr.get_type(input.schema());
    for (left, right) in &join.on {
        if are_apart(&type_of(left, &join.left)?, &type_of(right, &join.right)?) {
            let what = "USING, EXCEPT or INTERSECT of a DOUBLE or REAL and another number";
            return Err(unsupported(what, "CAST one of them, or write ON"));
        }
    }
    Ok(())
}

/// Refuses a volatile expression, because the rewrite evaluates it several times.
fn refuse_chance(expr: &Expr) -> Result<()> {
    match expr.is_volatile() {
        true => Err(unsupported(
            &format!("IN or BETWEEN of {}", crate::sql::as_written(expr).human_display()),
            "compute it in a subquery",
        )),
        false => Ok(()),
    }
}

pub(in crate::sql) fn unsupported(construct: &str, instead: &str) -> DataFusionError {
    refused(Invalid::Unsupported, format!("{construct} is not supported; {instead}"))
}

/// The result of comparing `expr` with a value that it never has: false (true if `negated`), or unknown where `expr` is
/// NULL.
fn unequal(expr: Expr, negated: bool) -> Expr {
    let unknown = || lit(ScalarValue::Boolean(None));
    match negated {
        false => expr.is_null().and(unknown()),
        true => expr.is_not_null().or(unknown()),
    }
}

/// True, and unknown where `expr` is NULL.
fn unless_null(expr: &Expr) -> Expr {
    expr.clone().is_not_null().or(lit(ScalarValue::Boolean(None)))
}

/// Whether the value of `expr` may differ between rows.
pub(super) fn reads_rows(expr: &Expr) -> bool {
    let is_subquery = |expr: &Expr| Ok(matches!(expr, Expr::ScalarSubquery(_)));
    !expr.column_refs().is_empty() || expr.contains_outer() || expr.exists(is_subquery).unwrap_or(true)
}

/// Computes `a op b` for integers, and fails where DataFusion would wrap. None: the operands are not integers.
fn whole(a: &ScalarValue, op: Operator, b: &ScalarValue) -> Result<Option<ScalarValue>> {
    let of = BinaryTypeCoercer::new(&a.data_type(), &op, &b.data_type()).get_result_type();
    let Some(of) = of.ok().filter(DataType::is_integer) else { return Ok(None) };
    let digits = |value: &ScalarValue| match value.cast_to(&DataType::Decimal128(38, 0)) {
        Ok(ScalarValue::Decimal128(digits, ..)) => digits,
        _ => None,
    };
    let (Some(left), Some(right)) = (digits(a), digits(b)) else { return Ok(None) };
    let value = match op {
        Operator::Plus => left.checked_add(right),
        Operator::Minus => left.checked_sub(right),
        _ => left.checked_mul(right),
    };
    let value = value.and_then(|value| ScalarValue::Decimal128(Some(value), 38, 0).cast_to(&of).ok());
    match value {
        Some(value) => Ok(Some(value)),
        None => Err(refused(Invalid::OutOfRange, format!("Overflow happened on: {a} {op} {b}"))),
    }
}

/// Refuses a number that is compared with a DATE. It is usually a date without quotes: `2013-01-31` is 1981.
fn refuse_day_number(one: &DataType, other: &DataType) -> Result<()> {
    let is_number = |one: &DataType, other: &DataType| *one == DataType::Date32 && other.is_numeric();
    match is_number(one, other) || is_number(other, one) {
        true => Err(refused(
            Invalid::WrongType,
            "a DATE is compared with a number; write it in quotes: '2013-01-31'".into(),
        )),
        false => Ok(()),
    }
}

pub(in crate::sql) fn refused(code: Invalid, message: String) -> DataFusionError {
    DataFusionError::External(Box::new(Error::invalid(code, message)))
}
