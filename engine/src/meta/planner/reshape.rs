//! Plans the steps toward the placement that operators have asked for.
//!
//! Each region changes by one replica at a time. Tables come first, then meta, then the removal of empty nodes, and
//! rebalancing last.
//!
//! Before a voter leaves, another replica must have the earlier entries and verify its files. When a count shrinks,
//! unreachable, closed and damaged replicas leave first. After a view's replacement, the removal of a node waits up to
//! `version_keep_ms` for scans of the old view.
//!
//! A change waits for an unusable node for the grace period, and then gets another target. A rebalancing ends without
//! that node, and without the moves that fit no disk. Meta itself grows by one replica at a time. If a node dies in
//! between, meta stays at two replicas, and needs both, until a third node answers.

use std::cmp::Reverse;

use super::{Planner, Wait};
use crate::catalog::RegionDef;
use crate::meta::command::Reshape;
use crate::meta::procedure::Procedure;
use crate::meta::state::MetaState;
use crate::protocol::{RegionRequest, Request};
use crate::rpc::vitals::Duty;
use crate::types::{NodeId, RegionId, ReplicaId};

/// A step that can start now, or what it waits for.
type Planned = Result<Reshape, Wait>;

impl MetaState {
    /// Whether a change of the cluster has steps left.
    pub fn is_reshaping(&self) -> bool {
        let shape = self.shape();
        shape.is_rebalancing
            || !shape.draining.is_empty()
            || self.regions().next().is_some_and(|meta| self.is_misplaced(meta))
            || (!shape.replicas.is_empty() || self.has_following_tables())
                && self.regions().any(|def| self.is_misplaced(def))
    }

    fn is_misplaced(&self, def: &RegionDef) -> bool {
        def.replicas.len() != self.wanted_replicas(def) || def.replicas.values().any(|node| !self.is_active(*node))
    }
}

