//! The replicas that a node has set aside. Each has a folder with its manifest, its SSTs and its unflushed entries.
//!
//! # Invariants
//!
//! * The file `label` is written first and removed first. A folder without it is rubbish.
//! * A replica is in the trash once its folder in `replicas` is gone. Until then, the store completes the move.
//! * The trash counts as free space. Before a write would use the disk's reserve, the oldest replicas are deleted.
//!
//! Not here: moving a replica in, and reading it (`region_server::aside`).

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fmt, io};

use parking_lot::{Mutex, MutexGuard};
use seedbed_io::runtime::{Instant, sleep, timeout};
use tokio::sync::{Mutex as AsyncMutex, Notify};

use super::identity::load;
use super::region_server::REPLICAS;
use crate::clock::Clock;
use crate::disk::{Disk, Open, remove_if_there, remove_tree, room_of};
use crate::error::{Error, Result};
use crate::event::{Event, Events};
use crate::protocol::trash::{Label, TrashStatus};
use crate::region::Region;
use crate::types::{Purpose, ReplicaId};

pub(super) const TRASH: &str = "trash";
pub(super) const LABEL: &str = "label";
/// An empty file, which says that entries are missing.
pub(super) const INCOMPLETE: &str = "incomplete";

/// After a start, a replica stays for this long whatever the wall clock says, unless all stay for less.
const SETTLING: Duration = Duration::from_secs(3_600);
/// A replica that was read stays open for this long.
const READER_IDLE: Duration = Duration::from_secs(60);
/// The pause after an error of the disk.
const AGAIN: Duration = Duration::from_secs(5);

pub(super) struct Trash {
    /// The disk with its real free space.
    disk: Arc<dyn Disk>,
    clock: Arc<dyn Clock>,
    events: Events,
    /// `trash_keep_ms`
    pub keep: Duration,
    items: Mutex<BTreeMap<ReplicaId, Item>>,
    /// Whether `items` has all that is on the disk.
    is_listed: AtomicBool,
    /// Held while `items` gains or loses a replica.
    changing: AsyncMutex<()>,
    changed: Notify,
}

struct Item {
    status: TrashStatus,
    until: Instant,
    /// Its deletion has begun.
    is_going: bool,
    /// Its rows, and when they are closed again.
    reader: Option<(Arc<Region>, Instant)>,
}

impl Trash {
    /// No error of the trash keeps a store from opening.
    pub(crate) async fn open(disk: Arc<dyn Disk>, clock: Arc<dyn Clock>, events: Events, keep: Duration) -> Arc<Trash> {
        let trash = Trash {
            disk,
            clock,
            events,
            keep,
            items: Mutex::default(),
            is_listed: AtomicBool::new(false),
            changing: AsyncMutex::default(),
            changed: Notify::new(),
        };
        trash.take_stock().await;
        Arc::new(trash)
    }

    pub(crate) fn list(&self) -> Vec<TrashStatus> {
        self.items().values().filter(|item| !item.is_going).map(|item| item.status.clone()).collect()
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.items().values().map(|item| item.status.bytes).sum()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.items().is_empty()
    }

    /// Finds the folders that are new. After an error, [`Trash::tend`] tries again.
    pub(crate) async fn take_stock(&self) {
        let _changing = self.changing.lock().await;
        let listed = self.add_folders().await.inspect_err(|err| tracing::warn!(%err, "cannot list the trash yet"));
        self.is_listed.store(listed.is_ok(), Ordering::Relaxed);
        self.changed.notify_one();
    }

    /// The open rows of a replica, which are `opened` if that is given. Each call keeps them open for longer.
    pub(crate) fn reader(&self, replica: ReplicaId, opened: Option<Arc<Region>>) -> Option<Arc<Region>> {
        let mut items = self.items();
        let item = items.get_mut(&replica).filter(|item| !item.is_going)?;
        let region = opened.or_else(|| item.reader.take().map(|(region, _)| region))?;
        item.reader = Some((region.clone(), Instant::now() + READER_IDLE));
        self.changed.notify_one();
        Some(region)
    }

    /// Deletes the oldest replicas until the disk can take `bytes` and keep its reserve.
    pub(crate) async fn make_room(&self, bytes: u64) {
        let is_short = || room_of(self.disk.as_ref()).is_some_and(|room| !room.fits(bytes, Purpose::Growth));
        while !self.is_empty() && is_short() && Box::pin(self.delete_oldest_if(&is_short)).await {}
    }

    /// Returns whether there is more room than before. A concurrent call may have made enough.
    pub(crate) async fn delete_oldest_if(&self, is_needed: &(dyn Fn() -> bool + Sync)) -> bool {
        let before = self.bytes();
        let _changing = self.changing.lock().await;
        let rank =
            |item: &Item| (!item.is_going, item.status.label.as_ref().map(|label| label.at), item.status.replica);
        let mut oldest_first = Vec::from_iter(self.items().values().map(rank));
        oldest_first.sort_unstable();
        for (.., replica) in oldest_first {
            if self.bytes() < before || !is_needed() || self.delete_locked(replica).await.is_ok() {
                return true;
            }
        }
        self.bytes() < before
    }

