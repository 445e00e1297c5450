//! The output that `explore` and `hunt` share: each new kind of failure at once, and the reports of a sweep at the end.

use std::collections::BTreeSet;
use std::fs::File;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use clap::Args;
use serde_json::{Map, Value};

use super::{ALLOW_SLOW, DENY_KNOWN, Failure, Format, Verdict, Work, empty_summary, note, say, write_junit};
use crate::outcome::Outcome;
use crate::report::directory::{Part, RunFile, WHOLE};
use crate::report::progress::Progress;
use crate::report::summary::Summary;
use crate::report::text::seconds;
use crate::report::totals::{Done, Totals};
use crate::scenario::Scenario;
use crate::sweep::Sweep;
use crate::sweep::batch::argument;
use crate::sweep::seeds::Shard;
use crate::text::command;

/// What fails a search.
#[derive(Debug, Args)]
pub(super) struct Deny {
    /// Also fail on the failures that known-failures.toml lists.
    #[arg(long, value_name = "WHAT", value_parser = ["known"])]
    deny: Option<String>,
}

/// The report of a search that is running.
pub(super) struct Reporter<'a> {
    pub(super) summary: Summary,
    work: &'a Work,
    sweep: &'a Sweep<'a>,
    run: RunFile,
    junit: Option<File>,
    started: Instant,
    progress: Progress,
    /// The signatures that were printed.
    announced: BTreeSet<String>,
}

impl<'a> Reporter<'a> {
    /// Prepares the run directory. `words` and `shard` are the arguments that repeat the search.
    pub(super) fn open(
        work: &'a Work,
        sweep: &'a Sweep<'a>,
        mut words: Vec<String>,
        shard: Option<Shard>,
        junit: Option<File>,
        deny: &Deny,
    ) -> Result<Reporter<'a>, Failure> {
        let mut summary = empty_summary(sweep.project, &sweep.scenarios, deny.deny.is_some())?;
        summary.is_search = true;
        let line = |words: &[String]| command(words) + &argument(work.profile) + &sweep.self_tests.argument();
        let part = Part { whole: line(&words), shard: shard.unwrap_or(WHOLE), allows_vacuous: false };
        if summary.denies_known {
            words.extend(DENY_KNOWN.map(String::from));
        }
        if sweep.allows_slow {
            words.extend(ALLOW_SLOW.map(String::from));
        }
        words.extend(shard.iter().flat_map(|shard| ["--shard".to_string(), format!("{}/{}", shard.part, shard.of)]));
        let run = RunFile { part: Some(part), ..sweep.run_file(line(&words)) };
        sweep.begin(&run).map_err(Failure::harness)?;
        let progress = Progress::new(None, true);
        Ok(Reporter { summary, work, sweep, run, junit, started: Instant::now(), progress, announced: BTreeSet::new() })
    }

    /// Says `what` will run, and shows the progress from now on. `total` is the number of runs, if it is known.
    pub(super) fn begin(&mut self, what: &str, total: Option<u64>) {
        if self.work.format != Format::Json {
            say(format!("{what}; to repeat: {}", self.run.command));
        }
        self.progress = Progress::new(total, self.work.format.is_quiet());
    }

    /// Prints a line on the standard error.
    pub(super) fn note(&self, line: &str) {
        self.progress.suspend(|| note(line));
    }

    /// Adds the cells and pinned seeds of a scenario that was read after the start.
    pub(super) fn introduce(&mut self, scenario: &Scenario) {
        for (name, cells) in Totals::of(std::slice::from_ref(scenario)).cells {
            self.summary.totals.cells.entry(name).or_insert(cells);
        }
        self.summary.totals.scenarios.entry(scenario.name.clone()).or_default().pinned.clone_from(&scenario.seeds);
    }

    /// Adds a run. Its JSON line also gets the fields of the object `more`.
    pub(super) fn add(&mut self, done: Done, more: Value) {
        if self.work.format == Format::Json {
            let line = done.json().and_then(|line| serde_json::from_str::<Map<String, Value>>(&line));
            let mut line = line.expect("the line of a seed is a JSON object");
            line.extend(more.as_object().cloned().unwrap_or_default());
            say(Value::Object(line));
        } else if done.report.outcome != Outcome::Pass && self.announced.insert(done.report.signature.clone()) {
            let after = seconds(self.started.elapsed().as_millis() as u64);
            let label = if self.summary.is_known(&done) { "KNOWN" } else { "FOUND" };
            self.progress
                .suspend(|| say(format!("{label} after {after}: {}\n      {}", done.report.signature, done.replay)));
        }
        self.summary.add(done);
        self.progress.tick(self.summary.seeds(), self.summary.totals.failed());
    }

    /// Writes and prints the reports. `ran` says whether the files of all failures could be written.
    pub(super) fn close(mut self, ran: Result<(), String>, stop: &AtomicBool) -> Result<(Summary, Verdict), Failure> {
        self.progress.finish();
        self.run.interrupted = stop.load(Ordering::Relaxed);
        self.summary.totals.gaps.extend(ran.clone().err());
        if self.run.interrupted {
            self.summary.totals.gaps.push(format!("the rest of {}: it was interrupted", self.run.command));
        }
        if self.work.verbose && self.work.format != Format::Json {
            self.summary.all().by_scenario().iter().for_each(say);
        }
        let written = write_junit(self.junit, &mut self.summary, &self.run);
        let verdict = self.work.end(&self.summary, &self.run, self.sweep.directory, self.started.elapsed())?;
        written?;
        ran.map_err(|err| Failure::harness(format!("{err}; make room, or name another place with --out")))?;
        Ok((self.summary, verdict))
    }
}

/// The outcome of a search that has ended.
pub(super) fn outcome(summary: &Summary, stop: &AtomicBool) -> Outcome {
    if stop.load(Ordering::Relaxed) {
        note("interrupted");
        return Outcome::Interrupted;
    }
    summary.worst()
}
