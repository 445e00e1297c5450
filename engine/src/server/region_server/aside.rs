//! Moves a replica to the [trash](crate::server::trash), and reads it there.
//!
//! 1. Its label is written. A drop that finds the label keeps the files.
//! 2. It gets its tombstone and stops, as in any drop.
//! 3. Its unflushed entries are copied from the node's log, which then forgets them.
//! 4. Its files are renamed one by one, and its old folder is removed.
//!
//! Each step is durable before the next, and can be repeated.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use seedbed_io::runtime::Instant;
use tokio::sync::{Mutex as AsyncMutex, Semaphore};

use super::{RegionServer, folder, to_its_end};
use crate::catalog::{RegionDef, TableDef};
use crate::disk::{room_of, write_atomically};
use crate::error::{Error, Invalid, Result};
use crate::event::{Event, Events};
use crate::protocol::trash::Label;
use crate::raft::SnapshotFile;
use crate::region::{BlockCache, Region, RegionEngine, ReplicaSpec, Want};
use crate::server::identity::{load, store};
use crate::server::meta_replica;
use crate::server::trash::{self, INCOMPLETE, LABEL, TRASH, names_in};
use crate::storage::manifest::{self, Manifest};
use crate::storage::sst;
use crate::types::{LogId, Purpose, RegionId, ReplicaId};

/// Begins the name of a file of [`Entries`]. The index of its first entry follows.
const ENTRIES: &str = "entries-";

/// An error may pass, so entries are given up only when they could not be copied for this long.
const COPY_TIMEOUT: Duration = Duration::from_secs(30);

/// Consecutive entries, each with its command if it has one.
type Entries = Vec<(LogId, Option<Bytes>)>;

#[derive(Default)]
pub(super) struct Aside {
    /// When the copy of each replica's entries first failed.
    failing: Mutex<BTreeMap<ReplicaId, Instant>>,
    /// Held while a manifest in the trash is opened.
    opening: AsyncMutex<()>,
}

impl RegionServer {
    /// As [`RegionServer::drop_replica`], but the replica goes to the trash.
    pub(in crate::server) async fn set_aside(
        self: &Arc<Self>,
        region: RegionId,
        replica: ReplicaId,
        table: String,
    ) -> Result<()> {
        let store = self.clone();
        let label = Label { region, table, at: self.clock.now() };
        to_its_end(async move { store.unmake_replica(region, replica, Some(label)).await }).await
    }

    /// Step 1, unless there is nothing to keep, or no time or room for it.
    pub(super) async fn write_label(&self, replica: ReplicaId, label: Label) -> Result<()> {
        let (disk, to, region) = (self.context.disk.as_ref(), trash::folder(replica), label.region);
        let is_dropped = self.replicas().is_dropped(replica);
        if is_dropped || self.trash.keep.is_zero() || names_in(disk, &folder(replica)).await?.is_empty() {
            return Ok(());
        }
        self.context.events.detail(|| Event::ReplicaSetAside { region, replica });
        if !self.has_room_for(0) {
            self.context.events.detail(|| Event::TrashEmptied { region, replica, is_expired: false });
            return self.trash.delete(replica).await;
        }
        let made = async {
            disk.create_dir(&to).await?;
            disk.sync_dir("").await?;
            disk.sync_dir(TRASH).await
        };
        made.await.map_err(|err| Error::io(&err, format!("make {to}")))?;
        store(disk, &format!("{to}/{LABEL}"), &label).await
    }

    /// Whether the replica has a label, and still has its old folder.
    pub(super) async fn is_going_aside(&self, replica: ReplicaId) -> Result<bool> {
        let disk = self.context.disk.as_ref();
        let has_label = names_in(disk, &trash::folder(replica)).await?.iter().any(|name| name == LABEL);
        Ok(has_label && names_in(disk, super::REPLICAS).await?.contains(&replica.0.to_string()))
    }

    /// Step 3.
    pub(super) async fn save_entries(&self, replica: ReplicaId) -> Result<()> {
        let copied = self.copy_entries(replica).await;
        let is_complete = {
            let mut failing = self.aside.failing.lock();
            if copied.is_err() && failing.entry(replica).or_insert_with(Instant::now).elapsed() < COPY_TIMEOUT {
                return copied.map(drop);
            }
            failing.remove(&replica);
            // A rejoin has given up the log of the older replicas.
            copied == Ok(true) && replica >= self.identity.first
        };
        if is_complete {
            return Ok(());
        }
        let path = format!("{}/{INCOMPLETE}", trash::folder(replica));
        write_atomically(self.context.disk.as_ref(), &path, Bytes::new()).await.map_err(|err| Error::io(&err, &path))
    }

    /// Returns whether it has copied all. The entries of meta have no rows.
    async fn copy_entries(&self, replica: ReplicaId) -> Result<bool> {
        if !self.log.replicas().contains(&replica) {
            return Ok(true);
        }
        if self.is_of_meta(replica).await? {
            return Ok(false);
        }
        let log = self.log.replica(replica);
        let flushed = Want::of(&self.engine, &self.spec(replica)).await.ok().and_then(|want| want.from);
        // After an interrupted repair, the log may be of another history than the files.
        if flushed.is_some_and(|flushed| log.log_id(flushed.index).is_some_and(|logged| logged != flushed)) {
            return Ok(true);
        }

        // The entries before a damaged one can still be replayed.
        log.look_again().await?;
        let mut next = flushed.map_or(0, |flushed| flushed.index + 1);
        let damaged = log.damaged_entries().into_iter().map(|entry| entry.index).filter(|index| *index >= next).min();
        loop {
            let entries: Entries = log.commands(next..damaged.unwrap_or(u64::MAX)).await?;
            let Some((last, _)) = entries.last() else { break };
            if !self.has_room_for(entries.iter().flat_map(|(_, command)| command).map(Bytes::len).sum()) {
                return Ok(false);
            }
            let path = format!("{}/{ENTRIES}{next:020}", trash::folder(replica));
            store(self.context.disk.as_ref(), &path, &entries).await?;
            next = last.index + 1;
        }
        damaged.and(log.rotten()).map_or(Ok(true), |(_, damage)| Err(damage))
    }

