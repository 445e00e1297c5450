//! A bound on time or work that a run has missed.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::text::seconds;

/// After a missed bound, a run under `--allow slow` goes on for this many times that bound.
const OVERTIME: u64 = 10;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Overrun {
    /// What was measured, such as `the time of a pass of the scrub`.
    pub what: String,
    pub unit: Unit,
    pub figure: u64,
    pub bound: u64,
    /// Beyond this figure the run is stuck.
    pub limit: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Unit {
    /// Virtual milliseconds.
    Ms,
    Count,
}

impl Overrun {
    pub(crate) fn of_time(what: &str, figure: Duration, bound: Duration) -> Overrun {
        let [figure, bound] = [figure, bound].map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
        Overrun { unit: Unit::Ms, ..Overrun::of_work(what, figure, bound, 1) }
    }

    /// Work comes in pieces of the size `piece`. A smaller bound, such as 0, gets the overtime of one piece.
    pub(crate) fn of_work(what: &str, figure: u64, bound: u64, piece: u64) -> Overrun {
        let limit = bound.saturating_add(bound.max(piece).saturating_mul(OVERTIME));
        Overrun { what: what.to_string(), unit: Unit::Count, figure, bound, limit }
    }

    pub(crate) fn is_stuck(&self) -> bool {
        self.figure > self.limit
    }

    /// The used part of the overtime, in thousandths. It compares overruns of different units.
    pub(crate) fn severity(&self) -> u64 {
        let used = self.figure.saturating_sub(self.bound).saturating_mul(1_000);
        used / self.limit.saturating_sub(self.bound).max(1)
    }
}

impl fmt::Display for Overrun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [figure, bound] = [self.figure, self.bound].map(|number| match self.unit {
            Unit::Ms => seconds(number),
            Unit::Count => number.to_string(),
        });
        write!(f, "{} is {figure}, and its bound is {bound}", self.what)
    }
}
