//! Decides when a rule with `progress` fires, and which pages of its fill must wait for it. It reads the
//! [facts of fills](crate::facts::fills).
//!
//! A rule's *place* is the position in the fill that its `progress` names. A *page* is a range of rows that the leader
//! of the source has read and will send as batches.
//!
//! A page beyond the place of an [exact](Rule::is_exact) rule is blocked until the rule has taken effect. So the fill goes
//! on at that place at every seed. `inject::in_flight` decides what becomes of such a page.
//!
//! The batches race any other rule. A *stop* is the place of a rule, or the end of a round. A page that reaches a stop is
//! blocked while an earlier rule is [pending](super::pending), or is about to fire. All other pages are sent at once.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use engine::event::{FillPage, PageReader};
use engine::types::{LegId, NodeId, Position, RegionId};

use super::pending::{Awaited, Control, Pending};
use super::rules::{Armed, Firing, It, Rules, standing_of};
use super::turns::is_of_its_table;
use super::{Hub, State, now};
use crate::facts::Model;
use crate::facts::fills::course::Course;
use crate::facts::fills::resumes::Impact;
use crate::facts::fills::{EPOCH_ATTEMPTS, Fill, FillId, Moved, Subject};
use crate::plan::Plan;
use crate::record::fills::{Journal, impact, place_in, reads_stage, replaced_views};
use crate::scenario::Rule;
use crate::scenario::fault::properties::Outage;
use crate::scenario::progress::{FillPlace, Progress, share_of};
use crate::scenario::target::{Region, Target};
use crate::scenario::trigger::Trigger;

/// Finds the fills that rules watch.
pub(in crate::run) struct Aim {
    /// The views that a step replaces. Rules pass over their first fill.
    replaced: BTreeSet<String>,
}

/// A rule whose place the fill has reached: the rows up to that place are stored.
#[derive(Clone, Copy)]
struct Reached {
    position: u64,
    /// Whether the rule may fire now. It may have to wait for a new leader, or for the fill's other sources to begin.
    is_due: bool,
}

/// A page of a round that a leader has read and not sent.
#[derive(Clone, Debug)]
pub(in crate::run) struct Page {
    pub id: FillId,
    pub positions: Range<u64>,
    /// The term of its reader.
    term: u64,
}

/// Why a page must not leave yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::run) struct Blocker {
    pub rule: String,
    pub phase: Phase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::run) enum Phase {
    /// The earlier pages reach the rule's place, so the rule will fire when they are stored.
    Unfired,
    /// The same, but only the exact place of the rule blocks the page. It reaches no stop, and no rule is pending.
    Place,
    /// The rule's fault has removed a leader that the fill needs. So the fill would stall even without the hold.
    Outage,
    /// The rule has fired, and awaits something else.
    Pending,
    /// The rule has started a storm, and the page is ahead of it.
    Storm,
    /// The rule is still to fire in another fill, and has an earlier [turn](super::turns).
    Turn,
}

impl Aim {
    pub(crate) fn new(plan: &Plan) -> Aim {
        Aim { replaced: replaced_views(plan) }
    }

    /// The rule's place, if it watches this fill and has not fired in it. A drawn place is given in rows.
    pub(super) fn place(&self, model: &Model, id: FillId, armed: &Armed) -> Option<Progress> {
        let rule = &armed.rule;
        let Trigger::Fill(FillPlace { progress, .. }) = &rule.on else { return None };
        let has_fired = armed.has_met(It { node: None, region: rule.each.as_ref().map(|_| id.source) });
        (!has_fired && self.watches(model, id, rule)).then(|| place_in(model.fills.get(id), *progress))
    }

    pub(crate) fn watches(&self, model: &Model, id: FillId, rule: &Rule) -> bool {
        let Trigger::Fill(place) = &rule.on else { return false };
        let fill = model.fills.get(id);
        if fill.name != place.fill {
            return false;
        }

        let older = model.fills.iter().filter(|(_, other)| other.name == fill.name && other.object < fill.object);
        let older = BTreeSet::from_iter(older.map(|(_, other)| other.object)).len();
        older >= rule.fills_to_skip(self.replaced.contains(&fill.name))
            && is_watched(model, id, place.region.as_ref(), rule.each.is_some())
            && is_of_its_table(model, id, rule)
    }
}

