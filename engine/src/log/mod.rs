//! The write-ahead log. All raft groups of a node share it.
//!
//! Segment files such as `<dir>/00000000000000000001.seg` hold checksummed records (`record.rs`) in numbered batches
//! (`segment.rs`). One task writes and syncs each batch (`writer.rs`). An index in memory has the place of each entry
//! and the payloads of recent ones (`index.rs`). It is rebuilt at start (`replay.rs`).
//!
//! Invariants:
//! - A batch begins only after the previous one is synced. A bad record in the last batch is therefore a torn write,
//!   and is cut off. Elsewhere it is damage, and the log refuses to open. If only an entry's payload is damaged, the
//!   log opens and names the entry ([`ReplicaLog::rotten`]).
//! - Batch numbers and segment numbers have no gaps, so a missing one is noticed.
//! - After a crash, the log holds a prefix of the submitted changes that includes all acknowledged ones. Changes take
//!   effect in memory in the order in which they are written.
//! - The first failed write or fsync ends the log. Every later call returns that error, and the owner reopens the log.
//! - Segments are deleted oldest first, when they hold no needed entry and their other state is durable in a later
//!   segment.
//!
//! Not here: the meaning of entries, when to purge (a flush, or `server::region_server`), repair (`region::repair`,
//! `server::rejoin`), and the lock against a second process.

mod index;
mod record;
mod replay;
mod restore;
mod scrub;
mod segment;
#[cfg(test)]
mod tests;
mod writer;

use std::future::Future;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::sync::{mpsc, oneshot, watch};

use crate::disk::{Disk, File, read_sound};
use crate::error::{Error, Invalid, Result};
use crate::event::{Event, Events};
use crate::options::Options;
use crate::task::spawn;
use crate::types::{LogId, ReplicaId, Vote};
use index::Slot;
pub use record::describe;
use record::{Change, HEADER, Header, Place, Record, record_len};
use writer::{Core, Shared};

/// Reading this many unwanted bytes costs less than another read.
const READ_GAP: u64 = 16 << 10;

/// The log of a node. When its last handle is dropped, the writer finishes the submitted changes and ends.
#[derive(Debug)]
pub struct Log {
    shared: Arc<Shared>,
    /// Wakes the writer. Dropping it ends the writer.
    wake: mpsc::Sender<()>,
}

/// The log of one replica. Clones are the same log.
#[derive(Clone, Debug)]
pub struct ReplicaLog {
    log: Arc<Log>,
    replica: ReplicaId,
}

/// An entry of a replica's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its position.
    pub id: LogId,
    /// The content, which the log does not interpret.
    pub payload: Bytes,
}

/// The state of a replica's log, apart from its entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogState {
    /// The last purged entry. The log begins after it.
    pub purged: Option<LogId>,
    /// The last entry; the purged one if there is none.
    pub last: Option<LogId>,
    /// The last vote.
    pub vote: Option<Vote>,
    /// The last saved commit position. After a crash it may be older, but it never names a missing entry.
    pub committed: Option<LogId>,
}

/// Resolves when the change and all earlier ones are durable, or with the error that ended the log. Dropping it does
/// not cancel the change.
#[derive(Debug)]
#[must_use = "nothing is durable before this resolves"]
pub struct Flushed(Waiting);

#[derive(Debug)]
enum Waiting {
    For(oneshot::Receiver<Result<()>>),
    Refused(Error),
}

/// Why a log, or the store that has it, did not open.
#[derive(Debug)]
pub(crate) struct OpenError {
    pub error: Error,
    /// The segment whose bad sector is the cause. That error may pass.
    pub unreadable: Option<String>,
}

impl From<Error> for OpenError {
    fn from(error: Error) -> OpenError {
        OpenError { error, unreadable: None }
    }
}

impl Log {
    /// Whether there is a log in the folder `dir`, which exists.
    pub(crate) async fn is_at(disk: &dyn Disk, dir: &str) -> Result<bool> {
        let names = disk.list(dir).await.map_err(|err| Error::io(&err, format!("list {dir}")))?;
        Ok(names.iter().any(|name| segment::number_of(name).is_some()))
    }

