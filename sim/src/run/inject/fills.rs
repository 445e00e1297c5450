//! Tells the record of fills what the faults have done. Nothing here affects the run.

use super::{Injection, Injector, rule_label, step_label};
use crate::outcome::injected::Source;
use crate::run::hub::State;
use crate::scenario::Step;
use crate::scenario::steps::{all_steps, fault_of};

impl Injector {
    /// Reports whether the current injection, which has hit, came while a fill ran.
    pub(super) fn report_timing(&self, injection: &Injection) {
        if self.record(|record| record.disrupts) == Some(true) {
            let has_open_fill = self.hub.state().has_open_fill();
            let State { misses, model, .. } = &mut *self.hub.state();
            misses.note_fault(model, has_open_fill, matches!(injection.source, Source::Step(_)));
        }
    }

    /// For each fill that has just become ready: reports the faults of its rules that have done nothing so far.
    pub(super) fn report_missed_fills(&self) {
        let rules = self.hub.state().rules_of_finished_fills();
        for (fill, rule) in rules {
            let script = self.hub.state().rules.script_of(&rule).to_vec();
            let of_step = |step: &Step| Some(step_label(step.id(), fault_of(step)?));
            let mut labels = all_steps(&script).into_iter().filter_map(of_step).chain([rule_label(&rule)]);
            if !labels.all(|label| self.has_taken_effect(&label)) {
                self.hub.state().model.fills.ended_before(fill, &rule);
            }
        }
    }
}
