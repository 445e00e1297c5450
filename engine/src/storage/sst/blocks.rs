//! Reads a file block by block, through the cache.
//!
//! Missed blocks share one decoder if they are many, or if their row group is small. Otherwise each is read from its
//! own [pages](super::pages). If the cache will not keep such a block, only its key columns are decoded whole. Its
//! other columns are not even decompressed if it has no wanted row.
//!
//! An UPDATE reads rows, and then the region looks up some of their columns again. So a read of a few rows leaves them
//! in the cache as an [`Excerpt`]. A lookup also uses a cached block that has all columns.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use arrow::array::{RecordBatch, UInt32Array};
use arrow::compute::take_record_batch;
use arrow::datatypes::SchemaRef;
use bytes::Bytes;
use parquet::arrow::push_decoder::ParquetPushDecoder;

use super::cache::{BlockId, Excerpt};
use super::fetch::{Access, CACHED_GROUP_ROWS};
use super::pages::Pages;
use super::reader::{Content, Span};
use super::{damaged, unreadable};
use crate::error::Result;
use crate::storage::rows::{self, Rows};
use crate::storage::scan::{FEW_BLOCKS, Plan};
use crate::types::{Key, key_encoder};

/// The most rows of an excerpt.
const EXCERPT_ROWS: usize = 128;

/// At least the wanted rows of a block.
pub(super) struct Block {
    pub(super) rows: Arc<Rows>,
    /// The number of versions that were examined for them.
    pub(super) examined: usize,
    /// The block's last key, which shows a scan's progress.
    pub(super) last: Key,
}

impl Block {
    /// `rows` must end with the block's last row.
    pub(super) fn whole(rows: Arc<Rows>) -> Block {
        Block { examined: rows.len(), last: rows.keys.last().cloned().unwrap_or_default(), rows }
    }
}

pub(super) struct Blocks {
    /// The remaining blocks.
    left: VecDeque<(BlockId, Source)>,
    decoder: Option<ParquetPushDecoder>,
    schema: SchemaRef,
}

/// Where the rows of a block come from.
enum Source {
    Cache(Block),
    Decoder,
    Pages,
}

impl Blocks {
    /// Prepares to read the ascending `columns` of `spans`.
    pub(super) fn new(
        content: &Content,
        columns: &[usize],
        schema: &SchemaRef,
        spans: &[Span],
        wanted: Wanted,
    ) -> Result<Blocks> {
        let (cache, file) = &content.cache;
        let columns: Arc<[usize]> = columns.into();
        let mut left = VecDeque::new();
        let mut misses: BTreeMap<usize, usize> = BTreeMap::new();
        for Span { group, blocks } in spans {
            for block in blocks.clone() {
                let id = BlockId { file: *file, group: *group, block, columns: columns.clone() };
                let cached = match (cache.get(&id), wanted.listed()) {
                    (None, Some(keys)) if is_large(content, *group) => from_wider_rows(content, &id, keys, schema)?,
                    (cached, _) => cached.map(Block::whole),
                };
                if cached.is_none() {
                    *misses.entry(*group).or_default() += 1;
                }
                left.push_back((id, cached.map_or(Source::Decoder, Source::Cache)));
            }
        }

        let mut shared: Vec<Span> = Vec::new();
        for (id, source) in left.iter_mut().filter(|(_, source)| matches!(source, Source::Decoder)) {
            match is_large(content, id.group) && misses[&id.group] <= FEW_BLOCKS {
                true => *source = Source::Pages,
                false => Span::push(&mut shared, id.group, id.block),
            }
        }
        let decoder = match shared.is_empty() {
            true => None,
            false => {
                Some(content.decoder(content.with_versions(&columns), &shared, content.index.block_rows as usize)?)
            }
        };
        Ok(Blocks { left, decoder, schema: schema.clone() })
    }

