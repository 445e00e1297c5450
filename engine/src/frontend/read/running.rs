//! Where a query computes, and how it is stopped.
//!
//! A query is planned and run on a thread of its own, so it cannot starve raft. The statement's task only waits. It
//! therefore notices a cancel, the deadline or the client's departure at once, and drops the query's [`StopOnDrop`].
//! The thread then fails at its next check: in the planner, in a function, or at a [`checkpoint`](super::checkpoint).
//!
//! The simulator has only one thread. There, every 512 batches of an operator take 20 ms of virtual time, so that an
//! endless query reaches its deadline.

use std::any::Any;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use datafusion::common::runtime::{JoinSetTracer, set_join_set_tracer};
use futures::FutureExt;
use futures::future::BoxFuture;
use seedbed_io::compute::{Threads, blocking};
use tokio::sync::Semaphore;

use super::memory::QueryMemory;
use super::query::late;
use crate::error::{Error, Result};
use crate::frontend::Frontend;
use crate::frontend::deadline::Deadline;
use crate::rpc::client_left;
use crate::sql::{Budget, Meter};

/// Queries that have a thread at a time. Further ones take turns with them.
const THREADS: usize = 256;

/// Runs of one query that are sorted at a time.
const SORT_THREADS: usize = 4;

/// A query has this long after its deadline to report what it was waiting for.
const OVERTIME: Duration = Duration::from_millis(50);

/// Converting up to this many rows is too quick to be worth another thread.
pub(in crate::frontend) const FEW_ROWS: usize = 1 << 16;

tokio::task_local! {
    static RUNNING: Arc<Running>;
}

/// The limits of one running query.
pub(in crate::frontend) struct Running {
    pub memory: Arc<QueryMemory>,
    pub meter: Arc<Meter>,
    is_stopped: Arc<AtomicBool>,
    sorts: Semaphore,
}

/// Stops a query when it is dropped.
pub(in crate::frontend) struct StopOnDrop(Arc<AtomicBool>);

impl Running {
    pub(crate) fn new(memory: Arc<QueryMemory>) -> (Arc<Running>, StopOnDrop) {
        let is_stopped = Arc::new(AtomicBool::new(false));
        let stop = StopOnDrop(is_stopped.clone());
        let flag = is_stopped.clone();
        let meter = Meter::new(memory.clone(), Budget::until(move || flag.load(Ordering::Relaxed)));
        (Arc::new(Running { memory, meter, is_stopped, sorts: Semaphore::new(SORT_THREADS) }), stop)
    }

    /// The budget of the query's planning.
    pub(crate) fn budget(&self, deadline: Deadline) -> Budget {
        let is_stopped = self.is_stopped.clone();
        Budget::until(move || is_stopped.load(Ordering::Relaxed) || deadline.is_over())
    }

    /// Runs `work` under the query's limits.
    pub(crate) fn scope<T>(self: &Arc<Self>, work: impl FnOnce() -> T) -> T {
        RUNNING.sync_scope(self.clone(), || self.meter.scope(work))
    }
}

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The threads of a frontend's queries.
pub(in crate::frontend) fn threads() -> Threads {
    // This fails if another frontend of the process has set it. The tracer has no state that they could share.
    let _ = set_join_set_tracer(&SortTasks);
    Threads::new(THREADS)
}

/// Runs `work` until the client's departure. It must not write.
pub(in crate::frontend) async fn while_client_waits<T>(work: impl Future<Output = T>) -> Result<T> {
    tokio::select! {
        biased;
        () = client_left() => Err(Error::Deadline { waiting_for: "a query whose client has left".into() }),
        done = work => Ok(done),
    }
}

impl Frontend {
    /// Runs `work` on a thread of its own, until the deadline or the client's departure. It must not write.
    pub(in crate::frontend) async fn on_thread<T: Send + 'static>(
        &self,
        deadline: Deadline,
        work: BoxFuture<'static, Result<T>>,
    ) -> Result<T> {
        self.shared.query_tasks.fetch_add(1, Ordering::Relaxed);
        while_client_waits(self.shared.threads.run(deadline.left() + OVERTIME, work)).await?.ok_or_else(late)?
    }

    /// Runs a conversion of `rows` rows to write. Many rows get a thread of their own.
    pub(in crate::frontend) async fn convert<T: Send + 'static>(
        &self,
        rows: usize,
        deadline: Deadline,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        if rows <= FEW_ROWS {
            return work();
        }
        let done = self.shared.threads.run(deadline.left(), async { work() }.boxed()).await;
        done.ok_or_else(|| Error::Deadline { waiting_for: format!("the conversion of {rows} rows") })?
    }
}

/// On a multi-threaded runtime, DataFusion spawns a task for each run of a large sort. This keeps those tasks under
/// their query's limits, and keeps them from occupying the workers.
struct SortTasks;

type Erased = Box<dyn Any + Send>;

impl JoinSetTracer for SortTasks {
    fn trace_future(&self, mut task: BoxFuture<'static, Erased>) -> BoxFuture<'static, Erased> {
        let Ok(running) = RUNNING.try_with(Arc::clone) else { return task };
        Box::pin(async move {
            // The first poll sorts the run. Later ones only hand its batches on.
            let permit = running.sorts.acquire().await;
            let first = poll_fn(|cx| Poll::Ready(blocking(|| running.scope(|| task.poll_unpin(cx))))).await;
            drop(permit);
            match first {
                Poll::Ready(done) => done,
                Poll::Pending => task.await,
            }
        })
    }

    fn trace_block(&self, work: Box<dyn FnOnce() -> Erased + Send>) -> Box<dyn FnOnce() -> Erased + Send> {
        work
    }
}

#[cfg(test)]
mod tests;
