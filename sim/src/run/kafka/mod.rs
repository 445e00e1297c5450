//! The simulated Kafka cluster. The nodes reach it over the simulated network, with the shipped client and Kafka's own bytes.
//!
//! A scenario's producers append to its logs directly. The oracles `sources` and `sinks` are told of each change.
//! The brokers share the controller's state, except that a stale broker serves an old copy of it.
//!
//! | module | job |
//! |---|---|
//! | `log` | the record batches of a partition; pure |
//! | `serve`, `produce` | the protocol of consumers, and that of producers |
//! | `producers` | the checks of epochs and sequence numbers; pure |
//! | `exchanges` | the requests that this broker and Apache Kafka must answer alike |
//! | `faults` | the `broker` fault |
//! | `rows` | the message that a row of a source comes from; pure |
//!
//! Brokers with an even number report no topic ids, as during an upgrade. Any fetch may end in the middle of a batch.
//! The seed splits transactions into batches and interleaves them, so a fetch can begin inside a transaction.
//!
//! Not modelled: TLS and SASL. The brokers use the same codec library as the client. An election loses a transaction
//! whole or not at all. Compaction keeps tombstones. A producer id is never given out twice.

#[cfg(test)]
mod exchanges;
mod faults;
mod log;
mod produce;
mod producers;
mod rows;
mod serve;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use arrow::array::RecordBatch;
use engine::catalog::TableDef;
use engine::kafka::{Broker, Brokers};
use engine::net::Net;
use engine::types::{NodeId, Op, Value};
use tokio::sync::watch;

pub(super) use self::faults::Credit;
use self::faults::{ReportingNet, Spoiler};
use self::log::Log;
use super::exposure::Exposure;
use super::hub::{Hub, now};
use crate::draw::Draws;
use crate::net::SimNet;
use crate::scenario::fault::producers::ProducerFault;
use crate::scenario::kafka::{self, BROKER, Message, Produce};

/// The host of broker 1 has the next number.
pub(super) const HOSTS: NodeId = NodeId(2_000);

const PORT: u16 = 9092;

/// The time between two batches of a producer.
const PRODUCER_PAUSE: Duration = Duration::from_millis(50);

/// The brokers of a run. Clones share their state.
#[derive(Clone)]
pub struct Kafka(Arc<Shared>);

struct Shared {
    brokers: u32,
    net: SimNet,
    hub: Hub,
    draws: Draws,
    state: Mutex<State>,
    /// Wakes the fetches that wait.
    changed: watch::Sender<()>,
    /// Releases the batches that a fault delays.
    calms: watch::Sender<()>,
}

#[derive(Default)]
struct State {
    topics: BTreeMap<String, Topic>,
    /// The brokers that run.
    up: BTreeSet<u32>,
    /// The brokers that answer nothing.
    silent: BTreeSet<u32>,
    /// The brokers that are cut off from the controller, with the topics as they last saw them.
    stale: BTreeMap<u32, BTreeMap<String, Topic>>,
    /// The delay of the connection of the next Fetch or Produce.
    throttle: Option<(Duration, Credit)>,
    /// What happens to the next answers.
    spoilers: VecDeque<Spoiler>,
    fetch_delay: Option<serve::FetchDelay>,
    /// What happens to the next Produce requests.
    mishaps: VecDeque<(ProducerFault, Credit)>,
    size_limit: Option<produce::SizeLimit>,
    /// The number of ids that producers have got.
    producer_ids: i64,
    /// The number of requests that each broker has not answered yet.
    in_flight: BTreeMap<u32, u64>,
    exposure: Exposure,
}

#[derive(Clone)]
struct Topic {
    id: u128,
    /// Keys are spread over the partitions that the topic started with, so that a key keeps its partition.
    keyed_partitions: u32,
    partitions: Vec<Partition>,
}

#[derive(Clone)]
struct Partition {
    log: Log,
    leader: u32,
    /// Until this time it has no leader.
    elected_at: Duration,
}

impl Kafka {
    /// Creates the topics and starts the brokers.
    pub(super) fn start(wanted: &kafka::Kafka, net: SimNet, hub: Hub, draws: Draws, exposure: Exposure) -> Kafka {
        let state = Mutex::new(State { exposure, ..State::default() });
        let (changed, calms) = (watch::Sender::new(()), watch::Sender::new(()));
        let kafka = Kafka(Arc::new(Shared { brokers: wanted.brokers, net, hub, draws, state, changed, calms }));
        for (id, (name, partitions)) in (1..).zip(&wanted.topics) {
            let topic = Topic { id, keyed_partitions: *partitions, partitions: Vec::new() };
            kafka.state().topics.insert(name.clone(), topic);
            kafka.0.hub.state().oracles.sources.created(name, id);
            kafka.0.hub.state().oracles.sinks.record_topic(name);
            (0..*partitions).for_each(|_| kafka.add_partition(name));
        }
        (1..=wanted.brokers).for_each(|broker| kafka.boot(broker));
        kafka
    }

