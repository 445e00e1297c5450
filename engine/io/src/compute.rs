//! Long computations. They must not run on the runtime's workers, which also serve timers and sockets.
//!
//! On a multi-threaded runtime they get other threads, which the operating system preempts. The simulated runtime has
//! one thread, and computing takes none of its time. There a computation runs in its caller's task, and [`pause`] lets
//! time pass. A simulator can also give a [`scheduled`] task a slow CPU.

#[cfg(not(madsim))]
pub use self::os::{Threads, blocking, pause, scheduled};
#[cfg(madsim)]
pub use self::simulated::{Threads, blocking, occupy, pause, scheduled};

type Boxed<T> = std::pin::Pin<Box<dyn Future<Output = T> + Send>>;

#[cfg(not(madsim))]
mod os {
    use std::panic::resume_unwind;
    use std::pin::Pin;
    use std::sync::Arc;
    use std::time::Duration;

    use tokio::runtime::{Handle, RuntimeFlavor};
    use tokio::sync::Semaphore;
    use tokio::time::timeout;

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
                    let turn = tokio::task::spawn_blocking(move || {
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
        if has_workers() { tokio::task::block_in_place(work) } else { work() }
    }

    /// Lets timers fire, after some milliseconds of computing.
    pub async fn pause() {
        tokio::task::yield_now().await;
    }

    /// The future to spawn for `task`.
    pub fn scheduled<T>(task: super::Boxed<T>) -> impl Future<Output = T> + Send {
        task
    }

    fn has_workers() -> bool {
        Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread)
    }
}

#[cfg(madsim)]
mod simulated {
    use std::cell::Cell;
    use std::future::poll_fn;
    use std::pin::Pin;
    use std::task::ready;
    use std::time::Duration;

    use super::Boxed;

    thread_local! {
        /// What the task that is being polled has to wait for before its next poll.
        static BUSY: Cell<Option<Boxed<()>>> = const { Cell::new(None) };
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

    /// The simulation's one thread.
    #[derive(Debug)]
    pub struct Threads(());

    impl Threads {
        /// The count has no effect.
        pub fn new(_count: usize) -> Threads {
            Threads(())
        }

        /// Runs `work`. It cannot compute past its own timeout, because time passes only while it waits.
        pub async fn run<T: Send + 'static>(
            &self,
            _within: Duration,
            work: Pin<Box<dyn Future<Output = T> + Send>>,
        ) -> Option<T> {
            Some(work.await)
        }
    }

    /// Runs `work`.
    pub fn blocking<T>(work: impl FnOnce() -> T) -> T {
        work()
    }

    /// Lets the time pass that the caller has spent computing.
    pub async fn pause() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
