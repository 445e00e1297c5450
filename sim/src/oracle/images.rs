//! Checks that a disk would keep its node's promises if it lost power now. At drawn moments and after each power loss,
//! a copy of the durable content is opened as a starting node would open it.
//!
//! # Invariants
//!
//! * The log opens, and has every entry and vote that was reported durable. It is not purged beyond the last flush.
//! * Each manifest has its last edit. Manifests and the catalog's file cover the last finished flush.
//! * Every file in a manifest exists and verifies. No other file is left after orphans are removed.
//! * Manifests and the catalog's file have the definitions and the metadata of their flushed entry (`stored`).
//! * No entry of the log is damaged, unless a fault has corrupted the log.
//! * A changed byte before the log's last batch is reported as damage, and not cut off as a torn tail.
//! * A node discards replicas only after a fault has damaged its disk.
//!
//! An image counts as skipped if damage kept any part of it from its check. The rest of the image is still checked.
//!
//! Does not check: the rows in the files (`replicas_scan`), or a replica whose drop is durable.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use engine::Error;
use engine::disk::{Disk, Open};
use engine::event::{Event, Events, Listen, Metadata};
use engine::log::Log;
use engine::meta::MetaState;
use engine::options::Options;
use engine::server::stored_catalog;
use engine::storage::manifest::{Manifest, Past};
use engine::storage::sst;
use engine::types::{LogId, NodeId, RegionId, ReplicaId, Vote};

use super::checks::{Checked, Checks, HELD};
use super::evidence::{list, vote_text};
use super::stored::History;
use super::{Context, Notice, Oracle, Violation, excuse, or_nothing};
use crate::disk::SimDisk;
use crate::facts::Model;
use crate::outcome::item::{Item, Part};

pub(crate) const NAME: &str = "disk_images";

/// What nodes have promised so far.
#[derive(Default)]
pub(crate) struct DiskImageOracle {
    promises: BTreeMap<NodeId, BTreeMap<ReplicaId, Promise>>,
    /// The first damaged file for which each node discarded replicas.
    given_up: BTreeMap<NodeId, String>,
    history: Arc<Mutex<History>>,
    /// The number of checked disks, also the excused ones. It names the draws of the next image.
    evaluations: u64,
    pub(crate) checks: Checks,
}

/// What a replica's disk must hold.
#[derive(Clone, Debug, Default)]
pub(crate) struct Promise {
    vote: Option<Vote>,
    durable: Option<LogId>,
    flushed: Option<LogId>,
    /// The number of the last edit of its manifest.
    edited: u64,
    is_meta: bool,
    /// What a flush must store. A disk may have a later flush than the one that was reported.
    history: Arc<Mutex<History>>,
}

/// A disk at the moment when its node reported damage that only a failed read explains.
pub(crate) struct Suspect {
    pub(super) node: NodeId,
    pub(super) file: String,
    /// A copy, on which every read succeeds.
    pub(super) disk: SimDisk,
    pub(super) promises: BTreeMap<ReplicaId, Promise>,
}

impl Promise {
    /// Whether the log knows of the replica.
    pub(crate) fn has_voted(&self) -> bool {
        self.vote.is_some()
    }
}

impl DiskImageOracle {
    /// An earlier image may be checked later, so it keeps the history that it was taken under.
    fn branch(&mut self, change: impl FnOnce(&mut History)) {
        let mut history = lock(&self.history).clone();
        change(&mut history);
        self.history = Arc::new(Mutex::new(history));
    }
}