impl Reached {
    /// None: the rows up to the rule's place are not stored yet.
    ///
    /// Batches in flight may reach the place after their leader has died. A rule that targets the leader then waits
    /// until the next leader has taken over, and hits it before it sends a batch. A rule that writes waits until every
    /// source has begun its first round, so that the round has the same rows in every run.
    fn of(model: &Model, journal: &Journal, id: FillId, rule: &Rule, progress: Progress) -> Option<Reached> {
        let in_flight = |region| model.fills.link(id.source, region).is_some_and(|link| link.in_flight > 0);
        let position = reached(&model.fills.get(id).course, progress, in_flight)?;
        let has_victim = model.fills.is_led(id, &model.leaders) || impact(model, id, rule) == Impact::Uncertain;
        let may_write = !journal.is_writer(&rule.name) || have_all_begun(model, id);
        Some(Reached { position, is_due: has_victim && may_write })
    }
}

impl Rules {
    /// Fires the rules whose `progress` the `moved` fills have reached, at an event of `node`.
    pub(super) fn fire_in_fills(
        &mut self,
        model: &mut Model,
        journal: &Journal,
        at: Duration,
        node: NodeId,
        moved: &[Moved],
    ) -> Vec<Firing> {
        let mut firings = Vec::new();
        // The leaders that these firings kill. A further fault waits for their successors.
        let mut killed = Vec::new();
        for id in Vec::from_iter(moved.iter().flat_map(|moved| woken_by(model, journal, *moved))) {
            let leader = model.leader(id.source).unwrap_or(node);
            for (order, Reached { position, is_due }) in self.reached_rules(model, journal, id) {
                let rule = &self.armed[order].rule;
                let hits_leader = impact(model, id, rule) != Impact::Uncertain;
                let has_rows_left = position < model.fills.get(id).course.len();
                let can_hold = has_rows_left && self.pending.control == Control::Hold;

                if can_hold && !self.pending.is_excused(id, &rule.name) && self.ahead_of(model, id, order).is_some() {
                    self.turns.deferred.insert(id);
                    continue;
                }

                // While rows are left, a rule waits for the pending ones if the fill can be held or it hits a leader.
                // If a rule cannot fire yet and the fill is held for it, the later rules wait too.
                let must_follow = can_hold || has_rows_left && hits_leader;
                let follows_another =
                    must_follow && self.pending.of_fill(id).any(|other| !(other.at_once && rule.only_kills_at_once()));
                if follows_another || !is_due || hits_leader && killed.contains(&leader) {
                    if can_hold && !self.pending.is_excused(id, &rule.name) {
                        break;
                    }
                    continue;
                }

                // Fire the rule, and make it pending.
                let is_at_written_row = can_hold && self.is_at_written_row(model, id, order, position);
                let table = |table: u32| model.name(table);
                let Some(firing) = self.armed[order].count(leader, Some(id.source), &table) else { continue };
                self.interrupt(model, journal, at, id, order, position);
                killed.extend((hits_leader && firing.at_once).then_some(leader));
                firings.push(Firing { is_at_written_row, ..firing });
            }
        }
        firings
    }

    /// Whether the rule number `order` stops its fill where full batches reach its place. It fires at `position`.
    fn is_at_written_row(&self, model: &Model, id: FillId, order: usize, position: u64) -> bool {
        let (armed, Fill { course, batch_rows, .. }) = (&self.armed[order], model.fills.get(id));
        let written = self.aim.place(model, id, armed).and_then(|place| {
            let start = course.start_of(place.round()? as usize - 1);
            Some(start + (wanted(course, place)? - start).checked_next_multiple_of(*batch_rows)?)
        });
        let is_held = armed.rule.is_exact() && !self.pending.is_excused(id, &armed.rule.name);
        is_held && written == Some(course.stored().max(position))
    }

    pub(in crate::run) fn has_exact(&self) -> bool {
        self.armed.iter().any(|armed| armed.rule.is_exact())
    }

    /// Whether a rule that is still to fire will pause or isolate a leader for a limited time.
    pub(in crate::run) fn will_cut_a_leader_off(&self, model: &Model) -> bool {
        let to_come = self.armed.iter().filter(|armed| self.has_turn_left(model, armed));
        to_come.flat_map(|armed| armed.rule.faults()).any(|fault| {
            let properties = fault.properties();
            let is_leader = |target: &&Target| matches!(target, Target::Leader(_) | Target::It);
            matches!(properties.outage, Outage::Unreachable(Some(_))) && properties.targets.iter().any(is_leader)
        })
    }

