//! Segments: when they leave, when they arrive, and how the receiving end handles them.

use std::io;
use std::time::Duration;

use bytes::{Buf, Bytes};
use seedbed_io::NodeId;

use super::faults::{between, slow_links};
use super::{At, Connection, Due, End, EndId, EndState, ObstacleKind, Payload, Segment, Wire};
use crate::net::{Slowness, TraceWhat};

impl Wire {
    pub(super) fn send(&mut self, id: EndId, payload: Payload, delay: Duration, now: At) {
        let [from, to] = self.nodes(id);
        let bytes = match &payload {
            Payload::Data(bytes) => bytes.clone(),
            _ => Bytes::new(),
        };
        let slowness = self.slowness(from, to);
        let link = self.link(from, to);
        let profile = link.profile.with(&slowness);
        let is_narrower = profile.bytes_per_second < link.profile.bytes_per_second;
        let nanos = bytes.len() as u128 * 1_000_000_000 / u128::from(profile.bytes_per_second.max(1));
        let transfer = Duration::from_nanos(nanos.try_into().unwrap_or(u64::MAX));
        let left = link.free_at.max(now) + transfer;
        link.free_at = left;
        if is_narrower {
            link.slowed_until = left;
        }
        let Connection { name, ways, .. } = self.connections.get_mut(&id.connection).expect("it sends");
        let way = &mut ways[id.end];
        way.segments += 1;
        let number = way.segments;
        let direction = if id.end == 0 { "out" } else { "back" };
        let draws = &self.draws;
        let segment = format_args!("link/{name}/{direction}/segment{number}");
        let (least, most) = (profile.latency_min, profile.latency_max);
        let mut latency = if most.is_zero() { least } else { draws.duration(segment, least, most) };
        latency += slowness.latency;
        let mut is_slowed = !slowness.latency.is_zero() || (is_narrower && !bytes.is_empty());
        if profile.loss > 0.0
            && draws.chance(format_args!("link/{name}/{direction}/segment{number}/loss"), profile.loss)
        {
            // TCP retransmits after a timeout, so a lost packet arrives late.
            let name = format_args!("link/{name}/{direction}/segment{number}/again");
            latency += draws.duration(name, Duration::from_millis(200), Duration::from_millis(1000));
            self.effects.segments_lost += 1;
            is_slowed |= slowness.loss_percent > 0;
        }
        // A segment that is due early still waits for the segments before it.
        let due = left + latency + delay;
        let what = payload.what();
        way.flight.push_back(Segment { due, payload });
        self.agenda.add(due, Due::Arrival { connection: id.connection, way: id.end });
        self.note(id, TraceWhat::Sent(what), &bytes, now);
        if is_slowed {
            self.effects.segments_slowed += 1;
            slow_links(&mut self.obstacles, from, to).for_each(|(held, _)| *held += 1);
        }
    }

    /// The combined effect of all slow-link obstacles of a direction.
    fn slowness(&mut self, from: NodeId, to: NodeId) -> Slowness {
        let all = slow_links(&mut self.obstacles, from, to).map(|(_, slowness)| slowness);
        all.reduce(|one, other| one.and(&other)).unwrap_or_default()
    }

    /// Delivers the due segments of a way until one is blocked.
    pub(super) fn arrive(&mut self, connection: u64, way: usize, now: At) {
        let id = EndId { connection, end: way };
        loop {
            let Some(at) = self.connections.get_mut(&connection) else { return };
            let [from, to] = [at.ends[way].node, at.ends[1 - way].node];
            let way = &mut at.ways[way];
            if way.held.is_some() {
                // Count it for the current obstacle. The original one may be gone.
                let placed = between(&self.obstacles, &self.hosts, from, to).map_or(0, |(placed, _)| placed);
                self.count_held(placed);
                return;
            }
            if way.flight.front().is_none_or(|first| first.due > now) {
                return;
            }
            if let Some((placed, kind)) = between(&self.obstacles, &self.hosts, from, to) {
                way.held = Some(placed);
                self.count_held(placed);
                let sender_is_dark = self.hosts.get(&from).is_none_or(|host| !host.power);
                if sender_is_dark {
                    // A sender without power cannot retransmit.
                    self.drop_flight(id, now);
                    self.collect(connection);
                } else if kind != ObstacleKind::Clog {
                    self.stall(id, now);
                }
                return;
            }
            let Some(segment) = way.flight.pop_front() else { return };
            self.deliver(id, segment.payload, now);
            self.collect(connection);
        }
    }

    fn count_held(&mut self, placed: u64) {
        match self.obstacles.get_mut(&placed) {
            Some(obstacle) => {
                obstacle.held += 1;
                self.effects.segments_held += 1;
            }
            // There is no obstacle, so the receiver has no power.
            None => self.effects.segments_unheard += 1,
        }
    }

