//! What a split does to the rows of a region, and which region owns a key while a table splits.
//!
//! The *parent* sheds the rows of its *sibling* after its sequence S. The sibling has them at its sequence C. Between the
//! commit and those two entries, both regions hold the moved rows.

use std::collections::{BTreeMap, BTreeSet};

use engine::catalog::TableDef;
use engine::protocol::region::Absorb;
use engine::protocol::split::SplitChange;
use engine::types::{
    IndexId, Key, LegId, ProcedureId, RegionId, Schema, Sequence, TableId, decode_batch, decode_key, encode_key,
    hashed_region,
};

use super::unique::Check;
use super::{Backfilled, Pinned, RegionModel, Row};
use crate::facts::Model;

/// A region's part in the splits of its table.
#[derive(Default)]
pub(crate) struct Splits {
    /// Set in a sibling.
    pub birth: Option<Birth>,
    /// The splits in which it was the parent, oldest first.
    pub sheds: Vec<Shed>,
    /// By the index of the entry that took the step.
    pub steps: BTreeMap<u64, Step>,
}

pub(crate) struct Birth {
    pub parent: RegionId,
    /// The table's regions after the split.
    regions: u32,
    pub copy: LegId,
    /// The indexes that it has had from its first row on.
    pub indexes: BTreeSet<IndexId>,
    /// The schema version of the last seal that it knows.
    sealed_at: u64,
    /// The parent's legs at that seal, and whether each had begun.
    pub legs: BTreeMap<LegId, bool>,
    /// C. None: it is not open.
    pub opened: Option<Sequence>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shed {
    /// S. The tombstones have the next sequence.
    pub after: Sequence,
    pub sibling: RegionId,
    /// The table's regions after the split.
    regions: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// A sibling expects the batches of this leg.
    Adopt(LegId),
    /// A parent gets this leg, or keeps it.
    Copy(LegId),
    /// A new schema ends any copy. It may open a sibling, and make a parent shed.
    End { opens: bool, shed: Option<Shed> },
}

/// A version of a key. A sibling has a greater id than its parent, so later versions are greater.
pub(crate) type Stamp = (RegionId, Sequence);

/// The number of the region that `key` belongs to, in a hashed table with `schema` and so many regions.
fn region_of(schema: &Schema, key: &Key, regions: u32) -> u32 {
    let (columns, hashed) = (schema.key(), schema.primary_key().len());
    if hashed == 0 || hashed == columns.len() {
        return hashed_region(&key.0, regions);
    }
    let types = Vec::from_iter(columns.iter().map(|at| schema.columns()[*at].column_type));
    let cells = decode_key(key, &types).expect("a row key keeps its types");
    hashed_region(&encode_key(&cells[..hashed], &types[..hashed]).0, regions)
}

impl RegionModel {
    pub(super) fn follow_split(&mut self, id: RegionId, index: u64, job: ProcedureId, change: &SplitChange) {
        let (copy, current) = (LegId::of_copy(id.table(), job), self.newest().map_or(0, |schema| schema.version));
        match change {
            SplitChange::Adopt { schema, regions, parent } if self.splits.birth.is_none() => {
                self.alter(Schema::clone(schema));
                for index in schema.indexes() {
                    let check = index.is_unique.then_some(Check::Passed);
                    self.backfills.insert(index.id, Backfilled { is_through: true, check, ..Backfilled::default() });
                }
                let (indexes, legs) = (schema.indexes().iter().map(|index| index.id).collect(), BTreeMap::new());
                let (parent, regions) = (parent.id, *regions);
                self.splits.birth = Some(Birth { parent, regions, copy, indexes, sealed_at: 0, legs, opened: None });
                self.splits.steps.insert(index, Step::Adopt(copy));
            }
            SplitChange::Copy { schema, .. } if schema.version >= current => {
                self.alter(Schema::clone(schema));
                self.splits.steps.insert(index, Step::Copy(copy));
            }
            SplitChange::Inherit { version, legs, .. } => {
                let is_new =
                    |birth: &&mut Birth| birth.opened.is_none() && birth.copy == copy && birth.sealed_at < *version;
                if let Some(birth) = self.splits.birth.as_mut().filter(is_new) {
                    birth.sealed_at = *version;
                    birth.legs = legs.iter().map(|(id, leg)| (*id, leg.has_begun)).collect();
                }
            }
            SplitChange::Follow { schema } if schema.split_regions() > self.split_regions() => {
                self.change_schema(id, index, schema);
            }
            _ => {}
        }
    }

