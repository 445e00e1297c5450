//! Resolves a scan against the schema: columns, conditions and key range.
//!
//! A condition on a *key* column holds for all versions of a row or for none, so it can prune before the merge. A
//! condition on a *field* must wait until after the merge: removing the newest version would expose an older one.
//! Tombstones have no fields, so conditions on fields never remove them.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, BooleanArray, RecordBatch, Scalar};
use arrow::buffer::BooleanBuffer;
use arrow::compute::filter_record_batch;
use arrow::compute::kernels::cmp;
use arrow::datatypes::{Schema as ArrowSchema, SchemaRef};
use arrow::error::ArrowError;

use super::range::Hidden;
use super::rows::{Rows, timestamps};
use super::rules::Rules;
use super::sst::FileMeta;
use crate::error::{Error, Invalid, Result};
use crate::types::{
    ColumnType, Condition, Key, MergeMode, Op, Position, Predicate, Schema, Sequence, Value, encode_key,
};

/// A read of one range bypasses the cache if it has more blocks than this.
pub(super) const FEW_BLOCKS: usize = 4;

/// The lists of several key columns are combined into at most this many ranges.
const COMBINED_RANGES: usize = 4_096;

/// What to read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scan {
    /// Names of the columns to return, in this order; may be none.
    pub columns: Vec<String>,
    /// Every returned row satisfies all of these. Tombstones are exempt from conditions on fields.
    pub predicates: Vec<Predicate>,
    /// The sequence to read at.
    pub upto: Sequence,
    /// Start after this position.
    pub after: Option<Position>,
    /// Return the tombstones of deleted rows too.
    pub include_deleted: bool,
    /// Only rows of these keys, which are ascending.
    pub only: Option<Arc<[Key]>>,
}

/// Which versions the merge lets through.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Versions {
    /// All versions, for a flush.
    All,
    /// The versions that reads may still need, for a compaction.
    Retained(Retention),
    /// The state of each row at the plan's `upto`.
    Visible { include_deleted: bool },
    /// One version of each row that was written in `(since, upto]`.
    Written { since: Sequence },
}

/// Which versions of a row a compaction keeps.
///
/// A version is dropped if its row has a newer one at or below the horizon, because no read can see it. A tombstone at
/// or below the horizon is dropped too, unless a file outside the compaction may hold an older version of its row.
/// Memtables do not matter, since their versions are newer than those in files.
///
/// With [`MergeMode::LastNonNull`], versions at or below the horizon are folded into one, unless an outside file may
/// hold a version between them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// The oldest sequence that can be read afterwards.
    pub horizon: Sequence,
    /// What is hidden from all reads at the horizon and later.
    pub hidden: Hidden,
    /// The files outside the compaction.
    pub left: Vec<Left>,
}

/// The bounds of a file outside the compaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Left {
    /// The least key.
    pub first_key: Key,
    /// The greatest key.
    pub last_key: Key,
    /// The oldest version.
    pub first_sequence: Sequence,
    /// The newest version.
    pub last_sequence: Sequence,
    /// The earliest and the latest time, if its keys have one.
    pub times: Option<(i64, i64)>,
}

impl Left {
    /// The bounds of `file`.
    pub fn of(file: &FileMeta) -> Left {
        Left {
            first_key: file.first_key.clone(),
            last_key: file.last_key.clone(),
            first_sequence: file.first_sequence,
            last_sequence: file.last_sequence,
            times: file.times().filter(|_| file.index.is_none()),
        }
    }
}

impl Retention {
    /// Whether an outside file may hold a version of `key` that is older than `sequence`.
    pub(crate) fn has_older(&self, key: &Key, sequence: Sequence) -> bool {
        self.has_between(key, Sequence(0), sequence)
    }

    /// Whether an outside file may hold a version of `key` strictly between the two sequences.
    pub(crate) fn has_between(&self, key: &Key, older: Sequence, newer: Sequence) -> bool {
        // Files of different times overlap in their key ranges, so compare the time too.
        let is_of_then = |left: &Left| match (left.times, key.time()) {
            (Some((first, last)), Some(time)) => first <= time && time <= last,
            _ => true,
        };
        self.left.iter().any(|left| {
            left.first_key <= *key
                && *key <= left.last_key
                && left.first_sequence < newer
                && left.last_sequence > older
                && is_of_then(left)
        })
    }
}

