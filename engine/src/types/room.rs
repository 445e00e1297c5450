//! The free space of a node's disk, and how much of it each kind of write must leave.

use serde::{Deserialize, Serialize};

/// The free bytes of a disk, and its reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Room {
    pub free_bytes: u64,
    pub reserve_bytes: u64,
}

/// The purpose of a write. Each may use more of the reserve than the one before it. The rest is for votes, manifests
/// and the small entries that free space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// New rows and new replicas.
    Growth,
    /// Batches that remove rows from a view.
    Retraction,
    /// What a voter needs to follow its leader.
    Upkeep,
    /// The SSTs of a flush or a compaction, which free the log or their inputs.
    Rewrite,
}

impl Room {
    /// The free bytes that a write of `bytes` needs.
    pub(crate) fn needed(self, bytes: u64, purpose: Purpose) -> u64 {
        bytes.saturating_add(match purpose {
            Purpose::Growth => self.reserve_bytes,
            Purpose::Retraction => self.reserve_bytes / 2,
            Purpose::Upkeep => self.reserve_bytes / 4,
            Purpose::Rewrite => self.reserve_bytes / 8,
        })
    }

    pub(crate) fn fits(self, bytes: u64, purpose: Purpose) -> bool {
        self.free_bytes >= self.needed(bytes, purpose)
    }

    /// Whether the node should free what it can.
    pub(crate) fn is_short(self) -> bool {
        self.free_bytes < 2 * self.reserve_bytes
    }

    /// Whether the node is about to stop following its leaders.
    pub(crate) fn is_exhausted(self) -> bool {
        self.free_bytes < self.reserve_bytes / 2
    }
}
