//! Every request that a node answers.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::cut::{CutId, Probe};
use super::load::LoadRequest;
use super::lock::LockRequest;
use super::meta::MetaRequest;
use super::region::{Absorb, Gate, Moment, ScanRequest, ViewChange, WriteRequest};
use super::roster::Roster;
use super::sink::SinkControl;
use super::source::{Ends, Feed};
use crate::catalog::{Findings, TableDef};
use crate::types::{
    FeederLeg, IndexId, Lineage, LogId, NodeId, ProcedureId, RegionId, ReplicaId, RequestId, Schema, Sequence, TableId,
};

/// A request from a node or a client to a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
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
    /// Writes rows. Sent to the region's leader.
    Write {
        /// The region.
        region: RegionId,
        /// The rows.
        write: WriteRequest,
        /// The lock under which they were read.
        lock: Option<RequestId>,
    },
    /// Holds other writes of some rows back. Sent to the leader. The answer is `Done`, when the earlier writes are
    /// applied.
    Lock { region: RegionId, lock: LockRequest },
    /// Ends a lock. Sent to the leader. The answer is `Done`.
    Unlock { region: RegionId, lock: RequestId },
    /// Reads rows. Sent to the region's leader, unless the scan allows stale data.
    Scan {
        /// The region.
        region: RegionId,
        /// Which rows.
        scan: ScanRequest,
    },
    /// Returns the commit index. A follower sends it to the leader before it serves reads.
    ReadIndex {
        /// The region.
        region: RegionId,
    },
    /// Creates a replica. Succeeds if it exists with the same definition. Always refused as `Invalid` once this node
    /// was asked to drop that id, see `DropReplica`.
    CreateReplica {
        /// The region.
        region: RegionId,
        /// The replica to create on this node.
        replica: ReplicaId,
        /// The replica's table.
        table: Box<TableDef>,
        /// The procedure that sends it.
        by: ProcedureRef,
    },
    /// Initializes the group of these replicas. Sent to one of them, and after a lost answer perhaps to another, always
    /// with the same members. Succeeds if the group is initialized already.
    InitGroup {
        /// The region.
        region: RegionId,
        /// All its replicas.
        members: BTreeMap<ReplicaId, NodeId>,
    },
    /// Removes a replica with its files and its log. Succeeds if the replica does not exist.
    ///
    /// A delayed `CreateReplica` may arrive after this request. So the node first stores a tombstone for the replica's
    /// id, even if it never had the replica, and refuses to create that id. Ids are never reused.
    DropReplica {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// The procedure that sends it.
        by: ProcedureRef,
    },
    /// Stops the region's replica on this node, and keeps its files, log and vote. Succeeds if it is closed or does not
    /// exist. `Open`, `CreateReplica` and a restart of the node open it again.
    Close {
        /// The region.
        region: RegionId,
        /// Whether to flush it first.
        flush: bool,
    },
    /// Opens the closed replicas of these regions on this node. Succeeds for one that is open. Each region has its own
    /// result.
    Open {
        /// The regions.
        regions: BTreeSet<RegionId>,
    },
    /// Flushes the region's replica on this node.
    Flush {
        /// The region.
        region: RegionId,
    },
    /// Transfers leadership to the replica `to`. Sent to the leader.
    Transfer {
        /// The region.
        region: RegionId,
        /// The new leader.
        to: ReplicaId,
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
    /// Leases a snapshot of the region's replica to a peer that has damaged files.
    Lend {
        /// The region.
        region: RegionId,
        /// The snapshot must contain this entry.
        from: Option<LogId>,
    },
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
    /// Compacts the region's replica on this node.
    Compact {
        /// The region.
        region: RegionId,
        /// Whether files that have rows of several windows are split.
        is_strict: bool,
    },
    /// Changes the schema of a region. Sent to the leader. Idempotent.
    Alter {
        /// The region.
        region: RegionId,
        /// The procedure that sends it.
        by: ProcedureRef,
        /// The schema.
        schema: Box<Schema>,
    },
    /// Keeps the region's current rows readable under a name. Sent to the leader. Idempotent.
    Pin {
        /// The region.
        region: RegionId,
        /// The name.
        name: String,
    },
    /// Releases the pin of this name. Sent to the leader.
    Unpin {
        /// The region.
        region: RegionId,
        /// The name.
        name: String,
    },
    /// Lists the pins of a region. Sent to the leader.
    Pins {
        /// The region.
        region: RegionId,
    },
    /// Removes all rows of a region. Sent to the leader. If it is resent, rows that were written since are kept.
    Truncate {
        /// The region.
        region: RegionId,
        /// The procedure that sends it.
        by: ProcedureRef,
    },
    /// Adds the joining replica as a learner. Sent to the leader. Returns when the change is durable on a quorum.
    /// Succeeds if the replica is a learner or a voter already.
    AddLearner {
        /// The region.
        region: RegionId,
        /// The replacement.
        change: Replacement,
        /// The procedure that sends it.
        by: ProcedureRef,
    },
    /// Makes the joining replica a voter in place of the leaving one. Sent to the leader. Refused as `Busy` while the
    /// joining replica lags. Returns when the change is durable on a quorum. Idempotent.
    ChangeMembers {
        /// The region.
        region: RegionId,
        /// The replacement.
        change: Replacement,
        /// The procedure that sends it.
        by: ProcedureRef,
    },
    /// Removes the learner of an aborted move. Sent to the leader. Refused as `Invalid` if the replica is a voter or is
    /// becoming one, because the move cannot be undone then.
    RemoveLearner {
        /// The region.
        region: RegionId,
        /// The aborted replacement.
        change: Replacement,
        /// The procedure that sends it.
        by: ProcedureRef,
    },
    /// Checks that the node runs and its store is open. Returns the node's wall clock. A replica of meta refuses it as
    /// `Invalid` if the sender was removed from the cluster.
    Ping,
    /// Changes the state of a view in one of its regions or in a feeder region. Sent to the leader. Idempotent.
    View {
        /// The region.
        region: RegionId,
        /// The change.
        change: ViewChange,
        /// The procedure that sends it.
        by: ProcedureRef,
    },
    /// Fences earlier attempts of a source, and returns its position. A feeder's leader sends it to the leader of a
    /// region of the view.
    Fence {
        /// The region of the view.
        region: RegionId,
        /// The source.
        source: FeederLeg,
        /// The epoch of the sender's attempt.
        epoch: u64,
    },
    /// Sends a batch of changes to the leader of a region of a view.
    Absorb {
        /// The region of the view.
        region: RegionId,
        /// The changes.
        batch: Absorb,
    },
    /// Returns the progress of the legs that read a region. Sent to the leader.
    Legs {
        /// The region.
        region: RegionId,
        /// Waits until the legs of this view have caught up, for at most half of the timeout.
        level: Option<TableId>,
    },
    /// Returns the position of each source in a region of a view. Sent to the leader.
    Positions {
        /// The region.
        region: RegionId,
    },
    /// Returns the progress of a region's index backfills. Sent to the leader.
    Indexes {
        /// The region.
        region: RegionId,
    },
    /// Checks that an index has exactly one entry for each row.
    CheckIndex {
        /// The region.
        region: RegionId,
        /// The index.
        index: IndexId,
        /// True: checks this replica's own state. False: checks the current state, and must be sent to the leader.
        here: bool,
    },
    /// Returns what a region has applied. Sent to the leader. Linearizable.
    Moment {
        /// The region.
        region: RegionId,
    },
    /// Returns the checksum of the region's replica on this node, once it has reached `at`.
    Checksum {
        /// The region.
        region: RegionId,
        /// The point at which the checksum is computed.
        at: Moment,
    },
    /// A step of ingesting a file piece by piece. A client sends it to any node.
    Load(LoadRequest),
    /// Returns how much of a file a region has. Sent to the leader. Linearizable.
    Ingested {
        /// The region.
        region: RegionId,
        /// The file's name.
        name: String,
        /// See [`Piece::alias`](super::load::Piece::alias).
        alias: String,
    },
    /// Waits until a view has a feeder region's changes, for at most half of the timeout. Returns the progress of the
    /// region's legs. Sent to the leader.
    CatchUp {
        /// The feeder region.
        region: RegionId,
        /// The view.
        view: TableId,
        /// The sequence of the last change to wait for.
        upto: Sequence,
    },
    /// Changes the rows or the offsets of a region of a source, or restores the intake of a region. Sent to the leader.
    /// Idempotent.
    Feed {
        /// The region.
        region: RegionId,
        /// The change.
        feed: Feed,
    },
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
    /// Keeps a view's live legs from starting a window for a while, and has their progress logged at once. Sent to the
    /// leader, which keeps the hold in memory.
    Hold {
        /// The feeder region.
        region: RegionId,
        /// The view.
        view: TableId,
        /// The hold ends after this time, unless another one lasts longer.
        lease_ms: u32,
    },
    /// Returns the offsets and leader epochs of a region of a source. Sent to the leader. Linearizable.
    Progress {
        /// The region.
        region: RegionId,
        /// The ends that region 0 adds. It waits for them for at most half of the timeout.
        ends: Ends,
    },
    /// Fails as a read does while a view's region has an error, also during the fill. Sent to the leader. Linearizable.
    Health {
        /// The region of the view.
        region: RegionId,
    },
    /// The heartbeat of all leaders on a node. The answer is `Raft`.
    Beat {
        /// The claims of those leaders.
        message: Bytes,
    },
    /// Closes or reopens a region of a view. It goes to the leader, and the answer is `Done`.
    Gate { region: RegionId, gate: Gate },
    /// The tables in the node's replica of meta, which may be behind. The answer is `Meta`.
    LocalTables,
    /// Asks another node for its replicas. The answer is `Status`, and is empty if that node is silent.
    StatusOf(NodeId),
    /// As [`Request::Absorb`], for a batch that frees space. It may use a part of the disk's reserve.
    Retract { region: RegionId, batch: Absorb },
    /// As `MetaRequest::Cluster`, with the health of the nodes and what the jobs wait for.
    ClusterHealth,
    /// The answer is [`Response::Inventory`].
    Inventory,
    /// Makes the replica send snapshots to new peers, if it has flushed. The answer is `Done`.
    PurgeFirstEntry(ReplicaId),
    /// Reads one entry of the node's log, for a peer whose copy is damaged. The answer is [`Response::LogEntry`].
    LogEntry { region: RegionId, entry: LogId },
    /// One region's part of a cut. The answer is [`Response::Probed`].
    Probe(Probe),
    /// Ends the holds of a cut. The answer is `Done`.
    Release { region: RegionId, cut: CutId },
    /// Asks a sink's leader for [`Response::Sink`]. It first logs `control`.
    Sink { region: RegionId, control: Option<SinkControl> },
    /// Makes the replica the only member of its group, without the consent of a majority. It names its recovery by
    /// `surveyed`, the replica's last entry at the survey. So a late or repeated request does nothing. Only meta gets
    /// `findings`. The answer is `Done`.
    Force { replica: ReplicaId, surveyed: LogId, findings: Option<Box<Findings>> },
    /// Reads all files of the replica, unless it has just done so. The answer is `Done` if they are intact.
    Examine(ReplicaId),
    /// As `Sink`. The brokers must also confirm the topic, in reports that are at most this old.
    ConfirmSink { region: RegionId, age_ms_max: u64 },
    /// Asks any replica of a sink whether it could log `bytes` and reach the brokers. The answer is `Done` if so.
    SinkFitness { region: RegionId, bytes: u64 },
    /// Asks meta's leader for [`Response::Lineage`]. It first replaces the lineage by the second one of `change`, if
    /// it equals the first one.
    Lineage { sink: TableId, change: Option<Box<[Lineage; 2]>> },
    /// The answer is [`Response::Roster`]. With `of_leader`, only meta's leader gives it.
    Roster { of_leader: bool },
    /// As [`Request::DropReplica`], but the replica goes to the node's trash.
    SetAside { region: RegionId, replica: ReplicaId, table: String, by: ProcedureId },
    /// The answer is [`Response::Trash`].
    Trash,
    /// The answer is [`Response::Definition`], as of the last entry of a replica in the trash.
    DescribeTrash(ReplicaId),
    /// As [`Request::Scan`], of a replica in the trash.
    ScanTrash { replica: ReplicaId, scan: Box<ScanRequest> },
    /// As [`Request::Lend`], for one SST in the trash.
    LendTrash { region: RegionId, bytes: u64, checksum: u32 },
    /// The answer is [`Response::Copied`].
    Copied(ReplicaId),
    /// Asks a region's leader about a write. The answer is `Done` if it is not applied, and a recovery has fenced it.
    ConfirmFenced { region: RegionId, write: RequestId },
    /// The answer is [`Response::Silences`], when the node has stored this roster or a newer one.
    StoreRoster(Box<Roster>),
    /// Tells meta's leader that this node has stored a roster with its own removal. The answer is `Done`.
    Depart(NodeId),
    /// As [`Request::Transfer`], but only if `to` catches up soon. `applied` is from its latest status. The answer is
    /// `Done` in either case.
    HandOver { region: RegionId, to: ReplicaId, applied: Option<LogId> },
    /// The answer is [`Response::Lag`]. It may take `rpc_timeout_ms` and `election_min_ms`.
    Lag,
    /// The answer is [`Response::Readiness`]. It may take three times `rpc_timeout_ms`, and `election_min_ms`.
    Readiness,
    /// Asks meta's leader for the [`Response::Assignment`] of this node.
    Assignment(NodeId),
    /// Asks a region's leader for the [`Response::Intake`] of its rows at `upto`, or of its newest rows. Linearizable.
    Intake { region: RegionId, upto: Option<Sequence> },
}

