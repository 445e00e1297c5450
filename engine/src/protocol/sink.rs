//! The replicated state of a sink, the entries that change it, and its status. `sink` describes the protocol.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::source::{Epoch, Progress, Seek};
use crate::error::Result;
use crate::types::{Attempt, Key, Sequence, SinkDef};

/// What a sink's region stores beside its rows and marks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Shipping {
    /// The newest attempt. None: no leader has found the topic yet.
    pub attempt: Option<Attempt>,
    /// The number of marks.
    pub unsent_keys: u64,
    /// The number of rows that are not sent, because another row has their key.
    pub duplicate_rows: u64,
    /// The topic has every change up to this sequence. All marks are newer.
    pub done: Sequence,
    pub has_sent: bool,
    /// The number of PAUSE and RESUME statements, and whether the last one was a PAUSE.
    pub controls: u64,
    pub is_paused: Option<bool>,
    /// The topic was deleted and created again.
    pub is_stopped: bool,
}

/// What a sink's region knows of the partitions of its topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ledger {
    /// Of each partition that it has written to or audited.
    pub tails: BTreeMap<u32, Tail>,
    /// The partitions that may differ from its rows.
    pub due: BTreeMap<u32, Due>,
}

/// The end of what a sink relies on in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tail {
    pub end: u64,
    /// The leader epoch in whose log `end` is valid. None: the broker reports none.
    pub epoch: Option<Epoch>,
    /// Whether the partition refuses the late batches of earlier regions.
    pub is_fenced: bool,
}

/// Why a partition needs an audit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Due {
    /// The messages from this offset on may include a late batch.
    After(u64),
    /// It has lost messages.
    Loss,
    /// It has the messages of an earlier region.
    Refill,
}

/// What a sink's region stores about the keys in its topic: which it may delete, and which retention has removed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Custody {
    /// Whether the region has claims. Format 13 had none.
    pub has_claims: bool,
    /// The end of each partition at an admin's refill. Only before it may an audit delete the keys of other producers.
    pub swept: BTreeMap<u32, Tail>,
    /// By partition.
    pub retained: BTreeMap<u32, Retained>,
}

/// What a sink's region stores to find its own messages again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Trail {
    /// By partition: no interrupted batch lies before this offset. It advances when each sent key has its claim.
    pub settled: BTreeMap<u32, u64>,
    /// The time of the last acknowledged batch, in milliseconds since 1970.
    pub sent_ms: i64,
    /// Retention has removed messages before an audit could read them, so their keys got no deletion.
    pub may_lack_deletions: bool,
}

/// What the last audit of a whole partition has found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Retained {
    /// The sink needs no message before this offset.
    pub oldest: u64,
    /// The start of the partition has passed `oldest` since.
    pub is_passed: bool,
    /// The number of rows that had no message.
    pub expired_keys: u64,
    /// [`Shipping::done`] at the time. A later pass may have sent or deleted those rows.
    pub done: Sequence,
}

/// An entry of a sink's region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Ship {
    /// In logs up to format 13: as `Begin`, in a region without claims.
    Start {
        after: Option<Attempt>,
        attempt: Attempt,
    },
    /// In logs of format 12: as `Sent`, without news. `Command::decode` converts it.
    Clear {
        marks: Vec<Key>,
        read_at: Sequence,
        done: Option<Sequence>,
    },
    Control(SinkControl),
    /// The topic was deleted and created again.
    Stop,
    /// In logs of format 13: as `Page`, without claims.
    Sent {
        marks: Vec<Key>,
        read_at: Sequence,
        done: Option<Sequence>,
        news: Ledger,
    },
    /// Settles the entries of the ledger that are still as in `audited`, and adds `news`.
    Note {
        audited: BTreeMap<u32, Due>,
        news: Ledger,
    },
    /// Starts `attempt`, if the newest one is still `after`.
    Begin {
        after: Option<Attempt>,
        attempt: Attempt,
    },
    /// Writes these claims, and sets [`Shipping::has_sent`].
    Claim(Vec<Key>),
    /// In old logs: as `Acknowledged`, without new claims or a time.
    Page {
        marks: Vec<Key>,
        released: Vec<Key>,
        read_at: Sequence,
        done: Option<Sequence>,
        news: Ledger,
    },
    /// As `Note`. It also replaces these entries of [`Custody::retained`].
    Findings {
        audited: BTreeMap<u32, Due>,
        news: Ledger,
        retained: BTreeMap<u32, Retained>,
    },
    /// Adds to [`Custody::swept`].
    Sweep(BTreeMap<u32, Tail>),
    /// Removes the `marks` that were not written again after the sequence `read_at`, and the `released` claims. Writes
    /// the claims of the keys that the page has sent first, and adds `news` to the ledger. The last page of a pass has
    /// `done`.
    Acknowledged {
        marks: Vec<Key>,
        claimed: Vec<Key>,
        released: Vec<Key>,
        read_at: Sequence,
        done: Option<Sequence>,
        news: Ledger,
        sent_ms: Option<i64>,
    },
    /// Sets [`Trail::may_lack_deletions`].
    Missed,
}

