//! A broker's side of ApiVersions, Metadata, ListOffsets, OffsetForLeaderEpoch and Fetch.
//! A request that it cannot decode is a bug of the client, and panics.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use engine::net::{Net, Stream};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::fetch_response::{AbortedTransaction, FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsResponse, BrokerId, FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse,
    MetadataRequest, MetadataResponse, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, ProducerId,
    RequestHeader, ResponseHeader,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, decode_request_header_from_buffer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::log::Log;
use super::{Kafka, PORT, Partition, State, Topic, address, host};
use crate::oracle::stalls::{Cause, Part};
use crate::run::exposure::Spot;
use crate::run::hub::now;
use crate::scenario::fault::properties::Meets;
use crate::scenario::kafka::BrokerEffect;

/// The timestamp that asks ListOffsets for the start of a log.
const EARLIEST: i64 = -2;

const READ_COMMITTED: i8 = 1;

/// Decides how long an answer with messages or errors is delayed.
pub(in crate::run) type FetchDelay = Arc<dyn Fn() -> Option<Duration> + Send + Sync>;

impl Kafka {
    pub(in crate::run) fn delay_fetches(&self, delay: FetchDelay) {
        self.state().fetch_delay = Some(delay);
    }

    /// Accepts connections until the broker goes down.
    pub(super) async fn listen(self, broker: u32, net: Arc<dyn Net>) {
        let Ok(mut listener) = net.listen(&address(broker)).await else { return };
        while let Ok((stream, _)) = listener.accept().await {
            madsim::task::spawn(self.clone().serve(broker, stream));
        }
    }

    async fn serve(self, broker: u32, mut stream: Box<dyn Stream>) -> io::Result<()> {
        // A client sends its next request only after it has the last answer.
        let mut sent_after = Duration::ZERO;
        loop {
            let mut request = vec![0; stream.read_u32().await? as usize];
            stream.read_exact(&mut request).await?;

            *self.state().in_flight.entry(broker).or_default() += 1;
            let answer = self.answer(broker, request.into(), sent_after).await;
            sent_after = now();
            *self.state().in_flight.entry(broker).or_default() -= 1;
            self.state().exposure.report(Meets::BrokerRequest, || Spot::Broker(broker));

            let Some((answer, muted)) = answer else { continue };
            if self.state().silent.contains(&broker) {
                continue;
            }
            match self.next_spoiler() {
                None => stream.write_all(&answer).await?,
                Some(BrokerEffect::CutAnswers) => return stream.write_all(&answer[..answer.len() / 2]).await,
                Some(_) => {}
            }
            if let Some(muted) = muted {
                madsim::time::sleep(muted).await;
            }
        }
    }

    /// The answer, and how long the connection is ignored after it. None: there is no answer.
    async fn answer(&self, broker: u32, mut request: Bytes, sent_after: Duration) -> Option<(Bytes, Option<Duration>)> {
        let header = decode_request_header_from_buffer(&mut request).expect("the client sends a valid header");
        let api = ApiKey::try_from(header.request_api_key);
        let throttle = self.state().throttle.take_if(|_| matches!(api, Ok(ApiKey::Fetch | ApiKey::Produce)));
        let muted = throttle.map(|(muted, credit)| {
            credit();
            muted
        });

        // Over its quota, a consumer gets no messages. A producer's batch is stored all the same.
        let throttle_ms = muted.unwrap_or_default().as_millis().try_into().unwrap_or(i32::MAX);
        let answer = match api {
            Ok(ApiKey::Fetch) if muted.is_some() => {
                framed(&header, &FetchResponse::default().with_throttle_time_ms(throttle_ms))
            }
            Ok(ApiKey::Fetch) => framed(&header, &self.fetch(broker, &decoded(&header, request)).await),
            Ok(ApiKey::Produce) => {
                let answer = self.receive_batches(broker, &decoded(&header, request), sent_after).await?;
                framed(&header, &answer.with_throttle_time_ms(throttle_ms))
            }
            _ => self.state().answer(broker, &header, request),
        };
        Some((answer, muted))
    }

    /// Waits until there is a message or an error, or until the request's time is over.
    async fn fetch(&self, broker: u32, request: &FetchRequest) -> FetchResponse {
        let deadline = now() + Duration::from_millis(request.max_wait_ms as u64);
        let mut changed = self.0.changed.subscribe();
        loop {
            let answer = self.state().fetch(broker, request);
            let is_news = |data: &PartitionData| {
                data.error_code != 0 || data.records.as_ref().is_some_and(|bytes| !bytes.is_empty())
            };
            let has_news = answer.responses.iter().flat_map(|topic| &topic.partitions).any(is_news);
            if now() >= deadline || has_news || is_past_stable(request, &answer) {
                for topic in request.topics.iter().filter(|_| !has_topic_ids(broker)) {
                    self.0.hub.state().oracles.sources.served_without_id(topic.topic.as_str());
                }
                let delay = self.state().fetch_delay.clone();
                if let Some(delay) = delay.filter(|_| has_news).and_then(|delay| delay()) {
                    self.0.hub.touch(Part::Brokers, Cause::Broker, delay);
                    madsim::time::sleep(delay).await;
                }
                return answer;
            }
            let _ = madsim::time::timeout(deadline - now(), changed.changed()).await;
        }
    }
}

