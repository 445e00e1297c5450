//! What a written scenario can still demand when it gets a fault that its author did not plan. Pure.
//!
//! Such a fault legally delays statements, loses their answers, moves leaders and changes how often events occur.
//! [`Plan::relax`] removes the expectations that depend on that. [`Leeway`](super::Leeway) forgives the steps that remain.
//! Neither weakens an oracle.
//!
//! | In the scenario | With `--vary` | With an added fault |
//! |---|---|---|
//! | A timeout or `budget` that is set | 3 more minutes for a step, and 10 for the run | The same |
//! | Other timeouts | The [deadline](super::deadline), or 3 more minutes if the step may never end | The same |
//! | `happened` | Only reported | Not checked |
//! | `rows`, `returns`, `check` | Compared, unless timing may change the rows | Not compared |
//! | The same in a script at a breakpoint | Also compared if they read `sys.fills`, or follow a sleep or a fault. Not compared if the fill stands at another row than as written. | Not compared |
//! | `holds` | Checked, unless timing may change the rows | The same |
//! | The result snapshot | Compared, unless timing may change the rows | Compared only by `sim upgrade` |
//! | Other snapshots | Not compared | Not compared |
//! | A step that depends on timing, such as one that expects an error | If it fails, the run reports that and continues. | If it fails in a hunt or an exploration, the run is counted as *inconclusive*, and passes. |

use std::collections::BTreeSet;

use engine::sql;

use crate::outcome::Outcome;
use crate::outcome::account::Account;
use crate::plan::deadline::DEADLINE as DEADLINE_OF_A_WAIT;
use crate::plan::{Origin, Plan};
use crate::scenario::answer::{DEADLINE, PARTIAL, UNKNOWN_OUTCOME};
use crate::scenario::clients::{STEPS, of_checks};
use crate::scenario::fault::Profile;
use crate::scenario::fault::properties::Loss;
use crate::scenario::happened::Happened;
use crate::scenario::period::Period;
use crate::scenario::steps::{all_steps, each_step};
use crate::scenario::{Action, Scenario, Statement, Step, Unknown, Until, overlap};
use crate::statement::{Kind, facts, kind, parse_on_storage, without_timeout};

/// The time that a step without `within` has, unless it retries.
const USUAL_MS: u64 = 60_000;
/// The time that each step gets in addition. It covers many elections and retries.
const STEP_EXTRA_MS: u64 = 180_000;
/// The time of a relaxed step that may never end.
pub(crate) const FRAGILE_STEP: Period = Period::ms(USUAL_MS + STEP_EXTRA_MS);
/// The system tables that show how far a fill is.
const FILL_TABLES: &[&str] = &["sys.fills", "sys.fill_regions", "sys.fill_positions"];
/// The time that the run gets in addition.
const RUN_EXTRA_MS: u64 = 600_000;

impl Plan {
    /// Whether the plan destroys durable data. The replicas may just be able to repair that, but not after one more fault.
    pub(crate) fn damages_disks(&self) -> bool {
        self.all_faults().any(|fault| fault.properties().destroys == Loss::Durable)
    }

    /// Whether a full disk may refuse a statement.
    pub(crate) fn lacks_room(&self) -> bool {
        self.cluster.disks.capacity.is_some() || self.all_faults().any(|fault| fault.properties().refuses_statements)
    }

    /// Whether a correct engine survives the plan with one more fault.
    pub(crate) fn takes_faults(&self) -> bool {
        // The steps that open closed replicas allow no fault before them.
        !self.closes_replicas()
            && self.expect.outcome == Outcome::Pass
            && self.expect.exempt.is_empty()
            && self.profile != Profile::Unbounded
            && !self.damages_disks()
    }

    pub(crate) fn closes_replicas(&self) -> bool {
        self.steps.iter().chain(self.scripted_steps()).any(|step| overlap::intrusion_of(&step.action) == Some("close"))
    }

    /// Whether a step of the plan starts a fill.
    pub fn has_fill(&self) -> bool {
        statements(all_steps(&self.steps))
            .iter()
            .any(|one| matches!(kind(&one.sql), Some(Kind::CreateView | Kind::CreateIndex | Kind::CreateSink)))
    }

