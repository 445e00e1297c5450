//! The faults of a run: a few kinds, injected a few times, before, during and after the statements that they can disturb.
//!
//! Every fault ends by itself. At most one at a time destroys data, and only in a run whose regions all have three replicas or more.

use std::collections::BTreeSet;

use engine::protocol::Kind;

use super::catalog::Relation;
use super::dice::Dice;
use super::focus::Focus;
use super::options::Settings;
use super::script::Step;
use super::stutter::Stutter;
use super::topics::{self, Topic};
use super::walk::Walk;
use crate::scenario::fault::{Direction, MessageEffect, Side};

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
    /// The percentage of actions that get a fault.
    percent: u64,
    /// How many more faults the steps may inject.
    left: u64,
    has_damaged: bool,
    /// After this many more actions, the steps sleep for so many milliseconds, so that the last fault ends before the run does.
    recovery: Option<(u64, u64)>,
    groups: u64,
    replicas: u64,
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
    pub node: String,
    pub region: String,
}

/// A fault as the keys of a step.
pub(super) struct Fault {
    pub keys: Vec<String>,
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
            Class::Messages | Class::DiskError => {
                let place = self.place(relation);
                let fault = self.fault(class, topic, &place);
                self.inject(fault, relation);
            }
            _ => self.faults.interrupts = Some(relation.to_string()),
        }
    }

    /// In `percent` of the calls, the class of one more fault.
    fn next_class(&mut self, percent: u64) -> Option<Class> {
        if self.faults.left == 0 || !self.dice.percent(percent) {
            return None;
        }
        self.dice.any(self.faults.classes.iter().copied())
    }

    /// Injects a fault on the nodes of `relation` now.
    pub(super) fn disturb(&mut self, relation: &str) {
        let immediate = self.faults.classes.iter().filter(|class| ![Class::Messages, Class::DiskError].contains(class));
        let Some(class) = self.dice.any(immediate.copied()) else { return };
        let place = self.place(relation);
        let fault = self.fault(class, &topics::WRITE, &place);
        self.inject(fault, relation);
    }

    fn inject(&mut self, fault: Fault, relation: &str) {
        self.faults.left = self.faults.left.saturating_sub(1);
        self.faults.cause(fault.recovery, relation);
        if fault.recovery == &topics::RESTART {
            self.faults.cause(&topics::ELECTION, relation);
        }
        let mut keys = fault.keys;
        // Some faults are ended by a step and not by a timer.
        let end = match keys[0].split_once(" = ") {
            Some(("pause", _)) => Some("resume = \"every node\""),
            Some(("isolate" | "partition", _)) => Some("heal = true"),
            _ => None,
        };
        match end.filter(|_| self.dice.percent(10)) {
            Some(end) => {
                keys.retain(|key| !key.starts_with("for = "));
                self.steps.push(Step::Keys(keys));
                self.sleep(fault.ms);
                self.step(end.to_string());
                self.note("fault", end.split(' ').next().unwrap_or_default());
            }
            None => {
                self.steps.push(Step::Keys(keys));
                self.faults.recovery = (fault.ms > 0).then(|| (self.dice.range(1, 5), fault.ms));
            }
        }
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
        let effect = self.dice.pick(MessageEffect::WORDS);
        let topic = self.dice.any(self.focus.topics.iter()).filter(|_| self.dice.percent(75));
        let kinds =
            topic.map(|topic| BTreeSet::from_iter(topic.messages.iter().copied().filter(|kind| *kind != "append")));
        let extent = match kinds.map(Vec::from_iter) {
            Some(kinds) if effect == "repeat" => return self.echo(&kinds),
            Some(kinds) => format!("kinds = {kinds:?}, percent = {}, times = 8", self.dice.pick(&[15, 30, 50])),
            None => {
                self.note("message", &format!("every kind {effect}"));
                format!("percent = {}, times = {}", self.dice.pick(&[20, 50, 100]), self.dice.pick(&[1, 2, 4, 8]))
            }
        };
        let delay = ["late", "repeat"].contains(&effect).then(|| format!(", delay = \"{}ms\"", self.lateness()));
        self.step(format!("messages = {{ effect = \"{effect}\", {extent}{} }}", delay.unwrap_or_default()));
        self.note("fault", "messages");
    }

    /// Each request of these kinds arrives several times more. A receiver that accepts a copy only in some states is then met in one.
    fn echo(&mut self, kinds: &[&str]) {
        let first = self.dice.range(8, 30);
        // The last copies arrive at the calm.
        for delay in [first, 2 * first, 3 * first, 6 * first, 30 * first, self.lateness(), 600_000] {
            // If all requests came again, the copy of a later one would undo the harm of an earlier one's.
            let percent = if delay > 3 * first { 50 } else { 100 };
            let copies = format!("kinds = {kinds:?}, percent = {percent}, times = 40, delay = \"{delay}ms\"");
            self.step(format!("messages = {{ effect = \"repeat\", {copies} }}"));
        }
        self.note("fault", "messages");
    }

    /// Single operations fail, or kill their node, anywhere in the flushes, compactions and log writes of the run.
    pub(super) fn scattered_disk_errors(&mut self) {
        if !self.faults.classes.contains(&Class::DiskError) || !self.dice.percent(70) {
            return;
        }
        for _ in 0..self.dice.range(2, 6) {
            let files = self.dice.pick(&["manifest", "manifest", "manifest", "sst", "log", "any"]);
            let ops = [("fsync", 10), ("write", 2), ("rename", 2), ("remove", 1), ("any", 2)];
            let (op, nth) = (self.dice.weighted(&ops), self.dice.range(1, 30));
            let effect = match self.dice.percent(70) {
                true => "effect = \"eio\", times = 1",
                false => self.dice.pick(&["effect = \"crash_before\"", "effect = \"power_loss_after\""]),
            };
            let node = self.place("").node;
            self.step(format!(
                "disk = {{ node = \"{node}\", files = \"{files}\", op = \"{op}\", nth = {nth}, {effect} }}"
            ));
        }
        self.note("fault", "disk");
    }

    /// The end of the steps: rules and a storm for what the run does, and often a restart of all nodes.
    pub(super) fn last_faults(&mut self) {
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
            Some(relation) => format!("{}/{}", relation.name, self.dice.range(0, relation.regions - 1)),
            None => "meta".to_string(),
        };
        let node = match (self.dice.range(0, 9), region.as_str()) {
            (0, _) => "random node".to_string(),
            (1..=3, "meta") => "meta follower".to_string(),
            (_, "meta") => "meta leader".to_string(),
            (1..=3, _) if !self.is_single => format!("random follower of {region}"),
            _ => format!("leader of {region}"),
        };
        Place { node, region }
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

    /// A message arrives among the next few statements, around its retry, or long after.
    fn lateness(&self) -> u64 {
        let timeout = self.settings.most("rpc_timeout_ms");
        match self.dice.range(0, 3) {
            0 | 1 => self.dice.range(5, 200),
            2 => self.dice.range(timeout / 2, 2 * timeout),
            _ => self.dice.range(2 * timeout, 2 * timeout + 20_000),
        }
    }

    /// One fault of the class. Faults of messages and disks prefer what `topic` uses.
    pub(super) fn fault(&mut self, class: Class, topic: &'static Topic, place: &Place) -> Fault {
        let fault = match class {
            Class::Damage if !self.faults.has_damaged && !self.faults.storm_damages => self.damage(place),
            Class::Death | Class::Damage => self.death(place),
            Class::Network => self.network_fault(place),
            Class::Leadership => {
                let mut keys = vec![format!("transfer_leader = \"{}\"", place.region)];
                keys.extend(self.dice.percent(35).then(|| format!("back_after = \"{}ms\"", self.dice.spread(1, 500))));
                Fault { keys, ms: 0, recovery: &topics::TRANSFER }
            }
            Class::Messages => self.message_fault(topic),
            Class::DiskError => self.disk_error(topic, place),
            Class::Delay => self.delay(place),
            Class::Clock => {
                let wrong = [
                    "offset = \"2s\"",
                    "offset = \"-2s\"",
                    "offset = \"2d\"",
                    "offset = \"-1h\"",
                    "drift_ppm = 200",
                    "freeze = \"3s\"",
                ];
                let keys = vec![format!("clock = {{ node = \"{}\", {} }}", place.node, self.dice.pick(&wrong))];
                Fault { keys, ms: 0, recovery: &topics::WRITE }
            }
        };
        let verb = fault.keys[0].split(' ').next().unwrap_or_default().to_string();
        self.note("fault", &verb);
        fault
    }

    fn death(&self, place: &Place) -> Fault {
        let ms = self.outage_ms();
        let log_ends = if self.nodes > 2 && !self.is_single && !self.faults.destroy_data() { 2 } else { 0 };
        let verb =
            self.dice.weighted(&[("power_loss", 9), ("crash", 5), ("crash_loop", 1), ("lose_log_end", log_ends)]);
        let is_whole = ["power_loss", "crash"].contains(&verb) && self.dice.percent(15);
        let mut keys = vec![format!("{verb} = \"{}\"", if is_whole { "every node" } else { &place.node })];
        match verb {
            "crash_loop" => {
                keys.extend(["times = 3".to_string(), format!("every = \"{}ms\"", self.dice.spread(2, 500))])
            }
            _ => keys.push(format!("restart_after = \"{ms}ms\"")),
        }
        Fault { keys, ms, recovery: &topics::RESTART }
    }

    fn network_fault(&self, place: &Place) -> Fault {
        let (ms, node) = (self.outage_ms(), &place.node);
        let several = u64::from(self.nodes > 1);
        let verbs = [
            ("isolate", 8),
            ("partition", 4 * several),
            ("clog", 3),
            ("starve", several),
            ("reset", 3),
            ("half_open", 1),
        ];
        let verb = self.dice.weighted(&verbs);
        let mut keys = vec![match verb {
            "partition" => {
                // The sides need not cover all nodes: a node in neither reaches both.
                let nodes = self.dice.shuffled((1..=self.nodes).map(|node| format!("n{node}")).collect());
                let middle = self.dice.range(1, self.nodes - 1);
                let (middle, end) = (middle as usize, self.dice.range(middle + 1, self.nodes) as usize);
                format!("partition = [{:?}, {:?}]", &nodes[..middle], &nodes[middle..end])
            }
            _ => format!("{verb} = \"{node}\""),
        }];
        if ["reset", "half_open"].contains(&verb) {
            return Fault { keys, ms: 0, recovery: &topics::WRITE };
        }
        keys.push(format!("for = \"{ms}ms\""));
        if verb != "starve" && self.dice.percent(50) {
            keys.push(format!("direction = \"{}\"", self.dice.pick(Direction::WORDS)));
        }
        Fault { keys, ms, recovery: &topics::ELECTION }
    }

    fn delay(&self, place: &Place) -> Fault {
        let (ms, node) = (self.outage_ms(), &place.node);
        let lasts = format!("for = \"{ms}ms\"");
        let disk = |effect: String| vec![format!("disk = {{ node = \"{node}\", {effect}, {lasts} }}")];
        let link = |limit: String| vec![format!("link = {{ node = \"{node}\", {limit}, {lasts} }}")];
        let keys = match self.dice.range(0, 9) {
            0 => vec![format!("slow = \"{node}\""), lasts.clone()],
            1 => link(format!("latency = \"{}ms\"", self.dice.spread(10, 800))),
            2 => link(self.dice.pick(&["bytes_per_second = 20000", "loss_percent = 30"]).to_string()),
            3 | 4 => disk(format!("op = \"fsync\", effect = \"slow\", delay = \"{}ms\"", self.dice.range(10, 300))),
            5 => disk(format!("op = \"any\", effect = \"slow\", delay = \"{}ms\"", self.dice.range(2, 30))),
            6 | 7 => {
                let (files, op) =
                    (self.dice.pick(&["any", "log", "sst", "manifest"]), self.dice.pick(&["any", "fsync", "read"]));
                disk(format!("files = \"{files}\", op = \"{op}\", effect = \"stall\""))
            }
            _ => vec![format!("pause = \"{node}\""), lasts.clone()],
        };
        Fault { keys, ms, recovery: &topics::ELECTION }
    }

    /// A kind of request that `topic` sends, or sometimes any kind.
    pub(super) fn message_kind(&self, topic: &Topic) -> &'static str {
        if self.dice.percent(90) { self.dice.pick(topic.messages) } else { self.dice.pick(Kind::ALL).1 }
    }

    fn message_fault(&mut self, topic: &'static Topic) -> Fault {
        let (kind, times, late) = (self.message_kind(topic), self.dice.pick(&[1, 1, 2, 4]), self.lateness());
        // The engine does not order these against their opposites: a late `close` would undo the `open` that follows it.
        let late_weight = if ["close", "pin", "unpin"].contains(&kind) { 0 } else { 3 };
        // A request of the kind `sql` has no id, so a copy of it would run again.
        let repeat_weight = if kind == "sql" { 0 } else { late_weight };
        let effect = self.dice.weighted(&[("lost", 3), ("late", late_weight), ("repeated", repeat_weight)]);
        let (side, nth) = (self.dice.pick(Side::WORDS), self.dice.spread(1, 4));
        let cut = format!("kind = \"{kind}\", side = \"{side}\", nth = {nth}, times = {times}");
        let key = match effect {
            "lost" => format!("cut = {{ {cut} }}"),
            "late" => format!("cut = {{ {cut}, late = \"{late}ms\" }}"),
            _ => format!(
                "messages = {{ effect = \"repeat\", kinds = [\"{kind}\"], times = {times}, delay = \"{late}ms\" }}"
            ),
        };
        self.note("message", &format!("{kind} {effect}"));
        Fault { keys: vec![key], ms: 0, recovery: topic }
    }

    fn disk_error(&self, topic: &Topic, place: &Place) -> Fault {
        let files = if self.dice.percent(85) { self.dice.pick(topic.classes) } else { "any" };
        let ops = [("fsync", 8), ("write", 4), ("rename", 3), ("read", 2), ("any", 3), ("remove", 1), ("truncate", 1)];
        let op = if topic.files.is_empty() { "read" } else { self.dice.weighted(&ops) };
        let node = if self.dice.percent(25) { "every node" } else { &place.node };
        let what = format!("node = \"{node}\", files = \"{files}\", op = \"{op}\", nth = {}", self.dice.range(1, 4));
        if self.dice.percent(25) {
            let effect = self.dice.pick(&["power_loss_before", "power_loss_after", "crash_before", "crash_after"]);
            let keys = vec![format!("disk = {{ {what}, effect = \"{effect}\" }}")];
            return Fault { keys, ms: 0, recovery: &topics::RESTART };
        }
        let effect = if op == "write" && self.dice.percent(50) { "full" } else { "eio" };
        let extent = match self.dice.percent(75) {
            true => format!("times = {}", self.dice.pick(&[1, 1, 1, 2, 3])),
            false => format!("for = \"{}ms\"", self.dice.spread(50, 3_000)),
        };
        Fault {
            keys: vec![format!("disk = {{ {what}, effect = \"{effect}\", {extent} }}")],
            ms: 0,
            recovery: &topics::REPAIR,
        }
    }

    /// One node loses data, is repaired, and loses data again. The second repair meets what the first has left.
    pub(super) fn wipe_twice(&mut self) -> bool {
        if !self.faults.destroy_data() || self.faults.has_damaged || self.faults.storm_damages {
            return false;
        }
        self.faults.has_damaged = true;
        let node = self.node();
        for _ in 0..2 {
            let verb = self.dice.pick(&["wipe", "wipe", "wipe_log", "wipe_replica"]);
            self.steps.push(Step::Keys(vec![format!("{verb} = \"n{node}\""), "restart_after = \"100ms\"".to_string()]));
            self.step("wait = { converged = \"*\", within = \"4m\" }".to_string());
            self.act(true);
        }
        true
    }

    /// Destroys data on one node. The end of a log is spared, because damage there looks like a torn write.
    fn damage(&mut self, place: &Place) -> Fault {
        self.faults.has_damaged = true;
        let (ms, node) = (self.outage_ms(), &place.node);
        let disk = |rest: &str| {
            vec![format!("disk = {{ node = \"{node}\", {rest}, nth = {}, times = 1 }}", self.dice.range(1, 3))]
        };
        let keys = match self.dice.pick(&["wipe", "wipe_replica", "wipe_log", "rot", "rot", "bad_sector", "misdirect"])
        {
            "rot" => disk("files = \"sst\", op = \"read\", effect = \"rot\""),
            "bad_sector" => disk("files = \"sst\", op = \"read\", effect = \"bad_sector\""),
            "misdirect" => disk(&format!(
                "files = \"{}\", op = \"write\", effect = \"misdirect\"",
                self.dice.pick(&["sst", "manifest"])
            )),
            wipe => vec![format!("{wipe} = \"{node}\""), format!("restart_after = \"{ms}ms\"")],
        };
        Fault { keys, ms, recovery: &topics::REPAIR }
    }
}
