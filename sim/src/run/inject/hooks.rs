//! Injects faults at exact points: before or after a disk operation or a send, and at an event of the engine.
//!
//! A hook runs inside a node's task. It cannot end that task, and a task that it spawned would die with the node. So it
//! only stops the node's disk and network, and defers the rest to the injector's own task.

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use engine::command_kind::CommandKind;
use engine::event::{Event, FillPage, Listen, Metadata};
use engine::types::{NodeId, RegionId};
use tokio::sync::mpsc;

use super::awaited::may_settle_at;
use super::held_pages::HeldPage;
use super::images::DiskCopy;
use super::reads::Probe;
use super::{History, Injection, Injector, Reach};
use crate::disk::{Class, Fate, Moment, Op, Site};
use crate::facts::Input;
use crate::net::{Frame, FrameFate};
use crate::run::cluster::{CLIENTS, is_client};
use crate::run::exposure::Spot;
use crate::run::hub::pending::Awaited;
use crate::run::hub::{Firing, Hub, It};
use crate::scenario::durable::Seen;
use crate::scenario::fault::properties::Meets;
use crate::scenario::fault::{Death, Fault};

/// Receives the engine's events, and passes them to the history, the hub and the branches, in this order.
pub(crate) struct Listener {
    pub(super) hub: Hub,
    pub(super) history: History,
    /// Set once the cluster runs.
    injector: OnceLock<Injector>,
}

/// Work that a hook leaves to the injector's task.
pub(super) enum Deferred {
    Kill(Doomed),
    /// A hook has injected the rule's first step, and its kills are complete.
    Continue(Box<Firing>),
    Inject(Box<Injection>),
    Check(Box<DiskCopy>),
    Probe(NodeId, Probe),
    Hold(HeldPage),
    /// The number of an interception of batches.
    LateBatches(usize),
}

/// A node that a hook has stopped.
pub(super) struct Doomed {
    node: NodeId,
    /// Which of its starts is to be killed.
    incarnation: u64,
    /// Whether it loses power.
    power: bool,
    restart_after: Option<Duration>,
    by: Killer,
    /// The index of the injection in the history.
    injection: Option<usize>,
}

enum Killer {
    Aims(Vec<Aim>),
    /// With the label of its first step.
    Rule(Box<Firing>, String),
    /// With the branch's label.
    Branch(String),
}

/// A disk operation at which the node is to die.
pub(super) struct Aim {
    pub(super) label: String,
    /// The index of the injection in the history.
    pub(super) injection: Option<usize>,
    pub(super) moment: Moment,
    pub(super) power: bool,
    pub(super) class: Option<Class>,
    pub(super) ops: &'static [Op],
    pub(super) nth: u64,
    pub(super) met: u64,
}

impl Listener {
    /// A listener for a cluster that has no injector yet.
    pub(crate) fn new(hub: Hub, history: History) -> Listener {
        Listener { hub, history, injector: OnceLock::new() }
    }

    fn receive(&self, input: Input<'_>) {
        self.history.receive(input);
        let Some(injector) = self.injector.get() else { return self.hub.receive(input) };
        injector.sample_progress();
        self.hub.receive(input);
        self.hub.report_stalls();
        if may_settle_at(input) {
            injector.settle_rules();
        }

        match input {
            _ if input.node() == CLIENTS => {}
            Input::FillPage(node, page) => injector.hold_if_blocked(node, page),
            Input::Event(node, event) => {
                injector.cluster.exposure().report(Meets::Task, || Spot::Node(node));
                injector.cluster.cpus().receive(input);
                injector.after_event(node, event);
            }
            _ => {}
        }
    }
}

impl Listen for Listener {
    fn on_event(&self, node: NodeId, event: &Event) {
        self.receive(Input::Event(node, event));
    }

    fn on_fill_page(&self, node: NodeId, page: &FillPage<'_>) {
        self.receive(Input::FillPage(node, page));
    }

    fn on_metadata(&self, node: NodeId, metadata: &Metadata<'_>) {
        self.receive(Input::Metadata(node, metadata));
    }

