//! The settings of a sweep, one of its cases, and the job of a worker.

use std::borrow::Cow;

use seedbed_world::Host;
use serde::{Deserialize, Serialize};

use super::batch::{SelfTests, Snapshots};
use super::process::Workers;
use super::project::Project;
use crate::plan::Plan;
use crate::report::directory::RunDirectory;
use crate::run::{SelfTest, Setup};
use crate::scenario::Scenario;
use crate::scenario::fault::Profile;

/// The settings that all seeds of a sweep share.
#[derive(Clone, Debug)]
pub(crate) struct Sweep<'a> {
    /// The project.
    pub project: &'a Project,
    /// The scenarios.
    pub scenarios: Cow<'a, [Scenario]>,
    /// Each seed runs a generated scenario.
    pub generated: bool,
    /// The settings of the worker processes.
    pub workers: Workers,
    /// The test in Rust whose program is the worker.
    pub host: Option<&'a Host>,
    /// The number of workers that run at a time.
    pub jobs: usize,
    /// The memory limit of each worker.
    pub memory_mb: u64,
    /// The seeds that run a test of the harness instead of their scenario.
    pub self_tests: SelfTests,
    /// How much damage storms may do.
    pub profile: Profile,
    /// `--allow slow`: generated and varied runs go on after a missed bound.
    pub allows_slow: bool,
    /// Where failures are kept.
    pub directory: &'a RunDirectory,
    /// The build's name. Fingerprints can be compared only within one build.
    pub build: String,
    /// The project's commit.
    pub commit: String,
}

/// A plan, and where it came from.
#[derive(Clone, Debug)]
pub(crate) struct Case<'a> {
    /// The scenario.
    pub scenario: Cow<'a, Scenario>,
    /// The scenario has no file: the generator draws it from the seed.
    pub is_generated: bool,
    /// The plan to run.
    pub plan: Plan,
    /// A suffix for the run directory's name. It is set if the plan differs from the scenario's plan for this seed.
    pub variant: Option<String>,
    /// Whether the reviewed snapshots count.
    pub snapshots: Snapshots,
}

/// What a worker is asked to do.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Job {
    /// The run.
    pub work: Work,
    /// The limit on the process's address space.
    pub memory_mb: u64,
    /// The real time after which the worker reports its progress and exits.
    pub wall_ms: u64,
    /// Sends each event as it happens.
    pub record: bool,
    /// Filter of `tracing` (`debug`, `engine::raft=trace`); the log goes to the standard error. None: off.
    pub trace: Option<String>,
}

/// The kind of run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Work {
    /// A scenario.
    Run(Box<Setup>),
    /// A test of the harness.
    SelfTest {
        /// The test.
        test: SelfTest,
        /// The seed.
        seed: u64,
    },
}
