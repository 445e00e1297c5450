//! Corrects or refuses subqueries that give wrong results once DataFusion rewrites them to joins.

use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, JoinType};
use datafusion::error::Result;
use datafusion::logical_expr::expr::{Exists, InSubquery, SetComparison, SetQuantifier};
use datafusion::logical_expr::{
    BinaryExpr, Expr, ExprSchemable, Filter, Join, LogicalPlan, LogicalPlanBuilder, Operator, Subquery,
};

use super::exact::{NARROW_CAST, split, unsupported};
use super::parts::{has_node, has_part};
use crate::sql::scalar::CAST;
use crate::sql::tree::Tree;

/// The name of the subquery in `a = ANY (SELECT ..)`, or of its column.
const COMPARED: &str = "__compared";

/// Whether DataFusion has failed to turn the subqueries of `written` into the right joins in `optimized`.
pub(in crate::sql) fn is_misjoined(written: &LogicalPlan, optimized: &LogicalPlan) -> Result<bool> {
    let has = |plan: &LogicalPlan, is_wanted: &dyn Fn(&Expr) -> bool| has_node(plan, &|node| has_part(node, is_wanted));
    if !has(written, &needs_join)? {
        return Ok(false);
    }

    // It moves the tested value into the join, where a subquery no longer finds its outer columns.
    let tests_subquery = |part: &Expr| match part {
        Expr::InSubquery(InSubquery { expr, .. }) | Expr::SetComparison(SetComparison { expr, .. }) => {
            expr.exists(|part| Ok(needs_join(part))).unwrap_or(true)
        }
        _ => false,
    };

    // Its join for NOT IN takes a NULL in a correlated column for a NULL in the list.
    let is_correlated_in =
        |part: &Expr| matches!(part, Expr::InSubquery(of) if !of.subquery.outer_ref_columns.is_empty());
    let seeks_null = |node: &LogicalPlan| Ok(matches!(node, LogicalPlan::Join(join) if join.null_aware));

    Ok(has(optimized, &needs_join)?
        || has(written, &tests_subquery)?
        || has(written, &is_correlated_in)? && has_node(optimized, &seeks_null)?)
}

/// Whether `expr` is a subquery that DataFusion can run only as a join.
fn needs_join(expr: &Expr) -> bool {
    match expr {
        Expr::ScalarSubquery(subquery) => !subquery.outer_ref_columns.is_empty(),
        _ => matches!(expr, Expr::Exists(_) | Expr::InSubquery(_) | Expr::SetComparison(_)),
    }
}

/// Checks the condition of `filter`.
pub(super) fn refuse_condition(filter: &Filter) -> Result<()> {
    let mut conditions = Vec::new();
    split(&filter.predicate, false, &mut conditions);
    let is_value = |expr: &Expr| Ok(matches!(expr, Expr::ScalarSubquery(of) if of.outer_ref_columns.is_empty()));
    for (condition, _) in conditions {
        let is_volatile = condition.is_volatile();
        // DataFusion would push the condition below the aggregate. Without GROUP BY, the result then has a row even if
        // the condition is false.
        let is_asked_early = |plan: &LogicalPlan| {
            Ok(match plan {
                LogicalPlan::Aggregate(of) => {
                    is_volatile || of.group_expr.iter().all(|by| matches!(by, Expr::GroupingSet(_)))
                }
                LogicalPlan::Window(_) => is_volatile,
                _ => false,
            })
        };
        if condition.column_refs().is_empty()
            && (is_volatile || condition.exists(is_value)?)
            && filter.input.exists(is_asked_early)?
        {
            let what = "a condition on groups or window results that names none of their columns";
            return Err(unsupported(
                what,
                "compare one of their columns, or evaluate the condition in a separate statement",
            ));
        }
    }
    Ok(())
}

