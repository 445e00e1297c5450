//! Whether a node is ready, so that the next one may stop. `WAIT FOR CLUSTER` and `/health` ask this.
//!
//! Readiness needs proof. The node's store is open, and each replica that the *catalog* gives it:
//!
//! * runs and votes,
//! * leads a majority, or has been reached by its leader,
//! * and applies, within an election timeout, all that its peers had applied when the node asked them.
//!
//! Three kinds of replica need no proof, because waiting would not help: one that an operator has closed, one whose
//! region has lost all its replicas, and one whose region has lost its majority on other nodes. The last needs
//! evidence too. A peer that does not answer this node counts as gone only if meta's leader cannot reach it either.
//!
//! Not here: which nodes `WAIT FOR CLUSTER` asks (`frontend::admin::readiness`), and the balancer's question (`lag`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use seedbed_io::runtime::{Instant, sleep};

use super::node::Shared;
use super::region_server::RegionServer;
use crate::protocol::cluster::Trouble;
use crate::protocol::readiness::{AssignedRegion, Assignment, Reason, Unready, Wait};
use crate::protocol::region::ReplicaStatus;
use crate::protocol::{Request, Response};
use crate::raft::Standing;
use crate::task::join_all;
use crate::types::{LogId, NodeId, ReplicaId};

/// What the other nodes and meta have said.
#[derive(Default)]
struct Survey {
    answered: BTreeSet<NodeId>,
    running: BTreeMap<ReplicaId, ReplicaStatus>,
    troubles: BTreeMap<NodeId, Trouble>,
}

/// A replica that runs on this node.
struct Own {
    raft: Standing,
    /// It has recent beats of a leader, or leads a majority.
    has_live_leader: bool,
    /// It leads, or has had an append since it was opened.
    has_met_leader: bool,
}

impl Shared {
    /// Fails with the first thing that the node has not proved.
    pub(super) async fn readiness(&self) -> Result<(), Unready> {
        self.prove_readiness().await.map_err(Unready)
    }

    async fn prove_readiness(&self) -> Result<(), Reason> {
        self.check_process()?;

        // Read the catalog before the peers' replicas. Otherwise a new region would seem to have lost them.
        let within = Duration::from_millis(self.options().rpc_timeout_ms);
        let assignment = self.frontend().assignment(self.id(), 2 * within).await.map_err(Reason::NoAssignment)?;
        let Assignment { mut regions, troubles } = assignment;
        let survey = Survey { troubles, ..self.survey(within).await };

        // Give the replicas an election timeout to reach their goals. One that has done so is not asked again.
        let deadline = Instant::now() + Duration::from_millis(self.options().election_min_ms);
        loop {
            self.check_process()?;
            let store = self.store().map_err(|_| Reason::Opening(None))?;
            let mut waits = Vec::new();
            regions.retain(|region| {
                let wait = self.wait_of(&store, region, &survey);
                waits.extend(wait);
                wait.is_some()
            });
            let is_called = self.is_called_by_any(&survey.answered);

            // Beats may still back off after a restart. The next drain needs them, but they are no part of the proof.
            let has_beats = survey.answered.iter().all(|peer| !self.router().vitals().is_silent(*peer));
            let is_done = waits.is_empty() && is_called && has_beats;
            let needs_new_survey = waits.iter().any(|wait| !matches!(wait, Wait::Contact(_) | Wait::Entries(_)));
            if is_done || needs_new_survey || Instant::now() >= deadline {
                return match regions.first().zip(waits.first()) {
                    Some((region, &wait)) => {
                        Err(Reason::Replica { region: region.name.clone(), wait, others: waits.len() as u64 - 1 })
                    }
                    None if is_called => Ok(()),
                    None => Err(Reason::Unreachable),
                };
            }
            sleep(Duration::from_millis(self.options().heartbeat_ms) / 4).await;
        }
    }

    fn check_process(&self) -> Result<(), Reason> {
        if self.router().is_draining() {
            Err(Reason::Draining)
        } else if self.store().is_err() {
            Err(Reason::Opening(self.last_failure()))
        } else if self.router().vitals().has_stuck_disk() {
            Err(Reason::SickDisk)
        } else {
            Ok(())
        }
    }

