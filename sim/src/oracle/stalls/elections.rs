//! When a region is owed a new leader, and what excuses the wait for one. Pure.
//!
//! A replica can win if a majority of its voters is well, reaches it, and has no longer log than its own.

use std::time::Duration;

use engine::types::{NodeId, RegionId, ReplicaId};

use super::health::{Cause, Excuse, Health, Part, latest, of_majority};
use crate::facts::Model;

/// Why a region needs a new leader.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Vacancy {
    /// No leader reaches a majority, so the followers' timers run.
    Silent,
    /// The leader gets no answers. The followers wait until it has noticed that.
    Unanswered,
}

impl Health {
    /// None: the region has a leader that runs, and no partition keeps it from its majority.
    pub(super) fn vacancy(&self, model: &Model, region: RegionId) -> Option<Vacancy> {
        let Some(leader) = self.leader(model, region) else { return Some(Vacancy::Silent) };
        if self.machines.stopped.contains(&leader.node) {
            return Some(Vacancy::Silent);
        }
        let blocked = &self.machines.blocked;
        if blocked.is_empty() {
            return None;
        }

        let voters = voters_of(model, region, leader.replica);
        let lacks_majority = |is_blocked: &dyn Fn(NodeId) -> bool| {
            let is_lost = |voter: &&ReplicaId| model.replicas.node_of(**voter).is_some_and(is_blocked);
            voters.iter().any(|set| 2 * set.iter().filter(is_lost).count() >= set.len())
        };
        if lacks_majority(&|node| blocked.contains(&(leader.node, node))) {
            return Some(Vacancy::Silent);
        }
        lacks_majority(&|node| blocked.contains(&(node, leader.node))).then_some(Vacancy::Unanswered)
    }

    /// The excuse of the candidate that could have won first.
    pub(super) fn of_candidates(&self, model: &Model, region: RegionId, now: Duration) -> Option<Excuse> {
        let last = |replica: ReplicaId| model.replicas.get(replica).stored.as_ref().and_then(|stored| stored.last);
        let of_candidate = |candidate: ReplicaId| {
            let node = self.host(candidate)?;
            let (_, sets) = model.replicas.get(candidate).voters.as_ref()?;
            let of_voter = |voter: &ReplicaId| {
                let peer = self.host(*voter).and_then(|host| self.of_peer(node, host, now));
                let refusal = self.present(Part::Replica(candidate), Cause::CatchUp, now);
                let refusal = (last(*voter) > last(candidate)).then_some(refusal);
                // No event tells that a running node has closed its store, which damage may keep from opening again.
                let damaged = self.host(*voter).filter(|host| self.machines.damaged.contains(host));
                let damage = damaged.map(|host| self.present(Part::Node(host), Cause::Disk, now));
                latest([peer, self.of_replica(*voter, now), refusal, damage])
            };
            let majorities = sets.iter().map(|set| of_majority(set.iter().map(of_voter)));
            let is_voter = sets.iter().all(|set| set.contains(&candidate));
            is_voter.then(|| latest(majorities.chain([of_voter(&candidate)])))
        };
        let excuses = model.replicas.opened(region).filter_map(of_candidate);
        let first = excuses.min_by_key(|excuse| excuse.map(|excuse| excuse.end));
        first.unwrap_or(Some(self.present(Part::Region(region), Cause::Opening, now)))
    }

    /// Whether a restarted voter may hold its vote for a peer that had the longest log, and has failed since.
    pub(super) fn may_hold_votes(&self, model: &Model, region: RegionId, now: Duration) -> bool {
        let confirmed = model.log.last(region).map_or(Duration::ZERO, |entry| entry.at);
        let replicas = model.replicas.of_region(region);
        let restarts = replicas.iter().filter_map(|(_, replica)| self.reopened.get(replica));
        let Some(restart) = restarts.filter(|at| **at + self.timers.election > confirmed).min() else { return false };
        replicas.iter().any(|(node, replica)| {
            let mut faults = self.of_machines(now).filter(|fault| fault.part.touches(*node));
            self.host(*replica).is_none() || faults.any(|fault| fault.until > *restart + self.timers.retry)
        })
    }
}

/// The sets of voters that `replica` knows, or else the region's replicas in the catalog.
pub(super) fn voters_of(model: &Model, region: RegionId, replica: ReplicaId) -> Vec<Vec<ReplicaId>> {
    match &model.replicas.get(replica).voters {
        Some((_, sets)) => sets.clone(),
        None => vec![model.replicas.of_region(region).into_iter().map(|(_, replica)| replica).collect()],
    }
}
