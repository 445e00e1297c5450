//! The history of the first wrong item of a failure: its last good state, its first bad one, and the events between.
//!
//! 1. A violation names its [`Item`], or [`item`] derives one from the checked event or from the evidence.
//! 2. A recorded run keeps a [`Tape`]. The second run of a failed seed also watches the item (`run::watch`).
//! 3. After the failure, [`scope`] selects the moments that concern the item, and [`pages`] marks suspect pages.
//! 4. [`history`] marks the two states and weighs the lines, so that a screen with little room shows each line of the
//!    engine once before it shows a repeat.
//!
//! Not here: any check. A history never changes the outcome or the fingerprint of a run.
//!
//! | item | checked after | its events |
//! |---|---|---|
//! | A group or row of a view | Each batch | The feeder's write, pages, fences, batches and leaders |
//! | An entry of a fill, source or sink | Each entry | The same |
//! | A stored row | Each write of it, flush, compaction and snapshot, and the first entry after a restart | Those, with restarts |
//! | An index entry | Only the oracle's own scans | The row's writes, the backfill's page and chunk, flushes and snapshots |
//! | A log entry | Each event of the log | Its append, sync, commit and apply on each replica |
//! | A field of a replica | Each entry, restart and snapshot | The replica's entries, flushes and snapshots |
//! | A disk | The oracle's samples | The node's log, and the replica's flushes |
//! | Any other region, replica or node | Nothing | The latest event of each kind there |
//!
//! `sim why` also checks a row after every entry, and a disk after each write that its node reports. A wrong result of
//! a statement names only its regions, and no row.

mod item;
mod pages;
mod scope;
mod tape;
#[cfg(test)]
mod tests;
mod wording;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::event::Event;
use engine::types::{Key, NodeId, RegionId};

pub(crate) use self::item::{ABOUT_LOG_ENTRIES, placed, subject_of};
use self::scope::{Concern, Scope, step_of};
use self::tape::{Moment, entry_of};
pub(crate) use self::tape::{Probed, Tape};
use crate::facts::Model;
use crate::facts::log::Entry;
use crate::outcome::history::{History, HistoryLine, Role, heaviest};
use crate::outcome::item::{Item, Part};
use crate::record::logbook::{Focus, region_of_event};

/// A report keeps so many lines. The file `events` has all events.
const LINES: usize = 200;

/// The weight that a line gains after the last good state, and as the latest of its line of the engine.
const IN_WINDOW: u8 = 60;
const LATEST: u8 = 70;

/// The weight of the latest suspect and of the failed check. Only the two states weigh more.
const DECISIVE: u8 = 240;

/// A moment that is part of the history.
struct Step {
    concern: Concern,
    /// The entry that it applies.
    entry: Option<Entry>,
    role: Role,
    /// What a check or the watch has found there.
    remark: Option<String>,
}

/// The steps, by the index of their moments.
type Steps = BTreeMap<usize, Step>;

