//! The network as a pure state machine: the caller passes the time in and takes the wakers out.
//!
//! A connection is two [`End`]s and two [`Way`]s, one for each direction. The handshake (SYN, SYN-ACK, ACK), data, FIN
//! and RST all travel in order as [`Segment`]s. A segment gets its arrival time and an [`Agenda`] entry when it is
//! sent. If an obstacle blocks a segment that is due, the way holds it and all later ones, as TCP does while it
//! retransmits. The way resumes when the obstacle is lifted. If that takes too long, the sender times out.
//!
//! A host has a *life*, a number that changes when its process ends. An end belongs to the life that created it. A host
//! with power replies with RST to segments for an end of an earlier life.
//!
//! Not modelled: congestion control, packets (a segment is what one write accepted), and acknowledgements as messages
//! (a read frees buffer space immediately, unless the reverse direction is blocked).

mod faults;
mod segments;
mod streams;

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use seedbed_io::NodeId;

use super::frames::Frames;
use super::{Effects, Frame, NetConfig, NetTrace, Profile, Slowness, TraceHook, TraceWhat};
use crate::draw::Draws;

/// Time since the start of the simulation.
pub(super) type At = Duration;

/// Identifies one end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EndId {
    pub(super) connection: u64,
    /// 0 is the connecting end, and 1 the accepting end.
    pub(super) end: usize,
}

/// All hosts, links and connections.
pub(super) struct Wire {
    draws: Draws,
    config: NetConfig,
    hosts: BTreeMap<NodeId, Host>,
    links: BTreeMap<(NodeId, NodeId), Link>,
    connections: BTreeMap<u64, Connection>,
    last_connection: u64,
    obstacles: BTreeMap<u64, Obstacle>,
    last_obstacle: u64,
    agenda: Agenda,
    effects: Effects,
    trace: Option<TraceHook>,
    woken: Vec<Waker>,
    pump: Option<(Option<At>, Waker)>,
}

/// A machine with one process.
struct Host {
    /// Grows when the process ends.
    life: u64,
    power: bool,
    running: bool,
    listeners: BTreeMap<u16, Listening>,
    last_port: u16,
}

#[derive(Default)]
struct Listening {
    backlog: VecDeque<u64>,
    accepter: Option<Waker>,
}

/// One direction between two hosts.
struct Link {
    profile: Profile,
    /// The profile that the calm restores.
    usual: Profile,
    /// When the queued segments will have left.
    free_at: At,
    /// When the last segment that a narrow link has slowed will have left.
    slowed_until: At,
    /// The number of connections opened in this direction. It is part of their names.
    connections: u64,
}

