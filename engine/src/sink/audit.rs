//! Reads partitions of the topic back, and corrects each key that differs from the sink's rows.
//!
//! For each [`Slice`] of the keys, an audit reads the topic, compares it with the rows at a cut, and deletes the keys
//! that are left. It compares bytes, so it also deletes a key that is in a wrong partition.
//! The sink recognizes its own messages by their producer id and epoch, and by the first field of their keys.
//!
//! A partition with held keys (`interrupted`) may have no batch of this epoch yet. The audit then reads all of it, and
//! ends with the deletion of a held key that has no value there. That removes nothing, and fences the late batches.
//!
//! Passes continue while an audit reads. A partition that cannot be read is left to a later audit. An audit stores no
//! position: a new leader starts it again, and finds less to correct.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::Leader;
use super::interrupted::Held;
use super::json::Encoder;
use super::shipper::PageLimit;
use super::slice::{Author, Found, Slice};
use super::topic::{Cursor, Extent, Origin, Topic, Unreadable};
use crate::error::{Error, Result};
use crate::kafka::{Message, Metadata, Outgoing, Producer};
use crate::protocol::sink::{Due, Ledger, Retained, Ship, Tail};
use crate::types::{Attempt, Key, Lineage, Sequence};

/// One step compares at most this many batches of rows, so that it keeps no old files for long.
const STEP_BATCHES: usize = 64;

/// What an audit does in one partition.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Task {
    Repair(Due),
    /// Counts the keys that retention has removed, and sends nothing.
    Count,
}

pub(super) struct Audit {
    partitions: BTreeMap<u32, Partition>,
    /// The partitions that stay due, each with the cause.
    pub stuck: BTreeMap<u32, Error>,
    lineage: Lineage,
    slice: Slice,
    phase: Phase,
}

struct Partition {
    task: Task,
    extent: Extent,
    /// The messages before this offset are read only for `candidates`.
    since: u64,
    /// The keys whose deletion could fence the partition, each with whether another producer has its last value.
    candidates: BTreeMap<Bytes, bool>,
    /// For this slice.
    cursor: Cursor,
    /// The keys of other producers before this end are deleted.
    swept: Option<Tail>,
    retained: Retained,
}

enum Phase {
    Read,
    /// Reads what the passes have sent meanwhile.
    CatchUp,
    Compare {
        at: Sequence,
        after: Option<Key>,
    },
    Delete,
    /// The last slice is done, and the producer has the fences.
    Fence,
}

/// What a step has led to.
pub(super) enum Stepped {
    /// The producer got this many corrections.
    Queued(u64),
    Ended,
}

impl Audit {
    /// Starts these tasks. The tails of the partitions to repair move to the ends that it will read.
    pub(crate) async fn begin(
        leader: &Leader<'_>,
        topic: &mut Topic<'_>,
        found: &Metadata,
        attempt: Attempt,
        tasks: BTreeMap<u32, Task>,
        mut held: BTreeMap<u32, Held>,
        ledger: &mut Ledger,
    ) -> Result<Audit> {
        let extents = topic.extents(found, &tasks.keys().copied().collect(), ledger).await?;
        // After the ends, so that a second sink with a message before them is known.
        let mut lineage = leader.sinks.frontend.lineage(leader.table, Some(attempt)).await?;
        if lineage.has_topic_alone(leader.sink) {
            // The topic was empty, so each message of an inherited epoch is from a dropped sink's late batch.
            lineage.inherited.clear();
        }

        // An old tail may be the only evidence of a loss.
        extents
            .iter()
            .filter(|(_, extent)| extent.is_truncated)
            .for_each(|(number, _)| ledger.doubt(*number, Due::Loss));
        leader.log_doubts(ledger).await?;
        ledger.due.clear();
        let due = leader.region.ledger().due;
        let may_sweep = leader.sink.sweeps && lineage.has_topic_alone(leader.sink);
        let swept = if may_sweep { bound_sweep(leader, &extents, &due).await? } else { BTreeMap::new() };

        let done = leader.region.shipping().done;
        let mut partitions = BTreeMap::new();
        for (number, mut extent) in extents {
            let task = match due.get(&number) {
                Some(due) if due.is_whole() || tasks[&number] != Task::Count => Task::Repair(*due),
                _ => Task::Count,
            };
            let mut held = held.remove(&number).filter(|_| task != Task::Count);
            // Retention has removed what would show who has these keys. The sink reports that.
            if let Some(held) = held.as_mut().filter(|held| held.since < extent.offsets.start) {
                held.candidates.clear();
            }
            let since = match task {
                Task::Repair(Due::After(offset)) => held.as_ref().map_or(offset, |held| held.since.min(offset)),
                _ => 0,
            };
            let candidates =
                BTreeMap::from_iter(held.into_iter().flat_map(|held| held.candidates).map(|key| (key, false)));
            if candidates.is_empty() {
                extent.offsets.start = since.clamp(extent.offsets.start, extent.offsets.end);
            }
            if let Task::Repair(due) = task {
                // A loss may have taken the batch that fenced the older epochs.
                let has_fence = ledger.tails.get(&number).is_some_and(|tail| tail.is_fenced) && !extent.is_truncated;
                let is_fenced = has_fence && due != Due::Loss || number >= attempt.partitions;
                ledger.tails.insert(number, Tail::at(extent.offsets.end, extent.epoch, is_fenced));
            }
            let swept = swept.get(&number).copied();
            // Later messages of the sink follow its tail.
            let oldest = ledger.tails.get(&number).map_or(0, |tail| tail.end).max(extent.offsets.start);
            let retained = Retained { oldest, done, ..Retained::default() };
            let cursor = Cursor::default();
            partitions.insert(number, Partition { task, extent, since, candidates, cursor, swept, retained });
        }
        let slice = Slice::first((leader.sinks.options.fill_buffer() / 2) as usize);
        Ok(Audit { partitions, stuck: BTreeMap::new(), lineage, slice, phase: Phase::Read })
    }

