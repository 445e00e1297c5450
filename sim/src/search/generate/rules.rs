//! Faults that wait for a state: an event, a durable step, a message or a place in a fill. Also the occasional storm.

use engine::event::SCHEMA;

use super::catalog::Relation;
use super::dice::Dice;
use super::faults::{Cause, Class, Drawn, Place};
use super::topics;
use super::walk::Walk;
use crate::scenario::build::{self, millis, named};
use crate::scenario::durable::{FileKind, When};
use crate::scenario::fault::storm::StormKind;
use crate::scenario::fault::{Fault, MessageEffect, Side};
use crate::scenario::target::{Region, Regions, Target};
use crate::scenario::trigger::Trigger;
use crate::scenario::{Rule, WorkloadKind};

pub(super) const PROGRESS: &[&str] = &[
    "0%",
    "first batch",
    "first batch",
    "30%",
    "50%",
    "80%",
    "100%",
    "end of round 1",
    "first batch of round 2",
    "50% of round 2",
    "going live",
];

/// The requests that no topic names.
#[rustfmt::skip]
const RARE_REQUESTS: &[&str] = &[
    "node.examine", "node.force", "node.inventory", "node.purge_first_entry", "region.gate", "node.local_tables",
    "node.status_of", "region.retract", "node.cluster_health", "region.log_entry", "region.probe", "region.release",
    "region.sink", "region.confirm_sink", "region.sink_fitness", "node.lineage", "node.roster", "region.confirm_fenced",
    "node.store_roster", "node.depart", "region.set_aside", "node.trash", "node.describe_trash", "node.scan_trash",
    "region.lend_trash", "node.copied", "region.hand_over", "node.lag", "node.readiness", "node.assignment",
    "region.lock", "region.unlock",
];

impl Walk {
    /// May add a rule at a place in the fill of the new view or index `name`.
    pub(super) fn aim_at_progress(&mut self, name: &str, feeder: &Relation) {
        let add_rule = |walk: &mut Walk, fault| {
            let in_each_region = walk.dice.percent(30);
            walk.scenario.add_rule(build::rule_in_fill(name, walk.dice.pick(PROGRESS), in_each_region, fault));
        };
        // A rule's statement must succeed, so its outcome must stay known.
        let is_certain = !self.settings.forget_writes() && !self.settings.forget_results();
        if feeder.is_writable() && is_certain && self.dice.percent(20) {
            let sql = match self.dice.range(0, 7) {
                0 => format!("TRUNCATE TABLE {}", feeder.name),
                1 => format!("ALTER TABLE {} SET (memtable_rows = {})", feeder.name, self.dice.range(1, 8)),
                2 => format!("{}; {}", self.certain_write(feeder), self.certain_write(feeder)),
                3 => self.set_replicas(feeder),
                4 => "ADMIN REBALANCE".to_string(),
                _ => self.certain_write(feeder),
            };
            add_rule(self, Fault::Sql(sql));
            self.note("trigger", "progress with a statement");
            if let Some(table) = self.catalog.relations.iter_mut().find(|table| table.name == feeder.name) {
                table.is_frozen = true;
            }
        }
        let writer = self.scenario.workloads.iter().find(|workload| match &workload.kind {
            WorkloadKind::Mutate { table, .. } | WorkloadKind::Increment { table, .. } => *table == feeder.name,
            _ => false,
        });
        if let Some(workload) = writer.map(|workload| workload.name.clone()).filter(|_| self.dice.percent(40)) {
            add_rule(self, Fault::Sql(format!("START WORKLOAD {workload}")));
            self.note("trigger", "progress with a workload");
        }
        let is_in_focus =
            self.focus.is_on(if name.starts_with('v') { &topics::VIEW_FILL } else { &topics::INDEX_FILL });
        let rules = self.dice.range(0, if is_in_focus { 2 } else { 1 });
        for _ in 0..rules * u64::from(self.faults.are_injected()) {
            let node = self.dice.weighted(&[
                (Target::Leader(Region::It), 3),
                (Target::Leader(Region::Meta), 1),
                (Target::RandomNode, 1),
            ]);
            let node = if name.starts_with('v') && self.dice.percent(25) { build::leader(name) } else { node };
            let drawn = self.rule_fault(&topics::VIEW_FILL, Place { node, region: Regions::One(Region::It) });
            add_rule(self, drawn.fault);
            self.note("trigger", "progress");
            self.expect_recovery(drawn.recovery, &feeder.name);
        }
    }

