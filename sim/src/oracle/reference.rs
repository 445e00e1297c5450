//! Runs a query over rows of the model, without the engine's planner and without DataFusion's optimizer.
//!
//! The *plain* plan comes from DataFusion's SQL planner, analyzer and functions. It gets only the rules without which
//! it cannot run: DISTINCT becomes an aggregate, subqueries become joins, COALESCE becomes CASE, and operators get the
//! order and the single partition that they need.
//!
//! The engine differs from DataFusion on purpose in many details (`engine/src/sql/compat`). So a result that the plain
//! plan does not give is also compared with the engine's own plan over the same rows:
//!
//! | plain plan | engine's plan | verdict |
//! |---|---|---|
//! | same | | right |
//! | differs | same | wrong if the query is [portable](traits), because then the planner changed its meaning; otherwise right |
//! | differs | differs | wrong |
//!
//! A wrong result is excused if [ties] in a sort leave it open. Whatever cannot be decided is a [`Skip`], and is counted.
//!
//! The engine's planner decides a query that is not portable, and no bug of the planner is found there.
//!
//! # Skipped queries
//!
//! * `too_large`: more than 8 KiB of SQL, 2,000 keys in a table, 100,000 pairs in a join, or 10,000 rows in the result.
//!   Also a query that may have seen over 32 combinations of its regions' versions, if neither the oldest nor the
//!   newest gives its result. Of the consistent reads of larger views, a [`Sample`] is compared.
//! * `over_budget`: the run's comparisons have read 400,000 rows. Each plan counts as 100.
//! * `unordered`: DISTINCT ON and `array_agg`. Without ORDER BY, also LIMIT in a subquery, `row_number`, `lag` and ROWS
//!   frames.
//! * `unordered`, only if the result differs: an inner LIMIT or a window meets [ties], or its sort names outer columns.
//!   So does a `sum`, `avg` or `stddev` of floats, unless the inputs add up exactly.
//! * `volatile`: `now()` and `random()`.
//! * `uncomputable`: recursive queries, and expressions that fail in some state.

pub(crate) mod rows;
#[cfg(test)]
mod tests;
mod ties;
mod traits;

use std::cell::{Cell, OnceCell};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use arrow::datatypes::{DataType, SchemaRef};
use datafusion::catalog::TableFunctionArgs;
use datafusion::catalog::streaming::StreamingTable;
use datafusion::common::TableReference;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::config::ConfigOptions;
use datafusion::datasource::empty::EmptyTable;
use datafusion::datasource::provider_as_source;
use datafusion::error::{DataFusionError, Result};
use datafusion::execution::memory_pool::GreedyMemoryPool;
use datafusion::execution::{
    SendableRecordBatchStream, SessionState, SessionStateBuilder, SessionStateDefaults, TaskContext,
};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::planner::{ContextProvider, ExprPlanner};
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::{
    AggregateUDF, Expr, FetchType, HigherOrderUDF, LogicalPlan, Projection, ScalarUDF, SkipType, TableSource, WindowUDF,
};
use datafusion::optimizer::Optimizer;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::PartitionStream;
use datafusion::physical_plan::{ExecutionPlan, execute_stream};
use datafusion::scalar::ScalarValue;
use datafusion::sql::planner::{ParserOptions, SqlToRel};
use datafusion::sql::sqlparser::ast;
use engine::sql::{Budget, Evaluator, Planner, Tables};
use engine::types::{Column, Schema, Timestamp};
use futures::executor::{block_on, block_on_stream};

use self::rows::{Expected, Found, Window};
use self::ties::{Order, key_columns};
use self::traits::{COALESCING, Traits};
use super::checks::Checks;
use super::views::with_exact_sums;
use super::{RESULTS, Violation};
use crate::facts::rows::Row;
use crate::oracle::sample::Sample;
pub(crate) use crate::outcome::account::Skip;

/// The logical rule that DISTINCT needs.
const FOR_DISTINCT: &str = "replace_distinct_aggregate";
/// The logical rules that subqueries need.
const FOR_SUBQUERIES: [&str; 5] = [
    "rewrite_set_comparison",
    "decorrelate_predicate_subquery",
    "scalar_subquery_to_join",
    "decorrelate_lateral_join",
    "extract_equijoin_predicate",
];
/// The physical rules that every plan needs. Three are the engine's own. `chain_unions` and `one_partition` keep a
/// query from spawning tasks. `barriers` keeps DataFusion from dropping or moving a sort that is needed.
const PHYSICAL: [&str; 7] = [
    "chain_unions",
    "barriers",
    "OutputRequirements",
    "join_selection",
    "EnsureRequirements",
    "SanityCheckPlan",
    "one_partition",
];

