//! Checks the answers to clients against the applied log, key by key.
//!
//! # Invariants
//!
//! * A read returns an applied version, no older than any that was acknowledged or read before the read began.
//!   `read_staleness` moves that moment back.
//! * An acknowledged write is in the log.
//! * At the end, each table equals the model.
//!
//! Workloads must write distinct versions of a key, with one open statement per key. Across an ALTER, only the common
//! columns are compared.
//!
//! Does not check: the order between keys, or a write with an unknown outcome until a client reads it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::catalog::TableDef;
use engine::meta::MetaState;
use engine::types::{Key, MergeMode, RegionId, Schema, TableId};

use super::checks::Checks;
use super::evidence::{first_difference, key_text, pairs, row_text, rows_diff, schema_of};
use super::{Context, Notice, Oracle, Violation, fail, violation};
use crate::facts::Model;
use crate::facts::rows::split::Stamp;
use crate::facts::rows::{Row, agree};
use crate::outcome::item::{Item, Part};
use crate::text::counted;

pub(crate) const NAME: &str = "clients";

/// Evidence lists this many of a key's latest versions.
const VERSIONS: usize = 4;

/// See the module.
#[derive(Default)]
pub(crate) struct ClientOracle {
    /// The versions of each key that a client has seen, and since when. The newest is last.
    floors: BTreeMap<(RegionId, Key), Vec<(Duration, Stamp)>>,
    /// The tables with a region that has lost entries.
    rewound: BTreeSet<TableId>,
    pub(crate) checks: Checks,
    /// A read by key has returned a row.
    pub(crate) has_compared_a_row: bool,
}

impl Oracle for ClientOracle {
    fn name(&self) -> &'static str {
        NAME
    }

    fn on_notice(&mut self, _: &Context<'_>, notice: Notice<'_>) -> Result<(), Violation> {
        if let Notice::EntriesLost(rewind) = notice {
            self.rewound.insert(rewind.region.table());
            for floors in self.floors.values_mut() {
                floors.retain(|(_, (region, sequence))| *region != rewind.region || *sequence <= rewind.sequence);
            }
        }
        Ok(())
    }

    fn evaluations(&self) -> u64 {
        self.checks.ran(NAME)
    }

    fn checks(&self, _: &MetaState, _: &Model) -> Checks {
        self.checks.clone()
    }
}

impl ClientOracle {
    /// How reports name it.
    pub(crate) const NAME: &str = NAME;

    /// The oldest version of `key` that a read may return if it begins `at` this time.
    pub(crate) fn floor(&self, region: RegionId, key: &Key, at: Duration) -> Stamp {
        let floors = self.floors.get(&(region, key.clone())).map_or(&[][..], Vec::as_slice);
        floors.iter().rev().find(|(since, _)| *since <= at).map_or(Stamp::default(), |(_, stamp)| *stamp)
    }

    /// A write of `row` (none: a delete) under `key` was acknowledged.
    pub(crate) fn acknowledged(
        &mut self,
        model: &Model,
        now: Duration,
        region: RegionId,
        key: &Key,
        row: Option<&Row>,
    ) -> Result<(), Violation> {
        let written = history(model, region, key).into_iter().rfind(|(_, version)| same(version.as_ref(), row));
        let Some((stamp, _)) = written else {
            let written = format!("acknowledged: {}", shown(schema_of(model, region), row));
            let evidence = about_key(model, region, key, [written]);
            return self
                .checks
                .report(NAME, wrong_row("an acknowledged write is not in the log", evidence, region, key));
        };
        self.raise(now, region, key, stamp);
        self.checks.report(NAME, Ok(()))
    }

    /// A read of `key` that began when its floor was `floor` found `rows`.
    pub(crate) fn read(
        &mut self,
        model: &Model,
        now: Duration,
        region: RegionId,
        key: &Key,
        floor: Stamp,
        rows: &[(Key, Row)],
    ) -> Result<(), Violation> {
        let found = match rows {
            [] => None,
            [(_, row)] => Some(row),
            [(_, one), (_, other), ..] => {
                let read = |row| format!("read: {}", row_text(schema_of(model, region), row));
                let evidence = about_key(model, region, key, [read(one), read(other)]);
                return self
                    .checks
                    .report(NAME, wrong_row("a read by key returns several rows", evidence, region, key));
            }
        };

        self.has_compared_a_row |= found.is_some();

        // The read may have begun before a recovery lost the version of its floor.
        let floor = match self.rewound.contains(&region.table()) {
            true => floor.min(self.floor(region, key, now)),
            false => floor,
        };
        let nothing = (floor == Stamp::default() && found.is_none()).then_some(floor);
        let states = model.versions_of(region, key, |rows| rows.states(key).collect());
        let seen = states.into_iter().find(|(stamp, row)| *stamp >= floor && same(row.as_ref(), found));
        let Some(stamp) = seen.map(|(stamp, _)| stamp).or(nothing) else {
            let floor = stamp_text(region, floor);
            let read = format!("read: {}", shown(schema_of(model, region), found));
            let due = format!("a client had already seen version {floor}, so the read had to return it or a later one");
            let evidence = about_key(model, region, key, [read, due]);
            return self.checks.report(NAME, wrong_row("a read saw what it must not", evidence, region, key));
        };
        self.raise(now, region, key, stamp);
        self.checks.report(NAME, Ok(()))
    }

