//! The *roster*: what meta had ended at one moment. A node that knows it refuses all work for those things.
//!
//! Not here: how a node comes to know it in time (`server::lease`, `meta::runner::fence`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::types::{NodeId, ProcedureId, RegionId, ReplicaId, SessionId, TableId};

/// A node serves for this long after it has confirmed its roster. It is no option, because all nodes must agree on it.
pub(crate) const LEASE: Duration = Duration::from_secs(10);

/// A summary of meta's state. Ids only grow, so it lists what lives, and says nothing of later ids.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    pub(crate) next_table: TableId,
    /// The tables and views in the catalog, and those that are being created.
    pub(crate) tables: BTreeSet<TableId>,
    pub(crate) next_procedure: ProcedureId,
    /// The running procedures, and the steps of switches.
    pub(crate) procedures: BTreeSet<ProcedureId>,
    /// The replicas that have left their regions, and may still run.
    pub(crate) outcasts: BTreeSet<ReplicaId>,
    pub(crate) removed: BTreeSet<NodeId>,
    pub(crate) recoveries: Recoveries,
}

/// What meta remembers of the recoveries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Recoveries {
    /// The first session after each region's last recovery. The region may have forgotten the writes of earlier ones.
    pub sessions: BTreeMap<RegionId, SessionId>,
    /// The ids that meta's lost entries may have published: the start of each range, and the id after its end.
    pub lost_ids: BTreeMap<TableId, TableId>,
    /// Those of them that a recovery has adopted. They may have been dropped since.
    pub adopted: BTreeSet<TableId>,
}

/// A node's word that meta has given it no newer roster than `version`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Vouch {
    pub version: u64,
    /// Its store is younger than the cluster, or it has asked to rejoin.
    pub has_joined: bool,
    /// It may have forgotten a roster, so its word does not count.
    pub is_void: bool,
}

/// A node's roster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RosterAnswer {
    pub(crate) roster: Roster,
    pub(crate) vouch: Vouch,
    /// The node leads meta, and a majority has confirmed that since the request.
    pub(crate) is_current: bool,
}

/// For how long a node has had no request from each of its peers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Silences {
    /// It knows nothing of earlier requests.
    pub(crate) uptime: Duration,
    pub(crate) by_peer: BTreeMap<NodeId, Duration>,
}

/// Where a node that counts for the leases is, as seen from one side of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Seat {
    Elsewhere,
    Here { has_joined: bool },
}

impl Roster {
    /// Grows with each drop, recovery and removal of a node.
    pub(crate) fn version(&self) -> u64 {
        self.next_procedure.0.saturating_add(self.removed.len() as u64)
    }

    pub(crate) fn has_dropped(&self, table: TableId) -> bool {
        table < self.next_table && !self.tables.contains(&table)
    }

    /// The id 0 stands for a request of no procedure.
    pub(crate) fn has_ended(&self, procedure: ProcedureId) -> bool {
        (ProcedureId(1)..self.next_procedure).contains(&procedure) && !self.procedures.contains(&procedure)
    }
}

impl Recoveries {
    /// Whether only lost entries of meta can have published `table`.
    pub(crate) fn has_missed(&self, table: TableId) -> bool {
        self.lost_ids.range(..=table).any(|(_, end)| table < *end) && !self.adopted.contains(&table)
    }
}

impl Silences {
    /// The time since the last request of any of `peers`.
    pub(crate) fn of(&self, peers: &BTreeSet<NodeId>) -> Duration {
        peers.iter().filter_map(|peer| self.by_peer.get(peer).copied()).fold(self.uptime, Duration::min)
    }
}

/// Whether the nodes of one side can keep up each other's leases without meta. Both meta and the nodes decide by this.
///
/// Exactly half of them can if none has joined: where all nodes have a replica of meta, the other half has no majority
/// of it. So a node must say that it has joined before meta learns that.
pub(crate) fn can_serve_alone(seats: impl Iterator<Item = Seat>) -> bool {
    let (mut here, mut elsewhere, mut any_has_joined) = (0, 0, false);
    for seat in seats {
        match seat {
            Seat::Elsewhere => elsewhere += 1,
            Seat::Here { has_joined } => {
                here += 1;
                any_has_joined |= has_joined;
            }
        }
    }
    here > elsewhere || here == elsewhere && !any_has_joined
}
