//! SELECT and EXPLAIN.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{RecordBatch, StringArray};
use arrow::datatypes::{DataType, Field, Schema as ArrowSchema, SchemaRef};
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::datasource::{TableProvider, provider_as_source};
use datafusion::error::DataFusionError;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryPool, MemoryReservation};
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::{ExecutionPlan, displayable, execute_stream};
use datafusion::sql::sqlparser::ast;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt, TryStreamExt};
use seedbed_io::runtime::{Instant, timeout};

use super::checkpoint::{with_checkpoints, without_checkpoints};
use super::memory::QueryMemory;
use super::running::{Running, StopOnDrop};
use super::scan::{RegionScan, RegionTable, grouped, with_short_scans};
use super::snapshot::Snapshot;
use crate::catalog;
use crate::error::{Error, Invalid, Result};
use crate::frontend::deadline::Deadline;
use crate::frontend::{Frontend, Output};
use crate::options::Options;
use crate::sql::tree::Tree;
use crate::sql::{
    Insert, Planner, Source, Statement, TARGET, Tables, array_bytes, as_staged, explain_view, in_query_order, invalid,
};
use crate::types::Timestamp;
use crate::view::use_exact_sums;

/// How a query is computed.
#[derive(Clone, Copy)]
pub(in crate::frontend) enum Mode<'a> {
    /// As any SELECT. A sum of floats is rounded after each addition.
    Plain,
    /// As a view with these legs and this definition. A sum is rounded once, and each scan reads the table of its leg.
    View(&'a [Arc<dyn TableProvider>], &'a catalog::ViewDef),
}

/// A query, and how it reads.
#[derive(Clone, Copy)]
struct Select<'a> {
    query: &'a ast::Query,
    mode: Mode<'a>,
    snapshot: &'a Arc<Snapshot>,
    staleness: Duration,
    deadline: Deadline,
}

/// The rows that a query has returned so far. They count as its memory.
pub(in crate::frontend) struct Collected<'a> {
    options: &'a Options,
    memory: Arc<QueryMemory>,
    taken: MemoryReservation,
    batches: Vec<RecordBatch>,
}

impl Collected<'_> {
    /// Adds rows, if the query may take their memory.
    pub(crate) fn push(&mut self, batch: RecordBatch) -> Result<()> {
        self.taken.try_grow(bytes(&batch)).map_err(|err| with_limit(err, &self.memory, self.options))?;
        self.batches.push(batch);
        Ok(())
    }

    /// All rows.
    pub(crate) fn into_batches(self) -> Vec<RecordBatch> {
        self.batches
    }
}

/// `err`, with the option that is its cause if the query ran out of memory.
fn with_limit(err: DataFusionError, memory: &QueryMemory, options: &Options) -> Error {
    let (limit, together) = (options.query_memory_bytes, options.queries_memory_bytes);
    match invalid(err) {
        Error::Invalid { code: Invalid::QueryTooLarge, .. } if memory.is_crowded() => {
            let what =
                format!("the queries on this node have reached their memory limit: queries_memory_bytes = {together}");
            Error::Busy { what }
        }
        Error::Invalid { code: Invalid::QueryTooLarge, message, .. } => {
            Error::invalid(Invalid::QueryTooLarge, format!("{message}; query_memory_bytes = {limit}"))
        }
        err => err,
    }
}

/// Points the scans of `plan` at `legs`, from left to right. The plan must not be optimized yet: the optimizer drops
/// scans.
fn bind_legs(plan: LogicalPlan, legs: &[Arc<dyn TableProvider>]) -> Result<LogicalPlan, DataFusionError> {
    // An older view may have a different number of legs than its corrected query has scans. The plan then stays as it
    // is, and each scan reads the last leg of its table.
    let mut scans = 0;
    plan.apply(|node| {
        scans += usize::from(matches!(node, LogicalPlan::TableScan(_)));
        Ok(TreeNodeRecursion::Continue)
    })?;
    if scans != legs.len() {
        return Ok(plan);
    }

    let mut legs = legs.iter();
    let bound = plan.transform_down(|node| {
        let LogicalPlan::TableScan(mut scan) = node else { return Ok(Transformed::no(node)) };
        let leg = legs.next().ok_or_else(|| DataFusionError::Internal("a view has more scans than legs".into()))?;
        scan.source = provider_as_source(leg.clone());
        Ok(Transformed::yes(LogicalPlan::TableScan(scan)))
    })?;
    Ok(bound.data)
}

