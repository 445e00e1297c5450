//! A table as DataFusion reads it: one partition, which streams pages from the table's regions.
//!
//! DataFusion gives a scan its columns, conditions and a limit. [`with_short_scans`] adds what the operators above it
//! know: an [`order`] in which it can stop early, or the keys of the other side of a [`join`].

mod access;
mod join;
mod order;
mod plans;
mod walk;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::future::ready;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use arrow::array::{ArrayRef, BooleanArray, RecordBatch, RecordBatchOptions};
use arrow::compute::filter_record_batch;
use arrow::datatypes::{DataType, Field, Schema as ArrowSchema, SchemaRef};
use datafusion::catalog::Session;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::datasource::{TableProvider, TableType};
use datafusion::error::{DataFusionError, Result as DataFusionResult};
use datafusion::execution::TaskContext;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator, TableProviderFilterPushDown};
use datafusion::physical_expr::{EquivalenceProperties, Partitioning, PhysicalExpr};
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, SendableRecordBatchStream,
};
use datafusion::sql::sqlparser::ast;
use futures::future::{BoxFuture, FusedFuture as _, maybe_done};
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt, TryStreamExt};

use self::access::Access;
pub(in crate::frontend) use self::plans::with_short_scans;
use self::walk::{Walk, walked};
use super::snapshot::Snapshot;
use crate::catalog::{RegionDef, TableDef, columns};
use crate::error::{Error, Invalid, Result};
use crate::frontend::Frontend;
use crate::frontend::cut::Taking;
use crate::frontend::deadline::Deadline;
use crate::frontend::route::mismatch;
use crate::frontend::route::partition::{prune, split_lists};
use crate::protocol::region::{ScanAnswer, ScanRequest};
use crate::protocol::{Request, Response};
use crate::sql::lookup::SEQUENCE;
use crate::sql::{Planner, Tables, to_value, with_determined_groups};
use crate::task::try_join_all;
use crate::types::{
    Column, ColumnType, Condition, IndexId, Key, NodeId, Predicate, ReadOrder, RegionId, ReplicaId, Sequence, Value,
    decode_batch, decode_key, encode_keys,
};

/// The most values of a key column that a predicate lists.
const KEY_VALUES: usize = 64;

/// A table of the catalog in one statement.
#[derive(Clone, Debug)]
pub(in crate::frontend) struct RegionTable {
    frontend: Frontend,
    table: Arc<TableDef>,
    schema: SchemaRef,
    /// Read only the rows with these keys.
    keys: Option<Arc<BTreeSet<Key>>>,
    /// Read only this region.
    region: Option<RegionId>,
    /// How old the rows may be. Zero reads the current rows.
    staleness: Duration,
    /// Read this replica in a node's trash. The table has only its region.
    trash: Option<(NodeId, ReplicaId)>,
    /// It is read by key, without a plan.
    is_lookup: bool,
    /// Which moment of each region is read.
    snapshot: Arc<Snapshot>,
    deadline: Deadline,
}

impl RegionTable {
    /// `table` as queries see it.
    pub(crate) fn new(
        frontend: Frontend,
        table: Arc<TableDef>,
        snapshot: Arc<Snapshot>,
        staleness: Duration,
        deadline: Deadline,
    ) -> RegionTable {
        let fields = table.schema.visible_columns().map(|column| table.schema.marked(field(column)));
        let schema = Arc::new(ArrowSchema::new(Vec::from_iter(fields)));
        RegionTable::of_columns(frontend, table, schema, snapshot, staleness, deadline)
    }

    /// The columns of `table` that `schema` has.
    pub(crate) fn of_columns(
        frontend: Frontend,
        table: Arc<TableDef>,
        schema: SchemaRef,
        snapshot: Arc<Snapshot>,
        staleness: Duration,
        deadline: Deadline,
    ) -> RegionTable {
        RegionTable {
            frontend,
            table,
            schema,
            keys: None,
            region: None,
            staleness,
            trash: None,
            is_lookup: false,
            snapshot,
            deadline,
        }
    }

