//! The items of coverage: their names, numbers and weights. Pure.
//!
//! A line or an edge has the name that [`code`](crate::hunt::code) gives it. What a report shows is `family:name`.

use std::collections::HashMap;
use std::sync::Arc;

use crate::bits::Bits;
use crate::hunt::code::source::OPENRAFT;
use crate::outcome::report::Report;
use crate::record::marks::Mark;
use crate::report::coverage;

/// The family of the states that a run has been in. Each line counts once more with each of them.
const CONDITION: &str = "condition:";

/// The families that a run observes. The others are what a generator has drawn, which a stored scenario does not tell.
const OBSERVED: &[&str] = &[
    "case:",
    "command:",
    CONDITION,
    "ending:",
    "event:",
    "fault:",
    "magnitude:",
    "procedure:",
    "overlap:",
    "raft:",
    "state:",
];

/// Code that only parses or prints. It has many lines, but neither faults nor schedules matter to it.
const SHALLOW: &[&str] = &["error", "event", "frontend/describe", "frontend/system", "metrics", "pg/", "sql/", "tls/"];

/// The weight of a line. Lighter features are too many to keep a second run for each.
pub(crate) const LINE: f32 = 1.0;

#[derive(Debug, Default)]
pub(crate) struct Features {
    pub names: Vec<Arc<str>>,
    pub weights: Vec<f32>,
    /// The features of the family [`CONDITION`], each with the weight of a line under it.
    pub conditions: Vec<(usize, f32)>,
    /// The lines that count under each condition: those of the engine that are not shallow.
    pub lines: Bits,
    /// The features that say that a number of rows was exceeded, each with that number.
    pub sizes: Vec<(usize, u64)>,
    numbers: HashMap<Arc<str>, usize>,
}

impl Features {
    /// The number of a feature. A new name gets the next one.
    pub(crate) fn number(&mut self, name: &str) -> usize {
        *self.numbers.entry(name.into()).or_insert_with_key(|shared| {
            let number = self.names.len();
            self.conditions.extend(name.strip_prefix(CONDITION).map(|condition| (number, weight_under(condition))));
            self.sizes.extend(exceeded_rows(name).map(|rows| (number, rows)));
            if !name.contains(':') && weight(name) == LINE {
                self.lines.insert(number);
            }
            self.names.push(shared.clone());
            self.weights.push(weight(name));
            number
        })
    }

    pub(crate) fn find(&self, name: &str) -> Option<usize> {
        self.numbers.get(name).copied()
    }

    pub(crate) fn of_mark(&self, mark: Mark) -> Option<usize> {
        let (_, name) = Mark::ALL.iter().find(|(known, _)| *known == mark)?;
        self.find(&format!("mark:{name}"))
    }

    /// The features that need no instrumentation.
    pub(crate) fn of_report(&mut self, report: &Report) -> Bits {
        let is_observed = |name: &str| OBSERVED.iter().any(|family| name.starts_with(family));
        let mut names: Vec<String> = report.features.iter().filter(|name| is_observed(name)).cloned().collect();
        names.extend(report.marks.iter().filter(|(_, count)| **count > 0).map(|(mark, _)| format!("mark:{mark}")));
        names.extend(coverage::hits(report).map(|(kind, state)| format!("victim:{kind} {state}")));

        let paired: Vec<&str> = coverage::paired(report).into_iter().filter(|name| is_observed(name)).collect();
        for (at, one) in paired.iter().enumerate() {
            names.extend(paired[at + 1..].iter().map(|other| format!("pair:{one} {other}")));
        }

        let mut reached = Bits::default();
        names.iter().for_each(|name| reached.insert(self.number(name)));
        reached
    }
}

/// The number in `magnitude:EVENT over 64 rows`.
fn exceeded_rows(name: &str) -> Option<u64> {
    name.strip_prefix("magnitude:")?.strip_suffix(" rows")?.rsplit(' ').next()?.parse().ok()
}

/// Pairs, cells and edges are many, and most runs have some of their own. Heavier ones would outweigh rare lines.
fn weight(name: &str) -> f32 {
    match name.split_once(':') {
        Some(("pair" | "victim", _)) => LINE / 10.0,
        Some(("overlap", _)) => LINE,
        Some(("state", _)) => 2.0 * LINE,
        Some(("magnitude", _)) => 8.0 * LINE,
        // There are a few dozen. This weight puts a run of each among those that a short hunt replays.
        Some(("case", _)) => 500.0 * LINE,
        Some(_) => 4.0 * LINE,
        None if name.contains('+') => weight_of_line(name) / 10.0,
        None => weight_of_line(name),
    }
}

fn weight_of_line(name: &str) -> f32 {
    if name.starts_with(OPENRAFT) {
        // Its rare lines need several replicas and faults, so their runs are costly.
        return 4.0 * LINE;
    }
    let is_shallow = SHALLOW.iter().any(|path| name.starts_with(path)) && !name.starts_with("sql/view");
    if is_shallow { LINE / 5.0 } else { LINE }
}

/// A merge mode holds for a whole run. Another condition may have ended before the line was reached.
fn weight_under(condition: &str) -> f32 {
    if condition.starts_with("mode=") { 1.5 * LINE } else { LINE / 20.0 }
}
