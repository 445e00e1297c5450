//! The work that the cluster owes itself, its steps, and what it needs. Pure.
//!
//! Such work excuses the fills and statements that wait for it, so it must have a bound of its own.
//!
//! | Work | Is owed while |
//! |---|---|
//! | An election | The region's leader is dead, deposed, paused or cut off, and a majority is well. One attempt may take `election_max_ms`. |
//! | The opening and the catch-up of a replica | Its node runs, and the replica is neither lost nor closed by an operator. |
//! | A repair | A replica has reported damage, and its peers are intact. |
//! | A move and its start | A replica is lost, dead, missing or on a node that leaves, and another node can take it. |
//! | A view's switch | Its successor is ready. |
//!
//! A fault of a part that the work needs may end an attempt, so the next attempt gets a new allowance. The work must
//! make a step within one allowance and the bound after the backoff of the last such fault.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::catalog::{RegionDef, TableDef};
use engine::event::Event;
use engine::meta::ProcedureState;
use engine::meta::view::ViewState;
use engine::protocol::cluster::NodeState;
use engine::types::{LogId, NodeId, ProcedureId, RegionId, ReplicaId, TableId};

use super::Stalls;
use super::elections::{Vacancy, voters_of};
use super::health::{Cause, Health};
use super::needs::{Needs, view_of};
use super::work::Scene;

/// So many failed attempts at one election or one switch count as steps. Chance does not explain more.
const ATTEMPTS_MAX: u32 = 10;

/// A copy begins with pieces of at most this size.
const PIECE_BYTES: u64 = 16 << 10;

/// A restarted voter waits for the longest log for this many election timeouts.
const HELD_VOTE_TIMEOUTS: u32 = 3;

/// The backoff after failed snapshots is at most this many times `retry_max_ms`.
const SNAPSHOT_BACKOFFS: u32 = 16;

/// Work that others wait for comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Upkeep {
    /// A replica of the catalog on a running node.
    Opening(ReplicaId),
    Election(RegionId),
    /// A replica that has reported damaged files.
    Repair(ReplicaId),
    /// A voter that lacks committed entries.
    CatchUp(ReplicaId),
    /// The steps of a change of a region's members.
    Move(ProcedureId),
    /// The start of such a change: a replica is lost, dead, misplaced or missing.
    Placement(RegionId),
    /// A view whose successor is ready.
    Switch(TableId),
}

/// Finds the steps of upkeep among the events.
#[derive(Default)]
pub(super) struct Steps {
    /// The highest term of each region, and the terms that have begun since its last leader won.
    terms: BTreeMap<RegionId, (u64, u32)>,
    /// The last entry that each replica has stored.
    stored: BTreeMap<ReplicaId, u64>,
    repairs: BTreeMap<ReplicaId, u32>,
    /// The snapshots that were sent to each replica since it last installed one.
    snapshots: BTreeMap<ReplicaId, u32>,
    moves: BTreeMap<ProcedureId, Move>,
    aborted_moves: BTreeMap<RegionId, BTreeSet<ProcedureId>>,
    /// The views that are closed for a switch, and the attempts that each view has aborted.
    closed: BTreeSet<TableId>,
    aborted_switches: BTreeMap<TableId, u32>,
}

struct Move {
    step: u32,
    learner: Option<ReplicaId>,
    /// The region's last entry when the step began.
    goal: u64,
}

