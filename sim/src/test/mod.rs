//! Runs a scenario from an ordinary `#[test]`, with invariants in Rust. sim/docs/rust.md has a recipe.
//!
//! 1. [`Simulation::run`] reads the scenario, and `runner` starts the test program again for each seed.
//! 2. There the same call becomes an ordinary worker, which also has the test's invariants.
//! 3. The first process passes each [`Run`] to the test, and keeps a failure as `sim run` does.

mod runner;

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub use engine::event::Event;
use seedbed_world::Host;

use crate::outcome::report::Report;
use crate::report::snapshot::Kind;
use crate::run::invariant::Invariants;
pub use crate::run::invariant::Moment;
use crate::sweep::worker;

/// The default limit on the real time of one seed, as for `sim run`.
const TIMEOUT: Duration = Duration::from_secs(300);
/// The most seeds that a test lists. An endless range must not exhaust the memory.
const SEEDS_MAX: usize = 1_000_000;

/// A scenario, its seeds, and the test's own invariants.
#[must_use = "nothing is simulated until `run` is called"]
#[non_exhaustive]
pub struct Simulation {
    source: Source,
    seeds: Option<Vec<u64>>,
    invariants: Invariants,
}

#[derive(Debug)]
enum Source {
    Text(String),
    File(PathBuf),
}

/// The results of a seed that has passed all oracles and invariants.
#[non_exhaustive]
pub struct Run {
    seed: u64,
    report: Report,
}

impl Simulation {
    /// A scenario in TOML. Its data files are relative to the working directory, which Cargo sets to the package's folder.
    /// The text needs no leading comment.
    pub fn text(scenario: impl Into<String>) -> Simulation {
        Simulation::of(Source::Text(scenario.into()))
    }

    /// A scenario file. If it belongs to a project, each seed must match the reviewed snapshots.
    pub fn file(path: impl AsRef<Path>) -> Simulation {
        Simulation::of(Source::File(path.as_ref().to_path_buf()))
    }

    fn of(source: Source) -> Simulation {
        Simulation { source, seeds: None, invariants: Invariants::default() }
    }

    /// The seeds, such as `1..=20` or `[3, 86]`. `SEEDBED_SEEDS` overrides them.
    ///
    /// The default is seed 1, the scenario's pinned seeds, and one seed for each cell of its matrix.
    pub fn seeds(self, seeds: impl IntoIterator<Item = u64>) -> Simulation {
        Simulation { seeds: Some(seeds.into_iter().take(SEEDS_MAX + 1).collect()), ..self }
    }

    /// Adds an invariant. `check` sees each event and then the end of the run. If it panics, the run fails with `safety`.
    ///
    /// That failure counts whatever `outcome` the scenario expects. An invariant that holds does not change the fingerprint.
    ///
    /// It runs in the seed's process. So its state starts afresh for each seed, and the rest of the test cannot read it.
    pub fn invariant(mut self, name: &str, check: impl FnMut(Moment<'_>) + Send + 'static) -> Simulation {
        self.invariants.add(name, Box::new(check));
        self
    }

    /// Runs each seed in its own process. `inspect` gets their results in this process, in the order of the seeds.
    ///
    /// Call it once, on the test's own thread. The code before the call runs again in each process.
    ///
    /// # Panics
    ///
    /// If the scenario has a mistake, a seed fails, or `inspect` panics. A seed's screen ends with the command that repeats it.
    #[track_caller]
    pub fn run(self, mut inspect: impl FnMut(&Run)) {
        if let Err(failure) = self.try_run(&mut inspect) {
            panic!("{failure}");
        }
    }

    fn try_run(self, inspect: &mut dyn FnMut(&Run)) -> Result<(), String> {
        match Host::enter(TIMEOUT)? {
            Some(host) => runner::run(&host, &self.source, self.seeds, inspect),
            None => worker::serve_test(self.invariants),
        }
    }
}

impl Run {
    /// The seed.
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// The hash of all events, as `sim replay` prints it.
    pub fn fingerprint(&self) -> &str {
        &self.report.fingerprint
    }

    /// The rows of the scenario's `result` queries, as its result snapshot has them.
    /// Of more than 2,000 rows, that is a sample and a digest.
    ///
    /// # Panics
    ///
    /// If the run has no such query. An empty snapshot would check nothing.
    #[track_caller]
    pub fn rows(&self) -> String {
        assert!(!self.report.result.is_empty(), "the run has no result; list its queries in `expect.result`");
        Kind::Result.text(&self.report)
    }

    /// A line for each interruption of a fill, with the exact row, resends and time. These differ between seeds.
    pub fn resumes(&self) -> String {
        self.report.resume_lines().into_iter().map(|line| line + "\n").collect()
    }

    /// The fill snapshot, which is the same for every seed.
    ///
    /// # Panics
    ///
    /// If the run has none.
    #[track_caller]
    pub fn fills(&self) -> String {
        assert!(
            !self.report.fills.is_empty(),
            "the run has no fill snapshot; add a `progress` rule, or `expect.fills`"
        );
        Kind::Fill.text(&self.report)
    }
}

impl fmt::Debug for Simulation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Simulation").field("source", &self.source).field("seeds", &self.seeds).finish_non_exhaustive()
    }
}

impl fmt::Debug for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Run")
            .field("seed", &self.seed)
            .field("fingerprint", &self.fingerprint())
            .finish_non_exhaustive()
    }
}