impl Frontend {
    /// The snapshot of a statement that begins now.
    pub(in crate::frontend) fn snapshot(&self) -> Arc<Snapshot> {
        Arc::new(Snapshot::new(self.shared.clock.now()))
    }

    /// The rows of `query`. They may be up to `staleness` old.
    pub(in crate::frontend) async fn query(
        &self,
        query: &ast::Query,
        snapshot: &Arc<Snapshot>,
        staleness: Duration,
        deadline: Deadline,
    ) -> Result<(SchemaRef, Vec<RecordBatch>)> {
        self.query_over(query, Tables::new(), Mode::Plain, snapshot, staleness, deadline).await
    }

    /// The rows of `query`, which may name `tables` besides those of the catalog.
    ///
    /// All rows are collected before any is returned. So the query can restart if a region drops the versions that it
    /// reads.
    pub(in crate::frontend) async fn query_over(
        &self,
        query: &ast::Query,
        tables: Tables,
        mode: Mode<'_>,
        snapshot: &Arc<Snapshot>,
        staleness: Duration,
        deadline: Deadline,
    ) -> Result<(SchemaRef, Vec<RecordBatch>)> {
        let (mut pauses, began) = (self.options().pauses(), Instant::now());
        loop {
            match self.query_once(Select { query, mode, snapshot, staleness, deadline }, tables.clone()).await {
                Err(Error::TooOld { .. }) if snapshot.try_begin_anew() && deadline.pause(&mut pauses).await => {}
                Err(err @ Error::Invalid { code: Invalid::ViewNotReady, .. }) => {
                    return Err(self.failed_view(query, deadline).await.unwrap_or(err));
                }
                result => return result.map_err(|err| self.explain_timeout(err, query, began)),
            }
        }
    }

    /// The timeout of a query can end its scans before they report what has refused them `since` its start.
    pub(in crate::frontend) fn explain_timeout(&self, err: Error, query: &ast::Query, since: Instant) -> Error {
        if err != late() {
            return err;
        }
        self.routes().explain(err, &Planner::tables(query).unwrap_or_default(), since)
    }

    /// The error of a failed view that `query` reads. The catalog knows of the failure first, while the view's regions
    /// still report that it is filling.
    pub(in crate::frontend) async fn failed_view(&self, query: &ast::Query, deadline: Deadline) -> Option<Error> {
        for name in Planner::tables(query).ok()? {
            if let Err(err @ Error::Invalid { code: Invalid::ViewFailed, .. }) =
                self.is_view_ready(&name, deadline).await
            {
                return Some(err);
            }
        }
        None
    }

    async fn query_once(&self, select: Select<'_>, tables: Tables) -> Result<(SchemaRef, Vec<RecordBatch>)> {
        let Select { query, snapshot, staleness, deadline, .. } = select;
        let target = tables.get(TARGET).and_then(|table| table.downcast_ref::<RegionTable>());
        if (tables.is_empty() || target.is_some())
            && let Some(result) = until(deadline, self.look_up(query, target, snapshot, staleness, deadline)).await?
        {
            return Ok(result);
        }

        let (running, _stop) = self.start_query();
        let frontend = self.clone();
        let query = query.clone();
        let snapshot = snapshot.clone();
        let view = match select.mode {
            Mode::Plain => None,
            Mode::View(legs, view) => Some((legs.to_vec(), view.clone())),
        };
        let collecting = async move {
            let mode = view.as_ref().map_or(Mode::Plain, |(legs, view)| Mode::View(legs, view));
            let select = Select { query: &query, mode, snapshot: &snapshot, staleness, deadline };
            let plan = frontend.plan_over(select, tables, &running).await?;
            let schema = plan.schema();
            let mut result = frontend.result_in(running.memory.clone());
            let mut rows = frontend.batches(plan, running);
            while let Some(batch) = rows.next().await {
                result.push(batch?)?;
            }
            Ok((schema, result.into_batches()))
        };
        self.on_thread(deadline, until(deadline, collecting).boxed()).await
    }

