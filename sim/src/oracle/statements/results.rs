//! Compares the rows that a statement returned or wrote with what its SQL means over the model.
//!
//! - A query reads one moment that its tables had between the start of the statement and its answer. If it reads a view,
//!   that moment is a cut.
//! - With `view_reads = 'latest'`, each region may be read at another time. With `read_staleness` the window starts
//!   earlier, and each scan of a table may read another state.
//! - A query that overlaps a switch reads either the view or its successor. A later one reads the successor.
//! - An INSERT writes the rows of its VALUES or of its query, and the defaults of the other columns. Of two VALUES with
//!   one key, the later one is written later.
//! - An UPDATE or DELETE changes a row only if its WHERE holds of the version that the change replaces, and computes
//!   the new row from that version. If it is acknowledged, it has changed every matching row that no other statement
//!   changed meanwhile.
//!
//! The conversion of a value to the type of its column is the engine's own.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use arrow::array::{ArrayRef, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::SchemaRef;
use datafusion::sql::sqlparser::ast::{self, SelectItem, SetExpr};
use engine::catalog::TableDef;
use engine::frontend::Output;
use engine::sql::{self, Change, Insert, Source, Statement, TARGET, Values};
use engine::types::{Column, ColumnDefault, Key, RegionId, Schema, Sequence, Value};

use super::Scene;
use super::candidates::{self, Candidates, Choice};
use super::consistency::Consistency;
use super::history::{History, have_same_rows};
use crate::facts::rows::{RegionModel, Row};
use crate::oracle::evidence::row_text;
use crate::oracle::is_shown;
use crate::oracle::reference::rows::{self, Cells, Expected, Found};
use crate::oracle::reference::{Difference, Skip, Sums, Tally, Verdict};
use crate::statement::rows::listed_width;

/// A longer statement is not compared.
const SQL_BYTES: usize = 8 << 10;
/// A statement whose scans cover more keys is not compared, except for a sample of the consistent reads of views.
const KEYS: usize = 2_000;

/// A committed write of a statement: its rows have the sequences after `before`, up to `after`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Write {
    pub(super) at: Duration,
    pub(super) region: RegionId,
    pub(super) before: Sequence,
    pub(super) after: Sequence,
}

/// The comparison of one statement.
pub(super) struct Comparison<'a> {
    pub(super) scene: &'a Scene<'a>,
    pub(super) history: &'a History,
    /// The time of the oldest state that it may read.
    pub(super) since: Duration,
    pub(super) is_stale: bool,
    pub(super) writes: &'a [Write],
    /// It was acknowledged, or is whole. Otherwise it may have written only some of its rows.
    pub(super) is_complete: bool,
    /// Of a view and its successor: the one that is taken to have been read.
    pub(super) version: Option<&'a TableDef>,
    /// The cuts, if it must read consistently.
    pub(super) consistency: Option<&'a Consistency>,
}

/// A row that the statement wrote.
struct Version<'a> {
    key: &'a Key,
    /// What a read found just before.
    replaced: Option<Row>,
    /// None: a tombstone.
    row: Option<&'a Row>,
}

/// The number of rows of an INSERT with VALUES.
pub(super) fn given_rows(statement: &Statement) -> Option<u64> {
    match statement {
        Statement::Insert(Insert { source: Source::Values(values), .. }) => Some(values.rows() as u64),
        _ => None,
    }
}

impl<'a> Comparison<'a> {
    /// Compares `statement`, which was parsed from `sql`.
    pub(super) fn check(
        &self,
        statement: &Statement,
        sql: &str,
        output: Option<&Output>,
        tally: &mut Tally,
    ) -> Verdict {
        if sql.len() > SQL_BYTES {
            return Err(Skip::TooLarge);
        }
        tally.has_budget()?;
        let facts = crate::statement::Facts::of(statement);
        if facts.is_volatile() {
            return Err(Skip::Volatile);
        }
        if let Some(table) = facts.writes.and_then(|name| self.table(&name).ok())
            && self.is_complete
            && self.writes.iter().any(|write| write.region.table() < table.id)
        {
            return Ok(Some(Difference::of("it wrote to a table that had lost its name before the statement began")));
        }
        match (statement, output) {
            (Statement::Query(query), Some(Output::Rows { schema, batches })) => {
                self.select(query, schema, batches, tally)
            }
            (Statement::Insert(insert), _) => self.insert(insert, tally),
            (Statement::Change(change), _) => self.change(change, tally),
            _ => Err(Skip::NotInModel),
        }
    }

