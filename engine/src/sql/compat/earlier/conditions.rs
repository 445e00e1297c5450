//! Conditions that the simplifier of DataFusion 55 gave another value for some rows.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field};
use datafusion::common::DFSchema;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::error::Result;
use datafusion::logical_expr::expr::InList;
use datafusion::logical_expr::simplify::SimplifyContext;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator, cast, lit};
use datafusion::optimizer::simplify_expressions::ExprSimplifier;
use datafusion::scalar::ScalarValue;

use super::operators::as_earlier;
use crate::catalog::PlanVersion;
use crate::sql::compat::exact::constant;
use crate::sql::tree::Tree;

/// Simplifies an expression of a view of `version`.
pub(in crate::sql) fn simplified(mut expr: Expr, context: SimplifyContext, version: PlanVersion) -> Result<Expr> {
    let schema = context.schema().clone();
    let simplifier = ExprSimplifier::new(context);
    if !version.computes_as_datafusion_55() {
        return simplifier.simplify(expr);
    }

    expr = expr.transform_up(|part| Ok(as_earlier(part, &schema, version))).data()?;
    expr = expr.transform_up(|part| Ok(matching_all(part, &simplifier))).data()?;
    if !version.keeps_lists() {
        expr = expr.transform_up(|part| without_null(part, &schema)).data()?;
    }
    let folded = simplifier.simplify(expr)?.transform_up(|part| Ok(never_true(part)))?;
    let expr = if folded.transformed { simplifier.simplify(folded.data)? } else { folded.data };
    expr.transform_up(|part| Ok(with_one_zero(part))).data()
}

/// `s ~ '.*'` is false where `s` is NULL, unless [`exact`](crate::sql::compat::exact) has seen the pattern.
fn matching_all(expr: Expr, simplifier: &ExprSimplifier) -> Transformed<Expr> {
    match expr {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::RegexMatch | Operator::RegexIMatch, right })
            if constant(&right, simplifier).is_some_and(|pattern| pattern.try_as_str() == Some(Some(".*"))) =>
        {
            Transformed::yes(left.is_not_null())
        }
        expr => Transformed::no(expr),
    }
}

/// Two lists of one column, such as `a IN (1, 2) AND a IN (3, 4)`, are a constant even where the column is NULL.
fn without_null(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    let Expr::BinaryExpr(BinaryExpr { left, op: Operator::And | Operator::Or, right }) = &expr else {
        return Ok(Transformed::no(expr));
    };
    if !is_list(left) || !is_list(right) {
        return Ok(Transformed::no(expr));
    }

    let never_null = schema.fields().iter().map(|field| Field::clone(field).with_nullable(false));
    let schema = DFSchema::from_unqualified_fields(never_null.collect(), schema.metadata().clone())?;
    let simplifier = ExprSimplifier::new(SimplifyContext::builder().with_schema(Arc::new(schema)).build());
    Ok(match simplifier.simplify(expr.clone()) {
        Ok(constant @ Expr::Literal(..)) => Transformed::yes(constant),
        _ => Transformed::no(expr),
    })
}

/// Whether the simplifier makes a list of `expr`.
fn is_list(expr: &Expr) -> bool {
    let is_part = |side: &Expr| match side {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) => {
            left.any_column_refs() != right.any_column_refs()
        }
        _ => is_list(side),
    };
    match expr {
        Expr::InList(_) => true,
        Expr::Not(inner) => is_list(inner),
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => is_part(left) && is_part(right),
        _ => false,
    }
}

/// `CASE WHEN a THEN false ELSE false END` is false even where `a` fails.
fn never_true(expr: Expr) -> Transformed<Expr> {
    match &expr {
        Expr::Case(case) if case.expr.is_none() && case.else_expr.as_deref() == Some(&lit(false)) => {
            match &case.when_then_expr[..] {
                [(_, then)] if **then == lit(false) => Transformed::yes(lit(false)),
                _ => Transformed::no(expr),
            }
        }
        _ => Transformed::no(expr),
    }
}

/// `f = 0 OR f = 1 OR f = 2 OR f = 3` has become a list, in which 0.0 does not match -0.0. A written list has both.
fn with_one_zero(expr: Expr) -> Transformed<Expr> {
    let Expr::InList(InList { expr: tested, list, negated }) = &expr else { return Transformed::no(expr) };
    let has = |zero: f32| {
        let zeros = [ScalarValue::from(zero), ScalarValue::from(f64::from(zero))];
        list.iter().filter_map(Expr::as_literal).any(|value| zeros.contains(value))
    };
    let missing = match (has(0.0), has(-0.0)) {
        (true, false) if list.len() > 3 => lit("-0.0"),
        (false, true) if list.len() > 3 => lit("0.0"),
        _ => return Transformed::no(expr),
    };
    let text = cast(tested.as_ref().clone(), DataType::Utf8);
    Transformed::yes(if *negated { expr.or(text.eq(missing)) } else { expr.and(text.not_eq(missing)) })
}
