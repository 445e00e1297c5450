//! Standalone replicas on a disk in memory, for tests.

use std::sync::Arc;

use super::{Region, RegionEngine, ReplicaSpec};
use crate::catalog::TableDef;
use crate::disk::memory::MemoryDisk;
use crate::disk::{Disk, Open, read_whole};
use crate::event::Events;
use crate::options::Options;
use crate::raft::{Machine, Snapshot, SnapshotFile};
use crate::types::{Incarnation, NodeId, RegionId, ReplicaId};

/// Creates or reopens the replica `id` of the first region of `table`.
pub(super) async fn open(disk: &MemoryDisk, id: u64, table: &TableDef, options: Options) -> Arc<Region> {
    let spec = spec(id);
    disk.create_dir(&spec.folder).await.unwrap();
    engine(disk, options).create(spec, RegionId::new(table.id, 0), table).await.unwrap()
}

/// An engine that runs one compaction at a time.
pub(super) fn engine(disk: &MemoryDisk, options: Options) -> Arc<RegionEngine> {
    let options = Arc::new(Options { compaction_jobs: 1, ..options });
    Arc::new(RegionEngine::new(Arc::new(disk.clone()), options, Events::of(NodeId(1))))
}

pub(super) fn spec(id: u64) -> ReplicaSpec {
    ReplicaSpec { replica: ReplicaId(id), folder: format!("replicas/{id}"), incarnation: Incarnation(1) }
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
