//! The rows that each region must hold. Reads, scans and final states are compared with them.
//!
//! # Invariants
//!
//! * A table's rows come only from the commands in its logs. A view's rows come from the event `ViewWritten`.
//! * Every version of every row is kept.
//!
//! Does not check: the log (`raft`), whether a command was rightly refused, or the rows of a view (`views`). Rows are
//! decoded with the engine's wire codec.

mod batches;
pub(crate) mod split;
pub(crate) mod unique;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Index};
use std::sync::Arc;

use arrow::array::RecordBatch;
pub(crate) use batches::scanned_rows;
use bytes::Bytes;
use engine::catalog::{TableDef, columns};
use engine::event::Event;
use engine::protocol::region::{ViewChange, WriteRequest};
use engine::region::command::{Command, LegAnswer, decode_answer, decode_outcome};
use engine::types::{
    ColumnId, ColumnType, IndexId, Key, LegId, LogId, MergeMode, Op, Position, RegionId, Schema, Sequence, TableId,
    Value, decode_batch, encode_keys,
};

use self::split::Splits;
use self::unique::{Check, Duplicate};
use super::log::{Content, Entry};

/// A row's cells by column id, which an ALTER does not change. Rows are shared, because each scan returns all of them.
pub(crate) type Row = Arc<Cells>;

/// The versions of a key by sequence. None is a tombstone.
type Versions = BTreeMap<Sequence, Option<Row>>;

/// Cells, sorted by column id. It is a vector because a run builds and compares millions of short rows.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Cells(Vec<(ColumnId, Value)>);

impl Cells {
    /// The cell of a column, if there is one.
    pub(crate) fn get(&self, column: &ColumnId) -> Option<&Value> {
        // Ids are consecutive until a column is dropped.
        let guess = column.0.wrapping_sub(self.0.first()?.0.0) as usize;
        match self.0.get(guess) {
            Some((id, cell)) if id == column => Some(cell),
            _ => self.0.binary_search_by_key(column, |(id, _)| *id).ok().map(|at| &self.0[at].1),
        }
    }

    /// All of them.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&ColumnId, &Value)> {
        self.0.iter().map(|(column, cell)| (column, cell))
    }
}

impl Index<&ColumnId> for Cells {
    type Output = Value;

    fn index(&self, column: &ColumnId) -> &Value {
        self.get(column).expect("the row has a cell for each column")
    }
}

impl FromIterator<(ColumnId, Value)> for Cells {
    fn from_iter<T: IntoIterator<Item = (ColumnId, Value)>>(cells: T) -> Cells {
        let mut cells: Vec<(ColumnId, Value)> = cells.into_iter().collect();
        cells.sort_unstable_by_key(|(column, _)| *column);
        Cells(cells)
    }
}

/// The row of `schema` with these cells, in the order of its columns.
pub(crate) fn row(schema: &Schema, cells: impl IntoIterator<Item = Value>) -> Row {
    Arc::new(schema.columns().iter().map(|column| column.id).zip(cells).collect())
}

/// A row of `rows`, which are whole rows of `schema`.
pub(crate) fn row_at(schema: &Schema, rows: &RecordBatch, number: usize) -> Row {
    row(schema, rows.columns().iter().map(|column| Value::of_cell(column, number)))
}

/// Whether two rows are equal in their common columns. Numbers are compared across widened types.
pub(crate) fn agree(one: &Row, other: &Row) -> bool {
    // A decimal value does not carry its scale, and an ALTER may have raised it.
    let digits = |value: &Value| {
        let mut number = match value {
            Value::Int(number) => i128::from(*number),
            Value::UInt(number) => i128::from(*number),
            Value::Decimal(number) => *number,
            _ => return None,
        };
        while number != 0 && number % 10 == 0 {
            number /= 10;
        }
        Some(number)
    };
    let same = |a: &Value, b: &Value| match (a, b) {
        (Value::Int(a), Value::UInt(b)) | (Value::UInt(b), Value::Int(a)) => u64::try_from(*a) == Ok(*b),
        (Value::Int(a), Value::Float(b)) | (Value::Float(b), Value::Int(a)) => *a as f64 == *b,
        (Value::UInt(a), Value::Float(b)) | (Value::Float(b), Value::UInt(a)) => *a as f64 == *b,
        (Value::Decimal(_), _) | (_, Value::Decimal(_)) => digits(a) == digits(b),
        (a, b) => a == b,
    };
    one.iter().all(|(column, cell)| other.get(column).is_none_or(|known| same(cell, known)))
}