    /// `table` as UPDATE and DELETE read it: with the ids and sequences of its rows; all rows, or those with these
    /// keys.
    pub(crate) fn target(
        frontend: Frontend,
        table: Arc<TableDef>,
        keys: Option<BTreeSet<Key>>,
        snapshot: Arc<Snapshot>,
        deadline: Deadline,
    ) -> RegionTable {
        let mut fields: Vec<Field> = table.schema.columns().iter().map(field).collect();
        fields.push(sequence_field());
        let schema = Arc::new(ArrowSchema::new(fields));
        let all = RegionTable::of_columns(frontend, table, schema, snapshot, Duration::ZERO, deadline);
        RegionTable { keys: keys.map(Arc::new), ..all }
    }

    /// The same, but it reads only `region`, if one is given.
    pub(crate) fn in_region(self, region: Option<RegionId>) -> RegionTable {
        RegionTable { region, ..self }
    }

    /// The same, but it reads a replica in the trash of `node`.
    pub(crate) fn in_trash(self, node: NodeId, replica: ReplicaId) -> RegionTable {
        RegionTable { trash: Some((node, replica)), ..self }
    }

    fn predicates(&self, filter: &Expr) -> Option<Vec<Predicate>> {
        predicates(filter, &self.table)
    }

    /// Predicates that all wanted keys satisfy, to prune regions and files. A list costs a comparison per value and
    /// row, so many values become a range.
    fn key_predicates(&self) -> Result<Vec<Predicate>> {
        let Some(keys) = &self.keys else {
            return Ok(Vec::new());
        };
        let columns: Vec<&Column> =
            self.table.schema.key().iter().map(|at| &self.table.schema.columns()[*at]).collect();
        let types: Vec<_> = columns.iter().map(|column| column.column_type).collect();
        let mut values = vec![BTreeSet::new(); columns.len()];
        for key in keys.iter() {
            let cells = decode_key(key, &types).map_err(|err| Error::invalid(Invalid::Mismatch, err.to_string()))?;
            values.iter_mut().zip(cells).for_each(|(values, cell)| {
                values.insert(cell);
            });
        }
        Ok(columns.into_iter().zip(values).flat_map(|(column, values)| among(column, values)).collect())
    }
}

/// Predicates that all these values of a key column satisfy.
fn among(column: &Column, values: BTreeSet<Value>) -> Vec<Predicate> {
    let conditions = match (values.first(), values.last()) {
        (Some(first), Some(last)) if values.len() > KEY_VALUES => match column.column_type {
            // Floats may compare in another order than their keys.
            ColumnType::Float32 | ColumnType::Float64 => Vec::new(),
            _ => vec![Condition::GtEq(first.clone()), Condition::LtEq(last.clone())],
        },
        _ => vec![Condition::In(values.into_iter().collect())],
    };
    conditions.into_iter().map(|condition| Predicate { column: column.name.clone(), condition }).collect()
}

/// The column as an Arrow field. The optimizer uses its nullability.
pub(in crate::frontend) fn field(column: &Column) -> Field {
    Field::new(&column.name, column.column_type.to_arrow(), column.nullable)
}

/// [`SEQUENCE`] as an Arrow field.
pub(in crate::frontend) fn sequence_field() -> Field {
    Field::new(SEQUENCE, DataType::UInt64, false)
}

impl RegionTable {
    fn plan_scan(
        &self,
        projection: Option<&[usize]>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> DataFusionResult<Arc<dyn ExecutionPlan>> {
        let schema = match projection {
            Some(projection) => Arc::new(self.schema.project(projection)?),
            None => self.schema.clone(),
        };
        let mut predicates: Vec<Predicate> =
            filters.iter().filter_map(|filter| self.predicates(filter)).flatten().collect();
        predicates.extend(self.key_predicates().map_err(external)?);
        Ok(Arc::new(self.clone().into_scan(schema, predicates, limit)))
    }

    /// The table that it reads.
    pub(crate) fn definition(&self) -> &Arc<TableDef> {
        &self.table
    }

    /// Reads these columns of the rows that may satisfy `predicates`, without a plan.
    pub(crate) fn read(
        self,
        columns: SchemaRef,
        mut predicates: Vec<Predicate>,
    ) -> Result<BoxStream<'static, Result<RecordBatch>>> {
        predicates.extend(self.key_predicates()?);
        Ok(batches(Arc::new(RegionTable { is_lookup: true, ..self }.into_scan(columns, predicates, None))).boxed())
    }

