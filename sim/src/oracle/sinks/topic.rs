//! The history of one topic, across refills and across sinks, and what a new reader gets from it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use engine::kafka::Message;
use engine::types::TableId;

use super::feeder::Expected;
use super::sink::{Key, Row, Sink};
use super::{Arrival, NAME, Stamp};
use crate::oracle::{Violation, fail};
use crate::outcome::account::Skip;

#[derive(Default)]
pub(super) struct Topic {
    /// The number of ids that it has had.
    pub ids: u32,
    /// The lines that have written to it. None stands for the scenario's producers.
    pub writers: BTreeSet<Option<TableId>>,
    /// By partition and key.
    slots: BTreeMap<(u32, Bytes), Slot>,
    /// The partition of each key, by line and by the topic's id at the sender's start.
    homes: BTreeMap<(TableId, u32, Bytes), u32>,
    /// The newest batch that each partition has stored of each line, and when.
    newest: BTreeMap<(u32, TableId), ((TableId, Stamp), Duration)>,
    /// When a broker last forgot batches, which ends their fence.
    forgot_at: Option<Duration>,
    /// When the brokers last forgot all producers. Unlike a loss, no broker reports that.
    expired_at: Option<Duration>,
    /// When each partition last lost its end. A deposed broker can show the old one at any later time.
    truncated_at: BTreeMap<u32, Duration>,
}

/// One key in one partition.
#[derive(Default)]
struct Slot {
    /// The messages that the broker has. Compaction removes none here, because it keeps the last one.
    messages: Vec<Stored>,
    /// All that ever stored a value here, each with its first time.
    senders: BTreeMap<Option<Sender>, Duration>,
    /// When it lost a message, or got a late one. The sink has to repair that by itself.
    shaken_at: Option<Duration>,
    /// A deposed broker still has the lost message, and so may not report the loss.
    is_loss_hidden: bool,
    /// When retention emptied it. The sink has to report that.
    emptied_at: Option<Duration>,
    /// Retention has ever removed one of its messages.
    has_expired: bool,
    /// When a batch passed a forgotten fence. Only a later refill has to repair that.
    spoiled_at: Option<Duration>,
    /// This fill has deleted the slot, although an equal key had a row.
    suspect: Option<TableId>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Sender {
    line: TableId,
    fill: TableId,
}

struct Stored {
    at: Duration,
    offset: u64,
    value: Option<Bytes>,
    /// None: a producer of the scenario.
    sender: Option<Sender>,
    /// The cells, under the columns of the sender.
    decoded: Option<(Key, Row)>,
    /// Another producer wrote it while a deposed broker served an older log. A refill may take that end for the real one.
    is_hidden: bool,
}

/// Which differences between a topic and a sink a check accepts.
#[derive(Clone, Copy)]
pub(super) enum Excuses {
    None,
    /// Those that only a refill repairs. The sink must have reported expired keys.
    Lasting,
    /// No expired keys, but the losses that no broker could report to a statement that began at this time.
    Unreported(Duration),
    /// Also all losses, because the sink has not asked the brokers.
    Unasked,
}

impl Topic {
    /// A producer of the scenario has appended these messages.
    pub(crate) fn record_foreign(&mut self, at: Duration, partition: u32, messages: Vec<Message>, is_hidden: bool) {
        self.writers.insert(None);
        for Message { offset, key, value, .. } in messages {
            let Some(key) = key else { continue };
            let slot = self.slots.entry((partition, key)).or_default();
            if value.is_some() {
                slot.senders.entry(None).or_insert(at);
            }
            slot.messages.push(Stored { at, offset, value, sender: None, decoded: None, is_hidden });
        }
    }

