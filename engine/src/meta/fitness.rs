//! Judges each replica by what it does, whatever the cause. This is pure.
//!
//! A replica has a *flaw* if it does not run, cannot read a file, or stays behind the majority of its region. It has
//! *failed* after `node_dead_ms` of that. The planner then replaces it, as it does the replicas of a dead node.
//!
//! # Invariants
//!
//! * A good moment does not clear the count. Time without a flaw takes twice as much off it.
//! * No time counts while the replica could do no better: an operator has closed it, or its region has no leader.
//!
//! Meta surveys the replicas ten times in `node_dead_ms`. It can miss a replica that falls behind and catches up
//! between two surveys.
//!
//! Not here: silent nodes, whose time [`health`](super::health) counts. A new leader of meta starts all counts again.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use super::health::Timeouts;
use crate::catalog::RegionDef;
use crate::protocol::region::ReplicaStatus;
use crate::types::{LogId, NodeId, RegionId, ReplicaId};

/// A node on which a region's replica has failed is no better place for `node_dead_ms`. If a second one fails there
/// within this many times as long, it is none for that whole time.
const DISTRUST: u32 = 16;

/// The nodes' answers to one survey.
#[derive(Debug, Default)]
pub(super) struct RollCall {
    /// The replicas that run.
    pub open: BTreeMap<ReplicaId, ReplicaStatus>,
    /// The replicas that an operator has closed.
    pub closed: BTreeSet<ReplicaId>,
    pub silent: BTreeSet<NodeId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flaw {
    NotRunning,
    Damaged,
    Behind,
}

/// What the surveys have found.
#[derive(Debug, Default)]
pub(super) struct Fitness {
    replicas: BTreeMap<ReplicaId, Conduct>,
    /// The size of each region's largest replica.
    bytes: BTreeMap<RegionId, u64>,
    /// For how much longer each node is no better place for a region.
    distrusted: BTreeMap<(RegionId, NodeId), Duration>,
    /// The first replica of a region that has failed on each node, and for how much longer that is remembered.
    first_failed: BTreeMap<(RegionId, NodeId), (ReplicaId, Duration)>,
    failed: BTreeSet<ReplicaId>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Conduct {
    flaw: Option<Flaw>,
    is_excused: bool,
    flawed_for: Duration,
    /// An entry that a majority has applied and this replica has not, and for how long that has been so.
    lacks: Option<(LogId, Duration)>,
}

impl Fitness {
    /// The judgement after one more survey of the `regions`, `elapsed` after the last.
    pub(crate) fn after(
        &self,
        regions: &[RegionDef],
        roll: &RollCall,
        elapsed: Duration,
        timeouts: Timeouts,
    ) -> Fitness {
        let mut next = Fitness::default();
        let remaining = self.distrusted.iter().filter_map(|(place, left)| Some((*place, left.checked_sub(elapsed)?)));
        next.distrusted.extend(remaining);
        for (place, (first, left)) in &self.first_failed {
            next.first_failed.extend(left.checked_sub(elapsed).map(|left| (*place, (*first, left))));
        }
        for status in roll.open.values() {
            let bytes = next.bytes.entry(status.region).or_default();
            *bytes = (status.sst_bytes + status.memtable_bytes).max(*bytes);
        }

        for def in regions {
            let statuses = def.replicas.keys().map(|replica| roll.open.get(replica));
            let is_led = statuses.clone().flatten().any(|status| status.is_leader);
            let mut applied = Vec::from_iter(statuses.map(|status| status?.applied));
            applied.sort_unstable();
            let by_majority = applied.get(applied.len().saturating_sub(1) / 2).copied().flatten();

            for (replica, node) in &def.replicas {
                let mut conduct = self.replicas.get(replica).copied().unwrap_or_default();
                let is_excused = !is_led || roll.closed.contains(replica) || roll.silent.contains(node);
                let counted = if is_excused || conduct.is_excused { Duration::ZERO } else { elapsed };
                conduct.is_excused = is_excused;
                conduct.record(roll.open.get(replica), by_majority, counted, timeouts.overdue);

                if let Some(dead) = timeouts.dead
                    && conduct.flawed_for >= dead
                {
                    // An old flaw must not count for ever.
                    conduct.flawed_for = dead;
                    if conduct.flaw.is_some() && !is_excused {
                        next.failed.insert(*replica);
                        let (place, long) = ((def.id, *node), dead.saturating_mul(DISTRUST));
                        let first = next.first_failed.get(&place).map_or(*replica, |(first, _)| *first);
                        next.first_failed.insert(place, (first, long));
                        next.distrusted.insert(place, if first == *replica { dead } else { long });
                    }
                }
                next.replicas.insert(*replica, conduct);
            }
        }
        next
    }

    /// The replica's flaw at the last survey.
    pub(crate) fn flaw(&self, replica: ReplicaId) -> Option<Flaw> {
        self.replicas.get(&replica)?.flaw
    }

    /// The replica's flaw, if it has lasted from one survey to the next and has no excuse.
    pub(crate) fn lasting_flaw(&self, replica: ReplicaId) -> Option<Flaw> {
        self.replicas.get(&replica).filter(|conduct| !conduct.is_excused && !conduct.flawed_for.is_zero())?.flaw
    }

    /// Whether a replica lacks an entry. Only a survey within the grace period can tell whether it keeps up.
    pub(crate) fn has_lag(&self) -> bool {
        self.replicas.values().any(|conduct| conduct.lacks.is_some() && !conduct.is_excused)
    }

