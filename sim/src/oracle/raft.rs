//! Checks raft's safety from the events of the logs, without trusting raft's own status.
//!
//! # Invariants
//!
//! * A term has one leader, which has every entry committed in earlier terms. A replica's votes never conflict.
//! * A quorum has voted for each leader, and none of them had a later log (`elections`).
//! * A leader commits entries of earlier terms only with one of its own.
//! * A read index that the harness asks for covers every entry that was committed before.
//! * Terms in a log never decrease. Logs that agree on an entry agree on all earlier ones.
//! * A committed entry is durable on a quorum, and never changes. No follower loses an acknowledged entry.
//! * Entries are applied in order and without gaps, and purged <= flushed <= applied <= committed.
//! * A replica is dropped only with its table or its aborted split, or after a committed membership change has removed its vote.
//!
//! After `ADMIN RECOVER`, only the entries in the survivor's log count as committed (`losses`).
//!
//! Does not check: progress (`liveness`), clients' reads (`clients`), or the effect of an entry (`replicas`). After a crash, an
//! unsynced entry counts as uncertain until the next append.

mod elections;
mod losses;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use engine::event::Event;
use engine::meta::{Command, MetaState};
use engine::types::{LogId, NodeId, RegionId, ReplicaId, Vote};

pub(crate) use self::losses::Loss;
use super::checks::{Checked, Checks, HELD};
use super::evidence::{list, vote_text};
use super::{Context, Notice, Oracle, Violation, excuse, fail, or_nothing};
use crate::facts::Model;

pub(super) const NAME: &str = "raft";

/// See the module.
#[derive(Default)]
pub(crate) struct RaftOracle {
    /// For each node that has discarded its log, the lowest replica id that may run there.
    rejoined: BTreeMap<NodeId, ReplicaId>,
    replicas: BTreeMap<ReplicaId, Replica>,
    groups: BTreeMap<ReplicaId, Group>,
    /// Each replica's key in `groups`: the first replica of its group that was seen.
    group_of: BTreeMap<ReplicaId, ReplicaId>,
    /// The same by region.
    first_of: BTreeMap<RegionId, ReplicaId>,
    /// The regions of the catalog's tables.
    regions: BTreeSet<RegionId>,
    pub(crate) checks: Checks,
}

/// What is known of one replica's log.
#[derive(Default)]
struct Replica {
    node: NodeId,
    vote: Option<Vote>,
    ballots: elections::Ballots,
    /// Term and payload digest by index.
    log: BTreeMap<u64, Stored>,
    /// Everything up to here survives a power loss.
    durable: Option<LogId>,
    purged: Option<LogId>,
    flushed: Option<LogId>,
    /// A fault has taken its files or its log.
    is_lost: bool,
    /// A recovery drops it, although it has a vote.
    is_given_up: bool,
    /// The index from which its recovery gives up its own entries.
    doubted: Option<u64>,
    /// The committed entries that recoveries have given up with it.
    lost_entries: Vec<RangeInclusive<LogId>>,
    /// A fault has cut entries up to this one off its log.
    cut_off: Option<LogId>,
    committed: Option<LogId>,
    applied: Option<LogId>,
    /// After a crash, the entries after `durable` may or may not exist.
    unsure: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Stored {
    term: u64,
    digest: u64,
}

/// What is known of a group.
#[derive(Default)]
struct Group {
    leaders: BTreeMap<u64, ReplicaId>,
    /// By (index, term): digest of the entry and term of the one before it.
    entries: BTreeMap<(u64, u64), (u64, Option<u64>)>,
    /// Committed entries by index.
    committed: BTreeMap<u64, u64>,
    /// The voters of each membership entry, by its index and term.
    memberships: BTreeMap<(u64, u64), Vec<Vec<ReplicaId>>>,
}

impl Oracle for RaftOracle {
    fn name(&self) -> &'static str {
        NAME
    }

