//! Ends the service of a dropped table or view whose replicas do not confirm the drop.
//!
//! The leader stores the roster on so many nodes that the others lose their leases (`server::lease`), and waits for
//! that. It does not wait for the time in which those nodes have heard nothing from the others.
//!
//! The removal of a node and the drop of a view on dead nodes lose no write, so they end before their fence. Meta logs
//! that the fence is due, and only a later owner of a name waits for it.
//!
//! # Why
//!
//! A client keeps its route to a table for as long as that route answers. So a name may get a new table or view only
//! when the old regions cannot answer. Usually a majority of each old region confirms its drop, or closes for a
//! replacement. A fence is needed only otherwise. While most nodes are silent, no fence can complete.
//!
//! # The wait
//!
//! A lease lasts 10 s, and meta waits 11 s. The wait starts at the last request from a node without the roster to a
//! node with it, because that request may have renewed a lease. It starts later in these cases:
//!
//! | Case | The wait starts |
//! |---|---|
//! | The nodes with the roster lack a majority of meta. | When they have stored the roster |
//! | One of those nodes has restarted since that request. | At the restart |
//! | The cluster's nodes or meta's replicas have changed since that request. | At the change |

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use seedbed_io::runtime::{Instant, sleep};

use super::Runner;
use crate::error::{Error, Invalid, Result};
use crate::meta::command::{Command, Outcome, Progress, Reshape};
use crate::meta::procedure::{Procedure, ProcedureState};
use crate::meta::state::MetaState;
use crate::protocol::cluster::Trouble;
use crate::protocol::roster::{LEASE, Roster, Silences};
use crate::protocol::{Request, Response};
use crate::task::join_all;
use crate::types::NodeId;

/// Allows for timers that run at different rates.
const MARGIN: Duration = Duration::from_secs(1);

/// What has come of giving the roster to the members.
pub(super) struct Spread {
    /// The members that may not have stored it.
    unaware: BTreeSet<NodeId>,
    /// The answers of the others.
    reports: BTreeMap<NodeId, Silences>,
}

impl Runner {
    /// Fails while `procedure` would publish a name whose earlier owner may still answer.
    pub(super) fn check_name_is_free(&self, procedure: &Procedure) -> Result<()> {
        let Some(drop) = self.machine.read(|state| state.earlier_owner(procedure).map(|drop| drop.id)) else {
            return Ok(());
        };
        let cause = self.watch.known().errors.get(&drop).map(|cause| format!(" ({cause})")).unwrap_or_default();
        Err(Error::Busy { what: format!("the earlier {} may still answer{cause}", procedure.subject.name()) })
    }

    /// The progress that a stuck drop makes without its silent replicas. The error says what that waits for.
    /// `leases_end` is set once enough nodes have the roster.
    pub(super) async fn fence(
        &self,
        procedure: &Procedure,
        leases_end: &mut Option<Instant>,
    ) -> Result<Option<Progress>, String> {
        let progress = self.progress_by_fence(procedure);
        let is_deferred = procedure.state.is_decided() && self.machine.read(|state| state.may_answer(procedure));
        if progress.is_none() && !is_deferred {
            return Ok(None);
        }

        self.outlast_leases(leases_end).await?;
        if is_deferred {
            self.log_fence(Reshape::FenceDrop { drop: procedure.id, is_complete: true }).await;
        }
        Ok(progress)
    }

    /// Logs that a drop goes on before its fence. Returns whether `procedure` may now be given up.
    pub(super) async fn defer_fence(&self, procedure: &Procedure) -> bool {
        !matches!(procedure.state, ProcedureState::Unpublished { .. })
            || self.log_fence(Reshape::FenceDrop { drop: procedure.id, is_complete: false }).await
    }

    /// Tells the nodes that `node` was just removed. If it `responds`, it stops vouching for those that still count it.
    pub(super) async fn announce_removal(&self, node: NodeId, responds: bool) {
        let roster = self.machine.read(MetaState::roster);
        if responds && self.store_roster(node, &roster).await.is_some() {
            self.log_fence(Reshape::FenceNode { node, is_complete: true }).await;
        }
        self.fence_removed_nodes().await;
    }

    /// Whether enough nodes respond to complete the fence of a removed node.
    pub(super) fn can_fence_removed_nodes(&self) -> bool {
        if self.machine.read(|state| state.unfenced_nodes().is_empty()) {
            return false;
        }
        let health = self.watch.health();
        self.machine.read(|state| {
            let members = state.nodes().into_iter().flatten().copied();
            !state.could_serve_alone(&members.filter(|node| !health.responds(*node)).collect())
        })
    }

