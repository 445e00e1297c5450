//! Tells the oracle and the journal of fills what the faults have done. Nothing here affects the run.

use std::time::Duration;

use engine::catalog::RegionDef;

use super::{Injector, rule_label};
use crate::disk::DiskOptions;
use crate::outcome::account::Skip;
use crate::run::hub::now;

/// The commits that one step of a fill may wait for, with those of other work in its regions.
const COMMITS_OF_A_STEP: u32 = 20;

impl Injector {
    /// Reports what may delay the next step of a fill.
    pub(super) fn report_conditions(&self) {
        if !self.hub.state().idling().has_jobs() {
            return;
        }
        // A full disk and a pause may outlast the span of their fault.
        let is_held = |node| {
            let disk = self.cluster.disk(node);
            self.cluster.is_paused(node) || disk.free_bytes() < disk.total_bytes() / 4
        };
        let faulty = match self.cluster.ids().into_iter().any(is_held) || self.lacks_a_majority() {
            true => now(),
            false => self.history.pairs(|pairs| pairs.delays_until()),
        };
        let step = self.step_time();
        self.hub.state().idling().set_conditions(now(), faulty, step);
    }

    /// A batch for a region without a majority keeps its memory, so any other fill may have to wait.
    fn lacks_a_majority(&self) -> bool {
        let mut down = self.cluster.ids();
        down.retain(|node| !self.cluster.is_up(*node) || self.cluster.is_joining(*node));
        let is_lost = |region: &RegionDef| {
            2 * region.replicas.values().filter(|node| down.contains(node)).count() >= region.replicas.len()
        };
        !down.is_empty() && self.hub.state().catalog().regions().any(is_lost)
    }

    /// The time for the work of one step. It has no bound if it depends on bytes, rows or chance.
    fn step_time(&self) -> Result<Duration, Skip> {
        let environment = self.cluster.environment();
        let disk = self.cluster.disk(self.cluster.ids()[0]).options();
        let has_slow_disks =
            disk.bytes_per_second != DiskOptions::default().bytes_per_second || !disk.read_page.is_zero();
        if self.cluster.real().is_some() {
            Err(Skip::OtherMode)
        } else if has_slow_disks || environment.cpu_per_row.is_some() || environment.loss_percent.is_some() {
            Err(Skip::Volatile)
        } else {
            Ok(COMMITS_OF_A_STEP * (environment.round_trip_time() + 2 * disk.sync_max))
        }
    }

    /// For each fill that has just become ready: reports the faults of its rules that have done nothing so far.
    pub(super) fn report_missed_fills(&self) {
        let rules = self.hub.state().rules_of_finished_fills();
        for (fill, rule) in rules {
            if !self.has_taken_effect(&rule_label(&rule)) {
                self.hub.state().journal.iter_mut().for_each(|journal| journal.ended_before(fill, &rule));
            }
        }
    }
}
