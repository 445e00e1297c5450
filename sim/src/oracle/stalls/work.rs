//! The work that the cluster owes, and the entries and events that are its steps. Pure.
//!
//! | Work | Is owed while |
//! |---|---|
//! | A fill, and a view's backlog | The view or index is not ready. |
//! | The copy of a split | The split is not committed. |
//! | A ready view, a source or a sink | It is behind its feeder or its topic. |
//! | A statement | Its client waits. |

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::catalog::TableDef;
use engine::event::{Event, PageReader};
use engine::meta::MetaState;
use engine::meta::view::ViewState;
use engine::protocol::region::{Taken, ViewChange};
use engine::region::command::{Command, decode_outcome};
use engine::region::fill::progress::LegStep;
use engine::types::{IndexId, LegId, RegionId, Sequence, TableId};

use super::upkeep::Upkeep;
use crate::facts::log::Entry;
use crate::facts::rows::RegionModel;
use crate::facts::rows::unique::Check;
use crate::facts::{Input, Model};
use crate::oracle::fills::legs_of;
use crate::oracle::sinks::Sinks;
use crate::oracle::{FillOracle, SourceOracle, ViewOracle, copy_of};

/// Work that others wait for comes first, so that a failure names the cause of a stall.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Work {
    Upkeep(Upkeep),
    /// In a region of a view.
    Backlog(RegionId),
    /// The rounds of a leg, in a region of its feeder.
    Round(LegId, RegionId),
    /// The backfill of a region's indexes. One task fills them in turn.
    Indexes(RegionId),
    /// Meta's steps before and after the rounds of a view, or the backfill of an index.
    Ready(TableId, Option<IndexId>),
    /// Meta's steps before and after the rounds of a copy.
    Split(TableId),
    /// A live leg that is behind a region of its feeder.
    Follow(LegId, RegionId),
    /// A partition with messages that a source has not stored.
    Source(TableId, u32),
    /// A sink with marked keys.
    Sink(TableId),
    /// A statement of a client, or a request of a probe.
    Statement(u64),
}

/// What the model and the other oracles know at one moment.
#[derive(Clone, Copy)]
pub(crate) struct Scene<'a> {
    pub now: Duration,
    pub model: &'a Model,
    pub meta: &'a MetaState,
    pub fills: &'a FillOracle,
    pub views: &'a ViewOracle,
    pub sources: &'a SourceOracle,
    pub sinks: &'a Sinks,
}

/// What only this check follows of the work.
#[derive(Default)]
pub(super) struct Tracker {
    /// The regions of views that have a backlog.
    backlogs: BTreeSet<RegionId>,
    /// The regions that meta has asked to become ready. They must settle their whole backlog from then on.
    asked: BTreeSet<RegionId>,
    /// The views of which a region or a leg has failed. The catalog learns that later.
    pub failed: BTreeSet<TableId>,
    /// The logged progress of each live leg, and the least stored offset of each partition.
    positions: BTreeMap<Work, u64>,
    /// The holds of cuts that no release has ended: the sequence and the time of each.
    pub holds: BTreeMap<RegionId, Vec<(Sequence, Duration)>>,
}

impl Work {
    /// Whether it is a part of the fill of a view, an index or a sibling.
    pub(crate) fn is_of_a_fill(self) -> bool {
        matches!(self, Work::Backlog(_) | Work::Round(..) | Work::Indexes(_) | Work::Ready(..) | Work::Split(_))
    }

    /// The view that a leg sends its batches to.
    pub(crate) fn destination(self) -> Option<TableId> {
        if let Work::Round(leg, _) | Work::Follow(leg, _) = self { Some(leg.view) } else { None }
    }
}

impl Tracker {
    /// All work that is owed now, except upkeep and statements.
    pub(crate) fn owed(&self, scene: Scene<'_>) -> Vec<Work> {
        let mut owed = Vec::new();
        for (table, view) in scene.meta.views() {
            let has_failed = matches!(view.state, ViewState::Failed(_)) || self.failed.contains(&table.id);
            if !has_failed && !scene.model.is_doomed(table.id) {
                self.add_work_of_view(scene, table, view.state == ViewState::Ready, &mut owed);
            }
        }
        for table in scene.meta.tables() {
            add_work_of_indexes(scene, table, &mut owed);
            add_work_of_split(scene, table, &mut owed);
            owed.extend(scene.sources.unread_partitions(table).map(|partition| Work::Source(table.id, partition)));
        }
        owed
    }

