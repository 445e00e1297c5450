//! Picks a batch size for a scenario that sets none, if a `progress` rule could not otherwise interrupt its fill.
//!
//! The size comes from an estimate of the rows, and becomes part of the plan. If the estimate is far too high, the run is
//! vacuous and names the option.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, FunctionArg, FunctionArgExpr, TableFactor, UnaryOperator, Visitor,
};
use engine::sql::{Partition, Source, Statement};

use super::model::{Action, Rule, Scenario, Step, WorkloadKind};
use super::progress::Progress;
use super::steps::all_steps;
use super::target::Region;
use super::trigger::Trigger;
use super::{Each, data, storage_size};
use crate::outcome::Outcome;
use crate::statement::parse_on_storage;

/// Windows of batches that should be left when a leader dies. One may be in flight.
const WINDOWS_AFTER_A_DEATH: u64 = 3;
/// The same for other faults and for writes, which take several round trips.
const WINDOWS_AFTER_OTHERS: u64 = 10;
/// A view or a later round is assumed to have this many times fewer rows than its table.
const DERIVED: u64 = 8;
/// Earlier releases suited the size to a fill's smallest table, unless the watched one then had more batches than this.
const FORMER_BATCHES_MAX: u64 = 1_000;
/// More batches of a table that no rule watches get a warning.
const UNWATCHED_BATCHES_MAX: u64 = 200;
/// An aggregate combines pages of so many rows, so its whole fill can be one batch.
const COMBINED_PAGE_ROWS: u64 = 32_768;
/// The assumed size of a row that no file holds.
const ROW_BYTES: u64 = 64;

/// Sets the options that the rules need. `is_set` tells whether the file has an option.
pub(super) fn pick(scenario: &mut Scenario, is_set: &dyn Fn(&str) -> bool) -> Option<Picked> {
    let rules = || scenario.rules.iter().map(|drawn| &drawn.rule);
    let must_fire = !scenario.expect.may_idle && scenario.expect.outcome == Outcome::Pass;
    let has_size = is_set("fill_chunk_rows") || is_set("fill_chunk_bytes");
    if has_size || !must_fire || !rules().any(|rule| matches!(rule.on, Trigger::Fill(_))) {
        return None;
    }

    let estimate = Estimate::of(scenario);
    let is_later = |rule: &Rule| matches!(&rule.on, Trigger::Fill(place) if place.progress.round() > Some(1));
    let fill_live_rows = (!is_set("fill_live_rows") && rules().any(is_later)).then_some(1);
    let of_size = |fill_chunk_rows: u64| Batches { fill_chunk_rows, fill_live_rows };
    let suited = rules().filter_map(|rule| estimate.batch_for(rule)).min().map(of_size);
    let former = rules().filter_map(|rule| estimate.former_batch_for(rule)).min().map(of_size);

    scenario.former_batches = if former == suited { None } else { former };
    suited.map(|batches| batches.apply(scenario))
}

/// The picked options of the fills.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Batches {
    pub fill_chunk_rows: u64,
    fill_live_rows: Option<u64>,
}

impl Batches {
    fn apply(self, scenario: &mut Scenario) -> Picked {
        let options = &mut scenario.cluster.options;
        options.fill_chunk_rows = self.fill_chunk_rows;
        options.fill_live_rows = self.fill_live_rows.unwrap_or(options.fill_live_rows);
        Picked::Batches(self)
    }
}

impl Scenario {
    /// Whether earlier releases picked another size for it, or for one of its cells.
    pub(crate) fn has_former_batches(&self) -> bool {
        self.seeds_of_cells().any(|seed| self.of_seed(seed).0.former_batches.is_some())
    }

    /// Gives that size to the cell of `seed`, which is one of [`Scenario::seeds_of_cells`].
    pub(crate) fn use_former_batches(&mut self, seed: u64) {
        if let Some((_, cell)) = self.cells.get_mut(seed as usize) {
            cell.use_former_batches(0);
            self.picked = self.cells.iter().flat_map(|(_, cell)| cell.picked.clone()).collect();
        } else if let Some(former) = self.former_batches {
            let picked = former.apply(self);
            self.picked.retain(|other| !matches!(other, Picked::Batches(_)));
            self.picked.insert(picked);
        }
    }
}

