//! Asks the old and the new leader for a read index right after an election, for the oracle `raft`.
//!
//! Only then can a leader be behind its group. The time is short, so a client's read seldom meets it.

use std::time::Duration;

use engine::protocol::{Request, Response};
use engine::types::{NodeId, RegionId};

use super::Injector;

/// A probe can tell a deposed leader of the new term, so some elections get none.
const PROBED: f64 = 0.7;

const PATIENCE: Duration = Duration::from_secs(1);

/// Time for the new leader to commit an entry.
const FIRST_COMMIT: Duration = Duration::from_millis(30);

impl Injector {
    /// The probes change the schedule. So they run only where `image_percent` asks for sampled checks.
    pub(super) fn probes_election(&self, region: RegionId, term: u64) -> bool {
        let is_asked = self.shared().sampler.is_some() && term > 1;
        is_asked
            && self.hub.state().replicas_of(region).len() > 1
            && self.hub.draws().chance(format_args!("read probe/{region}/{term}"), PROBED)
    }

    pub(super) async fn probe_reads(self, region: RegionId, leader: NodeId) {
        self.probe_read(region, leader).await;
        madsim::time::sleep(FIRST_COMMIT).await;
        let replicas = self.hub.state().replicas_of(region);
        for (node, _) in replicas.into_iter().filter(|(node, _)| *node != leader) {
            self.probe_read(region, node).await;
        }
    }

    async fn probe_read(&self, region: RegionId, node: NodeId) {
        let committed = self.hub.state().checkers.raft.last_committed(region);
        if let Ok(Response::ReadIndex(found)) = self.cluster.ask(node, Request::ReadIndex { region }, PATIENCE).await {
            self.hub.check(|state| state.checkers.raft.check_read_index(region, node, committed, found));
        }
    }
}