    fn on_event(&mut self, &Context { node, .. }: &Context<'_>, event: &Event) -> Result<(), Violation> {
        let checked = match event {
            Event::VoteSaved { replica, vote } => self.voted(node, *replica, *vote),
            Event::Truncated { replica, last } => self.truncated(node, *replica, *last).and(HELD),
            Event::Purged { replica, upto } => self.purged(node, *replica, *upto).and(HELD),
            Event::Committed { replica, upto } => self.committed(node, *replica, *upto).and(HELD),
            Event::BecameLeader { region, replica, term } => self.leads(*region, *replica, *term).and(HELD),
            Event::Applied { replica, log_id, .. } => self.applied(node, *replica, *log_id).and(HELD),
            Event::ReplicaOpened { region, replica, flushed, .. } => {
                // A joining replica gets its first entries before any membership names it.
                let first = *self.first_of.entry(*region).or_insert(*replica);
                let first = *self.group_of.entry(first).or_insert(first);
                self.group_of.entry(*replica).or_insert(first);
                self.opened(node, *replica, *flushed)
            }
            Event::FlushFinished { replica, upto, .. } => self.flushed(node, *replica, *upto).and(HELD),
            Event::SnapshotInstalled { replica, last, .. } => self.installed(node, *replica, *last).and(HELD),
            Event::LogReverted { replica, missing, .. } => self.reverted(*replica, *missing),
            Event::ReplicaDropping { replica, .. } => self.dropped(node, *replica),
            Event::ReplicaMended { replica, last, .. } => self.mended(node, *replica, *last).and(HELD),
            Event::Appended { replica, entries } => {
                return entries.iter().try_for_each(|(id, digest)| {
                    let checked = self.appended(node, *replica, *id, *digest);
                    self.checks.report(NAME, checked)
                });
            }
            _ => {
                self.record(node, event);
                return Ok(());
            }
        };
        self.checks.conclude(NAME, checked)
    }

    fn on_crash(&mut self, node: NodeId, _power: bool) {
        for replica in self.replicas.values_mut().filter(|replica| replica.node == node) {
            replica.unsure = true;
            replica.ballots.on_crash(replica.vote);
            replica.applied = None;
            replica.committed = None;
        }
    }

    fn on_notice(&mut self, _: &Context<'_>, notice: Notice<'_>) -> Result<(), Violation> {
        match notice {
            Notice::ReplicaWiped(node, replica) => self.release(node, replica),
            Notice::LogEndLost(node, replica, last) => self.log_end_lost(node, replica, last),
            Notice::Reborn(region) => _ = self.first_of.remove(&region),
            // The operator has given up the other voters.
            Notice::MetaApplied(Command::ChangeCluster { change, .. }, _, meta)
                if !change.recovered_regions().is_empty() =>
            {
                let moves = meta.procedures().filter(|procedure| procedure.state.is_decided());
                let regions = change.recovered_regions();
                for of in
                    moves.filter_map(|procedure| procedure.state.moves()).filter(|of| regions.contains(&of.region))
                {
                    self.replica(of.change.leaves.1, of.change.leaves.0).is_given_up = true;
                }
                self.stand(meta.tables().flat_map(|table| &table.regions).map(|def| def.id).collect());
            }
            Notice::MetaApplied(.., meta) => {
                self.stand(meta.tables().flat_map(|table| &table.regions).map(|def| def.id).collect())
            }
            _ => {}
        }
        Ok(())
    }

    fn evaluations(&self) -> u64 {
        self.checks.ran(NAME)
    }

    fn checks(&self, _: &MetaState, _: &Model) -> Checks {
        self.checks.clone()
    }
}

impl RaftOracle {
    /// A fault has destroyed the replica's data. It may now open with less than it flushed, or be dropped as a voter.
    pub(crate) fn release(&mut self, node: NodeId, id: ReplicaId) {
        self.replica(node, id).is_lost = true;
    }

    /// A fault has cut the entries after `last` off the replica's log.
    pub(crate) fn log_end_lost(&mut self, node: NodeId, id: ReplicaId, last: LogId) {
        let replica = self.replica(node, id);
        let cut = replica.log.split_off(&(last.index + 1));
        let end = cut.last_key_value().map(|(index, stored)| LogId { term: stored.term, index: *index });
        replica.cut_off = replica.cut_off.max(end);
        replica.durable = replica.durable.min(Some(last));
    }

    /// Whether the replica needs a snapshot, because `leader` has purged entries that it lacks.
    pub(crate) fn is_left_behind(&self, id: ReplicaId, leader: ReplicaId) -> bool {
        let (Some(replica), Some(leader)) = (self.replicas.get(&id), self.replicas.get(&leader)) else { return false };
        let last = replica.log.keys().next_back().copied().max(replica.purged.map(|purged| purged.index));
        leader.purged.is_some_and(|purged| Some(purged.index) > last)
    }

    /// Sets the regions of the catalog's tables. The replicas of other regions may be dropped at any time.
    pub(crate) fn stand(&mut self, regions: BTreeSet<RegionId>) {
        self.regions = regions;
    }

    /// Follows an event that has no check.
    fn record(&mut self, node: NodeId, event: &Event) {
        match event {
            Event::MembershipEffective { replica, log_id, voters } => self.membership(*replica, *log_id, voters),
            Event::Durable { replica, upto } => {
                let replica = self.replica(node, *replica);
                replica.durable = replica.durable.max(Some(*upto));
            }
            // Entries that were not durable when the log was closed may be lost.
            Event::LogOpened { .. } => self.on_crash(node, false),
            Event::NodeRejoined { first, .. } => _ = self.rejoined.insert(node, *first),
            _ => {}
        }
    }

