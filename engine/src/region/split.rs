//! A region's side of a split: the *parent* copies its rows, and the *sibling* takes them.
//!
//! The split ends with an ALTER. If the new schema has more regions, the parent sheds the sibling's rows and the sibling
//! opens. Any other ALTER aborts the split. [`meta::split`](crate::meta::split) has the whole protocol.
//!
//! # Invariants
//!
//! * A sealed parent and a sibling that is not open are *closed*. They name no sequence to a reader, and they refuse
//!   writes, expiries, pins and changes of views.
//! * So a parent keeps its sequence S from the seal to the shed, and its sibling keeps the sequence C.
//! * The parent at S equals the parent at S + 1 together with the sibling at C.
//!
//! Not here: how the legs of views pass a split ([`handover`](super::fill::handover)).

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use seedbed_io::runtime::timeout;
use serde::{Deserialize, Serialize};

use super::command::{Outcome, encode_outcome};
use super::fill::progress::{LegState, TargetState};
use super::sessions::Ingested;
use super::{Region, State};
use crate::catalog::{RegionDef, TableDef};
use crate::error::{Error, Invalid, Result};
use crate::event::Event;
use crate::protocol::intake::KnownFile;
use crate::protocol::region::ScanRequest;
use crate::protocol::split::{InheritedLeg, SplitChange};
use crate::storage::range::Shed;
use crate::storage::version::Version;
use crate::types::{LegId, LogId, ProcedureId, RegionId, Schema, Sequence};

/// What a region stores of its table's splits, beside the tombstones and the leg of the copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SplitState {
    /// In a parent: the procedure and the step that have last started or controlled a copy.
    told_by: (ProcedureId, u32),
    is_sealed: bool,
    /// In a sibling that is not open.
    adopted: Option<Adopted>,
    /// In a sibling: the region that it was split from. Its replicas may have moved since.
    pub parent: Option<RegionDef>,
    /// In an open sibling: the sequence at which it has opened.
    opened_at: Sequence,
    /// The oldest schema version that differs from the current one only by splits. None: there is no such version.
    same_since: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Adopted {
    /// The leg whose batches it takes.
    copy: LegId,
    /// The table's regions after the split.
    regions: u32,
    /// The schema version of the last seal that it knows, and the parent's legs at that seal.
    sealed_at: u64,
    legs: BTreeMap<LegId, InheritedLeg>,
}

impl SplitState {
    pub(super) fn is_closed(&self) -> bool {
        self.is_sealed || self.adopted.is_some()
    }

    /// Whether a sibling takes the batches of the leg with this number. Any other region does not mind.
    pub(super) fn accepts(&self, leg: u32) -> bool {
        self.adopted.as_ref().is_none_or(|adopted| adopted.copy.leg == leg)
    }

    /// The legs that a sibling gets when it opens.
    pub(super) fn inherited_legs(&self) -> impl Iterator<Item = &InheritedLeg> {
        self.adopted.iter().flat_map(|adopted| adopted.legs.values())
    }
}

impl Region {
    /// Whether a split has closed the region.
    pub(crate) fn is_closed_for_split(&self) -> bool {
        self.state.lock().side.split.is_closed()
    }

    /// Waits while a split has closed the region, for at most `within`. The caller then gets the outcome of the split
    /// without a backoff.
    pub(crate) async fn until_split_ends(&self, within: Duration) {
        if self.is_closed_for_split() {
            let mut changes = self.watch_legs();
            let open = async { while self.is_closed_for_split() && changes.changed().await.is_ok() {} };
            let _ = timeout(within, open).await;
        }
    }

    /// Fails while a split has closed the region.
    pub(crate) fn check_not_splitting(&self) -> Result<()> {
        if self.is_closed_for_split() { Err(closed(self.id)) } else { Ok(()) }
    }

    /// Refuses the entry `id` if a split has closed the region.
    pub(super) fn refuse_if_splitting(&self, id: LogId, command: &Bytes) -> Option<Bytes> {
        let refusal = self.check_not_splitting().err()?;
        Some(self.finish(id, command.clone(), |_| encode_outcome(&Err(refusal))))
    }

