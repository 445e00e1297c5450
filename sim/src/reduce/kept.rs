//! A failed seed, read from its run directory.

use std::path::{Path, PathBuf};

use crate::outcome::Outcome;
use crate::outcome::report::Report;
use crate::plan::Plan;
use crate::report::directory::{PLAN, Repro, only_seed, read_repro};
use crate::run::{Setup, invariant};
use crate::scenario::period::Period;
use crate::sweep::project::Project;
use crate::sweep::{inputs, slow};
use crate::text::{near, recalled};

/// A seed that ended as `safety`, `liveness` or `panic`, and what is needed to run it again.
#[derive(Clone, Debug)]
pub(crate) struct Kept {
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
    pub(crate) fn open(project: &Project, path: &Path) -> Result<Kept, String> {
        let folder = match path.parent() {
            _ if path.is_dir() => path,
            Some(parent) if path.is_file() && path.file_name().is_some_and(|name| name == PLAN) => parent,
            _ => {
                let path = path.display();
                return Err(format!("{path} is not a run directory: a failure's screen names one in the line `files`"));
            }
        };
        let directory = only_seed(if folder.as_os_str().is_empty() { Path::new(".") } else { folder })?;
        let repro = read_repro(&directory)?;
        if repro.report.is_slow() {
            return Err(only_slow(&repro, &directory));
        }
        if let Some(reason) = unsuitable(repro.report.outcome) {
            return Err(format!("{} with seed {} {reason}", repro.scenario, repro.seed));
        }
        if invariant::has_failed(&repro.report) {
            return Err(format!("this program lacks the invariant that failed; to repeat its test: {}", repro.command));
        }
        let plan = Plan::open(&directory.join(PLAN)).map_err(|problems| problems.to_string())?;
        let data = inputs::find(project, &directory, &repro, &plan)?.data;
        Ok(Kept { directory, repro, plan, data })
    }

    /// The signature of the failure.
    pub(crate) fn signature(&self) -> &str {
        &self.repro.report.signature
    }

    /// A run of `plan` with this seed's data files.
    pub(crate) fn setup(&self, plan: Plan, until: Option<Period>) -> Setup {
        Setup { plan, directory: self.data.clone(), until, disks: None }
    }

    /// Checks that the plan, run `again` by this build, failed as it did before.
    pub(crate) fn confirm(&self, again: &Report) -> Result<(), String> {
        if again.signature == self.signature() {
            return Ok(());
        }
        let Repro { scenario, seed, build, .. } = &self.repro;
        let now = match again.outcome {
            Outcome::Pass => "no longer fails on this build".to_string(),
            Outcome::Vacuous => "no longer fails on this build (it is vacuous)".to_string(),
            _ => format!("fails differently on this build, with \"{}\"", again.signature),
        };
        Err(format!("{scenario} with seed {seed} {now}. Build {build} recorded \"{}\"", self.signature()))
    }
}

/// Says how to turn a slow run into a failure. Without overtime, it fails at its first missed bound.
fn only_slow(repro: &Repro, directory: &Path) -> String {
    let Repro { scenario, seed, command, .. } = repro;
    let replay = recalled(command);
    let how = match replay.rsplit_once(slow::ARGUMENT) {
        Some((before, after)) => format!("replay it without{}: {before}{after}", slow::ARGUMENT),
        None => format!("remove `allows_slow` from {}, and replay it: {replay}", near(&directory.join(PLAN))),
    };
    format!(
        "{scenario} with seed {seed} was only slow. To make it fail at its bound, {how}\n\
         Then name the run directory in the line `files` of that failure"
    )
}

/// Why a run with this outcome has no failure to work on.
fn unsuitable(outcome: Outcome) -> Option<&'static str> {
    match outcome {
        Outcome::Safety | Outcome::Liveness | Outcome::Panic => None,
        Outcome::Pass => Some("passed: name the run directory of a failure"),
        Outcome::Vacuous => Some("is vacuous: nothing failed, but something that the scenario expects did not happen"),
        Outcome::Snapshot => Some(
            "differs only from a reviewed snapshot, and a changed scenario has no snapshot to compare with. \
             To make the difference a failure, state the expected rows as a `holds` query",
        ),
        Outcome::Nondeterminism => {
            Some("ran differently the second time, so it cannot be repeated. Use `sim doctor` and `sim diff`")
        }
        Outcome::Harness => Some("could not be run to its end (outcome `harness`). `sim show` prints the cause"),
        Outcome::Interrupted => Some("was interrupted before it failed"),
    }
}
