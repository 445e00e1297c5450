//! The tables and views that a scenario has created so far, and what the engine's planner says of a statement over them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow::datatypes::{Field, Schema as ArrowSchema, SchemaRef};
use datafusion::datasource::empty::EmptyTable;
use datafusion::sql::sqlparser::ast::{self, SelectItem, SetExpr};
use engine::catalog::{CreateTable, TableDef, columns};
use engine::error::Invalid;
use engine::protocol::cluster::ClusterChange;
use engine::sql::{
    self, Budget, Change, Evaluator, Insert, JobVerb, Planner, SinkStatement, SinkVerb, Source, Statement, Tables,
    WaitFor, suggest,
};
use engine::types::{Alteration, Column, MergeMode, Schema, TableId, Timestamp};
use engine::{Error, Result};
use futures::FutureExt;

/// What `now()` is while planning: 2024-01-01.
const NOW: Timestamp = Timestamp(1_704_067_200_000);

/// What a statement does, if the engine accepts it.
pub(super) enum Effect {
    /// It returns rows with these columns.
    Rows(SchemaRef),
    /// It creates or changes this table or view.
    Defines(Arc<TableDef>),
    /// It drops the table or view that it names.
    Drops,
    Nothing,
    /// It uses a table whose definition is not known.
    Unknown,
}

/// The largest table and constant that the scenario's cluster accepts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Limits {
    pub regions: u64,
    pub columns: u64,
    pub replicas: u32,
    pub query_memory_bytes: u64,
}

pub(super) struct Catalog<'a> {
    limits: Limits,
    planner: &'a Planner,
    tables: BTreeMap<String, Arc<TableDef>>,
    created: u32,
    /// Tables and views that may or may not exist, with any columns.
    unknown: BTreeSet<String>,
    unknown_prefixes: Vec<String>,
    /// A view that is in `tables` may have been dropped.
    views_may_be_gone: bool,
    indexes_are_unknown: bool,
    has_shrunk: bool,
}

