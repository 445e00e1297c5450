//! The compiled expressions of statements by key, and a node's cache of them.
//!
//! The planner plans a [`Shape`] once, as a query. The filters and projections of that plan then run on each
//! execution's row.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions};
use arrow::datatypes::{Schema as ArrowSchema, SchemaRef};
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::DataFusionError;
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::{BinaryExpr, LikeExpr, Literal};
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::physical_plan::filter::{FilterExec, batch_filter};
use datafusion::physical_plan::projection::ProjectionExec;
use futures::FutureExt;
use parking_lot::{Mutex, MutexGuard};

use crate::catalog::TableDef;
use crate::error::{Error, Result};
use crate::frontend::Frontend;
use crate::frontend::deadline::Deadline;
use crate::frontend::read::query::bytes;
use crate::frontend::read::scan::{RegionScan, RegionTable};
use crate::sql::lookup::Shape;
use crate::sql::tree::Tree;
use crate::sql::{Meter, TARGET, Tables, array_bytes};

/// The most shapes in the cache.
const SHAPES: usize = 128;

/// The longest text of a shape in the cache.
const TEXT_BYTES: usize = 8 << 10;

/// The greatest [`Program::size`].
const PROGRAM_SIZE: usize = 2_048;

/// A program runs on the statement's task if its size times the bytes of its input is at most this.
const QUICK_WORK: usize = 1 << 18;

/// Functions whose time and result grow only in proportion to their arguments.
const QUICK_FUNCTIONS: &str = "|| abs add btrim cast castable character_length coalesce concat date_part date_trunc divide \
    extract greatest least left lower ltrim multiply narrow_cast octet_length remainder right rounded rounded_down rounded_up \
    rtrim spread starts_with substr subtract truncated upper";

/// A shape and its program. None: statements of that shape need the planner.
type Entry = (Shape, Option<Arc<Program>>);

/// The cache, with the most recently used shape first.
#[derive(Default)]
pub(in crate::frontend) struct Programs(Mutex<VecDeque<Entry>>);

impl Programs {
    fn get(&self, shape: &Shape) -> Option<Option<Arc<Program>>> {
        let mut entries = self.entries();
        let at = entries.iter().position(|(known, _)| known == shape)?;
        let entry = entries.remove(at)?;
        let program = entry.1.clone();
        entries.push_front(entry);
        Some(program)
    }

    fn insert(&self, entry: Entry) {
        let mut entries = self.entries();
        // Concurrent statements may have compiled the same shape.
        entries.retain(|(known, _)| *known != entry.0);
        entries.truncate(SHAPES - 1);
        entries.push_front(entry);
    }

    fn entries(&self) -> MutexGuard<'_, VecDeque<Entry>> {
        self.0.lock()
    }
}

/// Computes a [`Shape`] for one row.
pub(super) struct Program {
    /// The computed columns.
    pub output: SchemaRef,
    input: SchemaRef,
    steps: Vec<Step>,
    /// The number of operators and operands. A long constant counts as several.
    size: usize,
    /// It may take long even for a small row.
    is_costly: bool,
}

enum Step {
    Keep(Vec<usize>),
    Filter(Arc<dyn PhysicalExpr>),
    Project(Vec<Arc<dyn PhysicalExpr>>, SchemaRef),
}

impl Frontend {
    /// The program of `shape`, which reads a row of `table`. None: the statement needs the planner.
    pub(super) async fn program(
        &self,
        shape: Shape,
        table: &Arc<TableDef>,
        deadline: Deadline,
    ) -> Result<Option<Arc<Program>>> {
        if let Some(known) = self.shared.programs.get(&shape) {
            return Ok(known);
        }
        let query = Box::new(shape.query(TARGET));
        if query.to_string().len() > TEXT_BYTES {
            return Ok(None);
        }

        // The scan of this table is planned and never run.
        let input = Arc::new(ArrowSchema::new(shape.input.clone()));
        let row = RegionTable::of_columns(
            self.clone(),
            table.clone(),
            input.clone(),
            self.snapshot(),
            Duration::ZERO,
            deadline,
        );
        let tables = Tables::from([(TARGET.to_string(), Arc::new(row) as _)]);
        let (running, _stop) = self.start_query();
        let frontend = self.clone();
        let compiling = async move {
            let planner = frontend.planner();
            let state = planner.timeless();
            let budget = running.budget(deadline);
            let plan = planner.plan(&state, &query, &tables, &budget)?;
            let plan = planner.metered(&state, &plan, &budget).boxed().await?;
            Ok(Program::of(&plan, input).map(Arc::new))
        };
        let program = match self.on_thread(deadline, compiling.boxed()).await {
            Err(Error::Invalid { .. }) => None,
            compiled => compiled?,
        };
        self.shared.programs.insert((shape, program.clone()));
        Ok(program)
    }

