//! Drives the merges of a table that only grows through thousands of flushes, with lists of keys in the place of files.
//!
//! The rewrites of a row, and the files that a read by key opens, must stay logarithmic in the size of the table.

use std::collections::BTreeMap;

use super::aging::Dice;
use crate::storage::FileId;
use crate::storage::compaction::merges::{self, Leeway};
use crate::storage::compaction::{Pick, Strategy};
use crate::storage::sst::FileMeta;
use crate::types::{Key, Sequence};

const FLUSHES: u64 = 2_000;

/// The server's thresholds. A window has 24 flushes.
const SERVER: Strategy = Strategy {
    window: 24,
    is_strict: false,
    active_runs: 4,
    inactive_runs: 1,
    small_files: 8,
    max_inputs: 32,
    output_bytes: 512 << 20,
    dead_percent: 40,
    scale: crate::options::Scale::FULL,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Keys {
    Ascending,
    Descending,
    Scattered,
    /// They ascend, but one in 20 is late.
    Straggling,
    /// Each flush has a row of each host, at a later time.
    TimeOrdered,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Row {
    id: u64,
    time: i64,
    sequence: u64,
    bytes: u64,
}

struct Table {
    strategy: Strategy,
    files: BTreeMap<FileId, (FileMeta, Vec<Row>)>,
    next_file: u64,
    flushed: u64,
    rewritten: u64,
    /// The merge that has not ended, and the rows that it has written so far.
    in_flight: Option<(Pick, u64)>,
}

impl Row {
    fn key(&self) -> Key {
        Key([self.id.to_be_bytes(), self.time.to_be_bytes()].concat().into())
    }
}

impl Table {
    fn new(strategy: Strategy) -> Table {
        Table { strategy, files: BTreeMap::new(), next_file: 1, flushed: 0, rewritten: 0, in_flight: None }
    }

    /// Writes the file of flush number `flush`, with `count` rows of `bytes` each. Returns the middle row.
    fn flush(&mut self, flush: u64, keys: Keys, (count, bytes): (u64, u64), dice: &mut Dice) -> Row {
        let rows = Vec::from_iter((0..count).map(|host| {
            let sequence = self.flushed + host + 1;
            let id = match keys {
                Keys::Straggling if dice.below(20) == 0 => dice.below(2 * sequence) | 1,
                Keys::Ascending | Keys::Straggling => 2 * sequence,
                Keys::Descending => u64::MAX - sequence,
                Keys::Scattered => dice.below(1 << 40),
                Keys::TimeOrdered => host,
            };
            Row { id, time: if keys == Keys::TimeOrdered { flush as i64 } else { 0 }, sequence, bytes }
        }));
        let middle = rows[rows.len() / 2];
        self.flushed += count;
        self.write(rows, u64::MAX, 0);
        middle
    }

    /// Sorts `rows` into files that end at `limit` bytes.
    fn write(&mut self, mut rows: Vec<Row>, limit: u64, level: u8) {
        rows.sort();
        let mut bytes = 0;
        let is_last = |row: &Row| {
            bytes = if bytes >= limit { 0 } else { bytes } + row.bytes;
            bytes >= limit
        };
        for rows in rows.split_inclusive(is_last) {
            let (times, sequences) = (rows.iter().map(|row| row.time), rows.iter().map(|row| Sequence(row.sequence)));
            let meta = FileMeta {
                id: FileId(self.next_file),
                index: None,
                first_key: rows[0].key(),
                last_key: rows[rows.len() - 1].key(),
                first_time: times.clone().min().unwrap(),
                last_time: times.max().unwrap(),
                first_sequence: sequences.clone().min().unwrap(),
                last_sequence: sequences.max().unwrap(),
                rows: rows.len() as u64,
                dead: 0,
                bytes: 1_000 + rows.iter().map(|row| row.bytes).sum::<u64>(),
                level,
                checksum: 0,
                schema_version: 1,
                footer_bytes: 900,
                footer_checksum: 0,
            };
            self.next_file += 1;
            self.files.insert(meta.id, (meta, rows.to_vec()));
        }
    }

    /// Merges until no merge is due, or until `budget` rows are written.
    fn merge(&mut self, mut budget: u64) {
        for _ in 0..1_000 {
            let files = Vec::from_iter(self.files.values().map(|(meta, _)| meta));
            let leeway = Leeway { shares_windows: true, is_manual: false };
            let next = || merges::pick(&files, &self.strategy, leeway).map(|pick| (pick, 0));
            let Some((pick, written)) = self.in_flight.take().or_else(next) else { return };
            assert!(pick.inputs.len() <= self.strategy.max_inputs);

            let left = pick.inputs.iter().map(|file| self.files[file].0.rows).sum::<u64>() - written;
            if left > budget {
                self.in_flight = Some((pick, written + budget));
                return;
            }
            budget -= left;
            let rows = Vec::from_iter(pick.inputs.iter().flat_map(|file| self.files.remove(file).unwrap().1));
            self.rewritten += rows.len() as u64;
            self.write(rows, self.strategy.output_bytes, 1);
        }
        panic!("the merges do not end");
    }

    /// Finishes all due merges. Returns how often a row has been rewritten.
    fn rest(&mut self) -> f64 {
        self.merge(u64::MAX);
        self.rewritten as f64 / self.flushed as f64
    }

    /// The files that a read of `row` opens.
    fn opened_by(&self, row: &Row) -> usize {
        let key = row.key();
        let may_have = |file: &FileMeta| {
            (&file.first_key..=&file.last_key).contains(&&key) && (file.first_time..=file.last_time).contains(&row.time)
        };
        self.files.values().filter(|(meta, _)| may_have(meta)).count()
    }
}

/// Returns the rewrites of a row after a tenth of the flushes and after all, and the files at the end.
fn grow(keys: Keys, strategy: Strategy, mut size: impl FnMut(&mut Dice) -> (u64, u64)) -> ([f64; 2], usize) {
    let mut dice = Dice(0x9e37_79b9_7f4a_7c15 + keys as u64);
    let mut table = Table::new(strategy);
    let mut rewrites = Vec::new();
    for flush in 1..=FLUSHES {
        let row = table.flush(flush, keys, size(&mut dice), &mut dice);
        let so_far = table.rest();

        let opened = table.opened_by(&row);
        let opened_max = table.strategy.active_runs + table.flushed.ilog2() as usize;
        assert!((1..=opened_max).contains(&opened), "{keys:?}: a read opens {opened} files after flush {flush}");
        if flush == FLUSHES / 10 || flush == FLUSHES {
            rewrites.push(so_far);
        }
    }
    ([rewrites[0], rewrites[1]], table.files.len())
}

const ALL_KEYS: [Keys; 5] = [Keys::Ascending, Keys::Descending, Keys::Scattered, Keys::Straggling, Keys::TimeOrdered];

#[test]
fn equal_flushes_are_rewritten_a_few_times() {
    for keys in ALL_KEYS {
        let ([young, old], files) = grow(keys, SERVER, |_| (4, 20));
        assert!(old <= 6.0 && old <= 2.0 * young && files <= 60, "{keys:?}: {young}, then {old}, in {files} files");
    }
}

#[test]
fn flushes_of_any_size_are_rewritten_a_few_times() {
    for keys in ALL_KEYS {
        // Half of the flushes have one row, and a few have hundreds. Rows have 8 bytes to 8 KiB.
        let size = |dice: &mut Dice| (1 << (dice.below(256) | 256).trailing_zeros(), 8 << dice.below(11));
        let ([_, old], files) = grow(keys, SERVER, size);
        assert!(old <= 8.0 && files <= 100, "{keys:?}: {old} rewrites, {files} files");
    }
}

#[test]
fn large_flushes_in_key_order_are_rewritten_at_most_once_and_stay_few() {
    for flush_mib in [4, 12] {
        let (mut table, mut dice) = (Table::new(SERVER), Dice(1));
        for flush in 1..=FLUSHES / 2 {
            let row = table.flush(flush, Keys::Ascending, (flush_mib, 1 << 20), &mut dice);
            let rewrites = table.rest();
            assert!(rewrites <= if flush < 64 { 0.0 } else { 1.0 }, "{rewrites} rewrites after flush {flush}");
            assert_eq!(table.opened_by(&row), 1);
            assert!(table.files.len() as u64 <= 64 + flush / 16, "{} files after flush {flush}", table.files.len());
        }
    }
}

#[test]
fn flushes_during_a_merge_cause_no_more_rewrites() {
    const ROWS: u64 = 4;
    for keys in [Keys::Ascending, Keys::Descending, Keys::Scattered] {
        // Merges write `speed` times as many rows as flushes do. So many flushes pile up behind a large merge.
        for speed in [3, 4, 6, 8, 12, 20] {
            let (mut table, mut dice) = (Table::new(SERVER), Dice(0x9e37_79b9_7f4a_7c15 + speed));
            let [young, old] = [1..=100, 101..=1_000].map(|flushes| {
                for flush in flushes {
                    table.flush(flush, keys, (ROWS, 4_000), &mut dice);
                    table.merge(speed * ROWS);
                }
                table.rest()
            });
            assert!(old <= 5.0 && old <= 2.0 * young, "{keys:?} at speed {speed}: {young}, then {old}");
        }
    }
}

#[test]
fn other_thresholds_keep_the_work_logarithmic() {
    let strategies = [
        Strategy { active_runs: 2, small_files: 4, ..SERVER },
        Strategy { max_inputs: 2, ..SERVER },
        Strategy { output_bytes: 20_000, ..SERVER },
    ];
    for strategy in strategies {
        for keys in [Keys::Ascending, Keys::Scattered, Keys::TimeOrdered] {
            let ([_, old], _) = grow(keys, strategy.clone(), |_| (4, 50));
            assert!(old <= f64::from(FLUSHES.ilog2() + 2), "{keys:?}: {old} rewrites with {strategy:?}");
        }
    }
}
