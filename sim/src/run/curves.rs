//! The progress of each fill over time, for the timeline. Only a run whose events are recorded keeps it.
//!
//! A curve is read from the log entries of both sides, so it shows what is stored and not what a leader believes.
//! A row counts once every region of the view has stored its share up to that row, as in a rule with `progress`.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::event::Event;
use engine::protocol::region::{Absorb, Taken};
use engine::region::command::{Command, LegAnswer, decode_answer};
use engine::region::fill::progress::{Leg, LegStep};
use engine::region::index::Chunk;
use engine::types::{IndexId, Key, LegId, NodeId, RegionId, Sequence};

use crate::oracle::model::Model;
use crate::outcome::curve::{FillCurve, Resume};

/// The curves of all fills of a run.
#[derive(Debug, Default)]
pub struct Curves {
    views: BTreeMap<(LegId, RegionId), ViewFill>,
    indexes: BTreeMap<(RegionId, IndexId), IndexFill>,
    /// By source and destination: the batches that were sent and not stored. A sent batch does not name its leg.
    unstored: BTreeMap<(RegionId, RegionId), u64>,
}

#[derive(Debug)]
struct ViewFill {
    curve: FillCurve,
    epoch: u64,
    /// The sequence at which the current round ends.
    upto: Option<Sequence>,
    destinations: Vec<RegionId>,
    round: Round,
}

/// The stored batches of a round that is not on its curve yet.
///
/// A region gets no batch for a page without rows of its own. So only its later batches show which pages it lacked.
#[derive(Debug, Default)]
struct Round {
    /// The rows of the earlier rounds.
    before: u64,
    /// For each region of the view, the end of its last batch, in rows of this round.
    stored: BTreeMap<RegionId, u64>,
    /// By the end of each page: when its last batch was stored.
    pages: BTreeMap<u64, u64>,
    /// The rows that all regions have acknowledged to a sender.
    settled: u64,
}

#[derive(Debug)]
struct IndexFill {
    curve: FillCurve,
    term: u64,
    cursor: Option<Key>,
}

impl Curves {
    /// Follows the first application of a log entry. `leader` leads the entry's region.
    pub fn applied(&mut self, at: Duration, leader: NodeId, model: &Model, event: &Event) {
        let Event::Applied { region, command, outcome, .. } = event else { return };
        if *region == RegionId::META {
            return;
        }
        let at = at.as_micros() as u64;
        match Command::decode(command) {
            Ok(Command::Leg { leg: id, step, .. }) => {
                if let Ok(LegAnswer::Leg(leg)) = decode_answer(outcome) {
                    let resumed_by = (step == LegStep::Reign).then_some(leader);
                    self.leg_moved(at, model, (id, *region), &leg, resumed_by);
                }
            }
            Ok(Command::Absorb(batch)) => {
                if matches!(decode_answer(outcome), Ok(Taken::At(position, _)) if position == batch.to) {
                    self.batch_stored(at, *region, &batch);
                }
            }
            Ok(Command::Backfill(chunk)) => self.chunk_stored(at, leader, model, *region, chunk),
            _ => {}
        }
    }

    /// Notes a batch that a source region has sent.
    pub fn batch_sent(&mut self, source: RegionId, destination: RegionId) {
        *self.unstored.entry((source, destination)).or_default() += 1;
    }

    /// All curves: those of views, then those of indexes.
    pub fn all(&self) -> Vec<FillCurve> {
        let views = self.views.iter().map(|((_, source), fill)| {
            let mut waiting = fill.destinations.clone();
            waiting.retain(|region| self.unstored.get(&(*source, *region)).is_some_and(|batches| *batches > 0));
            let mut curve = fill.curve.clone();
            fill.round.draw(&mut curve, &waiting);
            curve
        });
        views.chain(self.indexes.values().map(|fill| fill.curve.clone())).collect()
    }

    fn leg_moved(&mut self, at: u64, model: &Model, id: (LegId, RegionId), leg: &Leg, resumed_by: Option<NodeId>) {
        if leg.round == 0 {
            return;
        }
        let fill = self.views.entry(id).or_insert_with(|| {
            let curve = FillCurve {
                name: leg.view.name.clone(),
                leg: id.0.leg,
                source: id.1.to_string(),
                destinations: leg.view.regions.iter().map(|region| region.id.to_string()).collect(),
                rows: model.region(id.1).zip(leg.upto).map_or(0, |(rows, upto)| rows.visible(upto).count() as u64),
                points: vec![(at, 0)],
                ..FillCurve::default()
            };
            let destinations = leg.view.regions.iter().map(|region| region.id).collect();
            ViewFill { curve, epoch: leg.epoch, upto: leg.upto, destinations, round: Round::default() }
        });
        if fill.curve.done_us.is_some() {
            return;
        }
        if leg.upto != fill.upto {
            fill.round.draw(&mut fill.curve, &[]);
            fill.round = Round { before: leg.rows, ..Round::default() };
            fill.upto = leg.upto;
            fill.curve.reach(at, leg.rows);
        }
        if let Some(node) = resumed_by.filter(|_| leg.epoch != fill.epoch) {
            fill.curve.resumes.push(Resume { at_us: at, node: node.0 });
        }
        fill.epoch = leg.epoch;
        fill.curve.done_us = leg.is_live.then_some(at);
    }

