//! What the reader of a source sends to the regions of its table, and what they store of the topic.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::intake::Intake;
use super::region::WriteRequest;
use crate::types::{SourceDef, StartAt};

/// A change to a region of a source. Each is conditional on the region's offsets, so a resent or late one has no
/// effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Feed {
    /// In logs of format 3: adds partitions. It has no effect unless the region has exactly `first` partitions.
    Begin {
        /// The id of the topic, or 0 if the broker reports none.
        topic_id: u128,
        /// The number of the first new partition.
        first: u32,
        /// The first offset to read in each new partition.
        starts: Vec<u64>,
    },
    /// In logs of format 3: as `Read`, without epochs. `Command::decode` converts it.
    Rows(Delivery),
    /// In region 0: an error has stopped the source.
    Stop(Stopped),
    /// In region 0: the topic's id and size. New partitions have no offset yet. It has no effect under another id.
    Topic {
        /// 0 if the brokers report none.
        id: u128,
        /// The number of partitions.
        partitions: u32,
    },
    /// Sets offsets without reading. It has no effect under another version of the table.
    Seek {
        /// The version of the reader's table.
        schema_version: u64,
        /// At most one for each partition.
        seeks: Vec<Seek>,
    },
    /// Rows, offsets and leader epochs.
    Read {
        /// The rows and the offsets.
        delivery: Delivery,
        /// The epoch at the end of each span, by partition.
        epochs: BTreeMap<u32, Epoch>,
    },
    /// In a new table or source: sets the offsets of a backup, and adds its ingested files.
    Restore(Box<Intake>),
}

/// Sets the first offset of a partition, or moves the offset once for each restart.
///
/// An offset can move back here. A restart raises the table's version, so no earlier delivery can apply afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seek {
    /// The partition.
    pub partition: u32,
    /// See [`Reading::restarts`](crate::types::Reading::restarts).
    pub restarts: u64,
    /// The next offset to read.
    pub to: u64,
    /// The epoch of the leader that reported the offset.
    pub epoch: Option<Epoch>,
}

/// The Kafka leader epoch in whose log a region's offset is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Epoch {
    /// The epoch.
    pub number: u32,
    /// The messages from this offset up to the region's were written in this epoch.
    pub since: u64,
}

/// What a region stores of a partition besides its [`PartitionOffsets`]. A store of format 3 has the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Track {
    /// Where reading will begin. None: the partition has its offset.
    pub pending: Option<StartAt>,
    /// That of the last [`Seek`].
    pub restarts: u64,
    /// None: unknown.
    pub epoch: Option<Epoch>,
}

/// All that a region stores of its topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    pub offsets: Offsets,
    pub tracks: BTreeMap<u32, Track>,
}

/// Which ends of partitions a [`Request::Progress`](super::Request::Progress) asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ends {
    /// No ends.
    None,
    /// The current ones. For a broker that is slow but has not failed, the last known ones.
    Latest,
    /// Only the ends of logs that still have what the source has read.
    Intact {
        /// The broker was asked at most this long ago.
        age_ms_max: u64,
    },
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
    /// The offset and the cause of the last of them, or of a later event that was applied in doubt.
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
    /// The offset and the cause of the last of them, or of a later event that was applied in doubt.
    pub last_skipped: Option<String>,
}

/// The answer of a region's leader to [`Request::Progress`](super::Request::Progress).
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
            Feed::Rows(delivery) | Feed::Read { delivery, .. } => Some(delivery),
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

impl Progress {
    pub(crate) fn track(&self, partition: u32) -> Track {
        self.tracks.get(&partition).copied().unwrap_or_default()
    }

    /// The next offset of `partition`, if it has one.
    pub(crate) fn next(&self, partition: u32) -> Option<u64> {
        self.offsets.next(partition).filter(|_| self.track(partition).pending.is_none())
    }

    /// The offset before which all of `regions` have the partition. Reading resumes there.
    pub(crate) fn least(regions: &[Progress], partition: u32) -> Option<u64> {
        regions.iter().map(|region| region.next(partition)).min().flatten()
    }

    /// Applies a [`Feed::Topic`] for a source that begins at `start`.
    pub(crate) fn learn(&mut self, id: u128, partitions: u32, start: StartAt) {
        if self.offsets.topic_id == 0 {
            self.offsets.topic_id = id;
        }
        if id == 0 || id == self.offsets.topic_id {
            // All messages of a partition that is added later are newer than the source.
            self.extend(partitions, if self.offsets.partitions.is_empty() { start } else { StartAt::Earliest });
        }
    }

    pub(crate) fn seek(&mut self, Seek { partition, restarts, to, epoch }: Seek) {
        self.extend(partition.saturating_add(1), StartAt::Earliest);
        let track = self.tracks.entry(partition).or_default();
        let offsets = &mut self.offsets.partitions[partition as usize];
        if track.pending.is_some() {
            offsets.start = to;
        } else if restarts <= track.restarts {
            return;
        } else if to != offsets.next {
            offsets.last_skipped = Some(format!("ALTER SOURCE moved the offset from {} to {to}", offsets.next));
        }
        offsets.next = to;
        *track = Track { pending: None, restarts, epoch };
    }

    /// Moves to the end of `spans`, which have no conflict.
    pub(crate) fn advance(&mut self, spans: &[Span], epochs: &BTreeMap<u32, Epoch>) {
        self.offsets.advance(spans);
        for span in spans {
            let track = self.track(span.partition);
            let epoch = epochs
                .get(&span.partition)
                .map(|new| track.epoch.filter(|old| old.number == new.number && old.since < span.from).unwrap_or(*new));
            // An entry of format 3 must leave the state that it left under that format.
            if epoch != track.epoch {
                self.tracks.insert(span.partition, Track { epoch, ..track });
            }
        }
    }

    fn extend(&mut self, partitions: u32, start: StartAt) {
        for partition in self.offsets.partitions.len() as u32..partitions {
            self.offsets.begin(0, partition, &[0]);
            self.tracks.insert(partition, Track { pending: Some(start), ..Track::default() });
        }
    }
}