/// Whether SELECT shows a row. It hides the rows that hold the state of aggregates.
pub(crate) fn is_shown(schema: &Schema, row: &Row) -> bool {
    schema.column(columns::PART).is_none_or(|(_, part)| row.get(&part.id) == Some(&Value::UInt(0)))
}

/// All regions' contents.
#[derive(Default)]
pub(super) struct Rows {
    /// The first known schema of each table.
    first: BTreeMap<u32, Schema>,
    /// The latest definition of each table.
    tables: BTreeMap<u32, TableDef>,
    regions: BTreeMap<RegionId, RegionModel>,
}

/// One region's content.
#[derive(Default)]
pub(crate) struct RegionModel {
    /// The highest entry taken into account.
    last: Option<u64>,
    /// In a view, the last entry whose rows were added.
    written: Option<u64>,
    /// Entries whose table is not known yet, in log order.
    waiting: Vec<Arc<Entry>>,
    /// Its schemas, the newest last.
    schemas: Vec<Schema>,
    /// The versions of each key, in the newest schema. Truncation and expiry add tombstones.
    versions: BTreeMap<Key, Versions>,
    /// The key of each version, in the order of the sequences.
    order: Vec<(Sequence, Key)>,
    sequence: Sequence,
    /// The last truncation at which nothing was pinned.
    emptied: Sequence,
    /// The sequence at which the table began to append. Each later version is a row of its own.
    appends_after: Sequence,
    backfills: BTreeMap<IndexId, Backfilled>,
    /// The pinned sequences, each with the entry that pinned it.
    pins: BTreeMap<Pinned, (Sequence, u64)>,
    pub splits: Splits,
}

/// How far a destination has read a feeder region.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Frontier {
    /// It has all rows that were visible at this sequence.
    pub since: Option<Sequence>,
    /// Up to this position, it has the rows that were visible at this later sequence.
    pub within: Option<(Sequence, Position)>,
}

/// A row that was added or removed.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    /// Its key.
    pub key: Key,
    /// Its version.
    pub sequence: Sequence,
    /// 1 if it was added, -1 if it was removed.
    pub sign: i8,
    /// Its cells.
    pub row: Row,
}

/// The progress of an index's backfill. A chunk counts only if it starts where the previous one ended.
#[derive(Clone, Debug, Default)]
pub(crate) struct Backfilled {
    cursor: Option<Key>,
    /// Rows in these chunks.
    pub rows: u64,
    /// The backfill is complete.
    pub is_through: bool,
    /// The region's sequence when it got the index. Each later write has added its own entries.
    since: Sequence,
    /// Of a unique index.
    pub check: Option<Check>,
    /// Of a unique index: the least duplicate when its check failed, or else when it was dropped.
    pub duplicate: Option<Duplicate>,
}

/// The holder of a pin.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Pinned {
    /// A statement, by the name that it gave.
    Name(String),
    /// A leg of a view.
    Leg(LegId),
}

impl Rows {
    pub(crate) fn learn(&mut self, table: &TableDef) {
        self.tables.insert(table.id.0, table.clone());
        let first = self.first.entry(table.id.0).or_insert_with(|| table.schema.clone());
        for (id, region) in &mut self.regions {
            if id.table() == table.id {
                region.fold(first);
            }
        }
    }

    pub(crate) fn tables(&self) -> impl Iterator<Item = &TableDef> {
        self.tables.values()
    }

    pub(crate) fn table(&self, id: TableId) -> Option<&TableDef> {
        self.tables.get(&id.0)
    }

    pub(crate) fn stages<'a>(&'a self, stage: &'a TableDef) -> Vec<&'a TableDef> {
        let number = |table: &TableDef| table.view.as_ref().and_then(|view| view.stage_number());
        let earlier = |wanted: usize| {
            let mut older = self.tables.range(..stage.id.0).map(|(_, table)| table);
            older.rfind(|table| table.public_name() == stage.public_name() && number(table) == Some(wanted))
        };
        (0..number(stage).unwrap_or(0)).filter_map(earlier).chain([stage]).collect()
    }

