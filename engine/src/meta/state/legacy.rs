//! Replays the changes that only earlier releases logged. Each keeps its effect and its error text.
//!
//! Not here: their stored forms (`catalog::change::stored`), and the steps that an old recovery shares with today's
//! (`reconcile`).

use super::shape::recovery_without_frontend;
use super::{Lock, MetaState, Started, Verb};
use crate::catalog::{LegacyChange, StoredChange, StoredSinkChange, StoredSinkStep};
use crate::error::{Error, Invalid, Result};
use crate::meta::{Decision, Move, Outcome, Procedure, ProcedureState, StatementId, Subject};
use crate::protocol::Replacement;
use crate::types::{RegionId, ReplicaId};

/// Whether `change` recovers meta itself.
fn recovers_meta(change: &StoredChange) -> bool {
    match change {
        StoredChange::Reconcile { findings } | StoredChange::Recovery { findings, .. } => findings.is_of_meta(),
        StoredChange::MetaRecovery { .. } => true,
        _ => false,
    }
}

impl MetaState {
    /// Applies an old entry.
    pub(super) fn replay(&mut self, change: LegacyChange, request: StatementId) -> Outcome {
        let subject = change.subject();
        match change.0 {
            // These two record no tenure.
            StoredChange::Sinks(StoredSinkChange(StoredSinkStep::Lineage { sink, was, is })) => {
                self.replace_lineage(sink, &was, is, None)
            }
            StoredChange::Sinks(StoredSinkChange(StoredSinkStep::BoundLineage { sink, was, is, cluster })) => {
                self.replace_lineage(sink, &was, is, cluster)
            }
            // No session can be opened before this entry, so it belongs to none.
            change if recovers_meta(&change) => Outcome::Decided(self.replay_statement(change)),
            change => self
                .statement(Verb::Cluster, subject, request, |state| Started::Decided(state.replay_statement(change))),
        }
    }

    /// Applies an old entry of `ADMIN RECOVER`, or refuses a retired one.
    fn replay_statement(&mut self, change: StoredChange) -> Result<Decision> {
        match change {
            StoredChange::Recovered { region, survivor, schema_version } => {
                self.keep_survivor(region, survivor, schema_version)?;
            }
            StoredChange::Reconcile { findings } => self.reconcile(&findings, self.next.procedure),
            StoredChange::Recovery { findings, seen_roster } => self.reconcile_and_fence(&findings, seen_roster),
            StoredChange::MetaRecovery { findings, seen_roster } => {
                self.end_doubtful_truncates(&findings);
                self.reconcile_and_fence(&findings, seen_roster);
            }
            StoredChange::Recover { .. } | StoredChange::RecoverWithEmptyRegions { .. } => {
                return Err(recovery_without_frontend());
            }
            StoredChange::RefillConcurrently { .. } | StoredChange::ReplaceView { .. } => {
                return Err(Error::invalid(Invalid::Request, "a frontend plans the successor of a view"));
            }
            other => unreachable!("{other:?} decodes to a change of today"),
        }
        Ok(Decision::Controlled)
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