    fn on_proposal(&self, node: NodeId, region: RegionId, command: &[u8]) {
        let Some(kind) = CommandKind::of(region, command) else { return };
        self.history.on_proposal(node, region, kind);
    }
}

impl Injector {
    /// Acts on an event that the hub has received.
    fn after_event(&self, node: NodeId, event: &Event) {
        if matches!(event, Event::Applied { region: RegionId::META, .. }) {
            self.report_missed_fills();
        }
        self.pass_point(node, event.region(), format_args!("at {}", event.name()));
        self.probes_at(event).into_iter().for_each(|probe| self.defer(Deferred::Probe(node, probe)));
    }

    /// Installs the hooks that the plan needs. A hook that injects nothing does not change the run.
    pub(super) fn install_hooks(&self, listener: &Listener) {
        let needs_points = self.branches.needs_points();
        let has_sending_rule = self.hub.waits_for_sendings();
        let (injector, watches_sends) = (self.clone(), needs_points || has_sending_rule);
        self.cluster.net().on_frame(Some(Arc::new(move |frame| {
            if let Some(meter) = injector.hub.meter() {
                meter.on_frame(frame);
            }
            for node in [frame.from, frame.to] {
                injector.cluster.exposure().report(Meets::Task, || Spot::Node(node));
            }
            injector.sample_progress();
            let fate = if watches_sends { injector.at_send(frame) } else { injector.fate(frame) };
            injector.report_fate(frame, fate);
            // A rule would not hear that a delayed frame has left.
            if has_sending_rule { fate } else { injector.cluster.with_head_start(frame, fate) }
        })));
        let injector = self.clone();
        self.hub.set_executor(Some(Arc::new(move |fired| injector.fire_and_halt(fired))));
        if needs_points || self.hub.waits_for_durable_steps() {
            self.cluster.ids().into_iter().for_each(|node| self.watch(node));
        }
        self.watch_batches();
        listener.injector.get_or_init(|| self.clone());
    }

    /// Does the work that hooks have deferred.
    pub(super) async fn run_deferred(self, mut pending: mpsc::UnboundedReceiver<Deferred>) {
        while let Some(deferred) = pending.recv().await {
            match deferred {
                Deferred::Kill(doomed) => {
                    let node = doomed.node;
                    self.working_on(doomed.injection).kill_doomed(doomed).await;
                    self.hub.state().rules.pending.fulfil_all(&Awaited::Kill(node));
                    self.settle_rules();
                }
                Deferred::Continue(fired) => self.continue_rule(*fired),
                Deferred::Hold(page) => drop(madsim::task::spawn(self.clone().keep_page(page))),
                Deferred::LateBatches(at) => drop(madsim::task::spawn(self.clone().deliver_late_batches(at))),
                Deferred::Check(copy) => drop(madsim::task::spawn(self.clone().check_copy(*copy))),
                Deferred::Probe(node, probe) => drop(madsim::task::spawn(self.clone().run_probe(node, probe))),
                Deferred::Inject(injection) => {
                    let injector = self.clone();
                    madsim::task::spawn(async move { injector.inject(&injection).await });
                }
            }
        }
    }

    async fn kill_doomed(&self, doomed: Doomed) {
        let Doomed { node, incarnation, power, restart_after, by, .. } = doomed;
        // Another fault killed the node at the same moment.
        if self.cluster.disk(node).incarnation() != incarnation {
            return self.missed(node, by);
        }
        match &by {
            Killer::Aims(aims) => aims.iter().for_each(|aim| self.working_on(aim.injection).credit(&aim.label, 1)),
            Killer::Rule(_, label) | Killer::Branch(label) => self.credit(label, 1),
        }
        self.kill(node, power).await;
        self.keep_down(node, restart_after.is_none());
        if let Some(after) = restart_after {
            self.later(after, vec![node], Injector::bring_back);
        }
    }