/// A fault that blocks or delays segments.
struct Obstacle {
    kind: ObstacleKind,
    ways: Vec<(NodeId, NodeId)>,
    held: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ObstacleKind {
    /// Packets are lost. Senders retransmit, and eventually time out.
    Partition,
    /// Packets are held, and all arrive when the clog ends.
    Clog,
    /// The receiver has no power.
    Power,
    /// Packets arrive, and take longer.
    Slow(Slowness),
}

impl ObstacleKind {
    fn words(self) -> String {
        match self {
            ObstacleKind::Partition => "partition".to_string(),
            ObstacleKind::Clog => "clog".to_string(),
            ObstacleKind::Power => "power".to_string(),
            ObstacleKind::Slow(Slowness { latency, bytes_per_second, loss_percent }) => {
                let limits = [
                    (!latency.is_zero()).then(|| format!("{latency:?} more")),
                    bytes_per_second.map(|bytes| format!("{bytes} bytes a second")),
                    (loss_percent > 0).then(|| format!("{loss_percent} % lost")),
                ];
                let limits = Vec::from_iter(limits.into_iter().flatten()).join(", ");
                if limits.is_empty() { "slow link".to_string() } else { format!("slow link ({limits})") }
            }
        }
    }
}

struct Connection {
    /// `n1-n3/conn4`.
    name: String,
    port: u16,
    ends: [End; 2],
    /// Way `i` is from end `i` to the other one.
    ways: [Way; 2],
    /// Whether segments for a closed end get no RST.
    silent: bool,
}

struct End {
    node: NodeId,
    life: u64,
    state: EndState,
    /// Set after a reset or a timeout.
    error: Option<io::ErrorKind>,
    inbox: VecDeque<Bytes>,
    eof: bool,
    fin_sent: bool,
    reads: u64,
    writes: u64,
    /// The task that waits to connect or to read.
    reader: Option<Waker>,
    writer: Option<Waker>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EndState {
    /// The handshake is incomplete.
    Opening,
    Open,
    /// The end is closed.
    Gone,
}

#[derive(Default)]
struct Way {
    flight: VecDeque<Segment>,
    /// Segments submitted so far.
    segments: u64,
    /// Bytes accepted and not yet read by the peer.
    outstanding: usize,
    /// Bytes that were read, but whose acknowledgement is blocked.
    read_unheard: usize,
    accepted: u64,
    delivered: u64,
    /// The obstacle that blocks the first segment. 0 means that the receiver has no power.
    held: Option<u64>,
    /// When the sender began to wait for a blocked acknowledgement.
    stalled: Option<At>,
    releases: u64,
    frames: Frames,
    /// The connection is cut when this many bytes were delivered.
    cut_at: Option<u64>,
    /// The sender loses the connection when this many bytes were accepted.
    lost_at: Option<u64>,
    /// The hook is called again when this many bytes were accepted.
    tell_at: Option<u64>,
}

impl Way {
    /// The value of `accepted` at the end of `frame`, whose header is being written.
    fn end_of<K>(&self, frame: Frame<K>) -> u64 {
        self.accepted + frame.len.saturating_sub(self.frames.begun()) as u64
    }
}

struct Segment {
    due: At,
    payload: Payload,
}

enum Payload {
    Syn,
    SynAck,
    Refuse,
    Ack,
    Data(Bytes),
    Fin,
    Rst,
}

/// The scheduled events. Those with equal times keep their insertion order.
#[derive(Default)]
struct Agenda {
    entries: BTreeMap<(At, u64), Due>,
    last: u64,
}

#[derive(Clone, Copy)]
enum Due {
    Arrival { connection: u64, way: usize },
    GiveUp { connection: u64, way: usize, since: At },
}

impl Agenda {
    fn add(&mut self, at: At, due: Due) {
        self.last += 1;
        self.entries.insert((at, self.last), due);
    }
}

/// The part of a buffer that the next write accepts. It never spans two frames.
pub(super) struct Prepared<K> {
    pub(super) bytes: usize,
    /// The frame whose header this write completes.
    pub(super) frame: Option<Frame<K>>,
}

impl Wire {
    pub(super) fn new(draws: Draws, config: NetConfig) -> Wire {
        Wire {
            draws,
            config,
            hosts: BTreeMap::new(),
            links: BTreeMap::new(),
            connections: BTreeMap::new(),
            last_connection: 0,
            obstacles: BTreeMap::new(),
            last_obstacle: 0,
            agenda: Agenda::default(),
            effects: Effects::default(),
            trace: None,
            woken: Vec::new(),
            pump: None,
        }
    }

    pub(super) fn set_trace(&mut self, trace: Option<TraceHook>) {
        self.trace = trace;
    }

    pub(super) fn effects(&self) -> Effects {
        self.effects
    }

    pub(super) fn connections(&self) -> usize {
        self.connections.len()
    }

    // Time.

    /// Processes every agenda entry that is due at `now`.
    pub(super) fn settle(&mut self, now: At) {
        while let Some(entry) = self.agenda.entries.first_entry()
            && entry.key().0 <= now
        {
            match entry.remove() {
                Due::Arrival { connection, way } => self.arrive(connection, way, now),
                Due::GiveUp { connection, way, since } => self.give_up(connection, way, since, now),
            }
        }
    }

    /// Registers the delivery task, and returns when the next entry is due.
    pub(super) fn arm(&mut self, pump: &Waker) -> Option<At> {
        let next = self.agenda.entries.first_key_value().map(|((at, _), _)| *at);
        self.pump = Some((next, pump.clone()));
        next
    }

