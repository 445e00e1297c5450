//! Finds what follows from a condition with OR, so that a join gets its key and stores fewer rows.

use arrow::datatypes::DataType;
use datafusion::common::DFSchema;
use datafusion::logical_expr::utils::{conjunction, disjunction, split_binary, split_conjunction_owned};
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, Operator};

use crate::sql::tree::Tree;
use crate::types::{ColumnType, widens};

/// Conditions that together mean `condition`. `a AND b OR a AND c` gives `a` and `b OR c`.
pub(super) fn factors(condition: Expr) -> Vec<Expr> {
    split_conjunction_owned(condition).into_iter().flat_map(factors_of_or).collect()
}

fn factors_of_or(condition: Expr) -> Vec<Expr> {
    let branches = split_binary(&condition, Operator::Or);
    if branches.len() == 1 {
        return vec![condition];
    }
    let branches: Vec<Vec<Expr>> = branches.into_iter().cloned().map(factors).collect();
    let mut shared = branches[0].clone();
    shared.retain(|part| branches.iter().all(|branch| contains(branch, part)));
    if shared.is_empty() {
        return vec![condition];
    }

    // If nothing is left of a branch, the rest of the OR always holds.
    let rest_of = |branch: Vec<Expr>| conjunction(branch.into_iter().filter(|part| !contains(&shared, part)));
    let rests: Option<Vec<Expr>> = branches.into_iter().map(rest_of).collect();
    shared.extend(rests.and_then(disjunction));
    shared
}

/// `a = b` also counts as `b = a`.
fn contains(conditions: &[Expr], wanted: &Expr) -> bool {
    conditions.contains(wanted)
        || matches!(wanted, Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right })
            if conditions.contains(&Expr::clone(right).eq(Expr::clone(left))))
}

/// A condition on the columns of `side` that holds wherever `condition` does.
///
/// It omits the parts that can fail, because a condition on the other side may guard them.
pub(super) fn implied(condition: &Expr, side: &DFSchema) -> Option<Expr> {
    match condition {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::And, right }) => {
            conjunction(implied(left, side).into_iter().chain(implied(right, side)))
        }
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => {
            Some(implied(left, side)?.or(implied(right, side)?))
        }
        _ => (!condition.exists(|part| Ok(!is_safe(part, side))).ok()?).then(|| condition.clone()),
    }
}

/// Whether the outermost operation of `expr` has a result for every row of `side`.
pub(super) fn is_safe(expr: &Expr, side: &DFSchema) -> bool {
    use Operator::{And, Eq, Gt, GtEq, Lt, LtEq, NotEq, Or};
    match expr {
        Expr::Column(column) => side.has_column(column),
        Expr::BinaryExpr(BinaryExpr { op: And | Or | Eq | NotEq | Lt | LtEq | Gt | GtEq, .. }) => true,
        Expr::Not(_) | Expr::IsNull(_) | Expr::IsNotNull(_) | Expr::Between(_) | Expr::InList(_) => true,
        Expr::Like(like) => !like.pattern.any_column_refs(),
        _ if !expr.any_column_refs() => true,
        Expr::Cast(cast) => cast.expr.get_type(side).is_ok_and(|from| always_fits(&from, cast.field.data_type())),
        _ => false,
    }
}

pub(super) fn always_fits(from: &DataType, to: &DataType) -> bool {
    ColumnType::from_arrow(from).zip(ColumnType::from_arrow(to)).is_some_and(|(from, to)| widens(from, to))
}
