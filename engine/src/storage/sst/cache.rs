//! A node's cache of decoded blocks. Decoding a block costs far more than finding a row in it.
//!
//! Only key lookups and short reads use it, because a full scan would evict everything and get no hits. The blocks of a
//! deleted file stay until they are evicted. A sixteenth of the cache holds [merge orders](super::overlap).
//! Three sixteenths hold [verified bytes](super::fetch) that the next read is likely to need, and the rows that were
//! last read of missed blocks.

use std::fmt;
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{OptionsBuilder, Weighter};
use zstd::bulk::Decompressor;

use super::overlap::{MergeOrder, OrderId};
use crate::storage::rows::Rows;
use crate::types::Key;

/// Typical size of a block, to estimate the number of entries.
const BLOCK_BYTES: u64 = 64 << 10;

/// About the memory of an Arrow array without its cells.
const ARRAY_BYTES: usize = 256;

/// A constant, because eviction must not depend on the machine.
const SHARDS: usize = 8;

/// A full cache takes one in so many missed blocks. A block that is read often soon gets in.
const MISSES_PER_ADMISSION: u64 = 8;

/// Decoded blocks of a node's files.
pub struct BlockCache {
    // The hasher has no seed, so eviction is deterministic.
    blocks: Cache<BlockId, Arc<Rows>, Bytes, BuildHasherDefault<DefaultHasher>>,
    excerpts: Cache<Place, Arc<Excerpt>, Bytes, BuildHasherDefault<DefaultHasher>>,
    orders: Cache<OrderId, Arc<MergeOrder>, Bytes, BuildHasherDefault<DefaultHasher>>,
    spans: Cache<SpanId, bytes::Bytes, Bytes, BuildHasherDefault<DefaultHasher>>,
    /// How many files were opened.
    files: AtomicU64,
    /// How many blocks were missed while the cache was full.
    misses: AtomicU64,
    /// Idle zstd contexts. Creating one costs more than decompressing a page.
    contexts: Mutex<Vec<Decompressor<'static>>>,
}

/// Names some columns of a block.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct BlockId {
    /// From [`BlockCache::file`].
    pub(super) file: u64,
    pub(super) group: usize,
    pub(super) block: usize,
    /// Positions in the file.
    pub(super) columns: Arc<[usize]>,
}

/// The file, row group and number of a block.
type Place = (u64, usize, usize);

/// Some columns and keys of a block. Each key has all its versions there.
pub(super) struct Excerpt {
    /// Positions in the file.
    pub(super) columns: Arc<[usize]>,
    pub(super) rows: Rows,
    /// The block's last key.
    pub(super) last: Key,
}

/// A file's number, and some of its bytes.
type SpanId = (u64, std::ops::Range<u64>);

/// Weighs entries by their memory.
#[derive(Clone)]
struct Bytes;

impl Weighter<BlockId, Arc<Rows>> for Bytes {
    fn weight(&self, _: &BlockId, rows: &Arc<Rows>) -> u64 {
        weight_of(rows)
    }
}

impl Weighter<Place, Arc<Excerpt>> for Bytes {
    fn weight(&self, _: &Place, excerpt: &Arc<Excerpt>) -> u64 {
        // With few rows, the arrays themselves take more than their cells.
        weight_of(&excerpt.rows) + (excerpt.last.0.len() + excerpt.columns.len() * ARRAY_BYTES) as u64
    }
}

fn weight_of(rows: &Rows) -> u64 {
    let keys: usize = rows.keys.iter().map(|key| key.0.len() + size_of::<Key>()).sum();
    (size_of::<Rows>() + rows.bytes() + keys + rows.len() * 9) as u64
}

impl Weighter<OrderId, Arc<MergeOrder>> for Bytes {
    fn weight(&self, id: &OrderId, order: &Arc<MergeOrder>) -> u64 {
        (id.bytes() + order.bytes()) as u64
    }
}

impl Weighter<SpanId, bytes::Bytes> for Bytes {
    fn weight(&self, _: &SpanId, bytes: &bytes::Bytes) -> u64 {
        (size_of::<(SpanId, bytes::Bytes)>() + bytes.len()) as u64
    }
}

