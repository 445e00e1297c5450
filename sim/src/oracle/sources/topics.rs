//! The history of the topics, as the simulated brokers announce it.

use std::collections::{BTreeMap, BTreeSet};

use engine::kafka::Message;

use super::SourceOracle;

/// A topic. A delayed answer or a stale broker can show a source any of its versions.
#[derive(Default)]
pub(super) struct Topic {
    pub now: Version,
    /// The topic before each truncation, compaction or deletion.
    pub earlier: Vec<Version>,
    /// Some broker has served an old copy.
    pub was_stale: bool,
    /// The ids under which a broker without topic ids has answered a fetch.
    pub anonymous: BTreeSet<u128>,
}

#[derive(Clone, Default)]
pub(super) struct Version {
    pub id: u128,
    pub partitions: Vec<Partition>,
}

#[derive(Clone, Default)]
pub(super) struct Partition {
    /// The committed messages, by offset. Retention removes none here.
    pub messages: BTreeMap<u64, Message>,
    /// The oldest offset that the broker has.
    pub start: u64,
    /// The last stable offset.
    pub end: u64,
    /// For each past leader epoch, the end of the log with which the next epoch began.
    elections: Vec<u64>,
}

impl Topic {
    /// The newest first.
    pub(crate) fn versions(&self) -> impl Iterator<Item = &Version> {
        std::iter::once(&self.now).chain(self.earlier.iter().rev())
    }
}

impl Partition {
    /// The epoch in which `offset` was written.
    pub(crate) fn epoch_at(&self, offset: u64) -> u32 {
        self.elections.iter().rposition(|end| *end <= offset).map_or(0, |before| before as u32 + 1)
    }

    /// How much of the log of epoch `old`, up to `next`, is left in epoch `new`. All of it if an epoch is unknown.
    pub(crate) fn shared(&self, old: Option<u32>, new: Option<u32>, next: u64) -> u64 {
        let Some((old, new)) = old.zip(new) else { return next };
        self.elections.iter().take(new as usize).skip(old as usize).copied().fold(next, u64::min)
    }
}

impl SourceOracle {
    /// The topic has one more partition.
    pub(crate) fn partition_added(&mut self, topic: &str) {
        self.topics.entry(topic.to_string()).or_default().now.partitions.push(Partition::default());
    }

    /// The partition got these committed messages, and now ends at `end`.
    pub(crate) fn produced(&mut self, topic: &str, partition: u32, messages: Vec<Message>, end: u64) {
        let partition = self.partition(topic, partition);
        partition.messages.extend(messages.into_iter().map(|message| (message.offset, message)));
        partition.end = end;
    }

    /// The broker has deleted the messages before `start`.
    pub(crate) fn expired(&mut self, topic: &str, partition: u32, start: u64) {
        self.partition(topic, partition).start = start;
    }

    /// The topic has this id from now on.
    pub(crate) fn created(&mut self, topic: &str, id: u128) {
        self.keep_version(topic);
        self.topics.entry(topic.to_string()).or_default().now.id = id;
    }

    /// The topic is about to lose messages.
    pub(crate) fn keep_version(&mut self, topic: &str) {
        if let Some(topic) = self.topics.get_mut(topic) {
            topic.earlier.push(topic.now.clone());
        }
    }

    /// The next leader epoch begins with a log that ends at `end`, and is stable up to `stable`.
    pub(crate) fn elected(&mut self, topic: &str, partition: u32, end: u64, stable: u64) {
        let partition = self.partition(topic, partition);
        partition.elections.push(end);
        partition.messages.split_off(&end);
        partition.end = stable;
    }

    pub(crate) fn compacted(&mut self, topic: &str, partition: u32, removed: &BTreeSet<u64>) {
        self.partition(topic, partition).messages.retain(|offset, _| !removed.contains(offset));
    }

    pub(crate) fn emptied(&mut self, topic: &str, partition: u32) {
        *self.partition(topic, partition) = Partition::default();
    }

    /// A broker keeps serving the topic as it is now.
    pub(crate) fn copied(&mut self, topic: &str) {
        self.topics.entry(topic.to_string()).or_default().was_stale = true;
    }

    pub(crate) fn served_without_id(&mut self, topic: &str) {
        if let Some(topic) = self.topics.get_mut(topic) {
            topic.anonymous.insert(topic.now.id);
        }
    }

    fn partition(&mut self, topic: &str, partition: u32) -> &mut Partition {
        &mut self.topics.get_mut(topic).expect("the topic was announced").now.partitions[partition as usize]
    }
}
