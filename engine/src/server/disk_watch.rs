//! Times the calls to a node's disk, so that the node can tell that it is sick.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::store::LOG;
use crate::disk::{Disk, File, Open, Space, parent};
use crate::options::Options;
use crate::rpc::vitals::DiskState;

/// A write outside of the log may take this many times as long as other calls. The fsync of a large file is slow on a healthy disk.
const BULK: u32 = 4;
/// A disk is doubtful for this many election timeouts after a slow or failed call.
const DOUBT: u32 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Call {
    Read,
    Log,
    Bulk,
}

#[derive(Debug)]
pub(super) struct DiskWatch {
    /// A call of this length is slow.
    slow: Duration,
    /// A call of this length hangs.
    limit: Duration,
    calls: Mutex<Calls>,
}

#[derive(Debug, Default)]
struct Calls {
    last_id: u64,
    in_flight: BTreeMap<u64, (Call, Instant)>,
    /// The end of the last call that was slow or failed.
    doubted: Option<Instant>,
    /// The start and the end of the last series of slow reads and failed writes. A read that hangs shows as such a series,
    /// because its request times out and is sent again.
    trouble: Option<(Instant, Instant)>,
}

/// A disk or a file whose calls are timed.
#[derive(Debug)]
struct Watched<T: ?Sized> {
    inner: Arc<T>,
    watch: Arc<DiskWatch>,
    writes: Call,
}

impl Call {
    fn weigh(self, took: Duration) -> Duration {
        if self == Call::Bulk { took / BULK } else { took }
    }
}

impl DiskWatch {
    /// Replaces `disk` by one that is watched.
    pub fn wrap(disk: &mut Arc<dyn Disk>, options: &Options) -> Arc<DiskWatch> {
        let limit = Duration::from_millis(options.election_max_ms);
        let slow = (limit / 8).min(Duration::from_millis(options.rpc_timeout_ms) / 4);
        let watch = Arc::new(DiskWatch { slow, limit, calls: Mutex::default() });
        *disk = Arc::new(Watched { inner: disk.clone(), watch: watch.clone(), writes: Call::Bulk });
        watch
    }

    pub fn state(&self) -> DiskState {
        let calls = self.calls();
        let longest =
            calls.in_flight.values().map(|(call, since)| call.weigh(since.elapsed())).max().unwrap_or_default();
        let has_trouble =
            calls.trouble.is_some_and(|(start, end)| end - start >= self.limit && end.elapsed() < self.limit);
        if longest >= self.limit || has_trouble {
            DiskState::Sick
        } else if longest >= self.slow || calls.doubted.is_some_and(|at| at.elapsed() < self.limit * DOUBT) {
            DiskState::Doubtful
        } else {
            DiskState::Well
        }
    }

    async fn time<T>(&self, call: Call, work: BoxFuture<'_, io::Result<T>>) -> io::Result<T> {
        let id = self.begin(call);
        let mut has_failed = scopeguard::guard(false, |has_failed| self.end(id, has_failed));
        let result = work.await;
        // A failed read is damage, which the replica repairs.
        let is_usual = |kind| matches!(kind, io::ErrorKind::NotFound | io::ErrorKind::AlreadyExists);
        *has_failed = call != Call::Read && result.as_ref().is_err_and(|err| !is_usual(err.kind()));
        result
    }

    fn begin(&self, call: Call) -> u64 {
        let mut calls = self.calls();
        calls.last_id += 1;
        let id = calls.last_id;
        calls.in_flight.insert(id, (call, Instant::now()));
        id
    }

    fn end(&self, id: u64, has_failed: bool) {
        let (mut calls, now) = (self.calls(), Instant::now());
        let Some((call, since)) = calls.in_flight.remove(&id) else { return };
        if !has_failed && call.weigh(now - since) < self.slow {
            return;
        }
        calls.doubted = Some(now);
        if has_failed || call == Call::Read {
            let series = calls.trouble.filter(|(_, end)| since < *end + self.limit);
            calls.trouble = Some((series.map_or(since, |(start, _)| start), now));
        }
    }

    fn calls(&self) -> MutexGuard<'_, Calls> {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[async_trait]
impl Disk for Watched<dyn Disk> {
    async fn open(&self, path: &str, how: Open) -> io::Result<Arc<dyn File>> {
        let writes = if parent(path) == LOG { Call::Log } else { Call::Bulk };
        let call = if matches!(how, Open::Read) { Call::Read } else { writes };
        let inner = self.watch.time(call, self.inner.open(path, how)).await?;
        Ok(Arc::new(Watched { inner, watch: self.watch.clone(), writes }))
    }

    async fn list(&self, path: &str) -> io::Result<Vec<String>> {
        self.watch.time(Call::Read, self.inner.list(path)).await
    }

    async fn create_dir(&self, path: &str) -> io::Result<()> {
        self.watch.time(self.writes, self.inner.create_dir(path)).await
    }

    async fn sync_dir(&self, path: &str) -> io::Result<()> {
        self.watch.time(self.writes, self.inner.sync_dir(path)).await
    }

    async fn remove_file(&self, path: &str) -> io::Result<()> {
        self.watch.time(self.writes, self.inner.remove_file(path)).await
    }

    async fn remove_dir(&self, path: &str) -> io::Result<()> {
        self.watch.time(self.writes, self.inner.remove_dir(path)).await
    }

    async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.watch.time(self.writes, self.inner.rename(from, to)).await
    }

    fn space(&self) -> Option<Space> {
        self.inner.space()
    }
}

#[async_trait]
impl File for Watched<dyn File> {
    async fn read_at(&self, offset: u64, len: usize) -> io::Result<Bytes> {
        self.watch.time(Call::Read, self.inner.read_at(offset, len)).await
    }

    async fn len(&self) -> io::Result<u64> {
        self.watch.time(Call::Read, self.inner.len()).await
    }

    async fn set_len(&self, len: u64) -> io::Result<()> {
        self.watch.time(self.writes, self.inner.set_len(len)).await
    }

    async fn sync(&self) -> io::Result<()> {
        self.watch.time(self.writes, self.inner.sync()).await
    }

    async fn write_at(&self, offset: u64, bytes: Bytes) -> io::Result<()> {
        self.watch.time(self.writes, self.inner.write_at(offset, bytes)).await
    }

    async fn write_synced(&self, offset: u64, bytes: Bytes) -> io::Result<()> {
        self.watch.time(self.writes, self.inner.write_synced(offset, bytes)).await
    }
}
