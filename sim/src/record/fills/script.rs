//! Numbers the faults of a plan's `progress` rules in the order in which they act.

use std::collections::BTreeSet;

use crate::facts::Model;
use crate::facts::fills::FillId;
use crate::plan::Plan;
use crate::scenario::Rule;
use crate::scenario::order::is_before;
use crate::scenario::progress::Progress;
use crate::scenario::trigger::Trigger;

pub(super) struct Script<'a> {
    /// Each firing: the rule's name, and its fill.
    firings: Vec<(&'a str, FillId)>,
    /// The fills with a drawn place that can be before or after another place.
    drawn: BTreeSet<FillId>,
}

impl<'a> Script<'a> {
    pub(super) fn of(plan: &'a Plan, model: &Model) -> Script<'a> {
        let mut firings = Vec::new();
        for rule in &plan.rules {
            let Trigger::Fill(place) = &rule.on else { continue };
            for (id, fill) in model.fills.iter() {
                firings
                    .extend(fill.interruption(&rule.name).map(|at| (rule.name.as_str(), id, place.progress, at.time)));
            }
        }

        let mut drawn = BTreeSet::new();
        for (name, id, own, _) in firings.iter().filter(|(.., own, _)| matches!(own, Progress::Drawn { .. })) {
            let mut others = firings.iter().filter(|(other, of, ..)| of == id && other != name);
            if others.any(|(.., other, _)| !is_before(*own, *other) && !is_before(*other, *own)) {
                drawn.insert(*id);
            }
        }
        // All seeds must have the same numbers. So an order that the seed decides is replaced by that of the file.
        if drawn.is_empty() {
            firings.sort_by_key(|(.., time)| *time);
        }
        Script { firings: firings.into_iter().map(|(name, id, ..)| (name, id)).collect(), drawn }
    }

    /// Counts from 1. The rule must have fired in this fill.
    pub(super) fn number(&self, rule: &Rule, id: FillId) -> usize {
        1 + self.firings.iter().position(|firing| *firing == (rule.name.as_str(), id)).expect("the rule has fired")
    }

    /// Whether the seed decides the order of this fill's faults.
    pub(super) fn is_drawn(&self, id: FillId) -> bool {
        self.drawn.contains(&id)
    }
}
