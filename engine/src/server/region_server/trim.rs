//! Keeps the node's log short.
//!
//! A segment is deleted when no entry in it or before it is needed. An entry is needed until it is flushed, and then
//! for lagging followers ([`Options::raft_keep_entries`](crate::options::Options::raft_keep_entries)). So one rarely
//! written replica retains everything that the others have written since.
//!
//! Entries in closed segments are purged as soon as they are flushed and every replica has applied them. If the log has
//! hardly grown since the last check, the replicas flush so that they can purge. So an idle log has only its open
//! segment. Followers also check what their peers have applied, because any of them may be the leader when a lagging
//! follower returns.
//!
//! When there are more segments than [`Options::log_segments`](crate::options::Options::log_segments), the replicas
//! that need the oldest ones flush and purge those entries. A follower that lags that far gets a snapshot. Two kinds of
//! entries cannot be purged and are rewritten at the end of the log: uncommitted entries of a group without a majority,
//! and entries that a follower needs after a snapshot in transfer.
//!
//! A disk that is nearly full keeps no closed segment. That makes room for the compactions that free more. Nor does it
//! wait for the flush interval to free the rows of a released pin.
//!
//! The check runs every 30 s. The log has hardly grown if it has gained less than a sixteenth of a segment since.
//!
//! Not here: replicas that are closed or await repair. They keep their entries, which move only off a damaged segment.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use futures::future::join_all;
use futures::stream::{self, StreamExt};
use seedbed_io::runtime::{sleep, timeout};
use tokio::sync::Mutex;

use super::{RegionServer, State};
use crate::disk::room_of;
use crate::error::{Error, Result};
use crate::protocol::{Request, Response};
use crate::types::{LogId, NodeId, ReplicaId, Room};

/// Interval between retries for entries that could not be released.
const AGAIN: Duration = Duration::from_secs(30);

/// Interval between checks of the free space.
const SPACE_CHECK: Duration = Duration::from_secs(5);

/// Interval between checks for entries that no replica needs.
const PURGE_CHECK: Duration = Duration::from_secs(30);

/// A log is idle if it grows by less than `1 / RESTING_PART` of a segment between two checks. Only then do replicas
/// flush in order to purge. On a busy node, a flush for each segment would write small files.
const RESTING_PART: u64 = 16;

impl RegionServer {
    /// Keeps the log short. Failures are retried later.
    pub(crate) async fn trim_log(&self) -> Infallible {
        tokio::select! {
            biased;
            never = self.keep_to_limit() => never,
            never = Box::pin(self.purge_unneeded()) => never,
        }
    }

    /// Purges the entries of closed segments that every replica has.
    async fn purge_unneeded(&self) -> Infallible {
        let options = &self.context.options;
        let jobs = usize::try_from(options.open_jobs).unwrap_or(usize::MAX);
        loop {
            let (segment, offset) = self.log.end();
            sleep(PURGE_CHECK).await;
            let is_resting = self.log.end() <= (segment, offset + options.log_segment_bytes / RESTING_PART);

            let holders = self.log.holders(1);
            let applied = &self.applied_by_peers(&holders).await;
            let purging = stream::iter(holders).for_each_concurrent(jobs, |(replica, upto)| async move {
                if let Err(err) = self.purge_applied(replica, upto, applied, is_resting).await {
                    tracing::debug!(%replica, %err, "cannot purge the entries that every replica has");
                }
            });
            purging.await;
        }
    }

    /// The last applied entry of each replica on the other nodes of the `holders`' groups. Silent nodes are missing.
    async fn applied_by_peers(&self, holders: &[(ReplicaId, u64)]) -> BTreeMap<ReplicaId, LogId> {
        let router = &self.context.router;
        let mut nodes: BTreeSet<NodeId> = BTreeSet::new();
        for replica in holders.iter().filter_map(|(id, _)| self.replica(*id).ok()) {
            nodes.extend(replica.group.standing().membership.replicas.into_values());
        }
        nodes.retain(|node| *node != self.identity.node && !router.vitals().is_silent(*node));

        let within = Duration::from_millis(self.context.options.rpc_timeout_ms);
        let asked =
            Vec::from_iter(nodes.iter().map(|node| router.call(*node, Request::Status { region: None }, within)));
        let mut applied = BTreeMap::new();
        for answer in join_all(asked).await {
            if let Ok(Response::Status(replicas)) = answer {
                applied.extend(replicas.iter().filter_map(|status| Some((status.replica, status.applied?))));
            }
        }
        applied
    }