impl<'a> Catalog<'a> {
    pub(super) fn new(planner: &'a Planner, limits: Limits) -> Catalog<'a> {
        Catalog {
            limits,
            planner,
            tables: BTreeMap::new(),
            created: 0,
            unknown: BTreeSet::new(),
            unknown_prefixes: Vec::new(),
            views_may_be_gone: false,
            indexes_are_unknown: false,
            has_shrunk: false,
        }
    }

    pub(super) fn is_changed_by(statement: &Statement) -> bool {
        defined_by(statement).is_some()
            || matches!(
                statement,
                Statement::CreateIndex { .. }
                    | Statement::DropIndex { .. }
                    | Statement::Job { verb: JobVerb::Cancel, .. }
            )
    }

    /// Whether no table was dropped or altered.
    pub(super) fn has_only_grown(&self) -> bool {
        !self.has_shrunk
    }

    pub(super) fn forget_all_beginning_with(&mut self, prefix: &str) {
        self.unknown_prefixes.push(prefix.to_string());
    }

    /// A sink takes its feeder's columns when either of them is refilled or changed.
    pub(super) fn forget_following_sinks(&mut self, statement: &Statement) {
        let name = match statement {
            Statement::RefillView { name } => Some(name),
            Statement::AlterTable(alter) => Some(&alter.name),
            other => other.replaced_view(),
        };
        let Some(changed) = name.and_then(|name| self.tables.get(name)).map(|table| table.id) else { return };
        let follows =
            |sink: &&Arc<TableDef>| sink.schema.sink().is_some() && (sink.id == changed || scans(sink, changed));
        self.unknown.extend(self.tables.values().filter(follows).map(|sink| sink.name.clone()));
    }

    /// The statement may take effect at any time, or never.
    pub(super) fn may_change(&mut self, statement: &Statement) {
        self.unknown.extend(defined_by(statement).map(str::to_string));
        match statement {
            Statement::CreateIndex { .. } | Statement::DropIndex { .. } => self.indexes_are_unknown = true,
            Statement::DropTable { cascade, .. }
            | Statement::DropSource { cascade, .. }
            | Statement::DropView { cascade, .. } => self.views_may_be_gone |= cascade,
            // Cancelling a fill drops its view or index.
            Statement::Job { verb: JobVerb::Cancel, .. } => {
                (self.views_may_be_gone, self.indexes_are_unknown) = (true, true)
            }
            _ => {}
        }
    }

    /// The statement has succeeded.
    pub(super) fn apply(&mut self, statement: &Statement, effect: &Effect) {
        self.has_shrunk |=
            !matches!(statement, Statement::CreateTable(_) | Statement::CreateView(_) | Statement::CreateIndex { .. });
        // A duplicate drops its index.
        self.indexes_are_unknown |= matches!(statement, Statement::CreateIndex { is_unique: true, .. });
        match effect {
            Effect::Defines(table) => {
                self.created = self.created.max(table.id.0);
                self.tables.insert(table.name.clone(), table.clone());
            }
            Effect::Drops => {
                let mut dropped: Vec<_> =
                    defined_by(statement).and_then(|name| self.tables.remove(name)).into_iter().collect();
                while let Some(table) = dropped.pop() {
                    dropped.extend(self.tables.extract_if(.., |_, view| scans(view, table.id)).map(|(_, view)| view));
                }
            }
            Effect::Unknown => self.may_change(statement),
            Effect::Rows(_) | Effect::Nothing => {}
        }
    }

    fn plan_sink(&self, about: &SinkStatement) -> Result<Option<Effect>> {
        Ok(match &about.verb {
            SinkVerb::Create(sink) => match self.table(&sink.feeder)? {
                Some(feeder) => self.create(sink.resolve(feeder, &self.evaluator())?)?,
                None => None,
            },
            SinkVerb::Drop { if_exists: true, .. } => None,
            _ if self.table(&about.name)?.is_some_and(|table| table.schema.sink().is_none()) => {
                return refuse(Invalid::UnknownTable, format!("{} is not a sink", about.name));
            }
            SinkVerb::Drop { .. } => self.drop_table(&about.name, false, false)?,
            _ => None,
        })
    }

    /// What the statement would do now, or why the engine would refuse it.
    pub(super) fn plan(&self, statement: &Statement) -> Result<Effect> {
        let planned = match statement {
            Statement::CreateTable(table) => self.create(table.resolve(&self.evaluator())?)?,
            Statement::CreateView(view) => {
                let mut feeders = BTreeMap::new();
                for name in view.feeders()? {
                    let Some(feeder) = self.table(&name)? else { return Ok(Effect::Unknown) };
                    feeders.insert(name, feeder.clone());
                }
                self.create(view.resolve(&feeders, &self.evaluator())?)?
            }
            // The name gets the new columns at an unknown time, or never.
            Statement::ReplaceView(view) => {
                let view = sql::CreateView { if_not_exists: true, ..sql::CreateView::clone(view) };
                self.plan(&Statement::CreateView(Box::new(view))).map(|_| None)?
            }
            Statement::DropTable { name, if_exists, cascade } | Statement::DropView { name, if_exists, cascade } => {
                self.drop_table(name, *if_exists, *cascade)?
            }
            Statement::DropSource { name, if_exists, cascade } => {
                self.refuse_unless_source(name)?;
                self.drop_table(name, *if_exists, *cascade)?
            }
            Statement::ControlSource { name, .. } | Statement::WaitFor { what: WaitFor::Source(name), .. } => {
                self.table(name)?;
                self.refuse_unless_source(name).map(|()| None)?
            }
            Statement::AlterTable(alter) => {
                self.alter(self.writable(&alter.name)?, |schema| alter.resolve(schema, &self.evaluator()))?
            }
            Statement::CreateIndex { name, table, columns, is_unique, if_not_exists } => {
                let add = Alteration::add_index(name, columns, *is_unique);
                let is_done =
                    |schema: &Schema| (*if_not_exists || self.indexes_are_unknown) && schema.index(name).is_some();
                self.alter(self.indexable(table)?, |schema| Ok(if is_done(schema) { Vec::new() } else { vec![add] }))?
            }
            Statement::DropIndex { name, table, if_exists } => {
                let remove = Alteration::DropIndex { name: name.clone() };
                let is_done =
                    |schema: &Schema| (*if_exists || self.indexes_are_unknown) && schema.index(name).is_none();
                self.alter(self.indexable(table)?, |schema| {
                    Ok(if is_done(schema) { Vec::new() } else { vec![remove] })
                })?
            }
            Statement::Sink(about) => self.plan_sink(about)?,
            Statement::Insert(insert) => self.insert(insert)?,
            Statement::Change(change) => self.change(change)?,
            Statement::Query(query) => self.query(query)?.map(Effect::Rows),
            Statement::WaitFor { what: WaitFor::View(name), .. }
            | Statement::Flush { view: Some(name), .. }
            | Statement::RefillView { name }
            | Statement::RefillConcurrently { name, .. }
            | Statement::RepartitionView { name, .. }
            | Statement::CheckView { name } => match self.table(name)? {
                Some(table) if table.view.is_none() => {
                    return refuse(Invalid::UnknownTable, format!("{name} is a table, not a materialized view"));
                }
                _ => None,
            },
            Statement::WaitFor { what: WaitFor::Index { name, table }, .. } | Statement::CheckIndex { name, table } => {
                match self.table(table)? {
                    Some(known) if !self.indexes_are_unknown && known.schema.index(name).is_none() => {
                        let others = suggest(name, known.schema.indexes().iter().map(|index| index.name.as_str()));
                        return refuse(Invalid::UnknownIndex, format!("table {table} has no index {name:?}{others}"));
                    }
                    _ => None,
                }
            }
            // An earlier split may have ended or not, so its regions are unknown.
            Statement::SplitTable { name, .. } | Statement::WaitFor { what: WaitFor::Table(name), .. } => {
                self.table(name).map(|_| None)?
            }
            Statement::TruncateTable { name } => self.writable(name).map(|_| None)?,
            Statement::Checksum { table }
            | Statement::ChangeCluster(ClusterChange::SetReplicas { name: table, .. })
            | Statement::Admin { table, .. }
            | Statement::MoveReplica { table, .. } => self.table(table).map(|_| None)?,
            Statement::Explain(explained) if matches!(**explained, Statement::Query(_)) => {
                self.plan(explained).map(|_| None)?
            }
            _ => None,
        };
        Ok(planned.unwrap_or(Effect::Unknown))
    }

    /// The table that gets rows; none if its definition is not known.
    pub(super) fn writable(&self, name: &str) -> Result<Option<&Arc<TableDef>>> {
        let table = self.table(name)?;
        table.map(|table| table.check_own()).transpose()?;
        Ok(table)
    }

    /// The table or view that gets or loses an index; none if its definition is not known.
    fn indexable(&self, name: &str) -> Result<Option<&Arc<TableDef>>> {
        let table = self.table(name)?;
        table.map(|table| table.check_indexable()).transpose()?;
        Ok(table)
    }

    /// None if the definition is not known. An error if there is certainly no such table.
    fn table(&self, name: &str) -> Result<Option<&Arc<TableDef>>> {
        match self.tables.get(name) {
            _ if self.is_unknown(name) => Ok(None),
            Some(table) => Ok(Some(table)),
            None => {
                let others = suggest(name, self.tables.keys().map(String::as_str));
                refuse(Invalid::UnknownTable, format!("there is no table or view {name:?} at this point{others}"))
            }
        }
    }

    fn refuse_unless_source(&self, name: &str) -> Result<()> {
        match self.table(name) {
            Ok(Some(table)) if table.schema.source().is_none() => {
                refuse(Invalid::UnknownTable, format!("{name} is not a source"))
            }
            _ => Ok(()),
        }
    }

    fn is_unknown(&self, name: &str) -> bool {
        self.unknown.contains(name)
            || name.starts_with("sys.")
            // A hidden stage of a view.
            || name.starts_with("__")
            || self.unknown_prefixes.iter().any(|prefix| name.starts_with(prefix))
    }

    fn evaluator(&self) -> Evaluator<'_> {
        self.planner.evaluator(NOW)
    }

