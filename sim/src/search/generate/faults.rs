//! The faults of a run: a few kinds, injected a few times, before, during and after the statements that they can disturb.
//!
//! `kinds` draws each fault. Every one ends by itself; `outages` and `columns` have the others. At most one at a time destroys data, and only in a run whose regions all have three replicas or more.

use std::collections::BTreeSet;

use super::catalog::Relation;
use super::dice::Dice;
use super::focus::Focus;
use super::options::Settings;
use super::overlaps::Goal;
use super::stutter::Stutter;
use super::topics::{self, Topic};
use super::walk::Walk;
use crate::scenario::build;
use crate::scenario::fault::{
    Activity, Cutoff, DiskEffect::*, DiskFault, DiskOp, DiskOp::*, Fault, FileClass, FileClass::*, MessageEffect,
};
use crate::scenario::target::{Region, Regions, Target};
use crate::scenario::{Action, Until, Wait};

/// Faults that are switched on and off together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Class {
    Death,
    Network,
    Leadership,
    Messages,
    DiskError,
    Delay,
    Clock,
    Damage,
}

/// A piece of work that a rule can wait for.
#[derive(Clone, Debug)]
pub(super) struct Cause {
    pub topic: &'static Topic,
    pub relation: String,
    /// The raft groups and replicas that were created before it. Each has caused some events of an election and a restart.
    pub groups: u64,
    pub replicas: u64,
}

#[derive(Debug, Default)]
pub(super) struct Faults {
    /// Empty in a run without faults.
    pub classes: Vec<Class>,
    pub causes: Vec<Cause>,
    /// The next statement gets a fault on this relation while it runs.
    pub interrupts: Option<String>,
    pub has_had_a_view: bool,
    /// A storm does the run's damage, so no step may.
    pub storm_damages: bool,
    pub stutter: Option<Stutter>,
    /// The senders of batches die between two requests, again and again.
    pub staggers: bool,
    /// Faults come only as the intrusions of overlaps.
    pub only_intrude: bool,
    /// The percentage of actions that get a fault.
    percent: u64,
    /// How many more faults the steps may inject.
    left: u64,
    pub has_damaged: bool,
    /// After this many more actions, the steps sleep for so many milliseconds, so that the last fault ends before the run does.
    recovery: Option<(u64, u64)>,
    groups: u64,
    pub replicas: u64,
}

impl Faults {
    pub(super) fn draw(dice: &Dice, focus: &Focus, nodes: u64, is_single: bool, settings: &Settings) -> Faults {
        let weights = [
            (Class::Death, 10),
            (Class::Network, if nodes > 1 { 7 } else { 1 }),
            (Class::Leadership, if is_single { 0 } else { 3 }),
            // Only a resent or repeated request tests what a region remembers of it.
            (Class::Messages, if settings.forget_writes() { 30 } else { 7 }),
            (Class::DiskError, 7),
            (Class::Delay, 3),
            (Class::Clock, 1),
            // A wiped node joins in a new session. Meta may then forget that of a statement which has to succeed.
            (Class::Damage, if nodes > 2 && !is_single && !settings.forget_results() { 3 } else { 0 }),
        ];
        let is_possible = |class: &Class| weights.iter().any(|(known, weight)| known == class && *weight > 0);
        let mut classes = Vec::from_iter(dice.any(focus.classes.iter().copied().filter(is_possible)));
        let count = dice.weighted(&[(0, 1), (1, 6), (2, 10), (3, 5)]);
        classes.extend((classes.len()..count).map(|_| dice.weighted(&weights)));
        classes.truncate(count);
        let stutter = (count > 0 && dice.percent(focus.stutter_percent)).then(|| Stutter::draw(dice, is_single));
        Faults {
            classes,
            stutter,
            storm_damages: dice.percent(30),
            percent: dice.pick(&[10, 20, 35]),
            left: if stutter.is_some() || focus.is_view_logic() { dice.range(0, 3) } else { dice.range(2, 8) },
            groups: 1,
            replicas: nodes,
            ..Faults::default()
        }
    }

