//! Checks exhaustively that no node holds a lease for a name that meta has given away.
//!
//! The model visits each state that joins, rejoins, replacements and removals can reach, up to the numbering of the
//! nodes. Only the number of completed removals is bounded; any number of nodes may drain. In each state it tries a
//! fence under every partition. Meta is a [`MetaState`], and each node a [`Tally`].
//!
//! It is harsher than a real cluster. Meta works on any side, however small. After the fence, each node gets the
//! vouches of all others, and may have learned any older roster.
//!
//! It assumes that each configuration lists all nodes. It also assumes that an operator who removes every node of a
//! silent side, while it is silent, has stopped them. Not here: time. All older leases have ended when the name is
//! free. The tests of `MetaState::lease_age_min`, and the scenarios in `owners`, check how long meta waits for that.

use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

use seedbed_io::runtime::Instant;

use super::tally::Tally;
use crate::catalog::ClusterChange;
use crate::meta::{Command, Limits, MetaState, Outcome, Reshape};
use crate::options::Options;
use crate::protocol::roster::{LEASE, Roster, RosterAnswer, Vouch};
use crate::server::follower::Moment;
use crate::types::{NodeId, ProcedureId, RegionId, ReplicaId, SessionId, TableId, Timestamp};

/// A mistake in how the engine's functions are called, which the model must find.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mistake {
    /// The removal of a node that answers counts as the word that it has stopped.
    EachRemovalIsAStop,
    /// Only meta learns of a rejoin.
    RejoinIsUntold,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// A new node joins, or a member's store is replaced.
    Join(NodeId),
    Rejoin(NodeId),
    /// `ADMIN REMOVE NODE` while the node answers.
    Drain(NodeId),
    /// The same while it is silent.
    DrainSilent(NodeId),
    /// The node answers meta again.
    Return(NodeId),
    Stop(NodeId),
    Retire(NodeId),
    /// A removed node stores its own removal.
    Depart(NodeId),
    /// The node stores the roster for the fence of the removed nodes.
    Store(NodeId),
    FenceRemoved,
}

#[derive(Clone)]
struct World {
    meta: MetaState,
    statement: (SessionId, u64),
    /// By number. None: the node does not run.
    nodes: Vec<Option<Rc<Tally>>>,
    /// The members and removed nodes that meta has logged a join of.
    joined: BTreeSet<NodeId>,
    /// The first roster, and the one after each removal.
    rosters: Vec<Rc<Roster>>,
    history: Vec<Step>,
    mistake: Option<Mistake>,
    now: Moment,
}

/// What the leases depend on of one node.
type Traits = [u8; 6];

/// Visits the states of `count` nodes with at most `removals_max` completed removals. The error has a shortest history.
fn explore(count: u64, removals_max: usize, mistake: Option<Mistake>) -> Result<(), String> {
    let mut open = VecDeque::from_iter((1..=count).map(|founders| World::new(count, founders, mistake)));
    let mut seen = BTreeSet::from_iter(open.iter().map(World::key));
    let mut refused = BTreeSet::new();
    while let Some(world) = open.pop_front() {
        let next = world.check(&mut refused)?.into_iter().chain(world.changes(removals_max));
        open.extend(next.filter(|next| seen.insert(next.key())));
    }
    Ok(())
}

fn sorted<T: Ord>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut items = Vec::from_iter(items);
    items.sort_unstable();
    items
}

impl World {
    fn new(count: u64, founders: u64, mistake: Option<Mistake>) -> World {
        let mut meta = MetaState::new();
        let limits = Limits { results: 1, ..Limits::of(&Options::default()) };
        // Without replicas, any node can be removed at once.
        meta.apply(Command::Bootstrap { nodes: (1..=founders).map(NodeId).collect(), members: [].into(), limits });
        let Outcome::Session(session) = meta.apply(Command::OpenSession) else { panic!("meta opens a session") };

        let all = Vec::from_iter((1..=count).map(NodeId));
        let founder = |node: &NodeId| Rc::new(Tally::new(*node, all.clone(), false, Some(Roster::default())));
        World {
            nodes: all.iter().map(|node| (node.0 <= founders).then(|| founder(node))).collect(),
            rosters: vec![Rc::new(meta.roster())],
            meta,
            statement: (session, 0),
            joined: BTreeSet::new(),
            history: Vec::new(),
            mistake,
            now: Moment { timer: Instant::now(), wall: Timestamp(0) },
        }
    }

