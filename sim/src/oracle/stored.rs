//! Compares the definitions and the metadata on a disk with the log, as of the entry that was flushed. This is a check
//! of the oracle `disk_images`.
//!
//! # Invariants
//!
//! * A manifest has the schema, the view's query and the pins that the model has at its flushed entry.
//! * Every field of its metadata is as the log has produced it: on the first replica that applied that entry.
//! * So is the metadata of each other replica after each entry, also after a restart or a snapshot.
//! * Meta's file has the catalog that its entries produce.
//!
//! Does not check: that an entry has the right effect on the metadata, or a run from stored data.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use engine::catalog::{TableDef, ViewDef};
use engine::event::{Checksums, Metadata};
use engine::meta::MetaState;
use engine::region::command::{Command, decode_outcome};
use engine::region::metadata::stored_checksums;
use engine::region::side::ReplicatedState;
use engine::types::{LogId, RegionId, ReplicaId, Schema, Sequence};

use crate::facts::Model;
use crate::facts::log::Entry;

/// What a flush at each entry must store.
#[derive(Clone, Debug, Default)]
pub(super) struct History {
    regions: BTreeMap<RegionId, BTreeMap<u64, Expected>>,
    /// By region, entry and digest, with the first replica that got there. `replicas` reports another digest.
    metadata: BTreeMap<(RegionId, LogId, u64), (ReplicaId, Checksums)>,
    /// The entries of meta, by index.
    meta: BTreeMap<u64, Arc<Entry>>,
    /// The entries that a recovery has lost. A replica that it has given up may still store one.
    lost: BTreeMap<(RegionId, LogId), Expected>,
}

/// A region after one entry. Entries share the parts that they do not change.
#[derive(Clone, Debug, Default)]
struct Expected {
    term: u64,
    sequence: Sequence,
    digest: u64,
    /// None while the model does not know the table.
    definition: Option<Arc<Definition>>,
    pins: Arc<BTreeMap<String, Sequence>>,
}

#[derive(Debug)]
struct Definition {
    schema: Schema,
    view: Option<Box<ViewDef>>,
}

impl History {
    /// Records a new entry. The model has received it.
    pub(super) fn record(&mut self, model: &Model, entry: &Arc<Entry>) {
        let Entry { region, id, sequence, digest, .. } = &**entry;
        if *region == RegionId::META {
            self.meta.insert(id.index, entry.clone());
            return;
        }
        let entries = self.regions.entry(*region).or_default();
        let last = entries.last_key_value().map(|(_, last)| last.clone()).unwrap_or_default();

        let mut next = Expected { term: id.term, sequence: *sequence, digest: *digest, ..last };
        if let Some(schema) = model.region(*region).and_then(|region| region.newest())
            && next.definition.as_ref().is_none_or(|known| known.schema.version != schema.version)
        {
            let view = model.table(region.table()).and_then(|table| table.view.clone());
            next.definition = Some(Arc::new(Definition { schema: schema.clone(), view }));
        }
        if let Some(command) = entry.command() {
            next.follow(command, &entry.outcome);
        }
        entries.insert(id.index, next);
    }

    /// Forgets the entries of a region from the index `first` on.
    pub(super) fn forget(&mut self, region: RegionId, first: u64) {
        if region == RegionId::META {
            self.meta.split_off(&first);
        }
        let lost = self.regions.entry(region).or_default().split_off(&first);
        self.lost.extend(lost.into_iter().map(|(index, was)| ((region, LogId { term: was.term, index }), was)));
        self.metadata.retain(|(of, entry, _), _| *of != region || entry.index < first);
    }

    /// Forgets a region of which no replica is left.
    pub(super) fn discard(&mut self, region: RegionId) {
        self.forget(region, 0);
        self.lost.retain(|(of, _), _| *of != region);
    }