    /// The partition now has only the offsets from `start` to `end`.
    pub(crate) fn record_bounds(&mut self, at: Duration, partition: u32, start: u64, end: u64, is_hidden: bool) {
        for (_, slot) in self.slots.iter_mut().filter(|((number, _), _)| *number == partition) {
            if slot.messages.extract_if(.., |stored| stored.offset >= end).count() > 0 {
                slot.shaken_at = Some(at);
                slot.is_loss_hidden |= is_hidden;
                self.forgot_at = Some(at);
            }
            if slot.messages.extract_if(.., |stored| stored.offset < start).count() > 0 {
                slot.has_expired = true;
                slot.emptied_at = slot.messages.is_empty().then_some(at);
                slot.is_loss_hidden |= is_hidden && slot.messages.is_empty();
            }
        }
    }

    pub(crate) fn record_truncation(&mut self, at: Duration, partition: u32, is_hidden: bool) {
        let last = self.truncated_at.entry(partition).or_default();
        *last = if is_hidden { Duration::MAX } else { at.max(*last) };
    }

    /// Whether the partition can lack a batch of `sink`, or the numbers of its batches.
    pub(crate) fn explains_loss(&self, sink: &Sink, partition: u32) -> bool {
        self.truncated_at.get(&partition).copied().max(self.expired_at) >= Some(sink.born) || self.ids > sink.topic_ids
    }

    /// The number of keys of the sink's line that retention can have removed from the partition.
    pub(crate) fn expired_keys(&self, sink: &Sink, partition: u32) -> u64 {
        let slots = self.slots.iter().filter(|((number, _), _)| *number == partition);
        slots.filter(|(_, slot)| slot.has_expired && slot.is_sent_by(sink.line)).count() as u64
    }

    pub(crate) fn record_forgetting(&mut self, at: Duration) {
        self.forgot_at = Some(at);
        self.expired_at = Some(at);
    }

