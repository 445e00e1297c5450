//! The items of coverage: their names, numbers and weights. Pure.
//!
//! A line or an edge has the name that [`code`](crate::hunt::code) gives it. What a report shows is `family:name`.

use std::collections::HashMap;
use std::sync::Arc;

use crate::bits::Bits;
use crate::outcome::report::SeedReport;
use crate::report::coverage;

/// The family of the states that a run has been in. Each line counts once more with each of them.
const CONDITION: &str = "condition:";

/// The families that a run observes. The others are what a generator has drawn, which a stored scenario does not tell.
const OBSERVED: &[&str] =
    &["command:", CONDITION, "ending:", "event:", "fault:", "magnitude:", "procedure:", "overlap:", "raft:", "state:"];

/// Code that only parses or prints. It has many lines, but neither faults nor schedules matter to it.
const SHALLOW: &[&str] = &["error", "event", "frontend/describe", "frontend/system", "metrics", "pg/", "sql/", "tls/"];

/// The weight of a line. Lighter features are too many to keep a second run for each.
pub const LINE: f32 = 1.0;

#[derive(Debug, Default)]
pub struct Features {
    pub names: Vec<Arc<str>>,
    pub weights: Vec<f32>,
    /// The features of the family [`CONDITION`].
    pub conditions: Vec<usize>,
    numbers: HashMap<Arc<str>, usize>,
}

impl Features {
    /// The number of a feature. A new name gets the next one.
    pub fn number(&mut self, name: &str) -> usize {
        *self.numbers.entry(name.into()).or_insert_with_key(|shared| {
            self.conditions.extend(name.starts_with(CONDITION).then_some(self.names.len()));
            self.names.push(shared.clone());
            self.weights.push(weight(name));
            self.names.len() - 1
        })
    }

    pub fn find(&self, name: &str) -> Option<usize> {
        self.numbers.get(name).copied()
    }

    /// The features that need no instrumentation.
    pub fn of_report(&mut self, report: &SeedReport) -> Bits {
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

fn weight(name: &str) -> f32 {
    match name.split_once(':') {
        Some(("pair" | "victim", _)) => LINE / 2.0,
        Some(("magnitude", _)) => 16.0 * LINE,
        Some(_) => 4.0 * LINE,
        None => {
            let is_shallow = SHALLOW.iter().any(|path| name.starts_with(path)) && !name.starts_with("sql/view");
            let line = if is_shallow { LINE / 5.0 } else { LINE };
            if name.contains('+') { line / 4.0 } else { line }
        }
    }
}
