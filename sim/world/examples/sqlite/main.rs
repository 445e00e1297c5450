//! Crash-tests the system's SQLite on real files. The arguments are values of the pragmas `synchronous` and `journal_mode`.
//!
//! ```text
//! cargo run -p seedbed-world --example sqlite -- EXTRA    # passes
//! cargo run -p seedbed-world --example sqlite -- FULL     # loses a commit
//! ```
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a command-line program")]

mod library;

use std::process::ExitCode;

use library::Sqlite;
use seedbed_world::crash::{CrashTest, Outcome};
use seedbed_world::{Check, Passed};

// SQLite ignores a value that it does not know.
const LEVELS: &[&str] = &["OFF", "NORMAL", "FULL", "EXTRA"];
const MODES: &[&str] = &["DELETE", "TRUNCATE", "PERSIST", "MEMORY", "WAL", "OFF"];

fn sweep(level: &str, mode: &str, seeds: u64) -> Outcome<Passed> {
    let sqlite = Sqlite::load()?;
    let test = CrashTest::path(
        |path| {
            let db = sqlite.open(&path.join("db"))?;
            db.run(&format!("PRAGMA synchronous = {level}; PRAGMA journal_mode = {mode}"))?;
            db.run("CREATE TABLE IF NOT EXISTS t (k PRIMARY KEY, v)")?;
            Ok(db)
        },
        |step| (step.range("key", 0..8), step.size("len", 1..20_000)),
        |db, (key, len)| db.run(&format!("REPLACE INTO t VALUES ({key}, printf('%.*c', {len}, 'x'))")).map(drop),
        |db| db.run("SELECT k || v FROM t ORDER BY k"),
    );
    let test = test.sector_bytes(512).reliable_folder_syncs();
    Ok(Check::new().seeds(1..=seeds).try_run(|case| test.run(case, 5))?)
}

fn main() -> ExitCode {
    let arguments = Vec::from_iter(std::env::args_os().skip(1).map(|word| word.to_string_lossy().to_uppercase()));
    let level = arguments.first().map_or("", String::as_str);
    let mode = arguments.get(1).map_or("DELETE", String::as_str);
    if !LEVELS.contains(&level) || !MODES.contains(&mode) || arguments.len() > 2 {
        eprintln!("usage: sqlite {} [{}]", LEVELS.join("|"), MODES.join("|"));
        return ExitCode::from(2);
    }

    let (report, code) = match sweep(level, mode, 10) {
        Ok(passed) => (passed.to_string(), ExitCode::SUCCESS),
        Err(failed) => (failed.to_string(), ExitCode::FAILURE),
    };
    println!("{report}");
    code
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::sweep;

    #[test]
    fn extra_keeps_every_commit() {
        sweep("EXTRA", "DELETE", 3).unwrap();
    }

    #[test]
    #[should_panic(expected = "lost: remove db-journal")]
    fn full_loses_a_commit_when_its_journal_comes_back() {
        sweep("FULL", "DELETE", 1).unwrap();
    }
}
