//! Checks one entry of a source's region against the topic.

use std::collections::BTreeMap;

use arrow::array::RecordBatch;
use engine::catalog::TableDef;
use engine::frontend::split;
use engine::kafka::Message;
use engine::options::Options;
use engine::protocol::source::{Epoch, Seek, Span, Stopped};
use engine::source::{Decoded, Decoder, Omitted};
use engine::types::{
    ColumnId, Key, MergeMode, OnError, Op, RegionId, Schema, Selector, Sequence, StartAt, Value, encode_key,
    encode_keys,
};

use super::topics::{Partition, Topic, Version};
use super::{Position, Source, plain, violation};
use crate::facts::rows::{RegionModel, Row, key_types, row};
use crate::oracle::Violation;
use crate::oracle::evidence::{key_text, row_text};
use crate::text::counted;

/// An entry that a region has just applied.
pub(super) struct Entry<'a> {
    pub region: RegionId,
    pub table: &'a TableDef,
    pub model: &'a RegionModel,
    pub topic: &'a Topic,
    pub source: &'a mut Source,
    pub options: &'a Options,
    /// The region's sequence before the entry, and after it.
    pub sequences: (Sequence, Sequence),
}

/// A row version that a message must cause.
struct Expected {
    partition: u32,
    offset: u64,
    key: Key,
    row: Option<Row>,
    /// The columns whose values the message omits.
    omitted: Vec<ColumnId>,
}

/// What the messages of a span cause in a region.
struct Caused {
    rows: Vec<Expected>,
    /// Why each message that cannot be decoded is skipped.
    causes: Vec<String>,
    /// The number of messages that omit values and belong to other regions. Any of them may be skipped.
    unknown: u64,
}

