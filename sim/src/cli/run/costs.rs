//! What `sim run` does with cost snapshots, after its seeds.

use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::json;

use super::{Failure, Format, Outcome, Run, Summary, Sweep, say};
use crate::cli::snapshots::Written;
use crate::outcome::account::{Demand, Entry, Kind, Need, Skip};
use crate::outcome::wording::Wording;
use crate::report::policy::Scope;
use crate::report::snapshot::{pending, remove};
use crate::sweep::costs::CostSnapshot;
use crate::sweep::project::Project;
use crate::text::command;

pub(super) fn demand() -> Demand {
    Demand::new(Kind::Snapshot, "costs")
}

impl Run {
    /// Measures the scenario at `index`, which belongs to `project`, and compares or writes its cost snapshot.
    pub(super) fn check_costs(
        &self,
        sweep: &Sweep<'_>,
        (index, project): (usize, Option<&Project>),

        stop: &AtomicBool,
        summary: &mut Summary,
        files: &mut Written,
    ) -> Result<(), Failure> {
        let mut entry = Entry { need: Need::SomeRun, ..Entry::default() };
        self.compare_costs(sweep, (index, project), stop, summary, files, &mut entry)?;
        let scenario = &sweep.scenarios[index];
        if scenario.is_measured() || !entry.is_zero() {
            summary.ledger.add(Some(&scenario.name), None, [(&demand(), &entry)].into_iter(), &Wording::default());
        }
        Ok(())
    }

    /// Reports to `entry` what became of the comparison.
    fn compare_costs(
        &self,
        sweep: &Sweep<'_>,
        (index, project): (usize, Option<&Project>),
        stop: &AtomicBool,
        summary: &mut Summary,
        files: &mut Written,
        entry: &mut Entry,
    ) -> Result<(), Failure> {
        let scenario = &sweep.scenarios[index];
        let mut failures =
            summary.totals.scenarios.get(&scenario.name).into_iter().flat_map(|totals| totals.examples.keys());
        if scenario.is_measured() && failures.any(|outcome| !matches!(outcome, Outcome::Snapshot | Outcome::Vacuous)) {
            entry.skip(Skip::EarlierFailure, 1);
            return Ok(());
        }
        let mut fail = |failure| -> Result<(), Failure> {
            let done = sweep.fail_costs(index, failure).map_err(Failure::harness)?;
            self.work.format.seed(&done)?;
            summary.add_failure(done);
            Ok(())
        };

        let measured = match sweep.measure(scenario, self.stir_costs, stop) {
            _ if stop.load(Ordering::Relaxed) => return Ok(()),
            Ok(measured) => measured,
            Err(failure) if failure.1.outcome == Outcome::Vacuous => {
                let (seed, why) = (failure.0, failure.1.failure.unwrap_or_default().what);
                entry.skip(Skip::Vacuous, 1);
                let edit = "Each measured seed must meet the scenario's demands";
                entry.detail = Some(format!("it is measured at seed {seed}, which is vacuous: {why}. {edit}"));
                return Ok(());
            }
            Err(failure) => {
                entry.skip(Skip::EarlierFailure, 1);
                return fail(*failure);
            }
        };
        if self.work.format == Format::Json {
            for (seed, phases) in &measured {
                say(json!({ "v": 1, "type": "costs", "scenario": scenario.name, "seed": seed, "phases": phases })
                    .to_string());
            }
        }
        let Some(project) = project else {
            entry.skip(Skip::Unreviewed, 1);
            return Ok(());
        };
        let Some(snapshot) = CostSnapshot::of(project, scenario, measured).map_err(Failure::harness)? else {
            return Ok(());
        };

        let is_lax = self.strictness.policy().unreviewed == Scope::Nothing;
        let shown = sweep.project.shown(&snapshot.file);
        match (snapshot.difference(scenario), &snapshot.reviewed) {
            (None, Some(_)) => {
                entry.checked = 1;
                return remove(&pending(&snapshot.file)).map_err(Failure::harness);
            }
            (_, reviewed) if self.update_snapshots => {
                entry.skip(Skip::OtherMode, 1);
                files.lines.push(format!("  {} {shown}", if reviewed.is_some() { "updated" } else { "created" }));
                return snapshot.new.accept(&snapshot.file).map_err(Failure::harness);
            }
            (Some(difference), _) => {
                entry.failed = 1;
                fail(difference)?;
            }
            (None, None) => {
                entry.skip(Skip::Unreviewed, 1);
                if is_lax {
                    files.lines.push(format!("warning: {shown} is not reviewed, so the costs were not compared"));
                }
                summary.totals.scenarios.entry(scenario.name.clone()).or_default().add_uncompared([shown]);
            }
        }
        // `--allow unreviewed` adds no folder to a project.
        if !is_lax || project.snapshots().is_dir() {
            match snapshot.new.write(&pending(&snapshot.file)) {
                Ok(()) => files.next.push(format!(
                    "to accept or reject the costs: {}",
                    command(&["review", &sweep.project.selector(scenario)])
                )),
                Err(err) => files.lines.push(format!("warning: {err}")),
            }
        }
        Ok(())
    }
}
