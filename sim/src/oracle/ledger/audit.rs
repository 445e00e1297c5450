//! Compares a read of a whole table with the statements on its name, key by key. Each cell is a register: it must have
//! the value of a write that no acknowledged write has followed.

use std::collections::BTreeMap;

use engine::types::{Column, ColumnType, Schema, Value};

use super::{Book, Effect, Ledger, NAME, Op, Tick};
use crate::oracle::evidence::{list, value_text};
use crate::oracle::reference::rows::normalized;
use crate::oracle::{READS, Violation, fail};
use crate::outcome::account::Skip;
use crate::outcome::item::{Item, Part};
use crate::statement::rows::Rows;
use crate::text::counted;
use engine::types::encode_key;

const MISSING: &str = "an acknowledged row is missing";
const BACK: &str = "a deleted row is back";
const STALE: &str = "a row lacks an acknowledged write";

/// A read of all rows of a name.
pub(crate) struct Reading<'a> {
    pub table: &'a str,
    pub began: Tick,
    /// None: the name has no table.
    pub schema: Option<&'a Schema>,
    pub rows: Rows,
    /// The wall clock after the read. None: a node's clock has been wrong.
    pub clock_ms: Option<i64>,
}

/// A statement that may have met a key.
#[derive(Clone, Copy)]
struct Touch<'a> {
    op: &'a Op,
    /// The key's place among the rows of an INSERT.
    row: Option<usize>,
    /// It has met the key, and has succeeded before the read.
    is_certain: bool,
}

/// A write that the read does not show.
struct Absent<'a> {
    op: &'a Op,
    signature: &'static str,
    key: Vec<Value>,
    /// A DELETE may have removed it, whose condition the key does not decide.
    may_be_deleted: bool,
}

#[derive(Default)]
struct Findings<'a> {
    absent: Vec<Absent<'a>>,
    undecided: Vec<(&'a Op, Skip, u64)>,
    /// The rows that each such DELETE has reported.
    deleted: BTreeMap<Tick, u64>,
}

impl Ledger {
    /// `prove` gets the key and the start of each write that is lost. It returns how that counts, or None without a proof.
    pub(crate) fn audit(
        &mut self,
        reading: &Reading,
        mut prove: impl FnMut(&[Value], Tick) -> Option<Result<(), Skip>>,
    ) -> Result<(), Violation> {
        let mut checks = std::mem::take(&mut self.checks);
        let book = self.book(reading.table, reading.schema);
        let Findings { mut absent, mut undecided, deleted } = book.compare(reading);

        // The writes that no DELETE can have removed get their proofs first. The others need one beyond the DELETEs' count.
        let mut deleted: u64 = deleted.values().sum();
        let mut doubtful = absent.iter().filter(|one| one.may_be_deleted).count() as u64;
        let is_exact = doubtful >= deleted;
        absent.sort_by_key(|one| one.may_be_deleted);
        absent.retain(|one| {
            let mut verdict =
                if !one.may_be_deleted || doubtful > deleted { prove(&one.key, one.op.began) } else { None };
            doubtful -= u64::from(one.may_be_deleted);
            if verdict.is_none() && one.may_be_deleted && deleted > 0 {
                deleted -= 1;
                verdict = Some(if is_exact { Ok(()) } else { Err(Skip::Uncomputable) });
            }
            undecided.extend(verdict.and_then(Result::err).map(|skip| (one.op, skip, 1)));
            verdict.is_none()
        });
        let checked = absent.first().map_or(Ok(()), |first| {
            let writes = counted(absent.len() as u64, "acknowledged write");
            let cells = first.key.iter().zip(book.key_columns(reading));
            let key = list(cells.map(|(value, column)| value_text(value, column.column_type)));
            let what = format!("table {} lacks {writes}, for example at key ({key})", reading.table);
            let why = "no later statement, no TTL and no destroyed copy explains that".to_string();
            let types = Vec::from_iter(book.key_columns(reading).iter().map(|column| column.column_type));
            let fits = first.key.len() == types.len() && first.key.iter().zip(&types).all(|(cell, of)| cell.fits(*of));
            let item = fits.then(|| Item { part: Part::row(&encode_key(&first.key, &types)), ..Item::default() });
            fail(NAME, first.signature, [what, format!("written by: {}", first.op.text), why])
                .map_err(|violation| violation.about(item))
        });

        // A row counts at its first read.
        undecided.retain(|(op, ..)| op.uncounted > 0);
        undecided.iter().for_each(|(_, skip, rows)| checks.count(NAME, Err(*skip), *rows));
        let skipped: u64 = undecided.iter().map(|(.., rows)| rows).sum();
        let read = book.ops.values_mut().filter(|op| op.ended <= reading.began);
        let decided = read.map(|op| std::mem::take(&mut op.uncounted)).sum::<u64>().saturating_sub(skipped);
        checks.count(NAME, Ok(()), decided);
        checks.count(READS, Ok(()), decided);
        self.checks = checks;
        checked
    }
}

