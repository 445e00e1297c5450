//! Injects the faults of steps and storms when they are due.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::types::NodeId;

use super::{Injected, Injection, Injector};
use crate::plan::PlannedFault;
use crate::run::hub::now;
use crate::scenario::fault::Fault;
use crate::scenario::target::{Regions, Target};

impl Injector {
    /// Injects the fault of the step on `line`. Returns the line for the story.
    pub(crate) async fn inject_step(&self, line: u32, fault: &Fault) -> String {
        self.inject(&Injection::of_step(line, fault)).await.words(fault)
    }

    /// Spawns a task for each fault of a storm. One task for each rule holds back the faults that wait for that rule.
    pub(in crate::run) fn schedule_storms(&self, faults: &[PlannedFault]) {
        let mut waiting: BTreeMap<String, Vec<PlannedFault>> = BTreeMap::new();
        for fault in faults.iter().cloned() {
            match fault.after_rule.clone() {
                Some(rule) => waiting.entry(rule).or_default().push(fault),
                None => drop(madsim::task::spawn(self.clone().inject_planned(fault))),
            }
        }
        for (rule, faults) in waiting {
            madsim::task::spawn(self.clone().schedule_after(rule, faults));
        }
    }

    async fn schedule_after(self, rule: String, faults: Vec<PlannedFault>) {
        let mut pulse = self.hub.pulse();
        while self.hub.state().struck(&rule) == 0 {
            if pulse.changed().await.is_err() {
                return;
            }
        }
        for fault in faults {
            madsim::task::spawn(self.clone().inject_planned(fault));
        }
    }

    /// Injects a storm's fault at its time, or at the first moment after it at which it can have an effect: its victim runs,
    /// and has writes pending if the plan asks for that.
    pub(crate) async fn inject_planned(self, planned: PlannedFault) {
        let _pending = self.delay_calm();
        madsim::time::sleep(planned.at.duration()).await;
        // A transfer needs a leader, so it waits for the election.
        let leader = match &planned.fault {
            Fault::TransferLeader { region: Regions::One(region), .. } => Some(Target::Leader(region.clone())),
            Fault::TransferLeader { .. } => Some(Target::RandomNode),
            _ => None,
        };
        // A half-done fill that waits for this storm satisfies `writes_pending`.
        let rule = planned.after_rule.as_deref();
        let is_in_a_fill = rule.is_some_and(|rule| self.hub.state().rules.pending.waits_for_storm(rule, now()));
        let mut pulse = self.hub.pulse();
        let deadline = now() + Duration::from_secs(5);
        while now() < deadline {
            let fits = |node: NodeId| {
                let runs = self.cluster.is_up(node) && !self.cluster.is_paused(node);
                runs && (!planned.writes_pending || is_in_a_fill || self.hub.state().has_writes_pending(node))
            };
            let targets: Vec<&Target> = planned.fault.targets().into_iter().chain(&leader).collect();
            let mut victims = targets.iter().flat_map(|target| self.would_hit(&planned.name, target));
            if targets.is_empty() || victims.any(fits) {
                break;
            }
            let _ = madsim::time::timeout(Duration::from_millis(500), pulse.changed()).await;
        }
        // The successor may be cut off or behind for a moment, so a transfer is retried.
        let (injection, deadline) = (Injection::of_storm(&planned), now() + Duration::from_secs(20));
        while self.inject(&injection).await == Injected::NoTarget && leader.is_some() && now() < deadline {
            madsim::time::sleep(Duration::from_secs(1)).await;
        }
        if let Some(rule) = rule {
            self.hub.state().rules.pending.count_storm_fault(rule, now());
        }
    }
}
