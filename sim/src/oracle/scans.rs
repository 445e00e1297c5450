//! Compares full scans of a replica with the model, after each flush, compaction, install and open, and at calm. A scan
//! reads the newest sequence, the pinned ones, and a sample of the others once versions have been dropped.
//!
//! # Invariants
//!
//! * The schema, the rows at a sequence, the changes between two sequences and a filtered scan all equal the model.
//! * A new leader's first answer has each entry that any replica had applied when it was asked.
//! * A read of one column has the cells of the model's rows.
//! * Undamaged data and pinned sequences are readable. At calm, a region has exactly the pins in its log.
//! * After a truncation no older file is read, unless a sequence was pinned.
//!
//! An empty scan of an empty region does not count as a check.
//!
//! A large region is scanned less often. With `scan_percent`, a run can fail long after its first wrong state. A sweep
//! repeats such a failure with all scans, in a directory that ends in `all-scans`.
//!
//! Does not check: a view that is filling or has failed, and so refuses the scan.

use std::collections::BTreeSet;

use engine::meta::MetaState;
use engine::protocol::region::{ReplicaStatus, SstStatus};
use engine::types::{Column, ColumnId, Key, MergeMode, NodeId, RegionId, ReplicaId, Sequence, Value};

use super::checks::Checks;
use super::evidence::{first_difference, key_text, list, row_text, rows_diff, schema_of, value_text};
use super::{Context, Notice, Oracle, Violation, fail, indexes, violation};
use crate::facts::Model;
use crate::facts::rows::{RegionModel, Row};
use crate::outcome::account::{SCANS, Skip};
use crate::outcome::item::{Item, Part};

pub(crate) const NAME: &str = SCANS;

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct ScanOracle {
    pub(crate) checks: Checks,
    /// The regions that a recovery has set back.
    rewound: BTreeSet<RegionId>,
    /// A full scan has returned a row.
    pub(crate) has_compared_a_row: bool,
}

/// All that a replica returned.
#[derive(Clone, Debug)]
pub(crate) struct Scanned {
    /// Its group.
    pub region: RegionId,
    /// The replica.
    pub replica: ReplicaId,
    /// Where it is.
    pub node: NodeId,
    /// As of which sequence it was read.
    pub sequence: Sequence,
    /// The version of its columns.
    pub version: u64,
    /// The rows, in the order of the scan.
    pub rows: Vec<(Key, Row)>,
}

impl Scanned {
    /// The row with this key, as the scan has read it.
    fn row(&self, key: Key) -> Item {
        Item::of_replica(self.node, self.replica, Part::Row { key, read_at: Some(self.sequence) })
    }
}

impl Oracle for ScanOracle {
    fn name(&self) -> &'static str {
        NAME
    }

    fn on_notice(&mut self, _: &Context<'_>, notice: Notice<'_>) -> Result<(), Violation> {
        if let Notice::EntriesLost(rewind) = notice {
            self.rewound.insert(rewind.region);
        }
        Ok(())
    }

    fn evaluations(&self) -> u64 {
        self.checks.ran(NAME)
    }

    fn is_required(&self, contents: super::Contents) -> bool {
        // A run without rows still shows something if it has a view: that the view can be created and read.
        contents.rows || !contents.views
    }

    fn checks(&self, _: &MetaState, _: &Model) -> Checks {
        self.checks.clone()
    }
}

impl ScanOracle {
    /// Checks a scan that filters for `value` in `column`.
    pub(crate) fn judge_some(
        &mut self,
        model: &Model,
        (name, column, value): (&str, ColumnId, &Value),
        scanned: &Scanned,
    ) -> Result<(), Violation> {
        let Some((mut what, key)) = indexes::differs(model, (column, value), scanned, &|_| true) else {
            return self.checks.report(NAME, Ok(()));
        };
        what.insert(0, format!("a scan with a filter on the column {name}"));
        let found = violation(NAME, "a replica finds other rows of a value than there are", what);
        self.checks.report(NAME, Err(found.about(key.map(|key| scanned.row(key)))))
    }

