//! Every request to one region. The node's `RegionServer` answers them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use strum::{EnumDiscriminants, IntoStaticStr, VariantArray};

use super::cut::{CutId, Probe};
use super::lock::LockRequest;
use super::region::{Absorb, Gate, Moment, ScanRequest, ViewChange, WriteRequest};
use super::sink::SinkControl;
use super::source::{Ends, Feed};
use super::split::SplitChange;
use super::{ProcedureRef, Replacement, Request};
use crate::catalog::TableDef;
use crate::types::{
    FeederLeg, IndexId, LegId, LogId, NodeId, ProcedureId, RegionId, ReplicaId, RequestId, Schema, Sequence, TableId,
};

/// A request to a replica of a region, mostly to its leader. It travels as [`Request::Region`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, EnumDiscriminants)]
#[strum_discriminants(name(RegionKind), doc = "A variant of [`RegionRequest`]. See [`Kind`](super::Kind).")]
#[strum_discriminants(derive(PartialOrd, Ord, IntoStaticStr, VariantArray), strum(serialize_all = "snake_case"))]
pub enum RegionRequest {
    // Rows.
    /// Writes rows. Sent to the region's leader.
    Write {
        /// The rows.
        write: WriteRequest,
        /// The lock under which they were read.
        lock: Option<RequestId>,
    },
    /// Holds other writes of some rows back. Sent to the leader. The answer is `Done`, when the earlier writes are
    /// applied.
    Lock { lock: LockRequest },
    /// Ends a lock. Sent to the leader. The answer is `Done`.
    Unlock { lock: RequestId },
    /// Asks a region's leader about a write. The answer is `Done` if it is not applied, and a recovery has fenced it.
    ConfirmFenced { write: RequestId },
    /// Reads rows. Sent to the region's leader, unless the scan allows stale data.
    Scan {
        /// Which rows.
        scan: ScanRequest,
    },
    /// Returns the commit index. A follower sends it to the leader before it serves reads.
    ReadIndex,
    /// Returns what a region has applied. Sent to the leader. Linearizable.
    Moment,
    /// One region's part of a cut. The answer is [`Response::Probed`].
    Probe(Probe),
    /// Ends the holds of a cut. The answer is `Done`.
    Release { cut: CutId },
    /// Keeps the region's current rows readable under a name. Sent to the leader. Idempotent.
    Pin {
        /// The name.
        name: String,
    },
    /// Releases the pin of this name. Sent to the leader.
    Unpin {
        /// The name.
        name: String,
    },
    /// Lists the pins of a region. Sent to the leader.
    Pins,
    /// Changes the schema of a region. Sent to the leader. Idempotent.
    Alter {
        /// The procedure that sends it.
        by: ProcedureRef,
        /// The schema.
        schema: Box<Schema>,
    },
    /// Removes all rows of a region. Sent to the leader. If it is resent, rows that were written since are kept.
    Truncate {
        /// The procedure that sends it.
        by: ProcedureRef,
    },

