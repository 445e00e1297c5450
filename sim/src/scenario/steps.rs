//! Walks over nested steps.

use super::fault::Fault;
use super::{Action, Step};

/// Every step, also those inside of `repeat`.
pub(crate) fn all_steps(steps: &[Step]) -> Vec<&Step> {
    let mut all = Vec::new();
    for step in steps {
        all.push(step);
        if let Action::Repeat { steps, .. } = &step.action {
            all.extend(all_steps(steps));
        }
    }
    all
}

/// Changes every step, also those inside of `repeat`.
pub(crate) fn each_step(steps: &mut [Step], change: &mut impl FnMut(&mut Step)) {
    for step in steps {
        change(step);
        if let Action::Repeat { steps, .. } = &mut step.action {
            each_step(steps, change);
        }
    }
}

/// Keeps the steps that `stays` names, also inside of `repeat`.
pub(crate) fn retain_steps(steps: &mut Vec<Step>, stays: &impl Fn(&Step) -> bool) {
    steps.retain_mut(|step| {
        if let Action::Repeat { steps, .. } = &mut step.action {
            retain_steps(steps, stays);
        }
        !matches!(&step.action, Action::Repeat { steps, .. } if steps.is_empty()) && stays(step)
    });
}

/// The fault of a step, if it is one.
pub(crate) fn fault_of(step: &Step) -> Option<&Fault> {
    match &step.action {
        Action::Fault(fault) => Some(fault),
        _ => None,
    }
}
