//! The answers to requests.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Ticket;
use super::cluster::Lag;
use super::cut::Probed;
use super::intake::Intake;
use super::inventory::Inventory;
use super::load::{FileProgress, LoadAnswer};
use super::meta::MetaAnswer;
use super::readiness::{Assignment, Unready};
use super::region::{
    Checksum, IndexCheck, IndexStatus, LegStatus, Moment, PinStatus, PositionStatus, ReplicaStatus, ScanAnswer,
    SnapshotLease, SstStatus, Taken, WriteAnswer,
};
use super::roster::{RosterAnswer, Silences};
use super::sink::SinkStatus;
use super::source::{SourceStatus, Track};
use super::trash::TrashStatus;
use crate::catalog::TableDef;
use crate::error::Result;
use crate::metrics::Sample;
use crate::types::{Lineage, LogId, RegionId, Timestamp};

/// The answer to the [`Request`](super::Request) of the same name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Response {
    Raft(Bytes),
    Write(WriteAnswer),
    Scan(ScanAnswer),
    /// To `CreateReplica`, `InitGroup`, `DropReplica`, `Close`, `Flush`, `Compact`, `Transfer`, `Truncate`, `Alter`,
    /// `Pin`, `Unpin`, `AddLearner`, `ChangeMembers`, `RemoveLearner`, `View`.
    Done,
    /// The result for each region.
    Opened(BTreeMap<RegionId, Result<()>>),
    Pins(Vec<PinStatus>),
    /// To `Ping`: the node's wall clock.
    Pong(Timestamp),
    Status(Vec<ReplicaStatus>),
    Files(Vec<SstStatus>),
    Metrics(Vec<Sample>),
    Lend(SnapshotLease),
    LentPiece(Bytes),
    ReadIndex(LogId),
    Meta(MetaAnswer),
    Sql(SqlAnswer),
    /// To `Fence` and `Absorb`.
    Taken(Taken),
    Legs(Vec<LegStatus>),
    Positions(Vec<PositionStatus>),
    Indexes(Vec<IndexStatus>),
    /// To `CheckIndex`.
    IndexChecked(IndexCheck),
    Moment(Moment),
    Checksum(Checksum),
    Load(LoadAnswer),
    /// None: the region does not know the file.
    Ingested(Option<FileProgress>),
    Ticket(Ticket),
    /// The tracks are by partition.
    Progress(SourceStatus, BTreeMap<u32, Track>),
    /// The replicas of a node.
    Inventory(Box<Inventory>),
    /// The payload of a log entry.
    LogEntry(Bytes),
    /// One region's part of a cut.
    Probed(Probed),
    /// The state of a sink.
    Sink(SinkStatus),
    /// What a sink keeps across refills.
    Lineage(Lineage),
    /// What a node knows to have ended.
    Roster(Box<RosterAnswer>),
    /// The replicas in a node's trash.
    Trash(Vec<TrashStatus>),
    /// A table, with only the region that was asked for.
    Definition(Box<TableDef>),
    /// The last applied entry and the bytes of a new replica. None: it has its copy.
    Copied(Option<(Option<LogId>, u64)>),
    /// When a node last had a request from each peer.
    Silences(Silences),
    /// None: the node has caught up.
    Lag(Option<Lag>),
    /// Whether the node has proved that the next one may stop.
    Readiness(Result<(), Unready>),
    /// The replicas that the catalog gives a node.
    Assignment(Box<Assignment>),
    /// The offsets and the ingested files of a region.
    Intake(Box<Intake>),
}

/// The result of a client's statement.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SqlAnswer {
    /// The session that further statements name.
    pub session: u64,
    /// Rows written, for statements that write.
    pub affected: Option<u64>,
    /// Rows read: an Arrow IPC stream, for statements that read.
    pub rows: Option<Bytes>,
}
