//! An operator's changes to the cluster, and their status.

use serde::{Deserialize, Serialize};

pub use crate::catalog::ClusterChange;
use crate::types::NodeId;

/// A node's place in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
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
#[non_exhaustive]
pub struct ClusterStatus {
    pub(crate) nodes: Vec<NodeStatus>,
    /// What the changes wait for. None: all are complete.
    pub(crate) waits_for: Option<String>,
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
    /// What its removal waits for.
    pub waits_for: Option<String>,
}
