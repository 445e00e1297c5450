//! Decides from the model which writes and fills a unique index must fail, and which it must not.
//!
//! # Invariants
//!
//! * A write is refused exactly if it gives a row a new value that another row with an entry has afterwards.
//! * A check fails exactly if several rows have its suspect value. A region passes only without any duplicate.
//! * An index becomes ready only if all regions have passed, and fails only if one has failed.
//! * When the undoing of a failed index has ended, no region has the index. The oracle `leaks` checks its files.
//!
//! Does not check: the text of an error, which golden scripts do.

use std::collections::{BTreeMap, BTreeSet};

use engine::Error;
use engine::catalog::TableDef;
use engine::error::Invalid;
use engine::meta::MetaState;
use engine::protocol::region::WriteRequest;
use engine::region::command::{Command, decode_outcome};
use engine::region::unique::{CheckStep, Finding};
use engine::types::{
    IndexDef, IndexId, Key, MergeMode, Op, ProcedureId, RegionId, RequestId, Schema, TableId, decode_batch, encode_key,
    encode_keys,
};

use super::NAME;
use crate::facts::Model;
use crate::facts::log::Entry;
use crate::facts::rows::unique::{Check, Duplicate, value_of};
use crate::facts::rows::{RegionModel, Row, row_at};
use crate::oracle::checks::{Checked, Checks, HELD};
use crate::oracle::evidence::{duplicate_lines, list, row_text};
use crate::oracle::{Rewind, Violation, excuse, fail};

#[derive(Debug, Default)]
pub(super) struct Uniqueness {
    /// The log index of each refusal. A region repeats it for a resent request, whatever its rows are by then.
    refused: BTreeMap<(RegionId, RequestId), u64>,
    /// The jobs whose end has been checked, and whether that end was the end of an undoing.
    ended: BTreeSet<(ProcedureId, bool)>,
}

/// The row of each key after a write. None: it is deleted.
type Written = BTreeMap<Key, Option<Row>>;

impl Uniqueness {
    /// Checks a new entry of a region. The model has applied it.
    pub(super) fn check_entry(&mut self, model: &Model, entry: &Entry, checks: &mut Checks) -> Result<(), Violation> {
        let Some((rows, schema)) = model.region(entry.region).and_then(|rows| Some((rows, rows.newest()?))) else {
            return Ok(());
        };
        let checked = match entry.command() {
            Some(Command::Write { write, .. }) => self.check_write(rows, schema, entry, write),
            Some(Command::CheckUnique(step)) => check_step(rows, schema, entry, step),
            _ => None,
        };
        checked.map_or(Ok(()), |checked| checks.conclude(NAME, checked))
    }

    /// Checks each fill of a unique index that meta has ended since the last call.
    pub(super) fn check_catalog(
        &mut self,
        model: &Model,
        meta: &MetaState,
        rewound: &BTreeSet<TableId>,
        checks: &mut Checks,
    ) -> Result<(), Violation> {
        let mut conclude = |table: &TableDef, name: &str, signature: &str, wrong: Vec<RegionId>| {
            let checked = match excuse::rewound_index(rewound, table.id) {
                _ if wrong.is_empty() => HELD,
                Some(skip) => Ok(Some(skip)),
                None => {
                    fail(NAME, signature, [format!("index {name} of {}, in the regions {}", table.name, list(wrong))])
                }
            };
            checks.conclude(NAME, checked)
        };

        for table in meta.tables() {
            for index in table.schema.indexes().iter().filter(|index| index.is_unique) {
                let ready = table.indexes.get(&index.id).filter(|state| state.is_ready);
                if ready.is_some_and(|state| self.ended.insert((state.job, false))) {
                    // The model has no rows of a region without entries. Such a region was created with the index.
                    let open = regions_where(model, table, |rows| rows.check_of(index.id) != Some(Check::Passed));
                    conclude(table, &index.name, "a unique index is ready before its check has passed", open)?;
                }
            }
        }

        for failed in meta.failed_indexes() {
            let Some(table) = meta.table_by_id(failed.table) else { continue };
            if self.ended.insert((failed.job, false)) {
                let sound = regions_where(model, table, |rows| rows.check_of(failed.id) != Some(Check::Failed));
                let wrong = if sound.len() == table.regions.len() { sound } else { Vec::new() };
                conclude(table, &failed.name, "the fill of a unique index fails without a duplicate", wrong)?;
            }
            if failed.undoing.is_none() && self.ended.insert((failed.job, true)) {
                let left = regions_where(model, table, |rows| definition(rows.newest(), failed.id).is_some());
                conclude(table, &failed.name, "the entries of a failed index outlive its undoing", left)?;
            }
        }
        Ok(())
    }

    /// The region may decide the lost requests again.
    pub(super) fn rewind(&mut self, rewind: &Rewind<'_>) {
        self.refused.retain(|(region, _), index| *region != rewind.region || *index < rewind.first);
    }

