//! The requests to meta (raft group 0), and their answers.

use serde::{Deserialize, Serialize};

use super::cluster::{ClusterChange, ClusterStatus};
use super::split::SplitStatus;
use crate::access::{UserChange, Users};
use crate::catalog::{CreateTable, FailedIndex, TableDef};
use crate::types::{Alteration, NodeId, ProcedureId, ReplicaId, SessionId, TableId, Timestamp};

/// A request to the leader of the meta group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetaRequest {
    /// Starts the procedure that creates a table, and waits until the table can be used: each region has a majority of
    /// its replicas and has had a leader. Replicas on nodes that are down are created later. A resent statement gets
    /// the procedure or the answer of the first.
    CreateTable {
        /// The table.
        table: CreateTable,
        /// Identifies the statement, for deduplication.
        request: (SessionId, u64),
    },
    /// Removes a table from the catalog and starts the procedure that drops its regions. Returns when the removal is
    /// durable. The replicas are dropped in the background, however long their nodes are down.
    DropTable {
        /// Its name.
        name: String,
        /// Whether a missing table counts as success.
        if_exists: bool,
        /// Whether the name must be that of a materialized view.
        is_view: bool,
        /// Whether the views that read it are dropped too.
        cascade: bool,
        /// Identifies the statement, for deduplication.
        request: (SessionId, u64),
    },
    /// Drops a view, and creates and fills a new one with the same name and query.
    RefillView {
        /// Its name.
        name: String,
        /// Identifies the statement, for deduplication.
        request: (SessionId, u64),
    },
    /// Pauses, resumes or cancels the fill of a view, or limits its rate. Waits until all feeder regions have applied
    /// the change.
    ControlJob {
        /// The fill.
        job: ProcedureId,
        /// The change.
        control: Control,
        /// Identifies the statement, for deduplication.
        request: (SessionId, u64),
    },
    /// A feeder's leader reports that a view cannot be kept up to date. Idempotent.
    FailView {
        /// The view.
        view: TableId,
        /// The reason.
        reason: String,
    },
    /// Lists the views and their states. Linearizable.
    Views,
    /// Starts the procedure that alters a table, and waits until all its regions have the new schema.
    AlterTable {
        /// Its name.
        name: String,
        /// The table and the schema version that the changes apply to. If either differs, nothing is changed.
        of: (TableId, u64),
        /// The changes, in order.
        alterations: Vec<Alteration>,
        /// Identifies the statement, for deduplication.
        request: (SessionId, u64),
    },
    /// Starts the procedure that removes all rows of a table, and waits until all its regions have done so.
    TruncateTable {
        /// Its name.
        name: String,
        /// Identifies the statement, for deduplication.
        request: (SessionId, u64),
    },
    /// Starts the procedure that moves a replica to another node, and waits until the region's membership has changed.
    /// The old replica is dropped in the background, however long its node is down.
    MoveReplica {
        /// The table's name.
        name: String,
        /// The number of the region.
        region: u32,
        /// The node whose replica leaves.
        from: NodeId,
        /// The node that gets the new replica.
        to: NodeId,
        /// Identifies the statement, for deduplication.
        request: (SessionId, u64),
    },
    /// Announces that a node starts with an empty store, because it is new or has lost its store. Its replicas are
    /// rebuilt.
    Join {
        /// The node.
        node: NodeId,
        /// Identifies the statement, for deduplication.
        request: (SessionId, u64),
    },
    /// A node reports that a replica can no longer be opened. The replica is rebuilt.
    LoseReplica {
        /// The replica.
        replica: ReplicaId,
    },
    /// Looks up a table by name. Linearizable.
    Table {
        /// Its name.
        name: String,
    },
    /// Lists all tables, ordered by name, and then the [successors](crate::catalog::successors) of views. Linearizable.
    Tables,
    /// Lists the unfinished procedures. Linearizable.
    Procedures,
    /// Allocates a new session id.
    OpenSession,
    /// As `RefillView`, for a view of an older plan version: the new view has another definition.
    RedefineView {
        /// The view from which the new definition was derived.
        of: TableId,
        /// The new view.
        table: CreateTable,
        /// Identifies the statement, for deduplication.
        request: (SessionId, u64),
    },
    /// Creates, alters or drops a user.
    ChangeUser {
        /// The user's name.
        name: String,
        /// The change.
        change: UserChange,
        /// Identifies the statement, for deduplication.
        request: (SessionId, u64),
    },
    /// Lists the users with their verifiers. Linearizable.
    Users,
    /// Logs a change of the cluster. It does not wait for replicas to move.
    ChangeCluster {
        /// The change.
        change: ClusterChange,
        /// Identifies the statement, for deduplication.
        request: (SessionId, u64),
    },
    /// Lists the nodes and what the changes of the cluster wait for. Linearizable.
    Cluster,
    /// As `RedefineView`, with another number of regions. Fails with `SchemaChanged` unless the view is still `of`.
    RepartitionView {
        /// The view from which the new definition was derived.
        of: TableId,
        /// The new view.
        table: CreateTable,
        /// Identifies the statement, for deduplication.
        request: (SessionId, u64),
    },
    /// Lists the unique indexes whose fills have failed. Linearizable.
    FailedIndexes,
    /// Starts to split a table, unless it has or is getting this many regions. The answer is `Controlled`.
    SplitTable {
        /// Its name.
        name: String,
        /// Its regions after the split.
        regions: u32,
        /// The most rows per second to read from each region.
        rate_limit: Option<u64>,
        /// Identifies the statement, for deduplication.
        request: (SessionId, u64),
    },
    /// Lists the last split of each table that has had one. Linearizable.
    Splits,
}

