//! Checkpoints inside joins.
//!
//! A join evaluates its condition for one batch of candidate pairs at a time, whether it emits them or not. The check
//! is therefore part of the condition. A cross join has no condition, but it emits every pair.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use arrow::array::RecordBatch;
use arrow::datatypes::{FieldRef, Schema};
use datafusion::common::JoinType;
use datafusion::common::cast::as_boolean_array;
use datafusion::error::Result;
use datafusion::logical_expr::ColumnarValue;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::lit;
use datafusion::physical_plan::execution_plan::replace_children_if_necessary;
use datafusion::physical_plan::joins::utils::JoinFilter;
use datafusion::physical_plan::joins::{CrossJoinExec, HashJoinExec, NestedLoopJoinExec, NestedLoopJoinExecBuilder};
use parking_lot::Mutex;

use super::{Checkpoint, Plan};
use crate::sql::{Meter, array_bytes};

/// Adds checks to a join. Returns any other operator as it is.
pub(super) fn checked(operator: Plan, meter: &Arc<Meter>) -> Result<Plan> {
    let is_cross = operator.is::<CrossJoinExec>();
    if !is_cross && !operator.is::<HashJoinExec>() && !operator.is::<NestedLoopJoinExec>() {
        return Ok(operator);
    }
    let output = Arc::new(Output { meter: meter.clone(), inputs: Mutex::default(), rows: AtomicUsize::new(0) });

    // Measure the columns that the join copies to its output.
    let schema = operator.schema();
    let measured = |(side, input): (usize, &Plan)| {
        let columns = input.schema();
        let is_copied = |at: &usize| schema.column_with_name(columns.field(*at).name()).is_some();
        let copied: Vec<usize> = (0..columns.fields().len()).filter(is_copied).collect();
        let output = output.clone();
        Checkpoint::after(input.clone(), move |batch| {
            output.measure(side, batch, &copied);
            // A cross join copies one left row to all rows of a right batch.
            if is_cross && side == 1 { output.check_room(batch.num_rows()) } else { Ok(()) }
        })
    };
    let inputs = operator.children().into_iter().enumerate().map(measured).collect();
    let operator = replace_children_if_necessary(operator, inputs)?;

    let operator = if let Some(join) = operator.downcast_ref::<HashJoinExec>() {
        join.builder().with_filter(Some(condition(join.filter(), *join.join_type(), &output))).build_exec()?
    } else if let Some(join) = operator.downcast_ref::<NestedLoopJoinExec>() {
        let condition = condition(join.filter(), *join.join_type(), &output);
        Arc::new(NestedLoopJoinExecBuilder::from(join).with_filter(Some(condition)).build()?)
    } else {
        return Ok(operator);
    };
    Ok(Checkpoint::after(operator, move |_| {
        output.rows.store(0, Ordering::Relaxed);
        Ok(())
    }))
}

/// Estimates the batch that a join is building. It can repeat one long value thousands of times.
#[derive(Debug)]
struct Output {
    meter: Arc<Meter>,
    /// The bytes and rows that each input has delivered.
    inputs: Mutex<[(usize, usize); 2]>,
    /// The pairs that have matched since the last batch.
    rows: AtomicUsize,
}

impl Output {
    fn measure(&self, side: usize, batch: &RecordBatch, columns: &[usize]) {
        let (bytes, rows) = &mut self.inputs.lock()[side];
        *bytes += columns.iter().map(|at| array_bytes(batch.column(*at))).sum::<usize>();
        *rows += batch.num_rows();
    }

    /// Fails unless the query has memory for `rows` rows of the average size.
    fn check_room(&self, rows: usize) -> Result<()> {
        let inputs = *self.inputs.lock();
        let row_bytes: usize = inputs.iter().map(|(bytes, rows)| bytes / rows.max(&1)).sum();
        self.meter.reserve(rows * row_bytes).map(drop)
    }
}

fn condition(filter: Option<&JoinFilter>, kind: JoinType, output: &Arc<Output>) -> JoinFilter {
    let filter = filter.cloned().unwrap_or_else(|| JoinFilter::new(lit(true), Vec::new(), Arc::new(Schema::empty())));
    let emits_pairs = kind == JoinType::Inner || kind.is_outer();
    let checked = Condition { inner: filter.expression().clone(), emits_pairs, output: output.clone() };
    JoinFilter::new(Arc::new(checked), filter.column_indices().to_vec(), filter.schema().clone())
}

/// A join's condition, with the checks.
#[derive(Clone, Debug)]
struct Condition {
    inner: Arc<dyn PhysicalExpr>,
    emits_pairs: bool,
    output: Arc<Output>,
}

impl PhysicalExpr for Condition {
    fn evaluate(&self, pairs: &RecordBatch) -> Result<ColumnarValue> {
        self.output.meter.check()?;
        let matches = self.inner.evaluate(pairs)?.into_array(pairs.num_rows())?;
        self.output.meter.release();

        if self.emits_pairs {
            let count = as_boolean_array(&matches)?.true_count();
            self.output.check_room(self.output.rows.fetch_add(count, Ordering::Relaxed) + count)?;
        }
        Ok(ColumnarValue::Array(matches))
    }

    fn return_field(&self, input: &Schema) -> Result<FieldRef> {
        self.inner.return_field(input)
    }

    fn children(&self) -> Vec<&Arc<dyn PhysicalExpr>> {
        vec![&self.inner]
    }

    fn with_new_children(self: Arc<Self>, mut children: Vec<Arc<dyn PhysicalExpr>>) -> Result<Arc<dyn PhysicalExpr>> {
        Ok(Arc::new(Condition { inner: children.remove(0), ..Arc::unwrap_or_clone(self) }))
    }

    fn fmt_sql(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt_sql(f)
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.inner, f)
    }
}

impl PartialEq for Condition {
    fn eq(&self, other: &Condition) -> bool {
        self.inner.eq(&other.inner)
    }
}

impl Eq for Condition {}

impl Hash for Condition {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.inner.hash(state);
    }
}
