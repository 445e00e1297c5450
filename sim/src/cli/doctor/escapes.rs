//! The doctor's check for calls that leave the simulation.

use std::sync::atomic::AtomicBool;

use crate::outcome::Outcome;
use crate::outcome::report::SeedReport;
use crate::plan::Plan;
use crate::run::escapes::CALLS;
use crate::scenario::Scenario;
use crate::sweep::batch::{Recording, Sweep};

/// Runs a seed as usual, and returns its calls too, one in each line.
pub(super) fn run(sweep: &Sweep<'_>, scenario: &Scenario, seed: u64, stop: &AtomicBool) -> (SeedReport, String) {
    let (plan, asked) = (Plan::resolve_as(scenario, seed, sweep.profile), [(CALLS.to_string(), String::new())].into());
    let (report, mut attached) = sweep.run_asking(plan, &scenario.directory, &Recording::default(), &asked, stop);
    (report, attached.remove(CALLS).unwrap_or_default())
}

/// Fails a seed that has `calls`. If it has failed already, they are added to the evidence.
pub(super) fn check(mut report: SeedReport, calls: &str, replay: &str) -> SeedReport {
    let Some(first) = calls.split_whitespace().next() else { return report };
    if report.outcome == Outcome::Pass {
        let what = format!("the run leaves the simulation by the system call {first}");
        report = report.turned(Outcome::Nondeterminism, format!("nondeterminism: escape by {first}"), what);
    }
    let evidence = &mut report.failure.get_or_insert_default().evidence;
    evidence.extend(calls.lines().map(|call| format!("escape     {call}")));
    evidence.push(format!(
        "to find the caller, add `--until 'event 1' --debugger gdb` to this, and `catch syscall {first}`:"
    ));
    evidence.push(format!("  {replay}"));
    report
}