/// A user's command to a fill.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Control {
    /// Pauses the fill.
    Pause,
    /// Resumes the fill.
    Resume,
    /// Drops the view, unless it is ready.
    Cancel,
    /// Limits the rows per second that are read from each feeder region. None: no limit.
    RateLimit(Option<u64>),
}

/// The state of a view, as its user sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ViewPhase {
    Filling,
    Ready,
    Failed,
}

impl ViewPhase {
    /// Its name in `sys` tables and messages.
    pub fn name(self) -> &'static str {
        match self {
            ViewPhase::Filling => "filling",
            ViewPhase::Ready => "ready",
            ViewPhase::Failed => "failed",
        }
    }
}

/// A view of the catalog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViewStatus {
    /// The view.
    pub view: TableDef,
    /// Its fill.
    pub job: ProcedureId,
    /// When the fill was recorded, by the clock of meta's leader at that time.
    pub started_at: Timestamp,
    /// Whether it can be read.
    pub state: ViewPhase,
    /// Why it has failed. For a ready view: why its last successor was dropped.
    pub failed: Option<String>,
    /// Whether its fill is paused.
    pub is_paused: bool,
    /// Maximum rows per second that are read from each feeder region.
    pub rate_limit: Option<u64>,
    /// The current step of meta's procedure for the view, if one is running.
    pub step: Option<String>,
}

impl ViewStatus {
    /// The step of a view whose successor is about to take over.
    pub(crate) const SWITCHING: &str = "switching";

    /// The step of a failed view that meta will refill, because its feeder has changed. Its state is `filling`.
    pub(crate) const FOLLOWING: &str = "following";

    /// Why the view itself has failed. None for a ready view, even if its successor was dropped.
    pub(crate) fn failure(&self) -> Option<&String> {
        if self.state == ViewPhase::Failed { self.failed.as_ref() } else { None }
    }

    pub(crate) fn is_following(&self) -> bool {
        self.step.as_deref() == Some(ViewStatus::FOLLOWING)
    }

    pub(crate) fn is_switching(&self) -> bool {
        self.step.as_deref() == Some(ViewStatus::SWITCHING)
    }
}

/// A procedure that has not ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcedureStatus {
    /// The procedure.
    pub id: ProcedureId,
    /// `create_table`, `drop_table`, `truncate_table`, `alter_table`, `move_replica`, `fill_view`, `control_view`,
    /// `drop_view`, `fail_view`, `add_replica`, `remove_replica`.
    pub kind: String,
    /// The table's name.
    pub table: String,
    /// The current step.
    pub step: String,
    /// Number of replicas or regions that have not completed the step.
    pub open: u64,
    /// Why the procedure was aborted, if it was. Its effects are being rolled back.
    pub error: Option<String>,
    /// The last obstacle that meta's leader saw.
    pub waits_for: Option<String>,
}

/// The answer of meta.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetaAnswer {
    /// To `DropTable`: whether there was such a table.
    Dropped(bool),
    /// To `TruncateTable`.
    Truncated,
    /// To `ControlJob` of a view, `FailView`, `ChangeUser` and `ChangeCluster`.
    Controlled,
    /// To `Join`: the first id that a replica on the store may have.
    Joined(ReplicaId),
    /// To `LoseReplica`.
    Lost,
    /// To `Views`, by id.
    Views(Vec<ViewStatus>),
    /// To `Table`, and to requests that create or change a table: its current definition. None: the table does not
    /// exist.
    Table(Option<TableDef>),
    /// To `Procedures`, by id.
    Procedures(Vec<ProcedureStatus>),
    /// To `Tables`.
    Tables(Vec<TableDef>),
    /// To `OpenSession`.
    Session(SessionId),
    /// To `Users`.
    Users(Users),
    /// To `Cluster`.
    Cluster(ClusterStatus),
    /// To `FailedIndexes`.
    FailedIndexes(Vec<FailedIndex>),
    /// To `Splits`.
    Splits(Vec<SplitStatus>),
}
