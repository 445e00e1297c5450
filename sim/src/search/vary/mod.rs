//! Variations of a scenario's settings, for `sim run --vary` and for hunts. Pure.
//!
//! | step | module |
//! |---|---|
//! | Draw what the file leaves open | `open` |
//! | Put the values into the plan | `settings` |
//! | Drop the expectations that depend on them | [`Plan::loosen`] |
//! | In a hunt, add statements around a fill | `company` |
//! | Pass over a step that depends on them | [`Leeway`](crate::plan::Leeway) |
//! | Compare the result, if it still applies | [`has_same_result`] |

mod company;
mod open;
mod settings;

use self::company::Company;
use self::settings::Settings;
use crate::draw::Draws;
use crate::outcome::Outcome;
use crate::outcome::account::{Demand, Kind};
use crate::outcome::report::Report;
use crate::plan::relax::depends_on_timing;
use crate::plan::{Origin, Plan};
use crate::scenario::fault::Profile;
use crate::scenario::fault::properties::{Loss, Role};
use crate::scenario::volume::table_rows;
use crate::scenario::{Rule, Scenario};

/// The share of a hunt's varied runs in which a fill gets a [`Company`], if it allows one.
const COMPANY_SHARE: f64 = 0.6;
/// The `image_percent` of a hunt's varied run, unless its scenario sets one. It turns on the probes of `run::inject::reads`.
const IMAGE_PERCENT: u64 = 1;

/// The plan of a seed. With `vary`, the seed also draws what the file leaves open, unless there is an [`obstacle`].
pub(crate) fn resolve(scenario: &Scenario, seed: u64, profile: Profile, vary: bool) -> Plan {
    let mut plan = Plan::resolve_as(scenario, seed, profile);
    if vary && obstacle(&plan).is_none() {
        Settings::open(scenario, &plan).apply(&mut plan);
        plan.loosen();
    }
    plan
}

/// A hunt's plan of a seed: as under `--vary`, with sampled disks, and often with a company. None: it cannot be varied.
pub(crate) fn resolve_for_a_hunt(scenario: &Scenario, seed: u64, profile: Profile) -> Option<Plan> {
    let mut plan = Plan::resolve_as(scenario, seed, profile);
    if !plan.takes_faults() {
        return None;
    }
    let settings = Settings::open(scenario, &plan);

    // Loosening keeps what the steps allow, so it must see those of the company.
    let draws = Draws::new(seed).split("company");
    if draws.chance("has one", COMPANY_SHARE)
        && let Some(company) = Company::draw(&plan, table_rows(scenario.of_seed(seed).0), &draws)
    {
        company.join(&mut plan);
    }
    settings.apply(&mut plan);
    plan.loosen();
    plan.expect.image_percent.get_or_insert(IMAGE_PERCENT);
    Some(plan)
}

/// What the scenario gives now for the seed and the flags of `plan`.
pub(crate) fn resolve_like(scenario: &Scenario, plan: &Plan) -> Plan {
    let like = Plan {
        allows_slow: plan.allows_slow,
        ..resolve(scenario, plan.seed, plan.profile, plan.origin == Origin::Varied)
    };
    match plan.origin {
        Origin::Generated => {
            Plan { origin: plan.origin, budget: plan.budget, has_flat_budget: plan.has_flat_budget, ..like }
        }
        _ => like,
    }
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
    if plan.origin == Origin::Varied { " --vary" } else { "" }
}

/// Whether the result snapshot applies. The fill snapshot never does: the files decide where a page ends, and the
/// leaders decide which fills a fault touches.
pub(crate) fn has_same_result(plan: &Plan, report: &Report) -> bool {
    let has_fired = |rule: &Rule| {
        let demand = Demand::new(Kind::Rule, &rule.name);
        report.checks.iter().any(|(known, entry)| *known == demand && !entry.is_zero())
    };
    let only_disrupts =
        |rule: &Rule| rule.lone_fault().is_some_and(|fault| fault.properties().role == Role::Disruption);
    let has_same_rows = !plan.rows_may_differ() && plan.rules.iter().all(|rule| only_disrupts(rule) || has_fired(rule));

    // A run that has passed over a step has no result.
    has_same_rows && !report.result.is_empty() && !plan.expect.result.iter().any(|query| depends_on_timing(query))
}
