//! The rules of raft that keep a leader from being behind its group. Pure.
//!
//! A breach loses an entry only after further faults. These checks report the breach itself.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use engine::types::{LogId, NodeId, RegionId, ReplicaId, Vote};

use super::{Checked, HELD, NAME, RaftOracle, Violation, excuse, fail, list, or_nothing};

/// The votes that one replica has saved.
#[derive(Default)]
pub(super) struct Ballots {
    /// By term: the candidate, and the last durable entry of the voter at that time.
    cast: BTreeMap<u64, (ReplicaId, Option<LogId>)>,
    /// In these terms, a crash may have come between the write of a vote and its event.
    unreported: Vec<RangeInclusive<u64>>,
}

impl Ballots {
    pub(crate) fn record(&mut self, vote: Vote, durable: Option<LogId>) {
        self.cast.entry(vote.term).or_insert((vote.voted_for, durable));
        if let Some(open) = self.unreported.pop_if(|terms| *terms.end() == u64::MAX) {
            self.unreported.push(*open.start()..=vote.term);
        }
    }

    pub(crate) fn on_crash(&mut self, last: Option<Vote>) {
        self.unreported.pop_if(|terms| *terms.end() == u64::MAX);
        self.unreported.push(last.map_or(0, |vote| vote.term)..=u64::MAX);
    }

    /// Whether the replica may rightly have elected a candidate whose log ends at `last`.
    fn supports(&self, term: u64, candidate: ReplicaId, last: Option<LogId>) -> bool {
        match self.cast.get(&term) {
            Some((chosen, own)) => *chosen == candidate && *own <= last,
            None => self.unreported.iter().any(|terms| terms.contains(&term)),
        }
    }
}

impl RaftOracle {
    /// The index of the last entry that any replica of the region knows as committed.
    pub(crate) fn last_committed(&self, region: RegionId) -> Option<u64> {
        let group = self.groups.get(self.group_of.get(self.first_of.get(&region)?)?)?;
        group.committed.keys().next_back().copied()
    }

    /// Checks that a read index covers what was `committed` before it was asked for.
    pub(crate) fn check_read_index(
        &mut self,
        region: RegionId,
        node: NodeId,
        committed: Option<u64>,
        found: LogId,
    ) -> Result<(), Violation> {
        let Some(missed) = committed.filter(|index| *index > found.index) else {
            return self.checks.report(NAME, Ok(()));
        };
        let claim =
            format!("region {region}: {node} allows a read at entry {found}, after entry {missed} was committed");
        self.checks.report(NAME, fail(NAME, "a read index misses a committed entry", [claim]))
    }

    /// Checks the votes for a candidate that has just won `term`.
    pub(super) fn check_election(&self, id: ReplicaId, term: u64) -> Checked {
        let candidate = &self.replicas[&id];
        let Some(group) = self.group_of.get(&id).and_then(|first| self.groups.get(first)) else { return HELD };
        let last = candidate.log.last_key_value().map(|(index, stored)| LogId { term: stored.term, index: *index });
        let last = last.max(candidate.flushed);
        let has = |index: &u64, term: &u64| match candidate.log.get(index) {
            Some(stored) => stored.term == *term,
            None => group.committed.get(index) == Some(term) && Some(*index) <= last.map(|last| last.index),
        };
        let has_voted =
            |voter: &&ReplicaId| self.replicas.get(voter).is_none_or(|voter| voter.ballots.supports(term, id, last));
        let excuse_of = |voter: &ReplicaId| {
            self.replicas
                .get(voter)
                .and_then(|voter| excuse::lost_replica(voter.is_lost || voter.cut_off.is_some(), false))
        };
        let supports = |voter: &&ReplicaId| has_voted(voter) || excuse_of(voter).is_some();

        for ((index, _), sets) in group.memberships.iter().rev().filter(|((index, term), _)| has(index, term)) {
            let Some(set) = sets.iter().find(|set| set.iter().filter(supports).count() * 2 <= set.len()) else {
                // The quorum may need a voter whose votes are erased.
                let unproven = sets.iter().filter(|set| set.iter().filter(has_voted).count() * 2 <= set.len());
                return Ok(unproven.flatten().find_map(excuse_of));
            };
            // A crash may have removed this membership. Then the one before it counts.
            if candidate.unsure && candidate.durable.is_none_or(|durable| durable.index < *index) {
                continue;
            }
            let claim = format!("replica {id} won term {term} with a log that ends at {}", or_nothing(last));
            let votes = format!(
                "the voters are {}; these voted for it and had no later log: {}",
                list(set),
                list(set.iter().filter(supports))
            );
            return fail(NAME, "a leader was elected without a quorum of valid votes", [claim, votes]);
        }
        HELD
    }

    /// Checks the first commit of an entry. A later leader can overwrite an entry of an earlier term, even on a quorum.
    pub(super) fn check_own_term(&self, id: ReplicaId, upto: LogId) -> Result<(), Violation> {
        let led = self.replicas[&id].vote.filter(|vote| vote.committed && vote.voted_for == id);
        let Some(vote) = led.filter(|vote| upto.term < vote.term) else { return Ok(()) };
        // A leader that is elected again may report the last commit of its former term late. No follower has answered yet.
        let group = self.group_of.get(&id).and_then(|first| self.groups.get(first));
        let is_own = group.is_some_and(|group| group.leaders.get(&upto.term) == Some(&id));
        if is_own && self.replicas.iter().all(|(other, replica)| *other == id || replica.vote != Some(vote)) {
            return Ok(());
        }
        let claim = format!("replica {id} leads term {} and treats entry {upto} as committed", vote.term);
        fail(NAME, "a leader committed an entry of an earlier term by itself", [claim])
    }
}
