//! The log of one partition, as the record batches that a broker stores and sends.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use bytes::{BufMut, Bytes, BytesMut};
use flate2::write::GzEncoder;
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::records::{Compression, Record, RecordBatchEncoder, RecordEncodeOptions, TimestampType};

use super::producers::Producers;
use crate::oracle::sinks::Stamp;
use crate::scenario::kafka::{Message, Transaction};

/// A transaction takes the first idle producer from this one on. So only markers tell its transactions apart.
const FIRST_PRODUCER: i64 = 7;

/// 2013-01-01.
const USUAL_TIMESTAMP: i64 = 1_356_998_400_000;

// Positions in the header of a batch. The checksum covers all that follows it.
const CHECKSUM_AT: usize = 17;
const RECORD_COUNT_AT: usize = 57;

#[derive(Clone, Default)]
pub(super) struct Log {
    /// The oldest offset that can be fetched. It may be in the middle of a batch.
    pub start: u64,
    pub producers: Producers,
    batches: Vec<Batch>,
    /// In the order of their first offsets.
    transactions: Vec<Span>,
    /// The leader epoch cache: the first offset of each epoch. The last one is the current epoch.
    epochs: Vec<(i32, u64)>,
    /// Compaction has run up to this offset.
    cleaned: u64,
}

#[derive(Clone, Default)]
struct Batch {
    /// As they were produced. Never empty.
    messages: Vec<engine::kafka::Message>,
    /// The offsets that compaction has removed. The header keeps the first and the last offset all the same.
    removed: BTreeSet<u64>,
    epoch: i32,
    /// None: it is in no transaction.
    producer: Option<i64>,
    /// That of an idempotent producer. The log keeps it, also through compaction.
    stamp: Option<Stamp>,
    is_marker: bool,
    /// A fetch reads from one segment only.
    ends_segment: bool,
    gzip: bool,
    bytes: Bytes,
}

/// A transaction, with the messages that started it.
#[derive(Clone)]
struct Span {
    producer: i64,
    first: u64,
    /// The offset after its messages.
    end: u64,
    /// The offset of its marker. None: it is open.
    marker: Option<u64>,
    state: Transaction,
}

impl Log {
    pub(crate) fn new() -> Log {
        Log { epochs: vec![(0, 0)], ..Log::default() }
    }

    /// The high watermark.
    pub(crate) fn end(&self) -> u64 {
        self.batches.last().map_or(0, Batch::end)
    }

    /// The last stable offset.
    pub(crate) fn stable(&self) -> u64 {
        self.transactions.iter().find(|span| span.marker.is_none()).map_or(self.end(), |open| open.first)
    }

    pub(crate) fn epoch(&self) -> i32 {
        self.epochs.last().map_or(0, |(epoch, _)| *epoch)
    }

    /// Appends batches of `batch_len` messages, and the marker of their transaction. Returns the messages if they are committed.
    pub(crate) fn append(
        &mut self,
        messages: &[&Message],
        batch_len: usize,
        gzip: bool,
        transaction: Option<Transaction>,
    ) -> Vec<engine::kafka::Message> {
        let first = self.end();
        let bytes = |text: &String| Bytes::from(text.clone());
        let appended = (first..).zip(messages).map(|(offset, message)| engine::kafka::Message {
            offset,
            timestamp: Some(message.timestamp.unwrap_or(USUAL_TIMESTAMP)).filter(|ms| *ms >= 0),
            key: message.key.as_ref().map(bytes),
            value: message.value.as_ref().map(bytes),
            headers: message.headers.iter().map(|(name, value)| (bytes(name), Some(bytes(value)))).collect(),
        });
        let appended: Vec<_> = appended.collect();

        let is_idle = |id: &i64| !self.transactions.iter().any(|span| span.producer == *id && span.marker.is_none());
        let producer = transaction.and_then(|_| (FIRST_PRODUCER..).find(is_idle));
        for messages in appended.chunks(batch_len) {
            self.push(Batch { messages: messages.to_vec(), producer, gzip, ..Batch::default() });
        }
        let Some((producer, state)) = producer.zip(transaction) else { return appended };
        self.transactions.push(Span { producer, first, end: self.end(), marker: None, state: Transaction::Open });
        self.close(self.transactions.len() - 1, state)
    }

