//! The requests of a consumer: Metadata, ListOffsets, OffsetForLeaderEpoch and Fetch.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseBroker;
use kafka_protocol::messages::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use kafka_protocol::messages::{
    BrokerId, FetchRequest, ListOffsetsRequest, MetadataRequest, OffsetForLeaderEpochRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;

use super::config::Broker;
use super::connection::Connection;
use super::records::Messages;
use super::shape;
use crate::error::{Error, Result};
use crate::options::Options;

const READ_UNCOMMITTED: i8 = 0;
const READ_COMMITTED: i8 = 1;
/// The replica id of a client.
const CONSUMER: BrokerId = BrokerId(-1);

/// What a fetch returned for one partition.
#[derive(Debug)]
pub(crate) enum Fetched {
    /// Record batches, perhaps none.
    Messages(Messages),
    /// The broker does not have the offset.
    OutOfRange,
    /// Another error, such as a leader that has moved.
    Failed(Error),
}

/// A topic with its leader epochs.
#[derive(Clone, Debug)]
pub(crate) struct Metadata {
    /// Changes when the topic is deleted and created again. 0: the broker reports none.
    pub id: u128,
    /// The id of the Kafka cluster. None: the broker reports none.
    pub cluster: Option<String>,
    /// By partition.
    pub leaders: Vec<Leader>,
    /// The addresses of the cluster's brokers, sorted.
    pub brokers: Vec<String>,
}

/// The leader of a partition.
#[derive(Clone, Debug, Default)]
pub(crate) struct Leader {
    /// None: there is no leader at present.
    pub address: Option<String>,
    /// Grows with each election. None: the broker reports none.
    pub epoch: Option<u32>,
}

/// A partition that a broker is thought to lead. The broker refuses a request with another epoch than its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Led {
    pub partition: u32,
    pub epoch: Option<u32>,
}

/// An offset that a broker can be asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bound {
    /// The log start offset.
    Start,
    /// The last stable offset: the end, or the start of the first open transaction.
    Stable,
    /// The high watermark.
    Written,
}

/// The latest epoch of a log that is not after a given one, and the offset after its messages.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EpochEnd {
    pub epoch: u32,
    pub offset: u64,
}

impl Metadata {
    /// Whether it is known to come from another Kafka cluster than `cluster`.
    pub(crate) fn is_outside(&self, cluster: Option<&String>) -> bool {
        self.cluster.as_ref().zip(cluster).is_some_and(|(own, other)| own != other)
    }

    /// The partitions, by the address of their leader.
    pub(crate) fn by_leader(&self) -> BTreeMap<Option<String>, Vec<Led>> {
        let mut groups: BTreeMap<_, Vec<Led>> = BTreeMap::new();
        for (partition, leader) in (0..).zip(&self.leaders) {
            groups.entry(leader.address.clone()).or_default().push(Led { partition, epoch: leader.epoch });
        }
        groups
    }
}

impl Led {
    fn wire_epoch(self) -> i32 {
        self.epoch.map_or(-1, |epoch| epoch as i32)
    }
}

impl Connection {
    pub(crate) fn has_topic_ids(&self) -> bool {
        self.supports::<MetadataRequest>(&shape::METADATA_WITH_IDS)
    }

    /// Describes a topic over the `kept` connection, or else over a new one. Brokers close idle connections.
    pub(crate) async fn describe(
        kept: Option<Connection>,
        broker: &Broker,
        address: &str,
        topic: &str,
        options: &Options,
    ) -> Result<(Connection, Metadata)> {
        if let Some(mut connection) = kept
            && let Ok(metadata) = connection.metadata(topic).await
        {
            return Ok((connection, metadata));
        }
        let mut connection = Connection::open(broker, address, options).await?;
        let metadata = connection.metadata(topic).await?;
        Ok((connection, metadata))
    }

