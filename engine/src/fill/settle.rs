//! The tasks of the leader of a view's own region: it settles the backlog, and fails a view whose error lasts.

use std::time::Duration;

use seedbed_io::runtime::{sleep, timeout};

use super::leader::Leader;
use crate::catalog::TableDef;
use crate::error::{Error, Result};
use crate::options::Options;
use crate::region::command::{Command, decode_outcome};

/// The most joined row pairs or deferred changes that one raft entry of `view` may process.
pub(super) fn entry_limit(view: &TableDef, options: &Options) -> u64 {
    view.view.as_ref().and_then(|view| view.chunk_rows).unwrap_or(options.fill_chunk_rows).max(8)
}

impl Leader<'_> {
    /// Runs until the replica no longer leads.
    pub(super) async fn settle_all(&self) {
        if self.region.applied_table().view.is_none() {
            return std::future::pending().await;
        }
        let mut changes = self.region.watch_legs();
        let mut backoff = self.context.options.pauses();
        loop {
            changes.borrow_and_update();
            let done = if self.region.must_settle() {
                self.settle().await
            } else if let Some((_, corrections)) = self.region.doubt() {
                self.fail_if_lasting(corrections).await
            } else if changes.changed().await.is_ok() {
                continue;
            } else {
                return;
            };
            match done {
                Ok(()) => backoff = self.context.options.pauses(),
                Err(err) => {
                    tracing::debug!(region = %self.region.region(), %err, "the work of a view was interrupted");
                    sleep(backoff.next_pause()).await;
                }
            }
        }
    }

    /// Logs one `Settle`, which processes a part of the backlog. It reserves none of the fills' memory, because senders
    /// may hold that memory while they wait for the backlog.
    async fn settle(&self) -> Result<()> {
        let options = self.context.options;
        let within = Duration::from_millis(options.statement_timeout_ms);
        let command = Command::Settle { limit: entry_limit(&self.region.applied_table(), options) }.encode();
        if !self.region.has_disk_space(command.len()) {
            self.wait_for_disk_space(command.len(), within).await;
            return Ok(());
        }

        if self.region.is_filling() {
            self.region.until_room_for_fill(within / 8).await;
        }
        let _admitted = self.region.admit(command.len(), within, std::future::pending()).await?;
        decode_outcome(&self.group.propose(command).await?).map(drop)
    }

    /// Fails the view, unless one of its errors is corrected first.
    ///
    /// An error can be temporary: a feeder may lag, or a statement may have written only some of its regions. So this
    /// first waits until the view has caught up, which shows that all feeder regions have leaders. It then waits for a
    /// grace period, in which such a statement can finish. A second catch-up brings the statement's remaining rows.
    async fn fail_if_lasting(&self, corrections: u64) -> Result<()> {
        let options = self.context.options;
        let within = Duration::from_millis(options.statement_timeout_ms);
        let view = self.region.applied_table();
        let reason = || self.region.doubt().filter(|(_, now)| *now == corrections).map(|(reason, _)| reason);
        let is_over_within = async |time: Duration| {
            let mut changes = self.region.watch_legs();
            timeout(time, async { while reason().is_some() && changes.changed().await.is_ok() {} }).await.is_ok()
        };

        for pause in [Duration::from_millis(options.retry_min_ms), options.error_grace()] {
            if is_over_within(pause).await {
                return Ok(());
            }
            self.context.frontend.flush_view(view.id, within).await?;
        }
        self.group.read_index().await?;
        let Some(reason) = reason() else { return Ok(()) };
        self.context.report_failure(&view, &reason).await?;
        is_over_within(within).await.then_some(()).ok_or(Error::Deadline { waiting_for: "the view to fail".into() })
    }
}