    /// Checks the `cells` that a replica returned for one column, in any order.
    pub(crate) fn check_column(
        &mut self,
        model: &Model,
        node: NodeId,
        status: &ReplicaStatus,
        column: &Column,
        mut cells: Vec<Value>,
    ) -> Result<(), Violation> {
        let ReplicaStatus { region, replica, sequence, schema_version, .. } = status;
        // An ALTER during the read may have converted the model's cells.
        let is_current = |model: &&RegionModel| model.newest().is_some_and(|schema| schema.version == *schema_version);
        let Some(model) = model.region(*region).filter(is_current) else {
            return self.checks.conclude(NAME, Ok(Some(Skip::Redefined)));
        };
        let mut expected = Vec::with_capacity(cells.len());
        model.each_visible(*sequence, &mut |_, row| expected.push(row.get(&column.id).cloned().unwrap_or(Value::Null)));
        if cells == expected {
            self.checks.count(NAME, Ok(()), u64::from(!expected.is_empty()));
            return Ok(());
        }

        expected.sort();
        cells.sort();
        let differs = |at: &usize| expected.get(*at) != cells.get(*at);
        let Some(at) = (0..expected.len().max(cells.len())).find(differs) else {
            return self.checks.report(NAME, Ok(()));
        };
        let text = |cells: &[Value]| {
            let first = cells.get(at).map_or("nothing".to_string(), |cell| value_text(cell, column.column_type));
            format!("{} cells, with {first} at place {at} in sorted order", cells.len())
        };
        let whose =
            format!("replica {replica} of {region} on {node}, read at {sequence} for the column {}", column.name);
        let evidence = [whose, format!("expected: {}", text(&expected)), format!("found: {}", text(&cells))];
        self.checks.report(NAME, fail(NAME, "a read of one column differs from the replica's rows", evidence))
    }

    /// Checks the first page of a linearizable read. Some replica had applied the sequence `due` before the read began.
    pub(crate) fn check_latest(
        &mut self,
        model: &Model,
        due: Sequence,
        scanned: &Scanned,
        is_last_page: bool,
    ) -> Result<(), Violation> {
        let Scanned { region, replica, node, sequence, rows, .. } = scanned;
        // The model has forgotten the lost entries, and the read may have begun before their loss.
        if model.lacks_history || self.rewound.contains(region) {
            return self.checks.conclude(NAME, Ok(Some(Skip::NoHistory)));
        }
        if *sequence >= due {
            return self.compare(model, scanned, if is_last_page { usize::MAX } else { rows.len() });
        }
        let whose = format!("replica {replica} of {region} on {node} answered a read at {sequence}");
        let truth = format!("the region had applied {due} before the read began");
        self.checks.report(NAME, fail(NAME, "a new leader's read misses a committed write", [whose, truth]))
    }

    /// Compares a full scan with the model.
    pub(crate) fn judge(&mut self, model: &Model, scanned: &Scanned) -> Result<(), Violation> {
        self.compare(model, scanned, usize::MAX)
    }

    /// Compares a scan with the `first` rows of the model.
    fn compare(&mut self, model: &Model, scanned: &Scanned, first: usize) -> Result<(), Violation> {
        let Scanned { region, replica, node, sequence, version, rows } = scanned;
        let schema = schema_of(model, *region);
        let model = model.region(*region);
        self.has_compared_a_row |= !rows.is_empty();
        if !rows.is_empty() && model.is_some_and(|model| has_exactly(model, scanned)) {
            return self.checks.report(NAME, Ok(()));
        }

        let expected = model.into_iter().flat_map(|region| region.visible(*sequence)).take(first);
        let expected: Vec<(&Key, Row)> = expected.map(|(key, _, row)| (key, row)).collect();
        if expected.is_empty() && rows.is_empty() {
            // After writes, this shows that deleted rows stay away.
            self.checks.count(NAME, Ok(()), u64::from(model.is_some() && sequence.0 > 0));
            return Ok(());
        }
        let carried = |row: &Row| model.map_or_else(|| row.clone(), |region| region.carried(row.clone(), *version));
        let found: Vec<(&Key, Row)> = rows.iter().map(|(key, row)| (key, carried(row))).collect();
        // The model has a key twice only where rows are appended, so equal rows need no search for duplicates.
        if found == expected {
            return self.checks.report(NAME, Ok(()));
        }

        let appends = model.is_some_and(|region| region.mode() == MergeMode::Append);
        let mut keys = BTreeSet::new();
        let signature = match found.iter().any(|(key, _)| !keys.insert(*key)) && !appends {
            true => "a replica returns a row twice",
            false => "a replica's content is not what its log says",
        };
        let mut evidence = vec![format!("replica {replica} of {region} on {node}, read at {sequence}")];
        let [expected, found] = [&expected, &found].map(|rows| rows.iter().map(|(key, row)| (*key, row)));
        let item = first_difference(expected.clone(), found.clone()).map(|key| scanned.row(key.clone()));
        evidence.extend(rows_diff(schema, expected, found));
        self.checks.report(NAME, Err(violation(NAME, signature, evidence).about(item)))
    }

