//! One epoch of an idempotent producer: which batch goes to which partition next. Pure.
//!
//! Each partition has one batch in flight. A broker recognizes a resent batch by its sequence numbers alone. So the
//! numbers of a batch that may be stored are never given to other messages.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::error::{Error, Result};

/// A message to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Outgoing {
    pub key: Bytes,
    /// None deletes the key.
    pub value: Option<Bytes>,
}

/// A record batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Batch {
    pub partition: u32,
    pub producer: i64,
    pub epoch: i16,
    /// The number of its first message.
    pub sequence: i32,
    pub messages: Vec<Outgoing>,
}

/// What became of a batch.
#[derive(Clone, Debug)]
pub(crate) enum Verdict {
    /// With the offset of its first message, if the broker reports that.
    Stored(Option<u64>),
    TooLarge(Error),
    /// The broker lacks the batch before it, so it may have lost messages.
    Gap(Error),
    /// The broker expects another epoch, or does not know the producer.
    OutOfStep(Error),
    /// It may be stored, now or later.
    Unknown(Error),
}

/// See the module.
pub(crate) struct Producer {
    id: i64,
    epoch: i16,
    /// The number of partitions that keys are spread over.
    partitions: u32,
    /// By partition.
    queues: Vec<Queue>,
    /// Half of the smallest batch of several messages that was too large.
    batch_bytes_max: usize,
    /// The messages that were too large alone, each with its partition and the broker's error.
    oversized: Vec<(Outgoing, u32, Error)>,
    is_out_of_step: bool,
}

#[derive(Default)]
struct Queue {
    /// The number of its first message.
    sequence: i32,
    messages: VecDeque<Outgoing>,
    /// So many messages from the front are a batch that may be stored.
    in_doubt: usize,
}

