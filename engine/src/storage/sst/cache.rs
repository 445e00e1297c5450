//! Blocks of files as they were decoded, for reads of few rows: to decode a block takes a hundred times as long as to find a row in
//! it.
//!
//! A node has one cache for all its files. Only reads of certain keys and of few blocks use it: whoever reads a table from one end
//! to the other would push out what others need, and find nothing himself.
//!
//! A sixteenth of the cache keeps the [order](super::overlap) in which overlapping files merge.
//!
//! Blocks of a file that is gone stay until others need their room.

use std::fmt;
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{OptionsBuilder, Weighter};

use super::overlap::{MergeOrder, OrderId};
use crate::storage::rows::Rows;
use crate::types::Key;

/// What a block takes, about: the cache is laid out for so many.
const BLOCK_BYTES: u64 = 64 << 10;

/// Parts of the cache that are locked each for itself. A constant: what is pushed out must not depend on the machine.
const SHARDS: usize = 8;

/// Decoded blocks of a node's files.
pub struct BlockCache {
    // The hasher has no seed, for the same reason.
    blocks: Cache<BlockId, Arc<Rows>, Bytes, BuildHasherDefault<DefaultHasher>>,
    orders: Cache<OrderId, Arc<MergeOrder>, Bytes, BuildHasherDefault<DefaultHasher>>,
    /// How many files were opened.
    files: AtomicU64,
}

/// Names some columns of a block.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct BlockId {
    /// As [`BlockCache::file`] gave it.
    pub(super) file: u64,
    pub(super) group: usize,
    pub(super) block: usize,
    /// Positions in the file.
    pub(super) columns: Arc<[usize]>,
}

/// How much memory blocks take.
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

impl BlockCache {
    /// A cache for so many bytes of decoded rows; 0: it keeps nothing.
    pub fn new(bytes: u64) -> Arc<BlockCache> {
        let options = |bytes: u64, shards: usize| {
            OptionsBuilder::new()
                .weight_capacity(bytes)
                .estimated_items_capacity((bytes / BLOCK_BYTES) as usize)
                .shards(shards)
                .build()
                .expect("both capacities are given")
        };
        let (of_blocks, of_orders) = (options(bytes - bytes / 16, SHARDS), options(bytes / 16, 1));
        let blocks = Cache::with_options(of_blocks, Bytes, BuildHasherDefault::default(), DefaultLifecycle::default());
        let orders = Cache::with_options(of_orders, Bytes, BuildHasherDefault::default(), DefaultLifecycle::default());
        Arc::new(BlockCache { blocks, orders, files: AtomicU64::default() })
    }

    /// A number that no other file has here.
    pub(super) fn file(&self) -> u64 {
        self.files.fetch_add(1, Ordering::Relaxed)
    }

    pub(super) fn get(&self, id: &BlockId) -> Option<Arc<Rows>> {
        self.blocks.get(id)
    }

    pub(super) fn put(&self, id: BlockId, rows: Arc<Rows>) {
        self.blocks.insert(id, rows);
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
