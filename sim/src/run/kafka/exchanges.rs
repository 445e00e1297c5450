//! One list of requests and answers. The simulated broker and Apache Kafka must both follow it.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use kafka_protocol::ResponseError::{self, *};
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request};
use kafka_protocol::records::{
    Compression, Record, RecordBatchDecoder, RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};

use self::Ask::*;
use super::log::Log;
use super::produce::SizeLimit;
use super::{Partition, State, Topic};

const BATCH_BYTES_MAX: usize = 2_000;
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;

#[derive(Clone, Copy, Debug)]
enum Ask {
    /// The leader epoch of each partition.
    Describe,
    /// Takes the id for the next batches, and returns its epoch.
    NewProducer,
    /// The offset of the batch.
    Produce {
        epoch: i16,
        sequence: i32,
        count: i32,
    },
    Bound(i64),
    /// The offsets of the messages in whole batches.
    Fetch {
        offset: i64,
        bytes: i32,
    },
    /// An epoch and its end.
    EpochEnd(i32),
    DeleteBefore(i64),
    InLeaderEpoch(i32, &'static Ask),
    OfMissingPartition(&'static Ask),
    OfMissingTopic(&'static Ask),
}

type Answer = Result<&'static [i64], ResponseError>;

const FIRST_BATCH: Ask = Produce { epoch: 0, sequence: 0, count: 2 };
const FETCH_ALL: Ask = Fetch { offset: 0, bytes: 10_000 };

#[rustfmt::skip]
const EXCHANGES: &[(&str, Ask, Answer)] = &[
    ("a new topic", Describe, Ok(&[0])),
    ("an empty log", FETCH_ALL, Ok(&[])),
    ("the end of an empty log", Bound(LATEST), Ok(&[0])),
    ("the epoch of an empty log", EpochEnd(0), Ok(&[0, 0])),

    ("a producer starts in epoch 0", NewProducer, Ok(&[0])),
    ("the first batch", FIRST_BATCH, Ok(&[0])),
    ("a copy is acknowledged, and not stored", FIRST_BATCH, Ok(&[0])),
    ("a copy has the same length", Produce { epoch: 0, sequence: 0, count: 1 }, Err(OutOfOrderSequenceNumber)),
    ("a gap", Produce { epoch: 0, sequence: 3, count: 1 }, Err(OutOfOrderSequenceNumber)),
    ("the limit applies to a batch", Produce { epoch: 0, sequence: 2, count: 40 }, Err(MessageTooLarge)),
    ("a refused batch takes no numbers", Produce { epoch: 0, sequence: 2, count: 1 }, Ok(&[2])),
    ("the third batch", Produce { epoch: 0, sequence: 3, count: 1 }, Ok(&[3])),
    ("the fourth batch", Produce { epoch: 0, sequence: 4, count: 1 }, Ok(&[4])),
    ("the fifth batch", Produce { epoch: 0, sequence: 5, count: 1 }, Ok(&[5])),
    ("five batches are remembered", FIRST_BATCH, Ok(&[0])),
    ("the sixth batch", Produce { epoch: 0, sequence: 6, count: 1 }, Ok(&[6])),
    ("six batches are not remembered", FIRST_BATCH, Err(OutOfOrderSequenceNumber)),

    ("an epoch starts at 0", Produce { epoch: 2, sequence: 7, count: 1 }, Err(OutOfOrderSequenceNumber)),
    ("a new leader raises the epoch", Produce { epoch: 2, sequence: 0, count: 1 }, Ok(&[7])),
    ("a deposed leader's late batch", Produce { epoch: 0, sequence: 7, count: 1 }, Err(InvalidProducerEpoch)),
    ("a deposed leader's late copy", Produce { epoch: 0, sequence: 6, count: 1 }, Err(InvalidProducerEpoch)),
    ("a deposed leader's first batch", Produce { epoch: 1, sequence: 0, count: 1 }, Err(InvalidProducerEpoch)),
    ("the size is checked first", Produce { epoch: 0, sequence: 7, count: 40 }, Err(MessageTooLarge)),
    ("another producer", NewProducer, Ok(&[0])),
    ("an unknown producer starts anywhere", Produce { epoch: 3, sequence: 9, count: 1 }, Ok(&[8])),

    ("each message is stored once", FETCH_ALL, Ok(&[0, 1, 2, 3, 4, 5, 6, 7, 8])),
    ("the first batch comes whole", Fetch { offset: 1, bytes: 1 }, Ok(&[0, 1])),
    ("a later batch is cut", Fetch { offset: 2, bytes: 400 }, Ok(&[2, 3])),
    ("a fetch at the end", Fetch { offset: 9, bytes: 1 }, Ok(&[])),
    ("a fetch past the end", Fetch { offset: 10, bytes: 1 }, Err(OffsetOutOfRange)),
    ("the end", Bound(LATEST), Ok(&[9])),
    ("the current epoch", EpochEnd(0), Ok(&[0, 9])),
    ("a future epoch", EpochEnd(1), Ok(&[-1, -1])),
    ("no epoch", EpochEnd(-1), Ok(&[-1, -1])),

    ("retention splits a batch", DeleteBefore(1), Ok(&[1])),
    ("the start", Bound(EARLIEST), Ok(&[1])),
    ("a fetch before the start", FETCH_ALL, Err(OffsetOutOfRange)),
    ("the split batch comes whole", Fetch { offset: 1, bytes: 1 }, Ok(&[0, 1])),
    ("retention deletes all", DeleteBefore(9), Ok(&[9])),
    ("the fence outlasts retention", Produce { epoch: 2, sequence: 0, count: 1 }, Err(InvalidProducerEpoch)),

    ("the client is ahead", InLeaderEpoch(1, &FETCH_ALL), Err(UnknownLeaderEpoch)),
    ("the client is ahead", InLeaderEpoch(1, &Bound(LATEST)), Err(UnknownLeaderEpoch)),
    ("the client is ahead", InLeaderEpoch(1, &EpochEnd(0)), Err(UnknownLeaderEpoch)),
    ("no such partition", OfMissingPartition(&FETCH_ALL), Err(UnknownTopicOrPartition)),
    ("no such partition", OfMissingPartition(&FIRST_BATCH), Err(UnknownTopicOrPartition)),
    ("no such topic", OfMissingTopic(&Describe), Err(UnknownTopicOrPartition)),
    ("no such topic", OfMissingTopic(&Bound(LATEST)), Err(UnknownTopicOrPartition)),
    ("no such topic", OfMissingTopic(&FIRST_BATCH), Err(UnknownTopicOrPartition)),
];

#[test]
fn the_simulated_broker_follows_the_list() {
    let partitions = vec![Partition { log: Log::new(), leader: 1, elected_at: Duration::ZERO }];
    let state = State {
        topics: [(topic().to_string(), Topic { id: 1, keyed_partitions: 1, partitions })].into(),
        up: [1].into(),
        size_limit: Some(SizeLimit { bytes: BATCH_BYTES_MAX, until: Duration::MAX, credit: Arc::new(|| ()) }),
        ..State::default()
    };
    Client { broker: Broker::Simulated(Box::new(state)), producer: -1 }.check_all();
}

#[test]
#[ignore = "needs Apache Kafka: run it under `engine/tests/clients/peers.py kafka --`"]
fn apache_kafka_follows_the_list() {
    let stream = TcpStream::connect(std::env::var("SEEDBED_KAFKA").expect("the broker's address")).unwrap();
    let mut client = Client { broker: Broker::Real(stream), producer: -1 };
    let limit = CreatableTopicConfig::default().with_name("max.message.bytes".into());
    let wanted = CreatableTopic::default().with_name(topic()).with_num_partitions(1).with_replication_factor(1);
    let wanted = wanted.with_configs(vec![limit.with_value(Some(BATCH_BYTES_MAX.to_string().into()))]);
    assert_eq!(client.call(4, CreateTopicsRequest::default().with_topics(vec![wanted])).topics[0].error_code, 0);

    // A broker opens a new log, and gets its first producer ids, in the background.
    let is_ready = (0..600).any(|_| {
        std::thread::sleep(Duration::from_millis(100));
        [Bound(LATEST), NewProducer].into_iter().all(|ask| client.ask(ask, topic(), 0, 0).0 == 0)
    });
    assert!(is_ready);
    client.check_all();
}

enum Broker {
    Simulated(Box<State>),
    Real(TcpStream),
}

struct Client {
    broker: Broker,
    producer: i64,
}

impl Client {
    fn check_all(&mut self) {
        let mut differences = Vec::new();
        for (meaning, ask, expected) in EXCHANGES {
            let (code, numbers) = self.ask(*ask, topic(), 0, 0);
            let found = ResponseError::try_from_code(code).map_or(Ok(&numbers[..]), Err);
            if found != *expected {
                differences.push(format!("{meaning}: {ask:?} gives {found:?}, not {expected:?}"));
            }
        }
        assert!(differences.is_empty(), "{differences:#?}");
    }

    /// The error code and the numbers of the answer.
    fn ask(&mut self, ask: Ask, name: TopicName, partition: i32, leader_epoch: i32) -> (i16, Vec<i64>) {
        match ask {
            InLeaderEpoch(epoch, ask) => self.ask(*ask, name, partition, epoch),
            OfMissingPartition(ask) => self.ask(*ask, name, 1, leader_epoch),
            OfMissingTopic(ask) => self.ask(*ask, TopicName("missing".into()), partition, leader_epoch),
            Describe => {
                let request = MetadataRequest::default().with_allow_auto_topic_creation(false);
                let topic = MetadataRequestTopic::default().with_name(Some(name));
                let found = &self.call(12, request.with_topics(Some(vec![topic]))).topics[0];
                (found.error_code, found.partitions.iter().map(|one| one.leader_epoch.into()).collect())
            }
            NewProducer => {
                let found = self.call(1, InitProducerIdRequest::default().with_transactional_id(None));
                self.producer = found.producer_id.0;
                (found.error_code, vec![found.producer_epoch.into()])
            }
            Produce { epoch, sequence, count } => {
                let records = Some(batch(self.producer, epoch, sequence, count));
                let data = PartitionProduceData::default().with_index(partition).with_records(records);
                let topic = TopicProduceData::default().with_name(name).with_partition_data(vec![data]);
                let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000);
                let found = &self.call(7, request.with_topic_data(vec![topic])).responses[0].partition_responses[0];
                (found.error_code, vec![found.base_offset])
            }
            Bound(timestamp) => {
                let asked = ListOffsetsPartition::default().with_partition_index(partition).with_timestamp(timestamp);
                let asked = vec![asked.with_current_leader_epoch(leader_epoch)];
                let topic = ListOffsetsTopic::default().with_name(name).with_partitions(asked);
                let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic]);
                let found = &self.call(4, request).topics[0].partitions[0];
                (found.error_code, vec![found.offset])
            }
            Fetch { offset, bytes } => {
                let asked = FetchPartition::default().with_partition(partition).with_fetch_offset(offset);
                let asked = vec![asked.with_partition_max_bytes(bytes).with_current_leader_epoch(leader_epoch)];
                let topic = FetchTopic::default().with_topic(name).with_partitions(asked);
                let request = FetchRequest::default().with_isolation_level(1).with_topics(vec![topic]);
                let found = &self.call(10, request).responses[0].partitions[0];
                let mut bytes = found.records.clone().unwrap_or_default();
                let batches = std::iter::from_fn(|| RecordBatchDecoder::decode(&mut bytes).ok());
                (found.error_code, batches.flat_map(|batch| batch.records).map(|record| record.offset).collect())
            }
            EpochEnd(epoch) => {
                let asked = OffsetForLeaderPartition::default().with_partition(partition).with_leader_epoch(epoch);
                let asked = vec![asked.with_current_leader_epoch(leader_epoch)];
                let topic = OffsetForLeaderTopic::default().with_topic(name).with_partitions(asked);
                let request = OffsetForLeaderEpochRequest::default().with_replica_id(BrokerId(-1));
                let found = &self.call(3, request.with_topics(vec![topic])).topics[0].partitions[0];
                (found.error_code, vec![found.leader_epoch.into(), found.end_offset])
            }
            DeleteBefore(offset) => self.delete_before(name, offset),
        }
    }

