//! What the cluster owes each region, given its nodes, links and disks. Pure.
//!
//! A region is *owed* the progress that a correct engine can make beside the current faults. The endings check it.
//!
//! | Demand | Is owed when | Is met when |
//! |---|---|---|
//! | serves | A majority of intact replicas is on usable nodes that reach each other, and meta or most nodes. | A leader confirms its majority, and each node of the core has opened its store. |
//! | works | That majority is in the core, and has room. | Writes, fills and DDL advance. |
//! | heals | It has a majority in the core or on full disks, and a node of the core has room for each replica that is gone, behind or unreadable. | It has its number of replicas on nodes that answer. Each is intact and readable, and keeps up with steady writes. |
//! | rests | It serves, or would without its damage. | A window of time passes without an election, a transfer, a snapshot, a new replica or a repeated repair. |
//!
//! A node is *usable* if it runs, no call of its disk keeps failing or hanging, and an fsync is well within the timeouts
//! of elections and requests. A node that has lost its log cannot rejoin while one of its regions has no majority, so it
//! is not usable until then. A link is usable if it loses few packets, is not very narrow, and carries a vote in time.
//!
//! The *core* is one set of usable nodes that all reach each other, with a majority of meta. Work between regions needs
//! it. A current replica on a full disk still votes, so it counts for the majority that a repair needs.
//!
//! Each demand has a bound, which follows from the engine's timeouts and the time of a commit on these disks and links.
//! A fill's bound starts again whenever its position advances. Healing also gets the time to declare a node dead and to
//! copy the data. Under `--allow slow`, each bound gets [overtime](super::bounds).
//!
//! The window of rest covers the engine's timers that start work, except the slowest ones. Lossy links allow a few
//! elections in it, in proportion to the loss. Any other event may repeat at the pace of a retry. During the window, a
//! client reads from each leader that has a sick disk or latent damage.
//!
//! The [`World`] has what the simulator did to the cluster, and where the catalog puts the replicas. It has nothing of
//! the engine's opinion on a node. An *excuse* frees one region from a demand that is impossible or not promised.
//!
//! Not here: the waits and the probes (`run::ending::judge`), and the harm that is never allowed (`harm`).

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::types::{NodeId, RegionId};

use crate::outcome::account::Skip;

/// A procedure or the copy of a small replica takes at most this many commits, one after the other.
const COMMITS_OF_A_COPY: u32 = 100;

/// A link that loses more is not usable.
pub(crate) const MILD_LOSS: f64 = 0.05;

/// A lost packet arrives up to this much later.
const RETRANSMISSION: Duration = Duration::from_secs(1);

/// A longer `node_dead_ms` is not waited for.
const DEAD_AFTER_MAX: Duration = Duration::from_secs(300);

/// The window of rest covers two periods of each timer of up to so many heartbeats: beside a fault, and without one.
const PERIOD_BEATS_MAX: [u32; 2] = [150, 30];

