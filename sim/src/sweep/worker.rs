//! The worker's side: one process, one seed.
//!
//! The worker reads a [`Job`] from its standard input, and writes only [`Message`]s to its standard output. Prints
//! are redirected to the standard error. The job is parsed first, and the simulation then runs on a fresh thread.
//! Any panic fails the run, even a caught one. The runner detects an abort, a stack overflow or a lack of memory.

pub(crate) mod trunk;

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::panic::PanicHookInfo;
use std::process::ExitCode;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use nix::sys::resource::{Resource, UsageWho, getrlimit, getrusage, setrlimit};
use seedbed_world::sweep::process::die_with_parent;
use serde::Deserialize;

use super::{Job, Work};
use crate::outcome::Outcome;
use crate::outcome::overrun::Overrun;
use crate::outcome::report::Report;
use crate::run::invariant::{self, Invariants};
use crate::run::live::Live;
use crate::run::message::Message;
use crate::run::{Requests, escapes, log, simulate_plan, simulate_self_test, watch};
pub(crate) use crate::text::without_numbers;

/// The only argument of a worker.
pub const ARGUMENT: &str = "worker";

/// The line before the first message of a worker that is a test in Rust.
pub(super) const GREETING: &str = "\u{1e}seedbed worker";

/// The signature of a run that exceeded its limit of real time.
pub(crate) const WALL_LIMIT: &str = "harness: wall limit";

/// The stack of the simulation's thread. Its size is fixed, so that an overflow repeats on every machine.
const STACK_BYTES: usize = 32 << 20;

/// macOS counts the peak of a process in bytes, Linux in KiB.
const RSS_UNITS_PER_KB: u64 = if cfg!(target_os = "macos") { 1024 } else { 1 };

/// The first panic of the process, for the report.
static PANIC: Mutex<Option<Panicked>> = Mutex::new(None);

#[derive(Clone, Debug)]
struct Panicked {
    place: String,
    message: String,
}

/// The entry point of a worker. An error outside the run goes to the standard error, with exit code 16.
pub fn main() -> ExitCode {
    ExitCode::from(serve(None))
}

/// The entry point of a worker that is a test in Rust.
pub(crate) fn serve_test(invariants: Invariants) -> ! {
    std::process::exit(serve(Some(invariants)).into())
}

fn serve(invariants: Option<Invariants>) -> u8 {
    match work(invariants) {
        Ok(()) => 0,
        Err(message) => {
            // The standard error is the log that the runner keeps.
            let _ = writeln!(io::stderr(), "worker: {message}");
            Outcome::Harness.exit_code()
        }
    }
}

fn work(invariants: Option<Invariants>) -> Result<(), String> {
    let mut messages = take_stdout()?;
    let is_test = invariants.is_some();
    if is_test {
        writeln!(messages, "\n{GREETING}").map_err(|err| format!("the greeting cannot be sent: {err}"))?;
    }
    crate::determinism::settle().map_err(|err| err.to_string())?;
    let mut warnings = Vec::new();
    if let Err(err) = die_with_parent() {
        warnings.push(format!("workers may outlive a killed runner: the death signal was refused ({err})"));
    }
    let (job, is_trunk) = read_job().map_err(|err| format!("the job cannot be read: {err}"))?;
    let (job, requests) = decode(&job).map_err(|err| format!("the job cannot be decoded: {err}"))?;
    warnings.extend(limit(job.memory_mb));
    for warning in warnings {
        Message::Warning(warning).write(&mut messages).map_err(|err| format!("a warning cannot be sent: {err}"))?;
    }
    if is_trunk {
        return trunk::serve(job.work, messages);
    }
    std::panic::set_hook(Box::new(note_panic));
    // A test may have installed its own subscriber, which then writes the log.
    if let Some(filter) = &job.trace
        && !(is_test && tracing::dispatcher::has_been_set())
    {
        log::to_stderr(filter)?;
    }

    let record = if job.record { Some(messages.try_clone().map_err(|err| err.to_string())?) } else { None };
    let live = Live::new(record.map(|file| Box::new(file) as Box<dyn Write + Send>));
    let live = Arc::new(live.with_invariants(invariants.unwrap_or_default()));
    let heard = live.clone();
    let work = job.work;
    let is_real = requests.servers.is_some();
    let mut warnings = messages.try_clone().map_err(|err| err.to_string())?;
    // This channel carries nothing. It closes when the thread returns or panics.
    let (running, over) = channel();
    let thread = simulation_thread().spawn(move || {
        let _running = running;
        if requests.escapes
            && let Err(err) = escapes::watch()
        {
            let warning = format!("calls that leave the simulation are not detected: seccomp was refused ({err})");
            let _ = Message::Warning(warning).write(&mut warnings);
        }
        work.run(requests, &live)
    });
    let thread = thread.map_err(|err| {
        let limit = job.memory_mb;
        format!("the simulation's thread cannot be started: {err}; --memory-mb {limit} may be too little address space")
    })?;
    let report = match endless(&over, &heard, Duration::from_millis(job.wall_ms), is_real) {
        Some(report) => Some(report),
        None => thread.join().ok(),
    };
    send_report(report, &heard, &messages)
}

