//! Tells the log of a region how far the views are that follow it: what was kept for them may go then.
//!
//! Who reads for a leg says here what all its destinations have; now and then one entry says it of all legs that got on. Where
//! nothing is written it is said again from time to time: how old the versions are that are kept for a leg counts from there, not
//! from the last write to a table that nobody wrote to for weeks.

use std::collections::BTreeMap;
use std::future::pending;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;

use super::reader::Reader;
use crate::region::command::Command;
use crate::types::{LegId, Sequence};

/// By leg: the epoch of who reads for it, and the sequence of which all destinations have what was visible.
pub(super) type Reached = watch::Sender<BTreeMap<LegId, (u64, Sequence)>>;

impl Reader<'_> {
    /// All destinations of the leg have what was visible at `done`.
    pub(super) fn reached(&self, leg: LegId, done: Sequence) {
        let now = (self.epoch, done);
        self.reached.send_if_modified(|reached| reached.insert(leg, now) != Some(now));
    }

    /// Until another one leads.
    pub(super) async fn advance_all(&self) {
        let options = self.context.options;
        let mut reached = self.reached.subscribe();
        loop {
            let again = async {
                match options.fill_stale_ms {
                    0 => pending().await,
                    stale_ms => sleep(Duration::from_millis((stale_ms / 8).max(options.fill_advance_ms))).await,
                }
            };
            let again = tokio::select! {
                biased;
                new = reached.wait_for(|reached| !self.region.unlogged(reached, false).is_empty()) => {
                    if new.is_err() {
                        return;
                    }
                    false
                }
                () = again => true,
            };
            if !again {
                // Meanwhile others get on too.
                sleep(Duration::from_millis(options.fill_advance_ms)).await;
            }
            let legs = self.region.unlogged(&self.reached.borrow(), again);
            if legs.is_empty() {
                continue;
            }
            let command = Command::Advance { legs, at: self.context.clock.now() };
            if let Err(err) = self.group.propose(command.encode()).await {
                tracing::debug!(region = %self.region.region(), %err, "how far views are was not logged");
            }
        }
    }
}
