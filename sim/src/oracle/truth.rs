//! What faults, statements and remedies did to each disk, replica and table. Plain data, which `run::hub::truth` builds.

use std::collections::{BTreeMap, BTreeSet};

use engine::types::{ReplicaId, TableId, Value};

use super::ledger::Tick;
use crate::disk::{Harm, SimDisk};
pub(crate) use crate::facts::replicas::Stored;
use crate::outcome::account::Skip;

/// The folder of the replicas that a node has set aside. It never reads them by itself.
pub(crate) const TRASH: &str = "trash";

#[derive(Clone, Debug, Default)]
pub(crate) struct Disk {
    /// The files outside the trash whose bytes a fault has changed.
    pub corrupted: BTreeSet<String>,
    /// The files of which a read has ever failed.
    pub unreadable: BTreeSet<String>,
    /// The files and folders that any fault has hit.
    pub hit: BTreeSet<String>,
    /// The files whose removal a fault may have refused.
    pub unremovable: BTreeSet<String>,
    /// It has reported a sync that it did not do.
    pub has_lied: bool,
    pub has_lost_power: bool,
    /// A fault has ever changed, hidden or erased a part of it.
    pub was_damaged: bool,
}

/// Writes that a recovery has lost.
#[derive(Clone, Debug, Default)]
pub(crate) struct LostWrites {
    /// None: any table may have lost them.
    pub table: Option<String>,
    pub at: Tick,
    /// The table whose keys `writes` has. None: clients see no key, or the model lacks the writes.
    pub keyed: Option<TableId>,
    /// By key. Several writes of one row count once.
    pub writes: BTreeMap<Vec<Value>, u64>,
    /// The rows that are gone, older or back without them.
    pub rows: u64,
    /// None: faults destroyed each copy, or the scenario's own statement gave up its node.
    pub unproven: Option<Skip>,
    pub is_by_remedy: bool,
}

impl Disk {
    pub(crate) fn of(disk: &SimDisk) -> Disk {
        let effects = disk.effects();
        let harms = disk.harms();
        let with = |kind: Harm| harms.iter().filter(|(_, harm)| *harm == kind).map(|(path, _)| path.clone()).collect();
        let may_refuse_removals = effects.names_failed + effects.full > 0;
        Disk {
            corrupted: disk.rotten().into_iter().filter(|path| !path.starts_with(TRASH)).collect(),
            unreadable: with(Harm::Unreadable),
            hit: harms.iter().map(|(path, _)| path.clone()).collect(),
            unremovable: if may_refuse_removals { with(Harm::Failed) } else { BTreeSet::new() },
            has_lied: effects.lies > 0,
            has_lost_power: effects.power_losses > 0,
            was_damaged: effects.rotted
                + effects.misdirected
                + effects.bad_sectors
                + effects.reads_failed
                + effects.lies
                > 0,
        }
    }
}

/// The replica whose folder is or contains `path`.
pub(crate) fn replica_of(path: &str) -> Option<ReplicaId> {
    path.strip_prefix("replicas/")?.split('/').next()?.parse().ok().map(ReplicaId)
}