impl Oracle for DiskImageOracle {
    fn name(&self) -> &'static str {
        NAME
    }

    fn on_event(&mut self, context: &Context<'_>, event: &Event) -> Result<(), Violation> {
        if let Some(entry) = context.model.log.new_entry(event).filter(|_| !context.model.lacks_history) {
            lock(&self.history).record(context.model, entry);
        }
        self.note_promises(context.node, event);
        Ok(())
    }

    fn on_notice(&mut self, _: &Context<'_>, notice: Notice<'_>) -> Result<(), Violation> {
        match notice {
            Notice::DiskWiped(node) => self.on_wipe(node),
            Notice::EntriesLost(rewind) => self.branch(|history| history.forget(rewind.region, rewind.first)),
            Notice::Reborn(region) => self.branch(|history| history.discard(region)),
            Notice::ReplicaWiped(node, replica) => self.release(node, replica),
            Notice::LogEndLost(node, replica, last) => {
                self.note_promises(node, &Event::Truncated { replica, last: Some(last) })
            }
            _ => {}
        }
        Ok(())
    }

    fn evaluations(&self) -> u64 {
        self.evaluations
    }

    fn checks(&self, _: &MetaState, _: &Model) -> Checks {
        self.checks.clone()
    }
}

impl DiskImageOracle {
    fn note_promises(&mut self, node: NodeId, event: &Event) {
        let replicas = self.promises.entry(node).or_default();
        match event {
            Event::VoteSaved { replica, vote } => replicas.entry(*replica).or_default().vote = Some(*vote),
            Event::Durable { replica, upto } => {
                let promise = replicas.entry(*replica).or_default();
                promise.durable = promise.durable.max(Some(*upto));
            }
            // Truncated entries are no longer promised.
            Event::Truncated { replica, last } => {
                let promise = replicas.entry(*replica).or_default();
                promise.durable = promise.durable.min(*last);
            }
            Event::ManifestEdited { replica, version } => {
                let promise = replicas.entry(*replica).or_default();
                promise.edited = promise.edited.max(*version);
            }
            Event::FlushFinished { replica, upto, region, .. } => {
                let promise = replicas.entry(*replica).or_default();
                promise.flushed = Some(*upto);
                promise.is_meta = *region == RegionId::META;
            }
            Event::SnapshotInstalled { replica, last, region } => {
                let promise = replicas.entry(*replica).or_default();
                promise.flushed = Some(*last);
                promise.is_meta = *region == RegionId::META;
                // The log before a snapshot may be dropped as a whole.
                promise.durable = None;
            }
            // A repair keeps the log.
            Event::ReplicaMended { replica, last, .. } => {
                let promise = replicas.entry(*replica).or_default();
                promise.flushed = promise.flushed.max(Some(*last));
            }
            Event::NodeRejoined { file, .. } => {
                replicas.clear();
                self.given_up.entry(node).or_insert_with(|| file.clone());
            }
            Event::ReplicaLost { file, .. } => drop(self.given_up.entry(node).or_insert_with(|| file.clone())),
            // A dropped replica promises nothing.
            Event::ReplicaDropping { replica, .. } | Event::ReplicaDropped { replica, .. } => {
                replicas.remove(replica);
            }
            _ => {}
        }
    }

    /// Compares a replica's metadata with that of the first replica that applied the same entry.
    pub(crate) fn check_metadata(&mut self, node: NodeId, metadata: &Metadata<'_>) -> Result<(), Violation> {
        let Metadata { region, replica, applied, .. } = metadata;
        lock(&self.history).check_replay(metadata).map_err(|(fields, difference)| {
            let part = Part::Fields { names: fields.into_iter().map(String::from).collect(), entry: *applied };
            let item = Item { region: Some(*region), ..Item::of_replica(node, *replica, part) };
            let place = format!("region {region}, entry {applied}, replica {replica} on {node}");
            super::violation(super::replicas::NAME, super::replicas::OTHER_SIDE, vec![place, difference]).about(item)
        })
    }

    /// A new disk is not bound by the promises of the old one.
    pub(crate) fn on_wipe(&mut self, node: NodeId) {
        self.promises.remove(&node);
    }

    /// A fault has taken what the replica had stored.
    pub(crate) fn release(&mut self, node: NodeId, replica: ReplicaId) {
        self.promises.entry(node).or_default().remove(&replica);
    }