    /// Checks a batch of `sink`, and records it if it is stored. `newest_fill` is the last one of the sink's line.
    /// `is_succession`: each sink of the topic has to fence all earlier ones.
    pub(crate) fn check_batch(
        &mut self,
        at: Duration,
        sink: &mut Sink,
        newest_fill: TableId,
        is_succession: bool,
        arrival: &Arrival,
    ) -> Result<(), Violation> {
        let Arrival { partition, stamp, is_stored, .. } = *arrival;
        let sender = Sender { line: sink.line, fill: sink.table.id };
        let newest = self.newest.get(&(partition, sender.line)).copied();
        let overtaken_at = newest.filter(|(newest, _)| (sender.fill, stamp) < *newest).map(|(_, at)| at);
        let is_late = sink.epochs.keys().next_back() > Some(&(stamp.producer, stamp.epoch));
        let has_no_row = is_late && !sink.can_fence(partition);
        let has_expired =
            has_no_row && self.slots.iter().any(|((number, _), slot)| *number == partition && slot.has_expired);
        let is_forgotten = overtaken_at.map(|at| self.forgot_at >= Some(at));
        let is_unnoticed = overtaken_at.is_some_and(|at| self.expired_at >= Some(at));
        if is_stored && overtaken_at.is_none() {
            self.newest.insert((partition, sender.line), ((sender.fill, stamp), at));
        }
        self.writers.extend(is_stored.then_some(Some(sender.line)));

        for message in &arrival.messages {
            let bytes = message.key.clone().unwrap_or_default();
            let slot = self.slots.entry((partition, bytes.clone())).or_default();
            let place = || format!("key {} in partition {partition}", String::from_utf8_lossy(&bytes));

            // Without a row, the sink fences a partition by a deletion. That would remove another producer's value.
            let is_shared = slot.senders.keys().any(|one| one.is_none_or(|one| one.line != sender.line));
            let is_unfenced = is_forgotten.unwrap_or(has_no_row && is_shared || has_expired);
            let may_be_fence = stamp.sequence == 0 && arrival.messages.len() == 1 && sink.has_had_key(&bytes);

            // The key of a leftover need not fit the sink's columns.
            let is_leftover =
                message.value.is_none() && !slot.senders.is_empty() && !slot.senders.contains_key(&Some(sender));
            let decoded = match is_leftover {
                _ if sink.is_lost => None,
                true => {
                    if sink.decode_key(&bytes).is_some_and(|key| !sink.may_send(&key, &None, stamp)) {
                        slot.suspect = Some(sender.fill);
                    }
                    None
                }
                false => Some(sink.check_message(arrival, message, is_unfenced)?),
            };
            if !is_stored {
                continue;
            }

            if message.value.is_none() && !sink.is_lost {
                let began = sink.epoch_times[&(stamp.producer, stamp.epoch)];
                slot.check_deletion(sink, &bytes, may_be_fence.then_some(began))?;
            }
            if message.value.is_some() && !sink.is_forgotten {
                let home = *self.homes.entry((sender.line, sink.topic_ids, bytes.clone())).or_insert(partition);
                if home != partition {
                    let moved = format!("sink {} stores {}, after partition {home}", sink.table.name, place());
                    return fail(NAME, "a key moves to another partition", [moved]);
                }
                if !sink.is_lost && !sink.spread.admit(&bytes, partition) {
                    let stored = format!("sink {} stores {}", sink.table.name, place());
                    return fail(NAME, "a sink spreads its keys unlike Kafka's producer", [stored]);
                }
                if slot.suspect == Some(sender.fill) {
                    let back = format!("sink {} has deleted {}, which had a row", sink.table.name, place());
                    return fail(NAME, "a sink deletes a key that its feeder has", [back]);
                }
            }
            let replaces_newer = slot.messages.last().is_some_and(|last| {
                let is_newer = last.sender.is_some_and(|one| one.line == sender.line && one.fill > sender.fill);
                is_newer && last.value != message.value
            });
            if replaces_newer && !is_unfenced && !sink.is_forgotten {
                let late = format!("a batch of sink {} from before its refill overwrites {}", sink.table.name, place());
                return fail(NAME, "a key goes back to an older value", [late]);
            }
            if let Some(last) = slot.messages.last()
                && last.sender.is_some_and(|one| one.line > sender.line)
                && is_succession
                && self.forgot_at < Some(last.at)
            {
                let late = format!("a batch of the dropped sink {} overwrites {}", sink.table.name, place());
                return fail(NAME, "a dropped sink replaces a message of the next one", [late]);
            }

            slot.spoiled_at = is_unnoticed.then_some(at);
            slot.shaken_at = (is_unfenced || sender.fill < newest_fill).then_some(at);
            slot.is_loss_hidden = false;
            slot.emptied_at = None;
            if message.value.is_some() {
                slot.senders.entry(Some(sender)).or_insert(at);
            }
            let (offset, value) = (message.offset, message.value.clone());
            slot.messages.push(Stored { at, offset, value, sender: Some(sender), decoded, is_hidden: false });
        }
        Ok(())
    }