/// All upkeep that is owed now.
pub(super) fn owed(scene: Scene<'_>, health: &Health) -> Vec<Upkeep> {
    let mut owed = Vec::new();
    let has_cause = scene.meta.is_reshaping() || scene.meta.has_lost() || !scene.model.nodes.outages().is_empty();
    for def in scene.meta.regions() {
        if health.vacancy(scene.model, def.id).is_some() {
            owed.push(Upkeep::Election(def.id));
        }
        let committed = scene.model.log.last_index(def.id);
        for (replica, node) in &def.replicas {
            let state = scene.model.replicas.get(*replica);
            let work = if health.broken.contains(replica) {
                health.machines.unsound.contains(replica).then_some(Upkeep::Repair(*replica))
            } else if health.host(*replica).is_none() {
                Some(Upkeep::Opening(*replica))
            } else {
                let stored = state.stored.as_ref().and_then(|stored| stored.last).map(|last| last.index);
                (stored < committed).then_some(Upkeep::CatchUp(*replica))
            };
            let is_lost = health.lost.contains(replica) || scene.meta.is_lost((replica, node));
            if work.is_some() && !state.is_closed && !health.is_down(*node) && !is_lost {
                owed.extend(work);
            }
        }
        if has_cause && time_to_place(scene, health, def).is_some() {
            owed.push(Upkeep::Placement(def.id));
        }
    }
    owed.extend(scene.meta.procedures().filter(|one| one.state.moves().is_some()).map(|one| Upkeep::Move(one.id)));
    for (view, _) in scene.meta.views() {
        if scene.meta.may_be_closed(view.id) || ready_successor(scene, view.id).is_some() {
            owed.push(Upkeep::Switch(view.id));
        }
    }
    owed
}

/// The time for which meta may wait before it starts a move in the region. None: it owes none.
fn time_to_place(scene: Scene<'_>, health: &Health, def: &RegionDef) -> Option<Duration> {
    let is_active = |node: &NodeId| scene.meta.node_state(*node) == Some(NodeState::Active);
    let can_take = |node: &NodeId| is_active(node) && !health.is_down(*node);
    let is_free = |node: &NodeId| can_take(node) && !def.replicas.values().any(|at| at == node);
    let targets = health.machines.members.iter().filter(|node| is_free(node)).count();
    let has_target = targets > 0;

    // Meta's own replicas follow those of the tables, and only if that leaves it no weaker.
    let (count, wanted) = (def.replicas.len(), scene.meta.wanted_replicas(def));
    // A lone replica that grows by default waits for two nodes, because two replicas would need both of theirs.
    let can_grow = count > 1 || targets > 1 || !scene.meta.follows_cluster(def.id.table());
    let is_misplaced =
        count > wanted || has_target && (count < wanted && can_grow || !def.replicas.values().all(is_active));
    let can_replace =
        |replica: (&ReplicaId, &NodeId)| scene.meta.is_lost(replica) && (has_target || can_take(replica.1));
    let is_out = |node: &NodeId| scene.model.nodes.outages().contains_key(node);
    let dead = health.timers.dead;
    let time = if is_misplaced && def.id != RegionId::META || def.replicas.iter().any(can_replace) {
        Duration::ZERO
    } else if has_target && dead != Duration::MAX && def.replicas.values().any(is_out) {
        dead + dead / 4
    } else {
        return None;
    };
    let mut moves = scene.meta.procedures().filter(|one| !one.state.is_decided()).filter_map(|one| one.state.moves());
    (!moves.any(|of| of.region == def.id)).then_some(time)
}

/// The successor of `view`, if all its stages follow their feeders.
fn ready_successor(scene: Scene<'_>, view: TableId) -> Option<&TableDef> {
    let successor = scene.meta.successor(view)?;
    let follows =
        |stage: &&TableDef| view_of(scene, stage.id).is_some_and(|it| it.state == ViewState::Ready && !it.is_paused);
    scene.model.stages(successor).iter().all(follows).then_some(successor)
}

