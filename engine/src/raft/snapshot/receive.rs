//! Receives the pieces of a snapshot into files.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use parking_lot::{Mutex, MutexGuard};
use seedbed_io::runtime::{Instant, sleep};
use tokio::sync::{Mutex as AsyncMutex, Notify, RwLock};

use super::{Head, Piece, Transfer, total_bytes};
use crate::disk::{Disk, File, Open, room_of};
use crate::error::{Error, Result};
use crate::options::Scale;
use crate::raft::machine::{Machine, Snapshot, SnapshotFile};
use crate::raft::network::decode;
use crate::raft::room;
use crate::task::spawn;
use crate::types::{ReplicaId, Vote};

/// Receives one snapshot at a time, the newest that was begun.
pub(crate) struct Receiver {
    scale: Scale,
    /// The part of a [`Head`] received so far.
    head: Mutex<Option<(Transfer, BytesMut)>>,
    open: Mutex<Option<Arc<Incoming>>>,
    /// Files that belong to no transfer any more, for [`Receiver::sweep`].
    strays: Mutex<Vec<String>>,
    /// Notified when the start of a transfer has ended, with any outcome.
    begun: Notify,
    /// A transfer holds this lock while it creates files.
    is_closed: RwLock<bool>,
}

/// Files that become strays if the start of a transfer fails or is cancelled.
struct Unowned<'a> {
    receiver: &'a Receiver,
    paths: Vec<String>,
}

impl Drop for Unowned<'_> {
    fn drop(&mut self) {
        self.receiver.strays().append(&mut self.paths);
        self.receiver.begun.notify_one();
    }
}

/// An incoming file is synced after this many bytes. One fsync at the end would take longer for a larger region, and
/// the sender would time out and start over.
const UNSYNCED: u64 = 8 << 20;

struct Incoming {
    /// When the last piece arrived.
    heard: Mutex<Instant>,
    transfer: Transfer,
    snapshot: Snapshot,
    /// The bytes that have not arrived.
    missing: AtomicU64,
    /// By number.
    files: Vec<AsyncMutex<Arriving>>,
}

/// A partly received file. Its pieces arrive in order.
struct Arriving {
    file: Arc<dyn File>,
    len: u64,
    unsynced: u64,
    unsynced_max: u64,
    /// An fsync has failed. The kernel reports that only once, and does not retry the lost pages.
    is_lost: bool,
    hasher: crc32fast::Hasher,
}

impl Arriving {
    /// Appends a piece of the file that `meta` describes.
    async fn take(&mut self, meta: &SnapshotFile, offset: u64, bytes: Bytes) -> Result<()> {
        let (len, path) = (bytes.len() as u64, &meta.path);
        if self.is_lost {
            return Err(Error::Unknown { message: format!("part of {path} was lost: the file must be sent again") });
        }
        // Skip a duplicate from an earlier attempt.
        if offset + len > self.len {
            if offset > self.len || offset + len > meta.len {
                let (there, all) = (self.len, meta.len);
                let message = format!("a snapshot file of {all} bytes continues at offset {offset}, expected {there}");
                return Err(Error::Unknown { message });
            }
            // A retry may be cut into other pieces than the attempt that arrived.
            let new = bytes.slice((self.len - offset) as usize..);
            self.file.write_at(self.len, new.clone()).await.map_err(|err| Error::io(&err, path))?;
            self.hasher.update(&new);
            self.len += new.len() as u64;
            self.unsynced += new.len() as u64;
        }
        let is_whole = self.len == meta.len;
        if self.unsynced >= self.unsynced_max || is_whole && self.unsynced > 0 {
            let synced = self.file.sync().await;
            self.is_lost |= synced.is_err();
            synced.map_err(|err| Error::io(&err, path))?;
            self.unsynced = 0;
        }
        Ok(())
    }

    /// Checks that the file is complete and durable, and has the right checksum.
    fn check(&self, meta: &SnapshotFile) -> Result<()> {
        let found = self.hasher.clone().finalize();
        if self.len == meta.len && self.unsynced == 0 && found == meta.checksum {
            return Ok(());
        }
        let (len, all, sent) = (self.len, meta.len, meta.checksum);
        let message = format!("{len} of {all} bytes arrived, with checksum {found:08x} instead of {sent:08x}");
        Err(Error::Damaged { file: meta.name.clone(), message })
    }
}