    /// Appends a batch that a client has sent.
    pub(crate) fn append_batch(&mut self, stamp: Stamp, messages: Vec<engine::kafka::Message>) {
        self.push(Batch { messages, stamp: Some(stamp), ..Batch::default() });
    }

    /// The messages of the batches from `offset` on, whether they are committed or not.
    pub(crate) fn messages_from(&self, offset: u64) -> Vec<engine::kafka::Message> {
        let batches = &self.batches[self.batches.partition_point(|batch| batch.end() <= offset)..];
        batches.iter().filter(|batch| !batch.is_marker).flat_map(Batch::kept).cloned().collect()
    }

    /// Gives the batches after `offset` to the open transactions that `draw` picks, by an offset and their number.
    ///
    /// All open transactions end alike, so this changes neither an offset nor a result.
    pub(crate) fn interleave_after(&mut self, offset: u64, draw: impl Fn(u64, u64) -> u64) {
        let open = Vec::from_iter(self.transactions.iter().filter(|span| span.marker.is_none()));
        for batch in self.batches.iter_mut().rev().take_while(|batch| batch.first() > offset) {
            batch.producer = Some(open[draw(batch.first(), open.len() as u64) as usize].producer);
            batch.encode();
        }
    }

    /// Starts a new segment after the batch that holds `offset`.
    pub(crate) fn roll_after(&mut self, offset: u64) {
        if let Some(batch) = self.batches.iter_mut().rfind(|batch| batch.first() <= offset) {
            batch.ends_segment = true;
        }
    }

    /// Ends all open transactions. Returns the messages that this commits.
    pub(crate) fn close_all(&mut self, state: Transaction) -> Vec<engine::kafka::Message> {
        (0..self.transactions.len()).flat_map(|at| self.close(at, state)).collect()
    }

    /// Starts the next leader epoch, in a log that lacks the last `lost` batches.
    ///
    /// A transaction and its marker count as one batch. What retention or compaction has passed is on every replica.
    pub(crate) fn elect(&mut self, lost: usize) {
        let splits = |at: u64| {
            self.transactions.iter().any(|span| span.first < at && (at < span.end || span.marker >= Some(at)))
        };
        let cuts = self.batches.iter().rev().map(Batch::first).take_while(|at| *at >= self.start.max(self.cleaned));
        let end = cuts.filter(|at| !splits(*at)).take(lost).last().unwrap_or(self.end());

        let epoch = self.epoch() + 1;
        self.batches.retain(|batch| batch.end() <= end);
        self.transactions.retain(|span| span.first < end);
        self.producers.truncate(end);
        self.epochs.retain(|(_, first)| *first < end);
        self.epochs.push((epoch, end));
    }

    /// The answer to OffsetForLeaderEpoch: the latest epoch that is not after `asked`, and its end.
    pub(crate) fn epoch_end(&self, asked: i32) -> Option<(i32, u64)> {
        if asked < 0 {
            return None;
        }
        if asked == self.epoch() {
            return Some((asked, self.end()));
        }
        // Retention also removes epochs.
        let cached = &self.epochs[self.epochs.partition_point(|(_, first)| *first <= self.start).saturating_sub(1)..];
        let (_, end) = cached.iter().find(|(epoch, _)| *epoch > asked)?;
        let epoch = cached.iter().rfind(|(epoch, _)| *epoch <= asked).map_or(asked, |(epoch, _)| *epoch);
        Some((epoch, self.start.max(*end)))
    }

    /// Removes each committed message whose key has a later one. Returns their offsets.
    pub(crate) fn compact(&mut self) -> BTreeSet<u64> {
        self.cleaned = self.stable();
        let aborted = self.transactions.iter().filter(|span| span.state == Transaction::Abort);
        let aborted: BTreeSet<u64> = aborted.flat_map(|span| span.first..span.end).collect();
        let counts =
            |batch: &&Batch| !batch.is_marker && batch.end() <= self.cleaned && !aborted.contains(&batch.first());
        let mut latest = BTreeMap::new();
        let messages = self.batches.iter().filter(counts).flat_map(Batch::kept);
        let removed: BTreeSet<u64> = messages.filter_map(|one| latest.insert(one.key.clone()?, one.offset)).collect();

        for batch in &mut self.batches {
            let offsets = batch.first()..batch.end();
            batch.removed.extend(removed.range(offsets));
        }
        // An empty batch may stay, because it holds the last sequence number of its producer.
        self.batches.retain(|batch| batch.kept().next().is_some() || batch.producer.is_some());
        self.batches.iter_mut().for_each(Batch::encode);
        removed
    }

