//! What a node knows of its own disk, its links and its peers. This is pure: the beats supply the samples.
//!
//! One rule follows from it: a leader hands over to a node that can do the job better. That node has a working disk
//! where this one's is sick, a working link where this one's is broken, or fewer poor links. If all nodes are equally
//! slow, none is better, and the leaders stay.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::options::Options;
use crate::types::NodeId;

/// A beat without an answer counts as a round trip of this many times the limit.
const UNANSWERED: f64 = 4.0;
/// The weight of the newest round trip in the mean.
const WEIGHT: f64 = 0.25;
/// This many unanswered beats in a row are an outage, which says nothing of the link afterwards.
const OUTAGE: u32 = 3;
/// A link works up to the first of these multiples of the limit, and is broken beyond the second.
const WORKING: f64 = 2.0;
const BROKEN: f64 = 2.5;
/// Nodes with equally many broken links take turns at this multiple of `election_max_ms`.
const TURN: u32 = 4;
/// The time for which a node has been better is forgotten this many times more slowly than it grows.
const DECAY: u32 = 4;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DiskState {
    #[default]
    Well,
    /// It was slow or failed a short time ago.
    Doubtful,
    /// It hangs, or has been slow or failing for an election timeout.
    Sick,
}

/// What a node says of itself in the answer to a beat.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    disk: DiskState,
    /// The peers whose mean round trip is below half of the limit, and those above the limit.
    good: BTreeSet<NodeId>,
    poor: BTreeSet<NodeId>,
    /// The peers that it reaches at all, however slowly, and those that it does not.
    working: BTreeSet<NodeId>,
    broken: BTreeSet<NodeId>,
    /// It knows a better node.
    yields: bool,
}

/// The nodes that work should not rely on.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Sickness {
    /// The nodes that are silent or have a sick disk, and for how long.
    pub(crate) sick: BTreeMap<NodeId, Duration>,
    /// The nodes that give their leadership away, or whose disk was slow a short time ago.
    pub(crate) yielding: BTreeSet<NodeId>,
}

#[derive(Default)]
pub(crate) struct Vitals {
    own: Report,
    peers: BTreeMap<NodeId, Peer>,
    sick_since: BTreeMap<NodeId, Instant>,
    /// How each peer compares with this node.
    better: BTreeMap<NodeId, Better>,
    assessed: Option<Instant>,
}

#[derive(Default)]
struct Better {
    /// For how long it has been better. A lossy link is good at times, so this only decays in between.
    time: Duration,
    /// The time after which it takes over. None: it is not better now.
    needed: Option<Duration>,
}

struct Peer {
    /// When the newest beat with a known outcome was sent.
    sent: Instant,
    unanswered: u32,
    /// The mean round trip, as a multiple of the limit.
    delay: f64,
    report: Report,
}

impl Vitals {
    /// Records the outcome of a beat.
    pub fn record(&mut self, node: NodeId, answer: Option<Report>, sent: Instant, now: Instant, options: &Options) {
        let peer =
            self.peers.entry(node).or_insert(Peer { sent, unanswered: 0, delay: 0.0, report: Report::default() });
        if sent < peer.sent {
            return;
        }
        let limit = Duration::from_millis(options.election_min_ms.min(options.rpc_timeout_ms)) / 4;
        let sample = if answer.is_some() { (now - sent).div_duration_f64(limit).min(UNANSWERED) } else { UNANSWERED };
        let weight = if peer.unanswered >= OUTAGE { 1.0 } else { WEIGHT };
        peer.delay += weight * (sample - peer.delay);
        peer.sent = sent;
        match answer {
            Some(report) => (peer.unanswered, peer.report) = (0, report),
            None => peer.unanswered = peer.unanswered.saturating_add(1),
        }
        let is_sick = peer.unanswered > 0 || peer.report.disk == DiskState::Sick;
        self.set_sick(node, is_sick, now);
    }

    /// Compares this `node` with its peers.
    pub fn assess(&mut self, node: NodeId, disk: DiskState, now: Instant, options: &Options) {
        let peers =
            |is: fn(f64) -> bool| self.peers.iter().filter(|(_, peer)| is(peer.delay)).map(|(node, _)| *node).collect();
        self.own = Report {
            disk,
            good: peers(|delay| delay < 0.5),
            poor: peers(|delay| delay > 1.0),
            working: peers(|delay| delay < WORKING),
            broken: peers(|delay| delay > BROKEN),
            yields: false,
        };
        self.set_sick(node, disk == DiskState::Sick, now);

        let passed = self.assessed.replace(now).map_or(Duration::ZERO, |before| now - before);
        for (node, peer) in &self.peers {
            let timeouts = self.own.yields_to(&peer.report);
            let better = self.better.entry(*node).or_default();
            better.time = match better.needed {
                Some(needed) => (better.time + passed).min(needed),
                None => better.time.saturating_sub(passed / DECAY),
            };
            let needed = timeouts.map(|timeouts| Duration::from_millis(options.election_max_ms) * timeouts);
            better.needed = needed.filter(|_| peer.unanswered < OUTAGE);
        }
        self.own.yields = !self.successors(Duration::MAX).is_empty();
    }

    /// The nodes that should take over a group that this one has `led` for some time.
    pub fn successors(&self, led: Duration) -> Vec<NodeId> {
        let due =
            self.better.iter().filter(|(_, better)| better.needed.is_some_and(|needed| better.time.min(led) >= needed));
        due.map(|(node, _)| *node).collect()
    }

