//! An operator's change to the placement of replicas.

use serde::{Deserialize, Serialize};

use crate::types::NodeId;

/// A new goal for the placement of replicas. Meta logs it, and then moves replicas in the background.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ClusterChange {
    /// `ALTER TABLE name SET (replicas = count)`, or the same of a view or a source.
    SetReplicas {
        /// The table or view.
        name: String,
        /// Whether the name must be that of a materialized view.
        is_view: bool,
        /// The number of replicas of each region.
        count: u32,
    },
    /// `ADMIN REMOVE NODE n`
    RemoveNode(NodeId),
    /// `ADMIN KEEP NODE n`
    KeepNode(NodeId),
    /// `ADMIN REBALANCE`
    Rebalance,
}