    /// The log from the batch that holds `offset` up to `upto`, cut after `limit` bytes. With `is_first`, that batch is whole whatever its size.
    pub(crate) fn read(&self, offset: u64, upto: u64, limit: usize, is_first: bool) -> Bytes {
        let batches = &self.batches[self.batches.partition_point(|batch| batch.end() <= offset)..];
        let batches = &batches[..batches.partition_point(|batch| batch.end() <= upto)];
        let limit = batches.first().filter(|_| is_first).map_or(limit, |batch| limit.max(batch.bytes.len()));
        let mut bytes = BytesMut::new();
        for Batch { bytes: batch, ends_segment, .. } in batches {
            bytes.put_slice(&batch[..batch.len().min(limit - bytes.len())]);
            if bytes.len() == limit || *ends_segment {
                break;
            }
        }
        bytes.freeze()
    }

    /// The producer and the first offset of the aborted transactions that end at `offset` or later.
    pub(crate) fn aborted(&self, offset: u64) -> impl Iterator<Item = (i64, u64)> {
        let is_listed = move |span: &&Span| span.state == Transaction::Abort && span.marker >= Some(offset);
        self.transactions.iter().filter(is_listed).map(|span| (span.producer, span.first))
    }

    /// Appends the marker of a transaction that is open. Returns its messages if it commits.
    fn close(&mut self, at: usize, state: Transaction) -> Vec<engine::kafka::Message> {
        let Span { producer, first, end, marker, .. } = self.transactions[at];
        if marker.is_some() || state == Transaction::Open {
            return Vec::new();
        }
        let offset = self.end();
        self.transactions[at] = Span { producer, first, end, marker: Some(offset), state };

        // The key has a version and the marker's type. The value has a version and the coordinator's epoch.
        let key = Some(vec![0, 0, 0, u8::from(state == Transaction::Commit)].into());
        let marker = engine::kafka::Message { offset, key, value: Some(vec![0; 6].into()), ..Default::default() };
        self.push(Batch { messages: vec![marker], producer: Some(producer), is_marker: true, ..Batch::default() });
        let committed = |batch: &&Batch| state == Transaction::Commit && (first..end).contains(&batch.first());
        self.batches.iter().filter(committed).flat_map(|batch| batch.messages.clone()).collect()
    }

    fn push(&mut self, mut batch: Batch) {
        batch.epoch = self.epoch();
        batch.encode();
        self.batches.push(batch);
    }
}

impl Batch {
    fn first(&self) -> u64 {
        self.messages[0].offset
    }

    fn end(&self) -> u64 {
        self.messages[self.messages.len() - 1].offset + 1
    }

    fn kept(&self) -> impl Iterator<Item = &engine::kafka::Message> {
        self.messages.iter().filter(|message| !self.removed.contains(&message.offset))
    }

    /// The library derives the header from the records. So it gets all of them, and the removed ones are cut out.
    fn encode(&mut self) {
        let count = self.kept().count() as i32;
        let gzip = self.gzip && count > 0;
        let records: Vec<Record> = self.messages.iter().map(|message| record(message, self)).collect();
        let compress = |plain: &mut BytesMut, out: &mut BytesMut, _| {
            let records = self.messages.iter().map(|message| (message.offset, take_record(plain)));
            let kept = records.filter(|(offset, _)| !self.removed.contains(offset));
            let kept: Vec<u8> = kept.flat_map(|(_, record)| record).collect();
            if !gzip {
                out.put_slice(&kept);
                return Ok(());
            }
            let mut encoder = GzEncoder::new(out.writer(), flate2::Compression::fast());
            encoder.write_all(&kept)?;
            encoder.finish()?;
            Ok(())
        };
        let options =
            RecordEncodeOptions { version: 2, compression: if gzip { Compression::Gzip } else { Compression::None } };
        let mut bytes = BytesMut::new();
        RecordBatchEncoder::encode_with_custom_compression(&mut bytes, &records, &options, Some(compress))
            .expect("a scenario's messages fit into a batch");

        (&mut bytes[RECORD_COUNT_AT..]).put_i32(count);
        let checksum = crc32c::crc32c(&bytes[CHECKSUM_AT + 4..]);
        (&mut bytes[CHECKSUM_AT..]).put_u32(checksum);
        self.bytes = bytes.freeze();
    }
}

