//! The gaps of a sweep: which states of its victims each kind of fault has hit, and which features never met in one run.
//!
//! A fault that lasts counts at its start. Of the states, `just voted` lasts 100 ms and `just restarted` 1 s.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::outcome::report::Report;
use crate::outcome::victim::VictimState;
use crate::scenario::overlap;

/// The families whose features are paired. The others, such as options, have too many members.
const FAMILIES: &[&str] = &["action", "alter", "during fill", "fault", "history", "mode", "procedure", "type", "view"];

/// The events that are paired. Each stands for a mechanism of the engine that many runs do without.
const EVENTS: &[&str] = &[
    "BacklogSettled",
    "CompactionFinished",
    "FillResumed",
    "FlushFinished",
    "FollowerRead",
    "IndexUsed",
    "NodeRejoined",
    "Purged",
    "ReplicaMended",
    "SnapshotInstalled",
    "Truncated",
    "ViewErrors",
    "ViewFailed",
    "WriteConflict",
    "WriteRepeated",
    "WriteStalled",
];

/// The pairs that the terminal lists. It counts the rest.
const LISTED_PAIRS: usize = 20;

/// What the runs of a sweep have covered. Its size does not depend on their number.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Coverage {
    /// The number of injections, by kind of fault and state of a victim.
    faults: BTreeMap<String, BTreeMap<String, u64>>,
    /// The number of runs with each paired feature.
    features: BTreeMap<String, u64>,
    /// For each feature, those later in the alphabet that it has met.
    met: BTreeMap<String, BTreeSet<String>>,
    /// The cells of the table of overlaps that a run has filled.
    overlaps: BTreeSet<String>,
}

/// The features of a run that are paired, sorted.
pub(crate) fn paired(report: &Report) -> Vec<&str> {
    let is_paired = |feature: &&str| match feature.split_once(':') {
        Some(("event", name)) => EVENTS.contains(&name),
        Some((family, _)) => FAMILIES.contains(&family),
        None => false,
    };
    report.features.iter().map(String::as_str).filter(is_paired).collect()
}

/// The kind of each fault that hit a node, with each state of its victims.
pub(crate) fn hits(report: &Report) -> impl Iterator<Item = (&str, &str)> {
    let faults = report.faults.iter().filter(|fault| fault.hit && fault.disrupts);
    faults.flat_map(|fault| fault.victim_states.iter().map(move |state| (fault.verb.as_str(), state.as_str())))
}

impl Coverage {
    /// Adds a run.
    pub(crate) fn add(&mut self, report: &Report) {
        for (kind, state) in hits(report) {
            *self.faults.entry(kind.to_string()).or_default().entry(state.to_string()).or_default() += 1;
        }
        self.overlaps.extend(report.features.iter().filter(|one| one.starts_with(overlap::FAMILY)).cloned());
        let features = paired(report);
        for (at, feature) in features.iter().enumerate() {
            *self.features.entry(feature.to_string()).or_default() += 1;
            let met = self.met.entry(feature.to_string()).or_default();
            for other in &features[at + 1..] {
                if !met.contains(*other) {
                    met.insert(other.to_string());
                }
            }
        }
    }

    /// Adds the coverage of another shard.
    pub(crate) fn merge(&mut self, other: Coverage) {
        for (kind, states) in other.faults {
            let own = self.faults.entry(kind).or_default();
            states.into_iter().for_each(|(state, count)| *own.entry(state).or_default() += count);
        }
        other.features.into_iter().for_each(|(feature, runs)| *self.features.entry(feature).or_default() += runs);
        self.overlaps.extend(other.overlaps);
        other.met.into_iter().for_each(|(feature, met)| self.met.entry(feature).or_default().extend(met));
    }

    /// Whether no run had a fault or a feature.
    pub(crate) fn is_empty(&self) -> bool {
        self.faults.is_empty() && self.features.is_empty()
    }

    /// The pairs of features that each occurred, but never in one run. Pairs of frequent features are first: chance explains
    /// them least.
    pub(crate) fn never_met(&self) -> Vec<[&str; 2]> {
        let features: Vec<(&String, &u64)> = self.features.iter().collect();
        let mut pairs = Vec::new();
        for (at, (one, runs)) in features.iter().copied().enumerate() {
            for (other, other_runs) in features[at + 1..].iter().copied() {
                if self.met.get(one).is_none_or(|met| !met.contains(other)) {
                    pairs.push((Reverse(runs.saturating_mul(*other_runs)), [one.as_str(), other.as_str()]));
                }
            }
        }
        pairs.sort_unstable();
        pairs.into_iter().map(|(_, pair)| pair).collect()
    }

