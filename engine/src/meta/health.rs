//! Meta's one view of health: for each node, whether it is usable, since when, and its free space. This is pure.
//!
//! The view outlasts meta's leader in two ways. Every node gets the others' reports from its own beats, so a new leader
//! has them at once. And trouble that lasts is logged as a [`NodeRecord`], so a new leader goes on counting.
//!
//! # Invariants
//!
//! * A healthy cluster logs nothing. An outage logs its start, its end, and each tenth of `node_dead_ms`.
//! * The leader counts time only while a majority of meta's nodes answers it, because otherwise it may be cut off
//!   itself.
//! * A good moment does not clear the count toward `node_dead_ms`. Usable time takes twice as much off it.
//! * No wall clock decides anything.
//!
//! # Thresholds
//!
//! | A node has been unusable for | Meta |
//! |---|---|
//! | `election_min_ms`, or the grace period if that is shorter | Places new tables elsewhere. |
//! | The *grace period* | Logs the trouble, and replans the steps that wait for the node. |
//! | `node_dead_ms` | Declares the node dead, and rebuilds its replicas. |
//!
//! The grace period is three times the sum of `election_max_ms` and `rpc_timeout_ms`, and at most half of
//! `node_dead_ms`. A restart of all nodes sets a node's unusable time back by up to a tenth of `node_dead_ms`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::fitness::{Fitness, Flaw, RollCall};
use super::state::MetaState;
use crate::catalog::RegionDef;
use crate::options::Options;
use crate::protocol::cluster::{NodeCondition, Trouble};
use crate::rpc::Sickness;
use crate::rpc::vitals::{DiskState, Duty, Pulse, Report};
use crate::types::{NodeId, RegionId, ReplicaId, Room, Timestamp};

/// The last logged change of a node's health.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// None: it is usable again.
    pub(crate) trouble: Option<Trouble>,
    /// When that began, by the clock of meta's leader. It is only displayed.
    pub(crate) since: Timestamp,
    /// Its downtime when this was logged. That includes what is left of earlier trouble.
    pub(crate) lasted_ms: u64,
    /// The last free space that it had reported by then.
    pub(crate) free_bytes: Option<u64>,
}

/// The durations of trouble at which meta's decisions change.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Timeouts {
    /// New tables avoid the node. One lost beat does not decide that.
    pub avoid: Duration,
    /// The trouble is logged, and jobs stop waiting for the node.
    pub overdue: Duration,
    /// Its replicas are rebuilt. None: never.
    pub dead: Option<Duration>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct ClusterHealth {
    pub timeouts: Timeouts,
    nodes: BTreeMap<NodeId, NodeHealth>,
    has_majority: bool,
    /// The downtime of usable nodes at the start of this leader's term.
    pub inherited: BTreeMap<NodeId, Duration>,
    pub fitness: Arc<Fitness>,
}

#[derive(Clone, Debug, Default)]
struct NodeHealth {
    trouble: Option<Trouble>,
    lasted: Duration,
    /// As `lasted`, with what is left of earlier trouble.
    downtime: Duration,
    /// It has not answered the leader's last request.
    has_missed: bool,
    /// Its beats show that it would not answer one.
    is_stuck: bool,
    report: Report,
}

impl Timeouts {
    pub(crate) fn of(options: &Options) -> Timeouts {
        let dead = (options.node_dead_ms > 0).then(|| Duration::from_millis(options.node_dead_ms));
        let grace = Duration::from_millis(options.election_max_ms + options.rpc_timeout_ms) * 3;
        let overdue = dead.map_or(grace, |dead| grace.min(dead / 2));
        Timeouts { avoid: Duration::from_millis(options.election_min_ms).min(overdue), overdue, dead }
    }
}

impl ClusterHealth {
    /// The view of a leader that has observed nothing yet.
    pub(crate) fn new(timeouts: Timeouts) -> ClusterHealth {
        ClusterHealth { timeouts, ..ClusterHealth::default() }
    }

    /// Takes in the `beats`, `elapsed` after the last time. `age` gives the time since a node's record was logged.
    pub(crate) fn observe(
        &mut self,
        state: &MetaState,
        beats: &Sickness,
        age: impl Fn(NodeId) -> Duration,
        elapsed: Duration,
    ) {
        let members = state.nodes().cloned().unwrap_or_default();
        self.nodes.retain(|node, _| members.contains(node));
        let unknown = Pulse::default();
        for node in members {
            let pulse = beats.pulses.get(&node).unwrap_or(&unknown);
            let logged = state.node_record(node).filter(|record| record.trouble.is_some());
            // A logged trouble goes on until the node has answered this leader.
            let downtime = self.inherited.remove(&node).unwrap_or_default();
            let new = || NodeHealth { has_missed: logged.is_some(), downtime, ..NodeHealth::default() };
            let health = self.nodes.entry(node).or_insert_with(new);

            let counted = match health.trouble {
                Some(_) if self.has_majority => health.lasted + elapsed,
                _ => health.lasted,
            };
            let by_beats = pulse.sick_for.min(self.timeouts.overdue);
            let by_log = logged.map_or(Duration::ZERO, |record| Duration::from_millis(record.lasted_ms) + age(node));
            let downtime = match health.trouble {
                Some(_) => health.downtime + (counted - health.lasted),
                None => health.downtime.saturating_sub(2 * elapsed),
            };
            health.trouble = trouble(pulse, health.has_missed);
            health.lasted = health.trouble.map_or(Duration::ZERO, |_| counted.max(by_beats).max(by_log));
            health.downtime = downtime.max(health.lasted).min(self.timeouts.dead.unwrap_or_default());
            health.is_stuck = pulse.is_silent || pulse.report.disk.state.is_stuck();
            health.report = pulse.report.clone();
        }
        self.has_majority = self.is_majority(state, |health| health.trouble != Some(Trouble::Silent));
    }

