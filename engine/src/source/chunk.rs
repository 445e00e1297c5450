//! Decoded messages on their way to the regions. Pure.

use std::collections::BTreeMap;
use std::ops::Range;

use arrow::array::{RecordBatch, UInt32Array};
use arrow::compute::take_record_batch;
use arrow::error::ArrowError;
use bytes::Bytes;

use super::decode::Decoded;
use crate::catalog::TableDef;
use crate::error::{Error, Invalid, Result};
use crate::frontend::split;
use crate::options::Options;
use crate::protocol::region::WriteRequest;
use crate::protocol::source::{Delivery, Epoch, Offsets, Span};
use crate::types::{Format, Op, RegionId, Schema, Value, encode_batch};

/// The rows of consecutive messages of some partitions, one partition after the other.
pub(super) struct Chunk {
    columns: Vec<Vec<Value>>,
    bytes: u64,
    covered: Covered,
    /// The positions of the key columns, if a later message may need an earlier row.
    key: Option<Vec<usize>>,
    /// The positions of each key's rows.
    positions: BTreeMap<Vec<Value>, Vec<usize>>,
}

/// Which messages a chunk holds.
#[derive(Default)]
struct Covered {
    /// The offsets of each partition, in the order of the rows.
    ranges: Vec<(u32, Range<u64>)>,
    /// The leader epoch at the end of each range, by partition.
    epochs: BTreeMap<u32, Epoch>,
    /// The partition, the offset and the operation of each row.
    rows: Vec<(u32, u64, Op)>,
    /// The cause for each message that could not be decoded.
    skipped: BTreeMap<(u32, u64), String>,
    /// The report for each message that was applied despite a doubt.
    doubted: BTreeMap<(u32, u64), String>,
}

/// A complete chunk, split by region.
pub(super) struct Rows {
    schema_version: u64,
    batch: RecordBatch,
    /// The positions of each region's rows, by region number.
    shares: BTreeMap<usize, Vec<u32>>,
    covered: Covered,
}

impl Chunk {
    pub(crate) fn new(schema: &Schema) -> Chunk {
        let columns = vec![Vec::new(); schema.columns().len()];
        let key = (schema.source_reading().format == Format::Debezium).then(|| schema.key());
        Chunk { columns, bytes: 0, covered: Covered::default(), key, positions: BTreeMap::new() }
    }

    /// Adds a row of a message.
    pub(crate) fn push(&mut self, partition: u32, offset: u64, row: Decoded) {
        if let Some(key) = &self.key {
            let key = key.iter().map(|at| row.cells[*at].clone()).collect();
            self.positions.entry(key).or_default().push(self.covered.rows.len());
        }
        self.bytes += row.bytes();
        self.covered.rows.push((partition, offset, row.op));
        self.columns.iter_mut().zip(row.cells).for_each(|(column, cell)| column.push(cell));
    }

    /// The cells of the key's last row, or None if that is a deletion. The outer None: the chunk lacks the key.
    pub(crate) fn last_row(&self, key: &[Value]) -> Option<Option<Vec<Value>>> {
        let at = *self.positions.get(key)?.last()?;
        let (.., op) = self.covered.rows[at];
        Some((op == Op::Put).then(|| self.columns.iter().map(|column| column[at].clone()).collect()))
    }

    /// The key's row after the chunk, in a table with `merge_mode = last_non_null` that has `stored` before it.
    pub(crate) fn merged_row(&self, key: &[Value], stored: Option<Vec<Value>>) -> Option<Vec<Value>> {
        let Some(all) = self.positions.get(key) else { return stored };
        let puts = all.rsplit(|at| self.covered.rows[*at].2 == Op::Delete).next().filter(|puts| !puts.is_empty())?;
        let stored = if puts.len() == all.len() { stored } else { None };
        let cell = |(number, column): (usize, &Vec<Value>)| {
            let mut versions = puts.iter().rev().map(|at| &column[*at]).chain(stored.as_ref().map(|row| &row[number]));
            versions.find(|cell| !cell.is_null()).cloned().unwrap_or(Value::Null)
        };
        Some(self.columns.iter().enumerate().map(cell).collect())
    }

    /// Notes a message that could not be decoded.
    pub(crate) fn skip(&mut self, partition: u32, offset: u64, cause: &str) {
        self.bytes += cause.len() as u64;
        self.covered.skipped.insert((partition, offset), format!("skipped offset {offset}: {cause}"));
    }