    /// Checks that only nodes that a fault `has_damaged` discarded replicas. The repair would otherwise hide a bug.
    pub(crate) fn judge_given_up(&self, has_damaged: impl Fn(NodeId) -> bool) -> Result<(), Violation> {
        let Some((node, file)) = self.given_up.iter().find(|(node, _)| !has_damaged(**node)) else { return Ok(()) };
        Err(violation("a file is damaged, and no fault did it", *node, vec![file.clone()]))
    }

    /// What the node's disk must hold now.
    pub(crate) fn promises(&self, node: NodeId) -> BTreeMap<ReplicaId, Promise> {
        let mut promises = self.promises.get(&node).cloned().unwrap_or_default();
        promises.values_mut().for_each(|promise| promise.history = self.history.clone());
        promises
    }

    /// Counts a disk as its check has ended.
    pub(crate) fn conclude(&mut self, checked: Checked) -> Result<(), Violation> {
        self.evaluations += 1;
        self.checks.conclude(NAME, checked)
    }
}

/// Checks `disk`, a copy of a node's durable content, and changes it. `rotten` are the files that faults have
/// corrupted.
pub(crate) async fn check(
    node: NodeId,
    disk: Arc<dyn Disk>,
    rotten: &BTreeSet<String>,
    options: &Options,
    promises: &BTreeMap<ReplicaId, Promise>,
) -> Result<(), Violation> {
    inspect(node, disk, rotten, options, promises).await.map(drop)
}

/// As [`check`]. The image is excused if damage has kept any part of it from its check.
pub(crate) async fn inspect(
    node: NodeId,
    disk: Arc<dyn Disk>,
    rotten: &BTreeSet<String>,
    options: &Options,
    promises: &BTreeMap<ReplicaId, Promise>,
) -> Checked {
    if disk.list("log").await.is_err() {
        // A node that never started has no log and no promises.
        let Some(id) = promises.keys().next() else { return HELD };
        let evidence = vec![format!("replica {id} reported durable state, and the disk has no log")];
        return Err(violation("the log is gone after a power loss", node, evidence));
    }

    let events = Events::of(node);
    let is_discarding = promises.is_empty() && disk.list("damaged").await.is_ok();
    let heard = Arc::new(Rotten::default());
    let log = Log::open(disk.clone(), "log", options, Events::heard_by(node, heard.clone())).await;
    // The node reports the damage and discards the log, or is doing so now.
    if let Err(Error::Damaged { file, .. }) = &log
        && let Some(skip) = excuse::image_file(rotten, file).or(excuse::discarded_log(is_discarding))
    {
        return Ok(Some(skip));
    }
    let log = log.map_err(|err| violation("a log cannot be opened after a power loss", node, vec![err.to_string()]))?;

    // Each replica has its last durable entry, its vote and its files.
    let mut excused = excuse::image_folder(rotten, "log");
    let has_corrupted_log = excused.is_some();
    for (id, promise) in promises {
        let state = log.replica(*id).state();
        let reaches = state.last.max(state.purged);
        let is_there = |durable: &LogId| state.purged.is_none_or(|purged| durable.index > purged.index);
        let entry = match promise.durable.filter(is_there) {
            None => None,
            Some(durable) => match log.replica(*id).read(durable.index..durable.index + 1, u64::MAX).await {
                Ok(entries) => Some((durable, entries.first().map(|entry| entry.id))),
                // Only the payload is damaged, so the entry's id is known.
                Err(Error::Damaged { file, .. }) if excuse::image_file(rotten, &file).is_some() => {
                    Some((durable, log.replica(*id).log_id(durable.index)))
                }
                Err(err) => return Err(violation("a durable entry cannot be read", node, vec![err.to_string()])),
            },
        };
        let holds =
            entry.is_none_or(|(durable, found)| found == Some(durable) || reaches > Some(durable) && found.is_some());
        if !holds {
            let reported = format!("replica {id} reported entry {} as durable", or_nothing(promise.durable));
            let found = state.last.map_or("its log is empty".to_string(), |last| format!("its log ends at {last}"));
            return Err(violation("a durable entry is gone after a power loss", node, vec![reported, found]));
        }

        if state.vote.map_or(0, |vote| vote.term) < promise.vote.map_or(0, |vote| vote.term) {
            let saved = format!("replica {id} saved {}", vote_text(promise.vote));
            let found = format!("and its disk has {}", vote_text(state.vote));
            return Err(violation("a vote is gone after a power loss", node, vec![saved, found]));
        }
        let of_files = if promise.is_meta {
            check_catalog((node, *id), &disk, rotten, promise, state.purged).await?
        } else {
            check_files((node, *id), &disk, rotten, options, &events, promise, state.purged).await?
        };
        excused = excused.or(of_files);
    }

    log.close().await.map_err(|err| violation("a log cannot be closed", node, vec![err.to_string()]))?;
    if has_corrupted_log {
        return Ok(excused);
    }
    if let count @ 1.. = heard.0.load(Ordering::Relaxed) {
        let evidence = vec![format!("damaged entries in the log: {count}")];
        return Err(violation("a file is damaged, and no fault did it", node, evidence));
    }
    check_damage(node, &disk, options).await.and(Ok(excused))
}

