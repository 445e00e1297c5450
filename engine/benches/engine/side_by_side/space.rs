//! The bytes that an aging table stores and writes, against fjall. No figure is a time, so the default build runs it too.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use arrow::array::{ArrayRef, AsArray, Float64Array, Int64Array, RecordBatch, StringArray, TimestampMillisecondArray};
use arrow::datatypes::Float64Type;
use engine::clock::{Clock, OsClock};
use engine::options::Options;
use engine::types::Timestamp;

use super::pairs::{self, Store};
use super::{grouped, note, say};
use crate::one::One;

/// The numbers of flushes after which the figures are taken.
const AGES: [i64; 2] = [100, 1_000];

/// Stored bytes rise and fall, so they are sampled after each of so many flushes before an age.
const SAMPLES: i64 = 50;

/// The rows of a flush.
const ROWS: i64 = 1_000;

/// The rows of so many flushes are live.
const KEPT: i64 = 24;

/// A flush stands for an hour, and a series has a row of each host in it.
const HOUR_MS: i64 = 3_600_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Load {
    /// Keys ascend, and each flush deletes the oldest.
    Queue,
    /// A time series. Every 24th flush deletes a day.
    DailyDelete,
    /// A time series whose rows expire. fjall deletes them.
    Ttl,
    /// Each flush replaces random rows of a fixed range.
    RandomUpdates,
    /// The table only grows, and its keys ascend.
    Ascending,
    /// The table only grows, and its keys are random.
    Scattered,
}

const LOADS: [Load; 6] =
    [Load::Queue, Load::DailyDelete, Load::Ttl, Load::RandomUpdates, Load::Ascending, Load::Scattered];

/// A clock that the bench moves ahead.
#[derive(Debug, Default)]
struct Ahead(AtomicI64);

impl Clock for Ahead {
    fn now(&self) -> Timestamp {
        Timestamp(OsClock.now().0 + self.0.load(Ordering::Relaxed))
    }
}

/// The figures at one age.
#[derive(Clone, Copy, Default)]
struct Figures {
    stored_mean: f64,
    stored_max: u64,
    /// All that the process has written so far, also to its log, for each inserted row.
    written_per_row: f64,
    /// How often compactions have written a row. fjall does not tell.
    rewrites: f64,
}

/// Runs the loads that the arguments name, or else all.
pub fn run() {
    note(format_args!("{ROWS} rows a flush; KiB of data files, as the mean and the most of {SAMPLES} flushes"));
    let is_named = |load: &Load| std::env::args().any(|arg| arg == format!("{load:?}"));
    for load in LOADS.into_iter().filter(|load| is_named(load) || !LOADS.iter().any(is_named)) {
        let (ours, theirs) = (ours(load), theirs(load));
        for ((age, ours), theirs) in AGES.iter().zip(ours).zip(theirs) {
            let shown = |one: Figures| {
                let [mean, most] = [one.stored_mean, one.stored_max as f64].map(|bytes| grouped(bytes / 1_024.0));
                format!("stores {mean} ({most}), writes {:.0} bytes a row", one.written_per_row)
            };
            let ratio = ours.stored_mean / theirs.stored_mean;
            let (rewrites, ours, theirs) = (ours.rewrites, shown(ours), shown(theirs));
            say(format_args!(
                "  {load:?}, {age} flushes: {ours}, {rewrites:.2} rewrites; fjall {theirs}; ratio {ratio:.2}"
            ));
        }
    }
}

fn ours(load: Load) -> [Figures; 2] {
    // A flush takes milliseconds here, so the timers shrink too. The thresholds of compaction are the server's.
    let options = Options { version_keep_ms: 0, expire_interval_ms: 5, expire_step_ms: 1 << 40, ..Options::default() };
    let clock = Arc::new(Ahead::default());
    let one = One::with_clock(options, clock.clone());
    let start_ms = clock.now().0;
    let keys = match load {
        Load::Queue | Load::RandomUpdates | Load::Ascending | Load::Scattered => "PRIMARY KEY (id))".to_string(),
        Load::DailyDelete => "ts TIMESTAMP(3), PRIMARY KEY (id), TIME INDEX (ts))".to_string(),
        Load::Ttl => format!("ts TIMESTAMP(3), PRIMARY KEY (id), TIME INDEX (ts)) WITH (ttl = '{KEPT}h')"),
    };
    one.sql(&format!("CREATE TABLE t (id BIGINT, name STRING, value DOUBLE, {keys}"));

    let round = |flush: i64| {
        let is_series = matches!(load, Load::DailyDelete | Load::Ttl);
        let ids = if is_series { Vec::from_iter(0..ROWS) } else { written(load, flush) };
        one.load("t", &rows(ids, flush, is_series.then_some(start_ms + flush * HOUR_MS)));
        let oldest = flush - KEPT + 1;
        match load {
            Load::Queue => _ = one.sql(&format!("DELETE FROM t WHERE id < {}", oldest * ROWS)),
            Load::DailyDelete if flush % 24 == 0 => {
                one.sql(&format!("DELETE FROM t WHERE ts < to_timestamp_millis({})", start_ms + oldest * HOUR_MS));
            }
            Load::Ttl => {
                clock.0.store(start_ms + flush * HOUR_MS + HOUR_MS / 2 - OsClock.now().0, Ordering::Relaxed);
                std::thread::sleep(Duration::from_millis(15));
            }
            Load::DailyDelete | Load::RandomUpdates | Load::Ascending | Load::Scattered => {}
        }
        one.sql("ADMIN FLUSH TABLE t");
    };
    let stored = || bytes_in(one.folder(), &|file| file.extension().is_some_and(|extension| extension == "parquet"));
    let rewritten = || {
        let rows =
            one.sql("SELECT CAST(sum(value) AS DOUBLE) FROM sys.metrics WHERE name = 'seedbed_compaction_rows_total'");
        rows[0].column(0).as_primitive::<Float64Type>().value(0)
    };
    age(round, stored, rewritten)
}

