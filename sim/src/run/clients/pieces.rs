//! A `load` step with `pieces`: the engine's own [`Loader`] ingests the rows as one Parquet file, is interrupted, and resumes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arrow::array::RecordBatch;
use bytes::Bytes;
use engine::catalog::TableDef;
use engine::frontend::Output;
use engine::frontend::ingest::{Destination, Loader, ParquetFile};
use engine::protocol::load::{LoadAnswer, LoadRequest};
use engine::{Error, Result};
use futures::future::BoxFuture;
use parquet::arrow::ArrowWriter;
use parquet::errors::ParquetError;

use super::Clients;
use crate::run::hub::now;

/// The client waits so long for the piece at which it is interrupted. Some regions may have it by then, or get it later.
const INTERRUPTED_AFTER: Duration = Duration::from_millis(8);

/// A client's way to the cluster.
struct Sender<'a> {
    clients: &'a Clients,
    client: &'a str,
    deadline: Duration,
    was_interrupted: AtomicBool,
}

// Without `#[async_trait]`, which makes the proof that this future is `Send` slow to compile.
impl Destination for Sender<'_> {
    fn send<'s: 'f, 'f>(&'s self, request: LoadRequest) -> BoxFuture<'f, Result<LoadAnswer>> {
        self.forward(request)
    }
}

impl Sender<'_> {
    fn forward(&self, request: LoadRequest) -> BoxFuture<'_, Result<LoadAnswer>> {
        Box::pin(async move {
            let (session, left) = (self.clients.session(self.client), self.deadline.saturating_sub(now()));
            let LoadRequest::Write { table: (table, _), piece, .. } = &request else {
                return session.load(request, left).await;
            };
            let rows = piece.rows.end - piece.rows.start;
            let interrupts =
                piece.rows.contains(&(piece.total / 2)) && !self.was_interrupted.swap(true, Ordering::Relaxed);
            let followed = self.clients.hub.load(self.client, table, rows, true);
            let within = if interrupts { left.min(INTERRUPTED_AFTER) } else { left };
            let answer = followed.run(&session, session.load(request, within)).await;
            followed.answered(answer.as_ref().map(|_| Output::Affected(rows)).as_ref().map_err(|err| *err));
            if interrupts { Err(Error::Stopped) } else { answer }
        })
    }
}

impl Clients {
    /// Ingests `batches` as the file `name`, in pieces of `piece_rows` rows. Returns the number of rows.
    pub(crate) async fn ingest_in_pieces(
        &self,
        client: &str,
        (table, name): (&TableDef, &str),
        batches: &[RecordBatch],
        piece_rows: u64,
        within: Duration,
    ) -> Result<u64> {
        if batches.is_empty() {
            return Ok(0);
        }
        let content =
            parquet(batches).map_err(|err| Error::Unknown { message: format!("cannot encode the rows: {err}") })?;
        let began = now();
        let pending = self.hub.state().begin_load(&table.name, batches, Some(name));
        let asked = self.asks(client, &format!("ingest {name} into {} in pieces", table.name));
        let sender =
            Sender { clients: self, client, deadline: now() + within, was_interrupted: AtomicBool::new(false) };
        let file = ParquetFile::new(name, content);
        let ingest = || async {
            Loader::new(&sender, &table.name, false).await?.with_piece_rows(piece_rows).load(&file, &mut |_| {}).await
        };
        let rows = match ingest().await {
            Err(Error::Stopped) => ingest().await,
            rows => rows,
        };
        let told = rows.as_ref().map_or_else(|err| err.code().to_string(), |rows| format!("{rows} rows"));
        self.answered_with(asked, &told, &rows);
        // After any error, some pieces may be written.
        if let Ok(rows) = rows {
            self.hub.check(|state| state.end_in_ledger(pending, Ok(&Output::Affected(rows))));
        }
        rows.inspect(|rows| self.hub.ingested(began, table.id, name, *rows))
    }
}

/// A file with a row group for each batch. There is at least one.
fn parquet(batches: &[RecordBatch]) -> Result<Bytes, ParquetError> {
    let mut writer = ArrowWriter::try_new(Vec::new(), batches[0].schema(), None)?;
    for batch in batches {
        writer.write(batch)?;
        writer.flush()?;
    }
    Ok(writer.into_inner()?.into())
}