impl Steps {
    /// Follows an event that the scene has received. Returns the work that it advances.
    pub(super) fn follow(&mut self, scene: Scene<'_>, health: &Health, node: NodeId, event: &Event) -> Vec<Upkeep> {
        match *event {
            Event::BecameLeader { region, .. } => {
                self.terms.entry(region).or_default().1 = 0;
                vec![Upkeep::Election(region)]
            }
            // A sibling may have the id of a discarded one.
            Event::ReplicaCreated { region, .. } if scene.model.log.last(region).is_none() => {
                self.terms.remove(&region);
                Vec::new()
            }
            Event::VoteSaved { replica, vote } => {
                let Some(region) = scene.model.replicas.get(replica).region else { return Vec::new() };
                let (term, attempts) = self.terms.entry(region).or_default();
                if vote.term <= *term {
                    return Vec::new();
                }
                (*term, *attempts) = (vote.term, *attempts + 1);
                Vec::from_iter((*attempts <= ATTEMPTS_MAX).then_some(Upkeep::Election(region)))
            }

            // A node opens only some replicas at a time.
            Event::ReplicaOpened { .. } | Event::ReplicaCreated { .. } => {
                let neighbours = scene.model.replicas.places().iter().filter(|(_, (_, at))| *at == node);
                neighbours.map(|(replica, _)| Upkeep::Opening(*replica)).collect()
            }
            Event::FileDamaged { replica, .. } => {
                *self.repairs.entry(replica).or_default() += 1;
                Vec::new()
            }
            Event::ReplicaMended { replica, .. } => vec![Upkeep::Repair(replica)],
            Event::SnapshotSending { to, .. } => {
                *self.snapshots.entry(to).or_default() += 1;
                Vec::new()
            }
            Event::SnapshotInstalled { replica, last, .. } => {
                self.snapshots.remove(&replica);
                self.follow_copy(scene, health, replica, last)
            }
            Event::Durable { replica, upto } => self.follow_copy(scene, health, replica, upto),
            Event::Applied { region: RegionId::META, .. } if scene.model.log.new_entry(event).is_some() => {
                [self.follow_moves(scene), self.follow_switches(scene)].concat()
            }
            _ => Vec::new(),
        }
    }

    /// A learner that only keeps up with new writes brings its move no further.
    fn follow_copy(&mut self, scene: Scene<'_>, health: &Health, replica: ReplicaId, last: LogId) -> Vec<Upkeep> {
        let before = self.stored.insert(replica, last.index);
        if before == Some(last.index) {
            return Vec::new();
        }
        let is_far_behind = || {
            let committed = scene.model.replicas.get(replica).region.and_then(|id| scene.model.log.last_index(id));
            before.unwrap_or(0).saturating_add(health.timers.append_entries.unwrap_or(0)) <= committed.unwrap_or(0)
        };
        let own = self.moves.iter().filter(|(_, one)| one.learner == Some(replica));
        let advanced = own.filter(|(_, one)| before < Some(one.goal) || is_far_behind());
        advanced.map(|(id, _)| Upkeep::Move(*id)).chain([Upkeep::CatchUp(replica)]).collect()
    }

    fn follow_moves(&mut self, scene: Scene<'_>) -> Vec<Upkeep> {
        let mut steps = Vec::new();
        let mut earlier = std::mem::take(&mut self.moves);
        for procedure in scene.meta.procedures() {
            let Some(of) = procedure.state.moves() else { continue };
            if procedure.state.error().is_some() {
                self.aborted_moves.entry(of.region).or_default().insert(procedure.id);
            }
            let known = earlier.remove(&procedure.id).filter(|known| known.step == procedure.step);
            let now = known.unwrap_or_else(|| {
                steps.extend([Upkeep::Move(procedure.id), Upkeep::Placement(of.region)]);
                let goal = scene.model.log.last_index(of.region).unwrap_or(0);
                Move { step: procedure.step, learner: of.change.joining().map(|(replica, _)| replica), goal }
            });
            self.moves.insert(procedure.id, now);
        }
        steps.extend(earlier.into_keys().map(Upkeep::Move));
        steps
    }

    /// An attempt ends when its view is reopened or replaced.
    fn follow_switches(&mut self, scene: Scene<'_>) -> Vec<Upkeep> {
        let closed = scene.meta.views().map(|(view, _)| view.id).filter(|view| scene.meta.may_be_closed(*view));
        let before = std::mem::replace(&mut self.closed, closed.collect());
        let mut steps = Vec::new();
        for view in before.difference(&self.closed) {
            let attempts = self.aborted_switches.entry(*view).or_default();
            *attempts += 1;
            if *attempts <= ATTEMPTS_MAX {
                steps.push(Upkeep::Switch(*view));
            }
        }
        steps
    }
}

