//! The definition of a sink, and what it keeps across refills.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The topic that a sink writes to. It is part of the [`Schema`](super::Schema) of the view that stores the sink's rows.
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
}

impl Lineage {
    pub(crate) fn record(&mut self, attempt: Attempt) {
        self.attempt = Some(attempt);
        self.producers.insert(attempt.producer);
    }

    /// Whether `attempt` is newer. An earlier release logged it only in the region, or a recovery of meta has lost it.
    pub(crate) fn lacks(&self, attempt: Attempt) -> bool {
        !self.producers.contains(&attempt.producer)
            || self.attempt.is_some_and(|last| last.producer == attempt.producer && last.epoch < attempt.epoch)
    }
}