    /// The columns of `query`, which is planned and not run.
    pub(in crate::frontend) async fn query_columns(&self, query: &ast::Query, deadline: Deadline) -> Result<SchemaRef> {
        let (running, _stop) = self.start_query();
        let frontend = self.clone();
        let query = query.clone();
        let planning = async move {
            Ok(frontend.plan_query(&query, &frontend.snapshot(), Duration::ZERO, deadline, &running).await?.schema())
        };
        self.on_thread(deadline, planning.boxed()).await
    }

    /// The plan of `query`, ready to run. Planning can keep the calling thread for long.
    pub(in crate::frontend) async fn plan_query(
        &self,
        query: &ast::Query,
        snapshot: &Arc<Snapshot>,
        staleness: Duration,
        deadline: Deadline,
        running: &Arc<Running>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        self.plan_over(Select { query, mode: Mode::Plain, snapshot, staleness, deadline }, Tables::new(), running).await
    }

    async fn plan_over(
        &self,
        select: Select<'_>,
        tables: Tables,
        running: &Arc<Running>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let Select { query, mode, snapshot, staleness, deadline } = select;
        // A lookup may have read some of the regions before it gave up.
        snapshot.try_begin_anew();
        let tables = self.tables(query, tables, snapshot, staleness, deadline).await?;
        let older = match mode {
            Mode::View(_, view) if !view.version.has_postgres_values() => Some(Box::new(Planner::of_view(view))),
            _ => None,
        };
        let planner = older.as_deref().unwrap_or(self.planner());
        let mut state = planner.at(snapshot.now());
        let budget = running.budget(deadline);
        if let Mode::View(..) = mode {
            use_exact_sums(&mut state);
        }
        let query = match mode {
            Mode::Plain => grouped(query, &tables, planner),
            Mode::View(..) => Cow::Borrowed(query),
        };
        let mut plan = planner.plan(&state, &query, &tables, &budget)?;
        if let Mode::View(legs, view) = mode {
            plan = bind_legs(as_staged(view, plan, &state)?, &in_query_order(view, legs)?).map_err(invalid)?;
        }
        // Physical planning evaluates the rows of VALUES.
        let mut planning = self.planner().metered(&state, &plan, &budget).boxed();
        let physical = poll_fn(|cx| running.scope(|| planning.poll_unpin(cx))).await?;
        if staleness.is_zero() {
            snapshot.settle(self, deadline).await?;
        }
        let physical = with_checkpoints(physical, &running.meter).map_err(invalid)?;
        match mode {
            Mode::Plain => with_short_scans(physical, self.options()).map_err(invalid),
            // The check of a view reads all its inputs anyway.
            Mode::View(..) => Ok(physical),
        }
    }

