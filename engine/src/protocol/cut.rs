//! The messages of a cut. `frontend::cut` describes the protocol.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::error::{Error, Invalid, Result};
use crate::types::{Incarnation, LegId, NodeId, RegionId, Sequence, Source, TableId};

/// One sequence for each region of some tables and views, at which each view equals its query.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cut {
    pub(crate) sequences: BTreeMap<RegionId, Sequence>,
    /// The regions that lack rows at their sequence, each with the message for a reader.
    pub(crate) errors: BTreeMap<RegionId, String>,
}

impl Cut {
    /// Fails if `region` cannot be read at this cut.
    pub(crate) fn check(&self, region: RegionId) -> Result<()> {
        match self.errors.get(&region) {
            Some(message) => Err(Error::invalid(Invalid::ViewFailed, message.clone())),
            None if self.sequences.contains_key(&region) => Ok(()),
            // Its table has taken a name after the cut.
            None => Err(Error::RegionNotFound { region }),
        }
    }
}

/// Numbers an attempt to take a cut. A later leader of meta has greater ids.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CutId {
    pub(crate) term: u64,
    pub(crate) node: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) number: u64,
}

/// The answer of meta's leader.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum CutAnswer {
    /// The cut is not complete. Any attempt from this one on is recent enough, so the caller asks again with the id.
    Pending(CutId),
    /// The cut, or why there is none. The error is about a table or view, never about meta.
    Done(Result<Cut>),
}

/// Asks a region's leader for its state, and for the progress of the legs that read it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    pub(crate) region: RegionId,
    /// The views whose legs count.
    pub(crate) readers: BTreeSet<TableId>,
    pub(crate) goal: Goal,
}

/// The sequence that the legs must reach before a [`Probe`] is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Goal {
    /// The region's newest. The legs go no further until the cut releases them, or the lease ends.
    Hold { cut: CutId, lease: Duration },
    /// The region's newest.
    Newest,
    /// The one in an earlier answer.
    Reach(Sequence),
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
    pub sequence: Sequence,
    /// For each source of a view: its epoch, and the end of the last window that has sent this region a batch.
    pub sources: BTreeMap<Source, (u64, Option<Sequence>)>,
    pub has_backlog: bool,
    /// It refuses new reads, because its view is being replaced.
    pub is_closed: bool,
    /// The message for a reader, if it lacks rows.
    pub error: Option<String>,
}

/// How far a leg is in one feeder region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LegProgress {
    pub epoch: u64,
    /// All regions of the view have the changes up to this sequence.
    pub done: Option<Sequence>,
    /// It is paused, and starts no further window.
    pub is_paused: bool,
    pub failed: Option<String>,
}
