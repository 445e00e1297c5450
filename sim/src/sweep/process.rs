//! The runner's side of a worker process: starts it, sends the job, reads its messages and waits for its exit.
//! Each failure of the process becomes an outcome of its seed.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use nix::sys::resource::{Usage, UsageWho, getrusage};
use nix::sys::signal::Signal;
use nix::sys::time::TimeValLike;
use seedbed_world::Host;
pub(super) use seedbed_world::sweep::process::signal;
use seedbed_world::sweep::process::{kill, start, tail_of, wait_or_kill};

use super::log::LogFiles;
use crate::outcome::Outcome;
use crate::outcome::report::Report;
use crate::run::Requests;
use crate::run::message::Message;
use crate::sweep::Job;
use crate::sweep::worker::{self, ARGUMENT, GREETING, WALL_LIMIT};

/// The settings of a sweep's workers. Only `doctor` varies them, to check that no run depends on them.
#[derive(Clone, Debug)]
pub struct Workers {
    /// The program.
    pub program: PathBuf,
    /// The limit on a run's real time. A worker that overruns it by [`GRACE`] is killed.
    pub wall: Duration,
    /// Whether addresses are random.
    pub aslr: bool,
    /// The environment variables. A worker does not inherit the runner's.
    pub environment: Vec<(String, String)>,
    /// The working directory.
    pub directory: PathBuf,
}

/// The files for a worker's events and log.
#[derive(Debug, Default)]
pub struct Keep<'a> {
    /// Recorded events, a line each.
    pub events: Option<&'a Path>,
    /// The standard error. Each node's lines also go to a file beside it.
    pub log: Option<&'a Path>,
}

/// The time that a worker has to report its progress after the limit.
const GRACE: Duration = Duration::from_secs(5);
/// The signature of a seed whose worker could not be started, or whose output could not be saved.
pub(crate) const NO_WORKER: &str = "harness: no worker";
/// The variable that tells a program built with `-C instrument-coverage` where to write its counters.
const PROFILE_FILE: &str = "LLVM_PROFILE_FILE";
/// The variables for a worker's allocator.
const ALLOCATOR: [(&str, &str); 2] = [
    // Reserve address space in steps of 64 MiB. The default of 1 GiB may exceed the worker's limit.
    ("MIMALLOC_ARENA_RESERVE", "65536"),
    // Raft's queues are large and mostly empty. Huge pages would make all of them resident.
    ("MIMALLOC_ALLOW_THP", "0"),
];
/// How often a waiting runner checks the stop flag.
pub(super) const GLANCE: Duration = Duration::from_millis(50);

/// A line from a worker.
pub(super) enum Heard {
    Message(Message),
    /// A line that is not a message.
    Noise(String),
    Closed,
}

enum Death {
    ByItself,
    WallLimit,
    Stopped,
}

/// How a worker ended, and what it sent.
struct Attended {
    death: Death,
    status: ExitStatus,
    report: Option<Report>,
    noise: Option<String>,
}

impl Workers {
    /// Workers that run `program` with the default settings.
    pub fn new(program: PathBuf, wall: Duration) -> Workers {
        Workers { program, wall, aslr: false, environment: Vec::new(), directory: PathBuf::from("/") }
    }

    /// Runs one job to its end, or until `stop` is set. A crash of the worker gives a report too.
    pub fn run(&self, job: &Job, requests: &Requests, keep: &Keep<'_>, stop: &AtomicBool) -> Report {
        self.run_hosted(None, job, requests, keep, stop)
    }

    /// With a `host`, the worker is that test. It inherits the environment and the directory, which the test's own code may need.
    pub(super) fn run_hosted(
        &self,
        host: Option<&Host>,
        job: &Job,
        requests: &Requests,
        keep: &Keep<'_>,
        stop: &AtomicBool,
    ) -> Report {
        let ran = worker::input(job, requests).and_then(|input| self.try_run(host, input, keep, stop));
        ran.unwrap_or_else(|message| Report::failed(Outcome::Harness, NO_WORKER, message))
    }