impl Entry<'_> {
    pub(crate) fn learn(&mut self, id: u128, partitions: u32) {
        self.source.first_partitions.get_or_insert(partitions);
        if self.source.id == 0 {
            self.source.id = id;
        }
    }

    /// Checks the first offset of a partition, unless the region has one.
    pub(crate) fn begin(&mut self, partition: u32, new: Position) -> Result<(), Violation> {
        if self.position(partition).is_some() {
            return Ok(());
        }
        let is_latest = Some(partition) < self.source.first_partitions
            && self.schema().source().is_some_and(|source| source.start == StartAt::Latest);
        let has_only_grown = !self.topic.was_stale && self.topic.earlier.is_empty();
        let least = self.source.ends_at_creation.get(partition as usize).copied().filter(|_| has_only_grown);
        // Region 0 decides once. If a recovery empties it, the other regions still know the offset.
        let is_right = if let Some(decided) = self.source.positions_of(partition).next() {
            decided.start == new.start
        } else if self.region.number() > 0 {
            false
        } else if is_latest {
            self.logs(partition).any(|log| (least.unwrap_or(0)..=log.end).contains(&new.start))
        } else {
            self.logs(partition).any(|log| new.start <= log.start)
        };
        if !is_right {
            let evidence = vec![format!("partition {partition} begins at offset {}", new.start)];
            return Err(violation("a source begins at the wrong offset", evidence));
        }
        self.store(partition, new);
        Ok(())
    }

    pub(crate) fn seek(&mut self, &Seek { partition, restarts, to, epoch, .. }: &Seek) -> Result<(), Violation> {
        let epoch = epoch.map(|epoch| epoch.number);
        let Some(old) = self.position(partition) else {
            return self.begin(partition, Position { restarts, epoch, ..Position::at(to) });
        };
        if restarts <= old.restarts {
            return Ok(());
        }

        // The first message that the region lacks in the log of `epoch`, unless retention has deleted it.
        let log = self.logs(partition).next().expect("the partition has begun");
        let shared = log.shared(old.epoch, epoch, old.next);
        let is_right = (shared..=shared.max(log.start)).contains(&to) || self.source.is_replaced(self.topic);
        if !is_right || restarts > self.schema().source_reading().restarts {
            let evidence = vec![format!("it moves partition {partition} from offset {} to {to}", old.next)];
            return Err(violation("a source restarts at the wrong offset", evidence));
        }
        self.store(partition, Position { next: to, restarts, epoch, ..old });
        Ok(())
    }

    pub(crate) fn deliver(&mut self, spans: &[Span], epochs: &BTreeMap<u32, Epoch>) -> Result<(), Violation> {
        let table = self.table_with(self.schema());
        if table.schema.source().is_some_and(|source| source.is_paused) {
            return Err(violation("a paused source stores messages", Vec::new()));
        }
        for span in spans {
            self.advance(span, epochs.get(&span.partition).map(|epoch| epoch.number))?;
        }

        // All spans come from one answer, so from one version of the topic.
        let id = self.source.id;
        let may_read = |version: &Version| id == 0 || version.id == id || self.topic.anonymous.contains(&version.id);
        let mut verdict = None;
        for version in self.topic.versions() {
            let races = self.source.was_cleared || version.partitions.len() > 1;
            let compared = self.compare(&table, version, spans, false);
            let has_raced = || races && self.compare(&table, version, spans, true).is_ok();
            match compared.or_else(|violation| if has_raced() { Ok(()) } else { Err(violation) }) {
                Ok(()) if may_read(version) => return Ok(()),
                Ok(()) => {
                    let evidence = spans.iter().map(span_text).collect();
                    verdict = Some(violation("a source stores messages of another topic", evidence));
                }
                Err(violation) => _ = verdict.get_or_insert(violation),
            }
        }
        Err(verdict.expect("a topic has a version"))
    }

    fn advance(&mut self, span: &Span, epoch: Option<u32>) -> Result<(), Violation> {
        let stored = self.position(span.partition);
        // Once retention has reached the offset, the broker has forgotten the truncation.
        let crosses_truncation = |old: Position| {
            let log = self.logs(span.partition).next().filter(|_| !self.source.is_replaced(self.topic));
            log.is_some_and(|log| log.shared(old.epoch, epoch, old.next).max(log.start) < old.next)
        };
        let signature = match stored {
            Some(old) if span.from < old.next => "messages of a topic are applied twice",
            Some(old) if crosses_truncation(old) => "a source reads on after its topic was truncated",
            Some(old) if span.from == old.next => {
                self.store(
                    span.partition,
                    Position { next: span.to, skipped: old.skipped + span.skipped, epoch, ..old },
                );
                return Ok(());
            }
            _ => "a source passes over offsets",
        };
        let stored = stored.map_or("no offset".to_string(), |old| format!("offset {}", old.next));
        Err(violation(signature, vec![span_text(span), format!("the region had stored {stored}")]))
    }

    /// Whether the entry has the rows and the epochs that `version` has at `spans`. With `has_raced`, a lookup may
    /// have found any earlier row of its key, or none.
    fn compare(&self, table: &TableDef, version: &Version, spans: &[Span], has_raced: bool) -> Result<(), Violation> {
        let (before, after) = self.sequences;
        let sequences = (before.0 + 1..).map(Sequence);
        let written = self.model.written(before, after).zip(sequences);
        let found: Vec<(&Key, Option<&Row>)> = written.map(|(key, at)| (key, self.model.version(key, at))).collect();

        let mut expected: Vec<Expected> = Vec::new();
        for span in spans {
            let log = version.partitions.get(span.partition as usize);
            let log = log.filter(|log| (span.from..=log.end).contains(&span.to));
            let log = log.ok_or_else(|| violation("a source passes over offsets", vec![span_text(span)]))?;
            let epochs = log.epoch_at(span.to.saturating_sub(1))..=log.epoch_at(span.to);
            if self.position(span.partition).and_then(|new| new.epoch).is_some_and(|epoch| !epochs.contains(&epoch)) {
                return Err(violation("a source stores the wrong leader epoch", vec![span_text(span)]));
            }

            let Caused { rows, mut causes, unknown } = self.rows_of(table, log, span);
            for mut one in rows {
                let next = Sequence(before.0 + 1 + expected.len() as u64);
                if self.complete(&table.schema, &mut one, next, has_raced) {
                    expected.push(one);
                } else {
                    causes.push(format!("offset {} omits a value, which the source has not stored", one.offset));
                }
            }
            let may_skip = table.schema.source().is_some_and(|source| source.on_error == OnError::Skip);
            let least = causes.len() as u64;
            if !(least..=least + unknown).contains(&span.skipped) || span.skipped > 0 && !may_skip {
                let head = [span_text(span), format!("it counts {}", counted(span.skipped, "skipped message"))];
                return Err(violation("a source skips a message that it must not", [head.to_vec(), causes].concat()));
            }
        }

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

    /// Gives `one` its omitted values. It would be the version at `sequence`. Returns false if no row has them.
    fn complete(&self, schema: &Schema, one: &mut Expected, sequence: Sequence, has_raced: bool) -> bool {
        let Some(partial) = one.row.clone().filter(|_| !one.omitted.is_empty()) else { return true };
        let over = |stored: &Row| {
            let cell = |id: &ColumnId| if one.omitted.contains(id) { stored[id].clone() } else { partial[id].clone() };
            row(schema, schema.columns().iter().map(|column| cell(&column.id)))
        };
        let has_values = |stored: &Row| one.omitted.iter().all(|id| has_value(schema, stored, *id));
        let earlier = self.model.states(&one.key).take_while(|(at, _)| *at < sequence);
        let earlier = earlier.map(|(_, stored)| stored.filter(has_values).as_ref().map(over));
        let completed = match has_raced {
            true => earlier.flatten().find(|row| self.model.version(&one.key, sequence) == Some(row)),
            false => earlier.last().flatten(),
        };
        one.row = completed;
        one.row.is_some()
    }

    /// The row versions that the messages of `span` cause in this region.
    fn rows_of(&self, table: &TableDef, log: &Partition, span: &Span) -> Caused {
        let decoder = Decoder::new(table, self.options);
        let schema = &table.schema;
        let mut decoded = Vec::new();
        let mut causes = Vec::new();
        for (offset, message) in log.messages.range(span.from..span.to) {
            let rows = decoder.rows(span.partition, message);
            let may_omit = rows.is_err() || schema.options().merge_mode == MergeMode::LastNonNull;
            match (rows, may_omit.then(|| decoder.omitted(span.partition, message)).flatten()) {
                (Ok(rows), None) => decoded.extend(rows.into_iter().map(|mut row| {
                    plain::overwrite(&mut row, schema, span.partition, *offset, message);
                    (*offset, row, Vec::new())
                })),
                (_, Some(omitted)) => decoded.push((*offset, omitted.row, omitted.columns)),
                (Err(cause), None) => causes.push(format!("offset {offset} cannot be decoded: {cause}")),
            }
        }
        let omitting = decoded.iter().filter(|(.., omitted)| !omitted.is_empty()).count() as u64;

        let column = |(at, of): (usize, &engine::types::Column)| {
            let cells: Vec<Value> = decoded.iter().map(|(_, row, _)| row.cells[at].clone()).collect();
            Value::to_array(&cells, of.column_type)
        };
        let batch = RecordBatch::try_new(schema.to_arrow(), schema.columns().iter().enumerate().map(column).collect());
        let batch = batch.expect("decoded rows fit their table");
        let shares = split(&batch, table).expect("every row has a region");
        let Some(share) = shares.into_iter().find(|share| share.region == self.region.number() as usize) else {
            return Caused { rows: Vec::new(), causes, unknown: omitting };
        };
        let expected = encode_keys(&share.rows, &schema.key()).into_iter().enumerate().map(|(at, key)| {
            let at = share.positions.as_ref().map_or(at, |positions| positions.value(at) as usize);
            let (offset, Decoded { op, cells }, omitted) = &decoded[at];
            let omitted = omitted.iter().map(|at| schema.columns()[*at].id).collect();
            let row = (*op == Op::Put).then(|| row(schema, cells.iter().cloned()));
            Expected { partition: span.partition, offset: *offset, key, row, omitted }
        });
        let rows: Vec<Expected> = expected.collect();
        let unknown = omitting - rows.iter().filter(|one| !one.omitted.is_empty()).count() as u64;
        Caused { rows, causes, unknown }
    }

    pub(crate) fn stop(
        &mut self,
        &Stopped { resumes, partition, offset, ref reason }: &Stopped,
    ) -> Result<(), Violation> {
        self.source.stopped = Some(resumes);
        self.source.stop_reason.clone_from(reason);
        // The reader may have had an earlier definition.
        let has_row = |omitted: Omitted, schema: &Schema| {
            let key = Vec::from_iter(schema.key().into_iter().map(|at| omitted.row.cells[at].clone()));
            let is_certain = self.topic.now.partitions.len() == 1 && self.topic.earlier.is_empty();
            let stored = self.model.row_at(&encode_key(&key, &key_types(self.table)), self.model.sequence());
            let mut ids = omitted.columns.iter().map(|at| schema.columns()[*at].id);
            is_certain && stored.is_some_and(|stored| ids.all(|id| has_value(schema, &stored, id)))
        };
        let refuses = |message: &Message| {
            (1..).map_while(|version| self.model.schema(version)).any(|schema| {
                let table = self.table_with(schema);
                let decoder = Decoder::new(&table, self.options);
                schema.source().is_some_and(|source| source.on_error == OnError::Stop)
                    && match decoder.omitted(partition, message) {
                        Some(omitted) => !has_row(omitted, schema),
                        None => decoder.rows(partition, message).is_err(),
                    }
            })
        };
        let has_cause = |log: &Partition| {
            let mut positions = self.source.positions_of(partition);
            offset < log.start
                || log.messages.get(&offset).is_some_and(refuses)
                || positions.any(|stored| log.shared(stored.epoch, Some(u32::MAX), stored.next) < stored.next)
        };
        if self.source.is_replaced(self.topic) || self.logs(partition).any(has_cause) {
            return Ok(());
        }
        Err(violation("a source stops without cause", vec![reason.clone()]))
    }

    /// The versions of a partition, the newest first.
    fn logs(&self, partition: u32) -> impl Iterator<Item = &Partition> {
        self.topic.versions().filter_map(move |version| version.partitions.get(partition as usize))
    }

    fn position(&self, partition: u32) -> Option<Position> {
        self.source.positions.get(&(self.region.number(), partition)).copied()
    }

    fn store(&mut self, partition: u32, position: Position) {
        self.source.positions.insert((self.region.number(), partition), position);
    }

    fn schema(&self) -> &Schema {
        self.model.newest().expect("the model knows the table")
    }

    fn table_with(&self, schema: &Schema) -> TableDef {
        let partition = self.table.partition.renamed(&self.table.schema, schema);
        TableDef { schema: schema.clone(), partition, ..self.table.clone() }
    }
}

/// Whether a message has given `stored` the value that a placeholder stands for. Only a part of that can be NULL.
fn has_value(schema: &Schema, stored: &Row, id: ColumnId) -> bool {
    let selector = schema.source().and_then(|source| source.selectors.get(&id));
    matches!(selector, Some(Selector::Value(path)) if path.0.len() != 1)
        || stored.get(&id).is_some_and(|cell| !cell.is_null() && *cell != schema.absent(id))
}

fn span_text(Span { partition, from, to, .. }: &Span) -> String {
    format!("it moves partition {partition} from offset {from} to {to}")
}
