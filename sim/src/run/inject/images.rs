//! Checks copies of a disk that lose power just before an fsync, when the most is unsynced. The node goes on.
//!
//! A real power loss tests one moment and costs a recovery. A copy costs a few milliseconds, so a run can test many moments. The
//! moments are drawn by kind, so that a rare kind is tested as often as a common one.

use std::collections::BTreeMap;

use engine::types::{NodeId, ReplicaId};

use super::Injector;
use super::hooks::Deferred;
use crate::disk::{Keep, Moment, Op, SimDisk, Site};
use crate::draw::Draws;
use crate::oracle::images::{self, Promise};
use crate::scenario::durable::{FileKind, Seen};

/// How much likelier a copy is if several names in the folder are unsynced. Only then can they survive out of order.
const SEVERAL_NAMES: f64 = 8.0;

/// The power losses that are tried on such a copy. Those that keep all or none of the names are not checked.
const LOSSES: u64 = 6;

/// What is synced, and how many creations or renames and removals in it are unsynced, up to two of each.
type Kind = (FileKind, Names);
type Names = (u8, u8);

/// Draws the moments of one run.
pub(super) struct Sampler {
    percent: u64,
    draws: Draws,
    unsynced: BTreeMap<(NodeId, String), Names>,
    seen: BTreeMap<Kind, u64>,
    fsyncs: u64,
}

/// A disk as it was before an fsync, and what its node had promised by then.
pub(super) struct DiskCopy {
    node: NodeId,
    disk: SimDisk,
    promises: BTreeMap<ReplicaId, Promise>,
    moment: Drawn,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Drawn {
    /// The number of the fsync in the run.
    fsync: u64,
    has_several_names: bool,
}

impl Sampler {
    /// `percent` is the scenario's `image_percent`.
    pub(super) fn new(percent: u64, seed: u64) -> Sampler {
        Sampler { percent, draws: Draws::new(seed), unsynced: BTreeMap::new(), seen: BTreeMap::new(), fsyncs: 0 }
    }

    /// Follows an operation. The n-th fsync of a kind is drawn with `percent` divided by n.
    fn draw(&mut self, node: NodeId, site: &Site<'_>) -> Option<Drawn> {
        let folder = || (node, site.path.rsplit_once('/').map_or("", |(folder, _)| folder).to_string());
        let count = |names: &mut u8| *names = (*names + 1).min(2);
        let names = match (site.op, site.moment) {
            (Op::Sync, Moment::Before) => (0, 0),
            (Op::SyncDir, Moment::Before) => self.unsynced.remove(&(node, site.path.to_string())).unwrap_or_default(),
            // A temporary file counts when it gets its name.
            (_, Moment::After) if !site.path.ends_with(".tmp") => {
                match site.op {
                    Op::Create | Op::Rename => count(&mut self.unsynced.entry(folder()).or_default().0),
                    Op::Remove => count(&mut self.unsynced.entry(folder()).or_default().1),
                    _ => {}
                }
                return None;
            }
            _ => return None,
        };
        let nth = self.seen.entry((Seen::of(site)?.file, names)).or_default();
        *nth += 1;
        self.fsyncs += 1;
        let has_several_names = names.0 + names.1 > 1;
        let chance = self.percent as f64 / 100.0 / *nth as f64 * if has_several_names { SEVERAL_NAMES } else { 1.0 };
        let is_drawn = self.draws.chance(format_args!("copy/{}", self.fsyncs), chance);
        is_drawn.then_some(Drawn { fsync: self.fsyncs, has_several_names })
    }
}

impl Injector {
    /// Copies the node's disk if this operation is drawn.
    pub(super) fn sample_disk(&self, node: NodeId, site: &Site<'_>) {
        let Some(moment) = self.shared().sampler.as_mut().and_then(|sampler| sampler.draw(node, site)) else { return };
        let (disk, promises) = (self.cluster.disk(node).copy(), self.hub.state().oracles.images.promises(node));
        // The run may be over already.
        let _ = self.deferred.send(Deferred::Check(Box::new(DiskCopy { node, disk, promises, moment })));
    }

    /// Cuts the power of the copy, and checks what is left.
    pub(super) async fn check_copy(self, DiskCopy { node, disk, promises, moment }: DiskCopy) {
        let (names, options) = (disk.unsynced().1, self.cluster.options().clone());
        for number in 0..if moment.has_several_names { LOSSES } else { 1 } {
            let image = disk.copy();
            let loss = image.power_loss_named(Keep::Drawn, &format!("copy/{}/{number}", moment.fsync));
            if number > 0 && [0, names].contains(&loss.entries) {
                continue;
            }
            let checked = images::inspect(node, image.mount(), &image.rotten(), &options, &promises).await;
            if !self.hub.check(|state| state.oracles.images.conclude(checked)) {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::Class;

    fn draw(sampler: &mut Sampler, op: Op, path: &str) -> Option<Drawn> {
        let site = |moment| Site { node: 1, class: Class::of(path), op, nth: 1, path, moment };
        let before = sampler.draw(NodeId(1), &site(Moment::Before));
        assert_eq!(sampler.draw(NodeId(1), &site(Moment::After)), None);
        before
    }

    #[test]
    fn a_rare_moment_is_drawn_after_many_common_ones() {
        let mut sampler = Sampler::new(20, 1);
        let common = (0..500).filter_map(|_| {
            draw(&mut sampler, Op::Remove, "log/1.seg");
            draw(&mut sampler, Op::SyncDir, "log")
        });
        assert!(common.count() < 10);
        for path in ["log/2.seg", "log/3.seg"] {
            assert_eq!(draw(&mut sampler, Op::Remove, path), None);
        }
        assert_eq!(draw(&mut sampler, Op::SyncDir, "log"), Some(Drawn { fsync: 501, has_several_names: true }));
    }
}
