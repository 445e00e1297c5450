//! A node's answer to `ADMIN RECOVER`: all that its replicas know, without the help of any leader.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::region::ReplicaStatus;
use crate::catalog::Traces;
use crate::types::{LogId, RegionId, ReplicaId};

/// The replicas of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    /// Replicas with lower ids were lost with an earlier store.
    pub(crate) first: ReplicaId,
    pub(crate) open: Vec<OpenReplica>,
    pub(crate) closed: BTreeMap<ReplicaId, RegionId>,
    /// The replicas that are being reopened or repaired.
    pub(crate) recovering: BTreeSet<ReplicaId>,
    pub(crate) traces: Traces,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OpenReplica {
    pub status: ReplicaStatus,
    /// The last entry in its log, committed or not.
    pub last: Option<LogId>,
}