/// Checks `expr` if it is a correlated subquery.
pub(super) fn refuse_correlated(expr: &Expr) -> Result<()> {
    let subquery = match expr {
        Expr::Exists(Exists { subquery, .. })
        | Expr::InSubquery(InSubquery { subquery, .. })
        | Expr::SetComparison(SetComparison { subquery, .. })
        | Expr::ScalarSubquery(subquery) => subquery,
        _ => return Ok(()),
    };
    if subquery.outer_ref_columns.is_empty() {
        return Ok(());
    }
    refuse_pulled_up(subquery)?;
    if let Expr::ScalarSubquery(_) = expr {
        refuse_having(subquery)?;
        let has_aggregate = |plan: &LogicalPlan| Ok(matches!(plan, LogicalPlan::Aggregate(_)));
        if subquery.subquery.exists(has_aggregate)? && subquery.subquery.exists(compares_cast)? {
            let what = "an aggregate over rows where a CAST equals an outer column";
            return Err(unsupported(what, "compare the column without a CAST, or with a range (>= and <)"));
        }
        return Ok(());
    }
    // These aggregates return NULL for no rows, and NULL matches nothing in IN.
    let is_null_of_none = |plan: &LogicalPlan| {
        let LogicalPlan::Projection(of) = plan else { return false };
        let LogicalPlan::Aggregate(all) = of.input.as_ref() else { return false };
        let is_plain = |expr: &Expr| matches!(expr.clone().unalias(), Expr::Column(_));
        let is_null = |expr: &Expr| match expr.clone().unalias() {
            Expr::AggregateFunction(call) => matches!(call.func.name(), "max" | "min" | "sum" | "avg"),
            _ => false,
        };
        of.expr.iter().all(is_plain) && all.aggr_expr.iter().all(is_null)
    };
    if matches!(expr, Expr::InSubquery(of) if !of.negated) && is_null_of_none(&subquery.subquery) {
        return Ok(());
    }
    // An aggregate returns a row even if none matches, and an OFFSET may return none even if one does.
    let is_made = |plan: &LogicalPlan| Ok(of_all(plan) || matches!(plan, LogicalPlan::Limit(of) if of.skip.is_some()));
    if subquery.subquery.exists(is_made)? {
        let what = "EXISTS, IN, ANY or ALL of a subquery that names outer columns and has an aggregate without GROUP BY, or an OFFSET,";
        return Err(unsupported(what, "write the condition without them"));
    }
    Ok(())
}

/// Whether an opaque CAST is compared for equality with an outer column.
fn compares_cast(plan: &LogicalPlan) -> Result<bool> {
    let LogicalPlan::Filter(filter) = plan else { return Ok(false) };
    filter.predicate.exists(|expr| {
        let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = expr else { return Ok(false) };
        let is_cast =
            |side: &Expr| matches!(side, Expr::ScalarFunction(call) if [NARROW_CAST, CAST].contains(&call.name()));
        Ok(is_cast(left) && right.contains_outer() || is_cast(right) && left.contains_outer())
    })
}

/// Checks a LATERAL subquery.
pub(super) fn refuse_lateral(subquery: &Subquery) -> Result<()> {
    if subquery.outer_ref_columns.is_empty() {
        return Ok(());
    }
    refuse_pulled_up(subquery)?;
    refuse_having(subquery)?;
    // The columns that are compared with outer ones would become part of the key, and separate equal rows.
    let tells_apart = |plan: &LogicalPlan| match plan {
        LogicalPlan::Distinct(of) => of.input().exists(compares_more),
        LogicalPlan::Aggregate(of) if of.aggr_expr.is_empty() => of.input.exists(compares_more),
        _ => Ok(false),
    };
    match subquery.subquery.exists(tells_apart)? {
        true => Err(unsupported(
            "DISTINCT, or GROUP BY without an aggregate, in a LATERAL subquery that compares outer columns other than with =",
            "write DISTINCT around the join",
        )),
        false => Ok(()),
    }
}

/// Whether `plan` has a correlated condition other than equality with a column.
fn compares_more(plan: &LogicalPlan) -> Result<bool> {
    let LogicalPlan::Filter(filter) = plan else { return Ok(false) };
    let mut conditions = Vec::new();
    split(&filter.predicate, false, &mut conditions);
    let is_equal = |condition: &Expr| {
        let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = condition else { return false };
        let is_outer = |side: &Expr| side.column_refs().is_empty();
        let is_column = |side: &Expr| matches!(side, Expr::Column(_));
        is_column(left) && is_outer(right) || is_column(right) && is_outer(left)
    };
    Ok(conditions.into_iter().any(|(one, is_negated)| one.contains_outer() && (is_negated || !is_equal(one))))
}

/// Where HAVING is false, the subquery must return no row, and not a row of NULLs.
fn refuse_having(subquery: &Subquery) -> Result<()> {
    let has_having = |plan: &LogicalPlan| Ok(matches!(plan, LogicalPlan::Filter(filter) if of_all(&filter.input)));
    match subquery.subquery.exists(has_having)? {
        true => {
            let what = "HAVING without GROUP BY in a subquery that names outer columns";
            Err(unsupported(what, "write CASE WHEN .. THEN .. END around what it selects"))
        }
        false => Ok(()),
    }
}

/// Whether `plan` aggregates all rows into one.
fn of_all(plan: &LogicalPlan) -> bool {
    matches!(plan, LogicalPlan::Aggregate(of) if of.group_expr.is_empty())
}

