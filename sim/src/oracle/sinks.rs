//! Reads each topic as a consumer would, and compares it with the feeders of its sinks.
//!
//! A topic has one history. A refill gives a sink a new table, a *fill*. The fills from CREATE to DROP are a *line*.
//!
//! # Invariants
//!
//! * Each message that reaches a broker has its key's value at a cut. That cut lies within the message's producer epoch.
//! * Within a line, a key stays in one partition, and never goes back to an older value.
//! * A fill spreads its values as Kafka's default partitioner does, for some number of partitions.
//! * A sink deletes only keys that its line has sent. With `delete_foreign_keys`, a refill may delete earlier ones too.
//!   The first batch of an epoch may delete a key of a passing row, unless another producer had that key by then.
//! * A fill sends no batch once meta has decided its drop, or a second after the catalog has lost it.
//! * No batch of a dropped sink replaces a message of the topic's next sink, unless two sinks have shared that topic.
//! * For each key without a mark, the last message of the fill is the sink's row.
//! * When `WAIT FOR SINK` returns, a new reader gets the rows of a cut that was taken after its start, or later ones.
//!   The same holds if `sys.sinks` shows a running sink without an unsent key or an error. No rows share a key,
//!   unless the sink accepts that.
//! * At calm, a new reader gets exactly the feeder of each sink that can send.
//! * A sink stops only if its topic has got another id, and `sys.sinks` shows no failure without a cause. Each loss
//!   that it reports has a cause too.
//! * In a run without faults, a sink keeps sending under steady writes.
//!
//! # Excuses
//!
//! A lost or expired message is excused only until a broker can report that, and at calm if the sink has reported the
//! expiry. `WAIT FOR SINK` is excused an expiry if the sink accepts retention. Another producer, and a late batch at a
//! broker that has forgotten the fence, excuse a key until its next message or the next refill. A late value in a
//! partition without a row of the sink is excused as a lost message is, but only if another producer has written its key,
//! or if retention has removed messages there.
//! A recovery that has lost entries excuses the sink. A refill may miss a foreign key that a deposed broker lacks.
//! The account counts all these as skipped.

mod decode;
mod feeder;
mod sink;
mod spread;
mod topic;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use arrow::array::RecordBatch;
use engine::catalog::TableDef;
use engine::event::Event;
use engine::frontend::Output;
use engine::kafka::Message;
use engine::meta::view::ViewState;
use engine::meta::{Command, MetaState, Outcome};
use engine::sql::{SinkStatement, SinkVerb};
use engine::types::{RegionId, TableId, Value};

use self::feeder::Expected;
use self::sink::Sink;
use self::topic::{Excuses, Topic};
use super::checks::Checks;
use super::statements::Ticket;
use super::{Contents, Context, Notice, Oracle, Violation, fail, violation};
use crate::facts::Model;
use crate::outcome::account::Skip;
use crate::statement::parse_sink;
use crate::text::in_seconds;

pub(crate) const NAME: &str = "sinks";

/// A sink has this long to notice that the catalog has lost it. A CASCADE returns without waiting for that.
const DROP_NOTICE: Duration = Duration::from_secs(1);

/// The columns of `sys.sinks`. A result with exactly these is checked.
const STATUS: [&str; 8] =
    ["sink_name", "feeder", "broker", "topic", "state", "unsent_keys", "duplicate_rows", "last_error"];

/// The producer of a batch, and the number of its first message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Stamp {
    pub producer: i64,
    pub epoch: i16,
    pub sequence: i32,
}

/// A batch that has reached a broker.
pub(crate) struct Arrival {
    pub topic: String,
    pub partition: u32,
    pub stamp: Stamp,
    pub messages: Vec<Message>,
    /// False: it was refused, or is a copy.
    pub is_stored: bool,
}

/// See the module.
#[derive(Default)]
pub(crate) struct Sinks {
    /// All fills, also the dropped ones.
    sinks: BTreeMap<TableId, Sink>,
    topics: BTreeMap<String, Topic>,
    /// The line that has each name.
    lines: BTreeMap<String, TableId>,
    /// By name: whether meta has begun the newest fill by itself, and no statement has.
    is_following: BTreeMap<String, bool>,
    /// The REFILL SINK statements that have ended with an error, and may still take effect.
    failed_refills: Vec<SinkStatement>,
    /// The statements without an answer, each with its start.
    running: BTreeMap<Ticket, (Option<SinkStatement>, Duration)>,
    /// By name: when the last statement ended that may have paused the sink.
    paused: BTreeMap<String, Duration>,
    /// The names that any statement may have paused.
    ever_paused: BTreeSet<String>,
    /// The number of injected faults that can keep a sink from sending.
    faults: i64,
    /// `sink_interval_ms`
    interval: Duration,
}

