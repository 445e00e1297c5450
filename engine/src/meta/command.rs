//! The entries of meta's log, and the outcomes of applying them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantNames};

use super::health::NodeRecord;
use crate::access::UserChange;
use crate::catalog::CreateTable;
use crate::error::{Error, Result};
use crate::event::Event;
use crate::format;
use crate::options::Options;
use crate::protocol::cluster::ClusterChange;
use crate::protocol::meta::Control;
use crate::types::{Alteration, NodeId, ProcedureId, RegionId, ReplicaId, SessionId, TableId, Timestamp};

/// Identifies a statement by its session and its number there.
pub type StatementId = (SessionId, u64);

/// An entry of the meta group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The proposing leader's clock. It is only displayed, and decides nothing.
    pub at: Timestamp,
    /// Nodes that are not usable or have a full disk. New tables avoid them if possible.
    pub away: BTreeSet<NodeId>,
    /// What it does.
    pub command: Command,
}

/// What an entry of the meta group does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr, VariantNames)]
pub enum Command {
    /// The first entry, which defines the cluster. Repeating it unchanged has no effect.
    Bootstrap {
        /// All nodes, which replicas can be placed on.
        nodes: BTreeSet<NodeId>,
        /// The replicas of the meta group itself. Ids of other replicas are above these.
        members: BTreeMap<ReplicaId, NodeId>,
        /// These are logged instead of read from each node's options, because all replicas must decide alike.
        limits: Limits,
    },
    /// Allocate a session id.
    OpenSession,
    /// Begin to create a table.
    StartCreate {
        /// The table.
        table: Box<CreateTable>,
        /// Names the statement.
        request: StatementId,
    },
    /// Take a table out of the catalog and begin to drop its regions.
    StartDrop {
        /// Its name.
        name: String,
        /// Whether a missing table is accepted.
        if_exists: bool,
        /// Whether the name must be that of a materialized view.
        is_view: bool,
        /// Whether to drop the views that read it too.
        cascade: bool,
        /// Names the statement.
        request: StatementId,
    },
    /// Begin to drop a view and to fill another one of the same name and query.
    StartRefill {
        /// Its name.
        name: String,
        /// Names the statement.
        request: StatementId,
    },
    /// Pause, resume, cancel or throttle a fill.
    StartControl {
        /// The fill.
        job: ProcedureId,
        /// The requested change.
        control: Control,
        /// Names the statement.
        request: StatementId,
    },
    /// Fail a view at the request of its fill.
    StartFail {
        /// The view.
        view: TableId,
        /// Why.
        reason: String,
    },
    /// Begin to change the columns of a table.
    StartAlter {
        /// Its name.
        name: String,
        /// The table and schema version that the changes were planned for. Any other is refused.
        of: (TableId, u64),
        /// The changes, in order.
        alterations: Vec<Alteration>,
        /// Names the statement.
        request: StatementId,
    },
    /// Begin to remove all rows of a table.
    StartTruncate {
        /// Its name.
        name: String,
        /// Names the statement.
        request: StatementId,
    },
    /// Begin to move a replica to another node.
    StartMove {
        /// The table's name.
        name: String,
        /// The number of the region.
        region: u32,
        /// The node whose replica leaves.
        from: NodeId,
        /// The node that gets one.
        to: NodeId,
        /// Names the statement.
        request: StatementId,
    },
    /// Begin to replace a replica that is lost or on a dead node. The runner proposes this.
    StartRepair {
        /// The region.
        region: RegionId,
        /// The node of the old replica.
        from: NodeId,
        /// The candidate nodes for the new one.
        among: BTreeSet<NodeId>,
    },
    /// A node has a new, empty store.
    Join {
        /// The node.
        node: NodeId,
        /// Names the statement.
        request: StatementId,
    },
    /// A replica cannot be opened, because its metadata is damaged. It is replaced as if its store were lost.
    Lose {
        /// The replica.
        replica: ReplicaId,
    },
    /// Record a procedure's progress. It applies only at the expected step, so two leaders cannot both advance it.
    Advance {
        /// The procedure.
        procedure: ProcedureId,
        /// The [`Procedure::step`](super::Procedure::step) that the sender saw.
        from: u32,
        /// The term that the sender leads in.
        term: u64,
        /// What took effect.
        progress: Progress,
    },
    /// As `StartRefill`, for a view of an older plan version: the new view has another definition.
    StartRedefine {
        /// The view that the definition was derived from. Any other view of that name is refilled unchanged.
        of: TableId,
        /// The new view.
        table: Box<CreateTable>,
        /// Names the statement.
        request: StatementId,
    },
    /// Create, alter or drop a user.
    ChangeUser {
        /// The user's name.
        name: String,
        /// The change.
        change: UserChange,
        /// Names the statement.
        request: StatementId,
    },
    /// Set a new goal for the placement of replicas.
    ChangeCluster {
        /// The change.
        change: ClusterChange,
        /// Names the statement.
        request: StatementId,
    },
    /// Take a step toward that goal. The runner proposes this. It is refused if it no longer fits.
    Reshape(Reshape),
    /// As `StartRedefine`, with another number of regions. Any other view of that name is refused.
    StartRepartition {
        /// The view that the definition was derived from.
        of: TableId,
        /// The new view.
        table: Box<CreateTable>,
        /// Names the statement.
        request: StatementId,
    },
    /// Begin to split a table, unless it has or is getting this many regions.
    StartSplit {
        /// Its name.
        name: String,
        /// Its regions after the split.
        regions: u32,
        /// The most rows per second to read from each region.
        rate_limit: Option<u64>,
        /// Names the statement.
        request: StatementId,
    },
}