impl State {
    /// The answer without waits, faults and oracles.
    pub(super) fn answer(&mut self, broker: u32, header: &RequestHeader, request: Bytes) -> Bytes {
        match ApiKey::try_from(header.request_api_key) {
            Ok(ApiKey::ApiVersions) => framed(header, &versions(broker)),
            Ok(ApiKey::Metadata) => framed(header, &self.metadata(broker, &decoded(header, request))),
            Ok(ApiKey::ListOffsets) => framed(header, &self.offsets(broker, &decoded(header, request))),
            Ok(ApiKey::OffsetForLeaderEpoch) => framed(header, &self.epoch_ends(broker, &decoded(header, request))),
            Ok(ApiKey::Fetch) => framed(header, &self.fetch(broker, &decoded(header, request))),
            Ok(ApiKey::InitProducerId) => framed(header, &self.new_producer_id()),
            Ok(ApiKey::Produce) => framed(header, &self.store_batches(broker, &decoded(header, request)).0),
            other => panic!("the client sends {other:?}, which the broker has not offered"),
        }
    }

    fn metadata(&self, asked_broker: u32, request: &MetadataRequest) -> MetadataResponse {
        let broker = |number: &u32| {
            let described = MetadataResponseBroker::default().with_node_id(BrokerId(*number as i32));
            described.with_host(host(*number).to_string().into()).with_port(PORT.into())
        };
        let partition = |(number, partition): (i32, &Partition)| {
            let described = MetadataResponsePartition::default()
                .with_partition_index(number)
                .with_leader_epoch(partition.log.epoch());
            match partition.leader().filter(|leader| self.up.contains(leader)) {
                Some(leader) => {
                    let leader = BrokerId(leader as i32);
                    described.with_leader_id(leader).with_replica_nodes(vec![leader]).with_isr_nodes(vec![leader])
                }
                None => {
                    self.exposure.report(Meets::BrokerRequest, || Spot::Broker(partition.leader));
                    described.with_leader_id(BrokerId(-1)).with_error_code(ResponseError::LeaderNotAvailable.code())
                }
            }
        };
        let topics = request.topics.iter().flatten().map(|asked| {
            let mut described = MetadataResponseTopic::default().with_name(asked.name.clone());
            let Some(topic) = asked.name.as_ref().and_then(|name| self.topic(asked_broker, name.as_str())) else {
                return described.with_error_code(ResponseError::UnknownTopicOrPartition.code());
            };
            described.topic_id = format!("{:032x}", topic.id).parse().expect("32 hex digits are a UUID");
            described.with_partitions((0..).zip(&topic.partitions).map(partition).collect())
        });
        MetadataResponse::default()
            .with_cluster_id(Some("simulated".into()))
            .with_brokers(self.up.iter().map(broker).collect())
            .with_topics(topics.collect())
    }

