//! Runs the simulator of another release, through the command line that all releases keep.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::AtomicBool;

use crate::archive::Archive;
use crate::outcome::Outcome;
use crate::report::directory::{DISKS, EVENTS, only_seed};
use crate::scenario::Scenario;
use crate::scenario::period::Period;
use crate::sweep::process::run_until;
use crate::sweep::project::absolute;
use crate::sweep::{Case, Sweep};
use crate::text::near;

#[derive(Clone, Debug)]
pub(crate) struct OldSim {
    pub program: PathBuf,
}

impl OldSim {
    pub(crate) fn open(program: PathBuf) -> Result<OldSim, String> {
        let help = Command::new(&program).args(["replay", "--help"]).output();
        let help = help.map_err(|err| format!("{} cannot be started: {err}", near(&program)))?;
        let help = String::from_utf8_lossy(&help.stdout);
        if !help.contains("--handover") {
            return Err(format!(
                "{} is not a `sim` with `replay --handover`; to start from its disks, set `cluster.store`",
                near(&program)
            ));
        }
        Ok(OldSim { program })
    }

    /// Whether its `check` finds a mistake in the file, such as a key of a later release.
    pub(super) fn refuses(&self, scenario: &Scenario) -> bool {
        let checked = Command::new(&self.program).arg("check").arg(scenario.file()).output();
        checked.is_ok_and(|checked| !checked.status.success())
    }
}

/// One seed under the old simulator.
pub(super) struct Replay<'a> {
    pub old: &'a OldSim,
    pub sweep: &'a Sweep<'a>,
    pub case: &'a Case<'a>,
    /// The case's scenario, in a file that the old simulator reads.
    pub scenario: &'a Scenario,
    pub scratch: &'a Path,
    pub stop: &'a AtomicBool,
}

impl Replay<'_> {
    /// The events of the whole run.
    pub(super) fn events(&self) -> Result<String, String> {
        fs::read_to_string(self.run("whole", &[])?.join(EVENTS))
            .map_err(|err| format!("its events cannot be read: {err}"))
    }

    /// Runs until `at`, and returns the archive of the handover.
    pub(super) fn hand_over(&self, at: Period) -> Result<PathBuf, String> {
        let until = format!("{}ms", at.ms);
        let disks = self.run("half", &["--until", &until, "--disks", "--handover"])?.join(DISKS);
        let archive = self.scratch.join("handover.tar.gz");
        Archive::pack(&disks, &archive).map_err(|err| format!("its disks cannot be packed: {err}"))?;
        Ok(archive)
    }

    /// Returns the run directory.
    fn run(&self, name: &str, flags: &[&str]) -> Result<PathBuf, String> {
        let (out, log) = (self.scratch.join(name), self.scratch.join("output"));
        let unwritten = |err: io::Error| format!("{} cannot be written: {err}", near(&log));
        let output = File::create(&log).map_err(unwritten)?;
        let wall = self.sweep.workers.wall;
        let mut command = Command::new(&self.old.program);
        command.arg("replay").arg(absolute(&self.scenario.file())).arg("--out").arg(&out).args(flags);
        command.args([format!("--seed={}", self.case.plan.seed), format!("--wall={}ms", wall.as_millis())]);
        command.stdin(Stdio::null()).stdout(output.try_clone().map_err(unwritten)?).stderr(output);

        // The snapshots and claims are those of the new release.
        let sound =
            [Outcome::Pass, Outcome::Vacuous, Outcome::Snapshot].map(|outcome| Some(outcome.exit_code().into()));
        if run_until(&mut command, 2 * wall, self.stop)?.is_some_and(|status| sound.contains(&status.code())) {
            return only_seed(&out);
        }
        let said = fs::read_to_string(&log).unwrap_or_default();
        Err(format!("{} does not pass the scenario; use the scenarios of its release\n{said}", near(&self.old.program)))
    }
}
