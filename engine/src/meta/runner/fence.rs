//! Ends the service of a dropped table or view whose replicas do not confirm the drop.
//!
//! The leader stores the roster on so many nodes that the others lose their leases (`server::lease`), and waits for that.

use std::collections::BTreeSet;
use std::time::Duration;

use seedbed_io::runtime::{Instant, sleep};

use super::Runner;
use crate::error::{Error, Invalid, Result};
use crate::meta::command::Progress;
use crate::meta::procedure::{Procedure, ProcedureState};
use crate::meta::state::MetaState;
use crate::protocol::cluster::Trouble;
use crate::protocol::full::FullRequest;
use crate::protocol::roster::LEASE;
use crate::task::join_all;
use crate::types::NodeId;

/// Allows for timers that run at different rates.
const MARGIN: Duration = Duration::from_millis(500);

impl Runner {
    /// Fails while `procedure` would publish a name whose earlier owner may still answer.
    pub(super) fn check_name_is_free(&self, procedure: &Procedure) -> Result<()> {
        let Some(drop) = self.machine.read(|state| state.earlier_owner(procedure).map(|drop| drop.id)) else {
            return Ok(());
        };
        Err(Error::Busy {
            what: format!("the earlier {} may still answer; see job {}", procedure.subject.name(), drop.0),
        })
    }

    /// The progress that a stuck drop makes without its silent replicas. The error says what that waits for. `stored` is
    /// the time at which enough nodes had the roster.
    pub(super) async fn fence(
        &self,
        procedure: &Procedure,
        stored: &mut Option<Instant>,
    ) -> Result<Option<Progress>, String> {
        let Some(progress) = self.progress_by_fence(procedure) else { return Ok(None) };
        if stored.is_none() {
            let unaware = self.spread_roster().await;
            if self.machine.read(|state| state.could_serve_alone(&unaware)) {
                let nodes = Vec::from_iter(unaware.iter().map(NodeId::to_string)).join(", ");
                return Err(format!(
                    "{nodes} cannot store the roster, and may be serving: repair them, or remove them all"
                ));
            }
        }
        let left = stored.map(|at| (LEASE + MARGIN).saturating_sub(at.elapsed()));
        stored.get_or_insert_with(Instant::now);
        // The replicas are asked again, unless that could take longer than the leases.
        let left = left
            .filter(|left| *left <= self.call + self.retry_max)
            .ok_or("the leases of the nodes that do not answer")?;
        sleep(left).await;
        Ok(Some(progress))
    }

    /// Gives the roster to the nodes that answer. Returns the members that may not have stored it.
    pub(super) async fn spread_roster(&self) -> BTreeSet<NodeId> {
        let (roster, health) = (self.machine.read(MetaState::roster), self.watch.health());
        let mut unaware = self.machine.read(|state| state.nodes().cloned().unwrap_or_default());
        let nodes =
            Vec::from_iter(unaware.iter().copied().filter(|node| health.trouble(*node) != Some(Trouble::Silent)));
        let mut asked = Vec::new();
        for node in &nodes {
            asked.push(self.nodes.ask(*node, FullRequest::StoreRoster(Box::new(roster.clone())), self.call));
        }
        for (answer, node) in join_all(asked).await.into_iter().zip(nodes) {
            // Nodes that know only the first release's requests have no leases.
            if matches!(answer, Ok(_) | Err(Error::Invalid { code: Invalid::Request, .. })) {
                unaware.remove(&node);
            }
        }
        unaware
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
