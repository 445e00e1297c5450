//! The committed entries of each region. An entry is decoded once, when the first replica applies it.
//!
//! # Invariants
//!
//! * The indexes of a region's entries ascend. Followers and restarts apply an entry again, and add nothing.
//! * Only a recovery removes entries, and only from the end.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use engine::command_kind::CommandKind;
use engine::event::Event;
use engine::meta;
use engine::protocol::region::{Absorb, Taken};
use engine::region::command::{Command, decode_answer};
use engine::types::{LogId, RegionId, ReplicaId, Sequence};

use super::Input;

/// A committed entry, as the first replica applied it.
#[derive(Debug)]
pub(crate) struct Entry {
    pub region: RegionId,
    pub id: LogId,
    /// When it was first applied, and by which replica.
    pub at: Duration,
    pub replica: ReplicaId,
    pub content: Content,
    /// The length of the encoded command.
    pub bytes: u64,
    pub outcome: Bytes,
    /// The region's sequence before it and after it.
    pub before: Sequence,
    pub sequence: Sequence,
    /// The digest of the region's metadata after it.
    pub digest: u64,
}

#[derive(Debug)]
pub(crate) enum Content {
    /// An entry of raft itself.
    Blank,
    Region(Box<Command>),
    Meta(Box<meta::Entry>),
    /// Bytes that are no command. No node applies such an entry.
    Opaque(Bytes),
}

#[derive(Default)]
pub(crate) struct Log(BTreeMap<RegionId, RegionLog>);

#[derive(Default)]
struct RegionLog {
    /// Each with the events that report what it did to a view.
    entries: Vec<(Arc<Entry>, Vec<Event>)>,
    /// The last entry of the stores that the run began with.
    stored: Option<u64>,
    /// The region's latest `Applied` event was the first for its entry.
    is_fresh: bool,
    /// A recovery may have lost entries, and only a later term will show which.
    may_rewind: bool,
}

impl Entry {
    /// Decodes an `Applied` event. The region had the sequence `before` until then.
    pub(crate) fn of(at: Duration, event: &Event, before: Sequence) -> Option<Entry> {
        let &Event::Applied { region, replica, log_id, ref command, ref outcome, sequence, digest, .. } = event else {
            return None;
        };
        let content = match region {
            _ if command.is_empty() => Ok(Content::Blank),
            RegionId::META => meta::Entry::decode(command).map(|entry| Content::Meta(Box::new(entry))).map_err(drop),
            _ => Command::decode(command).map(|command| Content::Region(Box::new(command))).map_err(drop),
        };
        let content = content.unwrap_or_else(|()| Content::Opaque(command.clone()));
        let (bytes, outcome) = (command.len() as u64, outcome.clone());
        Some(Entry { region, id: log_id, at, replica, content, bytes, outcome, before, sequence, digest })
    }

    /// The command of an entry outside meta.
    pub(crate) fn command(&self) -> Option<&Command> {
        if let Content::Region(command) = &self.content { Some(command) } else { None }
    }

    /// The entry of meta.
    pub(crate) fn of_meta(&self) -> Option<&meta::Entry> {
        if let Content::Meta(entry) = &self.content { Some(entry) } else { None }
    }

    /// The batch for a view, with the region's answer.
    pub(crate) fn batch(&self) -> Option<(&Absorb, Taken)> {
        let Command::Absorb(batch) = self.command()? else { return None };
        Some((batch, decode_answer(&self.outcome).ok()?))
    }

    pub(crate) fn kind(&self) -> Option<CommandKind> {
        match &self.content {
            Content::Blank => None,
            Content::Region(command) => CommandKind::of(self.region, &command.encode()),
            Content::Meta(entry) => CommandKind::of(self.region, &entry.encode()),
            Content::Opaque(bytes) => CommandKind::of(self.region, bytes),
        }
    }
}

impl Log {
    /// Returns the entry if the input applies it for the first time.
    pub(super) fn receive(&mut self, at: Duration, input: Input<'_>) -> Option<Arc<Entry>> {
        let Input::Event(_, event) = input else { return None };
        match *event {
            Event::Applied { region, log_id, .. } => {
                return self.0.entry(region).or_default().apply(at, log_id, event);
            }
            Event::ViewWritten { region, log_id, .. } if self.last_index(region) == Some(log_id.index) => {
                self.0.get_mut(&region)?.add_effect(event)
            }
            Event::ViewFailed { region, .. } => self.0.get_mut(&region)?.add_effect(event),
            _ => {}
        }
        None
    }

