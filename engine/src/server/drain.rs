//! The drain before a clean stop. [`Node::drain`](super::Node::drain) has closed the node to new clients, and its
//! replicas stand for no election.
//!
//! | Step | Ends at the latest after this share of `drain_timeout_ms` |
//! |---|---|
//! | Running statements end. Meanwhile the node hands over all that it leads. | 1/2 |
//! | The remaining statements are interrupted, and their clients are told. Hand-overs go on. | 5/8 |
//! | All replicas flush, so the next start replays little. | 7/8 |
//! | The store closes. | 1 |
//!
//! The replicas vote and store entries until the end. No step is needed for safety: a crash may come at any time.

use std::collections::BTreeSet;
use std::time::Duration;

use seedbed_io::runtime::{Instant, sleep, timeout};

use super::node::Shared;
use crate::event::Event;
use crate::protocol::Request;
use crate::protocol::region::ReplicaStatus;
use crate::raft::{Group, Membership};
use crate::task::join_all;
use crate::types::{NodeId, RegionId, ReplicaId};

impl Shared {
    /// Does all steps but the last.
    pub(super) async fn drain(&self, bound: Duration) {
        let began = Instant::now();
        let until_eighth = |count: u32| (bound * count / 8).saturating_sub(began.elapsed());
        let leaders = || self.store().map_or(0, |store| store.led_groups().len() as u64);
        tracing::info!(node = %self.id(), "draining");
        self.events().detail(|| Event::DrainStarted { leaders: leaders() });

        // Hand over all leaders while the clients leave. Their statements go on under the new leaders.
        let clients = self.admission();
        let mut kept = BTreeSet::new();
        let dismissing = async {
            let _ = timeout(until_eighth(4), clients.until_empty()).await;
            clients.cut_off();
            clients.until_empty().await;
        };
        let _ = timeout(until_eighth(5), futures::future::join(self.hand_over_all(&mut kept), dismissing)).await;

        // Flush. Keep handing over, because a new table or a late transfer may make this node a leader again.
        if let Ok(store) = self.store() {
            let handing_over = async {
                loop {
                    sleep(Duration::from_millis(self.options().heartbeat_ms)).await;
                    self.hand_over_all(&mut kept).await;
                }
            };
            tokio::select! {
                biased;
                _ = timeout(until_eighth(7), store.flush_all()) => {}
                () = handing_over => {}
            }
        }
        let _ = timeout(until_eighth(7), self.hand_over_all(&mut kept)).await;

        let (leaders, took_ms) = (leaders(), began.elapsed().as_millis() as u64);
        tracing::info!(node = %self.id(), leaders, took_ms, "drained");
        self.events().detail(|| Event::DrainFinished { leaders, took_ms });
    }

    /// Returns when the node leads only the regions in `kept`. It adds those that no other node can lead.
    async fn hand_over_all(&self, kept: &mut BTreeSet<RegionId>) {
        let mut pauses = self.options().pauses();
        for round in 0.. {
            let mut led = self.store().map(|store| store.led_groups()).unwrap_or_default();
            led.retain(|group| !kept.contains(&group.region()));
            if led.is_empty() {
                return;
            }
            if round > 0 {
                sleep(pauses.next_pause()).await;
            }

            // A silent peer would delay the first round by a timeout. Later rounds ask it, because it may have just
            // returned.
            let mut nodes = Vec::from_iter(self.peers());
            nodes.retain(|node| round > 0 || !self.router().vitals().is_silent(*node));
            let asks_all = nodes.len() == self.peers().count();

            // Ping each peer. A ping fails if the peer has died or drains too, while beats would show that only later.
            let within = Duration::from_millis(self.options().rpc_timeout_ms);
            let peers = join_all(nodes.into_iter().map(|node| async move {
                let ping = self.router().call(node, Request::Ping, within);
                let (pong, replicas) = futures::future::join(ping, self.replicas_on(node)).await;
                if pong.is_ok() { replicas } else { Vec::new() }
            }));
            let replicas = peers.await.concat();

            let can_move = join_all(led.iter().map(|group| self.hand_over(group, &replicas, round))).await;
            for (group, can_move) in led.iter().zip(can_move) {
                if asks_all && !can_move {
                    kept.insert(group.region());
                }
            }
        }
    }

    /// Tries one heir among the peers' `replicas`. False: there is none.
    async fn hand_over(&self, group: &Group, replicas: &[ReplicaStatus], round: usize) -> bool {
        let mut heirs = heirs(group.replica(), &group.standing().membership, replicas);
        if heirs.is_empty() {
            return false;
        }

        // Each region starts with another heir, so the leaders spread. Each round tries the next one.
        let is_well = |node: NodeId| !self.router().vitals().is_sick(node);
        heirs.retain(|heir| is_well(heir.node));
        let can_lead = |heir: &&ReplicaStatus| self.router().vitals().can_lead(heir.node);
        if heirs.iter().any(can_lead) {
            heirs.retain(can_lead);
        }
        let turn = group.region().table().0 as usize + group.region().number() as usize + round;
        let Some(heir) = heirs.get(turn % heirs.len().max(1)) else { return true };

        let within = Duration::from_millis(self.options().election_min_ms);
        if group.transfer_if_caught_up(heir.replica, heir.applied, within).await == Ok(true) {
            // The heir may need this replica's vote.
            group.until_succeeded().await;
        }
        true
    }
}

/// Those of the peers' `replicas` that could succeed `leader`. None could if they and the leader are no majority.
fn heirs<'a>(leader: ReplicaId, members: &Membership, replicas: &'a [ReplicaStatus]) -> Vec<&'a ReplicaStatus> {
    let running = Vec::from_iter(replicas.iter().filter(|one| members.replicas.contains_key(&one.replica)));
    let runs = |id: &&ReplicaId| **id == leader || running.iter().any(|one| one.replica == **id);
    if members.voters.iter().any(|set| 2 * set.iter().filter(runs).count() <= set.len()) {
        return Vec::new();
    }
    let is_voter = |one: &ReplicaStatus| members.voters.iter().all(|set| set.contains(&one.replica));
    running.into_iter().filter(|one| is_voter(one) && one.damaged.is_none()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_heir_is_an_intact_voter_that_a_majority_can_elect() {
        // Replica 1 leads, 3 is damaged, and 9 is a learner.
        let heirs_among = |voters: u64, running: &[u64]| {
            let members = Membership {
                replicas: (1..=voters).chain([9]).map(|id| (ReplicaId(id), NodeId(id))).collect(),
                voters: vec![(1..=voters).map(ReplicaId).collect()],
                log_id: None,
            };
            let status = |id: &u64| ReplicaStatus {
                replica: ReplicaId(*id),
                damaged: (*id == 3).then(|| "sst".into()),
                ..ReplicaStatus::default()
            };
            let replicas = Vec::from_iter(running.iter().map(status));
            Vec::from_iter(heirs(ReplicaId(1), &members, &replicas).iter().map(|heir| heir.replica.0))
        };
        assert_eq!([heirs_among(3, &[2, 3, 9]), heirs_among(5, &[2, 3])], [[2], [2]]);
        assert_eq!([heirs_among(5, &[2, 9]), heirs_among(3, &[3]), heirs_among(1, &[9])], [[0; 0]; 3]);
    }
}
