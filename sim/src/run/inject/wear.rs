//! Flips a bit of a stored file, or lets other programs take disk space or CPU time.

use bytes::Bytes;
use engine::types::{NodeId, RegionId, index_column};
use parquet::file::metadata::ParquetMetaDataReader;

use super::{Injection, Injector, replica_of};
use crate::disk::{Class, SimDisk};
use crate::oracle::owed::reserve_of;
use crate::run::exposure::Spot;
use crate::scenario::fault::wear::{Corrupt, Crowd, SlowCpu, StoredFile};
use crate::scenario::period::Period;

/// A crowded disk is at least this large, so that its reserve has room for votes and flushes.
const CROWDED_BYTES_MIN: u64 = 1 << 20;

/// The name of the draw that picks the file to corrupt.
pub(super) const FILE_DRAW: &str = "corrupted file";

/// The bytes of a log record without its payload.
const RECORD_HEADER: usize = 48;

/// The size of a disk under one `crowd`, or before the first.
pub(super) struct Crowding {
    /// The injection whose timer ends it. None: it stays.
    ended_by: Option<usize>,
    total: u64,
    capacity: u64,
}

impl Crowding {
    fn of(disk: &SimDisk, ended_by: Option<usize>) -> Crowding {
        Crowding { ended_by, total: disk.total_bytes(), capacity: disk.options().capacity }
    }
}

impl Injector {
    pub(super) fn slow_cpu(&self, injection: &Injection, node: NodeId, fault: &SlowCpu) {
        self.cluster.cpus().slow_down(node, fault.per_row.duration(), fault.lasts.map(Period::duration));
        if fault.per_row.duration() > self.cluster.environment().row_time() {
            self.expose(injection, Spot::Node(node), fault.lasts);
        }
    }

    pub(super) fn crowd(&self, injection: &Injection, node: NodeId, fault: &Crowd) {
        let disk = self.cluster.disk(node);
        let before = Crowding::of(disk, None);
        let total = CROWDED_BYTES_MIN.max(2 * (disk.used() + fault.room));
        disk.crowd(total, reserve_of(total) * fault.reserve_percent.unwrap_or(100) / 100 + fault.room);
        self.hub.state().record.note_crowding(node);

        let crowding = Crowding::of(disk, fault.lasts.and(self.current));
        self.shared().crowdings.entry(node).or_insert_with(|| vec![before]).push(crowding);
        if let Some(lasts) = fault.lasts {
            self.later(lasts.duration(), vec![node], |injector, node| {
                injector.uncrowd(node, |injection| Some(injection) == injector.current)
            });
        }

        self.expose(injection, Spot::Node(node), fault.lasts);
        self.watch(node);
    }

    /// Ends the node's timed crowdings whose injection `is_over`. The latest of the others applies again.
    pub(super) fn uncrowd(&self, node: NodeId, is_over: impl Fn(usize) -> bool) {
        let mut shared = self.shared();
        let Some(crowdings) = shared.crowdings.get_mut(&node) else { return };
        if crowdings.extract_if(.., |one| one.ended_by.is_some_and(&is_over)).count() > 0 {
            let Crowding { total, capacity, .. } = crowdings.last().expect("the first size stays");
            let disk = self.cluster.disk(node);
            disk.crowd(*total, capacity.saturating_sub(disk.used()));
        }
    }

    /// Returns whether a node had such a file.
    pub(super) fn corrupt(&self, injection: &Injection, fault: &Corrupt) -> bool {
        let nodes = self.nodes(&injection.name, &fault.node, injection.it);
        nodes.into_iter().filter_map(|node| self.flip_bit(injection, node, fault)).count() > 0
    }

