//! On meta's leader: does the work of each step by which a successor replaces a view, and logs the result.
//!
//! Every step can be repeated, so a new leader begins with the open one.
//!
//! Not here: the order of the steps (`meta::state::successors`).

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use futures::FutureExt;
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, sleep};

use crate::error::Result;
use crate::frontend::Frontend;
use crate::meta::{Machine, Phase, Service, SwitchStep};
use crate::protocol::Request;
use crate::protocol::full::{FullRequest, Gate};
use crate::types::TableId;

#[derive(Clone)]
pub struct Switcher {
    pub frontend: Frontend,
    /// `view_switch_ms`
    pub timeout: Duration,
}

impl Switcher {
    /// Drives all switches, until the future is dropped.
    pub async fn run(&self, machine: &Machine, service: &Service) -> Infallible {
        let mut changes = machine.changes();
        let mut driven = BTreeSet::new();
        let mut drives = FuturesUnordered::new();
        loop {
            for (view, _) in machine.read(|state| Vec::from_iter(state.switches())) {
                if driven.insert(view) {
                    drives.push(self.drive(view, machine, service).map(move |()| view).boxed());
                }
            }
            tokio::select! {
                biased;
                Some(view) = drives.next() => {
                    driven.remove(&view);
                }
                _ = changes.changed() => {}
            }
        }
    }

    /// Takes the steps of one view, until none is due.
    async fn drive(&self, view: TableId, machine: &Machine, service: &Service) {
        let mut closed_at = None;
        while let Some(step) = machine.read(|state| state.switch_step(view)) {
            // Closing and catching up share one timeout, because reads wait for both.
            let blocks_reads = matches!(step.phase, Phase::Closing | Phase::CatchingUp);
            closed_at = blocks_reads.then(|| closed_at.unwrap_or_else(Instant::now));
            let within = self.timeout.saturating_sub(closed_at.map_or(Duration::ZERO, |at| at.elapsed()));

            let result = tokio::select! {
                biased;
                () = until_outdated(&step, machine) => continue,
                result = self.work(&step, within) => result,
            };
            if let Err(error) = &result {
                tracing::debug!(view = %step.view.name, phase = ?step.phase, %error, "a step of a switch failed");
            }

            let is_logged = (result.is_ok() || blocks_reads) && service.advance_switch(&step, result.is_ok()).await;
            if !is_logged {
                sleep(Duration::from_millis(self.frontend.options().retry_max_ms)).await;
            } else if step.phase == Phase::Reopening {
                // Readers get as much time as the next attempt may take from them.
                sleep(self.timeout).await;
            }
        }
    }

    async fn work(&self, step: &SwitchStep, within: Duration) -> Result<()> {
        let frontend = &self.frontend;
        match (step.phase, &step.successor) {
            // A rehearsal: an attempt that would fail must not block reads.
            (Phase::Open, Some(successor)) => {
                frontend.until_current(successor, within).await?;
                frontend.ask_regions(&step.view, &|region| Request::ReadIndex { region }.into(), within).await
            }
            (Phase::CatchingUp, Some(successor)) => frontend.until_current(successor, within).await,
            (Phase::Open | Phase::CatchingUp, None) => unreachable!("a view without a successor only reopens"),
            (Phase::Closing | Phase::Reopening, _) => {
                let gate = Gate { step: step.id, is_closed: step.phase == Phase::Closing };
                frontend.ask_regions(&step.view, &|region| FullRequest::Gate { region, gate }, within).await
            }
        }
    }
}

/// Resolves when meta has left the step, for example because the successor was cancelled.
async fn until_outdated(step: &SwitchStep, machine: &Machine) {
    let mut changes = machine.changes();
    while machine.read(|state| state.switches().any(|due| due == (step.view.id, step.id))) {
        let _ = changes.changed().await;
    }
}
