//! Reopens replicas that have failed.
//!
//! While the log is sound, a replica is reopened alone, because the others do not share its files. When the log has
//! failed, its state in memory may be ahead of the disk. [`RegionServer::supervise`] then returns, and the node
//! replaces the whole store.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt as _;
use futures::stream::{FuturesUnordered, StreamExt};
use seedbed_io::runtime::Instant;
use tokio::sync::watch;

use super::open::Opened;
use super::{RegionServer, Replica, State};
use crate::error::{Error, Result};
use crate::event::Event;
use crate::options::Pauses;
use crate::server::repair::{self, Fetched, RepairNeed};
use crate::task::spawn;
use crate::types::ReplicaId;

/// A replay may need only a sound part of a damaged file. So a stuck replica tries again after this time in any case.
const REPLAY_PAUSE_MAX: Duration = Duration::from_secs(60);

/// Asks the supervisor to reopen a replica.
pub(super) struct Death {
    pub id: ReplicaId,
    /// The failed replica. None: it could not be opened.
    pub replica: Option<Arc<Replica>>,
    pub reason: String,
    /// A peer's snapshot, if the replica had damaged files.
    pub fetched: Option<Fetched>,
}

impl RegionServer {
    /// Starts the background tasks of an open replica. They report flushes to raft, transfer leadership when the log
    /// stalls, and report a failure or damage to the supervisor.
    pub(super) fn tend(&self, replica: &Arc<Replica>) {
        let mut flushed = match &replica.state {
            State::Region(region) => region.watch_flushed(),
            State::Meta(meta) => meta.watch_flushed(),
        };
        let group = replica.group.clone();
        // A replica may flush while it opens, and a crash may have undone the last purge.
        flushed.mark_changed();
        let purging = spawn(async move { while flushed.changed().await.is_ok() && group.flushed().await.is_ok() {} });
        let group = replica.group.clone();
        let yielding = spawn(async move {
            tokio::select! {
                biased;
                () = group.hand_over_when_stalled() => {}
                () = group.remove_dropped_learners() => {}
                () = group.sweep_snapshots() => {}
            }
        });
        let (deaths, hosted) = (self.deaths.clone(), replica.clone());
        let watching = spawn(async move {
            let reason = hosted.group.died().await;
            // The send fails only when the store and all its replicas are closed.
            let _ = deaths.send(Death { id: hosted.group.replica(), replica: Some(hosted), reason, fetched: None });
        });
        let mut tending = vec![purging, yielding, watching];
        if let State::Region(region) = &replica.state {
            let (deaths, hosted, region) = (self.deaths.clone(), replica.clone(), region.clone());
            let (context, repair_backoff) = (self.context.clone(), self.repair_backoff.clone());
            region.tended();
            tending.push(spawn(async move {
                let (file, fetched) = repair::wait_for_repair(&context, &repair_backoff, &hosted.group, &region).await;
                let (id, reason) = (hosted.group.replica(), format!("{file} is damaged"));
                let _ = deaths.send(Death { id, replica: Some(hosted), reason, fetched });
            }));
        }
        replica.tending.lock().extend(tending);
    }

