//! The ranges of the resumes in a sweep, and the share of its runs that have one. Pure.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::totals::Done;
use crate::outcome::resumed::Resumed;
use crate::text::{by_numbers, counted, seconds};

/// By fill and fault, then by round and by whether the fill resumed or went on.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Resumes(BTreeMap<String, Vec<Ranges>>);

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Ranges {
    round: u64,
    verb: String,
    count: u64,
    /// The runs that had any.
    runs: u64,
    row: Range,
    rows_resent: Range,
    took_ms: Range,
    /// If the seed draws the place: the rows of the resumes, and the number of batches that it draws from.
    drawn: Option<(BTreeSet<u64>, u64)>,
}

/// The least and the greatest value.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Range(u64, u64);

impl Resumes {
    /// Adds a run.
    pub(crate) fn add(&mut self, done: &Done) {
        let cell = done.cell.as_ref().map(|cell| format!(" ({cell})")).unwrap_or_default();
        let mut of_run = BTreeSet::new();
        for resumed in &done.report.resumes {
            let Resumed { round, row, rows_resent, took_ms, drawn_batches, .. } = *resumed;
            let subject = format!("{}{cell}: {}", done.scenario, resumed.subject(true));
            let ranges = Ranges {
                round,
                verb: resumed.verb().to_string(),
                count: 1,
                runs: u64::from(of_run.insert((subject.clone(), round, resumed.verb()))),
                row: Range(row, row),
                rows_resent: Range(rows_resent, rows_resent),
                took_ms: Range(took_ms, took_ms),
                drawn: drawn_batches.map(|batches| (BTreeSet::from([row]), batches)),
            };
            self.insert(subject, ranges);
        }
    }

    /// Adds a shard.
    pub(crate) fn merge(&mut self, other: Resumes) {
        for (subject, all) in other.0 {
            all.into_iter().for_each(|ranges| self.insert(subject.clone(), ranges));
        }
    }

    fn insert(&mut self, subject: String, new: Ranges) {
        let all = self.0.entry(subject).or_default();
        let known = match all.binary_search_by_key(&(new.round, &new.verb), |one| (one.round, &one.verb)) {
            Ok(at) => &mut all[at],
            Err(at) => return all.insert(at, new),
        };
        known.count += new.count;
        known.runs += new.runs;
        known.row.widen(new.row);
        known.rows_resent.widen(new.rows_resent);
        known.took_ms.widen(new.took_ms);
        if let Some((new_rows, new_batches)) = new.drawn {
            let (rows, batches) = known.drawn.get_or_insert_default();
            rows.extend(new_rows);
            *batches = new_batches.max(*batches);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn lines(&self) -> Vec<String> {
        let mut subjects = Vec::from_iter(&self.0);
        subjects.sort_by(|(one, _), (other, _)| by_numbers(one, other));
        subjects.into_iter().flat_map(|(subject, all)| all.iter().map(move |ranges| ranges.line(subject))).collect()
    }
}

impl Ranges {
    fn line(&self, subject: &str) -> String {
        let Ranges { round, verb, .. } = self;
        let row = self.row.text(|row| row.to_string());
        let resent = self.rows_resent.text(|rows| rows.to_string());
        let time = self.took_ms.text(seconds);
        let times = if self.count > self.runs { format!("{} times ", self.count) } else { String::new() };
        let count = format!("{times}in {}", counted(self.runs, "run"));
        let hit = self.drawn.as_ref().map(|(rows, batches)| {
            format!("; the seeds hit {} of {batches} batches", (rows.len() as u64).min(*batches))
        });
        format!(
            "  {subject}: {verb} {count} at row {row} of round {round}, {resent} rows resent, in {time}{}",
            hit.unwrap_or_default()
        )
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
    fn widen(&mut self, other: Range) {
        *self = Range(self.0.min(other.0), self.1.max(other.1));
    }

    fn text(self, show: fn(u64) -> String) -> String {
        let Range(least, most) = self;
        if least == most { show(least) } else { format!("{} to {}", show(least), show(most)) }
    }
}
