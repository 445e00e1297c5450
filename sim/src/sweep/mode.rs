//! The ways in which a sweep runs its seeds.

use std::collections::BTreeSet;
use std::path::PathBuf;

use super::real;
use super::upgrade::{self, OldSim};
use crate::plan::Plan;
use crate::scenario::Scenario;
use crate::text::{command, near};

#[derive(Clone, Debug, Default)]
pub(crate) enum Mode {
    #[default]
    Simulated,
    /// On processes of the server with this absolute path.
    Real(PathBuf),
    /// Another release begins each run.
    Upgrade(OldSim),
}

impl Mode {
    /// Why the scenario cannot run in this mode.
    pub(crate) fn refusal(&self, scenario: &Scenario) -> Option<String> {
        let (how, obstacles): (_, fn(&Plan) -> Vec<&'static str>) = match self {
            Mode::Simulated => return None,
            Mode::Real(_) => ("on real processes", real::obstacles),
            Mode::Upgrade(_) => ("across an upgrade", upgrade::obstacles),
        };
        let mut found = BTreeSet::new();
        for seed in scenario.seeds_of_cells() {
            found.extend(obstacles(&Plan::resolve(scenario, seed)));
            found.extend((!scenario.of_seed(seed).0.storms.is_empty()).then_some("a storm"));
        }
        let found = Vec::from_iter(found).join(", ");
        (!found.is_empty()).then(|| format!("{} does not run {how}, because it has: {found}", scenario.name))
    }

    /// What a sweep in this mode does not check.
    pub(crate) fn caveat(&self) -> Option<String> {
        match self {
            Mode::Simulated | Mode::Upgrade(_) => None,
            Mode::Real(_) => Some(real::CAVEAT.to_string()),
        }
    }

    /// The start of the command line.
    pub(crate) fn words(&self) -> Vec<String> {
        match self {
            Mode::Simulated => vec!["run".into()],
            Mode::Real(program) => vec!["run".into(), "--real".into(), near(program)],
            Mode::Upgrade(old) => vec!["upgrade".into(), "--from".into(), near(&old.program)],
        }
    }

    /// The command that runs one seed.
    pub(super) fn command(&self, scenario: String, seed: u64) -> String {
        command(&[self.words(), vec![scenario, "--seeds".into(), format!("{seed}..{seed}")]].concat())
    }
}