    /// The renames of step 4.
    pub(super) async fn move_files(&self, replica: ReplicaId) -> Result<()> {
        let (disk, old, new) = (self.context.disk.as_ref(), folder(replica), trash::folder(replica));
        let parts = [manifest::folder, sst::folder, str::to_string].map(|part| (part(&old), part(&new)));
        for (from, to) in parts {
            let mut names = names_in(disk, &from).await?;
            names.retain(|name| from != old || name == meta_replica::FILE);
            let moved = async {
                disk.create_dir(&to).await?;
                disk.sync_dir(&new).await?;
                for name in names {
                    disk.rename(&format!("{from}/{name}"), &format!("{to}/{name}")).await?;
                }
                disk.sync_dir(&to).await
            };
            moved.await.map_err(|err| Error::io(&err, format!("move {from} to {to}")))?;
        }
        Ok(())
    }

    /// The table of a replica in the trash. It has that one region, on this node.
    pub(in crate::server) async fn describe_trash(self: &Arc<Self>, replica: ReplicaId) -> Result<TableDef> {
        let region = self.read_trash(replica).await?;
        let regions = vec![RegionDef { id: region.region(), replicas: [(replica, self.identity.node)].into() }];
        Ok(TableDef { regions, indexes: BTreeMap::new(), ..TableDef::clone(&region.applied_table()) })
    }

    /// The rows of a replica in the trash, as of the last entry in its log.
    pub(in crate::server) async fn read_trash(self: &Arc<Self>, replica: ReplicaId) -> Result<Arc<Region>> {
        let store = self.clone();
        to_its_end(async move {
            let _opening = store.aside.opening.lock().await;
            let mut reader = store.trash.reader(replica, None);
            if reader.is_none() && store.trash.list().iter().any(|status| status.replica == replica) {
                reader = store.trash.reader(replica, store.replay(replica).await?);
            }
            let message = || format!("the trash of {} has no rows of replica {}", store.identity.node, replica.0);
            reader.ok_or_else(|| Error::invalid(Invalid::UnknownTable, message()))
        })
        .await
    }

    /// None: the folder has no manifest.
    async fn replay(&self, replica: ReplicaId) -> Result<Option<Arc<Region>>> {
        // It is no replica of the node, so it has no events and no share of the node's budgets.
        let (disk, folder) = (self.context.disk.as_ref(), trash::folder(replica));
        let events = Events::of(self.identity.node);
        let engine = Arc::new(RegionEngine {
            blocks: BlockCache::new(0),
            compactions: Arc::new(Semaphore::new(0)),
            ..RegionEngine::new(self.context.disk.clone(), self.context.options.clone(), events)
        });
        let spec = ReplicaSpec { folder: folder.clone(), ..self.spec(replica) };
        let Some(region) = engine.open(spec).await? else { return Ok(None) };
        region.close().await;
        for name in names_in(disk, &folder).await? {
            if name.strip_prefix(ENTRIES).is_some_and(|index| index.parse::<u64>().is_ok()) {
                let replayed = async {
                    let entries: Option<Entries> = load(disk, &format!("{folder}/{name}")).await?;
                    region.replay_closed(entries.unwrap_or_default()).await
                };
                replayed.await.map_err(|mut err| {
                    if let Error::Damaged { message, .. } = &mut err {
                        *message += &format!("; without {folder}/{ENTRIES}*, its flushed rows can be read");
                    }
                    err
                })?;
            }
        }
        Ok(Some(region))
    }

    /// An SST of `region` in the trash, with this length and checksum.
    pub(in crate::server) async fn find_in_trash(
        &self,
        region: RegionId,
        len: u64,
        checksum: u32,
    ) -> Option<SnapshotFile> {
        let _opening = self.aside.opening.lock().await;
        let (disk, options) = (&self.context.disk, &self.context.options);
        let mut candidates = self.trash.list();
        candidates.retain(|status| status.label.as_ref().is_none_or(|label| label.region == region));
        let mut files = Vec::new();
        for status in candidates {
            let folder = trash::folder(status.replica);
            let opened = Manifest::open(disk.clone(), &folder, options, Events::of(self.identity.node)).await;
            let Ok(Some(manifest)) = opened else { continue };
            let equal = manifest.state().files.values().find(|meta| (meta.bytes, meta.checksum) == (len, checksum));
            files.extend(equal.map(|meta| (folder, meta.clone())));
        }
        // The receiver verifies the last candidate.
        while let Some((folder, meta)) = files.pop() {
            if files.is_empty() || sst::verify(disk.as_ref(), &folder, &meta).await.is_ok() {
                return Some(SnapshotFile {
                    name: meta.id.to_string(),
                    path: sst::path(&folder, meta.id),
                    len,
                    checksum,
                });
            }
        }
        None
    }

    fn has_room_for(&self, bytes: usize) -> bool {
        room_of(self.context.disk.as_ref()).is_none_or(|room| room.fits(bytes as u64, Purpose::Growth))
    }
}
