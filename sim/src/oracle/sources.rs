//! A source's table equals its topic up to the stored offsets.
//!
//! The oracle keeps every committed message that was produced, also those that the brokers have deleted. It checks each entry of a
//! source's region when the entry is first applied:
//!
//! - Reading begins where `start` says, and at the same offsets in all regions.
//! - An entry continues at the offsets of the entry before it.
//! - The row versions that it writes are exactly those of the messages that it covers and that belong to the region, in order.
//! - A message is skipped only if it cannot be decoded and the source allows that, and it is counted.
//! - A source stops only at such a message, at an offset that the broker has deleted, or because the topic's id has changed.
//!
//! After the faults, each running source must reach the end of its topic, and each region must report the offsets that its entries
//! had. The oracles `scans` and `clients` compare what replicas and queries return with these row versions.
//!
//! Not checked: how one message becomes a row. The oracle calls the engine's decoder, which has its own tests.

use std::collections::BTreeMap;

use arrow::array::RecordBatch;
use engine::catalog::TableDef;
use engine::event::Event;
use engine::frontend::split;
use engine::kafka::Message;
use engine::options::Options;
use engine::protocol::source::{Delivery, Feed, Offsets, Span, Stopped};
use engine::region::command::{Command, decode_outcome};
use engine::source::{Decoded, Decoder};
use engine::types::{Key, OnError, Op, RegionId, Schema, Sequence, StartAt, Value, encode_keys};

use super::evidence::{key_text, row_text};
use super::model::{RegionModel, Row, row};
use super::{Contents, Context, Oracle, Violation};
use crate::text::counted;

pub(super) const NAME: &str = "sources";

/// See the module.
pub struct SourceOracle {
    options: Options,
    topics: BTreeMap<String, Topic>,
    regions: BTreeMap<RegionId, Stored>,
    evaluations: u64,
}

#[derive(Default)]
struct Topic {
    partitions: Vec<Partition>,
    has_changed_id: bool,
}

#[derive(Default)]
struct Partition {
    /// The committed messages, by offset.
    messages: BTreeMap<u64, Message>,
    /// The oldest offset that the broker has.
    start: u64,
    end: u64,
}

/// What the entries of a region have stored.
#[derive(Default)]
struct Stored {
    last_entry: Option<u64>,
    sequence: Sequence,
    /// The end of each partition when the region applied its first entry.
    ends_at_creation: Vec<u64>,
    /// By partition.
    starts: Vec<u64>,
    next: Vec<u64>,
    skipped: Vec<u64>,
    /// `resumes` of the last stop.
    stopped: Option<u64>,
}

/// A row version that a message must cause.
struct Expected {
    partition: u32,
    offset: u64,
    key: Key,
    row: Option<Row>,
}

impl SourceOracle {
    /// For nodes with these options.
    pub fn new(options: Options) -> SourceOracle {
        SourceOracle { options, topics: BTreeMap::new(), regions: BTreeMap::new(), evaluations: 0 }
    }

    /// The topic has one more partition.
    pub fn partition_added(&mut self, topic: &str) {
        self.topics.entry(topic.to_string()).or_default().partitions.push(Partition::default());
    }

    /// The partition got these committed messages, and now ends at `end`.
    pub fn produced(&mut self, topic: &str, partition: u32, messages: Vec<Message>, end: u64) {
        let partition = self.partition(topic, partition);
        partition.messages.extend(messages.into_iter().map(|message| (message.offset, message)));
        partition.end = end;
    }

    /// The broker has deleted the messages before `start`.
    pub fn expired(&mut self, topic: &str, partition: u32, start: u64) {
        self.partition(topic, partition).start = start;
    }

    /// The topic has another id.
    pub fn id_changed(&mut self, topic: &str) {
        self.topics.entry(topic.to_string()).or_default().has_changed_id = true;
    }