    /// Fails unless the region had the rows that the reader's schema version means, at the sequence `upto`. So a scan
    /// that has begun goes on through a split, and no cut has a moved row twice.
    pub(super) fn check_version(&self, version: &Version, request: &ScanRequest, upto: Sequence) -> Result<()> {
        let (asked, current, sheds) = (request.schema_version, version.schema().version, &version.rules.ranges.sheds);
        if asked == current && version.schema().split_regions().is_none() {
            return Ok(());
        }

        let (same_since, opened_at) = {
            let split = &self.state.lock().side.split;
            (split.same_since.unwrap_or(current).min(current), split.opened_at)
        };
        let (before, after) = sheds.split_at(sheds.partition_point(|shed| shed.version <= asked));
        let is_earlier = (same_since..current).contains(&asked) && request.upto.is_some();
        if asked != current && !(is_earlier && after.first().is_none_or(|shed| upto < shed.at)) {
            return Err(Error::SchemaChanged { region: self.id, version: current });
        }
        let oldest = before.last().map_or(opened_at, |shed| shed.at);
        if upto < oldest { Err(Error::TooOld { region: self.id, oldest }) } else { Ok(()) }
    }

    /// The copy of the split `job`, if the region may be sealed for it.
    pub(crate) fn sealable_copy(&self, job: ProcedureId) -> Result<LegState> {
        self.state.lock().sealable_copy(self.id, job).cloned()
    }

    /// What a parent that is sealed at `version` passes on beside its rows. It cannot change before the seal ends.
    pub(crate) fn inheritance(&self, version: u64) -> Result<SplitChange> {
        let state = self.state.lock();
        if !state.side.split.is_sealed || state.table.schema.version != version {
            return Err(Error::Busy { what: format!("the seal of region {} has ended", self.id) });
        }
        let legs = state.side.legs.iter().filter(|(_, leg)| !leg.is_copy() && leg.failed.is_none());
        let legs = legs.map(|(id, leg)| (*id, leg.for_sibling())).collect();
        // A file that is sent again counts its rows in the parent.
        let files = state.side.ingested.all().into_iter().map(|file| KnownFile { rows: 0, ..file }).collect();
        Ok(SplitChange::Inherit { version, files, legs })
    }

    /// Applies a step of the procedure `by`.
    pub(super) fn apply_split(&self, id: LogId, command: Bytes, by: (ProcedureId, u32), change: SplitChange) -> Bytes {
        let mut step = None;
        let outcome = self.finish(id, command, |state| {
            let applied = state.split(self.id, by, change).map(|applied| step = applied);
            let outcome: Outcome = applied.map(|()| state.no_rows());
            encode_outcome(&outcome)
        });
        self.after_split_step(step);
        outcome
    }

    /// Emits the event of a step that has taken effect, and wakes all that waits for it.
    pub(super) fn after_split_step(&self, step: Option<&'static str>) {
        let Some(step) = step else { return };
        self.legs_changed();
        if !self.version().frozen.is_empty() {
            self.full.notify_one();
        }
        let (region, replica) = (self.id, self.spec.replica);
        self.engine.events.emit(|| Event::SplitStep { region, replica, step: step.to_string() });
    }
}

