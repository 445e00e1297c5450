//! Detects dead nodes and chooses repairs. This is pure; the runner pings the nodes and logs the resulting procedures.
//!
//! A node's silence counts only while meta's leader reaches a majority, because otherwise the leader itself may be cut
//! off. Silent nodes without replicas are left out of that majority, since they may be gone for good. A
//! new leader starts counting at zero.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::procedure::{Procedure, ProcedureState};
use super::state::MetaState;
use crate::catalog::RegionDef;
use crate::types::{NodeId, ProcedureId, RegionId, ReplicaId};

/// How long each node has been silent.
#[derive(Debug)]
pub struct Detector {
    /// Silence after which a node is dead.
    limit: Duration,
    silent: BTreeMap<NodeId, Duration>,
    /// The nodes that replied in the last round. Empty if they were no majority.
    live: BTreeSet<NodeId>,
}

impl Detector {
    /// A detector that declares a node dead after `limit` of silence.
    pub fn new(limit: Duration) -> Detector {
        Detector { limit, silent: BTreeMap::new(), live: BTreeSet::new() }
    }

    /// Records a round of pings, `elapsed` after the previous one. `holders` are the nodes that have replicas.
    pub fn hear(
        &mut self,
        nodes: &BTreeSet<NodeId>,
        holders: &BTreeSet<NodeId>,
        answered: BTreeSet<NodeId>,
        elapsed: Duration,
    ) {
        self.silent.retain(|node, _| nodes.contains(node));
        let is_majority = answered.len() * 2 > answered.union(holders).count();
        for node in nodes {
            let silent = self.silent.entry(*node).or_default();
            if answered.contains(node) {
                *silent = Duration::ZERO;
            } else if is_majority {
                *silent += elapsed;
            }
        }
        self.live = if is_majority { answered } else { BTreeSet::new() };
    }

    /// The dead nodes and their silence. Empty while the leader reaches no majority.
    pub fn dead(&self) -> BTreeMap<NodeId, Duration> {
        let dead = |(_, silent): &(&NodeId, &Duration)| !self.live.is_empty() && **silent >= self.limit;
        self.silent.iter().filter(dead).map(|(node, silent)| (*node, *silent)).collect()
    }

    /// The nodes that replied in the last round.
    pub fn live(&self) -> &BTreeSet<NodeId> {
        &self.live
    }
}

/// The nodes that each region's aborted moves were to add, or its aborted removals were to drop, oldest first.
pub type InVain = BTreeMap<RegionId, Vec<NodeId>>;

/// A replica to rebuild.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Repair {
    /// Its region.
    pub region: RegionId,
    /// Its node, which is dead or has lost the replica.
    pub from: NodeId,
    /// The candidate nodes for its replacement.
    pub among: BTreeSet<NodeId>,
}

/// The next repair, unless `most` are in flight. Regions and nodes with aborted moves (`in_vain`) come last. Otherwise
/// a node with a full disk would be chosen forever, since it is alive and has few replicas.
pub fn next_repair(
    state: &MetaState,
    dead: &BTreeSet<NodeId>,
    live: &BTreeSet<NodeId>,
    most: u64,
    in_vain: &InVain,
) -> Option<Repair> {
    // A region without a majority cannot change its members. Skip it, and do not count its repair against `most`.
    let is_there = |replica: &(&ReplicaId, &NodeId)| live.contains(replica.1) && !state.is_lost(*replica);
    // Meta's leader has a majority, also if a replica that was reported as lost has opened again.
    let can_be_changed = |def: &RegionDef| {
        def.id == RegionId::META || def.replicas.iter().filter(is_there).count() * 2 > def.replicas.len()
    };
    let is_repair = |procedure: &&Procedure| {
        let moves = procedure.state.moves().filter(|_| procedure.request.is_none() && !procedure.state.is_decided());
        let region = moves.and_then(|of| procedure.subject.regions().iter().find(|def| def.id == of.region));
        region.is_some_and(can_be_changed)
    };
    if state.procedures().filter(is_repair).count() as u64 >= most {
        return None;
    }

    let load = state.load();
    let regions = state.regions().filter(|def| !state.is_changing(def.id) && can_be_changed(def));
    let in_vain = |region| in_vain.get(&region).map_or(&[][..], Vec::as_slice);
    let repairs = regions.filter_map(|def| {
        let has_place =
            |(id, node): (&ReplicaId, &NodeId), among: &_| state.target(&load, def, (*id, *node), among).is_some();
        let mut gone = def.replicas.iter().filter(|replica| is_gone(state, dead, *replica));
        let leaves = gone.find(|replica| has_place(*replica, live))?;

        let mut among = live.clone();
        for node in in_vain(def.id).iter().rev() {
            let others = &among - &BTreeSet::from([*node]);
            if !has_place(leaves, &others) {
                break;
            }
            among = others;
        }
        Some(Repair { region: def.id, from: *leaves.1, among })
    });
    repairs.min_by_key(|repair| in_vain(repair.region).len())
}

