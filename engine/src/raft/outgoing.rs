//! Reads the files of a snapshot for its transfer, and verifies each one.
//!
//! A failed transfer starts again from its first file. So a file that has failed must read correctly before the next
//! transfer begins. Otherwise the only copy of a damaged region would be sent again and again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use seedbed_io::runtime::sleep;

use super::machine::SnapshotFile;
use crate::disk::{Disk, File, Open, read_sound};
use crate::error::{Error, Result};
use crate::options::Options;
use crate::types::ReplicaId;

/// The longest backoff after a failed file or install is `retry_max_ms` times this.
const BACKOFF_FACTOR_MAX: u32 = 16;

/// A peer may fail this many installs in a row before its leader backs off.
const FAILED_INSTALLS_MAX: u32 = 5;

pub(super) struct FileReader<'a> {
    file: &'a SnapshotFile,
    source: Arc<dyn File>,
    offset: u64,
    hasher: crc32fast::Hasher,
}

impl<'a> FileReader<'a> {
    pub(super) async fn open(disk: &dyn Disk, file: &'a SnapshotFile) -> Result<FileReader<'a>> {
        let source = disk.open(&file.path, Open::Read).await.map_err(|err| Error::io(&err, &file.path))?;
        Ok(FileReader { file, source, offset: 0, hasher: crc32fast::Hasher::new() })
    }

    /// The next piece with its offset. The last piece of a damaged file is an error.
    pub(super) async fn next_piece(&mut self, options: &Options) -> Result<Option<(u64, Bytes)>> {
        let (file, offset) = (self.file, self.offset);
        if offset >= file.len {
            return Ok(None);
        }

        let len = options.snapshot_piece().min(file.len - offset) as usize;
        let bytes = read_sound(&*self.source, offset, len).await.map_err(|err| Error::io(&err, &file.path))?;
        self.hasher.update(&bytes);
        self.offset += bytes.len() as u64;
        if bytes.is_empty() || self.offset == file.len && self.hasher.clone().finalize() != file.checksum {
            let message = "its content changed after it was written (found while sending a snapshot)".to_string();
            return Err(Error::Damaged { file: file.path.clone(), message });
        }
        Ok(Some((offset, bytes)))
    }
}

/// For each peer, the transfers since it last installed a snapshot.
#[derive(Default)]
pub(crate) struct FailedInstalls(Mutex<BTreeMap<ReplicaId, Transfers>>);

#[derive(Clone, Copy, Default)]
struct Transfers {
    started: u32,
    /// Those that have sent all their files.
    sent: u32,
}

impl FailedInstalls {
    /// Counts a new transfer. Returns the wait before it, if the peer keeps failing.
    pub(super) fn start(&self, peer: ReplicaId, options: &Options) -> Option<Duration> {
        let mut counts = self.counts();
        let transfers = counts.entry(peer).or_default();
        transfers.started = transfers.started.saturating_add(1);

        // A peer that is away costs only the first message, and must not wait long when it returns.
        let factor = 2u32.saturating_pow(transfers.sent.saturating_sub(FAILED_INSTALLS_MAX)).min(BACKOFF_FACTOR_MAX);
        let backoff = Duration::from_millis(options.retry_max_ms).saturating_mul(factor);
        (transfers.started > FAILED_INSTALLS_MAX).then_some(backoff)
    }

    pub(super) fn record(&self, peer: ReplicaId, is_installed: bool) {
        let mut counts = self.counts();
        if is_installed {
            counts.remove(&peer);
        } else {
            counts.entry(peer).or_default().sent += 1;
        }
    }

    /// Fails with `Damaged` if the peer keeps failing to install.
    pub(super) fn check(&self, peer: ReplicaId) -> Result<()> {
        if self.counts().get(&peer).is_none_or(|transfers| transfers.sent < FAILED_INSTALLS_MAX) {
            return Ok(());
        }
        let file = format!("the snapshot for replica {peer}");
        Err(Error::Damaged { file, message: "its node has repeatedly failed to install it".into() })
    }

    fn counts(&self) -> MutexGuard<'_, BTreeMap<ReplicaId, Transfers>> {
        self.0.lock()
    }
}

/// The file that has ended the last transfer to a peer.
#[derive(Default)]
pub(super) struct FailedFile {
    path: Option<String>,
    backoff: Duration,
}

impl FailedFile {
    pub(super) fn record(&mut self, file: &SnapshotFile) {
        self.path = Some(file.path.clone());
    }

    /// Reads the failed file again, if `files` still has it. Each failed check doubles the backoff before the next one.
    pub(super) async fn check(&mut self, disk: &dyn Disk, files: &[SnapshotFile], options: &Options) -> Result<()> {
        if let Some(file) = files.iter().find(|file| Some(&file.path) == self.path.as_ref()) {
            sleep(self.backoff).await;
            let longest = Duration::from_millis(options.retry_max_ms).saturating_mul(BACKOFF_FACTOR_MAX);
            self.backoff = (2 * self.backoff).max(Duration::from_millis(options.retry_min_ms)).min(longest);

            let mut reader = FileReader::open(disk, file).await?;
            while reader.next_piece(options).await?.is_some() {}
        }
        *self = FailedFile::default();
        Ok(())
    }
}
