//! openraft's types, fixed for this engine, and their translation from and to ours.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::{BufMut, Bytes, BytesMut};
use openraft::raft::{AppendError, AppendResult, ConflictHint};
use openraft::vote::RaftLeaderId as _;
use serde::{Deserialize, Serialize};

use crate::error::Result;
use crate::format;
use crate::types::{LogId, NodeId, ReplicaId, Vote};

/// A proposed command, opaque to raft: the state machine decodes it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Proposal(pub Bytes);

/// The result of applying a command, opaque to raft.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outcome(pub Bytes);

macro_rules! opaque {
    ($name:ident) => {
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({} bytes)"), self.0.len())
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(self, f)
            }
        }
    };
}

opaque!(Proposal);
opaque!(Outcome);

openraft::declare_raft_types!(
    /// One leader per term. A node id is a replica id, and a node is the replica's host.
    pub(crate) Types:
        D = Proposal,
        R = Outcome,
        NodeId = u64,
        Node = u64,
        Term = u64,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
        AsyncRuntime = super::runtime::Runtime,
);

pub(crate) type RaftLogId = openraft::alias::LogIdOf<Types>;
pub(crate) type RaftVote = openraft::alias::VoteOf<Types>;
pub(crate) type RaftEntry = openraft::alias::EntryOf<Types>;
pub(crate) type RaftMembership = openraft::alias::StoredMembershipOf<Types>;
pub(crate) type Payload = openraft::alias::EntryPayloadOf<Types>;

/// openraft's answer to an append, in a form that has an encoding.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Appended {
    /// The follower's log is durable up to this entry.
    Upto(Option<RaftLogId>),
    /// The follower lacks this entry. The hint samples its log.
    Conflict(RaftLogId, Option<Vec<RaftLogId>>),
    HigherVote(RaftVote),
}

impl Appended {
    pub(crate) fn of(result: AppendResult<Types>) -> Appended {
        match result {
            Ok(last) => Appended::Upto(last),
            Err(AppendError::Conflict { log_id, hint }) => Appended::Conflict(log_id, hint.map(|hint| hint.log_ids)),
            Err(AppendError::HigherVote(vote)) => Appended::HigherVote(vote),
        }
    }

    pub(crate) fn into_result(self) -> AppendResult<Types> {
        match self {
            Appended::Upto(last) => Ok(last),
            Appended::Conflict(log_id, hint) => {
                Err(AppendError::Conflict { log_id, hint: hint.map(ConflictHint::new) })
            }
            Appended::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        }
    }
}

pub(crate) type Term = openraft::alias::CommittedLeaderIdOf<Types>;

/// A group's voters (two sets during a change), and the node of each replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// The entry that set it. `None` until the group is formed.
    pub log_id: Option<LogId>,
    /// A decision needs a majority of each set.
    pub voters: Vec<BTreeSet<ReplicaId>>,
    /// All replicas, voters and learners, and their nodes.
    pub replicas: BTreeMap<ReplicaId, NodeId>,
}

pub(crate) fn log_id(id: &RaftLogId) -> LogId {
    LogId { term: *id.leader_id, index: id.index }
}

pub(crate) fn raft_log_id(id: LogId) -> RaftLogId {
    RaftLogId { leader_id: Term::new(id.term), index: id.index }
}

pub(crate) fn vote(vote: &RaftVote) -> Vote {
    Vote { term: vote.leader_id.term, voted_for: ReplicaId(vote.leader_id.voted_for), committed: vote.committed }
}

pub(crate) fn raft_vote(vote: Vote) -> RaftVote {
    let leader_id = openraft::impls::leader_id_std::LeaderId::new(vote.term, vote.voted_for.0);
    RaftVote { leader_id, committed: vote.committed }
}

pub(crate) fn membership(stored: &RaftMembership) -> Membership {
    config(stored.log_id().as_ref().map(log_id), stored.membership())
}

pub(crate) fn config(log_id: Option<LogId>, membership: &openraft::Membership<u64, u64>) -> Membership {
    let voters = membership.get_joint_config().iter();
    Membership {
        log_id,
        voters: voters.map(|set| set.iter().map(|id| ReplicaId(*id)).collect()).collect(),
        replicas: membership.nodes().map(|(id, node)| (ReplicaId(*id), NodeId(*node))).collect(),
    }
}

