//! What a run observed for its snapshots: the exact figures of each resume, and other spellings of its fill and result.
//!
//! A [`SeedReport`] keeps them among its decisions, as JSON under names that begin with [`PREFIX`].

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::report::{ResultRows, SeedReport};
use crate::draw::Decision;
use crate::text::{counted, seconds};

pub(crate) const PREFIX: &str = "observed/";

const RESUMES: &str = "resumes";
const FORMER_FILLS: &str = "fills in format 1";
const QUOTED_RESULT: &str = "quoted result";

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
    /// Rows that the interrupted attempts had sent in vain.
    pub rows_resent: u64,
    /// The virtual time until that row was stored.
    pub took_ms: u64,
}

impl Resumed {
    /// `revenue <- orders/0 after "rule 1"`
    pub(crate) fn subject(&self) -> String {
        match &self.rule {
            Some(rule) => format!("{} after {rule:?}", self.fill),
            None => format!("{} after another fault", self.fill),
        }
    }

    pub(crate) fn line(&self) -> String {
        let Resumed { round, row, .. } = self;
        let resent = counted(self.rows_resent, "row");
        format!(
            "{}: resumed at row {row} of round {round}, {resent} resent, in {}",
            self.subject(),
            seconds(self.took_ms)
        )
    }
}

impl SeedReport {
    pub(crate) fn resumes(&self) -> Vec<Resumed> {
        self.observed(RESUMES).unwrap_or_default()
    }

    /// The fill snapshot as the files of format 1 have it.
    pub(crate) fn former_fills(&self) -> Vec<String> {
        self.observed(FORMER_FILLS).unwrap_or_else(|| self.fills.clone())
    }

    /// The result with quotes around each cell that could be mistaken for another.
    pub(crate) fn quoted_result(&self) -> Vec<ResultRows> {
        self.observed(QUOTED_RESULT).unwrap_or_else(|| self.result.clone())
    }

    pub(crate) fn set_fills(&mut self, lines: Vec<String>, former: &[String], resumes: &[Resumed]) {
        if lines != former {
            self.observe(FORMER_FILLS, former);
        }
        if !resumes.is_empty() {
            self.observe(RESUMES, resumes);
        }
        self.fills = lines;
    }

    pub(crate) fn set_quoted_result(&mut self, quoted: &[ResultRows]) {
        if self.result != quoted {
            self.observe(QUOTED_RESULT, quoted);
        }
    }

    /// Replaces its observations by those of an earlier report of the same run.
    pub(crate) fn keep_observations(&mut self, earlier: &SeedReport) {
        self.decisions.retain(|decision| !decision.name.starts_with(PREFIX));
        self.decisions.extend(earlier.decisions.iter().filter(|decision| decision.name.starts_with(PREFIX)).cloned());
    }

    fn observe(&mut self, name: &str, items: &[impl Serialize]) {
        let value = serde_json::to_string(items).expect("plain data has a JSON form");
        self.decisions.push(Decision { name: format!("{PREFIX}{name}"), value });
    }

    fn observed<T: DeserializeOwned>(&self, name: &str) -> Option<T> {
        let found = self.decisions.iter().rfind(|decision| decision.name.strip_prefix(PREFIX) == Some(name))?;
        serde_json::from_str(&found.value).ok()
    }
}