    /// Applies a new entry, or keeps it until its table is known.
    pub(crate) fn on_entry(&mut self, entry: &Arc<Entry>) {
        if entry.region == RegionId::META || matches!(entry.content, Content::Blank) {
            return;
        }
        let region = self.regions.entry(entry.region).or_default();
        assert!(region.last < Some(entry.id.index), "entry {} of {} is not new", entry.id, entry.region);
        region.last = Some(entry.id.index);
        region.waiting.push(entry.clone());
        if let Some(first) = self.first.get(&entry.region.table().0) {
            region.fold(first);
        }
    }

    /// Adds the rows that a region of a view reports, once for each entry.
    pub(crate) fn on_effect(&mut self, event: &Event) {
        let &Event::ViewWritten { region: id, log_id, ref rows, ref ops, sequence: last, .. } = event else { return };
        let Some(first) = self.first.get(&id.table().0) else { return };
        let region = self.regions.entry(id).or_default();
        if region.written.is_some_and(|written| written >= log_id.index) {
            return;
        }
        region.written = Some(log_id.index);
        region.fold(first);
        let rows = decode_batch(rows, &first.to_arrow()).expect("a view writes rows of its own");
        let before = last.0 - rows.num_rows() as u64;
        region.write(first, &rows, ops, Sequence(before));
    }

    /// Forgets all entries of a region.
    pub(crate) fn forget(&mut self, region: RegionId) {
        self.regions.remove(&region);
    }

    pub(crate) fn region(&self, id: RegionId) -> Option<&RegionModel> {
        self.regions.get(&id)
    }
}

impl RegionModel {
    /// The newest sequence.
    pub(crate) fn sequence(&self) -> Sequence {
        self.sequence
    }

    /// The rows that a read at `upto` must return, each with its version: in key order, the newest first.
    pub(crate) fn visible(&self, upto: Sequence) -> impl Iterator<Item = (&Key, Sequence, Row)> {
        self.versions.iter().flat_map(move |(key, versions)| {
            self.rows_of(versions, upto).into_iter().map(move |(sequence, row)| (key, sequence, row))
        })
    }

    /// As [`RegionModel::visible`]. It copies nothing for a key with one version, as most keys of a large table have.
    pub(crate) fn each_visible(&self, upto: Sequence, each: &mut dyn FnMut(&Key, &Row)) {
        for (key, versions) in &self.versions {
            match versions.first_key_value() {
                Some((sequence, _)) if *sequence > upto => {}
                Some((_, Some(row))) if versions.len() == 1 => each(key, row),
                _ => self.rows_of(versions, upto).iter().for_each(|(_, row)| each(key, row)),
            }
        }
    }

    /// The newest rows of the keys that start with `prefix`.
    pub(crate) fn newest_rows(&self, prefix: Key) -> impl Iterator<Item = &Row> {
        let versions = self.versions.range(prefix.clone()..).take_while(move |(key, _)| key.0.starts_with(&prefix.0));
        versions.filter_map(|(_, versions)| versions.values().next_back()?.as_ref())
    }

    /// The row that a read by key finds at `upto`.
    pub(crate) fn row_at(&self, key: &Key, upto: Sequence) -> Option<Row> {
        self.rows_of(self.versions.get(key)?, upto).into_iter().next().map(|(_, row)| row)
    }

    /// The row that was written at `sequence`. None: a tombstone, or no version of this key.
    pub(crate) fn version(&self, key: &Key, sequence: Sequence) -> Option<&Row> {
        self.versions.get(key)?.get(&sequence)?.as_ref()
    }

    /// The number of keys that a full read visits, or of rows if the table appends.
    pub(crate) fn size(&self) -> usize {
        if self.mode() == MergeMode::Append { self.order.len() } else { self.versions.len() }
    }

    /// The key of each version after `since`, up to `upto`.
    pub(crate) fn written(&self, since: Sequence, upto: Sequence) -> impl Iterator<Item = &Key> {
        let first = self.order.partition_point(|(sequence, _)| *sequence <= since);
        self.order[first..].iter().take_while(move |(sequence, _)| *sequence <= upto).map(|(_, key)| key)
    }

