//! One run of a sweep: it is run, checked, and kept in a run directory if it failed.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Mutex, PoisonError};
use std::time::SystemTime;

use super::batch::{Recording, Snapshots, Sweep, TRACE, argument, compared};
use super::failed::Failed;
use super::inputs;
use super::judge::{judge_alone, judge_full};
use super::process::NO_WORKER;
use crate::fuzz::Generator;
use crate::outcome::Outcome;
use crate::outcome::full::FullReport;
use crate::outcome::report::SeedReport;
use crate::plan::Plan;
use crate::report::directory::write;
use crate::report::summary::{Done, SIGNATURES};
use crate::run::Requests;
use crate::scenario::Scenario;
use crate::text::command;

/// A plan, and where it came from.
#[derive(Clone, Debug)]
pub struct Case<'a> {
    /// The scenario.
    pub scenario: Cow<'a, Scenario>,
    /// The generator of the scenario, if it has no file.
    pub generator: Option<Generator>,
    /// The plan to run.
    pub plan: Plan,
    /// A suffix for the run directory's name. It is set if the plan differs from the scenario's plan for this seed.
    pub variant: Option<String>,
    /// Whether the reviewed snapshots count.
    pub snapshots: Snapshots,
}

/// Decides which failures get a run directory.
#[derive(Debug)]
pub struct Keeper {
    recorded: u64,
    written: u64,
    started: SystemTime,
    /// The failures so far, by signature.
    counts: Mutex<BTreeMap<String, u64>>,
}

