//! The journal of fills: how far each view and index is with each source region, as the engine's logs say.
//!
//! Rules with `progress` fire by it, the claim "a fill was resumed" counts by it, and the fill snapshot is written from it. It
//! records a batch when the batch's entry is first applied, which is after the entry is durable on a quorum. The rows of a round
//! come from the model, not from the engine's counters. The journal checks nothing: a wrong fill shows as a wrong snapshot.
//!
//! * `course`: positions, and what follows from the stored batches.
//! * `detail`: what the scenario fixes, and what the schedule decides.
//! * `snapshot`: the text.

mod course;
mod detail;
mod snapshot;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use engine::event::Event;
use engine::options::Options;
use engine::protocol::region::{Absorb, Taken};
use engine::region::command::{Command, LegAnswer, decode_answer};
use engine::region::fill::progress::Leg;
use engine::region::index::Chunk;
use engine::types::{FillPosition, IndexId, Key, LegId, MergeMode, NodeId, Position, RegionId, ReplicaId, Sequence};

use self::course::{Attempt, Batch, Course, Round};
pub(super) use self::snapshot::{Snapshot, snapshot};
use crate::oracle::model::{Frontier, Model};
use crate::oracle::{EPOCH_ATTEMPTS, is_shown};
use crate::plan::Plan;
use crate::scenario::progress::FillPlace;
use crate::scenario::target::Region;

/// One fill from one source region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FillId {
    subject: Subject,
    pub source: RegionId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    View(LegId),
    Index(IndexId),
}

/// See the module.
pub(super) struct Journal {
    options: Options,
    fills: BTreeMap<FillId, Fill>,
    /// The node that led a region in a term.
    leaders: BTreeMap<(RegionId, u64), NodeId>,
    /// The last entry that any replica of a region applied.
    applied: BTreeMap<RegionId, u64>,
    /// By source and destination. A sent batch does not name its leg, so the legs of a view share a link.
    links: BTreeMap<(RegionId, RegionId), Link>,
    /// A chunk of an index that a replica has just applied. Only the next event says whether it was stored.
    chunks: BTreeMap<ReplicaId, Chunk>,
}

#[derive(Default)]
struct Fill {
    name: String,
    /// Rows of a full batch.
    batch_rows: u64,
    /// Whether some batch held several pages of `batch_rows`.
    is_combined: bool,
    course: Course,
    interruptions: Vec<Interruption>,
    /// Of a view: the epoch and the end of the last batch that each destination stored.
    last_stored: BTreeMap<RegionId, (u64, FillPosition)>,
    /// The attempt that began the first round or stored rows last.
    worked: u64,
    /// Of an index: the term of its last chunk, unless that leader has died since.
    term: Option<u64>,
    /// Of an index: rows that a chunk passed over although no write had touched them.
    omitted: u64,
    /// Of an index: chunks that were refused since the last stored one, and the most that this was.
    refused: (u64, u64),
}

/// A rule fired.
struct Interruption {
    rule: String,
    /// All rows before it were stored.
    position: u64,
    attempt: Attempt,
    /// The batches that were stored by then.
    batches: usize,
}

/// The batches between a source region and a destination.
#[derive(Default)]
struct Link {
    /// The attempt that fenced the destination last.
    attempt: Attempt,
    /// Sent by that attempt, and not stored.
    in_flight: u64,
    /// The most batches that one attempt sent in vain.
    lost: u64,
}

/// An event moved a fill.
pub(super) struct Moved {
    pub id: FillId,
    /// A new attempt stored its first rows: the fill was interrupted with work left, and has resumed.
    pub is_resumed: bool,
}

impl Journal {
    /// A journal, if the plan has a use for one.
    pub fn of(plan: &Plan) -> Option<Journal> {
        let is_claimed = plan.expect.happened.iter().any(|claim| claim.is_about_resumed_fills());
        (is_claimed || detail::of(plan).is_some()).then(|| Journal {
            options: plan.cluster.options.clone(),
            fills: BTreeMap::new(),
            leaders: BTreeMap::new(),
            applied: BTreeMap::new(),
            links: BTreeMap::new(),
            chunks: BTreeMap::new(),
        })
    }

