//! Checks a replica's indexes whenever the replica is [scanned](super::scans). Under `image_percent`, it also does so
//! when the replica completes an index.
//!
//! # Invariants
//!
//! * A complete index has exactly one entry for each row, with the row's sequence. In a view, only the rows that SELECT
//!   shows count.
//! * A lookup of a stored value, or of NULL, returns the model's rows.
//! * A scan of an index returns no entry twice.
//! * A [`unique`] index refuses the right writes, and its fill fails on the right rows.
//! * SHOW JOBS never overstates the progress of a backfill.
//!
//! Does not check: the entries of a filling index, which no request returns, or which index a query uses (golden
//! scripts do).

mod unique;

use std::collections::{BTreeMap, BTreeSet};

use engine::catalog::RegionDef;
use engine::event::Event;
use engine::meta::MetaState;
use engine::protocol::region::IndexCheck;
use engine::types::{
    ColumnId, IndexDef, Key, NodeId, RegionId, ReplicaId, Schema, Sequence, TableId, Value, decode_key, encode_key,
};

use self::unique::Uniqueness;
use super::checks::{Checks, HELD};
use super::evidence::{first_difference, key_text, list, pairs, rows_diff, schema_of, value_text};
use super::{Context, Job, Notice, Oracle, Scanned, Violation, excuse, fail, is_shown, violation};
use crate::facts::Model;
use crate::facts::rows::Row;
use crate::outcome::account::Skip;
use crate::outcome::item::{Item, Part};

pub(super) const NAME: &str = "indexes";

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct IndexOracle {
    pub(crate) checks: Checks,
    is_due: bool,
    /// By table and name: whether each comparison of the index's entries with its rows came out right.
    compared: BTreeMap<(TableId, String), bool>,
    /// By replica and name: the wrong entries that the last failed check of an index reported, as evidence.
    wrong: BTreeMap<(ReplicaId, String), Vec<String>>,
    /// The first wrong entry that the last failed check of any index reported.
    pub(crate) wrong_item: Option<Item>,
    /// The tables with a region that a recovery has set back. A job that has ended stays ready.
    rewound: BTreeSet<TableId>,
    unique: Uniqueness,
}

impl Oracle for IndexOracle {
    fn name(&self) -> &'static str {
        NAME
    }

    fn on_event(&mut self, context: &Context<'_>, event: &Event) -> Result<(), Violation> {
        if let Event::IndexComplete { .. } = event {
            self.note_complete();
        }
        if let Event::IndexDiffers { region, replica, index, missing, stray } = event
            && let Some(schema) = schema_of(context.model, *region)
            && let Some(index) = schema.indexes().iter().find(|known| known.id == *index)
        {
            let key = missing.iter().chain(stray).next().and_then(|(entry, _)| row_key(schema, index, entry));
            let part = key.map(|key| Part::IndexEntry { index: index.name.clone(), key });
            self.wrong_item = part.map(|part| Item::of_replica(context.node, *replica, part));
            let missing = missing.iter().map(|entry| format!("- missing entry: {}", entry_text(schema, index, entry)));
            let stray = stray.iter().map(|entry| format!("+ stray entry:   {}", entry_text(schema, index, entry)));
            self.wrong.insert((*replica, index.name.clone()), missing.chain(stray).collect());
        }
        let entry = context.model.log.new_entry(event);
        entry.map_or(Ok(()), |entry| self.unique.check_entry(context.model, entry, &mut self.checks))
    }

    fn on_notice(&mut self, context: &Context<'_>, notice: Notice<'_>) -> Result<(), Violation> {
        match notice {
            Notice::EntriesLost(rewind) => {
                self.rewound.insert(rewind.region.table());
                self.unique.rewind(rewind);
                Ok(())
            }
            Notice::MetaApplied(.., meta) => {
                self.unique.check_catalog(context.model, meta, &self.rewound, &mut self.checks)
            }
            _ => Ok(()),
        }
    }

    fn evaluations(&self) -> u64 {
        self.checks.ran(NAME)
    }

    fn is_required(&self, contents: super::Contents) -> bool {
        contents.indexes
    }

    fn checks(&self, _: &MetaState, _: &Model) -> Checks {
        self.checks.clone()
    }
}

impl IndexOracle {
    /// How reports name it.
    pub(crate) const NAME: &str = NAME;

    /// A replica has completed an index.
    pub(crate) fn note_complete(&mut self) {
        self.is_due = true;
    }

    /// Whether any index was completed.
    pub(crate) fn is_due(&self) -> bool {
        self.is_due
    }

