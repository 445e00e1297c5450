//! The stored progress of a fill: all that a new leader needs to resume it.
//!
//! A region of a feeder stores a [`Leg`] for each scan of each view that reads it. A region of a view stores [`Filled`], with one
//! [`FillPosition`] for each source. Both are part of the region's replicated metadata ([`Side`](crate::region::side::Side)): only
//! raft entries change them, and they reach the manifest and snapshots together with the rows that they describe.
//!
//! Not here: the entries that change them ([`source`](super::source), [`target`](super::target)).

use std::cmp::Ordering;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::catalog::TableDef;
use crate::types::{FillPosition, ProcedureId, Sequence, Source, Timestamp};

/// A leg, at a region of its feeder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leg {
    /// The view that the rows are for, as it was created. Where its replicas are may have changed since.
    pub view: Box<TableDef>,
    /// Of the leader that reads for it, and of its attempt; 0: none did yet.
    pub epoch: u64,
    /// How often another leader took it over.
    pub takeovers: u64,
    /// How often a leader began anew after an attempt of its own.
    pub retries: u64,
    /// Rounds that were begun.
    pub round: u64,
    /// Rows that were read in the rounds that are through: of each the changes that its window had, each once.
    pub rows: u64,
    /// All destinations have what was visible at it; none before the end of the first round.
    pub done: Option<Sequence>,
    /// The end of the round under way; none before the first round, and when it is live.
    pub upto: Option<Sequence>,
    /// Whether it follows what is written, without rounds.
    pub is_live: bool,
    /// Whether it is to wait.
    pub is_paused: bool,
    /// Rows a second that are read until it is live; none: as fast as it goes.
    pub rate_limit: Option<u64>,
    /// The procedure that said these two last; 0: none did.
    pub told_by: ProcedureId,
    /// Why it cannot go on.
    pub failed: Option<String>,
    /// When `done` or `upto` was set last, by the clock of the leader of then.
    pub at: Timestamp,
}

impl Leg {
    /// What must stay readable, with everything behind it. Nothing is read any more for one that has failed.
    pub fn pinned(&self) -> Option<Sequence> {
        self.done.or(self.upto).filter(|_| self.failed.is_none())
    }
}

/// Bits of an epoch that number the attempts of a term.
pub(super) const ATTEMPTS: u32 = 24;

/// The epoch of the next attempt to read a leg whose last one was `last`, by the leader of `term`; none: a later one leads.
///
/// Each attempt has one of its own: a batch of the attempt before, of which nobody knows whether it will arrive, must not be taken
/// when this one has found out how far the destinations are.
pub fn next_epoch(last: u64, term: u64) -> Option<u64> {
    match (last >> ATTEMPTS).cmp(&term) {
        Ordering::Less => Some(term << ATTEMPTS),
        Ordering::Equal => Some(last + 1),
        Ordering::Greater => None,
    }
}

/// What becomes of a leg that another leader does not know of yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LegStep {
    /// The leader of this epoch reads for it.
    Reign,
    /// The round is through at all destinations (the first one needs none before it); the next one begins, or the leg goes live.
    Round {
        /// The round that is through; 0: none.
        done: u64,
        /// Whether no further round is needed.
        goes_live: bool,
        /// Rows that were read in it.
        rows: u64,
        /// By the leader's clock.
        at: Timestamp,
    },
    /// It cannot go on.
    Fail {
        /// Why.
        message: String,
    },
}

/// What a region of a view knows of its fill.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Filled {
    /// Whether it may be read.
    pub state: FillState,
    /// How far it is with each source.
    pub sources: BTreeMap<Source, Absorbed>,
    /// Groups that have no row because it cannot be computed. There are none once it may be read.
    pub broken: u64,
}

/// Whether a view may be read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FillState {
    /// Not yet.
    #[default]
    Filling,
    /// From this sequence on.
    Ready(Sequence),
    /// No more.
    Failed(String),
}

/// How far a region of a view is with a source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Absorbed {
    /// The term of the leader of the feeder's region that said hello last.
    pub epoch: u64,
    /// What it has.
    pub position: FillPosition,
    /// Rows of the feeder that were read for what it has of the window it is in.
    pub read: u64,
    /// How many of them all regions of the view had when it took that.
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
