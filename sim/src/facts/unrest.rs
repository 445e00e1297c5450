//! Records the activity that an idle, healthy region does not have: elections, leader transfers, raft snapshots, new
//! replicas and repeated repairs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::event::Event;
use engine::types::{NodeId, RegionId, ReplicaId};

use super::Input;
use super::replicas::Replicas;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Unrest {
    Election,
    Transfer,
    Snapshot,
    NewReplica,
    Repair,
    /// Any event, with its name and its node. Recorded only while all events are watched. A node that retries may
    /// repeat the event once for each backoff.
    Other(&'static str, NodeId),
}

pub(crate) struct Disturbance {
    pub at: Duration,
    pub kind: Unrest,
    /// The node that acts, and the replica that it acts on.
    pub node: NodeId,
    pub replica: Option<ReplicaId>,
}

#[derive(Default)]
pub(crate) struct Disturbances {
    regions: BTreeMap<RegionId, Vec<Disturbance>>,
    repaired: BTreeSet<ReplicaId>,
    /// While this is set, every event is a disturbance.
    is_watched: bool,
}

impl Disturbances {
    pub(super) fn receive(&mut self, at: Duration, input: Input<'_>, replicas: &Replicas) {
        let Some((node, event)) = input.event() else { return };
        if self.is_watched {
            // An event without a region counts for meta.
            let work = Disturbance { at, kind: Unrest::Other(event.name(), node), node, replica: None };
            self.regions.entry(event.region().unwrap_or(RegionId::META)).or_default().push(work);
        }

        let (region, kind, replica) = match *event {
            Event::BecameLeader { region, replica, .. } => (region, Unrest::Election, replica),
            Event::TransferStarted { region, to, .. } => (region, Unrest::Transfer, to),
            // A snapshot to a damaged replica does not count. That replica may be unable to open and refuse the first
            // message, so the sending counts as a retry.
            Event::SnapshotSending { region, to, .. } if !replicas.get(to).is_broken => (region, Unrest::Snapshot, to),
            Event::ReplicaCreated { region, replica } => (region, Unrest::NewReplica, replica),
            // The first repair may come at any time, because the only intact copy may be on a sick node.
            Event::ReplicaMended { region, replica, .. } if !self.repaired.insert(replica) => {
                (region, Unrest::Repair, replica)
            }
            _ => return,
        };
        self.regions.entry(region).or_default().push(Disturbance { at, kind, node, replica: Some(replica) });
    }

    /// Starts or ends the record of all events. Returns whether they were recorded before.
    pub(crate) fn watch(&mut self, is_watched: bool) -> bool {
        std::mem::replace(&mut self.is_watched, is_watched)
    }

    /// Oldest first.
    pub(crate) fn of(&self, region: RegionId) -> &[Disturbance] {
        self.regions.get(&region).map_or(&[], Vec::as_slice)
    }
}

#[cfg(test)]
mod tests {
    use engine::types::LogId;

    use super::*;

    #[test]
    fn only_the_first_repair_of_each_replica_is_no_unrest() {
        let disturbed_by = |repaired: &[u64]| {
            let (mut unrest, region) = (Disturbances::default(), RegionId::META);
            for replica in repaired.iter().copied().map(ReplicaId) {
                let event = Event::ReplicaMended { region, replica, from: NodeId(3), last: LogId::default() };
                unrest.receive(Duration::ZERO, Input::Event(NodeId(replica.0), &event), &Replicas::default());
            }
            Vec::from_iter(unrest.of(region).iter().map(|one| (one.kind, one.replica)))
        };
        assert!(disturbed_by(&[1, 2]).is_empty());
        assert_eq!(disturbed_by(&[1, 2, 1]), [(Unrest::Repair, Some(ReplicaId(1)))]);
    }
}
