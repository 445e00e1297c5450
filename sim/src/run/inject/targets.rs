//! Resolves the targets of a fault to nodes at the moment of its injection, and records the choice.

use engine::types::{NodeId, RegionId, ReplicaId};

use super::Injector;
use crate::run::hub::It;
use crate::scenario::target::{Region, Regions, Target};

impl Injector {
    /// The nodes that `target` means now. They become victims of the current injection.
    pub fn nodes(&self, name: &str, target: &Target, it: It) -> Vec<NodeId> {
        let nodes = self.resolve(name, target, it);
        self.add_victims(&nodes);
        nodes
    }

    /// As [`Injector::nodes`], without the nodes that are down.
    pub(super) fn running(&self, name: &str, target: &Target, it: It) -> Vec<NodeId> {
        let mut nodes = self.nodes(name, target, it);
        nodes.retain(|node| self.cluster.is_up(*node));
        nodes
    }

    /// As [`Injector::nodes`], but they do not become victims.
    pub(super) fn resolve(&self, name: &str, target: &Target, it: It) -> Vec<NodeId> {
        let chosen = self.look_up(name, target, it);
        if target.node().is_none() && *target != Target::EveryNode {
            let names: Vec<String> = chosen.iter().map(ToString::to_string).collect();
            self.hub.decide(&format!("{name}/{target}"), &names.join(" "));
        }
        chosen
    }

    pub(super) fn add_victims(&self, nodes: &[NodeId]) {
        let states: Vec<String> = nodes.iter().flat_map(|node| self.states_of(*node)).collect();
        self.record(|record| {
            record.victim_states.extend(states);
            for node in nodes {
                if !record.victims.contains(&node.0) {
                    record.victims.push(node.0);
                }
            }
            // The run may fail before the injection ends.
            record.hit = !record.muted && !record.victims.is_empty();
        });
    }

    /// For a transfer: one of `regions` that has a leader, that leader, and the replica that is to take over.
    pub(super) fn handover(
        &self,
        name: &str,
        regions: &Regions,
        to: Option<&Target>,
        it: It,
    ) -> Option<(RegionId, NodeId, ReplicaId)> {
        let led: Vec<(RegionId, NodeId)> = {
            let state = self.hub.state();
            state.regions_in_rule(regions, it).into_iter().filter_map(|id| Some((id, state.leader(id)?))).collect()
        };
        let (id, leader) = self.draw(name, "region", &led)?;
        self.record(|record| record.region = Some(id.to_string()));
        self.add_victims(&[leader]);
        let replicas = self.hub.state().replicas_of(id);
        let to = match to {
            Some(target) => self.nodes(name, target, it).first().copied(),
            None => {
                let others: Vec<NodeId> =
                    replicas.iter().map(|(node, _)| *node).filter(|node| *node != leader).collect();
                self.draw(name, "to", &others)
            }
        };
        let (node, replica) = replicas.into_iter().find(|(node, _)| Some(*node) == to)?;
        self.add_victims(&[node]);
        Some((id, leader, replica))
    }

    /// The nodes that `target` could mean now. Draws nothing and records nothing.
    pub(super) fn would_hit(&self, name: &str, target: &Target) -> Vec<NodeId> {
        match target {
            Target::RandomNode | Target::RandomReplica(_) | Target::RandomFollower(_) => self.cluster.ids(),
            _ => self.look_up(name, target, It::default()),
        }
    }

    fn look_up(&self, name: &str, target: &Target, it: It) -> Vec<NodeId> {
        let leader = |region: RegionId| {
            let leader = self.hub.state().leader(region);
            if let Some(leader) = leader {
                self.shared().old_leaders.insert(name.to_string(), leader);
            }
            leader
        };
        let region = |region: &Region| self.hub.state().region(region, it);
        let followers = |region: RegionId| -> Vec<NodeId> {
            let state = self.hub.state();
            let leads = state.leader(region);
            state.replicas_of(region).into_iter().map(|(node, _)| node).filter(|node| Some(*node) != leads).collect()
        };
        match target {
            Target::Node(node) => vec![NodeId(u64::from(*node))],
            Target::EveryNode => self.cluster.ids(),
            Target::RandomNode => self.draw(name, "node", &self.cluster.members()).into_iter().collect(),
            Target::Leader(of) => region(of).and_then(leader).into_iter().collect(),
            Target::EveryLeader(table) => {
                let regions = self.hub.state().regions(&Regions::OfTable(table.clone()));
                let mut nodes: Vec<NodeId> = regions.into_iter().filter_map(leader).collect();
                nodes.sort_unstable();
                nodes.dedup();
                nodes
            }
            Target::Follower(of) => region(of).and_then(|id| followers(id).first().copied()).into_iter().collect(),
            Target::RandomReplica(of) => {
                let places = region(of).map(|id| self.hub.state().replicas_of(id)).unwrap_or_default();
                let nodes: Vec<NodeId> = places.into_iter().map(|(node, _)| node).collect();
                self.draw(name, "replica", &nodes).into_iter().collect()
            }
            Target::RandomFollower(of) => {
                let nodes = region(of).map(followers).unwrap_or_default();
                self.draw(name, "follower", &nodes).into_iter().collect()
            }
            Target::OldLeader => self.shared().old_leaders.get(name).copied().into_iter().collect(),
            // A client emits events too, and is no target.
            Target::It => self.cluster.ids().into_iter().filter(|node| Some(*node) == it.node).collect(),
        }
    }

    pub(super) fn draw<T: Copy>(&self, name: &str, what: &str, among: &[T]) -> Option<T> {
        // Other names would give every seed other victims.
        let name = format!("strike/{name}/{what}");
        let count = {
            let mut shared = self.shared();
            let count = shared.draws.entry(name.clone()).or_default();
            *count += 1;
            *count
        };
        self.hub.draws().pick(format!("{name}/{count}"), among).copied()
    }
}
