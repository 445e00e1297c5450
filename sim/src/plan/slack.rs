//! Which timeouts of a plan get overtime under `--allow slow`. Pure.
//!
//! The simulator's own [bounds](crate::oracle::bounds) always do. Those of the scenario do only if no user wrote them.

use std::collections::BTreeSet;
use std::time::Duration;

use engine::sql;
use serde::{Deserialize, Serialize};

use super::{Leeway, Plan};
use crate::outcome::line::Line;
use crate::scenario::answer::{DEADLINE, PARTIAL, UNKNOWN_OUTCOME};
use crate::scenario::clients::{Clients, STEPS, settings};
use crate::scenario::period::Period;
use crate::scenario::steps::all_steps;
use crate::scenario::{Action, Scenario, Statement, Step, Unknown};
use crate::statement::{Kind, kind, parse_on_storage};

/// The timeout of a `wait` that sets none.
const USUAL_WAIT: Period = Period::ms(60_000);

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Slack {
    /// The budget gets overtime, and so does the work budget that follows from it.
    pub budget: bool,
    /// The lines of the steps that get overtime.
    pub steps: BTreeSet<u32>,
}

impl Slack {
    /// For the plan of a generated scenario. No user wrote any of its timeouts.
    pub(crate) fn of_generated(plan: &Plan) -> Slack {
        let steps = all_steps(&plan.steps).into_iter().filter(|step| can_be_repeated(step));
        Slack { budget: true, steps: steps.map(Step::id).collect() }
    }

    /// For a variation of a `written` scenario. A value that equals its default counts as not written.
    pub(crate) fn of_varied(plan: &Plan, written: &Scenario) -> Slack {
        // A step that a correct engine may never finish would use up its overtime, only to be passed over.
        if Leeway(plan).has_fragile_steps() {
            return Slack::default();
        }

        let budget = written.budget == Scenario::USUAL_BUDGET;
        let is_written = |step: &&Step| match step.line {
            Line::Wait { .. } => !budget,
            _ => sets_timeout(step, &written.cluster.clients),
        };
        let bounded = BTreeSet::from_iter(all_steps(&written.steps).into_iter().filter(is_written).map(Step::id));

        let mut steps = Slack::of_generated(plan).steps;
        steps.retain(|line| !bounded.contains(line) && !Leeway(plan).may_not_end(*line));
        Slack { budget, steps }
    }

    /// For the same steps in another file. `lines` has the old and the new line of each.
    pub(crate) fn renumbered(&self, lines: impl Iterator<Item = (u32, u32)>) -> Slack {
        let steps = lines.filter(|(old, _)| self.steps.contains(old)).map(|(_, new)| new);
        Slack { budget: self.budget, steps: steps.collect() }
    }

    /// Several steps may share a line.
    pub(crate) fn covers(&self, step: &Step) -> bool {
        self.steps.contains(&step.id()) && can_be_repeated(step)
    }
}

/// The `TIMEOUT` of a `WAIT FOR`.
pub(crate) fn timeout_of(statement: &Statement) -> Option<Duration> {
    match parse_on_storage(&statement.sql)? {
        sql::Statement::WaitFor { timeout, .. } => timeout,
        _ => None,
    }
}

/// Whether the step changes no row, and fails at its timeout.
fn can_be_repeated(step: &Step) -> bool {
    match &step.action {
        Action::Wait(_) => true,
        Action::Sql(one) => {
            let may_time_out = one.unknown == Unknown::Ignore || one.accepts(&[DEADLINE, UNKNOWN_OUTCOME, PARTIAL]);
            let only_reads = |kind: Kind| kind.is_wait() || matches!(kind, Kind::Query | Kind::Flush);
            !may_time_out && kind(&one.sql).is_some_and(only_reads)
        }
        _ => false,
    }
}

fn sets_timeout(step: &Step, clients: &Clients) -> bool {
    match &step.action {
        Action::Wait(wait) => wait.within != USUAL_WAIT,
        Action::Sql(one) => {
            let of_client = settings(clients, one.client.as_deref().unwrap_or(STEPS)).and_then(|client| client.within);
            one.within.is_some() || of_client.is_some() || timeout_of(one).is_some()
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    /// The steps are on the lines 3 to 10.
    const STEPS: &str = r#"# Goal.
step = [
    { sql = "CREATE TABLE t (k INT PRIMARY KEY)" },
    { sql = "CREATE MATERIALIZED VIEW v AS SELECT k FROM t" },
    { sql = "WAIT FOR MATERIALIZED VIEW v" },
    { wait.ready = "v" },
    { sql = "WAIT FOR MATERIALIZED VIEW v TIMEOUT '5s'" },
    { sql = "WAIT FOR MATERIALIZED VIEW v", within = "5s" },
    { wait = { ready = "v", within = "5s" } },
    { wait.event = "SnapshotInstalled" },
]
"#;

    #[test]
    fn a_written_bound_and_a_step_that_may_never_end_get_no_overtime() {
        let cases = [
            ("", true, vec![5, 6]),
            ("budget = '3m'", false, vec![5, 6]),
            ("cluster.clients.steps.within = '5s'", true, vec![6]),
        ];
        for (more, budget, lines) in cases {
            let scenario = Scenario::parse(&format!("{STEPS}{more}"), "x.toml", "x", Path::new("."));
            let scenario = scenario.unwrap_or_else(|err| panic!("{err}"));
            let mut plan = Plan::resolve(&scenario, 1);
            assert_eq!(Slack::of_generated(&plan), Slack { budget: true, steps: (5..=10).collect() });

            plan.loosen();
            plan.slack = Some(Slack::of_varied(&plan, &scenario));
            assert_eq!(plan.slack, Some(Slack { budget, steps: BTreeSet::from_iter(lines) }));
            assert_eq!(Plan::read(&plan.to_toml().unwrap(), "plan.toml").ok(), Some(plan));
        }
    }
}
