//! What `sim run` does with cost snapshots, after its seeds.

use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::json;

use super::{Done, Failure, Format, FullReport, FullSummary, Outcome, Run, Sweep, say};
use crate::cli::snapshots::Written;
use crate::report::snapshot::{pending, remove};
use crate::sweep::costs::CostSnapshot;
use crate::sweep::project::Project;
use crate::text::command;

impl Run {
    /// Measures the scenario at `index`, which belongs to `project`, and compares or writes its cost snapshot.
    pub(super) fn check_costs(
        &self,
        sweep: &Sweep<'_>,
        (index, project): (usize, Option<&Project>),
        phases: &[(usize, String)],
        stop: &AtomicBool,
        summary: &mut FullSummary,
        files: &mut Written,
    ) -> Result<(), Failure> {
        let scenario = &sweep.scenarios[index];
        let mut failures =
            summary.base.scenarios.get(&scenario.name).into_iter().flat_map(|totals| totals.examples.keys());
        if !phases.is_empty() && failures.any(|outcome| !matches!(outcome, Outcome::Snapshot | Outcome::Vacuous)) {
            files.lines.push(format!("the costs of {} were not measured, because a seed failed", scenario.name));
            return Ok(());
        }
        let mut fail = |failure| -> Result<(), Failure> {
            let done: Done<FullReport> = sweep.fail_costs(index, failure).map_err(Failure::harness)?;
            self.work.format.seed(&done)?;
            summary.add(done.convert());
            Ok(())
        };

        let measured = match sweep.measure(scenario, phases, self.stir_costs, stop) {
            _ if stop.load(Ordering::Relaxed) => return Ok(()),
            Ok(measured) => measured,
            Err(failure) => return fail(*failure),
        };
        if self.work.format == Format::Json {
            for (seed, phases) in &measured {
                say(json!({ "v": 1, "type": "costs", "scenario": scenario.name, "seed": seed, "phases": phases })
                    .to_string());
            }
        }
        let Some(project) = project else { return Ok(()) };
        let Some(snapshot) = CostSnapshot::of(project, scenario, measured).map_err(Failure::harness)? else {
            return Ok(());
        };

        let shown = sweep.project.shown(&snapshot.file);
        match (snapshot.difference(scenario), &snapshot.reviewed) {
            (None, Some(_)) => return remove(&pending(&snapshot.file)).map_err(Failure::harness),
            (_, reviewed) if self.update_snapshots => {
                files.lines.push(format!("{} {shown}", if reviewed.is_some() { "updated" } else { "created" }));
                return snapshot.new.accept(&snapshot.file).map_err(Failure::harness);
            }
            (Some(difference), _) => fail(difference)?,
            (None, None) => {
                files.lines.push(format!("{shown} is not reviewed, so the costs were not compared"));
                summary.base.scenarios.entry(scenario.name.clone()).or_default().unreviewed.extend([shown]);
            }
        }
        // A plain run adds no folder to a project.
        if project.snapshots().is_dir() || self.strictness.policy().deny_unreviewed {
            match snapshot.new.write(&pending(&snapshot.file)) {
                Ok(()) => files.next.push(format!(
                    "to accept or reject the costs: {}",
                    command(&["review", &sweep.project.argument(scenario)])
                )),
                Err(err) => files.lines.push(format!("warning: {err}")),
            }
        }
        Ok(())
    }
}