    /// Records which of the nodes have answered a request. It counts from the next [`ClusterHealth::observe`].
    pub(crate) fn record_answers(&mut self, asked: &BTreeSet<NodeId>, answered: impl Fn(NodeId) -> bool) {
        for (node, health) in self.nodes.iter_mut().filter(|(node, _)| asked.contains(node)) {
            health.has_missed = !answered(*node);
        }
    }

    /// Records a survey of the `regions`, `elapsed` after the last one.
    pub(crate) fn record_survey(&mut self, regions: &[RegionDef], mut roll: RollCall, elapsed: Duration) {
        let is_silent = |health: &NodeHealth| match health.trouble {
            Some(Trouble::SickDisk) => false,
            trouble => health.has_missed || health.is_stuck && trouble == Some(Trouble::Silent),
        };
        roll.silent.extend(self.nodes.iter().filter(|(_, health)| is_silent(health)).map(|(node, _)| *node));
        self.fitness = Arc::new(self.fitness.after(regions, &roll, elapsed, self.timeouts));
    }

    /// A change that the log lacks. `now` is the leader's wall clock.
    pub(crate) fn unlogged(&self, state: &MetaState, now: Timestamp) -> Option<(NodeId, NodeRecord)> {
        // If most disks are full, an entry would take the room that the reads need.
        if !self.is_majority(state, |health| health.trouble.is_none()) {
            return None;
        }
        self.nodes.iter().find_map(|(node, health)| {
            let logged = state.node_record(*node).filter(|record| record.trouble.is_some());
            let is_due = match (health.trouble, logged.map(|record| Duration::from_millis(record.lasted_ms))) {
                (None, logged) => logged.is_some(),
                (Some(_), None) => self.downtime(*node) >= self.timeouts.overdue,
                // A replica that restarts knows only the logged duration.
                (Some(_), Some(logged)) => {
                    self.timeouts.dead.is_some_and(|dead| logged < dead && health.lasted >= logged + dead / 10)
                }
            };
            let NodeCondition { trouble, since, free_bytes, .. } = self.condition(state, *node, now);
            let since = if trouble.is_some() { since? } else { now };
            is_due
                .then_some((*node, NodeRecord { trouble, since, lasted_ms: millis(self.downtime(*node)), free_bytes }))
        })
    }

    /// What `sys.nodes` shows of a node.
    pub(crate) fn condition(&self, state: &MetaState, node: NodeId, now: Timestamp) -> NodeCondition {
        let (trouble, record) = (self.trouble(node), state.node_record(node));
        let since = match record {
            Some(record) if record.trouble.is_some() == trouble.is_some() => Some(record.since),
            _ => trouble.map(|_| Timestamp(now.0.saturating_sub_unsigned(millis(self.lasted(node))))),
        };
        let free_bytes = self.room(node).map(|room| room.free_bytes).or(record.and_then(|record| record.free_bytes));
        NodeCondition { node, trouble, since, free_bytes }
    }

    /// Whether no replica has failed, and all nodes are usable: in this view, in the log, and in the latest `beats`.
    pub(crate) fn is_calm(&self, state: &MetaState, beats: &Sickness) -> bool {
        let is_member = |node: &NodeId| state.nodes().is_some_and(|nodes| nodes.contains(node));
        beats.pulses.iter().all(|(node, pulse)| trouble(pulse, false).is_none() || !is_member(node))
            && self
                .nodes
                .values()
                .all(|health| health.trouble.is_none() && !health.has_missed && health.downtime.is_zero())
            && state.node_records().all(|(_, record)| record.trouble.is_none())
            && self.fitness.failed().is_empty()
    }

    /// Whether a majority answers the leader.
    pub(crate) fn has_majority(&self) -> bool {
        self.has_majority
    }

    pub(crate) fn trouble(&self, node: NodeId) -> Option<Trouble> {
        self.nodes.get(&node)?.trouble
    }

    /// For how long the node has not been usable.
    pub(crate) fn lasted(&self, node: NodeId) -> Duration {
        self.nodes.get(&node).map_or(Duration::ZERO, |health| health.lasted)
    }

    /// Whether the node has no trouble. It may still lack the room for a duty.
    pub(crate) fn is_usable(&self, node: NodeId) -> bool {
        self.trouble(node).is_none()
    }