    /// Notes a message whose rows may leave the table different from the upstream one.
    pub(crate) fn doubt(&mut self, partition: u32, offset: u64, doubt: &str) {
        self.bytes += doubt.len() as u64;
        self.covered.doubted.insert((partition, offset), format!("applied offset {offset}, but {doubt}"));
    }

    /// Declares that the chunk holds every message of `offsets`. They continue the partition's earlier ones.
    pub(crate) fn cover(&mut self, partition: u32, offsets: Range<u64>, epoch: Option<Epoch>) {
        if offsets.is_empty() {
            return;
        }
        let epochs = &mut self.covered.epochs;
        match epoch {
            Some(new) if epochs.get(&partition).is_some_and(|old| old.number == new.number) => {}
            Some(new) => _ = epochs.insert(partition, new),
            None => _ = epochs.remove(&partition),
        }
        match self.covered.ranges.last_mut() {
            Some((last, range)) if *last == partition => range.end = offsets.end,
            _ => self.covered.ranges.push((partition, offsets)),
        }
    }

    /// Whether it has the size of a write. With one more row of the largest size it would still fit into half a frame.
    pub(crate) fn is_full(&self, options: &Options) -> bool {
        let messages = self.covered.rows.len() + self.covered.skipped.len();
        let bytes_max = (options.rpc_frame_bytes / 4).min(options.source_batch_bytes);
        messages as u64 >= options.write_batch_rows || self.bytes >= bytes_max
    }

    /// Empties the chunk and returns its rows. None: it covers no offset.
    pub(crate) fn take(&mut self, table: &TableDef) -> Result<Option<Rows>> {
        if self.covered.ranges.is_empty() {
            return Ok(None);
        }
        let schema = &table.schema;
        let Chunk { columns, covered, .. } = std::mem::replace(self, Chunk::new(schema));
        let arrays = columns.iter().zip(schema.columns()).map(|(cells, of)| Value::to_array(cells, of.column_type));
        let batch = RecordBatch::try_new(schema.to_arrow(), arrays.collect()).map_err(unfit)?;
        let shares = split(&batch, table)?.into_iter().map(|share| {
            let all = || (0..batch.num_rows() as u32).collect();
            (share.region, share.positions.map_or_else(all, |positions| positions.values().to_vec()))
        });
        let shares = shares.collect();
        Ok(Some(Rows { schema_version: schema.version, batch, shares, covered }))
    }
}

impl Rows {
    pub(crate) fn epochs(&self) -> &BTreeMap<u32, Epoch> {
        &self.covered.epochs
    }

    /// What `region` lacks of the chunk, if it is at `stored`. None: it has everything.
    pub(crate) fn share(&self, region: RegionId, stored: &Offsets) -> Result<Option<Delivery>> {
        let Covered { ranges, rows, skipped, doubted, .. } = &self.covered;
        let mut spans = Vec::new();
        for &(partition, Range { start, end: to }) in ranges {
            let Some(from) = stored.next(partition).filter(|from| *from >= start) else {
                let message = format!("region {region} is before offset {start} of partition {partition}");
                return Err(Error::invalid(Invalid::Mismatch, message));
            };
            if from < to {
                let messages = (partition, from)..(partition, to);
                let reports = skipped.range(messages.clone()).chain(doubted.range(messages.clone()));
                let last_skipped = reports.max().map(|(_, report)| report.clone());
                let skipped = skipped.range(messages).count() as u64;
                spans.push(Span { partition, from, to, skipped, last_skipped });
            }
        }
        if spans.is_empty() {
            return Ok(None);
        }
        let mut positions = self.shares.get(&(region.number() as usize)).cloned().unwrap_or_default();
        positions.retain(|at| {
            let (partition, offset, _) = rows[*at as usize];
            stored.next(partition) <= Some(offset)
        });
        let ops: Bytes = positions.iter().map(|at| rows[*at as usize].2 as u8).collect();
        let rows = match positions.len() {
            0 => Bytes::new(),
            all if all == rows.len() => encode_batch(&self.batch),
            _ => encode_batch(&take_record_batch(&self.batch, &UInt32Array::from(positions)).map_err(unfit)?),
        };
        let (schema_version, expected) = (self.schema_version, Vec::new());
        let write = WriteRequest { schema_version, rows, ops, expected, request: None, acknowledged: 0, file: None };
        Ok(Some(Delivery { spans, write }))
    }
}

fn unfit(err: ArrowError) -> Error {
    Error::invalid(Invalid::Evaluation, format!("decoded messages do not fit the table: {err}"))
}
