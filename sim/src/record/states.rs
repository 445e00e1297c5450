//! The states in which a run's events happened. Pure.
//!
//! The corpus reaches nearly every line, so lines alone no longer tell its runs apart. Many bugs need a second condition.
//! These features make the corpus keep a run in which a known event meets a new one.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use engine::event::Event;
use engine::meta::MetaState;
use engine::types::{LogId, MergeMode, NodeId, RegionId, ReplicaId};

use crate::facts::Model;
use crate::facts::log::Entry;
use crate::oracle::owed::{Health, Owed, Replica, World};

/// A subject and its value.
type Condition = (&'static str, &'static str);

#[derive(Default)]
pub(crate) struct States {
    logs: BTreeMap<ReplicaId, Log>,
    /// Each event with each condition of its region.
    conditions: BTreeSet<(&'static str, Condition)>,
    /// Each event of raft with each peer of its replica.
    peers: BTreeSet<(&'static str, Relation)>,
    /// What recoveries have lost, and what repairs have faced. The engine runs the same lines for most of these cases.
    cases: BTreeSet<String>,
}

/// The raft state of a replica, as its events have reported it.
#[derive(Clone, Copy, Default)]
struct Log {
    /// None until it has opened.
    region: Option<RegionId>,
    term: u64,
    last: Option<LogId>,
    purged: Option<LogId>,
    is_joint: bool,
}

/// How a peer compares with a replica.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Relation {
    term: Ordering,
    last_term: Ordering,
    last_index: Ordering,
    needs_snapshot: bool,
    is_joint: bool,
}

impl States {
    /// A recovery has lost these entries.
    pub(crate) fn on_loss(&mut self, lost: &[Arc<Entry>]) {
        self.cases
            .extend(lost.iter().filter_map(|entry| entry.kind()).map(|kind| format!("case:lost {}", kind.name())));
    }

    /// An ending starts to demand what the regions are `owed`.
    pub(crate) fn on_demands(&mut self, world: &World, owed: &Owed) {
        for (region, demands) in &owed.regions {
            if !demands.heals.is_ok_and(|heals| heals.has < heals.goal) {
                continue;
            }
            let flaw = |(node, replica): (&NodeId, &Replica)| match (world.nodes.get(node)?.health, replica) {
                (Health::Works, Replica::Intact) => None,
                (Health::Works, _) => Some(format!("{replica:?}")),
                (health, _) => Some(format!("{health:?}")),
            };
            let flaws = BTreeSet::from_iter(world.regions[region].replicas.iter().filter_map(flaw));
            self.cases.insert(format!(
                "case:repair of {} serves={}",
                Vec::from_iter(flaws).join(","),
                demands.serves.is_ok()
            ));
        }
    }

    pub(crate) fn on_event(&mut self, event: &Event, model: &Model, meta: &MetaState) {
        self.follow(model, event);
        // Every run applies entries in all its states, and most events are of this kind.
        let Some(region) = event.region().filter(|_| !matches!(event, Event::Applied { .. })) else { return };
        let Some(content) = model.region(region) else { return };
        let Some(schema) = content.newest() else { return };

        let mode = match content.mode() {
            MergeMode::LastRow => None,
            MergeMode::LastNonNull => Some("last_non_null"),
            MergeMode::Append => Some("append"),
        };
        let replicas = match model.replicas.opened(region).count() {
            ..3 => Some("few"),
            3 => None,
            4 => Some("four"),
            _ => Some("many"),
        };
        let paused = meta.views().filter(|(view, job)| job.is_paused && view.reads(region.table()));
        let conditions = [
            ("mode", mode),
            ("replicas", replicas),
            ("alters", amount(schema.version.saturating_sub(1) as usize)),
            ("indexes", amount(schema.indexes().len())),
            ("pins", amount(content.pins().len())),
            ("paused readers", amount(paused.count())),
            ("nodes down", amount(model.nodes.killed())),
        ];
        let held = conditions.into_iter().filter_map(|(subject, value)| Some((event.name(), (subject, value?))));
        self.conditions.extend(held);
    }

