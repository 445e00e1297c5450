//! A source, the producers of its topic, and the faults of the brokers. Views and indexes are created on it as on any table.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use super::catalog::{Column, Merge, Relation, Role};
use super::stage::Shape;
use super::topics;
use super::values::{Term, Type};
use super::walk::Walk;
use super::with;
use crate::scenario::build::{self, millis};
use crate::scenario::fault::{Fault, Side};
use crate::scenario::kafka::{BrokerEffect, BrokerFault, Kafka, Message, Produce, Transaction};
use crate::scenario::{Action, Statement};

/// The name of the action, and of the topic.
const SOURCE: &str = "source";

/// What the walk knows of the run's source.
#[derive(Clone, Debug, Default)]
pub(super) struct Source {
    name: String,
    brokers: u64,
    /// The partitions that the topic has now.
    partitions: u64,
    is_paused: bool,
    skips: bool,
    /// The topic has a message that cannot be decoded.
    has_bad_message: bool,
    /// Brokers lose unread messages in this run. That excuses a source that stops, so other runs check more.
    allows_gaps: bool,
    /// The brokers may have lost what the source needs.
    may_have_gap: bool,
    /// A broker may report offsets from which retention has moved on.
    pub was_stale: bool,
    has_open_transaction: bool,
    is_debezium: bool,
}

impl Walk {
    /// Gives the run a topic and a source.
    pub(super) fn add_source(&mut self) {
        let (name, partitions) = (self.name("k"), self.dice.pick(&[1, 1, 2, 3]));
        let mut source = Source { name, brokers: self.dice.range(1, 3), partitions, ..Source::default() };
        source.allows_gaps = self.dice.percent(50);
        source.is_debezium = self.dice.percent(30);
        let kafka =
            self.scenario.cluster.kafka.get_or_insert(Kafka { brokers: source.brokers as u32, topics: [].into() });
        kafka.topics.insert(SOURCE.to_string(), partitions as u32);
        source.brokers = kafka.brokers.into();
        self.produce(&mut source, false);
        if self.dice.percent(40) {
            self.backlog(&mut source);
        }
        self.create_source(&mut source);
        self.produce(&mut source, false);
        self.source = Some(source);
    }

    pub(super) fn is_source(&self, relation: &Relation) -> bool {
        self.source.as_ref().is_some_and(|source| source.name == relation.name)
    }

    /// Takes an action on the source, if the run has one.
    fn with_source(&mut self, action: fn(&mut Walk, &mut Source)) -> bool {
        let Some(mut source) = self.source.clone() else { return false };
        action(self, &mut source);
        self.source = Some(source);
        true
    }

    pub(super) fn use_source(&mut self) -> bool {
        self.with_source(|walk, source| {
            let kinds = [("produce", 8), ("bad message", 2), ("broker", 8), ("backlog", 8), ("wait", 3), ("status", 1)];
            let kind = walk.dice.weighted(&kinds);
            match kind {
                _ if source.is_paused && walk.dice.percent(50) => walk.resume_source(source),
                "produce" | "bad message" => walk.produce(source, kind == "bad message"),
                "broker" => walk.broker_fault(source),
                "backlog" => {
                    walk.pause_source(source);
                    walk.backlog(source);
                    walk.resume_source(source);
                    walk.sleep(walk.dice.spread(50, 1_000));
                }
                "wait" => walk.wait_for_source(source),
                _ => walk.push(Statement::new("SELECT * FROM sys.sources".to_string())),
            }
            walk.note(SOURCE, kind);
        })
    }

    pub(super) fn produce_some(&mut self) -> bool {
        self.with_source(|walk, source| walk.produce(source, false))
    }

    /// No key chooses a partition that was added, so a producer must name it.
    pub(super) fn produce_to_newest_partition(&mut self) {
        let Some(source) = &self.source else { return };
        let messages = (0..self.dice.range(1, 4)).map(|_| self.message(source)).collect();
        let partition = Some(source.partitions as u32 - 1);
        self.steps.push(Action::Produce(Produce {
            topic: SOURCE.to_string(),
            partition,
            messages,
            ..Produce::default()
        }));
    }

    pub(super) fn disturb_brokers(&mut self) -> bool {
        self.with_source(Walk::broker_fault)
    }

