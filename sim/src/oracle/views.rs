//! Checks that a view equals its query over the feeder rows that it has absorbed, which a [`Frontier`] describes.
//! DataFusion runs the [`query`] over the model, with [exact sums](float_sum). The engine's view code is not used.
//!
//! # Invariants
//!
//! * After each batch, the rows that it wrote or should have written are right ([`absorbed`]).
//!   A batch that leaves a backlog is checked when the backlog is done.
//! * In round 1, a batch counts exactly the feeder rows up to its position. This finds a skipped row even if the query
//!   filters it out, or routes it to another region.
//! * A region reports exactly its errors, and is not read while it has some. No progress is logged for pairs that a join
//!   still owes ([`health`]).
//! * All rows of a region are right after round 1, when it becomes READY, and after each [`STRIDE`] of batches.
//! * At calm, a view equals its query and what SELECT returns. A small view also equals the [plain
//!   plan](super::reference).
//! * No SELECT reads a view before one of its regions is READY. A successful FLUSH has waited for it ([`flush`]).
//! * At the cut of a consistent read, a view equals its query ([`cuts`]).
//! * A successor has caught up when it replaces a view ([`switch`]).
//! * A view fails if a recovery loses entries of its regions or of its feeders.
//! * Otherwise it fails only if the scenario claims so, and only for one of the [`CAUSES`]. A view that heals does not
//!   fail for an error of its own. Each view that fails needs its own cause in the model ([`causes`]).
//!
//! Does not check: the last digits of floats, or that replicas store the rows that they report (`replicas_scan`).

mod absorbed;
mod causes;
mod compute;
mod cuts;
mod float_sum;
mod flush;
mod health;
mod nested;
mod query;
mod running;
mod stage;
mod switch;
#[cfg(test)]
mod tests;

use std::cmp::Ordering;
use std::collections::BTreeMap;

use arrow::array::{ArrayRef, RecordBatch};
use arrow::compute::cast;
use engine::catalog::{LegDef, TableDef, columns};
use engine::event::Event;
use engine::frontend::split;
use engine::meta::MetaState;
use engine::protocol::region::ViewChange;
use engine::region::command::Command;
use engine::sql::{Planner, Statement, parse};
use engine::types::{Column, ColumnType, FeederLeg, FillPosition, RegionId, Schema, Sequence, Value};

use super::checks::Checks;
use super::evidence::{Diff, Differing, position_text, schema_of, source_text, value_text};
use super::fills::{FillOracle, legs_of};
use super::reference::rows::{Found, normalized, shown_columns};
use super::reference::{Reference, Skip, Sums, Tally, Verdict};
use super::{Context, Notice, Oracle, Violation, excuse, fail, is_shown, violation};
use crate::facts::Model;
use crate::facts::rows::{Frontier, Row};
use crate::statement::facts;
use absorbed::Absorbed;
pub(crate) use absorbed::rows_routed_to;
pub(crate) use cuts::Cut;
use datafusion::common::float_semantics::normalize_floats;
pub(super) use float_sum::with_exact_sums;
use query::Queries;

pub(super) const NAME: &str = "views";

/// The number of batches between two checks of a whole region.
const STRIDE: u64 = 64;
/// With large feeders, the stride grows so that those checks read at most this many rows for each batch.
const WHOLE_ROWS_PER_BATCH: u64 = 128;
/// A view whose sources have more keys is not compared with the plain plan.
const PLAIN_KEYS: usize = 5_000;
/// The signature of a region with a wrong row.
const WRONG: &str = "a region of a view is not what its query gives";
/// The relative difference up to which floats count as equal.
const TOLERANCE: f64 = 1e-9;

/// The cells of a row that SELECT shows, in the order of the view's columns.
pub(crate) type Shown = Vec<Value>;