    /// The offset before which all regions of the source have the partition. None: one of them has not begun it.
    pub fn least_offset(&self, table: &TableDef, partition: u32) -> Option<u64> {
        let next = |region: RegionId| self.regions.get(&region)?.next.get(partition as usize).copied();
        table.regions.iter().map(|region| next(region.id)).min().flatten()
    }

    /// Why `table` is behind its topic. None: it is not, or it is not a running source.
    pub fn lag(&self, table: &TableDef) -> Option<String> {
        let source = table.schema.source().filter(|source| !source.is_paused)?;
        if self.regions.get(&table.regions[0].id).is_some_and(|first| first.stopped >= Some(source.resumes)) {
            return None;
        }
        (0..).zip(&self.topics.get(&source.topic)?.partitions).find_map(|(number, Partition { end, .. })| {
            let least = self.least_offset(table, number);
            let at = least.map_or("has no offset".to_string(), |offset| format!("is at offset {offset}"));
            (least != Some(*end))
                .then(|| format!("source {} {at} of partition {number}, which ends at {end}", table.name))
        })
    }

    /// Compares what a region reports, while nothing is delivered, with what its entries stored.
    pub fn check_offsets(&mut self, region: RegionId, found: &Offsets) -> Result<(), Violation> {
        self.evaluations += 1;
        let stored = self.regions.entry(region).or_default();
        let expected: Vec<(u64, u64)> = stored.next.iter().copied().zip(stored.skipped.iter().copied()).collect();
        let found: Vec<(u64, u64)> = found.partitions.iter().map(|offsets| (offsets.next, offsets.skipped)).collect();
        if found == expected {
            return Ok(());
        }
        let evidence =
            vec![format!("region {region}, (offset, skipped) by partition: expected {expected:?}, found {found:?}")];
        Err(violation("a region reports other offsets than it has stored", evidence))
    }

    fn partition(&mut self, topic: &str, partition: u32) -> &mut Partition {
        &mut self.topics.get_mut(topic).expect("the topic was announced").partitions[partition as usize]
    }
}

impl Oracle for SourceOracle {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, context: &Context<'_>, event: &Event) -> Result<(), Violation> {
        let Event::Applied { region: id, log_id, command, outcome, sequence, .. } = event else { return Ok(()) };
        let Some(table) = context.model.table(id.table()) else { return Ok(()) };
        let Some(topic) = table.schema.source().and_then(|source| self.topics.get(&source.topic)) else {
            return Ok(());
        };
        if self.regions.get(id).is_some_and(|stored| stored.last_entry >= Some(log_id.index)) {
            return Ok(());
        }
        let first_region = self.regions.get(&RegionId::new(id.table(), 0)).filter(|_| id.number() > 0);
        let decided = first_region.map(|first| first.starts.clone());
        let stored = self.regions.entry(*id).or_default();
        if stored.last_entry.replace(log_id.index).is_none() {
            stored.ends_at_creation = topic.partitions.iter().map(|partition| partition.end).collect();
        }
        let before = std::mem::replace(&mut stored.sequence, *sequence);
        let (Ok(Command::Feed(feed)), Some(model)) = (Command::decode(command), context.model.region(*id)) else {
            return Ok(());
        };
        self.evaluations += 1;
        let mut entry = Entry { region: *id, table, model, topic, stored, options: &self.options };
        let checked = match feed {
            Feed::Begin { first, starts, .. } => entry.begin(first, &starts, decided),
            Feed::Rows(delivery) if decode_outcome(outcome).is_ok() => entry.deliver(&delivery, before),
            Feed::Rows(_) if before == *sequence => Ok(()),
            Feed::Rows(_) => Err(violation("a refused delivery wrote rows", Vec::new())),
            Feed::Stop(stopped) => entry.stop(&stopped),
        };
        checked.map_err(|mut violation| {
            violation.evidence.insert(0, format!("source {}, region {id}, entry {log_id}", table.name));
            violation
        })
    }

    fn evaluations(&self) -> u64 {
        self.evaluations
    }

    fn is_required(&self, _: Contents) -> bool {
        self.topics.values().flat_map(|topic| &topic.partitions).any(|partition| partition.end > 0)
    }
}

