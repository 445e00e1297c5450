//! The exact figures of a resume.

use serde::{Deserialize, Serialize};

use crate::text::{counted, seconds};

/// How a fill went on after one fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Resumed {
    /// `revenue <- orders/0`
    pub fill: String,
    /// The `progress` rule that injected the fault, if one did.
    pub rule: Option<String>,
    pub round: u64,
    /// The first row that was stored after the fault, counted from 1 within its round.
    pub row: u64,
    /// Rows that were sent more than once.
    pub rows_resent: u64,
    /// The virtual time until that row was stored.
    pub took_ms: u64,
    /// The fault caused neither a new attempt nor a resend, so the fill did not have to resume.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_undisturbed: bool,
}

impl Resumed {
    /// `revenue <- orders/0 after "rule 1"`
    pub(crate) fn subject(&self) -> String {
        match &self.rule {
            Some(rule) => format!("{} after {rule:?}", self.fill),
            None => format!("{} after another fault", self.fill),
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
            self.subject(),
            seconds(self.took_ms)
        )
    }
}
