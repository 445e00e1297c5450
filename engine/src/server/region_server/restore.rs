//! Repairs damaged log entries from the logs of peers.
//!
//! A snapshot repairs only the entries that some peer has applied. A group whose majority is closed for damage applies
//! nothing more. So a closed replica can also fetch single entries, and it serves its intact ones to the others.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use super::RegionServer;
use crate::error::{Error, Result};
use crate::event::Event;
use crate::protocol::{RegionRequest, Response};
use crate::types::{LogId, RegionId, ReplicaId};

impl RegionServer {
    /// The payload of an entry, from an open or recovering replica of `region`.
    pub(in crate::server) async fn log_entry(&self, region: RegionId, entry: LogId) -> Result<Bytes> {
        let replicas = self.replicas().ids_of_region(region);
        for replica in replicas {
            if let Some(payload) = self.log.replica(replica).copy_of(entry).await {
                return Ok(payload);
            }
        }
        Err(Error::Busy { what: format!("this node has no intact copy of entry {entry} of region {region}") })
    }

    /// Restores the damaged entries of a replica that is not open, if the peers have all of them.
    pub(in crate::server) async fn restore_log(&self, region: RegionId, replica: ReplicaId) {
        let log = self.log.replica(replica);
        let mut copies = BTreeMap::new();
        for entry in log.damaged_entries() {
            let Some(copy) = self.fetch_entry(region, entry).await else { return };
            copies.insert(entry, copy);
        }
        if copies.is_empty() {
            return;
        }

        let entries = copies.len() as u64;
        match log.restore(copies).await {
            Ok(()) => self.context.events.detail(|| Event::LogRestored { region, replica, entries }),
            Err(err) => tracing::warn!(%region, %replica, %err, "cannot restore the log yet"),
        }
    }

    async fn fetch_entry(&self, region: RegionId, entry: LogId) -> Option<Bytes> {
        let within = Duration::from_millis(self.context.options.rpc_timeout_ms);
        for node in self.context.nodes.iter().filter(|node| **node != self.identity.node) {
            let answer = self.context.router.call(*node, RegionRequest::LogEntry { entry }.to(region), within).await;
            if let Ok(Response::LogEntry(payload)) = answer {
                return Some(payload);
            }
        }
        None
    }
}
