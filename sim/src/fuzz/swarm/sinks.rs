//! A sink. It joins a walk of any kind after its last action, so it also meets that walk's rules, outages and endings.

use super::catalog::Relation;
use super::dice::Dice;
use super::faults::Place;
use super::script::VIEW_FAILED;
use super::topics;
use super::walk::Walk;
use crate::fuzz::with;
use crate::scenario::Statement;
use crate::scenario::build::{self, millis, named};
use crate::scenario::fault::MessageEffect;
use crate::scenario::fault::model::Fault;
use crate::scenario::fault::producers::{ProducerEffect, ProducerFault};
use crate::scenario::kafka::{BrokerEffect, Kafka};
use crate::scenario::target::{Region, Regions, Target};

/// The percentage of runs with a sink.
const PERCENT: u64 = 10;
/// The name of the sink and of its topic.
const SINK: &str = "sink";
/// Selects the stream of draws.
const STREAM: u64 = 0x51_4e4b << 32;

struct Sink {
    feeder: Relation,
    brokers: u64,
    is_paused: bool,
    /// It may have failed, or may not have been created.
    is_fragile: bool,
}

impl Walk {
    /// The draws have their own stream, so that a run without a sink does not depend on them.
    pub(super) fn add_sink(&mut self, seed: u64) {
        let dice = std::mem::replace(&mut self.dice, Dice::new(seed ^ STREAM));
        if let Some(feeder) = self.relation(|_| true).filter(|_| self.dice.percent(PERCENT)) {
            let is_fragile = feeder.is_fragile || self.settings.fail_views();
            let mut sink = Sink { feeder, brokers: self.add_topic(), is_paused: false, is_fragile };
            self.create_sink(&mut sink, false);
            self.aim_at_sink(&sink);
            for _ in 0..self.dice.range(2, 6) {
                self.use_sink(&mut sink);
                self.change_feeder(&sink);
                self.after_action();
            }
            self.control_sink(&mut sink, false);
            if self.dice.percent(60) {
                self.wait_for_sink(&mut sink);
            }
        }
        self.dice = dice;
    }

    /// Returns the number of brokers.
    fn add_topic(&mut self) -> u64 {
        let cluster = &mut self.scenario.cluster;
        if !self.settings.are_server_defaults {
            cluster.options.sink_batch_bytes = self.dice.pick(&[1, 200, 1_000, 1 << 19]);
            cluster.options.sink_interval_ms = self.dice.pick(&[1, 20, 100, 1_500]);
        }
        let kafka = cluster.kafka.get_or_insert(Kafka { brokers: self.dice.range(1, 3) as u32, topics: [].into() });
        kafka.topics.insert(SINK.to_string(), self.dice.pick(&[1, 1, 2, 3]));
        kafka.brokers.into()
    }

    fn create_sink(&mut self, sink: &mut Sink, reuses_topic: bool) {
        let feeder = &sink.feeder;
        // Any columns will do. Their values then move between rows, and several rows share them.
        let mut key = self.dice.shuffled(feeder.columns.iter().map(|column| column.name()).collect());
        key.truncate(self.dice.pick(&[1, 1, 2]));
        let key = if self.dice.percent(50) { feeder.number().to_string() } else { key.join(", ") };

        sink.is_paused = self.dice.percent(10);
        let options = [
            format!("broker = 'kafka', topic = '{SINK}', key = '{key}', replicas = {}", self.replicas()),
            format!("reuse_topic = {reuses_topic}, paused = {}", sink.is_paused),
        ];
        self.aim(&topics::VIEW_FILL, &feeder.name);
        self.send_to_sink(sink, format!("CREATE SINK {SINK} FROM {}{}", sink.feeder.name, with(&options)));
    }

    fn aim_at_sink(&mut self, sink: &Sink) {
        if !self.faults.are_injected() || self.faults.only_intrude {
            return;
        }
        self.aim_at_progress(SINK, &sink.feeder);
        for _ in 0..self.dice.range(0, 2) {
            let event = self.dice.pick(topics::SINK.events);
            let fault =
                self.rule_fault(&topics::SINK, Place { node: Target::It, region: Regions::One(Region::It) }).fault;
            self.scenario.add_rule(build::rule(named(event), self.dice.spread(1, 6), fault));
            self.note("trigger", event);
        }
    }

