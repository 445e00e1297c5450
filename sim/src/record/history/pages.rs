//! The rows that a page of a fill covers, and the pages that contradict the model.

use std::collections::BTreeMap;

use engine::event::PageReader;
use engine::protocol::region::Absorb;
use engine::types::{Key, LegId, Position, RegionId, Sequence};

use super::tape::Page;
use crate::facts::Model;
use crate::facts::rows::{Frontier, is_before, is_shown};
use crate::oracle::evidence::{place_text, schema_of};
use crate::text::counted;

impl Page {
    /// The leg and the ends of its window. None for a page of an index.
    pub(super) fn window(&self) -> Option<(LegId, Option<Sequence>, Sequence)> {
        if let PageReader::Leg { leg, since, upto, .. } = self.reader { Some((leg, since, upto)) } else { None }
    }

    /// Whether this version of a key lies between the page's ends.
    pub(super) fn covers(&self, key: &Key, sequence: Sequence) -> bool {
        self.after.as_ref().is_none_or(|after| !is_before(key, sequence, after))
            && self.next.as_ref().is_none_or(|next| is_before(key, sequence, next))
    }

    /// Whether the page is of the batch's leg and window.
    pub(super) fn is_in_window_of(&self, batch: &Absorb) -> bool {
        self.region == batch.source.feeder
            && self.window().is_some_and(|(leg, _, upto)| leg.leg == batch.source.leg && Some(upto) == batch.to.upto())
    }

    /// Whether it also has keys in common with the batch.
    pub(super) fn overlaps(&self, batch: &Absorb) -> bool {
        let from = batch.from.within.as_ref().filter(|(upto, _)| Some(*upto) == batch.to.upto());
        let is_before = |start: Option<&Position>, end: Option<&Position>| start.zip(end).is_none_or(|(a, b)| a < b);
        self.is_in_window_of(batch)
            && is_before(from.map(|(_, place)| place), self.next.as_ref())
            && is_before(self.after.as_ref(), batch.to.within.as_ref().map(|(_, place)| place))
    }

    /// The number of changes that the model has between two places of the page's window. None is its start or its end.
    fn changes(&self, model: &Model, after: Option<&Position>, next: Option<&Position>) -> Option<u64> {
        let ((_, since, upto), rows) = self.window().zip(model.region(self.region))?;
        let at = |place: Option<&Position>| Frontier { since, within: place.map(|place| (upto, place.clone())) };
        let to = if next.is_some() { at(next) } else { Frontier { since: Some(upto), within: None } };
        let schema = rows.newest()?;
        Some(rows.slice(&at(after), &to).iter().filter(|change| is_shown(schema, &change.row)).count() as u64)
    }
}

/// How far the pages of each window have come. None: one has reached the window's end.
#[derive(Default)]
pub(super) struct Reach(BTreeMap<(RegionId, LegId, Option<Sequence>, Sequence), Option<Position>>);

impl Reach {
    /// Takes the next page. Says what is wrong if it leaves out rows before it, or has too few in the first round.
    pub(super) fn follow(&mut self, page: &Page, model: &Model) -> Option<String> {
        let (leg, since, upto) =
            page.window().filter(|(leg, ..)| !model.lacks_history && !model.is_doomed(leg.view))?;
        let furthest =
            self.0.entry((page.region, leg, since, upto)).or_insert_with(|| page.after.clone().or(page.next.clone()));
        let reached = furthest.clone();
        *furthest = reached.clone().zip(page.next.clone()).map(|(reached, next)| reached.max(next));

        if let Some((reached, after)) =
            reached.as_ref().zip(page.after.as_ref()).filter(|(reached, after)| reached < after)
            && let Some(skipped @ 1..) = page.changes(model, Some(reached), Some(after))
        {
            let end = place_text(schema_of(model, page.region), reached);
            return Some(format!("no page has the {} between {end} and its start", counted(skipped, "row")));
        }
        if since.is_some() {
            return None;
        }
        let due = page.changes(model, page.after.as_ref(), page.next.as_ref())?;
        (page.rows < due).then(|| format!("the model has {} there", counted(due, "row")))
    }
}