    /// The lines of `--verbose`.
    pub(crate) fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if !self.faults.is_empty() {
            lines.push("faults by state of the victim:".to_string());
        }
        for (kind, counts) in &self.faults {
            let states = VictimState::ALL.map(VictimState::name);
            let hit = states.iter().filter_map(|state| Some(format!("{state} {}", counts.get(*state)?)));
            lines.push(format!("  {kind}: {}", hit.collect::<Vec<_>>().join(", ")));
            let never: Vec<&str> = states.into_iter().filter(|state| !counts.contains_key(*state)).collect();
            lines.extend((!never.is_empty()).then(|| format!("    never: {}", never.join(", "))));
        }
        if self.pairs() > 0 {
            let never = self.never_met();
            lines.push(format!("pairs of features that never met: {} of {}", never.len(), self.pairs()));
            for [one, other] in never.iter().take(LISTED_PAIRS) {
                lines.push(format!("  {one} ({}) and {other} ({})", self.runs(one), self.runs(other)));
            }
            if never.len() > LISTED_PAIRS {
                lines.push(format!("  .. {} more in index.html and in --format json", never.len() - LISTED_PAIRS));
            }
        }
        if !self.overlaps.is_empty() {
            let cells = overlap::table().len();
            lines.push(format!(
                "overlaps: {} of {cells} cells; index.html and --format json list the others",
                self.overlaps.len()
            ));
        }
        lines
    }

    /// The intrusions that never met each row.
    fn empty_cells(&self) -> BTreeMap<String, Vec<&'static str>> {
        let mut rows: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for (row, column) in overlap::table() {
            if !self.overlaps.contains(&row.cell(column)) {
                rows.entry(row.name()).or_default().push(column);
            }
        }
        rows
    }

    /// The field `coverage` of the summary line and of the page.
    pub(crate) fn json(&self) -> Value {
        json!({
            "states": VictimState::ALL.map(VictimState::name),
            "faults": self.faults,
            "features": self.features,
            "pairs": self.pairs(),
            "never_met": self.never_met(),
            "overlaps": (!self.overlaps.is_empty()).then(|| {
                json!({ "cells": overlap::table().len(), "filled": self.overlaps.len(), "empty": self.empty_cells() })
            }),
        })
    }

    fn pairs(&self) -> usize {
        self.features.len() * self.features.len().saturating_sub(1) / 2
    }

    fn runs(&self, feature: &str) -> String {
        crate::text::counted(self.features[feature], "run")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outcome::Outcome;
    use crate::outcome::injected::InjectedFault;
    use crate::report::faults::tests::fault;

    fn of(runs: &[&[&str]]) -> Coverage {
        let mut coverage = Coverage::default();
        for features in runs {
            let features = features.iter().map(ToString::to_string).collect();
            coverage.add(&Report { features, ..Report::new(Outcome::Pass) });
        }
        coverage
    }

    #[test]
    fn pairs_of_frequent_features_are_first_and_a_merge_can_close_a_gap() {
        let mut coverage = of(&[
            &["fault:crash", "mode:append", "option:x", "event:Applied"],
            &["fault:crash"],
            &["fault:crash"],
            &["view:union"],
        ]);
        assert_eq!(coverage.never_met(), [["fault:crash", "view:union"], ["mode:append", "view:union"]]);
        assert_eq!(
            coverage.lines()[..2],
            ["pairs of features that never met: 2 of 3", "  fault:crash (3 runs) and view:union (1 run)"]
        );
        coverage.merge(of(&[&["view:union", "fault:crash"]]));
        assert_eq!(coverage.json()["never_met"], json!([["mode:append", "view:union"]]));
    }

    #[test]
    fn a_cell_of_any_shard_is_not_empty() {
        let mut coverage = of(&[&["overlap:flush / insert"]]);
        coverage.merge(of(&[&["overlap:flush / delete", "overlap:commit / update"]]));
        let lines = coverage.lines();
        assert!(lines[0].starts_with("overlaps: 3 of "), "{lines:?}");
        assert_eq!(lines.len(), 1, "the terminal gets only their number");
        assert_eq!(coverage.empty_cells()["flush"][..2], ["update", "truncate"]);
    }

    #[test]
    fn only_faults_that_hit_count_for_a_state() {
        let hit = |state: &str, hit| InjectedFault {
            victim_states: [state.to_string()].into(),
            hit,
            ..fault(1, "crash", "")
        };
        let faults = vec![hit("leader", true), hit("leader", true), hit("flushing", false)];
        let mut coverage = Coverage::default();
        coverage.add(&Report { faults, ..Report::new(Outcome::Pass) });
        let lines = coverage.lines();
        assert_eq!(lines[1], "  crash: leader 2");
        assert!(lines[2].starts_with("    never: follower, meta leader") && lines[2].contains("flushing"), "{lines:?}");
    }
}