    async fn survey(&self, within: Duration) -> Survey {
        let ask =
            |peer| async move { (peer, self.router().call(peer, Request::Status { region: None }, within).await) };
        let mut survey = Survey::default();
        for (peer, answer) in join_all(self.peers().map(ask)).await {
            if let Ok(Response::Status(replicas)) = answer {
                survey.answered.insert(peer);
                survey.running.extend(replicas.into_iter().map(|status| (status.replica, status)));
            }
        }
        survey
    }

    /// Each node beats all others at least once in an election timeout. A node that leads all its regions, or has none,
    /// learns only from that whether it can be reached.
    fn is_called_by_any(&self, peers: &BTreeSet<NodeId>) -> bool {
        let recent = Duration::from_millis(self.options().election_max_ms) * 2;
        let silences = self.lease.silences().by_peer;
        peers.is_empty() || peers.iter().any(|peer| silences.get(peer).is_some_and(|silence| *silence < recent))
    }

    fn wait_of(&self, store: &RegionServer, region: &AssignedRegion, survey: &Survey) -> Option<Wait> {
        let (id, _) = region.replicas.iter().find(|(_, node)| **node == self.id())?;
        if store.is_closed(*id) {
            return None;
        }
        let own = store.replica(*id).ok().map(|replica| Own {
            raft: replica.group.standing(),
            has_live_leader: replica.group.has_live_leader(),
            has_met_leader: replica.group.has_met_leader(),
        });
        wait(region, *id, own.as_ref(), survey)
    }
}

/// What the replica `id` waits for. `own` is none if it does not run.
fn wait(region: &AssignedRegion, id: ReplicaId, own: Option<&Own>, survey: &Survey) -> Option<Wait> {
    let is_gone = |(peer, node): &(&ReplicaId, &NodeId)| match survey.troubles.get(*node) {
        Some(Trouble::SickDisk) => true,
        _ if survey.running.contains_key(*peer) => false,
        trouble => trouble.is_some() || survey.answered.contains(*node) || region.lost.contains(*peer),
    };
    let gone = region.replicas.iter().filter(|(peer, _)| **peer != id).filter(is_gone).count();
    let is_lost_elsewhere = 2 * gone >= region.replicas.len() && !own.is_some_and(|own| own.has_live_leader);
    if is_lost_elsewhere || region.lost.len() == region.replicas.len() {
        return None;
    }
    prove(region, id, own, survey).err()
}