    /// The rows that a reader has at `frontier`, in key order.
    pub(crate) fn read<'a>(&'a self, frontier: &'a Frontier) -> impl Iterator<Item = Row> + 'a {
        self.versions.iter().flat_map(|(key, versions)| self.rows_at(key, versions, frontier)).map(|(_, row)| row)
    }

    /// The changes between two frontiers. For each key, removals come first.
    pub(crate) fn slice(&self, from: &Frontier, to: &Frontier) -> Vec<Change> {
        let mut changes = Vec::new();
        for (key, versions) in self.keys_between(from, to) {
            let (was, is) = (self.rows_at(key, versions, from), self.rows_at(key, versions, to));
            for (sign, rows, others) in [(-1, &was, &is), (1, &is, &was)] {
                let alone = rows.iter().filter(|(sequence, _)| others.iter().all(|(other, _)| other != sequence));
                changes.extend(alone.cloned().map(|(sequence, row)| Change { key: key.clone(), sequence, sign, row }));
            }
        }
        changes
    }

    /// The keys that may differ between two frontiers, in order.
    fn keys_between(&self, from: &Frontier, to: &Frontier) -> Vec<(&Key, &Versions)> {
        use Bound::{Included, Unbounded};
        let range = match (&from.within, &to.within) {
            // Both frontiers are in one window.
            (Some((was, first)), Some((is, last))) if (from.since, was) == (to.since, is) && first.key <= last.key => {
                (Included(&first.key), Included(&last.key))
            }
            // The next three cases are in a fill's first window, which has all keys: its first part, its last part, or
            // the whole window.
            (None, Some((_, last))) if from.since.or(to.since).is_none() => (Unbounded, Included(&last.key)),
            (Some((was, first)), None) if (from.since, to.since) == (None, Some(*was)) => {
                (Included(&first.key), Unbounded)
            }
            (None, None) if from.since.is_none() => (Unbounded, Unbounded),
            _ => {
                let upto =
                    [&from.within, &to.within].into_iter().flatten().map(|(upto, _)| *upto).chain(to.since).max();
                let keys = BTreeSet::from_iter(self.written(from.since.unwrap_or_default(), upto.unwrap_or_default()));
                return keys.into_iter().map(|key| (key, &self.versions[key])).collect();
            }
        };
        self.versions.range::<Key, _>(range).collect()
    }

    /// What a reader has of one key at `frontier`.
    fn rows_at(&self, key: &Key, versions: &Versions, frontier: &Frontier) -> Vec<(Sequence, Row)> {
        let earlier = || frontier.since.map(|since| self.rows_of(versions, since)).unwrap_or_default();
        match &frontier.within {
            Some((upto, place)) if *key < place.key => self.rows_of(versions, *upto),
            // The position may split a key's versions. The newer ones have been read.
            Some((upto, place)) if *key == place.key => {
                let later = self.rows_of(versions, *upto).into_iter();
                let later = later.filter(|(sequence, _)| is_before(key, *sequence, place));
                later.chain(earlier().into_iter().filter(|(sequence, _)| !is_before(key, *sequence, place))).collect()
            }
            _ => earlier(),
        }
    }

    /// The visible rows of one key at `upto`, under the merge mode.
    fn rows_of(&self, versions: &Versions, upto: Sequence) -> Vec<(Sequence, Row)> {
        // Most keys have one version, and a range search costs more than the rest of a read.
        if let (1, Some((sequence, row))) = (versions.len(), versions.first_key_value()) {
            return match row {
                Some(row) if *sequence <= upto => vec![(*sequence, row.clone())],
                _ => Vec::new(),
            };
        }
        let newest_first = versions.range(..=upto).rev();
        let mut rows = newest_first.map_while(|(sequence, row)| Some((*sequence, row.as_ref()?)));
        match self.mode() {
            MergeMode::LastRow => rows.next().map(|(sequence, row)| (sequence, row.clone())).into_iter().collect(),
            MergeMode::LastNonNull => {
                let Some((newest, row)) = rows.next() else { return Vec::new() };
                let mut merged = row.clone();
                for (_, older) in rows {
                    for (column, cell) in &mut Arc::make_mut(&mut merged).0 {
                        if *cell == Value::Null {
                            cell.clone_from(&older[&*column]);
                        }
                    }
                }
                vec![(newest, merged)]
            }
            MergeMode::Append => {
                let mut all: Vec<(Sequence, Row)> = rows.map(|(sequence, row)| (sequence, row.clone())).collect();
                let appended = all.iter().take_while(|(sequence, _)| *sequence > self.appends_after).count();
                all.truncate(appended + 1);
                all
            }
        }
    }

