//! Follows a loss that an operator has accepted. The model and the oracles return to the last entry that the survivor has.
//!
//! The raft oracle knows that entry from the survivor's own log. The engine only says which replica takes over.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::catalog::TableDef;
use engine::meta::MetaState;
use engine::meta::view::ViewState;
use engine::types::{Key, MergeMode, NodeId, RegionId, ReplicaId, Sequence, Value, decode_key};

use super::State;
use crate::facts::rows::key_types;
use crate::facts::{Input, Model};
use crate::oracle::reference::rows::normalized;
use crate::oracle::truth::{LostWrites, Stored};
use crate::oracle::{FillOracle, LAST_COPY, Loss, Notice, Rewind, excuse, harm};
use crate::outcome::account::{Demand, Skip};

#[derive(Default)]
pub(in crate::run) struct Losses {
    accepted: Vec<Loss>,
    pub writes: Vec<LostWrites>,
    pub has_lost_all: bool,
    /// The last `ADMIN RECOVER` is the simulator's remedy, and not the scenario's own.
    is_remedy: bool,
    /// The tables that a recovery of meta has taken out of the catalog. It may adopt them again.
    unlisted: Vec<TableDef>,
    /// Meta has lost entries, and has not yet applied the one that makes it agree with the regions.
    pub is_reconciling: bool,
}

impl Losses {
    /// The recoveries that have lost committed entries since the last call.
    pub(in crate::run) fn take_accepted(&mut self) -> Vec<Loss> {
        std::mem::take(&mut self.accepted)
    }

    /// The harness is about to send `ADMIN RECOVER`, as a remedy or for an ending.
    pub(in crate::run) fn begin_recovery(&mut self, is_remedy: bool) {
        self.accepted.clear();
        self.is_remedy = is_remedy;
    }
}

impl State {
    /// Records the loss of each table that no recovery has adopted, or of `all` tables.
    pub(in crate::run) fn record_lost_tables(&mut self, all: bool) {
        let mut tables = std::mem::take(&mut self.losses.unlisted);
        tables.retain(|it| self.meta.table_by_id(it.id).is_none() && !self.record.dropped_tables.contains(&it.id));
        if all {
            self.losses.has_lost_all = true;
            tables.extend(self.meta.tables().cloned());
        }
        for def in tables.iter().flat_map(|table| &table.regions) {
            let mut survivors = self.truth().stored_of(def.id);
            survivors.retain(|copy| copy.has_rows && excuse::erasure(copy).is_none());
            if all || survivors.iter().all(|copy| excuse::passing_over(copy).is_some()) {
                self.record_lost_writes(def.id, Sequence(0), !survivors.is_empty());
            }
        }
    }

    /// The region loses its writes after `kept`. The model still has them.
    fn record_lost_writes(&mut self, region: RegionId, kept: Sequence, has_survivor: bool) {
        let table = self.model.table(region.table()).filter(|table| table.view.is_none());
        let Some((table, model)) = table.zip(self.model.region(region)) else { return };
        let types = key_types(table);
        let count = |keys: Vec<&Key>| {
            let mut counts = BTreeMap::<Vec<Value>, u64>::new();
            for key in keys {
                let cells = decode_key(key, &types).expect("a row key keeps its types");
                let count = counts.entry(cells.into_iter().map(normalized).collect()).or_default();
                *count = if model.mode() == MergeMode::Append { *count + 1 } else { 1 };
            }
            counts
        };
        let is_given_up = has_survivor || self.losses.is_remedy || self.record.trashed.contains(&region);
        self.losses.writes.push(LostWrites {
            table: Some(table.name.clone()),
            at: self.oracles.ledger.now(),
            keyed: table.schema.row_id().is_none().then_some(table.id),
            writes: count(model.written(kept, model.sequence()).collect()),
            rows: count(model.changes(kept, model.sequence()).iter().map(|(key, ..)| key).collect()).values().sum(),
            unproven: is_given_up.then_some(Skip::GivenUp),
            is_by_remedy: self.losses.is_remedy,
        });
    }

    /// `survivor` is about to become the only voter of `region`.
    pub(super) fn accept_loss(&mut self, at: Duration, node: NodeId, region: RegionId, survivor: ReplicaId) {
        self.record.note_recovery(&mut self.model, &[region]);
        // The model can return to an earlier entry, but not to a branch that it has left.
        if self.knows_history() && region != RegionId::META && self.oracles.raft.has_lost_entries(survivor) {
            let remark =
                "a recovery has brought back entries that an earlier one lost, so only the ledger checks later rows";
            self.account.entry(&Demand::oracle(LAST_COPY)).remark = Some(remark.to_string());
            self.verdict.checks_with_history = self.all_checks();
            self.model.lacks_history = true;
            self.oracles.replicas.forget(region);
        }
        if !self.knows_history() {
            self.model.log.expect_rewind(region);
            let table = if region == RegionId::META { None } else { self.table_name(region.table().0) };
            let at = self.oracles.ledger.now();
            let writes = [(Vec::new(), u64::MAX)].into();
            let unproven = Some(Skip::NoHistory);
            return self.losses.writes.push(LostWrites { table, at, writes, unproven, ..LostWrites::default() });
        }
        self.oracles.views.note_recovery(region.table());
        let Some(loss) = self.oracles.raft.accept_loss(node, region, survivor) else { return };
        let first = loss.first.index;
        self.logbook.note(at, node.0, "fault", &format!("region {region} loses its entries from {} on", loss.first));
        let copies = self.truth().stored_of(region);
        self.conclude(LAST_COPY, harm::check_loss(&loss, &copies));
        self.losses.accepted.push(loss);

        // The model still has the writes that the region loses.
        let kept = self.model.log.entries(region).rfind(|entry| entry.id.index < first);
        let sequence = kept.map(|entry| entry.sequence).filter(|_| region != RegionId::META).unwrap_or_default();
        if region != RegionId::META {
            let has_survived = |copy: &Stored| copy.has_lost_entries && excuse::erasure(copy).is_none();
            self.record_lost_writes(region, sequence, copies.iter().any(has_survived));
            doom_views(&mut self.model, &self.meta, &self.oracles.fills, region);
        }

        let lost = self.model.rewind(at, region, first);
        if region == RegionId::META {
            let former = self.rewind_catalog(at);
            self.losses.unlisted.extend(former.tables().filter(|it| self.meta.table_by_id(it.id).is_none()).cloned());
            self.losses.is_reconciling = true;
        }

        // Each oracle forgets the rest itself.
        let rewind = Rewind { region, first, sequence, lost: &lost };
        let violations = self.check(at, Input::Notice(Notice::EntriesLost(&rewind)));
        violations.into_iter().for_each(|violation| self.fail(at, violation));
        self.forget_goals();
    }
}

/// The views that have read or stored entries of the region must fail.
fn doom_views(model: &mut Model, meta: &MetaState, fills: &FillOracle, region: RegionId) {
    let table = region.table();
    let views = model.tables().filter(|view| view.view.is_some() && (view.id == table || view.reads(table)));
    let mut doomed = Vec::from_iter(views.map(|view| view.id));
    // A view that is created during the recovery has not read the lost rows. All checks stay on for it.
    let filling = meta.views().filter(|(_, view)| view.state == ViewState::Filling).map(|(def, _)| def.id);
    let creating = meta.procedures().filter(|one| one.state.is_creating()).map(|one| one.subject.id());
    for new in filling.chain(creating).filter(|new| *new != table) {
        doomed.retain(|view| *view != new || fills.feeds(region, new));
    }
    model.doom(&doomed);
}
