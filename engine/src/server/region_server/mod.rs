//! The [`RegionServer`] hosts a node's replicas and answers their requests, as in GreptimeDB's issue 1869. It owns the
//! open store: the node's log, and the [`RegionEngine`] that opens the regions.
//!
//! * `requests`: [`RegionServer::handle`] dispatches each `RegionRequest`.
//! * `lifecycle`: the state of each replica.
//! * `open` and `create`: open, close, create and drop replicas.
//! * `aside`: moves replicas to the trash, and reads them there.
//! * `supervise`: reopens replicas that have failed.
//! * `handlers`: the requests to open replicas.
//! * `recover`: the requests of `ADMIN RECOVER`.
//! * `restore`: repairs damaged log entries from the logs of peers.
//! * `scrub`: finds and repairs latent damage.
//! * `tickets`: orders the requests that undo each other.
//! * `trim`: keeps the log short.

mod aside;
mod batches;
mod create;
mod handlers;
mod lifecycle;
mod open;
mod peers;
mod recover;
mod requests;
mod restore;
mod scrub;
mod split;
mod supervise;
mod tickets;
mod trim;

use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::stream::{self, StreamExt as _};
use parking_lot::{Mutex, MutexGuard};
use seedbed_io::runtime::JoinHandle;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{Mutex as AsyncMutex, watch};

use self::lifecycle::{Lifecycle, Replicas};
pub(super) use self::requests::Roles;
use self::supervise::Death;
use self::tickets::Tickets;
use super::ballast::make_room;
use super::disk_watch::DiskWatch;
use super::follower::Follower;
use super::identity::{Identity, load_dropped};
use super::lease::Lease;
use super::meta_replica::MetaReplica;
use super::repair::{Leases, RepairBackoff};
use super::switch::Switcher;
use super::trash::Trash;
use crate::clock::Clock;
use crate::error::{Error, Result};
use crate::log::{Log, OpenError};
use crate::raft::{Group, Surroundings, send_beats};
use crate::region::{Region, RegionEngine, ReplicaSpec};
use crate::task::spawn;
use crate::types::{Incarnation, RegionId, ReplicaId};

pub(super) const LOG: &str = "log";
pub(super) const REPLICAS: &str = "replicas";

/// The log and the replicas of a node.
pub(crate) struct RegionServer {
    identity: Identity,
    incarnation: Incarnation,
    pub(super) context: Surroundings,
    clock: Arc<dyn Clock>,
    switcher: Switcher,
    pub(super) log: Arc<Log>,
    lease: Arc<Lease>,
    pub(super) trash: Arc<Trash>,
    aside: aside::Aside,
    replicas: Mutex<Replicas>,
    /// Held while a replica is created, opened, closed or dropped, so that no two of these overlap.
    changing: AsyncMutex<()>,
    tickets: Tickets,
    shared_check: scrub::SharedCheck,
    pub(super) engine: Arc<RegionEngine>,
    /// The snapshots that are leased to damaged peers.
    pub(super) leases: Leases,
    /// The backoff between repairs of each replica.
    pub(super) repair_backoff: RepairBackoff,
    /// Reports failed replicas to the supervisor, which holds the receiver.
    deaths: UnboundedSender<Death>,
    died: AsyncMutex<UnboundedReceiver<Death>>,
    /// Set once requests can reach the store.
    is_serving: AtomicBool,
    /// Set once the node has proved its readiness with this store.
    pub(super) was_ready: AtomicBool,
    /// Set when the store starts to close. No replica is opened afterwards.
    closing: watch::Sender<bool>,
}

/// An open replica.
pub(crate) struct Replica {
    /// Its raft instance.
    pub group: Arc<Group>,
    /// The state machine that raft drives.
    pub state: State,
    follower: Follower,
    verification: peers::Verification,
    proposed: batches::Proposed,
    /// Set by the first of the supervisor and a request to close it, which then owns its shutdown.
    is_dead: AtomicBool,
    tending: Mutex<Vec<JoinHandle<()>>>,
}

/// The two kinds of state machine.
pub(crate) enum State {
    /// A region of a table.
    Region(Arc<Region>),
    /// The meta group.
    Meta(Arc<MetaReplica>),
}

