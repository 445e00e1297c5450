//! Builds the catalog from the same entries as the nodes do, and tells the facts where its tables and replicas are.

use std::time::Duration;

use engine::catalog::{RegionDef, TableDef};
use engine::event::Event;
use engine::meta::{Command, MetaState, Outcome, Step};
use engine::types::{LogId, NodeId, RegionId};

use super::{Hub, State};
use crate::facts::{Input, Model};
use crate::oracle::placement::Placement;
use crate::oracle::{Context, Notice, Oracle, excuse};
use crate::run::handover::Heard;

impl Hub {
    /// Registers a table with its regions and replicas.
    pub(crate) fn learn(&self, table: &TableDef) {
        let state = &mut *self.state();
        state.history.record(|| Some(Heard::Learned { table: table.id.0 }));
        learn(&mut state.model, &state.meta, table);
    }

    /// The run starts from stores whose catalog, as of the entry `last`, is `meta`.
    pub(crate) fn start_from(&self, last: LogId, meta: MetaState) {
        let state = &mut *self.state();
        let made = meta.procedures().filter_map(|procedure| procedure.subject.table());
        let tables: Vec<TableDef> = meta.tables().chain(made).cloned().collect();
        state.meta = meta;
        state.model.log.start_after(RegionId::META, last.index);
        tables.iter().for_each(|table| learn(&mut state.model, &state.meta, table));
        place_replicas(&mut state.model, &state.meta);
    }
}

impl State {
    /// Applies the event's entry to the catalog, if it is new.
    pub(super) fn follow_meta(&mut self, at: Duration, event: &Event) {
        let Some(entry) = self.model.log.new_entry(event).cloned() else { return };
        let Some(entry) = entry.of_meta() else { return };
        let outcome = self.meta.apply_entry(entry.clone());
        let recovered = match &entry.command {
            Command::ChangeCluster { change, .. } => change.recovered_regions(),
            _ => Vec::new(),
        };
        self.follow_splits(at);
        self.check_meta(at, &entry.command, &outcome, &recovered);

        let has_left =
            matches!(&outcome, Outcome::Advanced { reached } if reached.iter().any(|one| one.step == Step::Leaving));
        if has_left || !recovered.is_empty() {
            place_replicas(&mut self.model, &self.meta);
        }
        // Forget the replicas of a dropped or aborted table or split once its procedure has ended.
        self.model.replicas.retain(|region| {
            let id = region.table();
            if self.meta.table_by_id(id).is_some_and(|table| region.number() as usize >= table.regions.len()) {
                return self.meta.siblings().any(|def| def.id == region);
            }
            let is_made = self.meta.procedures().any(|procedure| procedure.subject.id() == id);
            region == RegionId::META || is_made || self.meta.tables().any(|table| table.id == id)
        });
        let made = self.meta.procedures().filter_map(|procedure| procedure.subject.table());
        for table in Vec::from_iter(made.cloned()) {
            if self.model.table(table.id).is_none() {
                learn(&mut self.model, &self.meta, &table);
            }
        }
    }

    /// Places the siblings of a new split, and gives the model the regions of a table that has split.
    fn follow_splits(&mut self, at: Duration) {
        let is_new = |def: &&RegionDef| def.replicas.keys().all(|replica| self.node_of(*replica).is_none());
        for def in Vec::from_iter(self.meta.siblings().filter(is_new).cloned()) {
            self.model.replicas.replace(&def);
            if self.model.replicas.has_had(def.id) {
                self.model.forget(def.id);
                let violations = self.check(at, Input::Notice(Notice::Reborn(def.id)));
                violations.into_iter().for_each(|violation| self.fail(at, violation));
            }
        }
        for table in self.meta.splits().keys().filter_map(|id| self.meta.table_by_id(*id)) {
            if self.model.table(table.id).is_some_and(|known| known.regions.len() < table.regions.len()) {
                self.model.learn(table);
            }
        }
    }

    /// Meta has lost entries. Builds the catalog again from those that are left, and returns the former one.
    pub(super) fn rewind_catalog(&mut self, at: Duration) -> MetaState {
        let (mut meta, mut placement) = (MetaState::new(), Placement::default());
        let context = Context::alone(at, NodeId::default(), &self.model);
        for entry in self.model.log.entries(RegionId::META).filter_map(|entry| entry.of_meta()) {
            let outcome = meta.apply_entry(entry.clone());
            // Each of these entries was checked when it was new.
            let _ = placement.on_notice(&context, Notice::MetaApplied(&entry.command, &outcome, &meta));
        }
        self.oracles.views.rewind_catalog(&self.model, &meta);
        placement.checks = std::mem::take(&mut self.oracles.placement.checks);
        self.oracles.placement = placement;

        let former = std::mem::replace(&mut self.meta, meta);
        place_replicas(&mut self.model, &self.meta);
        former
    }

    /// Gives the oracles an entry that the catalog has applied. It has `recovered` these regions.
    fn check_meta(&mut self, at: Duration, command: &Command, outcome: &Outcome, recovered: &[RegionId]) {
        // The oracles are fields too, so the catalog leaves the state while they read it.
        let meta = std::mem::take(&mut self.meta);
        // A region without any surviving replica has reported nothing, and gets a new one.
        let is_new = |def: &&RegionDef| def.replicas.keys().all(|replica| self.node_of(*replica).is_none());
        let replaced =
            Vec::from_iter(meta.regions().filter(|def| !recovered.is_empty() && is_new(def)).map(|def| def.id));

        recovered.iter().chain(&replaced).for_each(|region| self.oracles.views.forget_gate(*region));
        let mut violations = self.check(at, Input::Notice(Notice::MetaApplied(command, outcome, &meta)));
        recovered.iter().chain(&replaced).for_each(|region| self.oracles.views.note_recovery(region.table()));
        if recovered.contains(&RegionId::META) {
            self.losses.is_reconciling = false;
        }
        if self.knows_history() {
            violations.extend(self.oracles.views.check_causes(&meta).err());
        }
        self.meta = meta;
        self.record_catalog(command, outcome);

        // The survivor's last entries were written for regions that have gone on since.
        for violation in violations {
            if !self.checks.excuses(violation.oracle, excuse::rewound_catalog(self.losses.is_reconciling)) {
                self.fail(at, violation);
            }
        }
    }
}

fn learn(model: &mut Model, meta: &MetaState, table: &TableDef) {
    // The catalog is newer than a delayed answer.
    let known = meta.tables().find(|known| known.id == table.id);
    model.learn(known.unwrap_or(table));
}

/// A replica has taken the place of another one.
fn place_replicas(model: &mut Model, meta: &MetaState) {
    meta.regions().chain(meta.siblings()).for_each(|region| model.replicas.replace(region));
}
