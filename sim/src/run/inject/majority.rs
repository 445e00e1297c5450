//! The faults of the ending `lose_majority`: a survivor falls behind, and other nodes lose their disks.

use std::time::Duration;

use engine::types::NodeId;

use super::Injector;
use crate::run::cluster::Still;
use crate::scenario::fault::Direction;

/// How a survivor falls behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::run) enum Lag {
    /// It lacks only the entries that are in flight.
    Healthy,
    PowerLoss,
    Pause,
    Isolation,
    /// The other nodes cannot reach each other, so no entry is committed without it.
    AlwaysCurrent,
}

impl Lag {
    /// Those that can lose entries.
    pub(in crate::run) const ALL: &[Lag] = &[Lag::Healthy, Lag::PowerLoss, Lag::Pause, Lag::Isolation];
}

impl Injector {
    /// The fault stays until [`Injector::lose_disks`] takes the disks of `doomed`.
    pub(in crate::run) async fn hold_back(&self, node: NodeId, lag: Lag, doomed: &[NodeId]) {
        let cut = |node: NodeId, from: &[NodeId]| self.obstruct(&[node], from, Direction::Both);
        let state = match lag {
            Lag::Healthy => return,
            Lag::PowerLoss => {
                self.keep_down(node, true);
                self.kill(node, true).await;
                "loses power"
            }
            Lag::Pause => {
                self.cluster.pause(node, Still::Paused);
                "is paused"
            }
            Lag::Isolation => {
                self.keep("the ending", vec![cut(node, &self.others(node))]);
                "is isolated"
            }
            Lag::AlwaysCurrent => {
                let apart = (1..doomed.len()).map(|at| cut(doomed[at], &doomed[..at]));
                self.keep("the ending", apart.collect());
                "is part of every majority"
            }
        };
        self.hub.note("fault", &format!("fault ending: {node} {state}"));
    }

    /// Erases the disks, and lifts all other faults. The next calm gives the nodes new disks.
    pub(in crate::run) async fn lose_disks(&self, nodes: &[NodeId]) {
        for &node in nodes {
            self.hub.note("fault", &format!("fault ending: {node} loses its disk"));
            self.keep_down(node, true);
            self.cluster.kill(node, true);
        }
        // The executor drops the tasks of the dead processes first.
        madsim::time::sleep(Duration::from_millis(1)).await;
        nodes.iter().for_each(|node| self.cluster.wipe(*node, true));
        let mut down = self.cluster.ids();
        down.retain(|node| nodes.contains(node) || !self.cluster.members().contains(node));
        self.calm_except(&down);
    }

    pub(in crate::run) async fn cycle_power(&self, node: NodeId) {
        self.hub.note("fault", &format!("fault ending: {node} loses power"));
        self.kill(node, true).await;
        self.cluster.boot(node);
    }
}
