//! Holds a page of a fill between its read and its send, while a [rule](crate::run::hub::progress) must act first.
//!
//! The reader stalls at its preemption point. Its batches in flight, the node's other views and raft go on. So a hold
//! causes no timeout, no election and no new attempt. A reader that is killed or deposed ends its own hold.

use std::time::Duration;

use engine::event::FillPage;
use engine::types::NodeId;
use seedbed_world::io::compute::preempt;
use tokio::sync::oneshot;

use super::Injector;
use super::hooks::Deferred;
use crate::facts::fills::{FillId, Hold, Subject};
use crate::oracle::stalls::{Cause, Part};
use crate::outcome::wording::rule_words;
use crate::run::hub::now;
use crate::run::hub::progress::{Blocker, Page, Phase};

/// [`Injector::keep_page`] checks its page at each event, and at this interval so that it notices timeouts.
const POLL: Duration = Duration::from_millis(20);

pub(super) struct HeldPage {
    node: NodeId,
    page: Page,
    /// The reader goes on when this is dropped.
    release: oneshot::Sender<()>,
}

impl Injector {
    /// `node` has read a page. This runs in the reader's task.
    pub(super) fn hold_if_blocked(&self, node: NodeId, page: &FillPage<'_>) {
        let Some(page) = self.hub.state().page_of_round(page) else { return };
        if self.blocker_of(node, &page).is_some() {
            let (release, released) = oneshot::channel();
            preempt(Box::pin(async move { _ = released.await }));
            self.defer(Deferred::Hold(HeldPage { node, page, release }));
        }
    }

    /// Keeps the page until no rule blocks it.
    pub(super) async fn keep_page(self, HeldPage { node, page, release }: HeldPage) {
        let Some(mut blocker) = self.blocker_of(node, &page) else { return };
        let (began, what) = (now(), self.describe_hold(&page, &blocker));
        self.trace_hold(node, "breakpoint.begins", &page, &what);
        self.hub.state().logbook.note(began, node.0, "held", &what);

        let number = {
            let mut state = self.hub.state();
            let holds = &mut state.model.fills.get_mut(page.id).holds;
            holds.push(Hold { node, during: began..began, what, is_open: true });
            holds.len() - 1
        };

        let (mut blocked_since, mut way) = (began, None);
        let mut pulse = self.hub.pulse();
        loop {
            let (since, is_idle) = (now(), !self.hub.state().model.fills.has_batch_in_flight(page.id));
            let _ = madsim::time::timeout(POLL, pulse.changed()).await;
            self.account_for_hold(&page, since, is_idle && blocker.phase != Phase::Outage);
            self.update_hold(&page, number, true);

            // A pending rule and a storm have their own bounds.
            let bound = self.hub.state().rules.pending.bound;
            if matches!(blocker.phase, Phase::Unfired | Phase::Place) && now() >= blocked_since + bound {
                self.hub.state().rules.pending.excuse(page.id, &blocker.rule);
            }

            // A turn waits for as long as the fills get closer to the earlier one.
            if blocker.phase == Phase::Turn {
                let state = &mut *self.hub.state();
                let before = std::mem::replace(&mut way, state.way_to_turns());
                if way.is_none() || way > before {
                    blocked_since = now();
                }
                if now() >= blocked_since + bound || state.is_stuck_behind(&blocker.rule, page.id) {
                    state.pass_over(&blocker.rule);
                }
            }

            self.settle_rules();
            match self.blocker_of(node, &page) {
                Some(next) if !release.is_closed() && next != blocker => (blocker, blocked_since) = (next, now()),
                Some(_) if !release.is_closed() => {}
                _ => break,
            }
        }

        self.trace_hold(node, "breakpoint.ends", &page, "");
        self.update_hold(&page, number, false);
    }

    /// The hold has lasted until now. A recovery may have made the fill forget it.
    fn update_hold(&self, page: &Page, number: usize, is_open: bool) {
        if let Some(hold) = self.hub.state().model.fills.get_mut(page.id).holds.get_mut(number) {
            (hold.during.end, hold.is_open) = (now(), is_open);
        }
    }

    /// None: the page of the reader on `node` may leave.
    fn blocker_of(&self, node: NodeId, page: &Page) -> Option<Blocker> {
        if self.shared().calm {
            return None;
        }
        let blocker = self.hub.state().blocker_of(page)?;
        let is_intercepted = blocker.phase == Phase::Place && self.intercept(node, page, &blocker.rule);
        (!is_intercepted).then_some(blocker)
    }

    /// Records that the page was held from `since` until now. `is_delay`: only the hold kept the fill from making
    /// progress.
    fn account_for_hold(&self, page: &Page, since: Duration, is_delay: bool) {
        let mut state = self.hub.state();
        state.rules.pending.count_scripts(now());
        state.rules.pending.held.add(since..now());
        if is_delay {
            state.rules.pending.delayed.add(since..now());
        }
        let filled = if let Subject::View(leg) = page.id.subject { leg.view } else { page.id.source.table() };
        state.oracles.stalls.touch(Part::Reader(filled, page.id.source), Cause::Hold, now(), POLL);

        // One task backfills all indexes of a region, so they wait together.
        let is_index = |id: FillId| matches!(id.subject, Subject::Index(_));
        for id in state.model.fills.ids() {
            let is_stalled = id == page.id || is_index(id) && is_index(page.id) && id.source == page.id.source;
            if is_delay && is_stalled {
                state.model.fills.get_mut(id).delay(since..now());
            }
        }
    }

    /// `revenue waits before row 401 of orders/0 for rule 1`
    fn describe_hold(&self, page: &Page, blocker: &Blocker) -> String {
        let model = &self.hub.state().model;
        let fill = model.fills.get(page.id);
        let row = fill.course.row_after(page.positions.start).map_or(0, |(_, row, _)| row);
        let source = model.region_name(page.id.source).unwrap_or_default();
        let storm = if blocker.phase == Phase::Storm { "the storm of " } else { "" };
        format!("{} waits before row {row} of {source} for {storm}{}", fill.name, rule_words(&blocker.rule))
    }

    /// The timeline pairs a beginning with its end by their first word.
    fn trace_hold(&self, node: NodeId, kind: &'static str, page: &Page, what: &str) {
        let text = format!("{} {what}", page.id.source);
        self.hub.trace().event(now(), node.0, kind, text.as_bytes(), format_args!("{text}"));
    }
}