/// The memory that a query may take, in bytes.
const MEMORY: usize = 1 << 28;
/// The most pairs of rows that a join may have. Without the optimizer it looks at all of them.
const PAIRS: u64 = 100_000;
/// The work of planning a query, counted in rows.
const PLANNING: u64 = 100;
/// The work of all comparisons of a run, counted in rows.
const BUDGET: u64 = 400_000;

/// How a result is wrong.
#[derive(Clone, Debug)]
pub(crate) struct Difference {
    /// The evidence.
    pub lines: Vec<String>,
    /// The engine's plan gives the result over the model too, and the plain plan does not.
    pub is_of_planner: bool,
}

impl Difference {
    /// A difference that one line describes.
    pub(crate) fn of(line: &str) -> Difference {
        Difference { lines: vec![line.to_string()], is_of_planner: false }
    }
}

/// The outcome of a comparison. `Ok(None)`: the result is right.
pub(crate) type Verdict = Result<Option<Difference>, Skip>;

/// Counts comparisons and their work.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(crate) checks: Checks,
    by_engine: u64,
    work: u64,
    work_of_workloads: u64,
    large: Sample,
}

impl Tally {
    /// Fails once the budget is used up.
    pub(crate) fn has_budget(&self) -> Result<(), Skip> {
        if self.work < BUDGET { Ok(()) } else { Err(Skip::OverBudget) }
    }

    /// Runs `compare`. The statements of workloads have a budget of their own, so that they leave the other one whole.
    pub(crate) fn charged_to(&mut self, is_of_workload: bool, compare: impl FnOnce(&mut Tally) -> Verdict) -> Verdict {
        if !is_of_workload {
            return compare(self);
        }
        let others = std::mem::replace(&mut self.work, self.work_of_workloads);
        let verdict = compare(self);
        self.work_of_workloads = std::mem::replace(&mut self.work, others);
        verdict
    }

    /// Runs `compare` if the [`Sample`] takes a comparison over so many `keys`. That bounds its work in place of the budget.
    pub(crate) fn sampled(&mut self, keys: usize, compare: impl FnOnce(&mut Tally) -> Verdict) -> Verdict {
        if !self.large.takes(keys) {
            return Err(Skip::TooLarge);
        }
        let others = std::mem::take(&mut self.work);
        let verdict = compare(self);
        self.work = others;
        verdict
    }

    /// Counts a verdict. `blame` describes its difference, if it has one.
    pub(crate) fn conclude(
        &mut self,
        verdict: Verdict,
        blame: impl FnOnce(Difference) -> Violation,
    ) -> Result<(), Violation> {
        let checked = match verdict {
            Ok(None) => Ok(None),
            Ok(Some(difference)) => Err(blame(difference)),
            Err(skip) => Ok(Some(skip)),
        };
        self.checks.conclude(RESULTS, checked)
    }

    /// The counts that are not zero, by the names that reports use.
    pub(crate) fn counts(&self) -> impl Iterator<Item = (String, u64)> {
        let compared = [
            ("a result was compared with the reference".to_string(), self.checks.ran(RESULTS)),
            ("a result needed the engine's planner as its reference".to_string(), self.by_engine),
        ];
        let skipped = self
            .checks
            .entry(RESULTS)
            .skipped
            .into_iter()
            .map(|(skip, count)| (format!("a result was skipped: {skip}"), count));
        compared.into_iter().chain(skipped).filter(|(_, count)| *count > 0)
    }
}

/// How a query adds floats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sums {
    /// It rounds after each addition, as SELECT does.
    Rounded,
    /// It rounds once, as a view does.
    Exact,
}

/// Plans and runs queries.
#[derive(Default)]
pub(crate) struct Reference {
    planner: Planner,
    /// Built at its first use.
    plain: OnceLock<SessionState>,
}