    fn replica(&mut self, node: NodeId, id: ReplicaId) -> &mut Replica {
        let replica = self.replicas.entry(id).or_default();
        replica.node = node;
        replica
    }

    fn group(&mut self, replica: ReplicaId) -> &mut Group {
        let first = *self.group_of.entry(replica).or_insert(replica);
        self.groups.entry(first).or_default()
    }

    fn membership(&mut self, replica: ReplicaId, id: LogId, voters: &[Vec<ReplicaId>]) {
        let members = || voters.iter().flatten();
        let first = members().chain([&replica]).find_map(|member| self.group_of.get(member).copied());
        let first = first.unwrap_or(replica);
        for member in members().chain([&replica]) {
            self.group_of.entry(*member).or_insert(first);
        }
        self.group(replica).memberships.insert((id.index, id.term), voters.to_vec());
    }

    fn voted(&mut self, node: NodeId, id: ReplicaId, vote: Vote) -> Checked {
        let replica = self.replica(node, id);
        if let Some(before) = replica.vote {
            // Following the term's winner is not a second vote.
            let contradicts = vote.term < before.term
                || vote.term == before.term
                    && (before.committed && !vote.committed
                        || vote.voted_for != before.voted_for && (before.committed || !vote.committed));
            if contradicts {
                let first = format!("replica {id} on {node} saved {}", vote_text(Some(before)));
                let second = format!("and later {}", vote_text(Some(vote)));
                return fail(NAME, "a vote contradicts an earlier one", [first, second]);
            }
        }
        let is_new = replica.vote.replace(vote) != Some(vote);
        replica.ballots.record(vote, replica.durable);
        if is_new && vote.committed && vote.voted_for == id { self.check_election(id, vote.term) } else { HELD }
    }

    fn appended(&mut self, node: NodeId, id: ReplicaId, entry: LogId, digest: u64) -> Result<(), Violation> {
        let replica = self.replica(node, id);
        let last = replica.log.last_key_value().map(|(index, stored)| LogId { term: stored.term, index: *index });
        let last = last.max(replica.purged);
        if last.is_some_and(|last| entry.index != last.index + 1) {
            let survives = replica.durable.is_some_and(|durable| durable.index >= entry.index);
            if !replica.unsure || survives || entry.index > last.map_or(0, |last| last.index + 1) {
                let had = format!("replica {id} on {node} has entries up to {}", or_nothing(last));
                let appended = format!("and appended {entry} without truncating");
                return fail(NAME, "an entry does not follow the last one", [had, appended]);
            }
            replica.log.split_off(&entry.index);
        }

        let before = replica.log.get(&entry.index.wrapping_sub(1)).map(|stored| stored.term);
        let before =
            before.or(replica.purged.filter(|purged| purged.index + 1 == entry.index).map(|purged| purged.term));
        if before.is_some_and(|before| before > entry.term) {
            let appended = format!("replica {id} on {node} appended {entry}");
            let after = format!("after an entry of term {}", before.unwrap_or_default());
            return fail(NAME, "terms in a log go back", [appended, after]);
        }
        replica.log.insert(entry.index, Stored { term: entry.term, digest });
        // The first append after a restart shows where the log ends.
        replica.unsure = false;

        // Compare it with the same entry in the other logs.
        let group = self.group(id);
        let known = *group.entries.entry((entry.index, entry.term)).or_insert((digest, before));
        if known.0 != digest || before.is_some() && known.1.is_some() && known.1 != before {
            let appended = format!("replica {id} on {node} appended entry {entry}");
            let other = match known.0 == digest {
                false => "another replica has a different command in that entry".to_string(),
                true => {
                    format!("it follows term {} here and term {} elsewhere", or_nothing(before), or_nothing(known.1))
                }
            };
            return fail(NAME, "two logs disagree on an entry", [appended, other]);
        }
        Ok(())
    }

    fn truncated(&mut self, node: NodeId, id: ReplicaId, last: Option<LogId>) -> Result<(), Violation> {
        let from = last.map_or(0, |last| last.index + 1);
        let replica = self.replica(node, id);
        let cut = replica.log.split_off(&from);
        replica.durable = replica.durable.min(last);
        let known = replica.committed.map(|committed| committed.index);
        let group = self.group(id);
        // Before it installs a snapshot that conflicts with its log, a replica drops all that it does not know to be
        // committed. That is safe: the quorum for the conflicting entry has everything before it, and this replica is
        // not part of that quorum.
        let conflicts =
            |(index, stored): (&u64, &Stored)| group.committed.get(index).is_some_and(|term| *term != stored.term);
        let is_outvoted = cut.iter().any(conflicts);
        for (index, stored) in cut {
            if group.committed.get(&index) == Some(&stored.term) && (!is_outvoted || Some(index) <= known) {
                let truncated = format!("replica {id} on {node} truncated its log after {}", or_nothing(last));
                let lost = format!("entry {}.{index} was committed", stored.term);
                return fail(NAME, "a committed entry was truncated", [truncated, lost]);
            }
        }
        Ok(())
    }

