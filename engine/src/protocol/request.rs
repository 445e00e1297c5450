//! Every request that a node answers. Those to one region are in [`RegionRequest`].

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use strum::{EnumDiscriminants, IntoStaticStr, VariantArray};

use super::RegionRequest;
use super::load::LoadRequest;
use super::meta::MetaRequest;
use super::region::ScanRequest;
use super::roster::Roster;
use super::split::SplitChange;
use crate::catalog::Findings;
use crate::types::{Lineage, LogId, NodeId, ProcedureId, RegionId, ReplicaId, TableId};

/// A request from a node or a client to a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, EnumDiscriminants)]
#[strum_discriminants(name(NodeKind), doc = "A variant of [`Request`]. See [`Kind`](super::Kind).")]
#[strum_discriminants(derive(PartialOrd, Ord, IntoStaticStr, VariantArray), strum(serialize_all = "snake_case"))]
pub enum Request {
    /// A message between two replicas of a group, encoded by `raft`.
    Raft {
        /// The receiver.
        to: ReplicaId,
        /// The kind of raft message, so that a fault can target it.
        verb: RaftVerb,
        /// The message.
        message: Bytes,
    },
    /// A request to this node's replica of a region.
    Region {
        /// The region.
        region: RegionId,
        /// The request.
        request: RegionRequest,
    },
    /// Opens the closed replicas of these regions on this node. Succeeds for one that is open. Each region has its own
    /// result.
    Open {
        /// The regions.
        regions: BTreeSet<RegionId>,
    },
    /// Returns the status of this node's replicas.
    Status {
        /// Only the replica of this region. None: all replicas.
        region: Option<RegionId>,
    },
    /// Lists the SSTs of this node's replicas.
    Files,
    /// Returns the node's metrics.
    Metrics,
    /// Reads a piece of a file of a leased snapshot.
    LentPiece {
        /// The lease, see `SnapshotLease::number`.
        number: u64,
        /// The index of the file in the snapshot.
        file: u32,
        /// Where the piece begins.
        offset: u64,
    },
    /// A request to meta's leader.
    Meta(MetaRequest),
    /// Runs a client's statement in a session of this node's frontend.
    Sql {
        /// The client's session, 0: none yet.
        session: u64,
        /// The statement.
        sql: String,
    },
    /// Checks that the node runs and its store is open. Returns the node's wall clock. A replica of meta refuses it as
    /// `Invalid` if the sender was removed from the cluster.
    Ping,
    /// A step of ingesting a file piece by piece. A client sends it to any node.
    Load(LoadRequest),
    /// Returns a [`Ticket`] for one request to this node.
    Ticket {
        /// The region that the node must lead when it issues the ticket and when it redeems it.
        leader_of: Option<RegionId>,
    },
    /// A request that must not undo a later one. Refused as `Busy` if its ticket is outdated.
    Ticketed {
        /// Its place in the node's order.
        ticket: Ticket,
        /// `Close`, `Open`, `Pin` or `Unpin`. Sent by itself, such a request takes its place when it arrives.
        request: Box<Request>,
    },
    /// The heartbeat of all leaders on a node. The answer is `Raft`.
    Beat {
        /// The claims of those leaders.
        message: Bytes,
    },
    /// The tables in the node's replica of meta, which may be behind. The answer is `Meta`.
    LocalTables,
    /// Asks another node for its replicas. The answer is `Status`, and is empty if that node is silent.
    StatusOf(NodeId),
    /// As `MetaRequest::Cluster`, with the health of the nodes and what the jobs wait for.
    ClusterHealth,
    /// The answer is [`Response::Inventory`].
    Inventory,
    /// Makes the replica send snapshots to new peers, if it has flushed. The answer is `Done`.
    PurgeFirstEntry(ReplicaId),
    /// Makes the replica the only member of its group, without the consent of a majority. It names its recovery by
    /// `surveyed`, the replica's last entry at the survey. So a late or repeated request does nothing. Only meta gets
    /// `findings`. The answer is `Done`.
    Force { replica: ReplicaId, surveyed: LogId, findings: Option<Box<Findings>>, split: Option<Box<SplitChange>> },
    /// Reads all files of the replica, unless it has just done so. The answer is `Done` if they are intact.
    Examine(ReplicaId),
    /// Asks meta's leader for [`Response::Lineage`]. It first replaces the lineage by the second one of `change`, if
    /// it equals the first one.
    Lineage { sink: TableId, change: Option<Box<[Lineage; 2]>> },
    /// The answer is [`Response::Roster`]. With `of_leader`, only meta's leader gives it.
    Roster { of_leader: bool },
    /// The answer is [`Response::Trash`].
    Trash,
    /// The answer is [`Response::Definition`], as of the last entry of a replica in the trash.
    DescribeTrash(ReplicaId),
    /// As [`RegionRequest::Scan`], of a replica in the trash.
    ScanTrash { replica: ReplicaId, scan: Box<ScanRequest> },
    /// The answer is [`Response::Copied`].
    Copied(ReplicaId),
    /// The answer is [`Response::Silences`], when the node has stored this roster or a newer one.
    StoreRoster(Box<Roster>),
    /// Tells meta's leader that this node has stored a roster with its own removal. The answer is `Done`.
    Depart(NodeId),
    /// The answer is [`Response::Lag`]. It may take `rpc_timeout_ms` and `election_min_ms`.
    Lag,
    /// The answer is [`Response::Readiness`]. It may take three times `rpc_timeout_ms`, and `election_min_ms`.
    Readiness,
    /// Asks meta's leader for the [`Response::Assignment`] of this node.
    Assignment(NodeId),
}