/// See the module.
#[derive(Default)]
pub(crate) struct ViewOracle {
    queries: Queries,
    regions: BTreeMap<RegionId, Judged>,
    /// The backlogs of joins.
    owed: BTreeMap<RegionId, health::Owed>,
    /// The scenario claims that a view fails.
    may_fail: bool,
    is_due: bool,
    flushes: BTreeMap<super::statements::Ticket, flush::Flush>,
    switches: switch::Switches,
    causes: causes::Causes,
    cuts: cuts::Cuts,
    pub(crate) checks: Checks,
}

#[derive(Default)]
struct Judged {
    has_backlog: bool,
    reported: health::Reported,
    batches: u64,
    absorbed: Option<Absorbed>,
    is_ready: bool,
    has_failed: bool,
}

impl Oracle for ViewOracle {
    fn name(&self) -> &'static str {
        NAME
    }

    fn on_event(&mut self, context: &Context<'_>, event: &Event) -> Result<(), Violation> {
        match *event {
            Event::CutTaken { ref sequences } => {
                return self.check_cut(context.model, &sequences.iter().copied().collect());
            }
            Event::ViewGated { region, log_id, is_closed } => {
                return self.check_gate(context, context.meta, region, log_id.index, is_closed);
            }
            _ => {}
        }

        // The copy of a split is a leg whose view is the table. Its failure aborts the split.
        if let Event::LegFailed { region, view, .. } = event
            && context.model.name(region.table().0).is_some_and(|table| table == *view)
        {
            return Ok(());
        }

        let fills = context.earlier().expect("the oracle of fills is registered before that of views");
        self.flushes.values_mut().for_each(|flush| flush.follow(context.model, fills));
        self.switches.follow(context.model, fills);
        if let Some(skip) = self.excuse_for(context.model, event) {
            let has_check = matches!(
                event,
                Event::BatchAbsorbed { .. }
                    | Event::ViewReady { .. }
                    | Event::ViewFailed { .. }
                    | Event::LegFailed { .. }
            );
            // Each replica reports what an entry has done.
            let is_first = event.region().is_some_and(|region| context.model.log.fresh(region).is_some());
            self.checks.count(NAME, Err(skip), u64::from(has_check && is_first));
            return Ok(());
        }
        match event {
            Event::LegFailed { region, view, .. } => {
                self.note_failed_leg(context.at, context.model, fills, *region, view)
            }
            Event::ViewFailed { region, .. } if !self.regions.get(region).is_some_and(|judged| judged.has_failed) => {
                if let Some(view) = context.model.table(region.table()).filter(|view| !self.is_outdated(view.id)) {
                    self.note_failed_region(context.model, fills, view, *region);
                }
            }
            _ => {}
        }
        self.check_event(context.model, fills, event)
    }

    fn on_notice(&mut self, &Context { model, .. }: &Context<'_>, notice: Notice<'_>) -> Result<(), Violation> {
        match notice {
            Notice::MetaApplied(command, _, meta) => {
                self.causes.note_outdated(command, meta);
                return self.switches.check(model, meta);
            }
            Notice::EntriesLost(..) => self.owed.retain(|region, _| !model.is_doomed(region.table())),
            _ => {}
        }
        Ok(())
    }

    fn evaluations(&self) -> u64 {
        self.checks.ran(NAME)
    }

    fn is_required(&self, contents: super::Contents) -> bool {
        contents.views
    }

    fn checks(&self, _: &MetaState, _: &Model) -> Checks {
        self.checks.clone()
    }
}

impl ViewOracle {
    /// How reports name it.
    pub(crate) const NAME: &str = NAME;

    /// With `may_fail`, a view may fail for a valid reason.
    pub(crate) fn new(may_fail: bool) -> ViewOracle {
        ViewOracle { may_fail, ..ViewOracle::default() }
    }

    /// From now on a view may fail for a valid reason.
    pub(crate) fn allow_failures(&mut self) {
        self.may_fail = true;
    }