/// A step that the runner takes by itself, mostly for a [`ClusterChange`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reshape {
    /// Begin to add, remove or move a replica.
    Replica {
        /// The region.
        region: RegionId,
        /// The node whose replica leaves, if any.
        from: Option<NodeId>,
        /// The node that gets one, if any.
        to: Option<NodeId>,
    },
    /// Remove a draining node that has no replica left.
    Retire(NodeId),
    /// End the rebalancing.
    Balanced,
    /// End a step of the switch from a view to its successor.
    Switch {
        /// The view that serves.
        view: TableId,
        /// The step.
        step: ProcedureId,
        /// False: the attempt is aborted.
        is_complete: bool,
    },
    /// Record a change of a node's health.
    Health {
        /// The node.
        node: NodeId,
        /// Its new state.
        record: NodeRecord,
    },
    /// Record that the drop of a view goes on before its fence, or that the fence is complete.
    FenceDrop {
        /// The drop.
        drop: ProcedureId,
        /// False: the view's regions may still answer.
        is_complete: bool,
    },
    /// The same for the removal of a node.
    FenceNode {
        /// The node.
        node: NodeId,
        /// False: other nodes may still count it for their leases.
        is_complete: bool,
    },
    /// Record that a node has answered, although its removal said that it had stopped.
    Returned(NodeId),
    /// Begin to record which tables grow with the cluster.
    Follow,
}

/// Cluster-wide limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// Results of statements that are remembered.
    pub results: u64,
    /// Regions of one table.
    pub table_regions: u64,
}

impl Limits {
    /// The limits in a node's options.
    pub fn of(options: &Options) -> Limits {
        Limits { results: options.meta_results, table_regions: options.table_regions }
    }
}

/// A fact that advances a procedure. The state machine derives the next state from it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Progress {
    /// These replicas were created or dropped.
    Replicas(BTreeSet<ReplicaId>),
    /// These regions have completed the current step.
    Regions(BTreeSet<RegionId>),
    /// A node refused: the procedure can never succeed.
    Refused(Error),
    /// The step is aborted, for example because a node is dead or the step has timed out.
    GivenUp(Error),
}