    /// The result of `program` for `row`, which is empty if the row fails a condition. None: an expression has failed.
    pub(super) async fn run_program(
        &self,
        program: Arc<Program>,
        row: Vec<ArrayRef>,
        deadline: Deadline,
    ) -> Result<Option<RecordBatch>> {
        let row_bytes: usize = row.iter().map(|cell| array_bytes(cell)).sum();
        let is_quick = !program.is_costly && program.size.saturating_mul(row_bytes) <= QUICK_WORK;
        let (running, _stop) = self.start_query();
        let work = move || {
            // Some functions panic if their results overflow one array.
            catch_unwind(AssertUnwindSafe(|| running.scope(|| program.run(row, &running.meter)))).ok()?.ok()
        };
        if is_quick { Ok(work()) } else { self.on_thread(deadline, async { Ok(work()) }.boxed()).await }
    }
}

impl Program {
    /// None: `plan` is too large, or does more than filter and project one scan of `input`.
    fn of(mut plan: &Arc<dyn ExecutionPlan>, input: SchemaRef) -> Option<Program> {
        let mut program = Program { output: plan.schema(), input, steps: Vec::new(), size: 0, is_costly: false };
        while !plan.is::<RegionScan>() {
            if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
                let exprs = projection.expr().iter().map(|column| program.counted(&column.expr)).collect();
                program.steps.push(Step::Project(exprs, plan.schema()));
            } else if let Some(filter) = plan.downcast_ref::<FilterExec>() {
                let condition = program.counted(filter.predicate());
                program.steps.extend(filter.projection().as_ref().map(|columns| Step::Keep(columns.to_vec())));
                program.steps.push(Step::Filter(condition));
            } else if !plan.is::<CooperativeExec>() {
                return None;
            }
            plan = plan.children().pop()?;
        }

        let scanned = plan.schema();
        let columns = scanned.fields().iter().map(|field| program.input.index_of(field.name()).ok());
        program.steps.push(Step::Keep(columns.collect::<Option<_>>()?));
        program.steps.reverse();
        (program.size <= PROGRAM_SIZE).then_some(program)
    }

    /// Adds the size and the cost of `expr`.
    fn counted(&mut self, expr: &Arc<dyn PhysicalExpr>) -> Arc<dyn PhysicalExpr> {
        // The visit never fails.
        let _ = expr.apply(|part| {
            self.size += part.downcast_ref::<Literal>().map_or(1, |literal| literal.value().size().div_ceil(64));
            self.is_costly |= is_costly(part.as_ref());
            Ok(TreeNodeRecursion::Continue)
        });
        expr.clone()
    }

    fn run(&self, row: Vec<ArrayRef>, meter: &Meter) -> Result<RecordBatch, DataFusionError> {
        let one_row = RecordBatchOptions::new().with_row_count(Some(1));
        let mut batch = RecordBatch::try_new_with_options(self.input.clone(), row, &one_row)?;
        for step in &self.steps {
            batch = match step {
                Step::Keep(columns) if columns.iter().copied().eq(0..batch.num_columns()) => continue,
                Step::Keep(columns) => batch.project(columns)?,
                Step::Filter(condition) => batch_filter(&batch, condition)?,
                Step::Project(exprs, schema) => {
                    let cells = exprs.iter().map(|expr| expr.evaluate(&batch)?.into_array(1));
                    RecordBatch::try_new_with_options(schema.clone(), cells.collect::<Result<_, _>>()?, &one_row)?
                }
            };
            if batch.num_rows() == 0 {
                break;
            }
            // As a checkpoint of a plan does.
            if meter.release() {
                meter.reserve(bytes(&batch))?;
            }
        }
        Ok(batch)
    }
}

fn is_costly(part: &dyn PhysicalExpr) -> bool {
    use Operator::*;
    if let Some(call) = part.downcast_ref::<ScalarFunctionExpr>() {
        return !QUICK_FUNCTIONS.split(' ').any(|name| name == call.name());
    }
    match part.downcast_ref::<BinaryExpr>().map(BinaryExpr::op) {
        Some(RegexMatch | RegexIMatch | RegexNotMatch | RegexNotIMatch) => true,
        Some(LikeMatch | ILikeMatch | NotLikeMatch | NotILikeMatch) => true,
        _ => part.downcast_ref::<LikeExpr>().is_some(),
    }
}