    /// The states after one change of the nodes.
    fn changes(&self, removals_max: usize) -> Vec<World> {
        let (members, unfenced) = (self.members(), self.meta.unfenced_nodes());
        let mut changes = Vec::new();
        let mut tried = BTreeSet::new();
        for node in self.all().filter(|node| tried.insert(self.traits(*node))) {
            let (is_member, runs) = (members.contains(&node), self.tally(node).is_some());
            if !self.roster().removed.contains(&node) {
                changes.push(self.after(&[Step::Join(node)]));
            }
            if is_member && runs {
                changes.push(self.after(&[Step::Rejoin(node)]));
            }
            if is_member && self.rosters.len() <= removals_max {
                changes.push(self.after(&[Step::Drain(node), Step::Retire(node)]));
            }
            if unfenced.contains(&node) && runs {
                changes.push(self.after(&[Step::Depart(node)]));
            }
        }
        changes
    }

    /// Tries a fence under each partition. Returns the states in which it has completed the fence of the removed nodes.
    /// `refused` has the cases, as meta sees them, in which it refuses the fence after all `removals`.
    fn check(&self, refused: &mut BTreeSet<Vec<[u8; 5]>>) -> Result<Vec<World>, String> {
        let members = self.members();
        let running = Vec::from_iter(members.iter().copied().filter(|node| self.tally(*node).is_some()));
        let traits = Vec::from_iter(self.all().map(|node| (node, self.traits(node))));
        let (mut fenced, mut tried) = (Vec::new(), BTreeSet::new());
        for bits in 1..1_u32 << running.len() {
            let aware = running.iter().enumerate().filter(|(at, _)| bits >> at & 1 == 1).map(|(_, node)| *node);
            let aware = BTreeSet::from_iter(aware);
            let case = sorted(traits.iter().map(|(node, traits)| (*traits, aware.contains(node))));
            if !tried.insert(case.clone()) {
                continue;
            }
            let unaware = &members - &aware;
            if !self.meta.could_serve_alone(&unaware) {
                fenced.extend(self.fence(&aware)?);
                continue;
            }

            // The manual's remedy must end the wait, unless it would remove the last active node.
            let side = &unaware | &self.meta.unfenced_nodes();
            let stops = side.iter().flat_map(|node| [Step::Stop(*node), Step::DrainSilent(*node)]);
            let stopped = self.after(&Vec::from_iter(stops));
            if stopped.meta.could_serve_alone(&unaware) {
                assert!(aware.iter().all(|node| !self.meta.is_active(*node)), "meta waits after {:?}", stopped.history);
            } else {
                fenced.extend(stopped.fence(&aware)?);
            }

            let for_meta = sorted(case.into_iter().map(|([_, known, counts, is_active, _, is_logged], is_aware)| {
                [known.min(1), counts, is_active, is_logged, is_aware.into()]
            }));
            if !refused.contains(&for_meta) {
                let mut accepted = Vec::from_iter(self.removals(&side).iter().map(|steps| self.after(steps)));
                accepted.retain(|world| !world.meta.could_serve_alone(&unaware));
                accepted.iter().try_for_each(|world| world.check_no_lease(&aware))?;
                refused.extend(accepted.is_empty().then_some(for_meta));
            }
        }
        Ok(fenced)
    }

    /// Checks a fence on the `aware` nodes. Returns the state after it, if that no longer counts some removed nodes.
    fn fence(&self, aware: &BTreeSet<NodeId>) -> Result<Option<World>, String> {
        self.check_no_lease(aware)?;
        let steps = aware.iter().map(|node| Step::Store(*node)).chain([Step::FenceRemoved]);
        Ok((!self.meta.unfenced_nodes().is_empty()).then(|| self.after(&Vec::from_iter(steps))))
    }

