//! The long generator: hundreds of rows, workloads and storms.
//!
//! Each option, fault, workload, view and statement has its own coin, and the seed also draws the bias of the coins.
//! A bug that one feature hides then shows in a run without that feature.
//! Every choice is drawn by name, so a new feature moves no other choice.
//!
//! A scenario has up to three tables with views and indexes, and up to two storms. Its rules may fire from the first
//! statement on.

mod backdrop;
mod changes;
mod clients;
mod faults;
pub(super) mod options;
mod tables;
mod views;

use std::fmt::Display;

use self::backdrop::Backdrop;
use super::with;
use crate::draw::Draws;
use crate::scenario::build::{self, millis};
use crate::scenario::period::Period;
use crate::scenario::{Action, Held, Scenario, Statement, Unknown, ending};

pub(super) fn draw(seed: u64) -> Scenario {
    let dice = Dice(Draws::new(seed));
    let nodes = *dice.pick("nodes", &[1, 2, 3, 3, 3, 3, 4, 5]);
    let mut scenario = Scenario { budget: Period::ms(3_600_000), ..Scenario::blank(nodes as u32) };
    scenario.cluster.options = if seed % 4 == 3 { Default::default() } else { options::draw(&dice) };
    if seed % 4 != 3 && dice.has("option", "memtable_bulk_rows") {
        scenario.cluster.options.memtable_bulk_rows = dice.spread(format_args!("option/memtable_bulk_rows"), 1, 1_024);
    }

    // A region that loses a node for good needs a majority without it.
    let replicas = (if faults::wiping(&dice, nodes).is_some() { 3 } else { 1 }, nodes);
    let tables = tables::draw(&dice, replicas);
    let views = views::draw(&dice, &tables, replicas);
    let indexes = views::draw_indexes(&dice, &tables);
    let backdrop = Backdrop::draw(&dice, &tables);
    let all_views = Vec::from_iter(views.iter().chain(backdrop.as_ref().map(|backdrop| &backdrop.view)).cloned());
    faults::add_rules(&dice, &mut scenario, &all_views, &indexes);
    faults::add_storms(&dice, &mut scenario);

    let mut steps: Vec<Action> = tables.iter().map(|table| sql(&table.create())).collect();
    steps.extend(clients::add_workloads(&dice, &mut scenario, &tables));
    if let Some(backdrop) = &backdrop {
        steps.extend(backdrop.begin(&dice, &mut scenario));
    }
    steps.extend(changes::draw(&dice, &tables, &views, &indexes));
    steps.extend(views.iter().map(|view| sql(&view.wait())));
    steps.extend(indexes.iter().map(|index| sql(&index.wait())));
    steps.extend(faults::outlast(&scenario));
    steps.extend(backdrop.iter().flat_map(Backdrop::finish));
    scenario.steps = build::steps(steps);
    ending::set(&mut scenario.steps, &ending::draw(dice.0.seed()));

    let readable = |table: &tables::Table| format!("SELECT count(*) FROM {} HAVING count(*) < 0", table.name);
    let mut holds: Vec<String> = tables.iter().map(readable).collect();
    holds.extend(all_views.iter().map(|view| format!("ADMIN CHECK MATERIALIZED VIEW {}", view.name)));
    holds.extend(indexes.iter().filter(|index| index.is_first).flat_map(views::Index::agrees));
    holds.extend(tables.iter().filter_map(tables::Table::sum_of_increments));
    scenario.expect.holds = holds.into_iter().map(|sql| Held { line: 0, sql }).collect();
    scenario
}

/// The choices of a seed.
struct Dice(Draws);

