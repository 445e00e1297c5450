//! CASE computes a branch only for the rows that take it.
//!
//! DataFusion 55 (`ExprSimplifier`, "Rules for Case") rewrites a boolean `CASE WHEN a THEN b ELSE c END` to `a AND b OR NOT a AND c`.
//! The operands of AND are then reordered and pushed down separately, so `b` can fail on a row that `a` excludes. The same happens
//! to a boolean COALESCE, and to a CASE of constants that is compared with a constant.
//!
//! The simplifier leaves the equivalent `CASE true WHEN a THEN ..` alone. Such a CASE has that form while the simplifier runs.

use arrow::datatypes::DataType;
use datafusion::common::DFSchema;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::logical_expr::expr::{Case, ScalarFunction};
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, lit};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};

use super::Rule;
use crate::sql::compat::exact::reads_rows;
use crate::sql::compat::parts::{has_part, rewrite_parts};
use crate::sql::compat::sealed::{is_constant_arithmetic, seal_constant};
use crate::sql::tree::Tree;

/// Runs `simplify` on `expr`, whose types are coerced, and keeps each CASE that guards a branch.
pub(in crate::sql) fn keeping_case(
    expr: Expr,
    schema: &DFSchema,
    simplify: impl FnOnce(Expr) -> Result<Expr>,
) -> Result<Expr> {
    let hidden = expr.transform_up(|part| hide(part, schema))?.data;
    Ok(simplify(hidden)?.transform_up(reveal)?.data)
}

/// DataFusion's rule `simplify_expressions`, which keeps each CASE that guards a branch, and wraps no constant around.
#[derive(Debug)]
pub(super) struct KeepCase(pub(super) Rule);

impl OptimizerRule for KeepCase {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        let plan = match has_part(&plan, &is_constant_arithmetic)? {
            true => rewrite_parts(plan, &seal_constant)?.data,
            false => plan,
        };
        if !has_part(&plan, &|part| matches!(part, Expr::Case(_)) || is_coalesce(part))? {
            return self.0.rewrite(plan, config);
        }
        let schema = merge_schema(&plan.inputs());
        let hidden = rewrite_parts(plan, &|part| hide(part, &schema))?;
        if !hidden.transformed {
            return self.0.rewrite(hidden.data, config);
        }
        let simplified = self.0.rewrite(hidden.data, config)?.data;
        Ok(Transformed::yes(rewrite_parts(simplified, &reveal)?.data))
    }
}

fn hide(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    let is_boolean = |expr: &Expr| expr.get_type(schema).is_ok_and(|of| of == DataType::Boolean);
    let is_boolean_coalesce = is_coalesce(&expr) && is_boolean(&expr);
    match expr {
        Expr::ScalarFunction(ScalarFunction { func, args }) if is_boolean_coalesce => {
            Ok(Transformed::yes(match func.simplify(args, &SimplifyContext::default())? {
                ExprSimplifyResult::Simplified(case) => hide(case, schema)?.data,
                ExprSimplifyResult::Original(args) => Expr::ScalarFunction(ScalarFunction { func, args }),
            }))
        }
        Expr::Case(case) if guards(&case) && (results(&case).any(is_boolean) || !results(&case).any(reads_rows)) => {
            Ok(Transformed::yes(Expr::Case(Case { expr: Some(Box::new(lit(true))), ..case })))
        }
        expr => Ok(Transformed::no(expr)),
    }
}

fn reveal(expr: Expr) -> Result<Transformed<Expr>> {
    Ok(match expr {
        Expr::Case(case) if case.expr.as_deref() == Some(&lit(true)) => {
            Transformed::yes(Expr::Case(Case { expr: None, ..case }))
        }
        expr => Transformed::no(expr),
    })
}

/// Whether `case` computes something for some rows only. A column counts: it may stand for an expression of a subquery.
fn guards(case: &Case) -> bool {
    let conditions = || case.when_then_expr.iter().map(|(when, _)| when.as_ref());
    case.expr.is_none()
        && conditions().any(|when| reads_rows(when) || when.is_volatile())
        && conditions().skip(1).chain(results(case)).any(|part| !matches!(part, Expr::Literal(..)))
}

fn results(case: &Case) -> impl Iterator<Item = &Expr> {
    case.when_then_expr.iter().map(|(_, then)| then.as_ref()).chain(case.else_expr.as_deref())
}

/// Whether `expr` calls one of the functions that the simplifier turns into a CASE.
fn is_coalesce(expr: &Expr) -> bool {
    matches!(expr, Expr::ScalarFunction(call) if matches!(call.name(), "coalesce" | "nvl" | "nvl2"))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::datatypes::{Field, Schema};
    use datafusion::logical_expr::{col, when};
    use datafusion::optimizer::simplify_expressions::ExprSimplifier;

    use super::*;

    #[test]
    fn datafusion_still_turns_a_case_into_and() {
        let schema = Arc::new(DFSchema::try_from(Schema::new(vec![Field::new("n", DataType::Int64, false)])).unwrap());
        let simplifier = ExprSimplifier::new(SimplifyContext::builder().with_schema(schema.clone()).build());
        let branch = (lit(10_i64) / col("n")).gt(lit(1_i64));
        let case = when(col("n").not_eq(lit(0_i64)), branch).otherwise(lit(false)).unwrap();
        let upstream = simplifier.simplify(case.clone()).unwrap();
        assert!(!matches!(upstream, Expr::Case(_)), "DataFusion keeps the CASE now: remove this module");
        assert_eq!(keeping_case(case.clone(), &schema, |expr| simplifier.simplify(expr)).unwrap(), case);
    }
}
