//! A planned leader transfer: the leader keeps serving until its successor, the *heir*, has caught up.
//!
//! A leader accepts no write from the start of a transfer until the heir has the whole log and has won the election.
//! Under constant writes, an heir never has all entries. So it counts as caught up if it reaches, within a short time,
//! the commit index from the start of that time. It then needs no longer than that for the entries that were written
//! meanwhile.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use seedbed_io::runtime::{sleep, timeout};

use super::{Group, fatal};
use crate::error::Result;
use crate::protocol::{Request, Response};
use crate::raft::stall::heir;
use crate::raft::types::log_id;
use crate::types::{LogId, NodeId, ReplicaId};

/// An heir counts as caught up with at most this many entries left to apply, because its status is always a little old.
const UNAPPLIED_MAX: u64 = 32;

impl Group {
    /// As [`Group::transfer`], but only if `to` catches up `within` this time, answers its beats and does not drain.
    /// `applied` is from its latest status. Returns whether the transfer has begun.
    pub(crate) async fn transfer_if_caught_up(
        &self,
        to: ReplicaId,
        applied: Option<LogId>,
        within: Duration,
    ) -> Result<bool> {
        // Wait only if this call would start a transfer. Otherwise `transfer` fails, does nothing, or repeats an
        // earlier one.
        let raft = self.standing();
        let is_voter = raft.membership.voters.iter().all(|set| set.contains(&to));
        let is_serving = raft.is_leader && !self.contact().has_resigned(raft.term);
        if is_serving
            && is_voter
            && to != self.replica
            && let Some(node) = raft.membership.replicas.get(&to)
        {
            let has_caught_up = timeout(within, self.until_caught_up(to, *node, applied, within)).await.is_ok();
            let mut followers = self.followers();
            followers.retain(|follower| follower.replica == to);
            if !has_caught_up || heir(&followers, self.stall.patience()).is_none() {
                return Ok(false);
            }
            // A restarted heir accepts a transfer only after it has received an append. The leader sends none during a
            // transfer, so send one now.
            self.raft.trigger().heartbeat().await.map_err(fatal)?;
        }
        self.transfer(to).await.map(|()| true)
    }

    /// Whether this replica leads, or has had an append since it was opened.
    pub(crate) fn has_met_leader(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.state.is_leader() || metrics.last_leader_contact.is_some()
    }

    /// Waits until another replica is known to lead, for at most an election timeout.
    pub(crate) async fn until_succeeded(&self) {
        let mut metrics = self.raft.metrics();
        let succeeded = async {
            while metrics.borrow_watched().current_leader.is_none_or(|leader| leader == self.replica.0) {
                if metrics.changed().await.is_err() {
                    return;
                }
            }
        };
        let _ = timeout(self.stall.patience(), succeeded).await;
    }

    /// Waits until `heir` has stored and nearly applied all entries that are committed now.
    async fn until_caught_up(&self, heir: ReplicaId, node: NodeId, mut applied: Option<LogId>, within: Duration) {
        let mut metrics = self.raft.metrics();
        let goal = metrics.borrow_watched().local_committed.as_ref().map(log_id);
        while self.matched(heir) < goal {
            if metrics.changed().await.is_err() {
                return;
            }
        }

        // Only the heir knows what it has applied.
        let index = |entry: Option<LogId>| entry.map_or(0, |entry| entry.index);
        while index(applied) + UNAPPLIED_MAX < index(goal) {
            sleep(within / 32).await;
            let status = Request::Status { region: Some(self.region) };
            if let Ok(Response::Status(replicas)) = self.router.call(node, status, within).await {
                applied = replicas.iter().find(|one| one.replica == heir).and_then(|one| one.applied);
            }
        }
    }
}
