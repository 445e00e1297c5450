//! Finds a missing fsync in a toy log.
//!
//! ```text
//! cargo run -p seedbed-world --example missing_fsync             # prints the first seed that loses a record
//! cargo run -p seedbed-world --example missing_fsync -- --fix    # all seeds pass
//! ```
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a command-line program")]

use std::io;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use seedbed_world::io::disk::{Disk, File, Open, read_whole};
use seedbed_world::{Run, World};

const SEEDS: u64 = 200;
const RECORD_BYTES: usize = 8;
const RECORDS_PER_SEGMENT: u64 = 50;

/// A log of segment files. Record number `n`, counted from 1, holds the value `n`.
struct Log {
    disk: Arc<dyn Disk>,
    segment: Option<Arc<dyn File>>,
    records: u64,
    is_fixed: bool,
}

impl Log {
    /// Appends a batch of records. They must be durable when this returns.
    async fn append(&mut self, count: u64) -> io::Result<()> {
        for _ in 0..count {
            let slot = self.records % RECORDS_PER_SEGMENT;
            if slot == 0 {
                self.start_segment().await?;
            }
            self.records += 1;
            let segment = self.segment.as_ref().expect("the first record starts a segment");
            segment.write_at(slot * RECORD_BYTES as u64, self.records.to_le_bytes().to_vec().into()).await?;
        }
        self.sync().await
    }

    async fn start_segment(&mut self) -> io::Result<()> {
        // The bug: without this fsync, a batch that spans two segments syncs only the second one.
        if self.is_fixed {
            self.sync().await?;
        }
        self.segment = Some(self.disk.open(&format!("{:08}.log", self.records), Open::Create).await?);
        self.disk.sync_dir("").await
    }

    async fn sync(&self) -> io::Result<()> {
        let Some(segment) = &self.segment else { return Ok(()) };
        segment.sync().await
    }
}

/// Counts the records before the first gap.
async fn recover(disk: Arc<dyn Disk>) -> io::Result<u64> {
    let mut records = 0u64;
    for name in disk.list("").await? {
        for record in read_whole(&*disk, &name).await?.chunks(RECORD_BYTES) {
            if record != (records + 1).to_le_bytes() {
                return Ok(records);
            }
            records += 1;
        }
    }
    Ok(records)
}

/// Appends until the power fails, restarts, and checks that no acknowledged record is lost.
async fn crash_and_recover(world: World, is_fixed: bool) -> Result<(), String> {
    let machine = world.add_machine();
    let acknowledged = Arc::new(AtomicU64::new(0));

    let (draws, acknowledge) = (world.draws().clone(), acknowledged.clone());
    machine.start(async move |io| {
        let mut log = Log { disk: io.disk, segment: None, records: 0, is_fixed };
        for batch in 0..u64::MAX {
            let count = draws.range(format_args!("batch/{batch}"), 1..8);
            log.append(count).await.expect("no disk fault is armed");
            acknowledge.store(log.records, Ordering::Relaxed);
        }
    });
    tokio::time::sleep(world.draws().duration("power loss", Duration::ZERO, Duration::from_millis(40))).await;
    machine.power_loss();

    let recovery = machine.start(|io| recover(io.disk)).await.expect("nothing kills the recovery");
    let recovered = recovery.map_err(|err| format!("recovery failed: {err}"))?;
    match acknowledged.load(Ordering::Relaxed) {
        acknowledged if acknowledged <= recovered => Ok(()),
        acknowledged => Err(format!("{acknowledged} records were acknowledged, {recovered} were recovered")),
    }
}

/// The first seed that fails, with its run.
fn first_failure(is_fixed: bool) -> Option<(u64, Run<Result<(), String>>)> {
    let run = |seed| seedbed_world::run(seed, async |world| crash_and_recover(world, is_fixed).await);
    (1..=SEEDS).map(|seed| (seed, run(seed))).find(|(_, run)| run.output.is_err())
}

fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    let is_fixed = arguments == ["--fix"];
    if !is_fixed && !arguments.is_empty() {
        eprintln!("usage: missing_fsync [--fix]");
        return ExitCode::from(2);
    }
    let Some((seed, Run { output: Err(failure), decisions, .. })) = first_failure(is_fixed) else {
        println!("all {SEEDS} seeds pass");
        return ExitCode::SUCCESS;
    };
    println!("seed {seed} fails: {failure}");
    for decision in decisions {
        println!("  {}: {}", decision.name, decision.value);
    }
    ExitCode::FAILURE
}

#[test]
fn a_seed_finds_the_missing_fsync_and_repeats() {
    let (seed, run) = first_failure(false).expect("no seed finds the bug");
    assert!(run.output.as_ref().is_err_and(|failure| failure.contains("were acknowledged")), "{run:?}");
    assert_eq!(first_failure(false), Some((seed, run)));
}

#[test]
fn all_seeds_pass_with_the_fix() {
    assert_eq!(first_failure(true), None);
}
