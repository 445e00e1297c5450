//! Decodes one block from its own Parquet pages.
//!
//! Parquet's decoder is made for scans. For each column it creates two zstd contexts, and decodes the dictionary even
//! if the wanted pages do not use it. For one block, that costs more than the rows do. So the pages are fetched and
//! decompressed here, and Parquet only turns them into arrays.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use arrow::array::{RecordBatch, RecordBatchReader};
use arrow::compute::concat_batches;
use bytes::Bytes;
use parquet::arrow::arrow_reader::{ParquetRecordBatchReader, RowGroups, RowSelection};
use parquet::arrow::{ProjectionMask, parquet_to_arrow_field_levels};
use parquet::basic::{Compression, Encoding};
use parquet::column::page::{Page, PageIterator, PageMetadata, PageReader};
use parquet::errors::ParquetError;
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData, RowGroupMetaData};
use parquet::file::serialized_reader::SerializedPageReader;

use super::reader::Content;
use super::{damaged, unreadable};
use crate::error::Result;

/// The pages that have the rows of one block. A column is decompressed when it is first decoded.
pub(super) struct Pages<'a> {
    content: &'a Content,
    group: usize,
    /// The block's rows within its row group.
    rows: Range<usize>,
    /// By the column's position in the file: the dictionary if it is used, a [`gap`], and the pages.
    columns: BTreeMap<usize, VecDeque<Page>>,
    decompressed: BTreeSet<usize>,
}

impl<'a> Pages<'a> {
    /// Reads `columns` of a block. The file must have an offset index.
    pub(super) async fn read(content: &'a Content, group: usize, block: usize, columns: &[usize]) -> Result<Pages<'a>> {
        let block_rows = content.index.block_rows as usize;
        let rows = block * block_rows..((block + 1) * block_rows).min(content.index.groups[group].rows as usize);
        let mut pages = Pages { content, group, rows, columns: BTreeMap::new(), decompressed: BTreeSet::new() };

        let located: Option<Vec<_>> = columns.iter().map(|column| pages.locate(*column)).collect();
        let located = located.ok_or_else(|| damaged(&content.path, "its offset index lacks a page"))?;
        let (ranges, rows_before): (Vec<_>, Vec<_>) = located.into_iter().unzip();
        let mut with_dictionary = Vec::new();
        for ((column, bytes), before) in columns.iter().zip(content.fetch_together(&ranges).await?).zip(rows_before) {
            let mut own = pages.parse(*column, bytes).map_err(|err| unreadable(&content.path, err))?;
            if own.iter().any(|page| matches!(page.encoding(), Encoding::RLE_DICTIONARY | Encoding::PLAIN_DICTIONARY)) {
                with_dictionary.push(*column);
            }
            if before > 0 {
                own.push_front(gap(before));
            }
            pages.columns.insert(*column, own);
        }

        let dictionary = |chunk: &ColumnChunkMetaData| chunk.byte_range().0..chunk.data_page_offset() as u64;
        let ranges: Vec<_> = with_dictionary.iter().map(|column| dictionary(pages.chunk(*column))).collect();
        for (column, bytes) in with_dictionary.into_iter().zip(content.fetch_together(&ranges).await?) {
            let mut own = pages.parse(column, bytes).map_err(|err| unreadable(&content.path, err))?;
            own.extend(pages.columns.remove(&column).unwrap_or_default());
            pages.columns.insert(column, own);
        }
        Ok(pages)
    }

    /// The number of the block's rows.
    pub(super) fn rows(&self) -> usize {
        self.rows.len()
    }

    /// Decodes the ascending `columns` of all rows of the block, or of those at the ascending positions `picked`.
    pub(super) fn decode(&mut self, columns: &[usize], picked: Option<&[usize]>) -> Result<RecordBatch> {
        for column in columns {
            self.decompress(*column).map_err(|err| unreadable(&self.content.path, err))?;
        }

        let Range { start, end } = self.rows;
        let ranges: Vec<Range<usize>> = match picked {
            Some(picked) => picked.iter().map(|row| start + row..start + row + 1).collect(),
            None => vec![self.rows.clone()],
        };
        let count = picked.map_or(self.rows(), <[usize]>::len);
        let selection = RowSelection::from_consecutive_ranges(ranges.into_iter(), end);

        let footer = &self.content.footer;
        let decoded = || -> Result<RecordBatch, ParquetError> {
            let mask = ProjectionMask::roots(footer.parquet_schema(), columns.iter().copied());
            let levels = parquet_to_arrow_field_levels(footer.parquet_schema(), mask, Some(footer.schema().fields()))?;
            let reader = ParquetRecordBatchReader::try_new_with_row_groups(&levels, &*self, count, Some(selection))?;
            let schema = reader.schema();
            Ok(concat_batches(&schema, &reader.collect::<Result<Vec<_>, _>>()?)?)
        };
        let batch = decoded().map_err(|err| unreadable(&self.content.path, err))?;
        if batch.num_rows() != count {
            return Err(damaged(&self.content.path, "it has fewer rows than its index says"));
        }
        Ok(batch)
    }

    fn chunk(&self, column: usize) -> &ColumnChunkMetaData {
        self.metadata().row_group(self.group).column(column)
    }

    /// The bytes of the column's pages that have the block's rows, and the number of rows before those pages.
    fn locate(&self, column: usize) -> Option<(Range<u64>, u32)> {
        let all = self.metadata().page_index()?.offset_index(self.group, column)?.page_locations();
        let page_of = |row: usize| all.partition_point(|page| page.first_row_index as usize <= row).checked_sub(1);
        let (first, last) = (&all[page_of(self.rows.start)?], &all[page_of(self.rows.end - 1)?]);
        let bytes = first.offset as u64..last.offset as u64 + last.compressed_page_size as u64;
        Some((bytes, first.first_row_index as u32))
    }

    /// Splits `bytes` into pages.
    fn parse(&self, column: usize, bytes: Bytes) -> Result<VecDeque<Page>, ParquetError> {
        // Without a codec, the page reader returns each page as it is stored.
        let chunk = self.chunk(column);
        let stored = ColumnChunkMetaData::builder(chunk.column_descr_ptr())
            .set_compression(Compression::UNCOMPRESSED)
            .set_data_page_offset(0)
            .set_total_compressed_size(bytes.len() as i64)
            .build()?;
        SerializedPageReader::new(Arc::new(bytes), &stored, self.num_rows(), None)?.collect()
    }

    fn decompress(&mut self, column: usize) -> Result<(), ParquetError> {
        if !self.decompressed.insert(column) {
            return Ok(());
        }
        let compression = self.chunk(column).compression();
        let pages = self.columns.get_mut(&column).expect("only columns that were read are decoded");
        // A gap has no bytes.
        for page in pages.iter_mut().filter(|page| !page.buffer().is_empty()) {
            match (page, compression) {
                (_, Compression::UNCOMPRESSED) => {}
                (Page::DataPage { buf, .. } | Page::DictionaryPage { buf, .. }, Compression::ZSTD(_)) => {
                    *buf = self.content.cache.0.decompress(buf)?.into();
                }
                _ => return Err(ParquetError::General("a page has a format that no SST has".into())),
            }
        }
        Ok(())
    }
}

/// Stands for the `rows` rows before the pages that were read. The decoder skips it without looking inside.
fn gap(rows: u32) -> Page {
    Page::DataPage {
        buf: Bytes::new(),
        num_values: rows,
        encoding: Encoding::PLAIN,
        def_level_encoding: Encoding::RLE,
        rep_level_encoding: Encoding::RLE,
        statistics: None,
    }
}

impl RowGroups for Pages<'_> {
    fn num_rows(&self) -> usize {
        self.rows.end
    }

