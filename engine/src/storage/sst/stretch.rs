//! Reads *stretches*: parts of a file that need no merge, so that neither keys nor sequences are decoded.
//!
//! Each row of a stretch has one version, which the read sees. Most blocks of a compacted table qualify.
//! [`Version::columns`](crate::storage::version::Version::columns) checks that no other input overlaps them.

use std::sync::Arc;

use arrow::array::RecordBatch;
use parquet::arrow::push_decoder::ParquetPushDecoder;

use super::reader::{Content, Span};
use super::{Group, Sst};
use crate::error::Result;
use crate::storage::rules::Rules;
use crate::storage::scan::{KeyRange, Plan, Scan};
use crate::storage::shape::Shape;
use crate::types::{Condition, Key, Position, Predicate, Sequence, Value};

/// Rows of a file that are read together.
pub(crate) struct Block<'a> {
    group: usize,
    number: usize,
    /// Its least key.
    pub(crate) first: &'a Key,
    /// An inclusive upper bound of its keys: the first key of the next block, if there is one.
    pub(crate) last: &'a Key,
    pub(crate) rows: usize,
    /// How many rows there are from here to the end of its row group.
    pub(crate) group_rows: usize,
}

impl Block<'_> {
    pub(crate) fn starts_group(&self) -> bool {
        self.number == 0
    }
}

impl Sst {
    /// The blocks that start at or after `from`.
    pub(crate) fn blocks(&self, from: &Key) -> Result<impl Iterator<Item = Block<'_>>> {
        let index = &self.content()?.index;
        let start = index.groups.partition_point(|group| group.last_key < *from);
        let blocks = index.groups.iter().enumerate().skip(start).flat_map(move |(at, group)| {
            let first = if at == start { group.blocks.partition_point(|first| first < from) } else { 0 };
            // A group's last block extends to the next group, because other inputs may have keys in the gap.
            let next = index.groups.get(at + 1).map_or(&group.last_key, |next| &next.blocks[0]);
            (first..group.blocks.len()).map(move |number| {
                let left = (group.rows - number as u32 * index.block_rows) as usize;
                Block {
                    group: at,
                    number,
                    first: &group.blocks[number],
                    last: group.blocks.get(number + 1).unwrap_or(next),
                    rows: left.min(index.block_rows as usize),
                    group_rows: left,
                }
            })
        });
        Ok(blocks)
    }

    /// Estimates the rows in the blocks that overlap `range`.
    pub(crate) fn rows_in(&self, range: &KeyRange) -> usize {
        let Ok(content) = self.content() else { return 0 };
        let blocks = |group: &Group| {
            let (first, end) = range.within(&group.blocks);
            if range.meets(&group.blocks[0], &group.last_key) { end - first.saturating_sub(1) } else { 0 }
        };
        content.index.groups.iter().map(blocks).sum::<usize>() * content.index.block_rows as usize
    }

    /// A key within `range` that has about `rows` rows between it and the range's start, or its end if `is_descending`.
    /// A read up to it ends with a block. None: the range has no end of a block.
    pub(crate) fn boundary(&self, range: &KeyRange, rows: usize, is_descending: bool) -> Result<Option<Key>> {
        let index = &self.content()?.index;
        let blocks = rows.div_ceil(index.block_rows as usize);
        let groups = index.groups.iter().filter(|group| range.meets(&group.blocks[0], &group.last_key));
        let firsts = groups.flat_map(|group| {
            let (from, to) = range.within(&group.blocks);
            &group.blocks[from..to]
        });
        Ok(match is_descending {
            // A read from a block's first key would also decode the block before, which may have versions of that key.
            true => firsts.rev().map(Key::next).filter(|key| Some(key) != range.below.as_ref()).take(blocks).last(),
            false => firsts.filter(|key| **key > range.from).take(blocks).last().cloned(),
        })
    }

    /// The rows of a whole block.
    pub(crate) fn block_rows(&self) -> usize {
        self.content().map_or(0, |content| content.index.block_rows as usize)
    }

    /// Whether it may have a row with a key from `first` to `last`, both included.
    pub(crate) fn may_have(&self, first: &Key, last: &Key) -> bool {
        let Ok(content) = self.content() else { return true };
        let at = content.index.groups.partition_point(|group| group.last_key < *first);
        content.index.groups.get(at).is_some_and(|group| group.blocks[0] <= *last)
    }

    /// Whether `block` needs no merge, provided that no other input overlaps it.
    pub(crate) fn is_plain(&self, block: &Block, plan: &Plan) -> bool {
        let Ok(content) = self.content() else { return false };
        let group = &content.index.groups[block.group];
        group.last_sequence <= plan.upto
            && group.mixed.binary_search(&(block.number as u32)).is_err()
            && !plan.hidden.may_hide_of(self.meta(), plan.rules.schema.time_index().is_some())
            && plan.covers(block.first, block.last)
    }
}

