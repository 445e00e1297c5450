//! Which parts of the cluster are well, and since when. Pure.
//!
//! A region is well if it has a leader, and a majority of its voters is open, current and connected to that leader on
//! nodes without a fault. A fault of any other replica excuses nothing, as in the liveness mode of TigerBeetle's VOPR.
//!
//! The simulator reports its own faults. Events tell of elections and replicas. Nothing here asks a node for its opinion.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use engine::event::Event;
use engine::types::{NodeId, RegionId, ReplicaId, TableId};

use super::timers::Timers;
use crate::facts::Model;
use crate::outcome::account::Skip;

/// Something that work may need.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part {
    /// All work needs it.
    Cluster,
    Node(NodeId),
    /// Between nodes or the hosts of clients. See [`Part::link`].
    Link(NodeId, NodeId),
    Brokers,
    Region(RegionId),
    Replica(ReplicaId),
    /// The admission of writes to a table.
    Writes(TableId),
    /// The reader that fills a view, or the indexes of a table, from one region.
    Reader(TableId, RegionId),
}

/// Why a part is not well, or why work must wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    Down,
    Suspended,
    Disk,
    Cpu,
    Network,
    Broker,
    Environment,
    Election,
    Transfer,
    Members,
    Opening,
    CatchUp,
    Contention,
    Hold,
    Pause,
    OtherWork,
}

/// A reason for which a clock stands.
#[derive(Clone, Copy, Debug)]
pub(super) struct Excuse {
    pub part: Part,
    pub cause: Cause,
    /// The first and the last moment at which the part was not well.
    since: Duration,
    pub until: Duration,
    /// The end of the backoff that follows.
    pub end: Duration,
}

/// A period in which a part was not well. A new fault during its backoff continues it.
#[derive(Clone, Copy)]
struct Spell {
    cause: Cause,
    since: Duration,
    until: Duration,
}

#[derive(Default)]
pub(super) struct Health {
    pub timers: Timers,
    /// The nodes that belong to the cluster.
    pub members: Vec<NodeId>,
    /// The latest spell of each part.
    spells: BTreeMap<Part, Spell>,
    /// The parts that the last survey found unwell.
    ailing: BTreeMap<Part, Cause>,
    /// The open replicas, each with its node and the time of its opening.
    open: BTreeMap<ReplicaId, (NodeId, Duration)>,
    /// When each replica was closed by a running node.
    closed: BTreeMap<ReplicaId, Duration>,
    /// The term of each replica's last vote.
    terms: BTreeMap<ReplicaId, u64>,
    /// The regions whose members have changed. A sender may have to ask meta where they are.
    pub moved: BTreeSet<RegionId>,
}

impl Part {
    pub(crate) fn link(a: NodeId, b: NodeId) -> Part {
        Part::Link(a.min(b), a.max(b))
    }
}

impl Cause {
    pub(super) fn skip(self) -> Skip {
        use Cause::*;
        match self {
            Down | Suspended | Disk | Cpu | Network | Broker => Skip::OtherFaults,
            Environment => Skip::HarshEnvironment,
            Election | Transfer | Members | Opening | CatchUp => Skip::Unavailable,
            Contention | Hold | Pause | OtherWork => Skip::Waiting,
        }
    }

    /// Whether requests get late answers or none, so that their senders raise their timeouts.
    fn stretches_timeouts(self) -> bool {
        matches!(self, Cause::Suspended | Cause::Disk | Cause::Cpu | Cause::Network)
    }
}

impl fmt::Display for Excuse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.cause {
            Cause::Down => "an outage",
            Cause::Suspended => "a pause",
            Cause::Disk => "a fault of the disk",
            Cause::Cpu => "a busy CPU",
            Cause::Network => "a fault of the network",
            Cause::Broker => "a fault of a broker",
            Cause::Environment => "a harsh environment",
            Cause::Election => "an election",
            Cause::Transfer => "a leader transfer",
            Cause::Members => "a change of the members",
            Cause::Opening => "the opening",
            Cause::CatchUp => "the catch-up",
            Cause::Contention => "a conflict of writes",
            Cause::Hold => "a hold",
            Cause::Pause => "a pause of the job",
            Cause::OtherWork => "a wait for other work",
        })?;
        match self.part {
            Part::Node(node) => write!(f, " of {node}"),
            Part::Link(a, b) => write!(f, " between {a} and {b}"),
            Part::Region(region) | Part::Reader(_, region) => write!(f, " in {region}"),
            Part::Replica(replica) => write!(f, " of replica {replica}"),
            Part::Cluster | Part::Brokers | Part::Writes(_) => Ok(()),
        }
    }
}