    pub(super) async fn next(&mut self, content: &Content, wanted: Wanted<'_>) -> Result<Option<Block>> {
        let Some((id, source)) = self.left.pop_front() else { return Ok(None) };
        let cache = &content.cache.0;
        let batch = match source {
            Source::Cache(block) => return Ok(Some(block)),
            Source::Decoder => {
                let decoder = self.decoder.as_mut().expect("it was made for these blocks");
                let batch = content.decode_as(decoder, Access::Lookup).await?;
                batch.ok_or_else(|| damaged(&content.path, "it has fewer rows than its index says"))?
            }
            Source::Pages => {
                let columns = content.with_versions(&id.columns);
                let mut pages = Pages::read(content, id.group, id.block, &columns).await?;
                if !cache.admits()
                    && let Some(block) = self.few_rows(content, &id, &mut pages, wanted)?
                {
                    keep_excerpt(content, &id, &block, wanted)?;
                    return Ok(Some(block));
                }
                pages.decode(&columns, None)?
            }
        };

        let block = Block::whole(Arc::new(content.with_keys(&batch, &id.columns, &self.schema)?));
        let first = &content.index.groups[id.group].blocks[id.block];
        assert_eq!(block.rows.keys.first(), Some(first), "a batch does not match the expected block");
        if is_large(content, id.group) && id.columns.len() < content.index.schema.columns().len() {
            keep_excerpt(content, &id, &block, wanted)?;
        }
        cache.put(id, block.rows.clone());
        Ok(Some(block))
    }

    /// Decodes only the wanted rows of `pages`. None: most rows are wanted.
    fn few_rows(&self, content: &Content, id: &BlockId, pages: &mut Pages, wanted: Wanted) -> Result<Option<Block>> {
        let mut key = content.index.schema.key();
        key.sort_unstable();
        let (keys, examined) = (pages.decode(&key, None)?, pages.rows());
        let put_key = key_encoder(&keys, &content.key_in(&key));
        let Some(picked) = wanted.among(examined, examined / 2, &put_key) else { return Ok(None) };
        let mut last = Vec::new();
        put_key(&mut last, examined - 1);

        let rows = if picked.is_empty() {
            let batch = RecordBatch::new_empty(self.schema.clone());
            Rows { batch, keys: Vec::new(), sequences: Vec::new(), ops: Vec::new() }
        } else {
            let batch = pages.decode(&content.with_versions(&id.columns), Some(&picked))?;
            content.with_keys(&batch, &id.columns, &self.schema)?
        };
        Ok(Some(Block { rows: Arc::new(rows), examined, last: Key(last.into()) }))
    }
}

/// Whether single blocks of the row group can be read, and are much cheaper than all of it.
fn is_large(content: &Content, group: usize) -> bool {
    content.sectors.is_some() && content.index.groups[group].rows >= CACHED_GROUP_ROWS
}

/// Caches the wanted rows of `block`, if they are few.
fn keep_excerpt(content: &Content, id: &BlockId, block: &Block, wanted: Wanted) -> Result<()> {
    let put_key = |key: &mut Vec<u8>, row: usize| key.extend_from_slice(&block.rows.keys[row].0);
    let picked = wanted.among(block.rows.len(), EXCERPT_ROWS, put_key).unwrap_or_default();
    if picked.is_empty() {
        return Ok(());
    }

    // Copy the cells and keys. Slices would keep the buffers of the whole block alive.
    let copy = |key: &Key| Key(Bytes::copy_from_slice(&key.0));
    let positions = UInt32Array::from_iter_values(picked.iter().map(|row| *row as u32));
    let rows = Rows {
        batch: take_record_batch(&block.rows.batch, &positions).map_err(|err| unreadable(&content.path, err))?,
        keys: picked.iter().map(|row| copy(&block.rows.keys[*row])).collect(),
        sequences: picked.iter().map(|row| block.rows.sequences[*row]).collect(),
        ops: picked.iter().map(|row| block.rows.ops[*row]).collect(),
    };
    content.cache.0.put_excerpt(id, Excerpt { columns: id.columns.clone(), rows, last: copy(&block.last) });
    Ok(())
}

