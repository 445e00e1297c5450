//! A source's table equals its topic up to the stored offsets.
//!
//! The oracle keeps every committed message that was produced, also those that the brokers have deleted or lost. It
//! checks each entry of a source's region when the entry is first applied:
//!
//! - Reading begins where `start` says, and at the same offsets in all regions.
//! - An entry continues at the offsets of the entry before it, in the same topic, and not across a truncation.
//! - It writes exactly the row versions of the messages that it covers and that belong to the region, in order.
//! - A value that a change event omits is that of the key's previous row. If another partition or a TRUNCATE can race
//!   with the reader's lookup, it is that of some earlier row.
//! - A message is skipped only if it cannot be decoded and the source allows that, and it is counted.
//! - A source stops only at such a message, at a gap, after a truncation, or because the topic's id has changed.
//! - A restart needs an `ALTER SOURCE`, and moves to the first message that the region lacks.
//!
//! After the faults, a source must have stopped if its topic was truncated or replaced. Any other running source must
//! know the topic's id and reach its end. Each region must report the offsets that its entries had. The oracles `scans`
//! and `clients` compare what replicas and queries return with these row versions.
//!
//! Not checked:
//!
//! - How a change event or a value of another type is converted. The oracle reads [`plain`] values itself, and calls the
//!   engine's decoder for the others.
//! - What the protocol cannot reveal: a new topic on a broker without ids, and a truncation that retention has passed.

mod entry;
mod plain;
mod topics;

use std::collections::BTreeMap;

use engine::catalog::TableDef;
use engine::event::Event;
use engine::meta::MetaState;
use engine::options::Options;
use engine::protocol::source::{Feed, Offsets};
use engine::region::command::{Command, decode_outcome};
use engine::types::{RegionId, TableId};

use self::entry::Entry;
use self::topics::Topic;
use super::checks::Checks;
use super::{Contents, Context, Notice, Oracle, Rewind, Violation};
use crate::facts::{Model, log};

pub(crate) const NAME: &str = "sources";

/// See the module.
pub(crate) struct SourceOracle {
    options: Options,
    topics: BTreeMap<String, Topic>,
    sources: BTreeMap<TableId, Source>,
    /// The positions of each region after each of its entries, for a recovery that loses the later ones.
    earlier: BTreeMap<RegionId, BTreeMap<u64, Vec<(u32, Position)>>>,
    pub(crate) checks: Checks,
}

/// What the entries of a source's regions have stored.
#[derive(Default)]
struct Source {
    /// The topic's id when the source applied its first entry.
    id_at_creation: u128,
    /// The end of each partition at that time.
    ends_at_creation: Vec<u64>,
    /// The id that it has stored, or 0.
    id: u128,
    /// The number of partitions that it began with.
    first_partitions: Option<u32>,
    /// By region number and partition.
    positions: BTreeMap<(u32, u32), Position>,
    /// `resumes` of the last stop.
    stopped: Option<u64>,
    stop_reason: String,
    /// A TRUNCATE or the TTL has removed rows.
    was_cleared: bool,
}

/// How far a region is with a partition.
#[derive(Clone, Copy, Default)]
struct Position {
    start: u64,
    next: u64,
    skipped: u64,
    restarts: u64,
    epoch: Option<u32>,
}

impl SourceOracle {
    /// For nodes with these options.
    pub(crate) fn new(options: Options) -> SourceOracle {
        SourceOracle {
            options,
            topics: BTreeMap::new(),
            sources: BTreeMap::new(),
            earlier: BTreeMap::new(),
            checks: Checks::default(),
        }
    }

    /// The offset before which all regions of the source have the partition. None: one of them has not begun it.
    pub(crate) fn least_offset(&self, table: &TableDef, partition: u32) -> Option<u64> {
        let positions = &self.sources.get(&table.id)?.positions;
        let next = |region: RegionId| positions.get(&(region.number(), partition)).map(|stored| stored.next);
        table.regions.iter().map(|region| next(region.id)).min().flatten()
    }

    /// The error that has stopped the source, unless a statement has resumed it since.
    pub(crate) fn stop_of(&self, table: &TableDef) -> Option<&str> {
        let source = self.sources.get(&table.id)?;
        (source.stopped >= Some(table.schema.source()?.resumes)).then_some(&source.stop_reason)
    }