/// The history of `item`, which has its place. A run that made no progress has the time at which it `stalled`.
pub(crate) fn history(
    tape: &Tape,
    model: &Model,
    item: &Item,
    focus: &Focus,
    stalled: Option<Duration>,
) -> Option<History> {
    let end = tape.end();
    let moments = &tape.moments[..end_of(tape, item)];
    let scope = Scope::new(model, item, focus, moments);

    // Find the two states. A watch may have seen the item go wrong before a check did.
    let mut steps = select(&scope, moments);
    let watched = watched_states(tape, &scope, moments);
    let is_early = watched.is_some();
    let [good, bad] = watched.unwrap_or_else(|| checked_states(&scope, moments, &steps, end.is_at_last_moment));
    let (first, last) = (good.as_ref().map(|(at, _)| *at), bad.as_ref().map(|(at, _)| *at));
    for (role, (at, remark)) in
        [Role::LastGood, Role::FirstBad].into_iter().zip([good, bad]).filter_map(|(a, b)| Some((a, b?)))
    {
        let step = steps.entry(at).or_insert(Step { concern: Concern::Item, entry: None, role, remark: None });
        (step.role, step.remark) = (role, remark.or(step.remark.take()));
    }
    if let Some(last) = last.filter(|_| is_early) {
        steps.split_off(&(last + 1));
    }
    if steps.is_empty() {
        return None;
    }

    // Weigh the steps, and word the heaviest.
    let is_in_window = |at: usize| Some(at) > first && stalled.is_none_or(|since| moments[at].at >= since);
    let weights = weigh(&scope, moments, &steps, is_in_window);
    let steps = Vec::from_iter(steps.iter());
    let kept =
        heaviest(weights.iter().copied(), LINES - 1).into_iter().filter(|at| weights[*at] >= Concern::Turn as u8);
    let mut lines = Vec::from_iter(kept.map(|at| line(&scope, &moments[*steps[at].0], steps[at].1, weights[at])));
    let omitted = (steps.len() - lines.len()) as u64;
    if is_early || last.is_none() {
        lines.push(HistoryLine {
            event: end.event,
            at_us: end.at.as_micros() as u64,
            text: "the run fails".to_string(),
            weight: DECISIVE,
            ..HistoryLine::default()
        });
    }
    let verdict = wording::explanation(&scope, moments).unwrap_or_default();
    Some(History { item: wording::item_text(&scope, focus), verdict, lines, omitted })
}

/// The number of moments up to the failure. The engine shows a replica's metadata just before the event that changed it.
fn end_of(tape: &Tape, item: &Item) -> usize {
    let end = tape.end().moments;
    let Part::Fields { entry, .. } = item.part else { return end };
    let is_it = |event: &Event| event.replica() == item.replica && entry_of(event) == Some(entry);
    tape.moments[end..].iter().position(|moment| moment.event().is_some_and(is_it)).map_or(end, |at| end + at + 1)
}

fn select(scope: &Scope<'_>, moments: &[Moment]) -> Steps {
    let (mut progress, mut reach) = (scope::Progress::default(), pages::Reach::default());
    let mut steps = Steps::new();
    for (at, moment) in moments.iter().enumerate() {
        let Some((concern, entry)) = scope.concern(moment, &mut progress) else { continue };
        let remark = moment.page().and_then(|page| reach.follow(page, scope.model));
        let role = if remark.is_some() { Role::Suspect } else { Role::Step };
        steps.insert(at, Step { concern, entry, role, remark });
    }
    steps
}

/// The last good and the first bad moment, each with a remark.
type States = [Option<(usize, Option<String>)>; 2];

/// The states by the oracle's own checks. It has checked each earlier event of the kind that it has failed on.
fn checked_states(scope: &Scope<'_>, moments: &[Moment], steps: &Steps, is_at_last_moment: bool) -> States {
    let item = scope.item;
    let entry = |at: &usize| steps.get(at)?.entry.as_ref().filter(|entry| Some(entry.region) == item.region);
    let last = moments.len().checked_sub(1);
    let bad = match &item.part {
        _ if step_of(item).is_some() => steps.keys().copied().rfind(|at| entry(at).map(|it| it.id) == step_of(item)),
        Part::Fields { .. } => last,
        Part::Entry(_) | Part::Step(_) if is_at_last_moment => last,
        _ => None,
    };

    let own = |at: &usize| moments[*at].event().filter(|event| scope.is_own(event));
    let was_checked = |at: &usize| match &item.part {
        Part::Group(group) => entry(at).is_some_and(|entry| entry.sequence <= group.good),
        Part::Step(Some(_)) => entry(at).is_some(),
        Part::Step(None) => moments[*at].page().is_some(),
        Part::Fields { .. } => {
            matches!(
                own(at),
                Some(Event::Applied { .. } | Event::ReplicaOpened { .. } | Event::SnapshotInstalled { .. })
            )
        }
        Part::Entry(_) => own(at).and_then(entry_of).is_some(),
        _ => false,
    };
    let good = steps.range(..bad.unwrap_or(usize::MAX)).map(|(at, _)| *at).rfind(was_checked);
    [good, bad].map(|at| Some((at?, None)))
}

