//! A hash join that reads its smaller side first, and gives the keys of that side to a scan of the other.
//!
//! There are no statistics. So the join guesses from the conditions which side is smaller, and reads the start of that
//! side. If the side ends there, it becomes the hash table. Otherwise the rows that were read are put back. A wrong
//! guess therefore costs no second read, and no large hash table.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch};
use arrow::datatypes::SchemaRef;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{JoinType, NullEquality};
use datafusion::error::Result;
use datafusion::execution::TaskContext;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::CastExpr;
use datafusion::physical_expr_common::physical_expr::is_volatile;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::execution_plan::replace_children_if_necessary;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::HashJoinExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, SendableRecordBatchStream,
};
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt, TryFutureExt, TryStreamExt};
use parking_lot::Mutex;

use super::RegionScan;
use super::access::Access;
use super::plans::{Plan, input_column, plain_column, row_by_row};
use crate::frontend::read::query::bytes;
use crate::options::Options;
use crate::sql::tree::Tree;
use crate::types::{ColumnType, Condition, Predicate, Value};

const LEFT: usize = 0;
const RIGHT: usize = 1;

/// A small side has at most this many rows, and takes at most this part of a query's memory.
const SMALL_ROWS: usize = 65_536;
const SMALL_PART: u64 = 16;

/// The most keys that a scan gets if it can seek to them.
const SOUGHT_KEYS: usize = 4_096;

/// The most keys that a scan gets if it must compare them with each row.
const COMPARED_KEYS: usize = 32;

/// Wraps `plan` if it is a hash join that reads a table.
pub(super) fn small_side_first(plan: &Plan, options: &Options) -> Result<Option<Plan>> {
    if !plan.is::<HashJoinExec>() || !plan.exists(|operator| Ok(operator.is::<RegionScan>()))? {
        return Ok(None);
    }
    let small_bytes = usize::try_from(options.query_memory_bytes / SMALL_PART).unwrap_or(usize::MAX);
    Ok(Some(Arc::new(SmallSideFirst { join: plan.clone(), small_bytes })))
}

/// Runs a [`HashJoinExec`]. It has the inputs of that join.
#[derive(Clone, Debug)]
struct SmallSideFirst {
    join: Plan,
    small_bytes: usize,
}

impl SmallSideFirst {
    fn join(&self) -> &HashJoinExec {
        self.join.downcast_ref().expect("it wraps a hash join")
    }

    /// Whether the right side can be the hash table.
    fn can_swap(&self) -> bool {
        !self.join().null_aware && !matches!(self.join().join_type(), JoinType::LeftMark | JoinType::RightMark)
    }

    /// Whether the result stays the same without the rows of `side` whose keys the other side lacks.
    fn ignores_unmatched(&self, side: usize) -> bool {
        let join = self.join();
        let ignores = match join.join_type() {
            JoinType::Inner | JoinType::LeftSemi | JoinType::RightSemi => true,
            JoinType::Left | JoinType::LeftAnti | JoinType::LeftMark => side == RIGHT,
            JoinType::Right | JoinType::RightAnti | JoinType::RightMark => side == LEFT,
            JoinType::Full => false,
        };
        ignores && !join.null_aware && join.null_equality() == NullEquality::NullEqualsNothing
    }

    fn first_side(&self) -> usize {
        let is_smaller = Size::of(self.join().right()) < Size::of(self.join().left());
        if is_smaller && self.can_swap() && self.ignores_unmatched(LEFT) { RIGHT } else { LEFT }
    }

    async fn start(self, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let mut inputs = vec![self.join().left().clone(), self.join().right().clone()];
        let first = self.first_side();
        let second = if first == LEFT { RIGHT } else { LEFT };
        let head = Head::read(&inputs[first], self.small_bytes, &context).await?;

        let mut is_swapped = head.is_whole() && first == RIGHT;
        if head.is_whole() && self.ignores_unmatched(second) {
            for (left, right) in self.join().on() {
                let keys = [left, right];
                inputs[second] = with_keys_of(&head, keys[first], &inputs[second], keys[second])?;
            }
        } else if !head.is_whole() && first == LEFT && self.can_swap() {
            let right = Head::read(&inputs[RIGHT], self.small_bytes, &context).await?;
            is_swapped = right.is_whole();
            inputs[RIGHT] = right.put_back()?;
        }
        inputs[first] = head.put_back()?;

        let join = self.join().builder().reset_state().with_new_children(inputs)?.build()?;
        match is_swapped {
            true => join.swap_inputs(*join.partition_mode())?.execute(0, context),
            false => join.execute(0, context),
        }
    }
}

/// A guess at the number of an operator's rows. Fewer come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Size {
    /// The statement lists the rows, or limits their number.
    Listed,
    /// Those with some values of a key or an index.
    Sought,
    Filtered,
    Whole,
}