    pub(super) fn pause_or_resume_source(&mut self) -> bool {
        self.with_source(|walk, source| {
            let was_paused = source.is_paused;
            if !was_paused {
                walk.pause_source(source);
            }
            if was_paused || walk.dice.percent(60) {
                walk.resume_source(source);
            }
        })
    }

    pub(super) fn replace_source(&mut self) -> bool {
        self.with_source(|walk, source| {
            walk.aim(&topics::DROP, &source.name);
            walk.catalog.remove(&source.name);
            walk.define(Statement::new(format!("DROP SOURCE {} CASCADE", source.name)));
            walk.create_source(source);
        })
    }

    /// Several batches that no source reads yet, and what brokers do to a log meanwhile. A reader at the end of a log
    /// never sees the result.
    fn backlog(&mut self, source: &mut Source) {
        use BrokerEffect::*;
        for batch in 0..self.dice.range(2, 4) {
            self.produce(source, false);
            if batch > 0 && self.dice.percent(70) {
                let effects = [(Compact, 5), (MoveLeaders, 2), (Expire, 1), (AddPartition, 1), (UncleanElection, 1)];
                self.inject_broker(source, self.dice.weighted(&effects));
            }
        }
    }

    /// A run ends with a source that has read its topic, or has stopped at a gap.
    pub(super) fn finish_source(&mut self) {
        if let Some(mut source) = self.source.clone() {
            // A gap excuses a source that stops, so it first has to read what it can.
            if self.dice.percent(60) {
                self.wait_for_source(&mut source);
            }
            // Most walks are too short to draw a broker fault, and the effects matter most in combination.
            for _ in 0..self.dice.pick(&[0, 0, 1, 3]) {
                let first = self.steps.len();
                self.broker_fault(&mut source);
                self.source = Some(source.clone());
                self.use_novelty(first);
            }
            self.wait_for_source(&mut source);
        }
    }

    fn create_source(&mut self, source: &mut Source) {
        let column = |id: u64, name: &str, of: &str| {
            let (of, is_key) = (Type::named(of), id == 0);
            let term = Term {
                sql: name.to_string(),
                of,
                has_extremes: false,
                is_wide: false,
                is_small: true,
                is_row_number: is_key,
            };
            Column { id, term, role: if is_key { Role::Key } else { Role::Field }, is_nullable: !is_key, default: None }
        };
        let columns =
            vec![column(0, "k", "INT"), column(1, "n", "INT"), column(2, "w", "STRING"), column(3, "o", "BIGINT")];
        let key = self.dice.pick(&["", " FROM KEY"]);
        let word = self.dice.pick(&["FROM '$.a[0].w'", "FROM HEADER 'w'"]);
        let origin = self.dice.pick(&["OFFSET", "PARTITION"]);
        let merge = self.dice.weighted(&[(Merge::LastRow, 3), (Merge::LastNonNull, 1)]);
        let name = source.name.clone();
        let Shape { regions, replicas } = match self.pair {
            Some(_) => self.draw_shape(),
            None => Shape { regions: self.regions(false), replicas: self.replicas() },
        };
        // Only the regions know where `latest` was, and the faults of a pair may erase one.
        let start = self.dice.weighted(&[("earliest", 4), ("latest", if self.pair.is_some() { 8 } else { 1 })]);
        (source.is_paused, source.skips) = (false, self.dice.percent(50));
        let options = [
            format!("broker = 'kafka', topic = '{SOURCE}', start = '{start}'"),
            format!("on_error = '{}'", if source.skips { "skip" } else { "stop" }),
            format!("format = '{}'", if source.is_debezium { "debezium" } else { "json" }),
            format!("regions = {regions}, replicas = {replicas}, merge_mode = {}", merge.name()),
        ];
        let sql = format!(
            "CREATE SOURCE {name} (k INT{key} PRIMARY KEY, n INT, w STRING {word}, o BIGINT FROM {origin}){}",
            with(&options)
        );
        let table = Relation {
            name,
            columns,
            regions,
            replicas,
            merge,
            is_frozen: true,
            has_workload: true,
            ..Relation::default()
        };
        self.aim(&topics::CREATE, &table.name);
        self.faults.created(&table);
        self.catalog.put(table);
        self.define(Statement::new(sql));
    }

