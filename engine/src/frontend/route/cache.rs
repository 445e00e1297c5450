//! What a frontend remembers of tables, leaders and nodes. Any of it may be stale.

use std::collections::BTreeMap;
use std::sync::Arc;

use seedbed_io::runtime::Instant;

use super::retry::Unreached;
use crate::catalog::TableDef;
use crate::error::Error;
use crate::frontend::route::refusals::Refusals;
use crate::types::{NodeId, RegionId};

/// A table's definition, and when it was cached.
pub(super) struct Known {
    pub table: Arc<TableDef>,
    pub at: Instant,
}

#[derive(Default)]
pub(super) struct Cache {
    pub tables: BTreeMap<String, Known>,
    /// How often a cached definition was found to be stale.
    pub changes: u64,
    /// The node that answered last for a group. (Meta is group 0.)
    pub leaders: BTreeMap<RegionId, NodeId>,
    /// The node that answered last to a read that any replica may answer.
    pub near: BTreeMap<RegionId, NodeId>,
    /// When each node last failed to answer. Until it answers again, the others are asked first.
    silent: BTreeMap<NodeId, Instant>,
    /// For each region: the placement that a caller gave, and the newer one from meta. A fill needs this, because it
    /// keeps giving the placement that its view had at the start.
    pub moved: BTreeMap<RegionId, (Vec<NodeId>, Vec<NodeId>)>,
    pub unreached: BTreeMap<RegionId, Unreached>,
    pub refusals: Refusals,
}

impl Cache {
    pub(super) fn record_failure(&mut self, region: RegionId, node: NodeId, err: &Error) {
        match err {
            Error::NotLeader { .. } => drop(self.unreached.remove(&region)),
            _ => {
                let unreached = self.unreached.entry(region).or_default();
                unreached.attempts += 1;
                unreached.nodes.insert(node);
            }
        }
    }

    pub(super) fn record_answer(&mut self, region: RegionId, leader: NodeId) {
        self.leaders.insert(region, leader);
        self.silent.remove(&leader);
        self.unreached.remove(&region);
        self.refusals.forget(region);
    }

    /// The nodes to ask for a region: the `given` ones, or the newer placement from meta. Nodes that have failed to
    /// answer come last.
    pub(super) fn nodes(&self, region: RegionId, given: &[NodeId]) -> Vec<NodeId> {
        let moved = self.moved.get(&region).filter(|(old, _)| old == given);
        let mut nodes = moved.map_or(given, |(_, new)| new).to_vec();
        nodes.sort_by_key(|node| self.silent.get(node));
        nodes
    }

    /// Records that `node` did not answer, and forgets it as a leader. It has most likely lost its leaderships, or
    /// cannot be reached to confirm them.
    pub(super) fn was_silent(&mut self, node: NodeId) {
        self.leaders.retain(|_, leader| *leader != node);
        self.silent.insert(node, Instant::now());
    }
}
