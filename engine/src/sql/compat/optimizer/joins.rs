//! The optimizer must keep each key of an inner join, and whether that key matches NULL with NULL.
//!
//! DataFusion 55 (`eliminate_cross_join`) reorders each *chain* of adjacent inner joins. It drops a key that does not compare
//! the two sides of a new join: one side of the key may have been simplified to a constant, or may name two tables that the
//! new order separates. It also gives all keys of a chain, and the equalities of a filter above it, the top join's rule for
//! NULL. Likewise `extract_equijoin_predicate` adds an `=` to keys that stand for `IS NOT DISTINCT FROM`.

use std::sync::Arc;

use datafusion::common::NullEquality;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::logical_expr::utils::conjunction;
use datafusion::logical_expr::{Expr, Filter, Join, JoinType, LogicalPlan, Operator, binary_expr, lit};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};

use super::Rule;
use crate::sql::tree::{PlanTree, Tree};

/// DataFusion's rule `eliminate_cross_join`, on a plan in which it can harm no key.
///
/// A filter above each chain repeats the keys that are at risk. The rule removes from it those that stay keys.
#[derive(Debug)]
pub(super) struct KeepJoinKeys(pub(super) Rule);

impl OptimizerRule for KeepJoinKeys {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        let guarded = plan.rewrite_nodes_up(guard)?.transform_data(repeat_keys)?;
        if !guarded.transformed {
            return self.0.rewrite(guarded.data, config);
        }
        let rewritten = self.0.rewrite(guarded.data, config)?.data;
        Ok(Transformed::yes(rewritten.rewrite_nodes_up(remove_fence)?.data))
    }
}

/// DataFusion's rule `extract_equijoin_predicate`, which recomputes the keys of an inner join that matches NULLs.
#[derive(Debug)]
pub(super) struct KeepNullsApart(pub(super) Rule);

impl OptimizerRule for KeepNullsApart {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        match plan {
            LogicalPlan::Join(mut join) if matches_nulls(&join) => {
                let mut conditions = Vec::from_iter(join.on.iter().map(|key| condition(&join, key)));
                conditions.extend(join.filter.take());
                join.filter = conjunction(conditions);
                join.on.clear();
                join.null_equality = NullEquality::NullEqualsNothing;
                Ok(Transformed::yes(self.0.rewrite(LogicalPlan::Join(join), config)?.data))
            }
            plan => self.0.rewrite(plan, config),
        }
    }
}

fn matches_nulls(join: &Join) -> bool {
    join.join_type == JoinType::Inner && join.null_equality == NullEquality::NullEqualsNull
}

/// What a key of `join` demands.
fn condition(join: &Join, (left, right): &(Expr, Expr)) -> Expr {
    let operator = if matches_nulls(join) { Operator::IsNotDistinctFrom } else { Operator::Eq };
    binary_expr(left.clone(), operator, right.clone())
}

/// The joins of the chain that starts at `top`. Empty if that is no inner join.
fn chain_of(top: &LogicalPlan) -> Vec<&Join> {
    let (mut joins, mut rest) = (Vec::new(), vec![top]);
    while let Some(plan) = rest.pop() {
        if let LogicalPlan::Join(join) = plan
            && join.join_type == JoinType::Inner
        {
            rest.extend([join.left.as_ref(), join.right.as_ref()]);
            joins.push(join);
        }
    }
    joins
}

/// The keys of a chain that the rule may drop. One with a single column on each side fits every order.
fn keys_at_risk(top: &LogicalPlan) -> Option<Expr> {
    let mut conditions = Vec::new();
    for join in chain_of(top) {
        for key in &join.on {
            if key.0.column_refs().len() != 1 || key.1.column_refs().len() != 1 {
                conditions.push(condition(join, key));
            }
        }
    }
    conjunction(conditions)
}

