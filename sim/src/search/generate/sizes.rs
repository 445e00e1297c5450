//! Runs with one table that is just large enough to cross a threshold of the engine.
//!
//! Small row groups scale many thresholds down (`engine::options::Scale`). The others must be equal on all replicas. These runs have the server's limits, one node or two, and few
//! statements. The engine computes their rows, so their text stays short.

use super::actions::Feature;
use super::catalog::{Column, Relation, Role};
use super::queries::Query;
use super::values::Term;
use super::walk::Walk;
use crate::scenario::fault::Fault;
use crate::scenario::{Statement, build};

/// The name of the drill.
const LARGE: &str = "large";

/// The start of the simulated clock, in milliseconds since 1970.
pub(super) const START_MS: u64 = 1_359_676_800_000;

/// What a threshold counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unit {
    /// Rows, groups, or values of one group.
    Rows,
    CellBytes,
    TableBytes,
    Files,
    /// Compaction windows, each of which expires at another time.
    Windows,
}

/// A size, its weight, and the constants that it crosses first, each with its file in `engine/src`.
type Size = (Unit, u64, u64, &'static [&'static str]);

/// The weights fall with the cost. A size also crosses all smaller ones.
#[rustfmt::skip]
const SIZES: &[Size] = &[
    (Unit::Rows, 128, 40, &["view/rank CHUNK_VALUES", "storage/scan FEW", "frontend/read/scan KEY_VALUES",
        "storage/rows STRETCH_ROWS"]),
    (Unit::Rows, 2_048, 30, &["storage/sst/writer BLOCK_ROWS", "storage/sst/writer LEAST_COMPRESSED",
        "view/rank PAGE_ROWS", "region/checksum ROWS", "view/keyed/mod PAGE_ROWS"]),
    (Unit::Rows, 4_096, 30, &["storage/memtable FEW_KEYS", "region/fill/stored BULK_KEYS",
        "storage/sst/writer BUSY_ROWS"]),
    (Unit::Rows, 16_384, 40, &["view/fold SLICE_ENTRIES", "view/keyed/top SLICE_PARTITIONS"]),
    (Unit::Rows, 32_768, 8, &["fill/batch LARGE_PAGE_ROWS"]),
    (Unit::Rows, 65_536, 1, &["frontend/read/running FEW_ROWS", "storage/compaction COSTLY_ROWS"]),
    (Unit::CellBytes, 256, 15, &["view/rank CHUNKED_VALUE_BYTES"]),
    (Unit::CellBytes, 2_048, 10, &["view/rank CHUNK_BYTES"]),
    (Unit::TableBytes, 1 << 20, 15, &["storage/sst/writer DICTIONARY_BYTES", "storage/compaction COSTLY_BYTES",
        "storage/sst/reader VERIFY_BYTES", "log/mod READ_GAP", "log/writer KEPT_BUFFER", "rpc/mod LARGE",
        "rpc/frame KEPT_BUFFER", "rpc/pace FIRST_PIECE", "view/entry CHUNK_BYTES", "types/batch LARGE_BYTES"]),
    (Unit::TableBytes, 8 << 20, 3, &["storage/sst/writer GROUP_BYTES", "raft/snapshot/receive UNSYNCED"]),
    (Unit::TableBytes, 32 << 20, 1, &["view/fold PART_BYTES", "region/index PART_BYTES", "storage/merge BATCH_BYTES",
        "view/entry ENTRY_BYTES"]),
    (Unit::Files, 16, 12, &["storage/merge FILES"]),
    (Unit::Windows, 32, 12, &["region/compact PARTS", "storage/range REMEMBERED"]),
];

/// The large table. Its key `k` counts from 0. Each row has its own `n` and `w`, in another order than the keys.
struct Large {
    table: Relation,
    rows: u64,
    /// The padding of `w`, in bytes.
    width: u64,
    unit: Unit,
}

/// An index, or what a view has about as many of as the table has rows.
#[derive(Clone, Copy)]
enum Fill {
    Index,
    Rows,
    Groups,
    /// Ranked values, in few groups.
    Values,
    /// Rows of a join, in which one side has few keys or many.
    Pairs,
    /// Candidates of a top-N.
    Candidates,
}

