//! The history of one topic, across refills and across sinks, and what a new reader gets from it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use engine::kafka::Message;
use engine::types::{Sequence, TableId};

use super::sink::{Key, Row, Sink};
use super::{Arrival, NAME, Stamp};
use crate::oracle::{Violation, fail};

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
}

/// One key in one partition.
#[derive(Default)]
struct Slot {
    /// The messages that the broker has. Compaction removes none here, because it keeps the last one.
    messages: Vec<Stored>,
    /// All that ever wrote here.
    senders: BTreeSet<Option<Sender>>,
    /// The fills that have stored a value here.
    filled_by: BTreeSet<TableId>,
    /// When it lost a message, or got a late one. The sink has to repair that by itself.
    shaken_at: Option<Duration>,
    /// A deposed broker still has the lost message, and so may not report the loss.
    is_loss_hidden: bool,
    /// When retention emptied it, or a batch passed a forgotten fence. Only a later refill has to repair that.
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
}

/// Which differences between a topic and a sink a check accepts.
#[derive(Clone, Copy)]
pub(super) enum Excuses {
    None,
    /// Those that only a refill repairs.
    Lasting,
    /// Also the losses that no broker could report to a statement that began at this time.
    Unreported(Duration),
    /// Also all losses, because the sink has not asked the brokers.
    Unasked,
}

impl Topic {
    /// A producer of the scenario has appended these messages.
    pub fn record_foreign(&mut self, at: Duration, partition: u32, messages: Vec<Message>) {
        self.writers.insert(None);
        for Message { offset, key, value, .. } in messages {
            let Some(key) = key else { continue };
            let slot = self.slots.entry((partition, key)).or_default();
            slot.senders.insert(None);
            slot.messages.push(Stored { at, offset, value, sender: None, decoded: None });
        }
    }

    /// The partition now has only the offsets from `start` to `end`.
    pub fn record_bounds(&mut self, at: Duration, partition: u32, start: u64, end: u64, is_hidden: bool) {
        for (_, slot) in self.slots.iter_mut().filter(|((number, _), _)| *number == partition) {
            if slot.messages.extract_if(.., |stored| stored.offset >= end).count() > 0 {
                slot.shaken_at = Some(at);
                slot.is_loss_hidden |= is_hidden;
                self.forgot_at = Some(at);
            }
            if slot.messages.extract_if(.., |stored| stored.offset < start).count() > 0 && slot.messages.is_empty() {
                slot.spoiled_at = Some(at);
            }
        }
    }

    pub fn record_forgetting(&mut self, at: Duration) {
        self.forgot_at = Some(at);
        self.expired_at = Some(at);
    }