    fn add_work_of_view(&self, scene: Scene<'_>, view: &TableDef, is_ready: bool, owed: &mut Vec<Work>) {
        let mut is_filled = true;
        for (leg, feeder) in legs_of(scene.model, view) {
            match scene.fills.is_live(leg, feeder) {
                // Meta has yet to attach it.
                None => {}
                Some(false) => {
                    is_filled = false;
                    // A leg waits for the fill of its feeder, or for the leg of its parent.
                    if !scene.fills.is_filled(feeder) && !scene.fills.awaits_parent(scene.model, leg, feeder) {
                        owed.push(Work::Round(leg, feeder));
                    }
                }
                Some(true) if scene.fills.done(leg, feeder) < Some(scene.fills.sequence(feeder)) => {
                    owed.push(Work::Follow(leg, feeder))
                }
                Some(true) => {}
            }
        }
        for region in view.regions.iter().map(|def| def.id) {
            if self.backlogs.contains(&region) && self.asked.contains(&region) {
                is_filled = false;
                owed.push(Work::Backlog(region));
            }
        }
        if is_filled && !is_ready {
            owed.push(Work::Ready(view.id, None));
        }
        if is_ready && scene.sinks.keys_to_send(view.id) > Some(0) {
            owed.push(Work::Sink(view.id));
        }
    }

    /// Follows an input that the scene has received. Returns the work that it advances.
    pub(crate) fn follow(&mut self, scene: Scene<'_>, input: Input<'_>) -> Vec<Work> {
        match input {
            Input::FillPage(_, page) => match page.reader {
                PageReader::Leg { leg, .. } if scene.fills.is_live(leg, page.region) == Some(false) => {
                    vec![Work::Round(leg, page.region)]
                }
                _ => Vec::new(),
            },
            Input::Event(_, Event::SinkAcknowledged { region, .. }) => vec![Work::Sink(region.table())],
            Input::Event(_, Event::CutStep { region, step, .. }) => {
                let holds = self.holds.entry(*region).or_default();
                match step.as_str() {
                    "hold" => holds.push((scene.fills.sequence(*region), scene.now)),
                    "release" => _ = holds.pop(),
                    _ => {}
                }
                Vec::new()
            }
            Input::Event(_, event) => match scene.model.log.new_entry(event) {
                Some(entry) => self.follow_entry(scene, entry),
                None => Vec::from_iter(self.follow_event(scene, event)),
            },
            _ => Vec::new(),
        }
    }

    fn follow_event(&mut self, scene: Scene<'_>, event: &Event) -> Option<Work> {
        let is_news = |region: RegionId| scene.model.log.fresh(region).is_some();
        match *event {
            // A hold is in the memory of one leader.
            Event::BecameLeader { region, .. } => _ = self.holds.remove(&region),
            Event::ViewFailed { region, .. } => _ = self.failed.insert(region.table()),
            Event::BatchDeferred { region, chunks, .. } if is_news(region) && chunks > 0 => {
                self.backlogs.insert(region);
            }
            Event::BacklogSettled { region, chunks, .. } if is_news(region) => {
                if chunks == 0 {
                    self.backlogs.remove(&region);
                }
                return Some(Work::Backlog(region));
            }
            Event::IndexBackfilled { region, .. }
            | Event::UniqueChecked { region, .. }
            | Event::DuplicateFound { region, .. }
                if is_news(region) =>
            {
                return Some(Work::Indexes(region));
            }
            _ => {}
        }
        None
    }

