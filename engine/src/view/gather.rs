//! Sums up changes by group at the feeder, over any number of pages. Each call has one column of totals, indexed by
//! group.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BinaryBuilder, RecordBatch, RecordBatchOptions, UInt32Array};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Decimal128Type, Float64Type, Int64Type, SchemaRef, UInt64Type, i256};
use datafusion::common::float_semantics::normalize_floats;
use datafusion::logical_expr::EmitTo;
use datafusion::physical_plan::aggregates::group_values::{GroupValues, new_group_values};
use datafusion::physical_plan::aggregates::order::GroupClustering;

use super::exact::ExactSums;
use super::expression::cells;
use super::group::{Calls, Change, Partial, Total};
use super::order::key_order;
use super::packed::{Packed, Packer};
use crate::sql::{Call, Function};
use crate::types::{ColumnType, FlatKeys};

/// Memory of a row in a view's memtable, without its cells.
const ROW_BYTES: usize = 180;

/// An estimate of the size of a delta.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Size {
    /// Number of groups, and of values of DISTINCT, MIN and MAX.
    pub entries: usize,
    /// Length of its encoding.
    pub encoded_bytes: usize,
    /// Memory that it takes at the feeder and, once it is applied, at the view.
    pub memory_bytes: usize,
}

/// The changes that were added so far, by group.
pub(super) struct Gathered {
    /// The columns of the delta.
    delta: SchemaRef,
    /// Numbers the groups. None: there is no GROUP BY.
    groups: Option<Box<dyn GroupValues>>,
    /// Bytes of the groups' cells, about.
    group_bytes: usize,
    /// For each group, the change of its number of rows.
    rows: Vec<i64>,
    calls: Vec<(Call, Totals)>,
    lists: Vec<List>,
}

/// The changes of one call. Each vector has one element for each group. The `i64` counts the values that are not NULL.
enum Totals {
    /// `COUNT(*)`, which is the number of rows.
    Rows,
    Counts(Vec<i64>),
    /// Fewer than 2^63 numbers of 64 bits fit in 128 bits.
    Integers(Vec<(i128, i64)>),
    Decimals(Vec<(i256, i64)>),
    Floats(ExactSums, Vec<i64>),
    /// The position of its [`List`].
    List(usize),
}

/// The values of one input, unsorted until the end. Calls with the same input share a list.
struct List {
    input: usize,
    /// Whether -0.0 counts as 0.0, as it does for DISTINCT.
    has_one_zero: bool,
    entries: Vec<Entry>,
    /// The encoded values, and where each one ends.
    bytes: Vec<u8>,
    ends: Vec<usize>,
    signs: Vec<i8>,
    retracted: usize,
}

#[derive(Clone, Copy)]
struct Entry {
    /// The first bytes of the value. Most comparisons end here.
    start: u64,
    group: u32,
    /// Position in [`List::ends`].
    at: u32,
}

/// The rows of a page: for each one its group and its sign.
#[derive(Clone, Copy)]
struct Page<'a> {
    groups: &'a [usize],
    signs: &'a [i8],
}

impl Gathered {
    pub(super) fn new(calls: &Calls, delta: &SchemaRef) -> Gathered {
        let by: Vec<usize> = (0..delta.fields().len() - 1).collect();
        let groups = (!by.is_empty()).then(|| {
            let schema = Arc::new(delta.project(&by).expect("columns of the delta"));
            new_group_values(schema, &GroupClustering::None).expect("every column type can be grouped by")
        });
        let mut lists = Vec::new();
        let calls = calls.iter().map(|(call, _)| (call.clone(), Totals::new(call, &mut lists))).collect();
        Gathered { delta: delta.clone(), groups, group_bytes: 0, rows: Vec::new(), calls, lists }
    }

