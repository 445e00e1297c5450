//! What the simulated network is, as a pure state machine: the time is passed in, wakers are handed out.
//!
//! A connection is two [`End`]s and two [`Way`]s. All that happens on a connection travels as a [`Segment`] on one of
//! its ways, in order: the handshake (SYN, SYN-ACK, ACK), data, FIN, RST. A segment gets its arrival time when it is
//! submitted; an [`Agenda`] entry says so. A way whose segment comes due while something is in between stops and keeps
//! all that follows, as TCP does that retransmits; when the obstacle is gone it goes on, and if that takes too long the
//! sender gives up.
//!
//! A host has a life, which ends with its process. An end belongs to the life that made it: what arrives for an end
//! whose life is over is answered with RST, by a host that has power.
//!
//! Not here: congestion control, packets (a segment is what one write accepted), acknowledgements as messages (what was
//! read is free again at once, unless the way back is obstructed).

mod faults;
mod frames;
mod segments;
mod streams;

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use engine::types::NodeId;

use super::{Effects, Frame, NetConfig, NetTrace, Profile, Slowness, TraceHook, TraceWhat};
use crate::draw::Draws;
use frames::Frames;

/// Time since the start of the simulation.
pub(super) type At = Duration;

/// One end of a connection, as a handle names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EndId {
    pub(super) connection: u64,
    /// 0: the one that connected; 1: the one that accepted.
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

/// The way from one host to another.
struct Link {
    profile: Profile,
    /// When all that was submitted so far has left.
    free_at: At,
    /// Connections made from the one to the other: the number is part of the name of each.
    connections: u64,
}

/// What keeps segments from arriving, or from arriving in time.
struct Obstacle {
    kind: ObstacleKind,
    ways: Vec<(NodeId, NodeId)>,
    held: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ObstacleKind {
    /// Packets are lost: senders retransmit, and after a while give up.
    Partition,
    /// Packets are late: all of them come when it ends.
    Clog,
    /// The receiver has no power.
    Power,
    /// Packets arrive, and take longer.
    Slow(Slowness),
}

struct Connection {
    /// `n1-n3/conn4`.
    name: String,
    port: u16,
    ends: [End; 2],
    /// Way `i` is from end `i` to the other one.
    ways: [Way; 2],
    /// What arrives for an end that is not there is not answered.
    silent: bool,
}

struct End {
    node: NodeId,
    life: u64,
    state: EndState,
    /// The peer has reset the connection, or it was given up.
    error: Option<io::ErrorKind>,
    inbox: VecDeque<Bytes>,
    eof: bool,
    fin_sent: bool,
    reads: u64,
    writes: u64,
    /// Waits to be connected or to read.
    reader: Option<Waker>,
    writer: Option<Waker>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EndState {
    /// The handshake is not over.
    Opening,
    Open,
    /// Nobody holds it any more.
    Gone,
}

#[derive(Default)]
struct Way {
    flight: VecDeque<Segment>,
    /// Segments submitted so far.
    segments: u64,
    /// Bytes accepted and not yet read by the peer.
    outstanding: usize,
    /// Read, but the sender cannot know it yet.
    read_unheard: usize,
    accepted: u64,
    delivered: u64,
    /// The obstacle that is in front of the first segment; 0: the receiver has no power.
    held: Option<u64>,
    /// Since when the sender waits for an acknowledgement that cannot come.
    stalled: Option<At>,
    releases: u64,
    frames: Frames,
    /// The connection is cut when this many bytes were delivered.
    cut_at: Option<u64>,
    /// The sender loses the connection when this many bytes were accepted.
    lost_at: Option<u64>,
    /// When so many bytes were accepted, this frame has left, and the hook wants to know.
    tell_at: Option<(u64, Frame)>,
}

impl Way {
    /// How many bytes will have been accepted when all of `frame` has, whose header is being written.
    fn end_of(&self, frame: Frame) -> u64 {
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

/// What is due when; entries of the same time in the order in which they were made.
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

/// What a write is about to hand over: whole by itself or a part of one frame.
pub(super) struct Prepared {
    pub(super) bytes: usize,
    /// The frame whose header becomes complete with it.
    pub(super) frame: Option<Frame>,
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

    /// Lets everything happen that is due at `now`.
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

    /// Remembers who waits for the next entry, and says when it is due.
    pub(super) fn arm(&mut self, pump: &Waker) -> Option<At> {
        let next = self.agenda.entries.first_key_value().map(|((at, _), _)| *at);
        self.pump = Some((next, pump.clone()));
        next
    }

    /// Everybody who has to look again; the pump is among them if something is due earlier than it knows.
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

    /// The process of `node` ends, its machine goes on: it closes what the process had open.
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

    /// The machine of `node` goes dark: nobody is told.
    pub(super) fn power_loss(&mut self, node: NodeId, now: At) {
        let Some(host) = self.hosts.get_mut(&node).filter(|host| host.power) else { return };
        host.end_life();
        host.power = false;
        for id in self.ends_of(node) {
            let end = self.end(id);
            end.state = EndState::Gone;
            let unread: usize = end.inbox.drain(..).map(|bytes| bytes.len()).sum();
            self.effects.bytes_dropped += unread as u64;
            // What has left is on its way; what waits to be sent again is lost with its sender.
            if self.way(id).held.is_some() {
                self.drop_flight(id, now);
            }
            self.collect(id.connection);
        }
    }

    fn ends_of(&self, node: NodeId) -> Vec<EndId> {
        let mut ends = Vec::new();
        for (connection, at) in &self.connections {
            for end in 0..2 {
                // An end that waits for its SYN is not the host's yet.
                let reached = at.ends[end].life > 0;
                if at.ends[end].node == node && at.ends[end].state != EndState::Gone && reached {
                    ends.push(EndId { connection: *connection, end });
                }
            }
        }
        ends
    }

    /// Whether the process that has this handle still runs.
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

    /// The next connection that was made to the listener.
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

    /// Forgets a connection that nobody holds and on which nothing is under way.
    fn collect(&mut self, connection: u64) {
        let Some(at) = self.connections.get(&connection) else { return };
        let quiet = at.ways.iter().all(|way| way.flight.is_empty());
        let gone = |end: &End| end.state == EndState::Gone;
        // An accepting end that is still opening is held by nobody.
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
        self.links.entry((from, to)).or_insert(Link { profile, free_at: Duration::ZERO, connections: 0 })
    }

    fn note(&self, id: EndId, what: TraceWhat, bytes: &[u8], now: At) {
        if let Some(trace) = &self.trace {
            let [from, to] = self.nodes(id);
            trace(&NetTrace { at: now, from, to, connection: &self.connection(id).name, what, bytes });
        }
    }

    fn note_obstacle(&self, obstacle: &Obstacle, what: TraceWhat, now: At) {
        let Some(trace) = &self.trace else { return };
        let kind = format!("{:?}", obstacle.kind).to_lowercase();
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

/// `n3:7000`.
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
