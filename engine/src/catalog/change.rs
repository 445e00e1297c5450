//! An operator's change to the placement of replicas, or to the view that serves a name.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{CreateTable, Findings};
use crate::types::{NodeId, RegionId, ReplicaId, StoredLineage, TableId};

/// A new goal for the cluster. Meta logs it, and then works toward it in the background.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterChange {
    /// `ALTER TABLE name SET (replicas = count)`, or the same of a view or a source.
    SetReplicas {
        /// The table or view.
        name: String,
        /// Whether the name must be that of a materialized view.
        is_view: bool,
        /// The number of replicas of each region.
        count: u32,
    },
    /// `ADMIN REMOVE NODE n`
    RemoveNode(NodeId),
    /// `ADMIN KEEP NODE n`
    KeepNode(NodeId),
    /// `ADMIN REBALANCE`
    Rebalance,
    /// Retired. Meta refuses it.
    Recover {
        /// The nodes whose replicas are lost.
        without: BTreeSet<NodeId>,
        /// False: the statement only reports.
        accepts_loss: bool,
    },
    /// One result of `ADMIN RECOVER`, in the logs of formats 7 to 9.
    Recovered {
        /// The region.
        region: RegionId,
        /// Its only member from now on.
        survivor: ReplicaId,
        /// The schema that it has applied.
        schema_version: u64,
    },
    /// Retired. Meta refuses it.
    RefillConcurrently {
        /// The view.
        name: String,
        /// Its new number of regions, if any.
        regions: Option<u32>,
    },
    /// Retired. Meta refuses it.
    ReplaceView {
        /// The new definition.
        view: Box<WrittenView>,
    },
    /// Creates a view that takes over its name when it is ready.
    AddSuccessor {
        /// The view that the definition was derived from. None: the name may be that of any view, or free.
        of: Option<TableId>,
        /// The new view.
        table: Box<CreateTable>,
    },
    /// Retired. Meta refuses it.
    RecoverWithEmptyRegions {
        /// The nodes whose replicas are lost.
        without: BTreeSet<NodeId>,
        /// False: the statement only reports.
        accepts_loss: bool,
    },
    /// Makes the catalog agree with the regions, for `ADMIN RECOVER`.
    Reconcile {
        /// What the regions have reported.
        findings: Box<Findings>,
    },
    /// As `Reconcile`, unless the findings are outdated. Meta's leader checks that, and logs a `FullRecovery`.
    ReconcileIf {
        /// What the regions have reported.
        findings: Box<Findings>,
        /// The regions of the findings, as the catalog had them before the survey.
        placed: Vec<super::RegionDef>,
    },
    /// What meta's leader logs by itself about sinks. It refuses this from anyone else.
    Sinks(SinkChange),
    /// The successor of `Reconcile`, from format 14 on. It also fences the older sessions, and adopts what an earlier
    /// recovery of meta has missed.
    Recovery {
        /// What the regions have reported.
        findings: Box<Findings>,
        /// The version of the newest roster that meta's survivor has seen. The next one must be newer.
        seen_roster: u64,
    },
    /// The successor of `Recovery` for meta itself, from format 15 on. It also ends the TRUNCATEs that may have returned.
    MetaRecovery {
        /// What the regions have reported.
        findings: Box<Findings>,
        /// The version of the newest roster that meta's survivor has seen.
        seen_roster: u64,
    },
    /// What meta's leader logs for a `RemoveNode` of a node that answers no ping: the operator's word that it has stopped.
    RemoveStoppedNode {
        /// The node.
        node: NodeId,
    },
    /// `ALTER SINK name SET (accept_retention = ..)`
    AlterSink {
        /// The sink.
        name: String,
        /// Its new setting.
        accepts_retention: bool,
    },
    /// The successor of `Recovery` and `MetaRecovery`, from format 18 on. It also drops a former member whose move into the
    /// region has not ended yet.
    FullRecovery {
        /// What the regions have reported.
        findings: Box<Findings>,
        /// The version of the newest roster that meta's survivor has seen.
        seen_roster: u64,
    },
    /// `ALTER SINK name SET (accept_duplicates = ..)`
    AcceptDuplicates {
        /// The sink.
        name: String,
        /// Its new setting.
        accepts: bool,
    },
}

/// See [`ClusterChange::Sinks`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SinkChange(pub(crate) SinkStep);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SinkStep {
    /// From now on, sinks have lineages and follow their feeders.
    Track,
    /// Replaces the lineage of `sink`, if that is still `was`.
    Lineage { sink: TableId, was: StoredLineage, is: StoredLineage },
    /// Refills the view `of` with a new definition, if it is still outdated.
    Renew { of: TableId, table: Box<CreateTable> },
    /// An outdated view cannot be planned over its feeders, whose greatest id is `newest_feeder`.
    Abandon { view: TableId, newest_feeder: TableId, reason: String },
    /// As `Lineage`. It also sets the Kafka cluster of the lineage, if that is known.
    BoundLineage { sink: TableId, was: StoredLineage, is: StoredLineage, cluster: Option<String> },
    /// As `BoundLineage`. It also records the tenure of the newest attempt, which may inherit the id of a dropped sink.
    TenuredLineage { sink: TableId, was: StoredLineage, is: StoredLineage, cluster: Option<String>, inherits: bool },
}

impl ClusterChange {
    /// The view that the change gives a successor.
    pub fn replaced_view(&self) -> Option<&String> {
        match self {
            ClusterChange::RefillConcurrently { name, .. } => Some(name),
            ClusterChange::ReplaceView { view } => Some(&view.name),
            ClusterChange::AddSuccessor { table, .. } => Some(&table.name),
            _ => None,
        }
    }
}

/// The clauses of a view's statement as SQL text, in the retired [`ClusterChange::ReplaceView`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrittenView {
    pub(crate) name: String,
    /// The columns and the expressions of `PARTITION ON COLUMNS`.
    pub(crate) partition: Option<(Vec<String>, Vec<String>)>,
    pub(crate) options: Vec<(String, String)>,
    pub(crate) query: String,
}
