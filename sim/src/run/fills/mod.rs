//! The journal of fills: how far each view and index is with each source region, as the engine's logs say.
//!
//! Rules with `progress` fire by it, resumes are [counted](measure) by it, and the fill snapshot is written from it. It
//! records a batch when the batch's entry is first applied, which is after the entry is durable on a quorum. The rows of a round
//! come from the model, not from the engine's counters. The journal checks nothing: a wrong fill shows as a wrong snapshot.
//!
//! * `course`: positions, and what follows from the stored batches.
//! * `outline`, `impact`: what the scenario fixes, and what the schedule decides.
//! * `record`, `measure`: the facts of one fill, and the exact figures of its resumes.
//! * `touch`: whether a rule has touched its fill.
//! * `snapshot`, `lines`, `former`: the text.

mod course;
mod former;
mod impact;
mod lines;
mod measure;
mod outline;
mod record;
mod snapshot;
mod touch;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use engine::catalog::TableDef;
use engine::event::{Event, LaterEvent};
use engine::frontend::Output;
use engine::meta::MetaState;
use engine::meta::view::ViewState;
use engine::options::Options;
use engine::protocol::region::{Absorb, Taken};
use engine::region::command::{Command, LegAnswer, decode_answer};
use engine::region::fill::progress::Leg;
use engine::region::index::Chunk;
use engine::types::{
    FillPosition, IndexId, Key, LegId, MergeMode, NodeId, Position, RegionId, ReplicaId, Sequence, TableId,
};

use self::course::{Attempt, Batch, Course, Round};
use self::impact::Impact;
pub(super) use self::snapshot::snapshot;
use super::hub;
use crate::oracle::model::{Frontier, Model};
use crate::oracle::{EPOCH_ATTEMPTS, is_shown};
use crate::plan::model::Plan;
use crate::scenario::fault::model::Fault;
use crate::scenario::model::Rule;
use crate::scenario::target::Region;
use crate::scenario::trigger::Trigger;
use crate::statement::{Facts, parse_on_storage};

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
    /// The leader of each region's latest term.
    elected: BTreeMap<RegionId, Leader>,
    down: BTreeSet<NodeId>,
    /// The rules that change rows, each with the first table that it writes.
    writers: BTreeMap<String, String>,
    /// The views that a step replaces. Rules pass over their first fill.
    replaced: BTreeSet<String>,
    /// The last entry that any replica of a region applied.
    applied: BTreeMap<RegionId, u64>,
    /// By source and destination. A sent batch does not name its leg, so the legs of a view share a link.
    links: BTreeMap<(RegionId, RegionId), Link>,
    /// A chunk of an index that a replica has just applied. Only the next event says whether it was stored.
    chunks: BTreeMap<ReplicaId, Chunk>,
    /// For each rule, and each table that it has written: whether that changed a row.
    has_changed: BTreeMap<(String, String), bool>,
    /// The nodes that have had a replica of each table, or of meta.
    hosts: BTreeSet<(TableId, NodeId)>,
}

struct Leader {
    term: u64,
    node: NodeId,
    replica: ReplicaId,
    /// It has died, and has appended nothing since.
    has_died: bool,
}

#[derive(Default)]
struct Fill {
    name: String,
    /// Of a view: its first stage.
    first_stage: TableId,
    /// Rows of a full batch.
    batch_rows: u64,
    /// Whether some batch held several pages of `batch_rows`.
    is_combined: bool,
    course: Course,
    /// The virtual time of its first entry.
    begun: Duration,
    interruptions: Vec<Interruption>,
    /// The catalog has had it as ready, after an interruption.
    is_ready: bool,
    /// The rules whose fault has found no target.
    missed: BTreeSet<String>,
    /// The index of each new attempt's first batch, with the epoch that worked before it.
    takeovers: Vec<(usize, u64)>,
    /// Of a view: the batches that an attempt sent once more.
    resent: Vec<Resent>,
    /// Of a view: when a destination got a leader again.
    failovers: Vec<(RegionId, Duration)>,
    /// The rule whose leader transfer is on its way. Later faults of that leader wait for it.
    transferring: Option<String>,
    /// The node of the current attempt has died.
    has_died: bool,
    /// The last attempt whose leader a rule has deposed.
    deposed: Option<Attempt>,
    /// Whether the source was written between the start of the first round and the end of the last.
    was_written: bool,
    /// Of a view: the attempt that ended the last round.
    finisher: Option<Attempt>,
    /// Of a view: the epoch that each destination was fenced with.
    fenced: BTreeMap<RegionId, u64>,
    /// Of a view: the epoch and the end of the last batch that each destination stored.
    last_stored: BTreeMap<RegionId, (u64, FillPosition)>,
    /// The attempt that began the first round or stored rows last.
    worked: u64,
    /// Of an index: the term of its last chunk.
    term: Option<u64>,
    /// Of an index: rows that a chunk passed over although no write had touched them.
    omitted: u64,
    /// Of an index: chunks that were refused since the last stored one or the last new leader, and the most that this was.
    refused_in_a_row: (u64, u64),
    /// Of an index: refused chunks, by the epoch of the last stored one.
    refused: BTreeMap<u64, u64>,
}

