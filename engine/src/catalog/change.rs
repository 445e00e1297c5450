//! An operator's change to the placement of replicas.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::types::{NodeId, RegionId, ReplicaId};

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
    /// `ADMIN RECOVER WITHOUT NODES n, .. [ACCEPT DATA LOSS]`. The frontend carries it out, and meta refuses it.
    #[non_exhaustive]
    Recover {
        /// The nodes whose replicas are lost.
        without: BTreeSet<NodeId>,
        /// False: the statement only reports.
        accepts_loss: bool,
    },
    /// One result of `ADMIN RECOVER`.
    #[non_exhaustive]
    Recovered {
        /// The region.
        region: RegionId,
        /// Its only member from now on.
        survivor: ReplicaId,
        /// The schema that it has applied.
        schema_version: u64,
    },
}