    /// At the end: `rows` were read from the whole `table`, which must hold `expected`.
    pub(crate) fn check_table(
        &mut self,
        table: &TableDef,
        expected: &[(Key, Row)],
        rows: &[(Key, Row)],
    ) -> Result<(), Violation> {
        let mut compared =
            ClientOracle::compare(Some(&table.schema), table.schema.options().merge_mode, expected, rows);
        if let Err(violation) = &mut compared {
            violation.evidence.insert(0, format!("table {}, read at the end of the run", table.name));
            let key = first_difference(pairs(expected), pairs(rows));
            violation.item = key.map(|key| Box::new(Item { part: Part::row(key), ..Item::default() }));
        }
        self.checks.report(NAME, compared)
    }

    /// As [`ClientOracle::check_table`], for a table without a key. A query does not show the row ids, so the other cells
    /// are compared.
    pub(crate) fn check_keyless_table(
        &mut self,
        table: &TableDef,
        expected: &[(Key, Row)],
        rows: &[Row],
    ) -> Result<(), Violation> {
        let shown = |row: &Row| {
            let cells =
                table.schema.visible_columns().filter_map(|column| Some((column.id, row.get(&column.id)?.clone())));
            Row::new(cells.collect())
        };
        // Each found row gets the id of an expected row with the same cells.
        let mut unmatched: BTreeMap<Row, Vec<&(Key, Row)>> = BTreeMap::new();
        expected.iter().for_each(|one| unmatched.entry(shown(&one.1)).or_default().push(one));
        let mut keyed = |row: &Row| unmatched.get_mut(row).and_then(Vec::pop).cloned();
        let found: Vec<(Key, Row)> =
            rows.iter().map(|row| keyed(row).unwrap_or_else(|| (Key::default(), row.clone()))).collect();
        self.check_table(table, expected, &found)
    }

    fn compare(
        schema: Option<&Schema>,
        mode: MergeMode,
        expected: &[(Key, Row)],
        rows: &[(Key, Row)],
    ) -> Result<(), Violation> {
        let diff = || rows_diff(schema, pairs(expected), pairs(rows));
        let [expected, found] = [expected, rows].map(Vec::from_iter).map(|mut rows| {
            rows.sort();
            rows
        });
        // A table that appends may have several rows for a key.
        let [expected, found] = [&expected, &found].map(|rows| Vec::from_iter(rows.chunk_by(|a, b| a.0 == b.0)));

        // If two regions got the same key, the model has it twice too.
        if let Some(rows) = found.iter().find(|rows| rows.len() > 1 && mode != MergeMode::Append) {
            let key = key_text(schema, &rows[0].0);
            let mut evidence = vec![format!("{} at key {key}", counted(rows.len() as u64, "row"))];
            evidence.extend(rows.iter().map(|(_, row)| row_text(schema, row)));
            return fail(NAME, "the table returns a row twice", evidence);
        }
        let mut later = found.iter();
        for rows in &expected {
            match later.find(|there| there[0].0 == rows[0].0) {
                Some(there) if there == rows => {}
                Some(there) if there.len() > rows.len() => return fail(NAME, "the table returns a row twice", diff()),
                _ => return fail(NAME, "the table does not hold what was written", diff()),
            }
        }
        if found.len() > expected.len() {
            return fail(NAME, "the table holds what nobody wrote", diff());
        }
        Ok(())
    }

    fn raise(&mut self, now: Duration, region: RegionId, key: &Key, stamp: Stamp) {
        let floors = self.floors.entry((region, key.clone())).or_insert_with(|| Vec::with_capacity(1));
        if floors.last().is_none_or(|(_, newest)| *newest < stamp) {
            floors.push((now, stamp));
        }
    }
}

