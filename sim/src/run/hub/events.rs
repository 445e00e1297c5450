//! The path of an event: the fingerprint, the upgrade's history, the logbook, the oracles, then the claims and rules.
//!
//! An [`Event`] and a [`LaterEvent`] take the same path. They differ only in when they wake waiting tasks.

#[cfg(test)]
pub(super) mod tests;

use std::sync::PoisonError;
use std::time::Duration;

use engine::event::{AnyEvent, Event, FillPage, LaterEvent, Listen, Metadata};
use engine::types::{NodeId, RegionId};

use super::rules::Firing;
use super::{Hub, State, now};
use crate::run::handover::Heard;
use crate::run::invariant::Seen;
use crate::run::marks::{Mark, Scene};
use crate::run::work;
use crate::scenario::condition::domain::assert_listed;

impl Listen for Hub {
    fn on_metadata(&self, node: NodeId, metadata: &Metadata<'_>) {
        self.check(|state| if state.knows_history { state.images.check_metadata(node, metadata) } else { Ok(()) });
    }

    fn on_fill_page(&self, node: NodeId, page: &FillPage<'_>) {
        self.check(|state| state.check_fill_page(node, page));
    }

    fn on_later_event(&self, node: NodeId, event: &LaterEvent) {
        assert_listed(event);
        if let Some(meter) = self.meter() {
            meter.on_later_event(event);
        }
        let strikes = self.receive_later(node, event);
        self.check_invariants(Seen::Later(node, event));

        // A wake is part of the schedule. So a new event changes only the runs that ask for it.
        let is_awaited = self.state().rules.waits.iter().any(|(condition, _)| condition.event == event.name());
        if is_awaited || !strikes.is_empty() {
            self.inject(strikes);
            self.0.pulse.send_modify(|count| *count += 1);
        }
    }

    fn on_event(&self, node: NodeId, event: &Event) {
        assert_listed(event);
        if let Some(meter) = self.meter() {
            meter.on_event(event);
        }
        if work::is_progress(event) {
            self.record_progress();
        } else if work::is_of_a_client(event) {
            self.record_answer();
        }
        let strikes = self.receive(node, event);
        self.check_invariants(Seen::Event(node, event));
        self.inject(strikes);
        if let Event::VersionSwapped { region, .. } = event {
            let _ = self.0.swaps.send((node, *region));
        }
        self.0.pulse.send_modify(|count| *count += 1);
    }
}

impl Hub {
    /// Returns the rules that the event fires.
    pub(super) fn receive(&self, node: NodeId, event: &Event) -> Vec<Firing> {
        let at = now();
        let payload = postcard::to_allocvec(event).expect("every event has an encoding");
        let text = self.state().recorded_text(event);
        self.0.trace.event(at, node.0, event.name(), &payload, format_args!("{text}"));
        let mut state = self.state();
        state.history.record(|| Heard::Event { node, event: event.clone() });
        state.hear(at, node, event)
    }

    /// As [`Hub::receive`].
    pub(super) fn receive_later(&self, node: NodeId, event: &LaterEvent) -> Vec<Firing> {
        let at = now();
        let payload = postcard::to_allocvec(event).expect("every event has an encoding");
        let text = match self.0.trace.is_heard() {
            true => {
                let state = self.state();
                state.logbook.names.named(&crate::run::logbook::wording::later_fields(event, &state.model))
            }
            false => String::new(),
        };
        self.0.trace.event(at, node.0, event.name(), &payload, format_args!("{text}"));

        self.state().follow_later(at, node, event);
        let violations = self.state().check_later_event(at, node, event);
        violations.into_iter().for_each(|violation| self.fail(violation));
        self.state().count_later(node, event)
    }

    pub(in crate::run) fn check_invariants(&self, seen: Seen<'_>) {
        self.check(|state| state.invariants.check(seen, &state.places.tables));
    }

    fn inject(&self, strikes: Vec<Firing>) {
        for strike in strikes {
            let executor = self.0.executor.lock().unwrap_or_else(PoisonError::into_inner).clone();
            match executor.filter(|_| strike.at_once) {
                Some(executor) => executor(strike),
                None => self.enqueue(strike),
            }
        }
    }
}

