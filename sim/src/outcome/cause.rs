//! Why a run failed. Only this module converts between causes and signatures.
//!
//! Run directories store signatures, so the words here must stay. The message of a typed cause may be reworded freely.

use super::Outcome;
use super::line::Line;
use crate::text::without_numbers;

/// The finding of a `check` workload whose query returned a row.
pub(crate) const CHECK_FAILED: &str = "a query returned rows that must return none at any time";

/// How the signature of a failure begins if a claim of `happened` has exceeded its bound. The scenario's name follows.
pub(crate) const BROKEN_CLAIM: &str = "safety: `happened` of ";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// An oracle's name and its finding.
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
    /// Any other failure, by its [`headline`].
    Other(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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

    /// The cause that a signature stands for. Its texts have `#` for each number.
    pub(crate) fn of(signature: &str) -> Cause {
        let (finder, words) = signature.split_once(": ").unwrap_or((signature, ""));
        let Ok(outcome) = finder.parse() else { return Cause::Oracle(finder.to_string(), words.to_string()) };
        let between = |start: &str, end: char| words.strip_prefix(start)?.split(end).next().map(str::to_string);
        let nth = words
            .split_once(" of ")
            .and_then(|(place, _)| place.split_once(" (query ")?.1.strip_suffix(')')?.parse().ok());
        let parts = [Part::Catalog, Part::Replicas, Part::Tables].map(Cause::Convergence);
        (parts.into_iter().chain([Cause::Branch]).find(|cause| cause.signature(outcome, "") == signature))
            .or_else(|| Line::at_start_of(words).map(|line| Cause::on_line(line.number(), nth.unwrap_or(1))))
            .or_else(|| between("the rule \"", '"').map(Cause::Rule))
            .or_else(|| between("the budget of ", ' ').map(Cause::Budget))
            .unwrap_or_else(|| Cause::Other(words.to_string()))
    }
}

/// Whether the signature begins with these whole clauses, like the name of an oracle or of an outcome.
pub(crate) fn begins_with(signature: &str, clauses: &str) -> bool {
    signature.strip_prefix(clauses).is_some_and(|rest| rest.is_empty() || rest.starts_with(':'))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_signatures_are_written_and_read() {
        for (cause, signature) in [
            (Cause::Oracle("raft".into(), "line 3".into()), "raft: line 3"),
            (Cause::Step(12), "liveness: line 12 of x"),
            (Cause::on_line(12, 2), "liveness: line 12 (query 2) of x"),
            (Cause::Step(20_000_003), "liveness: line 3 in SQL file 2 of x"),
            (Cause::Step(990_000_007), "liveness: line 7 (implied wait) of x"),
            (Cause::Rule("after the faults".into()), "liveness: the rule \"after the faults\""),
            (Cause::Branch, "liveness: branch #"),
            (Cause::Budget("#m".into()), "liveness: the budget of #m of virtual time is used up"),
            (Cause::Convergence(Part::Tables), "liveness: the tables cannot be read after the faults are over"),
            (Cause::Other("client w/#, statement #".into()), "liveness: client w/#, statement #"),
        ] {
            assert_eq!(cause.signature(Outcome::Liveness, "x"), signature);
            assert_eq!(Cause::of(signature), cause);
        }
    }
}