impl Sinks {
    pub(crate) fn new(interval: Duration) -> Sinks {
        Sinks { interval, ..Sinks::default() }
    }

    /// The topic exists, with a new id.
    pub(crate) fn record_topic(&mut self, topic: &str) {
        self.topics.entry(topic.to_string()).or_default().ids += 1;
    }

    /// A producer of the scenario has appended these messages. `is_hidden`: a deposed broker serves a log without them.
    pub(crate) fn record_write(
        &mut self,
        at: Duration,
        topic: &str,
        partition: u32,
        messages: Vec<Message>,
        is_hidden: bool,
    ) {
        self.topics.entry(topic.to_string()).or_default().record_foreign(at, partition, messages, is_hidden);
    }

    /// After a fault, the partition has only the offsets from `start` to `end`. It had ended at `old_end`.
    /// `is_hidden`: a deposed broker still serves its old log.
    pub(crate) fn record_bounds(
        &mut self,
        at: Duration,
        topic: &str,
        partition: u32,
        bounds: [u64; 3],
        is_hidden: bool,
    ) {
        let [start, end, old_end] = bounds;
        let sinks = self.sinks.values_mut().filter(|sink| sink.def.topic == topic);
        sinks.for_each(|sink| sink.truncate(partition, start, end));
        let topic = self.topics.entry(topic.to_string()).or_default();
        topic.record_bounds(at, partition, start, end, is_hidden);
        if end < old_end {
            topic.record_truncation(at, partition, is_hidden);
        }
    }

    /// The brokers have forgotten all producers.
    pub(crate) fn record_forgetting(&mut self, at: Duration) {
        self.topics.values_mut().for_each(|topic| topic.record_forgetting(at));
    }

    /// The last fault only slows the nodes down.
    pub(crate) fn discount_fault(&mut self) {
        self.faults -= 1;
    }

    /// The batch has left its sink between `sent_after` and `at`.
    pub(crate) fn check_batch(&mut self, [sent_after, at]: [Duration; 2], arrival: &Arrival) -> Result<(), Violation> {
        let Stamp { producer, epoch, .. } = arrival.stamp;
        let is_sender = |sink: &&Sink| sink.def.topic == arrival.topic && sink.epochs.contains_key(&(producer, epoch));
        let Some((id, line)) = self.sinks.values().rfind(is_sender).map(|sink| (sink.table.id, sink.line)) else {
            let batch = format!("topic {} gets a batch of producer {producer}, epoch {epoch}", arrival.topic);
            return fail(NAME, "a batch has an epoch that no sink has logged", [batch]);
        };
        let newest = self.sinks.values().rfind(|sink| sink.line == line).map_or(id, |sink| sink.table.id);
        // A new sink inherits one producer id, and may take another one with a new topic.
        let mut of_topic = self.sinks.values().filter(|sink| sink.def.topic == arrival.topic);
        let is_succession =
            of_topic.all(|sink| sink.neighbours.is_empty() && !sink.is_forgotten && sink.topic_ids <= 1);

        let sink = self.sinks.get_mut(&id).expect("it was just found");
        sink.silence = None;
        if sink.is_lost || sink.is_forgotten {
            sink.checks.count(NAME, Err(Skip::LostByBroker), arrival.messages.len() as u64);
        } else if let Some(ended) = sink.ended.filter(|ended| *ended < sent_after) {
            let [ended, sent] = [ended, sent_after].map(in_seconds);
            let late = format!("sink {} has ended at {ended}, and sends a batch after {sent}", sink.table.name);
            return sink.checks.broken(NAME, violation(NAME, "a sink sends after its end", [late]));
        }
        self.topics.entry(arrival.topic.clone()).or_default().check_batch(at, sink, newest, is_succession, arrival)
    }

