//! Gives new regions the leaders that `first_leaders` names.
//!
//! The replica that is first asked to form a group wins its first election. Meta asks once all replicas exist. The
//! harness asks the named replica at that moment too, and the network delays meta's news. So no leadership is transferred.

use std::collections::BTreeSet;
use std::time::Duration;

use engine::catalog::RegionDef;
use engine::meta::ProcedureState;
use engine::protocol::{Kind, RegionKind, RegionRequest};
use engine::types::{NodeId, RegionId};

use super::cluster::Cluster;
use super::hub::{Hub, now};
use super::probes;
use crate::net::{Frame, FrameFate};
use crate::scenario::target::{Region, Regions};

/// The time for an election on usual links and disks.
const ELECTION: Duration = Duration::from_millis(40);
const POLL: Duration = Duration::from_millis(2);
/// Meta alone forms a group whose replicas take longer to create.
const TIMEOUT: Duration = Duration::from_secs(2);

impl Cluster {
    /// The node of the most specific entry that has the region.
    pub(super) fn first_leader(&self, region: RegionId, table: &str) -> Option<NodeId> {
        crate::scenario::first_leader(self.first_leaders(), region, table)
    }

    /// Delays the answer that a replica was created, unless a fault has given it another `fate`.
    pub(super) fn with_head_start(&self, frame: &Frame, fate: FrameFate) -> FrameFate {
        // A run that counts its points asks to be told of each frame. It must be the same run as one that does not.
        let is_delivered = matches!(fate, FrameFate::Deliver | FrameFate::Tell);
        let is_news = frame.kind == Kind::Region(RegionKind::CreateReplica) && frame.answer && is_delivered;
        if !is_news || self.first_leaders().keys().all(|regions| *regions == Regions::One(Region::Meta)) {
            return fate;
        }
        let environment = self.environment();
        let election = ELECTION + 2 * environment.round_trip_time() + 4 * environment.fsync_time();
        FrameFate::Delay(election.min(Duration::from_millis(self.options().rpc_timeout_ms / 4)))
    }
}

/// Forms the group of each new region that has an entry. It runs until the end of the run.
pub(super) async fn serve(cluster: Cluster, hub: Hub) {
    let mut seen = BTreeSet::new();
    let mut pulse = hub.pulse();
    while pulse.changed().await.is_ok() {
        for (table, region) in unformed(&hub) {
            if seen.insert(region.id)
                && let Some(leader) = cluster.first_leader(region.id, &table)
                && region.replicas.values().any(|node| *node == leader)
            {
                madsim::task::spawn(form(cluster.clone(), hub.clone(), region, leader));
            }
        }
    }
}

/// The regions whose replicas meta is creating, each with the name of its table.
fn unformed(hub: &Hub) -> Vec<(String, RegionDef)> {
    let state = hub.state();
    let mut regions = Vec::new();
    for procedure in state.meta.procedures().filter(|it| matches!(it.state, ProcedureState::Prepared { .. })) {
        let subject = &procedure.subject;
        regions.extend(subject.regions().iter().map(|region| (subject.name().to_string(), region.clone())));
    }
    regions
}

async fn form(cluster: Cluster, hub: Hub, region: RegionDef, leader: NodeId) {
    let deadline = now() + TIMEOUT;
    for node in region.replicas.values() {
        while probes::status(&cluster, *node, region.id).await.is_none() {
            if now() > deadline {
                return;
            }
            madsim::time::sleep(POLL).await;
        }
    }
    if unformed(&hub).iter().any(|(_, open)| *open == region) {
        // If a fault prevents this, meta forms the group.
        let _ = cluster.ask(leader, RegionRequest::InitGroup { members: region.replicas }.to(region.id), TIMEOUT).await;
    }
}