impl Receiver {
    pub(crate) fn new(scale: Scale) -> Receiver {
        let (head, open, strays) = Default::default();
        Receiver { scale, head, open, strays, begun: Notify::new(), is_closed: RwLock::default() }
    }

    /// Handles a piece for `replica`. After the last one it returns the snapshot, whose files are verified and durable.
    pub(crate) async fn take(
        &self,
        piece: Piece,
        replica: ReplicaId,
        machine: &dyn Machine,
        disk: &dyn Disk,
    ) -> Result<Option<(Transfer, Snapshot)>> {
        match piece {
            Piece::Begin { transfer, len, offset, bytes } => {
                let Some(head) = self.head(transfer, len, offset, bytes)? else { return Ok(None) };
                self.begin(transfer, decode(&head)?, replica, machine, disk).await?;
                Ok(None)
            }
            Piece::Chunk { transfer, file, offset, bytes } => {
                let incoming = self.find(transfer)?;
                // Other transfers and writes may have taken the room since the start.
                let (missing, members) = (incoming.missing.load(Ordering::Relaxed), &incoming.snapshot.membership);
                if let Err(full) = room::admit(replica, room_of(disk), missing, || room::purpose(replica, members)) {
                    let given_up = self.open().take_if(|open| Arc::ptr_eq(open, &incoming));
                    drop(incoming);
                    self.discard(disk, given_up).await;
                    return Err(full);
                }
                // Spawned, so that a cancelled request cannot lose the only report of a failed fsync.
                let taking = spawn(async move { incoming.take(file as usize, offset, bytes).await });
                taking.await.unwrap_or(Err(Error::Stopped)).map(|()| None)
            }
            Piece::End { transfer } => {
                let incoming = self.find(transfer)?;
                for (arriving, meta) in incoming.files.iter().zip(&incoming.snapshot.files) {
                    arriving.lock().await.check(meta)?;
                }
                if let Some(file) = incoming.snapshot.files.first() {
                    let folder = crate::disk::parent(&file.path);
                    disk.sync_dir(folder).await.map_err(|err| Error::io(&err, folder))?;
                }
                let mut open = self.open();
                if !open.as_ref().is_some_and(|newest| Arc::ptr_eq(newest, &incoming)) {
                    return Err(given_up());
                }
                *open = None;
                Ok(Some((transfer, incoming.snapshot.clone())))
            }
        }
    }

    /// Creates the files of a transfer, and aborts the earlier one.
    async fn begin(
        &self,
        transfer: Transfer,
        head: Head,
        replica: ReplicaId,
        machine: &dyn Machine,
        disk: &dyn Disk,
    ) -> Result<()> {
        let Head { membership, header, files } = head;
        let is_closed = self.is_closed.read().await;
        if *is_closed {
            return Err(Error::Stopped);
        }
        let missing = total_bytes(&files);
        let admit = || room::admit(replica, room_of(disk), missing, || room::purpose(replica, &membership));
        if admit().is_err() {
            // The files of an earlier attempt may be in the way.
            let given_up = self.open().take();
            self.discard(disk, given_up).await;
            admit()?;
        }

        let folder = machine.prepare_install().await?;
        let mut unowned = Unowned { receiver: self, paths: Vec::new() };
        let mut arriving = Vec::with_capacity(files.len());
        let mut local = Vec::with_capacity(files.len());
        for (number, file) in files.into_iter().enumerate() {
            let path = format!("{folder}/{number}");
            unowned.paths.push(path.clone());
            let target = disk.open(&path, Open::Create).await.map_err(|err| Error::io(&err, &path))?;
            let hasher = crc32fast::Hasher::new();
            arriving.push(AsyncMutex::new(Arriving {
                file: target,
                len: 0,
                unsynced: 0,
                unsynced_max: self.scale.bytes(UNSYNCED),
                is_lost: false,
                hasher,
            }));
            local.push(SnapshotFile { path, ..file });
        }
        let last = Some(transfer.last);
        let snapshot = Snapshot { last, membership, header, files: local, pin: Arc::new(()) };
        let heard = Mutex::new(Instant::now());
        let incoming = Incoming { heard, transfer, snapshot, missing: missing.into(), files: arriving };
        let given_up = self.open().replace(Arc::new(incoming));
        unowned.paths.clear();
        self.discard(disk, given_up).await;
        Ok(())
    }