/// A query that can be run over several states.
pub(crate) struct Prepared<'a> {
    reference: &'a Reference,
    query: &'a ast::Query,
    schemas: &'a BTreeMap<String, &'a Schema>,
    sums: Sums,
    traits: Traits,
    /// Its result depends on an [`Order`].
    is_sorted_inside: bool,
    /// The most rows that a table function in it gives.
    series: u64,
    /// The plan as DataFusion's SQL planner made it.
    written: Planned,
    /// None: it cannot be analyzed.
    plain: Option<LogicalPlan>,
    /// Planned at its first use.
    of_engine: OnceCell<Option<Planned>>,
}

/// A plan without its outermost LIMIT, whose last columns are the keys of its ORDER BY.
struct Planned {
    plan: LogicalPlan,
    window: Window,
    /// The table of each scan.
    scans: Vec<String>,
    feeds: Vec<Arc<Feed>>,
}

/// The rows that a scan reads.
#[derive(Debug)]
pub(super) struct Feed {
    schema: SchemaRef,
    rows: Mutex<RecordBatch>,
}

impl Feed {
    pub(super) fn new(schema: SchemaRef) -> Arc<Feed> {
        Arc::new(Feed { rows: Mutex::new(RecordBatch::new_empty(schema.clone())), schema })
    }

    pub(super) fn source(self: &Arc<Feed>) -> Result<Arc<dyn TableSource>> {
        Ok(provider_as_source(Arc::new(StreamingTable::try_new(self.schema.clone(), vec![self.clone()])?)))
    }

    pub(super) fn set(&self, rows: RecordBatch) {
        *self.rows.lock().unwrap_or_else(PoisonError::into_inner) = rows;
    }
}

impl PartitionStream for Feed {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, _: Arc<TaskContext>) -> SendableRecordBatchStream {
        let rows = self.rows.lock().unwrap_or_else(PoisonError::into_inner).clone();
        // An expression of constants would be computed for an empty batch, and might fail.
        let batches = (rows.num_rows() > 0).then_some(Ok(rows));
        Box::pin(RecordBatchStreamAdapter::new(self.schema.clone(), futures::stream::iter(batches)))
    }
}

impl Reference {
    /// The engine's planner.
    pub(crate) fn planner(&self) -> &Planner {
        &self.planner
    }

    /// Evaluates constants as the engine does.
    pub(crate) fn evaluator(&self) -> Evaluator<'_> {
        self.planner.evaluator(Timestamp(0))
    }

    /// The names of the tables that `query` reads.
    pub(crate) fn tables(&self, query: &ast::Query) -> Result<Vec<String>, Skip> {
        let mut names = Planner::tables(query).map_err(|_| Skip::Uncomputable)?;
        names.retain(|name| !self.planner.is_table_function(name));
        Ok(names)
    }

    /// The number of columns that `query` gives.
    pub(crate) fn width(&self, query: &ast::Query, schemas: &BTreeMap<String, &Schema>) -> Result<usize, Skip> {
        let plan = self.planner.plan(&self.planner.at(Timestamp(0)), query, &empty_tables(schemas), &Budget::default());
        plan.map(|plan| plan.schema().fields().len()).map_err(|_| Skip::Uncomputable)
    }

    /// Plans `query` over tables with these names and schemas.
    pub(crate) fn prepare<'a>(
        &'a self,
        query: &'a ast::Query,
        schemas: &'a BTreeMap<String, &'a Schema>,
        sums: Sums,
        tally: &mut Tally,
    ) -> Result<Prepared<'a>, Skip> {
        // Plan the query as it is written.
        tally.work += PLANNING;
        let state = self.plain();
        let names = Names { state, tables: empty_tables(schemas), series: Cell::new(0) };
        let plan = SqlToRel::new_with_options(&names, ParserOptions::from(&state.config_options().sql_parser))
            .sql_statement_to_plan(ast::Statement::Query(Box::new(query.clone())));
        let plan =
            plan.map_err(|_| if names.series.get() > rows::MOST as u64 { Skip::TooLarge } else { Skip::Uncomputable })?;
        let written = Planned::new(plan, query, schemas)?;

        // Skip a query whose result depends on the order in which rows are read.
        let traits = Traits::of(&written.plan);
        if traits.depends_on_order {
            return Err(Skip::Unordered);
        }
        let is_sorted_inside = !Order::all_of(&written.plan).ok_or(Skip::Unordered)?.is_empty();

        // Prepare the plain plan now. The engine's plan is made on first use.
        let plain = sums.apply(written.plan.clone()).and_then(|plan| runnable(state, plan, &traits)).ok();
        let series = names.series.get();
        let of_engine = OnceCell::new();
        Ok(Prepared {
            reference: self,
            query,
            schemas,
            sums,
            traits,
            is_sorted_inside,
            series,
            written,
            plain,
            of_engine,
        })
    }

    fn plain(&self) -> &SessionState {
        self.plain.get_or_init(|| {
            // Its settings only switch rewrites off.
            let engine = self.planner.at(Timestamp(0));
            let physical = engine.physical_optimizers().iter().filter(|rule| PHYSICAL.contains(&rule.name()));
            SessionStateBuilder::new()
                .with_session_id(String::new())
                .with_config(engine.config().clone())
                .with_runtime_env(engine.runtime_env().clone())
                .with_expr_planners(SessionStateDefaults::default_expr_planners())
                .with_scalar_functions(SessionStateDefaults::default_scalar_functions())
                .with_aggregate_functions(SessionStateDefaults::default_aggregate_functions())
                .with_window_functions(SessionStateDefaults::default_window_functions())
                .with_table_function_list(SessionStateDefaults::default_table_functions())
                .with_physical_optimizer_rules(physical.cloned().collect())
                .build()
        })
    }
}

