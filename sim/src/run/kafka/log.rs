//! The log of one partition, as the record batches that a broker stores and sends.

use std::io::Write;

use bytes::{BufMut, Bytes, BytesMut};
use flate2::write::GzEncoder;
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::records::{Compression, Record, RecordBatchEncoder, RecordEncodeOptions, TimestampType};

use crate::scenario::kafka::{Message, Transaction};

/// All transactions have one producer, so a consumer has to tell them apart by their markers.
pub(super) const PRODUCER: i64 = 7;

/// 2013-01-01.
const USUAL_TIMESTAMP: i64 = 1_356_998_400_000;

#[derive(Default)]
pub(super) struct Log {
    /// The oldest offset that can be fetched. It may be in the middle of a batch.
    pub start: u64,
    /// Each batch, after the offset that follows it.
    batches: Vec<(u64, Bytes)>,
    /// The first offset of each aborted transaction, and that of its marker.
    aborted: Vec<(u64, u64)>,
}

impl Log {
    pub fn end(&self) -> u64 {
        self.batches.last().map_or(0, |(end, _)| *end)
    }

    /// Appends one batch, and the marker of its transaction. Returns the messages as a consumer must decode them.
    pub fn append(
        &mut self,
        messages: &[&Message],
        gzip: bool,
        transaction: Option<Transaction>,
    ) -> Vec<engine::kafka::Message> {
        let (first, bytes) = (self.end(), |text: &String| Bytes::from(text.clone()));
        let appended = (first..).zip(messages).map(|(offset, message)| engine::kafka::Message {
            offset,
            timestamp: Some(message.timestamp.unwrap_or(USUAL_TIMESTAMP)).filter(|ms| *ms >= 0),
            key: message.key.as_ref().map(bytes),
            value: message.value.as_ref().map(bytes),
            headers: message.headers.iter().map(|(name, value)| (bytes(name), Some(bytes(value)))).collect(),
        });
        let appended: Vec<_> = appended.collect();
        let records: Vec<Record> = appended.iter().map(|message| record(message, transaction.is_some())).collect();
        self.push(&records, gzip);
        if let Some(transaction) = transaction {
            let offset = self.end();
            // The key has a version and the marker's type. The value has a version and the coordinator's epoch.
            let (key, value) = (vec![0, 0, 0, u8::from(transaction == Transaction::Commit)], vec![0; 6]);
            let marker = engine::kafka::Message {
                offset,
                key: Some(key.into()),
                value: Some(value.into()),
                ..Default::default()
            };
            self.push(&[Record { control: true, ..record(&marker, true) }], false);
            self.aborted.extend((transaction == Transaction::Abort).then_some((first, offset)));
        }
        appended
    }

    /// The log from the batch that holds `offset`, cut after `limit` bytes. With `is_first`, that batch is whole whatever its size.
    pub fn read(&self, offset: u64, limit: usize, is_first: bool) -> Bytes {
        let batches = &self.batches[self.batches.partition_point(|(end, _)| *end <= offset)..];
        let limit = batches.first().filter(|_| is_first).map_or(limit, |(_, batch)| limit.max(batch.len()));
        let mut bytes = BytesMut::new();
        for (_, batch) in batches {
            bytes.put_slice(&batch[..batch.len().min(limit - bytes.len())]);
            if bytes.len() == limit {
                break;
            }
        }
        bytes.freeze()
    }

    /// The first offsets of the aborted transactions that end at `offset` or later.
    pub fn aborted(&self, offset: u64) -> impl Iterator<Item = u64> {
        self.aborted.iter().filter(move |(_, marker)| *marker >= offset).map(|(first, _)| *first)
    }

    fn push(&mut self, records: &[Record], gzip: bool) {
        let compress = |plain: &mut BytesMut, out: &mut BytesMut, _| {
            let mut encoder = GzEncoder::new(out.writer(), flate2::Compression::fast());
            encoder.write_all(plain)?;
            encoder.finish()?;
            Ok(())
        };
        let options =
            RecordEncodeOptions { version: 2, compression: if gzip { Compression::Gzip } else { Compression::None } };
        let mut bytes = BytesMut::new();
        RecordBatchEncoder::encode_with_custom_compression(&mut bytes, records, &options, gzip.then_some(compress))
            .expect("a scenario's messages fit into a batch");
        self.batches.push((self.end() + records.len() as u64, bytes.freeze()));
    }
}

fn record(message: &engine::kafka::Message, transactional: bool) -> Record {
    let header = |(name, value): &(Bytes, Option<Bytes>)| {
        (StrBytes::from_utf8(name.clone()).expect("the name was a string"), value.clone())
    };
    Record {
        transactional,
        control: false,
        delete_horizon: false,
        partition_leader_epoch: 0,
        producer_id: if transactional { PRODUCER } else { -1 },
        producer_epoch: 0,
        timestamp_type: TimestampType::Creation,
        offset: message.offset as i64,
        sequence: message.offset as i32,
        timestamp: message.timestamp.unwrap_or(-1),
        key: message.key.clone(),
        value: message.value.clone(),
        headers: message.headers.iter().map(header).collect(),
    }
}
