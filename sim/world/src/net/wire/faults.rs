//! Obstacles between hosts, and cut or half-open connections.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use seedbed_io::NodeId;

use super::{At, Connection, Due, End, EndId, EndState, Host, Obstacle, ObstacleKind, Wire};
use crate::net::{Profile, Slowness, TraceWhat};

impl Wire {
    /// Places an obstacle on these directions, and returns its number.
    pub(in crate::net) fn obstruct(&mut self, kind: ObstacleKind, ways: Vec<(NodeId, NodeId)>, now: At) -> u64 {
        self.last_obstacle += 1;
        let obstacle = Obstacle { kind, ways, held: 0 };
        self.note_obstacle(&obstacle, TraceWhat::Obstructed(self.last_obstacle), now);
        self.obstacles.insert(self.last_obstacle, obstacle);
        self.last_obstacle
    }

    /// Lifts an obstacle, and returns the number of segments that it held or slowed.
    pub(in crate::net) fn lift(&mut self, id: u64, now: At) -> u64 {
        let Some(obstacle) = self.obstacles.remove(&id) else { return 0 };
        self.note_obstacle(&obstacle, TraceWhat::Freed(id), now);
        self.release(obstacle.kind, now);
        obstacle.held
    }

    pub(in crate::net) fn held(&self, id: u64) -> u64 {
        self.obstacles.get(&id).map_or(0, |obstacle| obstacle.held)
    }

    pub(in crate::net) fn lift_all(&mut self, now: At) -> u64 {
        let ids: Vec<u64> = self.obstacles.keys().copied().collect();
        ids.into_iter().map(|id| self.lift(id, now)).sum()
    }

    pub(in crate::net) fn set_link(&mut self, from: NodeId, to: NodeId, profile: Profile) {
        self.link(from, to).profile = profile;
    }

    pub(in crate::net) fn reset_links(&mut self) {
        self.links.values_mut().for_each(|link| link.profile = link.usual);
    }

    pub(in crate::net) fn set_usual_link(&mut self, from: NodeId, to: NodeId, profile: Profile) {
        let link = self.link(from, to);
        (link.profile, link.usual) = (profile, profile);
    }

    pub(in crate::net) fn obstructed(&self, now: At) -> Vec<(NodeId, NodeId)> {
        let queued = self.links.iter().filter(|(_, link)| link.slowed_until > now).map(|(way, _)| *way);
        self.obstacles.values().flat_map(|obstacle| obstacle.ways.iter().copied()).chain(queued).collect()
    }

    /// The direction's profile with its slowdowns. None: a partition or a clog blocks it.
    pub(in crate::net) fn effective_link(&self, from: NodeId, to: NodeId) -> Option<Profile> {
        let mut slowness = Slowness::default();
        for obstacle in self.obstacles.values().filter(|obstacle| obstacle.ways.contains(&(from, to))) {
            let ObstacleKind::Slow(by) = obstacle.kind else { return None };
            slowness = slowness.and(&by);
        }
        let mut profile = self.links.get(&(from, to)).map_or(self.config.link, |link| link.profile).with(&slowness);
        profile.latency_min += slowness.latency;
        profile.latency_max += slowness.latency;
        Some(profile)
    }

    /// Resets both ends of each connection between two hosts. Segments in flight are lost.
    pub(in crate::net) fn cut_all(&mut self, a: NodeId, b: NodeId, now: At) -> u64 {
        let between = self.pairs(a, b);
        between.iter().for_each(|connection| self.cut(*connection, now));
        between.len() as u64
    }

    /// Makes `forgetful` lose its end of each connection to `other`. `other` gets RST when it sends, unless `silent` is
    /// set.
    pub(in crate::net) fn half_open(&mut self, forgetful: NodeId, other: NodeId, silent: bool, now: At) -> u64 {
        let between = self.pairs(forgetful, other);
        for connection in &between {
            let end = usize::from(self.connections[connection].ends[0].node != forgetful);
            let id = EndId { connection: *connection, end };
            if let Some(at) = self.connections.get_mut(connection) {
                at.silent = silent;
            }
            self.fail(id, io::ErrorKind::ConnectionReset);
            self.drop_flight(id, now);
            self.collect(*connection);
        }
        self.effects.half_open += between.len() as u64;
        between.len() as u64
    }

    fn pairs(&self, a: NodeId, b: NodeId) -> Vec<u64> {
        let alive = |end: &End| end.state == EndState::Open && end.error.is_none();
        self.connections
            .iter()
            .filter(|(_, at)| {
                let nodes = [at.ends[0].node, at.ends[1].node];
                (nodes == [a, b] || nodes == [b, a]) && at.ends.iter().all(alive)
            })
            .map(|(connection, _)| *connection)
            .collect()
    }

    pub(super) fn cut(&mut self, connection: u64, now: At) {
        if !self.connections.contains_key(&connection) {
            return;
        }
        self.effects.connections_cut += 1;
        for end in 0..2 {
            let id = EndId { connection, end };
            self.fail(id, io::ErrorKind::ConnectionReset);
            self.drop_flight(id, now);
        }
        self.note(EndId { connection, end: 0 }, TraceWhat::Cut, &[], now);
        self.collect(connection);
    }

