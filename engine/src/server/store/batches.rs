//! Proposes the batches of each source in their order.
//!
//! Requests run as separate tasks, so a batch can overtake the one before it. It would then be replicated, synced,
//! refused and sent again. This module only avoids that cost: the log still decides which batch applies.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::protocol::region::Absorb;
use crate::region::Region;
use crate::types::{FillPosition, Source};

/// How often a waiting batch reads the applied position. A former leader may have proposed the batch before it.
const POLL: Duration = Duration::from_millis(20);

/// By source: the term, the epoch and the end of the furthest batch that this replica has proposed.
#[derive(Default)]
pub(super) struct Proposed(watch::Sender<BTreeMap<Source, (u64, u64, FillPosition)>>);

impl Proposed {
    /// Waits until the batch before `batch` is proposed in `term` or applied, for at most `within`.
    pub async fn until_turn_of(&self, batch: &Absorb, term: u64, region: &Region, within: Duration) {
        let deadline = Instant::now() + within;
        let start = (term, batch.epoch, batch.from.clone());
        let mut proposed = self.0.subscribe();
        while proposed.borrow_and_update().get(&batch.source) < Some(&start)
            && region.is_early(batch)
            && Instant::now() < deadline
        {
            let _ = timeout(POLL, proposed.changed()).await;
        }
    }

    pub fn record(&self, batch: &Absorb, term: u64) {
        let end = (term, batch.epoch, batch.to.clone());
        self.0.send_modify(|proposed| {
            if proposed.get(&batch.source) < Some(&end) {
                proposed.insert(batch.source, end);
            }
        });
    }
}
