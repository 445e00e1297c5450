//! Reads the bytes that a decoder asks for, and verifies them.

use std::ops::Range;

use bytes::Bytes;

use super::reader::{Content, read};
use super::{SECTOR_BYTES, damaged};
use crate::error::Result;

/// A smaller row group is not worth a place in the cache.
const CACHED_GROUP_ROWS: u32 = 4_096;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    /// Reads whole column chunks and caches them. The next page of the scan starts in the same ones.
    Scan,
    /// Reads only the sectors of its blocks, and caches dictionaries.
    Lookup,
}

pub(super) struct Sectors {
    checksums: Vec<u32>,
    /// The last sector ends here, where the footer starts.
    end: u64,
}

/// A column of a row group.
struct Chunk {
    bytes: Range<u64>,
    dictionary: Range<u64>,
    checksum: u32,
    is_cached: bool,
}

impl Sectors {
    pub(crate) fn new(checksums: &[u8], end: u64) -> Sectors {
        Sectors { checksums: checksums.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect(), end }
    }

    fn around(&self, range: &Range<u64>) -> Range<u64> {
        range.start - range.start % SECTOR_BYTES..range.end.next_multiple_of(SECTOR_BYTES).min(self.end)
    }

    fn are_intact(&self, start: u64, bytes: &[u8]) -> bool {
        let mut expected = self.checksums.iter().skip((start / SECTOR_BYTES) as usize);
        bytes.chunks(SECTOR_BYTES as usize).all(|sector| expected.next() == Some(&crc32fast::hash(sector)))
    }
}

impl Content {
    /// Each range is a column chunk or a page. One read serves a run of adjacent pages.
    pub(super) async fn fetch(&self, ranges: &[Range<u64>], access: Access) -> Result<Vec<Bytes>> {
        let mut fetched = Vec::with_capacity(ranges.len());
        let (mut span, mut bytes) = (0..0, Bytes::new());
        for (at, range) in ranges.iter().enumerate() {
            if range.start < span.start || span.end < range.end {
                let chunk = self
                    .chunk_of(range)
                    .ok_or_else(|| damaged(&self.path, format_args!("bytes {range:?} belong to no column")))?;
                let mut run = range.clone();
                for next in &ranges[at + 1..] {
                    if next.start != run.end || next.end > chunk.bytes.end || run == chunk.dictionary {
                        break;
                    }
                    run.end = next.end;
                }
                (span, bytes) = self.read_around(run, &chunk, access).await?;
            }
            fetched.push(bytes.slice((range.start - span.start) as usize..(range.end - span.start) as usize));
        }
        Ok(fetched)
    }

    /// Returns a span that contains `range`, and its verified bytes.
    async fn read_around(&self, range: Range<u64>, chunk: &Chunk, access: Access) -> Result<(Range<u64>, Bytes)> {
        let len = |range: &Range<u64>| range.end - range.start;
        let sectors = self
            .sectors
            .as_ref()
            .filter(|sectors| access == Access::Lookup && len(&sectors.around(&range)) < len(&chunk.bytes));
        let span = sectors.map_or(chunk.bytes.clone(), |sectors| sectors.around(&range));
        let (cache, file) = &self.cache;
        for known in [&chunk.bytes, &span] {
            if chunk.is_cached
                && let Some(bytes) = cache.span(&(*file, known.clone()))
            {
                return Ok((known.clone(), bytes));
            }
        }

        let bytes = read(&*self.file, &self.path, span.clone()).await?;
        let is_intact = match sectors {
            Some(sectors) => sectors.are_intact(span.start, &bytes),
            None => crc32fast::hash(&bytes) == chunk.checksum,
        };
        if !is_intact {
            return Err(damaged(&self.path, format_args!("the checksum of bytes {span:?} is wrong")));
        }
        if chunk.is_cached && (access == Access::Scan || range == chunk.dictionary) {
            cache.put_span((*file, span.clone()), bytes.clone());
        }
        Ok((span, bytes))
    }

    fn chunk_of(&self, range: &Range<u64>) -> Option<Chunk> {
        // Row groups and their columns are written in order.
        let groups = self.footer.metadata().row_groups();
        let group = groups.partition_point(|group| group.column(0).byte_range().0 <= range.start).checked_sub(1)?;
        let columns = groups[group].columns();
        let column = columns.partition_point(|column| column.byte_range().0 <= range.start).checked_sub(1)?;

        let (start, len) = columns[column].byte_range();
        let index = &self.index.groups[group];
        (range.end <= start + len).then(|| Chunk {
            bytes: start..start + len,
            dictionary: start..columns[column].data_page_offset() as u64,
            checksum: index.checksums[column],
            is_cached: index.rows >= CACHED_GROUP_ROWS,
        })
    }
}
