//! Makes the `progress` rules of different fills act one at a time, in the scenario's [order](Order). Pure.
//!
//! A rule has one *turn* in each fill that it watches, and a rule with `each` takes its turns by region. A turn waits while
//! a rule is [pending](super::pending) in another fill, or an earlier turn is still to come. Its fill is
//! [held](super::progress) before its place meanwhile.
//!
//! Not here: the order within one fill, which the places decide.
//!
//! The rule after one with `each` waits for the last region, unless it has an earlier place in one of those regions.
//!
//! A turn stops waiting for an earlier rule if that rule's view has failed or was dropped, or if no fill has stored a
//! row for the length of the bound.

use std::collections::BTreeSet;

use super::pending::{Control, Pending};
use super::progress::{Blocker, Page, Phase, have_all_begun, reached, wanted};
use super::rules::{Armed, Rules};
use super::{Hub, State};
use crate::facts::Model;
use crate::facts::fills::{FillId, Subject};
use crate::outcome::account::{Demand, Kind};
use crate::plan::Plan;
use crate::scenario::fault::properties::Outage;
use crate::scenario::order::Order;
use crate::scenario::progress::Progress;
use crate::scenario::trigger::Trigger;
use crate::scenario::{Action, Each, Rule};

/// Rules are named by their index in the plan.
pub(super) struct Turns {
    order: Order,
    /// The fills in which a rule has reached its place before its turn.
    pub deferred: BTreeSet<FillId>,
    /// The turns so far, oldest first.
    pub taken: Vec<(usize, FillId)>,
    /// The rules that no turn waits for any more, because their fills stood still.
    passed_over: BTreeSet<usize>,
}

impl Turns {
    pub(crate) fn new(plan: &Plan) -> Turns {
        let order = Order::of(&plan.steps, &Vec::from_iter(&plan.rules));
        Turns { order, deferred: BTreeSet::new(), taken: Vec::new(), passed_over: BTreeSet::new() }
    }
}

impl Rules {
    /// What the turn of the rule `index` in the fill `id` waits for.
    pub(super) fn ahead_of(&self, model: &Model, id: FillId, index: usize) -> Option<Blocker> {
        if self.pending.control != Control::Hold {
            return None;
        }

        // A rule that takes a node away also waits for the return of an earlier victim.
        let mut outages = self.armed[index].rule.faults().map(|fault| fault.properties().outage);
        let takes_a_node =
            outages.any(|it| matches!(it, Outage::Down(_) | Outage::Interrupted | Outage::Unreachable(_)));
        let is_ahead = |pending: &&Pending| if pending.awaits_only_returns() { takes_a_node } else { pending.id != id };
        if let Some(pending) = self.pending.all().iter().find(is_ahead) {
            return Some(Blocker { rule: pending.rule.clone(), phase: Phase::Pending });
        }

        let is_awaited = |other: &usize| !self.turns.passed_over.contains(other);
        let earlier = self.turns.order.before(index).iter().copied().filter(is_awaited);
        // Only the run can compare a place in rows with one in percent. Within one fill the places decide.
        let position = |rule: usize| wanted(&model.fills.get(id).course, self.aim.place(model, id, &self.armed[rule])?);
        let is_behind = |other: usize| position(other).zip(position(index)).is_some_and(|(other, own)| other > own);
        let mut earlier = earlier.filter(|other| !is_behind(*other) && self.is_to_come(model, &self.armed[*other], id));
        let own = || Some(index).filter(|own| is_awaited(own) && self.has_earlier_region(model, index, id));
        let awaited = earlier.next().or_else(own)?;
        Some(Blocker { rule: self.armed[awaited].rule.name.clone(), phase: Phase::Turn })
    }

