//! Gives a membership to a replica that no leader can reach: after the loss of a majority, or of a new group's first
//! leader.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use openraft::entry::RaftEntry as _;
use openraft::raft::AppendEntriesRequest;

use super::{FIRST_ENTRY, Group, raft_error};
use crate::error::{Error, Invalid, Result};
use crate::event::Event;
use crate::log::ReplicaLog;
use crate::raft::types::{
    Membership, Payload, Proposal, RaftEntry, decode_payload, raft_log_id, raft_membership, raft_vote,
};
use crate::types::{LogId, NodeId, RegionId, ReplicaId, Vote};

/// The lost replicas may know later terms. The survivor skips this many, so that it refuses them if they return.
const SKIPPED_TERMS: u64 = 1_000;

/// The size of one read of the log.
const READ_BYTES: u64 = 4 << 20;

impl ReplicaLog {
    /// The first entries in `range`, committed or not, each with its command if it has one.
    pub(crate) async fn commands(&self, range: Range<u64>) -> Result<Vec<(LogId, Option<Bytes>)>> {
        let mut commands = Vec::new();
        for entry in self.read(range, READ_BYTES).await? {
            commands.push(match decode_payload(&entry.payload)? {
                Payload::Normal(Proposal(command)) => (entry.id, Some(command)),
                _ => (entry.id, None),
            });
        }
        Ok(commands)
    }

    /// Whether a recovery may have given up `entry`: it is from before the skipped terms, and this log lacks it.
    pub(crate) fn may_have_given_up(&self, entry: LogId) -> bool {
        let state = self.state();
        let term = state.vote.map(|vote| vote.term).max(state.last.map(|last| last.term)).unwrap_or(0);
        // The lost replicas may have been some terms ahead of the survivor.
        term.saturating_sub(entry.term) >= SKIPPED_TERMS / 2 && self.log_id(entry.index) != Some(entry)
    }
}

impl Group {
    pub(crate) fn log(&self) -> &ReplicaLog {
        &self.log
    }

    /// Appends a membership of this replica alone. The replica then elects itself, and commits its whole log. This
    /// breaks raft's guarantees, so only an operator asks for it. It does nothing if the region was recovered after
    /// `surveyed`.
    ///
    /// The commands `first` are applied before any new proposal. They precede the membership, because a crash may keep
    /// a prefix. The entries from `doubted` on are given up first.
    pub(crate) async fn become_sole_voter(
        &self,
        node: NodeId,
        surveyed: LogId,
        doubted: Option<LogId>,
        first: Vec<Bytes>,
    ) -> Result<()> {
        let (raft, mut last) = (self.standing(), self.last_entry());
        let alone =
            Membership { log_id: None, voters: vec![[self.replica].into()], replicas: [(self.replica, node)].into() };
        let is_recovered =
            raft.membership.log_id.is_some_and(|id| id.term.saturating_sub(surveyed.term) >= SKIPPED_TERMS);
        if is_recovered || raft.membership.voters == alone.voters {
            return self.log.append(Vec::new()).await;
        }
        // The catalog already names the survivor of any other region, so that recovery can only go forward.
        if self.region == RegionId::META && raft.applied > Some(surveyed) {
            return Err(Error::invalid(Invalid::Request, "meta has had a majority since the survey"));
        }
        tracing::warn!(region = %self.region, replica = %self.replica, "an operator recovers the region from this replica");

        if let Some(first) = doubted.filter(|first| Some(*first) > self.log.state().committed.max(raft.applied))
            && let Some(before) = first.index.checked_sub(1).and_then(|index| self.log.log_id(index))
        {
            self.events.detail(|| Event::EntriesDoubted { region: self.region, replica: self.replica, first });
            last = Some(before);
        }
        self.events.detail(|| Event::RegionRecovered { region: self.region, replica: self.replica });

        let mut payloads = Vec::from_iter(first.into_iter().map(|command| Payload::Normal(Proposal(command))));
        // Every log begins with a membership.
        payloads.insert(if last.is_some() { payloads.len() } else { 0 }, payload_of(&alone));
        let id = LogId { term: raft.term + SKIPPED_TERMS, index: last.map_or(0, |last| last.index + 1) };
        self.append_without_leader(id.term, last, id, payloads).await
    }

    /// Visits the commands in the log after `applied`, committed or not.
    pub(crate) async fn commands_after(
        &self,
        applied: Option<LogId>,
        mut visit: impl FnMut(LogId, &Bytes),
    ) -> Result<()> {
        let mut next = applied.map_or(0, |applied| applied.index + 1);
        let end = self.last_entry().map_or(0, |last| last.index + 1);
        loop {
            let entries = self.log.commands(next..end).await?;
            let Some((last, _)) = entries.last() else { return Ok(()) };
            next = last.index + 1;
            for (id, command) in &entries {
                if let Some(command) = command {
                    visit(*id, command);
                }
            }
        }
    }

    /// Gives the first entry to a replica that has voted, which openraft then refuses to initialize. Without it the
    /// replica knows no members and cannot stand, so the group would depend on its first candidate.
    pub(super) async fn learn_members(&self, members: &BTreeMap<ReplicaId, NodeId>) -> Result<()> {
        // The rounding keeps this term apart from those in which the other replicas stand after their own skip.
        let term = (self.leadership().term + SKIPPED_TERMS).next_multiple_of(SKIPPED_TERMS);
        let first =
            Membership { log_id: None, voters: vec![members.keys().copied().collect()], replicas: members.clone() };
        self.append_without_leader(term, None, FIRST_ENTRY, vec![payload_of(&first)]).await
    }

    /// Appends entries from `id` on, as if a leader of `term` with the unused id 0 had sent them.
    async fn append_without_leader(
        &self,
        term: u64,
        after: Option<LogId>,
        id: LogId,
        payloads: Vec<Payload>,
    ) -> Result<()> {
        let entry = |(index, payload)| RaftEntry::new(raft_log_id(LogId { index, ..id }), payload);
        let request = AppendEntriesRequest {
            vote: raft_vote(Vote { term, voted_for: ReplicaId(0), committed: true }),
            prev_log_id: after.map(raft_log_id),
            entries: (id.index..).zip(payloads).map(entry).collect(),
            leader_commit: None,
        };
        let appended = self.raft.append_entries(request).await.map_err(|err| raft_error(&err))?;
        appended
            .map(drop)
            .map_err(|err| Error::Busy { what: format!("replica {} has changed meanwhile: {err}", self.replica) })
    }
}

fn payload_of(membership: &Membership) -> Payload {
    Payload::Membership(raft_membership(membership).membership().clone())
}
