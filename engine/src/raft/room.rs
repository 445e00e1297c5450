//! Keeps replication from filling a disk.
//!
//! A receiver admits a snapshot or a batch of entries by its size. A new replica must leave the whole reserve, and a
//! voter a part of it. The sender makes the same check on the receiver's last report, so that it does not send in vain.

use std::collections::BTreeMap;

use openraft::EntryPayload;
use parking_lot::{Mutex, MutexGuard};

use super::types::{Membership, RaftEntry};
use crate::error::{Error, IoKind, Result};
use crate::types::{Purpose, ReplicaId, Room};

/// This much is always admitted: the entries that elect a leader, change the members or free space are small.
const SMALL_BYTES: u64 = 2 << 10;

/// The followers that have no room for what their leader has to send next.
#[derive(Default)]
pub(crate) struct FullFollowers(Mutex<BTreeMap<ReplicaId, Error>>);

impl FullFollowers {
    /// Records whether `follower` took what it was to get, or refused it for lack of room.
    pub(crate) fn record<T>(&self, follower: ReplicaId, outcome: &Result<T>) {
        match outcome {
            Ok(_) => _ = self.inner().remove(&follower),
            Err(full @ Error::Io { kind: IoKind::StorageFull, .. }) => _ = self.inner().insert(follower, full.clone()),
            Err(_) => {}
        }
    }

    /// Fails with the follower's last refusal.
    pub(crate) fn check(&self, follower: ReplicaId) -> Result<()> {
        self.inner().get(&follower).cloned().map_or(Ok(()), Err)
    }

    fn inner(&self) -> MutexGuard<'_, BTreeMap<ReplicaId, Error>> {
        self.0.lock()
    }
}

/// Fails with `storage_full` unless the disk of `replica` has room for `bytes`.
pub(crate) fn admit(
    replica: ReplicaId,
    room: Option<Room>,
    bytes: u64,
    purpose: impl FnOnce() -> Purpose,
) -> Result<()> {
    let Some(room) = room.filter(|room| bytes > SMALL_BYTES && !room.fits(bytes, Purpose::Growth)) else {
        return Ok(());
    };
    let (free, needed) = (room.free_bytes, room.needed(bytes, purpose()));
    if free >= needed {
        return Ok(());
    }
    let message = format!("the disk of replica {replica} is full: {free} bytes are free, and it needs {needed}");
    Err(Error::Io { kind: IoKind::StorageFull, message })
}

/// The purpose of what `replica` receives.
pub(crate) fn purpose(replica: ReplicaId, members: &Membership) -> Purpose {
    if members.voters.iter().any(|set| set.contains(&replica)) { Purpose::Upkeep } else { Purpose::Growth }
}

/// The bytes of the commands in `entries`.
pub(crate) fn payload_bytes(entries: &[RaftEntry]) -> u64 {
    let bytes = |entry: &RaftEntry| match &entry.payload {
        EntryPayload::Normal(proposal) => proposal.0.len() as u64,
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    };
    entries.iter().map(bytes).sum()
}