impl Walk {
    /// Loads the table, with fills before or after that, and then changes many of its rows at once.
    pub(super) fn cross_a_threshold(&mut self) {
        let (unit, threshold, ..) = self.dice.weighted(&Vec::from_iter(SIZES.iter().map(|size| (*size, size.2))));
        let beyond = threshold + self.dice.spread(1, (threshold / 16).max(threshold.min(300)));
        let (rows, width) = match unit {
            Unit::Rows => (beyond, 0),
            // The cells then lie on both sides of the threshold.
            Unit::CellBytes => (40, threshold - self.dice.range(3, 5)),
            Unit::TableBytes => (80, beyond / 76),
            Unit::Files | Unit::Windows => (2 * beyond, 0),
        };
        let is_dear = rows > 10_000 || rows * width > 4 << 20;
        self.mark(Feature::LargeTable);
        self.note("threshold", &format!("{threshold} {unit:?}"));
        self.is_terse = true;
        self.data.first = 0;
        self.data.rows = rows;
        let large = Large { table: self.create_large(unit, is_dear), rows, width, unit };

        // The load costs as much as a fill, so several fills share it. Aggregates have most of the thresholds.
        let mut fills = self.dice.shuffled(vec![
            Fill::Index,
            Fill::Rows,
            Fill::Values,
            Fill::Values,
            Fill::Pairs,
            Fill::Candidates,
        ]);
        fills.truncate(if is_dear { 1 } else { 2 });
        fills.insert(self.dice.range(0, 1) as usize, Fill::Groups);
        if self.dice.percent(35) {
            self.fill_large(&large, fills.remove(0));
        }
        let files = if unit == Unit::Files { beyond } else { self.dice.pick(&[1, 1, 2]) };
        for file in 0..files {
            self.load_large(&large, file, rows - 1, files);
            if files > 1 || self.dice.percent(65) {
                self.flush_of(&large.table);
            }
        }
        for fill in fills {
            self.fill_large(&large, fill);
        }

        for _ in 0..if is_dear { self.dice.range(1, 2) } else { self.dice.range(3, 6) } {
            self.work_on_large(&large);
        }
        if unit == Unit::Windows {
            self.push(Statement::new(format!("ADMIN COMPACT TABLE {} STRICT WINDOW", large.table.name)));
            self.sleep(1_000 * (threshold + 5));
        }
        for job in self.catalog.jobs.clone().into_iter().filter(|job| !job.is_ready) {
            self.wait_for(&job);
        }
    }

    fn create_large(&mut self, unit: Unit, is_dear: bool) -> Relation {
        let column = |id, name: &str, of, role| {
            let term = Term { is_row_number: id == 0, ..Term::computed(name.to_string(), of, true) };
            Column { id, term, role, is_nullable: role == Role::Field, default: None }
        };
        let mut columns = vec![
            column(0, "k", "BIGINT", Role::Key),
            column(1, "n", "BIGINT", Role::Field),
            column(2, "w", "STRING", Role::Field),
        ];
        let (time_index, options) = match unit {
            Unit::Windows => {
                columns.push(column(3, "ts", "TIMESTAMP(3)", Role::TimeIndex));
                self.settings.fix(&[("expire_interval_ms", 500), ("expire_step_ms", 1 << 42)]);
                (", TIME INDEX (ts)", ", ttl = '3s', compaction_window = '1s'")
            }
            Unit::Files => {
                self.settings.fix(&[("compaction_small_files", 64), ("compaction_max_inputs", 64)]);
                ("", ", compaction_active_runs = 64, compaction_inactive_runs = 64")
            }
            _ => ("", ""),
        };

        let name = self.name("t");
        let replicas = if is_dear { 1 } else { self.dice.range(1, self.nodes) };
        let parts = Vec::from_iter(columns.iter().map(Column::definition)).join(", ");
        let with = format!("WITH (regions = 1, replicas = {replicas}{options})");
        self.push(Statement::new(format!("CREATE TABLE {name} ({parts}, PRIMARY KEY (k){time_index}) {with}")));
        let table = Relation { name, columns, regions: 1, replicas, ..Relation::default() };
        self.catalog.put(table.clone());
        table
    }

    /// Writes every `stride`-th row from `first` to `last`.
    fn load_large(&mut self, large: &Large, first: u64, last: u64, stride: u64) {
        // The modulus is a prime above every size, so the numbers differ.
        let number = format!("value * {} % 100003", self.dice.pick(&[1, 7_919, 100_002]));
        let text = format!("concat(CAST({number} AS STRING), repeat('x', {}))", large.width);
        let time = match large.unit {
            Unit::Windows => format!(", to_timestamp_millis({START_MS} + value * 500) AS ts"),
            _ => String::new(),
        };
        self.push(Statement::new(format!(
            "INSERT INTO {} SELECT value AS k, {number} AS n, {text} AS w{time} \
             FROM generate_series({first}, {last}, {stride})",
            large.table.name
        )));
    }

