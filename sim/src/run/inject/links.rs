//! Links that are worse than usual, and connections that break.

use std::time::Duration;

use engine::types::NodeId;

use super::super::hub::It;
use super::Injector;
use crate::net::{Obstacle, SimNet, Slowness};
use crate::scenario::fault::{Direction, SlowLink};
use crate::scenario::target::Target;

/// A node and those at the other ends of its links.
type Ends = (NodeId, Vec<NodeId>);

impl Injector {
    /// Each of `target` with the other ends: `to`, or everybody.
    pub(super) fn ends(&self, name: &str, target: &Target, to: Option<&Target>, it: It) -> Vec<Ends> {
        let to = to.map(|to| self.nodes(name, to, it));
        let others = |node: NodeId| match &to {
            None => self.others(node),
            Some(to) => to.iter().copied().filter(|other| *other != node).collect(),
        };
        let ends = self.nodes(name, target, it).into_iter().map(|node| (node, others(node)));
        ends.filter(|(_, others)| !others.is_empty()).collect()
    }

    /// Places an obstacle on each way of the links, or on those of a direction. False: there are no such links.
    pub(super) fn worsen(
        &self,
        label: &str,
        ends: &[Ends],
        direction: Direction,
        lasts: Option<Duration>,
        obstacle: impl Fn(&[NodeId], &[NodeId]) -> Obstacle,
    ) -> bool {
        let mut obstacles = Vec::new();
        for (node, others) in ends {
            if direction != Direction::In {
                obstacles.push(obstacle(&[*node], others));
            }
            if direction != Direction::Out {
                obstacles.push(obstacle(others, &[*node]));
            }
        }
        self.place(label, obstacles, lasts);
        !ends.is_empty()
    }

    pub(super) fn slow_link(&self, name: &str, label: &str, link: &SlowLink, it: It) -> bool {
        let by = Slowness {
            latency: link.latency.map_or(Duration::ZERO, |latency| latency.duration()),
            bytes_per_second: link.bytes_per_second,
            loss_percent: u32::try_from(link.loss_percent).unwrap_or(100),
        };
        let ends = self.ends(name, &link.node, link.to.as_ref(), it);
        let slow = |from: &[NodeId], to: &[NodeId]| self.cluster.net().slow(from, to, by);
        self.worsen(label, &ends, link.direction, link.lasts.map(|lasts| lasts.duration()), slow)
    }

    /// Does `what` to the connections between them. Where there are none, to the next ones that are made before all is calm.
    pub(super) fn break_connections(
        &self,
        name: &str,
        label: &str,
        (target, to): (&Target, Option<&Target>),
        it: It,
        what: fn(&SimNet, NodeId, NodeId) -> u64,
    ) -> bool {
        let ends = self.ends(name, target, to, it);
        let hits = !ends.is_empty();
        let (injector, label) = (self.clone(), label.to_string());
        let strike = move || {
            if injector.shared().calm {
                return true;
            }
            let links = ends.iter().flat_map(|(node, others)| others.iter().map(move |other| (*node, *other)));
            let broken: u64 = links.map(|(node, other)| what(injector.cluster.net(), node, other)).sum();
            injector.credit(&label, broken);
            broken > 0
        };
        if hits && !strike() {
            madsim::task::spawn(async move {
                while !strike() {
                    madsim::time::sleep(Duration::from_millis(100)).await;
                }
            });
        }
        hits
    }
}
