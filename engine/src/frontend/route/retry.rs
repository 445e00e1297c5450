//! The retries of one request to the leader of a group. This is pure: the caller sends, sleeps and passes the time.
//!
//! Each turn of the caller's loop asks three questions:
//!
//! 1. [`Retry::begin_refresh`]: should meta say where the replicas are now?
//! 2. [`Retry::plan`]: which node gets the request, for how long, and with which [`Caution`]?
//! 3. [`Retry::classify`]: which [`Rule`] applies to the error? [`Retry::advance`] then names the next node and the
//!    wait.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use crate::error::{Error, IoKind};
use crate::frontend::route::full_disks::{FullDisks, Step, added_bytes};
use crate::options::{Options, Pauses};
use crate::protocol::meta::MetaRequest;
use crate::protocol::{Kind, RegionKind, RegionRequest, Request};
use crate::types::{NodeId, RegionId};

/// Each node is asked in vain this many times before meta is asked where the replicas are.
const IN_VAIN: usize = 4;

/// What the rules need to know of a request.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Traits {
    /// The request changes state, so its outcome is unknown if the answer is lost.
    pub has_effect: bool,
    /// A client's write of rows.
    pub is_write: bool,
    /// The leader first reads the rows that it replaces.
    pub replaces_rows: bool,
    /// It may read a whole region, and starts again at each attempt.
    pub is_large: bool,
    /// A batch or a fence of a fill. It waits in the log behind the earlier ones, and each repeat lengthens that queue.
    pub is_batch: bool,
    /// The bytes that it adds. None: a node with a full disk accepts it.
    pub added_bytes: Option<usize>,
}

/// The state of one request.
pub(super) struct Retry {
    is_meta: bool,
    request: Traits,
    turns: Turns,
    /// The node of the next attempt.
    node: NodeId,
    /// The timeout of the first attempt, and of the next one.
    timeout_min: Duration,
    timeout: Duration,
    /// An election that began with the request is over after this time.
    election: Duration,
    backoff: Pauses,
    /// An earlier attempt may have been applied.
    is_uncertain: bool,
    /// Failed attempts since the last refresh.
    in_vain: usize,
    /// The nodes at which such an attempt took at least half of the first timeout.
    slow: BTreeSet<NodeId>,
    /// Hints that were followed since the last pause.
    hops: usize,
    /// Consecutive attempts that skipped their node, or found no replica of the region there.
    misses: usize,
    /// An answer was lost before its timeout.
    has_failed_early: bool,
    has_asked_back: bool,
    /// Meta has not answered an earlier refresh.
    has_missed_meta: bool,
    /// The last node that answered `Busy` only after a delay. A node does that while it waits in vain for its lease to
    /// serve requests.
    held_by: Option<NodeId>,
    disks: FullDisks,
}

/// The nodes of the group, which are asked in turn.
struct Turns {
    nodes: Vec<NodeId>,
    position: usize,
}

/// The attempts in a row that reached no replica of a region. They may belong to several requests.
#[derive(Default)]
pub(super) struct Unreached {
    pub attempts: usize,
    pub nodes: BTreeSet<NodeId>,
}

/// A node's health according to the heartbeats: whether it missed the last one, and whether its disk is sick.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Health {
    pub is_silent: bool,
    pub is_sick: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Attempt {
    pub node: NodeId,
    pub within: Duration,
    pub caution: Option<Caution>,
}

/// A reason to skip the node of an attempt, or to ping it first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Caution {
    /// Skip a node with a sick disk, without a pause. It has most likely transferred its leadership, and another
    /// replica knows the new leader.
    HandedOver,
    /// Skip a silent node. A call to a dead leader would outlast the election of its successor.
    Electing,
    /// Ping the node before it gets the write. Another node has refused the write as if it had no lease, so the network
    /// may be partitioned. So far the write has certainly not been applied. If it were sent and lost, its outcome would
    /// be unknown.
    PingFirst,
}

/// An attempt that has failed.
pub(super) struct Failure<'a> {
    pub attempt: Attempt,
    pub error: &'a Error,
    /// The time of the attempt. None: its caution kept the request from being sent.
    pub took: Option<Duration>,
    /// Whether the node misses its beats now.
    pub is_silent: bool,
}