    pub(crate) fn begin_statement(&mut self, ticket: Ticket, at: Duration, sql: &str) {
        if !self.topics.is_empty() {
            self.running.insert(ticket, (parse_sink(sql), at));
        }
    }

    /// `output` is None after an error.
    pub(crate) fn end_statement(
        &mut self,
        ticket: Ticket,
        at: Duration,
        output: Option<&Output>,
        model: &Model,
    ) -> Result<(), Violation> {
        let Some((statement, since)) = self.running.remove(&ticket) else { return Ok(()) };
        if let Some(Output::Rows { schema, batches }) = output
            && schema.fields().iter().map(|field| field.name()).eq(STATUS)
        {
            return batches.iter().try_for_each(|rows| self.check_status(rows, [since, at], model));
        }

        if output.is_none() {
            self.failed_refills.extend(statement.clone().filter(|one| sweeps(&one.verb).is_some()));
        }
        let Some(SinkStatement { name, verb, .. }) = statement else { return Ok(()) };
        match verb {
            _ if pauses(&verb) => {
                self.ever_paused.insert(name.clone());
                self.paused.insert(name, at);
            }
            _ if output.is_none() => {}
            SinkVerb::Resume => self.paused.retain(|sink, paused_at| *sink != name || *paused_at > since),
            SinkVerb::Wait { .. } => {
                let early = "WAIT FOR SINK returns before the topic has a write";
                return self.check_claim(&name, [since, at], model, Excuses::Unreported(since), early);
            }
            _ => {}
        }
        Ok(())
    }

    /// Why the topic of a ready sink differs from its feeder. None: it does not, or the sink need not send.
    pub(crate) fn lag(&self, table: &TableDef, model: &Model) -> Option<String> {
        let sink = self.sinks.get(&table.id).filter(|sink| self.must_send(sink))?;
        if let Some(key) = sink.first_marked() {
            return Some(format!("{key} is not acknowledged"));
        }
        self.compare_now(sink, model, Excuses::Lasting).err()
    }

    /// The number of marked keys. None: the sink need not send.
    pub(super) fn keys_to_send(&self, sink: TableId) -> Option<u64> {
        self.sinks.get(&sink).filter(|sink| self.must_send(sink)).map(|sink| sink.marked)
    }

    /// Checks that the `serving` sinks advance. The others cannot get a cut.
    pub(crate) fn check_advance(&mut self, at: Duration, serving: &[TableId]) -> Result<(), Violation> {
        for id in Vec::from_iter(self.sinks.keys().copied()) {
            let must_send = self.faults == 0 && serving.contains(&id) && self.must_send(&self.sinks[&id]);
            let sink = self.sinks.get_mut(&id).expect("it was just listed");
            if must_send {
                sink.check_advance(at, self.interval)?;
            } else {
                sink.silence = None;
            }
        }
        Ok(())
    }

    /// Whether `sys.sinks` or a wait may have to report rows that share a key.
    pub(crate) fn may_hide_rows(&self) -> bool {
        self.sinks.values().any(|sink| sink.accepts_duplicates_until != Some(Duration::MAX) && !sink.has_unique_key())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.sinks.is_empty()
    }

    /// Whether a new reader of the topic gets exactly the feeder's rows.
    pub(crate) fn is_topic_current(&self, sink: TableId, model: &Model) -> bool {
        self.sinks.get(&sink).is_none_or(|sink| self.compare_now(sink, model, Excuses::None) == Ok(0))
    }

    /// Whether a broker has stored a message of the sink's line.
    pub(crate) fn has_sent(&self, sink: TableId) -> bool {
        let Some(sink) = self.sinks.get(&sink) else { return false };
        self.topics.get(&sink.def.topic).is_some_and(|topic| topic.writers.contains(&Some(sink.line)))
    }

    pub(crate) fn is_stopped(&self, sink: TableId) -> bool {
        self.sinks.get(&sink).is_some_and(|sink| sink.is_stopped)
    }

    /// The number of stored messages that have the value of the message before them.
    pub(crate) fn repeated(&self) -> u64 {
        self.sinks.values().map(|sink| sink.repeated).sum()
    }

    fn compare_now(&self, sink: &Sink, model: &Model, excuses: Excuses) -> Result<u64, String> {
        self.compare(sink, sink.expected(model, sink.sequence(), &BTreeMap::new()).as_ref(), excuses)
    }