    /// The unfired rules whose place is stored, by their index. Those of one batch are in the order of the file.
    fn reached_rules(&self, model: &Model, journal: &Journal, id: FillId) -> Vec<(usize, Reached)> {
        let mut found = Vec::new();
        for (order, armed) in self.armed.iter().enumerate() {
            if let Some(progress) = self.aim.place(model, id, armed)
                && let Some(reached) = Reached::of(model, journal, id, &armed.rule, progress)
            {
                found.push((order, reached));
            }
        }
        found.sort_by_key(|(_, reached)| reached.position);
        found
    }

    /// The rule number `order` has fired at `position`.
    fn interrupt(
        &mut self,
        model: &mut Model,
        journal: &Journal,
        at: Duration,
        id: FillId,
        order: usize,
        position: u64,
    ) {
        let rule = &self.armed[order].rule;
        let cause = journal.cause(model, id, order, rule);
        let rest = position..model.fills.get(id).course.end_of_round_after(position).unwrap_or(position);
        self.pending.begin(id, rule, (at, cause.delay), rest);
        model.fills.interrupt(at, id, cause, position);
        self.turns.taken.push((order, id));
    }

    /// The rule that the page must wait for, at the time `at`.
    fn blocker(&self, model: &Model, journal: &Journal, page: &Page, at: Duration) -> Option<Blocker> {
        let (id, Range { start, end }) = (page.id, page.positions.clone());
        assert!(start < end, "a page of a round has rows");
        let course = &model.fills.get(id).course;

        // The page of a fenced leader can do no harm.
        let is_deposed = model.leaders.of(id.source).is_some_and(|leader| leader.election.term > page.term);
        if is_deposed && model.fills.is_led(id, &model.leaders) {
            return None;
        }

        // The fill's own pending rule comes first, because it may have caused an outage.
        let pending = self.pending.of_fill(id).next();
        let out_of_turn = self.blocker_in_another_fill(model, page);
        if pending.is_none() && out_of_turn.is_some() {
            return out_of_turn;
        }

        // Find whether the page reaches a stop, and which unfired rules have their place before the page.
        let mut reaches_a_stop = end >= course.end_of_round_after(start)?;
        let mut unfired: Vec<&Rule> = Vec::new();
        for armed in self.armed.iter().filter(|armed| !self.pending.is_excused(id, &armed.rule.name)) {
            let Some(progress) = self.aim.place(model, id, armed) else { continue };
            let Some(wanted) = wanted(course, progress) else { continue };
            if wanted > start {
                reaches_a_stop |= wanted <= end;
            } else if model.fills.has_batch_in_flight(id)
                || Reached::of(model, journal, id, &armed.rule, progress).is_some()
            {
                // The earlier pages will fire this rule. If they had made no batch, it would need this page to fire.
                unfired.push(&armed.rule);
            }
        }

        // Hold the page at a stop. Two rules that share a batch count as a stop too, because the second one waits.
        let is_at_a_stop = reaches_a_stop || out_of_turn.is_some() || unfired.len() > usize::from(pending.is_none());
        let is_exact = |name: &str| self.armed.iter().any(|armed| armed.rule.name == name && armed.rule.is_exact());
        // The leader that has taken over may send rows before it hands the region back.
        let holds = |one: &Pending| is_exact(&one.rule) && one.awaited != [Awaited::HandBack];
        let is_beyond_a_place = unfired.iter().any(|rule| rule.is_exact()) || self.pending.of_fill(id).any(holds);
        if is_at_a_stop || is_beyond_a_place {
            if let Some(pending) = pending {
                let is_outage = |awaited: &Awaited| matches!(awaited, Awaited::Leader { region, .. } if model.fills.regions(id).contains(region));
                let phase = if pending.awaited.iter().any(is_outage) { Phase::Outage } else { Phase::Pending };
                return Some(Blocker { rule: pending.rule.clone(), phase });
            }
            if let Some(rule) = unfired.first() {
                let phase = if is_at_a_stop || !self.pending.all().is_empty() { Phase::Unfired } else { Phase::Place };
                return Some(Blocker { rule: rule.name.clone(), phase });
            }
        }

        // Otherwise only a storm can hold the page.
        let rule = self.pending.outrun_storm(id, end, at)?;
        Some(Blocker { rule: rule.to_string(), phase: Phase::Storm })
    }
}