/// A resolved [`Scan`]. It has three nested sets of columns: those *read* from each input, those *gathered* by the
/// merge, and those *returned*.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) rules: Arc<Rules>,
    pub(crate) versions: Versions,
    pub(crate) upto: Sequence,
    /// The versions that the inputs drop.
    pub(crate) hidden: Hidden,
    pub(crate) range: KeyRange,
    /// For the first key of the range, only versions older than this one.
    pub(crate) behind: Option<Position>,
    /// Only versions that are newer than this one.
    pub(crate) since: Sequence,
    /// Only these keys, ascending.
    pub(crate) only: Option<Arc<[Key]>>,
    /// Only the keys in these ranges, which ascend and are disjoint. It excludes `only`.
    ranges: Option<Vec<Range<Key>>>,
    /// The ranges come from an IN list, so each may have any number of rows.
    is_listed: bool,
    /// The time range of the keys in `only`, if they have times.
    only_times: Option<(i64, i64)>,
    /// Ascending positions in the table: returned columns, columns with conditions, and usually the key columns.
    pub(crate) read: Vec<usize>,
    pub(crate) read_schema: SchemaRef,
    /// Position in `read` of the TIME INDEX, if it is read.
    time: Option<usize>,
    /// Positions in `read` of the columns that are needed after the merge.
    pub(crate) gathered: Vec<usize>,
    pub(crate) gathered_schema: SchemaRef,
    /// Positions in `gathered` of the columns to return.
    pub(crate) returned: Vec<usize>,
    /// Conditions on key columns; positions are those in `read`.
    pub(crate) key_filters: Vec<Filter>,
    /// Conditions on fields; positions are those in `gathered`.
    pub(crate) field_filters: Vec<Filter>,
    pub(crate) batch_rows: usize,
    /// Rows to decode at once from each file.
    pub(crate) source_rows: usize,
    /// Whether a short read or a lookup uses the block cache.
    pub(crate) is_cached: bool,
    /// If the plan reads one whole file: for each of its versions, whether to admit it.
    pub(super) kept: Option<BooleanBuffer>,
}

impl Plan {
    /// Resolves `scan` against `rules`. An unknown column is an error.
    pub(crate) fn new(scan: &Scan, rules: &Arc<Rules>, batch_rows: usize) -> Result<Plan> {
        Plan::of(scan, rules, batch_rows, &rules.schema.key())
    }

    /// A plan that reads no keys, for rows that need no merge.
    pub(crate) fn without_keys(scan: &Scan, rules: &Arc<Rules>, batch_rows: usize) -> Result<Plan> {
        Plan::of(scan, rules, batch_rows, &[])
    }

    fn of(scan: &Scan, rules: &Arc<Rules>, batch_rows: usize, key: &[usize]) -> Result<Plan> {
        let schema = &rules.schema;
        let position = |name: &str| {
            let found = schema.column(name).map(|(at, _)| at);
            found.ok_or_else(|| Error::invalid(Invalid::UnknownColumn, format!("there is no column {name:?}")))
        };
        let returned = scan.columns.iter().map(|name| position(name)).collect::<Result<Vec<_>>>()?;
        let mut conditions = Vec::with_capacity(scan.predicates.len());
        for predicate in &scan.predicates {
            conditions.push((position(&predicate.column)?, &predicate.condition));
        }

        let on_fields = || conditions.iter().filter(|(at, _)| !schema.is_key(*at));
        let gathered = sorted(returned.iter().copied().chain(on_fields().map(|(at, _)| *at)));
        let read = sorted(gathered.iter().chain(key).copied().chain(conditions.iter().map(|(at, _)| *at)));
        let filter = |columns: &[usize], at: usize, condition: &Condition| Filter {
            at: place(columns, at),
            column: at,
            column_type: schema.columns()[at].column_type,
            condition: match condition {
                Condition::In(values) => Condition::In(sorted(values.iter().cloned())),
                other => other.clone(),
            },
        };
        let on_keys = conditions.iter().filter(|(at, _)| schema.is_key(*at));
        let key_filters = on_keys.map(|(at, condition)| filter(&read, *at, condition)).collect();
        let field_filters = on_fields().map(|(at, condition)| filter(&gathered, *at, condition)).collect();

        let mut plan = Plan {
            rules: rules.clone(),
            versions: Versions::Visible { include_deleted: scan.include_deleted },
            upto: scan.upto,
            hidden: rules.ranges.upto(scan.upto),
            range: KeyRange::of(&conditions, schema).after(scan.after.as_ref()).over(scan.only.as_deref()),
            only: scan.only.clone(),
            ranges: None,
            is_listed: false,
            only_times: scan.only.as_ref().filter(|_| schema.time_index().is_some()).and_then(|only| {
                let times = || only.iter().filter_map(Key::time);
                times().min().zip(times().max())
            }),
            behind: scan
                .after
                .clone()
                .filter(|after| after.sequence > Sequence(0) && after.sequence < Sequence(u64::MAX)),
            since: Sequence(0),
            time: schema.time_index().and_then(|at| read.binary_search(&at).ok()),
            read_schema: project(schema, &read),
            gathered_schema: project(schema, &gathered),
            returned: returned.iter().map(|at| place(&gathered, *at)).collect(),
            gathered: gathered.iter().map(|at| place(&read, *at)).collect(),
            read,
            key_filters,
            field_filters,
            batch_rows: batch_rows.max(1),
            source_rows: batch_rows.max(1),
            is_cached: true,
            kept: None,
        };
        if scan.only.is_none()
            && let Some(ranges) = KeyRange::listed(&conditions, schema)
        {
            plan.restrict_to(ranges);
            plan.is_listed = true;
        }
        Ok(plan)
    }

