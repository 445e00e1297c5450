//! Counts what the files of a replica hold, and what a read of them returns, for the oracle `leaks`.

use std::sync::Arc;

use engine::catalog::TableDef;
use engine::disk::{Disk, read_whole};
use engine::error::Result;
use engine::event::Events;
use engine::options::Options;
use engine::region::fill::progress::FillState;
use engine::region::side::ReplicatedState;
use engine::storage::manifest::Manifest;
use engine::storage::scan::Scan;
use engine::storage::sst::{self, BlockCache, FileMeta, Sst};
use engine::storage::version::{Flushed, Version};
use engine::types::{NodeId, ReplicaId, Sequence};
use parquet::file::metadata::ParquetMetaDataReader;

use crate::oracle::leaks::space::Holding;

/// A view of this size frees no space until its fill has ended.
const BULK_BYTES: u64 = 1 << 20;

/// Reads the trees of `replica` from a copy of its disk. `pinned` is its oldest pin now. `is_read` says whether the
/// running replica still has a file of its manifest.
pub(super) async fn measure(
    disk: &Arc<dyn Disk>,
    node: NodeId,
    replica: ReplicaId,
    pinned: Option<Sequence>,
    is_read: &dyn Fn(&FileMeta) -> bool,
) -> Result<Vec<Holding>> {
    let folder = format!("replicas/{}", replica.0);
    let Some(manifest) = Manifest::open(disk.clone(), &folder, &Options::default(), Events::of(node)).await? else {
        return Ok(Vec::new());
    };
    let state = manifest.state();
    let table: TableDef = postcard::from_bytes(&state.past.definition).expect("the replica has opened this manifest");
    let side = ReplicatedState::decode(&state.past.side)?;

    let cache = BlockCache::new(0);
    let mut ssts = Vec::new();
    for file in state.files.values().filter(|file| is_read(file)) {
        ssts.push(Sst::open(disk.as_ref(), &folder, file.clone(), &cache).await?);
    }
    let rules = Arc::new(side.rules(&Arc::new(table.schema.clone())));
    let flushed = Flushed { log_id: state.past.flushed, sequence: state.past.sequence, rules, pinned };
    let version = Version::new(flushed, ssts, state.oldest, 0);
    if side.filled.is_some_and(|filled| filled.state == FillState::Filling) && version.sst_bytes() >= BULK_BYTES {
        return Ok(Vec::new());
    }

    let upto = pinned.into_iter().fold(state.past.sequence, Sequence::min);
    let mut trees = Vec::new();
    for (index, tree) in version.trees().filter(|(_, tree)| !tree.ssts.is_empty()) {
        let name = match table.schema.indexes().iter().find(|one| Some(one.id) == index) {
            Some(index) => format!("index {} of replica {replica}", index.name),
            None => format!("replica {replica} of {}", table.name),
        };
        trees.push(Holding { name, ..measure_tree(disk.as_ref(), &folder, tree, upto).await? });
    }
    Ok(trees)
}

async fn measure_tree(disk: &dyn Disk, folder: &str, tree: &Version, upto: Sequence) -> Result<Holding> {
    let mut holding = Holding { files: tree.ssts.len(), ..Holding::default() };
    let mut rows = tree.scan(&Scan { upto, ..Scan::default() }, 8_192)?;
    while let Some(batch) = rows.next().await? {
        holding.needed_versions += batch.len() as u64;
    }

    for sst in tree.ssts.values() {
        let file = sst.meta();
        holding.versions += file.rows;
        holding.needed_versions += if file.last_sequence > upto { file.rows } else { 0 };
        holding.bytes += file.bytes;

        let columns = sst.schema()?.columns().iter().enumerate();
        let dropped = columns.filter(|(_, old)| tree.schema().columns().iter().all(|column| column.id != old.id));
        let dropped = Vec::from_iter(dropped.map(|(at, _)| at));
        if dropped.is_empty() {
            continue;
        }
        let bytes = read_whole(disk, &sst::path(folder, file.id)).await.expect("the file was opened on this copy");
        let footer = ParquetMetaDataReader::new().parse_and_finish(&bytes).expect("its footer was verified");
        let chunks = footer.row_groups().iter().flat_map(|group| dropped.iter().map(|at| group.column(*at)));
        holding.dropped_bytes += chunks.map(|chunk| chunk.byte_range().1).sum::<u64>();
    }
    Ok(holding)
}
