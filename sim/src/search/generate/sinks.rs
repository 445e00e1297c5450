//! One or two sinks. They join a walk of any kind after its last action, so they also meet that walk's rules, outages
//! and endings.

use super::catalog::{Merge, Relation, Role};
use super::dice::Dice;
use super::faults::Place;
use super::script::{JOB_FAILED, VIEW_FAILED};
use super::topics;
use super::values::{Family, Type};
use super::walk::Walk;
use super::with;
use crate::scenario::build::{self, millis, named};
use crate::scenario::fault::producers::{ProducerEffect, ProducerFault};
use crate::scenario::fault::{Fault, MessageEffect};
use crate::scenario::kafka::{BrokerEffect, Kafka, Message, Produce};
use crate::scenario::target::{Region, Regions, Target};
use crate::scenario::{Action, Statement};

/// The percentage of runs with a sink.
const PERCENT: u64 = 15;
/// The names of the sinks. The first one is also the family of their features.
const NAMES: [&str; 2] = ["sink", "sink2"];
/// Selects the stream of draws.
const STREAM: u64 = 0x51_4e4b << 32;

/// The types that a filter gives the row number.
const SPELLINGS: [&str; 5] = ["", "", "STRING", "DOUBLE", "DECIMAL(30, 1)"];
/// In place of a type: a string with a label, which no reader takes for a number.
const LABELLED: &str = "labelled";

struct Sink {
    name: &'static str,
    topic: &'static str,
    /// The table or view of the walk that its rows come from.
    base: Relation,
    /// A view between the two, which only the sink knows. So its query can change at any time.
    filter: Option<String>,
    /// The type that the filter first gave the row number. Empty: its own.
    spelling: &'static str,
    /// The filter may have another one by now.
    is_respelled: bool,
    /// No two rows of `base` can share a key.
    has_unique_key: bool,
    /// The key columns of all sinks.
    keys: Vec<String>,
    brokers: u64,
    reuses_topic: bool,
    is_paused: bool,
    /// It may have failed, or may not have been created.
    is_fragile: bool,
    /// Retention may have removed its keys.
    may_have_expired: bool,
    accepts_retention: bool,
    accepts_duplicates: bool,
    /// Its topic has got another id.
    has_new_topic: bool,
}

impl Sink {
    fn feeder(&self) -> &str {
        self.filter.as_ref().unwrap_or(&self.base.name)
    }
}

impl Walk {
    /// The draws have their own stream, so that a run without a sink does not depend on them.
    pub(super) fn add_sink(&mut self, seed: u64) {
        let dice = std::mem::replace(&mut self.dice, Dice::new(seed ^ STREAM));
        if self.relation(|_| true).is_some() && self.dice.percent(PERCENT) {
            let mut sinks = self.create_sinks();
            for _ in 0..self.dice.range(2, 6) {
                let at = self.dice.range(0, sinks.len() as u64 - 1) as usize;
                sinks[at].keys = sinks.iter().flat_map(|sink| sink.keys.clone()).collect();
                self.use_sink(&mut sinks[at]);
                self.write_to_feeder(&sinks[at]);
                self.after_action();
                // A fault of a shared topic meets both.
                if let [one, other] = &mut sinks[..]
                    && one.topic == other.topic
                {
                    one.is_fragile |= other.is_fragile;
                    other.is_fragile |= one.is_fragile;
                    one.may_have_expired |= other.may_have_expired;
                    other.may_have_expired |= one.may_have_expired;
                }
            }
            for sink in &mut sinks {
                self.control_sink(sink, false);
                if self.dice.percent(60) {
                    self.wait_for_sink(sink);
                }
            }
            self.show_sinks();
        }
        self.dice = dice;
    }

