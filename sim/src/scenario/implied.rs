//! What follows from a rule with `fill`: a wait for the end of that fill, and a snapshot of the view's rows. Pure.
//!
//! A fill gets neither if its last wait expects `view_failed`, `unique_violation` or `split_failed`, or if a later step or a
//! rule may drop or cancel it. Any `DROP .. CASCADE` counts, even that of an unrelated table.

use engine::error::Invalid;
use engine::sql::{JobVerb, Statement, WaitFor, quote_name};

use super::build::statement;
use super::period::Period;
use super::steps::all_steps;
use super::trigger::Trigger;
use super::{Action, Rule, Scenario, Step, Until, Wait};
use crate::outcome::line::Line;
use crate::statement::{Kind, job, kind, parse_on_storage};

/// A view, an index or a splitting table that a rule names, and that is left at the end.
struct Fill {
    name: String,
    /// The line of its first rule.
    line: u32,
    /// The table of an index.
    table: Option<String>,
    /// The kind of a fill without a table.
    kind: Option<Kind>,
    is_awaited: bool,
}

/// The steps that wait for the fills that no step waits for.
pub(super) fn waits(scenario: &Scenario) -> Vec<Step> {
    // The wait times out before the budget does, because its message tells how far the fill came.
    let timeout = Period::ms(scenario.budget.ms.div_ceil(2));
    let wait = |fill: Fill| {
        let what = match &fill.table {
            Some(table) => format!("INDEX {} ON {}", quote_name(&fill.name), quote_name(table)),
            None if fill.kind == Some(Kind::SplitTable) => format!("TABLE {}", quote_name(&fill.name)),
            None if fill.kind == Some(Kind::CreateSink) => format!("SINK {}", quote_name(&fill.name)),
            None => format!("MATERIALIZED VIEW {}", quote_name(&fill.name)),
        };
        let action = Action::Sql(statement(&format!("WAIT FOR {what} TIMEOUT '{timeout}'")));
        Step { line: Line::Wait { rule: fill.line }, action }
    };
    fills(scenario).into_iter().filter(|fill| !fill.is_awaited).map(wait).collect()
}

/// A query of each view. None if a script writes, because the rows may then depend on the seed.
pub(super) fn result(scenario: &Scenario) -> Vec<String> {
    if scenario.workloads.iter().any(|workload| !workload.kind.scripted_writes().is_empty()) {
        return Vec::new();
    }
    let views = fills(scenario).into_iter().filter(|fill| fill.table.is_none() && fill.kind != Some(Kind::SplitTable));
    views.map(|view| format!("SELECT * FROM {}", quote_name(&view.name))).collect()
}

/// The line of each rule whose fill may outlast the steps, and the name of that fill.
pub(super) fn unawaited(scenario: &Scenario) -> Vec<(u32, String)> {
    fills(scenario).into_iter().filter(|fill| !fill.is_awaited).map(|fill| (fill.line, fill.name)).collect()
}

/// Whether the rule fires in a fill, and may remove that fill or a table.
pub(crate) fn removes_a_fill(rule: &Rule) -> bool {
    let Trigger::Fill(place) = &rule.on else { return false };
    let drops_table = |sql: &str| matches!(parse_on_storage(sql), Some(Statement::DropTable { .. }));
    rule.statements().iter().any(|sql| may_remove(sql, &place.fill, None) || drops_table(sql))
}

fn fills(scenario: &Scenario) -> Vec<Fill> {
    let mut fills: Vec<Fill> = Vec::new();
    for rule in scenario.rules.iter().map(|drawn| &drawn.rule) {
        if let Trigger::Fill(place) = &rule.on
            && fills.iter().all(|fill| fill.name != place.fill)
        {
            fills.extend(follow(scenario, &place.fill, rule.line));
        }
    }
    fills
}

