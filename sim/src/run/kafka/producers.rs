//! What a partition remembers of idempotent producers, and Kafka's checks of their batches. Pure.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;

use crate::oracle::sinks::Stamp;

/// A broker recognizes a copy of only this many recent batches.
const RECENT_BATCHES: usize = 5;

/// The stored batches of each producer, the oldest first.
#[derive(Clone, Default)]
pub(super) struct Producers(BTreeMap<i64, Vec<Stored>>);

#[derive(Clone)]
struct Stored {
    stamp: Stamp,
    count: i32,
    offset: u64,
}

impl Producers {
    /// Returns the offset of a batch with `count` messages: `end` if it is new, or else that of its first copy.
    pub(crate) fn admit(&mut self, stamp: Stamp, count: i32, end: u64) -> Result<u64, ResponseError> {
        let stored = self.0.entry(stamp.producer).or_default();
        // An unknown producer may start anywhere, because retention may have deleted its batches.
        if let Some(last) = stored.last() {
            if stamp.epoch < last.stamp.epoch {
                return Err(ResponseError::InvalidProducerEpoch);
            }
            let mut recent = stored.iter().rev().take(RECENT_BATCHES);
            if let Some(first) = recent.find(|one| (one.stamp, one.count) == (stamp, count)) {
                return Ok(first.offset);
            }
            let expected = if stamp.epoch == last.stamp.epoch { last.stamp.sequence + last.count } else { 0 };
            if stamp.sequence != expected {
                return Err(ResponseError::OutOfOrderSequenceNumber);
            }
        }
        stored.push(Stored { stamp, count, offset: end });
        Ok(end)
    }

    /// Forgets the batches from the offset `end` on. Returns whether there was one.
    pub(crate) fn truncate(&mut self, end: u64) -> bool {
        self.0.values_mut().flat_map(|stored| stored.extract_if(.., |one| one.offset >= end)).count() > 0
    }
}
