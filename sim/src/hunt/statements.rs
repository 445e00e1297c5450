//! The statements that a variation can send at a point: those that apply to the scenario's tables, views and jobs. Pure.

use std::collections::BTreeSet;

use engine::sql::{CreateTable, Statement, quote_name};

use crate::draw::Draws;
use crate::outcome::injected::Point;
use crate::scenario::steps::all_steps;
use crate::scenario::{Action, Scenario};
use crate::statement::{Kind, kind, parse};

/// What the scenario's steps create.
#[derive(Default)]
struct Objects {
    tables: Vec<CreateTable>,
    /// Each view, with the tables and views that it reads.
    views: Vec<(String, Vec<String>)>,
    indexes: Vec<String>,
    /// The views that get a successor.
    replaced: Vec<String>,
}

/// A statement on the point's table or view, or else on any. None: the scenario creates nothing.
pub(super) fn draw(scenario: &Scenario, point: &Point, draws: &Draws) -> Option<String> {
    let objects = Objects::of(scenario);
    let here = BTreeSet::from_iter(point.scene.regions.iter().filter_map(|region| Some(region.rsplit_once('/')?.0)));
    let is_near = draws.chance("own object", 0.6);
    let prefer = |names: Vec<&String>| {
        let near = Vec::from_iter(names.iter().copied().filter(|name| is_near && here.contains(name.as_str())));
        draws.pick("object", if near.is_empty() { &names } else { &near }).map(|name| (*name).clone())
    };

    // A workload knows its rows and its tables, so only what keeps them applies.
    let keeps_rows = !scenario.workloads.is_empty();
    let replicas = draws.range("replicas", 1..1 + u64::from(scenario.cluster.nodes));
    let mut kinds: Vec<Vec<String>> = Vec::new();
    if let Some(name) = prefer(objects.tables.iter().map(|table| &table.name).collect()) {
        let table = quote_name(&name);
        kinds.push(vec![format!("ALTER TABLE {table} SET (replicas = {replicas})"), "ADMIN REBALANCE".to_string()]);
        if !keeps_rows {
            kinds.push(objects.writes(&name, draws));
        }
    }
    if let Some(name) = prefer(objects.views.iter().map(|(name, _)| name).collect()) {
        let view = quote_name(&name);
        let mut statements = vec![
            format!("ALTER MATERIALIZED VIEW {view} SET (replicas = {replicas})"),
            format!("REFILL MATERIALIZED VIEW CONCURRENTLY {view}"),
            format!("PAUSE JOB OF {view}; RESUME JOB OF {view}"),
            "FLUSH".to_string(),
        ];
        if !keeps_rows {
            let ends = ["REFILL MATERIALIZED VIEW", "DROP MATERIALIZED VIEW", "CANCEL JOB OF"];
            statements.extend(ends.map(|verb| format!("{verb} {view}")));
            kinds.push(objects.starve(&name, draws));
        }
        kinds.push(statements);
    }
    if let Some(index) = draws.pick("index", &objects.indexes).map(|name| quote_name(name)) {
        kinds.push(vec![format!("PAUSE JOB OF {index}; RESUME JOB OF {index}"), format!("CANCEL JOB OF {index}")]);
    }
    // The job of a successor is short, and so is its switch.
    if let Some(view) = prefer(objects.replaced.iter().collect()) {
        kinds.extend([(); 3].map(|()| vec![format!("CANCEL JOB OF {}", quote_name(&view))]));
    }
    kinds.retain(|statements| !statements.is_empty());
    draws.pick("statement of the kind", draws.pick("kind of statement", &kinds)?).cloned()
}

/// Statements that leave a view with NULLs or with an empty input. None: no view allows them.
pub(super) fn draw_edge(scenario: &Scenario, draws: &Draws) -> Option<String> {
    let objects = Objects::of(scenario);
    let all = Vec::from_iter(objects.views.iter().flat_map(|(view, _)| objects.starve(view, draws)));
    draws.pick("edge", &all).cloned().filter(|_| scenario.workloads.is_empty())
}