    /// The merge mode of the newest schema.
    pub(crate) fn mode(&self) -> MergeMode {
        self.newest().map(|schema| schema.options().merge_mode).unwrap_or_default()
    }

    /// The rows that were removed (-1) or added (1) between `since` and `upto`.
    pub(crate) fn changes(&self, since: Sequence, upto: Sequence) -> Vec<(Key, i8, Row)> {
        let mut changes = Vec::new();
        for (key, versions) in &self.versions {
            if versions.last_key_value().is_none_or(|(newest, _)| *newest <= since.min(upto)) {
                continue;
            }
            let was = self.rows_of(versions, since);
            let is = self.rows_of(versions, upto);
            let alone = |row: &(Sequence, Row), others: &[(Sequence, Row)]| {
                others.iter().all(|(sequence, _)| *sequence != row.0)
            };
            let gone = was.iter().filter(|row| alone(row, &is)).map(|row| (row.0, -1, &row.1));
            let new = is.iter().filter(|row| alone(row, &was)).map(|row| (row.0, 1, &row.1));
            let mut of_key: Vec<(Sequence, i8, &Row)> = gone.chain(new).collect();
            if self.mode() == MergeMode::Append {
                let own = |sequence: Sequence| if sequence > self.appends_after { sequence } else { Sequence(0) };
                of_key.sort_by_key(|(sequence, sign, _)| (std::cmp::Reverse(own(*sequence)), *sign));
            }
            changes.extend(of_key.into_iter().map(|(_, sign, row)| (key.clone(), sign, row.clone())));
        }
        changes
    }

    /// The pinned sequences, each with the entry that pinned it.
    pub(crate) fn pins(&self) -> Vec<(Sequence, u64)> {
        self.pins.values().copied().collect()
    }

    /// Whether a statement has pinned a sequence.
    pub(crate) fn has_named_pin(&self) -> bool {
        self.pins.keys().any(|pinned| matches!(pinned, Pinned::Name(_)))
    }

    /// The row that a read by key finds after each of the key's versions; none: it finds none.
    pub(crate) fn states(&self, key: &Key) -> impl Iterator<Item = (Sequence, Option<Row>)> {
        self.versions.get(key).into_iter().flat_map(|versions| {
            let state = |sequence| self.rows_of(versions, sequence).into_iter().next().map(|(_, row)| row);
            versions.keys().map(move |sequence| (*sequence, state(*sequence)))
        })
    }

    /// The versions of one key, oldest first; none: a tombstone.
    pub(crate) fn history(&self, key: &Key) -> impl Iterator<Item = (Sequence, Option<&Row>)> {
        self.versions.get(key).into_iter().flatten().map(|(sequence, row)| (*sequence, row.as_ref()))
    }

    /// The backfills of all indexes that have had this name.
    pub(crate) fn backfills(&self, name: &str) -> impl Iterator<Item = &Backfilled> {
        let named = self.schemas.iter().flat_map(Schema::indexes).filter(move |index| index.name == name);
        named.filter_map(|index| self.backfills.get(&index.id))
    }

    /// Whether the region was created with the index. A table with a UNIQUE constraint is, and so are a sibling, and a view
    /// that takes the place of another one.
    pub(crate) fn has_inherited(&self, index: IndexId) -> bool {
        let first = self.schemas.first().filter(|schema| schema.version == 1);
        first.is_some_and(|schema| schema.indexes().iter().any(|inherited| inherited.id == index))
            || self.splits.birth.as_ref().is_some_and(|birth| birth.indexes.contains(&index))
    }

    /// Whether the backfill of `index` has stored all rows up to `end`. None is the end of the region.
    pub(crate) fn has_indexed(&self, index: IndexId, end: Option<&Position>) -> bool {
        let has_passed = |at: &Backfilled| end.is_some_and(|end| Some(&end.key) <= at.cursor.as_ref());
        self.backfills.get(&index).is_some_and(|at| at.is_through || has_passed(at))
    }