    /// Adds rows. `outputs` are those of the leg, and each row counts as its sign.
    pub(super) fn add(&mut self, outputs: &[ArrayRef], signs: &[i8]) {
        if signs.is_empty() {
            return;
        }
        let mut numbers = vec![0; signs.len()];
        let mut count = 1;
        if let Some(groups) = &mut self.groups {
            // -0.0 and 0.0 are one group, as in a query, but have two keys.
            let by: Vec<ArrayRef> = outputs[..self.delta.fields().len() - 1].iter().map(normalize_floats).collect();
            groups.intern(&by, &mut numbers).expect("columns of the groups' types");
            count = groups.len();
            let bytes: usize = by.iter().map(|column| column.to_data().get_slice_memory_size().unwrap_or(0)).sum();
            self.group_bytes += bytes.div_ceil(signs.len()) * (count - self.rows.len());
        }
        let page = Page { groups: &numbers, signs };
        self.rows.resize(count, 0);
        numbers.iter().zip(signs).for_each(|(group, sign)| self.rows[*group] += i64::from(*sign));
        for (call, totals) in &mut self.calls {
            if let Some(input) = call.input {
                totals.add(&outputs[input], page, count);
            }
        }
        self.lists.iter_mut().for_each(|list| list.add(outputs, page));
    }

    pub(super) fn size(&self) -> Size {
        let groups = self.rows.len();
        let row = ROW_BYTES + 2 * self.group_bytes.checked_div(groups).unwrap_or(0);
        // A group has a row that SELECT shows and a row for its state.
        let mut size =
            Size { entries: groups, encoded_bytes: self.group_bytes + 6 * groups, memory_bytes: 2 * row * groups };
        for (call, totals) in &self.calls {
            let (entries, encoded, rows) = match totals {
                Totals::Rows | Totals::Counts(_) => (0, 2 * groups, 0),
                Totals::Integers(_) | Totals::Decimals(_) => (0, 8 * groups, 0),
                Totals::Floats(..) => (0, 28 * groups, 0),
                Totals::List(at) => {
                    let List { entries, bytes, retracted, .. } = &self.lists[*at];
                    // A retraction from MIN or MAX also unpacks other values.
                    let rows = if call.chooses() { groups + 3 * retracted } else { entries.len() };
                    (entries.len(), bytes.len() + 2 * entries.len(), rows)
                }
            };
            size.entries += entries;
            size.encoded_bytes += encoded;
            size.memory_bytes += 6 * encoded + rows * row;
        }
        size
    }

    /// One row for each group that changes, in key order.
    pub(super) fn finish(mut self) -> RecordBatch {
        if self.rows.is_empty() {
            return RecordBatch::new_empty(self.delta);
        }
        let by = self.groups.take().map(|mut groups| groups.emit(EmitTo::All).expect("the cells that were added"));
        let by = by.unwrap_or_default();
        let order = in_key_order(&by);
        let starts: Vec<Vec<usize>> = self.lists.iter_mut().map(|list| list.sort(self.rows.len())).collect();
        let mut values = vec![Vec::new(); self.lists.len()];
        let mut partial = Partial { rows: 0, calls: Vec::with_capacity(self.calls.len()) };
        let (mut changed, mut partials, mut bytes) = (Vec::new(), BinaryBuilder::new(), Vec::new());
        for number in order {
            let group = number as usize;
            for ((list, starts), values) in self.lists.iter().zip(&starts).zip(&mut values) {
                list.count(&list.entries[starts[group]..starts[group + 1]], values);
            }
            partial.rows = self.rows[group];
            partial.calls.clear();
            partial.calls.extend(self.calls.iter().map(|(call, totals)| match totals {
                Totals::Rows => Change::Count(self.rows[group]),
                Totals::Counts(counts) => Change::Count(counts[group]),
                Totals::Integers(sums) => Change::Sum(Total::Whole(i256::from_i128(sums[group].0)), sums[group].1),
                Totals::Decimals(sums) => Change::Sum(Total::Whole(sums[group].0), sums[group].1),
                Totals::Floats(sums, counts) => Change::Sum(Total::Float(sums.get(group)), counts[group]),
                Totals::List(at) => Change::Packed(packed(&values[*at], call.function)),
            }));
            if !partial.is_zero() {
                bytes.clear();
                postcard::to_extend(&partial, &mut bytes).expect("plain data has bytes");
                partials.append_value(&bytes);
                changed.push(number);
            }
        }
        let changed = UInt32Array::from(changed);
        let columns = by.iter().map(|column| cells(column, &changed)).chain([Arc::new(partials.finish()) as ArrayRef]);
        let options = RecordBatchOptions::new().with_row_count(Some(changed.len()));
        RecordBatch::try_new_with_options(self.delta, columns.collect(), &options).expect("the columns of the groups")
    }
}

