//! Applies a change of the table's columns, options or indexes.
//!
//! The memtable is frozen under its old schema. No row is rewritten, because reads convert old rows. The next flush
//! stores the new schema; until then a restart replays the change. A new index starts empty, and every later write
//! updates it. Every replica refuses a write for another schema version, and its frontend plans it again.

use std::sync::Arc;

use bytes::Bytes;

use super::command::encode_outcome;
use super::{Region, State};
use crate::catalog::TableDef;
use crate::event::Event;
use crate::protocol::region::WriteAnswer;
use crate::types::{LogId, MergeMode, ProcedureId, Schema};

impl Region {
    pub(super) fn apply_alter(&self, id: LogId, command: Bytes, by: ProcedureId, schema: Schema) -> Bytes {
        let (mut is_done, mut split_step) = (false, None);
        let outcome = self.finish(id, command, |state| {
            // It is late or repeated if this procedure or a later one was already applied.
            is_done = state.side.procedure < Some(by);
            if is_done {
                state.side.procedure = Some(by);
                split_step = state.change_schema(self.id, schema);
            }
            encode_outcome(&Ok(WriteAnswer { rows: 0, sequence: state.side.sequence }))
        });
        if is_done {
            // A memtable was frozen.
            self.full.notify_one();
            // There may be an index to backfill.
            self.legs_changed();
            let (region, replica) = (self.id, self.spec.replica);
            self.engine.events.emit(|| Event::VersionSwapped { region, replica, why: "alter".into() });
        }
        self.after_split_step(split_step);
        outcome
    }
}

impl State {
    pub(super) fn set_schema(&mut self, schema: Schema) {
        let mode = |schema: &Schema| schema.options().merge_mode;
        if mode(&schema) == MergeMode::Append && mode(self.version.schema()) != MergeMode::Append {
            self.side.appends_after = self.side.sequence;
        }
        let rules = self.side.rules(&Arc::new(schema.clone()));
        let before = self.version.clone();
        self.version = Arc::new(before.with_rules(rules));
        self.exchange_indexes(&before);
        self.table = Arc::new(TableDef { schema, ..TableDef::clone(&self.table) });
    }
}
