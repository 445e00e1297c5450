//! Decides whether a sink may still send. The check comes right before each request with batches, because the way to
//! a broker can take any time.
//!
//! The leader may hear of none of these ends:
//!
//! | what has ended | the check that fails |
//! |---|---|
//! | its term | its ReadIndex |
//! | its replica or its node, by meta's roster | the node's lease |
//! | the sink | meta no longer lists it |
//!
//! The lease cannot replace the last check. A CASCADE, and a drop on dead nodes, return before the sink's fence.

use std::time::Duration;

use futures::future::BoxFuture;
use seedbed_io::runtime::Instant;

use super::Leader;
use crate::error::Result;
use crate::raft::Group;

/// Meta's answer counts for this long. So the cut of a short pass covers all of its requests.
const LISTING_AGE_MAX: Duration = Duration::from_millis(500);

/// The lease of the node.
pub(crate) trait Leased: Send + Sync {
    /// Fails if the roster has ended the replica, or if the node gets no lease `within` that time.
    fn check<'a>(&'a self, group: &'a Group, within: Duration) -> BoxFuture<'a, Result<()>>;
}

impl Leader<'_> {
    /// Fails if the sink was dropped or refilled before the call.
    pub(super) async fn permit(&self) -> Result<()> {
        let began = Instant::now();
        self.check_not_ended().await?;
        // After a pause or a late answer, the result says little about the present.
        if began.elapsed() > Duration::from_millis(self.sinks.options.election_min_ms) {
            self.check_not_ended().await?;
        }
        Ok(())
    }

    pub(super) fn record_listing(&self, asked: Instant) {
        *self.listed_at.lock() = Some(asked);
    }

    async fn check_not_ended(&self) -> Result<()> {
        let (sinks, now) = (self.sinks, Instant::now());
        let within = Duration::from_millis(sinks.options.rpc_timeout_ms);
        sinks.lease.check(self.group, within).await?;

        let listed_at = *self.listed_at.lock();
        if listed_at.is_none_or(|at| at.elapsed() >= LISTING_AGE_MAX) {
            sinks.frontend.lineage(self.table, None).await?;
            self.record_listing(now);
        }
        self.group.read_index().await.map(drop)
    }
}