    /// Reopens replicas that fail. Returns none when `stop` is set. Returns a reason when the whole store must be
    /// reopened, because the log has failed or a replica cannot be opened.
    pub(crate) async fn supervise(self: &Arc<Self>, stop: &mut watch::Receiver<bool>) -> Option<String> {
        let mut died = self.died.lock().await;
        let mut reopening = FuturesUnordered::new();
        let mut reviving = Box::pin(self.revive_lost());
        let reason = loop {
            tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => break None,
                // `select!` disables a branch whose pattern fails until the next death, so this pattern accepts every
                // result.
                Some(reopened) = reopening.next() => {
                    let reopened: Result<()> = reopened;
                    if let Err(err) = reopened {
                        break Some(err.to_string());
                    }
                }
                // The store holds a sender, so the channel is never closed.
                Some(Death { id, replica, reason, fetched }) = died.recv() => {
                    if let Some(replica) = &replica {
                        // A replica can be reported twice, or fail while a request closes it.
                        if replica.is_dead.swap(true, Ordering::Relaxed) {
                            continue;
                        }
                        let (region, why) = (replica.group.region(), reason.clone());
                        self.context.events.emit(|| Event::ReplicaReopening { region, replica: id, reason: why });
                    }
                    // The log records its failure before any replica can fail because of it.
                    if self.log.error().is_some() {
                        break Some(reason);
                    }
                    reopening.push(self.reopen(id, replica, fetched).boxed());
                }
                err = self.log_failed_unnoticed() => break Some(err.to_string()),
                never = &mut reviving => match never {},
            }
        };
        // Let each reopening finish. One that was dropped halfway would leave running tasks without an owner.
        self.closing.send_replace(true);
        while reopening.next().await.is_some() {}
        reason
    }

    /// Waits until the log has failed, and a replica has had time to report that. No replica reports it if the failed
    /// write belonged to a dropped replica or to the deletion of segments, and the others are idle.
    async fn log_failed_unnoticed(&self) -> Error {
        let err = self.log.failed().await;
        seedbed_io::runtime::sleep(Duration::from_millis(self.context.options.retry_max_ms)).await;
        err
    }

    /// Reopens a replica that failed or could not be opened, and retries until it succeeds. It installs `fetched`
    /// first, and fetches a snapshot itself if the replica needs one. An error means that the log has failed, or that a
    /// retry would not help.
    pub(in crate::server) async fn reopen(
        self: &Arc<Self>,
        id: ReplicaId,
        dead: Option<Arc<Replica>>,
        fetched: Option<Fetched>,
    ) -> Result<()> {
        let state = dead.as_ref().filter(|dead| dead.is_damaged()).map(|dead| &dead.state);
        let was_flushing = matches!(state, Some(State::Region(region)) if region.has_unfinished_flush());
        let reopened = self.try_reopen(id, dead, fetched).await;
        self.replicas().end_recovery(id);

        // Repeat a flush whose new file may have been the damaged one. Otherwise the replica would look intact for a
        // whole flush interval. It would lead again, and meta would never rebuild it.
        if was_flushing
            && let Ok(replica) = self.replica(id)
            && let State::Region(region) = &replica.state
        {
            region.flush_soon();
        }
        reopened
    }

    async fn try_reopen(
        self: &Arc<Self>,
        id: ReplicaId,
        dead: Option<Arc<Replica>>,
        mut fetched: Option<Fetched>,
    ) -> Result<()> {
        if let Some(dead) = dead {
            // The lock keeps it from being dropped or created meanwhile.
            let changing = self.changing.lock().await;
            // While it is recovering, only this task may open it.
            self.replicas().mark_recovering(id, Some(dead.group.region()), None);
            dead.close().await;
            drop(changing);
        }
        let mut closing = self.closing.subscribe();
        let mut backoff = self.context.options.pauses();
        let mut replays = self.context.options.mend_pauses();
        loop {
            if fetched.is_none() {
                let _ = seedbed_io::runtime::timeout(backoff.next_pause(), closing.wait_for(|closing| *closing)).await;
            }
            let need = {
                let _changing = self.changing.lock().await;
                if *self.closing.borrow() || self.replicas().is_dropped(id) {
                    return Ok(());
                }
                if let Some(fetched) = fetched.take()
                    && let Err(err) = self.install_repair(id, fetched).await
                {
                    self.log.error().map_or(Ok(()), Err)?;
                    // If the damage remains, it is found again.
                    tracing::warn!(replica = %id, %err, "cannot install a repair");
                }
                match self.open_replica(id).await {
                    Ok(Opened::Done | Opened::Missing | Opened::Lost) => return Ok(()),
                    Ok(Opened::NeedsRepair(need)) => need,
                    // A retry does not fix damage. The node handles it, as it would at startup.
                    Err(err @ (Error::Damaged { .. } | Error::Invalid { .. })) => return Err(err),
                    Err(err) => {
                        self.log.error().map_or(Ok(()), Err)?;
                        tracing::warn!(replica = %id, %err, "cannot reopen a replica yet");
                        continue;
                    }
                }
            };
            let patience = replays.next_pause().min(REPLAY_PAUSE_MAX);
            tokio::select! {
                biased;
                _ = closing.wait_for(|closing| *closing) => return Ok(()),
                outcome = self.fetch_while_stuck(id, &need, &mut backoff, patience) => fetched = outcome,
            }
        }
    }

    /// Asks the peers for a snapshot. None: opening is worth another attempt, or `patience` has passed.
    ///
    /// Each such attempt replays the log, so it waits while the file that stopped the last one is still damaged.
    async fn fetch_while_stuck(
        &self,
        id: ReplicaId,
        need: &RepairNeed,
        backoff: &mut Pauses,
        patience: Duration,
    ) -> Option<Fetched> {
        let began = Instant::now();
        loop {
            let fetched = self.fetch_for_closed(id, need).await;
            let is_over = fetched.is_some() || began.elapsed() >= patience || self.replicas().is_dropped(id);
            if is_over || !self.is_still_stuck(id, need).await {
                return fetched;
            }
            seedbed_io::runtime::sleep(backoff.next_pause()).await;
        }
    }
}