    fn create_sinks(&mut self) -> Vec<Sink> {
        let options = &mut self.scenario.cluster.options;
        if !self.settings.are_server_defaults {
            options.sink_batch_bytes = self.dice.pick(&[1, 200, 1_000, 1 << 19]);
            options.sink_interval_ms = self.dice.pick(&[1, 20, 100, 1_500]);
        }
        self.create_writer();

        let count = self.dice.pick(&[1, 1, 2]);
        let is_shared = count > 1 && self.dice.percent(50);
        let mut sinks = Vec::new();
        for name in NAMES.into_iter().take(count) {
            let base = self.relation(|_| true).expect("the caller has found one");
            let topic = if is_shared { NAMES[0] } else { name };
            let brokers = self.add_topic(topic);
            let filter = (!base.is_view() && self.dice.percent(40)).then(|| self.name("v"));
            let is_fragile = base.is_fragile || self.settings.fail_views();
            let mut sink = Sink {
                name,
                topic,
                base,
                filter,
                spelling: self.dice.pick(&SPELLINGS),
                is_respelled: false,
                has_unique_key: false,
                keys: Vec::new(),
                may_have_expired: false,
                accepts_retention: false,
                accepts_duplicates: false,
                has_new_topic: false,
                brokers,
                reuses_topic: is_shared,
                is_paused: false,
                is_fragile,
            };
            self.define_filter(&sink, "CREATE", sink.spelling, 1);
            self.create_sink(&mut sink);
            self.aim_at_sink(&sink);
            sinks.push(sink);
        }
        // A filter reads all columns, so its table cannot be altered.
        for sink in sinks.iter().filter(|sink| sink.filter.is_some()) {
            self.catalog.relations.iter_mut().for_each(|table| table.is_frozen |= table.name == sink.base.name);
        }
        if count > 1 {
            self.note(NAMES[0], if is_shared { "shared topic" } else { "two topics" });
        }
        sinks
    }

    /// Returns the number of brokers.
    fn add_topic(&mut self, name: &str) -> u64 {
        let cluster = &mut self.scenario.cluster;
        let kafka = cluster.kafka.get_or_insert(Kafka { brokers: self.dice.range(1, 3) as u32, topics: [].into() });
        kafka.topics.insert(name.to_string(), self.dice.pick(&[1, 1, 2, 3]));
        kafka.brokers.into()
    }

    /// Each query of the filter has other rows. It has `copies` of each.
    fn define_filter(&mut self, sink: &Sink, verb: &str, spelling: &str, copies: usize) {
        let Some(name) = &sink.filter else { return };
        let (base, number) = (&sink.base, sink.base.number());
        let key = match spelling {
            "" => number.to_string(),
            LABELLED => format!("concat('row ', {number}) AS {number}"),
            wider => format!("CAST({number} AS {wider}) AS {number}"),
        };
        let others = base.columns.iter().map(|column| column.name().to_string()).filter(|column| column != number);
        let columns = Vec::from_iter([key].into_iter().chain(others)).join(", ");
        let bound = self.data.first + self.dice.range(0, self.data.rows - 1) as i64;
        let condition = format!("{number} {} {bound}", self.dice.pick(&["<=", ">=", "<>"]));
        let options = with(&[format!("replicas = {}", self.replicas())]);
        let query = vec![format!("SELECT {columns} FROM {} WHERE {condition}", base.name); copies].join(" UNION ALL ");
        self.aim(&topics::VIEW_FILL, &base.name);
        let statement = Statement::new(format!("{verb} MATERIALIZED VIEW {name}{options} AS {query}"));
        self.push_to_sink(sink, statement.or_if(verb != "CREATE", &["has_dependants"]));
    }

    /// The engine refuses the new query if a reader of the topic would lose rows.
    fn replace_filter(&mut self, sink: &mut Sink, spelling: &str, copies: usize) {
        // A sink fails if it sends its first key during the statement that changes that key.
        sink.is_respelled |= spelling != sink.spelling;
        let pauses = sink.is_respelled && !sink.is_paused;
        if pauses {
            self.control_sink(sink, true);
        }
        self.define_filter(sink, "CREATE OR REPLACE", spelling, copies);
        self.wait_for_filter(sink);
        if pauses {
            self.control_sink(sink, false);
        }
    }

