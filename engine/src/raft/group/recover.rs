//! Gives a membership to a replica that no leader can reach: after the loss of a majority, or of a new group's first leader.

use std::collections::BTreeMap;

use openraft::EntryPayload;
use openraft::entry::RaftEntry as _;
use openraft::raft::AppendEntriesRequest;

use super::{FIRST_ENTRY, Group, raft_error};
use crate::error::{Error, Result};
use crate::raft::types::{Membership, RaftEntry, raft_log_id, raft_membership, raft_vote};
use crate::types::{LogId, NodeId, ReplicaId, Vote};

/// The lost replicas may know later terms. The survivor skips this many, so that it refuses them if they return.
const SKIPPED_TERMS: u64 = 1_000;

impl Group {
    /// Appends a membership of this replica alone. The replica then elects itself, and commits its whole log. It is
    /// idempotent. This breaks raft's guarantees, so only an operator asks for it.
    pub(crate) async fn become_sole_voter(&self, node: NodeId) -> Result<()> {
        let (raft, last) = (self.standing(), self.last_entry());
        let alone =
            Membership { log_id: None, voters: vec![[self.replica].into()], replicas: [(self.replica, node)].into() };
        if raft.membership.voters == alone.voters {
            return self.log.append(Vec::new()).await;
        }
        tracing::warn!(region = %self.region, replica = %self.replica, "an operator recovers the region from this replica");

        let id = LogId { term: raft.term + SKIPPED_TERMS, index: last.map_or(0, |last| last.index + 1) };
        self.append_without_leader(id.term, last, id, &alone).await
    }

    /// Gives the first entry to a replica that has voted, which openraft then refuses to initialize. Without it the replica
    /// knows no members and cannot stand, so the group would depend on its first candidate.
    pub(super) async fn learn_members(&self, members: &BTreeMap<ReplicaId, NodeId>) -> Result<()> {
        // The rounding keeps this term apart from those in which the other replicas stand after their own skip.
        let term = (self.standing().term + SKIPPED_TERMS).next_multiple_of(SKIPPED_TERMS);
        let first =
            Membership { log_id: None, voters: vec![members.keys().copied().collect()], replicas: members.clone() };
        self.append_without_leader(term, None, FIRST_ENTRY, &first).await
    }

    /// Appends a membership, as if a leader of `term` with the unused id 0 had sent it.
    async fn append_without_leader(
        &self,
        term: u64,
        after: Option<LogId>,
        id: LogId,
        membership: &Membership,
    ) -> Result<()> {
        let payload = EntryPayload::Membership(raft_membership(membership).membership().clone());
        let request = AppendEntriesRequest {
            vote: raft_vote(Vote { term, voted_for: ReplicaId(0), committed: true }),
            prev_log_id: after.map(raft_log_id),
            entries: vec![RaftEntry::new(raft_log_id(id), payload)],
            leader_commit: None,
        };
        let appended = self.raft.append_entries(request).await.map_err(|err| raft_error(&err))?;
        appended
            .map(drop)
            .map_err(|err| Error::Busy { what: format!("replica {} has changed meanwhile: {err}", self.replica) })
    }
}