    fn create(&self, table: CreateTable) -> Result<Option<Effect>> {
        let CreateTable { name, schema, partition, view, if_not_exists, replicas } = table;
        match self.tables.get(&name) {
            _ if self.is_unknown(&name) => Ok(None),
            Some(old) if old.view.is_some() && self.views_may_be_gone => Ok(None),
            Some(_) if if_not_exists => Ok(Some(Effect::Nothing)),
            Some(_) => refuse(Invalid::DuplicateTable, format!("there is a table or view {name:?} already")),
            None => {
                self.limits.check(partition.regions(), replicas)?;
                let id = TableId(self.created + 1);
                let table =
                    TableDef { id, name, schema, partition, regions: Vec::new(), view, indexes: BTreeMap::new() };
                Ok(Some(Effect::Defines(Arc::new(table))))
            }
        }
    }

    fn drop_table(&self, name: &str, if_exists: bool, cascade: bool) -> Result<Option<Effect>> {
        if if_exists && !self.tables.contains_key(name) && !self.is_unknown(name) {
            return Ok(Some(Effect::Nothing));
        }
        let Some(table) = self.table(name)? else { return Ok(None) };
        match self.tables.values().find(|view| scans(view, table.id) && !self.is_unknown(&view.name)) {
            Some(view) if !cascade && !self.views_may_be_gone => refuse(
                Invalid::HasDependants,
                format!("the view {} reads {name}; drop it first, or add CASCADE", view.name),
            ),
            _ => Ok(Some(Effect::Drops)),
        }
    }

