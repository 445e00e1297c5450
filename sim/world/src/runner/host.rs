//! Lends the runner's processes and variables to Seedbed's simulator, which has its own workers and reports.

use std::process::Command;
use std::time::Duration;

use super::program::Program;
use super::recipe::Recipe;
use super::settings::{Settings, variable};
use super::{REPLAY, is_second_call, worker};
use crate::sweep::seeds::{self, Seeds};

/// The calling test, and what the environment asks of it.
#[derive(Debug)]
#[non_exhaustive]
pub struct Host {
    program: Program,
    settings: Settings,
    replayed: Option<u64>,
}

impl Host {
    /// Returns `None` in a process of [`Host::worker`]. `timeout` is the default of `SEEDBED_TIMEOUT`.
    pub fn enter(timeout: Duration) -> Result<Option<Host>, String> {
        if is_second_call() {
            return Err("a test can run only one simulation; move this one into a test of its own".to_string());
        }
        if std::env::var_os(worker::RECIPE).is_some() {
            return Ok(None);
        }

        let seed_of = |text: String| match text.parse::<Recipe>() {
            Ok(recipe) if recipe == Recipe::of_seed(recipe.seed) && recipe.seed < seeds::END => Ok(recipe.seed),
            _ => Err(format!("{REPLAY}: expected one seed below 2^53, found \"{text}\"")),
        };
        let replayed = variable(REPLAY)?.map(seed_of).transpose()?;
        let settings = Settings { timeout, ..Settings::default() }.with_environment()?;
        Ok(Some(Host { program: Program::current("run")?, settings, replayed }))
    }

    /// The seeds to run. The variables override the test's `own`, of which a shard may get none.
    pub fn seeds(&self, own: Seeds) -> Result<impl Iterator<Item = u64> + Send + use<>, String> {
        let (all, shard) = match self.replayed {
            Some(seed) => (Seeds::List(vec![seed]), None),
            None => (self.settings.seeds.clone().map_or(own, Seeds::Range), self.settings.shard),
        };
        if self.settings.seeds.is_some() && shard.is_some_and(|shard| shard.part > all.len()) {
            return Err(format!("SEEDBED_SHARD: this part has none of the {} seeds", all.len()));
        }
        Ok(seeds::cases(&[all], shard, false).map(|(_, seed)| seed))
    }

    /// Whether one seed is replayed.
    pub fn is_replay(&self) -> bool {
        self.replayed.is_some()
    }

    /// Whether other shards run further seeds.
    pub fn is_shard(&self) -> bool {
        self.settings.shard.is_some_and(|shard| shard.of > 1)
    }

    /// The number of workers that run at once, and the real time of each.
    pub fn limits(&self) -> (usize, Duration) {
        (self.settings.jobs, self.settings.timeout)
    }

    /// Starts the test again, as a worker.
    pub fn worker(&self) -> Command {
        let mut command = self.program.command();
        command.env(worker::RECIPE, "hosted").env("RUST_BACKTRACE", "0");
        command
    }

    /// The line for a shell that replays `seed`.
    pub fn replay(&self, seed: u64) -> String {
        self.program.replay(&seed)
    }
}
