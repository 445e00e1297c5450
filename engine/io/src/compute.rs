//! Long computations. They must not run on the runtime's workers, which also serve timers and sockets.
//!
//! On a multi-threaded runtime they get other threads, which the operating system preempts. The simulated runtime has
//! one thread, and computing takes none of its time. There a computation runs in its caller's task, and [`pause`] lets
//! time pass. A simulator can also give a [`scheduled`] task a slow CPU, and stall a loop at its [`preemption_point`].

use std::cell::Cell;
use std::future::poll_fn;
use std::panic::resume_unwind;
use std::pin::Pin;
use std::sync::Arc;
use std::task::ready;
use std::time::Duration;

use os_tokio::runtime::{Handle, RuntimeFlavor};
use os_tokio::sync::Semaphore;
use os_tokio::time::timeout;

use crate::runtime::{is_simulated, sleep};

type Boxed<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// After this time, a future gives up its thread at its next await, and queues for another.
const TURN: Duration = Duration::from_millis(100);

/// A share of the runtime's blocking threads.
#[derive(Debug)]
pub struct Threads(Arc<Semaphore>);

impl Threads {
    /// At most `count` threads at a time.
    pub fn new(count: usize) -> Threads {
        Threads(Arc::new(Semaphore::new(count)))
    }

    /// Runs `work` on one of the threads. `work` must have its own timeout, shorter than `within`. Returns none if
    /// it computes past `within` instead. Abandoned work is dropped at an await, so the caller should also tell it
    /// to stop.
    #[expect(clippy::disallowed_methods, reason = "the one place that computes on other threads")]
    pub async fn run<T: Send + 'static>(
        &self,
        within: Duration,
        mut work: Pin<Box<dyn Future<Output = T> + Send>>,
    ) -> Option<T> {
        if !has_workers() {
            return Some(work.await);
        }

        let turns = async {
            loop {
                let permit = self.0.clone().acquire_owned().await.ok()?;
                let turn = os_tokio::task::spawn_blocking(move || {
                    let _permit = permit;
                    Handle::current().block_on(timeout(TURN, &mut work)).map_err(|_| work)
                });
                match turn.await {
                    Ok(Ok(done)) => return Some(done),
                    Ok(Err(unfinished)) => work = unfinished,
                    // Without a panic, the runtime is shutting down.
                    Err(err) => resume_unwind(err.try_into_panic().ok()?),
                }
            }
        };
        timeout(within, turns).await.ok()?
    }
}

/// Runs `work` on this thread. If it is a worker, another thread takes over its other tasks.
pub fn blocking<T>(work: impl FnOnce() -> T) -> T {
    if has_workers() { os_tokio::task::block_in_place(work) } else { work() }
}

/// Lets timers fire, after some milliseconds of computing. In a simulation, that time passes here.
pub async fn pause() {
    if is_simulated() { sleep(Duration::from_millis(20)).await } else { os_tokio::task::yield_now().await }
}

thread_local! {
    /// What the task that is being polled has to wait for before its next poll.
    static BUSY: Cell<Option<Boxed<()>>> = const { Cell::new(None) };
    /// What the running code has to wait for at its next preemption point.
    static PREEMPTED: Cell<Option<Boxed<()>>> = const { Cell::new(None) };
}

/// The future to spawn for `task`. It obeys [`occupy`].
#[expect(clippy::disallowed_methods, reason = "the value lasts for one poll")]
pub fn scheduled<T>(mut task: Boxed<T>) -> impl Future<Output = T> + Send {
    let mut busy: Option<Boxed<()>> = None;
    poll_fn(move |context| {
        if let Some(busy) = &mut busy {
            ready!(busy.as_mut().poll(context));
        }
        BUSY.set(None);
        let polled = task.as_mut().poll(context);
        busy = BUSY.take();
        polled
    })
}

/// Holds the running task at its next suspension until `done`, as if it computed that long. Other tasks go on. A
/// later call replaces an earlier one, and a task that is not [`scheduled`] ignores it.
pub fn occupy(done: Boxed<()>) {
    BUSY.set(Some(done));
}

/// Offers the thread to other tasks, in a loop that may never have to wait. It returns at once unless the task has used
/// up its turn, or a simulator has called [`preempt`].
#[expect(clippy::disallowed_methods, reason = "the value lasts for one poll")]
pub async fn preemption_point() {
    if !is_simulated() {
        os_tokio::task::coop::consume_budget().await;
    } else if let Some(until) = PREEMPTED.take() {
        until.await;
    }
}

/// Stalls the running code at its [`preemption_point`] until `until`, as if its thread had lost its core. That point
/// must come before the code's next suspension. The futures beside it go on.
pub fn preempt(until: Boxed<()>) {
    PREEMPTED.set(Some(until));
}

fn has_workers() -> bool {
    !is_simulated() && Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread)
}
