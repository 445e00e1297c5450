//! Replays the entries that earlier releases wrote for `ADMIN RECOVER`. Each keeps its effect and its error text.
//!
//! Not here: today's entry, `ClusterChange::FullRecovery`, and the steps that the old ones share with it (`reconcile`).

use super::{Lock, MetaState, Started};
use crate::catalog::ClusterChange;
use crate::error::{Error, Invalid, Result};
use crate::meta::{Move, Procedure, ProcedureState, Subject};
use crate::protocol::Replacement;
use crate::types::{RegionId, ReplicaId};

/// Whether `change` is an old entry that recovers meta itself.
pub(super) fn recovers_meta(change: &ClusterChange) -> bool {
    match change {
        ClusterChange::Reconcile { findings } | ClusterChange::Recovery { findings, .. } => findings.is_of_meta(),
        ClusterChange::MetaRecovery { .. } => true,
        _ => false,
    }
}

impl MetaState {
    /// Applies an old entry of `ADMIN RECOVER`.
    pub(super) fn replay_recovery(&mut self, change: ClusterChange) -> Result<()> {
        match change {
            ClusterChange::Recovered { region, survivor, schema_version } => {
                self.keep_survivor(region, survivor, schema_version)?;
            }
            ClusterChange::Reconcile { findings } => self.reconcile(&findings, self.next.procedure),
            ClusterChange::Recovery { findings, seen_roster } => self.reconcile_and_fence(&findings, seen_roster),
            ClusterChange::MetaRecovery { findings, seen_roster } => {
                self.end_doubtful_truncates(&findings);
                self.reconcile_and_fence(&findings, seen_roster);
            }
            other => unreachable!("{other:?} is no old recovery"),
        }
        Ok(())
    }

    /// Drops the region's other replicas, lets it grow back, and fails the views that may have its lost rows.
    fn keep_survivor(&mut self, region: RegionId, survivor: ReplicaId, schema_version: u64) -> Result<()> {
        let def = self.regions().find(|def| def.id == region && def.replicas.contains_key(&survivor)).cloned();
        let unknown =
            || Error::invalid(Invalid::OutOfRange, format!("the catalog has no replica {survivor} of region {region}"));
        let def = def.ok_or_else(unknown)?;
        let table = self.whole(region.table());
        let mut others: Vec<_> = def.replicas.clone().into_iter().filter(|(id, _)| *id != survivor).collect();

        // A change of the members cannot end any more.
        if let Some(change) = self.locks.get(&Lock::Members(region)).map(|id| self.procedures[id].clone()) {
            others.extend(change.state.moves().and_then(|of| of.change.joining()));
            if let Some(request) = change.request {
                let error = Error::invalid(Invalid::Request, format!("region {region} was recovered during the move"));
                self.hand_on(request, Started::Decided(Err(error)));
            }
            self.end(change.id);
        }
        if others.is_empty() {
            return Ok(());
        }
        if region == RegionId::META {
            self.skip_ids();
            self.restart_switches();
        }

        self.shape.replicas.entry(table.id).or_insert(def.replicas.len() as u32);
        for leaves in others {
            let of = Move { region, change: Replacement::new(Some(leaves), None, [survivor].into()) };
            self.replace(table.id, &of);
            let (id, state) = (self.next_procedure(), ProcedureState::Leaving(of));
            let subject = Subject::Named { id: table.id, name: table.name.clone() };
            self.procedures.insert(id, Procedure { id, step: 0, term: 0, request: None, subject, state });
        }

        // The survivor may have missed an ALTER TABLE.
        let is_behind = region != RegionId::META && schema_version < table.schema.version;
        let running =
            self.procedures.values_mut().find(|other| other.subject.id() == table.id && other.state.is_of_rows());
        if let Some(running) = running {
            if let ProcedureState::Altering { schema, open } = &mut running.state {
                open.extend((schema_version < schema.version).then_some(region));
            }
        } else if is_behind {
            let id = self.next_procedure();
            let state = ProcedureState::Altering { schema: Box::new(table.schema.clone()), open: [region].into() };
            let subject = Subject::Whole(Box::new(self.whole(table.id)));
            self.locks.insert(Lock::Rows(table.id), id);
            self.procedures.insert(id, Procedure { id, step: 0, term: 0, request: None, subject, state });
        }

        self.fail_views_of(&table);
        Ok(())
    }
}