    fn flip_bit(&self, injection: &Injection, node: NodeId, fault: &Corrupt) -> Option<()> {
        let Injection { name, reach, it, .. } = injection;
        let disk = self.cluster.disk(node);
        let (rotten, guard) = (disk.rotten(), self.guard(*reach, node));
        let mut files = settled_files(disk, fault.file);
        files.retain(|(path, len)| *len > 0 && !rotten.contains(path) && guard.as_ref().is_none_or(|may| may(path)));

        // A rule that names `it` means the files of its trigger's region.
        let is_of_a_table = matches!(fault.file, StoredFile::Sst | StoredFile::Index | StoredFile::Manifest);
        if is_of_a_table && fault.node.needs_event() && it.region.is_some_and(|region| region != RegionId::META) {
            let state = self.hub.state();
            files.retain(|(path, _)| replica_of(path).and_then(|replica| state.region_of(replica)) == it.region);
        }

        let (path, len) = self.draw(name, FILE_DRAW, &Vec::from_iter(&files))?;
        let drawn = self.hub.draws().range(format_args!("strike/{name}/corrupted byte/{node}/{path}"), 0..*len);
        let offset = fault.at_percent.map_or(drawn, |percent| len * percent.min(99) / 100);
        disk.corrupt(path, offset).then_some(())?;
        self.hub.note("fault", &format!("fault {name}: a bit flips in byte {offset} of {path} on {node}"));

        let spot = Spot::File(node, path.clone());
        if fault.file == StoredFile::Small {
            self.shared().corrupted_small_files.push((node, path.clone(), offset));
            self.expose(injection, spot, None);
        } else {
            self.expose_for_good(injection, spot);
        }
        self.watch(node);
        Some(())
    }

    /// No peer has a copy of such a file, so an operator has to put it back.
    pub(super) fn restore_small_files(&self) {
        let corrupted = std::mem::take(&mut self.shared().corrupted_small_files);
        for (node, path, offset) in corrupted {
            self.cluster.disk(node).restore(&path, offset);
        }
    }
}

/// The files of a kind, each with the length of its part in which damage cannot be taken for a torn write.
fn settled_files(disk: &SimDisk, kind: StoredFile) -> Vec<(String, u64)> {
    let mut files = disk.files();
    files.retain(|file| match kind {
        StoredFile::Index => kind_of(&file.path) == Some(StoredFile::Sst) && is_of_an_index(disk, &file.path),
        _ => kind_of(&file.path) == Some(kind),
    });
    let newest_segment = files.iter().map(|file| file.path.clone()).max().filter(|_| kind == StoredFile::Log);

    let mut settled = Vec::new();
    for file in files {
        let durable = disk.durable_read(&file.path, 0);
        let len =
            if newest_segment.as_ref() == Some(&file.path) { start_of_last_batch(&durable) } else { durable.len() };
        settled.push((file.path, len as u64));
    }
    settled
}

fn kind_of(path: &str) -> Option<StoredFile> {
    let parts: Vec<&str> = path.split('/').collect();
    match (&parts[..], Class::of(path)) {
        _ if path.ends_with(".tmp") => None,
        (["identity" | "incarnation" | "dropped"], _) => Some(StoredFile::Small),
        (["log", _], _) => Some(StoredFile::Log),
        (["replicas", _, "catalog"], _) => Some(StoredFile::Catalog),
        (["replicas", _, _, _], Class::Manifest) => Some(StoredFile::Manifest),
        (["replicas", _, _, _], Class::Sst) => Some(StoredFile::Sst),
        _ => None,
    }
}

/// Whether the SST is complete, and has the columns of an index.
fn is_of_an_index(disk: &SimDisk, path: &str) -> bool {
    let footer = ParquetMetaDataReader::new().parse_and_finish(&Bytes::from(disk.durable_read(path, 0)));
    let first = index_column(0);
    footer.is_ok_and(|footer| footer.file_metadata().schema_descr().columns().iter().any(|one| one.name() == first))
}

/// A record's header has the length of its payload at byte 8, and the number of its batch at byte 16.
fn start_of_last_batch(segment: &[u8]) -> usize {
    let (mut at, mut start) = (0, 0);
    let mut batch: &[u8] = &[];
    while let Some(header) = segment.get(at..at + RECORD_HEADER) {
        if header[16..24] != *batch {
            (start, batch) = (at, &header[16..24]);
        }
        at += RECORD_HEADER + u32::from_le_bytes([header[8], header[9], header[10], header[11]]) as usize;
    }
    start
}
