//! Opens and closes replicas. Every replica on the disk runs, unless it was closed since the store was opened.
//!
//! A closed replica keeps its files, log and vote, and its group treats it like a replica on a node that is down. It
//! returns with the same identity when a request opens or creates it, or when the store is reopened.
//!
//! Up to [`Options::open_jobs`](crate::options::Options::open_jobs) replicas are opened concurrently, starting in the
//! order of their ids. One that fails does not block the others. A replica whose manifest or catalog is damaged is
//! *lost*. Its votes can no longer be trusted, so it never acts under its id again. The node reports it to meta, which
//! replaces it (`meta::planner`). Its files stay until then.
//!
//! A replica of meta is also lost when the disk cannot read one of its log entries. That error may be transient, and
//! meta may have no majority to replace the replica meanwhile. So the entries are read again at intervals, or fetched
//! from a peer's log. The replica returns when they are sound. Its votes were never in doubt.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::stream::{self, StreamExt};
use parking_lot::Mutex;
use seedbed_io::runtime::timeout;
use tokio::sync::watch;

use super::lifecycle::Lifecycle;
use super::supervise::Death;
use super::tickets::Subject;
use super::{LOG, REPLICAS, RegionServer, Replica, State, to_its_end};
use crate::disk::Open;
use crate::error::{Error, Invalid, Result};
use crate::event::Event;
use crate::log::{Log, OpenError};
use crate::protocol::Ticket;
use crate::raft::{Group, Machine, Surroundings};
use crate::region::Region;
use crate::server::follower::Follower;
use crate::server::identity::Identity;
use crate::server::meta_replica::MetaReplica;
use crate::server::rejoin::ENOUGH;
use crate::server::repair::RepairNeed;
use crate::types::{Incarnation, LogId, RegionId, ReplicaId};

/// The result of opening a replica.
#[must_use]
pub(super) enum Opened {
    /// It takes part in its group.
    Done,
    /// It has no manifest, so it does not exist.
    Missing,
    /// It must be repaired first, and is not running.
    NeedsRepair(RepairNeed),
    /// It cannot be opened any more, see [`Lifecycle::Lost`].
    Lost,
}

/// Opens the log, or creates it on the first start. An empty marker file records that the log was created, so that a
/// missing log is never mistaken for a new one, even if the replicas are missing too.
pub(super) async fn open_log(identity: &Identity, context: &Surroundings) -> Result<Arc<Log>, OpenError> {
    let disk = context.disk.as_ref();
    let marker = format!("opened-{}", identity.first.0);
    let unlisted = |err| Error::io(&err, "list the store");
    let is_marked = disk.list("").await.map_err(unlisted)?.contains(&marker);
    let is_given_up = |name: &String| name.parse().is_ok_and(|id| ReplicaId(id) < identity.first);
    let has_replicas = !disk.list(REPLICAS).await.map_err(unlisted)?.iter().all(is_given_up);
    if (is_marked || has_replicas) && !Log::is_at(disk, LOG).await? {
        let message = "it has no segment: the replicas' votes and acknowledged entries are lost";
        return Err(Error::Damaged { file: LOG.into(), message: message.into() }.into());
    }
    let log = Box::pin(Log::try_open(context.disk.clone(), LOG, &context.options, context.events.clone())).await?;
    if !is_marked {
        let unmade = |err| Error::io(&err, format!("make {marker}"));
        disk.open(&marker, Open::Create).await.map_err(unmade)?.sync().await.map_err(unmade)?;
        disk.sync_dir("").await.map_err(unmade)?;
    }
    Ok(log)
}

