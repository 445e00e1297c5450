//! Which replicas run: all that the disk has, but for those that were closed since the store was opened.
//!
//! Of a closed replica nothing runs. Its files, its log and its vote stay as they are, its group takes it for one whose node is away,
//! and it comes back as who it was: when it is asked for, when it is to be made, or with the store.
//!
//! Many are opened side by side, [`Options::open_jobs`](crate::options::Options::open_jobs) at a time, and begun in the order of their
//! ids. One that cannot be opened keeps no other one from it. If it never will be, for its manifest or catalog is damaged, meta is told and has
//! another one made in its place (`meta::detector`): what it has voted is lost as if its store was, so nobody may speak for it again.
//! Its files stay until there is another one.
//!
//! A replica of meta is also given up when the disk cannot read one of its log entries. That may pass, and meta may have no majority to
//! replace the replica meanwhile. So the entries are read again at intervals, and the replica returns when they are sound. Its votes were
//! never in doubt.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use futures::stream::{self, StreamExt};
use tokio::sync::watch;
use tokio::time::timeout;

use super::lifecycle::Lifecycle;
use super::supervise::Death;
use super::{LOG, REPLICAS, Replica, State, Store, to_its_end};
use crate::disk::Open;
use crate::error::{Error, Invalid, Result};
use crate::event::Event;
use crate::log::Log;
use crate::raft::{Group, Machine, Surroundings};
use crate::region::Region;
use crate::server::follower::Follower;
use crate::server::identity::Identity;
use crate::server::meta_replica::MetaReplica;
use crate::server::rejoin::ENOUGH;
use crate::server::repair::Ailment;
use crate::types::{LogId, RegionId, ReplicaId};

/// What became of opening a replica.
#[must_use]
pub(super) enum Opened {
    /// It takes part in its group.
    Done,
    /// There is none: no manifest.
    Missing,
    /// It must be mended first. Nothing of it runs.
    Ailing(Ailment),
    /// It cannot be opened any more, see [`Lifecycle::Lost`].
    Lost,
}

/// Opens the log, and makes it the first time. An empty file beside it says that there was a first time: a log that is gone must not
/// be taken for a new one, whatever else is gone with it.
pub(super) async fn open_log(identity: &Identity, around: &Surroundings) -> Result<Arc<Log>> {
    let disk = around.disk.as_ref();
    let marker = format!("opened-{}", identity.first.0);
    let unlisted = |err| Error::io(&err, "list the store");
    let is_marked = disk.list("").await.map_err(unlisted)?.contains(&marker);
    let is_given_up = |name: &String| name.parse().is_ok_and(|id| ReplicaId(id) < identity.first);
    let has_replicas = !disk.list(REPLICAS).await.map_err(unlisted)?.iter().all(is_given_up);
    if (is_marked || has_replicas) && !Log::is_at(disk, LOG).await? {
        let message = "it has no segment: gone is what replicas have promised and acknowledged";
        return Err(Error::Damaged { file: LOG.into(), message: message.into() });
    }
    let log = Log::open(around.disk.clone(), LOG, &around.options, around.events.clone()).await?;
    if !is_marked {
        let unmade = |err| Error::io(&err, format!("make {marker}"));
        disk.open(&marker, Open::Create).await.map_err(unmade)?.sync().await.map_err(unmade)?;
        disk.sync_dir("").await.map_err(unmade)?;
    }
    Ok(log)
}