impl Outgoing {
    pub(crate) fn bytes(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

impl Producer {
    pub(crate) fn new(id: i64, epoch: i16, partitions: u32) -> Producer {
        let (partitions, queues, oversized) = (partitions.max(1), Vec::new(), Vec::new());
        Producer { id, epoch, partitions, queues, batch_bytes_max: usize::MAX, oversized, is_out_of_step: false }
    }

    /// The partition that Kafka's own producer would choose.
    pub(crate) fn partition_of(&self, key: &[u8]) -> u32 {
        (murmur2(key) & 0x7fff_ffff) % self.partitions
    }

    /// Queues the message for the partition of its key.
    pub(crate) fn push(&mut self, message: Outgoing) {
        self.push_to(self.partition_of(&message.key), message);
    }

    pub(crate) fn push_to(&mut self, partition: u32, message: Outgoing) {
        self.queues.resize_with(self.queues.len().max(partition as usize + 1), Queue::default);
        self.queues[partition as usize].messages.push_back(message);
    }

    /// Whether every message is stored, or was taken as oversized.
    pub(crate) fn is_idle(&self) -> bool {
        self.oversized.is_empty() && self.queues.iter().all(|queue| queue.messages.is_empty())
    }

    /// The next batch of each partition that has messages. Each needs a [verdict](Producer::record) before the next
    /// call.
    pub(crate) fn batches(&self) -> Vec<Batch> {
        let batch = |(partition, queue): (u32, &Queue)| {
            let count = if queue.in_doubt > 0 { queue.in_doubt } else { queue.fitting(self.batch_bytes_max) };
            let messages = queue.messages.iter().take(count).cloned().collect();
            Batch { partition, producer: self.id, epoch: self.epoch, sequence: queue.sequence, messages }
        };
        (0..).zip(&self.queues).filter(|(_, queue)| !queue.messages.is_empty()).map(batch).collect()
    }

    /// Whether the partition has stored a batch of this epoch, and so refuses older ones.
    pub(crate) fn has_fenced(&self, partition: u32) -> bool {
        self.queues.get(partition as usize).is_some_and(|queue| queue.sequence > 0)
    }

    /// Whether the partition's next batch may be stored already.
    pub(crate) fn is_in_doubt(&self, partition: u32) -> bool {
        self.queues[partition as usize].in_doubt > 0
    }

    /// Returns the verdict's error, unless the next batch can follow at once.
    pub(crate) fn record(&mut self, batch: &Batch, verdict: Verdict) -> Result<()> {
        let queue = &mut self.queues[batch.partition as usize];
        let count = batch.messages.len();
        match verdict {
            Verdict::Stored(_) => {
                queue.messages.drain(..count);
                queue.sequence += count as i32;
                queue.in_doubt = 0;
            }
            Verdict::TooLarge(err) if queue.in_doubt == 0 && count == 1 => {
                self.oversized.extend(queue.messages.pop_front().map(|message| (message, batch.partition, err)));
            }
            Verdict::TooLarge(_) if queue.in_doubt == 0 => {
                let bytes: usize = batch.messages.iter().map(Outgoing::bytes).sum();
                self.batch_bytes_max = self.batch_bytes_max.min(bytes / 2);
            }
            Verdict::TooLarge(err) | Verdict::Gap(err) | Verdict::OutOfStep(err) => {
                self.is_out_of_step = true;
                return Err(err);
            }
            Verdict::Unknown(err) => {
                queue.in_doubt = count;
                return Err(err);
            }
        }
        Ok(())
    }

    /// Takes the messages that were left out because of their size.
    pub(crate) fn take_oversized(&mut self) -> Vec<(Outgoing, u32, Error)> {
        std::mem::take(&mut self.oversized)
    }

    /// Whether further messages need a new epoch. That also keeps sequence numbers from wrapping around.
    pub(crate) fn is_spent(&self) -> bool {
        self.is_out_of_step || self.queues.iter().any(|queue| queue.sequence > i32::MAX / 2)
    }
}

impl Queue {
    /// How many messages from the front have at most `bytes_max` together. At least one.
    fn fitting(&self, bytes_max: usize) -> usize {
        let sizes = self.messages.iter().scan(0, |bytes, message| {
            *bytes += message.bytes();
            Some(*bytes)
        });
        sizes.take_while(|bytes| *bytes <= bytes_max).count().max(1)
    }
}

/// MurmurHash2 with Kafka's seed. It must never change, or keys would move to other partitions.
fn murmur2(key: &[u8]) -> u32 {
    let mix = |value: u32| value.wrapping_mul(0x5bd1_e995);
    let shift = |value: u32, bits: u32| value ^ (value >> bits);

    let (words, tail) = key.as_chunks();
    let seed = 0x9747_b28c ^ key.len() as u32;
    let mut hash = words.iter().fold(seed, |hash, word| mix(hash) ^ mix(shift(mix(u32::from_le_bytes(*word)), 24)));
    if !tail.is_empty() {
        hash = mix(hash ^ tail.iter().rev().fold(0, |word, byte| word << 8 | u32::from(*byte)));
    }
    shift(mix(shift(hash, 13)), 15)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_keys(keys: &[&'static str]) -> Producer {
        let mut producer = Producer::new(1, 0, 1);
        keys.iter().for_each(|key| producer.push(Outgoing { key: Bytes::from_static(key.as_bytes()), value: None }));
        producer
    }

    #[test]
    fn keys_are_hashed_as_by_kafka() {
        let hashes = ["21", "foobar", "abc"].map(|key| murmur2(key.as_bytes()) as i32);
        assert_eq!(hashes, [-973_932_308, -790_332_482, 479_470_107]);
    }

    #[test]
    fn only_a_message_that_is_too_large_alone_is_left_out() {
        let mut producer = with_keys(&["a", "b", "too large", "c"]);
        let mut stored = Vec::new();
        while let Some(batch) = producer.batches().pop() {
            let fits = batch.messages.iter().map(Outgoing::bytes).sum::<usize>() <= 4;
            stored.extend(fits.then_some((batch.sequence, batch.messages.len())));
            producer
                .record(&batch, if fits { Verdict::Stored(None) } else { Verdict::TooLarge(Error::Stopped) })
                .unwrap();
        }
        assert_eq!(stored, [(0, 2), (2, 1)]);
        assert_eq!(producer.take_oversized()[0].0.key, "too large");
    }

    #[test]
    fn the_numbers_of_a_batch_in_doubt_are_not_used_again() {
        let mut producer = with_keys(&["a"]);
        let first = producer.batches();
        producer.record(&first[0], Verdict::Unknown(Error::Stopped)).unwrap_err();
        producer.push(first[0].messages[0].clone());
        assert_eq!(producer.batches(), first);

        producer.record(&first[0], Verdict::TooLarge(Error::Stopped)).unwrap_err();
        assert!(producer.is_spent());
    }
}