    /// None: no unique index has decided this entry.
    fn check_write(
        &mut self,
        rows: &RegionModel,
        schema: &Schema,
        entry: &Entry,
        write: &WriteRequest,
    ) -> Option<Checked> {
        let refusal = decode_outcome(&entry.outcome).err();
        let refusal = refusal.filter(|err| matches!(err, Error::Invalid { code: Invalid::UniqueViolation, .. }));
        let unique = Vec::from_iter(schema.indexes().iter().filter(|index| index.is_unique));
        if refusal.is_none() && (unique.is_empty() || entry.sequence == entry.before) {
            return None;
        }
        if let (Some(request), Some(_)) = (write.request, &refusal)
            && *self.refused.entry((entry.region, request)).or_insert(entry.id.index) < entry.id.index
        {
            return None;
        }

        let written = written(rows, schema, entry, write);
        let duplicate = unique.iter().find_map(|index| made_duplicate(rows, schema, entry, index, &written));
        let mut evidence = vec![format!("entry {} of region {}", entry.id, entry.region)];
        Some(match (duplicate, refusal) {
            (Some(_), Some(_)) | (None, None) => HELD,
            (Some(duplicate), None) => {
                evidence.extend(duplicate_lines(&duplicate));
                fail(NAME, "a write makes a duplicate in a unique index", evidence)
            }
            (None, Some(refusal)) => {
                let puts = written.values().flatten().take(5).map(|row| row_text(Some(schema), row));
                evidence.extend([format!("it is refused: {refusal}"), format!("its first rows: {}", list(puts))]);
                fail(NAME, "a unique index refuses a write that makes no duplicate", evidence)
            }
        })
    }
}

/// What `write` leaves under its keys, if it is applied.
fn written(rows: &RegionModel, schema: &Schema, entry: &Entry, write: &WriteRequest) -> Written {
    let batch = decode_batch(&write.rows, &schema.to_arrow()).expect("a judged write has rows of its table");
    let mut written = Written::new();
    for (number, key) in encode_keys(&batch, &schema.key()).into_iter().enumerate() {
        let row = written.entry(key).or_insert_with_key(|key| rows.row_at(key, entry.before));
        let new = row_at(schema, &batch, number);
        *row = match row.as_ref() {
            _ if write.ops.get(number) == Some(&(Op::Delete as u8)) => None,
            Some(old) if schema.options().merge_mode == MergeMode::LastNonNull => {
                let cells = new.iter().map(|(id, cell)| (*id, if cell.is_null() { &old[id] } else { cell }.clone()));
                Some(Row::new(cells.collect()))
            }
            _ => Some(new),
        };
    }
    written
}

/// A value of `index` that the write gives to a row, and that another row with an entry has afterwards.
fn made_duplicate(
    rows: &RegionModel,
    schema: &Schema,
    entry: &Entry,
    index: &IndexDef,
    written: &Written,
) -> Option<Duplicate> {
    let puts = || written.iter().filter_map(|(key, row)| Some((key, row.as_ref()?)));
    let former = |key: &Key| value_of(index, &rows.row_at(key, entry.before)?);
    let new = puts().filter_map(|(key, row)| value_of(index, row).filter(|value| former(key).as_ref() != Some(value)));
    let mut holders: BTreeMap<_, Vec<Row>> = new.map(|value| (value, Vec::new())).collect();
    if holders.is_empty() {
        return None;
    }

    let mut count =
        |row: &Row| value_of(index, row).and_then(|value| holders.get_mut(&value).map(|all| all.push(row.clone())));
    puts().for_each(|(_, row)| _ = count(row));
    rows.each_visible(entry.before, &mut |key, row| {
        if !written.contains_key(key) && rows.has_entry(index.id, key, entry.before) {
            count(row);
        }
    });
    let (value, rows) = holders.into_iter().find(|(_, rows)| rows.len() > 1)?;
    Some(Duplicate { schema: schema.clone(), index: index.clone(), value, rows })
}

/// None: the step decides nothing.
fn check_step(rows: &RegionModel, schema: &Schema, entry: &Entry, step: &CheckStep) -> Option<Checked> {
    let (index, outcome) = (definition(Some(schema), step.index)?, decode_outcome(&entry.outcome));
    let types = Vec::from_iter(schema.indexed_columns(index).map(|column| column.column_type));
    let duplicate = match (&step.finding, &outcome) {
        (_, Ok(answer)) if answer.rows == 0 => return None,
        (Finding::Distinct(_), Ok(_)) => return None,
        (Finding::Suspect(value), _) => rows.duplicates(index).find(|one| encode_key(&one.value, &types) == *value),
        (Finding::End, Ok(_)) => rows.duplicates(index).next(),
        (Finding::Distinct(_) | Finding::End, Err(_)) => None,
    };

    let mut evidence = vec![format!("entry {} of region {}", entry.id, entry.region)];
    Some(match (duplicate, outcome) {
        (Some(_), Err(_)) | (None, Ok(_)) => HELD,
        (Some(duplicate), Ok(_)) => {
            evidence.extend(duplicate_lines(&duplicate));
            fail(NAME, "the fill of a unique index misses a duplicate", evidence)
        }
        (None, Err(error)) => {
            evidence.push(format!("no two rows have the value of this error: {error}"));
            fail(NAME, "the fill of a unique index fails without a duplicate", evidence)
        }
    })
}

fn definition(schema: Option<&Schema>, index: IndexId) -> Option<&IndexDef> {
    schema?.indexes().iter().find(|def| def.id == index)
}

/// The regions of `table` that have entries, and whose rows pass `test`.
fn regions_where(model: &Model, table: &TableDef, test: impl Fn(&RegionModel) -> bool) -> Vec<RegionId> {
    table.regions.iter().map(|def| def.id).filter(|id| model.region(*id).is_some_and(&test)).collect()
}
