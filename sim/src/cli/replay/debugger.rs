//! `sim replay --debugger`: runs a worker under gdb or lldb. The worker raises SIGTRAP at the chosen event.

use std::convert::Infallible;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::str::FromStr;

use super::prefix::Runner;
use crate::cli::Failure;
use crate::run::Requests;
use crate::run::breakpoint::Breakpoint;
use crate::sweep::Job;
use crate::sweep::batch::Recording;
use crate::sweep::worker::{self, ARGUMENT};
use crate::text::quoted;

/// The worker's standard input, in the run directory.
const JOB: &str = "debugger-job.json";

/// The limit of real time: a year, because the run waits for the user.
const WALL_MS: u64 = 365 * 24 * 3_600_000;

/// The command line of a debugger.
#[derive(Clone, Debug)]
pub(super) struct Debugger {
    program: String,
    arguments: Vec<String>,
    is_lldb: bool,
}

impl Debugger {
    /// Replaces this process with the debugger, which then owns the terminal and Ctrl-C.
    pub(crate) fn exec(&self, runner: &Runner<'_>, event: u64, kept: &Path) -> Result<Infallible, Failure> {
        let job = runner.job(&Recording::default());
        let breakpoint = Some(Breakpoint { event, traps: true, ..Breakpoint::default() });
        let requests = Requests { breakpoint, ..Requests::default() };
        let input = worker::input(&Job { wall_ms: WALL_MS, ..job }, &requests).map_err(Failure::harness)?;
        let file = std::path::absolute(kept.join(JOB)).map_err(Failure::harness)?;
        std::fs::write(&file, input).map_err(|err| Failure::harness(format!("{}: {err}", file.display())))?;

        let file = quoted(&file.display().to_string());
        let mut command = Command::new(&self.program);
        command.arg(std::env::current_exe().map_err(Failure::harness)?);
        if self.is_lldb {
            command.arg("-o").arg(format!("process launch -i {file} -o /dev/null -- {ARGUMENT}"));
        } else {
            command.args(["-q", "-ex"]).arg(format!("run {ARGUMENT} < {file} > /dev/null"));
        }
        let worker = runner.sweep.workers.command();
        command.envs(worker.get_envs().filter_map(|(name, value)| Some((name, value?))));
        let err = command.args(&self.arguments).exec();
        Err(Failure::usage(format!("--debugger: {} cannot be started: {err}", self.program)))
    }
}

impl FromStr for Debugger {
    type Err = String;

    fn from_str(text: &str) -> Result<Debugger, String> {
        let mut words = shlex::split(text).ok_or("a quote is not closed")?.into_iter();
        let program = words.next().unwrap_or_default();
        let name = program.rsplit('/').next().unwrap_or_default();
        let is_lldb = name.contains("lldb");
        if !is_lldb && !name.contains("gdb") {
            return Err("expected gdb or lldb, or a wrapper such as rust-gdb".to_string());
        }
        Ok(Debugger { program, arguments: words.collect(), is_lldb })
    }
}