    /// Stops counting the removed nodes, if no node can renew its lease any more without learning of their removal.
    pub(super) async fn fence_removed_nodes(&self) {
        let removed = self.machine.read(MetaState::unfenced_nodes);
        let Spread { unaware, .. } = self.spread_roster().await;
        if !self.machine.read(|state| state.could_serve_alone(&unaware)) {
            for node in removed {
                self.log_fence(Reshape::FenceNode { node, is_complete: true }).await;
            }
        }
    }

    /// Returns false if `step` may not have been applied.
    pub(super) async fn log_fence(&self, step: Reshape) -> bool {
        matches!(self.propose(Command::Reshape(step)).await, Ok(Outcome::Advanced { .. }))
    }

    /// For how long the electorate has been that of `state`, as far as this replica has seen.
    pub(super) fn electorate_age(&self, state: &MetaState) -> Duration {
        let electorate = state.electorate();
        let mut seen = self.electorate.lock();
        seen.take_if(|(known, _)| *known != electorate);
        seen.get_or_insert_with(|| (electorate, Instant::now())).1.elapsed()
    }

    /// Succeeds when each node knows the roster or has no lease.
    async fn outlast_leases(&self, leases_end: &mut Option<Instant>) -> Result<(), String> {
        let end = match *leases_end {
            Some(end) => end,
            None => *leases_end.insert(self.end_renewals().await?),
        };
        // The replicas are asked again, unless that could take longer than the leases.
        let left = end.saturating_duration_since(Instant::now());
        if left > self.call + self.retry_max {
            return Err("the leases of the nodes that do not answer".into());
        }
        sleep(left).await;
        Ok(())
    }

    /// Stores the roster on so many nodes that no other one can renew its lease. Returns when the last lease ends.
    async fn end_renewals(&self) -> Result<Instant, String> {
        let began = Instant::now();
        let Spread { unaware, reports } = self.spread_roster().await;
        self.machine.read(|state| {
            if state.could_serve_alone(&unaware) {
                let nodes = Vec::from_iter(unaware.union(&state.unfenced_nodes()).map(NodeId::to_string)).join(", ");
                return Err(format!(
                    "{nodes} may be serving without meta: bring them back, or stop them and then run ADMIN REMOVE NODE \
                     for each, even if that has run before"
                ));
            }
            let unchanged = self.electorate_age(state).saturating_sub(began.elapsed());
            Ok(Instant::now() + (LEASE + MARGIN).saturating_sub(state.lease_age_min(&reports).min(unchanged)))
        })
    }

    /// Gives the roster to the nodes that answer.
    pub(super) async fn spread_roster(&self) -> Spread {
        let (roster, health) = (self.machine.read(MetaState::roster), self.watch.health());
        let mut unaware = self.machine.read(|state| state.nodes().cloned().unwrap_or_default());
        let nodes =
            Vec::from_iter(unaware.iter().copied().filter(|node| health.trouble(*node) != Some(Trouble::Silent)));
        let mut asked = Vec::new();
        for node in &nodes {
            asked.push(self.store_roster(*node, &roster));
        }
        let mut reports = BTreeMap::new();
        for (report, node) in join_all(asked).await.into_iter().zip(nodes) {
            if let Some(silences) = report {
                unaware.remove(&node);
                reports.insert(node, silences);
            }
        }
        Spread { unaware, reports }
    }

    /// None: the node may not have stored it.
    async fn store_roster(&self, node: NodeId, roster: &Roster) -> Option<Silences> {
        match self.nodes.call(node, Request::StoreRoster(Box::new(roster.clone())), self.call).await {
            Ok(Response::Silences(silences)) => Some(silences),
            _ => None,
        }
    }

    /// A view does without any silent replica, and a table without those of removed nodes.
    fn progress_by_fence(&self, procedure: &Procedure) -> Option<Progress> {
        let ProcedureState::Unpublished { open, members } = &procedure.state else { return None };
        let table = procedure.whole();
        let replicas_on = |fits: &dyn Fn(NodeId) -> bool| {
            let placed = table.regions.iter().flat_map(|def| &def.replicas);
            BTreeSet::from_iter(placed.filter(|(id, node)| open.contains(id) && fits(**node)).map(|(id, _)| *id))
        };
        if table.view.is_some() {
            let health = self.watch.health();
            let silent = replicas_on(&|node| !health.responds(node));
            let is_stuck = members.iter().any(|group| 2 * group.intersection(&silent).count() > group.len())
                || self.watch.known().age(procedure) >= self.call;
            return is_stuck.then(|| Progress::GivenUp(Error::invalid(Invalid::Request, "its leases have ended")));
        }
        let gone = replicas_on(&|node| self.is_removed(node));
        (!gone.is_empty()).then_some(Progress::Replicas(gone))
    }

    pub(super) fn is_removed(&self, node: NodeId) -> bool {
        self.machine.read(|state| state.shape().removed.contains(&node))
    }
}