    /// Opens or creates the log in the folder `dir`, and cuts off a torn end. Fails with [`Error::Damaged`], and
    /// changes nothing, if durable data is missing.
    pub fn open<'a>(
        disk: Arc<dyn Disk>,
        dir: &'a str,
        options: &'a Options,
        events: Events,
    ) -> BoxFuture<'a, Result<Arc<Log>>> {
        // Boxed, or a caller's crate compiles replay and the writer again.
        Box::pin(async move { Log::try_open(disk, dir, options, events).await.map_err(|failure| failure.error) })
    }

    /// As [`Log::open`], for a caller that must know of a bad sector.
    pub(crate) async fn try_open(
        disk: Arc<dyn Disk>,
        dir: &str,
        options: &Options,
        events: Events,
    ) -> Result<Arc<Log>, OpenError> {
        let recovered = replay::recover(&*disk, dir).await?;
        let (segments, torn_bytes, rotten) = (recovered.files.len() as u64, recovered.torn_bytes, recovered.rotten);
        let cache_bytes = options.log_cache_bytes.min((options.write_buffer_bytes / 2).max(8 << 20));
        let segment_bytes = options.log_segment_bytes;
        let shared = Arc::new(Shared::new(disk, dir, segment_bytes, cache_bytes, events, recovered));
        shared.events.emit(|| Event::LogOpened { segments, torn_bytes, rotten });
        // Recovery has synced all entries that it found, including those that were never acknowledged.
        let found: Vec<_> = {
            let core = shared.core();
            let replicas = core.index.replicas();
            replicas.into_iter().map(|replica| (replica, core.index.state(replica))).collect()
        };
        for (replica, state) in found {
            if let Some(upto) = state.last.filter(|last| Some(*last) > state.purged) {
                shared.events.detail(|| Event::Durable { replica, upto });
            }
        }
        let (wake, woken) = mpsc::channel(1);
        spawn(writer::run(shared.clone(), woken));
        Ok(Arc::new(Log { shared, wake }))
    }

    /// The replicas that have records in the log and were not forgotten.
    pub fn replicas(&self) -> Vec<ReplicaId> {
        self.shared.core().index.replicas()
    }

    /// The log of one replica, which may be a new one.
    pub fn replica(self: &Arc<Self>, replica: ReplicaId) -> ReplicaLog {
        ReplicaLog { log: self.clone(), replica }
    }

    /// The replicas with entries before the newest `most` segments, each with the index of its last such entry.
    pub fn holders(&self, most: u64) -> Vec<(ReplicaId, u64)> {
        let newest = *self.shared.newest.borrow();
        let core = self.shared.core();
        core.index.holders(newest.saturating_sub(most).max(core.condemned))
    }

    /// Changes when there is a new segment.
    pub(crate) fn watch_segments(&self) -> watch::Receiver<u64> {
        self.shared.newest.subscribe()
    }

    /// The segment and the offset at which the written records end.
    pub(crate) fn end(&self) -> (u64, u64) {
        let written = self.shared.core().written;
        (written.segment, written.offset)
    }

    /// How many segments there are.
    pub fn segments(&self) -> u64 {
        self.shared.core().files.len() as u64
    }

    /// The error that ended the log. None while the log works.
    pub fn error(&self) -> Option<Error> {
        self.shared.core().check().err()
    }

    /// Waits until the log has failed, and returns its error.
    pub async fn failed(&self) -> Error {
        let mut failed = self.shared.failed.subscribe();
        let failed = failed.wait_for(Option::is_some).await.ok().and_then(|failed| failed.clone());
        failed.unwrap_or(Error::Stopped)
    }

    /// Writes the submitted changes and ends the log. Further calls return [`Error::Stopped`]. Afterwards the log does
    /// not touch the disk, so it can be reopened.
    pub async fn close(&self) -> Result<()> {
        let closed = self.shared.core().close();
        let _ = self.wake.try_send(());
        match (closed, self.error()) {
            (Some(closed), _) => Flushed(Waiting::For(closed)).await,
            (None, None | Some(Error::Stopped)) => Ok(()),
            (None, Some(err)) => Err(err),
        }
    }

    /// Starts a write that changes nothing, so that the disk can be timed.
    pub(crate) fn probe(&self) {
        // A log that has ended reports that itself.
        drop(self.flushed(|core| core.forget(ReplicaId(u64::MAX))));
    }

    /// Makes a change under the lock and wakes the writer. Fails if the log has ended.
    fn submit<T>(&self, change: impl FnOnce(&mut Core) -> T) -> Result<T> {
        let mut core = self.shared.core();
        core.check()?;
        let done = change(&mut core);
        drop(core);
        // If the channel is full, the writer will wake anyway. If it is closed, the writer has notified all waiters.
        let _ = self.wake.try_send(());
        Ok(done)
    }

    fn flushed(&self, change: impl FnOnce(&mut Core)) -> Flushed {
        let waiting = self.submit(|core| {
            change(core);
            core.wait()
        });
        Flushed(match waiting {
            Ok(receiver) => Waiting::For(receiver),
            Err(err) => Waiting::Refused(err),
        })
    }
}