impl Planner<'_> {
    /// The next step, unless `most` replicas are changing.
    pub(super) fn next_change(&self, most: u64) -> Option<Reshape> {
        // A change that waits for an unreachable node must not block the others.
        let can_finish = |procedure: &&Procedure| {
            procedure.state.moves().is_some_and(|of| {
                let def = procedure.subject.regions().iter().find(|def| def.id == of.region);
                !self.setbacks.stalled.contains(&procedure.id)
                    && self.health.responds(of.change.joins.1)
                    && def.is_some_and(|def| self.has_majority(def, None))
            })
        };
        let has_room = (self.changing().filter(can_finish).count() as u64) < most;
        self.plans().flatten().find(|step| has_room || !matches!(step, Reshape::Replica { .. }))
    }

    /// A plan for each goal that is not reached.
    pub(super) fn plans(&self) -> impl Iterator<Item = Planned> {
        let shape = self.state.shape();
        let is_due = |def: &&RegionDef| {
            // A node that has been silent for a moment may still take its replica.
            let may_take = |node: NodeId| match self.health.responds(node) {
                true => self.can_take(node, def.id),
                false => !self.health.is_overdue(node),
            };
            let can_wait = || !shape.draining.is_empty() || self.would_stop_at_two(def, may_take);
            self.state.is_misplaced(def) && !(def.id == RegionId::META && can_wait())
        };
        let regions = self.state.regions().filter(is_due).map(|def| self.adjust(def));
        let nodes = shape.draining.iter().map(|node| self.drain(*node));
        regions.chain(nodes).chain(shape.is_rebalancing.then_some(()).into_iter().map(|()| self.rebalance()))
    }

    /// The next change of a misplaced region.
    fn adjust(&self, def: &RegionDef) -> Planned {
        let region = def.id;
        if let Some(other) = self.changing().find(|other| other.state.moves().is_some_and(|of| of.region == region)) {
            return Err(Wait::Procedure(other.id));
        }

        // Unreachable replicas leave first, then those on draining nodes, then those on slow or full nodes. The lowest
        // id often leads, so it stays. After a refusal another one is tried: the region's leader may reach other nodes
        // than meta's.
        let shrinks = def.replicas.len() > self.state.wanted_replicas(def);
        let rank = |replica: &(&ReplicaId, &NodeId)| {
            let node = *replica.1;
            let is_unreachable = !self.is_reachable(*replica);
            (
                // Meta shrinks only because a node leaves.
                shrinks && is_unreachable && region != RegionId::META,
                !self.state.is_active(node),
                is_unreachable,
                Reverse(self.failures(region, node)),
                self.slow.contains(&node) || !self.health.can_take(node, Duty::Replica(0)),
                self.load.get(&node).map(|load| load.replicas),
                *replica.0,
            )
        };
        let from = def.replicas.iter().max_by_key(rank).map(|(_, node)| *node);
        if !self.has_majority(def, None) || shrinks && !self.has_majority(def, from) {
            return Err(Wait::Majority(region));
        }
        if shrinks {
            return Ok(Reshape::Replica { region, from, to: None });
        }

        if self.would_stop_at_two(def, |node| self.can_take(node, region)) {
            return Err(Wait::Target(region));
        }
        let to = self.target(def, None)?;
        Ok(Reshape::Replica { region, from: from.filter(|node| !self.state.is_active(*node)), to: Some(to) })
    }

    /// Whether a lone replica that grows with the cluster would get a second one, but no third. Two replicas need both
    /// nodes.
    fn would_stop_at_two(&self, def: &RegionDef, is_well: impl Fn(NodeId) -> bool) -> bool {
        let is_lone = def.replicas.len() == 1 && def.replicas.values().all(|node| self.state.is_active(*node));
        let others = self.state.active_nodes().filter(|node| def.replica_on(*node).is_none() && is_well(*node));
        is_lone
            && self.state.follows_cluster(def.id.table())
            && self.state.wanted_replicas(def) > 2
            && others.count() < 2
    }

    pub(super) fn drain(&self, node: NodeId) -> Planned {
        if let Some(def) = self.regions_on(node).min_by_key(|def| def.id == RegionId::META) {
            return self.adjust(def);
        }
        // A live node deletes its files before it leaves.
        let drops_there = |procedure: &&Procedure| {
            let is_awaited = match self.setbacks.last_copies.contains(&procedure.id) {
                true => !self.health.is_dead(node),
                false => self.health.responds(node) && !self.setbacks.overdue.contains(&procedure.id),
            };
            let actions = procedure.next(0, 0);
            is_awaited
                && actions.iter().any(|action| {
                    action.node == node
                        && matches!(action.request, Request::Region { request: RegionRequest::DropReplica { .. }, .. })
                })
        };
        let dropping = || self.state.procedures().find(drops_there);
        match self.state.arriving_on(node).or_else(dropping) {
            Some(procedure) => Err(Wait::Procedure(procedure.id)),
            None => Ok(Reshape::Retire(node)),
        }
    }

    /// A move across the widest gap of two or more replicas. It waits for all other changes, so the counts are exact.
    fn rebalance(&self) -> Planned {
        if let Some(other) = self.changing().next() {
            return Err(Wait::Procedure(other.id));
        }
        let mut gaps = Vec::new();
        for (from, full) in &self.load {
            let emptier = self.load.iter().filter(|(_, load)| load.replicas + 2 <= full.replicas);
            gaps.extend(emptier.map(|(to, load)| (Reverse(full.replicas - load.replicas), *from, *to)));
        }
        let is_left_out = |node: &NodeId| self.setbacks.excluded.contains(node) || self.health.is_overdue(*node);
        let fits = |def: &RegionDef, to: NodeId| {
            // The room of a node that does not answer is not known.
            def.id != RegionId::META
                && def.replica_on(to).is_none()
                && (self.can_take(to, def.id) || !self.health.responds(to))
        };
        gaps.retain(|(_, from, to)| {
            !is_left_out(from) && !is_left_out(to) && self.regions_on(*from).any(|def| fits(def, *to))
        });
        if gaps.is_empty() {
            return Ok(Reshape::Balanced);
        }

        gaps.sort_unstable();
        let step = gaps.into_iter().filter(|(_, _, to)| self.health.is_usable(*to)).find_map(|(_, from, to)| {
            let def = self.regions_on(from).find(|def| fits(def, to) && self.has_majority(def, None))?;
            Some(Reshape::Replica { region: def.id, from: Some(from), to: Some(to) })
        });
        step.ok_or(Wait::Balance)
    }

    /// Whether a majority of the region is reachable, not counting its replica on `without`.
    fn has_majority(&self, def: &RegionDef, without: Option<NodeId>) -> bool {
        let members = def.replicas.iter().filter(|(_, node)| Some(**node) != without);
        members.clone().filter(|replica| self.is_reachable(*replica)).count() * 2 > members.count()
    }

    fn is_reachable(&self, replica: (&ReplicaId, &NodeId)) -> bool {
        self.responds(replica) && self.health.is_fit(*replica.0)
    }
}
