//! Adds deltas to the groups of a view with aggregates, at the view.
//!
//! [`columns`](crate::catalog::columns) describes the rows of a group. Its state (part 1) has its counts and sums, and
//! the current results of MIN and MAX. Parts 2 and up have all values of a DISTINCT, MIN or MAX call. DISTINCT keeps a
//! count row for each value, and its result changes when such a row appears or disappears. [`rank`](super::rank)
//! describes MIN and MAX.
//!
//! A group's row is computed from its state, and that can fail: `100 / sum(x)` of a sum that is 0, or a sum beyond
//! BIGINT. The state may be one that the table never had, because a group's rows arrive in several batches and from
//! several regions. So such a group is only *broken*: it keeps its state, has no row, and counts as an error. The
//! region decides what an error means for the view.

mod deferred;

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BinaryArray, RecordBatch, RecordBatchOptions, UInt32Array};
use arrow::datatypes::{Field, Schema as ArrowSchema, SchemaRef};
use async_trait::async_trait;

use super::builder::{Builder, Shape, What};
use super::entry::encoded;
use super::expression::{Expression, cells, pick};
use super::group::{Calls, Change, Known, Partial, State};
use super::layout::Layout;
use super::leg::comparator;
use super::packed::Packed;
use super::rank::{Chunks, Counts, Ranking, is_chunked};
use super::{Effect, Failure, PARTIAL, Stop, mismatch};
use crate::catalog::TableDef;
use crate::error::Result;
use crate::sql::{AggregatePlan, ViewPlan};
use crate::types::{ColumnType, Key, Op, Value, encode_keys};

/// A delta is applied in slices of about this many groups and values. That bounds the memory for decoded states.
const SLICE_ENTRIES: usize = 16_384;

/// The rows of groups are made in parts of about so many bytes. A small delta may meet many groups with long values,
/// and no array has more than 2 GiB.
const PART_BYTES: usize = 32 << 20;

/// The rows of a view as they are stored. Only what [`Fold::fold`] asks for is read.
#[async_trait]
pub(crate) trait Groups: Sync {
    /// The cells in [`STATE`](crate::catalog::columns::STATE) of the rows with these row keys, which are ascending;
    /// none where there is no row.
    async fn states(&self, keys: &[Key]) -> Result<Vec<Option<Vec<u8>>>>;

    /// The first `most` rows of a part of a group in the order of their keys, fewer only if there are no more: the
    /// cells in [`VALUE`](crate::catalog::columns::VALUE) and [`STATE`](crate::catalog::columns::STATE). `group` are
    /// the cells of the columns of GROUP BY; with `behind` it begins at the first row whose value is greater.
    async fn values(
        &self,
        group: &[Value],
        part: u8,
        behind: Option<&[u8]>,
        most: usize,
    ) -> Result<Vec<(Vec<u8>, Vec<u8>)>>;
}

/// Rows to put and to delete: whole rows of the view. A fold gives each key once, in order. Of a row to delete only the
/// key says anything, and the rest is NULL.
#[derive(Clone, Debug)]
pub(crate) struct Writes {
    /// The rows.
    pub rows: RecordBatch,
    /// What is done with each.
    pub ops: Vec<Op>,
}

/// What becomes of a group that cannot be shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Broken {
    /// It is an error: the view can be read.
    Fails,
    /// It has no row, and counts.
    Hidden,
}

/// GROUP BY, aggregates and HAVING of a view.
#[derive(Debug)]
pub(crate) struct Fold {
    layout: Layout,
    calls: Arc<Calls>,
    /// For each call that keeps its values: its position, and the part that has them.
    lists: Vec<(usize, u8)>,
    /// Columns of GROUP BY, then results: what the expressions are over.
    input: SchemaRef,
    having: Option<Expression>,
    outputs: Vec<Expression>,
    shape: Shape,
}

/// A group that a delta changes.
struct Touched<'a> {
    /// The row of the delta that has its cells.
    row: u32,
    /// The encoded cells.
    key: &'a Key,
    partial: Partial,
    /// What is stored of it.
    old: Option<State>,
    /// One for each of [`Fold::lists`].
    lists: Vec<List>,
}