struct Resent {
    /// With the time at which it was sent again.
    batch: Batch,
    was_refused: bool,
}

/// A rule fired.
struct Interruption {
    rule: String,
    /// The end of the first batch that reached the rule's progress.
    position: u64,
    /// All rows before it were stored. It is after `position` if the rule had to wait.
    stored: u64,
    time: Duration,
    attempt: Attempt,
    /// The batches that were stored by then.
    batches: usize,
    /// If the rule writes to the source first: the stored position when the next write was applied.
    written: Option<u64>,
    /// The fill was ready before the fault took effect.
    is_too_late: bool,
}

/// The batches between a source region and a destination.
#[derive(Default)]
struct Link {
    /// The attempt that fenced the destination last.
    attempt: Attempt,
    /// Sent by that attempt, and not stored.
    in_flight: u64,
    /// The batches that each earlier attempt sent in vain, by epoch.
    lost: BTreeMap<u64, u64>,
}

impl Journal {
    pub fn new(plan: &Plan) -> Journal {
        Journal {
            options: plan.cluster.options.base.clone(),
            fills: BTreeMap::new(),
            leaders: BTreeMap::new(),
            elected: BTreeMap::new(),
            down: BTreeSet::new(),
            writers: plan
                .rules
                .iter()
                .filter_map(|rule| Some((rule.name.clone(), outline::first_written(plan, rule)?)))
                .collect(),
            replaced: outline::replaced_views(plan),
            applied: BTreeMap::new(),
            links: BTreeMap::new(),
            chunks: BTreeMap::new(),
            has_changed: BTreeMap::new(),
            hosts: BTreeSet::new(),
        }
    }

