//! The history of one sink's keys, in its region and in its topic.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use engine::catalog::{TableDef, columns};
use engine::kafka::Message;
use engine::types::{Sequence, SinkDef, Value, decode_key, encode_key};

use super::decode::{as_sent, cells};
use super::{Arrival, NAME, Stamp};
use crate::oracle::model::{RegionModel, key_types};
use crate::oracle::{Violation, fail, violation};

/// The cells of a message's key.
type Key = Vec<Value>;
/// The cells of a row. None: the key has none.
type Row = Option<Vec<Value>>;

pub(super) struct Sink {
    pub table: TableDef,
    pub def: SinkDef,
    /// The sequence at which each epoch of a producer was logged.
    pub epochs: BTreeMap<(i64, i16), Sequence>,
    pub is_stopped: bool,
    /// A recovery has lost entries of its region, so it must fail.
    pub is_lost: bool,
    pub checked: u64,
    pub excused: u64,
    pub repeated: u64,
    /// The sequences of its cuts, each with the last time that it was taken.
    cuts: BTreeMap<Sequence, Duration>,
    keys: BTreeMap<Key, History>,
    /// `keys` has the region's rows up to here.
    sequence: Sequence,
    /// The newest batch that each partition has stored of each producer.
    newest: BTreeMap<(u32, i64), Stamp>,
}

#[derive(Default)]
struct History {
    /// Each row of the key, by the last sequence of the entry that wrote it.
    rows: BTreeMap<Sequence, Row>,
    is_marked: bool,
    last: Option<Sent>,
}

/// The last message of a key.
struct Sent {
    row: Row,
    partition: u32,
    offset: u64,
    /// The earliest cut that it can be of, after the messages before it.
    cut: Sequence,
    is_excused: bool,
}

impl Sink {
    pub fn new(table: TableDef, def: SinkDef) -> Sink {
        Sink {
            table,
            def,
            epochs: BTreeMap::new(),
            is_stopped: false,
            is_lost: false,
            checked: 0,
            excused: 0,
            repeated: 0,
            cuts: BTreeMap::new(),
            keys: BTreeMap::new(),
            sequence: Sequence(0),
            newest: BTreeMap::new(),
        }
    }

    pub fn record_cut(&mut self, at: Duration, sequence: Sequence) {
        self.cuts.insert(sequence, at);
    }

    pub fn truncate(&mut self, partition: u32, end: u64) {
        for sent in self.keys.values_mut().filter_map(|history| history.last.as_mut()) {
            if sent.partition == partition && sent.offset >= end && !sent.is_excused {
                sent.is_excused = true;
                self.excused += 1;
            }
        }
    }

    /// Follows the entry that has taken the region to `sequence`.
    pub fn check_entry(&mut self, region: &RegionModel, sequence: Sequence) -> Result<(), Violation> {
        if self.is_lost || sequence <= self.sequence {
            return Ok(());
        }
        // A row key has a part, the message's key and an id. Part 0 has the shown rows.
        let types = key_types(&self.table);
        let id_at = types.len() - 1;
        let written = region.written(std::mem::replace(&mut self.sequence, sequence), sequence);
        let keys = written.filter_map(|row_key| Some(decode_key(row_key, &types).ok()?[1..id_at].to_vec()));

        for key in BTreeSet::from_iter(keys) {
            let stored = |part: u8| {
                let prefix = [&[Value::UInt(part.into())], &key[..]].concat();
                region.newest_rows(encode_key(&prefix, &types[..id_at])).next()
            };
            let shown = self.table.schema.visible_columns();
            let row = stored(0).map(|row| shown.map(|column| as_sent(&row[&column.id])).collect());
            let is_marked = stored(columns::MARKS).is_some();

            let key = Key::from_iter(key.iter().map(as_sent));
            let history = self.keys.entry(key.clone()).or_default();
            history.is_marked = is_marked;
            if *history.row_at(sequence) != row {
                history.rows.insert(sequence, row);
            }
            self.check_unmarked(&key)?;
        }
        Ok(())
    }

    pub fn check_batch(&mut self, arrival: &Arrival) -> Result<(), Violation> {
        let Arrival { stamp, partition, .. } = *arrival;
        if self.is_lost {
            self.excused += arrival.messages.len() as u64;
            return Ok(());
        }
        let mut starts = self.epochs.range((stamp.producer, stamp.epoch)..).map(|(_, start)| *start);
        let first = starts.next().expect("the sink has logged the epoch");
        let epoch = first..=starts.next().unwrap_or(Sequence(u64::MAX)).max(first);

        // Only a broker that has forgotten the producer stores an older batch of it.
        let is_excused = self.newest.get(&(partition, stamp.producer)).is_some_and(|newest| stamp < *newest);
        if arrival.is_stored && !is_excused {
            self.newest.insert((partition, stamp.producer), stamp);
        }

        for message in &arrival.messages {
            let (key, row) = self.decode(message)?;
            self.keys.entry(key.clone()).or_default();
            self.checked += 1;
            let Some(cut) = self.cuts_with(&key, &row, &epoch).next() else {
                let sent = format!("epoch {} began at {first}, and sends {}", stamp.epoch, text(&row));
                return self.fail("a sink sends a value of no cut in its epoch", &key, sent);
            };
            if arrival.is_stored {
                self.check_stored(&key, Sent { row, partition, offset: message.offset, cut, is_excused }, &epoch)?;
            }
        }
        Ok(())
    }