    /// The partitions with messages that `table` must store, if it is a running source.
    pub(super) fn unread_partitions(&self, table: &TableDef) -> impl Iterator<Item = u32> {
        let running = table.schema.source().filter(|source| !source.is_paused && self.stop_of(table).is_none());
        let topic = running.and_then(|source| self.topics.get(&source.topic));
        let partitions = (0..).zip(topic.into_iter().flat_map(|topic| &topic.now.partitions));
        let unread = partitions.filter(|(number, log)| self.least_offset(table, *number).unwrap_or(0) < log.end);
        unread.map(|(number, _)| number)
    }

    /// Whether `table` is a running source that has stored all messages of its topic.
    pub(super) fn has_read_its_topic(&self, table: &TableDef) -> bool {
        let runs =
            table.schema.source().is_some_and(|source| !source.is_paused && self.topics.contains_key(&source.topic));
        runs && self.stop_of(table).is_none() && self.lag(table).is_none()
    }

    /// For each partition, a number that changes whenever a region of the source stores an offset.
    pub(super) fn offsets_stored(&self, table: TableId) -> BTreeMap<u32, u64> {
        let mut sums = BTreeMap::new();
        for ((_, partition), stored) in self.sources.get(&table).into_iter().flat_map(|source| &source.positions) {
            *sums.entry(*partition).or_default() += stored.next + 1;
        }
        sums
    }

    /// Why `table` is behind its topic, or should have stopped. None: neither, or it is not a running source.
    pub(crate) fn lag(&self, table: &TableDef) -> Option<String> {
        let name = &table.name;
        let definition = table.schema.source().filter(|source| !source.is_paused)?;
        let topic = self.topics.get(&definition.topic)?;
        let Some(source) = self.sources.get(&table.id) else { return Some(format!("source {name} has no offset")) };
        match source.id {
            _ if source.stopped >= Some(definition.resumes) => return None,
            id if id == topic.now.id || topic.now.id == 0 => {}
            0 => return Some(format!("source {name} has not stored the id of its topic")),
            _ => return Some(format!("source {name} has not stopped, although its topic was created again")),
        }

        (0..).zip(&topic.now.partitions).find_map(|(number, log)| {
            let is_cut = |one: &Position| log.shared(one.epoch, Some(u32::MAX), one.next).max(log.start) < one.next;
            if source.positions_of(number).any(is_cut) {
                return Some(format!("source {name} has not stopped, although partition {number} was truncated"));
            }
            let least = self.least_offset(table, number);
            let at = least.map_or("has no offset".to_string(), |offset| format!("is at offset {offset}"));
            (least < Some(log.end))
                .then(|| format!("source {name} {at} of partition {number}, which ends at {}", log.end))
        })
    }

    /// Compares what a region reports, while nothing is delivered, with what its entries stored.
    pub(crate) fn check_offsets(&mut self, region: RegionId, found: &Offsets) -> Result<(), Violation> {
        // A partition that has not begun reports zeros.
        let mut expected = vec![(0, 0); found.partitions.len()];
        let positions = self.sources.get(&region.table()).into_iter().flat_map(|source| &source.positions);
        for ((_, partition), stored) in positions.filter(|((number, _), _)| *number == region.number()) {
            expected.resize(expected.len().max(*partition as usize + 1), (0, 0));
            expected[*partition as usize] = (stored.next, stored.skipped);
        }
        let found: Vec<(u64, u64)> = found.partitions.iter().map(|offsets| (offsets.next, offsets.skipped)).collect();
        if found == expected {
            return self.checks.report(NAME, Ok(()));
        }
        let [expected, found] = [expected, found].map(|partitions| {
            Vec::from_iter(partitions.iter().map(|(next, skipped)| format!("{next} with {skipped} skipped"))).join(", ")
        });
        let evidence = vec![format!("offsets of region {region}, by partition: expected {expected}; found {found}")];
        self.checks.broken(NAME, violation("a region reports other offsets than it has stored", evidence))
    }
}

