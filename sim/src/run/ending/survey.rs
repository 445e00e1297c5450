//! Collects what the simulator knows of nodes, links, disks and replicas, for [`owed`](crate::oracle::owed).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::catalog::RegionDef;
use engine::options::Options;
use engine::protocol::cluster::NodeState;
use engine::types::{LogId, NodeId, RegionId, ReplicaId};

use super::Finale;
use crate::disk::{Effect, FileInfo, Op, Rule};
use crate::oracle::owed::{Fitness, Group, Link, Machine, Replica, Timeouts, World};
use crate::run::space::Space;

/// A rule that may hit more operations than this does not end by itself.
const FEW_OPERATIONS: u64 = 1_000;

impl Finale {
    pub(super) fn survey(&self) -> World {
        let members = self.cluster.members();
        let files = BTreeMap::from_iter(members.iter().map(|node| (*node, self.cluster.disk(*node).files())));
        let pairs = members.iter().flat_map(|a| members.iter().filter(move |b| a < *b).map(move |b| (*a, *b)));
        let defs = Vec::from_iter(self.hub.state().meta.regions().cloned());
        let mut world = World {
            nodes: members.iter().map(|node| (*node, self.machine(*node))).collect(),
            links: pairs.filter_map(|(a, b)| Some(((a, b), self.link(a, b)?))).collect(),
            regions: defs.iter().map(|def| (def.id, self.group(def, &files))).collect(),
            timers: self.timers(&members),
            log_bytes: files.values().map(|files| bytes_in(files, "log/")).max().unwrap_or(0),
        };
        let rejoining = members.iter().copied().filter(|node| self.must_rejoin(*node, &files[node]));
        world.note_rejoining(&rejoining.collect());
        world
    }

    /// Whether a fault has erased or corrupted the node's log, and the node has not got past opening it.
    fn must_rejoin(&self, node: NodeId, files: &[FileInfo]) -> bool {
        let state = self.hub.state();
        let is_log = |path: &String| path.starts_with("log/");
        let is_erased = state.model.replicas.was_wiped_in_part(node) && !files.iter().any(|file| is_log(&file.path));
        state.model.replicas.is_opening(node) && (is_erased || state.truth().disk(node).corrupted.iter().any(is_log))
    }

    /// The newest entry that a replica of each region has applied.
    pub(super) fn newest_entries(&self) -> BTreeMap<RegionId, LogId> {
        let state = self.hub.state();
        let newest = |def: &RegionDef| def.replicas.keys().filter_map(|id| state.model.replicas.get(*id).applied).max();
        state.meta.regions().filter_map(|def| Some((def.id, newest(def)?))).collect()
    }

    fn machine(&self, node: NodeId) -> Machine {
        let disk = self.cluster.disk(node);
        let (mut health, mut fsync) = (Fitness::Works, disk.options().sync_max);
        for rule in disk.armed() {
            match rule.effect {
                Effect::Stall(None) if hits_everything(&rule) => health = Fitness::Silent,
                _ if health == Fitness::Silent => {}
                Effect::Stall(None) => health = Fitness::Impaired,
                _ if rule.times <= FEW_OPERATIONS => {}
                Effect::Stall(Some(delay)) if rule.ops == [Op::Sync, Op::SyncDir] => fsync += delay,
                _ => health = Fitness::Impaired,
            }
        }

        // A follower may use up its reserve for the writes of clients, and for nothing else.
        let Space { free, reserve, room } = Space::of(disk);
        let is_exhausted = free < reserve / 2 && !self.hub.state().record.is_filled_by_copies(node, reserve);
        if is_exhausted && health == Fitness::Works {
            health = if free >= reserve / 4 { Fitness::Full } else { Fitness::Impaired };
        }

        // A process that stops by itself is started again. Only damage excuses it.
        let stop = self.cluster.stopped().into_iter().find(|(stopped, _)| *stopped == node);
        let may_start = stop.is_some_and(|(_, stop)| !matches!(stop.0, engine::Error::Damaged { .. }));
        if self.cluster.is_paused(node) || !self.cluster.is_up(node) && !may_start {
            health = Fitness::Silent;
        } else if self.cluster.is_joining(node) && health != Fitness::Silent {
            health = Fitness::Impaired;
        }

        let is_leaving = self.hub.state().meta.node_state(node) != Some(NodeState::Active);
        Machine { health, fsync, apply: self.cluster.environment().apply_time(), room, is_leaving }
    }

    fn link(&self, a: NodeId, b: NodeId) -> Option<Link> {
        let (there, back) = (self.cluster.net().effective_link(a, b)?, self.cluster.net().effective_link(b, a)?);
        Some(Link {
            round_trip: there.latency_max + back.latency_max,
            loss: there.loss.max(back.loss),
            bytes_per_second: there.bytes_per_second.min(back.bytes_per_second),
        })
    }

