//! The ending of a short scenario.

use super::actions::{Deed, Feature};
use super::walk::Walk;
use crate::scenario::Action;
use crate::scenario::ending::{self, Ending};

impl Walk {
    /// Sometimes leaves the fills running, for a majority to finish. Returns whether it did.
    pub(super) fn leave_fills_to_a_majority(&mut self) -> bool {
        if self.nodes < 3 || self.is_single || self.is_large() || !self.dice.percent(15) {
            return false;
        }
        for job in self.catalog.jobs.clone().into_iter().filter(|job| !job.is_ready || job.is_paused) {
            self.wait_for(&job);
            // At a low rate, the rows of a workload take longer than an ending waits.
            if !job.is_limited || self.scenario.workloads.is_empty() {
                self.steps.pop_if(|last| matches!(last, Action::Sql(wait) if wait.sql.starts_with("WAIT FOR")));
            }
        }
        self.join_all();
        self.steps.push(Action::Ending(Ending::FaultsStay));
        true
    }

    pub(super) fn add_ending(&mut self) {
        let mut parts = ending::draw(self.dice.range(0, u64::from(u32::MAX)));
        // A minority needs three nodes. A rebuild and a recovery need two.
        parts.retain(|part| match part {
            Ending::SickMinority | Ending::LoseMinority => self.scenario.cluster.nodes >= 3,
            Ending::Rebuild | Ending::LoseMajority => self.nodes >= 2,
            _ => true,
        });
        // With many rows or replicas, each step can cost as much as the rest of the run.
        let is_costly = self.is_large() || self.has(Feature::Drill(Deed::Quorums));
        if is_costly {
            parts = vec![Ending::Settle, self.dice.pick(&parts)];
            parts.dedup();
        }
        // Most runs have too few nodes for it.
        if self.nodes >= 3 && !is_costly && !parts.contains(&Ending::SickMinority) && self.dice.percent(60) {
            parts.insert(1, Ending::SickMinority);
        }
        // Each part costs more with a backdrop, and few of them meet a fill.
        if self.backdrop.is_some() {
            parts.retain(|part| *part == Ending::Settle || self.dice.percent(40));
            parts.dedup();
        }
        if parts.contains(&Ending::SickMinority) {
            self.shorten_node_dead();
        }
        if !self.outages.is_empty() {
            parts.insert(0, Ending::Outlast);
        }
        self.steps.extend(parts.into_iter().map(Action::Ending));
    }
}
