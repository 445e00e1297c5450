//! Crash-tests the embedded database redb. `versions.rs` has the test.
//!
//! ```text
//! cargo run -p seedbed-world --example redb -- 4.1.0         # prints a shrunk failure, and its replay command
//! cargo run -p seedbed-world --example redb -- 5.0.1 1000    # tries 1000 seeds
//! ```
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a command-line program")]

mod versions;

use std::process::ExitCode;

use seedbed_world::{Case, Check};
use versions::{v4, v5};

const SEEDS: u64 = 30;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
    let seeds = arguments.get(1).map_or(Ok(SEEDS), |seeds| seeds.parse());
    let (test, seeds): (fn(&Case), u64) = match (arguments.first().map(String::as_str), seeds, arguments.len()) {
        (Some("4.1.0"), Ok(seeds @ 1..), ..=2) => (v4::test, seeds),
        (Some("5.0.1"), Ok(seeds @ 1..), ..=2) => (v5::test, seeds),
        _ => {
            eprintln!("usage: redb 4.1.0|5.0.1 [SEEDS]");
            return ExitCode::from(2);
        }
    };
    match Check::new().seeds(1..=seeds).try_run(test) {
        Ok(passed) => {
            println!("{passed}");
            ExitCode::SUCCESS
        }
        Err(failed) => {
            println!("{failed}");
            ExitCode::FAILURE
        }
    }
}

#[test]
#[should_panic(expected = "opening panics")]
fn a_power_loss_makes_redb_4_1_0_panic_when_it_opens() {
    Check::new().seeds(11..=20).run(v4::test);
}

#[test]
#[ignore = "repeat: statistical"]
fn redb_5_0_1_survives_the_same_seeds() {
    Check::new().seeds(11..=20).run(v5::test);
}