impl Totals {
    fn new(call: &Call, lists: &mut Vec<List>) -> Totals {
        let Some(input) = call.input else { return Totals::Rows };
        match (call.function, call.input_type) {
            _ if call.keeps_values() => {
                let has_one_zero = call.function.is_distinct();
                let known = lists.iter().position(|list| (list.input, list.has_one_zero) == (input, has_one_zero));
                Totals::List(known.unwrap_or_else(|| {
                    let (entries, bytes, ends, signs) = Default::default();
                    lists.push(List { input, has_one_zero, entries, bytes, ends, signs, retracted: 0 });
                    lists.len() - 1
                }))
            }
            (Function::Count, _) => Totals::Counts(Vec::new()),
            (_, ColumnType::Float32 | ColumnType::Float64) => Totals::Floats(ExactSums::default(), Vec::new()),
            (_, ColumnType::Decimal { .. }) => Totals::Decimals(Vec::new()),
            // A BOOLEAN counts as 0 or 1.
            _ => Totals::Integers(Vec::new()),
        }
    }

    /// Adds the cells of `input`. There are `groups` groups now.
    fn add(&mut self, input: &ArrayRef, page: Page<'_>, groups: usize) {
        match self {
            Totals::Rows | Totals::List(_) => {}
            Totals::Counts(counts) => {
                counts.resize(groups, 0);
                page.each_value(input, |_, group, sign| counts[group] += i64::from(sign));
            }
            Totals::Integers(sums) => {
                sums.resize(groups, (0, 0));
                let mut add = |number: i128, group: usize, sign: i8| {
                    let (sum, count) = &mut sums[group];
                    *sum += if sign < 0 { -number } else { number };
                    *count += i64::from(sign);
                };
                if let Some(numbers) = input.as_primitive_opt::<UInt64Type>() {
                    return page.each_value(input, |row, group, sign| add(numbers.value(row).into(), group, sign));
                }
                let numbers = cast(input, &DataType::Int64).expect("an integer is a BIGINT");
                let numbers = numbers.as_primitive::<Int64Type>();
                page.each_value(input, |row, group, sign| add(numbers.value(row).into(), group, sign));
            }
            Totals::Decimals(sums) => {
                sums.resize(groups, (i256::ZERO, 0));
                let numbers = input.as_primitive::<Decimal128Type>();
                page.each_value(input, |row, group, sign| {
                    let (sum, count) = &mut sums[group];
                    *sum = sum.wrapping_add(i256::from_i128(numbers.value(row) * i128::from(sign)));
                    *count += i64::from(sign);
                });
            }
            Totals::Floats(sums, counts) => {
                let numbers = cast(input, &DataType::Float64).expect("a float is a DOUBLE");
                let numbers = numbers.as_primitive::<Float64Type>();
                counts.resize(groups, 0);
                sums.prepare(groups, numbers.iter().flatten());
                page.each_value(input, |row, group, sign| {
                    sums.count(group, numbers.value(row), sign < 0);
                    counts[group] += i64::from(sign);
                });
            }
        }
    }
}

impl Page<'_> {
    /// Calls `visit` with the position, the group and the sign of each row whose cell in `input` is not NULL.
    fn each_value(self, input: &ArrayRef, mut visit: impl FnMut(usize, usize, i8)) {
        let nulls = input.logical_nulls().filter(|nulls| nulls.null_count() > 0);
        for (row, (group, sign)) in self.groups.iter().zip(self.signs).enumerate() {
            if nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row)) {
                visit(row, *group, *sign);
            }
        }
    }
}

