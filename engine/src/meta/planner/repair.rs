//! Rebuilds the replicas that are lost, have failed or are on dead nodes, and aborts the steps that wait for unusable
//! nodes.
//!
//! A move that exceeds `move_patience_ms` is aborted, and the next move of that region to that node gets twice as long.
//! An operator's move is also aborted if its target keeps failing to install its copy while the region lacks a replica.
//! The repair can then use another node.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Planner, Wait};
use crate::catalog::RegionDef;
use crate::error::{Error, Invalid};
use crate::meta::fitness::Flaw;
use crate::meta::health::ClusterHealth;
use crate::meta::procedure::{Move, Procedure, ProcedureState};
use crate::meta::state::MetaState;
use crate::rpc::vitals::Duty;
use crate::types::{NodeId, RegionId, ReplicaId};

/// A replica to rebuild.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Repair {
    /// Its region.
    pub region: RegionId,
    /// Its node, which is dead, or whose replica is lost or has failed.
    pub from: NodeId,
    /// The candidate nodes for its replacement.
    pub among: BTreeSet<NodeId>,
}

impl Planner<'_> {
    /// The next repair, unless `most` are in flight. Regions whose moves were aborted come last.
    pub(super) fn next_repair(&self, most: u64) -> Option<Repair> {
        // A repair that cannot end must not block the others.
        let is_repair = |procedure: &&Procedure| {
            let of = procedure.state.moves().filter(|_| procedure.request.is_none());
            let def = of.and_then(|of| procedure.subject.regions().iter().find(|def| def.id == of.region));
            def.is_some_and(|def| self.can_be_repaired(def) && self.can_be_copied(def))
                && !self.setbacks.stalled.contains(&procedure.id)
        };
        if self.changing().filter(is_repair).count() as u64 >= most {
            return None;
        }
        let failures = |repair: &Repair| self.load.keys().map(|node| self.failures(repair.region, *node)).sum::<u32>();
        self.repairs().filter_map(|(_, repair)| repair.ok()).min_by_key(failures)
    }

    /// For each replica that is gone or has failed: its node, and its repair or what that waits for.
    pub(super) fn repairs(&self) -> impl Iterator<Item = (NodeId, Result<Repair, Wait>)> {
        let has_work = self.health.has_majority()
            && (self.state.has_lost()
                || !self.health.fitness.failed().is_empty()
                || self.state.nodes().into_iter().flatten().any(|node| self.health.is_dead(*node)));
        let regions = self.state.regions().take_while(move |_| has_work);
        regions.filter(|def| !self.state.is_changing(def.id)).flat_map(move |def| {
            let is_gone = move |replica: &(&ReplicaId, &NodeId)| is_gone(self.state, self.health, *replica);
            let gone = def.replicas.iter().filter(is_gone).map(move |replica| (*replica.1, self.repair(def, replica)));
            let failed =
                def.replicas.iter().filter(move |one| self.health.fitness.failed().contains(one.0) && !is_gone(one));
            gone.chain(failed.map(move |replica| (*replica.1, self.replacement(def, replica))))
        })
    }

    /// What the repair of a table's replica on `node` waits for, if one does.
    pub(super) fn repair_wait(&self, node: NodeId) -> Option<Wait> {
        let is_of_meta = |wait: &Wait| *wait == Wait::Target(RegionId::META);
        let waits = self.repairs().filter(|(from, _)| *from == node).filter_map(|(_, repair)| repair.err());
        waits.filter(|wait| !is_of_meta(wait)).min_by_key(|wait| !matches!(wait, Wait::Room(_)))
    }

    /// The number of replicas of tables on a node, and how many of them no other node can take.
    pub(crate) fn left_behind(&self, node: NodeId) -> (u64, u64) {
        let regions: Vec<_> = self.regions_on(node).filter(|def| def.id != RegionId::META).collect();
        let has_no_place = |def: &&&RegionDef| !self.state.is_changing(def.id) && self.target(def, None).is_err();
        (regions.len() as u64, regions.iter().filter(has_no_place).count() as u64)
    }

    fn repair(&self, def: &RegionDef, replica: (&ReplicaId, &NodeId)) -> Result<Repair, Wait> {
        if !self.can_be_repaired(def) {
            return Err(Wait::Majority(def.id));
        }
        let from = *replica.1;
        let to = self.target(def, self.state.is_lost(replica).then_some(from))?;
        Ok(Repair { region: def.id, from, among: [to].into() })
    }

    /// A failed replica may still vote, or have files that the others lack. So it moves only to a better place.
    fn replacement(&self, def: &RegionDef, replica: (&ReplicaId, &NodeId)) -> Result<Repair, Wait> {
        if !self.can_be_repaired(def) || !self.can_be_copied(def) {
            return Err(Wait::Majority(def.id));
        }
        let is_better = |node: NodeId| def.replica_on(node).is_none() && !self.health.fitness.distrusts(def.id, node);
        Ok(Repair { region: def.id, from: *replica.1, among: [self.best_target(def, None, &is_better)?].into() })
    }

    /// Whether the last survey has found a majority running, and one replica without a flaw.
    fn can_be_copied(&self, def: &RegionDef) -> bool {
        let mut flaws = def.replicas.keys().map(|replica| self.health.fitness.flaw(*replica));
        let running = flaws.clone().filter(|flaw| *flaw != Some(Flaw::NotRunning)).count();
        2 * running > def.replicas.len() && flaws.any(|flaw| flaw.is_none())
    }

    fn can_be_repaired(&self, def: &RegionDef) -> bool {
        // Meta's leader has a majority, also if a replica that was reported as lost has opened again.
        def.id == RegionId::META
            || def.replicas.iter().filter(|replica| self.responds(*replica)).count() * 2 > def.replicas.len()
    }
}