/// A warning for each large table that is read in tiny batches, because a rule watches a small one.
pub(super) fn warnings(scenario: &Scenario) -> Vec<String> {
    if !scenario.picked.iter().any(|picked| matches!(picked, Picked::Batches(_))) {
        return Vec::new();
    }
    let (estimate, rows) = (Estimate::of(scenario), scenario.cluster.options.fill_chunk_rows);
    let mut warnings = Vec::new();
    for rule in scenario.rules.iter().map(|drawn| &drawn.rule) {
        let Trigger::Fill(place) = &rule.on else { continue };
        let Some((sources, _)) = estimate.fills.get(&place.fill) else { continue };
        let Some((small, watched)) = Estimate::watched(rule, sources) else { continue };
        for (large, size) in sources.iter().filter(|(_, size)| size.rows > DERIVED.saturating_mul(watched.rows)) {
            if size.rows / rows > UNWATCHED_BATCHES_MAX {
                warnings.push(format!(
                    "with the picked fill_chunk_rows = {rows}, {} reads {large} in about {} batches, which is slow; the \
                     rule on line {} watches {small}, and `region = \"{large}/0\"` would watch the larger table",
                    place.fill,
                    size.rows / rows,
                    rule.line
                ));
            }
        }
    }
    warnings
}

/// An estimate of the rows that the steps put into tables.
pub(crate) fn table_rows(scenario: &Scenario) -> u64 {
    let tables = Estimate::of(scenario).relations.into_values().filter(|size| !size.is_view);
    tables.map(|size| size.rows).fold(0, u64::saturating_add)
}

/// Options that the simulator has set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Picked {
    /// By [`pick`].
    Batches(Batches),
    /// By [`storage_size::pick`].
    Storage { factor: u64 },
}

impl fmt::Display for Picked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Picked::Batches(Batches { fill_chunk_rows, fill_live_rows }) => {
                write!(f, "the simulator picked fill_chunk_rows = {fill_chunk_rows}")?;
                if let Some(rows) = fill_live_rows {
                    write!(f, " and fill_live_rows = {rows}")?;
                }
                f.write_str(", so that each `progress` rule can interrupt its fill")
            }
            Picked::Storage { factor } => {
                write!(
                    f,
                    "for so many rows, the simulator picked {factor} times the default {}",
                    storage_size::OPTIONS.join(", ")
                )
            }
        }
    }
}

struct Estimate<'a> {
    scenario: &'a Scenario,
    /// By name, in lower case.
    relations: BTreeMap<String, Size>,
    /// By view or index: its sources, and the most rows of a batch.
    fills: BTreeMap<String, (Sources, u64)>,
}

type Sources = Vec<(String, Size)>;

#[derive(Clone, Copy, Default)]
struct Size {
    rows: u64,
    bytes: u64,
    regions: u64,
    is_view: bool,
}

