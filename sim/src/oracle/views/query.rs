//! The query of a view, run by DataFusion over rows of the model.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions};
use arrow::compute::cast;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::datasource::empty::EmptyTable;
use datafusion::execution::memory_pool::GreedyMemoryPool;
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::execution_plan::reset_plan_states;
use datafusion::physical_plan::{ExecutionPlan, collect};
use engine::catalog::{LegDef, TableDef, ViewDef};
use engine::sql::{Statement, Tables, parse};
use engine::types::{TableId, Timestamp};

use super::float_sum::with_exact_sums;
use crate::oracle::model::Row;
use crate::oracle::reference::{Feed, Reference, rows};

/// The memory that a query may use, in bytes.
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

impl Queries {
    /// Runs the view's query. Its n-th scan reads the n-th of `contents`.
    pub(super) fn run(&mut self, view: &TableDef, contents: &[Vec<Row>]) -> Result<RecordBatch, String> {
        let def = view.view.as_ref().expect("it is a view");
        if !self.prepared.contains_key(&view.id) {
            self.prepared.insert(view.id, self.prepare(def)?);
        }
        let Prepared { scans, plan } = &self.prepared[&view.id];
        for ((scan, leg), rows) in scans.iter().zip(&def.legs).zip(contents) {
            scan.set(batch(leg, rows));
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
        let empty = |leg: &LegDef| (leg.name.clone(), Arc::new(EmptyTable::new(rows::shown(&leg.schema))) as _);
        let tables: Tables = def.legs.iter().map(empty).collect();
        let planner = self.reference.planner();
        let state = planner.at(Timestamp(0));
        let plan = planner.plan(&state, &query, &tables).map_err(|err| err.to_string())?;
        let plan = with_exact_sums(plan).map_err(|err| err.to_string())?;

        let scans: Vec<Arc<Feed>> = def.legs.iter().map(|leg| Feed::new(rows::shown(&leg.schema))).collect();
        let mut rest = scans.iter().zip(&def.legs);
        let plan = plan
            .transform_down(|node| {
                let LogicalPlan::TableScan(mut scan) = node else { return Ok(Transformed::no(node)) };
                let (feed, leg) = rest.next().expect("a query has as many scans as its view has legs");
                assert_eq!(scan.table_name.table(), leg.name, "the legs stand in the order of the scans");
                scan.source = feed.source()?;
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
    rows::batch(&leg.schema, |column| leg.uses.contains(&column.id), rows)
}

/// Gives the result the view's column names and types, by position.
fn named(view: &TableDef, rows: &RecordBatch) -> Result<RecordBatch, String> {
    let schema = rows::shown(&view.schema);
    let columns = schema.fields();
    if columns.len() != rows.num_columns() {
        return Err(format!("it gives {} columns, not {}", rows.num_columns(), columns.len()));
    }
    let cells: Result<Vec<ArrayRef>, _> =
        rows.columns().iter().zip(columns).map(|(cells, field)| cast(cells, field.data_type())).collect();
    let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
    let cells = cells.map_err(|err| err.to_string())?;
    RecordBatch::try_new_with_options(schema, cells, &options).map_err(|err| err.to_string())
}
