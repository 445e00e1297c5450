//! Generated scenarios: a seed is a whole scenario.
//!
//! Both generators build a [`Scenario`]. It is printed and parsed again before it runs, so the file is the run.
//!
//! The short generator, `swarm`, writes a few dozen statements on few rows, and aims its faults at them. The long one,
//! `fuzz`, has hundreds of rows, workloads and storms. In both, each feature is absent from some runs and dominates
//! others, so that no feature hides the bugs of another.
//!
//! # What is not generated
//!
//! * Timeouts shorter than a message, an fsync or a page of reads takes, and query memory below 16 MiB. They are legal,
//!   but a run could not finish.
//! * The request `ingest`, which only `seedbed ingest` sends.
//! * Runaway queries, and on the PostgreSQL port TLS, parameters, COPY and cancellation. Other tests cover them.
//! * An environment in a long scenario.
//! * Ingested files of more than a few dozen rows, and the limits on the size of statements and the number of
//!   connections.
//! * A disk that lies, except under `--profile lying`.

mod long;
pub(crate) mod swarm;

use std::collections::BTreeSet;
use std::path::Path;

use crate::scenario::{Scenario, write};
pub(crate) use swarm::cost::bound_options;
pub(crate) use swarm::options::extreme_options;
pub(crate) use swarm::vary;

/// The name of every generated scenario, as reports and `sim replay` use it.
pub(crate) const NAME: &str = "fuzz";

/// The file that the scenario of a seed is kept in. Its stem is [`NAME`]: the data of workloads is drawn by it.
pub(crate) const FILE: &str = "fuzz.toml";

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

    /// The scenario of `seed` as a file that runs by itself.
    pub fn file_text(self, seed: u64) -> String {
        self.print(self.draw(seed), seed)
    }

    pub(crate) fn draw(self, seed: u64) -> Scenario {
        match self {
            Generator::Long => long::draw(seed),
            Generator::Short => swarm::draw(seed),
        }
    }

    pub(crate) fn print(self, drawn: Scenario, seed: u64) -> String {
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
    pub(crate) fn generate(self, seed: u64, directory: &Path) -> Result<Scenario, String> {
        let wrong = |err| {
            let number = seed.to_string();
            let print = crate::text::command(&[self.command(), &["--print", number.as_str()][..]].concat());
            format!("the generated scenario of seed {seed} is invalid (`{print}` shows it)\n{err}")
        };
        Scenario::parse(&self.file_text(seed), self.file(), self.name(), directory).map_err(wrong)
    }
}

fn printed(drawn: Scenario, goal: String, seed: u64) -> String {
    let scenario = Scenario { goal, title: format!("generated with seed {seed}"), seeds: vec![seed], ..drawn };
    write::to_toml(&scenario).expect("the generators draw only values that TOML can hold")
}

/// ` WITH (a = 1, b = 2)`, or nothing.
fn with(options: &[String]) -> String {
    if options.is_empty() { String::new() } else { format!(" WITH ({})", options.join(", ")) }
}
