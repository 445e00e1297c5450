//! The statements of an ending. They are made from the catalog and the model, and the oracles check them as any other.

use std::collections::BTreeSet;
use std::time::Duration;

use arrow::array::RecordBatch;
use engine::Error;
use engine::catalog::TableDef;
use engine::error::Invalid;
use engine::meta::view::ViewState;
use engine::types::{Column, MergeMode, ProcedureId, Sequence, Value};

use super::Finale;
use crate::facts::Model;
use crate::facts::rows::Row;
use crate::outcome::account::Skip;
use crate::run::clients::quoted;
use crate::run::deadline::Deadline;
use crate::run::hub::now;
use crate::run::steps::{Failed, failed};
use crate::text::in_seconds;

const CLIENT: &str = "ending";

/// The time before a statement is sent again.
const BACKOFF: Duration = Duration::from_millis(200);

impl Finale {
    /// Writes one row to each region of each table, if the region ever had one.
    pub(super) async fn write(&self) -> Result<(), Failed> {
        self.write_as(CLIENT).await
    }

    pub(super) async fn write_as(&self, client: &str) -> Result<(), Failed> {
        for table in self.tables().iter().filter(|table| table.schema.source().is_none()) {
            let choice = self.draw(1 << 16);
            let Some(rows) = changed_rows(&self.hub.state().model, table, choice) else { continue };
            let load = async |within| self.clients.load(client, table, rows.clone(), None, within).await;
            let _ = self.resend(&format!("a write to {}", table.name), load).await?;
        }
        Ok(())
    }

    /// Starts a view and an index on one table. Their fills take a few batches. `options` follow those of the view.
    pub(super) async fn start_fills(&self, options: &str) -> Result<(), Failed> {
        let tables = self.tables();
        let Some(table) = tables.get(self.draw(tables.len())) else { return Ok(()) };
        let rows = self.hub.state().model.rows(table).len() / table.regions.len().max(1);
        let number = self.hub.state().table_names().len();
        let name = quoted(&table.name);

        if let Some(column) = table.schema.visible_columns().last().filter(|_| !appends(table)) {
            self.execute(&format!("CREATE INDEX ending_{number} ON {name} ({})", quoted(&column.name))).await?;
        }
        // A run from stored data does not know its rows, so a limit could make the fill take any time.
        let limit = if rows > 0 { format!(", fill_rate_limit = {}", rows / 2 + 1) } else { String::new() };
        let query = format!("SELECT count(*) AS n FROM {name}");
        let create = format!("CREATE MATERIALIZED VIEW ending_{number} WITH (regions = 1{limit}{options}) AS {query}");
        self.execute(&create).await.map(drop)
    }

    /// Sets the fields to NULL, and then empties one table after the other. A view has to find each row in its state.
    pub(super) async fn retract(&self) -> Result<(), Failed> {
        let mut tables = self.tables();
        let first = self.draw(tables.len());
        tables.rotate_left(first);
        let is_writable = |table: &TableDef| !appends(table) && table.schema.source().is_none();

        for table in tables.iter().filter(|table| is_writable(table) && self.draw(4) > 0) {
            let is_field = |name| table.schema.column(name).is_some_and(|(at, _)| !table.schema.is_key(at));
            let fields = table.schema.visible_columns().filter(|column| column.nullable && is_field(&column.name));
            let nulls = Vec::from_iter(fields.map(|column| format!("{} = NULL", quoted(&column.name))));
            if !nulls.is_empty() {
                self.execute(&format!("UPDATE {} SET {}", quoted(&table.name), nulls.join(", "))).await?;
            }
        }
        for table in &tables {
            self.check_views().await?;
            let name = quoted(&table.name);
            if !(is_writable(table) && self.execute(&format!("DELETE FROM {name}")).await?) {
                self.execute(&format!("TRUNCATE TABLE {name}")).await?;
            }
        }
        Ok(())
    }

    async fn check_views(&self) -> Result<(), Failed> {
        if !self.hub.state().views().is_empty() {
            self.converge().await?;
            self.hub.check(crate::run::hub::State::judge_whole_views);
        }
        Ok(())
    }

    /// Drops the views first, so that their feeders show what they leave behind.
    pub(super) async fn drop_all(&self) -> Result<(), Failed> {
        let views = self.hub.state().views();
        for (view, _) in views.iter().rev() {
            self.execute(&format!("DROP MATERIALIZED VIEW IF EXISTS {} CASCADE", quoted(&view.name))).await?;
        }
        if !views.is_empty() {
            self.converge().await?;
            let regions = self.hub.state().standing();
            crate::run::probes::look_at_views(&self.cluster, &self.hub, &regions).await;
        }
        for table in self.tables() {
            self.execute(&drop_statement(&table)).await?;
        }
        self.until(&|| self.hub.state().meta.tables().next().map(|left| format!("{} still exists", left.name))).await
    }

    /// Sends the statement until its outcome is known. False: it was refused for good.
    pub(super) async fn execute(&self, sql: &str) -> Result<bool, Failed> {
        Ok(self.resend(sql, async |within| self.clients.execute(CLIENT, sql, within).await).await?.is_ok())
    }

