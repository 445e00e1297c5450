//! Generated scenarios: a seed is a whole scenario.
//!
//! Both generators build a [`FullScenario`]. It is printed and parsed again before it runs, so the file is the run.

mod long;
pub mod swarm;

use std::collections::BTreeSet;
use std::path::Path;

use crate::scenario::Scenario;
use crate::scenario::{FullScenario, write};
pub(crate) use swarm::options::extreme_options;
pub(crate) use swarm::vary;

/// The name of every generated scenario, as reports and `sim replay` use it.
pub const NAME: &str = "fuzz";

/// The file that the scenario of a seed is kept in. Its stem is [`NAME`]: the data of workloads is drawn by it.
pub const FILE: &str = "fuzz.toml";

/// One of the two generators.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Generator {
    /// Hundreds of rows, workloads and storms.
    Long,
    /// That of [`swarm`]: a few dozen statements on a few keys.
    Short,
}

impl Generator {
    /// The generator whose scenarios have this name.
    pub fn named(name: &str) -> Option<Generator> {
        [Generator::Long, Generator::Short].into_iter().find(|generator| generator.name() == name)
    }

    /// The name of its scenarios.
    pub fn name(self) -> &'static str {
        match self {
            Generator::Long => NAME,
            Generator::Short => swarm::NAME,
        }
    }

    /// The file that keeps a scenario in its run directory.
    pub fn file(self) -> &'static str {
        match self {
            Generator::Long => FILE,
            Generator::Short => swarm::FILE,
        }
    }

    /// The words of the command that runs its scenarios.
    pub fn command(self) -> &'static [&'static str] {
        match self {
            Generator::Long => &["fuzz"],
            Generator::Short => &["fuzz", "--short"],
        }
    }

    /// The scenario of `seed` as a file that runs by itself, and that [`parse`](crate::scenario::parse) reads.
    ///
    /// It lacks what a [`Scenario`] cannot hold, such as the environment. `sim fuzz --print` prints all of it.
    pub fn text(self, seed: u64) -> String {
        self.print((&Scenario::from(&self.draw(seed))).into(), seed)
    }

    pub(crate) fn text_full(self, seed: u64) -> String {
        self.print(self.draw(seed), seed)
    }

    fn draw(self, seed: u64) -> FullScenario {
        match self {
            Generator::Long => long::draw(seed),
            Generator::Short => swarm::draw(seed),
        }
    }

    fn print(self, drawn: FullScenario, seed: u64) -> String {
        let goal = format!(
            "Generated: sim {} --print {seed}. With the name {} and this seed it is the same run.\n\
             Goal: acknowledged rows survive, reads are right, replicas agree, and views equal their queries.",
            self.command().join(" "),
            self.file()
        );
        printed(drawn, goal, seed)
    }

    /// What the scenario of `seed` contains; see [`swarm::features`]. Long scenarios list nothing.
    pub fn features(self, seed: u64) -> BTreeSet<String> {
        match self {
            Generator::Long => BTreeSet::new(),
            Generator::Short => swarm::features(seed),
        }
    }

    /// The scenario of `seed`, as if it had been read from a file in `directory`.
    pub fn scenario(self, seed: u64, directory: &Path) -> Result<Scenario, String> {
        self.scenario_full(seed, directory).map(|full| Scenario::from(&full))
    }

    pub(crate) fn scenario_full(self, seed: u64, directory: &Path) -> Result<FullScenario, String> {
        let wrong = |err| {
            let number = seed.to_string();
            let print = crate::text::command(&[self.command(), &["--print", number.as_str()][..]].concat());
            format!("the generated scenario of seed {seed} is invalid (`{print}` shows it)\n{err}")
        };
        FullScenario::parse(&self.text_full(seed), self.file(), self.name(), directory).map_err(wrong)
    }
}

/// The scenario of `seed`, as if it had been read from a file in `directory`.
pub fn scenario(seed: u64, directory: &Path) -> Result<Scenario, String> {
    Generator::Long.scenario(seed, directory)
}

/// The scenario of `seed` as a file that runs by itself.
pub fn text(seed: u64) -> String {
    Generator::Long.text(seed)
}

fn printed(drawn: FullScenario, goal: String, seed: u64) -> String {
    let scenario = FullScenario { goal, title: format!("generated with seed {seed}"), seeds: vec![seed], ..drawn };
    write::text_full(&scenario).expect("the generators draw only values that TOML can hold")
}

/// ` WITH (a = 1, b = 2)`, or nothing.
fn with(options: &[String]) -> String {
    if options.is_empty() { String::new() } else { format!(" WITH ({})", options.join(", ")) }
}
