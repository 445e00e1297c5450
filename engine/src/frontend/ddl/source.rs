//! The statements of sources, and `sys.sources`. A source is a table, so CREATE, DROP and PAUSE are procedures on a
//! table.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, RecordBatch, UInt64Array};
use arrow::datatypes::{Schema as ArrowSchema, SchemaRef};
use futures::TryStreamExt as _;
use futures::future::BoxFuture;
use seedbed_io::runtime::Instant;

use crate::access::Role;
use crate::catalog::{CreateTable, RegionDef, TableDef};
use crate::error::{Error, Invalid, Result};
use crate::frontend::deadline::Deadline;
use crate::frontend::read::scan::{RegionTable, field};
use crate::frontend::route::mismatch;
use crate::frontend::system::{batch, texts};
use crate::frontend::{Frontend, Output, Session};
use crate::protocol::cluster::ClusterChange;
use crate::protocol::meta::MetaRequest;
use crate::protocol::source::{Ends, Progress, SourceStatus};
use crate::protocol::{RegionRequest, Response};
use crate::sql::{Statement, parse, suggest};
use crate::task::join_all;
use crate::types::{Alteration, SourceControl, SourceDef, StartAt, Value, encode_key};

/// A row of `sys.sources`.
struct Row<'a> {
    table: &'a TableDef,
    source: &'a SourceDef,
    state: &'static str,
    partition: Option<u64>,
    next: Option<u64>,
    end: Option<u64>,
    skipped: Option<u64>,
    error: Option<String>,
}

/// What the regions of a source report.
#[derive(Default)]
struct Status {
    /// By number.
    regions: Vec<Progress>,
    /// See [`SourceStatus::ends`].
    ends: Vec<Option<u64>>,
    /// See [`SourceStatus::errors`].
    errors: Vec<(Option<u32>, String)>,
}

impl Session {
    /// Only an admin may drop, truncate or alter a source or a sink, also by the statements of tables and views.
    pub(in crate::frontend) async fn guard_topics(&self, statement: &Statement, deadline: Deadline) -> Result<()> {
        let name = match statement {
            _ if self.login().is_none() => return Ok(()),
            Statement::DropTable { name, .. }
            | Statement::DropView { name, .. }
            | Statement::TruncateTable { name } => name,
            Statement::AlterTable(alter) => &alter.name,
            Statement::ChangeCluster(ClusterChange::SetReplicas { name, .. }) => name,
            _ => return Ok(()),
        };
        match self.frontend().routes().table_now(name, deadline).await {
            Ok(table) if table.schema.source().is_some() => {
                self.frontend().require(Role::Admin, &format!("{} of a source", statement.class().name), deadline).await
            }
            Ok(table) if table.schema.sink().is_some() => {
                self.frontend().require(Role::Admin, &format!("{} of a sink", statement.class().name), deadline).await
            }
            Ok(_) | Err(Error::Invalid { code: Invalid::UnknownTable | Invalid::ViewNotReady, .. }) => Ok(()),
            Err(err) => Err(err),
        }
    }

    /// Creates the table. With `start = 'latest'` it then waits until the first offsets are stored, so that the source
    /// gets every message that is produced after the statement.
    pub(in crate::frontend) async fn create_source(&self, table: CreateTable, deadline: Deadline) -> Result<Output> {
        let frontend = self.frontend();
        let source = table.schema.source().expect("the caller has checked that");
        frontend.check_broker(&source.broker)?;
        self.change_table(|request| MetaRequest::CreateTable { table: table.clone(), request }, deadline).await?;
        if source.start == StartAt::Latest {
            frontend.until_started(&table.name, deadline).await.map_err(|err| Error::Unknown {
                message: format!("source {} exists, but has not found the end of its topic yet: {err}", table.name),
            })?;
        }
        Ok(Output::Done)
    }

    /// Runs the CREATE SOURCE in `sql`, but the source starts paused. A restore then gives it its rows and offsets.
    pub async fn create_paused_source(&self, sql: &str, within: Duration) -> Result<()> {
        let deadline = Deadline::after(within);
        self.frontend().require(Role::Admin, "a restore", deadline).await?;
        let Statement::CreateTable(table) = parse(sql)? else {
            return Err(Error::invalid(Invalid::Syntax, "the statement is not a CREATE SOURCE"));
        };
        let now = self.frontend().shared.clock.now();
        let mut table = table.resolve(&self.frontend().planner().evaluator(now).within(deadline.budget()))?;
        let Some(source) = table.schema.source().cloned() else {
            return Err(Error::invalid(Invalid::Syntax, format!("{} is a table, not a source", table.name)));
        };

        table.schema = table.schema.with_source(SourceDef { is_paused: true, ..source })?;
        self.create_source(table, deadline).await.map(drop)
    }