/// Protects the chains right below `node`. A join that matches NULLs shares its chain with no other key.
fn guard(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    match node {
        LogicalPlan::Join(join) if matches_nulls(&join) => {
            let apart = LogicalPlan::Join(join).map_children(|input| {
                let has_keys = chain_of(&input).iter().any(|one| !one.on.is_empty());
                if has_keys { fence(input) } else { Ok(Transformed::no(input)) }
            })?;
            fence(apart.data)
        }
        LogicalPlan::Join(join) if join.join_type == JoinType::Inner => Ok(Transformed::no(LogicalPlan::Join(join))),
        // The rule takes further keys only from the filter right above a chain.
        LogicalPlan::Filter(filter) => match keys_at_risk(&filter.input) {
            Some(keys) => filtered(filter.input, filter.predicate.and(keys)),
            None => Ok(Transformed::no(LogicalPlan::Filter(filter))),
        },
        node => node.map_children(repeat_keys),
    }
}

fn repeat_keys(top: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    match keys_at_risk(&top) {
        Some(keys) => filtered(Arc::new(top), keys),
        None => Ok(Transformed::no(top)),
    }
}

/// Any filter ends a chain, even one that keeps all rows.
fn fence(top: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let keys = keys_at_risk(&top).unwrap_or_else(|| lit(true));
    filtered(Arc::new(top), keys)
}

fn remove_fence(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    Ok(match node {
        LogicalPlan::Filter(filter) if filter.predicate == lit(true) => {
            Transformed::yes(Arc::unwrap_or_clone(filter.input))
        }
        node => Transformed::no(node),
    })
}

fn filtered(input: Arc<LogicalPlan>, predicate: Expr) -> Result<Transformed<LogicalPlan>> {
    Ok(Transformed::yes(LogicalPlan::Filter(Filter::try_new(predicate, input)?)))
}

#[cfg(test)]
mod tests {
    use datafusion::logical_expr::{LogicalPlanBuilder, col};
    use datafusion::optimizer::OptimizerContext;
    use datafusion::optimizer::eliminate_cross_join::EliminateCrossJoin;
    use datafusion::optimizer::extract_equijoin_predicate::ExtractEquijoinPredicate;

    use super::*;

    /// A join of `a` and `b` on `left` and `b.column1`.
    fn join_on(left: Expr, null_equality: NullEquality) -> Join {
        let rows = |name: &str| LogicalPlanBuilder::values(vec![vec![lit(1), lit(2)]]).unwrap().alias(name).unwrap();
        let product = rows("a").cross_join(rows("b").build().unwrap()).unwrap().build().unwrap();
        let LogicalPlan::Join(join) = product else { panic!("{product}") };
        Join { on: vec![(left, col("b.column1"))], null_equality, ..join }
    }

    fn rewritten(rule: &dyn OptimizerRule, plan: &LogicalPlan) -> LogicalPlan {
        rule.rewrite(plan.clone(), &OptimizerContext::new()).unwrap().data
    }

    fn has_two_keys(plan: LogicalPlan) -> bool {
        plan.exists(|node| Ok(matches!(node, LogicalPlan::Join(join) if join.on.len() == 2))).unwrap()
    }

    #[test]
    fn datafusion_still_drops_a_key_with_a_constant_side() {
        let plan = LogicalPlan::Join(join_on(lit(9), NullEquality::NullEqualsNothing));
        let keeps = |rule: &dyn OptimizerRule| rewritten(rule, &plan).to_string().contains("Int32(9)");
        assert!(!keeps(&EliminateCrossJoin::new()), "DataFusion keeps the key now: repeat no keys");
        assert!(keeps(&KeepJoinKeys(Arc::new(EliminateCrossJoin::new()))));
    }

    #[test]
    fn datafusion_still_lets_an_equality_match_nulls() {
        let join = join_on(col("a.column1"), NullEquality::NullEqualsNull);
        let equality = col("a.column2").eq(col("b.column2"));

        let above = filtered(Arc::new(LogicalPlan::Join(join.clone())), equality.clone()).unwrap().data;
        assert!(has_two_keys(rewritten(&EliminateCrossJoin::new(), &above)), "remove the fences");
        assert!(!has_two_keys(rewritten(&KeepJoinKeys(Arc::new(EliminateCrossJoin::new())), &above)));

        let within = LogicalPlan::Join(Join { filter: Some(equality), ..join });
        assert!(has_two_keys(rewritten(&ExtractEquijoinPredicate::new(), &within)), "remove KeepNullsApart");
        assert!(!has_two_keys(rewritten(&KeepNullsApart(Arc::new(ExtractEquijoinPredicate::new())), &within)));
    }
}
