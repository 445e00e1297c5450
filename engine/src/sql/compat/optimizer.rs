//! DataFusion's logical optimizer, with workarounds for four of its rules and with a deadline.
//!
//! Each workaround has a test that runs DataFusion's own rule and fails when the workaround can go.

mod constants;
mod distinct;
mod filters;
mod joins;

use std::sync::Arc;

use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::execution::SessionState;
use datafusion::logical_expr::LogicalPlan;
use datafusion::optimizer::{ApplyOrder, Optimizer, OptimizerConfig, OptimizerRule};

use super::wide::without_projection;
use crate::sql::budget::Budget;

type Rule = Arc<dyn OptimizerRule + Send + Sync>;

/// The rules that optimize queries.
pub(in crate::sql) fn rules() -> Vec<Rule> {
    let corrected = |rule: Rule| -> Rule {
        match rule.name() {
            "simplify_expressions" => Arc::new(constants::CheckConstants(rule)),
            "extract_equijoin_predicate" => Arc::new(joins::KeepNullsApart(rule)),
            "push_down_filter" => Arc::new(filters::KeepFilters(rule)),
            "single_distinct_aggregation_to_group_by" => Arc::new(distinct::KeepDistinct(rule)),
            _ => rule,
        }
    };
    Optimizer::new().rules.into_iter().map(corrected).collect()
}

/// Does what [`SessionState::optimize`] does, but stops at the deadline of `budget`.
pub(in crate::sql) fn optimize(state: &SessionState, plan: &LogicalPlan, budget: &Budget) -> Result<LogicalPlan> {
    budget.check_time()?;
    let plan = without_projection(plan.clone())?.data;
    let plan = state.analyzer().execute_and_check(plan, state.config_options(), |_, _| {})?;
    let timed = |rule: &Rule| Arc::new(Timed { rule: rule.clone(), budget: budget.clone() }) as Rule;
    let optimizer = Optimizer::with_rules(state.optimizers().iter().map(timed).collect());
    optimizer.optimize(plan, state, |_, _| {})
}

/// A rule that checks the deadline before each rewrite.
#[derive(Debug)]
struct Timed {
    rule: Rule,
    budget: Budget,
}

impl OptimizerRule for Timed {
    fn name(&self) -> &str {
        self.rule.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.rule.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        self.budget.check_time()?;
        self.rule.rewrite(plan, config)
    }
}
