//! `sim diff`: exit code 0 if two runs are the same, 1 if they differ.
//!
//! Runs of two builds differ in many events. So their exit code says only whether outcomes, snapshots or decisions
//! differ.

mod course;

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};

use clap::Args;

use self::course::Course;
use super::{Failure, here, project, say, show};
use crate::report::diff::{bounded, diff};
use crate::report::directory::{EVENTS, Repro, only_seed, read_repro};
use crate::report::program;
use crate::report::snapshot::Kind;
use crate::report::timeline::recorded::{self, Recorded};
use crate::sweep::judge::EVIDENCE_LINES;
use crate::text::{command, seconds};

/// Events shown before the first that differs.
const BEFORE: usize = 5;

#[derive(Debug, Args)]
pub(super) struct Diff {
    /// The run directory of a seed, or the number of a run with one seed.
    a: String,
    /// The run to compare it with.
    b: String,
    /// Print the first event that differs, even for two seeds. Two runs of one seed always get it.
    #[arg(long)]
    events: bool,
}

impl Diff {
    pub(super) fn run(self) -> Result<u8, Failure> {
        let project = project().or_else(|_| here())?;
        let seed = |named: &str| {
            let path = show::directory(&project, Some(named)).and_then(|path| only_seed(&path));
            path.map_err(Failure::usage)
        };
        let (a, b) = (seed(&self.a)?, seed(&self.b)?);
        let runs = [read_repro(&a).map_err(Failure::usage)?, read_repro(&b).map_err(Failure::usage)?];
        let [was, is] = &runs;
        let is_same_run = was.report.fingerprint == is.report.fingerprint;
        let is_same_seed = (&was.scenario, was.seed) == (&is.scenario, is.seed);
        let is_same_build = program::is_same(&was.build, &is.build);
        let has_events = events(&a).is_some() && events(&b).is_some();

        // Two runs of one seed agree up to their first difference, also in two builds with the same schedule.
        let compares_events =
            if is_same_build { is_same_run || is_same_seed || self.events } else { is_same_seed && has_events };
        let mut differ = if compares_events { compare_events(&a, &b, was, is)? } else { is_same_build };
        if !is_same_build {
            differ = two_builds(was, is);
        }
        if !is_same_run && !is_same_seed {
            compare_courses(&runs, [&a, &b]).map_err(Failure::harness)?;
        }
        Ok(u8::from(differ))
    }
}

/// Compares the faults, leaders and fills.
fn compare_courses(runs: &[Repro; 2], directories: [&Path; 2]) -> Result<(), String> {
    let files = directories.map(events);
    let are_recorded = runs.iter().all(|run| run.report.chronicle.is_some());

    let mut courses = Vec::new();
    for ((sign, Repro { scenario, seed, report, .. }), file) in ['-', '+'].into_iter().zip(runs).zip(&files) {
        let signature = if report.signature.is_empty() { String::new() } else { format!(" ({})", report.signature) };
        let outcome = if report.stopped { "stopped".to_string() } else { report.outcome.to_string() };
        say(format!("{sign} {scenario} with seed {seed}: {outcome} at {}{signature}", seconds(report.virtual_ms)));

        let mut event_times = Vec::new();
        if let Some(file) = file {
            recorded::each(file, |event| event_times.push(event.at))?;
        }
        courses.push(Course::of(report, report.chronicle.as_ref().filter(|_| are_recorded), &event_times));
    }

    say("");
    courses[0].compare(&courses[1]).into_iter().for_each(say);
    if !are_recorded {
        say(format!("leaders and positions need a record of both runs; `{}` makes one", command(&["replay"])));
    }
    Ok(())
}

