//! The replicated states that an operator alerts on. Unlike a counter, they survive a restart.

use super::Region;
use super::fill::progress::FillState;

impl Region {
    /// The names and values of the gauges of the region of a view, a source or a sink.
    pub(crate) fn gauges(&self) -> Vec<(&'static str, u64)> {
        let state = self.state.lock();
        let mut gauges = Vec::new();
        if let Some(filled) = &state.side.filled {
            gauges.push(("seedbed_view_failed", matches!(filled.state, FillState::Failed(_)).into()));
        }
        if let Some(source) = state.table.schema.source() {
            gauges.push(("seedbed_source_paused", source.is_paused.into()));
            if self.id.number() == 0 {
                gauges.push(("seedbed_source_stopped", state.side.source.stop_of(source).is_some().into()));
            }
        }
        if state.table.schema.sink().is_some() {
            let shipping = &state.side.shipping;
            gauges.push(("seedbed_sink_unsent_keys", shipping.unsent_keys));
            gauges.push(("seedbed_sink_stopped", shipping.is_stopped.into()));
        }
        gauges
    }
}
