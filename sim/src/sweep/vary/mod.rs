//! Variations of a scenario's settings, for `sim run --vary` and for hunts. Pure.
//!
//! | step | module |
//! |---|---|
//! | Draw what the file leaves open | `open` |
//! | Put the values into the plan | `settings` |
//! | Drop the expectations that depend on them | [`Plan::loosen`] |
//! | Pass over a step that depends on them | `run::leeway` |
//! | Compare the result, if it still applies | [`has_same_result`] |

mod open;
mod settings;

pub(crate) use self::settings::{Settings, with_table_options};
use crate::outcome::Outcome;
use crate::outcome::account::{Demand, Kind};
use crate::outcome::report::Report;
use crate::plan::Plan;
use crate::plan::tolerance::depends_on_timing;
use crate::scenario::fault::Profile;
use crate::scenario::fault::properties::{Loss, Role};
use crate::scenario::{Rule, Scenario};

/// The plan of a seed. With `vary`, the seed also draws what the file leaves open, unless there is an [`obstacle`].
pub(crate) fn resolve(scenario: &Scenario, seed: u64, profile: Profile, vary: bool) -> Plan {
    let mut plan = Plan::resolve_as(scenario, seed, profile);
    if vary && obstacle(&plan).is_none() {
        Settings::open(scenario, &plan).apply(&mut plan).expect("the drawn values are valid beside any others");
        plan.loosen();
    }
    plan
}

/// What the scenario gives now for the seed and the flags of `plan`.
pub(crate) fn resolve_like(scenario: &Scenario, plan: &Plan) -> Plan {
    Plan { slack: plan.slack.clone(), ..resolve(scenario, plan.seed, plan.profile, plan.varied) }
}

/// Why the plan runs as written.
pub(crate) fn obstacle(plan: &Plan) -> Option<&'static str> {
    let losses = plan.written_faults().filter(|fault| fault.properties().destroys == Loss::Durable).count();
    match () {
        () if plan.expect.outcome != Outcome::Pass => Some("it must fail"),
        () if plan.closes_replicas() => Some("it closes replicas"),
        () if losses > 1 => Some("it destroys data more than once, so other settings may leave no copy"),
        () => None,
    }
}

/// The flag that repeats the plan from its scenario; empty if it is not varied.
pub(crate) fn argument(plan: &Plan) -> &'static str {
    if plan.varied { " --vary" } else { "" }
}

/// Whether the result snapshot applies. The fill snapshot never does: the files decide where a page ends, and the
/// leaders decide which fills a fault touches.
pub(super) fn has_same_result(plan: &Plan, report: &Report) -> bool {
    let has_fired = |rule: &Rule| {
        let demand = Demand::new(Kind::Rule, &rule.name);
        report.checks.iter().any(|(known, entry)| *known == demand && !entry.is_zero())
    };
    let only_disrupts = |rule: &Rule| rule.fault.properties().role == Role::Disruption;
    let has_same_rows = !plan.rows_may_differ() && plan.rules.iter().all(|rule| only_disrupts(rule) || has_fired(rule));

    // A run that has passed over a step has no result.
    has_same_rows && !report.result.is_empty() && !plan.expect.result.iter().any(|query| depends_on_timing(query))
}