fn compare_events(a: &Path, b: &Path, was: &Repro, is: &Repro) -> Result<bool, Failure> {
    if let (Some(a), Some(b)) = (events(a), events(b)) {
        return match first_event(&a, &b).map_err(Failure::harness)? {
            None => {
                say("every event is the same");
                Ok(false)
            }
            Some(difference) => {
                difference.lines().into_iter().for_each(say);
                if !difference.is_of_the_engine()
                    && let Some(later) = first_among(&a, &b, is_of_the_engine).map_err(Failure::harness)?
                {
                    say(format!("\nthe first event of the engine that differs is event {}:", later.number));
                    later.sides().into_iter().for_each(say);
                }
                Ok(true)
            }
        };
    }
    if was.report.fingerprint == is.report.fingerprint {
        say("the fingerprints are the same");
        return Ok(false);
    }
    say(crate::sweep::batch::where_they_part(&was.report, &is.report));
    say(format!("the events of one run were not recorded; `{}` records them", command(&["replay"])));
    Ok(true)
}

fn two_builds(was: &Repro, is: &Repro) -> bool {
    say(format!("two builds ({} and {}): outcomes and snapshots are compared", was.build, is.build));
    let decisions = |repro: &Repro| {
        repro.report.decisions.iter().map(|one| format!("{} = {}\n", one.name, one.value)).collect::<String>()
    };
    let has_fill = !was.report.fills.is_empty() || !is.report.fills.is_empty();
    let kinds = Kind::ALL.into_iter().filter(|kind| *kind != Kind::Fill || has_fill);
    let mut pairs = vec![("outcome".to_string(), was.report.outcome.to_string(), is.report.outcome.to_string())];
    pairs.extend(kinds.map(|kind| (kind.to_string(), kind.text(&was.report), kind.text(&is.report))));
    pairs.push(("decisions".to_string(), decisions(was), decisions(is)));
    let mut differ = false;
    for (what, was, is) in pairs {
        let lines = bounded(diff(&was, &is, 0), EVIDENCE_LINES);
        differ |= !lines.is_empty();
        match lines.is_empty() {
            true => say(format!("{what}: the same")),
            false => say(format!("{what}: differs at {}", lines.join("\n  "))),
        }
    }
    differ
}

/// The first event in which two recordings differ.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Difference {
    /// Its number, from 1.
    pub number: u64,
    /// The events before it.
    pub before: Vec<String>,
    /// What stands in the one; none: it ends.
    pub a: Option<String>,
    /// What stands in the other.
    pub b: Option<String>,
}

impl Difference {
    pub(super) fn lines(&self) -> Vec<String> {
        // Each line opens with its virtual time; the earlier of the two is where the runs part.
        let time = |line: &str| line.split_once(' ').filter(|(time, _)| time.contains('.'))?.0.parse::<f64>().ok();
        let times = [&self.a, &self.b].into_iter().filter_map(|line| time(line.as_deref()?));
        let when = times.min_by(f64::total_cmp).map_or(String::new(), |time| format!(" (at {time:.6} s)"));
        let mut lines = vec![format!("event {}{when} is the first that differs:", self.number)];
        lines.extend(self.sides());
        lines.extend((!self.before.is_empty()).then(|| "the events before it:".to_string()));
        lines.extend(self.before.iter().map(|line| format!("  {line}")));
        lines
    }

    /// The two events. For two disk writes, also the decoded parts that only one of them has.
    fn sides(&self) -> Vec<String> {
        let side = |sign, event: &Option<String>| format!("{sign} {}", event.as_deref().unwrap_or("(no more events)"));
        let mut lines = vec![side('-', &self.a), side('+', &self.b)];
        if let Some((a, b)) = self.a.as_deref().and_then(parts_of_write).zip(self.b.as_deref().and_then(parts_of_write))
        {
            for (sign, own, other) in [('-', &a, &b), ('+', &b, &a)] {
                let alone = own.iter().filter(|part| !other.contains(part));
                lines.extend(alone.map(|part| format!("  only in {sign}: {part}")));
            }
        }
        lines
    }

    fn is_of_the_engine(&self) -> bool {
        [&self.a, &self.b].into_iter().flatten().all(|line| is_of_the_engine(line))
    }
}

