//! Finds the statements that the engine will refuse, and the data files that do not fit their tables, without a cluster.
//!
//! The steps are replayed in order against a [`Catalog`] and the engine's planner. Only what is certain is reported. A table that a
//! rule, a workload, a started statement or a statement with an unknown outcome may change is not checked from then on. Errors that
//! depend on the rows or on time, such as a division by zero or a view that is not ready, show when the scenario runs.

mod catalog;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use engine::Error;
use engine::catalog::TableDef;
use engine::sql::{self, Planner};

use super::answer::{Answer, check_types};
use super::{Cluster, Load, Statement, Unknown, data};
use crate::statement::{job, on_storage, parse_on_storage};
use catalog::{Catalog, Effect, Limits};

/// The planner recurses over a statement, and the engine's limit on its depth assumes this much stack.
const STACK_BYTES: usize = 32 << 20;

/// A part of a scenario that uses the catalog.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Task {
    /// A step's statement.
    Sql(Statement),
    Load(Load),
    /// The end of the statement that was started under this name.
    Join(String),
    /// A query of `check`, `holds` or `result`.
    Query(String),
    /// A statement of a rule or a workload, which may run at any time.
    Anytime(String),
    /// The same, for an INSERT in which NULL stands for the values that only a run knows.
    WithNulls(String),
    /// A workload creates, changes and drops tables whose names begin with this.
    Churn(String),
}

/// The index of a task, and what is wrong with it.
pub(super) type Findings = BTreeMap<usize, String>;

/// Checks the cells of one scenario. Many cells have the same tasks, so the results are kept.
pub(super) struct DryRun {
    files: Files,
    checked: Vec<(Vec<Task>, Limits, Findings)>,
}

/// The data files of a scenario. Each is read once for all steps and cells that load it in the same way.
struct Files {
    directory: PathBuf,
    /// By all that decides the result.
    results: BTreeMap<String, Result<(), String>>,
}

impl Files {
    fn check(&mut self, load: &Load, table: &TableDef) -> Result<(), String> {
        let key =
            format!("{:?}", (&load.file, load.rows, &load.casts, &load.dialect, &table.name, table.schema.columns()));
        self.results.entry(key).or_insert_with(|| data::check(&self.directory, load, table)).clone()
    }
}

impl DryRun {
    pub(super) fn new(directory: &Path) -> DryRun {
        DryRun { files: Files { directory: directory.to_path_buf(), results: BTreeMap::new() }, checked: Vec::new() }
    }

    pub(super) fn check(&mut self, tasks: Vec<Task>, cluster: &Cluster) -> Findings {
        // A step may raise a small limit later.
        let query_memory_bytes = cluster.options.query_memory_bytes.max(super::default_options().query_memory_bytes);
        let columns = cluster.options.table_columns.max(super::default_options().table_columns);
        let limits =
            Limits { regions: cluster.options.table_regions, columns, replicas: cluster.nodes, query_memory_bytes };
        if let Some((.., findings)) = self.checked.iter().find(|(checked, of, _)| *checked == tasks && *of == limits) {
            return findings.clone();
        }
        let files = &mut self.files;
        let findings = std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().name("dry run".to_string()).stack_size(STACK_BYTES);
            // A panic of the planner is the engine's bug, not the scenario's. The run reports it.
            thread.spawn_scoped(scope, || replay(&tasks, limits, files)).ok()?.join().ok()
        });
        let findings = findings.unwrap_or_default();
        self.checked.push((tasks, limits, findings.clone()));
        findings
    }
}