    /// Deletes the files of an aborted transfer. If the caller is cancelled, they become strays.
    async fn discard(&self, disk: &dyn Disk, given_up: Option<Arc<Incoming>>) {
        let paths = given_up.iter().flat_map(|old| &old.snapshot.files).map(|file| file.path.clone()).collect();
        let mut unowned = Unowned { receiver: self, paths };
        remove(disk, given_up).await;
        unowned.paths.clear();
    }

    /// Refuses new transfers, and waits for those that are creating files. The replica's folder can then be removed.
    pub(crate) async fn close(&self) {
        *self.is_closed.write().await = true;
    }

    /// Appends a piece of a head, and returns the head once it is complete.
    fn head(&self, transfer: Transfer, len: u64, offset: u64, bytes: Bytes) -> Result<Option<Bytes>> {
        let mut head = self.head.lock();
        let (of, mut there) = head.take().filter(|_| offset > 0).unwrap_or((transfer, BytesMut::new()));
        if of != transfer || there.len() as u64 != offset {
            return Err(given_up());
        }
        there.extend_from_slice(&bytes);
        if there.len() as u64 >= len {
            return Ok(Some(there.freeze()));
        }
        *head = Some((transfer, there));
        Ok(None)
    }

    /// Aborts a transfer that has made no progress for `silent`. If its sender is still the `leader`, a piece may be
    /// crossing a slow link, and the timeout is ten times as long.
    pub(crate) fn tidy(&self, disk: &Arc<dyn Disk>, leader: Vote, silent: Duration) {
        let is_silent = |incoming: &mut Arc<Incoming>| {
            incoming.heard().elapsed() > if incoming.transfer.vote == leader { silent * 10 } else { silent }
        };
        if let Some(given_up) = self.open().take_if(is_silent) {
            // The caller answers a heartbeat, and must not wait for the disk.
            let disk = disk.clone();
            spawn(async move { remove(disk.as_ref(), Some(given_up)).await });
        }
    }

    /// Removes the files of transfers that failed to start or were abandoned. Appends trigger [`Receiver::tidy`] too,
    /// but a replica that has become the leader gets none. Never returns.
    pub(crate) async fn sweep(&self, disk: &Arc<dyn Disk>, silent: Duration) {
        loop {
            self.begun.notified().await;
            loop {
                // A cancelled call that creates a file finishes in the background.
                sleep(silent).await;
                let strays = std::mem::take(&mut *self.strays());
                // On a stalled disk it may take longer. It fails once the folder is gone; if it came first, the second
                // pass removes its file.
                for path in strays.iter().chain(&strays) {
                    let _ = crate::disk::remove_if_there(disk.as_ref(), path).await;
                    let _ = disk.remove_dir(crate::disk::parent(path)).await;
                }
                let sender = self.open().as_ref().map(|incoming| incoming.transfer.vote);
                let Some(sender) = sender else { break };
                self.tidy(disk, sender, silent);
            }
        }
    }

    fn strays(&self) -> MutexGuard<'_, Vec<String>> {
        self.strays.lock()
    }

    fn open(&self) -> MutexGuard<'_, Option<Arc<Incoming>>> {
        self.open.lock()
    }

    fn find(&self, transfer: Transfer) -> Result<Arc<Incoming>> {
        match &*self.open() {
            Some(incoming) if incoming.transfer == transfer => {
                *incoming.heard() = Instant::now();
                Ok(incoming.clone())
            }
            _ => Err(given_up()),
        }
    }
}

impl Incoming {
    async fn take(&self, number: usize, offset: u64, bytes: Bytes) -> Result<()> {
        let (Some(arriving), Some(meta)) = (self.files.get(number), self.snapshot.files.get(number)) else {
            return Err(Error::Unknown { message: format!("the snapshot has no file {number}") });
        };
        let mut arriving = arriving.lock().await;
        let before = arriving.len;
        let taken = arriving.take(meta, offset, bytes).await;
        self.missing.fetch_sub(arriving.len - before, Ordering::Relaxed);
        taken
    }

