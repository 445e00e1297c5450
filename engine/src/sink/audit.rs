//! Reads partitions of the topic back, and corrects each key that differs from the sink's rows.
//!
//! For each [`Slice`] of the keys, an audit reads the topic, compares it with the rows at a cut, and deletes the keys
//! that are left. It compares bytes, so it also deletes a key whose columns have changed or that is in a wrong partition.
//! The sink recognizes its own messages by their producer id.
//!
//! Nothing of an audit is stored before its end. A new leader starts it again, and finds less to correct.

use std::collections::{BTreeMap, BTreeSet};

use super::Leader;
use super::json::Encoder;
use super::shipper::PageLimit;
use super::slice::{Author, Slice};
use super::topic::{Extent, Topic};
use crate::error::{Error, Result};
use crate::kafka::{Message, Metadata, Outgoing, Producer};
use crate::protocol::sink::{Due, Ledger, Tail};
use crate::protocol::source::Epoch;
use crate::types::{Attempt, Key, Sequence};

/// One step compares at most this many batches of rows, so that it keeps no old files for long.
const STEP_BATCHES: usize = 64;

pub(super) struct Audit {
    /// The entries of the ledger that it settles.
    pub due: BTreeMap<u32, Due>,
    partitions: BTreeMap<u32, Partition>,
    /// The producer ids of the sink's lineage.
    producers: BTreeSet<i64>,
    slice: Slice,
    phase: Phase,
}

struct Partition {
    extent: Extent,
    /// The next offset to read for this slice.
    next: u64,
    /// False: only the end of the partition is in doubt.
    is_whole: bool,
    /// What other producers are to the sink.
    others: Author,
}

enum Phase {
    Read,
    Compare { at: Sequence, after: Option<Key> },
    Delete,
}

/// What a step has led to.
pub(super) enum Stepped {
    /// The producer got this many corrections.
    Queued(u64),
    Ended,
    /// The log has changed under the audit, so another one must start.
    Outdated(Error),
}

impl Audit {
    /// Starts to audit the partitions that are due. Their tails in `ledger` move to the ends that it will read. Those
    /// must be logged only at its end, because the old ones may be the only evidence of a loss.
    pub async fn begin(
        leader: &Leader<'_>,
        topic: &mut Topic<'_>,
        found: &Metadata,
        attempt: Attempt,
        ledger: &mut Ledger,
    ) -> Result<Audit> {
        let due = leader.region.ledger().due;
        let extents = topic.extents(found, &due.keys().copied().collect(), ledger).await?;
        // After the ends, so that a second sink with a message before them is known.
        let lineage = leader.sinks.frontend.lineage(leader.table, Some(attempt)).await?;
        let owns_topic = !leader.sink.reuses_topic && !lineage.is_shared;

        let mut partitions = BTreeMap::new();
        for (number, mut extent) in extents {
            let due = if extent.is_truncated { due[&number].widest(Due::Loss) } else { due[&number] };
            if let Due::After(offset) = due {
                extent.offsets.start = offset.clamp(extent.offsets.start, extent.offsets.end);
            }

            // A loss may have taken the batch that fenced the older epochs.
            let has_fence = ledger.tails.get(&number).is_some_and(|tail| tail.is_fenced) && !extent.is_truncated;
            let is_fenced = has_fence && due != Due::Loss || number >= attempt.partitions;
            let end = extent.offsets.end;
            let epoch = extent.epoch.map(|number| Epoch { number, since: end });
            ledger.tails.insert(number, Tail { end, epoch, is_fenced });

            let (next, is_whole) = (extent.offsets.start, !matches!(due, Due::After(_)));
            // A loss may have taken a refill's deletion of another producer's key.
            let others = if is_whole && owns_topic { Author::Intruder } else { Author::Neighbour };
            partitions.insert(number, Partition { extent, next, is_whole, others });
        }
        let slice = Slice::first((leader.sinks.options.fill_buffer() / 2) as usize);
        Ok(Audit { due, partitions, producers: lineage.producers, slice, phase: Phase::Read })
    }

    /// Takes the next step. The producer must have sent the corrections of the last one.
    pub async fn step(
        &mut self,
        leader: &Leader<'_>,
        topic: &mut Topic<'_>,
        found: &Metadata,
        producer: &mut Producer,
    ) -> Result<Stepped> {
        match self.phase {
            Phase::Read => self.read(leader, topic, found).await,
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
        }
    }

    /// Fetches once from the first partition that the slice has not read to its end.
    async fn read(&mut self, leader: &Leader<'_>, topic: &mut Topic<'_>, found: &Metadata) -> Result<Stepped> {
        let Audit { partitions, producers, slice, .. } = self;
        let unread = partitions.iter_mut().find(|(number, one)| slice.touches(**number) && one.is_unread());
        let Some((&number, Partition { extent, next, is_whole, others })) = unread else {
            let needs_rows = !self.slice.is_empty() || self.partitions.values().any(|partition| partition.is_whole);
            self.phase = match needs_rows {
                true => Phase::Compare { at: leader.take_cut().await?, after: None },
                false => Phase::Delete,
            };
            return Ok(Stepped::Queued(0));
        };

        let (is_whole, others) = (*is_whole, *others);
        let mut visit = |producer, Message { key, value, .. }| {
            let author = if producers.contains(&producer) { Author::Sink } else { others };
            // An audit of the end alone sends only the keys that it has seen. So a deletion counts as a wrong value.
            let deletion = (!is_whole && author == Author::Sink).then_some(&b""[..]);
            if let Some(key) = key {
                slice.record((number, key), value.as_deref().or(deletion), author);
            }
        };
        Ok(match topic.read(found, number, extent, next, &mut visit).await? {
            Ok(()) => Stepped::Queued(0),
            Err(err) => Stepped::Outdated(err),
        })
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
            for shown in batch {
                let message = encoder.message(&shown.key, Some(&shown.row));
                let place = (producer.partition_of(&message.key), message.key.clone());
                let value = message.value.as_deref().expect("a row has a value");
                let partition = self.partitions.get(&place.0);
                *after = Some(shown.row_key.detached());
                if partition.is_some_and(|partition| self.slice.take_row(&place, value, partition.is_whole)) {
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
            limit.add(key.len());
            producer.push_to(partition, Outgoing { key, value: None });
            queued += 1;
        }
        if queued == 0 {
            let Some(next) = self.slice.next() else { return Stepped::Ended };
            (self.slice, self.phase) = (next, Phase::Read);
            self.partitions.values_mut().for_each(|partition| partition.next = partition.extent.offsets.start);
        }
        Stepped::Queued(queued)
    }
}

impl Partition {
    fn is_unread(&self) -> bool {
        self.next < self.extent.offsets.end
    }
}
