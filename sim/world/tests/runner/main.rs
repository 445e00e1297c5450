//! The runner, as a user's test calls it.
#![cfg(unix)]

#[cfg(target_os = "linux")]
mod adopter;
#[cfg(target_os = "linux")]
mod background;
#[cfg(madsim)]
mod cluster;
mod crash;
#[cfg(target_os = "linux")]
mod path;
mod sweep;

use std::time::Duration;

use seedbed_world::{Case, Check};

/// No slow machine reaches this.
const TIMEOUT: Duration = Duration::from_secs(600);

fn seeds(count: u64) -> Check {
    Check::new().seeds(1..=count).timeout(TIMEOUT)
}

/// The report of a sweep that must fail.
#[track_caller]
fn report(check: Check, test: impl FnOnce(&Case)) -> String {
    check.try_run(test).unwrap_err().to_string()
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}