    /// Makes the steps patient, and removes the claims that another fault may legally break.
    pub(crate) fn relax(&mut self) {
        let written = self.clone();
        relax_and_tell(self);
        self.origin = Origin::Disturbed;
        self.flatten_timeouts(&written);
        self.note_dropped(&written.demands());
    }

    pub(super) fn note_dropped(&mut self, before: &Account) {
        let after = self.demands();
        self.dropped.extend(before.iter().map(|(demand, _)| demand.clone()).filter(|demand| !after.has(demand)));
    }
}

/// A sentence for each check that [`relax`] drops from the scenario, in any cell.
pub(crate) fn dropped_checks(scenario: &Scenario) -> BTreeSet<String> {
    let cells = scenario.seeds_of_cells();
    let dropped = cells.flat_map(|seed| relax_and_tell(&mut Plan::resolve(scenario, seed)));
    dropped.map(|check| format!("{}: not checked: {check}", scenario.name)).collect()
}

/// Returns the dropped checks, each with its reason.
pub(super) fn relax_and_tell(plan: &mut Plan) -> Vec<String> {
    let clients = &plan.cluster.clients;
    // A retry needs a request id and a free choice of the node. PostgreSQL's protocol has neither.
    let can_retry = |one: &Statement| {
        one.node.is_none() && clients.get(one.client.as_deref().unwrap_or(STEPS)).is_none_or(|it| it.protocol.is_none())
    };
    let is_open = |one: &Statement| !can_retry(one) || one.accepts(&[UNKNOWN_OUTCOME, PARTIAL]);
    let sent = statements(plan.listed_steps());
    let loses_answers = sent.iter().any(|one| is_open(one) && one.unknown != Unknown::Ignore);
    let has_ttl = sent.iter().any(|one| sets_ttl(&one.sql));

    let mut dropped = Vec::new();
    plan.expect.holds.retain(|held| {
        let reason = match () {
            () if loses_answers => "a fault may decide whether a step is applied",
            () if has_ttl => "rows may expire during a fault",
            () if depends_on_timing(&held.sql) => "it depends on the time or on the state of the cluster",
            () => return true,
        };
        dropped.push(format!("the `holds` query {:?} (line {}), because {reason}", held.sql, held.line));
        false
    });
    let lines = Vec::from_iter(
        plan.listed_steps().into_iter().filter(|step| expects_rows(step)).map(|step| step.line.to_string()),
    );
    if !lines.is_empty() {
        dropped.push(format!(
            "the rows that steps expect ({}), because a fault may change them; the oracles still apply",
            lines.join(", ")
        ));
    }
    if !plan.expect.happened.is_empty() {
        dropped.push("the claims of `happened`, because a fault changes what happens".to_string());
    }

    // Without such a claim, a view that fails is a finding.
    let failures = plan.expect.happened.iter().filter(|claim| claim.is_about(&["ViewFailed", "LegFailed"]));
    plan.expect.happened = failures.filter_map(without_count).collect();
    plan.expect.may_idle = true;
    plan.budget.ms = plan.budget.ms.saturating_add(RUN_EXTRA_MS);
    let checker = of_checks(&plan.steps);
    each_step(&mut plan.steps, &mut |step| relax_step(step, Some(checker), &can_retry));
    for rule in &mut plan.rules {
        each_step(rule.script_mut(), &mut |step| relax_step(step, None, &can_retry));
    }
    dropped
}

pub(super) fn sets_ttl(sql: &str) -> bool {
    kind(sql).is_some_and(Kind::is_definition) && facts(sql).is_some_and(|facts| facts.sets_ttl)
}

fn expects_rows(step: &Step) -> bool {
    match &step.action {
        Action::Sql(one) => one.answers().iter().any(|answer| answer.rows.is_some() || answer.returns.is_some()),
        other => matches!(other, Action::Check(_)),
    }
}

/// Without a `checker`, a `check` has the client of the other steps.
fn relax_step(step: &mut Step, checker: Option<&str>, can_retry: &impl Fn(&Statement) -> bool) {
    match &mut step.action {
        Action::Sql(statement) => relax_statement(statement, can_retry),
        Action::Load(load) if load.unknown != Unknown::Ignore => {
            (load.within, load.unknown) = (extended(load.within, load.unknown), Unknown::Retry);
        }
        Action::Check(sql) => {
            let mut statement =
                Statement { sql: sql.clone(), client: checker.map(String::from), ..Statement::default() };
            relax_statement(&mut statement, can_retry);
            step.action = Action::Sql(statement);
        }
        Action::Wait(wait) => wait.within.ms = wait.within.ms.saturating_add(STEP_EXTRA_MS),
        _ => {}
    }
}

