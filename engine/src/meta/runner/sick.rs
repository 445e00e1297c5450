//! Keeps sick nodes from delaying procedures and changes of the cluster.

use std::collections::{BTreeMap, BTreeSet};

use futures::FutureExt as _;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{Instant, timeout};

use super::{Answered, Runner, no_answer};
use crate::error::{Error, Invalid};
use crate::meta::{MetaState, Procedure, ProcedureState, Progress, Target};
use crate::protocol::region::ReplicaStatus;
use crate::protocol::{Request, Response};
use crate::rpc::Sickness;
use crate::task::join_all;
use crate::types::{NodeId, ReplicaId};

/// The first attempts of a step look for a region's leader on well nodes only.
const ATTEMPTS_WITHOUT_SICK: u32 = 5;

impl Runner {
    /// Sends the requests of one attempt. It does not wait for a region that has answered, nor for a sick node once
    /// there is progress to record.
    pub(super) async fn round(&self, procedure: &Procedure, term: u64, attempt: u32) -> Vec<Answered> {
        let sick = self.nodes.sickness().sick;
        let (mut answers, mut open, mut calls) = (Vec::new(), BTreeSet::new(), FuturesUnordered::new());
        for action in procedure.next(term, attempt) {
            let seeks_leader = matches!(action.target, Target::Region(_)) && attempt < ATTEMPTS_WITHOUT_SICK;
            if seeks_leader && sick.contains_key(&action.node) {
                answers.push((action.node, action.target, Err(no_answer(action.node))));
            } else {
                open.insert((action.node, action.target));
                calls.push(self.ask(action).boxed());
            }
        }

        let mut has_progress = false;
        while !open.is_empty() {
            if let Ok(Some((node, target, answer))) = timeout(self.heartbeat, calls.next()).await {
                open.retain(|(at, of)| *of != target || *at != node && answer.is_err());
                has_progress |= procedure.progress([(target, answer.clone())]).is_some();
                answers.push((node, target, answer));
            }
            if has_progress {
                let sick = self.nodes.sickness().sick;
                open.retain(|(node, _)| !sick.contains_key(node));
            }
        }
        answers.sort_by_key(|(node, target, _)| (*target, *node));
        answers
    }

    /// Aborts a slow move whose target cannot take the replica, or no longer should. An operator's own move waits for
    /// its target, unless that node is to be removed.
    pub(super) fn abandon(&self, procedure: &Procedure) -> Option<Progress> {
        let drops = procedure.next(0, 0).iter().any(|action| matches!(action.request, Request::DropReplica { .. }));
        self.obstacles.health().overdue.extend(drops.then_some(procedure.id));

        let of = procedure.state.moves().filter(|_| procedure.state.can_be_given_up())?;
        let (_, node) = of.change.joining()?;
        let has_enough = |state: &MetaState| {
            state.regions().any(|def| def.id == of.region && def.replicas.len() >= state.wanted_replicas(def))
        };
        let is_unwanted =
            self.machine.read(|state| !state.is_active(node) || of.change.leaving().is_none() && has_enough(state));
        // Creating an empty replica takes no time.
        let is_sick = matches!(procedure.state, ProcedureState::Making(_))
            || self.nodes.sickness().sick.get(&node) >= Some(&self.grace);
        let why = match is_unwanted {
            true => "is no longer to get the replica",
            false if is_sick && procedure.request.is_none() => "is sick",
            false => return None,
        };
        self.obstacles.health().excluded.insert(node);
        Some(Progress::GivenUp(Error::invalid(Invalid::Request, format!("node {node}, the target of the move, {why}"))))
    }

    /// Asks the nodes for the state of each replica. `away_since` has the nodes that missed the last surveys.
    pub(super) async fn survey(&self, away_since: &mut BTreeMap<NodeId, Instant>) {
        let nodes = self.machine.read(|state| state.nodes().cloned().unwrap_or_default());
        let mut unfit: BTreeSet<ReplicaId> =
            self.machine.read(|state| state.regions().flat_map(|def| def.replicas.keys().copied()).collect());
        let statuses = self.statuses(&self.without_sick(&nodes)).await;
        for status in statuses.values().flatten().filter(|status| status.damaged.is_none()) {
            unfit.remove(&status.replica);
        }
        let answered = statuses.into_keys().collect();
        self.obstacles.hear(&nodes, &answered);

        let Sickness { sick, yielding } = self.nodes.sickness();
        let mut health = self.obstacles.health();
        (health.away, health.yielding, health.unfit) = (&nodes - &answered, yielding, unfit);
        health.excluded.extend(sick.iter().filter(|(_, time)| **time >= self.grace).map(|(node, _)| *node));

        // A lossy link lets enough beats through to keep its node from being sick for long.
        away_since.retain(|node, _| health.away.contains(node));
        for node in health.away.clone() {
            if away_since.entry(node).or_insert_with(Instant::now).elapsed() >= self.grace {
                health.excluded.insert(node);
            }
        }
    }

    /// The open replicas of the nodes that answer.
    pub(super) async fn statuses(&self, nodes: &BTreeSet<NodeId>) -> BTreeMap<NodeId, Vec<ReplicaStatus>> {
        let asked = nodes.iter().map(|node| async move {
            match timeout(self.call, self.nodes.call(*node, Request::Status { region: None }, self.call)).await {
                Ok(Ok(Response::Status(replicas))) => Some((*node, replicas)),
                _ => None,
            }
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    pub(super) fn without_sick(&self, nodes: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        nodes - &self.nodes.sickness().sick.into_keys().collect()
    }
}