    /// The node was dead already, so the next such operation or step counts in place of this one.
    fn missed(&self, node: NodeId, by: Killer) {
        match by {
            Killer::Aims(_) if self.shared().calm => {}
            Killer::Aims(aims) => aims.into_iter().for_each(|aim| self.aim(node, Aim { met: aim.nth - 1, ..aim })),
            Killer::Rule(fired, _) => {
                self.record(|record| record.hit &= record.victims.len() > 1);
                // A script goes on, because its victim is dead as it expects.
                if !fired.is_script() {
                    self.hub.state().take_back(&fired);
                }
            }
            Killer::Branch(_) => {}
        }
    }

    /// Kills the node exactly before or after the n-th such operation from now on. A disk may have several aims.
    pub(super) fn aim(&self, node: NodeId, aim: Aim) {
        self.shared().aims.entry(node).or_default().push(aim);
        self.watch(node);
    }

    /// Installs the hook on the node's disk.
    pub(super) fn watch(&self, node: NodeId) {
        let injector = self.clone();
        self.cluster.disk(node).on_op(Arc::new(move |site| injector.at_operation(node, site)));
    }

    /// The calm removes a disk's hook, but a flipped bit may still wait for a read.
    pub(super) fn watch_reads(&self, node: NodeId) {
        if self.cluster.exposure().waits_for(Meets::FileRead) {
            let injector = self.clone();
            self.cluster.disk(node).on_op(Arc::new(move |site| {
                injector.report_operation(node, site);
                Fate::Live
            }));
        }
    }

    fn report_operation(&self, node: NodeId, site: &Site<'_>) {
        let exposure = self.cluster.exposure();
        match site.op {
            Op::Read => exposure.report(Meets::FileRead, || Spot::File(node, site.path.to_string())),
            Op::Write => exposure.report(Meets::DiskWrite, || Spot::Node(node)),
            _ => {}
        }
    }

    /// Decides whether the node dies at this operation of its disk.
    fn at_operation(&self, node: NodeId, site: &Site<'_>) -> Fate {
        self.report_operation(node, site);
        self.sample_disk(node, site);
        let hit: Vec<Aim> = {
            let mut shared = self.shared();
            let aims = shared.aims.entry(node).or_default();
            for aim in aims.iter_mut() {
                let aimed = aim.moment == site.moment && aim.ops.contains(&site.op);
                aim.met += u64::from(aimed && aim.class.is_none_or(|class| class == site.class));
            }
            aims.extract_if(.., |aim| aim.met == aim.nth).collect()
        };
        let mut dead = Vec::new();
        if let Some(&Aim { power, injection, .. }) = hit.first() {
            // The node restarts by itself, because the scenario is about what it finds then.
            self.working_on(injection).doom(node, power, Some(Duration::from_millis(100)), Killer::Aims(hit));
            dead.push(node);
        }
        if let Some(seen) = Seen::of(site) {
            for fired in self.hub.fired_by_step(node, &seen) {
                dead.extend(self.fire(fired));
            }
            let region = seen.replica.and_then(|replica| self.hub.state().region_of(replica));
            dead.extend(self.pass_point(node, region, format_args!("{} {} of {}", seen.when, seen.step, seen.file)));
        }
        if dead.contains(&node) { Fate::Die } else { Fate::Live }
    }

    /// Decides the fate of a frame, and asks to be called again when the frame has left.
    fn at_send(&self, frame: &Frame) -> FrameFate {
        if !is_client(frame.from) {
            self.hub.fired_by_frame(frame).into_iter().for_each(|fired| self.fire_and_halt(fired));
            let when = if frame.sent { "after" } else { "before" };
            let side = if frame.answer { "answer" } else { "request" };
            self.pass_point(frame.from, None, format_args!("{when} sending {} {side}", frame.kind.name()));
        }
        if frame.sent {
            return FrameFate::Deliver;
        }
        match self.fate(frame) {
            FrameFate::Deliver => FrameFate::Tell,
            other => other,
        }
    }