    /// Whether a pass may run before the next step. Otherwise a correction could take a key back.
    pub(crate) fn allows_a_pass(&self) -> bool {
        matches!(self.phase, Phase::Read)
    }

    /// Whether the last corrections are only fences.
    pub(crate) fn is_fencing(&self) -> bool {
        matches!(self.phase, Phase::Fence)
    }

    /// The partitions that it has repaired, each with the cause and the first offset that it could read.
    pub(crate) fn repaired(&self) -> impl Iterator<Item = (u32, Due, u64)> {
        self.partitions.iter().filter_map(|(number, partition)| match partition.task {
            Task::Repair(due) if !self.stuck.contains_key(number) => {
                Some((*number, due, partition.extent.offsets.start))
            }
            _ => None,
        })
    }

    /// The entry that ends it.
    pub(crate) fn findings(&self, news: Ledger) -> Ship {
        let (mut audited, mut retained) = (BTreeMap::new(), BTreeMap::new());
        for (number, partition) in self.partitions.iter().filter(|(number, _)| !self.stuck.contains_key(number)) {
            if let Task::Repair(due) = partition.task {
                audited.insert(*number, due);
            }
            if partition.is_whole() {
                retained.insert(*number, partition.retained);
            }
        }
        Ship::Findings { audited, news, retained }
    }

    /// Takes the next step. The producer must have sent the corrections of the last one.
    pub(crate) async fn step(
        &mut self,
        leader: &Leader<'_>,
        topic: &mut Topic<'_>,
        found: &Metadata,
        producer: &mut Producer,
        ledger: &Ledger,
    ) -> Result<Stepped> {
        match self.phase {
            Phase::Read | Phase::CatchUp => {
                let read = self.read(leader, topic, found, ledger).await;
                read.inspect_err(|_| self.phase = Phase::Read).map(|()| Stepped::Queued(0))
            }
            Phase::Compare { .. } => match self.compare(leader, producer).await {
                Err(Error::TooOld { .. }) => {
                    let newer = leader.take_cut().await?;
                    if let Phase::Compare { at, .. } = &mut self.phase {
                        *at = newer;
                    }
                    Ok(Stepped::Queued(0))
                }
                compared => compared.map(Stepped::Queued).map_err(|err| leader.region.noticed(err)),
            },
            Phase::Delete => Ok(self.delete(leader, producer)),
            Phase::Fence => Ok(Stepped::Ended),
        }
    }