    pub(super) fn are_injected(&self) -> bool {
        !self.classes.is_empty()
    }

    /// Whether a disk may refuse to read a file.
    pub(super) fn fail_reads(&self) -> bool {
        self.classes.contains(&Class::DiskError)
    }

    pub(super) fn destroy_data(&self) -> bool {
        self.classes.contains(&Class::Damage)
    }

    /// Whether a step may still destroy data.
    pub(super) fn may_damage(&self) -> bool {
        self.destroy_data() && !self.has_damaged && !self.storm_damages
    }

    pub(super) fn created(&mut self, relation: &Relation) {
        self.groups += relation.regions;
        self.replicas += relation.regions * relation.replicas;
    }

    pub(super) fn caused_an_election(&mut self, relation: &str) {
        self.left = self.left.saturating_sub(1);
        self.cause(&topics::ELECTION, relation);
    }

    fn cause(&mut self, topic: &'static Topic, relation: &str) {
        self.causes.push(Cause { topic, relation: relation.to_string(), groups: self.groups, replicas: self.replicas });
    }
}

/// Where a fault is injected.
pub(super) struct Place {
    /// A target that names one node.
    pub node: Target,
    pub region: Regions,
}

/// A fault, with the work that the cluster does to recover from it.
pub(super) struct Drawn {
    pub fault: Fault,
    /// How long it lasts.
    pub ms: u64,
    pub recovery: &'static Topic,
}

impl Walk {
    /// Says that the next statement causes `topic` in `relation`. It may get a fault that fits.
    pub(super) fn aim(&mut self, topic: &'static Topic, relation: &str) {
        self.faults.cause(topic, relation);
        // Writes and reads are many, and the rarer work would get few of the faults.
        let is_common = [&topics::WRITE, &topics::READ].contains(&topic);
        let percent = if is_common { self.faults.percent / 2 } else { self.faults.percent * 3 / 2 };
        let percent = if self.focus.is_on(topic) { 3 * percent / 2 } else { percent };
        let Some(class) = self.next_class(percent) else { return };
        match class {
            Class::Messages | Class::DiskError => self.inject_one_of(class, topic, relation),
            _ => self.faults.interrupts = Some(relation.to_string()),
        }
    }

    /// In `percent` of the calls, the class of one more fault.
    fn next_class(&mut self, percent: u64) -> Option<Class> {
        if self.faults.left == 0 || !self.adds(percent) {
            return None;
        }
        self.dice.any(self.faults.classes.iter().copied())
    }

    /// Injects a fault on the nodes of `relation` now.
    pub(super) fn disturb(&mut self, relation: &str) {
        let immediate = self.faults.classes.iter().filter(|class| ![Class::Messages, Class::DiskError].contains(class));
        let Some(class) = self.dice.any(immediate.copied()) else { return };
        self.inject_one_of(class, &topics::WRITE, relation);
    }

    fn inject_one_of(&mut self, class: Class, topic: &'static Topic, relation: &str) {
        let Drawn { mut fault, ms, recovery } = self.fault(class, topic, self.place(relation));
        self.faults.left = self.faults.left.saturating_sub(1);
        self.faults.cause(recovery, relation);
        if recovery == &topics::RESTART {
            self.faults.cause(&topics::ELECTION, relation);
        }

        // Some faults are ended by a step and not by a timer.
        let timer = match &mut fault {
            Fault::Pause(stay) => Some((&mut stay.lasts, Fault::Resume(Target::EveryNode))),
            Fault::Isolate(Cutoff { lasts, .. }) | Fault::Partition { lasts, .. } => Some((lasts, Fault::Heal)),
            _ => None,
        };
        if let Some((lasts, end)) = timer.filter(|_| self.dice.percent(10)) {
            *lasts = None;
            self.inject(fault);
            self.sleep(ms);
            return self.inject(end);
        }
        self.inject(fault);
        self.faults.recovery = (ms > 0).then(|| (self.dice.range(1, 5), ms));
    }

