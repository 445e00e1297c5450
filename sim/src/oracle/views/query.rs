//! The query of a view, run by DataFusion over rows of the model.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions, new_null_array};
use arrow::compute::cast;
use arrow::datatypes::{Field, Schema as ArrowSchema, SchemaRef};
use datafusion::catalog::streaming::StreamingTable;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::datasource::empty::EmptyTable;
use datafusion::datasource::provider_as_source;
use datafusion::execution::memory_pool::GreedyMemoryPool;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::execution_plan::reset_plan_states;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::PartitionStream;
use datafusion::physical_plan::{ExecutionPlan, collect};
use engine::catalog::{LegDef, TableDef, ViewDef};
use engine::sql::{Statement, Tables, parse};
use engine::types::{Column, TableId, Timestamp, Value};

use super::float_sum::with_exact_sums;
use super::shown;
use crate::oracle::model::Row;
use crate::oracle::reference::Reference;

/// What a query may take of memory.
const MEMORY: usize = 1 << 30;

/// Runs the queries of views.
#[derive(Default)]
pub(super) struct Queries {
    pub(super) reference: Reference,
    prepared: BTreeMap<TableId, Prepared>,
}

/// The query of a view, planned once: to plan it takes longer than to run it over a few rows.
struct Prepared {
    /// One for each scan, in their order.
    scans: Vec<Arc<Feed>>,
    plan: Arc<dyn ExecutionPlan>,
}

/// What a scan reads, once.
#[derive(Debug)]
struct Feed {
    schema: SchemaRef,
    rows: Mutex<Option<RecordBatch>>,
}

impl PartitionStream for Feed {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, _: Arc<TaskContext>) -> SendableRecordBatchStream {
        let rows = self.rows.lock().unwrap_or_else(PoisonError::into_inner).take();
        let rows = rows.expect("the rows were put here for this run");
        Box::pin(RecordBatchStreamAdapter::new(self.schema.clone(), futures::stream::iter([Ok(rows)])))
    }
}

impl Queries {
    /// What the query gives, as rows of the view; its n-th scan reads the n-th of `contents`.
    pub(super) fn run(&mut self, view: &TableDef, contents: &[Vec<Row>]) -> Result<RecordBatch, String> {
        let def = view.view.as_ref().expect("it is a view");
        if !self.prepared.contains_key(&view.id) {
            self.prepared.insert(view.id, self.prepare(def)?);
        }
        let Prepared { scans, plan } = &self.prepared[&view.id];
        for ((scan, leg), rows) in scans.iter().zip(&def.legs).zip(contents) {
            *scan.rows.lock().unwrap_or_else(PoisonError::into_inner) = Some(batch(leg, rows));
        }
        let plan = reset_plan_states(plan.clone()).map_err(|err| err.to_string())?;
        let schema = plan.schema();
        let memory = Arc::new(GreedyMemoryPool::new(MEMORY));
        let batches = futures::executor::block_on(collect(plan, self.reference.planner().task(memory)));
        let batches = batches.map_err(|err| err.to_string())?;
        named(view, &arrow::compute::concat_batches(&schema, &batches).map_err(|err| err.to_string())?)
    }

    fn prepare(&self, def: &ViewDef) -> Result<Prepared, String> {
        let Statement::Query(query) = parse(def.sql()).map_err(|err| err.to_string())? else {
            return Err("its text is no query".to_string());
        };
        let empty = |leg: &LegDef| (leg.name.clone(), Arc::new(EmptyTable::new(shown_schema(leg))) as _);
        let tables: Tables = def.legs.iter().map(empty).collect();
        let planner = self.reference.planner();
        let state = planner.at(Timestamp(0));
        let plan = planner.plan(&state, &query, &tables).map_err(|err| err.to_string())?;
        let plan = with_exact_sums(plan).map_err(|err| err.to_string())?;
        let feed = |leg| Arc::new(Feed { schema: shown_schema(leg), rows: Mutex::default() });
        let scans: Vec<Arc<Feed>> = def.legs.iter().map(feed).collect();
        let mut rest = scans.iter().zip(&def.legs);
        let plan = plan
            .transform_down(|node| {
                let LogicalPlan::TableScan(mut scan) = node else { return Ok(Transformed::no(node)) };
                let (feed, leg) = rest.next().expect("a query has as many scans as its view has legs");
                assert_eq!(scan.table_name.table(), leg.name, "the legs stand in the order of the scans");
                let table = StreamingTable::try_new(feed.schema.clone(), vec![feed.clone()])?;
                scan.source = provider_as_source(Arc::new(table));
                Ok(Transformed::yes(LogicalPlan::TableScan(scan)))
            })
            .map_err(|err| err.to_string())?
            .data;
        assert!(rest.next().is_none(), "a view has as many legs as its query has scans");
        let plan = futures::executor::block_on(planner.physical(&state, &plan)).map_err(|err| err.to_string())?;
        Ok(Prepared { scans, plan })
    }
}

/// Rows of a feeder as a leg reads them.
pub(super) fn batch(leg: &LegDef, rows: &[Row]) -> RecordBatch {
    let used = shown(&leg.schema).filter(|column| leg.uses.contains(&column.id));
    let mut used: Vec<_> = used.map(|column| (column.id, Vec::with_capacity(rows.len()))).collect();
    // Row by row: each row is an allocation of its own, and a pass for each column misses the cache each time.
    for row in rows {
        for (column, cells) in &mut used {
            cells.push(row.get(column).cloned().unwrap_or(Value::Null));
        }
    }
    let array = |column: &Column| match used.iter().find(|(id, _)| *id == column.id) {
        Some((_, cells)) => Value::to_array(cells, column.column_type),
        // It may be gone, or be of another type.
        None => new_null_array(&column.column_type.to_arrow(), rows.len()),
    };
    let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
    RecordBatch::try_new_with_options(shown_schema(leg), shown(&leg.schema).map(array).collect(), &options)
        .expect("cells of its columns")
}

fn shown_schema(leg: &LegDef) -> SchemaRef {
    let field = |column: &Column| Field::new(&column.name, column.column_type.to_arrow(), true);
    Arc::new(ArrowSchema::new(shown(&leg.schema).map(field).collect::<Vec<_>>()))
}

/// The result of the query as rows of the view: by position, for a query may call its columns otherwise.
fn named(view: &TableDef, rows: &RecordBatch) -> Result<RecordBatch, String> {
    let columns: Vec<_> = shown(&view.schema).collect();
    if columns.len() != rows.num_columns() {
        return Err(format!("it gives {} columns, not {}", rows.num_columns(), columns.len()));
    }
    let fields: Vec<Field> =
        columns.iter().map(|column| Field::new(&column.name, column.column_type.to_arrow(), true)).collect();
    let cells: Result<Vec<ArrayRef>, _> =
        rows.columns().iter().zip(&fields).map(|(cells, field)| cast(cells, field.data_type())).collect();
    let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
    let cells = cells.map_err(|err| err.to_string())?;
    RecordBatch::try_new_with_options(Arc::new(ArrowSchema::new(fields)), cells, &options)
        .map_err(|err| err.to_string())
}
