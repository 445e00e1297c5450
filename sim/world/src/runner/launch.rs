//! Runs one recipe in a worker process, and collects its messages.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{BufRead, BufReader, Read};
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

use super::message::Kind;
use super::program::Program;
use super::recipe::Recipe;
use super::scratch::Scratch;
use super::worker;
use crate::sweep::{process, without_numbers};

/// The number of notes and of printed lines that a report shows. A replay shows all.
const LINES_MAX: usize = 60;
const POLL_INTERVAL: Duration = Duration::from_millis(2);

#[derive(Clone, Copy)]
pub(super) struct Launcher<'a> {
    pub program: &'a Program,
    pub timeout: Duration,
    pub records_events: bool,
    /// Whether insta may write files and accept a difference, as the user's environment tells it.
    pub updates_snapshots: bool,
}

/// A run that has ended in any way.
#[derive(Clone)]
pub(super) struct Ended {
    pub recipe: Recipe,
    pub timed_out: bool,
    pub told: Told,
}

/// The messages of one worker.
#[derive(Clone, Default)]
pub(super) struct Told {
    has_greeted: bool,
    /// The steps that began.
    pub steps: BTreeSet<u64>,
    pub notes: Tail,
    pub events: Vec<String>,
    pub context: String,
    pub tally: Tally,
    panics: Tail,
    pub failure: Option<String>,
    /// `None` if the process died.
    pub fingerprint: Option<String>,
    /// The test's own standard output.
    pub printed: Tail,
}

/// What a sweep adds up over its runs.
#[derive(Clone, Debug, Default)]
pub(super) struct Tally {
    /// Whether each goal was reached.
    pub goals: BTreeMap<String, bool>,
    /// For each kind of fault, how many were injected and how many took effect.
    pub faults: BTreeMap<String, (u64, u64)>,
    pub warnings: BTreeSet<String>,
}

/// The last lines of a stream that may be endless.
#[derive(Clone, Default)]
pub(super) struct Tail {
    pub lines: VecDeque<String>,
    pub dropped: u64,
}

impl Launcher<'_> {
    /// An error means that the test did not run.
    pub fn run(&self, recipe: Recipe) -> Result<Ended, String> {
        let scratch = Scratch::new();
        let mut command = self.program.command();
        command.env(worker::RECIPE, recipe.to_string()).env(worker::SCRATCH, scratch.path()).env("RUST_BACKTRACE", "0");
        if self.records_events {
            command.env(worker::EVENTS, "1");
        }
        if !self.updates_snapshots {
            command.env("INSTA_UPDATE", "no").env("INSTA_FORCE_PASS", "0");
        }
        let mut child = process::start(&mut command, Stdio::piped())?;
        drop(child.stdin.take());
        let (stdout, stderr) = child.stdout.take().zip(child.stderr.take()).expect("both are pipes");

        let started = Instant::now();
        let pid = child.id();
        let used = Cell::new(None);
        let is_overdue = || {
            let is_overdue = started.elapsed() >= self.timeout;
            if is_overdue {
                used.set(cpu_time(pid));
            }
            is_overdue
        };
        let (status, mut told, errors) = std::thread::scope(|scope| {
            let told = scope.spawn(|| Told::read(stdout));
            let errors = scope.spawn(|| process::tail_of(stderr, |_| {}));
            let status = process::wait_or_kill(&mut child, POLL_INTERVAL, is_overdue);
            // A process that the test has started would keep the pipes open.
            process::kill(&child);
            (status, told.join().expect("reading does not panic"), errors.join().unwrap_or_default())
        });
        let status = status.map_err(|err| format!("waiting for seed {} failed: {err}", recipe.seed))?;

        match status {
            None => told.failure = Some(told.endless(self.timeout, used.get())),
            // libtest also exits with 0 if no test has the name.
            Some(status) if !told.has_greeted => {
                let advice = "call it on the test's own thread, each time that the test runs";
                return Err(format!("a worker did not reach `check` ({status}); {advice}\n{command:?}\n{errors}"));
            }
            Some(status) if told.fingerprint.is_none() => told.failure = Some(told.death(status, &errors)),
            Some(_) => {}
        }
        Ok(Ended { recipe, timed_out: status.is_none(), told })
    }
}

