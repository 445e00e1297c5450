//! The region of a sink: reads its marks, claims and rows, and applies the entries of the sink's leader.
//!
//! Not here: how a batch marks keys (`view::keyed`), and how they are sent (`sink`).

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use arrow::array::{BinaryArray, RecordBatch, new_null_array};
use bytes::Bytes;

use super::Region;
use super::command::encode_outcome;
use super::side::ReplicatedState;
use crate::catalog::columns;
use crate::error::{Error, Result};
use crate::format;
use crate::protocol::region::WriteAnswer;
use crate::protocol::sink::{Custody, Ledger, Ship, Shipping, Trail};
use crate::storage::merge::Merge;
use crate::storage::scan::Scan;
use crate::storage::version::Version;
use crate::types::{
    Attempt, ColumnType, Key, LogId, Op, Position, Schema, Sequence, Value, decode_columns, decode_key, encode_key,
};
use crate::view::Writes;

/// The marks that are read together. Each of their rows may have a megabyte.
const BATCH_KEYS: usize = 128;

/// The part after the marks. It has one row, a *claim*, for each key whose value the topic has got from the sink,
/// until the sink deletes that key.
const CLAIMS: u8 = columns::MARKS + 1;

/// A key that the topic may lack.
pub(crate) struct Marked {
    /// The row key of its mark.
    pub mark: Key,
    /// The cells of the sink's key columns.
    pub key: Vec<Value>,
    /// The cells of the visible columns. None: the key has no row.
    pub row: Option<Vec<Value>>,
}

/// Reads the marked keys of one sequence, in key order.
pub(crate) struct Marks {
    version: Arc<Version>,
    at: Sequence,
    marks: Merge,
}

/// The row that a sink sends for its key.
pub(crate) struct Shown {
    pub row_key: Key,
    /// The cells of the sink's key columns.
    pub key: Vec<Value>,
    /// The cells of the visible columns.
    pub row: Vec<Value>,
}

/// Reads the shown rows of one sequence, in key order.
pub(crate) struct ShownRows {
    version: Arc<Version>,
    rows: Merge,
}

/// The marks and claims that one entry writes or deletes.
#[derive(Default)]
pub(super) struct HiddenWrites {
    writes: Vec<Writes>,
    /// The number of marks that it deletes.
    unmarked: u64,
}

impl Region {
    pub(crate) fn shipping(&self) -> Shipping {
        self.state.lock().side.shipping
    }

    pub(crate) fn ledger(&self) -> Ledger {
        self.shipping_with_ledger().1
    }

    /// Both as of one entry.
    pub(crate) fn shipping_with_ledger(&self) -> (Shipping, Ledger) {
        let state = self.state.lock();
        (state.side.shipping, state.side.ledger.clone())
    }

    pub(crate) fn custody(&self) -> Custody {
        self.state.lock().side.custody.clone()
    }

    pub(crate) fn trail(&self) -> Trail {
        self.state.lock().side.trail.clone()
    }

    /// For each of these keys of the sink: the row key of its claim, and whether the region has that claim now.
    pub(crate) async fn claims(&self, keys: Vec<&[Value]>) -> Result<Vec<(Key, bool)>> {
        let version = self.version();
        let types = key_types(version.schema());
        let (part, id) = ([Value::UInt(CLAIMS.into())], [Value::Binary(Vec::new())]);
        let claims = Vec::from_iter(keys.iter().map(|key| encode_key(&[&part[..], key, &id[..]].concat(), &types)));
        let newest = version.newest(&claims, Sequence(u64::MAX)).await?;
        Ok(claims
            .into_iter()
            .zip(newest)
            .map(|(claim, newest)| (claim, matches!(newest, Some((_, Op::Put)))))
            .collect())
    }

    /// Whether its fill has begun. The catalog has the view by then.
    pub(crate) fn has_begun(&self) -> bool {
        self.state.lock().side.filled.is_some()
    }

    /// The rows that follow the row key `after`, as of the sequence `at`. This replica must have reached it.
    pub(crate) fn shown_rows(&self, at: Sequence, after: Option<&Key>) -> Result<ShownRows> {
        let part = |part| Key(Bytes::copy_from_slice(&Key::of_byte(part)));
        let start = after.map_or_else(|| part(0), |after| Key([&after.0[..], &[0]].concat().into()));
        ShownRows::new(self.version_at(at)?, at, vec![start..part(1)])
    }

    /// The marks that follow `after`, as of the sequence `at`. This replica must have reached it.
    pub(crate) fn marks(&self, at: Sequence, after: Option<&Key>) -> Result<Marks> {
        let version = self.version_at(at)?;
        let key = after.cloned().unwrap_or_else(|| Key(Bytes::copy_from_slice(&Key::of_byte(columns::MARKS))));
        let scan = Scan { upto: at, after: Some(Position { key, sequence: Sequence(0) }), ..Scan::default() };
        let marks = version.scan_since(self.shipping().done, &scan, BATCH_KEYS)?;
        Ok(Marks { version, at, marks })
    }

