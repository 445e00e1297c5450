//! A node's cache of decoded blocks. Decoding a block costs far more than finding a row in it.
//!
//! Only key lookups and short reads use it, because a full scan would evict everything and get no hits. The blocks of a
//! deleted file stay until they are evicted. A sixteenth of the cache holds [merge orders](super::overlap).
//! Three sixteenths hold [verified bytes](super::fetch) that the next read is likely to need.

use std::fmt;
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{OptionsBuilder, Weighter};

use super::overlap::{MergeOrder, OrderId};
use crate::storage::rows::Rows;
use crate::types::Key;

/// Typical size of a block, to estimate the number of entries.
const BLOCK_BYTES: u64 = 64 << 10;

/// A constant, because eviction must not depend on the machine.
const SHARDS: usize = 8;

/// Decoded blocks of a node's files.
pub struct BlockCache {
    // The hasher has no seed, so eviction is deterministic.
    blocks: Cache<BlockId, Arc<Rows>, Bytes, BuildHasherDefault<DefaultHasher>>,
    orders: Cache<OrderId, Arc<MergeOrder>, Bytes, BuildHasherDefault<DefaultHasher>>,
    spans: Cache<SpanId, bytes::Bytes, Bytes, BuildHasherDefault<DefaultHasher>>,
    /// How many files were opened.
    files: AtomicU64,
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

/// A file's number, and some of its bytes.
type SpanId = (u64, std::ops::Range<u64>);

/// Weighs entries by their memory.
#[derive(Clone)]
struct Bytes;

impl Weighter<BlockId, Arc<Rows>> for Bytes {
    fn weight(&self, _: &BlockId, rows: &Arc<Rows>) -> u64 {
        let keys: usize = rows.keys.iter().map(|key| key.0.len() + size_of::<Key>()).sum();
        (size_of::<Rows>() + rows.bytes() + keys + rows.len() * 9) as u64
    }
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
        let of_spans = options(bytes / 16 * 3, 1);
        let spans = Cache::with_options(of_spans, Bytes, BuildHasherDefault::default(), DefaultLifecycle::default());
        Arc::new(BlockCache { blocks, orders, spans, files: AtomicU64::default() })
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
