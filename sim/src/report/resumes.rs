//! The ranges of the resumes in a sweep, and the share of its runs that have one. Pure.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::totals::Done;
use crate::outcome::resumed::Resumed;
use crate::text::{by_numbers, counted, seconds};

/// By fill and fault, by round, and by whether the fill resumed or went on.
#[derive(Debug, Default)]
pub(crate) struct Resumes(BTreeMap<(String, u64, &'static str), Ranges>);

#[derive(Debug, Default)]
struct Ranges {
    count: u64,
    /// The runs that had any.
    runs: u64,
    row: Range,
    rows_resent: Range,
    took_ms: Range,
}

#[derive(Debug, Default)]
struct Range(Option<(u64, u64)>);

impl Resumes {
    /// Adds a run. `cause` describes the interruptions that no `progress` rule injected.
    pub(crate) fn add(&mut self, done: &Done, cause: &str) {
        let cell = done.cell.as_ref().map(|cell| format!(" ({cell})")).unwrap_or_default();
        let mut of_run = BTreeSet::new();
        for resumed in &done.report.resumes {
            let subject = resumed.subject_by_line(cause);
            let key = (format!("{}{cell}: {subject}", done.scenario), resumed.round, resumed.verb());
            let ranges = self.0.entry(key.clone()).or_default();
            ranges.count += 1;
            ranges.runs += u64::from(of_run.insert(key));
            ranges.row.add(resumed.row);
            ranges.rows_resent.add(resumed.rows_resent);
            ranges.took_ms.add(resumed.took_ms);
        }
    }

    pub(crate) fn lines(&self) -> Vec<String> {
        let line = |((subject, round, verb), ranges): (&(String, u64, &'static str), &Ranges)| {
            let row = ranges.row.text(|row| row.to_string());
            let resent = ranges.rows_resent.text(|rows| rows.to_string());
            let time = ranges.took_ms.text(seconds);
            let times = if ranges.count > ranges.runs { format!("{} times ", ranges.count) } else { String::new() };
            let count = format!("{times}in {}", counted(ranges.runs, "run"));
            format!("  {subject}: {verb} {count} at row {row} of round {round}, {resent} rows resent, in {time}")
        };
        let mut all = Vec::from_iter(&self.0);
        all.sort_by(|((one, ..), _), ((other, ..), _)| by_numbers(one, other));
        all.into_iter().map(line).collect()
    }
}

/// The runs in which a fill resumed.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ResumedRuns {
    runs: u64,
    /// Those in which it had stored rows before.
    half_done: u64,
}

impl ResumedRuns {
    pub(crate) fn add(&mut self, run: &[Resumed]) {
        let resumes = || run.iter().filter(|resumed| !resumed.was_undisturbed);
        self.runs += u64::from(resumes().next().is_some());
        self.half_done += u64::from(resumes().any(|resumed| (resumed.round, resumed.row) > (1, 1)));
    }

    pub(crate) fn merge(&mut self, other: ResumedRuns) {
        self.runs += other.runs;
        self.half_done += other.half_done;
    }

    /// `3 of 4 runs resumed a half-done fill (75 %)`
    pub(crate) fn line(self, all: u64) -> String {
        let ResumedRuns { runs, half_done } = self;
        let others = if runs > half_done {
            format!(", and {} more a fill at its first row", runs - half_done)
        } else {
            String::new()
        };
        format!(
            "{half_done} of {} resumed a half-done fill ({} %){others}",
            counted(all, "run"),
            100 * half_done / all.max(1)
        )
    }
}

impl Range {
    fn add(&mut self, value: u64) {
        let (least, most) = self.0.unwrap_or((value, value));
        self.0 = Some((least.min(value), most.max(value)));
    }

    fn text(&self, show: fn(u64) -> String) -> String {
        let (least, most) = self.0.unwrap_or_default();
        if least == most { show(least) } else { format!("{} to {}", show(least), show(most)) }
    }
}
