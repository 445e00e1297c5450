//! Tasks and timers.
//!
//! Inside a simulation, each function uses madsim. Everywhere else it uses tokio. So one build of a program, with
//! `--cfg madsim`, runs both simulated and for real. The types are the same with and without that flag.

use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;
use std::{fmt, io};

/// The real tokio, with or without `--cfg madsim`. A program starts its runtime with it.
pub use os_tokio as os;
/// A moment on the clock of the timers. It reads the C library's clock, which a simulation replaces.
pub use os_tokio::time::Instant;

/// Whether this thread runs a simulation.
pub fn is_simulated() -> bool {
    #[cfg(madsim)]
    return tokio::time::TimeHandle::try_current().is_some();
    #[cfg(not(madsim))]
    false
}

/// A future that ends at its deadline.
#[derive(Debug)]
#[must_use = "a future does nothing unless it is polled"]
pub struct Sleep(Timer);

#[derive(Debug)]
enum Timer {
    #[cfg(madsim)]
    Simulated(tokio::time::Sleep),
    Os(Pin<Box<os::time::Sleep>>),
}

/// Waits for `duration`.
#[expect(clippy::disallowed_methods, reason = "this is the seam")]
pub fn sleep(duration: Duration) -> Sleep {
    #[cfg(madsim)]
    if let Some(time) = tokio::time::TimeHandle::try_current() {
        return Sleep(Timer::Simulated(time.sleep(duration)));
    }
    Sleep(Timer::Os(Box::pin(os::time::sleep(duration))))
}

/// Waits until `deadline`.
#[expect(clippy::disallowed_methods, reason = "this is the seam")]
pub fn sleep_until(deadline: Instant) -> Sleep {
    #[cfg(madsim)]
    if let Some(time) = tokio::time::TimeHandle::try_current() {
        return Sleep(Timer::Simulated(time.sleep_until(deadline.into_std())));
    }
    Sleep(Timer::Os(Box::pin(os::time::sleep_until(deadline))))
}

impl Sleep {
    /// Polls the timer even if the task has spent the budget that tokio gives it for one poll.
    fn poll_unconstrained(&mut self, context: &mut Context<'_>) -> Poll<()> {
        pin!(os::task::unconstrained(self)).poll(context)
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        match &mut self.0 {
            #[cfg(madsim)]
            Timer::Simulated(sleep) => Pin::new(sleep).poll(context),
            Timer::Os(sleep) => sleep.as_mut().poll(context),
        }
    }
}

/// A [`timeout`] has passed.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Elapsed;

/// Drops `future` if it has not ended after `duration`. The time starts at this call.
pub fn timeout<F: Future>(duration: Duration, future: F) -> impl Future<Output = Result<F::Output, Elapsed>> {
    Timeout { future: Some(future), sleep: sleep(duration) }
}

pin_project_lite::pin_project! {
    /// An `async` block would have room for the future twice: as its capture, and pinned.
    struct Timeout<F> {
        #[pin]
        future: Option<F>,
        sleep: Sleep,
    }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut this = self.project();
        let future = this.future.as_mut().as_pin_mut().expect("a timeout is not polled after its end");
        let ended = match future.poll(context) {
            Poll::Ready(output) => Poll::Ready(Ok(output)),
            Poll::Pending => this.sleep.poll_unconstrained(context).map(|()| Err(Elapsed)),
        };
        if ended.is_ready() {
            this.future.set(None);
        }
        ended
    }
}

impl fmt::Display for Elapsed {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("deadline has elapsed")
    }
}

impl std::error::Error for Elapsed {}

impl From<Elapsed> for io::Error {
    fn from(_: Elapsed) -> io::Error {
        io::ErrorKind::TimedOut.into()
    }
}

/// The output of a task. Dropping the handle detaches the task.
#[derive(Debug)]
pub struct JoinHandle<T>(Task<T>);

/// Without `--cfg madsim`, both variants hold the same type, and the first is never built.
#[derive(Debug)]
enum Task<T> {
    Simulated(tokio::task::JoinHandle<T>),
    Os(os::task::JoinHandle<T>),
}

