//! When `FLUSH` succeeds, each view that was ready at its start has every write that was committed by then.
//!
//! The logs say how far each view has come with each feeder region. A view on a view must have what its feeder held
//! when that had caught up in turn. The other checks of `views` show that a view's rows match its progress.
//!
//! Does not check: a view that failed or was dropped during the statement, nor the views that read it.

use std::collections::{BTreeMap, BTreeSet};

use engine::catalog::TableDef;
use engine::meta::MetaState;
use engine::meta::view::ViewState;
use engine::sql::{Statement, parse};
use engine::types::{RegionId, Sequence, TableId};

use super::{NAME, Skip, ViewOracle};
use crate::facts::Model;
use crate::oracle::fills::FillOracle;
use crate::oracle::statements::Ticket;
use crate::oracle::{Violation, fail};
use crate::statement::{Kind, kind};

/// A FLUSH that has no answer yet.
#[derive(Clone)]
pub(super) struct Flush {
    /// The views that it promises.
    promised: BTreeSet<TableId>,
    /// The views that have not caught up. A view has a greater id than its feeders.
    behind: BTreeMap<TableId, TableDef>,
    /// What the readers of each region must have. The regions of a view are added when it has caught up.
    due: BTreeMap<RegionId, Sequence>,
}

impl Flush {
    /// Follows the writes that are committed now.
    pub(super) fn of_committed(meta: &MetaState, model: &Model, fills: &FillOracle) -> Flush {
        let regions = meta.tables().filter(|table| table.view.is_none()).flat_map(|table| &table.regions);
        let mut flush = Flush {
            promised: BTreeSet::new(),
            behind: meta.views().map(|(view, _)| (view.id, view.clone())).collect(),
            due: regions.map(|region| (region.id, fills.sequence(region.id))).collect(),
        };
        flush.follow(model, fills);
        flush
    }

    pub(super) fn is_behind(&self, view: TableId) -> bool {
        self.behind.contains_key(&view)
    }

    /// Notes the views that have caught up.
    pub(super) fn follow(&mut self, model: &Model, fills: &FillOracle) {
        let due = &mut self.due;
        self.behind.retain(|_, view| {
            // A sibling that a later split has made has no write that is due.
            let later = fills.feeders(model, view).into_iter().filter(|feeder| model.birth(*feeder).is_some());
            later.for_each(|sibling| _ = due.entry(sibling).or_default());
            let is_known = fills.feeders(model, view).iter().all(|feeder| due.contains_key(feeder));
            let has_caught_up = is_known && fills.lag(model, view, due).is_none();
            if has_caught_up {
                due.extend(view.regions.iter().map(|region| (region.id, fills.sequence(region.id))));
            }
            !has_caught_up
        });
    }
}

impl ViewOracle {
    /// A client begins `sql`, which may be a FLUSH.
    pub(crate) fn begin_statement(
        &mut self,
        ticket: Ticket,
        sql: &str,
        meta: &MetaState,
        model: &Model,
        fills: &FillOracle,
    ) {
        // Most statements are long INSERTs, which are not worth parsing again.
        if kind(sql) != Some(Kind::Flush) {
            return;
        }
        let Ok(Statement::Flush { view: only, .. }) = parse(sql) else { return };
        let ready = meta.views().filter(|(_, view)| view.state == ViewState::Ready).map(|(table, _)| table);
        let serving = ready.filter(|view| !view.is_hidden() && !meta.is_successor(view.id));
        let promised =
            serving.filter(|view| only.as_ref().is_none_or(|name| view.name == *name)).map(|view| view.id).collect();
        let flush = Flush { promised, ..Flush::of_committed(meta, model, fills) };
        self.flushes.insert(ticket, flush);
    }

    /// The client has the answer to a statement.
    pub(crate) fn end_statement(
        &mut self,
        ticket: Ticket,
        has_succeeded: bool,
        meta: &MetaState,
        model: &Model,
        fills: &FillOracle,
    ) -> Result<(), Violation> {
        let Some(flush) = self.flushes.remove(&ticket).filter(|_| has_succeeded) else { return Ok(()) };
        for id in &flush.promised {
            if !is_fed(meta, *id) {
                self.checks.excused(NAME, Skip::Overtaken);
            } else if let Some(view) = flush.behind.get(id) {
                let lag =
                    fills.lag(model, view, &flush.due).unwrap_or_else(|| "a view that it reads is behind".to_string());
                let evidence =
                    vec![format!("view {} lacks a write that was committed before FLUSH began: {lag}", view.name)];
                return self.checks.report(NAME, fail(NAME, "FLUSH returned before a view had caught up", evidence));
            } else {
                self.checks.held(NAME);
            }
        }
        flush.promised.iter().for_each(|view| self.switches.owe(*view, &flush, "a successful FLUSH began", meta));
        self.switches.check(model, meta)
    }
}

/// Whether the table or view exists, and neither it nor anything that it reads has failed.
pub(super) fn is_fed(meta: &MetaState, id: TableId) -> bool {
    match meta.views().find(|(view, _)| view.id == id) {
        None => meta.tables().any(|table| table.id == id),
        Some((_, view)) if matches!(view.state, ViewState::Failed(_)) => false,
        Some((table, _)) => table.view.iter().flat_map(|view| &view.legs).all(|leg| is_fed(meta, leg.feeder)),
    }
}