    /// Applies an ALTER. With more regions than before, it completes a split.
    pub(super) fn change_schema(&mut self, id: RegionId, index: u64, schema: &Schema) {
        if self.newest().is_some_and(|newest| newest.version >= schema.version) {
            return;
        }
        let (mut own, regions) = (self.split_regions(), schema.split_regions());
        let unopened = self.splits.birth.as_mut().filter(|birth| birth.opened.is_none() && regions > own);
        let opens = unopened.is_some();
        if let Some(birth) = unopened {
            own = Some(birth.regions);
            birth.opened = Some(Sequence(self.sequence.0 - u64::from(regions > own)));
        }

        let shed = regions.filter(|_| regions > own).map(|regions| {
            let sibling = RegionId::new(id.table(), id.number() + regions / 2);
            self.remove(self.sequence, |key, newest| {
                newest.is_some() && region_of(schema, key, regions) != id.number()
            });
            Shed { after: Sequence(self.sequence.0.saturating_sub(1)), sibling, regions }
        });
        self.pins.retain(|pinned, _| !matches!(pinned, Pinned::Leg(leg) if leg.view == id.table()));
        self.splits.sheds.extend(shed);
        self.splits.steps.insert(index, Step::End { opens, shed });
        self.alter(schema.clone());
    }

    /// A sibling has stored a batch of its copy, after the sequence `before`.
    pub(super) fn store_copy(&mut self, batch: &Absorb, before: Sequence) {
        let schema = self.newest().expect("a sibling has adopted a schema").clone();
        let rows = decode_batch(&batch.rows, &schema.to_arrow()).expect("a stored batch has rows of its table");
        self.write(&schema, &rows, &batch.ops, before);
    }

    fn split_regions(&self) -> Option<u32> {
        self.newest()?.split_regions()
    }

    /// The last sequence that holds copied rows. None: the region is no sibling.
    pub(crate) fn copied_until(&self) -> Option<Sequence> {
        self.splits.birth.as_ref().map(|birth| birth.opened.unwrap_or(self.sequence))
    }

    /// As [`RegionModel::written`] up to now, without the versions that a split has copied or shed.
    pub(crate) fn changed_since(&self, since: Sequence) -> impl Iterator<Item = &Key> {
        let since = since.max(self.copied_until().unwrap_or_default());
        let later = &self.order[self.order.partition_point(|(sequence, _)| *sequence <= since)..];
        later.iter().filter(|(sequence, _)| !self.is_shed(*sequence)).map(|(_, key)| key)
    }

    /// The rows that the parent had for its sibling at S.
    pub(crate) fn moved_rows(&self, shed: Shed) -> Vec<(Key, Row)> {
        let is_moved = |key: &Key| {
            self.newest().is_some_and(|schema| region_of(schema, key, shed.regions) == shed.sibling.number())
        };
        self.visible(shed.after).filter(|(key, ..)| is_moved(key)).map(|(key, _, row)| (key.clone(), row)).collect()
    }

    fn is_shed(&self, sequence: Sequence) -> bool {
        self.splits.sheds.iter().any(|shed| shed.after.0 + 1 == sequence.0)
    }
}

impl Model {
    /// None: the region is no sibling.
    pub(crate) fn birth(&self, region: RegionId) -> Option<&Birth> {
        self.region(region)?.splits.birth.as_ref()
    }