    /// The rows of `plan`. Computing them can keep the calling thread for long.
    pub(in crate::frontend) fn batches(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        running: Arc<Running>,
    ) -> BoxStream<'static, Result<RecordBatch>> {
        let frontend = self.clone();
        let memory = running.memory.clone();
        let task = self.planner().task(memory.clone());
        let mut rows = futures::stream::once(async move { execute_stream(plan, task) }).try_flatten().boxed();
        let rows = futures::stream::poll_fn(move |cx| running.scope(|| rows.poll_next_unpin(cx)));
        // Functions such as `repeat` and `lpad` panic if their results overflow one array.
        let too_long =
            |_| Error::invalid(Invalid::QueryTooLarge, "a result of the query is too large for one batch of rows");
        let rows = AssertUnwindSafe(rows).catch_unwind();
        rows.map(move |batch| batch.map_err(too_long)?.map_err(|err| with_limit(err, &memory, frontend.options())))
            .boxed()
    }

    /// An empty result, with the memory of a new query.
    pub(in crate::frontend) fn result(&self) -> Collected<'_> {
        self.result_in(self.query_memory())
    }

    fn result_in(&self, memory: Arc<QueryMemory>) -> Collected<'_> {
        let taken = MemoryConsumer::new("result").register(&(memory.clone() as Arc<dyn MemoryPool>));
        Collected { options: self.options(), memory, taken, batches: Vec::new() }
    }

    /// The limits of a new query, and the handle that stops it.
    pub(in crate::frontend) fn start_query(&self) -> (Arc<Running>, StopOnDrop) {
        Running::new(self.query_memory())
    }

    fn query_memory(&self) -> Arc<QueryMemory> {
        let most = usize::try_from(self.options().query_memory_bytes).unwrap_or(usize::MAX);
        Arc::new(QueryMemory::new(most, self.shared.memory.clone()))
    }

    /// The tables that `query` names, added to `tables`.
    pub(in crate::frontend) async fn tables(
        &self,
        query: &ast::Query,
        mut tables: Tables,
        snapshot: &Arc<Snapshot>,
        staleness: Duration,
        deadline: Deadline,
    ) -> Result<Tables> {
        for name in Planner::tables(query)? {
            if tables.contains_key(&name) {
                continue;
            }
            if let Some(system) = name.strip_prefix("sys.") {
                let table = self.system_table(system, deadline).boxed().await?;
                tables.insert(name, table);
                continue;
            }
            if self.planner().is_table_function(&name) {
                continue;
            }
            let table = snapshot.bind(&name, self.routes().table(&name, deadline).await?)?;
            tables.insert(name, Arc::new(RegionTable::new(self.clone(), table, snapshot.clone(), staleness, deadline)));
        }
        Ok(tables)
    }

    /// How `statement` would be run, and what each region would be asked for.
    pub(in crate::frontend) async fn explain(&self, statement: &Statement, deadline: Deadline) -> Result<Output> {
        let snapshot = self.snapshot();
        let mut extra = Tables::new();
        let resolved;
        let query = match statement {
            Statement::CreateView(view) => {
                let catalog::CreateTable { schema, partition, view, .. } = self.resolve_view(view, deadline).await?;
                let view = view.as_deref().map(|view| explain_view(view, &schema, &partition));
                let lines = view.transpose()?.map(|text| ("view_plan".to_string(), text));
                return explained(&lines.into_iter().collect::<Vec<_>>());
            }
            Statement::Query(query) => query.as_ref(),
            Statement::Insert(Insert { source: Source::Query(query), .. }) => query.as_ref(),
            Statement::Change(change) => {
                resolved = self.resolve(change, deadline).await?;
                let target =
                    RegionTable::target(self.clone(), resolved.table.clone(), None, snapshot.clone(), deadline);
                extra.insert(TARGET.to_string(), Arc::new(target));
                &resolved.query
            }
            _ => return Err(Error::invalid(Invalid::Unsupported, "EXPLAIN of a statement that reads no table")),
        };
        let tables = self.tables(query, extra, &snapshot, Duration::ZERO, deadline).await?;
        let (running, _stop) = self.start_query();
        let planning = self.clone().plans(query.clone(), tables.clone(), snapshot.now(), running, deadline);
        let (optimized, physical) = self.on_thread(deadline, planning.boxed()).await?;
        let mut lines = vec![
            ("logical_plan".to_string(), optimized.display_indent().to_string()),
            (
                "physical_plan".to_string(),
                displayable(physical.as_ref()).indent(false).to_string().trim_end().to_string(),
            ),
        ];
        physical
            .apply(|node| {
                if let Some(scan) = node.downcast_ref::<RegionScan>() {
                    lines.extend(scan.explain());
                }
                Ok(TreeNodeRecursion::Continue)
            })
            .map_err(invalid)?;
        let names: BTreeSet<String> = Planner::tables(query)?.into_iter().collect();
        for name in
            names.into_iter().filter(|name| tables.contains_key(name) && name != TARGET && !name.starts_with("sys."))
        {
            let Ok(table) = self.routes().table(&name, deadline).await else { continue };
            if let Some(view) = &table.view {
                lines.push((format!("view {name}"), explain_view(view, &table.schema, &table.partition)?));
            }
        }
        explained(&lines)
    }

    /// The plans that EXPLAIN shows. They lack the meter's functions and the checkpoints.
    async fn plans(
        self,
        query: ast::Query,
        tables: Tables,
        now: Timestamp,
        running: Arc<Running>,
        deadline: Deadline,
    ) -> Result<(LogicalPlan, Arc<dyn ExecutionPlan>)> {
        let state = self.planner().at(now);
        let budget = running.budget(deadline);
        let plan = self.planner().plan(&state, &grouped(&query, &tables, self.planner()), &tables, &budget)?;
        let mut planning = self.planner().optimized(&state, &plan, &budget).boxed();
        let (optimized, physical) = poll_fn(|cx| running.scope(|| planning.poll_unpin(cx))).await?;
        let physical = with_short_scans(physical, self.options()).and_then(without_checkpoints).map_err(invalid)?;
        Ok((optimized, physical))
    }
}

