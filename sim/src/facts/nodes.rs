//! Which nodes do not run, since when and why.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::event::Event;
use engine::types::NodeId;

use super::Input;

#[derive(Default)]
pub(crate) struct Nodes {
    outages: BTreeMap<NodeId, Outage>,
    halted: BTreeSet<NodeId>,
    /// The nodes that were asked to stop cleanly since their last start.
    drained: BTreeSet<NodeId>,
    /// Each crash and each power loss, oldest first.
    deaths: Vec<(Duration, NodeId)>,
}

/// Lasts until the node's next start.
pub(crate) struct Outage {
    pub since: Duration,
    pub cause: Cause,
    /// Whether the simulator has killed the node's process. The node may have stopped by itself before that.
    is_killed: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    Crash,
    PowerLoss,
    /// It has stopped by itself, for this reason.
    Stop(String),
}

impl Nodes {
    pub(super) fn receive(&mut self, at: Duration, input: Input<'_>) {
        match input {
            Input::Event(node, Event::NodeStarted { .. }) => {
                self.outages.remove(&node);
                self.halted.remove(&node);
                self.drained.remove(&node);
            }
            Input::Event(node, Event::DrainStarted { .. }) => _ = self.drained.insert(node),
            Input::Event(node, Event::NodeStopped { reason }) => {
                let is_killed = self.is_killed(node);
                self.outages.insert(node, Outage { since: at, cause: Cause::Stop(reason.clone()), is_killed });
            }
            Input::Halt(node) => _ = self.halted.insert(node),
            Input::Crash { node, power } => {
                let cause = if power { Cause::PowerLoss } else { Cause::Crash };
                self.outages.entry(node).or_insert(Outage { since: at, cause, is_killed: true }).is_killed = true;
                self.deaths.push((at, node));
            }
            _ => {}
        }
    }

    pub(crate) fn outages(&self) -> &BTreeMap<NodeId, Outage> {
        &self.outages
    }

    /// Whether the node has died, or is halted and about to die. What it still reports has no effect.
    pub(crate) fn is_dead(&self, node: NodeId) -> bool {
        self.halted.contains(&node) || self.is_killed(node)
    }

    /// Whether the node is down because it has stopped by itself.
    pub(crate) fn has_stopped(&self, node: NodeId) -> bool {
        self.outages.get(&node).is_some_and(|outage| matches!(outage.cause, Cause::Stop(_)))
    }

    /// Whether the node was asked to stop cleanly, and has not started again.
    pub(crate) fn is_drained(&self, node: NodeId) -> bool {
        self.drained.contains(&node)
    }

    /// Whether a hook has stopped the node, and it has not started again.
    pub(crate) fn is_halted(&self, node: NodeId) -> bool {
        self.halted.contains(&node)
    }

    /// The node's first crash or power loss from the time `since` on.
    pub(crate) fn next_death(&self, node: NodeId, since: Duration) -> Option<Duration> {
        self.deaths.iter().find(|(at, dead)| *dead == node && *at >= since).map(|(at, _)| *at)
    }

    fn is_killed(&self, node: NodeId) -> bool {
        self.outages.get(&node).is_some_and(|outage| outage.is_killed)
    }
}