    /// Purges those of a replica's entries up to `upto` that it has flushed, and that all its peers have `applied`.
    async fn purge_applied(
        &self,
        id: ReplicaId,
        upto: u64,
        applied: &BTreeMap<ReplicaId, LogId>,
        may_flush: bool,
    ) -> Result<()> {
        let replica = self.replica(id)?;
        let own = self.status_of(&replica);
        let index = |entry: Option<LogId>| entry.map(|entry| entry.index);
        let of_peers = own.members.keys().filter(|member| **member != id).map(|peer| index(applied.get(peer).copied()));
        let everywhere = of_peers.fold(index(own.applied).min(Some(upto)), Option::min);
        let purged = index(self.log.replica(id).state().purged);
        let Some(upto) = everywhere.filter(|upto| Some(*upto) > purged) else { return Ok(()) };

        // The flush of a damaged replica may block until a repair has received all files.
        if may_flush && !replica.is_damaged() && index(own.flushed) < Some(upto) {
            replica.clone().flush().await?;
        } else if index(own.flushed) <= purged {
            return Ok(());
        }
        replica.group.purge(upto).await.map(drop)
    }

    /// Trims whenever the log has a new segment.
    async fn keep_to_limit(&self) -> Infallible {
        let mut segments = self.log.watch_segments();
        let options = &self.context.options;
        let jobs = usize::try_from(options.open_jobs).unwrap_or(usize::MAX);
        let one_at_a_time = Mutex::new(());
        loop {
            let is_short = self.is_short_of_space();
            if is_short {
                // Less garbage is worth a sweep now, and a resting table brings no flush that would wake its worker.
                self.table_regions().iter().for_each(|region| region.wake_compaction());
            }
            let most = if is_short { 1 } else { options.log_segments };
            let holders = self.log.holders(most);
            let letting_go = stream::iter(holders).map(async |(replica, upto)| {
                let kept = self.let_go(replica, upto, &one_at_a_time).await;
                if let Err(err) = &kept {
                    tracing::debug!(%replica, %err, "cannot release a replica's old log entries");
                }
                kept.is_err()
            });
            let kept: Vec<bool> = letting_go.buffer_unordered(jobs).collect().await;
            // Segments that the rewrites created do not trigger another pass.
            segments.mark_unchanged();
            // Entries that are needed now may be released later. So may those that were written during this pass.
            let changed = match kept.contains(&true) || !self.log.holders(most).is_empty() {
                true => timeout(AGAIN, segments.changed()).await.unwrap_or(Ok(())),
                false => loop {
                    match timeout(SPACE_CHECK, segments.changed()).await {
                        Ok(changed) => break changed,
                        Err(_) if self.is_short_of_space() != is_short => break Ok(()),
                        Err(_) => {}
                    }
                },
            };
            if changed.is_err() {
                std::future::pending::<!>().await;
            }
        }
    }

    /// The size of the largest file of a region that a pin or a paused view keeps from compacting.
    pub(in crate::server) fn largest_pinned_file(&self) -> u64 {
        let mut regions = self.table_regions();
        regions.retain(|region| !region.pins().is_empty() || region.legs().iter().any(|(_, leg)| leg.is_paused));
        regions
            .iter()
            .filter_map(|region| region.version().files().map(|file| file.meta().bytes).max())
            .max()
            .unwrap_or(0)
    }

    fn is_short_of_space(&self) -> bool {
        room_of(self.context.disk.as_ref()).is_some_and(Room::is_short)
    }

    async fn let_go(&self, id: ReplicaId, upto: u64, one_at_a_time: &Mutex<()>) -> Result<()> {
        let options = &self.context.options;
        let replica = match self.replica(id) {
            Err(_) if self.log.has_condemned() => {
                let _one = one_at_a_time.lock().await;
                return self
                    .log
                    .replica(id)
                    .write_again(options.region_buffer_reject_bytes.max(options.log_segment_bytes))
                    .await;
            }
            replica => replica?,
        };
        let letting_go = async {
            match &replica.state {
                // Its flush may block until a repair has received all files. Do not wait for that.
                State::Region(region) if region.is_damaged() => {
                    return Err(Error::Busy { what: format!("replica {id} is being repaired") });
                }
                State::Region(_) | State::Meta(_) => replica.clone().flush().await?,
            }
            replica.group.purge(upto).await
        };
        let most = match letting_go.await {
            Ok(true) => return Ok(()),
            // Rewrite at most as much as a region may have in flight.
            Ok(false) => options.region_buffer_reject_bytes.max(options.log_segment_bytes),
            // A follower that receives a snapshot needs all entries after it, which may be many.
            Err(Error::Busy { .. }) => options.log_segment_bytes,
            Err(err) => return Err(err),
        };
        // Concurrent rewrites would form one large batch that delays every other write.
        let _one = one_at_a_time.lock().await;
        self.log.replica(id).write_again(most).await
    }
}