/// The fill after the last step. None if no step creates it, if it fails, or if a step or a rule may remove it.
fn follow(scenario: &Scenario, name: &str, line: u32) -> Option<Fill> {
    let (mut exists, mut table, mut is_awaited) = (false, None, false);
    let mut made_by = None;
    for step in all_steps(&scenario.steps) {
        let sql = match &step.action {
            Action::Sql(step) if step.error.is_none() => &step.sql,
            // The failed index or split is gone.
            Action::Sql(step)
                if [Invalid::UniqueViolation, Invalid::SplitFailed]
                    .iter()
                    .any(|error| step.error.as_deref() == Some(error.code())) =>
            {
                exists &= !parse_on_storage(&step.sql).is_some_and(|statement| awaits(&statement, name));
                continue;
            }
            Action::Wait(Wait { until: Until::Ready(ready), .. }) if ready == name => {
                is_awaited = true;
                continue;
            }
            _ => continue,
        };
        match parse_on_storage(sql) {
            Some(Statement::CreateView(view)) if view.name == name => {
                (exists, table, is_awaited) = (true, None, false);
                made_by = kind(sql);
            }
            Some(Statement::SplitTable { name: split, .. }) if split == name => {
                (exists, table, is_awaited, made_by) = (true, None, false, Some(Kind::SplitTable));
            }
            Some(Statement::CreateIndex { name: index, table: of, .. }) if index == name => {
                (exists, table, is_awaited) = (true, Some(of), kind(sql) == Some(Kind::AlterTable));
            }
            Some(Statement::RefillView { name: view } | Statement::RepartitionView { name: view, .. })
                if view == name =>
            {
                (exists, is_awaited) = (true, false);
            }
            Some(statement) if statement.replaced_view().is_some_and(|view| view == name) => {
                (exists, table, is_awaited) = (true, None, false);
            }
            Some(statement) if awaits(&statement, name) => is_awaited = true,
            _ => exists = exists && !may_remove(sql, name, table.as_deref()),
        }
    }

    for drawn in &scenario.rules {
        exists &= !drawn.rule.statements().iter().any(|sql| may_remove(sql, name, table.as_deref()));
    }
    (exists && !ends_failed(scenario, name)).then(|| Fill {
        name: name.to_string(),
        line,
        table,
        kind: made_by,
        is_awaited,
    })
}

/// Whether a wait expects the fill to fail, and only queries follow. Another step could heal the view.
fn ends_failed(scenario: &Scenario, fill: &str) -> bool {
    let is_query = |action: &Action| matches!(action, Action::Sql(step) if kind(&step.sql) == Some(Kind::Query));
    let last = all_steps(&scenario.steps).into_iter().map(|step| &step.action).rfind(|it| !is_query(it));
    let Some(Action::Sql(step)) = last else { return false };
    step.error.as_deref() == Some(Invalid::ViewFailed.code())
        && parse_on_storage(&step.sql).is_some_and(|it| awaits(&it, fill))
}

fn awaits(statement: &Statement, fill: &str) -> bool {
    matches!(statement, Statement::WaitFor { what: WaitFor::View(name) | WaitFor::Index { name, .. } | WaitFor::Table(name), .. } if name == fill)
}

/// Whether the statement may remove the view `fill`, or the index `fill` of `table`.
pub(super) fn may_remove(sql: &str, fill: &str, table: Option<&str>) -> bool {
    let mut is_other_job = false;
    let numbered = job::with_id(sql, |name| {
        is_other_job = name != fill;
        1
    });
    match parse_on_storage(&numbered) {
        Some(
            Statement::DropView { name, cascade, .. }
            | Statement::DropTable { name, cascade, .. }
            | Statement::DropSource { name, cascade, .. },
        ) => cascade || name == table.unwrap_or(fill),
        Some(Statement::DropIndex { name, .. }) => name == fill,
        Some(Statement::Job { verb: JobVerb::Cancel, .. }) => !is_other_job,
        _ => false,
    }
}
