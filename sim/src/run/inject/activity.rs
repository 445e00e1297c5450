//! What each node is doing, for holds and for the report: the states of a fault's victims and of the node at a point.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::command_kind::CommandKind;
use engine::event::Event;
use engine::types::{NodeId, RegionId, ReplicaId};

use super::Injector;
use crate::outcome::injected::Scene;
use crate::outcome::victim::VictimState;
use crate::run::hub::now;
use crate::scenario::fault;

const JUST_VOTED: Duration = Duration::from_millis(100);
const JUST_RESTARTED: Duration = Duration::from_secs(1);

/// The background work of all nodes, as their events tell it.
#[derive(Default)]
pub(super) struct Activity {
    nodes: BTreeMap<NodeId, Work>,
    /// The region and the sender of each snapshot in transit, by its receiver.
    snapshots: BTreeMap<ReplicaId, (RegionId, NodeId)>,
    /// The commands that a leader has proposed and not yet applied, oldest first.
    in_flight: Vec<(NodeId, RegionId, CommandKind)>,
    /// The kinds of meta's procedures so far.
    pub(super) procedures: BTreeSet<String>,
}

/// The work of a node since its last start.
#[derive(Default)]
struct Work {
    flushing: BTreeSet<ReplicaId>,
    compacting: BTreeSet<ReplicaId>,
    opened: BTreeSet<ReplicaId>,
    voted: Option<Duration>,
    restarted: Option<Duration>,
}

impl Activity {
    pub(super) fn on_event(&mut self, at: Duration, node: NodeId, event: &Event) {
        self.settle_proposals(node, event);
        let has_run = self.nodes.contains_key(&node);
        let work = self.nodes.entry(node).or_default();
        match event {
            Event::NodeStarted { .. } => {
                *work = Work { restarted: has_run.then_some(at), ..Work::default() };
                self.snapshots.retain(|_, (_, sender)| *sender != node);
            }
            Event::ReplicaOpened { replica, .. } => drop(work.opened.insert(*replica)),
            Event::VoteSaved { .. } => work.voted = Some(at),
            Event::FlushStarted { replica, .. } => drop(work.flushing.insert(*replica)),
            Event::FlushFinished { replica, .. } | Event::FlushFailed { replica, .. } => {
                work.flushing.remove(replica);
            }
            Event::CompactionStarted { replica, .. } => drop(work.compacting.insert(*replica)),
            Event::CompactionFinished { replica, .. } | Event::CompactionFailed { replica, .. } => {
                work.compacting.remove(replica);
            }
            Event::SnapshotSending { region, to, .. } => drop(self.snapshots.insert(*to, (*region, node))),
            Event::SnapshotInstalled { replica, .. } => drop(self.snapshots.remove(replica)),
            Event::BecameLeader { region, .. } => self.snapshots.retain(|_, (of, _)| *of != *region),
            Event::ReplicaDropped { replica, .. }
            | Event::ReplicaClosed { replica, .. }
            | Event::ReplicaReopening { replica, .. } => {
                work.flushing.remove(replica);
                work.compacting.remove(replica);
                self.snapshots.remove(replica);
            }
            Event::ProcedureStep { kind, .. } => drop(self.procedures.insert(kind.clone())),
            _ => {}
        }
    }

    pub(super) fn on_proposal(&mut self, node: NodeId, region: RegionId, kind: CommandKind) {
        self.in_flight.push((node, region, kind));
    }

    /// The kinds of the commands that are proposed and not yet applied.
    pub(super) fn commands_in_flight(&self) -> BTreeSet<CommandKind> {
        self.in_flight.iter().map(|(.., kind)| *kind).collect()
    }

    fn settle_proposals(&mut self, node: NodeId, event: &Event) {
        match event {
            Event::Applied { region, command, .. } if !command.is_empty() => {
                if let Some(at) = self.in_flight.iter().position(|(by, of, _)| (*by, of) == (node, region)) {
                    self.in_flight.remove(at);
                }
            }
            Event::BecameLeader { region, .. } => self.in_flight.retain(|(by, of, _)| *by == node || of != region),
            Event::ReplicaOpened { region, .. } | Event::ReplicaDropped { region, .. } => {
                self.in_flight.retain(|(by, of, _)| (*by, of) != (node, region))
            }
            _ => {}
        }
    }