impl Request {
    /// The request for this request's [`Ticket`]. None: a late copy does no harm.
    pub(crate) fn ticket_request(&self) -> Option<Request> {
        match self {
            Request::Region { request: RegionRequest::Close { .. }, .. } | Request::Open { .. } => {
                Some(Request::Ticket { leader_of: None })
            }
            Request::Region { region, request: RegionRequest::Pin { .. } | RegionRequest::Unpin { .. } } => {
                Some(Request::Ticket { leader_of: Some(*region) })
            }
            _ => None,
        }
    }

    /// Whether sending it twice has the same effect as sending it once, so that it may be retried after a lost answer.
    pub fn is_idempotent(&self) -> bool {
        match self {
            Request::Region { request: RegionRequest::Write { write, .. }, .. } => write.request.is_some(),
            Request::Sql { .. } => false,
            _ => true,
        }
    }
}

/// A place in the order of the requests that undo each other. A node issues it, and only that node accepts it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    /// Identifies the open store that issued it.
    pub(crate) issuer: u64,
    /// A later ticket has a greater number.
    pub(crate) number: u64,
    /// The term in which the node led the region, or 0.
    pub(crate) term: u64,
}

/// The replacement of one replica of a region by another. In an addition or a removal, one of the two has the id 0.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replacement {
    /// The leaving replica and its node.
    pub leaves: (ReplicaId, NodeId),
    /// The joining replica and its node. Its id is new, so the votes of an earlier replica do not bind it.
    pub joins: (ReplicaId, NodeId),
    /// The voters that stay.
    pub stay: BTreeSet<ReplicaId>,
}

impl Replacement {
    const NONE: (ReplicaId, NodeId) = (ReplicaId(0), NodeId(0));

    pub(crate) fn new(
        leaves: Option<(ReplicaId, NodeId)>,
        joins: Option<(ReplicaId, NodeId)>,
        stay: BTreeSet<ReplicaId>,
    ) -> Replacement {
        Replacement { leaves: leaves.unwrap_or(Self::NONE), joins: joins.unwrap_or(Self::NONE), stay }
    }

    /// The leaving replica. None in an addition.
    pub fn leaving(&self) -> Option<(ReplicaId, NodeId)> {
        (self.leaves != Self::NONE).then_some(self.leaves)
    }

    /// The joining replica. None in a removal.
    pub fn joining(&self) -> Option<(ReplicaId, NodeId)> {
        (self.joins != Self::NONE).then_some(self.joins)
    }
}

/// The origin of a command to a region: the procedure, its step, and the term of meta's leader.
///
/// It distinguishes a delayed command from a new one in logs, and lets a node refuse a delayed one. Safety does not
/// depend on it alone: the commands are idempotent, and tombstones make a drop final.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ProcedureRef {
    /// The procedure.
    pub procedure: ProcedureId,
    /// Number of the procedure's entries in meta's log when the command was sent.
    pub step: u32,
    /// The term of the meta leader that sent it.
    pub term: u64,
}

/// The verbs of the raft protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case")]
pub enum RaftVerb {
    Append,
    Vote,
    PreVote,
    Snapshot,
    #[strum(serialize = "raft_transfer")]
    Transfer,
}
