//! Decides whether a replica that has left its region may be erased.
//!
//! A region's leader verifies a copy before any voter leaves (`server::store::peers`). A recovery takes replicas out
//! of a region without a leader. Meta keeps those survivors until the region has verified copies again.

use std::collections::BTreeSet;

use super::Runner;
use crate::catalog::RegionDef;
use crate::error::{Error, Result};
use crate::meta::procedure::{Move, Procedure, ProcedureState};
use crate::protocol::full::FullRequest;
use crate::protocol::region::ReplicaStatus;
use crate::protocol::{Request, Response};
use crate::task::join_all;
use crate::types::{NodeId, RegionId, ReplicaId};

impl Runner {
    /// Fails while `procedure` would erase a replica that its region may still need.
    pub(super) async fn check_not_needed(&self, procedure: &Procedure) -> Result<()> {
        let ProcedureState::Leaving(Move { region, change }) = &procedure.state else { return Ok(()) };
        let (replica, node) = change.leaves;
        let def: Option<RegionDef> = self.machine.read(|state| {
            let is_gone = state.is_lost((&replica, &node)) || state.shape().removed.contains(&node);
            state.regions().find(|def| def.id == *region && !is_gone).cloned()
        });
        let Some(def) = def else { return Ok(()) };

        let is_of_recovery = change.stay.is_empty() && change.joining().is_none();
        let awaited = match is_of_recovery {
            true if !self.is_worth_keeping(*region, replica, node).await? => None,
            true => self.awaited_copies(procedure, def, replica).await,
            // The drop may be late, and the verified copy may be gone by now.
            false => self.responding(def.replicas).is_empty().then_some("has a replica that answers"),
        };
        match awaited {
            Some(what) => Err(Error::Busy { what: format!("replica {replica} is kept until region {region} {what}") }),
            None => Ok(()),
        }
    }

    /// Whether a survivor may have intact rows, and cannot form a second group with the other survivors.
    async fn is_worth_keeping(&self, region: RegionId, replica: ReplicaId, node: NodeId) -> Result<bool> {
        let status = self.status_of(replica, node).await?;
        let leaves = |procedure: &Procedure| match &procedure.state {
            ProcedureState::Leaving(of) if of.region == region => Some(of.change.leaves),
            _ => None,
        };
        let leaving = self.machine.read(|state| Vec::from_iter(state.procedures().filter_map(leaves)));
        let mut kept = self.responding(leaving.iter().copied());
        kept.insert(replica);

        let Some(status) = status else { return Ok(kept.len() == 1) };
        let is_minority = |of: &BTreeSet<ReplicaId>| {
            status.voters.iter().any(|voters| 2 * voters.intersection(of).count() <= voters.len())
        };
        if status.damaged.is_some() || !is_minority(&BTreeSet::from([replica])) {
            return Ok(false);
        }
        if is_minority(&kept) {
            return Ok(true);
        }

        // Together they are a majority, so only the best one stays.
        for (other, node) in leaving {
            if other != replica
                && kept.contains(&other)
                && let Ok(Some(rival)) = self.status_of(other, node).await
                && rival.damaged.is_none()
                && (rival.applied, other) > (status.applied, replica)
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// What a recovered region must do before it can spare the survivor `kept`.
    async fn awaited_copies(&self, procedure: &Procedure, def: RegionDef, kept: ReplicaId) -> Option<&'static str> {
        // The recovered replica is one copy. A second one is demanded, unless the region cannot get it.
        if let (1, Some((member, node))) = (def.replicas.len(), def.replicas.first_key_value()) {
            let Ok(Some(status)) = self.status_of(*member, *node).await else { return Some("has a replica that runs") };
            let is_forced = status.leader.is_some() && !status.members.contains_key(&kept);
            // After an interrupted statement, the old group must end, so that a repeated one finds no majority.
            if !is_forced && self.watch.known().age(procedure) < self.timeouts.overdue {
                return Some("is recovered");
            }
            if is_forced && self.plan(|planner| planner.can_grow(&def)) {
                return Some("has a new replica");
            }
        }

        let needed = def.replicas.len().min(2);
        let mut asked = Vec::new();
        for (replica, node) in def.replicas {
            asked.push(self.nodes.ask(node, FullRequest::Verify { replica, by: procedure.id }, self.call));
        }
        (join_all(asked).await.iter().flatten().count() < needed).then_some("has verified its replicas")
    }

    /// Those of `replicas` that are not lost, and whose nodes answer.
    fn responding(&self, replicas: impl IntoIterator<Item = (ReplicaId, NodeId)>) -> BTreeSet<ReplicaId> {
        let health = self.watch.health();
        let responds = |(replica, node): &(ReplicaId, NodeId)| {
            health.responds(*node) && !self.machine.read(|state| state.is_lost((replica, node)))
        };
        replicas.into_iter().filter(responds).map(|(replica, _)| replica).collect()
    }

    /// None: the replica does not run. The node may have another one of the same region.
    async fn status_of(&self, replica: ReplicaId, node: NodeId) -> Result<Option<ReplicaStatus>> {
        match self.nodes.call(node, Request::Status { region: None }, self.call).await? {
            Response::Status(all) => Ok(all.into_iter().find(|status| status.replica == replica)),
            _ => Err(Error::Unknown { message: format!("the answer of {node} does not match the request") }),
        }
    }
}
