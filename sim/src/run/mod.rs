//! Runs one plan and returns its report. Start reading at `simulate`, which lists the phases of a run.
//!
//! [`run_plan`] is called once per process, on a fresh thread. It reads no environment, no real clock, and no file
//! except the plan's data. Only a run on `real` processes does.
//!
//! The modules form six groups. The actors drive the cluster, and the cluster sends its events to the hub. The hub
//! passes them to the oracles, the rules, the journal of fills and the records.
//!
//! | Group | Job | Modules |
//! |---|---|---|
//! | Cluster | Runs the system under test | [`cluster`], [`kafka`], `real`, `handover` |
//! | Actors | Send statements, inject faults and check answers | `steps`, `workload`, `clients`, `answers`, `refusal`, `inject`, `branch`, `calm`, `ending` |
//! | Hub | Gives events, disks and replicas to the oracles | [`hub`], [`probes`], `scans`, `work` |
//! | Fills | Follow each fill, for its snapshot and the timeline | `fills`, `curves` |
//! | Records | Collect the rest of the report | `story`, [`script`], `logbook`, [`log`], `cells`, [`marks`], `meter`, `magnitudes`, `states`, `blocks` |
//! | Process | Connects the run to its worker, and tests that link | [`live`], [`message`], `fork`, `breakpoint`, `escapes`, `self_test`, [`leak`] |

mod answers;
pub(crate) mod blocks;
mod branch;
pub(crate) mod breakpoint;
mod calm;
mod cells;
mod clients;
pub mod cluster;
mod cpu;
mod curves;
mod ending;
mod fills;
pub(crate) mod fork;
pub(crate) mod handover;
pub mod hub;
mod inject;
pub mod kafka;
pub mod leak;
pub mod live;
pub mod log;
pub(crate) mod logbook;
mod magnitudes;
pub mod marks;
pub mod message;
mod meter;
pub mod probes;
pub(crate) mod real;
mod refusal;
mod scans;
pub mod script;
mod scrub;
mod self_test;
mod simulate;
mod states;
mod steps;
mod story;
mod work;
mod workload;

// Former paths.
#[doc(hidden)]
pub use {self::probes as watch, crate::outcome, crate::outcome::report};

use std::path::PathBuf;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::bits::Bits;
use crate::outcome::full::FullReport;
use crate::outcome::report::SeedReport;
use crate::plan::{FullPlan, Plan};
use crate::scenario::period::Period;
use live::Live;

pub(crate) use seedbed_world::sweep::escapes;
pub use seedbed_world::sweep::escapes::Escape;
pub use self_test::SelfTest;

/// The inputs of a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct FullSetup {
    /// The plan to run.
    pub plan: FullPlan,
    /// The folder of the plan's data files. Its path does not affect the run.
    pub directory: PathBuf,
    /// Stops after this millisecond of virtual time. The events are an exact prefix of those of the whole run.
    pub until: Option<Period>,
    /// The folder that receives the nodes' files at the end.
    pub disks: Option<PathBuf>,
}

/// The inputs of a run, in their released form.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Setup {
    /// The plan to run.
    pub plan: Plan,
    /// The folder of the plan's data files. Its path does not affect the run.
    pub directory: PathBuf,
    /// Stops after this millisecond of virtual time. The events are an exact prefix of those of the whole run.
    pub until: Option<Period>,
    /// The folder that receives the nodes' files at the end.
    pub disks: Option<PathBuf>,
}

impl From<Setup> for FullSetup {
    fn from(Setup { plan, directory, until, disks }: Setup) -> FullSetup {
        FullSetup { plan: (&plan).into(), directory, until, disks }
    }
}

/// What a run or a self-test does in addition to its setup.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Requests {
    /// Report the blocks that the run reaches, and list the points that follow these blocks.
    pub blocks: Option<Bits>,
    pub breakpoint: Option<breakpoint::Breakpoint>,
    /// Report the system calls that leave the simulation.
    pub escapes: bool,
    /// Write the history beside the disks, for a later release.
    pub handover: bool,
    /// Measure the phases. The oracles then read no node before the calm.
    pub measures: bool,
    /// Run on real processes.
    pub servers: Option<real::Servers>,
}

/// Runs `setup`. The caller's thread must be fresh; `live` receives the recorded events, and keeps a partial report
/// if the run panics.
pub fn run_plan(setup: Setup, live: &Arc<Live>) -> SeedReport {
    run_full(setup.into(), Requests::default(), live).into()
}

pub(crate) fn run_full(setup: FullSetup, requests: Requests, live: &Arc<Live>) -> FullReport {
    simulate::run(setup, requests, live, None)
}

/// Tests the harness itself, with a small run that misbehaves on purpose.
pub fn run_self_test(test: SelfTest, seed: u64, live: &Arc<Live>) -> SeedReport {
    run_self_test_full(test, seed, Requests::default(), live).into()
}

pub(crate) fn run_self_test_full(test: SelfTest, seed: u64, requests: Requests, live: &Arc<Live>) -> FullReport {
    let mut report = simulate::run(self_test::setup(test, seed), requests, live, Some(self_test::Trial::of(test)));
    // These are not the demands of the scenario that it stands in for.
    report.observed.checks.waive();
    report
}
