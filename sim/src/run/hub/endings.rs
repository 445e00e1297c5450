//! Closes the record of fills: says how each view, index and split ended, and gives the resumes to the claims.
//!
//! An exemption does not hide a difference here.

use std::collections::BTreeMap;

use engine::catalog::TableDef;
use engine::meta::MetaState;
use engine::meta::view::ViewState;
use engine::types::{LegId, TableId};

use super::State;
use super::oracles::Oracles;
use super::relations::Relations;
use crate::facts::Model;
use crate::facts::fills::{Object, Subject};
use crate::facts::rows::unique::Check;
use crate::oracle::sinks::Sinks;
use crate::oracle::{FillOracle, IndexOracle, ViewOracle};
use crate::outcome::injected::InjectedFault;
use crate::plan::Plan;
use crate::record::fills::{Ending, Snapshot, has_snapshot};

impl State {
    /// The fill snapshot and the resumes. Only a run that `is_whole` can have lines.
    pub(in crate::run) fn close_fills(&mut self, plan: &Plan, faults: &[InjectedFault], is_whole: bool) -> Snapshot {
        let mut snapshot = Snapshot::default();
        if is_whole && has_snapshot(plan) {
            let State { model, meta, oracles: Oracles { fills, views, indexes, sinks, .. }, .. } = self;
            let endings = Endings { model, meta, fills, views, indexes, sinks }.all();
            snapshot.find_late_rules(&mut self.model, &mut self.journal, plan, faults);
            snapshot.write(&mut self.model, &self.journal, plan, &endings, &mut self.account);
        }
        snapshot.count_resumes(&self.model, plan, faults, &mut self.tally);
        snapshot
    }
}

/// What decides how a view or an index has ended.
struct Endings<'a> {
    model: &'a Model,
    meta: &'a MetaState,
    fills: &'a FillOracle,
    views: &'a mut ViewOracle,
    indexes: &'a IndexOracle,
    sinks: &'a Sinks,
}

impl Endings<'_> {
    fn all(mut self) -> BTreeMap<Object, Ending> {
        // The last stage is the view itself.
        let subjects = BTreeMap::from_iter(self.model.fills.iter().map(|(id, fill)| (fill.object, id.subject)));
        let ending = |(object, subject): (Object, Subject)| match subject {
            Subject::View(copy) if object == Object::Split(copy) => (object, self.of_split(copy)),
            Subject::View(leg) => (object, self.of_view(leg.view)),
            Subject::Index(_) => (object, self.of_index(object)),
        };
        subjects.into_iter().map(ending).collect()
    }

    fn of_view(&mut self, id: TableId) -> Ending {
        if self.views.was_replaced(id) {
            let has_served = self.model.table(id).is_some_and(|view| self.views.was_ready(view));
            return if has_served { Ending::Replaced } else { Ending::Overtaken };
        }
        let Some((table, view)) = self.meta.views().find(|(table, _)| table.id == id) else { return Ending::Dropped };
        match view.state {
            ViewState::Filling => Ending::Unfinished,
            ViewState::Failed(_) => Ending::Failed,
            ViewState::Ready if !self.fills.has_caught_up(self.model, table) => Ending::Unchecked,
            ViewState::Ready if self.views.is_in_error(table) => Ending::InError,
            ViewState::Ready if self.views.judge_whole(self.model, table).is_err() => Ending::Wrong,
            ViewState::Ready if table.schema.sink().is_some() => {
                Ending::Shipped { is_whole: self.sinks.is_topic_current(id, self.model) }
            }
            ViewState::Ready => Ending::Right,
        }
    }

    fn of_split(&self, copy: LegId) -> Ending {
        let relations = Relations { meta: self.meta, model: self.model, views: self.views };
        match self.fills.was_copy_right(copy) {
            Some(true) => Ending::Right,
            Some(false) => Ending::Wrong,
            None if self.meta.table_by_id(copy.view).is_none() => Ending::Dropped,
            None if relations.has_committed(copy) => Ending::Unchecked,
            None if relations.is_abandoned(copy) => Ending::Failed,
            None => Ending::Unfinished,
        }
    }

    fn of_index(&self, object: Object) -> Ending {
        let Object::Index(table, id) = object else { unreachable!("{object:?} is no index") };
        if self.views.was_replaced(table) {
            let has_it = |view: &TableDef| view.schema.indexes().iter().any(|index| index.id == id);
            return if self.model.table(table).is_none_or(has_it) { Ending::Replaced } else { Ending::Dropped };
        }
        let Some(table) = self.meta.tables().find(|known| known.id == table) else { return Ending::Dropped };
        let Some(index) = table.schema.indexes().iter().find(|index| index.id == id) else {
            let mut checks = table.regions.iter().filter_map(|def| self.model.region(def.id)?.check_of(id));
            return if checks.any(|check| check == Check::Failed) { Ending::Failed } else { Ending::Dropped };
        };
        match self.indexes.was_right(table.id, &index.name) {
            _ if !table.indexes.get(&id).is_some_and(|state| state.is_ready) => Ending::Unfinished,
            Some(true) => Ending::Right,
            Some(false) => Ending::Wrong,
            None => Ending::Unchecked,
        }
    }
}
