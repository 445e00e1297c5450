//! The settings that queries are planned with, and constants.
//!
//! One [`Planner`] a node: making DataFusion's list of functions and rules costs as much as ten queries. A query gets its
//! own copy with its own time, so that `now()` is the node's clock and the same all through the statement: DataFusion's
//! ways in (`SessionContext::sql`) ask the system's.
//!
//! Everything runs in one partition, see [`chain`](super::chain): no order depends on a scheduler.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use arrow::array::{ArrayRef, NullArray, RecordBatch, RecordBatchOptions};
use arrow::datatypes::{DataType, Schema as ArrowSchema, SchemaRef};
use datafusion::common::{DFSchema, TableReference};
use datafusion::config::ConfigOptions;
use datafusion::datasource::cte_worktable::CteWorkTable;
use datafusion::datasource::{TableProvider, provider_as_source};
use datafusion::error::DataFusionError;
use datafusion::execution::context::SQLOptions;
use datafusion::execution::disk_manager::{DiskManagerBuilder, DiskManagerMode};
use datafusion::execution::memory_pool::MemoryPool;
use datafusion::execution::runtime_env::RuntimeEnvBuilder;
use datafusion::execution::{FunctionRegistry, SessionState, SessionStateBuilder, SessionStateDefaults, TaskContext};
use datafusion::logical_expr::execution_props::ExecutionProps;
use datafusion::logical_expr::planner::{ContextProvider, ExprPlanner, TypePlanner};
use datafusion::logical_expr::simplify::SimplifyContext;
use datafusion::logical_expr::{
    AggregateUDF, Expr, HigherOrderUDF, LogicalPlan, ScalarUDF, TableSource, Volatility, WindowUDF,
};
use datafusion::optimizer::simplify_expressions::ExprSimplifier;
use datafusion::physical_optimizer::optimizer::PhysicalOptimizer;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::prelude::SessionConfig;
use datafusion::scalar::ScalarValue;
use datafusion::sql::parser::Statement as DFStatement;
use datafusion::sql::planner::{ParserOptions, PlannerContext, SqlToRel};
use datafusion::sql::resolve::resolve_table_references;
use datafusion::sql::sqlparser::ast;

use super::budget::Budget;
use super::cast::{repeat, to_column, to_scalar};
use super::compat::aggregates::aggregate_functions;
use super::compat::barrier::Barriers;
use super::compat::buckets::widened;
use super::compat::chain::{ChainUnions, OnePartition};
use super::compat::checked::CheckedArithmetic;
use super::compat::earlier::functions::as_earlier;
use super::compat::earlier::operators::{EarlierOperators, ZoneAsCast};
use super::compat::exact::{exact, folded};
use super::compat::literals::with_all_digits;
use super::compat::namesakes::told_apart;
use super::compat::sealed::seal_operators;
use super::compat::subquery::is_misjoined;
use super::compat::type_names::{BoundedStructs, with_bounded_types};
use super::compat::{conversions, optimizer, using, wide};
use super::error::invalid;
use super::meter::{Meter, metered, metered_if_costly};
use super::parser::expression;
use super::postgres::casts::CastTypes;
use super::postgres::lower::{LongProducts, lenient};
use super::postgres::series::series_arguments;
use super::postgres::spelling::respelled;
use super::postgres::time_bucket::time_bucket;
use super::postgres::zone::{Rules, timezone};
use super::scalar::Op;
use super::view::with_joins;
use crate::catalog::{PlanVersion, ViewDef};
use crate::error::{Error, Invalid, Result};
use crate::sql::visit::visit_expressions;
use crate::types::{Column, ColumnDefault, Timestamp};

/// What an UPDATE or DELETE calls its table while it reads: no table can be called so.
pub const TARGET: &str = "__target";

/// The memory for a query's folded constants. Planning copies them often, so larger ones are computed when it runs.
const FOLDED_BYTES: usize = 256 << 10;

/// The tables that a query may name, by name (`schema.name` where it has one).
pub type Tables = BTreeMap<String, Arc<dyn TableProvider>>;