    fn heard(&self) -> MutexGuard<'_, Instant> {
        self.heard.lock()
    }
}

/// Deletes the files of an aborted transfer. Writes to them that are still in flight are harmless.
async fn remove(disk: &dyn Disk, given_up: Option<Arc<Incoming>>) {
    for file in given_up.iter().flat_map(|incoming| &incoming.snapshot.files) {
        let _ = crate::disk::remove_if_there(disk, &file.path).await;
    }
}

fn given_up() -> Error {
    Error::Unknown { message: "the snapshot was aborted in favor of a newer one".into() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::memory::{Fault, MemoryDisk};
    use crate::disk::read_whole;
    use crate::raft::network::encode;
    use crate::raft::tests::Nothing;
    use crate::raft::types::Membership;
    use crate::types::LogId;
    use seedbed_io::runtime::timeout;

    #[tokio::test]
    async fn what_has_arrived_is_durable_and_what_was_sent() {
        let (disk, receiver) = (MemoryDisk::default(), Receiver::new(Scale::FULL));
        disk.create_dir("incoming").await.unwrap();
        disk.sync_dir("").await.unwrap();
        let transfer = Transfer { from: ReplicaId(1), vote: Vote::default(), last: LogId::default() };
        let other = Transfer { from: ReplicaId(2), ..transfer };
        let take = async |piece| receiver.take(piece, ReplicaId(3), &Nothing::default(), &disk).await;
        let begin = async |checksum: u32| {
            let file = SnapshotFile { name: "a".into(), path: "sst/a".into(), len: 6, checksum };
            let (membership, header) = (Membership::default(), Bytes::from_static(&[7; 100]));
            let head = encode(&Head { membership, header, files: vec![file] });
            let (len, middle) = (head.len() as u64, 40);
            for (offset, bytes) in [(0, head.slice(..middle)), (middle as u64, head.slice(middle..))] {
                assert!(take(Piece::Chunk { transfer: other, file: 0, offset: 0, bytes: "a".into() }).await.is_err());
                take(Piece::Begin { transfer, len, offset, bytes }).await.unwrap();
            }
        };
        let chunk = async |offset: u64, bytes: &'static str| {
            take(Piece::Chunk { transfer, file: 0, offset, bytes: bytes.into() }).await.map(drop)
        };

        begin(crc32fast::hash(b"abcdef")).await;
        chunk(0, "abc").await.unwrap();
        assert!(take(Piece::End { transfer }).await.is_err(), "a half is missing");
        assert!(chunk(4, "ef").await.is_err(), "a piece is missing");
        // An answer was lost, and the retry has other pieces.
        chunk(0, "ab").await.unwrap();
        chunk(2, "cdef").await.unwrap();
        chunk(3, "def").await.unwrap();
        let (_, snapshot) = take(Piece::End { transfer }).await.unwrap().unwrap();
        assert_eq!(snapshot.header, [7; 100].as_slice());
        disk.lose_power();
        assert_eq!(read_whole(&disk, &snapshot.files[0].path).await.unwrap(), "abcdef");

        disk.remove_file("incoming/0").await.unwrap();
        begin(crc32fast::hash(b"abcdeg")).await;
        chunk(0, "abcdef").await.unwrap();
        let damaged = take(Piece::End { transfer }).await.map(drop).unwrap_err();
        assert_eq!(damaged.code(), "damaged");

        // The disk fails after the sender has abandoned this attempt, and works again for the retry.
        disk.remove_file("incoming/0").await.unwrap();
        begin(crc32fast::hash(b"abcdef")).await;
        disk.begin("incoming", Fault::HangSync);
        assert!(timeout(Duration::from_secs(1), chunk(0, "abcdef")).await.is_err());
        disk.begin("incoming", Fault::Error);
        sleep(Duration::from_secs(1)).await;
        disk.end_fault();
        chunk(0, "abcdef").await.unwrap_err();
    }
}