    /// A plan for all columns. `within` limits the rows to an inclusive time range.
    pub(crate) fn whole_rows(
        versions: Versions,
        rules: &Arc<Rules>,
        within: Option<(i64, i64)>,
        batch_rows: usize,
    ) -> Plan {
        let name = |at: usize| rules.schema.columns()[at].name.clone();
        let columns = (0..rules.schema.columns().len()).map(name).collect();
        let bounds = |(from, to)| [Condition::GtEq(Value::Timestamp(from)), Condition::LtEq(Value::Timestamp(to))];
        let on_time = |condition| Some(Predicate { column: name(rules.schema.time_index()?), condition });
        let predicates = within.into_iter().flat_map(bounds).filter_map(on_time).collect();
        let scan = Scan { columns, predicates, upto: Sequence(u64::MAX), ..Scan::default() };
        let plan = Plan::new(&scan, rules, batch_rows).expect("a table has its own columns");
        let hidden = match &versions {
            Versions::Retained(retention) => retention.hidden,
            Versions::All | Versions::Visible { .. } | Versions::Written { .. } => Hidden::default(),
        };
        Plan { versions, hidden, ..plan }
    }

    /// Filters an input's versions before the merge: by key conditions, position, `since` and range tombstones.
    /// `may_hide` is false if no range tombstone affects the input.
    pub(crate) fn admitted(&self, rows: Rows, may_hide: bool) -> Result<Rows, ArrowError> {
        let mut all = mask(&self.key_filters, &rows.batch)?;
        let mut and = |one: BooleanBuffer| all = Some(all.take().map_or(one.clone(), |all| &all & &one));
        if may_hide {
            let times = self.time.map(|at| timestamps(rows.batch.column(at)));
            let hidden =
                |(row, sequence): (usize, &Sequence)| self.hidden.hides(*sequence, times.map(|times| times[row]));
            and(rows.sequences.iter().enumerate().map(|row| !hidden(row)).collect());
            if let Some(moved) = self.hidden.moved(&self.rules.schema) {
                assert_eq!(rows.keys.len(), rows.sequences.len(), "rows that a split may hide have no keys");
                and(rows.keys.iter().zip(&rows.sequences).map(|(key, sequence)| !moved.has(key, *sequence)).collect());
            }
        }
        if self.since > Sequence(0) {
            and(rows.sequences.iter().map(|sequence| *sequence > self.since).collect());
        }
        if let Some(behind) = &self.behind
            && rows.keys.first() == Some(&behind.key)
        {
            let is_behind = |(key, sequence): (&Key, &Sequence)| *key != behind.key || *sequence < behind.sequence;
            and(rows.keys.iter().zip(&rows.sequences).map(is_behind).collect());
        }
        match all {
            Some(mask) => rows.filter(&mask),
            None => Ok(rows),
        }
    }

    pub(crate) fn returned_schema(&self) -> SchemaRef {
        let fields = self.returned.iter().map(|at| self.gathered_schema.fields()[*at].clone());
        Arc::new(ArrowSchema::new(fields.collect::<Vec<_>>()))
    }

    /// Narrows the range to keys below `key`.
    pub(crate) fn end_before(&mut self, key: &Key) {
        let range = std::mem::take(&mut self.range);
        self.range = range.and(KeyRange { from: Key::default(), below: Some(key.clone()) });
    }

    /// Narrows the plan to `ranges`, which ascend and are disjoint.
    pub(super) fn restrict_to(&mut self, ranges: Vec<Range<Key>>) {
        let from = ranges.first().map(|first| first.start.clone()).unwrap_or_default();
        let below = Some(ranges.last().map(|last| last.end.clone()).unwrap_or_default());
        self.range = std::mem::take(&mut self.range).and(KeyRange { from, below });
        self.ranges = (ranges.len() > 1).then_some(ranges);
        self.is_listed = false;
    }