    /// The leader repairs a lost entry, which would hide a replica that acknowledges too early.
    fn reverted(&self, id: ReplicaId, missing: LogId) -> Checked {
        let is_erased =
            self.replicas.get(&id).is_some_and(|replica| replica.is_lost || Some(missing) <= replica.cut_off);
        if let Some(skip) = excuse::lost_replica(is_erased, false) {
            return Ok(Some(skip));
        }
        let found = format!("the leader found that replica {id} lacks entry {missing}");
        fail(NAME, "a follower has lost an entry that it acknowledged", [found])
    }

    fn purged(&mut self, node: NodeId, id: ReplicaId, upto: LogId) -> Result<(), Violation> {
        let replica = self.replica(node, id);
        if replica.flushed < Some(upto) {
            let purged = format!("replica {id} on {node} purged up to {upto}");
            let flushed = format!("and has flushed up to {}", or_nothing(replica.flushed));
            return fail(NAME, "the log was purged before its entries were in files", [purged, flushed]);
        }
        replica.purged = replica.purged.max(Some(upto));
        replica.log = replica.log.split_off(&(upto.index + 1));
        Ok(())
    }

    fn committed(&mut self, node: NodeId, id: ReplicaId, upto: LogId) -> Result<(), Violation> {
        let replica = self.replica(node, id);
        if replica.committed > Some(upto) {
            let knew = format!("replica {id} on {node} knew {} as committed", or_nothing(replica.committed));
            return fail(NAME, "the committed index went back", [knew, format!("and later {upto}")]);
        }
        replica.committed = Some(upto);

        let newest = self.group(id).committed.last_key_value().map(|(index, _)| *index);
        if newest.is_some_and(|newest| newest >= upto.index) {
            let known = self.group(id).committed.get(&upto.index).copied();
            if known.is_some_and(|known| known != upto.term) {
                let first = format!("entry {}.{} was committed", known.unwrap_or_default(), upto.index);
                let second = format!("replica {id} on {node} treats entry {upto} as committed");
                return fail(NAME, "two entries were committed at one index", [first, second]);
            }
            return Ok(());
        }

        // This replica is the first to commit the entry.
        self.check_quorum(id, upto)?;
        self.check_own_term(id, upto)?;
        // All earlier entries of this log are committed with it.
        let log = &self.replicas[&id].log;
        let mut newly: Vec<(u64, u64)> =
            log.range(..=upto.index).map(|(index, stored)| (*index, stored.term)).collect();
        newly.push((upto.index, upto.term));
        let group = self.group(id);
        for (index, term) in newly {
            if newest.is_none_or(|newest| index > newest) {
                group.committed.insert(index, term);
            }
        }
        Ok(())
    }

    /// A membership takes effect when it is appended, also for earlier entries. So the quorum may be of the membership
    /// at the entry, or of the newest one in the log of this replica or of the leader.
    fn check_quorum(&mut self, id: ReplicaId, upto: LogId) -> Result<(), Violation> {
        let first = *self.group_of.entry(id).or_insert(id);
        let group = self.groups.entry(first).or_default();
        // A membership that exists only in another leader's log does not count.
        let newest = |replica: ReplicaId, last: u64| {
            let log = self.replicas.get(&replica).map(|replica| &replica.log);
            let is_there = |(index, term): &(u64, u64)| {
                let here = log.and_then(|log| log.get(index)).map(|stored| stored.term);
                here.or_else(|| group.committed.get(index).copied()) == Some(*term)
            };
            let mut known = group.memberships.range(..=(last, u64::MAX)).rev();
            known.find(|(id, _)| is_there(id)).map(|(_, voters)| voters)
        };
        let Some(at_entry) = newest(id, upto.index) else {
            return fail(NAME, "an entry is committed in a group without members", [format!("entry {upto}")]);
        };

        let has = |voter: &&ReplicaId| {
            self.replicas.get(voter).is_some_and(|replica| {
                let stored = replica.log.get(&upto.index).is_some_and(|stored| stored.term == upto.term);
                let durable = replica.durable.is_some_and(|durable| durable.index >= upto.index);
                stored && durable || replica.flushed >= Some(upto)
            })
        };
        let lacks = |set: &&Vec<ReplicaId>| set.iter().filter(has).count() * 2 <= set.len();
        let leader = group.leaders.last_key_value().map_or(id, |(_, leader)| *leader);
        let later = [id, leader].into_iter().filter_map(|replica| newest(replica, u64::MAX));
        match at_entry.iter().find(lacks) {
            Some(set) if !later.into_iter().any(|voters| voters.iter().find(lacks).is_none()) => {
                let claim = format!("replica {id} treats entry {upto} as committed");
                let holders =
                    format!("the voters are {}; it is durable on {}", list(set), list(set.iter().filter(has)));
                fail(NAME, "an entry is committed without a durable quorum", [claim, holders])
            }
            _ => Ok(()),
        }
    }