    /// Lets the event off if its region, or the view of its failed leg, is doomed.
    fn excuse_for(&self, model: &Model, event: &Event) -> Option<Skip> {
        let of_region = event.region().and_then(|region| excuse::doomed_view(model, region.table()));
        let Event::LegFailed { view, .. } = event else { return of_region };
        // The event has only the view's name, which a later view may have taken.
        let named = model.tables().filter(|one| one.name == *view);
        of_region.or_else(|| named.map(|one| excuse::doomed_view(model, one.id)).reduce(Option::and)?)
    }

    /// Meta has lost entries, which may have stopped or replaced any view. `meta` is what is left.
    pub(crate) fn rewind_catalog(&mut self, model: &Model, meta: &MetaState) {
        model.tables().filter(|table| table.view.is_some()).for_each(|view| self.note_recovery(view.id));
        self.switches.rewind(meta);
    }

    /// Whether all regions of the view have been READY.
    pub(crate) fn was_ready(&self, view: &TableDef) -> bool {
        view.regions.iter().all(|region| self.regions.get(&region.id).is_some_and(|judged| judged.is_ready))
    }

    /// Whether any view was created.
    pub(crate) fn is_due(&self) -> bool {
        self.is_due
    }

    /// Checks an event that `model` and `fills` have already received.
    fn check_event(&mut self, model: &Model, fills: &FillOracle, event: &Event) -> Result<(), Violation> {
        match event {
            Event::Applied { region, .. } if *region != RegionId::META => {
                if let Some(entry) = model.log.new_entry(event) {
                    self.is_due |= matches!(entry.command(), Some(Command::View { change: ViewChange::Begin, .. }));
                    *self.causes.logged.entry(*region).or_default() += entry.bytes;
                }
                self.check_owed(fills)
            }
            Event::BatchAbsorbed { region, .. }
            | Event::BatchDeferred { region, .. }
            | Event::BacklogSettled { region, .. }
            | Event::ViewErrors { region, .. } => self.on_change(model, fills, *region, event),
            Event::ViewReady { region, .. } => {
                let judged = self.regions.entry(*region).or_default();
                if std::mem::replace(&mut judged.is_ready, true) {
                    return Ok(());
                }
                match model.table(region.table()) {
                    Some(view) => self.judge_region(model, fills, view, *region),
                    None => Ok(()),
                }
            }
            Event::ViewFailed { region, reason, .. } => {
                let may_fail = self.may_fail() || self.is_outdated(region.table());
                self.owed.remove(region);
                let judged = self.regions.entry(*region).or_default();
                match std::mem::replace(&mut judged.has_failed, true) || may_fail {
                    true => Ok(()),
                    false => fail(NAME, "a view has failed", [format!("region {region}: {reason}")]),
                }
            }
            Event::LegFailed { region, view, reason, .. } if !self.may_fail() => {
                // A replaced feeder stays for a while, and learns from a refused batch that its sink has left.
                let has_left = |sink: &TableDef| sink.name == *view && sink.reads(region.table());
                if model.tables().any(|sink| has_left(sink) && self.is_outdated(sink.id)) {
                    return Ok(());
                }
                fail(NAME, "a view has failed", [format!("view {view}, source region {region}: {reason}")])
            }
            _ => Ok(()),
        }
    }

