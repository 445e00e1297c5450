//! The elections of each region, its leader, and the writes that wait for that leader.
//!
//! The leader is the winner of the highest term. It stays so after its death, until the next election or a recovery.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::event::Event;
use engine::types::{NodeId, RegionId, ReplicaId};

use super::Input;
use super::nodes::Nodes;

#[derive(Default)]
pub(crate) struct Leaders {
    /// In the order in which their winners reported them. That may differ from the order of their terms.
    elections: BTreeMap<RegionId, Vec<Election>>,
    current: BTreeMap<RegionId, Leader>,
    /// Rows that a node has proposed and not answered.
    unanswered: BTreeMap<(RegionId, NodeId), u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Election {
    pub at: Duration,
    pub term: u64,
    pub node: NodeId,
    pub replica: ReplicaId,
    /// A higher term had its winner already.
    is_late: bool,
}

pub(crate) struct Leader {
    pub election: Election,
    /// When it died, if it has appended nothing since.
    pub died: Option<Duration>,
}

/// A region has got a leader, or has got its leader back.
#[derive(Clone, Copy)]
pub(super) struct Led {
    pub region: RegionId,
    /// When its last leader had died. None: that leader gave way, or was cut off.
    pub vacated: Option<Duration>,
}

impl Leaders {
    pub(super) fn receive(&mut self, at: Duration, input: Input<'_>, nodes: &Nodes) -> Option<Led> {
        match input {
            Input::Event(node, &Event::BecameLeader { region, replica, term }) => {
                let is_late = self.of(region).is_some_and(|known| known.election.term > term);
                let election = Election { at, term, node, replica, is_late };
                self.elections.entry(region).or_default().push(election);
                if !is_late {
                    let former =
                        self.current.insert(region, Leader { election, died: nodes.is_dead(node).then_some(at) });
                    return Some(Led { region, vacated: former.and_then(|former| former.died) });
                }
            }
            // A leader that restarts in time goes on in its term, without an election.
            Input::Event(node, &Event::Appended { replica, .. }) if !nodes.is_dead(node) => {
                let is_back = |leader: &Leader| leader.died.is_some() && leader.election.replica == replica;
                let (region, leader) = self.current.iter_mut().find(|(_, leader)| is_back(leader))?;
                return Some(Led { region: *region, vacated: leader.died.take() });
            }
            // The survivor may have missed the latest terms.
            Input::Event(_, Event::RegionRecovered { region, .. }) => _ = self.current.remove(region),

            Input::Event(node, &Event::WriteProposed { region, rows, .. }) => {
                *self.unanswered.entry((region, node)).or_default() += rows;
            }
            Input::Event(node, &Event::WriteAnswered { region, rows, .. }) => {
                let unanswered = self.unanswered.entry((region, node)).or_default();
                *unanswered = unanswered.saturating_sub(rows);
            }

            Input::Halt(node) => self.bury(at, node),
            Input::Crash { node, .. } => {
                self.bury(at, node);
                self.unanswered.retain(|(_, proposer), _| *proposer != node);
            }
            _ => {}
        }
        None
    }

    pub(super) fn forget(&mut self, region: RegionId) {
        self.elections.remove(&region);
        self.current.remove(&region);
    }

    pub(crate) fn of(&self, region: RegionId) -> Option<&Leader> {
        self.current.get(&region)
    }

    /// The regions that have a leader, also dropped ones.
    pub(crate) fn regions(&self) -> impl Iterator<Item = RegionId> {
        self.current.keys().copied()
    }

    fn elections(&self, region: RegionId) -> &[Election] {
        self.elections.get(&region).map_or(&[], Vec::as_slice)
    }

    /// For each region, its elections, each with the time at which that leadership ended: at the node's death or at the
    /// next election. Omits an election that was reported after one of a higher term.
    pub(crate) fn reigns(&self, nodes: &Nodes) -> impl Iterator<Item = (RegionId, Vec<(Election, Option<Duration>)>)> {
        self.elections.keys().map(|region| {
            let mut reigns: Vec<(Election, Option<Duration>)> = Vec::new();
            for election in self.elections[region].iter().filter(|election| !election.is_late) {
                if let Some((_, until)) = reigns.last_mut() {
                    *until = Some(until.map_or(election.at, |death| death.min(election.at)));
                }
                reigns.push((*election, nodes.next_death(election.node, election.at)));
            }
            (*region, reigns)
        })
    }

    /// The node that led the region in `term`.
    pub(crate) fn winner(&self, region: RegionId, term: u64) -> Option<NodeId> {
        self.elections(region).iter().rfind(|election| election.term == term).map(|election| election.node)
    }

    /// Whether the region's last election had another winner than the one before it.
    pub(crate) fn has_changed(&self, region: RegionId) -> bool {
        matches!(self.elections(region), [.., before, last] if before.replica != last.replica)
    }

    pub(super) fn unanswered(&self, region: RegionId, node: NodeId) -> u64 {
        self.unanswered.get(&(region, node)).copied().unwrap_or_default()
    }

    fn bury(&mut self, at: Duration, node: NodeId) {
        self.current
            .values_mut()
            .filter(|leader| leader.election.node == node)
            .for_each(|leader| _ = leader.died.get_or_insert(at));
    }
}
