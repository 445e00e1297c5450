//! The three requests of a consumer: Metadata, ListOffsets and Fetch. All of them see committed messages only.

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{BrokerId, FetchRequest, ListOffsetsRequest, MetadataRequest, TopicName};
use kafka_protocol::protocol::StrBytes;

use super::connection::Connection;
use super::records::Messages;
use super::shape;
use crate::error::{Error, Result};
use crate::options::Options;

const READ_COMMITTED: i8 = 1;
/// The replica id of a client.
const CONSUMER: BrokerId = BrokerId(-1);

/// A topic as a broker describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// Changes when the topic is deleted and created again. 0: the broker reports none.
    pub id: u128,
    /// The address of each partition's leader. None: it has no leader at present.
    pub leaders: Vec<Option<String>>,
}

/// An end of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Edge {
    /// The oldest offset that the broker has.
    Start,
    /// The offset after the last message that can be read.
    End,
}

/// What a fetch returned for one partition.
#[derive(Debug)]
pub enum Fetched {
    /// Record batches, perhaps none.
    Messages(Messages),
    /// The broker does not have the offset.
    OutOfRange,
    /// Another error, such as a leader that has moved.
    Failed(Error),
}

impl Connection {
    /// Describes a topic. It never creates one.
    pub async fn topic(&mut self, topic: &str) -> Result<Topic> {
        let request = MetadataRequest::default()
            .with_topics(Some(vec![MetadataRequestTopic::default().with_name(Some(name(topic)))]))
            .with_allow_auto_topic_creation(false);
        let has_ids = self.supports::<MetadataRequest>(&shape::METADATA_WITH_IDS);
        let answer = self.call(&request, if has_ids { &shape::METADATA_WITH_IDS } else { &shape::METADATA }).await?;
        let found = answer.topics.first();
        let Some(found) = found.filter(|found| found.error_code != ResponseError::UnknownTopicOrPartition.code())
        else {
            return Err(self.error(format_args!("there is no topic {topic:?}")));
        };
        self.check(found.error_code, format_args!("the lookup of topic {topic:?}"))?;
        let mut leaders = vec![None; found.partitions.len()];
        for partition in &found.partitions {
            let leader = usize::try_from(partition.partition_index).ok().and_then(|at| leaders.get_mut(at));
            let leader = leader.ok_or_else(|| self.error(format_args!("it omits partitions of topic {topic:?}")))?;
            *leader = answer.brokers.iter().find(|broker| broker.node_id == partition.leader_id).map(|broker| {
                let (host, port) = (broker.host.as_str(), broker.port);
                if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
            });
        }
        if leaders.is_empty() {
            return Err(self.error(format_args!("topic {topic:?} has no partitions yet")));
        }
        Ok(Topic { id: found.topic_id.as_u128(), leaders })
    }

    /// One end of each of `partitions`, which this broker leads.
    pub async fn offsets(&mut self, topic: &str, partitions: &[u32], edge: Edge) -> Result<Vec<u64>> {
        let timestamp = if edge == Edge::Start { -2 } else { -1 };
        let one = |partition: &u32| {
            ListOffsetsPartition::default().with_partition_index(*partition as i32).with_timestamp(timestamp)
        };
        let asked = ListOffsetsTopic::default().with_name(name(topic));
        let request = ListOffsetsRequest::default()
            .with_replica_id(CONSUMER)
            .with_isolation_level(READ_COMMITTED)
            .with_topics(vec![asked.with_partitions(partitions.iter().map(one).collect())]);
        let answer = self.call(&request, &shape::LIST_OFFSETS).await?;
        let offset = |partition: &u32| {
            let missing = || self.error(format_args!("it reports no offset of partition {partition}"));
            let mut all = answer.topics.iter().flat_map(|topic| &topic.partitions);
            let found = all.find(|found| found.partition_index == *partition as i32).ok_or_else(missing)?;
            self.check(found.error_code, format_args!("the lookup of an offset of partition {partition}"))?;
            u64::try_from(found.offset).map_err(|_| missing())
        };
        partitions.iter().map(offset).collect()
    }

    /// Fetches from an offset of each partition, and returns one result for each. It waits for `source_poll_ms` if there is no
    /// message. The partitions that come first get the room in the answer.
    pub async fn fetch(&mut self, topic: &str, from: &[(u32, u64)], options: &Options) -> Result<Vec<Fetched>> {
        let narrow = |number: u64| i32::try_from(number).unwrap_or(i32::MAX);
        let bytes = narrow(options.source_fetch_bytes);
        let one = |(partition, offset): &(u32, u64)| {
            let asked = FetchPartition::default().with_partition(*partition as i32);
            asked.with_fetch_offset(*offset as i64).with_partition_max_bytes(bytes)
        };
        let asked = FetchTopic::default().with_topic(name(topic)).with_partitions(from.iter().map(one).collect());
        let request = FetchRequest::default()
            .with_replica_id(CONSUMER)
            .with_max_wait_ms(narrow(options.source_poll_ms))
            .with_min_bytes(1)
            .with_max_bytes(bytes)
            .with_isolation_level(READ_COMMITTED)
            .with_topics(vec![asked]);
        let answer = self.call(&request, &shape::FETCH).await?;
        self.check(answer.error_code, "a fetch")?;
        let fetched = |(partition, offset): &(u32, u64)| {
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

fn name(topic: &str) -> TopicName {
    TopicName(StrBytes::from_string(topic.to_string()))
}
