//! The query of a view as its user wrote it, run by DataFusion over rows of the model.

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
use datafusion::logical_expr::{Join, JoinType, LogicalPlan};
use datafusion::physical_plan::execution_plan::reset_plan_states;
use datafusion::physical_plan::{ExecutionPlan, collect};
use engine::catalog::{LegDef, TableDef, ViewDef};
use engine::sql::{Budget, Planner, Statement, Tables, break_ties, parse};
use engine::types::{TableId, Timestamp};
use futures::executor::block_on;

use super::compute::batch_of;
use super::float_sum::with_exact_sums;
use super::nested::with_nested_loops;
use crate::facts::rows::Row;
use crate::oracle::reference::{Feed, Reference, rows};

/// The memory that a query may use, in bytes.
pub(super) const MEMORY: usize = 1 << 30;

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
    /// Whether a run has planned the view's query.
    pub(super) fn is_planned(&self, view: &TableDef) -> bool {
        self.prepared.contains_key(&view.id)
    }

    /// Runs the view's whole query. `contents` has the rows of each of [`ViewDef::scans`].
    ///
    /// A stack may reorder and repeat the query's scans, so all its scans of one table must have the same rows.
    pub(super) fn run(&mut self, view: &TableDef, contents: &[Vec<Row>]) -> Result<RecordBatch> {
        let (prepared, legs) = match self.prepared.entry(view.id) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(vacant) => {
                let def = view.view.as_deref().expect("it is a view");
                let legs = with_shared_columns(def.scans());
                let scans: Vec<_> = legs.iter().map(|leg| (leg.name.clone(), rows::shown(&leg.schema))).collect();
                vacant.insert((Prepared::new(&Planner::of_view(def), &def.sql, &scans, Some(def))?, legs))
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
        planner: &Planner,
        sql: &str,
        scans: &[(String, SchemaRef)],
        view: Option<&ViewDef>,
    ) -> Result<Prepared> {
        let Statement::Query(query) = parse(sql).map_err(failed)? else { return Err(failed("its text is no query")) };
        let tables: Tables =
            scans.iter().map(|(name, schema)| (name.clone(), Arc::new(EmptyTable::new(schema.clone())) as _)).collect();
        let state = planner.at(Timestamp(0));
        let mut plan = planner.plan(&state, &query, &tables, &Budget::default()).map_err(failed)?;
        if let Some(view) = view {
            plan = break_ties(view, plan).map_err(failed)?;
        }

        let feeds: Vec<Arc<Feed>> = scans.iter().map(|(_, schema)| Feed::new(schema.clone())).collect();
        let mut rest: Vec<_> = feeds.iter().zip(scans).collect();
        let mut feed = |node: LogicalPlan| -> Rewritten {
            let LogicalPlan::TableScan(mut scan) = node else { return Ok(Transformed::no(node)) };
            let leg = rest.iter().position(|(_, (name, _))| name == scan.table_name.table());
            scan.source = rest.remove(leg.ok_or_else(|| failed("a scan has no leg"))?).0.source()?;
            Ok(Transformed::yes(LogicalPlan::TableScan(scan)))
        };
        let plan = in_order_of_legs(with_exact_sums(plan, planner.version().checks_float_sums())?, &mut feed)?;
        let physical = |plan: &LogicalPlan| block_on(planner.physical(&state, plan)).map_err(failed);
        let plan = physical(&plan.data).or_else(|_| physical(&with_nested_loops(plan.data)?))?;
        Ok(Prepared { plan, scans: feeds })
    }

    pub(super) fn run(&self, reference: &Reference, inputs: Vec<RecordBatch>) -> Result<RecordBatch> {
        self.scans.iter().zip(inputs).for_each(|(scan, rows)| scan.set(rows));
        let task = reference.planner().task(Arc::new(GreedyMemoryPool::new(MEMORY)));
        let batches = block_on(collect(reset_plan_states(self.plan.clone())?, task))?;
        Ok(concat_batches(&self.plan.schema(), &batches)?)
    }
}

type Rewritten = Result<Transformed<LogicalPlan>>;

/// Rewrites each node after its inputs and then its subqueries. A lookup's legs follow those of its outer rows.
fn in_order_of_legs(node: LogicalPlan, each: &mut dyn FnMut(LogicalPlan) -> Rewritten) -> Rewritten {
    let node = swap_right_join(node).map_children(|input| in_order_of_legs(input, each))?.data;
    let node = swap_right_join(node).map_subqueries(|subquery| in_order_of_legs(subquery, each))?.data;
    Ok(Transformed::yes(each(node)?.data))
}

/// The legs of a right join begin with its right side. A second call restores the node.
fn swap_right_join(mut node: LogicalPlan) -> LogicalPlan {
    if let LogicalPlan::Join(Join { left, right, join_type: JoinType::Right, .. }) = &mut node {
        std::mem::swap(left, right);
    }
    node
}

/// Gives each scan the columns that any scan of its table uses.
fn with_shared_columns(scans: Vec<LegDef>) -> Vec<LegDef> {
    let shared = |leg: &LegDef| {
        let uses = scans.iter().filter(|other| other.feeder == leg.feeder).flat_map(|other| &other.uses);
        LegDef { uses: uses.copied().collect(), ..leg.clone() }
    };
    scans.iter().map(shared).collect()
}

pub(super) fn failed(why: impl ToString) -> DataFusionError {
    DataFusionError::Execution(why.to_string())
}

/// Rows of a feeder as a leg reads them.
pub(super) fn batch(leg: &LegDef, rows: &[Row]) -> RecordBatch {
    rows::batch(&leg.schema, |column| leg.uses.contains(&column.id), rows)
}
