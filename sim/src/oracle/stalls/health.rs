//! Which parts of the cluster are well, and since when. Pure.
//!
//! A region is well if it has a leader, and a majority of its voters is open, current and connected to that leader on
//! nodes without a fault. A fault of any other replica excuses nothing, as in the liveness mode of TigerBeetle's VOPR.
//!
//! The simulator reports its own faults. Events tell of elections and replicas. Nothing here asks a node for its opinion.
//!
//! An excuse outlasts its cause by the engine's backoff. With a scenario's default timers, that takes:
//!
//! | After | Time that does not count |
//! |---|---|
//! | A crash or an election | 3 s |
//! | A paused node, or a fault of a disk, a CPU or a link | 3 to 6 s, by the length of the fault |
//! | A half-open connection or a late answer | Up to 5 s. It grows with `heartbeat_ms` and `election_min_ms`, after which Raft closes a silent connection. |
//! | A fault of a broker | 13 s |
//! | A fault that may have deposed a leader, such as a lost majority | Up to 15 s |

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use engine::event::Event;
use engine::types::{NodeId, RegionId, ReplicaId, TableId};

use super::elections::voters_of;
use super::timers::Timers;
use crate::facts::Model;
use crate::facts::leaders::Election;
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

/// What the simulator knows of the machines at one moment.
#[derive(Default)]
pub(crate) struct Machines {
    pub members: Vec<NodeId>,
    /// The parts that have a fault.
    pub ailing: BTreeMap<Part, Cause>,
    /// The nodes that are down or paused.
    pub stopped: BTreeSet<NodeId>,
    /// The directions in which no packet passes, each from its first host to its second.
    pub blocked: BTreeSet<(NodeId, NodeId)>,
    /// The nodes whose stores may not open, and the replicas whose files are damaged or gone.
    pub damaged: BTreeSet<NodeId>,
    pub unsound: BTreeSet<ReplicaId>,
    /// The time of one commit without a fault.
    pub commit: Duration,
    /// The bytes on the fullest disk, and whether another disk lacks the room for a copy of them.
    pub bytes: u64,
    pub lacks_room_for_copy: bool,
    /// The usual links lose packets.
    pub is_lossy: bool,
}

#[derive(Default)]
pub(crate) struct Health {
    pub(super) timers: Timers,
    /// The last survey.
    pub(super) machines: Machines,
    /// The latest spell of each part.
    spells: BTreeMap<Part, Spell>,
    /// The open replicas, each with its node and the time of its opening.
    open: BTreeMap<ReplicaId, (NodeId, Duration)>,
    /// When each replica was last opened with an earlier vote.
    pub(super) reopened: BTreeMap<ReplicaId, Duration>,
    /// The replicas that have reported damage, and have been neither repaired nor reopened since.
    pub(super) broken: BTreeSet<ReplicaId>,
    /// The replicas that their nodes have given up. A node tries them again only rarely, and meta replaces them.
    pub(super) lost: BTreeSet<ReplicaId>,
    /// When each replica was closed by a running node.
    closed: BTreeMap<ReplicaId, Duration>,
    /// The term of each replica's last vote.
    terms: BTreeMap<ReplicaId, u64>,
    /// The regions whose members have changed. A sender may have to ask meta where they are.
    pub(super) moved: BTreeSet<RegionId>,
}

impl Part {
    pub(crate) fn link(a: NodeId, b: NodeId) -> Part {
        Part::Link(a.min(b), a.max(b))
    }