    fn produce(&mut self, source: &mut Source, has_bad_message: bool) {
        // A batch of one message has no middle, and one with all keys leaves nothing of the earlier ones.
        let count = if self.dice.percent(60) {
            self.dice.range(2, self.data.rows)
        } else {
            self.dice.spread(1, 2 * self.data.rows)
        };
        let mut messages: Vec<Message> = (0..count).map(|_| self.message(source)).collect();
        if source.is_debezium && self.dice.percent(50) {
            self.add_placeholders(source, &mut messages);
        }
        if has_bad_message {
            let value = self.dice.pick(&["{", "[1]", "\"{}\"", "{\"k\": 1, \"n\": 1.5}"]);
            let bad = Message { key: Some("1".to_string()), value: Some(value.to_string()), ..Message::default() };
            messages.insert(self.dice.range(0, messages.len() as u64) as usize, bad);
            source.has_bad_message = true;
        }
        let ends = [Transaction::Commit, Transaction::Abort, Transaction::Open].map(|end| ((false, Some(end)), 2));
        let (gzip, transaction) = self.dice.weighted(&[&[((false, None), 8), ((true, None), 2)], &ends[..]].concat());
        // An open transaction hides all later messages, which an overlap needs.
        let transaction = transaction.filter(|end| *end != Transaction::Open || self.goal.is_none());
        // The brokers interleave the transactions that are open together.
        let transaction =
            if source.has_open_transaction && self.dice.percent(40) { Some(Transaction::Open) } else { transaction };
        let partition = self.dice.percent(25).then(|| self.dice.range(0, source.partitions - 1) as u32);
        source.has_open_transaction |= transaction == Some(Transaction::Open);

        let is_read = self.catalog.get(&source.name).is_some();
        if is_read {
            self.aim(&topics::DELIVERY, &source.name);
        }
        // The reader then sends a stored delivery again. The general faults rarely cause that.
        if is_read && self.faults.are_injected() && self.adds(20) {
            self.note("message", "feed lost");
            self.inject(build::cut("feed", Side::Answer, 1));
        }
        self.steps.push(Action::Produce(Produce { topic: SOURCE.to_string(), partition, messages, gzip, transaction }));
        if self.is_terse {
            return;
        }
        self.short_sleep();
        // The fault meets the delivery, and not the next statement.
        if let Some(relation) = self.faults.interrupts.take() {
            self.disturb(&relation);
        }
        if source.has_open_transaction && self.dice.percent(50) {
            source.has_open_transaction = false;
            self.inject_broker(source, self.dice.pick(&[BrokerEffect::CommitOpen, BrokerEffect::AbortOpen]));
        }
    }

    fn message(&self, source: &Source) -> Message {
        let key = self.message_key();
        let deletion = Message { key: Some(key.to_string()), ..Message::default() };
        if self.dice.percent(20) {
            return deletion;
        }
        let number = (!self.dice.percent(self.data.null_percent)).then(|| self.dice.range(0, 3));
        let word = self.dice.pick(&["a", "b", ""]);
        let row = json!({ "k": key, "n": number, "a": [{ "w": word }] });
        let value = if source.is_debezium { self.change_event(row) } else { row };
        Message { value: Some(value.to_string()), headers: [("w".to_string(), word.to_string())].into(), ..deletion }
    }

    /// Adds updates that omit a value. Most follow a message of their key, in this batch or in an earlier one.
    fn add_placeholders(&mut self, source: &mut Source, messages: &mut Vec<Message>) {
        for _ in 0..self.dice.range(1, 3) {
            let key = self.message_key();
            let mut row = json!({ "k": key, "n": self.dice.range(0, 3), "a": [{ "w": "b" }] });
            row[self.dice.pick(&["n", "a"])] = "__debezium_unavailable_value".into();
            let value = Some(json!({ "op": "u", "before": null, "after": row }).to_string());
            let update = Message { key: Some(key.to_string()), value, ..Message::default() };
            messages.insert(self.dice.range(0, messages.len() as u64) as usize, update);
        }
        // The source may have no row of the key.
        source.has_bad_message = true;
        self.note(SOURCE, "placeholder");
    }

    fn message_key(&self) -> i64 {
        self.data.first + self.dice.range(0, self.data.rows - 1) as i64
    }