/// The values of one call that a delta changes in a group.
struct List {
    values: Packed,
    /// The sum of their counts.
    rows: i64,
    /// Whether they are written as chunks, without a lookup.
    is_chunked: bool,
    counts: Counts,
}

/// A row to write, in the order of the parts and values.
struct Row {
    /// The row of the delta that has the group's cells.
    group: u32,
    /// How long they are with the value, about.
    bytes: usize,
    part: u8,
    value: Vec<u8>,
    what: What<Vec<u8>>,
}

/// What the states of some groups show.
struct Shown {
    /// For each state the row of `columns`; none: HAVING does not let it, or it is broken.
    rows: Vec<Option<u32>>,
    /// The positions of the broken states, each with its reason.
    broken: Vec<(usize, Failure)>,
    /// The outputs.
    columns: Vec<ArrayRef>,
}

impl Fold {
    pub(super) fn new(
        table: &TableDef,
        plan: &ViewPlan,
        aggregate: &AggregatePlan,
        calls: Arc<Calls>,
        layout: Layout,
    ) -> Result<Fold> {
        let types = layout.types.iter().copied().chain(calls.iter().map(|(call, _)| call.output_type));
        let types: Vec<_> = types.map(ColumnType::to_arrow).collect();
        let fields = aggregate.input.fields();
        if !fields.iter().map(|field| field.data_type()).eq(&types) {
            let found = Vec::from_iter(types.iter().map(ToString::to_string)).join(", ");
            let planned = Vec::from_iter(fields.iter().map(|field| field.data_type().to_string())).join(", ");
            return Err(mismatch(table, format!("its groups and aggregates are ({found}), not ({planned})")));
        }
        let fields = fields.iter().map(|field| Field::new(field.name(), field.data_type().clone(), true));
        let input = Arc::new(ArrowSchema::new(fields.collect::<Vec<_>>()));
        let having = aggregate.having.as_ref().map(|having| Expression::condition(having, &aggregate.input));
        let outputs = aggregate.outputs.iter().map(|output| Expression::new(output, &aggregate.input));
        let mut having = having.transpose()?;
        let mut outputs = outputs.collect::<Result<Vec<_>>>()?;
        if table.view.as_ref().is_some_and(|view| view.heals) {
            let planned = aggregate.having.iter().chain(&aggregate.outputs);
            for (expression, planned) in having.iter_mut().chain(&mut outputs).zip(planned) {
                expression.rename(aggregate.written(planned, plan)?);
            }
        }
        Ok(Fold {
            shape: Shape::of(table, plan, &layout, &outputs)?,
            layout,
            lists: calls.parts().into_iter().enumerate().filter_map(|(at, part)| Some((at, part?))).collect(),
            calls,
            input,
            having,
            outputs,
        })
    }

    pub(super) fn calls(&self) -> &Arc<Calls> {
        &self.calls
    }

    /// Whether all rows are one group, which is always there.
    fn is_global(&self) -> bool {
        self.layout.types.is_empty()
    }

    pub(super) fn initial(&self, broken: Broken) -> Result<Option<Effect>, Failure> {
        if !self.is_global() {
            return Ok(None);
        }
        let nothing = self.calls.nothing(self.layout.has_chunks);
        let shown = self.shown(&[], &[(0, &nothing)], broken)?;
        let mut rows = Vec::new();
        if let Some(show) = shown.rows[0] {
            rows.push(Row { group: 0, bytes: 0, part: 0, value: Vec::new(), what: What::Show(show) });
        }
        rows.push(Row { group: 0, bytes: 0, part: 1, value: Vec::new(), what: What::State(encoded(&nothing)) });
        let mut effect = Effect { writes: vec![self.writes(&[], &rows, &shown)], ..Effect::default() };
        shown.broken.into_iter().for_each(|(_, failure)| effect.errors.count(failure, 1));
        Ok(Some(effect))
    }

