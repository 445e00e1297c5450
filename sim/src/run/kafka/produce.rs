//! A broker's side of InitProducerId and Produce, and the fault `producers`.

use std::time::Duration;

use bytes::Bytes;
use engine::kafka::Message;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{InitProducerIdResponse, ProduceRequest, ProduceResponse, ProducerId};
use kafka_protocol::records::{Record, RecordBatchDecoder};

use super::faults::Credit;
use super::{Kafka, State};
use crate::oracle::sinks::{Arrival, Stamp};
use crate::run::exposure::Spot;
use crate::run::hub::now;
use crate::scenario::fault::producers::{ProducerEffect, ProducerFault};
use crate::scenario::fault::properties::Meets;

/// The transactions of scenarios have lower ids.
const FIRST_PRODUCER_ID: i64 = 1_000_000;

/// Kafka's default for `max.message.bytes`. It applies to a whole batch.
const USUAL_BATCH_BYTES_MAX: usize = 1_048_588;

/// `max.message.bytes` of all topics, up to a time.
pub(super) struct SizeLimit {
    pub bytes: usize,
    pub until: Duration,
    pub credit: Credit,
}

impl Kafka {
    /// Returns the topics that it has changed, which a batch has yet to meet.
    pub(in crate::run) fn disturb_producers(&self, fault: &ProducerFault, credit: Credit) -> Vec<Spot> {
        let mut changed = Vec::new();
        let mut state = self.state();
        match fault.effect {
            ProducerEffect::LoseAck | ProducerEffect::Delay => state.mishaps.push_back((fault.clone(), credit)),
            ProducerEffect::Limit => {
                let bytes = fault.bytes.map_or(USUAL_BATCH_BYTES_MAX, |bytes| bytes as usize);
                state.size_limit = Some(SizeLimit { bytes, until: end_of(fault), credit });
            }
            ProducerEffect::Forget => {
                self.0.hub.state().oracles.sinks.record_forgetting(now());
                for (name, topic) in &mut state.topics {
                    if topic.partitions.iter_mut().fold(false, |knew_one, one| one.log.producers.truncate(0) | knew_one)
                    {
                        changed.push(Spot::Topic(name.clone()));
                    }
                }
            }
        }
        changed
    }

    /// None: the client gets no answer.
    pub(super) async fn receive_batches(
        &self,
        broker: u32,
        request: &ProduceRequest,
        sent_after: Duration,
    ) -> Option<ProduceResponse> {
        let mishap = self.state().mishaps.pop_front();
        if let Some((fault, credit)) = &mishap {
            credit();
            if fault.effect == ProducerEffect::Delay {
                self.hold_until(end_of(fault)).await;
            }
        }

        let mut state = self.state();
        if !state.up.contains(&broker) {
            return None;
        }
        let (answer, arrivals) = state.store_batches(broker, request);
        for arrival in arrivals {
            state.exposure.report(Meets::SinkBatch, || Spot::Topic(arrival.topic.clone()));
            self.0.hub.check_batch(&arrival, sent_after);
            if arrival.is_stored {
                let stable = state.topics[&arrival.topic].partitions[arrival.partition as usize].log.stable();
                self.0.hub.state().oracles.sources.produced(
                    &arrival.topic,
                    arrival.partition,
                    arrival.messages,
                    stable,
                );
            }
        }
        self.0.changed.send_replace(());
        mishap.is_none_or(|(fault, _)| fault.effect != ProducerEffect::LoseAck).then_some(answer)
    }

    /// Returns at `end`, or at the calm.
    async fn hold_until(&self, end: Duration) {
        let mut calms = self.0.calms.subscribe();
        match end {
            Duration::MAX => _ = calms.changed().await,
            _ => _ = madsim::time::timeout(end - now(), calms.changed()).await,
        }
    }
}

impl State {
    pub(super) fn new_producer_id(&mut self) -> InitProducerIdResponse {
        self.producer_ids += 1;
        InitProducerIdResponse::default().with_producer_id(ProducerId(FIRST_PRODUCER_ID + self.producer_ids))
    }

    pub(super) fn store_batches(&mut self, broker: u32, request: &ProduceRequest) -> (ProduceResponse, Vec<Arrival>) {
        assert_eq!(request.acks, -1, "the simulated elections lose no batch, which holds only for acks = all");
        let mut arrivals = Vec::new();
        let mut topics = Vec::new();
        for topic in &request.topic_data {
            let mut partitions = Vec::new();
            for data in &topic.partition_data {
                let records = data.records.clone().unwrap_or_default();
                let mut arrival = decode(topic.name.as_str(), data.index as u32, records.clone());
                let answer = PartitionProduceResponse::default().with_index(data.index);
                partitions.push(match self.store(broker, &mut arrival, records.len()) {
                    Ok(offset) => answer.with_base_offset(offset as i64),
                    Err(err) => answer.with_base_offset(-1).with_error_code(err.code()),
                });
                arrivals.push(arrival);
            }
            topics.push(
                TopicProduceResponse::default().with_name(topic.name.clone()).with_partition_responses(partitions),
            );
        }
        (ProduceResponse::default().with_responses(topics), arrivals)
    }

    /// Returns the offset of the batch, which has `bytes` bytes.
    fn store(&mut self, broker: u32, arrival: &mut Arrival, bytes: usize) -> Result<u64, ResponseError> {
        self.led(broker, &arrival.topic, arrival.partition as i32, -1)?;
        let limit = self.size_limit.as_ref().filter(|limit| now() < limit.until);
        if bytes > limit.map_or(USUAL_BATCH_BYTES_MAX, |limit| limit.bytes) {
            limit.into_iter().for_each(|limit| (limit.credit)());
            return Err(ResponseError::MessageTooLarge);
        }
        // No follower fetches from a deposed leader, so it commits nothing.
        if self.stale.contains_key(&broker) {
            return Err(ResponseError::RequestTimedOut);
        }

        let topic = self.topics.get_mut(&arrival.topic).expect("the broker leads one of its partitions");
        let log = &mut topic.partitions[arrival.partition as usize].log;
        let end = log.end();
        let offset = log.producers.admit(arrival.stamp, arrival.messages.len() as i32, end)?;
        if offset == end {
            arrival.is_stored = true;
            arrival.messages.iter_mut().for_each(|message| message.offset += end);
            log.append_batch(arrival.stamp, arrival.messages.clone());
        }
        Ok(offset)
    }
}

fn end_of(fault: &ProducerFault) -> Duration {
    fault.lasts.map_or(Duration::MAX, |lasts| now() + lasts.duration())
}

fn decode(topic: &str, partition: u32, mut bytes: Bytes) -> Arrival {
    let records = RecordBatchDecoder::decode(&mut bytes).expect("the client sends a valid batch").records;
    assert!(bytes.is_empty(), "a request has one batch for each partition");
    let first = records.first().expect("the client sends no empty batch");
    let stamp = Stamp { producer: first.producer_id, epoch: first.producer_epoch, sequence: first.sequence };
    let message = |(offset, record): (u64, Record)| Message {
        offset,
        timestamp: Some(record.timestamp).filter(|ms| *ms >= 0),
        key: record.key,
        value: record.value,
        headers: record.headers.into_iter().map(|(name, value)| (name.into_bytes(), value)).collect(),
    };
    let messages = (0..).zip(records).map(message).collect();
    Arrival { topic: topic.to_string(), partition, stamp, messages, is_stored: false }
}
