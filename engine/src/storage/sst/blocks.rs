//! Reads a file block by block, through the cache.
//!
//! Missed blocks share one decoder if they are many, or if their row group is small. Otherwise each is read from its own
//! [pages](super::pages). If the cache will not keep such a block, only its key columns are decoded whole.
//!
//! An UPDATE reads whole rows, and then the region looks up some of their columns. Such a lookup uses the cached whole rows.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use parquet::arrow::push_decoder::ParquetPushDecoder;

use super::cache::BlockId;
use super::fetch::{Access, CACHED_GROUP_ROWS};
use super::pages::Pages;
use super::reader::{Content, Span};
use super::{damaged, unreadable};
use crate::error::Result;
use crate::storage::rows::{self, Rows};
use crate::storage::scan::FEW_BLOCKS;
use crate::types::{FlatKeys, Key};

pub(super) struct Blocks {
    /// The remaining blocks.
    left: VecDeque<(BlockId, Source)>,
    decoder: Option<ParquetPushDecoder>,
    schema: SchemaRef,
}

/// Where the rows of a block come from.
enum Source {
    Cache(Arc<Rows>),
    Decoder,
    Pages,
}

impl Blocks {
    /// Prepares to read the ascending `columns` of `spans`. `keys` ascend, and are the only wanted ones if they are given.
    pub(super) fn new(
        content: &Content,
        columns: &[usize],
        schema: &SchemaRef,
        spans: &[Span],
        keys: Option<&[Key]>,
    ) -> Result<Blocks> {
        let (cache, file) = &content.cache;
        let columns: Arc<[usize]> = columns.into();
        let mut left = VecDeque::new();
        let mut misses: BTreeMap<usize, usize> = BTreeMap::new();
        for Span { group, blocks } in spans {
            for block in blocks.clone() {
                let id = BlockId { file: *file, group: *group, block, columns: columns.clone() };
                let cached = match (cache.get(&id), keys) {
                    (None, Some(keys)) if is_large(content, *group) => from_whole_rows(content, &id, keys, schema)?,
                    (cached, _) => cached,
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

    /// Rows of the next block, and the number examined. They include those whose key `is_wanted`, and the last one.
    pub(super) async fn next(
        &mut self,
        content: &Content,
        is_wanted: &(dyn Fn(&[u8]) -> bool + Sync),
    ) -> Result<Option<(Arc<Rows>, usize)>> {
        let Some((id, source)) = self.left.pop_front() else { return Ok(None) };
        let cache = &content.cache.0;
        let batch = match source {
            Source::Cache(rows) => {
                let count = rows.len();
                return Ok(Some((rows, count)));
            }
            Source::Decoder => {
                let decoder = self.decoder.as_mut().expect("it was made for these blocks");
                let batch = content.decode_as(decoder, Access::Lookup).await?;
                batch.ok_or_else(|| damaged(&content.path, "it has fewer rows than its index says"))?
            }
            Source::Pages => {
                let columns = content.with_versions(&id.columns);
                let pages = Pages::read(content, id.group, id.block, &columns).await?;
                if !cache.admits()
                    && let Some(picked) = few_wanted(content, &pages, is_wanted)?
                {
                    let rows = content.with_keys(&pages.decode(&columns, Some(&picked))?, &id.columns, &self.schema)?;
                    let rows = Arc::new(rows);
                    if id.columns.len() == content.index.schema.columns().len() {
                        cache.put_excerpt(id, rows.clone());
                    }
                    return Ok(Some((rows, pages.rows())));
                }
                pages.decode(&columns, None)?
            }
        };

        let rows = Arc::new(content.with_keys(&batch, &id.columns, &self.schema)?);
        let block = &content.index.groups[id.group].blocks[id.block];
        assert_eq!(rows.keys.first(), Some(block), "a batch does not match the expected block");
        cache.put(id, rows.clone());
        Ok(Some((rows, batch.num_rows())))
    }
}

/// Whether single blocks of the row group can be read, and are much cheaper than all of it.
fn is_large(content: &Content, group: usize) -> bool {
    content.sectors.is_some() && content.index.groups[group].rows >= CACHED_GROUP_ROWS
}

/// The rows of `keys` in the block `id`, and its last row, if the cache has them with all columns.
fn from_whole_rows(content: &Content, id: &BlockId, keys: &[Key], schema: &SchemaRef) -> Result<Option<Arc<Rows>>> {
    let (cache, group) = (&content.cache.0, &content.index.groups[id.group]);
    let (first, last) = (&group.blocks[id.block], group.blocks.get(id.block + 1).unwrap_or(&group.last_key));
    let keys = &keys[keys.partition_point(|key| key < first)..keys.partition_point(|key| key <= last)];

    let whole = BlockId { columns: (0..content.index.schema.columns().len()).collect(), ..id.clone() };
    let has_keys = |excerpt: &Arc<Rows>| keys.iter().all(|key| excerpt.keys.binary_search(key).is_ok());
    let Some(cached) = cache.get(&whole).or_else(|| cache.excerpt(&whole).filter(has_keys)) else { return Ok(None) };

    let mut picked: Vec<usize> = cached.of(keys).map(|(_, row)| row).chain([cached.len() - 1]).collect();
    picked.dedup();
    let broken = |err| unreadable(&content.path, err);
    let found = cached.picked(&picked).map_err(broken)?;
    let cells = id.columns.iter().map(|at| found.batch.column(*at).clone()).collect();
    let batch = rows::batch(schema.clone(), cells, picked.len()).map_err(broken)?;
    Ok(Some(Arc::new(Rows { batch, ..found })))
}

/// The positions of the wanted rows, and of the last key, which shows the scan's progress. None: most rows are wanted.
fn few_wanted(
    content: &Content,
    pages: &Pages<'_>,
    is_wanted: &(dyn Fn(&[u8]) -> bool + Sync),
) -> Result<Option<Vec<usize>>> {
    let mut columns = content.index.schema.key();
    columns.sort_unstable();
    let keys = FlatKeys::of(&pages.decode(&columns, None)?, &content.key_in(&columns));
    let last = keys.get(keys.len() - 1);
    let picked: Vec<usize> =
        (0..keys.len()).filter(|row| is_wanted(keys.get(*row)) || keys.get(*row) == last).collect();
    Ok((picked.len() <= keys.len() / 2).then_some(picked))
}