impl Ended {
    /// What failures of one kind share: the place, and the first line without its data. `None` if the run passed.
    pub fn signature(&self) -> Option<String> {
        let line = self.told.failure.as_ref()?.lines().next().unwrap_or_default();
        if self.is_snapshot_difference() {
            return Some(line.to_string());
        }
        let words = line.split(['[', '{', '"']).next().unwrap_or_default();
        Some(format!("{} {}", without_numbers(words), self.place().unwrap_or_default()))
    }

    /// The place of the panic that failed the run.
    pub fn place(&self) -> Option<&str> {
        let failure = self.told.failure.as_ref()?;
        let mut panics = self.told.panics.lines.iter().filter_map(|panic| panic.split_once('\n'));
        panics.find(|(_, message)| failure.contains(message)).map(|(place, _)| place)
    }

    pub fn is_snapshot_difference(&self) -> bool {
        self.told.failure.as_ref().is_some_and(|failure| failure.starts_with("snapshot assertion"))
    }
}

impl Told {
    fn read(pipe: impl Read) -> Told {
        let mut told = Told::default();
        for line in BufReader::new(pipe).split(b'\n').map_while(Result::ok) {
            let line = String::from_utf8_lossy(&line);
            match Kind::decode(&line) {
                Some((kind, text)) => told.add(kind, text),
                None if told.has_greeted => told.printed.push(line.into_owned()),
                None => {}
            }
        }
        told
    }

    fn add(&mut self, kind: Kind, text: String) {
        match kind {
            Kind::Greeting => self.has_greeted = true,
            Kind::Step => self.steps.extend(text.parse::<u64>()),
            Kind::Note => self.notes.push(text),
            Kind::Event => self.events.push(text),
            Kind::Context => self.context = text,
            Kind::Goal | Kind::Reached => *self.tally.goals.entry(text).or_default() |= kind == Kind::Reached,
            Kind::Injected | Kind::TookEffect => self.tally.count(text, (1, u64::from(kind == Kind::TookEffect))),
            Kind::Warning => _ = self.tally.warnings.insert(text),
            Kind::Panic => self.panics.push(text),
            Kind::Failure => self.failure = Some(text),
            Kind::End => self.fingerprint = Some(text),
        }
    }

    /// Describes a worker that was killed at its timeout.
    fn endless(&self, timeout: Duration, cpu_time: Option<Duration>) -> String {
        let mut lines = vec![format!("the run did not end within {timeout:?} of real time")];
        if let Some(used) = cpu_time {
            let meaning = "A loop uses all of its time, a deadlock nearly none, and a busy machine a part.";
            lines.push(format!("It used {:.2} CPU seconds. {meaning}", used.as_secs_f64()));
        }
        lines.push("It may loop forever. SEEDBED_TIMEOUT raises the limit.".to_string());
        lines.extend(self.panic_lines());
        lines.join("\n")
    }

    fn panic_lines(&self) -> impl Iterator<Item = String> {
        self.panics.lines.iter().map(|panic| format!("panic at {}", panic.replacen('\n', ": ", 1)))
    }

    /// Describes a worker that ended in the middle of its run. `errors` is the end of its standard error.
    fn death(&self, status: ExitStatus, errors: &str) -> String {
        let mut lines = vec![format!("the process died ({status})")];
        lines.extend(self.panic_lines());
        let errors: Vec<&str> = errors.trim().lines().collect();
        lines.extend(errors[errors.len().saturating_sub(LINES_MAX)..].iter().map(ToString::to_string));
        lines.join("\n")
    }
}

impl Tally {
    pub fn add(&mut self, other: Tally) {
        for (goal, is_reached) in other.goals {
            *self.goals.entry(goal).or_default() |= is_reached;
        }
        for (kind, counts) in other.faults {
            self.count(kind, counts);
        }
        self.warnings.extend(other.warnings);
    }

    fn count(&mut self, kind: String, (injected, effective): (u64, u64)) {
        let counts = self.faults.entry(kind).or_default();
        *counts = (counts.0 + injected, counts.1 + effective);
    }
}

impl Tail {
    fn push(&mut self, line: String) {
        self.lines.push_back(line);
        if self.lines.len() > LINES_MAX {
            self.lines.pop_front();
            self.dropped += 1;
        }
    }
}

/// The CPU time of a running process. It needs the `/proc` of Linux.
fn cpu_time(pid: u32) -> Option<Duration> {
    // Fields 14 and 15 count hundredths of a second. Field 2 is the program's name, in parentheses.
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let fields = stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(2);
    fields.map(|ticks| Some(Duration::from_millis(10) * ticks.parse().ok()?)).sum()
}
