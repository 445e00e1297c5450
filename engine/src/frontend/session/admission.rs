//! Admits the clients of a node, and sends them away when it drains.
//!
//! A PostgreSQL connection holds a [`Pass`] from its login to its end. A request on the native port holds one until its
//! answer is written.

use tokio::sync::watch;

use crate::error::{Error, Result};

#[derive(Default)]
pub(crate) struct Admission {
    phase: watch::Sender<Phase>,
    passes: watch::Sender<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    #[default]
    Open,
    /// No client is admitted. Running statements go on.
    Closed,
    /// Running statements are interrupted.
    CutOff,
}

/// A drain waits until this is dropped.
pub(crate) struct Pass(watch::Sender<u64>);

impl Admission {
    /// Fails with `Stopped` once the node drains.
    pub(crate) fn enter(&self) -> Result<Pass> {
        // Count first, so that a drain on another thread cannot miss this client.
        let pass = self.hold();
        if self.is_closed() { Err(Error::Stopped) } else { Ok(pass) }
    }

    /// Makes a drain wait, even if it has begun. A refusal has to reach its client too.
    pub(crate) fn hold(&self) -> Pass {
        self.passes.send_modify(|count| *count += 1);
        Pass(self.passes.clone())
    }

    pub(crate) fn is_closed(&self) -> bool {
        *self.phase.borrow() >= Phase::Closed
    }

    /// Runs one request. If it is cut off, `has_written` decides its error.
    pub(crate) async fn run<T>(
        &self,
        work: impl Future<Output = Result<T>>,
        has_written: impl FnOnce() -> bool,
    ) -> Result<T> {
        let _pass = self.enter()?;
        tokio::select! {
            biased;
            done = work => done,
            () = self.until_cut_off() => Err(interruption(has_written())),
        }
    }

    pub(crate) fn close(&self) {
        self.advance(Phase::Closed);
    }

    pub(crate) fn cut_off(&self) {
        self.advance(Phase::CutOff);
    }

    pub(crate) async fn until_closed(&self) {
        self.until(Phase::Closed).await;
    }

    pub(crate) async fn until_cut_off(&self) {
        self.until(Phase::CutOff).await;
    }

    /// Waits until all clients have left.
    pub(crate) async fn until_empty(&self) {
        let _ = self.passes.subscribe().wait_for(|count| *count == 0).await;
    }

    fn advance(&self, to: Phase) {
        self.phase.send_modify(|phase| *phase = to.max(*phase));
    }

    async fn until(&self, least: Phase) {
        let _ = self.phase.subscribe().wait_for(|phase| *phase >= least).await;
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}

/// The error for a client that a drain sends away. `Stopped` promises that it may send its statement again.
pub(crate) fn interruption(has_written: bool) -> Error {
    if has_written {
        return Error::Unknown { message: "the node is shutting down, and the statement had begun to write".into() };
    }
    Error::Stopped
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn a_closed_node_waits_for_its_requests_and_never_calls_a_write_undone() {
        let admission = Admission::default();
        let mut running = [false, true].map(|wrote| admission.run(pending::<Result<()>>(), move || wrote).boxed());
        let mut poll = || running.each_mut().map(|request| request.now_or_never());
        assert_eq!(poll(), [None, None]);

        admission.close();
        assert_eq!(admission.run(ready(Ok(())), || true).now_or_never(), Some(Err(Error::Stopped)));
        assert_eq!((poll(), admission.until_empty().now_or_never()), ([None, None], None));

        admission.cut_off();
        assert!(matches!(poll(), [Some(Err(Error::Stopped)), Some(Err(Error::Unknown { .. }))]));
        assert_eq!(admission.until_empty().now_or_never(), Some(()));
    }
}
