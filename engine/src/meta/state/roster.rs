//! What meta has ended, and which nodes must know that before a name gets a new owner.

use std::collections::BTreeSet;

use super::MetaState;
use crate::meta::procedure::{Procedure, ProcedureState};
use crate::protocol::roster::{Roster, sustain_leases};
use crate::types::NodeId;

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

    /// Whether these `nodes` could go on serving without any other. An operator who removes them all says that they do not.
    pub(in crate::meta) fn could_serve_alone(&self, nodes: &BTreeSet<NodeId>) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| {
            let has_joined = nodes.iter().any(|node| cluster.joined.contains_key(node));
            sustain_leases(nodes.len(), has_joined, cluster.nodes.len())
                && nodes.iter().any(|node| self.is_active(*node))
        })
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
        self.procedures()
            .find(|one| matches!(one.state, ProcedureState::Unpublished { .. }) && one.subject.name() == name)
    }
}