    fn version_at(&self, at: Sequence) -> Result<Arc<Version>> {
        assert!(at <= self.visible(), "a sink reads ahead of its replica");
        let version = self.version();
        if at < version.readable() {
            return Err(Error::TooOld { region: self.id, oldest: version.readable() });
        }
        Ok(version)
    }

    pub(super) async fn apply_ship(&self, id: LogId, command: Bytes, ship: Ship) -> Result<Bytes> {
        let hidden = match &ship {
            Ship::Start { .. } | Ship::Clear { .. } | Ship::Sent { .. } | Ship::Page { .. } => {
                return self.replay_ship(id, command, ship).await;
            }
            Ship::Acknowledged { marks, read_at, claimed, released, .. } => {
                self.hidden_writes(self.removal(marks, *read_at).await?, claimed, released)?
            }
            Ship::Claim(claimed) => self.hidden_writes(None, claimed, &[])?,
            _ => HiddenWrites::default(),
        };

        Ok(self.finish_ship(id, command, hidden, |ReplicatedState { shipping, ledger, custody, trail, .. }| {
            let has_all_claims = match &ship {
                Ship::Acknowledged { done, .. } => done.is_some(),
                Ship::Findings { .. } => shipping.unsent_keys == 0 && !trail.settled.is_empty(),
                Ship::Begin { .. } => !custody.has_claims,
                _ => false,
            };
            if let Ship::Findings { retained, .. } = &ship {
                custody.retained.extend(retained);
            }
            match ship {
                Ship::Begin { after, attempt } => {
                    self.check_attempt(shipping, after)?;
                    (shipping.attempt, custody.has_claims) = (Some(attempt), true);
                }
                Ship::Claim(_) => shipping.has_sent = true,
                Ship::Missed => trail.may_lack_deletions = true,
                Ship::Sweep(ends) => custody.swept.extend(ends),
                Ship::Note { audited, news } | Ship::Findings { audited, news, .. } => {
                    ledger.due.retain(|partition, due| audited.get(partition) != Some(due));
                    ledger.add(news);
                }
                Ship::Acknowledged { done, news, sent_ms, .. } => {
                    ledger.add(news);
                    trail.sent_ms = trail.sent_ms.max(sent_ms.unwrap_or(0));
                    shipping.done = shipping.done.max(done.unwrap_or_default());
                }
                Ship::Control(control) if control.after == shipping.controls => {
                    shipping.controls += 1;
                    shipping.is_paused = Some(control.is_paused);
                }
                Ship::Control(_) => {}
                Ship::Stop => shipping.is_stopped = true,
                Ship::Start { .. } | Ship::Clear { .. } | Ship::Sent { .. } | Ship::Page { .. } => {
                    unreachable!("it was replayed above")
                }
            }
            Ok(has_all_claims)
        }))
    }

    /// Refuses a new attempt unless the newest one is still `after`.
    pub(super) fn check_attempt(&self, shipping: &Shipping, after: Option<Attempt>) -> Result<()> {
        if after == shipping.attempt { Ok(()) } else { Err(Error::Conflict { region: self.id, rows: Vec::new() }) }
    }

    /// Applies `change` and writes `hidden` in one step. `change` returns whether each sent key now has its claim, or
    /// refuses the entry.
    pub(super) fn finish_ship(
        &self,
        id: LogId,
        command: Bytes,
        hidden: HiddenWrites,
        change: impl FnOnce(&mut ReplicatedState) -> Result<bool>,
    ) -> Bytes {
        let rows = hidden.writes.iter().map(|writes| writes.ops.len() as u64).sum();
        let mut written = Vec::new();
        let outcome = self.finish(id, command, |state| {
            let shipping = &mut state.side.shipping;
            shipping.unsent_keys = shipping.unsent_keys.saturating_sub(hidden.unmarked);
            let has_all_claims = match change(&mut state.side) {
                Ok(has_all_claims) => has_all_claims,
                Err(refusal) => return encode_outcome(&Err(refusal)),
            };

            let ReplicatedState { ledger, custody, trail, .. } = &mut state.side;
            for (partition, tail) in &ledger.tails {
                // Retention may have passed the tail, and a loss moves it back.
                let next = tail.end.max(custody.retained.get(partition).map_or(0, |found| found.oldest));
                if has_all_claims || trail.settled.get(partition) > Some(&next) {
                    trail.settled.insert(*partition, next);
                }
            }
            written = state.put(hidden.writes, Vec::new());
            encode_outcome(&Ok(WriteAnswer { rows, sequence: state.side.sequence }))
        });
        self.emit_written(id, written);
        outcome
    }

    /// The `removal` of marks, followed by the new claims and the deletion of the released ones.
    pub(super) fn hidden_writes(
        &self,
        removal: Option<Writes>,
        claimed: &[Key],
        released: &[Key],
    ) -> Result<HiddenWrites> {
        let claims = hidden_rows(self.version().schema(), claimed, Op::Put)?;
        let releases = hidden_rows(self.version().schema(), released, Op::Delete)?;
        let unmarked = removal.as_ref().map_or(0, |removal| removal.ops.len() as u64);
        Ok(HiddenWrites { writes: removal.into_iter().chain(claims).chain(releases).collect(), unmarked })
    }