    fn follow_entry(&mut self, scene: Scene<'_>, entry: &Entry) -> Vec<Work> {
        let region = entry.region;
        let is_accepted = || decode_outcome(&entry.outcome).is_ok();
        match entry.command() {
            Some(Command::Leg { leg, step: LegStep::Round { .. }, .. }) => vec![Work::Round(*leg, region)],
            Some(Command::Leg { leg, step: LegStep::Fail { .. }, .. }) => {
                self.failed.extend(Some(leg.view).filter(|view| *view != region.table()));
                Vec::new()
            }
            Some(Command::Split { .. }) => {
                let step = scene.model.region(region).and_then(|rows| rows.splits.steps.get(&entry.id.index));
                Vec::from_iter(step.map(|_| Work::Split(region.table())))
            }
            Some(Command::Absorb(_)) => Vec::from_iter(step_of_batch(scene, entry)),
            Some(Command::Advance { legs, .. }) => {
                let done = |leg: &LegId| Some((Work::Follow(*leg, region), scene.fills.done(*leg, region)?.0));
                self.moved(legs.keys().filter_map(done))
            }
            Some(Command::View { change: ViewChange::Attach { view, .. }, .. }) => vec![Work::Ready(view.id, None)],
            Some(Command::View { change: change @ (ViewChange::Begin | ViewChange::Ready), .. }) => {
                if matches!(change, ViewChange::Ready) {
                    self.asked.insert(region);
                }
                Vec::from_iter(is_accepted().then_some(Work::Ready(region.table(), None)))
            }
            Some(Command::Feed(_)) => {
                let offsets = scene.sources.offsets_stored(region.table());
                self.moved(offsets.into_iter().map(|(partition, sum)| (Work::Source(region.table(), partition), sum)))
            }
            _ => Vec::new(),
        }
    }

    /// Records the positions, and returns the work whose position has changed.
    fn moved(&mut self, positions: impl Iterator<Item = (Work, u64)>) -> Vec<Work> {
        let changed = positions.filter(|(work, position)| self.positions.insert(*work, *position) != Some(*position));
        changed.map(|(work, _)| work).collect()
    }
}

fn add_work_of_split(scene: Scene<'_>, table: &TableDef, owed: &mut Vec<Work>) {
    let Some(copy) = copy_of(scene.meta, table.id) else { return };
    let parents = table.regions.iter().map(|def| def.id);
    let open = Vec::from_iter(parents.filter(|parent| scene.fills.is_live(copy, *parent) == Some(false)));
    if open.is_empty() {
        owed.push(Work::Split(table.id));
    }
    owed.extend(open.into_iter().map(|parent| Work::Round(copy, parent)));
}

fn add_work_of_indexes(scene: Scene<'_>, table: &TableDef, owed: &mut Vec<Work>) {
    for (index, _) in table.indexes.iter().filter(|(_, state)| !state.is_ready) {
        let is_open = |region: &RegionId| {
            scene.model.region(*region).is_some_and(|rows| {
                let has_index = rows.newest().is_some_and(|schema| schema.indexes().iter().any(|one| one.id == *index));
                has_index && !rows.has_ended_fill(*index)
            })
        };
        let open = Vec::from_iter(table.regions.iter().map(|def| def.id).filter(is_open));
        let has_failed = |rows: &RegionModel| rows.check_of(*index) == Some(Check::Failed);
        if open.is_empty() || table.regions.iter().filter_map(|def| scene.model.region(def.id)).any(has_failed) {
            owed.push(Work::Ready(table.id, Some(*index)));
        }
        owed.extend(open.into_iter().map(Work::Indexes));
    }
}

/// A live leg must also log its progress, which FLUSH waits for. So only the first window after that is a step.
fn step_of_batch(scene: Scene<'_>, entry: &Entry) -> Option<Work> {
    let (batch, answer) = entry.batch()?;
    if !matches!(answer, Taken::At(position, _) if position == batch.to) {
        return None;
    }
    let (leg, feeder) = (LegId { view: entry.region.table(), leg: batch.source.leg }, batch.source.feeder);
    match scene.fills.is_live(leg, feeder)? {
        false => Some(Work::Round(leg, feeder)),
        true => (batch.from.done <= scene.fills.done(leg, feeder)).then_some(Work::Follow(leg, feeder)),
    }
}
