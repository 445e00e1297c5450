//! Moving a filter down must not change its rows. DataFusion 55 (`push_down_filter`) does so in three ways.
//!
//! - It moves each conjunct that names no column. But an aggregate without GROUP BY returns a row even if it reads none.
//!   `HAVING count(*) NOT IN (1, NULL)` has such a conjunct once it is simplified, and then returns the aggregates of no
//!   rows. The same holds for the empty set of a ROLLUP.
//! - It merges the comparisons of a column as if each had its constant on the right. It takes `1 = k AND k = 1` for a
//!   contradiction, and `k >= 1 AND 1 < k` for `k >= 1`. A join's condition or a subquery's constant gives that order.
//! - It takes NULL for the least constant, and so drops `k > NULL` beside `k > 1`. A subquery's constant gives that NULL.

use datafusion::common::ScalarValue;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator, binary_expr, lit};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};

use super::Rule;
use crate::sql::tree::{PlanTree, Tree};

/// Wraps DataFusion's rule `push_down_filter`. It first moves the constant of each comparison to the right, and
/// replaces comparisons with NULL. It pushes no filter below an aggregate that returns a row for an empty input.
#[derive(Debug)]
pub(super) struct KeepFilters(pub(super) Rule);

impl OptimizerRule for KeepFilters {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        match &plan {
            LogicalPlan::Filter(filter) if is_total(&filter.input) => Ok(Transformed::no(plan)),
            _ => turn_filters(plan)?.transform_data(|plan| self.0.rewrite(plan, config)),
        }
    }
}

/// Whether `plan` is such an aggregate. The rule merges the filters above it in the same step.
fn is_total(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Filter(filter) => is_total(&filter.input),
        LogicalPlan::Aggregate(aggregate) => matches!(aggregate.group_expr[..], [] | [Expr::GroupingSet(_)]),
        _ => false,
    }
}

/// Turns the comparisons of a filter, and of those right below it, which the rule merges in the same step.
fn turn_filters(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    match plan {
        LogicalPlan::Filter(_) => {
            plan.rewrite_expressions(turn)?.transform_data(|plan| plan.map_children(turn_filters))
        }
        _ => Ok(Transformed::no(plan)),
    }
}

/// Puts the column first in each conjunct that compares a constant with a column. A comparison with NULL becomes NULL.
fn turn(predicate: Expr) -> Result<Transformed<Expr>> {
    use Operator::{And, Eq, Gt, GtEq, Lt, LtEq};
    let is_null = |side: &Expr| side.as_literal().is_some_and(ScalarValue::is_null);
    match predicate {
        Expr::BinaryExpr(BinaryExpr { op: And, .. }) => predicate.map_children(turn),
        Expr::BinaryExpr(BinaryExpr { left, op: Eq | Gt | GtEq | Lt | LtEq, right })
            if is_null(&left) || is_null(&right) =>
        {
            Ok(Transformed::yes(lit(ScalarValue::Boolean(None))))
        }
        Expr::BinaryExpr(BinaryExpr { left, op: op @ (Eq | Gt | GtEq | Lt | LtEq), right })
            if matches!((&*left, &*right), (Expr::Literal(..), Expr::Column(_))) =>
        {
            Ok(Transformed::yes(binary_expr(*right, op.swap().expect("a comparison has a mirror image"), *left)))
        }
        _ => Ok(Transformed::no(predicate)),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use datafusion::functions_aggregate::expr_fn::max;
    use datafusion::logical_expr::{LogicalPlanBuilder, col, lit};
    use datafusion::optimizer::OptimizerContext;
    use datafusion::optimizer::push_down_filter::PushDownFilter;

    use super::*;

    #[test]
    fn datafusion_still_moves_a_constant_filter_below_a_total() {
        let stays = |rule: &dyn OptimizerRule| {
            let rows = LogicalPlanBuilder::values(vec![vec![lit(10)]]).unwrap();
            let total = rows.aggregate(Vec::<Expr>::new(), [max(col("column1"))]).unwrap();
            let plan = total.filter(lit(false)).unwrap().build().unwrap();
            matches!(rule.rewrite(plan, &OptimizerContext::new()).unwrap().data, LogicalPlan::Filter(_))
        };
        assert!(!stays(&PushDownFilter::new()), "DataFusion keeps the filter now: remove `is_total`");
        assert!(stays(&KeepFilters(Arc::new(PushDownFilter::new()))));
    }

    #[test]
    fn datafusion_still_takes_a_turned_equality_for_a_contradiction() {
        let predicate = |rule: &dyn OptimizerRule| {
            let rows = LogicalPlanBuilder::values(vec![vec![lit(1)]]).unwrap();
            let inner = rows.filter(lit(1).eq(col("column1"))).unwrap();
            let plan = inner.filter(col("column1").eq(lit(1))).unwrap().build().unwrap();
            rule.rewrite(plan, &OptimizerContext::new()).unwrap().data.expressions()
        };
        assert_eq!(predicate(&PushDownFilter::new()), [lit(false)], "DataFusion sees both sides now: remove `turn`");
        assert_eq!(predicate(&KeepFilters(Arc::new(PushDownFilter::new()))), [col("column1").eq(lit(1))]);
    }

    #[test]
    fn datafusion_still_drops_a_comparison_with_null() {
        let keeps_null = |rule: &dyn OptimizerRule| {
            let rows = LogicalPlanBuilder::values(vec![vec![lit(2)]]).unwrap();
            let bounds = col("column1").gt(lit(ScalarValue::Int32(None))).and(col("column1").gt(lit(1)));
            let plan = rows.filter(bounds).unwrap().build().unwrap();
            rule.rewrite(plan, &OptimizerContext::new()).unwrap().data.to_string().contains("NULL")
        };
        assert!(!keeps_null(&PushDownFilter::new()), "DataFusion keeps the NULL now: remove its case from `turn`");
        assert!(keeps_null(&KeepFilters(Arc::new(PushDownFilter::new()))));
    }
}
