//! Wipes of a whole disk, a log, or the files of one replica. A storm's wipe waits until the loss is repairable (see `disks`).

use std::time::Duration;

use engine::types::{NodeId, RegionId, ReplicaId};

use super::super::hub::It;
use super::Injector;
use super::disks::Reach;
use crate::outcome::report::Effect as Did;
use crate::scenario::fault::Death;
use crate::scenario::target::Regions;

/// The interval at which a wipe checks whether its loss is repairable.
const POLL: Duration = Duration::from_millis(100);

/// What a store loses.
#[derive(Clone, Copy)]
pub(super) enum Part {
    Log,
    Replica,
}

/// A folder, and the replicas that need it.
type Victim = (String, Vec<ReplicaId>);

impl Injector {
    /// Cuts the power and erases the disk. The node may restart on an empty one.
    pub(super) async fn wipe(&self, reach: Reach, name: &str, label: &str, death: &Death, it: It) -> bool {
        let mut hit = false;
        for node in self.nodes(name, &death.target, it) {
            while reach == Reach::Repairable && !self.can_lose(node) && !self.shared().calm {
                madsim::time::sleep(POLL).await;
            }
            if self.shared().calm || self.cluster.is_wiped(node) || self.cluster.is_spare(node) {
                continue;
            }
            self.shared().wiping.insert(node);
            // Another fault may restart the node at once.
            while self.cluster.is_up(node) {
                self.kill(node, true).await;
            }
            self.cluster.wipe(node, death.restart_after.is_some());
            self.shared().wiping.remove(&node);
            self.did(label, Did::DisksWiped, 1);
            if let Some(after) = death.restart_after {
                self.later(after.duration(), vec![node], |injector, node| {
                    injector.cluster.replace_disk(node);
                });
            }
            hit = true;
        }
        hit
    }

    /// Cuts the power and erases a part of the store.
    pub(super) async fn wipe_part(
        &self,
        part: Part,
        reach: Reach,
        name: &str,
        label: &str,
        death: &Death,
        it: It,
    ) -> bool {
        let mut hit = false;
        for node in self.nodes(name, &death.target, it) {
            let victim = loop {
                let victim = match part {
                    _ if self.shared().calm || self.cluster.is_wiped(node) => break None,
                    Part::Log => self.log_of(node, reach),
                    Part::Replica => self.replica_of(node, reach, name, &death.target.regions(), it),
                };
                if victim.is_some() || reach == Reach::Everything {
                    break victim;
                }
                madsim::time::sleep(POLL).await;
            };
            let Some((folder, replicas)) = victim else { continue };
            self.shared().wiped.entry(node).or_default().extend(&replicas);
            while self.cluster.is_up(node) {
                self.kill(node, true).await;
            }
            replicas.iter().for_each(|replica| self.hub.replica_wiped(node, *replica));
            let did = match part {
                Part::Log => Did::LogsWiped,
                Part::Replica => Did::ReplicasWiped,
            };
            self.did(label, did, u64::from(self.cluster.disk(node).wipe_folder(&folder)));
            self.keep_down(node, death.restart_after.is_none());
            if let Some(after) = death.restart_after {
                self.later(after.duration(), vec![node], Injector::bring_back);
            }
            hit = true;
        }
        hit
    }

    fn log_of(&self, node: NodeId, reach: Reach) -> Option<Victim> {
        let mut replicas: Vec<ReplicaId> = self.hub.state().oracles.images.promises(node).into_keys().collect();
        // A new replica has promised nothing yet, but its node gives it up with the others.
        replicas.extend(self.cluster.disk(node).files().iter().filter_map(|file| super::replica_of(&file.path)));
        replicas.sort();
        replicas.dedup();
        (reach != Reach::Repairable || self.can_lose(node)).then(|| ("log".to_string(), replicas))
    }

    /// Draws a replica of these regions on `node` that has voted. Meta counts only if the scenario names it.
    fn replica_of(&self, node: NodeId, reach: Reach, name: &str, regions: &Regions, it: It) -> Option<Victim> {
        let mut here: Vec<(RegionId, ReplicaId)> = {
            let state = self.hub.state();
            let (named, promises) = (state.regions_in_rule(regions, it), state.oracles.images.promises(node));
            let voters = promises.into_iter().filter(|(_, promise)| promise.has_voted());
            let placed = voters.filter_map(|(replica, _)| Some((state.region_of(replica)?, replica)));
            placed.filter(|(region, _)| named.contains(region)).collect()
        };
        here.retain(|(region, _)| match reach {
            Reach::Repairable => self.can_replace(*region, node),
            Reach::Everything | Reach::Detectable => *region != RegionId::META || *regions != Regions::All,
        });
        let (_, replica) = (!here.is_empty()).then(|| self.draw(name, "wiped", &here))??;
        Some((format!("replicas/{}", replica.0), vec![replica]))
    }
}