fn relax_statement(statement: &mut Statement, can_retry: &impl Fn(&Statement) -> bool) {
    drop_expected_rows(statement);
    if statement.accepts(&[DEADLINE, UNKNOWN_OUTCOME, PARTIAL]) || statement.unknown == Unknown::Ignore {
        return;
    }
    if !can_retry(statement) {
        statement.unknown = Unknown::Ignore;
        return;
    }
    if let Some(sql::Statement::WaitFor { timeout: Some(timeout), .. }) = parse_on_storage(&statement.sql) {
        statement.sql = without_timeout(&statement.sql).to_string();
        statement.within = statement.within.max(Some(Period::ms(timeout.as_millis() as u64)));
    }
    (statement.within, statement.unknown) = (extended(statement.within, statement.unknown), Unknown::Retry);
}

/// The oracles still check the answer against the model, which knows what has changed the rows.
pub(crate) fn drop_expected_rows(statement: &mut Statement) {
    (statement.rows, statement.returns) = (None, None);
    if statement.one_of.iter().all(|answer| answer.error.is_none()) {
        statement.one_of.clear();
    }
}

fn extended(within: Option<Period>, unknown: Unknown) -> Option<Period> {
    let usual_ms = if unknown == Unknown::Retry { DEADLINE_OF_A_WAIT.ms } else { USUAL_MS };
    Some(Period::ms(within.map_or(usual_ms, |within| within.ms).saturating_add(STEP_EXTRA_MS)))
}

/// The claim that the event happens, however often.
fn without_count(claim: &Happened) -> Option<Happened> {
    let end = [" at least ", " at most ", " exactly "].iter().filter_map(|words| claim.text.find(words)).min();
    claim.text[..end.unwrap_or(claim.text.len())].parse().ok()
}

/// Whether a correct engine completes the relaxed step under any timing.
pub(super) fn must_succeed(step: &Step) -> bool {
    match &step.action {
        Action::Sql(one) => {
            // These succeed whenever they are sent, once the earlier steps have succeeded.
            let is_timeless = kind(&one.sql).is_some_and(|kind| {
                kind.is_definition()
                    || kind.is_write()
                    || kind.is_wait()
                    || matches!(kind, Kind::Query | Kind::Truncate)
            });
            let expects_success = one.error.is_none() && one.one_of.is_empty();
            is_timeless && expects_success && one.unknown == Unknown::Retry && !depends_on_timing(&one.sql)
        }
        Action::Load(load) => load.unknown == Unknown::Retry,
        Action::Wait(wait) => matches!(wait.until, Until::Ready(_) | Until::Leader(_) | Until::Converged(_)),
        _ => false,
    }
}

pub(crate) fn depends_on_timing(sql: &str) -> bool {
    facts(sql).is_some_and(|facts| facts.reads_cluster() || facts.is_volatile())
}

/// Whether drawn options or the time may change the answer, although the fill stands at a known row.
pub(super) fn varies_at_a_breakpoint(sql: &str) -> bool {
    facts(sql).is_some_and(|facts| {
        let reads_only_fills =
            facts.reads.iter().all(|name| FILL_TABLES.contains(&name.as_str()) || !name.starts_with("sys."));
        facts.is_volatile() || facts.reads_cluster() && !(facts.kind == Kind::Query && reads_only_fills)
    })
}