    /// If the plan has several ranges: those that end after `key`.
    pub(super) fn ranges_from(&self, key: &Key) -> Option<&[Range<Key>]> {
        self.ranges.as_deref().map(|ranges| &ranges[ranges.partition_point(|range| range.end <= *key)..])
    }

    /// Whether it picks scattered keys or ranges.
    pub(super) fn is_lookup(&self) -> bool {
        self.only.is_some() || self.ranges.is_some()
    }

    /// Whether a read of so many `blocks` of one file goes through the cache. A long one would only evict other blocks.
    pub(super) fn caches(&self, blocks: usize) -> bool {
        let most = match &self.ranges {
            Some(ranges) if self.is_listed => ranges.len() * FEW_BLOCKS,
            _ if self.is_lookup() => usize::MAX,
            _ => FEW_BLOCKS,
        };
        self.is_cached && blocks <= most
    }

    /// The least bound from `key` on that may be among the plan's keys. It is `key` only if that is among them.
    pub(super) fn seek<'a>(&'a self, key: &'a [u8]) -> Option<&'a [u8]> {
        let key = key.max(&self.range.from.0[..]);
        let bound = match (&self.only, &self.ranges) {
            (Some(only), _) => &only.get(only.partition_point(|one| one.0[..] < *key))?.0[..],
            (None, Some(ranges)) => {
                let range = ranges.get(ranges.partition_point(|range| range.end.0[..] <= *key))?;
                key.max(&range.start.0[..])
            }
            (None, None) => key,
        };
        self.range.below.as_ref().is_none_or(|below| *bound < below.0[..]).then_some(bound)
    }

    /// Whether an input with this time range can have a matching row. True if the range is unknown.
    pub(crate) fn can_be_in(&self, times: Option<(i64, i64)>) -> bool {
        let Some((first, last)) = times else { return true };
        // Files of different times overlap in their key ranges, so compare the time too.
        if self.only_times.is_some_and(|(earliest, latest)| latest < first || last < earliest) {
            return false;
        }
        let (first, last) = (Value::Timestamp(first), Value::Timestamp(last));
        self.key_filters.iter().all(|filter| {
            self.rules.schema.time_index() != Some(filter.column)
                || filter.condition.can_hold(Some(&first), Some(&last), false)
        })
    }

    /// Whether the plan includes every key in `first..=last`.
    pub(crate) fn covers(&self, first: &Key, last: &Key) -> bool {
        let spans_both = |range: &Range<Key>| range.start <= *first && *last < range.end;
        self.only.is_none()
            && self.ranges_from(first).is_none_or(|ranges| ranges.first().is_some_and(spans_both))
            && self.range.from <= *first
            && self.range.below.as_ref().is_none_or(|below| last < below)
            && self.behind.as_ref().is_none_or(|behind| behind.key < *first)
    }

    /// Filters and projects rows that need no merge.
    pub(crate) fn shown(&self, read: &RecordBatch) -> Result<RecordBatch, ArrowError> {
        match self.with_mask(read)? {
            (returned, Some(mask)) => filter_record_batch(&returned, &mask.into()),
            (returned, None) => Ok(returned),
        }
    }

    /// Projects `read`, and returns the mask of its matching rows. `None` means that all match.
    pub(crate) fn with_mask(&self, read: &RecordBatch) -> Result<(RecordBatch, Option<BooleanBuffer>), ArrowError> {
        let gathered = read.project(&self.gathered)?;
        let on_keys = mask(&self.key_filters, read)?;
        let on_fields = mask(&self.field_filters, &gathered)?;
        let all = match (on_keys, on_fields) {
            (Some(a), Some(b)) => Some(&a & &b),
            (a, b) => a.or(b),
        };
        Ok((gathered.project(&self.returned)?, all))
    }

    /// Whether the merge would return `rows` unchanged, given that no other input overlaps them.
    pub(crate) fn passes(&self, rows: &Rows) -> bool {
        if self.versions == Versions::All {
            return rows.bytes() <= super::merge::BATCH_BYTES;
        }
        matches!(self.versions, Versions::Visible { .. })
            && !self.folds()
            && rows.ops.iter().all(|op| *op == Op::Put)
            && rows.sequences.iter().all(|sequence| *sequence <= self.upto)
            && rows.keys.windows(2).all(|pair| pair[0] != pair[1])
    }

    /// Whether only the newest version of each key matters. If that one is hidden, so are the older ones.
    pub(crate) fn wants_newest(&self) -> bool {
        matches!(self.versions, Versions::Visible { .. }) && self.rules.mode() == MergeMode::LastRow
    }