    fn alter(
        &self,
        table: Option<&Arc<TableDef>>,
        alterations: impl FnOnce(&Schema) -> Result<Vec<Alteration>>,
    ) -> Result<Option<Effect>> {
        let Some(table) = table else { return Ok(None) };
        match alterations(&table.schema).and_then(|alterations| table.altered(&alterations)) {
            Ok(schema) => Ok(Some(Effect::Defines(Arc::new(TableDef { schema, ..TableDef::clone(table) })))),
            Err(Error::Invalid { code, .. }) if self.indexes_are_unknown && code != Invalid::UnknownColumn => Ok(None),
            Err(err) => Err(err),
        }
    }

    /// The columns of the result; none if the query reads a table whose definition is not known.
    fn query(&self, query: &ast::Query) -> Result<Option<SchemaRef>> {
        let mut tables = Tables::new();
        let mut schemas = BTreeMap::new();
        for name in Planner::tables(query)?.into_iter().filter(|name| !self.planner.is_table_function(name)) {
            let Some(table) = self.table(&name)? else { return Ok(None) };
            let shown = table.schema.columns().iter().filter(|column| !columns::is_hidden(&column.name));
            let fields = shown.map(|column| Field::new(&column.name, column.column_type.to_arrow(), column.nullable));
            let fields = Vec::from_iter(fields.map(|field| table.schema.marked(field)));
            schemas.insert(table.name.as_str(), &table.schema);
            tables.insert(name, Arc::new(EmptyTable::new(Arc::new(ArrowSchema::new(fields)))));
        }
        let (state, budget) = (self.planner.at(NOW), Budget::until(|| false));
        let grouped = sql::with_determined_groups(query, &schemas, self.planner);
        let plan = self.planner.plan(&state, grouped.as_ref().unwrap_or(query), &tables, &budget)?;
        // Planning over empty tables waits for nothing.
        let planned = self.planner.optimized(&state, &plan, &budget).now_or_never().transpose()?;
        Ok(planned.map(|(_, physical)| physical.schema()))
    }

    fn insert(&self, insert: &Insert) -> Result<Option<Effect>> {
        let Some(table) = self.writable(&insert.table)? else { return Ok(None) };
        table.check_not_source()?;
        let mut given: Vec<&Column> = match &insert.columns {
            Some(names) => {
                names.iter().map(|name| column(table, name).map(|(_, column)| column)).collect::<Result<_>>()?
            }
            None => table.schema.visible_columns().collect(),
        };
        let width = match &insert.source {
            Source::Values(values) => Some(values.width()),
            Source::Query(query) => self.query(query)?.map(|schema| schema.fields().len()),
        };
        if let (None, Some(width @ 1..)) = (&insert.columns, width) {
            given.truncate(width);
        }
        if let Some(width) = width.filter(|width| *width != given.len()) {
            let message = format!("each row has {width} values for {} columns of table {}", given.len(), table.name);
            return refuse(Invalid::Syntax, message);
        }
        for (at, column) in table.schema.columns().iter().enumerate() {
            let name = format!("{}.{}", table.name, column.name);
            match (given.iter().position(|given| given.id == column.id), &insert.source) {
                (None, _) if table.schema.row_id() == Some(at) => {}
                (None, _) if !column.nullable && column.default.is_none() => {
                    let code = if table.schema.is_key(at) { Invalid::MissingKey } else { Invalid::NotNull };
                    return refuse(code, format!("{name} is NOT NULL and has no default; give its value"));
                }
                (Some(position), Source::Values(values)) => {
                    let cells = values.column(position, column, &table.name, &self.evaluator())?;
                    if !column.nullable && cells.null_count() > 0 {
                        return refuse(Invalid::NotNull, format!("{name} is NOT NULL, but a row has NULL"));
                    }
                }
                _ => {}
            }
        }
        Ok(Some(Effect::Nothing))
    }