    /// Compares what a new reader gets with the feeder's rows. Returns the number of excused keys.
    pub(crate) fn compare(&self, sink: &Sink, expected: &Expected, excuses: Excuses) -> Result<u64, String> {
        let sender = Sender { line: sink.line, fill: sink.table.id };
        let (mut found, mut deleted, mut excused) = (BTreeMap::new(), Vec::new(), BTreeSet::new());
        for ((partition, bytes), slot) in &self.slots {
            let last = slot.messages.last();
            let is_own = last.is_none_or(|last| last.sender.is_some_and(|one| one.line == sink.line));
            let must_go = sink.must_clear_topic && last.is_some_and(|last| last.at < sink.born);
            if !(slot.is_sent_by(sink.line) || must_go) {
                continue;
            }
            if slot.is_excused(sink, *partition, excuses) {
                excused.insert(sink.read_key(bytes).ok_or(bytes));
                continue;
            }
            let Some(last) = last.filter(|_| is_own || must_go) else { continue };
            let own = last.decoded.clone().filter(|_| last.sender == Some(sender));
            let Some(value) = &last.value else {
                deleted.extend((own.is_none() && slot.is_sent_by(sink.line)).then_some((
                    bytes,
                    partition,
                    last.offset,
                )));
                continue;
            };

            let is_right = |(key, row): (Key, Row)| {
                let has_it = expected.rows.get(&key).zip(row.as_ref()).is_some_and(|(rows, row)| rows.contains(row));
                (has_it || sink.has_got(&key, &row, expected.sequence))
                    && found.insert(key, (bytes, partition, last.offset)).is_none()
            };
            if !own.or_else(|| sink.decode(bytes, Some(value))).is_some_and(is_right) {
                let [key, value] = [bytes, value].map(|bytes| String::from_utf8_lossy(bytes));
                let place = format!("partition {partition}, offset {}", last.offset);
                return Err(format!("a reader gets {key} = {value} from {place}, which {} lacks", sink.feeder().name));
            }
        }

        // A reader parses keys, and reads partitions in any order.
        for (bytes, partition, offset) in deleted {
            if let Some((key, live)) = sink.read_key(bytes).and_then(|key| found.get_key_value(&key))
                && live.0 != bytes
                && (live.1 != partition || live.2 < offset)
            {
                return Err(format!(
                    "a reader loses {} by the deletion of {}",
                    sink.key_text(key),
                    String::from_utf8_lossy(bytes)
                ));
            }
        }
        let mut missing =
            expected.rows.keys().filter(|key| !found.contains_key(*key) && !excused.contains(&Ok(key.to_vec())));
        match missing.find(|key| !sink.has_got(key, &None, expected.sequence)) {
            Some(key) => Err(format!("a reader gets no value of {}", sink.key_text(key))),
            None => Ok(excused.len() as u64),
        }
    }
}

impl Slot {
    fn is_sent_by(&self, line: TableId) -> bool {
        self.senders.keys().flatten().any(|one| one.line == line)
    }

    /// Checks that the key is the sink's own, or that a refill may delete it. `fences` is the start of the epoch, if
    /// the deletion may be its fence. The sink can miss only a value that has come since.
    fn check_deletion(&self, sink: &mut Sink, bytes: &Bytes, fences: Option<Duration>) -> Result<(), Violation> {
        let is_free = fences.is_some_and(|began| {
            let earlier = self.messages.iter().rfind(|stored| stored.at < began && !stored.is_hidden);
            earlier.is_none_or(|stored| stored.value.is_none())
        });
        let is_swept = self.senders.values().any(|at| Some(*at) < sink.sweeps_until)
            && !sink.neighbours.iter().any(|line| self.is_sent_by(*line));
        // A sink that began with an empty topic also removes what a dropped sink's late batch leaves there.
        let is_dropped = |one: &Sender| one.line < sink.line && !sink.neighbours.contains(&one.line);
        let is_inherited = !sink.def.reuses_topic && self.senders.keys().flatten().any(is_dropped);
        if !self.is_sent_by(sink.line) && !is_swept && !is_free {
            if is_inherited {
                return sink.checks.conclude(NAME, Ok(Some(Skip::Unattributed)));
            }
            let deleted = format!("sink {} deletes the key {}", sink.table.name, String::from_utf8_lossy(bytes));
            return sink.checks.report(NAME, fail(NAME, "a sink deletes a key that it has not sent", [deleted]));
        }
        sink.checks.report(NAME, Ok(()))
    }

    fn is_excused(&self, sink: &Sink, partition: u32, excuses: Excuses) -> bool {
        let is_foreign = |last: &Stored| {
            (last.at >= sink.born || last.is_hidden) && last.sender.is_none_or(|one| one.line != sink.line)
        };
        let is_spoiled = self.spoiled_at >= Some(sink.born) || self.messages.last().is_some_and(is_foreign);
        let lost_at = self.shaken_at.max(self.emptied_at);
        match excuses {
            Excuses::None => false,
            Excuses::Lasting => is_spoiled || self.emptied_at.is_some() && sink.expired.contains(&partition),
            Excuses::Unreported(since) => {
                let is_accepted = self.emptied_at.is_some() && sink.accepts_retention_until >= Some(since);
                is_spoiled || lost_at > Some(since) || self.is_loss_hidden || is_accepted
            }
            Excuses::Unasked => is_spoiled || lost_at.is_some(),
        }
    }
}