    fn into_scan(self, schema: SchemaRef, mut predicates: Vec<Predicate>, limit: Option<usize>) -> RegionScan {
        predicates.extend(columns::shown(&self.table.schema));
        let scan = RegionScan::new(self, schema, predicates, limit);
        scan.regions.iter().for_each(|at| scan.source.snapshot.planned(&scan.source.table, *at));
        scan
    }
}

fn finished(
    plan: DataFusionResult<Arc<dyn ExecutionPlan>>,
) -> BoxFuture<'static, DataFusionResult<Arc<dyn ExecutionPlan>>> {
    Box::pin(ready(plan))
}

/// `query` with the columns in GROUP BY that the keys of `tables` determine.
pub(in crate::frontend) fn grouped<'a>(
    query: &'a ast::Query,
    tables: &Tables,
    planner: &Planner,
) -> Cow<'a, ast::Query> {
    let schemas = tables
        .iter()
        .filter_map(|(name, table)| Some((name.as_str(), &table.downcast_ref::<RegionTable>()?.table.schema)));
    with_determined_groups(query, &schemas.collect(), planner).map_or(Cow::Borrowed(query), Cow::Owned)
}

impl TableProvider for RegionTable {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    // Written without `async_trait`, which makes the compiler spend seconds on proving that `Expr` is `Sync`.
    fn scan<'a, 'b, 'c, 'd, 'future>(
        &'a self,
        _state: &'b dyn Session,
        projection: Option<&'c [usize]>,
        filters: &'d [Expr],
        limit: Option<usize>,
    ) -> BoxFuture<'future, DataFusionResult<Arc<dyn ExecutionPlan>>>
    where
        'a: 'future,
        'b: 'future,
        'c: 'future,
        'd: 'future,
    {
        finished(self.plan_scan(projection, filters, limit))
    }

    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> DataFusionResult<Vec<TableProviderFilterPushDown>> {
        // Inexact: a region may return rows for which a condition does not hold, so DataFusion filters again.
        let pushdown = |filter: &&Expr| match self.predicates(filter) {
            Some(_) => TableProviderFilterPushDown::Inexact,
            None => TableProviderFilterPushDown::Unsupported,
        };
        Ok(filters.iter().map(pushdown).collect())
    }
}

/// Predicates for a region that `filter` implies. None: it cannot be pushed down.
fn predicates(filter: &Expr, table: &TableDef) -> Option<Vec<Predicate>> {
    let column = |expr: &Expr| match expr {
        Expr::Column(column) => table.schema.column(&column.name).map(|(_, column)| column.clone()),
        _ => None,
    };
    let one = |column: &Column, condition| Some(vec![Predicate { column: column.name.clone(), condition }]);
    match filter {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::And, right }) => {
            let mut both = predicates(left, table)?;
            both.extend(predicates(right, table)?);
            Some(both)
        }
        // DataFusion rewrites a short IN list as ORs. A column that both sides list has a value of either list.
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => {
            let (left, right) = (predicates(left, table)?, predicates(right, table)?);
            let either = |one: &Predicate| {
                let mut others = right.iter().filter(|other| other.column == one.column);
                let values = [one.condition.values()?, others.find_map(|other| other.condition.values())?];
                Some(Predicate { column: one.column.clone(), condition: Condition::In(values.concat()) })
            };
            // One list for each column, however many sides there are.
            let mut columns = BTreeSet::new();
            let lists = left.iter().filter_map(either).filter(|list| columns.insert(list.column.clone()));
            Some(lists.collect::<Vec<_>>()).filter(|lists| !lists.is_empty())
        }
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => {
            let (column, op, value) = match (column(left), column(right)) {
                (Some(column), None) => (column, *op, constant(right)?),
                (None, Some(column)) => (column, op.swap()?, constant(left)?),
                _ => return None,
            };
            let value = cell(value, &column)?;
            let condition = match op {
                Operator::Eq => Condition::Eq(value),
                Operator::NotEq => Condition::NotEq(value),
                Operator::Lt => Condition::Lt(value),
                Operator::LtEq => Condition::LtEq(value),
                Operator::Gt => Condition::Gt(value),
                Operator::GtEq => Condition::GtEq(value),
                _ => return None,
            };
            one(&column, condition)
        }
        Expr::Between(between) if !between.negated => {
            let column = column(&between.expr)?;
            let low = Condition::GtEq(cell(constant(&between.low)?, &column)?);
            let high = Condition::LtEq(cell(constant(&between.high)?, &column)?);
            let predicate = |condition| Predicate { column: column.name.clone(), condition };
            Some(vec![predicate(low), predicate(high)])
        }
        Expr::InList(list) if !list.negated => {
            let column = column(&list.expr)?;
            let values = list.list.iter().map(|value| cell(constant(value)?, &column)).collect::<Option<Vec<_>>>()?;
            one(&column, Condition::In(values))
        }
        Expr::IsNull(expr) => one(&column(expr)?, Condition::IsNull),
        Expr::IsNotNull(expr) => one(&column(expr)?, Condition::IsNotNull),
        Expr::Column(_) => one(&column(filter)?, Condition::Eq(Value::Boolean(true))),
        Expr::Not(expr) => one(&column(expr)?, Condition::Eq(Value::Boolean(false))),
        _ => None,
    }
}