/// The excuse that ends last. It begins with an excuse that it continues.
pub(super) fn latest(excuses: impl IntoIterator<Item = Option<Excuse>>) -> Option<Excuse> {
    excuses.into_iter().flatten().reduce(|a, b| {
        let (first, last) = if a.end <= b.end { (a, b) } else { (b, a) };
        if first.end < last.since { last } else { Excuse { since: last.since.min(first.since), ..last } }
    })
}

impl Health {
    /// The part is not well from `now` to `until`.
    pub(crate) fn touch(&mut self, part: Part, cause: Cause, now: Duration, until: Duration) {
        let spell = match self.spells.get(&part) {
            Some(last) if now <= self.excuse_of(part, *last).end => {
                let cause = if last.cause.stretches_timeouts() { last.cause } else { cause };
                Spell { cause, since: last.since, until: until.max(last.until) }
            }
            _ => Spell { cause, since: now, until },
        };
        self.spells.insert(part, spell);
    }

    /// Exactly these parts have a fault now. Those of the last survey may have had theirs until a moment ago.
    pub(crate) fn record_survey(&mut self, now: Duration, ailing: BTreeMap<Part, Cause>) {
        let before = std::mem::replace(&mut self.ailing, ailing.clone());
        for (part, cause) in before {
            self.spells.entry(part).and_modify(|spell| spell.until = spell.until.max(now));
            self.touch(part, cause, now, now);
        }
        ailing.into_iter().for_each(|(part, cause)| self.touch(part, cause, now, now));
    }

    pub(crate) fn follow(&mut self, model: &Model, now: Duration, node: NodeId, event: &Event) {
        match *event {
            Event::NodeStarted { .. } => self.open.retain(|_, (host, _)| *host != node),
            Event::ReplicaOpened { replica, .. } => {
                self.open.insert(replica, (node, now));
                let since = self.closed.remove(&replica).unwrap_or(now);
                self.touch(Part::Replica(replica), Cause::Opening, since, now);
            }
            Event::ReplicaReopening { replica, .. }
            | Event::ReplicaClosed { replica, .. }
            | Event::ReplicaDropping { replica, .. } => {
                self.open.remove(&replica);
                self.closed.entry(replica).or_insert(now);
            }
            Event::ReplicaMended { replica, .. } | Event::SnapshotInstalled { replica, .. } => {
                self.touch(Part::Replica(replica), Cause::CatchUp, now, now)
            }
            Event::VoteSaved { replica, vote } => _ = self.terms.insert(replica, vote.term),
            Event::TransferStarted { region, .. } => self.touch(Part::Region(region), Cause::Transfer, now, now),
            Event::MembershipEffective { replica, log_id, .. } if log_id.index > 0 => {
                let Some(region) = model.replicas.get(replica).region else { return };
                if model.leaders.of(region).is_some_and(|leader| leader.election.replica == replica) {
                    self.moved.insert(region);
                    self.touch(Part::Region(region), Cause::Members, now, now);
                }
            }
            _ => {}
        }
    }

    /// An excuse that holds at this moment.
    pub(crate) fn present(&self, part: Part, cause: Cause, now: Duration) -> Excuse {
        self.excuse_of(part, Spell { cause, since: now, until: now })
    }

    pub(crate) fn of_part(&self, part: Part, now: Duration) -> Option<Excuse> {
        let spell = *self.spells.get(&part)?;
        let until = if self.ailing.contains_key(&part) { spell.until.max(now) } else { spell.until };
        Some(self.excuse_of(part, Spell { until, ..spell }))
    }

    /// The excuses of all nodes and links that have ever had a fault.
    pub(crate) fn of_machines(&self, now: Duration) -> impl Iterator<Item = Excuse> {
        let parts = self.spells.range(Part::Node(NodeId(0))..Part::Brokers).map(|(part, _)| *part);
        parts.filter_map(move |part| self.of_part(part, now))
    }

    /// The excuses of all readers that a breakpoint has ever held.
    pub(crate) fn of_readers(&self, now: Duration) -> impl Iterator<Item = Option<Excuse>> {
        let parts = self.spells.range(Part::Reader(TableId(0), RegionId::META)..).map(|(part, _)| *part);
        parts.map(move |part| self.of_part(part, now))
    }