    /// In a simulation, a fault does this.
    fn delete_before(&mut self, name: TopicName, offset: i64) -> (i16, Vec<i64>) {
        if let Broker::Simulated(state) = &mut self.broker {
            state.topics.get_mut(name.as_str()).unwrap().partitions[0].log.start = offset as u64;
            return (0, vec![offset]);
        }
        let asked = vec![DeleteRecordsPartition::default().with_offset(offset)];
        let topic = DeleteRecordsTopic::default().with_name(name).with_partitions(asked);
        let request = DeleteRecordsRequest::default().with_timeout_ms(30_000).with_topics(vec![topic]);
        let found = &self.call(1, request).topics[0].partitions[0];
        (found.error_code, vec![found.low_watermark])
    }

    fn call<R: Request>(&mut self, version: i16, request: R) -> R::Response {
        let header = RequestHeader::default().with_request_api_key(R::KEY).with_request_api_version(version);
        let body = encoded(&request, version);
        let mut answer = match &mut self.broker {
            Broker::Simulated(state) => state.answer(1, &header, body).slice(4..),
            Broker::Real(stream) => {
                let frame = [encoded(&header, R::header_version(version)), body].concat();
                stream.write_all(&[&(frame.len() as u32).to_be_bytes()[..], &frame].concat()).unwrap();
                let len = read(stream, 4).get_u32();
                read(stream, len as usize)
            }
        };
        ResponseHeader::decode(&mut answer, R::Response::header_version(version)).unwrap();
        R::Response::decode(&mut answer, version).unwrap()
    }
}