/// What an entry did. The same on every replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// To `Bootstrap`.
    Bootstrapped,
    /// To `OpenSession`.
    Session(SessionId),
    /// To `Lose`.
    Lost,
    /// This procedure was started.
    Started {
        /// The procedure.
        procedure: ProcedureId,
        /// Its first step, and the steps of other procedures that the entry started or advanced.
        reached: Vec<Reached>,
    },
    /// The statement is a retry, and its procedure has not decided it yet.
    Running {
        /// The procedure.
        procedure: ProcedureId,
    },
    /// The statement's result, which may be that of an earlier attempt.
    Decided(Result<Decision, Error>),
    /// Another procedure holds a needed lock. The statement was not run and is not remembered.
    Held {
        /// That procedure.
        by: ProcedureId,
        /// Its current step. A decided procedure blocks others only during some steps.
        step: u32,
    },
    /// To `Advance`: recorded.
    Advanced {
        /// The steps reached, first by this procedure and then by others. Partial progress reaches none.
        reached: Vec<Reached>,
    },
    /// To `Advance`: ignored, because its step or term is outdated.
    Stale,
    /// Nothing was done: the cluster is not bootstrapped yet.
    NoCluster,
    /// Nothing was done, and nothing is remembered of it.
    Refused(Error),
}

/// A step that a procedure has reached.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reached {
    /// The procedure.
    pub procedure: ProcedureId,
    /// [`Procedure::kind`](super::Procedure::kind) there.
    pub kind: String,
    /// The step.
    pub step: Step,
}

impl Reached {
    /// The event that the entry's proposer emits.
    pub(super) fn event(self) -> Event {
        let Reached { procedure, kind, step } = self;
        Event::ProcedureStep { procedure: procedure.0, kind, step: step.name().to_string() }
    }
}

/// The result of a successful statement. It holds no definitions, because many results are stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decision {
    /// The table was created, or existed already.
    Created(TableId),
    /// Whether there was such a table.
    Dropped(bool),
    /// The table was truncated.
    Truncated,
    /// The table was altered.
    Altered(TableId),
    /// A replica of the table was moved.
    Moved(TableId),
    /// The job, the user or the cluster was changed.
    Controlled,
    /// The node has joined. Replicas on its new store have this id or a higher one.
    Joined(ReplicaId),
}

/// A logged step of a procedure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Create: the name is reserved, ids are allocated and replicas are placed.
    Prepared,
    /// Create: each region has a majority of its replicas.
    ReplicasCreated,
    /// Create: each region's group is formed.
    GroupsFormed,
    /// Create: each region has had a leader; the table is visible and the statement is answered.
    Published,
    /// Create: it cannot succeed; the statement is answered with the error, the name is free.
    Undoing,
    /// Create, move: the rollback is complete.
    Failed,
    /// Drop: the table is not visible any more; its regions are losing their replicas.
    Unpublished,
    /// Drop: no region has a majority any more; the statement is answered, the name is free.
    Dropping,
    /// Truncate: the regions are removing their rows.
    Truncating,
    /// Alter: the regions are applying the new schema.
    Altering,
    /// Move: the new replica is being created.
    Making,
    /// Move: the new replica is being added as a learner.
    Joining,
    /// Move: the learner catches up, then replaces the old replica as a voter.
    Switching,
    /// Move: the membership and the catalog are changed, and the statement is answered. The old replica is dropped.
    Leaving,
    /// Move: aborted. The learner is being removed.
    Retracting,
    /// Move: aborted, and the statement has its error. The new replica is being dropped.
    Withdrawing,
    /// View: its regions are preparing for the fill.
    Beginning,
    /// View: legs are being attached to the feeder regions.
    Attaching,
    /// View: the feeder regions are filling it.
    Filling,
    /// View: its regions are being marked as ready.
    Readying,
    /// View: the feeder regions are applying a pause or a rate limit.
    Controlling,
    /// View: its legs are being removed from the feeder regions.
    Detaching,
    /// View: its regions are being marked as failed.
    Failing,
    /// Index: the regions are filling it.
    Indexing,
    /// Create: all replicas exist. Drop: all replicas are gone. Truncate, alter: all regions have done it.
    /// Move: the old replica is gone.
    Done,
    /// Split: the parents stop, and the siblings catch up.
    Sealing,
    /// Split: the catalog has the new regions. An ALTER tells them.
    Committed,
}

