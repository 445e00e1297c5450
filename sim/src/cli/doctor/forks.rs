//! Checks that a forked run equals the run of its plan in a fresh process.

use std::sync::atomic::AtomicBool;

use crate::draw::Draws;
use crate::outcome::Outcome;
use crate::outcome::report::Report;
use crate::plan::{At, Branch};
use crate::run::fork::Fork;
use crate::scenario::Scenario;
use crate::search::explore::list_points;
use crate::search::explore::trial::{Explorer, Settings};
use crate::sweep::Sweep;
use crate::sweep::batch::{Recording, Snapshots};
use crate::sweep::forks::{Forks, confirmed};

/// The result of the check.
#[derive(Default)]
pub(super) struct Checked {
    /// The forks that equal their fresh runs.
    pub(super) equal: u64,
    pub(super) cpu_ms: u64,
    /// The report of a fork that does not.
    pub(super) failure: Option<Report>,
}

/// Forks the seed at a drawn point, as `sim explore` does, and at a drawn event, as `sim why` does.
pub(super) fn check(sweep: &Sweep<'_>, scenario: &Scenario, seed: u64, stop: &AtomicBool) -> Checked {
    let explorer = Explorer::of(sweep.case(scenario, seed, Snapshots::Ignore), Settings::default());
    let base = explorer.case_of(None);
    let Some(forks) = Forks::of_case(sweep, &base) else { return Checked::default() };
    let (report, points) = list_points(sweep, &base, stop);

    let draws = Draws::new(seed);
    let trials = explorer.first_trials(&points).trials;
    let at_point = draws.pick("doctor/trial", &trials).map(|(_, trial)| explorer.fork(trial));
    let event = At::Event(draws.range("doctor/event", 0..report.events.max(1)));
    let at_event = Fork { branches: vec![Branch { reseed: Some(1), ..Branch::at(event) }], ..Fork::at(event) };

    let mut checked = Checked { cpu_ms: report.cpu_ms, ..Checked::default() };
    for fork in at_point.into_iter().chain([at_event]) {
        let forked = forks.run(&fork, stop);
        let is_lost = forked.is_err();
        let fresh = sweep.run_plan(fork.plan(&base.plan), &scenario.directory, &Recording::default(), stop);
        let mut report = confirmed(forked, fresh);
        checked.cpu_ms += report.cpu_ms;
        if report.outcome == Outcome::Nondeterminism {
            report.failure.get_or_insert_default().evidence.push(format!("forked at {}", fork.at));
            checked.failure = Some(report);
        } else if report.fingerprint.is_empty() {
            // A fresh worker that died cannot be compared.
        } else if is_lost {
            let what = format!("the fork at {} sent no report, but a fresh process with its plan did", fork.at);
            checked.failure = Some(Report::failed(Outcome::Harness, "harness: no fork", what));
        } else {
            checked.equal += 1;
        }
    }
    checked
}