    /// Whether it is the node, or one of its links.
    pub(super) fn touches(self, node: NodeId) -> bool {
        self == Part::Node(node) || matches!(self, Part::Link(a, b) if a == node || b == node)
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
    pub(super) fn stretches_timeouts(self) -> bool {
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

    /// The parts that had a fault in the last survey may have had it until a moment ago.
    pub(crate) fn record_survey(&mut self, now: Duration, machines: Machines) {
        let ailing = machines.ailing.clone();
        let before = std::mem::replace(&mut self.machines, machines);
        for (part, cause) in before.ailing {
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
                self.broken.remove(&replica);
                self.lost.remove(&replica);
                if self.terms.contains_key(&replica) {
                    self.reopened.insert(replica, now);
                }
                let since = self.closed.remove(&replica).unwrap_or(now);
                self.touch(Part::Replica(replica), Cause::Opening, since, now);
            }
            Event::ReplicaReopening { replica, .. }
            | Event::ReplicaClosed { replica, .. }
            | Event::ReplicaDropping { replica, .. } => {
                self.open.remove(&replica);
                self.closed.entry(replica).or_insert(now);
            }
            Event::ReplicaLost { replica, .. } => {
                self.open.remove(&replica);
                self.lost.insert(replica);
            }
            Event::FileDamaged { replica, .. } => _ = self.broken.insert(replica),
            Event::ReplicaMended { replica, .. } | Event::SnapshotInstalled { replica, .. } => {
                self.broken.remove(&replica);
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
    pub(super) fn present(&self, part: Part, cause: Cause, now: Duration) -> Excuse {
        self.excuse_of(part, Spell { cause, since: now, until: now })
    }

    pub(super) fn of_part(&self, part: Part, now: Duration) -> Option<Excuse> {
        let spell = *self.spells.get(&part)?;
        let until = if self.machines.ailing.contains_key(&part) { spell.until.max(now) } else { spell.until };
        Some(self.excuse_of(part, Spell { until, ..spell }))
    }

    /// The excuses of all nodes and links that have ever had a fault.
    pub(super) fn of_machines(&self, now: Duration) -> impl Iterator<Item = Excuse> {
        let parts = self.spells.range(Part::Node(NodeId(0))..Part::Brokers).map(|(part, _)| *part);
        parts.filter_map(move |part| self.of_part(part, now))
    }

    /// The excuses of all readers that a breakpoint has ever held.
    pub(super) fn of_readers(&self, now: Duration) -> impl Iterator<Item = Option<Excuse>> {
        let parts = self.spells.range(Part::Reader(TableId(0), RegionId::META)..).map(|(part, _)| *part);
        parts.map(move |part| self.of_part(part, now))
    }

    /// The parts that a fault other than an outage has hit at the time `since` or later.
    pub(crate) fn disturbed(&self, since: Duration, now: Duration) -> BTreeSet<Part> {
        let faults = self.of_machines(now).chain(self.of_part(Part::Cluster, now));
        let is_recent = |fault: &Excuse| fault.until >= since && fault.cause.stretches_timeouts();
        faults.filter(is_recent).map(|fault| fault.part).collect()
    }

    /// The node of an open replica.
    pub(super) fn host(&self, replica: ReplicaId) -> Option<NodeId> {
        self.open.get(&replica).map(|(node, _)| *node)
    }

    pub(super) fn is_down(&self, node: NodeId) -> bool {
        self.machines.ailing.get(&Part::Node(node)) == Some(&Cause::Down)
    }

    /// The region's last election, unless its winner has since died, restarted, left the voters or seen a later term.
    pub(super) fn leader(&self, model: &Model, region: RegionId) -> Option<Election> {
        let election = model.leaders.of(region).filter(|leader| leader.died.is_none())?.election;
        let has_reopened = self.open.get(&election.replica).is_none_or(|(_, opened)| *opened > election.at);
        let is_deposed = self.terms.get(&election.replica) > Some(&election.term);
        let voters = model.replicas.get(election.replica).voters.as_ref();
        let has_left = voters.is_some_and(|(_, sets)| !sets.iter().any(|set| set.contains(&election.replica)));
        (!has_reopened && !is_deposed && !has_left).then_some(election)
    }

    /// The region's leader, if it has one, and the latest reason for which the region may not have served.
    pub(super) fn of_region(&self, model: &Model, region: RegionId, now: Duration) -> (Option<NodeId>, Option<Excuse>) {
        let part = Part::Region(region);
        let Some(election) = self.leader(model, region) else {
            return (None, Some(self.present(part, Cause::Election, now)));
        };
        let (state, voters) = (model.replicas.get(election.replica), voters_of(model, region, election.replica));

        // The leader needs a majority of each set of voters, and most nodes for its lease.
        let last = model.log.last(region);
        let committed = last.map_or(0, |entry| entry.id.index);
        let of_voter = |voter: &ReplicaId| self.of_voter(model, *voter, (election.node, election.term), committed, now);
        let majorities = voters.iter().map(|set| of_majority(set.iter().map(of_voter)));
        let lease = of_majority(self.machines.members.iter().map(|node| self.of_peer(election.node, *node, now)));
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
        latest([behind, self.of_replica(voter, now), peer])
    }

    /// Why the replica may not have run, apart from its node.
    pub(super) fn of_replica(&self, replica: ReplicaId, now: Duration) -> Option<Excuse> {
        let part = Part::Replica(replica);
        let runs = self.open.contains_key(&replica) && !self.broken.contains(&replica);
        if runs { self.of_part(part, now) } else { Some(self.present(part, Cause::Opening, now)) }
    }

    /// Why `to` may not have answered `from`.
    pub(super) fn of_peer(&self, from: NodeId, to: NodeId, now: Duration) -> Option<Excuse> {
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
pub(super) fn of_majority(excuses: impl Iterator<Item = Option<Excuse>>) -> Option<Excuse> {
    let mut excuses = Vec::from_iter(excuses);
    excuses.sort_by_key(|excuse| excuse.map(|excuse| excuse.end));
    excuses.get(excuses.len() / 2).copied().flatten()
}