    /// The ways to remove all nodes of a `side` without stopping any, and without saying that all have stopped.
    fn removals(&self, side: &BTreeSet<NodeId>) -> Vec<Vec<Step>> {
        let mut ways = vec![side.iter().map(|node| Step::Drain(*node)).collect()];
        // All but one are removed while they are cut off. That one was removed earlier, or has answered since.
        for &one in side.iter().filter(|node| self.tally(**node).is_some()) {
            let others = side.iter().filter(|node| **node != one).map(|node| Step::DrainSilent(*node));
            ways.push(others.clone().chain([Step::Drain(one)]).collect());
            ways.push(others.chain([Step::DrainSilent(one), Step::Return(one)]).collect());
        }
        ways
    }

    /// Fails if a node can serve a table after the `aware` nodes have stored its drop.
    fn check_no_lease(&self, aware: &BTreeSet<NodeId>) -> Result<(), String> {
        let Roster { next_table: table, next_procedure, .. } = *self.roster();
        let (next_table, next_procedure) = (TableId(table.0 + 1), ProcedureId(next_procedure.0 + 1));
        let dropped = Roster { next_table, next_procedure, ..self.roster().clone() };

        let mut tallies = Vec::from_iter(self.all().filter_map(|node| Some((node, self.tally(node)?.clone()))));
        for (_, tally) in tallies.iter_mut().filter(|(node, _)| aware.contains(node)) {
            tally.promise(dropped.clone());
        }
        let vouches = Vec::from_iter(tallies.iter().map(|(node, tally)| (*node, tally.vouch())));

        // Each roster is newer than the one before it.
        for (node, mut tally) in tallies {
            if tally.has_ended(RegionId::new(table, 0), ReplicaId(1)) {
                continue;
            }
            for roster in &self.rosters {
                let vouch = Vouch { is_void: true, ..Vouch::default() };
                tally.record_answer(
                    node,
                    self.now,
                    RosterAnswer { roster: Roster::clone(roster), vouch, is_current: false },
                );
                vouches.iter().for_each(|(peer, vouch)| _ = tally.record_vouch(*peer, self.now, *vouch));
                if tally.age(self.now) < LEASE && !tally.has_ended(RegionId::new(table, 0), ReplicaId(1)) {
                    let (count, history) = (self.nodes.len(), &self.history);
                    return Err(format!("{node} of {count} has a lease, after {history:?} and a fence on {aware:?}"));
                }
            }
        }
        Ok(())
    }

    fn after(&self, steps: &[Step]) -> World {
        let mut world = self.clone();
        world.history.extend(steps);
        steps.iter().for_each(|step| world.take(*step));
        world
    }

    fn take(&mut self, step: Step) {
        let roster = self.rosters.last().expect("there is a first roster").clone();
        match step {
            Step::Join(node) => {
                self.log_join(node);
                let mut tally = Tally::new(node, self.all().collect(), true, None);
                let vouch = Vouch { is_void: true, ..Vouch::default() };
                // The lease that this answer gives has ended by the next fence.
                let long_ago = Moment { wall: Timestamp(-2 * LEASE.as_millis() as i64), ..self.now };
                tally.record_answer(
                    node,
                    long_ago,
                    RosterAnswer { roster: Roster::clone(&roster), vouch, is_current: true },
                );
                self.nodes[node.0 as usize - 1] = Some(Rc::new(tally));
            }
            Step::Rejoin(node) => {
                if self.mistake != Some(Mistake::RejoinIsUntold) {
                    self.tally_mut(node).record_join();
                }
                self.log_join(node);
            }
            Step::Drain(node) if self.mistake != Some(Mistake::EachRemovalIsAStop) => {
                self.change(ClusterChange::RemoveNode(node));
            }
            Step::Drain(node) | Step::DrainSilent(node) => self.change(ClusterChange::RemoveStoppedNode { node }),
            Step::Return(node) => self.reshape(Reshape::Returned(node)),
            Step::Stop(node) => self.nodes[node.0 as usize - 1] = None,
            Step::Retire(node) => {
                self.reshape(Reshape::FenceNode { node, is_complete: false });
                self.reshape(Reshape::Retire(node));
                // The last active node stays.
                if self.meta.roster() != *roster {
                    self.rosters.push(Rc::new(self.meta.roster()));
                }
            }
            Step::Depart(node) => {
                self.take(Step::Store(node));
                self.reshape(Reshape::FenceNode { node, is_complete: true });
            }
            Step::Store(node) => self.tally_mut(node).promise(Roster::clone(&roster)),
            Step::FenceRemoved => {
                for node in self.meta.unfenced_nodes() {
                    self.reshape(Reshape::FenceNode { node, is_complete: true });
                }
            }
        }
    }

