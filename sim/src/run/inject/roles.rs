//! Decides which nodes can play a role now: a follower, or the receiver of a transfer.
//!
//! It reads the hub and the cluster, and asks no node. So it works inside a hook.

use std::fmt;

use engine::types::{NodeId, RegionId, ReplicaId};

use super::{Injection, Injector};
use crate::disk::Effect;
use crate::outcome::injected::Source;
use crate::record::failure::Impairments;
use crate::run::cluster::Still;
use crate::scenario::fault::properties::{End, Loss, Outage, Role};

/// A replica that keeps up has fewer entries than this left to apply.
const LAG_ENTRIES_MAX: u64 = 32;

/// How well a replica can play its part, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fitness {
    Fit,
    Behind,
    Starting,
    CutOff,
    Paused,
    NoVoter,
    Closed,
    Down,
    Wiped,
    Removed,
}

/// What the user of a target needs of the node that a role names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::run) enum Seek {
    /// The fittest node, if its replica runs.
    Able,
    /// The same for an outage without an end. It stays with a follower that has one, if another would cost the majority.
    Sparing,
    /// The fittest node. Its files are enough.
    Stored,
    /// A node that executes statements, even if it is cut off.
    Running,
    /// A node that is down, if there is one.
    Down,
    /// A node that is paused, if there is one.
    Paused,
    /// Any node, in any state.
    Any,
}

impl Fitness {
    /// Whether the replica votes, and hears its region.
    pub(super) fn takes_part(self) -> bool {
        self <= Fitness::Starting
    }
}

impl fmt::Display for Fitness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Fitness::Fit => "was fit",
            Fitness::Behind => "was far behind",
            Fitness::Starting => "was starting",
            Fitness::CutOff => "was cut off",
            Fitness::Paused => "was paused",
            Fitness::NoVoter => "was no voter",
            Fitness::Closed => "had closed its replica",
            Fitness::Down => "was down",
            Fitness::Wiped => "had lost its replica",
            Fitness::Removed => "was removed",
        })
    }
}

impl Injection {
    pub(super) fn seek(&self) -> Seek {
        let properties = self.fault.properties();
        if matches!(self.source, Source::Storm(_)) || self.source.branch().is_some() {
            return Seek::Any;
        }
        match properties.role {
            Role::Ends(End::Restart) => Seek::Down,
            Role::Ends(End::Resume) => Seek::Paused,
            _ if properties.destroys == Loss::Durable => Seek::Stored,
            _ if matches!(properties.outage, Outage::Down(None) | Outage::Unreachable(None)) => Seek::Sparing,
            _ => Seek::Able,
        }
    }
}

impl Injector {
    /// An injector that resolves roles for this need.
    pub(in crate::run) fn seeking(&self, seek: Seek) -> Injector {
        Injector { seek, ..self.clone() }
    }

    /// Those of the region's `nodes` that suit the need best.
    pub(super) fn suitable(&self, region: RegionId, nodes: &[NodeId]) -> Vec<NodeId> {
        if self.seek == Seek::Any {
            return nodes.to_vec();
        }

        // A node that died as the leader is the `old leader`, and no follower.
        let is_old_leader = |node: &NodeId| self.seek == Seek::Down && self.shared().hit_as_leader.contains(node);
        let mut sought = nodes.to_vec();
        sought.retain(|node| self.is_sought(*node) && !is_old_leader(node));
        if !sought.is_empty() {
            return sought;
        }
        if let Some(node) = self.impaired_for_good(region, nodes) {
            return vec![node];
        }

        best(nodes, |node| {
            let fitness = self.fitness(region, node);
            match self.seek {
                Seek::Able | Seek::Sparing if fitness > Fitness::Paused => None,
                Seek::Running if fitness <= Fitness::CutOff => Some(Fitness::Fit),
                _ => Some(fitness),
            }
        })
    }

    /// The follower that [`Seek::Sparing`] stays with. It is paused or cut off, and that has no written end.
    fn impaired_for_good(&self, region: RegionId, nodes: &[NodeId]) -> Option<NodeId> {
        if self.seek != Seek::Sparing {
            return None;
        }
        let replicas = self.hub.state().replicas_of(region);
        let will_vote = |node: NodeId| self.fitness(region, node).takes_part() || self.returns_by_itself(node);
        let voters = replicas.iter().filter(|(node, _)| will_vote(*node)).count();
        if 2 * voters.saturating_sub(1) > replicas.len() {
            return None;
        }

        let was_leader = |node: &NodeId| self.shared().hit_as_leader.contains(node);
        let runs = |node: NodeId| self.fitness(region, node) <= Fitness::Paused;
        nodes.iter().copied().find(|node| runs(*node) && !will_vote(*node) && !was_leader(node))
    }

    /// Whether the node is in the state that the fault ends, or that the step waits on.
    pub(super) fn is_sought(&self, node: NodeId) -> bool {
        match self.seek {
            Seek::Down => !self.cluster.is_up(node),
            Seek::Paused => self.cluster.is_paused_by(node, Still::Paused),
            Seek::Able | Seek::Sparing | Seek::Stored | Seek::Running | Seek::Any => false,
        }
    }