/// The rows of `keys` in the block `id`, if the cache has them among more columns or keys.
fn from_wider_rows(content: &Content, id: &BlockId, keys: &[Key], schema: &SchemaRef) -> Result<Option<Block>> {
    let (cache, group) = (&content.cache.0, &content.index.groups[id.group]);
    let (first, last) = (&group.blocks[id.block], group.blocks.get(id.block + 1).unwrap_or(&group.last_key));
    let keys = &keys[keys.partition_point(|key| key < first)..keys.partition_point(|key| key <= last)];

    let narrowed = |rows: &Rows, columns: &[usize], last: &Key| {
        let places: Option<Vec<usize>> = id.columns.iter().map(|at| columns.binary_search(at).ok()).collect();
        let Some(places) = places else { return Ok(None) };
        let picked: Vec<usize> = rows.of(keys).map(|(_, row)| row).collect();
        let broken = |err| unreadable(&content.path, err);
        let found = rows.picked(&picked).map_err(broken)?;
        let cells = places.iter().map(|at| found.batch.column(*at).clone()).collect();
        let batch = rows::batch(schema.clone(), cells, picked.len()).map_err(broken)?;
        // The last row counts as examined too, so that a page without rows still ends.
        Ok(Some(Block { rows: Arc::new(Rows { batch, ..found }), examined: picked.len() + 1, last: last.clone() }))
    };

    let whole = BlockId { columns: (0..content.index.schema.columns().len()).collect(), ..id.clone() };
    if let Some(Block { rows, last, .. }) = cache.get(&whole).map(Block::whole) {
        return narrowed(&rows, &whole.columns, &last);
    }
    let has_keys = |excerpt: &Arc<Excerpt>| keys.iter().all(|key| excerpt.rows.keys.binary_search(key).is_ok());
    match cache.excerpt(id).filter(has_keys) {
        Some(excerpt) => narrowed(&excerpt.rows, &excerpt.columns, &excerpt.last),
        None => Ok(None),
    }
}

/// The keys that a read wants. It finds them in a block by seeking, so that only the visited keys are encoded.
#[derive(Clone, Copy)]
pub(super) enum Wanted<'a> {
    /// These, which ascend.
    Keys(&'a [Key]),
    Of(&'a Plan),
}

impl<'a> Wanted<'a> {
    /// All wanted keys, if the read lists them.
    fn listed(self) -> Option<&'a [Key]> {
        match self {
            Wanted::Keys(keys) => Some(keys),
            Wanted::Of(plan) => plan.only.as_deref(),
        }
    }

    /// A bound below which no key from `key` on is wanted. It is `key` only if that is wanted. None: no further key is.
    fn seek<'k>(self, key: &'k [u8]) -> Option<&'k [u8]>
    where
        'a: 'k,
    {
        match self {
            Wanted::Keys(keys) => Some(&keys.get(keys.partition_point(|one| one.0[..] < *key))?.0),
            Wanted::Of(plan) => plan.seek(key),
        }
    }

    /// The positions of the wanted rows among `rows` ascending ones, unless there are more than `most`. `put_key`
    /// appends the key of a row.
    fn among(self, rows: usize, most: usize, put_key: impl Fn(&mut Vec<u8>, usize)) -> Option<Vec<usize>> {
        let encode = |key: &mut Vec<u8>, row: usize| {
            key.clear();
            put_key(key, row);
        };
        let (mut key, mut probe) = (Vec::new(), Vec::new());
        let mut picked = Vec::new();
        let mut row = 0;
        while row < rows && picked.len() <= most {
            encode(&mut key, row);
            let Some(bound) = self.seek(&key) else { break };
            if *bound == key[..] {
                picked.push(row);
            }
            row += 1;

            // Bisect for the first row at the bound.
            let mut end = if *bound == key[..] { row } else { rows };
            while row < end {
                let middle = row.midpoint(end);
                encode(&mut probe, middle);
                if probe[..] < *bound {
                    row = middle + 1;
                } else {
                    end = middle;
                }
            }
        }
        (picked.len() <= most).then_some(picked)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn a_seek_finds_all_versions_of_the_wanted_keys_and_visits_few_others() {
        // Each even number is the key of two rows.
        let bytes = |number: u16| number.to_be_bytes();
        let visited = Cell::new(0);
        let find = |numbers: &[u16], most| {
            let keys = Vec::from_iter(numbers.iter().map(|number| Key(bytes(*number).to_vec().into())));
            Wanted::Keys(&keys).among(2_048, most, |key, row| {
                visited.set(visited.get() + 1);
                key.extend(bytes(row as u16 / 2 * 2));
            })
        };
        assert_eq!(find(&[0, 7, 1_000, 2_046, 3_000], 6), Some(vec![0, 1, 1_000, 1_001, 2_046, 2_047]));
        assert!(visited.get() < 64, "{visited:?}");
        assert_eq!(find(&[0, 1_000, 2_046], 5), None);
        assert_eq!(find(&[5], 0), Some(vec![]));
    }
}