impl Work {
    fn run(self, requests: Requests, live: &Arc<Live>) -> Report {
        match self {
            Work::Run(setup) => simulate_plan(*setup, requests, live),
            Work::SelfTest { test, seed } => simulate_self_test(test, seed, requests, live),
        }
    }
}

/// The text of the job, and whether it is that of a trunk.
fn read_job() -> io::Result<(String, bool)> {
    let mut job = String::new();
    io::stdin().read_line(&mut job)?;
    let is_trunk = job == trunk::HEADER;
    if is_trunk {
        job.clear();
        io::stdin().read_line(&mut job)?;
    } else {
        io::stdin().read_to_string(&mut job)?;
    }
    Ok((job, is_trunk))
}

fn simulation_thread() -> std::thread::Builder {
    std::thread::Builder::new().name("simulation".to_string()).stack_size(STACK_BYTES)
}

/// Adds the first panic and the cost to the report, and sends it.
fn send_report(report: Option<Report>, heard: &Live, mut messages: &File) -> Result<(), String> {
    let panicked = PANIC.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let mut report = report.unwrap_or_else(|| heard.known().unwrap_or_else(|| Report::new(Outcome::Panic)));
    if let Some(panicked) = panicked {
        let what = format!("panic at {}: {}", panicked.place, panicked.message);
        report = report.turned(Outcome::Panic, panicked.signature(), what);
    }
    let usage = getrusage(UsageWho::RUSAGE_SELF).map_err(|err| format!("the resource usage cannot be read: {err}"))?;
    report.cpu_ms = crate::sweep::process::cpu_ms(&usage);
    report.peak_memory_kb = usage.max_rss().unsigned_abs() / RSS_UNITS_PER_KB;
    report.escapes = escapes::found();
    heard.hush();
    Message::Report(Box::new(report)).write(&mut messages).map_err(|err| format!("the report cannot be sent: {err}"))
}

/// The standard input of a worker: the job, then its requests.
pub(crate) fn input(job: &Job, requests: &Requests) -> Result<Vec<u8>, String> {
    let failed = |err: serde_json::Error| format!("the job cannot be written: {err}");
    let mut input = serde_json::to_vec(job).map_err(failed)?;
    serde_json::to_writer(&mut input, requests).map_err(failed)?;
    Ok(input)
}

fn decode(input: &str) -> serde_json::Result<(Job, Requests)> {
    let mut values = serde_json::Deserializer::from_str(input);
    let job = Job::deserialize(&mut values)?;
    let requests = values.into_iter::<Requests>().next().transpose()?;
    Ok((job, requests.unwrap_or_default()))
}

/// Waits for the simulation to end. If it takes longer than `wall`, returns a report of its progress.
fn endless(over: &Receiver<()>, live: &Arc<Live>, wall: Duration, is_real: bool) -> Option<Report> {
    let half = wall / 2;
    let is_over = || over.recv_timeout(half) != Err(RecvTimeoutError::Timeout);
    if is_over() {
        return None;
    }
    let before = how_far(live).map_or(0, |(report, _)| report.virtual_ms);
    if is_over() {
        return None;
    }
    let told = format!("the run did not end within {:.1} s of real time", wall.as_secs_f64());
    let Some((report, overruns)) = how_far(live) else {
        let what = format!("{told}, and its progress cannot be read: a task holds a lock that all others need");
        return Some(Report { stood_still: Some(true), ..Report::failed(Outcome::Harness, WALL_LIMIT, what) });
    };
    let went_by = Duration::from_millis(report.virtual_ms.saturating_sub(before));
    // On real processes, virtual time never runs faster than real time.
    let why = if went_by.is_zero() {
        "a task may be looping without ever waiting"
    } else if went_by < half && !is_real {
        "a task may be looping without ever waiting, or the run needs more time (--wall raises the limit)"
    } else {
        "the run needs more time (--wall raises the limit)"
    };
    let what = format!("{told}. In the second half, {:.3} s of virtual time passed: {why}", went_by.as_secs_f64());
    // The progress depends on the machine, so the fingerprint must not be compared.
    let report = Report { fingerprint: String::new(), checkpoints: Vec::new(), ..report };
    let mut report = report.turned(Outcome::Harness, WALL_LIMIT, what);
    let missed = overruns.iter().map(|overrun| format!("it may be stuck: {overrun}"));
    report.failure.get_or_insert_default().evidence.extend(missed);
    Some(Report { stood_still: Some(went_by.is_zero()), overruns, ..report })
}

