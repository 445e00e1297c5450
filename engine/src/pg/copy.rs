//! `COPY .. FROM STDIN` and `COPY .. TO STDOUT`, in PostgreSQL's CSV and text formats.
//!
//! COPY FROM is one write, up to `write_batch_bytes` of text. There is no transaction around the writes of a larger
//! one. Its error says how many rows were written.
//!
//! In that size, each field counts with 4 more bytes, and an omitted column with its default. The rows that are
//! not written yet count in the node's budget (`frontend::write::budget`).
//!
//! A byte order mark, CRLF and blank lines are accepted, and spaces are part of a text.
//! An integer column accepts `2.0`, but no other fraction and no exponent.

mod batch;
mod format;
mod reader;
mod statement;

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use arrow::datatypes::Schema;
use pgwire::messages::PgWireFrontendMessage as Frontend;
use pgwire::messages::copy::{CopyData, CopyDone, CopyInResponse, CopyOutResponse};

use self::batch::Batch;
use self::format::{Format, Header};
use self::reader::Reader;
pub(super) use self::statement::{Copy, parse};
use super::cancel::cancelled;
use super::connection::Connection;
use super::failure::{Failure, OUTCOME_UNKNOWN, Outcome};
use super::wire::Incoming;
use crate::access::Role;
use crate::error::{Error, Invalid};
use crate::frontend::Collecting;
use crate::sql::Statement;
use crate::types::row_bytes;

/// A message is parsed in pieces of this size, so that a large one does not become rows all at once.
const PIECE_BYTES: usize = 64 << 10;

/// The rows of the next write. They take far less memory in columns than as records.
#[derive(Default)]
struct Collected {
    batches: Vec<RecordBatch>,
    /// The line of each row.
    lines: Vec<u64>,
    bytes: u64,
    share: Collecting,
}

impl Collected {
    /// Moves the records of `batch` here.
    fn add(&mut self, batch: &mut Batch) -> Outcome<()> {
        self.bytes += batch.omitted_bytes() as u64;
        if let Some((rows, lines)) = batch.take()? {
            self.bytes += row_bytes(&rows).into_iter().sum::<usize>() as u64;
            self.batches.push(rows);
            self.lines.extend(lines);
        }
        Ok(())
    }
}