    /// Whether the events of the replica show that it is at this work.
    pub(super) fn includes(&self, activity: fault::Activity, node: NodeId, replica: ReplicaId) -> bool {
        self.nodes.get(&node).is_some_and(|work| match activity {
            fault::Activity::Flush => work.flushing.contains(&replica),
            // The compaction of an index has no events. It is what remains if the replica has no other reason to write.
            fault::Activity::Compaction => {
                let has_other_reason = work.flushing.contains(&replica) || self.snapshots.contains_key(&replica);
                work.compacting.contains(&replica) || (work.opened.contains(&replica) && !has_other_reason)
            }
            fault::Activity::Install => self.snapshots.contains_key(&replica),
            fault::Activity::Recovery => work.restarted.is_some() && !work.opened.contains(&replica),
            _ => false,
        })
    }

    /// The states of `node` at the time `at`. `node_of` gives the node of a replica.
    fn states(&self, at: Duration, node: NodeId, node_of: impl Fn(ReplicaId) -> Option<NodeId>) -> Vec<VictimState> {
        let Some(work) = self.nodes.get(&node) else { return Vec::new() };
        let is_recent = |then: Option<Duration>, span| then.is_some_and(|then| at.saturating_sub(then) <= span);
        let states = [
            (VictimState::Flushing, !work.flushing.is_empty()),
            (VictimState::Compacting, !work.compacting.is_empty()),
            (VictimState::SendingSnapshot, self.snapshots.values().any(|(_, sender)| *sender == node)),
            (VictimState::ReceivingSnapshot, self.snapshots.keys().any(|replica| node_of(*replica) == Some(node))),
            (VictimState::JustVoted, is_recent(work.voted, JUST_VOTED)),
            (VictimState::JustRestarted, is_recent(work.restarted, JUST_RESTARTED)),
        ];
        states.into_iter().filter(|(_, holds)| *holds).map(|(state, _)| state).collect()
    }
}

impl Injector {
    /// The names of the node's states now.
    pub(super) fn states_of(&self, node: NodeId) -> Vec<String> {
        if !self.cluster.is_up(node) {
            return vec![VictimState::Down.name().to_string()];
        }
        let is_paused = self.cluster.is_paused(node);
        let state = self.hub.state();
        let mut states = state.roles(node);
        states.extend(self.history.activity(|activity| activity.states(now(), node, |replica| state.node_of(replica))));
        states.extend(is_paused.then_some(VictimState::Paused));
        states.into_iter().map(|state| state.name().to_string()).collect()
    }

    /// The circumstances of a point of `node`, which may belong to a `region`.
    pub(super) fn scene(&self, node: NodeId, region: Option<RegionId>) -> Scene {
        let states = self.states_of(node);
        let state = self.hub.state();
        Scene { states, in_fill: state.is_filling(), regions: state.movable_regions(region) }
    }
}

#[cfg(test)]
mod tests {
    use engine::types::{Incarnation, LogId};

    use super::*;

    #[test]
    fn a_restart_ends_the_work_of_a_node_and_counts_for_a_second() {
        let (n1, n2, region) = (NodeId(1), NodeId(2), RegionId::META);
        let last = LogId { term: 1, index: 1 };
        let started = Event::NodeStarted { incarnation: Incarnation(1) };
        let mut activity = Activity::default();
        let states = |activity: &Activity, node, ms| activity.states(Duration::from_millis(ms), node, |_| Some(n2));
        activity.on_event(Duration::ZERO, n1, &started);
        activity.on_event(Duration::ZERO, n2, &started);
        activity.on_event(
            Duration::ZERO,
            n1,
            &Event::FlushStarted { region, replica: ReplicaId(1), upto: last, rows: 1 },
        );
        activity.on_event(Duration::ZERO, n1, &Event::SnapshotSending { region, to: ReplicaId(2), last });
        assert_eq!(states(&activity, n1, 1), [VictimState::Flushing, VictimState::SendingSnapshot]);
        assert_eq!(states(&activity, n2, 1), [VictimState::ReceivingSnapshot]);
        activity.on_event(Duration::from_secs(5), n1, &started);
        assert_eq!(states(&activity, n1, 6_000), [VictimState::JustRestarted]);
        assert!(states(&activity, n1, 6_001).is_empty() && states(&activity, n2, 6_001).is_empty());
    }
}
