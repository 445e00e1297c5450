//! What a node promises is on its disk when it promises it. This is a check of the oracle `disk_images`.
//!
//! A promise is a frame that grants a vote or accepts entries, or an event that reports a vote or an entry as durable.
//! The raft oracle counts quorums by those events. The check reads the synced bytes of the node's log, with its own
//! reader of the record format. It reads each byte once between two restarts.
//!
//! An entry need not be in the log if the replica's files contain it, or if a later term has begun there: a frame may
//! leave late.
//!
//! Does not check: the payloads of entries, dropped replicas, and a disk that has lied or whose log a fault has
//! corrupted.

use std::collections::{BTreeMap, BTreeSet};

use engine::event::Event;
use engine::meta::MetaState;
use engine::types::{LogId, NodeId, ReplicaId};

use super::checks::Checks;
use super::images::NAME;
use super::truth::Disk;
use super::{Context, Notice, Oracle, Promise, Violation, excuse, fail};
use crate::disk::SimDisk;
use crate::facts::Model;

/// The length of a record without its payload. `engine/src/log/record.rs` has the layout.
const HEADER: usize = 48;
const ENTRY: u8 = 4;
const VOTE: u8 = 5;
const PURGE: u8 = 8;
const ENTRY_AGAIN: u8 = 11;
/// The flag of a vote for the leader of its term.
const COMMITTED: u8 = 2;

/// Checks promises against the disks.
#[derive(Default)]
pub(crate) struct Promises {
    logs: BTreeMap<NodeId, (SimDisk, DurableLog)>,
    /// The index up to which a replica needs no log.
    flushed: BTreeMap<ReplicaId, u64>,
    dropped: BTreeSet<ReplicaId>,
    pub(crate) checks: Checks,
}

/// What has been read of a node's log.
#[derive(Default)]
struct DurableLog {
    /// The segment and offset of the next record.
    next: (u64, u64),
    replicas: BTreeMap<ReplicaId, Held>,
}

/// What the log has or had of one replica.
#[derive(Default)]
struct Held {
    /// The term of the latest vote.
    term: u64,
    /// The replicas that got a vote in that term.
    candidates: Vec<ReplicaId>,
    /// The leader of that term is known, so no further vote is granted in it.
    has_leader: bool,
    /// The highest index of each term.
    entries: BTreeMap<u64, u64>,
    purged: Option<u64>,
}

impl Oracle for Promises {
    fn name(&self) -> &'static str {
        NAME
    }

    fn on_event(&mut self, &Context { node, .. }: &Context<'_>, event: &Event) -> Result<(), Violation> {
        let (replica, promise) = match event {
            Event::VoteSaved { replica, vote } => {
                (*replica, Promise::Vote { term: vote.term, candidate: vote.voted_for })
            }
            Event::Durable { replica, upto } => (*replica, Promise::Entry { entry: *upto, to_term: None }),
            Event::ReplicaOpened { replica, flushed: Some(last), .. }
            | Event::FlushFinished { replica, upto: last, .. }
            | Event::SnapshotInstalled { replica, last, .. }
            | Event::ReplicaMended { replica, last, .. } => {
                self.flushed.insert(*replica, last.index);
                return Ok(());
            }
            Event::ReplicaDropping { replica, .. } => {
                self.dropped.insert(*replica);
                return Ok(());
            }
            _ => return Ok(()),
        };
        self.check(node, replica, promise, "reported as durable")
    }

    fn on_notice(&mut self, _: &Context<'_>, notice: Notice<'_>) -> Result<(), Violation> {
        match notice {
            // The log may have lost records, so it is read again.
            Notice::Started(node, disk) => drop(self.logs.insert(node, (disk.clone(), DurableLog::default()))),
            Notice::Promised(node, replica, promise) => self.check(node, replica, promise, "acknowledged")?,
            _ => {}
        }
        Ok(())
    }

    fn checks(&self, _: &MetaState, _: &Model) -> Checks {
        self.checks.clone()
    }
}

impl Promises {
    fn check(&mut self, node: NodeId, replica: ReplicaId, promise: Promise, how: &str) -> Result<(), Violation> {
        let Some((disk, log)) = self.logs.get_mut(&node) else { return Ok(()) };
        let is_flushed = |entry: LogId| self.flushed.get(&replica).is_some_and(|flushed| *flushed >= entry.index);
        let needs_no_log = matches!(promise, Promise::Entry { entry, .. } if is_flushed(entry));
        if needs_no_log || log.keeps(replica, promise) || log.read(disk).keeps(replica, promise) {
            return Ok(());
        }
        if self.checks.excuses(NAME, excuse::promise(&Disk::of(disk))) || self.dropped.contains(&replica) {
            return Ok(());
        }
        // The node may have cut off a torn tail since the last read, so read the log again.
        *log = DurableLog::default();
        if log.read(disk).keeps(replica, promise) {
            return Ok(());
        }

        let held = log.replicas.remove(&replica).unwrap_or_default();
        let (signature, what, found) = match promise {
            Promise::Vote { term, candidate } => (
                "a vote is promised before it is durable",
                format!("its vote for replica {candidate} in term {term}"),
                format!("a vote of term {}", held.term),
            ),
            Promise::Entry { entry, .. } => (
                "an entry is promised before it is durable",
                format!("entry {entry}"),
                held.entries
                    .last_key_value()
                    .map_or("no entry".into(), |(term, index)| format!("entry {term}.{index}")),
            ),
        };
        let claim = format!("replica {replica} on {node} {how} {what}");
        let truth = format!("the synced part of its log ends with {found}");
        self.checks.report(NAME, fail(NAME, signature, [claim, truth]))
    }
}