    fn use_sink(&mut self, sink: &mut Sink) {
        let kind = self.dice.weighted(&[
            ("producers", 8),
            ("broker", 6),
            ("late batch", 5),
            ("late cut", 4),
            ("other action", 4),
            ("wait", 3),
            ("pause", 2),
            ("status", 1),
            ("refill", 1),
            ("drop", 1),
        ]);
        self.note(SINK, kind);
        match kind {
            "producers" => self.disturb_producers(self.dice.pick(ProducerEffect::ALL), self.dice.spread(20, 8_000)),
            "broker" => self.disturb_topic(sink),
            "late batch" | "late cut" => self.outlive_leader(sink, kind == "late batch"),
            "other action" => self.act(true),
            "wait" => self.wait_for_sink(sink),
            "pause" => self.control_sink(sink, !sink.is_paused),
            "status" => self.push(Statement::new("SELECT * FROM sys.sinks".to_string())),
            "refill" => self.send_to_sink(sink, format!("REFILL SINK {SINK} WITH (reuse_topic = true)")),
            _ => {
                self.send_to_sink(sink, format!("DROP SINK IF EXISTS {SINK}"));
                self.create_sink(sink, true);
            }
        }
    }

    fn change_feeder(&mut self, sink: &Sink) {
        for _ in 0..self.dice.range(1, 2) {
            self.write_to(&sink.feeder);
            self.sleep(self.dice.spread(1, 400));
        }
    }

    /// A batch or a cut of the sink's leader is still in flight while the next leader sends newer values.
    fn outlive_leader(&mut self, sink: &mut Sink, is_batch: bool) {
        self.wait_for_sink(sink);
        let late_ms = self.dice.range(1, 3) * self.settings.most("election_max_ms");
        if is_batch {
            self.disturb_producers(ProducerEffect::Delay, late_ms);
        } else {
            self.inject(build::messages(MessageEffect::Late, &["meta"], 100, 1, Some(late_ms / 4)));
        }
        self.change_feeder(sink);
        self.inject(match self.is_single || self.dice.percent(30) {
            true => build::kill(Fault::Crash, build::leader(SINK), 50),
            false => build::transfer(Region::Of(SINK.to_string(), 0), None),
        });
        self.change_feeder(sink);
    }

    fn disturb_producers(&mut self, effect: ProducerEffect, ms: u64) {
        let bytes = (effect == ProducerEffect::Limit).then(|| self.dice.spread(80, 1_000));
        let lasts = millis(ms).filter(|_| matches!(effect, ProducerEffect::Delay | ProducerEffect::Limit));
        self.note("producers", &effect.to_string());
        self.inject(Fault::Producers(ProducerFault { effect, bytes, lasts }));
    }

    fn disturb_topic(&mut self, sink: &mut Sink) {
        let mut fault = self.fault_of_brokers(self.broker_effect(), sink.brokers);
        fault.topic = fault.effect.keys().contains(&"topic").then(|| SINK.to_string());
        sink.is_fragile |= matches!(fault.effect, BrokerEffect::ChangeId | BrokerEffect::Recreate);
        self.source.iter_mut().for_each(|source| source.was_stale |= fault.effect == BrokerEffect::Stale);
        self.inject(Fault::Broker(fault));
    }

    fn control_sink(&mut self, sink: &mut Sink, is_paused: bool) {
        sink.is_paused = is_paused;
        self.send_to_sink(sink, format!("{} SINK {SINK}", if is_paused { "PAUSE" } else { "RESUME" }));
    }

    fn wait_for_sink(&mut self, sink: &mut Sink) {
        if sink.is_paused {
            self.control_sink(sink, false);
        }
        self.job_of(&sink.feeder.name).into_iter().for_each(|job| self.wait_for(&job));
        self.send_to_sink(sink, format!("WAIT FOR SINK {SINK} TIMEOUT '8m'"));
    }

    fn send_to_sink(&mut self, sink: &Sink, sql: String) {
        if self.settings.forget_results() {
            self.join_all();
        }
        self.push(Statement::new(sql).or_if(sink.is_fragile, VIEW_FAILED));
    }
}
