//! The index of a pandas data frame in a Parquet file.
//!
//! An index without a name is not data. A named index is an ordinary column, unless its values are evenly spaced
//! integers. pandas then writes no column and only notes the range in the file's metadata.
//!
//! Such a range gives its column if the table has one. pandas loses its values in a partitioned folder, which is then
//! refused.

use std::sync::Arc;

use arrow::array::{ArrayRef, Int64Array};
use parquet::file::metadata::FileMetaData;
use serde::Deserialize;

/// A named index that the file stores as a range.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct RangeIndex {
    pub name: String,
    pub start: i64,
    stop: i64,
    pub step: i64,
}

impl RangeIndex {
    /// The one in the metadata of a file, if there is any.
    pub(crate) fn of(file: &FileMetaData) -> Option<RangeIndex> {
        let entry = file.key_value_metadata()?.iter().find(|entry| entry.key == "pandas")?;
        RangeIndex::parse(entry.value.as_ref()?)
    }

    fn parse(json: &str) -> Option<RangeIndex> {
        let frame: serde_json::Value = serde_json::from_str(json).ok()?;
        let indexes = frame.get("index_columns")?.as_array()?;
        indexes.iter().filter(|index| index["kind"] == "range").find_map(|index| RangeIndex::deserialize(index).ok())
    }

    /// The number of its values.
    pub(crate) fn rows(&self) -> u64 {
        let is_ahead = self.step != 0 && (self.stop > self.start) == (self.step > 0);
        if is_ahead { self.stop.abs_diff(self.start).div_ceil(self.step.unsigned_abs()) } else { 0 }
    }

    /// The values of `count` rows, from the row `first` on.
    pub(crate) fn cells(&self, first: u64, count: usize) -> ArrayRef {
        // The product may wrap where the sum fits.
        let value = |row: u64| self.start.wrapping_add(self.step.wrapping_mul(row as i64));
        Arc::new(Int64Array::from_iter_values((first..first + count as u64).map(value)))
    }
}

/// Whether pandas or Dask made the column of an index that has no name.
pub(super) fn is_unnamed_index(column: &str) -> bool {
    let level = column.strip_prefix("__index_level_").and_then(|rest| rest.strip_suffix("__"));
    level.is_some_and(|level| level.parse::<u32>().is_ok()) || column == "__null_dask_index__"
}

#[cfg(test)]
mod tests {
    use arrow::array::AsArray;
    use arrow::datatypes::Int64Type;

    use super::*;

    fn range(name: &str, start: i64, stop: i64, step: i64) -> Option<RangeIndex> {
        let index = format!(r#"{{"kind": "range", "name": {name}, "start": {start}, "stop": {stop}, "step": {step}}}"#);
        RangeIndex::parse(&format!(r#"{{"index_columns": [{index}], "columns": []}}"#))
    }

    #[test]
    fn a_named_range_has_the_values_of_a_python_range() {
        for (start, stop, step, expected) in [
            (0, 3, 1, &[0, 1, 2][..]),
            (9, -1, -4, &[9, 5, 1]),
            (5, 5, -1, &[]),
            (5, 0, 1, &[]),
            (0, 5, 0, &[]),
            (i64::MIN, i64::MAX, i64::MAX, &[i64::MIN, -1, i64::MAX - 1]),
        ] {
            let index = range(r#""id""#, start, stop, step).unwrap();
            let cells = index.cells(0, index.rows() as usize);
            assert_eq!(cells.as_primitive::<Int64Type>().values()[..], *expected, "{index:?}");
        }
    }

    #[test]
    fn other_indexes_are_no_range() {
        assert_eq!(range("null", 0, 3, 1), None);
        assert_eq!(RangeIndex::parse(r#"{"index_columns": ["id"]}"#), None);
        assert_eq!(RangeIndex::parse("{"), None);
    }
}