impl Hub {
    /// Forgets the rules that have taken effect, and fires those that have waited for them.
    pub(in crate::run) fn settle_rules(&self) {
        let firings = {
            let State { rules, model, journal, .. } = &mut *self.state();
            let mut settled = rules.pending.remove_settled(now());
            settled.extend(rules.waiting_fills());
            let moved = Vec::from_iter(settled.into_iter().map(|id| Moved { id, is_turn: false }));
            let mut firings = rules.fire_in_fills(model, journal, now(), NodeId::default(), &moved);
            firings.iter_mut().for_each(|firing| firing.seen = standing_of(model, firing.it));
            firings
        };
        if !firings.is_empty() {
            self.inject(firings);
            self.0.pulse.send_modify(|count| *count += 1);
        }
    }

    /// The time for which pages have been held so far, and that of scripts in fills. It counts against no timeout of a step.
    pub(in crate::run) fn held_time(&self) -> Duration {
        let pending = &mut self.state().rules.pending;
        pending.count_scripts(now());
        pending.held.total
    }

    /// The part of that time in which only the hold kept a fill from making progress. It does not count against the budget.
    pub(in crate::run) fn delayed_time(&self) -> Duration {
        let pending = &mut self.state().rules.pending;
        pending.count_scripts(now());
        pending.delayed.total
    }
}

impl State {
    /// The page as positions of its fill. None: it belongs to no round, or no rule names its fill.
    pub(in crate::run) fn page_of_round(&self, page: &FillPage<'_>) -> Option<Page> {
        let (subject, term, upto) = match page.reader {
            PageReader::Leg { leg, epoch, upto, .. } => (Subject::View(leg), epoch >> EPOCH_ATTEMPTS, Some(upto)),
            PageReader::Index { index, term, .. } => (Subject::Index(index), term, None),
            _ => return None,
        };
        let id = FillId { subject, source: page.region };
        let Fill { name, course, .. } = self.model.fills.find(id)?;
        let names_it = |armed: &Armed| matches!(&armed.rule.on, Trigger::Fill(place) if place.fill == *name);
        if course.is_live || self.rules.pending.control != Control::Hold || !self.rules.armed.iter().any(names_it) {
            return None;
        }

        let round = course.rounds.iter().rposition(|round| upto.is_none_or(|upto| round.upto == upto))?;
        let position = |place: &Position| course.start_of(round) + course.rounds[round].rows_until(place);
        let start = page.after.map_or(course.start_of(round), position);
        let end = page.next.map_or(course.start_of(round + 1), position);
        (start < end).then_some(Page { id, positions: start..end, term })
    }

    /// The rule that the page must wait for now.
    pub(in crate::run) fn blocker_of(&self, page: &Page) -> Option<Blocker> {
        self.model.fills.find(page.id)?;
        self.rules.blocker(&self.model, &self.journal, page, now())
    }

    /// The rule, if it will fire in the fill as soon as the rows up to its place are stored. The number is that place.
    pub(in crate::run) fn next_rule(&self, id: FillId, name: &str) -> Option<(&Rule, u64)> {
        let (rules, model) = (&self.rules, &self.model);
        let index = rules.armed.iter().position(|armed| armed.rule.name == name)?;
        let place = wanted(&model.fills.get(id).course, rules.aim.place(model, id, &rules.armed[index])?)?;
        rules.ahead_of(model, id, index).is_none().then_some((&rules.armed[index].rule, place))
    }

    /// The rules that have fired in the fills that have just become ready.
    pub(in crate::run) fn rules_of_finished_fills(&mut self) -> Vec<(FillId, String)> {
        let mut fired = Vec::new();
        for id in self.model.fills.ids() {
            let fill = self.model.fills.get(id);
            if fill.ready.is_none() && !fill.interruptions.is_empty() && self.relations().is_ready(fill) {
                fired.extend(fill.interruptions.iter().map(|one| (id, one.cause.rule.clone())));
                self.model.fills.get_mut(id).ready = Some(now());
            }
        }
        fired
    }
}