/// The records of a write to a log, or the parts of an edit of a manifest.
fn parts_of_write(line: &str) -> Option<Vec<&str>> {
    let event = Recorded::parse(line).filter(|event| event.kind == "disk.write")?;
    Some(event.text.split_once(": ")?.1.split(", ").collect())
}

/// False for an operation of a disk or the network, and for a note of the simulator.
fn is_of_the_engine(line: &str) -> bool {
    Recorded::parse(line).is_some_and(|event| event.kind.starts_with(char::is_uppercase))
}

pub(super) fn first_event(a: &Path, b: &Path) -> Result<Option<Difference>, String> {
    first_among(a, b, |_| true)
}

/// The first difference between the lines that `counts` accepts. It has the number of its line in `a`, or in `b` if `a` has ended.
fn first_among(a: &Path, b: &Path, counts: fn(&str) -> bool) -> Result<Option<Difference>, String> {
    let open = |path: &Path| {
        let file = File::open(path).map_err(|err| format!("{} cannot be read: {err}", path.display()))?;
        let lines = BufReader::new(file).lines().zip(1..);
        Ok::<_, String>(lines.filter(move |(line, _)| !line.as_ref().is_ok_and(|line| !counts(line))))
    };
    let (mut a, mut b) = (open(a)?, open(b)?);
    let mut before = std::collections::VecDeque::new();
    loop {
        let (a, b) = (a.next(), b.next());
        let number = a.as_ref().or(b.as_ref()).map_or(0, |(_, number)| *number);
        let [a, b] = [a, b].map(|line| line.map(|(line, _)| line).transpose().map_err(|err| err.to_string()));
        let (a, b) = (a?, b?);
        match (a, b) {
            (None, None) => break,
            (Some(a), Some(b)) if hashed(&a) == hashed(&b) => {
                before.push_back(a);
                if before.len() > BEFORE {
                    before.pop_front();
                }
            }
            (a, b) => return Ok(Some(Difference { number, before: before.into(), a, b })),
        }
    }
    Ok(None)
}

/// The time, node, kind and digest of an event. Two builds may word the rest differently.
fn hashed(line: &str) -> &str {
    line.match_indices(' ').nth(3).map_or(line, |(end, _)| &line[..end])
}

fn events(directory: &Path) -> Option<PathBuf> {
    let path = directory.join(EVENTS);
    path.is_file().then_some(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_event_that_differs_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let file = |name: &str, events: &[&str]| {
            let path = directory.path().join(name);
            std::fs::write(&path, events.iter().map(|event| format!("{event}\n")).collect::<String>()).unwrap();
            path
        };
        let a = file("a", &["1", "2", "3", "4", "5", "6", "7", "8"]);
        let b = file("b", &["1", "2", "3", "4", "5", "6", "x", "8"]);
        let shorter = file("c", &["1", "2"]);
        let difference = first_event(&a, &b).unwrap().unwrap();
        assert_eq!((difference.number, difference.before.len()), (7, BEFORE));
        assert_eq!(difference.lines()[..3], ["event 7 is the first that differs:", "- 7", "+ x"]);
        assert_eq!(first_event(&shorter, &a).unwrap().unwrap().a, None);
        let timed = |time: &str| Some(format!("{time} n2 disk.write 0 log/1"));
        let difference = Difference { number: 9, before: vec![], a: timed("3.250000000"), b: timed("3.125000000") };
        assert_eq!(difference.lines()[0], "event 9 (at 3.125000 s) is the first that differs:");
        assert_eq!(first_event(&a, &a), Ok(None));
    }

    #[test]
    fn two_writes_are_told_apart_by_their_records() {
        let write = |records: &str| Some(format!("1.000000000 n2 disk.write 0 log/1.seg 96 bytes at 0: {records}"));
        let (a, b) = (write("r4 truncate from 7, r4 commit 1.6"), write("r4 commit 1.6"));
        assert_eq!(Difference { number: 9, before: vec![], a, b }.lines()[3..], ["  only in -: r4 truncate from 7"]);
    }
}
