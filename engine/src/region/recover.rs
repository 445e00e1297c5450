//! A region's part in `ADMIN RECOVER`: what it knows of the catalog, and what must end when it loses entries.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::command::{Command, OutputCommand};
use super::{Region, decode_definition};
use crate::catalog::{TableDef, Traces};
use crate::protocol::region::ViewChange;
use crate::protocol::split::SplitChange;
use crate::types::{ProcedureId, TableId};

impl Region {
    /// Adds what meta has done to the applied state.
    pub(crate) fn add_traces(&self, traces: &mut Traces) {
        let state = self.state.lock();
        traces.note_table(&state.table);
        if let Ok(stored) = decode_definition(&state.manifest.past.definition)
            && stored.schema.version == 1
        {
            traces.origins.insert(stored.id, stored.schema);
        }

        let (copies, legs): (Vec<_>, Vec<_>) = state.side.legs.values().partition(|leg| leg.is_copy());
        traces.closed.extend(copies.iter().map(|copy| copy.view.id));
        let inherited = state.side.split.inherited_legs().map(|leg| (&leg.view, leg.told_by));
        for (view, told_by) in legs.iter().map(|leg| (&leg.view, leg.told_by)).chain(inherited) {
            traces.note_table(view);
            traces.feeders.entry(view.id).or_default().insert(self.id);
            traces.note_control(view.id, told_by);
        }
        traces.stopped.extend(&state.side.ended);
        if state.failure().is_some() {
            traces.stopped.insert(self.id.table());
        }
        if state.side.gate.is_closed {
            traces.closed.insert(self.id.table());
        }
    }

    /// Adds what meta has asked for in an entry that is not applied yet. A recovery commits that entry.
    pub(crate) fn add_traces_of(&self, entry: &Bytes, traces: &mut Traces) {
        match Command::decode(entry) {
            Ok(Command::Alter { schema, .. }) => {
                let table = self.state.lock().table.clone();
                traces.note_table(&TableDef { schema: *schema, ..TableDef::clone(&table) });
            }
            Ok(Command::View { change, by }) => match change {
                ViewChange::Attach { view, .. } => {
                    traces.note_table(&view);
                    traces.feeders.entry(view.id).or_default().insert(self.id);
                }
                ViewChange::Detach { view } => _ = traces.stopped.insert(view),
                ViewChange::Control { view, .. } => traces.note_control(view, by),
                ViewChange::Fail { .. } => _ = traces.stopped.insert(self.id.table()),
                ViewChange::Begin | ViewChange::Ready => {}
            },
            Ok(Command::Split { change, .. }) => match *change {
                SplitChange::Copy { schema, .. } | SplitChange::Follow { schema } => {
                    let table = self.state.lock().table.clone();
                    traces.note_table(&TableDef { schema: *schema, ..TableDef::clone(&table) });
                    traces.closed.insert(table.id);
                }
                SplitChange::Inherit { legs, .. } => {
                    legs.keys().for_each(|leg| _ = traces.feeders.entry(leg.view).or_default().insert(self.id));
                    legs.values().for_each(|leg| traces.note_table(&leg.view));
                }
                SplitChange::Adopt { .. } | SplitChange::Seal { .. } => {}
            },
            Ok(Command::Output(OutputCommand::Gate(gate))) if gate.is_closed => {
                traces.closed.insert(self.id.table());
            }
            _ => {}
        }
    }

    /// The first entries of a survivor. It reuses the sequences of the lost entries, so its `readers` must not go on.
    /// If it belongs to a view, it must not show older rows than before. It must not take the writes of its sibling, so
    /// it follows the table's last `split`.
    pub(crate) fn first_entries(&self, readers: &BTreeSet<TableId>, split: Option<Box<SplitChange>>) -> Vec<Bytes> {
        let table = self.state.lock().table.clone();
        let detach = readers.iter().map(|view| ViewChange::Detach { view: *view });
        let fail = table.view.is_some().then(|| ViewChange::Fail { reason: table.why_recovery_fails_views() });
        let follow = split.map(|change| Command::Split { change, by: Default::default() });
        let of_views = detach.chain(fail).map(|change| change.by(ProcedureId::default()));
        of_views.chain(follow).map(|command| command.encode()).collect()
    }
}