impl Keeper {
    /// Of each signature, the first `written` failures get a run directory. The first `recorded` run again for their events and logs.
    pub fn new(recorded: u64, written: u64) -> Keeper {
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
    pub fn case<'s>(&self, scenario: &'s Scenario, seed: u64, snapshots: Snapshots) -> Case<'s> {
        let plan = Plan::resolve_as(scenario, seed, self.profile);
        Case { scenario: Cow::Borrowed(scenario), generator: None, plan, variant: None, snapshots }
    }

    /// The case that `generator` gives for `seed`.
    pub fn generate<'s>(&self, generator: Generator, seed: u64) -> Result<Case<'s>, String> {
        let scenario = generator.scenario(seed, &self.directory.place(generator.name(), seed))?;
        let plan = Plan::resolve_as(&scenario, seed, self.profile);
        let (scenario, generator) = (Cow::Owned(scenario), Some(generator));
        Ok(Case { scenario, generator, plan, variant: None, snapshots: Snapshots::Ignore })
    }

    /// Runs a case, and checks it against its expected outcome and its snapshots.
    pub fn run_case(&self, case: &Case<'_>, recording: &Recording<'_>, stop: &AtomicBool) -> SeedReport {
        self.run_case_full(case, recording, stop).into()
    }

    pub(crate) fn run_case_full(&self, case: &Case<'_>, recording: &Recording<'_>, stop: &AtomicBool) -> FullReport {
        let report = self.run_full(case.plan.clone(), &case.scenario.directory, recording, &Requests::default(), stop);
        self.checked(case, report)
    }

    /// Checks a worker's report of a case against its expected outcome and its snapshots.
    pub(crate) fn checked(&self, case: &Case<'_>, mut report: FullReport) -> FullReport {
        // A drawn fault may hit nothing, so only the run's own report lists faults.
        let drawn = case.generator.into_iter().flat_map(|generator| generator.features(case.plan.seed));
        report.features.extend(drawn.filter(|feature| !feature.starts_with("fault:")));
        match case.snapshots {
            Snapshots::Compare => judge_full(report, &case.scenario, case.plan.seed, self.profile),
            Snapshots::Ignore => report.map(|report| judge_alone(report, case.scenario.expect.outcome)),
        }
    }

    /// Keeps the case if it failed. The error says that its files could not be written.
    pub fn conclude(
        &self,
        case: &Case<'_>,
        report: SeedReport,
        keeper: &Keeper,
        stop: &AtomicBool,
    ) -> (Done, Result<(), String>) {
        let (done, kept) = self.conclude_full(case, report.into(), keeper, stop);
        (done.convert(), kept)
    }

    pub(crate) fn conclude_full(
        &self,
        case: &Case<'_>,
        mut report: FullReport,
        keeper: &Keeper,
        stop: &AtomicBool,
    ) -> (Done<FullReport>, Result<(), String>) {
        let kept = self.keep(case, &mut report, keeper, stop);
        let directory = kept.as_ref().ok().and_then(Option::as_deref);
        let listed = match report.outcome {
            Outcome::Pass | Outcome::Interrupted => Ok(()),
            outcome => self.list(&Failed::of(self.project, case, outcome, directory)),
        };
        (self.done(case, report, directory), kept.and(listed))
    }

    pub(super) fn done(&self, case: &Case<'_>, report: FullReport, directory: Option<&Path>) -> Done<FullReport> {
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
    pub fn command(&self, case: &Case<'_>, directory: Option<&Path>) -> String {
        let name = match case.generator {
            Some(generator) => generator.name().to_string(),
            None => self.project.argument(&case.scenario),
        };
        let seed = case.plan.seed.to_string();
        let of_seed = |verb: &str| command(&[verb, &name, "--seed", &seed]) + &argument(self.profile);
        let line = match (&case.variant, directory) {
            (None, _) => of_seed("replay"),
            (Some(_), None) => of_seed("explore"),
            (Some(_), Some(directory)) => command(&["replay", &crate::text::near(directory)]),
        };
        line + &self.self_tests.argument()
    }

    /// Writes the run directory of a failure, and returns it. A run that is recorded and then differs is nondeterministic.
    pub(crate) fn keep(
        &self,
        case: &Case<'_>,
        report: &mut FullReport,
        keeper: &Keeper,
        stop: &AtomicBool,
    ) -> Result<Option<PathBuf>, String> {
        if matches!(report.outcome, Outcome::Pass | Outcome::Interrupted) {
            return Ok(None);
        }
        let Some(number) = keeper.count(&report.signature).filter(|number| *number <= keeper.written) else {
            return Ok(None);
        };
        let data = &case.scenario.directory;
        let written = case.generator.is_none().then_some(&*case.scenario);
        let directory = inputs::seed_directory(self.directory, &case.plan, case.variant.as_deref(), data, written)?;
        if let Some(generator) = case.generator {
            write(&directory.join(generator.file()), &generator.text(case.plan.seed))?;
        }

        // If the data has changed, only a second run shows that the copy gives this failure.
        let runs_again = number <= keeper.recorded || inputs::changed_since(&case.plan, data, keeper.started).is_some();
        // A run that hung or ran out of memory would do so again.
        if runs_again && report.outcome != Outcome::Harness {
            let recording =
                Recording { directory: Some(&directory), trace: Some(TRACE.to_string()), ..Recording::default() };
            let again = self.run_case_full(case, &recording, stop).base;
            if again.signature == NO_WORKER {
                let what = again.failure.map(|failure| failure.what).unwrap_or_default();
                return Err(format!("{}: {what}", directory.display()));
            }
            // A run that was killed this time cannot be compared.
            if !matches!(again.outcome, Outcome::Interrupted | Outcome::Harness) {
                report.base = inputs::unless_data_changed(
                    compared(report.base.clone(), &again),
                    &case.plan,
                    data,
                    keeper.started,
                );
                // Only a recorded run has curves.
                report.curves = again.curves;
            }
        }
        let (source, command) = (self.file(case, Some(&directory)), self.command(case, Some(&directory)));
        self.write_full(&directory, &source, &command, &case.plan, report)?;
        Ok(Some(directory))
    }

    fn file(&self, case: &Case<'_>, directory: Option<&Path>) -> String {
        match (case.generator, directory) {
            (Some(generator), Some(directory)) => {
                self.project.shown(&super::project::absolute(&directory.join(generator.file())))
            }
            _ => self.source(&case.scenario),
        }
    }
}
