//! Records the hub's inputs for a handover, and replays those that another release has recorded.

use std::time::Duration;

use super::{Hub, now};
use crate::facts::Input;
use crate::run::handover::{Handover, Heard};

#[derive(Default)]
pub(in crate::run) struct History {
    recorded: Option<Vec<(Duration, Heard)>>,
    /// Another release began the run.
    pub is_taken_over: bool,
}

impl History {
    pub(super) fn record(&mut self, heard: impl FnOnce() -> Option<Heard>) {
        if let Some(recorded) = &mut self.recorded {
            recorded.extend(heard().map(|heard| (now(), heard)));
        }
    }
}

impl Hub {
    pub(in crate::run) fn keep_history(&self) {
        let state = &mut *self.state();
        state.history.recorded = state.knows_history().then(Vec::new);
    }

    pub(in crate::run) fn take_history(&self) -> Vec<(Duration, Heard)> {
        self.state().history.recorded.take().unwrap_or_default()
    }

    /// Gives the history to the model, the oracles and the rules, and moves the clock to its end.
    pub(in crate::run) fn take_over(&self, handover: Handover) {
        self.state().model.lacks_history = handover.history.is_empty();
        self.state().model.is_upgraded = true;
        self.state().history.is_taken_over = true;
        for (at, heard) in handover.history {
            madsim::time::advance(at.saturating_sub(now()));
            match heard {
                // The other release has injected the faults of these rules.
                Heard::Event { node, event } => {
                    self.absorb(Input::Event(node, &event));
                    self.state().oracles.fills.forget_leaders();
                }
                Heard::Killed { node, power } => self.lost(node, power),
                Heard::Learned { table } => {
                    let known = self.state().meta.tables().find(|known| known.id.0 == table).cloned();
                    known.inspect(|table| self.learn(table));
                }
            }
        }
        madsim::time::advance(handover.at.saturating_sub(now()));
        self.note("fault", "fault upgrade: every node restarts with this release");
    }
}