impl Dice {
    /// Whether the seed has the feature `name` of a family. Each family has one probability.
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

fn sql(sql: &str) -> Action {
    Action::Sql(build::statement(sql))
}

/// A statement for all replicas. It is not resent, because one of them may be lost for good.
fn sql_to_all(sql: &str) -> Action {
    Action::Sql(Statement { unknown: Unknown::Ignore, within: millis(20_000), ..build::statement(sql) })
}

fn sleep(ms: u64) -> Action {
    Action::Sleep(Period::ms(ms))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::options;
    use crate::plan::Plan;
    use crate::scenario::default_options;

    const SEEDS: u64 = 400;

    #[test]
    fn a_generated_scenario_and_every_fault_of_its_storms_is_written_and_read_back() {
        use crate::scenario::{Action, Step};
        for seed in 0..30 {
            let mut scenario = crate::fuzz::Generator::Long.generate(seed, Path::new(".")).unwrap();
            let faults = Plan::resolve(&scenario, seed).faults.into_iter();
            scenario.steps.extend(faults.map(|planned| Step::at(0, Action::Fault(planned.fault))));
            crate::scenario::write::tests::assert_read_back(&scenario);
        }
    }

    #[test]
    #[ignore = "repeat: statistical"]
    fn every_seed_is_a_scenario_that_the_language_takes() {
        for seed in 0..SEEDS {
            let scenario = crate::fuzz::Generator::Long
                .generate(seed, Path::new("."))
                .unwrap_or_else(|err| panic!("{err}\n{}", crate::fuzz::Generator::Long.file_text(seed)));
            let plan = Plan::resolve(&scenario, seed);
            // A plan lists each fault of its storms, so it is slow to read.
            if seed % 8 == 0 {
                let again = Plan::read(&plan.to_toml().unwrap(), "plan.toml");
                assert_eq!(again.unwrap_or_else(|err| panic!("seed {seed}: {err}")), plan);
            }
        }
    }

    #[test]
    fn most_storms_begin_in_a_fill_and_a_few_with_the_first_step() {
        let storms = Vec::from_iter((0..100).flat_map(|seed| super::draw(seed).storms));
        let early = storms.iter().filter(|storm| storm.after_rule.is_none()).count();
        assert!(early > 0 && 5 * early < storms.len(), "{early} of {}", storms.len());
    }

    #[test]
    fn a_seed_is_one_text() {
        assert_eq!(crate::fuzz::Generator::Long.file_text(7), crate::fuzz::Generator::Long.file_text(7));
        let others = (0..50)
            .filter(|seed| {
                crate::fuzz::Generator::Long
                    .file_text(*seed)
                    .lines()
                    .skip(5)
                    .eq(crate::fuzz::Generator::Long.file_text(7).lines().skip(5))
            })
            .count();
        assert_eq!(others, 1);
    }

    #[test]
    #[ignore = "repeat: statistical"]
    fn every_feature_is_in_some_scenarios_and_not_in_others() {
        let texts: Vec<String> = (0..SEEDS).map(|seed| crate::fuzz::Generator::Long.file_text(seed)).collect();
        let options = toml::Table::try_from(default_options()).unwrap();
        let of_nodes = |text: &&String, name: &str| {
            text.lines().any(|line| line.starts_with("options = ") && line.contains(&format!(" {name} = ")))
        };
        let undrawn = [options::FIXED, crate::fuzz::swarm::options::OF_FEATURES].concat();
        for name in options.keys().filter(|name| !undrawn.contains(&name.as_str())) {
            let count = texts.iter().filter(|text| of_nodes(text, name)).count();
            assert!(count > 0 && count < texts.len(), "option {name} is in {count} of {} scenarios", texts.len());
        }
        let mut features: Vec<String> = Vec::new();
        features.extend(super::faults::storm_kinds().iter().map(|kind| format!("\"{kind}\"")));
        // Only short scenarios have sources.
        let workloads = crate::scenario::WORKLOADS.iter().filter(|kind| **kind != "produce");
        features.extend(workloads.map(|kind| format!("kind = \"{kind}\"")));
        let words = [
            "[[storm]]",
            "START WORKLOAD",
            "[[on]]",
            "durable = ",
            "progress = ",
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