    /// Whether versions are folded column by column.
    pub(crate) fn folds(&self) -> bool {
        let folded = matches!(self.versions, Versions::Visible { .. } | Versions::Retained(_));
        folded && self.rules.mode() == MergeMode::LastNonNull
    }

    /// The mask of the merged rows that satisfy the conditions on fields. `None` means that all do.
    pub(crate) fn field_mask(&self, batch: &RecordBatch, ops: &[Op]) -> Result<Option<BooleanBuffer>, ArrowError> {
        let Some(mask) = mask(&self.field_filters, batch)? else { return Ok(None) };
        if !ops.contains(&Op::Delete) {
            return Ok(Some(mask));
        }
        let tombstones: BooleanBuffer = ops.iter().map(|op| *op == Op::Delete).collect();
        Ok(Some(&mask | &tombstones))
    }
}

/// A condition on one column.
#[derive(Debug)]
pub(crate) struct Filter {
    /// Position in the batches that it is used on.
    at: usize,
    /// Position in the table.
    pub(crate) column: usize,
    column_type: ColumnType,
    /// The values of a list ascend.
    pub(crate) condition: Condition,
}

/// An IN list up to this length takes one vectorized comparison for each value.
const FEW: usize = 32;

impl Filter {
    fn mask(&self, batch: &RecordBatch) -> Result<BooleanBuffer, ArrowError> {
        let column = batch.column(self.at);
        let against = |value: &Value| constant(value, self.column_type).map(Scalar::new);
        let compared = match &self.condition {
            Condition::IsNull => {
                return Ok(column.nulls().map_or(BooleanBuffer::new_unset(column.len()), |valid| !valid.inner()));
            }
            Condition::IsNotNull => {
                return Ok(column.nulls().map_or(BooleanBuffer::new_set(column.len()), |valid| valid.inner().clone()));
            }
            Condition::Eq(value) => against(value).map(|value| cmp::eq(column, &value)),
            Condition::NotEq(value) => against(value).map(|value| cmp::neq(column, &value)),
            Condition::Lt(value) => against(value).map(|value| cmp::lt(column, &value)),
            Condition::LtEq(value) => against(value).map(|value| cmp::lt_eq(column, &value)),
            Condition::Gt(value) => against(value).map(|value| cmp::gt(column, &value)),
            Condition::GtEq(value) => against(value).map(|value| cmp::gt_eq(column, &value)),
            // For a long list or few rows, a search is faster. Floats are left out, because their equality differs.
            Condition::In(values)
                if values.len() > FEW.min(column.len())
                    && !matches!(self.column_type, ColumnType::Float32 | ColumnType::Float64) =>
            {
                let is_listed = |row: usize| values.binary_search(&Value::of_cell(column, row)).is_ok();
                return Ok((0..column.len()).map(is_listed).collect());
            }
            Condition::In(values) => {
                let mut any = BooleanBuffer::new_unset(column.len());
                // A value that the column cannot hold equals none of its cells.
                for value in values.iter().filter_map(against) {
                    any = &any | &holding(cmp::eq(column, &value)?);
                }
                return Ok(any);
            }
        };

        match compared {
            Some(compared) => Ok(holding(compared?)),
            // The constant does not fit the column's type. Fall back to the total order of values.
            None => Ok((0..column.len()).map(|row| self.condition.holds(&Value::of_cell(column, row))).collect()),
        }
    }
}

fn mask(filters: &[Filter], batch: &RecordBatch) -> Result<Option<BooleanBuffer>, ArrowError> {
    let mut all: Option<BooleanBuffer> = None;
    for filter in filters {
        let one = filter.mask(batch)?;
        all = Some(all.map_or(one.clone(), |all| &all & &one));
    }
    Ok(all)
}

/// A comparison with NULL does not hold.
fn holding(compared: BooleanArray) -> BooleanBuffer {
    let (values, valid) = compared.into_parts();
    valid.map_or(values.clone(), |valid| &values & valid.inner())
}

/// `value` as a column of one cell; none if no cell of `column_type` equals it.
fn constant(value: &Value, column_type: ColumnType) -> Option<ArrayRef> {
    value.fits(column_type).then(|| Value::to_array(std::slice::from_ref(value), column_type))
}

/// The keys from `from` (inclusive) to `below` (exclusive, or unbounded).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct KeyRange {
    pub(crate) from: Key,
    pub(crate) below: Option<Key>,
}

impl KeyRange {
    /// The narrowest range that the conditions imply: equality on leading key columns, then an order on the next one.
    fn of(conditions: &[(usize, &Condition)], schema: &Schema) -> KeyRange {
        let mut prefix = Key::default();
        let mut range = KeyRange::default();
        for column in key_columns(conditions, schema) {
            range = range.and(column.range(&prefix));

            // Only an equality lets the next key column narrow the range further.
            let Some(value) = column.equal() else { break };
            prefix = column.key(&prefix, value);
        }
        range
    }