    /// An error if `name` is a table or a view that is not a source.
    pub(in crate::frontend) async fn check_source(&self, name: &str, deadline: Deadline) -> Result<()> {
        match self.frontend().routes().table_now(name, deadline).await {
            Ok(table) => source_of(&table).map(drop),
            Err(Error::Invalid { code: Invalid::UnknownTable, .. }) => Ok(()),
            Err(err) => Err(err),
        }
    }

    pub(in crate::frontend) async fn control_source(
        &self,
        name: &str,
        control: SourceControl,
        deadline: Deadline,
    ) -> Result<Output> {
        let alterations = |table: &TableDef| {
            source_of(table)?;
            if let SourceControl::Decimals(_) = control {
                let format = table.schema.source_reading().format;
                format.check_decimals().map_err(|message| Error::invalid(Invalid::Option, message))?;
            }
            Ok(vec![Alteration::ControlSource(control)])
        };
        self.alter(name, deadline, alterations).await
    }
}

impl Frontend {
    /// Fails if the node's configuration does not name this broker.
    pub(in crate::frontend) fn check_broker(&self, name: &String) -> Result<()> {
        let Some(known) = self.shared.brokers.as_ref().filter(|known| !known.contains(name)) else { return Ok(()) };
        let others = suggest(name, known.iter().map(String::as_str));
        Err(Error::invalid(Invalid::Option, format!("the node's configuration has no table [brokers.{name}]{others}")))
    }

    /// The cells of the current rows that have these keys.
    pub(crate) fn rows_by_key<'a>(
        &'a self,
        table: Arc<TableDef>,
        keys: &'a BTreeSet<Vec<Value>>,
        within: Duration,
    ) -> BoxFuture<'a, Result<Vec<Vec<Value>>>> {
        Box::pin(async move {
            let columns = table.schema.columns();
            let types = Vec::from_iter(table.schema.key().into_iter().map(|at| columns[at].column_type));
            let keys = keys.iter().map(|key| encode_key(key, &types)).collect();
            let fields = Arc::new(ArrowSchema::new(Vec::from_iter(columns.iter().map(field))));
            let scan = RegionTable::target(self.clone(), table, Some(keys), self.snapshot(), Deadline::after(within));

            let mut batches = scan.read(fields, Vec::new())?;
            let mut rows = Vec::new();
            while let Some(batch) = batches.try_next().await? {
                let cells = |at| batch.columns().iter().map(|column| Value::of_cell(column, at)).collect::<Vec<_>>();
                rows.extend((0..batch.num_rows()).map(cells));
            }
            Ok(rows)
        })
    }

    /// Waits until the table has every message that the topic has now.
    pub(in crate::frontend) async fn wait_for_source(&self, name: &str, deadline: Deadline) -> Result<Output> {
        let mut backoff = self.options().pauses();
        let began = Instant::now();
        let mut last = Status::default();
        let mut ends: Vec<Option<u64>> = Vec::new();
        loop {
            let table = self.routes().table_now(name, deadline).await?;
            let source = source_of(&table)?;
            let timed_out = |status: &Status| late(format!("source {name} to catch up"), source, status);
            let asked = Ends::Intact { age_ms_max: began.elapsed().as_millis() as u64 };
            last = match self.source_status(&table.regions, asked, deadline).await {
                Err(Error::Deadline { .. }) if !last.errors.is_empty() => return Err(timed_out(&last)),
                status => status?,
            };
            let regions = &last.regions;
            check_running(name, source, &regions[0])?;

            // The least end counts: a busy topic does not move the goal, but a truncation does.
            ends.resize(ends.len().max(last.ends.len()), None);
            ends.iter_mut().zip(&last.ends).for_each(|(end, now)| *end = end.iter().chain(now).min().copied());
            let is_read = |(partition, end): (u32, &Option<u64>)| {
                // During a restart, some offsets still count lost messages.
                let restarts = regions[0].track(partition).restarts;
                regions.iter().all(|region| region.track(partition).restarts == restarts)
                    && end.is_some()
                    && Progress::least(regions, partition) >= *end
            };
            if !ends.is_empty() && (0..).zip(&ends).all(is_read) {
                return Ok(Output::Done);
            }
            if !deadline.pause(&mut backoff).await {
                return Err(timed_out(&last));
            }
        }
    }

    async fn until_started(&self, name: &str, deadline: Deadline) -> Result<()> {
        let mut backoff = self.options().pauses();
        loop {
            let table = self.routes().table_now(name, deadline).await?;
            // With IF NOT EXISTS it may be another table.
            let Some(source) = table.schema.source().filter(|source| !source.is_paused) else { return Ok(()) };
            let status = self.source_status(&table.regions[..1], Ends::None, deadline).await?;
            let first = &status.regions[0];
            let has_offsets = first.next(0).is_some() && first.tracks.values().all(|track| track.pending.is_none());
            if has_offsets || first.offsets.stop_of(source).is_some() {
                return Ok(());
            }
            if !deadline.pause(&mut backoff).await {
                return Err(late("the broker".to_string(), source, &status));
            }
        }
    }

    /// One row for each partition of each source. A source whose partitions are not known has one row.
    pub(in crate::frontend) async fn sources(&self, deadline: Deadline) -> Result<(SchemaRef, RecordBatch)> {
        let mut tables = self.routes().tables(deadline).await?;
        tables.retain(|table| table.schema.source().is_some());
        let soon = self.soon(deadline);
        let answers = join_all(tables.iter().map(|table| self.source_status(&table.regions, Ends::Latest, soon))).await;
        let mut rows = Vec::new();
        for (table, answer) in tables.iter().zip(answers) {
            rows.extend(rows_of(table, source_of(table)?, answer));
        }
        let number =
            |value: fn(&Row) -> Option<u64>| -> ArrayRef { Arc::new(rows.iter().map(value).collect::<UInt64Array>()) };
        batch(vec![
            ("source_name", false, texts(rows.iter().map(|row| Some(row.table.name.clone())))),
            ("broker", false, texts(rows.iter().map(|row| Some(row.source.broker.clone())))),
            ("topic", false, texts(rows.iter().map(|row| Some(row.source.topic.clone())))),
            ("state", false, texts(rows.iter().map(|row| Some(row.state.to_string())))),
            ("partition", true, number(|row| row.partition)),
            ("next_offset", true, number(|row| row.next)),
            ("end_offset", true, number(|row| row.end)),
            ("lag", true, number(|row| Some(row.end?.saturating_sub(row.next?)))),
            ("skipped", true, number(|row| row.skipped)),
            ("last_error", true, texts(rows.iter().map(|row| row.error.clone()))),
        ])
    }

    async fn source_status(&self, regions: &[RegionDef], ends: Ends, deadline: Deadline) -> Result<Status> {
        let asked = regions.iter().map(|region| async move {
            self.routes().region(region, &RegionRequest::Progress { ends }.to(region.id), deadline).await.result
        });
        let mut status = Status::default();
        for answer in join_all(asked).await {
            match answer? {
                // Only region 0 has ends and errors.
                Response::Progress(SourceStatus { offsets, ends, errors }, tracks) => {
                    status.regions.push(Progress { offsets, tracks });
                    status.ends.extend(ends);
                    status.errors.extend(errors);
                }
                other => return Err(mismatch(&other)),
            }
        }
        Ok(status)
    }
}