    pub(crate) fn features(&self) -> impl Iterator<Item = String> {
        let conditions =
            self.conditions.iter().map(|(event, (subject, value))| format!("state:{event} {subject}={value}"));
        let held = self.conditions.iter().map(|(_, (subject, value))| format!("condition:{subject}={value}"));
        conditions.chain(held).chain(self.cases.iter().cloned()).chain(self.peers.iter().map(|(event, peer)| {
            let Relation { term, last_term, last_index, needs_snapshot, is_joint } = peer;
            format!(
                "raft:{event} term={term:?} last={last_term:?}.{last_index:?} purged={needs_snapshot} joint={is_joint}"
            )
        }))
    }

    /// Compares a replica with its peers whenever its term or the ends of its log jump.
    fn follow(&mut self, model: &Model, event: &Event) {
        match event {
            Event::ReplicaOpened { region, replica, .. } => {
                self.compared(model, event, *replica).region = Some(*region)
            }
            Event::Appended { replica, entries } => {
                let log = self.logs.entry(*replica).or_default();
                log.last = entries.last().map(|(id, _)| *id).or(log.last);
            }
            Event::VoteSaved { replica, vote } => self.compared(model, event, *replica).term = vote.term,
            Event::BecameLeader { replica, term, .. } => self.compared(model, event, *replica).term = *term,
            Event::Truncated { replica, last } => self.compared(model, event, *replica).last = *last,
            Event::MembershipEffective { replica, voters, .. } => {
                self.compared(model, event, *replica).is_joint = voters.len() > 1
            }
            Event::Purged { replica, upto } | Event::SnapshotInstalled { replica, last: upto, .. } => {
                let log = self.compared(model, event, *replica);
                log.purged = Some(*upto);
                log.last = log.last.max(log.purged);
            }
            _ => {}
        }
    }

    /// Records how the peers compare with `replica` before `event`, and returns its state.
    fn compared(&mut self, model: &Model, event: &Event, replica: ReplicaId) -> &mut Log {
        let own = self.logs.get(&replica).copied().unwrap_or_default();
        let group = own.region.into_iter().flat_map(|region| model.replicas.opened(region));
        let term = |id: Option<LogId>| id.map(|id| id.term);
        let index = |id: Option<LogId>| id.map(|id| id.index);
        for peer in group.filter(|peer| *peer != replica).filter_map(|peer| self.logs.get(&peer)) {
            let relation = Relation {
                term: peer.term.cmp(&own.term),
                last_term: term(peer.last).cmp(&term(own.last)),
                last_index: index(peer.last).cmp(&index(own.last)),
                needs_snapshot: index(peer.last) < index(own.purged),
                is_joint: own.is_joint,
            };
            self.peers.insert((event.name(), relation));
        }
        self.logs.entry(replica).or_default()
    }
}

/// None is the usual state, and no feature.
fn amount(count: usize) -> Option<&'static str> {
    match count {
        0 => None,
        1 => Some("one"),
        _ => Some("many"),
    }
}

#[cfg(test)]
mod tests {
    use engine::types::Sequence;

    use super::*;

    #[test]
    fn a_leader_beside_a_longer_but_older_log_is_a_feature() {
        let (mut model, mut states, region) = (Model::default(), States::default(), RegionId::META);
        let mut follow = |event: Event| {
            model.on_event(&event);
            states.follow(&model, &event);
        };
        for (replica, term, index) in [(ReplicaId(1), 2, 5), (ReplicaId(2), 1, 9)] {
            follow(Event::ReplicaOpened { region, replica, flushed: None, flushed_sequence: Sequence(0) });
            follow(Event::Appended { replica, entries: vec![(LogId { term, index }, 0)] });
        }
        follow(Event::BecameLeader { region, replica: ReplicaId(1), term: 3 });
        assert_eq!(
            Vec::from_iter(states.features()),
            ["raft:BecameLeader term=Equal last=Less.Greater purged=false joint=false"]
        );
    }
}