    fn compare(&self, sink: &Sink, expected: Option<&Expected>, excuses: Excuses) -> Result<u64, String> {
        let topic = self.topics.get(&sink.def.topic).ok_or_else(|| format!("there is no topic {}", sink.def.topic))?;
        match expected {
            Some(expected) if !sink.is_lost && !sink.is_forgotten => topic.compare(sink, expected, excuses),
            _ => Ok(1),
        }
    }

    fn must_send(&self, sink: &Sink) -> bool {
        let Some(topic) = self.topics.get(&sink.def.topic) else { return false };
        let name = &sink.table.name;
        let mut running = self.running.values().filter_map(|(statement, _)| statement.as_ref());
        let is_paused = self.paused.contains_key(name) || running.any(|one| one.name == *name && pauses(&one.verb));

        // A sink refuses a topic that is new to it and has the messages of others. Without a statement, any message counts.
        let has_started = self.sinks.values().any(|other| other.line == sink.line && other.topic_ids == topic.ids);
        let follows = self.is_following.get(name) == Some(&true);
        let is_used = topic.writers.iter().any(|writer| follows || *writer != Some(sink.line));
        let may_refuse =
            sink.epochs.is_empty() && !sink.def.reuses_topic && (sink.is_forgotten || is_used && !has_started);
        !(is_paused || may_refuse || sink.is_stopped || sink.is_lost)
    }

    /// Checks the answer that the topic of the sink `name` has every write from before `since`.
    fn check_claim(
        &mut self,
        name: &str,
        [since, now]: [Duration; 2],
        model: &Model,
        excuses: Excuses,
        signature: &str,
    ) -> Result<(), Violation> {
        // A refill may have given the name to another fill meanwhile.
        let mut finding = format!("sink {name} was in no cut during the statement");
        for sink in self.sinks.values().filter(|sink| sink.table.name == name) {
            let Some((cut, sequences)) = sink.cut_since(since) else { continue };
            let expected = sink.expected(model, cut, sequences);
            let compared = self.compare(sink, expected.as_ref(), excuses);
            match expected.and_then(|expected| sink.hidden_rows(model, &expected, since)).map_or(compared, Err) {
                Ok(excused) => {
                    let id = sink.table.id;
                    let sink = self.sinks.get_mut(&id).expect("it was just found");
                    sink.sweeps_until = sink.sweeps_until.min(Some(now));
                    sink.checks.held(NAME);
                    sink.checks.count(NAME, Err(Skip::LostByBroker), excused);
                    return Ok(());
                }
                Err(difference) => finding = format!("{difference}; the statement's cut is at {cut}"),
            }
        }
        fail(NAME, signature, [finding])
    }