    pub(super) async fn fold(
        &self,
        delta: &RecordBatch,
        groups: &dyn Groups,
        broken: Broken,
        is_filling: bool,
        effect: &mut Effect,
    ) -> Result<(), Stop> {
        let (keys, order) = self.keys(delta)?;
        let (cells, partials) = delta.columns().split_at(self.layout.types.len());
        let partials = partials[0].as_binary_opt::<i32>().ok_or_else(|| self.layout.wrong(&PARTIAL))?;
        let mut rows = order.into_iter().peekable();
        while rows.peek().is_some() {
            let (mut touched, mut entries) = (Vec::new(), 0);
            while let Some(row) = rows.next_if(|_| entries < SLICE_ENTRIES) {
                let group = self.decode(partials, row, &keys[row as usize], is_filling);
                let (group, size) = group.ok_or_else(|| self.layout.wrong(&format_args!("its row {row}")))?;
                touched.push(group);
                entries += size;
            }
            self.apply_slice(cells, touched, groups, broken, effect).await?;
        }
        Ok(())
    }

    /// Adds the writes for some groups of a delta to `effect`.
    async fn apply_slice(
        &self,
        cells: &[ArrayRef],
        mut touched: Vec<Touched<'_>>,
        groups: &dyn Groups,
        broken: Broken,
        effect: &mut Effect,
    ) -> Result<(), Stop> {
        self.read_states(&mut touched, groups).await?;
        self.read_counts(&mut touched, groups).await?;
        let mut news: Vec<State> = Vec::with_capacity(touched.len());
        for group in &mut touched {
            news.push(self.add(group, groups).await?.ok_or_else(|| self.layout.overdrawn(&group.key.0))?);
        }
        let bytes = touched
            .iter()
            .zip(&news)
            .map(|(group, new)| 2 * group.key.0.len() + group.old.as_ref().map_or(0, State::bytes) + new.bytes());
        for part in parts(bytes) {
            self.write(cells, &mut touched[part.clone()], &news[part], broken, effect)?;
        }
        Ok(())
    }

    /// Why one of these groups cannot be shown; none: all can. `states` are rows of part 1 with the columns of GROUP
    /// BY, then [`STATE`](crate::catalog::columns::STATE).
    pub(crate) fn first_broken(&self, states: &RecordBatch) -> Result<Option<Failure>> {
        let (cells, column) = states.columns().split_at(self.layout.types.len());
        let [column] = column else { return Err(self.layout.unreadable(&Key::default())) };
        let column = column.as_binary::<i32>();
        let state = |row: usize| {
            let state = column.is_valid(row).then(|| self.calls.read_state(column.value(row))).flatten();
            state.ok_or_else(|| self.layout.unreadable(&Key::default()))
        };
        let states = (0..column.len()).map(state).collect::<Result<Vec<_>>>()?;
        let states: Vec<(u32, &State)> = (0..).zip(&states).collect();
        Ok(self.show(cells, &states).err())
    }

    /// The names of the columns of GROUP BY.
    pub(crate) fn groups(&self) -> impl Iterator<Item = &str> {
        self.layout.columns.iter().map(|at| self.shape.schema.field(*at).name().as_str())
    }

    /// The encoded GROUP BY cells of each row of a delta, and the positions of the rows in that order.
    fn keys(&self, delta: &RecordBatch) -> Result<(Vec<Key>, Vec<u32>)> {
        let types = delta.columns().iter().map(|column| ColumnType::from_arrow(column.data_type()));
        if !types.eq(self.layout.types.iter().copied().chain([ColumnType::Binary]).map(Some)) {
            return Err(self.layout.wrong(&delta.schema()));
        }
        let keys = encode_keys(delta, &(0..self.layout.types.len()).collect::<Vec<_>>());
        let mut order: Vec<u32> = (0..keys.len() as u32).collect();
        order.sort_by_key(|row| &keys[*row as usize]);
        match order.windows(2).find(|pair| keys[pair[0] as usize] == keys[pair[1] as usize]) {
            Some(pair) => Err(self.layout.wrong(&format_args!("rows {} and {} are of one group", pair[0], pair[1]))),
            None => Ok((keys, order)),
        }
    }

