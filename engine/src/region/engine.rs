//! The [`RegionEngine`] creates and opens the regions of a node, as the trait of that name in GreptimeDB's issue 1869.
//!
//! Not here: which replicas a node has, and their requests (`server::region_server`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use parking_lot::Mutex;
use seedbed_io::runtime::Instant;
use tokio::sync::{Mutex as AsyncMutex, Notify, Semaphore, watch};

use super::compact::Compacting;
use super::cut::pause::Pauses;
use super::cut::probe::Reached;
use super::files::{FileIds, Files, Retired};
use super::fill::ends::Ends;
use super::horizon::Horizon;
use super::locks::Locks;
use super::side::ReplicatedState;
use super::{
    BlockCache, Buffer, Region, State, compact, decode_definition, encode_definition, flush, intake, metadata,
};
use crate::catalog::TableDef;
use crate::disk::Disk;
use crate::error::{Error, Result};
use crate::event::{Event, Events};
use crate::options::Options;
use crate::state_lock::StateLock;
use crate::storage::manifest::{Manifest, ManifestState, Past};
use crate::storage::sst::Sst;
use crate::storage::version::{Flushed, Version};
use crate::task::spawn;
use crate::types::{Incarnation, RegionId, ReplicaId, Sequence};
use crate::view::Program;

/// What all replicas of a node share.
pub struct RegionEngine {
    /// The node's disk.
    pub disk: Arc<dyn Disk>,
    /// The node's options.
    pub options: Arc<Options>,
    /// The node's events.
    pub events: Events,
    /// One permit for each compaction that the node may run at once.
    pub compactions: Arc<Semaphore>,
    /// The node's memory for writes.
    pub buffer: Arc<Buffer>,
    /// The node's cache of decoded blocks.
    pub blocks: Arc<BlockCache>,
    /// Notified when a leg of a view on this node begins, ends or changes.
    pub fills: Notify,
}

/// Names a replica and its folder.
#[derive(Clone)]
pub struct ReplicaSpec {
    /// The replica.
    pub replica: ReplicaId,
    /// Its folder on the disk.
    pub folder: String,
    /// The node's incarnation.
    pub incarnation: Incarnation,
}

impl RegionEngine {
    /// An engine with the budgets of `options`.
    pub fn new(disk: Arc<dyn Disk>, options: Arc<Options>, events: Events) -> RegionEngine {
        RegionEngine {
            compactions: Arc::new(Semaphore::new(permits(options.compaction_jobs))),
            buffer: Buffer::new(&options, events.clone()),
            blocks: BlockCache::new(options.block_cache_bytes),
            fills: Notify::new(),
            disk,
            options,
            events,
        }
    }

    /// Creates the replica's folder and manifest. Idempotent.
    pub async fn create(
        self: &Arc<Self>,
        spec: ReplicaSpec,
        region: RegionId,
        table: &TableDef,
    ) -> Result<Arc<Region>> {
        let open = Manifest::open(self.disk.clone(), &spec.folder, &self.options, self.events.clone()).await?;
        if open.is_none() {
            // Do not create a replica that could not be opened again.
            compiled(table)?;
            let past = Past { definition: encode_definition(table), ..Past::default() };
            let (disk, events) = (self.disk.clone(), self.events.clone());
            Manifest::create(disk, &spec.folder, region, spec.replica, past, &self.options, events).await?;
        }
        self.open(spec.clone()).await?.ok_or_else(|| Error::Damaged {
            file: spec.folder,
            message: "its manifest is missing right after it was written".into(),
        })
    }

    /// Opens the replica from its manifest. Raft then replays its log. None: there is no manifest, because its creation
    /// was interrupted.
    pub async fn open(self: &Arc<Self>, spec: ReplicaSpec) -> Result<Option<Arc<Region>>> {
        let manifest = Manifest::open(self.disk.clone(), &spec.folder, &self.options, self.events.clone()).await?;
        let Some(manifest) = manifest else { return Ok(None) };
        manifest.remove_orphans(Default::default).await?;
        Region::remove_incoming(self, &spec).await?;
        let stored = manifest.state();
        let table = decode_definition(&stored.past.definition)?;
        // Another release may have created a view that this one cannot run. Only this replica fails then.
        let program = compiled(&table).map_err(|err| Error::Busy {
            what: format!(
                "the query of materialized view {} cannot be run: {err}; DROP the view, or run the previous release",
                table.name
            ),
        })?;

        let (ssts, damage) = self.open_files(&spec.folder, stored).await?;
        let state = self.restore(stored, table, ssts)?;
        let region = Arc::new(self.assemble(spec, manifest, state, program));

        let workers = vec![spawn(flush::work(Arc::downgrade(&region))), spawn(compact::work(Arc::downgrade(&region)))];
        *region.workers.lock() = workers;
        for err in damage {
            region.noticed(err);
        }
        // The replica may have been closed with work pending.
        region.compacting.due.notify_one();
        Ok(Some(region))
    }