    /// Compares the changes after `since`, and their signs, with the model.
    pub(crate) fn judge_changes(
        &mut self,
        model: &Model,
        since: Sequence,
        scanned: &Scanned,
        signs: &[i8],
    ) -> Result<(), Violation> {
        let Scanned { region, replica, node, sequence, version, rows } = scanned;
        let Some(model) = model.region(*region) else { return Ok(()) };
        let expected = model.changes(since, *sequence);
        if expected.is_empty() && rows.is_empty() {
            return Ok(());
        }
        let carried = |row: &Row| model.carried(row.clone(), *version);
        let found: Vec<(Key, i8, Row)> =
            rows.iter().zip(signs).map(|((key, row), sign)| (key.clone(), *sign, carried(row))).collect();
        if found == expected {
            return self.checks.report(NAME, Ok(()));
        }

        // Describe the first difference.
        let at = found.iter().zip(&expected).take_while(|(found, expected)| found == expected).count();
        let schema = model.newest();
        let change = |change: Option<&(Key, i8, Row)>| match change {
            None => "no further change".to_string(),
            Some((_, sign, row)) => {
                format!("{} {}", if *sign < 0 { "removed" } else { "added" }, row_text(schema, row))
            }
        };
        let key = [expected.get(at), found.get(at)].into_iter().flatten().map(|(key, ..)| key).min();
        let mut what = vec![format!("replica {replica} of {region} on {node}, changes from {since} to {sequence}")];
        what.extend(key.map(|key| format!("the first difference is at key {}", key_text(schema, key))));
        what.push(format!("expected {} changes (-), found {} (+)", expected.len(), found.len()));
        what.extend([format!("- {}", change(expected.get(at))), format!("+ {}", change(found.get(at)))]);
        let item =
            key.map(|key| Item::of_replica(*node, *replica, Part::Row { key: key.clone(), read_at: Some(since) }));
        self.checks
            .report(NAME, Err(violation(NAME, "a replica's changes are not what its log says", what).about(item)))
    }

    /// Checks that the replica can still read each sequence that it has pinned.
    pub(crate) fn judge_pins(&mut self, model: &Model, status: &ReplicaStatus) -> Result<(), Violation> {
        let Some(model) = model.region(status.region) else { return Ok(()) };
        let applied = status.applied.map_or(0, |applied| applied.index);
        let lost = |(sequence, index): &(Sequence, u64)| *index <= applied && *sequence < status.oldest;
        let Some((sequence, index)) = model.pins().into_iter().find(lost) else { return Ok(()) };
        let whose = format!("replica {} of {} on {} at entry {applied}", status.replica, status.region, status.node);
        let pinned = format!("entry {index} pinned {sequence}");
        let oldest = format!("its oldest readable version is {}", status.oldest);
        fail(NAME, "a replica does not keep what is pinned", [whose, pinned, oldest])
    }

    /// Checks that no flush or compaction from before a truncation has added to the replica's `files`.
    pub(crate) fn judge_files(
        &self,
        model: &Model,
        status: &ReplicaStatus,
        files: &[SstStatus],
    ) -> Result<(), Violation> {
        let emptied = model.region(status.region).map(|model| model.emptied());
        let Some(emptied) = emptied.filter(|emptied| *emptied <= status.sequence) else { return Ok(()) };
        let is_older = |file: &&SstStatus| file.replica == status.replica && file.first_sequence < emptied;
        let Some(file) = files.iter().find(is_older) else { return Ok(()) };
        let whose =
            format!("replica {} of {} on {}, truncated at {emptied}", status.replica, status.region, status.node);
        let what = format!(
            "it reads file {}, which has the sequences {} to {}",
            file.file, file.first_sequence, file.last_sequence
        );
        fail(NAME, "a replica reads a file of before a truncation", [whose, what])
    }

    /// At calm: checks that the sequences that the leader has `kept` are exactly those that its log pins.
    pub(crate) fn judge_kept(
        &mut self,
        model: &Model,
        region: RegionId,
        mut kept: Vec<Sequence>,
    ) -> Result<(), Violation> {
        let pins = model.region(region).map(|model| model.pins()).unwrap_or_default();
        let mut pinned: Vec<Sequence> = pins.into_iter().map(|(sequence, _)| sequence).collect();
        pinned.sort_unstable();
        kept.sort_unstable();
        if kept == pinned {
            return Ok(());
        }
        let pinned = format!("its log pins: {}", list(pinned));
        let kept = format!("its leader pins: {}", list(kept));
        fail(NAME, "a region pins something else than its log says", [format!("region {region}"), pinned, kept])
    }

