//! The ending `reuse`: the same keys, files, names, sessions and topics are used a second time.
//!
//! One table is used, loses its rows or a part of its definition, and is used in the same way again. The usual oracles
//! check each use. This file demands in addition that a name is free once its owner is gone, and that the table takes
//! again what it took before.

use std::time::Duration;

use arrow::array::RecordBatch;
use engine::Error;
use engine::catalog::TableDef;
use engine::error::Invalid;
use engine::frontend::Output;
use engine::sql::{CreateSink, create_index_statements, create_statement};
use engine::types::{Column, Sequence, Value};

use super::statements::drop_statement;
use super::{Finale, Ran};
use crate::facts::Model;
use crate::facts::rows::Row;
use crate::oracle::{ClientOracle, Violation};
use crate::outcome::account::Skip;
use crate::run::clients::quoted;
use crate::run::steps::Failed;

const CLIENT: &str = "ending";

const PIN: &str = "reused";

/// The most keys of one region that are written again.
const KEYS: usize = 4;

/// How a table loses what it has. Whatever was dropped is then created again under its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Removal {
    Delete,
    Truncate,
    /// A pin keeps the old rows in the files.
    TruncatePinned,
    Column,
    Indexes,
    /// The views and sinks that read it.
    Readers,
    Table,
}

impl Removal {
    fn text(self) -> &'static str {
        match self {
            Removal::Delete => "DELETE",
            Removal::Truncate => "TRUNCATE",
            Removal::TruncatePinned => "TRUNCATE under a pin",
            Removal::Column => "DROP COLUMN",
            Removal::Indexes => "DROP INDEX",
            Removal::Readers => "a drop of the readers",
            Removal::Table => "DROP TABLE",
        }
    }
}

/// The same rows, sent in the same way at each use.
struct Content {
    rows: RecordBatch,
    file: String,
    /// None: the file is ingested whole.
    piece_rows: Option<u64>,
}

impl Finale {
    pub(super) async fn reuse(&self) -> Ran {
        let tables = self.tables();
        let Some(table) = tables.get(self.draw(tables.len())) else { return Ok(Err(Skip::Refused)) };
        let rows = former_rows(&self.hub.state().model, table, self.draw(1 << 16));
        let content = rows.map(|rows| {
            let piece_rows = (self.draw(3) == 0).then(|| rows.num_rows().div_ceil(2) as u64);
            Content { rows, file: format!("reused_{}", self.clients.answered()), piece_rows }
        });

        let mut is_whole = self.use_table(&table.name, content.as_ref()).await?.is_empty();
        for _ in 0..1 + self.draw(2) {
            let Some(table) = self.current(&table.name) else { break };
            let removals = self.removals(&table);
            let removal = removals[self.draw(removals.len())];
            self.note(&format!("reuse after {}", removal.text()));

            let restorations = self.remove(&table, removal).await?;
            self.disturb().await?;
            for sql in restorations {
                is_whole &= self.create_again(&sql).await?;
            }
            self.lift_rate_limits().await?;
            let refusals = self.use_table(&table.name, content.as_ref()).await?;
            // A late attempt may have taken the file's name. `insist_on` has checked those refusals.
            let is_wrong = |err: &&Error| matches!(err, Error::Invalid { .. }) && !is_taken(err);
            if is_whole && let Some(err) = refusals.iter().find(is_wrong) {
                self.fail_reuse("a table refuses what it took before", &table.name, err);
            }
        }
        Ok(Ok(()))
    }

    /// Ingests the file, writes its rows in an old session or a new one, and reads the table in another. Returns the refusals.
    async fn use_table(&self, name: &str, content: Option<&Content>) -> Result<Vec<Error>, Failed> {
        let mut refusals = Vec::new();
        let Some(table) = self.current(name) else { return Ok(refusals) };
        if let Some(Content { rows, file, piece_rows }) = content {
            let what = format!("an ingest into {name}");
            let client = self.draw_client();
            let ingest = async |within| match piece_rows {
                Some(piece_rows) => {
                    let batches = std::slice::from_ref(rows);
                    self.clients.ingest_in_pieces(&client, (&table, file), batches, *piece_rows, within).await
                }
                None => self.clients.load(&client, &table, rows.clone(), Some(file), within).await,
            };
            refusals.extend(self.insist_on(&what, &ingest).await?.err());

            let client = self.draw_client();
            let insert = async |within| self.clients.load(&client, &table, rows.clone(), None, within).await;
            refusals.extend(self.insist_on(&format!("a write to {name}"), &insert).await?.err());
        }

        let (client, sql) = (self.draw_client(), format!("SELECT count(*) FROM {}", quoted(name)));
        let read = async |within| self.clients.execute(&client, &sql, within).await;
        refusals.extend(self.insist_on(&sql, &read).await?.err());
        Ok(refusals)
    }

