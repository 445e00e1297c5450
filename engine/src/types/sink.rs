//! The definition of a sink, and what it keeps across refills.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{ColumnType, TableId};

/// The topic that a sink writes to. It is part of the [`Schema`](super::Schema) of the view that stores the sink's
/// rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SinkDef {
    /// The name of a broker in the nodes' configuration.
    pub broker: String,
    /// The topic.
    pub topic: String,
    /// The columns of a message's key. It is empty for a view without GROUP BY.
    pub key: Vec<String>,
    /// Whether the topic may have messages when the sink starts.
    pub reuses_topic: bool,
    /// Whether it sends nothing before the first RESUME.
    pub starts_paused: bool,
    /// Whether `WAIT FOR SINK` succeeds although retention has removed keys. Only the catalog has the current value.
    #[serde(skip)]
    pub accepts_retention: bool,
    /// The same, although several rows have one key.
    #[serde(skip)]
    pub accepts_duplicates: bool,
    /// Whether the first audit of this refill deletes the keys of other producers.
    #[serde(skip)]
    pub(crate) sweeps: bool,
    /// None: CREATE SINK or an earlier release has made this table. It is stored beside the other fields.
    #[serde(skip)]
    pub(crate) refill: Option<Refill>,
    /// It is stored with `refill`.
    #[serde(skip)]
    pub(crate) heritage: Option<Box<Heritage>>,
}

/// A reason why a topic lacks rows of its sink's feeder. An option of the sink can accept each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gap {
    /// Retention has removed keys.
    Retention,
    /// Several rows have one key.
    Duplicates,
}

/// What the new table of a sink takes from the old one, and from the statement that refills it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Refill {
    /// An admin's REFILL SINK has asked for it, so it may take over a topic with a new id.
    pub is_requested: bool,
    pub is_job_paused: bool,
    /// Unused since format 19.
    pub had_unique_key: bool,
}

/// What the earlier regions of a sink knew of their messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Heritage {
    /// They have sent nothing to the topic.
    pub is_unsent: bool,
    /// The time of their last acknowledged batch, in milliseconds since 1970.
    pub sent_ms: i64,
    /// By partition: their live keys begin at this offset. Empty after REFILL SINK, which accepts an expiry.
    pub oldest: BTreeMap<u32, u64>,
    /// One of them has found that a deletion may be missing.
    pub may_lack_deletions: bool,
    /// It is stored beside the other fields.
    #[serde(skip)]
    pub former_key_types: FormerKeyTypes,
}

/// The key columns that a sink has sent with other JSON than it does now, each with its type at the time.
pub(crate) type FormerKeyTypes = Vec<(String, ColumnType)>;

/// Part of the schema of a view that has replaced the feeder of sinks, up to format 18. It is no longer used.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Replacement {
    of: TableId,
    sinks: Vec<String>,
}

/// One leader's right to produce. No two attempts of a sink are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attempt {
    pub producer: i64,
    pub epoch: i16,
    /// 0: no broker has reported one.
    pub topic_id: u128,
    /// The partitions that the first attempt found. Later ones are not used, because keys would move.
    pub partitions: u32,
}

/// One sink's use of a producer id in a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tenure {
    pub sink: String,
    pub topic: String,
    /// See [`Lineage::cluster`].
    pub cluster: Option<String>,
    /// The sink's newest attempt with that id.
    pub attempt: Attempt,
    /// The lower epochs are those of earlier sinks.
    pub first_epoch: i16,
}

/// What meta keeps of a sink from CREATE to DROP. A refill replaces everything else.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Lineage {
    /// The newest attempt. None: no leader has accepted the topic yet.
    pub(crate) attempt: Option<Attempt>,
    /// The producer ids of all attempts. They tell the sink's messages from those of others.
    pub(crate) producers: BTreeSet<i64>,
    /// The topic had messages when the sink accepted it, or has had a second sink.
    pub(crate) is_shared: bool,
    /// The id of the Kafka cluster that has given out `producers`. None: it is unknown.
    pub(crate) cluster: Option<String>,
    /// The ids that it has inherited from a dropped sink, each with its own first epoch.
    pub(crate) inherited: BTreeMap<i64, i16>,
    /// Before its first attempt: the tenures that it may inherit, the best one first.
    pub(crate) predecessors: Vec<Tenure>,
}

/// A [`Lineage`] as format 13 has it. The other fields are stored beside it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Lineage")]
pub(crate) struct StoredLineage {
    attempt: Option<Attempt>,
    producers: BTreeSet<i64>,
    pub is_shared: bool,
}

impl SinkDef {
    /// Whether its job is paused from the start, because that of the sink's previous table was.
    pub fn starts_with_paused_job(&self) -> bool {
        self.refill.is_some_and(|refill| refill.is_job_paused)
    }

    pub(crate) fn heritage(&self) -> Heritage {
        self.heritage.as_deref().cloned().unwrap_or_default()
    }

    pub(crate) fn is_requested_refill(&self) -> bool {
        self.refill.is_some_and(|refill| refill.is_requested)
    }
}

impl StoredLineage {
    pub(crate) fn has(&self, producer: i64) -> bool {
        self.producers.contains(&producer)
    }

    pub(crate) fn with_cluster(self, cluster: Option<String>) -> Lineage {
        let StoredLineage { attempt, producers, is_shared } = self;
        Lineage { attempt, producers, is_shared, cluster, ..Lineage::default() }
    }
}

impl Lineage {
    pub(crate) fn stored(&self) -> StoredLineage {
        StoredLineage { attempt: self.attempt, producers: self.producers.clone(), is_shared: self.is_shared }
    }

    pub(crate) fn record(&mut self, attempt: Attempt) {
        self.attempt = Some(attempt);
        self.producers.insert(attempt.producer);
    }

    /// Whether no key of an earlier producer or of a second sink has to stay in the topic.
    pub(crate) fn has_topic_alone(&self, sink: &SinkDef) -> bool {
        !sink.reuses_topic && !self.is_shared
    }

    /// Whether the sink has sent the batches of this producer id and epoch.
    pub(crate) fn owns(&self, (producer, epoch): (i64, i16)) -> bool {
        self.producers.contains(&producer) && self.inherited.get(&producer).is_none_or(|first| *first <= epoch)
    }

    /// Whether `attempt` is newer. An earlier release logged it only in the region, or a recovery of meta has lost it.
    pub(crate) fn lacks(&self, attempt: Attempt) -> bool {
        !self.producers.contains(&attempt.producer)
            || self.attempt.is_some_and(|last| last.producer == attempt.producer && last.epoch < attempt.epoch)
    }
}
