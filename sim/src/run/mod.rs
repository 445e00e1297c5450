//! Runs one plan and returns its report. Start reading at `phases`, which has a function for each phase of a run.
//!
//! `simulate_plan` is called once per process, on a fresh thread. It reads no environment, no real clock, and no file
//! except the plan's data. Only a run on `real` processes does.
//!
//! The modules form five groups. The actors drive the cluster, and the cluster sends its events to the hub. The hub
//! passes them to the `facts`, the `record`s, the oracles and the rules.
//!
//! | Group | Job | Modules |
//! |---|---|---|
//! | Cluster | Runs the system under test | [`cluster`], [`kafka`], `cpu`, `first_leaders`, `real`, `handover` |
//! | Actors | Send statements, inject faults and check answers | `actors`, `steps`, `skips`, `workload`, `clients`, `answers`, `refusal`, `inject`, `exposure`, `branch`, `calm`, `checks`, `ending`, `budget`, `deadline` |
//! | Hub | Gives events, disks and replicas to the oracles | [`hub`], [`probes`], `scans`, `scrub`, `space`, `work`, `invariant` |
//! | Logs | Write what the run does, and measure it | [`script`], [`log`], `meter` |
//! | Process | Connects the run to its worker, and tests that link | [`live`], [`message`], `fork`, `breakpoint`, `watch`, `census`, `escapes`, `self_test`, [`nondeterminism`] |

mod actors;
mod answers;
mod branch;
pub(crate) mod breakpoint;
mod budget;
mod calm;
pub(crate) mod census;
mod checks;
mod clients;
pub(crate) mod cluster;
mod cpu;
mod deadline;
mod ending;
mod exposure;
mod first_leaders;
pub(crate) mod fork;
pub(crate) mod handover;
pub(crate) mod hub;
mod inject;
pub(crate) mod invariant;
pub(crate) mod kafka;
pub(crate) mod live;
pub(crate) mod log;
pub(crate) mod message;
mod meter;
pub(crate) mod nondeterminism;
mod phases;
pub(crate) mod probes;
pub(crate) mod real;
mod refusal;
mod scans;
pub(crate) mod script;
mod scrub;
mod self_test;
mod simulate;
mod skips;
mod space;
mod steps;
pub(crate) mod watch;
mod work;
mod workload;

use std::path::PathBuf;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::outcome::report::Report;
use crate::plan::Plan;
use crate::scenario::period::Period;
use live::Live;

pub(crate) use seedbed_world::sweep::escapes;
pub(crate) use seedbed_world::sweep::escapes::Escape;
pub use self_test::SelfTest;

/// The inputs of a run.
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

/// What a run or a self-test does in addition to its setup.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Requests {
    pub(crate) breakpoint: Option<breakpoint::Breakpoint>,
    /// Report the system calls that leave the simulation.
    pub(crate) escapes: bool,
    /// Write the history beside the disks, for a later release.
    pub(crate) handover: bool,
    /// Measure the phases. The oracles then read no node before the calm.
    pub(crate) measures: bool,
    /// Run on real processes.
    pub(crate) servers: Option<real::Servers>,
    /// Probe this item for the history of the failure. The run must be recorded.
    pub(crate) watch: Option<watch::Watch>,
}

/// Runs `setup` on the caller's thread, which must be fresh.
pub(crate) fn simulate_plan(setup: Setup, requests: Requests, live: &Arc<Live>) -> Report {
    simulate::run(setup, requests, live, None)
}

pub(crate) fn simulate_self_test(test: SelfTest, seed: u64, requests: Requests, live: &Arc<Live>) -> Report {
    let mut report = simulate::run(self_test::setup(test, seed), requests, live, Some(self_test::Trial::of(test)));
    // These are not the demands of the scenario that it stands in for.
    report.checks.waive();
    report
}
