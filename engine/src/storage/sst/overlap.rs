//! Reads overlapping files without decoding their keys each time.
//!
//! A merge spends most of its time on keys. Files never change, so every read that sees all their versions merges them
//! in the same order. A cached [`MergeOrder`] records it in two bytes for each version. A read then decodes only its
//! own columns and interleaves them. Memtables and folded rows still need the [merge](crate::storage::merge).

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::ops::Range;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::buffer::BooleanBuffer;
use arrow::compute::concat_batches;
use parquet::arrow::push_decoder::ParquetPushDecoder;

use super::Sst;
use super::reader::{Content, Span};
use crate::error::Result;
use crate::storage::damaged;
use crate::storage::merge::uncomputable;
use crate::storage::rows::{Rows, batch, cell_bytes, gather};
use crate::storage::scan::{KeyRange, Plan, project};
use crate::storage::shape::Shape;
use crate::types::{Key, MergeMode, Op, Sequence};

/// Set in a step whose version is a visible row. The other bits are the number of its file.
const VISIBLE: u16 = 1 << 15;

/// All that a [`MergeOrder`] depends on.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct OrderId {
    /// The number of each file in the cache, and its blocks that are merged.
    files: Vec<(u64, Vec<Span>)>,
    from: Key,
    below: Option<Key>,
    /// Maximum number of versions.
    most: usize,
    /// Versions after this sequence are rows of their own.
    appends_after: Option<Sequence>,
    folds: bool,
}

/// The versions of some files, in the order of a merge.
#[derive(Debug, Default)]
pub(super) struct MergeOrder {
    /// One for each version. Empty if the files need a real merge.
    steps: Vec<u16>,
    /// For each file: which of the rows in its blocks the steps take.
    taken: Vec<Range<usize>>,
    /// The least key after the last step. None: the steps cover the whole range.
    next: Option<Key>,
}

/// A page of overlapping files.
pub(crate) struct Replayed {
    /// The rows that satisfy the conditions, with the columns that are asked for.
    pub(crate) batches: Vec<RecordBatch>,
    /// The number of versions that they come from.
    pub(crate) taken: usize,
    /// The least key of the next page. None: the range has no more.
    pub(crate) next: Option<Key>,
}

impl OrderId {
    pub(super) fn bytes(&self) -> usize {
        self.files.iter().map(|(_, spans)| size_of::<(u64, Vec<Span>)>() + spans.len() * size_of::<Span>()).sum()
    }
}

impl MergeOrder {
    pub(super) fn bytes(&self) -> usize {
        size_of::<MergeOrder>() + self.steps.len() * size_of::<u16>() + self.taken.len() * size_of::<Range<usize>>()
    }
}

/// The first visible rows of `ssts` in the range of `plan`, which reads no keys. They come from at most `most` versions
/// and have at most `bytes` bytes. None: the files need a real merge.
pub(crate) async fn replay(ssts: &[&Arc<Sst>], plan: &Plan, most: usize, bytes: usize) -> Result<Option<Replayed>> {
    let has_time = plan.rules.schema.time_index().is_some();
    let is_seen_whole =
        |sst: &&Arc<Sst>| sst.meta().last_sequence <= plan.upto && !plan.hidden.may_hide_of(sst.meta(), has_time);
    if plan.only.is_some()
        || plan.behind.is_some()
        || ssts.len() > usize::from(VISIBLE)
        || !ssts.iter().all(is_seen_whole)
    {
        return Ok(None);
    }

    let files: Vec<&Content> = ssts.iter().map(|sst| sst.content()).collect::<Result<_>>()?;
    // The numbers of files are unique only within one cache.
    let cache = files
        .first()
        .map(|file| &file.cache.0)
        .filter(|cache| files.iter().all(|file| Arc::ptr_eq(&file.cache.0, cache)));
    let Some(cache) = cache else { return Ok(None) };
    let width = files.iter().map(|file| file.row_bytes()).max().unwrap_or(0);
    let id = OrderId {
        files: files.iter().map(|file| (file.cache.1, file.spans(plan))).collect(),
        from: plan.range.from.clone(),
        below: plan.range.below.clone(),
        most: most.min(bytes / 2 / width.max(1)),
        appends_after: (plan.rules.mode() == MergeMode::Append).then_some(plan.rules.appends_after),
        folds: plan.folds(),
    };

    let order = match cache.order(&id) {
        Some(order) => order,
        None => {
            let order = Arc::new(record(&files, &id, plan.batch_rows).await?);
            cache.put_order(id.clone(), order.clone());
            order
        }
    };
    if order.steps.is_empty() {
        return Ok(None);
    }

    let (mut sources, mut room) = (Vec::with_capacity(files.len()), bytes);
    for ((file, (_, spans)), taken) in files.iter().zip(&id.files).zip(&order.taken) {
        let Some(source) = columns(file, spans, taken.clone(), plan, &mut room).await? else { return Ok(None) };
        sources.push(source);
    }
    let batches = interleaved(&order.steps, &sources, plan)?;
    Ok(Some(Replayed { batches, taken: order.steps.len(), next: order.next.clone() }))
}