impl Step {
    /// The name that events and scenarios use.
    pub fn name(self) -> &'static str {
        match self {
            Step::Prepared => "prepared",
            Step::ReplicasCreated => "replicas_created",
            Step::GroupsFormed => "groups_formed",
            Step::Published => "published",
            Step::Undoing => "undoing",
            Step::Failed => "failed",
            Step::Unpublished => "unpublished",
            Step::Dropping => "dropping",
            Step::Truncating => "truncating",
            Step::Altering => "altering",
            Step::Making => "making",
            Step::Joining => "joining",
            Step::Switching => "switching",
            Step::Leaving => "leaving",
            Step::Retracting => "retracting",
            Step::Withdrawing => "withdrawing",
            Step::Beginning => "beginning",
            Step::Attaching => "attaching",
            Step::Filling => "filling",
            Step::Readying => "readying",
            Step::Controlling => "controlling",
            Step::Detaching => "detaching",
            Step::Failing => "failing",
            Step::Indexing => "indexing",
            Step::Done => "done",
            Step::Sealing => "sealing",
            Step::Committed => "committed",
        }
    }
}

impl Command {
    /// An entry with the time `at` and no unreachable nodes.
    pub fn at(self, at: Timestamp) -> Entry {
        Entry { at, away: BTreeSet::new(), command: self }
    }
}

impl Entry {
    /// The entry's bytes in the log.
    pub fn encode(&self) -> Bytes {
        encode(self)
    }

    /// Reads what [`Entry::encode`] wrote.
    pub fn decode(bytes: &[u8]) -> Result<Entry> {
        decode(bytes, "an entry of the meta group")
    }
}

impl Outcome {
    /// The bytes that the proposer receives.
    pub fn encode(&self) -> Bytes {
        encode(self)
    }

    /// Reads what [`Outcome::encode`] wrote.
    pub fn decode(bytes: &[u8]) -> Result<Outcome> {
        decode(bytes, "an outcome of the meta group")
    }
}

/// The first byte of everything that is encoded here.
pub(super) const FORMAT: u8 = 7;

/// The format's number, then postcard.
pub(super) fn encode<T: Serialize>(value: &T) -> Bytes {
    let mut bytes = vec![FORMAT];
    postcard::to_extend(value, &mut bytes).expect("plain data can be encoded");
    bytes.into()
}

/// Decodes the output of [`encode`]. `what` names the value in errors.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8], what: &str) -> Result<T> {
    match bytes.split_first() {
        Some((&FORMAT, bytes)) => format::decode(bytes, what),
        Some((found, _)) => Err(format::unknown(what, format_args!("version {found}, this program reads {FORMAT}"))),
        None => Err(format::unknown(what, "it has no version")),
    }
}

#[cfg(test)]
mod tests {
    use super::super::MetaState;
    use super::super::state::Section;
    use super::*;
    use crate::format::golden::Golden;

    #[test]
    fn an_entry_of_another_format_is_not_damaged() {
        let entry = Command::OpenSession.at(Timestamp(7));
        let bytes = entry.encode();
        assert_eq!(Entry::decode(&bytes).unwrap(), entry);
        for wrong in [&b""[..], &[9, 1][..], &[FORMAT][..], &[FORMAT, 200][..], &[bytes.as_ref(), &[0]].concat()[..]] {
            assert_eq!(Entry::decode(wrong).unwrap_err().code(), "mismatch", "{wrong:?}");
        }
    }

    #[test]
    fn golden_bytes() {
        let with_version = Command::OpenSession.at(Timestamp(7)).encode();
        Golden::default()
            .of::<Entry>()
            .of::<MetaState>()
            .of::<Section>()
            .bytes("Entry with its version", &with_version)
            .check("meta");
    }
}