/// PAUSE SINK or RESUME SINK.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SinkControl {
    /// It applies only after exactly this many others, so a delayed copy cannot undo a later statement.
    pub(crate) after: u64,
    pub(crate) is_paused: bool,
}

/// What a sink's leader reports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SinkStatus {
    pub(crate) shipping: Shipping,
    /// The error that it is retrying.
    pub(crate) error: Option<String>,
    pub(crate) ledger: Ledger,
    /// See [`Custody::retained`].
    pub(crate) retained: BTreeMap<u32, Retained>,
    /// The end of each partition, if the brokers have confirmed the topic. None: the request did not ask for that.
    pub(crate) confirmation: Option<Result<BTreeMap<u32, u64>>>,
    pub(crate) trail: Trail,
    /// With a confirmation: the id of the topic that has the name now, if it has never had a message.
    pub(crate) unwritten_topic: Result<Option<u128>>,
}

impl Shipping {
    pub(crate) fn is_paused(&self, sink: &SinkDef) -> bool {
        self.is_paused.unwrap_or(sink.starts_paused)
    }
}

impl SinkStatus {
    /// Whether the brokers have acknowledged every change up to `sequence`, which the region has reached.
    pub(crate) fn has_shipped(&self, sequence: Sequence) -> bool {
        let Shipping { attempt, unsent_keys, done, .. } = self.shipping;
        let is_audited = !self.ledger.due.values().any(|due| due.is_whole());
        attempt.is_some() && is_audited && (unsent_keys == 0 || done >= sequence)
    }

    /// Whether the region has yet to start, or to end the audit of its refill.
    pub(crate) fn is_starting(&self) -> bool {
        self.shipping.attempt.is_none() || self.ledger.due.values().any(|due| *due == Due::Refill)
    }
}

impl Ship {
    pub(crate) fn note(news: Ledger) -> Ship {
        Ship::Note { audited: BTreeMap::new(), news }
    }
}

impl Ledger {
    pub(crate) fn doubt(&mut self, partition: u32, due: Due) {
        self.due.entry(partition).and_modify(|known| *known = known.widest(due)).or_insert(due);
    }

    /// Whether it has these doubts already.
    pub(crate) fn knows(&self, doubts: &BTreeMap<u32, Due>) -> bool {
        doubts.iter().all(|(partition, due)| self.due.get(partition).is_some_and(|known| known.widest(*due) == *known))
    }

    /// Whether the partition may have a late batch before the offset `end` that no audit has read.
    pub(crate) fn is_unread(&self, partition: u32, end: u64) -> bool {
        match self.due.get(&partition) {
            Some(Due::After(offset)) => *offset < end,
            Some(Due::Loss | Due::Refill) => true,
            None => self.tails.get(&partition).is_some_and(|tail| !tail.is_fenced && tail.end < end),
        }
    }

    /// The log of `epoch` has a batch of the sink at these offsets.
    pub(crate) fn extend(&mut self, partition: u32, offsets: Range<u64>, epoch: Option<Epoch>) {
        match self.tails.insert(partition, Tail { end: offsets.end, epoch, is_fenced: true }) {
            Some(old) if offsets.start < old.end => self.doubt(partition, Due::Loss),
            Some(old) if offsets.start > old.end && !old.is_fenced => self.doubt(partition, Due::After(old.end)),
            _ => {}
        }
    }

    /// Its doubts, and the tails that `stored` lacks.
    pub(crate) fn news_for(&self, stored: &Ledger) -> Ledger {
        let mut news = self.clone();
        news.tails.retain(|partition, tail| stored.tails.get(partition) != Some(tail));
        news
    }

    pub(crate) fn add(&mut self, news: Ledger) {
        self.tails.extend(news.tails);
        news.due.into_iter().for_each(|(partition, due)| self.doubt(partition, due));
    }

    /// The tails as the positions of a reader, so that a loss is found as for a source.
    pub(crate) fn progress(&self) -> Progress {
        let mut progress = Progress::default();
        for (&partition, tail) in &self.tails {
            progress.seek(Seek { partition, restarts: 0, to: tail.end, epoch: tail.epoch });
        }
        progress
    }
}

impl Tail {
    /// The end of a log whose leader has `epoch`. That epoch need not have a message.
    pub(crate) fn at(end: u64, epoch: Option<u32>, is_fenced: bool) -> Tail {
        Tail { end, epoch: epoch.map(|number| Epoch { number, since: end }), is_fenced }
    }
}

impl Due {
    /// Whether its audit reads the partition from the start.
    pub(crate) fn is_whole(self) -> bool {
        !matches!(self, Due::After(_))
    }

    /// The audit that settles both.
    pub(crate) fn widest(self, other: Due) -> Due {
        match (self, other) {
            (Due::After(one), Due::After(other)) => Due::After(one.min(other)),
            (Due::Refill, _) | (_, Due::Refill) => Due::Refill,
            _ => Due::Loss,
        }
    }
}