    /// Whether `node` should get a beat although it follows no group of this node. A good link needs few samples.
    pub fn needs_sample(&self, node: NodeId, now: Instant, options: &Options) -> bool {
        let is_recent = |peer: &Peer| now - peer.sent < Duration::from_millis(options.election_min_ms);
        !self.own.good.contains(&node) || !self.peers.get(&node).is_some_and(is_recent)
    }

    pub fn report(&self) -> Report {
        self.own.clone()
    }

    /// Whether the node's last beat got no answer.
    pub fn is_silent(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.unanswered > 0)
    }

    pub fn is_sick(&self, node: NodeId) -> bool {
        self.sick_since.contains_key(&node)
    }

    /// `own` is this node.
    pub fn sickness(&self, own: NodeId, now: Instant) -> Sickness {
        let reports = self.peers.iter().map(|(node, peer)| (*node, &peer.report)).chain([(own, &self.own)]);
        Sickness {
            sick: self.sick_since.iter().map(|(node, since)| (*node, now - *since)).collect(),
            yielding: reports
                .filter(|(_, report)| report.yields || report.disk != DiskState::Well)
                .map(|(node, _)| node)
                .collect(),
        }
    }

    fn set_sick(&mut self, node: NodeId, is_sick: bool, now: Instant) {
        if is_sick {
            self.sick_since.entry(node).or_insert(now);
        } else {
            self.sick_since.remove(&node);
        }
    }
}

impl Report {
    /// For how many election timeouts `other` must be better before it takes over. None: it is not better.
    fn yields_to(&self, other: &Report) -> Option<u32> {
        match (self.disk, other.disk) {
            (_, DiskState::Sick) => return None,
            (DiskState::Sick, DiskState::Well) => return Some(0),
            // The wait prefers a node that is well, and shows whether the other disk is getting sick too.
            (DiskState::Sick, DiskState::Doubtful) => return Some(2),
            _ => {}
        }

        // A broken link stops the fills between two leaders. Equals take turns, until the leaders reach each other.
        let bridges = !self.broken.is_disjoint(&other.working);
        match other.broken.len().cmp(&self.broken.len()) {
            Ordering::Greater => return None,
            Ordering::Less if bridges => return Some(1),
            Ordering::Equal if bridges => return Some(TURN),
            Ordering::Less | Ordering::Equal => {}
        }

        // A poor link only slows them down, so nodes at two sites keep their groups.
        let is_closer = !self.poor.is_disjoint(&other.good) && other.poor.len() < self.poor.len();
        (is_closer && other.disk == DiskState::Well).then_some(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The successors of each of three nodes, after five seconds with these round trips in milliseconds.
    fn successors(round_trip: fn(u64, u64) -> Option<u64>, disks: [DiskState; 3]) -> [Vec<u64>; 3] {
        let (options, mut now) = (Options::default(), Instant::now());
        let mut nodes: [Vitals; 3] = Default::default();
        for _ in 0..25 {
            now += Duration::from_millis(options.heartbeat_ms);
            for (from, to) in [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)] {
                let took = round_trip(from.min(to), from.max(to)).map(Duration::from_millis);
                let answer = took.map(|_| nodes[to as usize].report());
                nodes[from as usize].record(NodeId(to), answer, now, now + took.unwrap_or_default(), &options);
                nodes[from as usize].assess(NodeId(from), disks[from as usize], now, &options);
            }
        }
        nodes.map(|node| node.successors(Duration::MAX).iter().map(|node| node.0).collect())
    }

    #[tokio::test]
    async fn a_link_that_is_good_at_times_still_makes_a_node_yield() {
        let (options, mut now) = (Options::default(), Instant::now());
        let mut vitals = Vitals::default();
        let yields = (0..50).any(|beat| {
            now += Duration::from_millis(options.heartbeat_ms);
            let took = Duration::from_millis(if beat % 8 < 3 { 700 } else { 1 });
            for (peer, other) in [(1, 2), (2, 1)] {
                let report = Report { good: [NodeId(other)].into(), poor: [NodeId(0)].into(), ..Report::default() };
                vitals.record(NodeId(peer), Some(report), now, now + took, &options);
            }
            vitals.assess(NodeId(0), DiskState::Well, now, &options);
            vitals.report().yields
        });
        assert!(yields);
    }

    #[tokio::test]
    async fn a_node_yields_only_to_a_better_one() {
        use DiskState::{Doubtful, Sick, Well};
        let none: [Vec<u64>; 3] = Default::default();
        assert_eq!(successors(|_, _| Some(300), [Well; 3]), none, "all links are slow");
        assert_eq!(successors(|_, to| (to != 2).then_some(1), [Well; 3]), none, "a node is dead");
        assert_eq!(successors(|_, _| Some(1), [Sick; 3]), none, "all disks are sick");
        assert_eq!(successors(|_, _| Some(1), [Sick, Doubtful, Sick]), [vec![1], vec![], vec![1]]);
        assert_eq!(
            successors(|from, _| Some(if from == 0 { 300 } else { 1 }), [Well; 3]),
            [vec![1, 2], vec![], vec![]]
        );
        assert_eq!(successors(|from, _| (from == 0).then_some(1), [Well; 3]), [vec![], vec![0], vec![0]]);
        assert_eq!(successors(|_, _| Some(1), [Sick, Sick, Well]), [vec![2], vec![2], vec![]]);
        assert_eq!(successors(|_, _| Some(1), [Doubtful, Well, Well]), none);
    }
}
