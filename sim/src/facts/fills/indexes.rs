//! Follows the backfill of an index. It has one round, and its region stores its own chunks.

use std::time::Duration;

use engine::region::command::Command;
use engine::region::index::Chunk;
use engine::types::{Key, Position, RegionId, ReplicaId, Sequence};

use super::course::{Attempt, Batch, Course, Setback};
use super::{Fill, FillId, Fills, Object, Scene, Subject, round};
use crate::facts::log::Entry;

impl Fills {
    /// An index must be filled with the rows that its region has when the index enters the schema. Of a view, those are the
    /// rows that SELECT shows. Returns the new fills.
    pub(super) fn begin_indexes(&mut self, scene: &Scene<'_>, entry: &Entry) -> Vec<FillId> {
        let source = entry.region;
        let Some(region) = scene.rows.region(source) else { return Vec::new() };
        let election = scene.leaders.of(source).map(|leader| leader.election);
        let rows = self.options.fill_chunk_rows.min(self.options.write_batch_rows);

        let mut begun = Vec::new();
        for index in region.newest().into_iter().flat_map(|schema| schema.indexes()) {
            let id = FillId { subject: Subject::Index(index.id), source };
            if region.has_inherited(index.id) || self.all.get(&id).is_some_and(|fill| fill.origin.is_some()) {
                continue;
            }

            // After a recovery the index begins again, or another one gets its id.
            let lost = self.all.remove(&id).filter(|lost| lost.name == index.name);
            let course = Course {
                destinations: vec![source],
                rounds: vec![round(scene, source, None, region.sequence())],
                attempt: Attempt { epoch: 0, node: election.map(|election| election.node) },
                setbacks: lost.map(|lost| lost.course.setbacks).unwrap_or_default(),
                ..Course::default()
            };

            // Record the fill.
            let fill = Fill {
                name: index.name.clone(),
                own_name: index.name.clone(),
                object: Object::Index(source.table(), index.id),
                batch_rows: index.rate_limit.map_or(rows, |rate| rate.min(rows)),
                window: 1,
                course,
                begun: scene.at,
                term: election.map(|election| election.term),
                origin: Some(entry.id.index),
                ..Fill::default()
            };
            self.all.insert(id, fill);
            begun.push(id);
        }
        begun
    }

    /// The replica has stored the chunk that it has just applied.
    pub(super) fn store_chunk(&mut self, scene: &Scene<'_>, replica: ReplicaId) -> Option<FillId> {
        let entry = self.chunks.remove(&replica)?;
        let (id, chunk) = chunk_of(&entry);
        let fill = self.all.get_mut(&id)?;
        fill.refused_in_a_row.0 = 0;
        fill.was_written |= fill.meets_a_write(scene.rows, id.source);

        // A dead leader's last chunk may be committed by the next leader. It belongs to the old attempt.
        let leader = scene.leaders.of(id.source);
        let is_back = leader.is_some_and(|leader| leader.election.term == chunk.term && leader.died.is_none());
        let course = &mut fill.course;
        if fill.term.replace(chunk.term) != Some(chunk.term) || fill.has_died && is_back {
            fill.has_died = !is_back;
            course.attempt =
                Attempt { epoch: course.attempt.epoch + 1, node: scene.leaders.winner(id.source, chunk.term) };
        }

        // Compare the chunk with the rows that it has passed.
        assert_eq!(course.rounds.len(), 1, "the fill of an index has one round");
        let (round, region) = (&course.rounds[0], scene.rows.region(id.source)?);
        let until = |key: &Key| round.rows_until(&Position { key: key.clone(), sequence: Sequence(0) });
        let (from, to) = (chunk.from.as_ref().map_or(0, until), chunk.to.as_ref().map_or(course.len(), until));
        let is_omitted = |(key, sequence): &&(Key, Sequence)| {
            !chunk.sequences.contains(sequence) && region.history(key).all(|(written, _)| written <= round.upto)
        };
        let passed = round.rows.get(from as usize..to as usize).unwrap_or_default();
        fill.omitted += passed.iter().filter(is_omitted).count() as u64;

        course.is_live = chunk.to.is_none();
        course.ends = Vec::from_iter(course.is_live.then_some(scene.at));
        let (destination, attempt) = (id.source, course.attempt);
        fill.store(Batch { destination, attempt, from, to, time: scene.at, entry: entry.id.index, is_empty: false });
        Some(id)
    }

    /// Called when the replica applies another entry. If no event has reported its previous chunk as stored, this
    /// counts that chunk as refused.
    pub(super) fn refuse_chunk(&mut self, replica: ReplicaId) {
        let Some(entry) = self.chunks.remove(&replica) else { return };
        let Some(fill) = self.all.get_mut(&chunk_of(&entry).0) else { return };
        let (count, most) = fill.refused_in_a_row;
        fill.refused_in_a_row = (count + 1, most.max(count + 1));
        *fill.refused.entry(fill.course.attempt.epoch).or_default() += 1;
    }

    /// A recovery has lost the entries of `region` from the log index `first` on. Takes the lost chunks out of the
    /// region's index fills. The fills of views are left alone, because such a view must fail.
    pub(in crate::facts) fn rewind(&mut self, at: Duration, region: RegionId, first: u64) {
        let indexes =
            self.all.iter_mut().filter(|(id, _)| id.source == region && matches!(id.subject, Subject::Index(_)));
        for (_, Fill { course, interruptions, takeovers, origin, .. }) in indexes {
            origin.take_if(|entry| *entry >= first);
            let kept = course.batches.partition_point(|batch| batch.entry < first);
            let lost = course.batches.split_off(kept);
            if lost.is_empty() {
                continue;
            }
            course.setbacks.push(Setback { at, to: course.stored(), lost });
            course.is_live = false;
            course.ends.clear();
            interruptions.iter_mut().for_each(|one| one.batches = one.batches.min(kept));
            takeovers.retain(|takeover| takeover.batch < kept);
        }
    }
}

fn chunk_of(entry: &Entry) -> (FillId, &Chunk) {
    let Some(Command::Backfill(chunk)) = entry.command() else { unreachable!("entry {} has no chunk", entry.id) };
    (FillId { subject: Subject::Index(chunk.index), source: entry.region }, chunk)
}
