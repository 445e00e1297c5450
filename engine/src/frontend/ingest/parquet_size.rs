//! Measures the rows of a Parquet file without holding them.
//!
//! Dictionaries, runs, shared prefixes and compression let a file of a few hundred bytes decode to many gigabytes. The
//! footer gives the size of the values of fixed width. Texts are counted one by one, unless the writer has recorded
//! their sum.

use std::sync::Arc;

use parquet::arrow::ProjectionMask;
use parquet::basic::{ConvertedType, Encoding, Type};
use parquet::column::reader::ColumnReaderImpl;
use parquet::data_type::{ByteArray, ByteArrayType};
use parquet::errors::Result;
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData};
use parquet::file::reader::ChunkReader;
use parquet::file::serialized_reader::SerializedPageReader;

/// What an element of a list takes beside its value: its levels, its offset, and its place in the list's text.
const ELEMENT_BYTES: u64 = 32;
/// About how many bytes are held while texts are counted.
const STEP_BYTES: u64 = 16 << 20;
/// The most rows that are held meanwhile.
const STEP_ROWS: u64 = 1_024;

/// About the bytes that `columns` of the first `rows` rows take when they are decoded. The count stops once it exceeds
/// `most`.
pub fn decoded_bytes<R: ChunkReader + Clone + 'static>(
    content: &R,
    footer: &ParquetMetaData,
    columns: &ProjectionMask,
    mut rows: u64,
    most: u64,
) -> Result<u64> {
    let mut bytes = 0_u64;
    for group in footer.row_groups() {
        let all = count(group.num_rows());
        let wanted = rows.min(all);
        rows -= wanted;
        for (leaf, metadata) in group.columns().iter().enumerate() {
            if columns.leaf_included(leaf) && bytes <= most {
                bytes = bytes.saturating_add(Chunk { metadata, rows: all }.bytes(content, wanted, most - bytes)?);
            }
        }
    }
    Ok(bytes)
}

/// The bytes of an average row in the widest row group, of those `columns` that expand although texts are read as
/// views. The count stops once it exceeds `most`.
pub(in crate::frontend) fn expanding_row_bytes<R: ChunkReader + Clone + 'static>(
    content: &R,
    footer: &ParquetMetaData,
    columns: &ProjectionMask,
    most: u64,
) -> Result<u64> {
    let mut widest = 0;
    for group in footer.row_groups() {
        let rows = count(group.num_rows());
        let mut bytes = 0_u64;
        for (leaf, metadata) in group.columns().iter().enumerate() {
            let chunk = Chunk { metadata, rows };
            if columns.leaf_included(leaf) && chunk.expands() {
                bytes = bytes.saturating_add(chunk.bytes(content, rows, most.saturating_mul(rows))?);
            }
        }
        widest = widest.max(bytes.div_ceil(rows.max(1)));
    }
    Ok(widest)
}

/// One leaf column of one row group.
struct Chunk<'a> {
    metadata: &'a ColumnChunkMetaData,
    rows: u64,
}

impl Chunk<'_> {
    /// Whether its values can be large, and no view would share them.
    fn expands(&self) -> bool {
        let column = self.metadata.column_descr();
        let is_nested = column.path().parts().len() > 1 || column.max_rep_level() > 0;
        is_nested || column.physical_type() == Type::FIXED_LEN_BYTE_ARRAY || self.has_prefixes()
    }

    fn has_prefixes(&self) -> bool {
        self.metadata.encodings().any(|encoding| encoding == Encoding::DELTA_BYTE_ARRAY)
    }

    /// The decoded size of the first `rows` rows, or any number above `most`.
    fn bytes<R: ChunkReader + Clone + 'static>(&self, content: &R, rows: u64, most: u64) -> Result<u64> {
        let share = |whole: u64| (u128::from(whole) * u128::from(rows) / u128::from(self.rows.max(1))) as u64;
        let fixed = share(self.fixed_bytes());
        if self.metadata.column_type() != Type::BYTE_ARRAY || rows == 0 || fixed > most {
            return Ok(fixed);
        }

        let stored = share(count(self.metadata.uncompressed_size()));
        let texts = match self.metadata.unencoded_byte_array_data_bytes() {
            // pyarrow leaves shared prefixes out of this sum.
            Some(recorded) if rows == self.rows && !self.has_prefixes() => count(recorded),
            // One page of such a chunk may not fit in memory.
            _ if stored > most => stored,
            _ => self.text_bytes(content, rows, most - fixed)?,
        };
        Ok(fixed.saturating_add(texts))
    }

    /// The decoded size of all rows, without the content of texts.
    fn fixed_bytes(&self) -> u64 {
        let column = self.metadata.column_descr();
        let width = match (column.physical_type(), column.converted_type()) {
            (Type::BOOLEAN, _) | (_, ConvertedType::INT_8 | ConvertedType::UINT_8) => 1,
            (_, ConvertedType::INT_16 | ConvertedType::UINT_16) => 2,
            (Type::INT32 | Type::FLOAT | Type::BYTE_ARRAY, _) => 4,
            (Type::INT64 | Type::INT96 | Type::DOUBLE, _) => 8,
            (Type::FIXED_LEN_BYTE_ARRAY, _) => count(column.type_length().into()),
        };
        match column.max_rep_level() {
            0 => self.rows.saturating_mul(width),
            _ => count(self.metadata.num_values()).saturating_mul(width + ELEMENT_BYTES),
        }
    }

    /// The lengths of the texts in the first `rows` rows, until they exceed `most`.
    fn text_bytes<R: ChunkReader + Clone + 'static>(&self, content: &R, mut rows: u64, most: u64) -> Result<u64> {
        // A text refers to its page or its dictionary. Only one with a prefix is copied, and it can be as long as its
        // page.
        let stored = count(self.metadata.uncompressed_size());
        let row_bytes = if self.has_prefixes() { stored } else { stored / self.rows };
        let step = (STEP_BYTES / row_bytes.saturating_add(self.fixed_bytes() / self.rows).max(1)).clamp(1, STEP_ROWS);

        let pages = SerializedPageReader::new(Arc::new(content.clone()), self.metadata, self.rows as usize, None)?;
        let mut reader = ColumnReaderImpl::<ByteArrayType>::new(self.metadata.column_descr_ptr(), Box::new(pages));
        let mut bytes = 0;
        while rows > 0 && bytes <= most {
            let (mut texts, mut definitions, mut repetitions) = (Vec::new(), Vec::new(), Vec::new());
            let wanted = rows.min(step) as usize;
            let (read, _, levels) =
                reader.read_records(wanted, Some(&mut definitions), Some(&mut repetitions), &mut texts)?;
            if levels == 0 {
                break;
            }
            rows -= read as u64;
            bytes += texts.iter().map(ByteArray::len).sum::<usize>() as u64;
        }
        Ok(bytes)
    }
}