    /// The group in a row of a delta, and how much it counts in a slice. None: the row is not of this view.
    fn decode<'a>(
        &self,
        partials: &BinaryArray,
        row: u32,
        key: &'a Key,
        is_filling: bool,
    ) -> Option<(Touched<'a>, usize)> {
        let bytes = partials.is_valid(row as usize).then(|| partials.value(row as usize))?;
        let partial = self.calls.read_partial(bytes)?;
        let (mut lists, mut entries) = (Vec::with_capacity(self.lists.len()), 1);
        for (at, _) in &self.lists {
            let Change::Packed(values) = &partial.calls[*at] else { return None };
            let summary = values.summary()?;
            let is_chunked = self.layout.has_chunks && self.calls.get(*at).chooses() && is_chunked(summary, is_filling);
            entries += if is_chunked { summary.values / 16 } else { summary.values };
            lists.push(List { values: values.clone(), rows: summary.rows, is_chunked, counts: Counts::default() });
        }
        Some((Touched { row, key, partial, old: None, lists }, entries))
    }

    async fn read_states(&self, touched: &mut [Touched<'_>], groups: &dyn Groups) -> Result<()> {
        let keys = self.layout.row_keys(touched.iter().map(|group| (&group.key.0[..], 1, &[][..])));
        let states = groups.states(&keys).await?;
        assert_eq!(states.len(), keys.len(), "as many states as keys");
        for ((group, key), state) in touched.iter_mut().zip(&keys).zip(states) {
            let read = |bytes: Vec<u8>| self.calls.read_state(&bytes).ok_or_else(|| self.layout.unreadable(key));
            group.old = state.map(read).transpose()?;
        }
        Ok(())
    }

    /// Reads the count rows that the groups change, with one lookup for each call. A new group has none.
    async fn read_counts(&self, touched: &mut [Touched<'_>], groups: &dyn Groups) -> Result<()> {
        for (at, (_, part)) in self.lists.iter().enumerate() {
            let mut rows = Vec::new();
            for group in touched.iter().filter(|group| group.old.is_some() && !group.lists[at].is_chunked) {
                rows.extend(group.lists[at].values.iter().map(|(value, _)| (&group.key.0[..], *part, value)));
            }
            let keys = self.layout.row_keys(rows.into_iter());
            let stored = if keys.is_empty() { Vec::new() } else { groups.states(&keys).await? };
            assert_eq!(stored.len(), keys.len(), "as many counts as keys");
            let mut stored = keys.iter().zip(stored);
            for group in touched.iter_mut().filter(|group| !group.lists[at].is_chunked) {
                let (is_new, List { values, counts, .. }) = (group.old.is_none(), &mut group.lists[at]);
                let count = |(value, more): (&[u8], i64)| {
                    let found = if is_new { None } else { stored.next() };
                    let count = found.map_or(Ok(0), |(key, count)| self.layout.count(key, count.as_deref()))?;
                    Ok((value.to_vec(), (count, count + more)))
                };
                counts.values = values.iter().map(count).collect::<Result<_>>()?;
            }
        }
        Ok(())
    }

    /// The state of a group after its delta. None: the delta retracts what the group does not have.
    async fn add(&self, group: &mut Touched<'_>, groups: &dyn Groups) -> Result<Option<State>> {
        let mut new = group.old.clone().unwrap_or_else(|| self.calls.nothing(self.layout.has_chunks));
        new.rows += group.partial.rows;
        let mut is_there = new.rows >= 0;
        for (known, change) in new.calls.iter_mut().zip(&group.partial.calls) {
            match (known, change) {
                (Known::Count(count), Change::Count(more)) => {
                    *count += more;
                    is_there &= *count >= 0;
                }
                (Known::Sum(total, count), Change::Sum(by, more)) => {
                    total.merge(by);
                    *count += more;
                    is_there &= *count >= 0 && !total.is_negative();
                }
                (_, Change::Packed(_)) => {}
                (known, change) => panic!("decoded as of one call: {known:?}, {change:?}"),
            }
        }
        for ((at, part), List { values, rows, is_chunked, counts }) in self.lists.iter().zip(&mut group.lists) {
            let mut no_chunks = Chunks::default();
            let (best, count, chunks) = match &mut new.calls[*at] {
                Known::Ranked(best, count, chunks) => (best, count, chunks),
                Known::Best(best, count) if !*is_chunked => (best, count, &mut no_chunks),
                distinct => {
                    for (value, (before, after)) in &counts.values {
                        is_there &= *after >= 0;
                        if (*before > 0) != (*after > 0) {
                            let counted = distinct.count_distinct(self.calls.get(*at), value, *after > 0);
                            counted.ok_or_else(|| self.layout.unreadable(group.key))?;
                        }
                    }
                    continue;
                }
            };
            *count += *rows;
            if *is_chunked {
                chunks.add(values, best, counts);
            } else {
                let ranking = Ranking { groups, layout: &self.layout, group: group.key, part: *part };
                ranking.update(best, *count, chunks, counts).await?;
            }
            is_there &= !chunks.is_overdrawn() && best.is_some() == (*count > 0);
        }
        is_there &= new.rows != 0 || new.calls.iter().all(Known::is_nothing);
        Ok(is_there.then_some(new))
    }

    /// Adds the rows and the errors that result when the groups' states become `news`.
    fn write(
        &self,
        cells: &[ArrayRef],
        touched: &mut [Touched<'_>],
        news: &[State],
        broken: Broken,
        effect: &mut Effect,
    ) -> Result<(), Failure> {
        let stays = |state: &State| state.rows > 0 || self.is_global();
        let olds = touched.iter().filter_map(|group| Some((group.row, group.old.as_ref()?)));
        let rows = touched.iter().map(|group| group.row);
        let states = olds.chain(rows.zip(news).filter(|(_, new)| stays(new)));
        let shown = self.shown(cells, &states.collect::<Vec<_>>(), broken)?;
        let same: Vec<_> = shown.columns.iter().map(comparator).collect();

        let olds = touched.iter().filter(|group| group.old.is_some()).count();
        for (at, failure) in &shown.broken {
            effect.errors.count(failure.clone(), if *at < olds { -1 } else { 1 });
        }
        let (befores, afters) = shown.rows.split_at(olds);
        let (mut befores, mut afters) = (befores.iter().copied(), afters.iter().copied());
        let mut rows = Vec::new();
        for (group, new) in touched.iter_mut().zip(news) {
            let before = group.old.as_ref().and_then(|_| befores.next().expect("one for each"));
            let after = if stays(new) { afters.next().expect("one for each") } else { None };
            let mut put = |part, value: Vec<u8>, what| {
                let bytes = group.key.0.len() + value.len();
                rows.push(Row { group: group.row, bytes, part, value, what });
            };
            match (before, after) {
                (None, None) => {}
                (Some(before), Some(after))
                    if same.iter().all(|same| same(before as usize, after as usize).is_eq()) => {}
                (_, Some(after)) => put(0, Vec::new(), What::Show(after)),
                (Some(_), None) => put(0, Vec::new(), What::Delete),
            }
            match stays(new) {
                true if group.old.as_ref() != Some(new) => put(1, Vec::new(), What::State(encoded(new))),
                false if group.old.is_some() => put(1, Vec::new(), What::Delete),
                _ => {}
            }
            for ((_, part), list) in self.lists.iter().zip(&mut group.lists) {
                let Counts { values, chunks } = std::mem::take(&mut list.counts);
                for (value, chunk) in chunks {
                    put(*part, value, chunk.map_or(What::Delete, What::State));
                }
                for (value, (_, after)) in values.into_iter().filter(|(_, (before, after))| before != after) {
                    put(*part, value, if after == 0 { What::Delete } else { What::State(encoded(&after)) });
                }
            }
        }
        if self.layout.is_part_first {
            rows.sort_by_key(|row| row.part);
        }
        let parts = parts(rows.iter().map(|row| row.bytes)).into_iter();
        effect.writes.extend(parts.map(|part| self.writes(cells, &rows[part], &shown)));
        Ok(())
    }

    /// What states show; those that are broken show nothing, unless that is an error.
    fn shown(&self, cells: &[ArrayRef], states: &[(u32, &State)], broken: Broken) -> Result<Shown, Failure> {
        let failure = match self.show(cells, states) {
            Ok(shown) => return Ok(shown),
            Err(failure) => failure,
        };
        if broken == Broken::Fails {
            return Err(failure);
        }
        // Whether a state can be shown does not depend on those beside it.
        let failures: Vec<Option<Failure>> = states.chunks(1).map(|state| self.show(cells, state).err()).collect();
        let sound = states.iter().zip(&failures).filter(|(_, failure)| failure.is_none()).map(|(state, _)| *state);
        let shown = self.show(cells, &sound.collect::<Vec<_>>())?;
        let mut rows = shown.rows.into_iter();
        let rows = failures
            .iter()
            .map(|failure| if failure.is_some() { None } else { rows.next().expect("one for each") })
            .collect();
        let broken = failures.into_iter().enumerate().filter_map(|(at, failure)| Some((at, failure?))).collect();
        Ok(Shown { rows, broken, columns: shown.columns })
    }

    /// What states show. Beside each stands the row of `cells`, those of the columns of GROUP BY, that is its group.
    fn show(&self, cells: &[ArrayRef], states: &[(u32, &State)]) -> Result<Shown, Failure> {
        let rows: UInt32Array = states.iter().map(|(row, _)| *row).collect();
        let named = |at: usize| {
            let cells: Vec<Value> = cells.iter().map(|column| Value::of_cell(column, states[at].0 as usize)).collect();
            self.layout.named(&self.layout.group(&cells))
        };
        let mut columns: Vec<ArrayRef> = cells.iter().map(|column| self::cells(column, &rows)).collect();
        for (at, (call, name)) in self.calls.iter().enumerate() {
            let result = |(row, (_, state)): (usize, &(u32, &State))| {
                state.calls[at]
                    .result(call)
                    .map_err(|why| Failure { message: format!("{name} of group {}: {why}", named(row)) })
            };
            let results = states.iter().enumerate().map(result).collect::<Result<Vec<_>, Failure>>()?;
            columns.push(Value::to_array(&results, call.output_type));
        }
        let options = RecordBatchOptions::new().with_row_count(Some(states.len()));
        let results = RecordBatch::try_new_with_options(self.input.clone(), columns, &options);
        let results = results.expect("groups and results");
        let named = |row: usize| format!("group {}", named(row));
        let shown: Vec<u32> = match &self.having {
            Some(having) => having.holds(&results, &named)?,
            None => (0..states.len() as u32).collect(),
        };
        let mut rows = vec![None; states.len()];
        shown.iter().zip(0..).for_each(|(state, row)| rows[*state as usize] = Some(row));
        let results = pick(&results, &UInt32Array::from(shown.clone()));
        let named = |row: usize| named(shown[row] as usize);
        let columns = self.outputs.iter().map(|output| output.column(&results, &named)).collect::<Result<_, _>>()?;
        Ok(Shown { rows, broken: Vec::new(), columns })
    }

    fn writes(&self, groups: &[ArrayRef], rows: &[Row], shown: &Shown) -> Writes {
        let mut builder = Builder::with_capacity(rows.len());
        rows.iter().for_each(|row| builder.push(row.group, row.part, &row.value, &row.what));
        builder.finish(&self.shape, groups, &shown.columns)
    }
}

/// Things of so many bytes one after the other: those that are written together.
fn parts(sizes: impl Iterator<Item = usize>) -> Vec<Range<usize>> {
    let (mut parts, mut first, mut end, mut bytes) = (Vec::new(), 0, 0, 0);
    for size in sizes {
        if bytes >= PART_BYTES {
            parts.push(first..end);
            (first, bytes) = (end, 0);
        }
        end += 1;
        bytes += size;
    }
    parts.push(first..end);
    parts
}
