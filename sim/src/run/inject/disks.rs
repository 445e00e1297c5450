//! Faults of disks, and the limits that keep the damage of a storm repairable.
//!
//! A storm damages SSTs, which a peer can supply, and manifests, whose replica can be rebuilt. It never damages the bytes of
//! a log or of meta. It hits a replica only while all its peers are intact. It wipes a log or a disk only if that holds for
//! each region on it, and meta has a majority elsewhere.
//!
//! The disks themselves tell what is intact. A damaged file counts until it is removed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use engine::types::{NodeId, RegionId, ReplicaId};

use super::super::hub::It;
use super::hooks::Aim;
use super::{Injector, replica_of};
use crate::disk::{Class, Effect, Failure, Guard, Moment, Op, Rule};
use crate::scenario::fault::{DiskEffect, DiskFault, DiskOp, FileClass};

/// What a fault may destroy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    /// Whatever the scenario names.
    Everything,
    /// Anything but the end of a log, where damage looks like a torn write.
    Detectable,
    /// What replicas can repair.
    Repairable,
}

impl Injector {
    pub(super) fn fail_disk(&self, reach: Reach, name: &str, label: &str, fault: &DiskFault, it: It) -> bool {
        let nodes = self.nodes(name, &fault.node, it);
        let class = match fault.files {
            FileClass::Any => None,
            FileClass::Log => Some(Class::Log),
            FileClass::Manifest => Some(Class::Manifest),
            FileClass::Sst => Some(Class::Sst),
        };
        let ops: &[Op] = match fault.op {
            // Opening a file, listing a folder and reading a length are slow too.
            DiskOp::Any if matches!(fault.effect, DiskEffect::Slow | DiskEffect::Stall) => &Op::ALL,
            DiskOp::Any => {
                &[Op::Read, Op::Write, Op::SetLen, Op::Sync, Op::SyncDir, Op::Create, Op::Rename, Op::Remove]
            }
            DiskOp::Read => &[Op::Read],
            // Creating a file writes no bytes that could be misdirected.
            DiskOp::Write if fault.effect == DiskEffect::Misdirect => &[Op::Write],
            DiskOp::Write => &[Op::Write, Op::Create],
            DiskOp::Fsync => &[Op::Sync, Op::SyncDir],
            DiskOp::Rename => &[Op::Rename],
            DiskOp::Truncate => &[Op::SetLen],
            DiskOp::Remove => &[Op::Remove],
        };
        let effect = match fault.effect {
            DiskEffect::Eio => Effect::Fail(Failure::Io),
            DiskEffect::Full => Effect::Fail(Failure::Full),
            DiskEffect::Slow => {
                Effect::Stall(Some(fault.delay.map_or(Duration::from_millis(100), |delay| delay.duration())))
            }
            DiskEffect::Stall => Effect::Stall(None),
            DiskEffect::Rot => Effect::Rot,
            DiskEffect::BadSector => Effect::BadSector,
            DiskEffect::Misdirect => Effect::Misdirect,
            DiskEffect::Lie => Effect::Lie,
            DiskEffect::PowerLossBefore
            | DiskEffect::PowerLossAfter
            | DiskEffect::CrashBefore
            | DiskEffect::CrashAfter => {
                let before = matches!(fault.effect, DiskEffect::PowerLossBefore | DiskEffect::CrashBefore);
                let moment = if before { Moment::Before } else { Moment::After };
                let power = fault.properties().cuts_power();
                for node in &nodes {
                    let (label, injection, nth) = (label.to_string(), self.current, fault.nth);
                    self.aim(*node, Aim { label, injection, moment, power, class, ops, nth, met: 0 });
                }
                return !nodes.is_empty();
            }
        };
        let times = fault.times.unwrap_or(u64::MAX - fault.nth);
        for node in &nodes {
            let disk = self.cluster.disk(*node).clone();
            let mut guard = self.guard(reach, *node).filter(|_| effect.is_damage());
            let mut rule = Rule { class, ops: ops.to_vec(), nth: fault.nth, times, effect };
            if guard.is_none() && (fault.effect, fault.files) == (DiskEffect::Misdirect, FileClass::Sst) {
                rule.class = None;
                guard = Some(Arc::new(becomes_an_sst));
            }
            let armed = match guard {
                None => disk.arm(rule),
                Some(guard) => disk.arm_guarded(rule, guard),
            };
            let counter = disk.clone();
            self.gauge(label, move || counter.fired(armed));
            if let Some(lasts) = fault.lasts {
                let injector = self.clone();
                madsim::task::spawn(async move {
                    madsim::time::sleep(lasts.duration()).await;
                    // An idle disk has not felt the fault yet, so the fault stays until it has.
                    while disk.fired(armed) == 0 && !injector.shared().calm {
                        madsim::time::sleep(Duration::from_millis(100)).await;
                    }
                    disk.disarm(armed);
                    match effect {
                        Effect::Stall(_) => disk.lift(),
                        Effect::BadSector => disk.mend_sectors(),
                        _ => {}
                    }
                });
            }
        }
        !nodes.is_empty()
    }