    /// Records an event that `model` has received.
    pub fn record(&mut self, model: &Model, node: NodeId, event: &Event) -> Vec<Moved> {
        match event {
            Event::BecameLeader { region, term, .. } => drop(self.leaders.insert((*region, *term), node)),
            Event::BatchSent { region, destination, .. } => {
                let link = self.links.entry((*region, *destination)).or_default();
                link.in_flight += u64::from(link.attempt.node == Some(node));
            }
            Event::IndexBackfilled { region, replica, .. } => {
                let chunk = self.chunks.remove(replica);
                return chunk.and_then(|chunk| self.chunk_stored(model, *region, &chunk)).into_iter().collect();
            }
            Event::Applied { region, replica, log_id, command, outcome, .. } if *region != RegionId::META => {
                let refused = self.chunks.remove(replica).map(|chunk| Subject::Index(chunk.index));
                if let Some(fill) = refused.and_then(|subject| self.fills.get_mut(&FillId { subject, source: *region }))
                {
                    fill.refused = (fill.refused.0 + 1, fill.refused.1.max(fill.refused.0 + 1));
                }
                if self.applied.get(region).is_some_and(|last| *last >= log_id.index) {
                    return Vec::new();
                }
                self.applied.insert(*region, log_id.index);
                if let Ok(command) = Command::decode(command) {
                    return self.applied(model, *region, *replica, command, outcome);
                }
            }
            _ => {}
        }
        Vec::new()
    }

    /// A leader that restarts may lead again in the same term. Its next chunk of an index begins a new attempt all the same.
    pub fn crashed(&mut self, node: NodeId) {
        self.fills.values_mut().filter(|fill| fill.course.attempt.node == Some(node)).for_each(|fill| fill.term = None);
    }

    /// The name of the view or index.
    pub fn name(&self, id: FillId) -> &str {
        &self.fills[&id].name
    }

    /// The position at which the fill has reached `place`, if it has. With `each`, every source region counts.
    pub fn reached(&self, model: &Model, id: FillId, place: &FillPlace, each: bool) -> Option<u64> {
        let fill = self.fills.get(&id).filter(|fill| fill.name == place.fill)?;
        let in_flight = |region| self.links.get(&(id.source, region)).is_some_and(|link| link.in_flight > 0);
        let position = fill.course.reached(place.progress, in_flight)?;
        is_watched(model, id, place.region.as_ref(), each).then_some(position)
    }

    /// The rule has fired at `position`.
    pub fn interrupt(&mut self, id: FillId, rule: &str, position: u64) {
        let Some(Fill { course, interruptions, .. }) = self.fills.get_mut(&id) else { return };
        let (attempt, batches) = (course.attempt, course.batches.len());
        interruptions.push(Interruption { rule: rule.to_string(), position, attempt, batches });
    }

    /// The rule's fault found its target dead already. The rule fires again when the fill next moves.
    pub fn missed(&mut self, source: RegionId, rule: &str) {
        for (_, fill) in self.fills.iter_mut().filter(|(id, _)| id.source == source) {
            fill.interruptions.retain(|interruption| interruption.rule != rule);
        }
    }

    /// How far the fills of this name got, for a rule that never fired.
    pub fn extent(&self, model: &Model, name: &str) -> String {
        let of_name = self.fills.iter().filter(|(_, fill)| fill.name == name);
        let sources: Vec<String> = of_name
            .map(|(id, fill)| format!("{} had {}", snapshot::region(model, id.source), snapshot::rounds(&fill.course)))
            .collect();
        if sources.is_empty() { format!("no fill of {name} began") } else { sources.join("; ") }
    }

