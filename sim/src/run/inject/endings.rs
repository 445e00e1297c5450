//! The faults of an ending, and the conditions under which a correct engine survives them.

use engine::types::{NodeId, ReplicaId};

use super::{Injection, Injector, It, Reach, Source};
use crate::oracle::excuse;
use crate::outcome::account::Skip;
use crate::run::cluster::Still;
use crate::scenario::fault::{Direction, Fault};

/// How a node of a minority is broken.
#[derive(Clone, Copy, Debug)]
pub(in crate::run) enum Outage {
    PowerLoss,
    Crash,
    Pause,
    CutOff(Direction),
}

impl Outage {
    pub(in crate::run) const ALL: &[Outage] = &[
        Outage::PowerLoss,
        Outage::Crash,
        Outage::Pause,
        Outage::CutOff(Direction::Both),
        Outage::CutOff(Direction::In),
        Outage::CutOff(Direction::Out),
    ];
}

impl Injector {
    /// Why the cluster need not survive a restart, or a read of any file.
    pub(in crate::run) fn excuse_for_restart(&self) -> Option<Skip> {
        let disks = self.cluster.ids().into_iter().map(|node| {
            let is_spare = self.can_lose(node);
            (self.hub.state().truth().disk(node), is_spare)
        });
        excuse::restart(&Vec::from_iter(disks))
    }

    /// Whether a node, a link, a disk or a clock has a fault that [`Injector::freeze`] keeps.
    pub(in crate::run) fn has_lasting_fault(&self) -> bool {
        let is_faulty = |node: NodeId| {
            !self.cluster.is_up(node)
                || self.cluster.is_paused_by(node, Still::Paused)
                || !self.cluster.disk(node).armed().is_empty()
                || self.cluster.clock(node).ahead_ms() != 0
        };
        let has_faulty_node = self.cluster.members().into_iter().any(is_faulty);
        let shared = self.shared();
        has_faulty_node
            || shared.obstacles.keys().any(|number| !shared.broker_obstacles.contains(number))
            || shared.crowdings.values().any(|crowdings| !crowdings.is_empty())
    }

    /// A procedure that may have to wait for a certain node. A fill never has to.
    pub(in crate::run) fn open_change(&self) -> Option<String> {
        let state = self.hub.state();
        if state.meta.is_reshaping() {
            return Some("a change of the cluster has not ended".to_string());
        }
        let open = state.meta.procedures().find(|open| !["fill_view", "create_index"].contains(&open.kind()))?;
        Some(format!("procedure {} ({}) has not ended", open.id, open.kind()))
    }

    /// Lifts all faults but those that stop a node of `minority`, and breaks its other nodes.
    pub(in crate::run) async fn keep_broken(&self, minority: &[NodeId], outage: Outage) {
        let down: Vec<NodeId> = minority.iter().copied().filter(|node| !self.cluster.is_up(*node)).collect();
        let paused: Vec<NodeId> = minority.iter().copied().filter(|node| self.cluster.is_paused(*node)).collect();
        self.calm_except(&down);
        // The timer of an earlier fault must not start them.
        minority.iter().for_each(|node| _ = self.keep_down(*node, true));

        let mut states = Vec::new();
        for &node in minority {
            let state = match if paused.contains(&node) { Outage::Pause } else { outage } {
                _ if down.contains(&node) => "is down",
                Outage::PowerLoss | Outage::Crash => {
                    self.kill(node, matches!(outage, Outage::PowerLoss)).await;
                    "is down"
                }
                Outage::Pause => {
                    self.cluster.pause(node, Still::Paused);
                    "is paused"
                }
                Outage::CutOff(direction) => {
                    self.keep("the ending", vec![self.obstruct(&[node], &self.others(node), direction)]);
                    match direction {
                        Direction::Both => "is isolated",
                        Direction::In => "receives nothing",
                        Direction::Out => "cannot send",
                    }
                }
            };
            states.push(format!("{node} {state}"));
        }
        self.hub.note("fault", &format!("fault ending: {}", states.join(" and ")));
    }

    /// Injects a fault after the calm. It stays until the next one.
    pub(in crate::run) async fn sicken(&self, fault: &Fault) {
        let injection = Injection::new(Source::Step(0), "ending", "the ending".to_string(), fault, It::default());
        self.hub.note_as("fault", &format!("fault ending: {fault}"), &format!("fault ending: {}", fault.plain()));
        self.apply(&Injection { reach: Reach::Repairable, ..injection }).await;
    }

    /// Kills all nodes and starts them again. False: the cluster might not recover.
    pub(in crate::run) async fn restart_all(&self, power: bool) -> bool {
        if self.excuse_for_restart().is_some() {
            return false;
        }
        let nodes: Vec<NodeId> = self.cluster.ids().into_iter().filter(|node| self.cluster.is_up(*node)).collect();
        self.hub.note("fault", &format!("fault ending: every node {}", if power { "loses power" } else { "crashes" }));
        nodes.iter().for_each(|node| _ = self.cluster.kill(*node, power));
        // The executor drops the tasks of the dead processes first.
        madsim::time::sleep(std::time::Duration::from_millis(1)).await;
        nodes.iter().for_each(|node| _ = self.cluster.boot(*node));
        true
    }

    /// Gives the node an empty disk, with which it joins again. False: the cluster cannot do without it.
    pub(in crate::run) async fn replace_disk(&self, node: NodeId) -> bool {
        self.can_lose(node) && self.discard_disk(node).await
    }

    /// Gives the node an empty disk, whatever is lost with the old one.
    pub(in crate::run) async fn discard_disk(&self, node: NodeId) -> bool {
        self.hub.note("fault", &format!("fault ending: {node} gets an empty disk"));
        self.keep_down(node, true);
        self.kill(node, true).await;
        self.cluster.wipe(node, true);
        self.cluster.replace_disk(node)
    }

    /// Deletes the folder of a damaged replica, between a stop and a start of its node.
    pub(in crate::run) async fn erase_replica(&self, node: NodeId, replica: ReplicaId) {
        if self.is_doomed(node, replica) || self.cluster.is_wiped(node) || self.cluster.is_joining(node) {
            return;
        }
        self.hub.note("fault", &format!("fault ending: the damaged replica {replica} on {node} is deleted"));
        self.shared().wiped.entry(node).or_default().insert(replica);
        self.kill(node, false).await;
        self.hub.replica_wiped(node, replica);
        self.cluster.disk(node).wipe_folder(&format!("replicas/{}", replica.0));
        self.cluster.boot(node);
    }

    pub(in crate::run) fn is_stopped(&self, node: NodeId) -> bool {
        !self.cluster.is_up(node) || self.cluster.is_paused(node)
    }
}