fn wrong_row(signature: &str, evidence: Vec<String>, region: RegionId, key: &Key) -> Result<(), Violation> {
    Err(violation(NAME, signature, evidence).about(Item::of_region(region, Part::row(key))))
}

/// Whether a version equals the client's row, which may have an older schema. None is a tombstone.
pub(crate) fn same(version: Option<&Row>, known: Option<&Row>) -> bool {
    match (version, known) {
        (Some(version), Some(known)) => agree(version, known),
        (version, known) => version.is_none() && known.is_none(),
    }
}

/// The key, `lines`, and the key's latest versions in the log.
pub(crate) fn about_key(
    model: &Model,
    region: RegionId,
    key: &Key,
    lines: impl IntoIterator<Item = String>,
) -> Vec<String> {
    let schema = schema_of(model, region);
    let history = history(model, region, key);
    let older = history.len().saturating_sub(VERSIONS);
    let mut evidence = vec![format!("region {region}, key {}", key_text(schema, key))];
    evidence.extend(lines);
    evidence.push(match (history.len(), older) {
        (0, _) => "the log has no version of the key".to_string(),
        (all, 0) => format!("the log has {} of the key:", counted(all as u64, "version")),
        (all, _) => format!("the log has {all} versions of the key, the latest are:"),
    });
    let line = |(stamp, row): &(Stamp, Option<Row>)| {
        format!("  {} {}", stamp_text(region, *stamp), shown(schema, row.as_ref()))
    };
    evidence.extend(history[older..].iter().map(line));
    evidence
}

/// The written versions of `key`, from its `first` region on.
fn history(model: &Model, first: RegionId, key: &Key) -> Vec<(Stamp, Option<Row>)> {
    model.versions_of(first, key, |rows| rows.history(key).map(|(sequence, row)| (sequence, row.cloned())).collect())
}

fn stamp_text(first: RegionId, (region, sequence): Stamp) -> String {
    if region > first { format!("{sequence} of {region}") } else { sequence.to_string() }
}

fn shown(schema: Option<&Schema>, row: Option<&Row>) -> String {
    row.map_or_else(|| "no row".to_string(), |row| row_text(schema, row))
}

#[cfg(test)]
mod tests {
    use engine::types::Sequence;

    use super::*;

    #[test]
    fn a_read_that_may_be_stale_must_see_what_was_known_before() {
        let mut oracle = ClientOracle::default();
        let (region, key) = (RegionId::META, Key(vec![1].into()));
        let at = Duration::from_secs;
        for (time, sequence) in [(1, 5), (2, 9), (3, 7)] {
            oracle.raise(at(time), region, &key, (region, Sequence(sequence)));
        }
        let floors: Vec<u64> = (0..5).map(|time| oracle.floor(region, &key, at(time)).1.0).collect();
        assert_eq!(floors, [0, 5, 9, 9, 9]);
    }

    #[test]
    fn a_missing_row_and_a_strange_one_are_seen() {
        let rows = [1, 2].map(|key: u8| (Key(vec![key].into()), Row::default()));
        let end =
            |expected, found| ClientOracle::compare(None, MergeMode::LastRow, expected, found).unwrap_err().signature;
        assert_eq!(end(&rows[..], &rows[1..]), "the table does not hold what was written");
        assert_eq!(end(&rows[1..], &rows[..]), "the table holds what nobody wrote");
    }

    #[test]
    fn a_row_that_comes_twice_is_seen() {
        let row = |key: u8| (Key(vec![key].into()), Row::default());
        let rows = [row(1), row(2), row(1)];
        let mut oracle = ClientOracle::default();
        let violation = ClientOracle::compare(None, MergeMode::LastRow, &rows[..2], &rows).unwrap_err();
        assert_eq!(violation.signature, "the table returns a row twice");
        ClientOracle::compare(None, MergeMode::LastRow, &rows[..2], &rows[..2]).unwrap();
        // Though two regions were sent the same row.
        let violation = ClientOracle::compare(None, MergeMode::LastRow, &rows, &rows).unwrap_err();
        assert_eq!(violation.signature, "the table returns a row twice");
        ClientOracle::compare(None, MergeMode::Append, &rows, &rows).unwrap();
        let read =
            oracle.read(&Model::default(), Duration::ZERO, RegionId::META, &rows[0].0, Stamp::default(), &rows[..2]);
        assert_eq!(read.unwrap_err().signature, "a read by key returns several rows");
        assert_eq!(oracle.checks.ran(NAME), 1);
    }
}
