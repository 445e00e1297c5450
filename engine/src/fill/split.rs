//! The leader's part in passing a split. [`handover`](crate::region::fill::handover) has the four rules.

use std::time::Duration;

use super::executor::{End, FillExecutor};
use super::plan::Window;
use crate::error::Error;
use crate::protocol::RegionRequest;
use crate::protocol::region::Taken;
use crate::region::fill::progress::{LegState, LegStep};
use crate::task::try_join_all;
use crate::types::{FeederLeg, Sequence};

impl FillExecutor<'_> {
    /// Rule 1: the end of a live leg's next window, which would otherwise be `newest`. All targets have `reached`.
    pub(super) fn end_before_split(&self, leg: &LegState, reached: Sequence, newest: Sequence) -> Sequence {
        let Some(stop) = leg.done.and_then(|done| self.region.next_stop(done)) else { return newest };
        if reached >= stop {
            self.region.set_awaited(stop);
        }
        newest.min(stop)
    }

    /// How far a paused leg may go. It skips the tombstone of a split, because its view lacks no write there.
    pub(super) fn end_while_paused(&self, leg: &LegState) -> Sequence {
        let at_split = leg.done.filter(|done| self.region.sibling_after(*done).is_some());
        at_split.map_or(Sequence(0), |stop| Sequence(stop.0 + 1))
    }

    /// Rule 3: waits until the parent's leg has reached the split, and then makes this leg live.
    pub(super) async fn follow_parent(&self) -> Result<LegState, End> {
        let parent = self.region.parent().expect("only a sibling inherits legs");
        let request = RegionRequest::AwaitLeg { leg: self.id, sibling: self.region.region() }.to(parent.id);
        let within = Duration::from_millis(self.context.options.statement_timeout_ms);
        let mut changes = self.region.watch_legs();
        loop {
            changes.mark_unchanged();
            let answer = tokio::select! {
                biased;
                () = self.until_detached() => return Err(End::Over),
                answer = self.context.frontend.ask_leader(&parent, &request, within) => answer,
            };
            match answer {
                Ok(_) => break,
                Err(Error::Deadline { .. } | Error::Busy { .. }) => {}
                Err(err) => return Err(err.into()),
            }

            // The parent's leg has the same limit of its age.
            self.record_progress();
            let leg = self.region.leg(self.id).ok_or(End::Over)?;
            self.refuse_if_stale(&leg)?;
            if leg.is_paused {
                changes.changed().await.map_err(|_| End::Over)?;
            }
        }
        self.record_progress();
        self.log(LegStep::Round { done: 0, goes_live: true, rows: 0, at: self.context.clock.now() }).await
    }

    /// Rule 4: if `window` passes a split, tells its targets of the sibling. The epoch 0 fences no attempt.
    pub(super) async fn announce_sibling(&self, leg: &LegState, window: &Window) -> Result<(), End> {
        let Some(feeder) = window.since.and_then(|since| self.region.sibling_after(since)) else { return Ok(()) };
        let source = FeederLeg { leg: self.id.leg, feeder };
        let announce = |region| async move {
            match self.ask(&leg.view, region, RegionRequest::Fence { source, epoch: 0 }.to(region)).await? {
                Taken::At(..) | Taken::Deposed { .. } => Ok(()),
                other => Err(self.refused(other)),
            }
        };
        try_join_all(window.to.keys().copied().map(announce)).await.map(drop)
    }
}
