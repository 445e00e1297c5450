//! What `ADMIN RECOVER` has found on the nodes. Meta logs it, and makes the catalog agree with it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::TableDef;
use crate::types::{NodeId, ProcedureId, RegionId, ReplicaId, Schema, TableId};

/// The state of the regions after the loss of some nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// The nodes that have answered, each with the lowest replica id that can run on its store.
    pub(crate) stores: BTreeMap<NodeId, ReplicaId>,
    /// The regions without a majority. If meta is one of them, also all others that have an open replica.
    pub(crate) regions: BTreeMap<RegionId, FoundRegion>,
    /// The replicas that are closed or await a repair.
    pub(crate) idle: BTreeSet<ReplicaId>,
    /// If meta has its majority, only what an earlier recovery of it has missed.
    pub(crate) traces: Traces,
    /// Whether a region of a table starts empty if none of its replicas survives.
    pub(crate) starts_empty: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FoundRegion {
    pub fate: Fate,
    /// The voters in the newest log. There are two sets while they change.
    pub voters: Vec<BTreeSet<ReplicaId>>,
    /// The members in that log, and all open replicas.
    pub replicas: BTreeMap<ReplicaId, NodeId>,
    /// The schema that the best replica has applied.
    pub schema_version: u64,
    pub may_have_rows: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Fate {
    /// No open replica has an entry.
    #[default]
    Lost,
    /// This replica becomes the only voter.
    Survivor(ReplicaId),
    /// The voters still have a majority.
    Intact,
}

/// What meta's procedures have left in the regions. It shows what meta did in the entries that it has lost.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Traces {
    /// The newest definition of each table and view, without its regions.
    pub tables: BTreeMap<TableId, TableDef>,
    /// The schema that a table was created with, if a replica still stores it.
    pub origins: BTreeMap<TableId, Schema>,
    /// The regions that have legs of each view.
    pub feeders: BTreeMap<TableId, BTreeSet<RegionId>>,
    /// The last procedure that paused, resumed or limited each view.
    pub controlled: BTreeMap<TableId, ProcedureId>,
    /// The views that have failed in a region, or were detached from a feeder.
    pub stopped: BTreeSet<TableId>,
    /// The views with a region that is closed for a switch, and the tables with a region that copies for a split.
    pub closed: BTreeSet<TableId>,
    /// The replicas that cannot be opened any more.
    pub lost: BTreeSet<ReplicaId>,
}

impl Findings {
    /// The regions that have lost their majority.
    pub fn without_majority(&self) -> impl Iterator<Item = RegionId> {
        self.regions.iter().filter(|(_, found)| found.fate != Fate::Intact).map(|(id, _)| *id)
    }

    /// Whether meta itself is recovered, and may have lost entries.
    pub(crate) fn is_of_meta(&self) -> bool {
        self.regions.contains_key(&RegionId::META)
    }

    /// Whether a table that the catalog has lost is worth keeping. An interrupted CREATE or DROP leaves only some empty
    /// regions.
    pub(crate) fn can_adopt(&self, table: &TableDef) -> bool {
        // The siblings of an unfinished split do not count.
        let is_own = |id: &RegionId| id.table() == table.id && u64::from(id.number()) < table.partition.regions();
        let of_table = self.regions.iter().filter(|(id, found)| is_own(id) && found.fate != Fate::Lost);
        let is_complete = of_table.clone().count() as u64 == table.partition.regions();
        table.view.is_none() && (is_complete || of_table.clone().any(|(_, found)| found.may_have_rows))
    }
}

impl Traces {
    /// Keeps `table`, unless a newer schema is known.
    pub(crate) fn note_table(&mut self, table: &TableDef) {
        if self.tables.get(&table.id).is_none_or(|known| known.schema.version < table.schema.version) {
            let mut table = TableDef { regions: Vec::new(), indexes: BTreeMap::new(), ..table.clone() };
            // A region keeps the rule that it was created with.
            if let Some(regions) = table.schema.split_regions() {
                table.partition = table.partition.hashed_into(regions);
            }
            self.tables.insert(table.id, table);
        }
    }

    pub(crate) fn note_control(&mut self, view: TableId, by: ProcedureId) {
        let last = self.controlled.entry(view).or_default();
        *last = by.max(*last);
    }

    pub(crate) fn merge(&mut self, other: &Traces) {
        other.tables.values().for_each(|table| self.note_table(table));
        self.origins.extend(other.origins.clone());
        for (view, regions) in &other.feeders {
            self.feeders.entry(*view).or_default().extend(regions);
        }
        other.controlled.iter().for_each(|(view, by)| self.note_control(*view, *by));
        self.stopped.extend(&other.stopped);
        self.closed.extend(&other.closed);
        self.lost.extend(&other.lost);
    }
}