    /// May add a rule at a step of the switch from `view` to its successor.
    pub(super) fn aim_at_switch(&mut self, view: &Relation) {
        if !self.faults.are_injected() || self.faults.only_intrude || !self.adds(70) {
            return;
        }
        let step = self.dice.pick(&["closing", "closing", "catching_up", "switched"]);
        let mut nodes = vec![Target::It, Target::RandomNode, build::leader(&view.name)];
        nodes.extend(view.feeders.first().map(|feeder| build::leader(feeder)));
        let node = self.dice.pick(&nodes);
        let fault = match self.dice.percent(20) {
            // It outlasts `view_switch_ms`, so meta may have to reopen the view.
            true => build::pause(node, 5_500),
            false => self.rule_fault(&topics::JOB, Place { node, region: Regions::All }).fault,
        };
        self.scenario.add_rule(build::rule(named(&format!("ProcedureStep with step = {step}")), 1, fault));
        self.note("trigger", &format!("switch {step}"));
    }

    /// A fault for a rule. Damage is left to steps and storms, because a rule may fire more than once.
    pub(super) fn rule_fault(&mut self, topic: &'static topics::Topic, place: Place) -> Drawn {
        let class = match self.dice.pick(&self.faults.classes) {
            Class::Damage | Class::Clock => Class::Death,
            _ if self.dice.percent(25) => Class::Death,
            class => class,
        };
        self.fault(class, topic, place)
    }

    fn expect_recovery(&mut self, topic: &'static topics::Topic, relation: &str) {
        if let Some(last) = self.faults.causes.last().cloned() {
            self.faults.causes.push(Cause { topic, relation: relation.to_string(), ..last });
        }
    }

    /// Adds rules for the work that the steps cause, and for the recovery from their faults and from earlier rules.
    pub(super) fn add_rules(&mut self) {
        if !self.faults.are_injected() {
            return;
        }
        self.interrupt_requests();
        self.interrupt_moves();
        for _ in 0..self.dice.pick(&[0, 1, 1, 2, 2, 3]) {
            // Each topic is as likely as another, however often it occurs.
            let mut distinct: Vec<&'static topics::Topic> = Vec::new();
            for cause in &self.faults.causes {
                if !distinct.contains(&cause.topic) {
                    distinct.push(cause.topic);
                }
            }
            let in_focus = self.dice.any(self.focus.topics.iter().copied().filter(|topic| distinct.contains(topic)));
            let topic = in_focus.filter(|_| self.dice.percent(65)).unwrap_or_else(|| self.dice.pick(&distinct));
            let causes: Vec<Cause> = self.faults.causes.iter().filter(|cause| cause.topic == topic).cloned().collect();
            self.add_rule(&self.dice.pick(&causes), causes.len() as u64);
        }
    }

    /// May kill the sender of the requests in focus between two of them, so that only some regions get theirs. The recovery sends
    /// more, and is interrupted too.
    fn interrupt_requests(&mut self) {
        let topic = self.dice.any(self.focus.topics.iter().filter(|topic| topic.fans_out));
        let Some(topic) = topic.filter(|_| self.nodes > 1 && self.dice.percent(60)) else { return };
        let kind = self.dice.pick(topic.messages);
        let nth = self.dice.spread(1, if kind == "absorb" { self.data.rows } else { 6 });
        let times = self.dice.range(1, if self.is_single { 5 } else { 2 });
        let crash = build::kill(Fault::Crash, Target::It, self.dice.spread(5, 300));
        let rule = build::rule(build::sending(kind, Side::Request, When::After), nth, crash);
        self.scenario.add_rule(Rule { times, ..rule });
        self.note("trigger", &format!("sending {kind}"));
    }

    /// May kill a node just as it changes the members of a group. A move has several such steps, and each is short.
    fn interrupt_moves(&mut self) {
        let moves = self.faults.causes.iter().filter(|cause| cause.topic == &topics::MOVE);
        let Some(cause) = self.dice.any(moves).filter(|_| self.dice.percent(60)).cloned() else { return };
        let nth = cause.replicas + self.dice.range(1, if self.is_single { 7 } else { 14 });
        let death = build::kill(self.dice.pick(&[Fault::Crash, Fault::PowerLoss]), Target::It, self.outage_ms());
        let after = millis(self.dice.range(1, 6));
        self.scenario.add_rule(Rule { after, ..build::rule(named("MembershipEffective"), nth, death) });
    }

