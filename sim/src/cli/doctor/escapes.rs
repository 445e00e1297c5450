//! The doctor's check for calls that leave the simulation.

use std::sync::atomic::AtomicBool;

use crate::outcome::Outcome;
use crate::outcome::report::Report;
use crate::plan::Plan;
use crate::run::Requests;
use crate::scenario::Scenario;
use crate::sweep::Sweep;
use crate::sweep::batch::Recording;

/// Runs a seed as usual, and returns its calls too.
pub(super) fn run(sweep: &Sweep<'_>, scenario: &Scenario, seed: u64, stop: &AtomicBool) -> (Report, Vec<String>) {
    let plan = Plan::resolve_as(scenario, seed, sweep.profile);
    let requests = Requests { escapes: true, ..Requests::default() };
    let report = sweep.run_requested(plan, &scenario.directory, &Recording::default(), &requests, stop);
    let calls = report.escapes.clone();
    (report, calls)
}

/// Fails a seed that has `calls`. If it has failed already, they are added to the evidence.
pub(super) fn check(mut report: Report, calls: &[String], replay: &str) -> Report {
    let Some(first) = calls.first().and_then(|call| call.split_whitespace().next()) else { return report };
    if report.outcome == Outcome::Pass {
        let what = format!("the run leaves the simulation by the system call {first}");
        report = report.turned(Outcome::Nondeterminism, format!("nondeterminism: escape by {first}"), what);
    }
    let evidence = &mut report.failure.get_or_insert_default().evidence;
    evidence.extend(calls.iter().map(|call| format!("escape     {call}")));
    evidence.push(format!(
        "to find the caller, add `--until 'event 1' --debugger gdb` to this, and `catch syscall {first}`:"
    ));
    evidence.push(format!("  {replay}"));
    report
}
