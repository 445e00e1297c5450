//! Proposes the batches of each source in their order, and each only once.
//!
//! Requests run as separate tasks, so a batch can overtake the one before it. A slow region also gets a batch again
//! when its request times out. Either would be replicated, synced and refused. This module only avoids that cost: the
//! log still decides which batch applies.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use seedbed_io::runtime::timeout;
use tokio::sync::watch;

use super::handlers::until_settled;
use super::{RegionServer, Replica, State, to_its_end};
use crate::error::{Error, Result};
use crate::event::Event;
use crate::protocol::region::{Absorb, Taken};
use crate::region::Region;
use crate::region::command::{Command, decode_answer};
use crate::types::{FeederLeg, FillPosition, RegionId};

/// How often a waiting batch reads the applied position. A former leader may have proposed the batch before it.
const POLL: Duration = Duration::from_millis(20);

/// By source: the term, the epoch and the end of the furthest batch that this replica has proposed.
#[derive(Default)]
pub(super) struct Proposed(watch::Sender<BTreeMap<FeederLeg, (u64, u64, FillPosition)>>);

impl Proposed {
    /// Whether `batch` is proposed in `term`.
    fn has(&self, batch: &Absorb, term: u64) -> bool {
        let proposed = self.0.borrow();
        proposed.get(&batch.source).is_some_and(|last| (last.0, last.1) == (term, batch.epoch) && batch.to <= last.2)
    }

    /// Whether the batch before `batch` is neither proposed in `term` nor applied.
    fn is_early(&self, batch: &Absorb, term: u64, region: &Region) -> bool {
        self.0.borrow().get(&batch.source) < Some(&(term, batch.epoch, batch.from.clone()))
            && region.awaits(batch, &batch.from)
    }

    /// Returns how far the batches before `batch` are proposed. Fails if another copy of it came first.
    fn record(&self, batch: &Absorb, term: u64) -> Result<Option<FillPosition>> {
        if self.has(batch, term) {
            return Err(Error::Busy { what: "another copy of the batch is being applied".into() });
        }
        let last = self.0.borrow().get(&batch.source).filter(|last| (last.0, last.1) == (term, batch.epoch)).cloned();
        let end = (term, batch.epoch, batch.to.clone());
        self.0.send_modify(|proposed| {
            if proposed.get(&batch.source) < Some(&end) {
                proposed.insert(batch.source, end);
            }
        });
        Ok(last.map(|(.., end)| end.min(batch.from.clone())))
    }

    /// Wakes the copies that wait for `batch`. Unless it is stored, all that the region lacks must be proposed again,
    /// except for the batches up to `in_flight`.
    fn finish(&self, batch: &Absorb, term: u64, region: &Region, in_flight: Option<FillPosition>) {
        let stored = match region.refusal(batch) {
            Some(Taken::At(position, _)) => position,
            _ => batch.from.clone(),
        };
        let is_lost = stored < batch.to && self.has(batch, term);
        self.0.send_modify(|proposed| {
            if is_lost {
                proposed
                    .insert(batch.source, (term, batch.epoch, in_flight.filter(|end| *end > stored).unwrap_or(stored)));
            }
        });
    }

    async fn wait_while(&self, condition: impl Fn() -> bool) {
        let mut changes = self.0.subscribe();
        while condition() {
            let _ = timeout(POLL, changes.changed()).await;
        }
    }
}

impl RegionServer {
    /// Stores a batch in a region of a view that is led here. It waits for memory as a write does.
    pub(crate) async fn absorb(&self, id: RegionId, batch: Absorb, within: Duration) -> Result<Taken> {
        let replica = self.led(id)?;
        let State::Region(region) = &replica.state else { return Err(Error::RegionNotFound { region: id }) };
        let term = replica.group.leadership().term;
        if let Some(taken) = self.answer_of_first_copy(&replica, region, &batch, term).await? {
            return RegionServer::once_settled(region, taken, within).await;
        }

        // A batch would only grow the backlog.
        if region.is_join() {
            until_settled(region, within / 4).await?;
        }
        if region.is_filling() {
            region.until_room_for_fill(within / 8).await;
        }
        region.slow_down(within).await;

        // Before the admission, because the earlier batch may need the same memory.
        let is_early = || replica.proposed.is_early(&batch, term, region);
        if is_early() && timeout(within / 2, replica.proposed.wait_while(is_early)).await.is_err() {
            // The answer must cover what former leaders have acknowledged.
            replica.group.read_index().await?;
            if let Some(taken) = region.refusal(&batch).filter(|_| is_early()) {
                return RegionServer::once_settled(region, taken, within).await;
            }
        }

        let admitted = region.admit(batch.rows.len() + batch.ops.len(), within / 2, deposed(&replica, id)).await?;
        self.led(id)?;
        let proposing = propose(replica.clone(), region.clone(), batch, term);
        let taken = to_its_end(async move {
            let _admitted = admitted;
            proposing.await
        });
        RegionServer::once_settled(region, taken.await?, within).await
    }

    /// If `batch` is already proposed, waits until it is applied. None: it must be proposed.
    async fn answer_of_first_copy(
        &self,
        replica: &Replica,
        region: &Region,
        batch: &Absorb,
        term: u64,
    ) -> Result<Option<Taken>> {
        let is_proposed = || replica.proposed.has(batch, term);
        if !is_proposed() {
            return Ok(None);
        }
        tokio::select! {
            biased;
            () = replica.proposed.wait_while(|| is_proposed() && region.awaits(batch, &batch.to)) => {}
            err = deposed(replica, region.region()) => return Err(err),
        }
        let repeated = || Event::BatchRepeated { region: region.region(), source: batch.source };
        let answer = region.refusal(batch).filter(|taken| matches!(taken, Taken::At(stored, _) if *stored >= batch.to));
        Ok(answer.inspect(|_| self.context.events.detail(repeated)))
    }
}

async fn propose(replica: Arc<Replica>, region: Arc<Region>, batch: Absorb, term: u64) -> Result<Taken> {
    let mut recorded = None;
    let record = || replica.proposed.record(&batch, term).map(|earlier| recorded = Some(earlier));
    let outcome = replica.group.propose_if(term, record, Command::Absorb(batch.clone()).encode()).await;
    if let Some(earlier) = recorded {
        // A leader without a majority refuses a new batch, and may still commit those in its log.
        replica.proposed.finish(&batch, term, &region, earlier.filter(|_| outcome.is_err()));
    }
    decode_answer(&outcome?)
}

async fn deposed(replica: &Replica, region: RegionId) -> Error {
    replica.group.deposed().await;
    Error::NotLeader { region, hint: replica.group.leadership().leader }
}
