//! Refuses writes before the disk is full.
//!
//! Once an append to the log has failed, the outcome of its writes is unknown and the whole store must be reopened. A
//! node therefore refuses new rows while it still has a reserve. A refused write was never proposed. The reserve is for
//! votes, flushes and the statements that free space.
//!
//! The versions behind a pin are freed only by a compaction, which writes before it deletes. So the reserve grows while
//! there is a pin. That does not hold for the later windows of a view, because they release the view's pin.
//!
//! Followers refuse such requests too, which tells a frontend whether another leader would help. Raft admits its own
//! messages (`raft::room`).
//!
//! Flushes, compactions, a voter's replication and the removal of a view's rows may use a part of the reserve. New
//! files end at about the reserve's size, so the sweep of one file has room. A pin adds twice the largest pinned file
//! to the reserve, up to a quarter of the disk or 2 GiB.
//!
//! A node that is into its reserve keeps its replicas, but leads only as a last resort. A hand-over prefers any voter
//! with room, and the node stands for election one election timeout after those voters.
//!
//! The log frees only whole segments, so a disk needs room for several of `log_segment_bytes`. A view follows a
//! TRUNCATE row by row. On a full disk, the keys that it deletes must fit into half of the reserve.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::disk::{Disk, reserve_of, room_of};
use crate::error::{Error, IoKind, Result};
use crate::frontend::added_bytes;
use crate::protocol::meta::MetaRequest;
use crate::protocol::{RegionRequest, Request};
use crate::types::{NodeId, Purpose};

/// A new session needs only this much room, because DROP TABLE needs a session.
const SESSION_BYTES: u64 = 8 << 10;

/// The most that a pin adds to the reserve.
const COMPACTION_BYTES_MAX: u64 = 2 << 30;

/// Counts the bytes of a node's admitted writes, which the disk may not show yet.
#[derive(Default)]
pub(super) struct DiskAdmission {
    in_flight: AtomicU64,
}

/// The bytes of one request. They count until this is dropped.
pub(super) struct Admitted<'a> {
    in_flight: &'a AtomicU64,
    bytes: u64,
}

impl DiskAdmission {
    /// Fails with `storage_full` if `request` adds data and the disk of `node` has no room for it.
    /// `largest_pinned` gives the size of the largest file of a pinned region.
    pub(crate) fn admit(
        &self,
        request: &Request,
        disk: &dyn Disk,
        node: NodeId,
        in_trash: impl FnOnce() -> u64,
        largest_pinned: impl FnOnce() -> u64,
    ) -> Result<Option<Admitted<'_>>> {
        let Some(bytes) = added_bytes(request) else { return Ok(None) };
        let Some(mut space) = disk.space() else { return Ok(None) };
        space.free_bytes += in_trash();
        let for_compaction = (space.total_bytes / 4).min(COMPACTION_BYTES_MAX);
        let reserve = match request {
            Request::Meta(MetaRequest::OpenSession) => SESSION_BYTES,
            Request::Region { request: RegionRequest::Retract { .. }, .. } => {
                room_of(disk).map_or(0, |room| room.needed(0, Purpose::Retraction))
            }
            Request::Region { request: RegionRequest::Absorb { batch, .. }, .. } if batch.to.done.is_some() => {
                reserve_of(space.total_bytes)
            }
            _ if space.free_bytes < 2 * for_compaction + bytes as u64 => {
                reserve_of(space.total_bytes) + (2 * largest_pinned()).min(for_compaction)
            }
            _ => reserve_of(space.total_bytes),
        };

        let admitted = Admitted { in_flight: &self.in_flight, bytes: bytes as u64 };
        let needed = self.in_flight.fetch_add(admitted.bytes, Ordering::Relaxed) + admitted.bytes + reserve;
        if space.free_bytes >= needed {
            return Ok(Some(admitted));
        }
        let free = space.free_bytes;
        let message = format!("the disk of node {node} is full: {free} bytes are free, and it needs {needed}");
        Err(Error::Io { kind: IoKind::StorageFull, message })
    }
}

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        self.in_flight.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