    /// What the page waits for, if it reaches the places of unfired rules and it is the turn of none of them.
    pub(super) fn blocker_in_another_fill(&self, model: &Model, page: &Page) -> Option<Blocker> {
        let course = &model.fills.get(page.id).course;
        let mut first = None;
        for (index, armed) in self.armed.iter().enumerate() {
            let Some(place) = self.aim.place(model, page.id, armed) else { continue };
            let position = match place {
                Progress::GoingLive => course.end_of_round_after(page.positions.start),
                progress => wanted(course, progress),
            };
            if position.is_some_and(|position| position <= page.positions.end)
                && !self.pending.is_excused(page.id, &armed.rule.name)
            {
                first.get_or_insert(self.ahead_of(model, page.id, index)?);
            }
        }
        first
    }

    /// The fills in which a rule may have become free to fire, although they have not moved.
    pub(super) fn waiting_fills(&mut self) -> BTreeSet<FillId> {
        let returning = self.pending.all().iter().filter(|pending| pending.awaits_only_returns());
        std::mem::take(&mut self.turns.deferred).into_iter().chain(returning.map(|pending| pending.id)).collect()
    }

    pub(in crate::run) fn has_each(&self, rule: &str) -> bool {
        self.armed.iter().any(|armed| armed.rule.name == rule && armed.rule.each.is_some())
    }

    /// Whether the rule may still fire in a fill that has begun.
    pub(super) fn has_turn_left(&self, model: &Model, armed: &Armed) -> bool {
        model.fills.iter().any(|(id, _)| self.may_fire(model, id, armed))
    }

    /// Whether the rule will fire in another fill than `except`.
    fn is_to_come(&self, model: &Model, armed: &Armed, except: FillId) -> bool {
        let watched =
            Vec::from_iter(model.fills.ids().into_iter().filter(|id| self.aim.watches(model, *id, &armed.rule)));
        let Some(any) = watched.first() else { return armed.rule.each.is_some() || !armed.has_met(Default::default()) };
        let is_incomplete = armed.rule.each.is_some() && *any != except && !have_all_begun(model, *any);
        is_incomplete || watched.iter().any(|id| *id != except && self.may_fire(model, *id, armed))
    }

    /// Whether a rule with `each` is still to fire in a region before that of `id`.
    fn has_earlier_region(&self, model: &Model, index: usize, id: FillId) -> bool {
        let armed = &self.armed[index];
        let regions = model.table(id.source.table()).into_iter().flat_map(|table| &table.regions);
        let mut siblings = regions.map(|region| FillId { source: region.id, ..id });
        let mut others = model.fills.siblings(id).map(|(other, _)| other);
        armed.rule.each.is_some()
            && (siblings.any(|other| other < id && model.fills.find(other).is_none())
                || others.any(|other| other < id && self.may_fire(model, other, armed)))
    }

    /// Whether the rule has not fired in the fill, and still can.
    fn may_fire(&self, model: &Model, id: FillId, armed: &Armed) -> bool {
        let Some(place) = self.aim.place(model, id, armed) else { return false };
        let course = &model.fills.get(id).course;
        let is_missed = course.is_live && reached(course, place, |_| false).is_none();
        !is_missed && !self.pending.is_excused(id, &armed.rule.name)
    }
}

/// Whether `each` includes the fill's source.
pub(super) fn is_of_its_table(model: &Model, id: FillId, rule: &Rule) -> bool {
    match &rule.each {
        Some(Each::RegionOf(table)) => model.name(id.source.table().0).as_ref() == Some(table),
        _ => true,
    }
}

impl Hub {
    /// Whether a rule is pending, or has reached its place and waits for its turn.
    pub(in crate::run) fn has_open_rules(&self) -> bool {
        let rules = &self.state().rules;
        !rules.pending.all().is_empty() || !rules.turns.deferred.is_empty()
    }
}