    fn select(&self, query: &ast::Query, schema: &SchemaRef, batches: &[RecordBatch], tally: &mut Tally) -> Verdict {
        if batches.iter().map(RecordBatch::num_rows).sum::<usize>() > rows::MOST {
            return Err(Skip::TooLarge);
        }
        let mut found = Vec::new();
        for batch in batches {
            found.extend(rows::of(batch.columns(), batch.num_rows()).ok_or(Skip::Uncomputable)?);
        }
        let convert = |at: usize, cells: &ArrayRef| cast(cells, schema.fields().get(at)?.data_type()).ok();
        let names = schema.fields().iter().map(|field| field.name().clone()).collect();
        let found = Found { names, rows: found, is_ordered: true, is_complete: true, convert: &convert };

        let Scene { meta, model, now, reference } = *self.scene;
        let versions = reference.tables(query)?.into_iter().find_map(|name| {
            let view = meta.table(&name)?;
            Some([view, model.table(self.history.replaced_by(view, self.since)?)?])
        });
        let Some(versions) = versions else { return self.query(query, None, now, &found, tally) };
        match versions.map(|view| Comparison { version: Some(view), ..*self }.query(query, None, now, &found, tally)) {
            [Ok(None), _] | [_, Ok(None)] => Ok(None),
            [new, old] => old.and(new),
        }
    }

    fn insert(&self, insert: &Insert, tally: &mut Tally) -> Verdict {
        let table = self.table(&insert.table)?;
        let schema = &table.schema;
        let given: Vec<&Column> = match &insert.columns {
            None => schema.visible_columns().take(self.width(&insert.source)?).collect(),
            Some(names) => {
                let columns = names.iter().map(|name| schema.column(name).map(|(_, column)| column));
                columns.collect::<Option<_>>().ok_or(Skip::Redefined)?
            }
        };

        let versions = self.versions(table)?;
        let Some(written) = versions.iter().map(|version| version.row).collect::<Option<Vec<&Row>>>() else {
            return Ok(Some(Difference::of("the INSERT deleted a row")));
        };
        // A row of a file has the same id each time. A statement never reuses one.
        if schema.row_id().is_some() && versions.iter().any(|version| version.replaced.is_some()) {
            return Ok(Some(Difference::of("the INSERT replaced a row of a table without a key")));
        }
        if let Some(difference) = wrong_default(schema, &given, &written) {
            return Ok(Some(difference));
        }
        match &insert.source {
            Source::Values(values) => self.values(values, table, &given, &written),
            Source::Query(query) => {
                let convert = |at: usize, cells: &ArrayRef| sql::to_column(cells, given.get(at)?, &table.name).ok();
                let found = found(&given, &written, self.is_complete, &convert);
                self.query(query, None, self.first_write(), &found, tally)
            }
        }
    }

    /// The number of values in each row of an INSERT.
    fn width(&self, source: &Source) -> Result<usize, Skip> {
        let (Source::Query(query), None) = (source, listed_width(source)) else {
            return listed_width(source).ok_or(Skip::Uncomputable);
        };
        let mut schemas = BTreeMap::new();
        for name in self.scene.reference.tables(query)? {
            let schema = &self.table(&name)?.schema;
            schemas.insert(name, schema);
        }
        self.scene.reference.width(query, &schemas)
    }

