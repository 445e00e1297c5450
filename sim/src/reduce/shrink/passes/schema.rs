//! Passes over the cluster and the definitions: nodes, regions, options, columns and the rows of an INSERT.

use engine::options::Options;
use toml::Table;

use super::steps::{change_step, is_table};
use super::{Edit, edit, in_chunks};
use crate::outcome::Outcome;
use crate::reduce::shrink::goal::Goal;
use crate::reduce::shrink::parts::{made_by, rename, words, workload_words};
use crate::reduce::shrink::search::Found;
use crate::reduce::shrink::sql::{self, Sql};
use crate::scenario::steps::{all_steps, each_step};
use crate::scenario::target::Target;
use crate::scenario::{Action, Disks, Scenario, Step, default_options};

/// Options of a table that decide which rows it has.
const SEMANTIC: &[&str] = &["ttl", "merge_mode", "append_mode"];

/// An option of the cluster, or of the CREATE in a line.
type Setting = (Option<u32>, String);

/// Gives tables and views one region, and the cluster fewer nodes.
pub(super) fn thin(best: &Found, _: &Goal, _: usize) -> Vec<Edit> {
    let made = all_steps(&best.scenario.steps).into_iter().filter_map(|step| Some((step.id(), made_by(step)?)));
    let mut edits = in_chunks(&made.collect::<Vec<_>>(), 0, |scenario, made| {
        for (line, name) in made {
            edit_sql(scenario, *line, |sql| {
                sql.remove_partition();
                sql.remove_options(&["regions".to_string()]);
            });
            rename(scenario, &|word| {
                let (table, region) = word.split_once('/')?;
                (table == name && region != "*").then(|| format!("{table}/0"))
            });
        }
    });
    edits.extend([1, 3].map(|nodes| edit(move |scenario, _| with_nodes(scenario, nodes))));
    edits
}

fn with_nodes(scenario: &mut Scenario, nodes: u32) {
    if nodes >= scenario.cluster.nodes || !Goal::may_thin(scenario) {
        return;
    }
    scenario.cluster.nodes = nodes;
    rename(scenario, &|word| Some(format!("n{}", (word.parse::<Target>().ok()?.node()? - 1) % nodes + 1)));
    each_step(&mut scenario.steps, &mut |step| {
        if let Action::Sql(one) = &mut step.action {
            sql::edit(&mut one.sql, |sql| sql.remove_options(&["replicas".to_string()]));
        }
    });
}

/// Sets options back to their defaults.
pub(super) fn remove_options(best: &Found, goal: &Goal, round: usize) -> Vec<Edit> {
    let (own, usual) = (table(&best.scenario.cluster.options), table(&default_options()));
    let changed = own.iter().filter(|(name, value)| usual.get(*name) != Some(*value));
    let mut settings: Vec<Setting> = changed.map(|(name, _)| (None, name.clone())).collect();
    for (step, sql) in statements(&best.scenario) {
        settings.extend(sql.options().into_iter().map(|name| (Some(step.id()), name)));
    }
    let has_faults =
        super::without_faults(&best.scenario) != best.scenario || !best.scenario.cluster.environment.is_usual();
    settings.retain(|(_, name)| match name.as_str() {
        "regions" => false,
        "view_reads" => !goal.is_expectation(),
        "replicas" => Goal::may_thin(&best.scenario),
        // With a longer timer a correct engine may be late too.
        timer if timer.ends_with("_ms") => goal.outcome != Outcome::Liveness || !has_faults,
        name => !goal.is_expectation() || !SEMANTIC.contains(&name),
    });
    let mut edits = vec![edit(|scenario, _| scenario.cluster.disks = Disks::default())];
    if !best.scenario.cluster.first_leaders.is_empty() {
        edits.push(edit(|scenario, _| scenario.cluster.first_leaders.clear()));
    }
    if !best.scenario.cluster.environment.is_usual() {
        edits.push(edit(|scenario, _| scenario.cluster.environment = Default::default()));
        edits.push(edit(|scenario, _| scenario.cluster.environment.fsync = None));
        edits.push(edit(|scenario, _| scenario.cluster.environment.cpu_per_row = None));
    }
    edits.extend(in_chunks(&settings, round, |scenario, gone| {
        let (mut own, usual) = (table(&scenario.cluster.options), table(&default_options()));
        for (line, name) in gone {
            match line {
                Some(line) => edit_sql(scenario, *line, |sql| sql.remove_options(std::slice::from_ref(name))),
                None => own.extend(usual.get(name).map(|value| (name.clone(), value.clone()))),
            }
        }
        if let Ok(options) = own.try_into() {
            scenario.cluster.options = options;
        }
    }));
    edits
}

