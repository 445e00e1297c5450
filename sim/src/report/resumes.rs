//! The ranges of the resumes in a sweep. Pure.

use std::collections::BTreeMap;

use super::summary::Done;
use crate::outcome::full::FullReport;
use crate::text::{counted, seconds};

/// By fill and fault, by round, and by whether the fill resumed or went on.
#[derive(Debug, Default)]
pub(crate) struct Resumes(BTreeMap<(String, u64, &'static str), Ranges>);

#[derive(Debug, Default)]
struct Ranges {
    count: u64,
    row: Range,
    rows_resent: Range,
    took_ms: Range,
}

#[derive(Debug, Default)]
struct Range(Option<(u64, u64)>);

impl Resumes {
    /// Adds a run. `cause` describes the interruptions that no `progress` rule injected.
    pub(crate) fn add(&mut self, done: &Done<FullReport>, cause: &str) {
        let cell = done.cell.as_ref().map(|cell| format!(" ({cell})")).unwrap_or_default();
        for resumed in &done.report.observed.resumes {
            let subject =
                if resumed.rule.is_some() { resumed.subject() } else { format!("{} after {cause}", resumed.fill) };
            let ranges = self
                .0
                .entry((format!("{}{cell}: {subject}", done.scenario), resumed.round, resumed.verb()))
                .or_default();
            ranges.count += 1;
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
            let count = counted(ranges.count, "time");
            format!("  {subject}: {verb} {count} at row {row} of round {round}, {resent} rows resent, in {time}")
        };
        self.0.iter().map(line).collect()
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
