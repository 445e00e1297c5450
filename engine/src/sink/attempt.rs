//! Step 1: takes the next producer epoch of the sink's lineage, and decides how its keys are spread over the topic.
//!
//! Each key stays in its partition, even if the topic gains partitions. Keys get new partitions only if the topic is
//! deleted and created again.
//!
//! A sink takes a new producer id in these cases, and the topic's messages then count as those of other producers:
//!
//! * The topic is in another Kafka cluster.
//! * The topic has a new id and the sink has `reuse_topic`, unless the sink recognizes one of its messages there. Such
//!   a message has the sink's producer id and first key column, and is no newer than its last acknowledged batch.
//!
//! A sink also takes a new id after 32,767 epochs, and after its topic is created again unless the broker's next id is
//! higher than its own. Each broker has its own block of ids, so that can happen with several brokers. A new id does
//! not fence the late batches of the old one.

use std::collections::BTreeMap;

use super::Leader;
use super::json::Encoder;
use super::topic::{Cursor, Extent, Origin, Topic, Unreadable};
use crate::error::{Error, Invalid, Result};
use crate::event::Event;
use crate::kafka::{Message, Metadata};
use crate::protocol::sink::{Due, Ledger, Ship, Tail};
use crate::source::reports::busy;
use crate::types::{Attempt, Lineage, Tenure};

/// Who has written to a topic that is new to the sink.
#[derive(Default)]
struct Authors {
    has_other: bool,
    /// A message has the sink's producer id and a key like the sink's.
    has_likely_own: bool,
    /// Such a message is no newer than the sink's last batch, so no rebuilt cluster has got it.
    has_own: bool,
}