impl RegionServer {
    /// Opens the replicas on the disk, and completes interrupted drops. A replica with a transient error goes to the
    /// supervisor. An error from this function is one that a retry of that replica would not fix.
    pub(super) async fn open_replicas(self: &Arc<Self>) -> Result<()> {
        let disk = self.context.disk.as_ref();
        let _changing = self.changing.lock().await;
        let dropped = self.replicas().dropped();
        let meta = self.identity.meta_replica().filter(|replica| !dropped.contains(replica));
        let mut replicas: BTreeSet<ReplicaId> = meta.into_iter().collect();
        let names = disk.list(REPLICAS).await.map_err(|err| Error::io(&err, format!("list {REPLICAS}")))?;
        let mut without_folder = dropped.clone();
        // A file manager can leave hidden files here, such as the `.DS_Store` of macOS.
        for name in names.into_iter().filter(|name| !name.starts_with('.')) {
            let replica = ReplicaId(name.parse().map_err(|_| Error::Damaged {
                file: format!("{REPLICAS}/{name}"),
                message: "its name is not a replica id, so the engine did not create it".into(),
            })?);
            if without_folder.remove(&replica) {
                let finish = async { self.finish_drop(replica, None, self.is_going_aside(replica).await?).await };
                match finish.await {
                    // Meta repeats its request.
                    Err(err) if self.is_going_aside(replica).await.unwrap_or(true) => {
                        tracing::warn!(%replica, %err, "cannot set a replica aside yet")
                    }
                    finished => finished?,
                }
            } else {
                replicas.insert(replica);
            }
        }
        // Every replica with records in the log once had a manifest.
        replicas.extend(self.log.replicas().into_iter().filter(|replica| !dropped.contains(replica)));
        // Replicas from before a rejoin keep only their files, until they are dropped. A dropped replica still has
        // records if the log failed during its drop.
        let is_obsolete = |replica: &ReplicaId| *replica < self.identity.first || without_folder.contains(replica);
        for replica in self.log.replicas().into_iter().filter(is_obsolete) {
            self.forget_log(replica, RegionId::default()).await?;
        }
        replicas.retain(|replica| *replica >= self.identity.first);
        for (replica, opened) in self.open_each(replicas).await {
            match opened {
                // A replica without a manifest was being created when the node stopped. Meta repeats that request.
                Ok(Opened::Done | Opened::Missing | Opened::Lost) => {}
                Ok(Opened::NeedsRepair(need)) => self.give_to_supervisor(replica, &need.damage),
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

    /// Opens these replicas, and returns the result for each. The caller holds the lock `changing`.
    async fn open_each(self: &Arc<Self>, replicas: BTreeSet<ReplicaId>) -> BTreeMap<ReplicaId, Result<Opened>> {
        let open = |replica| {
            let store = self.clone();
            async move { (replica, store.open_replica(replica).await) }
        };
        let jobs = usize::try_from(self.context.options.open_jobs).unwrap_or(usize::MAX);
        // They share one task, so that they start in order.
        stream::iter(replicas).map(open).buffer_unordered(jobs).collect().await
    }

    /// Opens the closed replicas of these regions. Returns the result for each region, which is success if it is open
    /// already.
    pub(crate) async fn open_regions(
        self: &Arc<Self>,
        regions: BTreeSet<RegionId>,
    ) -> Result<BTreeMap<RegionId, Result<()>>> {
        self.open_in_order(self.tickets.issue(), regions).await
    }

    pub(super) async fn open_in_order(
        self: &Arc<Self>,
        ticket: Ticket,
        regions: BTreeSet<RegionId>,
    ) -> Result<BTreeMap<RegionId, Result<()>>> {
        let store = self.clone();
        to_its_end(async move {
            // A concurrent request waits here, and then sees the result of this one.
            let _changing = store.changing.lock().await;
            regions.iter().try_for_each(|region| store.tickets.redeem(ticket, Subject::Replica(*region)))?;

            let closed = store.replicas().closed();
            let asked = closed.iter().filter(|(_, region)| regions.contains(region)).map(|(replica, _)| *replica);
            let mut failed = BTreeMap::new();
            for (replica, opened) in store.open_each(asked.collect()).await {
                let err = match opened {
                    Ok(Opened::Done) => continue,
                    Ok(Opened::Missing | Opened::Lost) => Error::RegionNotFound { region: closed[&replica] },
                    Ok(Opened::NeedsRepair(need)) => {
                        store.give_to_supervisor(replica, &need.damage);
                        need.damage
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

    /// Closes the region's replica, after a leadership transfer if it leads. Succeeds if it is closed or does not
    /// exist. With `flush` it is flushed first, and stays open if that fails.
    pub(crate) async fn close_region(self: &Arc<Self>, region: RegionId, flush: bool) -> Result<()> {
        self.close_in_order(self.tickets.issue(), region, flush).await
    }

    pub(super) async fn close_in_order(self: &Arc<Self>, ticket: Ticket, region: RegionId, flush: bool) -> Result<()> {
        if region == RegionId::META {
            return Err(Error::invalid(Invalid::Request, "meta cannot be closed separately from its node"));
        }
        let store = self.clone();
        to_its_end(async move { store.shut(ticket, region, flush).await }).await
    }

    async fn shut(&self, ticket: Ticket, region: RegionId, flush: bool) -> Result<()> {
        let redeem = || self.tickets.redeem(ticket, Subject::Replica(region));
        redeem()?;
        if self.of_region(region).is_err() {
            // An earlier `Open` may be in progress.
            drop(self.changing.lock().await);
        }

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
        let opened_anew =
            || Err(Error::Busy { what: format!("replica {replica} of region {region} is being reopened") });
        if is_gone() {
            // Another request dropped or closed it, or it failed and is being reopened.
            let is_back =
                matches!(self.replicas().get(replica), Some(Lifecycle::Recovering { .. } | Lifecycle::Open(_)));
            return if is_back { opened_anew() } else { Ok(()) };
        }
        // A later `Open` may have succeeded during the transfer or the flush.
        redeem().inspect_err(|_| hosted.group.stand(true))?;

        // From here on the supervisor ignores its failure, unless the supervisor has claimed it first.
        if hosted.is_dead.swap(true, Ordering::Relaxed) {
            return opened_anew();
        }
        if !self.replicas().mark_closed(replica) {
            return Err(Error::Stopped);
        }
        hosted.close().await;
        self.context.events.emit(|| Event::ReplicaClosed { region, replica });
        Ok(())
    }

    /// Hands a replica to the supervisor, which retries opening it.
    pub(super) fn give_to_supervisor(&self, id: ReplicaId, why: &Error) {
        self.replicas().mark_recovering(id, None, None);
        // The store holds the receiver.
        let _ = self.deaths.send(Death { id, replica: None, reason: why.to_string(), fetched: None });
    }

    /// Opens an existing replica.
    pub(super) async fn open_replica(self: &Arc<Self>, replica: ReplicaId) -> Result<Opened> {
        let spec = self.spec(replica);
        if self.is_of_meta(replica).await? {
            return match self.open_meta(replica).await {
                // A catalog cannot be repaired from a peer.
                Err(damage @ Error::Damaged { .. }) if self.context.nodes.len() >= ENOUGH => {
                    self.mark_lost_if_damaged(replica, damage);
                    Ok(Opened::Lost)
                }
                opened => opened,
            };
        }
        let damage = match self.engine.open(spec).await {
            Ok(Some(region)) => return self.host_region(replica, region).await,
            Ok(None) if !self.log.replicas().contains(&replica) => return Ok(Opened::Missing),
            Ok(None) => {
                let message = "it has no manifest, but the log has its entries or its vote".into();
                Error::Damaged { file: super::folder(replica), message }
            }
            Err(err) => err,
        };
        match self.mark_lost_if_damaged(replica, damage) {
            Error::Damaged { .. } => Ok(Opened::Lost),
            err => Err(err),
        }
    }

    pub(super) async fn is_of_meta(&self, replica: ReplicaId) -> Result<bool> {
        let disk = self.context.disk.as_ref();
        Ok(Some(replica) == self.identity.meta_replica() || MetaReplica::is_at(disk, &super::folder(replica)).await?)
    }

    async fn open_meta(self: &Arc<Self>, replica: ReplicaId) -> Result<Opened> {
        let meta = MetaReplica::open(self.engine.clone(), self.spec(replica)).await?;
        meta.reaches(self.log.replica(replica).state().purged)?;
        if let Some(need) = self.pass_over_rotten(replica, meta.status().flushed).await? {
            return Err(need.damage);
        }
        self.host(replica, RegionId::META, State::Meta(meta)).await
    }

    /// Marks the replica as lost if `err` reports damage. Returns `err`.
    pub(super) fn mark_lost_if_damaged(&self, replica: ReplicaId, err: Error) -> Error {
        if let Error::Damaged { file, .. } = &err
            && self.replicas().mark_lost(replica)
        {
            tracing::warn!(%replica, %err, "a replica can no longer be opened: meta will replace it if a majority of its group is healthy");
            self.context.events.emit(|| Event::ReplicaLost { replica, file: file.clone() });
        }
        err
    }

    /// Gives a lost replica back to the supervisor when its unreadable log entries can be read again. Runs until it is
    /// dropped.
    pub(super) async fn revive_lost(&self) -> Infallible {
        let mut lost = self.watch_lost();
        let mut backoff = self.context.options.mend_pauses();
        loop {
            let mut unreadable = lost.borrow_and_update().clone();
            unreadable.retain(|replica| self.log.replica(*replica).rotten().is_some());
            let changed = match unreadable.is_empty() {
                true => Ok(lost.changed().await),
                false => timeout(backoff.next_pause(), lost.changed()).await,
            };
            if changed.is_ok() {
                backoff = self.context.options.mend_pauses();
                continue;
            }
            for replica in unreadable {
                let log = self.log.replica(replica);
                let Some((entry, damage)) = log.rotten() else { continue };
                // Entries that still fail stay marked. Opening decides whether the catalog's file covers older ones.
                let _ = log.look_again().await;
                if self.is_of_meta(replica).await == Ok(true) {
                    self.restore_log(RegionId::META, replica).await;
                }
                // It may have been dropped or opened during that read.
                let is_lost = matches!(self.replicas().get(replica), Some(Lifecycle::Lost { .. }));
                if is_lost && log.rotten().is_none_or(|(newest, _)| newest < entry) {
                    tracing::warn!(%replica, "a lost replica is readable again");
                    self.give_to_supervisor(replica, &damage);
                }
            }
        }
    }

    /// Watches the set of lost replicas.
    pub(crate) fn watch_lost(&self) -> watch::Receiver<BTreeSet<ReplicaId>> {
        self.replicas().watch_lost()
    }

    pub(super) async fn host(self: &Arc<Self>, replica: ReplicaId, region: RegionId, state: State) -> Result<Opened> {
        let machine: Arc<dyn Machine> = match &state {
            State::Region(region) => region.clone(),
            State::Meta(meta) => meta.clone(),
        };
        // Replicas from before this start are opened before the store serves. Those that ran since have a lifecycle.
        let is_first_start = region == RegionId::META && self.incarnation == Incarnation(1);
        let is_new =
            self.replicas().get(replica).is_none() && (is_first_start || self.is_serving.load(Ordering::Relaxed));
        let log = self.log.replica(replica);
        let group = match Group::start(region, replica, log, machine, is_new, &self.context).await {
            Ok(group) => Arc::new(group),
            Err(err) => {
                state.close().await;
                let State::Region(region) = &state else { return Err(err) };
                let Some(damage) = region.stuck() else { return Err(err) };
                let file = region.stuck_file().await.map(Box::new);
                return Ok(Opened::NeedsRepair(RepairNeed { damage, from: None, file }));
            }
        };
        // It must not lead before requests can reach the store.
        group.serve(self.is_serving.load(Ordering::Relaxed));
        if let State::Meta(meta) = &state {
            meta.serve(group.clone(), self.context.router.clone(), self.clock.clone(), self.switcher.clone());
        }
        let hosted = Arc::new(Replica {
            verification: Default::default(),
            proposed: Default::default(),
            group,
            state,
            follower: Follower::default(),
            is_dead: AtomicBool::default(),
            tending: Mutex::default(),
        });
        {
            // `close` takes the replicas that are in the map. One that arrives later must close itself.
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

    /// Starts the raft instance of a region whose files are open.
    pub(super) async fn host_region(self: &Arc<Self>, replica: ReplicaId, region: Arc<Region>) -> Result<Opened> {
        let id = region.region();
        match self.prepare_log(replica, region.status().flushed).await {
            Ok(None) => self.host(replica, id, State::Region(region)).await,
            Ok(Some(need)) => {
                region.close().await;
                self.report_damage(id, replica, &need.damage);
                Ok(Opened::NeedsRepair(need))
            }
            Err(err) => {
                region.close().await;
                Err(err)
            }
        }
    }

    /// Reports damage in the replica's log, once.
    fn report_damage(&self, region: RegionId, replica: ReplicaId, damage: &Error) {
        let told = self.replicas().mark_recovering(replica, Some(region), Some(damage.clone()));
        if let Error::Damaged { file, .. } = damage
            && told.as_ref() != Some(damage)
        {
            tracing::warn!(%region, %replica, %damage, "an entry is damaged");
            self.context.events.emit(|| Event::FileDamaged { region, replica, file: file.clone() });
        }
    }

    /// Prepares the log for raft. Returns the damage if the replica must be repaired first.
    async fn prepare_log(&self, replica: ReplicaId, flushed: Option<LogId>) -> Result<Option<RepairNeed>> {
        self.cut_off(replica, flushed).await?;
        self.pass_over_rotten(replica, flushed).await
    }

    /// After a repair, the log may not contain the flushed entry: it is too short, or has an uncommitted entry of an
    /// older term at that index. The log is then purged up to the flushed entry. The files cover the earlier entries,
    /// and entries after a conflicting one were never committed.
    async fn cut_off(&self, replica: ReplicaId, flushed: Option<LogId>) -> Result<()> {
        let log = self.log.replica(replica);
        let (Some(flushed), purged) = (flushed, log.state().purged) else { return Ok(()) };
        if purged.is_some_and(|purged| purged.index >= flushed.index) || log.log_id(flushed.index) == Some(flushed) {
            return Ok(());
        }
        log.purge(flushed).await
    }

    /// Purges the log if all its damaged entries are flushed. Otherwise returns the damage.
    async fn pass_over_rotten(&self, replica: ReplicaId, flushed: Option<LogId>) -> Result<Option<RepairNeed>> {
        let log = self.log.replica(replica);
        log.look_again().await?;
        let Some((entry, damage)) = log.rotten() else { return Ok(None) };
        match flushed.filter(|flushed| flushed.index >= entry.index) {
            Some(flushed) => log.purge(flushed).await.map(|()| None),
            None => Ok(Some(RepairNeed { damage, from: Some(entry), file: None })),
        }
    }
}
