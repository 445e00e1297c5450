//! How much memory a node takes while ten times its write buffer is written to it.
//!
//! The system keeps the peak for a whole process, and an allocator gives little back: so the node runs in a process of its own,
//! which is this program, started with [`ALONE`].

use std::process::Command;
use std::sync::Arc;
use std::time::Instant;

use arrow::array::{ArrayRef, Int64Array, RecordBatch, StringArray};
use arrow::datatypes::{DataType, Field, Schema};
use engine::event::Events;
use engine::options::Options;
use futures::future::try_join_all;

use super::{note, rate, say};
use crate::one::{NODE, One};

/// Set for the process that is measured.
const ALONE: &str = "SEEDBED_BENCH_MEMORY";

/// What the node is told to keep of what is written, before it is in files.
const BUFFER: u64 = 64 << 20;
/// What it may take besides, whatever is written: recent entries of the log (64 MiB), half a buffer more until writes wait, and
/// for each flush and compaction the rows that it has in hand.
const BESIDES: u64 = 512 << 20;
/// Times the buffer.
const TIMES: u64 = 10;

const BATCH: usize = 1_000;
/// Batches under way.
const WRITERS: usize = 4;
/// Of text in each row.
const TEXT: usize = 200;

/// Starts the process and waits for it.
pub fn run() {
    let ended = Command::new(std::env::current_exe().unwrap()).env(ALONE, "1").status().unwrap();
    assert!(ended.success(), "the process that is measured ended with {ended}");
}

/// Whether this is the process that is measured.
pub fn is_alone() -> bool {
    std::env::var_os(ALONE).is_some()
}

/// Writes, and says what it took.
pub fn measure() {
    let options = Options {
        memtable_bytes: BUFFER / 4,
        write_buffer_bytes: BUFFER,
        write_buffer_stall_bytes: BUFFER * 3 / 2,
        write_buffer_reject_bytes: BUFFER * 4,
        ..Options::default()
    };
    let one = One::start(options, Events::of(NODE));
    one.sql("CREATE TABLE t (id BIGINT PRIMARY KEY, text STRING) WITH (regions = 2)");
    let before = memory("VmRSS");
    let batches = (TIMES * BUFFER).div_ceil((BATCH * (8 + TEXT)) as u64) as usize;
    let begun = Instant::now();
    one.wait(async {
        let write = |writer: usize| {
            let session = one.session.clone();
            seedbed_io::runtime::spawn(async move {
                for batch in (writer..batches).step_by(WRITERS) {
                    session.insert("t", rows(batch)).await.unwrap();
                }
            })
        };
        try_join_all((0..WRITERS).map(write)).await.unwrap();
    });
    let took = begun.elapsed();
    let peak = memory("VmHWM");
    let mib = |bytes: u64| bytes >> 20;
    note(format_args!(
        "{} MiB in batches of {BATCH} rows, {WRITERS} at a time, {:.1} MB/s, until {} files",
        mib((batches * BATCH * (8 + TEXT)) as u64),
        rate(batches * BATCH * (8 + TEXT), took) / 1e6,
        one.files().len()
    ));
    say(format_args!("  {:<56} {:>12} MiB", "memory before the first row", mib(before)));
    say(format_args!("  {:<56} {:>12} MiB", "peak", mib(peak)));
    let verdict = if peak <= BUFFER + BESIDES { "within" } else { "ABOVE" };
    say(format_args!("  {verdict} the write buffer ({} MiB) and {} MiB besides", mib(BUFFER), mib(BESIDES)));
}

/// Rows that no other batch has, and that do not compress to nothing.
fn rows(batch: usize) -> RecordBatch {
    let ids = (batch * BATCH) as i64..((batch + 1) * BATCH) as i64;
    let text = |id: i64| {
        let mut text = String::with_capacity(TEXT + 16);
        let mut word = id as u64;
        while text.len() < TEXT {
            word = word.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29) ^ 0xbf58_476d_1ce4_e5b9;
            text += &format!("{word:016x}");
        }
        text.truncate(TEXT);
        text
    };
    let texts = StringArray::from_iter_values(ids.clone().map(text));
    let fields = vec![Field::new("id", DataType::Int64, false), Field::new("text", DataType::Utf8, true)];
    let columns: Vec<ArrayRef> = vec![Arc::new(Int64Array::from_iter_values(ids)), Arc::new(texts)];
    RecordBatch::try_new(Arc::new(Schema::new(fields)), columns).unwrap()
}

/// What the system says of this process, in bytes (proc(5)).
pub(super) fn memory(name: &str) -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("only Linux tells the peak of a process");
    let line = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).unwrap();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() << 10
}