    fn try_run(&self, host: Option<&Host>, job: Vec<u8>, keep: &Keep<'_>, stop: &AtomicBool) -> Result<Report, String> {
        let mut events = keep.events.map(create).transpose()?;
        let mut log = keep.log.map(LogFiles::create).transpose()?;
        let mut child = self.start(host, Stdio::piped())?;
        let died = std::thread::scope(|scope| {
            let stdin = child.stdin.take();
            // The write fails if the worker has died. Its exit status then gives the cause.
            scope.spawn(move || stdin.map(|mut pipe| pipe.write_all(&job)));
            let stderr = child.stderr.take();
            let mut log = log.as_mut();
            let copy = move |bytes: &[u8]| {
                if let Some(log) = &mut log {
                    log.write(bytes);
                }
            };
            let tail = scope.spawn(move || stderr.map(|pipe| tail_of(pipe, copy)).unwrap_or_default());
            // The channel is bounded, so a fast worker blocks instead of filling the runner's memory.
            let (sender, messages) = sync_channel(256);
            let stdout = child.stdout.take();
            let greeted = scope.spawn(move || {
                let mut pipe = BufReader::new(stdout?);
                // libtest and the test print first.
                if host.is_some() {
                    (&mut pipe).split(b'\n').map_while(Result::ok).find(|line| line == GREETING.as_bytes())?;
                }
                hear(pipe, &sender);
                Some(())
            });

            let heard = self.attend(&mut child, &messages, events.as_mut(), stop);
            if heard.is_err() {
                // The threads of this scope read until the worker is gone.
                kill(&child);
                let _ = child.wait();
            }
            let tail = tail.join().unwrap_or_default();
            drop(messages);
            if matches!(greeted.join(), Ok(None)) {
                return Err(format!(
                    "a worker did not reach `run`; call it on the test's own thread, each time that the test runs\n{tail}"
                ));
            }
            heard.map(|heard| (heard, tail))
        });
        let (Attended { death, status, report, noise }, tail) = died?;
        let gave_up = report.as_ref().is_some_and(|report| report.signature == WALL_LIMIT);
        Ok(match (death, report) {
            (Death::Stopped, _) => Report::failed(Outcome::Interrupted, "interrupted", "stopped by the user"),
            // The worker reported its timeout, so its exit status does not matter.
            (_, Some(report)) if gave_up => report,
            (Death::WallLimit, _) => {
                let what = format!(
                    "the worker sent no report within {} s of real time and was killed",
                    (self.wall + GRACE).as_secs()
                );
                Report::failed(Outcome::Harness, WALL_LIMIT, what)
            }
            (Death::ByItself, report) => after_death(status, report, noise, &tail),
        })
    }

    /// Reads a worker's messages until it exits. Kills it at the deadline, or when `stop` is set.
    fn attend(
        &self,
        child: &mut Child,
        messages: &Receiver<Heard>,
        mut events: Option<&mut File>,
        stop: &AtomicBool,
    ) -> Result<Attended, String> {
        let deadline = Instant::now() + self.wall + GRACE;
        let mut report = None;
        let mut noise = None;
        let mut death = Death::ByItself;
        loop {
            match messages.recv_timeout(GLANCE) {
                Ok(Heard::Message(Message::Event(line))) => {
                    if let Some(file) = &mut events {
                        writeln!(file, "{line}").map_err(|err| format!("the events cannot be written: {err}"))?;
                    }
                }
                Ok(Heard::Message(Message::Report(known))) => report = Some(*known),
                Ok(Heard::Message(Message::Warning(warning))) => warn(warning),
                Ok(Heard::Message(Message::TotalCpuMs(_))) => {}
                Ok(Heard::Noise(line)) => noise = Some(line),
                Ok(Heard::Closed) | Err(RecvTimeoutError::Disconnected) => break,
                Err(RecvTimeoutError::Timeout) => {}
            }
            if let Some(cause) = self.must_die(deadline, stop) {
                death = cause;
                kill(child);
                break;
            }
        }
        // The worker may still hang after it has closed its output.
        let status = loop {
            if let Some(status) = child.try_wait().map_err(|err| format!("waiting for the worker failed: {err}"))? {
                break status;
            }
            if matches!(death, Death::ByItself)
                && let Some(cause) = self.must_die(deadline, stop)
            {
                death = cause;
                kill(child);
            }
            std::thread::sleep(Duration::from_millis(1));
        };
        Ok(Attended { death, status, report, noise })
    }