/// The fill itself. If it may have begun, also the other sources of its view or index, whose writing rules wait for that.
fn woken_by(model: &Model, journal: &Journal, Moved { id, is_turn }: Moved) -> Vec<FillId> {
    match is_turn && journal.has_writers() {
        true => model.fills.siblings(id).map(|(sibling, _)| sibling).collect(),
        false => vec![id],
    }
}

/// The position at which `progress` was reached.
pub(super) fn reached(course: &Course, progress: Progress, in_flight: impl Fn(RegionId) -> bool) -> Option<u64> {
    match progress {
        Progress::GoingLive => course.is_live.then(|| course.len()),
        Progress::EndOfRound(round) => (course.ended() >= round).then(|| course.start_of(round as usize)),
        Progress::Rows { rows, round } => course.reached(round, rows, in_flight),
        Progress::Percent { percent, round } => {
            course.reached(round, share_of(course.rows_of(round)?, percent), in_flight)
        }
        Progress::Drawn { .. } => None,
    }
}

/// The first position that satisfies `progress`. None: its round has not begun, or it has no place among the rows.
pub(super) fn wanted(course: &Course, progress: Progress) -> Option<u64> {
    let round = progress.round()?;
    let (rows, start) = (course.rows_of(round)?, course.start_of(round as usize - 1));
    match progress {
        Progress::Percent { percent, .. } => Some(start + share_of(rows, percent)),
        Progress::Rows { rows: wanted, .. } => (wanted <= rows).then(|| start + wanted),
        Progress::EndOfRound(_) | Progress::GoingLive => Some(start + rows),
        Progress::Drawn { .. } => None,
    }
}

/// Whether every source of the view or index has begun its first round. Hidden stages are read later.
pub(in crate::run) fn have_all_begun(model: &Model, id: FillId) -> bool {
    let regions = |table| model.table(table).into_iter().flat_map(|table| &table.regions).map(|def| def.id);
    // A sibling needs no fill of what it has inherited.
    let sources: usize = match id.subject {
        Subject::View(leg) => match model.table(leg.view).and_then(|view| view.view.as_ref()) {
            Some(def) => {
                let sources = def.scans().into_iter().flat_map(|leg| regions(leg.feeder));
                let stages = model.table(leg.view).map(|view| model.stages(view)).unwrap_or_default();
                let is_own =
                    |(leg, has_begun): (&LegId, &bool)| *has_begun && stages.iter().any(|it| it.id == leg.view);
                sources.filter(|region| model.birth(*region).is_none_or(|birth| !birth.legs.iter().any(is_own))).count()
            }
            None => regions(leg.view).count(),
        },
        Subject::Index(index) => {
            let lacks = |region: &RegionId| model.birth(*region).is_none_or(|birth| !birth.indexes.contains(&index));
            regions(id.source.table()).filter(lacks).count()
        }
    };
    let own = model.fills.siblings(id).filter(|(other, _)| !reads_stage(model, *other));
    own.filter(|(_, fill)| !fill.course.rounds.is_empty()).count() >= sources
}

/// Whether a rule watches this source region: the one that it names, each one, or the first one that has rows.
fn is_watched(model: &Model, id: FillId, named: Option<&Region>, each: bool) -> bool {
    let Some(table) = model.table(id.source.table()) else { return false };
    let mut legs_before = Vec::new();
    if let Subject::View(leg) = id.subject {
        for stage in model.table(leg.view).into_iter().flat_map(|view| model.stages(view)) {
            let before = if stage.id == leg.view { leg.leg as usize } else { usize::MAX };
            legs_before.extend(stage.view.iter().flat_map(|def| &def.legs).take(before));
        }
    }
    // A view may scan a table twice. The first scan counts.
    if legs_before.iter().any(|leg| leg.feeder == table.id) {
        return false;
    }
    match named {
        Some(region) => *region == Region::Of(table.name.clone(), id.source.number()),
        None if each => !table.is_hidden(),
        None => {
            let has_rows = |region: &RegionId| {
                model.region(*region).is_some_and(|region| region.visible(region.sequence()).next().is_some())
            };
            let first = table.regions.iter().map(|region| region.id).find(has_rows);
            legs_before.is_empty() && first.map_or(0, RegionId::number) == id.source.number()
        }
    }
}
