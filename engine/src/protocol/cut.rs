//! The messages of a cut. `frontend::cut` describes the protocol.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::types::{FeederLeg, FillPosition, LegId, NodeId, RegionId, Sequence, TableId, Timestamp};

/// Names the pauses and holds of one attempt to take a cut. If two attempts get the same id, one of them starts again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CutId {
    pub(crate) node: NodeId,
    pub(crate) at: Timestamp,
    pub(crate) number: u64,
}

/// Asks a region's leader for its state, and for the progress of the legs that read it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    /// The views whose legs count.
    pub(crate) readers: BTreeSet<TableId>,
    pub(crate) goal: Goal,
}

/// What a leader does before it answers a [`Probe`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Goal {
    /// Nothing.
    Look,
    /// Nothing, and no majority confirms it.
    Glance,
    /// It applies no further entry until the same cut's `Hold`, or until the lease ends.
    Pause { cut: CutId, lease: Duration },
    /// The legs reach its newest sequence. They go no further until the cut releases them, or the lease ends.
    /// If it has moved since the `paused` term and sequence, it does none of that.
    Hold { cut: CutId, lease: Duration, paused: Option<(u64, Sequence)> },
    /// The legs reach its newest sequence.
    Newest,
    /// The legs reach the sequence of an earlier answer.
    Reach(Sequence),
}

impl Goal {
    /// Whether a majority must confirm the leader, so that the answer has every acknowledged write. The `Hold` after a
    /// `Pause` confirms both. A view's stale answer does not match the answers of its feeders.
    pub(crate) fn is_confirmed(self) -> bool {
        !matches!(self, Goal::Glance | Goal::Pause { .. } | Goal::Newest)
    }

    /// The sequence that the legs must reach, in a region with this `state`.
    pub(crate) fn upto(self, state: &RegionState) -> Option<Sequence> {
        match self {
            Goal::Look | Goal::Glance | Goal::Pause { .. } => None,
            Goal::Hold { paused: Some(mark), .. } if mark != (state.term, state.sequence) => None,
            Goal::Hold { .. } | Goal::Newest => Some(state.sequence),
            Goal::Reach(upto) => Some(upto),
        }
    }
}

/// The answer to a [`Probe`]. It comes before the legs have reached their goal if time runs out, or if one has stopped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probed {
    pub(crate) state: RegionState,
    pub(crate) legs: BTreeMap<LegId, LegProgress>,
}

/// A region as of one entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RegionState {
    /// The term of the entry. A recovery can give a sequence to other rows, but not in the same term.
    pub term: u64,
    pub sequence: Sequence,
    /// For each source of a view: its epoch and its position.
    pub sources: BTreeMap<FeederLeg, (u64, FillPosition)>,
    pub has_backlog: bool,
    /// It refuses new reads, because its view is being replaced.
    pub is_closed: bool,
    /// The message for a reader, if it lacks rows.
    pub error: Option<String>,
    /// The regions of its table, if that has split.
    pub split_regions: Option<u32>,
}

/// How far a leg is in one feeder region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LegProgress {
    pub epoch: u64,
    /// All regions of the view have the changes up to this sequence. None: the current attempt does not know yet.
    pub done: Option<Sequence>,
    /// The position at which each region of the view has exactly those changes. It is before `done` if the later
    /// windows had no rows for the region.
    pub positions: BTreeMap<RegionId, FillPosition>,
    /// It is paused, and starts no further window.
    pub is_paused: bool,
    pub failed: Option<String>,
}