    /// Fetches once from the first partition that the slice has not read to its end.
    async fn read(
        &mut self,
        leader: &Leader<'_>,
        topic: &mut Topic<'_>,
        found: &Metadata,
        ledger: &Ledger,
    ) -> Result<()> {
        let Audit { partitions, lineage, slice, .. } = self;
        let unread =
            partitions.iter_mut().find(|(number, one)| slice.touches(**number) && !one.cursor.has_read(&one.extent));
        let Some((&number, partition)) = unread else { return self.end_reading(leader, topic, found, ledger).await };

        let own = if partition.is_whole() { Author::Sink } else { Author::LateSink };
        let Partition { task, extent, since, candidates, cursor, swept, .. } = partition;
        let encoder = Encoder::new(&leader.table.schema, leader.sink);
        let mut visit = |origin: Origin, Message { offset, key, value, .. }| {
            let Some(key) = key else { return };
            // A rebuilt cluster may have given the id to another producer too.
            let fits = value.is_none() || encoder.may_have_written(&key);
            let author = match *swept {
                _ if fits && lineage.owns(origin.producer) => own,
                Some(swept) if is_swept(swept, *task, offset, origin.epoch) => Author::Intruder,
                _ => Author::Neighbour,
            };
            // The deletion of another producer may be aborted, so it frees no key.
            if let Some(is_taken) = candidates.get_mut(&key) {
                *is_taken = author != own && (*is_taken || value.is_some());
            }
            if offset >= *since {
                slice.record((number, key), offset, value.as_deref(), author);
            }
        };
        if let Err(cause) = topic.read(found, number, extent, cursor, &mut visit).await? {
            self.partitions.remove(&number);
            if let Unreadable::Failed(err) = cause {
                self.stuck.insert(number, err);
            }
        }
        Ok(())
    }

    async fn end_reading(
        &mut self,
        leader: &Leader<'_>,
        topic: &mut Topic<'_>,
        found: &Metadata,
        ledger: &Ledger,
    ) -> Result<()> {
        // Another producer may have taken a candidate during a long read.
        let unfenced = self.partitions.iter().filter(|(_, one)| !one.candidates.is_empty());
        let unfenced = BTreeSet::from_iter(unfenced.map(|(number, _)| *number));
        let must_catch_up = matches!(self.phase, Phase::Read) && !unfenced.is_empty();
        if must_catch_up {
            for (number, now) in topic.extents(found, &unfenced, ledger).await? {
                let extent = &mut self.partitions.get_mut(&number).expect("it was just listed").extent;
                if !now.is_truncated && now.offsets.end > extent.offsets.end {
                    (extent.offsets.end, extent.epoch) = (now.offsets.end, now.epoch);
                }
            }
        }

        let has_work = must_catch_up || !self.slice.is_empty() || self.partitions.values().any(Partition::is_whole);
        self.phase = match self.phase {
            _ if !has_work => Phase::Delete,
            Phase::Read => {
                for (number, Partition { extent, .. }) in &mut self.partitions {
                    if let Some(tail) = ledger.tails.get(number).filter(|tail| tail.end > extent.offsets.end) {
                        (extent.offsets.end, extent.epoch) = (tail.end, tail.epoch.map(|epoch| epoch.number));
                    }
                }
                Phase::CatchUp
            }
            _ => Phase::Compare { at: leader.take_cut().await?, after: None },
        };
        Ok(())
    }

    /// Queues a page of the rows that the topic lacks.
    async fn compare(&mut self, leader: &Leader<'_>, producer: &mut Producer) -> Result<u64> {
        let Phase::Compare { at, after } = &mut self.phase else { unreachable!("the caller has checked the phase") };
        let encoder = Encoder::new(&leader.table.schema, leader.sink);
        let mut rows = leader.region.shown_rows(*at, after.as_ref())?;
        let mut limit = PageLimit::of(leader);
        let mut queued = 0;
        for _ in 0..STEP_BATCHES {
            let batch = rows.next_batch().await?;
            if batch.is_empty() {
                self.phase = Phase::Delete;
                break;
            }
            let claims = leader.region.claims(batch.iter().map(|shown| &shown.key[..]).collect()).await?;
            let messages = Vec::from_iter(batch.iter().map(|shown| encoder.message(&shown.key, Some(&shown.row))));
            let places = Vec::from_iter(messages.iter().map(|one| (producer.partition_of(&one.key), one.key.clone())));

            // An earlier region or attempt has sent these keys. A pass must delete them when their rows go.
            let inherited =
                claims.iter().zip(&places).filter(|((_, exists), place)| !exists && self.slice.contains(place));
            let inherited = Vec::from_iter(inherited.map(|((claim, _), _)| claim.clone()));
            leader.claim(inherited).await?;

            for (((shown, (_, is_claimed)), message), place) in batch.iter().zip(claims).zip(messages).zip(places) {
                *after = Some(shown.row_key.detached());
                let Some(partition) = self.partitions.get_mut(&place.0) else { continue };
                let value = message.value.as_deref().expect("a row has a value");
                if self.slice.covers(&place) && partition.check_row(self.slice.remove(&place), value, is_claimed) {
                    limit.add(message.bytes());
                    producer.push(message);
                    queued += 1;
                }
                if limit.is_reached() {
                    return Ok(queued);
                }
            }
        }
        Ok(queued)
    }