    /// Whether the index had exactly the entries of its rows each time; none if it was never compared.
    pub(crate) fn was_right(&self, table: TableId, name: &str) -> Option<bool> {
        self.compared.get(&(table, name.to_string())).copied()
    }

    /// Checks the entries of an index.
    pub(crate) fn judge_entries(
        &mut self,
        name: &str,
        node: NodeId,
        replica: ReplicaId,
        found: &IndexCheck,
    ) -> Result<(), Violation> {
        let IndexCheck { region, rows, missing, extra } = found;
        let is_right = (*missing, *extra) == (0, 0);
        *self.compared.entry((region.table(), name.to_string())).or_insert(true) &= is_right;
        if is_right {
            return self.checks.report(NAME, Ok(()));
        }
        let whose = format!("index {name} in replica {replica} of {region} on {node}");
        let what = format!("rows: {rows}, rows without an entry: {missing}, entries without a row: {extra}");
        let mut entries = self.wrong.remove(&(replica, name.to_string())).unwrap_or_default();
        let unlisted = (missing + extra).saturating_sub(entries.len() as u64);
        if unlisted > 0 && !entries.is_empty() {
            entries.push(format!("  .. and {unlisted} more"));
        }
        let evidence = [vec![whose, what], entries].concat();
        let found = violation(NAME, "an index has other entries than its table has rows", evidence);
        self.checks.report(NAME, Err(found.about(self.wrong_item.take())))
    }

    /// The wrong entries that a client's CHECK INDEX has found. Its result has only their number.
    pub(crate) fn wrong_entries(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for ((replica, name), entries) in &self.wrong {
            lines.push(format!("the first wrong entries of index {name} in replica {replica}:"));
            lines.extend_from_slice(entries);
        }
        lines
    }

    /// Checks a lookup of `value` in `column` through the index `name`.
    pub(crate) fn judge_read(
        &mut self,
        model: &Model,
        name: &str,
        (column, value): (ColumnId, &Value),
        scanned: &Scanned,
    ) -> Result<(), Violation> {
        let schema = schema_of(model, scanned.region);
        let has_entry = |row: &Row| schema.is_none_or(|schema| is_shown(schema, row));
        let Some((mut what, key)) = differs(model, (column, value), scanned, &has_entry) else {
            return self.checks.report(NAME, Ok(()));
        };
        what.insert(0, format!("a lookup in the index {name}"));
        let part = key.map(|key| Part::IndexEntry { index: name.to_string(), key });
        let item = part.map(|part| Item::of_replica(scanned.node, scanned.replica, part));
        self.checks.report(NAME, Err(violation(NAME, "an index finds other rows than there are", what).about(item)))
    }

    /// Checks a row of SHOW JOBS for an index. If several indexes have had its name, the furthest counts.
    pub(crate) fn judge_job(&mut self, model: &Model, job: &Job) -> Result<(), Violation> {
        let Some((name, table)) = job.object.split_once(" on ") else { return Ok(()) };
        let mut of_name = model.tables().filter(|known| known.name == table);
        let Some(table) = of_name.next() else { return Ok(()) };
        if of_name.next().is_some() {
            return self.checks.conclude(NAME, Ok(Some(Skip::Ambiguous)));
        }

        let regions = || table.regions.iter().filter_map(|region| model.region(region.id));
        let rows: u64 = regions().filter_map(|region| region.backfills(name).map(|one| one.rows).max()).sum();
        // A region without entries has only the indexes that it was created with.
        let is_through = |def: &&RegionDef| match model.region(def.id) {
            Some(region) => region.backfills(name).any(|one| one.is_through),
            None => table.schema.version == 1,
        };
        let through = table.regions.iter().filter(is_through).count();
        let is_ready = job.state == "ready";
        let is_early = is_ready && through < table.regions.len();
        let excused = excuse::rewound_index(&self.rewound, table.id);
        let signature = if is_ready != (job.percent == 100) || job.rows_done > job.rows {
            "a backfill's progress contradicts itself"
        } else if job.rows_done > rows || job.regions_done > through as u64 || is_early && excused.is_none() {
            "a backfill is said to be further than it is"
        } else {
            return self.checks.conclude(NAME, if is_early { Ok(excused) } else { HELD });
        };
        let truth =
            format!("the logs have {rows} indexed rows, and {through} of {} regions are done", table.regions.len());
        self.checks.report(NAME, fail(NAME, signature, [job.to_string(), truth]))
    }

