//! The replicated state of a sink, the entries that change it, and its status. `sink` describes the protocol.

use serde::{Deserialize, Serialize};

use crate::types::{Key, Sequence, SinkDef};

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

/// One leader's right to produce. No two attempts of a sink are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attempt {
    pub producer: i64,
    pub epoch: i16,
    /// 0: no broker has reported one.
    pub topic_id: u128,
    /// The partitions that the first attempt found. Later ones are not used, because keys would move.
    pub partitions: u32,
}

/// An entry of a sink's region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Ship {
    /// Starts `attempt`, if the newest one is still `after`.
    Start {
        after: Option<Attempt>,
        attempt: Attempt,
    },
    /// Removes the `marks` that were not written again after the sequence `read_at`. The last page of a pass has `done`.
    Clear {
        marks: Vec<Key>,
        read_at: Sequence,
        done: Option<Sequence>,
    },
    Control(SinkControl),
    /// The topic was deleted and created again.
    Stop,
}

/// PAUSE SINK or RESUME SINK.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SinkControl {
    /// It applies only after exactly this many others, so a delayed copy cannot undo a later statement.
    pub(crate) after: u64,
    pub(crate) is_paused: bool,
}

/// What a sink's leader reports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SinkStatus {
    pub(crate) shipping: Shipping,
    /// The error that it is retrying.
    pub(crate) error: Option<String>,
}

impl Shipping {
    pub fn is_paused(&self, sink: &SinkDef) -> bool {
        self.is_paused.unwrap_or(sink.starts_paused)
    }

    /// Whether the topic has every change up to `sequence`, which the region has reached.
    pub fn has_shipped(&self, sequence: Sequence) -> bool {
        self.attempt.is_some() && (self.unsent_keys == 0 || self.done >= sequence)
    }
}
