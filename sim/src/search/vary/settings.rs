//! Runs a plan under other options and first leaders. Pure.

use crate::plan::Plan;
use crate::scenario::FirstLeaders;

/// The values that replace those of the scenario.
#[derive(Debug, Default)]
pub(super) struct Settings {
    /// Options of the nodes.
    pub options: toml::Table,
    pub first_leaders: FirstLeaders,
}

impl Settings {
    pub(super) fn apply(self, plan: &mut Plan) {
        plan.drawn = self.options.keys().cloned().collect();
        let mut options = toml::Table::try_from(&plan.cluster.options).expect("options are numbers and words");
        options.extend(self.options);
        plan.cluster.options = options.try_into().expect("each drawn value fits its option");

        if !self.first_leaders.is_empty() {
            plan.cluster.first_leaders = self.first_leaders;
            plan.drawn.push("first_leaders".to_string());
        }
    }
}