    /// The sequence of the last truncation at which nothing was pinned. No reader needs older versions.
    pub(crate) fn emptied(&self) -> Sequence {
        self.emptied
    }

    /// The index of the last log entry that this model has applied.
    pub(crate) fn last(&self) -> Option<u64> {
        self.last
    }

    /// The newest schema; none: its table is not known yet.
    pub(crate) fn newest(&self) -> Option<&Schema> {
        self.schemas.last()
    }

    /// The schema of that version, if the region has or had it.
    pub(crate) fn schema(&self, version: u64) -> Option<&Schema> {
        self.schemas.iter().find(|schema| schema.version == version)
    }

    /// Converts a row from schema `version` to the newest schema.
    pub(crate) fn carried(&self, row: Row, version: u64) -> Row {
        let later = self.schemas.iter().enumerate().filter(|(_, schema)| schema.version > version);
        later.fold(row, |row, (at, schema)| carried(row, &self.schemas[at.saturating_sub(1)], schema))
    }

    /// Converts all rows to `schema`. A new column gets the schema's value for older rows.
    fn alter(&mut self, schema: Schema) {
        if self.schemas.last().is_some_and(|newest| newest.version >= schema.version) {
            return;
        }
        self.exchange_indexes(&schema);
        if let Some(newest) = self.schemas.last() {
            for row in self.versions.values_mut().flat_map(BTreeMap::values_mut).flatten() {
                *row = carried(std::mem::take(row), newest, &schema);
            }
        }
        if schema.options().merge_mode == MergeMode::Append && self.mode() != MergeMode::Append {
            self.appends_after = self.sequence;
        }
        self.schemas.push(schema);
    }

    /// Removes the rows with a time earlier than `before`, at `sequence`.
    fn expire(&mut self, before: i64, sequence: Sequence) {
        let Some(time) = self.newest().and_then(|schema| Some(schema.columns()[schema.time_index()?].id)) else {
            return;
        };
        self.remove(sequence, |_, newest| newest.is_some_and(|row| row[&time] < Value::Timestamp(before)));
    }

    /// Adds a tombstone at `sequence` to each key whose newest version satisfies `goes`.
    fn remove(&mut self, sequence: Sequence, goes: impl Fn(&Key, Option<&Row>) -> bool) {
        for (key, versions) in &mut self.versions {
            if goes(key, versions.values().next_back().and_then(Option::as_ref)) {
                versions.insert(sequence, None);
                self.order.push((sequence, key.clone()));
            }
        }
    }

    fn fold(&mut self, first: &Schema) {
        if self.schemas.is_empty() {
            self.schemas.push(first.clone());
            // The region starts empty, so an inherited index has all its rows.
            for index in Vec::from_iter(first.indexes().iter().filter(|index| self.has_inherited(index.id))) {
                let check = index.is_unique.then_some(Check::Passed);
                self.backfills.insert(index.id, Backfilled { is_through: true, check, ..Backfilled::default() });
            }
        }
        for entry in std::mem::take(&mut self.waiting) {
            self.sequence = entry.sequence;
            if let Some(command) = entry.command() {
                self.apply(&entry, command);
            }
        }
    }