/// Checks that the damage is gone once the disk reads again.
pub(crate) async fn check_suspect(suspect: Suspect, options: &Options) -> Checked {
    let Suspect { node, file, disk, promises } = suspect;
    inspect(node, disk.mount(), &disk.rotten(), options, &promises).await.map_err(|found| {
        let reported = format!("{node} reported {file} as damaged after a failed read; without that fault:");
        let evidence = [vec![reported, found.signature], found.evidence].concat();
        super::violation(NAME, "damage outlasts the read error that was to explain it", evidence)
    })
}

/// The most bytes that opening a log writes. They are its last batch afterwards.
const OPENING: u64 = 96;

/// Flips a bit before the log's last batch, and checks that opening the log reports damage.
///
/// The caller has opened and closed the log, so only that batch could be torn. The log's length selects the byte. Half
/// of the time it is in the last segment, where damage is most easily mistaken for a torn tail.
async fn check_damage(node: NodeId, disk: &Arc<dyn Disk>, options: &Options) -> Result<(), Violation> {
    let broken = |err: std::io::Error| violation("the image of a log cannot be changed", node, vec![err.to_string()]);
    let names = disk.list("log").await.map_err(broken)?;
    let mut segments = Vec::with_capacity(names.len());
    for name in names {
        let file = disk.open(&format!("log/{name}"), Open::Write).await.map_err(broken)?;
        let len = file.len().await.map_err(broken)?;
        segments.push((name, file, len));
    }

    let whole: u64 = segments.iter().map(|(_, _, len)| len).sum();
    let choice = u64::from(crc32fast::hash(&whole.to_le_bytes()));
    if choice.is_multiple_of(2) && segments.last().is_some_and(|(_, _, len)| *len > OPENING) {
        segments.drain(..segments.len() - 1);
    }
    let range = segments.iter().map(|(_, _, len)| len).sum::<u64>().saturating_sub(OPENING);
    let Some(mut at) = choice.checked_rem(range) else { return Ok(()) };

    for (name, file, len) in segments {
        if at >= len {
            at -= len;
            continue;
        }
        let byte = file.read_at(at, 1).await.map_err(broken)?;
        let changed = Bytes::from(vec![byte.first().map_or(1, |byte| byte ^ 1)]);
        file.write_at(at, changed).await.map_err(broken)?;
        let place = format!("byte {at} of {len} of {name} was changed");
        let heard = Arc::new(Rotten::default());
        return match Log::open(disk.clone(), "log", options, Events::heard_by(node, heard.clone())).await {
            Err(Error::Damaged { .. }) => Ok(()),
            // The log opens with a damaged payload, and reports it.
            Ok(_) if heard.0.load(Ordering::Relaxed) == 1 => Ok(()),
            Err(err) => Err(violation("damage of a log is called something else", node, vec![place, err.to_string()])),
            Ok(_) => Err(violation("a damaged log was opened", node, vec![place])),
        };
    }
    Ok(())
}