    /// Follows what an entry has changed in a region of a view, on the first replica that applies it.
    fn on_change(
        &mut self,
        model: &Model,
        fills: &FillOracle,
        region: RegionId,
        event: &Event,
    ) -> Result<(), Violation> {
        let view = model.table(region.table()).filter(|table| table.view.is_some());
        let Some((entry, view)) = model.log.fresh(region).zip(view) else { return Ok(()) };
        let judged = self.regions.entry(region).or_default();
        match *event {
            Event::ViewErrors { errors, sources, ref reason, .. } => {
                judged.reported.record(errors, sources, reason, Sequence(entry.before.0 + 1))
            }
            Event::BatchDeferred { chunks, .. } => {
                judged.has_backlog = true;
                if let (Some(_), Some(Command::Absorb(batch))) = (view.schema.column(columns::ID), entry.command()) {
                    self.owed
                        .entry(region)
                        .or_default()
                        .resize(chunks as usize, (batch.source, batch.to.upto().unwrap_or_default()));
                }
            }
            Event::BacklogSettled { chunks: 0, .. } => {
                judged.has_backlog = false;
                self.owed.remove(&region);
                return self.judge_batch(model, fills, view, region, None);
            }
            Event::BacklogSettled { chunks, .. } => {
                self.owed
                    .entry(region)
                    .and_modify(|owed| drop(owed.drain(..owed.len().saturating_sub(chunks as usize))));
            }
            Event::BatchAbsorbed { feeder, .. } if !judged.has_backlog => {
                return self.judge_batch(model, fills, view, region, Some(feeder));
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks that a SELECT which has returned `rows` rows read no view before it was READY.
    pub(crate) fn judge_select(&mut self, model: &Model, sql: &str, rows: u64) -> Result<(), Violation> {
        let Ok(Statement::Query(query)) = parse(sql) else { return Ok(()) };
        let is_ready = |region: RegionId| self.regions.get(&region).is_some_and(|judged| judged.is_ready);
        let is_unready = |table: &TableDef| table.view.is_some() && !table.regions.iter().any(|it| is_ready(it.id));
        let names = Planner::tables(&query).unwrap_or_default();
        let unready = Vec::from_iter(names.iter().filter(|name| {
            // Several tables may have had this name.
            let mut tables = model.tables().filter(|table| table.name == **name).peekable();
            tables.peek().is_some() && tables.all(is_unready)
        }));
        let Some(name) = unready.first() else { return Ok(()) };

        // The planner does not read an input whose condition is never true. The rows may then come from another SELECT, as
        // in a UNION, and an aggregate has one row without any.
        let clauses = facts(sql).map(|facts| facts.clauses).unwrap_or_default();
        let has_other_input = clauses.selects > 1 && unready.len() < names.len();
        if clauses.has_condition && (rows <= 1 || has_other_input) {
            return Ok(());
        }
        fail(NAME, "a view was read before it was READY", [format!("no region of {name} is READY"), sql.to_string()])
    }

    /// At calm: compares a view that has caught up with its query.
    pub(crate) fn judge_whole(&mut self, model: &Model, view: &TableDef) -> Result<(), Violation> {
        if model.is_doomed(view.id) {
            return fail(NAME, "a view is ready after a recovery has lost its rows", [format!("view {}", view.name)]);
        }
        if view.is_hidden() || self.checks.excuses(NAME, self.is_in_error(view).then_some(Skip::InError)) {
            return Ok(());
        }
        let result = self.result(model, view, &|source| newest(model, source))?;
        let rows = view.regions.iter().flat_map(|region| content(model, view, region.id)).collect();
        let compared = compare("a view is not what its query gives", view, None, rows_of(view, &result), rows);
        self.checks.report(NAME, compared)
    }

    /// As [`ViewOracle::judge_whole`], with a reference that shares neither the engine's rewrites nor DataFusion's
    /// optimizer.
    pub(crate) fn check_plainly(&self, model: &Model, view: &TableDef, tally: &mut Tally) -> Result<(), Violation> {
        if view.is_hidden() || self.is_in_error(view) {
            return Ok(());
        }
        let verdict = self.plain_verdict(model, view, tally);
        tally.conclude(verdict, |difference| {
            let evidence =
                [vec![format!("view {}", view.name)], difference.lines, vec![format!("query: {}", query_of(view))]];
            violation(NAME, "the planner changes the result of a view's query", evidence.concat())
        })
    }

    /// Runs queries over the model.
    pub(crate) fn reference(&self) -> &Reference {
        &self.queries.reference
    }

    /// Whether the run expects failed views at all. [`causes`] demands a cause for each.
    fn may_fail(&self) -> bool {
        self.may_fail || self.causes.has_recovered()
    }

    fn plain_verdict(&self, model: &Model, view: &TableDef, tally: &mut Tally) -> Verdict {
        let def = view.view.as_ref().expect("it is a view");
        let scans = def.scans();
        let regions = |leg: &LegDef| model.table(leg.feeder).into_iter().flat_map(|table| &table.regions);
        let feeders =
            scans.iter().flat_map(|leg| regions(leg).filter_map(move |region| Some((leg, model.region(region.id)?))));
        let mut keys = 0;
        for (leg, region) in feeders {
            let now = region.newest().map_or(&[][..], Schema::columns);
            let is_retyped = |was: &Column| now.iter().any(|is| is.id == was.id && is.column_type != was.column_type);
            if leg.schema.columns().iter().any(is_retyped) {
                return Err(Skip::Redefined);
            }
            keys += region.size();
        }
        if keys > PLAIN_KEYS {
            return Err(Skip::TooLarge);
        }

        let Ok(Statement::Query(query)) = parse(&def.sql) else { return Err(Skip::Uncomputable) };
        let schemas: BTreeMap<_, _> = scans.iter().map(|leg| (leg.name.clone(), &leg.schema)).collect();
        let prepared = self.reference().prepare(&query, &schemas, Sums::Exact, tally)?;
        let leg_of = |name: &String| scans.iter().find(|leg| leg.name == *name).ok_or(Skip::Uncomputable);
        let legs = prepared.scans().iter().map(leg_of).collect::<Result<Vec<_>, _>>()?;
        let inputs = |_: usize| -> Vec<Vec<Row>> {
            legs.iter().map(|leg| read(model, 0, leg, &|source| newest(model, source))).collect()
        };
        let columns: Vec<&Column> = shown_columns(&view.schema).collect();
        let rows = view.regions.iter().flat_map(|region| content(model, view, region.id));
        let found = Found {
            names: columns.iter().map(|column| column.name.clone()).collect(),
            rows: rows.map(|row| row.into_iter().map(normalized).collect()).collect(),
            is_ordered: false,
            is_complete: true,
            convert: &|at, cells| cast(cells, &columns.get(at)?.column_type.to_arrow()).ok(),
        };
        prepared.check(1, &inputs, &found, tally)
    }

    /// Compares a SELECT of the whole view with the model.
    pub(crate) fn judge_read(
        &mut self,
        model: &Model,
        view: &TableDef,
        found: &[RecordBatch],
    ) -> Result<(), Violation> {
        let rows = view.regions.iter().flat_map(|region| content(model, view, region.id)).collect();
        let found = found.iter().flat_map(|batch| rows_of(view, batch)).collect();
        self.checks.report(NAME, compare("SELECT returns other rows of a view than are in it", view, None, rows, found))
    }

    /// Checks the rows that a batch has touched, and at intervals the whole region.
    fn judge_batch(
        &mut self,
        model: &Model,
        fills: &FillOracle,
        view: &TableDef,
        region: RegionId,
        feeder: Option<RegionId>,
    ) -> Result<(), Violation> {
        if self.checks.excuses(NAME, has_widened_feeder(model, view).then_some(Skip::Uncomputable)) {
            return Ok(());
        }
        let judged = self.regions.entry(region).or_default();
        judged.batches += 1;
        let absorbed = match &mut judged.absorbed {
            Some(absorbed) => absorbed,
            none => none.insert(Absorbed::new(view, region).map_err(|err| unable(view, &err.to_string()))?),
        };
        let through = absorbed.through();
        let frontiers = sources(model, view).into_iter().map(|source| (source, fills.frontier(model, region, source)));
        absorbed.advance(model, view, frontiers).map_err(|err| unable(view, &err.to_string()))?;
        let Some([expected, found]) = absorbed.take_touched(model, view, &mut self.queries) else {
            self.checks.excused(NAME, Skip::Uncomputable);
            return Ok(());
        };
        let compared = compare(WRONG, view, Some(&|| place(model, fills, view, region, feeder)), expected, found);
        let compared = compared.map_err(|found| found.about(absorbed.first_wrong(model, view, &mut self.queries)));
        self.checks.report(NAME, compared)?;
        for (source, rows) in absorbed.passed() {
            if let Some(read) = fills.read_in_first_round(region, *source).filter(|read| read != rows) {
                let counts = format!("rows of {} up to this position: {rows}; read: {read}", source_text(*source));
                let evidence = [place(model, fills, view, region, feeder), vec![counts]].concat();
                return fail(NAME, "a fill has skipped or repeated rows of its feeder", evidence);
            }
        }

        let rows: usize = absorbed.passed().keys().filter_map(|source| Some(model.region(source.feeder)?.size())).sum();
        let stride = (rows as u64 / WHOLE_ROWS_PER_BATCH).next_power_of_two().max(STRIDE);
        let is_whole_due = absorbed.through() > through || judged.batches.is_multiple_of(stride);
        let errors = absorbed.errors();
        self.check_errors(model, fills, view, region, errors)?;
        if self.is_in_error(view) {
            self.causes.own.insert(view.id);
        }
        if is_whole_due { self.judge_region(model, fills, view, region) } else { Ok(()) }
    }

    /// Compares a whole region with the query over the rows that it has absorbed.
    fn judge_region(
        &mut self,
        model: &Model,
        fills: &FillOracle,
        view: &TableDef,
        region: RegionId,
    ) -> Result<(), Violation> {
        let is_stage = view.view.as_ref().is_some_and(|def| def.stage.is_some());
        // With a hidden partition column, the result does not show which rows belong to this region.
        let is_split_unseen =
            view.regions.len() > 1 && view.partition.columns().iter().any(|column| columns::is_hidden(column));
        let is_not_shown = is_stage || is_split_unseen || self.owed.contains_key(&region);
        let limit = self.is_in_error(view).then_some(Skip::InError).or(is_not_shown.then_some(Skip::NotShown));
        if self.checks.excuses(NAME, limit) {
            return Ok(());
        }

        let Ok(result) = self.result(model, view, &|source| fills.frontier(model, region, source)) else {
            self.checks.excused(NAME, Skip::Uncomputable);
            return Ok(());
        };
        // Both zeros are one key, which lies in the region of 0.0.
        let columns = result.columns().iter().map(normalize_floats).collect();
        let result = RecordBatch::try_new(result.schema(), columns).map_err(|err| unable(view, &err.to_string()))?;
        let shares = split(&result, view).map_err(|err| unable(view, &err.to_string()))?;
        let share = shares.into_iter().find(|share| view.regions[share.region].id == region);
        let expected = share.map(|share| rows_of(view, &share.rows)).unwrap_or_default();
        let place = || place(model, fills, view, region, None);
        self.checks.report(NAME, compare(WRONG, view, Some(&place), expected, content(model, view, region).collect()))
    }

    /// The query's result over each source up to its `frontier`.
    fn result(
        &mut self,
        model: &Model,
        view: &TableDef,
        frontier: &dyn Fn(FeederLeg) -> Frontier,
    ) -> Result<RecordBatch, Violation> {
        let def = view.view.as_ref().expect("it is a view");
        let scans = def.scans();
        let contents = scans.iter().enumerate().map(|(number, leg)| read(model, number as u32, leg, frontier));
        self.queries.run(view, &contents.collect::<Vec<_>>()).map_err(|err| unable(view, &err.to_string()))
    }
}

/// The frontier of a reader that has all of `source`.
fn newest(model: &Model, source: FeederLeg) -> Frontier {
    let since = model.region(source.feeder).map(|region| region.sequence());
    Frontier { since: Some(since.unwrap_or_default()), within: None }
}

fn rows_of(view: &TableDef, rows: &RecordBatch) -> Vec<Shown> {
    let cells: Vec<ArrayRef> = rows
        .columns()
        .iter()
        .zip(shown_columns(&view.schema))
        .map(|(cells, column)| cast(cells, &column.column_type.to_arrow()).unwrap_or_else(|_| cells.clone()))
        .collect();
    (0..rows.num_rows()).map(|row| cells.iter().map(|cells| Value::of_cell(cells, row)).collect()).collect()
}

/// What SELECT shows of a row of `view`, if anything.
fn cells_shown(view: &TableDef, row: &Row) -> Option<Shown> {
    let cell = |column: &Column| row.get(&column.id).cloned().unwrap_or(Value::Null);
    is_shown(&view.schema, row).then(|| shown_columns(&view.schema).map(cell).collect())
}

/// The rows of a region of a view that SELECT shows.
fn content<'a>(model: &'a Model, view: &'a TableDef, region: RegionId) -> impl Iterator<Item = Shown> + 'a {
    let rows = model.region(region).into_iter().flat_map(|region| region.visible(region.sequence()));
    rows.filter_map(|(_, _, row)| cells_shown(view, &row))
}

/// The rows that a leg reads from each feeder region, up to its `frontier`.
fn read(model: &Model, number: u32, leg: &LegDef, frontier: &dyn Fn(FeederLeg) -> Frontier) -> Vec<Row> {
    let mut rows = Vec::new();
    for region in model.table(leg.feeder).into_iter().flat_map(|feeder| &feeder.regions) {
        let Some(feeder) = model.region(region.id) else { continue };
        let frontier = frontier(FeederLeg { leg: number, feeder: region.id });
        rows.extend(feeder.read(&frontier).filter(|row| is_shown(&leg.schema, row)));
    }
    rows
}

fn sources(model: &Model, view: &TableDef) -> Vec<FeederLeg> {
    legs_of(model, view).into_iter().map(|(id, feeder)| FeederLeg { leg: id.leg, feeder }).collect()
}

/// Whether a feeder has changed the type of a column that `view` reads. Only a sink allows that, and is then replaced.
/// Its batches in flight have the old type, and the model has only the new one.
fn has_widened_feeder(model: &Model, view: &TableDef) -> bool {
    sources(model, view).into_iter().any(|source| {
        let leg = view.view.as_ref().and_then(|def| def.legs.get(source.leg as usize));
        let Some((leg, newest)) = leg.zip(model.region(source.feeder).and_then(|rows| rows.newest())) else {
            return false;
        };
        let mut used = leg.schema.columns().iter().filter(|column| leg.uses.contains(&column.id));
        used.any(|was| newest.columns().iter().any(|is| is.id == was.id && is.column_type != was.column_type))
    })
}

/// For evidence: how far a region is with the `feeder` of the batch whose rows were compared, or with all its feeders.
fn place(
    model: &Model,
    fills: &FillOracle,
    view: &TableDef,
    region: RegionId,
    feeder: Option<RegionId>,
) -> Vec<String> {
    let received = |source: FeederLeg| {
        let (Frontier { since, within }, newest) =
            (fills.frontier(model, region, source), fills.sequence(source.feeder));
        let position = FillPosition { done: since, within };
        let name = source_text(source);
        if position == FillPosition::default() {
            return format!("it has received nothing from {name}");
        }
        let position = position_text(schema_of(model, source.feeder), &position);
        format!("it has received {name} up to {position}; the feeder is at {newest}")
    };
    let what =
        feeder.map_or("all rows".to_string(), |feeder| format!("the rows that the last batch from {feeder} changes"));
    let sources = sources(model, view).into_iter().filter(|source| feeder.is_none_or(|one| one == source.feeder));
    [format!("compared in region {region}: {what}")].into_iter().chain(sources.map(received)).collect()
}

/// Compares rows in any order.
fn compare(
    signature: &str,
    view: &TableDef,
    place: Option<&dyn Fn() -> Vec<String>>,
    mut expected: Vec<Shown>,
    mut found: Vec<Shown>,
) -> Result<(), Violation> {
    // Sort by floats last, because nearly equal floats may sort differently on the two sides.
    let types: Vec<ColumnType> = shown_columns(&view.schema).map(|column| column.column_type).collect();
    let is_float = |at: &usize| matches!(types[*at], ColumnType::Float32 | ColumnType::Float64);
    let (floats, others): (Vec<usize>, Vec<usize>) = (0..types.len()).partition(is_float);
    let order: Vec<usize> = others.into_iter().chain(floats).collect();
    let by_value = |a: &Value, b: &Value| match (a, b) {
        // Both zeros are equal.
        (Value::Float(a), Value::Float(b)) if a == b => Ordering::Equal,
        _ => a.cmp(b),
    };
    let by_order = |a: &Shown, b: &Shown| {
        order.iter().map(|at| by_value(&a[*at], &b[*at])).find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
    };
    expected.sort_by(by_order);
    found.sort_by(by_order);
    let same = |a: &Shown, b: &Shown| a.iter().zip(b).all(|(a, b)| is_about(a, b));
    if expected.len() == found.len() && expected.iter().zip(&found).all(|(expected, found)| same(expected, found)) {
        return Ok(());
    }

    // Merge the sorted sides to find the rows that differ.
    let cells = |row: &Shown| row.iter().zip(&types).map(|(cell, of_column)| value_text(cell, *of_column)).collect();
    let columns: Vec<String> = shown_columns(&view.schema).map(|column| column.name.clone()).collect();
    let key = key_columns(view, &columns);
    let mut left = expected.iter().peekable();
    let mut right = found.iter().peekable();
    let mut rows = Vec::new();
    loop {
        match (left.peek(), right.peek()) {
            (None, None) => break,
            (Some(a), Some(b)) if same(a, b) => {
                left.next();
                right.next();
            }
            (Some(a), Some(b)) if by_order(a, b).is_gt() => rows.extend(right.next().map(|row| (row, true))),
            (Some(_), _) => rows.extend(left.next().map(|row| (row, false))),
            (None, Some(_)) => rows.extend(right.next().map(|row| (row, true))),
        }
    }

    // Keep the two versions of a row together, the expected one first.
    rows.sort_by_cached_key(|(row, is_found)| (key.iter().map(|at| row[*at].clone()).collect::<Shown>(), *is_found));
    let differing = |(row, is_found): (&Shown, bool)| match is_found {
        true => Differing::Unexpected(cells(row)),
        false => Differing::Missing(cells(row)),
    };
    let rows = rows.into_iter().map(differing).collect();
    let mut evidence = vec![format!("view {}", view.name)];
    evidence.extend(Diff { columns, key, expected: expected.len(), found: found.len(), rows }.lines());
    evidence.extend(place.map(|place| place()).unwrap_or_default());
    evidence.push(format!("query: {}", query_of(view)));
    fail(NAME, signature, evidence)
}

/// The positions of the view's key columns among the `columns` that SELECT shows; the first column if the key is
/// hidden.
fn key_columns(view: &TableDef, columns: &[String]) -> Vec<usize> {
    let names = view.schema.key().into_iter().map(|at| &view.schema.columns()[at].name);
    let key: Vec<usize> = names.filter_map(|name| columns.iter().position(|column| column == name)).collect();
    if key.is_empty() && !columns.is_empty() { vec![0] } else { key }
}

fn query_of(view: &TableDef) -> String {
    view.view.as_ref().map(|def| def.sql.clone()).unwrap_or_default()
}

pub(super) fn is_about(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Float(a), Value::Float(b)) => {
            (a.is_nan() && b.is_nan()) || a == b || (a - b).abs() <= TOLERANCE * a.abs().max(b.abs()).max(1.0)
        }
        (a, b) => a == b,
    }
}

fn unable(view: &TableDef, why: &str) -> Violation {
    let query = query_of(view);
    let view = format!("view {}: {query}", view.name);
    violation(NAME, "the query of a view cannot be run over what it has", [view, why.into()])
}