    /// The filter for the files that may be damaged on the node's disk. `None` allows all.
    pub(super) fn guard(&self, reach: Reach, node: NodeId) -> Option<Guard> {
        let injector = self.clone();
        match reach {
            Reach::Everything => None,
            Reach::Detectable => Some(Arc::new(move |path| !injector.is_end_of_log(node, path))),
            Reach::Repairable => Some(Arc::new(move |path| injector.can_spare(node, path))),
        }
    }

    /// Whether it is the log's active segment.
    fn is_end_of_log(&self, node: NodeId, path: &str) -> bool {
        let files = self.cluster.disk(node).files();
        let segments = files.iter().filter(|file| Class::of(&file.path) == Class::Log);
        segments.map(|file| file.path.as_str()).max() == Some(path)
    }

    /// Whether the file belongs to a region whose other replicas are all intact.
    fn can_spare(&self, node: NodeId, path: &str) -> bool {
        let region = replica_of(path).and_then(|replica| self.hub.state().region_of(replica));
        region.is_some_and(|region| match Class::of(path) {
            Class::Sst => self.is_whole_elsewhere(region, node),
            Class::Manifest => self.can_replace(region, node),
            Class::Log | Class::Other => false,
        })
    }

    /// Whether the peers can rebuild the replica on `node`: they are intact, and a majority.
    pub(super) fn can_replace(&self, region: RegionId, node: NodeId) -> bool {
        let replicas = self.hub.state().relations().fewest_replicas(region);
        replicas > 2 && self.is_whole_elsewhere(region, node)
    }

    /// Whether every replica of the region but the one on `node` has all its files, as they were written.
    fn is_whole_elsewhere(&self, region: RegionId, node: NodeId) -> bool {
        let mut others = self.hub.state().replicas_of(region);
        others.retain(|(place, _)| *place != node);
        region != RegionId::META && !others.is_empty() && others.iter().all(|replica| self.is_whole(replica))
    }

    /// Whether the replica is an intact copy, and is not about to go.
    pub(in crate::run) fn is_whole(&self, (node, replica): &(NodeId, ReplicaId)) -> bool {
        !self.is_doomed(*node, *replica) && self.hub.state().truth().stored(*node, *replica).is_a_copy()
    }

    /// Whether a wipe has chosen the replica, or meta replaces it.
    pub(super) fn is_doomed(&self, node: NodeId, replica: ReplicaId) -> bool {
        let is_wiped = self.shared().wiped.get(&node).is_some_and(|wiped| wiped.contains(&replica));
        let is_wiping = self.shared().wiping.contains(&node);
        is_wiped || is_wiping || self.hub.state().is_lost(node, replica)
    }

    /// Whether the cluster can do without the disk: meta has a majority elsewhere, and all else that is on it can be replaced.
    pub(super) fn can_lose(&self, node: NodeId) -> bool {
        let (regions, meta, changes) = {
            let state = self.hub.state();
            (state.regions_on(node), state.replicas_of(RegionId::META), state.unfinished(&BTreeSet::new()).is_some())
        };
        let left = meta.iter().filter(|replica| replica.0 != node && self.is_whole(replica)).count();
        // A replica that is being created or moved is not complete yet.
        let mut tables = regions.into_iter().filter(|region| *region != RegionId::META);
        2 * left > meta.len() && !changes && tables.all(|region| self.can_replace(region, node))
    }
}

/// The files of a snapshot get their final names after their last write.
fn becomes_an_sst(path: &str) -> bool {
    Class::of(path) == Class::Sst || path.split('/').nth(2).is_some_and(|folder| folder.starts_with("incoming-"))
}