impl DurableLog {
    fn keeps(&self, replica: ReplicaId, promise: Promise) -> bool {
        let Some(held) = self.replicas.get(&replica) else { return false };
        match promise {
            Promise::Vote { term, candidate } => {
                held.term > term || held.term == term && (held.has_leader || held.candidates.contains(&candidate))
            }
            Promise::Entry { entry, to_term } => {
                held.entries.get(&entry.term).copied().max(held.purged) >= Some(entry.index)
                    || to_term.is_some_and(|term| held.term > term)
            }
        }
    }

    /// Reads the records that have become durable.
    fn read(&mut self, disk: &SimDisk) -> &DurableLog {
        for name in disk.durable_list("log") {
            let Some(segment) = name.strip_suffix(".seg").and_then(|number| number.parse::<u64>().ok()) else {
                continue;
            };
            if segment < self.next.0 {
                continue;
            }
            self.next = self.next.max((segment, 0));
            let bytes = disk.durable_read(&format!("log/{name}"), self.next.1);
            let mut rest = &bytes[..];
            while let Some(len) = self.take(rest) {
                rest = &rest[len..];
                self.next.1 += len as u64;
            }
        }
        self
    }

    /// Takes the record at the start of `bytes`, and returns its length. None: there is no whole record.
    fn take(&mut self, bytes: &[u8]) -> Option<usize> {
        let header: &[u8; HEADER] = bytes.first_chunk()?;
        let half = |at: usize| u32::from_le_bytes(std::array::from_fn(|byte| header[at + byte]));
        let word = |at: usize| u64::from_le_bytes(std::array::from_fn(|byte| header[at + byte]));
        let mut checksum = crc32fast::Hasher::new();
        for part in [&self.next.0.to_le_bytes()[..], &self.next.1.to_le_bytes(), &header[4..]] {
            checksum.update(part);
        }
        let len = HEADER + half(8) as usize;
        if checksum.finalize() != half(0) || len > bytes.len() {
            return None;
        }

        let held = self.replicas.entry(ReplicaId(word(24))).or_default();
        let term = word(32);
        let index = word(40);
        match header[12] {
            ENTRY | ENTRY_AGAIN => {
                let highest = held.entries.entry(term).or_default();
                *highest = index.max(*highest);
            }
            VOTE if term >= held.term => {
                if term > held.term {
                    (held.term, held.candidates, held.has_leader) = (term, Vec::new(), false);
                }
                held.candidates.push(ReplicaId(index));
                held.has_leader |= header[13] & COMMITTED != 0;
            }
            PURGE => held.purged = held.purged.max(Some(index)),
            _ => {}
        }
        Some(len)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use engine::event::Events;
    use engine::log::{Entry, Log};
    use engine::options::Options;
    use engine::types::Vote;

    use super::*;
    use crate::disk::DiskOptions;
    use crate::draw::Draws;

    #[tokio::test]
    async fn a_promise_is_kept_once_its_record_is_synced() {
        let (node, replica, disk) =
            (NodeId(1), ReplicaId(4), SimDisk::new(1, Draws::new(1), None, DiskOptions::default()));
        let log = Log::open(disk.mount(), "log", &Options::default(), Events::of(node)).await.unwrap();
        let (mut promises, model) = (Promises::default(), Model::default());
        let context = Context::alone(Duration::ZERO, node, &model);
        promises.on_notice(&context, Notice::Started(node, &disk)).unwrap();
        let mut is_kept = |promise| promises.on_notice(&context, Notice::Promised(node, replica, promise)).is_ok();
        let vote = |candidate| Promise::Vote { term: 2, candidate: ReplicaId(candidate) };
        let id = LogId { term: 2, index: 0 };
        let entry = Promise::Entry { entry: id, to_term: Some(2) };
        let saved = log.replica(replica).save_vote(Vote { term: 2, voted_for: ReplicaId(5), committed: false });
        let appended = log.replica(replica).append(vec![Entry { id, payload: Bytes::from_static(b"rows") }]);
        while disk.unsynced().0 == 0 {
            tokio::task::yield_now().await;
        }
        assert_eq!([vote(5), entry].map(&mut is_kept), [false, false], "written, but not synced");
        saved.await.unwrap();
        appended.await.unwrap();
        assert_eq!([vote(5), entry, vote(6)].map(&mut is_kept), [true, true, false]);
    }
}