impl Size {
    fn of(plan: &Plan) -> Size {
        if let Some(scan) = plan.downcast_ref::<RegionScan>() {
            let all = Access::all(&scan.source, &scan.predicates);
            return match (all[0].lists_rows(), all.iter().any(|access| access.narrowed.listed > 0)) {
                (true, _) => Size::Listed,
                (false, true) => Size::Sought,
                // A join above may have given it a list.
                (false, false) if scan.predicates.iter().any(|one| matches!(one.condition, Condition::In(_))) => {
                    Size::Filtered
                }
                (false, false) => Size::Whole,
            };
        }
        let is_total = plan.downcast_ref::<AggregateExec>().is_some_and(|total| total.group_expr().is_empty());
        if is_total || plan.fetch().is_some() {
            return Size::Listed;
        }
        let of_inputs = plan.children().into_iter().map(Size::of).min().unwrap_or(Size::Listed);
        if plan.is::<FilterExec>() { of_inputs.min(Size::Filtered) } else { of_inputs }
    }
}

/// The first rows of a side.
struct Head {
    schema: SchemaRef,
    batches: Vec<RecordBatch>,
    /// None: the side has ended, and is small.
    rest: Option<SendableRecordBatchStream>,
    /// The memory of `batches`, until the join takes them.
    memory: MemoryReservation,
}

impl Head {
    async fn read(side: &Plan, small_bytes: usize, context: &Arc<TaskContext>) -> Result<Head> {
        let memory = MemoryConsumer::new("JoinHead").register(context.memory_pool());
        let mut head = Head { schema: side.schema(), batches: Vec::new(), rest: None, memory };
        let mut rest = side.execute(0, context.clone())?;
        let mut rows = 0;
        while let Some(batch) = rest.try_next().await? {
            rows += batch.num_rows();
            let has_room = head.memory.try_grow(bytes(&batch)).is_ok() && head.memory.size() <= small_bytes;
            head.batches.push(batch);
            if rows > SMALL_ROWS || !has_room {
                head.rest = Some(rest);
                break;
            }
        }
        Ok(head)
    }

    fn is_whole(&self) -> bool {
        self.rest.is_none()
    }

    /// An operator that returns all rows of the side, once.
    fn put_back(self) -> Result<Plan> {
        let Head { schema, batches, rest, .. } = self;
        let rows = futures::stream::iter(batches).map(Ok).chain(futures::stream::iter(rest).flatten());
        let replay = Replay { schema: schema.clone(), rows: Mutex::new(Some(rows.boxed())) };
        Ok(Arc::new(StreamingTableExec::try_new(schema, vec![Arc::new(replay)], None, [], false, None)?))
    }
}

struct Replay {
    schema: SchemaRef,
    rows: Mutex<Option<BoxStream<'static, Result<RecordBatch>>>>,
}

impl PartitionStream for Replay {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, _: Arc<TaskContext>) -> SendableRecordBatchStream {
        let rows = self.rows.lock().take();
        Box::pin(RecordBatchStreamAdapter::new(self.schema.clone(), rows.expect("a join reads each input once")))
    }
}

impl fmt::Debug for Replay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replay").finish_non_exhaustive()
    }
}

/// Lets `other` leave out the rows whose `other_key` is not the `key` of any row of `small`.
fn with_keys_of(
    small: &Head,
    key: &Arc<dyn PhysicalExpr>,
    other: &Plan,
    other_key: &Arc<dyn PhysicalExpr>,
) -> Result<Plan> {
    let Some(at) = key_column(other_key, &other.schema()).filter(|_| !is_volatile(key)) else {
        return Ok(other.clone());
    };
    let cells = |batch: &RecordBatch| key.evaluate(batch)?.into_array(batch.num_rows());
    let keys = small.batches.iter().map(cells).collect::<Result<Vec<_>>>()?;
    Ok(with_keys(other, at, &keys)?.unwrap_or_else(|| other.clone()))
}

/// Gives `keys` to the scan that the column `at` of `plan` comes from. None: no scan can use them.
fn with_keys(plan: &Plan, at: usize, keys: &[ArrayRef]) -> Result<Option<Plan>> {
    if let Some(scan) = plan.downcast_ref::<RegionScan>() {
        return Ok(scan_of_keys(scan, at, keys).map(|scan| Arc::new(scan) as Plan));
    }
    let Some((side, at)) = origin(plan, at) else { return Ok(None) };
    let mut inputs: Vec<Plan> = plan.children().into_iter().cloned().collect();
    let Some(input) = with_keys(&inputs[side], at, keys)? else { return Ok(None) };
    inputs[side] = input;
    replace_children_if_necessary(plan.clone(), inputs).map(Some)
}