impl State {
    /// Returns the name of the step, unless `change` is late or repeated.
    fn split(&mut self, id: RegionId, by: (ProcedureId, u32), change: SplitChange) -> Result<Option<&'static str>> {
        let (copy, current) = (LegId::of_copy(id.table(), by.0), self.table.schema.version);
        Ok(match change {
            SplitChange::Adopt { schema, regions, parent } if self.side.split.parent.is_none() => {
                self.set_schema(*schema);
                self.side.complete_indexes(&self.table.schema);
                self.side.filled = Some(TargetState::default());
                self.side.split.parent = Some(parent);
                self.side.split.adopted = Some(Adopted { copy, regions, sealed_at: 0, legs: BTreeMap::new() });
                Some("adopt")
            }
            SplitChange::Copy { schema, partition, sibling, is_paused, rate_limit }
                if schema.version >= current && by > self.side.split.told_by =>
            {
                self.side.split.told_by = by;
                let is_unsealed = schema.version > current && std::mem::take(&mut self.side.split.is_sealed);
                if schema.version > current {
                    self.side.split.same_since.get_or_insert(current);
                    self.set_schema(*schema);
                }
                let target = TableDef { partition, regions: vec![sibling], ..self.table.of_region(id) };
                let leg = self.side.legs.entry(copy).or_insert_with(|| LegState::new(target));
                (leg.is_paused, leg.rate_limit) = (is_paused, rate_limit);
                Some(if is_unsealed { "unseal" } else { "copy" })
            }
            SplitChange::Seal { version } if version == current && !self.side.split.is_sealed => {
                self.sealable_copy(id, by.0)?;
                self.side.split.is_sealed = true;
                Some("seal")
            }
            SplitChange::Inherit { version, files, legs } => {
                let is_new = |adopted: &&mut Adopted| adopted.copy == copy && adopted.sealed_at < version;
                let Some(adopted) = self.side.split.adopted.as_mut().filter(is_new) else { return Ok(None) };
                (adopted.sealed_at, adopted.legs) = (version, legs);
                self.side.ingested = Ingested::default();
                files.into_iter().for_each(|file| self.side.ingested.restore(file, self.side.sequence));
                Some("inherit")
            }
            SplitChange::Follow { schema } if schema.split_regions() > self.table.schema.split_regions() => {
                self.change_schema(id, *schema)
            }
            SplitChange::Adopt { .. }
            | SplitChange::Copy { .. }
            | SplitChange::Seal { .. }
            | SplitChange::Follow { .. } => None,
        })
    }

    fn sealable_copy(&self, id: RegionId, job: ProcedureId) -> Result<&LegState> {
        let busy = |what: String| Err(Error::Busy { what });
        match self.side.legs.get(&LegId::of_copy(id.table(), job)) {
            Some(LegState { failed: Some(reason), .. }) => Err(Error::invalid(Invalid::SplitFailed, reason.clone())),
            Some(LegState { is_paused: true, .. }) => busy(format!("the copy of region {id} is paused")),
            Some(copy @ LegState { is_live: true, .. }) => match self.side.pins.keys().next() {
                Some(name) => busy(format!("region {id} has the pin {name:?}, and splits when that has ended")),
                None => Ok(copy),
            },
            _ => busy(format!("the copy of region {id} has not finished")),
        }
    }

    /// Switches to the `schema` of an ALTER, which ends any split. Returns the name of that step, if there is one.
    pub(super) fn change_schema(&mut self, id: RegionId, schema: Schema) -> Option<&'static str> {
        let (current, regions) = (self.table.schema.clone(), schema.split_regions());
        let has_grown = regions > current.split_regions();
        let is_same =
            (has_grown || self.side.legs.values().any(LegState::is_copy)) && schema == current.after_split(regions);
        let split = &mut self.side.split;
        split.same_since = is_same.then(|| split.same_since.unwrap_or(current.version));
        split.is_sealed = false;
        let had_copy = self.side.legs.extract_if(.., |_, leg| leg.is_copy()).count() > 0;
        let mut step = had_copy.then_some("abort");

        // Only a recovery makes a region both open and shed: it has lost two splits.
        let mut own_regions = current.split_regions();
        if let Some(adopted) = self.side.split.adopted.take_if(|_| has_grown) {
            self.side.filled = None;
            self.side.split.opened_at = self.side.sequence;
            self.inherit_legs(adopted.legs);
            (own_regions, step) = (Some(adopted.regions), Some("open"));
        }
        if let Some(regions) = regions.filter(|_| regions > own_regions) {
            self.side.sequence.0 += 1;
            let shed = Shed { at: self.side.sequence, version: schema.version, regions, region: id.number() };
            self.side.ranges.sheds.push(shed);
            step = Some("shed");
        }
        self.set_schema(schema);
        step
    }
}

fn closed(region: RegionId) -> Error {
    Error::Busy { what: format!("region {region} is being split") }
}
