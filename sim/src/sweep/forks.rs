//! Runs variations of one plan without repeating their common prefix: the runner's side of [forking](crate::run::fork).
//!
//! A trunk only moves forward. A fork at an earlier place starts a new trunk, so callers should sort their forks.
//! A fork that aborts, hangs or cannot be made has no report. The caller then runs its plan in a fresh worker.

use std::io::Write;
use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use super::batch::{SelfTests, compared};
use super::process::{GLANCE, Heard, Workers, hear, signal, warn};
use super::worker::trunk::HEADER;
use super::{Case, Job, Sweep, Work};
use crate::outcome::Outcome;
use crate::outcome::report::Report;
use crate::plan::At;
use crate::run::Setup;
use crate::run::fork::Fork;
use crate::run::message::Message;

/// The time that a trunk has to reap its fork before both are killed.
const REAPING: Duration = Duration::from_secs(1);

/// The trunks of one plan: one for each thread that runs forks. Dropping it ends their processes.
pub(crate) struct Forks {
    workers: Workers,
    /// The first lines of a trunk's input.
    opening: String,
    idle: Mutex<Vec<Process>>,
}

/// A fork that has no report.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Lost {
    /// Its cost. A fork that had to be killed is charged its real time.
    pub(crate) cpu_ms: u64,
}

/// The process of a trunk.
struct Process {
    child: Child,
    heard: Receiver<Heard>,
    /// The place of its last fork.
    at: At,
    /// The CPU time that earlier forks were charged.
    charged_ms: u64,
}

impl Forks {
    /// The forks of `setup`. None: this system has no death signal, so a fork could outlive a killed runner.
    pub(crate) fn new(workers: &Workers, setup: Setup, memory_mb: u64) -> Option<Forks> {
        let job = Job { work: Work::Run(Box::new(setup)), memory_mb, wall_ms: u64::MAX, record: false, trace: None };
        let opening = format!("{HEADER}{}\n", serde_json::to_string(&job).ok()?);
        cfg!(target_os = "linux").then(|| Forks { workers: workers.clone(), opening, idle: Mutex::default() })
    }

    /// The forks of a case. A sweep with self-tests has none, because those replace the plan.
    pub(crate) fn of_case(sweep: &Sweep<'_>, case: &Case<'_>) -> Option<Forks> {
        let directory = &case.scenario.directory;
        let directory = std::path::absolute(directory).unwrap_or_else(|_| directory.clone());
        let setup = Setup { plan: case.plan.clone(), directory, until: None, disks: None };
        Forks::new(&sweep.workers, setup, sweep.memory_mb).filter(|_| sweep.self_tests == SelfTests::default())
    }

    /// Runs a fork to its end, or until `stop` is set. Its CPU time includes the trunk's since the previous fork.
    pub(crate) fn run(&self, fork: &Fork, stop: &AtomicBool) -> Result<Report, Lost> {
        let started = || Process::start(&self.workers, &self.opening, fork.at);
        let mut trunk = self.take_nearest(fork.at).or_else(started).ok_or(Lost::default())?;
        let report = trunk.run(fork, self.workers.wall, stop)?;
        self.idle().push(trunk);
        Ok(report)
    }

