//! Two lists of one column stay unknown where the column is NULL.
//!
//! DataFusion 55 (`ExprSimplifier`) intersects and subtracts such lists, and replaces an empty result with a constant. So
//! `a NOT IN (1, 2) OR a NOT IN (3, 4)` becomes true, also for NULL. It first turns `a = 1 OR a = 2` into a list.
//!
//! The simplifier does not look through an alias. So the tests of such a column have an alias while it runs. They are
//! found before each run, because inlining the columns of a subquery can bring two lists together.

use std::collections::{BTreeMap, BTreeSet};

use datafusion::common::Column;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::error::Result;
use datafusion::logical_expr::expr::Alias;
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};

use super::Rule;
use crate::sql::compat::parts::rewrite_parts;
use crate::sql::tree::{PlanTree, Tree};

const MARK: &str = "__list";

/// The column that a list tests. None: it tests no column of its own query.
type Tested = Option<Column>;

/// Runs `simplify` on `expr`, and keeps apart the lists that it could merge wrongly.
pub(in crate::sql) fn keeping_lists(expr: Expr, simplify: impl FnOnce(Expr) -> Result<Expr>) -> Result<Expr> {
    let at_risk = at_risk(&expr)?;
    if at_risk.is_empty() {
        return simplify(expr);
    }
    let hidden = expr.transform_up(|part| Ok(hide(part, &at_risk)))?.data;
    simplify(hidden)?.transform_up(reveal).data()
}

/// DataFusion's rule `simplify_expressions`, which keeps apart the lists that it could merge wrongly.
#[derive(Debug)]
pub(super) struct KeepLists(pub(super) Rule);

impl OptimizerRule for KeepLists {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        let mut columns = BTreeSet::new();
        plan.each_expression(|expr| {
            columns.extend(at_risk(expr)?);
            Ok(TreeNodeRecursion::Continue)
        })?;
        if columns.is_empty() {
            return self.0.rewrite(plan, config);
        }
        let hidden = rewrite_parts(plan, &|part| Ok(hide(part, &columns)))?.data;
        let simplified = self.0.rewrite(hidden, config)?.data;
        Ok(Transformed::yes(rewrite_parts(simplified, &reveal)?.data))
    }
}

/// A list, or a comparison that may become part of one.
struct Test {
    column: Tested,
    /// The operator that joins such tests into one list: OR for `=` and IN, and AND for their negations.
    joiner: Operator,
    /// 1 for a comparison, and 2 for an IN list, because it takes two comparisons to form a list.
    weight: usize,
}

impl Test {
    fn of(expr: &Expr) -> Option<Test> {
        let (columns, is_negated, weight) = match expr {
            Expr::InList(list) => (list.expr.column_refs(), list.negated, 2),
            Expr::BinaryExpr(BinaryExpr { op: op @ (Operator::Eq | Operator::NotEq), .. }) => {
                (Some(expr.column_refs()).filter(|columns| columns.len() == 1)?, *op == Operator::NotEq, 1)
            }
            _ => return None,
        };
        let joiner = if is_negated { Operator::And } else { Operator::Or };
        Some(Test { column: columns.into_iter().min().cloned(), joiner, weight })
    }
}

/// The columns whose tests in `expr` could form two lists. Tests that one chain of their joiner links form only one.
fn at_risk(expr: &Expr) -> Result<BTreeSet<Tested>> {
    // For each column: the weight of its tests, and the numbers of the lists that they belong to.
    let mut columns: BTreeMap<Tested, (usize, BTreeSet<usize>)> = BTreeMap::new();

    // Each part comes with the operator and the number of the chain that it is an operand of.
    let mut rest: Vec<(&Expr, Option<(Operator, usize)>)> = vec![(expr, None)];
    let mut number = 0;
    while let Some((part, chain)) = rest.pop() {
        number += 1;
        let joined_by = |operator: Operator| match chain {
            Some((of, first)) if of == operator => first,
            _ => number,
        };
        if let Some(test) = Test::of(part) {
            let (weight, lists) = columns.entry(test.column).or_default();
            *weight += test.weight;
            lists.insert(joined_by(test.joiner));
        }
        let chain = match part {
            Expr::BinaryExpr(binary) => Some((binary.op, joined_by(binary.op))),
            _ => None,
        };
        part.apply_children(|operand| {
            rest.push((operand, chain));
            Ok(TreeNodeRecursion::Continue)
        })?;
    }

    columns.retain(|_, (weight, lists)| *weight >= 4 && lists.len() >= 2);
    Ok(columns.into_keys().collect())
}

fn hide(expr: Expr, at_risk: &BTreeSet<Tested>) -> Transformed<Expr> {
    if Test::of(&expr).is_some_and(|test| at_risk.contains(&test.column)) {
        return Transformed::yes(Expr::Alias(Alias::new(expr, None::<&str>, MARK)));
    }
    Transformed::no(expr)
}

fn reveal(expr: Expr) -> Result<Transformed<Expr>> {
    Ok(match expr {
        Expr::Alias(alias) if alias.name == MARK => Transformed::yes(*alias.expr),
        expr => Transformed::no(expr),
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::datatypes::{DataType, Field, Schema};
    use datafusion::common::DFSchema;
    use datafusion::logical_expr::simplify::SimplifyContext;
    use datafusion::logical_expr::{col, lit};
    use datafusion::optimizer::simplify_expressions::ExprSimplifier;

    use super::*;

    #[test]
    fn datafusion_still_takes_two_lists_for_true() {
        let schema = Arc::new(DFSchema::try_from(Schema::new(vec![Field::new("n", DataType::Int32, true)])).unwrap());
        let simplifier = ExprSimplifier::new(SimplifyContext::builder().with_schema(schema).build());
        let not_in = |first: i32| col("n").in_list((first..first + 4).map(lit).collect(), true);
        let either = not_in(1).or(not_in(5));
        assert_eq!(
            simplifier.simplify(either.clone()).unwrap(),
            lit(true),
            "DataFusion keeps NULL now: remove this module"
        );
        assert_eq!(keeping_lists(either.clone(), |expr| simplifier.simplify(expr)).unwrap(), either);
    }
}