fn topic() -> TopicName {
    TopicName(format!("exchanges-{}", std::process::id()).into())
}

fn encoded(message: &impl Encodable, version: i16) -> Bytes {
    let mut bytes = BytesMut::new();
    message.encode(&mut bytes, version).unwrap();
    bytes.freeze()
}

fn read(stream: &mut TcpStream, len: usize) -> Bytes {
    let mut bytes = vec![0; len];
    stream.read_exact(&mut bytes).unwrap();
    bytes.into()
}

/// Each message has 100 bytes.
fn batch(producer_id: i64, producer_epoch: i16, sequence: i32, count: i32) -> Bytes {
    let record = |at: i32| Record {
        transactional: false,
        control: false,
        delete_horizon: false,
        partition_leader_epoch: -1,
        producer_id,
        producer_epoch,
        timestamp_type: TimestampType::Creation,
        offset: at.into(),
        sequence: sequence + at,
        timestamp: -1,
        key: None,
        value: Some(vec![0; 100].into()),
        headers: Default::default(),
    };
    let options = RecordEncodeOptions { version: 2, compression: Compression::None };
    let mut bytes = BytesMut::new();
    RecordBatchEncoder::encode(&mut bytes, &Vec::from_iter((0..count).map(record)), &options).unwrap();
    bytes.freeze()
}