impl ReplicaLog {
    /// Whose log it is.
    pub fn replica(&self) -> ReplicaId {
        self.replica
    }

    /// The current state, including changes that are not durable yet.
    pub fn state(&self) -> LogState {
        let core = self.log.shared.core();
        let mut state = core.index.state(self.replica);
        state.committed = core.committed(self.replica).or(state.committed);
        state
    }

    /// Appends entries. They are readable at once.
    ///
    /// # Panics
    /// If their indexes do not continue the log without a gap.
    pub fn append(&self, entries: Vec<Entry>) -> Flushed {
        // Checksums and size checks need no lock.
        let mut checked = Vec::with_capacity(entries.len());
        for entry in entries {
            if u32::try_from(entry.payload.len()).is_err() {
                let message =
                    format!("entry {} has {} bytes, and the limit is {}", entry.id, entry.payload.len(), u32::MAX);
                return Flushed(Waiting::Refused(Error::invalid(Invalid::Request, message)));
            }
            let crc = crc32fast::hash(&entry.payload);
            checked.push((entry, crc));
        }

        let replica = self.replica;
        let mut hole = None;
        let flushed = self.log.flushed(|core| {
            let next = core.index.next(replica);
            let gap = checked.iter().zip(next..).find(|((entry, _), due)| entry.id.index != *due);
            if let Some(((entry, _), due)) = gap {
                hole = Some(format!("got entry {} of replica {replica}, expected index {due}", entry.id));
                return;
            }
            for (entry, crc) in &checked {
                core.append(replica, entry.id, entry.payload.clone(), *crc);
            }
            if !checked.is_empty() {
                let digest = |(entry, crc): &(Entry, u32)| (entry.id, u64::from(*crc));
                let events = &self.log.shared.events;
                events.detail(|| Event::Appended { replica, entries: checked.iter().map(digest).collect() });
            }
        });

        // Panic outside the lock, so that the other replicas can still use the log.
        assert!(hole.is_none(), "{}", hole.unwrap_or_default());
        flushed
    }

    /// The newest entry that is known to be damaged, and its error. The replica must get the effect of all entries up
    /// to it from a peer.
    pub fn rotten(&self) -> Option<(LogId, Error)> {
        let (id, slot) = *self.log.shared.core().index.rotten(self.replica).last()?;
        Some((id, self.damage(id, slot.place)))
    }

    /// Reads the damaged entries again, because a read error may have been temporary.
    pub(crate) async fn look_again(&self) -> Result<()> {
        let rotten = self.log.shared.core().index.rotten(self.replica);
        for (id, slot) in rotten {
            let file = self.log.shared.core().files.get(&slot.place.segment).cloned();
            let Some(file) = file else { continue };
            let bytes = self.bytes(&*file, slot.place, slot.place.offset + record_len(slot.payload_len)).await?;
            let is_rotten = self.payload(&bytes, 0, id, &slot).is_none();
            self.log.shared.core().index.found(self.replica, id, is_rotten);
        }
        Ok(())
    }

    fn damage(&self, id: LogId, place: Place) -> Error {
        let message =
            format!("offset {}: entry {id} of replica {} differs from what was written", place.offset, self.replica);
        Error::Damaged { file: replay::path(&self.log.shared.dir, place.segment), message }
    }

    /// Saves the replica's vote.
    pub fn save_vote(&self, vote: Vote) -> Flushed {
        self.log.flushed(|core| core.save_vote(self.replica, vote))
    }