    /// Injects a rule's first step at once if it is a crash or a power loss, and returns the victims. All other steps go
    /// to the rules' task.
    fn fire(&self, fired: Firing) -> Vec<NodeId> {
        let first = fired.first_fault().filter(|_| fired.after.is_zero());
        let Some(fault @ (Fault::PowerLoss(death) | Fault::Crash(death))) = first else {
            self.hub.enqueue(fired);
            return Vec::new();
        };
        let injection = Injection::of_rule(&fired, fired.steps[0].id(), fault);
        let killer = || Killer::Rule(Box::new(fired.clone()), injection.label.clone());
        let nodes = self.inject_death(&injection, death, killer);
        match &nodes {
            None => self.continue_rule(fired.clone()),
            Some(nodes) if nodes.is_empty() => {
                let mut state = self.hub.state();
                state.take_back(&fired);
                state.rules.end_work(&fired.rule);
            }
            Some(_) => {
                self.tell_lone_fault(&fired);
                self.defer(Deferred::Continue(Box::new(fired.clone())));
            }
        }

        // The rule stays pending until its kills are complete. Do not settle the rules here, because the other rules
        // that this event has fired have not acted yet. The next event settles them.
        let nodes = nodes.unwrap_or_default();
        if let Some(pending) = self.hub.state().rules.pending.get_mut(&fired.rule, fired.it.region) {
            pending.awaited.retain(|awaited| *awaited != Awaited::Injection);
            pending.awaited.extend(nodes.iter().copied().map(Awaited::Kill));
        }
        nodes
    }

    /// Hands the steps after the first one to the rules' task.
    fn continue_rule(&self, fired: Firing) {
        if fired.is_script() {
            self.hub.enqueue(Firing { has_begun: true, ..fired });
        } else {
            self.hub.state().rules.end_work(&fired.rule);
        }
    }

    /// As [`Injector::fire`]. The victims neither write nor send anything from this moment on.
    fn fire_and_halt(&self, fired: Firing) {
        let power = fired.first_fault().is_some_and(|fault| fault.properties().cuts_power());
        self.fire(fired).into_iter().for_each(|node| self.cluster.halt(node, power));
    }

    /// Injects the faults of the branches at this point. Returns the nodes that they halted.
    fn pass_point(&self, node: NodeId, region: Option<RegionId>, what: fmt::Arguments<'_>) -> Vec<NodeId> {
        let mut halted = Vec::new();
        if !self.branches.needs_points() || self.shared().calm {
            return halted;
        }
        for (number, fault) in self.branches.pass_point(node, what, || self.scene(node, region)) {
            let mut injection = Injection::of_branch(number, &fault, It { node: Some(node), region });
            if self.branches.is_repairable(number) {
                injection.reach = Reach::Repairable;
            }
            let (Fault::PowerLoss(death) | Fault::Crash(death)) = &fault else {
                self.defer(Deferred::Inject(Box::new(injection)));
                continue;
            };
            let killer = || Killer::Branch(injection.label.clone());
            for victim in self.inject_death(&injection, death, killer).unwrap_or_default() {
                self.cluster.halt(victim, injection.fault.properties().cuts_power());
                halted.push(victim);
            }
        }
        halted
    }

    /// Dooms the running nodes that `death` names and returns them. `None`: the injection was skipped.
    fn inject_death(&self, injection: &Injection, death: &Death, killer: impl Fn() -> Killer) -> Option<Vec<NodeId>> {
        let injector = self.begin(injection).ok()?;
        let nodes = injector.running(&injection.name, &death.target, injection.it);
        for node in &nodes {
            injector.doom(
                *node,
                injection.fault.properties().cuts_power(),
                death.restart_after.map(|after| after.duration()),
                killer(),
            );
        }
        if nodes.is_empty() {
            injector.record(|record| record.hit = false);
        } else {
            self.intruded(self.open_rows(), injection.fault.verb());
            injector.end(injection, true);
        }
        Some(nodes)
    }

    fn doom(&self, node: NodeId, power: bool, restart_after: Option<Duration>, by: Killer) {
        let (incarnation, injection) = (self.cluster.disk(node).incarnation(), self.current);
        self.hub.state().halted(node);
        self.defer(Deferred::Kill(Doomed { node, incarnation, power, restart_after, by, injection }));
    }

    pub(super) fn defer(&self, work: Deferred) {
        // The run may be over already.
        let _ = self.deferred.send(work);
    }
}
