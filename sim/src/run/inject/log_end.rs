//! The fault `lose_log_end`: a power loss that also cuts acknowledged entries off the node's log.
//!
//! Raft cannot survive every such loss, so each cut is first tried on a copy of the disk. The node may lose only entries
//! that it holds as a follower. All other replicas, at least two, must have them durably. The logs decide this, not the
//! engine's events.

use std::sync::Arc;

use engine::event::Events;
use engine::log::{Log, ReplicaLog};
use engine::types::{LogId, NodeId, RegionId, ReplicaId};

use super::Injector;
use crate::disk::SimDisk;
use crate::outcome::report::Effect as Did;
use crate::run::hub::It;
use crate::scenario::fault::Death;

/// The bytes that a cut may take. One is drawn, and the smaller ones are tried if it takes too much.
const CUTS: [u64; 7] = [4096, 2048, 1024, 512, 256, 128, 64];

/// The replicas that a cut shortens, each with its new last entry.
type Shortened = Vec<(ReplicaId, LogId)>;

impl Injector {
    pub(super) async fn lose_log_end(&self, name: &str, label: &str, death: &Death, it: It) -> bool {
        let nodes = self.running(name, &death.target, it);
        for node in &nodes {
            self.keep_down(*node, death.restart_after.is_none());
            self.credit(label, 1);
            self.kill(*node, true).await;
            let most = self.draw(name, "log end", &CUTS[..5]).expect("there are cuts");
            self.cut_log(*node, most).await;
        }
        if let Some(after) = death.restart_after {
            self.later(after.duration(), nodes.clone(), Injector::bring_back);
        }
        !nodes.is_empty()
    }

    /// Makes the longest survivable cut of at most `most` bytes. `None`: there is none.
    async fn cut_log(&self, node: NodeId, most: u64) -> Option<()> {
        let disk = self.cluster.disk(node);
        let incarnation = disk.incarnation();
        let segment = disk.files().into_iter().rfind(|file| file.path.starts_with("log/"))?;
        let whole = self.open_log(node, &disk.copy()).await?;
        for bytes in CUTS {
            let Some(len) = segment.len.checked_sub(bytes).filter(|_| bytes <= most) else { continue };
            let trial = disk.copy();
            trial.cut_off(&segment.path, len).ok()?;
            let Some(cut) = self.open_log(node, &trial).await else { continue };
            let Some(shortened) = self.survivable(node, &whole, &cut).await else { continue };
            // Another fault may have started the node meanwhile.
            if shortened.is_empty() || self.cluster.is_up(node) || disk.incarnation() != incarnation {
                return None;
            }
            disk.cut_off(&segment.path, len).ok()?;
            shortened.into_iter().for_each(|(replica, last)| self.hub.log_end_lost(node, replica, last));
            self.count(Did::LogEndsLost, 1);
            return Some(());
        }
        None
    }

    /// What `cut` lacks of `whole`, if a correct engine survives that.
    async fn survivable(&self, node: NodeId, whole: &Arc<Log>, cut: &Arc<Log>) -> Option<Shortened> {
        if whole.replicas() != cut.replicas() {
            return None;
        }
        let mut shortened = Vec::new();
        for replica in whole.replicas() {
            let (whole, cut) = (whole.replica(replica), cut.replica(replica));
            if !is_prefix(&cut, &whole) {
                return None;
            }
            if cut.state().last == whole.state().last {
                continue;
            }
            // The engine promises to recover only a follower's entries. A leader may resume its term after a restart.
            let follows = whole.state().vote.is_some_and(|vote| vote.voted_for != replica);
            let region = self.hub.state().region_of(replica)?;
            if !follows || !self.others_have(region, node, whole.state().last?).await {
                return None;
            }
            shortened.push((replica, cut.state().last?));
        }
        Some(shortened)
    }

    /// Whether at least two replicas of `region` are on other nodes, and the durable log of each reaches `entry`.
    async fn others_have(&self, region: RegionId, node: NodeId, entry: LogId) -> bool {
        let mut others = self.hub.state().replicas_of(region);
        others.retain(|(place, _)| *place != node);
        for (place, replica) in &others {
            let log = self.open_log(*place, &self.cluster.disk(*place).power_failure_image()).await;
            if log.is_none_or(|log| log.replica(*replica).state().last < Some(entry)) {
                return false;
            }
        }
        others.len() >= 2 && (region == RegionId::META || self.can_replace(region, node))
    }

    async fn open_log(&self, node: NodeId, copy: &SimDisk) -> Option<Arc<Log>> {
        let options = self.cluster.options().clone();
        Log::open(copy.mount(), "log", &options, Events::of(node)).await.ok()
    }
}

/// Whether `part` is `whole`, apart from entries at the end.
fn is_prefix(part: &ReplicaLog, whole: &ReplicaLog) -> bool {
    let (state, other) = (part.state(), whole.state());
    let first = state.purged.map_or(0, |purged| purged.index + 1);
    let agree = |index| part.log_id(index) == whole.log_id(index);
    (state.vote, state.purged) == (other.vote, other.purged)
        && state.last.is_none_or(|last| (first..=last.index).all(agree))
}