impl Store {
    /// Opens what the disk has, and finishes what was to be dropped. A replica for which the disk has no time now is the supervisor's;
    /// an error is one that trying again would not heal.
    pub(super) async fn open_replicas(self: &Arc<Self>) -> Result<()> {
        let disk = self.around.disk.as_ref();
        let _changing = self.changing.lock().await;
        let dropped = self.replicas().dropped();
        let meta = self.identity.meta_replica().filter(|replica| !dropped.contains(replica));
        let mut replicas: BTreeSet<ReplicaId> = meta.into_iter().collect();
        let names = disk.list(REPLICAS).await.map_err(|err| Error::io(&err, format!("list {REPLICAS}")))?;
        for name in names {
            let replica = ReplicaId(name.parse().map_err(|_| Error::Damaged {
                file: format!("{REPLICAS}/{name}"),
                message: "its name is no replica id; it is not the engine's".into(),
            })?);
            if dropped.contains(&replica) {
                self.finish_drop(replica, None).await?;
            } else {
                replicas.insert(replica);
            }
        }
        // Of each the log has something, there was a manifest.
        replicas.extend(self.log.replicas().into_iter().filter(|replica| !dropped.contains(replica)));
        // Of those that were given up only the files wait to be dropped.
        for replica in self.log.replicas().into_iter().filter(|replica| *replica < self.identity.first) {
            self.forget_log(replica, RegionId::default()).await?;
        }
        replicas.retain(|replica| *replica >= self.identity.first);
        for (replica, opened) in self.open_each(replicas).await {
            match opened {
                // One without a manifest was being made when the node stopped: whoever asked for it asks again.
                Ok(Opened::Done | Opened::Missing | Opened::Lost) => {}
                Ok(Opened::Ailing(ailment)) => self.give_to_supervisor(replica, &ailment.damage),
                Err(err @ (Error::Damaged { .. } | Error::Invalid { .. })) => return Err(err),
                Err(err) => {
                    self.log.error().map_or(Ok(()), Err)?;
                    tracing::warn!(%replica, %err, "a replica cannot be opened yet");
                    self.give_to_supervisor(replica, &err);
                }
            }
        }
        Ok(())
    }

    /// Opens these, which nobody else may open, make or drop meanwhile. What came of each.
    async fn open_each(self: &Arc<Self>, replicas: BTreeSet<ReplicaId>) -> BTreeMap<ReplicaId, Result<Opened>> {
        let open = |replica| {
            let store = self.clone();
            async move { (replica, store.open_replica(replica).await) }
        };
        let jobs = usize::try_from(self.around.options.open_jobs).unwrap_or(usize::MAX);
        // One task has them all, so that they begin in their order.
        stream::iter(replicas).map(open).buffer_unordered(jobs).collect().await
    }

    /// Opens the replicas of these regions that were closed. What came of each; fine if it is open.
    pub async fn open_regions(self: &Arc<Self>, regions: BTreeSet<RegionId>) -> Result<BTreeMap<RegionId, Result<()>>> {
        let store = self.clone();
        to_its_end(async move {
            // Who asks while others are at it waits, and finds what they did.
            let _changing = store.changing.lock().await;
            let closed = store.replicas().closed();
            let asked = closed.iter().filter(|(_, region)| regions.contains(region)).map(|(replica, _)| *replica);
            let mut failed = BTreeMap::new();
            for (replica, opened) in store.open_each(asked.collect()).await {
                let err = match opened {
                    Ok(Opened::Done) => continue,
                    Ok(Opened::Missing | Opened::Lost) => Error::RegionNotFound { region: closed[&replica] },
                    Ok(Opened::Ailing(ailment)) => {
                        store.give_to_supervisor(replica, &ailment.damage);
                        ailment.damage
                    }
                    Err(err) => err,
                };
                failed.insert(closed[&replica], err);
            }
            let came = |region| match failed.remove(&region) {
                Some(err) => (region, Err(err)),
                None => (region, store.of_region(region).map(drop)),
            };
            Ok(regions.into_iter().map(came).collect())
        })
        .await
    }

    /// Closes the region's replica. Fine if it is closed, or was never here. If it leads it hands over first. `flush`: what it has
    /// applied by now is in files afterwards; if that fails, it stays open.
    pub async fn close_region(self: &Arc<Self>, region: RegionId, flush: bool) -> Result<()> {
        if region == RegionId::META {
            return Err(Error::invalid(Invalid::Request, "meta is closed with its node, not alone"));
        }
        let store = self.clone();
        to_its_end(async move { store.shut(region, flush).await }).await
    }

    async fn shut(&self, region: RegionId, flush: bool) -> Result<()> {
        let Ok(hosted) = self.of_region(region) else { return Ok(()) };
        let replica = hosted.group.replica();
        let is_gone = || !self.replica(replica).is_ok_and(|now| Arc::ptr_eq(&now, &hosted));
        hosted.group.stand(false);
        hosted.group.hand_over().await;
        if flush
            && let State::Region(region) = &hosted.state
            && let Err(err) = region.flush().await
            && !is_gone()
        {
            hosted.group.stand(true);
            return Err(err);
        }
        let _changing = self.changing.lock().await;
        let opened_anew = || Err(Error::Busy { what: format!("replica {replica} of region {region} is opened anew") });
        if is_gone() {
            // Dropped, or closed by somebody else; or it has died, and will be there again.
            let is_back =
                matches!(self.replicas().get(replica), Some(Lifecycle::Recovering { .. } | Lifecycle::Open(_)));
            return if is_back { opened_anew() } else { Ok(()) };
        }
        // Its death, should it have died, is nothing to the supervisor from here on; unless that was faster.
        if hosted.is_dead.swap(true, Ordering::Relaxed) {
            return opened_anew();
        }
        if !self.replicas().mark_closed(replica) {
            return Err(Error::Stopped);
        }
        hosted.close().await;
        self.around.events.emit(|| Event::ReplicaClosed { region, replica });
        Ok(())
    }

