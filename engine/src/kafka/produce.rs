//! The requests of a producer: InitProducerId and Produce.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{InitProducerIdRequest, ProduceRequest};
use kafka_protocol::records::{Compression, Record, RecordBatchEncoder, RecordEncodeOptions, TimestampType};

use super::connection::Connection;
use super::producer::{Batch, Outgoing, Verdict};
use super::requests::name;
use super::shape;
use crate::error::Result;

/// A batch is acknowledged when all replicas that are in sync have it.
const ALL_REPLICAS: i16 = -1;

impl Connection {
    /// An id that no other producer has.
    pub(crate) async fn new_producer_id(&mut self) -> Result<i64> {
        let request =
            InitProducerIdRequest::default().with_transactional_id(None).with_transaction_timeout_ms(i32::MAX);
        let answer = self.call(&request, &shape::PRODUCER_ID).await?;
        self.check(answer.error_code, "the request for a producer id")?;
        Ok(answer.producer_id.0)
    }

    /// Sends batches for partitions that this broker leads, and returns a verdict for each. `now_ms` is their
    /// timestamp.
    pub(crate) async fn produce(&mut self, topic: &str, batches: &[Batch], now_ms: i64) -> Result<Vec<Verdict>> {
        let mut partitions = Vec::new();
        for batch in batches {
            let records = Some(self.encode(batch, now_ms)?);
            partitions.push(PartitionProduceData::default().with_index(batch.partition as i32).with_records(records));
        }
        let request = ProduceRequest::default()
            .with_acks(ALL_REPLICAS)
            .with_timeout_ms((self.timeout / 2).as_millis().try_into().unwrap_or(i32::MAX))
            .with_topic_data(vec![TopicProduceData::default().with_name(name(topic)).with_partition_data(partitions)]);
        let answer = self.call(&request, &shape::PRODUCE).await?;
        self.throttle = Duration::from_millis(answer.throttle_time_ms.try_into().unwrap_or(0));

        let verdict = |Batch { partition, .. }: &Batch| {
            let mut all = answer.responses.iter().flat_map(|topic| &topic.partition_responses);
            match all.find(|found| found.index == *partition as i32) {
                Some(found) => self.verdict(*partition, found.error_code, found.base_offset),
                None => Verdict::Unknown(self.error(format_args!("its answer omits partition {partition}"))),
            }
        };
        Ok(batches.iter().map(verdict).collect())
    }

    fn verdict(&self, partition: u32, code: i16, offset: i64) -> Verdict {
        use ResponseError::*;
        let Err(err) = self.check(code, format_args!("a write to partition {partition}")) else {
            return Verdict::Stored(offset.try_into().ok());
        };
        match ResponseError::try_from_code(code) {
            Some(MessageTooLarge | RecordListTooLarge) => Verdict::TooLarge(err),
            Some(OutOfOrderSequenceNumber) => Verdict::Gap(err),
            Some(DuplicateSequenceNumber | InvalidProducerEpoch | UnknownProducerId) => Verdict::OutOfStep(err),
            _ => Verdict::Unknown(err),
        }
    }

    fn encode(&self, batch: &Batch, timestamp: i64) -> Result<Bytes> {
        let record = |(at, message): (i32, &Outgoing)| Record {
            transactional: false,
            control: false,
            delete_horizon: false,
            partition_leader_epoch: -1,
            producer_id: batch.producer,
            producer_epoch: batch.epoch,
            timestamp_type: TimestampType::Creation,
            offset: at.into(),
            sequence: batch.sequence + at,
            timestamp,
            key: Some(message.key.clone()),
            value: message.value.clone(),
            headers: Default::default(),
        };
        let records: Vec<Record> = (0..).zip(&batch.messages).map(record).collect();
        let options = RecordEncodeOptions { version: 2, compression: Compression::None };
        let mut bytes = BytesMut::new();
        RecordBatchEncoder::encode(&mut bytes, &records, &options).map_err(|err| self.error(err))?;
        Ok(bytes.freeze())
    }
}
