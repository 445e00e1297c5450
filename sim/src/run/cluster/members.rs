//! Which machines are members of the cluster: spares, wiped disks, joins and removals.

use std::time::Duration;

use engine::Error;
use engine::error::Invalid;
use engine::server::{Node, NodeConfig, Seams};
use engine::types::NodeId;

use super::Cluster;

/// The timeout of one attempt to join.
const JOINING: Duration = Duration::from_secs(10);

/// What a machine has on its disk.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Store {
    /// A store, from the bootstrap or from a join.
    #[default]
    There,
    /// Nothing: the disk was wiped.
    Lost {
        /// It is going to get another disk.
        returns: bool,
    },
    /// Nothing yet: its node has to join the cluster.
    Joins,
    /// Nothing: the machine is off, and has never been in the cluster.
    Spare,
}

impl Cluster {
    /// The nodes that are neither spare nor removed.
    pub(in crate::run) fn members(&self) -> Vec<NodeId> {
        self.ids()
            .into_iter()
            .filter(|node| !self.is_spare(*node) && !self.0.hub.state().relations().is_removed(*node))
            .collect()
    }

    pub(in crate::run) fn is_spare(&self, node: NodeId) -> bool {
        self.machine(node).state().store == Store::Spare
    }

    pub(in crate::run) fn is_joining(&self, node: NodeId) -> bool {
        self.machine(node).state().store == Store::Joins
    }

    /// The configuration with which `node` founds the cluster. It lacks the spares.
    pub(super) fn founding_config(&self, node: NodeId) -> NodeConfig {
        let mut config = self.config(node);
        config.nodes.retain(|node, _| !self.0.hub.state().spares.contains(node));
        config
    }

    /// Creates the node's store on a new disk, by joining the cluster.
    pub(super) async fn join(&self, node: NodeId, config: &NodeConfig, seams: &Seams, start: u64) {
        let mut backoff = Duration::from_millis(200);
        while self.machine(node).state().store == Store::Joins {
            match Node::join(config, seams, JOINING).await {
                // (It may have joined, and lost power before that was noted here.)
                Ok(()) | Err(Error::Invalid { code: Invalid::Mismatch, .. }) => {
                    let mut state = self.machine(node).state();
                    if state.start == start {
                        state.store = Store::There;
                    }
                }
                // It was removed, and stops for want of a store.
                Err(Error::Invalid { code: Invalid::OutOfRange, .. }) => return,
                // Each attempt writes to meta, so a disk that keeps failing gets a backoff.
                Err(Error::Io { .. }) => {
                    madsim::time::sleep(backoff).await;
                    backoff = (2 * backoff).min(Duration::from_secs(3));
                }
                Err(_) => madsim::time::sleep(Duration::from_millis(200)).await,
            }
        }
    }

    /// Erases the disk of a stopped node. Unless it `returns`, it stops by itself at each start.
    pub fn wipe(&self, node: NodeId, returns: bool) {
        let machine = self.machine(node);
        machine.state().store = Store::Lost { returns };
        machine.disk.wipe();
        self.real().inspect(|real| real.wipe(node));
        self.0.hub.wiped(node);
    }

    /// Starts a wiped node on a new disk, with which it joins again. False: it does not wait for a disk.
    pub(crate) fn replace_disk(&self, node: NodeId) -> bool {
        self.start_joining(node, Store::Lost { returns: true })
    }

    /// Starts a spare machine, which joins the cluster. False: it is no spare.
    pub(in crate::run) fn add(&self, node: NodeId) -> bool {
        self.start_joining(node, Store::Spare)
    }

    fn start_joining(&self, node: NodeId, expected: Store) -> bool {
        let machine = self.machine(node);
        {
            let mut state = machine.state();
            if state.store != expected {
                return false;
            }
            state.store = Store::Joins;
        }
        // A process that was started on the empty disk may hang there. It would never join.
        if self.is_up(node) {
            self.kill(node, false);
        }
        self.boot(node);
        true
    }

    /// Whether the node's store is lost, and it has no other one.
    pub(crate) fn is_wiped(&self, node: NodeId) -> bool {
        matches!(self.machine(node).state().store, Store::Lost { .. })
    }

    /// Whether the node's store is lost for good.
    pub fn is_gone(&self, node: NodeId) -> bool {
        self.machine(node).state().store == Store::Lost { returns: false }
    }
}
