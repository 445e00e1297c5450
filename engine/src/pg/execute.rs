//! Runs one command, for both the simple and the extended protocol.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions, StringArray};
use arrow::datatypes::{DataType, Field, Schema};
use pgwire::messages::extendedquery::PortalSuspended;
use pgwire::messages::response::{CommandComplete, EmptyQueryResponse};

use super::block::Block;
use super::cancel::cancelled;
use super::command::Command;
use super::connection::Connection;
use super::cursor::Cursor;
use super::dialect::{Names, adapt};
use super::failure::{Failure, OUTCOME_UNKNOWN, Outcome, notice};
use super::psql::Catalog;
use crate::error::{Error, Invalid};
use crate::frontend::{RowStream, Streamed};
use crate::sql::{Effect, Setting, Statement};

impl Connection<'_> {
    /// Starts `command`. One with rows returns its cursor. Any other runs to its end, and its completion is sent.
    pub(crate) async fn start(&mut self, command: Command) -> Outcome<Option<Cursor>> {
        self.cancel.check()?;
        command.check_in(&self.block)?;
        let tag = match command {
            Command::Empty => return self.wire.send(&EmptyQueryResponse::new()).map(|()| None),
            Command::Engine(statement) => return self.statement(statement).await,
            Command::Copy(copy) => return self.copy(*copy).await.map(|()| None),
            Command::Show(name) => return self.show(name).map(Some),
            Command::Catalog(query) => {
                let within = self.settings.timeout();
                let tables = self.session.definitions(within).await?;
                let users = self.session.frontend().users(within).await?;
                let rows =
                    query.answer(&Catalog { tables: &tables, users: &users, database: &self.settings.database })?;
                return text_cursor(&query.column_names(), &rows, "SELECT").map(Some);
            }
            Command::Transaction(control) => {
                let (tag, warning) = self.block.apply(control)?;
                if let Some(warning) = warning.filter(|_| self.settings.wants_notices()) {
                    self.wire.send(&notice(warning))?;
                }
                tag
            }
            Command::Set { name, value } => self.settings.set(&name, value.as_deref()).map(|()| "SET")?,
            Command::SetDefaults(modes) => self.settings.set_defaults(modes).map(|()| "SET")?,
            Command::ResetAll => self.reset_settings().await.map(|()| "RESET")?,
            Command::Deallocate(Some(name)) => self.prepared.deallocate(&name).map(|()| "DEALLOCATE")?,
            Command::Deallocate(None) => {
                self.prepared.deallocate_all();
                "DEALLOCATE ALL"
            }
            Command::DiscardAll if self.block.is_open => {
                return Err(Failure::new("25001", Invalid::Request, "DISCARD ALL cannot run inside BEGIN"));
            }
            Command::DiscardAll => {
                self.prepared.deallocate_all();
                self.block = Block::default();
                self.reset_settings().await.map(|()| "DISCARD ALL")?
            }
            Command::Nothing(tag) => tag,
        };
        self.complete(tag.to_string()).map(|()| None)
    }

    /// Sends rows up to the end, then the completion. After `most` rows it suspends the portal instead.
    pub(crate) async fn send_rows(&mut self, cursor: &mut Cursor, most: Option<u64>) -> Outcome<()> {
        let (mut count, has_nanos) = (0, self.settings.wants_nanoseconds());
        while most != Some(count) {
            if !cursor.advance(&self.cancel, self.wire).await? {
                let tag = cursor.tag;
                return self.complete(if tag == "SELECT" { format!("{tag} {count}") } else { tag.to_string() });
            }
            self.wire.send(&cursor.data_row(has_nanos)?)?;
            self.wire.flush_if_full().await?;
            count += 1;
        }
        self.wire.send(&PortalSuspended::new())
    }

    pub(crate) fn complete(&mut self, tag: String) -> Outcome<()> {
        self.wire.send(&CommandComplete::new(tag))
    }

    /// Refuses `action` if the client has asked for a read-only connection or block, or could expect a rollback to undo
    /// it.
    pub(crate) fn check_writable(&self, action: &str) -> Outcome<()> {
        if self.is_read_only() {
            let message = format!("{action} in a read-only transaction");
            return Err(Failure::new("25006", Invalid::PermissionDenied, message));
        }
        if self.settings.allows_writes_in_begin() { Ok(()) } else { self.block.check_write(action) }
    }

    /// Runs a statement of the engine. One without rows gets its completion.
    pub(crate) async fn statement(&mut self, mut statement: Statement) -> Outcome<Option<Cursor>> {
        let names = self.adapt(&mut statement);
        let class = statement.class();
        if class.changes_data() {
            self.check_writable(class.name)?;
        }
        let result = self.run_statement(&statement).await;
        let has_effect = match &result {
            Ok(streamed) => !matches!(streamed, Streamed::Affected(0)),
            Err(failure) => failure.state == OUTCOME_UNKNOWN,
        };
        if class.changes_data() && has_effect {
            self.block.note_write();
        }
        let tag = match result? {
            Streamed::Rows(rows) => return Cursor::new(rows, &names, class.name).map(Some),
            // The 0 was once the OID of the new row.
            Streamed::Affected(rows) if class.name == "INSERT" => format!("INSERT 0 {rows}"),
            Streamed::Affected(rows) => format!("{} {rows}", class.name),
            Streamed::Done => class.name.to_string(),
        };
        self.complete(tag).map(|()| None)
    }

    /// Prepares a query for the engine, and returns the names of its columns.
    pub(crate) fn adapt(&self, statement: &mut Statement) -> Names {
        match statement {
            Statement::Query(query) => adapt(query, &self.settings, self.cancel.key.0),
            _ => Names::default(),
        }
    }

    async fn run_statement(&mut self, statement: &Statement) -> Outcome<Streamed> {
        self.session.set_view_reads(Some(self.settings.view_reads()));
        let before = self.session.last_statement();
        let running = self.session.stream(statement, statement.patience(self.settings.timeout()));
        // Meta would go on with the procedure, and a check must resume the view that it has paused.
        if matches!(statement.class().effect, Effect::Defines | Effect::Checks) {
            return Ok(running.await?);
        }
        match self.cancel.unless_requested(self.wire.watching(running)).await {
            Some(result) => Ok(result?),
            None if self.session.last_statement() == before => Err(cancelled()),
            None => {
                let message = "the client cancelled the statement after it had begun to write".to_string();
                Err(Error::Unknown { message }.into())
            }
        }
    }

    fn is_read_only(&self) -> bool {
        self.block.is_read_only.unwrap_or(self.settings.is_read_only())
    }

    fn show(&self, name: Option<String>) -> Outcome<Cursor> {
        let (name, value) = match name.as_deref() {
            None => {
                let row = |(name, value): (&str, &str)| vec![Some(name.to_string()), Some(value.to_string())];
                return text_cursor(&["name", "setting"], &self.settings.all().map(row).collect::<Vec<_>>(), "SHOW");
            }
            Some(name @ "read_staleness") => (name, format!("{}ms", self.session.staleness().as_millis())),
            Some(name @ "transaction_read_only") => (name, if self.is_read_only() { "on" } else { "off" }.to_string()),
            Some(name) => self.settings.show(name).map(|(name, value)| (name, value.to_string()))?,
        };
        text_cursor(&[name], &[vec![Some(value)]], "SHOW")
    }

    async fn reset_settings(&mut self) -> Outcome<()> {
        self.settings.reset();
        let fresh_reads = Statement::Set(Setting::ReadStaleness(Duration::ZERO));
        self.run_statement(&fresh_reads).await.map(drop)
    }
}

/// A schema whose columns are all text.
pub(super) fn text_schema(names: &[&str]) -> Schema {
    Schema::new(names.iter().map(|name| Field::new(*name, DataType::Utf8, true)).collect::<Vec<_>>())
}

fn text_cursor(names: &[&str], rows: &[Vec<Option<String>>], tag: &'static str) -> Outcome<Cursor> {
    let column = |at: usize| Arc::new(rows.iter().map(|row| row[at].as_deref()).collect::<StringArray>()) as ArrayRef;
    let (schema, options) = (Arc::new(text_schema(names)), RecordBatchOptions::new().with_row_count(Some(rows.len())));
    let batch = RecordBatch::try_new_with_options(schema.clone(), (0..names.len()).map(column).collect(), &options);
    let batches = vec![batch.expect("each column has a text for each row")];
    Cursor::new(RowStream::of(schema, batches), &Names::default(), tag)
}
