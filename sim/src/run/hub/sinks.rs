//! Brings the oracle `sinks` what the brokers receive, and asks it about the sinks in the catalog.

use std::collections::BTreeSet;
use std::time::Duration;

use engine::catalog::TableDef;
use engine::types::TableId;

use super::relations::Relations;
use super::{Hub, State, now};
use crate::oracle::Violation;
use crate::oracle::sinks::{Arrival, Sinks};

impl Hub {
    /// The batch has left its sink no earlier than `sent_after`.
    pub(in crate::run) fn check_batch(&self, arrival: &Arrival, sent_after: Duration) {
        let repeated = || self.state().oracles.sinks.repeated();
        let before = repeated();
        self.check(|state| {
            if state.knows_history() { state.oracles.sinks.check_batch([sent_after, now()], arrival) } else { Ok(()) }
        });
        if let Some(meter) = self.meter().filter(|_| arrival.is_stored) {
            meter.on_messages(arrival.messages.len() as u64, repeated() - before);
        }
    }
}

impl State {
    /// Checks that the sinks keep sending while statements run.
    pub(super) fn check_sinks_advance(&mut self) -> Result<(), Violation> {
        if self.oracles.sinks.is_empty() {
            return Ok(());
        }
        let serving = Vec::from_iter(self.relations().serving_views(&BTreeSet::new()).iter().map(|table| table.id));
        self.oracles.sinks.check_advance(now(), &serving)
    }
}

impl Relations<'_> {
    /// A sink whose topic is behind, and why.
    pub(super) fn sink_lag(self, sinks: &Sinks, excused: &BTreeSet<TableId>) -> Option<(Vec<TableId>, String)> {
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
        serving.into_iter().find_map(|table| Some((vec![table.id], sinks.lag(table, self.model)?)))
    }
}
