//! Makes a stack of views act as one view.
//!
//! CREATE and the control of a job run one procedure for each stage, in turn. Each hands the statement on to the next
//! in the entry that decides it, so no other statement comes between them. Stages fail and are dropped together.

use super::{Lock, MetaState, Started};
use crate::catalog::{CreateTable, TableDef, stage_name};
use crate::error::{Error, Invalid, Result};
use crate::meta::command::StatementId;
use crate::meta::procedure::{Procedure, ProcedureState};
use crate::meta::view::{Doing, ViewWork};
use crate::types::TableId;

impl MetaState {
    /// The published stages of the view `name`, each after those that it reads.
    pub(super) fn stages(&self, name: &str) -> Vec<TableId> {
        let hidden = (0..).map_while(|number| self.names.get(&stage_name(name, number)));
        hidden.chain(self.names.get(name)).copied().collect()
    }

    /// The published stages of the stack that `stage` belongs to.
    pub(super) fn stack_of(&self, stage: &TableDef) -> Vec<TableId> {
        let name = stage.public_name();
        if self.is_successor(stage.id) { self.successor_stages(name).to_vec() } else { self.stages(name) }
    }

    /// Called when `procedure` is decided. Returns whether its statement goes on with another stage.
    pub(super) fn continue_with_next_stage(&mut self, procedure: &Procedure, request: StatementId) -> bool {
        let Some(table) = procedure.subject.table() else { return false };
        let Some(stage) = table.view.as_ref().and_then(|view| view.stage_number()) else { return false };
        match procedure.state {
            ProcedureState::Undoing { .. } => {
                self.drop_stages(table.public_name());
                return false;
            }
            _ if !table.is_hidden() => return false,
            ProcedureState::Published { .. } => self.create_stage(table, stage + 1, request),
            ProcedureState::View(ViewWork { doing: Doing::Controlling { is_paused, rate_limit }, .. }) => {
                let next = self.stack_of(table)[stage + 1];
                let started = self.control(next, is_paused, rate_limit, request);
                self.hand_on(request, started);
            }
            _ => return false,
        }
        true
    }

    /// Continues a CREATE with the stage `number` of the stack that `sibling` belongs to.
    pub(super) fn create_stage(&mut self, sibling: &TableDef, number: usize, request: StatementId) {
        let started = match CreateTable::again(sibling.clone()).stage(number) {
            Some(stage) => self.prepare(stage, request),
            None => Started::Decided(Err(missing(&stage_name(sibling.public_name(), number)))),
        };
        if matches!(started, Started::Decided(_)) {
            self.drop_stages(sibling.public_name());
        }
        self.hand_on(request, started);
    }

    /// Gives the legs that read stages the ids of those.
    pub(super) fn with_stage_ids(&self, mut table: CreateTable) -> Result<CreateTable> {
        for leg in table.view.iter_mut().flat_map(|view| &mut view.legs).filter(|leg| leg.reads_stage()) {
            // The stages of a successor have the names of older ones.
            let newest = self.tables.values().rfind(|stage| stage.name == leg.name);
            leg.feeder = newest.ok_or_else(|| missing(&leg.name))?.id;
        }
        Ok(table)
    }

    /// Drops the hidden stages of the name `view`, unless a view still has that name.
    pub(super) fn drop_stages(&mut self, view: &str) {
        if self.names.contains_key(view) {
            return;
        }
        for stage in self.stages(view).into_iter().rev() {
            let name = self.tables[&stage].name.clone();
            self.drop_table(stage, None).expect("a published table can be dropped");
            // The view's own name orders its statements.
            self.locks.remove(&Lock::Name(name));
        }
    }
}

fn missing(stage: &str) -> Error {
    Error::invalid(Invalid::Request, format!("the view has no stage {stage:?}"))
}
