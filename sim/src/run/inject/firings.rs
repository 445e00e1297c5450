//! Injects the faults of a rule that has fired, and tells the hub how far that rule is.

use std::time::Duration;

use engine::types::RegionId;

use super::{Injected, Injection, Injector, rule_label};
use crate::outcome::injected::Source;
use crate::run::hub::pending::{Awaited, Pending};
use crate::run::hub::{Firing, now};
use crate::scenario::Step;
use crate::scenario::fault::Fault;

const TURN_POLL: Duration = Duration::from_millis(2);

impl Injector {
    /// Injects the fault of one of the rule's steps. Returns the line for the story.
    ///
    /// None: it is the first step, and has found its victim dead. The rule is armed again.
    pub(in crate::run) async fn inject_fired(&self, fired: &Firing, step: &Step, fault: &Fault) -> Option<String> {
        let injection = Injection::of_rule(fired, step.id(), fault);
        let injected = self.inject(&injection).await;
        if injected == Injected::Hit {
            let is_first = std::ptr::eq(step, &fired.steps[0]);
            if is_first && fault.is_a_death() && !self.has_killed(&injection.label) {
                self.history.take_back_hit(&injection.source);
                self.hub.state().take_back(fired);
                return None;
            }
            self.tell_lone_fault(fired);
        }
        Some(injected.words(fault))
    }

    /// The story has a lone fault under its rule. It has the faults of a script among the steps.
    pub(super) fn tell_lone_fault(&self, fired: &Firing) {
        if let Some(fault) = fired.lone_fault() {
            self.hub.state().story.fault(&fired.rule, fault.to_string(), fired.seen.clone());
        }
    }

    /// Keeps the order of the rules that have fired where their fill cannot be held: at its end, or on real processes.
    pub(in crate::run) async fn until_its_turn(&self, fired: &Firing) {
        let is_own = |pending: &Pending| pending.rule == fired.rule && Some(pending.id.source) == fired.it.region;
        while self.hub.state().rules.pending.queued().any(is_own) {
            madsim::time::sleep(TURN_POLL).await;
            self.settle_rules();
        }
    }

    /// Waits until each rule that has fired has had its turn.
    pub(in crate::run) async fn until_rules_had_their_turns(&self) {
        while self.hub.state().rules.pending.queued().next().is_some() {
            madsim::time::sleep(10 * TURN_POLL).await;
        }
    }

    /// Waits until the script of each rule that has fired has ended.
    pub(in crate::run) async fn until_scripts_end(&self) {
        let mut pulse = self.hub.pulse();
        while self.hub.state().rules.has_open_script() {
            let _ = madsim::time::timeout(100 * TURN_POLL, pulse.changed()).await;
        }
    }

    /// Opens the rule's own account, which shows that the script came before the calm. Each fault has another one.
    pub(in crate::run) fn begin_script(&self, fired: &Firing) {
        let mut shared = self.shared();
        if !shared.calm {
            shared.accounts.entry(rule_label(&fired.rule)).or_default();
        }
    }

    /// The rule's first step has returned. If it is a fault, that is injected, is muted, or has found no target.
    pub(in crate::run) fn rule_is_injected(&self, fired: &Firing) {
        self.rule_has_got(&Source::Rule(fired.rule.clone()), fired.it.region, &Awaited::Injection);
    }

    /// The fill no longer waits for the script, but only for the consequences of its faults.
    pub(in crate::run) fn release(&self, fired: &Firing) {
        if let Some(pending) = self.hub.state().rules.pending.get_mut(&fired.rule, fired.it.region) {
            pending.awaited.retain(|awaited| *awaited != Awaited::Injection);
        }
        self.end_steps(&fired.rule, fired.it.region);
    }

    /// The rule's task has ended.
    pub(in crate::run) fn end_firing(&self, fired: &Firing) {
        self.hub.state().rules.end_work(&fired.rule);
        if fired.is_script() {
            self.release(fired);
        }
    }

    /// Ends the wait for the steps or the statements of a rule that is pending in a fill from `region`.
    pub(super) fn end_steps(&self, rule: &str, region: Option<RegionId>) {
        self.hub.state().rules.pending.end_steps(rule, region, now());
        self.settle_rules();
    }

    pub(in crate::run) fn is_calm(&self) -> bool {
        self.shared().calm
    }
}
