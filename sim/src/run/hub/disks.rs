//! Compares what nodes report and promise with their disks.

use std::collections::BTreeMap;
use std::sync::Arc;

use engine::event::Event;
use engine::net::Net;
use engine::protocol::region::WriteAnswer;
use engine::types::{NodeId, RegionId, ReplicaId};

use super::{Hub, replies};
use crate::disk::SimDisk;
use crate::oracle::promises::{Promise, Promises};
use crate::oracle::{Violation, damage};

/// The disks of the nodes that have started.
#[derive(Default)]
pub(super) struct Disks {
    of: BTreeMap<NodeId, SimDisk>,
    promises: Promises,
}

impl Disks {
    /// Checks an event. Stores that the run did not write may have been damaged before it, so `is_fresh` is false for them.
    pub(super) fn check(&mut self, node: NodeId, event: &Event, is_fresh: bool) -> Result<(), Violation> {
        let Some(disk) = self.of.get(&node) else { return Ok(()) };
        if is_fresh {
            damage::check(node, event, disk)?;
        }
        self.promises.on_event(node, event, disk)
    }

    /// Whether an operation of any disk has failed.
    pub(super) fn have_failed(&self) -> bool {
        self.of.values().any(|disk| !disk.harms().is_empty())
    }
}

impl Hub {
    /// A process starts on `node` with `disk`. It must use the returned network in place of `net`.
    pub fn watch(&self, node: NodeId, disk: &SimDisk, net: Arc<dyn Net>) -> Arc<dyn Net> {
        let disks = &mut self.state().disks;
        disks.of.insert(node, disk.clone());
        disks.promises.on_start(node);
        replies::watched(net, node, self.clone())
    }

    /// A frame with a promise of `replica` leaves `node`.
    pub(super) fn promised(&self, node: NodeId, replica: ReplicaId, promise: Promise) {
        let checked = {
            let Disks { of, promises } = &mut self.state().disks;
            promises.on_frame(node, replica, promise, &of[&node])
        };
        self.fail_on(checked);
    }

    /// A frame that acknowledges a write leaves `node`.
    pub(super) fn write_acknowledged(&self, node: NodeId, region: RegionId, answer: WriteAnswer) {
        let checked = {
            let state = self.state();
            if !state.knows_history {
                return;
            }
            state.statements.check_acknowledgement(node, region, answer)
        };
        self.fail_on(checked);
    }

    /// Ends the run if a check has failed.
    pub(super) fn fail_on(&self, checked: Result<(), Violation>) {
        if let Err(violation) = checked {
            self.fail(violation);
        }
    }
}
