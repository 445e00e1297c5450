//! The grand total of a ROLLUP, a CUBE or GROUPING SETS in a correlated subquery.
//!
//! For an outer row without matches, such a subquery still has its total. DataFusion makes the subquery a join, which
//! loses that row. The lost row is a constant: counts are 0, and all else is NULL. So it is computed here, and a query
//! is refused only if that row could change its result.
//!
//! So a total is allowed in these cases:
//!
//! * HAVING would remove the lost row.
//! * The lost row is NULL, and the subquery follows IN or LEFT JOIN LATERAL.
//! * The subquery follows EXISTS, has no DISTINCT, and ends with that GROUP BY.
//!
//! DataFusion makes no join of a subquery with an empty grouping set. So the join's keys are added to each set here.

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, JoinType};
use datafusion::error::Result;
use datafusion::logical_expr::expr::{Exists, InSubquery, SetComparison, SetQuantifier};
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{
    Aggregate, BinaryExpr, Cast, Distinct, Expr, GroupingSet, Join, LogicalPlan, Operator, Subquery, binary_expr, lit,
};
use datafusion::optimizer::simplify_expressions::ExprSimplifier;
use datafusion::scalar::ScalarValue;

use super::exact::unsupported;
use super::parts::has_node;
use crate::sql::tree::{PlanTree, Tree};

/// Folds `expr` to a constant if it is EXISTS of a correlated aggregate with a grand total. Such a subquery always has a
/// row. It stays in the expression until the optimizer removes it, so that the plan still scans its tables.
pub(super) fn exists_by_total(expr: &Expr) -> Option<Expr> {
    let Expr::Exists(Exists { subquery, negated }) = expr else { return None };
    let mut rows = subquery.subquery.as_ref();
    while let LogicalPlan::Projection(projection) = rows {
        rows = &projection.input;
    }
    if lost_totals(rows) == 0 {
        return None;
    }
    Some(if *negated { lit(false).and(expr.clone()) } else { lit(true).or(expr.clone()) })
}

/// Whether `plan` loses a total. Refuses it if that could change its result.
pub(super) fn has_harmless_totals(plan: &LogicalPlan, simplifier: &ExprSimplifier) -> Result<bool> {
    let has_totals = has_node(plan, &|node| Ok(lost_totals(node) > 0))?;
    if !has_totals || Totals(simplifier).are_harmless(plan, None)? {
        return Ok(has_totals);
    }
    let what = "the total of ROLLUP, CUBE or GROUPING SETS in a subquery that names outer columns";
    Err(unsupported(what, "compute the total in a subquery of its own, without GROUP BY"))
}

/// Adds the columns that equal outer ones to each grouping set of the aggregates that lose a total.
pub(super) fn with_join_keys(plan: LogicalPlan) -> Result<LogicalPlan> {
    plan.rewrite_nodes_up(|node| {
        let loses_total = lost_totals(&node) > 0;
        let node = match node {
            LogicalPlan::Aggregate(of) if loses_total => {
                let mut groups = of.group_expr;
                groups.extend(join_keys(&of.input).unwrap_or_default());
                LogicalPlan::Aggregate(Aggregate::try_new(of.input, groups, of.aggr_expr)?)
            }
            node @ LogicalPlan::Window(_) => node.recompute_schema()?,
            node => node,
        };
        Ok(Transformed::yes(node))
    })
    .data()
}

/// The columns that the WHERE of `rows` equates with outer ones. None: it also compares them in another way.
///
/// A deeper condition does not count. Its column may only be a namesake, or its outer column that of a LATERAL in `rows`.
fn join_keys(rows: &LogicalPlan) -> Option<Vec<Expr>> {
    let LogicalPlan::Filter(filter) = rows else { return None };
    let key = |inner: &Expr, outer: &Expr| {
        let inner = if let Expr::Cast(Cast { expr, .. }) = inner { expr.as_ref() } else { inner };
        (matches!(inner, Expr::Column(_)) && outer.column_refs().is_empty()).then(|| inner.clone())
    };
    let links = split_conjunction(&filter.predicate).into_iter();
    let keys = links.filter(|link| link.contains_outer() && !link.column_refs().is_empty()).map(|link| match link {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) => key(left, right).or_else(|| key(right, left)),
        _ => None,
    });
    keys.collect()
}

/// The number of empty grouping sets, if `plan` aggregates correlated rows.
fn lost_totals(plan: &LogicalPlan) -> usize {
    let LogicalPlan::Aggregate(aggregate) = plan else { return 0 };
    let totals = match &aggregate.group_expr[..] {
        [Expr::GroupingSet(GroupingSet::GroupingSets(sets))] => sets.iter().filter(|set| set.is_empty()).count(),
        [Expr::GroupingSet(GroupingSet::Rollup(_) | GroupingSet::Cube(_))] => 1,
        _ => return 0,
    };
    if aggregate.input.all_out_ref_exprs().is_empty() { 0 } else { totals }
}

