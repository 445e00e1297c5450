//! The requests of a split to its regions, and its status. [`meta::split`](crate::meta::split) has the protocol.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantNames};

use super::intake::KnownFile;
use crate::catalog::{PartitionRule, RegionDef, SplitJob, TableDef};
use crate::types::{LegId, ProcedureId, Schema, TableId, Timestamp};

/// A step of a split in one region. Each can be repeated, and a late one has no effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr, VariantNames)]
pub enum SplitChange {
    /// A new region becomes the sibling of `parent`, and takes the batches of its copy.
    Adopt {
        /// The table's current schema.
        schema: Box<Schema>,
        /// The table's regions after the split.
        regions: u32,
        /// The region whose rows it gets.
        parent: RegionDef,
    },
    /// A parent starts its copy, or changes its settings. With a newer schema version, it also ends a seal.
    Copy {
        /// The table's current schema.
        schema: Box<Schema>,
        /// The table's rule after the split.
        partition: PartitionRule,
        /// The region that gets the rows.
        sibling: RegionDef,
        /// Whether the copy is paused.
        is_paused: bool,
        /// Rows per second. None: no limit.
        rate_limit: Option<u64>,
    },
    /// A parent stops its reads and writes, until it gets the next schema version.
    Seal {
        /// The current version.
        version: u64,
    },
    /// A sibling stores what its sealed parent has beside the rows.
    Inherit {
        /// The schema version of that seal.
        version: u64,
        /// The ingested files.
        files: Vec<KnownFile>,
        /// The legs of views.
        legs: BTreeMap<LegId, InheritedLeg>,
    },
    /// The survivor of a recovery completes the splits that it has lost, before it serves.
    Follow {
        /// The schema in the catalog.
        schema: Box<Schema>,
    },
}

/// What a sibling takes over of its parent's leg.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InheritedLeg {
    /// The leg's view.
    pub view: Box<TableDef>,
    /// Whether its first round had begun at the seal. Otherwise the sibling needs a fill of its own.
    pub has_begun: bool,
    /// Whether it is paused.
    pub is_paused: bool,
    /// Rows per second. None: no limit.
    pub rate_limit: Option<u64>,
    /// The procedure that last set these two.
    pub told_by: ProcedureId,
    /// When it last made progress.
    pub at: Timestamp,
}

impl SplitChange {
    /// The first entry of a recovered region whose table has this schema, if it needs one.
    pub(crate) fn after_recovery(schema: &Schema) -> Option<Box<SplitChange>> {
        schema.split_regions().map(|_| Box::new(SplitChange::Follow { schema: Box::new(schema.clone()) }))
    }
}

/// The last split of a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitStatus {
    /// The table.
    pub table: TableId,
    /// Its job.
    pub job: SplitJob,
    /// The step of the job's procedure. None: that has ended.
    pub step: Option<String>,
    /// The new regions, until the split is committed or aborted.
    pub siblings: Vec<RegionDef>,
    /// The last error of a step that is overdue.
    pub waits_for: Option<String>,
}

impl LegId {
    /// The leg that copies the rows of `table` for the split `job`. A later split has siblings with the same ids, so the
    /// leg's number keeps the batches of an aborted one out.
    pub fn of_copy(table: TableId, job: ProcedureId) -> LegId {
        LegId { view: table, leg: job.0 as u32 }
    }
}