    /// Checks a batch of `sink`, and records it if it is stored. `newest_fill` is the last one of the sink's line.
    pub fn check_batch(
        &mut self,
        at: Duration,
        sink: &mut Sink,
        newest_fill: TableId,
        arrival: &Arrival,
    ) -> Result<(), Violation> {
        let Arrival { partition, stamp, is_stored, .. } = *arrival;
        let sender = Sender { line: sink.line, fill: sink.table.id };
        let newest = self.newest.get(&(partition, sender.line)).copied();
        let overtaken_at = newest.filter(|(newest, _)| (sender.fill, stamp) < *newest).map(|(_, at)| at);
        let is_unfenced = overtaken_at.is_some_and(|at| self.forgot_at >= Some(at));
        let is_unnoticed = overtaken_at.is_some_and(|at| self.expired_at >= Some(at));
        if is_stored && overtaken_at.is_none() {
            self.newest.insert((partition, sender.line), ((sender.fill, stamp), at));
        }
        self.writers.extend(is_stored.then_some(Some(sender.line)));

        for message in &arrival.messages {
            let bytes = message.key.clone().unwrap_or_default();
            let slot = self.slots.entry((partition, bytes.clone())).or_default();
            let place = || format!("key {} in partition {partition}", String::from_utf8_lossy(&bytes));

            // The key of a leftover need not fit the sink's columns.
            let is_leftover =
                message.value.is_none() && !slot.senders.is_empty() && !slot.filled_by.contains(&sender.fill);
            let decoded = match is_leftover {
                _ if sink.is_lost => None,
                true => slot.check_removal(sink, &bytes, arrival).map(|()| None)?,
                false => Some(sink.check_message(arrival, message, is_unfenced)?),
            };
            if !is_stored {
                continue;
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

            slot.spoiled_at = is_unnoticed.then_some(at);
            slot.shaken_at = (is_unfenced || sender.fill < newest_fill).then_some(at);
            slot.is_loss_hidden = false;
            slot.senders.insert(Some(sender));
            slot.filled_by.extend(message.value.is_some().then_some(sender.fill));
            let (offset, value) = (message.offset, message.value.clone());
            slot.messages.push(Stored { at, offset, value, sender: Some(sender), decoded });
        }
        Ok(())
    }

    /// Compares what a new reader gets with the sink's rows at `cut` or later. Returns the number of excused keys.
    pub fn compare(&self, sink: &Sink, cut: Sequence, excuses: Excuses) -> Result<u64, String> {
        let sender = Sender { line: sink.line, fill: sink.table.id };
        let (mut found, mut excused) = (BTreeSet::new(), BTreeSet::new());
        for ((partition, bytes), slot) in &self.slots {
            if slot.is_excused(sink, excuses) {
                excused.extend(sink.decode_key(bytes));
                continue;
            }
            let Some(last @ Stored { value: Some(value), .. }) = slot.messages.last() else { continue };
            if last.sender.is_none_or(|one| one.line != sink.line) && !sink.must_clear_topic {
                continue;
            }

            let own = last.decoded.clone().filter(|_| last.sender == Some(sender));
            let decoded = own.or_else(|| sink.decode(bytes, Some(value)));
            if !decoded.is_some_and(|(key, row)| sink.has_had(&key, &row, cut) && found.insert(key)) {
                let [key, value] = [bytes, value].map(|bytes| String::from_utf8_lossy(bytes));
                let place = format!("partition {partition}, offset {}", last.offset);
                return Err(format!(
                    "a reader gets {key} = {value} from {place}, which sink {} lacks",
                    sink.table.name
                ));
            }
        }

        match sink.lasting_keys(cut).find(|key| !found.contains(*key) && !excused.contains(*key)) {
            Some(key) => Err(format!("a reader gets no value of {}", sink.key_text(key))),
            None => Ok(excused.len() as u64),
        }
    }
}

impl Slot {
    /// Checks the deletion of a message that this fill of the sink has not sent.
    fn check_removal(&mut self, sink: &mut Sink, bytes: &Bytes, arrival: &Arrival) -> Result<(), Violation> {
        sink.checked += 1;
        let key = sink.decode_key(bytes);
        let is_own = self.senders.iter().flatten().any(|one| one.line == sink.line);
        let is_neighbours = self.senders.iter().flatten().any(|one| sink.neighbours.contains(&one.line));
        let had_row = key.as_ref().is_some_and(|key| sink.knows(key));
        if !(is_own || had_row) && (sink.def.reuses_topic || is_neighbours) {
            let deleted = format!("sink {} deletes the key {}", sink.table.name, String::from_utf8_lossy(bytes));
            return fail(NAME, "a sink deletes a key that it has not sent", [deleted]);
        }
        if key.is_some_and(|key| !sink.may_send(&key, &None, arrival.stamp)) {
            self.suspect = Some(sink.table.id);
        }
        Ok(())
    }

    fn is_excused(&self, sink: &Sink, excuses: Excuses) -> bool {
        let is_foreign = |last: &Stored| last.at >= sink.born && last.sender.is_none_or(|one| one.line != sink.line);
        let is_spoiled = self.spoiled_at >= Some(sink.born) || self.messages.last().is_some_and(is_foreign);
        match excuses {
            Excuses::None => false,
            Excuses::Lasting => is_spoiled,
            Excuses::Unreported(since) => is_spoiled || self.shaken_at > Some(since) || self.is_loss_hidden,
            Excuses::Unasked => is_spoiled || self.shaken_at.is_some(),
        }
    }
}
