//! Keeps DataFusion's `ProjectionPushdown` away from a plan with a window function.
//!
//! A window's input is not sorted by a partition key that a filter has made constant. The rule then moves a projection into
//! that filter, which forgets a constant expression such as `k / 4`. The window fails, because its key seems unordered.

use std::sync::Arc;

use datafusion::common::tree_node::TreeNode;
use datafusion::config::ConfigOptions;
use datafusion::error::Result;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_optimizer::projection_pushdown::ProjectionPushdown;
use datafusion::physical_plan::ExecutionPlan;

#[derive(Debug)]
pub(in crate::sql) struct PushProjections;

impl PhysicalOptimizerRule for PushProjections {
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, config: &ConfigOptions) -> Result<Arc<dyn ExecutionPlan>> {
        let has_window = plan.exists(|node| Ok(node.name().ends_with("WindowAggExec")))?;
        if has_window { Ok(plan) } else { ProjectionPushdown::new().optimize(plan, config) }
    }

    fn name(&self) -> &str {
        "ProjectionPushdown"
    }

    fn schema_check(&self) -> bool {
        true
    }
}
