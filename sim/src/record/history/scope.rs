//! Decides how much each moment of a run concerns an item.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::{Discriminant, discriminant};

use engine::event::Event;
use engine::protocol::region::Absorb;
use engine::region::command::Command;
use engine::types::{Key, LogId, RegionId, ReplicaId, Sequence, TableId};

use super::tape::{Moment, Page, What, entry_of};
use crate::facts::Model;
use crate::facts::log::Entry;
use crate::outcome::item::{FeederRow, Item, Part};
use crate::record::logbook::{Focus, region_of_event};

/// How much a moment concerns the item. The number is its share of a line's weight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Concern {
    Routine = 0,
    /// Work in the item's place.
    Work = 20,
    /// A change of leader, a crash, or a replica that loads or loses state.
    Turn = 40,
    /// It reads or writes the item itself.
    Item = 70,
}

/// The places and keys that an item depends on.
pub(super) struct Scope<'a> {
    pub model: &'a Model,
    pub item: &'a Item,
    /// The item's region, or all that the evidence names.
    pub regions: BTreeSet<RegionId>,
    /// The regions that fill it.
    feeders: BTreeSet<RegionId>,
    /// The views whose pages count. Empty: those of all views do.
    views: BTreeSet<TableId>,
    /// Whether pages and batches can have made the item wrong.
    is_filled: bool,
    /// The batch of the entry that failed its check.
    batch: Option<&'a Absorb>,
    /// The feeder's row that explains a wrong group.
    pub feeder_row: Option<&'a FeederRow>,
}

/// What [`Scope::concern`] remembers of earlier moments.
#[derive(Default)]
pub(super) struct Progress {
    sequences: BTreeMap<ReplicaId, Sequence>,
    applied: BTreeMap<RegionId, LogId>,
    /// The kinds of event with which each replica has reached the item's entry.
    reached: Vec<(ReplicaId, Discriminant<Event>)>,
}

impl<'a> Scope<'a> {
    pub(super) fn new(model: &'a Model, item: &'a Item, focus: &Focus, moments: &[Moment]) -> Scope<'a> {
        let regions = match item.region {
            None if item.part == Part::Whole => focus.regions.clone(),
            region => BTreeSet::from_iter(region),
        };
        let is_filled = match item.part {
            Part::Group(_) | Part::Step(_) | Part::IndexEntry { .. } => true,
            Part::Whole => item.replica.is_none() && !focus.views.is_empty(),
            _ => false,
        };
        let entry = item.region.zip(step_of(item));
        let entry = entry.and_then(|(region, id)| model.log.entries(region).rfind(|entry| entry.id == id));
        let batch = entry.and_then(|entry| Some(entry.batch()?.0));

        // A batch or a fence names its feeder. Otherwise all feeders of the views count.
        let own = Vec::from_iter(regions.iter().filter_map(|region| model.table(region.table())));
        let legs = own.iter().flat_map(|table| &table.view).flat_map(|view| &view.legs);
        let all = legs.filter_map(|leg| model.table(leg.feeder)).flat_map(|table| &table.regions);
        let feeders = match entry.and_then(|entry| entry.command()) {
            Some(Command::Absorb(Absorb { source, .. }) | Command::Fence { source, .. }) => [source.feeder].into(),
            _ => all.filter(|_| is_filled).map(|region| region.id).collect(),
        };
        let views = own.iter().filter(|table| table.view.is_some()).map(|table| table.id);
        let views = views.chain(focus.views.iter().map(|(view, _)| *view)).collect();
        let mut scope = Scope { model, item, regions, feeders, views, is_filled, batch, feeder_row: None };