/// What an error means, and so what follows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    /// The attempt was skipped as [`Caution::HandedOver`]. Ask the next node at once, unless a full circle found no
    /// replica.
    Skipped,
    /// The error is due to a full disk. The module `full_disks` has chosen the next step.
    FullDisk(Step),
    /// The node names the leader. Ask that one at once. Pause after a full circle, because two nodes may name each
    /// other.
    FollowHint(NodeId),
    /// The leader needs more time to read the rows that the write replaces. Ask it again, with twice the time.
    MoreTime,
    /// The request was certainly not applied. The node may be dead or busy, so pause and ask the next one.
    NotApplied,
    /// The request may have been applied. Ask the next node. After a timeout no pause is needed. Pause after repeated
    /// early failures, because a node whose log has failed returns this error at once, and the retries would spin.
    LostAnswer,
    /// The node has no replica. It may have moved, or the table is gone, so ask meta. If all nodes say so of a region
    /// that exists, their replicas are closed for a repair or a switch: pause.
    Missing,
    /// No retry would change the answer.
    GiveUp,
}

/// The next attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Next {
    pub node: NodeId,
    /// The pause before it.
    pub wait: Option<Duration>,
}

impl Traits {
    pub(crate) fn of(request: &Request) -> Traits {
        use RegionKind::{Absorb, CheckIndex, Feed, Fence, Retract, Scan, Write};
        let kind = request.kind();
        Traits {
            has_effect: has_effect(request),
            is_write: kind == Kind::Region(Write),
            replaces_rows: matches!(kind, Kind::Region(Write | Feed)),
            is_large: matches!(kind, Kind::Region(CheckIndex | Scan)),
            is_batch: matches!(kind, Kind::Region(Fence | Retract | Absorb)),
            added_bytes: added_bytes(request),
        }
    }
}

impl Retry {
    /// Starts at `leader`, or else at the first of `nodes`. `left` is the request's whole time. None: there is no node.
    pub(crate) fn new(
        group: RegionId,
        request: Traits,
        nodes: Vec<NodeId>,
        leader: Option<NodeId>,
        left: Duration,
        options: &Options,
    ) -> Option<Retry> {
        let mut turns = Turns { nodes, position: 0 };
        let node = leader.or_else(|| turns.next(None))?;

        // Rows travel to the leader, and from there to its followers.
        let travel = 2 * Options::travel_time(request.added_bytes.unwrap_or(0));
        let timeout = Duration::from_millis(options.rpc_timeout_ms) + travel;
        Some(Retry {
            is_meta: group == RegionId::META,
            request,
            turns,
            node,
            timeout_min: timeout,
            timeout,
            election: Duration::from_millis(options.election_max_ms).min(left / 2),
            backoff: options.pauses(),
            is_uncertain: false,
            in_vain: 0,
            slow: BTreeSet::new(),
            hops: 0,
            misses: 0,
            has_failed_early: false,
            has_asked_back: false,
            has_missed_meta: false,
            held_by: None,
            disks: FullDisks::default(),
        })
    }

    /// The node of the next attempt.
    pub(crate) fn node(&self) -> NodeId {
        self.node
    }

    /// Whether an earlier attempt may have been applied.
    pub(crate) fn is_uncertain(&self) -> bool {
        self.is_uncertain
    }

    /// Whether to ask meta where the replicas are: each node has failed several times, or once after a long wait.
    pub(crate) fn begin_refresh(&mut self, unreached: Option<&Unreached>) -> bool {
        let nodes = &self.turns.nodes;
        let is_unreached = unreached
            .is_some_and(|so_far| so_far.attempts > IN_VAIN && nodes.iter().all(|node| so_far.nodes.contains(node)));
        let are_slow = !self.slow.is_empty() && nodes.iter().all(|node| self.slow.contains(node));
        let is_due = !self.is_meta && (is_unreached || are_slow || self.in_vain > IN_VAIN * nodes.len());
        if is_due {
            self.in_vain = 0;
            self.slow.clear();
        }
        is_due
    }