fn statements(steps: Vec<&Step>) -> Vec<&Statement> {
    let statements = steps.into_iter().filter_map(|step| match &step.action {
        Action::Sql(statement) => Some(statement),
        _ => None,
    });
    statements.collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::outcome::cause::Cause;
    use crate::outcome::report::Report;
    use crate::plan::Leeway;

    const SCENARIO: &str = r#"# Goal.
title = "x"
[[step]]
sql = "INSERT INTO t VALUES (1)"
rows = 1
[[step]]
sql = "WAIT FOR MATERIALIZED VIEW v TIMEOUT '5s'"
[[step]]
check = "SELECT * FROM sys.jobs"
[[step]]
sql = "INSERT INTO t VALUES (2)"
unknown = "ignore"
[[step]]
sql = "DROP TABLE t"
[expect]
holds = ["SELECT * FROM t WHERE k < 0", "SELECT * FROM sys.jobs"]
happened = ["a fill was resumed exactly once", "a view failed at most 2 times"]
"#;

    fn relaxed(more: &str) -> Plan {
        let scenario = Scenario::parse(&format!("{SCENARIO}{more}"), "x.toml", "x", Path::new("."));
        let mut plan = Plan::resolve(&scenario.unwrap_or_else(|err| panic!("{err}")), 1);
        plan.relax();
        plan
    }

    #[test]
    fn a_relaxed_plan_retries_and_keeps_only_what_holds_under_any_fault() {
        let plan = relaxed("");
        let all = statements(plan.listed_steps());
        assert_eq!((all[0].unknown, all[0].rows, all[0].within), (Unknown::Retry, None, Some(Period::ms(240_000))));
        assert_eq!((all[1].sql.as_str(), all[1].within), ("WAIT FOR MATERIALIZED VIEW v", Some(Period::ms(185_000))));
        assert_eq!((all[2].sql.as_str(), all[3].unknown), ("SELECT * FROM sys.jobs", Unknown::Ignore));
        assert_eq!(plan.expect.holds.len(), 1);
        assert_eq!(plan.expect.happened, ["a view failed".parse().unwrap()]);
        assert_eq!(Plan::read(&plan.to_toml().unwrap(), "plan.toml").ok(), Some(plan));
    }

    #[test]
    fn a_postgres_client_ignores_an_unknown_outcome_because_it_cannot_retry() {
        let client = "[cluster.clients]\npg = { protocol = \"postgres\", user = \"u\", password = \"p\" }\n";
        let plan = relaxed(&format!("{client}[[step]]\nsql = \"DROP TABLE u\"\nclient = \"pg\"\n"));
        let all = statements(plan.listed_steps());
        assert_eq!((all[4].unknown, all[5].unknown), (Unknown::Retry, Unknown::Ignore));
        assert!(plan.expect.holds.is_empty(), "the statement may have been lost");
    }

    #[test]
    fn a_stuck_fill_and_an_oracle_count_but_a_step_that_depends_on_timing_does_not() {
        let is = |plan: &Plan, outcome, cause: Cause| {
            Leeway(plan).is_inconclusive(&Report { cause: Some(cause), ..Report::new(outcome) })
        };
        let plan = relaxed("");
        let at = |step: usize| Cause::Step(plan.steps[step].id());
        assert!(!is(&plan, Outcome::Liveness, at(1)));
        assert!(is(&plan, Outcome::Liveness, at(2)), "it reads the state of the cluster");
        assert!(is(&plan, Outcome::Liveness, at(4)), "the step before may have been lost");
        assert!(!is(&plan, Outcome::Safety, Cause::Step(plan.expect.holds[0].line)));

        let timed = relaxed("[[on]]\nevent = \"BecameLeader\"\ndo = { crash = \"every node\" }\n");
        assert!(is(&timed, Outcome::Liveness, at(1)));
        assert!(!is(&timed, Outcome::Liveness, Cause::Convergence(crate::outcome::cause::Part::Replicas)));
        assert!(!is(&timed, Outcome::Safety, Cause::Oracle("raft".into(), "two leaders".into())));
    }

    #[test]
    fn a_slow_disk_is_no_damage() {
        let damages =
            |keys| Plan::damages_disks(&relaxed(&format!("[[step]]\ndisk = {{ node = 'n1', op = 'read', {keys} }}")));
        assert_eq!(
            ["effect = 'slow', delay = '1ms'", "effect = 'eio'", "effect = 'rot'"].map(damages),
            [false, false, true]
        );
    }

    #[test]
    fn a_step_that_expects_an_unknown_outcome_is_not_retried() {
        let plan = relaxed("[[step]]\nsql = 'DELETE FROM u'\nwithin = '200ms'\nerror = 'unknown_outcome'");
        let last = statements(plan.listed_steps())[5];
        assert_eq!((last.unknown, last.within), (Unknown::Fail, Some(Period::ms(200))));
        assert!(plan.expect.holds.is_empty(), "another fault may decide whether it is applied");
    }
}