/// DataFusion applies a subquery's correlated conditions only after it has computed the rest of the subquery.
fn refuse_pulled_up(subquery: &Subquery) -> Result<()> {
    let is_narrowed = |plan: &LogicalPlan| {
        Ok(matches!(plan, LogicalPlan::Window(window) if !window.input.all_out_ref_exprs().is_empty()))
    };
    if subquery.subquery.exists(is_narrowed)? {
        let instead = "write OVER (PARTITION BY ..) in an uncorrelated subquery, and join it";
        return Err(unsupported("OVER in a subquery that names outer columns", instead));
    }
    match subquery.subquery.exists(|plan| Ok(matches!(plan, LogicalPlan::Join(join) if may_lack_outer(join))))? {
        true => Err(unsupported(
            "an outer column in the ON of an outer join, or on its nullable side,",
            "compare it in the WHERE of the subquery, or join the tables outside of it",
        )),
        false => Ok(()),
    }
}

/// Whether `join` keeps rows that fail its correlated condition.
fn may_lack_outer(join: &Join) -> bool {
    let (left, right) = match join.join_type {
        JoinType::Inner => return false,
        JoinType::Full => (true, true),
        JoinType::Left | JoinType::LeftSemi | JoinType::LeftAnti | JoinType::LeftMark => (false, true),
        JoinType::Right | JoinType::RightSemi | JoinType::RightAnti | JoinType::RightMark => (true, false),
    };
    let names_outer = |side: &LogicalPlan| !side.all_out_ref_exprs().is_empty();
    let conditions = join.on.iter().flat_map(|(left, right)| [left, right]).chain(&join.filter);
    conditions.into_iter().any(Expr::contains_outer)
        || left && names_outer(&join.left)
        || right && names_outer(&join.right)
}

/// The subquery of ANY or ALL under another name. If its column has the name of an outer one, DataFusion compares it
/// with itself.
pub(super) fn renamed(SetComparison { expr, subquery, .. }: &SetComparison) -> Result<LogicalPlan> {
    let tested = expr.column_refs();
    let hides_tested = |node: &LogicalPlan| Ok(node.schema().columns().iter().any(|column| tested.contains(column)));
    let rows = LogicalPlanBuilder::from(subquery.subquery.clone());
    if subquery.outer_ref_columns.is_empty() || subquery.subquery.exists(hides_tested)? {
        return rows.alias(COMPARED)?.build();
    }

    // DataFusion loses the correlated columns below an alias of the whole subquery.
    let columns = rows.schema().columns();
    rows.project(columns.into_iter().map(|column| Expr::Column(column).alias(COMPARED)))?.build()
}

/// Writes each IN of `predicate` as `= ANY`, if DataFusion would lose an unknown result. It keeps that of ANY.
pub(super) fn with_unknown_in(predicate: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    if !loses_unknown(&predicate, schema)? {
        return Ok(Transformed::no(predicate));
    }
    predicate.transform_up(|part| {
        let Expr::InSubquery(InSubquery { expr, subquery, negated }) = part else { return Ok(Transformed::no(part)) };
        let (op, quantifier) =
            if negated { (Operator::NotEq, SetQuantifier::All) } else { (Operator::Eq, SetQuantifier::Any) };
        Ok(Transformed::yes(Expr::SetComparison(SetComparison { expr, subquery, op, quantifier })))
    })
}

/// NOT IN is unknown if either side has a NULL. DataFusion handles that only when NOT IN is a whole condition.
fn loses_unknown(predicate: &Expr, schema: &DFSchema) -> Result<bool> {
    let may_be_unknown = |of: &InSubquery| {
        let found = of.subquery.subquery.schema().fields().first().is_none_or(|field| field.is_nullable());
        found || of.expr.nullable(schema).unwrap_or(true)
    };
    let mut conditions = Vec::new();
    split(predicate, false, &mut conditions);
    for (condition, is_negated) in conditions {
        if let Expr::InSubquery(of) = condition
            && matches!(of.expr.as_ref(), Expr::Column(_))
            && of.subquery.outer_ref_columns.is_empty()
        {
            continue;
        }
        let has_unknown = |expr: &Expr| {
            expr.exists(|expr| Ok(matches!(expr, Expr::InSubquery(of) if may_be_unknown(of)))).unwrap_or(true)
        };
        // Under AND and OR, unknown has the same effect as false, as it does for a whole condition.
        let counts = |expr: &Expr| match expr {
            Expr::InSubquery(of) => of.negated && may_be_unknown(of),
            Expr::BinaryExpr(BinaryExpr { op: Operator::And | Operator::Or, .. }) => false,
            expr => has_unknown(expr),
        };
        if is_negated && has_unknown(condition) || condition.exists(|expr| Ok(counts(expr)))? {
            return Ok(true);
        }
    }
    Ok(false)
}