    /// Meta has not answered the refresh. One silent node is enough for that, and the next refresh avoids that node. So
    /// the first such refresh is repeated after one more attempt at each replica.
    pub(crate) fn fail_refresh(&mut self) {
        if !std::mem::replace(&mut self.has_missed_meta, true) {
            self.in_vain = (IN_VAIN - 1) * self.turns.nodes.len() + 1;
        }
    }

    /// Takes meta's answer. A node that has lost its replica is not asked next, and a new node is asked before the old
    /// ones.
    pub(crate) fn reroute(&mut self, places: Vec<NodeId>) {
        let old = std::mem::replace(&mut self.turns.nodes, places);
        if !old.contains(&self.node) {
            return;
        }
        let next = match self.turns.nodes.contains(&self.node) {
            true => self.turns.nodes.iter().copied().find(|node| !old.contains(node)),
            false => self.turns.next(None),
        };
        self.node = next.unwrap_or(self.node);
    }

    /// Updates the nodes from meta's `places` after [`Step::Fail`]. Returns the nodes to continue with, or none if the
    /// request must fail.
    ///
    /// The request continues if a replica has moved to a new node, which may have room. It also continues if one of the
    /// refusals came from a node outside `places`: a full node refuses a write even if it has no replica.
    pub(crate) fn reroute_around_full_disks(&mut self, places: Option<Vec<NodeId>>) -> Option<Vec<NodeId>> {
        let nodes = &mut self.turns.nodes;
        let places = places.unwrap_or_else(|| nodes.clone());
        if self.is_meta || places.iter().all(|node| nodes.contains(node)) && self.disks.are_among(&places) {
            return None;
        }
        nodes.clone_from(&places);
        self.disks = FullDisks::default();
        Some(places)
    }

    /// The next attempt. `health` is that of its node. The request is `age` old, and has `left` to its deadline.
    pub(crate) fn plan(&self, health: Health, age: Duration, left: Duration) -> Attempt {
        // Leave time for another node.
        let share = (left / 2).max(self.timeout_min).min(left);
        let within = self.timeout.min(share).max(Duration::from_millis(1));

        let count = self.turns.nodes.len();
        let has_successor = count > 2;
        let is_held_elsewhere = self.held_by.is_some_and(|holder| holder != self.node);
        let caution = if has_successor && health.is_sick && self.in_vain < count && self.hops == 0 {
            Some(Caution::HandedOver)
        } else if has_successor && health.is_silent && age < self.election {
            Some(Caution::Electing)
        } else if is_held_elsewhere && self.request.is_write && !self.is_uncertain {
            Some(Caution::PingFirst)
        } else {
            None
        };
        Attempt { node: self.node, within, caution }
    }

    /// The rule for a failure. Unless that is [`Rule::GiveUp`], [`Retry::advance`] follows.
    pub(crate) fn classify(&mut self, failure: &Failure) -> Rule {
        let Failure { attempt, error, .. } = *failure;
        if self.request.added_bytes.is_some()
            && let Some(step) = self.disks.record(attempt.node, error, self.turns.nodes.len())
        {
            return Rule::FullDisk(step);
        }
        match error {
            _ if attempt.caution == Some(Caution::HandedOver) => Rule::Skipped,
            Error::NotLeader { hint: Some((_, leader)), .. } if *leader != attempt.node => Rule::FollowHint(*leader),
            Error::Deadline { .. } if self.request.replaces_rows && !failure.has_timed_out() => Rule::MoreTime,
            Error::NotLeader { .. } | Error::Busy { .. } | Error::Deadline { .. } | Error::Stopped => Rule::NotApplied,
            // Meta always exists, so the node is still starting. Retry here: if the error restarted the statement, the
            // new run would not know what this one has done.
            Error::RegionNotFound { .. } if self.is_meta => Rule::NotApplied,
            Error::RegionNotFound { .. } => Rule::Missing,
            Error::Unknown { .. } | Error::Io { kind: IoKind::ConnectionLost | IoKind::TimedOut, .. } => {
                Rule::LostAnswer
            }
            _ => Rule::GiveUp,
        }
    }

