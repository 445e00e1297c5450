//! Generated scenarios: a seed is a whole scenario, as text in the language of written ones.
//!
//! Swarm style: each option, kind of fault, workload, view and statement is there or not by a coin of its own, and how often
//! these coins say yes is the seed's too. So some scenarios have nearly everything and some nearly nothing: what one feature
//! covers up in a run with all of them shows in one without it.
//!
//! Every choice is a draw by name ([`Draws`]): a feature more or less moves no other choice. Words of the language come from
//! the language's own lists, so that a new kind of fault is drawn without a change here, and a workload that is not is missed by a test.
//!
//! What must be true is what must be true of any scenario: the oracles judge it. Reviewed results do not exist; instead each
//! scenario asks at its end whether every view is its query, whether an index finds what a scan finds, and whether each increment
//! counts once. Whether each fault meets something nobody can know who draws them; [`faults`] makes it probable.

mod changes;
mod clients;
mod faults;
mod options;
pub mod swarm;
mod tables;
mod views;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::Path;

use crate::draw::Draws;
use crate::scenario::{Scenario, parse};

/// The name of every generated scenario, as reports and `sim replay` use it.
pub const NAME: &str = "fuzz";

/// The file that the scenario of a seed is kept in. Its stem is [`NAME`]: the data of workloads is drawn by it.
pub const FILE: &str = "fuzz.toml";

/// One of the two generators.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Generator {
    /// This module's: hundreds of rows, workloads and storms.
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
    pub fn text(self, seed: u64) -> String {
        match self {
            Generator::Long => text(seed),
            Generator::Short => swarm::text(seed),
        }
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
        let wrong = |err| {
            let number = seed.to_string();
            let print = crate::text::command(&[self.command(), &["--print", number.as_str()][..]].concat());
            format!("the generated scenario of seed {seed} is invalid (`{print}` shows it)\n{err}")
        };
        parse(&self.text(seed), self.file(), self.name(), directory).map_err(wrong)
    }
}

/// The scenario of `seed`, as if it had been read from a file in `directory`.
pub fn scenario(seed: u64, directory: &Path) -> Result<Scenario, String> {
    Generator::Long.scenario(seed, directory)
}

/// The scenario of `seed` as a file that runs by itself.
pub fn text(seed: u64) -> String {
    let dice = Dice(Draws::new(seed));
    let nodes = *dice.pick("nodes", &[1, 2, 3, 3, 3, 3, 4, 5]);
    // What loses a node for good must have a majority without it.
    let replicas = (if faults::wiping(&dice, nodes).is_some() { 3 } else { 1 }, nodes);
    let tables = tables::draw(&dice, replicas);
    let views = views::draw(&dice, &tables, replicas);
    let indexes = views::draw_indexes(&dice, &tables);
    let faults = faults::draw(&dice, nodes, &views, &indexes);

    let work = clients::draw(&dice, &tables);

    let mut steps: Vec<String> = tables.iter().map(|table| sql(&table.create())).collect();
    steps.extend(work.steps);
    steps.extend(changes::draw(&dice, &tables, &views, &indexes));
    steps.extend(views.iter().map(|view| sql(&format!("WAIT FOR MATERIALIZED VIEW {} TIMEOUT '400s'", view.name))));
    steps.extend(indexes.iter().map(|index| sql(&index.wait())));
    steps.extend(faults.outlast(nodes));

    // That each table can be read; of procedures all have ended but those that wait for a node which is lost for good.
    let readable = |table: &tables::Table| format!("SELECT count(*) FROM {} HAVING count(*) < 0", table.name);
    let mut holds: Vec<String> = tables.iter().map(readable).collect();
    holds.extend(views.iter().map(|view| format!("ADMIN CHECK MATERIALIZED VIEW {}", view.name)));
    holds.extend(indexes.iter().filter(|index| index.is_first).flat_map(views::Index::agrees));
    holds.extend(tables.iter().filter_map(tables::Table::sum_of_increments));
    let holds: Vec<String> = holds.iter().map(|query| format!("    {},\n", quoted(query))).collect();

    [
        format!(
            "# Generated: cargo sim fuzz --print {seed}. Under the name {FILE} and with this seed it is the same run.\n\
             # Goal: whatever comes together here, what was acknowledged is there, replicas agree, views equal their queries.\n\
             title = \"generated with seed {seed}\"\nseeds = [{seed}]\nbudget = \"60m\"\n"
        ),
        format!("[cluster]\nnodes = {nodes}\n{}", options::draw(&dice)),
        steps.join("\n"),
        work.sections.join("\n"),
        faults.text(),
        format!("[expect]\nmay_idle = true\nholds = [\n{}]\n", holds.concat()),
    ]
    .into_iter()
    .filter(|part| !part.is_empty())
    .collect::<Vec<_>>()
    .join("\n")
}

/// The choices of a seed.
struct Dice(Draws);

impl Dice {
    /// Whether the seed has the feature `name` of a family. How many of a family it has, on average, is drawn once for all.
    fn has(&self, family: &str, name: impl Display) -> bool {
        let often = self.pick(format_args!("{family}, how often"), &[0.0, 0.2, 0.5, 0.9]);
        self.0.chance(format_args!("fuzz/{family}/{name}"), *often)
    }