    /// Queues a page of deletions, or moves on to the next slice.
    fn delete(&mut self, leader: &Leader<'_>, producer: &mut Producer) -> Stepped {
        let mut limit = PageLimit::of(leader);
        let mut queued = 0;
        while !limit.is_reached()
            && let Some((partition, key)) = self.slice.take_leftover()
        {
            if self.partitions.get(&partition).is_none_or(|partition| partition.task == Task::Count) {
                continue;
            }
            limit.add(key.len());
            producer.push_to(partition, Outgoing { key, value: None });
            queued += 1;
        }
        if queued == 0 {
            let Some(next) = self.slice.next() else { return self.fence(producer) };
            (self.slice, self.phase) = (next, Phase::Read);
            self.partitions.values_mut().for_each(|partition| partition.cursor = Cursor::default());
        }
        Stepped::Queued(queued)
    }

    /// Queues one deletion for each partition that has candidates, and still no batch of this epoch.
    fn fence(&mut self, producer: &mut Producer) -> Stepped {
        self.phase = Phase::Fence;
        let mut queued = 0;
        for (number, partition) in &self.partitions {
            let free = partition.candidates.iter().filter(|(_, is_taken)| !**is_taken).map(|(key, _)| key);
            if let Some(key) = free.min_by_key(|key| key.len())
                && !producer.has_fenced(*number)
            {
                producer.push_to(*number, Outgoing { key: key.clone(), value: None });
                queued += 1;
            }
        }
        if queued == 0 { Stepped::Ended } else { Stepped::Queued(queued) }
    }
}

impl Partition {
    fn is_whole(&self) -> bool {
        !matches!(self.task, Task::Repair(Due::After(_)))
    }

    /// Notes what the partition has of a row. Returns whether the audit must send the row.
    fn check_row(&mut self, found: Option<Found>, value: &[u8], is_claimed: bool) -> bool {
        let repairs = self.task != Task::Count;
        // Retention may have removed the message since it was read.
        match found.filter(|found| found.offset >= self.extent.offsets.start) {
            Some(found) if repairs && !found.has(value) => return true,
            Some(found) => self.retained.oldest = self.retained.oldest.min(found.offset),
            // A row without a claim has a mark.
            None if !is_claimed || !self.is_whole() => {}
            None if repairs => return true,
            None => self.retained.expired_keys += 1,
        }
        false
    }
}

/// Logs the ends of the partitions at the refill's first audit, and returns them.
async fn bound_sweep(
    leader: &Leader<'_>,
    extents: &BTreeMap<u32, Extent>,
    due: &BTreeMap<u32, Due>,
) -> Result<BTreeMap<u32, Tail>> {
    let swept = leader.region.custody().swept;
    let new = extents.iter().filter(|(number, _)| due.get(number) == Some(&Due::Refill) && !swept.contains_key(number));
    let new = BTreeMap::from_iter(new.map(|(number, log)| (*number, Tail::at(log.offsets.end, log.epoch, false))));
    if !new.is_empty() {
        leader.log(Ship::Sweep(new)).await?;
    }
    Ok(leader.region.custody().swept)
}

/// Whether a message was in the partition at the refill. After a loss, only its epoch tells it from a new one.
fn is_swept(swept: Tail, task: Task, offset: u64, epoch: Option<u32>) -> bool {
    let is_older = match swept.epoch.zip(epoch) {
        Some((then, epoch)) => epoch <= then.number,
        None => task == Task::Repair(Due::Refill),
    };
    offset < swept.end && is_older
}
