//! Brings the oracle `sinks` what the brokers receive, and asks it about the sinks in the catalog.

use std::collections::BTreeSet;

use engine::catalog::TableDef;
use engine::meta::view::ViewState;
use engine::types::TableId;

use super::{Hub, State, now};
use crate::oracle::Violation;
use crate::oracle::sinks::{Arrival, Sinks};

impl Hub {
    pub(in crate::run) fn check_batch(&self, arrival: &Arrival) {
        let repeated = || self.state().sinks().repeated();
        let before = repeated();
        self.check(|state| if state.knows_history() { state.sinks().check_batch(now(), arrival) } else { Ok(()) });
        if let Some(meter) = self.meter().filter(|_| arrival.is_stored) {
            meter.on_messages(arrival.messages.len() as u64, repeated() - before);
        }
    }
}

impl State {
    pub(in crate::run) fn sinks(&mut self) -> &mut Sinks {
        &mut self.checkers.sinks
    }

    /// Whether a new reader of the sink's topic gets exactly the feeder's rows.
    pub(in crate::run) fn is_topic_current(&self, sink: TableId) -> bool {
        self.checkers.sinks.is_topic_current(sink, &self.model)
    }

    /// A sink whose topic is behind, and why.
    pub(super) fn sink_lag(&self, excused: &BTreeSet<TableId>) -> Option<(Vec<TableId>, String)> {
        // An outdated sink must get a new fill once its feeder serves.
        let serving = self.serving_views(excused);
        let has_feeder = |sink: &TableDef| {
            let feeder = sink.view.as_ref().and_then(|def| self.meta.table(&def.legs.first()?.name));
            feeder.is_some_and(|table| {
                let has_key = |key: &String| table.schema.visible_column(key).is_some();
                let serves = if table.view.is_some() { serving.contains(&table) } else { !excused.contains(&table.id) };
                serves && sink.schema.sink().is_some_and(|def| def.key.iter().all(has_key))
            })
        };
        let mut outdated =
            self.meta.tables().filter(|sink| self.views.is_outdated(sink.id) && !excused.contains(&sink.id));
        if let Some(sink) = outdated.find(|sink| has_feeder(sink)) {
            return Some((vec![sink.id], format!("sink {} has not followed its feeder", sink.name)));
        }
        serving.into_iter().find_map(|table| Some((vec![table.id], self.checkers.sinks.lag(table, &self.model)?)))
    }

    /// Checks that the sinks keep sending while statements run.
    pub(super) fn check_sinks_advance(&mut self) -> Result<(), Violation> {
        if self.checkers.sinks.is_empty() {
            return Ok(());
        }
        let serving = Vec::from_iter(self.serving_views(&BTreeSet::new()).iter().map(|table| table.id));
        self.checkers.sinks.check_advance(now(), &serving)
    }

    /// The views that can be in a cut: neither they nor a view below them is paused, in error or `excused`.
    fn serving_views(&self, excused: &BTreeSet<TableId>) -> Vec<&TableDef> {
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
