//! Measures the phases of a scenario, and compares them with its cost snapshot.
//!
//! The snapshot always comes from the same seeds, whichever seeds the sweep runs.
//!
//! The oracles' reads are off in these runs. Only the first shard of `sim run` measures them, and `--real` does not.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;

use super::batch::{Recording, Snapshots};
use super::failed::Failed;
use super::mode::Mode;
use super::project::Project;
use super::{Sweep, pool};
use crate::outcome::Outcome;
use crate::outcome::costs::Phase;
use crate::outcome::report::Report;
use crate::plan::Plan;
use crate::report::costs;
use crate::report::diff::{diff, is_same};
use crate::report::snapshot::{Stored, cost_file, new_header};
use crate::report::totals::Done;
use crate::run::Requests;
use crate::scenario::{Action, Scenario};
use crate::text::{near, quoted};

const SEEDS: RangeInclusive<u64> = 1..=5;

/// The phases of each seed.
pub(crate) type Measured = BTreeMap<u64, Vec<Phase>>;

pub(crate) struct CostSnapshot {
    pub file: PathBuf,
    pub reviewed: Option<Stored>,
    pub new: Stored,
}

impl Sweep<'_> {
    /// The error is the first seed that does not pass.
    pub(crate) fn measure(
        &self,
        scenario: &Scenario,

        stir: u64,
        stop: &AtomicBool,
    ) -> Result<Measured, Box<(u64, Report)>> {
        if !scenario.is_measured() {
            return Ok(Measured::new());
        }
        let requests = Requests { measures: true, ..Requests::default() };
        let run = |seed| {
            let plan = Plan { stir, ..Plan::resolve(scenario, seed) };
            (seed, self.run_requested(plan, &scenario.directory, &Recording::default(), &requests, stop))
        };
        let mut reports = BTreeMap::new();
        pool::each(self.jobs, SEEDS, run, |(seed, report)| _ = reports.insert(seed, report));

        let phases = scenario.steps.iter().filter(|step| matches!(step.action, Action::Measure(_))).count();
        let measured = |(seed, report): (u64, Report)| match report.outcome {
            Outcome::Pass if report.phases.len() == phases => Ok((seed, report.phases)),
            Outcome::Pass => {
                let signature = format!("vacuous: {}", scenario.name);
                Err(Box::new((
                    seed,
                    report.turned(Outcome::Vacuous, signature, "the run ended before a `measure` step"),
                )))
            }
            _ => Err(Box::new((seed, report))),
        };
        reports.into_iter().map(measured).collect()
    }

    /// Records a failure of the measurement of the scenario at `index`. Only `sim run` repeats it.
    pub(crate) fn fail_costs(&self, index: usize, (seed, report): (u64, Report)) -> Result<Done, String> {
        let case = self.case_at(index, seed, Snapshots::Compare)?;
        self.list(&Failed::of(self.project, &case, report.outcome, None))?;
        let replay = Mode::Simulated.command(self.project.selector(&case.scenario), seed);
        Ok(Done { replay, ..self.done(&case, report, None) })
    }
}

impl CostSnapshot {
    /// None if the scenario has neither phases nor a reviewed file.
    pub(crate) fn of(
        project: &Project,
        scenario: &Scenario,
        measured: Measured,
    ) -> Result<Option<CostSnapshot>, String> {
        let file = cost_file(&project.snapshots(), scenario);
        let reviewed = Stored::read(&file)?;
        if measured.is_empty() && reviewed.is_none() {
            return Ok(None);
        }
        let text = costs::text(
            &Vec::from_iter(measured.into_values()),
            reviewed.as_ref().map_or("", |reviewed| &reviewed.text),
        );
        let header = new_header(&project.relative(&scenario.file()), &format!("run {}", quoted(&scenario.name)));
        Ok(Some(CostSnapshot { file, reviewed, new: Stored { header, text } }))
    }

    /// The failure, if there is a reviewed file and it differs.
    pub(crate) fn difference(&self, scenario: &Scenario) -> Option<(u64, Report)> {
        let reviewed = self.reviewed.as_ref().filter(|reviewed| !is_same(&reviewed.text, &self.new.text))?;
        let (first, last) = SEEDS.into_inner();
        let what = format!("the mean costs of the seeds {first} to {last} differ from their reviewed snapshot");
        let mut report = Report::failed(Outcome::Snapshot, format!("snapshot: costs of {}", scenario.name), what);
        let evidence = &mut report.failure.get_or_insert_default().evidence;
        evidence.push(format!("{} (- reviewed, + this run)", near(&self.file)));
        evidence.extend(diff(&reviewed.text, &self.new.text, 0));
        Some((first, report))
    }
}