    /// Takes the wakers of the affected tasks. They include the delivery task if an entry is due before it would wake.
    pub(super) fn woken(&mut self) -> Vec<Waker> {
        let next = self.agenda.entries.first_key_value().map(|((at, _), _)| *at);
        if let Some((known, _)) = &self.pump
            && next.is_some_and(|next| known.is_none_or(|known| next < known))
        {
            self.woken.extend(self.pump.take().map(|(_, waker)| waker));
        }
        std::mem::take(&mut self.woken)
    }

    // Hosts.

    /// Starts the process of `node`, and its machine if it has no power. Returns its life.
    pub(super) fn boot(&mut self, node: NodeId, now: At) -> u64 {
        let host = self.hosts.entry(node).or_insert_with(Host::new);
        if host.running {
            self.crash(node, now);
        }
        let host = self.hosts.entry(node).or_insert_with(Host::new);
        let dark = !std::mem::replace(&mut host.power, true);
        host.running = true;
        let life = host.life;
        if dark {
            self.release(ObstacleKind::Power, now);
        }
        life
    }

    /// Ends the process of `node`. Its machine stays up and closes the process's connections.
    pub(super) fn crash(&mut self, node: NodeId, now: At) {
        let Some(host) = self.hosts.get_mut(&node).filter(|host| host.running) else { return };
        host.end_life();
        for id in self.ends_of(node) {
            let end = self.end(id);
            let (opened, unread) = (end.state == EndState::Open, !end.inbox.is_empty());
            let rst = unread || self.draws.chance(format_args!("link/{}/crash{}", self.name(id), id.end), 0.5);
            if opened && rst {
                self.abandon(id, Payload::Rst, now);
            } else {
                self.abandon(id, Payload::Fin, now);
            }
        }
    }

    /// Cuts the power of `node`. Peers are not notified.
    pub(super) fn power_loss(&mut self, node: NodeId, now: At) {
        let Some(host) = self.hosts.get_mut(&node).filter(|host| host.power) else { return };
        host.end_life();
        host.power = false;
        for id in self.ends_of(node) {
            let end = self.end(id);
            end.state = EndState::Gone;
            let unread: usize = end.inbox.drain(..).map(|bytes| bytes.len()).sum();
            self.effects.bytes_dropped += unread as u64;
            // Segments in flight still arrive. Those that await retransmission are lost with their sender.
            if self.way(id).held.is_some() {
                self.drop_flight(id, now);
            }
            self.collect(id.connection);
        }
    }

    fn ends_of(&self, node: NodeId) -> Vec<EndId> {
        let mut ends = Vec::new();
        for (connection, at) in &self.connections {
            for (end, side) in at.ends.iter().enumerate() {
                // An accepting end does not belong to the host until its SYN arrives.
                let reached = side.life > 0;
                if side.node == node && side.state != EndState::Gone && reached {
                    ends.push(EndId { connection: *connection, end });
                }
            }
        }
        ends
    }

    /// Whether this life of `node` is still running.
    pub(super) fn lives(&self, node: NodeId, life: u64) -> bool {
        self.hosts.get(&node).is_some_and(|host| host.running && host.life == life)
    }

    // Listeners.

    pub(super) fn listen(&mut self, node: NodeId, addr: &str) -> io::Result<u16> {
        let (at, port) = parse(addr)?;
        if at != node {
            let message = format!("{addr} is not an address of {node}");
            return Err(io::Error::new(io::ErrorKind::AddrNotAvailable, message));
        }
        let host = self.hosts.get_mut(&node).ok_or_else(|| no_host(node))?;
        let port = if port == 0 { host.free_port()? } else { port };
        if host.listeners.contains_key(&port) {
            return Err(io::Error::new(io::ErrorKind::AddrInUse, format!("{node}:{port} is in use")));
        }
        host.listeners.insert(port, Listening::default());
        Ok(port)
    }

    /// Takes the next connection from the listener's backlog.
    pub(super) fn poll_accept(&mut self, node: NodeId, port: u16, waker: &Waker) -> Poll<io::Result<EndId>> {
        let listening = self.hosts.get_mut(&node).and_then(|host| host.listeners.get_mut(&port));
        let Some(listening) = listening else {
            return Poll::Ready(Err(io::ErrorKind::NotConnected.into()));
        };
        match listening.backlog.pop_front() {
            Some(connection) => Poll::Ready(Ok(EndId { connection, end: 1 })),
            None => {
                listening.accepter = Some(waker.clone());
                Poll::Pending
            }
        }
    }

