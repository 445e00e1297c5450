//! `COPY .. FROM STDIN` and `COPY .. TO STDOUT`, in PostgreSQL's CSV and text formats.
//!
//! COPY FROM writes a batch at a time, and there is no transaction around the batches. Its error says how many rows were written.

mod batch;
mod format;
mod reader;
mod statement;

use pgwire::messages::PgWireFrontendMessage as Frontend;
use pgwire::messages::copy::{CopyData, CopyDone, CopyInResponse, CopyOutResponse};

use self::batch::Batch;
use self::format::{Format, Header};
use self::reader::Reader;
pub(super) use self::statement::{Copy, parse};
use super::connection::Connection;
use super::failure::{Failure, OUTCOME_UNKNOWN, Outcome};
use super::wire::Incoming;
use crate::access::Role;
use crate::error::{Error, Invalid};
use crate::sql::Statement;

/// A message is parsed in pieces of this size, so that a large one does not become rows all at once.
const PIECE_BYTES: usize = 64 << 10;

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
        loop {
            let message = self.wire.receive(self.message_bytes).await?;
            self.cancel.check()?;
            match message {
                Incoming::Message(Frontend::CopyData(CopyData { data, .. })) => {
                    for piece in data.chunks(PIECE_BYTES) {
                        for record in reader.feed(piece, false)? {
                            batch.push(record)?;
                            if batch.rows() >= self.batch_rows || batch.bytes() >= self.message_bytes {
                                *written += self.write(batch).await?;
                            }
                        }
                    }
                }
                Incoming::Message(Frontend::CopyDone(_)) => {
                    reader.feed(&[], true)?.into_iter().try_for_each(|record| batch.push(record))?;
                    *written += self.write(batch).await?;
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

    async fn write(&mut self, batch: &mut Batch) -> Outcome<u64> {
        let Some((rows, lines)) = batch.take()? else { return Ok(0) };
        let result = self.session.insert_within(batch.table(), rows, self.settings.timeout()).await;
        let result = result.map_err(|err: Error| Failure::from(batch::with_line(err, &lines)));
        if result.as_ref().err().is_none_or(|failure| failure.state == OUTCOME_UNKNOWN) {
            self.block.note_write();
        }
        result
    }
}