impl Prepared<'_> {
    /// The table of each scan of the query.
    pub(crate) fn scans(&self) -> &[String] {
        &self.written.scans
    }

    /// Checks that `found` is the result in one of `states` states. `inputs` gives the rows of each scan in a state.
    pub(crate) fn check(
        &self,
        states: usize,
        inputs: &dyn Fn(usize) -> Vec<Vec<Row>>,
        found: &Found,
        tally: &mut Tally,
    ) -> Verdict {
        let Some(difference) = self.compare(states, inputs, found, tally)? else { return Ok(None) };

        // The engine may have broken a tie differently.
        if self.is_sorted_inside {
            for state in 0..states {
                let batches = self.batches(&inputs(state), tally)?;
                if self.has_tie(&batches) != Ok(false) {
                    return Err(Skip::Unordered);
                }
            }
        }
        Ok(Some(difference))
    }

    fn compare(
        &self,
        states: usize,
        inputs: &dyn Fn(usize) -> Vec<Vec<Row>>,
        found: &Found,
        tally: &mut Tally,
    ) -> Verdict {
        let mut is_portable = self.traits.is_portable;
        let mut sums_are_exact = self.traits.sums_only_columns;
        let mut all = Vec::new();
        let mut plain = Vec::new();
        for state in 0..states {
            let batches = self.batches(&inputs(state), tally)?;
            is_portable &= batches.iter().all(traits::has_ordinary_floats);
            is_portable &= !self.traits.sums || batches.iter().all(traits::has_summable_bigints);
            sums_are_exact &= batches.iter().all(traits::has_small_numbers);
            let expected = self.run_plain(&batches, found);
            if expected.as_ref().is_ok_and(|expected| expected.admits(found)) {
                return Ok(None);
            }
            all.push(batches);
            plain.push(expected);
        }

        // The plain plan fits no state. Ask the engine's plan, as in the module's table.
        let is_rounded = self.traits.is_rounded && self.sums == Sums::Rounded && !sums_are_exact;
        let plain_decides = is_portable && !is_rounded && plain.iter().all(Result::is_ok);
        let wrong = |results: &[Result<Expected, Skip>], is_of_planner: bool| -> Verdict {
            let first = results[0].as_ref().map_err(|skip| *skip)?;
            let mut lines = first.difference(found);
            if states > 1 {
                lines.push(format!("expected are the rows of the oldest of {states} states; no later one fits either"));
            }
            Ok(Some(Difference { lines, is_of_planner }))
        };
        let mut of_engine = Vec::new();
        for batches in &all {
            tally.work += PLANNING;
            match self.run_engine(batches, found) {
                Ok(expected) if !expected.admits(found) => of_engine.push(Ok(expected)),
                Ok(_) if plain_decides => return wrong(&plain, true),
                Ok(_) => {
                    tally.by_engine += 1;
                    return Ok(None);
                }
                Err(skip) => of_engine.push(Err(skip)),
            }
        }
        match of_engine.iter().find_map(|result| result.as_ref().err()) {
            _ if plain_decides => wrong(&plain, false),
            Some(skip) => Err(*skip),
            None if is_rounded => Err(Skip::Unordered),
            None => wrong(&of_engine, false),
        }
    }

    /// The rows of each scan, with only the columns that the query names.
    fn batches(&self, inputs: &[Vec<Row>], tally: &mut Tally) -> Result<Vec<RecordBatch>, Skip> {
        let sizes: BTreeMap<&str, u64> =
            self.scans().iter().zip(inputs).map(|(name, rows)| (name.as_str(), rows.len() as u64)).collect();
        let mut pairs = 0;
        let _ = self.written.plan.apply_with_subqueries(|node| {
            if matches!(node, LogicalPlan::Join(_)) {
                pairs = pairs.max(most_rows(node, &|name| sizes.get(name).copied().unwrap_or(self.series)));
            }
            Ok(TreeNodeRecursion::Continue)
        });
        if pairs > PAIRS {
            return Err(Skip::TooLarge);
        }
        tally.work += PLANNING + self.series + pairs / 10 + inputs.iter().map(|rows| rows.len() as u64).sum::<u64>();
        let is_used = |column: &Column| self.traits.columns.contains(&column.name);
        let batch = |(name, rows): (&String, &Vec<Row>)| rows::batch(self.schemas[name], is_used, rows);
        Ok(self.scans().iter().zip(inputs).map(batch).collect())
    }

    fn run_plain(&self, batches: &[RecordBatch], found: &Found) -> Result<Expected, Skip> {
        let state = self.reference.plain();
        let plan = self.plain.as_ref().ok_or(Skip::Uncomputable)?;
        let physical =
            block_on(state.query_planner().create_physical_plan(plan, state)).map_err(|_| Skip::Uncomputable)?;
        let result = self.run(&self.written, physical, batches)?;
        Expected::new(&result, self.written.window, self.traits.is_rounded, found).ok_or(Skip::Uncomputable)
    }

    fn run_engine(&self, batches: &[RecordBatch], found: &Found) -> Result<Expected, Skip> {
        let planned = self.of_engine()?;
        let result = self.run(planned, self.optimized(&planned.plan)?, batches)?;
        Expected::new(&result, planned.window, self.traits.is_rounded, found).ok_or(Skip::Uncomputable)
    }

    /// Whether a tie leaves the result open. The engine's plan computes the keys, because it may round them differently.
    fn has_tie(&self, batches: &[RecordBatch]) -> Result<bool, Skip> {
        let planned = self.of_engine()?;
        for order in Order::all_of(&planned.plan).ok_or(Skip::Unordered)? {
            let keys = self.run(planned, self.optimized(&order.keys)?, batches)?;
            if order.has_tie(&rows::of(keys.columns(), keys.num_rows()).ok_or(Skip::Uncomputable)?) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn of_engine(&self) -> Result<&Planned, Skip> {
        let planner = &self.reference.planner;
        let planned = self.of_engine.get_or_init(|| {
            let plan = planner
                .plan(&planner.at(Timestamp(0)), self.query, &empty_tables(self.schemas), &Budget::default())
                .ok()?;
            let planned = Planned::new(self.sums.apply(plan).ok()?, self.query, self.schemas).ok()?;
            (planned.scans == self.written.scans).then_some(planned)
        });
        planned.as_ref().ok_or(Skip::Uncomputable)
    }

    /// `plan` as the engine runs it.
    fn optimized(&self, plan: &LogicalPlan) -> Result<Arc<dyn ExecutionPlan>, Skip> {
        let planner = &self.reference.planner;
        block_on(planner.physical(&planner.at(Timestamp(0)), plan)).map_err(|_| Skip::Uncomputable)
    }

    /// The rows of `physical`, whose scans are those of `planned`.
    fn run(
        &self,
        planned: &Planned,
        physical: Arc<dyn ExecutionPlan>,
        batches: &[RecordBatch],
    ) -> Result<RecordBatch, Skip> {
        for (feed, batch) in planned.feeds.iter().zip(batches) {
            feed.set(batch.clone());
        }
        let schema = physical.schema();
        let task = self.reference.planner.task(Arc::new(GreedyMemoryPool::new(MEMORY)));
        let mut result = Vec::new();
        let mut count = 0;
        for batch in block_on_stream(execute_stream(physical, task).map_err(|_| Skip::Uncomputable)?) {
            let batch = batch.map_err(|_| Skip::Uncomputable)?;
            count += batch.num_rows();
            if count > rows::MOST {
                return Err(Skip::TooLarge);
            }
            result.push(batch);
        }
        concat_batches(&schema, &result).map_err(|_| Skip::Uncomputable)
    }
}

impl Planned {
    fn new(plan: LogicalPlan, query: &ast::Query, schemas: &BTreeMap<String, &Schema>) -> Result<Planned, Skip> {
        let (plan, skip, fetch) = match plan {
            LogicalPlan::Limit(limit) => match (limit.get_skip_type(), limit.get_fetch_type()) {
                (Ok(SkipType::Literal(skip)), Ok(FetchType::Literal(fetch))) => {
                    (Arc::unwrap_or_clone(limit.input), skip, fetch)
                }
                _ => return Err(Skip::Unordered),
            },
            plan => (plan, 0, None),
        };
        let window = Window { width: plan.schema().fields().len(), skip, fetch };
        let plan = if query.order_by.is_some() { with_sort_keys(plan) } else { Ok(plan) };

        let mut scans = Vec::new();
        let mut feeds = Vec::new();
        let fed = plan.and_then(|plan| {
            plan.transform_down_with_subqueries(|node| match node {
                LogicalPlan::TableScan(mut scan) if schemas.contains_key(scan.table_name.table()) => {
                    let feed = Feed::new(scan.source.schema());
                    scan.source = feed.source()?;
                    scans.push(scan.table_name.table().to_string());
                    feeds.push(feed);
                    Ok(Transformed::yes(LogicalPlan::TableScan(scan)))
                }
                node => Ok(Transformed::no(node)),
            })
        });
        Ok(Planned { plan: fed.map_err(|_| Skip::Uncomputable)?.data, window, scans, feeds })
    }
}

impl Sums {
    fn apply(self, plan: LogicalPlan) -> Result<LogicalPlan> {
        if self == Sums::Exact { with_exact_sums(plan, false) } else { Ok(plan) }
    }
}

/// `plan` with the keys of its outermost sort as further columns. They show which rows may come in any order.
fn with_sort_keys(plan: LogicalPlan) -> Result<LogicalPlan> {
    let (mut columns, sorted) = match &plan {
        LogicalPlan::Projection(projection) => (projection.expr.clone(), projection.input.clone()),
        _ => (plan.schema().columns().into_iter().map(Expr::Column).collect(), Arc::new(plan.clone())),
    };
    let LogicalPlan::Sort(sort) = sorted.as_ref() else { return Ok(plan) };
    columns.extend(key_columns(&sort.expr));
    Projection::try_new(columns, sorted).map(LogicalPlan::Projection)
}

/// `plan` after the analyzer and the rewrites without which it cannot run.
fn runnable(state: &SessionState, plan: LogicalPlan, traits: &Traits) -> Result<LogicalPlan> {
    let mut plan = state.analyzer().execute_and_check(plan, state.config_options(), |_, _| {})?;
    if traits.coalesces {
        plan = without_coalesce(plan)?;
    }
    let is_needed = |name: &str| {
        traits.has_distinct && name == FOR_DISTINCT || traits.has_subquery && FOR_SUBQUERIES.contains(&name)
    };
    let rules: Vec<_> = state.optimizers().iter().filter(|rule| is_needed(rule.name())).cloned().collect();
    if rules.is_empty() { Ok(plan) } else { Optimizer::with_rules(rules).optimize(plan, state, |_, _| {}) }
}

/// DataFusion runs COALESCE and its relatives only as the CASE that they stand for.
fn without_coalesce(plan: LogicalPlan) -> Result<LogicalPlan> {
    let context = SimplifyContext::builder().build();
    let as_case = |expr: Expr| -> Result<Transformed<Expr>> {
        match expr {
            Expr::ScalarFunction(ScalarFunction { func, args }) if COALESCING.contains(&func.name()) => {
                Ok(match func.simplify(args, &context)? {
                    ExprSimplifyResult::Simplified(case) => Transformed::yes(case),
                    ExprSimplifyResult::Original(args) => {
                        Transformed::no(Expr::ScalarFunction(ScalarFunction { func, args }))
                    }
                })
            }
            expr => Ok(Transformed::no(expr)),
        }
    };
    let rewritten = plan.transform_up_with_subqueries(|node| {
        let names = NamePreserver::new(&node);
        node.map_expressions(|expr| {
            let name = names.save(&expr);
            Ok(expr.transform_up(&as_case)?.update_data(|expr| name.restore(expr)))
        })
    });
    Ok(rewritten?.data)
}

/// An upper bound of the rows of `plan`, where a scan gives `size` rows.
fn most_rows(plan: &LogicalPlan, size: &dyn Fn(&str) -> u64) -> u64 {
    let inputs = plan.inputs().into_iter().map(|input| most_rows(input, size));
    match plan {
        LogicalPlan::TableScan(scan) => size(scan.table_name.table()).max(1),
        LogicalPlan::Values(values) => values.values.len() as u64,
        LogicalPlan::Aggregate(aggregate) if aggregate.group_expr.is_empty() => 1,
        LogicalPlan::Join(_) => inputs.fold(1, u64::saturating_mul),
        _ => inputs.fold(0, u64::saturating_add).max(1),
    }
}

fn empty_tables(schemas: &BTreeMap<String, &Schema>) -> Tables {
    schemas.iter().map(|(name, schema)| (name.clone(), Arc::new(EmptyTable::new(rows::shown(schema))) as _)).collect()
}

/// What the names in a query stand for in the plain plan.
struct Names<'a> {
    state: &'a SessionState,
    tables: Tables,
    /// The most rows that a table function gives.
    series: Cell<u64>,
}