/// Projected rows, and the mask of those that match. `None` means that all match.
type Masked = (RecordBatch, Option<BooleanBuffer>);

/// Decodes the rows `taken` of `spans` and subtracts their size from `room`. `None` if they do not fit.
async fn columns(
    file: &Content,
    spans: &[Span],
    taken: Range<usize>,
    plan: &Plan,
    room: &mut usize,
) -> Result<Option<Masked>> {
    if taken.is_empty() {
        return Ok(Some((RecordBatch::new_empty(plan.returned_schema()), None)));
    }
    let shape = Shape::of(&file.index.schema, &plan.rules.schema, plan);
    // Only the blocks that have such rows are decoded. The first block has the first row.
    let (mut needed, mut rows) = (Vec::new(), 0);
    let block_rows = file.index.block_rows as usize;
    for Span { group, blocks } in spans {
        let Some(missing) = taken.end.checked_sub(rows).filter(|missing| *missing > 0) else { break };
        let end = blocks.end.min(blocks.start + missing.div_ceil(block_rows));
        rows += (end * block_rows).min(file.index.groups[*group].rows as usize) - blocks.start * block_rows;
        needed.push(Span { group: *group, blocks: blocks.start..end });
    }

    let mut decoder = match shape.read.is_empty() {
        true => None,
        false => Some(file.decoder(shape.read.clone(), &needed, file.batch_rows(plan.batch_rows))?),
    };
    let (mut parts, mut decoded) = (Vec::new(), 0);
    while decoded < rows {
        let read = match &mut decoder {
            Some(decoder) => file.decode(decoder).await?.map(|read| (read.columns().to_vec(), read.num_rows())),
            None => Some((Vec::new(), plan.batch_rows.min(rows - decoded))),
        };
        let (cells, count) = read.ok_or_else(|| damaged(&file.path, "it has fewer rows than its index says"))?;
        let read = batch(shape.read_schema.clone(), cells, count).map_err(uncomputable)?;
        let read = shape.make(read, &vec![Op::Put; count], plan).map_err(uncomputable)?;
        // A dictionary or a default may make the rows much larger than the file.
        let Some(left) = room.checked_sub(cell_bytes(&read)) else { return Ok(None) };
        (*room, decoded) = (left, decoded + count);
        parts.push(read);
    }
    let read = concat_batches(&plan.read_schema, &parts).map_err(uncomputable)?;
    plan.with_mask(&read.slice(taken.start, taken.len())).map(Some).map_err(uncomputable)
}

/// The visible rows of `sources` that satisfy the conditions, in the order of `steps`.
fn interleaved(steps: &[u16], sources: &[Masked], plan: &Plan) -> Result<Vec<RecordBatch>> {
    let schema = plan.returned_schema();
    let columns: Vec<usize> = (0..schema.fields().len()).collect();
    let from: Vec<&RecordBatch> = sources.iter().map(|(rows, _)| rows).collect();
    let (mut rows, mut batches) = (vec![0; sources.len()], Vec::new());
    let (mut picked, mut count) = (vec![(0, 0); plan.batch_rows.min(steps.len())], 0);
    for (at, step) in steps.iter().enumerate() {
        let file = usize::from(step & !VISIBLE);
        let row = rows[file];
        rows[file] += 1;
        // Without a branch, because the conditions hold at random.
        picked[count] = (file, row);
        count += usize::from((step & VISIBLE != 0) & sources[file].1.as_ref().is_none_or(|holds| holds.value(row)));
        if count == picked.len() || (count > 0 && at + 1 == steps.len()) {
            batches.push(gather(&from, &picked[..count], &columns, &schema).map_err(uncomputable)?);
            count = 0;
        }
    }
    Ok(batches)
}