    fn deliver(&mut self, id: EndId, payload: Payload, now: At) {
        let [from, to] = self.nodes(id);
        let back = EndId { end: 1 - id.end, ..id };
        let what = payload.what();
        let bytes = match &payload {
            Payload::Data(bytes) => bytes.clone(),
            _ => Bytes::new(),
        };
        let received = self.receive(back, payload, now);
        if !received {
            self.effects.bytes_dropped += bytes.len() as u64;
            self.note(id, TraceWhat::Dropped(what), &bytes, now);
            let silent = self.connection(id).silent;
            let sender = self.end(id);
            let waits = sender.state != EndState::Gone && sender.error.is_none();
            if waits && silent {
                self.stall(id, now);
            } else if waits {
                self.effects.resets += 1;
                self.send(back, Payload::Rst, Duration::ZERO, now);
            }
            return;
        }
        self.note(id, TraceWhat::Delivered(what), &bytes, now);
        // The acknowledgement has to come back.
        if between(&self.obstacles, &self.hosts, to, from).is_some_and(|(_, kind)| kind != ObstacleKind::Clog) {
            self.stall(id, now);
        }
        let way = self.way(id);
        if way.cut_at.is_some_and(|at| way.delivered >= at) {
            self.cut(id.connection, now);
        }
    }

    /// Passes a segment to the receiving end. Returns false if that end cannot take it.
    fn receive(&mut self, id: EndId, payload: Payload, now: At) -> bool {
        let port = self.connection(id).port;
        let node = self.end(id).node;
        let (running, life) = self.hosts.get(&node).map_or((false, 0), |host| (host.running, host.life));
        let usable = |end: &End| end.state == EndState::Open && end.error.is_none();
        match payload {
            Payload::Syn => {
                let listens = running && self.hosts.get(&node).is_some_and(|host| host.listeners.contains_key(&port));
                if listens {
                    self.end(id).life = life;
                    self.send(id, Payload::SynAck, Duration::ZERO, now);
                } else {
                    self.end(id).state = EndState::Gone;
                    self.send(id, Payload::Refuse, Duration::ZERO, now);
                }
                true
            }
            Payload::SynAck => {
                let end = self.end(id);
                if end.state != EndState::Opening || end.error.is_some() {
                    return false;
                }
                end.state = EndState::Open;
                let waker = end.reader.take();
                self.woken.extend(waker);
                self.send(id, Payload::Ack, Duration::ZERO, now);
                true
            }
            Payload::Refuse => {
                if self.end(id).state == EndState::Opening {
                    self.effects.connections_refused += 1;
                }
                self.fail(id, io::ErrorKind::ConnectionRefused);
                true
            }
            Payload::Ack => {
                let end = self.end(id);
                if end.state != EndState::Opening || end.life != life {
                    return false;
                }
                end.state = EndState::Open;
                let listening = self.hosts.get_mut(&node).and_then(|host| host.listeners.get_mut(&port));
                let Some(listening) = listening else {
                    self.end(id).state = EndState::Gone;
                    return false;
                };
                listening.backlog.push_back(id.connection);
                let waker = listening.accepter.take();
                self.woken.extend(waker);
                true
            }
            Payload::Data(bytes) => {
                let end = self.end(id);
                if !usable(end) {
                    return false;
                }
                let len = bytes.len() as u64;
                if bytes.has_remaining() {
                    end.inbox.push_back(bytes);
                }
                let waker = end.reader.take();
                self.woken.extend(waker);
                self.way(EndId { end: 1 - id.end, ..id }).delivered += len;
                self.effects.bytes_delivered += len;
                true
            }
            Payload::Fin => {
                let end = self.end(id);
                if end.state == EndState::Gone {
                    // It has closed as well.
                    return true;
                }
                end.eof = true;
                let waker = end.reader.take();
                self.woken.extend(waker);
                true
            }
            Payload::Rst => {
                self.fail(id, io::ErrorKind::ConnectionReset);
                true
            }
        }
    }

    /// Fails an end. Bytes that were already delivered to it can still be read.
    pub(super) fn fail(&mut self, id: EndId, error: io::ErrorKind) {
        let end = self.end(id);
        if end.state == EndState::Gone {
            return;
        }
        end.error.get_or_insert(error);
        let wakers = [end.reader.take(), end.writer.take()];
        self.woken.extend(wakers.into_iter().flatten());
    }

    pub(super) fn drop_flight(&mut self, id: EndId, now: At) {
        let way = self.way(id);
        way.held = None;
        way.stalled = None;
        let flight = std::mem::take(&mut way.flight);
        for segment in flight {
            let what = segment.payload.what();
            let Payload::Data(bytes) = segment.payload else { continue };
            self.effects.bytes_dropped += bytes.len() as u64;
            self.note(id, TraceWhat::Dropped(what), &bytes, now);
        }
    }
}

impl Payload {
    fn what(&self) -> &'static str {
        match self {
            Payload::Syn => "syn",
            Payload::SynAck => "syn-ack",
            Payload::Refuse => "refuse",
            Payload::Ack => "ack",
            Payload::Data(_) => "data",
            Payload::Fin => "fin",
            Payload::Rst => "rst",
        }
    }
}