    pub(crate) fn is_excused(&self, replica: ReplicaId) -> bool {
        self.replicas.get(&replica).is_some_and(|conduct| conduct.is_excused)
    }

    pub(crate) fn failed(&self) -> &BTreeSet<ReplicaId> {
        &self.failed
    }

    /// Whether a replica of the region has lately failed on the node.
    pub(crate) fn distrusts(&self, region: RegionId, node: NodeId) -> bool {
        self.distrusted.contains_key(&(region, node))
    }

    /// The size of one replica of the region.
    pub(crate) fn bytes(&self, region: RegionId) -> u64 {
        self.bytes.get(&region).copied().unwrap_or(0)
    }
}

impl Conduct {
    /// A replica may be behind `by_majority` for `grace`.
    fn record(&mut self, status: Option<&ReplicaStatus>, by_majority: Option<LogId>, time: Duration, grace: Duration) {
        let applied = status.and_then(|status| status.applied);
        let has_kept_up = self.lacks.is_none_or(|(entry, age)| applied >= Some(entry) && age + time <= grace);
        self.lacks = match self.lacks {
            Some((entry, age)) if applied < Some(entry) => Some((entry, age + time)),
            _ => by_majority.filter(|entry| applied < Some(*entry)).map(|entry| (entry, Duration::ZERO)),
        };
        let behind_for = self.lacks.map_or(Duration::ZERO, |(_, age)| age);

        let flaw = match status {
            None => Some(Flaw::NotRunning),
            Some(status) if status.damaged.is_some() => Some(Flaw::Damaged),
            // A steady lag ends only when an entry arrives in time.
            Some(_) if self.flaw == Some(Flaw::Behind) && self.lacks.is_some() && !has_kept_up => Some(Flaw::Behind),
            Some(_) => (behind_for > grace).then_some(Flaw::Behind),
        };
        self.flawed_for = match (self.flaw, flaw) {
            (Some(_), Some(_)) => (self.flawed_for + time).max(behind_for),
            (None, None) => self.flawed_for.saturating_sub(2 * time),
            // The time of the change is not known.
            _ => self.flawed_for,
        };
        self.flaw = flaw;
    }
}

impl fmt::Display for Flaw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Flaw::NotRunning => "does not run",
            Flaw::Damaged => "is damaged",
            Flaw::Behind => "is behind",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Duration = Duration::from_secs(1);
    const THIRD: ReplicaId = ReplicaId(3);

    /// The survey at which the third of three replicas fails, if `change` is applied to each. Each brings a new entry.
    fn fails_at(change: impl Fn(u64, &mut RollCall)) -> Option<u64> {
        let timeouts = Timeouts { avoid: TICK, overdue: 3 * TICK, dead: Some(10 * TICK) };
        let regions =
            [RegionDef { id: RegionId(7), replicas: (1..=3).map(|id| (ReplicaId(id), NodeId(id))).collect() }];
        let mut fitness = Fitness::default();
        (0..100).find(|survey| {
            let status = |id| ReplicaStatus { is_leader: id == 1, applied: entry(10 + survey), ..Default::default() };
            let open = (1..=3).map(|id| (ReplicaId(id), status(id))).collect();
            let mut roll = RollCall { open, ..RollCall::default() };
            change(*survey, &mut roll);
            fitness = fitness.after(&regions, &roll, TICK, timeouts);
            assert_eq!(fitness.failed().contains(&THIRD), fitness.distrusts(RegionId(7), NodeId(3)));
            !fitness.failed().is_empty()
        })
    }

    fn entry(index: u64) -> Option<LogId> {
        Some(LogId { term: 1, index })
    }

    fn third(roll: &mut RollCall) -> &mut ReplicaStatus {
        roll.open.get_mut(&THIRD).unwrap()
    }

    #[test]
    fn each_flaw_fails_a_replica_after_the_timeout() {
        assert_eq!(fails_at(|_, roll| _ = roll.open.remove(&THIRD)), Some(10));
        assert_eq!(fails_at(|_, roll| third(roll).damaged = Some("file".into())), Some(10));
        assert_eq!(fails_at(|_, roll| third(roll).applied = entry(5)), Some(10));
        assert_eq!(fails_at(|survey, roll| third(roll).applied = entry(4 + survey)), Some(10));
    }

    #[test]
    fn a_good_moment_does_not_clear_the_count_and_a_good_time_does() {
        assert_eq!(fails_at(|survey, roll| third(roll).damaged = (survey % 7 < 6).then(String::new)), Some(12));
        assert_eq!(fails_at(|survey, roll| third(roll).damaged = (survey % 14 < 8).then(String::new)), None);
    }

    #[test]
    fn a_short_lag_and_an_excused_absence_do_not_count() {
        assert_eq!(fails_at(|survey, roll| third(roll).applied = entry(8 + survey)), None);
        let excuses: [fn(&mut RollCall); 3] = [
            |roll| _ = roll.closed.insert(THIRD),
            |roll| _ = roll.silent.insert(NodeId(3)),
            |roll| roll.open.values_mut().for_each(|status| status.is_leader = false),
        ];
        for excuse in excuses {
            let absent = |_, roll: &mut RollCall| {
                roll.open.remove(&THIRD);
                excuse(roll);
            };
            assert_eq!(fails_at(absent), None);
        }
    }
}
