//! The unique indexes of a region: how far their checks are, and which rows have equal values.

use std::collections::BTreeMap;

use engine::region::command::Outcome;
use engine::region::unique::{CheckStep, Finding};
use engine::types::{IndexDef, IndexId, Key, Schema, Sequence, Value};

use super::{Backfilled, RegionModel, Row};

/// The check that ends the fill of a unique index, as the log reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Check {
    Open,
    Passed,
    Failed,
}

/// Rows with one value of an index.
#[derive(Clone, Debug)]
pub(crate) struct Duplicate {
    /// The schema of the rows.
    pub schema: Schema,
    pub index: IndexDef,
    pub value: Vec<Value>,
    /// At least two, ordered by their cells.
    pub rows: Vec<Row>,
}

/// The cells of `row` in the columns of `index`. None: one is NULL, so the row equals no other.
pub(crate) fn value_of(index: &IndexDef, row: &Row) -> Option<Vec<Value>> {
    index.columns.iter().map(|column| row.get(column).filter(|cell| !cell.is_null()).cloned()).collect()
}

impl RegionModel {
    /// The fill of `index`, also after the index was dropped.
    pub(crate) fn backfill(&self, index: IndexId) -> Option<&Backfilled> {
        self.backfills.get(&index)
    }

    /// None: the region has never had such a unique index.
    pub(crate) fn check_of(&self, index: IndexId) -> Option<Check> {
        self.backfills.get(&index)?.check
    }

    /// Whether the region has no more work for the fill of `index`.
    pub(crate) fn has_ended_fill(&self, index: IndexId) -> bool {
        self.has_indexed(index, None) && self.check_of(index) != Some(Check::Open)
    }

    /// Whether the row of `key` has an entry now, if no write has followed the sequence `upto`.
    pub(crate) fn has_entry(&self, index: IndexId, key: &Key, upto: Sequence) -> bool {
        self.backfills.get(&index).is_some_and(|at| {
            let is_written = || self.history(key).any(|(sequence, _)| at.since < sequence && sequence <= upto);
            at.is_through || Some(key) <= at.cursor.as_ref() || is_written()
        })
    }

    /// The values of `index` that several rows have now, in ascending order.
    pub(crate) fn duplicates(&self, index: &IndexDef) -> impl Iterator<Item = Duplicate> {
        let mut by_value: BTreeMap<Vec<Value>, Vec<Row>> = BTreeMap::new();
        self.each_visible(self.sequence, &mut |_, row| {
            if let Some(value) = value_of(index, row) {
                by_value.entry(value).or_default().push(row.clone());
            }
        });
        by_value.into_iter().filter(|(_, rows)| rows.len() > 1).filter_map(move |(value, mut rows)| {
            rows.sort_unstable();
            Some(Duplicate { schema: self.newest()?.clone(), index: index.clone(), value, rows })
        })
    }

    /// The region is about to get the indexes of `schema`.
    pub(super) fn exchange_indexes(&mut self, schema: &Schema) {
        let before = self.newest().map_or(Vec::new(), |newest| newest.indexes().to_vec());
        let lacks = |indexes: &[IndexDef], index: &IndexDef| indexes.iter().all(|other| other.id != index.id);
        for dropped in before.iter().filter(|index| index.is_unique && lacks(schema.indexes(), index)) {
            self.keep_duplicate(dropped);
        }
        for added in schema.indexes().iter().filter(|index| index.is_unique && lacks(&before, index)) {
            let fill = Backfilled { since: self.sequence, check: Some(Check::Open), ..Backfilled::default() };
            self.backfills.insert(added.id, fill);
        }
    }

    pub(super) fn follow_check(&mut self, step: &CheckStep, outcome: &Outcome) {
        let check = match outcome {
            Err(_) => Check::Failed,
            Ok(answer) if answer.rows > 0 && step.finding == Finding::End => Check::Passed,
            Ok(_) => return,
        };
        self.backfills.entry(step.index).or_default().check = Some(check);
        let index = self.newest().and_then(|schema| schema.indexes().iter().find(|index| index.id == step.index));
        if let (Some(index), Check::Failed) = (index.cloned(), check) {
            self.keep_duplicate(&index);
        }
    }

    fn keep_duplicate(&mut self, index: &IndexDef) {
        let least = self.duplicates(index).next();
        let kept = &mut self.backfills.entry(index.id).or_default().duplicate;
        *kept = kept.take().or(least);
    }
}