    fn values(&self, values: &Values, table: &TableDef, given: &[&Column], written: &[&Row]) -> Verdict {
        if values.width() != given.len() {
            return Err(Skip::Redefined);
        }
        // A cell of such a column may be the word DEFAULT.
        let is_known = |(_, column): &(usize, &Column)| !matches!(column.default, Some(ColumnDefault::Impure(_)));
        let (positions, columns): (Vec<usize>, Vec<&Column>) =
            given.iter().copied().enumerate().filter(is_known).unzip();
        let evaluator = self.scene.reference.evaluator();
        let arrays = positions.iter().map(|at| values.column(*at, given[*at], &table.name, &evaluator).ok());
        let arrays: Vec<ArrayRef> = arrays.collect::<Option<_>>().ok_or(Skip::Uncomputable)?;
        let expected = rows::of(&arrays, values.rows()).ok_or(Skip::Uncomputable)?;
        let convert = |_: usize, cells: &ArrayRef| Some(cells.clone());
        let found = found(&columns, written, self.is_complete, &convert);
        let all = Expected::unordered(expected.clone());
        if !all.admits(&found) {
            return Ok(Some(Difference { lines: all.difference(&found), is_of_planner: false }));
        }

        // Rows of one key keep their order.
        let position = |at: &usize| columns.iter().position(|column| column.id == table.schema.columns()[*at].id);
        let Some(key) = table.schema.key().iter().map(position).collect::<Option<Vec<usize>>>() else {
            return Ok(None);
        };
        let by_key = |mut rows: Vec<Cells>| {
            rows.sort_by_cached_key(|row| key.iter().map(|at| row[*at].clone()).collect::<Cells>());
            rows
        };
        let is_in_order = !self.is_complete || by_key(expected) == by_key(found.rows);
        Ok((!is_in_order)
            .then(|| Difference::of("rows with the same key were written in another order than they were given")))
    }

    fn change(&self, change: &Change, tally: &mut Tally) -> Verdict {
        let table = self.table(&change.table)?;
        let schema = &table.schema;
        let versions = self.versions(table)?;
        let is_update = change.set.is_some();
        if versions.iter().any(|version| version.replaced.is_none() || version.row.is_some() != is_update) {
            return Ok(Some(Difference::of("it changed a row that did not exist, or made the wrong kind of change")));
        }

        // Its input is the versions that it replaced, and the rows that no statement touched meanwhile.
        let mut target: Vec<Row> = versions.iter().filter_map(|version| version.replaced.clone()).collect();
        let own: BTreeSet<&Key> = versions.iter().map(|version| version.key).collect();
        let since = |id: RegionId| self.history.between(id, self.since, self.since)[0];
        let touched = Vec::from_iter(self.regions(table).flat_map(|(id, region)| region.changed_since(since(id))));
        let touched_keys = BTreeSet::from_iter(touched.iter().copied());
        let is_alone = touched.len() == touched_keys.len() && touched_keys.is_subset(&own);
        if self.is_complete {
            let untouched = self.scene.model.rows(table).into_iter().filter(|(key, _)| !touched_keys.contains(key));
            target.extend(untouched.map(|(_, row)| row));
        }

        let (query, given) = query_of(change, schema).ok_or(Skip::Uncomputable)?;
        let written: Vec<&Row> =
            versions.iter().filter_map(|version| version.row.or(version.replaced.as_ref())).collect();
        if let Some(difference) = wrong_default(schema, &given, &written).filter(|_| is_update) {
            return Ok(Some(difference));
        }
        let convert = |at: usize, cells: &ArrayRef| sql::to_column(cells, given.get(at)?, &table.name).ok();
        // After a conflict it reads again, and may then read a region for the first time.
        let until = if is_alone { self.first_write() } else { self.scene.now };
        self.query(&query, Some((table, &target[..])), until, &found(&given, &written, true, &convert), tally)
    }

