//! A run as a corpus stores it. It outlives a change of the generators.

use std::borrow::Cow;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::company::Company;
use super::library::Library;
use crate::fuzz::Generator;
use crate::hash::Hash128;
use crate::outcome::Outcome;
use crate::outcome::cause::Cause;
use crate::outcome::report::Report;
use crate::plan::{Branch, Plan};
use crate::scenario::Scenario;
use crate::scenario::ending::{self, Ending};
use crate::scenario::fault::{Fault, Profile};
use crate::statement::{Kind, kind};
use crate::sweep::batch::Snapshots;
use crate::sweep::vary::Settings;
use crate::sweep::{Case, Sweep};

/// The `image_percent` of a probed scenario that sets none.
const IMAGE_PERCENT: u64 = 1;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Recipe {
    /// A written scenario, or the generator that `text` stems from.
    pub name: String,
    pub seed: u64,
    /// A written scenario has none. It is read from the project, where its data and its snapshots are.
    pub text: Option<String>,
    /// A written scenario is [relaxed](tolerance::relax), so that it holds under further faults.
    pub relaxed: bool,
    /// The seed of an ending that replaces the scenario's.
    pub ending: Option<u64>,
    pub branches: Vec<Branch>,
    #[serde(default, skip_serializing_if = "Settings::is_empty")]
    pub settings: Settings,
    /// The settings are those of `sim run --vary`. Until it gets a branch, the run is checked as under that flag.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub varied: bool,
    /// A written scenario gets the sampled checks of a generated one, which change its schedule.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub probed: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub company: Option<Company>,
}

impl Recipe {
    pub(crate) fn written(name: &str, seed: u64) -> Recipe {
        Recipe { name: name.to_string(), seed, ..Recipe::default() }
    }

    pub(crate) fn generated(name: &str, text: &str, seed: u64) -> Recipe {
        // The first line names a command that prints the scenario, which does not hold for a variation.
        let rest = text.split_once('\n').map_or("", |(_, rest)| rest);
        let text =
            format!("# From the corpus of a hunt. The plan has the run's seed, ending and added faults.\n{rest}");
        Recipe { text: Some(text), ..Recipe::written(name, seed) }
    }

    /// Names it in messages and run directories.
    pub(crate) fn id(&self) -> String {
        let json = serde_json::to_vec(self).expect("a recipe has only strings as keys");
        format!("{:010x}", Hash128::of(&json) as u64 >> 24)
    }

    /// Whether it is a written scenario with all its expectations.
    pub(crate) fn is_as_written(&self) -> bool {
        self.text.is_none()
            && !self.relaxed
            && self.ending.is_none()
            && self.branches.is_empty()
            && self.settings.is_empty()
            && !self.probed
            && self.company.is_none()
    }

    pub(crate) fn scenario(&self, library: &Library) -> Result<Scenario, String> {
        let Some(text) = &self.text else { return library.get(&self.name).cloned() };
        let generator = Generator::named(&self.name).ok_or_else(|| format!("there is no generator {}", self.name))?;
        Scenario::parse(text, generator.file(), generator.name(), Path::new(".")).map_err(|err| err.to_string())
    }

    /// The run. An error means that the recipe is outdated, or that a written scenario is invalid.
    pub(crate) fn case(&self, sweep: &Sweep<'_>, library: &Library) -> Result<Case<'static>, String> {
        let scenario = self.scenario(library)?;
        let mut plan = Plan::resolve_as(&scenario, self.seed, sweep.profile);
        // The file may have changed since the recipe was stored, and another profile or seed may add damage.
        if takes_faults(&plan) {
            let is_loosened = self.varied && self.branches.is_empty();
            if self.relaxed && !is_loosened {
                plan.relax();
            }
            // Loosening keeps what the steps allow, so it must see those of the company.
            if let Some(company) = &self.company {
                company.join(&mut plan)?;
            }
            if is_loosened {
                plan.loosen();
            }
            if self.probed {
                plan.expect.image_percent.get_or_insert(IMAGE_PERCENT);
            }
            if let Some(seed) = self.ending {
                // `outlast` judges the steps that a lasting fault blocks, so it stays.
                let mut parts = ending::of(&plan.steps);
                parts.retain(|part| *part == Ending::Outlast);
                parts.extend(ending::draw(seed));
                ending::set(&mut plan.steps, &parts);
            }
            plan.branches = self.branches.clone();
            self.add_endings(&mut plan);
            if !self.settings.is_empty() {
                self.settings.apply(&mut plan)?;
            }
        }
        if !plan.branches.is_empty() || !self.settings.is_empty() || self.company.is_some() {
            plan.check()?;
        }

        let variant = (!self.is_as_written()).then(|| self.id());
        let snapshots = if variant.is_none() { Snapshots::Compare } else { Snapshots::Ignore };
        Ok(Case { scenario: Cow::Owned(scenario), generator: None, plan, variant, snapshots })
    }

    /// Adds the endings that check what a lasting fault or a statement of a branch leaves behind.
    fn add_endings(&self, plan: &mut Plan) {
        let mut parts = ending::of(&plan.steps);
        let added = || self.branches.iter().filter_map(|branch| branch.fault.as_ref());
        let wanted = [
            (Ending::Settle, added().any(|fault| matches!(fault, Fault::Sql(_)))),
            (Ending::Outlast, added().any(|fault| fault.properties().awaits.is_some())),
        ];
        for (part, is_wanted) in wanted {
            if is_wanted && !parts.contains(&part) {
                parts.insert(0, part);
                ending::set(&mut plan.steps, &parts);
            }
        }
    }

    /// Whether the run ended at something that the recipe's additions may legally break.
    pub(crate) fn is_inconclusive(&self, plan: &Plan, report: &Report) -> bool {
        // The steps were written for other tables or settings. That explains no hang, no stopped node and no failed ending.
        if (self.company.is_some() || !plan.varied && !self.settings.is_empty())
            && matches!(report.outcome, Outcome::Safety | Outcome::Liveness | Outcome::Harness)
            && !matches!(
                report.cause,
                Some(Cause::Oracle(..) | Cause::Convergence(_) | Cause::Claim(_) | Cause::Other(_))
            )
        {
            return true;
        }
        // The run itself has passed over what depends on its settings.
        if plan.varied {
            return false;
        }
        // An added statement may meet a dropped table, and it may change what a step reads.
        let is_explained = |branch: &Branch| match (&branch.fault, &report.cause) {
            (Some(Fault::Sql(sql)), Some(Cause::Step(_) | Cause::Query { .. } | Cause::Rule(_))) => {
                report.outcome != Outcome::Liveness || may_block_a_step(sql)
            }
            (Some(Fault::Sql(_)), Some(Cause::Branch)) => true,
            _ => false,
        };
        (self.relaxed && plan.is_inconclusive(report)) || plan.branches.iter().any(is_explained)
    }
}

/// Whether the statement may remove or change what a step waits for.
fn may_block_a_step(sql: &str) -> bool {
    !kind(sql)
        .is_some_and(|kind| kind.is_write() || matches!(kind, Kind::Truncate | Kind::AdminFlush | Kind::AdminCompact))
}

/// Whether a correct engine survives the plan with one more fault or another ending.
pub(crate) fn takes_faults(plan: &Plan) -> bool {
    // The steps that open closed replicas allow no fault before them.
    !plan.closes_replicas()
        && plan.expect.outcome == Outcome::Pass
        && plan.expect.exempt.is_empty()
        && plan.profile != Profile::Unbounded
        && !plan.damages_disks()
}