/// Runs `task` beside the caller.
#[track_caller]
#[expect(clippy::disallowed_methods, reason = "this is the seam")]
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    JoinHandle(if is_simulated() { Task::Simulated(tokio::spawn(task)) } else { Task::Os(os::spawn(task)) })
}

/// Runs `work` on a thread that may block. A simulation has only one thread, and runs it in a task.
#[expect(clippy::disallowed_methods, reason = "this is the seam")]
pub(crate) fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    JoinHandle(match is_simulated() {
        true => Task::Simulated(tokio::spawn(async { work() })),
        false => Task::Os(os::task::spawn_blocking(work)),
    })
}

impl<T> JoinHandle<T> {
    /// Drops the task at its next await.
    pub fn abort(&self) {
        match &self.0 {
            Task::Simulated(task) => task.abort(),
            Task::Os(task) => task.abort(),
        }
    }

    /// Whether the task has ended.
    pub fn is_finished(&self) -> bool {
        match &self.0 {
            Task::Simulated(task) => task.is_finished(),
            Task::Os(task) => task.is_finished(),
        }
    }
}

impl<T> Future for JoinHandle<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.0 {
            Task::Simulated(task) => Pin::new(task).poll(context).map_err(|err| JoinError::new(&err, err.is_panic())),
            Task::Os(task) => Pin::new(task).poll(context).map_err(|err| JoinError::new(&err, err.is_panic())),
        }
    }
}

/// A task was aborted, or has panicked.
#[derive(Debug)]
pub struct JoinError {
    message: String,
    is_panic: bool,
}

impl JoinError {
    fn new(cause: &dyn fmt::Display, is_panic: bool) -> JoinError {
        JoinError { message: cause.to_string(), is_panic }
    }

    /// Whether the task has panicked.
    pub fn is_panic(&self) -> bool {
        self.is_panic
    }
}

impl fmt::Display for JoinError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)
    }
}

impl std::error::Error for JoinError {}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    async fn tasks_and_timers_work(unit: Duration) {
        let started = Instant::now();
        spawn(sleep(unit)).await.unwrap();
        assert!(started.elapsed() >= unit);
        sleep_until(started + 2 * unit).await;
        assert!(started.elapsed() >= 2 * unit);

        assert_eq!(timeout(unit, pending::<()>()).await, Err(Elapsed));
        assert_eq!(timeout(Duration::ZERO, async { 7 }).await, Ok(7));
        assert_eq!(spawn_blocking(|| 7).await.unwrap(), 7);

        let endless = spawn(pending::<()>());
        assert!(!endless.is_finished());
        endless.abort();
        assert!(!endless.await.unwrap_err().is_panic());
    }

    #[cfg(madsim)]
    #[tokio::test]
    async fn a_simulation_has_virtual_time() {
        assert!(is_simulated());
        tasks_and_timers_work(Duration::from_secs(3_600)).await;
    }

    #[os::test(crate = "os")]
    async fn the_same_build_runs_on_tokio() {
        assert!(!is_simulated());
        tasks_and_timers_work(Duration::from_millis(2)).await;
        assert!(spawn(async { panic!("on purpose") }).await.is_err_and(|err| err.is_panic()));
    }

    #[os::test(crate = "os")]
    async fn a_timeout_holds_its_future_once_and_drops_it_at_the_end() {
        let large = timeout(Duration::ZERO, std::future::ready([0u8; 1_000]));
        assert!(size_of_val(&large) < 1_200, "{}", size_of_val(&large));

        let (sender, receiver) = os::sync::oneshot::channel::<()>();
        let mut kept = pin!(timeout(Duration::ZERO, receiver));
        assert_eq!(kept.as_mut().await, Err(Elapsed));
        assert!(sender.is_closed());
    }

    #[os::test(crate = "os")]
    async fn a_future_that_spends_its_budget_times_out() {
        let started = Instant::now();
        let busy = async {
            while started.elapsed() < Duration::from_secs(10) {
                os::task::consume_budget().await;
            }
        };
        assert_eq!(timeout(Duration::from_millis(2), busy).await, Err(Elapsed));
    }
}