    /// Checks rows of `sys.sinks`, from a statement that ran `during` this time.
    fn check_status(&mut self, rows: &RecordBatch, during: [Duration; 2], model: &Model) -> Result<(), Violation> {
        for row in 0..rows.num_rows() {
            let [name, state, unsent, error] = [0, 4, 5, 7].map(|column| Value::of_cell(rows.column(column), row));
            let (Value::String(name), Value::String(state)) = (name, state) else { continue };
            let mut named = self.sinks.values().filter(|sink| sink.table.name == name);
            match state.as_str() {
                "running" if unsent == Value::UInt(0) && error.is_null() => {
                    self.check_claim(
                        &name,
                        during,
                        model,
                        Excuses::Unasked,
                        "sys.sinks hides that a topic lacks a write",
                    )?;
                }
                "failed" if !named.any(|sink| sink.is_stopped || sink.has_failed || sink.is_lost) => {
                    return fail(NAME, "sys.sinks shows a failure without a cause", [format!("sink {name}: {error}")]);
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Learns the new fills, and which line each continues.
    fn follow_catalog(&mut self, at: Duration, meta: &MetaState) {
        let mut live = Vec::new();
        for (table, view) in meta.views() {
            let Some(def) = table.schema.sink() else { continue };
            if !self.sinks.contains_key(&table.id) {
                let line = *self.lines.entry(table.name.clone()).or_insert(table.id);
                let mut sink = Sink::new(table.clone(), def.clone(), line, at);
                let earlier = Vec::from_iter(self.sinks.values().filter(|other| other.line == line));
                sink.neighbours.extend(earlier.iter().flat_map(|other| &other.neighbours));
                sink.is_forgotten = earlier.iter().any(|other| other.is_forgotten);
                sink.founder = earlier.last().map_or(table.id, |last| last.founder);
                match earlier.last() {
                    Some(last) if self.is_following.get(&table.name) == Some(&true) => {
                        sink.sweeps_until = last.sweeps_until.filter(|until| *until == Duration::MAX);
                    }
                    Some(_) if !def.reuses_topic => {
                        // The statement that has made this fill is one of those without a known outcome.
                        let running = self.running.values().filter_map(|(statement, _)| statement.as_ref());
                        let all = running.chain(&self.failed_refills).filter(|one| one.name == table.name);
                        let orders = Vec::from_iter(all.filter_map(|one| sweeps(&one.verb)));
                        sink.sweeps_until = orders.contains(&true).then_some(Duration::MAX);
                        sink.must_clear_topic = orders.contains(&true) && !orders.contains(&false);
                    }
                    _ => {}
                }
                sink.must_clear_topic &= earlier.iter().any(|other| !other.epochs.is_empty())
                    && earlier.iter().all(|other| !other.def.reuses_topic);
                self.sinks.insert(table.id, sink);
            }
            let sink = self.sinks.get_mut(&table.id).expect("it was just added");
            let accepted = sink.accepts_retention_until.map(|until| until.min(at));
            sink.accepts_retention_until = if def.accepts_retention { Some(Duration::MAX) } else { accepted };
            let accepted = sink.accepts_duplicates_until.map(|until| until.min(at));
            sink.accepts_duplicates_until = if def.accepts_duplicates { Some(Duration::MAX) } else { accepted };
            sink.has_failed |= matches!(view.state, ViewState::Failed(_));
            // A recovery of meta may have brought back a sink that was dropped.
            self.lines.insert(table.name.clone(), sink.line);
            live.push((table.id, sink.line, &def.topic));
        }

        for (id, line, topic) in &live {
            let sink = self.sinks.get_mut(id).expect("it is in the catalog");
            sink.neighbours.extend(live.iter().filter(|other| other.2 == *topic && other.1 != *line).map(|one| one.1));
            sink.must_clear_topic &= sink.neighbours.is_empty();
        }
        for (id, sink) in &mut self.sinks {
            let is_open = || meta.procedures().any(|one| one.subject.id() == *id && !one.state.is_decided());
            // A recovery of meta can list a sink again.
            sink.ended = meta.table_by_id(*id).is_none().then(|| {
                let end = if is_open() { at + DROP_NOTICE } else { at };
                sink.ended.map_or(end, |earlier| earlier.min(end))
            });
        }
        // A name may have no table while its next fill is being created.
        let is_coming = |name: &str| meta.procedures().any(|one| one.state.is_creating() && one.subject.name() == name);
        self.lines.retain(|name, _| meta.table(name).is_some() || is_coming(name));
    }
}

impl Oracle for Sinks {
    fn name(&self) -> &'static str {
        NAME
    }

    fn on_event(&mut self, context: &Context<'_>, event: &Event) -> Result<(), Violation> {
        match event {
            Event::ViewWritten { region, sequence, .. } => {
                let found = self.sinks.get_mut(&region.table()).zip(context.model.region(*region));
                return found.map_or(Ok(()), |(sink, rows)| sink.check_entry(rows, *sequence));
            }
            Event::CutTaken { sequences, .. } => {
                for (region, sequence) in sequences {
                    self.sinks
                        .entry(region.table())
                        .and_modify(|sink| sink.record_cut(context.at, *sequence, sequences));
                }
            }
            Event::SinkResumed { region, producer, epoch, sequence, .. } => {
                let founder = self.sinks.get(&region.table()).map(|sink| sink.founder);
                let has_id = |other: &&Sink| {
                    Some(other.founder) == founder && other.epochs.keys().any(|(id, _)| *id == *producer as i64)
                };
                let line = self.sinks.values().rfind(has_id).map(|other| other.line);
                let Some(sink) = self.sinks.get_mut(&region.table()) else { return Ok(()) };
                if sink.epochs.is_empty() {
                    sink.topic_ids = self.topics.get(&sink.def.topic).map_or(0, |topic| topic.ids);
                    // With `reuse_topic`, all messages of a new topic count as those of others.
                    if sink.def.reuses_topic && sink.topic_ids > 1 {
                        sink.line = line.unwrap_or(sink.table.id);
                    }
                }
                sink.epochs.insert((*producer as i64, *epoch as i16), *sequence);
                sink.epoch_times.insert((*producer as i64, *epoch as i16), context.at);
            }
            Event::SinkLossFound { region, partition, .. } | Event::SinkKeysExpired { region, partition, .. } => {
                let Some(sink) = self.sinks.get_mut(&region.table()) else { return Ok(()) };
                let (topic, partition) = (&self.topics[&sink.def.topic], *partition as u32);
                let has_cause = match event {
                    Event::SinkKeysExpired { keys, .. } => {
                        sink.expired.insert(partition);
                        *keys <= topic.expired_keys(sink, partition)
                    }
                    _ => topic.explains_loss(sink, partition),
                };
                if !(has_cause || sink.is_lost || sink.is_forgotten) {
                    let report = format!("sink {}, partition {partition} of topic {}", sink.table.name, sink.def.topic);
                    return fail(NAME, "a sink reports a loss without a cause", [report]);
                }
                sink.checks.count(NAME, if has_cause { Ok(()) } else { Err(Skip::LostByBroker) }, 1);
            }
            // The region stores each RESUME, so a recovery may bring an earlier pause back. A refill keeps it.
            Event::RegionRecovered { region, .. } => {
                let name = self.sinks.get(&region.table()).map(|sink| &sink.table.name);
                if let Some(name) = name.filter(|name| self.ever_paused.contains(*name)) {
                    self.paused.insert(name.clone(), context.at);
                }
            }
            Event::SinkStopped { region, .. } => {
                let Some(sink) = self.sinks.get_mut(&region.table()) else { return Ok(()) };
                sink.is_stopped = true;
                let topic = &sink.def.topic;
                if self.topics.get(topic).is_none_or(|topic| topic.ids < 2) {
                    return fail(NAME, "a sink stops without a cause", [format!("topic {topic} has its first id")]);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn on_notice(&mut self, &Context { at, .. }: &Context<'_>, notice: Notice<'_>) -> Result<(), Violation> {
        match notice {
            Notice::MetaApplied(command, outcome, meta) => {
                if let Outcome::Started { procedure, .. } = outcome
                    && let Some(started) = meta.procedure(*procedure).filter(|one| one.state.is_creating())
                {
                    self.is_following
                        .insert(started.subject.name().to_string(), matches!(command, Command::ChangeCluster { .. }));
                }
                self.follow_catalog(at, meta);
            }
            Notice::EntriesLost(rewind) if rewind.region == RegionId::META => {
                self.sinks.values_mut().for_each(|sink| sink.is_forgotten = true);
            }
            Notice::EntriesLost(rewind) => {
                for sink in self.sinks.values_mut() {
                    sink.is_lost |= [sink.table.id, sink.feeder().feeder].contains(&rewind.region.table());
                }
            }
            Notice::Fault => self.faults += 1,
            _ => {}
        }
        Ok(())
    }

    fn evaluations(&self) -> u64 {
        self.sinks.values().map(|sink| sink.checks.ran(NAME)).sum()
    }

    fn is_required(&self, _: Contents) -> bool {
        false
    }

    /// Its checks if the run ends now, with the keys that the final comparison lets off.
    fn checks(&self, meta: &MetaState, model: &Model) -> Checks {
        let mut checks = Checks::default();
        for sink in self.sinks.values() {
            checks.add(&sink.checks);
            if meta.table_by_id(sink.table.id).is_some() {
                let excused = self.compare_now(sink, model, Excuses::Lasting).unwrap_or(1);
                checks.count(NAME, Err(Skip::LostByBroker), excused);
            }
        }
        checks
    }
}

/// Whether a REFILL SINK has `delete_foreign_keys`. None: it is another statement.
fn sweeps(verb: &SinkVerb) -> Option<bool> {
    if let SinkVerb::Refill { delete_foreign_keys, .. } = verb { Some(*delete_foreign_keys) } else { None }
}

fn pauses(verb: &SinkVerb) -> bool {
    match verb {
        SinkVerb::Create(sink) => sink.option("paused") == Some("true"),
        other => matches!(other, SinkVerb::Pause),
    }
}