    /// The deletion of those `marks` that are unchanged since `read_at`. A newer mark stands for a value that was not
    /// sent.
    pub(super) async fn removal(&self, marks: &[Key], read_at: Sequence) -> Result<Option<Writes>> {
        let version = self.version();
        let newest = match version.newest(marks, Sequence(u64::MAX)).await {
            Err(err) => return Err(self.until_repaired(err).await),
            Ok(newest) => newest,
        };
        let mut unchanged = Vec::new();
        for (mark, newest) in marks.iter().zip(newest) {
            if newest.is_some_and(|(sequence, op)| op == Op::Put && sequence <= read_at) {
                unchanged.push(mark.clone());
            }
        }
        hidden_rows(version.schema(), &unchanged, Op::Delete)
    }
}

impl Marks {
    /// The next keys. Empty at the end.
    pub(crate) async fn next_batch(&mut self) -> Result<Vec<Marked>> {
        let Some(mut marks) = self.marks.next().await? else { return Ok(Vec::new()) };
        marks.keys.retain(|key| key.0.starts_with(&Key::of_byte(columns::MARKS)));
        if marks.keys.is_empty() {
            return Ok(Vec::new());
        }
        let schema = self.version.schema();
        let types = key_types(schema);
        let keys = marks.keys.iter().map(|mark| group_of(mark, &types)).collect::<Result<Vec<_>>>()?;

        let ranges = keys.iter().map(|key| winner_range(key, &types)).collect();
        let mut winners = ShownRows::new(self.version.clone(), self.at, ranges)?;
        let mut rows = BTreeMap::new();
        while let batch = winners.next_batch().await?
            && !batch.is_empty()
        {
            rows.extend(batch.into_iter().map(|shown| (shown.key, shown.row)));
        }
        Ok(marks.keys.into_iter().zip(keys).map(|(mark, key)| Marked { mark, row: rows.remove(&key), key }).collect())
    }
}

impl ShownRows {
    fn new(version: Arc<Version>, at: Sequence, ranges: Vec<Range<Key>>) -> Result<ShownRows> {
        let columns = version.schema().visible_columns().map(|column| column.name.clone()).collect();
        let rows = version.scan_ranges(&Scan { columns, upto: at, ..Scan::default() }, ranges, BATCH_KEYS)?;
        Ok(ShownRows { version, rows })
    }

    /// The next rows. Empty at the end.
    pub(crate) async fn next_batch(&mut self) -> Result<Vec<Shown>> {
        let types = key_types(self.version.schema());
        let mut shown = Vec::new();
        while shown.is_empty()
            && let Some(found) = self.rows.next().await?
        {
            for (at, row_key) in found.keys.iter().enumerate() {
                let row = found.batch.columns().iter().map(|column| Value::of_cell(column, at)).collect();
                shown.push(Shown { row_key: row_key.clone(), key: group_of(row_key, &types)?, row });
            }
        }
        Ok(shown)
    }
}

/// The types of the part, the sink's key columns and the id.
fn key_types(schema: &Schema) -> Vec<ColumnType> {
    schema.key().into_iter().map(|at| schema.columns()[at].column_type).collect()
}

/// The cells of a row key between its part and its id.
fn group_of(row_key: &Key, types: &[ColumnType]) -> Result<Vec<Value>> {
    let cells = decode_key(row_key, types).map_err(|err| format::unknown("a row key of a sink", err))?;
    Ok(cells.into_iter().take(types.len() - 1).skip(1).collect())
}

/// The row keys that the shown row of `group` can have.
fn winner_range(group: &[Value], types: &[ColumnType]) -> Range<Key> {
    let start = encode_key(&[&[Value::UInt(0)], group].concat(), &types[..types.len() - 1]);
    // The encoding of an id starts with a smaller byte.
    let end = Key([&start.0[..], &[u8::MAX]].concat().into());
    start..end
}

/// Writes or deletes marks or claims. None: there are none.
fn hidden_rows(schema: &Schema, row_keys: &[Key], op: Op) -> Result<Option<Writes>> {
    if row_keys.is_empty() {
        return Ok(None);
    }
    let keys = decode_columns(row_keys.iter().map(|key| &key.0[..]), &key_types(schema));
    let keys = keys.map_err(|err| format::unknown("a mark of a sink", err))?;
    let arrow = schema.to_arrow();
    let mut cells: Vec<_> =
        arrow.fields().iter().map(|field| new_null_array(field.data_type(), row_keys.len())).collect();
    for (at, column) in schema.key().into_iter().zip(keys) {
        cells[at] = column;
    }
    if let (Op::Put, Some((at, _))) = (op, schema.column(columns::STATE)) {
        cells[at] = Arc::new(BinaryArray::from_iter_values(vec![b""; row_keys.len()]));
    }
    let rows = RecordBatch::try_new(arrow, cells).expect("the columns of the sink");
    Ok(Some(Writes { rows, ops: vec![op; row_keys.len()] }))
}