    /// The run begins with stores that have the region's entries up to the index `last`.
    pub(crate) fn start_after(&mut self, region: RegionId, last: u64) {
        self.0.entry(region).or_default().stored = Some(last);
    }

    /// Removes and returns the region's entries from the index `first` on.
    pub(super) fn rewind(&mut self, region: RegionId, first: u64) -> Vec<Arc<Entry>> {
        self.0.entry(region).or_default().rewind(first)
    }

    /// Records that a recovery may have lost entries, in a run that lacks the history to tell which. The first entry of
    /// a later term will show where the log was cut. Meta's entries are always kept, because the simulator cannot
    /// rebuild its copy of the catalog.
    pub(crate) fn expect_rewind(&mut self, region: RegionId) {
        self.0.entry(region).or_default().may_rewind = region != RegionId::META;
    }

    /// The entry of the latest event, if that event was the first to apply it.
    pub(crate) fn new_entry(&self, event: &Event) -> Option<&Arc<Entry>> {
        let Event::Applied { region, log_id, .. } = event else { return None };
        self.fresh(*region).filter(|entry| entry.id == *log_id)
    }

    /// The region's last entry, if the region's latest `Applied` event was the first for that entry. While that holds,
    /// the region's events report the effects of this entry, and not those of a replay.
    pub(crate) fn fresh(&self, region: RegionId) -> Option<&Arc<Entry>> {
        self.last(region).filter(|_| self.0[&region].is_fresh)
    }

    pub(crate) fn last(&self, region: RegionId) -> Option<&Arc<Entry>> {
        self.0.get(&region)?.entries.last().map(|(entry, _)| entry)
    }

    /// The index of the last entry that any replica of the region has applied.
    pub(crate) fn last_index(&self, region: RegionId) -> Option<u64> {
        self.0.get(&region)?.last_index()
    }

    /// Oldest first.
    pub(crate) fn entries(&self, region: RegionId) -> impl DoubleEndedIterator<Item = &Arc<Entry>> {
        self.history(region).map(|(entry, _)| entry)
    }

    /// The entries that gave rows their sequences, oldest first.
    pub(crate) fn writes(&self, region: RegionId) -> impl DoubleEndedIterator<Item = &Arc<Entry>> {
        self.entries(region).filter(|entry| entry.before < entry.sequence)
    }

    /// Each entry with its events `ViewWritten` and `ViewFailed`, oldest first.
    pub(crate) fn history(&self, region: RegionId) -> impl DoubleEndedIterator<Item = (&Arc<Entry>, &[Event])> {
        let entries = self.0.get(&region).into_iter().flat_map(|log| &log.entries);
        entries.map(|(entry, effects)| (entry, effects.as_slice()))
    }
}

impl RegionLog {
    fn last_index(&self) -> Option<u64> {
        self.entries.last().map(|(entry, _)| entry.id.index).max(self.stored)
    }

    fn apply(&mut self, at: Duration, id: LogId, event: &Event) -> Option<Arc<Entry>> {
        if self.may_rewind && self.entries.last().is_none_or(|(last, _)| last.id.term < id.term) {
            self.may_rewind = false;
            self.rewind(id.index);
        }

        self.is_fresh = self.last_index() < Some(id.index);
        if !self.is_fresh {
            return None;
        }
        let before = self.entries.last().map(|(last, _)| last.sequence).unwrap_or_default();
        let entry = Arc::new(Entry::of(at, event, before).expect("the event applies an entry"));
        self.entries.push((entry.clone(), Vec::new()));
        Some(entry)
    }

    /// Keeps the first event of each kind.
    fn add_effect(&mut self, event: &Event) {
        if let Some((_, effects)) = self.entries.last_mut()
            && effects.iter().all(|known| known.name() != event.name())
        {
            effects.push(event.clone());
        }
    }

    fn rewind(&mut self, first: u64) -> Vec<Arc<Entry>> {
        assert!(self.entries.is_sorted_by(|(a, _), (b, _)| a.id.index < b.id.index), "the indexes of a log ascend");
        self.is_fresh = false;
        let kept = self.entries.partition_point(|(entry, _)| entry.id.index < first);
        self.entries.drain(kept..).map(|(entry, _)| entry).collect()
    }
}
