//! The checksum by which a region recognises an ingested file.
//!
//! Regions store it, so it must be the same in every release. It covers the names of the columns and the values of the
//! cells. It does not depend on the order of the columns, on Arrow's layout, or on the width or unit of a type.
//!
//! The values of a file's partition folders and of a pandas range index are part of its checksum.
//!
//! Store format 1 used a checksum of the Arrow IPC encoding. A region does not know which kind it holds: the frontend
//! sends the checksum of values, and the one of format 1 if the region refuses that.

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{
    ArrowPrimitiveType, DataType, Date32Type, Decimal256Type, Float64Type, Int64Type, TimeUnit, UInt64Type,
};
use arrow::error::ArrowError;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use crc32fast::Hasher;

use crate::error::{Error, Invalid, Result};
use crate::protocol::load::Piece;
use crate::protocol::region::FileName;
use crate::types::{TableId, try_encode_batch, with_one_nan};

/// Rows that are converted and hashed at a time.
const ROWS: usize = 1_024;

/// A file that is being ingested.
#[derive(Clone, Debug)]
pub(in crate::frontend) struct IngestedFile {
    /// Its name.
    pub name: String,
    /// The checksum of its values.
    checksum: u32,
    /// The checksum that store format 1 has for it.
    format_1_checksum: u32,
    /// Of a file in pieces: the piece, and the table that got the earlier ones.
    pub piece: Option<(Piece, TableId)>,
}

impl IngestedFile {
    /// The file `name` with `rows`. `format_1_rows`: the same file as a release of format 1 read it. Neither has a
    /// dictionary.
    pub(crate) fn new(name: &str, rows: &RecordBatch, format_1_rows: &RecordBatch) -> Result<IngestedFile> {
        let refused = |err: &dyn std::fmt::Display| {
            Error::invalid(Invalid::WrongType, format!("file {name:?} has a column of an unsupported type: {err}"))
        };
        let format_1_checksum = crc32fast::hash(&try_encode_batch(format_1_rows).map_err(|err| refused(&err))?);
        let mut checksum = Checksum::of_columns(rows.schema_ref().fields().iter().map(|field| field.name().as_str()));
        checksum.add(rows).map_err(|err| refused(&err))?;
        Ok(IngestedFile { name: name.to_string(), checksum: checksum.finish(), format_1_checksum, piece: None })
    }

    /// A piece of a file for `table`.
    pub(crate) fn piece(piece: Piece, table: TableId) -> IngestedFile {
        let (name, checksum) = (piece.name.clone(), piece.checksum);
        IngestedFile { name, checksum, format_1_checksum: checksum, piece: Some((piece, table)) }
    }

    /// How a write names it.
    pub(crate) fn named(&self) -> FileName {
        match &self.piece {
            Some((piece, _)) => piece.file_name(),
            None => FileName { name: self.name.clone(), checksum: self.checksum },
        }
    }

    /// How a write of format 1 named it. That format had no pieces.
    pub(crate) fn named_in_format_1(&self) -> Option<FileName> {
        self.piece.is_none().then(|| FileName { name: self.name.clone(), checksum: self.format_1_checksum })
    }

    /// The ids of its `rows` rows in a table without a key.
    pub(crate) fn row_ids(&self, rows: usize) -> Result<ArrayRef> {
        let first = self.piece.as_ref().map_or(0, |(piece, _)| piece.rows.start);
        crate::frontend::write::row_id::of_file(&self.name, self.checksum, first, rows)
    }
}

/// Computes the checksum of a file batch by batch. The result does not depend on where the batches end.
pub(in crate::frontend) struct Checksum {
    columns: Vec<(String, Hasher)>,
    rows: u64,
}

impl Checksum {
    /// For batches with columns of these names, in this order.
    pub(crate) fn of_columns<'a>(names: impl IntoIterator<Item = &'a str>) -> Checksum {
        let column = |name: &str| {
            let (mut bytes, mut hasher) = (Vec::new(), Hasher::new());
            put(&mut bytes, b'c', Some(name));
            hasher.update(&bytes);
            (name.to_string(), hasher)
        };
        Checksum { columns: names.into_iter().map(column).collect(), rows: 0 }
    }

    /// Adds the next rows, which have no dictionary.
    pub(crate) fn add(&mut self, rows: &RecordBatch) -> Result<(), ArrowError> {
        let mut bytes = Vec::new();
        for ((_, hasher), cells) in self.columns.iter_mut().zip(rows.columns()) {
            for start in (0..cells.len()).step_by(ROWS) {
                put_cells(&mut bytes, &cells.slice(start, ROWS.min(cells.len() - start)))?;
                hasher.update(&bytes);
                bytes.clear();
            }
        }
        self.rows += rows.num_rows() as u64;
        Ok(())
    }

    /// The checksum of all rows.
    pub(crate) fn finish(mut self) -> u32 {
        self.columns.sort_by(|(one, _), (other, _)| one.cmp(other));
        let mut hasher = Hasher::new();
        hasher.update(&self.rows.to_le_bytes());
        self.columns.iter().for_each(|(_, column)| hasher.combine(column));
        hasher.finalize()
    }
}