/// Consecutive blocks of a file that need no merge.
pub(crate) struct Stretch {
    sst: Arc<Sst>,
    /// Without row groups in which no row can satisfy the conditions.
    spans: Vec<Span>,
    /// The row group and the block just after the stretch.
    end: (usize, usize),
    /// How many blocks, and how many rows, are to be read.
    pub(crate) blocks: usize,
    pub(crate) rows: usize,
}

impl Stretch {
    pub(crate) fn new(sst: Arc<Sst>) -> Stretch {
        Stretch { sst, spans: Vec::new(), end: (0, 0), blocks: 0, rows: 0 }
    }

    /// Appends the next block.
    pub(crate) fn push(&mut self, block: &Block, plan: &Plan) -> Result<()> {
        self.end = (block.group, block.number + 1);
        match self.spans.last_mut() {
            Some(span) if span.group == block.group => span.blocks.end = block.number + 1,
            _ if !self.sst.content()?.can_hold(block.group, plan) => return Ok(()),
            _ => self.spans.push(Span { group: block.group, blocks: block.number..block.number + 1 }),
        }
        self.blocks += 1;
        self.rows += block.rows;
        Ok(())
    }

    /// `scan` without the time conditions that every row of the file satisfies.
    pub(crate) fn needed(&self, scan: &Scan, rules: &Rules) -> Scan {
        let time_index = rules.schema.time_index().map(|at| &rules.schema.columns()[at].name);
        let Some((first, last)) = self.sst.meta().times() else { return scan.clone() };
        let (first, last) = (Value::Timestamp(first), Value::Timestamp(last));
        let is_open = |predicate: &&Predicate| {
            let holds = match &predicate.condition {
                Condition::GtEq(value) => *value <= first,
                Condition::Gt(value) => *value < first,
                Condition::LtEq(value) => last <= *value,
                Condition::Lt(value) => last < *value,
                _ => false,
            };
            !holds || Some(&predicate.column) != time_index
        };
        Scan { predicates: scan.predicates.iter().filter(is_open).cloned().collect(), ..scan.clone() }
    }

    /// Starts reading. `plan` must read no keys.
    pub(crate) fn read<'a>(&'a self, plan: &'a Plan) -> Result<StretchScan<'a>> {
        let content = self.sst.content()?;
        Ok(StretchScan {
            content,
            plan,
            shape: Shape::of(&content.index.schema, &plan.rules.schema, plan),
            batch_rows: content.batch_rows(plan.batch_rows),
            spans: &self.spans,
            reading: None,
        })
    }

    /// The position after the stretch.
    pub(crate) fn end(&self) -> Result<Position> {
        let (group, block) = self.end;
        Ok(behind(self.sst.content()?, group, block))
    }
}

pub(crate) struct StretchScan<'a> {
    content: &'a Content,
    plan: &'a Plan,
    shape: Shape,
    /// Batches end where blocks do.
    batch_rows: usize,
    /// The remaining spans, including the current one.
    spans: &'a [Span],
    /// The current span's decoder and next block.
    reading: Option<(ParquetPushDecoder, usize)>,
}

/// Some rows of a stretch.
pub(crate) struct Piece {
    /// The filtered and projected rows.
    pub(crate) batch: RecordBatch,
    /// Rows examined.
    pub(crate) taken: usize,
    /// The position after them.
    pub(crate) next: Position,
}

impl StretchScan<'_> {
    pub(crate) async fn next(&mut self) -> Result<Option<Piece>> {
        let block_rows = self.content.index.block_rows as usize;
        while let Some(span) = self.spans.first() {
            if self.reading.is_none() {
                let span = std::slice::from_ref(span);
                let decoder = self.content.decoder(self.shape.read.clone(), span, self.batch_rows)?;
                self.reading = Some((decoder, span[0].blocks.start));
            }
            let (decoder, block) = self.reading.as_mut().expect("it was made just now");
            let Some(batch) = self.content.decode(decoder).await? else {
                self.spans = &self.spans[1..];
                self.reading = None;
                continue;
            };
            let taken = batch.num_rows();
            *block += taken.div_ceil(block_rows);
            assert!(taken.is_multiple_of(block_rows) || *block == span.blocks.end, "a batch ends within a block");
            let next = behind(self.content, span.group, *block);
            let batch = self.content.shown(batch, &self.shape, self.plan)?;
            return Ok(Some(Piece { batch, taken, next }));
        }
        Ok(None)
    }
}

/// The position just before `block`, which may be one past the end of its row group.
fn behind(content: &Content, group: usize, block: usize) -> Position {
    let groups = &content.index.groups;
    let next = groups[group].blocks.get(block).or_else(|| groups.get(group + 1).map(|group| &group.blocks[0]));
    match next {
        Some(next) => Position { key: next.clone(), sequence: Sequence(u64::MAX) },
        None => Position { key: groups[group].last_key.clone(), sequence: Sequence(0) },
    }
}
