//! Why a run failed. Only this module turns a cause into a signature.
//!
//! Run directories store signatures, so the words here must stay. The message of a typed cause may be reworded freely.

use serde::{Deserialize, Serialize};

use super::Outcome;
use super::line::Line;
use crate::text::without_numbers;

/// The finding of a `check` workload whose query returned a row.
pub(crate) const CHECK_FAILED: &str = "a query returned rows that must return none at any time";

/// What a failure is blamed on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Cause {
    /// An oracle's name and its finding. A report has a finding of `liveness` as [`Cause::Other`], like any timeout.
    Oracle(String, String),
    /// The step or `holds` query on this line.
    Step(u32),
    /// A checked statement that is not the first one on its line. `nth` counts from 1.
    Query { line: u32, nth: usize },
    /// The statement of the rule with this name.
    Rule(String),
    /// The statement that a branch has added.
    Branch,
    /// This much virtual time is used up.
    Budget(String),
    /// This part of the cluster did not recover after the faults.
    Convergence(Part),
    /// This claim of `happened` is beyond its bound.
    Claim(String),
    /// Any other failure, by the [`headline`] of its message, or by its signature.
    Other(String),
}

/// A part of the cluster that must recover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Part {
    Catalog,
    Replicas,
    Tables,
}

impl Cause {
    /// The `nth` checked statement on a line, from 1.
    pub(crate) fn on_line(line: u32, nth: usize) -> Cause {
        if nth > 1 { Cause::Query { line, nth } } else { Cause::Step(line) }
    }

    /// The line of the step or the query, if it is one.
    pub(crate) fn line(&self) -> Option<u32> {
        match self {
            Cause::Step(line) | Cause::Query { line, .. } => Some(*line),
            _ => None,
        }
    }

    /// Failures with one signature are reported as one.
    pub(crate) fn signature(&self, outcome: Outcome, scenario: &str) -> String {
        let words = match self {
            Cause::Oracle(oracle, finding) => return format!("{oracle}: {finding}"),
            Cause::Step(line) => return format!("{outcome}: {} of {scenario}", Line::of(*line)),
            Cause::Query { line, nth } => return format!("{outcome}: {} (query {nth}) of {scenario}", Line::of(*line)),
            Cause::Claim(_) => return format!("{outcome}: `happened` of {scenario}"),
            Cause::Rule(name) => &format!("the rule \"{name}\""),
            Cause::Branch => "branch #",
            Cause::Budget(time) => &format!("the budget of {time} of virtual time is used up"),
            Cause::Convergence(Part::Catalog) => "the catalog cannot be read after the faults are over",
            Cause::Convergence(Part::Replicas) => "not converged # s after the faults were lifted",
            Cause::Convergence(Part::Tables) => "the tables cannot be read after the faults are over",
            Cause::Other(words) => words,
        };
        format!("{outcome}: {}", without_numbers(headline(words)))
    }
}

/// The first clause of a message.
pub(crate) fn headline(message: &str) -> &str {
    message.split([':', '\n']).next().unwrap_or_default()
}

/// A failure that the run notices without an oracle.
#[derive(Clone, Debug)]
pub(crate) struct Failed {
    pub outcome: Outcome,
    pub cause: Cause,
    /// The message for the user.
    pub what: String,
}

impl Failed {
    pub(crate) fn new(outcome: Outcome, what: String) -> Failed {
        Failed { outcome, cause: Cause::Other(headline(&what).to_string()), what }
    }

    pub(crate) fn at_line(self, line: &Line) -> Failed {
        Failed { cause: Cause::Step(line.number()), what: format!("{line}: {}", self.what), ..self }
    }
}