impl Request {
    /// The request for this request's [`Ticket`]. None: a late copy does no harm.
    pub(crate) fn ticket_request(&self) -> Option<Request> {
        match self {
            Request::Close { .. } | Request::Open { .. } => Some(Request::Ticket { leader_of: None }),
            Request::Pin { region, .. } | Request::Unpin { region, .. } => {
                Some(Request::Ticket { leader_of: Some(*region) })
            }
            _ => None,
        }
    }

    /// Whether sending it twice has the same effect as sending it once, so that it may be retried after a lost answer.
    pub fn is_idempotent(&self) -> bool {
        match self {
            Request::Write { write, .. } => write.request.is_some(),
            Request::Sql { .. } => false,
            _ => true,
        }
    }

    /// The procedure of meta that has sent it.
    pub(crate) fn procedure(&self) -> Option<ProcedureId> {
        match self {
            Request::CreateReplica { by, .. }
            | Request::DropReplica { by, .. }
            | Request::Alter { by, .. }
            | Request::Truncate { by, .. }
            | Request::AddLearner { by, .. }
            | Request::ChangeMembers { by, .. }
            | Request::RemoveLearner { by, .. }
            | Request::View { by, .. } => Some(by.procedure),
            Request::SetAside { by, .. } => Some(*by),
            Request::Gate { gate, .. } => Some(gate.step),
            _ => None,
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
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RaftVerb {
    Append,
    Vote,
    PreVote,
    Snapshot,
    Transfer,
}