/// The keys and versions of one file.
struct Cursor<'a> {
    file: &'a Content,
    spans: &'a [Span],
    /// None until the merge reaches the file's first key.
    decoder: Option<ParquetPushDecoder>,
    /// The current batch. `left` is its unmerged part.
    rows: Option<Rows>,
    left: Range<usize>,
    /// The rows of `spans` that the merge has taken.
    taken: Range<usize>,
}

/// The next version of a file, or a lower bound of it. The last field is the number of the file.
type Head = Reverse<(Key, Reverse<Sequence>, usize)>;

/// Merges the keys of `files`.
async fn record(files: &[&Content], id: &OrderId, batch_rows: usize) -> Result<MergeOrder> {
    let range = KeyRange { from: id.from.clone(), below: id.below.clone() };
    let (mut cursors, mut heads) = (Vec::new(), BinaryHeap::<Head>::new());
    for (at, (file, (_, spans))) in files.iter().zip(&id.files).enumerate() {
        cursors.push(Cursor { file, spans, decoder: None, rows: None, left: 0..0, taken: 0..0 });
        if let Some(Span { group, blocks }) = spans.first().filter(|span| !span.blocks.is_empty()) {
            let least = file.index.groups[*group].blocks[blocks.start].clone().max(range.from.clone());
            heads.push(Reverse((least, Reverse(Sequence(u64::MAX)), at)));
        }
    }

    // A merge of many files decodes less of each at a time.
    let batch_rows = batch_rows.min(id.most / files.len());
    let mut order = MergeOrder::default();
    // The key of the last step, the first step with that key, and whether an older version of it counts.
    let (mut current, mut key_start, mut is_open) = (None::<Key>, 0, true);
    while let Some(mut head) = heads.peek_mut() {
        let Reverse((key, Reverse(sequence), at)) = &mut *head;
        let cursor = &mut cursors[*at];
        if let Some(rows) = cursor.rows.as_ref().filter(|_| !cursor.left.is_empty()) {
            if current.as_ref() != Some(key) {
                (current, key_start, is_open) = (Some(std::mem::take(key)), order.steps.len(), true);
            } else if id.folds {
                return Ok(MergeOrder::default());
            }
            if order.steps.len() >= id.most {
                // A page does not end among the versions of a key.
                for step in order.steps.drain(key_start..) {
                    cursors[usize::from(step & !VISIBLE)].taken.end -= 1;
                }
                order.next = current;
                break;
            }
            let is_appended = id.appends_after.is_some_and(|after| *sequence > after);
            let is_visible = is_appended || (std::mem::take(&mut is_open) && rows.ops[cursor.left.start] == Op::Put);
            order.steps.push(*at as u16 | if is_visible { VISIBLE } else { 0 });
            cursor.left.start += 1;
            cursor.taken.end += 1;
        }

        if cursor.left.is_empty() && !cursor.load(&range, batch_rows).await? {
            PeekMut::pop(head);
            continue;
        }
        let rows = cursor.rows.as_mut().expect("the cursor has a batch");
        (*key, *sequence) = (std::mem::take(&mut rows.keys[cursor.left.start]), rows.sequences[cursor.left.start]);
    }

    order.taken = cursors.into_iter().map(|cursor| cursor.taken).collect();
    order.steps.shrink_to_fit();
    // The key shares the buffer of its whole batch.
    order.next = order.next.map(|key| Key(key.0.to_vec().into()));
    Ok(order)
}

impl Cursor<'_> {
    /// Decodes the next batch that has a key in `range`. False: there is none.
    async fn load(&mut self, range: &KeyRange, batch_rows: usize) -> Result<bool> {
        let file = self.file;
        let mut columns = file.index.schema.key();
        columns.sort_unstable();
        let decoder = match &mut self.decoder {
            Some(decoder) => decoder,
            none => none.insert(file.decoder(file.with_versions(&columns), self.spans, file.batch_rows(batch_rows))?),
        };
        while let Some(batch) = file.decode(decoder).await? {
            let rows = file.with_keys(&batch, &columns, &project(&file.index.schema, &columns))?;
            let (from, to) = range.within(&rows.keys);
            // Keys below the range come first, so nothing is taken yet.
            self.taken = self.taken.start + from..self.taken.end + from;
            if from < to {
                (self.rows, self.left) = (Some(rows), from..to);
                return Ok(true);
            }
        }
        Ok(false)
    }
}