impl Estimate<'_> {
    fn of(scenario: &Scenario) -> Estimate<'_> {
        let mut estimate = Estimate { scenario, relations: BTreeMap::new(), fills: BTreeMap::new() };
        estimate.follow(&scenario.steps);
        estimate
    }

    /// A repeated step counts once, because it usually writes the same keys again.
    fn follow(&mut self, steps: &[Step]) {
        for step in all_steps(steps) {
            match &step.action {
                Action::Sql(step) => parse_on_storage(&step.sql).into_iter().for_each(|parsed| self.statement(parsed)),
                Action::Load(load) => {
                    let (rows, bytes) = data::size(&self.scenario.directory, load).unwrap_or_default();
                    self.add(&load.table, rows, bytes);
                }
                _ => {}
            }
        }
    }

    fn statement(&mut self, statement: Statement) {
        let sources = self.sizes(&statement.relations());
        let options = &self.scenario.cluster.options;
        match statement {
            Statement::CreateTable(table) => {
                let regions = regions(&table.partition, &table.options);
                self.relations.insert(table.name.to_lowercase(), Size { regions, ..Size::default() });
            }
            Statement::Insert(insert) => {
                let rows = match &insert.source {
                    Source::Values(values) => values.rows() as u64,
                    Source::Query(query) => {
                        let mut series = Series(sources.iter().map(|(_, size)| size.rows).max().unwrap_or(1));
                        let _ = Statement::Query(query.clone()).visit(&mut series);
                        series.0
                    }
                };
                self.add(&insert.table, rows, rows.saturating_mul(ROW_BYTES));
            }
            Statement::CreateIndex { name, table, .. } => {
                let batch = options.fill_chunk_rows.min(options.write_batch_rows);
                self.fills.insert(name, (self.sizes(&[table]), batch));
            }
            Statement::ChangeCluster(engine::catalog::ClusterChange::ReplaceView { view, .. }) => {
                view.parse().into_iter().for_each(|view| self.statement(Statement::CreateView(Box::new(view))));
            }
            Statement::CreateView(view) => {
                let largest = sources.iter().map(|(_, size)| *size).max_by_key(|size| size.rows).unwrap_or_default();
                if number(&view.options, "fill_chunk_rows").is_none() {
                    let batch =
                        number(&view.options, "fill_rate_limit").unwrap_or(u64::MAX).min(options.fill_chunk_rows);
                    self.fills.insert(view.name.clone(), (sources, batch.max(1)));
                }
                let regions = regions(&view.partition, &view.options);
                self.relations.insert(view.name.to_lowercase(), Size { regions, is_view: true, ..largest });
            }
            _ => {}
        }
    }

    fn add(&mut self, table: &str, rows: u64, bytes: u64) {
        let size = self.relations.entry(table.to_lowercase()).or_default();
        size.rows = size.rows.saturating_add(rows);
        size.bytes = size.bytes.saturating_add(bytes);
    }

    fn sizes(&self, names: &[String]) -> Sources {
        names.iter().filter_map(|name| Some((name.clone(), *self.relations.get(&name.to_lowercase())?))).collect()
    }

    /// The source that decides the rule's batch size: the one that it watches, or the smallest of several.
    fn watched<'s>(rule: &Rule, sources: &'s Sources) -> Option<&'s (String, Size)> {
        let Trigger::Fill(place) = &rule.on else { return None };
        let named = match (&place.region, &rule.each) {
            (Some(Region::Of(table, _)), _) | (_, Some(Each::RegionOf(table))) => {
                sources.iter().find(|(name, _)| name == table)
            }
            (_, Some(_)) => None,
            (_, None) => sources.first(),
        };

        // The estimate knows neither a hidden stage, nor the rows that clients write.
        let has_rows = |(_, size): &&(String, Size)| size.rows > 0;
        named.filter(has_rows).or_else(|| sources.iter().filter(has_rows).min_by_key(|(_, size)| size.rows))
    }

    /// The batch size that the rule needs. None if it can fire without a change.
    fn batch_for(&self, rule: &Rule) -> Option<u64> {
        let Trigger::Fill(place) = &rule.on else { return None };
        let (sources, batch) = self.fills.get(&place.fill)?;
        self.batch_of(rule, Estimate::watched(rule, sources).map(|(_, size)| size), batch)
    }

    /// The same as earlier releases computed it.
    fn former_batch_for(&self, rule: &Rule) -> Option<u64> {
        let Trigger::Fill(place) = &rule.on else { return None };
        let (sources, batch) = self.fills.get(&place.fill)?;
        let smallest = sources.iter().map(|(_, size)| size).filter(|size| size.rows > 0).min_by_key(|size| size.rows);
        let for_all = self.batch_of(rule, smallest, batch)?;

        let watches_one = matches!(place.region, Some(Region::Of(..))) || rule.each.is_none();
        let is_slow =
            Estimate::watched(rule, sources).is_some_and(|(_, size)| size.rows / for_all > FORMER_BATCHES_MAX);
        if watches_one && is_slow { self.batch_for(rule) } else { Some(for_all) }
    }

    /// The same if the rule watches a source of `size`, whose batches have at most `batch` rows.
    fn batch_of(&self, rule: &Rule, size: Option<&Size>, batch: &u64) -> Option<u64> {
        let Trigger::Fill(place) = &rule.on else { return None };
        let options = &self.scenario.cluster.options;
        let is_limited = *batch < options.write_batch_rows;
        let writes = |kind: &WorkloadKind| {
            !matches!(kind, WorkloadKind::Check { .. } | WorkloadKind::Script { .. })
                || !kind.scripted_writes().is_empty()
        };
        let has_clients = self.scenario.workloads.iter().any(|one| writes(&one.kind));

        // An empty table gets its rows from clients or from a topic, and nothing tells how many.
        let Some(size) = size else {
            let is_inside = matches!(place.progress, Progress::Percent { percent: 1..100, .. } | Progress::Rows { .. });
            return (is_inside && !is_limited && (has_clients || self.scenario.cluster.kafka.is_some())).then_some(1);
        };
        let regions = size.regions.max(1);
        let rows = size.rows.div_ceil(regions);
        let wanted = match place.progress {
            Progress::Percent { percent: percent @ 1..100, .. } => rows.saturating_mul(percent).div_ceil(100),
            Progress::Rows { rows, .. } => rows,
            _ => return None,
        };
        let leaves_a_batch = wanted.div_ceil(*batch).saturating_mul(*batch) < rows;
        let has_several_pages = leaves_a_batch || size.bytes / regions > options.fill_chunk_bytes;
        let may_combine = *batch >= COMBINED_PAGE_ROWS && rows > *batch;
        if wanted >= rows || has_several_pages && !may_combine {
            return None;
        }

        let windows = if rule.at_once { WINDOWS_AFTER_A_DEATH } else { WINDOWS_AFTER_OTHERS };
        let fewer = if size.is_view || place.progress.round() > Some(1) { DERIVED } else { 1 };
        let most = (rows - wanted) / fewer / windows / options.fill_window.max(1);
        Some(1 << most.clamp(1, COMBINED_PAGE_ROWS - 1).ilog2())
    }
}

