//! Brings the oracle `sinks` what the brokers receive, and asks it about the sinks in the catalog.

use std::collections::BTreeSet;

use engine::meta::view::ViewState;
use engine::types::TableId;

use super::{Hub, State};
use crate::oracle::sinks::{Arrival, Sinks};

impl Hub {
    pub(in crate::run) fn check_batch(&self, arrival: &Arrival) {
        let repeated = || self.state().sinks().repeated();
        let before = repeated();
        self.check(|state| if state.knows_history { state.sinks().check_batch(arrival) } else { Ok(()) });
        if let Some(meter) = self.meter().filter(|_| arrival.is_stored) {
            meter.on_messages(arrival.messages.len() as u64, repeated() - before);
        }
    }
}

impl State {
    pub(in crate::run) fn sinks(&mut self) -> &mut Sinks {
        &mut self.checkers.sinks
    }

    /// Whether the last value of each key in the sink's topic is the sink's row.
    pub(in crate::run) fn is_topic_current(&self, sink: TableId) -> bool {
        self.checkers.sinks.is_topic_current(sink, &self.sources)
    }

    /// A sink whose topic is behind, and why. A sink needs a cut, so no view below it may be paused or in error.
    pub(super) fn sink_lag(&self, excused: &BTreeSet<TableId>) -> Option<(Vec<TableId>, String)> {
        let mut blocked = excused.clone();
        let mut views = Vec::from_iter(self.meta.views());
        // Feeders have lower ids.
        views.sort_unstable_by_key(|(table, _)| table.id);
        for (table, view) in views {
            let mut needed = table.view.iter().flat_map(|def| &def.legs).map(|leg| leg.feeder).chain([table.id]);
            let serves = view.state == ViewState::Ready && !view.is_paused && !self.may_have_error(table);
            if !serves || needed.any(|table| blocked.contains(&table)) {
                blocked.insert(table.id);
            } else if let Some(lag) = self.checkers.sinks.lag(table) {
                return Some((vec![table.id], lag));
            }
        }
        None
    }
}
