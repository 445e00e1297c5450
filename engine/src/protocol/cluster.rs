//! An operator's changes to the cluster, and their status.

use std::fmt;

use serde::{Deserialize, Serialize};

pub use crate::catalog::ClusterChange;
use crate::types::{NodeId, RegionId, TableId, Timestamp};

/// A node's place in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeState {
    /// It can get new replicas.
    Active,
    /// Its replicas are being moved away. They still vote.
    Draining,
    /// It has left for good.
    Removed,
}

impl NodeState {
    pub(crate) fn name(self) -> &'static str {
        match self {
            NodeState::Active => "active",
            NodeState::Draining => "draining",
            NodeState::Removed => "removed",
        }
    }
}

/// The nodes, and the progress of the changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterStatus {
    pub(crate) nodes: Vec<NodeStatus>,
    /// What the changes wait for. None: all are complete.
    pub(crate) waits_for: Option<String>,
    /// Only in the answer to `Request::ClusterHealth`.
    pub(crate) health: Option<HealthStatus>,
    /// The tables and views that grow to three replicas with the cluster.
    pub following: Vec<TableId>,
}

/// Meta's view of health.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HealthStatus {
    pub nodes: Vec<NodeCondition>,
    pub fills: Vec<FillWait>,
}

/// The health of a node that has not been removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeCondition {
    pub node: NodeId,
    /// None: it is usable.
    pub trouble: Option<Trouble>,
    /// When it became usable or unusable. None: no change is known.
    pub since: Option<Timestamp>,
    pub free_bytes: Option<u64>,
}

/// Why a node is not usable. It is stored in meta's log, so append only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Trouble {
    /// It does not answer.
    Silent,
    /// Its disk hangs or fails.
    SickDisk,
    /// Half of its disk's reserve is used up.
    FullDisk,
}

impl Trouble {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Trouble::Silent => "silent",
            Trouble::SickDisk => "sick_disk",
            Trouble::FullDisk => "full_disk",
        }
    }
}

/// What a view, one of its stages, or the indexes of a table wait for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FillWait {
    pub table: TableId,
    /// The name that users know.
    pub name: String,
    pub what: String,
}

impl ClusterStatus {
    /// The nodes that have left for good.
    pub fn removed(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().filter(|one| one.state == NodeState::Removed).map(|one| one.node)
    }
}

/// A row of `sys.nodes`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeStatus {
    pub node: NodeId,
    pub state: NodeState,
    /// Its replicas of tables and views.
    pub replicas: u64,
    pub has_meta: bool,
    /// What its removal, or the repair of its replicas, waits for.
    pub waits_for: Option<String>,
}

/// Why a node has not caught up, and should get no leader yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lag {
    /// The node is opening its store.
    Starting,
    /// It is about to stop itself.
    Draining,
    /// It follows a leader on the given node, and that node has not reported what it has applied.
    Unanswered(NodeId),
    /// One of its replicas is behind the others.
    Behind {
        /// The first such region.
        region: RegionId,
        /// The entries that the replica has yet to apply.
        entries: u64,
    },
}

impl fmt::Display for Lag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Lag::Starting => f.write_str("it is opening its store"),
            Lag::Draining => f.write_str("it is shutting down"),
            Lag::Unanswered(leader) => write!(f, "{leader} has not told it how far its regions are"),
            Lag::Behind { region, entries } => write!(f, "its replica of region {region} is {entries} entries behind"),
        }
    }
}