    /// Sends a request until it has succeeded, or is refused for good. `send` gets the timeout.
    pub(super) async fn resend<T>(
        &self,
        what: &str,
        mut send: impl AsyncFnMut(Duration) -> engine::Result<T>,
    ) -> Result<engine::Result<T>, Failed> {
        let deadline = Deadline::start(&self.hub);
        let of_others = self.undecided();
        let mut first_late: Option<(Duration, Error)> = None;
        loop {
            let answer = send(self.attempt(&deadline)).await;
            let Err(err) = &answer else {
                if first_late.is_some() && self.bound.get().is_some() {
                    self.hub.tolerates(self.overrun(deadline.waited()));
                }
                self.account(Ok(()));
                return Ok(answer);
            };
            let cause: &Error = if let Error::Partial { cause, .. } = err { cause } else { err };
            // The attempt that timed out may be stuck in its procedure, and make the engine refuse the later ones.
            let may_be_stuck = first_late.is_some() && !self.undecided().is_subset(&of_others);
            if !may_be_stuck && let Some(skip) = self.excuse(cause) {
                self.account(Err(skip));
                self.note(&format!("refused with {}", cause.code()));
                return Ok(answer);
            }

            if deadline.waited() >= self.timeout() {
                let (at, first) = first_late.get_or_insert_with(|| (now(), err.clone()));
                if self.gives_up(&deadline) {
                    return Err(stuck(what, err, *at, first));
                }
            }
            deadline.pause(BACKOFF).await;
        }
    }

    /// The procedures whose statements have no result yet. Meta's own work and the cleanup after a result are not among them.
    fn undecided(&self) -> BTreeSet<ProcedureId> {
        let state = self.hub.state();
        let open = state.meta.procedures().filter(|one| one.request.is_some() && !one.state.is_decided());
        open.map(|one| one.id).collect()
    }

    /// Why the scenario explains a refusal, if it does. Any other refusal must end before the timeout.
    fn excuse(&self, refusal: &Error) -> Option<Skip> {
        if refusal.code() == "storage_full" {
            // A fault that fills a sick node's disk explains nothing, because the majority has room.
            let owed = super::judge::Watch::new(self).owed;
            return owed.regions.values().any(|demands| demands.works == Err(Skip::NoRoom)).then_some(Skip::NoRoom);
        }
        if refusal.code() == Invalid::ViewFailed.code() {
            // The oracle `views` has checked the cause of each.
            let state = self.hub.state();
            let mut views = state.meta.views();
            let is_broken = views.any(|(table, view)| {
                matches!(view.state, ViewState::Failed(_)) || state.relations().may_have_error(table)
            });
            return is_broken.then_some(Skip::Refused);
        }
        // The scenario's options and tables may allow less than an ending asks for.
        matches!(refusal, Error::Invalid { .. }).then_some(Skip::Refused)
    }

    /// The tables and sources of which work is demanded.
    pub(super) fn tables(&self) -> Vec<TableDef> {
        self.relations().into_iter().filter(|table| table.view.is_none()).collect()
    }
}

/// The failure of a request that never ended. It shows the `latest` error first.
///
/// The `first` error, which it got `at` its bound, decides the outcome. Later errors may only follow from that one.
fn stuck(what: &str, latest: &Error, at: Duration, first: &Error) -> Failed {
    let mut text = format!("{what}: {latest}");
    if latest != first {
        text += &format!("\nat its first timeout, at {}: {first}", in_seconds(at));
    }
    failed(first, text)
}

/// The statement that fills a view or a sink again. For a view, `how` precedes its name.
pub(super) fn refill(view: &TableDef, how: &str) -> String {
    match view.schema.sink() {
        Some(_) => format!("REFILL SINK {} WITH (reuse_topic = true)", quoted(&view.name)),
        None => format!("REFILL MATERIALIZED VIEW {how}{}", quoted(&view.name)),
    }
}

/// How statements name the relation.  
pub(super) fn kind_of(table: &TableDef) -> &'static str {
    match (&table.view, table.schema.source()) {
        (Some(_), _) => "MATERIALIZED VIEW",
        (None, Some(_)) => "SOURCE",
        (None, None) => "TABLE",
    }
}

pub(super) fn drop_statement(table: &TableDef) -> String {
    match table.schema.sink() {
        Some(_) => format!("DROP SINK IF EXISTS {}", quoted(&table.name)),
        None => format!("DROP {} IF EXISTS {} CASCADE", kind_of(table), quoted(&table.name)),
    }
}

fn appends(table: &TableDef) -> bool {
    table.schema.options().merge_mode == MergeMode::Append
}

/// A row for each region: the key of one version that it has had, and the other cells of another. So the row fits the
/// table, and usually moves to another group and index entry.
fn changed_rows(model: &Model, table: &TableDef, choice: usize) -> Option<RecordBatch> {
    let mut pairs: Vec<(&Row, &Row)> = Vec::new();
    let regions = table.regions.iter().filter_map(|region| model.region(region.id));
    for region in regions.filter(|region| region.newest().is_some_and(|schema| schema.version == table.schema.version))
    {
        let keys = region.written(Sequence(0), region.sequence());
        let rows: Vec<&Row> = keys.filter_map(|key| region.history(key).find_map(|(_, row)| row)).collect();
        if !rows.is_empty() {
            pairs.push((rows[choice % rows.len()], rows[choice / 256 % rows.len()]));
        }
    }

    let array = |column: &Column| {
        let is_key = table.schema.column(&column.name).is_some_and(|(at, _)| table.schema.is_key(at));
        let rows = pairs.iter().map(|(keyed, other)| if is_key { keyed } else { other });
        let cells: Vec<Value> = rows.map(|row| row.get(&column.id).cloned().unwrap_or(Value::Null)).collect();
        (column.name.clone(), Value::to_array(&cells, column.column_type))
    };
    RecordBatch::try_from_iter(table.schema.visible_columns().map(array)).ok().filter(|rows| rows.num_rows() > 0)
}