impl Leader<'_> {
    /// Logs the attempt that follows `after`, the newest one of this region.
    pub(super) async fn start(
        &self,
        topic: &mut Topic<'_>,
        after: Option<Attempt>,
        found: Metadata,
    ) -> Result<Attempt> {
        let frontend = &self.sinks.frontend;
        if after.is_none() {
            frontend.check_next_feeder(self.table).await?;
        }
        let was = frontend.lineage(self.table, after).await?;
        let mut is = was.clone();

        let last = after.or(was.attempt);
        let found = match last {
            // The first broker to answer may be one that reports no ids.
            Some(last) if after.is_none() && found.id != last.topic_id => topic.describe_anew(last.topic_id).await?,
            _ => found,
        };
        let has_moved = found.is_outside(was.cluster.as_ref());
        if has_moved && after.is_some() {
            self.stop().await?;
            return Err(busy("the topic is in another Kafka cluster now".into()));
        }
        let same = last.filter(|last| after.is_some() || !has_moved && is_same_topic(last, &found));
        let (topic_id, partitions) = match same {
            Some(last) => (if last.topic_id == 0 { found.id } else { last.topic_id }, last.partitions),
            None => {
                // A rebuilt cluster gives out the same producer ids again.
                if has_moved || was.cluster.is_none() {
                    is.producers.clear();
                }
                (found.id, self.adopt(topic, &found, &mut is).await?)
            }
        };

        let own = was.attempt.filter(|last| is.producers.contains(&last.producer) && last.epoch < i16::MAX - 1);
        let (producer, epoch) = match own {
            Some(last) => (last.producer, last.epoch + 1),
            None => self.first_epoch(topic, &found, &mut is).await?,
        };
        is.cluster = found.cluster.clone().or(is.cluster);
        let attempt = Attempt { producer, epoch, topic_id, partitions };
        is.record(attempt);
        if !frontend.change_lineage(self.table, &was, &is).await? {
            return Err(busy("another leader of the sink has taken an epoch".into()));
        }

        // An earlier region of the sink may have left anything in any partition.
        if after.is_none() && was.attempt.is_some() {
            let due = (0..found.leaders.len() as u32).map(|partition| (partition, Due::Refill)).collect();
            self.log(Ship::note(Ledger { due, ..Ledger::default() })).await?;
        }
        // A dropped sink's late batch can reach each partition that this sink has not written to.
        if was.attempt.is_none() && is.inherited.contains_key(&producer) && is.has_topic_alone(self.sink) {
            let tails = (0..partitions).map(|partition| (partition, Tail::at(0, None, false))).collect();
            self.log(Ship::note(Ledger { tails, ..Ledger::default() })).await?;
        }
        if after.is_some() && !self.region.custody().has_claims {
            self.claim_all().await.map_err(|err| self.region.noticed(err))?;
        }
        let sequence = self.log(Ship::Begin { after, attempt }).await?;
        self.sinks.events.detail(|| Event::SinkResumed {
            region: self.region.region(),
            producer: producer as u64,
            epoch: epoch as u64,
            sequence,
        });
        Ok(attempt)
    }

    /// The producer id and epoch of a lineage that has none to go on with. The id of a dropped sink of the topic is
    /// preferred, because only that fences its late batches.
    async fn first_epoch(&self, topic: &mut Topic<'_>, found: &Metadata, lineage: &mut Lineage) -> Result<(i64, i16)> {
        let new = topic.new_producer_id(found).await?;
        let can_inherit = |tenure: &&Tenure| {
            // A late batch also reaches a topic that was created again. But a rebuilt cluster gives out its id again.
            let is_same_cluster =
                is_same_topic(&tenure.attempt, found) || !self.sink.reuses_topic && new > tenure.attempt.producer;
            is_same_cluster && !found.is_outside(tenure.cluster.as_ref()) && tenure.attempt.epoch < i16::MAX - 1
        };
        let Some(last) = lineage.predecessors.iter().find(can_inherit).map(|tenure| tenure.attempt) else {
            return Ok((new, 0));
        };
        lineage.inherited.insert(last.producer, last.epoch + 1);
        Ok((last.producer, last.epoch + 1))
    }

    /// Accepts a topic that is new to the sink. Returns the number of partitions that its keys are spread over.
    async fn adopt(&self, topic: &mut Topic<'_>, found: &Metadata, lineage: &mut Lineage) -> Result<u32> {
        let count = found.leaders.len() as u32;
        let mut extents = topic.extents(found, &(0..count).collect(), &Ledger::default()).await?;
        let is_empty = extents.values().all(|extent| extent.offsets.is_empty());
        lineage.is_shared = !is_empty && self.sink.reuses_topic;

        // The topic may only have a new id, or may have got a batch for the deleted topic of this name.
        let may_take_over = self.sink.reuses_topic || self.sink.is_requested_refill();
        let authors = if may_take_over && !lineage.producers.is_empty() {
            self.find_authors(topic, found, &mut extents, lineage).await?
        } else {
            Authors { has_other: !is_empty, ..Authors::default() }
        };
        if authors.has_other && !self.sink.reuses_topic {
            let message = format!(
                "topic {:?} has messages, and the sink would not delete their keys; delete the topic and create it \
                 again, or keep those keys in the topic by REFILL SINK .. WITH (reuse_topic = true)",
                self.sink.topic
            );
            return Err(Error::invalid(Invalid::Option, message));
        }

        // Only the old id fences a late batch. But a rebuilt cluster may have kept its own id, and gives that one out
        // again.
        if let Some(&newest) = lineage.producers.last()
            && !authors.has_own
        {
            let keeps_id = !self.sink.reuses_topic && topic.new_producer_id(found).await? > newest;
            if keeps_id || authors.has_likely_own {
                let sink = &self.table.name;
                tracing::warn!(%sink, id = newest, keeps_id, "a rebuilt Kafka may give a sink's id to another producer");
            }
            if !keeps_id {
                lineage.producers.clear();
            }
        }
        let earlier = lineage.attempt.map(|last| last.partitions).filter(|earlier| !is_empty && *earlier <= count);
        Ok(earlier.unwrap_or(count))
    }

    /// Reads the topic until its adoption is decided.
    async fn find_authors(
        &self,
        topic: &mut Topic<'_>,
        found: &Metadata,
        extents: &mut BTreeMap<u32, Extent>,
        lineage: &Lineage,
    ) -> Result<Authors> {
        let encoder = Encoder::new(&self.table.schema, self.sink);
        let sent_ms = self.sink.heritage().sent_ms;
        let is_decided = |authors: &Authors| if self.sink.reuses_topic { authors.has_own } else { authors.has_other };
        let mut authors = Authors::default();
        for (partition, extent) in extents {
            let mut cursor = Cursor::default();
            while !is_decided(&authors) && !cursor.has_read(extent) {
                let mut visit = |origin: Origin, Message { key, value, timestamp, .. }| {
                    let has_id = lineage.owns(origin.producer);
                    if has_id && key.is_some_and(|key| encoder.may_have_written(&key)) {
                        authors.has_likely_own = true;
                        authors.has_own |= timestamp.is_some_and(|ms| ms <= sent_ms);
                    } else {
                        // An audit may have deleted keys of any form.
                        authors.has_other |= !has_id || value.is_some();
                    }
                };
                topic.read(found, *partition, extent, &mut cursor, &mut visit).await?.map_err(|cause| match cause {
                    Unreadable::Truncated => busy(format!("partition {partition} has changed while it was read")),
                    Unreadable::Failed(err) => err,
                })?;
            }
        }
        Ok(authors)
    }
}

/// An id of 0 is unknown. A topic never loses partitions.
fn is_same_topic(last: &Attempt, found: &Metadata) -> bool {
    match last.topic_id {
        0 => found.leaders.len() >= last.partitions as usize,
        id => found.id == 0 || found.id == id,
    }
}
