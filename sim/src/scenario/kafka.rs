//! The simulated Kafka cluster of a scenario, the step that produces to it, and its faults.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::fault::words;
use super::period::{Period, as_text};
use super::position::one_of;

/// The name of the simulated cluster in the nodes' configuration.
pub(crate) const BROKER: &str = "kafka";

/// The most brokers of a scenario.
pub(crate) const BROKERS_MAX: u32 = 9;

/// The most partitions that a topic starts with.
pub(crate) const PARTITIONS_MAX: u32 = 1_000;

/// `[cluster.kafka]`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Kafka {
    /// The number of brokers.
    pub brokers: u32,
    /// The number of partitions of each topic.
    pub topics: BTreeMap<String, u32>,
}

/// Appends messages to a topic, as one record batch in each partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Produce {
    /// The topic.
    pub topic: String,
    /// None: each message's key chooses among the partitions that the topic started with.
    pub partition: Option<u32>,
    /// The messages, in order.
    pub messages: Vec<Message>,
    /// Whether the batches are compressed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub gzip: bool,
    /// How the transaction of the messages ends. None: they are in no transaction.
    pub transaction: Option<Transaction>,
}

/// One message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Message {
    /// None: a null key.
    pub key: Option<String>,
    /// None: a null value, which deletes the key's row.
    pub value: Option<String>,
    /// Milliseconds since 1970. None: 2013-01-01.
    pub timestamp: Option<i64>,
    /// The headers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
}

/// A fault of the Kafka cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BrokerFault {
    /// What happens.
    pub effect: BrokerEffect,
    /// The topic that is affected. None: all.
    pub topic: Option<String>,
    /// The broker that is affected, from 1. None: all.
    pub number: Option<u32>,
    /// The number of answers that are lost or cut, or of batches that an election loses. None: one.
    pub times: Option<u64>,
    /// How long the brokers are affected, or the partitions have no leader.
    #[serde(rename = "for")]
    pub lasts: Option<Period>,
}

words! {
    /// How a transaction ends.
    Transaction("the end of a transaction") {
        /// Its messages count.
        Commit = "commit",
        /// Its messages stay in the log, and a consumer must ignore them.
        Abort = "abort",
        /// It stays open until `commit_open` or `abort_open`. A consumer sees nothing from its first message on.
        Open = "open",
    }
    /// What a [`BrokerFault`] does.
    BrokerEffect("an effect on the brokers") {
        /// Each partition gets the next broker as its leader, in a new epoch.
        MoveLeaders = "move_leaders",
        /// The next requests are never answered.
        LoseAnswers = "lose_answers",
        /// The next answers stop in the middle, and their connections close.
        CutAnswers = "cut_answers",
        /// Brokers close their connections and refuse new ones.
        Down = "down",
        /// Retention deletes the messages that every source has stored.
        Expire = "expire",
        /// Retention deletes all messages. A source that had not read them must stop, and a sink must report its
        /// missing keys. With `accept_retention`, `WAIT FOR SINK` must still succeed.
        ExpireAll = "expire_all",
        /// The topic gets one more partition.
        AddPartition = "add_partition",
        /// The topic gets a new id, and keeps its messages. Its sources must stop.
        ChangeId = "change_id",
        /// Brokers accept connections and answer nothing.
        Silent = "silent",
        /// Brokers lose their controller. Their partitions get new leaders, while they keep serving their old metadata
        /// and logs.
        Stale = "stale",
        /// Each partition gets a leader that lacks the last `times` batches or transactions. A source that had read
        /// them must stop, and a sink that had written them must repair the topic.
        UncleanElection = "unclean_election",
        /// The next Fetch or Produce request gets a throttle time, and its connection is ignored for that long.
        Throttle = "throttle",
        /// Compaction removes each message whose key has a later one.
        Compact = "compact",
        /// The topic is deleted and created again, empty and with a new id. Its sources must stop.
        Recreate = "recreate",
        /// The open transactions commit.
        CommitOpen = "commit_open",
        /// The open transactions abort.
        AbortOpen = "abort_open",
    }
}

impl Kafka {
    /// Checks the limits. The error names the key.
    pub fn check(&self) -> Result<(), String> {
        if !(1..=BROKERS_MAX).contains(&self.brokers) {
            return Err(format!("brokers = {}: expected 1 to {BROKERS_MAX}", self.brokers));
        }
        match self.topics.iter().find(|(_, partitions)| !(1..=PARTITIONS_MAX).contains(partitions)) {
            Some((topic, count)) => Err(format!("{topic} = {count}: expected 1 to {PARTITIONS_MAX} partitions")),
            None => Ok(()),
        }
    }
}

impl BrokerEffect {
    /// Whether it changes a topic's id, partitions or messages for good.
    pub(crate) fn changes_topic(self) -> bool {
        use BrokerEffect::*;
        match self {
            MoveLeaders | LoseAnswers | CutAnswers | Down | Silent | Stale | Throttle => false,
            Expire | ExpireAll | AddPartition | ChangeId | UncleanElection | Compact | Recreate | CommitOpen
            | AbortOpen => true,
        }
    }

    /// The keys that apply to it.
    pub(crate) fn keys(self) -> &'static [&'static str] {
        match self {
            BrokerEffect::MoveLeaders => &["topic", "for"],
            BrokerEffect::LoseAnswers | BrokerEffect::CutAnswers => &["times"],
            BrokerEffect::Down | BrokerEffect::Silent | BrokerEffect::Stale => &["number", "for"],
            BrokerEffect::UncleanElection => &["topic", "times"],
            BrokerEffect::Throttle => &["for"],
            _ => &["topic"],
        }
    }
}

impl fmt::Display for BrokerFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.number {
            Some(number) => write!(f, "broker {number}: {}", self.effect)?,
            None => write!(f, "brokers: {}", self.effect)?,
        }
        self.topic.iter().try_for_each(|topic| write!(f, " of topic {topic}"))?;
        self.times.iter().try_for_each(|times| write!(f, " ({times})"))?;
        self.lasts.iter().try_for_each(|lasts| write!(f, " for {lasts}"))
    }
}
