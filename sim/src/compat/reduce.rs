//! The released functions and types of `shrink` and `why`. Each converts its arguments, and calls its successor.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::working;
use crate::outcome::report::SeedReport;
use crate::plan::Plan;
use crate::reduce::shrink::{Error, Shrunk, Size, shrink_kept};
use crate::reduce::trials::{Halt, Trials};
use crate::reduce::why::{Answer, Effort, explain_kept, run_again};
use crate::report::directory::Repro;
use crate::run::Setup;
use crate::scenario::Scenario;
use crate::scenario::fault::Profile;
use crate::scenario::period::Period;
use crate::sweep::project::Project;

/// A seed that ended as `safety`, `liveness` or `panic`, and what is needed to run it again.
#[derive(Clone, Debug)]
pub struct Kept {
    /// Its run directory.
    pub directory: PathBuf,
    /// How it ended.
    pub repro: Repro,
    /// What it ran.
    pub plan: Plan,
    /// The absolute path of the folder that the plan's data files are relative to.
    pub data: PathBuf,
}

impl Kept {
    /// Reads the seed at `path`: its run directory, its plan in there, or a sweep's directory with one kept seed.
    pub fn open(project: &Project, path: &Path) -> Result<Kept, String> {
        let working::Kept { directory, repro, plan, data } = working::Kept::open(project, path)?;
        let plan = plan.released(&path.display().to_string()).map_err(|problems| problems.to_string())?;
        Ok(Kept { directory, repro, plan, data })
    }

    /// The signature of the failure.
    pub fn signature(&self) -> &str {
        &self.repro.report.signature
    }

    /// A run of `plan` with this seed's data files.
    pub fn setup(&self, plan: Plan, until: Option<Period>) -> Setup {
        Setup { plan, directory: self.data.clone(), until, disks: None }
    }

    /// Checks that the plan, run `again` by this build, failed as it did before.
    pub fn confirm(&self, again: &SeedReport) -> Result<(), String> {
        self.full().confirm(again)
    }

    fn full(&self) -> working::Kept {
        let Kept { directory, repro, plan, data } = self.clone();
        working::Kept { directory, repro, plan: (&plan).into(), data }
    }
}

impl Trials {
    /// Makes one run.
    pub fn one(&self, setup: Setup) -> Result<SeedReport, Halt> {
        self.run_one(setup.into())
    }

    /// Makes one run and writes its events to the file `events`.
    pub fn recorded(&self, setup: Setup, events: &Path) -> Result<SeedReport, Halt> {
        self.run_recorded(setup.into(), events)
    }

    /// Makes one run and writes the log lines that pass `filter` to the file `log`.
    pub fn logged(&self, setup: Setup, filter: &str, log: &Path) -> Result<SeedReport, Halt> {
        self.run_logged(setup.into(), filter, log)
    }

    /// Makes all runs. The reports are in the order of `setups`.
    pub fn all(&self, setups: Vec<Setup>) -> Result<Vec<SeedReport>, Halt> {
        self.run_all(setups.into_iter().map(Into::into).collect())
    }

    /// As [`Trials::all`], but a halt keeps the reports of the runs that were made.
    pub fn some(&self, setups: Vec<Setup>) -> Vec<Result<SeedReport, Halt>> {
        self.run_some(setups.into_iter().map(Into::into).collect())
    }
}

impl Size {
    /// The size of a plan.
    pub fn of_plan(plan: &Plan) -> Size {
        Size::of_resolved(&plan.into())
    }

    /// The size of the scenario's plan for `seed`.
    pub fn of(scenario: &Scenario, seed: u64, profile: Profile) -> Size {
        Size::of_scenario(&scenario.into(), seed, profile)
    }
}

/// Runs the kept plan again, and writes its events to the file `events`. Returns the plan that ran, and its report.
pub fn reproduce(kept: &Kept, trials: &Trials, events: &Path) -> Result<(Plan, SeedReport), Halt> {
    run_again(&kept.full(), trials, events).map(|(plan, report)| ((&plan).into(), report))
}

/// Finds when the failure became inevitable, and which faults it needs. After a halt, the answer is partial.
pub fn explain(kept: &Kept, trials: &Trials, effort: Effort) -> Result<(Answer, Option<Halt>), String> {
    explain_kept(&kept.full(), trials, effort)
}

/// Shrinks the failure for about `time`, to a scenario that belongs at `file`. `source` is the scenario that failed.
pub fn shrink(
    kept: &Kept,
    source: Option<&Scenario>,
    trials: &Trials,
    time: Duration,
    file: &Path,
) -> Result<Shrunk, Error> {
    shrink_kept(&kept.full(), source.map(working::Scenario::from).as_ref(), trials, time, file)
}
