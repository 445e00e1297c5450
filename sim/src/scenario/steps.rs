//! Walks over nested steps.

use std::collections::BTreeSet;

use super::fault::Fault;
use super::period::Period;
use super::{Action, Step};
use crate::outcome::line::Line;
use crate::statement::{Kind, facts, kind};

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

/// The names of the tables, views and sinks that the steps create.
pub(crate) fn created(steps: &[Step]) -> BTreeSet<String> {
    let has_regions = |kind| matches!(kind, Kind::CreateTable | Kind::CreateView | Kind::CreateSink);
    let name = |step: &Step| match &step.action {
        Action::Sql(one) if kind(&one.sql).is_some_and(has_regions) => facts(&one.sql)?.creates,
        _ => None,
    };
    all_steps(steps).into_iter().filter_map(name).collect()
}

/// The number of leading steps that create and load the tables. Scripts begin after them.
///
/// The setup lasts until each table has its first rows, and then while steps create or insert. A fault or a wait ends it.
pub(crate) fn setup_len(steps: &[Step]) -> usize {
    let mut loaded = BTreeSet::new();
    let mut len = 0;
    for (at, step) in steps.iter().enumerate() {
        let table = match &step.action {
            Action::Load(load) => Some(load.table.clone()),
            Action::Sql(one) => match kind(&one.sql) {
                Some(Kind::Insert) => facts(&one.sql).and_then(|facts| facts.writes),
                Some(kind) if kind.is_create() => None,
                Some(kind) if kind.is_wait() && !loaded.is_empty() => break,
                _ => continue,
            },
            Action::Measure(_) | Action::Check(_) => continue,
            _ => break,
        };
        if table.is_some_and(|table| loaded.insert(table)) || len == at {
            len = at + 1;
        }
    }
    len
}

/// The steps without what only reports use: the names of SQL files and of measured phases. They run in the same way.
pub(crate) fn unlabelled(steps: &[Step]) -> Vec<Step> {
    let mut steps = steps.to_vec();
    each_step(&mut steps, &mut |step| {
        step.line = Line::of(step.id());
        if matches!(step.action, Action::Measure(_)) {
            step.action = Action::Sleep(Period::ms(1));
        }
    });
    steps
}
