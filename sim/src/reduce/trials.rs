//! Many runs in workers, with a time budget, Ctrl-C and a progress line on the standard error.

use std::collections::BTreeMap;
use std::io::{IsTerminal, Write};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};

use crate::outcome::Outcome;
use crate::outcome::report::Report;
use crate::run::fork::Fork;
use crate::run::watch::Watch;
use crate::run::{Requests, Setup};
use crate::sweep::forks::Forks;
use crate::sweep::process::{Keep, NO_WORKER, Workers};
use crate::sweep::{Job, Work, pool};
use crate::text::counted;

/// The time between two progress lines where the standard error is not a terminal.
const PLAIN_EVERY: Duration = Duration::from_secs(10);

/// Why a run was not made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Halt {
    /// The time budget is used up.
    OutOfTime,
    /// The user pressed Ctrl-C.
    Interrupted,
    /// No worker could be started, or a file could not be written.
    Broken(String),
}

/// Runs plans in workers. No run starts after the deadline. Ctrl-C also kills those that are running.
#[derive(Debug)]
pub(crate) struct Trials {
    workers: Workers,
    jobs: usize,
    memory_mb: u64,
    may_fork: bool,
    stop: Arc<AtomicBool>,
    started: Instant,
    bar: Option<ProgressBar>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    deadline: Option<Instant>,
    runs: u64,
    cpu_ms: u64,
    status: String,
    printed: Instant,
}

impl Trials {
    /// Runs `jobs` workers at a time until `time` is over or `stop` is set.
    pub(crate) fn new(
        workers: Workers,
        jobs: usize,
        memory_mb: u64,
        time: Option<Duration>,
        stop: Arc<AtomicBool>,
    ) -> Trials {
        let started = Instant::now();
        let style = ProgressStyle::with_template("{wide_msg}").unwrap_or_else(|_| ProgressStyle::default_spinner());
        let bar = std::io::stderr().is_terminal().then(|| ProgressBar::no_length().with_style(style));
        let deadline = time.and_then(|time| started.checked_add(time));
        let state = Mutex::new(State { deadline, runs: 0, cpu_ms: 0, status: String::new(), printed: started });
        Trials { workers, jobs, memory_mb, may_fork: true, stop, started, bar, state }
    }

    /// Sets whether runs may be forks. They may by default.
    pub(crate) fn forking(self, may_fork: bool) -> Trials {
        Trials { may_fork, ..self }
    }

    /// The forks of `setup`, if runs may be forks.
    pub(crate) fn forks(&self, setup: Setup) -> Option<Forks> {
        Forks::new(&self.workers, setup, self.memory_mb).filter(|_| self.may_fork)
    }

    /// Makes one run in a fork. None: the fork has no report, so its plan needs a fresh worker.
    pub(crate) fn forked(&self, forks: &Forks, fork: &Fork) -> Result<Option<Report>, Halt> {
        self.may_start()?;
        let forked = forks.run(fork, &self.stop);
        match &forked {
            Ok(report) => self.count(report),
            Err(lost) => self.state().cpu_ms += lost.cpu_ms,
        }
        Ok(forked.ok())
    }

    /// Makes one run.
    pub(crate) fn run_one(&self, setup: Setup) -> Result<Report, Halt> {
        self.run(setup, None, None, &Keep::default())
    }

    /// Makes one run and writes its events to the file `events`.
    pub(crate) fn run_recorded(&self, setup: Setup, watch: Option<Watch>, events: &Path) -> Result<Report, Halt> {
        self.run(setup, None, watch, &Keep { events: Some(events), log: None })
    }

    /// Makes one run and writes the log lines that pass `filter` to the file `log`.
    pub(crate) fn run_logged(&self, setup: Setup, filter: &str, log: &Path) -> Result<Report, Halt> {
        self.run(setup, Some(filter.to_string()), None, &Keep { events: None, log: Some(log) })
    }

    /// As [`Trials::all`], but a halt keeps the reports of the runs that were made.
    pub(crate) fn run_some(&self, setups: Vec<Setup>) -> Vec<Result<Report, Halt>> {
        let mut reports = BTreeMap::new();
        let work = |(at, setup)| (at, self.run_one(setup));
        pool::each(self.jobs, setups.into_iter().enumerate(), work, |(at, report)| drop(reports.insert(at, report)));
        reports.into_values().collect()
    }