fn constant(expr: &Expr) -> Option<&datafusion::scalar::ScalarValue> {
    match expr {
        Expr::Literal(value, _) => Some(value),
        _ => None,
    }
}

/// The constant as a cell of `column`. None for NULL, which matches nothing. Also none for a float's zero or NaN, which
/// keys and DataFusion may order differently.
fn cell(scalar: &datafusion::scalar::ScalarValue, column: &Column) -> Option<Value> {
    match to_value(scalar, column.column_type)? {
        Value::Null => None,
        Value::Float(value) if value == 0.0 || value.is_nan() => None,
        value => Some(value),
    }
}

/// Reads a table region by region, each at one sequence. The first pages of several regions are fetched concurrently.
#[derive(Clone, Debug)]
pub(in crate::frontend) struct RegionScan {
    source: RegionTable,
    /// The columns of the output.
    schema: SchemaRef,
    /// The columns to request: those of the output, and those of the key or index by which rows are selected.
    asked: SchemaRef,
    predicates: Vec<Predicate>,
    /// The predicates of the regions that get only a part of a list.
    shares: BTreeMap<RegionId, Vec<Predicate>>,
    /// The index to read by, and its name.
    index: Option<(IndexId, String)>,
    /// Positions of the regions that can have matching rows.
    regions: Vec<usize>,
    limit: Option<usize>,
    /// The orders in which each region is read, until enough rows have `passed`. Empty: all rows are read.
    walks: Vec<Walk>,
    /// Counts the rows that have passed the filters above the scan.
    passed: Arc<AtomicUsize>,
    properties: Arc<PlanProperties>,
}

