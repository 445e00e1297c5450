//! Walks over nested steps.

use std::collections::BTreeSet;

use super::fault::Fault;
use super::wear::Wear;
use super::{FullAction, FullStep};
use crate::statement::{Kind, facts, kind};

/// Every step, also those inside of `repeat`.
pub(crate) fn all_steps(steps: &[FullStep]) -> Vec<&FullStep> {
    let mut all = Vec::new();
    for step in steps {
        all.push(step);
        if let FullAction::Repeat { steps, .. } = &step.action {
            all.extend(all_steps(steps));
        }
    }
    all
}

/// Changes every step, also those inside of `repeat`.
pub(crate) fn each_step(steps: &mut [FullStep], change: &mut impl FnMut(&mut FullStep)) {
    for step in steps {
        change(step);
        if let FullAction::Repeat { steps, .. } = &mut step.action {
            each_step(steps, change);
        }
    }
}

/// Keeps the steps that `stays` names, also inside of `repeat`.
pub(crate) fn retain_steps(steps: &mut Vec<FullStep>, stays: &impl Fn(&FullStep) -> bool) {
    steps.retain_mut(|step| {
        if let FullAction::Repeat { steps, .. } = &mut step.action {
            retain_steps(steps, stays);
        }
        !matches!(&step.action, FullAction::Repeat { steps, .. } if steps.is_empty()) && stays(step)
    });
}

/// The fault of a step, if it is one.
pub(crate) fn fault_of(step: &FullStep) -> Option<&Fault> {
    match &step.action {
        FullAction::Fault(fault) => Some(fault),
        _ => None,
    }
}

/// The steps that change what a disk holds.
pub(crate) fn wear_of(steps: &[FullStep]) -> Vec<&Wear> {
    let wear = all_steps(steps).into_iter().filter_map(|step| match &step.action {
        FullAction::Wear(wear) => Some(wear),
        _ => None,
    });
    wear.collect()
}

/// The number of leading steps that create and load the tables. Scripts begin after them.
///
/// The setup lasts until each table has its first rows, and then while steps create or insert. A fault or a wait ends it.
pub(crate) fn setup_len(steps: &[FullStep]) -> usize {
    let mut loaded = BTreeSet::new();
    let mut len = 0;
    for (at, step) in steps.iter().enumerate() {
        let table = match &step.action {
            FullAction::Load(load) => Some(load.table.clone()),
            FullAction::Sql(one) => match kind(&one.sql) {
                Some(Kind::Insert) => facts(&one.sql).and_then(|facts| facts.writes),
                Some(kind) if kind.is_create() => None,
                Some(kind) if kind.is_wait() && !loaded.is_empty() => break,
                _ => continue,
            },
            FullAction::Measure(_) | FullAction::Check(_) => continue,
            _ => break,
        };
        if table.is_some_and(|table| loaded.insert(table)) || len == at {
            len = at + 1;
        }
    }
    len
}
