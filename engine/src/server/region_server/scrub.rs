//! Reads a node's files from the disk, past every cache, and repairs the damage that it finds.
//!
//! | Damaged | Repair |
//! |---|---|
//! | An SST | The replica copies a peer's files (`server::repair`). |
//! | A manifest, meta's catalog, or one of the node's small files | The file is written again from memory. |
//! | A segment of the log | The log goes on in a new one. Its replicas flush, and the segment is deleted (`trim`). |
//!
//! The background scrub reads at a bounded rate. A shrink and `ADMIN CHECKSUM` check one replica and the shared files
//! at full speed.
//!
//! Not read: the files of a closed replica, apart from its entries in the log.
//!
//! Damage is gone within one `scrub_period_ms`, if a pass takes less than half of it. The first pass of a process
//! begins after half a period, or after an hour if that is sooner. It waits longer if the file `scrubbed` shows a
//! recent pass.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use seedbed_io::runtime::{Instant, sleep, sleep_until, timeout};
use tokio::sync::Mutex;

use super::{RegionServer, Replica, State};
use crate::disk::ReadRate;
use crate::error::{Error, Result};
use crate::event::Event;
use crate::server::identity::{self, load, store};
use crate::types::Timestamp;

/// The file with the time at which the last complete pass began.
const SCRUBBED: &str = "scrubbed";

/// A process begins its first pass no earlier, unless passes are more frequent than this.
const SETTLING: Duration = Duration::from_secs(3_600);

/// The last check of the shared files: when it began, and its result. The lock admits one check at a time.
pub(super) type SharedCheck = Mutex<Option<(Instant, Result<()>)>>;

impl RegionServer {
    /// Begins a pass twice in each `period`. Damage just behind one pass is then repaired within the period too.
    pub(in crate::server) async fn scrub(self: &Arc<Self>, period: Duration, rate: ReadRate) -> Infallible {
        if period.is_zero() {
            std::future::pending::<!>().await;
        }
        let (interval, disk) = (period / 2, self.context.disk.as_ref());
        sleep(interval.min(SETTLING)).await;

        // A node that restarts more often than it scrubs must not restart its wait each time.
        let outlasts_restarts = interval > SETTLING;
        if outlasts_restarts && let Ok(Some(last)) = load(disk, SCRUBBED).await {
            sleep(time_left(interval, last, self.clock.now())).await;
        }
        loop {
            let (began, began_at) = (Instant::now(), self.clock.now());
            self.scrub_once(rate).await;
            if outlasts_restarts && let Err(err) = store(disk, SCRUBBED, &began_at).await {
                tracing::warn!(%err, "cannot store the time of the scrub");
            }
            sleep_until(began + interval).await;
        }
    }

    async fn scrub_once(self: &Arc<Self>, rate: ReadRate) {
        let began = Instant::now();
        // A check may write, and must not be dropped halfway when the store closes.
        let mut results = vec![super::to_its_end(self.clone().check_shared_files(rate)).await];
        let replicas = Vec::from_iter(self.all().iter().map(Arc::downgrade));
        for replica in replicas.iter().filter_map(std::sync::Weak::upgrade) {
            results.push(super::to_its_end(replica.check_files(rate)).await);
        }

        let mut failed = 0;
        for err in results.into_iter().filter_map(Result::err).filter(|err| *err != Error::Stopped) {
            tracing::warn!(%err, "the scrub has found a file that it cannot read, or has not repaired yet");
            failed += 1;
        }
        let took_ms = began.elapsed().as_millis() as u64;
        self.context.events.detail(|| Event::ScrubFinished { failed, took_ms });
    }

    /// Checks all that `replica` needs for a restart. Fails if any of it is damaged, and not repaired yet.
    pub(super) async fn check_replica(self: Arc<Self>, replica: Arc<Replica>) -> Result<()> {
        let asked = Instant::now();
        replica.check_files(ReadRate::FULL).await?;

        // The replicas of a table are checked together, and need only one check of the log.
        let mut last = self.shared_check.lock().await;
        if let Some((_, result)) = last.as_ref().filter(|(began, _)| *began >= asked) {
            return result.clone();
        }
        let began = Instant::now();
        let result = self.clone().check_shared_files(ReadRate::FULL).await;
        *last = Some((began, result.clone()));
        result
    }

    async fn check_shared_files(self: Arc<Self>, rate: ReadRate) -> Result<()> {
        let small = self.check_small_files().await;
        self.check_log(rate).await.and(small)
    }

    async fn check_small_files(&self) -> Result<()> {
        let _changing = self.changing.lock().await;
        if *self.closing.borrow() {
            return Err(Error::Stopped);
        }
        let dropped = self.replicas().dropped();
        for (path, content) in identity::small_files(&self.identity, self.incarnation, &dropped) {
            if identity::restore(self.context.disk.as_ref(), path, content).await? {
                self.context.events.file_rewritten(path);
            }
        }
        Ok(())
    }

    async fn check_log(&self, rate: ReadRate) -> Result<()> {
        let Some((segment, damage)) = self.log.find_damage(rate).await? else { return Ok(()) };
        tracing::warn!(%damage, "the log is damaged: it goes on in a new segment");
        if let Error::Damaged { file, .. } = &damage {
            self.context.events.file_rewritten(file);
        }
        self.log.condemn(segment).await?;

        let options = &self.context.options;
        let deleted = async {
            let mut backoff = options.pauses();
            while self.log.has_condemned() {
                sleep(backoff.next_pause()).await;
            }
        };
        timeout(Duration::from_millis(options.rpc_timeout_ms), deleted).await.map_err(|_| damage)
    }
}

impl Replica {
    async fn check_files(self: Arc<Self>, rate: ReadRate) -> Result<()> {
        match &self.state {
            State::Region(region) => region.verify_files(rate).await,
            State::Meta(meta) => meta.verify().await,
        }
    }
}

/// The rest of the `interval` that began at `last`. A clock that has gone back makes a pass due.
fn time_left(interval: Duration, last: Timestamp, now: Timestamp) -> Duration {
    match u64::try_from(now.0.saturating_sub(last.0)) {
        Ok(age) => interval.saturating_sub(Duration::from_millis(age)),
        Err(_) => Duration::ZERO,
    }
}
