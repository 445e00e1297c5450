//! All rows of a table, filtered and summed up, against DataFusion over the table's files.

use std::ops::Range;

use arrow::array::RecordBatch;
use arrow::compute::{DatePart, date_part, partition};
use arrow::util::pretty::pretty_format_batches;
use engine::event::Events;
use engine::options::Options;

use super::files::datafusion_over;
use super::{Turns, cpu_rate, note};
use crate::flights;
use crate::one::{NODE, One, one_file};

const QUERY: &str =
    "SELECT count(*) AS flights, sum(distance) AS miles, avg(dep_delay) AS delay, max(arr_delay) AS worst
    FROM flights WHERE dep_delay > 0 AND distance > 300";

pub fn run() {
    let year = flights::year();
    note("rates are per CPU second");
    for regions in [1, 2] {
        let one = One::start(one_file(), Events::of(NODE));
        one.sql(&flights::create("flights", regions));
        one.load("flights", &year);
        one.sql("ADMIN FLUSH TABLE flights");
        assert_eq!(one.files().len() as u64, regions);
        note(format_args!("{} rows in {regions} region(s), a file each", year.num_rows()));
        compare(&one, year.num_rows());
    }
    // The same carriers fly in each month: the keys of all files lie among each other.
    let months = date_part(&year["sched_dep"], DatePart::Month).unwrap();
    in_files(
        &year,
        partition(&[months]).unwrap().ranges(),
        Options::default().block_cache_bytes,
        "a file for each month",
    );
    // Several flights leave in one minute: for all that is known of two such files, they have versions of one row.
    let rows = year.num_rows();
    let twelfths = (0..12).map(|at| at * rows / 12..(at + 1) * rows / 12);
    in_files(
        &year,
        twelfths.clone().collect(),
        Options::default().block_cache_bytes,
        "twelve files whose times overlap",
    );
    // Without the cache each scan merges the keys, as the first one after a flush or a compaction does.
    in_files(&year, twelfths.collect(), 0, "the same files, without a cache");
}

/// Each of these parts of the year is flushed to a file, and none is compacted.
fn in_files(year: &RecordBatch, parts: Vec<Range<usize>>, block_cache_bytes: u64, what: &str) {
    let apart = Options { compaction_active_runs: 100, compaction_inactive_runs: 100, ..one_file() };
    let one = One::start(Options { compaction_small_files: 100, block_cache_bytes, ..apart }, Events::of(NODE));
    one.sql(&flights::create("flights", 1));
    for part in &parts {
        one.load("flights", &year.slice(part.start, part.len()));
        one.sql("ADMIN FLUSH TABLE flights");
    }
    note(format_args!("{} rows in {what}", year.num_rows()));
    assert_eq!(one.files().len(), parts.len());
    compare(&one, year.num_rows());
}

fn compare(one: &One, rows: usize) {
    let context = datafusion_over("flights", one.files());
    let theirs = || one.wait(async { context.sql(QUERY).await.unwrap().collect().await.unwrap() });
    let show = |batches| pretty_format_batches(batches).unwrap().to_string();
    assert_eq!(show(&one.sql(QUERY)), show(&theirs()));
    let ours = || {
        cpu_rate(rows, || {
            one.sql(QUERY);
        })
    };
    let theirs = || {
        cpu_rate(rows, || {
            theirs();
        })
    };
    Turns::of(ours, theirs).print("rows", "SELECT", "DataFusion over the files", Some(0.4));
}