    /// Deletes what the trash has of a replica, also if its move is not complete.
    pub(crate) async fn delete(&self, replica: ReplicaId) -> Result<()> {
        let _changing = self.changing.lock().await;
        self.delete_locked(replica).await
    }

    /// Deletes the replicas whose time is over, and closes idle readers. An empty trash has no timer.
    pub(crate) async fn tend(&self) -> Infallible {
        loop {
            let now = Instant::now();
            let (mut due, mut times) = (Vec::new(), Vec::new());
            for (replica, item) in self.items().iter_mut() {
                item.reader.take_if(|(_, until)| *until <= now);
                times.extend(item.reader.iter().map(|(_, until)| *until).chain([item.until]));
                if item.is_going || item.until <= now {
                    due.push(*replica);
                }
            }
            let mut has_failed = !self.is_listed.load(Ordering::Relaxed);
            for replica in due {
                has_failed |= self.delete(replica).await.is_err();
            }

            if has_failed {
                sleep(AGAIN).await;
                self.take_stock().await;
            } else if let Some(next) = times.into_iter().min() {
                let _ = timeout(next.saturating_duration_since(Instant::now()), self.changed.notified()).await;
            } else {
                self.changed.notified().await;
            }
        }
    }

    async fn add_folders(&self) -> Result<()> {
        let disk = self.disk.as_ref();
        let mut result = Ok(());
        for name in names_in(disk, TRASH).await? {
            let Ok(replica) = name.parse().map(ReplicaId) else { continue };
            let is_known = self.items().contains_key(&replica);
            if !is_known && !names_in(disk, REPLICAS).await?.contains(&name) {
                result = result.and(self.add_folder(replica).await);
            }
        }
        result
    }

    async fn add_folder(&self, replica: ReplicaId) -> Result<()> {
        let (disk, folder) = (self.disk.as_ref(), folder(replica));
        let names = names_in(disk, &folder).await?;
        if !names.iter().any(|name| name == LABEL) {
            return self.delete_locked(replica).await;
        }
        // The rows can be read without the label.
        let label: Option<Label> = load(disk, &format!("{folder}/{LABEL}")).await.ok().flatten();
        let age_ms = label.as_ref().map_or(0, |label| self.clock.now().0.saturating_sub(label.at.0));
        let left = self.keep.saturating_sub(Duration::from_millis(age_ms.try_into().unwrap_or(0)));
        let until = Instant::now() + left.max(self.keep.min(SETTLING));

        let is_complete = !names.iter().any(|name| name == INCOMPLETE);
        let status = TrashStatus { replica, label, bytes: bytes_in(disk, &folder).await?, is_complete };
        self.items().insert(replica, Item { status, until, is_going: false, reader: None });
        Ok(())
    }

    async fn delete_locked(&self, replica: ReplicaId) -> Result<()> {
        let begun = self.items().get_mut(&replica).filter(|item| !item.is_going).map(|item| {
            // An open file would keep its space.
            (item.is_going, item.reader) = (true, None);
            let region = item.status.label.as_ref().map(|label| label.region).unwrap_or_default();
            Event::TrashEmptied { region, replica, is_expired: item.until <= Instant::now() }
        });
        if let Some(event) = begun {
            self.events.detail(|| event);
            // The caller may be dropped halfway.
            self.changed.notify_one();
        }

        let (disk, folder) = (self.disk.as_ref(), folder(replica));
        if names_in(disk, TRASH).await?.contains(&replica.0.to_string()) {
            let removed = async {
                remove_if_there(disk, &format!("{folder}/{LABEL}")).await?;
                disk.sync_dir(&folder).await?;
                remove_tree(disk, &folder).await?;
                disk.sync_dir(TRASH).await
            };
            removed.await.map_err(|err| Error::io(&err, format!("remove {folder}")))?;
        }
        self.items().remove(&replica);
        Ok(())
    }

    fn items(&self) -> MutexGuard<'_, BTreeMap<ReplicaId, Item>> {
        self.items.lock()
    }
}

impl fmt::Debug for Trash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Trash").field("keep", &self.keep).finish_non_exhaustive()
    }
}

pub(super) fn folder(replica: ReplicaId) -> String {
    format!("{TRASH}/{}", replica.0)
}

/// The names in a folder, which may be missing.
pub(super) async fn names_in(disk: &dyn Disk, folder: &str) -> Result<Vec<String>> {
    match disk.list(folder).await {
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        names => names.map_err(|err| Error::io(&err, format!("list {folder}"))),
    }
}

/// The size of the files in a replica's folder and in its subfolders.
pub(super) async fn bytes_in(disk: &dyn Disk, folder: &str) -> Result<u64> {
    let mut bytes = 0;
    let mut paths = vec![folder.to_string()];
    while let Some(path) = paths.pop() {
        if let Ok(names) = disk.list(&path).await {
            paths.extend(names.iter().map(|name| format!("{path}/{name}")));
        } else {
            let len = async { disk.open(&path, Open::Read).await?.len().await };
            bytes += len.await.map_err(|err| Error::io(&err, format!("measure {path}")))?;
        }
    }
    Ok(bytes)
}