    /// Describes a topic. It never creates one.
    pub(crate) async fn metadata(&mut self, topic: &str) -> Result<Metadata> {
        let request = MetadataRequest::default()
            .with_topics(Some(vec![MetadataRequestTopic::default().with_name(Some(name(topic)))]))
            .with_allow_auto_topic_creation(false);
        let newer = [&shape::METADATA_WITH_IDS, &shape::METADATA_WITH_EPOCHS];
        let shape = newer.into_iter().find(|shape| self.supports::<MetadataRequest>(shape));
        let answer = self.call(&request, shape.unwrap_or(&shape::METADATA)).await?;
        let found = answer.topics.first();
        let Some(found) = found.filter(|found| found.error_code != ResponseError::UnknownTopicOrPartition.code())
        else {
            return Err(self.error(format_args!("there is no topic {topic:?}")));
        };
        self.check(found.error_code, format_args!("the lookup of topic {topic:?}"))?;

        let mut leaders = vec![Leader::default(); found.partitions.len()];
        for partition in &found.partitions {
            let leader = usize::try_from(partition.partition_index).ok().and_then(|at| leaders.get_mut(at));
            let leader = leader.ok_or_else(|| self.error(format_args!("it omits partitions of topic {topic:?}")))?;
            leader.address = answer.brokers.iter().find(|broker| broker.node_id == partition.leader_id).map(address);
            leader.epoch = partition.leader_epoch.try_into().ok();
        }
        if leaders.is_empty() {
            return Err(self.error(format_args!("topic {topic:?} has no partitions yet")));
        }

        let mut brokers: Vec<String> = answer.brokers.iter().map(address).collect();
        brokers.sort();
        let cluster = answer.cluster_id.as_ref().map(|id| id.to_string());
        Ok(Metadata { id: found.topic_id.as_u128(), cluster, leaders, brokers })
    }

    /// An offset of each of `partitions`. The broker does not check their epochs.
    pub(crate) async fn bounds(&mut self, topic: &str, partitions: &[Led], bound: Bound) -> Result<BTreeMap<u32, u64>> {
        let timestamp = if bound == Bound::Start { -2 } else { -1 };
        let one = |Led { partition, .. }: &Led| {
            ListOffsetsPartition::default().with_partition_index(*partition as i32).with_timestamp(timestamp)
        };
        let asked = ListOffsetsTopic::default().with_name(name(topic));
        let request = ListOffsetsRequest::default()
            .with_replica_id(CONSUMER)
            .with_isolation_level(if bound == Bound::Written { READ_UNCOMMITTED } else { READ_COMMITTED })
            .with_topics(vec![asked.with_partitions(partitions.iter().map(one).collect())]);
        let answer = self.call(&request, &shape::LIST_OFFSETS).await?;
        let offset = |Led { partition, .. }: &Led| {
            let missing = || self.error(format_args!("it reports no offset of partition {partition}"));
            let mut all = answer.topics.iter().flat_map(|topic| &topic.partitions);
            let found = all.find(|found| found.partition_index == *partition as i32).ok_or_else(missing)?;
            self.check(found.error_code, format_args!("the lookup of an offset of partition {partition}"))?;
            Ok((*partition, u64::try_from(found.offset).map_err(|_| missing())?))
        };
        partitions.iter().map(offset).collect()
    }

    /// Where an epoch of each partition ends in this leader's log. None: the broker cannot tell.
    pub(crate) async fn epoch_ends(&mut self, topic: &str, epochs: &[(Led, u32)]) -> Result<Vec<Option<EpochEnd>>> {
        if epochs.is_empty() || !self.supports::<OffsetForLeaderEpochRequest>(&shape::EPOCH_ENDS) {
            return Ok(vec![None; epochs.len()]);
        }
        let one = |(led, epoch): &(Led, u32)| {
            let asked = OffsetForLeaderPartition::default().with_partition(led.partition as i32);
            asked.with_current_leader_epoch(led.wire_epoch()).with_leader_epoch(*epoch as i32)
        };
        let asked = OffsetForLeaderTopic::default().with_topic(name(topic));
        let topics = vec![asked.with_partitions(epochs.iter().map(one).collect())];
        let answer = self.call(&OffsetForLeaderEpochRequest::default().with_topics(topics), &shape::EPOCH_ENDS).await?;

        let end = |(Led { partition, .. }, _): &(Led, u32)| {
            let missing = || self.error(format_args!("it reports no epoch of partition {partition}"));
            let mut all = answer.topics.iter().flat_map(|topic| &topic.partitions);
            let found = all.find(|found| found.partition == *partition as i32).ok_or_else(missing)?;
            // Before Kafka 2.3 this request needs the permissions of a broker.
            if found.error_code == ResponseError::ClusterAuthorizationFailed.code() {
                return Ok(None);
            }
            self.check(found.error_code, format_args!("the lookup of an epoch of partition {partition}"))?;
            let known = found.leader_epoch.try_into().ok().zip(found.end_offset.try_into().ok());
            Ok(known.map(|(epoch, offset)| EpochEnd { epoch, offset }))
        };
        epochs.iter().map(end).collect()
    }