impl State {
    /// A number that grows while the scenario gets closer to a turn. None: it cannot stand still, because a step sleeps.
    ///
    /// Only the rounds that rules name count, because a fill under writes may never run out of rounds.
    pub(in crate::run) fn way_to_turns(&self) -> Option<u64> {
        if self.step.as_ref().is_some_and(|step| matches!(step.action, Action::Sleep(_))) {
            return None;
        }
        let round =
            |armed: &Armed| if let Trigger::Fill(place) = &armed.rule.on { place.progress.round() } else { None };
        let rounds = self.rules.armed.iter().filter_map(round).max().unwrap_or(1) as usize;
        let stored = self.model.fills.iter().map(|(_, fill)| {
            let last = fill.course.batches.last().map_or(0, |batch| batch.to);
            1 + last.min(fill.course.start_of(rounds))
        });
        Some(stored.sum::<u64>() + self.rules.turns.taken.len() as u64)
    }

    /// Whether the rule cannot fire while the fill `held` waits: each fill that is left to it is gone, or needs that one.
    pub(in crate::run) fn is_stuck_behind(&self, rule: &str, held: FillId) -> bool {
        let (model, rules) = (&self.model, &self.rules);
        let Some(armed) = rules.armed.iter().find(|armed| armed.rule.name == rule) else { return false };
        let is_stuck = |id: &FillId| match (id.subject, held.subject) {
            // One task backfills all indexes of a region.
            (Subject::Index(_), Subject::Index(_)) if id.source == held.source => true,
            (Subject::Index(index), _) => {
                let table = self.meta.table_by_id(id.source.table());
                let is_created = self.meta.procedures().any(|procedure| procedure.subject.id() == id.source.table());
                !is_created && !table.is_some_and(|table| table.indexes.contains_key(&index))
            }
            (Subject::View(leg), held) => {
                let feeders = model.with_feeders(Vec::from_iter(model.table(id.source.table())));
                let reads_it = matches!(held, Subject::View(held) if feeders.iter().any(|table| table.id == held.view));
                reads_it || self.relations().is_abandoned(leg)
            }
        };
        let left =
            Vec::from_iter(model.fills.ids().into_iter().filter(|id| *id != held && rules.may_fire(model, *id, armed)));
        !left.is_empty() && left.iter().all(is_stuck)
    }

    /// From now on no turn waits for the rule.
    pub(in crate::run) fn pass_over(&mut self, rule: &str) {
        self.rules.turns.passed_over.extend(self.rules.armed.iter().position(|armed| armed.rule.name == rule));
    }

    /// Whether a `progress` rule that names one of these views or indexes is still to fire.
    pub(in crate::run) fn has_turn_in(&self, is_named: impl Fn(&str) -> bool) -> bool {
        let (model, rules) = (&self.model, &self.rules);
        rules.armed.iter().any(|armed| {
            let is_unfired = self.struck(&armed.rule.name) == 0;
            matches!(&armed.rule.on, Trigger::Fill(place) if is_named(&place.fill))
                && (is_unfired || rules.has_turn_left(model, armed))
        })
    }

    /// Gives a remark to each rule that has acted before one that the file lists first, in another fill.
    pub(in crate::run) fn remark_on_order(&mut self) {
        let Rules { armed, turns, .. } = &self.rules;
        let share_a_fill = |one: usize, other: usize| {
            turns.taken.iter().any(|(rule, id)| *rule == one && turns.taken.contains(&(other, *id)))
        };
        for (at, (rule, _)) in turns.taken.iter().enumerate() {
            let later = turns.taken[at..].iter().map(|(other, _)| *other);
            let Some(overtaken) = later.filter(|other| other < rule && !share_a_fill(*rule, *other)).min() else {
                continue;
            };
            let why = match turns.order.conflicts.iter().find(|conflict| conflict.rule == *rule) {
                Some(conflict) => &conflict.why,
                None if turns.passed_over.contains(&overtaken) => {
                    "the fill of that rule did not go on while this one waited"
                }
                None => "its fill could not be held",
            };
            let line = armed[overtaken].rule.line;
            let remark = format!(
                "it acted before the rule on line {line}, against the order of the file: {why}. List the rules in an \
                 order that the fills allow"
            );
            self.account.entry(&Demand::new(Kind::Rule, &armed[*rule].rule.name)).remark = Some(remark);
        }
    }
}