fn replay(tasks: &[Task], limits: Limits, files: &mut Files) -> Findings {
    let planner = Planner::with_memory(usize::try_from(limits.query_memory_bytes).unwrap_or(usize::MAX))
        .with_table_columns(limits.columns);
    let mut catalog = Catalog::new(&planner, limits);
    for task in tasks {
        match task {
            Task::Anytime(text) => parse_on_storage(text).iter().for_each(|statement| catalog.may_change(statement)),
            Task::Churn(prefix) => catalog.forget_all_beginning_with(prefix),
            _ => {}
        }
    }
    let mut replay = Replay { catalog, findings: Findings::new(), started: BTreeMap::new() };
    for (at, task) in tasks.iter().enumerate() {
        let (checked, start) = match task {
            Task::Sql(statement) => (replay.statement(statement), statement.start.as_ref()),
            Task::Load(load) => (replay.load(load, files), load.start.as_ref()),
            Task::Query(text) => (replay.query(text), None),
            Task::Join(name) => {
                replay.findings.extend(replay.started.remove(name));
                continue;
            }
            Task::Anytime(_) | Task::Churn(_) | Task::WithNulls(_) => continue,
        };
        match (checked, start) {
            (Ok(()), _) => {}
            (Err(message), Some(name)) => drop(replay.started.insert(name.clone(), (at, message))),
            (Err(message), None) => drop(replay.findings.insert(at, message)),
        }
    }
    // Where tables were only added, a statement that the last catalog refuses is refused at any time.
    for (at, task) in tasks.iter().enumerate().filter(|_| replay.catalog.has_only_grown()) {
        if let Task::Anytime(text) | Task::WithNulls(text) = task
            && let Err(err) =
                sql::parse(&job::with_id(text, |_| 1)).and_then(|statement| replay.catalog.plan(&statement))
            && !(matches!(task, Task::WithNulls(_)) && err.code() == engine::error::Invalid::NotNull.code())
        {
            replay.findings.insert(at, refused(&err));
        }
    }
    replay.findings
}

struct Replay<'a> {
    catalog: Catalog<'a>,
    findings: Findings,
    /// What is wrong with the started steps, unless the catalog changes before they are joined.
    started: BTreeMap<String, (usize, String)>,
}

impl Replay<'_> {
    fn statement(&mut self, step: &Statement) -> Result<(), String> {
        let Ok(parsed) = sql::parse(&job::with_id(&step.sql, |_| 1)) else { return Ok(()) };
        let answers = step.answers();
        // A statement that is refused as invalid has no effect.
        let invalid_codes = Error::CODES.iter().take_while(|code| **code != "not_leader");
        let is_refusal = |answer: &Answer| invalid_codes.clone().any(|code| answer.error.as_deref() == Some(*code));
        if answers.iter().all(is_refusal) {
            return Ok(());
        }
        let may_fail = answers.iter().any(|answer| answer.error.is_some());
        let planned = if may_fail { Ok(Effect::Unknown) } else { self.catalog.plan(&parsed) };
        let Some(statement) = on_storage(parsed) else { return planned.map(drop).map_err(|err| refused(&err)) };
        let is_certain = !may_fail && step.start.is_none() && step.unknown != Unknown::Ignore;
        self.catalog.forget_following_sinks(&statement);
        if Catalog::is_changed_by(&statement) {
            self.started.clear();
            match &planned {
                Ok(effect) if is_certain => self.catalog.apply(&statement, effect),
                _ => self.catalog.may_change(&statement),
            }
        }
        let mut returned = answers.iter().filter_map(|answer| answer.returns.as_ref());
        match planned.map_err(|err| refused(&err))? {
            Effect::Rows(schema) => returned.try_for_each(|rows| check_types(rows, &schema)),
            _ if returned.next().is_some() && is_a_write(&statement) => {
                Err("`returns` needs a query; `rows` counts the rows that a statement writes".to_string())
            }
            _ => Ok(()),
        }
    }

    fn query(&self, text: &str) -> Result<(), String> {
        let Ok(statement) = sql::parse(text) else { return Ok(()) };
        if is_a_write(&statement) {
            return Err("expected a query; a statement that changes something is a step with `sql`".to_string());
        }
        self.catalog.plan(&statement).map(drop).map_err(|err| refused(&err))
    }

    fn load(&self, load: &Load, files: &mut Files) -> Result<(), String> {
        match self.catalog.writable(&load.table).map_err(|err| refused(&err))? {
            Some(table) => files.check(load, table),
            None => Ok(()),
        }
    }
}

fn is_a_write(statement: &sql::Statement) -> bool {
    let writes_rows = matches!(
        statement,
        sql::Statement::Insert(_) | sql::Statement::Change(_) | sql::Statement::TruncateTable { .. }
    );
    writes_rows || Catalog::is_changed_by(statement)
}

fn refused(err: &Error) -> String {
    format!("the engine will refuse this: {err}")
}