    /// Compares `found` with the results of `query` over the states until `until`. [`TARGET`] stands for the rows of
    /// `target`.
    fn query(
        &self,
        query: &ast::Query,
        target: Option<(&'a TableDef, &[Row])>,
        until: Duration,
        found: &Found,
        tally: &mut Tally,
    ) -> Verdict {
        let mut tables: BTreeMap<String, &TableDef> = BTreeMap::new();
        for name in self.scene.reference.tables(query)? {
            let table = match target {
                Some((table, _)) if name == TARGET => table,
                _ => self.table(&name)?,
            };
            tables.insert(name, table);
        }
        let keys = tables.values().map(|table| self.keys(table)).max().unwrap_or(0);
        let compare = |tally: &mut Tally| self.query_over(query, &tables, target, until, found, tally);
        match self.consistency {
            _ if keys <= KEYS => compare(tally),
            Some(_) if tables.values().any(|table| table.view.is_some()) => tally.sampled(keys, compare),
            _ => Err(Skip::TooLarge),
        }
    }

    /// As [`Comparison::query`], with the `tables` that the query names.
    fn query_over(
        &self,
        query: &ast::Query,
        tables: &BTreeMap<String, &'a TableDef>,
        target: Option<(&'a TableDef, &[Row])>,
        until: Duration,
        found: &Found,
        tally: &mut Tally,
    ) -> Verdict {
        let schemas: BTreeMap<_, _> = tables.iter().map(|(name, table)| (name.clone(), &table.schema)).collect();
        let prepared = self.scene.reference.prepare(query, &schemas, Sums::Rounded, tally)?;

        // List the states in which each region may have been read.
        let mut choices: Vec<Choice> = Vec::new();
        for (scan, name) in prepared.scans().iter().enumerate().filter(|(_, name)| *name != TARGET) {
            let scan = self.is_stale.then_some(scan);
            for (region, _) in self.regions(tables[name]) {
                if !choices.iter().any(|choice| (choice.scan, choice.region) == (scan, region)) {
                    let states = self.history.between(region, self.since, until);
                    let (is_view, is_sibling) = (tables[name].view.is_some(), self.scene.model.birth(region).is_some());
                    choices.push(Choice { scan, region, is_view, is_sibling, states });
                }
            }
        }

        let (candidates, is_complete) = match self.consistency {
            Some(known) if choices.iter().any(|choice| choice.is_view) || !self.is_stale => {
                let cuts = known.recent(self.since, self.history, self.scene.model);
                candidates::at_one_moment(&choices, &cuts, self.history)
            }
            _ => candidates::in_any_order(&choices),
        };
        let inputs = |states: &[Sequence]| -> Vec<Vec<Row>> {
            let chosen =
                BTreeMap::from_iter(choices.iter().map(|one| (one.scan, one.region)).zip(states.iter().copied()));
            let rows_of = |(scan, name): (usize, &String)| match target {
                Some((_, rows)) if name == TARGET => rows.to_vec(),
                _ => {
                    let table = tables[name];
                    let scan = self.is_stale.then_some(scan);
                    let mut rows = Vec::new();
                    let state = |id: RegionId| chosen.get(&(scan, id)).copied().unwrap_or_default();
                    let mut add = |_: &Key, row: &Row| rows.extend(is_shown(&table.schema, row).then(|| row.clone()));
                    self.scene.model.each_row(table, &state, &mut add);
                    rows
                }
            };
            prepared.scans().iter().enumerate().map(rows_of).collect()
        };
        let check = |candidates: &[Vec<Sequence>], tally: &mut Tally| {
            prepared.check(candidates.len(), &|at| inputs(&candidates[at]), found, tally)
        };
        let verdict = match candidates {
            Candidates::Of(states) => check(&states, tally)?,
            Candidates::Uncut(tries) => check(&tries[0], tally)?
                .or(check(&tries[1], tally)?)
                .map(|_| Difference::of("it reads a view, and no cut has all earlier writes")),
        };
        if verdict.is_some() && !is_complete { Err(Skip::TooLarge) } else { Ok(verdict) }
    }

    /// The table of this name, if the model can say what it held during the whole statement.
    fn table(&self, name: &str) -> Result<&'a TableDef, Skip> {
        if let Some(view) = self.version.filter(|view| view.name == name) {
            return Ok(view);
        }
        let table = self.scene.meta.table(name).ok_or(Skip::NotInModel)?;
        let is_altered = |region: &RegionModel| region.newest().is_some_and(|own| !have_same_rows(own, &table.schema));
        match self.history.was_redefined(name, self.since) || self.regions(table).any(|(_, region)| is_altered(region))
        {
            true => Err(Skip::Redefined),
            false => Ok(table),
        }
    }

    fn regions(&self, table: &'a TableDef) -> impl Iterator<Item = (RegionId, &'a RegionModel)> + use<'a> {
        let model = self.scene.model;
        table.regions.iter().filter_map(move |region| Some((region.id, model.region(region.id)?)))
    }