    /// Whether its replicas count for a majority. Those on a full disk still store the entries that free space.
    pub(crate) fn responds(&self, node: NodeId) -> bool {
        matches!(self.trouble(node), None | Some(Trouble::FullDisk))
    }

    pub(crate) fn is_overdue(&self, node: NodeId) -> bool {
        !self.is_usable(node) && self.lasted(node) >= self.timeouts.overdue
    }

    pub(crate) fn is_dead(&self, node: NodeId) -> bool {
        self.has_majority && !self.is_usable(node) && self.timeouts.dead.is_some_and(|dead| self.downtime(node) >= dead)
    }

    /// The nodes that get a replica of a new table only if there are too few others.
    pub(crate) fn avoided(&self) -> BTreeSet<NodeId> {
        let is_avoided = |(node, health): &(&NodeId, &NodeHealth)| match health.trouble {
            Some(Trouble::Silent) => health.has_missed || health.lasted >= self.timeouts.avoid,
            Some(_) => true,
            None => !self.can_take(**node, Duty::Replica(0)),
        };
        self.nodes.iter().filter(is_avoided).map(|(node, _)| *node).collect()
    }

    /// The nodes to send a request to: `all` that may answer, or those whose only trouble is a missed request.
    pub(crate) fn to_ask(&self, all: bool) -> BTreeSet<NodeId> {
        let asked = self.nodes.iter().filter(|(_, health)| !health.is_stuck && (all || health.has_missed));
        asked.map(|(node, _)| *node).collect()
    }

    /// Whether the node is usable, and [reports](Report::can_take) that it can take `duty`.
    pub(crate) fn can_take(&self, node: NodeId, duty: Duty) -> bool {
        self.is_usable(node) && self.report(node).is_none_or(|report| report.can_take(duty))
    }

    pub(crate) fn room(&self, node: NodeId) -> Option<Room> {
        self.report(node)?.disk.room
    }

    /// Whether the node is usable but a poor choice among `peers`: its disk was slow lately, or it is remote.
    pub(crate) fn is_slow(&self, node: NodeId, peers: &BTreeSet<NodeId>) -> bool {
        self.report(node).is_some_and(|own| {
            let mut others = peers.iter().filter(|peer| self.is_usable(**peer)).filter_map(|peer| self.report(*peer));
            own.disk.state != DiskState::Well || others.any(|other| own.is_remote(other, peers))
        })
    }

    /// Whether `node` would keep the leadership of a group with these `voters`.
    pub(crate) fn can_lead(&self, node: NodeId, voters: &BTreeSet<NodeId>) -> bool {
        // A node also beats the addresses of nodes that have left, or have not joined yet.
        let answers = |peer: &NodeId| self.nodes.get(peer).is_some_and(|peer| peer.trouble != Some(Trouble::Silent));
        let mut links = self.report(node).into_iter().flat_map(|own| &own.links);
        let is_cut_off = links.any(|(peer, link)| link.is_silent && answers(peer));
        // A node that has handed over reads nothing, and its disk seems well.
        let read_ms = |node: NodeId| self.report(node).map_or(0, |report| report.disk.read_ms);
        let reads_slower = voters.iter().any(|peer| self.is_usable(*peer) && 2 * read_ms(*peer) < read_ms(node));
        self.can_take(node, Duty::Leadership) && !self.is_slow(node, voters) && !is_cut_off && !reads_slower
    }

    /// Whether the last survey has found the replica open and undamaged.
    pub(crate) fn is_fit(&self, replica: ReplicaId) -> bool {
        matches!(self.fitness.flaw(replica), None | Some(Flaw::Behind))
    }

    /// The size of one replica of the region, by the last survey.
    pub(crate) fn bytes(&self, region: RegionId) -> u64 {
        self.fitness.bytes(region)
    }

    /// The time that counts toward the node's death. One lost beat does not bring back its earlier trouble.
    fn downtime(&self, node: NodeId) -> Duration {
        match self.nodes.get(&node) {
            Some(health) if health.lasted > self.timeouts.overdue / 4 => health.downtime.max(health.lasted),
            _ => self.lasted(node),
        }
    }

    fn report(&self, node: NodeId) -> Option<&Report> {
        self.nodes.get(&node).map(|health| &health.report)
    }

    /// Whether most of the nodes with a replica of meta count.
    fn is_majority(&self, state: &MetaState, counts: impl Fn(&NodeHealth) -> bool) -> bool {
        let Some(meta) = state.regions().find(|def| def.id == RegionId::META) else { return false };
        2 * meta.replicas.values().filter(|node| self.nodes.get(node).is_some_and(&counts)).count()
            > meta.replicas.len()
    }
}

fn trouble(pulse: &Pulse, has_missed: bool) -> Option<Trouble> {
    let disk = pulse.report.disk;
    if pulse.is_silent {
        Some(Trouble::Silent)
    } else if disk.state.is_stuck() {
        Some(Trouble::SickDisk)
    } else if has_missed {
        Some(Trouble::Silent)
    } else {
        disk.room.is_some_and(Room::is_exhausted).then_some(Trouble::FullDisk)
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
