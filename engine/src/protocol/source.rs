//! What the reader of a source sends to the regions of its table, and what they store of the topic.

use serde::{Deserialize, Serialize};

use super::region::WriteRequest;
use crate::types::SourceDef;

/// A change to a region of a source. Each is conditional on the region's offsets, so a resent or late one has no effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Feed {
    /// Adds partitions. It has no effect unless the region has exactly `first` partitions.
    Begin {
        /// The id of the topic, or 0 if the broker reports none.
        topic_id: u128,
        /// The number of the first new partition.
        first: u32,
        /// The first offset to read in each new partition.
        starts: Vec<u64>,
    },
    /// Rows and offsets.
    Rows(Delivery),
    /// In region 0: an error has stopped the source.
    Stop(Stopped),
}

/// A region's share of some messages. The region refuses it as a conflict unless each span starts at its stored offset.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// The messages that it covers, at most one span for each partition.
    pub spans: Vec<Span>,
    /// The region's rows of these messages, span after span. `write.rows` is empty if it has none.
    pub write: WriteRequest,
}

/// Consecutive offsets of one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// The partition.
    pub partition: u32,
    /// The first offset.
    pub from: u64,
    /// The offset after the last one.
    pub to: u64,
    /// The number of messages in it that could not be decoded.
    pub skipped: u64,
    /// The offset and the cause of the last of them.
    pub last_skipped: Option<String>,
}

/// The error that stopped a source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stopped {
    /// [`SourceDef::resumes`] at that time.
    pub resumes: u64,
    /// The partition.
    pub partition: u32,
    /// The offset that could not be read.
    pub offset: u64,
    /// The partition, the offset and the cause, in words.
    pub reason: String,
}

/// How far a region is with the topic. It is part of the region's replicated metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offsets {
    /// See [`Feed::Begin`].
    pub topic_id: u128,
    /// By partition number.
    pub partitions: Vec<PartitionOffsets>,
    /// In region 0: the last error that stopped the source.
    pub stopped: Option<Stopped>,
}

/// How far a region is with one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionOffsets {
    /// Where reading began.
    pub start: u64,
    /// The region has its rows of all messages before this offset, and of no later one.
    pub next: u64,
    /// The number of messages before `next` that could not be decoded.
    pub skipped: u64,
    /// The offset and the cause of the last of them.
    pub last_skipped: Option<String>,
}

/// The answer of a region's leader to [`Request::Offsets`](super::Request::Offsets).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceStatus {
    /// What the region has stored.
    pub offsets: Offsets,
    /// If requested: the end of each partition, as its broker reports it now. None: the broker did not answer.
    pub ends: Vec<Option<u64>>,
    /// In region 0: the errors that the reader is retrying, each with its partition. None: it concerns all partitions.
    pub errors: Vec<(Option<u32>, String)>,
}

impl Feed {
    /// The rows that it carries, with their offsets.
    pub fn delivery(&self) -> Option<&Delivery> {
        match self {
            Feed::Rows(delivery) => Some(delivery),
            _ => None,
        }
    }
}

impl Offsets {
    /// The error that keeps `source` stopped.
    pub fn stop_of(&self, source: &SourceDef) -> Option<&Stopped> {
        self.stopped.as_ref().filter(|stopped| stopped.resumes >= source.resumes)
    }

    /// The next offset of `partition`, if the region has begun it.
    pub fn next(&self, partition: u32) -> Option<u64> {
        self.partitions.get(partition as usize).map(|offsets| offsets.next)
    }

    /// The offset before which all of `regions` have the partition. Reading resumes there.
    pub fn least<'a>(regions: impl IntoIterator<Item = &'a Offsets>, partition: u32) -> Option<u64> {
        // None is the least option.
        regions.into_iter().map(|offsets| offsets.next(partition)).min().flatten()
    }

    /// The partitions of the spans that do not start at the stored offset.
    pub fn conflicts(&self, spans: &[Span]) -> Vec<u32> {
        let conflicting = spans.iter().filter(|span| self.next(span.partition) != Some(span.from));
        conflicting.map(|span| span.partition).collect()
    }

    /// Moves to the end of `spans`, which have no conflict.
    pub fn advance(&mut self, spans: &[Span]) {
        for span in spans {
            let offsets = &mut self.partitions[span.partition as usize];
            offsets.next = span.to;
            offsets.skipped += span.skipped;
            if span.last_skipped.is_some() {
                offsets.last_skipped.clone_from(&span.last_skipped);
            }
        }
    }

    /// Applies a [`Feed::Begin`].
    pub fn begin(&mut self, topic_id: u128, first: u32, starts: &[u64]) {
        if self.partitions.len() != first as usize {
            return;
        }
        if self.topic_id == 0 {
            self.topic_id = topic_id;
        }
        let new = |start: &u64| PartitionOffsets { start: *start, next: *start, skipped: 0, last_skipped: None };
        self.partitions.extend(starts.iter().map(new));
    }
}