/// Removes rows of each INSERT, expressions and conditions of each view, and columns of each table.
pub(super) fn remove_columns(best: &Found, _: &Goal, round: usize) -> Vec<Edit> {
    let mut edits = Vec::new();
    for (step, sql) in statements(&best.scenario).into_iter().rev() {
        let is_view = sql.starts_with(&["create", "materialized"]);
        if is_view || sql.starts_with(&["insert"]) && sql.find("values").is_some() {
            let items: Vec<(u32, String)> = sql.items().into_iter().map(|item| (step.id(), item)).collect();
            edits.extend(in_chunks(&items, round, |scenario, gone| {
                let items: Vec<String> = gone.iter().map(|(_, item)| item.clone()).collect();
                edit_sql(scenario, gone[0].0, |sql| sql.remove_items(&items));
            }));
        }
        if is_view {
            edits.push(change_sql(step.id(), Sql::remove_condition));
        }
        if is_table(step) {
            let columns: Vec<(u32, String)> = sql.columns().into_iter().map(|name| (step.id(), name)).collect();
            edits.extend(in_chunks(&columns, round, |scenario, gone| {
                drop_columns(scenario, gone[0].0, gone.iter().map(|(_, name)| name.clone()).collect());
            }));
        }
    }
    edits
}

/// Removes those of the columns `gone` that only the table's definition and its INSERTs name. One column stays.
fn drop_columns(scenario: &mut Scenario, line: u32, mut gone: Vec<String>) {
    let statements = statements(scenario);
    let Some((step, create)) = statements.iter().find(|(step, _)| step.id() == line) else { return };
    let (Some(table), columns) = (made_by(step), create.columns()) else { return };
    let inserts = statements.iter().filter(|(_, sql)| sql.starts_with(&["insert", "into", &table]));
    let inserts: Vec<u32> = inserts.map(|(step, _)| step.id()).collect();
    let others = statements.iter().filter(|(step, _)| step.id() != line && !inserts.contains(&step.id()));
    let others = others.map(|(step, _)| words(&step.action)).chain(scenario.workloads.iter().map(workload_words));
    for named in others.chain([words(&scenario.expect.holds)]).filter(|named| named.contains(&table)) {
        gone.retain(|column| !named.contains(column));
    }
    if columns.iter().all(|column| gone.contains(column)) {
        gone.retain(|column| Some(column) != columns.first());
    }
    edit_sql(scenario, line, |sql| sql.remove_columns(&gone));
    for line in inserts {
        edit_sql(scenario, line, |sql| sql.remove_inserted(&columns, &gone));
    }
}

fn table(options: &Options) -> Table {
    Table::try_from(options).unwrap_or_default()
}

fn statements(scenario: &Scenario) -> Vec<(&Step, Sql)> {
    let steps = all_steps(&scenario.steps).into_iter();
    let parsed = steps.filter_map(|step| match &step.action {
        Action::Sql(one) => Some((step, Sql::parse(&one.sql)?)),
        _ => None,
    });
    parsed.collect()
}

fn edit_sql(scenario: &mut Scenario, line: u32, change: impl Fn(&mut Sql)) {
    each_step(&mut scenario.steps, &mut |step| match &mut step.action {
        Action::Sql(one) if step.line.number() == line => sql::edit(&mut one.sql, &change),
        _ => {}
    });
}

/// An edit of the statement in one line.
pub(super) fn change_sql(line: u32, change: impl Fn(&mut Sql) + 'static) -> Edit {
    change_step(line, move |action| {
        if let Action::Sql(one) = action {
            sql::edit(&mut one.sql, &change);
        }
    })
}
