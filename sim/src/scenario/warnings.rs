//! What `sim check` says about a well-formed scenario whose runs will probably not pass.
//!
//! It warns of a missing wait, of a script that can hold nothing, and of a load that would exceed `--wall` at 0.1 ms a row.

use std::collections::BTreeSet;

use super::batch_size::Source;
use super::ending::{self, Ending};
use super::order::{Conflict, Order};
use super::period::Period;
use super::progress::Progress;
use super::steps::all_steps;
use super::trigger::Trigger;
use super::{Action, DrawnRule, Scenario, Step, batch_size, implied, volume};
use crate::oracle::LIVENESS;
use crate::outcome::Outcome;
use crate::statement::{Kind, kind};

/// The rows that an optimized build loads, fills and checks in a millisecond of CPU.
const ROWS_PER_MS: u64 = 10;

/// The warnings for all cells. `shown` names the file, and `wall` is the real time that a run gets.
pub(crate) fn of(scenario: &Scenario, shown: &str, wall: Period) -> BTreeSet<String> {
    let mut cells = vec![scenario];
    cells.extend(scenario.cells.iter().map(|(_, cell)| cell));
    let of_limits = cells.iter().flat_map(|cell| of_environment(cell).into_iter().chain(of_sleeps(cell)));
    let mut warnings = BTreeSet::from_iter(of_limits.map(|text| format!("warning: {shown}: {text}")));

    let of_batches = cells.iter().filter(|cell| cell.cells.is_empty()).flat_map(|cell| batch_size::warnings(cell));
    warnings.extend(of_batches.map(|text| format!("warning: {shown}: {text}")));
    let of_rules = cells.iter().flat_map(|cell| of_order(cell).into_iter().chain(of_scripts(cell)));
    warnings.extend(of_rules.map(|(line, text)| format!("warning: {shown}:{line}: {text}")));

    cells.dedup_by(|one, other| one.steps == other.steps && one.workloads == other.workloads);
    for cell in cells {
        let rows = volume::table_rows(cell);
        if rows / ROWS_PER_MS > wall.ms {
            let seconds = (rows / ROWS_PER_MS).div_ceil(1_000);
            warnings.insert(format!(
                "warning: {shown}: about {rows} rows take about {seconds} s of CPU in each run, and --wall is {wall}; \
                 load fewer rows, or raise --wall"
            ));
        }
        for script in cell.workloads.iter().filter_map(|workload| workload.kind.script()) {
            warnings.extend(script.quoted_parameters().into_iter().map(|name| {
                format!(
                    "warning: {shown}: the parameter :{name} is not replaced inside a text; write 'text' || :{name}"
                )
            }));
        }
        if ends_at_once(cell) {
            warnings.extend(implied::unawaited(cell).into_iter().map(|(line, fill)| {
                format!(
                    "warning: {shown}:{line}: the steps may end before this rule fires; add the step \
                     `wait = {{ ready = \"{fill}\" }}`"
                )
            }));
        }
    }
    warnings
}

/// The line of each rule that cannot act in the order of the file, and why.
fn of_order(scenario: &Scenario) -> Vec<(u32, String)> {
    let rules = Vec::from_iter(scenario.rules.iter().map(|drawn| &drawn.rule));
    let warning = |Conflict { rule, overtaken, why }| {
        let line = rules[overtaken].line;
        (
            rules[rule].line,
            format!("this rule acts before the one on line {line}, against the order of the file: {why}"),
        )
    };
    Order::of(&scenario.steps, &rules).conflicts.into_iter().map(warning).collect()
}

/// The line of each script that cannot hold its fill, and the reason.
fn of_scripts(scenario: &Scenario) -> Vec<(u32, String)> {
    let mut warnings = Vec::new();
    for (index, DrawnRule { rule, .. }) in scenario.rules.iter().enumerate() {
        let Trigger::Fill(place) = &rule.on else { continue };
        let is_watched = |source: &&Source| source.watches.iter().any(|watch| watch.rule == index);
        let is_at_the_end = match place.progress {
            Progress::Percent { percent: 100, .. } | Progress::EndOfRound(_) | Progress::GoingLive => true,
            Progress::Rows { rows, round: 1 } => scenario.sources.iter().filter(is_watched).any(|one| one.rows == rows),
            _ => false,
        };
        if rule.is_script() && (is_at_the_end || scenario.fires_at_the_last_batch(rule)) {
            let text = format!(
                "no batch follows {} in its round, so {} may become ready while this script runs. Choose an earlier \
                 `progress` to hold the fill",
                place.progress, place.fill
            );
            warnings.push((rule.line, text));
        } else if rule.is_script() && !rule.is_exact() {
            let text = format!("with `race` or `after`, {} does not wait at its row for this script", place.fill);
            warnings.push((rule.line, text));
        }
    }
    warnings
}

fn of_sleeps(scenario: &Scenario) -> Option<String> {
    let Scenario { budget, expect, steps, .. } = scenario;
    let may_time_out = expect.outcome != Outcome::Pass || expect.exempt.iter().any(|it| it.oracle == LIVENESS);
    let slept = Period::ms(sleep_ms(steps));
    (slept.ms >= budget.ms && !may_time_out)
        .then(|| format!("the steps sleep for {slept}, and the run may take only {budget}; raise `budget`"))
}

/// The sum of the sleeps. The budget ends where the ending begins.
fn sleep_ms(steps: &[Step]) -> u64 {
    let of_step = |step: &Step| match &step.action {
        Action::Ending(_) => None,
        Action::Sleep(time) => Some(time.ms),
        Action::Repeat { times, steps } => Some(sleep_ms(steps).saturating_mul(u64::from(*times))),
        _ => Some(0),
    };
    steps.iter().map_while(of_step).fold(0, u64::saturating_add)
}

fn of_environment(scenario: &Scenario) -> Vec<String> {
    let cluster = &scenario.cluster;
    let mut warnings = Vec::from_iter(cluster.environment.keys().filter_map(|key| cluster.why_unreached(key)));
    if ending::of(&scenario.steps).into_iter().any(Ending::demands_progress) {
        warnings.extend(cluster.excess().map(|(_, text)| text));
    }
    warnings
}

/// Whether the rules must fire, and nothing keeps the run going after its last fill has started.
fn ends_at_once(scenario: &Scenario) -> bool {
    let kind_of = |step: &Step| if let Action::Sql(one) = &step.action { kind(&one.sql) } else { None };
    let starts_fill = |step: &Step| {
        matches!(
            kind_of(step),
            Some(Kind::CreateView | Kind::CreateIndex | Kind::CreateSink | Kind::Refill | Kind::SplitTable)
        )
    };
    let waits = |step: &Step| {
        matches!(step.action, Action::Wait(_) | Action::Sleep(_) | Action::Join(_) | Action::Ending(_))
            || kind_of(step).is_some_and(Kind::is_wait)
    };
    let mut last_steps = all_steps(&scenario.steps).into_iter().rev().take_while(|step| !starts_fill(step));
    !scenario.expect.may_idle && scenario.workloads.is_empty() && !last_steps.any(waits)
}