/// Splits off the first encoded record. It starts with its length, as a zigzag varint.
fn take_record(records: &mut BytesMut) -> BytesMut {
    let digits = 1 + records.iter().take_while(|byte| **byte >= 0x80).count();
    let zigzag = records[..digits].iter().rev().fold(0_usize, |number, byte| (number << 7) | usize::from(byte & 0x7f));
    records.split_to(digits + zigzag / 2)
}

fn record(message: &engine::kafka::Message, batch: &Batch) -> Record {
    let header = |(name, value): &(Bytes, Option<Bytes>)| {
        (StrBytes::from_utf8(name.clone()).expect("the name was a string"), value.clone())
    };
    Record {
        transactional: batch.producer.is_some(),
        control: batch.is_marker,
        delete_horizon: false,
        partition_leader_epoch: batch.epoch,
        producer_id: batch.producer.or(batch.stamp.map(|stamp| stamp.producer)).unwrap_or(-1),
        producer_epoch: batch.stamp.map_or(0, |stamp| stamp.epoch),
        timestamp_type: TimestampType::Creation,
        offset: message.offset as i64,
        sequence: batch
            .stamp
            .map_or(message.offset as i32, |stamp| stamp.sequence + (message.offset - batch.first()) as i32),
        timestamp: message.timestamp.unwrap_or(-1),
        key: message.key.clone(),
        value: message.value.clone(),
        headers: message.headers.iter().map(header).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_transactions_interleave_and_commit_the_same_messages() {
        let mut log = Log::new();
        for (count, end) in [(1, Transaction::Open), (1, Transaction::Abort), (3, Transaction::Open)] {
            log.append(&vec![&Message::default(); count], 1, false, Some(end));
        }
        log.interleave_after(3, |offset, open| offset % open);
        assert_eq!(Vec::from_iter(log.batches.iter().flat_map(|batch| batch.producer)), [7, 8, 8, 8, 7, 8]);
        assert_eq!(Vec::from_iter(log.close_all(Transaction::Commit).iter().map(|one| one.offset)), [0, 3, 4, 5]);
    }

    #[test]
    fn a_transaction_of_several_batches_is_committed_and_lost_whole() {
        let mut log = Log::new();
        log.append(&[&Message::default(); 5], 2, false, Some(Transaction::Open));
        log.roll_after(2);
        assert_eq!(log.read(0, 5, usize::MAX, true), log.read(0, 4, usize::MAX, true));
        assert_eq!(log.clone().close_all(Transaction::Commit).len(), 5);
        log.elect(1);
        assert_eq!(log.end(), 0);
    }

    #[test]
    fn a_compacted_batch_keeps_the_offsets_of_its_header() {
        let [a, b, c] = ["a", "b", "c"].map(|key| Message { key: Some(key.repeat(99)), ..Message::default() });
        let mut log = Log::new();
        log.append(&[&a, &b, &c], 3, false, None);
        log.append(&[&a, &c], 3, false, None);
        assert_eq!(log.compact(), BTreeSet::from([0, 2]));

        let mut batch = log.read(2, 3, 1, true);
        assert_eq!(batch[..8], 0_i64.to_be_bytes(), "the first offset");
        assert_eq!(batch[23..27], 2_i32.to_be_bytes(), "the delta of the last offset");
        let records = kafka_protocol::records::RecordBatchDecoder::decode(&mut batch).unwrap().records;
        assert_eq!(Vec::from_iter(records.iter().map(|record| record.offset)), [1]);
    }
}