    /// Records the metadata after an entry, or compares it with the record. The error has the fields that differ, and their text.
    pub(super) fn check_replay(&mut self, metadata: &Metadata<'_>) -> Result<(), (Vec<&'static str>, String)> {
        let found = metadata.checksums();
        let key = (metadata.region, metadata.applied, metadata.digest);
        let first = self.metadata.entry(key).or_insert_with(|| (metadata.replica, found.clone()));
        same_fields(first, &found).map_err(|text| (first.1.differences(&found), text))
    }

    /// Checks the content of a manifest. The error describes the first difference.
    pub(super) fn check_region(
        &self,
        (region, flushed): (RegionId, LogId),
        sequence: Sequence,
        definition: &Bytes,
        side: &Bytes,
    ) -> Result<(), String> {
        let kept = || self.regions.get(&region)?.get(&flushed.index);
        let Some(expected) = self.lost.get(&(region, flushed)).or_else(kept) else { return Ok(()) };
        let table: TableDef = postcard::from_bytes(definition).map_err(|err| format!("the definition: {err}"))?;
        if let Some(Definition { schema, view }) = expected.definition.as_deref() {
            let query = |view: &Option<Box<ViewDef>>| {
                let view = view.as_deref()?.clone();
                Some(ViewDef { legs: Vec::new(), chunk_rows: None, rate_limit: None, ..view })
            };
            same("the schema's version", &schema.version, &table.schema.version)?;
            same("the schema", &of_region(schema), &of_region(&table.schema))?;
            same("the view's query", &query(view), &query(&table.view))?;
        }

        same("the sequence of the files", &expected.sequence, &sequence)?;
        if let Some(first) = self.metadata.get(&(region, flushed, expected.digest)) {
            same_fields(first, &stored_checksums(side).map_err(|err| err.to_string())?)?;
        }

        let side = ReplicatedState::decode(side).map_err(|err| err.to_string())?;
        same("the entry of the metadata", &Some(flushed), &side.applied)?;
        let pins = side.pins.iter().map(|(name, pin)| (name.clone(), pin.sequence));
        same("the pins", &*expected.pins, &pins.collect())
    }

    /// Whether `found` differs from the catalog after the entry `flushed`.
    pub(super) fn is_other_catalog(&self, flushed: LogId, found: &MetaState) -> bool {
        let mut expected = MetaState::new();
        for entry in self.meta.range(..=flushed.index).filter_map(|(_, entry)| entry.of_meta()) {
            expected.apply_entry(entry.clone());
        }
        !self.meta.is_empty() && expected != *found
    }
}

impl Expected {
    fn follow(&mut self, command: &Command, outcome: &Bytes) {
        match command {
            Command::Pin { name, .. } if decode_outcome(outcome).is_ok() => {
                Arc::make_mut(&mut self.pins).entry(name.clone()).or_insert(self.sequence);
            }
            Command::Unpin { name } => _ = Arc::make_mut(&mut self.pins).remove(name),
            _ => {}
        }
    }
}

/// The schema without the options that ALTER SINK changes only in the catalog. A new replica copies their values from there,
/// and no replica reads them.
fn of_region(schema: &Schema) -> Schema {
    let mut schema = schema.clone();
    if let Some(sink) = schema.sink_mut() {
        (sink.accepts_retention, sink.accepts_duplicates) = (false, false);
    }
    schema
}

fn same_fields((first, expected): &(ReplicaId, Checksums), found: &Checksums) -> Result<(), String> {
    let fields = expected.differences(found).join(", ");
    if fields.is_empty() {
        return Ok(());
    }
    Err(format!("replica {first} had other values when it first applied the entry: {fields}"))
}

fn same<T: serde::Serialize + PartialEq>(what: &str, expected: &T, found: &T) -> Result<(), String> {
    let json = |value: &T| serde_json::to_string(value).unwrap_or_else(|err| err.to_string());
    if expected == found { Ok(()) } else { Err(format!("{what}: expected {}, found {}", json(expected), json(found))) }
}
