//! Counts the answers that confirm a node's roster. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::protocol::roster::{Roster, RosterAnswer, Seat, Vouch, can_serve_alone};
use crate::server::follower::Moment;
use crate::types::{NodeId, RegionId, ReplicaId};

#[derive(Clone)]
pub(super) struct Tally {
    node: NodeId,
    /// The nodes of the configuration. One that has not joined counts as silent, because it may join on meta's side.
    nodes: Vec<NodeId>,
    roster: Roster,
    own: Vouch,
    /// When the last question was sent that meta's leader has answered.
    by_meta: Option<Moment>,
    /// The same for each peer's vouch, and whether that peer has joined.
    by_peers: BTreeMap<NodeId, (Moment, bool)>,
}

impl Tally {
    /// `stored` is none if the node may have forgotten a roster.
    pub(crate) fn new(node: NodeId, nodes: Vec<NodeId>, has_joined: bool, stored: Option<Roster>) -> Tally {
        let is_void = stored.is_none();
        let roster = stored.unwrap_or_default();
        let own = Vouch { version: roster.version(), has_joined, is_void };
        Tally { node, nodes, roster, own, by_meta: None, by_peers: BTreeMap::new() }
    }

    pub(crate) fn roster(&self) -> &Roster {
        &self.roster
    }

    pub(crate) fn vouch(&self) -> Vouch {
        self.own
    }

    /// Whether this replica of the node must not serve any more.
    pub(crate) fn has_ended(&self, region: RegionId, replica: ReplicaId) -> bool {
        let roster = &self.roster;
        roster.has_dropped(region.table()) || roster.outcasts.contains(&replica) || roster.removed.contains(&self.node)
    }

    /// The node is about to ask meta for a rejoin.
    pub(crate) fn record_join(&mut self) {
        self.own.has_joined = true;
    }

    /// From now on, the node vouches only for peers that know `roster`.
    pub(crate) fn promise(&mut self, roster: Roster) {
        self.own.version = self.own.version.max(roster.version());
        self.learn(roster);
    }

    pub(crate) fn record_answer(&mut self, peer: NodeId, asked: Moment, answer: RosterAnswer) {
        if answer.is_current {
            self.by_meta = Some(asked);
        }
        if answer.is_current && std::mem::take(&mut self.own.is_void) {
            self.promise(answer.roster);
        } else {
            self.learn(answer.roster);
        }
        self.record_vouch(peer, asked, answer.vouch);
    }

    /// Returns false if the peer has a newer roster. Its vouch does not count then.
    pub(crate) fn record_vouch(&mut self, peer: NodeId, asked: Moment, vouch: Vouch) -> bool {
        let is_known = vouch.version <= self.roster.version();
        let is_newest = self.by_peers.get(&peer).is_none_or(|(last, _)| last.timer <= asked.timer);
        if is_known && is_newest && !vouch.is_void {
            self.by_peers.insert(peer, (asked, vouch.has_joined));
        }
        is_known
    }

    /// The time since the roster was last confirmed.
    pub(crate) fn age(&self, now: Moment) -> Duration {
        let nodes = self.nodes.iter().filter(|node| !self.roster.removed.contains(node));
        let vouch_of = |node: &NodeId| match *node == self.node {
            true => (!self.own.is_void).then_some((Duration::ZERO, self.own.has_joined)),
            false => self.by_peers.get(node).map(|(asked, has_joined)| (asked.age(now), *has_joined)),
        };
        let vouches = Vec::from_iter(nodes.map(vouch_of));
        let suffices = |age_max: &Duration| {
            can_serve_alone(vouches.iter().map(|vouch| match *vouch {
                Some((age, has_joined)) if age <= *age_max => Seat::Here { has_joined },
                _ => Seat::Elsewhere,
            }))
        };

        let by_peers = vouches.iter().flatten().map(|(age, _)| *age).filter(suffices);
        let by_meta = self.by_meta.map_or(Duration::MAX, |asked| asked.age(now));
        by_peers.fold(by_meta, Duration::min)
    }

    fn learn(&mut self, roster: Roster) {
        if roster.version() > self.roster.version() {
            self.roster = roster;
        }
    }
}

#[cfg(test)]
mod tests {
    use seedbed_io::runtime::Instant;

    use super::*;
    use crate::types::{ProcedureId, Timestamp};

    fn tally(nodes: u64, stored: Option<Roster>) -> (Tally, Moment) {
        let now = Moment { timer: Instant::now(), wall: Timestamp(0) };
        (Tally::new(NodeId(1), (1..=nodes).map(NodeId).collect(), false, stored), now)
    }

    #[test]
    fn a_lease_needs_most_nodes_or_half_of_them_that_are_founders() {
        let founder = Vouch::default();
        for (nodes, vouch, is_enough) in [
            (3, founder, true),
            (3, Vouch { version: 1, ..founder }, false),
            (3, Vouch { is_void: true, ..founder }, false),
            (4, founder, true),
            (4, Vouch { has_joined: true, ..founder }, false),
            (5, founder, false),
        ] {
            let (mut tally, asked) = tally(nodes, Some(Roster::default()));
            tally.record_vouch(NodeId(2), asked, vouch);
            // The host was suspended, so only the wall clock has advanced.
            let age = tally.age(Moment { wall: Timestamp(7_000), ..asked });
            assert_eq!(age, if is_enough { Duration::from_secs(7) } else { Duration::MAX }, "{nodes}: {vouch:?}");
        }
    }

    #[test]
    fn only_meta_restores_a_forgotten_roster() {
        let (mut tally, now) = tally(3, None);
        for is_current in [false, true] {
            let roster = Roster { next_procedure: ProcedureId(5), ..Roster::default() };
            tally.record_answer(NodeId(2), now, RosterAnswer { roster, vouch: Vouch::default(), is_current });
            assert_eq!((tally.vouch().is_void, tally.age(now).is_zero()), (!is_current, is_current));
        }
        assert_eq!(tally.vouch().version, 5);
    }
}