    /// Those of the region's `nodes` that are most certain to win the election of a transfer.
    pub(super) fn best_receivers(&self, region: RegionId, nodes: &[NodeId]) -> Vec<NodeId> {
        best(nodes, |node| {
            let fitness = self.fitness(region, node);
            let hangs = self.cluster.disk(node).armed().iter().any(|rule| rule.effect == Effect::Stall(None));
            // A node that has just returned may not have heard of the present leader.
            let term = std::cmp::Reverse(self.applied_term(region, node));
            fitness.takes_part().then_some((hangs, fitness, term))
        })
    }

    /// `n1 was down, n3 was paused`
    pub(super) fn describe(&self, region: RegionId, nodes: &[NodeId]) -> String {
        let states: Vec<String> = nodes.iter().map(|node| format!("{node} {}", self.fitness(region, *node))).collect();
        states.join(", ")
    }

    /// The fitness of the region's replica on `node`.
    pub(super) fn fitness(&self, region: RegionId, node: NodeId) -> Fitness {
        let own = self.own_fitness(region, node);
        let leader = self.hub.state().leader(region);

        // A leader that is lost itself says nothing about its followers.
        let misses = |leader: NodeId| !self.are_linked(leader, node) && self.own_fitness(region, leader).takes_part();
        if leader.is_some_and(misses) { own.max(Fitness::CutOff) } else { own }
    }

    /// The same, whichever node leads.
    fn own_fitness(&self, region: RegionId, node: NodeId) -> Fitness {
        let Some(replica) = self.replica_on(region, node) else { return Fitness::NoVoter };
        let replicas = self.hub.state().replicas_of(region);
        let reached = replicas.iter().filter(|(other, _)| self.are_linked(node, *other)).count();

        let (cluster, state) = (&self.cluster, self.hub.state());
        let facts = &state.model.replicas;
        let membership = replicas.iter().filter_map(|(_, id)| facts.get(*id).voters.as_ref()).max();
        let is_voter = membership.is_none_or(|(_, sets)| sets.iter().all(|voters| voters.contains(&replica)));
        let applied = facts.get(replica).applied.map_or(0, |entry| entry.index);
        let lag = state.model.last_applied(region).saturating_sub(applied);

        match () {
            () if state.relations().is_removed(node) => Fitness::Removed,
            () if cluster.is_wiped(node) || cluster.is_joining(node) => Fitness::Wiped,
            () if facts.is_wiped(node, replica) || state.is_lost(node, replica) => Fitness::Wiped,
            () if !cluster.is_up(node) => Fitness::Down,
            () if facts.get(replica).is_closed => Fitness::Closed,
            () if !is_voter => Fitness::NoVoter,
            () if cluster.is_paused_by(node, Still::Paused) => Fitness::Paused,
            () if 2 * reached <= replicas.len() => Fitness::CutOff,
            () if cluster.real().is_none() && cluster.running(node).is_none() => Fitness::Starting,
            () if lag > LAG_ENTRIES_MAX || lag > 0 && state.is_left_behind(node) => Fitness::Behind,
            () => Fitness::Fit,
        }
    }

    pub(super) fn replica_on(&self, region: RegionId, node: NodeId) -> Option<ReplicaId> {
        let replicas = self.hub.state().replicas_of(region);
        replicas.into_iter().find(|(place, _)| *place == node).map(|(_, replica)| replica)
    }

    pub(super) fn applied_term(&self, region: RegionId, node: NodeId) -> Option<u64> {
        let replica = self.replica_on(region, node)?;
        self.hub.state().model.replicas.get(replica).applied.map(|entry| entry.term)
    }

    /// The paused nodes and the broken links, for the report of a stall.
    pub(in crate::run) fn impairments(&self) -> Impairments {
        let nodes = self.cluster.members();
        let pairs = nodes.iter().flat_map(|one| nodes.iter().map(move |other| (*one, *other)));
        Impairments {
            paused: nodes.iter().copied().filter(|node| self.cluster.is_paused_by(*node, Still::Paused)).collect(),
            broken_links: pairs.filter(|(one, other)| !self.are_linked(*one, *other)).collect(),
        }
    }

    /// Whether traffic flows in both directions.
    fn are_linked(&self, one: NodeId, other: NodeId) -> bool {
        let net = self.cluster.net();
        let is_calm = self.shared().obstacles.is_empty();
        is_calm || one == other || net.effective_link(one, other).is_some() && net.effective_link(other, one).is_some()
    }
}

/// The nodes with the lowest rank. A node without a rank is left out.
fn best<Rank: Copy + Ord>(nodes: &[NodeId], rank: impl Fn(NodeId) -> Option<Rank>) -> Vec<NodeId> {
    let ranked: Vec<(Rank, NodeId)> = nodes.iter().filter_map(|node| Some((rank(*node)?, *node))).collect();
    let lowest = ranked.iter().map(|(rank, _)| *rank).min();
    ranked.into_iter().filter(|(rank, _)| Some(*rank) == lowest).map(|(_, node)| node).collect()
}