/// The report of a running simulation so far, and its missed bounds. None if it holds the report's lock for a second.
fn how_far(live: &Arc<Live>) -> Option<(Report, Vec<Overrun>)> {
    let (sender, told) = channel();
    let live = live.clone();
    // Taking the lock may block for ever.
    std::thread::spawn(move || drop(sender.send(live.known().map(|report| (report, live.overruns())))));
    told.recv_timeout(Duration::from_secs(1)).ok().flatten()
}

/// Returns the standard output for messages, and redirects later prints to the standard error.
fn take_stdout() -> Result<File, String> {
    let messages = io::stdout().as_fd().try_clone_to_owned().map_err(|err| err.to_string())?;
    nix::unistd::dup2_stdout(io::stderr()).map_err(|err| err.to_string())?;
    Ok(File::from(messages))
}

/// Limits memory, and turns core files off. Returns a warning for each limit that is not the one asked for.
fn limit(memory_mb: u64) -> Vec<String> {
    let mut warnings = Vec::new();
    let asked = memory_mb.saturating_mul(1 << 20);
    let bytes = getrlimit(Resource::RLIMIT_AS).map_or(asked, |(_, hard)| asked.min(hard));
    if bytes < asked {
        warnings
            .push(format!("workers get {} MB, not {memory_mb}: the system allows no more (ulimit -v)", bytes >> 20));
    }
    // macOS always refuses this limit. The help of `--memory-mb` says so.
    if let Err(err) = setrlimit(Resource::RLIMIT_AS, bytes, bytes)
        && !cfg!(target_os = "macos")
    {
        warnings.push(format!("--memory-mb is not enforced: the limit was refused ({err})"));
    }
    if let Err(err) = setrlimit(Resource::RLIMIT_CORE, 0, 0) {
        warnings.push(format!("a worker that aborts may leave a core file: the limit was refused ({err})"));
    }
    warnings
}

fn note_panic(info: &PanicHookInfo<'_>) {
    if invariant::claims(info) || std::thread::current().name() == Some(watch::THREAD) {
        return;
    }
    let Panicked { place, message } = keep_panic(info);
    let backtrace = escapes::allowed(|| std::backtrace::Backtrace::force_capture().to_string());
    let _ = writeln!(io::stderr(), "panic at {place}: {message}\n{backtrace}");
}

/// Describes a panic, and keeps it for the report if it is the first.
fn keep_panic(info: &PanicHookInfo<'_>) -> Panicked {
    let payload = info.payload();
    let message = payload.downcast_ref::<&str>().map(|text| (*text).to_string());
    let message = message.or_else(|| payload.downcast_ref::<String>().cloned()).unwrap_or_default();
    let place = info.location().map_or_else(String::new, ToString::to_string);
    let panicked = Panicked { place, message };
    PANIC.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert_with(|| panicked.clone());
    panicked
}

impl Panicked {
    /// The place and the message without its numbers, so that panics of one cause share a signature.
    fn signature(&self) -> String {
        let line: String = self.message.lines().next().unwrap_or_default().chars().take(100).collect();
        let text = without_numbers(&line);
        // The path starts at the crate's folder, because the part above it differs between machines.
        let place = self.place.rsplit_once("/src/").map_or(self.place.as_str(), |(before, file)| {
            let start = before.rfind('/').map_or(0, |at| at + 1);
            &self.place[start..start + before.len() - start + 5 + file.len()]
        });
        format!("panic: {place}: {text}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn panics_of_one_cause_have_one_signature() {
        let signature = |place: &str, message: &str| {
            Panicked { place: place.to_string(), message: message.to_string() }.signature()
        };
        assert_eq!(
            signature("engine/src/log/a.rs:3:5", "index 17 of 4\nmore"),
            "panic: engine/src/log/a.rs:3:5: index # of #"
        );
        assert_eq!(signature("/home/x/y/openraft-1.0/src/a.rs:3:5", ""), "panic: openraft-1.0/src/a.rs:3:5: ");
    }
}