    /// Takes the idle trunk that is nearest before `at`. If all have passed it, one ends to make room for a new one.
    fn take_nearest(&self, at: At) -> Option<Process> {
        let trunk = {
            let mut idle = self.idle();
            let nearest = (0..idle.len()).min_by_key(|index| distance(idle[*index].at, at).unwrap_or(u64::MAX))?;
            idle.swap_remove(nearest)
        };
        distance(trunk.at, at).map(|_| trunk)
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Process>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The report of a fresh worker that ran the plan of a fork, or nondeterminism if the two differ. It has the cost of both.
pub(crate) fn confirmed(forked: Result<Report, Lost>, mut fresh: Report) -> Report {
    fresh.cpu_ms += forked.as_ref().map_or_else(|lost| lost.cpu_ms, |forked| forked.cpu_ms);
    let Some(forked) = forked.ok().filter(|_| fresh.outcome != Outcome::Interrupted) else { return fresh };
    let report = compared(fresh, &forked);
    if report.outcome != Outcome::Nondeterminism {
        return report;
    }
    let what = "the plan ran differently in a fresh process (first) and in a fork (second)";
    report.turned(Outcome::Nondeterminism, "nondeterminism: in a fork", what)
}

impl Process {
    fn start(workers: &Workers, opening: &str, at: At) -> Option<Process> {
        let workers = workers.clone();
        let (give, started) = sync_channel(1);
        let (sender, heard) = sync_channel(4);
        // A worker gets its death signal when the thread that started it ends. This thread lasts as long as the trunk.
        let listen = move || {
            let Ok(mut child) = workers.start(None, Stdio::null()) else { return };
            let stdout = child.stdout.take();
            if let (Ok(()), Some(stdout)) = (give.send(child), stdout) {
                hear(stdout, &sender);
            }
        };
        std::thread::Builder::new().spawn(listen).ok()?;
        let mut trunk = Process { child: started.recv().ok()?, heard, at, charged_ms: 0 };
        trunk.send(opening).map(|()| trunk)
    }

    fn run(&mut self, fork: &Fork, wall: Duration, stop: &AtomicBool) -> Result<Report, Lost> {
        let started = Instant::now();
        self.at = fork.at;
        serde_json::to_string(fork).ok().and_then(|line| self.send(&(line + "\n"))).ok_or(Lost::default())?;

        let mut report: Option<Report> = None;
        while !stop.load(Ordering::Relaxed) && started.elapsed() < wall {
            match self.heard.recv_timeout(GLANCE) {
                Ok(Heard::Message(Message::Report(sent))) => report = Some(*sent),
                Ok(Heard::Message(Message::Warning(warning))) => warn(warning),
                Ok(Heard::Message(Message::TotalCpuMs(total_ms))) => {
                    let cpu_ms = total_ms.saturating_sub(std::mem::replace(&mut self.charged_ms, total_ms));
                    return report.map(|report| Report { cpu_ms, ..report }).ok_or(Lost { cpu_ms });
                }
                Err(RecvTimeoutError::Timeout) => {}
                Ok(_) | Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        Err(Lost { cpu_ms: started.elapsed().as_millis() as u64 })
    }

    fn send(&mut self, lines: &str) -> Option<()> {
        self.child.stdin.as_mut()?.write_all(lines.as_bytes()).ok()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        signal(&self.child, Signal::SIGTERM);
        // The channel closes when the trunk and its fork are gone.
        while self.heard.recv_timeout(REAPING).is_ok() {}
        signal(&self.child, Signal::SIGKILL);
        let _ = self.child.wait();
    }
}

/// How far a trunk at `from` is before `to`. None: it cannot get there.
fn distance(from: At, to: At) -> Option<u64> {
    match (from, to) {
        (At::Event(from), At::Event(to)) | (At::Point(from), At::Point(to)) => to.checked_sub(from),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fork_that_differs_from_the_fresh_run_is_nondeterminism() {
        let run = |fingerprint: &str| Report {
            fingerprint: fingerprint.to_string(),
            cpu_ms: 10,
            ..Report::failed(Outcome::Safety, "views: wrong", "wrong")
        };
        assert_eq!(confirmed(Ok(run("a")), run("a")), Report { cpu_ms: 20, ..run("a") });
        assert_eq!(confirmed(Err(Lost { cpu_ms: 3 }), run("a")), Report { cpu_ms: 13, ..run("a") });
        assert_eq!(confirmed(Ok(run("b")), run("a")).signature, "nondeterminism: in a fork");
        assert_eq!(confirmed(Ok(run("b")), Report::new(Outcome::Interrupted)).outcome, Outcome::Interrupted);
    }
}