    /// `count`: how often the run causes the topic.
    fn add_rule(&mut self, cause: &Cause, count: u64) {
        let (topic, when) = (cause.topic, self.dice.pick(When::ALL));
        let mut nth = self.dice.range(1, count * self.dice.range(1, self.nodes));
        let mut has_region = false;
        let (trigger, name) = match self.dice.range(0, 9) {
            0 | 1 if self.nodes > 1 => {
                let (kind, side) = (self.message_kind(topic).to_string(), self.dice.pick(Side::ALL));
                nth += match kind.as_str() {
                    "vote" => cause.replicas - cause.groups,
                    "absorb" => self.dice.spread(0, self.data.rows),
                    "append" => self.dice.range(0, 40 * cause.replicas),
                    _ => 0,
                };
                (build::sending(&kind, side, when), format!("sending {kind}"))
            }
            2..=4 if !topic.files.is_empty() => {
                let file = self.dice.pick(if self.dice.percent(90) { topic.files } else { FileKind::WORDS });
                let step = self.dice.pick(named::<FileKind>(file).steps());
                nth += if file == "log segment" { self.dice.range(0, 20 * cause.replicas) } else { 0 };
                (build::durable(named(file), step, when), format!("durable {file}"))
            }
            _ => {
                let event = if self.dice.percent(90) { self.dice.pick(topic.events) } else { self.dice.pick(SCHEMA).0 };
                let mut fields = SCHEMA.iter().filter(|(name, _)| *name == event).flat_map(|(_, fields)| fields.iter());
                has_region = fields.any(|(field, _)| *field == "region");
                // The start of the cluster and the creation of regions emit these too.
                nth += match event {
                    "NodeStarted" | "LogOpened" => self.nodes,
                    "BecameLeader" => cause.groups,
                    "VoteSaved" | "ReplicaOpened" | "ReplicaCreated" | "MembershipEffective" => cause.replicas,
                    "Appended" | "Durable" | "Committed" | "Applied" => {
                        4 * cause.replicas + self.dice.range(0, 3 * count)
                    }
                    "BatchSent" | "BatchAbsorbed" | "BatchAcknowledged" | "IndexBackfilled" => {
                        self.dice.spread(0, self.data.rows)
                    }
                    "ProcedureStep" => self.dice.range(0, 3 * cause.groups),
                    _ => 0,
                };
                (named(event), event.to_string())
            }
        };

        let node = match self.dice.range(0, 9) {
            0 => Target::Leader(Region::Meta),
            3 | 4 if topic == &topics::VIEW_FILL || topic == &topics::LIVE_VIEW => build::leader(&cause.relation),
            1 | 2 if has_region => Target::Leader(Region::It),
            _ => Target::It,
        };
        let region = if has_region { Regions::One(Region::It) } else { Regions::All };
        let drawn = self.rule_fault(topic, Place { node, region });
        let kills_it = drawn.fault.is_a_death() && drawn.fault.targets() == [&Target::It];
        let mut rule = build::rule(trigger, nth, drawn.fault);
        match self.dice.range(0, 9) {
            0 | 1 => rule.after = millis(self.dice.spread(1, 50)),
            2..=6 => rule.at_once = kills_it && matches!(rule.on, Trigger::Event(_)),
            7 | 8 => rule.times = self.dice.range(2, 3),
            _ => {}
        }
        self.scenario.add_rule(rule);
        self.note("trigger", &name);
        self.expect_recovery(drawn.recovery, &cause.relation);
    }

    /// May add a fault of a machine or of Kafka to a finished walk, mostly as a rule. The draws have their own stream.
    pub(super) fn add_drawn_fault(&mut self, seed: u64) {
        let dice = Dice::new(seed ^ (5 << 60));
        let has_kafka = self.scenario.cluster.kafka.is_some();
        if !self.faults.are_injected()
            || self.faults.only_intrude
            || !dice.percent(if has_kafka || self.faults.may_damage() { 50 } else { 12 })
        {
            return;
        }

        let weight = |kind: StormKind| match kind {
            _ if !self.survives(kind) => 0,
            StormKind::Corrupt if self.faults.may_damage() => 6,
            StormKind::SlowCpu => 1,
            _ => 2 * u64::from(kind.needs_kafka()),
        };
        let kind = dice.weighted(&Vec::from_iter(StormKind::ALL.iter().map(|kind| (*kind, weight(*kind)))));
        if kind.needs_kafka() && dice.percent(25) {
            self.note_kind("storm", kind);
            return self.scenario.add_storm(vec![kind], dice.range(50, 400), dice.spread(100, 5_000), 1, Vec::new());
        }

        let fault = kind.draw(Target::It, self.nodes as u32, seed, None);
        let events: &[&str] = match kind.needs_kafka() {
            true => &["SinkSending", "DeliveryStored"],
            false => &["BatchSent", "BatchAbsorbed", "IndexBackfilled", "FlushStarted"],
        };
        let rule = match dice.any(self.catalog.jobs.iter().filter(|job| job.name.starts_with('v'))) {
            Some(job) if dice.percent(60) => build::rule_in_fill(&job.name, dice.pick(PROGRESS), false, fault),
            _ => build::rule(named(dice.pick(events)), dice.spread(1, 4), fault),
        };
        self.scenario.add_rule(rule);
        self.note_kind("rule", kind);
    }