/// How many entries an opened log found damaged.
#[derive(Default)]
struct Rotten(AtomicU64);

impl Listen for Rotten {
    fn on_event(&self, _: NodeId, event: &Event) {
        if let Event::LogOpened { rotten, .. } = event {
            self.0.store(*rotten, Ordering::Relaxed);
        }
    }
}

/// Checks that the files, which end at the entry `found`, cover all flushed and all purged entries.
fn check_flushed(
    (node, id): (NodeId, ReplicaId),
    promise: &Promise,
    purged: Option<LogId>,
    found: Option<LogId>,
) -> Result<(), Violation> {
    let index = |id: Option<LogId>| id.map(|id| id.index);
    let (signature, what, due) = match (found < promise.flushed, index(purged) > index(found)) {
        (true, _) => ("a finished flush is gone after a power loss", "flushed", promise.flushed),
        (_, true) => ("the log starts behind what is in files", "purged the log up to", purged),
        _ => return Ok(()),
    };
    let evidence = format!("it had {what} {}, and its files end at {}", or_nothing(due), or_nothing(found));
    Err(violation(signature, node, vec![format!("replica {id}"), evidence]))
}

/// Meta's replica has one file.
async fn check_catalog(
    (node, id): (NodeId, ReplicaId),
    disk: &Arc<dyn Disk>,
    rotten: &BTreeSet<String>,
    promise: &Promise,
    purged: Option<LogId>,
) -> Checked {
    match stored_catalog(disk.as_ref(), &format!("replicas/{}", id.0)).await {
        Ok(Some((last, catalog))) if lock(&promise.history).is_other_catalog(last, &catalog) => {
            let evidence = vec![format!("replica {id}, flushed at entry {last}")];
            Err(violation("the stored catalog differs from its log", node, evidence))
        }
        Ok(found) => check_flushed((node, id), promise, purged, found.map(|(last, _)| last)).and(HELD),
        // The node reports the damage and discards the replica.
        Err(Error::Damaged { file, .. }) if excuse::image_file(rotten, &file).is_some() => {
            Ok(excuse::image_file(rotten, &file))
        }
        Err(err) => Err(violation("the catalog cannot be read after a power loss", node, vec![err.to_string()])),
    }
}

async fn check_files(
    (node, id): (NodeId, ReplicaId),
    disk: &Arc<dyn Disk>,
    rotten: &BTreeSet<String>,
    options: &Options,
    events: &Events,
    promise: &Promise,
    purged: Option<LogId>,
) -> Checked {
    let wrong = |signature: &str, evidence: String| violation(signature, node, vec![format!("replica {id}"), evidence]);
    let folder = format!("replicas/{}", id.0);
    let manifest = Manifest::open(disk.clone(), &folder, options, events.clone()).await;
    // The node reports a corrupted manifest and discards the replica.
    if let (Err(Error::Damaged { .. }), Some(skip)) = (&manifest, excuse::image_folder(rotten, &folder)) {
        return Ok(Some(skip));
    }
    let manifest = manifest.map_err(|err| wrong("a manifest cannot be opened after a power loss", err.to_string()))?;
    let Some(manifest) = manifest else {
        return match promise.flushed {
            None => HELD,
            Some(flushed) => Err(wrong("a manifest is gone after a power loss", format!("it had flushed {flushed}"))),
        };
    };

    let state = manifest.state();
    if state.version < promise.edited {
        let evidence = format!("edit {} was durable, and the manifest ends at edit {}", promise.edited, state.version);
        return Err(wrong("an edit of a manifest is gone after a power loss", evidence));
    }
    check_flushed((node, id), promise, purged, state.past.flushed)?;
    if let Past { flushed: Some(flushed), sequence, definition, side } = &state.past {
        let checked = lock(&promise.history).check_region((state.region, *flushed), *sequence, definition, side);
        let signature = "a stored definition or its metadata differs from the log";
        checked.map_err(|difference| wrong(signature, format!("at the flushed entry {flushed}, {difference}")))?;
    }

    // The folder has exactly the manifest's files.
    let mut excused = None;
    for meta in state.files.values() {
        if let Some(skip) = excuse::image_file(rotten, &sst::path(&folder, meta.id)) {
            excused = Some(skip);
        } else if let Err(err) = sst::verify(disk.as_ref(), &folder, meta).await {
            return Err(wrong("a file that the manifest names is not whole", err.to_string()));
        }
    }
    if let Err(err) = manifest.remove_orphans(BTreeSet::new).await {
        return Err(wrong("orphans cannot be collected", err.to_string()));
    }
    let left = disk.list(&sst::folder(&folder)).await.unwrap_or_default();
    if left.len() != state.files.len() {
        let found = format!("the folder has: {}", list(&left));
        return Err(wrong("a file is left that the manifest does not name", found));
    }
    Ok(excused)
}

