//! The statements of sinks. A view stores a sink's rows, so the analyses of fills follow that view. In the same
//! way, they take an `ADD CONSTRAINT` for the index that it creates.

use engine::sql::{Setting, SinkStatement, SinkVerb, Statement, WaitFor, Written, quote_name};

use super::{Kind, kind};

/// None: the text is no statement about a sink.
pub(crate) fn parse_sink(sql: &str) -> Option<SinkStatement> {
    kind(sql).filter(|kind| !kind.is_write() && *kind != Kind::Query)?;
    if let Statement::Sink(statement) = engine::sql::parse(sql).ok()? { Some(statement) } else { None }
}

/// Parses the text, and applies [`on_storage`].
pub(crate) fn parse_on_storage(sql: &str) -> Option<Statement> {
    on_storage(super::parse(sql)?)
}

/// What the statement does to tables, views and indexes. None: nothing.
pub(crate) fn on_storage(statement: Statement) -> Option<Statement> {
    let SinkStatement { name, verb, .. } = match statement {
        Statement::Sink(statement) => statement,
        Statement::Set(Setting::ViewReads(_)) => return None,
        Statement::AlterTable(ref alter) if let [Written::AddUnique { unique, .. }] = &alter.changes[..] => {
            let (name, table, columns) = (unique.index_name(&alter.name), alter.name.clone(), unique.columns.clone());
            return Some(Statement::CreateIndex { name, table, columns, is_unique: true, if_not_exists: false });
        }
        other => return Some(other),
    };
    match verb {
        SinkVerb::Create(sink) => {
            let [name, feeder] = [&name, &sink.feeder].map(|name| quote_name(name));
            let copy = super::parse(&format!("CREATE MATERIALIZED VIEW {name} AS SELECT * FROM {feeder}"))?;
            let Statement::CreateView(mut view) = copy else { return None };
            view.if_not_exists = sink.if_not_exists;
            view.options = sink.view_options();
            Some(Statement::CreateView(view))
        }
        SinkVerb::Drop { if_exists, .. } => Some(Statement::DropView { name, if_exists, cascade: false }),
        SinkVerb::Refill { .. } => Some(Statement::RefillView { name }),
        SinkVerb::Wait { timeout, .. } => Some(Statement::WaitFor { what: WaitFor::View(name), timeout }),
        _ => None,
    }
}
