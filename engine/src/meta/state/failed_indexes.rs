//! Undoes a unique index whose fill has found a duplicate, and remembers why it has failed.
//!
//! Other ALTERs reach the catalog last, so a region that is down blocks the writes to all others. No client asks for the
//! undoing, and none could choose a better time. So it changes the catalog *first*. Each region then serves the new
//! schema as soon as it has applied the ALTER, whatever the others do.

use super::{Lock, MetaState};
use crate::catalog::{FailedIndex, IndexState, TableDef};
use crate::error::Error;
use crate::meta::command::{Outcome, Step};
use crate::meta::procedure::{ProcedureState, Subject};
use crate::types::{Alteration, IndexId, ProcedureId, TableId};

impl MetaState {
    /// The unique indexes whose fills have failed, and whose names were not used again.
    pub fn failed_indexes(&self) -> &[FailedIndex] {
        &self.failed_indexes
    }

    /// Ends the fill `job` of the index `id` with `error`, and starts to drop the index. If another change of the table
    /// runs, nothing happens: the region reports its duplicate again. An earlier undoing becomes a part of this one.
    pub(super) fn fail_index(&mut self, job: ProcedureId, id: IndexId, error: Error) -> Outcome {
        let table = self.tables[&self.procedures[&job].subject.id()].clone();
        let earlier = self.holder_of_rows(&table);
        if let Some(by) = earlier {
            if self.failed_indexes.iter().all(|failed| failed.undoing != earlier) {
                return self.held(by);
            }
            self.end(by);
        }
        let failed = self.procedures[&job].reached(Step::Failed);
        let index = table.schema.indexes().iter().find(|index| index.id == id).expect("a drop ends its job");
        let (name, IndexState { started_at, .. }) = (index.name.clone(), table.indexes[&id]);

        let schema = table.schema.altered(&[Alteration::DropIndex { name: name.clone() }]).expect("the index exists");
        self.set_schema(table.id, &schema);
        let open = table.regions.iter().map(|region| region.id).collect();
        let subject = Subject::Whole(Box::new(self.tables[&table.id].clone()));
        let undoing = self.start(subject, ProcedureState::Altering { schema: Box::new(schema), open });
        self.locks.insert(Lock::Rows(table.id), undoing);

        let undoing = Some(undoing);
        for failed in self.failed_indexes.iter_mut().filter(|failed| earlier.is_some() && failed.undoing == earlier) {
            failed.undoing = undoing;
        }
        self.failed_indexes.push(FailedIndex { table: table.id, id, name, job, started_at, error, undoing });
        Outcome::Advanced { reached: vec![failed] }
    }

    /// After each entry: notes the undoings that have ended, and forgets a failure whose name has a new owner.
    pub(super) fn settle_failed_indexes(&mut self) {
        self.failed_indexes.retain_mut(|failed| {
            failed.undoing.take_if(|id| !self.procedures.contains_key(id));
            self.tables.get(&failed.table).is_some_and(|table| table.schema.index(&failed.name).is_none())
        });
    }

    /// A region of the table has lost entries, so it may fill its unique indexes again, and from other rows. Each gets a
    /// new job, which waits for that.
    pub(super) fn watch_unique_indexes_again(&mut self, table: TableId) {
        let Some(TableDef { schema, indexes, .. }) = self.tables.get_mut(&table) else { return };
        let unique = schema.indexes().iter().filter(|index| index.is_unique);
        let jobs = Vec::from_iter(unique.filter_map(|index| indexes.remove(&index.id)).map(|state| state.job));
        if !jobs.is_empty() {
            jobs.into_iter().for_each(|job| self.end(job));
            self.watch_indexes(table);
        }
    }
}
