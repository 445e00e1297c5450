//! What meta has ended, and which nodes must know that before a name gets a new owner.
//!
//! `ADMIN REMOVE NODE` pings the node for up to half of `rpc_timeout_ms`. If the ping fails, the removal counts as the
//! operator's word that the node has stopped. That word ends when the node answers again or rejoins, or with `ADMIN
//! KEEP NODE`. Without it, a fence counts a removed node on the silent side, until that node or enough others know of
//! the removal.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::MetaState;
use crate::meta::procedure::{Procedure, ProcedureState};
use crate::protocol::roster::{Roster, Seat, Silences, can_serve_alone};
use crate::types::{NodeId, ProcedureId, RegionId, ReplicaId};

/// What has ended for the user, although silent nodes may not know it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::meta) struct Unfenced {
    /// The drops of views that have gone on without dead nodes, and the sets of voters of their regions.
    pub drops: BTreeMap<ProcedureId, Vec<BTreeSet<ReplicaId>>>,
    /// The nodes that are removed, or are about to be. Other nodes may still count them for their leases.
    pub nodes: BTreeSet<NodeId>,
}

/// All that decides whose answers renew a lease. It is only compared.
#[derive(PartialEq, Eq)]
pub(in crate::meta) struct Electorate {
    members: Option<BTreeSet<NodeId>>,
    joined: BTreeSet<NodeId>,
    removed: BTreeSet<NodeId>,
    unfenced: BTreeSet<NodeId>,
    meta: Option<BTreeMap<ReplicaId, NodeId>>,
}

impl MetaState {
    pub(crate) fn roster(&self) -> Roster {
        let coming = self.procedures().filter(|one| one.state.is_creating()).map(|one| one.subject.id());
        let outcast = |procedure: &Procedure| match &procedure.state {
            ProcedureState::Leaving(of) => Some(of.change.leaves.0),
            _ => None,
        };
        Roster {
            next_table: self.next.table,
            tables: self.tables.keys().copied().chain(coming).collect(),
            next_procedure: self.next.procedure,
            procedures: self.procedures.keys().copied().chain(self.switches().map(|(_, step)| step)).collect(),
            outcasts: self.procedures().filter_map(outcast).collect(),
            removed: self.shape.removed.clone(),
            recoveries: self.recoveries.clone(),
        }
    }

    /// The removed nodes that other nodes may still count for their leases.
    pub(crate) fn unfenced_nodes(&self) -> BTreeSet<NodeId> {
        &self.unfenced.nodes & &self.shape.removed
    }

    /// Whether these `members` could go on serving without any other, together with the removed nodes that they may
    /// count. They could not if the operator has said of each one that it has stopped.
    pub(crate) fn could_serve_alone(&self, members: &BTreeSet<NodeId>) -> bool {
        let side = members | &self.unfenced_nodes();
        self.are_enough(&side) && !side.is_subset(&self.stopped)
    }

    /// How long ago a node without the roster has last renewed its lease, at least. The `reports` are from members that
    /// have stored the roster. The result holds only if the [`Electorate`] has not changed for that long.
    ///
    /// Each renewal needs a vouch from one of those members, or a leader of meta that one of them has confirmed.
    pub(in crate::meta) fn lease_age_min(&self, reports: &BTreeMap<NodeId, Silences>) -> Duration {
        let others = self.nodes().into_iter().flatten().copied().filter(|node| !reports.contains_key(node));
        let side = BTreeSet::from_iter(others.chain(self.unfenced_nodes()));
        let has_meta = self.settled_meta().is_some_and(|replicas| {
            2 * replicas.values().filter(|node| reports.contains_key(node)).count() > replicas.len()
        });
        if self.are_enough(&side) || !has_meta {
            return Duration::ZERO;
        }
        reports.values().map(|silences| silences.of(&side)).min().unwrap_or_default()
    }

    pub(in crate::meta) fn electorate(&self) -> Electorate {
        Electorate {
            members: self.nodes().cloned(),
            joined: self.cluster.iter().flat_map(|cluster| cluster.joined.keys().copied()).collect(),
            removed: self.shape.removed.clone(),
            unfenced: self.unfenced_nodes(),
            meta: self.settled_meta().cloned(),
        }
    }