    fn column_chunks(&self, column: usize) -> Result<Box<dyn PageIterator>, ParquetError> {
        Ok(Box::new(OneChunk(self.columns.get(&column).cloned().map(Chunk))))
    }

    fn row_groups(&self) -> Box<dyn Iterator<Item = &RowGroupMetaData> + '_> {
        Box::new(std::iter::once(self.metadata().row_group(self.group)))
    }

    fn metadata(&self) -> &ParquetMetaData {
        self.content.footer.metadata()
    }
}

/// The chunks of a column, for a read of one row group.
struct OneChunk(Option<Chunk>);

impl Iterator for OneChunk {
    type Item = Result<Box<dyn PageReader>, ParquetError>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(Ok(Box::new(self.0.take()?)))
    }
}

impl PageIterator for OneChunk {}

/// The unread pages of a column.
struct Chunk(VecDeque<Page>);

impl Iterator for Chunk {
    type Item = Result<Page, ParquetError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.0.pop_front().map(Ok)
    }
}

impl PageReader for Chunk {
    fn get_next_page(&mut self) -> Result<Option<Page>, ParquetError> {
        Ok(self.0.pop_front())
    }

    fn peek_next_page(&mut self) -> Result<Option<PageMetadata>, ParquetError> {
        // No column is nested, so each value is a row.
        Ok(self.0.front().map(|page| {
            let rows = page.is_data_page().then(|| page.num_values() as usize);
            PageMetadata { num_rows: rows, num_levels: rows, is_dict: page.is_dictionary_page() }
        }))
    }

    fn skip_next_page(&mut self) -> Result<(), ParquetError> {
        self.0.pop_front();
        Ok(())
    }
}
