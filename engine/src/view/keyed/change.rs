//! The change of one feeder row, as the leg of a join or a top-N sends it.
//!
//! A row whose key changes gives two changes, which may go to two regions.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, BinaryBuilder, RecordBatch, RecordBatchOptions, UInt32Array};
use arrow::compute::SortOptions;
use arrow::datatypes::SchemaRef;
use datafusion::common::float_semantics::normalize_floats;
use serde::Deserialize;

use crate::error::Result;
use crate::sql::{KeyedPlan, Operator};
use crate::types::{FlatKeys, Key, Sequence};
use crate::view::entry::{Item, put_slice};
use crate::view::expression::cells;
use crate::view::layout::Layout;
use crate::view::order::key_order;
use crate::view::select::Passed;

/// A row before and after. In a join, each is its cells, encoded as a key. In a top-N, each is a *candidate*: its sort
/// keys, its cells, its id, and the length of its sort keys. So candidates differ, and sort in the order of the top-N.
#[derive(Clone, Copy, Deserialize)]
pub(super) struct Change<'a> {
    /// The leg in one byte, the feeder's row key, and in append mode the sequence. No id is a prefix of another.
    pub id: &'a [u8],
    pub was: Option<&'a [u8]>,
    pub is: Option<&'a [u8]>,
}

impl<'a> Change<'a> {
    pub(super) fn decode((_, change): &Item<'a>, layout: &Layout) -> Result<Change<'a>> {
        let change = postcard::from_bytes(change).ok().filter(|change: &Change| !change.id.is_empty());
        change.ok_or_else(|| layout.wrong(&"a changed row"))
    }

    /// The change of the number of rows.
    pub(super) fn rows(&self) -> i64 {
        i64::from(self.is.is_some()) - i64::from(self.was.is_some())
    }
}

/// The part of a candidate that starts with its cells.
pub(super) fn cells_of(candidate: &[u8]) -> &[u8] {
    candidate.last_chunk().and_then(|start| candidate.get(u32::from_be_bytes(*start) as usize..)).unwrap_or_default()
}

/// Turns the outputs of a leg into a delta.
#[derive(Debug)]
pub(in crate::view) struct Encoder {
    leg: u8,
    /// The number of columns in the key.
    keys: usize,
    /// Whether a row with a NULL in its key can be in a result.
    keeps_nulls: bool,
    /// In a top-N, the direction of each sort key.
    order: Option<Vec<SortOptions>>,
}

impl Encoder {
    pub(in crate::view) fn new(plan: &KeyedPlan, leg: u32) -> Encoder {
        let (keeps_nulls, order) = match &plan.operator {
            Operator::Join { left_legs, keeps_left, .. } => (*keeps_left && (leg as usize) < *left_legs, None),
            Operator::Top { order, .. } => (true, Some(order.clone())),
        };
        let leg = u8::try_from(leg).expect("a view has at most 256 legs");
        Encoder { leg, keys: plan.keys.len(), keeps_nulls, order }
    }

    /// The delta, in the order of its keys. `ids` names the feeder row of each passed row.
    pub(in crate::view) fn encode(&self, passed: &Passed, ids: &[(&Key, Sequence)], delta: &SchemaRef) -> RecordBatch {
        let flat = |columns: &[ArrayRef]| FlatKeys::of_columns(columns.iter(), ids.len());
        let (key_columns, rest) = passed.outputs.split_at(self.keys);
        let (sorted, values) = rest.split_at(self.order.as_ref().map_or(0, Vec::len));
        let key_columns: Vec<ArrayRef> = key_columns.iter().map(normalize_floats).collect();
        let keys = flat(&key_columns);
        let sorted: Vec<FlatKeys> = sorted.chunks(1).map(flat).collect();
        let values = flat(values);

        let can_match = |row: &usize| self.keeps_nulls || key_columns.iter().all(|column| column.is_valid(*row));
        // The rows are encoded in the feeder's order, which reads memory sequentially.
        let mut order: Vec<usize> = (0..ids.len()).filter(can_match).collect();
        order.sort_by(|a, b| ids[*a].cmp(&ids[*b]).then_with(|| keys.get(*a).cmp(keys.get(*b))));

        let mut taken = Vec::with_capacity(order.len());
        // An id has a leg and a sequence besides its key, and a change has up to seven bytes of lengths.
        let bytes = order.iter().map(|row| ids[*row].0.0.len() + values.get(*row).len() + 16).sum();
        let mut changes = BinaryBuilder::with_capacity(order.len(), bytes);
        let [mut id, mut change, mut candidate] = [const { Vec::new() }; 3];
        for versions in order.chunk_by(|a, b| ids[*a] == ids[*b] && keys.get(*a) == keys.get(*b)) {
            let first = versions[0];
            let was = Some(first).filter(|row| passed.signs[*row] < 0);
            let is = Some(versions[versions.len() - 1]).filter(|row| passed.signs[*row] > 0);
            let is_same = |all: &FlatKeys| was.map(|row| all.get(row)) == is.map(|row| all.get(row));
            if is_same(&values) && sorted.iter().all(is_same) {
                continue;
            }

            self.put_id(&mut id, ids[first]);
            change.clear();
            put_slice(&mut change, &id);
            for row in [was, is] {
                change.push(u8::from(row.is_some()));
                match (row, &self.order) {
                    (None, _) => {}
                    (Some(row), None) => put_slice(&mut change, values.get(row)),
                    (Some(row), Some(order)) => {
                        let sorted = sorted.iter().map(|all| all.get(row)).zip(order);
                        put_candidate(&mut candidate, sorted, values.get(row), &id);
                        put_slice(&mut change, &candidate);
                    }
                }
            }
            changes.append_value(&change);
            taken.push(first as u32);
        }

        let by_key = UInt32Array::from(key_order(taken.len(), |at| keys.get(taken[at] as usize)));
        let taken = UInt32Array::from_iter_values(by_key.values().iter().map(|at| taken[*at as usize]));
        let changes: ArrayRef = Arc::new(changes.finish());
        let columns = key_columns.iter().map(|column| cells(column, &taken)).chain([cells(&changes, &by_key)]);
        let options = RecordBatchOptions::new().with_row_count(Some(taken.len()));
        RecordBatch::try_new_with_options(delta.clone(), columns.collect(), &options).expect("the columns of the key")
    }

    fn put_id(&self, id: &mut Vec<u8>, (key, sequence): (&Key, Sequence)) {
        id.clear();
        id.push(self.leg);
        id.extend_from_slice(&key.0);
        if sequence > Sequence(0) {
            id.extend_from_slice(&sequence.0.to_be_bytes());
        }
    }
}

fn put_candidate<'a>(
    out: &mut Vec<u8>,
    sorted: impl Iterator<Item = (&'a [u8], &'a SortOptions)>,
    cells: &[u8],
    id: &[u8],
) {
    out.clear();
    for (key, way) in sorted {
        // A value starts with 1, or with 254 once it is inverted.
        match key {
            [0] => out.push(if way.nulls_first { 0 } else { u8::MAX }),
            _ if way.descending => out.extend(key.iter().map(|byte| !byte)),
            _ => out.extend_from_slice(key),
        }
    }
    let start = out.len() as u32;
    [cells, id, &start.to_be_bytes()].into_iter().for_each(|piece| out.extend_from_slice(piece));
}
