//! Tells the oracle and the record of fills what the faults have done. Nothing here affects the run.

use std::time::Duration;

use engine::catalog::RegionDef;

use super::{Injection, Injector, rule_label};
use crate::disk::DiskOptions;
use crate::outcome::account::Skip;
use crate::outcome::injected::Source;
use crate::run::hub::{State, now};

/// The commits that one step of a fill may wait for, with those of other work in its regions.
const COMMITS_OF_A_STEP: u32 = 20;

impl Injector {
    /// Reports what may delay the next step of a fill.
    pub(super) fn report_conditions(&self) {
        if !self.hub.state().checkers.idling.has_jobs() {
            return;
        }
        // A full disk and a pause may outlast the span of their fault.
        let is_held = |node| {
            let disk = self.cluster.disk(node);
            self.cluster.is_paused(node) || disk.free_bytes() < disk.total_bytes() / 4
        };
        let faulty = match self.cluster.ids().into_iter().any(is_held) || self.lacks_a_majority() {
            true => now(),
            false => self.history.pairs(|pairs| pairs.delays_until(|label| self.has_taken_effect(label))),
        };
        let step = self.step_time();
        self.hub.state().checkers.idling.set_conditions(now(), faulty, step);
    }

    /// A batch for a region without a majority keeps its memory, so any other fill may have to wait.
    fn lacks_a_majority(&self) -> bool {
        let mut down = self.cluster.ids();
        down.retain(|node| !self.cluster.is_up(*node) || self.cluster.is_joining(*node));
        let is_lost = |region: &RegionDef| {
            2 * region.replicas.values().filter(|node| down.contains(node)).count() >= region.replicas.len()
        };
        !down.is_empty() && self.hub.state().meta.regions().any(is_lost)
    }

    /// The time for the work of one step. It has no bound if it depends on chance.
    fn step_time(&self) -> Result<Duration, Skip> {
        let environment = self.cluster.environment();
        if self.cluster.real().is_some() {
            return Err(Skip::OtherMode);
        } else if environment.loss_percent.is_some() {
            return Err(Skip::Volatile);
        }

        // With a price for rows or bytes, a commit may wait for work on all of them.
        let disk = self.cluster.disk(self.cluster.ids()[0]).options();
        let mut work = environment.apply_time().mul_f64(1.0 + self.hub.state().rows() as f64 / 100.0);
        if disk.bytes_per_second != DiskOptions::default().bytes_per_second || !disk.read_page.is_zero() {
            let bytes =
                self.cluster.ids().into_iter().map(|node| self.cluster.disk(node).used()).max().unwrap_or(0) as f64;
            work += Duration::from_secs_f64(disk.bytes_per_second.map_or(0.0, |rate| bytes / rate.max(1) as f64))
                + disk.read_page.mul_f64(bytes / 4096.0);
        }
        Ok(COMMITS_OF_A_STEP * (environment.round_trip_time() + 2 * disk.sync_max + work))
    }

    /// Reports whether the current injection, which has hit, came while a fill ran.
    pub(super) fn report_timing(&self, injection: &Injection) {
        if self.record(|record| record.disrupts) == Some(true) {
            let State { misses, model, checkers, .. } = &mut *self.hub.state();
            misses.note_fault(model, checkers.idling.has_jobs(), matches!(injection.source, Source::Step(_)));
        }
    }

    /// For each fill that has just become ready: reports the faults of its rules that have done nothing so far.
    pub(super) fn report_missed_fills(&self) {
        let rules = self.hub.state().rules_of_finished_fills();
        for (fill, rule) in rules {
            if !self.has_taken_effect(&rule_label(&rule)) {
                self.hub.state().model.fills.ended_before(fill, &rule);
            }
        }
    }
}