/// The columns in the grouping sets of `plan`, if it loses a total.
fn keys(plan: &LogicalPlan) -> Vec<&Column> {
    match plan {
        LogicalPlan::Aggregate(of) if lost_totals(plan) > 0 => {
            of.group_expr.iter().flat_map(Expr::column_refs).collect()
        }
        _ => Vec::new(),
    }
}

/// Whether `plan` reads a key of grouping sets that is also compared with an outer column. The join puts such a key into
/// every set, so it is never NULL.
fn reads_linked_key(plan: &LogicalPlan) -> Result<bool> {
    let mut read = plan.expressions();
    if lost_totals(plan) > 0 {
        read.retain(
            |call| matches!(call.clone().unalias(), Expr::AggregateFunction(call) if call.func.name() == "grouping"),
        );
    }
    let has = |expr: &Expr, key: &Column| expr.column_refs().iter().any(|column| column.name == key.name);
    plan.exists(|node| {
        for key in keys(node).into_iter().filter(|key| read.iter().any(|expr| has(expr, key))) {
            let links = |condition: &Expr| {
                split_conjunction(condition).into_iter().any(|it| it.contains_outer() && has(it, key))
            };
            if node.exists(|below| Ok(below.expressions().iter().any(links)))? {
                return Ok(true);
            }
        }
        Ok(false)
    })
}

/// What a part of a subquery loses.
enum Lost {
    Nothing,
    /// At most this one row. Its values may name outer columns.
    Row(Vec<Expr>),
    Unknown,
}

struct Totals<'a>(&'a ExprSimplifier);