    fn must_die(&self, deadline: Instant, stop: &AtomicBool) -> Option<Death> {
        if stop.load(Ordering::Relaxed) {
            return Some(Death::Stopped);
        }
        (Instant::now() >= deadline).then_some(Death::WallLimit)
    }

    /// Starts a worker. It is killed when the calling thread ends.
    pub(super) fn start(&self, host: Option<&Host>, stderr: Stdio) -> Result<Child, String> {
        // macOS and many containers refuse this. No run depends on its addresses, which `sim doctor` checks.
        let _ = set_aslr(self.aslr);
        match host {
            Some(host) => start(host.worker().envs(ALLOCATOR), stderr),
            None => start(&mut self.command(), stderr),
        }
    }

    /// The program, argument, environment and directory of a worker.
    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command
            .arg0("sim")
            .arg(ARGUMENT)
            .env_clear()
            .envs(ALLOCATOR)
            .envs(std::env::var(PROFILE_FILE).ok().map(|pattern| (PROFILE_FILE, shared_profile(&pattern))))
            .envs(self.environment.iter().map(|(name, value)| (name, value)))
            .current_dir(&self.directory);
        command
    }
}

/// The workers' value of [`PROFILE_FILE`]. It is absolute, because they run in another directory.
///
/// A file for each process (`%p`) would fill the disk. With `%m` in the name, each process merges its counters into a shared file.
fn shared_profile(pattern: &str) -> PathBuf {
    let merges = |rest: &str| rest.trim_start_matches(|c: char| c.is_ascii_digit()).starts_with('m');
    let mut pattern = pattern.replace("%p", "workers");
    if !pattern.split('%').skip(1).any(merges) {
        pattern = format!("{}-%m.profraw", pattern.trim_end_matches(".profraw"));
    }
    std::path::absolute(&pattern).unwrap_or_else(|_| pattern.into())
}

/// Runs a program. After `time`, or when `stop` is set, kills its process group and returns none.
pub(super) fn run_until(
    command: &mut Command,
    time: Duration,
    stop: &AtomicBool,
) -> Result<Option<ExitStatus>, String> {
    let mut child = command.process_group(0).spawn().map_err(|err| format!("it cannot be started: {err}"))?;
    let deadline = Instant::now() + time;
    let must_die = || Instant::now() >= deadline || stop.load(Ordering::Relaxed);
    wait_or_kill(&mut child, GLANCE, must_die).map_err(|err| format!("waiting for it failed: {err}"))
}

/// The CPU time of the child processes that have ended.
pub(crate) fn cpu_ms_of_children() -> u64 {
    getrusage(UsageWho::RUSAGE_CHILDREN).map_or(0, |usage| cpu_ms(&usage))
}

/// The CPU time of this process and of its children that have ended.
pub(crate) fn total_cpu_ms() -> u64 {
    cpu_ms_of_children() + getrusage(UsageWho::RUSAGE_SELF).map_or(0, |usage| cpu_ms(&usage))
}

/// User and system time.
pub(crate) fn cpu_ms(usage: &Usage) -> u64 {
    u64::try_from((usage.user_time() + usage.system_time()).num_milliseconds()).unwrap_or(0)
}

/// Whether this machine lets address randomisation be switched off: containers often do not.
pub(crate) fn aslr_can_be_switched() -> bool {
    set_aslr(false).is_ok()
}

/// Switches address randomisation for the programs that this thread starts from now on.
#[cfg(target_os = "linux")]
fn set_aslr(on: bool) -> nix::Result<()> {
    use nix::sys::personality::{self, Persona};
    let mut persona = personality::get()?;
    persona.set(Persona::ADDR_NO_RANDOMIZE, !on);
    personality::set(persona).map(drop)
}