        // Of several rows that explain a group, one that no page contained is the likeliest.
        if let Part::Group(group) = &item.part {
            let is_unread = |row: &&FeederRow| scope.last_page_with(row, moments).is_none();
            scope.feeder_row = group.rows.iter().find(is_unread).or(group.rows.first());
        }
        scope
    }

    /// The last page that the view's region should have got the row from.
    pub(super) fn last_page_with<'m>(&self, row: &FeederRow, moments: &'m [Moment]) -> Option<&'m Moment> {
        moments.iter().rfind(|moment| moment.page().is_some_and(|page| self.has_row(page, row)))
    }

    fn has_row(&self, page: &Page, row: &FeederRow) -> bool {
        page.region == row.region
            && page.window().is_some_and(|(leg, _, upto)| self.views.contains(&leg.view) && row.sequence <= upto)
            && self.batch.is_none_or(|batch| page.is_in_window_of(batch))
            && page.covers(&row.key, row.sequence)
    }

    /// The key, or the prefix of the keys, that is watched in `region`.
    fn key_in(&self, region: RegionId) -> Option<&'a Key> {
        match &self.item.part {
            _ if self.item.region != Some(region) => {
                self.feeder_row.filter(|row| row.region == region).map(|row| &row.key)
            }
            Part::Row { key, .. } | Part::IndexEntry { key, .. } => Some(key),
            Part::Group(group) => Some(&group.key),
            _ => None,
        }
    }

    /// The first watched key that the entry writes.
    pub(super) fn written_by(&self, entry: &Entry) -> Option<&'a Key> {
        let (watched, rows) = self.key_in(entry.region).zip(self.model.region(entry.region))?;
        rows.written(entry.before, entry.sequence).find(|key| key.0.starts_with(&watched.0))
    }

    /// Whether the event is of the item's replica, or the item has none.
    pub(super) fn is_own(&self, event: &Event) -> bool {
        let replica = if let Event::SnapshotSending { to, .. } = event { Some(*to) } else { event.replica() };
        self.item.replica.is_none() || replica == self.item.replica
    }

    /// None: the moment is no part of the history. An applied entry comes back decoded. Call it for each moment in order.
    pub(super) fn concern(&self, moment: &Moment, progress: &mut Progress) -> Option<(Concern, Option<Entry>)> {
        let concern = match &moment.what {
            What::Event(event @ Event::Applied { .. }) => return self.of_entry(moment, event, progress),
            What::Event(event) => self.of_event(moment, event, progress)?,
            What::Page(page) => self.of_page(page)?,
            What::Crash { .. } if self.item.node == Some(moment.node) => Concern::Turn,
            What::Crash { .. } => {
                let mut regions = self.regions.iter().chain(&self.feeders);
                let is_host = regions.any(|region| self.model.replicas.has_hosted(region.table(), moment.node));
                is_host.then_some(if self.item.node.is_none() { Concern::Turn } else { Concern::Routine })?
            }
        };
        Some((concern, None))
    }

    /// An item without a region is about all regions of its node.
    fn is_item_region(&self, region: RegionId, moment: &Moment) -> bool {
        self.regions.contains(&region) || self.regions.is_empty() && self.item.node == Some(moment.node)
    }

    fn follows(&self, view: TableId) -> bool {
        self.is_filled && (self.views.is_empty() || self.views.contains(&view))
    }

    fn of_page(&self, page: &Page) -> Option<Concern> {
        let is_item = match (&self.item.part, page.window()) {
            _ if !self.regions.contains(&page.region) && !self.feeders.contains(&page.region) => return None,
            (Part::IndexEntry { key, .. }, None) => page.covers(key, Sequence(0)),
            (Part::Step(None), None) => false,
            (Part::IndexEntry { .. }, Some(_)) | (_, None) => return None,
            (_, Some((leg, ..))) if !self.follows(leg.view) => return None,
            _ => self.batch.is_some_and(|batch| page.overlaps(batch)),
        };
        Some(if is_item { Concern::Item } else { Concern::Work })
    }

    fn of_entry(&self, moment: &Moment, event: &Event, progress: &mut Progress) -> Option<(Concern, Option<Entry>)> {
        let &Event::Applied { region, replica, log_id, sequence, .. } = event else { return None };
        let before = progress.sequences.insert(replica, sequence).unwrap_or_default();
        let last = progress.applied.get(&region).copied();
        let is_first = last < Some(log_id);
        if is_first {
            progress.applied.insert(region, log_id);
        }

        // An entry of a later term at an applied index shows that the region has lost entries.
        let replaces = is_first && last.is_some_and(|last| log_id.index <= last.index);

        // The item's replica shows its own entries. Without one, each entry is shown once.
        let is_here = self.is_item_region(region, moment);
        let is_named = matches!(self.item.part, Part::Entry(id) if is_here && id.index == log_id.index);
        let is_shown = if self.item.node.is_some() && is_here { self.item.node == Some(moment.node) } else { is_first };
        if !(is_named || is_shown && (is_here || self.is_filled)) {
            return None;
        }

        let entry = Entry::of(moment.at, event, before)?;
        let concern = match entry.command() {
            _ if is_named && !self.is_own(event) => Concern::Turn,
            _ if is_named || replaces || self.written_by(&entry).is_some() => Concern::Item,
            Some(Command::Backfill(chunk)) if is_here => match &self.item.part {
                Part::IndexEntry { key, .. }
                    if chunk.from.as_ref() < Some(key) && chunk.to.as_ref().is_none_or(|to| key <= to) =>
                {
                    Concern::Item
                }
                _ => Concern::Work,
            },
            Some(Command::Absorb(Absorb { source, .. }) | Command::Fence { source, .. }) => {
                let is_fed = is_here && (self.feeders.is_empty() || self.feeders.contains(&source.feeder));
                let is_sent = self.regions.contains(&source.feeder) && self.follows(region.table());
                if is_fed || is_sent { Concern::Work } else { is_here.then_some(Concern::Routine)? }
            }
            Some(Command::Leg { leg, .. }) if self.feeders.contains(&region) && self.follows(leg.view) => Concern::Work,
            Some(_) => is_here.then_some(Concern::Work)?,
            None => is_here.then_some(Concern::Routine)?,
        };
        Some((concern, Some(entry)))
    }

    fn of_event(&self, moment: &Moment, event: &Event, progress: &mut Progress) -> Option<Concern> {
        let is_about_log = matches!(self.item.part, Part::Entry(_) | Part::Disk | Part::Whole) && !self.is_filled;
        match *event {
            Event::ReplicaOpened { replica, flushed_sequence, .. } => {
                _ = progress.sequences.insert(replica, flushed_sequence)
            }
            Event::SnapshotInstalled { region, replica, last } | Event::ReplicaMended { region, replica, last, .. } => {
                let entry = self.model.log.entries(region).rfind(|entry| entry.id == last);
                progress.sequences.extend(entry.map(|entry| (replica, entry.sequence)));
            }
            Event::BatchSent { region: feeder, destination, .. } => return self.of_sending(feeder, destination),
            Event::BatchResent { source, destination, .. } | Event::BatchRepeated { source, region: destination } => {
                return self.of_sending(source.feeder, destination);
            }
            _ => {}
        }

        // An event without a region is about its whole node.
        let Some(region) = region_of_event(self.model, event) else {
            return match event {
                _ if self.item.node != Some(moment.node) => None,
                Event::NodeStarted { .. } | Event::NodeStopped { .. } | Event::NodeRejoined { .. } => {
                    Some(Concern::Work)
                }
                Event::LogOpened { .. } => Some(if is_about_log { Concern::Turn } else { Concern::Routine }),
                Event::SegmentCreated { .. } | Event::SegmentsTrimmed { .. } | Event::SegmentRemoved { .. } => {
                    is_about_log.then_some(if self.item.replica.is_none() { Concern::Turn } else { Concern::Work })
                }
                _ => None,
            };
        };
        let is_here = self.is_item_region(region, moment);
        if !is_here && !self.feeders.contains(&region) {
            return None;
        }
        if is_here && self.reaches_entry(event, progress) {
            return Some(if self.is_own(event) { Concern::Item } else { Concern::Turn });
        }

        let is_own = self.is_own(event);
        let stores_item = is_here && is_own && (self.item.replica.is_some() || !self.is_filled);
        match event {
            Event::BecameLeader { .. } | Event::RegionRecovered { .. } => Some(Concern::Turn),
            Event::ReplicaOpened { flushed: None, .. } | Event::ReplicaCreated { .. } => {
                stores_item.then_some(Concern::Routine)
            }
            Event::ReplicaOpened { .. }
            | Event::ReplicaReopening { .. }
            | Event::ReplicaMended { .. }
            | Event::ReplicaLost { .. }
            | Event::ReplicaDropping { .. }
            | Event::SnapshotSending { .. }
            | Event::SnapshotInstalled { .. }
            | Event::FileDamaged { .. }
            | Event::FlushFailed { .. }
            | Event::CompactionFailed { .. }
            | Event::Truncated { .. }
            | Event::EntriesCopied { .. }
            | Event::LogRestored { .. }
            | Event::LogReverted { .. }
            | Event::LogForgotten { .. } => Some(if stores_item { Concern::Turn } else { Concern::Work }),
            Event::FlushFinished { .. } | Event::CompactionFinished { .. } => {
                Some(if stores_item { Concern::Work } else { Concern::Routine })
            }
            Event::Appended { .. }
            | Event::Durable { .. }
            | Event::Committed { .. }
            | Event::Purged { .. }
            | Event::VoteSaved { .. }
            | Event::MembershipEffective { .. } => (stores_item && is_about_log).then_some(Concern::Routine),
            // The events of flushes, compactions and entries say more.
            Event::VersionSwapped { .. } => None,
            Event::FlushStarted { .. }
            | Event::CompactionStarted { .. }
            | Event::FilesSurveyed { .. }
            | Event::ManifestEdited { .. }
            | Event::ManifestCheckpointed { .. } => stores_item.then_some(Concern::Routine),
            _ => (is_here && is_own).then_some(if self.is_filled { Concern::Work } else { Concern::Routine }),
        }
    }

    fn of_sending(&self, feeder: RegionId, destination: RegionId) -> Option<Concern> {
        let is_fed = self.regions.contains(&destination) && self.feeders.contains(&feeder);
        (is_fed || self.regions.contains(&feeder) && self.follows(destination.table())).then_some(Concern::Work)
    }

    /// Whether this is the first event of its kind in which its replica reaches the item's entry.
    fn reaches_entry(&self, event: &Event, progress: &mut Progress) -> bool {
        let (Part::Entry(id), Some(entry), Some(replica)) = (&self.item.part, entry_of(event), event.replica()) else {
            return false;
        };
        let kind = (replica, discriminant(event));
        let is_first = entry.index >= id.index && !progress.reached.contains(&kind);
        progress.reached.extend(is_first.then_some(kind));
        is_first
    }
}

/// The entry of the item's region whose effect failed a check.
pub(super) fn step_of(item: &Item) -> Option<LogId> {
    match &item.part {
        Part::Group(group) => Some(group.bad),
        Part::Step(entry) => *entry,
        _ => None,
    }
}
