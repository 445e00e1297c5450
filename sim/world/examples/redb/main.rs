//! Crash-tests the embedded database redb on the disk image.
//!
//! ```text
//! cargo run -p seedbed-world --example redb -- 4.1.0         # prints the first seed that fails
//! cargo run -p seedbed-world --example redb -- 5.0.1 1000    # tries 1000 seeds
//! ```
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a command-line program")]

mod backend;
mod crash;
mod versions;

use std::process::ExitCode;

use crash::Store;
use versions::{Redb4, Redb5};

const SEEDS: u64 = 30;

/// The number of power losses that the store survived, or the first failure.
fn sweep<S: Store>(seeds: u64) -> Result<u64, String> {
    (1..=seeds).map(|seed| crash::run::<S>(seed).map_err(|failure| format!("seed {seed} fails: {failure}"))).sum()
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
    let seeds = arguments.get(1).map_or(Ok(SEEDS), |seeds| seeds.parse());
    let (sweep, seeds): (fn(u64) -> _, u64) = match (arguments.first().map(String::as_str), seeds, arguments.len()) {
        (Some("4.1.0"), Ok(seeds @ 1..), ..=2) => (sweep::<Redb4>, seeds),
        (Some("5.0.1"), Ok(seeds @ 1..), ..=2) => (sweep::<Redb5>, seeds),
        _ => {
            eprintln!("usage: redb 4.1.0|5.0.1 [SEEDS]");
            return ExitCode::from(2);
        }
    };
    match sweep(seeds) {
        Ok(survived) => {
            println!("all {seeds} seeds pass, with {survived} power losses");
            ExitCode::SUCCESS
        }
        Err(failure) => {
            println!("{failure}");
            ExitCode::FAILURE
        }
    }
}

#[test]
fn a_power_loss_makes_redb_4_1_0_panic_when_it_opens() {
    let failure = sweep::<Redb4>(SEEDS).unwrap_err();
    assert!(failure.contains("opening panics"), "{failure}");
}

#[test]
fn redb_5_0_1_survives_the_same_seeds() {
    assert!(sweep::<Redb5>(SEEDS).unwrap() > SEEDS);
}
