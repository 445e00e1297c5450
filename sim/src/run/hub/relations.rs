//! How the tables, views, indexes and nodes of the catalog stand. Pure.

use std::collections::BTreeSet;

use engine::catalog::TableDef;
use engine::meta::MetaState;
use engine::meta::view::ViewState;
use engine::protocol::cluster::NodeState;
use engine::sql::Statement;
use engine::types::{LegId, NodeId, RegionId, TableId};

use super::State;
use crate::facts::Model;
use crate::facts::fills::{Fill, Object};
use crate::oracle::{ViewOracle, copy_of};
use crate::statement::{kind_by_verb, parse};

/// The catalog, with the rows and the errors of its relations.
#[derive(Clone, Copy)]
pub(in crate::run) struct Relations<'a> {
    pub(super) meta: &'a MetaState,
    pub(super) model: &'a Model,
    pub(super) views: &'a ViewOracle,
}

impl State {
    pub(in crate::run) fn relations(&self) -> Relations<'_> {
        Relations { meta: &self.meta, model: &self.model, views: &self.oracles.views }
    }
}

impl<'a> Relations<'a> {
    pub(in crate::run) fn is_removed(self, node: NodeId) -> bool {
        self.meta.node_state(node) == Some(NodeState::Removed)
    }

    /// The fewest replicas that the region has from now on, unless a statement changes that.
    pub(in crate::run) fn fewest_replicas(self, region: RegionId) -> usize {
        let wanted = self.meta.regions().find(|def| def.id == region).map(|def| self.meta.wanted_replicas(def));
        self.model.replicas.of_region(region).len().min(wanted.unwrap_or(usize::MAX))
    }

    /// The `tables`, and the views and sinks that read one of them, also through other views.
    pub(in crate::run) fn with_readers(self, mut tables: BTreeSet<TableId>) -> BTreeSet<TableId> {
        // The catalog lists views by id, and feeders have lower ids.
        for (view, _) in self.meta.views() {
            if tables.iter().any(|feeder| view.reads(*feeder)) {
                tables.insert(view.id);
            }
        }
        tables
    }

    /// The rows that `sql` removes if it runs now. None: it is no TRUNCATE, or the model lacks them.
    pub(in crate::run) fn rows_to_truncate(self, sql: &str) -> Option<u64> {
        if self.model.lacks_history || kind_by_verb(sql).is_some() {
            return None;
        }
        let Statement::TruncateTable { name } = parse(sql)? else { return None };
        Some(self.model.rows(self.meta.table(&name)?).len() as u64)
    }

    /// Whether the view may refuse reads because of an error. A run from stores does not know those of a view that heals.
    pub(in crate::run) fn may_have_error(self, view: &TableDef) -> bool {
        self.views.is_in_error(view) || self.model.lacks_history && view.view.as_ref().is_some_and(|def| def.heals)
    }

    /// See [`State::unready`].
    pub(super) fn unready(self, name: &str) -> Option<String> {
        if self.meta.table(name).is_none() {
            // Several tables may have an index of this name.
            let indexes = self.meta.tables().filter_map(|table| table.indexes.get(&table.schema.index(name)?.id));
            return match indexes.map(|index| index.is_ready).min() {
                None => Some(format!("there is no {name}")),
                Some(false) => Some(format!("index {name} is being filled")),
                Some(true) => None,
            };
        }
        if self.meta.table(name).is_some_and(|table| self.meta.running_split(table.id).is_some()) {
            return Some(format!("table {name} is being split"));
        }
        let (table, view) = self.meta.views().find(|(table, _)| table.name == name)?;
        match &view.state {
            ViewState::Ready => self.views.is_in_error(table).then(|| format!("view {name} has an error")),
            ViewState::Filling => Some(format!("view {name} is being filled")),
            ViewState::Failed(reason) => Some(format!("view {name} has failed: {reason}")),
        }
    }

    /// Whether the catalog has the fill's view or index as ready.
    pub(super) fn is_ready(self, fill: &Fill) -> bool {
        match fill.object {
            Object::View(first_stage) => {
                let is_stage = |table: &TableDef| self.model.stages(table)[0].id == first_stage;
                let mut stages = self.meta.views().filter(|(table, _)| is_stage(table)).peekable();
                stages.peek().is_some() && stages.all(|(_, view)| view.state == ViewState::Ready)
            }
            Object::Split(copy) => self.has_committed(copy),
            Object::Index(table, index) => self
                .meta
                .table_by_id(table)
                .and_then(|table| table.indexes.get(&index))
                .is_some_and(|state| state.is_ready),
        }
    }

    /// Whether the split with this copy has given its table the new regions.
    pub(super) fn has_committed(self, copy: LegId) -> bool {
        let mut regions = self.model.table(copy.view).into_iter().flat_map(|table| &table.regions);
        regions.any(|def| self.model.birth(def.id).is_some_and(|birth| birth.copy == copy))
    }

    /// Whether the leg's view has failed or was dropped, or its split has ended.
    pub(super) fn is_abandoned(self, leg: LegId) -> bool {
        let view = leg.view;
        if self.meta.splits().contains_key(&view) {
            return copy_of(self.meta, view) != Some(leg);
        }
        match self.meta.views().find(|(table, _)| table.id == view) {
            Some((_, view)) => matches!(view.state, ViewState::Failed(_)),
            None => self.meta.procedures().next().is_none(),
        }
    }

    /// Names a view that is closed, or whose successor could take over.
    pub(super) fn open_switch(self, has_pause: bool) -> Option<String> {
        let is_due = |view: &TableDef| {
            let can_switch = self.meta.successor(view.id).is_some_and(|new| !has_pause && !self.may_have_error(new));
            can_switch || self.meta.may_be_closed(view.id)
        };
        self.meta
            .tables()
            .find(|view| is_due(view))
            .map(|view| format!("the switch of view {} has not ended", view.name))
    }

    /// The views that can be in a cut: neither they nor a view below them is paused, in error or `excused`.
    pub(super) fn serving_views(self, excused: &BTreeSet<TableId>) -> Vec<&'a TableDef> {
        let mut blocked = excused.clone();
        let mut serving = Vec::new();
        let mut views = Vec::from_iter(self.meta.views());
        // Feeders have lower ids.
        views.sort_unstable_by_key(|(table, _)| table.id);
        for (table, view) in views {
            let mut needed = table.view.iter().flat_map(|def| &def.legs).map(|leg| leg.feeder).chain([table.id]);
            let serves = view.state == ViewState::Ready && !view.is_paused && !self.may_have_error(table);
            if !serves || needed.any(|table| blocked.contains(&table)) {
                blocked.insert(table.id);
            } else {
                serving.push(table);
            }
        }
        serving
    }
}