    /// The configuration of a node that reaches the brokers over `net`.
    pub(super) fn brokers(&self, net: Arc<dyn Net>) -> Brokers {
        let addresses = (1..=self.0.brokers).map(address).collect();
        let net = Arc::new(ReportingNet { net, brokers: self.0.brokers, exposure: self.state().exposure.clone() });
        [(BROKER.to_string(), Broker { net, addresses, tls: None, sasl: None })].into()
    }

    pub(super) fn hosts(&self) -> Vec<NodeId> {
        (1..=self.0.brokers).map(host).collect()
    }

    /// Appends the messages. The error names a topic or a partition that does not exist.
    pub(super) fn produce(&self, produce: &Produce) -> Result<(), String> {
        let Produce { topic: name, gzip, transaction, .. } = produce;
        let mut state = self.state();
        let is_hidden = !state.stale.is_empty();
        let topic = state.topics.get_mut(name).ok_or_else(|| format!("there is no topic {name}"))?;
        let mut batches: BTreeMap<u32, Vec<&Message>> = BTreeMap::new();
        for (at, message) in (0..).zip(&produce.messages) {
            let hash = message.key.as_ref().map_or(at, |key| crc32fast::hash(key.as_bytes()));
            batches.entry(produce.partition.unwrap_or(hash % topic.keyed_partitions)).or_default().push(message);
        }
        for (number, messages) in batches {
            let partition = topic.partitions.get_mut(number as usize);
            let log = &mut partition.ok_or_else(|| format!("topic {name} has no partition {number}"))?.log;
            // The seed cuts a transaction into batches and segments, so a fetch can begin in its middle.
            let first = log.end();
            let draw = |what| {
                self.0.draws.range(format_args!("kafka/{name}/{number}/{first}/{what}"), 0..messages.len() as u64)
            };
            let batch_len = if transaction.is_some() { 1 + draw("batch") as usize } else { messages.len() };
            let appended = log.append(&messages, batch_len, *gzip, *transaction);
            if transaction.is_some() {
                log.roll_after(first + draw("segment"));
            }
            if *transaction == Some(kafka::Transaction::Open) {
                log.interleave_after(first, |at, open| {
                    self.0.draws.range(format_args!("kafka/{name}/{number}/{at}/producer"), 0..open)
                });
            }
            self.0.hub.state().oracles.sources.produced(name, number, appended, log.stable());
            self.0.hub.state().oracles.sinks.record_write(now(), name, number, log.messages_from(first), is_hidden);
        }
        self.0.changed.send_replace(());
        Ok(())
    }

    /// Produces the messages that put or delete `rows` in the source `table`, and then pauses as a producer does.
    pub(super) async fn produce_rows(&self, table: &TableDef, rows: &[(Op, Vec<Value>)]) -> Result<(), String> {
        let source = table.schema.source().ok_or_else(|| format!("{} is not a source", table.name))?;
        let messages = rows.iter().map(|(op, cells)| rows::message(&table.schema, source, *op, cells)).collect();
        self.produce(&Produce { topic: source.topic.clone(), messages, ..Produce::default() })?;
        madsim::time::sleep(PRODUCER_PAUSE).await;
        Ok(())
    }

    /// As [`Kafka::produce_rows`], for a batch of a load.
    pub(super) async fn produce_batch(&self, table: &TableDef, batch: &RecordBatch) -> Result<(), String> {
        let cells = |row| batch.columns().iter().map(|column| Value::of_cell(column, row)).collect();
        let rows: Vec<(Op, Vec<Value>)> = (0..batch.num_rows()).map(|row| (Op::Put, cells(row))).collect();
        self.produce_rows(table, &rows).await
    }

    fn add_partition(&self, name: &str) {
        let mut state = self.state();
        let partitions = &mut state.topics.get_mut(name).expect("the caller has the name from the state").partitions;
        let leader = partitions.len() as u32 % self.0.brokers + 1;
        partitions.push(Partition { log: Log::new(), leader, elected_at: Duration::ZERO });
        self.0.hub.state().oracles.sources.partition_added(name);
    }

    /// Starts a broker, unless it runs.
    fn boot(&self, broker: u32) {
        if self.state().up.insert(broker) {
            madsim::task::spawn(self.clone().listen(broker, self.0.net.boot(host(broker))));
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn host(broker: u32) -> NodeId {
    NodeId(HOSTS.0 + u64::from(broker))
}

fn address(broker: u32) -> String {
    format!("{}:{PORT}", host(broker))
}