/// Plans queries and evaluates constants.
pub struct Planner {
    base: Arc<SessionState>,
    version: PlanVersion,
    /// The memory for the constants of one statement. None: they have no bound.
    constant_bytes: Option<usize>,
    /// The most columns that a statement can give a table or a view.
    table_columns: u64,
}

impl Planner {
    /// With all functions that DataFusion was built with.
    pub fn new() -> Planner {
        Planner::of_version(PlanVersion::CURRENT)
    }

    /// The version whose meaning it gives to queries.
    pub fn version(&self) -> PlanVersion {
        self.version
    }

    /// Gives a query the meaning that it has in a view of `version`.
    pub(crate) fn of_version(version: PlanVersion) -> Planner {
        Planner { base: shared_session(version, false), version, constant_bytes: None, table_columns: u64::MAX }
    }

    /// The planner that checks a stored view: the latest one with the view's values. So a check finds the wrong rows of
    /// older plans. A view of version 1 that still runs has the plan of version 3.
    pub fn of_view(view: &ViewDef) -> Planner {
        Planner::of_version(match view.version {
            version if !version.computes_as_datafusion_55() => PlanVersion::CURRENT,
            version if version.has_postgres_values() => PlanVersion::LAST_OF_DATAFUSION_55,
            version if version.casts_like_insert() => PlanVersion::BEFORE_POSTGRES_VALUES,
            _ => PlanVersion::FIRST_REPLANNED,
        })
    }

    /// A planner for the statements of clients. The constants of a statement may take `bytes` of memory.
    pub fn with_memory(bytes: usize) -> Planner {
        let version = PlanVersion::CURRENT;
        Planner { base: shared_session(version, true), version, constant_bytes: Some(bytes), table_columns: u64::MAX }
    }

    /// The same planner, which refuses a new table or view of more than `table_columns` columns.
    pub fn with_table_columns(self, table_columns: u64) -> Planner {
        Planner { table_columns, ..self }
    }

    /// Runs a step of planning that folds constants. DataFusion leaves an expression as it is if folding it fails.
    fn folding<T>(&self, budget: &Budget, step: impl FnOnce() -> T) -> T {
        match self.constant_bytes {
            Some(bytes) => Meter::of_size(bytes.min(FOLDED_BYTES), budget.clone()).scope(step),
            None => step(),
        }
    }

    /// What a statement that begins at `now` is planned with.
    pub fn at(&self, now: Timestamp) -> SessionState {
        let mut state = SessionState::clone(&self.base);
        *state.execution_props_mut() = started(now, state.config_options().clone());
        state
    }

    /// What a view is planned with: nothing in it depends on a time.
    pub(crate) fn timeless(&self) -> SessionState {
        let mut state = self.at(Timestamp(0));
        state.execution_props_mut().query_execution_start_time = None;
        state
    }

    /// The tables that `query` names, without those that it defines itself.
    pub fn tables(query: &ast::Query) -> Result<Vec<String>> {
        let statement = DFStatement::Statement(Box::new(ast::Statement::Query(Box::new(query.clone()))));
        let (tables, _) = resolve_table_references(&statement, true).map_err(invalid)?;
        Ok(tables.iter().map(key).collect())
    }

    /// Whether `name` stands for a function that gives rows, and not for a table, where a query reads from it.
    pub fn is_table_function(&self, name: &str) -> bool {
        self.base.table_functions().contains_key(name)
    }

    /// Whether `name` is a scalar function whose result depends only on its arguments.
    pub(super) fn is_immutable(&self, name: &str) -> bool {
        let function = self.base.scalar_functions().get(name);
        function.is_some_and(|function| function.signature().volatility == Volatility::Immutable)
    }

    pub(super) fn is_aggregate(&self, name: &str) -> bool {
        self.base.aggregate_functions().contains_key(name)
    }

    /// The names of all scalar, aggregate and window functions, in no order.
    pub(super) fn function_names(&self) -> impl Iterator<Item = &str> {
        let names = self.base.scalar_functions().keys().chain(self.base.aggregate_functions().keys());
        names.chain(self.base.window_functions().keys()).map(String::as_str)
    }