impl RegionScan {
    fn new(source: RegionTable, schema: SchemaRef, predicates: Vec<Predicate>, limit: Option<usize>) -> RegionScan {
        let table = &source.table;
        let mut regions = if source.trash.is_some() { vec![0] } else { prune(table, &predicates) };
        regions.retain(|at| source.region.is_none_or(|only| only == table.regions[*at].id));
        let shares = split_lists(table, &predicates);

        let mut asked: Vec<Field> = schema.fields().iter().map(|field| field.as_ref().clone()).collect();
        if source.keys.is_some() {
            for at in source.table.schema.key() {
                let field = source.schema.field(at);
                if !asked.iter().any(|asked| asked.name() == field.name()) {
                    asked.push(field.clone());
                }
            }
        }
        // The region appends the sequence after the named columns.
        if let Some(at) = asked.iter().position(|field| field.name() == SEQUENCE) {
            let sequence = asked.remove(at);
            asked.push(sequence);
        }
        let properties = PlanProperties::new(
            EquivalenceProperties::new(schema.clone()),
            Partitioning::UnknownPartitioning(1),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        let asked = Arc::new(ArrowSchema::new(asked));
        let index = Access::best(&source, &predicates).named_index();
        let (walks, passed, properties) = (Vec::new(), Arc::default(), Arc::new(properties));
        RegionScan { source, schema, asked, predicates, shares, index, regions, limit, walks, passed, properties }
    }

    /// The table's column at the position `at` of the output. None for the sequence.
    fn column(&self, at: usize) -> Option<&Column> {
        Some(self.source.table.schema.column(self.schema.field(at).name())?.1)
    }

    fn predicates_of(&self, region: &RegionDef) -> &[Predicate] {
        self.shares.get(&region.id).unwrap_or(&self.predicates)
    }

    /// One line for each region of the table: what is asked of it.
    pub(crate) fn explain(&self) -> Vec<(String, String)> {
        let line = |(at, region): (usize, &RegionDef)| {
            let text = match self.regions.contains(&at) {
                true => self.asks(self.predicates_of(region)),
                false => "not read: no row can match".to_string(),
            };
            (format!("region {}", region.id), text)
        };
        self.source.table.regions.iter().enumerate().map(line).collect()
    }

    fn asks(&self, predicates: &[Predicate]) -> String {
        let columns: Vec<&str> = self.asked.fields().iter().map(|field| field.name().as_str()).collect();
        let mut text = format!("columns=[{}]", columns.join(", "));
        if !predicates.is_empty() {
            let predicates: Vec<String> = predicates.iter().map(Predicate::to_string).collect();
            text.push_str(&format!(", predicates=[{}]", predicates.join(" AND ")));
        }
        if let Some((_, index)) = &self.index {
            text.push_str(&format!(", index={index}"));
        }
        if let Some(limit) = self.limit {
            text.push_str(&format!(", limit={limit}"));
        }
        for walk in &self.walks {
            text.push_str(&format!(", {walk}"));
        }
        text
    }

    async fn first_page(&self, region: &RegionDef) -> Result<ScanAnswer> {
        let RegionTable { frontend, table, snapshot, deadline, .. } = &self.source;
        if let Some(taking) = snapshot.taking(frontend, *deadline)
            && let Some(page) = self.page_beside(taking, region).boxed().await?
        {
            return Ok(page);
        }
        if let Some(cut) = snapshot.cut() {
            cut.check(region.id)?;
        }

        // Most errors of a view that heals pass with the next batch. After the grace, the statement starts again at a
        // cut.
        let options = frontend.options();
        let heals = table.view.as_ref().is_some_and(|view| view.heals);
        let grace =
            if snapshot.can_restart() { Duration::from_millis(options.heartbeat_ms) } else { options.error_grace() };
        let grace = Deadline::after(grace.min(deadline.renewed().left() / 2));
        let mut backoff = options.pauses();
        loop {
            let was_fixed = snapshot.upto(region.id).is_some();
            match self.page(region, None, snapshot.upto(region.id)).await {
                // The regions of a replaced view still serve the sequences that they have named.
                Err(Error::RegionNotFound { .. }) if !was_fixed && snapshot.use_reserved(region.id) => {}
                Err(Error::Invalid { code: Invalid::ViewFailed, .. })
                    if heals && !was_fixed && grace.pause(&mut backoff).await => {}
                Ok(page) if self.source.staleness.is_zero() => {
                    snapshot.note(region.id, page.sequence);
                    return Ok(page);
                }
                page => return page,
            }
        }
    }

    /// Waits for the cut. Whenever `region` is likely to be at the cut, it reads its newest rows meanwhile. Returns
    /// that page if the cut has the same sequence.
    async fn page_beside(&self, taking: Taking, region: &RegionDef) -> Result<Option<ScanAnswer>> {
        let Taking { cut, is_quiet, mut nearly } = taking;
        let guess = || self.page(region, None, Some(ScanRequest::APPLIED)).map(Result::ok).boxed();
        // A wrong guess costs a lookup little.
        let is_early = cut.peek().is_none() && (is_quiet || self.source.is_lookup);
        let mut page = maybe_done(if is_early { guess() } else { ready(None).boxed() });
        let mut cut = pin!(cut);
        let cut = loop {
            tokio::select! {
                biased;
                cut = &mut cut => break cut?,
                Ok(()) = nearly.changed(), if self.source.table.view.is_some() => page = maybe_done(guess()),
                () = &mut page, if !page.is_terminated() => {}
            }
        };
        cut.check(region.id)?;
        (&mut page).await;
        let page = Pin::new(&mut page).take_output().flatten();
        Ok(page.filter(|page| page.sequence == cut.sequences[&region.id]))
    }

    /// The page of `region` that follows `from`, as of `upto`.
    async fn page(&self, region: &RegionDef, from: Option<&ScanAnswer>, upto: Option<Sequence>) -> Result<ScanAnswer> {
        let first = ScanRequest { upto, ..self.request(region) };
        let request = match (from, self.walks.first()) {
            (Some(page), _) => ScanRequest { after: page.next.clone(), order: page.order, ..first },
            (None, Some(walk)) => walk.request(0, first),
            (None, None) => first,
        };
        self.send(region, request).await
    }

    /// The request for the first page of all rows of `region`.
    fn request(&self, region: &RegionDef) -> ScanRequest {
        let named = |field: &&Arc<Field>| field.name() != SEQUENCE;
        let with_sequence = self.asked.fields().iter().any(|field| !named(&field));
        ScanRequest {
            since: None,
            schema_version: self.source.table.schema.version,
            columns: self.asked.fields().iter().filter(named).map(|field| field.name().clone()).collect(),
            predicates: self.predicates_of(region).to_vec(),
            upto: None,
            after: None,
            // A limited scan takes the least keys, so that its rows do not depend on the layout of files.
            order: if with_sequence || self.limit.is_some() { ReadOrder::Keys } else { ReadOrder::Slices },
            page_rows: self.limit.map_or(0, |limit| limit.max(1) as u64),
            with_sequence,
            include_deleted: false,
            index: self.index.as_ref().map(|(index, _)| *index),
            stale_ms: None,
        }
    }

    async fn send(&self, region: &RegionDef, scan: ScanRequest) -> Result<ScanAnswer> {
        let (routes, deadline) = (self.source.frontend.routes(), self.source.deadline.renewed());
        let answer = match (self.source.trash, self.source.staleness) {
            (Some((node, replica)), _) => {
                let request = Request::ScanTrash { replica, scan: Box::new(scan) };
                Box::pin(routes.node(format!("node {node}"), node, request, deadline)).await
            }
            (None, Duration::ZERO) => routes.scan(region, scan, deadline).await,
            (None, staleness) => routes.scan_anywhere(region, scan, staleness, deadline).await,
        };
        match answer? {
            Response::Scan(page) => Ok(page),
            other => Err(mismatch(&other)),
        }
    }

    /// Converts a page to output rows.
    fn rows(&self, page: &ScanAnswer) -> Result<Vec<RecordBatch>> {
        let Some(keys) = &self.source.keys else { return self.rows_where(page, None) };
        let schema = &self.source.table.schema;
        let columns: Vec<String> = schema.key().iter().map(|at| schema.columns()[*at].name.clone()).collect();
        self.rows_where(page, Some((&columns, &|key| keys.contains(&key))))
    }

    /// The output rows of a page that pass `test`.
    fn rows_where(&self, page: &ScanAnswer, test: Option<KeyTest<'_>>) -> Result<Vec<RecordBatch>> {
        let broken = |err: &dyn fmt::Display| {
            Error::invalid(Invalid::Mismatch, format!("cannot decode a page of a scan: {err}"))
        };
        if self.asked.fields().is_empty() {
            let options = RecordBatchOptions::new().with_row_count(Some(page.rows as usize));
            let batch = RecordBatch::try_new_with_options(self.schema.clone(), vec![], &options);
            return Ok(vec![batch.map_err(|err| broken(&err))?]);
        }
        let mut batches = Vec::with_capacity(page.batches.len());
        for bytes in &page.batches {
            let mut batch = decode_batch(bytes, &self.asked).map_err(|err| broken(&err))?;
            if let Some(test) = test {
                batch = passing(&batch, test).map_err(|err| broken(&err))?;
            }
            let column = |field: &Arc<Field>| -> Result<ArrayRef> {
                let at = self.asked.index_of(field.name()).map_err(|err| broken(&err))?;
                Ok(batch.column(at).clone())
            };
            let columns = self.schema.fields().iter().map(column).collect::<Result<Vec<_>>>()?;
            let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
            let batch = RecordBatch::try_new_with_options(self.schema.clone(), columns, &options);
            batches.push(batch.map_err(|err| broken(&err))?);
        }
        Ok(batches)
    }
}

/// Some columns, and a test of the key that they form.
type KeyTest<'a> = (&'a [String], &'a dyn Fn(Key) -> bool);

fn passing(batch: &RecordBatch, (columns, test): KeyTest<'_>) -> Result<RecordBatch, arrow::error::ArrowError> {
    let key = columns.iter().map(|name| batch.schema_ref().index_of(name)).collect::<Result<Vec<_>, _>>()?;
    let chosen: BooleanArray = encode_keys(batch, &key).into_iter().map(|key| Some(test(key))).collect();
    filter_record_batch(batch, &chosen)
}

fn external(err: Error) -> DataFusionError {
    DataFusionError::External(Box::new(err))
}

impl DisplayAs for RegionScan {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter) -> fmt::Result {
        let table = &self.source.table;
        write!(f, "RegionScan: {}, {}, ", table.name, self.asks(&self.predicates))?;
        write!(f, "regions={} of {}", self.regions.len(), table.regions.len())
    }
}