    fn leads(&mut self, region: RegionId, id: ReplicaId, term: u64) -> Result<(), Violation> {
        let group = self.group(id);
        let leader = *group.leaders.entry(term).or_insert(id);
        if leader != id {
            let leaders = format!("region {region}, term {term}: {leader} and {id}");
            return fail(NAME, "two leaders in one term", [leaders]);
        }
        // Only earlier terms count: a candidate may learn of its win after a later leader has committed entries.
        let newest = group.committed.iter().rev().find(|(_, of)| **of < term);
        let Some(newest) = newest.map(|(index, term)| LogId { term: *term, index: *index }) else { return Ok(()) };
        let replica = self.replicas.entry(id).or_default();
        let has = replica.log.get(&newest.index).is_some_and(|stored| stored.term == newest.term)
            || replica.purged >= Some(newest)
            || replica.flushed >= Some(newest);
        if has {
            return Ok(());
        }
        let leads = format!("region {region}: {id} leads term {term}");
        let lacks = format!("and lacks entry {newest}, which was committed");
        fail(NAME, "a leader lacks a committed entry", [leads, lacks])
    }

    fn applied(&mut self, node: NodeId, id: ReplicaId, entry: LogId) -> Result<(), Violation> {
        let committed = self.group(id).committed.get(&entry.index).copied();
        let replica = self.replica(node, id);
        if committed.is_some_and(|term| term != entry.term) || replica.committed.is_some_and(|upto| upto < entry) {
            let applied = format!("replica {id} on {node} applied {entry}");
            let known = format!("it knows {} as committed", or_nothing(replica.committed));
            return fail(NAME, "an entry was applied that is not committed", [applied, known]);
        }
        if let Some(before) = replica.applied
            && before.index + 1 != entry.index
        {
            let applied = format!("replica {id} on {node} applied entry {entry} after entry {before}");
            return fail(NAME, "entries were applied with a gap or out of order", [applied]);
        }
        replica.applied = Some(entry);
        Ok(())
    }

    fn opened(&mut self, node: NodeId, id: ReplicaId, flushed: Option<LogId>) -> Checked {
        if self.rejoined.get(&node).is_some_and(|first| id < *first) {
            return fail(NAME, "a replica runs without its log", [format!("{node} had discarded replica {id}")]);
        }
        let replica = self.replica(node, id);
        let has_less = flushed < replica.flushed || flushed < replica.purged;
        let excused = excuse::lost_replica(replica.is_lost, false);
        if has_less && excused.is_none() {
            let had = format!("replica {id} on {node} had flushed up to {}", or_nothing(replica.flushed));
            let purged = format!("purged its log up to {}", or_nothing(replica.purged));
            let opens = format!("and opens with {}", or_nothing(flushed));
            return fail(NAME, "what was flushed is gone", [had, purged, opens]);
        }
        // A manifest edit may be durable although its flush was never reported.
        replica.flushed = flushed;
        replica.applied = flushed;
        if has_less { Ok(excused) } else { HELD }
    }

    fn flushed(&mut self, node: NodeId, id: ReplicaId, upto: LogId) -> Result<(), Violation> {
        let replica = self.replica(node, id);
        if replica.flushed > Some(upto) || replica.applied < Some(upto) {
            let flushed = format!("replica {id} on {node} flushed up to {upto}");
            let applied = format!(
                "applied up to {}, flushed before up to {}",
                or_nothing(replica.applied),
                or_nothing(replica.flushed)
            );
            return fail(NAME, "a flush covers what was not applied", [flushed, applied]);
        }
        replica.flushed = Some(upto);
        Ok(())
    }