    /// A client that the run has used, whose session and cached routes are old, or a new one.
    fn draw_client(&self) -> String {
        let mut known = Vec::from_iter(self.clients.history().into_keys());
        let new = format!("{CLIENT}_reuse_{}", known.len());
        known.retain(|client| !self.clients.uses_postgres(client));
        if known.is_empty() || self.draw(2) == 0 { new } else { known.swap_remove(self.draw(known.len())) }
    }

    /// The removals that fit the table. A TRUNCATE is the most frequent, because it keeps the regions.
    fn removals(&self, table: &TableDef) -> Vec<Removal> {
        let mut removals = vec![Removal::Table];
        if table.schema.source().is_none() {
            removals.extend([Removal::Delete, Removal::Truncate, Removal::Truncate, Removal::TruncatePinned]);
            removals.extend(spare_column(table).map(|_| Removal::Column));
        }
        if !table.schema.indexes().is_empty() {
            removals.push(Removal::Indexes);
        }
        if !self.readers(table).is_empty() {
            removals.push(Removal::Readers);
        }
        removals
    }

    /// Returns the statements that restore what it has dropped.
    async fn remove(&self, table: &TableDef, removal: Removal) -> Result<Vec<String>, Failed> {
        let name = quoted(&table.name);
        let (statements, restorations) = match removal {
            Removal::Delete => (vec![format!("DELETE FROM {name}")], Vec::new()),
            Removal::Truncate => (vec![format!("TRUNCATE TABLE {name}")], Vec::new()),
            Removal::TruncatePinned => (
                vec![format!("ADMIN PIN TABLE {name} AS {PIN}"), format!("TRUNCATE TABLE {name}")],
                vec![format!("ADMIN UNPIN TABLE {name} AS {PIN}")],
            ),
            Removal::Column => {
                let column = spare_column(table).expect("the removal fits the table");
                let (field, of) = (quoted(&column.name), column.column_type);
                (
                    vec![format!("ALTER TABLE {name} DROP COLUMN IF EXISTS {field}")],
                    vec![format!("ALTER TABLE {name} ADD COLUMN {field} {of}")],
                )
            }
            Removal::Indexes => {
                let indexes = table.schema.indexes().iter();
                let drops = indexes.map(|index| format!("DROP INDEX IF EXISTS {} ON {name}", quoted(&index.name)));
                (drops.collect(), create_index_statements(table))
            }
            Removal::Readers => {
                let readers = self.readers(table);
                (readers.iter().rev().map(drop_statement).collect(), self.definitions(&readers).await?)
            }
            Removal::Table => {
                let mut restorations = vec![create_statement(table, Some(self.replicas_of(table)))];
                restorations.extend(create_index_statements(table));
                restorations.extend(self.definitions(&self.readers(table)).await?);
                (vec![drop_statement(table)], restorations)
            }
        };
        for sql in statements {
            if !self.execute(&sql).await? {
                return Ok(Vec::new());
            }
        }
        Ok(restorations)
    }

    /// Sometimes makes the second use meet what is stored, and not what a process remembers.
    async fn disturb(&self) -> Result<(), Failed> {
        if self.draw(4) == 0 {
            self.converge().await?;
            self.compact().await?;
        }
        if self.draw(6) == 0 {
            self.injector.restart_all(self.draw(2) == 0).await;
            self.converge().await?;
        }
        Ok(())
    }

    /// The views and sinks that read `table`, also through other views. Each follows those that it reads.
    fn readers(&self, table: &TableDef) -> Vec<TableDef> {
        let mut read = self.hub.state().relations().with_readers([table.id].into());
        read.remove(&table.id);
        let mut readers = self.relations();
        readers.retain(|view| read.contains(&view.id) && !self.hub.state().meta.is_successor(view.id));
        readers.sort_unstable_by_key(|view| view.id);
        readers
    }

