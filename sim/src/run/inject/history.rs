//! The list of injected faults that a run reports, each with the engine's last event before it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use engine::command_kind::CommandKind;
use engine::types::{NodeId, RegionId};

use super::Injection;
use super::activity::Activity;
use super::pairs::Pairs;
use crate::facts::Input;
use crate::outcome::injected::{Anchor, InjectedFault};
use crate::outcome::wording::Wording;
use crate::plan::Plan;
use crate::run::hub::now;

/// The injections of one run, in order. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct History(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    faults: Vec<InjectedFault>,
    wording: Wording,
    /// The number of the engine's events so far, by name and node.
    counts: BTreeMap<&'static str, BTreeMap<NodeId, u64>>,
    last: Option<LastEvent>,
    activity: Activity,
    /// The cells of the table of overlaps that the run has filled.
    overlaps: BTreeSet<String>,
    pairs: Pairs,
}

#[derive(Clone, Copy)]
struct LastEvent {
    name: &'static str,
    node: NodeId,
    region: Option<RegionId>,
    at_us: u64,
}

impl History {
    /// All injections so far.
    pub(crate) fn faults(&self) -> Vec<InjectedFault> {
        self.state().faults.clone()
    }

    /// Notes the plain words of the faults and rules of `plan`. Other faults get theirs when they are injected.
    pub(crate) fn word(&self, plan: &Plan) {
        let wording = &mut self.state().wording;
        plan.all_faults().for_each(|fault| wording.add(fault.to_string(), fault.plain()));
        plan.rules.iter().for_each(|rule| wording.add_rule(&rule.name));
    }

    /// The plain words of the plan, and of all injections so far.
    pub(crate) fn wording(&self) -> Wording {
        self.state().wording.clone()
    }

    /// The kinds of events, procedures, faults and overlaps so far, as `family:name`.
    pub(crate) fn features(&self) -> BTreeSet<String> {
        let state = self.state();
        let faults = state.faults.iter().filter(|fault| fault.hit && fault.disrupts);
        (faults.map(|fault| format!("fault:{}", fault.verb)))
            .chain(state.counts.keys().map(|name| format!("event:{name}")))
            .chain(state.activity.procedures.iter().map(|kind| format!("procedure:{kind}")))
            .chain(state.overlaps.iter().cloned())
            .collect()
    }

    pub(super) fn add_overlap(&self, cell: String) {
        self.state().overlaps.insert(cell);
    }

    pub(super) fn pairs<T>(&self, change: impl FnOnce(&mut Pairs) -> T) -> T {
        change(&mut self.state().pairs)
    }

    /// Reads what the nodes are doing.
    pub(super) fn activity<T>(&self, read: impl FnOnce(&Activity) -> T) -> T {
        read(&self.state().activity)
    }

    pub(super) fn on_proposal(&self, node: NodeId, region: RegionId, kind: CommandKind) {
        self.state().activity.on_proposal(node, region, kind);
    }

    pub(super) fn receive(&self, input: Input<'_>) {
        let mut state = self.state();
        state.pairs.receive(now(), input);

        let Input::Event(node, event) = input else { return };
        let name = event.name();
        *state.counts.entry(name).or_default().entry(node).or_default() += 1;
        state.activity.on_event(now(), node, event);
        state.last = Some(LastEvent { name, node, region: event.region(), at_us: now().as_micros() as u64 });
    }

    /// Records the start of an injection after so many `events`. Returns its index and its number within its source.
    pub(super) fn begin(&self, injection: &Injection, events: u64) -> (usize, u64) {
        let mut state = self.state();
        let before = state.faults.iter().rfind(|fault| fault.source == injection.source);
        let nth = before.map_or(1, |fault| fault.nth + 1);
        let anchor = state.last.map(|LastEvent { name, node, region, at_us }| Anchor {
            event: name.to_string(),
            node: node.0,
            region: region.map(|region| region.to_string()),
            at_us,
            nth: state.counts[name].values().sum(),
            nth_on_node: state.counts[name][&node],
        });
        state.wording.add(injection.fault.to_string(), injection.fault.plain());
        state.faults.push(InjectedFault {
            source: injection.source.clone(),
            nth,
            verb: injection.fault.verb().to_string(),
            what: injection.fault.to_string(),
            at_us: now().as_micros() as u64,
            events_before: events,
            events_after: events,
            victims: Vec::new(),
            victim_states: BTreeSet::new(),
            region: injection.it.region.map(|region| region.to_string()),
            hit: false,
            muted: false,
            disrupts: injection.always_disrupts(),
            anchor,
        });
        (state.faults.len() - 1, nth)
    }

    /// The last injection of `source` found its victims dead already.
    pub(super) fn take_back_hit(&self, source: &crate::outcome::injected::Source) {
        if let Some(fault) = self.state().faults.iter_mut().rfind(|fault| fault.source == *source) {
            fault.hit = false;
        }
    }

    /// Reads or changes the injection at `index`.
    pub(super) fn with<T>(&self, index: usize, change: impl FnOnce(&mut InjectedFault) -> T) -> T {
        change(&mut self.state().faults[index])
    }

    /// Whether a muted fault was aimed at the node.
    pub(super) fn has_spared(&self, node: NodeId) -> bool {
        self.state().faults.iter().any(|fault| fault.muted && fault.victims.contains(&node.0))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
