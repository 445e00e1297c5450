//! Gives a group that has lost its majority to one survivor. This breaks raft's guarantees, so only an operator asks for it.

use openraft::EntryPayload;
use openraft::entry::RaftEntry as _;
use openraft::raft::AppendEntriesRequest;

use super::{Group, raft_error};
use crate::error::{Error, Result};
use crate::raft::types::{Membership, RaftEntry, raft_log_id, raft_membership, raft_vote};
use crate::types::{LogId, NodeId, ReplicaId, Vote};

/// The lost replicas may know later terms. The survivor skips this many, so that it refuses them if they return.
const SKIPPED_TERMS: u64 = 1_000;

impl Group {
    /// Appends a membership of this replica alone, as if a leader with the unused id 0 had sent it. The replica then
    /// elects itself, and commits its whole log. It is idempotent.
    pub(crate) async fn become_sole_voter(&self, node: NodeId) -> Result<()> {
        let (raft, last) = (self.standing(), self.last_entry());
        let alone =
            Membership { log_id: None, voters: vec![[self.replica].into()], replicas: [(self.replica, node)].into() };
        if raft.membership.voters == alone.voters {
            return self.log.append(Vec::new()).await;
        }
        tracing::warn!(region = %self.region, replica = %self.replica, "an operator recovers the region from this replica");

        let id = LogId { term: raft.term + SKIPPED_TERMS, index: last.map_or(0, |last| last.index + 1) };
        let payload = EntryPayload::Membership(raft_membership(&alone).membership().clone());
        let request = AppendEntriesRequest {
            vote: raft_vote(Vote { term: id.term, voted_for: ReplicaId(0), committed: true }),
            prev_log_id: last.map(raft_log_id),
            entries: vec![RaftEntry::new(raft_log_id(id), payload)],
            leader_commit: None,
        };
        let appended = self.raft.append_entries(request).await.map_err(|err| raft_error(&err))?;
        appended
            .map(drop)
            .map_err(|err| Error::Busy { what: format!("replica {} has changed meanwhile: {err}", self.replica) })
    }
}
