//! Decides when a replica that has left its region goes to the trash.
//!
//! The trash keeps its rows, so no check here has to be final. A replica stays only while it is of more use outside: it
//! can repair a member, or survive another recovery. A removed node takes its trash along, so a removal checks too.

use std::collections::BTreeSet;

use super::Runner;
use crate::catalog::RegionDef;
use crate::error::{Error, Result};
use crate::meta::procedure::{Move, Procedure, ProcedureState};
use crate::protocol::region::ReplicaStatus;
use crate::protocol::split::SplitChange;
use crate::protocol::{Request, Response};
use crate::types::{LogId, NodeId, RegionId, ReplicaId};

impl Runner {
    /// Fails while `procedure` would stop a replica that its region may still need. `is_prompt`: the earlier step has
    /// just ended.
    pub(super) async fn check_not_needed(&self, procedure: &Procedure, is_prompt: bool) -> Result<()> {
        let ProcedureState::Leaving(Move { region, change }) = &procedure.state else { return Ok(()) };
        let is_of_recovery = change.stay.is_empty() && change.joining().is_none();
        if is_of_recovery {
            self.complete_recovery(procedure, *region, change.leaves.0).await?;
        }

        let (replica, node) = change.leaves;
        let Some(def) = self.region_left_by(procedure) else { return Ok(()) };

        let kept = |what: &str| Error::Busy { what: format!("replica {replica} is kept until region {region} {what}") };
        if is_prompt && !is_of_recovery {
            return Ok(());
        }
        // No member reads its files for a request that cannot arrive.
        let status = self.status_of(replica, node).await?;
        if is_of_recovery {
            if let Some(status) = status
                && self.could_form_a_group(&status).await
            {
                return Ok(());
            }
            if def.replicas.len() == 1 && self.plan(|planner| planner.can_grow(&def)) {
                return Err(kept("has a new replica"));
            }
        }
        self.verify_a_member(&def).await.map_err(|cause| kept(&format!("has verified a replica ({cause})")))
    }

    /// Whether the cluster can do without the former members that `node` still stores. The planner learns of the
    /// others.
    pub(super) async fn can_spare(&self, node: NodeId) -> bool {
        if self.watch.health().is_dead(node) {
            return true;
        }
        let is_there = |procedure: &&Procedure| procedure.state.moves().is_some_and(|of| of.change.leaves.1 == node);
        for procedure in self.machine.read(|state| Vec::from_iter(state.procedures().filter(is_there).cloned())) {
            let is_spare = self.watch.known().setbacks.spare_copies.contains(&procedure.id);
            if !is_spare && self.note_last_copy(&procedure).await {
                return false;
            }
        }
        true
    }

    /// Records and returns whether the replica that `procedure` drops may be the last intact one.
    pub(super) async fn note_last_copy(&self, procedure: &Procedure) -> bool {
        let Some(def) = self.region_left_by(procedure) else {
            self.watch.known().setbacks.last_copies.remove(&procedure.id);
            return false;
        };
        let is_last = self.verify_a_member(&def).await.is_err();
        let setbacks = &mut self.watch.known().setbacks;
        if is_last {
            setbacks.last_copies.insert(procedure.id);
        } else {
            setbacks.last_copies.remove(&procedure.id);
            setbacks.spare_copies.insert(procedure.id);
        }
        is_last
    }

    /// The region of the former member that `procedure` drops. None: either of them is gone.
    fn region_left_by(&self, procedure: &Procedure) -> Option<RegionDef> {
        let ProcedureState::Leaving(Move { region, change }) = &procedure.state else { return None };
        let (replica, node) = change.leaves;
        self.machine.read(|state| {
            let is_gone = state.is_lost((&replica, &node)) || state.shape().removed.contains(&node);
            state.regions().find(|def| def.id == *region && !is_gone).cloned()
        })
    }

    /// Succeeds if a member has just read all its files. The newest is asked first, because a move has verified it.
    async fn verify_a_member(&self, def: &RegionDef) -> Result<()> {
        let mut cause = Error::Busy { what: "no replica answers".into() };
        for replica in self.responding(def.replicas.clone()).into_iter().rev() {
            match self.nodes.call(def.replicas[&replica], Request::Examine(replica), self.call).await {
                Ok(_) => return Ok(()),
                Err(err) => cause = err,
            }
        }
        Err(cause)
    }

    /// Fails until the region's one member has left the old group of `outcast`. The statement may die after meta has
    /// logged the recovery, so meta takes the forced step too.
    async fn complete_recovery(&self, procedure: &Procedure, region: RegionId, outcast: ReplicaId) -> Result<()> {
        let sole = self.machine.read(|state| {
            let def = state.regions().find(|def| def.id == region && def.replicas.len() == 1)?;
            def.replicas.first_key_value().map(|(member, node)| (*member, *node))
        });
        let Some((member, node)) = sole else { return Ok(()) };
        if region == RegionId::META || self.machine.read(|state| state.is_lost((&member, &node))) {
            return Ok(());
        }

        if let Some(status) = self.status_of(member, node).await? {
            // A region that starts empty has no voters yet.
            if !status.voters.is_empty() && status.voters.iter().all(|voters| !voters.contains(&outcast)) {
                return Ok(());
            }
            let is_late = self.watch.known().age(procedure) >= self.call;
            if is_late {
                self.spread_roster().await;
                let surveyed = LogId { term: status.term, index: 0 };
                let split =
                    self.machine.read(|state| SplitChange::after_recovery(&state.table_by_id(region.table())?.schema));
                let force = Request::Force { replica: member, surveyed, findings: None, split };
                self.nodes.call(node, force, self.call).await?;
            }
        }
        Err(Error::Busy { what: format!("replica {outcast} is kept until region {region} is recovered") })
    }

    /// Whether a survivor of a recovery could elect a leader, alone or with a better survivor.
    async fn could_form_a_group(&self, status: &ReplicaStatus) -> bool {
        let ReplicaStatus { region, replica, .. } = *status;
        let leaves = |procedure: &Procedure| match &procedure.state {
            ProcedureState::Leaving(of) if of.region == region => Some(of.change.leaves),
            _ => None,
        };
        let leaving = self.machine.read(|state| Vec::from_iter(state.procedures().filter_map(leaves)));
        let mut kept = self.responding(leaving.iter().copied());
        kept.insert(replica);

        let is_minority = |of: &BTreeSet<ReplicaId>| {
            status.voters.iter().any(|voters| 2 * voters.intersection(of).count() <= voters.len())
        };
        if !is_minority(&BTreeSet::from([replica])) {
            return true;
        }
        if is_minority(&kept) {
            return false;
        }

        // Together they are a majority, so only the best one stays.
        for (other, node) in leaving {
            if other != replica
                && kept.contains(&other)
                && let Ok(Some(rival)) = self.status_of(other, node).await
                && (rival.damaged.is_none(), rival.applied, other) > (status.damaged.is_none(), status.applied, replica)
            {
                return true;
            }
        }
        false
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