impl BlockCache {
    /// A cache with a capacity of `bytes`. With 0 it keeps nothing.
    pub fn new(bytes: u64) -> Arc<BlockCache> {
        let options = |bytes: u64, shards: usize| {
            OptionsBuilder::new()
                .weight_capacity(bytes)
                .estimated_items_capacity((bytes / BLOCK_BYTES) as usize)
                .shards(shards)
                .build()
                .expect("both capacities are given")
        };
        let (of_blocks, of_orders) = (options(bytes - bytes / 4, SHARDS), options(bytes / 16, 1));
        let blocks = Cache::with_options(of_blocks, Bytes, BuildHasherDefault::default(), DefaultLifecycle::default());
        let orders = Cache::with_options(of_orders, Bytes, BuildHasherDefault::default(), DefaultLifecycle::default());
        let (of_spans, of_excerpts) = (options(bytes / 64 * 11, 1), options(bytes / 64, 1));
        let excerpts =
            Cache::with_options(of_excerpts, Bytes, BuildHasherDefault::default(), DefaultLifecycle::default());
        let spans = Cache::with_options(of_spans, Bytes, BuildHasherDefault::default(), DefaultLifecycle::default());
        let (files, misses, contexts) = Default::default();
        Arc::new(BlockCache { blocks, excerpts, orders, spans, files, misses, contexts })
    }

    /// Allocates a file number that is unique in this cache.
    pub(super) fn file(&self) -> u64 {
        self.files.fetch_add(1, Ordering::Relaxed)
    }

    pub(super) fn get(&self, id: &BlockId) -> Option<Arc<Rows>> {
        self.blocks.get(id)
    }

    pub(super) fn put(&self, id: BlockId, rows: Arc<Rows>) {
        self.blocks.insert(id, rows);
    }

    pub(super) fn excerpt(&self, id: &BlockId) -> Option<Arc<Excerpt>> {
        self.excerpts.get(&(id.file, id.group, id.block))
    }

    /// Replaces the block's excerpt, whatever columns that has.
    pub(super) fn put_excerpt(&self, id: &BlockId, excerpt: Excerpt) {
        self.excerpts.insert((id.file, id.group, id.block), Arc::new(excerpt));
    }

    /// Whether a missed block should be decoded whole for the cache. In a full cache, it would evict another block.
    pub(super) fn admits(&self) -> bool {
        // The shards do not fill evenly.
        let has_room = self.blocks.weight() < self.blocks.capacity() / 8 * 7;
        has_room || (self.misses.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(MISSES_PER_ADMISSION)
    }

    /// Decompresses one zstd frame that states its size.
    pub(super) fn decompress(&self, frame: &[u8]) -> io::Result<Vec<u8>> {
        let size = zstd::zstd_safe::get_frame_content_size(frame).ok().flatten();
        let size =
            size.and_then(|size| i32::try_from(size).ok()).ok_or_else(|| io::Error::other("a page has no size"))?;
        let contexts = || self.contexts.lock();
        let idle = contexts().pop();
        let mut context = idle.map_or_else(Decompressor::new, Ok)?;
        let bytes = context.decompress(frame, size as usize)?;
        contexts().push(context);
        Ok(bytes)
    }

    pub(super) fn span(&self, id: &SpanId) -> Option<bytes::Bytes> {
        self.spans.get(id)
    }

    pub(super) fn put_span(&self, id: SpanId, bytes: bytes::Bytes) {
        self.spans.insert(id, bytes);
    }

    pub(super) fn order(&self, id: &OrderId) -> Option<Arc<MergeOrder>> {
        self.orders.get(id)
    }

    pub(super) fn put_order(&self, id: OrderId, order: Arc<MergeOrder>) {
        self.orders.insert(id, order);
    }
}

impl fmt::Debug for BlockCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BlockCache").field("blocks", &self.blocks.len()).field("bytes", &self.blocks.weight()).finish()
    }
}