    /// The meaning of `query` over `tables`, planned within `budget`.
    pub fn plan(
        &self,
        state: &SessionState,
        query: &ast::Query,
        tables: &Tables,
        budget: &Budget,
    ) -> Result<LogicalPlan> {
        let plan = self.plan_as_written(state, query, tables, budget)?;
        self.folding(budget, || exact(plan, simplify_context(state.execution_props()), self.version, budget))
            .map_err(invalid)
    }

    /// DataFusion's plan of `query`, before its constants get their types. It may have parameters.
    pub(crate) fn plan_as_written(
        &self,
        state: &SessionState,
        query: &ast::Query,
        tables: &Tables,
        budget: &Budget,
    ) -> Result<LogicalPlan> {
        budget.check_query(query, tables, self).map_err(invalid)?;
        let plan_with = |query: ast::Query, extra: Option<Arc<ScalarUDF>>| {
            let names = Names { state, tables, extra, version: self.version };
            let planner = SqlToRel::new_with_options(&names, ParserOptions::from(&state.config_options().sql_parser));
            let plan = |query| planner.sql_statement_to_plan(ast::Statement::Query(Box::new(query)));
            let plan = self.folding(budget, || wide::planned(query, tables, &plan)).map_err(invalid)?;
            budget.check_plan(&plan).map_err(invalid)?;
            Ok(plan)
        };
        let planned = |query: &ast::Query| {
            let query = respelled(query.clone(), self.version)?;
            let query = || with_all_digits(query.clone(), self.version);
            if self.version.tells_namesakes_apart() { told_apart(&query, &plan_with) } else { plan_with(query(), None) }
        };
        let plan = match planned(query) {
            Err(err @ Error::Invalid { code: Invalid::UnknownColumn, .. }) => {
                planned(&using::qualified(query, tables).ok_or(err)?)?
            }
            plan => plan?,
        };
        SQLOptions::new()
            .with_allow_ddl(false)
            .with_allow_dml(false)
            .with_allow_statements(false)
            .verify_plan(&plan)
            .map_err(|err| Error::invalid(Invalid::Unsupported, err.strip_backtrace()))?;
        Ok(plan)
    }

    /// How `plan` is run: optimised, in one partition. Only DataFusion rewrites its subqueries, so the result can check a view.
    pub async fn physical(&self, state: &SessionState, plan: &LogicalPlan) -> Result<Arc<dyn ExecutionPlan>> {
        let budget = Budget::default();
        let optimized = self.folding(&budget, || optimizer::optimize(state, plan, &budget));
        let optimized = optimized.and_then(seal_operators).map_err(invalid)?;
        physical_within(state, &optimized, &budget).await
    }

    /// `plan` optimised, and how that is run; within `budget`.
    pub async fn optimized(
        &self,
        state: &SessionState,
        plan: &LogicalPlan,
        budget: &Budget,
    ) -> Result<(LogicalPlan, Arc<dyn ExecutionPlan>)> {
        let optimized = self.folding(budget, || optimize(state, plan, budget));
        let optimized = optimized.and_then(seal_operators).map_err(invalid)?;
        let physical = physical_within(state, &optimized, budget).await?;
        Ok((optimized, physical))
    }

    /// The physical plan of [`Planner::optimized`], with expressions that ask the query's [`Meter`].
    pub(crate) async fn metered(
        &self,
        state: &SessionState,
        plan: &LogicalPlan,
        budget: &Budget,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let optimized = self.folding(budget, || optimize(state, plan, budget));
        // Sealing hides the parts of an expression, so it comes last.
        let optimized = optimized.and_then(metered).and_then(seal_operators).map_err(invalid)?;
        physical_within(state, &optimized, budget).await
    }