impl ContextProvider for Names<'_> {
    fn get_table_source(&self, name: TableReference) -> Result<Arc<dyn TableSource>> {
        let table = self.tables.get(name.table()).ok_or_else(|| DataFusionError::Plan(format!("no table {name}")))?;
        Ok(provider_as_source(table.clone()))
    }

    /// Only a short series of integers.
    fn get_table_function_source(&self, name: &str, args: Vec<Expr>) -> Result<Arc<dyn TableSource>> {
        let number = |arg: &Expr| match arg {
            Expr::Literal(ScalarValue::Int64(number), _) => *number,
            _ => None,
        };
        let rows = match args.iter().map(number).collect::<Option<Vec<i64>>>().as_deref() {
            Some([end]) => end.unsigned_abs(),
            Some([start, end]) => start.abs_diff(*end),
            Some([start, end, step]) => start.abs_diff(*end) / step.unsigned_abs().max(1),
            _ => u64::MAX,
        };
        self.series.set(self.series.get().max(rows));
        let function = self.state.table_functions().get(name).filter(|_| rows <= rows::MOST as u64);
        let function = function.ok_or_else(|| DataFusionError::Plan(format!("{name} is not a short series")))?;
        function.create_table_provider_with_args(TableFunctionArgs::new(&args, self.state)).map(provider_as_source)
    }

    fn get_expr_planners(&self) -> &[Arc<dyn ExprPlanner>] {
        self.state.expr_planners()
    }

    fn get_function_meta(&self, name: &str) -> Option<Arc<ScalarUDF>> {
        self.state.scalar_functions().get(name).cloned()
    }

    fn get_aggregate_meta(&self, name: &str) -> Option<Arc<AggregateUDF>> {
        self.state.aggregate_functions().get(name).cloned()
    }

    fn get_window_meta(&self, name: &str) -> Option<Arc<WindowUDF>> {
        self.state.window_functions().get(name).cloned()
    }

    fn get_higher_order_meta(&self, _: &str) -> Option<Arc<HigherOrderUDF>> {
        None
    }

    fn get_variable_type(&self, _: &[String]) -> Option<DataType> {
        None
    }

    fn options(&self) -> &ConfigOptions {
        self.state.config_options()
    }

    // The lists of names serve only suggestions in errors.

    fn udf_names(&self) -> Vec<String> {
        Vec::new()
    }

    fn higher_order_function_names(&self) -> Vec<String> {
        Vec::new()
    }

    fn udaf_names(&self) -> Vec<String> {
        Vec::new()
    }

    fn udwf_names(&self) -> Vec<String> {
        Vec::new()
    }
}
