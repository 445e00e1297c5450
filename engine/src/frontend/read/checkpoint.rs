//! The places in a physical plan where a query can be stopped.
//!
//! Each batch that leaves an operator passes a checkpoint. A join can work for long without any output, so [`joins`]
//! also checks between its steps. Checkpoints count two kinds of memory that DataFusion does not: the rows that a
//! window buffers, and the batch that a join is about to build.

mod joins;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use arrow::array::RecordBatch;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::error::Result;
use datafusion::execution::TaskContext;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::execution_plan::replace_children_if_necessary;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec};
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, SendableRecordBatchStream,
};
use futures::TryStreamExt;
use seedbed_io::compute::pause;

use super::query::bytes;
use crate::sql::Meter;
use crate::sql::tree::Tree;

/// An operator pauses after this many batches.
const BATCHES_PER_PAUSE: usize = 512;

type Plan = Arc<dyn ExecutionPlan>;

/// Makes `plan` fail soon after `meter` does.
pub(in crate::frontend) fn with_checkpoints(plan: Plan, meter: &Arc<Meter>) -> Result<Plan> {
    plan.transform_up(|operator| {
        let is_window = operator.is::<WindowAggExec>() || operator.is::<BoundedWindowAggExec>();
        let operator = if is_window { counted_window(operator, meter)? } else { joins::checked(operator, meter)? };

        let meter = meter.clone();
        Ok(Transformed::yes(Checkpoint::after(operator, move |batch| {
            // Operators could otherwise add a large column each, without bound.
            if meter.release() {
                meter.reserve(bytes(batch))?;
            }
            meter.check()
        })))
    })
    .data()
}

/// `plan` as EXPLAIN shows it.
pub(in crate::frontend) fn without_checkpoints(plan: Plan) -> Result<Plan> {
    plan.transform_up(|operator| match operator.downcast_ref::<Checkpoint>() {
        Some(checkpoint) => Ok(Transformed::yes(checkpoint.input.clone())),
        None => Ok(Transformed::no(operator)),
    })
    .data()
}

/// Counts the rows that have entered `window` and have not left it.
fn counted_window(window: Plan, meter: &Meter) -> Result<Plan> {
    let buffered = Arc::new((AtomicUsize::new(0), meter.reserve(0)?));
    let entering = buffered.clone();
    let input = Checkpoint::after(window.children()[0].clone(), move |batch| {
        let (rows, memory) = &*entering;
        rows.fetch_add(batch.num_rows(), Ordering::Relaxed);
        // Each row also gets a result.
        memory.try_grow(bytes(batch) + batch.num_rows() * size_of::<u64>())
    });

    Ok(Checkpoint::after(replace_children_if_necessary(window, vec![input])?, move |batch| {
        let (rows, memory) = &*buffered;
        let before = rows.fetch_sub(batch.num_rows(), Ordering::Relaxed);
        memory.shrink((memory.size().div_ceil(before.max(1)) * batch.num_rows()).min(memory.size()));
        Ok(())
    }))
}

type Check = dyn Fn(&RecordBatch) -> Result<()> + Send + Sync;

/// Passes on the batches of its input, as long as a check accepts them.
#[derive(Clone)]
pub(in crate::frontend) struct Checkpoint {
    input: Plan,
    check: Arc<Check>,
    batches: Arc<AtomicUsize>,
}

impl Checkpoint {
    pub(in crate::frontend) fn after(
        input: Plan,
        check: impl Fn(&RecordBatch) -> Result<()> + Send + Sync + 'static,
    ) -> Plan {
        Arc::new(Checkpoint { input, check: Arc::new(check), batches: Arc::default() })
    }
}

impl ExecutionPlan for Checkpoint {
    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let input = self.input.execute(partition, context)?;
        let schema = input.schema();
        let Checkpoint { check, batches, .. } = self.clone();
        let checked = input.and_then(move |batch| {
            let checked = check(&batch);
            let count = batches.fetch_add(1, Ordering::Relaxed) + 1;
            async move {
                if count.is_multiple_of(BATCHES_PER_PAUSE) {
                    pause().await;
                }
                checked.map(|()| batch)
            }
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(schema, checked)))
    }

    fn name(&self) -> &str {
        "Checkpoint"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.input.properties()
    }

    fn children(&self) -> Vec<&Plan> {
        vec![&self.input]
    }

    fn with_new_children(self: Arc<Self>, mut inputs: Vec<Plan>) -> Result<Plan> {
        Ok(Arc::new(Checkpoint { input: inputs.remove(0), ..Arc::unwrap_or_clone(self) }))
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }
}

impl DisplayAs for Checkpoint {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl fmt::Debug for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple(self.name()).field(&self.input).finish()
    }
}