/// The procedures that should stop waiting for a dead node, each with its step and that node: moves to it, creations
/// that can be placed elsewhere, and drops of views whose live replicas have no majority left.
pub fn hopeless(
    state: &MetaState,
    dead: &BTreeSet<NodeId>,
    live: &BTreeSet<NodeId>,
) -> Vec<(ProcedureId, u32, NodeId)> {
    // Missing replicas are created only after the table is published, so they do not count before that.
    let none = BTreeSet::new();
    let hopeless = |procedure: &Procedure| match &procedure.state {
        ProcedureState::Prepared { .. }
        | ProcedureState::ReplicasCreated { .. }
        | ProcedureState::GroupsFormed { .. } => {
            let missing = match &procedure.state {
                ProcedureState::ReplicasCreated { missing, .. } | ProcedureState::GroupsFormed { missing, .. } => {
                    missing
                }
                _ => &none,
            };
            let is_lost = |def: &&RegionDef| {
                let is_alive =
                    |replica: &(&ReplicaId, &NodeId)| !missing.contains(replica.0) && !is_gone(state, dead, *replica);
                let alive = def.replicas.iter().filter(is_alive).count();
                // The others may have voted for a replica that was lost while it formed the group.
                let may_be_unformed = matches!(&procedure.state, ProcedureState::ReplicasCreated { open, .. }
                    if open.contains(&def.id))
                    && def.replicas.iter().any(|one| !missing.contains(one.0) && is_gone(state, dead, one));
                (alive * 2 <= def.replicas.len() || may_be_unformed) && live.len() * 2 > def.replicas.len()
            };
            let lost = procedure.subject.regions().iter().find(is_lost)?;
            let (_, node) = lost.replicas.iter().find(|replica| is_gone(state, dead, *replica))?;
            Some((procedure.id, procedure.step, *node))
        }
        // This is safe only for a view. A table could still take writes if the nodes returned.
        ProcedureState::Unpublished { open, members } if procedure.whole().view.is_some() => {
            let replicas = procedure.subject.regions().iter().flat_map(|region| &region.replicas);
            let (gone, alive): (Vec<_>, Vec<_>) =
                replicas.filter(|(replica, _)| open.contains(replica)).partition(|one| is_gone(state, dead, *one));
            let is_led = |members: &BTreeSet<ReplicaId>| {
                alive.iter().filter(|(replica, _)| members.contains(replica)).count() > members.len() / 2
            };
            let (_, node) = gone.first().filter(|_| !members.iter().any(is_led))?;
            Some((procedure.id, procedure.step, **node))
        }
        ProcedureState::Making(of) | ProcedureState::Joining(of) | ProcedureState::Switching(of) => {
            let (replica, node) = of.change.joining()?;
            is_gone(state, dead, (&replica, &node)).then_some((procedure.id, procedure.step, node))
        }
        _ => None,
    };
    state.procedures().filter_map(hopeless).collect()
}

/// Whether a replica is on a node that is dead, or was on a store that is lost.
fn is_gone(state: &MetaState, dead: &BTreeSet<NodeId>, replica: (&ReplicaId, &NodeId)) -> bool {
    dead.contains(replica.1) || state.is_lost(replica)
}