fn theirs(load: Load) -> [Figures; 2] {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::create(folder.path());
    let round = |flush: i64| {
        store.write(pairs::of(&rows(written(load, flush), flush, None)));
        let gone = match load {
            Load::Queue | Load::Ttl => flush - KEPT..=flush - KEPT,
            Load::DailyDelete if flush % 24 == 0 => flush - KEPT - 23..=flush - KEPT,
            Load::DailyDelete | Load::RandomUpdates | Load::Ascending | Load::Scattered => 0..=0,
        };
        store.delete(gone.filter(|flush| *flush > 0).flat_map(|flush| written(load, flush)));
        store.flush();
    };
    let stored = || bytes_in(folder.path(), &|file| file.parent().is_some_and(|folder| folder.ends_with("tables")));
    age(round, stored, || f64::NAN)
}

/// Runs all rounds, each of which ends with a flush.
fn age(round: impl Fn(i64), stored: impl Fn() -> u64, rewritten: impl Fn() -> f64) -> [Figures; 2] {
    let (before, mut done) = (bytes_written(), 0);
    AGES.map(|age| {
        let mut figures = Figures::default();
        for flush in done + 1..=age {
            round(flush);
            if flush > age - SAMPLES {
                let bytes = at_rest(&stored);
                figures.stored_mean += bytes as f64 / SAMPLES as f64;
                figures.stored_max = figures.stored_max.max(bytes);
            }
        }
        done = age;
        let rows = (age * ROWS) as f64;
        Figures { written_per_row: (bytes_written() - before) as f64 / rows, rewrites: rewritten() / rows, ..figures }
    })
}

/// The stored bytes, once they have stopped changing.
fn at_rest(stored: &impl Fn() -> u64) -> u64 {
    loop {
        let bytes = stored();
        std::thread::sleep(Duration::from_millis(100));
        if stored() == bytes {
            return bytes;
        }
    }
}

/// The keys that a flush writes. That of a series has its host, and then its hour.
fn written(load: Load, flush: i64) -> Vec<i64> {
    let key = |row: i64| match load {
        Load::Queue | Load::Ascending => flush * ROWS + row,
        Load::Scattered => (noise(flush * ROWS + row) >> 1) as i64,
        Load::DailyDelete | Load::Ttl => (row << 32) + flush,
        Load::RandomUpdates => (noise(flush * ROWS + row) % (KEPT * ROWS) as u64) as i64,
    };
    (0..ROWS).map(key).collect()
}

/// Rows whose fields do not compress.
fn rows(ids: Vec<i64>, flush: i64, time_ms: Option<i64>) -> RecordBatch {
    let noises = || (0..ROWS).map(|row| noise(-(flush * ROWS + row)));
    let mut columns: Vec<(&str, ArrayRef)> = vec![
        ("id", Arc::new(Int64Array::from(ids))),
        ("name", Arc::new(StringArray::from_iter_values(noises().map(|noise| format!("{noise:016x}"))))),
        ("value", Arc::new(Float64Array::from_iter_values(noises().map(|noise| noise.swap_bytes() as f64)))),
    ];
    if let Some(time_ms) = time_ms {
        columns.push(("ts", Arc::new(TimestampMillisecondArray::from_value(time_ms, ROWS as usize))));
    }
    RecordBatch::try_from_iter(columns).unwrap()
}

fn noise(number: i64) -> u64 {
    (0..3).fold(number as u64, |mixed, _| (mixed ^ (mixed >> 29)).wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

/// The size of the files below `folder` that `counts`. A compaction may remove one meanwhile.
fn bytes_in(folder: &Path, counts: &dyn Fn(&Path) -> bool) -> u64 {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let bytes = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => bytes_in(&entry.path(), counts),
        Ok(found) if counts(&entry.path()) => found.len(),
        _ => 0,
    };
    entries.map(bytes).sum()
}

/// The bytes that this process has passed to `write` and its relatives.
fn bytes_written() -> u64 {
    let counters = std::fs::read_to_string("/proc/self/io").expect("this bench needs Linux");
    counters.lines().find_map(|line| line.strip_prefix("wchar: ")?.parse().ok()).unwrap()
}
