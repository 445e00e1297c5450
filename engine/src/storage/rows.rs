//! Sorted batches of row versions: the output of memtables, SSTs and the merge.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, RecordBatchOptions, UInt8Array, UInt64Array};
use arrow::buffer::BooleanBuffer;
use arrow::compute::{concat, filter_record_batch, interleave};
use arrow::datatypes::{
    DataType, Field, Schema as ArrowSchema, SchemaRef, TimeUnit, TimestampMicrosecondType, TimestampMillisecondType,
    TimestampNanosecondType, TimestampSecondType,
};
use arrow::error::ArrowError;

use crate::types::{Key, Op, Sequence};

/// Name of the column that holds a row's sequence, in files and in replies.
pub(crate) const SEQUENCE_COLUMN: &str = "__sequence";
/// Name of the column that holds a row's op, in files and in replies.
pub(crate) const OP_COLUMN: &str = "__op";

/// Consecutive rows are copied as a whole if they form stretches of at least this many, on average.
const STRETCH_ROWS: usize = 64;

/// Rows in the order (key ascending, sequence descending). All parts have the same length.
#[derive(Clone, Debug)]
pub struct Rows {
    /// Some columns of the table; possibly none.
    pub batch: RecordBatch,
    /// The row keys.
    pub keys: Vec<Key>,
    /// The version of each row.
    pub sequences: Vec<Sequence>,
    /// Whether each version is a put or a tombstone. The fields of a tombstone are NULL.
    pub ops: Vec<Op>,
}