impl RegionServer {
    /// Reads the log and opens all replicas. None of them leads before [`RegionServer::serve`].
    pub(super) async fn open(
        identity: &Identity,
        incarnation: Incarnation,
        context: &Surroundings,
        clock: Arc<dyn Clock>,
        switcher: Switcher,
        lease: Arc<Lease>,
    ) -> Result<Arc<RegionServer>, OpenError> {
        let trash_keep = Duration::from_millis(context.options.trash_keep_ms);
        let trash = Trash::open(context.disk.clone(), clock.clone(), context.events.clone(), trash_keep).await;
        let mut watched = context.clone();
        let watch = DiskWatch::wrap(&mut watched.disk, trash.clone(), &context.options);
        let context = &watched;
        let disk = context.disk.as_ref();
        make_room(disk).await?;
        for folder in [LOG, REPLICAS] {
            disk.create_dir(folder).await.map_err(|err| Error::io(&err, format!("make {folder}")))?;
        }
        disk.sync_dir("").await.map_err(|err| Error::io(&err, "sync the store"))?;
        let log = open::open_log(identity, context).await?;
        let dropped = load_dropped(disk).await?;
        let (deaths, died) = unbounded_channel();
        let store = Arc::new(RegionServer {
            identity: identity.clone(),
            incarnation,
            context: context.clone(),
            clock,
            switcher,
            log,
            lease: lease.clone(),
            trash,
            aside: Default::default(),
            replicas: Mutex::new(Replicas::new(dropped)),
            changing: AsyncMutex::default(),
            tickets: Tickets::new(),
            shared_check: Default::default(),
            engine: Arc::new(RegionEngine::new(context.disk.clone(), context.options.clone(), context.events.clone())),
            leases: Leases::default(),
            repair_backoff: RepairBackoff::default(),
            deaths,
            died: AsyncMutex::new(died),
            is_serving: AtomicBool::default(),
            was_ready: AtomicBool::default(),
            closing: watch::Sender::new(false),
        });
        match store.open_replicas().await {
            Ok(()) => {
                spawn(RegionServer::beat(
                    Arc::downgrade(&store),
                    context.clone(),
                    watch,
                    lease,
                    store.closing.subscribe(),
                ));
                Ok(store)
            }
            Err(err) => {
                store.close().await;
                Err(err.into())
            }
        }
    }

    /// Sends the heartbeats of all replicas until the store closes.
    async fn beat(
        store: Weak<RegionServer>,
        context: Surroundings,
        disk: Arc<DiskWatch>,
        lease: Arc<Lease>,
        mut closing: watch::Receiver<bool>,
    ) {
        let groups =
            || store.upgrade().iter().flat_map(|store| store.all()).map(|replica| replica.group.clone()).collect();
        let report = || {
            if disk.needs_log_probe()
                && let Some(store) = store.upgrade()
            {
                store.log.probe();
            }
            disk.report()
        };
        tokio::select! {
            biased;
            _ = closing.wait_for(|closing| *closing) => {}
            never = send_beats(groups, report, lease.as_ref(), &context) => match never {},
        }
    }

    /// Declares that requests reach the store from now on, so its replicas may lead.
    pub(crate) fn serve(&self) {
        self.is_serving.store(true, Ordering::Relaxed);
        self.all().iter().for_each(|replica| replica.group.serve(true));
    }

    pub(super) fn spec(&self, replica: ReplicaId) -> ReplicaSpec {
        ReplicaSpec { replica, folder: folder(replica), incarnation: self.incarnation }
    }

    /// Stops all replicas and the log. Nothing of the store runs afterwards.
    pub(crate) async fn close(&self) {
        self.closing.send_replace(true);
        let replicas = self.replicas().take_open();
        for replica in &replicas {
            replica.close().await;
        }
        // Wait for a running create, open, close or drop, because the next store uses the same folders.
        drop(self.changing.lock().await);
        if let Err(err) = self.log.close().await {
            // This error is usually the reason for closing.
            tracing::debug!(node = %self.identity.node, %err, "the log was not closed cleanly");
        }
    }

    /// The groups that are led here.
    pub(super) fn led_groups(&self) -> Vec<Arc<Group>> {
        let groups = self.all().into_iter().map(|replica| replica.group.clone());
        groups.filter(|group| group.leadership().is_leader).collect()
    }

    /// Flushes all replicas. One that fails replays its log at the next start.
    pub(super) async fn flush_all(&self) {
        let jobs = usize::try_from(self.context.options.open_jobs).unwrap_or(usize::MAX);
        let flush = |replica: Arc<Replica>| async move {
            let id = replica.group.replica();
            if let Err(err) = replica.flush().await {
                tracing::warn!(replica = %id, %err, "cannot flush before the stop");
            }
        };
        stream::iter(self.all()).for_each_concurrent(jobs, flush).await;
    }