    /// The region's leader, if it has one, and the latest reason for which the region may not have served.
    pub(crate) fn of_region(&self, model: &Model, region: RegionId, now: Duration) -> (Option<NodeId>, Option<Excuse>) {
        let part = Part::Region(region);
        let leaderless = (None, Some(self.present(part, Cause::Election, now)));
        let Some(leader) = model.leaders.of(region).filter(|leader| leader.died.is_none()) else { return leaderless };
        let (election, state) = (leader.election, model.replicas.get(leader.election.replica));
        let voters = match &state.voters {
            Some((_, sets)) => sets.clone(),
            None => vec![model.replicas.of_region(region).into_iter().map(|(_, replica)| replica).collect()],
        };
        let has_reopened = self.open.get(&election.replica).is_none_or(|(_, opened)| *opened > election.at);
        let is_deposed = self.terms.get(&election.replica) > Some(&election.term);
        if has_reopened || is_deposed || !voters.iter().any(|set| set.contains(&election.replica)) {
            return leaderless;
        }

        // The leader needs a majority of each set of voters, and most nodes for its lease.
        let last = model.log.last(region);
        let committed = last.map_or(0, |entry| entry.id.index);
        let of_voter = |voter: &ReplicaId| self.of_voter(model, *voter, (election.node, election.term), committed, now);
        let majorities = voters.iter().map(|set| of_majority(set.iter().map(of_voter)));
        let lease = of_majority(self.members.iter().map(|node| self.of_peer(election.node, *node, now)));
        let own = self.of_voter(model, election.replica, (election.node, election.term), 0, now);
        let mut fault = latest(majorities.chain([lease, own, self.of_part(part, now)]));

        // The leader may have resigned meanwhile, which no event reports. A later commit shows that it has not.
        let confirmed = last.map_or(election.at, |entry| entry.at.max(election.at));
        let may_depose = |fault: &Excuse| fault.part == part || Some(fault.until - fault.since) >= self.timers.patience;
        if let Some(fault) = fault.as_mut().filter(|fault| fault.until > confirmed && may_depose(fault)) {
            fault.end = fault.end.max(fault.until + 2 * self.timers.election + self.timers.retry);
        }

        // A new leader serves once it has applied its log.
        let is_replaying = state.applied.is_none_or(|applied| applied.index < committed);
        let replay = state.advanced.filter(|_| is_replaying).map(|at| self.present(part, Cause::CatchUp, at));
        (Some(election.node), latest([fault, replay, Some(self.present(part, Cause::Election, election.at))]))
    }

    /// Why `voter` may not have stored the entries of the leader on `node` in `term`.
    fn of_voter(
        &self,
        model: &Model,
        voter: ReplicaId,
        (node, term): (NodeId, u64),
        committed: u64,
        now: Duration,
    ) -> Option<Excuse> {
        let (part, state) = (Part::Replica(voter), model.replicas.get(voter));
        let peer = self.open.get(&voter).and_then(|(host, _)| self.of_peer(node, *host, now));
        let stored = state.stored.as_ref().and_then(|stored| stored.last).map_or(0, |last| last.index);
        let is_behind = stored < committed || self.terms.get(&voter) > Some(&term);
        let behind = is_behind.then(|| self.present(part, Cause::CatchUp, now));
        latest([behind, self.of_replica(model, voter, now), peer])
    }

    /// Why the replica may not have run, apart from its node.
    pub(crate) fn of_replica(&self, model: &Model, replica: ReplicaId, now: Duration) -> Option<Excuse> {
        let part = Part::Replica(replica);
        let runs = self.open.contains_key(&replica) && !model.replicas.get(replica).is_broken;
        if runs { self.of_part(part, now) } else { Some(self.present(part, Cause::Opening, now)) }
    }

    /// Why `to` may not have answered `from`.
    pub(crate) fn of_peer(&self, from: NodeId, to: NodeId, now: Duration) -> Option<Excuse> {
        latest([self.of_part(Part::Node(to), now), self.of_part(Part::link(from, to), now)])
    }

    /// After a spell, a request may have to time out and wait for its backoff.
    fn excuse_of(&self, part: Part, Spell { cause, since, until }: Spell) -> Excuse {
        let backoff = match cause {
            // A breakpoint causes no timeout.
            Cause::Hold if matches!(part, Part::Reader(..)) => Duration::ZERO,
            Cause::Broker => self.timers.retry + 2 * self.timers.survey,
            // A timeout may have doubled. The end of such a fault lets the requests in flight go on, so no longer one is waited out.
            _ if cause.stretches_timeouts() => self.timers.retry + (until - since).min(self.timers.retry),
            _ => self.timers.retry,
        };
        Excuse { part, cause, since, until, end: until + backoff }
    }
}

/// The excuse of the majority that was well first.
fn of_majority(excuses: impl Iterator<Item = Option<Excuse>>) -> Option<Excuse> {
    let mut excuses = Vec::from_iter(excuses);
    excuses.sort_by_key(|excuse| excuse.map(|excuse| excuse.end));
    excuses.get(excuses.len() / 2).copied().flatten()
}