impl Stalls {
    pub(super) fn add_upkeep(&self, scene: Scene<'_>, upkeep: Upkeep, needs: &mut Needs) {
        let (health, timers) = (&self.health, &self.health.timers);
        let place = |replica: ReplicaId| scene.model.replicas.places().get(&replica).copied();
        match upkeep {
            Upkeep::Election(region) => {
                needs.electorate = Some(region);
                let is_unanswered = health.vacancy(scene.model, region) == Some(Vacancy::Unanswered);
                let held = if health.may_hold_votes(scene.model, region, scene.now) { HELD_VOTE_TIMEOUTS } else { 0 };
                needs.allowance += timers.election * (1 + u32::from(is_unanswered) + held);
            }
            Upkeep::Opening(replica) => {
                let Some((_, node)) = place(replica) else { return };
                needs.senders.push(node);
                let is_damaged = health.machines.damaged.contains(&node) || health.machines.unsound.contains(&replica);
                needs.wait_if(is_damaged || scene.model.replicas.is_wiped(node, replica), Cause::Disk);
                if scene.model.replicas.get(replica).stored.is_none() {
                    // Meta has yet to create it.
                    needs.regions.insert(RegionId::META);
                }
                needs.allowance += timers.retry;
            }
            Upkeep::Repair(replica) => {
                let Some((region, node)) = place(replica) else { return };
                self.add_copy(scene, region, (replica, node), needs);
                let repairs = self.upkeep.repairs.get(&replica).copied().unwrap_or(0).saturating_sub(1);
                needs.allowance += timers.backoff.saturating_mul(1 << repairs.min(30)).min(timers.repair_backoff);
                needs.backoff_max = timers.repair_backoff;
            }
            Upkeep::CatchUp(replica) => {
                let Some((region, node)) = place(replica) else { return };
                self.add_copy(scene, region, (replica, node), needs);
                let voters = health.leader(scene.model, region).map(|it| voters_of(scene.model, region, it.replica));
                needs.wait_if(!voters.into_iter().flatten().any(|set| set.contains(&replica)), Cause::Members);
                needs.wait_if(health.machines.unsound.contains(&replica), Cause::Disk);
            }
            Upkeep::Move(id) => self.add_move(scene, id, needs),
            Upkeep::Placement(region) => {
                let Some(def) = scene.meta.regions().find(|def| def.id == region) else { return };
                self.add_planning(scene, def, needs);
            }
            Upkeep::Switch(view) => self.add_switch(scene, view, needs),
        }
    }

    /// The replica gets entries or a snapshot from an intact peer.
    fn add_copy(&self, scene: Scene<'_>, region: RegionId, (replica, node): (ReplicaId, NodeId), needs: &mut Needs) {
        let (timers, machines) = (&self.health.timers, &self.health.machines);
        needs.regions.insert(region);
        needs.senders.push(node);
        let mut peers = scene.model.replicas.opened(region).filter(|peer| *peer != replica);
        needs.wait_if(peers.any(|peer| machines.unsound.contains(&peer)), Cause::Disk);
        needs.wait_if(machines.lacks_room_for_copy || machines.damaged.contains(&node), Cause::Disk);

        let pieces = machines.bytes / timers.chunk_bytes.unwrap_or(PIECE_BYTES).min(PIECE_BYTES);
        needs.allowance += machines.commit.saturating_mul(pieces.try_into().unwrap_or(u32::MAX)) + timers.retry;
        let failed = self.upkeep.snapshots.get(&replica).map_or(0, |sent| sent - 1);
        needs.allowance += timers.backoff * ((1 << failed.min(8)) - 1).min(SNAPSHOT_BACKOFFS);
    }