    /// Gives the run the classes that its overlaps need. Other faults would often end an activity before it is held.
    pub(super) fn leave_faults_to(&mut self, goal: Goal) {
        let faults = &mut self.faults;
        faults.classes.push(Class::Death);
        if !self.is_single && goal.activity == Activity::Repair {
            faults.classes.push(Class::Damage);
        }
        faults.storm_damages = false;
        faults.stutter = None;
        faults.left = 0;
        faults.only_intrude = self.dice.percent(75);
    }

    /// Prepares a run whose only faults are the columns of its pair.
    pub(super) fn leave_faults_to_pair(&mut self) {
        self.usual_replicas = self.dice.pick(&[3, self.nodes]);
        self.faults = Faults { only_intrude: true, groups: 1, replicas: self.nodes, ..Faults::default() };
    }

    /// Prepares a run whose faults are those of [`Walk::change_quorums`]. Most nodes get a replica.
    pub(super) fn leave_faults_to_quorums(&mut self) {
        self.usual_replicas = self.dice.pick(&[3, self.nodes, self.nodes]);
        self.faults.classes = vec![Class::Network, Class::Death, Class::Delay];
        self.faults.stutter = None;
        self.faults.left = 0;
        self.faults.only_intrude = self.dice.percent(80);
    }

    /// Injects a fault of the run's classes.
    pub(super) fn inject_any(&mut self, topic: &'static Topic, relation: &str) {
        let drawn = self.fault(self.dice.pick(&self.faults.classes), topic, self.place(relation));
        self.faults.cause(drawn.recovery, relation);
        self.inject(drawn.fault);
    }

    /// Damages the next SST that the node reads.
    pub(super) fn rot_a_file(&mut self, node: Target) {
        self.faults.has_damaged = true;
        self.inject(Fault::Disk(DiskFault { times: Some(1), ..build::disk(node, Sst, Read, Rot) }));
    }

    /// May inject a fault between two actions, and waits for an earlier one to end.
    pub(super) fn between_actions(&mut self) {
        match self.faults.recovery.take() {
            Some((0, ms)) if self.dice.percent(70) => self.sleep(ms + self.dice.spread(0, 1_500)),
            Some((0, _)) | None => {}
            Some((actions, ms)) => self.faults.recovery = Some((actions - 1, ms)),
        }
        let (Some(class), Some(relation)) = (self.next_class(self.faults.percent / 2), self.relation(|_| true)) else {
            return;
        };
        match class {
            Class::Network | Class::Delay if relation.is_writable() && self.dice.percent(60) => self.depose(&relation),
            _ => self.disturb(&relation.name),
        }
    }

    /// Faults that last for the whole run: messages of any kind, or those of the work in focus, are lost, late or repeated.
    pub(super) fn lasting_faults(&mut self) {
        if self.faults.are_injected() && self.dice.percent(25) {
            self.echo(topics::COMMANDS);
        }
        if !self.faults.classes.contains(&Class::Messages) {
            return;
        }
        if self.settings.forget_writes() && self.dice.percent(80) {
            self.echo(&["write"]);
        }
        if !self.dice.percent(75) {
            return;
        }
        let effect = self.dice.pick(MessageEffect::ALL);
        let topic = self.dice.any(self.focus.topics.iter()).filter(|_| self.dice.percent(75));
        let kinds =
            topic.map(|topic| BTreeSet::from_iter(topic.messages.iter().copied().filter(|kind| *kind != "append")));
        let (kinds, percent, times) = match kinds.map(Vec::from_iter) {
            Some(kinds) if effect == MessageEffect::Repeat => return self.echo(&kinds),
            Some(kinds) => (kinds, self.dice.pick(&[15, 30, 50]), 8),
            None => {
                self.note("message", &format!("every kind {effect}"));
                (Vec::new(), self.dice.pick(&[20, 50, 100]), self.dice.pick(&[1, 2, 4, 8]))
            }
        };
        self.inject(build::messages(effect, &kinds, percent, times, effect.needs_delay().then(|| self.lateness())));
    }

