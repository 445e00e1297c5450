//! Estimates the rows of a scenario's tables from its statements and files. Pure, but for the sizes of files.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, FunctionArg, FunctionArgExpr, TableFactor, UnaryOperator, Visitor,
};
use engine::sql::{Partition, Source, Statement};

use crate::scenario::model::{Action, Rule, Scenario, Step};
use crate::scenario::steps::all_steps;
use crate::scenario::target::Region;
use crate::scenario::trigger::Trigger;
use crate::scenario::{Each, data};
use crate::statement::{Kind, kind, parse_on_storage};

/// The assumed size of a row that no file holds.
const ROW_BYTES: u64 = 64;

pub(super) struct Estimate<'a> {
    pub scenario: &'a Scenario,
    /// By name, in lower case.
    pub relations: BTreeMap<String, Size>,
    /// By view or index: its sources, and a limit on the rows of a batch that holds whatever `fill_chunk_rows` is.
    pub fills: BTreeMap<String, (Sources, u64)>,
}

pub(super) type Sources = Vec<(String, Size)>;

#[derive(Clone, Copy, Default)]
pub(super) struct Size {
    pub rows: u64,
    pub bytes: u64,
    pub regions: u64,
    pub is_view: bool,
    /// A region may have far fewer rows: it belongs to a view, has a range of its own, or has lost rows.
    pub may_be_fewer: bool,
}

impl Size {
    pub fn rows_of_a_region(&self) -> u64 {
        self.rows.div_ceil(self.regions.max(1))
    }
}

impl Estimate<'_> {
    pub fn of(scenario: &Scenario) -> Estimate<'_> {
        let mut estimate = Estimate { scenario, relations: BTreeMap::new(), fills: BTreeMap::new() };
        estimate.follow(&scenario.steps);
        estimate
    }

    /// A repeated step counts once, because it usually writes the same keys again.
    fn follow(&mut self, steps: &[Step]) {
        for step in all_steps(steps) {
            match &step.action {
                Action::Sql(step) if matches!(kind(&step.sql), Some(Kind::Delete | Kind::Truncate)) => {
                    self.relations.values_mut().for_each(|size| size.may_be_fewer = true);
                }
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
                let (regions, may_be_fewer) = (regions(&table.partition, &table.options), table.partition.is_some());
                self.relations.insert(table.name.to_lowercase(), Size { regions, may_be_fewer, ..Size::default() });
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
                self.fills.insert(name, (self.sizes(&[table]), options.write_batch_rows));
            }
            Statement::ChangeCluster(engine::catalog::ClusterChange::ReplaceView { view, .. }) => {
                view.parse().into_iter().for_each(|view| self.statement(Statement::CreateView(Box::new(view))));
            }
            Statement::CreateView(view) => {
                let largest = sources.iter().map(|(_, size)| *size).max_by_key(|size| size.rows).unwrap_or_default();
                if number(&view.options, "fill_chunk_rows").is_none() {
                    let most = number(&view.options, "fill_rate_limit").unwrap_or(u64::MAX);
                    self.fills.insert(view.name.clone(), (sources, most.max(1)));
                }
                let regions = regions(&view.partition, &view.options);
                self.relations
                    .insert(view.name.to_lowercase(), Size { regions, is_view: true, may_be_fewer: true, ..largest });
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
    pub fn watched<'s>(rule: &Rule, sources: &'s Sources) -> Option<&'s (String, Size)> {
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
