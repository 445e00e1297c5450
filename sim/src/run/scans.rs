//! Scans each replica after it has swapped its files, within the budget that the scenario gives such scans.

use std::time::Duration;

use engine::types::{NodeId, RegionId};
use tokio::sync::mpsc;

use super::cluster::Cluster;
use super::hub::Hub;
use super::probes::{self, Versions};
use crate::outcome::account::Skip;

/// A scan with more events than these is followed by a pause of [`READ`] for each. Reads take no virtual time, so a replica with a
/// page for each row would otherwise leave no time for anything else.
const LARGE_SCAN: u64 = 1_000;

/// A large region is scanned again when it has had this many times the writes. All scans then take linear time.
const GROWTH: u64 = 4;
/// The time of one disk read.
const READ: Duration = Duration::from_micros(50);

/// The events that scans have caused, and the share of a run's events that they may cause.
#[derive(Debug)]
struct Budget {
    percent: Option<u64>,
    spent: u64,
}

impl Budget {
    /// Whether a scan may start in a run that has had so many `events`.
    fn allows(&self, events: u64) -> bool {
        self.percent.is_none_or(|percent| self.spent * 100 <= events * percent)
    }
}

/// Runs until `swapped` closes. `percent` is the scenario's `scan_percent`.
pub(super) async fn after_swaps(
    cluster: Cluster,
    hub: Hub,
    mut swapped: mpsc::UnboundedReceiver<(NodeId, RegionId)>,
    percent: Option<u64>,
) {
    let mut budget = Budget { percent, spent: 0 };
    // The sequence at the last scan of each replica.
    let mut scanned = std::collections::BTreeMap::new();
    while let Some(first) = swapped.recv().await {
        // The swaps that piled up behind a node that did not answer get one scan.
        let mut due = vec![first];
        while let Ok(next) = swapped.try_recv() {
            if !due.contains(&next) {
                due.push(next);
            }
        }
        for (node, region) in due {
            let before = hub.trace().events();
            if !budget.allows(before) {
                probes::skip_scan(&hub, Skip::OverBudget);
                continue;
            }
            let sequence = hub.state().model.region(region).map_or(0, |model| model.sequence().0);
            let last = scanned.entry((node, region)).or_insert(0);
            if sequence > probes::LARGE_REGION && sequence < GROWTH * *last {
                probes::skip_scan(&hub, Skip::TooLarge);
                continue;
            }
            *last = sequence;
            probes::compare_versions(&cluster, &hub, node, region, Versions::within(percent)).await;
            let took = hub.trace().events() - before;
            budget.spent += took;
            if took > LARGE_SCAN {
                madsim::time::sleep(took as u32 * READ).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scans_wait_until_the_run_has_earned_them() {
        let budget = Budget { percent: Some(10), spent: 300 };
        assert_eq!([2_999, 3_000].map(|events| budget.allows(events)), [false, true]);
        assert!(Budget { percent: None, spent: 300 }.allows(300));
    }
}
