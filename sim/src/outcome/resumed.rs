//! The exact figures of a resume.

use serde::{Deserialize, Serialize};

use super::injected::Source;
use super::report::Report;
use super::wording::is_unnamed;
use crate::text::{counted, seconds};

/// How a fill went on after one fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Resumed {
    /// `revenue <- orders/0`
    pub fill: String,
    /// The `progress` rule that injected the fault, if one did.
    pub rule: Option<String>,
    /// The rule's place in the scenario file, if the rule has no name. Only the summary of a sweep uses it.
    #[serde(skip)]
    pub place: Option<String>,
    /// The fault that caused it, if no `progress` rule of this fill did. None: no fault came before it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<Cause>,
    /// It has neither a rule nor a cause, and follows the restart of `sim upgrade`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_after_upgrade: bool,
    pub round: u64,
    /// The first row that was stored after the fault, counted from 1 within its round.
    pub row: u64,
    /// If the seed draws the rule's place: the number of batches that it draws from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drawn_batches: Option<u64>,
    /// Rows that were sent more than once.
    pub rows_resent: u64,
    /// The virtual time from the interruption until that row was stored. If the fill went on: its longest pause.
    pub took_ms: u64,
    /// The fault caused no new attempt, resend or leader, so the fill did not have to resume.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_undisturbed: bool,
    /// The same resume, as measured from each later fault that shares it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shared: Vec<Resumed>,
}

/// A fault that has hit a fill without being aimed at it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cause {
    pub source: Source,
    pub verb: String,
}

impl Report {
    /// A line for each resume.
    pub(crate) fn resume_lines(&self) -> Vec<String> {
        self.resumes.iter().map(Resumed::line).collect()
    }
}

impl Resumed {
    /// Itself, and its figures for each further fault that shares it.
    pub(crate) fn by_fault(&self) -> impl Iterator<Item = &Resumed> {
        [self].into_iter().chain(&self.shared)
    }

    /// The rule whose fault caused it, whether or not it was aimed at this fill.
    pub(crate) fn rule_name(&self) -> Option<&str> {
        match &self.cause {
            Some(Cause { source: Source::Rule(rule), .. }) => Some(rule),
            _ => self.rule.as_deref(),
        }
    }

    /// `revenue <- orders/0 after rule 1`. A sweep names a rule without a name by its line, and the faults of a storm together.
    pub(crate) fn subject(&self, is_of_sweep: bool) -> String {
        let faults = Vec::from_iter(self.by_fault().map(|one| one.fault(is_of_sweep)));
        format!("{} after {}", self.fill, faults.join(" and "))
    }

    fn fault(&self, is_of_sweep: bool) -> String {
        let Some(rule) = self.rule_name() else {
            return match &self.cause {
                Some(Cause { source: Source::Step(line), .. }) => {
                    format!("the step on {}", super::line::Line::of(*line))
                }
                Some(_) if is_of_sweep => "a drawn fault".to_string(),
                Some(Cause { source, verb }) => format!("{source} ({verb})"),
                None if self.is_after_upgrade => "the upgrade".to_string(),
                None => "an interruption".to_string(),
            };
        };
        match &self.place {
            Some(place) if is_of_sweep => format!("the rule on {place}"),
            _ if is_unnamed(rule) => rule.to_string(),
            _ => format!("{rule:?}"),
        }
    }

    pub(crate) fn verb(&self) -> &'static str {
        if self.was_undisturbed { "went on" } else { "resumed" }
    }

    pub(crate) fn line(&self) -> String {
        let Resumed { round, row, .. } = self;
        let verb = self.verb();
        let resent = counted(self.rows_resent, "row");
        format!(
            "{}: {verb} at row {row} of round {round}, {resent} resent, in {}",
            self.subject(false),
            seconds(self.took_ms)
        )
    }
}