    /// One range for each combination of the values that the conditions list for the leading key columns. The ranges
    /// ascend and are disjoint. None: no such column has a list.
    fn listed(conditions: &[(usize, &Condition)], schema: &Schema) -> Option<Vec<Range<Key>>> {
        if !conditions.iter().any(|(_, condition)| matches!(condition, Condition::In(_))) {
            return None;
        }

        let mut prefixes = vec![Key::default()];
        let (mut has_list, mut next) = (false, None);
        for column in key_columns(conditions, schema) {
            let values = column.equal().map(|value| vec![value]).or_else(|| column.list());
            let fits = |values: &Vec<&Value>| {
                !has_list || prefixes.len() * values.len() <= prefixes.len().max(COMBINED_RANGES)
            };
            let Some(values) = values.filter(fits) else {
                next = Some(column);
                break;
            };
            has_list |= column.equal().is_none();
            let extended = |prefix| values.iter().map(|value| column.key(prefix, value)).collect::<Vec<_>>();
            prefixes = sorted(prefixes.iter().flat_map(extended));
        }
        if !has_list {
            return None;
        }

        let ranges = prefixes.into_iter().filter_map(|prefix| {
            let bounds = next.as_ref().map_or_else(KeyRange::default, |column| column.range(&prefix));
            let KeyRange { from, below } = bounds.and(KeyRange::starting_with(prefix));
            let below = below.expect("the first byte of a key is 0 or 1, so it has a successor");
            (from < below).then_some(from..below)
        });
        Some(ranges.collect())
    }

    fn starting_with(prefix: Key) -> KeyRange {
        KeyRange { below: successor(&prefix), from: prefix }
    }

    /// Narrows the range to the rows after `position`.
    fn after(self, position: Option<&Position>) -> KeyRange {
        match position {
            Some(Position { key, sequence: Sequence(0) }) => self.and(KeyRange { from: key.next(), below: None }),
            Some(Position { key, .. }) => self.and(KeyRange { from: key.clone(), below: None }),
            None => self,
        }
    }

    /// Narrows the range to the span of the ascending `keys`.
    fn over(self, keys: Option<&[Key]>) -> KeyRange {
        match keys {
            None => self,
            Some([]) => self.and(KeyRange { from: Key::default(), below: Some(Key::default()) }),
            Some([first, .., last] | [first @ last]) => {
                self.and(KeyRange { from: first.clone(), below: Some(last.next()) })
            }
        }
    }

    fn and(self, other: KeyRange) -> KeyRange {
        let below = match (self.below, other.below) {
            (Some(a), Some(b)) => Some(a.min(b)),
            (a, b) => a.or(b),
        };
        KeyRange { from: self.from.max(other.from), below }
    }

    /// Whether the range overlaps `first..=last`.
    pub(crate) fn meets(&self, first: &Key, last: &Key) -> bool {
        *last >= self.from && self.below.as_ref().is_none_or(|below| first < below)
    }

    /// Where the keys of the range begin and end among `keys`, which are ascending.
    pub(crate) fn within(&self, keys: &[Key]) -> (usize, usize) {
        let from = keys.partition_point(|key| *key < self.from);
        let to = self.below.as_ref().map_or(keys.len(), |below| keys.partition_point(|key| key < below));
        (from, to.max(from))
    }
}

/// A key column, and the conditions on it.
struct KeyColumn<'a> {
    column_type: ColumnType,
    is_nullable: bool,
    conditions: Vec<&'a Condition>,
}

fn key_columns<'a>(conditions: &[(usize, &'a Condition)], schema: &Schema) -> impl Iterator<Item = KeyColumn<'a>> {
    schema.key().into_iter().map(move |column| KeyColumn {
        column_type: schema.columns()[column].column_type,
        is_nullable: schema.columns()[column].nullable,
        conditions: conditions.iter().filter(|(at, _)| *at == column).map(|(_, condition)| *condition).collect(),
    })
}

impl<'a> KeyColumn<'a> {
    /// Appends `value` to `prefix`, which has the earlier key columns.
    fn key(&self, prefix: &Key, value: &Value) -> Key {
        let encoded = encode_key(std::slice::from_ref(value), &[self.column_type]);
        Key([&prefix.0[..], &encoded.0[..]].concat().into())
    }