    fn applied(
        &mut self,
        model: &Model,
        region: RegionId,
        replica: ReplicaId,
        command: Command,
        outcome: &Bytes,
    ) -> Vec<Moved> {
        match command {
            Command::Leg { leg, .. } => {
                if let Ok(LegAnswer::Leg(now)) = decode_answer(outcome) {
                    return vec![self.leg_changed(model, region, leg, &now)];
                }
            }
            Command::Greet { source, epoch } => {
                let attempt = self.attempt(source.feeder, epoch);
                let link = self.links.entry((source.feeder, region)).or_default();
                if epoch > link.attempt.epoch {
                    *link = Link { attempt, in_flight: 0, lost: link.lost.max(link.in_flight) };
                }
            }
            Command::Absorb(batch) => {
                if matches!(decode_answer(outcome), Ok(Taken::At(position, _)) if position == batch.to) {
                    return self.batch_stored(region, &batch).into_iter().collect();
                }
            }
            Command::Alter { .. } => return self.indexes_begun(model, region),
            Command::Backfill(chunk) => drop(self.chunks.insert(replica, chunk)),
            _ => {}
        }
        Vec::new()
    }

    fn attempt(&self, source: RegionId, epoch: u64) -> Attempt {
        Attempt { epoch, node: self.leaders.get(&(source, epoch >> EPOCH_ATTEMPTS)).copied() }
    }

    fn leg_changed(&mut self, model: &Model, source: RegionId, leg: LegId, now: &Leg) -> Moved {
        let (id, attempt) = (FillId { subject: Subject::View(leg), source }, self.attempt(source, now.epoch));
        let fill = self.fills.entry(id).or_insert_with(|| {
            let def = now.view.view.as_ref();
            let rows = def.and_then(|def| def.chunk_rows).unwrap_or(self.options.fill_chunk_rows);
            let rows = def.and_then(|def| def.rate_limit).map_or(rows, |rate| rate.min(rows));
            Fill::new(&now.view.name, rows, now.view.regions.iter().map(|region| region.id).collect())
        });
        let course = &mut fill.course;
        if let Some(upto) = now.upto.filter(|_| now.round > course.rounds.len() as u64) {
            if course.rounds.is_empty() {
                fill.worked = now.epoch;
            }
            course.rounds.push(round(model, source, now.done, upto));
        }
        course.ended = if now.is_live { now.round } else { now.round.saturating_sub(1) };
        (course.is_live, course.attempt) = (now.is_live, attempt);
        Moved { id, is_resumed: false }
    }

    fn batch_stored(&mut self, destination: RegionId, batch: &Absorb) -> Option<Moved> {
        let source = batch.source.feeder;
        let id = FillId { subject: Subject::View(LegId { view: destination.table(), leg: batch.source.leg }), source };
        let attempt = self.attempt(source, batch.epoch);
        let fill = self.fills.get_mut(&id)?;
        // A request that is sent again gets the same answer as the one that was stored.
        let stored = (batch.epoch, batch.to.clone());
        if fill.last_stored.insert(destination, stored.clone()) == Some(stored) {
            return None;
        }
        let link = self.links.entry((source, destination)).or_default();
        link.in_flight = link.in_flight.saturating_sub(1);
        let (from, to) = (fill.course.position(&batch.from), fill.course.position(&batch.to));
        Some(fill.store(id, Batch { destination, attempt, from, to }))
    }

    /// An index must be filled with the rows that its region has when the index enters the schema.
    fn indexes_begun(&mut self, model: &Model, source: RegionId) -> Vec<Moved> {
        let Some(region) = model.region(source) else { return Vec::new() };
        let leader = self.leaders.range((source, 0)..=(source, u64::MAX)).next_back();
        let mut begun = Vec::new();
        for index in region.newest().into_iter().flat_map(|schema| schema.indexes()) {
            let id = FillId { subject: Subject::Index(index.id), source };
            if let Entry::Vacant(vacant) = self.fills.entry(id) {
                let rows = self.options.fill_chunk_rows.min(self.options.write_batch_rows);
                let rows = index.rate_limit.map_or(rows, |rate| rate.min(rows));
                let fill = vacant.insert(Fill::new(&index.name, rows, vec![source]));
                fill.course.rounds.push(round(model, source, None, region.sequence()));
                fill.course.attempt.node = leader.map(|(_, node)| *node);
                fill.term = leader.map(|((_, term), _)| *term);
                begun.push(Moved { id, is_resumed: false });
            }
        }
        begun
    }

