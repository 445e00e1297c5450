//! The one path of an [`Input`]: the fingerprint, the facts, the records, the oracles, and then the claims and the rules.

#[cfg(test)]
pub(super) mod tests;

use std::sync::PoisonError;
use std::time::Duration;

use engine::event::{Event, FillPage, Listen, Metadata};
use engine::types::{NodeId, RegionId};

use super::rules::{Firing, standing_of};
use super::{Hub, State, now};
use crate::facts::{Input, Model};
use crate::record::history::subject_of;
use crate::record::marks::{Marks, Scene};
use crate::run::handover::Heard;
use crate::run::invariant::Seen;
use crate::scenario::condition::domain::assert_listed;
use crate::scenario::happened::{Role, Tally};

/// What an input has caused.
#[derive(Default)]
pub(super) struct Caused {
    firings: Vec<Firing>,
    has_violation: bool,
}

impl Listen for Hub {
    fn on_event(&self, node: NodeId, event: &Event) {
        self.receive(Input::Event(node, event));
    }

    fn on_fill_page(&self, node: NodeId, page: &FillPage<'_>) {
        self.receive(Input::FillPage(node, page));
    }

    fn on_metadata(&self, node: NodeId, metadata: &Metadata<'_>) {
        self.receive(Input::Metadata(node, metadata));
    }
}

impl Hub {
    /// Takes an input of this run, injects the rules that it fires, and wakes the tasks that may wait for it.
    pub(in crate::run) fn receive(&self, input: Input<'_>) {
        if let Some((_, event)) = input.event() {
            assert_listed(event);
        }
        self.count_work(input);
        let Caused { firings, has_violation } = self.absorb(input);
        if let Some(seen) = Seen::of(input) {
            self.check_invariants(seen);
        }

        let wakes = has_violation || matches!(input, Input::Event(..) | Input::Crash { .. });
        self.inject(firings);
        if let Input::Event(node, Event::VersionSwapped { region, .. }) = input {
            let _ = self.0.swaps.send((node, *region));
        }
        if wakes {
            self.0.pulse.send_modify(|count| *count += 1);
        }
    }

    /// Adds the input to the fingerprint and to the state. It does not act.
    pub(super) fn absorb(&self, input: Input<'_>) -> Caused {
        let at = now();
        if let Some((node, event)) = input.event() {
            let payload = postcard::to_vec(event).expect("every event has an encoding");
            let describe = |state: &State| state.logbook.text_of(event, &state.model);
            let text = if self.0.trace.is_heard() { describe(&self.state()) } else { String::new() };
            self.0.trace.event(at, node.0, event.name(), &payload, format_args!("{text}"));
        }
        self.state().receive(at, input)
    }

    pub(in crate::run) fn check_invariants(&self, seen: Seen<'_>) {
        self.check(|state| state.invariants.check(seen, state.model.names()));
    }

    pub(super) fn inject(&self, firings: Vec<Firing>) {
        for firing in firings {
            let executor = self.0.executor.lock().unwrap_or_else(PoisonError::into_inner).clone();
            match executor.filter(|_| firing.at_once) {
                Some(executor) => executor(firing),
                None => self.enqueue(firing),
            }
        }
    }
}

impl State {
    /// A hook has stopped the node. It dies in a moment.
    pub(in crate::run) fn halted(&mut self, node: NodeId) {
        self.receive(now(), Input::Halt(node));
    }