    /// The one value that the column can have.
    fn equal(&self) -> Option<&'a Value> {
        self.conditions.iter().find_map(|condition| match condition {
            Condition::Eq(value) if value.fits(self.column_type) => Some(value),
            Condition::IsNull => Some(&Value::Null),
            _ => None,
        })
    }

    /// The shortest list of the values that the column can have.
    fn list(&self) -> Option<Vec<&'a Value>> {
        let lists = self.conditions.iter().filter_map(|condition| match condition {
            Condition::In(values) => Some(Vec::from_iter(values.iter().filter(|value| value.fits(self.column_type)))),
            _ => None,
        });
        lists.min_by_key(Vec::len)
    }

    /// The range that the comparisons imply for the keys that start with `prefix`.
    fn range(&self, prefix: &Key) -> KeyRange {
        let key = |value: &Value| self.key(prefix, value);
        let fits = |value: &Value| value.fits(self.column_type);
        let from = |from: Option<Key>| KeyRange { from: from.unwrap_or_default(), below: None };
        let below = |below: Option<Key>| KeyRange { from: Key::default(), below };
        let ranges = self.conditions.iter().map(|condition| match condition {
            Condition::Eq(value) if fits(value) => KeyRange::starting_with(key(value)),
            Condition::IsNull => KeyRange::starting_with(key(&Value::Null)),
            Condition::IsNotNull if self.is_nullable => from(successor(&key(&Value::Null))),
            Condition::Lt(value) if fits(value) => below(Some(key(value))),
            Condition::LtEq(value) if fits(value) => below(successor(&key(value))),
            Condition::Gt(value) if fits(value) => from(successor(&key(value))),
            Condition::GtEq(value) if fits(value) => from(Some(key(value))),
            Condition::In(values) if values.iter().all(fits) => KeyRange {
                from: values.iter().min().map(key).unwrap_or_default(),
                below: values.iter().max().and_then(|last| successor(&key(last))),
            },
            _ => KeyRange::default(),
        });
        ranges.fold(KeyRange::default(), KeyRange::and)
    }
}

/// The least key that is greater than every key that begins with `prefix`.
fn successor(prefix: &Key) -> Option<Key> {
    let last = prefix.0.iter().rposition(|byte| *byte < 0xFF)?;
    let mut bytes = prefix.0[..=last].to_vec();
    bytes[last] += 1;
    Some(Key(bytes.into()))
}

fn sorted<T: Ord>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut items: Vec<T> = items.collect();
    items.sort_unstable();
    items.dedup();
    items
}

/// The position of `column` in the ascending `columns`.
fn place(columns: &[usize], column: usize) -> usize {
    columns.binary_search(&column).expect("every column in use is read")
}

