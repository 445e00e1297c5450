//! Detects a scenario whose faults all missed its fills, because the fills had already ended. A fault is no miss if a
//! step has waited for the fill first.

use std::collections::BTreeSet;

use crate::facts::Model;
use crate::facts::fills::FillId;
use crate::outcome::account::{Account, Demand, Kind};
use crate::outcome::effect::{Effect, Unit};
use crate::text::printable_line;

/// How a step or a storm gets into a fill.
pub(crate) const AIM_AT_THE_FILL: &str =
    "Inject a fault with a `progress` rule, and start a storm there with `after_rule`";

#[derive(Default)]
pub(crate) struct Misses {
    /// Some fault has met an unfinished fill.
    has_met: bool,
    /// The fills that had ended when a step waited. Later faults test the live view on purpose.
    awaited: BTreeSet<FillId>,
    /// The views and indexes that a fault came too late for.
    missed: BTreeSet<String>,
}

impl Misses {
    /// A step has waited for a view, an index or a sink.
    pub(crate) fn note_wait(&mut self, model: &Model) {
        self.awaited.extend(model.fills.iter().filter(|(_, fill)| fill.course.is_live).map(|(id, _)| id));
    }

    /// A fault has hit. `is_filling` says whether the catalog has an unfinished fill.
    pub(crate) fn note_fault(&mut self, model: &Model, is_filling: bool, is_step: bool) {
        let with_rows = Vec::from_iter(model.fills.iter().filter(|(_, fill)| fill.course.len() > 0));
        // A fault step before the first fill counts too, because its fault may be meant to last through that fill.
        self.has_met |= is_filling || is_step && with_rows.is_empty();

        let unawaited = with_rows.into_iter().filter(|(id, _)| !self.awaited.contains(id));
        self.missed.extend(unawaited.map(|(_, fill)| printable_line(&fill.name).to_string()));
    }

    /// Adds the run's result to its account. The summary has a line if no seed has met a fill.
    pub(crate) fn report(&self, has_resumed: bool, account: &mut Account) {
        if self.missed.is_empty() {
            return;
        }
        let names = Vec::from_iter(self.missed.iter().cloned()).join(", ");
        let hint =
            format!("the fill of {names} had ended. {AIM_AT_THE_FILL}. To test the live view, WAIT FOR it first");
        let effect = Effect::new(Unit::FaultsInFills, u64::from(self.has_met || has_resumed)).or_else(hint);
        account.item(Demand::new(Kind::Fill, "")).count(effect);
    }
}