/// The input of `plan` that its column `at` comes from, and the column there. None unless leaving out the rows with
/// some value there only removes the rows with that value here.
fn origin(plan: &Plan, at: usize) -> Option<(usize, usize)> {
    if let Some(input) = row_by_row(plan) {
        return Some((0, input_column(plan, at, |expr| key_column(expr, &input.schema()))?));
    }
    if let Some(aggregate) = plan.downcast_ref::<AggregateExec>() {
        let groups = aggregate.group_expr();
        if groups.has_grouping_set() || aggregate.limit_options().is_some() {
            return None;
        }
        return Some((0, key_column(&groups.expr().get(at)?.0, &aggregate.input().schema())?));
    }

    let join = plan.downcast_ref::<SmallSideFirst>().filter(|join| join.fetch().is_none())?.join();
    let at = join.projection.as_ref().map_or(at, |kept| kept[at]);
    let of_right = at.checked_sub(join.left().schema().fields().len());
    match (join.join_type(), of_right) {
        (JoinType::RightSemi | JoinType::RightAnti, _) => Some((RIGHT, at)),
        (JoinType::Inner | JoinType::Right, Some(at)) => Some((RIGHT, at)),
        (JoinType::Inner | JoinType::Left | JoinType::LeftSemi | JoinType::LeftAnti | JoinType::LeftMark, None) => {
            Some((LEFT, at))
        }
        _ => None,
    }
}

/// The column that has the values of `expr`. A signed integer may have been widened, to compare it with a wider one.
fn key_column(expr: &Arc<dyn PhysicalExpr>, input: &SchemaRef) -> Option<usize> {
    let Some(cast) = expr.downcast_ref::<CastExpr>() else { return plain_column(expr) };
    let at = plain_column(cast.expr())?;
    let (from, to) = (input.field(at).data_type(), cast.cast_type());
    (from.is_signed_integer() && to.is_signed_integer() && from.primitive_width() <= to.primitive_width()).then_some(at)
}

/// `scan` for only the rows that have one of `keys` in the column `at`. None: that would not pay.
fn scan_of_keys(scan: &RegionScan, at: usize, keys: &[ArrayRef]) -> Option<RegionScan> {
    let column = scan.column(at)?;
    // A join takes -0.0 for 0.0, and a region does not.
    let is_float = matches!(column.column_type, ColumnType::Float32 | ColumnType::Float64);
    if is_float || scan.limit.is_some() || !scan.walks.is_empty() {
        return None;
    }

    let mut values = BTreeSet::new();
    let cells = keys.iter().flat_map(|cells| (0..cells.len()).map(|row| Value::of_cell(cells, row)));
    for value in cells.filter(|value| value.fits(column.column_type)) {
        values.insert(value);
        if values.len() > SOUGHT_KEYS {
            return None;
        }
    }
    let count = values.len();
    let mut predicates = scan.predicates.clone();
    predicates.push(Predicate { column: column.name.clone(), condition: Condition::In(Vec::from_iter(values)) });

    let listed = predicates.iter().filter_map(|predicate| predicate.condition.values()).flatten();
    let fits = listed.map(value_bytes).sum::<usize>() as u64 <= scan.source.frontend.options().rpc_frame_bytes / 4;
    if !fits || count > COMPARED_KEYS && !Access::best(&scan.source, &predicates).seeks(column) {
        return None;
    }

    // The snapshot covers only the regions that were planned.
    let mut narrower = RegionScan::new(scan.source.clone(), scan.schema.clone(), predicates, None);
    narrower.regions.retain(|region| scan.regions.contains(region));
    Some(RegionScan { properties: scan.properties.clone(), ..narrower })
}

/// An upper bound of the value's size in a request.
fn value_bytes(value: &Value) -> usize {
    let contents = match value {
        Value::String(text) => text.len(),
        Value::Binary(bytes) => bytes.len(),
        _ => 0,
    };
    size_of::<Value>() + contents
}

impl ExecutionPlan for SmallSideFirst {
    fn execute(&self, _partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let rows = self.clone().start(context).boxed().try_flatten_stream();
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }

    fn name(&self) -> &str {
        "SmallSideFirst"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.join.properties()
    }

    fn fetch(&self) -> Option<usize> {
        self.join.fetch()
    }

    fn children(&self) -> Vec<&Plan> {
        self.join.children()
    }

    fn with_new_children(self: Arc<Self>, inputs: Vec<Plan>) -> Result<Plan> {
        let join = replace_children_if_necessary(self.join.clone(), inputs)?;
        Ok(Arc::new(SmallSideFirst { join, small_bytes: self.small_bytes }))
    }

    fn apply_expressions(
        &self,
        each: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        self.join.apply_expressions(each)
    }
}

impl DisplayAs for SmallSideFirst {
    fn fmt_as(&self, format: DisplayFormatType, f: &mut fmt::Formatter) -> fmt::Result {
        self.join.fmt_as(format, f)?;
        if self.first_side() == RIGHT { f.write_str(", first=right") } else { Ok(()) }
    }
}