    fn fill_large(&mut self, large: &Large, fill: Fill) {
        let table = &large.table.name;
        let value = if large.width > 0 { "w" } else { self.dice.pick(&["n", "n", "w"]) };
        let ranked = format!("min({value}) AS c1, {}{value}) AS c2", self.dice.pick(&["max(", "count(DISTINCT "]));
        let sql = match fill {
            Fill::Index => {
                self.create_index();
                return;
            }
            Fill::Rows => format!("SELECT k AS c1, {value} AS c2 FROM {table}"),
            Fill::Values => format!("SELECT {ranked} FROM {table} GROUP BY k % {}", self.dice.pick(&[1, 1, 3, 50])),
            Fill::Groups => format!("SELECT count(*) AS c1, sum(k) AS c2 FROM {table} GROUP BY {value}"),
            Fill::Pairs => {
                let on = self.dice.pick(&["a.k = b.k % 2", "a.k % 2 = b.k", "a.k = b.n"]);
                format!("SELECT a.k AS c1, b.{value} AS c2 FROM {table} a LEFT JOIN {table} b ON {on}")
            }
            Fill::Candidates => {
                let (key, limit) = self.dice.pick(&[("k / 2", 1), ("k % 3", 10), ("k % 1", large.rows / 2)]);
                format!(
                    "SELECT k AS c1 FROM {table} QUALIFY row_number() OVER (PARTITION BY {key} ORDER BY {value}) <= {limit}"
                )
            }
        };
        let name = self.name("v");
        let query = Query { sql, feeders: [table.clone()].into(), shapes: vec![LARGE], ..Query::default() };
        self.create_view_at(name.clone(), query, false, None);
        if let Some(job) = self.job_of(&name).filter(|_| self.dice.percent(70)) {
            self.wait_for(&job);
        }
    }

    fn work_on_large(&mut self, large: &Large) {
        let table = &large.table.name;
        let middle = self.row_number();
        let rows = match self.dice.range(0, 4) {
            0 => format!("k < {middle}"),
            1 => format!("k >= {middle}"),
            2 => format!("k % {} <> 1", self.dice.pick(&[2, 50])),
            3 => format!("n {} {}", self.dice.pick(&["<", ">"]), self.dice.pick(&[middle, 50_000])),
            _ => {
                let list = Vec::from_iter((0..self.dice.pick(&[40, 100])).map(|_| self.row_number().to_string()));
                format!("{} IN ({})", self.dice.pick(&["k", "n"]), list.join(", "))
            }
        };
        let sql = match self.dice.range(0, 11) {
            0..=2 => format!("DELETE FROM {table} WHERE {rows}"),
            3 => format!("UPDATE {table} SET n = n + 1 WHERE {rows}"),
            4 => format!("SELECT count(*), sum(k), min(n), max(w) FROM {table} WHERE {rows}"),
            5 => format!("SELECT k, n FROM {table} WHERE {rows} ORDER BY k DESC LIMIT 50"),
            6 => format!("ADMIN CHECKSUM TABLE {table}"),
            7 => return self.load_large(large, self.dice.pick(&[0, middle as u64]), large.rows - 1, 1),
            8 | 9 if self.move_replica() => return,
            8..=10 => {
                self.compact();
                return;
            }
            _ => {
                self.inject(build::kill(Fault::PowerLoss, build::leader(table), 10));
                format!("SELECT count(*) FROM {table}")
            }
        };
        self.push(Statement::new(sql));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_size_reaches_the_constants_that_it_names() {
        for (_, size, _, constants) in SIZES {
            for (file, name) in constants.iter().map(|constant| constant.split_once(' ').unwrap()) {
                let path = format!("{}/../engine/src/{file}.rs", env!("CARGO_MANIFEST_DIR"));
                let source = std::fs::read_to_string(path).unwrap();
                let line = source.lines().find(|line| line.contains(&format!("const {name}:"))).expect(name);
                let value = line.split_once("= ").unwrap().1.replace(['_', ';'], "");
                let value = value.split(" << ").map(|part| part.parse::<u64>().unwrap()).reduce(|a, b| a << b);
                assert!(value.unwrap() <= *size, "{file}: {line}");
            }
        }
    }
}
