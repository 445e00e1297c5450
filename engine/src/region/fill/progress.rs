//! The stored progress of a fill: all that a new leader needs to resume it.
//!
//! A region of a feeder stores a [`LegState`] for each scan of each view that reads it. A region of a view stores
//! [`TargetState`], with one [`FillPosition`] for each source. Both are part of the region's replicated metadata
//! ([`ReplicatedState`](crate::region::side::ReplicatedState)): only raft entries change them, and they reach the
//! manifest and snapshots together with the rows that they describe.
//!
//! Not here: the entries that change them ([`feeder`](super::feeder), [`target`](super::target)).

use std::cmp::Ordering;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::catalog::TableDef;
use crate::types::{FeederLeg, FillPosition, ProcedureId, Sequence, Timestamp};

/// The progress of a leg in one feeder region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Leg")]
pub struct LegState {
    /// The view's definition when it was created. Its replicas may have moved since. For the copy of a split it is the
    /// table, with its future rule and only the sibling.
    pub view: Box<TableDef>,
    /// The epoch of the current attempt, or 0 before the first.
    pub epoch: u64,
    /// How often another leader took it over.
    pub takeovers: u64,
    /// How often the same leader started a new attempt.
    pub retries: u64,
    /// Number of rounds started.
    pub round: u64,
    /// Number of rows read in completed rounds. Each change of a window counts once.
    pub rows: u64,
    /// All targets have the changes up to this sequence. None before the first round ends.
    pub done: Option<Sequence>,
    /// The end of the current round. None before the first round, and once the leg is live.
    pub upto: Option<Sequence>,
    /// Whether the leg follows the writes without rounds.
    pub is_live: bool,
    /// Whether the leg is paused.
    pub is_paused: bool,
    /// Maximum rows per second that are read until the leg is live. None: no limit.
    pub rate_limit: Option<u64>,
    /// The procedure that last set `is_paused` and `rate_limit`, or 0.
    pub told_by: ProcedureId,
    /// Why the leg has failed, if it has.
    pub failed: Option<String>,
    /// When `done` or `upto` was last set, by the clock of the leader at that time.
    pub at: Timestamp,
}

impl LegState {
    /// A leg of `view` that has not begun, with the settings of its definition.
    pub(in crate::region) fn new(view: TableDef) -> LegState {
        LegState {
            epoch: 0,
            takeovers: 0,
            retries: 0,
            round: 0,
            rows: 0,
            done: None,
            upto: None,
            is_live: false,
            is_paused: view.schema.sink().is_some_and(|sink| sink.starts_with_paused_job()),
            rate_limit: view.view.as_ref().and_then(|view| view.rate_limit),
            told_by: ProcedureId::default(),
            failed: None,
            at: Timestamp(0),
            view: Box::new(view),
        }
    }

    /// Whether it copies the rows of a split, and feeds no view.
    pub fn is_copy(&self) -> bool {
        self.view.view.is_none()
    }

    /// Whether it is in a sibling, and waits until the parent's leg has reached the split.
    pub fn awaits_parent(&self) -> bool {
        self.round == 0 && self.done.is_some() && !self.is_live
    }

    /// The oldest sequence that must stay readable for the leg. A failed leg pins nothing.
    pub fn pinned(&self) -> Option<Sequence> {
        self.done.or(self.upto).filter(|_| self.failed.is_none())
    }
}

/// Bits of an epoch that number the attempts of a term.
pub(super) const ATTEMPTS: u32 = 24;

/// The epoch that follows `last` for the leader of `term`. None: a leader of a later term has taken the leg over.
///
/// Each attempt needs its own epoch. A batch of the previous attempt may still be in flight, and it must not be applied
/// after this attempt has read the targets' positions.
pub(crate) fn next_epoch(last: u64, term: u64) -> Option<u64> {
    match (last >> ATTEMPTS).cmp(&term) {
        Ordering::Less => Some(term << ATTEMPTS),
        Ordering::Equal => Some(last + 1),
        Ordering::Greater => None,
    }
}

/// A change that the leader logs for a leg, so that later leaders know it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LegStep {
    /// Takes the epoch: entries of earlier attempts are ignored from now on.
    #[serde(rename = "Reign")]
    TakeEpoch,
    /// All targets have the round. The next round starts, or the leg goes live. This step also starts the first
    /// round.
    Round {
        /// The completed round, or 0 before the first.
        done: u64,
        /// Whether no further round is needed.
        goes_live: bool,
        /// Number of rows read in the round.
        rows: u64,
        /// The time by the leader's clock.
        at: Timestamp,
    },
    /// The leg fails permanently.
    Fail {
        /// The reason.
        message: String,
    },
}

/// The progress of a fill in one region of the view.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Filled")]
pub struct TargetState {
    /// Whether the view can be read.
    pub state: FillState,
    /// The progress of each source.
    pub sources: BTreeMap<FeederLeg, TargetPosition>,
    /// Number of groups that have no row because it cannot be computed. It is zero once the view is ready.
    pub broken: u64,
}

/// Whether a view may be read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FillState {
    /// The view is still being filled.
    #[default]
    Filling,
    /// The view can be read from this sequence on.
    Ready(Sequence),
    /// The view has failed, for this reason.
    Failed(String),
}

/// The progress of one source in a region of a view.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Absorbed")]
pub struct TargetPosition {
    /// The epoch of the newest attempt that fenced this region.
    pub epoch: u64,
    /// The position at which the next batch must start.
    pub position: FillPosition,
    /// Number of feeder rows read for the current window, up to the position.
    pub read: u64,
    /// How many of those rows all regions of the view had acknowledged when the last batch was sent.
    pub settled: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_attempt_has_an_epoch_of_its_own_and_a_later_leader_a_later_one() {
        let first = next_epoch(0, 3).unwrap();
        let second = next_epoch(first, 3).unwrap();
        let other = next_epoch(second, 4).unwrap();
        assert!(first < second && second < other);
        assert_eq!(next_epoch(other, 3), None, "the leader of a later term reads");
    }
}