impl Totals<'_> {
    /// `filter` is the condition directly above `plan`.
    fn are_harmless(&self, plan: &LogicalPlan, filter: Option<&Expr>) -> Result<bool> {
        let mut is_harmless = match plan {
            LogicalPlan::Join(join) => self.in_join(join, filter)?,
            _ => true,
        };
        let decisive = matches!(plan, LogicalPlan::Filter(_) | LogicalPlan::Join(_)).then_some(true);
        plan.each_expression(|expr| {
            is_harmless &= self.in_expression(expr, decisive)?;
            Ok(TreeNodeRecursion::Continue)
        })?;
        plan.each_subquery(|subquery| {
            is_harmless &= self.are_harmless(subquery, None)?;
            Ok(TreeNodeRecursion::Continue)
        })?;

        let filter = if let LogicalPlan::Filter(filter) = plan { Some(&filter.predicate) } else { None };
        for input in plan.inputs() {
            is_harmless &= self.are_harmless(input, filter)?;
        }
        Ok(is_harmless)
    }

    fn in_join(&self, join: &Join, filter: Option<&Expr>) -> Result<bool> {
        let is_left = |outer: &Expr| matches!(outer, Expr::OuterReferenceColumn(_, column) if join.left.schema().has_column(column));
        if !join.right.all_out_ref_exprs().iter().any(is_left) {
            return Ok(true);
        }
        let row = match self.lost(&join.right)? {
            Lost::Row(row) => row,
            other => return Ok(matches!(other, Lost::Nothing)),
        };

        let left = join.left.schema();
        let left =
            left.fields().iter().zip(left.columns()).map(|(of, name)| Expr::OuterReferenceColumn(of.clone(), name));
        let pair = Vec::from_iter(left.chain(row.clone()));
        let drops = |condition: Option<&Expr>| condition.is_some_and(|it| self.rejects(it, &join.schema, &pair));
        Ok(match join.join_type {
            JoinType::Inner => drops(join.filter.as_ref()) || drops(filter),
            // The padding takes the place of a row of NULLs.
            JoinType::Left => drops(join.filter.as_ref()) || row.iter().all(is_null),
            _ => false,
        })
    }

    /// With `decisive`, it matters only whether `expr` has that value.
    fn in_expression(&self, expr: &Expr, decisive: Option<bool>) -> Result<bool> {
        let is_harmless = match expr {
            Expr::Not(inner) => return self.in_expression(inner, decisive.map(|value| !value)),
            Expr::BinaryExpr(BinaryExpr { left, op: Operator::And | Operator::Or, right }) => {
                return Ok(self.in_expression(left, decisive)? && self.in_expression(right, decisive)?);
            }
            Expr::Exists(Exists { subquery, .. }) => {
                exists_by_total(expr).is_some() || matches!(self.lost(&subquery.subquery)?, Lost::Nothing)
            }
            // With a key it has several rows, and the join would repeat the outer row.
            Expr::ScalarSubquery(Subquery { subquery, .. }) => {
                !subquery.exists(|node| Ok(!keys(node).is_empty()))? && self.loses_only(subquery, &is_null)?
            }
            Expr::InSubquery(InSubquery { expr, subquery, negated }) => {
                let op = if *negated { Operator::NotEq } else { Operator::Eq };
                self.loses_only(&subquery.subquery, &|value| self.is_neutral(expr, op, value, *negated, decisive))?
            }
            Expr::SetComparison(SetComparison { expr, subquery, op, quantifier }) => {
                let is_all = *quantifier == SetQuantifier::All;
                self.loses_only(&subquery.subquery, &|value| self.is_neutral(expr, *op, value, is_all, decisive))?
            }
            _ => true,
        };
        let stopped = expr.apply_children(|part| {
            Ok(if self.in_expression(part, None)? { TreeNodeRecursion::Continue } else { TreeNodeRecursion::Stop })
        })?;
        Ok(is_harmless && stopped != TreeNodeRecursion::Stop)
    }

    fn loses_only(&self, subquery: &LogicalPlan, is_harmless: &dyn Fn(&Expr) -> bool) -> Result<bool> {
        Ok(match self.lost(subquery)? {
            Lost::Nothing => true,
            Lost::Row(row) => row.iter().all(is_harmless),
            Lost::Unknown => false,
        })
    }

    /// Whether ANY or ALL over `value` alone has the effect that it has over no rows.
    fn is_neutral(&self, tested: &Expr, op: Operator, value: &Expr, is_all: bool, decisive: Option<bool>) -> bool {
        if is_null(value) {
            return decisive == Some(!is_all);
        }
        self.folded(binary_expr(tested.clone(), op, value.clone())) == Some(lit(is_all))
    }

    fn lost(&self, plan: &LogicalPlan) -> Result<Lost> {
        if reads_linked_key(plan)? {
            return Ok(Lost::Unknown);
        }
        let mut below = Vec::new();
        for input in plan.inputs() {
            below.push(self.lost(input)?);
        }
        if below.iter().all(|lost| matches!(lost, Lost::Nothing)) {
            return Ok(match (plan, lost_totals(plan)) {
                (_, 0) => Lost::Nothing,
                (LogicalPlan::Aggregate(aggregate), 1) => Lost::Row(total(aggregate)?),
                _ => Lost::Unknown,
            });
        }

        let Some(Lost::Row(row)) = below.pop() else { return Ok(Lost::Unknown) };
        Ok(match plan {
            LogicalPlan::Filter(filter) if self.rejects(&filter.predicate, filter.input.schema(), &row) => {
                Lost::Nothing
            }
            LogicalPlan::Projection(projection) => {
                let values = projection.expr.iter().map(|expr| self.value(expr, projection.input.schema(), &row));
                values.collect::<Option<_>>().map_or(Lost::Unknown, Lost::Row)
            }
            LogicalPlan::Filter(_)
            | LogicalPlan::Sort(_)
            | LogicalPlan::Limit(_)
            | LogicalPlan::Distinct(Distinct::All(_))
            | LogicalPlan::Subquery(_)
            | LogicalPlan::SubqueryAlias(_) => Lost::Row(row),
            _ => Lost::Unknown,
        })
    }

    fn rejects(&self, condition: &Expr, schema: &DFSchema, row: &[Expr]) -> bool {
        let mut values = split_conjunction(condition).into_iter().filter_map(|part| self.value(part, schema, row));
        values.any(|value| is_null(&value) || value == lit(false))
    }

    /// `expr` for a `row` with the columns of `schema`.
    fn value(&self, expr: &Expr, schema: &DFSchema, row: &[Expr]) -> Option<Expr> {
        let substituted = expr.clone().transform_up(|part| {
            Ok(match part {
                Expr::Column(column) => Transformed::yes(row[schema.index_of_column(&column)?].clone()),
                Expr::Alias(alias) => Transformed::yes(*alias.expr),
                part => Transformed::no(part),
            })
        });
        self.folded(substituted.data().ok()?)
    }

    fn folded(&self, expr: Expr) -> Option<Expr> {
        self.0.coerce(expr, &DFSchema::empty()).and_then(|expr| self.0.simplify(expr)).ok()
    }
}

/// The total of no rows.
fn total(aggregate: &Aggregate) -> Result<Vec<Expr>> {
    let fields = aggregate.schema.fields();
    let keys = fields.len() - aggregate.aggr_expr.len();
    let mut row =
        fields.iter().map(|field| ScalarValue::try_new_null(field.data_type())).collect::<Result<Vec<_>>>()?;
    for (value, call) in row[keys..].iter_mut().zip(&aggregate.aggr_expr) {
        let Expr::AggregateFunction(call) = call.clone().unalias_nested().data else { continue };
        let number = match call.func.name() {
            "count" | "approx_distinct" | "regr_count" => 0,
            // One bit for each argument that the row is not grouped by.
            "grouping" => (1_i64 << call.params.args.len().min(62)) - 1,
            _ => continue,
        };
        *value = ScalarValue::from(number).cast_to(&value.data_type())?;
    }
    Ok(row.into_iter().map(lit).collect())
}

fn is_null(value: &Expr) -> bool {
    value.as_literal().is_some_and(ScalarValue::is_null)
}
