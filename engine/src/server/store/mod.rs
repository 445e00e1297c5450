//! An open store: the node's log and the replicas that live on it.
//!
//! What dies is opened anew by [`Store::supervise`]: a replica alone while the log is sound, for the others have nothing to do
//! with its files; the store as a whole when the log has failed, for what it holds in memory may then be ahead of the disk and
//! nothing is trusted until it was read again. (The node does that: it drops this store and opens another.)
//! Which replicas are open is told in `open`.

mod create;
mod handlers;
mod lifecycle;
mod open;
mod supervise;
mod trim;

use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{Mutex as AsyncMutex, Notify, Semaphore, watch};
use tokio::task::JoinHandle;

use self::lifecycle::{Lifecycle, Replicas};
use self::supervise::Death;
use super::follower::Follower;
use super::identity::{Identity, load_dropped};
use super::meta_replica::MetaReplica;
use super::repair::{Loans, Mended};
use crate::clock::Clock;
use crate::error::{Error, Result};
use crate::log::Log;
use crate::raft::{Group, Surroundings};
use crate::region::{BlockCache, Buffer, Region, ReplicaSpec};
use crate::types::{Incarnation, RegionId, ReplicaId};

pub(super) const LOG: &str = "log";
const REPLICAS: &str = "replicas";

/// See the module.
pub struct Store {
    identity: Identity,
    incarnation: Incarnation,
    pub(super) around: Surroundings,
    clock: Arc<dyn Clock>,
    pub(super) log: Arc<Log>,
    replicas: Mutex<Replicas>,
    /// Held while a replica is created, opened, closed or dropped, so that no two of these overlap.
    changing: AsyncMutex<()>,
    /// A place for each compaction that may run at the same time.
    compactions: Arc<Semaphore>,
    /// Memory for writes.
    buffer: Arc<Buffer>,
    /// What is decoded of files.
    blocks: Arc<BlockCache>,
    /// Notified when a leg of a view begins, ends or changes.
    fills: Arc<Notify>,
    /// Files that others are mended with.
    pub(super) loans: Loans,
    /// When replicas may be mended again.
    pub(super) mended: Mended,
    /// Replicas that have died. The receiver is the supervisor's.
    deaths: UnboundedSender<Death>,
    died: AsyncMutex<UnboundedReceiver<Death>>,
    /// Requests find it.
    is_serving: AtomicBool,
    /// Nothing is opened any more.
    closing: watch::Sender<bool>,
}

/// A replica that lives on this node.
pub struct Replica {
    /// Its membership in its group.
    pub group: Arc<Group>,
    /// What the group drives.
    pub state: State,
    follower: Follower,
    /// The supervisor has heard of its death.
    is_dead: AtomicBool,
    tending: Mutex<Vec<JoinHandle<()>>>,
}

/// The two kinds of state machine.
pub enum State {
    /// A region of a table.
    Region(Arc<Region>),
    /// The meta group.
    Meta(Arc<MetaReplica>),
}