    /// Each request of these kinds arrives several times more. A receiver that accepts a copy only in some states is then met in one.
    fn echo(&mut self, kinds: &[&str]) {
        let first = self.dice.range(8, 30);
        // The last copies arrive at the calm.
        for delay in [first, 2 * first, 3 * first, 6 * first, 30 * first, self.lateness(), 600_000] {
            // If all requests came again, the copy of a later one would undo the harm of an earlier one's.
            let percent = if delay > 3 * first { 50 } else { 100 };
            self.inject(build::messages(MessageEffect::Repeat, kinds, percent, 40, Some(delay)));
        }
    }

    /// Single operations fail, or kill their node, anywhere in the flushes, compactions and log writes of the run.
    pub(super) fn scattered_disk_errors(&mut self) {
        if !self.faults.classes.contains(&Class::DiskError) || !self.dice.percent(70) {
            return;
        }
        for _ in 0..self.dice.range(2, 6) {
            let files = self.dice.pick(&[Manifest, Manifest, Manifest, Sst, Log, FileClass::Any]);
            let op = self.dice.weighted(&[(Fsync, 10), (Write, 2), (Rename, 2), (Remove, 1), (DiskOp::Any, 2)]);
            let nth = self.dice.range(1, 30);
            let effect = if self.dice.percent(70) { Eio } else { self.dice.pick(&[CrashBefore, PowerLossAfter]) };
            let disk = build::disk(self.place("").node, files, op, effect);
            self.inject(Fault::Disk(DiskFault { nth, times: (effect == Eio).then_some(1), ..disk }));
        }
    }

    /// The end of the steps: rules and a storm for what the run does, and often a restart of all nodes.
    pub(super) fn last_faults(&mut self) {
        if self.faults.only_intrude {
            return;
        }
        self.add_rules();
        self.stutter_in_fills();
        self.stagger_batches();
        self.redraw_limits();
        self.add_storm();
        self.faults.left = 0;
        self.faults.interrupts = None;
        self.maybe_restart_all();
    }

    fn place(&self, relation: &str) -> Place {
        let relation = self.catalog.get(relation).filter(|_| self.dice.percent(75)).cloned();
        let region = match relation.or_else(|| self.relation(|_| true)).filter(|_| self.dice.percent(88)) {
            Some(relation) => Region::Of(relation.name, self.dice.range(0, relation.regions - 1) as u32),
            None => Region::Meta,
        };
        let node = match self.dice.range(0, 9) {
            0 => Target::RandomNode,
            1..=3 if region == Region::Meta => Target::Follower(Region::Meta),
            1..=3 if !self.is_single => Target::RandomFollower(region.clone()),
            _ => Target::Leader(region.clone()),
        };
        Place { node, region: Regions::One(region) }
    }

    /// Shorter than an election timeout, or long enough for another leader.
    pub(super) fn outage_ms(&self) -> u64 {
        let election = self.settings.most("election_max_ms");
        if self.dice.percent(50) {
            self.dice.range(10, election / 4)
        } else {
            self.dice.range(election, 5 * election / 2)
        }
    }

    /// One node loses data, is repaired, and loses data again. The second repair meets what the first has left.
    pub(super) fn wipe_twice(&mut self) -> bool {
        if !self.faults.may_damage() {
            return false;
        }
        self.faults.has_damaged = true;
        let node = self.target();
        for _ in 0..2 {
            let how = self.dice.pick(&[Fault::Wipe, Fault::Wipe, Fault::WipeLog, Fault::WipeReplica][..]);
            self.inject(build::kill(how, node.clone(), 100));
            self.steps.push(Action::Wait(Wait {
                until: Until::Converged(Regions::All),
                within: crate::plan::deadline::DEADLINE,
            }));
            self.act(true);
        }
        true
    }
}