/// # Panics
/// If a voter has no node: such a membership was never in a log.
pub(crate) fn raft_membership(membership: &Membership) -> RaftMembership {
    let voters = membership.voters.iter().map(|set| set.iter().map(|id| id.0).collect::<BTreeSet<_>>()).collect();
    let nodes: BTreeMap<u64, u64> = membership.replicas.iter().map(|(id, node)| (id.0, node.0)).collect();
    let config = openraft::Membership::new(voters, nodes).expect("a stored membership is consistent");
    RaftMembership::new(membership.log_id.map(raft_log_id), config)
}

/// A membership in the log. It is our own type, so that a release of openraft cannot change stored bytes.
#[derive(Serialize, Deserialize)]
struct LoggedMembership {
    /// The sets of voters: two while a change is in flight.
    voters: Vec<BTreeSet<u64>>,
    /// The node of each replica.
    replicas: BTreeMap<u64, u64>,
}

const BLANK: u8 = 0;
const NORMAL: u8 = 1;
const MEMBERSHIP: u8 = 2;

/// An entry's bytes in the log: a tag, then the command or the encoded membership.
pub(crate) fn encode_payload(payload: &Payload) -> Bytes {
    match payload {
        Payload::Blank => Bytes::from_static(&[BLANK]),
        Payload::Normal(proposal) => {
            let mut bytes = BytesMut::with_capacity(1 + proposal.0.len());
            bytes.put_u8(NORMAL);
            bytes.put_slice(&proposal.0);
            bytes.freeze()
        }
        Payload::Membership(membership) => {
            let mut bytes = vec![MEMBERSHIP];
            let replicas = membership.nodes().map(|(replica, node)| (*replica, *node)).collect();
            let logged = LoggedMembership { voters: membership.get_joint_config().clone(), replicas };
            bytes.extend(postcard::to_vec(&logged).expect("a membership has an encoding"));
            bytes.into()
        }
    }
}

/// The payload that [`encode_payload`] wrote.
pub(crate) fn decode_payload(bytes: &Bytes) -> Result<Payload> {
    const WHAT: &str = "an entry of the log";
    match bytes.first() {
        Some(&BLANK) => Ok(Payload::Blank),
        Some(&NORMAL) => Ok(Payload::Normal(Proposal(bytes.slice(1..)))),
        Some(&MEMBERSHIP) => {
            let LoggedMembership { voters, replicas } = format::decode(&bytes[1..], WHAT)?;
            let membership = openraft::Membership::new(voters, replicas);
            membership.map(Payload::Membership).map_err(|err| format::unknown(WHAT, err))
        }
        Some(kind) => Err(format::unknown(WHAT, format_args!("kind {kind}"))),
        None => Err(format::unknown(WHAT, "it has no kind")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::golden::Golden;

    fn joint() -> Payload {
        let replicas = BTreeMap::from([(4, 1), (5, 2), (300, 3), (7, 4)]);
        Payload::Membership(openraft::Membership::new(vec![[4, 5].into(), [4, 300].into()], replicas).unwrap())
    }

    #[test]
    fn golden_bytes() {
        let normal = Payload::Normal(Proposal(Bytes::from_static(b"command")));
        let mut golden = Golden::default().of::<LoggedMembership>();
        for (name, payload) in [("Blank", Payload::Blank), ("Normal", normal), ("Membership", joint())] {
            let bytes = encode_payload(&payload);
            assert_eq!(decode_payload(&bytes).unwrap(), payload);
            golden = golden.bytes(&format!("Payload::{name}"), &bytes);
        }
        golden.check("raft");
    }

    #[test]
    fn an_entry_of_another_format_is_not_damaged() {
        let longer = [&encode_payload(&joint())[..], &[0]].concat();
        let voter_without_a_node = vec![MEMBERSHIP, 1, 1, 4, 0];
        for bytes in [vec![], vec![3], longer, voter_without_a_node] {
            assert_eq!(decode_payload(&bytes.into()).unwrap_err().code(), "mismatch");
        }
    }
}
