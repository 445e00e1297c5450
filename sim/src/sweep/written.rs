//! Runs a project's scenario files from a test program, with all keys of this release.

use std::sync::atomic::AtomicBool;

use super::process::{Keep, Workers};
use super::project::Project;
use super::worker::{FullJob, FullWork};
use crate::outcome::report::SeedReport;
use crate::plan::FullPlan;
use crate::run::{FullSetup, Requests};
use crate::scenario::{FullScenario, Scenario};

/// A scenario file.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Written {
    /// Its name, seeds, cells and expectations, which name its snapshots. It lacks newer keys, so do not run it.
    pub outline: Scenario,
    full: FullScenario,
}

impl Written {
    /// Reads and checks all scenarios of the project.
    pub fn all(project: &Project) -> Result<Vec<Written>, String> {
        let scenarios = project.read_full(&project.files()?).map_err(|problems| problems.to_string())?;
        Ok(scenarios.into_iter().map(|full| Written { outline: (&full).into(), full }).collect())
    }

    /// Runs one seed in a worker. The report is not checked against the expected outcome or the snapshots.
    pub fn run(&self, seed: u64, workers: &Workers, memory_mb: u64) -> SeedReport {
        let plan = FullPlan::resolve(&self.full, seed);
        let setup = FullSetup { plan, directory: self.full.directory.clone(), until: None, disks: None };
        let wall_ms = u64::try_from(workers.wall.as_millis()).unwrap_or(u64::MAX);
        let job = FullJob { work: FullWork::Run(Box::new(setup)), memory_mb, wall_ms, record: false, trace: None };
        workers.run_full(&job, &Requests::default(), &Keep::default(), &AtomicBool::new(false)).into()
    }
}
