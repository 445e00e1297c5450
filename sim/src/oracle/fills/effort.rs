//! Compares the rows that a fill reads with the rows that the model has for it to store. Pure.
//!
//! The count of a window begins again only when something may have interrupted its reader: a new leader, a fault, a
//! pause or a new rate limit. So a fill that drops what it reads fails, and so does one that gives up without cause.
//!
//! A fill may read [`SPARE_PAGES`] more than it has to store, and one more page for each region of its view. A view
//! that combines pages may read its rows twice.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::catalog::TableDef;
use engine::event::{FillPage, PageReader};
use engine::protocol::region::ViewChange;
use engine::region::command::Command;
use engine::types::{IndexId, LegId, RegionId, Sequence};

use super::FillOracle;
use super::text::fill_name;
use crate::facts::Model;
use crate::facts::fills::EPOCH_ATTEMPTS;
use crate::facts::log::Entry;
use crate::facts::rows::{Frontier, RegionModel};
use crate::oracle::excuse;
use crate::text::counted;

/// A page that does not fit in a frame is halved and read again, which costs two pages. One more may be read in vain
/// for lack of memory.
const SPARE_PAGES: u64 = 3;

/// Whether something may have interrupted a leg, or else the backfill of an index, since a time.
pub(crate) type MayInterrupt<'a> = &'a dyn Fn(Option<LegId>, Duration) -> bool;

#[derive(Default)]
pub(super) struct Efforts(BTreeMap<(RegionId, Reader), Effort>);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reader {
    Leg(LegId),
    Index(IndexId),
}

/// The reads of one window by one leader.
struct Effort {
    window: (u64, Option<Sequence>, Sequence),
    /// The time of the last page, and the epoch that read it.
    last: (Duration, u64),
    read: u64,
    largest_page: u64,
    /// The changes in the window. None: they were not counted yet.
    rows: Option<u64>,
}

pub(super) struct Excess {
    pub read: u64,
    pub bound: u64,
    pub evidence: [String; 2],
}

impl Efforts {
    /// A pause or a rate limit stops the readers in the middle of their windows.
    pub(super) fn follow(&mut self, entry: &Entry) {
        if let Some(Command::View { change: ViewChange::Control { .. }, .. } | Command::Alter { .. }) = entry.command()
        {
            self.0.retain(|(region, _), _| *region != entry.region);
        }
    }

    /// Counts a page. `combines` says whether a view may put pages of so many rows into one batch.
    pub(super) fn count(
        &mut self,
        at: Duration,
        model: &Model,
        fills: &FillOracle,
        page: &FillPage<'_>,
        combines: &dyn Fn(&TableDef, u64) -> bool,
        may_interrupt: MayInterrupt<'_>,
    ) -> Option<Excess> {
        let feeder = model.region(page.region)?;
        let (read, rows, bound, name) = match page.reader {
            PageReader::Leg { leg, epoch, since, upto, .. } => {
                let known = fills.leg_at((leg, page.region)).filter(|known| known.epoch == epoch)?;
                let view = model.table(leg.view).filter(|view| excuse::doomed_view(model, view.id).is_none())?;
                let is_interrupted =
                    |(last, before): (Duration, u64)| before != epoch && may_interrupt(Some(leg), last);
                let window = (epoch >> EPOCH_ATTEMPTS, since, upto);
                let effort = self.add((page.region, Reader::Leg(leg)), window, (at, epoch), page.rows, &is_interrupted);
                let rows = *effort.rows.get_or_insert_with(|| changes_between(feeder, since, upto));

                // The regions of a live view may get one window at different times. In a round, a page is cut short
                // where a region resumes. A combined batch that is too large is read again page by page.
                let regions = view.regions.len() as u64;
                let spare = (SPARE_PAGES + regions) * effort.largest_page.min(rows);
                let mut bound = if known.is_live { regions * (rows + spare) } else { rows + spare };
                if effort.read > bound && combines(view, effort.largest_page) {
                    bound *= 2;
                }
                (effort.read, rows, bound, Some(leg))
            }
            PageReader::Index { index, term, .. } => {
                let is_interrupted = |(last, _): (Duration, u64)| may_interrupt(None, last);
                let window = (term, None, Sequence(0));
                let effort = self.add((page.region, Reader::Index(index)), window, (at, 0), page.rows, &is_interrupted);
                let rows = feeder.size() as u64;
                (effort.read, rows, rows + SPARE_PAGES * effort.largest_page.min(rows), None)
            }
            _ => return None,
        };
        (read > bound).then(|| {
            let fill = name.map_or("the backfill of an index".to_string(), |leg| fill_name(model, leg));
            let figures =
                format!("it has read {}, and has to store {rows}; the bound is {bound}", counted(read, "row"));
            Excess { read, bound, evidence: [format!("{fill} from {}", page.region), figures] }
        })
    }

    fn add(
        &mut self,
        reader: (RegionId, Reader),
        window: (u64, Option<Sequence>, Sequence),
        last: (Duration, u64),
        rows: u64,
        is_interrupted: &dyn Fn((Duration, u64)) -> bool,
    ) -> &mut Effort {
        let new = || Effort { window, last, read: 0, largest_page: 0, rows: None };
        let effort = self.0.entry(reader).or_insert_with(new);
        if effort.window != window {
            *effort = new();
        } else if effort.read > 0 && is_interrupted(effort.last) {
            effort.read = 0;
        }
        (effort.last, effort.read, effort.largest_page) = (last, effort.read + rows, effort.largest_page.max(rows));
        effort
    }
}

/// The rows of a first round, or else the old and the new rows of a window.
fn changes_between(feeder: &RegionModel, since: Option<Sequence>, upto: Sequence) -> u64 {
    let mut rows = 0;
    if since.is_none() {
        feeder.each_visible(upto, &mut |_, _| rows += 1);
        return rows;
    }
    let at = |since| Frontier { since, within: None };
    feeder.slice(&at(since), &at(Some(upto))).len() as u64
}