    fn wait_for_filter(&mut self, sink: &Sink) {
        self.write_to_feeder(sink);
        self.send_to_sink(sink, format!("WAIT FOR MATERIALIZED VIEW {}", sink.feeder()));
    }

    fn create_sink(&mut self, sink: &mut Sink) {
        let Sink { name, topic, ref base, reuses_topic, .. } = *sink;
        // Any columns will do. Their values then move between rows, and several rows share them.
        let mut key = self.dice.shuffled(base.columns.iter().map(|column| column.name()).collect());
        key.truncate(self.dice.pick(&[1, 1, 2]));
        let key = if self.dice.percent(50) { base.number().to_string() } else { key.join(", ") };
        let mut own_key = base.columns.iter().filter(|column| column.role != Role::Field);
        sink.has_unique_key = !base.is_view()
            && !base.is_keyless
            && base.merge != Merge::Append
            && own_key.all(|column| key.split(", ").any(|name| name == column.name()));
        sink.keys.extend(key.split(", ").map(str::to_string));

        self.aim(&topics::VIEW_FILL, &base.name);
        sink.is_paused = self.dice.percent(10);
        let mut options = vec![
            format!("broker = 'kafka', topic = '{topic}', key = '{key}', replicas = {}", self.replicas()),
            format!("reuse_topic = {reuses_topic}, paused = {}", sink.is_paused),
        ];
        sink.accepts_duplicates = self.dice.percent(if sink.has_unique_key { 10 } else { 70 });
        options.extend(sink.accepts_duplicates.then(|| "accept_duplicates = true".to_string()));
        options.extend(sink.accepts_retention.then(|| "accept_retention = true".to_string()));
        self.send_to_sink(sink, format!("CREATE SINK {name} FROM {}{}", sink.feeder(), with(&options)));
    }