impl Objects {
    fn of(scenario: &Scenario) -> Objects {
        let mut objects = Objects::default();
        for step in all_steps(&scenario.steps) {
            let Action::Sql(step) = &step.action else { continue };
            if !kind(&step.sql).is_some_and(|kind| kind.is_create() || kind == Kind::Refill) {
                continue;
            }
            match parse(&step.sql) {
                Some(Statement::CreateTable(table)) => objects.tables.push(CreateTable::clone(&table)),
                Some(Statement::CreateView(view)) => {
                    objects.views.push((view.name.clone(), view.feeders().unwrap_or_default()));
                }
                Some(Statement::CreateIndex { name, .. }) => objects.indexes.push(name),
                Some(other) => objects.replaced.extend(other.replaced_view().cloned()),
                None => {}
            }
        }
        objects
    }

    /// Statements that empty or drop the table, or set its fields to NULL.
    fn writes(&self, name: &str, draws: &Draws) -> Vec<String> {
        let table = quote_name(name);
        let others =
            [format!("DELETE FROM {table}"), format!("TRUNCATE TABLE {table}"), format!("DROP TABLE {table} CASCADE")];
        self.set_null(name, draws).into_iter().cycle().take(2).chain(others).collect()
    }

    /// Statements that give a view NULL from one of its tables, and no row from another.
    fn starve(&self, view: &str, draws: &Draws) -> Vec<String> {
        let feeders = Vec::from_iter(self.views.iter().filter(|(name, _)| name == view).flat_map(|(_, read)| read));
        let pairs = feeders.iter().flat_map(|blanked| feeders.iter().map(move |emptied| (blanked, emptied)));
        let statements = pairs.filter_map(|(blanked, emptied)| {
            let update = self.set_null(blanked, draws)?;
            Some(if blanked == emptied { update } else { format!("{update}; TRUNCATE TABLE {}", quote_name(emptied)) })
        });
        statements.collect()
    }

    /// None: the table has no field that may be NULL.
    fn set_null(&self, name: &str, draws: &Draws) -> Option<String> {
        let table = self.tables.iter().find(|table| table.name == name && table.source.is_none())?;
        let is_key = |column: &String| table.primary_key.contains(column) || table.time_index.as_ref() == Some(column);
        let fields = table.columns.iter().filter(|column| column.nullable != Some(false) && !is_key(&column.name));
        let all = Vec::from_iter(fields.map(|column| format!("{} = NULL", quote_name(&column.name))));
        let one = draws.pick("field", &all)?.clone();
        Some(format!(
            "UPDATE {} SET {}",
            quote_name(name),
            if draws.chance("all fields", 0.5) { all.join(", ") } else { one }
        ))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn each_object_of_a_written_scenario_gets_its_statements() {
        let text = r#"# Goal.
            title = "x"
            sql = """
            CREATE TABLE t (k INT PRIMARY KEY, n INT);
            CREATE TABLE u (k INT PRIMARY KEY);
            CREATE MATERIALIZED VIEW v AS SELECT k FROM t WHERE n NOT IN (SELECT k FROM u);
            REFILL MATERIALIZED VIEW CONCURRENTLY v;
            """
            expect.happened = ["Applied"]"#;
        let scenario = Scenario::parse(text, "x", "x", Path::new(".")).unwrap_or_else(|err| panic!("{err}"));
        let point = Point { number: 1, at_us: 0, node: 1, what: String::new(), scene: Default::default() };
        let drawn = BTreeSet::from_iter((0..200).filter_map(|seed| draw(&scenario, &point, &Draws::new(seed))));
        for wanted in ["CANCEL JOB OF v", "UPDATE t SET n = NULL; TRUNCATE TABLE u", "DELETE FROM u"] {
            assert!(drawn.contains(wanted), "{wanted}: {drawn:#?}");
        }
        for sql in drawn.iter().flat_map(|sql| crate::scenario::rule_sql::statements(sql)) {
            assert!(parse(&sql).is_some(), "{sql}");
        }
    }
}
