//! Checks each sink's topic against the sink's rows. The oracle `views` checks those rows against the feeder.
//!
//! # Invariants
//!
//! * Each message that reaches a broker has its key's value at a cut. That cut lies within the message's producer epoch.
//! * A key stays in one partition, and never goes back to the value of an earlier cut.
//! * For each key without a mark, the topic's last value is the sink's row.
//! * When `WAIT FOR SINK` returns, the topic has reached a cut that was taken after its start.
//! * A sink stops only if its topic has got another id. At calm, a sink that can send has no mark.
//!
//! A key is excused until its next message if a broker has lost its last one, or has forgotten its producer and then
//! stored an old batch. The account counts those as skipped.
//!
//! Does not check: what other producers write to the topic. A dropped or refilled sink is another producer.

mod decode;
mod sink;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::catalog::TableDef;
use engine::event::{Event, LaterEvent};
use engine::kafka::Message;
use engine::meta::MetaState;
use engine::sql::{SinkStatement, SinkVerb};
use engine::types::{RegionId, TableId};

use self::sink::Sink;
use super::model::Model;
use super::statements::Ticket;
use super::{Contents, Context, Notice, Oracle, SourceOracle, Violation, fail};
use crate::statement::parse_sink;

pub(crate) const NAME: &str = "sinks";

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
    sinks: BTreeMap<TableId, Sink>,
    /// The number of ids that each topic has had.
    topics: BTreeMap<String, u32>,
    written_topics: BTreeSet<String>,
    /// The statements without an answer, each with its start.
    running: BTreeMap<Ticket, (SinkStatement, Duration)>,
    /// By name: when the last statement ended that may have paused the sink.
    paused: BTreeMap<String, Duration>,
}

impl Sinks {
    /// The topic exists, with a new id.
    pub fn record_topic(&mut self, topic: &str) {
        *self.topics.entry(topic.to_string()).or_default() += 1;
    }

    pub fn record_write(&mut self, topic: &str) {
        self.written_topics.insert(topic.to_string());
    }

    /// After a fault, the partition has no message from `end` on.
    pub fn record_end(&mut self, topic: &str, partition: u32, end: u64) {
        self.sinks.values_mut().filter(|sink| sink.def.topic == topic).for_each(|sink| sink.truncate(partition, end));
    }

    pub fn check_batch(&mut self, arrival: &Arrival) -> Result<(), Violation> {
        if arrival.is_stored {
            self.record_write(&arrival.topic);
        }
        let Stamp { producer, epoch, .. } = arrival.stamp;
        let is_sender =
            |sink: &&mut Sink| sink.def.topic == arrival.topic && sink.epochs.contains_key(&(producer, epoch));
        let Some(sink) = self.sinks.values_mut().find(is_sender) else {
            let batch = format!("topic {} gets a batch of producer {producer}, epoch {epoch}", arrival.topic);
            return fail(NAME, "a batch has an epoch that no sink has logged", [batch]);
        };
        sink.check_batch(arrival)
    }

    pub fn begin_statement(&mut self, ticket: Ticket, at: Duration, sql: &str) {
        if !self.topics.is_empty() {
            self.running.extend(parse_sink(sql).map(|statement| (ticket, (statement, at))));
        }
    }

    pub fn end_statement(&mut self, ticket: Ticket, at: Duration, is_ok: bool) -> Result<(), Violation> {
        let Some((SinkStatement { name, verb, .. }, since)) = self.running.remove(&ticket) else { return Ok(()) };
        match verb {
            _ if pauses(&verb) => _ = self.paused.insert(name, at),
            SinkVerb::Resume if is_ok => self.paused.retain(|sink, paused_at| *sink != name || *paused_at > since),
            SinkVerb::Wait { .. } if is_ok => {
                // A REFILL may have given the name to another sink meanwhile.
                let named = self.sinks.values().filter(|sink| sink.table.name == name);
                return named.map(|sink| sink.check_wait(since)).reduce(Result::or).unwrap_or(Ok(()));
            }
            _ => {}
        }
        Ok(())
    }

