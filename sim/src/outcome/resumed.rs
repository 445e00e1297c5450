//! The exact figures of a resume.

use serde::{Deserialize, Serialize};

use super::injected::Source;
use super::report::Report;
use super::wording::is_unnamed;
use crate::text::{by_numbers, counted, seconds};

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
    pub round: u64,
    /// The first row that was stored after the fault, counted from 1 within its round.
    pub row: u64,
    /// Rows that were sent more than once.
    pub rows_resent: u64,
    /// The virtual time from the interruption until that row was stored.
    pub took_ms: u64,
    /// The fault caused no new attempt, resend or leader, so the fill did not have to resume.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_undisturbed: bool,
    /// The same resume, as measured from each later fault that shares it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shared: Vec<Resumed>,
}

impl Report {
    /// The cause of the resumes that name no rule. One fault may interrupt a fill twice, or interrupt two fills.
    pub(crate) fn cause_of_other_resumes(&self) -> String {
        self.cause_with(|one| one.place.as_ref())
    }

    fn cause_with(&self, place: fn(&Resumed) -> Option<&String>) -> String {
        let resumes = Vec::from_iter(self.resumes.iter().flat_map(Resumed::by_fault));
        let resume_of = |source: &Source| {
            resumes.iter().find(|one| matches!(source, Source::Rule(rule) if one.rule.as_ref() == Some(rule)))
        };
        let faults = Vec::from_iter(self.faults.iter().filter(|fault| fault.hit && fault.disrupts));
        let rules = Vec::from_iter(faults.iter().filter_map(|fault| resume_of(&fault.source)?.rule_words(place)));
        match faults.len() {
            0 => "an interruption".to_string(),
            _ if resumes.iter().all(|one| one.rule.is_none()) => "a fault".to_string(),
            all if rules.len() < all => "another fault".to_string(),
            _ => {
                let mut rules = rules;
                rules.sort_by(|one, other| by_numbers(one, other));
                rules.dedup();
                format!("a fault of {}", rules.join(" or "))
            }
        }
    }

    /// A line for each resume.
    pub(crate) fn resume_lines(&self) -> Vec<String> {
        let cause = self.cause_with(|_| None);
        self.resumes.iter().map(|resumed| resumed.line(&cause)).collect()
    }
}

impl Resumed {
    /// Itself, and its figures for each further fault that shares it.
    pub(crate) fn by_fault(&self) -> impl Iterator<Item = &Resumed> {
        [self].into_iter().chain(&self.shared)
    }

    /// `revenue <- orders/0 after rule 1`. `cause` stands for a fault that no `progress` rule injected.
    fn subject(&self, cause: &str) -> String {
        self.subject_with(cause, |_| None)
    }

    /// The same subject, but it identifies an unnamed rule by its line in the scenario file.
    pub(crate) fn subject_by_line(&self, cause: &str) -> String {
        self.subject_with(cause, |one| one.place.as_ref())
    }

    fn subject_with(&self, cause: &str, place: fn(&Resumed) -> Option<&String>) -> String {
        let faults = self.by_fault().map(|one| one.rule_words(place).unwrap_or_else(|| cause.to_string()));
        format!("{} after {}", self.fill, Vec::from_iter(faults).join(" and "))
    }

    fn rule_words(&self, place: fn(&Resumed) -> Option<&String>) -> Option<String> {
        let rule = self.rule.as_ref()?;
        Some(match place(self) {
            Some(place) => format!("the rule on {place}"),
            None if is_unnamed(rule) => rule.clone(),
            None => format!("{rule:?}"),
        })
    }

    pub(crate) fn verb(&self) -> &'static str {
        if self.was_undisturbed { "went on" } else { "resumed" }
    }

    pub(crate) fn line(&self, cause: &str) -> String {
        let Resumed { round, row, .. } = self;
        let verb = self.verb();
        let resent = counted(self.rows_resent, "row");
        format!(
            "{}: {verb} at row {row} of round {round}, {resent} resent, in {}",
            self.subject(cause),
            seconds(self.took_ms)
        )
    }
}