    /// What one physical plan is run with. When its memory is used up, the query fails.
    pub fn task(&self, memory: Arc<dyn MemoryPool>) -> Arc<TaskContext> {
        let runtime = RuntimeEnvBuilder::from_runtime_env(self.base.runtime_env())
            .with_memory_pool(memory)
            .build_arc()
            .expect("it has its parts of a runtime that was built");
        Arc::new(TaskContext::new(
            None,
            String::new(),
            self.base.config().clone(),
            Default::default(),
            Default::default(),
            Default::default(),
            Default::default(),
            runtime,
        ))
    }

    /// Evaluates the constants of a statement that begins at `now`. It has no deadline unless [`Evaluator::within`] gives it one.
    pub fn evaluator(&self, now: Timestamp) -> Evaluator<'_> {
        Evaluator {
            base: &self.base,
            props: started(now, self.base.config_options().clone()),
            budget: Budget::until(|| false),
            table_columns: self.table_columns,
            meter: Meter::of_size(self.constant_bytes.unwrap_or(usize::MAX), Budget::default()),
        }
    }
}

/// As [`session`], built once in each thread. A session is immutable, so nodes learn nothing from each other by it.
///
/// One for the process would bring the hash seeds of another thread into a simulation.
#[expect(clippy::disallowed_methods, reason = "see above")]
fn shared_session(version: PlanVersion, is_metered: bool) -> Arc<SessionState> {
    thread_local!(static SESSIONS: RefCell<BTreeMap<(PlanVersion, bool), Arc<SessionState>>> = RefCell::default());
    let build = || Arc::new(session(version, is_metered));
    SESSIONS.with_borrow_mut(|sessions| sessions.entry((version, is_metered)).or_insert_with(build).clone())
}

/// The functions and rules of `version`. If it `is_metered`, its costly functions ask the query's [`Meter`].
fn session(version: PlanVersion, is_metered: bool) -> SessionState {
    let mut functions =
        Vec::from_iter(SessionStateDefaults::default_scalar_functions().into_iter().map(with_bounded_types));
    functions = functions.into_iter().map(|function| as_earlier(function, version)).collect();
    if version.buckets_all_times() {
        functions = functions.into_iter().map(widened).collect();
    }
    if version.has_postgres_values() {
        functions = functions.into_iter().map(lenient).collect();
        functions.push(Arc::new(Op::Decode.function(DataType::Utf8)));
    }
    functions.extend([time_bucket(Rules::of(version)), timezone(Rules::of(version))]);
    // Queries must not write to the disk behind the seam's back: one that does not fit in memory fails.
    let no_disk = DiskManagerBuilder::default().with_mode(DiskManagerMode::Disabled);
    let runtime = RuntimeEnvBuilder::new()
        .with_disk_manager_builder(no_disk)
        .build_arc()
        .expect("a runtime without a disk needs nothing");
    let mut rules = PhysicalOptimizer::new().rules;
    // It finds columns by their names only, and so asks of one table what was asked of the other. Regions get their conditions before.
    rules.retain(|rule| !rule.name().starts_with("FilterPushdown"));
    rules.insert(0, Arc::new(ChainUnions));
    rules.insert(1, Arc::new(Barriers));
    rules.push(Arc::new(CheckedArithmetic));
    rules.push(Arc::new(OnePartition));
    let mut planners = SessionStateDefaults::default_expr_planners();
    planners.insert(0, Arc::new(BoundedStructs));
    planners.insert(0, Arc::new(ZoneAsCast));
    let mut logical_rules = optimizer::rules();
    if version.has_postgres_values() {
        planners.push(Arc::new(LongProducts));
    }
    if version.computes_as_datafusion_55() {
        logical_rules.insert(0, Arc::new(EarlierOperators(version)));
    }
    let mut session = SessionStateBuilder::new()
        // Otherwise it draws a random one.
        .with_session_id(String::new())
        .with_config(config(version))
        .with_runtime_env(runtime)
        .with_expr_planners(planners)
        .with_scalar_functions(functions)
        .with_aggregate_functions(aggregate_functions(version))
        .with_window_functions(SessionStateDefaults::default_window_functions())
        .with_table_function_list(SessionStateDefaults::default_table_functions())
        .with_analyzer_rules(conversions::analyzer_rules(version))
        .with_optimizer_rules(logical_rules)
        .with_physical_optimizer_rules(rules)
        .build();

    if is_metered {
        for name in sorted(session.scalar_functions().keys()) {
            let function = metered_if_costly(session.scalar_functions()[&name].clone());
            session.register_udf(function).expect("a session accepts any function");
        }
    }
    session
}

