//! Reads the bytes that a decoder asks for, and verifies them.

use std::ops::Range;

use bytes::Bytes;

use super::reader::{Content, read, read_many};
use super::{SECTOR_BYTES, damaged};
use crate::error::Result;

/// A smaller row group is not worth a place in the cache.
pub(super) const CACHED_GROUP_ROWS: u32 = 4_096;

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

/// The bytes to read for a range, which have checksums of their own.
struct Extent<'a> {
    span: Range<u64>,
    chunk: Chunk,
    /// None: the span is the whole chunk.
    sectors: Option<&'a Sectors>,
    /// Whether the bytes go into the cache.
    is_kept: bool,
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
                let chunk = self.chunk(range)?;
                let mut run = range.clone();
                for next in &ranges[at + 1..] {
                    if next.start != run.end || next.end > chunk.bytes.end || run == chunk.dictionary {
                        break;
                    }
                    run.end = next.end;
                }
                let extent = self.extent(&run, chunk, access);
                (span, bytes) = match self.cached(&extent) {
                    Some(cached) => cached,
                    None => self.verified(&extent, read(&*self.file, &self.path, extent.span.clone()).await?)?,
                };
            }
            fetched.push(part(&span, &bytes, range));
        }
        Ok(fetched)
    }

    /// Fetches the `ranges` of a lookup in one trip to the disk. Each is a dictionary, or some pages of one column.
    pub(super) async fn fetch_together(&self, ranges: &[Range<u64>]) -> Result<Vec<Bytes>> {
        let extent = |range| Ok(self.extent(range, self.chunk(range)?, Access::Lookup));
        let extents = ranges.iter().map(extent).collect::<Result<Vec<_>>>()?;
        let cached: Vec<_> = extents.iter().map(|extent| self.cached(extent)).collect();
        let missing = extents.iter().zip(&cached).filter(|(_, cached)| cached.is_none());
        let missing = missing.map(|(extent, _)| extent.span.clone()).collect();
        let mut read = read_many(&*self.file, &self.path, missing).await?.into_iter();

        let mut fetched = Vec::with_capacity(ranges.len());
        for ((range, extent), cached) in ranges.iter().zip(&extents).zip(cached) {
            let (span, bytes) = match cached {
                Some(cached) => cached,
                None => self.verified(extent, read.next().expect("each missing span was read"))?,
            };
            fetched.push(part(&span, &bytes, range));
        }
        Ok(fetched)
    }

    fn extent(&self, range: &Range<u64>, chunk: Chunk, access: Access) -> Extent<'_> {
        let len = |range: &Range<u64>| range.end - range.start;
        let sectors = self
            .sectors
            .as_ref()
            .filter(|sectors| access == Access::Lookup && len(&sectors.around(range)) < len(&chunk.bytes));
        let span = sectors.map_or(chunk.bytes.clone(), |sectors| sectors.around(range));
        let is_kept = chunk.is_cached && (access == Access::Scan || *range == chunk.dictionary);
        Extent { span, chunk, sectors, is_kept }
    }

    /// A cached span that contains the extent, and its bytes.
    fn cached(&self, Extent { span, chunk, .. }: &Extent) -> Option<(Range<u64>, Bytes)> {
        if !chunk.is_cached {
            return None;
        }
        let (cache, file) = &self.cache;
        [&chunk.bytes, span].into_iter().find_map(|known| Some((known.clone(), cache.span(&(*file, known.clone()))?)))
    }

    /// Checks the `bytes` of an extent. Returns its span with them.
    fn verified(&self, extent: &Extent, bytes: Bytes) -> Result<(Range<u64>, Bytes)> {
        let Extent { span, chunk, sectors, is_kept } = extent;
        let is_intact = match sectors {
            Some(sectors) => sectors.are_intact(span.start, &bytes),
            None => crc32fast::hash(&bytes) == chunk.checksum,
        };
        if !is_intact {
            return Err(damaged(&self.path, format_args!("the checksum of bytes {span:?} is wrong")));
        }
        if *is_kept {
            let (cache, file) = &self.cache;
            cache.put_span((*file, span.clone()), bytes.clone());
        }
        Ok((span.clone(), bytes))
    }

    fn chunk(&self, range: &Range<u64>) -> Result<Chunk> {
        self.chunk_of(range).ok_or_else(|| damaged(&self.path, format_args!("bytes {range:?} belong to no column")))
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

/// The bytes of `range`, out of those of `span`.
fn part(span: &Range<u64>, bytes: &Bytes, range: &Range<u64>) -> Bytes {
    bytes.slice((range.start - span.start) as usize..(range.end - span.start) as usize)
}