    /// May add a clean stop or a rolling restart to a finished walk. The draws have their own stream.
    pub(super) fn add_clean_stop(&mut self, seed: u64) {
        let dice = Dice::new(seed ^ (11 << 60));
        if !self.faults.are_injected() || self.faults.only_intrude || !dice.percent(15) {
            return;
        }

        let kind = dice.pick(&[StormKind::Stop, StormKind::Stop, StormKind::RollingRestart]);
        let fault = kind.draw(Target::It, self.nodes as u32, seed, None);
        let rule = match dice.any(self.catalog.jobs.iter().filter(|job| job.name.starts_with('v'))) {
            Some(job) if dice.percent(50) => build::rule_in_fill(&job.name, dice.pick(PROGRESS), false, fault),
            _ => build::rule(named(dice.pick(&["WriteProposed", "ProcedureStep"])), dice.spread(1, 6), fault),
        };
        self.scenario.add_rule(rule);
        self.note_kind("rule", kind);

        // A short timeout can cut the drain off in any of its steps.
        if dice.percent(25) {
            self.scenario.cluster.options.drain_timeout_ms = dice.pick(&[0, 10, 60, 400]);
        }
    }

    /// May aim at the requests that are rare beside their related ones, which use up the other faults.
    pub(super) fn aim_at_rare_requests(&mut self, seed: u64) {
        let dice = Dice::new(seed ^ (3 << 60));
        if !self.faults.classes.contains(&Class::Messages) || self.faults.only_intrude || !dice.percent(40) {
            return;
        }

        let mut kinds = dice.shuffled(RARE_REQUESTS.to_vec());
        kinds.truncate(dice.range(4, kinds.len() as u64) as usize);
        let effect = dice.pick(MessageEffect::ALL);
        let delay = effect.needs_delay().then(|| dice.spread(5, 10_000));
        let fault = build::messages(effect, &kinds, 70, dice.range(1, 3), delay);
        self.scenario.add_rule(build::rule(named("ProcedureStep"), 1, fault));
        kinds.iter().for_each(|kind| self.note("message", &format!("{kind} {effect}")));

        let trigger = build::sending(kinds[0], dice.pick(Side::ALL), dice.pick(When::ALL));
        self.scenario.add_rule(build::rule(trigger, 1, build::kill(Fault::Crash, Target::It, dice.spread(5, 300))));
    }

    /// Whether a correct engine passes the run with this kind beside its other faults.
    fn survives(&self, kind: StormKind) -> bool {
        let has_brokers = self.scenario.cluster.kafka.is_some() || !kind.needs_kafka();
        let is_second_loss = kind == StormKind::LoseLogEnd && self.faults.destroy_data();
        u64::from(kind.least_nodes()) <= self.nodes && has_brokers && !is_second_loss && !kind.refuses_statements()
    }

    fn note_kind(&mut self, family: &'static str, kind: StormKind) {
        self.note(family, &kind.to_string());
        self.note("fault", kind.sample().verb());
    }

    /// In some runs, one or two faults at times that have nothing to do with the steps.
    pub(super) fn add_storm(&mut self) {
        let damages = self.faults.destroy_data() && self.faults.storm_damages;
        if !(damages || self.faults.are_injected() && self.dice.percent(10)) {
            return;
        }
        let fits = |kind: &StormKind| {
            let destroys = kind.is_damage() || *kind == StormKind::BadSector;
            self.survives(*kind) && destroys == damages
        };
        let mut kinds = self.dice.shuffled(StormKind::ALL.iter().copied().filter(fits).collect());
        kinds.truncate(self.dice.range(1, 2) as usize);
        kinds.iter().for_each(|kind| self.note_kind("storm", *kind));
        self.scenario.add_storm(kinds, self.dice.range(50, 400), self.dice.spread(100, 5_000), 1, Vec::new());
    }
}
