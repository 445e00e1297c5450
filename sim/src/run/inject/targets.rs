//! Resolves the targets of a fault to nodes at the moment of its injection, and records the choice.

use engine::types::{NodeId, RegionId};

use super::Injector;
use super::accounts::Miss;
use super::roles::Seek;
use crate::run::hub::It;
use crate::scenario::target::{Region, Regions, Target};

impl Injector {
    /// The nodes that `target` means now. They become victims of the current injection.
    pub(crate) fn nodes(&self, name: &str, target: &Target, it: It) -> Vec<NodeId> {
        let nodes = self.resolve(name, target, it);
        self.add_victims(&nodes);
        let needs_a_runner = matches!(self.seek, Seek::Able | Seek::Sparing);
        if needs_a_runner && !nodes.is_empty() && nodes.iter().all(|node| !self.cluster.is_up(*node)) {
            let names: Vec<String> = nodes.iter().map(|node| format!("{node} was down")).collect();
            self.miss(Miss::Victim(names.join(", ")));
        }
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
        if chosen.is_empty() {
            self.miss(Miss::NoTarget(self.why_no_node(target, it)));
        }
        chosen.iter().for_each(|node| self.remember_role(name, target, it, *node));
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

    /// The current injection starts over.
    pub(super) fn forget_victims(&self) {
        self.record(|record| {
            record.victims.clear();
            record.victim_states.clear();
            record.hit = false;
        });
    }

    /// The nodes that a storm's `target` could mean now. Draws nothing and records nothing.
    pub(super) fn would_hit(&self, name: &str, target: &Target) -> Vec<NodeId> {
        match target {
            Target::RandomNode | Target::RandomReplica(_) | Target::RandomFollower(_) => self.cluster.ids(),
            _ => self.seeking(Seek::Any).look_up(name, target, It::default()),
        }
    }

    fn look_up(&self, name: &str, target: &Target, it: It) -> Vec<NodeId> {
        let leader = |region: RegionId| self.hub.state().leader(region);
        let region = |region: &Region| self.hub.state().region(region, it);
        let drawn =
            |what: &str, id: RegionId, nodes: &[NodeId]| self.draw_among(name, what, nodes, &self.suitable(id, nodes));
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
            Target::Follower(of) => {
                let lowest = |id: RegionId| self.suitable(id, &self.followers(id)).first().copied();
                region(of).and_then(lowest).into_iter().collect()
            }
            Target::RandomReplica(of) => {
                region(of).and_then(|id| drawn("replica", id, &self.hosts(id))).into_iter().collect()
            }
            Target::RandomFollower(of) => {
                region(of).and_then(|id| drawn("follower", id, &self.followers(id))).into_iter().collect()
            }
            Target::OldLeader => self.old_leader(name).into_iter().collect(),
            // A client emits events too, and is no target.
            Target::It => self.cluster.ids().into_iter().filter(|node| Some(*node) == it.node).collect(),
        }
    }

    /// The nodes that have a replica of the region.
    fn hosts(&self, region: RegionId) -> Vec<NodeId> {
        self.hub.state().replicas_of(region).into_iter().map(|(node, _)| node).collect()
    }

    /// The same without its last leader.
    pub(super) fn followers(&self, region: RegionId) -> Vec<NodeId> {
        let leader = self.hub.state().leader(region);
        self.hosts(region).into_iter().filter(|node| Some(*node) != leader).collect()
    }

    /// The last leader that a fault has hit. The faults called `name` come first, and before them a node that is sought.
    fn old_leader(&self, name: &str) -> Option<NodeId> {
        let mut hit = self.shared().old_leaders.clone();
        hit.sort_by_key(|(by, node)| (self.is_sought(*node), by == name));
        hit.last().map(|(_, node)| *node)
    }

    fn remember_role(&self, name: &str, target: &Target, it: It, node: NodeId) {
        let leads_it = || it.region.is_some_and(|region| self.hub.state().leader(region) == Some(node));
        match target {
            // A statement's `node` and a wait hit nothing.
            _ if self.current.is_none() => {}
            Target::Leader(_) | Target::EveryLeader(_) => self.hit_leader(name, node),
            Target::It if leads_it() => self.hit_leader(name, node),
            _ => _ = self.shared().hit_as_leader.remove(&node),
        }
    }

    /// Makes the node the `old leader`, unless a storm or a branch has hit it.
    pub(super) fn hit_leader(&self, name: &str, node: NodeId) {
        if self.seek != Seek::Any {
            let mut shared = self.shared();
            shared.old_leaders.retain(|(by, known)| by != name || *known != node);
            shared.old_leaders.push((name.to_string(), node));
            shared.hit_as_leader.insert(node);
        }
    }

    /// Why `target` means no node now.
    pub(super) fn why_no_node(&self, target: &Target, it: It) -> String {
        let regions = target.regions();
        let region = self.hub.state().regions_in_rule(&regions, it).first().copied();
        let (role, nodes) = match (target, region) {
            (Target::OldLeader, _) => {
                return "there was no `old leader`, because no fault had hit a leader".to_string();
            }
            (Target::It, _) => return "its trigger occurred on no node of the cluster".to_string(),
            (_, None) if target.needs_event() => return "its trigger had no region".to_string(),
            (_, None) => return format!("there was no region {regions}"),
            (Target::Follower(_) | Target::RandomFollower(_), Some(id)) => ("follower", self.followers(id)),
            (Target::RandomReplica(_), Some(id)) => ("running replica", self.hosts(id)),
            (_, Some(_)) => ("leader", Vec::new()),
        };

        let region = region.expect("a target without a region has returned");
        let lack = format!("{} had no {role}", self.region_name(region));
        if nodes.is_empty() { lack } else { format!("{lack}: {}", self.describe(region, &nodes)) }
    }

    pub(super) fn region_name(&self, region: RegionId) -> String {
        self.hub.state().model.region_name(region).unwrap_or_else(|| region.to_string())
    }

    /// Draws one of `suitable`, which are some of `all`. A first draw among all stands if it is suitable, so a seed keeps
    /// its victim when another node fails.
    pub(super) fn draw_among<T: Copy + PartialEq>(
        &self,
        name: &str,
        what: &str,
        all: &[T],
        suitable: &[T],
    ) -> Option<T> {
        let first = self.draw(name, what, all)?;
        if suitable.contains(&first) { Some(first) } else { self.draw(name, &format!("suitable {what}"), suitable) }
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
