//! The one deadline of every wait whose time no user has chosen. Pure.
//!
//! The [check of stalls](crate::oracle::stalls) bounds each step of the work. A total time would have to predict
//! how much work remains, so the deadline is flat: it only ends a run whose work goes on for ever.

use std::collections::BTreeSet;

use engine::sql;

use super::{Leeway, Plan};
use crate::outcome::line::Line;
use crate::scenario::answer::{DEADLINE as TIMED_OUT, PARTIAL, UNKNOWN_OUTCOME};
use crate::scenario::clients::{Clients, STEPS, settings};
use crate::scenario::period::Period;
use crate::scenario::{Action, Scenario, Step, Unknown};
use crate::statement::{parse_on_storage, without_timeout};

/// The virtual time that one step, one wait of an ending, or convergence may take.
pub(crate) const DEADLINE: Period = Period::ms(1_800_000);

/// The `budget` of a run that nobody wrote. A single wait meets its deadline first, and names its cause.
pub(crate) const FLAT_BUDGET: Period = Period::ms(2 * DEADLINE.ms);

/// The timeout of a `wait` that sets none.
const USUAL_WAIT: Period = Period::ms(60_000);

impl Step {
    /// Whether it may take until the deadline.
    pub(crate) fn has_deadline(&self) -> bool {
        let is_deadline =
            |within: Option<Period>, unknown| within.map_or(unknown == Unknown::Retry, |time| time == DEADLINE);
        match &self.action {
            Action::Wait(wait) => wait.within == DEADLINE,
            Action::Sql(one) => is_deadline(one.within, one.unknown) && !has_timeout_clause(&one.sql),
            Action::Load(load) => is_deadline(load.within, load.unknown),
            _ => false,
        }
    }
}

impl Plan {
    /// Replaces a budget that no user has chosen.
    pub(crate) fn flatten_budget(&mut self) {
        self.budget = self.budget.max(FLAT_BUDGET);
        self.has_flat_budget = true;
    }

    /// Gives the deadline to each step of a relaxed plan that must end, unless the `written` plan sets its timeout.
    ///
    /// A value that equals its default counts as not set.
    pub(super) fn flatten_timeouts(&mut self, written: &Plan) {
        // A step that a correct engine may never finish would use up the deadline, only to be forgiven.
        if Leeway(self).has_fragile_steps() {
            return;
        }
        let has_own_budget = written.budget != Scenario::USUAL_BUDGET;
        let keeps_timeout = |step: &&Step| match step.line {
            _ if Leeway(self).may_not_end(step.id()) => true,
            Line::Wait { .. } => has_own_budget,
            _ => sets_timeout(step, &written.cluster.clients),
        };
        let kept = BTreeSet::from_iter(written.listed_steps().into_iter().filter(keeps_timeout).map(Step::id));

        self.give_deadline(&|line| !kept.contains(&line));
        if !has_own_budget {
            self.flatten_budget();
        }
    }

    /// Gives the deadline to the steps of these lines, except those that expect a timeout.
    pub(super) fn give_deadline(&mut self, is_meant: &dyn Fn(u32) -> bool) {
        self.each_listed_step(&mut |step| match (is_meant(step.id()), &mut step.action) {
            (true, Action::Wait(wait)) => wait.within = DEADLINE,
            (true, Action::Load(load)) if load.unknown != Unknown::Ignore => load.within = Some(DEADLINE),
            (true, Action::Sql(one))
                if one.unknown != Unknown::Ignore && !one.accepts(&[TIMED_OUT, UNKNOWN_OUTCOME, PARTIAL]) =>
            {
                if has_timeout_clause(&one.sql) {
                    one.sql = without_timeout(&one.sql).to_string();
                }
                one.within = Some(DEADLINE);
            }
            _ => {}
        });
    }
}

fn has_timeout_clause(sql: &str) -> bool {
    matches!(parse_on_storage(sql), Some(sql::Statement::WaitFor { timeout: Some(_), .. }))
}

fn sets_timeout(step: &Step, clients: &Clients) -> bool {
    let of_client = |client: &Option<String>| settings(clients, client.as_deref().unwrap_or(STEPS))?.within;
    match &step.action {
        Action::Wait(wait) => wait.within != USUAL_WAIT,
        Action::Sql(one) => one.within.or(of_client(&one.client)).is_some() || has_timeout_clause(&one.sql),
        Action::Load(load) => load.within.or(of_client(&load.client)).is_some(),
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

    fn plan(more: &str) -> Plan {
        let scenario = Scenario::parse(&format!("{STEPS}{more}"), "x.toml", "x", Path::new("."));
        Plan::resolve(&scenario.unwrap_or_else(|err| panic!("{err}")), 1)
    }

    /// Whether the budget is flat, and the lines of the steps that have the deadline.
    fn flat(plan: &Plan) -> (bool, Vec<u32>) {
        (plan.has_flat_budget, plan.steps.iter().filter(|step| step.has_deadline()).map(Step::id).collect())
    }

    #[test]
    fn a_written_timeout_and_a_step_that_may_never_end_keep_their_time() {
        for (more, budget, lines) in [
            ("", true, vec![3, 4, 5, 6]),
            ("budget = '3m'", false, vec![3, 4, 5, 6]),
            ("cluster.clients.steps.within = '5s'", true, vec![6]),
            ("cluster.disks.capacity = 1600000", false, vec![]),
        ] {
            for change in [Plan::loosen, Plan::relax] {
                let mut plan = plan(more);
                change(&mut plan);
                assert_eq!(flat(&plan), (budget, lines.clone()), "{more}");
                assert_eq!(Plan::read(&plan.to_toml().unwrap(), "plan.toml").ok(), Some(plan));
            }
        }
    }

    #[test]
    fn the_overtime_of_a_stored_plan_becomes_the_deadline() {
        let text = plan("").to_toml().unwrap();
        let read = Plan::read(&format!("{text}\n[slack]\nbudget = true\nsteps = [7, 9]\n"), "plan.toml").unwrap();
        assert_eq!((read.allows_slow, flat(&read)), (true, (true, vec![7, 9])));
    }
}
