//! One fill of a sink: the history of its rows, and of the messages that it has sent.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use engine::catalog::{TableDef, columns};
use engine::kafka::Message;
use engine::types::{Column, RegionId, Sequence, SinkDef, TableId, Value, decode_key, encode_key};

use super::decode::{as_read, as_sent, cells};
use super::spread::Spread;
use super::{Arrival, NAME, Stamp};
use crate::facts::rows::{RegionModel, key_types};
use crate::oracle::checks::Checks;
use crate::oracle::{Violation, fail, violation};
use crate::text::in_seconds;

/// The cells of a message's key.
pub(super) type Key = Vec<Value>;
/// The cells of a row. None: the key has none.
pub(super) type Row = Option<Vec<Value>>;

pub(super) struct Sink {
    pub table: TableDef,
    pub def: SinkDef,
    /// The first fill since CREATE SINK. The fills that share it are a *line*.
    pub line: TableId,
    /// The same, also if a new topic has begun another line.
    pub founder: TableId,
    /// When it entered the catalog.
    pub born: Duration,
    /// The lines that have had the same topic at the same time as this one.
    pub neighbours: BTreeSet<TableId>,
    /// It has `delete_foreign_keys`, and a topic that only its line may use. So it must delete the keys of other producers.
    pub must_clear_topic: bool,
    /// `delete_foreign_keys` lets it delete the keys that other producers wrote before this time.
    pub sweeps_until: Option<Duration>,
    /// The partitions for which it has reported expired keys.
    pub expired: BTreeSet<u32>,
    /// The number of ids that the topic had had at its first epoch.
    pub topic_ids: u32,
    /// A recovery has lost entries of meta, which may have held what its line had sent.
    pub is_forgotten: bool,
    pub has_failed: bool,
    pub spread: Spread,
    /// It has had marks, and sent nothing, for this long.
    pub silence: Option<Silence>,
    /// The sequence at which each epoch of a producer was logged.
    pub epochs: BTreeMap<(i64, i16), Sequence>,
    pub epoch_times: BTreeMap<(i64, i16), Duration>,
    /// The time after which it must send nothing, because it was dropped or refilled.
    pub ended: Option<Duration>,
    /// The last time at which it had `accept_retention`. The largest one: it still has.
    pub accepts_retention_until: Option<Duration>,
    /// The same for `accept_duplicates`.
    pub accepts_duplicates_until: Option<Duration>,
    pub is_stopped: bool,
    /// A recovery has lost entries of its region or its feeder, so it must fail.
    pub is_lost: bool,
    pub checks: Checks,
    pub repeated: u64,
    /// The number of keys with a mark.
    pub marked: u64,
    /// The sequences of its cuts, each with the last time that it was taken, and the feeder's sequences then.
    cuts: BTreeMap<Sequence, (Duration, BTreeMap<RegionId, Sequence>)>,
    keys: BTreeMap<Key, History>,
    /// `keys` has the region's rows up to here.
    sequence: Sequence,
}

/// A time in which a sink had keys to send, and sent none.
pub(super) struct Silence {
    since: Duration,
    /// The sink's sequence at the last statement, and the number of statements at which it had moved.
    sequence: Sequence,
    moves: u32,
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
    /// The broker has lost it, or has stored it out of order. The topic's history decides what must follow.
    is_gone: bool,
}

impl Sink {
    pub(crate) fn new(table: TableDef, def: SinkDef, line: TableId, born: Duration) -> Sink {
        Sink {
            table,
            def,
            line,
            founder: line,
            born,
            neighbours: BTreeSet::new(),
            must_clear_topic: false,
            sweeps_until: None,
            expired: BTreeSet::new(),
            topic_ids: 0,
            is_forgotten: false,
            has_failed: false,
            spread: Spread::new(),
            silence: None,
            epochs: BTreeMap::new(),
            epoch_times: BTreeMap::new(),
            ended: None,
            accepts_retention_until: None,
            accepts_duplicates_until: None,
            is_stopped: false,
            is_lost: false,
            checks: Checks::default(),
            repeated: 0,
            marked: 0,
            cuts: BTreeMap::new(),
            keys: BTreeMap::new(),
            sequence: Sequence(0),
        }
    }

    pub(crate) fn sequence(&self) -> Sequence {
        self.sequence
    }

    pub(crate) fn record_cut(&mut self, at: Duration, sequence: Sequence, all: &[(RegionId, Sequence)]) {
        let feeder = all.iter().filter(|(region, _)| region.table() == self.feeder().feeder).copied().collect();
        self.cuts.insert(sequence, (at, feeder));
    }