    /// A value that some row of the region has in `column` at `sequence`: the row in the middle of those that count.
    pub(crate) fn value_of(
        model: &Model,
        region: RegionId,
        column: ColumnId,
        sequence: Sequence,
        counts: &dyn Fn(&Row) -> bool,
    ) -> Option<Value> {
        let model = model.region(region)?;
        let mut rows: Vec<Row> = Vec::new();
        model.each_visible(sequence, &mut |_, row| rows.extend(counts(row).then(|| row.clone())));
        rows.get(rows.len() / 2)?.get(&column).cloned()
    }
}

/// The key of the row that an entry of `index` is for.
fn row_key(schema: &Schema, index: &IndexDef, entry: &Key) -> Option<Key> {
    let of_index = schema.of_index(index);
    let types: Vec<_> = of_index.columns().iter().map(|column| column.column_type).collect();
    let (values, indexed) = (decode_key(entry, &types).ok()?, index.columns.len());
    Some(encode_key(values.get(indexed..)?, types.get(indexed..)?))
}

/// `city = 'Oslo', key (7), written at s12`
fn entry_text(schema: &Schema, index: &IndexDef, (entry, sequence): &(Key, Sequence)) -> String {
    let types: Vec<_> = schema.of_index(index).columns().iter().map(|column| column.column_type).collect();
    let Ok(values) = decode_key(entry, &types) else {
        return format!("{}, written at {sequence}", key_text(None, entry));
    };
    let mut cells = values.iter().zip(types).map(|(value, column_type)| value_text(value, column_type));
    let indexed =
        list(schema.indexed_columns(index).zip(&mut cells).map(|(column, cell)| format!("{} = {cell}", column.name)));
    format!("{indexed}, key ({}), written at {sequence}", list(cells))
}

/// How the scanned rows differ from the model's rows with `value` in `column`, if they do, and the first such key.
/// Only the rows that count are compared.
pub(super) fn differs(
    model: &Model,
    (column, value): (ColumnId, &Value),
    scanned: &Scanned,
    counts: &dyn Fn(&Row) -> bool,
) -> Option<(Vec<String>, Option<Key>)> {
    let Scanned { region, replica, node, sequence, version, rows } = scanned;
    let model = model.region(*region)?;
    let has = |row: &Row| row.get(&column) == Some(value) && counts(row);
    let mut expected = Vec::new();
    model.each_visible(*sequence, &mut |key, row| {
        if has(row) {
            expected.push((key.clone(), row.clone()));
        }
    });
    // A region may return extra rows, because DataFusion applies the filter again.
    let found = rows.iter().map(|(key, row)| (key.clone(), model.carried(row.clone(), *version)));
    let found: Vec<_> = found.filter(|(_, row)| has(row)).collect();
    if found == expected {
        return None;
    }
    let schema = model.newest();
    let of_column = schema.into_iter().flat_map(|schema| schema.columns()).find(|known| known.id == column);
    let value = of_column.map_or_else(|| value.to_string(), |known| value_text(value, known.column_type));
    let whose = format!("replica {replica} of {region} on {node}, read at {sequence} for the value {value}");
    let key = first_difference(pairs(&expected), pairs(&found)).cloned();
    Some(([vec![whose], rows_diff(schema, pairs(&expected), pairs(&found))].concat(), key))
}

#[cfg(test)]
mod tests {
    use engine::types::{ColumnType, IndexId, encode_key};

    use super::*;
    use crate::facts::testing::table;

    #[test]
    fn an_entry_is_shown_as_its_indexed_values_and_its_key() {
        let columns = vec![ColumnId(2)];
        let index = IndexDef {
            id: IndexId(1),
            name: "i".into(),
            columns,
            is_unique: false,
            is_paused: false,
            rate_limit: None,
        };
        let text = |key: Key| entry_text(&table().schema, &index, &(key, Sequence(12)));
        let key = encode_key(&[Value::Null, Value::Int(7)], &[ColumnType::Int64; 2]);
        assert_eq!(text(key), "n = NULL, key (7), written at s12");
        assert_eq!(text(Key(vec![7].into())), "(x'07'), written at s12");
    }

    fn check(missing: u64, extra: u64) -> Result<(), Violation> {
        let found = IndexCheck { region: RegionId::new(TableId(1), 0), rows: 3, missing, extra };
        IndexOracle::default().judge_entries("i", NodeId(1), ReplicaId(4), &found)
    }

    #[test]
    fn an_entry_that_is_missing_or_too_much_is_told() {
        assert_eq!(check(0, 0), Ok(()));
        for (missing, extra) in [(1, 0), (0, 1)] {
            let violation = check(missing, extra).unwrap_err();
            assert_eq!(violation.signature, "an index has other entries than its table has rows");
        }
    }
}
