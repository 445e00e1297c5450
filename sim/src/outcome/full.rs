//! The successor of [`SeedReport`], whose fields are frozen.

use std::ops::{Deref, DerefMut};

use serde::de::{DeserializeOwned, Deserializer, Error as _};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::Outcome;
use super::account::Account;
use super::chronicle::Chronicle;
use super::observed::Resumed;
use super::overrun::Overrun;
use super::report::{ResultRows, SeedReport};
use crate::bits::Bits;
use crate::draw::Decision;

/// All that a run reports. In JSON, the keys of both parts stand side by side.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct FullReport {
    #[serde(flatten)]
    pub base: SeedReport,
    #[serde(flatten)]
    pub observed: Observed,
}

/// The part of a report that may grow.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Observed {
    /// What became of each demand.
    #[serde(skip_serializing_if = "Account::is_empty")]
    pub checks: Account,
    /// The statement whose check failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub statement: Option<String>,
    /// The checks that failed beside the one that the signature names.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub further: Vec<FailedCheck>,
    /// The signature of the same failure under `scan_percent`, where it shows later.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub later_signature: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resumes: Vec<Resumed>,
    /// Only a recorded run has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub chronicle: Option<Chronicle>,
    /// The fill snapshot as the files of format 1 have it, if that differs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub former_fills: Option<Vec<String>>,
    /// The fill snapshot as commit ddec2ae wrote it, if that differs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub earlier_fills: Option<Vec<String>>,
    /// The fill snapshot as commit 7b4d0f3d wrote it, if that differs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous_fills: Option<Vec<String>>,
    /// The fill snapshot with bounds instead of exact figures for the batches of hidden stages, if that differs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bounded_fills: Option<Vec<String>>,
    /// The costs of each phase, on request.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub phases: Vec<super::costs::Phase>,
    /// The scans of large regions that `replicas_scan` left out, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skipped_scans: Option<u64>,
    /// The rows that fills skipped or applied twice, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub misapplied_rows: Option<u64>,
    /// Of a run that met its limit of real time: whether its virtual time stood still.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stood_still: Option<bool>,
    /// The bounds that the run has missed under `--allow slow`, the worst first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub overruns: Vec<Overrun>,
    /// The run met its limit of real time, and its sweep counts it as cut off instead of failed.
    #[serde(skip)]
    pub is_cut_off: bool,
    /// The result in the query's order and with ambiguous cells quoted, if that differs from `result`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quoted_result: Option<Vec<ResultRows>>,
    /// The engine's blocks that the run reached, on request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocks: Option<Bits>,
    /// Some points at which each kind of command was proposed. They are listed with the blocks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub proposals: Vec<(engine::command_kind::CommandKind, super::injected::Point)>,
    /// The system calls that left the simulation, on request.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub escapes: Vec<String>,
    /// The most by which a run on real processes fell behind real time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stall_ms: Option<u64>,
}

/// Identifies one failure of a run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct FailedCheck {
    pub signature: String,
    pub statement: Option<String>,
}

impl FullReport {
    /// All failures of the run. The first one has the report's signature.
    pub fn failed_checks(&self) -> Vec<FailedCheck> {
        let first = FailedCheck { signature: self.signature.clone(), statement: self.observed.statement.clone() };
        [first].into_iter().chain(self.observed.further.clone()).collect()
    }

    /// Whether the run has missed a bound, and has then ended without a failure.
    pub fn is_slow(&self) -> bool {
        matches!(self.outcome, Outcome::Pass | Outcome::Vacuous) && !self.observed.overruns.is_empty()
    }

    /// Applies a function of the released report.
    pub fn map(self, change: impl FnOnce(SeedReport) -> SeedReport) -> FullReport {
        FullReport { base: change(self.base), ..self }
    }
}

impl Deref for FullReport {
    type Target = SeedReport;

    fn deref(&self) -> &SeedReport {
        &self.base
    }
}

