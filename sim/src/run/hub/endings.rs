//! How each view and index ended, for the fill snapshot. An exemption does not hide a difference here.

use engine::meta::view::ViewState;
use engine::types::{IndexId, TableId};

use super::State;

/// How a view or an index stands at the end of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::run) enum Ending {
    /// It is ready, and equals its query or its table.
    Right,
    /// It is ready, and differs.
    Wrong,
    /// It is ready, and could not be compared.
    Unchecked,
    /// It is ready, and waits for its data to be corrected.
    InError,
    Unfinished,
    Failed,
    Dropped,
    /// A successor has taken its name.
    Replaced,
    /// A successor has taken its name before it was ready.
    Overtaken,
}

impl State {
    pub(in crate::run) fn ending_of_view(&mut self, id: TableId) -> Ending {
        if self.views.was_replaced(id) {
            let has_served = self.model.table(id).is_some_and(|view| self.views.was_ready(view));
            return if has_served { Ending::Replaced } else { Ending::Overtaken };
        }
        let Some((table, view)) = self.meta.views().find(|(table, _)| table.id == id) else { return Ending::Dropped };
        match view.state {
            ViewState::Filling => Ending::Unfinished,
            ViewState::Failed(_) => Ending::Failed,
            ViewState::Ready if !self.fills.has_caught_up(&self.model, table) => Ending::Unchecked,
            ViewState::Ready if self.views.is_in_error(table) => Ending::InError,
            ViewState::Ready if self.views.judge_whole(&self.model, table).is_ok() => Ending::Right,
            ViewState::Ready => Ending::Wrong,
        }
    }

    pub(in crate::run) fn ending_of_index(&self, table: TableId, id: IndexId) -> Ending {
        let Some(table) = self.meta.tables().find(|known| known.id == table) else { return Ending::Dropped };
        let Some(index) = table.schema.indexes().iter().find(|index| index.id == id) else { return Ending::Dropped };
        match self.indexes.was_right(table.id, &index.name) {
            _ if !table.indexes.get(&id).is_some_and(|state| state.is_ready) => Ending::Unfinished,
            Some(true) => Ending::Right,
            Some(false) => Ending::Wrong,
            None => Ending::Unchecked,
        }
    }
}