fn rows_of<'a>(table: &'a TableDef, source: &'a SourceDef, answer: Result<Status>) -> Vec<Row<'a>> {
    let bare =
        |state, error| Row { table, source, state, partition: None, next: None, end: None, skipped: None, error };
    let Status { regions, ends, errors } = match answer {
        Ok(status) => status,
        Err(err) => return vec![bare("unknown", Some(err.to_string()))],
    };
    let offsets = &regions[0].offsets;
    let row = |partition: Option<u32>| {
        let stored = partition.filter(|at| regions[0].next(*at).is_some()).map(|at| &offsets.partitions[at as usize]);
        let retried = errors.iter().rfind(|(of, _)| of.is_none() || *of == partition).map(|(_, error)| error.clone());
        let skipped = stored.and_then(|stored| stored.last_skipped.clone());
        let (state, error) = match offsets.stop_of(source) {
            Some(stopped) => ("stopped", Some(stopped.reason.clone())),
            None if source.is_paused => ("paused", skipped),
            None if retried.is_some() => ("retrying", retried),
            None if stored.is_none() => ("starting", None),
            None => ("running", skipped),
        };
        Row {
            partition: partition.map(u64::from),
            next: partition.and_then(|at| Progress::least(&regions, at)),
            end: partition.and_then(|at| *ends.get(at as usize)?),
            skipped: stored.map(|stored| stored.skipped),
            ..bare(state, error)
        }
    };
    match offsets.partitions.len().max(ends.len()) as u32 {
        0 => vec![row(None)],
        partitions => (0..partitions).map(Some).map(row).collect(),
    }
}

fn source_of(table: &TableDef) -> Result<&SourceDef> {
    table.schema.source().ok_or_else(|| {
        let kind = if table.view.is_some() { "a materialized view" } else { "a table" };
        Error::invalid(Invalid::UnknownTable, format!("{} is {kind}, not a source", table.name))
    })
}

/// An error if region 0 has stored a stop.
fn check_running(name: &str, source: &SourceDef, first: &Progress) -> Result<()> {
    let Some(stopped) = first.offsets.stop_of(source) else { return Ok(()) };
    Err(Error::invalid(Invalid::SourceStopped, format!("source {name} has stopped at {}", stopped.reason)))
}

fn late(what: String, source: &SourceDef, status: &Status) -> Error {
    let waiting_for = match status.errors.first() {
        _ if source.is_paused => format!("{what} (it is paused)"),
        Some((_, error)) => format!("{what} (last: {error})"),
        None => what,
    };
    Error::Deadline { waiting_for }
}
