//! Replaces damaged entries with a peer's copies. In one raft group, entries with the same id have the same payload.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{Entry, ReplicaLog};
use crate::error::Result;
use crate::types::LogId;

impl ReplicaLog {
    /// The entries that are known to be damaged.
    pub(crate) fn damaged_entries(&self) -> Vec<LogId> {
        self.log.shared.core().index.rotten(self.replica).into_iter().map(|(id, _)| id).collect()
    }

    /// The payload of the entry `id`, if this log has it intact.
    pub(crate) async fn copy_of(&self, id: LogId) -> Option<Bytes> {
        let entry = self.read(id.index..id.index.saturating_add(1), 0).await.ok()?.pop()?;
        (entry.id == id).then_some(entry.payload)
    }

    /// Writes all entries again, and takes the damaged ones from `copies`. A copy must have its entry's checksum.
    pub(crate) async fn restore(&self, copies: BTreeMap<LogId, Bytes>) -> Result<()> {
        let damaged = self.log.shared.core().index.rotten(self.replica);
        let mut entries = Vec::new();
        let mut next = 0;
        for (id, slot) in damaged {
            let copy = copies.get(&id).filter(|copy| crc32fast::hash(copy) == slot.payload_crc);
            let payload = copy.ok_or_else(|| self.damage(id, slot.place))?.clone();
            entries.extend(self.read(next..id.index, u64::MAX).await?);
            entries.push(Entry { id, payload });
            next = id.index + 1;
        }
        entries.extend(self.read(next..u64::MAX, u64::MAX).await?);
        self.rewrite(entries).await
    }
}