    /// The partition has only these offsets. The sink may not know that it has sent a marked key.
    pub(crate) fn truncate(&mut self, partition: u32, start: u64, end: u64) {
        for (sent, is_marked) in self.keys.values_mut().filter_map(|key| Some((key.last.as_mut()?, key.is_marked))) {
            sent.is_gone |= sent.partition == partition && (sent.offset >= end || is_marked && sent.offset < start);
        }
    }

    /// Whether the partition has a row that the sink could send again.
    pub(crate) fn can_fence(&self, partition: u32) -> bool {
        let mut settled = self.keys.values().filter(|key| !key.is_marked).filter_map(|key| key.last.as_ref());
        settled.any(|sent| sent.partition == partition && sent.row.is_some() && !sent.is_gone)
    }

    /// Whether an entry of its region has ever written this key.
    pub(crate) fn has_had_key(&self, key: &[u8]) -> bool {
        self.decode_key(key).is_some_and(|key| self.keys.contains_key(&key))
    }

    /// Follows the entry that has taken the region to `sequence`.
    pub(crate) fn check_entry(&mut self, region: &RegionModel, sequence: Sequence) -> Result<(), Violation> {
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
            self.marked = self.marked + u64::from(is_marked) - u64::from(history.is_marked);
            history.is_marked = is_marked;
            if *history.row_at(sequence) != row {
                history.rows.insert(sequence, row);
            }
            self.check_unmarked(&key)?;
        }
        Ok(())
    }

    /// Checks one message of a batch, and returns its cells. `is_unfenced`: it is late, and no newer batch fences it.
    pub(crate) fn check_message(
        &mut self,
        arrival: &Arrival,
        message: &Message,
        is_unfenced: bool,
    ) -> Result<(Key, Row), Violation> {
        let Arrival { stamp, partition, .. } = *arrival;
        let decoded = message.key.as_ref().and_then(|key| self.decode(key, message.value.as_deref()));
        let (key, row) = decoded.ok_or_else(|| {
            let [key, value] =
                [&message.key, &message.value].map(|it| String::from_utf8_lossy(it.as_deref().unwrap_or(b"nothing")));
            let sent = format!("sink {} sends the key {key} with {value}", self.table.name);
            violation(NAME, "a message does not fit the columns of its sink", [sent])
        })?;
        self.keys.entry(key.clone()).or_default();

        let epoch = self.epoch_of(stamp);
        let Some(cut) = self.cuts_with(&key, &row, &epoch).next() else {
            let sent = format!("epoch {} began at {}, and sends {}", stamp.epoch, epoch.start(), text(&row));
            return self.fail("a sink sends a value of no cut in its epoch", &key, sent).map(|()| (key, row));
        };
        self.checks.held(NAME);
        if arrival.is_stored {
            let sent = Sent { row: row.clone(), partition, offset: message.offset, cut, is_gone: is_unfenced };
            self.check_stored(&key, sent, &epoch)?;
        }
        Ok((key, row))
    }

    /// Whether the key has `row` at a cut in the epoch of `stamp`.
    pub(crate) fn may_send(&self, key: &Key, row: &Row, stamp: Stamp) -> bool {
        if self.keys.contains_key(key) {
            self.cuts_with(key, row, &self.epoch_of(stamp)).next().is_some()
        } else {
            row.is_none()
        }
    }

    /// Whether the key has got `row` after `sequence`.
    pub(crate) fn has_got(&self, key: &Key, row: &Row, sequence: Sequence) -> bool {
        self.keys
            .get(key)
            .is_some_and(|history| history.rows.range(Sequence(sequence.0 + 1)..).any(|(_, later)| later == row))
    }

    /// The first cut that was taken at `time` or later. It has every write from before then.
    pub(crate) fn cut_since(&self, time: Duration) -> Option<(Sequence, &BTreeMap<RegionId, Sequence>)> {
        self.cuts.iter().find(|(_, (at, _))| *at >= time).map(|(cut, (_, feeder))| (*cut, feeder))
    }

    pub(crate) fn first_marked(&self) -> Option<String> {
        self.keys.iter().find(|(_, history)| history.is_marked).map(|(key, _)| self.key_text(key))
    }

    /// Checks that a sink that can send does so, although its rows keep changing. It may rest for `interval`.
    pub(crate) fn check_advance(&mut self, now: Duration, interval: Duration) -> Result<(), Violation> {
        let Some(key) = self.first_marked() else {
            self.silence = None;
            return Ok(());
        };
        let silence = self.silence.get_or_insert(Silence { since: now, sequence: self.sequence, moves: 0 });
        silence.moves += u32::from(std::mem::replace(&mut silence.sequence, self.sequence) != self.sequence);

        // A cut may be slow. But the sink must use one that is there, and must get one in the end.
        let lasted = (now - silence.since).saturating_sub(interval);
        let cuts = self.cuts.values().filter(|(at, _)| *at > silence.since).count();
        if cuts >= 3 && lasted > Duration::from_secs(60) || silence.moves >= 10 && lasted > Duration::from_secs(900) {
            let lasted = in_seconds(lasted);
            let waited = format!("{key} has waited for {lasted}, and the sink was in {cuts} cuts meanwhile");
            return self.checks.report(NAME, fail(NAME, "a sink sends nothing under steady writes", [waited]));
        }
        self.checks.report(NAME, Ok(()))
    }

    /// The sequences between the start of an epoch and that of the next one.
    fn epoch_of(&self, stamp: Stamp) -> RangeInclusive<Sequence> {
        let mut starts = self.epochs.range((stamp.producer, stamp.epoch)..).map(|(_, start)| *start);
        let first = starts.next().expect("the sink has logged the epoch");
        first..=starts.next().unwrap_or(Sequence(u64::MAX)).max(first)
    }

    fn check_stored(&mut self, key: &Key, mut sent: Sent, epoch: &RangeInclusive<Sequence>) -> Result<(), Violation> {
        if let Some(last) = self.keys[key].last.as_ref().filter(|last| !last.is_gone && !sent.is_gone) {
            let Some(cut) = self.cuts_with(key, &sent.row, epoch).find(|cut| *cut >= last.cut) else {
                let stored =
                    format!("partition {} stores {} at offset {}", sent.partition, text(&sent.row), sent.offset);
                return self.fail("a key goes back to an older value", key, stored);
            };
            sent.cut = cut;
            self.repeated += u64::from(sent.row == last.row);
        }
        self.keys.entry(key.clone()).or_default().last = Some(sent);
        self.check_unmarked(key)
    }

    fn check_unmarked(&mut self, key: &Key) -> Result<(), Violation> {
        let history = &self.keys[key];
        if history.is_marked || history.has_reached(self.sequence) {
            return self.checks.report(NAME, Ok(()));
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

    /// None: the message does not fit the sink's columns.
    pub(crate) fn decode(&self, key: &[u8], value: Option<&[u8]>) -> Option<(Key, Row)> {
        let row = match value {
            Some(json) => Some(cells(json, self.table.schema.visible_columns())?),
            None => None,
        };
        Some((self.decode_key(key)?, row))
    }

    pub(crate) fn decode_key(&self, key: &[u8]) -> Option<Key> {
        cells(key, self.key_columns())
    }

    /// As [`Sink::decode_key`], also for the key of an earlier fill.
    pub(crate) fn read_key(&self, key: &[u8]) -> Option<Key> {
        as_read(key, self.key_columns())
    }

    fn key_columns(&self) -> impl Iterator<Item = &Column> {
        self.def.key.iter().filter_map(|name| Some(self.table.schema.column(name)?.1))
    }

    pub(crate) fn key_text(&self, key: &Key) -> String {
        format!("key {} of sink {}", text(&Some(key.clone())), self.table.name)
    }

    fn fail(&mut self, signature: &str, key: &Key, finding: String) -> Result<(), Violation> {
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
        self.checks.broken(NAME, violation(NAME, signature, evidence))
    }
}

impl History {
    fn row_at(&self, sequence: Sequence) -> &Row {
        self.rows.range(..=sequence).next_back().map_or(&None, |(_, row)| row)
    }

    fn has_had(&self, row: &Row, sequence: Sequence) -> bool {
        row == self.row_at(sequence) || self.rows.range(sequence..).any(|(_, later)| later == row)
    }

    /// Whether the last message has the row of `sequence`, or a later one.
    fn has_reached(&self, sequence: Sequence) -> bool {
        match &self.last {
            Some(last) => last.is_gone || self.has_had(&last.row, sequence),
            None => self.has_had(&None, sequence),
        }
    }
}

fn text(row: &Row) -> String {
    let Some(cells) = row else { return "no row".to_string() };
    format!("({})", Vec::from_iter(cells.iter().map(Value::to_string)).join(", "))
}