impl ExecutionPlan for RegionScan {
    fn name(&self) -> &str {
        "RegionScan"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        Vec::new()
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> DataFusionResult<TreeNodeRecursion>,
    ) -> DataFusionResult<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(self: Arc<Self>, _: Vec<Arc<dyn ExecutionPlan>>) -> DataFusionResult<Arc<dyn ExecutionPlan>> {
        Ok(self)
    }

    fn execute(&self, _partition: usize, _context: Arc<TaskContext>) -> DataFusionResult<SendableRecordBatchStream> {
        let scan = Arc::new(self.clone());
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema.clone(), batches(scan).map_err(external).boxed())))
    }
}

/// The rows of all regions of `scan`.
fn batches(scan: Arc<RegionScan>) -> impl futures::Stream<Item = Result<RecordBatch>> + Send {
    // Fetch the first pages concurrently. Each waits in memory for its region's turn.
    let options = scan.source.frontend.options();
    let together = options.query_memory_bytes / (options.rpc_frame_bytes / 2).max(1);
    let together = usize::try_from(together).unwrap_or(usize::MAX).max(1);
    let some: Vec<Vec<usize>> = scan.regions.chunks(together).map(<[usize]>::to_vec).collect();
    let first = {
        let scan = scan.clone();
        move |some: Vec<usize>| {
            let scan = scan.clone();
            async move {
                let first = some.iter().map(|at| scan.first_page(&scan.source.table.regions[*at]));
                let first = try_join_all(first).await?;
                Ok::<_, Error>(some.into_iter().zip(first).collect::<Vec<_>>())
            }
        }
    };
    futures::stream::iter(some)
        .then(first)
        .map_ok(|first| futures::stream::iter(first.into_iter().map(Ok::<_, Error>)))
        .try_flatten()
        .map_ok(move |(at, first)| match scan.walks.is_empty() {
            true => all_rows(scan.clone(), at, first).left_stream(),
            false => walked(scan.clone(), at, first).right_stream(),
        })
        .try_flatten()
}

