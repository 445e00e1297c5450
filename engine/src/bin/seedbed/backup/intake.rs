//! The offsets and the ingested files of a region, as the manifest has them.

use engine::protocol::intake::{Intake, KnownFile};
use engine::protocol::load::{FileProgress, Pieces};
use engine::protocol::source::{Epoch, Offsets, PartitionOffsets, Track};
use engine::types::StartAt;
use serde::{Deserialize, Serialize};

/// How far a region of a source is with its topic.
#[derive(Serialize, Deserialize)]
pub struct Topic {
    /// 0 if the brokers report none, and in all regions but the first.
    id: TopicId,
    /// By number.
    partitions: Vec<Partition>,
}

/// It is text in the manifest, because many tools round a JSON number of 128 bits.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
struct TopicId(u128);

#[derive(Serialize, Deserialize)]
struct Partition {
    start: u64,
    next: u64,
    skipped: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    last_skipped: Option<String>,
    /// Present if reading had not begun.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pending: Option<StartAt>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    epoch: Option<Epoch>,
}

/// A file that a region has ingested.
#[derive(Serialize, Deserialize)]
pub struct Ingested {
    name: String,
    checksum: u32,
    /// Those of its last write to the region.
    rows: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pieces: Option<Pieces>,
}

impl Topic {
    /// An error that has stopped the source is left out. The restored source meets it again.
    pub fn of(intake: &Intake) -> Topic {
        let partition = |(number, offsets): (u32, &PartitionOffsets)| {
            let PartitionOffsets { start, next, skipped, last_skipped } = offsets.clone();
            let Track { pending, epoch, .. } = intake.tracks.get(&number).copied().unwrap_or_default();
            Partition { start, next, skipped, last_skipped, pending, epoch }
        };
        let partitions = (0..).zip(&intake.offsets.partitions).map(partition).collect();
        Topic { id: TopicId(intake.offsets.topic_id), partitions }
    }

    /// The intake of a new source, which has had no restart.
    pub fn intake(&self) -> Intake {
        let mut intake = Intake { offsets: Offsets { topic_id: self.id.0, ..Offsets::default() }, ..Intake::default() };
        for (number, partition) in (0..).zip(&self.partitions) {
            let Partition { start, next, skipped, ref last_skipped, pending, epoch } = *partition;
            intake.offsets.partitions.push(PartitionOffsets {
                start,
                next,
                skipped,
                last_skipped: last_skipped.clone(),
            });
            intake.tracks.insert(number, Track { pending, restarts: 0, epoch });
        }
        intake
    }
}

impl From<TopicId> for String {
    fn from(id: TopicId) -> String {
        format!("{:032x}", id.0)
    }
}

impl TryFrom<String> for TopicId {
    type Error = std::num::ParseIntError;

    fn try_from(text: String) -> Result<TopicId, Self::Error> {
        u128::from_str_radix(&text, 16).map(TopicId)
    }
}

impl Ingested {
    pub fn of(file: KnownFile) -> Ingested {
        let KnownFile { name, progress: FileProgress { checksum, pieces }, rows } = file;
        Ingested { name, checksum, rows, pieces }
    }

    pub fn known(&self) -> KnownFile {
        let progress = FileProgress { checksum: self.checksum, pieces: self.pieces.clone() };
        KnownFile { name: self.name.clone(), progress, rows: self.rows }
    }
}