impl DerefMut for FullReport {
    fn deref_mut(&mut self) -> &mut SeedReport {
        &mut self.base
    }
}

/// `flatten` cannot read a map whose keys are numbers, so each part reads the whole text.
impl<'de> Deserialize<'de> for FullReport {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<FullReport, D::Error> {
        let text = Box::<RawValue>::deserialize(deserializer)?;
        let base = serde_json::from_str(text.get()).map_err(D::Error::custom)?;
        let observed = serde_json::from_str(text.get()).map_err(D::Error::custom)?;
        Ok(unpack(base, observed))
    }
}

// Released reports and their files have these observations among their decisions, as JSON. A program that passes such a
// report from one released function to another needs them for its snapshots. Nothing else belongs here.
const RESUMES: &str = "observed/resumes";
const FORMER_FILLS: &str = "observed/fills in format 1";
const EARLIER_FILLS: &str = "observed/earlier fills";
const PREVIOUS_FILLS: &str = "observed/previous fills";
const BOUNDED_FILLS: &str = "observed/bounded fills";
const QUOTED_RESULT: &str = "observed/quoted result";

impl From<SeedReport> for FullReport {
    fn from(base: SeedReport) -> FullReport {
        unpack(base, Observed::default())
    }
}

impl From<FullReport> for SeedReport {
    fn from(FullReport { mut base, observed }: FullReport) -> SeedReport {
        put(&mut base, FORMER_FILLS, observed.former_fills);
        put(&mut base, EARLIER_FILLS, observed.earlier_fills);
        put(&mut base, PREVIOUS_FILLS, observed.previous_fills);
        put(&mut base, BOUNDED_FILLS, observed.bounded_fills);
        put(&mut base, RESUMES, Some(observed.resumes).filter(|resumes| !resumes.is_empty()));
        put(&mut base, QUOTED_RESULT, observed.quoted_result);
        base
    }
}

fn unpack(mut base: SeedReport, mut observed: Observed) -> FullReport {
    observed.resumes = take(&mut base, RESUMES).unwrap_or(observed.resumes);
    observed.former_fills = take(&mut base, FORMER_FILLS).or(observed.former_fills);
    observed.earlier_fills = take(&mut base, EARLIER_FILLS).or(observed.earlier_fills);
    observed.previous_fills = take(&mut base, PREVIOUS_FILLS).or(observed.previous_fills);
    observed.bounded_fills = take(&mut base, BOUNDED_FILLS).or(observed.bounded_fills);
    observed.quoted_result = take(&mut base, QUOTED_RESULT).or(observed.quoted_result);
    FullReport { base, observed }
}

fn put(report: &mut SeedReport, name: &str, value: Option<impl Serialize>) {
    if let Some(value) = value {
        let value = serde_json::to_string(&value).expect("plain data has a JSON form");
        report.decisions.push(Decision { name: name.to_string(), value });
    }
}

fn take<T: DeserializeOwned>(report: &mut SeedReport, name: &str) -> Option<T> {
    let found = report.decisions.extract_if(.., |decision| decision.name == name).last()?;
    serde_json::from_str(&found.value).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_released_file_is_read_and_written_with_flat_keys() {
        let value = r#"[{"fill":"v <- t/0","rule":null,"round":1,"row":9,"rows_resent":4,"took_ms":70}]"#.to_string();
        let decisions = vec![Decision { name: "observed/resumes".into(), value }];
        let released = SeedReport { decisions, tables: [(1, "t".into())].into(), ..SeedReport::new(Outcome::Pass) };

        let read: FullReport = serde_json::from_str(&serde_json::to_string(&released).unwrap()).unwrap();
        let written = serde_json::to_value(&read).unwrap();
        assert_eq!(written["resumes"][0]["row"], 9);
        assert_eq!(written["decisions"], serde_json::json!([]));

        let again: FullReport = serde_json::from_str(&written.to_string()).unwrap();
        assert_eq!(SeedReport::from(again), released);
    }
}
