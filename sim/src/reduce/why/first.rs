//! The answer of `sim why` without sampling: what went wrong first.

use serde::Serialize;

use crate::outcome::history::{History, HistoryLine, Role};
use crate::reduce::Kept;
use crate::report::history;
use crate::text::{command, near, printable, seconds};

/// The answer shows at most so many lines of the history.
const LINES: usize = 40;

/// The first wrong state of a failed run, and its history.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct First {
    /// The version of this form.
    v: u32,
    /// Always `history`.
    r#type: &'static str,
    scenario: String,
    seed: u64,
    signature: String,
    /// The fingerprint of the run that the numbers of events belong to.
    fingerprint: String,
    /// The answer in a sentence.
    verdict: String,
    /// None if the failure names no region, replica or node.
    history: Option<History>,
    run_dir: String,
}

impl First {
    /// `kept` has the report of a recorded run.
    pub(crate) fn of(kept: &Kept) -> First {
        let report = &kept.repro.report;
        let history = report.failure.as_ref().and_then(|failure| failure.history.clone());
        First {
            v: 1,
            r#type: "history",
            scenario: kept.repro.scenario.clone(),
            seed: kept.repro.seed,
            signature: report.signature.clone(),
            fingerprint: report.fingerprint.clone(),
            verdict: history.as_ref().map_or("The failure names no region, replica or node.".to_string(), conclude),
            history,
            run_dir: near(&kept.directory),
        }
    }

    /// The text for a terminal.
    pub(crate) fn lines(&self) -> Vec<String> {
        let mut lines = vec![format!("{} with seed {}: {}", self.scenario, self.seed, self.signature)];
        lines.extend([String::new(), self.verdict.clone(), String::new()]);
        if let Some(history) = &self.history {
            lines.extend(history::lines(history, LINES, Some(&self.run_dir)));
            lines.push(String::new());
        }
        lines.push(format!(
            "To find the faults that the failure needs: {}",
            command(&["why", &self.run_dir, "--samples", "8"])
        ));
        lines.iter().map(|line| printable(&line.replace('\n', " "))).collect()
    }
}

fn conclude(history: &History) -> String {
    let place = |line: &HistoryLine| {
        let source = line.source.as_ref().map_or(String::new(), |source| format!(" from {source}"));
        format!("event {} at {}{source}", line.event, seconds(line.at_us / 1_000))
    };
    let Some(bad) = history.line(Role::FirstBad) else {
        return format!("No event shows when {} went wrong. These events concern it.", history.item);
    };
    let suspect = history.lines.iter().rfind(|line| line.role == Role::Suspect);
    let suspect = suspect.map(|line| format!(" Before that, {} contradicts the model.", place(line)));
    format!("A check first finds {} wrong after {}.{}", history.item, place(bad), suspect.unwrap_or_default())
}