    /// Why the topic of a ready sink is behind. None: it is not, or the sink need not send.
    pub fn lag(&self, table: &TableDef) -> Option<String> {
        let sink = self.sinks.get(&table.id)?;
        let topic = &sink.def.topic;
        let is_paused = self.paused.contains_key(&table.name)
            || self.running.values().any(|(statement, _)| statement.name == table.name && pauses(&statement.verb));
        let may_refuse_topic = sink.epochs.is_empty() && !sink.def.reuses_topic && self.written_topics.contains(topic);
        let must_send =
            !(is_paused || may_refuse_topic || sink.is_stopped || sink.is_lost) && self.topics.contains_key(topic);
        sink.first_marked().filter(|_| must_send).map(|key| format!("{key} is not acknowledged"))
    }

    /// Whether the last value of each key in the topic is the sink's row.
    pub fn is_topic_current(&self, sink: TableId, topics: &SourceOracle) -> bool {
        self.sinks.get(&sink).is_none_or(|sink| sink.is_topic_current(&topics.last_messages(&sink.def.topic)))
    }

    /// Whether a broker has stored a message of the sink.
    pub fn has_sent(&self, sink: TableId) -> bool {
        self.sinks.get(&sink).is_some_and(Sink::has_sent)
    }

    pub fn is_stopped(&self, sink: TableId) -> bool {
        self.sinks.get(&sink).is_some_and(|sink| sink.is_stopped)
    }

    /// The number of stored messages that have the value of the message before them.
    pub fn repeated(&self) -> u64 {
        self.sinks.values().map(|sink| sink.repeated).sum()
    }

    pub fn excused(&self) -> u64 {
        self.sinks.values().map(|sink| sink.excused).sum()
    }

    fn sink(&mut self, model: &Model, region: RegionId) -> Option<&mut Sink> {
        let table = model.table(region.table())?;
        let def = table.schema.sink()?;
        Some(self.sinks.entry(table.id).or_insert_with(|| Sink::new(table.clone(), def.clone())))
    }
}

impl Oracle for Sinks {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, context: &Context<'_>, event: &Event) -> Result<(), Violation> {
        let Event::ViewWritten { region, sequence, .. } = event else { return Ok(()) };
        let found = self.sink(context.model, *region).zip(context.model.region(*region));
        found.map_or(Ok(()), |(sink, rows)| sink.check_entry(rows, *sequence))
    }

    fn observe_later(
        &mut self,
        &Context { at, model, .. }: &Context<'_>,
        _: &MetaState,
        event: &LaterEvent,
    ) -> Result<(), Violation> {
        match event {
            LaterEvent::CutTaken { sequences, .. } => {
                for (region, sequence) in sequences {
                    self.sink(model, *region).into_iter().for_each(|sink| sink.record_cut(at, *sequence));
                }
            }
            LaterEvent::SinkResumed { region, producer, epoch, sequence, .. } => {
                if let Some(sink) = self.sink(model, *region) {
                    sink.epochs.insert((*producer as i64, *epoch as i16), *sequence);
                }
            }
            LaterEvent::SinkStopped { region, .. } => {
                let Some(sink) = self.sink(model, *region) else { return Ok(()) };
                sink.is_stopped = true;
                let topic = sink.def.topic.clone();
                if self.topics.get(&topic) < Some(&2) {
                    return fail(NAME, "a sink stops without a cause", [format!("topic {topic} has its first id")]);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn on_notice(&mut self, _: Duration, notice: Notice<'_>) -> Result<(), Violation> {
        if let Notice::EntriesLost(rewind) = notice {
            self.sinks.entry(rewind.region.table()).and_modify(|sink| sink.is_lost = true);
        }
        Ok(())
    }

    fn evaluations(&self) -> u64 {
        self.sinks.values().map(|sink| sink.checked).sum()
    }

    fn is_required(&self, _: Contents) -> bool {
        false
    }
}

fn pauses(verb: &SinkVerb) -> bool {
    match verb {
        SinkVerb::Create(sink) => sink.option("paused") == Some("true"),
        other => matches!(other, SinkVerb::Pause),
    }
}