impl Oracle for SourceOracle {
    fn name(&self) -> &'static str {
        NAME
    }

    fn on_event(&mut self, context: &Context<'_>, event: &Event) -> Result<(), Violation> {
        let Some(committed) = context.model.log.new_entry(event) else { return Ok(()) };
        let &log::Entry { region: ref id, id: log_id, ref outcome, before, ref sequence, .. } = &**committed;
        let Some(table) = context.model.table(id.table()) else { return Ok(()) };
        let Some(topic) = table.schema.source().and_then(|source| self.topics.get(&source.topic)) else {
            return Ok(());
        };
        let source = self.sources.entry(table.id).or_insert_with(|| Source {
            id_at_creation: topic.now.id,
            ends_at_creation: topic.now.partitions.iter().map(|partition| partition.end).collect(),
            ..Source::default()
        });
        let command = committed.command();
        source.was_cleared |= matches!(command, Some(Command::Truncate { .. } | Command::Expire { .. }));
        let (Some(Command::Feed(feed)), Some(model)) = (command, context.model.region(*id)) else {
            return Ok(());
        };

        let sequences = (before, *sequence);
        let mut entry = Entry { region: *id, table, model, topic, source, options: &self.options, sequences };
        let is_refused = decode_outcome(outcome).is_err();
        let checked = match feed {
            _ if is_refused && before == *sequence => Ok(()),
            _ if is_refused => Err(violation("a refused delivery wrote rows", Vec::new())),
            Feed::Topic { id, partitions } => {
                entry.learn(*id, *partitions);
                Ok(())
            }
            Feed::Begin { topic_id, first, starts } => {
                entry.learn(*topic_id, starts.len() as u32);
                (*first..).zip(starts).try_for_each(|(partition, start)| entry.begin(partition, Position::at(*start)))
            }
            Feed::Seek { seeks, .. } => seeks.iter().try_for_each(|seek| entry.seek(seek)),
            Feed::Rows(_) => unreachable!("it decodes as `Read`"),
            Feed::Read { delivery, epochs } => entry.deliver(&delivery.spans, epochs),
            Feed::Restore(_) => Err(violation("a source was restored in a run without a restore", Vec::new())),
            Feed::Stop(stopped) => entry.stop(stopped),
        };
        let own = source.positions.range((id.number(), 0)..=(id.number(), u32::MAX));
        let own = own.map(|((_, partition), position)| (*partition, *position)).collect();
        self.earlier.entry(*id).or_default().insert(log_id.index, own);
        self.checks.report(NAME, checked).map_err(|mut violation| {
            violation.evidence.insert(0, format!("source {}, region {id}, entry {log_id}", table.name));
            violation
        })
    }

    fn on_notice(&mut self, _: &Context<'_>, notice: Notice<'_>) -> Result<(), Violation> {
        let Notice::EntriesLost(&Rewind { region, first, .. }) = notice else { return Ok(()) };
        let Some(source) = self.sources.get_mut(&region.table()) else { return Ok(()) };
        let earlier = self.earlier.entry(region).or_default();
        earlier.split_off(&first);
        source.positions.retain(|(number, _), _| *number != region.number());
        let kept = earlier.values().next_back().into_iter().flatten();
        source.positions.extend(kept.map(|(partition, position)| ((region.number(), *partition), *position)));
        Ok(())
    }

    fn evaluations(&self) -> u64 {
        self.checks.ran(NAME)
    }

    fn is_required(&self, _: Contents) -> bool {
        self.topics.values().flat_map(|topic| &topic.now.partitions).any(|partition| partition.end > 0)
    }

    fn checks(&self, _: &MetaState, _: &Model) -> Checks {
        self.checks.clone()
    }
}

impl Source {
    /// Whether the topic was created again in the source's lifetime.
    fn is_replaced(&self, topic: &Topic) -> bool {
        self.id_at_creation != topic.now.id
    }

    /// The position of each region that has begun `partition`.
    fn positions_of(&self, partition: u32) -> impl Iterator<Item = &Position> {
        self.positions.iter().filter(move |((_, of), _)| *of == partition).map(|(_, position)| position)
    }
}

impl Position {
    fn at(start: u64) -> Position {
        Position { start, next: start, ..Position::default() }
    }
}

fn violation(signature: &str, evidence: Vec<String>) -> Violation {
    Violation { oracle: NAME, signature: signature.to_string(), evidence, item: None }
}
