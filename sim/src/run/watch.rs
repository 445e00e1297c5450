//! What a recorded run does for the history of its failure: it notes the call site of each event, and probes the item
//! that an earlier run of the seed found wrong.
//!
//! The oracles read rows and disks only at some moments. A watch reads one item after each event that can change it. As at
//! a [breakpoint](super::breakpoint), the simulation's thread blocks meanwhile, and another thread reads a copy of the
//! disk. So a watch adds no event and does not change the schedule.

use std::collections::BTreeMap;
use std::panic::Location;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use engine::event::{Event, FillPage, Listen, Metadata};
use engine::protocol::region::ScanRequest;
use engine::protocol::{RegionRequest, Response};
use engine::server::Inspector;
use engine::types::{Key, NodeId, Position, RegionId, Schema, Sequence, decode_batch};
use futures::future::LocalBoxFuture;
use madsim::runtime::Runtime;
use serde::{Deserialize, Serialize};

use super::breakpoint::STACK_BYTES;
use super::cluster::Cluster;
use super::hub::Hub;
use crate::disk::Keep;
use crate::facts::rows::{Row, scanned_rows};
use crate::oracle::images;
use crate::outcome::item::{Item, Part};
use crate::outcome::report::Report;
use crate::record::history::Probed;

/// The name of the probes' thread. It runs the code of a faulty engine. A panic there ends the watch, and is no part of the run.
pub(crate) const THREAD: &str = "watch";

/// The power losses that are drawn for a disk with unsynced writes, beside the one that keeps none of them.
const LOSSES: u64 = 6;

/// The request to watch an item.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Watch {
    item: Item,
    /// Whether a row is also read after entries that do not write it.
    is_thorough: bool,
}

impl Watch {
    /// The watch for a repeat of the run. None if the oracle has checked the item at each change anyway. A disk takes
    /// many times the run's CPU time, so only a thorough watch probes it.
    pub(crate) fn of(failed: &Report, is_thorough: bool) -> Option<Watch> {
        let item = failed.item()?;
        let is_watched = matches!(item.part, Part::Row { .. }) || is_thorough && item.part == Part::Disk;
        is_watched.then(|| Watch { item: item.clone(), is_thorough })
    }
}

/// A probe for the other thread.
type Job = Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send>;

/// A watch with its thread.
pub(super) struct Watcher {
    watch: Watch,
    jobs: Sender<Job>,
    /// The sequence of the last read of the row on each node, since the replica there was opened.
    read: Mutex<BTreeMap<NodeId, Sequence>>,
    /// A probe has found the disk wrong, so later ones would add nothing.
    is_over: OnceLock<()>,
}

/// Stands between the nodes of a recorded run and its listener.
pub(super) struct Recorder {
    pub listener: Arc<dyn Listen>,
    pub hub: Hub,
    pub watcher: Option<Watcher>,
    /// Set once the cluster runs.
    pub cluster: OnceLock<Cluster>,
}

impl Listen for Recorder {
    fn on_call_site(&self, site: &'static Location<'static>) {
        if let Some(tape) = &mut self.hub.state().tape {
            tape.site = Some(site);
        }
    }

    fn on_event(&self, node: NodeId, event: &Event) {
        self.listener.on_event(node, event);
        if let Some((watcher, cluster)) = self.watcher.as_ref().zip(self.cluster.get())
            && let Some(probed) = watcher.probe(cluster, &self.hub, node, event)
            && let Some(tape) = &mut self.hub.state().tape
        {
            tape.watched.get_or_insert_with(|| watcher.watch.item.clone());
            tape.probed(probed);
        }
    }

    fn on_proposal(&self, node: NodeId, region: RegionId, command: &[u8]) {
        self.listener.on_proposal(node, region, command);
    }

    fn on_metadata(&self, node: NodeId, metadata: &Metadata<'_>) {
        self.listener.on_metadata(node, metadata);
    }

    fn on_fill_page(&self, node: NodeId, page: &FillPage<'_>) {
        self.listener.on_fill_page(node, page);
    }
}

impl Watcher {
    /// Call it outside the runtime, because madsim refuses to start threads.
    pub(super) fn start(watch: Watch) -> Watcher {
        let (jobs, queue) = channel::<Job>();
        let thread = std::thread::Builder::new().name(THREAD.to_string()).stack_size(STACK_BYTES).spawn(move || {
            let mut runtime = None;
            for job in queue {
                runtime.get_or_insert_with(Runtime::new).block_on(async { job().await });
            }
        });
        thread.expect("a worker can start a thread");
        Watcher { watch, jobs, read: Mutex::default(), is_over: OnceLock::new() }
    }

    /// Probes the item if the event can have changed it. None also if it cannot be read now.
    fn probe(&self, cluster: &Cluster, hub: &Hub, node: NodeId, event: &Event) -> Option<Probed> {
        let item = &self.watch.item;
        if item.node.is_some_and(|own| own != node) || self.is_over.get().is_some() || hub.state().failure().is_some() {
            return None;
        }
        match &item.part {
            Part::Row { key, read_at }
                if event.region() == item.region && self.may_change_row(hub, node, event, key) =>
            {
                let (region, key, read_at) = (item.region?, key.clone(), *read_at);
                let inspector = cluster.running(node)?.inspector(cluster.disk(node).copy().mount()).ok()?;
                let (sequence, probed) = self.run(move || read_row(inspector, region, key, read_at))??;
                self.read.lock().unwrap_or_else(PoisonError::into_inner).insert(node, sequence);
                Some(probed)
            }
            Part::Disk if may_change_disk(event) => self.probe_disk(cluster, hub, node),
            _ => None,
        }
    }