    fn add_move(&self, scene: Scene<'_>, id: ProcedureId, needs: &mut Needs) {
        let Some(procedure) = scene.meta.procedure(id) else { return };
        let Some(of) = procedure.state.moves() else { return };
        let (joining, leaving) = (of.change.joining(), of.change.leaving());
        let subject = match procedure.state {
            ProcedureState::Leaving(_) => leaving,
            _ => joining.or(leaving),
        };
        needs.regions.insert(RegionId::META);
        subject.into_iter().for_each(|subject| self.add_copy(scene, of.region, subject, needs));
        needs.wait_if(subject.is_some_and(|(replica, _)| self.health.machines.unsound.contains(&replica)), Cause::Disk);

        // Meta asks each member. Those that stay must store an entry, and one of them must read all its files.
        let members = scene.meta.regions().filter(|def| def.id == of.region).flat_map(|def| &def.replicas);
        for (replica, node) in members {
            let stays = leaving.is_none_or(|(leaver, _)| leaver != *replica);
            needs.replicas.extend(stays.then_some(*replica));
            needs.senders.extend((stays || !self.health.is_down(*node)).then_some(*node));
        }
        if matches!(procedure.state, ProcedureState::Switching(_)) {
            needs.replicas.extend(joining.map(|(replica, _)| replica));
        }
        // After a recovery, a former member stays until the region has a second replica.
        let is_kept = of.change.stay.is_empty() && joining.is_none();
        needs.wait_if(is_kept, Cause::OtherWork);
        needs.allowance += self.setback_time(of.region);
        needs.backoff_max = self.health.timers.overdue();
    }

    /// Meta surveys all running nodes before it plans a move, and runs only a few moves at a time.
    fn add_planning(&self, scene: Scene<'_>, def: &RegionDef, needs: &mut Needs) {
        let (health, machines) = (&self.health, &self.health.machines);
        needs.regions.extend([RegionId::META, def.id]);
        let running = Vec::from_iter(machines.members.iter().copied().filter(|node| !health.is_down(*node)));
        needs.wait_if(running.iter().any(|node| machines.damaged.contains(node)), Cause::Disk);
        needs.wait_if(machines.lacks_room_for_copy, Cause::Disk);
        for (replica, _) in def.replicas.iter().filter(|one| !scene.meta.is_lost(*one) && running.contains(one.1)) {
            needs.replicas.push(*replica);
            needs.wait_if(machines.unsound.contains(replica), Cause::Disk);
        }
        needs.senders.extend(running);

        let is_queued = scene.meta.procedures().any(|one| match one.state.moves() {
            Some(_) => !one.state.is_decided(),
            None => one.subject.id() == def.id.table() && matches!(one.state, ProcedureState::Published { .. }),
        });
        needs.wait_if(is_queued, Cause::OtherWork);
        let waits = time_to_place(scene, health, def).unwrap_or_default();
        needs.allowance += waits + 2 * health.timers.retry + self.setback_time(def.id);
        // A new leader of meta counts a node's silence from its last record.
        needs.backoff_max = waits;
    }

    fn add_switch(&self, scene: Scene<'_>, view: TableId, needs: &mut Needs) {
        let timers = &self.health.timers;
        needs.regions.insert(RegionId::META);
        scene.meta.table_by_id(view).into_iter().for_each(|view| needs.add_table(view));
        if let Some(successor) = ready_successor(scene, view) {
            needs.add_table(successor);
            self.add_inputs(scene, successor, needs);
            needs.wait_if(successor.indexes.values().any(|index| !index.is_ready), Cause::OtherWork);
            needs.wait_if(scene.views.is_in_error(successor), Cause::OtherWork);
            needs.wait_if(self.tracker.failed.contains(&successor.id), Cause::OtherWork);
            // Up to three rehearsals and the switch each wait for all stages.
            needs.allowance *= 4 * scene.model.stages(successor).len() as u32;
        }
        needs.allowance += timers.usual_lag() + timers.backoff;

        // After an aborted attempt, readers get as much time as that has taken from them.
        if self.upkeep.aborted_switches.contains_key(&view) {
            needs.allowance += timers.switch;
            needs.backoff_max = timers.statement;
        }
    }

    /// The backoff after the region's aborted moves.
    fn setback_time(&self, region: RegionId) -> Duration {
        let aborted = self.upkeep.aborted_moves.get(&region).map(BTreeSet::len);
        aborted.map_or(Duration::ZERO, |count| self.health.timers.overdue() * (1 << count.min(8)))
    }
}