impl List {
    fn add(&mut self, outputs: &[ArrayRef], page: Page<'_>) {
        let input = &outputs[self.input];
        let input = if self.has_one_zero { normalize_floats(input) } else { input.clone() };
        let values = keys(std::slice::from_ref(&input));
        page.each_value(&input, |row, group, sign| {
            let value = values.get(row);
            // The first byte only says that the value is not NULL.
            let start = u64::from_be_bytes(start(&value[1..]));
            self.entries.push(Entry { start, group: group as u32, at: self.ends.len() as u32 });
            self.bytes.extend_from_slice(value);
            self.ends.push(self.bytes.len());
            self.signs.push(sign);
            self.retracted += usize::from(sign < 0);
        });
    }

    /// Sorts the entries by group and value. Returns where each of the `groups` groups starts, and where the last one
    /// ends.
    fn sort(&mut self, groups: usize) -> Vec<usize> {
        let mut starts = vec![0; groups + 1];
        self.entries.iter().for_each(|entry| starts[entry.group as usize + 1] += 1);
        (0..groups).for_each(|group| starts[group + 1] += starts[group]);
        let (mut sorted, mut next) = (self.entries.clone(), starts.clone());
        for entry in &self.entries {
            sorted[next[entry.group as usize]] = *entry;
            next[entry.group as usize] += 1;
        }
        for group in starts.windows(2) {
            let entries = &mut sorted[group[0]..group[1]];
            entries.sort_unstable_by_key(|entry| entry.start);
            for alike in entries.chunk_by_mut(|a, b| a.start == b.start) {
                alike.sort_unstable_by_key(|entry| self.value(entry));
            }
        }
        self.entries = sorted;
        starts
    }

    /// Replaces `values` with the values of sorted `entries` and the sums of their signs, where those are not zero.
    fn count<'a>(&'a self, entries: &[Entry], values: &mut Vec<(&'a [u8], i64)>) {
        values.clear();
        for same in entries.chunk_by(|a, b| a.start == b.start && self.value(a) == self.value(b)) {
            let count = same.iter().map(|entry| i64::from(self.signs[entry.at as usize])).sum();
            values.extend((count != 0).then(|| (self.value(&same[0]), count)));
        }
    }

    fn value(&self, entry: &Entry) -> &[u8] {
        let at = entry.at as usize;
        &self.bytes[at.checked_sub(1).map_or(0, |before| self.ends[before])..self.ends[at]]
    }
}

/// Ascending `values` as `function` stores them: the value that MAX prefers comes first.
fn packed(values: &[(&[u8], i64)], function: Function) -> Packed {
    let mut packer = Packer::default();
    if function != Function::Max {
        values.iter().for_each(|(value, count)| packer.push(value, *count));
        return packer.finish();
    }
    let mut inverted = Vec::new();
    for (value, count) in values.iter().rev() {
        // No key is a prefix of another, so this reverses the order.
        inverted.clear();
        inverted.extend(value.iter().map(|byte| !byte));
        packer.push(&inverted, *count);
    }
    packer.finish()
}

/// The positions of the rows of `columns`, in key order. Without columns there is one row.
fn in_key_order(columns: &[ArrayRef]) -> Vec<u32> {
    if columns.is_empty() {
        return vec![0];
    }
    let keys = keys(columns);
    key_order(columns[0].len(), |row| keys.get(row))
}

fn keys(columns: &[ArrayRef]) -> FlatKeys {
    FlatKeys::of_columns(columns.iter(), columns[0].len())
}

/// The first `N` bytes, padded with zeros.
pub(super) fn start<const N: usize>(bytes: &[u8]) -> [u8; N] {
    bytes.first_chunk().copied().unwrap_or_else(|| {
        let mut start = [0; N];
        start[..bytes.len()].copy_from_slice(bytes);
        start
    })
}
