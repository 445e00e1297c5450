//! The query of a view, run by DataFusion over rows of the model.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use arrow::datatypes::SchemaRef;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::datasource::empty::EmptyTable;
use datafusion::error::{DataFusionError, Result};
use datafusion::execution::memory_pool::GreedyMemoryPool;
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::execution_plan::reset_plan_states;
use datafusion::physical_plan::{ExecutionPlan, collect};
use engine::catalog::{LegDef, TableDef, ViewDef};
use engine::sql::{Statement, Tables, break_ties, parse};
use engine::types::{TableId, Timestamp};
use futures::executor::block_on;

use super::compute::batch_of;
use super::float_sum::with_exact_sums;
use crate::oracle::model::Row;
use crate::oracle::reference::{Feed, Reference, rows};

/// The memory that a query may use, in bytes.
const MEMORY: usize = 1 << 30;

/// Runs the queries of views.
#[derive(Default)]
pub(super) struct Queries {
    pub(super) reference: Reference,
    prepared: BTreeMap<TableId, (Prepared, Vec<LegDef>)>,
}

/// The query of a view, planned once: to plan it takes longer than to run it over a few rows.
pub(super) struct Prepared {
    /// One for each scan, in their order.
    scans: Vec<Arc<Feed>>,
    plan: Arc<dyn ExecutionPlan>,
}

impl Queries {
    /// Runs the view's whole query. Its n-th scan reads the n-th of `contents`.
    pub(super) fn run(&mut self, view: &TableDef, contents: &[Vec<Row>]) -> Result<RecordBatch> {
        let (prepared, legs) = match self.prepared.entry(view.id) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(vacant) => {
                let def = view.view.as_deref().expect("it is a view");
                let legs = def.scans();
                let scans: Vec<_> = legs.iter().map(|leg| (leg.name.clone(), rows::shown(&leg.schema))).collect();
                vacant.insert((Prepared::new(&self.reference, def.sql(), &scans, Some(def))?, legs))
            }
        };
        let inputs = legs.iter().zip(contents).map(|(leg, rows)| batch(leg, rows)).collect();
        let result = prepared.run(&self.reference, inputs)?;

        let schema = rows::shown(&view.schema);
        if schema.fields().len() != result.num_columns() {
            return Err(failed(format!("it gives {} columns, not {}", result.num_columns(), schema.fields().len())));
        }
        batch_of(&schema, result.columns(), result.num_rows())
    }
}

impl Prepared {
    /// `scans` has the table and the columns of each scan. A top-N breaks its ties as `view` does.
    pub(super) fn new(
        reference: &Reference,
        sql: &str,
        scans: &[(String, SchemaRef)],
        view: Option<&ViewDef>,
    ) -> Result<Prepared> {
        let Statement::Query(query) = parse(sql).map_err(failed)? else { return Err(failed("its text is no query")) };
        let tables: Tables =
            scans.iter().map(|(name, schema)| (name.clone(), Arc::new(EmptyTable::new(schema.clone())) as _)).collect();
        let planner = reference.planner();
        let state = planner.at(Timestamp(0));
        let mut plan = planner.plan(&state, &query, &tables).map_err(failed)?;
        if let Some(view) = view {
            plan = break_ties(view, plan).map_err(failed)?;
        }

        let feeds: Vec<Arc<Feed>> = scans.iter().map(|(_, schema)| Feed::new(schema.clone())).collect();
        let mut rest = feeds.iter().zip(scans);
        let plan = with_exact_sums(plan)?.transform_down(|node| {
            let LogicalPlan::TableScan(mut scan) = node else { return Ok(Transformed::no(node)) };
            let (feed, (name, _)) = rest.next().expect("a query has as many scans as its view has legs");
            assert_eq!(scan.table_name.table(), name, "the legs stand in the order of the scans");
            scan.source = feed.source()?;
            Ok(Transformed::yes(LogicalPlan::TableScan(scan)))
        })?;
        assert!(rest.next().is_none(), "a view has as many legs as its query has scans");
        Ok(Prepared { plan: block_on(planner.physical(&state, &plan.data)).map_err(failed)?, scans: feeds })
    }

    pub(super) fn run(&self, reference: &Reference, inputs: Vec<RecordBatch>) -> Result<RecordBatch> {
        self.scans.iter().zip(inputs).for_each(|(scan, rows)| scan.set(rows));
        let task = reference.planner().task(Arc::new(GreedyMemoryPool::new(MEMORY)));
        let batches = block_on(collect(reset_plan_states(self.plan.clone())?, task))?;
        Ok(concat_batches(&self.plan.schema(), &batches)?)
    }
}

pub(super) fn failed(why: impl ToString) -> DataFusionError {
    DataFusionError::Execution(why.to_string())
}

/// Rows of a feeder as a leg reads them.
pub(super) fn batch(leg: &LegDef, rows: &[Row]) -> RecordBatch {
    rows::batch(&leg.schema, |column| leg.uses.contains(&column.id), rows)
}
