//! Standalone replicas on a disk in memory, for tests.

use std::sync::Arc;

use tokio::sync::Semaphore;

use super::{BlockCache, Buffer, Region, ReplicaSpec};
use crate::catalog::TableDef;
use crate::disk::memory::MemoryDisk;
use crate::disk::{Disk, Open, read_whole};
use crate::event::Events;
use crate::options::Options;
use crate::raft::{Machine, Snapshot, SnapshotFile};
use crate::types::{Incarnation, NodeId, RegionId, ReplicaId};

/// Creates or reopens the replica `id` of the first region of `table`.
pub(super) async fn open(disk: &MemoryDisk, id: u64, table: &TableDef, options: Options) -> Arc<Region> {
    let spec = spec(disk, id, options);
    disk.create_dir(&spec.folder).await.unwrap();
    Region::create(spec, RegionId::new(table.id, 0), table).await.unwrap()
}

pub(super) fn spec(disk: &MemoryDisk, id: u64, options: Options) -> ReplicaSpec {
    ReplicaSpec {
        replica: ReplicaId(id),
        folder: format!("replicas/{id}"),
        incarnation: Incarnation(1),
        disk: Arc::new(disk.clone()),
        buffer: Buffer::new(&options, Events::of(NodeId(1))),
        blocks: BlockCache::new(options.block_cache_bytes),
        options: Arc::new(options),
        events: Events::of(NodeId(1)),
        compactions: Arc::new(Semaphore::new(1)),
        fills: Arc::default(),
    }
}

/// `snapshot` as it arrives at `region`.
pub(super) async fn received(disk: &MemoryDisk, region: &Region, snapshot: Snapshot) -> Snapshot {
    let folder = region.prepare_install().await.unwrap();
    let mut files = Vec::new();
    for (number, file) in snapshot.files.iter().enumerate() {
        let path = format!("{folder}/{number}");
        let bytes = read_whole(disk, &file.path).await.unwrap();
        disk.open(&path, Open::Create).await.unwrap().write_at(0, bytes).await.unwrap();
        files.push(SnapshotFile { path, ..file.clone() });
    }
    Snapshot { files, ..snapshot }
}
