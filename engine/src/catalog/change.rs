//! A change to the placement of replicas, to the view that serves a name, or to a sink.
//!
//! Not here: the forms in which releases have logged it (`stored`).

mod stored;

use serde::{Deserialize, Serialize};

pub use self::stored::LegacyChange;
pub(crate) use self::stored::{StoredChange, StoredSinkChange, StoredSinkStep};
use super::{CreateTable, Findings, RegionDef};
use crate::types::{NodeId, RegionId, StoredLineage, TableId};

/// A new goal for the cluster. Meta logs it, and then works toward it in the background.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredChange", into = "StoredChange")]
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
    /// What meta's leader logs for a `RemoveNode` of a node that answers no ping: the operator's word that it has
    /// stopped.
    RemoveStoppedNode {
        /// The node.
        node: NodeId,
    },
    /// `ADMIN KEEP NODE n`
    KeepNode(NodeId),
    /// `ADMIN REBALANCE`
    Rebalance,
    /// Creates a view that takes over its name when it is ready.
    AddSuccessor {
        /// The view that the definition was derived from. None: the name may be that of any view, or free.
        of: Option<TableId>,
        /// The new view.
        table: Box<CreateTable>,
    },
    /// Asks for a `Recovery`, unless the findings are outdated. Meta's leader checks that.
    ReconcileIf {
        /// What the regions have reported.
        findings: Box<Findings>,
        /// The regions of the findings, as the catalog had them before the survey.
        placed: Vec<RegionDef>,
    },
    /// Makes the catalog agree with the regions, for `ADMIN RECOVER`, and fences the older sessions.
    Recovery {
        /// What the regions have reported.
        findings: Box<Findings>,
        /// The version of the newest roster that meta's survivor has seen. The next one must be newer.
        seen_roster: u64,
    },
    /// `ALTER SINK name SET (..)`
    AlterSink {
        /// The sink.
        name: String,
        /// Its new setting.
        setting: SinkSetting,
    },
    /// What meta's leader logs by itself about sinks. It refuses this from anyone else.
    Sinks(SinkChange),
    /// An entry in the log of an earlier release. Meta's leader refuses to log one.
    Legacy(LegacyChange),
}

/// An option that `ALTER SINK` can set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SinkSetting {
    /// `accept_retention`
    AcceptRetention(bool),
    /// `accept_duplicates`
    AcceptDuplicates(bool),
}

/// See [`ClusterChange::Sinks`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SinkChange(pub(crate) SinkStep);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SinkStep {
    /// From now on, sinks have lineages and follow their feeders.
    Track,
    /// Replaces the lineage of `sink`, if that is still `was`, and sets its Kafka cluster, if that is known. It also
    /// records the tenure of the newest attempt, which may inherit the id of a dropped sink.
    Lineage { sink: TableId, was: StoredLineage, is: StoredLineage, cluster: Option<String>, inherits: bool },
    /// Refills the view `of` with a new definition, if it is still outdated.
    Renew { of: TableId, table: Box<CreateTable> },
    /// An outdated view cannot be planned over its feeders, whose greatest id is `newest_feeder`.
    Abandon { view: TableId, newest_feeder: TableId, reason: String },
}

impl ClusterChange {
    /// The view that the change gives a successor.
    pub fn replaced_view(&self) -> Option<&String> {
        match self {
            ClusterChange::AddSuccessor { table, .. } => Some(&table.name),
            ClusterChange::Legacy(change) => change.replaced_view(),
            _ => None,
        }
    }

    /// The regions that the change gives to a survivor.
    pub fn recovered_regions(&self) -> Vec<RegionId> {
        match self {
            ClusterChange::Recovery { findings, .. } => findings.without_majority().collect(),
            ClusterChange::Legacy(change) => change.recovered_regions(),
            _ => Vec::new(),
        }
    }
}
