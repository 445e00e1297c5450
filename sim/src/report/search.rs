//! The totals of `sim explore` and `sim hunt`. Those of shards add up.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::text::counted;

/// How far an exploration got at one depth.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Explored {
    /// The distinct points. At depth 2, those of the recoveries that have run so far.
    pub points_found: u64,
    /// Those of them that got at least one fault.
    pub points_tried: u64,
    /// Further points, which are equivalent to one that was found.
    pub points_pruned: u64,
    /// The runs that try each fault at each point.
    pub runs_planned: u64,
    /// Those of them that ended.
    pub runs: u64,
    /// Runs that ended early, at a step that the fault may legally break.
    pub inconclusive: u64,
    /// Runs whose fault had no effect, such as a transfer during an election.
    pub without_effect: u64,
}

/// What a hunt got from one source of runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Hunted {
    /// The runs that ended.
    pub runs: u64,
    /// Those that failed.
    pub failed: u64,
    /// Those that were vacuous or inconclusive. They count as passed.
    pub vacuous: u64,
    /// Further runs, which were stopped because they took too long for the hunt.
    pub cut_off: u64,
    /// The CPU time of all of them.
    pub cpu_ms: u64,
}

impl Explored {
    /// Adds another shard.
    pub(crate) fn merge(&mut self, other: Explored) {
        self.points_found += other.points_found;
        self.points_tried += other.points_tried;
        self.points_pruned += other.points_pruned;
        self.runs_planned += other.runs_planned;
        self.runs += other.runs;
        self.inconclusive += other.inconclusive;
        self.without_effect += other.without_effect;
    }
}

impl Hunted {
    /// Adds another shard.
    pub(crate) fn merge(&mut self, other: Hunted) {
        self.runs += other.runs;
        self.failed += other.failed;
        self.vacuous += other.vacuous;
        self.cut_off += other.cut_off;
        self.cpu_ms += other.cpu_ms;
    }
}

/// A line for each depth of an exploration and for each source of a hunt.
pub(crate) fn lines(explored: &[Explored], hunted: &BTreeMap<String, Hunted>) -> Vec<String> {
    let some = |counts: &[(u64, &str)]| -> String {
        counts.iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!(", {count} {what}")).collect()
    };
    let mut lines = Vec::new();
    for (depth, one) in (1..).zip(explored) {
        lines.push(format!(
            "depth {depth}: {} of {} tried ({} more pruned), in {} of {}{}",
            one.points_tried,
            counted(one.points_found, "point"),
            one.points_pruned,
            one.runs,
            counted(one.runs_planned, "run"),
            some(&[(one.inconclusive, "inconclusive"), (one.without_effect, "without effect")]),
        ));
    }
    for (source, one) in hunted {
        lines.push(format!(
            "{source}: {} in {:.1} CPU s{}",
            counted(one.runs, "run"),
            one.cpu_ms as f64 / 1000.0,
            some(&[(one.failed, "failed"), (one.vacuous, "vacuous"), (one.cut_off, "more stopped early")]),
        ));
    }
    lines
}
