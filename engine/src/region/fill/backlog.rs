//! The [`Backlog`](crate::view::Backlog) of a view's region: `Settle` entries, and waiting for them.
//!
//! A batch can store work as hidden rows, in the entry that moves its position. The region's leader then logs `Settle`
//! entries until that backlog is done. The backlog is replicated, so a new leader continues it. Each entry is limited
//! to `fill_chunk_rows`, but at least 8, and to 32 MiB.
//!
//! A join answers no batch and no fence until its earlier backlog is done. So a sender never logs progress for
//! unwritten pairs, and `FLUSH` covers them.

use bytes::Bytes;

use super::progress::FillState;
use super::stored::Stored;
use crate::error::Result;
use crate::event::Event;
use crate::protocol::region::WriteAnswer;
use crate::region::command::encode_outcome;
use crate::region::{Region, State};
use crate::types::LogId;

impl Region {
    /// Whether the leader should log a `Settle`. The backlog of a join's pairs is processed at once. Deferred groups,
    /// and join rows that are not paired yet, wait until meta asks the view to become ready.
    pub(crate) fn must_settle(&self) -> bool {
        let state = self.state.lock();
        let view = &state.side.view;
        state.has_backlog() && (self.is_join() && view.backlog.chunks() > 0 || view.is_ready_asked)
    }

    /// Whether the region has acknowledged changes that its rows do not show yet.
    pub(super) fn is_merging(&self) -> bool {
        let state = self.state.lock();
        state.has_backlog() && (!self.is_join() || state.side.unpaired.is_open(&state.side.view.backlog))
    }

    pub(in crate::region) fn has_backlog(&self) -> bool {
        self.state.lock().has_backlog()
    }

    pub(crate) fn is_join(&self) -> bool {
        self.program().is_some_and(|program| program.is_join())
    }

    /// Waits until the current backlog is done, or the view has failed.
    pub(crate) async fn until_settled(&self) {
        let mut changes = self.watch_legs();
        let stored = self.state.lock().side.view.backlog.stored;
        let is_open = || {
            let state = self.state.lock();
            state.has_backlog() && state.side.view.backlog.settled < stored
        };
        while is_open() && changes.changed().await.is_ok() {}
    }

    /// Why this region of a view has failed, if it has.
    pub(crate) fn failure(&self) -> Option<String> {
        self.state.lock().failure().cloned()
    }

    /// Applies `Settle`. The stored backlog says what is next, so a late or repeated entry does no harm.
    pub(in crate::region) async fn apply_settle(&self, id: LogId, command: Bytes, limit: u64) -> Result<Bytes> {
        let answer = |state: &mut State| encode_outcome(&Ok(WriteAnswer { rows: 0, sequence: state.side.sequence }));
        let Some(program) = self.program().filter(|_| self.has_backlog()) else {
            return Ok(self.finish(id, command, answer));
        };

        let mut effect = self.no_effect();
        let stored =
            Stored { version: self.version(), is_filling: self.is_filling(), scale: self.engine.options.scale() };
        let settled = program.settle(limit, &stored, &mut effect).await;
        let chunks = effect.backlog.chunks() + effect.unpaired.chunks;
        let rows = effect.writes.iter().map(|writes| writes.ops.len() as u64).sum();
        let effect = self.decided(settled.map(|()| effect)).await?;
        let outcome = self.commit(id, command, effect, None, answer).await?;

        if self.failure().is_none() {
            self.engine.events.emit(|| Event::BacklogSettled {
                region: self.id,
                replica: self.spec.replica,
                rows,
                chunks,
            });
        }
        Ok(outcome)
    }
}

impl State {
    pub(in crate::region) fn failure(&self) -> Option<&String> {
        match &self.side.filled.as_ref()?.state {
            FillState::Failed(reason) => Some(reason),
            FillState::Filling | FillState::Ready(_) => None,
        }
    }

    fn has_backlog(&self) -> bool {
        self.side.chunks() > 0 && self.failure().is_none()
    }
}