impl State {
    fn hear(&mut self, at: Duration, node: NodeId, event: &Event) -> Vec<Firing> {
        if self.checkers.raft.consume_replay(node, event) {
            self.keep(at, node, event);
            return Vec::new();
        }

        let waits = |region: RegionId| self.unanswered(region) > 0;
        let region = event.region();
        let scene = Scene {
            unanswered: region.is_some_and(waits),
            procedure: self.meta.procedures().next().is_some(),
            is_read: region.is_some_and(|region| self.fills.is_read(region)),
            is_filled: region.is_some_and(|region| self.fills.is_filled(region)),
        };
        self.progress.marks.hear(node, event, scene);

        // Update what is known, then check the event against it.
        self.places.on_event(node, event);
        self.record_event(node, event);
        match event {
            Event::ReplicaDropping { replica, .. } if self.is_lost(node, *replica) => {
                self.checkers.raft.release(node, *replica)
            }
            Event::Applied { region, log_id, command, sequence, .. }
                if self.progress.applied.get(region) < Some(&log_id.index) =>
            {
                self.progress.applied.insert(*region, log_id.index);
                if *region == RegionId::META {
                    self.follow_meta(at, command);
                } else if self.knows_history {
                    let before = self.model.region(*region).map_or(0, |model| model.sequence().0);
                    self.progress.rows += sequence.0.saturating_sub(before);
                }
            }
            _ => {}
        }
        if self.knows_history {
            self.model.on_event(event);
            self.losses.record(at, event);
        }
        self.progress.states.on_event(node, event, &self.model, &self.meta);
        self.keep(at, node, event);
        self.check_event(at, node, event);

        // Count it for the claims, the story, the waits and the rules.
        let tables = std::mem::take(&mut self.places.tables);
        let table = |id: u32| tables.get(&id).cloned();
        self.tally.event(node, event, &table);
        self.story.hear(node, event, &table);
        let mut strikes = self.count_for_rules(node, event, &table);
        strikes.extend(self.follow_fills(node, event, &table));
        self.places.tables = tables;
        for strike in &mut strikes {
            strike.seen = self.hit(strike.it);
        }
        strikes
    }

    /// Records the event, and updates what is known.
    fn follow_later(&mut self, at: Duration, node: NodeId, event: &LaterEvent) {
        self.history.record(|| Heard::LaterEvent { node, event: event.clone() });
        self.logbook.hear_later(at, node, event);
        if let Some(journal) = &mut self.journal {
            journal.record_later(node, event);
        }

        match *event {
            LaterEvent::EntriesDoubted { replica, first, .. } => self.checkers.raft.doubt(node, replica, first),
            LaterEvent::RegionRecovered { region, replica, .. } => self.accept_loss(at, node, region, replica),
            LaterEvent::ReplicaSetAside { region, replica, .. } => self.record_set_aside(node, region, replica),
            LaterEvent::TrashEmptied { replica, .. } => self.record_erasure(self.stored(node, replica)),
            LaterEvent::BatchRepeated { .. } => self.progress.marks.reached(Mark::BatchSentAgain, true),
            LaterEvent::ScrubFinished { took_ms, .. } => {
                self.progress.scrubs.insert(node, at.saturating_sub(Duration::from_millis(took_ms)));
            }
            _ => {}
        }
    }

    /// Counts the event for the claims, and returns the rules that it fires.
    fn count_later(&mut self, node: NodeId, event: &LaterEvent) -> Vec<Firing> {
        let tables = std::mem::take(&mut self.places.tables);
        let table = |id: u32| tables.get(&id).cloned();
        self.tally.count(node, event, false, &table);
        let mut strikes = self.count_for_rules(node, event, &table);
        self.places.tables = tables;
        strikes.iter_mut().for_each(|strike| strike.seen = self.hit(strike.it));
        strikes
    }

    /// Counts an event for the waits and the rules, and returns the rules that it fires.
    fn count_for_rules(
        &mut self,
        node: NodeId,
        event: &dyn AnyEvent,
        table: &dyn Fn(u32) -> Option<String>,
    ) -> Vec<Firing> {
        for (condition, count) in &mut self.rules.waits {
            *count += u64::from(condition.matches_any(node, event, table, None));
        }
        self.rules.armed.iter_mut().filter_map(|armed| armed.hear(node, event, table)).collect()
    }
}