/// The rows of `first` and of the pages after it.
fn all_rows(
    scan: Arc<RegionScan>,
    at: usize,
    first: ScanAnswer,
) -> impl futures::Stream<Item = Result<RecordBatch>> + Send {
    region_pages(scan.clone(), at, first)
        .and_then(move |page| ready(scan.rows(&page)))
        .map_ok(|batches| futures::stream::iter(batches.into_iter().map(Ok)))
        .try_flatten()
}

/// `first` and the pages after it.
fn region_pages(
    scan: Arc<RegionScan>,
    at: usize,
    first: ScanAnswer,
) -> impl futures::Stream<Item = Result<ScanAnswer>> + Send {
    enum Next {
        First(ScanAnswer),
        /// Without its rows.
        After(ScanAnswer),
        End,
    }
    let behind = |page: &ScanAnswer| match page.next {
        Some(_) => Next::After(ScanAnswer { batches: Vec::new(), ..page.clone() }),
        None => Next::End,
    };
    futures::stream::try_unfold(Next::First(first), move |next| {
        let scan = scan.clone();
        async move {
            let page = match next {
                Next::First(page) => page,
                Next::After(before) => {
                    scan.page(&scan.source.table.regions[at], Some(&before), Some(before.sequence)).await?
                }
                Next::End => return Ok(None),
            };
            let next = behind(&page);
            Ok(Some((page, next)))
        }
    })
}

#[cfg(test)]
mod tests {
    use datafusion::logical_expr::{col, lit};

