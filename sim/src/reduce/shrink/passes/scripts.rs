//! The pass over the steps of scripts. They may share a line, so an edit names a step by its rule and its position.

use super::{Edit, edit};
use crate::reduce::shrink::goal::Goal;
use crate::reduce::shrink::parts::{faults, is_ended_by};
use crate::reduce::shrink::search::Found;
use crate::scenario::rule_steps::end_of;
use crate::scenario::steps::fault_of;
use crate::scenario::{Action, DrawnRule, Scenario, Step};

/// Removes each script, and then its steps one by one. The last one comes first, so that the others keep their positions.
pub(super) fn remove(best: &Found, _: &Goal, _: usize) -> Vec<Edit> {
    let mut edits = Vec::new();
    for DrawnRule { rule, .. } in best.scenario.rules.iter().filter(|drawn| drawn.rule.is_script()) {
        let name = rule.name.clone();
        edits.push(edit(move |scenario, _| scenario.rules.retain(|drawn| drawn.rule.name != name)));
        for (at, step) in rule.steps.iter().cloned().enumerate().rev() {
            let name = rule.name.clone();
            edits.push(edit(move |scenario, _| remove_step(scenario, &name, at, &step)));
        }
    }
    edits
}

/// Does nothing if another step has taken the position. A `join` goes with its statement, and an end with its fault.
fn remove_step(scenario: &mut Scenario, rule: &str, at: usize, step: &Step) {
    let is_needed = |end| faults(scenario).into_iter().any(|fault| is_ended_by(fault, end));
    if matches!(step.action, Action::Join(_)) || fault_of(step).is_some_and(is_needed) {
        return;
    }
    let Some(drawn) = scenario.rules.iter_mut().find(|drawn| drawn.rule.name == rule) else { return };
    if drawn.rule.steps.len() > 1 && drawn.rule.steps.get(at) == Some(step) {
        drawn.rule.edit_steps(|steps| remove_with_its_end(steps, at));
    }
    scenario.rules.retain(|drawn| !drawn.rule.steps.is_empty());
}

/// The end stays if it ends another fault of the script too.
fn remove_with_its_end(steps: &mut Vec<Step>, at: usize) {
    let all = Vec::from_iter(steps.iter());
    let is_shared = |end: &usize| (0..*end).any(|other| other != at && end_of(&all, other) == Some(*end));
    if let Some(end) = end_of(&all, at).filter(|end| !is_shared(end)) {
        steps.remove(end);
    }
    steps.remove(at);
}