/// Appends a zero for NULL; for a value its kind, its length and its bytes.
fn put(bytes: &mut Vec<u8>, kind: u8, value: Option<impl AsRef<[u8]>>) {
    let Some(value) = value else { return bytes.push(0) };
    bytes.push(kind);
    bytes.extend_from_slice(&(value.as_ref().len() as u32).to_le_bytes());
    bytes.extend_from_slice(value.as_ref());
}

fn put_cells(bytes: &mut Vec<u8>, cells: &ArrayRef) -> Result<(), ArrowError> {
    let whole = |number: i128| number.to_le_bytes();
    match cells.data_type() {
        DataType::Null => bytes.resize(bytes.len() + cells.len(), 0),
        DataType::Boolean => {
            cells.as_boolean().iter().for_each(|cell| put(bytes, b'b', cell.map(|cell| [u8::from(cell)])))
        }
        DataType::UInt64 => put_as::<UInt64Type, _>(bytes, b'i', cells, |cell| whole(cell.into()))?,
        integer if integer.is_integer() => put_as::<Int64Type, _>(bytes, b'i', cells, |cell| whole(cell.into()))?,
        float if float.is_floating() => {
            put_as::<Float64Type, _>(bytes, b'f', &with_one_nan(&cast(cells, &DataType::Float64)?), f64::to_le_bytes)?;
        }
        DataType::Decimal32(_, scale)
        | DataType::Decimal64(_, scale)
        | DataType::Decimal128(_, scale)
        | DataType::Decimal256(_, scale) => {
            for cell in cast(cells, &DataType::Decimal256(76, *scale))?.as_primitive::<Decimal256Type>() {
                put(bytes, b'n', cell.map(|cell| [&cell.to_le_bytes()[..], &scale.to_le_bytes()].concat()));
            }
        }
        DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View => {
            cast(cells, &DataType::Utf8View)?.as_string_view().iter().for_each(|cell| put(bytes, b's', cell));
        }
        DataType::Binary | DataType::LargeBinary | DataType::BinaryView | DataType::FixedSizeBinary(_) => {
            cast(cells, &DataType::BinaryView)?.as_binary_view().iter().for_each(|cell| put(bytes, b's', cell));
        }
        DataType::Date32 => put_as::<Date32Type, _>(bytes, b'd', cells, |days| whole(i128::from(days) * 86_400_000))?,
        DataType::Date64 => put_as::<Int64Type, _>(bytes, b'd', cells, |milliseconds| whole(milliseconds.into()))?,
        DataType::Timestamp(unit, _) => {
            let nanoseconds: i128 = match unit {
                TimeUnit::Second => 1_000_000_000,
                TimeUnit::Millisecond => 1_000_000,
                TimeUnit::Microsecond => 1_000,
                TimeUnit::Nanosecond => 1,
            };
            put_as::<Int64Type, _>(bytes, b't', cells, |count| whole(i128::from(count) * nanoseconds))?;
        }
        // No column has such a type. A STRING column stores this text.
        _ => {
            let (texts, nulls) = (ArrayFormatter::try_new(cells, &FormatOptions::new())?, cells.logical_nulls());
            for row in 0..cells.len() {
                let is_valid = nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row));
                put(bytes, b's', is_valid.then(|| texts.value(row).try_to_string()).transpose()?);
            }
        }
    }
    Ok(())
}

