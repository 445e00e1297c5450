//! Sweeps, shrinks and replays an ordinary `#[test]`.
//!
//! 1. [`Check::try_run`] reads the `settings`, and gives each seed to `launch`.
//! 2. `launch` starts the test program again for one `recipe`. So statics are fresh, and an abort ends only that run.
//! 3. There the same call of `try_run` becomes a `worker`. It runs the test on a [`Case`], which streams each `message` out.
//!    Meanwhile `watch` answers the test's system calls.
//! 4. `survey` groups the failures. It has `shrink` reduce one of each group, and `report` describe it.

mod case;
mod escape;
mod host;
mod launch;
mod message;
mod program;
mod recipe;
mod report;
mod scratch;
mod settings;
mod shrink;
mod survey;
#[cfg(target_os = "linux")]
pub(crate) mod watch;
mod worker;

use std::cell::Cell;
use std::ops::RangeInclusive;
use std::time::Duration;

pub use self::case::Case;
pub use self::host::Host;
pub use self::report::{Failed, Passed};
use self::settings::{Settings, variable};

/// The variable that names the one run to repeat.
const REPLAY: &str = "SEEDBED_REPLAY";

/// Runs `test` at seeds 1 to 100, each in its own process, until three have failed. [`Check`] has the options.
///
/// Call it once, on the test's own thread. The code before the call runs again in each process.
///
/// # Panics
///
/// If a run fails or does not repeat, or if the faults never took effect. The message has a shrunk run of each kind of
/// failure, and the command that replays it.
#[track_caller]
pub fn check(test: impl FnOnce(&Case)) {
    Check::new().run(test);
}

/// [`check`] with options. An environment variable overrides its option.
#[derive(Clone, Debug, Default)]
#[must_use]
#[non_exhaustive]
pub struct Check {
    settings: Settings,
}

impl Check {
    /// The defaults.
    pub fn new() -> Check {
        Check::default()
    }

    /// The seeds to sweep (`SEEDBED_SEEDS`). Unlike the default sweep, this one continues after failures.
    pub fn seeds(mut self, seeds: RangeInclusive<u64>) -> Check {
        self.settings.seeds = Some(seeds);
        self
    }

    /// Adds a run to every sweep. `replay` is a value of `SEEDBED_REPLAY`, such as `86/86:1,4`.
    pub fn pin(mut self, replay: &str) -> Check {
        self.settings.pinned.push(replay.to_string());
        self
    }

    /// The real time after which a run is killed and fails (`SEEDBED_TIMEOUT`). The default is 30 seconds.
    pub fn timeout(mut self, timeout: Duration) -> Check {
        self.settings.timeout = timeout;
        self
    }

    /// The most runs that shrinking one failure takes (`SEEDBED_SHRINK`). The default is 300.
    pub fn shrink_runs(mut self, runs: u64) -> Check {
        self.settings.shrink_runs = runs;
        self
    }

    /// Allows the real I/O whose description contains `text`, such as a part of a log file's path.
    pub fn allow_escape(mut self, text: &str) -> Check {
        self.settings.allowed_escapes.push(text.to_string());
        self
    }

    /// Lets the sweep pass although its faults had no effect, or a goal of [`Case::sometimes`] was missed.
    pub fn allow_vacuous(mut self) -> Check {
        self.settings.allows_vacuous = true;
        self
    }

    /// Lets the sweep pass although its runs do not repeat, as with threads or random file names.
    ///
    /// Each run is checked as before. The report of a failure says in how many replays it came back.
    pub fn allow_unrepeatable(mut self) -> Check {
        self.settings.allows_unrepeatable = true;
        self
    }

    /// Runs the test and prints the result. It panics as [`check`] does.
    #[track_caller]
    #[expect(clippy::print_stdout, reason = "libtest captures only the print macros")]
    pub fn run(self, test: impl FnOnce(&Case)) {
        match self.try_run(test) {
            Ok(passed) => println!("{passed}"),
            Err(failed) => panic!("{failed}"),
        }
    }

    /// Runs the test and returns the result. A bad setting is an error too.
    pub fn try_run(self, test: impl FnOnce(&Case)) -> Result<Passed, Failed> {
        self.dispatch(test).map_err(Failed)
    }

    fn dispatch(self, test: impl FnOnce(&Case)) -> Result<Passed, String> {
        if is_second_call() {
            return Err("a test can call `check` only once; move this call into a test of its own".to_string());
        }

        if let Some(recipe) = variable(worker::RECIPE)? {
            worker::serve(recipe, &self.settings, test);
        }
        match variable(REPLAY)? {
            Some(recipe) => worker::replay(recipe, &self.settings, test),
            None => survey::run(&self.settings.with_environment()?),
        }
    }
}

/// The workers of a second call would stop at the first, and run the wrong test.
fn is_second_call() -> bool {
    thread_local!(static WAS_CALLED: Cell<bool> = const { Cell::new(false) });
    WAS_CALLED.replace(true)
}