    /// Whether the operator has said that `node` has stopped.
    pub(in crate::meta) fn is_said_to_be_stopped(&self, node: NodeId) -> bool {
        self.stopped.contains(&node)
    }

    pub(super) fn record_stop(&mut self, node: NodeId) {
        if self.shape.draining.contains(&node) || self.unfenced.nodes.contains(&node) {
            self.stopped.insert(node);
        }
    }

    /// The drop of an earlier owner that may still answer, if `creation` is about to take its name.
    pub(in crate::meta) fn earlier_owner(&self, creation: &Procedure) -> Option<&Procedure> {
        let name = creation.subject.name();
        // A successor waits for its switch, which closes the old regions. No client reads a sink or a stage.
        if !matches!(creation.state, ProcedureState::GroupsFormed { .. })
            || self.names.contains_key(name)
            || creation.whole().is_hidden()
        {
            return None;
        }
        self.procedures().find(|one| one.subject.name() == name && self.may_answer(one))
    }

    /// Whether `procedure` drops a region that may still have a majority and a lease.
    pub(in crate::meta) fn may_answer(&self, procedure: &Procedure) -> bool {
        match (&procedure.state, self.unfenced.drops.get(&procedure.id)) {
            (ProcedureState::Unpublished { .. }, _) => true,
            (ProcedureState::Dropping { open }, Some(members)) => {
                members.iter().any(|voters| 2 * voters.intersection(open).count() > voters.len())
            }
            (_, members) => members.is_some(),
        }
    }

    pub(super) fn record_fence_of_drop(&mut self, drop: ProcedureId, is_complete: bool) {
        let state = self.procedures.get(&drop).map(|procedure| &procedure.state);
        if is_complete {
            self.unfenced.drops.remove(&drop);
        } else if let Some(ProcedureState::Unpublished { members, .. }) = state {
            self.unfenced.drops.insert(drop, members.clone());
        }
    }

    /// Whether the nodes of `side` would keep up each other's leases, if they all ran.
    fn are_enough(&self, side: &BTreeSet<NodeId>) -> bool {
        let Some(cluster) = &self.cluster else { return false };
        let seat = |node: &NodeId| match side.contains(node) {
            true => Seat::Here { has_joined: cluster.joined.contains_key(node) },
            false => Seat::Elsewhere,
        };
        can_serve_alone(cluster.nodes.union(&(side | &self.unfenced_nodes())).map(seat))
    }

    /// The replicas of meta. None: they are being changed.
    fn settled_meta(&self) -> Option<&BTreeMap<ReplicaId, NodeId>> {
        let cluster = self.cluster.as_ref()?;
        (!self.is_changing(RegionId::META)).then_some(&cluster.meta.replicas)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::{Command, Limits};
    use crate::options::Options;

    #[test]
    fn silence_shortens_a_fence_only_if_it_covers_most_nodes_and_a_majority_of_meta() {
        let mut state = MetaState::new();
        let (nodes, members) = ((1..=5).map(NodeId).collect(), (1..=3).map(|n| (ReplicaId(n), NodeId(n))).collect());
        state.apply(Command::Bootstrap { nodes, members, limits: Limits::of(&Options::default()) });

        // Each reporter has its uptime, and the time since it has heard n3. It has just heard the other reporters.
        let age_s = |reporters: &[(u64, u64, u64)]| {
            let report = |&(node, uptime_s, silence_s): &(u64, u64, u64)| {
                let mut by_peer = BTreeMap::from([(NodeId(3), Duration::from_secs(silence_s))]);
                by_peer.extend(reporters.iter().map(|(peer, ..)| (NodeId(*peer), Duration::ZERO)));
                (NodeId(node), Silences { uptime: Duration::from_secs(uptime_s), by_peer })
            };
            state.lease_age_min(&reporters.iter().map(report).collect()).as_secs()
        };
        assert_eq!(age_s(&[(1, 60, 9), (2, 60, 7), (4, 60, 8)]), 7);
        assert_eq!(age_s(&[(1, 60, 9), (2, 60, 7), (4, 2, 8)]), 2, "n4 has restarted");
        assert_eq!(age_s(&[(1, 60, 9), (4, 60, 7), (5, 60, 8)]), 0, "n2 may have confirmed n3 as meta's leader");
        assert_eq!(age_s(&[(1, 60, 9), (2, 60, 7)]), 0, "the others vouch for each other");
    }
}
