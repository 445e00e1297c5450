//! The statements of sources, and `sys.sources`. A source is a table, so CREATE, DROP and PAUSE are procedures on a table.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, UInt64Array};
use arrow::datatypes::SchemaRef;
use futures::future::join_all;

use super::deadline::Deadline;
use super::route::mismatch;
use super::system::{batch, texts};
use super::{Frontend, Output, Session};
use crate::catalog::{CreateTable, RegionDef, TableDef};
use crate::error::{Error, Invalid, Result};
use crate::protocol::meta::MetaRequest;
use crate::protocol::source::{Offsets, SourceStatus};
use crate::protocol::{Request, Response};
use crate::sql::suggest;
use crate::types::{Alteration, SourceControl, SourceDef, StartAt};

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

impl Session {
    /// Creates the table. With `start = 'latest'` it then waits until the first offsets are stored, so that the source gets every
    /// message that is produced after the statement.
    pub(super) async fn create_source(&self, table: CreateTable, deadline: Deadline) -> Result<Output> {
        let frontend = self.frontend();
        let source = table.schema.source().expect("the caller has checked that");
        if let Some(known) = frontend.shared.brokers.as_ref().filter(|known| !known.contains(&source.broker)) {
            let (name, others) = (&source.broker, suggest(&source.broker, known.iter().map(String::as_str)));
            let message = format!("the node's configuration has no table [brokers.{name}]{others}");
            return Err(Error::invalid(Invalid::Option, message));
        }
        self.change_table(|request| MetaRequest::CreateTable { table: table.clone(), request }, deadline).await?;
        if source.start == StartAt::Latest {
            frontend.until_started(&table.name, deadline).await.map_err(|err| Error::Unknown {
                message: format!("source {} exists, but has not found the end of its topic yet: {err}", table.name),
            })?;
        }
        Ok(Output::Done)
    }

    /// An error if `name` is a table or a view that is not a source.
    pub(super) async fn check_source(&self, name: &str, deadline: Deadline) -> Result<()> {
        match self.frontend().routes().table_now(name, deadline).await {
            Ok(table) => source_of(&table).map(drop),
            Err(Error::Invalid { code: Invalid::UnknownTable, .. }) => Ok(()),
            Err(err) => Err(err),
        }
    }

    pub(super) async fn control_source(
        &self,
        name: &str,
        control: SourceControl,
        deadline: Deadline,
    ) -> Result<Output> {
        self.alter(name, deadline, |table| source_of(table).map(|_| vec![Alteration::ControlSource(control)])).await
    }
}

impl Frontend {
    /// Waits until the table has every message that the topic has now.
    pub(super) async fn wait_for_source(&self, name: &str, deadline: Deadline) -> Result<Output> {
        let mut backoff = self.options().pauses();
        let mut ends: Vec<Option<u64>> = Vec::new();
        loop {
            let table = self.routes().table_now(name, deadline).await?;
            let source = source_of(&table)?;
            let needs_ends = ends.is_empty() || ends.contains(&None);
            let regions = self.source_status(&table, needs_ends, deadline).await?;
            // The first end that is known of a partition counts, so a busy topic does not move the goal.
            ends.resize(ends.len().max(regions[0].ends.len()), None);
            ends.iter_mut().zip(&regions[0].ends).for_each(|(end, now)| *end = end.or(*now));
            let offsets = || regions.iter().map(|region| &region.offsets);
            let is_read =
                |(partition, end): (u32, &Option<u64>)| end.is_some() && Offsets::least(offsets(), partition) >= *end;
            if let Some(stopped) = regions[0].offsets.stop_of(source) {
                let message = format!("source {name} has stopped at {}", stopped.reason);
                return Err(Error::invalid(Invalid::SourceStopped, message));
            }
            if !ends.is_empty() && (0..).zip(&ends).all(is_read) {
                return Ok(Output::Done);
            }
            if !deadline.pause(&mut backoff).await {
                return Err(late(format!("source {name} to catch up"), source, &regions[0]));
            }
        }
    }

    async fn until_started(&self, name: &str, deadline: Deadline) -> Result<()> {
        let mut backoff = self.options().pauses();
        loop {
            let table = self.routes().table_now(name, deadline).await?;
            // With IF NOT EXISTS it may be another table.
            let Some(source) = table.schema.source().filter(|source| !source.is_paused) else { return Ok(()) };
            let status = self.region_status(&table.regions[0], false, deadline).await?;
            if !status.offsets.partitions.is_empty() {
                return Ok(());
            }
            if !deadline.pause(&mut backoff).await {
                return Err(late("the broker".to_string(), source, &status));
            }
        }
    }

    /// One row for each partition of each source. A source whose partitions are not known has one row.
    pub(super) async fn sources(&self, deadline: Deadline) -> Result<(SchemaRef, RecordBatch)> {
        let mut tables = self.routes().tables(deadline).await?;
        tables.retain(|table| table.schema.source().is_some());
        let soon = self.soon(deadline);
        let answers = join_all(tables.iter().map(|table| self.source_status(table, true, soon))).await;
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

    /// The status of each region, by number.
    async fn source_status(&self, table: &TableDef, with_ends: bool, deadline: Deadline) -> Result<Vec<SourceStatus>> {
        let asked = table.regions.iter().map(|region| self.region_status(region, with_ends, deadline));
        join_all(asked).await.into_iter().collect()
    }

    async fn region_status(&self, region: &RegionDef, with_ends: bool, deadline: Deadline) -> Result<SourceStatus> {
        match self.routes().region(region, &Request::Offsets { region: region.id, with_ends }, deadline).await.result? {
            Response::Offsets(status) => Ok(status),
            other => Err(mismatch(&other)),
        }
    }
}

fn rows_of<'a>(table: &'a TableDef, source: &'a SourceDef, answer: Result<Vec<SourceStatus>>) -> Vec<Row<'a>> {
    let bare =
        |state, error| Row { table, source, state, partition: None, next: None, end: None, skipped: None, error };
    let regions = match answer {
        Ok(regions) => regions,
        Err(err) => return vec![bare("unknown", Some(err.to_string()))],
    };
    let SourceStatus { offsets, ends, errors } = &regions[0];
    let row = |partition: Option<u32>| {
        let stored = partition.and_then(|partition| offsets.partitions.get(partition as usize));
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
            next: partition.and_then(|at| Offsets::least(regions.iter().map(|region| &region.offsets), at)),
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

fn late(what: String, source: &SourceDef, status: &SourceStatus) -> Error {
    let waiting_for = match status.errors.first() {
        _ if source.is_paused => format!("{what} (it is paused)"),
        Some((_, error)) => format!("{what} (last: {error})"),
        None => what,
    };
    Error::Deadline { waiting_for }
}