    fn chunk_stored(&mut self, model: &Model, source: RegionId, chunk: &Chunk) -> Option<Moved> {
        let id = FillId { subject: Subject::Index(chunk.index), source };
        let fill = self.fills.get_mut(&id)?;
        fill.refused.0 = 0;
        let course = &mut fill.course;
        if fill.term.replace(chunk.term) != Some(chunk.term) {
            let node = self.leaders.get(&(source, chunk.term)).copied();
            course.attempt = Attempt { epoch: course.attempt.epoch + 1, node };
        }
        let round = course.rounds.first()?;
        let until = |key: &Key| round.rows_until(&Position { key: key.clone(), sequence: Sequence(0) });
        let (from, to) = (chunk.from.as_ref().map_or(0, until), chunk.to.as_ref().map_or(course.len(), until));
        let region = model.region(source)?;
        let is_omitted = |(key, sequence): &&(Key, Sequence)| {
            !chunk.sequences.contains(sequence) && region.history(key).all(|(written, _)| written <= round.upto)
        };
        let passed = round.rows.get(from as usize..to as usize).unwrap_or_default();
        fill.omitted += passed.iter().filter(is_omitted).count() as u64;
        (course.is_live, course.ended) = (chunk.to.is_none(), u64::from(chunk.to.is_none()));
        let attempt = course.attempt;
        Some(fill.store(id, Batch { destination: source, attempt, from, to }))
    }
}

impl Fill {
    fn new(name: &str, batch_rows: u64, destinations: Vec<RegionId>) -> Fill {
        let course = Course { destinations, ..Course::default() };
        Fill { name: name.to_string(), batch_rows, course, ..Fill::default() }
    }

    fn store(&mut self, id: FillId, batch: Batch) -> Moved {
        let has_rows = batch.from < batch.to;
        let is_resumed = has_rows && batch.attempt.epoch > self.worked;
        if has_rows {
            self.worked = self.worked.max(batch.attempt.epoch);
            self.course.batches.push(batch);
        }
        Moved { id, is_resumed }
    }
}

/// The rows that differ between `since` and `upto`. An updated row counts once.
fn round(model: &Model, source: RegionId, since: Option<Sequence>, upto: Sequence) -> Round {
    let Some((region, schema)) = model.region(source).and_then(|region| Some((region, region.newest()?))) else {
        return Round { upto, rows: Vec::new() };
    };
    let changes = region.slice(&Frontier { since, within: None }, &Frontier { since: Some(upto), within: None });
    let shown = changes.into_iter().filter(|change| is_shown(schema, &change.row));
    let mut rows: Vec<(Key, Sequence)> = shown.map(|change| (change.key, change.sequence)).collect();
    rows.sort_unstable_by(|a, b| a.0.cmp(&b.0).then(b.1.cmp(&a.1)));
    if region.mode() != MergeMode::Append {
        rows.dedup_by(|a, b| a.0 == b.0);
    }
    Round { upto, rows }
}

/// Whether a rule watches this source region: the one that it names, each one, or the first one that has rows.
fn is_watched(model: &Model, id: FillId, named: Option<&Region>, each: bool) -> bool {
    let Some(table) = model.table(id.source.table()) else { return false };
    let legs_before = match id.subject {
        Subject::View(leg) => {
            let def = model.table(leg.view).and_then(|view| view.view.as_ref());
            def.map_or(&[][..], |def| &def.legs[..leg.leg as usize])
        }
        Subject::Index(_) => &[],
    };
    // A view may scan a table twice. The first scan counts.
    if legs_before.iter().any(|leg| leg.feeder == table.id) {
        return false;
    }
    match named {
        Some(region) => *region == Region::Of(table.name.clone(), id.source.number()),
        None if each => true,
        None => {
            let has_rows = |region: &RegionId| {
                model.region(*region).is_some_and(|region| region.visible(region.sequence()).next().is_some())
            };
            let first = table.regions.iter().map(|region| region.id).find(has_rows);
            legs_before.is_empty() && first.map_or(0, RegionId::number) == id.source.number()
        }
    }
}
