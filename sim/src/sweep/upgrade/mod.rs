//! `sim upgrade`: another release runs a scenario to a point in a fill, and this one finishes it from those disks.
//!
//! The second half is an ordinary plan that starts from an archive of stores. So a failure replays without the old
//! program.
//!
//! The upgrade ends the faults in effect, and comes after the last statement of any rule. Rules on messages and durable
//! steps apply only to the first half. The digest of a replica covers stored error texts, so a release that rewords one
//! may fail the oracle `replicas`.

mod cut;
mod old;

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

pub(crate) use self::old::OldSim;
use super::batch::{Recording, Snapshots};
use super::case::Keeper;
use super::failed::Failed;
use super::judge::judge_totals;
use super::mode::Mode;
use super::project::absolute;
use super::{Case, Sweep};
use crate::draw::Draws;
use crate::outcome::Outcome;
use crate::outcome::report::Report;
use crate::plan::Plan;
use crate::report::totals::Done;

/// The parts of a plan that cannot be handed over to another release.
pub(super) fn obstacles(plan: &Plan) -> Vec<&'static str> {
    let parts = [
        (!plan.has_fill(), "no fill"),
        (!plan.workloads.is_empty(), "a workload"),
        (plan.scripted_steps().next().is_some(), "a script"),
        (plan.cluster.kafka.is_some(), "kafka"),
        (plan.cluster.store.is_some(), "a store"),
        (!plan.spares().is_empty(), "add_node"),
        (plan.damages_disks(), "a fault that destroys durable data"),
        (plan.expect.outcome != Outcome::Pass, "an expected failure"),
    ];
    parts.into_iter().filter_map(|(has, name)| has.then_some(name)).collect()
}

impl Sweep<'_> {
    /// Runs both halves of a seed. The error says that the files of a failure could not be written.
    pub(super) fn run_upgrade(
        &self,
        case: Case<'_>,
        old: &OldSim,
        keeper: &Keeper,
        stop: &AtomicBool,
    ) -> (Done, Result<(), String>) {
        let replay = Mode::Upgrade(old.clone()).command(self.project.selector(&case.scenario), case.plan.seed);
        let mut case = Case { variant: Some("upgrade".to_string()), snapshots: Snapshots::Ignore, ..case };
        let scratch = tempfile::tempdir_in(absolute(&self.directory.path));
        let begun = scratch.as_ref().map_err(ToString::to_string);
        let report = match begun.and_then(|scratch| self.first_half(&case, old, scratch.path(), stop)) {
            _ if stop.load(Ordering::Relaxed) => {
                return (self.done(&case, Report::new(Outcome::Interrupted), None), Ok(()));
            }
            Ok(Some(rest)) => {
                case.plan = rest;
                let report = check(&case, self.run_case(&case, &Recording::default(), stop));
                let (done, kept) = self.conclude(&case, report, keeper, stop);
                return (if done.directory.is_some() { done } else { Done { replay, ..done } }, kept);
            }
            Ok(None) => Report::failed(Outcome::Vacuous, "vacuous: no point for an upgrade", cut::NONE.to_string()),
            Err(what) => Report::failed(Outcome::Harness, "harness: the old simulator fails", what),
        };
        let listed = self.list(&Failed::of(self.project, &case, report.outcome, None));
        (Done { replay, ..self.done(&case, report, None) }, listed)
    }

    /// Returns the plan of the second half, whose archive is in `scratch`. None: the run has no point for an upgrade.
    fn first_half(
        &self,
        case: &Case<'_>,
        old: &OldSim,
        scratch: &Path,
        stop: &AtomicBool,
    ) -> Result<Option<Plan>, String> {
        let cell = case.scenario.of_seed(case.plan.seed).0;
        let long_form = old.refuses(cell).then(|| crate::scenario::write::long_form(cell, scratch)).transpose()?;
        let scenario = long_form.as_ref().unwrap_or(cell);
        let run = old::Replay { old, sweep: self, case, scenario, scratch, stop };
        let cuts = cut::all(&Plan::resolve(scenario, case.plan.seed), &run.events()?);
        let Some(cut) = Draws::new(case.plan.seed).pick("upgrade", &cuts).copied() else { return Ok(None) };
        Ok(Some(cut.rest(&case.plan, &run.hand_over(cut.at)?)))
    }
}

/// The upgrade is one more interruption, so only the totals of the fill snapshot apply.
fn check(case: &Case<'_>, report: Report) -> Report {
    if crate::plan::Leeway(&case.plan).is_inconclusive(&report) && report.outcome != Outcome::Harness {
        let what = report.failure.as_ref().map_or("", |failure| &failure.what);
        let what = format!(
            "a step relies on timing that the upgrade has changed: {what}. Remove the step that expects an error or \
             waits for an event"
        );
        return report.turned(Outcome::Vacuous, format!("vacuous: {}", case.plan.scenario), what);
    }
    judge_totals(report, &case.scenario, case.plan.seed)
}
