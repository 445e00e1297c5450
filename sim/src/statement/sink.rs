//! The statements of sinks. A view stores a sink's rows, so the analyses of fills follow that view.

use engine::sql::{FullStatement, SinkStatement, SinkVerb, Statement, WaitFor, quote_name};

use super::{Facts, Kind, job, kind};

/// None: the text is no statement about a sink.
pub(crate) fn parse_sink(sql: &str) -> Option<SinkStatement> {
    kind(sql).filter(|kind| !kind.is_write() && *kind != Kind::Query)?;
    if let FullStatement::Sink(statement) = engine::sql::parse_full(sql).ok()? { Some(statement) } else { None }
}

/// Parses the text, and applies [`on_storage`].
pub(crate) fn parse_on_storage(sql: &str) -> Option<Statement> {
    on_storage(engine::sql::parse_full(&job::with_id(sql, |_| 1)).ok()?)
}

/// What the statement does to tables, views and indexes. None: nothing.
pub(crate) fn on_storage(statement: FullStatement) -> Option<Statement> {
    let SinkStatement { name, verb, .. } = match statement {
        FullStatement::Base(statement) => return Some(statement),
        FullStatement::Sink(statement) => statement,
        _ => return None,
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

impl Facts {
    pub(super) fn of_sink(statement: SinkStatement) -> Facts {
        match statement.verb {
            SinkVerb::Create(sink) => {
                Facts { reads: vec![sink.feeder], creates: Some(sink.name), ..Facts::of_kind(Kind::CreateSink) }
            }
            SinkVerb::Drop { .. } => Facts::of_kind(Kind::DropSink),
            SinkVerb::Refill { .. } => Facts::of_kind(Kind::Refill),
            SinkVerb::Wait { .. } => Facts::of_kind(Kind::WaitForSink),
            _ => Facts::of_kind(Kind::ControlSink),
        }
    }
}