    /// Saves how far entries are committed. It becomes durable with the next change of any replica.
    pub(crate) fn save_committed(&self, upto: LogId) -> Result<()> {
        let mut core = self.log.shared.core();
        core.check()?;
        core.save_committed(self.replica, upto);
        self.log.shared.events.detail(|| Event::Committed { replica: self.replica, upto });
        Ok(())
    }

    /// Removes the entries after `last`, or all entries if it is none. Reads see the change at once.
    pub(crate) fn truncate_after(&self, last: Option<LogId>) -> Flushed {
        self.log.flushed(|core| self.truncate(core, last.map_or(0, |last| last.index + 1)))
    }

    fn truncate(&self, core: &mut Core, from: u64) {
        let replica = self.replica;
        if core.truncate(replica, from) {
            let last = core.index.state(replica).last;
            self.log.shared.events.emit(|| Event::Truncated { replica, last });
        }
    }

    /// Removes the entries up to `upto`. The log then begins after it, even if it was shorter. Reads see the change at
    /// once. A segment is deleted when no replica needs it.
    pub fn purge(&self, upto: LogId) -> Flushed {
        let replica = self.replica;
        self.log.flushed(|core| {
            // A conflicting entry has that index, so the entries after it are invalid too.
            let standing = core.index.log_id(replica, upto.index).filter(|id| id.index >= core.index.first(replica));
            if standing.is_some_and(|id| id != upto) {
                self.truncate(core, upto.index);
            }
            if core.purge(replica, upto) {
                self.log.shared.events.emit(|| Event::Purged { replica, upto });
            }
        })
    }

    /// Copies the replica's entries to the end of the log, if they total at most `max_bytes`. This frees the old
    /// segments of a replica that can neither apply nor purge them.
    pub(crate) async fn write_again(&self, max_bytes: u64) -> Result<()> {
        if self.log.shared.core().index.bytes(self.replica) > max_bytes {
            return Err(Error::Busy { what: format!("the log of replica {} is too long to rewrite", self.replica) });
        }
        self.rewrite(self.read(0..u64::MAX, max_bytes).await?).await
    }

    /// Appends copies of `entries`, which must be all entries of the replica.
    async fn rewrite(&self, entries: Vec<Entry>) -> Result<()> {
        let busy = || Error::Busy { what: format!("the log of replica {} has changed", self.replica) };
        let checked: Vec<(Entry, u32)> =
            entries.into_iter().map(|entry| (entry.clone(), crc32fast::hash(&entry.payload))).collect();
        let mut is_done = true;
        let flushed = self.log.flushed(|core| {
            is_done = core.append_again(self.replica, &checked);
            if is_done {
                let (replica, entries) = (self.replica, checked.len() as u64);
                self.log.shared.events.detail(|| Event::EntriesCopied { replica, entries });
            }
        });
        flushed.await?;
        is_done.then_some(()).ok_or_else(busy)
    }

    /// Forgets the entries and the vote of a replica that was removed for good.
    pub fn forget(&self) -> Flushed {
        self.log.flushed(|core| {
            core.forget(self.replica);
            self.log.shared.events.detail(|| Event::LogForgotten { replica: self.replica });
        })
    }

    /// The id of the entry at `index`, which may be the last purged entry.
    pub fn log_id(&self, index: u64) -> Option<LogId> {
        self.log.shared.core().index.log_id(self.replica, index)
    }

    /// The stored entries in `range`, in order and without gaps. Their payloads total at most `max_bytes`, but the
    /// first entry is returned whatever its size.
    pub async fn read(&self, range: Range<u64>, max_bytes: u64) -> Result<Vec<Entry>> {
        let plan = self.plan(range, max_bytes)?;
        let mut entries = Vec::new();
        for part in plan {
            match part {
                Part::Cached(entry) => entries.push(entry),
                Part::Stored(run) => self.read_run(run, &mut entries).await?,
            }
        }
        Ok(entries)
    }

