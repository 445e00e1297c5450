//! Reads a damaged replica before an ending demands its repair.
//!
//! A node repairs only the damage that a read has met, and forgets it at a restart. So the ending does not guess what a
//! node knows. It sends the request of `ADMIN CHECKSUM`, which reads all files of a replica past every cache.
//!
//! | the read | the replica counts as |
//! |---|---|
//! | fails at an SST, or the replica cannot open | broken |
//! | succeeds, and a copy of the disk is sound | intact: the changed bytes are in no file that it needs |
//! | succeeds, and the copy is damaged | broken: the node has missed the damage |
//! | ends in another way | latent: it hangs, or the node cannot rewrite its manifest or its log yet |
//!
//! No statement reads the file of a running replica of meta. The [scrub](crate::run::scrub) must repair it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::Error;
use engine::protocol::RegionRequest;
use engine::protocol::region::Moment;
use engine::types::{NodeId, RegionId, ReplicaId};
use futures::future::join_all;

use super::Finale;
use super::judge::Watch;
use crate::disk::Class;
use crate::oracle::images;
use crate::oracle::owed::Replica;
use crate::outcome::account::Skip;
use crate::run::hub::now;
use crate::run::probes;

/// When each damaged replica was last read, and what that has shown.
pub(super) type Readings = BTreeMap<ReplicaId, (Duration, Replica)>;

impl Finale {
    /// Reads the damaged replicas of those `regions` that can heal. Like a client, it retries after each timeout.
    pub(super) async fn read_damaged_replicas(&self, watch: &Watch, regions: &[RegionId]) {
        let timeout = watch.world.timers.attempt;
        let mut reads = Vec::new();
        for region in regions {
            if watch.owed.regions[region].heals.is_err_and(|skip| skip != Skip::LatentDamage) {
                continue;
            }
            let replicas = self.hub.state().replicas_of(*region);
            for (node, replica) in replicas {
                let last = self.readings.borrow().get(&replica).map(|(at, _)| *at);
                let is_due = last.is_none_or(|at| at + timeout < now());
                if is_due && self.state_on_disk(node, replica) == Replica::Latent {
                    reads.push(async move { (replica, self.read_files(node, *region, replica, timeout).await) });
                }
            }
        }

        let found = join_all(reads).await;
        self.readings.borrow_mut().extend(found.into_iter().map(|(replica, state)| (replica, (now(), state))));
    }

    async fn read_files(&self, node: NodeId, region: RegionId, replica: ReplicaId, timeout: Duration) -> Replica {
        // A replica that cannot open has met its damage while it tried to.
        let Some(status) = probes::status(&self.cluster, node, region).await else {
            let has_damaged_files = self.hub.state().truth().stored(node, replica).has_damaged_files;
            return if has_damaged_files && self.has_store(node).await { Replica::Broken } else { Replica::Latent };
        };
        if status.damaged.is_some() {
            return Replica::Broken;
        }
        if region == RegionId::META {
            return Replica::Latent;
        }

        let at = Moment { applied: None, sequence: status.sequence, schema_version: status.schema_version };
        match self.cluster.ask(node, RegionRequest::Checksum { at }.to(region), timeout).await {
            Ok(_) if self.has_sound_image(node, replica).await => Replica::Intact,
            Ok(_) => Replica::Broken,
            Err(Error::Damaged { file, .. }) if Class::of(&file) == Class::Sst => Replica::Broken,
            Err(_) => Replica::Latent,
        }
    }

    /// Whether a copy of the disk has the replica's log and files, with no file excused.
    async fn has_sound_image(&self, node: NodeId, replica: ReplicaId) -> bool {
        let image = self.cluster.disk(node).power_failure_image();
        let mut promises = self.hub.state().oracles.images.promises(node);
        promises.retain(|id, _| *id == replica);
        let options = self.cluster.options().clone();
        images::check(node, image.mount(), &BTreeSet::new(), &options, &promises).await.is_ok()
    }
}