/// Multiplies a number of rows by the length of each `generate_series` or `range`.
struct Series(u64);

impl Visitor for Series {
    type Break = ();

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<()> {
        if let TableFactor::Table { args: Some(call), .. } = factor {
            let arguments: Vec<i64> = call
                .args
                .iter()
                .map_while(|one| match one {
                    FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => constant(expr),
                    _ => None,
                })
                .collect();
            self.0 = self.0.saturating_mul(match arguments[..] {
                [] => 1,
                [end] => end.unsigned_abs(),
                [from, to] => from.abs_diff(to).saturating_add(1),
                [from, to, step, ..] => (from.abs_diff(to) / step.unsigned_abs().max(1)).saturating_add(1),
            });
        }
        ControlFlow::Continue(())
    }
}

/// The value of arithmetic on whole numbers.
fn constant(expr: &Expr) -> Option<i64> {
    match expr {
        Expr::Nested(expr) | Expr::Cast { expr, .. } | Expr::UnaryOp { op: UnaryOperator::Plus, expr } => {
            constant(expr)
        }
        Expr::UnaryOp { op: UnaryOperator::Minus, expr } => constant(expr)?.checked_neg(),
        Expr::BinaryOp { left, op, right } => {
            let apply = match op {
                BinaryOperator::Plus => i64::checked_add,
                BinaryOperator::Minus => i64::checked_sub,
                BinaryOperator::Multiply => i64::checked_mul,
                BinaryOperator::Divide => i64::checked_div,
                BinaryOperator::Modulo => i64::checked_rem,
                _ => return None,
            };
            apply(constant(left)?, constant(right)?)
        }
        other => other.to_string().parse().ok(),
    }
}

fn regions(partition: &Option<Partition>, options: &[(String, String)]) -> u64 {
    partition.as_ref().map(|partition| partition.expressions.len() as u64).or(number(options, "regions")).unwrap_or(1)
}

fn number(options: &[(String, String)], name: &str) -> Option<u64> {
    options.iter().find(|(known, _)| known == name)?.1.parse().ok()
}
