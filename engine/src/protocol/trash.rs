//! What a node reports of the replicas that it has set aside.

use serde::{Deserialize, Serialize};

use crate::types::{RegionId, ReplicaId, Timestamp};

/// A row of `sys.trash`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashStatus {
    pub(crate) replica: ReplicaId,
    /// None: that file is damaged.
    pub(crate) label: Option<Label>,
    pub(crate) bytes: u64,
    /// Whether it has all log entries after its last flush.
    pub(crate) is_complete: bool,
}

/// The file `label` of a replica in the trash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Label {
    pub region: RegionId,
    pub table: String,
    /// When it was set aside, by the node's clock.
    pub at: Timestamp,
}