    /// What `test` returns for the first item for which it returns something. The number of jobs does not change it.
    pub(crate) fn first<C: Send, R: Send>(
        &self,
        items: impl Iterator<Item = C> + Send,
        test: impl Fn(C) -> Result<Option<R>, Halt> + Sync,
    ) -> Result<Option<R>, Halt> {
        first(self.jobs, items, test)
    }

    /// Sets a new deadline, `time` from now. None removes the deadline.
    pub(crate) fn allow(&self, time: Option<Duration>) {
        self.state().deadline = time.and_then(|time| Instant::now().checked_add(time));
    }

    /// Sets the text of the progress line.
    pub(crate) fn status(&self, text: impl Into<String>) {
        let mut state = self.state();
        state.status = text.into();
        self.show(&mut state);
    }

    /// Takes the progress line off the terminal.
    pub(crate) fn finish(&self) {
        self.bar.iter().for_each(ProgressBar::finish_and_clear);
    }

    /// The number of runs so far.
    pub(crate) fn runs(&self) -> u64 {
        self.state().runs
    }

    /// The CPU time of the runs so far.
    pub(crate) fn cpu_ms(&self) -> u64 {
        self.state().cpu_ms
    }

    /// The number of workers at a time.
    pub(crate) fn jobs(&self) -> usize {
        self.jobs
    }

    fn may_start(&self) -> Result<(), Halt> {
        if self.stop.load(Ordering::Relaxed) {
            return Err(Halt::Interrupted);
        }
        if self.state().deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            return Err(Halt::OutOfTime);
        }
        Ok(())
    }

    fn run(&self, setup: Setup, trace: Option<String>, watch: Option<Watch>, keep: &Keep<'_>) -> Result<Report, Halt> {
        self.may_start()?;
        let wall_ms = u64::try_from(self.workers.wall.as_millis()).unwrap_or(u64::MAX);
        let (work, record) = (Work::Run(Box::new(setup)), keep.events.is_some());
        let job = Job { work, memory_mb: self.memory_mb, wall_ms, record, trace };
        let report = self.workers.run(&job, &Requests { watch, ..Requests::default() }, keep, &self.stop);
        if report.outcome == Outcome::Interrupted {
            return Err(Halt::Interrupted);
        }
        if report.signature == NO_WORKER {
            return Err(Halt::Broken(report.failure.unwrap_or_default().what));
        }
        self.count(&report);
        Ok(report)
    }

    fn count(&self, report: &Report) {
        let mut state = self.state();
        state.runs += 1;
        state.cpu_ms += report.cpu_ms;
        self.show(&mut state);
    }

    fn show(&self, state: &mut State) {
        let line = format!("{}, {} s: {}", counted(state.runs, "run"), self.started.elapsed().as_secs(), state.status);
        if let Some(bar) = &self.bar {
            bar.set_message(line);
        } else if state.printed.elapsed() >= PLAIN_EVERY {
            state.printed = Instant::now();
            let _ = writeln!(std::io::stderr(), "{line}");
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Items start in order, and none starts once one has ended the search. So all items before that one are tested.
fn first<C: Send, R: Send>(
    jobs: usize,
    items: impl Iterator<Item = C> + Send,
    test: impl Fn(C) -> Result<Option<R>, Halt> + Sync,
) -> Result<Option<R>, Halt> {
    let end = AtomicUsize::new(usize::MAX);
    let items = items.enumerate().take_while(|(at, _)| *at < end.load(Ordering::Relaxed));
    let work = |(at, item)| {
        let found = test(item).transpose()?;
        end.fetch_min(at, Ordering::Relaxed);
        Some((at, found))
    };
    let mut found = BTreeMap::new();
    pool::each(jobs, items, work, |result| found.extend(result));
    found.into_values().next().transpose()
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn the_first_item_in_order_wins_though_a_later_one_ends_at_the_same_time() {
        let both = Barrier::new(2);
        let test = |item: u64| {
            if matches!(item, 5 | 6) {
                both.wait();
            }
            Ok((item >= 5).then_some(item))
        };
        assert_eq!(first(4, 0.., test), Ok(Some(5)));
        assert_eq!(first(1, 0..9, |_| Ok(None::<u64>)), Ok(None));
    }

    #[test]
    fn a_halt_counts_only_before_the_first_find() {
        let test =
            |halt: u64| move |item| if item == halt { Err(Halt::OutOfTime) } else { Ok((item == 3).then_some(item)) };
        assert_eq!(first(3, 0..9, test(2)), Err(Halt::OutOfTime));
        assert_eq!(first(3, 0..9, test(4)), Ok(Some(3)));
    }
}