    /// Opens the SSTs of a manifest. Also returns the errors of the damaged ones.
    async fn open_files(&self, folder: &str, stored: &ManifestState) -> Result<(Vec<Sst>, Vec<Error>)> {
        let mut ssts = Vec::with_capacity(stored.files.len());
        let mut damage = Vec::new();
        for meta in stored.files.values() {
            let opened = Sst::open(self.disk.as_ref(), folder, meta.clone(), &self.blocks).await;
            ssts.push(opened.or_else(|err| match err {
                // A sole replica can still read its other files. Any other replica is repaired from a peer.
                Error::Damaged { .. } => {
                    damage.push(err.clone());
                    Ok(Sst::unreadable(meta.clone(), err))
                }
                err => Err(err),
            })?);
        }
        Ok((ssts, damage))
    }

    /// The state of a replica as of its last flush.
    fn restore(&self, stored: &ManifestState, table: TableDef, ssts: Vec<Sst>) -> Result<State> {
        let mut side = ReplicatedState::decode(&stored.past.side)?;
        side.complete_inherited_indexes(&table);
        let sequence = stored.past.sequence;
        let rules = Arc::new(side.rules(&Arc::new(table.schema.clone())));
        let durable = Flushed { log_id: stored.past.flushed, sequence, rules, pinned: side.pinned() };
        Ok(State {
            table: Arc::new(table),
            version: Arc::new(Version::new(durable, ssts, stored.oldest, 0)),
            manifest: Arc::new(stored.clone()),
            side,
            error_seen: Instant::now(),
            horizon: Horizon::new(Duration::from_millis(self.options.version_keep_ms), sequence),
            ends: Ends::new(sequence, self.options.fill_reach()),
            history: intake::History::since(sequence),
            window: stored.window,
            truncated: Vec::new(),
            bulk_rows: self.buffer.bulk_rows,
        })
    }

    /// Gives a replica its share of the node's memory, and reports it as open. Its workers do not run yet.
    fn assemble(
        self: &Arc<Self>,
        spec: ReplicaSpec,
        manifest: Manifest,
        state: State,
        program: Option<Arc<Program>>,
    ) -> Region {
        let stored = manifest.state();
        let (id, flushed, sequence) = (stored.region, stored.past.flushed, stored.past.sequence);
        let ids = FileIds::from(stored.next_file);
        let window = permits(self.options.write_window);
        let replica = spec.replica;
        let full = Arc::new(Notify::new());
        let part = self.buffer.open(id, replica, full.clone());
        metadata::show(&self.events, id, replica, &state.side);
        self.events.emit(|| Event::ReplicaOpened { region: id, replica, flushed, flushed_sequence: sequence });
        self.events.emit(|| Event::VersionSwapped { region: id, replica, why: "open".into() });

        Region {
            id,
            engine: self.clone(),
            state: StateLock::new(state),
            files: AsyncMutex::new(Files { manifest, pending: None }),
            ids,
            incoming: AtomicU64::default(),
            compacting: Compacting::default(),
            retired: Retired::default(),
            visible: watch::Sender::new(sequence),
            flushed: watch::Sender::new(flushed),
            full,
            part,
            window: Arc::new(Semaphore::new(window)),
            queue: Semaphore::new(window),
            locks: Locks::new(&self.options),
            program,
            slow: Mutex::default(),
            legs: watch::Sender::new(0),
            awaited: watch::Sender::new(Sequence(0)),
            holds: Mutex::default(),
            pauses: Pauses::default(),
            reached: Reached::new(BTreeMap::new()),
            workers: Mutex::default(),
            damaged: watch::Sender::new(None),
            unread: watch::Sender::new(None),
            is_tended: AtomicBool::default(),
            stuck: Mutex::default(),
            closing: watch::Sender::new(false),
            spec,
        }
    }
}

/// Compiles the query of a view. None for a table.
fn compiled(table: &TableDef) -> Result<Option<Arc<Program>>> {
    table.view.as_ref().map(|_| Program::shared(table)).transpose()
}

/// As many permits as a semaphore can have of `wanted`.
fn permits(wanted: u64) -> usize {
    usize::try_from(wanted).unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS)
}