/// An entry that a region has just applied.
struct Entry<'a> {
    region: RegionId,
    table: &'a TableDef,
    model: &'a RegionModel,
    topic: &'a Topic,
    stored: &'a mut Stored,
    options: &'a Options,
}

impl Entry<'_> {
    /// `decided` has the first offsets of region 0, unless this is that region.
    fn begin(&mut self, first: u32, starts: &[u64], decided: Option<Vec<u64>>) -> Result<(), Violation> {
        if self.stored.starts.len() != first as usize {
            return Ok(());
        }
        let is_latest = first == 0 && self.table.schema.source().is_some_and(|source| source.start == StartAt::Latest);
        for (at, start) in (first as usize..).zip(starts) {
            let is_right = match (&decided, self.topic.partitions.get(at)) {
                (Some(decided), _) => decided.get(at) == Some(start),
                (None, Some(partition)) if is_latest => {
                    (self.stored.ends_at_creation.get(at).copied().unwrap_or(0)..=partition.end).contains(start)
                }
                (None, partition) => partition.is_some_and(|partition| *start <= partition.start),
            };
            if !is_right {
                let evidence = vec![format!("partition {at} begins at offset {start}")];
                return Err(violation("a source begins at the wrong offset", evidence));
            }
            self.stored.starts.push(*start);
            self.stored.next.push(*start);
            self.stored.skipped.push(0);
        }
        Ok(())
    }

    fn deliver(&mut self, Delivery { spans, .. }: &Delivery, before: Sequence) -> Result<(), Violation> {
        let table = self.table_with(self.model.newest().expect("the model knows the table"));
        if table.schema.source().is_some_and(|source| source.is_paused) {
            return Err(violation("a paused source stores messages", Vec::new()));
        }
        let mut expected = Vec::new();
        for span in spans {
            self.advance(span)?;
            expected.extend(self.rows_of(&table, span)?);
        }
        let sequences = (before.0 + 1..).map(Sequence);
        let written = self.model.written(before, self.stored.sequence).zip(sequences);
        let found: Vec<(&Key, Option<&Row>)> = written.map(|(key, at)| (key, self.model.version(key, at))).collect();
        let wanted = |at: usize| expected.get(at).map(|one| (&one.key, one.row.as_ref()));
        let Some(at) = (0..expected.len().max(found.len())).find(|at| wanted(*at) != found.get(*at).copied()) else {
            return Ok(());
        };
        let schema = Some(&table.schema);
        let shown = |version: Option<(&Key, Option<&Row>)>| match version {
            None => "no further row".to_string(),
            Some((key, None)) => format!("the deletion of {}", key_text(schema, key)),
            Some((_, Some(row))) => row_text(schema, row),
        };
        let mut evidence: Vec<String> = spans.iter().map(span_text).collect();
        evidence.push(format!("the topic has {} for the region there", counted(expected.len() as u64, "row")));
        evidence.push(format!("the entry wrote {}", counted(found.len() as u64, "row")));
        let origin = expected.get(at).map(|one| format!(" (partition {}, offset {})", one.partition, one.offset));
        evidence.push(format!("expected {}{}", shown(wanted(at)), origin.unwrap_or_default()));
        evidence.push(format!("found {}", shown(found.get(at).copied())));
        Err(violation("a source's rows differ from its topic at the stored offsets", evidence))
    }

    fn advance(&mut self, span: &Span) -> Result<(), Violation> {
        let at = span.partition as usize;
        let signature = match self.stored.next.get(at) {
            Some(next) if span.from < *next => "messages of a topic are applied twice",
            Some(next) if span.from == *next && (span.from..=self.topic.partitions[at].end).contains(&span.to) => {
                self.stored.next[at] = span.to;
                self.stored.skipped[at] += span.skipped;
                return Ok(());
            }
            _ => "a source passes over offsets",
        };
        let stored = self.stored.next.get(at).map_or("no offset".to_string(), |next| format!("offset {next}"));
        Err(violation(signature, vec![span_text(span), format!("the region had stored {stored}")]))
    }

    /// The row versions that the messages of `span` cause in this region.
    fn rows_of(&self, table: &TableDef, span: &Span) -> Result<Vec<Expected>, Violation> {
        let (decoder, schema) = (Decoder::new(table, self.options), &table.schema);
        let (mut decoded, mut causes) = (Vec::new(), Vec::new());
        for (offset, message) in self.topic.partitions[span.partition as usize].messages.range(span.from..span.to) {
            match decoder.decode(span.partition, message) {
                Ok(row) => decoded.push((*offset, row)),
                Err(cause) => causes.push(format!("offset {offset} cannot be decoded: {cause}")),
            }
        }
        let may_skip = schema.source().is_some_and(|source| source.on_error == OnError::Skip);
        if span.skipped != causes.len() as u64 || !causes.is_empty() && !may_skip {
            let head = [span_text(span), format!("it counts {}", counted(span.skipped, "skipped message"))];
            return Err(violation(
                "a source skips a message that it must not",
                head.into_iter().chain(causes).collect(),
            ));
        }
        let column = |(at, of): (usize, &engine::types::Column)| {
            let cells: Vec<Value> = decoded.iter().map(|(_, row)| row.cells[at].clone()).collect();
            Value::to_array(&cells, of.column_type)
        };
        let batch = RecordBatch::try_new(schema.to_arrow(), schema.columns().iter().enumerate().map(column).collect());
        let batch = batch.expect("decoded rows fit their table");
        let shares = split(&batch, table).expect("every row has a region");
        let Some(share) = shares.into_iter().find(|share| share.region == self.region.number() as usize) else {
            return Ok(Vec::new());
        };
        let expected = encode_keys(&share.rows, &schema.key()).into_iter().enumerate().map(|(at, key)| {
            let at = share.positions.as_ref().map_or(at, |positions| positions.value(at) as usize);
            let (offset, Decoded { op, cells }) = &decoded[at];
            let row = (*op == Op::Put).then(|| row(schema, cells.iter().cloned()));
            Expected { partition: span.partition, offset: *offset, key, row }
        });
        Ok(expected.collect())
    }

    fn stop(&mut self, stopped: &Stopped) -> Result<(), Violation> {
        self.stored.stopped = Some(stopped.resumes);
        let partition = self.topic.partitions.get(stopped.partition as usize);
        // The reader may have had an earlier definition.
        let refuses = |message: &Message| {
            (1..).map_while(|version| self.model.schema(version)).any(|schema| {
                schema.source().is_some_and(|source| source.on_error == OnError::Stop)
                    && Decoder::new(&self.table_with(schema), self.options).decode(stopped.partition, message).is_err()
            })
        };
        let has_cause = partition.is_some_and(|partition| {
            stopped.offset < partition.start || partition.messages.get(&stopped.offset).is_some_and(refuses)
        });
        if has_cause || self.topic.has_changed_id {
            return Ok(());
        }
        Err(violation("a source stops without cause", vec![stopped.reason.clone()]))
    }

    fn table_with(&self, schema: &Schema) -> TableDef {
        let partition = self.table.partition.renamed(&self.table.schema, schema);
        TableDef { schema: schema.clone(), partition, ..self.table.clone() }
    }
}

fn span_text(Span { partition, from, to, .. }: &Span) -> String {
    format!("it moves partition {partition} from offset {from} to {to}")
}

fn violation(signature: &str, evidence: Vec<String>) -> Violation {
    Violation { oracle: NAME, signature: signature.to_string(), evidence }
}