    fn receive(&mut self, at: Duration, input: Input<'_>) -> Caused {
        self.history.record(|| Heard::of(input));
        if let Some(tape) = &mut self.tape {
            tape.receive(at, input);
        }
        if let Input::Event(node, event) = input
            && self.oracles.raft.consume_replay(node, event)
        {
            self.logbook.receive(at, input, &self.model);
            return Caused::default();
        }

        // Update the facts and the records. Marks are about the situation that the input meets.
        self.mark(input);
        let moved = self.model.receive(at, input);
        self.logbook.receive(at, input, &self.model);
        self.follow_truth(input);
        self.follow(at, input);

        // Check the input against them.
        let violations = self.check(at, input);
        self.follow_progress(at, input);
        let has_violation = !violations.is_empty();
        for mut violation in violations {
            let item =
                violation.item.take().map(|item| *item).or_else(|| subject_of(input, violation.oracle, &self.model));
            self.fail(at, violation.about(item));
        }

        // Count it for the claims, the waits and the rules.
        let Some((node, event)) = input.event() else { return Caused { firings: Vec::new(), has_violation } };
        let mut firings = self.count_event(node, event);
        firings.extend(self.rules.fire_in_fills(&mut self.model, &self.journal, at, node, &moved));
        for firing in &mut firings {
            firing.seen = standing_of(&self.model, firing.it);
        }
        Caused { firings, has_violation }
    }

    /// Counts the marks and the lost roles, before the facts change.
    fn mark(&mut self, input: Input<'_>) {
        match input {
            Input::Event(node, event) => {
                let region = event.region();
                let scene = Scene {
                    unanswered: region.is_some_and(|region| self.model.unanswered(region) > 0),
                    procedure: self.meta.procedures().next().is_some(),
                    is_read: region.is_some_and(|region| self.oracles.fills.is_read(region)),
                    is_filled: region.is_some_and(|region| self.oracles.fills.is_filled(region)),
                };
                self.progress.marks.hear(node, event, scene);
            }
            Input::Crash { node, power } => {
                mark_crash(&self.model, &mut self.tally, &mut self.progress.marks, node, power)
            }
            _ => {}
        }
    }

    /// Does what the hub itself derives from an event: the catalog, a recovery, the features and the story.
    fn follow(&mut self, at: Duration, input: Input<'_>) {
        let Input::Event(node, event) = input else { return };
        match *event {
            Event::ReplicaDropping { replica, .. } if self.is_lost(node, replica) => {
                self.oracles.raft.release(node, replica)
            }
            Event::Applied { region: RegionId::META, .. } => self.follow_meta(at, event),
            Event::EntriesDoubted { replica, first, .. } => self.oracles.raft.doubt(node, replica, first),
            Event::RegionRecovered { region, replica } => self.accept_loss(at, node, region, replica),
            Event::ScrubFinished { took_ms, .. } => {
                self.progress.scrubs.insert(node, at.saturating_sub(Duration::from_millis(took_ms)));
            }
            _ => {}
        }
        self.story.hear(node, event, &|table| self.model.name(table));
    }

    /// Counts an event for the claims, the waits and the rules. Returns the rules that it fires.
    fn count_event(&mut self, node: NodeId, event: &Event) -> Vec<Firing> {
        let is_election = matches!(event, Event::BecameLeader { .. });
        let table = |id: u32| self.model.name(id);
        let has_changed = is_election && event.region().is_some_and(|region| self.model.leaders.has_changed(region));
        self.tally.count(node, event, has_changed, &table);
        for (condition, count) in &mut self.rules.waits {
            *count += u64::from(condition.matches(node, event, &table, None));
        }
        self.rules.armed.iter_mut().filter_map(|armed| armed.hear(node, event, &table)).collect()
    }
}

fn mark_crash(model: &Model, tally: &mut Tally, marks: &mut Marks, node: NodeId, power: bool) {
    let mut orphaned = Vec::new();
    for region in model.leaders.regions().filter(|region| model.unanswered(*region) > 0) {
        let role = if model.leader(region) == Some(node) {
            orphaned.push(region);
            Role::Leader
        } else if model.replicas.places().values().any(|place| *place == (region, node)) {
            Role::Follower
        } else {
            continue;
        };
        tally.lost(role, &region.to_string(), model.unanswered(region), &|table| model.name(table));
    }
    marks.lost(node, power, &orphaned);
}