#[cfg(not(target_os = "linux"))]
fn set_aslr(_: bool) -> nix::Result<()> {
    Err(nix::Error::ENOSYS)
}

/// Prints a warning on the standard error, once however many workers have it.
pub(super) fn warn(warning: String) {
    static PRINTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if PRINTED.lock().unwrap_or_else(PoisonError::into_inner).insert(warning.clone()) {
        let _ = writeln!(std::io::stderr(), "warning: {warning}");
    }
}

fn create(path: &Path) -> Result<File, String> {
    File::create(path).map_err(|err| format!("{} cannot be written: {err}", path.display()))
}

/// Passes on the lines of a worker until its pipe or the channel closes.
pub(super) fn hear(pipe: impl Read, to: &SyncSender<Heard>) {
    let mut pipe = BufReader::new(pipe);
    let mut line = Vec::new();
    loop {
        line.clear();
        let heard = match pipe.read_until(b'\n', &mut line) {
            Ok(0) | Err(_) => Heard::Closed,
            Ok(_) => match serde_json::from_slice(&line) {
                Ok(message) => Heard::Message(message),
                Err(_) => Heard::Noise(String::from_utf8_lossy(&line).chars().take(200).collect()),
            },
        };
        let closed = matches!(heard, Heard::Closed);
        if to.send(heard).is_err() || closed {
            return;
        }
    }
}

/// The report of a worker that the runner did not kill. `tail` is the end of its standard error.
fn after_death(status: ExitStatus, report: Option<Report>, noise: Option<String>, tail: &str) -> Report {
    let base = |report: Option<Report>| report.unwrap_or_else(|| Report::new(Outcome::Pass));
    let evidence: Vec<String> = tail.lines().rev().take(8).map(str::to_string).collect();
    let with_tail = |mut report: Report| {
        if let Some(failure) = &mut report.failure
            && failure.evidence.is_empty()
        {
            failure.evidence = evidence.iter().rev().cloned().collect();
        }
        report
    };
    if let Some(signal) = status.signal() {
        let name = Signal::try_from(signal).map_or_else(|_| signal.to_string(), |signal| signal.to_string());
        let (outcome, signature, what) = match Signal::try_from(signal) {
            Ok(Signal::SIGABRT) if tail.contains("has overflowed its stack") => {
                (Outcome::Panic, "stack overflow".to_string(), "the stack of the simulation overflowed".to_string())
            }
            Ok(Signal::SIGABRT) if tail.contains("memory allocation of ") => (
                Outcome::Harness,
                "harness: out of memory".to_string(),
                "the worker exceeded its memory limit (--memory-mb raises it)".to_string(),
            ),
            Ok(Signal::SIGABRT) => (Outcome::Panic, "abort".to_string(), "the process aborted".to_string()),
            Ok(Signal::SIGKILL) => (
                Outcome::Harness,
                "harness: killed".to_string(),
                "the worker was killed, perhaps by the kernel because memory ran out".to_string(),
            ),
            _ => (Outcome::Panic, format!("signal {name}"), format!("the process died of {name}")),
        };
        return with_tail(base(report).turned(outcome, signature, what));
    }
    if let Some(noise) = noise {
        let what = format!("the worker wrote a line that is not a message: {noise}");
        return with_tail(base(report).turned(Outcome::Harness, "harness: noise", what));
    }
    match (status.code(), report) {
        (Some(0), Some(report)) => report,
        (code, report) => {
            let code = code.map_or_else(|| "none".to_string(), |code| code.to_string());
            let said = if report.is_some() { "after its report" } else { "without a report" };
            let what = format!("the worker exited {said}, with code {code}");
            with_tail(base(report).turned(Outcome::Harness, format!("harness: exit {code}"), what))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workers_merge_their_coverage_into_shared_files() {
        assert_eq!(shared_profile("/t/sim-%p-%8m.profraw"), Path::new("/t/sim-workers-%8m.profraw"));
        assert_eq!(shared_profile("a.profraw"), std::env::current_dir().unwrap().join("a-%m.profraw"));
    }
}