    /// Starts the sender's timeout, unless it is running.
    pub(super) fn stall(&mut self, id: EndId, now: At) {
        let give_up = now + self.config.give_up;
        let way = self.way(id);
        if way.stalled.is_none() {
            way.stalled = Some(now);
            self.agenda.add(give_up, Due::GiveUp { connection: id.connection, way: id.end, since: now });
        }
    }

    pub(super) fn give_up(&mut self, connection: u64, way: usize, since: At, now: At) {
        let id = EndId { connection, end: way };
        if self.connections.get(&connection).is_none_or(|at| at.ways[way].stalled != Some(since)) {
            return;
        }
        if self.end(id).state != EndState::Gone {
            self.effects.given_up += 1;
        }
        self.fail(id, io::ErrorKind::TimedOut);
        self.drop_flight(id, now);
        self.note(id, TraceWhat::GivenUp, &[], now);
        self.collect(connection);
    }

    /// Resumes the ways that are no longer blocked after an obstacle of `kind` is gone.
    pub(super) fn release(&mut self, kind: ObstacleKind, now: At) {
        let all: Vec<u64> = self.connections.keys().copied().collect();
        for connection in all {
            for end in 0..2 {
                let id = EndId { connection, end };
                let [from, to] = self.nodes(id);
                let clear = between(&self.obstacles, &self.hosts, from, to).is_none();
                let clear_back = between(&self.obstacles, &self.hosts, to, from).is_none();
                self.resume(id, kind, clear, clear_back, now);
            }
        }
    }

    /// `clear` means that the way is unblocked, and `clear_back` that its acknowledgements are.
    fn resume(&mut self, id: EndId, kind: ObstacleKind, clear: bool, clear_back: bool, now: At) {
        let Connection { name, ends, ways, silent, .. } =
            self.connections.get_mut(&id.connection).expect("it is in the table");
        let way = &mut ways[id.end];
        if clear_back && !*silent {
            way.outstanding = way.outstanding.saturating_sub(std::mem::take(&mut way.read_unheard));
            way.stalled = way.stalled.filter(|_| way.held.is_some());
            self.woken.extend(ends[id.end].writer.take());
        }
        if !clear {
            return;
        }
        if way.held.take().is_none() {
            return;
        }
        way.stalled = None;
        way.releases += 1;
        // A clog releases immediately. After a partition, the sender's next retransmission takes a while because of
        // backoff.
        let again = match kind {
            ObstacleKind::Clog | ObstacleKind::Slow(_) => Duration::ZERO,
            ObstacleKind::Partition | ObstacleKind::Power => {
                let direction = if id.end == 0 { "out" } else { "back" };
                let name = format_args!("link/{name}/{direction}/retransmit{}", way.releases);
                self.draws.duration(name, Duration::from_millis(1), self.config.retransmit_max)
            }
        };
        let due = now + again;
        way.flight.iter_mut().for_each(|segment| segment.due = segment.due.max(due));
        for segment in &way.flight {
            self.agenda.add(segment.due, Due::Arrival { connection: id.connection, way: id.end });
        }
    }
}

/// What blocks the direction, if anything: an obstacle with its number, or a receiver without power.
pub(super) fn between(
    obstacles: &BTreeMap<u64, Obstacle>,
    hosts: &BTreeMap<NodeId, Host>,
    from: NodeId,
    to: NodeId,
) -> Option<(u64, ObstacleKind)> {
    let stops = |obstacle: &Obstacle| !matches!(obstacle.kind, ObstacleKind::Slow(_));
    let placed = obstacles.iter().find(|(_, obstacle)| stops(obstacle) && obstacle.ways.contains(&(from, to)));
    let dark = || hosts.get(&to).is_none_or(|host| !host.power).then_some((0, ObstacleKind::Power));
    placed.map(|(id, obstacle)| (*id, obstacle.kind)).or_else(dark)
}

/// The slow-link obstacles of a direction, each with its count of slowed segments.
pub(super) fn slow_links(
    obstacles: &mut BTreeMap<u64, Obstacle>,
    from: NodeId,
    to: NodeId,
) -> impl Iterator<Item = (&mut u64, Slowness)> {
    let between = obstacles.values_mut().filter(move |obstacle| obstacle.ways.contains(&(from, to)));
    between.filter_map(|Obstacle { kind, held, .. }| match kind {
        ObstacleKind::Slow(slowness) => Some((held, *slowness)),
        _ => None,
    })
}

impl Slowness {
    /// The worse value of each field.
    pub(super) fn and(&self, other: &Slowness) -> Slowness {
        let rates = [self.bytes_per_second, other.bytes_per_second];
        Slowness {
            latency: self.latency.max(other.latency),
            bytes_per_second: rates.into_iter().flatten().min(),
            loss_percent: self.loss_percent.max(other.loss_percent),
        }
    }
}

impl Profile {
    /// The profile of the slowed link. The caller adds the extra latency.
    pub(super) fn with(&self, slowness: &Slowness) -> Profile {
        Profile {
            bytes_per_second: self.bytes_per_second.min(slowness.bytes_per_second.unwrap_or(u64::MAX)),
            loss: self.loss.max(f64::from(slowness.loss_percent) / 100.0),
            ..*self
        }
    }
}