    fn aim_at_sink(&mut self, sink: &Sink) {
        if !self.faults.are_injected() || self.faults.only_intrude {
            return;
        }
        self.aim_at_progress(sink.name, &sink.base);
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
            ("producers", 6),
            ("broker", 5),
            ("late batch", 5),
            ("late cut", 3),
            ("grow", 6),
            ("loss", 4),
            ("new feeder", 8),
            ("neighbour", 5),
            ("retention", 3),
            ("paused job", if sink.is_fragile { 0 } else { 2 }),
            ("forbidden", if self.clients.postgres_percent > 0 { 6 } else { 0 }),
            ("other action", 3),
            ("wait", 2),
            ("pause", 2),
            ("status", 2),
            ("refill", 4),
            ("duplicates", 2),
            ("drop", 1),
            ("late drop", 3),
        ]);
        self.note(NAMES[0], kind);
        match kind {
            "producers" => self.disturb_producers(self.dice.pick(ProducerEffect::ALL), self.dice.spread(20, 8_000)),
            "broker" => self.disturb_topic(sink, self.broker_effect()),
            "late batch" | "late cut" => self.outlive_leader(sink, kind == "late batch"),
            "grow" => self.outlive_topic_change(sink, BrokerEffect::AddPartition),
            "loss" => self.outlive_topic_change(sink, BrokerEffect::UncleanElection),
            "new feeder" => self.change_feeder(sink),
            "neighbour" => self.meet_neighbour(sink),
            "retention" => {
                self.outlive_topic_change(sink, BrokerEffect::ExpireAll);
                if self.dice.percent(60) {
                    self.toggle_retention(sink);
                }
            }
            "paused job" => {
                self.wait_for_sink(sink);
                self.send_to_sink(sink, format!("PAUSE JOB OF {}", sink.name));
                self.refill_sink(sink);
                self.send_to_sink(sink, format!("RESUME JOB OF {}", sink.name));
            }
            "forbidden" => self.try_to_stop(sink),
            "other action" => self.act(true),
            "wait" => self.wait_for_sink(sink),
            "pause" => self.control_sink(sink, !sink.is_paused),
            "status" => self.show_sinks(),
            "refill" => self.refill_sink(sink),
            "duplicates" => self.toggle_duplicates(sink),
            _ => self.recreate_sink(sink, kind == "late drop"),
        }
    }

    /// With `is_late`, a batch of the old sink is still in flight while the new one sends newer values of its keys.
    fn recreate_sink(&mut self, sink: &mut Sink, is_late: bool) {
        if is_late {
            self.wait_for_sink(sink);
            self.disturb_producers(
                ProducerEffect::Delay,
                self.dice.range(2, 6) * self.settings.most("election_max_ms"),
            );
            self.write_to_feeder(sink);
        }
        self.send_to_sink(sink, format!("DROP SINK IF EXISTS {}", sink.name));
        sink.reuses_topic = true;
        self.create_sink(sink);
    }

    fn toggle_duplicates(&mut self, sink: &mut Sink) {
        sink.accepts_duplicates = !sink.accepts_duplicates;
        let option = format!("accept_duplicates = {}", sink.accepts_duplicates);
        self.send_to_sink(sink, format!("ALTER SINK {} SET ({option})", sink.name));
        self.wait_for_sink(sink);
    }

    fn toggle_retention(&mut self, sink: &mut Sink) {
        sink.accepts_retention = !sink.accepts_retention;
        self.note(NAMES[0], "accept retention");
        self.send_to_sink(
            sink,
            format!("ALTER SINK {} SET (accept_retention = {})", sink.name, sink.accepts_retention),
        );
        self.write_to_feeder(sink);
        self.wait_for_sink(sink);
    }

    /// Another producer keeps writing to the topic, also keys like those of the sink, while the sink audits it.
    fn meet_neighbour(&mut self, sink: &mut Sink) {
        // A sink refuses a topic that has messages when it starts.
        self.wait_for_sink(sink);
        for round in 0..self.dice.range(2, 5) {
            let message = |_| {
                let number = self.data.first + self.dice.range(0, 2 * self.data.rows) as i64;
                let key = Some(format!(r#"{{"{}":{number}}}"#, sink.base.number()));
                Message { value: key.clone(), key, ..Message::default() }
            };
            let messages = (0..4).map(message).collect();
            self.steps.push(Action::Produce(Produce { topic: sink.topic.to_string(), messages, ..Produce::default() }));
            match (round, self.dice.range(0, 2)) {
                (0, 0) => self.change_feeder(sink),
                (0, 1) => self.refill_sink(sink),
                (0, _) => self.disturb_topic(sink, BrokerEffect::UncleanElection),
                _ => self.write_to_feeder(sink),
            }
        }
        self.wait_for_sink(sink);
    }

    fn write_to_feeder(&mut self, sink: &Sink) {
        for _ in 0..self.dice.range(1, 2) {
            self.write_to(&sink.base);
            if self.dice.percent(30) {
                self.act_on(&sink.base, Walk::delete);
            }
            self.sleep(self.dice.spread(1, 400));
        }
    }

    fn refill_sink(&mut self, sink: &Sink) {
        const SWEEP: &str = " WITH (delete_foreign_keys = true)";
        let option = self.dice.weighted(&[("", 5), (" WITH (reuse_topic = true)", 2), (SWEEP, 3)]);
        // A sink of a shared topic refuses to sweep.
        let refill = Statement::new(format!("REFILL SINK {}{option}", sink.name));
        self.push_to_sink(sink, refill.or_if(option == SWEEP, &["option"]));
    }

    /// Refills, replaces or widens what the sink reads.
    fn change_feeder(&mut self, sink: &mut Sink) {
        if self.dice.percent(50) {
            self.wait_for_sink(sink);
        }
        let change = match sink.filter.clone() {
            Some(filter) => {
                let how = self.dice.pick(&[
                    "replaced",
                    "replaced",
                    "respelled",
                    "doubled",
                    "refilled",
                    "refilled concurrently",
                ]);
                let spelling = match how {
                    "respelled" if self.dice.percent(40) => LABELLED,
                    "respelled" => self.dice.pick(&SPELLINGS),
                    _ => sink.spelling,
                };
                if how == "doubled" {
                    self.replace_filter(sink, spelling, 2);
                    self.show_sinks();
                }
                if let Some(manner) = how.strip_prefix("refilled") {
                    self.send_to_sink(sink, format!("REFILL MATERIALIZED VIEW{} {filter}", manner.to_uppercase()));
                    self.wait_for_filter(sink);
                } else {
                    self.replace_filter(sink, spelling, 1);
                }
                Some(how)
            }
            None if sink.base.is_view() => self.act_on(&sink.base, Walk::refill).then_some("refilled"),
            None => self.widen_feeder(sink).then_some("widened"),
        };
        change.into_iter().for_each(|change| self.note("feeder", change));
    }

    fn widen_feeder(&mut self, sink: &Sink) -> bool {
        let Some(mut table) = self.catalog.get(&sink.base.name).filter(|table| table.is_alterable()).cloned() else {
            return false;
        };
        let is_free = |at: &usize| {
            let column = &table.columns[*at];
            let is_held = self.catalog.is_read(&table.name, column) || self.catalog.is_indexed(&table.name, column);
            column.role == Role::Field && !is_held && !column.term.of.wider.is_empty()
        };
        let Some(at) = self.dice.any((0..table.columns.len()).filter(is_free)) else { return false };
        let wider = Type::named(self.dice.pick(table.columns[at].term.of.wider));
        let column = &table.columns[at];
        let sql = format!("ALTER TABLE {} ALTER COLUMN {} TYPE {}", table.name, column.name(), wider.sql);
        table.last_load = None;
        if sink.keys.iter().any(|key| key == column.name())
            && !matches!(wider.family, Family::Signed | Family::Unsigned)
        {
            // The key would get other JSON. The walk's values fit both types.
            table.is_frozen = true;
            self.catalog.put(table);
            self.push_to_sink(sink, Statement::new(sql).or(&["has_dependants"]));
            return true;
        }
        table.columns[at].term.of = wider;
        self.aim(&topics::ALTER, &table.name);
        self.catalog.put(table);
        self.define(Statement::new(sql));
        true
    }

    /// A user with the role `read_write` tries to stop the sink.
    fn try_to_stop(&mut self, sink: &Sink) {
        let Sink { name, base, .. } = sink;
        let kind = if base.is_view() { "MATERIALIZED VIEW" } else { "TABLE" };
        let mut statements = vec![format!("DROP SINK {name}"), format!("PAUSE SINK {name}")];
        if !sink.is_fragile {
            statements.extend(["PAUSE", "CANCEL"].map(|verb| format!("{verb} JOB OF {name}")));
            statements.push(format!("DROP {kind} {} CASCADE", base.name));
            statements.extend((sink.feeder() != base.name).then(|| format!("PAUSE JOB OF {}", sink.feeder())));
        }
        let sql = self.dice.pick(&statements);
        // The sink may get a new job meanwhile.
        let refused = Statement::refused(&sql, "permission_denied").or_if(sql.contains(" JOB "), JOB_FAILED);
        let refused = self.by_writer(refused);
        self.push(refused);
    }

    /// A batch or a cut of the sink's leader is still in flight while the next leader, or a refill, sends newer values.
    fn outlive_leader(&mut self, sink: &mut Sink, is_batch: bool) {
        self.wait_for_sink(sink);
        let late_ms = self.dice.range(1, 3) * self.settings.most("election_max_ms");
        if is_batch {
            self.disturb_producers(ProducerEffect::Delay, late_ms);
        } else {
            self.inject(build::messages(MessageEffect::Late, &["meta"], 100, 1, Some(late_ms / 4)));
        }
        self.write_to_feeder(sink);
        self.start_next_epoch(sink);
        self.write_to_feeder(sink);
    }

    /// The topic grows or loses messages. A new epoch may follow, and then the same keys change again.
    fn outlive_topic_change(&mut self, sink: &mut Sink, effect: BrokerEffect) {
        self.write_to_feeder(sink);
        self.wait_for_sink(sink);
        self.disturb_topic(sink, effect);
        if effect == BrokerEffect::AddPartition || self.dice.percent(50) {
            self.start_next_epoch(sink);
        }
        if effect == BrokerEffect::AddPartition || self.dice.percent(50) {
            self.act_on(&sink.base, Walk::insert_range);
            self.write_to_feeder(sink);
        }
        self.wait_for_sink(sink);
    }

    fn start_next_epoch(&mut self, sink: &mut Sink) {
        match self.dice.weighted(&[("refill", 3), ("pause", 1), ("leader", 6)]) {
            "refill" => self.refill_sink(sink),
            "pause" => [true, false].into_iter().for_each(|is_paused| self.control_sink(sink, is_paused)),
            _ if self.is_single || self.dice.percent(30) => {
                self.inject(build::kill(Fault::Crash, build::leader(sink.name), 50))
            }
            _ => self.inject(build::transfer(Region::Of(sink.name.to_string(), 0), None)),
        }
    }

    fn disturb_producers(&mut self, effect: ProducerEffect, ms: u64) {
        let bytes = (effect == ProducerEffect::Limit).then(|| self.dice.spread(80, 1_000));
        let lasts = millis(ms).filter(|_| matches!(effect, ProducerEffect::Delay | ProducerEffect::Limit));
        self.note("producers", &effect.to_string());
        self.inject(Fault::Producers(ProducerFault { effect, bytes, lasts }));
    }

    fn disturb_topic(&mut self, sink: &mut Sink, effect: BrokerEffect) {
        let mut fault = self.fault_of_brokers(effect, sink.brokers);
        fault.topic = effect.keys().contains(&"topic").then(|| sink.topic.to_string());
        sink.has_new_topic |= matches!(effect, BrokerEffect::ChangeId | BrokerEffect::Recreate);
        sink.is_fragile |= sink.has_new_topic;
        sink.may_have_expired |= matches!(effect, BrokerEffect::Expire | BrokerEffect::ExpireAll);
        self.source.iter_mut().for_each(|source| source.was_stale |= effect == BrokerEffect::Stale);
        self.inject(Fault::Broker(fault));
    }

    fn show_sinks(&mut self) {
        self.push(Statement::new("SELECT * FROM sys.sinks".to_string()));
    }

    fn control_sink(&mut self, sink: &mut Sink, is_paused: bool) {
        sink.is_paused = is_paused;
        self.send_to_sink(sink, format!("{} SINK {}", if is_paused { "PAUSE" } else { "RESUME" }, sink.name));
    }

    fn wait_for_sink(&mut self, sink: &mut Sink) {
        if sink.is_paused {
            self.control_sink(sink, false);
        }
        self.job_of(&sink.base.name).into_iter().for_each(|job| self.wait_for(&job));
        // The sink may refuse a new topic that has messages.
        let may_refuse = sink.has_new_topic && !sink.reuses_topic;
        let may_last = may_refuse || !sink.has_unique_key && !sink.accepts_duplicates;
        let wait =
            Statement::new(format!("WAIT FOR SINK {}{}", sink.name, if may_last { " TIMEOUT '20s'" } else { "" }));
        let may_fail = sink.may_have_expired && !sink.accepts_retention;
        self.push_to_sink(sink, wait.or_if(may_fail, &["view_failed"]).or_if(may_last, &["deadline"]));
    }

    fn send_to_sink(&mut self, sink: &Sink, sql: String) {
        self.push_to_sink(sink, Statement::new(sql));
    }

    fn push_to_sink(&mut self, sink: &Sink, statement: Statement) {
        if self.settings.forget_results() {
            self.join_all();
        }
        self.push(statement.or_if(sink.is_fragile, VIEW_FAILED));
    }
}
