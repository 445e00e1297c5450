//! One run of a sweep: it is run, checked, and kept in a run directory if it failed.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Mutex, PoisonError};
use std::time::SystemTime;

use super::batch::{Recording, Snapshots, TRACE, argument, compared};
use super::failed::Failed;
use super::judge::{judge_alone, judge_kinds, judge_plan};
use super::process::NO_WORKER;
use super::{Case, Sweep, inputs, slow};
use crate::outcome::Outcome;
use crate::outcome::cause::Cause;
use crate::outcome::report::Report;
use crate::plan::Plan;
use crate::report::directory::write;
use crate::report::totals::{Done, SIGNATURES};
use crate::run::Requests;
use crate::run::watch::Watch;
use crate::scenario::Scenario;
use crate::search::{generate, vary};
use crate::text::command;

/// The variant of a run that is repeated without `scan_percent`.
const ALL_SCANS: &str = "all-scans";

/// Decides which failures get a run directory.
#[derive(Debug)]
pub(crate) struct Keeper {
    recorded: u64,
    written: u64,
    started: SystemTime,
    /// The failures so far, by signature.
    counts: Mutex<BTreeMap<String, u64>>,
}

impl Keeper {
    /// Of each signature, the first `written` failures get a run directory. The first `recorded` run again for their events and logs.
    pub(crate) fn new(recorded: u64, written: u64) -> Keeper {
        Keeper { recorded, written, started: SystemTime::now(), counts: Mutex::default() }
    }

    /// Counts a failure, and returns its number within its signature. None if there are too many signatures.
    fn count(&self, signature: &str) -> Option<u64> {
        let mut counts = self.counts.lock().unwrap_or_else(PoisonError::into_inner);
        if counts.len() >= SIGNATURES && !counts.contains_key(signature) {
            return None;
        }
        let count = counts.entry(signature.to_string()).or_default();
        *count += 1;
        Some(*count)
    }
}