    /// Equal for states that differ only in the numbers of their nodes, or in what no lease depends on.
    fn key(&self) -> Vec<Traits> {
        sorted(self.all().map(|node| self.traits(node)))
    }

    fn traits(&self, node: NodeId) -> Traits {
        let removed_at = self.rosters.iter().position(|roster| roster.removed.contains(&node)).unwrap_or(0);
        let vouch = self.tally(node).map(Tally::vouch);
        // A founder has no roster at first, which is as old as meta's first.
        let stored = |vouch: Vouch| self.rosters.iter().filter(|roster| roster.version() <= vouch.version).count();
        let known = vouch.map_or(0, |vouch| stored(vouch).max(1));
        let counts = match removed_at {
            0 => self.meta.node_state(node).is_some(),
            _ => self.meta.unfenced_nodes().contains(&node),
        };
        if removed_at > 0 && !counts && (known == 0 || known > removed_at) {
            return [removed_at as u8, 0, 0, 0, 0, 0];
        }
        let has_joined = vouch.is_some_and(|vouch| vouch.has_joined);
        let [counts, is_active, has_joined, is_logged] =
            [counts, self.meta.is_active(node), has_joined, self.joined.contains(&node)].map(u8::from);
        [removed_at as u8, known as u8, counts, is_active, has_joined, is_logged]
    }

    fn log_join(&mut self, node: NodeId) {
        self.statement.1 += 1;
        self.meta.apply(Command::Join { node, request: self.statement });
        self.joined.insert(node);
    }

    fn change(&mut self, change: ClusterChange) {
        self.statement.1 += 1;
        self.meta.apply(Command::ChangeCluster { change, request: self.statement });
    }

    fn reshape(&mut self, step: Reshape) {
        self.meta.apply(Command::Reshape(step));
    }

    fn all(&self) -> impl Iterator<Item = NodeId> + use<> {
        (1..=self.nodes.len() as u64).map(NodeId)
    }

    fn members(&self) -> BTreeSet<NodeId> {
        self.meta.nodes().cloned().expect("it is bootstrapped")
    }

    fn roster(&self) -> &Roster {
        self.rosters.last().expect("there is a first roster")
    }

    fn tally(&self, node: NodeId) -> Option<&Tally> {
        self.nodes[node.0 as usize - 1].as_deref()
    }

    fn tally_mut(&mut self, node: NodeId) -> &mut Tally {
        Rc::make_mut(self.nodes[node.0 as usize - 1].as_mut().expect("the node runs"))
    }
}

#[test]
fn no_node_holds_a_lease_for_a_name_that_meta_has_given_away() {
    for (count, removals_max) in [(2, 1), (3, 2), (4, 1), (5, 0), (6, 0)] {
        assert_eq!(explore(count, removals_max, None), Ok(()));
    }
}

#[test]
#[ignore = "repeat: more removals"]
fn no_lease_outlasts_three_removals_of_up_to_five_nodes() {
    for count in [4, 5] {
        assert_eq!(explore(count, 3, None), Ok(()));
    }
}

#[test]
#[ignore = "repeat: more removals"]
fn no_lease_outlasts_two_removals_of_six_nodes() {
    assert_eq!(explore(6, 2, None), Ok(()));
}

#[test]
fn the_model_finds_a_removal_that_counts_as_a_stop_and_a_rejoin_that_only_meta_knows() {
    for (mistake, cause) in [(Mistake::EachRemovalIsAStop, "Drain"), (Mistake::RejoinIsUntold, "Rejoin")] {
        let found = explore(4, 0, Some(mistake)).unwrap_err();
        assert!(found.contains(cause), "{found}");
    }
}