    use super::*;
    use crate::sql::{Planner, Statement, parse};
    use crate::types::{ColumnId, TableId, Timestamp};

    fn pushed(filter: Expr) -> Option<String> {
        let sql = "CREATE TABLE t (a INT PRIMARY KEY, f DOUBLE, b BOOLEAN, s STRING)";
        let Statement::CreateTable(table) = parse(sql).unwrap() else { panic!("{sql}") };
        let table = table.resolve(&Planner::new().evaluator(Timestamp(0))).unwrap();
        let table = TableDef {
            id: TableId(1),
            name: table.name,
            schema: table.schema,
            partition: table.partition,
            regions: Vec::new(),
            view: None,
            indexes: Default::default(),
        };
        let predicates = predicates(&filter, &table)?;
        Some(predicates.iter().map(Predicate::to_string).collect::<Vec<_>>().join(" AND "))
    }

    #[test]
    fn of_many_keys_only_the_ends_are_compared() {
        let column = |column_type| Column {
            id: ColumnId(1),
            name: "k".into(),
            column_type,
            nullable: false,
            default: None,
            is_plain: false,
        };
        let among = |column_type, count| {
            let values = (0..count).map(Value::Int).collect();
            among(&column(column_type), values).iter().map(Predicate::to_string).collect::<Vec<_>>().join(" AND ")
        };
        assert_eq!(among(ColumnType::Int64, 2), "k IN (0, 1)");
        assert_eq!(among(ColumnType::Int64, 65), "k >= 0 AND k <= 64");
        assert_eq!(among(ColumnType::Float64, 65), "");
    }

    #[test]
    fn conditions_on_one_column_are_pushed_down() {
        assert_eq!(pushed(col("a").lt(lit(5))).unwrap(), "a < 5");
        assert_eq!(pushed(lit(5).lt(col("a"))).unwrap(), "a > 5");
        assert_eq!(pushed(lit(5).gt_eq(col("a"))).unwrap(), "a <= 5");
        assert_eq!(pushed(col("a").eq(lit(1)).or(col("a").eq(lit(2)))).unwrap(), "a IN (1, 2)");
        let both = |a: i32, s: &str| col("a").eq(lit(a)).and(col("s").eq(lit(s)));
        assert_eq!(pushed(both(1, "x").or(both(2, "y"))).unwrap(), "a IN (1, 2) AND s IN ('x', 'y')");
        assert_eq!(pushed(both(1, "x").or(col("a").eq(lit(2)).and(col("b")))).unwrap(), "a IN (1, 2)");
        assert_eq!(pushed(col("a").between(lit(1), lit(2))).unwrap(), "a >= 1 AND a <= 2");
        assert_eq!(pushed(col("a").in_list(vec![lit(1)], false)).unwrap(), "a IN (1)");
        assert_eq!(pushed(col("b")).unwrap(), "b = true");
        assert_eq!(pushed(!col("b")).unwrap(), "b = false");
        assert_eq!(pushed(col("s").is_null().and(col("s").not_eq(lit("x")))).unwrap(), "s IS NULL AND s <> 'x'");
        assert_eq!(pushed(col("f").gt(lit(1.5))).unwrap(), "f > 1.5");
    }

    #[test]
    fn what_a_region_would_understand_otherwise_is_not() {
        // Of another type: the condition would compare values of different kinds.
        assert_eq!(pushed(col("a").lt(lit(5i64))), None);
        assert_eq!(pushed(col("s").eq(lit(5))), None);
        // -0.0 = 0.0 here, but not in the order of keys.
        assert_eq!(pushed(col("f").eq(lit(0.0))), None);
        assert_eq!(pushed(col("f").lt(lit(f64::NAN))), None);
        // NULL: the condition is never true, not true of NULLs.
        assert_eq!(pushed(col("a").eq(lit(datafusion::scalar::ScalarValue::Int32(None)))), None);
        assert_eq!(pushed(col("a").eq(lit(1)).or(col("s").eq(lit("x")))), None);
        assert_eq!(pushed(col("a").lt(lit(1)).or(col("a").eq(lit(5)))), None);
        assert_eq!(pushed(col("a").in_list(vec![lit(1)], true)), None);
        assert_eq!(pushed(col("a").eq(col("a"))), None);
    }
}
