//! What the steps do to tables and views once the tables are there, in an order that the seed draws.

use super::tables::{CLIENTS, Merge, Table};
use super::views::{Index, View};
use super::{Dice, sleep, sql, sql_to_all};
use crate::scenario::fault::Fault;
use crate::scenario::target::{Region, Target};
use crate::scenario::{Action, build};

/// Rows that one statement writes at most.
const ROWS: u64 = 150;

/// What can become of a table, each at most once. Rows that clients count on stay: see [`statement`].
const CHANGES: &[&str] = &[
    "more rows",
    "other rows",
    "rows again",
    "update",
    "delete",
    "truncate",
    "column",
    "option",
    "flush",
    "compact",
    "split",
    "pin",
    "group",
    "look up",
    "hand over",
];

/// All steps between the creation of the tables and the end.
pub(super) fn draw(dice: &Dice, tables: &[Table], views: &[View], indexes: &[Index]) -> Vec<Action> {
    let mut changes: Vec<(u64, Action)> = Vec::new();
    let at = |name: &str| dice.range(format_args!("when/{name}"), 0, 999);
    for table in tables {
        let name = &table.name;
        let last = dice.spread(format_args!("{name}/rows"), 10, ROWS);
        changes.push((at(name) / 4, sql(&table.insert(1, last, 0))));
        for change in CHANGES.iter().filter(|change| dice.has("change", format_args!("{name}/{change}"))) {
            let step = statement(change, table, dice.range(format_args!("{name}/{change}"), 1, ROWS));
            changes.extend(step.map(|step| (at(&format!("{name}/{change}")), step)));
        }
    }

    // A view comes after those that it reads.
    let mut created: Vec<(&str, u64)> = Vec::new();
    for view in views {
        let read = created.iter().filter(|(name, _)| view.reads.iter().any(|read| read == name));
        let place = read.map(|(_, place)| *place).fold(at(&view.name), u64::max);
        changes.push((place, sql(&view.create)));
        created.push((&view.name, place));
        let is_read = views.iter().any(|other| other.reads.contains(&view.name));
        if !is_read && dice.has("change", format_args!("{}/refill", view.name)) {
            let refill = format!("REFILL MATERIALIZED VIEW {}", view.name);
            changes.push((at(&format!("{}/refill", view.name)).max(place), sql(&refill)));
        }
    }
    changes.extend(indexes.iter().map(|index| (at(&index.name), sql(&index.create()))));
    if dice.has("change", "other options") {
        // The value is outside the drawn range, so it is always a change.
        let option = Fault::Option([("raft_keep_entries".to_string(), 1017.into())].into());
        changes.push((at("other options"), Action::Fault(option)));
    }

    changes.sort_by_key(|(place, _)| *place);
    let mut steps = Vec::new();
    for (number, (_, step)) in changes.into_iter().enumerate() {
        let restart = matches!(step, Action::Fault(Fault::Option(_))).then_some(Fault::Restart(Target::Node(1)));
        steps.push(step);
        steps.extend(restart.map(Action::Fault));
        if dice.has("pause", number) {
            steps.push(sleep(dice.spread(format_args!("pause/{number}"), 1, 2_000)));
        }
    }
    steps
}

/// The step of a change; none where it would take away what a client counts on, or what such a table cannot do.
fn statement(change: &str, table: &Table, number: u64) -> Option<Action> {
    let name = &table.name;
    let is_kept = table.increments.is_some();
    let can_change = table.merge != Merge::Append;
    let statement = match change {
        "more rows" => table.insert(1_000, 1_000 + number, 3),
        "other rows" => table.insert(2_000, 2_000 + number, 5),
        "rows again" if !is_kept => table.insert(number / 2 + 1, number, 11),
        "update" if can_change => format!("UPDATE {name} SET v = v + {number} WHERE v % 5 = 1 AND k < {CLIENTS}"),
        "delete" if can_change && !is_kept => format!("DELETE FROM {name} WHERE v % 7 = 2 AND k < {CLIENTS}"),
        "truncate" if !is_kept && !table.mutates => format!("TRUNCATE TABLE {name}"),
        "column" => format!("ALTER TABLE {name} ADD COLUMN IF NOT EXISTS e INT DEFAULT {number}"),
        "option" => format!("ALTER TABLE {name} SET (memtable_rows = {number})"),
        "flush" => return Some(sql_to_all(&format!("ADMIN FLUSH TABLE {name}"))),
        "compact" => return Some(sql_to_all(&format!("ADMIN COMPACT TABLE {name}"))),
        "split" => return Some(sql_to_all(&format!("ADMIN COMPACT TABLE {name} STRICT WINDOW"))),
        "pin" => format!("ADMIN PIN TABLE {name} AS before"),
        "group" => format!("SELECT v % 10 AS g, count(*), min(k) FROM {name} GROUP BY v % 10"),
        "look up" => format!("SELECT * FROM {name} WHERE v = {number}"),
        "hand over" if table.replicas > 1 => {
            // A node may be down at the first attempt.
            let transfer = Action::Fault(build::transfer(Region::Of(name.clone(), 0), None));
            return Some(Action::Repeat { times: 4, steps: build::steps(vec![transfer, sleep(700)]) });
        }
        _ => return None,
    };
    Some(sql(&statement))
}