    /// A dropped replica loses its log and files, so no quorum may still depend on it.
    fn dropped(&mut self, node: NodeId, id: ReplicaId) -> Checked {
        let first = self.group_of.get(&id).copied();
        let region = self.first_of.iter().find(|(_, one)| self.group_of.get(*one).copied() == first);
        let Some(region) = region.map(|(region, _)| *region).filter(|region| self.regions.contains(region)) else {
            // It is dropped with its table. Its durable entries still count, as their acknowledgement may be in flight.
            return HELD;
        };
        if let Some(skip) =
            self.replicas.get(&id).and_then(|replica| excuse::lost_replica(replica.is_lost, replica.is_given_up))
        {
            return Ok(Some(skip));
        }

        self.replicas.remove(&id);
        let group = self.group(id);
        let is_committed = |((index, term), _): &(&(u64, u64), _)| group.committed.get(index) == Some(term);
        let newest = group.memberships.iter().rev().find(is_committed);
        match newest {
            Some(((index, term), voters)) if voters.iter().flatten().any(|voter| *voter == id) => {
                let dropped = format!("replica {id} of region {region} was dropped on {node}");
                let change = format!(
                    "entry {term}.{index} made the voters {}",
                    voters.iter().map(list).collect::<Vec<_>>().join(" and ")
                );
                fail(NAME, "a replica with a vote was dropped", [dropped, change])
            }
            _ => HELD,
        }
    }

    fn installed(&mut self, node: NodeId, id: ReplicaId, last: LogId) -> Result<(), Violation> {
        let replica = self.replica(node, id);
        if replica.applied > Some(last) {
            let had = format!("replica {id} on {node} had applied {}", or_nothing(replica.applied));
            let installed = format!("and installed a snapshot up to {last}");
            return fail(NAME, "a snapshot replaced a newer state", [had, installed]);
        }
        replica.flushed = replica.flushed.max(Some(last));
        replica.applied = Some(last);
        self.has_committed(id, last)
    }

    /// A repair may go back before the last applied entry. The later entries are applied again from the log.
    fn mended(&mut self, node: NodeId, id: ReplicaId, last: LogId) -> Result<(), Violation> {
        let replica = self.replica(node, id);
        if replica.flushed > Some(last) {
            let had = format!("replica {id} on {node} had flushed up to {}", or_nothing(replica.flushed));
            let has = format!("and has files up to {last}");
            return fail(NAME, "a replica was mended with an older state", [had, has]);
        }
        replica.flushed = Some(last);
        replica.applied = None;
        self.has_committed(id, last)
    }