#[derive(Clone, Debug)]
pub(crate) struct World {
    /// The members of the cluster.
    pub nodes: BTreeMap<NodeId, Machine>,
    /// By both ends, the lower one first. A link that is cut in either direction is absent.
    pub links: BTreeMap<(NodeId, NodeId), Link>,
    pub regions: BTreeMap<RegionId, Group>,
    pub timers: Timeouts,
    /// The size of the largest log of a node.
    pub log_bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fitness {
    Works,
    /// Its disk refuses new rows, and still stores votes and small entries.
    Full,
    /// It responds, but some calls of its disk fail or hang, or it cannot have a store yet.
    Impaired,
    /// It is down or paused, or its whole disk hangs.
    Silent,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Machine {
    pub health: Fitness,
    pub fsync: Duration,
    /// The time to apply an entry.
    pub apply: Duration,
    /// The free bytes beyond its reserve and a margin.
    pub room: u64,
    /// An operator is removing it.
    pub is_leaving: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Link {
    pub round_trip: Duration,
    pub loss: f64,
    pub bytes_per_second: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct Group {
    pub replicas: BTreeMap<NodeId, Replica>,
    /// The other sets of voters whose majority counts, during a change of the members.
    pub other_voters: Vec<BTreeSet<NodeId>>,
    /// The nodes that have lost their replica of `other_voters`, which the catalog no longer lists.
    pub lost_voters: BTreeSet<NodeId>,
    pub wanted: usize,
    /// The replicas that lack an entry which is overdue, or that fail a read.
    pub behind: BTreeSet<NodeId>,
    /// The size of its largest replica.
    pub bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Replica {
    Intact,
    /// A file is damaged, and no read of the simulator has met that.
    Latent,
    /// A read has met its damage, or its files are gone.
    Broken,
    /// An operator has closed it.
    Closed,
}

/// The options of the nodes. Where nodes differ, each has the value that demands the least.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeouts {
    pub heartbeat: Duration,
    pub election_min: Duration,
    pub election_max: Duration,
    /// The shorter one of `election_min_ms` and `rpc_timeout_ms`.
    pub shortest_timeout: Duration,
    /// The sum of `election_max_ms`, `rpc_timeout_ms` and `retry_max_ms`.
    pub attempt: Duration,
    /// None: no node is ever declared dead.
    pub dead_after: Option<Duration>,
    /// The timers at which the cluster starts work by itself.
    pub periods: [Duration; 3],
    /// The shortest of the intervals at which a node may keep repeating cheap work.
    pub retry: Duration,
    pub snapshot_chunk_bytes: u64,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Owed {
    /// The longest time without progress.
    pub bound: Duration,
    /// Empty if meta has no majority.
    pub core: BTreeSet<NodeId>,
    pub regions: BTreeMap<RegionId, Demands>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Demands {
    pub serves: Result<(), Skip>,
    pub works: Result<(), Skip>,
    pub heals: Result<Heals, Skip>,
    pub rests: Result<Rests, Skip>,
}

/// The region must have `goal` replicas that are intact, current and readable, on nodes that answer.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Heals {
    pub has: usize,
    pub goal: usize,
    pub within: Duration,
}

/// A `window` must pass with at most `allowed` elections, and as few transfers, snapshots, repairs and new replicas.
/// A node may have any other event up to `retries` times.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Rests {
    pub window: Duration,
    pub allowed: usize,
    pub retries: usize,
}

/// The bytes that the manual tells a node to keep free.
pub(crate) fn reserve_of(total_bytes: u64) -> u64 {
    (total_bytes / 16).min(256 << 20)
}

/// The longest fsync of a usable node. `timeout` is [`Timeouts::shortest_timeout`].
pub(crate) fn fsync_max(timeout: Duration) -> Duration {
    timeout / 3
}

/// The longest round trip of a usable link. A vote also needs the `fsyncs` of both ends.
pub(crate) fn round_trip_max(timeout: Duration, fsyncs: Duration) -> Duration {
    (timeout / 2).min(timeout.saturating_sub(fsyncs))
}

pub(crate) fn owed(world: &World) -> Owed {
    let core = world.core();
    let bound = 10 * world.timers.attempt + COMMITS_OF_A_COPY * world.commit_time();
    let demands = |group: &Group| {
        let serves = world.serves(group);
        let in_core = serves.and_then(|()| match () {
            () if core.is_empty() => Err(Skip::NoMeta),
            () if !group.has_majority_in(&core) => Err(Skip::NoMeta),
            () => Ok(()),
        });
        let roomy = core.iter().copied().filter(|node| world.nodes[node].room > 0).collect();
        Demands {
            serves,
            works: in_core.and(if group.has_majority_in(&roomy) { Ok(()) } else { Err(Skip::NoRoom) }),
            heals: match world.can_change_members(group, &core) {
                true => world.heals(group, Ok(&core), bound),
                false => serves.and_then(|()| world.heals(group, in_core.map(|()| &core), bound)),
            },
            rests: world
                .serves(&group.with_intact(|replica| replica != Replica::Closed))
                .or(serves)
                .map(|()| world.rests(group)),
        }
    };
    let mut regions = BTreeMap::from_iter(world.regions.iter().map(|(region, group)| (*region, demands(group))));

    // Two replicas of meta need both nodes. So a lone one grows only if it can get to three.
    let is_lone = world.regions.get(&RegionId::META).is_some_and(|meta| meta.replicas.len() == 1 && meta.wanted > 2);
    if let Some(meta) = regions.get_mut(&RegionId::META).filter(|_| is_lone) {
        meta.heals = meta.heals.and_then(|heals| if heals.goal == 2 { Err(Skip::NoFreeNode) } else { Ok(heals) });
    }
    Owed { bound, core, regions }
}

impl Timeouts {
    /// A replica that keeps up has each entry within this time. It is twice the grace period of the manual.
    pub(crate) fn lag_max(&self) -> Duration {
        (6 * self.attempt).min(self.dead_after.unwrap_or(Duration::MAX))
    }
}

impl World {
    /// These `nodes` have lost their logs. Each is impaired while one of its regions has no majority, because it cannot
    /// rejoin until then.
    pub(crate) fn note_rejoining(&mut self, nodes: &BTreeSet<NodeId>) {
        let blocks = |node: &NodeId, group: &Group| group.replicas.contains_key(node) && self.serves(group).is_err();
        let waiting = Vec::from_iter(nodes.iter().filter(|node| self.regions.values().any(|it| blocks(node, it))));
        for (_, machine) in self.nodes.iter_mut().filter(|(node, _)| waiting.contains(node)) {
            if machine.health != Fitness::Silent {
                machine.health = Fitness::Impaired;
            }
        }
    }

    /// The regions whose intact replicas are no majority. A closed replica can vote again.
    pub(crate) fn without_majority(&self) -> Vec<RegionId> {
        let is_there = |node: &NodeId| self.nodes[node].health != Fitness::Silent;
        let nodes = self.nodes.keys().copied().filter(is_there).collect();
        let is_lost = |group: &Group| !group.with_intact(|replica| replica == Replica::Closed).has_majority_in(&nodes);
        self.regions.iter().filter(|(_, group)| is_lost(group)).map(|(region, _)| *region).collect()
    }

    pub(crate) fn has_closed_replicas(&self) -> bool {
        self.regions.values().flat_map(|group| group.replicas.values()).any(|replica| *replica == Replica::Closed)
    }

    /// The statement that opens a replica needs meta.
    pub(crate) fn can_open_replicas(&self) -> bool {
        self.has_closed_replicas() && !self.without_majority().contains(&RegionId::META)
    }

    /// Whether a region lacks the room for its writes, or for its replicas on the nodes that stay.
    pub(crate) fn lacks_room(&self) -> bool {
        let staying = Vec::from_iter(self.nodes.iter().filter(|(_, machine)| !machine.is_leaving));
        self.regions.values().any(|group| {
            let is_fit =
                |node: &NodeId| group.replicas.get(node) == Some(&Replica::Intact) && !group.behind.contains(node);
            let places = staying.iter().filter(|(node, _)| is_fit(node) || self.has_room(**node)).count();
            let is_full = |node: &&NodeId| self.nodes.get(*node).is_some_and(|machine| machine.room == 0);
            places < group.wanted.min(staying.len())
                || 2 * group.replicas.keys().filter(is_full).count() >= group.replicas.len()
        })
    }

    /// Whether a replica of the region is behind on a node that answers and is not in the `core`.
    pub(crate) fn has_sick_laggard(&self, region: RegionId, core: &BTreeSet<NodeId>) -> bool {
        self.regions[&region].behind.iter().any(|node| !core.contains(node) && !self.is_silent(*node, core))
    }

    /// Whether a replica of the region is on a disk whose fsyncs may add up to more than the allowed lag.
    pub(crate) fn has_slow_disk(&self, region: RegionId) -> bool {
        let mut machines = self.regions[&region].replicas.keys().filter_map(|node| self.nodes.get(node));
        machines.any(|machine| machine.health != Fitness::Silent && 2 * machine.fsync > self.timers.lag_max())
    }

    /// All regions may want the same node, and a copy has its log and its files at once.
    fn has_room(&self, node: NodeId) -> bool {
        let all_bytes = self.all_bytes();
        self.nodes[&node].room > all_bytes + all_bytes.min(all_bytes / 8 + self.log_bytes)
    }

    fn all_bytes(&self) -> u64 {
        self.regions.values().map(|group| group.bytes).sum()
    }

    /// Whether the region has an intact replica in the core, and a majority with its current replicas on full disks.
    fn can_change_members(&self, group: &Group, core: &BTreeSet<NodeId>) -> bool {
        let votes = |(node, machine): &(&NodeId, &Machine)| {
            let is_fast = machine.fsync <= fsync_max(self.timers.shortest_timeout);
            machine.health == Fitness::Full
                && is_fast
                && !group.behind.contains(*node)
                && core.iter().all(|other| self.has_usable_link(**node, *other))
        };
        let voters = self.nodes.iter().filter(votes).map(|(node, _)| *node).chain(core.iter().copied()).collect();
        group.has_majority_in(&voters) && core.iter().any(|node| group.replicas.get(node) == Some(&Replica::Intact))
    }

    /// Whether the node works, and stores an entry well within the timeouts.
    pub(crate) fn is_usable(&self, node: NodeId) -> bool {
        let is_fast = |machine: &Machine| machine.fsync <= fsync_max(self.timers.shortest_timeout);
        self.nodes.get(&node).is_some_and(|machine| machine.health == Fitness::Works && is_fast(machine))
    }

    /// Whether no node of `core` gets an answer from the node.
    pub(crate) fn is_silent(&self, node: NodeId, core: &BTreeSet<NodeId>) -> bool {
        let is_cut_off = !core.contains(&node) && core.iter().all(|other| self.link(node, *other).is_none());
        is_cut_off || self.nodes.get(&node).is_none_or(|machine| machine.health == Fitness::Silent)
    }

    /// Whether every node is usable, and reaches every other.
    pub(crate) fn is_sound(&self) -> bool {
        let joins_all = |node: &NodeId| self.nodes.keys().all(|other| self.connects(*node, *other));
        self.nodes.keys().all(joins_all)
    }

    fn link(&self, a: NodeId, b: NodeId) -> Option<&Link> {
        self.links.get(&(a.min(b), a.max(b)))
    }

    /// Whether both nodes are usable, and one can get the other's vote before it gives up.
    fn connects(&self, a: NodeId, b: NodeId) -> bool {
        self.is_usable(a) && self.is_usable(b) && (a == b || self.has_usable_link(a, b))
    }

    fn has_usable_link(&self, a: NodeId, b: NodeId) -> bool {
        let timeout = self.timers.shortest_timeout;
        let is_usable = |link: &Link| {
            let fsyncs = self.nodes[&a].fsync + self.nodes[&b].fsync;
            let is_wide = link.bytes_per_second >= 100_000;
            link.loss <= MILD_LOSS && is_wide && link.round_trip <= round_trip_max(timeout, fsyncs)
        };
        self.link(a, b).is_some_and(is_usable)
    }

    /// For each usable node, a largest set with it whose nodes all reach each other. A greedy choice is enough: a set
    /// that it misses only costs a demand.
    fn cliques(&self) -> impl Iterator<Item = BTreeSet<NodeId>> {
        let usable = Vec::from_iter(self.nodes.keys().copied().filter(|node| self.is_usable(*node)));
        (0..usable.len()).map(move |first| {
            let mut clique = BTreeSet::new();
            for node in usable[first..].iter().chain(&usable[..first]) {
                if clique.iter().all(|other| self.connects(*node, *other)) {
                    clique.insert(*node);
                }
            }
            clique
        })
    }

    /// The clique with a majority of meta that has a majority of the most regions.
    fn core(&self) -> BTreeSet<NodeId> {
        let has_meta = |clique: &_| self.regions.get(&RegionId::META).is_some_and(|meta| meta.has_majority_in(clique));
        let served = |clique: &_| self.regions.values().filter(|group| group.has_majority_in(clique)).count();
        self.cliques().filter(has_meta).max_by_key(|clique| (served(clique), clique.len())).unwrap_or_default()
    }

    /// The longest time of a commit between usable nodes, with its expected retransmissions.
    fn commit_time(&self) -> Duration {
        let usable = self.nodes.iter().filter(|(node, _)| self.is_usable(**node));
        let work = usable.map(|(_, machine)| 2 * machine.fsync + machine.apply).max().unwrap_or_default();
        let links = self.links.iter().filter(|((a, b), _)| self.connects(*a, *b));
        let round_trip = links.map(|(_, link)| link.round_trip + RETRANSMISSION.mul_f64(2.0 * link.loss)).max();
        round_trip.unwrap_or_default() + work
    }

    fn serves(&self, group: &Group) -> Result<(), Skip> {
        let mut able = self.cliques().filter(|clique| group.has_majority_in(clique)).peekable();
        if able.peek().is_some() {
            let has_meta =
                |clique: &_| self.regions.get(&RegionId::META).is_some_and(|meta| meta.has_majority_in(clique));
            let has_leases = able.any(|clique| self.hears_most_nodes(&clique) || has_meta(&clique));
            return if has_leases { Ok(()) } else { Err(Skip::NoMeta) };
        }
        let undamaged = group.replicas.values().filter(|one| matches!(one, Replica::Intact | Replica::Closed)).count();
        Err(if 2 * undamaged > group.replicas.len() { Skip::ReliesOnSickNode } else { Skip::BeyondRepair })
    }

    /// A node needs no disk to vouch for a lease.
    fn hears_most_nodes(&self, clique: &BTreeSet<NodeId>) -> bool {
        let vouches = |(node, machine): &(&NodeId, &Machine)| {
            machine.health != Fitness::Silent
                && clique.iter().all(|other| other == *node || self.has_usable_link(**node, *other))
        };
        2 * self.nodes.iter().filter(vouches).count() > self.nodes.len()
    }

    /// `core` is an error if the region has no majority there.
    fn heals(&self, group: &Group, core: Result<&BTreeSet<NodeId>, Skip>, bound: Duration) -> Result<Heals, Skip> {
        let is_sound = |(node, replica): &(&NodeId, &Replica)| {
            **replica == Replica::Intact
                && !group.behind.contains(*node)
                && self.nodes.get(*node).is_some_and(|machine| machine.health != Fitness::Silent)
                && !core.is_ok_and(|core| self.is_silent(**node, core))
        };
        let has = group.replicas.iter().filter(is_sound).count();
        if has >= group.wanted {
            return Ok(Heals { has, goal: group.wanted, within: bound });
        }
        let core = core?;

        // A change of the members needs a majority that can store it.
        let is_stuck = |node: &NodeId| group.behind.contains(node) && !self.has_room(*node);
        let can_store = |node: &NodeId| !self.is_silent(*node, core) && !is_stuck(node);
        if !group.has_majority_in(&self.nodes.keys().copied().filter(can_store).collect()) {
            return Err(Skip::NoRoom);
        }

        // A replica that cannot heal on its node is given up like a dead one.
        let (mut kept, mut is_dead) = (Vec::new(), false);
        for (node, replica) in group.replicas.iter().filter(|one| !is_sound(one)) {
            match replica {
                _ if self.is_silent(*node, core) => is_dead = true,
                Replica::Closed => kept.push(Skip::Closed),
                Replica::Latent => kept.push(Skip::LatentDamage),
                Replica::Broken | Replica::Intact => is_dead |= !core.contains(node) || !self.has_room(*node),
            }
        }
        let missing = group.wanted.saturating_sub(has + kept.len());
        if missing == 0 {
            return Err(kept[0]);
        }

        let is_free = |node: &&NodeId| match group.replicas.get(*node) {
            None | Some(Replica::Broken) => true,
            Some(replica) => *replica == Replica::Intact && group.behind.contains(*node),
        };
        let free = Vec::from_iter(core.iter().filter(is_free).filter(|node| !self.nodes[*node].is_leaving));
        let roomy = free.iter().filter(|node| self.has_room(***node)).count();
        if roomy == 0 {
            return Err(if free.is_empty() { Skip::NoFreeNode } else { Skip::NoRoom });
        }

        let detection = match self.timers.dead_after {
            _ if !is_dead => Duration::ZERO,
            Some(after) if after <= DEAD_AFTER_MAX => after + after / 4,
            _ => return Err(Skip::RepairIsLate),
        };
        let all_bytes = self.all_bytes();
        let chunks = u32::try_from(all_bytes / self.timers.snapshot_chunk_bytes.min(100_000)).unwrap_or(u32::MAX);
        let copy = self.commit_time().saturating_mul(chunks) + Duration::from_secs(all_bytes / 100_000);
        Ok(Heals { has, goal: has + missing.min(roomy), within: detection + 2 * bound + copy })
    }

    fn rests(&self, group: &Group) -> Rests {
        let Timeouts { heartbeat, election_min, election_max, periods, retry, .. } = self.timers;
        // Only unevenness gives a leader a reason to move, and it may take several election timeouts to act on it.
        let is_even = self.is_sound() && 10 * self.commit_time() < self.timers.shortest_timeout;
        let longest = heartbeat * PERIOD_BEATS_MAX[usize::from(self.is_sound())];
        let slowest = periods.into_iter().filter(|period| *period <= longest).max().unwrap_or_default();
        let window = (election_max * if is_even { 3 } else { 15 }).max(2 * slowest);

        // A follower starts an election if a retransmission delays a heartbeat beyond its timeout.
        let is_own = |(a, b): &(NodeId, NodeId)| group.replicas.contains_key(a) && group.replicas.contains_key(b);
        let loss: f64 = self.links.iter().filter(|(ends, _)| is_own(ends)).map(|(_, link)| link.loss).sum();
        let excess = (RETRANSMISSION + heartbeat + self.commit_time()).saturating_sub(election_min);
        let is_late = excess.div_duration_f64(election_max).min(1.0).powi(2);
        let expected = loss * is_late * window.div_duration_f64(heartbeat);

        // The regions of a node may each retry a request to this one.
        let attempts = window.div_duration_f64(retry.max(Duration::from_millis(1))).ceil() as usize;
        Rests { window, allowed: expected.ceil() as usize, retries: 2 * attempts * self.regions.len() }
    }
}

impl Group {
    /// The group as it would be if these replicas were intact.
    fn with_intact(&self, is_chosen: impl Fn(Replica) -> bool) -> Group {
        let mut group = self.clone();
        for replica in group.replicas.values_mut().filter(|replica| is_chosen(**replica)) {
            *replica = Replica::Intact;
        }
        group
    }

    /// Whether `nodes` have an intact majority of each set of voters.
    pub(crate) fn has_majority_in(&self, nodes: &BTreeSet<NodeId>) -> bool {
        let votes = |node: &&NodeId| {
            nodes.contains(*node) && self.replicas.get(*node).is_none_or(|replica| *replica == Replica::Intact)
        };
        let is_majority =
            |voters: &BTreeSet<NodeId>| 2 * voters.difference(&self.lost_voters).filter(votes).count() > voters.len();
        2 * self.replicas.keys().filter(votes).count() > self.replicas.len()
            && self.other_voters.iter().all(is_majority)
    }
}