fn prove(region: &AssignedRegion, id: ReplicaId, own: Option<&Own>, survey: &Survey) -> Result<(), Wait> {
    let is_majority = |count: usize| 2 * count > region.replicas.len();

    // It runs and votes.
    if region.lost.contains(&id) {
        let can_be_rebuilt = is_majority(region.replicas.len() - region.lost.len());
        return Err(if can_be_rebuilt { Wait::Rebuild } else { Wait::Recovery });
    }
    let own = own.ok_or(Wait::Opening)?;
    if !own.raft.membership.voters.iter().any(|set| set.contains(&id)) {
        return Err(Wait::Vote);
    }

    // It is in touch with the leader of the newest term.
    let peers = Vec::from_iter(region.replicas.keys().filter_map(|peer| survey.running.get(peer)));
    let term = peers.iter().map(|peer| peer.term).fold(own.raft.term, u64::max);
    let is_in_touch = own.raft.term == term && own.has_live_leader && own.has_met_leader;
    match peers.iter().find(|peer| peer.is_leader && peer.term == term) {
        Some(leader) if !is_in_touch => return Err(Wait::Contact(leader.node)),
        // Only a majority can tell a leader that it has been deposed.
        None if !is_majority(peers.len() + 1) => return Err(Wait::Majority),
        None if !is_in_touch || !own.raft.is_leader => return Err(Wait::Leader),
        Some(_) | None => {}
    }

    // It has caught up.
    let count = |applied: Option<LogId>| applied.map_or(0, |entry| entry.index + 1);
    let goal = peers.iter().map(|peer| count(peer.applied)).max().unwrap_or(0);
    match goal.saturating_sub(count(own.raft.applied)) {
        0 => Ok(()),
        entries => Err(Wait::Entries(entries)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::Membership;
    use crate::types::RegionId;

    /// Replica n is on node n. Replica 1 is asked, and replica 2 leads. All have applied entry 9.
    struct Case {
        region: AssignedRegion,
        own: Option<Own>,
        survey: Survey,
    }

    impl Case {
        fn own(&mut self) -> &mut Own {
            self.own.as_mut().unwrap()
        }

        fn peer(&mut self, id: u64) -> &mut ReplicaStatus {
            self.survey.running.get_mut(&ReplicaId(id)).unwrap()
        }

        fn lose(&mut self, ids: &[u64]) {
            self.region.lost.extend(ids.iter().copied().map(ReplicaId));
            self.survey.running.retain(|id, _| !ids.contains(&id.0));
            self.own = None;
        }

        /// The peers do not answer, and this node hears no leader.
        fn cut_off(&mut self) {
            self.survey = Survey::default();
            self.own().has_live_leader = false;
        }
    }

    fn wait_after(change: impl FnOnce(&mut Case)) -> Option<Wait> {
        let replicas = BTreeMap::from([1, 2, 3].map(|id| (ReplicaId(id), NodeId(id))));
        let applied = Some(LogId { term: 4, index: 9 });
        let voters = vec![replicas.keys().copied().collect()];
        let membership = Membership { replicas: replicas.clone(), voters, log_id: None };
        let raft = Standing { is_leader: false, leader: None, term: 4, applied, membership };
        let peer = |id| {
            let status = ReplicaStatus { node: NodeId(id), is_leader: id == 2, term: 4, applied, ..Default::default() };
            (ReplicaId(id), status)
        };
        let mut case = Case {
            region: AssignedRegion { id: RegionId::META, name: String::new(), replicas, lost: BTreeSet::new() },
            own: Some(Own { raft, has_live_leader: true, has_met_leader: true }),
            survey: Survey {
                answered: [2, 3].map(NodeId).into(),
                running: [2, 3].map(peer).into(),
                ..Survey::default()
            },
        };
        change(&mut case);
        wait(&case.region, ReplicaId(1), case.own.as_ref(), &case.survey)
    }

    #[test]
    fn each_missing_proof_is_named() {
        assert_eq!(wait_after(|_| {}), None);
        assert_eq!(wait_after(|case| _ = case.survey.running.remove(&ReplicaId(3))), None);
        assert_eq!(wait_after(|case| case.lose(&[1])), Some(Wait::Rebuild));
        assert_eq!(wait_after(|case| case.lose(&[1, 2])), Some(Wait::Recovery));
        assert_eq!(wait_after(|case| case.own = None), Some(Wait::Opening));
        assert_eq!(wait_after(|case| case.own().raft.membership.voters.clear()), Some(Wait::Vote));
        assert_eq!(wait_after(|case| case.peer(2).is_leader = false), Some(Wait::Leader));
        assert_eq!(wait_after(|case| case.own().has_met_leader = false), Some(Wait::Contact(NodeId(2))));
        assert_eq!(wait_after(|case| case.own().has_live_leader = false), Some(Wait::Contact(NodeId(2))));
        assert_eq!(
            wait_after(|case| case.peer(3).applied = Some(LogId { term: 4, index: 11 })),
            Some(Wait::Entries(2))
        );
    }

    #[test]
    fn a_leader_needs_the_newest_term_and_a_majority() {
        let leading = |change: fn(&mut Case)| {
            wait_after(|case| {
                (case.own().raft.is_leader, case.peer(2).is_leader) = (true, false);
                change(case);
            })
        };
        assert_eq!(leading(|_| {}), None);
        assert_eq!(leading(|case| case.peer(3).term = 5), Some(Wait::Leader));
        assert_eq!(leading(|case| case.own().has_live_leader = false), Some(Wait::Leader));
    }

    #[test]
    fn a_majority_is_lost_elsewhere_only_with_evidence() {
        let silent = |nodes: &[u64]| {
            wait_after(|case| {
                case.cut_off();
                case.survey.troubles.extend(nodes.iter().map(|node| (NodeId(*node), Trouble::Silent)));
            })
        };
        assert_eq!([silent(&[]), silent(&[2]), silent(&[2, 3])], [Some(Wait::Majority), Some(Wait::Majority), None]);
        assert_eq!(wait_after(|case| case.lose(&[2, 3])), None);
        assert_eq!(wait_after(|case| case.lose(&[1, 2, 3])), None);
    }
}