    fn group(&self, def: &RegionDef, files: &BTreeMap<NodeId, Vec<FileInfo>>) -> Group {
        let size = |(replica, node): (&ReplicaId, &NodeId)| {
            files.get(node).map_or(0, |files| bytes_in(files, &format!("replicas/{}/", replica.0)))
        };
        let replicas = def.replicas.iter().map(|(replica, node)| (*node, self.replica(*node, *replica))).collect();

        let state = self.hub.state();
        let newest = def.replicas.keys().filter_map(|replica| state.model.replicas.get(*replica).voters.as_ref()).max();
        let nodes_of = |voters: &Vec<ReplicaId>| BTreeSet::from_iter(voters.iter().filter_map(|id| state.node_of(*id)));
        let voters = newest.into_iter().flat_map(|(_, sets)| sets).flatten();
        let unlisted =
            voters.filter(|id| !def.replicas.contains_key(id)).filter_map(|id| Some((state.node_of(*id)?, *id)));
        let is_lost = |(node, id): &(NodeId, ReplicaId)| {
            state.is_lost(*node, *id) || self.cluster.is_wiped(*node) || self.cluster.is_joining(*node)
        };
        let goal = self.goals.borrow().get(&def.id).copied();
        let is_behind = |replica: &ReplicaId| {
            let applied = state.model.replicas.get(*replica).applied;
            // A full disk may refuse an entry that then cannot commit, and with it each later change of the members.
            let stored = applied.max(state.model.replicas.get(*replica).voters.as_ref().map(|(entry, _)| *entry));
            let disk = self.cluster.disk(def.replicas[replica]);
            let is_blocked = stored < newest.map(|(entry, _)| *entry) && Space::is_full(disk);
            applied < goal || is_blocked || self.unreadable.borrow().contains(replica)
        };
        Group {
            replicas,
            behind: def.replicas.iter().filter(|(replica, _)| is_behind(replica)).map(|(_, node)| *node).collect(),
            other_voters: newest.into_iter().flat_map(|(_, sets)| sets).map(nodes_of).collect(),
            lost_voters: unlisted.filter(is_lost).map(|(node, _)| node).collect(),
            wanted: state.meta.wanted_replicas(def),
            bytes: def.replicas.iter().map(size).max().unwrap_or(0),
        }
    }

    fn replica(&self, node: NodeId, replica: ReplicaId) -> Replica {
        match (self.state_on_disk(node, replica), self.readings.borrow().get(&replica)) {
            (Replica::Latent, Some((_, found))) => *found,
            (state, _) => state,
        }
    }

    /// Any damage is latent here. Only [a read](super::damage) shows more.
    pub(super) fn state_on_disk(&self, node: NodeId, replica: ReplicaId) -> Replica {
        let has_no_disk = self.cluster.is_wiped(node) || self.cluster.is_joining(node);
        let state = self.hub.state();
        let stored = state.truth().stored(node, replica);
        match () {
            () if has_no_disk || stored.is_wiped || state.is_lost(node, replica) => Replica::Broken,
            () if state.model.replicas.get(replica).is_closed => Replica::Closed,
            () if stored.is_intact() => Replica::Intact,
            () => Replica::Latent,
        }
    }

    /// Whether the node has a file whose bytes a fault has changed.
    pub(super) fn has_corruption(&self, node: NodeId) -> bool {
        !self.hub.state().truth().disk(node).corrupted.is_empty()
    }

    fn timers(&self, members: &[NodeId]) -> Timeouts {
        let mut all = Vec::from_iter(members.iter().map(|node| self.cluster.options_of(*node)));
        all.push(self.cluster.options().clone());
        let least = |of: fn(&Options) -> u64| all.iter().map(of).min().unwrap_or(0);
        let most = |of: fn(&Options) -> u64| Duration::from_millis(all.iter().map(of).max().unwrap_or(0));
        Timeouts {
            heartbeat: most(|it| it.heartbeat_ms),
            election_min: Duration::from_millis(least(|it| it.election_min_ms)),
            election_max: most(|it| it.election_max_ms),
            shortest_timeout: Duration::from_millis(least(|it| it.election_min_ms.min(it.rpc_timeout_ms))),
            attempt: most(|it| it.election_max_ms + it.rpc_timeout_ms + it.retry_max_ms),
            dead_after: (least(|it| it.node_dead_ms) > 0).then(|| most(|it| it.node_dead_ms)),
            periods: [most(|it| it.balance_interval_ms), most(|it| it.node_dead_ms), most(|it| it.scrub_period_ms)],
            retry: Duration::from_millis(least(|it| {
                it.retry_max_ms.min(it.expire_interval_ms).min(it.flush_interval_ms)
            })),
            snapshot_chunk_bytes: least(|it| it.snapshot_chunk_bytes).max(1),
        }
    }
}

fn bytes_in(files: &[FileInfo], folder: &str) -> u64 {
    files.iter().filter(|file| file.path.starts_with(folder)).map(|file| file.len).sum()
}

fn hits_everything(rule: &Rule) -> bool {
    rule.class.is_none() && rule.ops.len() == Op::ALL.len() && rule.nth == 1 && rule.times > FEW_OPERATIONS
}
