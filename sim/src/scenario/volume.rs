//! Bounds the rows that a scenario's steps write, to foresee what a run costs. Pure, but for the sizes of files.
//!
//! It reads only the text, so filters and repeated keys make it too high.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, FunctionArg, FunctionArgExpr, TableFactor, UnaryOperator, Visitor,
};
use engine::sql::{Source, Statement};

use super::{Action, Scenario, data};
use crate::statement::parse_on_storage;

/// The rows that the steps put into tables. A repeated step counts once, because it usually writes the same keys again.
pub(crate) fn table_rows(scenario: &Scenario) -> u64 {
    // By name, in lower case. A view is taken to be as large as its largest feeder.
    let (mut tables, mut views) = (BTreeMap::<String, u64>::new(), BTreeMap::<String, u64>::new());
    for step in scenario.listed_steps() {
        let (table, rows) = match &step.action {
            Action::Load(load) => (load.table.clone(), data::rows(&scenario.directory, load).unwrap_or(0)),
            Action::Sql(step) => {
                let Some(statement) = parse_on_storage(&step.sql) else { continue };
                let names = statement.relations().into_iter().map(|name| name.to_lowercase());
                let read = names.filter_map(|name| tables.get(&name).or(views.get(&name)).copied()).max();
                match statement {
                    Statement::CreateTable(table) => {
                        tables.insert(table.name.to_lowercase(), 0);
                        continue;
                    }
                    Statement::CreateView(view) => {
                        views.insert(view.name.to_lowercase(), read.unwrap_or(0));
                        continue;
                    }
                    Statement::Insert(insert) => (insert.table.clone(), inserted(&insert.source, read.unwrap_or(1))),
                    _ => continue,
                }
            }
            _ => continue,
        };
        let sum = tables.entry(table.to_lowercase()).or_default();
        *sum = sum.saturating_add(rows);
    }
    tables.into_values().fold(0, u64::saturating_add)
}

/// The rows of an INSERT whose largest table has `read` rows.
fn inserted(source: &Source, read: u64) -> u64 {
    match source {
        Source::Values(values) => values.rows() as u64,
        Source::Query(query) => {
            let mut series = Series(read);
            let _ = Statement::Query(query.clone()).visit(&mut series);
            series.0
        }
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
