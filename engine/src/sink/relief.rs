//! A leader that lacks disk space or a way to the brokers hands over, but only to a replica that has both.
//!
//! So the leadership stays where it is while the brokers are down for everyone.

use std::sync::atomic::Ordering;
use std::time::Duration;

use seedbed_io::runtime::sleep;

use super::{Leader, Sinks};
use crate::error::{Error, Invalid, Result};
use crate::kafka::Connection;
use crate::region::Region;
use crate::source::reports::busy;

impl Sinks {
    /// Fails unless this node can log `bytes` in the sink's region, and can reach the leader of each partition.
    pub(crate) async fn check_fitness(&self, region: &Region, bytes: u64) -> Result<()> {
        self.require_room(region, bytes as usize)?;
        let table = region.applied_table();
        let not_a_sink = || Error::invalid(Invalid::Request, format!("{} is not a sink", table.name));
        let sink = table.schema.sink().ok_or_else(not_a_sink)?;
        let broker = self.broker(sink)?;

        let mut found = Err(busy("the configuration names no address".into()));
        for address in &broker.addresses {
            found =
                Connection::describe(None, broker, address, &sink.topic, &self.options).await.map(|(_, found)| found);
            if found.is_ok() {
                break;
            }
        }
        for address in found?.by_leader().into_keys().flatten() {
            Connection::open(broker, &address, &self.options).await?;
        }
        Ok(())
    }
}

impl Leader<'_> {
    /// Never returns.
    pub(super) async fn relieve(&self) {
        let Leader { sinks, group, region, .. } = *self;
        let patience = Duration::from_millis(sinks.options.rpc_timeout_ms.saturating_mul(3));
        loop {
            sleep(patience).await;
            let mut members = group.standing().membership;
            let voters = members.voters;
            members.replicas.retain(|id, _| *id != group.replica() && voters.iter().all(|set| set.contains(id)));
            let is_troubled = sinks.errors().contains_key(&region.region()) || self.is_blind();
            let bytes = self.refused_bytes.load(Ordering::Relaxed) as u64;
            if members.replicas.is_empty() || !is_troubled || sinks.check_fitness(region, bytes).await.is_ok() {
                continue;
            }

            for (replica, node) in members.replicas {
                if sinks.frontend.check_sink_at(node, region.region(), bytes, patience).await.is_ok() {
                    // The brokers may have come back for everyone meanwhile.
                    if sinks.check_fitness(region, bytes).await.is_err() {
                        let _ = group.transfer(replica).await;
                    }
                    break;
                }
            }
        }
    }
}
