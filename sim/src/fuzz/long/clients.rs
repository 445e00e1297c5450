//! The workloads that run beside the steps.

use super::tables::{Merge, Table};
use super::{Dice, sql};
use crate::scenario::period::Period;
use crate::scenario::{Action, Mix, Scenario, WorkloadKind};

const LEDGER: &str = "CREATE TABLE ledger (transfer STRING, account BIGINT, amount BIGINT NOT NULL, \
    PRIMARY KEY (transfer, account)) PARTITION ON COLUMNS (transfer) (transfer < 't02', transfer >= 't02')";
const CPU: &str = "CREATE TABLE cpu (hostname STRING, region STRING, ts TIMESTAMP(3), usage_user BIGINT, \
    usage_system BIGINT, usage_idle BIGINT, usage_iowait BIGINT, PRIMARY KEY (hostname), TIME INDEX (ts)) \
    WITH (regions = 2)";
const NEXMARK: &[&str] = &[
    "CREATE TABLE person (id BIGINT PRIMARY KEY, name STRING, email STRING, city STRING, state STRING, \
     date_time TIMESTAMP(3))",
    "CREATE TABLE auction (id BIGINT PRIMARY KEY, item_name STRING, initial_bid BIGINT, reserve BIGINT, \
     date_time TIMESTAMP(3), expires TIMESTAMP(3), seller BIGINT, category INT)",
    "CREATE TABLE bid (id BIGINT PRIMARY KEY, auction BIGINT, bidder BIGINT, price BIGINT, channel STRING, \
     url STRING, date_time TIMESTAMP(3)) WITH (regions = 2)",
];

/// Returns the steps that create the workloads' own tables.
pub(super) fn add_workloads(dice: &Dice, scenario: &mut Scenario, tables: &[Table]) -> Vec<Action> {
    for table in tables {
        if let Some(count) = table.increments {
            let kind = WorkloadKind::Increment { table: table.name.clone(), column: "c".to_string(), rows: 1 };
            scenario.add_workload(
                kind,
                dice.range(format_args!("{}/increment/clients", table.name), 1, 3),
                count,
                None,
            );
        } else if table.mutates {
            add_mutate(dice, scenario, table);
        }
    }

    let mix = Mix { insert: 5, update: 2, delete: 1, read: 3 };
    let with_own_tables = [
        ("transfer", WorkloadKind::Transfer { table: "ledger".to_string(), mix, staleness: None }, &[LEDGER][..]),
        ("nexmark", WorkloadKind::Nexmark, NEXMARK),
        ("metrics", WorkloadKind::Metrics { table: "cpu".to_string() }, &[CPU]),
        ("ddl", WorkloadKind::Ddl { table: "goes".to_string() }, &[]),
    ];
    let mut steps = Vec::new();
    for (name, kind, tables) in with_own_tables.into_iter().filter(|(name, ..)| dice.has("workload", name)) {
        let count = |what: &str, least, most| dice.range(format_args!("{name}/{what}"), least, most);
        steps.extend(tables.iter().map(|table| sql(table)));
        scenario.add_workload(kind, count("clients", 1, 3), count("ops", 10, 60), None);
    }
    if dice.has("workload", "transfer") && dice.has("workload", "check") {
        let query = "SELECT transfer FROM ledger GROUP BY transfer HAVING count(*) <> 2 OR sum(amount) <> 0".into();
        scenario.add_workload(WorkloadKind::Check { query, staleness: None }, 1, dice.range("check/ops", 10, 60), None);
    }
    steps
}

fn add_mutate(dice: &Dice, scenario: &mut Scenario, table: &Table) {
    let name = &table.name;
    let count = |what: &str, least, most| dice.range(format_args!("{name}/mutate/{what}"), least, most);
    let has = |what: &str| dice.has("mix", format_args!("{name}/{what}"));
    let weight = |verb| if has(verb) { count(verb, 1, 5) as u32 } else { 0 };
    let [update, delete] = if table.merge == Merge::Append { [0, 0] } else { ["update", "delete"].map(weight) };
    let mix = Mix { insert: count("insert", 1, 5) as u32, update, delete, read: weight("read") };
    let staleness = (has("read") && has("staleness")).then(|| Period::ms(count("staleness", 1, 5_000)));
    let kind = WorkloadKind::Mutate { table: name.clone(), mix, staleness };
    scenario.add_workload(kind, count("clients", 1, 4), count("ops", 10, 200), None);
}
