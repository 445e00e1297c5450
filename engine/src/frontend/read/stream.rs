//! Results that a client reads batch by batch, in bounded memory.
//!
//! The first [`BUFFERED_BYTES`] of a result are read before any row is returned. A result within that size therefore
//! behaves as in [`Session::execute`]: it restarts if a table changes meanwhile. A larger result can fail after its
//! first rows.

use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use datafusion::sql::sqlparser::ast;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use seedbed_io::runtime::{Instant, timeout};

use super::query::{bytes, late};
use super::running::StopOnDrop;
use crate::access::Role;
use crate::error::{Error, Invalid, Result};
use crate::frontend::deadline::Deadline;
use crate::frontend::{Frontend, Output, Session};
use crate::sql::Statement;
use crate::types::ViewReads;

const BUFFERED_BYTES: usize = 1 << 20;

type Batches = BoxStream<'static, Result<RecordBatch>>;

/// An [`Output`] whose rows may still have to be read.
#[derive(Debug)]
pub enum Streamed {
    /// The rows of a query.
    Rows(RowStream),
    /// How many rows were written.
    Affected(u64),
    /// The statement has no other result.
    Done,
}

impl From<Output> for Streamed {
    fn from(output: Output) -> Streamed {
        match output {
            Output::Rows { schema, batches } => Streamed::Rows(RowStream::of(schema, batches)),
            Output::Affected(rows) => Streamed::Affected(rows),
            Output::Done => Streamed::Done,
        }
    }
}

/// The rows of a query. Dropping it ends the query.
pub struct RowStream {
    schema: SchemaRef,
    buffered: VecDeque<RecordBatch>,
    rest: Option<Batches>,
    /// What remains of the statement's timeout. The time between calls of `next` does not count.
    left: Duration,
}

impl RowStream {
    /// Rows that are all in memory.
    pub fn of(schema: SchemaRef, batches: Vec<RecordBatch>) -> RowStream {
        RowStream { schema, buffered: batches.into(), rest: None, left: Duration::ZERO }
    }

    /// The columns.
    pub fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// The next rows, or none at the end.
    pub(crate) async fn next_batch(&mut self) -> Result<Option<RecordBatch>> {
        match self.buffered.pop_front() {
            Some(batch) => Ok(Some(batch)),
            None => self.read().await,
        }
    }

    /// Counts `time` that the caller has worked on the rows towards the statement's timeout.
    pub(crate) fn spend(&mut self, time: Duration) {
        self.left = self.left.saturating_sub(time);
    }

    /// Reads the first [`BUFFERED_BYTES`] of `rest`.
    async fn buffering(schema: SchemaRef, rest: Batches, deadline: Deadline) -> Result<RowStream> {
        let left = deadline.left().max(Duration::from_millis(1));
        let mut rows = RowStream { schema, buffered: VecDeque::new(), rest: Some(rest), left };
        let mut buffered_bytes = 0;
        while buffered_bytes < BUFFERED_BYTES {
            let Some(batch) = rows.read().await? else { break };
            if batch.num_rows() > 0 {
                buffered_bytes += bytes(&batch).max(batch.num_rows());
                rows.buffered.push_back(batch);
            }
        }
        Ok(rows)
    }

    async fn read(&mut self) -> Result<Option<RecordBatch>> {
        let Some(rest) = &mut self.rest else { return Ok(None) };
        let began = Instant::now();
        // A timeout does not fire while batches are ready at once.
        let next = if self.left.is_zero() { None } else { timeout(self.left, rest.next()).await.ok() };
        let Some(batch) = next else {
            // Dropping the stream stops the query.
            *rest = futures::stream::repeat(Err(late())).boxed();
            return Err(late());
        };
        let batch = batch.transpose()?;
        self.left = self.left.saturating_sub(began.elapsed());
        if batch.is_none() {
            self.rest = None;
        }
        Ok(batch)
    }
}

impl fmt::Debug for RowStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RowStream").field("schema", &self.schema).finish_non_exhaustive()
    }
}

impl Session {
    /// Runs one statement within `within`. The result of a query need not fit in memory.
    pub fn stream<'a>(&'a self, statement: &'a Statement, within: Duration) -> BoxFuture<'a, Result<Streamed>> {
        let deadline = Deadline::after(within);
        Box::pin(async move {
            let Statement::Query(query) = statement else {
                return self.run_until(statement, deadline).await.map(Streamed::from);
            };
            self.with_retries(statement, deadline, |reads| self.open_query(query, reads, deadline)).await
        })
    }

    async fn open_query(&self, query: &ast::Query, reads: ViewReads, deadline: Deadline) -> Result<Streamed> {
        self.frontend().require(Role::ReadOnly, "SELECT", deadline).await?;
        let began = Instant::now();
        match self.buffer_query(query, reads, deadline).await {
            Err(err @ Error::Invalid { code: Invalid::ViewNotReady, .. }) => {
                Err(self.frontend().failed_view(query, deadline).await.unwrap_or(err))
            }
            result => result.map(Streamed::Rows).map_err(|err| self.frontend().explain_timeout(err, query, began)),
        }
    }

    async fn buffer_query(&self, query: &ast::Query, reads: ViewReads, deadline: Deadline) -> Result<RowStream> {
        let frontend = self.frontend();
        let snapshot = self.snapshot_for(query, reads, self.staleness(), deadline).await?;
        let staleness = snapshot.staleness(self.staleness());
        match frontend.look_up(query, None, &snapshot, staleness, deadline).await {
            Ok(Some((schema, batches))) => return Ok(RowStream::of(schema, batches)),
            // With a TIME INDEX, one PRIMARY KEY may have any number of rows.
            Ok(None) | Err(Error::Invalid { code: Invalid::QueryTooLarge, .. }) => {}
            Err(err) => return Err(err),
        }

        let (running, stop) = frontend.start_query();
        let buffering = {
            let frontend = frontend.clone();
            let query = query.clone();
            async move {
                let plan = frontend.plan_query(&query, &snapshot, staleness, deadline.renewable(), &running).await?;
                let rows = RowStream::buffering(plan.schema(), frontend.batches(plan, running), deadline).await?;
                // A stale read must not need the leaders.
                if rows.rest.is_some() && staleness.is_zero() {
                    snapshot.reserve_views(frontend.routes(), deadline).await?;
                }
                snapshot.start_streaming();
                Ok(rows)
            }
        };
        let mut rows = frontend.on_thread(deadline, buffering.boxed()).await?;
        rows.rest = rows.rest.map(|rest| on_threads(frontend.clone(), rest, stop));
        Ok(rows)
    }
}

/// Computes each batch of `rest` on a thread. The query holds none while its client reads.
fn on_threads(frontend: Frontend, rest: Batches, stop: StopOnDrop) -> Batches {
    let batches = futures::stream::try_unfold((frontend, rest, stop), |(frontend, rest, stop)| async move {
        // `RowStream::read` has the timeout.
        let never = Deadline::after(Duration::MAX);
        let (batch, rest) = frontend.on_thread(never, rest.into_future().map(Ok).boxed()).await?;
        Ok(batch.transpose()?.map(|batch| (batch, (frontend, rest, stop))))
    });
    batches.boxed()
}