impl Default for Planner {
    fn default() -> Self {
        Planner::new()
    }
}

impl std::fmt::Debug for Planner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Planner").finish_non_exhaustive()
    }
}

/// Optimizes `plan`. If DataFusion cannot turn its subqueries into joins, they are rewritten as those of a view are.
fn optimize(state: &SessionState, plan: &LogicalPlan, budget: &Budget) -> Result<LogicalPlan, DataFusionError> {
    let optimized = optimizer::optimize(state, plan, budget);
    let is_late = matches!(
        optimized.as_ref().map_err(DataFusionError::find_root),
        Err(DataFusionError::External(err)) if matches!(err.downcast_ref(), Some(Error::Deadline { .. }))
    );
    if is_late || !is_misjoined(plan, optimized.as_ref().unwrap_or(plan))? {
        return optimized;
    }
    budget.check_time()?;
    let Ok(joined) = with_joins(plan.clone(), state) else { return optimized };
    budget.check_plan(&joined)?;
    optimizer::optimize(state, &joined, budget)
}

async fn physical_within(state: &SessionState, plan: &LogicalPlan, budget: &Budget) -> Result<Arc<dyn ExecutionPlan>> {
    budget.check_time().map_err(invalid)?;
    let physical = state.query_planner().create_physical_plan(plan, state).await.map_err(invalid)?;
    budget.check_time().map_err(invalid)?;
    Ok(physical)
}

fn config(version: PlanVersion) -> SessionConfig {
    let mut config = SessionConfig::new().with_target_partitions(1).with_create_default_catalog_and_schema(false);
    let options = config.options_mut();
    options.sql_parser.parse_float_as_decimal = version.has_postgres_values();
    options.sql_parser.map_string_types_to_utf8view = false;
    options.execution.planning_concurrency = 1;
    options.execution.collect_statistics = false;
    options.explain.show_sizes = false;
    // It fails where a column may be NULL by the one plan and not by the other.
    options.execution.skip_physical_aggregate_schema_check = true;
    // It takes the ORDER BY of a query with LIMIT for one that nobody sees, where another one stands around it.
    options.sql_parser.enable_subquery_sort_elimination = false;
    // They need the rule that is removed above. The frontend gives orders and join keys to its scans itself.
    options.optimizer.enable_dynamic_filter_pushdown = false;
    options.optimizer.enable_topk_dynamic_filter_pushdown = false;
    options.optimizer.enable_join_dynamic_filter_pushdown = false;
    options.optimizer.enable_aggregate_dynamic_filter_pushdown = false;
    // It takes the LIMIT of a query for one of its groups, also where OVER counts them.
    options.optimizer.enable_topk_aggregation = false;
    // It counts the rows that one window needs behind the LIMIT, also where another one needs more.
    options.optimizer.enable_window_limits = false;
    // One partition.
    options.optimizer.enable_round_robin_repartition = false;
    options.optimizer.repartition_aggregations = false;
    options.optimizer.repartition_joins = false;
    options.optimizer.repartition_windows = false;
    options.optimizer.repartition_sorts = false;
    options.optimizer.repartition_file_scans = false;
    config
}

fn started(now: Timestamp, config: Arc<ConfigOptions>) -> ExecutionProps {
    let mut props = ExecutionProps::new();
    props.query_execution_start_time =
        arrow::temporal_conversions::timestamp_ms_to_datetime(now.0).map(|time| time.and_utc());
    props.config_options = Some(config);
    props
}

fn simplify_context(props: &ExecutionProps) -> SimplifyContext {
    let config = props.config_options.clone().unwrap_or_default();
    let start = props.query_execution_start_time;
    SimplifyContext::builder().with_config_options(config).with_query_execution_start_time(start).build()
}