    /// Applies an entry with its command.
    fn apply(&mut self, entry: &Entry, command: &Command) {
        let &Entry { region: id, id: LogId { index, .. }, ref outcome, before, sequence, .. } = entry;
        match command {
            // Fills only move pins here. A view's rows come with the event `ViewWritten`.
            Command::Leg { leg, .. } => {
                if let Ok(LegAnswer::Leg(now)) = decode_answer(outcome) {
                    self.pin_for(*leg, now.done.or(now.upto).filter(|_| now.failed.is_none()), index);
                }
            }
            Command::Advance { .. } => {
                let told: BTreeMap<LegId, Sequence> = decode_answer(outcome).unwrap_or_default();
                told.into_iter().for_each(|(leg, done)| self.pin_for(leg, Some(done), index));
            }
            Command::View { change: ViewChange::Detach { view }, .. } if decode_outcome(outcome).is_ok() => {
                self.pins.retain(|pinned, _| !matches!(pinned, Pinned::Leg(leg) if leg.view == *view));
            }
            Command::Absorb(batch) if self.splits.birth.is_some() && sequence > before => {
                self.store_copy(batch, before)
            }
            Command::View { .. } | Command::Fence { .. } | Command::Absorb(_) | Command::Settle { .. } => {}
            Command::Output(_) => {}
            Command::CheckUnique(step) => self.follow_check(step, &decode_outcome(outcome)),

            // A refused command changes nothing.
            _ if decode_outcome(outcome).is_err() => {}
            Command::Pin { name, .. } => _ = self.pins.entry(Pinned::Name(name.clone())).or_insert((sequence, index)),
            Command::Unpin { name } => _ = self.pins.remove(&Pinned::Name(name.clone())),
            Command::Alter { schema, .. } => self.change_schema(id, index, schema),
            Command::Split { change, by } => self.follow_split(id, index, by.0, change),
            Command::Backfill(chunk) => {
                let at = self.backfills.entry(chunk.index).or_default();
                if !at.is_through && at.cursor == chunk.from {
                    at.rows += chunk.sequences.len() as u64;
                    (at.is_through, at.cursor) = (chunk.to.is_none(), chunk.to.clone());
                }
            }

            // A repeated request takes no sequence, and changes no row.
            _ if sequence == before => {}
            Command::Write { write, .. } => self.apply_write(write, before),
            Command::Feed(feed) => self.apply_write(&feed.delivery().expect("only deliveries write").write, before),
            Command::Expire { before, .. } => self.expire(*before, sequence),
            Command::Truncate { .. } => {
                self.remove(sequence, |_, _| true);
                if self.pins.is_empty() {
                    self.emptied = sequence;
                }
            }
        }
    }

    fn apply_write(&mut self, write: &WriteRequest, before: Sequence) {
        let schema = self.schemas.last().expect("the first one is there").clone();
        let rows = decode_batch(&write.rows, &schema.to_arrow()).expect("an applied write has rows of its table");
        self.write(&schema, &rows, &write.ops, before);
    }

    /// Pins the sequence that the leg still needs. None: the leg has failed or has not begun.
    fn pin_for(&mut self, leg: LegId, pinned: Option<Sequence>, index: u64) {
        let Some(pinned) = pinned else {
            self.pins.remove(&Pinned::Leg(leg));
            return;
        };
        if self.pins.get(&Pinned::Leg(leg)).is_none_or(|(sequence, _)| *sequence != pinned) {
            self.pins.insert(Pinned::Leg(leg), (pinned, index));
        }
    }

    /// Adds `rows` at the sequences after `before`.
    fn write(&mut self, schema: &Schema, rows: &RecordBatch, ops: &Bytes, before: Sequence) {
        for (number, key) in encode_keys(rows, &schema.key()).into_iter().enumerate() {
            let op = ops.get(number).map_or(Op::Put, |op| Op::from_byte(*op).expect("an applied op exists"));
            let row = (op == Op::Put).then(|| row_at(schema, rows, number));
            let sequence = Sequence(before.0 + 1 + number as u64);
            self.order.push((sequence, key.clone()));
            self.versions.entry(key).or_default().insert(sequence, row);
        }
    }
}

/// Converts `row` from one schema to the next.
fn carried(row: Row, from: &Schema, to: &Schema) -> Row {
    let cell = |column: &engine::types::Column| {
        let was = from.columns().iter().find(|was| was.id == column.id);
        let cell = match was.and_then(|was| Some((row.get(&column.id)?, was.column_type))) {
            Some((cell, was)) if was == column.column_type => cell.clone(),
            Some((cell, was)) => cell.widened(was, column.column_type),
            None => to.absent(column.id),
        };
        (column.id, cell)
    };
    Arc::new(to.columns().iter().map(cell).collect())
}

/// The key types of a table, in key order.
pub(crate) fn key_types(table: &TableDef) -> Vec<ColumnType> {
    table.schema.key().iter().map(|at| table.schema.columns()[*at].column_type).collect()
}

/// Whether a version is at or before `place` in scan order: by key, then newest first.
pub(crate) fn is_before(key: &Key, sequence: Sequence, place: &Position) -> bool {
    (key, Reverse(sequence)) <= (&place.key, Reverse(place.sequence))
}
