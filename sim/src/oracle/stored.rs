//! Compares the definitions and the metadata on a disk with the log, as of the entry that was flushed. This is a check
//! of the oracle `disk_images`.
//!
//! # Invariants
//!
//! * A manifest has the schema, the view's query, the sequence and the digest of its flushed entry.
//! * It has the pins, the legs and the fill positions that the entries up to that one were answered with.
//! * Meta's file has the catalog that its entries produce.
//!
//! Does not check: sessions and offsets, which `replicas` compares between replicas, or a run from stored data.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

use bytes::Bytes;
use engine::catalog::{TableDef, ViewDef};
use engine::event::Event;
use engine::meta::{Entry, MetaState};
use engine::protocol::region::{Taken, ViewChange};
use engine::region::command::{Command, LegAnswer, decode_answer, decode_outcome};
use engine::region::fill::progress::Leg;
use engine::region::side::Side;
use engine::types::{FillPosition, LegId, LogId, RegionId, Schema, Sequence, Source};

use super::model::Model;

/// What a flush at each entry must store.
#[derive(Debug, Default)]
pub(super) struct History {
    regions: BTreeMap<RegionId, BTreeMap<u64, Expected>>,
    /// The entries of meta, by index.
    meta: BTreeMap<u64, Bytes>,
}

/// A region after one entry. Entries share the parts that they do not change.
#[derive(Clone, Debug, Default)]
struct Expected {
    sequence: Sequence,
    digest: u64,
    /// None while the model does not know the table.
    definition: Option<Arc<Definition>>,
    pins: Arc<BTreeMap<String, Sequence>>,
    /// The legs that a leader has taken.
    legs: Arc<BTreeMap<LegId, Progress>>,
    positions: Arc<BTreeMap<Source, FillPosition>>,
}

#[derive(Debug)]
struct Definition {
    schema: Schema,
    view: Option<Box<ViewDef>>,
}

#[derive(Clone, Debug, PartialEq)]
struct Progress {
    epoch: u64,
    round: u64,
    done: Option<Sequence>,
    upto: Option<Sequence>,
}

impl History {
    /// Records an entry when it is first applied. The model has received it.
    pub(super) fn record(&mut self, model: &Model, event: &Event) {
        let Event::Applied { region, log_id, command, outcome, sequence, digest, .. } = event else { return };
        if *region == RegionId::META {
            self.meta.entry(log_id.index).or_insert_with(|| command.clone());
            return;
        }
        let entries = self.regions.entry(*region).or_default();
        let last = match entries.last_key_value() {
            Some((index, _)) if *index >= log_id.index => return,
            last => last.map(|(_, last)| last.clone()).unwrap_or_default(),
        };

        let mut next = Expected { sequence: *sequence, digest: *digest, ..last };
        if let Some(schema) = model.region(*region).and_then(|region| region.newest())
            && next.definition.as_ref().is_none_or(|known| known.schema.version != schema.version)
        {
            let view = model.table(region.table()).and_then(|table| table.view.clone());
            next.definition = Some(Arc::new(Definition { schema: schema.clone(), view }));
        }
        if let Ok(command) = Command::decode(command) {
            next.follow(command, outcome);
        }
        entries.insert(log_id.index, next);
    }

    /// Checks the content of a manifest. The error describes the first difference.
    pub(super) fn check_region(
        &self,
        (region, flushed): (RegionId, LogId),
        sequence: Sequence,
        definition: &Bytes,
        side: &Bytes,
    ) -> Result<(), String> {
        let Some(expected) = self.regions.get(&region).and_then(|all| all.get(&flushed.index)) else { return Ok(()) };
        let table: TableDef = postcard::from_bytes(definition).map_err(|err| format!("the definition: {err}"))?;
        if let Some(Definition { schema, view }) = expected.definition.as_deref() {
            let query = |view: &Option<Box<ViewDef>>| view.as_ref().map(|view| view.query.clone());
            same("the schema's version", &schema.version, &table.schema.version)?;
            same("the schema", schema, &table.schema)?;
            same("the view's query", &query(view), &query(&table.view))?;
        }

        let side = Side::decode(side).map_err(|err| err.to_string())?;
        same("the entry of the metadata", &Some(flushed), &side.applied)?;
        same("the sequence of the files", &expected.sequence, &sequence)?;
        same("the sequence of the metadata", &expected.sequence, &side.sequence)?;
        same("the digest", &expected.digest, &side.digest)?;

        let pins = side.pins.iter().map(|(name, pin)| (name.clone(), pin.sequence));
        same("the pins", &*expected.pins, &pins.collect())?;
        let legs = side.legs.iter().filter(|(_, leg)| leg.epoch > 0).map(|(id, leg)| (*id, Progress::of(leg)));
        same("the legs", &*expected.legs, &legs.collect())?;
        let sources = side.filled.iter().flat_map(|filled| &filled.sources);
        let positions = sources.map(|(source, absorbed)| (*source, absorbed.position.clone()));
        same("the fill positions", &*expected.positions, &positions.collect())
    }

    /// Whether `found` differs from the catalog after the entry `flushed`.
    pub(super) fn is_other_catalog(&self, flushed: LogId, found: &MetaState) -> bool {
        let mut expected = MetaState::new();
        for entry in self.meta.range(..=flushed.index).filter_map(|(_, entry)| Entry::decode(entry).ok()) {
            expected.apply_entry(entry);
        }
        !self.meta.is_empty() && expected != *found
    }
}

impl Expected {
    fn follow(&mut self, command: Command, outcome: &Bytes) {
        match command {
            Command::Pin { name, .. } if decode_outcome(outcome).is_ok() => {
                Arc::make_mut(&mut self.pins).entry(name).or_insert(self.sequence);
            }
            Command::Unpin { name } => _ = Arc::make_mut(&mut self.pins).remove(&name),
            Command::Leg { leg, .. } => {
                if let Ok(LegAnswer::Leg(now)) = decode_answer(outcome) {
                    Arc::make_mut(&mut self.legs).insert(leg, Progress::of(&now));
                }
            }
            Command::Advance { .. } => {
                let advanced: BTreeMap<LegId, Sequence> = decode_answer(outcome).unwrap_or_default();
                for (leg, done) in advanced {
                    Arc::make_mut(&mut self.legs).entry(leg).and_modify(|leg| leg.done = Some(done));
                }
            }
            Command::View { change: ViewChange::Detach { view }, .. } => {
                Arc::make_mut(&mut self.legs).retain(|leg, _| leg.view != view);
            }
            Command::Greet { source, .. } => self.move_position(source, outcome),
            Command::Absorb(batch) => self.move_position(batch.source, outcome),
            _ => {}
        }
    }

    fn move_position(&mut self, source: Source, outcome: &Bytes) {
        if let Ok(Taken::At(position, _)) = decode_answer(outcome) {
            Arc::make_mut(&mut self.positions).insert(source, position);
        }
    }
}

impl Progress {
    fn of(leg: &Leg) -> Progress {
        Progress { epoch: leg.epoch, round: leg.round, done: leg.done, upto: leg.upto }
    }
}

fn same<T: Debug + PartialEq>(what: &str, expected: &T, found: &T) -> Result<(), String> {
    if expected == found { Ok(()) } else { Err(format!("{what}: expected {expected:?}, found {found:?}")) }
}