    /// An event that inserts, moves or deletes `row`. With a schema, its number is a decimal of Kafka Connect.
    fn change_event(&self, mut row: serde_json::Value) -> serde_json::Value {
        let has_schema = self.dice.percent(50);
        if has_schema {
            row["n"] = row["n"].as_u64().map(|number| STANDARD.encode([number as u8 * 10])).into();
        }
        let event = match self.dice.pick(&["c", "r", "u", "d"]) {
            "d" => json!({ "op": "d", "before": row, "after": null }),
            "u" => json!({ "op": "u", "before": { "k": self.message_key() }, "after": row }),
            op => json!({ "op": op, "before": null, "after": row }),
        };
        if !has_schema {
            return event;
        }
        let name = "org.apache.kafka.connect.data.Decimal";
        let number = json!({ "field": "n", "name": name, "parameters": { "scale": "1" } });
        json!({ "schema": { "fields": [{ "field": "after", "fields": [number] }] }, "payload": event })
    }

    pub(super) fn broker_effect(&self) -> BrokerEffect {
        use BrokerEffect::*;
        self.dice.weighted(&[
            (MoveLeaders, 6),
            (LoseAnswers, 3),
            (CutAnswers, 5),
            (Down, 5),
            (Expire, 4),
            (AddPartition, 2),
            (ExpireAll, 2),
            (ChangeId, 1),
            (Silent, 3),
            (Stale, 5),
            (UncleanElection, 6),
            (Throttle, 2),
            (Compact, 3),
            (Recreate, 1),
        ])
    }

    fn broker_fault(&mut self, source: &mut Source) {
        use BrokerEffect::*;
        let effect = self.broker_effect();
        self.inject_broker(source, effect);
        // New messages hide a truncation or a new topic, and leave a stale broker behind.
        if matches!(effect, UncleanElection | Recreate | ChangeId | Stale) && self.dice.percent(70) {
            self.produce(source, false);
        }
    }

    fn inject_broker(&mut self, source: &mut Source, effect: BrokerEffect) {
        use BrokerEffect::*;
        let loses = matches!(effect, ExpireAll | ChangeId | Recreate | UncleanElection);
        if loses && !source.allows_gaps {
            return self.inject_broker(source, self.dice.pick(&[MoveLeaders, Compact]));
        }
        source.partitions += u64::from(effect == AddPartition);
        source.was_stale |= effect == Stale;
        source.may_have_gap |= loses;
        source.may_have_gap |= effect == Expire && source.was_stale;
        self.note("broker", &effect.to_string());
        // The walk of a sink draws the retention of its own topic, and then expects the report.
        let topic = matches!(effect, Expire | ExpireAll).then(|| SOURCE.to_string());
        self.inject(Fault::Broker(BrokerFault { topic, ..self.fault_of_brokers(effect, source.brokers) }));
    }

    pub(super) fn fault_of_brokers(&self, effect: BrokerEffect, brokers: u64) -> BrokerFault {
        use BrokerEffect::*;
        let has = |key| effect.keys().contains(&key);
        let lasts = millis(self.dice.spread(20, if matches!(effect, Down | MoveLeaders) { 3_000 } else { 15_000 }));
        let lasts = lasts.filter(|_| has("for") && (effect != MoveLeaders || self.dice.percent(40)));
        let number = (has("number") && self.dice.percent(60)).then(|| self.dice.range(1, brokers) as u32);
        let times = has("times").then(|| self.dice.range(1, 3));
        BrokerFault { effect, topic: None, number, times, lasts }
    }

    fn wait_for_source(&mut self, source: &mut Source) {
        let must_skip = source.has_bad_message && !source.skips;
        if must_skip {
            source.skips = true;
            self.control_source(source, format!("ALTER SOURCE {} SET (on_error = 'skip')", source.name));
        }
        let restarts = self.dice.percent(if source.may_have_gap { 60 } else { 5 });
        if restarts {
            self.note(SOURCE, "restart");
            self.control_source(source, format!("ALTER SOURCE {} SET (start = 'earliest')", source.name));
        }
        if must_skip || restarts || source.is_paused {
            self.resume_source(source);
        }
        let statement = Statement::new(format!("WAIT FOR SOURCE {}", source.name));
        self.push(statement.or_if(source.may_have_gap, &["source_stopped"]));
    }

    fn pause_source(&mut self, source: &mut Source) {
        source.is_paused = true;
        self.control_source(source, format!("PAUSE SOURCE {}", source.name));
    }

    fn resume_source(&mut self, source: &mut Source) {
        source.is_paused = false;
        self.control_source(source, format!("RESUME SOURCE {}", source.name));
    }

    fn control_source(&mut self, source: &Source, sql: String) {
        self.aim(&topics::ALTER, &source.name);
        self.define(Statement::new(sql));
    }
}