    /// Has the supervisor open a replica, as often as it takes.
    pub(super) fn give_to_supervisor(&self, id: ReplicaId, why: &Error) {
        self.replicas().mark_recovering(id, None, None);
        // The store has a receiver.
        let _ = self.deaths.send(Death { id, replica: None, reason: why.to_string(), help: None });
    }

    /// Opens a replica that was made before.
    pub(super) async fn open_replica(self: &Arc<Self>, replica: ReplicaId) -> Result<Opened> {
        let spec = self.spec(replica);
        if Some(replica) == self.identity.meta_replica() || MetaReplica::is_at(spec.disk.as_ref(), &spec.folder).await?
        {
            return match self.open_meta(replica).await {
                // Nobody lends a catalog.
                Err(damage @ Error::Damaged { .. }) if self.around.nodes.len() >= ENOUGH => {
                    self.given_up(replica, damage);
                    Ok(Opened::Lost)
                }
                opened => opened,
            };
        }
        let damage = match Region::open(spec).await {
            Ok(Some(region)) => return self.host_region(replica, region).await,
            Ok(None) if !self.log.replicas().contains(&replica) => return Ok(Opened::Missing),
            Ok(None) => {
                let message = "it has no manifest, and the log has entries or a vote of it".into();
                Error::Damaged { file: super::folder(replica), message }
            }
            Err(err) => err,
        };
        match self.given_up(replica, damage) {
            Error::Damaged { .. } => Ok(Opened::Lost),
            err => Err(err),
        }
    }

    async fn open_meta(self: &Arc<Self>, replica: ReplicaId) -> Result<Opened> {
        let meta = MetaReplica::open(self.spec(replica)).await?;
        meta.reaches(self.log.replica(replica).state().purged)?;
        if let Some(ailment) = self.pass_over_rotten(replica, meta.status().flushed).await? {
            return Err(ailment.damage);
        }
        self.host(replica, RegionId::META, State::Meta(meta)).await
    }

    /// Takes note that a replica cannot be opened any more, if that is what `err` says of its manifest.
    pub(super) fn given_up(&self, replica: ReplicaId, err: Error) -> Error {
        if let Error::Damaged { file, .. } = &err
            && self.replicas().mark_lost(replica)
        {
            tracing::warn!(%replica, %err, "a replica cannot be opened any more: meta makes another one if most others are whole");
            self.around.events.emit(|| Event::ReplicaLost { replica, file: file.clone() });
        }
        err
    }

    /// Gives a lost replica back to the supervisor when its unreadable log entries can be read again. Runs until it is dropped.
    pub(super) async fn revive_lost(&self) -> Infallible {
        let mut lost = self.watch_lost();
        let mut pauses = self.around.options.mend_pauses();
        loop {
            let mut unreadable = lost.borrow_and_update().clone();
            unreadable.retain(|replica| self.log.replica(*replica).rotten().is_some());
            let changed = match unreadable.is_empty() {
                true => Ok(lost.changed().await),
                false => timeout(pauses.next_pause(), lost.changed()).await,
            };
            if changed.is_ok() {
                pauses = self.around.options.mend_pauses();
                continue;
            }
            for replica in unreadable {
                let log = self.log.replica(replica);
                let Some((entry, damage)) = log.rotten() else { continue };
                // Entries that still fail stay marked. Opening decides whether the catalog's file covers older ones.
                let _ = log.look_again().await;
                // It may have been dropped or opened during that read.
                let is_lost = matches!(self.replicas().get(replica), Some(Lifecycle::Lost { .. }));
                if is_lost && log.rotten().is_none_or(|(newest, _)| newest < entry) {
                    tracing::warn!(%replica, "a replica that was given up can be read again");
                    self.give_to_supervisor(replica, &damage);
                }
            }
        }
    }

