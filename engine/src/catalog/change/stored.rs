//! The stored form of a [`ClusterChange`], with every variant that a release has logged. Only append to these enums.
//!
//! A variant that this release writes decodes to today's enum. Any other becomes a [`LegacyChange`], which only
//! `meta::state::legacy` replays. Both encode to the bytes that they came from.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{ClusterChange, SinkChange, SinkSetting, SinkStep};
use crate::catalog::{CreateTable, Findings, RegionDef};
use crate::types::{NodeId, RegionId, ReplicaId, StoredLineage, TableId};

/// A change that only earlier releases logged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LegacyChange(pub(crate) StoredChange);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "ClusterChange")]
pub(crate) enum StoredChange {
    SetReplicas {
        name: String,
        is_view: bool,
        count: u32,
    },
    RemoveNode(NodeId),
    KeepNode(NodeId),
    Rebalance,
    /// Retired. Meta refuses it.
    Recover {
        without: BTreeSet<NodeId>,
        accepts_loss: bool,
    },
    /// One result of `ADMIN RECOVER`, in the logs of formats 7 to 9.
    Recovered {
        region: RegionId,
        survivor: ReplicaId,
        schema_version: u64,
    },
    /// Retired. Meta refuses it.
    RefillConcurrently {
        name: String,
        regions: Option<u32>,
    },
    /// Retired. Meta refuses it.
    ReplaceView {
        view: Box<WrittenView>,
    },
    AddSuccessor {
        of: Option<TableId>,
        table: Box<CreateTable>,
    },
    /// Retired. Meta refuses it.
    RecoverWithEmptyRegions {
        without: BTreeSet<NodeId>,
        accepts_loss: bool,
    },
    /// Makes the catalog agree with the regions, for `ADMIN RECOVER`.
    Reconcile {
        findings: Box<Findings>,
    },
    ReconcileIf {
        findings: Box<Findings>,
        placed: Vec<RegionDef>,
    },
    Sinks(StoredSinkChange),
    /// The successor of `Reconcile`, from format 14 on. It also fences the older sessions, and adopts what an earlier
    /// recovery of meta has missed.
    Recovery {
        findings: Box<Findings>,
        seen_roster: u64,
    },
    /// The successor of `Recovery` for meta itself, from format 15 on. It also ends the TRUNCATEs that may have
    /// returned.
    MetaRecovery {
        findings: Box<Findings>,
        seen_roster: u64,
    },
    RemoveStoppedNode {
        node: NodeId,
    },
    AlterSink {
        name: String,
        accepts_retention: bool,
    },
    /// The successor of `Recovery` and `MetaRecovery`, from format 18 on. It also drops a former member whose move into
    /// the region has not ended yet.
    FullRecovery {
        findings: Box<Findings>,
        seen_roster: u64,
    },
    AcceptDuplicates {
        name: String,
        accepts: bool,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "SinkChange")]
pub(crate) struct StoredSinkChange(pub StoredSinkStep);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "SinkStep")]
pub(crate) enum StoredSinkStep {
    Track,
    /// Replaces the lineage of `sink`, if that is still `was`.
    Lineage {
        sink: TableId,
        was: StoredLineage,
        is: StoredLineage,
    },
    Renew {
        of: TableId,
        table: Box<CreateTable>,
    },
    Abandon {
        view: TableId,
        newest_feeder: TableId,
        reason: String,
    },
    /// As `Lineage`. It also sets the Kafka cluster of the lineage, if that is known.
    BoundLineage {
        sink: TableId,
        was: StoredLineage,
        is: StoredLineage,
        cluster: Option<String>,
    },
    /// As `BoundLineage`. It also records the tenure of the newest attempt, which may inherit the id of a dropped sink.
    TenuredLineage {
        sink: TableId,
        was: StoredLineage,
        is: StoredLineage,
        cluster: Option<String>,
        inherits: bool,
    },
}

/// The clauses of a view's statement as SQL text, in the retired [`StoredChange::ReplaceView`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WrittenView {
    name: String,
    /// The columns and the expressions of `PARTITION ON COLUMNS`.
    partition: Option<(Vec<String>, Vec<String>)>,
    options: Vec<(String, String)>,
    query: String,
}

impl LegacyChange {
    /// The name under which its statement is remembered.
    pub(crate) fn subject(&self) -> String {
        match &self.0 {
            StoredChange::Recovered { region, .. } => region.to_string(),
            _ => self.replaced_view().cloned().unwrap_or_default(),
        }
    }

    pub(super) fn replaced_view(&self) -> Option<&String> {
        match &self.0 {
            StoredChange::RefillConcurrently { name, .. } => Some(name),
            StoredChange::ReplaceView { view } => Some(&view.name),
            _ => None,
        }
    }