    fn may_change_row(&self, hub: &Hub, node: NodeId, event: &Event, key: &Key) -> bool {
        let mut read = self.read.lock().unwrap_or_else(PoisonError::into_inner);
        match event {
            // A replica cannot be read while it opens, so its next entry stands in.
            Event::ReplicaOpened { .. } => {
                read.remove(&node);
                false
            }
            Event::FlushFinished { .. }
            | Event::CompactionFinished { .. }
            | Event::SnapshotInstalled { .. }
            | Event::ReplicaMended { .. } => true,
            Event::Applied { region, sequence, .. } | Event::ViewWritten { region, sequence, .. } => {
                let Some(since) = read.get(&node).filter(|_| !self.watch.is_thorough) else { return true };
                let state = hub.state();
                state
                    .model
                    .region(*region)
                    .is_some_and(|rows| rows.history(key).any(|(at, _)| *since < at && at <= *sequence))
            }
            _ => false,
        }
    }

    /// Checks what power losses would leave of the disk now.
    fn probe_disk(&self, cluster: &Cluster, hub: &Hub, node: NodeId) -> Option<Probed> {
        let (disk, options) = (cluster.disk(node), cluster.options().clone());
        let (promises, number) = (hub.state().oracles.images.promises(node), hub.trace().events());
        let (disk, losses) = (disk.copy(), if disk.unsynced() == (0, 0) { 0 } else { LOSSES });
        let broken = self.run(move || async move {
            for loss in 0..=losses {
                let image = disk.copy();
                let keep = if loss == 0 { Keep::Nothing } else { Keep::Drawn };
                image.power_loss_named(keep, &format!("watch/{number}/{loss}"));
                if let Err(broken) = images::inspect(node, image.mount(), &image.rotten(), &options, &promises).await {
                    return Some(broken);
                }
            }
            None
        })?;
        if broken.is_some() {
            self.is_over.get_or_init(|| ());
        }
        Some(Probed::Disk(broken))
    }

    /// Runs a probe on the other thread, and waits for it. None if that thread has panicked.
    fn run<T: Send + 'static, F: Future<Output = T> + 'static>(
        &self,
        probe: impl FnOnce() -> F + Send + 'static,
    ) -> Option<T> {
        let (answer, answered) = channel();
        let job: Job = Box::new(move || Box::pin(async move { _ = answer.send(probe().await) }));
        self.jobs.send(job).ok()?;
        answered.recv().ok()
    }
}

/// Whether the event follows a write that a disk must keep, or that lets it drop something.
fn may_change_disk(event: &Event) -> bool {
    matches!(
        event,
        Event::Durable { .. }
            | Event::VoteSaved { .. }
            | Event::SegmentCreated { .. }
            | Event::SegmentsTrimmed { .. }
            | Event::SegmentRemoved { .. }
            | Event::ManifestEdited { .. }
            | Event::ManifestCheckpointed { .. }
            | Event::FlushFinished { .. }
            | Event::CompactionFinished { .. }
            | Event::SnapshotInstalled { .. }
            | Event::ReplicaMended { .. }
            | Event::ReplicaDropped { .. }
    )
}

/// Reads a key at the replica's newest sequence, which it also returns, and at `read_at` if the replica has passed that.
async fn read_row(
    inspector: Inspector,
    region: RegionId,
    key: Key,
    read_at: Option<Sequence>,
) -> Option<(Sequence, Probed)> {
    let (_, table) = inspector.tables().into_iter().find(|(id, _)| *id == region)?;
    let (newest, row) = read_key(&inspector, region, &table.schema, &key, None).await?;
    let mut reads = vec![(newest, row)];
    if read_at.is_some_and(|read_at| read_at < newest) {
        reads.extend(read_key(&inspector, region, &table.schema, &key, read_at).await);
    }
    Some((newest, Probed::Row { version: table.schema.version, reads }))
}

async fn read_key(
    inspector: &Inspector,
    region: RegionId,
    schema: &Schema,
    key: &Key,
    upto: Option<Sequence>,
) -> Option<(Sequence, Option<Row>)> {
    let columns = schema.columns().iter().map(|column| column.name.clone()).collect();
    let after = Some(Position { key: key.clone(), sequence: Sequence(u64::MAX) });
    let mut scan =
        ScanRequest { schema_version: schema.version, columns, upto, after, page_rows: 1, ..Default::default() };
    loop {
        let Ok(Response::Scan(page)) = inspector.answer(RegionRequest::Scan { scan: scan.clone() }.to(region)).await
        else {
            return None;
        };
        for batch in &page.batches {
            let rows = scanned_rows(None, schema, &decode_batch(batch, &schema.to_arrow()).ok()?);
            if let Some((first, row)) = rows.into_iter().next() {
                return Some((page.sequence, (first == *key).then_some(row)));
            }
        }
        match page.next {
            Some(next) if next.key <= *key => scan.after = Some(next),
            _ => return Some((page.sequence, None)),
        }
    }
}
