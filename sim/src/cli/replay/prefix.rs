//! A replay with `--until`: finds the moment in a recording, runs up to it, and checks the prefix.

use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

use tempfile::TempDir;

use super::until::{Found, Until};
use crate::cli::diff::first_event;
use crate::cli::{Failure, note};
use crate::outcome::Outcome;
use crate::outcome::report::Report;
use crate::plan::Plan;
use crate::report::directory::{EVENTS, LOG};
use crate::run::Requests;
use crate::run::breakpoint::{Answer, Breakpoint};
use crate::sweep::batch::{Recording, where_they_part};
use crate::sweep::process::Keep;
use crate::sweep::{Job, Sweep};

/// The runs of one plan that a replay needs.
pub(super) struct Runner<'a> {
    pub sweep: &'a Sweep<'a>,
    pub plan: &'a Plan,
    pub data: &'a Path,
    pub stop: &'a AtomicBool,
}

/// An earlier run of the plan, which the prefix must repeat.
pub(super) struct Reference {
    /// Holds its events, because the replay may overwrite the directory that they came from.
    scratch: TempDir,
    /// The number of events before its end. Tasks that are dropped afterwards cause more.
    events: u64,
}

impl Reference {
    /// The recording in a run directory, if it has one.
    pub(crate) fn kept(directory: &Path, report: &Report) -> Option<Reference> {
        let reference = Reference::new(tempfile::tempdir().ok()?, report);
        std::fs::copy(directory.join(EVENTS), reference.file()).ok().map(|_| reference)
    }

    fn new(scratch: TempDir, report: &Report) -> Reference {
        // A worker that aborted has counted nothing.
        Reference { scratch, events: if report.events == 0 { u64::MAX } else { report.events } }
    }

    /// The last event up to `until`.
    pub(crate) fn find(&self, until: &Until) -> Result<Found, Failure> {
        until.find(&self.file(), self.events).map_err(|err| Failure::usage(format!("--until \"{until}\": {err}")))
    }

    /// Whether the run goes on after `event`.
    pub(crate) fn continues_after(&self, event: &Found) -> bool {
        event.number < self.events
    }

    /// Turns the report into nondeterminism unless the events in `kept` are a prefix of these.
    pub(crate) fn check(&self, kept: &Path, report: Report) -> Result<Report, Failure> {
        let difference = first_event(&self.file(), &kept.join(EVENTS)).map_err(Failure::harness)?;
        let compared = report.events.min(self.events);
        // A worker that aborted has no count, so all lines that both runs have are compared.
        let difference = difference.filter(|found| match compared {
            0 => found.a.is_some() && found.b.is_some(),
            _ => found.number <= compared,
        });
        if let Some(difference) = difference {
            return Ok(diverged(report, difference.lines()));
        }
        if compared > 0 {
            note(format!("prefix: all {compared} events equal those of the recorded run"));
        }
        Ok(report)
    }

    fn file(&self) -> PathBuf {
        self.scratch.path().join(EVENTS)
    }
}

impl Runner<'_> {
    /// Records the plan as far as `until` needs it. None if the user interrupts that.
    pub(crate) fn record(&self, until: &Until) -> Result<Option<Reference>, Failure> {
        let scratch = tempfile::tempdir().map_err(Failure::harness)?;
        let recording = Recording { directory: Some(scratch.path()), until: until.time(), ..Recording::default() };
        let report = self.sweep.run_plan(self.plan.clone(), self.data, &recording, self.stop);
        if let Some(failure) = report.failure.as_ref().filter(|_| report.outcome == Outcome::Harness) {
            note(format!("warning: the recording is incomplete: {}", failure.what));
        }
        Ok((report.outcome != Outcome::Interrupted).then(|| Reference::new(scratch, &report)))
    }

    /// The job of a worker that runs the plan.
    pub(crate) fn job(&self, recording: &Recording<'_>) -> Job {
        self.sweep.job(self.sweep.work_of(self.plan.clone(), self.data, recording), recording)
    }

    /// Runs the plan with a breakpoint. There are no answers if the run did not reach it.
    pub(crate) fn run(
        &self,
        recording: &Recording<'_>,
        breakpoint: Breakpoint,
    ) -> Result<(Report, Vec<Answer>), Failure> {
        let answers = tempfile::NamedTempFile::new().map_err(Failure::harness)?;
        let breakpoint = Breakpoint { answers: answers.path().to_path_buf(), ..breakpoint };
        let job = self.job(recording);
        let events = recording.directory.map(|kept| kept.join(EVENTS));
        let log = recording.directory.map(|kept| kept.join(LOG));
        let keep = Keep { events: events.as_deref(), log: log.as_deref() };
        let requests = Requests { breakpoint: Some(breakpoint.clone()), ..Requests::default() };
        let mut report = self.sweep.workers.run(&job, &requests, &keep, self.stop);

        // The run goes on for a moment after its last event. A failure in that moment is reported, but it is a prefix too.
        if breakpoint.ends_run && report.events == breakpoint.event {
            report.stopped = true;
            report.faults.retain(|fault| fault.events_before < breakpoint.event);
        }
        let answers = std::fs::read(answers.path()).map_err(Failure::harness)?;
        Ok((report, serde_json::from_slice(&answers).unwrap_or_default()))
    }
}

/// Checks a prefix against the checkpoints of the whole run, which every run directory has.
pub(super) fn check_checkpoints(prefix: Report, whole: &Report) -> Report {
    if prefix.checkpoints.iter().zip(&whole.checkpoints).all(|(a, b)| a == b) {
        return prefix;
    }
    let evidence = vec![where_they_part(&prefix, whole)];
    diverged(prefix, evidence)
}

fn diverged(report: Report, evidence: Vec<String>) -> Report {
    let mut report =
        report.turned(Outcome::Nondeterminism, "nondeterminism", "the replay differs from the recorded run");
    report.failure.get_or_insert_default().evidence = evidence;
    report
}
