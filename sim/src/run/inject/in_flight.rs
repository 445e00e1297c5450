//! Decides the fate of the batches beyond the place of an exact rule. None of them is stored before the rule's fault.
//!
//! The seed draws a [`Fate`] for each rule and fill. Only a batch that crosses the network can be intercepted. So it stays
//! unsent if it belongs to an index, or if a leader of the view is on the reader's node.
//!
//! A batch is intercepted only if the fault ends the feeder's attempt, or kills or cuts off a leader of the view. It can
//! arrive late only in the first case, because only a new attempt sends a fence. An isolated or paused leader may still
//! send the unsent batches after the fault, without effect.
//!
//! Of a script, only a first step that ends the attempt gets lost or late batches. A sender that lives on would time out
//! during the script, and send its batches again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use engine::protocol::{RegionRequest, Request};
use engine::types::{NodeId, RegionId};

use super::Injector;
use super::hooks::Deferred;
use crate::facts::fills::resumes::Impact;
use crate::facts::fills::{FillId, Intercepted, Subject};
use crate::net::tap;
use crate::record::fills::{first_impact, hits_view};
use crate::run::hub::State;
use crate::run::hub::pending::Awaited;
use crate::run::hub::progress::Page;
use crate::scenario::fault::properties::Outage;

/// The wait for a fence checks at each event, and at this interval so that it notices the calm.
const POLL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    /// The reader is [held](super::held_pages) before it sends the batches.
    Unsent,
    /// The reader sends them, and they never arrive.
    Lost,
    /// They arrive after the next leader's fence, which must refuse them.
    Late,
}

#[derive(Default)]
pub(super) struct InFlight {
    /// For each fill and destination: the epoch and the end of the furthest batch that has left its node.
    sent: BTreeMap<(FillId, RegionId), (u64, u64)>,
    interceptions: Vec<Interception>,
}

/// Takes one attempt's batches beyond a place off the network.
struct Interception {
    id: FillId,
    rule: String,
    epoch: u64,
    place: u64,
    /// The fault ends the attempt. Otherwise it hits a leader of the view, and the attempt sends the batches again.
    ends_attempt: bool,
    /// By destination and end. A batch that is sent again replaces its copy.
    batches: BTreeMap<(RegionId, u64), tap::Request>,
}

impl Injector {
    /// Follows the batches on the network, if a rule is exact.
    pub(super) fn watch_batches(&self) {
        if self.hub.state().rules.has_exact() {
            let injector = self.clone();
            self.cluster.tap().intercept_batches(Arc::new(move |request| injector.takes(request)));
        }
    }

    /// Whether the page may leave `node`, because its batches will be intercepted. It lies beyond the place of `rule`.
    pub(super) fn intercept(&self, node: NodeId, page: &Page, rule: &str) -> bool {
        let (id, state) = (page.id, self.hub.state());
        let course = &state.model.fills.get(id).course;
        let (epoch, Subject::View(_)) = (course.attempt.epoch, id.subject) else { return false };
        let Some((own, wanted)) = state.next_rule(id, rule) else { return false };

        // The fault must remove the sender or the receiver at its injection, or replace the sender.
        let ends_attempt = first_impact(&state.model, id, own) != Impact::Uncertain;
        let outage = own.lone_fault().map(|fault| fault.properties().outage);
        let is_abrupt = matches!(outage, Some(Outage::Down(_) | Outage::Unreachable(_)));
        if !(ends_attempt || is_abrupt && hits_view(&state.model, id, own)) {
            return false;
        }

        // The rule must be certain to fire without this page.
        let in_flight = &mut self.shared().in_flight;
        let is_on_its_way = |region: &RegionId| {
            let is_remote = state.model.leader(*region).is_some_and(|leader| leader != node);
            is_remote && in_flight.sent.get(&(id, *region)).is_some_and(|(of, end)| *of == epoch && *end >= wanted)
        };
        if !course.destinations.iter().all(is_on_its_way) || self.fate_of(id, rule) == Fate::Unsent {
            return false;
        }

        if !in_flight.interceptions.iter().any(|one| one.id == id && one.rule == rule && one.epoch == epoch) {
            let (rule, place, batches) = (rule.to_string(), page.positions.start, BTreeMap::new());
            in_flight.interceptions.push(Interception { id, rule, epoch, place, ends_attempt, batches });
        }
        true
    }

    fn fate_of(&self, id: FillId, rule: &str) -> Fate {
        let draw = self.hub.draws().range(format_args!("{rule}/in flight from {}", id.source), 0..3);
        [Fate::Unsent, Fate::Lost, Fate::Late][draw as usize]
    }

    /// Whether this batch is intercepted. It runs in the task of the sender's connection.
    fn takes(&self, request: &tap::Request) -> bool {
        let Some(Request::Region {
            region,
            request: RegionRequest::Absorb { batch } | RegionRequest::Retract { batch },
        }) = request.decode()
        else {
            return false;
        };
        let (id, mut state) = (FillId::of_view(region, batch.source), self.hub.state());
        let Some(end) = state.model.fills.find(id).map(|fill| fill.course.position(&batch.to)) else { return false };

        let InFlight { sent, interceptions } = &mut self.shared().in_flight;
        let is_hit = |one: &Interception| one.id == id && one.epoch == batch.epoch && end > one.place;
        let Some(at) = interceptions.iter().position(|one| is_hit(one) && one.lasts(&state)) else {
            let furthest = sent.entry((id, region)).or_default();
            *furthest = (batch.epoch, end).max(*furthest);
            return false;
        };

        let interception = &mut interceptions[at];
        let is_late = interception.ends_attempt && self.fate_of(id, &interception.rule) == Fate::Late;
        if is_late && interception.batches.is_empty() {
            self.defer(Deferred::LateBatches(at));
        }
        interception.batches.insert((region, end), request.clone());
        let intercepted = Intercepted { batches: interception.batches.len() as u64, is_late: false };
        state.model.fills.get_mut(id).intercepted.insert(interception.rule.clone(), intercepted);
        true
    }

    /// Delivers the batches of an interception when a later attempt has fenced every destination.
    pub(super) async fn deliver_late_batches(self, at: usize) {
        let (id, epoch, rule) = {
            let Interception { id, epoch, rule, .. } = &self.shared().in_flight.interceptions[at];
            (*id, *epoch, rule.clone())
        };
        let is_fenced = |State { model, .. }: &State| {
            model.fills.get(id).course.attempt.epoch > epoch && model.fills.is_led(id, &model.leaders)
        };
        let (wipes, mut pulse) = (self.wipes(), self.hub.pulse());
        while !is_fenced(&self.hub.state()) {
            if self.shared().calm {
                return;
            }
            let _ = madsim::time::timeout(POLL, pulse.changed()).await;
        }

        let batches = Vec::from_iter(self.shared().in_flight.interceptions[at].batches.values().cloned());
        self.hub.state().model.fills.get_mut(id).intercepted.entry(rule).and_modify(|one| one.is_late = true);
        futures::future::join_all(batches.iter().map(|batch| self.deliver(batch, wipes))).await;
    }
}

impl Interception {
    /// Whether the rule is still to take effect. A batch for a new leader of the view passes.
    fn lasts(&self, state: &State) -> bool {
        let pending = &state.rules.pending;
        if state.model.fills.get(self.id).interruption(&self.rule).is_none() {
            return !pending.is_excused(self.id, &self.rule);
        }
        let own = pending.of_fill(self.id).find(|one| one.rule == self.rule);
        own.is_some_and(|own| self.ends_attempt || own.awaited.contains(&Awaited::Injection))
    }
}
