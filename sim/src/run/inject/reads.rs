//! Reads inside two short states, which a client's read seldom meets.
//!
//! * A replica begins to lead, after an election or a restart. Only then can a leader be behind its group.
//! * A replica completes an index. Later steps may remove a wrong entry, or the index.
//!
//! These probes change the schedule. So they run only where `image_percent` asks for sampled checks.
//!
//! A new leader is asked for its first rows until it serves, or for a second. Its answer must have each write that any
//! replica had applied. It and then its peers are also asked for a read index, which the oracle `raft` checks. A run with
//! a `measure` step is only asked for read indexes.

use std::time::Duration;

use engine::event::Event;
use engine::protocol::{RegionRequest, Response};
use engine::types::{NodeId, RegionId, ReplicaId};

use super::Injector;
use crate::outcome::account::Skip;
use crate::run::hub::now;
use crate::run::probes;

/// A probe can tell a deposed leader of the new term, so some elections get none.
const PROBED: f64 = 0.7;

const PATIENCE: Duration = Duration::from_secs(1);

/// Time for the new leader to commit an entry.
const FIRST_COMMIT: Duration = Duration::from_millis(30);

/// The backoff of a read that a new leader refuses. It doubles from the first to the last.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(32));

#[derive(Clone, Copy)]
pub(super) enum Probe {
    /// Asks the new leader for a read index, and then the other replicas.
    Election(RegionId),
    /// Asks the replica for rows, as soon as it serves.
    Leader(RegionId, ReplicaId),
    /// Compares the replica's indexes with its rows.
    Indexes(RegionId),
}

impl Injector {
    /// The probes that the event calls for, on its node.
    pub(super) fn probes_at(&self, event: &Event) -> Vec<Probe> {
        if self.shared().sampler.is_none() {
            return Vec::new();
        }
        let mut due = Vec::new();
        if let Event::BecameLeader { region, term, .. } = *event
            && self.probes_election(region, term)
        {
            due.push(Probe::Election(region));
        }

        // The others read through the nodes' disks and caches, which would count as costs.
        if self.hub.meter().is_some() {
            return due;
        }
        match *event {
            // A leader that restarts in time goes on in its term, without an election.
            Event::BecameLeader { region, replica, .. } | Event::ReplicaOpened { region, replica, .. }
                if self.leads_rows(region, replica) =>
            {
                due.push(Probe::Leader(region, replica));
            }
            Event::IndexComplete { region, .. } => due.push(Probe::Indexes(region)),
            _ => {}
        }
        due
    }

    pub(super) async fn run_probe(self, node: NodeId, probe: Probe) {
        match probe {
            Probe::Election(region) => self.probe_election(region, node).await,
            Probe::Leader(region, replica) => self.probe_leader(region, node, replica).await,
            Probe::Indexes(region) => probes::compare_new_index(&self.cluster, &self.hub, node, region).await,
        }
    }

    fn probes_election(&self, region: RegionId, term: u64) -> bool {
        term > 1
            && self.hub.state().replicas_of(region).len() > 1
            && self.hub.draws().chance(format_args!("read probe/{region}/{term}"), PROBED)
    }

    /// Whether the replica is the latest leader of a region that has had a write.
    fn leads_rows(&self, region: RegionId, replica: ReplicaId) -> bool {
        let model = &self.hub.state().model;
        let leads = model.leaders.of(region).is_some_and(|leader| leader.election.replica == replica);
        leads && model.region(region).is_some_and(|rows| rows.sequence().0 > 0)
    }

    /// Resends the read as a client does, while the replica is the leader.
    async fn probe_leader(&self, region: RegionId, node: NodeId, replica: ReplicaId) {
        let deadline = now() + PATIENCE;
        let mut backoff = BACKOFF.0;
        while let Err(err) = probes::compare_latest(&self.cluster, &self.hub, node, region, replica).await {
            let reason = probes::reason_of(&err);
            if reason != Skip::Unavailable || now() >= deadline || !self.leads_rows(region, replica) {
                return probes::skip_scan(&self.hub, reason);
            }
            madsim::time::sleep(backoff).await;
            backoff = BACKOFF.1.min(2 * backoff);
        }
    }

    async fn probe_election(&self, region: RegionId, leader: NodeId) {
        self.probe_read_index(region, leader).await;
        madsim::time::sleep(FIRST_COMMIT).await;
        let replicas = self.hub.state().replicas_of(region);
        for (node, _) in replicas.into_iter().filter(|(node, _)| *node != leader) {
            self.probe_read_index(region, node).await;
        }
    }

    async fn probe_read_index(&self, region: RegionId, node: NodeId) {
        let committed = self.hub.state().oracles.raft.last_committed(region);
        if let Ok(Response::ReadIndex(found)) =
            self.cluster.ask(node, RegionRequest::ReadIndex.to(region), PATIENCE).await
        {
            self.hub.check(|state| state.oracles.raft.check_read_index(region, node, committed, found));
        }
    }
}
