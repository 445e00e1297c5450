//! Runs the steps of each rule that fires, in a task of its own.
//!
//! A script has its own client, and each of its steps has its own timeout. Its first failure ends the run. The calm waits
//! for the scripts. If it begins nevertheless, they end after their running step.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::mpsc;

use super::{Failed, Steps};
use crate::run::hub::Firing;
use crate::run::inject::rule_label;
use crate::scenario::steps::{all_steps, fault_of};
use crate::scenario::{Action, Until, Wait};

impl Steps {
    /// Serves the rules until the run ends.
    pub(in crate::run) async fn serve_rules(self, mut firings: mpsc::UnboundedReceiver<Firing>) {
        while let Some(fired) = firings.recv().await {
            let fired = Arc::new(fired);
            madsim::task::spawn(self.of_rule(&fired).act(fired));
        }
    }

    fn of_rule(&self, fired: &Arc<Firing>) -> Steps {
        Steps {
            cluster: self.cluster.clone(),
            hub: self.hub.clone(),
            clients: self.clients.clone(),
            injector: self.injector.clone(),
            beside: self.beside.clone(),
            skips: self.skips.in_script(fired.is_at_written_row),
            started: BTreeMap::new(),
            waited: BTreeMap::new(),
            client: rule_label(&fired.rule),
            checker: rule_label(&fired.rule),
            fired: Some(fired.clone()),
            holds_a_fill: fired.holds_a_fill,
            is_taken_back: false,
        }
    }

    async fn act(mut self, fired: Arc<Firing>) {
        let _pending = self.injector.delay_calm();
        if let Err(failed) = self.run_rule(&fired).await {
            self.hub.fail_rule(failed);
        }
        self.injector.end_firing(&fired);
    }

    async fn run_rule(&mut self, fired: &Firing) -> Result<(), Failed> {
        let (injected, rest) = fired.steps.split_at(usize::from(fired.has_begun));
        if !fired.has_begun {
            self.injector.until_its_turn(fired).await;
            if !fired.after.is_zero() {
                madsim::time::sleep(fired.after).await;
            }
        }
        if fired.is_script() {
            self.injector.begin_script(fired);
            self.skip_earlier_events(fired);
        }
        for step in injected {
            super::super::script::begun(step.id());
            self.note_fault(step, fault_of(step).expect("a hook injects only a fault").to_string());
            super::super::script::done(step.id());
        }

        for (at, step) in (injected.len()..).zip(rest) {
            if self.is_taken_back || fired.is_script() && self.injector.is_calm() {
                break;
            }
            if fired.ends_with_a_wait && at + 1 == fired.steps.len() {
                self.holds_a_fill = false;
                self.injector.release(fired);
                self.hub.state().rules.begin_last_wait(&fired.rule);
                let waited = self.step(step).await;
                self.hub.state().rules.end_last_wait(&fired.rule);
                return waited;
            }
            self.step(step).await?;
            if at == 0 {
                self.injector.rule_is_injected(fired);
            }
        }
        Ok(())
    }

    /// A script's `wait` counts only the events after its start.
    fn skip_earlier_events(&mut self, fired: &Firing) {
        let mut state = self.hub.state();
        for step in all_steps(&fired.steps) {
            if let Action::Wait(Wait { until: Until::Event(condition), .. }) = &step.action {
                let counter = state.count(condition);
                self.waited.insert(counter, state.counted(counter));
            }
        }
    }
}