    /// Applies `rule`, and returns whom to ask next and when.
    pub(crate) fn advance(&mut self, rule: &Rule, failure: &Failure) -> Next {
        let count = self.turns.nodes.len();
        assert_eq!(failure.attempt.node, self.node, "the failure is not that of the current attempt");

        // The rule may name the next node, and decides whether to pause.
        self.misses = if matches!(rule, Rule::Skipped | Rule::Missing) { self.misses + 1 } else { 0 };
        let (named, must_wait) = match *rule {
            Rule::Skipped => (None, self.misses > count),
            Rule::FullDisk(_) | Rule::NotApplied => (None, true),
            Rule::FollowHint(leader) => {
                self.hops += 1;
                (Some(leader), self.hops > count)
            }
            Rule::MoreTime => {
                self.timeout = self.timeout.saturating_mul(2);
                (Some(self.node), true)
            }
            Rule::LostAnswer => (None, self.record_lost_answer(failure)),
            Rule::Missing => {
                self.in_vain = IN_VAIN * count;
                (None, self.misses > count)
            }
            Rule::GiveUp => unreachable!("no attempt follows a final answer"),
        };

        // Count the failure.
        self.in_vain += 1;
        if *rule != Rule::MoreTime && failure.took.is_some_and(|took| took >= self.timeout_min / 2) {
            self.slow.insert(self.node);
        }
        let lease_wait = self.timeout_min / 8..self.timeout_min;
        if matches!(failure.error, Error::Busy { .. }) && failure.took.is_some_and(|took| lease_wait.contains(&took)) {
            self.held_by = Some(self.node);
        }

        // Go to the named node, or else to the next one in turn.
        self.node = named.or_else(|| self.turns.next(Some(self.node))).unwrap_or(self.node);
        if must_wait {
            self.hops = 0;
        }
        Next { node: self.node, wait: must_wait.then(|| self.backoff.next_pause()) }
    }

    /// Returns whether to pause.
    fn record_lost_answer(&mut self, failure: &Failure) -> bool {
        self.is_uncertain |= self.request.has_effect;

        // A node that still answers its beats is only slow.
        let is_queued = self.request.is_batch && !failure.is_silent;
        if (self.request.is_large || is_queued) && failure.has_timed_out() {
            self.timeout = self.timeout.saturating_mul(2);
        }

        // A statement at meta may take longer than one attempt. The node that gave the hint to meta's leader is known
        // to be alive, and the next node in turn may not be. So after every second lost answer, the former is asked
        // again.
        if self.is_meta && self.hops > 0 && self.is_uncertain {
            self.has_asked_back = !self.has_asked_back;
            self.turns.position = self.turns.position.saturating_sub(usize::from(self.has_asked_back));
            self.hops = 0;
        }
        !failure.has_timed_out() && std::mem::replace(&mut self.has_failed_early, true)
    }
}

impl Attempt {
    /// Whether the node gets no message at all.
    pub(crate) fn is_skipped(&self) -> bool {
        matches!(self.caution, Some(Caution::HandedOver | Caution::Electing))
    }
}

impl Failure<'_> {
    fn has_timed_out(&self) -> bool {
        self.took.is_some_and(|took| took >= self.attempt.within)
    }
}

impl Turns {
    /// The next node in turn. Skips `asked`, unless it is the only node.
    fn next(&mut self, asked: Option<NodeId>) -> Option<NodeId> {
        for _ in 0..self.nodes.len() {
            let next = self.nodes[self.position % self.nodes.len()];
            self.position += 1;
            if Some(next) != asked {
                return Some(next);
            }
        }
        self.nodes.first().copied()
    }
}

fn has_effect(request: &Request) -> bool {
    matches!(
        request,
        Request::Region {
            request: RegionRequest::Write { .. } | RegionRequest::Pin { .. } | RegionRequest::Unpin { .. },
            ..
        } | Request::Meta(
            MetaRequest::CreateTable { .. }
                | MetaRequest::DropTable { .. }
                | MetaRequest::TruncateTable { .. }
                | MetaRequest::AlterTable { .. }
                | MetaRequest::MoveReplica { .. }
                | MetaRequest::RefillView { .. }
                | MetaRequest::RedefineView { .. }
                | MetaRequest::ControlJob { .. }
                | MetaRequest::ChangeUser { .. }
                | MetaRequest::Join { .. }
                | MetaRequest::ChangeCluster { .. }
                | MetaRequest::RepartitionView { .. }
                | MetaRequest::SplitTable { .. }
        )
    )
}
