//! Subqueries that DataFusion makes joins of, and answers otherwise than asked: they are refused.

use datafusion::common::tree_node::TreeNode;
use datafusion::common::{DFSchema, JoinType};
use datafusion::error::Result;
use datafusion::logical_expr::expr::{Exists, InSubquery, SetComparison};
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, Filter, Join, LogicalPlan, Operator, Subquery};

use super::exact::{NARROW_CAST, refused, split, unsupported};
use crate::error::Invalid;

/// Looks at a condition of `filter`, whose input has the columns of `schema`.
pub(super) fn refuse_condition(filter: &Filter, schema: &DFSchema) -> Result<()> {
    refuse_not_in(&filter.predicate, schema)?;
    let mut conditions = Vec::new();
    split(&filter.predicate, false, &mut conditions);
    let is_value = |expr: &Expr| Ok(matches!(expr, Expr::ScalarSubquery(of) if of.outer_ref_columns.is_empty()));
    for (condition, _) in conditions {
        let is_volatile = condition.is_volatile();
        // It would be asked of the rows before they are counted. Without GROUP BY there is a result though it holds for none.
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
            let what = "a condition on groups or on what OVER computes that names none of their columns";
            return Err(unsupported(what, "compare a column of theirs, or ask it in a statement of its own"));
        }
    }
    Ok(())
}

/// Looks at the subquery that `expr` is, if it names outer columns.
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
            let what = "an aggregate of the rows of which a CAST is equal to an outer column";
            return Err(unsupported(what, "compare the column without a CAST, or with a range (>= and <)"));
        }
        return Ok(());
    }
    // None of these says anything of no rows, and NULL is in no list.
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
    // There is a row though none is found, or none though one is.
    let is_made = |plan: &LogicalPlan| Ok(of_all(plan) || matches!(plan, LogicalPlan::Limit(of) if of.skip.is_some()));
    if subquery.subquery.exists(is_made)? {
        let what = "EXISTS, IN, ANY or ALL of a subquery that names outer columns and has an aggregate without GROUP BY, or an OFFSET,";
        return Err(unsupported(what, "write the condition without them"));
    }
    Ok(())
}

/// Whether a CAST that DataFusion does not look into is to be equal to an outer column.
fn compares_cast(plan: &LogicalPlan) -> Result<bool> {
    let LogicalPlan::Filter(filter) = plan else { return Ok(false) };
    filter.predicate.exists(|expr| {
        let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = expr else { return Ok(false) };
        let is_cast = |side: &Expr| matches!(side, Expr::ScalarFunction(call) if call.func.name() == NARROW_CAST);
        Ok(is_cast(left) && right.contains_outer() || is_cast(right) && left.contains_outer())
    })
}

/// Looks at a LATERAL subquery.
pub(super) fn refuse_lateral(subquery: &Subquery) -> Result<()> {
    if subquery.outer_ref_columns.is_empty() {
        return Ok(());
    }
    refuse_pulled_up(subquery)?;
    refuse_having(subquery)?;
    // Columns that are compared with outer ones would tell rows apart that are the same.
    let tells_apart = |plan: &LogicalPlan| match plan {
        LogicalPlan::Distinct(of) => of.input().exists(compares_more),
        LogicalPlan::Aggregate(of) if of.aggr_expr.is_empty() => of.input.exists(compares_more),
        _ => Ok(false),
    };
    match subquery.subquery.exists(tells_apart)? {
        true => Err(unsupported(
            "DISTINCT, or GROUP BY without an aggregate, in LATERAL with another comparison of outer columns than =",
            "write DISTINCT around the join",
        )),
        false => Ok(()),
    }
}

/// Whether a condition of `plan` names outer columns, and is not that a column is equal to them.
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

/// There is no row where it does not hold, and not one of NULLs.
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

/// Whether it makes one row of all.
fn of_all(plan: &LogicalPlan) -> bool {
    matches!(plan, LogicalPlan::Aggregate(of) if of.group_expr.is_empty())
}

/// DataFusion asks what a subquery says of outer columns when it has computed the rest of it.
fn refuse_pulled_up(subquery: &Subquery) -> Result<()> {
    let is_narrowed = |plan: &LogicalPlan| {
        Ok(matches!(plan, LogicalPlan::Window(window) if !window.input.all_out_ref_exprs().is_empty()))
    };
    if subquery.subquery.exists(is_narrowed)? {
        let instead = "write OVER (PARTITION BY ..) in one that does not, and join it";
        return Err(unsupported("OVER in a subquery that names outer columns", instead));
    }
    match subquery.subquery.exists(|plan| Ok(matches!(plan, LogicalPlan::Join(join) if may_lack_outer(join))))? {
        true => Err(unsupported(
            "an outer column in the ON of an outer join, or on the side of it that may be missing,",
            "compare it in the WHERE of the subquery, or join the tables outside of it",
        )),
        false => Ok(()),
    }
}

/// Whether rows stay in `join` without what is said of outer columns there.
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

/// NOT IN is unknown where there is a NULL on either side. DataFusion knows that only of a whole condition.
fn refuse_not_in(predicate: &Expr, schema: &DFSchema) -> Result<()> {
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
        // AND and OR take what is unknown for what does not hold, as a condition does.
        let counts = |expr: &Expr| match expr {
            Expr::InSubquery(of) => of.negated && may_be_unknown(of),
            Expr::BinaryExpr(BinaryExpr { op: Operator::And | Operator::Or, .. }) => false,
            expr => has_unknown(expr),
        };
        if is_negated && has_unknown(condition) || condition.exists(|expr| Ok(counts(expr)))? {
            let message = "IN (SELECT ..) of what may be NULL is supported only as a condition or beside AND and OR, and NOT IN only as a \
                           condition of its own, of a column, and if the subquery names none of the outer columns; write [NOT] EXISTS";
            return Err(refused(Invalid::Unsupported, message.into()));
        }
    }
    Ok(())
}
