//! Decides whether the engine's refusal of a scenario's statement is the scenario's mistake.
//!
//! A mistake ends the run as `harness`: the run could not be made, and it shows nothing about the engine. A refusal that depends on
//! the catalog is a mistake only if meta's log agrees with it. Any other refusal stays a `safety` failure, and so does each refusal
//! in a generated scenario, whose statements are right by construction.

use engine::Error;
use engine::error::Invalid;
use engine::sql::{Planner, Source, Statement, WaitFor};

use super::clients::Clients;
use super::steps::{Failed, failed};
use crate::outcome::Outcome;
use crate::statement::on_storage;

/// What meta's log says just before a statement is sent.
pub(super) struct Before {
    tables: Vec<String>,
    ready_views: Vec<String>,
}

impl Before {
    pub(super) fn now(clients: &Clients) -> Before {
        let state = clients.hub().state();
        let tables = state.table_names().values().filter(|name| state.is_published(name)).cloned().collect();
        Before { tables, ready_views: state.ready_views() }
    }

    /// The failure of a statement that got `err`. `what` describes it.
    pub(super) fn failure(&self, clients: &Clients, sql: &str, err: &Error, what: String) -> Failed {
        let (Some(file), Error::Invalid { code, .. }) = (clients.written_scenario(), err) else {
            return failed(err, what);
        };
        if !self.is_right(clients, sql, *code) {
            return failed(err, what);
        }
        let advice = match code {
            Invalid::ViewNotReady => "Wait for the view first, with WAIT FOR MATERIALIZED VIEW.".to_string(),
            _ => format!("Correct it. A step can also accept the refusal, with `error = \"{}\"`.", code.code()),
        };
        let what =
            format!("{what}\nThis is a mistake in {file}: the engine refuses the statement as invalid. {advice}");
        Failed::new(Outcome::Harness, what)
    }

    fn is_right(&self, clients: &Clients, sql: &str, code: Invalid) -> bool {
        let Some(statement) = engine::sql::parse(sql).ok().and_then(on_storage) else { return true };
        let state = clients.hub().state();
        let is_missing = |name: &String| !self.tables.contains(name) || !state.is_published(name);
        let views: Vec<String> = state.views().into_iter().map(|(view, _)| view.name).collect();
        let is_unready =
            |name: &String| views.contains(name) && (!self.ready_views.contains(name) || state.unready(name).is_some());
        // A cluster that starts from stores has tables that the log, as the hub has heard it, does not show.
        let knows_tables = !self.tables.is_empty();
        match (code, &statement) {
            // The harness sends this one by itself too.
            (_, Statement::CheckView { .. }) => false,
            (Invalid::UnknownTable, _) => knows_tables && tables_of(&statement).iter().any(is_missing),
            // A view that is refilled is not published at first.
            (Invalid::ViewNotReady, _) if knows_tables && tables_of(&statement).iter().any(is_missing) => true,
            (Invalid::ViewNotReady | Invalid::ViewFailed, _) => tables_of(&statement).iter().any(is_unready),
            (Invalid::DuplicateTable, Statement::CreateTable(table)) => self.tables.contains(&table.name),
            (Invalid::DuplicateTable, Statement::CreateView(view)) => self.tables.contains(&view.name),
            (Invalid::HasDependants, _) => !views.is_empty(),
            // The dry run finds these where they are certain. Otherwise a stale schema or a repeated request may be the cause.
            (
                Invalid::UnknownColumn | Invalid::DuplicateColumn | Invalid::UnknownIndex | Invalid::DuplicateIndex,
                _,
            ) => false,
            (Invalid::DuplicateTable | Invalid::DuplicateFile | Invalid::Mismatch | Invalid::Request, _) => false,
            _ => true,
        }
    }
}

/// The tables and views that the statement reads or writes.
fn tables_of(statement: &Statement) -> Vec<String> {
    let mut names = match statement {
        Statement::Query(query) => Planner::tables(query).unwrap_or_default(),
        Statement::CreateView(view) => view.feeders().unwrap_or_default(),
        Statement::Insert(insert) => match &insert.source {
            Source::Query(query) => [Planner::tables(query).unwrap_or_default(), vec![insert.table.clone()]].concat(),
            Source::Values(_) => vec![insert.table.clone()],
        },
        Statement::Change(change) => vec![change.table.clone()],
        Statement::WaitFor { what: WaitFor::View(name), .. } | Statement::Flush { view: Some(name), .. } => {
            vec![name.clone()]
        }
        _ => Vec::new(),
    };
    names.retain(|name| !name.starts_with("sys."));
    names
}