fn key(table: &TableReference) -> String {
    match table.schema() {
        Some(schema) => format!("{schema}.{}", table.table()),
        None => table.table().to_string(),
    }
}

/// Evaluates expressions that name no column: values to insert, defaults, constants of partition rules.
pub struct Evaluator<'a> {
    base: &'a SessionState,
    props: ExecutionProps,
    budget: Budget,
    pub(super) table_columns: u64,
    meter: Arc<Meter>,
}

impl Evaluator<'_> {
    /// The same evaluator, bounded by `budget`.
    pub fn within(self, budget: Budget) -> Self {
        Evaluator { meter: self.meter.within(budget.clone()), budget, ..self }
    }

    /// What the statement may take.
    pub(super) fn budget(&self) -> &Budget {
        &self.budget
    }

    /// See [`Planner::is_table_function`].
    pub fn is_table_function(&self, name: &str) -> bool {
        self.base.table_functions().contains_key(name)
    }

    /// The value of `expr` in this statement.
    pub fn scalar(&self, expr: &ast::Expr) -> Result<ScalarValue> {
        match self.simplify(expr, &self.props)? {
            Expr::Literal(value, _) => Ok(value),
            expr => {
                let array = self.array(expr, 1)?;
                ScalarValue::try_from_array(&array, 0).map_err(invalid)
            }
        }
    }

    /// The value of `expr` in every statement; none if it depends on time or chance.
    pub fn constant(&self, expr: &ast::Expr) -> Result<Option<ScalarValue>> {
        let timeless = ExecutionProps { query_execution_start_time: None, ..self.props.clone() };
        match self.simplify(expr, &timeless)? {
            Expr::Literal(value, _) => Ok(Some(value)),
            _ => Ok(None),
        }
    }

    /// What `rows` rows that do not name `column` of `table` have in it.
    pub fn default(&self, column: &Column, table: &str, rows: usize) -> Result<ArrayRef> {
        let array = match &column.default {
            None => Arc::new(NullArray::new(rows)) as ArrayRef,
            Some(ColumnDefault::Constant(value)) => repeat(&to_scalar(value, column.column_type), rows),
            // Evaluated for all rows at once: now() is the same for all of them, uuid() and random() are not.
            Some(ColumnDefault::Impure(text)) => match self.simplify(&expression(text)?, &self.props)? {
                Expr::Literal(value, _) => repeat(&value, rows),
                expr => self.array(expr, rows)?,
            },
        };
        to_column(&array, column, table)
    }

    fn simplify(&self, expr: &ast::Expr, props: &ExecutionProps) -> Result<Expr> {
        let is_subquery = |part: &ast::Expr| match part {
            ast::Expr::Subquery(_) | ast::Expr::InSubquery { .. } | ast::Expr::Exists { .. } => ControlFlow::Break(()),
            _ => ControlFlow::Continue(()),
        };
        if visit_expressions(expr, is_subquery).is_break() {
            let message = "a subquery is not evaluated here; write the value, or INSERT .. SELECT";
            return Err(Error::invalid(Invalid::Unsupported, message));
        }
        let tables = Tables::new();
        let names = Names { state: self.base, tables: &tables, extra: None, version: PlanVersion::CURRENT };
        let options = ParserOptions::from(&self.base.config_options().sql_parser);
        let schema = DFSchema::empty();
        let expr = respelled(expr.clone(), PlanVersion::CURRENT)?;
        let expr = SqlToRel::new_with_options(&names, options)
            .sql_to_expr(expr, &schema, &mut PlannerContext::new())
            .map_err(invalid)?;
        self.budget.check_expression(&expr).map_err(invalid)?;
        let simplifier = ExprSimplifier::new(simplify_context(props));
        let simplified = || {
            let expr = simplifier.coerce(folded(expr, &simplifier)?, &schema)?;
            simplifier.simplify(conversions::in_constant(expr)?)
        };
        self.meter.scope(simplified).map_err(invalid)
    }

    fn array(&self, expr: Expr, rows: usize) -> Result<ArrayRef> {
        let expr = self.base.create_physical_expr(expr, &DFSchema::empty()).map_err(invalid)?;
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        let batch = RecordBatch::try_new_with_options(Arc::new(ArrowSchema::empty()), vec![], &options)
            .map_err(|err| invalid(err.into()))?;
        self.meter.scope(|| expr.evaluate(&batch)).and_then(|value| value.into_array(rows)).map_err(invalid)
    }
}