/// The number of replicas on a node, and how many of them no live node could take.
pub fn left_behind(state: &MetaState, node: NodeId, live: &BTreeSet<NodeId>) -> (u64, u64) {
    let of_tables = state.regions().filter(|def| def.id != RegionId::META);
    let on_it = of_tables.filter_map(|def| Some((def, def.replicas.iter().find(|(_, at)| **at == node)?)));
    let (load, mut replicas, mut without_place) = (state.load(), 0, 0);
    for (def, (id, _)) in on_it {
        replicas += 1;
        let has_place = state.is_changing(def.id) || state.target(&load, def, (*id, node), live).is_some();
        without_place += u64::from(!has_place);
    }
    (replicas, without_place)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::CreateTable;
    use crate::error::{Error, Invalid};
    use crate::meta::tests::{bootstrap, create, table, view};
    use crate::meta::{Command, Progress};
    use crate::types::SessionId;

    fn nodes<const N: usize>(nodes: [u64; N]) -> BTreeSet<NodeId> {
        nodes.map(NodeId).into()
    }

    fn dead(detector: &Detector) -> Vec<u64> {
        detector.dead().keys().map(|node| node.0).collect()
    }

    /// A late replica is created only after the table is published.
    #[test]
    fn a_creation_whose_replicas_are_gone_is_hopeless_though_nodes_are_back_that_missed_it() {
        let mut state = MetaState::new();
        state.apply(bootstrap(4));
        state.apply(Command::OpenSession);
        state.apply(create("flights", 1, (1, 1)));
        let region = state.procedures().next().unwrap().subject.regions()[0].clone();
        let [made, other, missing] = region.replicas.into_iter().collect::<Vec<_>>().try_into().unwrap();
        let (dead, none) = (BTreeSet::from([other.1]), BTreeSet::new());
        let live: BTreeSet<NodeId> = nodes([1, 2, 3, 4]).difference(&dead).copied().collect();
        assert!(live.contains(&missing.1));
        let progress = [Progress::Replicas([made.0, other.0].into()), Progress::Regions([region.id].into())];
        assert!(hopeless(&state, &dead, &live).is_empty(), "a third one may still be made");
        for (step, progress) in progress.into_iter().enumerate() {
            let (procedure, from) = (ProcedureId(1), step as u32);
            state.apply(Command::Advance { procedure, from, term: 1, progress });
            assert!(hopeless(&state, &none, &nodes([1, 2, 3, 4])).is_empty());
            assert_eq!(hopeless(&state, &dead, &live), [(procedure, from + 1, other.1)]);
        }
        let error = Error::invalid(Invalid::Request, "it is dead");
        let progress = Progress::GivenUp(error);
        state.apply(Command::Advance { procedure: ProcedureId(1), from: 2, term: 1, progress });
        let states: Vec<_> = state.procedures().map(|procedure| procedure.state.step().name()).collect();
        assert_eq!(states, ["undoing", "prepared"]);
    }

    /// The others have voted for it, and know no group.
    #[test]
    fn a_creation_is_hopeless_when_who_formed_a_group_may_be_gone() {
        let mut state = MetaState::new();
        state.apply(bootstrap(4));
        state.apply(Command::OpenSession);
        state.apply(create("flights", 1, (1, 1)));
        let region = state.procedures().next().unwrap().subject.regions()[0].clone();
        let (dead, procedure) = (BTreeSet::from([*region.replicas.values().next().unwrap()]), ProcedureId(1));
        let live: BTreeSet<NodeId> = nodes([1, 2, 3, 4]).difference(&dead).copied().collect();
        let made = Progress::Replicas(region.replicas.keys().copied().collect());
        state.apply(Command::Advance { procedure, from: 0, term: 1, progress: made });
        assert_eq!(hopeless(&state, &dead, &live).len(), 1);
        let formed = Progress::Regions([region.id].into());
        state.apply(Command::Advance { procedure, from: 1, term: 1, progress: formed });
        assert!(hopeless(&state, &dead, &live).is_empty(), "two of three can elect");
    }

    #[test]
    fn that_one_region_lacks_a_replica_is_no_hope_for_another_one() {
        let mut state = MetaState::new();
        state.apply(bootstrap(5));
        state.apply(Command::OpenSession);
        state.apply(create("flights", 2, (1, 1)));
        let regions = state.procedures().next().unwrap().subject.regions().to_vec();
        let of_first: BTreeSet<NodeId> = regions[0].replicas.values().copied().collect();
        let forming = regions[1].replicas.values().find(|node| !of_first.contains(node)).unwrap();
        let made = regions.iter().flat_map(|region| region.replicas.keys().copied()).skip(1).collect();
        state.apply(Command::Advance {
            procedure: ProcedureId(1),
            from: 0,
            term: 1,
            progress: Progress::Replicas(made),
        });
        let dead = BTreeSet::from([*forming]);
        let live = nodes([1, 2, 3, 4, 5]).difference(&dead).copied().collect();
        assert_eq!(hopeless(&state, &dead, &live), [(ProcedureId(1), 1, *forming)]);
    }

    /// Its remaining files may be the only copy of the rows.
    #[test]
    fn a_lost_replica_is_made_anew_on_its_node_if_most_others_are_whole() {
        let mut state = MetaState::new();
        state.apply(bootstrap(3));
        state.apply(Command::OpenSession);
        state.apply(create("flights", 1, (1, 1)));
        let region = state.procedures().next().unwrap().subject.regions()[0].clone();
        let formed = || Progress::Regions([region.id].into());
        let made = Progress::Replicas(region.replicas.keys().copied().collect());
        for (from, progress) in (0..).zip([made, formed(), formed()]) {
            state.apply(Command::Advance { procedure: ProcedureId(1), from, term: 1, progress });
        }
        let (none, live) = (BTreeSet::new(), nodes([1, 2, 3]));
        let next = |state: &MetaState| next_repair(state, &none, &live, 9, &InVain::new());
        assert_eq!((next(&state), state.has_lost()), (None, false));
        let mut replicas = region.replicas.iter();
        let (replica, node) = replicas.next().unwrap();
        state.apply(Command::Lose { replica: *replica });
        assert_eq!(next(&state), Some(Repair { region: region.id, from: *node, among: live.clone() }));
        assert_eq!(state.target(&state.load(), &region, (*replica, *node), &live), Some(*node));
        state.apply(Command::Lose { replica: *replicas.next().unwrap().0 });
        assert_eq!((next(&state), state.has_lost()), (None, true));
    }

    /// Otherwise its feeders would keep versions for it, and could not be altered.
    #[test]
    fn a_dropped_view_does_not_wait_for_dead_nodes_and_a_table_does() {
        let mut state = MetaState::new();
        state.apply(bootstrap(3));
        state.apply(Command::OpenSession);
        let create = |state: &mut MetaState, table: CreateTable, procedure, number| {
            state.apply(Command::StartCreate { table: Box::new(table), request: (SessionId(1), number) });
            let region = state.procedure(procedure).unwrap().subject.regions()[0].clone();
            let formed = || Progress::Regions([region.id].into());
            let made = Progress::Replicas(region.replicas.keys().copied().collect());
            for (from, progress) in (0..).zip([made, formed(), formed()]) {
                state.apply(Command::Advance { procedure, from, term: 1, progress });
            }
        };
        create(&mut state, table("flights", 1), ProcedureId(1), 1);
        let flights = state.table("flights").unwrap().clone();
        create(&mut state, view("late", 1, &[&flights]), ProcedureId(2), 2);
        let drop = |name: &str, is_view, number| Command::StartDrop {
            name: name.into(),
            if_exists: false,
            is_view,
            cascade: false,
            request: (SessionId(1), number),
        };
        state.apply(drop("late", true, 3));
        let (procedure, dead, live) = (ProcedureId(4), nodes([1, 2]), nodes([1, 2, 3]));
        assert!(hopeless(&state, &nodes([1]), &live).is_empty(), "two of three can still be read, and answer");
        assert_eq!(hopeless(&state, &dead, &live).len(), 1);
        let progress = Progress::GivenUp(Error::invalid(Invalid::Request, "they are dead"));
        state.apply(Command::Advance { procedure, from: 0, term: 1, progress });
        assert_eq!(state.procedure(procedure).unwrap().state.step().name(), "detaching");
        state.apply(drop("flights", false, 4));
        assert!(hopeless(&state, &dead, &live).is_empty(), "somebody may still write to a table");
    }

    #[test]
    fn silence_counts_from_the_last_answer_and_only_while_a_majority_is_heard() {
        let all = nodes([1, 2, 3, 4]);
        let second = Duration::from_secs(1);
        let mut detector = Detector::new(second * 3);
        assert_eq!(dead(&detector), [0; 0]);
        for _ in 0..2 {
            detector.hear(&all, &all, nodes([1, 2, 3]), second);
        }
        assert_eq!(dead(&detector), [0; 0], "4 is silent for two seconds");
        // The leader is cut off: half of the nodes are no majority.
        for _ in 0..100 {
            detector.hear(&all, &all, nodes([1, 2]), second);
            assert_eq!(dead(&detector), [0; 0]);
        }
        detector.hear(&all, &all, nodes([1, 2, 4]), second);
        assert_eq!(dead(&detector), [0; 0], "3 was silent for one second that counts");
        for _ in 0..2 {
            detector.hear(&all, &all, nodes([1, 2, 4]), second);
        }
        assert_eq!(dead(&detector), [3]);
        assert_eq!(*detector.live(), nodes([1, 2, 4]));
        detector.hear(&all, &all, nodes([1, 2]), second);
        assert_eq!(dead(&detector), [0; 0], "who is cut off does nothing");
        detector.hear(&all, &all, nodes([1, 2, 3]), second);
        assert_eq!(dead(&detector), [0; 0]);
        // All replicas of the nodes 3 and 4 have been rebuilt elsewhere.
        for _ in 0..3 {
            detector.hear(&all, &nodes([1, 2]), nodes([1, 2]), second);
        }
        assert_eq!(dead(&detector), [3, 4]);
    }

    #[test]
    fn meta_repairs_itself_although_most_of_its_replicas_were_reported_as_lost() {
        let mut state = MetaState::new();
        state.apply(bootstrap(3));
        let meta = state.regions().find(|def| def.id == RegionId::META).unwrap().clone();
        for replica in meta.replicas.keys().take(2) {
            state.apply(Command::Lose { replica: *replica });
        }
        let repair = next_repair(&state, &BTreeSet::new(), &nodes([1, 2, 3]), 9, &InVain::new());
        assert_eq!(repair.map(|repair| repair.region), Some(RegionId::META));
    }
}