/// A damaged footer can have a negative count.
fn count(stored: i64) -> u64 {
    u64::try_from(stored).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use arrow::array::{ArrayRef, FixedSizeBinaryArray, ListArray, RecordBatch, StringArray};
    use arrow::buffer::OffsetBuffer;
    use arrow::datatypes::{DataType, Field};
    use bytes::Bytes;
    use parquet::arrow::ArrowWriter;
    use parquet::basic::{Compression, ZstdLevel};
    use parquet::file::metadata::ParquetMetaDataReader;
    use parquet::file::properties::{EnabledStatistics, WriterProperties};

    use super::*;

    /// Each file has 100 rows of 1,000 bytes, in two row groups.
    #[test]
    fn each_encoding_counts_with_its_decoded_size() {
        let text = "x".repeat(1_000);
        let texts: ArrayRef = Arc::new(StringArray::from(vec![text.as_str(); 100]));
        let fixed: ArrayRef = Arc::new(FixedSizeBinaryArray::try_from_iter([text.as_bytes(); 100].iter()).unwrap());
        let item = Arc::new(Field::new_list_field(DataType::Utf8, false));
        let halves = Arc::new(StringArray::from(vec![&text[..500]; 200]));
        let lists: ArrayRef = Arc::new(ListArray::new(item, OffsetBuffer::from_lengths([2; 100]), halves, None));

        for (cells, encoding, row_bytes, expanding) in [
            (&texts, None, 1_004, 0),
            (&texts, Some(Encoding::PLAIN), 1_004, 0),
            (&texts, Some(Encoding::DELTA_BYTE_ARRAY), 1_004, 1_004),
            (&fixed, None, 1_000, 1_000),
            (&lists, None, 1_072, 1_072),
        ] {
            for statistics in [EnabledStatistics::None, EnabledStatistics::Page] {
                let mut properties = WriterProperties::builder()
                    .set_compression(Compression::ZSTD(ZstdLevel::default()))
                    .set_statistics_enabled(statistics)
                    .set_max_row_group_row_count(Some(50));
                if let Some(encoding) = encoding {
                    properties = properties.set_dictionary_enabled(false).set_encoding(encoding);
                }
                let batch = RecordBatch::try_from_iter([("v", cells.clone())]).unwrap();
                let mut writer = ArrowWriter::try_new(Vec::new(), batch.schema(), Some(properties.build())).unwrap();
                writer.write(&batch).unwrap();
                let content = Bytes::from(writer.into_inner().unwrap());
                let footer = ParquetMetaDataReader::new().parse_and_finish(&content).unwrap();

                let all = ProjectionMask::all();
                let bytes = |columns, rows, most| decoded_bytes(&content, &footer, columns, rows, most).unwrap();
                let case = format!("{}, {encoding:?}, {statistics:?}", cells.data_type());
                assert_eq!(bytes(&all, 100, u64::MAX), 100 * row_bytes, "{case}");
                assert_eq!(bytes(&all, 60, u64::MAX), 60 * row_bytes, "{case}");
                assert!((2_001..60 * row_bytes).contains(&bytes(&all, 100, 2_000)), "{case}");
                assert_eq!(bytes(&ProjectionMask::none(1), 100, u64::MAX), 0, "{case}");
                assert_eq!(expanding_row_bytes(&content, &footer, &all, u64::MAX).unwrap(), expanding, "{case}");
            }
        }
    }
}
