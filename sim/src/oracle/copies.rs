//! Records what [`owed`](super::owed) and its checks need to know of each replica.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use engine::event::{Event, LaterEvent};
use engine::meta::MetaState;
use engine::types::{LogId, NodeId, RegionId, ReplicaId};

use super::availability::NAME;
use super::owed::reserve_of;
use super::{Context, Notice, Oracle, Violation};
use crate::disk::SimDisk;

/// Something that a region at rest does not do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Unrest {
    Election,
    Transfer,
    Snapshot,
    NewReplica,
    Repair,
    /// Any event of a node, by its name. A retry may repeat it, at the pace of its backoff.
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
pub(crate) struct Copies {
    pub disks: BTreeMap<NodeId, SimDisk>,
    pub closed: BTreeSet<ReplicaId>,
    /// The replicas whose damage a read has met, until they are repaired, or their node has forgotten it.
    pub broken: BTreeSet<ReplicaId>,
    /// The replicas whose damage each node remembers. It forgets when its store opens, or when an operator closes them.
    reported: BTreeMap<NodeId, BTreeSet<ReplicaId>>,
    /// The newest membership of each replica.
    pub voters: BTreeMap<ReplicaId, (LogId, Vec<Vec<ReplicaId>>)>,
    /// The last entry in each replica's state.
    pub applied: BTreeMap<ReplicaId, Option<LogId>>,
    /// In the order of their times.
    pub unrest: BTreeMap<RegionId, Vec<Disturbance>>,
    /// While this is set, `unrest` gets every event.
    pub is_watched: bool,
    /// For each node that had its reserve when it last got a replica: the bytes that clients have written since.
    written_since_copy: BTreeMap<NodeId, u64>,
}

impl fmt::Display for Unrest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Unrest::Election => f.write_str("an election"),
            Unrest::Transfer => f.write_str("a leader transfer"),
            Unrest::Snapshot => f.write_str("a snapshot"),
            Unrest::NewReplica => f.write_str("a new replica"),
            Unrest::Repair => f.write_str("a repair"),
            Unrest::Other(event, node) => write!(f, "{event} on {node}"),
        }
    }
}

impl Copies {
    /// An event without a region counts for meta.
    fn note_work(&mut self, at: Duration, node: NodeId, name: &'static str, region: Option<RegionId>) {
        if self.is_watched {
            let work = Disturbance { at, kind: Unrest::Other(name, node), node, replica: None };
            self.unrest.entry(region.unwrap_or(RegionId::META)).or_default().push(work);
        }
    }

    /// Other programs have filled the node's disk, so its earlier copies are not the cause.
    pub(crate) fn note_crowding(&mut self, node: NodeId) {
        self.written_since_copy.remove(&node);
    }

    /// Whether clients have written too little to explain why the node has used up its reserve.
    pub(crate) fn is_filled_by_copies(&self, node: NodeId, reserve: u64) -> bool {
        self.written_since_copy.get(&node).is_some_and(|written| *written < reserve / 8)
    }
}

impl Oracle for Copies {
    fn name(&self) -> &'static str {
        NAME
    }

    fn on_event(&mut self, at: Duration, node: NodeId, event: &Event) -> Result<(), Violation> {
        self.note_work(at, node, event.name(), event.region());
        let mut note = |region, kind, replica| {
            self.unrest.entry(region).or_default().push(Disturbance { at, kind, node, replica: Some(replica) })
        };
        match *event {
            Event::BecameLeader { region, replica, .. } => note(region, Unrest::Election, replica),
            Event::TransferStarted { region, to, .. } => note(region, Unrest::Transfer, to),
            // A damaged replica may not open. It then refuses the first message, which counts as a retry.
            Event::SnapshotSending { to, .. } if self.broken.contains(&to) => {}
            Event::SnapshotSending { region, to, .. } => note(region, Unrest::Snapshot, to),
            Event::ReplicaCreated { region, replica } => {
                note(region, Unrest::NewReplica, replica);
                if self.disks.get(&node).is_some_and(|disk| disk.free_bytes() >= reserve_of(disk.total_bytes()) / 2) {
                    self.written_since_copy.insert(node, 0);
                }
            }
            Event::WriteProposed { bytes, .. } => self.written_since_copy.values_mut().for_each(|sum| *sum += bytes),
            Event::LogOpened { .. } => _ = self.reported.remove(&node),
            Event::ReplicaClosed { replica, .. } => {
                self.closed.insert(replica);
                self.reported.entry(node).or_default().remove(&replica);
            }
            Event::ReplicaOpened { replica, flushed, .. } => {
                self.closed.remove(&replica);
                if !self.reported.entry(node).or_default().contains(&replica) {
                    self.broken.remove(&replica);
                }
                self.applied.insert(replica, flushed);
            }
            Event::Applied { replica, log_id, .. } | Event::SnapshotInstalled { replica, last: log_id, .. } => {
                self.applied.insert(replica, Some(log_id));
            }
            Event::FileDamaged { replica, .. } | Event::ReplicaLost { replica, .. } => {
                self.broken.insert(replica);
                self.reported.entry(node).or_default().insert(replica);
            }
            Event::ReplicaMended { region, replica, .. } => {
                note(region, Unrest::Repair, replica);
                self.broken.remove(&replica);
            }
            Event::MembershipEffective { replica, log_id, ref voters } => {
                self.voters.insert(replica, (log_id, voters.clone()));
            }
            _ => {}
        }
        Ok(())
    }

    fn observe_later(&mut self, context: &Context<'_>, _: &MetaState, event: &LaterEvent) -> Result<(), Violation> {
        self.note_work(context.at, context.node, event.name(), event.region());
        if let LaterEvent::LogRestored { replica, .. } = event {
            self.broken.remove(replica);
        }
        Ok(())
    }

    fn on_notice(&mut self, _: Duration, notice: Notice<'_>) -> Result<(), Violation> {
        if let Notice::Started(node, disk) = notice {
            self.disks.insert(node, disk.clone());
        }
        Ok(())
    }
}