    /// Plans the query by which an UPDATE or a DELETE reads its rows.
    fn change(&self, change: &Change) -> Result<Option<Effect>> {
        let Some(table) = self.writable(&change.table)? else { return Ok(None) };
        table.check_not_source()?;
        if table.schema.options().merge_mode == MergeMode::Append {
            return refuse(
                Invalid::Unsupported,
                format!("table {} has merge_mode = append, so its rows cannot change", table.name),
            );
        }
        let [from, alias] = [&change.table, &change.alias].map(|name| format!("\"{}\"", name.replace('"', "\"\"")));
        let Statement::Query(mut query) = sql::parse(&format!("SELECT 1 FROM {from} AS {alias}"))? else {
            return Ok(None);
        };
        let SetExpr::Select(select) = query.body.as_mut() else { return Ok(None) };
        select.selection = change.selection.clone();
        for (number, (name, value)) in change.set.iter().flatten().enumerate() {
            let (at, column) = column(table, name)?;
            if table.schema.is_key(at) {
                return refuse(
                    Invalid::KeyChange,
                    format!("{}.{name} is a key column and cannot be updated", table.name),
                );
            }
            if !sql::is_default(value) {
                let expr = sql::for_column(value.clone(), column.column_type);
                select
                    .projection
                    .push(SelectItem::ExprWithAlias { expr, alias: ast::Ident::new(format!("__new_{number}")) });
            }
        }
        Ok(self.query(&query)?.map(|_| Effect::Nothing))
    }
}

impl Limits {
    fn check(self, regions: u64, replicas: Option<u32>) -> Result<()> {
        if !(1..=self.regions).contains(&regions) {
            return refuse(
                Invalid::PartitionRule,
                format!("{regions} regions: a table has 1 to {} regions", self.regions),
            );
        }
        let Some(replicas) = replicas.filter(|replicas| !(1..=self.replicas).contains(replicas)) else { return Ok(()) };
        refuse(Invalid::Option, format!("replicas = {replicas}: must be 1 to {}, the number of nodes", self.replicas))
    }
}

/// The table or view that the statement creates, drops or alters.
fn defined_by(statement: &Statement) -> Option<&str> {
    match statement {
        Statement::CreateTable(table) => Some(&table.name),
        Statement::CreateView(view) | Statement::ReplaceView(view) => Some(&view.name),
        Statement::DropTable { name, .. } | Statement::DropSource { name, .. } | Statement::DropView { name, .. } => {
            Some(name)
        }
        Statement::AlterTable(alter) => Some(&alter.name),
        _ => None,
    }
}

/// Whether the query of `view` reads the table. This catalog has no hidden stages.
fn scans(view: &TableDef, table: TableId) -> bool {
    view.view.iter().flat_map(|view| view.scans()).any(|leg| leg.feeder == table)
}

fn column<'a>(table: &'a TableDef, name: &str) -> Result<(usize, &'a Column)> {
    table.schema.visible_column(name).ok_or_else(|| {
        let others = suggest(name, table.schema.visible_columns().map(|column| column.name.as_str()));
        Error::invalid(Invalid::UnknownColumn, format!("table {} has no column {name:?}{others}", table.name))
    })
}

fn refuse<T>(code: Invalid, message: String) -> Result<T> {
    Err(Error::invalid(code, message))
}