/// Why the procedure should stop waiting, after it has been at its step for `age`. A creation is then placed again, and
/// a move is planned again. `refusal` is a node's answer that it cannot store the replica.
pub(in crate::meta) fn abandon(
    state: &MetaState,
    health: &ClusterHealth,
    procedure: &Procedure,
    age: Duration,
    refusal: Option<&Error>,
) -> Option<Error> {
    let is_slow = age >= health.timeouts.overdue;
    let node = match &procedure.state {
        ProcedureState::Making(of) | ProcedureState::Joining(of) | ProcedureState::Switching(of) => {
            let (_, node) = of.change.joining()?;
            if let Some(why) = why_no_target(state, health, procedure, of, is_slow) {
                return Some(Error::invalid(Invalid::Request, format!("node {node}, the target of the move, {why}")));
            }
            return match refusal.filter(|_| is_slow)? {
                // Only meta's own move has another target to try. Failed installs may also be lost answers.
                Error::Damaged { .. } if procedure.request.is_some() => {
                    lacks_a_replica(state, health, of.region).then(|| {
                        let why = "cannot install its copy, and the region needs a repair";
                        Error::invalid(Invalid::Request, format!("node {node}, the target of the move, {why}"))
                    })
                }
                refusal => Some(refusal.clone()),
            };
        }
        ProcedureState::Unpublished { open, members } => unreachable_view(state, health, procedure, open, members)?,
        creating if creating.is_creating() && is_slow => misplaced_creation(state, health, procedure)?,
        _ => return None,
    };
    Some(Error::invalid(Invalid::Request, format!("node {node}, which has one of the replicas, is not usable")))
}

/// An operator's own move waits for its target, unless that node is dead or is to be removed.
fn why_no_target(
    state: &MetaState,
    health: &ClusterHealth,
    procedure: &Procedure,
    of: &Move,
    is_slow: bool,
) -> Option<&'static str> {
    let (replica, node) = of.change.joining()?;
    let has_enough = state.regions().any(|def| def.id == of.region && def.replicas.len() >= state.wanted_replicas(def));
    // Creating an empty replica takes no time.
    let is_sick = matches!(procedure.state, ProcedureState::Making(_)) || health.is_overdue(node);
    if is_gone(state, health, (&replica, &node)) {
        Some("is dead")
    } else if is_slow && (!state.is_active(node) || of.change.leaving().is_none() && has_enough) {
        Some("is no longer to get the replica")
    } else {
        (is_slow && is_sick && procedure.request.is_none()).then_some("is sick")
    }
}

/// A node that keeps a new region from forming, if enough others are usable.
fn misplaced_creation(state: &MetaState, health: &ClusterHealth, procedure: &Procedure) -> Option<NodeId> {
    // Missing replicas are created only after the table is published, so they do not count before that.
    let is_missing = |replica: &ReplicaId| match &procedure.state {
        ProcedureState::ReplicasCreated { missing, .. } | ProcedureState::GroupsFormed { missing, .. } => {
            missing.contains(replica)
        }
        _ => false,
    };
    let is_out = |replica: &(&ReplicaId, &NodeId)| health.is_overdue(*replica.1) || state.is_lost(*replica);
    let usable = state.active_nodes().filter(|node| health.can_take(*node, Duty::Replica(0))).count();
    let is_stuck = |def: &&RegionDef| {
        let (out, alive): (Vec<_>, Vec<_>) = def.replicas.iter().filter(|one| !is_missing(one.0)).partition(is_out);
        // The others may have voted for a replica that was lost while it formed the group.
        let is_forming =
            matches!(&procedure.state, ProcedureState::ReplicasCreated { open, .. } if open.contains(&def.id));
        (alive.len() * 2 <= def.replicas.len() || is_forming && !out.is_empty()) && usable * 2 > def.replicas.len()
    };
    let mut stuck = procedure.subject.regions().iter().filter(is_stuck);
    stuck.find_map(|def| def.replicas.iter().find(is_out)).map(|(_, node)| *node)
}

/// A dead node of a dropped view whose live replicas have no majority left. This is safe only for a view. A table could
/// still take writes if the nodes returned. The view's name waits for the fence.
fn unreachable_view(
    state: &MetaState,
    health: &ClusterHealth,
    procedure: &Procedure,
    open: &BTreeSet<ReplicaId>,
    members: &[BTreeSet<ReplicaId>],
) -> Option<NodeId> {
    procedure.whole().view.as_ref()?;
    let replicas = procedure.subject.regions().iter().flat_map(|region| &region.replicas);
    let (gone, alive): (Vec<_>, Vec<_>) =
        replicas.filter(|(replica, _)| open.contains(replica)).partition(|one| is_gone(state, health, *one));
    let is_led = |members: &BTreeSet<ReplicaId>| {
        alive.iter().filter(|(replica, _)| members.contains(replica)).count() > members.len() / 2
    };
    if members.iter().any(is_led) { None } else { gone.first().map(|(_, node)| **node) }
}

/// Whether the region has too few replicas, or one that is gone or has failed.
fn lacks_a_replica(state: &MetaState, health: &ClusterHealth, region: RegionId) -> bool {
    let is_out = |one: (&ReplicaId, &NodeId)| is_gone(state, health, one) || health.fitness.failed().contains(one.0);
    let def = state.regions().find(|def| def.id == region);
    def.is_some_and(|def| def.replicas.len() < state.wanted_replicas(def) || def.replicas.iter().any(is_out))
}

/// Whether a replica is on a node that is dead, or was on a store that is lost.
fn is_gone(state: &MetaState, health: &ClusterHealth, replica: (&ReplicaId, &NodeId)) -> bool {
    health.is_dead(*replica.1) || state.is_lost(replica)
}