impl Sweep<'_> {
    /// The case of a written scenario.
    pub(crate) fn case<'s>(&self, scenario: &'s Scenario, seed: u64, snapshots: Snapshots) -> Case<'s> {
        let plan = Plan::resolve_as(scenario, seed, self.profile);
        Case { scenario: Cow::Borrowed(scenario), is_generated: false, plan, variant: None, snapshots }
    }

    /// The case of a written scenario under `--vary`.
    pub(crate) fn varied_case<'s>(&self, scenario: &'s Scenario, seed: u64) -> Case<'s> {
        let plan = vary::resolve(scenario, seed, self.profile, true);
        Case {
            scenario: Cow::Borrowed(scenario),
            is_generated: false,
            plan,
            variant: None,
            snapshots: Snapshots::Compare,
        }
    }

    /// The case of the generated scenario of `seed`.
    pub(crate) fn generate<'s>(&self, seed: u64) -> Result<Case<'s>, String> {
        let (scenario, plan) = generate::generate(seed, &self.directory.place(generate::NAME, seed), self.profile)?;
        Ok(Case {
            scenario: Cow::Owned(scenario),
            is_generated: true,
            plan,
            variant: None,
            snapshots: Snapshots::Ignore,
        })
    }

    /// Runs a case, and checks it against its expected outcome and its snapshots.
    pub(crate) fn run_case(&self, case: &Case<'_>, recording: &Recording<'_>, stop: &AtomicBool) -> Report {
        let report =
            self.run_requested(case.plan.clone(), &case.scenario.directory, recording, &Requests::default(), stop);
        self.checked(case, report)
    }

    /// Checks a worker's report of a case against its expected outcome and its snapshots.
    pub(crate) fn checked(&self, case: &Case<'_>, mut report: Report) -> Report {
        if case.is_generated {
            // A drawn fault may hit nothing, so only the run's own report lists faults.
            let drawn = generate::features(case.plan.seed).into_iter();
            report.features.extend(drawn.filter(|feature| !feature.starts_with("fault:")));
        }
        match case.snapshots {
            Snapshots::Compare => judge_plan(report, &case.scenario, &case.plan),
            // A scenario without a file has no snapshots.
            Snapshots::Ignore if !case.is_generated && case.scenario.file().exists() => {
                judge_kinds(report, &case.scenario, case.plan.seed, None, &[])
            }
            Snapshots::Ignore => judge_alone(report, case.scenario.expect.outcome),
        }
    }

    /// Repeats a failure with all scans, if its run had a limit on them. A wrong state may then show before its effects.
    /// If an oracle finds one, that run replaces `case`.
    pub(crate) fn first_wrong_state(&self, case: &mut Case<'_>, report: Report, stop: &AtomicBool) -> Report {
        let has_failed = matches!(report.outcome, Outcome::Safety | Outcome::Liveness | Outcome::Panic);
        if !has_failed || case.plan.expect.scan_percent.is_none() {
            return report;
        }
        let mut scanned = case.clone();
        scanned.plan.expect.scan_percent = None;
        scanned.variant = Some(case.variant.as_ref().map_or(ALL_SCANS.to_string(), |own| format!("{own}-{ALL_SCANS}")));
        let mut again = self.run_case(&scanned, &Recording::default(), stop);

        // Scans change the schedule, so the times of the two runs decide only between two oracles.
        let found_at = |report: &Report| {
            let is_finding = report.outcome == Outcome::Safety && matches!(report.cause, Some(Cause::Oracle(..)));
            report.failure.as_ref().filter(|_| is_finding)?.at_ms
        };
        let is_earlier = found_at(&again).is_some_and(|at| found_at(&report).is_none_or(|first| at < first));
        if !is_earlier || again.signature == report.signature {
            return report;
        }
        let later = format!("found with all scans; with `scan_percent`, the run fails with \"{}\"", report.signature);
        again.failure.get_or_insert_default().evidence.push(later);
        again.cpu_ms += report.cpu_ms;
        again.later_signature = Some(report.signature);
        *case = scanned;
        again
    }

    /// Keeps the case if it failed. The error says that its files could not be written.
    pub(crate) fn conclude(
        &self,
        case: &Case<'_>,
        mut report: Report,
        keeper: &Keeper,
        stop: &AtomicBool,
    ) -> (Done, Result<(), String>) {
        let kept = self.keep(case, &mut report, keeper, stop);
        let directory = kept.as_ref().ok().and_then(Option::as_deref);
        let listed = match report.outcome {
            Outcome::Pass | Outcome::Interrupted => Ok(()),
            outcome => self.list(&Failed::of(self.project, case, outcome, directory)),
        };
        (self.done(case, report, directory), kept.and(listed))
    }

    pub(crate) fn done(&self, case: &Case<'_>, report: Report, directory: Option<&Path>) -> Done {
        Done {
            scenario: case.scenario.name.clone(),
            file: self.file(case, directory),
            seed: case.plan.seed,
            cell: case.plan.cell.clone(),
            report,
            directory: directory.map(|path| PathBuf::from(self.project.shown(path))),
            replay: self.command(case, directory),
        }
    }

    /// The command that repeats a case. A variant without a run directory can only be found by exploring again.
    pub(crate) fn command(&self, case: &Case<'_>, directory: Option<&Path>) -> String {
        if let Some(host) = self.host {
            return host.replay(case.plan.seed);
        }
        let name = if case.is_generated { generate::NAME.to_string() } else { self.project.selector(&case.scenario) };
        let seed = case.plan.seed.to_string();
        let of_seed = |verb: &str| command(&[verb, &name, "--seed", &seed]) + &argument(self.profile);
        let (varied, slow) = (vary::argument(&case.plan), slow::argument(&case.plan));
        let line = match (&case.variant, directory) {
            (None, _) => of_seed("replay") + varied + slow,
            (Some(variant), None) if variant == ALL_SCANS => of_seed("replay") + varied + slow,
            (Some(_), None) => of_seed("explore") + slow,
            (Some(_), Some(directory)) => command(&["replay", &crate::text::near(directory)]),
        };
        line + &self.self_tests.argument()
    }

    /// Writes the run directory of a failure, and returns it. A run that is recorded and then differs is nondeterministic.
    pub(crate) fn keep(
        &self,
        case: &Case<'_>,
        report: &mut Report,
        keeper: &Keeper,
        stop: &AtomicBool,
    ) -> Result<Option<PathBuf>, String> {
        // Only its run directory can repeat a slow variant. It needs no second run.
        if report.outcome == Outcome::Pass && report.is_slow() && case.variant.is_some() {
            return self.record(case, report, keeper, u64::MAX, stop).map(Some);
        }
        if matches!(report.outcome, Outcome::Pass | Outcome::Interrupted) {
            return Ok(None);
        }
        let Some(number) = keeper.count(&report.signature).filter(|number| *number <= keeper.written) else {
            return Ok(None);
        };
        self.record(case, report, keeper, number, stop).map(Some)
    }

    /// Writes the run directory of any run. `number` counts the runs with its signature, from 1.
    pub(crate) fn record(
        &self,
        case: &Case<'_>,
        report: &mut Report,
        keeper: &Keeper,
        number: u64,
        stop: &AtomicBool,
    ) -> Result<PathBuf, String> {
        let data = &case.scenario.directory;
        let written = (!case.is_generated).then_some(&*case.scenario);
        let directory = inputs::seed_directory(self.directory, &case.plan, case.variant.as_deref(), data, written)?;
        if case.is_generated {
            write(&directory.join(generate::FILE), &generate::file_text(case.plan.seed))?;
        }

        // If the data has changed, only a second run shows that the copy gives this failure.
        let runs_again = number <= keeper.recorded || inputs::changed_since(&case.plan, data, keeper.started).is_some();
        // A run that hung or ran out of memory would do so again.
        if runs_again && report.outcome != Outcome::Harness {
            let recording =
                Recording { directory: Some(&directory), trace: Some(TRACE.to_string()), ..Recording::default() };
            let requests = Requests { watch: Watch::of(report, false), ..Requests::default() };
            let again = self.checked(case, self.run_requested(case.plan.clone(), data, &recording, &requests, stop));
            if again.signature == NO_WORKER {
                let what = again.failure.map(|failure| failure.what).unwrap_or_default();
                return Err(format!("{}: {what}", directory.display()));
            }
            // A run that was killed this time cannot be compared.
            if !matches!(again.outcome, Outcome::Interrupted | Outcome::Harness) {
                *report =
                    inputs::unless_data_changed(compared(report.clone(), &again), &case.plan, data, keeper.started);
                // Only a recorded run has these.
                (report.curves, report.chronicle) = (again.curves, again.chronicle);
                if let Some(failure) = report.failure.as_mut().filter(|_| report.signature == again.signature) {
                    failure.history = again.failure.and_then(|failure| failure.history);
                }
            }
        }
        let (source, command) = (self.file(case, Some(&directory)), self.command(case, Some(&directory)));
        self.write(&directory, &source, &command, &case.plan, report)?;
        Ok(directory)
    }

    fn file(&self, case: &Case<'_>, directory: Option<&Path>) -> String {
        match directory {
            Some(directory) if case.is_generated => {
                self.project.shown(&super::project::absolute(&directory.join(generate::FILE)))
            }
            // A test has given its scenario as text.
            Some(directory) if self.host.is_some() && !case.scenario.file().exists() => {
                self.project.shown(&inputs::scenario_copy(directory, &case.scenario.name))
            }
            _ => self.source(&case.scenario),
        }
    }
}