    /// Fetches from an offset of each partition, and returns one result for each. It waits for `source_poll_ms` if
    /// there is no message. The partitions that come first get the room in the answer. A partition fails if its leader
    /// epoch is not the broker's.
    pub(crate) async fn fetch(&mut self, topic: &str, from: &[(Led, u64)], options: &Options) -> Result<Vec<Fetched>> {
        self.fetch_isolated(topic, from, READ_COMMITTED, options).await
    }

    /// As [`Connection::fetch`], up to the high watermark. It includes open and aborted transactions.
    pub(crate) async fn fetch_written(
        &mut self,
        topic: &str,
        led: Led,
        from: u64,
        options: &Options,
    ) -> Result<Fetched> {
        Ok(self.fetch_isolated(topic, &[(led, from)], READ_UNCOMMITTED, options).await?.remove(0))
    }

    async fn fetch_isolated(
        &mut self,
        topic: &str,
        from: &[(Led, u64)],
        isolation: i8,
        options: &Options,
    ) -> Result<Vec<Fetched>> {
        let narrow = |number: u64| i32::try_from(number).unwrap_or(i32::MAX);
        let bytes = narrow(options.source_fetch_bytes);
        let one = |(led, offset): &(Led, u64)| {
            FetchPartition::default()
                .with_partition(led.partition as i32)
                .with_current_leader_epoch(led.wire_epoch())
                .with_fetch_offset(*offset as i64)
                .with_partition_max_bytes(bytes)
        };
        let asked = FetchTopic::default().with_topic(name(topic)).with_partitions(from.iter().map(one).collect());
        let request = FetchRequest::default()
            .with_replica_id(CONSUMER)
            .with_max_wait_ms(narrow(options.source_poll_ms))
            .with_min_bytes(1)
            .with_max_bytes(bytes)
            .with_isolation_level(isolation)
            .with_topics(vec![asked]);
        let answer = self.call(&request, &shape::FETCH).await?;
        self.check(answer.error_code, "a fetch")?;
        self.throttle = Duration::from_millis(answer.throttle_time_ms.try_into().unwrap_or(0));

        let fetched = |(Led { partition, .. }, offset): &(Led, u64)| {
            let mut all = answer.responses.iter().flat_map(|topic| &topic.partitions);
            // A broker that throttles its client answers without partitions.
            let Some(found) = all.find(|found| found.partition_index == *partition as i32) else {
                return Fetched::Messages(Messages::new(Bytes::new(), *offset, Vec::new(), 0));
            };
            if found.error_code == ResponseError::OffsetOutOfRange.code() {
                return Fetched::OutOfRange;
            }
            if let Err(err) = self.check(found.error_code, format_args!("a fetch of partition {partition}")) {
                return Fetched::Failed(err);
            }
            let aborted = found.aborted_transactions.iter().flatten();
            let aborted = aborted.map(|transaction| (transaction.first_offset, transaction.producer_id.0)).collect();
            let batches = found.records.clone().unwrap_or_default();
            Fetched::Messages(Messages::new(batches, *offset, aborted, options.source_batch_bytes))
        };
        Ok(from.iter().map(fetched).collect())
    }
}

fn address(broker: &MetadataResponseBroker) -> String {
    let MetadataResponseBroker { host, port, .. } = broker;
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

pub(super) fn name(topic: &str) -> TopicName {
    TopicName(StrBytes::from_string(topic.to_string()))
}