    /// Checks that an up-to-date replica has the model's newest schema.
    pub(crate) fn judge_columns(&mut self, model: &Model, status: &ReplicaStatus) -> Result<(), Violation> {
        let Some(model) = model.region(status.region) else { return Ok(()) };
        let (Some(newest), Some(applied)) = (model.newest(), status.applied) else { return Ok(()) };
        if model.last() > Some(applied.index) || status.schema_version == newest.version {
            return Ok(());
        }
        let whose = format!("replica {} of {} on {} at entry {applied}", status.replica, status.region, status.node);
        let found = status.schema_version;
        let expected = newest.version;
        let versions =
            vec![whose, format!("expected schema version {expected}"), format!("found schema version {found}")];
        fail(NAME, "a replica's columns are not those of its log", versions)
    }

    /// The violation for a replica that reports damage or returns unreadable rows.
    pub(crate) fn unreadable(&mut self, region: RegionId, node: NodeId, why: &str) -> Violation {
        let found = violation(NAME, "a replica cannot be read", [format!("{region} on {node}: {why}")]);
        self.checks.broken(NAME, found).expect_err("a broken check returns its violation")
    }
}

/// Compares a scan in the newest schema with the model in place.
fn has_exactly(model: &RegionModel, scanned: &Scanned) -> bool {
    let mut is_same = model.newest().is_some_and(|schema| schema.version == scanned.version);
    let mut rows = scanned.rows.iter();
    model.each_visible(scanned.sequence, &mut |key, row| {
        is_same &= rows.next().is_some_and(|found| found.0 == *key && found.1 == *row);
    });
    is_same && rows.next().is_none()
}

#[cfg(test)]
mod tests {
    use engine::region::command::Command;
    use engine::types::{Alteration, LogId};

    use super::*;
    use crate::facts::testing::{BY, FEEDER, applied, done, table};

    fn scanned(rows: &[u8]) -> Scanned {
        Scanned {
            region: RegionId::META,
            replica: ReplicaId(1),
            node: NodeId(1),
            sequence: Sequence(9),
            version: 1,
            rows: rows.iter().map(|key| (Key(vec![*key].into()), Row::default())).collect(),
        }
    }

    #[test]
    fn nothing_against_nothing_is_no_comparison() {
        let mut oracle = ScanOracle::default();
        oracle.judge(&Model::default(), &scanned(&[])).unwrap();
        assert_eq!(oracle.evaluations(), 0);
    }

    #[test]
    fn a_read_must_reach_what_was_applied_before_it() {
        let checked = |due, rows: &[u8]| {
            let checked = ScanOracle::default().check_latest(&Model::default(), Sequence(due), &scanned(rows), false);
            checked.map_err(|violation| violation.signature)
        };
        assert_eq!(checked(9, &[]), Ok(()));
        assert_eq!(checked(10, &[]).unwrap_err(), "a new leader's read misses a committed write");
        assert_eq!(checked(9, &[7]).unwrap_err(), "a replica's content is not what its log says");
    }

    #[test]
    fn a_row_that_comes_twice_is_seen() {
        let violation = ScanOracle::default().judge(&Model::default(), &scanned(&[7, 8, 7])).unwrap_err();
        assert_eq!(violation.signature, "a replica returns a row twice");
    }

    #[test]
    fn columns_that_are_not_those_of_the_log_are_seen() {
        let renamed = Alteration::Rename { column: "n".into(), to: "m".into() };
        let alter = Command::Alter { by: BY, schema: Box::new(table().schema.altered(&[renamed]).unwrap()) };
        let mut model = Model::default();
        model.learn(&table());
        model.on_event(&applied(FEEDER, LogId { term: 1, index: 7 }, &alter, done(), 0));
        let judged = |applied: u64, schema_version| {
            let applied = Some(LogId { term: 1, index: applied });
            let status = ReplicaStatus { region: FEEDER, applied, schema_version, ..ReplicaStatus::default() };
            ScanOracle::default().judge_columns(&model, &status).map_err(|violation| violation.signature)
        };
        assert_eq!((judged(7, 2), judged(6, 1)), (Ok(()), Ok(())));
        assert_eq!(judged(7, 1).unwrap_err(), "a replica's columns are not those of its log");
    }

    #[test]
    fn a_pin_without_an_entry_is_seen() {
        let judged = |kept| ScanOracle::default().judge_kept(&Model::default(), RegionId::META, kept);
        judged(vec![]).unwrap();
        let violation = judged(vec![Sequence(7)]).unwrap_err();
        assert_eq!(violation.signature, "a region pins something else than its log says");
    }

    #[test]
    fn rows_that_no_log_has_are_seen() {
        let mut oracle = ScanOracle::default();
        let violation = oracle.judge(&Model::default(), &scanned(&[7])).unwrap_err();
        assert_eq!(violation.signature, "a replica's content is not what its log says");
        assert_eq!(oracle.evaluations(), 1);
    }
}