    fn pick<'a, T>(&self, name: impl Display, items: &'a [T]) -> &'a T {
        &items[self.0.range(format_args!("fuzz/{name}"), 0..items.len() as u64) as usize]
    }

    /// From `least` to `most`, both included.
    fn range(&self, name: impl Display, least: u64, most: u64) -> u64 {
        self.0.range(format_args!("fuzz/{name}"), least..most + 1)
    }

    /// From `least` to `most`, each order of magnitude above `least` as probable as the next.
    fn spread(&self, name: impl Display, least: u64, most: u64) -> u64 {
        let width = most - least;
        let bits = self.range(format_args!("{name}/magnitude"), 0, u64::from(u64::BITS - width.leading_zeros()));
        let above = 1u64.checked_shl(bits as u32).map_or(u64::MAX, |end| end - 1);
        least + self.range(format_args!("{name}/value"), 0, above.min(width))
    }
}

/// A step that says `statement` until it is answered.
fn sql(statement: &str) -> String {
    format!("[[step]]\nsql = {}\nunknown = \"retry\"\n", quoted(statement))
}

/// A step that says `statement`, which all replicas are to carry out: one of them may be lost for good.
fn sql_to_all(statement: &str) -> String {
    format!("[[step]]\nsql = {}\nunknown = \"ignore\"\nwithin = \"20s\"\n", quoted(statement))
}

fn sleep(ms: u64) -> String {
    format!("[[step]]\nsleep = \"{ms}ms\"\n")
}

fn quoted(text: &str) -> String {
    toml::Value::String(text.to_string()).to_string()
}

/// ` WITH (a = 1, b = 2)`, or nothing.
fn with(options: &[String]) -> String {
    if options.is_empty() { String::new() } else { format!(" WITH ({})", options.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Plan;
    use crate::scenario::default_options;
    use crate::scenario::fault::StormKind;

    const SEEDS: u64 = 400;

    #[test]
    fn a_generated_scenario_and_every_fault_of_its_storms_is_written_and_read_back() {
        use crate::scenario::{Action, Step};
        for seed in 0..30 {
            let mut scenario = scenario(seed, Path::new(".")).unwrap();
            let faults = Plan::resolve(&scenario, seed).faults.into_iter();
            scenario.steps.extend(faults.map(|planned| Step { line: 0, action: Action::Fault(planned.fault) }));
            crate::scenario::write::tests::assert_read_back(&scenario);
        }
    }

    #[test]
    fn some_seeds_have_a_rule_at_a_place_in_a_fill() {
        assert!((0..SEEDS).any(|seed| text(seed).contains("\nprogress = ")));
    }

    #[test]
    fn every_seed_is_a_scenario_that_the_language_takes() {
        for seed in 0..SEEDS {
            let scenario = scenario(seed, Path::new(".")).unwrap_or_else(|err| panic!("{err}\n{}", text(seed)));
            let plan = Plan::resolve(&scenario, seed);
            let again = Plan::read(&plan.to_toml().unwrap(), "plan.toml");
            assert_eq!(again.unwrap_or_else(|err| panic!("seed {seed}: {err}")), plan);
        }
    }

    #[test]
    fn a_seed_is_one_text() {
        assert_eq!(text(7), text(7));
        let others = (0..50).filter(|seed| text(*seed).lines().skip(5).eq(text(7).lines().skip(5))).count();
        assert_eq!(others, 1);
    }

    #[test]
    fn every_feature_is_in_some_scenarios_and_not_in_others() {
        let texts: Vec<String> = (0..SEEDS).map(text).collect();
        let options = toml::Table::try_from(default_options()).unwrap();
        let of_nodes = |text: &&String, name: &str| {
            text.lines().any(|line| line.starts_with("options = ") && line.contains(&format!(" {name} = ")))
        };
        for name in options.keys().filter(|name| !options::FIXED.contains(&name.as_str())) {
            let count = texts.iter().filter(|text| of_nodes(text, name)).count();
            assert!(count > 0 && count < texts.len(), "option {name} is in {count} of {} scenarios", texts.len());
        }
        let mut features: Vec<String> = Vec::new();
        features.extend(StormKind::WORDS.iter().map(|kind| format!("\"{kind}\"")));
        // Only short scenarios have sources.
        let workloads = crate::scenario::WORKLOADS.iter().filter(|kind| **kind != "produce");
        features.extend(workloads.map(|kind| format!("kind = \"{kind}\"")));
        let words = [
            "[[storm]]",
            "[[on]]",
            "durable = ",
            "sending = ",
            "at_once = true",
            "[[workload]]",
            "options = ",
            "staleness",
            "PARTITION ON",
            "regions = ",
            "replicas = ",
            "merge_mode = append",
            "merge_mode = last_non_null",
            "ttl = ",
            "TIME INDEX",
            "CREATE MATERIALIZED VIEW",
            "FROM v",
            "UNION ALL",
            "DISTINCT",
            "CREATE INDEX",
            "HAVING sum(c)",
            "TRUNCATE",
            "DELETE FROM",
            "UPDATE",
            "ALTER TABLE",
            "ADMIN PIN",
            "ADMIN COMPACT",
            "REFILL",
            "transfer_leader = ",
            "option = ",
        ];
        features.extend(words.map(str::to_string));
        for feature in features {
            let count = texts.iter().filter(|text| text.contains(&feature)).count();
            assert!(count > 0 && count < texts.len(), "{feature} is in {count} of {} scenarios", texts.len());
        }
    }
}
