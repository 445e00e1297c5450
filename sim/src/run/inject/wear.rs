//! Flips a bit of a stored file, or lets other programs take disk space or CPU time.

use engine::types::NodeId;

use super::Injector;
use crate::disk::{Class, SimDisk};
use crate::oracle::owed::reserve_of;
use crate::run::hub::It;
use crate::scenario::wear::{StoredFile, Wear};

/// A crowded disk is at least this large, so that its reserve has room for votes and flushes.
const CROWDED_BYTES_MIN: u64 = 1 << 20;

/// The bytes of a log record without its payload.
const RECORD_HEADER: usize = 48;

impl Injector {
    /// Returns whether it changed a machine.
    pub(in crate::run) fn wear(&self, wear: &Wear) -> bool {
        let mut has_hit = false;
        for node in self.resolve("step", wear.node(), It::default()) {
            match wear {
                Wear::Corrupt { file, .. } => has_hit |= self.corrupt(node, *file).is_some(),
                Wear::SlowCpu { per_row, lasts, .. } => {
                    self.cluster.cpus().slow_down(node, per_row.duration(), lasts.map(|lasts| lasts.duration()));
                    self.hub.note("fault", &format!("fault step: {node} needs {per_row} for each row"));
                    has_hit |= per_row.ms > 0;
                }
                Wear::Crowd { room, .. } => {
                    let disk = self.cluster.disk(node);
                    let total = CROWDED_BYTES_MIN.max(2 * (disk.used() + room));
                    disk.crowd(total, reserve_of(total) + room);
                    self.hub.note("fault", &format!("fault step: {node} has {room} bytes above its reserve"));
                    has_hit = true;
                }
            }
        }
        has_hit
    }

    fn corrupt(&self, node: NodeId, kind: StoredFile) -> Option<()> {
        let disk = self.cluster.disk(node);
        let rotten = disk.rotten();
        let mut files = settled_files(disk, kind);
        files.retain(|(path, len)| *len > 0 && !rotten.contains(path));

        let (path, len) = self.draw("step", "corrupted file", &Vec::from_iter(&files))?;
        let offset = self.hub.draws().range(format_args!("strike/step/corrupted byte/{node}/{path}"), 0..*len);
        disk.corrupt(path, offset).then_some(())?;
        if kind == StoredFile::Small {
            self.shared().corrupted_small_files.push((node, path.clone(), offset));
        }
        self.hub.note("fault", &format!("fault step: a bit flips in byte {offset} of {path} on {node}"));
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
    files.retain(|file| kind_of(&file.path) == Some(kind));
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
