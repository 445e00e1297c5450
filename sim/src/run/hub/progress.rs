//! Decides when a rule with `progress` fires. It reads the [facts of fills](crate::facts::fills).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::types::{NodeId, RegionId};

use super::rules::{Firing, It, Rules};
use super::{State, now};
use crate::facts::Model;
use crate::facts::fills::course::{Attempt, Course};
use crate::facts::fills::resumes::Impact;
use crate::facts::fills::{Fill, FillId, Moved, Subject};
use crate::plan::model::Plan;
use crate::record::fills::{Journal, impact, reads_stage, replaced_views};
use crate::scenario::fault::model::Fault;
use crate::scenario::model::Rule;
use crate::scenario::progress::Progress;
use crate::scenario::target::Region;
use crate::scenario::trigger::Trigger;

/// What the rules that have fired mean for the next ones.
pub(super) struct Aim {
    /// The views that a step replaces. Rules pass over their first fill.
    replaced: BTreeSet<String>,
    /// The last rule that has transferred the leadership, and the attempt that it ends. Later faults of that leader wait
    /// for the next one.
    transferring: BTreeMap<FillId, (String, Attempt)>,
    /// The last attempt whose leader a rule has deposed.
    deposed: BTreeMap<FillId, Attempt>,
}

impl Aim {
    pub(super) fn new(plan: &Plan) -> Aim {
        let replaced = replaced_views(plan);
        Aim { replaced, transferring: BTreeMap::new(), deposed: BTreeMap::new() }
    }

    /// The position at which the fill reached the rule's place, if the rule is to fire now.
    ///
    /// Batches in flight may reach the place after their leader has died. A fault for that leader then waits until the
    /// next one has taken over, and hits it before it sends a batch. Nor is one leader deposed twice. A write waits
    /// until every source has begun its first round, so that the round has the same rows in every run.
    fn due(&self, model: &Model, journal: &Journal, id: FillId, rule: &Rule) -> Option<u64> {
        let Trigger::Fill(place) = &rule.on else { return None };
        let fill = Some(model.fills.get(id)).filter(|fill| fill.name == place.fill)?;
        let is_older = |(_, other): (FillId, &Fill)| other.name == fill.name && other.object.0 < fill.object.0;
        if self.replaced.contains(&fill.name) && !model.fills.iter().any(is_older) {
            return None;
        }

        let in_flight = |region| model.fills.link(id.source, region).is_some_and(|link| link.in_flight > 0);
        let position = reached(&fill.course, place.progress, in_flight)?;
        let is_leaving = self.transferring.get(&id).is_some_and(|(_, attempt)| *attempt == fill.course.attempt);
        let has_leader = model.fills.is_led(id, &model.leaders) && (!is_leaving || position >= fill.course.len());
        let is_due = is_watched(model, id, place.region.as_ref(), rule.each.is_some())
            && (has_leader || impact(model, id, rule) == Impact::Uncertain)
            && !(deposes(model, id, rule) && self.deposed.get(&id) == Some(&fill.course.attempt))
            && (!journal.is_writer(&rule.name) || have_all_begun(model, id));
        is_due.then_some(position)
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
            // One batch may reach the places of several rules.
            let mut in_order = Vec::from_iter(0..self.armed.len());
            in_order.sort_by_cached_key(|order| self.aim.due(model, journal, id, &self.armed[*order].rule));

            for order in in_order {
                let armed = &self.armed[order];
                if armed.has_met(It { node: None, region: armed.rule.each.as_ref().map(|_| id.source) }) {
                    continue;
                }
                let Some(position) = self.aim.due(model, journal, id, &armed.rule) else { continue };
                let hits_leader = impact(model, id, &armed.rule) != Impact::Uncertain;
                if hits_leader && killed.contains(&leader) {
                    continue;
                }

                let table = |table: u32| model.name(table);
                let Some(firing) = self.armed[order].count(leader, Some(id.source), &table) else { continue };
                self.interrupt(model, journal, at, id, order, position);
                killed.extend((hits_leader && firing.at_once).then_some(leader));
                firings.push(firing);
            }
        }
        firings
    }

    /// The rule's fault has hit nothing.
    pub(in crate::run) fn fault_missed(&mut self, rule: &str) {
        self.aim.transferring.retain(|_, (name, _)| name != rule);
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
        if deposes(model, id, rule) {
            let attempt = model.fills.get(id).course.attempt;
            self.aim.deposed.insert(id, attempt);
            if matches!(rule.fault, Fault::TransferLeader { .. }) {
                self.aim.transferring.insert(id, (rule.name.clone(), attempt));
            }
        }
        let cause = journal.cause(model, id, order, rule);
        model.fills.interrupt(at, id, cause, position);
    }
}

impl State {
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
fn reached(course: &Course, progress: Progress, in_flight: impl Fn(RegionId) -> bool) -> Option<u64> {
    match progress {
        Progress::GoingLive => course.is_live.then(|| course.len()),
        Progress::EndOfRound(round) => (course.ended() >= round).then(|| course.start_of(round as usize)),
        Progress::Rows { rows, round } => course.reached(round, rows, in_flight),
        Progress::Percent { percent, round } => {
            course.reached(round, (course.rows_of(round)? * percent).div_ceil(100), in_flight)
        }
    }
}

/// Whether the rule makes the source's leader give way, while it goes on running for a moment.
fn deposes(model: &Model, id: FillId, rule: &Rule) -> bool {
    rule.after.is_none() && rule.fault.properties().kills.is_none() && impact(model, id, rule) == Impact::Moves
}

/// Whether every source of the view or index has begun its first round. Hidden stages are read later.
fn have_all_begun(model: &Model, id: FillId) -> bool {
    let regions = |table| model.table(table).map_or(0, |table| table.regions.len());
    let sources: usize = match id.subject {
        Subject::View(leg) => {
            let def = model.table(leg.view).and_then(|view| view.view.as_ref());
            def.into_iter().flat_map(|def| def.scans()).map(|leg| regions(leg.feeder)).sum()
        }
        Subject::Index(_) => regions(id.source.table()),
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