    pub(super) fn recovered_regions(&self) -> Vec<RegionId> {
        match &self.0 {
            StoredChange::Recovered { region, .. } => vec![*region],
            StoredChange::Reconcile { findings }
            | StoredChange::Recovery { findings, .. }
            | StoredChange::MetaRecovery { findings, .. } => findings.without_majority().collect(),
            _ => Vec::new(),
        }
    }
}

impl From<StoredChange> for ClusterChange {
    fn from(stored: StoredChange) -> ClusterChange {
        let sinks = |step| ClusterChange::Sinks(SinkChange(step));
        match stored {
            StoredChange::SetReplicas { name, is_view, count } => ClusterChange::SetReplicas { name, is_view, count },
            StoredChange::RemoveNode(node) => ClusterChange::RemoveNode(node),
            StoredChange::RemoveStoppedNode { node } => ClusterChange::RemoveStoppedNode { node },
            StoredChange::KeepNode(node) => ClusterChange::KeepNode(node),
            StoredChange::Rebalance => ClusterChange::Rebalance,
            StoredChange::AddSuccessor { of, table } => ClusterChange::AddSuccessor { of, table },
            StoredChange::ReconcileIf { findings, placed } => ClusterChange::ReconcileIf { findings, placed },
            StoredChange::FullRecovery { findings, seen_roster } => ClusterChange::Recovery { findings, seen_roster },
            StoredChange::AlterSink { name, accepts_retention } => {
                ClusterChange::AlterSink { name, setting: SinkSetting::AcceptRetention(accepts_retention) }
            }
            StoredChange::AcceptDuplicates { name, accepts } => {
                ClusterChange::AlterSink { name, setting: SinkSetting::AcceptDuplicates(accepts) }
            }
            StoredChange::Sinks(StoredSinkChange(step)) => match step {
                StoredSinkStep::Track => sinks(SinkStep::Track),
                StoredSinkStep::TenuredLineage { sink, was, is, cluster, inherits } => {
                    sinks(SinkStep::Lineage { sink, was, is, cluster, inherits })
                }
                StoredSinkStep::Renew { of, table } => sinks(SinkStep::Renew { of, table }),
                StoredSinkStep::Abandon { view, newest_feeder, reason } => {
                    sinks(SinkStep::Abandon { view, newest_feeder, reason })
                }
                StoredSinkStep::Lineage { .. } | StoredSinkStep::BoundLineage { .. } => {
                    ClusterChange::Legacy(LegacyChange(StoredChange::Sinks(StoredSinkChange(step))))
                }
            },
            StoredChange::Recover { .. }
            | StoredChange::Recovered { .. }
            | StoredChange::RefillConcurrently { .. }
            | StoredChange::ReplaceView { .. }
            | StoredChange::RecoverWithEmptyRegions { .. }
            | StoredChange::Reconcile { .. }
            | StoredChange::Recovery { .. }
            | StoredChange::MetaRecovery { .. } => ClusterChange::Legacy(LegacyChange(stored)),
        }
    }
}

impl From<ClusterChange> for StoredChange {
    fn from(change: ClusterChange) -> StoredChange {
        match change {
            ClusterChange::SetReplicas { name, is_view, count } => StoredChange::SetReplicas { name, is_view, count },
            ClusterChange::RemoveNode(node) => StoredChange::RemoveNode(node),
            ClusterChange::RemoveStoppedNode { node } => StoredChange::RemoveStoppedNode { node },
            ClusterChange::KeepNode(node) => StoredChange::KeepNode(node),
            ClusterChange::Rebalance => StoredChange::Rebalance,
            ClusterChange::AddSuccessor { of, table } => StoredChange::AddSuccessor { of, table },
            ClusterChange::ReconcileIf { findings, placed } => StoredChange::ReconcileIf { findings, placed },
            ClusterChange::Recovery { findings, seen_roster } => StoredChange::FullRecovery { findings, seen_roster },
            ClusterChange::AlterSink { name, setting } => match setting {
                SinkSetting::AcceptRetention(accepts_retention) => StoredChange::AlterSink { name, accepts_retention },
                SinkSetting::AcceptDuplicates(accepts) => StoredChange::AcceptDuplicates { name, accepts },
            },
            ClusterChange::Sinks(SinkChange(step)) => StoredChange::Sinks(StoredSinkChange(match step {
                SinkStep::Track => StoredSinkStep::Track,
                SinkStep::Lineage { sink, was, is, cluster, inherits } => {
                    StoredSinkStep::TenuredLineage { sink, was, is, cluster, inherits }
                }
                SinkStep::Renew { of, table } => StoredSinkStep::Renew { of, table },
                SinkStep::Abandon { view, newest_feeder, reason } => {
                    StoredSinkStep::Abandon { view, newest_feeder, reason }
                }
            })),
            ClusterChange::Legacy(LegacyChange(stored)) => stored,
        }
    }
}
