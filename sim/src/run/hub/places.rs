//! Where everything is, and how regions, tables and views stand: asked by steps, rules and verdicts.

use std::collections::{BTreeMap, BTreeSet};

use engine::catalog::TableDef;
use engine::meta::view::{View, ViewState};
use engine::meta::{Action, Procedure, Target};
use engine::protocol::cluster::NodeState;
use engine::protocol::region::ReplicaStatus;
use engine::types::{NodeId, RegionId, ReplicaId, TableId};

use super::{It, State};
use crate::scenario::target::{Region, Regions};

impl State {
    /// The leader of a region, as far as elections told.
    pub(crate) fn leader(&self, region: RegionId) -> Option<NodeId> {
        self.model.leader(region)
    }

    /// Where a replica lives.
    pub(crate) fn node_of(&self, replica: ReplicaId) -> Option<NodeId> {
        self.model.replicas.node_of(replica)
    }

    /// The replicas of a region and their nodes, by node.
    pub(crate) fn replicas_of(&self, region: RegionId) -> Vec<(NodeId, ReplicaId)> {
        self.model.replicas.of_region(region)
    }

    /// The region of a replica that is in the catalog.
    pub(crate) fn region_of(&self, replica: ReplicaId) -> Option<RegionId> {
        self.model.replicas.places().get(&replica).map(|(region, _)| *region)
    }

    /// The regions that have a replica on the node.
    pub(crate) fn regions_on(&self, node: NodeId) -> Vec<RegionId> {
        self.model.replicas.places().values().filter(|(_, place)| *place == node).map(|(region, _)| *region).collect()
    }

    /// Whether a replica on the node needs a snapshot: the log of its leader begins behind what it has.
    pub(crate) fn is_left_behind(&self, node: NodeId) -> bool {
        let here = self.model.replicas.places().iter().filter(|(_, (_, place))| *place == node);
        let leader = |region: &RegionId| self.model.leaders.of(*region).map(|leader| leader.election.replica);
        here.filter_map(|(replica, (region, _))| Some((*replica, leader(region)?)))
            .any(|(replica, leader)| replica != leader && self.oracles.raft.is_left_behind(replica, leader))
    }

    /// A procedure of meta that has not ended, and where it is. One that only waits for replicas to be made or dropped
    /// on nodes that are `lost` for good may wait for ever, and so may a change of the cluster.
    pub(crate) fn unfinished(&self, lost: &BTreeSet<NodeId>) -> Option<String> {
        let waits = |procedure: &&Procedure| {
            let asked = procedure.next(0, 0);
            let in_vain = |action: &Action| matches!(action.target, Target::Replica(_)) && lost.contains(&action.node);
            asked.is_empty() || !asked.iter().all(in_vain)
        };
        let Some(procedure) = self.meta.procedures().find(waits) else {
            let has_all_nodes = lost.iter().all(|node| self.meta.node_state(*node) != Some(NodeState::Active));
            return (has_all_nodes && self.meta.is_reshaping())
                .then(|| "a change of the cluster has not ended".to_string());
        };
        let (kind, table, step) = (procedure.kind(), procedure.subject.name(), procedure.state.step().name());
        Some(format!("procedure {} ({kind} of {table}) has not ended: it is at {step}", procedure.id))
    }

    /// Whether clients wait for rows that this node has proposed.
    pub(crate) fn has_writes_pending(&self, node: NodeId) -> bool {
        self.model.led_by(node).into_iter().any(|region| self.model.unanswered(region) > 0)
    }

    /// The region that a scenario calls so; none: there is no such table (yet).
    pub(crate) fn region(&self, name: &Region, it: It) -> Option<RegionId> {
        match name {
            Region::Meta => Some(RegionId::META),
            Region::It => it.region,
            Region::Of(table, number) => {
                // A successor that was dropped has a greater id than the view that still serves.
                let existing = self.meta.tables().filter(|known| known.name == *table).map(|known| known.id.0).max();
                let ever = self.model.names().iter().filter(|(_, name)| *name == table).map(|(id, _)| *id);
                let id = existing.or_else(|| ever.max())?;
                Some(RegionId::new(TableId(id), *number))
            }
        }
    }

    /// The regions that a scenario calls so.
    pub(crate) fn regions(&self, names: &Regions) -> Vec<RegionId> {
        let table = |id: u32| self.model.name(id);
        let known: BTreeSet<RegionId> = self.model.replicas.places().values().map(|(region, _)| *region).collect();
        known.into_iter().filter(|region| names.contain(&region.to_string(), &table, None)).collect()
    }

    /// As [`State::regions`], where `it` may be one.
    pub(crate) fn regions_in_rule(&self, names: &Regions, it: It) -> Vec<RegionId> {
        match names {
            Regions::One(region) => Vec::from_iter(self.region(region, it)),
            several => self.regions(several),
        }
    }

    /// Whether meta knows that the replica is lost, whatever its disk has.
    pub(crate) fn is_lost(&self, node: NodeId, replica: ReplicaId) -> bool {
        self.meta.is_lost((&replica, &node))
    }

    /// The regions that are to be whole: those of the catalog, and its own. One that is being dropped may wait for that
    /// for ever, see [`State::unfinished`].
    pub(crate) fn standing(&self) -> Vec<RegionId> {
        self.meta.regions().map(|region| region.id).collect()
    }

    /// Whether clients can use the table: its making has ended.
    pub(crate) fn is_published(&self, table: &str) -> bool {
        self.meta.table(table).is_some()
    }

    /// The views that there are, and how far they are.
    pub(crate) fn views(&self) -> Vec<(TableDef, View)> {
        self.meta.views().map(|(table, view)| (table.clone(), view.clone())).collect()
    }

    /// Whether the replica is of a ready view, and has all its entries. A repair may go back to older ones.
    pub(in crate::run) fn is_filled(&self, &ReplicaStatus { region, replica, node, .. }: &ReplicaStatus) -> bool {
        let applied = self.model.replicas.get(replica).applied;
        let view = self.meta.views().find(|(table, _)| table.id == region.table());
        view.is_some_and(|(table, view)| view.state == ViewState::Ready && self.oracles.views.was_ready(table))
            && applied.is_some_and(|entry| entry.index == self.model.last_applied(region))
            && !self.model.is_doomed(region.table())
            && !self.truth().disk(node).was_damaged
    }

    /// Names of the views that may be read.
    pub(crate) fn ready_views(&self) -> Vec<String> {
        let ready = self
            .meta
            .views()
            .filter(|(table, view)| view.state == ViewState::Ready && !self.meta.is_successor(table.id));
        let ready = ready.filter(|(table, _)| !table.is_hidden() && !self.oracles.views.is_in_error(table));
        ready.map(|(table, _)| table.name.clone()).collect()
    }

    /// Why the table, view or index of this name cannot be used yet. None if it is ready.
    pub(crate) fn unready(&self, name: &str) -> Option<String> {
        self.relations().unready(name)
    }

    /// Names of all tables that there were, by id.
    pub(crate) fn table_names(&self) -> &BTreeMap<u32, String> {
        self.model.names()
    }

    /// Name of the table of a region.
    pub(crate) fn table_name(&self, id: u32) -> Option<String> {
        self.model.name(id)
    }
}
