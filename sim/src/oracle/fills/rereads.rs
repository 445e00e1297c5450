//! Bounds the rows that a fill reads, in each round and in the windows of a live view.
//!
//! # Invariants
//!
//! * A leg reads no page again that every region of its view has stored.
//! * In a round, it goes back by at most `fill_window` pages in flight, the page after them, and `fill_silent_pages`.
//! * The leader of an index reads at most one stored chunk in a row, once it has applied an entry of its own term.
//! * Between two interruptions, a fill reads the rows that it has to store, and only a few pages more ([`effort`](super::effort)).
//!
//! Does not check: the reads of a deposed leader, or how many unstored pages a combined batch has.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::catalog::TableDef;
use engine::event::{Event, FillPage, PageReader};
use engine::meta::MetaState;
use engine::options::Options;
use engine::sql::stage_plan;
use engine::types::{FeederLeg, IndexId, LegId, NodeId, Position, RegionId, Sequence};

use super::effort::{Efforts, MayInterrupt};
use super::text::fill_name;
use super::{Context, FillOracle, NAME};
use crate::facts::Model;
use crate::facts::rows::Frontier;
use crate::oracle::bounds::Bounds;
use crate::oracle::checks::Checks;
use crate::oracle::{Oracle, REREADS, Violation, excuse, fail};
use crate::outcome::account::Skip;
use crate::outcome::overrun::Overrun;
use crate::text::counted;

const WASTED: &str = "a fill reads more rows again than a resume needs";

/// An aggregate combines pages of so many rows.
const COMBINED_PAGE_ROWS: u64 = 32_768;

#[derive(Default)]
pub(crate) struct Rereads {
    windows: BTreeMap<(LegId, RegionId), Window>,
    /// The rows of an index's last chunk, if that was stored already.
    stale_chunks: BTreeMap<(IndexId, RegionId, u64), u64>,
    /// The last entry that each node has applied, as its term and its index.
    applied: BTreeMap<(RegionId, NodeId), (u64, u64)>,
    /// The most pages that may be read and not stored, under the options of any node so far.
    pages_ahead: u64,
    combine_entries: Option<u64>,
    efforts: Efforts,
    pub bounds: Bounds,
    pub checks: Checks,
}

/// The pages that all attempts have read of a leg's latest window, in the order of their keys.
#[derive(Default)]
struct Window {
    range: (Option<Sequence>, Sequence),
    /// Each with its end and its rows.
    pages: Vec<(Place, u64)>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    Start,
    After(Position),
    End,
}

impl Oracle for Rereads {
    fn name(&self) -> &'static str {
        NAME
    }

    fn on_event(&mut self, &Context { node, model, .. }: &Context<'_>, event: &Event) -> Result<(), Violation> {
        if let Some(entry) = model.log.new_entry(event) {
            self.efforts.follow(entry);
        }
        if let Event::Applied { region, log_id, .. } = event {
            self.applied.insert((*region, node), (log_id.term, log_id.index));
        }
        Ok(())
    }

    fn checks(&self, _: &MetaState, _: &Model) -> Checks {
        self.checks.clone()
    }
}

impl Rereads {
    /// A node starts with these options.
    pub(crate) fn allow(&mut self, options: &Options) {
        let ahead = options.fill_window.max(1).saturating_add(options.fill_silent_pages).saturating_add(1);
        self.pages_ahead = self.pages_ahead.max(ahead);
        self.combine_entries = Some(options.fill_combine_entries.min(self.combine_entries.unwrap_or(u64::MAX)));
    }

    pub(crate) fn check(
        &mut self,
        model: &Model,
        fills: &FillOracle,
        node: NodeId,
        page: &FillPage<'_>,
    ) -> Result<(), Violation> {
        match page.reader {
            PageReader::Leg { leg, epoch, since, upto, .. } => {
                if self.checks.excuses(REREADS, excuse::doomed_view(model, leg.view)) {
                    return Ok(());
                }
                let current = fills.leg_at((leg, page.region)).filter(|known| known.epoch == epoch);
                match current.zip(model.table(leg.view)) {
                    Some((known, view)) => {
                        let source = FeederLeg { leg: leg.leg, feeder: page.region };
                        let stored =
                            view.regions.iter().map(|region| Place::of(fills.frontier(model, region.id, source), upto));
                        let stored = stored.min().unwrap_or(Place::Start);
                        let (rows, bound) = self.follow_leg(view, leg, (since, upto), known.is_live, &stored, page);
                        self.conclude(rows, bound, page, || {
                            let round =
                                if known.is_live { "live".to_string() } else { format!("in round {}", known.round) };
                            format!("{} from {} on {node}, {round}", fill_name(model, leg), page.region)
                        })
                    }
                    None => self.skip(),
                }
            }
            PageReader::Index { index, term, .. } => {
                let newest = model.log.last_index(page.region);
                if self.applied.get(&(page.region, node)).copied() != Some(term).zip(newest) {
                    return self.skip();
                }
                let is_stored = model.region(page.region).is_some_and(|region| region.has_indexed(index, page.next));
                let earlier = self.stale_chunks.remove(&(index, page.region, term)).unwrap_or(0);
                if is_stored {
                    self.stale_chunks.insert((index, page.region, term), page.rows);
                }
                let rows = if is_stored { earlier + page.rows } else { 0 };
                self.conclude(rows, earlier.max(page.rows), page, || {
                    format!("the backfill of an index of {} on {node}", page.region)
                })
            }
            _ => Ok(()),
        }
    }