/// What the names in a query stand for.
struct Names<'a> {
    state: &'a SessionState,
    tables: &'a Tables,
    /// A function besides those of `state`.
    extra: Option<Arc<ScalarUDF>>,
    version: PlanVersion,
}

impl ContextProvider for Names<'_> {
    fn get_table_source(&self, name: TableReference) -> Result<Arc<dyn TableSource>, DataFusionError> {
        match self.tables.get(&key(&name)) {
            Some(table) => Ok(provider_as_source(table.clone())),
            None => {
                let message = format!("there is no table {name} here");
                Err(DataFusionError::External(Box::new(Error::invalid(Invalid::UnknownTable, message))))
            }
        }
    }

    fn get_table_function_source(&self, name: &str, args: Vec<Expr>) -> Result<Arc<dyn TableSource>, DataFusionError> {
        let Some(function) = self.state.table_functions().get(name) else {
            let message = format!("there is no table function {name:?}");
            return Err(DataFusionError::External(Box::new(Error::invalid(Invalid::UnknownFunction, message))));
        };
        let simplifier = ExprSimplifier::new(simplify_context(self.state.execution_props()));
        let args = series_arguments(args, &simplifier)?;
        let args = datafusion::catalog::TableFunctionArgs::new(&args, self.state);
        Ok(provider_as_source(function.create_table_provider_with_args(args)?))
    }

    fn create_cte_work_table(&self, name: &str, schema: SchemaRef) -> Result<Arc<dyn TableSource>, DataFusionError> {
        Ok(provider_as_source(Arc::new(CteWorkTable::new(name, schema))))
    }

    fn get_expr_planners(&self) -> &[Arc<dyn ExprPlanner>] {
        self.state.expr_planners()
    }

    fn get_type_planner(&self) -> Option<Arc<dyn TypePlanner>> {
        Some(Arc::new(CastTypes(self.version)))
    }

    fn get_function_meta(&self, name: &str) -> Option<Arc<ScalarUDF>> {
        self.state.scalar_functions().get(name).or(self.extra.as_ref().filter(|extra| extra.name() == name)).cloned()
    }

    fn get_higher_order_meta(&self, name: &str) -> Option<Arc<HigherOrderUDF>> {
        self.state.higher_order_functions().get(name).cloned()
    }

    fn get_aggregate_meta(&self, name: &str) -> Option<Arc<AggregateUDF>> {
        self.state.aggregate_functions().get(name).cloned()
    }

    fn get_window_meta(&self, name: &str) -> Option<Arc<WindowUDF>> {
        self.state.window_functions().get(name).cloned()
    }

    fn get_variable_type(&self, _: &[String]) -> Option<DataType> {
        None
    }

    fn options(&self) -> &ConfigOptions {
        self.state.config_options()
    }

    fn udf_names(&self) -> Vec<String> {
        sorted(self.state.scalar_functions().keys())
    }

    fn higher_order_function_names(&self) -> Vec<String> {
        sorted(self.state.higher_order_functions().keys())
    }

    fn udaf_names(&self) -> Vec<String> {
        sorted(self.state.aggregate_functions().keys())
    }

    fn udwf_names(&self) -> Vec<String> {
        sorted(self.state.window_functions().keys())
    }
}

/// Which name an error suggests must not depend on a hash.
fn sorted<'a>(names: impl Iterator<Item = &'a String>) -> Vec<String> {
    let mut names: Vec<String> = names.cloned().collect();
    names.sort();
    names
}