impl Book {
    fn compare(&self, reading: &Reading) -> Findings<'_> {
        let columns = self.key_columns(reading);
        let mut findings = Findings::default();

        // File each statement under the keys that it writes, or the value that it selects, or else under None.
        let mut keys: BTreeMap<Vec<Value>, (Vec<Touch>, Vec<usize>)> = BTreeMap::new();
        let mut others: BTreeMap<Option<(usize, Value)>, Vec<Touch>> = BTreeMap::new();
        for op in self.ops.values() {
            let touch = Touch { op, row: None, is_certain: op.acknowledged.is_some() && op.ended <= reading.began };
            match &op.effect {
                Effect::Put { rows: None, .. } if op.acknowledged == Some(0) => {}
                Effect::Put { rows, .. } => match rows.as_ref().and_then(|rows| keys_of(rows, &columns)) {
                    Some(written) => written.into_iter().enumerate().for_each(|(row, key)| {
                        keys.entry(key).or_default().0.push(Touch { row: Some(row), ..touch });
                    }),
                    None => {
                        findings.undecided.extend(touch.is_certain.then_some((op, Skip::Uncomputable, op.uncounted)));
                        others.entry(None).or_default().push(Touch { is_certain: false, ..touch });
                    }
                },
                Effect::Update(..) | Effect::Delete(_) if op.acknowledged == Some(0) => {}
                Effect::Update(filter, _) | Effect::Delete(filter) => {
                    let selected = (0..columns.len()).rev().find_map(|at| Some((at, filter.demands(columns[at])?)));
                    others.entry(selected).or_default().push(touch);
                }
                Effect::Truncate | Effect::Drop => others.entry(None).or_default().push(touch),
                Effect::Create => {}
            }
        }
        for (row, key) in keys_of(&reading.rows, &columns).into_iter().flatten().enumerate() {
            keys.entry(key).and_modify(|(_, found)| found.push(row));
        }

        for (key, (mut touches, found)) in keys {
            let cell = |id| Some(key[columns.iter().position(|column| column.id == id)?].clone());
            let places = key.iter().cloned().enumerate().map(Some).chain([None]);
            for touch in places.filter_map(|place| others.get(&place)).flatten() {
                match &touch.op.effect {
                    Effect::Update(filter, _) | Effect::Delete(filter) => match filter.holds(&cell) {
                        Some(false) => {}
                        holds => touches.push(Touch { is_certain: touch.is_certain && holds.is_some(), ..*touch }),
                    },
                    _ => touches.push(*touch),
                }
            }
            findings.check_key(reading, &touches, &found, self.expiry(reading, &key), &key);
        }
        findings
    }

    /// The row key. Without one, rows are told apart by the columns that each INSERT gives and no UPDATE sets.
    fn key_columns<'a>(&self, reading: &Reading<'a>) -> Vec<&'a Column> {
        let Some(schema) = reading.schema else { return Vec::new() };
        if schema.row_id().is_none() {
            return schema.key().iter().map(|at| &schema.columns()[*at]).collect();
        }
        let is_fixed = |column: &&Column| {
            self.ops.values().all(|op| match &op.effect {
                Effect::Put { rows: Some(rows), .. } => rows.column(column).is_some(),
                Effect::Update(_, set) => set.iter().all(|(id, _)| *id != column.id),
                _ => true,
            })
        };
        schema.visible_columns().filter(is_fixed).collect()
    }

    /// None: no TTL can have removed the key. An error: a wrong clock may have.
    fn expiry(&self, reading: &Reading, key: &[Value]) -> Option<Result<(), Skip>> {
        let (ttl_ms, schema) = self.ttl_ms.zip(reading.schema)?;
        let time = schema.time_index()?;
        let cell = &key[schema.key().iter().position(|at| *at == time)?];
        let (Value::Timestamp(at), ColumnType::Timestamp(unit)) = (cell, schema.columns()[time].column_type) else {
            return None;
        };
        let end_ms = i128::from(*at) * 1_000 / i128::from(unit.per_second()) + i128::from(ttl_ms);
        reading.clock_ms.map_or(Some(Err(Skip::Volatile)), |now| (end_ms <= i128::from(now)).then_some(Ok(())))
    }
}