/// Runs `work`, and fails if it is still waiting at the deadline.
async fn until<T>(deadline: Deadline, work: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(deadline.left().max(Duration::from_millis(1)), work).await.map_err(|_| late())?
}

/// The error of a query that has used up its time.
pub(in crate::frontend) fn late() -> Error {
    Error::Deadline { waiting_for: "the rows of a query".to_string() }
}

fn explained(lines: &[(String, String)]) -> Result<Output> {
    let schema = Arc::new(ArrowSchema::new(vec![
        Field::new("plan_type", DataType::Utf8, false),
        Field::new("plan", DataType::Utf8, false),
    ]));
    let kinds = StringArray::from_iter_values(lines.iter().map(|(kind, _)| kind));
    let texts = StringArray::from_iter_values(lines.iter().map(|(_, text)| text));
    let batch = RecordBatch::try_new(schema.clone(), vec![Arc::new(kinds), Arc::new(texts)])
        .map_err(|err| invalid(err.into()))?;
    Ok(Output::Rows { schema, batches: vec![batch] })
}

/// The memory of the batch's own cells. It leaves out the rest of the buffers, which several batches may share.
pub(in crate::frontend) fn bytes(batch: &RecordBatch) -> usize {
    batch.columns().iter().map(|cells| array_bytes(cells)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frontend::testing::Cluster;

    async fn rows(session: &crate::frontend::Session, sql: &str) -> Result<usize> {
        match session.execute(sql).await? {
            Output::Rows { batches, .. } => Ok(batches.iter().map(RecordBatch::num_rows).sum()),
            other => panic!("{other:?}"),
        }
    }

    #[tokio::test]
    async fn a_query_that_needs_too_much_memory_is_refused_and_says_what_to_do() {
        let options = Options { query_memory_bytes: 1 << 16, ..Cluster::options() };
        let session = Cluster::new().frontend_with(options).session();
        session.execute("CREATE TABLE t (a INT PRIMARY KEY, s STRING) WITH (regions = 3)").await.unwrap();
        for a in 0..100 {
            session.execute(&format!("INSERT INTO t VALUES ({a}, '{}')", "x".repeat(1_000))).await.unwrap();
        }
        // About 100 kB, which is too much for the result, the operators or both.
        for sql in
            ["SELECT * FROM t", "SELECT * FROM t ORDER BY s, a", "SELECT DISTINCT concat(s, CAST(a AS STRING)) FROM t"]
        {
            let err = rows(&session, sql).await.unwrap_err();
            assert_eq!(err.code(), "query_too_large", "{sql}: {err}");
            assert!(
                err.to_string().contains("LIMIT") && err.to_string().contains("query_memory_bytes = 65536"),
                "{err}"
            );
        }
        assert_eq!(rows(&session, "SELECT * FROM t WHERE a < 30").await.unwrap(), 30);
        assert_eq!(rows(&session, "SELECT a FROM t ORDER BY a").await.unwrap(), 100);
        assert_eq!(rows(&session, "SELECT count(s), max(s) FROM t").await.unwrap(), 1);
        // The new rows would not fit either; none of them is written.
        let err = session.execute("UPDATE t SET s = concat(s, 'y')").await.unwrap_err();
        assert_eq!(err.code(), "query_too_large");
        assert_eq!(rows(&session, "SELECT a FROM t WHERE s LIKE '%y'").await.unwrap(), 0);
    }

    #[tokio::test]
    async fn a_query_that_finds_no_memory_because_of_others_may_come_again() {
        let frontend = Cluster::new().frontend_with(Cluster::options());
        let session = frontend.session();
        session.execute("CREATE TABLE t (a INT PRIMARY KEY)").await.unwrap();
        session.execute("INSERT INTO t VALUES (1)").await.unwrap();
        let all: Arc<dyn MemoryPool> = frontend.shared.memory.clone();
        let others = MemoryConsumer::new("others").register(&all);
        others.grow(usize::try_from(frontend.options().queries_memory_bytes).unwrap());
        let err = rows(&session, "SELECT a FROM t").await.unwrap_err();
        assert!(err.code() == "busy" && err.to_string().contains("queries_memory_bytes"), "{err}");
        drop(others);
        assert_eq!(rows(&session, "SELECT a FROM t").await.unwrap(), 1);
    }
}