impl Store {
    /// Reads the log and opens all replicas. None of them leads before [`Store::serve`].
    pub async fn open(
        identity: &Identity,
        incarnation: Incarnation,
        around: &Surroundings,
        clock: Arc<dyn Clock>,
    ) -> Result<Arc<Store>> {
        let disk = around.disk.as_ref();
        for folder in [LOG, REPLICAS] {
            disk.create_dir(folder).await.map_err(|err| Error::io(&err, format!("make {folder}")))?;
        }
        disk.sync_dir("").await.map_err(|err| Error::io(&err, "sync the store"))?;
        let log = open::open_log(identity, around).await?;
        let dropped = load_dropped(disk).await?;
        let (deaths, died) = unbounded_channel();
        let jobs = usize::try_from(around.options.compaction_jobs).unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS);
        let store = Arc::new(Store {
            identity: identity.clone(),
            incarnation,
            around: around.clone(),
            clock,
            log,
            replicas: Mutex::new(Replicas::new(dropped)),
            changing: AsyncMutex::default(),
            compactions: Arc::new(Semaphore::new(jobs)),
            buffer: Buffer::new(&around.options, around.events.clone()),
            blocks: BlockCache::new(around.options.block_cache_bytes),
            fills: Arc::default(),
            loans: Loans::default(),
            mended: Mended::default(),
            deaths,
            died: AsyncMutex::new(died),
            is_serving: AtomicBool::default(),
            closing: watch::Sender::new(false),
        });
        match store.open_replicas().await {
            Ok(()) => Ok(store),
            Err(err) => {
                store.close().await;
                Err(err)
            }
        }
    }

    /// From now on requests find the store: its replicas may lead.
    pub fn serve(&self) {
        self.is_serving.store(true, Ordering::Relaxed);
        self.all().iter().for_each(|replica| replica.group.serve(true));
    }

    pub(super) fn spec(&self, replica: ReplicaId) -> ReplicaSpec {
        ReplicaSpec {
            replica,
            folder: folder(replica),
            incarnation: self.incarnation,
            disk: self.around.disk.clone(),
            options: self.around.options.clone(),
            events: self.around.events.clone(),
            compactions: self.compactions.clone(),
            buffer: self.buffer.clone(),
            blocks: self.blocks.clone(),
            fills: self.fills.clone(),
        }
    }

    /// Stops all replicas and the log. Nothing of the store runs afterwards.
    pub async fn close(&self) {
        self.closing.send_replace(true);
        let replicas = self.replicas().take_open();
        for replica in &replicas {
            replica.close().await;
        }
        // Whoever makes, opens, closes or drops one just now ends first: the next store has the same folders.
        drop(self.changing.lock().await);
        if let Err(err) = self.log.close().await {
            // It is the reason for closing, more often than not.
            tracing::debug!(node = %self.identity.node, %err, "the log was not closed cleanly");
        }
    }

    /// How many segments the log has.
    pub fn log_segments(&self) -> u64 {
        self.log.segments()
    }

    fn replicas(&self) -> MutexGuard<'_, Replicas> {
        self.replicas.lock().expect("no panic holds the lock")
    }

    /// The replica of that id. Its group is not known here: the message names the meta group in its place.
    pub fn replica(&self, id: ReplicaId) -> Result<Arc<Replica>> {
        let open = self.replicas().get(id).and_then(Lifecycle::open).cloned();
        open.ok_or_else(|| Error::Busy { what: format!("replica {id} is not on this node (yet)") })
    }

    /// All replicas. Whoever asks each of them something must not keep the others from being found meanwhile.
    fn all(&self) -> Vec<Arc<Replica>> {
        self.replicas().open()
    }

    /// The replica of `region` that lives here.
    pub fn of_region(&self, region: RegionId) -> Result<Arc<Replica>> {
        let replicas = self.replicas();
        let of_region = replicas.of_region(region).filter_map(Lifecycle::open);
        // Of two replicas of one region, one is on its way out. The newer one counts, unless the older one still leads: then only that
        // one can change the members.
        let hosted = of_region.reduce(|older, newer| match older.group.standing() {
            standing if standing.is_leader && standing.term >= newer.group.standing().term => older,
            _ => newer,
        });
        hosted.cloned().ok_or_else(|| {
            match replicas.of_region(region).any(|state| matches!(state, Lifecycle::Recovering { .. })) {
                true => Error::Busy { what: format!("the replica of region {region} is opened anew") },
                false => Error::RegionNotFound { region },
            }
        })
    }
}

impl Replica {
    /// Writes what was applied to files. The flush continues if the caller is dropped. A dropped flush would release its lock while its
    /// last disk call still runs, and that call could overwrite the files of the next flush.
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
        for task in std::mem::take(&mut *self.tending.lock().expect("no panic holds the lock")) {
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

/// Carries out what must not be given up half-way, also if whoever asked for it does not wait any longer.
pub(super) async fn to_its_end<T: Send + 'static>(work: impl Future<Output = Result<T>> + Send + 'static) -> Result<T> {
    tokio::spawn(work).await.unwrap_or(Err(Error::Stopped))
}

/// Where a replica lives.
pub(super) fn folder(replica: ReplicaId) -> String {
    format!("{REPLICAS}/{}", replica.0)
}