impl<'a> Findings<'a> {
    /// `found` has the key's places among the rows that were read.
    fn check_key(
        &mut self,
        reading: &Reading,
        touches: &[Touch<'a>],
        found: &[usize],
        expiry: Option<Result<(), Skip>>,
        key: &[Value],
    ) {
        let removes = |one: &&Touch| matches!(one.op.effect, Effect::Delete(_) | Effect::Truncate | Effect::Drop);
        let removals = Vec::from_iter(touches.iter().filter(removes));
        let removed = removals.iter().filter(|one| one.is_certain).map(|one| one.op.ended).max();
        let puts = touches.iter().filter(|one| one.is_certain && one.row.is_some()).map(|one| one.op);
        let mut owed = Vec::from_iter(puts.filter(|put| removed < Some(put.began)));

        let written =
            touches.iter().filter(|one| matches!(one.op.effect, Effect::Put { .. })).map(|one| one.op.ended).max();
        if let Some(last) = removals.iter().find(|one| one.is_certain && written < Some(one.op.began))
            && !found.is_empty()
        {
            self.absent.push(Absent { op: last.op, signature: BACK, key: key.into(), may_be_deleted: false });
        }

        // Each added row is owed, or else the newest one. The rows that were found stand for the newest.
        owed.sort_by_key(|put| std::cmp::Reverse(put.began));
        // All ingests of a file begin with the first, and only one of them writes its rows.
        owed.dedup_by(|later, first| later.began == first.began && later.ended != first.ended);
        owed.truncate(owed.iter().filter(|put| matches!(put.effect, Effect::Put { adds: true, .. })).count().max(1));
        for op in owed.iter().copied().skip(found.len()) {
            let later = Vec::from_iter(removals.iter().map(|one| one.op).filter(|one| one.ended > op.began));
            let is_open = later.iter().any(|one| one.acknowledged.is_none() || one.ended > reading.began);
            match expiry.or(is_open.then_some(Err(Skip::NoAnswer))) {
                Some(verdict) => self.undecided.extend(verdict.err().map(|skip| (op, skip, 1))),
                None => {
                    self.deleted.extend(later.iter().filter_map(|one| Some((one.began, one.acknowledged?))));
                    self.absent.push(Absent {
                        op,
                        signature: MISSING,
                        key: key.into(),
                        may_be_deleted: !later.is_empty(),
                    });
                }
            }
        }

        if let Some(schema) = reading.schema.filter(|schema| schema.row_id().is_none())
            && (1..=found.len()).contains(&owed.len())
        {
            let mut fields = schema.columns().iter().enumerate().filter(|(at, _)| !schema.is_key(*at));
            let lost = fields.find_map(|(_, column)| lost_write(column, touches, &reading.rows, found));
            self.absent.extend(lost.map(|op| Absent { op, signature: STALE, key: key.into(), may_be_deleted: false }));
        }
    }
}

/// The last acknowledged write of a cell, unless a `found` row has its value, or that of a write which may be later.
fn lost_write<'a>(column: &Column, touches: &[Touch<'a>], read: &Rows, found: &[usize]) -> Option<&'a Op> {
    let writes = |touch: &&Touch| match &touch.op.effect {
        Effect::Update(_, set) => set.iter().any(|(id, _)| *id == column.id),
        effect => matches!(effect, Effect::Put { .. }),
    };
    let value = |touch: &Touch| match &touch.op.effect {
        Effect::Update(_, set) => set.iter().find(|(id, _)| *id == column.id)?.1.constant(column),
        Effect::Put { rows, .. } => Some(normalized(Value::of_cell(rows.as_ref()?.column(column)?, touch.row?))),
        _ => None,
    };
    let cells = read.column(column)?;
    // Under `last_non_null`, a NULL keeps an older value.
    let is_found =
        |value: Value| value.is_null() || found.iter().any(|row| normalized(Value::of_cell(cells, *row)) == value);

    let last =
        touches.iter().filter(writes).filter(|one| one.is_certain).map(|one| one.op).max_by_key(|op| op.began)?;
    let mut candidates = touches.iter().filter(writes).filter(|one| one.op.ended > last.began);
    (!candidates.any(|one| value(one).is_none_or(is_found))).then_some(last)
}

/// None: a column of the key is unknown.
fn keys_of(rows: &Rows, columns: &[&Column]) -> Option<Vec<Vec<Value>>> {
    let arrays = columns.iter().map(|column| rows.column(column)).collect::<Option<Vec<_>>>()?;
    Some(
        (0..rows.count)
            .map(|row| arrays.iter().map(|cells| normalized(Value::of_cell(cells, row))).collect())
            .collect(),
    )
}