    /// Compares the rows that the page's fill has read with those that it has to store.
    pub(crate) fn check_effort(
        &mut self,
        at: Duration,
        model: &Model,
        fills: &FillOracle,
        page: &FillPage<'_>,
        may_interrupt: MayInterrupt<'_>,
    ) -> Result<(), Violation> {
        let combine_entries = self.combine_entries.unwrap_or(0);
        let combines = |view: &TableDef, rows| may_combine(view, rows, combine_entries);
        let Some(excess) = self.efforts.count(at, model, fills, page, &combines, may_interrupt) else { return Ok(()) };
        let overrun = Overrun::of_work("the number of rows that a fill reads", excess.read, excess.bound, page.rows);
        if self.bounds.tolerate(overrun) {
            self.checks.excused(REREADS, Skip::Slow);
            return Ok(());
        }
        self.checks.report(REREADS, fail(NAME, "a fill reads many more rows than it stores", excess.evidence))
    }

    /// Returns the rows that the page goes back by, and their bound.
    fn follow_leg(
        &mut self,
        view: &TableDef,
        leg: LegId,
        range: (Option<Sequence>, Sequence),
        is_live: bool,
        stored: &Place,
        page: &FillPage<'_>,
    ) -> (u64, u64) {
        let window = self.windows.entry((leg, page.region)).or_default();
        if window.range != range {
            *window = Window { range, pages: Vec::new() };
        }
        let start = page.after.cloned().map_or(Place::Start, Place::After);
        let again = window.pages.split_off(window.pages.partition_point(|(end, _)| *end <= start));
        window.pages.push((page.next.cloned().map_or(Place::End, Place::After), page.rows));

        let largest = again.iter().map(|(_, rows)| *rows).max().unwrap_or(0);
        let is_combined =
            again.len() as u64 > self.pages_ahead && may_combine(view, largest, self.combine_entries.unwrap_or(0));
        // The regions of a live view may get one window at different times.
        rows_and_bound(&again, stored, if is_live || is_combined { u64::MAX } else { self.pages_ahead })
    }

    fn conclude(
        &mut self,
        rows: u64,
        bound: u64,
        page: &FillPage<'_>,
        fill: impl FnOnce() -> String,
    ) -> Result<(), Violation> {
        if rows <= bound {
            return self.checks.report(REREADS, Ok(()));
        }
        let overrun = Overrun::of_work("the number of rows that a fill reads again", rows, bound, page.rows);
        if self.bounds.tolerate(overrun) {
            self.checks.excused(REREADS, Skip::Slow);
            return Ok(());
        }
        let figures = format!("it reads {} again; the bound is {bound}", counted(rows, "row"));
        let rule = format!(
            "only pages that are not stored may be read again, and at most {} of them (fill_window + fill_silent_pages + 1)",
            self.pages_ahead
        );
        self.checks.report(REREADS, fail(NAME, WASTED, [fill(), figures, rule]))
    }

    fn skip(&mut self) -> Result<(), Violation> {
        self.checks.excused(REREADS, Skip::OtherFaults);
        Ok(())
    }
}

impl Place {
    /// How much a region at `frontier` has of the window that ends at `upto`.
    fn of(frontier: Frontier, upto: Sequence) -> Place {
        match frontier.within {
            _ if frontier.since >= Some(upto) => Place::End,
            Some((end, position)) if end == upto => Place::After(position),
            _ => Place::Start,
        }
    }
}

/// The rows of the pages that are read `again`, and those of the last `pages_max` among them that are not `stored`.
fn rows_and_bound(again: &[(Place, u64)], stored: &Place, pages_max: u64) -> (u64, u64) {
    let needed = again.iter().rev().take(pages_max as usize).filter(|(end, _)| end > stored);
    (again.iter().map(|(_, rows)| rows).sum(), needed.map(|(_, rows)| rows).sum())
}

/// Whether a page of so many rows may share its batch. A row adds at most its group, and a value for each aggregate.
fn may_combine(view: &TableDef, rows: u64, combine_entries: u64) -> bool {
    let Some(aggregate) = view.view.as_ref().and_then(|def| stage_plan(def).ok()?.plan.aggregate) else { return false };
    rows >= COMBINED_PAGE_ROWS || rows * (1 + aggregate.calls.len() as u64) >= combine_entries
}

#[cfg(test)]
mod tests {
    use engine::types::Key;

    use super::*;

    #[test]
    fn only_the_last_unstored_pages_may_be_read_again() {
        let after = |key: u8| Place::After(Position { key: Key(vec![key].into()), sequence: Sequence(0) });
        let again = [(after(1), 10), (after(2), 10), (Place::End, 3)];
        assert_eq!(rows_and_bound(&again, &after(0), 3), (23, 23));
        assert_eq!(rows_and_bound(&again, &after(0), 2), (23, 13));
        assert_eq!(rows_and_bound(&again, &after(1), 3), (23, 13));
        assert_eq!(rows_and_bound(&again, &Place::End, 3), (23, 0));
    }
}