    /// Replicas that cannot be opened any more.
    pub fn watch_lost(&self) -> watch::Receiver<BTreeSet<ReplicaId>> {
        self.replicas().watch_lost()
    }

    pub(super) async fn host(self: &Arc<Self>, replica: ReplicaId, region: RegionId, state: State) -> Result<Opened> {
        let machine: Arc<dyn Machine> = match &state {
            State::Region(region) => region.clone(),
            State::Meta(meta) => meta.clone(),
        };
        let group = match Group::open(region, replica, self.log.replica(replica), machine, &self.around).await {
            Ok(group) => Arc::new(group),
            Err(err) => {
                state.close().await;
                let stuck = match &state {
                    State::Region(region) => region.stuck(),
                    State::Meta(_) => None,
                };
                return stuck.map_or(Err(err), |damage| Ok(Opened::Ailing(Ailment { damage, from: None })));
            }
        };
        // Nobody could hear of it that it leads.
        group.serve(self.is_serving.load(Ordering::Relaxed));
        if let State::Meta(meta) = &state {
            meta.serve(group.clone(), self.around.router.clone(), self.clock.clone());
        }
        let hosted = Arc::new(Replica {
            group,
            state,
            follower: Follower::default(),
            is_dead: AtomicBool::default(),
            tending: Mutex::default(),
        });
        {
            // Closing takes what stands here; who comes later closes itself.
            let mut replicas = self.replicas();
            if !*self.closing.borrow() {
                replicas.mark_open(hosted.clone());
                self.tend(&hosted);
                return Ok(Opened::Done);
            }
        }
        hosted.close().await;
        Err(Error::Stopped)
    }

    /// Has a region whose files are open take part in its group.
    pub(super) async fn host_region(self: &Arc<Self>, replica: ReplicaId, region: Arc<Region>) -> Result<Opened> {
        let id = region.region();
        match self.prepare_log(replica, region.status().flushed).await {
            Ok(None) => self.host(replica, id, State::Region(region)).await,
            Ok(Some(ailment)) => {
                region.close().await;
                self.tell_damage(id, replica, &ailment.damage);
                Ok(Opened::Ailing(ailment))
            }
            Err(err) => {
                region.close().await;
                Err(err)
            }
        }
    }

    /// Says what is damaged of the log, once.
    fn tell_damage(&self, region: RegionId, replica: ReplicaId, damage: &Error) {
        let told = self.replicas().mark_recovering(replica, Some(region), Some(damage.clone()));
        if let Error::Damaged { file, .. } = damage
            && told.as_ref() != Some(damage)
        {
            tracing::warn!(%region, %replica, %damage, "an entry is damaged");
            self.around.events.emit(|| Event::FileDamaged { region, replica, file: file.clone() });
        }
    }

    /// Before raft reads the log. Answers why it must not.
    async fn prepare_log(&self, replica: ReplicaId, flushed: Option<LogId>) -> Result<Option<Ailment>> {
        self.cut_off(replica, flushed).await?;
        self.pass_over_rotten(replica, flushed).await
    }

    /// Files that came from another replica may have an entry that does not stand in the log: it is shorter, or another one stands
    /// in its place, that a leader of an older term sent and never committed. The log begins behind that entry then: what stood
    /// before it is in the files, and what stood behind another one was of no use.
    async fn cut_off(&self, replica: ReplicaId, flushed: Option<LogId>) -> Result<()> {
        let log = self.log.replica(replica);
        let (Some(flushed), purged) = (flushed, log.state().purged) else { return Ok(()) };
        if purged.is_some_and(|purged| purged.index >= flushed.index) || log.log_id(flushed.index) == Some(flushed) {
            return Ok(());
        }
        log.purge(flushed).await
    }

    /// Entries of the log that are damaged and that files have go, with those before them. Answers what is damaged otherwise.
    async fn pass_over_rotten(&self, replica: ReplicaId, flushed: Option<LogId>) -> Result<Option<Ailment>> {
        let log = self.log.replica(replica);
        log.look_again().await?;
        let Some((entry, damage)) = log.rotten() else { return Ok(None) };
        match flushed.filter(|flushed| flushed.index >= entry.index) {
            Some(flushed) => log.purge(flushed).await.map(|()| None),
            None => Ok(Some(Ailment { damage, from: Some(entry) })),
        }
    }
}
