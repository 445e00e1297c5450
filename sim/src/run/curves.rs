//! The progress of each fill over time, for the timeline. Only a run whose events are recorded keeps it.
//!
//! A curve is read from the log entries of both sides, so it shows what is stored and not what a leader believes.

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
}

#[derive(Debug)]
struct ViewFill {
    curve: FillCurve,
    epoch: u64,
    /// The sequence at which the current round ends.
    upto: Option<Sequence>,
    /// The rows of the finished rounds.
    finished: u64,
    /// For each region of the view, the rows of this round that it has stored.
    stored: BTreeMap<RegionId, u64>,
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

    /// All curves: those of views, then those of indexes.
    pub fn all(&self) -> Vec<FillCurve> {
        let views = self.views.values().map(|fill| &fill.curve);
        views.chain(self.indexes.values().map(|fill| &fill.curve)).cloned().collect()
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
            ViewFill { curve, epoch: leg.epoch, upto: leg.upto, finished: 0, stored: BTreeMap::new() }
        });
        if fill.curve.done_us.is_some() {
            return;
        }
        if leg.upto != fill.upto {
            (fill.upto, fill.finished) = (leg.upto, leg.rows);
            fill.stored.clear();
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
        fill.stored.insert(destination, batch.read);
        // A region of the view gets no batch for rows that are not its own, so the furthest region shows the progress.
        let furthest = fill.stored.values().max().copied().unwrap_or_default();
        fill.curve.reach(at, fill.finished + furthest);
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