    /// How many segments the log has.
    pub(crate) fn log_segments(&self) -> u64 {
        self.log.segments()
    }

    fn replicas(&self) -> MutexGuard<'_, Replicas> {
        self.replicas.lock()
    }

    /// The open replica with this id.
    pub(crate) fn replica(&self, id: ReplicaId) -> Result<Arc<Replica>> {
        let open = self.replicas().get(id).and_then(Lifecycle::open).cloned();
        open.ok_or_else(|| Error::Busy { what: format!("replica {id} is not on this node (yet)") })
    }

    /// Whether a request has closed the replica.
    pub(super) fn is_closed(&self, id: ReplicaId) -> bool {
        matches!(self.replicas().get(id), Some(Lifecycle::Closed(_)))
    }

    /// The open replica that a raft message is for. `RegionNotFound` tells the sender that it was dropped for good.
    pub(in crate::server) fn addressee(&self, id: ReplicaId) -> Result<Arc<Replica>> {
        let is_dropped = self.replicas().is_dropped(id);
        // A tombstone does not name its region.
        if is_dropped { Err(Error::RegionNotFound { region: RegionId::default() }) } else { self.replica(id) }
    }

    /// A copy of the list of open replicas, so that the caller does not hold the lock while it uses them.
    fn all(&self) -> Vec<Arc<Replica>> {
        self.replicas().open()
    }

    /// The open replica of `region` that has applied the most. A recovery's survivor may be beside an empty learner.
    pub(in crate::server) fn most_advanced(&self, region: RegionId) -> Result<Arc<Replica>> {
        let open: Vec<Arc<Replica>> = self.replicas().of_region(region).filter_map(Lifecycle::open).cloned().collect();
        match open.into_iter().max_by_key(|replica| replica.group.standing().applied) {
            Some(replica) => Ok(replica),
            None => self.of_region(region),
        }
    }

    /// The open replica of `region` on this node.
    pub(crate) fn of_region(&self, region: RegionId) -> Result<Arc<Replica>> {
        let replicas = self.replicas();
        let of_region = replicas.of_region(region).filter_map(Lifecycle::open);
        // If there are two, the older one is being removed. Use the newer one, unless the older one still leads,
        // because only the leader can change the membership.
        let hosted = of_region.reduce(|older, newer| match older.group.standing() {
            raft if raft.is_leader && raft.term >= newer.group.leadership().term => older,
            _ => newer,
        });
        hosted.cloned().ok_or_else(|| {
            match replicas.of_region(region).any(|state| matches!(state, Lifecycle::Recovering { .. })) {
                true => Error::Busy { what: format!("the replica of region {region} is being reopened") },
                false => Error::RegionNotFound { region },
            }
        })
    }
}

impl Replica {
    fn is_damaged(&self) -> bool {
        matches!(&self.state, State::Region(region) if region.is_damaged())
    }

    /// Writes what was applied to files. The flush continues if the caller is dropped. A dropped flush would release
    /// its lock while its last disk call still runs, and that call could overwrite the files of the next flush.
    async fn flush(self: Arc<Self>) -> Result<()> {
        to_its_end(async move {
            match &self.state {
                State::Region(region) => region.flush().await,
                State::Meta(meta) => meta.flush().await,
            }
        })
        .await
    }

    async fn close(&self) {
        for task in std::mem::take(&mut *self.tending.lock()) {
            task.abort();
        }
        self.state.close().await;
        self.group.stop().await;
    }
}

impl State {
    async fn close(&self) {
        match self {
            State::Region(region) => region.close().await,
            State::Meta(meta) => meta.close().await,
        }
    }
}

/// Runs work in its own task, so that it completes even if the caller stops waiting.
pub(super) async fn to_its_end<T: Send + 'static>(work: impl Future<Output = Result<T>> + Send + 'static) -> Result<T> {
    spawn(work).await.unwrap_or(Err(Error::Stopped))
}

/// The folder of a replica.
pub(super) fn folder(replica: ReplicaId) -> String {
    format!("{REPLICAS}/{}", replica.0)
}

/// The replica whose folder holds `path`.
pub(super) fn replica_of(path: &str) -> Option<ReplicaId> {
    let name = path.strip_prefix(REPLICAS)?.split('/').nth(1)?;
    name.parse().ok().map(ReplicaId)
}