    fn keys(&self, table: &'a TableDef) -> usize {
        self.regions(table).map(|(_, region)| region.size()).sum()
    }

    /// The rows that the statement wrote to `table`, in the order of their commits.
    fn versions(&self, table: &TableDef) -> Result<Vec<Version<'a>>, Skip> {
        if self.writes.iter().map(|write| write.after.0 - write.before.0).sum::<u64>() > KEYS as u64 {
            return Err(Skip::TooLarge);
        }
        let mut versions = Vec::new();
        for write in self.writes {
            let region = self.scene.model.region(write.region).filter(|_| write.region.table() == table.id);
            let region = region.ok_or(Skip::Redefined)?;
            for (key, before) in region.written(write.before, write.after).zip(write.before.0..) {
                let replaced = region.row_at(key, Sequence(before));
                let row = region.version(key, Sequence(before + 1));
                versions.push(Version { key, replaced, row });
            }
        }
        Ok(versions)
    }

    /// The latest time at which it can have read what it computed its first write from.
    fn first_write(&self) -> Duration {
        self.writes.first().map_or(self.scene.now, |write| write.at.saturating_sub(Duration::from_nanos(1)))
    }
}

/// The query that gives the new rows of an UPDATE, or the keys of a DELETE, and the columns that it gives.
fn query_of<'a>(change: &Change, schema: &'a Schema) -> Option<(ast::Query, Vec<&'a Column>)> {
    let name = |name: &str| ast::Ident::with_quote('"', name);
    let template = format!("SELECT 1 FROM {TARGET} AS \"{}\"", change.alias.replace('"', "\"\""));
    let Statement::Query(mut query) = sql::parse(&template).ok()? else { return None };
    let SetExpr::Select(select) = query.body.as_mut() else { return None };
    let mut columns = Vec::new();
    let mut projection = Vec::new();
    for (at, column) in schema.columns().iter().enumerate() {
        let assigned = change.set.iter().flatten().find(|(name, _)| *name == column.name);
        let expr = match assigned {
            Some((_, expr)) if sql::is_default(expr) => continue,
            Some((_, expr)) => sql::for_column(expr.clone(), column.column_type),
            // A query cannot name the row id, so all other columns stand for it.
            None if schema.row_id() == Some(at) => continue,
            None if change.set.is_none() && !schema.is_key(at) && schema.row_id().is_none() => continue,
            None => ast::Expr::CompoundIdentifier(vec![name(&change.alias), name(&column.name)]),
        };
        columns.push(column);
        projection.push(SelectItem::ExprWithAlias { expr, alias: name(&format!("__new_{at}")) });
    }
    (select.projection, select.selection) = (projection, change.selection.clone());
    Some((*query, columns))
}

/// The cells of the `written` rows in `columns`.
fn found<'a>(
    columns: &[&Column],
    written: &[&Row],
    is_complete: bool,
    convert: &'a dyn Fn(usize, &ArrayRef) -> Option<ArrayRef>,
) -> Found<'a> {
    let cells = |row: &&Row| columns.iter().map(|column| rows::cell(row, column)).collect();
    let names = columns.iter().map(|column| column.name.clone()).collect();
    Found { names, rows: written.iter().map(cells).collect(), is_ordered: false, is_complete, convert }
}

/// A written row that lacks the constant default of a column that was not `given`.
fn wrong_default(schema: &Schema, given: &[&Column], written: &[&Row]) -> Option<Difference> {
    let mut others = schema.visible_columns().filter(|column| given.iter().all(|given| given.id != column.id));
    others.find_map(|column| {
        let default = match &column.default {
            None => Value::Null,
            Some(ColumnDefault::Constant(value)) => rows::normalized(value.clone()),
            Some(ColumnDefault::Impure(_)) => return None,
        };
        let row = written.iter().find(|row| rows::cell(row, column) != default)?;
        let row = row_text(Some(schema), row);
        Some(Difference::of(&format!("column {} must have its default {default} in {row}", column.name)))
    })
}
