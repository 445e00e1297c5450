//! Finds out whether a fault that only changes a state has met work.
//!
//! A lost message or a failed write counts itself. A slow CPU, a wrong clock or a stopped broker does not. Such a fault
//! opens a window at a spot, and the cluster reports the work at each spot. Nothing here affects the run.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use engine::clock::Clock;
use engine::types::{NodeId, Timestamp};

use super::hub::now;
use crate::clock::SimClock;
use crate::scenario::fault::properties::Meets;

/// Where work happens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Spot {
    Node(NodeId),
    File(NodeId, String),
    Broker(u32),
    Topic(String),
}

/// The injection that an effect is credited to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Payee {
    /// The fault's account.
    pub label: String,
    /// Its index in the history.
    pub injection: Option<usize>,
}

/// The time in which a fault waits for work.
#[derive(Clone, Debug)]
pub(super) struct Window {
    pub payee: Payee,
    pub meets: Meets,
    pub spot: Spot,
    /// None: the change stays, even after the calm.
    pub until: Option<Duration>,
    /// A timer is due by this time, so a window that is still open then has met work.
    pub timer: Option<Duration>,
}

/// The windows of a run. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct Exposure(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// The windows that no work has been reported for.
    waiting: Vec<Window>,
    met: BTreeSet<Payee>,
}

impl Window {
    fn is_open_at(&self, time: Duration) -> bool {
        self.until.is_none_or(|until| time < until)
    }
}

impl Exposure {
    pub(crate) fn open(&self, window: Window) {
        self.state().waiting.push(window);
    }

    /// Ends the chosen windows at `end` or earlier, unless their change stays.
    pub(crate) fn close(&self, end: Duration, is_chosen: impl Fn(&Window) -> bool) {
        for window in self.state().waiting.iter_mut().filter(|window| is_chosen(window)) {
            window.until = window.until.map(|until| until.min(end));
        }
    }

    /// Reports work. `spot` is called only while a fault waits for that kind of work.
    pub(crate) fn report(&self, work: Meets, spot: impl Fn() -> Spot) {
        let State { waiting, met } = &mut *self.state();
        let is_met = |window: &mut Window| window.meets == work && window.is_open_at(now()) && window.spot == spot();
        met.extend(waiting.extract_if(.., is_met).map(|window| window.payee));
    }

    pub(crate) fn waits_for(&self, work: Meets) -> bool {
        self.state().waiting.iter().any(|window| window.meets == work)
    }

    /// The injections on this account that have met work.
    pub(crate) fn met(&self, label: &str) -> BTreeSet<Option<usize>> {
        let state = self.state();
        let has_met_timer = |window: &&Window| window.timer.is_some_and(|due| due <= now() && window.is_open_at(due));
        let met = state.waiting.iter().filter(has_met_timer).map(|window| &window.payee).chain(&state.met);
        met.filter(|payee| payee.label == label).map(|payee| payee.injection).collect()
    }

    /// The node's clock, which reports each read.
    pub(crate) fn clock(&self, node: NodeId, clock: SimClock) -> Arc<dyn Clock> {
        Arc::new(ReportingClock { node, clock, exposure: self.clone() })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug)]
struct ReportingClock {
    node: NodeId,
    clock: SimClock,
    exposure: Exposure,
}

impl Clock for ReportingClock {
    fn now(&self) -> Timestamp {
        self.exposure.report(Meets::ClockRead, || Spot::Node(self.node));
        self.clock.now()
    }
}