    /// Checks a `WAIT FOR SINK` that began at `since`, and has returned.
    pub fn check_wait(&self, since: Duration) -> Result<(), Violation> {
        const EARLY: &str = "WAIT FOR SINK returns before the topic has a write";
        let Some((cut, _)) = self.cuts.iter().find(|(_, at)| **at >= since) else {
            return fail(NAME, EARLY, [format!("sink {} was in no cut during the statement", self.table.name)]);
        };
        match self.keys.iter().find(|(_, history)| !self.is_lost && !history.has_reached(*cut)) {
            Some((key, _)) => self.fail(EARLY, key, format!("the statement's cut is at {cut}")),
            None => Ok(()),
        }
    }

    pub fn first_marked(&self) -> Option<String> {
        self.keys.iter().find(|(_, history)| history.is_marked).map(|(key, _)| self.key_text(key))
    }

    pub fn has_sent(&self) -> bool {
        !self.newest.is_empty()
    }

    /// `kept` has the partition and the offset of each key's last message in the topic.
    pub fn is_topic_current(&self, kept: &BTreeSet<(u32, u64)>) -> bool {
        // A deleted row needs no message.
        let is_kept = |sent: &Sent| sent.row.is_none() || kept.contains(&(sent.partition, sent.offset));
        let is_current = |history: &History| {
            history.has_reached(self.sequence) && !history.is_excused() && history.last.as_ref().is_none_or(is_kept)
        };
        !self.is_lost && self.keys.values().all(is_current)
    }

    fn check_stored(&mut self, key: &Key, mut sent: Sent, epoch: &RangeInclusive<Sequence>) -> Result<(), Violation> {
        self.excused += u64::from(sent.is_excused);
        if let Some(last) = self.keys[key].last.as_ref().filter(|last| !last.is_excused && !sent.is_excused) {
            let stored =
                || format!("partition {} stores {} at offset {}", sent.partition, text(&sent.row), sent.offset);
            if sent.partition != last.partition {
                return self.fail("a key moves to another partition", key, stored());
            }
            let Some(cut) = self.cuts_with(key, &sent.row, epoch).find(|cut| *cut >= last.cut) else {
                return self.fail("a key goes back to an older value", key, stored());
            };
            sent.cut = cut;
            self.repeated += u64::from(sent.row == last.row);
        }
        self.keys.entry(key.clone()).or_default().last = Some(sent);
        self.check_unmarked(key)
    }

    fn check_unmarked(&mut self, key: &Key) -> Result<(), Violation> {
        let history = &self.keys[key];
        self.checked += 1;
        if history.is_marked || history.has_reached(self.sequence) {
            return Ok(());
        }
        self.fail(
            "a topic lacks a value that the sink will not send",
            key,
            format!("it has no mark at {}", self.sequence),
        )
    }

    /// The cuts within `epoch` at which the key has `row`.
    fn cuts_with(&self, key: &Key, row: &Row, epoch: &RangeInclusive<Sequence>) -> impl Iterator<Item = Sequence> {
        let history = &self.keys[key];
        self.cuts.range(epoch.clone()).map(|(cut, _)| *cut).filter(move |cut| history.row_at(*cut) == row)
    }

    fn decode(&self, message: &Message) -> Result<(Key, Row), Violation> {
        let schema = &self.table.schema;
        let misfit = || {
            let sent = format!("sink {} sends the key {:?} with {:?}", self.table.name, message.key, message.value);
            violation(NAME, "a message does not fit the columns of its sink", [sent])
        };
        let key_columns = self.def.key.iter().filter_map(|name| Some(schema.column(name)?.1));
        let key = message.key.as_ref().and_then(|json| cells(json, key_columns)).ok_or_else(misfit)?;
        let row = message.value.as_ref().map(|json| cells(json, schema.visible_columns()).ok_or_else(misfit));
        Ok((key, row.transpose()?))
    }

    fn key_text(&self, key: &Key) -> String {
        format!("key {} of sink {}", text(&Some(key.clone())), self.table.name)
    }

    fn fail(&self, signature: &str, key: &Key, finding: String) -> Result<(), Violation> {
        const VERSIONS_SHOWN: usize = 3;
        let History { rows, last, .. } = &self.keys[key];
        let mut evidence = vec![format!("{}: {finding}", self.key_text(key))];
        evidence.push(match last {
            Some(last) => {
                format!("the topic has {} in partition {}, offset {}", text(&last.row), last.partition, last.offset)
            }
            None => "the topic has no message of it".to_string(),
        });
        let newest = rows.iter().rev().take(VERSIONS_SHOWN);
        evidence.extend(newest.map(|(sequence, row)| format!("from {sequence} on, the sink has {}", text(row))));
        fail(NAME, signature, evidence)
    }
}

impl History {
    fn row_at(&self, sequence: Sequence) -> &Row {
        self.rows.range(..=sequence).next_back().map_or(&None, |(_, row)| row)
    }

    fn is_excused(&self) -> bool {
        self.last.as_ref().is_some_and(|last| last.is_excused)
    }

    /// Whether the topic has the row of `sequence`, or a later one.
    fn has_reached(&self, sequence: Sequence) -> bool {
        let sent = self.last.as_ref().map_or(&None, |last| &last.row);
        self.is_excused() || sent == self.row_at(sequence) || self.rows.range(sequence..).any(|(_, row)| row == sent)
    }
}

fn text(row: &Row) -> String {
    let Some(cells) = row else { return "no row".to_string() };
    format!("({})", Vec::from_iter(cells.iter().map(Value::to_string)).join(", "))
}