    // Fills of views and indexes.
    /// Changes the state of a view in one of its regions or in a feeder region. Sent to the leader. Idempotent.
    View {
        /// The change.
        change: ViewChange,
        /// The procedure that sends it.
        by: ProcedureRef,
    },
    /// Fences earlier attempts of a source, and returns its position. A feeder's leader sends it to the leader of a
    /// region of the view.
    Fence {
        /// The source.
        source: FeederLeg,
        /// The epoch of the sender's attempt.
        epoch: u64,
    },
    /// Sends a batch of changes to the leader of a region of a view.
    Absorb {
        /// The changes.
        batch: Absorb,
    },
    /// As [`RegionRequest::Absorb`], for a batch that frees space. It may use a part of the disk's reserve.
    Retract { batch: Absorb },
    /// Returns the progress of the legs that read a region. Sent to the leader.
    Legs {
        /// Waits until the legs of this view have caught up, for at most half of the timeout.
        level: Option<TableId>,
    },
    /// Waits until a view has a feeder region's changes, for at most half of the timeout. Returns the progress of the
    /// region's legs. Sent to the leader.
    CatchUp {
        /// The view.
        view: TableId,
        /// The sequence of the last change to wait for.
        upto: Sequence,
    },
    /// Keeps a view's live legs from starting a window for a while, and has their progress logged at once. Sent to the
    /// leader, which keeps the hold in memory.
    Hold {
        /// The view.
        view: TableId,
        /// The hold ends after this time, unless another one lasts longer.
        lease_ms: u32,
    },
    /// Returns the position of each source in a region of a view. Sent to the leader.
    Positions,
    /// Fails as a read does while a view's region has an error, also during the fill. Sent to the leader. Linearizable.
    Health,
    /// Closes or reopens a region of a view. It goes to the leader, and the answer is `Done`.
    Gate { gate: Gate },
    /// Returns the progress of a region's index backfills. Sent to the leader.
    Indexes,
    /// Checks that an index has exactly one entry for each row.
    CheckIndex {
        /// The index.
        index: IndexId,
        /// True: checks this replica's own state. False: checks the current state, and must be sent to the leader.
        here: bool,
    },

    // Splits.
    /// Logs a step of a split. For a seal, the answer also says that the sibling has all rows, files and legs.
    Split {
        /// The step.
        change: Box<SplitChange>,
        /// The procedure that sends it.
        by: ProcedureRef,
    },
    /// Succeeds once a seal would be short: the copy is live, and has all that the parent had at the request.
    RehearseSplit {
        /// The procedure that sends it.
        by: ProcedureRef,
    },
    /// Succeeds once a parent has shed the rows of `sibling`, and the view has all changes from before that.
    AwaitLeg {
        /// The leg that waits in the sibling.
        leg: LegId,
        /// The region that asks.
        sibling: RegionId,
    },

    // Files, sources and sinks.
    /// Returns how much of a file a region has. Sent to the leader. Linearizable.
    Ingested {
        /// The file's name.
        name: String,
        /// See [`Piece::alias`](super::load::Piece::alias).
        alias: String,
    },
    /// Asks a region's leader for the [`Response::Intake`] of its rows at `upto`, or of its newest rows. Linearizable.
    Intake { upto: Option<Sequence> },
    /// Changes the rows or the offsets of a region of a source, or restores the intake of a region. Sent to the leader.
    /// Idempotent.
    Feed {
        /// The change.
        feed: Feed,
    },
    /// Returns the offsets and leader epochs of a region of a source. Sent to the leader. Linearizable.
    Progress {
        /// The ends that region 0 adds. It waits for them for at most half of the timeout.
        ends: Ends,
    },
    /// Asks a sink's leader for [`Response::Sink`]. It first logs `control`.
    Sink { control: Option<SinkControl> },
    /// As `Sink`. The brokers must also confirm the topic, in reports that are at most this old.
    ConfirmSink { age_ms_max: u64 },
    /// Asks any replica of a sink whether it could log `bytes` and reach the brokers. The answer is `Done` if so.
    SinkFitness { bytes: u64 },