    fn batch_stored(&mut self, at: u64, destination: RegionId, batch: &Absorb) {
        let id = (LegId { view: destination.table(), leg: batch.source.leg }, batch.source.feeder);
        let Some(fill) = self.views.get_mut(&id).filter(|fill| fill.upto == batch.to.upto()) else { return };
        match fill.round.stored.get(&destination).copied() {
            // A request that is sent again gets the same answer as the one that was stored.
            Some(stored) if stored == batch.read => return,
            // A faulty engine has gone back, and so does the curve.
            Some(stored) if stored > batch.read => {
                fill.round.draw(&mut fill.curve, &fill.destinations);
                fill.round = Round { before: fill.round.before, ..Round::default() };
            }
            _ => {}
        }
        fill.round.store(at, destination, batch.read, batch.changes);
        fill.round.settled = fill.round.settled.max(batch.settled);
        let unstored = self.unstored.entry((batch.source.feeder, destination)).or_default();
        *unstored = unstored.saturating_sub(1);
    }

    fn chunk_stored(&mut self, at: u64, leader: NodeId, model: &Model, region: RegionId, chunk: Chunk) {
        let Some(rows) = model.region(region) else { return };
        let index = rows.newest().and_then(|schema| schema.indexes().iter().find(|index| index.id == chunk.index));
        let Some(index) = index else { return };
        let fill = self.indexes.entry((region, chunk.index)).or_insert_with(|| {
            let curve = FillCurve {
                name: index.name.clone(),
                is_index: true,
                source: region.to_string(),
                rows: rows.visible(rows.sequence()).count() as u64,
                points: vec![(at, 0)],
                ..FillCurve::default()
            };
            IndexFill { curve, term: chunk.term, cursor: None }
        });
        if fill.curve.done_us.is_some() || fill.cursor != chunk.from {
            return;
        }
        if std::mem::replace(&mut fill.term, chunk.term) != chunk.term {
            fill.curve.resumes.push(Resume { at_us: at, node: leader.0 });
        }
        fill.curve.reach(at, fill.curve.stored() + chunk.sequences.len() as u64);
        fill.curve.done_us = chunk.to.is_none().then_some(at);
        fill.cursor = chunk.to;
    }
}

impl Round {
    /// `destination` has stored a batch with so many `changes`, for the page that ends after `end` rows.
    fn store(&mut self, at: u64, destination: RegionId, end: u64, changes: u64) {
        self.stored.insert(destination, end);
        // No row waits for an empty batch.
        if changes > 0 || self.pages.range(end..).next().is_none() {
            self.pages.insert(end, at);
        }
    }

    /// Adds the complete pages to `curve`. The `waiting` regions may lack any page after their last batch.
    fn draw(&self, curve: &mut FillCurve, waiting: &[RegionId]) {
        let slowest = waiting.iter().map(|region| self.stored.get(region).copied().unwrap_or(0)).min();
        let complete = slowest.unwrap_or(u64::MAX).max(self.settled);
        let mut latest = 0;
        for (end, at) in self.pages.range(..=complete) {
            latest = u64::max(latest, *at);
            curve.reach(latest, self.before + end);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: RegionId = RegionId(1);
    const B: RegionId = RegionId(2);

    /// Each batch is (time, destination, end, changes).
    fn points(batches: &[(u64, RegionId, u64, u64)], waiting: &[RegionId]) -> Vec<(u64, u64)> {
        let mut round = Round::default();
        for &(at, destination, end, changes) in batches {
            round.store(at, destination, end, changes);
        }
        let mut curve = FillCurve::default();
        round.draw(&mut curve, waiting);
        curve.points
    }

    #[test]
    fn a_page_counts_when_the_slowest_region_has_stored_it() {
        let batches = [(1, A, 16, 1), (2, A, 32, 1), (3, A, 48, 1), (4, B, 16, 1), (9, B, 32, 1)];
        assert_eq!(points(&batches, &[]), [(4, 16), (9, 32), (9, 48)]);
        assert_eq!(points(&batches[..4], &[B]), [(4, 16)]);
    }

    #[test]
    fn a_region_without_a_share_does_not_hold_the_curve_back() {
        let batches = [(1, A, 16, 1), (2, A, 32, 1), (8, B, 16, 0), (9, B, 48, 0)];
        assert_eq!(points(&batches, &[]), [(1, 16), (2, 32), (9, 48)]);
    }
}