    pub(super) fn unlisten(&mut self, node: NodeId, port: u16, now: At) {
        let listening = self.hosts.get_mut(&node).and_then(|host| host.listeners.remove(&port));
        for connection in listening.unwrap_or_default().backlog {
            self.abandon(EndId { connection, end: 1 }, Payload::Rst, now);
        }
    }

    // Access.

    pub(super) fn hosts(&self) -> Vec<NodeId> {
        self.hosts.keys().copied().collect()
    }

    /// Drops a connection with no open end and no segment in flight.
    fn collect(&mut self, connection: u64) {
        let Some(at) = self.connections.get(&connection) else { return };
        let quiet = at.ways.iter().all(|way| way.flight.is_empty());
        let gone = |end: &End| end.state == EndState::Gone;
        // No process holds an accepting end that is still opening.
        let unaccepted = at.ends[1].state == EndState::Opening;
        if quiet && gone(&at.ends[0]) && (gone(&at.ends[1]) || unaccepted) {
            self.connections.remove(&connection);
        }
    }

    fn connection(&self, id: EndId) -> &Connection {
        &self.connections[&id.connection]
    }

    fn nodes(&self, id: EndId) -> [NodeId; 2] {
        let ends = &self.connection(id).ends;
        [ends[id.end].node, ends[1 - id.end].node]
    }

    fn end(&mut self, id: EndId) -> &mut End {
        &mut self.connections.get_mut(&id.connection).expect("a connection stays as long as an end is held").ends
            [id.end]
    }

    fn way(&mut self, id: EndId) -> &mut Way {
        &mut self.connections.get_mut(&id.connection).expect("a connection stays as long as an end is held").ways
            [id.end]
    }

    fn link(&mut self, from: NodeId, to: NodeId) -> &mut Link {
        let profile = self.config.link;
        self.links.entry((from, to)).or_insert(Link {
            profile,
            usual: profile,
            free_at: Duration::ZERO,
            slowed_until: Duration::ZERO,
            connections: 0,
        })
    }

    fn note(&self, id: EndId, what: TraceWhat, bytes: &[u8], now: At) {
        if let Some(trace) = &self.trace {
            let [from, to] = self.nodes(id);
            trace(&NetTrace { at: now, from, to, connection: &self.connection(id).name, what, bytes });
        }
    }

    fn note_obstacle(&self, obstacle: &Obstacle, what: TraceWhat, now: At) {
        let Some(trace) = &self.trace else { return };
        let kind = obstacle.kind.words();
        for (from, to) in &obstacle.ways {
            trace(&NetTrace { at: now, from: *from, to: *to, connection: &kind, what, bytes: &[] });
        }
    }
}

impl Host {
    fn new() -> Host {
        Host { life: 1, power: true, running: false, listeners: BTreeMap::new(), last_port: 49_151 }
    }

    fn end_life(&mut self) {
        self.life += 1;
        self.running = false;
        // Connections in their backlogs are ends of this host like all others.
        self.listeners.clear();
    }

    fn free_port(&mut self) -> io::Result<u16> {
        for _ in 0..=u16::MAX {
            self.last_port = self.last_port.checked_add(1).unwrap_or(49_152);
            if !self.listeners.contains_key(&self.last_port) {
                return Ok(self.last_port);
            }
        }
        Err(io::ErrorKind::AddrInUse.into())
    }
}

impl End {
    fn new(node: NodeId, life: u64) -> End {
        End {
            node,
            life,
            state: EndState::Opening,
            error: None,
            inbox: VecDeque::new(),
            eof: false,
            fin_sent: false,
            reads: 0,
            writes: 0,
            reader: None,
            writer: None,
        }
    }
}

/// Parses an address like `n3:7000`.
fn parse(addr: &str) -> io::Result<(NodeId, u16)> {
    let parsed = addr.rsplit_once(':').and_then(|(host, port)| {
        let node = host.strip_prefix('n')?.parse().ok()?;
        Some((NodeId(node), port.parse().ok()?))
    });
    parsed.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, format!("{addr} is not like n3:7000")))
}

fn no_host(node: NodeId) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("there is no host {node}"))
}