pub(crate) fn project(schema: &Schema, columns: &[usize]) -> SchemaRef {
    let all = schema.to_arrow();
    Arc::new(ArrowSchema::new(columns.iter().map(|at| all.fields()[*at].clone()).collect::<Vec<_>>()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Column, ColumnId, TimeUnit};

    const TIME: ColumnType = ColumnType::Timestamp(TimeUnit::Second);

    fn schema() -> Schema {
        let column = |id, name: &str, column_type| Column {
            id: ColumnId(id),
            name: name.to_string(),
            column_type,
            nullable: true,
            default: None,
            is_plain: false,
        };
        let columns = vec![column(1, "ts", TIME), column(2, "host", ColumnType::String)];
        Schema::new(1, columns, &["host".to_string()], Some("ts")).unwrap()
    }

    fn text(text: &str) -> Value {
        Value::String(text.to_string())
    }

    #[test]
    fn conditions_on_leading_key_columns_narrow_the_range_of_keys() {
        use Condition::*;
        let time = |time| Value::Timestamp(time);
        let all: Vec<(&str, i64)> = ["", "a", "a\0", "b"].iter().flat_map(|h| (0..3).map(|t| (*h, t))).collect();
        let key = |(host, ts): &(&str, i64)| encode_key(&[text(host), time(*ts)], &[ColumnType::String, TIME]);
        let keys: Vec<Key> = all.iter().map(key).collect();
        let (ts, host) = (0, 1);
        for (conditions, after, from, to) in [
            (vec![], None, 0, 12),
            (vec![(host, Eq(text("a")))], None, 3, 6),
            (vec![(host, Eq(text("a"))), (ts, GtEq(time(1)))], None, 4, 6),
            (vec![(ts, Lt(time(1))), (host, Eq(text("a")))], None, 3, 4),
            (vec![(host, Eq(text("a"))), (ts, Eq(time(1)))], None, 4, 5),
            (vec![(host, Eq(text("a"))), (ts, In(vec![time(2), time(1)]))], None, 4, 6),
            // Without an equality on the previous column, a condition does not narrow the range.
            (vec![(ts, Eq(time(1)))], None, 0, 12),
            (vec![(host, Gt(text(""))), (ts, Eq(time(1)))], None, 3, 12),
            (vec![(host, In(vec![text("b"), text("a")]))], None, 3, 12),
            (vec![(host, Gt(text("a")))], None, 6, 12),
            (vec![(host, GtEq(text("a")))], None, 3, 12),
            (vec![(host, Lt(text("a\0")))], None, 0, 6),
            (vec![(host, LtEq(text("a\0")))], None, 0, 9),
            (vec![(host, GtEq(text("a"))), (host, LtEq(text("a")))], None, 3, 6),
            (vec![(host, Eq(text("a"))), (host, Eq(text("b")))], None, 9, 9),
            (vec![(host, NotEq(text("a")))], None, 0, 12),
            // A constant of another type is compared as a value, not as a key.
            (vec![(host, Lt(time(1)))], None, 0, 12),
            (vec![(host, LtEq(text("a")))], Some(4), 5, 6),
            (vec![(host, Eq(text("b")))], Some(4), 9, 12),
            (vec![], Some(11), 12, 12),
        ] {
            let borrowed: Vec<_> = conditions.iter().map(|(at, condition)| (*at, condition)).collect();
            let position = after.map(|at: usize| Position { key: keys[at].clone(), sequence: Sequence(0) });
            let range = KeyRange::of(&borrowed, &schema()).after(position.as_ref());
            assert_eq!(range.within(&keys), (from, to), "{conditions:?} after {after:?}");
            let met: Vec<usize> = (0..keys.len()).filter(|at| range.meets(&keys[*at], &keys[*at])).collect();
            assert_eq!(met, (from..to).collect::<Vec<_>>(), "{conditions:?} after {after:?}");
        }
    }

    #[test]
    fn lists_on_leading_key_columns_give_a_range_for_each_combination() {
        use Condition::*;
        let time = |time| Value::Timestamp(time);
        let all = ["", "a", "a\0", "b"].into_iter().flat_map(|host| (0..3).map(move |ts| [text(host), time(ts)]));
        let keys: Vec<Key> = all.map(|cells| encode_key(&cells, &[ColumnType::String, TIME])).collect();
        let (ts, host) = (0, 1);
        let hosts = || (host, In(vec![text("b"), text("a"), time(1), text("b")]));
        for (conditions, expected) in [
            (vec![hosts()], Some(vec![3, 4, 5, 9, 10, 11])),
            (vec![hosts(), (ts, Gt(time(0)))], Some(vec![4, 5, 10, 11])),
            (vec![hosts(), (ts, In(vec![time(2), time(0)]))], Some(vec![3, 5, 9, 11])),
            (vec![hosts(), (host, In(vec![text("a")]))], Some(vec![3, 4, 5])),
            (vec![(host, Eq(text("a"))), (ts, In(vec![time(2), time(0)]))], Some(vec![3, 5])),
            // Too many combinations only bound the later column.
            (vec![hosts(), (ts, In((1..3_000).map(|n| time(2 * n - 2)).collect()))], Some(vec![3, 4, 5, 9, 10, 11])),
            (vec![(host, In(vec![]))], Some(vec![])),
            (vec![(ts, In(vec![time(1)]))], None),
        ] {
            let borrowed: Vec<_> = conditions.iter().map(|(at, condition)| (*at, condition)).collect();
            let found = KeyRange::listed(&borrowed, &schema()).map(|ranges| {
                assert!(ranges.is_sorted_by(|a, b| a.end <= b.start), "{ranges:?}");
                Vec::from_iter((0..keys.len()).filter(|at| ranges.iter().any(|range| range.contains(&keys[*at]))))
            });
            assert_eq!(found, expected, "{conditions:?}");
        }
    }

    #[test]
    fn a_constant_fits_a_column_that_can_hold_exactly_it() {
        assert!(Value::Int(127).fits(ColumnType::Int8) && !Value::Int(128).fits(ColumnType::Int8));
        assert!(Value::Float(0.5).fits(ColumnType::Float32) && !Value::Float(0.1).fits(ColumnType::Float32));
        assert!(!Value::Null.fits(ColumnType::String) && !text("1").fits(ColumnType::Int64));
    }

    #[test]
    fn a_prefix_has_a_successor_unless_nothing_is_greater() {
        let key = |bytes: &'static [u8]| Key(bytes.into());
        assert_eq!(successor(&key(&[1, 2])), Some(key(&[1, 3])));
        assert_eq!(successor(&key(&[1, 0xFF, 0xFF])), Some(key(&[2])));
        assert_eq!(successor(&key(&[0xFF])), None);
        assert_eq!(successor(&key(&[])), None);
    }
}
