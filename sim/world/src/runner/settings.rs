//! The options of a sweep, and the environment variables that override them.

use std::fmt::Display;
use std::num::{NonZeroU64, NonZeroUsize};
use std::ops::RangeInclusive;
use std::process::Command;
use std::str::FromStr;
use std::time::Duration;

use super::recipe::Recipe;
use crate::sweep::seeds::{self, Seeds, Shard, Wanted};

#[derive(Clone, Debug)]
pub(super) struct Settings {
    /// `None` stands for the default sweep, which stops after a few failures.
    pub seeds: Option<RangeInclusive<u64>>,
    pub shard: Option<Shard>,
    pub pinned: Vec<String>,
    pub jobs: usize,
    pub timeout: Duration,
    pub shrink_runs: u64,
    pub allowed_escapes: Vec<String>,
    pub allows_vacuous: bool,
    pub allows_unrepeatable: bool,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            seeds: None,
            shard: None,
            pinned: Vec::new(),
            jobs: std::thread::available_parallelism().map_or(1, NonZeroUsize::get),
            timeout: Duration::from_secs(30),
            shrink_runs: 300,
            allowed_escapes: Vec::new(),
            allows_vacuous: false,
            allows_unrepeatable: false,
        }
    }
}

impl Settings {
    pub fn with_environment(mut self) -> Result<Settings, String> {
        self.seeds = match variable("SEEDBED_SEEDS")? {
            None => self.seeds,
            Some(Wanted::Range(from, to)) => Some(from..=to),
            Some(Wanted::Fresh(count)) => Some(seeds::fresh(count)),
            Some(Wanted::List(_)) => {
                return Err("SEEDBED_SEEDS: expected a number of seeds, \"a..b\" or \"git\", found a list".to_string());
            }
            Some(Wanted::Git) => {
                let seed = seed_of_commit().map_err(|err| format!("SEEDBED_SEEDS=git: {err}"))?;
                Some(seed..=seed)
            }
        };
        self.shard = variable("SEEDBED_SHARD")?;
        self.jobs = number("SEEDBED_JOBS", "a number of processes from 1")?.map_or(self.jobs, NonZeroUsize::get);
        self.shrink_runs = number("SEEDBED_SHRINK", "a number of runs")?.unwrap_or(self.shrink_runs);
        if let Some(seconds) = number::<NonZeroU64>("SEEDBED_TIMEOUT", "a number of seconds from 1")? {
            self.timeout = Duration::from_secs(seconds.get());
        }
        Ok(self)
    }

    /// The pinned runs, and then the seeds of this shard.
    pub fn recipes(&self) -> Result<impl Iterator<Item = Recipe> + Send, String> {
        let pinned: Result<Vec<Recipe>, String> = self.pinned.iter().map(|text| text.parse()).collect();
        let pinned = pinned.map_err(|err| format!("Check::pin: {err}"))?;

        let range = self.seeds.clone().unwrap_or(1..=100);
        if range.is_empty() || *range.end() >= seeds::END {
            return Err(format!("Check::seeds: expected at least one seed, all below 2^53, found {range:?}"));
        }
        let all = [Seeds::Range(range.clone())];
        if self.shard.is_some_and(|shard| shard.part > all[0].len()) {
            return Err(format!("SEEDBED_SHARD: this part has none of the seeds {range:?}"));
        }
        let swept = seeds::cases(&all, self.shard, false).map(|(_, seed)| Recipe::of_seed(seed));
        Ok(pinned.into_iter().chain(swept))
    }
}

/// Parses an environment variable, if it is set.
pub(super) fn variable<T: FromStr<Err: Display>>(name: &str) -> Result<Option<T>, String> {
    let Some(text) = std::env::var_os(name) else { return Ok(None) };
    text.to_string_lossy().parse().map(Some).map_err(|err| format!("{name}: {err}"))
}

fn number<T: FromStr>(name: &str, expected: &str) -> Result<Option<T>, String> {
    let Some(text) = variable::<String>(name)? else { return Ok(None) };
    text.parse().map(Some).map_err(|_| format!("{name}: expected {expected}, found \"{text}\""))
}

fn seed_of_commit() -> Result<u64, String> {
    let git = Command::new("git").args(["rev-parse", "HEAD"]).output();
    let git = git.map_err(|err| format!("git cannot be started: {err}"))?;
    if !git.status.success() {
        return Err(String::from_utf8_lossy(&git.stderr).trim().to_string());
    }
    seeds::of_commit(&String::from_utf8_lossy(&git.stdout))
}