    // The replica on the receiving node.
    /// Creates a replica. Succeeds if it exists with the same definition. Always refused as `Invalid` once this node
    /// was asked to drop that id, see `DropReplica`.
    CreateReplica {
        /// The replica to create on this node.
        replica: ReplicaId,
        /// The replica's table.
        table: Box<TableDef>,
        /// The procedure that sends it.
        by: ProcedureRef,
    },
    /// Removes a replica with its files and its log. Succeeds if the replica does not exist.
    ///
    /// A delayed `CreateReplica` may arrive after this request. So the node first stores a tombstone for the replica's
    /// id, even if it never had the replica, and refuses to create that id. Ids are never reused.
    DropReplica {
        /// The replica.
        replica: ReplicaId,
        /// The procedure that sends it.
        by: ProcedureRef,
    },
    /// As [`RegionRequest::DropReplica`], but the replica goes to the node's trash.
    SetAside { replica: ReplicaId, table: String, by: ProcedureId },
    /// Stops the region's replica on this node, and keeps its files, log and vote. Succeeds if it is closed or does not
    /// exist. `Open`, `CreateReplica` and a restart of the node open it again.
    Close {
        /// Whether to flush it first.
        flush: bool,
    },
    /// Flushes the region's replica on this node.
    Flush,
    /// Compacts the region's replica on this node.
    Compact {
        /// Whether files that have rows of several windows are split.
        is_strict: bool,
    },
    /// Returns the checksum of the region's replica on this node, once it has reached `at`.
    Checksum {
        /// The point at which the checksum is computed.
        at: Moment,
    },
    /// Leases a snapshot of the region's replica to a peer that has damaged files.
    Lend {
        /// The snapshot must contain this entry.
        from: Option<LogId>,
    },
    /// As [`RegionRequest::Lend`], for one SST in the trash.
    LendTrash { bytes: u64, checksum: u32 },
    /// Reads one entry of the node's log, for a peer whose copy is damaged. The answer is [`Response::LogEntry`].
    LogEntry { entry: LogId },

    // The raft group.
    /// Initializes the group of these replicas. Sent to one of them, and after a lost answer perhaps to another, always
    /// with the same members. Succeeds if the group is initialized already.
    InitGroup {
        /// All its replicas.
        members: BTreeMap<ReplicaId, NodeId>,
    },
    /// Transfers leadership to the replica `to`. Sent to the leader.
    Transfer {
        /// The new leader.
        to: ReplicaId,
    },
    /// As [`RegionRequest::Transfer`], but only if `to` catches up soon. `applied` is from its latest status. The answer is
    /// `Done` in either case.
    HandOver { to: ReplicaId, applied: Option<LogId> },
    /// Adds the joining replica as a learner. Sent to the leader. Returns when the change is durable on a quorum.
    /// Succeeds if the replica is a learner or a voter already.
    AddLearner {
        /// The replacement.
        change: Replacement,
        /// The procedure that sends it.
        by: ProcedureRef,
    },
    /// Makes the joining replica a voter in place of the leaving one. Sent to the leader. Refused as `Busy` while the
    /// joining replica lags. Returns when the change is durable on a quorum. Idempotent.
    ChangeMembers {
        /// The replacement.
        change: Replacement,
        /// The procedure that sends it.
        by: ProcedureRef,
    },
    /// Removes the learner of an aborted move. Sent to the leader. Refused as `Invalid` if the replica is a voter or is
    /// becoming one, because the move cannot be undone then.
    RemoveLearner {
        /// The aborted replacement.
        change: Replacement,
        /// The procedure that sends it.
        by: ProcedureRef,
    },
}

impl RegionRequest {
    /// This request, addressed to `region`.
    pub fn to(self, region: RegionId) -> Request {
        Request::Region { region, request: self }
    }

    /// The procedure of meta that has sent it.
    pub(crate) fn procedure(&self) -> Option<ProcedureId> {
        match self {
            RegionRequest::CreateReplica { by, .. }
            | RegionRequest::DropReplica { by, .. }
            | RegionRequest::Alter { by, .. }
            | RegionRequest::Truncate { by }
            | RegionRequest::Split { by, .. }
            | RegionRequest::RehearseSplit { by }
            | RegionRequest::AddLearner { by, .. }
            | RegionRequest::ChangeMembers { by, .. }
            | RegionRequest::RemoveLearner { by, .. }
            | RegionRequest::View { by, .. } => Some(by.procedure),
            RegionRequest::SetAside { by, .. } => Some(*by),
            RegionRequest::Gate { gate } => Some(gate.step),
            _ => None,
        }
    }
}
