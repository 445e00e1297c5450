//! Tracks the fills of indexes, and passes the indexes of a view on to the view that takes its place.
//!
//! A refilled view or a successor is created with the indexes of the old view. Its regions start empty, so these
//! *inherited* indexes are ready at once, and the fill of the view writes their entries.
//!
//! Statements name only the view that serves. If they change its indexes while it has a successor, meta repeats the
//! change in the successor, and the switch waits for that.

use std::collections::BTreeSet;

use super::{Lock, MetaState, Started};
use crate::catalog::{IndexState, TableDef};
use crate::error::{Error, Invalid};
use crate::meta::command::StatementId;
use crate::meta::procedure::{Procedure, ProcedureState, Subject};
use crate::protocol::meta::Control;
use crate::types::{Alteration, IndexDef, IndexId, ProcedureId, TableId};

impl MetaState {
    /// After an ALTER, starts an `Indexing` procedure for each new index and ends those of dropped ones.
    pub(super) fn watch_indexes(&mut self, id: TableId) {
        let table = self.tables.get_mut(&id).expect("it was altered");
        let indexes: BTreeSet<IndexId> = table.schema.indexes().iter().map(|index| index.id).collect();
        let gone: Vec<ProcedureId> =
            table.indexes.iter().filter(|(id, _)| !indexes.contains(id)).map(|(_, one)| one.job).collect();
        table.indexes.retain(|id, _| indexes.contains(id));
        gone.into_iter().for_each(|job| self.end(job));
        for index in indexes {
            if self.tables[&id].indexes.contains_key(&index) {
                continue;
            }
            let job = self.next_procedure();
            let started_at = self.clock;
            let table = self.tables.get_mut(&id).expect("it was altered");
            table.indexes.insert(index, IndexState { job, is_ready: false, started_at });
            let open = table.regions.iter().map(|region| region.id).collect();
            let (subject, state) = (Subject::Whole(Box::new(table.clone())), ProcedureState::Indexing { index, open });
            self.procedures.insert(job, Procedure { id: job, step: 0, term: 0, request: None, subject, state });
        }
    }

    /// Controls an index fill by an ALTER, because its pause and rate limit are part of the schema.
    pub(super) fn control_index(&mut self, job: ProcedureId, control: Control, request: StatementId) -> Started {
        let refused = |kind, message: String| Started::Decided(Err(Error::invalid(kind, message)));
        let of_table = |table: &TableDef| {
            let (id, _) = table.indexes.iter().find(|(_, state)| state.job == job)?;
            let name = &table.schema.indexes().iter().find(|index| index.id == *id)?.name;
            // The index of a successor follows that of the view that serves.
            let table = self.table(&table.name)?;
            let index = table.schema.index(name)?;
            Some((table.name.clone(), (table.id, table.schema.version), index.clone(), *table.indexes.get(&index.id)?))
        };
        let Some((table, of, index, state)) = self.tables.values().find_map(of_table) else {
            return refused(Invalid::OutOfRange, format!("there is no job {}; see SHOW JOBS", job.0));
        };
        let (name, was) = (index.name, (index.is_paused, index.rate_limit));
        let (is_paused, rate_limit) = match control {
            Control::Pause => (true, was.1),
            Control::Resume => (false, was.1),
            Control::RateLimit(limit) => (was.0, limit),
            Control::Cancel if state.is_ready => {
                return refused(Invalid::Unsupported, format!("index {name} is ready; DROP INDEX {name} ON {table}"));
            }
            Control::Cancel => return self.start_alter(&table, of, &[Alteration::DropIndex { name }], request),
        };
        self.start_alter(&table, of, &[Alteration::ControlIndex { name, is_paused, rate_limit }], request)
    }

    /// Records the indexes that a view or a table has when it is published.
    pub(super) fn record_inherited_indexes(&mut self, table: &TableDef) {
        for index in table.schema.indexes() {
            let state = IndexState { job: self.next_procedure(), is_ready: true, started_at: self.clock };
            self.tables.get_mut(&table.id).expect("it was published").indexes.insert(index.id, state);
        }
    }

    /// Starts an ALTER of the successor of `view`, if their indexes differ.
    pub(super) fn copy_indexes_to_successor(&mut self, view: TableId) {
        let Some(successor) = self.successor(view) else { return };
        let changes = successor.schema.changes_to_indexes_of(&self.tables[&view].schema);
        if changes.is_empty() || self.holder_of_rows(successor).is_some() {
            return;
        }

        let schema = Box::new(successor.schema.altered(&changes).expect("the changes fit the schema"));
        let open = successor.regions.iter().map(|region| region.id).collect();
        let lock = Lock::Rows(successor.id);
        let id = self.start(Subject::Whole(Box::new(successor.clone())), ProcedureState::Altering { schema, open });
        self.locks.insert(lock, id);
    }

    /// Whether a switch would keep the indexes of `view`, and those that are ready would stay so. A paused fill of the
    /// successor does not delay the switch.
    pub(super) fn has_indexes_of(&self, successor: &TableDef, view: &TableDef) -> bool {
        let is_behind = |own: &IndexDef| {
            let was_ready = view.schema.index(&own.name).is_some_and(|old| view.is_index_ready(old.id));
            was_ready && !own.is_paused && !successor.is_index_ready(own.id)
        };
        self.altering(view.id).or(self.altering(successor.id)).is_none()
            && successor.schema.changes_to_indexes_of(&view.schema).is_empty()
            && !successor.schema.indexes().iter().any(is_behind)
    }

    /// The running ALTER of `table`.
    pub(super) fn altering(&self, table: TableId) -> Option<ProcedureId> {
        let holder = self.procedure(*self.locks.get(&Lock::Rows(table))?)?;
        matches!(holder.state, ProcedureState::Altering { .. }).then_some(holder.id)
    }
}