impl Connection<'_> {
    pub(crate) async fn copy(&mut self, copy: Copy) -> Outcome<()> {
        let rows = match copy {
            Copy::From { table, columns, format } => self.copy_from(table, columns, format).await?,
            Copy::To { query, format } => self.copy_to(query, &format).await?,
        };
        self.complete(format!("COPY {rows}"))
    }

    async fn copy_to(&mut self, query: Statement, format: &Format) -> Outcome<u64> {
        let mut cursor = self.statement(query).await?.expect("a query has rows");
        let names: Vec<String> = cursor.columns.iter().map(|column| column.name.clone()).collect();
        let are_quoted = format.force_quote.among(&names)?;
        self.wire.send(&CopyOutResponse::new(0, names.len() as i16, vec![0; names.len()]))?;
        if format.header != Header::None {
            let mut line = String::new();
            names.iter().enumerate().for_each(|(at, name)| format.write(at, Some(name), false, &mut line));
            self.wire.send(&CopyData::new((line + "\n").into()))?;
        }
        let mut rows = 0;
        while cursor.advance(&self.cancel, self.wire).await? {
            let mut line = String::new();
            for (at, is_quoted) in are_quoted.iter().enumerate() {
                format.write(at, cursor.text(at, true)?, *is_quoted, &mut line);
            }
            self.wire.send(&CopyData::new((line + "\n").into()))?;
            self.wire.flush_if_full().await?;
            rows += 1;
        }
        self.wire.send(&CopyDone::new())?;
        Ok(rows)
    }

    async fn copy_from(&mut self, table: String, columns: Option<Vec<String>>, format: Format) -> Outcome<u64> {
        let within = self.settings.timeout();
        self.check_writable("COPY FROM")?;
        self.session.check_role(Role::ReadWrite, "COPY FROM", within).await?;
        let table = self.session.definition(&table, within).await?;
        table.check_own()?;
        let mut batch = Batch::new(&table, columns, &format)?;
        self.wire.send(&CopyInResponse::new(0, batch.width() as i16, vec![0; batch.width()]))?;
        self.wire.flush().await?;
        let mut written = 0;
        match self.load(Reader::new(format, self.message_bytes), &mut batch, &mut written).await {
            Ok(()) => Ok(written),
            Err(failure) if written == 0 || failure.is_fatal => Err(failure),
            Err(Failure { message, .. }) => {
                let message =
                    format!("[partial] COPY wrote the first {written} rows, which stay, and then failed: {message}");
                Err(Failure { state: OUTCOME_UNKNOWN, message, is_fatal: false })
            }
        }
    }

    /// Writes the client's data up to its CopyDone, and counts the rows in `written`.
    async fn load(&mut self, mut reader: Reader, batch: &mut Batch, written: &mut u64) -> Outcome<()> {
        let atomic_bytes = self.session.frontend().options().atomic_bytes();
        let mut collected = Collected::default();
        loop {
            let message = self.wire.receive(self.message_bytes).await?;
            self.cancel.check()?;
            match message {
                Incoming::Message(Frontend::CopyData(CopyData { data, .. })) => {
                    for piece in data.chunks(PIECE_BYTES) {
                        for record in reader.feed(piece, false)? {
                            batch.push(record)?;
                            if batch.rows() >= self.batch_rows || batch.bytes() >= self.message_bytes {
                                collected.add(batch)?;
                            }
                            if collected.bytes > atomic_bytes {
                                *written += self.write(batch.table(), std::mem::take(&mut collected)).await?;
                            }
                        }
                        self.reserve(&mut collected, batch.bytes() + reader.pending_bytes()).await?;
                    }
                }
                Incoming::Message(Frontend::CopyDone(_)) => {
                    reader.feed(&[], true)?.into_iter().try_for_each(|record| batch.push(record))?;
                    collected.add(batch)?;
                    *written += self.write(batch.table(), collected).await?;
                    return Ok(());
                }
                Incoming::Message(Frontend::CopyFail(fail)) => {
                    return Err(Failure::new(
                        "57014",
                        Invalid::Request,
                        format!("the client aborted COPY: {}", fail.message),
                    ));
                }
                // A driver may send them before it knows that its statement is a COPY.
                Incoming::Message(Frontend::Flush(_) | Frontend::Sync(_)) => {}
                _ => return Err(Failure::protocol("expected the data of COPY").fatal()),
            }
        }
    }

    /// Waits until the node has memory for the `collected` rows, and for `more` bytes of input.
    async fn reserve(&mut self, collected: &mut Collected, more: usize) -> Outcome<()> {
        let bytes = collected.bytes as usize + size_of_val(&collected.lines[..]) + more;
        if !collected.share.covers(bytes) {
            let growing = collected.share.grow(self.session.frontend(), bytes, self.settings.timeout());
            self.cancel.unless_requested(growing).await.ok_or_else(cancelled)??;
        }
        Ok(())
    }

    async fn write(&mut self, table: &str, Collected { batches, lines, share: _share, .. }: Collected) -> Outcome<u64> {
        let Some(first) = batches.first() else { return Ok(0) };
        // A column is nullable only in the batches in which it has a NULL.
        let fields = first.schema_ref().fields().iter().map(|field| field.as_ref().clone().with_nullable(true));
        let schema = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
        let rows =
            concat_batches(&schema, &batches).map_err(|err| Error::invalid(Invalid::OutOfRange, err.to_string()))?;
        drop(batches);
        let result = self.session.insert_within(table, rows, self.settings.timeout()).await;
        let result = result.map_err(|err: Error| Failure::from(batch::with_line(err, &lines)));
        if result.as_ref().err().is_none_or(|failure| failure.state == OUTCOME_UNKNOWN) {
            self.block.note_write();
        }
        result
    }
}