    fn has_committed(&mut self, id: ReplicaId, last: LogId) -> Result<(), Violation> {
        if self.group(id).committed.get(&last.index).is_some_and(|term| *term != last.term) {
            return fail(NAME, "a snapshot contains what was not committed", [format!("replica {id}: {last}")]);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use engine::types::Sequence;

    use super::*;
    use crate::facts::testing::FEEDER;

    const A: ReplicaId = ReplicaId(1);
    const B: ReplicaId = ReplicaId(2);
    const C: ReplicaId = ReplicaId(3);
    const D: ReplicaId = ReplicaId(4);

    fn id(term: u64, index: u64) -> LogId {
        LogId { term, index }
    }

    fn opened(replica: ReplicaId) -> Event {
        Event::ReplicaOpened { region: FEEDER, replica, flushed: None, flushed_sequence: Sequence(0) }
    }

    struct Watched(RaftOracle);

    impl Watched {
        /// A group of three whose first entry is the membership, durable on all and committed.
        fn formed() -> Watched {
            let mut watched = Watched(RaftOracle::default());
            for replica in [A, B, C] {
                watched.fine(Event::MembershipEffective { replica, log_id: id(0, 0), voters: vec![vec![A, B, C]] });
                watched.append(replica, id(0, 0)).unwrap();
                watched.fine(Event::Durable { replica, upto: id(0, 0) });
            }
            watched.fine(Event::Committed { replica: A, upto: id(0, 0) });
            watched
        }

        fn hear(&mut self, event: Event) -> Result<(), String> {
            let node = match &event {
                Event::VoteSaved { replica, .. } | Event::Appended { replica, .. } => NodeId(replica.0),
                _ => NodeId(1),
            };
            self.0
                .on_event(&Context::alone(Duration::ZERO, node, &Model::default()), &event)
                .map_err(|violation| violation.signature)
        }

        fn fine(&mut self, event: Event) {
            self.hear(event).unwrap();
        }

        /// The replicas make the entry durable, and A commits it.
        fn commit(&mut self, replicas: &[ReplicaId], entry: LogId) -> Result<(), String> {
            for replica in replicas.iter().copied() {
                self.append(replica, entry).unwrap();
                self.fine(Event::Durable { replica, upto: entry });
            }
            self.hear(Event::Committed { replica: A, upto: entry })
        }

        fn append(&mut self, replica: ReplicaId, entry: LogId) -> Result<(), String> {
            self.hear(Event::Appended { replica, entries: vec![(entry, entry.index * 7)] })
        }
    }

    #[test]
    fn a_replica_that_a_quorum_has_overruled_may_drop_what_it_does_not_know_to_be_committed() {
        let truncate = |last| {
            let mut watched = Watched::formed();
            watched.commit(&[A, C], id(1, 1)).unwrap();
            watched.fine(Event::Committed { replica: C, upto: id(1, 1) });
            watched.commit(&[A, C], id(1, 2)).unwrap();
            watched.append(C, id(1, 3)).unwrap();
            [id(1, 1), id(1, 2)].into_iter().for_each(|entry| watched.append(B, entry).unwrap());
            watched.commit(&[A, B], id(2, 3)).unwrap();
            watched.hear(Event::Truncated { replica: C, last: Some(last) })
        };
        assert_eq!(truncate(id(1, 1)), Ok(()));
        assert_eq!(truncate(id(0, 0)).unwrap_err(), "a committed entry was truncated");
    }

    #[test]
    fn a_vote_elects_only_a_candidate_whose_log_is_not_behind_and_who_then_commits_in_its_own_term() {
        let elect = |voter| {
            let mut watched = Watched::formed();
            watched.append(C, id(1, 1)).unwrap();
            watched.fine(Event::Durable { replica: C, upto: id(1, 1) });
            let vote = Vote { term: 2, voted_for: A, committed: false };
            [A, voter].into_iter().for_each(|replica| watched.fine(Event::VoteSaved { replica, vote }));
            watched.hear(Event::VoteSaved { replica: A, vote: Vote { committed: true, ..vote } })?;
            watched.fine(Event::VoteSaved { replica: voter, vote: Vote { committed: true, ..vote } });
            watched.commit(&[A], id(1, 1))
        };
        assert_eq!(elect(C).unwrap_err(), "a leader was elected without a quorum of valid votes");
        assert_eq!(elect(B).unwrap_err(), "a leader committed an entry of an earlier term by itself");
    }

    #[test]
    fn two_leaders_in_one_term_are_seen() {
        let mut watched = Watched::formed();
        watched.fine(Event::BecameLeader { region: RegionId::META, replica: A, term: 1 });
        let err = watched.hear(Event::BecameLeader { region: RegionId::META, replica: B, term: 1 });
        assert_eq!(err.unwrap_err(), "two leaders in one term");
    }

    #[test]
    fn a_second_vote_in_a_term_is_seen() {
        let mut watched = Watched::formed();
        watched.fine(Event::VoteSaved { replica: A, vote: Vote { term: 2, voted_for: A, committed: false } });
        let err = watched.hear(Event::VoteSaved { replica: A, vote: Vote { term: 2, voted_for: B, committed: false } });
        assert_eq!(err.unwrap_err(), "a vote contradicts an earlier one");
    }

    #[test]
    fn commit_needs_a_durable_quorum() {
        let mut watched = Watched::formed();
        for replica in [A, B] {
            watched.append(replica, id(1, 1)).unwrap();
        }
        watched.fine(Event::Durable { replica: A, upto: id(1, 1) });
        let err = watched.hear(Event::Committed { replica: A, upto: id(1, 1) });
        assert_eq!(err.unwrap_err(), "an entry is committed without a durable quorum");
        let mut watched = Watched::formed();
        watched.commit(&[A, B], id(1, 1)).unwrap();
        let err = watched.hear(Event::Truncated { replica: B, last: Some(id(0, 0)) });
        assert_eq!(err.unwrap_err(), "a committed entry was truncated");
    }

    #[test]
    fn while_members_change_commit_needs_both_quorums_and_afterwards_the_new_one() {
        let mut watched = Watched::formed();
        watched.fine(opened(A));
        watched.fine(opened(D));
        watched.commit(&[D], id(0, 0)).unwrap();
        let joint =
            Event::MembershipEffective { replica: A, log_id: id(1, 1), voters: vec![vec![A, B, C], vec![A, B, D]] };
        watched.fine(joint);
        assert_eq!(watched.commit(&[A, C], id(1, 1)).unwrap_err(), "an entry is committed without a durable quorum");
        watched.commit(&[D], id(1, 1)).unwrap();
        // A change in the log of a former leader has no effect.
        watched.fine(Event::MembershipEffective { replica: C, log_id: id(1, 2), voters: vec![vec![C]] });
        assert_eq!(watched.commit(&[A, D], id(2, 2)).unwrap_err(), "an entry is committed without a durable quorum");
        // The next change takes effect once it is in the leader's log, also for earlier entries.
        watched.fine(Event::MembershipEffective { replica: A, log_id: id(2, 3), voters: vec![vec![A, B, D]] });
        watched.append(A, id(2, 3)).unwrap();
        watched.commit(&[], id(2, 2)).unwrap();
        watched.fine(Event::Durable { replica: A, upto: id(2, 3) });
        assert_eq!(watched.commit(&[], id(2, 3)).unwrap_err(), "an entry is committed without a durable quorum");
        watched.commit(&[D], id(2, 3)).unwrap();
    }

    #[test]
    fn who_is_dropped_has_no_vote() {
        let dropping = |replica| Event::ReplicaDropping { region: FEEDER, replica };
        let formed = || {
            let mut watched = Watched::formed();
            [A, B, C].into_iter().for_each(|replica| watched.fine(opened(replica)));
            watched.0.stand([FEEDER].into());
            watched
        };
        assert_eq!(formed().hear(dropping(C)).unwrap_err(), "a replica with a vote was dropped");
        // With its table it may go.
        let mut watched = formed();
        watched.0.stand([].into());
        watched.fine(dropping(C));

        // The change that removes its vote is appended, but not committed.
        let changed = |mut watched: Watched| {
            watched.fine(opened(D));
            watched.commit(&[D], id(0, 0)).unwrap();
            let voters = vec![vec![A, B, D]];
            watched.fine(Event::MembershipEffective { replica: A, log_id: id(1, 1), voters });
            watched
        };
        assert_eq!(changed(formed()).hear(dropping(C)).unwrap_err(), "a replica with a vote was dropped");
        let mut watched = changed(formed());
        watched.commit(&[A, B, D], id(1, 1)).unwrap();
        watched.fine(dropping(C));
        // An acknowledgement still counts after the replica was dropped with its table.
        let mut watched = changed(formed());
        watched.commit(&[A, B, D], id(1, 1)).unwrap();
        watched.append(D, id(1, 2)).unwrap();
        watched.fine(Event::Durable { replica: D, upto: id(1, 2) });
        watched.0.stand([].into());
        watched.fine(dropping(D));
        watched.commit(&[A], id(1, 2)).unwrap();
    }

    #[test]
    fn a_leader_must_have_what_is_committed() {
        let mut watched = Watched::formed();
        watched.commit(&[A, B], id(1, 1)).unwrap();
        let err = watched.hear(Event::BecameLeader { region: RegionId::META, replica: C, term: 2 });
        assert_eq!(err.unwrap_err(), "a leader lacks a committed entry");

        // Its votes arrive after a later leader has committed an entry.
        let mut watched = Watched::formed();
        watched.commit(&[A, B], id(3, 1)).unwrap();
        watched.fine(Event::BecameLeader { region: RegionId::META, replica: C, term: 2 });
    }

    #[test]
    fn logs_that_differ_and_gaps_are_seen() {
        let mut watched = Watched::formed();
        watched.append(A, id(1, 1)).unwrap();
        let err = watched.hear(Event::Appended { replica: B, entries: vec![(id(1, 1), 99)] });
        assert_eq!(err.unwrap_err(), "two logs disagree on an entry");
        assert_eq!(watched.append(A, id(1, 3)).unwrap_err(), "an entry does not follow the last one");
    }

    #[test]
    fn what_a_crash_may_have_lost_can_be_written_again_and_the_durable_part_cannot() {
        let mut watched = Watched::formed();
        watched.append(A, id(1, 1)).unwrap();
        watched.append(A, id(1, 2)).unwrap();
        watched.fine(Event::Durable { replica: A, upto: id(1, 1) });
        watched.0.on_crash(NodeId(1), true);
        watched.append(A, id(2, 2)).unwrap();
        watched.0.on_crash(NodeId(1), true);
        assert_eq!(watched.append(A, id(3, 1)).unwrap_err(), "an entry does not follow the last one");
    }

    #[test]
    fn a_follower_forgets_nothing_unless_a_fault_took_its_files() {
        let mut watched = Watched::formed();
        let reverted = Event::LogReverted { region: RegionId::META, replica: B, missing: id(0, 0) };
        assert_eq!(watched.hear(reverted.clone()).unwrap_err(), "a follower has lost an entry that it acknowledged");
        watched.0.release(NodeId(2), B);
        watched.fine(reverted);
    }

    #[test]
    fn purge_waits_for_the_flush_and_a_flush_for_the_apply() {
        let mut watched = Watched::formed();
        let err = watched.hear(Event::Purged { replica: A, upto: id(0, 0) });
        assert_eq!(err.unwrap_err(), "the log was purged before its entries were in files");
        let err = watched.hear(Event::FlushFinished {
            region: RegionId::META,
            replica: A,
            upto: id(0, 0),
            sequence: Sequence(0),
            rows: 0,
            took_ms: 0,
        });
        assert_eq!(err.unwrap_err(), "a flush covers what was not applied");
    }
}
