//! What meta has ended, and which nodes must know that before a name gets a new owner.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::MetaState;
use crate::meta::procedure::{Procedure, ProcedureState};
use crate::protocol::roster::{Roster, sustain_leases};
use crate::types::{NodeId, ProcedureId, ReplicaId};

/// What has ended for the user, although silent nodes may not know it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::meta) struct Unfenced {
    /// The drops of views that have gone on without dead nodes, and the sets of voters of their regions.
    pub drops: BTreeMap<ProcedureId, Vec<BTreeSet<ReplicaId>>>,
    /// The nodes that are removed, or are about to be. Other nodes may still count them for their leases.
    pub nodes: BTreeSet<NodeId>,
}

impl MetaState {
    pub(in crate::meta) fn roster(&self) -> Roster {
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
    pub(in crate::meta) fn unfenced_nodes(&self) -> BTreeSet<NodeId> {
        &self.unfenced.nodes & &self.shape.removed
    }

    /// Whether these `members` could go on serving without any other. An operator who removes them all says that they do not.
    pub(in crate::meta) fn could_serve_alone(&self, members: &BTreeSet<NodeId>) -> bool {
        let Some(cluster) = &self.cluster else { return false };
        let removed = self.unfenced_nodes();
        let apart = members | &removed;
        let has_joined = apart.iter().any(|node| cluster.joined.contains_key(node));
        sustain_leases(apart.len(), has_joined, cluster.nodes.len() + removed.len())
            && members.iter().any(|node| self.is_active(*node))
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
}