    /// The split in which the parent of `sibling` has shed its rows.
    pub(crate) fn shed_to(&self, sibling: RegionId) -> Option<Shed> {
        let sheds = &self.region(self.birth(sibling)?.parent)?.splits.sheds;
        sheds.iter().find(|shed| shed.sibling == sibling).copied()
    }

    /// Whether `region` is a sibling whose leg goes on from C, without a fill of its own.
    pub(crate) fn is_heir(&self, leg: LegId, region: RegionId) -> bool {
        self.birth(region).is_some_and(|birth| birth.legs.get(&leg) == Some(&true))
    }

    /// Whether `region` holds its own rows when regions have these `states`. A sibling does not before the split.
    pub(crate) fn is_born(&self, region: RegionId, states: &dyn Fn(RegionId) -> Sequence) -> bool {
        let Some(birth) = self.birth(region) else { return true };
        let has_shed = self.shed_to(region).is_some_and(|shed| states(birth.parent) > shed.after);
        has_shed || birth.opened.is_some_and(|opened| states(region) > opened)
    }

    /// Visits the rows of `table` at these `states` of its regions. Only the owner of a key counts.
    pub(crate) fn each_row(
        &self,
        table: &TableDef,
        states: &dyn Fn(RegionId) -> Sequence,
        each: &mut dyn FnMut(&Key, &Row),
    ) {
        let ids = || table.regions.iter().map(|def| def.id);
        let born = BTreeSet::from_iter(ids().filter(|id| self.is_born(*id, states)));
        // An open sibling may take writes before its parent has shed.
        let is_ahead = |id: &RegionId| {
            self.birth(*id).is_some_and(|birth| self.shed_to(*id).is_none_or(|shed| states(birth.parent) <= shed.after))
        };
        let ahead = Vec::from_iter(born.iter().copied().filter(is_ahead));
        for (id, region) in born.iter().filter_map(|id| Some((*id, self.region(*id)?))) {
            region.each_visible(states(id).max(region.copied_until().unwrap_or_default()), &mut |key, row| {
                if !ahead.iter().any(|sibling| *sibling > id && self.belongs_to(*sibling, key)) {
                    each(key, row);
                }
            });
        }
    }

    /// The versions of `key` in `first` and in the siblings that it has moved to, oldest first. `of` lists those of a region.
    pub(crate) fn versions_of(
        &self,
        first: RegionId,
        key: &Key,
        of: impl Fn(&RegionModel) -> Vec<(Sequence, Option<Row>)>,
    ) -> Vec<(Stamp, Option<Row>)> {
        let later = self.open_siblings(first.table()).filter(|id| *id > first && self.belongs_to(*id, key));
        let mut all = Vec::new();
        for (id, region) in [first].into_iter().chain(later).filter_map(|id| Some((id, self.region(id)?))) {
            let copied = region.copied_until();
            all.extend(copied.map(|sequence| ((id, sequence), region.row_at(key, sequence))));
            let own =
                of(region).into_iter().filter(|(sequence, _)| Some(*sequence) > copied && !region.is_shed(*sequence));
            all.extend(own.map(|(sequence, row)| ((id, sequence), row)));
        }
        all
    }

    fn open_siblings(&self, table: TableId) -> impl Iterator<Item = RegionId> {
        let regions = self.table(table).into_iter().flat_map(|table| &table.regions).map(|def| def.id);
        regions.filter(|id| self.birth(*id).is_some_and(|birth| birth.opened.is_some()))
    }

    /// Whether the split that made `sibling` has given it `key`.
    fn belongs_to(&self, sibling: RegionId, key: &Key) -> bool {
        let known = self.birth(sibling).zip(self.region(sibling).and_then(RegionModel::newest));
        known.is_some_and(|(birth, schema)| region_of(schema, key, birth.regions) == sibling.number())
    }
}
