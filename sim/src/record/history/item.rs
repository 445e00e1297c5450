//! Finds the item of a violation that names none, and the place of an item that lacks a part of it.

use engine::types::RegionId;

use super::tape::entry_of;
use crate::facts::input::{Notice, Promise};
use crate::facts::{Input, Model};
use crate::oracle::{FillOracle, SOURCES, ViewOracle, sinks};
use crate::outcome::item::{Item, Part};
use crate::record::logbook::Focus;

/// The oracles whose findings are about single log entries. A panic, which has no oracle, may be too.
pub(crate) const ABOUT_LOG_ENTRIES: &[&str] = &["disk_images", "raft", "replicas"];

/// The oracles that check what an entry did, on the first replica that applies it.
const ABOUT_STEPS: &[&str] = &[FillOracle::NAME, ViewOracle::NAME, SOURCES, sinks::NAME];

/// What the input is about, for an oracle that has failed on it.
pub(crate) fn subject_of(input: Input<'_>, oracle: &str, model: &Model) -> Option<Item> {
    match input {
        Input::FillPage(_, page) => Some(Item::of_region(page.region, Part::Step(None))),
        Input::Notice(Notice::Promised(node, replica, Promise::Entry { entry, .. })) => {
            Some(Item::of_replica(node, replica, Part::Entry(entry)))
        }
        Input::Event(node, event) if ABOUT_LOG_ENTRIES.contains(&oracle) => {
            let replica = event.replica()?;
            let part = entry_of(event).map_or(Part::Whole, Part::Entry);
            Some(Item::of_replica(model.replicas.node_of(replica).unwrap_or(node), replica, part))
        }
        Input::Event(_, event) if ABOUT_STEPS.contains(&oracle) => {
            let region = event.region().filter(|region| *region != RegionId::META)?;
            Some(Item::of_region(region, Part::Step(Some(model.log.last(region)?.id))))
        }
        _ => None,
    }
}

/// The item with the replica, region and node that the evidence names. None if the failure has no place at all.
pub(crate) fn placed(item: Option<Item>, focus: &Focus, model: &Model) -> Option<Item> {
    let mut item = item.unwrap_or_default();
    let replicas = &model.replicas;
    if matches!(item.part, Part::Whole | Part::Disk) {
        let is_here = |replica: &_| item.node.is_none_or(|node| replicas.node_of(*replica) == Some(node));
        item.replica = item.replica.or(only(focus.replicas.iter().copied().filter(is_here)));
    }
    if let Some(replica) = item.replica {
        item.region = item.region.or(replicas.get(replica).region);
        item.node = item.node.or(replicas.node_of(replica));
    }

    let mut regions = focus.regions.iter().copied();
    match &item.part {
        Part::Row { key, .. } if item.region.is_none() => {
            let has_key = |region: &RegionId| model.region(*region).is_some_and(|rows| rows.history(key).count() > 0);
            item.region = regions.find(has_key);
            if item.region.is_none() {
                item.part = Part::Whole;
            }
        }
        Part::Whole if item.replica.is_none() => {
            item.region = only(regions);
            item.node = only(focus.nodes.iter().copied()).filter(|_| focus.regions.is_empty());
        }
        _ => {}
    }
    (item.region.is_some() || item.node.is_some() || !focus.regions.is_empty()).then_some(item)
}

fn only<T>(mut all: impl Iterator<Item = T>) -> Option<T> {
    all.next().filter(|_| all.next().is_none())
}