/// The states by the watch. None if it has not seen the item go wrong.
///
/// The model may have lost rows in a recovery, so a replica counts as bad only from the probe after its last good one.
fn watched_states(tape: &Tape, scope: &Scope<'_>, moments: &[Moment]) -> Option<States> {
    let mut nodes: BTreeMap<NodeId, States> = BTreeMap::new();
    for (at, probed) in
        tape.probes.iter().filter(|(at, _)| *at < moments.len() && tape.watched.as_ref() == Some(scope.item))
    {
        let [good, bad] = nodes.entry(moments[*at].node).or_default();
        let wrong = match (probed, &scope.item.part, scope.item.region) {
            (Probed::Row { .. }, Part::Row { key, .. }, Some(region)) => misread(scope.model, region, key, probed),
            (Probed::Disk(Some(broken)), ..) => {
                Some(format!("after a power loss, {}", broken.evidence[1..].join(", ")))
            }
            _ => None,
        };
        match wrong {
            None => (*good, *bad) = (Some((*at, None)), None),
            Some(_) => _ = bad.get_or_insert((*at, wrong)),
        }
    }
    nodes.into_values().filter(|[_, bad]| bad.is_some()).min_by_key(|[_, bad]| bad.as_ref().map(|(at, _)| *at))
}

/// How the first wrong read of a probe differs from the model.
fn misread(model: &Model, region: RegionId, key: &Key, probed: &Probed) -> Option<String> {
    let (Probed::Row { version, reads }, Some(rows)) = (probed, model.region(region)) else { return None };
    reads.iter().find_map(|(sequence, found)| {
        let (expected, found) = (rows.row_at(key, *sequence), found.clone().map(|row| rows.carried(row, *version)));
        let text = |row: &Option<_>| wording::row_text(rows.newest(), row.as_ref());
        (expected != found)
            .then(|| format!("a read at {sequence} finds {}; expected {}", text(&found), text(&expected)))
    })
}

/// The weight of each step, in their order.
fn weigh(scope: &Scope<'_>, moments: &[Moment], steps: &Steps, is_in_window: impl Fn(usize) -> bool) -> Vec<u8> {
    let mut seen = BTreeSet::new();
    let mut has_suspect = false;
    let mut weights = Vec::from_iter(steps.iter().rev().map(|(at, step)| {
        let (moment, is_in_window) = (&moments[*at], is_in_window(*at));

        // Steps repeat each other if one line of the engine reports them for the same place and the same reason.
        let region =
            moment.event().and_then(|event| region_of_event(scope.model, event)).filter(|_| !scope.regions.is_empty());
        let is_own = moment.event().is_some_and(|event| scope.is_own(event));
        let is_by_node = moment.site.is_none() || matches!(scope.item.part, Part::Entry(_));
        let site = moment.site.map(|site| (site.file(), site.line()));
        let is_latest =
            seen.insert((site, region, is_own, is_by_node.then_some(moment.node), step.concern as u8, is_in_window));

        match step.role {
            Role::LastGood | Role::FirstBad => u8::MAX,
            Role::Suspect if !std::mem::replace(&mut has_suspect, true) => DECISIVE,
            _ => step.concern as u8 + IN_WINDOW * u8::from(is_in_window) + LATEST * u8::from(is_latest),
        }
    }));
    weights.reverse();
    weights
}

fn line(scope: &Scope<'_>, moment: &Moment, step: &Step, weight: u8) -> HistoryLine {
    let mut text = wording::moment_text(scope, moment, step.entry.as_ref());
    text.extend(step.remark.iter().map(|remark| format!("; {remark}")));
    HistoryLine {
        event: moment.event,
        at_us: moment.at.as_micros() as u64,
        node: moment.node.0,
        text,
        source: moment.site.map(wording::site_text),
        role: step.role,
        weight,
    }
}
