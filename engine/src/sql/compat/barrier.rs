//! Keeps the physical optimizer from trusting false claims about order and constants.
//!
//! Each operator claims an order for its rows, and that some of its columns are constant. The optimizer removes and moves
//! sorts by these claims, and an aggregate ends a group by them. DataFusion gets them wrong in these places:
//!
//! | Operator | Mistake |
//! |---|---|
//! | A join | A padded column stays constant. The rows have the order of both inputs. |
//! | A limit | A sort moves below it, or passes its own limit down without the OFFSET. |
//! | Grouping sets | A column stays constant although some sets leave it NULL. |
//! | A filter that computes | `k` is constant after `k / 4 = 0`. A true claim is lost when the condition is [checked](super::checked). |
//!
//! A [`BarrierExec`] above such an operator claims nothing, and no sort passes it. It stays in the final plan, because sorts
//! and aggregates read the claims again whenever they are rebuilt or run.
//!
//! The optimizer also removes a subquery's sort that no operator claims to need. It is kept for those that depend on it.

use std::fmt;
use std::sync::Arc;

use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::error::Result;
use datafusion::execution::TaskContext;
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use datafusion::physical_expr::expressions::{BinaryExpr, CastExpr, NegativeExpr};
use datafusion::physical_expr::{EquivalenceProperties, Partitioning, PhysicalExpr, ScalarFunctionExpr};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_optimizer::output_requirements::{OutputRequirementExec, OutputRequirements};
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::{CrossJoinExec, HashJoinExec, NestedLoopJoinExec};
use datafusion::physical_plan::limit::GlobalLimitExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec};
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, ExecutionPlanProperties, PlanProperties, SendableRecordBatchStream,
};

use crate::sql::tree::Tree;

type Plan = Arc<dyn ExecutionPlan>;

/// Puts a [`BarrierExec`] between each doubtful claim and the operator that would read it. It runs before DataFusion's rules.
#[derive(Debug)]
pub(in crate::sql) struct Barriers;

impl PhysicalOptimizerRule for Barriers {
    fn optimize(&self, plan: Plan, config: &ConfigOptions) -> Result<Plan> {
        with_barriers(plan, false, config).data()
    }

    fn name(&self) -> &str {
        "barriers"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// `is_read`: an operator above `plan` reads its claims. Other plans need no barrier, so a LIMIT still reaches their joins
/// and filters.
fn with_barriers(plan: Plan, is_read: bool, config: &ConfigOptions) -> Result<Transformed<Plan>> {
    if is_read && is_doubtful(&plan)? {
        let input = with_barriers(plan, false, config)?.data;
        return Ok(Transformed::yes(Arc::new(BarrierExec::new(input))));
    }
    let is_read = is_read || reads_claims(&plan);
    plan.map_children(|input| with_barriers(input, is_read, config))?.transform_data(|plan| keep_sort(plan, config))
}

/// Whether `plan` is a sort, an aggregate or a window with keys.
fn reads_claims(plan: &Plan) -> bool {
    plan.is::<SortExec>() || plan.is::<AggregateExec>() || plan.required_input_ordering().iter().any(Option::is_some)
}

/// Whether `plan` is one of the operators in the module's table, or a projection of one. The barrier goes above such a
/// projection, so that the optimizer can still merge it into a join or a filter.
fn is_doubtful(plan: &Plan) -> Result<bool> {
    if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        return is_doubtful(projection.input());
    }
    if let Some(filter) = plan.downcast_ref::<FilterExec>() {
        return filter.predicate().exists(|part| Ok(computes(part)));
    }
    if let Some(aggregate) = plan.downcast_ref::<AggregateExec>() {
        return Ok(aggregate.group_expr().has_grouping_set());
    }
    let is_join = plan.is::<HashJoinExec>() || plan.is::<NestedLoopJoinExec>() || plan.is::<CrossJoinExec>();
    let is_limit = plan.is::<GlobalLimitExec>() || plan.fetch().is_some();
    Ok(is_join || is_limit)
}

fn computes(expr: &Arc<dyn PhysicalExpr>) -> bool {
    expr.downcast_ref::<BinaryExpr>().is_some_and(|binary| binary.op().is_numerical_operators())
        || expr.downcast_ref::<CastExpr>().is_some()
        || expr.downcast_ref::<NegativeExpr>().is_some()
        || expr.downcast_ref::<ScalarFunctionExpr>().is_some()
}

/// Whether the result of `plan` shows the order of its input, although it does not ask for one.
fn shows_order(plan: &Plan) -> bool {
    let lists = |call: &Arc<AggregateFunctionExpr>| {
        matches!(call.fun().name(), "array_agg" | "first_value" | "last_value" | "nth_value" | "string_agg")
    };
    match plan.downcast_ref::<AggregateExec>() {
        Some(aggregate) => aggregate.aggr_expr().iter().any(lists),
        None => plan.is::<WindowAggExec>() || plan.is::<BoundedWindowAggExec>(),
    }
}

/// Marks the nearest sorts at or below `plan` as required.
fn keep_nearest_sorts(plan: Plan, config: &ConfigOptions) -> Result<Transformed<Plan>> {
    if plan.is::<SortExec>() {
        return OutputRequirements::new_add_mode().optimize(plan, config).map(Transformed::yes);
    }
    if plan.is::<AggregateExec>() || plan.is::<OutputRequirementExec>() {
        return Ok(Transformed::no(plan));
    }
    plan.map_children(|input| keep_nearest_sorts(input, config))
}

/// If `plan` is a limit, marks its sort as required, as DataFusion marks the sort of the whole query.
///
/// A limit does not claim to need an order. So its sort would be removed if a projection between them drops the sort keys.
fn keep_sort(plan: Plan, config: &ConfigOptions) -> Result<Transformed<Plan>> {
    if shows_order(&plan) {
        return plan.map_children(|input| keep_nearest_sorts(input, config));
    }
    if !plan.is::<GlobalLimitExec>() {
        return Ok(Transformed::no(plan));
    }
    let marked = OutputRequirements::new_add_mode().optimize(plan.clone(), config)?;

    // If the limit has no sort below it, DataFusion puts the requirement on top of the plan. That one is not needed.
    Ok(if marked.is::<OutputRequirementExec>() { Transformed::no(plan) } else { Transformed::yes(marked) })
}

/// The rows of its input, without any claim about them.
#[derive(Debug)]
struct BarrierExec {
    input: Plan,
    properties: Arc<PlanProperties>,
}

impl BarrierExec {
    fn new(input: Plan) -> BarrierExec {
        let properties = PlanProperties::new(
            EquivalenceProperties::new(input.schema()),
            Partitioning::UnknownPartitioning(input.output_partitioning().partition_count()),
            input.pipeline_behavior(),
            input.boundedness(),
        );
        BarrierExec { input, properties: Arc::new(properties) }
    }
}

impl DisplayAs for BarrierExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for BarrierExec {
    fn name(&self) -> &str {
        "BarrierExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Plan> {
        vec![&self.input]
    }

    fn with_new_children(self: Arc<Self>, mut inputs: Vec<Plan>) -> Result<Plan> {
        Ok(Arc::new(BarrierExec::new(inputs.remove(0))))
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        self.input.execute(partition, context)
    }
}
