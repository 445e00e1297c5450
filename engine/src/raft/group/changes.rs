//! Changes a group's members. `members` decides each step.

use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver as _;
use openraft::error::{ClientWriteError, RaftError};
use openraft::raft::Precondition;
use tokio::time::Instant;

use super::Group;
use crate::error::{Error, Invalid, Result};
use crate::protocol::Replacement;
use crate::raft::members::{self, Step};
use crate::raft::stall::heir;
use crate::raft::types::{Membership, log_id, raft_log_id};
use crate::types::{LogId, ReplicaId};

impl Group {
    /// Adds the joining replica as a learner. Returns when the change is committed and applied here. It is idempotent,
    /// and fails on a follower.
    pub async fn add_learner(&self, change: &Replacement) -> Result<()> {
        self.change(change, |membership, _| members::to_learner(membership, change)).await
    }

    /// As [`Group::add_learner`], but only if `is_current` confirms the request and the members do not change
    /// meanwhile.
    pub(crate) async fn add_learner_if(
        &self,
        change: &Replacement,
        is_current: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        self.read_index().await?;
        let before = self.standing().membership.log_id;
        is_current.await?;
        let decide = |membership: &Membership, _| match membership.log_id == before {
            true => members::to_learner(membership, change),
            false => Step::Behind,
        };
        self.change(change, decide).await
    }

    /// Moves the vote of the leaving replica to the joining learner, which must have caught up (`Busy`). A leader that
    /// leaves hands over first. Returns when the change is committed and applied here. It is idempotent, and fails on a
    /// follower.
    pub async fn change_members(&self, change: &Replacement) -> Result<()> {
        self.change(change, |membership, is_close| members::to_voter(membership, change, is_close)).await
    }

    /// Removes the joining learner. Fails on a follower. If the learner is a voter by now, it fails with `Request`, or
    /// with `Mismatch` if the other voters do not match `change`.
    pub async fn remove_learner(&self, change: &Replacement) -> Result<()> {
        self.change(change, |membership, _| members::to_nothing(membership, change)).await
    }

    /// Removes each learner whose node has dropped it. A late request can add the learner of an aborted move, unknown
    /// to meta. Runs until it is dropped.
    pub async fn remove_dropped_learners(&self) {
        let mut dropped = self.dropped.subscribe();
        while dropped.changed().await.is_ok() {
            let (peer, seen) = (*dropped.borrow_and_update(), self.standing().membership);
            let Some(learner) = peer.filter(|peer| members::is_learner(&seen, *peer)) else { continue };
            let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: seen.log_id.map(raft_log_id) };
            // After a failure, the leader's next message to the learner starts another attempt.
            self.renew_lease(Instant::now()).await;
            let remove = ChangeMembers::RemoveNodes([learner.0].into());
            let _ = self.raft.change_membership_if(remove, false, [unchanged]).await;
        }
    }

    /// Takes the step that `decide` chooses for the current membership.
    async fn change(&self, change: &Replacement, decide: impl FnOnce(&Membership, bool) -> Step) -> Result<()> {
        if !self.raft.is_leader() {
            return Err(Error::NotLeader { region: self.region, hint: self.standing().leader });
        }
        // A deposed leader may have a stale membership, so confirm leadership first.
        self.read_index().await?;

        let standing = self.standing();
        let seen = &standing.membership;
        let busy = |what: String| Err(Error::Busy { what: format!("region {}: {what}", self.region) });
        let (joins, node) = change.joins;
        let changes = match decide(seen, self.is_close(joins, seen.log_id)) {
            // The change is in this log, but it counts only when it is committed.
            Step::Done if standing.applied < seen.log_id => return busy("a membership change is in progress".into()),
            Step::Done => return Ok(()),
            Step::Behind => return busy(format!("replica {joins} has not caught up")),
            Step::Refused => {
                let message = format!("region {} has the members {seen:?}, which do not match {change:?}", self.region);
                return Err(Error::invalid(Invalid::Mismatch, message));
            }
            Step::Votes => {
                let message = format!("replica {joins} of region {} is already a voter", self.region);
                return Err(Error::invalid(Invalid::Request, message));
            }
            Step::Add { strays } => {
                let strays = strays.iter().map(|id| id.0).collect();
                let learner = [(joins.0, node.0)].into();
                ChangeMembers::Batch(vec![ChangeMembers::RemoveNodes(strays), ChangeMembers::AddNodes(learner)])
            }
            Step::Vote { voters } => {
                // A leaving leader must hand over anyway. Doing it first shortens the time without a leader.
                if change.leaves.0 == self.replica
                    && let Some(heir) = heir(&self.followers(), self.stall.patience())
                {
                    self.transfer(heir).await?;
                    return busy(format!("leader {} is transferring leadership before it leaves", self.replica));
                }
                ChangeMembers::ReplaceAllVoters(voters.iter().map(|id| id.0).collect())
            }
            Step::Remove => ChangeMembers::RemoveNodes([joins.0].into()),
        };

        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: seen.log_id.map(raft_log_id) };
        match self.raft.change_membership_if(changes, false, [unchanged]).await {
            Ok(_) => Ok(()),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to))) => Err(self.not_leader(&to)),
            // Another change was faster, or is not committed yet.
            Err(RaftError::APIError(
                err @ (ClientWriteError::ChangeMembershipError(_) | ClientWriteError::PreconditionFailed(_)),
            )) => busy(err.to_string()),
            Err(RaftError::APIError(err)) => Err(Error::Unknown { message: err.to_string() }),
            Err(RaftError::Fatal(err)) => {
                Err(Error::Unknown { message: format!("replica {} stopped: {err}", self.replica) })
            }
        }
    }

    /// Whether `replica` has the entry `added` and has nearly caught up.
    fn is_close(&self, replica: ReplicaId, added: Option<LogId>) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let matched = metrics.replication.as_ref().and_then(|matched| matched.get(&replica.0)?.as_ref().map(log_id));
        members::is_close(matched, metrics.last_log_index, added, self.batch)
    }
}