    fn offsets(&self, broker: u32, request: &ListOffsetsRequest) -> ListOffsetsResponse {
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|asked| {
                let found = ListOffsetsPartitionResponse::default().with_partition_index(asked.partition_index);
                match self.led(broker, topic.name.as_str(), asked.partition_index, asked.current_leader_epoch) {
                    Ok(log) => found.with_offset(if asked.timestamp == EARLIEST {
                        log.start
                    } else {
                        visible(log, request.isolation_level)
                    } as i64),
                    Err(err) => found.with_error_code(err.code()),
                }
            });
            ListOffsetsTopicResponse::default().with_name(topic.name.clone()).with_partitions(partitions.collect())
        });
        ListOffsetsResponse::default().with_topics(topics.collect())
    }

    fn epoch_ends(&self, broker: u32, request: &OffsetForLeaderEpochRequest) -> OffsetForLeaderEpochResponse {
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|asked| {
                let unknown = EpochEndOffset::default().with_partition(asked.partition);
                let log = self.led(broker, topic.topic.as_str(), asked.partition, asked.current_leader_epoch);
                match log.map(|log| log.epoch_end(asked.leader_epoch)) {
                    Ok(Some((epoch, end))) => unknown.with_leader_epoch(epoch).with_end_offset(end as i64),
                    Ok(None) => unknown,
                    Err(err) => unknown.with_error_code(err.code()),
                }
            });
            OffsetForLeaderTopicResult::default().with_topic(topic.topic.clone()).with_partitions(partitions.collect())
        });
        OffsetForLeaderEpochResponse::default().with_topics(topics.collect())
    }

    fn fetch(&self, broker: u32, request: &FetchRequest) -> FetchResponse {
        let mut sent = 0;
        let mut topics = Vec::new();
        for topic in &request.topics {
            let partitions = topic.partitions.iter().map(|asked| {
                let (data, offset) =
                    (PartitionData::default().with_partition_index(asked.partition), asked.fetch_offset as u64);
                let data = data.with_high_watermark(-1).with_aborted_transactions(None);
                let log = match self.led(broker, topic.topic.as_str(), asked.partition, asked.current_leader_epoch) {
                    Ok(log) if (log.start..=log.end()).contains(&offset) => log,
                    Ok(_) => return data.with_error_code(ResponseError::OffsetOutOfRange.code()),
                    Err(err) => return data.with_error_code(err.code()),
                };
                let room = (request.max_bytes as usize).saturating_sub(sent).min(asked.partition_max_bytes as usize);
                let records = log.read(offset, visible(log, request.isolation_level), room, sent == 0);
                sent += records.len();
                let aborted = log.aborted(offset).map(|(producer, first)| {
                    AbortedTransaction::default().with_producer_id(ProducerId(producer)).with_first_offset(first as i64)
                });
                data.with_high_watermark(log.end() as i64)
                    .with_last_stable_offset(log.stable() as i64)
                    .with_log_start_offset(log.start as i64)
                    .with_aborted_transactions((request.isolation_level == READ_COMMITTED).then(|| aborted.collect()))
                    .with_records(Some(records))
            });
            topics.push(
                FetchableTopicResponse::default().with_topic(topic.topic.clone()).with_partitions(partitions.collect()),
            );
        }
        FetchResponse::default().with_responses(topics)
    }

    /// A topic as `broker` knows it.
    fn topic(&self, broker: u32, name: &str) -> Option<&Topic> {
        self.exposure.report(Meets::BrokerRequest, || Spot::Topic(name.to_string()));
        self.stale.get(&broker).unwrap_or(&self.topics).get(name)
    }

    /// The log of a partition that `broker` believes it leads in `epoch`. A negative epoch is not checked.
    pub(super) fn led(&self, broker: u32, topic: &str, partition: i32, epoch: i32) -> Result<&Log, ResponseError> {
        match self.topic(broker, topic).and_then(|topic| topic.partitions.get(partition as usize)) {
            Some(partition) if epoch > partition.log.epoch() => Err(ResponseError::UnknownLeaderEpoch),
            Some(partition) if (0..partition.log.epoch()).contains(&epoch) => Err(ResponseError::FencedLeaderEpoch),
            Some(partition) if partition.leader() == Some(broker) => Ok(&partition.log),
            Some(_) => Err(ResponseError::NotLeaderOrFollower),
            None => Err(ResponseError::UnknownTopicOrPartition),
        }
    }
}

impl Partition {
    fn leader(&self) -> Option<u32> {
        (now() >= self.elected_at).then_some(self.leader)
    }
}

/// Whether a fetch starts behind the start of an open transaction. Such a fetch does not wait.
fn is_past_stable(request: &FetchRequest, answer: &FetchResponse) -> bool {
    let asked = request.topics.iter().flat_map(|topic| &topic.partitions);
    let mut pairs = asked.zip(answer.responses.iter().flat_map(|topic| &topic.partitions));
    request.isolation_level == READ_COMMITTED && pairs.any(|(asked, data)| asked.fetch_offset > data.last_stable_offset)
}

/// The end of the log for a consumer.
fn visible(log: &Log, isolation_level: i8) -> u64 {
    if isolation_level == READ_COMMITTED { log.stable() } else { log.end() }
}

/// Every second broker is of a release without topic ids, as during an upgrade.
fn has_topic_ids(broker: u32) -> bool {
    !broker.is_multiple_of(2)
}

fn versions(broker: u32) -> ApiVersionsResponse {
    let metadata = if has_topic_ids(broker) { 12 } else { 9 };
    let apis = [
        (ApiKey::ApiVersions, 0, 2),
        (ApiKey::Metadata, 0, metadata),
        (ApiKey::ListOffsets, 1, 4),
        (ApiKey::Fetch, 4, 10),
        (ApiKey::OffsetForLeaderEpoch, 2, 3),
        (ApiKey::InitProducerId, 0, 1),
        (ApiKey::Produce, 3, 7),
    ];
    let api = |(key, least, most): (ApiKey, i16, i16)| {
        ApiVersion::default().with_api_key(key as i16).with_min_version(least).with_max_version(most)
    };
    ApiVersionsResponse::default().with_api_keys(apis.map(api).into())
}

fn decoded<R: Decodable>(header: &RequestHeader, mut body: Bytes) -> R {
    R::decode(&mut body, header.request_api_version).expect("the client sends a valid request")
}

fn framed<R: Encodable + HeaderVersion>(request: &RequestHeader, answer: &R) -> Bytes {
    let (version, mut body) = (request.request_api_version, BytesMut::new());
    let header = ResponseHeader::default().with_correlation_id(request.correlation_id);
    let encoded = header.encode(&mut body, R::header_version(version)).and_then(|()| answer.encode(&mut body, version));
    encoded.expect("the answer has only fields of its version");
    let mut frame = BytesMut::new();
    frame.put_u32(body.len() as u32);
    frame.put(body);
    frame.freeze()
}