fn lock(history: &Mutex<History>) -> MutexGuard<'_, History> {
    history.lock().unwrap_or_else(PoisonError::into_inner)
}

fn violation(signature: &str, node: NodeId, mut evidence: Vec<String>) -> Violation {
    evidence.insert(0, format!("the disk of {node}"));
    super::violation(NAME, signature, evidence).about(Item { part: Part::Disk, node: Some(node), ..Item::default() })
}

#[cfg(test)]
mod tests {
    use engine::types::TableId;

    use super::*;
    use crate::disk::DiskOptions;
    use crate::draw::Draws;

    #[tokio::test]
    async fn a_catalog_that_is_not_written_is_told() {
        let disk = SimDisk::new(1, Draws::new(1), None, DiskOptions::instant()).mount();
        let (node, options) = (NodeId(1), Options::default());
        Log::open(disk.clone(), "log", &options, Events::of(node)).await.unwrap().close().await.unwrap();
        let flushed = Some(LogId { term: 1, index: 3 });
        let promises = [(ReplicaId(1), Promise { flushed, is_meta: true, ..Promise::default() })].into();
        let violation = check(node, disk, &BTreeSet::new(), &options, &promises).await.unwrap_err();
        assert_eq!(violation.signature, "a finished flush is gone after a power loss");
    }

    #[tokio::test]
    async fn an_edit_of_a_manifest_that_is_gone_is_told() {
        let disk = SimDisk::new(1, Draws::new(1), None, DiskOptions::instant()).mount();
        let (node, replica, options) = (NodeId(1), ReplicaId(4), Options::default());
        let log = Log::open(disk.clone(), "log", &options, Events::of(node)).await.unwrap();
        log.close().await.unwrap();
        let (folder, region, past) = ("replicas/4", RegionId::new(TableId(1), 0), Past::default());
        let made = Manifest::create(disk.clone(), folder, region, replica, past, &options, Events::of(node)).await;
        assert_eq!(made.unwrap().state().version, 1);
        let judged = async |edited| {
            let promises = [(replica, Promise { edited, ..Promise::default() })].into();
            check(node, disk.clone(), &BTreeSet::new(), &options, &promises).await
        };
        let violation = judged(2).await.unwrap_err();
        assert_eq!(violation.signature, "an edit of a manifest is gone after a power loss");
        assert_eq!(judged(1).await, Ok(()));
        let empty = SimDisk::new(2, Draws::new(1), None, DiskOptions::instant()).mount();
        let promises = [(replica, Promise::default())].into();
        let of_nobody = BTreeMap::new();
        let judged = async |promises| check(node, empty.clone(), &BTreeSet::new(), &options, promises).await;
        assert_eq!(judged(&promises).await.unwrap_err().signature, "the log is gone after a power loss");
        assert_eq!(judged(&of_nobody).await, Ok(()), "it was never up");
    }
}
