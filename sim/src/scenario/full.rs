//! The successor of [`Scenario`], whose fields are frozen.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;

use super::Scenario;
use super::batch_size::Picked;

/// All that a scenario's file gives.
#[derive(Clone, Debug)]
pub(crate) struct FullScenario {
    pub base: Scenario,
    /// The options that the simulator picked, for the scenario or for its cells.
    pub picked: BTreeSet<Picked>,
    /// The index and the name of each `measure` step. In `base`, such a step is a sleep of a millisecond.
    pub phases: Vec<(usize, String)>,
    /// By the name of the cell: its SQL files in order, as the scenario names them.
    pub sql_files: BTreeMap<String, Vec<String>>,
}

impl FullScenario {
    /// A line for each choice of options.
    pub fn picked_options(&self) -> Vec<String> {
        self.picked.iter().map(|picked| format!("{}: {picked}", self.name)).collect()
    }
}

impl From<Scenario> for FullScenario {
    fn from(base: Scenario) -> FullScenario {
        FullScenario { base, picked: BTreeSet::new(), phases: Vec::new(), sql_files: BTreeMap::new() }
    }
}

impl Deref for FullScenario {
    type Target = Scenario;

    fn deref(&self) -> &Scenario {
        &self.base
    }
}
