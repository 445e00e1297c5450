//! The timers of a split, and the faults that abort it.

use std::time::Duration;

use seedbed_io::runtime::Instant;

use super::Runner;
use crate::error::{Error, Invalid};
use crate::meta::command::Progress;
use crate::meta::split::{SplitWork, Stage};
use crate::types::{NodeId, Purpose};

/// The time for a seal stops doubling after this many timeouts.
const DOUBLINGS_MAX: u32 = 2;

/// What the runner knows of the seals of one split.
#[derive(Default)]
pub(super) struct Seals {
    /// When it first saw the current seal.
    began: Option<Instant>,
    /// Clients get as much time as the last seal has taken from them, before the next one.
    next: Option<Instant>,
}

impl Seals {
    /// Whether the step's requests must wait.
    pub(super) fn rests(&mut self, work: &SplitWork) -> bool {
        self.began = (work.stage == Stage::Sealing).then(|| self.began.unwrap_or_else(Instant::now));
        work.stage == Stage::Copying && self.next.is_some_and(|next| Instant::now() < next)
    }
}

impl Runner {
    /// After an attempt without progress: aborts the split for a fault that lasts, or ends a seal that takes too long.
    pub(super) fn give_up_split(&self, work: &SplitWork, seals: &mut Seals) -> Option<Progress> {
        let health = self.watch.health();
        let is_full = |node: &NodeId| health.room(*node).is_some_and(|room| !room.fits(0, Purpose::Growth));
        let mut nodes = work.replicas().map(|(_, node)| *node).filter(|_| work.stage != Stage::Discarding);
        let fault = nodes.find_map(|node| {
            let what = if health.is_dead(node) { Some("is dead") } else { is_full(&node).then_some("has a full disk") };
            what.map(|what| format!("{node}, which has a replica of a new region, {what}"))
        });
        if let Some(fault) = fault {
            return Some(Progress::Refused(Error::invalid(Invalid::SplitFailed, fault)));
        }

        let limit: Duration = self.seal_time * (1 << work.timeouts.min(DOUBLINGS_MAX));
        seals.began.filter(|began| began.elapsed() >= limit)?;
        seals.next = Some(Instant::now() + limit);
        Some(Progress::GivenUp(Error::Deadline { waiting_for: "the siblings to catch up".into() }))
    }
}
