//! The part `availability/stops`: in a healthy cluster, no client notices a clean stop. Pure.
//!
//! * Each region that the node led gets its next leader by a transfer, and not by an election timeout.
//! * No statement gets an unknown outcome, unless its own time has run out.
//! * In any cluster, the process ends by itself.
//!
//! The injector decides whether the cluster is healthy. Regions with fewer than three replicas are not checked, because
//! they lose their majority.
//!
//! A stop is skipped beside or shortly after another fault, while a peer is down, in an environment, and on crowded
//! disks. Only regions that are in the catalog and have two other fit replicas are checked.

use std::time::Duration;

use engine::types::{NodeId, RegionId};

use super::availability::NAME;
use super::{Violation, fail};
use crate::facts::Model;
use crate::facts::unrest::Unrest;

/// A statement that has ended with an unknown outcome, although it had time left.
pub(crate) struct Unanswered {
    pub sent: Duration,
    pub at: Duration,
    /// The node to whose native port it was sent.
    pub native_port: Option<NodeId>,
    pub text: String,
}

/// One clean stop.
#[derive(Clone, Copy)]
pub(crate) struct Stop {
    pub node: NodeId,
    pub began: Duration,
}

impl Stop {
    /// At the node's exit: it has handed `region` over, and the heir has won within `gap_max`.
    pub(crate) fn check_hand_over(self, model: &Model, region: RegionId, gap_max: Duration) -> Result<(), Violation> {
        const WAITS: &str = "a clean stop leaves a region to wait for an election";
        let (node, name) = (self.node, model.region_name(region).unwrap_or_else(|| region.to_string()));
        let history = model.unrest.of(region);
        let election = history.iter().find(|one| one.kind == Unrest::Election && one.at >= self.began);
        let Some(election) = election.filter(|_| model.leader(region) != Some(node)) else {
            return fail(NAME, WAITS, [format!("{node} has stopped as the leader of {name}")]);
        };

        let mut transfers = history.iter().filter(|one| one.kind == Unrest::Transfer && one.at <= election.at);
        if transfers.any(|transfer| transfer.replica == election.replica && election.at - transfer.at <= gap_max) {
            return Ok(());
        }
        let (heir, seconds) = (election.node, election.at.as_secs_f64());
        fail(NAME, WAITS, [format!("{heir} won {name} from {node} at {seconds:.3} s, and not by a recent transfer")])
    }

    /// Shortly after the node's exit: none of the run's `unanswered` statements is due to the stop.
    pub(crate) fn check_statements(self, unanswered: &[Unanswered]) -> Result<(), Violation> {
        // The native protocol cannot tell an idle client that the node stops. So a request that is sent during the stop
        // may race with the closing of its connection.
        let has_crossed = |one: &Unanswered| one.native_port == Some(self.node) && one.sent >= self.began;
        match unanswered.iter().find(|one| one.at >= self.began && !has_crossed(one)) {
            Some(one) => fail(NAME, "a clean stop causes an unknown outcome", [one.text.clone()]),
            None => Ok(()),
        }
    }

    /// The node had to be killed.
    pub(crate) fn overdue(self, bound: Duration) -> Result<(), Violation> {
        let evidence = format!("{} still ran long after its drain_timeout_ms of {}", self.node, bound.as_millis());
        fail(NAME, "a clean stop outlasts its bound", [evidence])
    }
}

#[cfg(test)]
mod tests {
    use engine::event::Event;
    use engine::types::ReplicaId;

    use super::*;
    use crate::facts::Input;

    const STOP: Stop = Stop { node: NodeId(1), began: Duration::from_secs(5) };

    #[test]
    fn the_next_leader_must_win_soon_after_a_transfer_to_it() {
        let (region, ms) = (RegionId::META, Duration::from_millis);
        let holds = |heir: u64, won_ms: Option<u64>| {
            let mut model = Model::new(&Default::default(), (1..=3).map(NodeId));
            let won = |node| Event::BecameLeader { region, replica: ReplicaId(node), term: node };
            let transfer = Event::TransferStarted { region, from: ReplicaId(1), to: ReplicaId(heir) };
            model.receive(ms(0), Input::Event(NodeId(1), &won(1)));
            model.receive(STOP.began, Input::Event(NodeId(1), &transfer));
            if let Some(won_ms) = won_ms {
                model.receive(ms(won_ms), Input::Event(NodeId(2), &won(2)));
            }
            STOP.check_hand_over(&model, region, ms(1_000)).is_ok()
        };
        assert!(holds(2, Some(5_010)));
        assert_eq!([holds(2, None), holds(2, Some(6_500)), holds(3, Some(5_010))], [false; 3]);
    }

    #[test]
    fn an_unknown_outcome_counts_unless_it_is_older_or_has_crossed_the_exit() {
        let holds = |sent, at, port: Option<u64>| {
            let (sent, at) = (Duration::from_secs(sent), Duration::from_secs(at));
            STOP.check_statements(&[Unanswered { sent, at, native_port: port.map(NodeId), text: String::new() }])
                .is_ok()
        };
        assert_eq!([holds(3, 4, None), holds(6, 6, Some(1))], [true; 2]);
        assert_eq!([holds(6, 6, None), holds(4, 6, Some(1)), holds(6, 6, Some(2))], [false; 3]);
    }
}