impl Rows {
    /// Number of rows.
    pub fn len(&self) -> usize {
        self.keys.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// `len` rows starting at `from`. The columns are not copied.
    pub fn slice(&self, from: usize, len: usize) -> Rows {
        Rows {
            batch: self.batch.slice(from, len),
            keys: self.keys[from..from + len].to_vec(),
            sequences: self.sequences[from..from + len].to_vec(),
            ops: self.ops[from..from + len].to_vec(),
        }
    }

    /// The rows at `picked`, in that order.
    pub(crate) fn picked(&self, picked: &[usize]) -> Result<Rows, ArrowError> {
        let places: Vec<(usize, usize)> = picked.iter().map(|row| (0, *row)).collect();
        let columns: Vec<usize> = (0..self.batch.num_columns()).collect();
        Ok(Rows {
            batch: gather(&[&self.batch], &places, &columns, &self.batch.schema())?,
            keys: picked.iter().map(|row| self.keys[*row].clone()).collect(),
            sequences: picked.iter().map(|row| self.sequences[*row]).collect(),
            ops: picked.iter().map(|row| self.ops[*row]).collect(),
        })
    }

    /// Finds the ascending `keys`. Yields ascending pairs of a position in `keys` and a matching row.
    pub(crate) fn of<'a>(&'a self, keys: &'a [Key]) -> impl Iterator<Item = (usize, usize)> + 'a {
        let start = self.keys.first().map_or(0, |first| keys.partition_point(|key| key < first));
        let end = self.keys.last().map_or(0, |last| keys.partition_point(|key| key <= last));
        let mut next = 0;
        (start..end).flat_map(move |at| {
            let key = &keys[at];
            let start = next + less_than(&self.keys[next..], &key.0);
            next = start + self.keys[start..].iter().take_while(|found| *found == key).count();
            (start..next).map(move |row| (at, row))
        })
    }

    /// The positions of the rows in `ranges`, which ascend and are disjoint.
    pub(super) fn within(&self, ranges: &[Range<Key>]) -> Vec<usize> {
        let mut rows = Vec::new();
        let mut end = 0;
        for range in ranges.iter().take_while(|range| Some(&range.start) <= self.keys.last()) {
            let start = end + less_than(&self.keys[end..], &range.start.0);
            end = start + less_than(&self.keys[start..], &range.end.0);
            rows.extend(start..end);
        }
        rows
    }

    /// Memory of the cells, without the buffers' spare capacity.
    pub fn bytes(&self) -> usize {
        cell_bytes(&self.batch)
    }

    /// The columns, then [`SEQUENCE_COLUMN`] and [`OP_COLUMN`] where asked for.
    pub(crate) fn with_version_columns(&self, sequence: bool, op: bool) -> RecordBatch {
        let mut fields = self.batch.schema().fields().to_vec();
        let mut columns = self.batch.columns().to_vec();
        if sequence {
            fields.push(Arc::new(sequence_field()));
            columns.push(Arc::new(UInt64Array::from_iter_values(self.sequences.iter().map(|sequence| sequence.0))));
        }
        if op {
            fields.push(Arc::new(op_field()));
            columns.push(Arc::new(UInt8Array::from_iter_values(self.ops.iter().map(|op| *op as u8))));
        }
        batch(Arc::new(ArrowSchema::new(fields)), columns, self.len()).expect("the columns have the length of the rows")
    }

    pub(crate) fn filter(self, mask: &BooleanBuffer) -> Result<Rows, ArrowError> {
        assert_eq!(mask.len(), self.len());
        if mask.count_set_bits() == mask.len() {
            return Ok(self);
        }
        Ok(Rows {
            batch: filter_record_batch(&self.batch, &mask.clone().into())?,
            keys: kept(self.keys, mask),
            sequences: kept(self.sequences, mask),
            ops: kept(self.ops, mask),
        })
    }
}

/// Counts the ascending `keys` that are less than `key`, by exponential search.
pub(crate) fn less_than(keys: &[Key], key: &[u8]) -> usize {
    let is_less = |other: &Key| other.0[..] < *key;
    let mut end = 1;
    while keys.get(end - 1).is_some_and(is_less) {
        end *= 2;
    }
    end / 2 + keys[end / 2..keys.len().min(end - 1)].partition_point(is_less)
}

pub(crate) fn sequence_field() -> Field {
    Field::new(SEQUENCE_COLUMN, DataType::UInt64, false)
}

pub(crate) fn op_field() -> Field {
    Field::new(OP_COLUMN, DataType::UInt8, false)
}

/// A batch with an explicit row count, so that it may have no columns.
pub(crate) fn batch(schema: SchemaRef, columns: Vec<ArrayRef>, rows: usize) -> Result<RecordBatch, ArrowError> {
    RecordBatch::try_new_with_options(schema, columns, &RecordBatchOptions::new().with_row_count(Some(rows)))
}

/// Collects the rows at `picked` (batch, row). `columns` gives the input column for each field of `schema`.
pub(crate) fn gather(
    batches: &[&RecordBatch],
    picked: &[(usize, usize)],
    columns: &[usize],
    schema: &SchemaRef,
) -> Result<RecordBatch, ArrowError> {
    let most = picked.len().div_ceil(STRETCH_ROWS);
    let stretches = Vec::from_iter(picked.chunk_by(|a, b| *b == (a.0, a.1 + 1)).take(most + 1));
    let gathered = columns.iter().map(|at| {
        let slice = |stretch: &&[(usize, usize)]| batches[stretch[0].0].column(*at).slice(stretch[0].1, stretch.len());
        match &stretches[..] {
            [] => Ok(arrow::array::new_empty_array(batches[0].column(*at).data_type())),
            // Consecutive rows of one batch need no copy.
            [only] => Ok(slice(only)),
            few if few.len() <= most => {
                let slices: Vec<ArrayRef> = few.iter().map(slice).collect();
                concat(&Vec::from_iter(slices.iter().map(|slice| slice.as_ref())))
            }
            _ => interleave(&Vec::from_iter(batches.iter().map(|batch| batch.column(*at).as_ref())), picked),
        }
    });
    batch(schema.clone(), gathered.collect::<Result<_, _>>()?, picked.len())
}

/// Memory of the cells of `batch`. Buffers are often shared (a decoded batch is one allocation for all its columns), so
/// their capacities cannot be summed up.
pub(crate) fn cell_bytes(batch: &RecordBatch) -> usize {
    // This fails only for kinds of arrays that no column type uses.
    batch.columns().iter().map(|column| column.to_data().get_slice_memory_size().unwrap_or_default()).sum()
}

/// The raw values of a TIMESTAMP column. Panics for another type.
pub(crate) fn timestamps(column: &ArrayRef) -> &[i64] {
    match column.data_type() {
        DataType::Timestamp(TimeUnit::Second, _) => column.as_primitive::<TimestampSecondType>().values(),
        DataType::Timestamp(TimeUnit::Millisecond, _) => column.as_primitive::<TimestampMillisecondType>().values(),
        DataType::Timestamp(TimeUnit::Microsecond, _) => column.as_primitive::<TimestampMicrosecondType>().values(),
        DataType::Timestamp(TimeUnit::Nanosecond, _) => column.as_primitive::<TimestampNanosecondType>().values(),
        other => panic!("a TIME INDEX is a timestamp, not {other}"),
    }
}

fn kept<T>(all: Vec<T>, mask: &BooleanBuffer) -> Vec<T> {
    all.into_iter().zip(mask.iter()).filter_map(|(one, keep)| keep.then_some(one)).collect()
}

#[cfg(test)]
mod tests {
    use arrow::array::StringArray;

    use super::*;

    #[test]
    fn stretches_of_any_length_gather_the_picked_rows() {
        let cell = |(batch, row): (usize, usize)| (row % 5 != batch).then(|| format!("{batch}/{row}"));
        let of = |places: &[(usize, usize)]| {
            let cells: ArrayRef = Arc::new(StringArray::from_iter(places.iter().copied().map(cell)));
            RecordBatch::try_from_iter_with_nullable([("cell", cells, true)]).unwrap()
        };
        let batches = [0, 1].map(|batch| of(&Vec::from_iter((0..600).map(|row| (batch, row)))));
        for (rows, stretch) in [(0, 1), (500, 1), (500, STRETCH_ROWS - 9), (500, STRETCH_ROWS + 9), (500, 500)] {
            let picked = Vec::from_iter((0..rows).map(|row| (row / stretch % 2, row + 7)));
            let gathered = gather(&batches.each_ref(), &picked, &[0], &batches[0].schema()).unwrap();
            assert_eq!(gathered, of(&picked), "stretches of {stretch}");
        }
    }
}