    /// The statements that create `views` again. A sink takes over its former topic.
    async fn definitions(&self, views: &[TableDef]) -> Result<Vec<String>, Failed> {
        let mut statements = Vec::new();
        for view in views {
            if let Some(sink) = CreateSink::of(view) {
                statements.push(sink.with("reuse_topic", true).to_string());
                continue;
            }
            // The stored query may have the former names of columns.
            let sql = format!("SHOW CREATE MATERIALIZED VIEW {}", quoted(&view.name));
            let shown = self.insist_on(&sql, &async |within| self.clients.execute(CLIENT, &sql, within).await).await?;
            if let Ok(Output::Rows { batches, .. }) = shown
                && let Some(column) = batches.first().and_then(|rows| rows.column_by_name("statement"))
                && let Value::String(statement) = Value::of_cell(column, 0)
            {
                statements.push(statement);
            }
        }
        Ok(statements)
    }

    /// Returns whether the statement has succeeded. Most of these statements are the engine's own texts.
    async fn create_again(&self, sql: &str) -> Result<bool, Failed> {
        let answer = self.insist_on(sql, &async |within| self.clients.execute(CLIENT, sql, within).await).await?;
        if let Err(err @ Error::Invalid { code: Invalid::Syntax, .. }) = &answer {
            self.fail_reuse("a shown definition does not parse", sql, err);
        }
        Ok(answer.is_ok())
    }

    /// A fill at a low rate takes longer than an ending waits.
    async fn lift_rate_limits(&self) -> Result<(), Failed> {
        let views = self.hub.state().views();
        for (_, view) in views.iter().filter(|(table, _)| table.view.iter().any(|def| def.rate_limit.is_some())) {
            self.execute(&format!("ALTER JOB {} UNSET rate_limit", view.job.0)).await?;
        }
        Ok(())
    }

    fn fail_reuse(&self, signature: &str, what: &str, err: &Error) {
        let evidence = vec![format!("{what}: {err}")];
        self.hub.fail(Violation { oracle: ClientOracle::NAME, signature: signature.to_string(), evidence, item: None });
    }

    /// As [`Finale::resend`].
    ///
    /// No request of this ending takes a name that is in use, so only its own earlier attempt can have taken it.
    async fn insist_on<T>(
        &self,
        what: &str,
        send: &impl AsyncFn(Duration) -> engine::Result<T>,
    ) -> Result<engine::Result<T>, Failed> {
        let mut may_have_applied = false;
        let mut check = |err: &Error| {
            if is_taken(err) && !may_have_applied {
                self.fail_reuse("a name is refused after its owner is gone", what, err);
            }
            may_have_applied |= err.may_have_applied();
        };
        self.resend(what, async |within| send(within).await.inspect_err(&mut check)).await
    }

    fn current(&self, name: &str) -> Option<TableDef> {
        self.hub.state().meta.table(name).cloned()
    }

    fn replicas_of(&self, table: &TableDef) -> usize {
        table.regions[0].replicas.len().min(self.nodes().len())
    }
}

fn is_taken(err: &Error) -> bool {
    use Invalid::{DuplicateColumn, DuplicateFile, DuplicateIndex, DuplicateTable};
    matches!(err, Error::Invalid { code: DuplicateTable | DuplicateIndex | DuplicateColumn | DuplicateFile, .. })
}

/// A column that the table can do without for a while. A view or an index may still need it.
fn spare_column(table: &TableDef) -> Option<&Column> {
    let is_field = |column: &&Column| table.schema.column(&column.name).is_some_and(|(at, _)| !table.schema.is_key(at));
    table.schema.visible_columns().filter(is_field).last()
}

/// The first rows of a few keys that each region has had, also of deleted ones. None: clients have written no row.
fn former_rows(model: &Model, table: &TableDef, choice: usize) -> Option<RecordBatch> {
    let mut rows: Vec<&Row> = Vec::new();
    let regions = table.regions.iter().filter_map(|region| model.region(region.id));
    for region in regions.filter(|region| region.newest().is_some_and(|schema| schema.version == table.schema.version))
    {
        let mut keys = Vec::from_iter(region.written(Sequence(0), region.sequence()));
        keys.sort_unstable();
        keys.dedup();
        let first = choice % keys.len().max(1);
        keys.rotate_left(first);
        rows.extend(keys.into_iter().filter_map(|key| region.history(key).find_map(|(_, row)| row)).take(KEYS));
    }
    if rows.is_empty() || table.schema.source().is_some() {
        return None;
    }

    let array = |column: &Column| {
        let cells = Vec::from_iter(rows.iter().map(|row| row.get(&column.id).cloned().unwrap_or(Value::Null)));
        (column.name.clone(), Value::to_array(&cells, column.column_type))
    };
    RecordBatch::try_from_iter(table.schema.visible_columns().map(array)).ok()
}
