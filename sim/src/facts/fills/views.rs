//! Follows the fill of a view: its legs in the source's log, and its fences and batches in the logs of its regions.

use std::time::Duration;

use engine::event::Event;
use engine::protocol::region::Taken;
use engine::region::command::{LegAnswer, decode_answer};
use engine::region::fill::progress::LegState;
use engine::types::{FeederLeg, LegId, RegionId};

use super::course::{Attempt, Batch, Course};
use super::{EPOCH_ATTEMPTS, Fill, FillId, Fills, Object, Resent, Scene, Subject, round};
use crate::facts::log::Entry;

impl FillId {
    pub(crate) fn of_view(destination: RegionId, source: FeederLeg) -> FillId {
        FillId { subject: Subject::View(LegId { view: destination.table(), leg: source.leg }), source: source.feeder }
    }
}

impl Scene<'_> {
    fn attempt(&self, source: RegionId, epoch: u64) -> Attempt {
        Attempt { epoch, node: self.leaders.winner(source, epoch >> EPOCH_ATTEMPTS) }
    }
}

impl Fills {
    /// An entry of the source has taken the leg over, or has begun or ended a round.
    pub(super) fn change_leg(&mut self, scene: &Scene<'_>, entry: &Entry, leg: LegId) -> Option<FillId> {
        let Ok(LegAnswer::Leg(now)) = decode_answer(&entry.outcome) else { return None };
        let id = FillId { subject: Subject::View(leg), source: entry.region };
        if !self.all.contains_key(&id) {
            // A leg that a sibling has inherited from a running fill has no rounds.
            if now.round == 0 && now.done.is_some() {
                return None;
            }
            self.all.insert(id, self.new_view(scene, leg, &now));
        }
        let fill = self.get_mut(id);

        if let Some(upto) = now.upto.filter(|_| now.round > fill.course.rounds.len() as u64) {
            if fill.course.rounds.is_empty() {
                (fill.worked, fill.stalled, fill.dead) = (now.epoch, None, None);
            }
            fill.course.rounds.push(round(scene, id.source, now.done, upto));
        }
        let ended = if now.is_live { now.round } else { now.round.saturating_sub(1) };
        fill.course.ends.resize(fill.course.rounds.len().min(ended as usize), scene.at);

        fill.counted_rows = now.rows;

        let attempt = scene.attempt(id.source, now.epoch);
        if !fill.course.is_live {
            fill.finisher = now.is_live.then_some(attempt).or(fill.finisher);
            fill.was_written |= fill.meets_a_write(scene.rows, id.source);
        }
        fill.has_died &= attempt.epoch == fill.course.attempt.epoch;
        (fill.course.is_live, fill.course.attempt) = (now.is_live, attempt);
        Some(id)
    }

    /// An attempt has fenced a destination. The batches of earlier attempts that are still in flight are lost.
    pub(super) fn fence(
        &mut self,
        scene: &Scene<'_>,
        destination: RegionId,
        source: FeederLeg,
        epoch: u64,
    ) -> Option<FillId> {
        let link = self.links.entry((source.feeder, destination)).or_default();
        if epoch > link.attempt.epoch {
            link.lost.insert(link.attempt.epoch, std::mem::take(&mut link.in_flight));
            link.attempt = scene.attempt(source.feeder, epoch);
        }

        let id = FillId::of_view(destination, source);
        let fenced = self.all.get_mut(&id)?.fenced.entry(destination).or_default();
        *fenced = epoch.max(*fenced);
        Some(id)
    }

    /// Returns the fill, if the destination has stored the entry's batch.
    pub(super) fn store_batch(&mut self, scene: &Scene<'_>, entry: &Entry) -> Option<FillId> {
        let (destination, (batch, answer)) = (entry.region, entry.batch()?);
        let id = FillId::of_view(destination, batch.source);
        let fill = self.all.get_mut(&id)?;
        match answer {
            Taken::At(position, _) if position == batch.to => {}
            Taken::At(..) => return None,
            rejection => {
                fill.rejections.push((scene.at, destination, rejection));
                return None;
            }
        }

        // A request that is sent again gets the same answer as the one that was stored.
        let stored = (batch.epoch, batch.to.clone());
        if fill.last_stored.insert(destination, stored.clone()) == Some(stored) {
            return None;
        }
        let link = self.links.entry((id.source, destination)).or_default();
        link.in_flight = link.in_flight.saturating_sub(1);

        let (from, to) = (fill.course.position(&batch.from), fill.course.position(&batch.to));
        let (attempt, is_empty) = (scene.attempt(id.source, batch.epoch), batch.changes == 0);
        let stored = Batch { destination, attempt, from, to, time: scene.at, entry: entry.id.index, is_empty };
        if scene.lacks_history && !fill.course.is_live && batch.read > 0 {
            fill.course.counted.push(Batch { to: fill.counted_rows + batch.read, ..stored });
        }
        fill.store(stored);
        Some(id)
    }

    pub(super) fn resend(&mut self, time: Duration, event: &Event) {
        let &Event::BatchResent { source, destination, ref from, ref to, was_refused, .. } = event else { return };
        let Some(Fill { course, resent, .. }) = self.all.get_mut(&FillId::of_view(destination, source)) else { return };
        let (from, to) = (course.position(from), course.position(to));
        if from < to {
            let batch = Batch { destination, attempt: course.attempt, from, to, time, entry: 0, is_empty: false };
            resent.push(Resent { batch, was_refused });
        }
    }

    fn new_view(&self, scene: &Scene<'_>, id: LegId, leg: &LegState) -> Fill {
        let def = leg.view.view.as_ref();
        let rows = def.and_then(|def| def.chunk_rows).unwrap_or(self.options.fill_chunk_rows);
        let destinations = leg.view.regions.iter().map(|region| region.id).collect();
        Fill {
            name: leg.view.public_name().to_string(),
            own_name: leg.view.name.clone(),
            object: if leg.is_copy() { Object::Split(id) } else { Object::View(scene.rows.stages(&leg.view)[0].id) },
            batch_rows: def.map_or(leg.rate_limit, |def| def.rate_limit).map_or(rows, |rate| rate.min(rows)),
            window: self.options.fill_window,
            course: Course { destinations, ..Course::default() },
            begun: scene.at,
            ..Fill::default()
        }
    }
}