    /// Records an event that `model` has received. Returns the fills that it moved.
    pub fn record(&mut self, model: &Model, node: NodeId, event: &Event) -> Vec<FillId> {
        match event {
            Event::NodeStarted { .. } => _ = self.down.remove(&node),
            Event::ReplicaOpened { region, .. } => _ = self.hosts.insert((region.table(), node)),
            Event::BecameLeader { region, replica, term } => {
                self.leaders.insert((*region, *term), node);
                if self.elected.get(region).is_none_or(|known| known.term <= *term) {
                    let has_died = self.down.contains(&node);
                    self.elected.insert(*region, Leader { term: *term, node, replica: *replica, has_died });
                    return self.led_again(*region);
                }
            }
            // A leader that restarts in time goes on in its term, without an election.
            Event::Appended { replica, .. } if !self.down.contains(&node) => {
                let back = self.elected.iter_mut().find(|(_, leader)| leader.has_died && leader.replica == *replica);
                if let Some((&region, leader)) = back {
                    leader.has_died = false;
                    return self.led_again(region);
                }
            }
            Event::BatchSent { region, destination, .. } if !self.down.contains(&node) => {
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
                    let (count, most) = fill.refused_in_a_row;
                    fill.refused_in_a_row = (count + 1, most.max(count + 1));
                    *fill.refused.entry(fill.course.attempt.epoch).or_default() += 1;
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

    pub fn record_later(&mut self, node: NodeId, event: &LaterEvent) {
        let LaterEvent::BatchResent { source, destination, from, to, was_refused, .. } = event else { return };
        let subject = Subject::View(LegId { view: destination.table(), leg: source.leg });
        let Some(Fill { course, resent, .. }) = self.fills.get_mut(&FillId { subject, source: source.feeder }) else {
            return;
        };
        let (from, to) = (course.position(from), course.position(to));
        if from < to && !self.down.contains(&node) {
            let batch = Batch { destination: *destination, attempt: course.attempt, from, to, time: hub::now() };
            resent.push(Resent { batch, was_refused: *was_refused });
        }
    }

    /// A recovery has lost the entries of `region` from the index `first` on, which were applied `since` then. An index
    /// goes back with its region. A view fails.
    pub fn rewind(&mut self, region: RegionId, first: u64, since: Duration) {
        self.applied.insert(region, first.saturating_sub(1));
        self.elected.remove(&region);
        let indexes =
            self.fills.iter_mut().filter(|(id, _)| id.source == region && matches!(id.subject, Subject::Index(_)));
        for (_, Fill { course, interruptions, takeovers, .. }) in indexes {
            let kept = course.batches.partition_point(|batch| batch.time < since);
            if kept < course.batches.len() {
                course.batches.truncate(kept);
                (course.is_live, course.ended) = (false, 0);
                interruptions.iter_mut().for_each(|one| one.batches = one.batches.min(kept));
                takeovers.retain(|(batch, _)| *batch < kept);
            }
        }
    }

    /// The injection of the rule's fault has ended, with any result.
    pub fn injected(&mut self, rule: &str) {
        self.fills.values_mut().for_each(|fill| _ = fill.transferring.take_if(|name| name == rule));
    }

    /// The node has died, or is halted and about to die. Its attempts have ended, even if it leads the same term again.
    pub fn crashed(&mut self, node: NodeId) {
        self.down.insert(node);
        self.elected.values_mut().filter(|leader| leader.node == node).for_each(|leader| leader.has_died = true);
        self.fills
            .values_mut()
            .filter(|fill| fill.course.attempt.node == Some(node))
            .for_each(|fill| fill.has_died = true);
    }

    /// The name of the view or index.
    pub fn name(&self, id: FillId) -> &str {
        &self.fills[&id].name
    }

    /// The position at which the fill reached the rule's place, if the rule is to fire now.
    ///
    /// Batches in flight may reach the place after their leader has died. A fault for that leader then waits until the
    /// next one has taken over, and hits it before it sends a batch. Nor is one leader deposed twice. A write waits
    /// until every source has begun its first round, so that the round has the same rows in every run.
    pub fn due(&self, model: &Model, id: FillId, rule: &Rule) -> Option<u64> {
        let Trigger::Fill(place) = &rule.on else { return None };
        let fill = self.fills.get(&id).filter(|fill| fill.name == place.fill)?;
        let is_older = |other: &Fill| other.name == fill.name && other.first_stage < fill.first_stage;
        if self.replaced.contains(&fill.name) && !self.fills.values().any(is_older) {
            return None;
        }
        let in_flight = |region| self.links.get(&(id.source, region)).is_some_and(|link| link.in_flight > 0);
        let position = fill.course.reached(place.progress, in_flight)?;
        let is_due = is_watched(model, id, place.region.as_ref(), rule.each.is_some())
            && (!self.hits_leader(model, id, rule)
                || self.is_led(id) && (fill.transferring.is_none() || position >= fill.course.len()))
            && !(self.deposes(model, id, rule) && fill.deposed == Some(fill.course.attempt))
            && (!self.writers.contains_key(&rule.name) || self.have_all_begun(model, id));
        is_due.then_some(position)
    }

    /// Whether the rule's fault ends the attempt of the source's leader.
    pub fn hits_leader(&self, model: &Model, id: FillId, rule: &Rule) -> bool {
        self.impact(model, id, rule) != Impact::Uncertain
    }

    /// The rule has fired at `position`.
    pub fn interrupt(&mut self, model: &Model, id: FillId, rule: &Rule, position: u64) {
        let deposes = self.deposes(model, id, rule);
        let Some(fill) = self.fills.get_mut(&id) else { return };
        let course = &fill.course;
        if deposes {
            fill.deposed = Some(course.attempt);
        }

        if deposes && matches!(rule.fault, Fault::TransferLeader { .. }) {
            fill.transferring = Some(rule.name.clone());
        }

        let stored = course.stored().max(position);
        fill.interruptions.push(Interruption {
            rule: rule.name.clone(),
            position,
            stored,
            attempt: course.attempt,
            batches: course.batches.len(),
            written: None,
            time: hub::now(),
            is_too_late: false,
        });
    }

    /// A statement of the rule has returned.
    pub fn answered(&mut self, rule: &str, sql: &str, output: &Output) {
        if let Some(table) = parse_on_storage(sql).and_then(|statement| Facts::of(&statement).writes) {
            *self.has_changed.entry((rule.to_string(), table)).or_default() |= !matches!(output, Output::Affected(0));
        }
    }

    /// The rules that have fired in the fills that `meta` has as ready for the first time.
    pub fn finish(&mut self, model: &Model, meta: &MetaState) -> Vec<(FillId, String)> {
        let mut fired = Vec::new();
        for (id, fill) in self.fills.iter_mut().filter(|(_, fill)| !fill.is_ready && !fill.interruptions.is_empty()) {
            fill.is_ready = match id.subject {
                Subject::View(_) => {
                    let is_stage = |table: &TableDef| model.stages(table)[0].id == fill.first_stage;
                    let mut stages = meta.views().filter(|(table, _)| is_stage(table)).peekable();
                    stages.peek().is_some() && stages.all(|(_, view)| view.state == ViewState::Ready)
                }
                Subject::Index(index) => meta
                    .table_by_id(id.source.table())
                    .and_then(|table| table.indexes.get(&index))
                    .is_some_and(|state| state.is_ready),
            };
            if fill.is_ready {
                fired.extend(fill.interruptions.iter().map(|one| (*id, one.rule.clone())));
            }
        }
        fired
    }

    /// The fill was ready before the rule's fault took effect.
    pub fn ended_before(&mut self, id: FillId, rule: &str) {
        let interruptions = self.fills.get_mut(&id).into_iter().flat_map(|fill| &mut fill.interruptions);
        interruptions.filter(|one| one.rule == rule).for_each(|one| one.is_too_late = true);
    }

    /// The rule's fault found its target dead already. The rule fires again when the fill next moves.
    pub fn missed(&mut self, source: RegionId, rule: &str) {
        for (_, fill) in self.fills.iter_mut().filter(|(id, _)| id.source == source) {
            fill.missed.extend(fill.interruptions.extract_if(.., |one| one.rule == rule).map(|one| one.rule));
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

    fn impact(&self, model: &Model, id: FillId, rule: &Rule) -> Impact {
        impact::impact(&rule.fault, &id.region(model), &self.options)
    }

    /// Whether the rule makes the source's leader give way, while it goes on running for a moment.
    fn deposes(&self, model: &Model, id: FillId, rule: &Rule) -> bool {
        rule.after.is_none() && rule.fault.properties().kills.is_none() && self.impact(model, id, rule) == Impact::Moves
    }

    /// Whether the source's latest leader runs, and has taken over the fill.
    fn is_led(&self, id: FillId) -> bool {
        let Fill { course, fenced, has_died, .. } = &self.fills[&id];
        let Some(leader) = self.elected.get(&id.source) else { return true };
        let is_fenced = |region: &RegionId| fenced.get(region) == Some(&course.attempt.epoch);
        match id.subject {
            Subject::View(_) => {
                let is_current = !has_died && course.attempt.epoch >> EPOCH_ATTEMPTS == leader.term;
                is_current && course.destinations.iter().all(is_fenced)
            }
            Subject::Index(_) => !leader.has_died,
        }
    }

    /// The same for all fills of one view or index.
    fn object(&self, id: FillId) -> (u32, Option<u32>) {
        match id.subject {
            Subject::View(_) => (self.fills[&id].first_stage.0, None),
            Subject::Index(index) => (id.source.table().0, Some(index.0)),
        }
    }

    /// Whether every source of the view or index has begun its first round. Hidden stages are read later.
    fn have_all_begun(&self, model: &Model, id: FillId) -> bool {
        let regions = |table| model.table(table).map_or(0, |table| table.regions.len());
        let sources: usize = match id.subject {
            Subject::View(leg) => {
                let def = model.table(leg.view).and_then(|view| view.view.as_ref());
                def.into_iter().flat_map(|def| def.scans()).map(|leg| regions(leg.feeder)).sum()
            }
            Subject::Index(_) => regions(id.source.table()),
        };
        let own =
            self.fills.iter().filter(|(other, _)| self.object(**other) == self.object(id) && !other.reads_stage(model));
        own.filter(|(_, fill)| !fill.course.rounds.is_empty()).count() >= sources
    }

    /// The fill, and the other sources of its view or index. Their writing rules may have waited for it to begin.
    fn with_siblings(&self, id: FillId) -> Vec<FillId> {
        let is_woken =
            |other: &&FillId| **other == id || !self.writers.is_empty() && self.object(**other) == self.object(id);
        self.fills.keys().filter(is_woken).copied().collect()
    }

    /// The region has a running leader again. Returns its indexes, which need no fence.
    fn led_again(&mut self, region: RegionId) -> Vec<FillId> {
        let mut moved = Vec::new();
        for (id, fill) in &mut self.fills {
            if id.source == region && matches!(id.subject, Subject::Index(_)) {
                fill.refused_in_a_row.0 = 0;
                moved.push(*id);
            } else if fill.course.destinations.contains(&region) && !fill.course.is_live {
                fill.failovers.push((region, hub::now()));
            }
        }
        moved
    }

    fn applied(
        &mut self,
        model: &Model,
        region: RegionId,
        replica: ReplicaId,
        command: Command,
        outcome: &Bytes,
    ) -> Vec<FillId> {
        match command {
            Command::Leg { leg, .. } => {
                if let Ok(LegAnswer::Leg(now)) = decode_answer(outcome) {
                    let id = self.leg_changed(model, region, leg, &now);
                    return self.with_siblings(id);
                }
            }
            Command::Greet { source, epoch } => {
                let attempt = self.attempt(source.feeder, epoch);
                let link = self.links.entry((source.feeder, region)).or_default();
                if epoch > link.attempt.epoch {
                    link.lost.insert(link.attempt.epoch, std::mem::take(&mut link.in_flight));
                    link.attempt = attempt;
                }
                let subject = Subject::View(LegId { view: region.table(), leg: source.leg });
                let id = FillId { subject, source: source.feeder };
                if let Some(fill) = self.fills.get_mut(&id) {
                    let fenced = fill.fenced.entry(region).or_default();
                    *fenced = epoch.max(*fenced);
                    return vec![id];
                }
            }
            Command::Absorb(batch) => {
                if matches!(decode_answer(outcome), Ok(Taken::At(position, _)) if position == batch.to) {
                    return self.batch_stored(region, &batch).into_iter().collect();
                }
            }
            Command::Write { .. } => self.written(model, region.table()),
            Command::Alter { .. } => return self.indexes_begun(model, region),
            Command::Backfill(chunk) => drop(self.chunks.insert(replica, chunk)),
            _ => {}
        }
        Vec::new()
    }

    fn written(&mut self, model: &Model, table: TableId) {
        let Some(table) = model.table(table) else { return };
        for (_, fill) in self.fills.iter_mut().filter(|(id, _)| id.source.table() == table.id) {
            for one in fill.interruptions.iter_mut().filter(|one| self.writers.get(&one.rule) == Some(&table.name)) {
                one.written.get_or_insert_with(|| fill.course.stored());
            }
        }
    }

    fn attempt(&self, source: RegionId, epoch: u64) -> Attempt {
        Attempt { epoch, node: self.leaders.get(&(source, epoch >> EPOCH_ATTEMPTS)).copied() }
    }

    fn leg_changed(&mut self, model: &Model, source: RegionId, leg: LegId, now: &Leg) -> FillId {
        let (id, attempt) = (FillId { subject: Subject::View(leg), source }, self.attempt(source, now.epoch));
        let fill = self.fills.entry(id).or_insert_with(|| {
            let def = now.view.view.as_ref();
            let rows = def.and_then(|def| def.chunk_rows).unwrap_or(self.options.fill_chunk_rows);
            let rows = def.and_then(|def| def.rate_limit).map_or(rows, |rate| rate.min(rows));
            let destinations = now.view.regions.iter().map(|region| region.id).collect();
            Fill { first_stage: model.stages(&now.view)[0].id, ..Fill::new(now.view.public_name(), rows, destinations) }
        });
        let course = &mut fill.course;
        if let Some(upto) = now.upto.filter(|_| now.round > course.rounds.len() as u64) {
            if course.rounds.is_empty() {
                fill.worked = now.epoch;
            }
            course.rounds.push(round(model, source, now.done, upto));
        }
        course.ended = if now.is_live { now.round } else { now.round.saturating_sub(1) };
        if now.is_live && !course.is_live {
            fill.finisher = Some(attempt);
        }
        fill.was_written |= !course.is_live && is_written(model, source, course);
        fill.has_died &= attempt.epoch == course.attempt.epoch;
        course.is_live = now.is_live;
        course.attempt = attempt;
        id
    }

    fn batch_stored(&mut self, destination: RegionId, batch: &Absorb) -> Option<FillId> {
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
        fill.store(Batch { destination, attempt, from, to, time: hub::now() });
        Some(id)
    }

    /// An index must be filled with the rows that its region has when the index enters the schema.
    fn indexes_begun(&mut self, model: &Model, source: RegionId) -> Vec<FillId> {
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
                begun.extend(self.with_siblings(id));
            }
        }
        begun
    }

    fn chunk_stored(&mut self, model: &Model, source: RegionId, chunk: &Chunk) -> Option<FillId> {
        let id = FillId { subject: Subject::Index(chunk.index), source };
        let fill = self.fills.get_mut(&id)?;
        fill.refused_in_a_row.0 = 0;
        let course = &mut fill.course;
        fill.was_written |= is_written(model, source, course);
        // A dead leader's last chunk may be committed by the next leader. It belongs to the old attempt.
        let is_back = self.elected.get(&source).is_some_and(|leader| leader.term == chunk.term && !leader.has_died);
        if fill.term.replace(chunk.term) != Some(chunk.term) || fill.has_died && is_back {
            fill.has_died = !is_back;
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
        fill.store(Batch { destination: source, attempt, from, to, time: hub::now() });
        Some(id)
    }
}

impl FillId {
    fn reads_stage(self, model: &Model) -> bool {
        model.table(self.source.table()).is_some_and(|table| table.is_hidden())
    }

    /// The source region as a scenario names it.
    fn region(self, model: &Model) -> Region {
        let table = model.table(self.source.table()).map(|table| table.name.clone());
        Region::Of(table.unwrap_or_default(), self.source.number())
    }
}

impl Fill {
    fn new(name: &str, batch_rows: u64, destinations: Vec<RegionId>) -> Fill {
        let course = Course { destinations, ..Course::default() };
        Fill { name: name.to_string(), batch_rows, course, begun: hub::now(), ..Fill::default() }
    }

    fn interruption(&self, rule: &str) -> Option<&Interruption> {
        self.interruptions.iter().find(|one| one.rule == rule)
    }

    fn store(&mut self, batch: Batch) {
        let has_rows = batch.from < batch.to;
        if has_rows && batch.attempt.epoch > self.worked {
            self.takeovers.push((self.course.batches.len(), self.worked));
        }
        if has_rows {
            self.worked = self.worked.max(batch.attempt.epoch);
            self.course.batches.push(batch);
        }
    }
}

fn has_snapshot(plan: &Plan) -> bool {
    plan.expect.fills.is_some() || plan.rules.iter().any(|rule| matches!(rule.on, Trigger::Fill(_)))
}

/// Whether the source has a write after the start of the first round.
fn is_written(model: &Model, source: RegionId, course: &Course) -> bool {
    let (Some(region), Some(first)) = (model.region(source), course.rounds.first()) else { return false };
    region.written(first.upto, region.sequence()).next().is_some()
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
    let mut legs_before = Vec::new();
    if let Subject::View(leg) = id.subject {
        for stage in model.table(leg.view).into_iter().flat_map(|view| model.stages(view)) {
            let before = if stage.id == leg.view { leg.leg as usize } else { usize::MAX };
            legs_before.extend(stage.view.iter().flat_map(|def| &def.legs).take(before));
        }
    }
    // A view may scan a table twice. The first scan counts.
    if legs_before.iter().any(|leg| leg.feeder == table.id) {
        return false;
    }
    match named {
        Some(region) => *region == Region::Of(table.name.clone(), id.source.number()),
        None if each => !table.is_hidden(),
        None => {
            let has_rows = |region: &RegionId| {
                model.region(*region).is_some_and(|region| region.visible(region.sequence()).next().is_some())
            };
            let first = table.regions.iter().map(|region| region.id).find(has_rows);
            legs_before.is_empty() && first.map_or(0, RegionId::number) == id.source.number()
        }
    }
}