/// Appends `cells`, cast to `T` without loss.
fn put_as<T: ArrowPrimitiveType, B: AsRef<[u8]>>(
    bytes: &mut Vec<u8>,
    kind: u8,
    cells: &ArrayRef,
    encode: impl Fn(T::Native) -> B,
) -> Result<(), ArrowError> {
    cast(cells, &T::DATA_TYPE)?.as_primitive::<T>().iter().for_each(|cell| put(bytes, kind, cell.map(&encode)));
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{Int64Array, ListArray, StringArray, new_null_array};

    use super::*;
    use crate::format::golden::Golden;

    fn cells(texts: &[Option<&str>], data_type: &DataType) -> ArrayRef {
        let texts: ArrayRef = Arc::new(StringArray::from(texts.to_vec()));
        let through = if let DataType::FixedSizeBinary(_) = data_type { &DataType::Binary } else { data_type };
        let cells = cast(&cast(&texts, through).unwrap(), data_type).unwrap();
        assert_eq!(cells.null_count(), texts.null_count(), "{data_type}");
        cells
    }

    fn file(columns: &[(&str, &ArrayRef)]) -> IngestedFile {
        let rows = RecordBatch::try_from_iter(columns.iter().map(|(name, cells)| (*name, (*cells).clone()))).unwrap();
        IngestedFile::new("file", &rows, &rows).unwrap()
    }

    /// Two values, and the types that can hold them.
    fn kinds() -> Vec<([&'static str; 2], Vec<DataType>)> {
        use DataType::*;
        let times = [TimeUnit::Second, TimeUnit::Millisecond, TimeUnit::Microsecond, TimeUnit::Nanosecond];
        vec![
            (["true", "false"], vec![Boolean]),
            (["1", "127"], vec![Int8, Int16, Int32, Int64, UInt8, UInt16, UInt32, UInt64]),
            (["0.5", "NaN"], vec![Float32, Float64]),
            (["1.25", "-3"], vec![Decimal32(9, 2), Decimal64(12, 2), Decimal128(9, 2), Decimal256(50, 2)]),
            (["ab", "cd"], vec![Utf8, LargeUtf8, Utf8View, Binary, LargeBinary, BinaryView, FixedSizeBinary(2)]),
            (["1969-12-31", "2024-02-29"], vec![Date32, Date64]),
            (["1969-12-31T23:59:59", "2024-02-29T12:00:01"], times.map(|unit| Timestamp(unit, None)).to_vec()),
            (["12:00:01", "00:00:00"], vec![Time64(TimeUnit::Microsecond)]),
        ]
    }

    #[test]
    fn the_checksum_follows_the_values_and_not_their_layout() {
        for ([one, other], types) in kinds() {
            let of = |cells: ArrayRef| file(&[("a", &cells)]).checksum;
            let first = of(cells(&[Some(one), None, Some(other)], &types[0]));
            for data_type in &types {
                let longer = cells(&[None, Some(one), None, Some(other), Some(one)], data_type);
                assert_eq!(of(longer.slice(1, 3)), first, "{data_type}");
                for changed in
                    [[Some(other), None, Some(one)], [Some(one), Some(other), None], [Some(one), None, Some(one)]]
                {
                    assert_ne!(of(cells(&changed, data_type)), first, "{data_type} {changed:?}");
                }
            }
        }
        let numbers = |last| Arc::new(Int64Array::from_iter_values((0..3_000).chain([last]))) as ArrayRef;
        let (x, y) = (numbers(1), numbers(2));
        assert_eq!(file(&[("a", &x), ("b", &y)]).checksum, file(&[("b", &y), ("a", &x)]).checksum);
        assert_ne!(file(&[("a", &x), ("b", &y)]).checksum, file(&[("b", &x), ("a", &y)]).checksum);
        let nulls = |data_type| file(&[("a", &new_null_array(&data_type, 2))]).checksum;
        assert_eq!(nulls(DataType::Null), nulls(DataType::Utf8));
    }

    /// If only the second checksum of a line changes, Arrow's IPC writer has changed. Files that format 1 remembers
    /// would no longer be recognised: keep the earlier writer for that checksum.
    #[test]
    fn golden_bytes() {
        let mut columns: Vec<ArrayRef> = Vec::new();
        for ([one, other], types) in kinds() {
            columns.extend(types.iter().map(|data_type| cells(&[Some(one), None, Some(other)], data_type)));
        }
        columns.push(Arc::new(Int64Array::from(vec![1, 2])));
        columns.push(Arc::new(ListArray::from_iter_primitive::<Int64Type, _, _>([Some([Some(1), None]), None])));
        let add = |golden: Golden, (number, cells): (usize, &ArrayRef)| {
            let IngestedFile { checksum, format_1_checksum, .. } = file(&[("a", cells)]);
            golden.bytes(
                &format!("column {number:02}"),
                &[checksum.to_be_bytes(), format_1_checksum.to_be_bytes()].concat(),
            )
        };
        columns.iter().enumerate().fold(Golden::default(), add).check("ingest");
    }
}
