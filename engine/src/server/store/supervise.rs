//! Reopens replicas that have failed.
//!
//! While the log is sound, a replica is reopened alone, because the others do not share its files. When the log has failed, its state
//! in memory may be ahead of the disk. [`Store::supervise`] then returns, and the node replaces the whole store.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use tokio::sync::watch;

use super::open::Opened;
use super::{Replica, State, Store};
use crate::error::{Error, Result};
use crate::event::Event;
use crate::server::repair::{self, Help};
use crate::types::ReplicaId;

/// A replica is to be opened anew.
pub(super) struct Death {
    pub id: ReplicaId,
    /// None: it could not be opened, and is to be mended first.
    pub replica: Option<Arc<Replica>>,
    pub reason: String,
    /// What is to be in its place then, if it had damaged files.
    pub help: Option<Help>,
}

impl Store {
    /// What a replica needs while it lives: raft hears of flushes, a stalled log is noticed, the supervisor hears of its death.
    pub(super) fn tend(&self, replica: &Arc<Replica>) {
        let mut flushed = match &replica.state {
            State::Region(region) => region.watch_flushed(),
            State::Meta(meta) => meta.watch_flushed(),
        };
        let group = replica.group.clone();
        let purging =
            tokio::spawn(async move { while flushed.changed().await.is_ok() && group.flushed().await.is_ok() {} });
        let group = replica.group.clone();
        let yielding = tokio::spawn(async move { group.hand_over_when_stalled().await });
        let (deaths, hosted) = (self.deaths.clone(), replica.clone());
        let watching = tokio::spawn(async move {
            let reason = hosted.group.died().await;
            // Nobody hears of it when the store is closed, with all replicas.
            let _ = deaths.send(Death { id: hosted.group.replica(), replica: Some(hosted), reason, help: None });
        });
        let mut tending = vec![purging, yielding, watching];
        if let State::Region(region) = &replica.state {
            let (deaths, hosted, region) = (self.deaths.clone(), replica.clone(), region.clone());
            let (around, mended) = (self.around.clone(), self.mended.clone());
            region.tended();
            tending.push(tokio::spawn(async move {
                let (file, help) = repair::help(&around, &mended, &hosted.group, &region).await;
                let (id, reason) = (hosted.group.replica(), format!("{file} is damaged"));
                let _ = deaths.send(Death { id, replica: Some(hosted), reason, help });
            }));
        }
        replica.tending.lock().expect("no panic holds the lock").extend(tending);
    }

    /// Opens anew what dies, until told to `stop` (none), or until the store must be opened anew as a whole, and then says why:
    /// the log has failed, or a replica cannot be opened.
    pub async fn supervise(self: &Arc<Self>, stop: &mut watch::Receiver<bool>) -> Option<String> {
        let mut died = self.died.lock().await;
        let mut reopening = FuturesUnordered::new();
        let mut reviving = Box::pin(self.revive_lost());
        let reason = loop {
            tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => break None,
                // A branch that does not match is not polled again before the next death: this takes whatever ends.
                Some(reopened) = reopening.next() => {
                    let reopened: Result<()> = reopened;
                    if let Err(err) = reopened {
                        break Some(err.to_string());
                    }
                }
                // The store has a sender, so this is a death.
                Some(Death { id, replica, reason, help }) = died.recv() => {
                    if let Some(replica) = &replica {
                        // It may have died of what it was to be closed for.
                        if replica.is_dead.swap(true, Ordering::Relaxed) {
                            continue;
                        }
                        let (region, why) = (replica.group.region(), reason.clone());
                        self.around.events.emit(|| Event::ReplicaReopening { region, replica: id, reason: why });
                    }
                    // Who dies of the log hears of its failure after it is noted there.
                    if self.log.error().is_some() {
                        break Some(reason);
                    }
                    reopening.push(self.reopen(id, replica, help));
                }
                err = self.log_failed_unnoticed() => break Some(err.to_string()),
                never = &mut reviving => match never {},
            }
        };
        // None of them is dropped half way: what it has opened by then would go on and nobody would stop it.
        self.closing.send_replace(true);
        while reopening.next().await.is_some() {}
        reason
    }

    /// Waits until the log has failed, and whoever dies of that had the time to say so. Nobody does where a replica was just taken away,
    /// or old segments are deleted, and the others write nothing.
    async fn log_failed_unnoticed(&self) -> Error {
        let err = self.log.failed().await;
        tokio::time::sleep(Duration::from_millis(self.around.options.retry_max_ms)).await;
        err
    }

    /// Opens a replica anew that has died (or could not be opened), as often as it takes; with the files that came to its help, or
    /// that it needs to be opened at all. An error: the log has failed, or opening it once more would not help.
    pub(in crate::server) async fn reopen(
        self: &Arc<Self>,
        id: ReplicaId,
        dead: Option<Arc<Replica>>,
        help: Option<Help>,
    ) -> Result<()> {
        let reopened = self.try_reopen(id, dead, help).await;
        self.replicas().end_recovery(id);
        reopened
    }

    async fn try_reopen(
        self: &Arc<Self>,
        id: ReplicaId,
        dead: Option<Arc<Replica>>,
        mut help: Option<Help>,
    ) -> Result<()> {
        if let Some(dead) = dead {
            // Meanwhile it is neither dropped nor made.
            let changing = self.changing.lock().await;
            // As long as it is not hosted it is this one's to open.
            self.replicas().mark_recovering(id, Some(dead.group.region()), None);
            dead.close().await;
            drop(changing);
        }
        let mut closing = self.closing.subscribe();
        let mut pauses = self.around.options.pauses();
        loop {
            if help.is_none() {
                let _ = tokio::time::timeout(pauses.next_pause(), closing.wait_for(|closing| *closing)).await;
            }
            let ailment = {
                let _changing = self.changing.lock().await;
                if *self.closing.borrow() || self.replicas().is_dropped(id) {
                    return Ok(());
                }
                if let Some(help) = help.take()
                    && let Err(err) = self.put_in_place(id, help).await
                {
                    self.log.error().map_or(Ok(()), Err)?;
                    // As long as the damage is there it is found again.
                    tracing::warn!(replica = %id, %err, "a replica was not mended");
                }
                match self.open_replica(id).await {
                    Ok(Opened::Done | Opened::Missing | Opened::Lost) => return Ok(()),
                    Ok(Opened::Ailing(ailment)) => ailment,
                    // Damage does not heal: it is the node's matter, as it would have been at its start.
                    Err(err @ (Error::Damaged { .. } | Error::Invalid { .. })) => return Err(err),
                    Err(err) => {
                        self.log.error().map_or(Ok(()), Err)?;
                        tracing::warn!(replica = %id, %err, "a replica cannot be opened anew yet");
                        continue;
                    }
                }
            };
            tokio::select! {
                biased;
                _ = closing.wait_for(|closing| *closing) => return Ok(()),
                helped = self.help_closed(id, ailment) => help = helped,
            }
        }
    }
}