    /// Plans a read. The plan keeps its files open, so they stay readable if they are deleted.
    fn plan(&self, range: Range<u64>, max_bytes: u64) -> Result<Vec<Part>> {
        let core = self.log.shared.core();
        if let Some(err) = &core.ended {
            return Err(err.clone());
        }
        let mut plan: Vec<Part> = Vec::new();
        let mut bytes = 0;
        for index in range.start.max(core.index.first(self.replica))..range.end {
            let Some((slot, cached)) = core.index.entry(self.replica, index) else { break };
            bytes += u64::from(slot.payload_len);
            if bytes > max_bytes && !plan.is_empty() {
                break;
            }
            let id = LogId { term: slot.term, index };
            match (cached, plan.last_mut()) {
                (Some(payload), _) => plan.push(Part::Cached(Entry { id, payload })),
                (None, Some(Part::Stored(run))) if run.is_near(&slot) => run.push(id, slot),
                (None, _) => {
                    let file = core.files[&slot.place.segment].clone();
                    let (start, end) = (slot.place, slot.place.offset + record_len(slot.payload_len));
                    plan.push(Part::Stored(Run { file, start, end, entries: vec![(id, slot)] }));
                }
            }
        }
        Ok(plan)
    }

    async fn read_run(&self, run: Run, entries: &mut Vec<Entry>) -> Result<()> {
        let bytes = self.bytes(&*run.file, run.start, run.end).await?;
        for (id, slot) in &run.entries {
            let end = slot.place.offset + record_len(slot.payload_len);
            let payload = match bytes.is_empty() {
                false => self.payload(&bytes, (slot.place.offset - run.start.offset) as usize, *id, slot),
                // The run has a bad sector. Reading each entry alone finds the damaged one.
                true => self.payload(&self.bytes(&*run.file, slot.place, end).await?, 0, *id, slot),
            };
            let Some(payload) = payload else {
                self.log.shared.core().index.found(self.replica, *id, true);
                return Err(self.damage(*id, slot.place));
            };
            entries.push(Entry { id: *id, payload });
        }
        Ok(())
    }

    /// The bytes from `from` to the offset `end`. Empty if a sector is bad.
    async fn bytes(&self, file: &dyn File, from: Place, end: u64) -> Result<Bytes> {
        let bytes = read_sound(file, from.offset, (end - from.offset) as usize).await;
        bytes.map_err(|err| Error::io(&err, format!("read {}", replay::path(&self.log.shared.dir, from.segment))))
    }

    /// The payload of the record at `at`, if it is intact and belongs to the entry `id`.
    fn payload(&self, bytes: &Bytes, at: usize, id: LogId, slot: &Slot) -> Option<Bytes> {
        let header = Header::decode(bytes.get(at..)?.first_chunk()?, slot.place)?;
        let from = at + HEADER;
        let payload = bytes.get(from..from + slot.payload_len as usize)?;
        let Ok(Record::Change(of, Change::Entry(entry) | Change::Again(entry))) = header.record() else { return None };
        let same = (of, entry) == (self.replica, id)
            && header.payload_crc == slot.payload_crc
            && crc32fast::hash(payload) == slot.payload_crc;
        same.then(|| bytes.slice_ref(payload))
    }
}

/// A part of a planned read.
#[derive(Debug)]
enum Part {
    Cached(Entry),
    Stored(Run),
}

/// Entries that are close enough in a file for one read.
#[derive(Debug)]
struct Run {
    file: Arc<dyn File>,
    start: Place,
    /// The offset after the last entry.
    end: u64,
    /// In index order. Copied entries are stored in reverse order.
    entries: Vec<(LogId, Slot)>,
}

impl Run {
    fn is_near(&self, slot: &Slot) -> bool {
        let from = slot.place.offset;
        let gap = from.checked_sub(self.end).or(self.start.offset.checked_sub(from + record_len(slot.payload_len)));
        slot.place.segment == self.start.segment && gap.is_some_and(|gap| gap <= READ_GAP)
    }

    fn push(&mut self, id: LogId, slot: Slot) {
        self.start.offset = self.start.offset.min(slot.place.offset);
        self.end = self.end.max(slot.place.offset + record_len(slot.payload_len));
        self.entries.push((id, slot));
    }
}

impl Future for Flushed {
    type Output = Result<()>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<()>> {
        match &mut self.0 {
            // The writer drops a waiter only when the whole node stops.
            Waiting::For(receiver) => {
                Pin::new(receiver).poll(context).map(|answer| answer.unwrap_or(Err(Error::Stopped)))
            }
            Waiting::Refused(err) => Poll::Ready(Err(err.clone())),
        }
    }
}
